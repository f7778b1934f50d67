"""Read a plan: parse the YAML, apply the overrides, and convert the top level.

The options of components stay plain data here. `runner.building.plan_builder` validates them.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from weaklink.harness.base.errors import (
    PlanError,
    SourceLocation,
    ValidationIssue,
    suggest_spelling,
)
from weaklink.harness.base.options import OptionCode, OptionError, Options, convert_fields
from weaklink.harness.interfaces.system import MAX_NODES, is_import_path
from weaklink.harness.plan.matrix import MatrixCell, PlanMatrix
from weaklink.harness.plan.matrix_options import MatrixDisplay
from weaklink.harness.plan.migration import migrate_plan
from weaklink.harness.plan.schema import (
    DEFAULT_NODES,
    DEFAULT_SERVICE,
    MAX_CLIENTS,
    NO_WORKLOAD,
    PLAN_SECTIONS,
    SERVICES,
    STANDARD_TEST,
    Calibration,
    ClientsPerNode,
    Plan,
    PlanDocument,
    ScheduledOp,
    choose_episode_concurrency,
    derive_name,
    is_episodic,
)
from weaklink.harness.plan.secret_refusals import check_secrets, check_url_passwords
from weaklink.harness.plan.secret_variables import collect_file_variables, record_variables
from weaklink.harness.plan.ssh_target import mask_passwords
from weaklink.harness.plan.template_fields import protect_variables
from weaklink.harness.plan.yaml_source import (
    FieldOverride,
    PlanNode,
    UnexpandedEnviron,
    apply_override,
    build_tree,
    list_top_level_keys,
    parse_yaml_file,
    set_field,
    sort_issues,
)

PlanSource = Path | Mapping[str, Any]
# The keys that affect how a system starts.
_SYSTEM_KEYS = {"name", "system", "nodes", "hosts", "seed", "driver", "driver_options"}
_ENVIRONMENT_VALUE = re.compile(
    r"(\.system(\.services\.[^.]+)?|\.nemesis(\.\d+)?\.to|\.workload)"
    r"\.(environment|variables|per_node)\..+"
    r"|\.fuzz\.safe_settings\.(services\.[^.]+\.)?(environment|per_node)\..+\.\d+"
)
_VERSION_VALUE = re.compile(r"(\.system(\.services\.[^.]+\.\w+)?|\.nemesis(\.\d+)?\.to)\.version")


class ParsedPlan(NamedTuple):
    """The outcome of parsing.

    Attributes:
        plan: The plan, with defaults in place of invalid values. None if it has no usable system or
            workload.
        tree: The YAML tree, which locates errors.
        issues: The problems that were found.
    """

    plan: Plan | None
    tree: PlanNode
    issues: list[ValidationIssue]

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
    """Read a plan file without validating the options of its system, workload and faults.

    Of a matrix, this returns the first cell.

    Raises:
        PlanError: If the file or the top level of the plan is invalid.
    """
    return PlanDraft(path, overrides, environ, first_cell=True).parse().require_valid()


def expand_matrix(
    source: PlanSource,
    overrides: Sequence[str | FieldOverride] = (),
    flags: Sequence[str] = (),
    environ: Mapping[str, str] | None = None,
) -> list[MatrixCell]:
    """Return a plan's cells, or [] if it has no dimension that the overrides leave open.

    To load a cell, append its selectors to the overrides. `flags` are the arguments of `--matrix`,
    and the other arguments are those of `PlanDraft`.

    Raises:
        PlanError: If the matrix is malformed.
    """
    changes = list(map(_as_override, overrides))
    keys = source if isinstance(source, Mapping) else list_top_level_keys(source)
    if not (flags or "matrix" in keys or any(map(_edits_matrix, changes))):
        return []  # The source may be a pipe, which can be read only once.
    environ = os.environ if environ is None else environ
    issues: list[ValidationIssue] = []
    matrix = _extract_matrix(_read_tree(source, environ, issues), changes, environ, issues)
    if issues:
        raise PlanError(sort_issues(issues))
    cells = matrix.list_cells(changes, flags)
    return cells if cells[0].selectors else []


def _read_tree(
    source: PlanSource, environ: Mapping[str, str], issues: list[ValidationIssue], text: str = ""
) -> PlanNode:
    if isinstance(source, Mapping):
        tree = build_tree(source)
    else:
        tree = parse_yaml_file(source, environ, issues, text)
        if not text:
            migrate_plan(tree, source)
    tree.record_paths()
    return tree


def _edits_matrix(change: FieldOverride) -> bool:
    return change.field.partition(".")[0] == "matrix"


def _extract_matrix(
    tree: PlanNode,
    changes: Sequence[FieldOverride],
    environ: Mapping[str, str],
    issues: list[ValidationIssue],
) -> PlanMatrix:
    """Remove the key `matrix` from a tree, and return its value with the changes to it."""
    for change in filter(_edits_matrix, changes):
        apply_override(tree, change, environ, issues)
    return PlanMatrix(tree.value.pop("matrix", PlanNode(None, tree.location)), environ)


class PlanDraft:
    """The YAML tree of a plan, which can be edited until `parse` converts it.

    Problems are collected instead of raised, so that the user sees all of them at once.

    Args:
        source: A YAML file, or a mapping with the same content.
        overrides: Changes such as "system.bug=x", applied in order.
        environ: The values for `${NAME}`. By default, the environment of this process.
        text: YAML to read in place of the file's content.
        first_cell: Whether to select the first cell of a matrix, if the overrides leave several.

    Raises:
        PlanError: If the source is not a YAML mapping at all, or if it has a matrix of which the
            overrides do not select one cell.
    """

    def __init__(
        self,
        source: PlanSource,
        overrides: Sequence[str | FieldOverride] = (),
        environ: Mapping[str, str] | None = None,
        *,
        text: str = "",
        first_cell: bool = False,
    ) -> None:
        self._environ = os.environ if environ is None else environ
        self._issues: list[ValidationIssue] = []
        self._path = None if isinstance(source, Mapping) else source
        self.tree = _read_tree(source, self._environ, self._issues, text)
        self._include_files()
        self._file_variables = collect_file_variables(self.tree, self._environ)

        changes = list(map(_as_override, overrides))
        has_matrix = "matrix" in self.tree.value or any(map(_edits_matrix, changes))
        if has_matrix and first_cell and (cells := expand_matrix(source, changes, environ=environ)):
            changes += cells[0].selectors
        self._cell = tuple(change for change in changes if change.label)
        self._source_cell = {change.field: change.label for change in self._cell}
        self._matrix_display = MatrixDisplay()
        if self._cell or has_matrix:
            self._apply_cell(changes)
        else:
            self.apply_overrides(changes)

    def apply_overrides(self, overrides: Sequence[str | FieldOverride]) -> None:
        """Apply changes such as those of `--set`, in order."""
        for change in overrides:
            apply_override(self.tree, _as_override(change), self._environ, self._issues)
            self._include_files()

    def _apply_cell(self, changes: Sequence[FieldOverride]) -> None:
        """Replace the matrix with the cell that the changes select, and apply the other changes.

        A key is set before the keys inside it, so that `system` never discards `system.bug`.
        """
        matrix = _extract_matrix(self.tree, changes, self._environ, self._issues)
        self._matrix_display = matrix.display
        cell, *other_cells = matrix.list_cells(changes)
        if other_cells:
            example = shlex.join(f"{change.field}={change.text}" for change in cell.selectors)
            message = (
                f"expected one plan, but the matrix has {len(other_cells) + 1} cells; select one "
                f"with an override (--set) for each dimension, such as {example}"
            )
            raise PlanError.from_location(matrix.location, message, OptionCode.CONFLICT)

        self._source_cell = {**cell.labels, **self._source_cell}
        edits: list[tuple[str, PlanNode | FieldOverride]] = list(cell.settings.items())
        edits += [
            (change.field, change)
            for change in changes
            if not (matrix.is_selector(change) or _edits_matrix(change))
        ]
        for field, edit in sorted(edits, key=lambda entry: entry[0].count(".")):
            if isinstance(edit, PlanNode):
                set_field(self.tree, field, edit, self._issues)
                self._include_files()
            else:
                self.apply_overrides([edit])

    def keep_only_system(self) -> None:
        """Remove the workload, the faults and the checks, and make `live` the default driver."""
        for key in _list_plan_keys() - _SYSTEM_KEYS:  # Unknown keys remain errors.
            self.tree.value.pop(key, None)
        self.tree.value["workload"] = build_tree(NO_WORKLOAD)
        self.tree.value.setdefault("driver", build_tree("live"))

    def parse(self) -> ParsedPlan:
        """Convert the tree to a plan."""
        tree = self.tree

        # 1. Convert each top-level key to its type.
        if not _has_custom_system(tree):  # Its options can mean anything.
            _keep_text_as_written(tree)
            _default_to_live_for_version(tree)
        plan, errors = _convert_tree(tree, self._path)

        # 2. Keep the braces in variables literal. Only the plan says which values are templates.
        if plan and any("{" in value for _, value in tree.collect_variables()):
            protect_variables(plan, tree, self._environ)
            plan, errors = _convert_tree(tree, self._path)

        if plan:
            # 3. Note which values came from secrets, so that they are never saved.
            plan = record_variables(plan, tree, self._environ, self._file_variables)

            # 4. Apply the defaults and the rules of the optional packages.
            for section in plan.sections:
                plan = section.complete(plan, tree)
                errors += section.check(plan, tree)

        issues = self._issues + _locate_errors(tree, errors, self._issues)
        if plan and not isinstance(self._environ, UnexpandedEnviron):
            issues += check_secrets(plan, tree)
            issues += check_url_passwords(plan, tree)

        if plan and self._source_cell:
            plan = replace(plan, source_cell=self._source_cell)
            if tree.child("wait_until_ready") is None:
                plan = replace(plan, wait_until_ready=True)
        if plan and self._cell:
            plan = replace(plan, cell=self._cell, matrix_display=self._matrix_display)
        return ParsedPlan(plan, tree, issues)

    def _include_files(self) -> None:
        self._include_file("system")
        self._include_file("workload")

    def _include_file(self, key: str) -> None:
        """Replace a `key` that names a YAML file with its content, or with null if invalid."""
        node = self.tree.child(key)
        if not (node and isinstance(node.value, str) and node.value.endswith((".yaml", ".yml"))):
            return
        file = (self._path or Path()).parent / node.value
        try:
            self.tree.value[key] = parse_yaml_file(file, self._environ, self._issues)
        except PlanError as error:
            for issue in error.issues:
                if issue.location.line:
                    self._issues.append(issue._replace(path=key))
                else:
                    message = f"{file}: {issue.message}"
                    code = OptionCode(issue.code)
                    self._issues.append(self.tree.locate_issue((key,), message, code))
            self.tree.value[key] = PlanNode(None, node.location)
        self.tree.value[key].record_paths((key,))


def _default_to_live_for_version(tree: PlanNode) -> None:
    """Make `live` the default driver of a plan that tests a certain version of a database."""
    system = tree.child("system")
    if system and system.child("version"):
        tree.value.setdefault("driver", build_tree("live"))


def _has_custom_system(tree: PlanNode) -> bool:
    system = tree.child("system")
    name = system.child("name") if system else None
    return name is not None and is_import_path(str(name.value))


def _keep_text_as_written(node: PlanNode, field: str = "") -> None:
    """Undo YAML's conversion of variables and versions, which would turn 1.10 into 1.1."""
    has_value = node.value is not None or node.source_text
    is_variable = has_value and _ENVIRONMENT_VALUE.fullmatch(field)
    is_version = node.value is not None and _VERSION_VALUE.fullmatch(field)
    if node.spelling is not None and (is_variable or is_version):
        node.value = node.spelling
    for key, child in node.children():
        _keep_text_as_written(child, f"{field}.{key}")


