"""Compare one evaluation of a property with the property's expectation."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from itertools import zip_longest
from typing import Any

from msgspec.structs import replace

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.properties import absence, counting, result_shapes
from weaklink.apps.services.properties.assessment import (
    HOLDS,
    Assessment,
    AssessmentStatus,
    pluralize_name,
    undecided,
    wrong_result,
)
from weaklink.apps.services.properties.evaluations import Evaluation, QueryAnswer, QueryLookup
from weaklink.apps.services.properties.failed_queries import assess_error
from weaklink.apps.services.properties.functions import assess_function
from weaklink.apps.services.properties.operations import (
    Fields,
    OperationLog,
    OperationStates,
    select_field,
)
from weaklink.apps.services.properties.partial_lists import question_partial_list
from weaklink.apps.services.properties.syntax import (
    FIELD_REFERENCE,
    Emptiness,
    Expectation,
    ExpectEach,
    ExpectEqual,
    ExpectRange,
    Property,
    PropertyKind,
    PythonProperty,
    QueryProperty,
)
from weaklink.apps.services.properties.values import (
    are_equal,
    equality_key,
    format_query_value,
    format_sample,
    is_empty,
    is_only_nulls,
    parse_like,
    unwrap_single,
)
from weaklink.harness.base.value_types import is_number
from weaklink.harness.clients.requests import RequestKind, ServiceRequest

_LIST_AGGREGATE = re.compile(r"(_agg|arrayagg|group_concat)\s*\(", re.IGNORECASE)
_NOTHING = QueryAnswer()
_NOT_FOUND = undecided(
    AppFindingCode.PROPERTY_QUERY_FAILED,
    "the resource was not found",
    "Check the URL. If this response means an empty result, add `not_found_on: 404` to the query.",
)


def assess_evaluation(
    prop: Property, evaluation: Evaluation, log: OperationLog, baseline: QueryAnswer | None
) -> Assessment:
    """Assess whether one execution of a property's query gave the expected result.

    Args:
        prop: The property, which is a query with an expected result, or a Python function.
        evaluation: The result of the query, with the times when it was sent and returned.
        log: The client operations, at least up to the time when the query returned.
        baseline: The query's result before the workload began, or None if there is none.
    """
    if isinstance(prop, PythonProperty):
        return assess_function(prop, evaluation, log, baseline)

    answer = _normalize_answer(prop, evaluation.answer)
    if error := assess_error(prop, answer):
        return error
    if prop.for_each:
        return _assess_lookups(prop, evaluation.lookups, evaluation.control)
    if answer.not_found and not (prop.query.not_found_on or prop.query.not_found_if):
        return _NOT_FOUND
    if not prop.counted_operation:
        assessment = _assess_answer(prop.query, answer, prop.expect)
        return question_partial_list(prop, assessment, answer.outline)

    if baseline and assess_error(prop, baseline):
        baseline = None
    elif baseline and baseline.path_missing:
        baseline = _NOTHING
    elif baseline:
        baseline = _normalize_answer(prop, baseline)
    states = log.classify(prop.counted_operation, evaluation.asked, evaluation.returned)
    assess = _assess_contains_each if isinstance(prop.expect, ExpectEach) else _assess_count
    assessment = assess(prop, answer, states, baseline)
    initial = baseline.outline if baseline else None
    return question_partial_list(prop, assessment, answer.outline, initial)


def assess_response(
    request: ServiceRequest, answer: QueryAnswer, expect: Expectation
) -> Assessment:
    """Compare the result of an operation's request with a value, a range or an `Emptiness`."""
    prop = QueryProperty("", PropertyKind.ALWAYS, request, expect)
    return _assess_answer(request, _normalize_answer(prop, answer), expect)


def _normalize_answer(prop: QueryProperty, answer: QueryAnswer) -> QueryAnswer:
    """Replace the protocol's representation of a list or of null with that value.

    A single SQL cell that holds a list is that list, and an aggregate of no rows is null. Go
    servers send the body "null" for an empty list, sometimes without a JSON content type.
    """
    query = prop.query
    if query.kind is RequestKind.SQL and not query.value_path:
        expected = prop.expect.equals if isinstance(prop.expect, ExpectEqual) else prop.expect
        match answer.value:
            case [[list() as cell]] if expected not in ([cell], [[cell]]):
                return replace(answer, value=cell)
            case [[None]] if _LIST_AGGREGATE.search(str(query.sql)):
                return replace(answer, value=[])
    is_null = answer.is_text and answer.value == "null" and query.kind is RequestKind.HTTP
    return replace(answer, value=None) if is_null else answer


