"""The client of the bundled ZooKeeper, which turns operations into session requests.

Operations that are pinned to a node use a separate session at that node. A stale server can then be
queried regardless of what the client has seen at other servers.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Generator, Iterable
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import asdict, replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.clients.read_ops import READ_OPS
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, observation, ok
from weaklink.harness.interfaces.state_machine import (
    CompleteOp,
    Effect,
    Message,
    RecordObservation,
    Send,
    SetTimer,
)
from weaklink.systems.zookeeper.data_tree import write_size
from weaklink.systems.zookeeper.message import (
    ANY_VERSION,
    WATCHES_BY_EVENT,
    WRITE_TYPES,
    CheckVersion,
    Close,
    ConnectRequest,
    ConnectResponse,
    Create,
    Delete,
    Exists,
    GetChildren,
    GetData,
    Multi,
    SessionPing,
    SessionPong,
    SessionRejected,
    SessionReply,
    SessionRequest,
    SetData,
    StreamItem,
    StreamPayload,
    Sync,
    WatchKey,
    WatchNotification,
    ZkFailure,
    ZkQuery,
    ZkSuccess,
    ZkWrite,
    ZnodeStat,
    result_to_error,
    watch_for_query,
)

IDLE = "idle"
CONNECTING = "joining"
CONNECTED = "attached"
ZkRequestBody = ZkWrite | ZkQuery | Sync
QUERY_TYPES: dict[str, type[ZkQuery]] = {
    "exists": Exists,
    "getData": GetData,
    "getChildren": GetChildren,
}
MULTI_OP_TYPES: dict[str, Any] = {  # All except `check` are also standalone writes.
    "check": CheckVersion,
    "create": Create,
    "setData": SetData,
    "delete": Delete,
}
DEADLINE_TIMER = "limit"
# The client rejects larger requests without sending them.
MAX_REQUEST_BYTES = 8_000_000
LARGE_VALUE_BYTES = 1_000  # Above this, an extra round trip is better than sending a value twice.
ATTEMPTS_PER_OP = 4  # The reply timeout is the operation timeout divided by this.
ATTEMPTS_BEFORE_BACKOFF = 8  # Consecutive attempts to connect that get no response.

BodyAndWatch = tuple[ZkRequestBody, bool]  # A request, and whether it sets a watch.
ZkOpCoroutine = Generator[BodyAndWatch, SessionReply, Op]


class ZkClientTimeouts(Struct, frozen=True):
    """The timeouts of a client, in nanoseconds.

    `session` is the session timeout. After `reply` without a response, the client resends the
    request. After another such period, it moves the session to the next server.
    """

    session: Nanos
    reply: Nanos

    @property
    def tick_interval(self) -> Nanos:
        """The interval at which a session checks its timeouts, in nanoseconds."""
        return min(self.reply, self.session // 6)

    def get_backoff(self, *, has_session: bool) -> Nanos:
        """Return the time between attempts to connect after many have failed, in nanoseconds.

        Each attempt is a log entry, and supersedes the previous one. Without a backoff, clients
        whose attempts queue for longer than `reply` would keep the servers overloaded forever.
        Only a client that has a session must hurry, because that session would expire.
        """
        operation_timeout = ATTEMPTS_PER_OP * self.reply
        if not has_session:
            return operation_timeout
        return max(self.reply, min(operation_timeout, self.session // 3))


class OutgoingZkRequest:
    """A request to a server. `token` is None if it was canceled; `seq` is 0 until it is sent.

    `token` identifies the operation that gets the reply. `watch` makes a query set a watch.
    """

    __slots__ = ("body", "is_write", "prev_write_seq", "seq", "token", "watch")

    def __init__(self, token: int | None, body: ZkRequestBody, watch: bool) -> None:
        self.token = token
        self.body = body
        self.watch = watch
        self.is_write = isinstance(body, WRITE_TYPES)
        self.seq = self.prev_write_seq = 0


class SessionLink:
    """The client's side of a session: it opens the session, keeps it alive and fails over.

    The link starts at `server`, and stays there if it is `pinned`. After a session ends, the next
    request opens a new one. Requests are numbered and resent until they are answered. Server
    messages are processed in order, so a watch event precedes any later reply. The owner must call
    `tick` when the timer `timer_name` fires.
    """

    def __init__(
        self, client: ZkSessionClient, timer_name: str, server: NodeId, *, pinned: bool
    ) -> None:
        self.client = client
        self.server = server
        self.session = ""
        self.connection_id = 0
        self.state = IDLE
        self._timer_name = timer_name
        self._servers = client.servers
        self._timeouts = client.timeouts
        self._pinned = pinned
        self._is_timer_set = False
        self._rejections = 0  # Consecutive servers that were behind this session.
        self._last_heard_at: Nanos = 0
        self._last_sent_at: Nanos = 0
        self._connecting_since: Nanos = 0
        self._last_progress_at: Nanos = 0  # The last reply, or the start of the current wait.
        self._has_retried = False
        self._ping_count = 0
        self._unanswered_pings = self._unanswered_connects = 0
        self._reset_session()

    def _reset_session(self) -> None:
        """Clear all per-session state."""
        self.session = ""
        self.state = IDLE
        self.last_seen_zxid = self.min_zxid = 0
        self._seq = self._last_write_seq = 0
        self._seq_at_last_retry = 0
        self._unsent: deque[OutgoingZkRequest] = deque()
        self._outstanding: dict[int, OutgoingZkRequest] = {}
        self._watches: dict[WatchKey, None] = {}
        self._stream_seq = 0
        self._out_of_order: dict[int, StreamItem] = {}

    # --- the client's interface

    def submit(self, token: int, body: ZkRequestBody, watch: bool, now: Nanos) -> None:
        """Send a request to the server, or queue it until a ZooKeeper session is connected.

        A session is opened if there is none. `token` identifies the operation that gets the reply,
        and `watch` makes a query set a watch.
        """
        request = OutgoingZkRequest(token, body, watch)
        if self.state == CONNECTED:
            if not self._outstanding:
                self._last_progress_at = now
                self._has_retried = False
            self._assign_seq(request)
            self._send_request(request, now)
            return
        self._unsent.append(request)
        if self.state == IDLE:
            self._connect(now)

    def cancel(self, token: int) -> int:
        """Stop waiting for the request of the operation `token`; return its sequence number.

        The result is 0 if the request has not been sent. A request that was sent remains
        outstanding, because the server handles requests without gaps.
        """
        for request in self._unsent:
            if request.token == token:
                self._unsent.remove(request)
                return 0
        for request in self._outstanding.values():
            if request.token == token:
                request.token = None
                return request.seq
        return 0

    def abandon_session(self, error_code: str, *, fail_over: bool) -> None:
        """Give up the session without closing it on the server, and fail its requests.

        With `fail_over`, the next session starts at the next server, unless the link is pinned.
        """
        if fail_over and not self._pinned:
            self.server = self._next_server(self.server)
        self._end_session("closed", error_code)

    # --- requests

    def _assign_seq(self, request: OutgoingZkRequest) -> None:
        """Give `request` the session's next sequence number, and mark it as awaiting a reply.

        A write also records the number of the previous write, so that servers can detect a gap.
        """
        self._seq += 1
        request.seq = self._seq
        if request.is_write:
            request.prev_write_seq = self._last_write_seq
            self._last_write_seq = self._seq
        self._outstanding[request.seq] = request

    def _send_request(self, request: OutgoingZkRequest, now: Nanos) -> None:
        self._last_sent_at = now
        self._send_to_server(
            SessionRequest(
                self.session,
                self.connection_id,
                request.seq,
                request.prev_write_seq,
                self._stream_seq,
                request.body,
                request.watch,
            )
        )

    def _send_to_server(self, message: Message) -> None:
        self.client.effects.append(Send(self.server, message))

    # --- connecting

    def _connect(self, now: Nanos) -> None:
        """Open or reattach the session at the current server, with a new connection ID."""
        self._fail_unretryable_reads()
        self.state = CONNECTING
        self._connecting_since = now
        self.connection_id = self.client.next_connection_id()
        self._send_connect_request(now)
        if not self._is_timer_set:
            self._is_timer_set = True
            self.client.effects.append(SetTimer(self._timer_name, self._timeouts.tick_interval))

    def _send_connect_request(self, now: Nanos) -> None:
        """Ask the current server to open a ZooKeeper session, or to resume the existing one."""
        self._last_sent_at = now
        self._send_to_server(
            ConnectRequest(
                self.session,
                self.connection_id,
                self._timeouts.session // MS,
                self.last_seen_zxid,
                max(self.last_seen_zxid, self.min_zxid),
                next(iter(self._outstanding), self._seq + 1),
                tuple(self._watches),
            )
        )

    def _fail_unretryable_reads(self) -> None:
        """Fail the unanswered reads that cannot be safely resent after a reconnect.

        These are the reads that were sent before a write that is also unanswered. The write may
        already have been applied, so a resent read could wrongly see that later write.
        """
        last_write_seq = max(
            (request.seq for request in self._outstanding.values() if request.is_write), default=0
        )
        for request in self._outstanding.values():
            if request.seq < last_write_seq and not request.is_write:
                token = request.token
                request.token = None
                request.watch = False
                if token is not None:
                    self.client.on_request_lost(self, token, request.seq, "connection-lost")

    def _fail_over(self, now: Nanos) -> None:
        """Move the ZooKeeper session to the next server."""
        self.server = self._next_server(self.server)
        self._connect(now)

    def _next_server(self, node: NodeId) -> NodeId:
        return self._servers[(self._servers.index(node) + 1) % len(self._servers)]

    def _on_connect_response(self, response: ConnectResponse, now: Nanos) -> None:
        """Mark the session as connected, and send all queued and unanswered requests."""
        if self.state != CONNECTING:
            return
        event = "moved" if self.session else "opened"
        self.session = response.session
        self.state = CONNECTED
        self.min_zxid = max(self.min_zxid, response.zxid)
        self._stream_seq = 0
        self._out_of_order = {}
        self._last_heard_at = self._last_progress_at = now
        self._has_retried = False
        self._rejections = 0
        self._unanswered_pings = 0
        self._unanswered_connects = 0
        self._record_session_event(event, response.zxid)
        while self._unsent:
            self._assign_seq(self._unsent.popleft())
        for request in self._outstanding.values():
            self._send_request(request, now)

    def _on_connection_rejected(self, rejection: SessionRejected, now: Nanos) -> None:
        """Handle a server's refusal to accept this client's ZooKeeper session.

        If the session has expired, end it. If the session has moved to another server, reconnect.
        If the server is behind what the client has already seen, try the next server.
        """
        if rejection.reason == "expired":
            self._end_session("expired", "session-expired")
        elif rejection.reason == "moved" and self.state == CONNECTED:
            self._connect(now)
        elif rejection.reason == "behind" and self.state == CONNECTING and not self._pinned:
            self._rejections += 1
            if self._rejections < len(self._servers):
                self._fail_over(now)

    # --- the stream

    def receive(self, message: Any, now: Nanos) -> None:
        """Handle a message from the session's current server."""
        self._last_heard_at = now
        kind = type(message)
        if kind is StreamItem:
            self._on_stream_item(message, now)
        elif kind is ConnectResponse:
            self._on_connect_response(message, now)
        elif kind is SessionRejected:
            self._on_connection_rejected(message, now)
        elif kind is SessionPong:
            self._unanswered_pings = 0

    def _on_stream_item(self, item: StreamItem, now: Nanos) -> None:
        """Process the server's replies and notifications in order, buffering early arrivals."""
        if self.state != CONNECTED or item.stream_seq <= self._stream_seq:
            return
        if item.session != self.session:
            return  # A late copy of the connection request has opened a second session.
        self._out_of_order[item.stream_seq] = item
        connection_id = self.connection_id
        while self.connection_id == connection_id and self.state == CONNECTED:
            next_item = self._out_of_order.pop(self._stream_seq + 1, None)
            if next_item is None:
                return
            self._stream_seq += 1
            self._on_payload(next_item.payload, now)

    def _on_payload(self, payload: StreamPayload, now: Nanos) -> None:
        """Handle the server's next message: a reply, a watch event, or the session's expiry."""
        if isinstance(payload, SessionReply):
            self._on_reply(payload, now)
        elif isinstance(payload, WatchNotification):
            self._on_watch_notification(payload)
        else:
            self.last_seen_zxid = max(self.last_seen_zxid, payload.zxid)
            self._end_session("expired", "session-expired", payload.zxid)

    def _on_reply(self, reply: SessionReply, now: Nanos) -> None:
        """Pass a reply to the operation that awaits it, and record any watch that it set.

        The session ends if the request closed it, or if the server reports a lost write.
        """
        self.last_seen_zxid = max(self.last_seen_zxid, reply.zxid)
        self._last_progress_at = now
        self._has_retried = False
        request = self._outstanding.pop(reply.seq, None)
        if request is None:
            return
        result = reply.result
        if request.watch and isinstance(result, ZkSuccess):
            self._watches[watch_for_query(request.body, result)] = None
        if request.token is not None:
            self.client.on_reply(self, request.token, reply)
        if isinstance(request.body, Close) and isinstance(result, ZkSuccess):
            self._end_session("closed", "session-expired", reply.zxid)
        elif isinstance(result, ZkFailure) and result.error == "OutOfOrder":
            self.abandon_session("connection-lost", fail_over=False)

    def _on_watch_notification(self, event: WatchNotification) -> None:
        """Record a watch event in the history, and forget the one-time watches that it fired."""
        # Other events with this zxid may follow and be lost. The next server derives those from
        # `last_seen_zxid`, so only a reply, which follows all of them, may advance it.
        self.min_zxid = max(self.min_zxid, event.zxid)
        for kind in WATCHES_BY_EVENT[event.kind]:
            self._watches.pop((kind, event.path), None)
        line = observation(
            "watch",
            [event.kind, event.path],
            session=self.session,
            node=self.server,
            position=event.zxid,
        )
        self.client.effects.append(RecordObservation(line))

    def _record_session_event(self, event: str, zxid: int) -> None:
        """Record in the history that the session was opened, moved or ended, at `zxid`."""
        line = observation("session", event, session=self.session, node=self.server, position=zxid)
        self.client.effects.append(RecordObservation(line))

    def _end_session(self, event: str, error_code: str, zxid: int = 0) -> None:
        """End the ZooKeeper session, and fail its unanswered requests with `error_code`.

        `event`, such as "closed" or "expired", is recorded in the history. `zxid` is the log
        position at which the session ended, or 0 if that is unknown.
        """
        if self.session:
            self._record_session_event(event, max(zxid, self.last_seen_zxid, self.min_zxid))
        for request in (*self._outstanding.values(), *self._unsent):
            if request.token is not None:
                self.client.on_request_lost(self, request.token, request.seq, error_code)
        self._reset_session()

    # --- timeouts

    def tick(self, now: Nanos) -> None:
        """Check the timeouts, and resend, ping or fail over as needed."""
        if self.state == IDLE:
            self._is_timer_set = False
            return
        self.client.effects.append(SetTimer(self._timer_name, self._timeouts.tick_interval))
        if self.state == CONNECTING:
            wait = self._timeouts.reply
            if self._unanswered_connects >= ATTEMPTS_BEFORE_BACKOFF:
                wait = self._timeouts.get_backoff(has_session=bool(self.session))
            if now - self._last_sent_at >= wait:
                self._rejections = 0
                self._retry_connect(now)
        elif not self._pinned and now - self._last_heard_at >= self._timeouts.session * 2 // 3:
            self._fail_over(now)
        elif self._outstanding and now - self._last_progress_at >= self._timeouts.reply:
            self._retry_or_fail_over(now)
        elif self._unanswered_pings > 1 and not self._pinned:
            self._fail_over(now)
        elif now - self._last_sent_at >= (
            self._timeouts.reply if self._unanswered_pings else self._timeouts.session // 3
        ):
            self._send_ping(now)

    def _retry_connect(self, now: Nanos) -> None:
        """Try the next server or, if the link is pinned, the same one again.

        The leader logs each connection ID only once. A server that missed that entry, because it
        restarted or installed a snapshot, can therefore answer only a request with a new ID.
        """
        if not self._pinned:
            self._unanswered_connects += 1
            self._fail_over(now)
        elif now - self._connecting_since >= ATTEMPTS_PER_OP * self._timeouts.reply:
            self._connect(now)
        else:
            self._send_connect_request(now)

    def _retry_or_fail_over(self, now: Nanos) -> None:
        """Resend the oldest outstanding request, or fail over if it was already resent.

        If the last retry was answered, but requests from before it still wait, several were lost.
        All are then resent, because one for each timeout may be fewer than the client adds.
        """
        if self._has_retried and not self._pinned:
            self._fail_over(now)
            return
        requests = list(self._outstanding.values())
        if self._has_retried or requests[0].seq > self._seq_at_last_retry:
            del requests[1:]
        self._seq_at_last_retry = self._seq
        self._has_retried = True
        self._last_progress_at = now
        self._send_ping(now)
        for request in requests:
            self._send_request(request, now)

    def _send_ping(self, now: Nanos) -> None:
        self._last_sent_at = now
        self._unanswered_pings += 1
        self._ping_count += 1
        self._send_to_server(
            SessionPing(self.session, self.connection_id, self._stream_seq, self._ping_count)
        )


