"""The evaluations of a property's query, and their format in a history."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Any

from msgspec import Struct, convert, to_builtins
from msgspec.structs import replace

from weaklink.apps.services.properties.query_types import ListOutline, QueryFailure
from weaklink.apps.services.properties.syntax import Property, QueryProperty
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.op import PROPERTY_F, Op, observation


class EvaluationPhase(StrEnum):
    """The purpose of an evaluation."""

    BASELINE = "baseline"
    POLL = "poll"
    FINAL = "final"  # The last evaluation of an `always` property.


class QueryAnswer(Struct, frozen=True, omit_defaults=True):
    """The outcome of one query.

    Attributes:
        value: The result. With `path_missing`, it is the whole response.
        is_text: Whether the protocol has only text.
        not_found: Whether the response says that the resource does not exist.
        path_missing: Whether `value_path` names a key that does not exist.
        error: Why the query failed, or None if it succeeded.
        failure: The kind of `error`.
        status: The HTTP status that caused `error`, or 0.
        outline: As in `QueryResult`.
        suspected_error: As in `QueryResult`.
    """

    value: Any = None
    is_text: bool = False
    not_found: bool = False
    path_missing: bool = False
    error: str | None = None
    failure: QueryFailure = QueryFailure.UNSERVED
    status: int = 0
    outline: ListOutline | None = None
    suspected_error: str = ""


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
        control: The lookup of a value that no operation used, if the property needs one.
        node: The replica that answered, if another one had a better result.
    """

    phase: EvaluationPhase
    asked: Nanos
    returned: Nanos
    answer: QueryAnswer = QueryAnswer()
    lookups: tuple[QueryLookup, ...] = ()
    evaluated: int = 0
    failed: int = 0
    control: QueryLookup | None = None
    node: str = ""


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
    if evaluation.node:
        record["node"] = evaluation.node
    if isinstance(prop, QueryProperty) and prop.for_each:
        record["lookups"] = list(map(_encode_lookup, evaluation.lookups))
        if evaluation.control:
            record["control"] = _encode_lookup(evaluation.control)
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
        tuple(map(_decode_lookup, record.get("lookups", ()))),
        record.get("evaluated", 0),
        record.get("failed", 0),
        _decode_lookup(record["control"]) if "control" in record else None,
        record.get("node", ""),
    )


def _encode_lookup(lookup: QueryLookup) -> dict[str, Any]:
    return {"fields": lookup.fields, **_encode_answer(lookup.answer)}


def _decode_lookup(record: Mapping[str, Any]) -> QueryLookup:
    return QueryLookup(record["fields"], _decode_answer(record))


def _encode_answer(answer: QueryAnswer) -> dict[str, Any]:
    details: dict[str, Any] = to_builtins(replace(answer, value=None))
    return details if answer.error is not None else {"result": answer.value} | details


def _decode_answer(record: Mapping[str, Any]) -> QueryAnswer:
    return replace(convert(record, QueryAnswer), value=record.get("result"))
