"""The server of the bundled ZooKeeper, which manages sessions and watches.

Writes are forwarded to the leader and answered once they are applied locally. Reads are served in
session order from the local state, which may be stale (Hunt et al., "ZooKeeper", USENIX ATC 2010,
section 4.4).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, WalRecord
from weaklink.systems.raft.message import RaftEntry, position_to_index
from weaklink.systems.raft.replicated_service import ReplicatedService
from weaklink.systems.zookeeper.client import register_path
from weaklink.systems.zookeeper.data_tree import Znode, ZnodeChange
from weaklink.systems.zookeeper.limits import DEFAULT_LIMITS, ZooKeeperLimits
from weaklink.systems.zookeeper.message import (
    CHILD_WATCH,
    DATA_WATCH,
    EXIST_WATCH,
    WATCHES_BY_EVENT,
    WRITE_TYPES,
    AttachSession,
    ConnectRequest,
    ConnectResponse,
    ExpireSession,
    ExpiryReply,
    ExpiryRequest,
    ForwardedConnect,
    ForwardedWrite,
    OpenSession,
    ServerStatus,
    ServerStatusRequest,
    SessionExpiredNotice,
    SessionPing,
    SessionPong,
    SessionRejected,
    SessionReply,
    SessionRequest,
    SessionTxn,
    SetWatches,
    StreamItem,
    StreamPayload,
    Sync,
    TouchSessions,
    WatchKey,
    WatchNotification,
    ZkCommand,
    ZkSuccess,
    watch_for_query,
)
from weaklink.systems.zookeeper.state_machine import (
    SESSION_EXPIRED,
    AppliedWrite,
    ZooKeeperStateMachine,
)

SESSION_TIMER = "sessions"

REMEMBERED_REPORTS = 512  # Of type TouchSessions. Each follower sends one in a tick.


class QueuedZkRequest:
    """A request that awaits its reply.

    For a write, `applied` is set when this server applies it. For a sync, `sync_zxid` is set when
    the leader confirms the read index.
    """

    __slots__ = ("applied", "is_forwarded", "is_write", "request", "sync_zxid")

    def __init__(self, request: SessionRequest) -> None:
        self.request = request
        self.is_write = isinstance(request.body, WRITE_TYPES)
        self.is_forwarded = False
        self.applied: AppliedWrite | None = None
        self.sync_zxid: int | None = None


class ClientConnection:
    """The server's side of a session: the ordered request queue and the stream to the client.

    The server takes requests from `queue`, and adds replies with `append_to_stream`. `next_seq` is
    the next request expected; later ones are buffered. `max_zxid` is at least the zxid of every
    response and event that this session has received.
    """

    def __init__(
        self,
        client: NodeId,
        response: ConnectResponse,
        timeout: Nanos,
        request: ConnectRequest,
        now: Nanos,
        limits: ZooKeeperLimits = DEFAULT_LIMITS,
    ) -> None:
        self._limits = limits
        self.client = client
        self.connect_response = response
        self.session = response.session
        self.connection_id = response.connection_id
        self.timeout = timeout
        self.last_heard_at = now
        self._highest_ack = 0
        self._highest_ping = 0
        self.is_ended = False
        self.is_third_party = request.is_third_party
        self.queue: deque[QueuedZkRequest] = deque()
        self.next_seq = request.next_seq
        self.max_zxid = max(request.last_seen_zxid, request.min_zxid)
        self._out_of_order: dict[int, SessionRequest] = {}
        self._unacked: deque[StreamItem] = deque()
        self._last_stream_seq = 0

    # --- requests

    def enqueue(self, request: SessionRequest) -> list[QueuedZkRequest]:
        """Queue a client's request in sequence order, and return all newly queued requests.

        A request that arrives early is buffered, and the result is empty. One that fills a gap also
        releases the buffered requests after it.
        """
        if request.seq > self.next_seq:
            if len(self._out_of_order) < self._limits.reorder_buffer:
                self._out_of_order[request.seq] = request
            return []
        enqueued: list[QueuedZkRequest] = []
        next_request: SessionRequest | None = request
        while next_request is not None:
            enqueued.append(QueuedZkRequest(next_request))
            self.next_seq += 1
            next_request = self._out_of_order.pop(self.next_seq, None)
        self.queue.extend(enqueued)
        return enqueued

    def take_writes_to_forward(self, *, resend: bool = False) -> Iterable[ForwardedWrite]:
        """Yield the client's queued writes that should now be sent to the leader.

        The writes are yielded in order and marked as forwarded. With `resend`, writes that were
        forwarded before are yielded again.

        Iteration stops at a pending `sync` request. Otherwise a read that is queued after the
        `sync` could see a write that the client sent later.
        """
        for queued in self.queue:
            if isinstance(queued.request.body, Sync):
                return
            if queued.is_write and queued.applied is None and (resend or not queued.is_forwarded):
                queued.is_forwarded = True
                request = queued.request
                yield ForwardedWrite(
                    self.session,
                    self.connection_id,
                    request.seq,
                    request.prev_write_seq,
                    request.body,  # type: ignore[arg-type]
                )

    def find_request(self, seq: int) -> QueuedZkRequest | None:
        """Return the queued request with number `seq`, or None if it is not queued."""
        if not self.queue:
            return None
        offset = seq - self.queue[0].request.seq
        return self.queue[offset] if 0 <= offset < len(self.queue) else None

    # --- the stream to the client

    def append_to_stream(self, payload: StreamPayload) -> StreamItem:
        """Assign a reply or notification its place in the client's delivery order.

        The returned item is kept for retransmission until the client acknowledges it.
        """
        self._last_stream_seq += 1
        if payload.zxid > self.max_zxid:
            self.max_zxid = payload.zxid
        item = StreamItem(self.session, self.connection_id, self._last_stream_seq, payload)
        self._unacked.append(item)
        return item

    def record_activity(self, message: SessionRequest | SessionPing, now: Nanos) -> None:
        """Count a message as a sign of life, unless one that was sent later has arrived."""
        ping = message.number if isinstance(message, SessionPing) else self._highest_ping
        if message.stream_ack >= self._highest_ack and ping >= self._highest_ping:
            self._highest_ack = message.stream_ack
            self._highest_ping = ping
            self.last_heard_at = now

    def acknowledge(self, stream_seq: int) -> None:
        """Stop retransmitting the messages up to `stream_seq`, which the client has received."""
        unacked = self._unacked
        while unacked and unacked[0].stream_seq <= stream_seq:
            unacked.popleft()

    def unacked_items(self) -> list[StreamItem]:
        """Return the oldest replies and notifications that the client has not acknowledged.

        At most `resend_batch` are returned.
        """
        return list(islice(self._unacked, self._limits.resend_batch))


class LeaderSessionTracker:
    """The leader's session logic, which proposes writes in order and expires silent sessions.

    It is created once the leader has applied an entry of its term, because the state machine
    then reflects everything that earlier leaders committed.

    A write is proposed only after the session's previous write, which preserves FIFO client order.
    Writes that arrive early are buffered.

    `propose(session or client ID, request number, command)` appends a command to the Raft log, and
    returns its index.
    """

    def __init__(
        self,
        machine: ZooKeeperStateMachine,
        propose: Callable[[str, int, ZkCommand], int],
        now: Nanos,
    ) -> None:
        self._machine = machine
        self._propose = propose
        self._started_at = now
        self._last_heard_at: dict[str, Nanos] = {}
        self._expiring: set[str] = set()
        # For each session: the (connection ID, seq) of its last proposed write.
        self._last_proposed: dict[str, tuple[int, int]] = {}
        self._out_of_order: dict[str, dict[int, ForwardedWrite]] = {}  # By prev_write_seq.
        self._proposed_connects: set[tuple[str, str, int]] = set()
        # For each server: the log indexes of the connection requests that it cannot answer yet.
        self._connect_backlogs: dict[str, deque[int]] = {}

    # --- writes

    def propose_write(self, write: ForwardedWrite, now: Nanos) -> None:
        """Propose a session's write to the Raft log, in the order in which the client sent it.

        A write that arrives before its predecessor is buffered, and proposed after it. Duplicates
        are ignored.
        """
        session_id = write.session
        session = self._machine.sessions.get(session_id)
        if session is None or write.connection_id < session.connection_id:
            return  # The forwarding server will learn this from the log.
        connection_id, last_seq = self._last_proposed.get(session_id, (0, 0))
        if connection_id != write.connection_id:
            last_seq = session.last_write_seq
        if write.seq <= last_seq:
            return
        self.touch_sessions((session_id,), now)
        if write.prev_write_seq != last_seq:
            buffered = self._out_of_order.setdefault(session_id, {})
            if len(buffered) < self._machine.limits.reorder_buffer:
                buffered[write.prev_write_seq] = write
            return
        next_write: ForwardedWrite | None = write
        while next_write is not None:
            txn = SessionTxn(next_write.connection_id, next_write.prev_write_seq, next_write.op)
            self._propose(session_id, next_write.seq, txn)
            self._last_proposed[session_id] = (next_write.connection_id, next_write.seq)
            next_write = self._out_of_order.get(session_id, {}).pop(next_write.seq, None)

    # --- sessions

    def propose_connect(
        self, server: str, request: ForwardedConnect, committed_index: int, now: Nanos
    ) -> None:
        """Append a Raft log entry that connects a client to the server named `server`.

        The entry opens a new session, or moves the client's existing session to that server. A
        duplicate `request` is ignored. `committed_index` is the last committed entry that the
        server stores.

        The request is dropped if the server already awaits as many such entries as one round trip
        can replicate. The client then retries. Without a limit, the backlog could grow until every
        client gave up before its entry was applied. Each would then add another entry, and the
        backlog would never shrink. The limit is per server, so that a lagging server can catch up,
        and does not block the others.
        """
        key = (request.client, request.session, request.connection_id)
        if key in self._proposed_connects:
            return
        if request.session:
            self.touch_sessions((request.session,), now)

        backlog = self._connect_backlogs.setdefault(server, deque())
        while backlog and backlog[0] <= committed_index:
            backlog.popleft()
        limits = self._machine.limits
        if len(backlog) >= limits.append_window * limits.append_batch:
            return

        self._proposed_connects.add(key)
        if request.session:
            move = AttachSession(request.connection_id, server, request.incarnation)
            index = self._propose(request.session, 0, move)
        else:
            opening = OpenSession(request.timeout_ms, server, request.incarnation)
            index = self._propose(request.client, request.connection_id, opening)
        backlog.append(index)

    def touch_sessions(self, session_ids: Iterable[str], now: Nanos) -> None:
        """Record that the clients of these sessions are alive."""
        for session_id in session_ids:
            self._last_heard_at[session_id] = max(now, self._last_heard_at.get(session_id, 0))

    def reset_deadlines(self, now: Nanos) -> None:
        """Restart the timeout of every client session from `now`.

        The leader calls this method after it was paused, because it could not hear from clients
        during the pause.
        """
        self._started_at = now
        self._last_heard_at.clear()

    def on_clock_step_back(self, now: Nanos) -> None:
        """Keep the expiry of each silent session within its timeout from `now`."""
        self._started_at = min(self._started_at, now)
        for session_id, heard_at in self._last_heard_at.items():
            self._last_heard_at[session_id] = min(heard_at, now)

    def remove_session(self, session_id: str) -> None:
        """Forget a session that has ended."""
        self._last_heard_at.pop(session_id, None)
        self._expiring.discard(session_id)
        self._last_proposed.pop(session_id, None)
        self._out_of_order.pop(session_id, None)

    def expire_sessions(self, now: Nanos) -> None:
        """Propose the expiry of each session that has been silent for its timeout.

        A new leader does not know of earlier contacts, so it counts from its own start.
        """
        for session_id, session in self._machine.sessions.items():
            silence = now - self._last_heard_at.get(session_id, self._started_at)
            if silence > session.timeout_ms * MS and session_id not in self._expiring:
                self._expiring.add(session_id)
                self._propose(session_id, 0, ExpireSession())


class ZooKeeperServer(ReplicatedService):
    """One incarnation of a ZooKeeper server.

    Every `tick` nanoseconds, a follower reports its live sessions to the leader, and the leader
    expires silent ones.
    """

    machine: ZooKeeperStateMachine
    session_tracker_type: type[LeaderSessionTracker] = LeaderSessionTracker
    connection_type: type[ClientConnection] = ClientConnection

    def __init__(self, *args: Any, tick: Nanos, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.tick = tick
        self.watches = WatchManager()
        self.connections: dict[str, ClientConnection] = {}
        self.session_tracker: LeaderSessionTracker | None = None
        # Forwarded requests that wait for this leader's session tracker to be created.
        self._deferred: list[tuple[NodeId, ForwardedWrite | ForwardedConnect]] = []
        # By (session ID, or client ID for a new session; connection ID).
        self._pending_connects: dict[tuple[str, int], tuple[NodeId, ConnectRequest]] = {}
        # (session ID, request seq), by read index token.
        self._syncs_awaiting_index: dict[int, tuple[str, int]] = {}
        # The (read index, session ID) of confirmed syncs whose index is not yet applied.
        self._syncs_awaiting_apply: list[tuple[int, str]] = []
        self._recent_reports: deque[tuple[NodeId, Nanos]] = deque(maxlen=REMEMBERED_REPORTS)
        self._last_tick_at: Nanos = 0
        self._incarnation = 0
        self._handlers |= {
            ConnectRequest: self._on_connect_request,
            SessionRequest: self._on_request,
            SessionPing: self._on_ping,
            ForwardedWrite: self._on_forwarded,
            ForwardedConnect: self._on_forwarded,
            TouchSessions: self._on_touch_sessions,
            ServerStatusRequest: self._on_status_request,
            ExpiryRequest: self._on_expiry_request,
        }

    def start(self, records: Sequence[WalRecord], now: Nanos) -> Iterable[Effect]:
        """Recover the Raft log and snapshot from the persisted `records`, and start the timers.

        Client connections are not recovered. Clients reconnect to resume their sessions.
        """
        self._incarnation = now
        self._last_tick_at = now
        self.set_timer(SESSION_TIMER, self.tick)
        return super().start(records, now)

    def describe_state(self, keys: Sequence[Any]) -> Mapping[str, object]:
        """Summarize the server's state, with the data of each register or path in `keys`."""
        fields = {**super().describe_state(keys), "sessions": len(self.machine.sessions)}
        for key in keys:
            path = key if str(key).startswith("/") else register_path(key)
            # A key without a znode gets no field: it may name a lock or a queue, not a register.
            if znode := self.machine.tree.znodes.get(path):
                fields[f"key {key}"] = znode.data
        return fields

    # --- clients: sessions

    def _on_connect_request(self, source: NodeId, request: ConnectRequest) -> None:
        """Forward a connection request to the leader, unless it is rejected or a duplicate."""
        if not self._has_leader_contact(request.timeout_ms * MS):
            return
        connection = self._find_existing_connection(source, request)
        if connection is not None:
            if connection.connection_id == request.connection_id:
                self.send(source, connection.connect_response)
            return
        if request.session:
            reason = self._rejection_reason(request)
            if reason is not None:
                self.send(source, SessionRejected(request.connection_id, reason))
                return

        # Drop this client's earlier attempts. A key is (session or client, connection ID).
        session_or_client = request.session or source
        for key in [
            k
            for k in self._pending_connects
            if k[0] == session_or_client and k[1] < request.connection_id
        ]:
            del self._pending_connects[key]
        self._pending_connects[session_or_client, request.connection_id] = (source, request)
        self._forward_connect(source, request)

    def _find_existing_connection(
        self, source: NodeId, request: ConnectRequest
    ) -> ClientConnection | None:
        """Return the client connection that `request` asks for again, or a newer one.

        A result means that the request is a duplicate or is outdated. None means that the request
        is new.
        """
        if not request.session:
            for candidate in self.connections.values():
                if candidate.client == source and candidate.connection_id == request.connection_id:
                    return candidate
            return None
        connection = self.connections.get(request.session)
        if connection is not None and connection.connection_id >= request.connection_id:
            return connection
        return None

    def _rejection_reason(self, request: ConnectRequest) -> str | None:
        """Return why a client cannot resume its session on this server, or None if it can.

        "behind" means that this server has not yet applied everything that the client has seen.
        "expired" means that the session no longer exists.
        """
        if self.applied_position < max(request.last_seen_zxid, request.min_zxid):
            return "behind"
        return None if request.session in self.machine.sessions else "expired"

    def _forward_connect(self, source: NodeId, request: ConnectRequest) -> None:
        """Ask the leader to log the opening of a client's session, or its move to this server."""
        forwarded = ForwardedConnect(
            source, request.session, request.connection_id, request.timeout_ms, self._incarnation
        )
        self._send_to_leader(forwarded)

    def attach_session(self, source: NodeId, request: ConnectRequest, session: str) -> None:
        """Attach the client `source` to this server, under the session ID `session`.

        This creates its connection, confirms its `request`, and restores the watches listed there.
        """
        state = self.machine.sessions.get(session)
        last_write_seq = 0 if state is None else state.last_write_seq
        response = ConnectResponse(
            request.connection_id, session, self.applied_position, last_write_seq
        )
        timeout = request.timeout_ms * MS
        connection = self.connection_type(
            source, response, timeout, request, self.now, self.machine.limits
        )
        self.connections[session] = connection
        self.send(source, response)
        self.watches.remove_session(session)
        for watch in distinct_watches(request.watches, self.machine.tree.znodes):
            self.restore_watch(connection, watch, request.last_seen_zxid)

    def restore_watch(
        self, connection: ClientConnection, watch: WatchKey, last_seen_zxid: int
    ) -> None:
        """Restore a watch for a client that has just reconnected.

        `last_seen_zxid` is the highest zxid in a reply to the client. If the watched znode has
        changed since then, notify the client at once. Otherwise register the watch on this server.
        """
        event_kind = find_missed_event(
            watch, self.machine.tree.znodes.get(watch[1]), last_seen_zxid
        )
        if event_kind is None:
            self.watches.add(connection.session, watch)
        else:
            self.send_on_stream(
                connection, WatchNotification(event_kind, watch[1], self.applied_position)
            )

    def _detach_session(self, session: str) -> None:
        """Drop a session's connection and watches from this server."""
        self.connections.pop(session, None)
        self.watches.remove_session(session)

    def _drop_connection(self, connection: ClientConnection) -> None:
        """Detach a session, and tell its client to reconnect."""
        self._detach_session(connection.session)
        self.send(connection.client, SessionRejected(connection.connection_id, "moved"))

    def _on_status_request(self, source: NodeId, request: ServerStatusRequest) -> None:
        self.send(source, ServerStatus(self.raft.leader, self.applied_position))

    def _on_expiry_request(self, source: NodeId, request: ExpiryRequest) -> None:
        """On the leader, propose the expiry of a session, and report whether it is still open."""
        if self.session_tracker is None or self.applied_position < int(request.session, 16):
            return  # A deposed leader may never have heard of the session.
        is_open = request.session in self.machine.sessions
        if is_open:
            self.propose(request.session, 0, ExpireSession())
        self.send(source, ExpiryReply(request.session, is_open))

    def _has_leader_contact(self, timeout: Nanos) -> bool:
        """Return whether this server has had contact with a leader within `timeout`.

        Without this check, a partitioned server would serve stale state forever while its clients'
        sessions expire.
        """
        return self.now - self.raft.last_leader_contact(self.now) <= timeout

    # --- clients: requests

    def _on_request(self, source: NodeId, request: SessionRequest) -> None:
        """Queue a client's request, forward it if it is a write, and send any ready replies.

        A duplicate request triggers retransmission instead.
        """
        connection = self._touch_connection(source, request)
        if connection is None:
            return
        if request.seq < connection.next_seq:
            self._retransmit(connection)
            return
        enqueued = connection.enqueue(request)
        if enqueued:
            self._request_sync_indexes(connection, enqueued)
            self._forward_writes(connection)
            self._send_ready_replies(connection)

    def _on_ping(self, source: NodeId, ping: SessionPing) -> None:
        """Answer a client's heartbeat, and resend the messages that it has not acknowledged.

        There is no pong if this server has lost contact with the leader.
        """
        connection = self._touch_connection(source, ping)
        if connection is not None:
            # Without a pong, the client fails over to another server.
            if self._has_leader_contact(self.tick):
                self.send(source, SessionPong(ping.session, ping.connection_id))
            for item in connection.unacked_items():
                self.send(source, item)

    def _touch_connection(
        self, source: NodeId, message: SessionRequest | SessionPing
    ) -> ClientConnection | None:
        """Record the client's activity and return its connection, or None to drop the message.

        The message is dropped if it is for another connection or this server has lost the leader.
        """
        connection = self.connections.get(message.session)
        if connection is None or connection.connection_id != message.connection_id:
            if connection is None or connection.connection_id < message.connection_id:
                self.send(source, SessionRejected(message.connection_id, "moved"))
            return None
        if not self._has_leader_contact(connection.timeout):
            return None
        connection.record_activity(message, self.now)
        connection.acknowledge(message.stream_ack)
        return connection

    def _retransmit(self, connection: ClientConnection) -> None:
        """Resend a client's outstanding messages, because some may have been lost."""
        for item in connection.unacked_items():
            self.send(connection.client, item)
        self._request_sync_indexes(connection, connection.queue)
        self._forward_writes(connection, resend=True)

    def _forward_writes(self, connection: ClientConnection, *, resend: bool = False) -> None:
        """Send the leader a client's new queued writes or, with `resend`, all unapplied ones."""
        for write in connection.take_writes_to_forward(resend=resend):
            self._send_to_leader(write)

    def _request_sync_indexes(
        self, connection: ClientConnection, requests: Iterable[QueuedZkRequest]
    ) -> None:
        """Ask the leader for its commit position on behalf of each `sync` in `requests`.

        A `sync` is answered once this server has applied the log up to that position. Requests that
        already have a position are skipped.
        """
        for queued in requests:
            if isinstance(queued.request.body, Sync) and queued.sync_zxid is None:
                self._syncs_awaiting_index[self.request_read_index()] = (
                    connection.session,
                    queued.request.seq,
                )

    def _send_ready_replies(self, connection: ClientConnection) -> None:
        """Reply to queued requests in order, up to the first one that must wait."""
        queue = connection.queue
        has_answered_sync = False
        while queue:
            reply = self.make_reply(connection, queue[0])
            if reply is None:
                break
            has_answered_sync = has_answered_sync or queue[0].sync_zxid is not None
            queue.popleft()
            self.send_on_stream(connection, reply)
        if has_answered_sync:
            self._forward_writes(connection)

    def make_reply(
        self, connection: ClientConnection, queued: QueuedZkRequest
    ) -> SessionReply | None:
        """Return the reply to the session's oldest queued request, or None if it must wait."""
        request = queued.request
        if queued.is_write:
            applied = queued.applied or self._find_applied_write(connection, request.seq)
            if applied is None:
                return None
            return SessionReply(request.seq, applied.zxid, applied.result)
        if isinstance(request.body, Sync):
            if queued.sync_zxid is None or position_to_index(queued.sync_zxid) > self.last_applied:
                return None
            return SessionReply(
                request.seq, max(queued.sync_zxid, connection.max_zxid), ZkSuccess()
            )
        if type(request.body) is SetWatches:
            for watch in request.body.watches:
                self.restore_watch(connection, watch, request.body.last_seen_zxid)
            return SessionReply(request.seq, self.applied_position, ZkSuccess())
        result = self.machine.query(request.body)  # type: ignore[arg-type]
        if request.watch and isinstance(result, ZkSuccess):
            self.watches.add(connection.session, watch_for_query(request.body, result))
        return SessionReply(request.seq, self.applied_position, result)

    def _find_applied_write(self, connection: ClientConnection, seq: int) -> AppliedWrite | None:
        """Return the saved result of the client's write number `seq`, or None.

        Results are saved per session, so the write may have arrived on an earlier connection. None
        means that the write has not been applied, or that its result is no longer saved.
        """
        session = self.machine.sessions.get(connection.session)
        return None if session is None or seq > session.last_write_seq else session.find_write(seq)

    def send_on_stream(self, connection: ClientConnection, payload: StreamPayload) -> None:
        """Send a client a reply or notification, with in-order, reliable delivery."""
        self.send(connection.client, connection.append_to_stream(payload))

    # --- the leader

    def _send_to_leader(self, message: ForwardedWrite | ForwardedConnect) -> None:
        """Send `message` to the leader, which may be this node. Drop it if no leader is known."""
        if self.raft.is_active_leader:
            self._on_forwarded(self.node_id, message)
        elif self.raft.leader is not None:
            self.send(self.raft.leader, message)

    def _on_forwarded(self, source: NodeId, message: ForwardedWrite | ForwardedConnect) -> None:
        """Propose a forwarded write or connection request, if this node is the leader."""
        if not self.raft.is_active_leader:
            return
        if self.session_tracker is None:
            self._deferred.append((source, message))
        elif isinstance(message, ForwardedWrite):
            self.session_tracker.propose_write(message, self.now)
        else:
            committed_index = self.raft.committed_index_at(source)
            self.session_tracker.propose_connect(source, message, committed_index, self.now)

    def _on_touch_sessions(self, source: NodeId, message: TouchSessions) -> None:
        """On the leader, postpone the expiry of the sessions that a follower reports as alive."""
        if (source, message.sent_at) in self._recent_reports:
            return  # Late copies would keep the session of a dead client alive.
        self._recent_reports.append((source, message.sent_at))
        if self.session_tracker is not None:
            self.session_tracker.touch_sessions(message.sessions, self.now)

    # --- applied entries

    def on_applied(self, entry: RaftEntry[ZkCommand], result: AppliedWrite) -> None:
        """Notify this server's clients of the effects of an applied log entry.

        Watch events are sent first, then the reply to the request, and then any notice that a
        session has ended.
        """
        machine = self.machine
        command = entry.command
        if machine.changes:
            self.trigger_watches(machine.changes)
        if machine.ended_session is not None:
            self.watches.remove_session(machine.ended_session)
        if isinstance(command, SessionTxn):
            self._on_write_applied(entry, command, result)
        elif isinstance(command, OpenSession):
            self._on_session_opened(entry, command, result)
        elif isinstance(command, AttachSession):
            self._on_session_moved(entry, command, result)
        if machine.ended_session is not None:
            self._on_session_ended(machine.ended_session, isinstance(command, ExpireSession))

    def trigger_watches(self, changes: Iterable[tuple[str, str]]) -> None:
        """Notify the sessions that watch these `(kind, path)` changes."""
        for session, (kind, path) in self.watches.pop_triggered(changes):
            self.send_on_stream(
                self.connections[session], WatchNotification(kind, path, self.applied_position)
            )

    def _on_write_applied(
        self, entry: RaftEntry[ZkCommand], txn: SessionTxn, result: AppliedWrite
    ) -> None:
        """Reply to an applied write, if its client is connected to this server."""
        connection = self.connections.get(entry.client)
        if connection is None or connection.connection_id != txn.connection_id:
            return
        queued = connection.find_request(entry.seq)
        if queued is not None and queued.applied is None:
            queued.applied = result
            self._send_ready_replies(connection)

    def _on_session_opened(
        self, entry: RaftEntry[ZkCommand], command: OpenSession, result: AppliedWrite
    ) -> None:
        """Handle a committed log entry that opens a client session.

        The leader starts the session's timeout. The server that the client contacted completes the
        client's connection.
        """
        assert isinstance(result.result, ZkSuccess)
        session = result.result.value
        if self.session_tracker is not None:
            self.session_tracker.touch_sessions((session,), self.now)
        pending = self._pending_connects.pop((entry.client, entry.seq), None)
        if pending is not None and self._has_requested(command):
            self.attach_session(*pending, session)

    def _on_session_moved(
        self, entry: RaftEntry[ZkCommand], command: AttachSession, result: AppliedWrite
    ) -> None:
        """Handle an applied log entry that moves a session to another connection.

        The old server drops its connection. The new server attaches the client, or tells it that
        the session has expired.
        """
        session = entry.client
        pending = self._pending_connects.pop((session, command.connection_id), None)
        if result.result == SESSION_EXPIRED and pending is not None:
            client, _ = pending
            self.send(client, SessionRejected(command.connection_id, "expired"))
        if not isinstance(result.result, ZkSuccess):
            return
        connection = self.connections.get(session)
        if connection is not None and connection.connection_id < command.connection_id:
            if connection.is_third_party:
                self._drop_connection(connection)
            else:
                self._detach_session(session)
        if pending is not None and self._has_requested(command):
            self.attach_session(*pending, session)

    def _has_requested(self, command: OpenSession | AttachSession) -> bool:
        """Return whether this incarnation of the server asked the leader to log `command`.

        A restarted server applies its log again. If a late copy of a connection request could
        revive an old connection then, the client would not learn that its watches were lost.
        """
        return command.server == self.node_id and command.incarnation == self._incarnation

    def _on_session_ended(self, session: str, expired: bool) -> None:
        """Stop tracking a closed or expired session, and tell its client if it expired."""
        if self.session_tracker is not None:
            self.session_tracker.remove_session(session)
        connection = self.connections.get(session)
        if connection is not None:
            connection.is_ended = True  # Kept for a while, so that lost items can be resent.
            if expired:
                self.send_on_stream(connection, SessionExpiredNotice(self.applied_position))

    # --- ReplicatedService hooks

    def on_leader_change(self) -> None:
        """Resend pending connection requests, syncs and writes to the new leader."""
        self.session_tracker = None
        self._deferred = []
        self._syncs_awaiting_index.clear()
        for connection in list(self.connections.values()):
            if connection.is_third_party:
                self._drop_connection(connection)
        if self.raft.leader is None:
            return
        for source, request in self._pending_connects.values():
            self._forward_connect(source, request)
        for connection in self.connections.values():
            self._request_sync_indexes(connection, connection.queue)
            self._forward_writes(connection, resend=True)

    def on_read_index(self, token: int, position: int) -> None:
        """Handle the leader's answer to the client sync request that `token` identifies.

        `position` is the zxid that this server must have applied before it replies to the sync.
        """
        session, seq = self._syncs_awaiting_index.pop(token, ("", 0))
        connection = self.connections.get(session)
        queued = None if connection is None else connection.find_request(seq)
        if connection is None or queued is None or not isinstance(queued.request.body, Sync):
            return
        if queued.sync_zxid is None:
            queued.sync_zxid = position
        if position_to_index(queued.sync_zxid) <= self.last_applied:
            self._send_ready_replies(connection)
        else:
            self._syncs_awaiting_apply.append((position_to_index(queued.sync_zxid), session))

    def on_caught_up(self) -> None:
        """Do the work that waited for committed entries to be applied.

        A new leader starts to accept forwarded requests and expire sessions. Syncs whose read index
        is now applied get their replies.
        """
        raft = self.raft
        if (
            raft.is_active_leader
            and self.session_tracker is None
            and raft.log.term_at(self.last_applied) == raft.term
        ):
            self.session_tracker = self.session_tracker_type(self.machine, self.propose, self.now)
            deferred = self._deferred
            self._deferred = []
            for source, message in deferred:
                self._on_forwarded(source, message)
        if self._syncs_awaiting_apply:
            ready = [
                session
                for index, session in self._syncs_awaiting_apply
                if index <= self.last_applied
            ]
            if ready:
                self._syncs_awaiting_apply = [
                    (index, session)
                    for index, session in self._syncs_awaiting_apply
                    if index > self.last_applied
                ]
                for session in dict.fromkeys(ready):
                    if connection := self.connections.get(session):
                        self._send_ready_replies(connection)

    def on_snapshot_restored(self) -> None:
        """Drop all connections, because the watch events that the snapshot skipped are unknown.

        Clients reconnect with their last seen zxid, from which missed events are derived.
        """
        for connection in list(self.connections.values()):
            self._drop_connection(connection)

    def on_clock_step_back(self) -> None:
        """Count the silence of clients from now, or their sessions would outlive them."""
        self._last_tick_at = min(self._last_tick_at, self.now)
        for connection in self.connections.values():
            connection.last_heard_at = min(connection.last_heard_at, self.now)
        if self.session_tracker is not None:
            self.session_tracker.on_clock_step_back(self.now)

    def on_service_timer(self, name: str) -> None:
        """Do the periodic upkeep of client sessions, if `name` is the session timer.

        Every server drops its idle connections. A follower tells the leader which clients it has
        heard from. The leader expires the sessions of clients that have been silent for too long.
        """
        if name != SESSION_TIMER:
            return
        was_paused = self.now - self._last_tick_at > 2 * self.tick
        previous_tick_at = self._last_tick_at
        self._last_tick_at = self.now
        self.set_timer(SESSION_TIMER, self.tick)
        for connection in list(self.connections.values()):
            if self.now - connection.last_heard_at > 2 * connection.timeout:
                self._detach_session(connection.session)
        live_sessions = tuple(
            connection.session
            for connection in self.connections.values()
            if connection.last_heard_at >= previous_tick_at and not connection.is_ended
        )
        if self.session_tracker is not None:
            if was_paused:
                self.session_tracker.reset_deadlines(self.now)
            self.session_tracker.touch_sessions(live_sessions, self.now)
            self.session_tracker.expire_sessions(self.now)
        elif live_sessions and self.raft.leader is not None and not self.raft.is_active_leader:
            self.send(self.raft.leader, TouchSessions(live_sessions, self.now))


