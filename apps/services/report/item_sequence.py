"""Follow the order or job that violates a property through a run's history and logs."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple
from urllib.parse import urlencode

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.intercept.request_faults import AffectedRequest, find_affected_requests
from weaklink.apps.intercept.steps import STEP_TRIGGER_PREFIX, StepEffect
from weaklink.apps.services.properties.operations import get_fields
from weaklink.apps.services.properties.syntax import FIELD_REFERENCE
from weaklink.apps.services.report.id_matching import (
    IdField,
    Record,
    find_containing,
    find_mentions,
    flatten_fields,
    is_small_number,
)
from weaklink.apps.services.report.log_groups import (
    UUID,
    drop_startup_lines,
    get_log_group,
    to_template,
)
from weaklink.apps.services.report.sequence_format import (
    ItemSequence,
    SequenceStep,
    SequenceStepKind,
)
from weaklink.apps.services.stubs.calls import StubCall, decode_stub_call
from weaklink.checker.interface import CheckResult
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.text import sanitize_line, truncate_end
from weaklink.harness.history.formatting import format_op_error, format_value
from weaklink.harness.history.history import Call, History
from weaklink.harness.results.node_logs import LogLine
from weaklink.nemesis.actions import CLIENTS
from weaklink.nemesis.catalog import STEP
from weaklink.nemesis.recorded.intervals import FaultInterval, find_fault_intervals

MAX_MESSAGES = 16
MAX_LOG_LINES = 12
MAX_FAULTS = 4
MAX_TEXT_CHARS = 200
MAX_ALIAS_MENTIONS = 12  # A generated value that occurs more often belongs to no single item.
MIN_DISTINCT_FRACTION = 0.75  # Of the values of a field that identifies its operations.
_GENERATED_ID = re.compile(r"(?=.*\d)(?!\d{4}-\d\d-)[\w-]{6,}")
_LEADING_TIMESTAMP = re.compile(r"^(\[?)\d{4}-\d\d-\d\d[T ][\d:.,]+(?:Z|[+-][\d:]+)?[: ]*(\] ?)?")


class _Item(NamedTuple):
    name: str
    ids: list[IdField]
    call: Call | None


def follow_affected_item(
    result: CheckResult,
    history: History,
    logs: Sequence[LogLine],
    properties: Sequence[Mapping[str, Any]] = (),
) -> ItemSequence | None:
    """Return the sequence of the first item that violates a property, or None if none is known.

    Args:
        result: The result of the property's check.
        history: The run's history.
        logs: The lines of all nodes' logs, in time order.
        properties: The property's entry in the plan, which may name the field that holds the ID.
    """
    compared = result.data.get("offending_field")
    named_fields = [tuple(compared)] if compared else FIELD_REFERENCE.findall(str(properties))
    item = _identify_item(result, history.calls, named_fields)
    if item is None:
        return None

    stub_calls = list(filter(None, map(decode_stub_call, history.ops)))
    stub_nodes = {_stub_node(call) for call in stub_calls}
    lines = [line for line in drop_startup_lines(logs) if line.node not in stub_nodes]
    events: list[Call | StubCall | LogLine] = [*history.calls, *stub_calls, *lines]
    records = list(map(_to_record, events))
    found = find_mentions(records, item.ids)

    if item.call:  # Other operations of the same kind have different IDs.
        own = history.calls.index(item.call)
        value = item.ids[0].value
        found = {own} | {
            index
            for index in found
            if records[index].group != records[own].group or value in records[index].texts.values()
        }
    for alias in _find_generated_ids([events[index] for index in sorted(found)]):
        if len(mentions := find_containing(records, alias)) <= MAX_ALIAS_MENTIONS:
            found |= mentions
    if not found:
        return None
    return _build_sequence(item.name, [events[index] for index in sorted(found)], result, history)


def follow_step_fault(result: CheckResult, history: History) -> ItemSequence | None:
    """Return the operations and stub calls around the last step fault, or None if there is none.

    This stands in for the sequence of an item when the failure, such as a wrong sum, names none.
    A result with an anomaly has a better plot, and gets no sequence.
    """
    faults = [fault for fault in find_fault_intervals(history) if fault.type is STEP]
    earlier = [call for call in history.calls if faults and call.invoke.time <= faults[-1].start]
    if not earlier or result.anomalies:
        return None
    # The step may belong to background work for the last operation, which has completed.
    start = earlier[-1].invoke.time
    end = faults[-1].end
    calls = [
        call
        for call in history.calls
        if call.invoke.time <= end and (not call.completion or call.completion.time >= start)
    ]
    stub_calls = filter(None, map(decode_stub_call, history.ops))
    events: list[Call | StubCall] = [
        *calls,
        *(call for call in stub_calls if start <= call.time <= end),
    ]
    return _build_sequence("the operations around the fault", events, result, history)


def _stub_node(call: StubCall) -> str:
    return f"{call.service}1"


def _identify_item(
    result: CheckResult, calls: Sequence[Call], named_fields: Sequence[tuple[str, str]]
) -> _Item | None:
    """Find the operation that the first usable offending value of a result identifies."""
    if result.has_code(AppFindingCode.PROPERTY_WRONG_VALUE) and not named_fields:
        return None  # The value is a result, such as a sum.

    # A column has the values of one field of one kind of operation, such as ("order", "id").
    columns: dict[tuple[str, str], list[tuple[str, Call]]] = {}
    for call in calls:
        for name, text in flatten_fields(get_fields(call)).items():
            columns.setdefault((call.invoke.f, name), []).append((text, call))
    first_seen = {
        key: {text: call.invoke.time for text, call in reversed(column)}
        for key, column in columns.items()
    }

    def rank(key: tuple[str, str]) -> tuple[int, bool]:
        _, field = key
        return -len(first_seen[key]), field != "id"

    # IDs are in the columns that the property names, or else in those with mostly distinct values.
    named = [key for key in named_fields if key in columns]
    distinct = [
        key for key in columns if len(first_seen[key]) >= MIN_DISTINCT_FRACTION * len(columns[key])
    ]
    id_columns = list(dict.fromkeys([*named, *sorted(distinct, key=rank)]))

    values = flatten_fields(result.data.get("offending_values", ())).values()
    for f, name in id_columns:
        for value in values:
            if value not in first_seen[f, name]:
                continue
            call = next(call for text, call in columns[f, name] if text == value)
            fields = flatten_fields(get_fields(call))
            ids = [
                IdField(fields[other], first_seen[f, other])
                for operation, other in id_columns
                if operation == f and other in fields and other != name
                if is_small_number(fields[other]) or _GENERATED_ID.fullmatch(fields[other])
            ]
            return _Item(f"{f} {value}", [IdField(value, first_seen[f, name]), *ids], call)
    generated = next(filter(_GENERATED_ID.fullmatch, values), None)
    return _Item(generated, [IdField(generated, {})], None) if generated else None


def _to_record(event: Call | StubCall | LogLine) -> Record:
    if isinstance(event, Call):
        return Record(event.invoke.f, event.invoke.time, flatten_fields(get_fields(event)))
    if isinstance(event, LogLine):
        return Record(get_log_group(event), event.time, {"": event.text})
    body = event.text if event.json is None and event.form is None else event.json or event.form
    parts = {"path": event.path, "query": event.query, "body": body, "key": event.idempotency_key}
    group = event.service, event.method, event.route or to_template(event.path)
    return Record(group, event.time, flatten_fields(parts))


def _find_generated_ids(events: Sequence[Call | StubCall | LogLine]) -> Iterator[str]:
    """Yield the IDs that an item acquired later, such as that of its charge or its task."""
    for event in events:
        if isinstance(event, LogLine):
            yield from UUID.findall(event.text)
        elif isinstance(event, StubCall):
            sent = flatten_fields([event.json, event.form, event.query]).values()
            values = flatten_fields(event.response).values()
            yield from (
                value for value in values if _GENERATED_ID.fullmatch(value) and value not in sent
            )


def _build_sequence(
    name: str, events: Sequence[Call | StubCall | LogLine], result: CheckResult, history: History
) -> ItemSequence:
    """Describe an item's events, and add the faults between them and the violation."""
    affected = find_affected_requests(history.ops)
    stub_calls = list(filter(None, map(decode_stub_call, history.ops))) if affected else []
    messages: list[SequenceStep] = []
    lines: list[SequenceStep] = []
    for event in events:
        if isinstance(event, Call):
            messages += _describe_operation(event)
        elif isinstance(event, StubCall):
            messages += _describe_stub_call(event, stub_calls, affected)
        else:
            text = _LEADING_TIMESTAMP.sub(lambda match: "" if match[2] else match[1], event.text)
            lines.append(SequenceStep(event.time, SequenceStepKind.LOG, (event.node,), text))

    messages.sort(key=lambda step: step.time)
    # A log line has the time of the first event that followed it, so it comes first.
    shown = [*_keep_ends(lines, MAX_LOG_LINES), *_keep_ends(messages, MAX_MESSAGES)]
    omitted = len(lines) + len(messages) - len(shown)

    times = [finding.details.get("time_ns") for finding in result.findings]
    violated_at = next((time for time in times if isinstance(time, int)), history.end_time)
    is_missing = result.has_code(AppFindingCode.PROPERTY_ITEMS_MISSING)
    faults = _select_faults(find_fault_intervals(history), shown, is_missing=is_missing)
    steps = [*shown, *(step for fault in faults for step in _describe_fault(fault))]
    steps.append(SequenceStep(violated_at, SequenceStepKind.VIOLATION, (), result.summary))
    return ItemSequence(
        _clean(name),
        tuple(
            replace(step, text=_clean(step.text), response=_clean(step.response))
            for step in sorted(steps, key=lambda step: step.time)
        ),
        omitted,
    )


