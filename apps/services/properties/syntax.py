"""The syntax and validation of properties: named queries with an expected result."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from difflib import get_close_matches
from enum import StrEnum
from math import ceil, inf
from typing import Annotated, Any

from msgspec import UNSET, Meta, Struct, UnsetType

from weaklink.apps.services.op_templates import (
    COUNT_FIELD,
    OperationTemplate,
    check_reference,
    rename_login_references,
)
from weaklink.apps.services.properties.query_types import EXIT_STATUS, ChainedQuery
from weaklink.apps.services.properties.sql_aggregates import returns_one_aggregate
from weaklink.apps.services.stubs.query import StubQuery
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
    dump_options,
    raise_errors,
)
from weaklink.harness.clients.requests import RequestKind, ServiceRequest, check_one_of
from weaklink.harness.interfaces.system import is_import_path

FIELD_REFERENCE = re.compile(r"\{([a-z][\w-]*)\.(\w+)\}")  # {order.id}
# `watch_periods` extends these defaults in a simulation.
DEFAULT_WITHIN = 30 * SECOND
LIVE_SETTLE = 2 * SECOND


class PropertyKind(StrEnum):
    """When and how a property is evaluated. Each value is a key of the property in a plan."""

    ALWAYS = "always"
    EVENTUALLY = "eventually"
    PYTHON = "python"


class Emptiness(StrEnum):
    """The expectation that a result is empty, or that it is not."""

    EMPTY = "empty"
    NOT_EMPTY = "not_empty"


_EMPTINESS_SYNONYMS = {"nothing": Emptiness.EMPTY, "something": Emptiness.NOT_EMPTY}


def find_similar_keyword(expect: object) -> str | None:
    """Return "empty" or "not_empty" if `expect` is that keyword, a synonym or a misspelling."""
    if not isinstance(expect, str):
        return None
    if expect in _EMPTINESS_SYNONYMS:
        return _EMPTINESS_SYNONYMS[expect].value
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

    def distance_to(self, number: float) -> float:
        """Return how far a number is outside the range, or 0 if it is inside."""
        low = -inf if self.min is UNSET else self.min
        high = inf if self.max is UNSET else self.max
        return 0 if low <= number <= high else max(low - number, number - high)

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


_REQUEST_KEYS = tuple(key for key in ServiceRequest.__struct_fields__ if key != "expect")
_EXPIRY_COMMANDS = ("TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME")
_COUNTING_COMMANDS = (
    "EXISTS", "HEXISTS", "SISMEMBER", "STRLEN", "HSTRLEN", "LLEN", "HLEN", "XLEN", "SCARD", "ZCARD",
    "ZCOUNT", "ZLEXCOUNT", "PFCOUNT", "BITCOUNT", "GETBIT", "DBSIZE",
)  # fmt: skip
# The Redis commands that have an ordinary reply, instead of nil, if they find nothing.
_MISSING_KEY_REPLIES: dict[str, int | str] = {
    "TYPE": "none",
    **dict.fromkeys(_EXPIRY_COMMANDS, -2),
    **dict.fromkeys(_COUNTING_COMMANDS, 0),
}


class PropertyQuery(StubQuery):
    """A request and its expected result. It uses connections that faults do not affect.

    Attributes:
        expect: `empty`, `not_empty`, a value, a range such as `{min: 0}`, "{order.count}", or
            `{contains_each: "{order.id}"}`. Without it, a `run` command must exit with 0.
        occurs: How often each value of `contains_each` must occur. The default is
            `exactly_once`.
        distinct: For `contains_each` and lookups: operations with the same value share one element,
            as with upserts, sets and idempotent creates.
        ignore_others: For `contains_each`: the result may contain values that no successful
            operation sent.
        within: An `eventually` property is violated after this time without progress: by default
            10 minutes in simulation, and 30 s in a live run. A query that fails at the end of the
            run is retried for this long: by default 30 s.
        settle: For `eventually`: how long the property must keep holding. The default is the
            plan's `settle`.
        every: For `always`: the interval between evaluations.
    """

    # This replaces the condition of a multi-request operation, which a query cannot have.
    expect: Expectation | UnsetType = UNSET  # type: ignore[assignment]
    occurs: Occurrence | UnsetType = UNSET
    distinct: bool = False
    ignore_others: bool = False
    within: Duration | UnsetType = UNSET
    settle: Duration | UnsetType = UNSET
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
        for key in ("occurs", "ignore_others"):
            if getattr(self, key) and not isinstance(self.expect, ExpectEach):
                message = "requires `expect: {contains_each: ...}`"
                yield OptionError((key,), message, OptionCode.CONFLICT)
        statement = self.sql if isinstance(self.sql, str) else self.sql[-1]
        if (
            isinstance(self.expect, Emptiness)
            and not self.value_path
            and returns_one_aggregate(statement)
        ):
            fixes = ("0", "false") if self.expect is Emptiness.EMPTY else ("{min: 1}", "true")
            message = (
                "the statement always returns one row, so its result is never empty; write "
                f"`expect: {fixes[0]}` for a number, or `expect: {fixes[1]}` for a boolean"
            )
            yield OptionError(("expect",), message, OptionCode.CONFLICT)
        if problem := self._explain_undetected_missing_key():
            yield OptionError(("expect",), problem, OptionCode.CONFLICT)

    def _explain_undetected_missing_key(self) -> str | None:
        """Return why `expect` cannot tell a missing Redis key from an existing one, or None."""
        if not self.redis or self.value_path or self.not_found_if:
            return None
        command = str(self.redis[0]).upper()
        expect = self.expect
        if isinstance(expect, Emptiness) and command in _MISSING_KEY_REPLIES:
            reply = _MISSING_KEY_REPLIES[command]
            if command == "TYPE":
                present = "string"
            elif reply == 0:
                present = "{min: 1}"
            else:
                present = "{min: -1}"
            return (
                f"{command} replies {reply} if it finds nothing, so its result is never empty; "
                f"write, for example, `expect: {reply if expect is Emptiness.EMPTY else present}`"
            )
        if (
            isinstance(expect, ExpectRange)
            and command in _EXPIRY_COMMANDS
            and expect.min is UNSET
            and expect.max is not UNSET
            and expect.max >= 0
        ):
            return (
                f"{command} replies -2 for a missing key and -1 for a key that never expires, "
                "which are both in this range; add `min: 0`, or `min: -2` to allow them"
            )
        return None


class QueryStep(PropertyQuery):
    """A request in a list. The last one has the expectation, and the others capture values."""

    def find_errors(self) -> Iterator[OptionError]:
        """Yield the errors that do not depend on the request's position in the list."""
        return StubQuery.find_errors(self)


