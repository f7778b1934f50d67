"""The steps of an application, and the faults that can be injected at one of them.

A step is a request from one service to another, or a sync or rename of a file. See
apps/docs/reference/sweep.md for the definitions.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import WATCH, Op, observation
from weaklink.nemesis.actions import CLIENTS, ConnectionFault

STEP_F = "step"
STEP_TRIGGER_PREFIX = "step "
DELIVERY_PREFIX = "deliver "  # Starts the label of a message that a server pushes to its client.
EMPTY_REPLY_SUFFIX = " returning nothing"  # Ends the label of an empty reply to a write.
OTHER_PROTOCOL = "other"  # That of a step that no decoder has labeled.
DEFAULT_GRACE_PERIOD = 10 * SECOND
# A backlog forms before the signal, and the step is still in progress when the program handles it.
TERMINATION_DELAY = SECOND // 2
TERMINATION_HOLD = 3 * SECOND // 2
DISK = "disk"  # The receiver of a sync or rename.
REPEAT_DURATION = 3 * SECOND  # By default, how long the copy of a request may take.


class StepKind(StrEnum):
    """What a step does."""

    WRITE = "write"
    UNCOMMITTED_WRITE = "uncommitted-write"
    READ = "read"
    SETUP = "setup"  # A handshake, a keep-alive, or the start of a transaction.


class StepEffect(StrEnum):
    """What a fault does at a step."""

    CRASH_BEFORE = "crash-before"
    CRASH_AFTER = "crash-after"
    CRASH_RECEIVER = "crash-receiver"
    CRASH_AFTER_REPLY = "crash-after-reply"
    POWER_LOSS = "power-loss"
    CRASH_PROCESS = "crash-process"
    TERMINATE = "terminate"
    RESET = "reset"
    LOSE_REPLY = "lose-reply"
    DELAY_REPLY = "delay-reply"
    FRAGMENT_REPLY = "fragment-reply"
    ERROR = "error"
    PERSISTENT_ERROR = "persistent-error"
    REPEAT = "repeat"
    REPEAT_CONCURRENTLY = "repeat-concurrently"
    HOLD = "hold"
    LONG_HOLD = "long-hold"
    OUTAGE = "outage"
    SILENCE = "silence"

    @property
    def is_hold(self) -> bool:
        """Whether it only delays the request."""
        return self in (StepEffect.HOLD, StepEffect.LONG_HOLD)

    @property
    def is_crash(self) -> bool:
        """Whether it kills a node or one of its processes."""
        return self.startswith("crash") or self is StepEffect.POWER_LOSS

    @property
    def is_repeat(self) -> bool:
        """Whether the receiver gets the request twice."""
        return self in (StepEffect.REPEAT, StepEffect.REPEAT_CONCURRENTLY)

    @property
    def is_error(self) -> bool:
        """Whether the request gets an error reply."""
        return self in (StepEffect.ERROR, StepEffect.PERSISTENT_ERROR)

    @property
    def is_lasting(self) -> bool:
        """Whether it is meant to outlast usual retries and timeouts."""
        return self in (StepEffect.PERSISTENT_ERROR, StepEffect.OUTAGE, StepEffect.SILENCE)

    def is_at_reply(self, step: Step) -> bool:
        """Return whether it starts when the receiver replies, rather than at the request."""
        if self in (StepEffect.OUTAGE, StepEffect.SILENCE):
            return step.request.startswith(DELIVERY_PREFIX)  # A delivery has no request.
        return self not in _REQUEST_EFFECTS

    def hits_sender(self, step: Step) -> bool:
        """Return whether the affected node is the step's sender, rather than its receiver."""
        if self is StepEffect.TERMINATE:
            return step.sender != CLIENTS
        crashes = StepEffect.CRASH_BEFORE, StepEffect.CRASH_AFTER, StepEffect.CRASH_PROCESS
        return self in crashes or step.receiver == DISK