def _assess_answer(query: ServiceRequest, answer: QueryAnswer, expect: Expectation) -> Assessment:
    """Compare a query's result with a fixed expectation.

    `expect` is a literal value, a range, or "empty" or "not empty". Expectations that depend on the
    clients' operations are checked elsewhere.
    """
    if isinstance(expect, Emptiness):
        return _assess_emptiness(query, answer, expect)
    if isinstance(expect, ExpectRange):
        bound = expect.min if is_number(expect.min) else expect.max
        return _assess_single(
            query, answer, bound, expect.describe(), lambda value: _check_range(value, expect)
        )
    expected = expect.equals if isinstance(expect, ExpectEqual) else expect
    if isinstance(expected, list):
        return _assess_list(query, answer, expected)
    return _assess_single(
        query,
        answer,
        expected,
        result_shapes.show_value(expected),
        lambda value: _check_equal(value, expected),
    )


def _assess_single(
    query: ServiceRequest,
    answer: QueryAnswer,
    example: Any,
    description: str,
    check: Callable[[Any], Assessment],
) -> Assessment:
    """Assess a query's result that should be a single value, by calling `check`.

    `example` is a value of the expected type. A result of another type is reported as having the
    wrong shape. `description` says what was expected, for that error message.
    """

    def shape_error(if_shape_known: Assessment | None, advice: str = "") -> Assessment:
        return result_shapes.shape_error(
            query,
            answer,
            description,
            examples=[example],
            advice=advice,
            if_shape_known=if_shape_known,
        )

    if answer.path_missing:
        return shape_error(check(None))
    value = unwrap_single(answer.value)
    if is_empty(value) or example is None:
        return check(value)
    if result_shapes.is_wrapped_object(value, example):
        return shape_error(check(value))

    parsed = parse_like(value, example)
    if not result_shapes.are_comparable([parsed if answer.is_text else value], [example]):
        is_object = isinstance(value, dict) or isinstance(example, dict)
        rows = answer.value if isinstance(answer.value, list) else []
        has_columns = any(isinstance(unwrap_single(row), (list, dict)) for row in rows)
        return shape_error(None if is_object or has_columns else check(value))

    assessment = check(parsed if answer.is_text else value)
    if assessment.status is not AssessmentStatus.HOLDS:
        is_numeral_expected = not are_equal(example, parse_like(example, value))
        if check(parsed).status is AssessmentStatus.HOLDS or (
            is_numeral_expected and are_equal(parsed, parse_like(example, value))
        ):
            return shape_error(None, result_shapes.suggest_conversion(query))
        assessment = replace(assessment, distance=check(parsed).distance)
    return replace(assessment, has_shape=True)


def _check_equal(value: Any, expected: Any) -> Assessment:
    """Assess whether `value` equals `expected`, and if not, how far off it is.

    All empty values count as equal. The assessment's `distance` is the difference between two
    numbers, or the number of differing entries in two lists or dicts.
    """
    if are_equal(value, expected) or (is_empty(value) and is_empty(expected)):
        return HOLDS
    wrong = _wrong_value(value, format_query_value(expected))
    if is_number(value) and is_number(expected):
        return replace(wrong, distance=abs(value - expected))
    if isinstance(value, dict) and isinstance(expected, dict):
        pairs = [(value.get(name), expected.get(name)) for name in value | expected]
    elif isinstance(value, list) and isinstance(expected, list):
        pairs = list(zip_longest(value, expected))
    else:
        return wrong
    return replace(wrong, distance=sum(not are_equal(*pair) for pair in pairs))


def _check_range(value: Any, bounds: ExpectRange) -> Assessment:
    """Assess whether `value` is a number within `bounds`, and if not, how far off."""
    number = _read_number(value)
    if number is None:
        return _wrong_value(value, bounds.describe())
    distance = bounds.distance_to(number)
    return replace(_wrong_value(value, bounds.describe()), distance=distance) if distance else HOLDS


def _read_number(value: Any) -> float | None:
    """Return the number that equals `value`, or None if there is none."""
    number = parse_like(value, 0)
    return number if is_number(number) and are_equal(number, value) else None


def _wrong_value(value: Any, expected: str) -> Assessment:
    """Build a failed assessment with the message "found <value>, not <expected>"."""
    found = format_query_value(value)
    return wrong_result(
        AppFindingCode.PROPERTY_WRONG_VALUE,
        f"found {found or 'an empty string'}, not {expected}",
        related_values=[value],
        found=found,
    )


