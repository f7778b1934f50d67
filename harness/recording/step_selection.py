"""Select the steps of a simulated run that led to its failure.

A step is one call of a state machine, with its input (a message, timer, start or operation) and its
effects. A run has thousands of steps. Its recording ranks the most relevant:

- the step that violated an invariant, or the steps that completed the conflicting operations;
- the step after which the states of two replicas first differed;
- the chain of messages that led to each of these;
- the steps that a violated rule cites;
- restarts, each with the node's last disk write before it;
- the latest steps that ran rarely executed code.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice

from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.state_machine import (
    CompactWal,
    CompleteOp,
    Persist,
    PersistSnapshot,
    RecordObservation,
)
from weaklink.harness.recording.recorded_steps import (
    START,
    RecordedStep,
    count_function_calls,
    count_inspected_steps,
)

MAX_STEPS = 20
MAX_CHAIN_LENGTH = 6  # How many messages are followed backwards from a step.
MAX_STEPS_PER_HEURISTIC = 6
MAX_TRACED_OPS = 4  # Operations whose messages are followed.
OTHER_NODE_AGE_FACTOR = 5  # A step of an uninvolved node counts as this many times older.
RARE_FRACTION = 0.03  # A function is rare if it runs in at most this fraction of the steps.


def select_invariant_steps(
    steps: Sequence[RecordedStep], claims: Mapping[int, str], message: str
) -> dict[int, str]:
    """Select the state machine steps that best explain an invariant violation.

    Args:
        steps: All steps of the run.
        claims: What the violation's diagram says of each of its steps, by index. The first is the
            step that violated the invariant.
        message: The description of the violation.

    Returns:
        A map from step index to the reason for showing it (or ""), most important first.
    """
    last = next(iter(claims))
    nodes = {steps[index].node for index in claims}
    selected = {**claims, last: f"after this step: {message}"}
    _extend_selection(selected, _follow_causes(steps, last))
    _extend_selection(selected, _find_restarts(steps, nodes))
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
    """Select the state machine steps that best explain a violation.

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


def _extend_selection(selected: dict[int, str], candidates: Iterable[tuple[int, str]]) -> None:
    """Add `(step index, reason)` candidates to `selected`, until it has MAX_STEPS entries."""
    for i, reason in candidates:
        if len(selected) >= MAX_STEPS:
            return
        selected.setdefault(i, reason)


def _follow_causes(steps: Sequence[RecordedStep], last: int) -> Iterator[tuple[int, str]]:
    """Yield `(step index, "")` for the chain of message sends that led to step `last`.

    The latest comes first. The empty string means that the step has no note.
    """
    for _ in range(MAX_CHAIN_LENGTH):
        cause = steps[last].cause
        if cause is None:
            return
        last = cause
        yield last, ""


def _completes_call(step: RecordedStep, call: Call) -> bool:
    return any(
        type(effect) is CompleteOp and effect.op.index == call.invoke.index
        for effect in step.effects
    )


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
    starts = {
        step.node: i for i, step in enumerate(steps) if step.kind == START and step.node in nodes
    }
    for node, start in starts.items():
        if steps[start].changes:  # Only a restart changes an earlier state.
            yield start, "a restart"
            for i in reversed(range(start)):
                if _writes_to_disk(steps[i], node):
                    yield i, "the node's last disk write before the restart"
                    break


def _writes_to_disk(step: RecordedStep, node: NodeId) -> bool:
    """Return whether `step` ran on `node` and wrote to its write-ahead log."""
    kinds = Persist | PersistSnapshot | CompactWal
    return step.node == node and any(isinstance(effect, kinds) for effect in step.effects)


def _find_rare_steps(
    steps: Sequence[RecordedStep], nodes: set[NodeId], selected: Iterable[int]
) -> Iterator[tuple[int, str]]:
    """Yield the state machine steps that ran rarely executed code.

    Each item is `(index in steps, "")`, where the empty string is the step's note. A
    rare function is ignored if one of the `selected` steps ran it.
    Recent steps come first, with a strong preference for steps that ran on `nodes`.
    """
    call_counts = count_function_calls(steps)
    max_count = max(RARE_FRACTION * count_inspected_steps(steps), 2)
    uncovered = {function for function, count in call_counts.items() if count <= max_count}
    uncovered -= {function for i in selected for function in steps[i].functions}
    age = {
        i: (len(steps) - i) * (1 if step.node in nodes else OTHER_NODE_AGE_FACTOR)
        for i, step in enumerate(steps)
    }
    for i in sorted(age, key=age.__getitem__):
        if uncovered.intersection(steps[i].functions) and _changes_state(steps[i]):
            uncovered -= set(steps[i].functions)
            yield i, ""


def _changes_state(step: RecordedStep) -> bool:
    return step.kind != START and bool(step.changes)