class WatchManager:
    """The watches registered at one server, indexed both by watch and by session."""

    def __init__(self) -> None:
        self._sessions_by_watch: dict[WatchKey, dict[str, None]] = {}
        self._watches_by_session: dict[str, dict[WatchKey, None]] = {}

    def add(self, session: str, watch: WatchKey) -> None:
        """Register a watch for a session. Registering it again has no effect."""
        self._sessions_by_watch.setdefault(watch, {})[session] = None
        self._watches_by_session.setdefault(session, {})[watch] = None

    def list_watches(self, session: str) -> tuple[WatchKey, ...]:
        """Return a session's watches, in the order of registration."""
        return tuple(self._watches_by_session.get(session, ()))

    def remove(self, session: str, watch: WatchKey) -> None:
        """Remove one watch of a session."""
        del self._watches_by_session[session][watch]
        sessions = self._sessions_by_watch[watch]
        del sessions[session]
        if not sessions:
            del self._sessions_by_watch[watch]

    def remove_session(self, session: str) -> None:
        """Remove all watches of a session."""
        for watch in self.list_watches(session):
            self.remove(session, watch)
        self._watches_by_session.pop(session, None)

    def pop_triggered(self, changes: Iterable[ZnodeChange]) -> Iterator[tuple[str, ZnodeChange]]:
        """Remove the watches that `changes` trigger, and yield each `(session, change)` once."""
        if not self._sessions_by_watch:
            return
        for change in changes:
            kind, path = change
            sessions: dict[str, None] = {}
            for watch_kind in WATCHES_BY_EVENT[kind]:
                sessions |= self._sessions_by_watch.pop((watch_kind, path), {})
            for session in sessions:
                for watch_kind in WATCHES_BY_EVENT[kind]:
                    self._watches_by_session[session].pop((watch_kind, path), None)
                yield session, change


def distinct_watches(watches: Iterable[WatchKey], znodes: Mapping[str, Znode]) -> list[WatchKey]:
    """Return `watches` without those that would report the same deletion twice.

    If a deleted znode has both a data watch and a child watch, the child watch is dropped.
    """
    watches = dict.fromkeys(watches)
    return [
        (kind, path)
        for kind, path in watches
        if not (kind == CHILD_WATCH and (DATA_WATCH, path) in watches and path not in znodes)
    ]


def find_missed_event(watch: WatchKey, znode: Znode | None, last_seen_zxid: int) -> str | None:
    """Return the kind of event that a watch missed after `last_seen_zxid`, or None.

    The event is inferred from the current `znode` (None if absent), because the server keeps no
    history of changes.
    """
    kind, _ = watch
    if kind == EXIST_WATCH:
        return None if znode is None else "created"
    if znode is None:
        return "deleted"
    if kind == CHILD_WATCH:
        return "child" if znode.pzxid > last_seen_zxid else None
    return "changed" if znode.mzxid > last_seen_zxid else None
