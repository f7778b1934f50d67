"""Planted variants of the ZooKeeper-like service: bugs to be found, and harmless differences.

Each is the plain system with a class of its servers, its state machine or its clients replaced by a
subclass that does one thing otherwise.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any

from msgspec.structs import replace

from bench.bugs.inject import (
    SystemPatch,
    harmless_variant,
    make_subclass,
    patch_node,
    patch_state_machine,
    safety_bug,
)
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.workload import SeededVariant, copy_with
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.message import RaftEntry
from weaklink.systems.zookeeper.client import SessionLink
from weaklink.systems.zookeeper.data_tree import DataTree, MultiOp, Znode, ZnodeChange, split_path
from weaklink.systems.zookeeper.message import (
    AttachSession,
    Close,
    ConnectRequest,
    Create,
    ForwardedWrite,
    SessionReply,
    SessionTxn,
    SetData,
    Sync,
    WatchKey,
    WatchNotification,
    ZkSuccess,
    format_session_id,
)
from weaklink.systems.zookeeper.server import (
    ClientConnection,
    LeaderSessionTracker,
    QueuedZkRequest,
    ZooKeeperServer,
)
from weaklink.systems.zookeeper.state_machine import (
    AppliedWrite,
    ReplicatedSession,
    ZooKeeperStateMachine,
)


def _patch_tree(tree_class: type[DataTree]) -> SystemPatch:
    """Replaces the tree of a service's servers."""
    return patch_state_machine(
        make_subclass("PlantedMachine", (ZooKeeperStateMachine,), tree_type=tree_class)
    )


def patch_client_link(link_class: type[SessionLink]) -> SystemPatch:
    """Replaces the links of a service's clients."""

    def patch(system: Any) -> Any:
        return copy_with(
            system,
            client_type=make_subclass("PlantedClient", (system.client_type,), link_type=link_class),
        )

    return patch


# --- bugs: the order of a session's requests


class ReadPassesWrite(ZooKeeperServer):
    """Answers a read at once, though a write of its session before it is not applied."""

    def _send_ready_replies(self, connection: ClientConnection) -> None:
        super()._send_ready_replies(connection)
        reads = [
            w for w in connection.queue if not w.is_write and not isinstance(w.request.body, Sync)
        ]
        for pending in reads:
            if pending.applied is None:
                reply = self.make_reply(connection, pending)
                assert reply is not None
                pending.applied = AppliedWrite(reply.seq, reply.zxid, reply.result)
                self.send_on_stream(connection, reply)

    def make_reply(
        self, connection: ClientConnection, queued: QueuedZkRequest
    ) -> SessionReply | None:
        """Answer again when its turn comes a request that was answered early; the client ignores
        the second answer."""
        if not queued.is_write and queued.applied is not None:
            result = queued.applied
            return SessionReply(result.seq, result.zxid, result.result)
        return super().make_reply(connection, queued)


class IgnoresLostWrite(ZooKeeperStateMachine):
    """Carries out a session's write though the write before it was lost."""

    def _apply_txn(
        self, session_id: str, seq: int, txn: SessionTxn, zxid: int, time_ms: int
    ) -> AppliedWrite:
        session = self.sessions.get(session_id)
        if session is not None and seq > session.last_write_seq:
            txn = replace(txn, prev_write_seq=session.last_write_seq)
        return super()._apply_txn(session_id, seq, txn, zxid, time_ms)


class ProposesOutOfOrder(LeaderSessionTracker):
    """Proposes writes as they come, and forgets now and then (every eighth) one that came: its
    server will send it again."""

    _write_count = 0

    def propose_write(self, write: ForwardedWrite, now: Nanos) -> None:
        """Propose the write whatever came before it."""
        session = self._machine.sessions.get(write.session)
        if session is None or write.connection_id < session.connection_id:
            return
        self.touch_sessions((write.session,), now)
        attach, last_seq = self._last_proposed.get(write.session, (0, 0))
        if attach == write.connection_id and write.seq <= last_seq:
            return
        self._write_count += 1
        if self._write_count % 8 == 0 and not isinstance(write.op, Create):
            return
        txn = SessionTxn(write.connection_id, write.prev_write_seq, write.op)
        self._propose(write.session, write.seq, txn)
        self._last_proposed[write.session] = (write.connection_id, write.seq)


