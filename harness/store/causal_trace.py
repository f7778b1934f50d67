"""A trail: the steps of a simulated run that led to its failure. `trail.json` keeps it.

A step is one call of a core: a message, a timer, a start or an operation, and what came of it.
A run has thousands. A trail has the few that are worth reading:

- the step that broke the invariant, or those that answered the contradicting operations;
- the chain of messages that led to each of these;
- the steps in which a node reached a number that the invariant names, such as an entry or a term;
- restarts, each with the last thing that the node wrote before;
- the latest steps that ran code which seldom runs.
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

TRACE_FILE = "trail.json"
MESSAGE, TIMER, START, INVOKE = "message", "timer", "start", "invoke"  # what a core is given

MAX_STEPS = 20  # steps of a trail
MAX_CHAIN_LENGTH = 6  # steps back from message to message
MAX_STEPS_PER_HEURISTIC = 6  # steps that are chosen by a guess of one kind
MAX_TRACED_OPS = 4  # whose messages are followed
RARE_FRACTION = 0.03  # code runs seldom in less than this share of the steps
COMMON_FRACTION = 0.3  # code that runs in more than this share is not named
# that are shown of one step, or of one list
MAX_EFFECTS, MAX_CHANGES, MAX_FUNCTIONS, MAX_ITEMS = (5, 8, 14, 3)
MAX_VALUE_WIDTH = 260  # characters of a message or record
_SUBSCRIPT = re.compile(r"\[.*?\]")  # the key in a field's name


class CollectionSize(int):
    """How many items a collection in a core has."""


class RecordedStep(Struct):
    """A step as it was seen. `input` is the message, the timer's name, the stored records or the
    operation. `cause` is the number of the step that sent the message. `changes` has the old and
    the new value of each field of the core that changed. `delivered_effects` has those of the `effects`, by
    their place, whose message arrived; a step that `is_near_end` was too near the end to tell."""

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
    """A step in words: what the node `got`, what it `did` in this order, what `changed` in it, and
    which of its functions `ran`. A message came from `source`, which `sent` it at that time, in the
    step with the number `cause` if the trail has it. `why` says why the step is shown; the one of
    `rank` 1 matters most. `logged` are its log entries."""

    number: int
    time: Nanos
    node: NodeId
    got: str
    did: tuple[str, ...]
    changed: tuple[str, ...]
    ran: tuple[str, ...]
    rank: int
    why: str = ""
    source: NodeId = ""
    sent: Nanos | None = None
    cause: int | None = None
    logged: tuple[str, ...] = ()


class CausalTrace(Struct, frozen=True):
    """The steps that were chosen. A second run showed them, which did the same as the first."""

    steps: tuple[TraceStep, ...]


def load_causal_trace(run_dir: Path) -> CausalTrace | None:
    """A run's trail; None where it has none. Raises UserError."""
    return (
        safe_read_json(run_dir / TRACE_FILE, CausalTrace)
        if (run_dir / TRACE_FILE).exists()
        else None
    )


def select_invariant_steps(
    steps: Sequence[RecordedStep], last: int, message: str
) -> dict[int, str]:
    """The steps that led to a broken invariant, each with why it is shown. It held before the
    `last` one, and `message` says what is wrong."""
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


def select_operation_steps(
    steps: Sequence[RecordedStep], calls: Sequence[Call], observations: Sequence[Op]
) -> dict[int, str]:
    """The steps that led to these operations' answers and to what clients have `observations`, each with
    why it is shown. The first operation is the one that cannot be placed."""
    selected: dict[int, str] = {}
    for i, step in enumerate(steps):
        if any(_observes_event(step, op) for op in observations):
            _extend_selection(
                selected,
                [
                    (i, "the check points at what is seen here"),
                    *islice(_follow_causes(steps, i), 1),
                ],
            )
    for call in calls[:MAX_TRACED_OPS]:
        last = next((i for i, step in enumerate(steps) if _completes_call(step, call)), None)
        if last is None:
            continue
        is_first = call is calls[0]
        _extend_selection(selected, [(last, "the check points at this answer" if is_first else "")])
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
    """The chosen steps in order, numbered from 1. What seldom changes is said first."""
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


