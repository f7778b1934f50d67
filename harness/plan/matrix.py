"""Expand a plan's `matrix` into cells. docs/experiments.md states the rules.

An override that names a dimension, such as `--set nodes=5`, selects that value. A cell is loaded by
selecting a value of every dimension, which is also what its reproduction command does.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from itertools import product
from typing import NamedTuple

from msgspec import Struct

from weaklink.harness.base.errors import (
    PlanError,
    SourceLocation,
    ValidationIssue,
    suggest_spelling,
)
from weaklink.harness.base.options import OptionCode, OptionErrors, convert_options, format_path
from weaklink.harness.plan.matrix_labels import label_values
from weaklink.harness.plan.matrix_options import MatrixDisplay
from weaklink.harness.plan.ssh_target import mask_passwords
from weaklink.harness.plan.yaml_source import FieldOverride, PlanNode, parse_override

MAX_CELLS = 1000
_RESERVED_KEYS = ("include", "exclude", "show")
# Reproduction commands give these keys their real values, which therefore cannot have names.
_UNNAMED_DIMENSIONS = ("driver", "seed", "test_count")
_PER_RUN_KEYS = ("seed", "test_count")  # These values also differ from those of the run's cell.


class MatrixValue(NamedTuple):
    """One value of a dimension.

    Attributes:
        selector: The override that selects the value. It has the value's label.
        settings: The keys that the value sets, by their dotted paths.
    """

    selector: FieldOverride
    settings: Mapping[str, PlanNode]

    @property
    def label(self) -> str:
        """The value's name in tables and plots."""
        return self.selector.label


class MatrixCell(NamedTuple):
    """One combination of values.

    Attributes:
        selectors: An override for each dimension that the user's own overrides leave open.
        settings: The keys that the cell sets, by their dotted paths.
        labels: The label of its value in every dimension, including those that the user selected.
    """

    selectors: tuple[FieldOverride, ...]
    settings: Mapping[str, PlanNode]
    labels: Mapping[str, str]


class _Dimension(Struct):
    """The `listed` values form the product. `known` also has those of included cells, by label."""

    listed: list[MatrixValue]
    known: dict[str, MatrixValue]
    has_names: bool = False


class _Rule(NamedTuple):
    """An entry of `include` or `exclude`: the values that it matches, and its other keys."""

    values: Mapping[str, MatrixValue]
    settings: Mapping[str, PlanNode]

    def matches(self, cell: Mapping[str, MatrixValue]) -> bool:
        return all(cell[name].label == value.label for name, value in self.values.items())