# --- bugs: sync and moves


class SyncLocal(ZooKeeperServer):
    """Answers a sync with what it has applied itself, without asking the leader."""

    def make_reply(
        self, connection: ClientConnection, queued: QueuedZkRequest
    ) -> SessionReply | None:
        """Answer a sync from the server's own state, as if that were the newest."""
        if isinstance(queued.request.body, Sync):
            return SessionReply(
                queued.request.seq, max(self.applied_position, connection.max_zxid), ZkSuccess()
            )
        return super().make_reply(connection, queued)


class AcceptsNewerSession(ZooKeeperServer):
    """Takes a session in although its client has seen what this server has not applied. It answers
    from its state as it is when the session is in the log, which it has not waited for."""

    def _rejection_reason(self, request: ConnectRequest) -> str | None:
        return None

    def _on_connect_request(self, source: NodeId, request: ConnectRequest) -> None:
        if not request.session or request.session not in self.machine.sessions:
            super()._on_connect_request(source, request)
            return
        connection = self.connections.get(request.session)
        if connection is None or connection.connection_id < request.connection_id:
            self._forward_connect(source, request)
            self.attach_session(source, request, request.session)


class ProposesUnfenced(LeaderSessionTracker):
    """Proposes writes that come through a server that the session has left."""

    def propose_write(self, write: ForwardedWrite, now: Nanos) -> None:
        """Propose such a write unchanged."""
        session = self._machine.sessions.get(write.session)
        if session is None or write.connection_id >= session.connection_id:
            super().propose_write(write, now)
            return
        self._propose(
            write.session,
            write.seq,
            SessionTxn(write.connection_id, write.prev_write_seq, write.op),
        )


class AppliesUnfenced(ZooKeeperStateMachine):
    """Carries out writes that come through a server that the session has left, though its new
    server may have had them done before."""

    def _apply_txn(
        self, session_id: str, seq: int, txn: SessionTxn, zxid: int, time_ms: int
    ) -> AppliedWrite:
        session = self.sessions.get(session_id)
        if (
            session is None
            or txn.connection_id >= session.connection_id
            or isinstance(txn.op, Close)
        ):
            return super()._apply_txn(session_id, seq, txn, zxid, time_ms)
        return AppliedWrite(seq, zxid, self.apply_write(txn.op, zxid, time_ms, session_id))


# --- bugs: watches


class WatchAfterReply(ZooKeeperServer):
    """Sends events at its next look at the time, and not before the answers that follow."""

    def trigger_watches(self, changes: Iterable[ZnodeChange]) -> None:
        """Keep the events back."""
        fired = list(self.watches.pop_triggered(changes))
        self._delayed_events = [
            *getattr(self, "_delayed_events", []),
            *((*event, self.applied_position) for event in fired),
        ]

    def on_service_timer(self, name: str) -> None:
        """Send the events that were kept back."""
        super().on_service_timer(name)
        delayed, self._delayed_events = getattr(self, "_delayed_events", []), []
        for session, (kind, path), position in delayed:
            connection = self.connections.get(session)
            if connection is not None:
                self.send_on_stream(connection, WatchNotification(kind, path, position))


class WatchLostOnMove(ZooKeeperServer):
    """Sets the watches of a session that comes again, and fires none that were missed."""

    def restore_watch(
        self, connection: ClientConnection, watch: WatchKey, last_seen_zxid: int
    ) -> None:
        """Do not look at what has changed meanwhile."""
        self.watches.add(connection.session, watch)


class WatchTwice(ZooKeeperServer):
    """Leaves a watch set after it has fired."""

    def trigger_watches(self, changes: Iterable[ZnodeChange]) -> None:
        """Set each watch again as soon as it has fired."""
        for session, (kind, path) in list(self.watches.pop_triggered(changes)):
            self.send_on_stream(
                self.connections[session], WatchNotification(kind, path, self.applied_position)
            )
            if kind != "deleted":
                self.watches.add(session, ("child" if kind == "child" else "data", path))