# Which steps


def _extend_selection(selected: dict[int, str], candidates: Iterable[tuple[int, str]]) -> None:
    for i, reason in candidates:
        if len(selected) >= MAX_STEPS:
            return
        selected.setdefault(i, reason)


def _follow_causes(steps: Sequence[RecordedStep], last: int) -> Iterator[tuple[int, str]]:
    """The step that sent a step's message, the step that sent that one's, and so on."""
    for _ in range(MAX_CHAIN_LENGTH):
        cause = steps[last].cause
        if cause is None:
            return
        last = cause
        yield last, ""


def _completes_call(step: RecordedStep, call: Call) -> bool:
    return any(type(e) is CompleteOp and e.op.index == call.invoke.index for e in step.effects)


def _observes_event(step: RecordedStep, event: Op) -> bool:
    observed = (effect.op for effect in step.effects if type(effect) is RecordObservation)
    return step.time == event.time and any(op.f == event.f for op in observed)


def _find_request_steps(
    steps: Sequence[RecordedStep], call: Call, last: int
) -> Iterator[tuple[int, str]]:
    """The steps in which a node got a message of an operation's client, each with the step that
    sent it; the latest first."""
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
    """The steps in which a node changed what it has under an operation's key, the latest first."""
    subscript = f"[{call.invoke.key}]"
    for i in reversed(range(len(steps))):
        if steps[i].node == node and any(subscript in name for name in steps[i].changes):
            yield i, ""  # no claim: the number may be a version's


def _find_restarts(steps: Sequence[RecordedStep], nodes: set[NodeId]) -> Iterator[tuple[int, str]]:
    """The last restart of each of these nodes, and the last step before it that wrote to disk."""
    starts = {s.node: i for i, s in enumerate(steps) if s.kind == START and s.node in nodes}
    for node, start in starts.items():
        if steps[start].changes:  # from what it was before
            yield start, "a restart"
            writes = (i for i in range(start - 1, -1, -1) if _writes_to_disk(steps[i], node))
            yield from ((i, "its last write before the restart") for i in islice(writes, 1))


def _writes_to_disk(step: RecordedStep, node: NodeId) -> bool:
    kinds = Persist | PersistSnapshot | CompactWal
    return step.node == node and any(isinstance(effect, kinds) for effect in step.effects)


def _find_value_crossings(
    steps: Sequence[RecordedStep], tokens: set[str], nodes: set[NodeId]
) -> Iterator[tuple[int, str]]:
    """The steps in which a field reached or fell below a number among these words, unless it does
    so often: first the steps of these nodes, then the others, the latest first. A small number
    counts only for a field that is named among the words, too."""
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
    """Steps that ran code which seldom runs, and which no step that is shown has run. The latest
    come first; those of other nodes than these count as five times as old."""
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
    """Whether a step changed a node. Restarts are chosen by themselves."""
    return step.kind != START and bool(step.changes)


def _count_function_calls(steps: Sequence[RecordedStep]) -> Counter[str]:
    return Counter(function for step in steps for function in step.functions)


# In words


def _is_detail(field: str) -> bool:
    return "[" in field or field.count(".") > 2


def _describe_input(step: RecordedStep) -> str:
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
    """A step's effects, but for timers and log entries. A message that goes to several nodes is
    said once."""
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
    omitted = len(texts) - limit
    return (*texts[:limit], f"and {omitted} more") if omitted > 1 else tuple(texts)


def format_value(value: Any, max_width: int = MAX_VALUE_WIDTH) -> str:
    """A message, record or field in one line. Fields that have their default are left out.

    >>> format_value(Send("n2", (1, 2, 3, 4, 5))), format_value({"b", "a"}), format_value(CollectionSize(2))
    ('Send(to=n2, message=[1, … 3 more, 5])', '{a, b}', '2 items')
    """
    for depth in (5, 3, 2, 1):
        if len(text := _format_to_depth(value, depth)) <= max_width:
            return text
    return text[: max_width - 1] + "…"


def _format_to_depth(value: Any, depth: int) -> str:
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
