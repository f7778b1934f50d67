"""The causal trace of a simulated run: the steps that led to its failure.

A step is one call of a state machine, with its input (a message, timer, start or operation) and its
effects. A run has thousands of steps. The trace, saved as trace.json, has the most relevant:

- the step that violated an invariant, or the steps that completed the conflicting operations;
- the step after which the states of two replicas first differed;
- the chain of messages that led to each of these;
- the steps in which a field reached a number that the violation names, such as an index or term;
- restarts, each with the node's last disk write before it;
- the latest steps that ran rarely executed code.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.state_machine import (
    CompactWal,
    CompleteOp,
    Effect,
    Persist,
    PersistSnapshot,
    RecordObservation,
    ReportState,
    Send,
)
from weaklink.harness.history.formatting import describe_call, describe_invocation, pluralize
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.store.run_directory import safe_read_json

TRACE_FILE = "trace.json"
MESSAGE, TIMER, START, INVOKE = "message", "timer", "start", "invoke"  # The kinds of input.

MAX_STEPS = 20  # Per trace.
MAX_CHAIN_LENGTH = 6  # How many messages are followed backwards from a step.
MAX_STEPS_PER_HEURISTIC = 6
MAX_TRACED_OPS = 4  # Operations whose messages are followed.
RARE_FRACTION = 0.03  # A function is rare if it runs in at most this fraction of the steps.
COMMON_FRACTION = 0.3  # A function that runs in a larger fraction of the steps is not listed.
# Display limits for one step, and for one collection.
MAX_EFFECTS, MAX_CHANGES, MAX_FUNCTIONS, MAX_ITEMS = (5, 8, 14, 3)
MAX_VALUE_WIDTH = 260  # In characters.
_SUBSCRIPT = re.compile(r"\[.*?\]")  # The key in a field's name.


class CollectionSize(int):
    """The length of a collection in a state machine, recorded in place of its contents."""


class RecordedStep(Struct):
    """One call of a state machine, as the simulator recorded it.

    Attributes:
        input: The message, the timer's name, the stored records or the operation.
        source: The sender of the message.
        cause: The index of the step that sent the message.
        changes: The old and new value of each field that changed.
        functions: The state machine's functions that ran.
        delivered_effects: The indices in `effects` of the messages that were delivered.
        is_near_end: True if the run ended too soon to tell whether its messages were delivered.
    """

    time: Nanos
    node: NodeId
    kind: str
    input: Any
    source: NodeId = ""
    cause: int | None = None
    effects: Sequence[Effect] = ()
    changes: Mapping[str, tuple[Any, Any]] = {}
    functions: Sequence[str] = ()
    delivered_effects: set[int] = set()
    is_near_end: bool = False


class TraceStep(Struct, frozen=True):
    """A step of a causal trace, as text: its input, its effects in order, and its state changes.

    Attributes:
        functions: The less common functions that ran.
        rank: The step's importance. 1 is the most important.
        reason: Why the step is shown, or "".
        source: The sender of the input message.
        sent: When that message was sent.
        cause: The number of the step that sent it, if that step is in the trace.
        logged: The step's log entries.
    """

    number: int
    time: Nanos
    node: NodeId
    input: str
    effects: tuple[str, ...]
    state_changes: tuple[str, ...]
    functions: tuple[str, ...]
    rank: int
    reason: str = ""
    source: NodeId = ""
    sent: Nanos | None = None
    cause: int | None = None
    logged: tuple[str, ...] = ()


class ReplicaDivergence(Struct, frozen=True):
    """The first difference between the states of two replicas.

    Attributes:
        time: The time of the step that caused the difference.
        step: The number of that step in the trace.
        node: The replica that took the step.
        other_node: A replica from which it differs.
        position: The first log position at which the two were found to differ.
    """

    time: Nanos
    step: int
    node: NodeId
    other_node: NodeId
    position: int


class CausalTrace(Struct, frozen=True, omit_defaults=True):
    """The selected steps, which were recorded in an identical second run with the same seed."""

    steps: tuple[TraceStep, ...]
    divergence: ReplicaDivergence | None = None


def load_causal_trace(run_dir: Path) -> CausalTrace | None:
    """Load a run's causal trace, or return None if it has none.

    Raises:
        UserError: If the file cannot be read.
    """
    path = run_dir / TRACE_FILE
    return safe_read_json(path, CausalTrace) if path.exists() else None


def select_invariant_steps(
    steps: Sequence[RecordedStep], last: int, message: str
) -> dict[int, str]:
    """Select the state machine steps that best explain an invariant violation.

    Args:
        steps: All steps of the run.
        last: The index of the step that violated the invariant.
        message: The description of the violation.

    Returns:
        A map from step index to the reason for showing it (or ""), most important first.
    """
    tokens = re.findall(r"[\w-]+", message)
    nodes = {steps[last].node} | {step.node for step in steps}.intersection(tokens)
    selected = {last: f"after this step: {message}"}
    _extend_selection(selected, _follow_causes(steps, last))
    _extend_selection(selected, _find_restarts(steps, nodes))
    _extend_selection(
        selected, islice(_find_value_crossings(steps, set(tokens), nodes), MAX_STEPS_PER_HEURISTIC)
    )
    _extend_selection(selected, _find_rare_steps(steps, nodes, selected))
    return selected


def select_divergence_steps(
    steps: Sequence[RecordedStep], first: int, other: int | None, symptom: Mapping[int, str]
) -> dict[int, str]:
    """Select the steps that best explain why two replicas differ.

    Args:
        steps: All steps of the run.
        first: The index of the step after which the replicas first differed.
        other: The index of the step in which the other replica reached its state, if traced.
        symptom: The steps that explain what clients saw. The most important ones are kept.

    Returns:
        A map from step index to the reason for showing it (or ""), most important first.
    """
    selected = {first: "the replicas first differ after this step"}
    if other is not None:
        _extend_selection(selected, [(other, "the other replica's state after the same entry")])
    _extend_selection(selected, _follow_causes(steps, first))
    _extend_selection(selected, _find_restarts(steps[: first + 1], {steps[first].node}))
    rare_steps = _find_rare_steps(steps[: first + 1], {steps[first].node}, selected)
    _extend_selection(selected, islice(rare_steps, MAX_STEPS_PER_HEURISTIC // 2))
    _extend_selection(selected, islice(symptom.items(), MAX_STEPS_PER_HEURISTIC))
    return selected


def select_operation_steps(
    steps: Sequence[RecordedStep], calls: Sequence[Call], observations: Sequence[Op]
) -> dict[int, str]:
    """Select the state machine steps that best explain a violation, for a trace.

    Args:
        steps: All steps of the run.
        calls: The client operations to explain. The first must be the violating operation.
        observations: Other history events to explain, such as watch notifications.

    Returns:
        A map from step index to the reason for showing it (or ""), most important first.
    """
    selected: dict[int, str] = {}
    for i, step in enumerate(steps):
        if any(_observes_event(step, op) for op in observations):
            _extend_selection(
                selected,
                [
                    (i, "the checker reports this observation"),
                    *islice(_follow_causes(steps, i), 1),
                ],
            )
    for call in calls[:MAX_TRACED_OPS]:
        last = next((i for i, step in enumerate(steps) if _completes_call(step, call)), None)
        if last is None:
            continue
        is_first = call is calls[0]
        _extend_selection(selected, [(last, "the checker reports this result" if is_first else "")])
        _extend_selection(selected, islice(_follow_causes(steps, last), 4 if is_first else 1))
        _extend_selection(
            selected, islice(_find_request_steps(steps, call, last), 4 if is_first else 2)
        )
        if is_first:
            _extend_selection(
                selected, islice(_find_key_changes(steps[:last], call, steps[last].source), 2)
            )
    before = steps[: max(selected, default=0) + 1]
    nodes = {steps[i].node for i in selected}
    _extend_selection(selected, _find_restarts(before, nodes))
    rare_steps = _find_rare_steps(before, nodes, selected)
    _extend_selection(
        selected,
        islice(
            ((i, reason) for i, reason in rare_steps if steps[i].node in nodes),
            MAX_STEPS_PER_HEURISTIC,
        ),
    )
    return selected


def describe_steps(
    steps: Sequence[RecordedStep], selected: Mapping[int, str]
) -> tuple[TraceStep, ...]:
    """Convert the `selected` state machine steps to text, in time order and numbered from 1.

    `selected` maps indices in `steps` to the reason for showing them. Within a step, the fields
    that change least often are listed first.
    """
    numbers = {i: number for number, i in enumerate(sorted(selected), 1)}
    call_counts = _count_function_calls(steps)
    change_counts = Counter(_SUBSCRIPT.sub("", name) for step in steps for name in step.changes)
    invocations = {step.input.index: step.input for step in steps if step.kind == INVOKE}
    described = []
    for i, number in numbers.items():
        step = steps[i]
        names = sorted(
            step.changes, key=lambda n: (_is_detail(n), change_counts[_SUBSCRIPT.sub("", n)])
        )
        changed = [f"{n} {' → '.join(format_value(v, 70) for v in step.changes[n])}" for n in names]
        rarest = sorted(step.functions, key=call_counts.__getitem__)[:MAX_FUNCTIONS]
        ran = [
            f
            for f in step.functions
            if f in rarest and call_counts[f] <= max(COMMON_FRACTION * len(steps), 9)
        ]
        described.append(
            TraceStep(
                number,
                step.time,
                step.node,
                _describe_input(step),
                _truncate_list(_describe_effects(step, invocations), MAX_EFFECTS),
                _truncate_list(changed, MAX_CHANGES),
                tuple(ran),
                list(selected).index(i) + 1,
                selected[i],
                step.source,
                None if step.cause is None else steps[step.cause].time,
                None if step.cause is None else numbers.get(step.cause),
                _truncate_list(_describe_log_entries(step), MAX_EFFECTS),
            )
        )
    return tuple(described)


# Selecting steps


def _extend_selection(selected: dict[int, str], candidates: Iterable[tuple[int, str]]) -> None:
    """Add `(step index, reason)` candidates to `selected`, until it has MAX_STEPS entries."""
    for i, reason in candidates:
        if len(selected) >= MAX_STEPS:
            return
        selected.setdefault(i, reason)


def _follow_causes(steps: Sequence[RecordedStep], last: int) -> Iterator[tuple[int, str]]:
    """Yield `(step index, "")` for the chain of message sends that led to step `last`.

    The latest comes first. The empty string means that the trace gives no reason for the step.
    """
    for _ in range(MAX_CHAIN_LENGTH):
        cause = steps[last].cause
        if cause is None:
            return
        last = cause
        yield last, ""


def _completes_call(step: RecordedStep, call: Call) -> bool:
    return any(type(e) is CompleteOp and e.op.index == call.invoke.index for e in step.effects)


def _observes_event(step: RecordedStep, event: Op) -> bool:
    """Return whether a state machine step recorded the observation `event`."""
    observed = (effect.op for effect in step.effects if type(effect) is RecordObservation)
    return step.time == event.time and any(op.f == event.f for op in observed)


def _find_request_steps(
    steps: Sequence[RecordedStep], call: Call, last: int
) -> Iterator[tuple[int, str]]:
    """Yield `(step index, "")` for the steps that handled a call's requests, latest first.

    Each is followed by the client's step that sent the request. `last` is the index of the step
    that completed the call.
    """
    for i in range(last, -1, -1):
        if steps[i].time < call.invoke.time:
            return
        if steps[i].source == steps[last].node and (steps[i].effects or steps[i].changes):
            yield i, ""
            if (cause := steps[i].cause) is not None:
                yield cause, ""


def _find_key_changes(
    steps: Sequence[RecordedStep], call: Call, node: NodeId
) -> Iterator[tuple[int, str]]:
    """Yield the steps in which `node` changed its state for the key of `call`."""
    subscript = f"[{call.invoke.key}]"
    for i in reversed(range(len(steps))):
        if steps[i].node == node and any(subscript in name for name in steps[i].changes):
            yield i, ""  # Give no reason: the subscript could also be a version number.


def _find_restarts(steps: Sequence[RecordedStep], nodes: set[NodeId]) -> Iterator[tuple[int, str]]:
    """Yield `(step index, reason)` for each node's last restart and its preceding disk write."""
    starts = {s.node: i for i, s in enumerate(steps) if s.kind == START and s.node in nodes}
    for node, start in starts.items():
        if steps[start].changes:  # Only a restart changes an earlier state.
            yield start, "a restart"
            writes = (i for i in range(start - 1, -1, -1) if _writes_to_disk(steps[i], node))
            yield from (
                (i, "the node's last disk write before the restart") for i in islice(writes, 1)
            )