class WatchOfWrongKind(ZooKeeperServer):
    """Says of a znode that it was changed when it was deleted."""

    def trigger_watches(self, changes: Iterable[ZnodeChange]) -> None:
        """Fire as usual; `say` changes the kind."""
        super().trigger_watches([("deleted" if k == "deleted" else k, p) for k, p in changes])

    def send_on_stream(self, connection: ClientConnection, payload: Any) -> None:
        """Report every deletion as a change."""
        if isinstance(payload, WatchNotification) and payload.kind == "deleted":
            payload = replace(payload, kind="changed")
        super().send_on_stream(connection, payload)


# --- bugs: sessions and ephemerals


class EphemeralLeak(ZooKeeperStateMachine):
    """Closes a session and leaves its ephemerals."""

    def _end_session(self, session_id: str, zxid: int) -> None:
        self.ended_session = session_id
        self._put_session(session_id, None)


class ExpiryByFollower(ZooKeeperServer):
    """Deletes the ephemerals of a session whose client it has not heard itself for the timeout, in
    its own tree, by its own clock."""

    def on_service_timer(self, name: str) -> None:
        """Expire sessions by this server's own clock."""
        super().on_service_timer(name)
        last_heard = {
            session: connection.last_heard_at for session, connection in self.connections.items()
        }
        for session in last_heard:
            state = self.machine.sessions.get(session)
            if state is not None and self.now - last_heard[session] > state.timeout_ms * MS:
                self.machine.tree.delete_ephemerals(session, self.applied_position)


class ExpiresEarly(LeaderSessionTracker):
    """Takes what it has heard itself for all there is: what other servers have heard counts for
    nothing."""

    def expire_sessions(self, now: Nanos) -> None:
        """Expire sessions by the time of the last write."""
        super().expire_sessions(now)

    def touch_sessions(self, session_ids: Iterable[str], now: Nanos) -> None:
        """Note only sessions that are heard of for the first time."""
        for name in session_ids:
            self._last_heard_at.setdefault(name, now)