class PlanMatrix:
    """The `matrix` of a plan.

    Args:
        node: The value of that key, which may be null.
        environ: The values for `${NAME}` in overrides.

    Raises:
        PlanError: If the matrix is malformed. The plans of its cells are not validated here.
    """

    def __init__(self, node: PlanNode, environ: Mapping[str, str]) -> None:
        self.location = node.location
        self._environ = environ
        entries = _require_mapping(node, "a mapping such as {nodes: [3, 5]}")
        self.display = _read_display(node)
        includes = _list_entries(entries.get("include"))
        self._dimensions = {
            name: _read_dimension(name, child)
            for name, child in entries.items()
            if name not in _RESERVED_KEYS
        }
        for entry in includes:
            self._add_included_values(entry)
        self._includes = [self._read_rule(entry) for entry in includes]
        self._excludes = [self._read_rule(entry) for entry in _list_entries(entries.get("exclude"))]
        for rule in self._excludes:
            for key, child in rule.settings.items():
                message = f"not a dimension: {suggest_spelling(key, self._dimensions)}"
                raise _error(child, message, OptionCode.UNKNOWN_KEY)
        _reject_conflicts({name: dimension.listed for name, dimension in self._dimensions.items()})

    def is_selector(self, override: FieldOverride) -> bool:
        """Return whether an override selects a value of a dimension."""
        return override.field in self._dimensions and not override.appends

    def list_cells(
        self, overrides: Sequence[FieldOverride], flags: Sequence[str] = ()
    ) -> list[MatrixCell]:
        """Return the cells that the overrides leave, of which there is at least one.

        Args:
            overrides: The changes to the plan. Only those that name a dimension matter.
            flags: The arguments of `--matrix`, each of which adds or replaces a dimension.

        Raises:
            PlanError: If a flag is invalid, or if there are no cells or too many.
        """
        selected = {
            override.field: self._resolve_values([override])
            for override in filter(self.is_selector, overrides)
        }
        varied: dict[str, list[MatrixValue]] = {}
        for flag in flags:
            selectors = _parse_flag(flag)
            name = selectors[0].field
            if name in varied or any(override.field == name for override in overrides):
                location = SourceLocation(selectors[0].flag)
                message = f"another option also sets {name}"
                raise PlanError.from_location(location, message, OptionCode.CONFLICT)
            varied[name] = self._resolve_values(selectors)

        self._reject_overridden_dimensions(overrides)

        cells = []
        for values in self._select_combinations(selected | varied):
            settings: dict[str, PlanNode] = {}
            for value in values.values():
                settings |= value.settings
            for rule in self._includes:
                if rule.matches(values):
                    settings |= rule.settings
            selectors = [value.selector for name, value in values.items() if name not in selected]
            labels = {name: value.label for name, value in values.items()}
            cells.append(
                MatrixCell(tuple(selectors), _drop_keys_of_removed_faults(settings), labels)
            )
        if not cells:
            message = "`matrix.exclude` leaves no cell to run"
            raise PlanError.from_location(self.location, message, OptionCode.CONFLICT)
        return cells

    def _reject_overridden_dimensions(self, overrides: Sequence[FieldOverride]) -> None:
        """Raise PlanError if overrides leave nothing but the names of a dimension's values."""
        flags = {override.field: override.flag for override in overrides if not override.appends}
        for name, dimension in self._dimensions.items():
            keys = sorted({key for value in dimension.listed for key in value.settings})
            if name not in flags and keys and all(key in flags for key in keys):
                message = (
                    f"the dimension {name!r} sets only {', '.join(keys)}, so its cells would be "
                    f"the same. Select one with --set {name}=NAME"
                )
                location = SourceLocation(flags[keys[0]])
                raise PlanError.from_location(location, message, OptionCode.CONFLICT)

    def _select_combinations(
        self, replaced: Mapping[str, list[MatrixValue]]
    ) -> list[dict[str, MatrixValue]]:
        """Return the values of each cell, given those that the command line asks for."""
        choices = {name: dimension.listed for name, dimension in self._dimensions.items()}
        choices |= replaced
        _reject_conflicts(choices)
        cells = [
            cell
            for cell in self._multiply(choices)
            if not any(rule.matches(cell) for rule in self._excludes)
        ]
        for rule in self._includes:
            if len(rule.values) == len(self._dimensions) and not any(map(rule.matches, cells)):
                own = {name: [rule.values[name]] for name in self._dimensions}
                cells += filter(rule.matches, self._multiply({**own, **replaced}))
        return cells

    def _multiply(self, choices: Mapping[str, list[MatrixValue]]) -> list[dict[str, MatrixValue]]:
        count = math.prod(map(len, choices.values()))
        if count > MAX_CELLS:
            message = f"the matrix has {count:,} cells; the limit is {MAX_CELLS:,}"
            raise PlanError.from_location(self.location, message, OptionCode.OUT_OF_RANGE)
        return [dict(zip(choices, values, strict=True)) for values in product(*choices.values())]

    def _resolve_values(self, selectors: Sequence[FieldOverride]) -> list[MatrixValue]:
        """Return the value of a dimension that each override means: a known one, or a new one."""
        name = selectors[0].field
        dimension = self._dimensions.get(name, _Dimension([], {}))
        values: dict[str, MatrixValue] = {}
        new_nodes: dict[str, PlanNode] = {}
        for selector in selectors:
            if selector.text in dimension.known:  # A label need not be valid YAML.
                values[selector.text] = dimension.known[selector.text]
                continue
            issues: list[ValidationIssue] = []
            node = parse_override(selector, self._environ, issues)
            if node is None or issues:
                raise PlanError(issues)
            value = _find_value(dimension, node)
            if value and (dimension.has_names or value.settings[name].is_same_value(node)):
                values[selector.text] = value
            elif dimension.has_names:
                raise _unknown_value_error(dimension, node)
            else:
                new_nodes[selector.text] = node

        flag = selectors[0].flag
        labels = label_values(list(new_nodes.values()), taken=dimension.known)
        for (text, node), label in zip(new_nodes.items(), labels, strict=True):
            values[text] = MatrixValue(FieldOverride(flag, name, text, label=label), {name: node})
        resolved = [values[selector.text] for selector in selectors]
        _reject_duplicates(resolved, PlanNode(None, SourceLocation(flag)))
        return resolved

    def _add_included_values(self, entry: PlanNode) -> None:
        """Make the new values of an `include` entry known, if it describes a whole cell."""
        if not self._dimensions.keys() <= entry.value.keys():
            return
        for name, dimension in self._dimensions.items():
            node = entry.value[name]
            if not dimension.has_names and not _find_value(dimension, node):
                (label,) = label_values([node], taken=dimension.known)
                dimension.known[label] = _make_value(name, label, {name: node})

    def _read_rule(self, entry: PlanNode) -> _Rule:
        values = {}
        settings = {}
        for key, node in entry.value.items():
            if key not in self._dimensions:
                settings[key] = node
            elif value := _find_value(self._dimensions[key], node):
                values[key] = value
            else:
                raise _unknown_value_error(self._dimensions[key], node)
        if not values:
            names = ", ".join(self._dimensions) or "the matrix has none"
            message = f"expected a value of at least one dimension ({names})"
            raise _error(entry, message, OptionCode.MISSING_KEY)
        for key in _PER_RUN_KEYS:
            if settings and key in values:
                message = (
                    f"other keys cannot depend on `{key}`, because the command that reproduces a "
                    "run changes it. Set them together in a dimension with named values"
                )
                raise _error(entry.value[key], message, OptionCode.CONFLICT)
        return _Rule(values, settings)