def _assess_list(query: ServiceRequest, answer: QueryAnswer, expected: list[Any]) -> Assessment:
    """Compare a query's result with the list `expected`.

    If the result has exactly one row and `expected` is a flat list, the columns of that row are
    compared with `expected`.
    """
    elements = None if answer.path_missing else result_shapes.list_elements(answer)
    wanted = [unwrap_single(item) for item in expected]
    description = result_shapes.show_value(expected)
    if elements and len(elements) == 1 and isinstance(elements[0], list):
        is_row_expected = not any(isinstance(item, list) for item in wanted)
        if is_row_expected:
            elements = elements[0]

    if elements is not None:
        parsed = parse_like(elements, wanted)
        if answer.is_text:
            elements = parsed
        if not are_equal(elements, wanted) and are_equal(parsed, parse_like(wanted, elements)):
            # The lists differ only in their types, as with "1" and 1.
            advice = result_shapes.suggest_conversion(query, wants_list=True)
            return result_shapes.shape_error(query, answer, description, advice=advice)
        if result_shapes.are_comparable(elements, wanted):
            return replace(_check_equal(elements, wanted), has_shape=bool(elements))

    if_missing = _check_equal(None, expected) if answer.path_missing else None
    return result_shapes.shape_error(
        query, answer, description, examples=wanted, wants_list=True, if_shape_known=if_missing
    )


def _assess_emptiness(query: ServiceRequest, answer: QueryAnswer, expect: Emptiness) -> Assessment:
    """Check that a query's result is empty or not empty, as `expect` requires.

    A result that is not list-like, such as a number, is reported as having the wrong shape, with
    advice on how to fix the plan.
    """
    value = answer.value
    wants_empty = expect is Emptiness.EMPTY
    description = "an empty list" if wants_empty else "a list that is not empty"
    is_text = answer.is_text and query.kind != RequestKind.REDIS
    is_zero_text = is_text and (value == "false" or parse_like(value, 0) == 0)

    if answer.path_missing:
        if_known = None if wants_empty else _check_emptiness(_NOTHING, expect)
    elif isinstance(value, (int, float)) or is_zero_text:
        number = "0" if wants_empty else "{min: 1}"
        is_boolean = isinstance(value, bool) or value == "false"
        fixed = str(not wants_empty).lower() if is_boolean else number
        return result_shapes.shape_error(
            query, answer, description, advice=f"write `expect: {fixed}`"
        )
    elif isinstance(value, dict) and value and not answer.is_text:
        if_known = _check_emptiness(answer, expect) if wants_empty else None
    else:
        return _check_emptiness(answer, expect)

    has_list = result_shapes.find_matching_path(value, (), wants_list=True) or answer.path_missing
    advice = "" if has_list else "select a member with `value_path`, and expect its value"
    return result_shapes.shape_error(
        query, answer, description, wants_list=True, advice=advice, if_shape_known=if_known
    )


def _check_emptiness(answer: QueryAnswer, expect: Emptiness) -> Assessment:
    """Assess whether a query's result has rows or has none, as `expect` requires.

    A result that is not a list counts as one row.
    """
    rows = result_shapes.list_elements(answer)
    rows = [answer.value] if rows is None else rows
    # A row of nulls does not show that a value exists, but in SQL it is still an offending row.
    if is_only_nulls(rows) and (expect is Emptiness.NOT_EMPTY or answer.is_text):
        rows = []
    if bool(rows) == (expect is Emptiness.NOT_EMPTY):
        return replace(HOLDS, has_shape=True)
    if not rows:
        return wrong_result(AppFindingCode.PROPERTY_EMPTY, "nothing was found", is_shortfall=True)
    return wrong_result(
        AppFindingCode.PROPERTY_NOT_EMPTY,
        f"found {format_sample(rows)}",
        related_values=[cell for row in rows for cell in (row if isinstance(row, list) else [row])],
        distance=len(answer.value) if isinstance(answer.value, dict) else len(rows),
    )


def _assess_count(
    prop: QueryProperty, answer: QueryAnswer, states: OperationStates, baseline: QueryAnswer | None
) -> Assessment:
    """Check a count that a query returned against the number of client operations.

    `states` groups the operations by outcome. `baseline` is the query's result from before the
    workload, if any, and gives the starting count.
    """
    initial = unwrap_single(baseline.value) if baseline else None
    initial = _read_number(0 if is_empty(initial) else parse_like(initial, 0)) if baseline else None

    def check(value: Any) -> Assessment:
        count = 0 if is_empty(value) else _read_number(value)
        if count is None:
            message = f"found {format_query_value(value)}, which is not a count"
            return wrong_result(AppFindingCode.PROPERTY_WRONG_COUNT, message)
        return counting.assess_count(prop, states, count, initial)

    example = len(states.acknowledged) + (initial or 0)
    return _assess_single(prop.query, answer, example, f"a count such as {example}", check)


