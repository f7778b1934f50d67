"""Make a late copy of an administrative request harmless.

A client repeats its request until it is done, and the network may deliver a copy much later. A copy
of "remove n3" must not undo a subsequent "add n3", even if the removal had timed out.

The leader therefore acts only on a request that has a *ticket*: a position in its own term's log,
which it gave to the client in an earlier reply. On accepting a request, it appends a no-op, so that
all earlier tickets precede that entry. These can no longer start a conflicting request. Tickets
expire with their term, so nothing has to survive a restart or a snapshot.

The result is reported once the no-op is committed. Otherwise a deposed leader could answer from an
outdated configuration.
"""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.systems.raft.message import RaftAdminRequest, make_position
from weaklink.systems.raft.node import RaftNode

_LEADERSHIP = ""  # What all transfers change. No node has this name.


class _AcceptedRequest(Struct):
    request: RaftAdminRequest
    position: int  # Of its no-op.
    result: bool | str = False
    has_begun_transfer: bool = False


class AdminRequestFence:
    """Executes a leader's latest request about each member, and about the leadership."""

    def __init__(self, raft: RaftNode[Any]) -> None:
        self._raft = raft
        self._latest: dict[str, _AcceptedRequest] = {}

    def advance(self, request: RaftAdminRequest, now: Nanos) -> tuple[bool | str, int]:
        """Take the next step of a request, unless its ticket is outdated.

        Args:
            request: The request. The node must be the active leader.
            now: The current time, in nanoseconds.

        Returns:
            The result, and the ticket with which to repeat the request. The result is True if the
            request is complete, False if it is in progress, or the reason for rejecting it.
        """
        raft = self._raft
        accepted = self._accept(request, now)
        if accepted is None:
            return False, make_position(raft.term, raft.log.last_index)
        if accepted.has_begun_transfer:
            # Clients wait during each attempt, so repeating it would be an outage.
            accepted.result = "the node did not take over in time"
        elif not accepted.result:
            accepted.result = raft.apply_admin_action(request.action, request.node, now)
            accepted.has_begun_transfer = not raft.is_active_leader
        if make_position(raft.term, raft.commit_index) < accepted.position:
            return False, request.ticket
        return accepted.result, request.ticket

    def _accept(self, request: RaftAdminRequest, now: Nanos) -> _AcceptedRequest | None:
        raft = self._raft
        if not make_position(raft.term, 0) <= request.ticket < make_position(raft.term + 1, 0):
            return None
        subject = _LEADERSHIP if request.action == "transfer" else request.node
        latest = self._latest.get(subject)
        if latest is None or request.ticket >= latest.position:
            index = raft.propose("", 0, None, now)
            self._latest[subject] = _AcceptedRequest(request, make_position(raft.term, index))
        elif (request.action, request.node) != (latest.request.action, latest.request.node):
            return None
        return self._latest[subject]