def _reject_conflicts(choices: Mapping[str, Sequence[MatrixValue]]) -> None:
    """Raise PlanError if two dimensions set one key, since one label would then be wrong."""
    owners: dict[str, str] = {}
    for name, values in choices.items():
        for value in values:
            for key, node in value.settings.items():
                if owners.setdefault(key, name) != name:
                    message = f"the dimension {owners[key]!r} also sets {key}"
                    raise _error(node, message, OptionCode.CONFLICT)


def _drop_keys_of_removed_faults(settings: dict[str, PlanNode]) -> dict[str, PlanNode]:
    """Omit keys such as `nemesis.0.delay` from a baseline, which is a cell with `nemesis: []`."""
    if "nemesis" not in settings or settings["nemesis"].value != []:
        return settings
    return {key: node for key, node in settings.items() if not key.startswith("nemesis.")}


def _read_display(matrix: PlanNode) -> MatrixDisplay:
    node = matrix.child("show")
    if node is None or node.value is None:
        return MatrixDisplay()
    try:
        return convert_options(MatrixDisplay, node.to_builtins())
    except OptionErrors as invalid:
        errors = invalid.with_path_prefix("show").errors
        issues = [matrix.locate_issue(error.path, error.message, error.code) for error in errors]
        raise PlanError(issues) from None


