"""Read a plan: parse the YAML, apply renames and overrides, and convert the top level.

The options of components stay plain data here. `runner.building.plan_builder` validates them.
"""

from __future__ import annotations

import os
import re
import warnings
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from weaklink.harness.base.errors import (
    PlanDeprecationWarning,
    PlanError,
    PlanWarning,
    SourceLocation,
    ValidationIssue,
)
from weaklink.harness.base.literal_braces import protect_braces, restore_braces
from weaklink.harness.base.options import OptionCode, OptionError, convert_fields
from weaklink.harness.compat.application_renames import is_movable_service_key
from weaklink.harness.compat.plan_renames import RENAMES
from weaklink.harness.compat.rename_rules import PlanRenamer, RenamedKey
from weaklink.harness.contracts.system import is_import_path, is_user_class
from weaklink.harness.plan.schema import (
    COMMAND,
    COMPOSE,
    DEFAULT_SERVICE,
    MAX_CLIENTS,
    OPERATIONS,
    PROGRAM,
    SERVICES,
    ClientsPerNode,
    Plan,
    PlanDocument,
    stable_field_path,
)
from weaklink.harness.plan.secret_variables import find_secret_names
from weaklink.harness.plan.ssh_target import mask_passwords
from weaklink.harness.plan.template_fields import protect_variables
from weaklink.harness.plan.yaml_source import (
    FieldOverride,
    PlanNode,
    UnexpandedEnviron,
    apply_override,
    build_tree,
    expand_selected,
    find_variable_names,
    parse_yaml_file,
    sort_issues,
)

PlanSource = Path | Mapping[str, Any]
_DEFAULT_NODES = 3
_USER_SYSTEMS = (PROGRAM, SERVICES, COMPOSE)  # Their options are templates.
_SYSTEM_KEYS = {"name", "system", "nodes", "hosts", "seed", "driver", "driver_options", "overrides"}
# Fields of properties and workloads that are needed to check a saved run again.
_NEEDED_TO_CHECK = re.compile(
    r"\.properties\.\d+\.(name|python)$"
    r"|\.properties\.\d+\.(always|eventually)(\.\d+)?"
    r"\.(expect(\..+)?|occurs|within|every|service)$"
    r"|\.workload(?!\.(operations|login|headers|command|environment)\.)"
    r"|\.workload\.(login|operations\.[^.]+)(\.\d+)?\.(weight|service)$"
)
_ENVIRONMENT_VALUE = re.compile(
    r"(\.system(\.services\.[^.]+)?|\.nemesis(\.\d+)?\.to|\.workload)\.(environment|variables)\..+"
)
# Fields that select or replace a component, and so decide which rename rules apply.
_COMPONENT_FIELD = re.compile(
    r"system(\.name|\.command|\.services(\.[^.]+(\.(?P<service_key>[^.]+))?)?)?"
    r"|workload(\.name|\.operations|\.command)?|nemesis(\.\d+)?(\.fault)?"
)


class ParsedPlan(NamedTuple):
    """The outcome of parsing.

    Attributes:
        plan: The plan, with defaults in place of invalid values. None if it has no usable name,
            system or workload.
        tree: The YAML tree, which locates errors.
        issues: The problems that were found.
        deprecations: One line for each deprecated spelling.
        notes: One line for each part of the plan that is ignored.
    """

    plan: Plan | None
    tree: PlanNode
    issues: list[ValidationIssue]
    deprecations: list[str]
    notes: Sequence[str] = ()

    def warn(self) -> ParsedPlan:
        """Issue a warning for each deprecated spelling and each note, and return `self`."""
        for message in self.deprecations:
            warnings.warn(message, PlanDeprecationWarning, stacklevel=3)
        for message in self.notes:
            warnings.warn(message, PlanWarning, stacklevel=3)
        return self

    def require_valid(self, errors: Sequence[OptionError] = ()) -> Plan:
        """Return the plan, or raise PlanError with the parser's issues and the given `errors`."""
        issues = [*self.issues, *_locate_errors(self.tree, errors, self.issues)]
        if issues or self.plan is None:
            raise PlanError(sort_issues(issues))
        return self.plan


def read_plan(
    path: Path,
    overrides: Sequence[str | FieldOverride] = (),
    *,
    environ: Mapping[str, str] | None = None,
) -> Plan:
    """Read a plan file without validating its system, workload and fault options.

    Deprecated keys are translated without a warning. `overrides` are changes like those of `--set`.
    `environ` supplies the values of `${NAME}` variables.

    Raises:
        PlanError: If the file or the top level of the plan is invalid.
    """
    return parse_plan(path, overrides, environ).require_valid()