class PendingZkOp:
    """An operation in progress, with its session link and its coroutine."""

    __slots__ = ("coroutine", "link", "op")

    def __init__(self, op: Op, link: SessionLink, coroutine: ZkOpCoroutine) -> None:
        self.op = op
        self.link = link
        self.coroutine = coroutine


class ZkSessionClient:
    """A client state machine that runs operations over ZooKeeper sessions.

    With `sync_before_read`, each register read is preceded by a sync. `last_connection_id` must be
    at least the highest connection ID of any earlier client with the same name.
    """

    link_type: type[SessionLink] = SessionLink

    def __init__(
        self,
        home: NodeId,
        servers: tuple[NodeId, ...],
        timeout: Nanos,
        session_timeout: Nanos,
        *,
        sync_before_read: bool,
        last_connection_id: int = 0,
    ) -> None:
        self.effects: list[Effect] = []
        self.servers = servers
        self.timeouts = ZkClientTimeouts(session_timeout, timeout // ATTEMPTS_PER_OP)
        self._home = home
        self._timeout = timeout
        self._sync_before_read = sync_before_read
        self._existing_registers: set[str] = set()  # Paths. A register's znode is never deleted.
        self._last_connection_id = last_connection_id
        self._links: dict[str, SessionLink] = {}  # By timer name.
        self._pending_ops: dict[int, PendingZkOp] = {}  # By token.
        self._last_token = 0
        self._deadlines: deque[tuple[Nanos, int]] = deque()  # (deadline, token)
        self._is_deadline_timer_set = False
        self._now: Nanos = 0

    # --- the ClientStateMachine interface

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Start an operation. Several may run concurrently."""
        self._now = now
        self._last_token += 1
        token = self._last_token
        self._pending_ops[token] = PendingZkOp(op, self._link_for(op), self._run_op(op))
        self._deadlines.append((now + self._timeout, token))
        if not self._is_deadline_timer_set:
            self._is_deadline_timer_set = True
            self.effects.append(SetTimer(DEADLINE_TIMER, self._timeout))
        self._resume_op(token, None, now)
        return self._take_effects()

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Pass a server's message to the ZooKeeper session whose connection it belongs to."""
        if isinstance(message, (StreamItem, ConnectResponse, SessionRejected, SessionPong)):
            for link in self._links.values():
                if link.connection_id == message.connection_id and link.server == source:
                    self._now = now
                    link.receive(message, now)
        return self._take_effects()

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Handle a session's tick, or time out overdue operations."""
        self._now = now
        link = self._links.get(name)
        if link is not None:
            link.tick(now)
        elif name == DEADLINE_TIMER:
            self._time_out_ops(now)
        return self._take_effects()

    def _take_effects(self) -> list[Effect]:
        """Return the effects queued so far, such as messages to send, and clear the queue."""
        effects = self.effects
        self.effects = []
        return effects

    def _link_for(self, op: Op) -> SessionLink:
        """Return the session connection that `op` must use, creating it if necessary.

        Operations that are pinned to a node have one connection per node. All others share one.
        """
        node = None if op.node is UNSET else op.node
        timer_name = "session" if node is None else f"session at {node}"
        link = self._links.get(timer_name)
        if link is None:
            server = node or self._home
            pinned = node is not None
            link = self._links[timer_name] = self.link_type(self, timer_name, server, pinned=pinned)
        return link

    def next_connection_id(self) -> int:
        """Return a connection ID that is higher than all that this client has used."""
        self._last_connection_id += 1
        return self._last_connection_id

    # --- requests and replies

    def _resume_op(self, token: int, reply: SessionReply | None, now: Nanos) -> None:
        """Run the pending operation `token` until it sends its next request or completes.

        `reply` answers its previous request, or is None if the operation is just starting.
        """
        pending = self._pending_ops[token]
        try:
            body, watch = pending.coroutine.send(reply)  # type: ignore[arg-type]
        except StopIteration as stop:
            self._complete(token, self._add_reply_metadata(stop.value, pending.link, reply))
            return
        pending.link.submit(token, body, watch, now)

    def on_reply(self, link: SessionLink, token: int, reply: SessionReply) -> None:
        """Resume the pending operation `token` with the server's `reply`, received on `link`."""
        self._resume_op(token, reply, self._now)

    def on_request_lost(self, link: SessionLink, token: int, seq: int, error_code: str) -> None:
        """Complete the operation `token`, whose request will never be answered.

        A write that was sent is indeterminate (info); anything else fails. `seq` is the request's
        sequence number, or 0 if it was never sent.
        """
        op = self._pending_ops[token].op
        if op.f in READ_OPS:
            completion = fail(op, error_code)
        elif seq:
            completion = info(op, error_code, session=link.session, seq=seq, node=link.server)
        else:
            completion = fail(op, "unavailable")
        self._complete(token, completion)

    def _add_reply_metadata(self, op: Op, link: SessionLink, reply: SessionReply | None) -> Op:
        """Return `op` with the server, session ID, request number and zxid of `reply`, if any."""
        if reply is None:
            return op
        return replace(
            op, node=link.server, session=link.session, seq=reply.seq, position=reply.zxid
        )

    def _complete(self, token: int, op: Op) -> None:
        """Report `op` as the completion of the pending operation `token`."""
        del self._pending_ops[token]
        self.effects.append(CompleteOp(op))

    def _time_out_ops(self, now: Nanos) -> None:
        """Complete the operations whose deadline has passed.

        A read, or a write that was never sent, fails. A write that was sent has an indeterminate
        outcome. Its ZooKeeper session is then abandoned, because all later writes of the session
        depend on that write.
        """
        deadlines = self._deadlines  # (deadline, token) pairs, earliest first.
        while deadlines and deadlines[0][0] <= now:
            _, token = deadlines.popleft()
            pending = self._pending_ops.get(token)
            if pending is None:
                continue
            link = pending.link
            session = link.session
            seq = link.cancel(token)
            if pending.op.f in READ_OPS:
                self._complete(token, fail(pending.op, "timeout"))
            elif not seq:
                self._complete(
                    token, fail(pending.op, ["unavailable", "no server accepted a session"])
                )
            else:
                completion = info(pending.op, "timeout", session=session, seq=seq, node=link.server)
                self._complete(token, completion)
                link.abandon_session("connection-lost", fail_over=True)

        # Set the timer for the earliest operation that is still pending.
        while deadlines and deadlines[0][1] not in self._pending_ops:
            deadlines.popleft()
        self._is_deadline_timer_set = bool(deadlines)
        if deadlines:
            self.effects.append(SetTimer(DEADLINE_TIMER, deadlines[0][0] - now))

    # --- operations

    def _run_op(self, op: Op) -> ZkOpCoroutine:
        """Return the coroutine that executes `op` as a series of ZooKeeper requests."""
        if op.f == "read":
            return self._read_register(op)
        if op.f == "write":
            return self._write_register(op)
        if op.f == "cas":
            return self._cas_register(op)
        if op.f in QUERY_TYPES:
            return self._run_query(op)
        return self._run_write_or_sync(op)

    def _read_register(self, op: Op) -> ZkOpCoroutine:
        """Read the znode of the register `op.key`. A missing znode reads as None."""
        result = yield from self._get_register_data(op)
        return ok(op, result.value[0] if isinstance(result, ZkSuccess) else None)

    def _get_register_data(
        self, op: Op
    ) -> Generator[BodyAndWatch, SessionReply, ZkSuccess | ZkFailure]:
        """Fetch the register's znode, after a sync if `sync_before_read` is set."""
        if self._sync_before_read:
            yield Sync(), False
        reply = yield GetData(register_path(op.key)), False
        return reply.result

    def _write_register(self, op: Op) -> ZkOpCoroutine:
        """Set a register, creating its znode if needed; retry if another client creates it."""
        path = register_path(op.key)
        write = SetData(path, op.value, ANY_VERSION)
        if path not in self._existing_registers and write_size(write) > LARGE_VALUE_BYTES:
            # Even a write that fails is replicated with its value. So create the znode without
            # one, which reads like a missing znode. The loop below handles any failure.
            if (yield Exists(path), False).result == ZkSuccess():
                yield Create(path, None), False
            self._existing_registers.add(path)
        while True:
            result = (yield write, False).result
            if result == ZkFailure("NoNode"):
                result = (yield Create(path, op.value), False).result
            if isinstance(result, ZkSuccess):
                return ok(op, op.value)
            if result != ZkFailure("NodeExists"):
                return self._complete_failed_write(op, result)

    def _cas_register(self, op: Op) -> ZkOpCoroutine:
        """Compare and set a register: read its znode, then write it if its version is unchanged."""
        old, new = op.value
        path = register_path(op.key)
        read_result = yield from self._get_register_data(op)
        value, stat = read_result.value if isinstance(read_result, ZkSuccess) else (None, None)
        if value != old:
            if self._sync_before_read:
                return fail(op, "precondition-failed", observed=value)
            return fail(
                op,
                ["busy", "the value read differs from the expected one, but the read may be stale"],
            )
        if stat is None:
            write: SetData | Create = Create(path, new)
        else:
            write = SetData(path, new, _stat_to_dict(stat)["version"])
        result = (yield write, False).result
        if isinstance(result, ZkFailure):
            return self._complete_failed_write(op, result)
        return ok(op, op.value)

    def _run_query(self, op: Op) -> ZkOpCoroutine:
        """Execute an exists, getData or getChildren operation, which may set a watch."""
        path, watch = op.value if isinstance(op.value, (list, tuple)) else (op.value, False)
        result = (yield QUERY_TYPES[op.f](path), bool(watch)).result
        if isinstance(result, ZkFailure):
            return fail(op, result_to_error(result))
        return ok(op, _stat_to_dict(result.value))

    def _run_write_or_sync(self, op: Op) -> ZkOpCoroutine:
        """Execute a create, setData, delete, multi, close or sync operation."""
        write = None if op.f == "sync" else invocation_to_write(op.f, op.value)
        if write is not None and write_size(write) > MAX_REQUEST_BYTES:
            return fail(
                op, ["too-large", "the request exceeds the message size limit, and was not sent"]
            )
        reply = yield write or Sync(), False
        result = reply.result
        if isinstance(result, ZkFailure):
            return self._complete_failed_write(op, result)
        value = result.value
        if op.f == "multi":
            return ok(op, [_stat_to_dict(sub_result) for sub_result in value])
        return ok(op, _stat_to_dict(value))

    def _complete_failed_write(self, op: Op, result: ZkFailure) -> Op:
        """Return `op` completed with the error of a write that the server rejected.

        The write failed, unless the error is OutOfOrder, which leaves its outcome indeterminate
        (info).
        """
        error_code = result_to_error(result)
        if error_code in ("session-expired", "session-moved"):
            return fail(op, ["refused", error_code])
        return info(op, "connection-lost") if error_code == "out-of-order" else fail(op, error_code)


def _stat_to_dict(value: Any) -> Any:
    if isinstance(value, (list, tuple)):
        return [value[0], _stat_to_dict(value[1])]
    return asdict(value) if isinstance(value, ZnodeStat) else value


def register_path(key: Any) -> str:
    """Return the path of the znode that stores the register `key`.

    >>> register_path(3), register_path("x")
    ('/k3', '/kx')
    """
    return f"/k{key}"


def invocation_to_write(f: str, value: Any) -> ZkWrite:
    """Convert an operation's name `f` and its arguments (`value`) to a ZooKeeper write request.

    Raises:
        ValueError: If `f` is not the name of a write.

    >>> invocation_to_write("create", ["/a", 1, "e"])
    Create(path='/a', data=1, flags='e')
    """
    if f == "close":
        return Close()
    if f == "multi":
        return Multi(tuple(_decode_multi_op(*sub_op) for sub_op in value))
    write: ZkWrite = _decode_multi_op(f, *value)
    return write


def _decode_multi_op(f: str, *args: Any) -> Any:
    """Build the create, setData, delete or check request named `f` from its arguments."""
    if f not in MULTI_OP_TYPES:
        raise ValueError(f"{f!r} is not a ZooKeeper write operation")
    return MULTI_OP_TYPES[f](*args)
