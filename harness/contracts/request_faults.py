"""The evidence of request-level faults: one history event for each affected HTTP request."""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import WATCH, Op, observation

AFFECTED_REQUEST_F = "http-fault"
# Marks an injected response to a client. Responses to nodes lack it, because a node could pass it
# on to a client after the operation has had an effect.
INJECTED_RESPONSE_HEADER = "weaklink-injected"


class RequestEffect(StrEnum):
    """What a fault does to an HTTP request."""

    STATUS = "status"
    RESET = "reset"
    DELAY = "delay"
    LOSE_RESPONSE = "lose-response"


class AffectedRequest(Struct, frozen=True, omit_defaults=True):
    """An HTTP request that a fault affected.

    Attributes:
        fault: The name of the fault in the history, such as "http".
        effect: What happened to the request.
        source: The node that sent the request, or "clients".
        target: The node to which it was sent.
        method: The request's method.
        path: The request's path, without the query, which may contain credentials.
        status: The status of the injected, delayed or lost response. 0 for a reset.
        delay: How long the response was held back, in nanoseconds.
        time: When the effect began, in nanoseconds since the start of the run. It is set by
            `find_affected_requests`.
    """

    fault: str
    effect: RequestEffect
    source: NodeId
    target: NodeId
    method: str
    path: str
    status: int = 0
    delay: Nanos = 0
    time: Nanos = -1


def encode_affected_request(request: AffectedRequest) -> Op:
    """Return the history event that records an affected request."""
    return observation(AFFECTED_REQUEST_F, msgspec.to_builtins(request), node=request.target)


def find_affected_requests(ops: Iterable[Op]) -> list[AffectedRequest]:
    """Return the requests that faults affected, given the events of a history."""
    return [
        msgspec.convert({**op.value, "time": op.time}, AffectedRequest)
        for op in ops
        if op.process == WATCH and op.f == AFFECTED_REQUEST_F
    ]