# These concern only one request, so a rule can apply them any number of times.
REPEATABLE_EFFECTS = (
    StepEffect.ERROR,
    StepEffect.RESET,
    StepEffect.DELAY_REPLY,
    StepEffect.LOSE_REPLY,
    StepEffect.FRAGMENT_REPLY,
    StepEffect.HOLD,
)
_REQUEST_EFFECTS = {
    StepEffect.CRASH_PROCESS,
    StepEffect.CRASH_BEFORE,
    StepEffect.RESET,
    StepEffect.ERROR,
    StepEffect.PERSISTENT_ERROR,
    StepEffect.REPEAT,
    StepEffect.REPEAT_CONCURRENTLY,
    StepEffect.HOLD,
    StepEffect.LONG_HOLD,
}
_DESCRIPTIONS = {
    StepEffect.CRASH_BEFORE: "crash {sender} before it sends {request} to {receiver}",
    StepEffect.CRASH_AFTER: "crash {sender} after it sends {request} to {receiver}",
    StepEffect.CRASH_RECEIVER: "crash {receiver} before it replies to {request} from {sender}",
    StepEffect.CRASH_AFTER_REPLY: "crash {receiver} after it replies to {request} from {sender}",
    StepEffect.POWER_LOSS: "cut the power of {receiver} after it replies to {request}",
    StepEffect.CRASH_PROCESS: "kill the process of {sender} that sends {request} to {receiver}",
    StepEffect.TERMINATE: "terminate {victim} during {request} from {sender} to {receiver}",
    StepEffect.LOSE_REPLY: "lose the reply of {receiver} to {request} from {sender}",
    StepEffect.DELAY_REPLY: "delay the reply of {receiver} to {request} from {sender}",
    StepEffect.FRAGMENT_REPLY: "fragment the reply of {receiver} to {request} from {sender}",
    StepEffect.RESET: "reset the connection when {sender} sends {request} to {receiver}",
    StepEffect.ERROR: "respond with {error} to {request} from {sender} to {receiver}",
    StepEffect.PERSISTENT_ERROR: (
        "keep responding with {error}, starting at {request} from {sender} to {receiver}"
    ),
    StepEffect.REPEAT: "repeat {request} from {sender} to {receiver}",
    StepEffect.REPEAT_CONCURRENTLY: "send {request} from {sender} to {receiver} twice at once",
    StepEffect.HOLD: "hold {request} from {sender} to {receiver}",
    StepEffect.LONG_HOLD: "hold {request} from {sender} to {receiver} beyond timeouts and leases",
    StepEffect.OUTAGE: "start an outage of {receiver} when {sender} sends {request}",
    StepEffect.SILENCE: "silence the connection on which {sender} sends {request} to {receiver}",
}
_DELIVERY_DESCRIPTIONS = _DESCRIPTIONS | {
    StepEffect.CRASH_AFTER: "crash {sender} when {receiver} is about to {request}",
    StepEffect.CRASH_RECEIVER: "crash {receiver} when it is about to {request} to {sender}",
    StepEffect.TERMINATE: "terminate {victim} when {receiver} is about to {request}",
    StepEffect.LOSE_REPLY: "disconnect {sender} when {receiver} is about to {request}",
    StepEffect.DELAY_REPLY: "let {receiver} {request} to {sender} late",
    StepEffect.FRAGMENT_REPLY: "let {receiver} {request} to {sender} in fragments",
    StepEffect.OUTAGE: "start an outage of {receiver} when it is about to {request} to {sender}",
    StepEffect.SILENCE: "silence the connection of {sender} when {receiver} is about to {request}",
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


class StepAnchor(Struct, frozen=True):
    """One `occurrence` of a step's request, or of its non-empty reply."""

    step: Step
    is_reply: bool
    occurrence: int


class RequestRule(ConnectionFault, frozen=True):
    """An effect, and the requests to which interceptors apply it.

    A rule matches either a `step`, or the HTTP requests with its `links`, `method` and `path`.

    Attributes:
        error: The name of the error reply, or an HTTP status. It is "" for other effects. Requests
            that cannot get this error are passed over.
        delay: How long data is held back, in nanoseconds. 0 means until the rule is removed.
        method: An HTTP method in upper case, or "" for any.
        path: An HTTP path, or "" for any. `*` matches any text, and `{name}` matches one segment.
        step: The services and the label. An empty label matches all requests but handshakes.
        occurrence: The number of the first matching request that may be affected, from 1.
        count: How many requests are affected at most, or None for no limit.
        probability: The probability that a matching request is affected.
        is_immediate: Whether it resets the open connections of `links`, and matches no request.
        only_repeatable: Whether requests that their sender may not repeat are passed over.
        after: Requests match only after this one. It tells work from polls with the same label.
    """

    effect: StepEffect
    error: str = ""
    delay: Nanos = 0
    method: str = ""
    path: str = ""
    step: Step | None = None
    occurrence: int = 1
    count: int | None = None
    probability: float = 1.0
    is_immediate: bool = False
    only_repeatable: bool = False
    after: StepAnchor | None = None


class StepFault(Struct, frozen=True):
    """A fault that starts at one occurrence of a step.

    Attributes:
        occurrence: The number of the request, counted from 1 since the start of the workload. If
            the fault `is_at_reply`, only requests with a non-empty reply are counted.
        error: As in `RequestRule`, like `count`, `probability`, `only_repeatable` and `after`.
        grace_period: How long a terminated node may take to exit, in nanoseconds.
    """

    step: Step
    effect: StepEffect
    occurrence: int = 1
    error: str = ""
    count: int | None = 1
    probability: float = 1.0
    only_repeatable: bool = False
    grace_period: Nanos = DEFAULT_GRACE_PERIOD
    after: StepAnchor | None = None

    @property
    def is_at_reply(self) -> bool:
        """Whether the fault takes effect when the receiver replies."""
        return self.effect.is_at_reply(self.step) and self.step.receiver != DISK

    @property
    def hits_sender(self) -> bool:
        """Whether the affected node is the sender, rather than the receiver."""
        return self.effect.hits_sender(self.step)

    @property
    def trigger(self) -> str:
        """The event that a driver reports when the step is reached."""
        return f"{STEP_TRIGGER_PREFIX}{self.describe()} #{self.occurrence}"

    def describe(self, site: str = "") -> str:
        """Describe the fault. `site` is the line of code that performs the step, if known."""
        step = self.step
        if step.receiver == DISK:
            templates = DISK_DESCRIPTIONS
        elif step.request.startswith(DELIVERY_PREFIX):
            templates = _DELIVERY_DESCRIPTIONS
        else:
            templates = _DESCRIPTIONS
        text = templates[self.effect].format(
            sender=step.sender,
            receiver=step.receiver,
            request=step.request or "a request",
            victim=step.sender if self.hits_sender else step.receiver,
            error=self.error,
        )
        return f"{text} ({site})" if site else text

    def to_rule(self) -> RequestRule:
        """Return the rule that injects the fault. Its tag is the `trigger`."""
        return RequestRule(
            self.trigger,
            (),
            self.effect,
            self.error,
            delay=TERMINATION_HOLD if self.effect is StepEffect.TERMINATE else 0,
            step=self.step,
            occurrence=self.occurrence,
            count=None if self.effect is StepEffect.PERSISTENT_ERROR else self.count,
            probability=self.probability,
            only_repeatable=self.only_repeatable,
            after=self.after,
        )


class StepOrigin(Struct, frozen=True):
    """The node that sent a request, and what identifies the sending process to its driver.

    Attributes:
        handle: The simulated PID, or else the local port of the connection.
    """

    node: NodeId
    handle: int


class StepEvent(Struct, frozen=True, omit_defaults=True):
    """One occurrence of a step.

    Attributes:
        occurrence: As in `StepFault`.
        is_reply: Whether this is a non-empty reply, rather than a request.
        site: The line of the user's code that performed the step, or "".
        protocol: The name of the connection's decoder.
        repetition: How often this site has performed the step since the last request of a client.
        time: Nanoseconds since the start of the run. It is set by `find_step_events`.
        is_waiting: Marks an additional event, which says that the sender waits for work here.
        errors: The errors with which the receiver could have replied.
        is_repeatable: Whether this is a write that its sender may send twice.
        connection: The number of its connection within the run.
        origin: Where a request came from. The cluster replaces it with `is_from_child`.
        is_from_child: Whether the sender may be a process that the node's program has started.
        status: In a trace, the HTTP status or error code of a reply, or an injected error.
        effect: In a trace, the fault that was applied here.
    """

    step: Step
    kind: StepKind
    occurrence: int
    is_reply: bool = False
    site: str = ""
    protocol: str = OTHER_PROTOCOL
    repetition: int = 1
    time: Nanos = -1
    is_waiting: bool = False
    errors: tuple[str, ...] = ()
    is_repeatable: bool = False
    connection: int = 0
    origin: StepOrigin | None = None
    is_from_child: bool = False
    status: str = ""
    effect: StepEffect | None = None

    def to_op(self) -> Op:
        """Return the event that records the step in a history."""
        return observation(STEP_F, msgspec.to_builtins(self))


class StepReached(Struct, frozen=True):
    """The report that the rule with this `tag` has reached its step, and affects `node`.

    Attributes:
        skip_reason: Why the effect cannot be applied to the request, or "".
    """

    tag: str
    node: NodeId
    site: str
    origin: StepOrigin
    skip_reason: str = ""

    def to_op(self, fault: StepFault) -> Op:
        """Return the event that triggers the rule's fault."""
        return observation("state", self.tag, node=self.node, observed=fault.describe(self.site))


def find_step_events(ops: Iterable[Op]) -> tuple[StepEvent, ...]:
    """Return the recorded steps, given the events of a history."""
    return tuple(
        msgspec.convert({**op.value, "time": op.time}, StepEvent)
        for op in ops
        if op.process == WATCH and op.f == STEP_F
    )