PropertyRequests = PropertyQuery | Annotated[list[QueryStep], Meta(min_length=1)]


def _check_request_list(kind: str, requests: Sequence[QueryStep]) -> list[OptionError]:
    """Return the errors of a query's requests that depend on their positions in the list."""
    errors: list[OptionError] = []
    for index, request in enumerate(requests):
        if request.selector:
            message = "a query of a stub's calls cannot be part of a list of requests"
            return [OptionError((kind, index, request.selector_key), message, OptionCode.CONFLICT)]
    for index, request in enumerate(requests[:-1]):
        for key in dump_options(request):
            if key in ("expect", "next_page", "value_path") or key not in _REQUEST_KEYS:
                message = "applies only to the last request of a query"
                errors.append(OptionError((kind, index, key), message, OptionCode.CONFLICT))
    with collect_errors(errors, kind, len(requests) - 1):
        raise_errors(PropertyQuery.find_errors(requests[-1]))
    return errors


class PropertyOptions(Options):
    """A property that the system must satisfy. It has one of `always`, `eventually` and `python`.

    Attributes:
        name: A sentence that states the property. It is also the name of the property's checker.
        always: A safety property. The query is evaluated during the run, and once at the end.
        eventually: A liveness property. The query is polled after the last fault, until it has
            held for the settling period.
        python: A `module:function` with the decorator `weaklink.always` or `weaklink.eventually`.
    """

    ALTERNATIVE_KEYS = tuple(kind.value for kind in PropertyKind)

    name: Annotated[str, Meta(min_length=1)]
    always: PropertyRequests | None = None
    eventually: PropertyRequests | None = None
    python: str | None = None

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error unless exactly one of `always`, `eventually` and `python` is set."""
        yield from check_one_of(self)
        for kind, requests in (("always", self.always), ("eventually", self.eventually)):
            if isinstance(requests, list):
                yield from _check_request_list(kind, requests)
        if self.always:
            position, query = _find_query(self.always)
            if query.settle is not UNSET:
                message = "for an `always` property, set `settle` at the top level of the plan"
                yield OptionError(("always", *position, "settle"), message, OptionCode.CONFLICT)
        if self.python and not is_import_path(self.python):
            yield OptionError(("python",), f"expected module:function, got {self.python!r}")


def _find_query(requests: PropertyRequests) -> tuple[OptionPath, PropertyQuery]:
    """Return the position and the value of the request that has the expectation."""
    return ((len(requests) - 1,), requests[-1]) if isinstance(requests, list) else ((), requests)


class PythonProperty(Struct, frozen=True):
    """A property that is a Python function. `function` is its "module:name".

    The other attributes are those of `QueryProperty`.
    """

    name: str
    function: str
    kind: PropertyKind = PropertyKind.ALWAYS
    within: Nanos = DEFAULT_WITHIN
    every: Nanos = SECOND
    settle: Nanos = LIVE_SETTLE
    sets_within: bool = True
    sets_settle: bool = True
    max_delay: Nanos = 0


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
        lookup_fields: The fields of that operation that the query refers to.
        distinct: Whether operations with the same value share one element of the result.
        ignore_others: Whether the result may contain rejected and unknown values.
        settle: How long the property must keep holding after the workload, in nanoseconds.
        sets_within: Whether the user chose `within`.
        sets_settle: Whether the user chose `settle` for this property.
        max_delay: Extends `within` for a result that may only be late, in nanoseconds.
        operations_on_url: The operations that request the same URL as the query, apart from the
            values of placeholders. If one of them succeeds, the URL is not misspelled.
    """

    name: str
    kind: PropertyKind
    query: ServiceRequest
    expect: Expectation = Emptiness.EMPTY
    occurs: Occurrence = Occurrence.EXACTLY_ONCE
    within: Nanos = DEFAULT_WITHIN
    every: Nanos = SECOND
    for_each: str = ""
    lookup_fields: tuple[str, ...] = ()
    distinct: bool = False
    ignore_others: bool = False
    settle: Nanos = LIVE_SETTLE
    sets_within: bool = True
    sets_settle: bool = True
    max_delay: Nanos = 0
    operations_on_url: frozenset[str] = frozenset()

    @property
    def counted_operation(self) -> str:
        """The name of the operation that the query result is compared with, or "" if none.

        For `expect: {contains_each: "{order.id}"}`, this is "order". An expected count of
        operations names its operation in the same way.
        """
        return self._split_reference()[0]

    @property
    def counted_field(self) -> str:
        """The name of the operation field whose values the query result must contain.

        For `expect: {contains_each: "{order.id}"}`, this is "id". For other kinds of expectation,
        this is "".
        """
        return self._split_reference()[1] if isinstance(self.expect, ExpectEach) else ""

    def _split_reference(self) -> tuple[str, str]:
        """Split an expected value such as "{order.id}" into its operation and field names.

        Returns `("", "")` if the property's `expect` is not such a reference, or if the property
        uses `for_each`.
        """
        text = self.expect.contains_each if isinstance(self.expect, ExpectEach) else self.expect
        reference = FIELD_REFERENCE.fullmatch(text) if isinstance(text, str) else None
        return (reference[1], reference[2]) if reference and not self.for_each else ("", "")

    @property
    def required_fields(self) -> tuple[str, ...]:
        """The names of the operation fields that this property refers to.

        For example, a property that contains `{order.id}` needs the field "id". An acknowledged
        operation can be compared with the query result only if it has all these fields.
        """
        return tuple(filter(None, (self.counted_field, *self.lookup_fields, *self.expected_fields)))

    @property
    def expected_fields(self) -> tuple[str, ...]:
        """The names of the operation fields with which a lookup compares its result."""
        return tuple(field for _, _, field in _find_references(self.expect) if self.for_each)


