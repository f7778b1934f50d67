"""The rule for the expiry of sessions."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Message
from weaklink.systems.zookeeper.invariants import cite
from weaklink.systems.zookeeper.message import SessionPing, SessionRequest, TouchSessions


class ExpiryRules:
    """Checks that a session expires only if no server has heard from it in time (paper, 4.4).

    A late copy of a message is no sign of life. Times are on the server's own clock.
    """

    def __init__(self, node: NodeId) -> None:
        self._node = node
        self._leader_since: Nanos = 0
        self._reported_at: dict[str, Nanos] = {}  # By a follower.
        self._heard_at: dict[str, Nanos] = {}  # On the session's connection to this server.
        self.unreported: set[str] = set()  # Heard from since the server's last tick.
        self._reports: set[tuple[NodeId, Nanos]] = set()
        # The highest `stream_ack` and ping number, by session and connection ID.
        self._latest_numbers: dict[tuple[str, int], tuple[int, int]] = {}
        self._fresh_message: Message = None

    def on_elected(self, now: Nanos) -> None:
        """Restart all timeouts, because the previous leader may just have heard of any session."""
        self._leader_since = now

    def on_report(self, follower: NodeId, report: TouchSessions, now: Nanos) -> None:
        if (follower, report.sent_at) not in self._reports:
            self._reports.add((follower, report.sent_at))
            self._reported_at.update(dict.fromkeys(report.sessions, now))

    def on_client_message(self, message: SessionRequest | SessionPing) -> None:
        """Record whether a message was sent after all that have arrived on its connection."""
        connection = (message.session, message.connection_id)
        latest_ack, latest_ping = self._latest_numbers.get(connection, (0, 0))
        ping = message.number if isinstance(message, SessionPing) else latest_ping
        self._latest_numbers[connection] = (
            max(message.stream_ack, latest_ack),
            max(ping, latest_ping),
        )
        is_latest = (message.stream_ack, ping) == self._latest_numbers[connection]
        is_copy = (message.stream_ack, ping) == (latest_ack, latest_ping)
        self._fresh_message = message if is_latest and not is_copy else None

    def on_answer(self, session_id: str, cause: Message, now: Nanos) -> None:
        """Count the message `cause` as a sign of life, now that the server has answered it."""
        if cause is not None and cause is self._fresh_message and cause.session == session_id:
            self._heard_at[session_id] = now
            self.unreported.add(session_id)

    def on_disconnected(self, session_id: str) -> None:
        self._heard_at.pop(session_id, None)
        self.unreported.discard(session_id)

    def on_clock_step_back(self, now: Nanos) -> None:
        self._leader_since = min(self._leader_since, now)
        for times in (self._reported_at, self._heard_at):
            for session_id, time in times.items():
                times[session_id] = min(time, now)

    def check_report(self, heard: Iterable[str], reported: Collection[str]) -> None:
        """Check that a follower tells its leader of all the sessions that it has heard from."""
        if missing := [session_id for session_id in heard if session_id not in reported]:
            raise InvariantViolationError(
                f"{self._node} has heard from session {min(missing)}, but did not tell the leader",
                code="zookeeper-early-expiry",
                node=self._node,
                steps=[cite.sign_of_life(self._node, min(missing))],
            )

    def check_expiry(self, session_id: str, timeout: Nanos, now: Nanos) -> None:
        """Check that the leader has had no sign of a session's life for its whole timeout."""
        alive_at = max(
            self._leader_since,
            self._reported_at.get(session_id, self._leader_since),
            self._heard_at.get(session_id, self._leader_since),
        )
        if now - alive_at < timeout:
            raise InvariantViolationError(
                f"{self._node} expired session {session_id} only {format_duration(now - alive_at)} "
                "after a sign of life or its own election, but the timeout is "
                f"{format_duration(timeout)}",
                code="zookeeper-early-expiry",
                node=self._node,
                steps=[
                    cite.sign_of_life(self._node, session_id),
                    CitedStep.reaching(self._node, "role", "leader", "becomes the leader"),
                ],
            )