def _writes_to_disk(step: RecordedStep, node: NodeId) -> bool:
    """Return whether `step` ran on `node` and wrote to its write-ahead log."""
    kinds = Persist | PersistSnapshot | CompactWal
    return step.node == node and any(isinstance(effect, kinds) for effect in step.effects)


def _find_value_crossings(
    steps: Sequence[RecordedStep], tokens: set[str], nodes: set[NodeId]
) -> Iterator[tuple[int, str]]:
    """Yield the steps at which a node's state passed a number named in a violation.

    For example, if the violation's message mentions index 42, this finds the step at which a field
    reached 42 or fell below it. `tokens` are the words and numbers of that message. Each item is
    `(index in steps, description of the change)`.

    A field that passes a number more than three times is ignored. A single-digit number counts only
    if the message also names the field. Steps that ran on `nodes` come first. Within each group,
    the latest step comes first.
    """
    numbers = {int(token) for token in tokens if token.isdecimal() and len(token) < 20}
    crossings: dict[tuple[NodeId, str, int], list[int]] = {}
    for i, step in enumerate(steps):
        for name, (old, new) in step.changes.items():
            if type(old) in (int, CollectionSize) and type(new) is type(old):
                for number in numbers:
                    is_relevant = number > 9 or name.rpartition(".")[2] in tokens
                    if is_relevant and min(old, new) < number <= max(old, new) < 10 * number:
                        crossings.setdefault((step.node, name, number), []).append(i)
    reasons = {
        i: f"{name} {'reaches' if steps[i].changes[name][1] >= number else 'falls below'} {number}"
        for (_, name, number), indexes in reversed(crossings.items())
        for i in (indexes if len(indexes) <= 3 else ())
    }
    for i in sorted(reasons, key=lambda i: (steps[i].node not in nodes, -i)):
        yield i, reasons[i]