def _read_dimension(name: str, node: PlanNode) -> _Dimension:
    if "=" in name or not all(name.split(".")) or name.partition(".")[0] == "matrix":
        raise _error(node, "expected a key such as nemesis.0.delay", OptionCode.UNKNOWN_KEY)
    has_names = isinstance(node.value, dict)
    if not node.children() or (has_names and name in _UNNAMED_DIMENSIONS):
        raise _error(node, "expected a list of at least one value", OptionCode.WRONG_TYPE)

    values = []
    if has_names:
        for label, child in node.value.items():
            if not label:
                raise _error(child, "the name of a value cannot be empty", OptionCode.INVALID_VALUE)
            expected = "the keys that this named value sets, such as {system: raft, nodes: 5}"
            values.append(_make_value(name, label, _require_mapping(child, expected)))
    else:
        for label, child in zip(label_values(node.value), node.value, strict=True):
            child.record_paths(node.path or ())  # A misspelled key is then reported only once.
            values.append(_make_value(name, label, {name: child}))
    _reject_duplicates(values, node)
    return _Dimension(values, {value.label: value for value in values}, has_names)


def _make_value(dimension: str, label: str, settings: Mapping[str, PlanNode]) -> MatrixValue:
    return MatrixValue(FieldOverride("matrix", dimension, label, label=label), settings)


def _find_value(dimension: _Dimension, node: PlanNode) -> MatrixValue | None:
    """Return the known value that `node` repeats, or whose label it is."""
    if not dimension.has_names:
        for value in dimension.known.values():
            if value.settings[value.selector.field].is_same_value(node):
                return value
    return dimension.known.get(node.spelling or str(node.value))


def _parse_flag(argument: str) -> list[FieldOverride]:
    """Convert the argument of `--matrix` to an override for each of its values.

    >>> [value.text for value in _parse_flag("nemesis=[],[kill, pause]")]
    ['[]', '[kill, pause]']
    """
    import yaml

    flag = f"--matrix {mask_passwords(argument)}"
    name, _, values = argument.partition("=")
    text = f"[{values}]"
    try:
        node = yaml.SafeLoader(text).get_single_node()
    except (yaml.YAMLError, RecursionError):
        node = None
    is_valid_name = all(name.split(".")) and name.partition(".")[0] != "matrix"
    if not (is_valid_name and isinstance(node, yaml.SequenceNode) and node.value):
        message = "expected a key and YAML values with commas between them, such as nodes=3,5,7"
        raise PlanError.from_location(SourceLocation(flag), message, OptionCode.INVALID_VALUE)
    return [
        FieldOverride(flag, name, text[item.start_mark.index : item.end_mark.index])
        for item in node.value
    ]


def _list_entries(node: PlanNode | None) -> list[PlanNode]:
    """Return the entries of `include` or `exclude`. A single one stands for a list of it."""
    if node is None or node.value is None:
        return []
    entries = node.value if isinstance(node.value, list) else [node]
    for entry in entries:
        if not isinstance(entry.value, dict):
            raise _error(entry, "expected a mapping such as {nodes: 3}", OptionCode.WRONG_TYPE)
    return entries


def _require_mapping(node: PlanNode, expected: str) -> dict[str, PlanNode]:
    if node.value is None:
        return {}
    if not isinstance(node.value, dict):
        raise _error(node, f"expected {expected}", OptionCode.WRONG_TYPE)
    return node.value


def _reject_duplicates(values: Sequence[MatrixValue], node: PlanNode) -> None:
    seen = set()
    for value in values:
        if value.label in seen:
            raise _error(node, f"{value.label} is given twice", OptionCode.DUPLICATE_KEY)
        seen.add(value.label)


def _unknown_value_error(dimension: _Dimension, node: PlanNode) -> PlanError:
    message = f"expected a value of this dimension: {', '.join(dimension.known)}"
    return _error(node, message, OptionCode.UNKNOWN_NAME)


def _error(node: PlanNode, message: str, code: OptionCode) -> PlanError:
    return PlanError([ValidationIssue(node.location, format_path(node.path or ()), message, code)])
