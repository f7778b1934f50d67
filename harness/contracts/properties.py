"""User-defined properties: named queries with an expected result.

An `always` query is evaluated during the run. An `eventually` query is polled after the last fault,
until the property holds. The results are recorded in the history, so a history can be checked again
without the system.

An expectation may refer to custom operations. With `contains_each: "{order.id}"`, the id of every
acknowledged order must be in the result, and the id of an order with an unknown outcome may be.
Rejected orders, and values that no order sent, are ignored.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from difflib import get_close_matches
from enum import StrEnum
from math import inf
from typing import Annotated, Any

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.options import (
    Duration,
    OptionCode,
    OptionError,
    OptionPath,
    Options,
    PositiveDuration,
    collect_errors,
    convert_options,
    raise_errors,
)
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.contracts.op_templates import COUNT_FIELD, OperationTemplate, check_reference
from weaklink.harness.contracts.requests import EXIT_STATUS, ServiceRequest, check_one_of
from weaklink.harness.contracts.system import is_import_path
from weaklink.harness.history.formatting import join_truncated

FIELD_REFERENCE = re.compile(r"\{([a-z][\w-]*)\.(\w+)\}")  # {order.id}
MAX_LISTED_VALUES = 5


class PropertyKind(StrEnum):
    """When and how a property is evaluated. Each value is a key of the property in a plan."""

    ALWAYS = "always"
    EVENTUALLY = "eventually"
    PYTHON = "python"


class Emptiness(StrEnum):
    """The expectation that a result is empty, or that it is not."""

    EMPTY = "empty"
    NOT_EMPTY = "not_empty"


def find_similar_keyword(expect: object) -> str | None:
    """Return "empty" or "not_empty" if `expect` is that keyword or a likely typo, else None."""
    if not isinstance(expect, str):
        return None
    keywords = [member.value for member in Emptiness]
    return next(iter(get_close_matches(expect.lower(), keywords, n=1, cutoff=0.8)), None)


class Occurrence(StrEnum):
    """How often each value of `contains_each` must occur in the result."""

    EXACTLY_ONCE = "exactly_once"
    AT_LEAST_ONCE = "at_least_once"
    AT_MOST_ONCE = "at_most_once"


class ExpectRange(Options):
    """The result is a number in a range.

    Attributes:
        min: The lowest allowed value.
        max: The highest allowed value.
    """

    ALTERNATIVE_KEYS = ("min", "max")

    min: int | float | UnsetType = UNSET
    max: int | float | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error if the range has neither bound, or if `min` exceeds `max`."""
        if self.min is UNSET and self.max is UNSET:
            message = "a range needs `min` or `max`; to expect an empty mapping, write {equals: {}}"
            yield OptionError((), message, OptionCode.MISSING_KEY)
        if self.min is not UNSET and self.max is not UNSET and self.min > self.max:
            yield OptionError(("min",), "must not be greater than `max`", OptionCode.CONFLICT)

    def contains(self, number: float) -> bool:
        """Return whether a number is in the range."""
        low = -inf if self.min is UNSET else self.min
        high = inf if self.max is UNSET else self.max
        return low <= number <= high

    def describe(self) -> str:
        """Describe the range in words, such as "at least 1 and at most 5"."""
        bounds = (("at least", self.min), ("at most", self.max))
        return " and ".join(f"{label} {bound}" for label, bound in bounds if bound is not UNSET)


class ExpectEach(Options):
    """The result is a list that contains a field of each acknowledged operation.

    Attributes:
        contains_each: The operation and its field, such as "{order.id}".
    """

    contains_each: Annotated[
        str, Meta(pattern=f"^{FIELD_REFERENCE.pattern}$", title='a field such as "{order.id}"')
    ]


class ExpectEqual(Options):
    """The result equals a value.

    Attributes:
        equals: The value. Use this form for a mapping, or for a keyword such as "empty".
    """

    equals: Any


Expectation = (
    Emptiness | ExpectRange | ExpectEach | ExpectEqual | str | int | float | bool | list[Any] | None
)