class TimeoutShortened(ZooKeeperStateMachine):
    """Agrees on another timeout with a client that comes again, and does not tell it."""

    def _attach_session(
        self, session_id: str, session: ReplicatedSession, command: AttachSession
    ) -> Any:
        result = super()._attach_session(session_id, session, command)
        current = self.sessions[session_id]
        timeout_ms = max(100, current.timeout_ms // 4)
        self._put_session(
            session_id,
            ReplicatedSession(
                timeout_ms,
                current.server,
                current.connection_id,
                current.last_write_seq,
                current.recent_writes,
            ),
        )
        return result


class ProposesForExpiredSession(LeaderSessionTracker):
    """Proposes the writes of sessions that are over."""

    def propose_write(self, write: ForwardedWrite, now: Nanos) -> None:
        """Propose such a write unchanged."""
        if write.session in self._machine.sessions:
            super().propose_write(write, now)
            return
        self._propose(
            write.session,
            write.seq,
            SessionTxn(write.connection_id, write.prev_write_seq, write.op),
        )


class AppliesForExpiredSession(ZooKeeperStateMachine):
    """Does the writes of sessions that are over."""

    def _apply_txn_without_session(
        self, session_id: str, txn: SessionTxn, zxid: int, time_ms: int
    ) -> Any:
        if isinstance(txn.op, Close):
            return super()._apply_txn_without_session(session_id, txn, zxid, time_ms)
        return self.apply_write(txn.op, zxid, time_ms, session_id)


# --- bugs: the state machine


class StampsWithLocalClock(ZooKeeperServer):
    """Stamps znodes with the server's own time when it applies them."""

    def _apply_entry(self, entry: Any = None) -> None:
        self.machine.local = self.now // MS  # type: ignore[attr-defined]
        super()._apply_entry(entry)


class LocalClockStateMachine(ZooKeeperStateMachine):
    """The state machine of LocalClock."""

    local = 0

    def apply_write(self, op: Any, zxid: int, time_ms: int, session_id: str) -> Any:
        """Ignore the entry's time."""
        return super().apply_write(op, zxid, self.local, session_id)


class ZxidReuse(ZooKeeperStateMachine):
    """Counts zxids from 1 again under a new leader, whose epoch is not raised."""

    _term = _term_base_index = 0

    def apply(self, entry: RaftEntry[Any], zxid: int) -> AppliedWrite:
        """Use the first epoch for every entry."""
        index = zxid & 0xFFFFFFFF
        if entry.term != self._term:
            self._term, self._term_base_index = entry.term, index - 1
        return super().apply(entry, 1 << 32 | (index - self._term_base_index))


class SequenceReuse(DataTree):
    """Numbers a sequential znode by how many children there are."""

    def resolve_create_path(self, op: Create, parent: Znode) -> str:
        """Give out a number again after its znode was deleted."""
        if "s" not in op.flags:
            return op.path
        parent_path, _ = split_path(op.path)
        number = len(self.children.get(parent_path, ()))
        while f"{op.path}{number:010d}" in self.znodes:
            number += 1
        return f"{op.path}{number:010d}"


class PartialMulti(DataTree):
    """Leaves what a multi did before one of its operations was refused."""

    def _roll_back(self) -> None:
        self._undo_log = None


class TornMulti(DataTree):
    """Gives each operation of a successful multi a zxid of its own."""

    def _apply_op(self, op: MultiOp, zxid: int, time_ms: int, owner: str) -> Any:
        if self._undo_log is not None:
            zxid += len(self._undo_log) << 8
        return super()._apply_op(op, zxid, time_ms, owner)


class NoVersionCheck(DataTree):
    """Does not compare versions where they are 0."""

    def _apply_op(self, op: MultiOp, zxid: int, time_ms: int, owner: str) -> Any:
        if isinstance(op, SetData) and op.version == 0:
            op = SetData(op.path, op.data)
        return super()._apply_op(op, zxid, time_ms, owner)


class SnapshotDropsSessions(ZooKeeperStateMachine):
    """A snapshot without what was answered to sessions: a write that is in the log twice is done
    twice after it."""

    def restore(self, chunks: Iterable[bytes]) -> None:
        """The sessions are there, and know of no write."""
        super().restore(chunks)
        for name, session in list(self.sessions.items()):
            self._put_session(
                name, ReplicatedSession(session.timeout_ms, session.server, session.connection_id)
            )


class SnapshotDropsOwners(ZooKeeperStateMachine):
    """A snapshot without which ephemerals are whose: they outlive their sessions after it."""

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Load the state without the owners of znodes."""
        super().restore(chunks)
        for paths in self.tree.ephemerals.values():
            paths.clear()


# --- harmless differences


class TicksOften(ZooKeeperServer):
    """Tells the leader five times as often whom it has heard."""

    def __init__(self, *args: Any, tick: Nanos, **kwargs: Any) -> None:
        super().__init__(*args, tick=tick // 5, **kwargs)

    def _has_leader_contact(self, timeout: Nanos) -> bool:
        return super()._has_leader_contact(max(timeout, 5 * self.tick))


class ForwardsOneWriteAtATime(ClientConnection):
    """Forwards a session's next write only when the write before it is done."""

    def take_writes_to_forward(self, *, resend: bool = False) -> Iterable[ForwardedWrite]:
        """The first write only."""
        for forward in super().take_writes_to_forward(resend=True):
            return [forward]
        return []


class SendsRequestsTwice(SessionLink):
    """Sends every request twice."""

    def _send_request(self, request: Any, now: Nanos) -> None:
        super()._send_request(request, now)
        super()._send_request(request, now)


class HoldsWritesBehindReads(ClientConnection):
    """Keeps writes back that are behind a read, as behind a sync: no read may see them."""

    def take_writes_to_forward(self, *, resend: bool = False) -> Iterable[ForwardedWrite]:
        """The writes before the first read."""
        first_read_seq = next((w.request.seq for w in self.queue if not w.is_write), None)
        for forward in super().take_writes_to_forward(resend=resend):
            if first_read_seq is None or forward.seq < first_read_seq:
                yield forward
            else:
                pending = self.find_request(forward.seq)
                assert pending is not None
                pending.is_forwarded = False


class SyncsEverything(ZooKeeperServer):
    """Answers a read only when the leader has confirmed that it is not old."""

    def _request_sync_indexes(
        self, connection: ClientConnection, requests: Iterable[QueuedZkRequest]
    ) -> None:
        for pending in requests:
            if not pending.is_write and pending.sync_zxid is None:
                self._syncs_awaiting_index[self.request_read_index()] = (
                    connection.session,
                    pending.request.seq,
                )

    def on_read_index(self, token: int, position: int) -> None:
        """Take the index for reads as well as for syncs."""
        session, seq = self._syncs_awaiting_index.get(token, ("", 0))
        connection = self.connections.get(session)
        pending = None if connection is None else connection.find_request(seq)
        if connection is None or pending is None or isinstance(pending.request.body, Sync):
            super().on_read_index(token, position)
            return
        del self._syncs_awaiting_index[token]
        pending.sync_zxid = position
        self._syncs_awaiting_apply.append((position & 0xFFFFFFFF, session))

    def make_reply(
        self, connection: ClientConnection, queued: QueuedZkRequest
    ) -> SessionReply | None:
        """Answer as soon as the state is known to be fresh."""
        if not queued.is_write and queued.sync_zxid is None:
            return None
        if not queued.is_write and queued.sync_zxid & 0xFFFFFFFF > self.last_applied:  # type: ignore[operator]
            return None
        return super().make_reply(connection, queued)


class LogsExtraField(ZooKeeperStateMachine):
    """Remembers fewer results than it may: exactly those that a client can still ask for."""

    def describe_entry(
        self, entry: RaftEntry[Any], position: int, result: AppliedWrite
    ) -> dict[str, Any]:
        """The usual line of the dump, with the position once more."""
        return {
            **super().describe_entry(entry, position, result),
            "zxid": format_session_id(position),
        }


def _patch_snapshot_interval(interval: int) -> SystemPatch:
    """Takes a snapshot after every so many entries."""

    def patch(system: Any) -> Any:
        retention = replace(system.retention, snapshot_every=interval, keep_log=True)
        return copy_with(system, retention=retention)

    return patch


GUARANTEE_PLAN = "zookeeper-guarantee"
SESSIONS_PLAN = "zookeeper-sessions"
MOVES_PLAN = "zookeeper-moves"
PIPELINE_PLAN = "zookeeper-pipeline"
WATCHES_PLAN = "zookeeper-watches"
MULTI_PLAN = "zookeeper-multi"
SNAPSHOTS_PLAN = "zookeeper-snapshots"
ALL_PLANS = (
    GUARANTEE_PLAN,
    SESSIONS_PLAN,
    MOVES_PLAN,
    PIPELINE_PLAN,
    WATCHES_PLAN,
    MULTI_PLAN,
    SNAPSHOTS_PLAN,
)


_zookeeper_bug = partial(safety_bug, caught_by="zookeeper")


def _harmless_in_all_plans(description: str, patch: SystemPatch) -> SeededVariant:
    return harmless_variant(description, patch, *ALL_PLANS)


VARIANTS: dict[str, SeededVariant] = {
    "read-passes-own-write": _zookeeper_bug(
        "a read does not wait for its session's writes before it",
        patch_node(ReadPassesWrite),
        PIPELINE_PLAN,
    ),
    "lost-pipelined-write": _zookeeper_bug(
        "the leader loses a write and proposes the later ones of its session; the log takes them",
        lambda system: patch_node(session_tracker_type=ProposesOutOfOrder)(
            patch_state_machine(IgnoresLostWrite)(system)
        ),
        PIPELINE_PLAN,
    ),
    "sync-local": _zookeeper_bug(
        "a sync is answered without asking the leader", patch_node(SyncLocal), GUARANTEE_PLAN
    ),
    "session-moves-back": _zookeeper_bug(
        "a server takes a session that has seen a later state",
        patch_node(AcceptsNewerSession),
        MOVES_PLAN,
    ),
    "old-server-not-fenced": _zookeeper_bug(
        "a write by a server that its session has left is done, be it done already",
        lambda system: patch_node(session_tracker_type=ProposesUnfenced)(
            patch_state_machine(AppliesUnfenced)(system)
        ),
        MOVES_PLAN,
    ),
    "watch-after-reply": _zookeeper_bug(
        "events come after answers from newer states", patch_node(WatchAfterReply), WATCHES_PLAN
    ),
    "watch-lost-on-move": _zookeeper_bug(
        "what a session's watches missed while it moved is never told",
        patch_node(WatchLostOnMove),
        WATCHES_PLAN,
    ),
    "watch-twice": _zookeeper_bug(
        "a watch fires again and again", patch_node(WatchTwice), WATCHES_PLAN
    ),
    "watch-wrong-event": _zookeeper_bug(
        "a deletion is told as a change", patch_node(WatchOfWrongKind), WATCHES_PLAN
    ),
    "ephemeral-leak": _zookeeper_bug(
        "ephemerals outlive their session", patch_state_machine(EphemeralLeak), SESSIONS_PLAN
    ),
    "expiry-by-follower": _zookeeper_bug(
        "a server deletes ephemerals by its own clock, in its own tree",
        patch_node(ExpiryByFollower),
        SESSIONS_PLAN,
        caught_by="invariants",
    ),
    "expired-session-writes": _zookeeper_bug(
        "writes of a session that is over are done",
        lambda system: patch_node(session_tracker_type=ProposesForExpiredSession)(
            patch_state_machine(AppliesForExpiredSession)(system)
        ),
        SESSIONS_PLAN,
    ),
    "local-clock-at-apply": _zookeeper_bug(
        "times are those at which each server applied the write",
        lambda system: patch_node(StampsWithLocalClock)(
            patch_state_machine(LocalClockStateMachine)(system)
        ),
        GUARANTEE_PLAN,
        caught_by="invariants",
    ),
    "zxid-reuse": _zookeeper_bug(
        "a new leader counts zxids from 1 again, in the same epoch",
        patch_state_machine(ZxidReuse),
        GUARANTEE_PLAN,
        snapshot_every=0,
    ),
    "sequence-reuse": _zookeeper_bug(
        "a sequential name comes twice", _patch_tree(SequenceReuse), GUARANTEE_PLAN
    ),
    "partial-multi": _zookeeper_bug(
        "what a refused multi did before stays", _patch_tree(PartialMulti), MULTI_PLAN
    ),
    "torn-multi": _zookeeper_bug(
        "a multi's operations have several zxids", _patch_tree(TornMulti), MULTI_PLAN
    ),
    "no-version-check": _zookeeper_bug(
        "version 0 is taken for any", _patch_tree(NoVersionCheck), GUARANTEE_PLAN
    ),
    "snapshot-drops-owners": _zookeeper_bug(
        "a snapshot loses which ephemerals are whose",
        patch_state_machine(SnapshotDropsOwners),
        SNAPSHOTS_PLAN,
        caught_by="invariants",
    ),
    "snapshot-drops-answers": _zookeeper_bug(
        "a snapshot loses which writes were done",
        patch_state_machine(SnapshotDropsSessions),
        SNAPSHOTS_PLAN,
        caught_by="invariants",
    ),
    "expires-early": _zookeeper_bug(
        "sessions expire though their clients are heard",
        patch_node(session_tracker_type=ExpiresEarly),
        SESSIONS_PLAN,
    ),
    "timeout-shortened": _zookeeper_bug(
        "a session's timeout is a quarter of what was agreed once it has moved",
        patch_state_machine(TimeoutShortened),
        SESSIONS_PLAN,
    ),
    "ticks-often": _harmless_in_all_plans(
        "servers tell the leader more often whom they hear", patch_node(TicksOften)
    ),
    "one-write-at-a-time": _harmless_in_all_plans(
        "a session's next write goes to the leader when the one before is done",
        patch_node(connection_type=ForwardsOneWriteAtATime),
    ),
    "asks-twice": _harmless_in_all_plans(
        "clients send every request twice", patch_client_link(SendsRequestsTwice)
    ),
    "syncs-everything": _harmless_in_all_plans(
        "every read is a sync, too",
        patch_node(SyncsEverything, connection_type=HoldsWritesBehindReads),
    ),
    "snapshot-every-7": _harmless_in_all_plans(
        "a snapshot after every seven entries", _patch_snapshot_interval(7)
    ),
    "no-snapshots": _harmless_in_all_plans("the log is kept for ever", _patch_snapshot_interval(0)),
    "log-says-more": _harmless_in_all_plans(
        "lines of the log have another field", patch_state_machine(LogsExtraField)
    ),
}