def _assess_contains_each(
    prop: QueryProperty, answer: QueryAnswer, states: OperationStates, baseline: QueryAnswer | None
) -> Assessment:
    """Check that a query's result lists a value from each acknowledged operation.

    This implements `contains_each`, as in "the result contains the ID of each order". `states`
    groups the client operations by outcome. `baseline` is the query's result from before the
    workload, if any.

    If the result is not a list of comparable values, the assessment reports a wrong shape.
    """
    sent = select_field([*states.acknowledged, *states.open], prop.counted_field)
    such_as = f" such as {result_shapes.show_value(sent[0])}" if sent else ""
    # Text is read as the type of the operations' values, unless some of these are strings.
    example = sent[0] if sent and not any(isinstance(value, str) for value in sent) else None

    def shape_error(if_shape_known: Assessment | None = None, advice: str = "") -> Assessment:
        return result_shapes.shape_error(
            prop.query,
            answer,
            f"a list of values{such_as}",
            examples=sent,
            wants_list=True,
            advice=advice,
            if_shape_known=if_shape_known,
        )

    def read_elements(source: QueryAnswer | None, *, as_text: bool = False) -> list[Any] | None:
        elements = result_shapes.list_elements(source) if source else None
        if source and elements and (source.is_text or as_text):
            return [parse_like(element, example) for element in elements]
        return elements

    elements = read_elements(answer)
    initial = read_elements(baseline)
    if answer.path_missing:
        return shape_error(counting.assess_elements(prop, states, [], initial))
    if elements is None:
        return shape_error()

    initial_keys = set(map(equality_key, initial or ()))
    added = [element for element in elements if equality_key(element) not in initial_keys]
    # Initial values may have any type, but initial objects or rows show the shape of all elements.
    records = [element for element in elements if isinstance(element, (dict, list))]
    if not result_shapes.are_comparable(added or records, sent):
        return shape_error()

    assessment = counting.assess_elements(prop, states, elements, initial)
    if assessment.status is not AssessmentStatus.HOLDS and added:
        as_numbers = counting.assess_elements(
            prop,
            _parse_field(states, prop.counted_field, added[0]),
            read_elements(answer, as_text=True) or [],
            read_elements(baseline, as_text=True),
        )
        if as_numbers.status is AssessmentStatus.HOLDS:
            return shape_error(advice=result_shapes.suggest_conversion(prop.query, wants_list=True))
    return replace(assessment, has_shape=bool(added))


def _parse_field(states: OperationStates, field: str, example: Any) -> OperationStates:
    """Convert one field of every operation from text to the type of `example`."""
    groups = (states.acknowledged, states.open, states.rejected, states.succeeded)
    parsed: list[list[Fields]] = [
        [{field: parse_like(op.get(field), example)} for op in group] for group in groups
    ]
    return OperationStates(*parsed)


def _assess_lookups(
    prop: QueryProperty, lookups: tuple[QueryLookup, ...], control: QueryLookup | None
) -> Assessment:
    """Assess a property whose query runs once for each acknowledged operation.

    Each lookup is one such query with its result. The combined assessment reports only the most
    serious kind of problem. In order, those are missing items, wrong values, results that prove
    nothing, and queries that failed.
    """
    assessments = [
        assess_error(prop, lookup.answer)
        or question_partial_list(prop, _assess_lookup(prop, lookup), lookup.answer.outline)
        for lookup in lookups
    ]
    for index, question in _question_records(prop, lookups, assessments, control).items():
        assessments[index] = question

    has_shape = any(assessment.has_shape for assessment in assessments)
    problems = [
        (lookup, resolved)
        for lookup, assessment in zip(lookups, assessments, strict=True)
        if (resolved := assessment.resolve(is_shape_known=has_shape)).code
    ]

    lost = [
        lookup for lookup, found in problems if found.code is AppFindingCode.PROPERTY_ITEMS_MISSING
    ]
    wrong = [
        (lookup, found) for lookup, found in problems if found.status is AssessmentStatus.WRONG
    ]
    combined = HOLDS
    if lost:
        combined = _describe_lost_lookups(prop, lost, len(lookups))
    elif wrong:
        combined = _describe_wrong_lookups(prop, wrong, len(lookups))
    elif problems:
        _, first = min(problems, key=lambda pair: pair[1].status is AssessmentStatus.FAILED)
        combined = replace(first, if_shape_known=None)
    return replace(combined, distance=len(problems), compared=len(lookups), has_shape=has_shape)


