"""The monitor of a ZooKeeper client."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Message, Send
from weaklink.systems.zookeeper.invariants import cite
from weaklink.systems.zookeeper.invariants.connection import TRIGGERED_WATCHES, find_watch
from weaklink.systems.zookeeper.message import (
    ConnectRequest,
    ConnectResponse,
    SessionReply,
    SessionRequest,
    StreamItem,
    StreamPayload,
    WatchKey,
    WatchNotification,
)


class _ClientSession:
    """What a session has received, in order, on the connections that it has used."""

    def __init__(self, connection_id: int) -> None:
        self.seen_zxid = 0
        self.reply_zxid = 0  # A reply follows all watch events up to its zxid. An event may not.
        self.watches: set[WatchKey] = set()
        self.use_connection(connection_id)

    def use_connection(self, connection_id: int) -> None:
        self.connection_id = connection_id
        self.is_connected = False
        self.requests: dict[int, SessionRequest] = {}
        self._stream_seq = 0
        self._early_items: dict[int, StreamPayload] = {}

    def receive(self, item: StreamItem) -> None:
        if not self.is_connected or item.stream_seq <= self._stream_seq:
            return
        self._early_items[item.stream_seq] = item.payload
        while payload := self._early_items.pop(self._stream_seq + 1, None):
            self._stream_seq += 1
            self.seen_zxid = max(self.seen_zxid, payload.zxid)
            if isinstance(payload, SessionReply):
                self.reply_zxid = max(self.reply_zxid, payload.zxid)
                request = self.requests.pop(payload.seq, None)
                if request and (watch := find_watch(request, payload)):
                    self.watches.add(watch)
            elif isinstance(payload, WatchNotification):
                self.watches -= {(kind, payload.path) for kind in TRIGGERED_WATCHES[payload.kind]}


class ZkClientMonitor:
    """Checks what a client tells the next server about its session; see `StepMonitor`.

    That server relies on it to serve nothing older than the session has seen (paper, 4.4), and to
    send the watch events that the session has missed (guide, "Watches").
    """

    def __init__(self, client: NodeId) -> None:
        self._client = client
        self._sessions: dict[str, _ClientSession] = {}

    def check_step(
        self, source: NodeId, message: Message, effects: Sequence[Effect], now: Nanos
    ) -> None:
        """Record a server's message, and check the connection requests among the effects."""
        if type(message) is StreamItem or type(message) is ConnectResponse:
            self._record_message(message)
        for effect in effects:
            if type(effect) is not Send:
                continue
            sent = effect.message
            if type(sent) is SessionRequest and sent.watch and sent.session in self._sessions:
                self._sessions[sent.session].requests[sent.seq] = sent
            elif type(sent) is ConnectRequest and sent.session in self._sessions:
                self._check_reconnection(effect, self._sessions[sent.session])

    def _record_message(self, message: StreamItem | ConnectResponse) -> None:
        if isinstance(message, ConnectResponse) and message.session not in self._sessions:
            self._sessions[message.session] = _ClientSession(message.connection_id)
        session = self._sessions.get(message.session)
        if session is None or session.connection_id != message.connection_id:
            return
        if isinstance(message, ConnectResponse):
            session.is_connected = True
        else:
            session.receive(message)

    def _check_reconnection(self, send: Send, session: _ClientSession) -> None:
        request: ConnectRequest = send.message
        session.use_connection(request.connection_id)
        required_zxid = max(request.min_zxid, request.last_seen_zxid)
        if required_zxid < session.seen_zxid:
            problem = (
                f"requires only zxid {format_zxid(required_zxid)}, "
                f"but has seen {format_zxid(session.seen_zxid)}"
            )
        elif request.last_seen_zxid != session.reply_zxid:
            problem = (
                f"asks for the watch events after zxid {format_zxid(request.last_seen_zxid)}, "
                f"but its last reply had zxid {format_zxid(session.reply_zxid)}"
            )
        elif set(request.watches) != session.watches:
            problem = f"lists the watches {sorted(request.watches)}, not {sorted(session.watches)}"
        else:
            return
        raise InvariantViolationError(
            f"{self._client} resumes session {request.session}, and {problem}",
            code="zookeeper-invalid-reconnection",
            node=self._client,
            effect=send,
            steps=[
                cite.seen_zxid(request.session, session.seen_zxid),
                cite.seen_zxid(request.session, session.reply_zxid),
                *(
                    cite.watch(request.session, path)
                    for _, path in sorted(session.watches ^ set(request.watches))
                ),
            ],
        )
