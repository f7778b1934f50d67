"""The rules for what a server sends on one connection of a session."""

from __future__ import annotations

from collections.abc import Iterable

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.message import position_to_index
from weaklink.systems.zookeeper.invariants import cite
from weaklink.systems.zookeeper.invariants.model import SESSION_ERRORS, ZooKeeperModel
from weaklink.systems.zookeeper.message import (
    CHILD_WATCH,
    DATA_WATCH,
    EXIST_WATCH,
    WRITE_TYPES,
    ConnectRequest,
    ConnectResponse,
    Exists,
    GetChildren,
    SessionReply,
    SessionRequest,
    WatchKey,
    WatchNotification,
    ZkFailure,
    ZkQuery,
    ZkSuccess,
)

# The guide, "Semantics of Watches".
TRIGGERED_WATCHES = {
    "created": (EXIST_WATCH,),
    "changed": (DATA_WATCH,),
    "deleted": (DATA_WATCH, CHILD_WATCH),
    "child": (CHILD_WATCH,),
}


def find_watch(request: SessionRequest, reply: SessionReply) -> WatchKey | None:
    """Return the watch that an answered request has set, if any."""
    query = request.body
    if not (request.watch and isinstance(query, ZkQuery) and isinstance(reply.result, ZkSuccess)):
        return None
    if isinstance(query, GetChildren):
        return CHILD_WATCH, query.path
    return EXIST_WATCH if reply.result.value is None else DATA_WATCH, query.path