def _question_records(
    prop: QueryProperty,
    lookups: tuple[QueryLookup, ...],
    assessments: list[Assessment],
    control: QueryLookup | None,
) -> dict[int, Assessment]:
    """Return a question, by index, for each lookup whose apparent record may be an absent one."""
    if_found = AssessmentStatus.WRONG if prop.expect is Emptiness.EMPTY else AssessmentStatus.HOLDS
    found = {
        index: lookups[index]
        for index, assessment in enumerate(assessments)
        if assessment.status is if_found
    }
    if found and absence.needs_control(prop):
        is_control_found = (
            control is not None
            and not assess_error(prop, control.answer)
            and _assess_lookup(prop, control).status is if_found
        )
        if question := absence.question_absence(
            prop, list(found.values()), control, is_control_found=is_control_found
        ):
            return dict.fromkeys(found, question)
    return {
        index: question
        for index, lookup in found.items()
        if isinstance(prop.expect, Emptiness)
        and (question := absence.question_wrapper(prop, lookup))
    }


def _assess_lookup(prop: QueryProperty, lookup: QueryLookup) -> Assessment:
    """Assess the result of a query that looks up one acknowledged operation's item.

    Placeholders in the expected value are filled in from the operation's fields. If the query
    wrongly finds nothing, the item is reported as missing.
    """
    answer = _normalize_answer(prop, lookup.answer)
    expect = prop.expect
    if not isinstance(expect, (Emptiness, ExpectRange)):
        literal = expect.equals if isinstance(expect, ExpectEqual) else expect
        expect = ExpectEqual(equals=_bind_fields(literal, lookup.fields))
    is_object = isinstance(answer.value, dict) and not answer.path_missing
    if isinstance(expect, Emptiness) and is_object:
        assessment = _check_emptiness(answer, expect)
    else:
        assessment = _assess_answer(prop.query, answer, expect)
    is_absent = answer.not_found or answer.value == [] or (answer.is_text and answer.value is None)
    if expect is Emptiness.NOT_EMPTY and isinstance(answer.value, list | dict):
        is_absent = is_only_nulls(answer.value)
    if assessment.status is AssessmentStatus.WRONG and is_absent:
        return wrong_result(AppFindingCode.PROPERTY_ITEMS_MISSING, "not found", is_shortfall=True)
    return assessment


def _bind_fields(expected: Any, fields: Mapping[str, Any]) -> Any:
    """Return `expected` with each placeholder, such as `{order.id}`, filled in.

    `fields` has the values of one client operation, such as `{"id": 7}`. Placeholders in nested
    lists and dicts are filled in too.
    """
    if isinstance(expected, dict):
        return {name: _bind_fields(item, fields) for name, item in expected.items()}
    if isinstance(expected, list):
        return [_bind_fields(item, fields) for item in expected]
    if not isinstance(expected, str):
        return expected
    if reference := FIELD_REFERENCE.fullmatch(expected):
        return fields.get(reference[2])
    return FIELD_REFERENCE.sub(lambda match: format_query_value(fields.get(match[2])), expected)


def _describe_lost_lookups(prop: QueryProperty, lost: list[QueryLookup], total: int) -> Assessment:
    """Build the failed assessment for acknowledged items that a query did not find.

    The property's query ran `total` times, once for each acknowledged operation. `lost` lists the
    queries that found nothing.
    """
    keys = [[lookup.fields.get(name) for name in prop.lookup_fields] for lookup in lost]
    fraction = f"{len(lost):,} of {total:,}"
    return wrong_result(
        AppFindingCode.PROPERTY_ITEMS_MISSING,
        f"{fraction} not found: {format_sample(keys)}",
        related_values=[value for key in keys for value in key],
        label="missing",
        missing_count=len(lost),
        summary=f"{fraction} acknowledged {pluralize_name(prop.for_each)} lost",
    )


def _describe_wrong_lookups(
    prop: QueryProperty, wrong: list[tuple[QueryLookup, Assessment]], total: int
) -> Assessment:
    """Build the failed assessment for queries that found an item with a wrong value.

    The property's query ran `total` times, once for each acknowledged operation. `wrong` lists the
    queries with a wrong result, each with its own assessment. The message describes the first one.
    """
    lookup, first = wrong[0]
    fraction = f"{len(wrong):,} of {total:,}"
    suffix = f" ({fraction} in all)" if len(wrong) > 1 else ""
    return replace(
        first,
        message=f"{prop.for_each} {format_query_value(lookup.fields)}: {first.message}{suffix}",
        related_values=[value for lookup, _ in wrong for value in lookup.fields.values()],
        label="unexpected result",
    )