def _locate_errors(
    tree: PlanNode, errors: Sequence[OptionError], earlier: Sequence[ValidationIssue]
) -> list[ValidationIssue]:
    """Convert option errors to issues that have the file and line of the offending value.

    An error is omitted if an `earlier` issue concerns the same key or one of its parents.
    """
    variables = tree.collect_variables() if errors else {}
    located = [
        tree.locate_issue(error.path, error.message, error.code, variables) for error in errors
    ]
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


def _list_plan_keys() -> set[str]:
    keys = set(PlanDocument.__struct_fields__)
    for section in PLAN_SECTIONS.values():
        keys.update(section.__struct_fields__)
    return keys


def _convert_tree(tree: PlanNode, path: Path | None) -> tuple[Plan | None, list[OptionError]]:
    """Convert a YAML tree to a Plan, and return it with the errors that were found.

    The plan is None if it lacks a usable system or workload, or is too large to build.
    """
    if tree.child("command") and not tree.child("system"):
        message = "this file describes a program, not a plan; name it as the `system` of a plan"
        return None, [OptionError((), message, OptionCode.MISSING_KEY)]

    # A key without a value has its default.
    data = {key: value for key, value in tree.to_builtins().items() if value is not None}
    for key in ("title", "description"):  # These are only displayed, so variables stay as written.
        if key in data and tree.value[key].source_text:
            data[key] = tree.value[key].source_text.replace("$${", "${")
    data.setdefault("name", derive_name(path.stem) if path else _name_from_components(data))

    errors = list(_check_top_level(tree))
    values = _convert_keys(PlanDocument, data, errors)
    sections = tuple(
        section(**_convert_keys(section, data, errors)) for section in PLAN_SECTIONS.values()
    )
    if "system" not in values or "workload" not in values:
        return None, errors
    if size_errors := list(_check_sizes(values)):
        return None, errors + size_errors

    errors += _resolve_counts(values)
    if "ops" in values:
        values["ops"] = _sort_ops(values["ops"], tree.value["ops"].value)
    values.setdefault("name", "run")  # The name is invalid; validate the rest all the same.
    return Plan(**values, path=path, sections=sections), errors