def parse_plan(
    source: PlanSource,
    overrides: Sequence[str | FieldOverride] = (),
    environ: Mapping[str, str] | None = None,
    *,
    system_only: bool = False,
    command: Sequence[str] = (),
    derived_text: str = "",
) -> ParsedPlan:
    """Parse a YAML file or an equivalent mapping, and collect every problem.

    Args:
        source: The file or the mapping.
        overrides: Changes such as "system.bug=x", applied in order.
        environ: The values for `${NAME}`. By default, the environment of this process.
        system_only: Whether to ignore the workload, faults and checks. The result then has a
            workload without operations, and its driver is live unless the plan names another.
        command: A command that replaces the workload. Variables in it are not expanded.
        derived_text: A plan that was derived from the file, to parse instead of its content.

    Raises:
        PlanError: If the file cannot be read as a YAML mapping at all.
    """
    issues: list[ValidationIssue] = []
    environ = os.environ if environ is None else environ
    path = None if isinstance(source, Mapping) else source
    tree = (
        build_tree(source) if path is None else parse_yaml_file(path, environ, issues, derived_text)
    )
    system = tree.child("system")
    if system and isinstance(system.value, str) and system.value.endswith((".yaml", ".yml")):
        _include_system(tree, (path or Path()).parent / system.value, environ, issues)

    replaced = None
    if command:
        from weaklink.apps.sweep import command_workload

        replaced = command_workload.replace_workload(tree, command)
    deprecations = _apply_overrides_and_renames(tree, overrides, environ, issues)
    notes = command_workload.remove_dependent_properties(tree, replaced) if replaced else []

    system = tree.child("system")
    workload = tree.child("workload")
    if (system and system.child(COMPOSE)) or (workload and workload.child(COMMAND)):
        tree.value.setdefault("driver", build_tree("live"))  # Neither can be simulated.
    if system_only:
        _keep_only_system(tree)
    system_name = system.child("name") if system else None
    if not (system_name and is_import_path(str(system_name.value))):
        _keep_environment_as_written(tree)

    plan, errors = _convert_tree(tree, path, environ)
    if plan and any("{" in value for _, value in tree.collect_variables()):
        protect_variables(tree, environ, has_programs=plan.system.name in _USER_SYSTEMS)
        plan, errors = _convert_tree(tree, path, environ)
    issues += _locate_errors(tree, errors, issues)
    if plan and path and not plan.python_path:
        plan = replace(plan, python_path=_find_python_path(plan, path.parent))
    return ParsedPlan(plan, tree, issues, deprecations, notes)


def _apply_overrides_and_renames(
    tree: PlanNode,
    overrides: Sequence[str | FieldOverride],
    environ: Mapping[str, str],
    issues: list[ValidationIssue],
) -> list[str]:
    """Change `tree` in place, and return a warning for each deprecated spelling."""
    tree.record_paths()
    renamer = PlanRenamer(RENAMES, tree, issues)
    early, late = _split_overrides([_as_override(change) for change in overrides])
    for change in early:
        apply_override(tree, change, environ, issues)
    renamer.apply(*(SourceLocation(change.flag) for change in early))
    for change in late:
        apply_override(tree, change, environ, issues)
        renamer.apply(SourceLocation(change.flag))
    return renamer.warnings


def _keep_environment_as_written(node: PlanNode, field: str = "") -> None:
    """Undo YAML's conversion of environment variables, which would turn 1.10 into 1.1."""
    has_value = node.value is not None or node.source_text
    if has_value and node.spelling is not None and _ENVIRONMENT_VALUE.fullmatch(field):
        node.value = node.spelling
    for key, child in node.children():
        _keep_environment_as_written(child, f"{field}.{key}")


def _keep_only_system(tree: PlanNode) -> None:
    """Remove the keys that do not affect how the system starts. Unknown keys remain errors."""
    for key in set(PlanDocument.__struct_fields__) - _SYSTEM_KEYS:
        tree.value.pop(key, None)
    tree.value["workload"] = build_tree({"name": OPERATIONS})
    tree.value.setdefault("driver", build_tree("live"))


def _find_python_path(plan: Plan, directory: Path) -> str:
    """Return the plan's `directory` if its Python code is there, so that a saved plan finds it."""
    references = list(plan.python_properties.values())
    if plan.has_user_class:
        references.append(plan.workload.name)
    packages = {re.split("[.:]", reference)[0] for reference in references}
    if not any(
        (directory / f"{name}.py").is_file() or (directory / name).is_dir() for name in packages
    ):
        return ""
    real = directory.resolve()
    cwd = Path.cwd()
    if real == cwd:
        return ""
    return str(real.relative_to(cwd) if real.is_relative_to(cwd) else real)