def _find_rare_steps(
    steps: Sequence[RecordedStep], nodes: set[NodeId], selected: Iterable[int]
) -> Iterator[tuple[int, str]]:
    """Yield the state machine steps that ran rarely executed code, for a trace.

    Each item is `(index in steps, "")`, where the empty string is the step's note in the trace. A
    rare function is ignored if one of the `selected` steps, which the trace already shows, ran it.
    Recent steps come first, with a strong preference for steps that ran on `nodes`.
    """
    call_counts = _count_function_calls(steps)
    uncovered = {
        f for f, count in call_counts.items() if count <= max(RARE_FRACTION * len(steps), 2)
    }
    uncovered -= {f for i in selected for f in steps[i].functions}
    age = {i: (len(steps) - i) * (1 if s.node in nodes else 5) for i, s in enumerate(steps)}
    for i in sorted(age, key=age.__getitem__):
        if uncovered.intersection(steps[i].functions) and _changes_state(steps[i]):
            uncovered -= set(steps[i].functions)
            yield i, ""


def _changes_state(step: RecordedStep) -> bool:
    return step.kind != START and bool(step.changes)


def _count_function_calls(steps: Sequence[RecordedStep]) -> Counter[str]:
    return Counter(function for step in steps for function in step.functions)


# Describing steps


