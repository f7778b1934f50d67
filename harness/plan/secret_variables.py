"""Record the variables of a plan, and keep the secret ones apart from those that are saved."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from weaklink.harness.base.literal_braces import protect_braces, restore_braces
from weaklink.harness.base.secret_values import find_secret_names
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.dump import stable_field_path
from weaklink.harness.plan.schema import Plan, list_implied_systems
from weaklink.harness.plan.yaml_source import (
    PlanNode,
    UnexpandedEnviron,
    expand_selected,
    find_variable_defaults,
    find_variable_names,
)

# A saved run can be checked without these fields of its plan, so they may hold secrets.
_SECRET_FIELD = re.compile(r"\.logs$|\.nemesis\.command\b|\.driver_options\b")
_SECRET_PROGRAM_FIELD = re.compile(r"\.system\.(?!name$)|\.nemesis\.to\b")


def collect_file_variables(tree: PlanNode, environ: Mapping[str, str]) -> dict[str, str | None]:
    """Return the variables of a whole plan file, with None for those that any cell keeps secret.

    A command that reads the file needs them all, even those in other cells or in replaced values.
    """
    source_texts = tree.collect_variables().values()
    names = find_variable_names(source_texts)
    if not names:
        return {}
    declared = list(_find_declared_secrets(tree))
    secret_names = _select_secret_names(names, declared, source_texts, environ)
    return {
        name: None if name in secret_names else environ[name] for name in names if name in environ
    }


def _find_declared_secrets(node: PlanNode, *, is_declaration: bool = False) -> Iterator[str]:
    if is_declaration and isinstance(node.value, str):
        yield node.value
    for key, child in node.children():
        declares = is_declaration or str(key).partition(".")[0] == "secrets"
        yield from _find_declared_secrets(child, is_declaration=declares)


def record_variables(
    plan: Plan, tree: PlanNode, environ: Mapping[str, str], file_variables: Mapping[str, str | None]
) -> Plan:
    """Return the plan with its `variables`, `shell_variables` and `secret_values`.

    Args:
        plan: A newly converted plan.
        tree: Its YAML tree, which remembers where variables were expanded.
        environ: The values with which they were expanded.
        file_variables: The result of `collect_file_variables`, before any override.
    """
    expansions = tree.collect_variables()
    names = find_variable_names(expansions.values())
    secret_names = _select_secret_names(
        [*names, *file_variables], plan.secrets, expansions.values(), environ
    )
    public = {name: environ.get(name) for name in names if name not in secret_names}
    in_templates = {
        name: protect_braces(value) if value else value for name, value in public.items()
    }

    variables = {}
    for (field, value), written in expansions.items():
        uses_secret = any(name not in public for name in find_variable_names([written]))
        if uses_secret and _may_hold_secret(plan, field):
            has_protected_braces = restore_braces(value) != value
            public_values = in_templates if has_protected_braces else public
            variables[stable_field_path(field), value] = expand_selected(written, public_values)

    # A declared secret is needed even if the plan does not use it: it may be part of another value.
    set_names = [name for name in (*names, *plan.secrets) if name in environ]
    shell_variables = {name: public.get(name) for name in set_names}
    for name, file_value in file_variables.items():
        shell_variables.setdefault(name, None if name in secret_names else file_value)

    secret_values = {}
    if not isinstance(environ, UnexpandedEnviron):
        secret_values = {name: environ[name] for name in set_names if name in secret_names}
    return replace(
        plan, variables=variables, shell_variables=shell_variables, secret_values=secret_values
    )


def _select_secret_names(
    names: Sequence[str],
    declared: Sequence[str],
    source_texts: Collection[str],
    environ: Mapping[str, str],
) -> set[str]:
    """Return those of the variables `names` and `declared` that are secrets.

    An undeclared variable is none if its value is the default that `source_texts` give it.
    """
    if isinstance(environ, UnexpandedEnviron):  # The values are unknown.
        return set(names)
    defaults = find_variable_defaults(source_texts)
    # A declared secret may also be part of a variable that the plan uses.
    values = {name: environ.get(name, "") for name in (*names, *declared)}
    candidates = {
        name: value
        for name, value in values.items()
        if name in declared or (name, value) not in defaults
    }
    return find_secret_names(candidates, declared)


def _may_hold_secret(plan: Plan, field: str) -> bool:
    stable_path = stable_field_path(field)
    if _SECRET_FIELD.match(stable_path):
        return True
    if _SECRET_PROGRAM_FIELD.match(stable_path):
        system = plan.system.name
        is_user_system = is_import_path(system) or system in list_implied_systems().values()
        return is_user_system or plan.needs_services
    return any(section.may_hold_secret(plan, field) for section in plan.sections)