class PropertyQuery(ServiceRequest):
    """A request and its expected result. It uses connections that faults do not affect.

    Attributes:
        expect: `empty`, `not_empty`, a value, a range such as `{min: 0}`, "{order.count}", or
            `{contains_each: "{order.id}"}`. Without it, a `run` command must exit with 0.
        occurs: How often each value of `contains_each` must occur. The default is
            `exactly_once`.
        within: For `eventually`: the property is violated after this time without progress.
        every: For `always`: the interval between evaluations.
    """

    # This replaces the condition of a multi-request operation, which a query cannot have.
    expect: Expectation | UnsetType = UNSET  # type: ignore[assignment]
    occurs: Occurrence | UnsetType = UNSET
    within: Duration = 30 * SECOND
    every: PositiveDuration = SECOND

    def find_errors(self) -> Iterator[OptionError]:
        """Yield errors for an invalid request, or a missing or misspelled `expect` value."""
        yield from super().find_errors()
        if self.expect is UNSET and not self.run:
            message = "required, but missing; for example, `expect: empty` or `expect: 0`"
            yield OptionError(("expect",), message, OptionCode.MISSING_KEY)
        if not isinstance(self.expect, Emptiness) and (
            keyword := find_similar_keyword(self.expect)
        ):
            literal = f"{{equals: {self.expect!r}}}"
            message = f"did you mean {keyword!r}? To expect this exact text, write {literal}"
            yield OptionError(("expect",), message)
        if self.occurs is not UNSET and not isinstance(self.expect, ExpectEach):
            message = "requires `expect: {contains_each: ...}`"
            yield OptionError(("occurs",), message, OptionCode.CONFLICT)


class PropertyOptions(Options):
    """A property that the system must satisfy. It has one of `always`, `eventually` and `python`.

    Attributes:
        name: A sentence that states the property. It is also the name of the property's checker.
        always: A safety property. The query is evaluated during the run, and once at the end.
        eventually: A liveness property. The query is polled after the last fault, until it holds.
        python: A `module:function` that takes the history and describes a violation, if any.
    """

    ALTERNATIVE_KEYS = tuple(kind.value for kind in PropertyKind)

    name: Annotated[str, Meta(min_length=1)]
    always: PropertyQuery | None = None
    eventually: PropertyQuery | None = None
    python: str | None = None

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error unless exactly one of `always`, `eventually` and `python` is set."""
        yield from check_one_of(self)
        if self.python and not is_import_path(self.python):
            yield OptionError(("python",), f"expected module:function, got {self.python!r}")


class PythonProperty(Struct, frozen=True):
    """A property that a user's `function` ("module:name") checks against the history."""

    name: str
    function: str


class QueryProperty(Struct, frozen=True):
    """A property that is checked against the results of a query.

    Attributes:
        name: The sentence that states the property.
        kind: `ALWAYS` or `EVENTUALLY`.
        query: The request. A field of an operation is a plain placeholder in it: `{id}`.
        expect: The expected result.
        occurs: How often each value of an `ExpectEach` must occur.
        within: How long an `EVENTUALLY` property may go without progress, in nanoseconds.
        every: The interval between evaluations of an `ALWAYS` property, in nanoseconds.
        for_each: If not empty, the query is sent for each acknowledged operation of this name.
    """

    name: str
    kind: PropertyKind
    query: ServiceRequest
    expect: Expectation = Emptiness.EMPTY
    occurs: Occurrence = Occurrence.EXACTLY_ONCE
    within: Nanos = 30 * SECOND
    every: Nanos = SECOND
    for_each: str = ""

    def find_violation(
        self, result: Any, acknowledged: AcknowledgedOps
    ) -> PropertyViolation | None:
        """Return how a result violates the property, or None if the property holds."""
        if self.for_each:
            return self._check_each_operation(result, acknowledged)
        if isinstance(self.expect, ExpectEach):
            name, _, field = self.expect.contains_each[1:-1].partition(".")
            return self._check_contains_each(result, name, acknowledged.field_values(name, field))
        if isinstance(self.expect, str) and (reference := FIELD_REFERENCE.fullmatch(self.expect)):
            return _check_count(result, acknowledged, reference[1])
        return _compare_result(result, self.expect)

    def _check_each_operation(
        self, results: Any, acknowledged: AcknowledgedOps
    ) -> PropertyViolation | None:
        """Check a query that ran once per acknowledged operation, and summarize any violations.

        `results` holds `(the operation's field values, the query's result)` pairs. Returns None if
        every result is as expected.
        """
        violations = []
        for fields, result in results:
            expect = _bind_expectation(self.expect, self.for_each, fields)
            if violation := _compare_result(result, expect):
                violations.append((fields, violation))
        if not violations:
            return None
        fields, first = violations[0]
        operation = f"{self.for_each} {format_query_value(fields)}"
        total_suffix = (
            f" ({len(violations):,} of {len(results):,} in all)" if len(violations) > 1 else ""
        )
        related_values = [value for fields, _ in violations for value in fields.values()]
        summary = (
            f"{len(violations):,} of {len(results):,} acknowledged "
            f"{_pluralize_name(self.for_each)} violated the property"
        )
        return replace(
            first,
            message=f"{operation}: {first.message}{total_suffix}",
            related_values=related_values,
            label="unexpected result",
            summary=summary,
        )

    def _check_contains_each(
        self, result: Any, name: str, values: Mapping[str, bool]
    ) -> PropertyViolation | None:
        """Return a violation if expected values are missing or duplicated in a query result.

        `values` maps each value that an operation called `name` sent to whether that operation was
        acknowledged. Only acknowledged values must be present.
        """
        occurrences = Counter(map(format_query_value, _iter_items(result)))
        missing = [
            value
            for value, is_acknowledged in values.items()
            if is_acknowledged and not occurrences[value]
        ]
        duplicated = [value for value in values if occurrences[value] > 1]
        if missing and self.occurs is not Occurrence.AT_MOST_ONCE:
            total = sum(values.values())
            message = f"{len(missing):,} of {total:,} missing: {_format_sample(missing)}"
            status = "lost" if self.kind is PropertyKind.EVENTUALLY else "missing"
            summary = f"{len(missing):,} of {total:,} acknowledged {_pluralize_name(name)} {status}"
            return PropertyViolation(
                FindingCode.PROPERTY_ITEMS_MISSING,
                message,
                missing,
                "missing",
                len(missing),
                summary,
            )
        if duplicated and self.occurs is not Occurrence.AT_LEAST_ONCE:
            message = f"{len(duplicated):,} found more than once: {_format_sample(duplicated)}"
            summary = f"{len(duplicated):,} of {len(values):,} {_pluralize_name(name)} duplicated"
            return PropertyViolation(
                FindingCode.PROPERTY_ITEMS_DUPLICATED,
                message,
                duplicated,
                "found more than once",
                summary=summary,
            )
        return None


