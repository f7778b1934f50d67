"""The evidence of request-level faults: one history event for each affected request."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

import msgspec
from msgspec import Struct

from weaklink.apps.intercept.steps import StepEffect, StepEvent, StepReached
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import WATCH, Op, observation

AFFECTED_REQUEST_F = "http-fault"  # The `f` of events that record a request that a fault hit.
BROKEN_CONNECTION_F = "broken-connection"
# Marks a client's request that its operation declares as retried, so that a sweep repeats it.
REPEATABLE_REQUEST_HEADER = "weaklink-repeatable"


class AffectedRequest(Struct, frozen=True, omit_defaults=True):
    """A request that a fault affected.

    Attributes:
        fault: The tag of the rule, such as "http".
        effect: What happened to the request.
        source: The node that sent the request, or "clients".
        target: The node to which it was sent.
        method: The HTTP method, or "".
        path: The HTTP path, without the query, which may contain credentials.
        status: The status of the injected, delayed or lost response. 0 if there is none.
        delay: How long the response was held back, in nanoseconds.
        label: The label of its step.
        error: The injected error, or "".
        time: When the effect began, in nanoseconds since the start of the run. It is set by
            `find_affected_requests`.
    """

    fault: str
    effect: StepEffect
    source: NodeId
    target: NodeId
    method: str
    path: str
    status: int = 0
    delay: Nanos = 0
    label: str = ""
    error: str = ""
    time: Nanos = -1

    def to_op(self) -> Op:
        """Return the event that records the request in a history."""
        return observation(AFFECTED_REQUEST_F, msgspec.to_builtins(self), node=self.target)


class BrokenConnection(Struct, frozen=True):
    """The report that a connection has got an error that stays with it, or has then been closed."""

    source: NodeId
    target: NodeId
    error: str
    is_closed: bool = False

    def to_op(self) -> Op:
        """Return the event that records this in a history."""
        return observation(BROKEN_CONNECTION_F, msgspec.to_builtins(self), node=self.source)


def find_open_broken_connections(ops: Iterable[Op]) -> list[BrokenConnection]:
    """Return the kinds of broken connection that are still open at the end of a history."""
    counts = Counter[BrokenConnection]()
    for op in ops:
        if op.process == WATCH and op.f == BROKEN_CONNECTION_F:
            connection = msgspec.convert({**op.value, "is_closed": False}, BrokenConnection)
            counts[connection] += -1 if op.value["is_closed"] else 1
    return [connection for connection, open_count in counts.items() if open_count > 0]


InterceptionReport = AffectedRequest | BrokenConnection | StepEvent | StepReached


def find_affected_requests(ops: Iterable[Op]) -> list[AffectedRequest]:
    """Return the requests that faults affected, given the events of a history."""
    return [_decode(op) for op in ops if op.process == WATCH and op.f == AFFECTED_REQUEST_F]


def _decode(op: Op) -> AffectedRequest:
    return msgspec.convert({**op.value, "time": op.time}, AffectedRequest)
