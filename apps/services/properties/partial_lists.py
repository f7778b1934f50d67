"""Ask whether a list is only one page, if further elements could change its assessment."""

from __future__ import annotations

import json
from typing import Any

from msgspec.structs import replace

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.properties.assessment import (
    Assessment,
    AssessmentStatus,
    PossiblePage,
    ambiguous_result,
)
from weaklink.apps.services.properties.query_types import ListOutline
from weaklink.apps.services.properties.result_shapes import show_value
from weaklink.apps.services.properties.syntax import Emptiness, Occurrence, QueryProperty
from weaklink.harness.base.text import pluralize

COMMON_PAGE_SIZES = (10, 20, 25, 30, 50, 100, 200, 250, 500, 1000)
_MAX_SHOWN_MEMBERS = 3


def question_partial_list(
    prop: QueryProperty,
    assessment: Assessment,
    outline: ListOutline | None,
    baseline: ListOutline | None = None,
    *,
    remedy: str = "",
) -> Assessment:
    """Return a question if `assessment` may be due to unread pages, or else `assessment` itself.

    This examines one result. The checker also asks if the list stopped growing during the run.

    Args:
        prop: The property.
        assessment: The assessment of the result, on the assumption that the list is complete.
        outline: The list that the query read, or None if it is known to be complete.
        baseline: The same list before the workload, if it is known.
        remedy: The advice in the question. By default, it suggests a `next_page`.
    """
    if not (outline and outline.size and _depends_on_further_pages(prop, assessment)):
        return assessment
    # In a lookup, the members next to a list are usually those of the record.
    is_record = prop.for_each and not assessment.is_shortfall
    signs = {} if is_record else _find_signs(outline, baseline)
    remedy = remedy or (
        "If the list is complete, add `next_page: none` to the query. "
        f"Otherwise add {_suggest_next_page(signs)}."
    )
    is_cut_off = assessment.is_shortfall and outline.size in COMMON_PAGE_SIZES
    if not (signs or is_cut_off):
        if not (prop.counted_operation and assessment.is_shortfall):
            return assessment
        page = PossiblePage(outline.size, prop.counted_operation, prop.counted_field, remedy)
        return replace(assessment, page=page)

    shown = [f"`{path}` is {show_value(value)}" for path, value in signs.items()]
    reasons = [f"it has exactly {pluralize(outline.size, 'element')}", *shown[:_MAX_SHOWN_MEMBERS]]
    finding = f"; otherwise {assessment.message}" if assessment.message else ""
    question = ambiguous_result(
        f"the list may be only one page ({', '.join(reasons)}){finding}", remedy
    )
    return replace(question, distance=assessment.distance, has_shape=assessment.has_shape)


def _depends_on_further_pages(prop: QueryProperty, assessment: Assessment) -> bool:
    if assessment.status is AssessmentStatus.WRONG:
        is_wrong_value = assessment.code is AppFindingCode.PROPERTY_WRONG_VALUE
        return assessment.is_shortfall or is_wrong_value
    if assessment.status is not AssessmentStatus.HOLDS or prop.query.next_page:
        return False
    if prop.counted_operation:  # A list with every acknowledged operation was not cut off.
        return prop.occurs is Occurrence.AT_MOST_ONCE
    return prop.expect is not Emptiness.NOT_EMPTY


def _find_signs(outline: ListOutline, baseline: ListOutline | None) -> dict[str, Any]:
    """Return the members that may announce further pages, whatever their names.

    A member announces nothing if it meant the same beside the empty list of the baseline: it has
    the same value, or it is the length of both lists.
    """
    initial = baseline.members if baseline and not baseline.size else {}
    return {
        path: value
        for path, value in outline.members.items()
        if initial.get(path) != value and (initial.get(path), value) != (0, outline.size)
    }


def _suggest_next_page(signs: dict[str, Any]) -> str:
    texts = [path for path, value in signs.items() if isinstance(value, str)]
    if len(urls := [path for path in texts if "?" in signs[path]]) == 1:
        return f"`next_page: {{path: {json.dumps(urls[0])}}}`"
    cursor = json.dumps(texts[0]) if len(texts) == 1 else "MEMBER"
    return (
        f"`next_page: {{path: {cursor}, parameter: cursor}}`, "
        "`next_page: {page_parameter: page}` or `next_page: {offset_parameter: offset}`, with the "
        "name of your API's query parameter"
    )