def _check_top_level(tree: PlanNode) -> Iterator[OptionError]:
    """Yield an error for a name that uses a variable, and for each unknown key."""
    if (name := tree.child("name")) and name.source_text:
        message = (
            "the plan's name cannot use an environment variable, which may hold a secret, "
            "because the name is saved with the results; use `--set name=...`"
        )
        yield OptionError(("name",), message)
    known_keys = _list_plan_keys()
    for key in tree.value:
        if key not in known_keys:
            message = f"unknown key: {suggest_spelling(key, known_keys | {'matrix'})}"
            yield OptionError((key,), message, OptionCode.UNKNOWN_KEY)


def _convert_keys(
    struct: type[Options], data: Mapping[str, Any], errors: list[OptionError]
) -> dict[str, Any]:
    """Return the valid values of the keys that `struct` declares, and add the rest to `errors`."""
    declared = {key: value for key, value in data.items() if key in struct.__struct_fields__}
    values, invalid = convert_fields(struct, declared)
    errors += invalid
    return values


def _sort_ops(ops: Sequence[ScheduledOp], nodes: list[PlanNode]) -> tuple[ScheduledOp, ...]:
    """Return `ops` in the order of time. Their `nodes` are sorted in place, to locate errors."""
    order = sorted(range(len(ops)), key=lambda index: ops[index].at)
    nodes[:] = [nodes[index] for index in order]
    return tuple(ops[index] for index in order)