def _include_system(
    tree: PlanNode, file: Path, environ: Mapping[str, str], issues: list[ValidationIssue]
) -> None:
    """Load the YAML file that a plan's `system` key names, and put its content under that key.

    If the file is invalid, append its problems to `issues` and set `system` to null.
    """
    try:
        tree.value["system"] = parse_yaml_file(file, environ, issues)
    except PlanError as error:
        issues += [
            ValidationIssue(issue.location, "system", issue.message, issue.code)
            if issue.location.line
            else tree.locate_issue(("system",), f"{file}: {issue.message}", OptionCode(issue.code))
            for issue in error.issues
        ]
        tree.value["system"] = PlanNode(None, tree.value["system"].location)


def _locate_errors(
    tree: PlanNode, errors: Sequence[OptionError], earlier: Sequence[ValidationIssue]
) -> list[ValidationIssue]:
    """Convert option errors to issues that have the file and line of the offending value.

    An error is omitted if an `earlier` issue concerns the same key or one of its parents.
    """
    located = [tree.locate_issue(error.path, error.message, error.code) for error in errors]
    return [
        issue
        for issue in located
        if not any(f"{issue.path}.".startswith(f"{other.path}.") for other in earlier)
    ]


def _as_override(change: str | FieldOverride) -> FieldOverride:
    """Parse the "key=value" text of a `--set` flag. A FieldOverride is returned unchanged."""
    if not isinstance(change, str):
        return change
    field, equals, text = change.partition("=")
    flag = f"--set {mask_passwords(change)}"
    if not equals or not all(field.split(".")):
        message = "expected key=value, such as system.bug=stale-read"
        raise PlanError.from_location(SourceLocation(flag), message, OptionCode.INVALID_VALUE)
    return FieldOverride(flag, field, text)


def _split_overrides(
    changes: Sequence[FieldOverride],
) -> tuple[list[FieldOverride], list[FieldOverride]]:
    """Split `--set` overrides into two lists, `(early, late)`.

    Early overrides are applied before the plan's deprecated keys are renamed, and late ones
    afterwards.

    An override is early if it chooses the system, the workload or a fault, because that choice
    decides which keys are renamed. An override is also early if a subsequent early override
    replaces it. All others are late, because they may use a key's new name while the file uses the
    old name.
    """
    early: list[FieldOverride] = []
    late: list[FieldOverride] = []
    for change in reversed(changes):
        is_replaced = any(change.field.startswith(f"{later.field}.") for later in early)
        if is_replaced or _selects_component(change.field):
            early.insert(0, change)
        else:
            late.insert(0, change)
    return early, late


def _selects_component(field: str) -> bool:
    """Return whether a plan field determines which system, workload or fault is used.

    `field` is a dotted path, as in `--set`. The result is False for a field that only sets an
    option of the chosen component.
    """
    match = _COMPONENT_FIELD.fullmatch(field)
    if match is None:
        return False
    key = match["service_key"]  # A database, unless the key can be renamed or moved.
    return not is_movable_service_key(key) and not any(
        isinstance(rule, RenamedKey) and key in (rule.path, rule.new) for rule in RENAMES
    )


def _convert_tree(
    tree: PlanNode, path: Path | None, environ: Mapping[str, str]
) -> tuple[Plan | None, list[OptionError]]:
    """Convert a YAML tree to a Plan, and return it with the errors that were found.

    The plan is None if it lacks a usable system or workload.
    """
    if tree.child("command") and not tree.child("system"):
        message = "this file describes a program, not a plan; name it as the `system` of a plan"
        return None, [OptionError((), message, OptionCode.MISSING_KEY)]

    plan_keys = PlanDocument.__struct_fields__
    data = {
        key: value
        for key, value in tree.to_builtins().items()
        if value is not None or key not in plan_keys
    }
    for key in ("title", "description"):  # These are only displayed, so variables stay as written.
        if key in data and tree.value[key].source_text:
            data[key] = tree.value[key].source_text.replace("$${", "${")
    data.setdefault("name", path.stem if path else _name_from_components(data))
    values, errors = convert_fields(PlanDocument, data)
    if (name := tree.child("name")) and name.source_text:
        message = (
            "the plan's name cannot use an environment variable, which may hold a secret, "
            "because the name is saved with the results; use `--set name=...`"
        )
        errors.insert(0, OptionError(("name",), message))
    if "system" not in values or "workload" not in values:
        return None, errors

    errors += _resolve_counts(values)
    if "ops" in values:
        # Sort the nodes too, so that an index in the plan leads to the entry that the user wrote.
        ops = values["ops"]
        nodes = tree.value["ops"].value
        order = sorted(range(len(ops)), key=lambda index: ops[index].at)
        values["ops"] = tuple(ops[index] for index in order)
        nodes[:] = [nodes[index] for index in order]
    values.setdefault("name", "run")  # The name is invalid; validate the rest all the same.

    names = find_variable_names(tree.collect_variables().values())
    secret_names = _select_secret_names(names, values.get("secrets", ()), environ)
    public = {name: environ.get(name) for name in names if name not in secret_names}
    return Plan(
        **values,
        path=path,
        variables=_find_secret_variables(tree, values, public),
        shell_variables={name: public.get(name) for name in names if name in environ},
    ), errors


