"""Decide which environment variables are secrets. docs/plans.md states the rules."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from weaklink.harness.base.literal_braces import protect_braces, restore_braces
from weaklink.harness.base.secret_names import is_secret_variable
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.dump import stable_field_path
from weaklink.harness.plan.schema import Plan, list_implied_systems
from weaklink.harness.plan.yaml_source import (
    MIN_SECRET_LENGTH,
    PlanNode,
    UnexpandedEnviron,
    expand_selected,
    find_variable_names,
)

URL_PASSWORD = re.compile(r"://[^/:@\s]*:([^/\s]+)@")
DSN_PASSWORD = re.compile(r"(?i)\b(?:password|pwd)=([^\s;&]+)")
_CREDENTIAL = re.compile(r"PRIVATE KEY-----|^(Bearer|Basic) \S+$")
# A saved run can be checked without these fields of its plan, so they may hold secrets.
_SECRET_FIELD = re.compile(r"\.logs$|\.nemesis\.command\b|\.driver_options\b")
_SECRET_PROGRAM_FIELD = re.compile(r"\.system\.(?!name$)|\.nemesis\.to\b")


def find_secret_names(variables: Mapping[str, str], declared: Collection[str]) -> set[str]:
    """Return the names of the `variables` that are `declared` secret, or look like secrets.

    A variable whose value contains a secret is a secret too.

    >>> values = {"BUG": "1", "DB": "mysql://me:hunter2@db", "LOGIN": "me hunter2", "PIN": "1"}
    >>> sorted(find_secret_names(values, ["PIN"]))
    ['DB', 'LOGIN', 'PIN']
    """
    names = {
        name
        for name, value in variables.items()
        if name in declared
        or is_secret_variable(name)
        or any(pattern.search(value) for pattern in (URL_PASSWORD, DSN_PASSWORD, _CREDENTIAL))
    }
    parts = [
        part
        for name in names
        for part in (variables[name], *URL_PASSWORD.findall(variables[name]))
        if len(part) >= MIN_SECRET_LENGTH
    ]
    return names | {
        name for name, value in variables.items() if any(part in value for part in parts)
    }


def collect_file_variables(tree: PlanNode, environ: Mapping[str, str]) -> dict[str, str | None]:
    """Return the variables of a whole plan file, with None for those that any cell keeps secret.

    A command that reads the file needs them all, even those in other cells or in replaced values.
    """
    names = find_variable_names(tree.collect_variables().values())
    if not names:
        return {}
    secret_names = _select_secret_names(names, list(_find_declared_secrets(tree)), environ)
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
    """Return the plan with its `variables` and `shell_variables`.

    Args:
        plan: A newly converted plan.
        tree: Its YAML tree, which remembers where variables were expanded.
        environ: The values with which they were expanded.
        file_variables: The result of `collect_file_variables`, before any override.
    """
    expansions = tree.collect_variables()
    names = find_variable_names(expansions.values())
    secret_names = _select_secret_names([*names, *file_variables], plan.secrets, environ)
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

    shell_variables = {name: public.get(name) for name in names if name in environ}
    for name, file_value in file_variables.items():
        shell_variables.setdefault(name, None if name in secret_names else file_value)
    return replace(plan, variables=variables, shell_variables=shell_variables)


def _select_secret_names(
    names: Sequence[str], declared: Sequence[str], environ: Mapping[str, str]
) -> set[str]:
    """Return those of the variables `names` that are `declared` secret or look like secrets."""
    if isinstance(environ, UnexpandedEnviron):  # The values are unknown.
        return set(names)
    # A declared secret may also be part of a variable that the plan uses.
    return find_secret_names(
        {name: environ.get(name, "") for name in (*names, *declared)}, declared
    )


def _may_hold_secret(plan: Plan, field: str) -> bool:
    stable_path = stable_field_path(field)
    if _SECRET_FIELD.match(stable_path):
        return True
    if _SECRET_PROGRAM_FIELD.match(stable_path):
        system = plan.system.name
        is_user_system = is_import_path(system) or system in list_implied_systems().values()
        return is_user_system or plan.needs_services
    return any(section.may_hold_secret(plan, field) for section in plan.sections)
