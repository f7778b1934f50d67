"""The recording of a run: the messages, steps and states of its nodes in some intervals.

A step is one call of a node's or client's state machine. The run's page draws the recording, which
is saved as recording.json. All text in it is redacted and ready for display, but untrusted. Times
are nanoseconds on the history's clock.
"""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path

from msgspec import Struct

from weaklink.checker.proof.exhibits import SpaceTimeDiagram
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.results.run_directory import safe_read_json

RECORDING_FILE = "recording.json"


class MessageOutcome(StrEnum):
    """What is known to have happened to a message.

    Attributes:
        DELIVERED: The receiver handled it.
        DROPPED: The receiver never handled it.
        UNKNOWN: The recording does not tell, for example because it ended too soon.
    """

    DELIVERED = "delivered"
    DROPPED = "dropped"
    UNKNOWN = "unknown"


class MessageRecord(Struct, frozen=True, omit_defaults=True, gc=False):
    """A message. One that was delivered twice has two records.

    Attributes:
        source: The node or client that sent it.
        target: The node or client to which it was sent.
        type: A short name, such as "AppendEntries".
        text: Its fields on one line, such as "term=2, commit=17".
        sent: When it left the sender. This can be after the sending step, because of a disk write.
            If the sender stopped before then, it is the time of that step.
        outcome: Whether it was delivered.
        received: When the receiver handled it, if it was delivered.
        reason: Why it was dropped, such as "partition" or "n3 was down", or "" if not known.
        sending_step: The index of the step that sent it, if that step was recorded.
    """

    source: NodeId
    target: NodeId
    type: str
    text: str
    sent: Nanos
    outcome: MessageOutcome
    received: Nanos | None = None
    reason: str = ""
    sending_step: int | None = None


class StepRecord(Struct, frozen=True, omit_defaults=True, gc=False):
    """One input that a node or client handled.

    Attributes:
        time: When it handled the input.
        node: The node or client.
        input: A description such as "timer 'election' fires", or "" if `message` is set.
        message: The index of the message that it handled, if that was recorded.
        invoked: The history index of the invocation that a client began.
        completed: The history indices of the invocations that a client completed.
        effects: What it did besides sending messages and setting timers, such as a disk write.
        changes: The attributes that changed, including private ones, as in "_votes {n1} → {}".
        functions: The system's less common functions that ran.
        rank: Its importance among the steps that led to the failure, from 1, or else 0.
        note: A recorded fact about it, such as "the replicas first differ after this step".
    """

    time: Nanos
    node: NodeId
    input: str = ""
    message: int | None = None
    invoked: int | None = None
    completed: tuple[int, ...] = ()
    effects: tuple[str, ...] = ()
    changes: tuple[str, ...] = ()
    functions: tuple[str, ...] = ()
    rank: int = 0
    note: str = ""


class StateRecord(Struct, frozen=True, omit_defaults=True, gc=False):
    """A node's description of its state.

    Attributes:
        time: When the node had this state.
        node: The node.
        fields: All named fields, such as {"term": "2", "commit": "17"}.
        step: The index of the step that led to this state, or None if the state is older.
    """

    time: Nanos
    node: NodeId
    fields: dict[str, str]
    step: int | None = None


class ReplicaDivergence(Struct, frozen=True):
    """The first difference between the states of two replicas.

    Attributes:
        time: The time of the step that caused the difference.
        step: The position of that step among those with a rank, from 1.
        node: The replica that took the step.
        other_node: A replica from which it differs.
        position: The first log position at which the two were found to differ.
    """

    time: Nanos
    step: int
    node: NodeId
    other_node: NodeId
    position: int


class Recording(Struct, frozen=True, omit_defaults=True):
    """What the nodes and clients did in some intervals of a run.

    Attributes:
        nodes: All nodes, in display order. Any other name in the recording is a client.
        windows: Disjoint `(start, end)` intervals in order. They contain every step, every message
            that was sent, each running node's state at the start, and every change of that state.
            Outside them there are only single steps, such as restarts.
        steps: The steps in time order.
        messages: The messages.
        states: The states in time order.
        notes: Sentences about what is missing, such as "n2's recording ends at 3.2 s."
        stops: The `(time, node)` at which a node exited, or its states ceased to be recorded.
        divergence: Where two replicas first differed, if a replay has shown that.
        watched_op: In a run without a violation, the invocation around which it was recorded.
        diagram: The steps and messages that explain a violated rule, if one ended the run.
    """

    nodes: tuple[NodeId, ...] = ()
    windows: tuple[tuple[Nanos, Nanos], ...] = ()
    steps: tuple[StepRecord, ...] = ()
    messages: tuple[MessageRecord, ...] = ()
    states: tuple[StateRecord, ...] = ()
    notes: tuple[str, ...] = ()
    stops: tuple[tuple[Nanos, NodeId], ...] = ()
    divergence: ReplicaDivergence | None = None
    watched_op: int | None = None
    diagram: SpaceTimeDiagram | None = None

    def __post_init__(self) -> None:
        """Raise ValueError if a step refers to a message that does not exist."""
        for step in self.steps:
            if step.message is not None and not 0 <= step.message < len(self.messages):
                raise ValueError(f"there is no message {step.message}")


def load_recording(run_dir: Path) -> Recording | None:
    """Load a run's recording, or return None if it has none.

    Raises:
        UserError: If the file cannot be read.
    """
    path = run_dir / RECORDING_FILE
    return safe_read_json(path, Recording) if path.exists() else None


class _DiagramOnly(Struct):
    diagram: SpaceTimeDiagram | None = None


def load_diagram(run_dir: Path) -> SpaceTimeDiagram | None:
    """Load only the diagram of a run's recording, if there is one. Raise like `load_recording`."""
    path = run_dir / RECORDING_FILE
    return safe_read_json(path, _DiagramOnly).diagram if path.exists() else None