class PropertyViolation(Struct, frozen=True):
    """The way in which a query result violates a property.

    Attributes:
        code: The code of the finding.
        message: The explanation.
        related_values: Values that identify the operations involved.
        label: A word or two that says what is wrong with these operations.
        missing_count: The number of expected values that have not appeared yet.
        summary: A headline in the user's terms, such as "19 of 336 acknowledged jobs lost".
        found: The query result, if it is a single wrong value.
    """

    code: FindingCode
    message: str
    related_values: Sequence[Any] = ()
    label: str = "found"
    missing_count: int = 0
    summary: str = ""
    found: str | None = None


class AcknowledgedOps:
    """The values of the acknowledged and indeterminate operations so far, by operation name."""

    def __init__(self) -> None:
        self._ops: dict[str, dict[int, tuple[Mapping[str, Any], bool]]] = {}

    def record(self, name: str, op_index: int, values: Any, *, is_acknowledged: bool) -> None:
        """Record an operation that was acknowledged, or that may have taken effect."""
        if isinstance(values, Mapping):
            self._ops.setdefault(name, {})[op_index] = values, is_acknowledged

    def discard(self, name: str, op_index: int) -> None:
        """Forget an operation that definitely failed."""
        self._ops.get(name, {}).pop(op_index, None)

    def field_values(self, name: str, field: str) -> dict[str, bool]:
        """Return the values that operations called `name` had in `field`, as strings.

        Each maps to True if an acknowledged operation had it, and to False if only operations with
        an unknown outcome did.
        """
        acknowledged_by_value: dict[str, bool] = {}
        for values, is_acknowledged in self._ops.get(name, {}).values():
            if field in values:
                text = format_query_value(values[field])
                acknowledged_by_value[text] = is_acknowledged or acknowledged_by_value.get(
                    text, False
                )
        return acknowledged_by_value

    def count_bounds(self, name: str) -> tuple[int, int]:
        """Return the minimum and maximum number of operations called `name` that took effect."""
        ops = self._ops.get(name, {}).values()
        return sum(is_acknowledged for _, is_acknowledged in ops), len(ops)

    def acknowledged_values(self, name: str) -> list[Mapping[str, Any]]:
        """Return the field values of each acknowledged operation with this name."""
        return [
            values
            for values, is_acknowledged in self._ops.get(name, {}).values()
            if is_acknowledged
        ]


