"""The monitor of one incarnation of a ZooKeeper server."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import (
    Effect,
    Message,
    NodeStateMachine,
    Send,
    SetTimer,
    WalRecord,
)
from weaklink.harness.interfaces.system import StepChecker, StepMonitor
from weaklink.systems.raft.invariants.cluster import CommittedEntry, RaftClusterRecord
from weaklink.systems.raft.invariants.monitor import RaftMonitor
from weaklink.systems.raft.message import LogSuffix, position_to_index
from weaklink.systems.zookeeper.invariants import cite
from weaklink.systems.zookeeper.invariants.client import ZkClientMonitor
from weaklink.systems.zookeeper.invariants.connection import ConnectionRules
from weaklink.systems.zookeeper.invariants.expiry import ExpiryRules
from weaklink.systems.zookeeper.invariants.model import ZooKeeperModel
from weaklink.systems.zookeeper.message import (
    ConnectRequest,
    ConnectResponse,
    ExpireSession,
    ExpiryRequest,
    SessionPing,
    SessionPong,
    SessionRejected,
    SessionReply,
    SessionRequest,
    StreamItem,
    Sync,
    TouchSessions,
    WatchNotification,
)
from weaklink.systems.zookeeper.server import SESSION_TIMER, ZooKeeperServer


class ZooKeeperInvariants(StepChecker):
    """The checker of the bundled ZooKeeper. All its rules concern steps."""

    def __init__(self) -> None:
        self._cluster = RaftClusterRecord()

    def monitor_node(
        self, state_machine: NodeStateMachine, records: Sequence[WalRecord]
    ) -> StepMonitor:
        """Create the monitor of a server that is about to start from `records`."""
        assert isinstance(state_machine, ZooKeeperServer)
        return _ServerMonitor(self._cluster, state_machine, records)

    def monitor_client(self, client_id: NodeId) -> StepMonitor:
        """Create the monitor of a new client."""
        return ZkClientMonitor(client_id)


class _ServerMonitor(RaftMonitor):
    """Checks Raft's rules first, and then the messages that the step sent to clients.

    A step may apply several entries, and send messages between them. The model therefore advances
    only as far as the zxid of the message that is being checked.
    """

    def __init__(
        self, cluster: RaftClusterRecord, server: ZooKeeperServer, records: Sequence[WalRecord]
    ) -> None:
        super().__init__(cluster, server, records)
        self._server = server
        self._model = ZooKeeperModel(self.node)
        self._expiry = ExpiryRules(self.node)
        self._connections: dict[str, ConnectionRules] = {}  # By session.
        self._connect_requests: dict[tuple[NodeId, int], ConnectRequest] = {}  # By connection.
        self._accepted: set[tuple[str, int]] = set()  # The session and ID of each connection.
        self._requests: dict[tuple[str, int, int], SessionRequest] = {}  # Not yet answered.
        # What the current step has done, and the model has yet to follow.
        self._applied: deque[CommittedEntry] = deque()
        self._sent: list[tuple[NodeId, Message]] = []
        self.on_receive[ConnectRequest] = self._receive_connect_request
        self.on_receive[SessionRequest] = self._receive_request
        self.on_receive[SessionPing] = self._receive_ping
        self.on_receive[TouchSessions] = self._receive_report
        for kind in (ConnectResponse, SessionRejected, StreamItem, SessionPong):
            self.on_send[kind] = self._send_to_client

    def check_step(
        self, source: NodeId, message: Message, effects: Sequence[Effect], now: Nanos
    ) -> None:
        """Check a step against the rules of Raft and of sessions."""
        previous_leader = self.leader
        previous_index = self.commit_index
        super().check_step(source, message, effects, now)
        if self.leader is not previous_leader:
            self._expiry.on_elected(now)
        if self._sent or self.commit_index != previous_index:
            self._check_sessions(has_applied=self.commit_index != previous_index)
        if message is None and self._expiry.unreported:
            self._check_tick(effects)

    def _check_sessions(self, *, has_applied: bool) -> None:
        sent = self._sent
        self._sent = []
        try:
            for client, message in sent:
                self._check_client_message(client, message)
        except InvariantViolationError as error:
            error.effect = Send(client, message)
            raise
        if has_applied:
            self._advance_model(self.commit_index)
            self._check_state()
        for client, message in sent:  # A rejection has no zxid, so it is checked last.
            if type(message) is SessionRejected and message.reason == "expired":
                self._check_expired(self._connect_requests[client, message.connection_id].session)

    # --- the log

    def on_applied(self, commit: CommittedEntry) -> None:
        self._applied.append(commit)

    def on_restored(self, index: int) -> None:
        """Follow the entries that the snapshot skips, whose watch events are then due too."""
        self._applied.extend(self.cluster.committed[self._model.index : index])
        self._advance_model(index)
        if index == self.replica.last_applied:
            self._model.check_whole_state(self._server.machine)

    def on_appended(self, suffix: LogSuffix[Any]) -> None:
        """Check the expiries that the leader proposes, unless a test has asked for them."""
        for entry in suffix.entries:
            if type(entry.command) is ExpireSession and type(self.message) is not ExpiryRequest:
                self._forget_dropped_connection(entry.client)
                if session := self._model.sessions.get(entry.client):
                    self._expiry.check_expiry(entry.client, session.timeout_ms * MS, self.now)

    def on_clock_step_back(self) -> None:
        super().on_clock_step_back()
        self._expiry.on_clock_step_back(self.now)

    def _advance_model(self, index: int) -> None:
        model = self._model
        while self._applied and model.index < index:
            if changes := model.apply(self._applied.popleft()):
                for connection in self._connections.values():
                    connection.on_changes(changes)

    def _check_state(self) -> None:
        """Check the server's tree, and that it has sent the events of all triggered watches."""
        self._model.check_changed_znodes(self._server.machine)
        for connection in list(self._connections.values()):
            if connection.due_events and not self._forget_dropped_connection(connection.session_id):
                connection.check_events_sent(f"after it had applied entry {self._model.index}")

    def _forget_dropped_connection(self, session_id: str) -> bool:
        """Return whether a session has no connection here, and if so forget the last one.

        A server may drop a connection at any time. Its client then reconnects with its watches.
        """
        known = self._connections.get(session_id)
        actual = self._server.connections.get(session_id)
        is_current = known and actual and known.connection_id == actual.connection_id
        if is_current and self._model.is_open(session_id):
            return False
        self._connections.pop(session_id, None)
        self._expiry.on_disconnected(session_id)
        return True

    def _check_tick(self, effects: Sequence[Effect]) -> None:
        """If the step was the server's periodic upkeep of sessions, check a follower's report."""
        if not any(type(effect) is SetTimer and effect.name == SESSION_TIMER for effect in effects):
            return
        heard = [
            session_id
            for session_id in sorted(self._expiry.unreported)
            if not self._forget_dropped_connection(session_id)
        ]
        self._expiry.unreported.clear()
        if self.leader or self.replica.raft.leader is None:
            return
        reported: list[str] = []
        for effect in effects:
            if type(effect) is Send and type(effect.message) is TouchSessions:
                reported += effect.message.sessions
        self._expiry.check_report(heard, reported)

    # --- received messages

    def _receive_connect_request(self, client: NodeId, request: ConnectRequest) -> None:
        self._connect_requests[client, request.connection_id] = request

    def _receive_request(self, client: NodeId, request: SessionRequest) -> None:
        self._requests[request.session, request.connection_id, request.seq] = request
        self._expiry.on_client_message(request)
        if type(request.body) is Sync:
            self.begin_read((request.session, request.seq))

    def _receive_ping(self, client: NodeId, ping: SessionPing) -> None:
        self._expiry.on_client_message(ping)

    def _receive_report(self, follower: NodeId, report: TouchSessions) -> None:
        self._expiry.on_report(follower, report, self.now)

    # --- sent messages

    def _send_to_client(self, client: NodeId, message: Message) -> None:
        if type(message) is StreamItem:
            self.check_committed(position_to_index(message.payload.zxid), "told a client of")
        self._sent.append((client, message))

    def _check_client_message(self, client: NodeId, message: Message) -> None:
        if type(message) is ConnectResponse:
            self._check_connect_response(client, message)
        elif type(message) is not SessionRejected:
            connection = self._connections.get(message.session)
            if connection is None or connection.connection_id != message.connection_id:
                return
            if type(message) is StreamItem and message.stream_seq > connection.stream_seq:
                connection.stream_seq = message.stream_seq
                self._check_stream_item(connection, message)
            self._expiry.on_answer(message.session, self.message, self.now)

    def _check_connect_response(self, client: NodeId, response: ConnectResponse) -> None:
        if (response.session, response.connection_id) in self._accepted:
            return
        self._accepted.add((response.session, response.connection_id))
        self._advance_model(position_to_index(response.zxid))
        request = self._connect_requests[client, response.connection_id]
        self._expiry.on_disconnected(response.session)
        self._connections[response.session] = ConnectionRules(
            self.node, self._model, request, response
        )

    def _check_stream_item(self, connection: ConnectionRules, item: StreamItem) -> None:
        payload = item.payload
        self._advance_model(position_to_index(payload.zxid))
        if isinstance(payload, SessionReply):
            request = self._requests.pop((item.session, item.connection_id, payload.seq), None)
            connection.check_reply(request, payload)
            if request and type(request.body) is Sync:  # Paper, 4.4.
                description = f"a sync of session {item.session}"
                self.check_read((item.session, payload.seq), payload.zxid, description)
        elif isinstance(payload, WatchNotification):
            connection.check_event(payload)
        else:
            self._check_expired(item.session)
        if not self._model.is_open(item.session) and not isinstance(payload, WatchNotification):
            del self._connections[item.session]  # The client ignores whatever follows.

    def _check_expired(self, session_id: str) -> None:
        """Check that a session has ended before its client is told so (guide, "Sessions")."""
        if session_id not in self._model.sessions or self._model.is_open(session_id):
            raise InvariantViolationError(
                f"{self.node} told a client that session {session_id} has expired, but has applied "
                "no entry that ends it",
                code="zookeeper-early-expiry",
                node=self.node,
                steps=[
                    cite.sign_of_life(self.node, session_id),
                    cite.session_change(self.node, session_id, self.disk.last_index + 1),
                ],
            )
