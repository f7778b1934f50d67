"""Exhibits: what a proof shows besides its operations and events."""

from __future__ import annotations

from msgspec import Struct

from weaklink.harness.base.durations import Nanos


class ClientPeriod(Struct, frozen=True):
    """A period in the life of a client that explains an anomaly, such as a pause.

    Attributes:
        process: The client's process.
        start: The start, in nanoseconds.
        end: The end, in nanoseconds.
        label: What happened, such as "paused for 3.6 s".
        is_pause: Whether the workload paused the client. Otherwise, the period is a symptom.
    """

    process: int
    start: Nanos
    end: Nanos
    label: str
    is_pause: bool = False


class QuotedLogEntry(Struct, frozen=True):
    """An entry of the servers' log on which a proof rests.

    Attributes:
        place: Where it is in the log, such as "entry 35, zxid 1:35".
        text: What it says, such as "setData /a 5".
        node: The server that holds it, or "" if it is from the log on which the servers agree.
    """

    place: str
    text: str
    node: str = ""

    @property
    def log_name(self) -> str:
        """The name of its log, such as "log of n1"."""
        return f"log of {self.node}" if self.node else "log"


class LinearizationStep(Struct, frozen=True):
    """One step of a linearization.

    Attributes:
        op: The invocation index of the operation.
        before: A description of the model's state before the operation.
        after: A description of the state after it.
    """

    op: int
    before: str
    after: str


class IllegalNextOp(Struct, frozen=True):
    """An operation that real time allows next in a linearization, but the model rejects.

    Attributes:
        op: The invocation index of the operation.
        reason: The reason why the model rejects it.
        position: The number of linearization steps that precede it.
    """

    op: int
    reason: str
    position: int


class PartialLinearization(Struct, frozen=True):
    """A legal sequence of operations that cannot be extended.

    Attributes:
        start: A description of the state before the first step.
        steps: The linearized operations, in order.
        illegal_next_ops: The operations that cannot follow. The first is the remaining operation
            that returns earliest, which must therefore be linearized next. The last entries are
            the earlier positions at which that operation was also rejected.
        omitted_steps: The number of steps before `start` that are omitted.
        assumed: Whether `start` is only one of the states that the object may have been in.
        covers_full_prefix: Whether this covers all operations up to the violation, instead of only
            the minimal counterexample.
    """

    start: str
    steps: tuple[LinearizationStep, ...]
    illegal_next_ops: tuple[IllegalNextOp, ...]
    omitted_steps: int = 0
    assumed: bool = False
    covers_full_prefix: bool = False


class DiagramStep(Struct, frozen=True, omit_defaults=True):
    """A step of a node or a client in a space-time diagram.

    Attributes:
        time: When it took the step.
        node: The node or client.
        claim: What the step means, in words that follow `node`, such as "votes for n2".
        actions: Its input, and then the disk writes and messages that matter, in order.
        changes: The fields of the node's state that it changed, such as "term 2 → 3".
        is_culprit: Whether it violated the rule.
        wrong_action: The index in `actions` of the one that did, if the rule names it.
    """

    time: Nanos
    node: str
    claim: str
    actions: tuple[str, ...] = ()
    changes: tuple[str, ...] = ()
    is_culprit: bool = False
    wrong_action: int | None = None


class DiagramMessage(Struct, frozen=True, omit_defaults=True):
    """A message in a space-time diagram.

    Attributes:
        source: Its sender.
        target: Its recipient.
        type: A short name, such as "AppendEntries".
        sent: When it left the sender.
        received: When it was handled, or None if that did not happen before the violation.
        sending_step: The index of the step that sent it, if the diagram has that.
        receiving_step: The index of the step that handled it, if the diagram has that.
        is_lost: Whether it was dropped.
        is_culprit: Whether sending it violated the rule.
    """

    source: str
    target: str
    type: str
    sent: Nanos
    received: Nanos | None = None
    sending_step: int | None = None
    receiving_step: int | None = None
    is_lost: bool = False
    is_culprit: bool = False


class SpaceTimeDiagram(Struct, frozen=True, omit_defaults=True):
    """The steps and messages that show how a rule of a protocol was violated.

    Attributes:
        code: The code of the rule.
        message: What the violating step did wrong.
        steps: The steps in time order.
        messages: The messages that they sent or handled.
        states: The named fields of the main nodes' states at the violation.
        difference: How the data of two replicas differs after the same log entry, if it does.
        harm: A sentence about what the clients saw when the run continued.
        meaning: What any violation of this rule means, if the system says so.
    """

    code: str
    message: str
    steps: tuple[DiagramStep, ...]
    messages: tuple[DiagramMessage, ...] = ()
    states: dict[str, dict[str, str]] = {}
    difference: str = ""
    harm: str = ""
    meaning: str = ""

    def __post_init__(self) -> None:
        """Raise ValueError if there is no step, or a message refers to one that does not exist."""
        indices = [0, *(i for m in self.messages for i in (m.sending_step, m.receiving_step))]
        for index in indices:
            if index is not None and not 0 <= index < len(self.steps):
                raise ValueError(f"the diagram has no step {index}")


Exhibit = ClientPeriod | QuotedLogEntry | PartialLinearization | SpaceTimeDiagram