Property = QueryProperty | PythonProperty


def format_duration_setting(prop: Property, key: str, duration: Nanos) -> str:
    """Return the YAML key or the Python argument that sets at least `duration`, in minutes."""
    minutes = f"{max(1, ceil(duration / (60 * SECOND)))}m"
    return f"{key}: {minutes}" if isinstance(prop, QueryProperty) else f'{key}="{minutes}"'


def parse_properties(
    entries: Sequence[Mapping[str, Any]],
    operations: Mapping[str, OperationTemplate] | None,
    *,
    has_login: bool = False,
) -> list[Property]:
    """Validate and parse a plan's `properties`.

    Args:
        entries: The properties as the plan has them.
        operations: The plan's custom operations. None if they are invalid; references to them are
            not checked in that case.
        has_login: Whether `{login.NAME}` refers to the login step instead of an operation.

    Raises:
        OptionErrors: With paths that start with the index of the property.
    """
    properties = list[Property]()
    errors = list[OptionError]()
    for index, entry in enumerate(entries):
        with collect_errors(errors, index):
            options = convert_options(PropertyOptions, entry)
            properties.append(_parse_property(options, operations, has_login))
        if "name" in entry and entry["name"] in [other.get("name") for other in entries[:index]]:
            message = "another property has the same name"
            errors.append(OptionError((index, "name"), message, OptionCode.DUPLICATE_KEY))
    raise_errors(errors)
    return properties