def _clean(text: str) -> str:
    return truncate_end(sanitize_line(text), MAX_TEXT_CHARS)


def _keep_ends(steps: Sequence[SequenceStep], limit: int) -> Sequence[SequenceStep]:
    return steps if len(steps) <= limit else [*steps[: limit // 2], *steps[-limit // 2 :]]


def _describe_operation(call: Call) -> Iterator[SequenceStep]:
    op = call.invoke
    node = call.served_by
    arguments = format_value(op.value, MAX_TEXT_CHARS) if op.value else ""
    route = (CLIENTS, node) if node else (CLIENTS,)
    yield SequenceStep(op.time, SequenceStepKind.INVOCATION, route, f"{op.f} {arguments}")
    if completion := call.completion:
        sent = op.value if isinstance(op.value, dict) else {}
        captured = {key: value for key, value in get_fields(call).items() if key not in sent}
        if call.is_ok:
            text = "ok"
        elif call.is_failed:
            text = "failed"
        else:
            text = "outcome unknown"
        if captured:
            text += f" {format_value(captured, MAX_TEXT_CHARS)}"
        elif completion.error is not UNSET:
            text += f": {format_op_error(completion.error, MAX_TEXT_CHARS)}"
        yield SequenceStep(completion.time, SequenceStepKind.COMPLETION, route[::-1], text)


def _describe_stub_call(
    call: StubCall, all_calls: Sequence[StubCall], affected: Sequence[AffectedRequest]
) -> Iterator[SequenceStep]:
    """Yield the step of a call, and then that of the fault that affected its response, if any."""
    query = f"?{urlencode(call.query, doseq=True)}" if call.query else ""
    body = call.json or call.form
    text = f"{call.method} {call.path}{query} "
    text += truncate_end(format_value(body, 120) if body else call.text, 120)
    if call.idempotency_key:
        text += f", key {call.idempotency_key}"

    if call.is_applied:
        outcome = "applied"
    elif call.route:
        outcome = "not applied"
    else:
        outcome = "no such route"
    has_content = call.route and call.response is not None
    content = format_value(call.response, MAX_TEXT_CHARS) if has_content else ""
    nodes = call.caller or "unknown", _stub_node(call)
    response = f"{outcome}: {call.status} {content}"
    yield SequenceStep(call.time, SequenceStepKind.STUB_CALL, nodes, text, response)
    if fault := _find_response_fault(call, all_calls, affected):
        is_lost = fault.effect is StepEffect.LOSE_REPLY
        effect = "lost" if is_lost else f"delayed by {format_duration(fault.delay)}"
        yield SequenceStep(fault.time, SequenceStepKind.FAULT, nodes, f"the response is {effect}")


def _find_response_fault(
    call: StubCall, all_calls: Sequence[StubCall], affected: Sequence[AffectedRequest]
) -> AffectedRequest | None:
    """Return the fault that lost or delayed the response to a call, if there is one.

    It must precede the next call with the same link, method and path.
    """
    key = call.caller, _stub_node(call), call.method, call.path
    later = (
        other.time
        for other in all_calls
        if other.time > call.time
        and (other.caller, _stub_node(other), other.method, other.path) == key
    )
    until = next(later, float("inf"))
    matching = (
        request
        for request in affected
        if request.effect in (StepEffect.LOSE_REPLY, StepEffect.DELAY_REPLY)
        if not request.fault.startswith(STEP_TRIGGER_PREFIX)  # That is shown as an interval.
        if call.time <= request.time < until
        and (request.source, request.target, request.method, request.path) == key
    )
    return next(matching, None)


def _select_faults(
    faults: Sequence[FaultInterval], steps: Sequence[SequenceStep], *, is_missing: bool
) -> list[FaultInterval]:
    """Return the faults that overlap the steps, preferring those on the steps' nodes.

    A missing item may have been lost after its last step, so the next faults also count then.
    """
    first = min(step.time for step in steps)
    last = max(step.time for step in steps)
    nodes = {node for step in steps for node in step.nodes}
    during = [fault for fault in faults if fault.start <= last and fault.end >= first]
    during.sort(key=lambda fault: (nodes.isdisjoint(fault.nodes), fault.start))
    later = [fault for fault in faults if fault.start > last and is_missing]
    return [*during, *later[:2]][:MAX_FAULTS]


def _describe_fault(fault: FaultInterval) -> Iterator[SequenceStep]:
    yield SequenceStep(fault.start, SequenceStepKind.FAULT, fault.nodes, fault.label)
    if fault.ended:
        verb = {"down": "restarted", "paused": "resumed"}.get(fault.node_status)
        text = f"{' '.join(fault.nodes)} {verb}" if verb else f"end of the {fault.name} fault"
        yield SequenceStep(fault.end, SequenceStepKind.HEAL, fault.nodes, text)
