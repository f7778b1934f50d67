"""The evaluations of a property's query, and their format in a history."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.op import PROPERTY_F, Op, observation
from weaklink.harness.properties.syntax import Property, QueryProperty

_FLAGS = ("is_text", "not_found", "path_missing")


class EvaluationPhase(StrEnum):
    """The purpose of an evaluation."""

    BASELINE = "baseline"
    POLL = "poll"
    FINAL = "final"  # The last evaluation of an `always` property.


class QueryAnswer(Struct, frozen=True):
    """The outcome of one query.

    Attributes:
        value: The result. With `path_missing`, it is the whole response.
        is_text: Whether the protocol has only text.
        not_found: Whether the response says that the resource does not exist.
        path_missing: Whether `value_path` names a key that does not exist.
        error: Why the query failed, or None if it succeeded.
    """

    value: Any = None
    is_text: bool = False
    not_found: bool = False
    path_missing: bool = False
    error: str | None = None


class QueryLookup(Struct, frozen=True):
    """The answer to the query for the operation with these `fields`."""

    fields: Mapping[str, Any]
    answer: QueryAnswer


class Evaluation(Struct, frozen=True):
    """One evaluation of a property.

    Attributes:
        phase: The purpose of the evaluation.
        asked: The time when the query began.
        returned: The time when the query returned.
        answer: The outcome of the query. For a lookup, see `lookups`.
        lookups: The outcome of the query for each acknowledged operation.
        evaluated: The number of successful evaluations so far, whether recorded or not.
        failed: The number of failed evaluations so far.
    """

    phase: EvaluationPhase
    asked: Nanos
    returned: Nanos
    answer: QueryAnswer = QueryAnswer()
    lookups: tuple[QueryLookup, ...] = ()
    evaluated: int = 0
    failed: int = 0


def encode_evaluation(prop: Property, evaluation: Evaluation) -> Op:
    """Return the history event that records an evaluation."""
    record: dict[str, Any] = {
        "property": prop.name,
        "phase": evaluation.phase.value,
        "started": evaluation.asked,
        "returned": evaluation.returned,
        "evaluated": evaluation.evaluated,
        "failed": evaluation.failed,
    }
    if isinstance(prop, QueryProperty) and prop.for_each:
        record["lookups"] = [
            {"fields": item.fields, **_encode_answer(item.answer)} for item in evaluation.lookups
        ]
    else:
        record |= _encode_answer(evaluation.answer)
    return observation(PROPERTY_F, record)


def decode_evaluation(prop: Property, op: Op) -> Evaluation | None:
    """Return the evaluation of `prop` that an event records, or None for any other event."""
    record = op.value
    if op.f != PROPERTY_F or not isinstance(record, dict) or record.get("property") != prop.name:
        return None
    return Evaluation(
        EvaluationPhase(record.get("phase", EvaluationPhase.POLL)),
        record.get("started", op.time),
        record.get("returned", op.time),
        _decode_answer(record),
        tuple(QueryLookup(i["fields"], _decode_answer(i)) for i in record.get("lookups", ())),
        record.get("evaluated", 0),
        record.get("failed", 0),
    )


def _encode_answer(answer: QueryAnswer) -> dict[str, Any]:
    """Convert a query's result or error to a dict that can be stored in the history."""
    if answer.error is not None:
        return {"error": answer.error}
    return {"result": answer.value} | {flag: True for flag in _FLAGS if getattr(answer, flag)}


def _decode_answer(record: Mapping[str, Any]) -> QueryAnswer:
    """Rebuild a query's result or error from the dict that is stored in the history."""
    flags = {flag: bool(record.get(flag)) for flag in _FLAGS}
    error = str(record["error"]) if "error" in record else None
    return QueryAnswer(record.get("result"), error=error, **flags)