def _parse_property(
    options: PropertyOptions,
    operations: Mapping[str, OperationTemplate] | None,
    has_login: bool,
) -> Property:
    """Convert one entry of a plan's `properties` to a query property or a Python property.

    A Python property has only its name and function until its decorator is known.

    Raises:
        OptionErrors: If it refers to the custom `operations` incorrectly.
    """
    written = options.always or options.eventually
    if written is None:
        assert options.python is not None
        return PythonProperty(options.name, options.python)

    kind = PropertyKind.ALWAYS if options.always else PropertyKind.EVENTUALLY
    position, query = _find_query(written)
    requests = [
        {key: getattr(request, key) for key in _REQUEST_KEYS}
        for request in (written if isinstance(written, list) else [written])
    ]
    if has_login:
        requests = rename_login_references(requests)
    if query.expect is UNSET:
        requests[-1]["value_path"] = EXIT_STATUS
    *preceding, last = _strip_operation_names(requests)

    query_request: ServiceRequest
    if query.selector:
        query_request = StubQuery(**last, applied=query.applied, received=query.received)
    elif position:
        chain = tuple(ServiceRequest(**keys) for keys in preceding)
        query_request = ChainedQuery(**last, preceding=chain)
    else:
        query_request = ServiceRequest(**last)

    request = requests if position else requests[0]
    parsed = QueryProperty(
        name=options.name,
        kind=kind,
        query=query_request,
        expect=Emptiness.EMPTY if query.expect is UNSET else query.expect,
        occurs=query.occurs or Occurrence.EXACTLY_ONCE,
        within=DEFAULT_WITHIN if query.within is UNSET else query.within,
        every=query.every,
        for_each=next((name for _, name, _ in _find_references(request)), ""),
        lookup_fields=tuple(dict.fromkeys(field for _, _, field in _find_references(request))),
        distinct=query.distinct,
        ignore_others=query.ignore_others,
        settle=LIVE_SETTLE if query.settle is UNSET else query.settle,
        sets_within=query.within is not UNSET,
        sets_settle=query.settle is not UNSET,
        operations_on_url=frozenset(
            name
            for name, operation in (operations or {}).items()
            if any(_have_same_url(query_request, other) for other in operation.requests)
        ),
    )
    raise_errors(_check_references(parsed, request, position, operations))
    return parsed


def _have_same_url(*requests: ServiceRequest) -> bool:
    """Return whether all are HTTP requests for one URL, ignoring the names of placeholders."""
    if any(request.kind is not RequestKind.HTTP for request in requests):
        return False
    urls = {
        (request.service, re.sub(r"\{[^{}]*\}", "{}", getattr(request, request.method)))
        for request in requests
    }
    return len(urls) == 1