def _name_from_components(data: Mapping[str, Any]) -> str:
    """Make a default plan name from the system and workload names, such as "raft-bank"."""
    components = {key: data[key] for key in ("system", "workload") if key in data}
    names = [
        component.name.rpartition(":")[2]
        for component in convert_fields(PlanDocument, components)[0].values()
    ]
    return "-".join(names) or "run"


def _check_sizes(values: Mapping[str, Any]) -> Iterator[OptionError]:
    """Yield an error for each part of a plan that would expand to too many nodes or faults."""
    if values["system"].name == SERVICES:
        count = count_service_nodes(values["system"].options.get("services"))
        if count > MAX_NODES:
            message = f"expected {MAX_NODES:,} `replicas` or less in total, got {count:,}"
            yield OptionError(("system",), message, OptionCode.OUT_OF_RANGE)

    faults = values.get("nemesis", ())
    positions = [index for index, fault in enumerate(faults) if fault.name == STANDARD_TEST]
    if len(positions) > 1:
        message = "`standard` may be listed only once; to repeat its episodes, set `time_limit`"
        yield OptionError(("nemesis", positions[1]), message, OptionCode.CONFLICT)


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

    if isinstance(values.get("concurrency"), ClientsPerNode):
        clients = values.pop("concurrency") * values.get("nodes", DEFAULT_NODES)
        if clients > MAX_CLIENTS:
            message = f"expected {MAX_CLIENTS} or less, got {clients}"
            yield OptionError(("concurrency",), message, OptionCode.OUT_OF_RANGE)
        else:
            values["concurrency"] = clients

    if any(map(is_episodic, values.get("nemesis", ()))):
        default = choose_episode_concurrency(values["system"], values.get("nodes", DEFAULT_NODES))
        if values.get("concurrency") == default:  # It is the plan's own, so it needs no measuring.
            calibration = values.get("calibration", Calibration())
            values["calibration"] = replace(calibration, clients=default)
        values.setdefault("concurrency", default)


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