def _compare_result(result: Any, expect: Expectation) -> PropertyViolation | None:
    """Return a violation if a query result differs from `expect`, or else None.

    A row or a list with a single value counts as that value.
    """
    if isinstance(expect, Emptiness):
        is_empty = result in (None, "", False, 0) or result == [] or result == {}
        if is_empty == (expect is Emptiness.EMPTY):
            return None
        cells = [cell for row in _to_rows(result) for cell in row]
        if is_empty:
            return PropertyViolation(FindingCode.PROPERTY_EMPTY, "nothing was found", cells)
        return PropertyViolation(
            FindingCode.PROPERTY_NOT_EMPTY, f"found {_format_sample(_to_rows(result))}", cells
        )
    value = _unwrap_single(result)
    if isinstance(expect, ExpectRange):
        expected = expect.describe()
        holds = (number := _to_number(value)) is not None and expect.contains(number)
    else:
        expected = format_query_value(expect.equals if isinstance(expect, ExpectEqual) else expect)
        holds = format_query_value(value) == expected
    if holds:
        return None
    message = f"found {format_query_value(value)}, not {expected}"
    return PropertyViolation(
        FindingCode.PROPERTY_WRONG_VALUE, message, [value], found=format_query_value(value)
    )


def _check_count(result: Any, acknowledged: AcknowledgedOps, name: str) -> PropertyViolation | None:
    """Return a violation unless `result` could be the number of `name` operations that happened."""
    value = _unwrap_single(result)
    number, (min_count, max_count) = _to_number(value), acknowledged.count_bounds(name)
    if number is not None and min_count <= number <= max_count:
        return None
    bounds = f"{min_count:,}" if min_count == max_count else f"{min_count:,} to {max_count:,}"
    message = f"found {format_query_value(value)}, but {bounds} {name} operations took effect"
    return PropertyViolation(FindingCode.PROPERTY_WRONG_COUNT, message)


def _pluralize_name(name: str) -> str:
    """Return the English plural of an operation name.

    >>> [_pluralize_name(name) for name in ("job", "batch", "entry", "pay", "orders")]
    ['jobs', 'batches', 'entries', 'pays', 'orders']
    """
    if re.search(r"(ss|x|z|ch|sh)$", name):
        return name + "es"
    return re.sub(r"(?<![aeiou])y$", "ie", name).removesuffix("s") + "s"


def _bind_expectation(expect: Expectation, name: str, fields: Mapping[str, Any]) -> Expectation:
    """Resolve an expectation such as "{order.id}" to the value in one invocation's `fields`.

    `name` is that invocation's operation. Any other expectation is returned unchanged.
    """
    reference = FIELD_REFERENCE.fullmatch(expect) if isinstance(expect, str) else None
    if reference and reference[1] == name:
        return ExpectEqual(equals=fields.get(reference[2]))
    return expect


def _unwrap_single(result: Any) -> Any:
    """Strip enclosing one-element lists from a query result, so that `[[5]]` becomes 5."""
    while isinstance(result, (list, tuple)) and len(result) == 1:
        result = result[0]
    return result


def _to_number(value: Any) -> float | None:
    """Convert a number or a numeric string to a float. Return None for anything else."""
    try:
        return None if isinstance(value, bool) else float(value)
    except (TypeError, ValueError):
        return None


def _iter_items(result: Any) -> Iterator[Any]:
    """Yield the elements of a list, the keys of a mapping, or the first column of rows."""
    for item in result if isinstance(result, (list, tuple, Mapping)) else ():
        yield item[0] if isinstance(item, (list, tuple)) and item else item


def _to_rows(result: Any) -> list[Any]:
    """Convert a query result to a list of rows, treating each scalar as a row with one column."""
    rows = result if isinstance(result, (list, tuple)) else [result]
    return [row if isinstance(row, (list, tuple)) else [row] for row in rows]


def format_query_value(value: Any) -> str:
    """Format a value for display and comparison, so that 5 and "5" are equal.

    >>> format_query_value(5) == format_query_value("5")
    True
    >>> format_query_value(None), format_query_value({"a": 1})
    ('nothing', '{"a": 1}')
    """
    if value is None:
        return "nothing"
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, default=str)


def _format_sample(values: Sequence[Any]) -> str:
    """Format the first few values or rows as a comma-separated list.

    >>> _format_sample([[5, 2], [6, 2]]), _format_sample([7])
    ('(5, 2), (6, 2)', '7')
    """
    formatted = [
        f"({', '.join(map(format_query_value, value))})"
        if isinstance(value, (list, tuple))
        else format_query_value(value)
        for value in map(_unwrap_single, values)
    ]
    return join_truncated(formatted, MAX_LISTED_VALUES)


Property = QueryProperty | PythonProperty


