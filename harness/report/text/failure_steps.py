"""Describe the steps that led to a failure, which are the ranked steps of the run's recording."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import groupby

from msgspec import Struct

from weaklink.harness.base.durations import Nanos, format_time
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.recording.recorded_steps import truncate_list
from weaklink.harness.recording.recording import MessageOutcome, MessageRecord, Recording

MAX_SENDS = 5  # For one step.


class ReportedStep(Struct, frozen=True):
    """One input that a node or client handled, as text.

    Attributes:
        number: Its position among the reported steps, from 1.
        effects: What it wrote, logged and completed, followed by the messages that it sent.
        functions: The less common functions that ran.
        rank: The step's importance. 1 is the most important.
        reason: Why the step is shown, or "".
        source: The sender of the input message.
        sent: When that message was sent.
        cause: The number of the step that sent it, if that step is reported.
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


def describe_ranked_steps(recording: Recording) -> tuple[ReportedStep, ...]:
    """Describe the steps of a recording that have a rank, in time order."""
    indices = [index for index, step in enumerate(recording.steps) if step.rank]
    numbers = {index: number for number, index in enumerate(indices, 1)}
    return tuple(describe_step(recording, index, numbers) for index in indices)


def describe_step(
    recording: Recording, index: int, numbers: Mapping[int, int] = {}
) -> ReportedStep:
    """Describe the step with an index. `numbers` has those of the reported steps, by index."""
    step = recording.steps[index]
    outgoing = [message for message in recording.messages if message.sending_step == index]
    sends = truncate_list(list(_describe_sends(outgoing, step.time)), MAX_SENDS)
    received = None if step.message is None else recording.messages[step.message]
    cause = None
    if received and received.sending_step is not None:
        cause = numbers.get(received.sending_step)
    return ReportedStep(
        number=numbers.get(index, 0),
        time=step.time,
        node=step.node,
        input=f"gets {_format(received)} from {received.source}" if received else step.input,
        effects=(*step.effects, *sends),
        state_changes=step.changes,
        functions=step.functions,
        rank=step.rank,
        reason=step.note,
        source=received.source if received else "",
        sent=received.sent if received else None,
        cause=cause,
    )


def _describe_sends(messages: Iterable[MessageRecord], step_time: Nanos) -> Iterator[str]:
    """Yield a line for each group of equal messages that left at the same time.

    A delay shows that the messages waited, typically for the step's disk write.
    """
    for (text, sent), group in groupby(messages, lambda message: (_format(message), message.sent)):
        targets = ", ".join(map(_describe_target, group))
        delay = f", after {format_time(sent - step_time)}" if sent > step_time else ""
        yield f"sends {text} to {targets}{delay}"


def _describe_target(message: MessageRecord) -> str:
    if message.outcome is MessageOutcome.DROPPED:
        return f"{message.target} (not received: {message.reason})"
    return message.target


def _format(message: MessageRecord) -> str:
    return f"{message.type}({message.text})"