def _name_from_components(data: Mapping[str, Any]) -> str:
    """Make a default plan name from the system and workload names, such as "raft-bank"."""
    components = {key: data[key] for key in ("system", "workload") if key in data}
    names = [
        component.name.rpartition(":")[2]
        for component in convert_fields(PlanDocument, components)[0].values()
    ]
    return "-".join(names) or "run"


def _resolve_counts(values: dict[str, Any]) -> Iterator[OptionError]:
    """Compute a plan's final `nodes` and `concurrency` in place, and yield any errors.

    A concurrency such as "2n" is multiplied by the node count. With services, `nodes` is the sum of
    their replicas.
    """
    if values["system"].name == SERVICES:
        services = values["system"].options.get("services")
        count = count_service_nodes(services)
        is_single_program = isinstance(services, Mapping) and DEFAULT_SERVICE in services
        if values.get("nodes", count) != count and not is_single_program:
            message = (
                f"the services have {count} nodes in total; set `nodes` in each service instead"
            )
            yield OptionError(("nodes",), message, OptionCode.CONFLICT)
        values["nodes"] = count
    if values["system"].name == COMPOSE and values.get("nodes", _DEFAULT_NODES) != _DEFAULT_NODES:
        message = "does not apply to a Compose file; set `replicas` in the system's `services`"
        yield OptionError(("nodes",), message, OptionCode.CONFLICT)

    if isinstance(values.get("concurrency"), ClientsPerNode):
        clients = values.pop("concurrency") * values.get("nodes", _DEFAULT_NODES)
        if values["system"].name == COMPOSE:
            message = "a number per node does not apply to a Compose file; give the total number"
            yield OptionError(("concurrency",), message, OptionCode.CONFLICT)
        elif clients > MAX_CLIENTS:
            message = f"expected {MAX_CLIENTS} or less, got {clients}"
            yield OptionError(("concurrency",), message, OptionCode.OUT_OF_RANGE)
        else:
            values["concurrency"] = clients


def count_service_nodes(services: Any) -> int:
    """Return the total number of nodes of `services`, which may not be validated yet."""
    if not isinstance(services, Mapping):
        return 1
    count = 0
    for service in services.values():
        options = service if isinstance(service, Mapping) else {}
        replicas = options.get("replicas")
        if not options.get("oneshot"):
            count += replicas if isinstance(replicas, int) else 1
    return max(count, 1)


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


def _find_secret_variables(
    tree: PlanNode, values: Mapping[str, Any], public: Mapping[str, str | None]
) -> dict[tuple[str, str], str]:
    """Find the plan values that contain a secret from an environment variable.

    A saved plan shows the original `${NAME}` text instead of such a value. Values that are needed
    to check a saved run again are never treated as secrets.

    Args:
        tree: The plan's YAML tree, which remembers where variables were expanded.
        values: The plan's parsed top-level fields.
        public: The variables that are not secrets, with their values, or None if they are not set.

    Returns:
        For each `(field path, expanded value)`, the text in which only the secrets are unexpanded.
    """
    system = values["system"].name
    has_requests = values["workload"].name in (OPERATIONS, COMMAND)
    patterns = [r"\.logs$", r"\.nemesis\.command\b", r"\.driver_options\b", r"\.properties\b"]
    if (
        is_import_path(system)
        or system in _USER_SYSTEMS
        or has_requests
        or is_user_class(values["workload"].name)
        or values.get("properties")
    ):
        patterns += [r"\.system\.(?!name$)", r"\.nemesis\.to\b"]
    if has_requests:
        patterns.append(r"\.workload\b")
    may_hold_secret = re.compile("|".join(patterns)).match

    in_templates = {
        name: protect_braces(value) if value else value for name, value in public.items()
    }
    secret_variables = {}
    for (field, value), written in tree.collect_variables().items():
        stable_path = stable_field_path(field)
        uses_secret = any(name not in public for name in find_variable_names([written]))
        if uses_secret and may_hold_secret(stable_path) and not _NEEDED_TO_CHECK.match(field):
            has_protected_braces = restore_braces(value) != value
            public_values = in_templates if has_protected_braces else public
            secret_variables[stable_path, value] = expand_selected(written, public_values)
    return secret_variables