def _is_detail(field: str) -> bool:
    """Return whether a field of a node's state is a minor detail, based on its path."""
    return "[" in field or field.count(".") > 2


def _describe_input(step: RecordedStep) -> str:
    """Describe what triggered a state machine step: a message, timer, operation or start."""
    if step.kind == MESSAGE:
        return f"gets {format_value(step.input)} from {step.source}"
    if step.kind == TIMER:
        return f"timer {step.input!r} fires"
    if step.kind == INVOKE:
        return f"begins {describe_invocation(step.input).request_text}"
    if not step.input:
        return "starts with an empty disk"
    last = {type(record): record for record in step.input}
    kinds = ", ".join(format_value(record, 160) for record in last.values())
    return f"starts from its disk, whose last records are {kinds}"


def _describe_effects(step: RecordedStep, invocations: Mapping[int, Op]) -> list[str]:
    """Describe a step's effects, except for timers and log entries.

    Consecutive sends of the same message are merged into one description.
    """
    descriptions: list[str] = []
    previous_prefix = ""
    for i, effect in enumerate(step.effects):
        if isinstance(effect, Send):
            to = (
                effect.to
                if i in step.delivered_effects or step.is_near_end
                else f"{effect.to} (not received)"
            )
            prefix = f"sends {format_value(effect.message)} to "
            descriptions.append(
                f"{descriptions.pop()}, {to}" if prefix == previous_prefix else prefix + to
            )
            previous_prefix = prefix
            continue
        previous_prefix = ""
        if isinstance(effect, Persist):
            descriptions.append(f"writes and syncs {format_value(effect.record)}")
        elif isinstance(effect, PersistSnapshot | CompactWal):
            descriptions.append(f"replaces its disk's contents with {format_value(effect.record)}")
        elif isinstance(effect, CompleteOp):
            phrase = describe_call(Call(invocations.get(effect.op.index, effect.op), effect.op))
            descriptions.append(
                f"completes {phrase.request_text}, which {phrase.outcome}".rstrip(",")
            )
        elif isinstance(effect, RecordObservation):
            descriptions.append(f"sees {describe_invocation(effect.op).request_text}")
    return descriptions