class ConnectionRules:
    """Checks the replies and watch events of a connection, against the model at their zxid.

    Attributes:
        stream_seq: The number of the last stream item that has been checked.
        due_events: The `(kind, path)` of the triggered watches whose events have not been sent.
    """

    def __init__(
        self,
        node: NodeId,
        model: ZooKeeperModel,
        request: ConnectRequest,
        response: ConnectResponse,
    ) -> None:
        self.session_id = response.session
        self.connection_id = response.connection_id
        self.stream_seq = 0
        self.due_events: dict[tuple[str, str], None] = {}
        self._node = node
        self._model = model
        self._next_seq = request.next_seq
        self._seen_zxid = max(request.last_seen_zxid, request.min_zxid)
        self._watches: set[WatchKey] = set()
        self._check_attachment(request, response)
        for watch in request.watches:
            self._restore_watch(watch, request.last_seen_zxid)

    def _check_attachment(self, request: ConnectRequest, response: ConnectResponse) -> None:
        """Check that the server has what the client has seen (paper, 4.4), and has its session."""
        node = self._node
        self._check_freshness(response.zxid, "accepted the connection")
        session = self._model.sessions.get(self.session_id)
        if session is None or not session.is_open:
            problem = "is not open"
        elif session.server != node or (
            request.session and session.connection_id != self.connection_id
        ):
            problem = f"belongs to connection {session.connection_id} at {session.server}"
        else:
            return
        raise InvariantViolationError(
            f"{node} accepted connection {self.connection_id} of session {self.session_id}, which "
            f"according to its log {problem}",
            code="zookeeper-invalid-connection",
            node=node,
            steps=[
                cite.session_change(node, self.session_id, self._model.index + 1),
                cite.reconnection(node, self.session_id),
            ],
        )

    def _check_freshness(self, zxid: int, action: str) -> None:
        if zxid < self._seen_zxid:
            raise InvariantViolationError(
                f"{self._node} {action} of session {self.session_id} at zxid {format_zxid(zxid)}, "
                f"but the session has already seen zxid {format_zxid(self._seen_zxid)}",
                code="zookeeper-older-than-seen",
                node=self._node,
                steps=[
                    cite.seen_zxid(self.session_id, self._seen_zxid),
                    cite.reconnection(self._node, self.session_id),
                    cite.request(self._node, self.session_id, self._next_seq - 1),
                ],
            )

    # --- watches

    def _restore_watch(self, watch: WatchKey, last_seen_zxid: int) -> None:
        """Trigger a watch that missed a change while its client was away (guide, "Watches")."""
        kind, path = watch
        znode = self._model.znodes.get(path)
        if znode is None and kind != EXIST_WATCH:
            self.due_events["deleted", path] = None
        elif znode and kind == EXIST_WATCH:
            self.due_events["created", path] = None
        elif znode and kind == DATA_WATCH and znode.mzxid > last_seen_zxid:
            self.due_events["changed", path] = None
        elif znode and kind == CHILD_WATCH and znode.pzxid > last_seen_zxid:
            self.due_events["child", path] = None
        else:
            self._watches.add(watch)

    def on_changes(self, changes: Iterable[tuple[str, str]]) -> None:
        """Trigger the watches that the changes of a log entry concern."""
        if not self._watches:
            return
        for kind, path in changes:
            for watch_kind in TRIGGERED_WATCHES[kind]:
                if (watch_kind, path) in self._watches:
                    self._watches.remove((watch_kind, path))
                    self.due_events[kind, path] = None

    def check_event(self, event: WatchNotification) -> None:
        """Check that a change has triggered a watch, which fires only once (paper, 2.1)."""
        if (event.kind, event.path) not in self.due_events:
            due = [f"'{kind}'" for kind, path in self.due_events if path == event.path]
            problem = (
                f"the due event is {due[0]}" if due else "no such change has triggered a watch"
            )
            raise InvariantViolationError(
                f"{self._node} sent session {self.session_id} the event '{event.kind}' for "
                f"{event.path}, but {problem}",
                code="zookeeper-spurious-watch-event",
                node=self._node,
                steps=[*self._cite_watch(event.path), cite.event(self.session_id, event.path)],
            )
        del self.due_events[event.kind, event.path]
        self._seen_zxid = max(self._seen_zxid, event.zxid)

    def check_events_sent(self, moment: str) -> None:
        """Check that the client has been told of each change that it watches (paper, 2.3)."""
        for kind, path in self.due_events:
            raise InvariantViolationError(
                f"{self._node} had not sent session {self.session_id} the event '{kind}' for its "
                f"watch on {path} {moment}",
                code="zookeeper-watch-event-missed",
                node=self._node,
                steps=self._cite_watch(path),
            )

    def _cite_watch(self, path: str) -> list[CitedStep]:
        return [
            cite.watch(self.session_id, path),
            *self._model.cite_changes(path),
            cite.reconnection(self._node, self.session_id),
        ]

    # --- replies

    def check_reply(self, request: SessionRequest | None, reply: SessionReply) -> None:
        """Check a reply, which must be that to the session's oldest request (paper, 2.3)."""
        if request is None or reply.seq != self._next_seq:
            raise self._make_order_error(reply, "when request {} was next", self._next_seq)
        self._next_seq += 1
        self.check_events_sent(
            f"when it answered request {reply.seq} at zxid {format_zxid(reply.zxid)}"
        )
        if isinstance(request.body, WRITE_TYPES):
            self._check_write_reply(reply)
        else:
            self._check_freshness(reply.zxid, f"answered request {reply.seq}")
        if isinstance(request.body, ZkQuery):
            self._check_query_reply(request.body, reply)
            if watch := find_watch(request, reply):
                self._watches.add(watch)
        self._seen_zxid = max(self._seen_zxid, reply.zxid)

    def _check_write_reply(self, reply: SessionReply) -> None:
        result = reply.result
        executed = self._model.sessions[self.session_id].writes.get(reply.seq)
        if isinstance(result, ZkFailure) and result.error in SESSION_ERRORS:
            if executed is None or result.error == "OutOfOrder":  # That error promises nothing.
                return
        elif executed == (reply.zxid, isinstance(result, ZkSuccess)):
            return
        implied = "that the write was not executed"
        if executed:
            zxid, has_succeeded = executed
            outcome = "succeeded" if has_succeeded else "failed"
            implied = f"that the write {outcome} at zxid {format_zxid(zxid)}"
        steps = [cite.write(self._node, self.session_id, reply.seq)]
        raise self._make_content_error(reply, implied, steps)

    def _check_query_reply(self, query: ZkQuery, reply: SessionReply) -> None:
        session = self._model.sessions[self.session_id]
        # A client discards the reads that it sent before a write of an earlier connection.
        if (
            session.last_write_seq > reply.seq
            and session.last_write_connection_id == self.connection_id
        ):
            raise self._make_order_error(reply, "after its later write {}", session.last_write_seq)
        if position_to_index(reply.zxid) < self._model.index:
            return  # A read may be stale, and the model keeps no earlier states.

        znode = self._model.znodes.get(query.path)
        value = reply.result.value if isinstance(reply.result, ZkSuccess) else None
        if znode is None or value is None:
            is_correct = znode is None and value is None
        elif isinstance(query, Exists):
            is_correct = value.mzxid == znode.mzxid
        elif isinstance(query, GetChildren):
            names, _ = value
            is_correct = znode.children == set(names)
        else:
            _, stat = value
            is_correct = stat.mzxid == znode.mzxid
        if not is_correct:
            implied = f"that {query.path} does not exist"
            if znode:
                children = pluralize(len(znode.children), "child znode")
                implied = f"that {query.path} has mzxid {format_zxid(znode.mzxid)} and {children}"
            raise self._make_content_error(reply, implied, self._model.cite_changes(query.path))

    def _make_order_error(
        self, reply: SessionReply, template: str, other_seq: int
    ) -> InvariantViolationError:
        moment = template.format(other_seq)
        return InvariantViolationError(
            f"{self._node} answered request {reply.seq} of session {self.session_id} {moment}",
            code="zookeeper-reply-out-of-order",
            node=self._node,
            steps=[
                cite.request(self._node, self.session_id, seq) for seq in (reply.seq, other_seq)
            ],
        )

    def _make_content_error(
        self, reply: SessionReply, implied: str, steps: list[CitedStep]
    ) -> InvariantViolationError:
        return InvariantViolationError(
            f"{self._node} answered request {reply.seq} of session {self.session_id} with a wrong "
            f"result: at zxid {format_zxid(reply.zxid)}, its log implies {implied}",
            code="zookeeper-wrong-reply",
            node=self._node,
            steps=[cite.request(self._node, self.session_id, reply.seq), *steps],
        )
