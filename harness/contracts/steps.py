"""The steps of an application, and the faults that can be injected at one of them.

A step is a request from one service to another, or a sync or rename of a file. See
docs/reference/sweep.md for the definitions.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import WATCH, Op, observation

STEP_F = "step"
STEP_TRIGGER_PREFIX = "step "
DELIVERY_PREFIX = "deliver "  # Starts the label of a message that a server pushes to its client.
DISK = "disk"  # The receiver of a sync or rename.


class StepKind(StrEnum):
    """What a step does."""

    WRITE = "write"
    UNCOMMITTED_WRITE = "uncommitted-write"
    READ = "read"
    SETUP = "setup"  # A handshake, a keep-alive, or the start of a transaction.


class StepProtocol(StrEnum):
    """The protocol of a step's connection."""

    HTTP = "http"
    POSTGRES = "postgres"
    REDIS = "redis"
    OTHER = "other"


class StepEffect(StrEnum):
    """What a fault does at a step."""

    CRASH_BEFORE = "crash-before"
    CRASH_AFTER = "crash-after"
    CRASH_RECEIVER = "crash-receiver"
    CRASH_AFTER_REPLY = "crash-after-reply"
    POWER_LOSS = "power-loss"
    LOSE_REPLY = "lose-reply"
    DELAY_REPLY = "delay-reply"
    STATUS_503 = "status-503"
    HOLD = "hold"
    LONG_HOLD = "long-hold"

    @property
    def is_hold(self) -> bool:
        """Whether it only delays the request."""
        return self in (StepEffect.HOLD, StepEffect.LONG_HOLD)

    @property
    def is_crash(self) -> bool:
        """Whether it kills a node."""
        return self.startswith("crash") or self is StepEffect.POWER_LOSS


_REQUEST_EFFECTS = (
    StepEffect.CRASH_BEFORE,
    StepEffect.STATUS_503,
    StepEffect.HOLD,
    StepEffect.LONG_HOLD,
)
_DESCRIPTIONS = {
    StepEffect.CRASH_BEFORE: "crash {sender} before it sends {request} to {receiver}",
    StepEffect.CRASH_AFTER: "crash {sender} after it sends {request} to {receiver}",
    StepEffect.CRASH_RECEIVER: "crash {receiver} before it replies to {request} from {sender}",
    StepEffect.CRASH_AFTER_REPLY: "crash {receiver} after it replies to {request} from {sender}",
    StepEffect.POWER_LOSS: "cut the power of {receiver} after it replies to {request}",
    StepEffect.LOSE_REPLY: "lose the reply of {receiver} to {request} from {sender}",
    StepEffect.DELAY_REPLY: "delay the reply of {receiver} to {request} from {sender}",
    StepEffect.STATUS_503: "respond with 503 to {request} from {sender} to {receiver}",
    StepEffect.HOLD: "hold {request} from {sender} to {receiver}",
    StepEffect.LONG_HOLD: "hold {request} from {sender} to {receiver} beyond timeouts and leases",
}
DISK_DESCRIPTIONS = {
    StepEffect.CRASH_BEFORE: "crash {sender} before {request}",
    StepEffect.POWER_LOSS: "cut the power of {sender} before {request}",
}


class Step(Struct, frozen=True, order=True):
    """A kind of request between two services.

    Attributes:
        sender: The service that sends it, or "clients".
        receiver: The service that receives it, or "disk".
        request: Its label, such as "POST /charges" or "INSERT INTO orders".
    """

    sender: str
    receiver: str
    request: str


class StepFault(Struct, frozen=True):
    """A fault at one occurrence of a step.

    Attributes:
        occurrence: The number of the request, counted from 1 since the start of the workload. If
            the fault `is_at_reply`, only requests with a non-empty reply are counted.
    """

    step: Step
    effect: StepEffect
    occurrence: int = 1

    @property
    def is_at_reply(self) -> bool:
        """Whether the fault takes effect when the receiver replies."""
        return self.effect not in _REQUEST_EFFECTS and self.step.receiver != DISK

    @property
    def hits_sender(self) -> bool:
        """Whether the affected node is the sender, rather than the receiver."""
        crashes_sender = self.effect in (StepEffect.CRASH_BEFORE, StepEffect.CRASH_AFTER)
        return crashes_sender or self.step.receiver == DISK

    @property
    def trigger(self) -> str:
        """The event that a driver reports when the step is reached."""
        return f"{STEP_TRIGGER_PREFIX}{self.describe()} #{self.occurrence}"

    def describe(self, site: str = "") -> str:
        """Describe the fault. `site` is the line of code that performs the step, if known."""
        templates = DISK_DESCRIPTIONS if self.step.receiver == DISK else _DESCRIPTIONS
        text = templates[self.effect].format(**msgspec.structs.asdict(self.step))
        return f"{text} ({site})" if site else text


class StepTracking(Struct, frozen=True):
    """What a driver needs to track steps.

    Attributes:
        services: The service of each node. Other nodes are known by their own names.
        faults: The faults to inject, each once.
    """

    services: Mapping[NodeId, str]
    faults: tuple[StepFault, ...] = ()


class StepEvent(Struct, frozen=True, omit_defaults=True):
    """One occurrence of a step.

    Attributes:
        occurrence: As in `StepFault`.
        is_reply: Whether this is a non-empty reply, rather than a request.
        site: The line of the user's code that performed the step, or "".
        repetition: How often this site has performed the step since the last request of a client.
        time: Nanoseconds since the start of the run. It is set by `find_step_events`.
    """

    step: Step
    kind: StepKind
    occurrence: int
    is_reply: bool = False
    site: str = ""
    protocol: StepProtocol = StepProtocol.OTHER
    repetition: int = 1
    time: Nanos = -1


class StepReached(Struct, frozen=True):
    """The report that a fault's step has been reached. `node` is the affected node."""

    fault: StepFault
    node: NodeId
    site: str


def encode_step_report(report: StepEvent | StepReached) -> Op:
    """Return the event that records a step in the history, or that triggers a fault."""
    if isinstance(report, StepEvent):
        return observation(STEP_F, msgspec.to_builtins(report))
    fault = report.fault
    return observation(
        "state", fault.trigger, node=report.node, observed=fault.describe(report.site)
    )


def find_step_events(ops: Iterable[Op]) -> tuple[StepEvent, ...]:
    """Return the recorded steps, given the events of a history."""
    return tuple(
        msgspec.convert({**op.value, "time": op.time}, StepEvent)
        for op in ops
        if op.process == WATCH and op.f == STEP_F
    )