def parse_properties(
    entries: Sequence[Mapping[str, Any]], operations: Mapping[str, OperationTemplate] | None
) -> list[Property]:
    """Validate and parse a plan's `properties`.

    Args:
        entries: The properties as the plan has them.
        operations: The plan's custom operations. None if they are invalid; references to them are
            not checked in that case.

    Raises:
        OptionErrors: With paths that start with the index of the property.
    """
    properties, errors = list[Property](), list[OptionError]()
    for index, entry in enumerate(entries):
        with collect_errors(errors, index):
            properties.append(_parse_property(convert_options(PropertyOptions, entry), operations))
        if "name" in entry and entry["name"] in [other.get("name") for other in entries[:index]]:
            message = "another property has the same name"
            errors.append(OptionError((index, "name"), message, OptionCode.DUPLICATE_KEY))
    raise_errors(errors)
    return properties


def _parse_property(
    options: PropertyOptions, operations: Mapping[str, OperationTemplate] | None
) -> Property:
    """Convert one entry of a plan's `properties` to a query property or a Python property.

    Raises:
        OptionErrors: If it refers to the custom `operations` incorrectly.
    """
    query = options.always or options.eventually
    if query is None:
        assert options.python is not None
        return PythonProperty(options.name, options.python)
    kind = PropertyKind.ALWAYS if options.always else PropertyKind.EVENTUALLY
    request = {key: getattr(query, key) for key in ServiceRequest.__struct_fields__}
    del request["expect"]
    if query.expect is UNSET:
        request["value_path"] = EXIT_STATUS
    parsed = QueryProperty(
        name=options.name,
        kind=kind,
        query=ServiceRequest(**_strip_operation_names(request)),
        expect=Emptiness.EMPTY if query.expect is UNSET else query.expect,
        occurs=query.occurs or Occurrence.EXACTLY_ONCE,
        within=query.within,
        every=query.every,
        for_each=next((name for _, name, _ in _find_references(request)), ""),
    )
    raise_errors(_check_references(parsed, request, operations))
    return parsed


def _check_references(
    parsed: QueryProperty,
    request: Mapping[str, Any],
    operations: Mapping[str, OperationTemplate] | None,
) -> Iterator[OptionError]:
    """Yield the errors in a property's references to operations, such as `{order.id}`."""
    kind, expect = parsed.kind.value, parsed.expect
    in_request = [*_find_references(request, (kind,))]
    for path, name, _ in in_request:
        if parsed.kind is PropertyKind.ALWAYS:
            message = "only an `eventually` query can refer to the fields of an operation"
            yield OptionError(path, message, OptionCode.CONFLICT)
        elif name != parsed.for_each:
            message = f"a query can refer to only one operation, not {parsed.for_each} and {name}"
            yield OptionError(path, message, OptionCode.CONFLICT)
    path = (kind, "expect")
    if isinstance(expect, ExpectEach) and parsed.for_each:
        message = (
            f"the query is sent once per {parsed.for_each} operation, so `expect` must be a "
            "single value"
        )
        yield OptionError(path, message, OptionCode.CONFLICT)
    reference = FIELD_REFERENCE.fullmatch(expect) if isinstance(expect, str) else None
    if reference and reference[2] != COUNT_FIELD and not parsed.for_each:
        yield OptionError(path, f'expected {{contains_each: "{expect}"}}')
    if operations is None:
        return
    expected = expect.contains_each if isinstance(expect, ExpectEach) else expect
    for reference_path, name, field in (*in_request, *_find_references(expected, path)):
        if field != COUNT_FIELD or name not in operations or isinstance(expect, ExpectEach):
            yield from check_reference(reference_path, f"{name}.{field}", operations)


def _find_references(data: Any, path: OptionPath = ()) -> Iterator[tuple[OptionPath, str, str]]:
    """Yield `(path, operation, field)` for each reference such as `{order.id}`."""
    if isinstance(data, Mapping):
        for key, value in data.items():
            yield from _find_references(key, (*path, key))
            yield from _find_references(value, (*path, key))
    elif isinstance(data, list):
        for index, value in enumerate(data):
            yield from _find_references(value, (*path, index))
    elif isinstance(data, str):
        yield from ((path, name, field) for name, field in FIELD_REFERENCE.findall(data))


def _strip_operation_names(data: Any) -> Any:
    """Replace each placeholder such as `{order.id}` with `{id}`, throughout nested request data."""
    if isinstance(data, Mapping):
        return {key: _strip_operation_names(value) for key, value in data.items()}
    if isinstance(data, list):
        return [_strip_operation_names(value) for value in data]
    return FIELD_REFERENCE.sub(r"{\2}", data) if isinstance(data, str) else data