def _describe_log_entries(step: RecordedStep) -> list[str]:
    notes = (effect for effect in step.effects if isinstance(effect, ReportState))
    return [f"logs {note.kind} {format_value(note.data)}" for note in notes]


def _truncate_list(texts: Sequence[str], limit: int) -> tuple[str, ...]:
    """Keep the first `limit` strings, and replace two or more others with "and N more"."""
    omitted = len(texts) - limit
    return (*texts[:limit], f"and {omitted} more") if omitted > 1 else tuple(texts)


def format_value(value: Any, max_width: int = MAX_VALUE_WIDTH) -> str:
    """Format a message, record or field on one line, omitting fields with default values.

    >>> format_value(Send("n2", (1, 2, 3, 4, 5)))
    'Send(to=n2, message=[1, … 3 more, 5])'
    >>> format_value({"b", "a"}), format_value(CollectionSize(2))
    ('{a, b}', '2 items')
    """
    for depth in (5, 3, 2, 1):
        if len(text := _format_to_depth(value, depth)) <= max_width:
            return text
    return text[: max_width - 1] + "…"


def _format_to_depth(value: Any, depth: int) -> str:
    """Format a value on one line, eliding long collections and structs below `depth` levels."""
    if isinstance(value, CollectionSize):
        return pluralize(value, "item")
    if isinstance(value, bytes):
        return f"{len(value)} bytes"
    if value is None or isinstance(value, str | int | float):
        return str(value)[:60] or '""'
    if isinstance(value, Struct):
        names, defaults = value.__struct_fields__, value.__struct_defaults__
        default_values = dict(zip(reversed(names), reversed(defaults), strict=False))
        fields = [(name, getattr(value, name)) for name in names]
        parts = (
            f"{n}={_format_to_depth(v, depth - 1)}"
            for n, v in fields
            if default_values.get(n, ...) != v
        )
        return f"{type(value).__name__}({', '.join(parts) if depth > 0 else '…'})"
    if isinstance(value, Mapping):
        pairs = [
            f"{k}: {_format_to_depth(v, depth - 1)}"
            for k, v in islice(value.items(), 2 * MAX_ITEMS)
        ]
        more = [f"… {len(value) - len(pairs)} more"] if len(value) > len(pairs) else []
        return "{" + ", ".join(pairs + more) + "}"
    if isinstance(value, set | frozenset):
        return "{" + ", ".join(sorted(_format_to_depth(item, depth - 1) for item in value)) + "}"
    if not isinstance(value, list | tuple):
        return type(value).__name__
    if len(value) > MAX_ITEMS + 1 or (len(value) > 2 and isinstance(value[0], Struct)):
        first, last = _format_to_depth(value[0], depth - 1), _format_to_depth(value[-1], depth - 1)
        return f"[{first}, … {len(value) - 2} more, {last}]"
    return f"[{', '.join(_format_to_depth(item, depth - 1) for item in value)}]"