def _check_references(
    parsed: QueryProperty,
    request: Mapping[str, Any] | Sequence[Mapping[str, Any]],
    position: OptionPath,
    operations: Mapping[str, OperationTemplate] | None,
) -> Iterator[OptionError]:
    """Yield the errors in a property's references to operations, such as `{order.id}`.

    If `request` is a list, `position` has the index of the request with the expectation.
    """
    kind = parsed.kind.value
    expect = parsed.expect
    in_request = list(_find_references(request, (kind,)))
    for path, name, _ in in_request:
        if parsed.kind is PropertyKind.ALWAYS:
            message = "only an `eventually` query can refer to the fields of an operation"
            yield OptionError(path, message, OptionCode.CONFLICT)
        elif name != parsed.for_each:
            message = f"a query can refer to only one operation, not {parsed.for_each} and {name}"
            yield OptionError(path, message, OptionCode.CONFLICT)

    preceding = parsed.query.preceding if isinstance(parsed.query, ChainedQuery) else ()
    for index, earlier in enumerate(preceding):
        for name in earlier.capture.keys() & parsed.lookup_fields:
            message = f"{{{parsed.for_each}.{name}}} has the same name; choose another"
            yield OptionError((kind, index, "capture", name), message, OptionCode.CONFLICT)

    if parsed.distinct and not (parsed.for_each or isinstance(expect, ExpectEach)):
        message = "requires `expect: {contains_each: ...}`, or a lookup"
        yield OptionError((kind, *position, "distinct"), message, OptionCode.CONFLICT)
    path = (kind, *position, "expect")
    yield from _check_expected_references(parsed, path)

    if operations is None:
        return
    expected = expect.contains_each if isinstance(expect, ExpectEach) else expect
    for reference_path, name, field in (*in_request, *_find_references(expected, path)):
        is_count = field == COUNT_FIELD and not (parsed.for_each or isinstance(expect, ExpectEach))
        if not is_count or name not in operations:
            yield from check_reference(reference_path, f"{name}.{field}", operations)


def _check_expected_references(parsed: QueryProperty, path: OptionPath) -> Iterator[OptionError]:
    """Yield an error for each placeholder in `expect`, at `path`, that does not suit the query."""
    expect = parsed.expect
    if isinstance(expect, ExpectEach) and parsed.for_each:
        message = (
            f"the query is sent once per {parsed.for_each} operation, so `expect` must be a "
            "single value"
        )
        yield OptionError(path, message, OptionCode.CONFLICT)

    reference = FIELD_REFERENCE.fullmatch(expect) if isinstance(expect, str) else None
    if reference and reference[2] != COUNT_FIELD and not parsed.for_each:
        yield OptionError(path, f'expected {{contains_each: "{expect}"}}')
    if not reference and not parsed.for_each:
        for nested_path, name, field in _find_references(expect, path):
            message = f'select one value with `value_path`, and expect only "{{{name}.{field}}}"'
            yield OptionError(nested_path, message)
    for nested_path, name, _ in _find_references(expect, path):
        if parsed.for_each not in ("", name):
            message = f"a query can refer to only one operation, not {parsed.for_each} and {name}"
            yield OptionError(nested_path, message)

    # Placeholders such as {unique}, {a|b} and {1..9} generate values only in operations.
    if isinstance(expect, str) and re.fullmatch(r"\{(\w+|[\w-]+(\|[\w-]+)+|\d+\.\.\d+)\}", expect):
        message = (
            'a property can expect only fields of operations, as in "{OPERATION.FIELD}"; to expect '
            f"this exact text, write {{equals: {expect!r}}}"
        )
        yield OptionError(path, message, OptionCode.UNKNOWN_NAME)


def _find_references(data: Any, path: OptionPath = ()) -> Iterator[tuple[OptionPath, str, str]]:
    """Yield `(path, operation, field)` for each reference such as `{order.id}`."""
    if isinstance(data, ExpectEqual):
        yield from _find_references(data.equals, (*path, "equals"))
    elif isinstance(data, Mapping):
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
