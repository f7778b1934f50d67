"""Seeded bugs and harmless variants of the ZooKeeper-like service.

Each variant replaces a class of the server, state machine or client with a subclass that changes
one behavior.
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
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.workload import SeededVariant, copy_with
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
    """Return a patch that makes the servers use `tree_class` as their data tree."""
    return patch_state_machine(
        make_subclass("PlantedMachine", (ZooKeeperStateMachine,), tree_type=tree_class)
    )


def patch_client_link(link_class: type[SessionLink]) -> SystemPatch:
    """Return a patch that makes the clients use `link_class` for their sessions."""

    def patch(system: Any) -> Any:
        return copy_with(
            system,
            client_type=make_subclass("PlantedClient", (system.client_type,), link_type=link_class),
        )

    return patch


# --- bugs: FIFO order within a session


class ReadPassesWrite(ZooKeeperServer):
    """Serves a read before an earlier write of the same session is applied."""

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
        """Repeat the reply to a read that was served early. The client ignores the duplicate."""
        if not queued.is_write and queued.applied is not None:
            result = queued.applied
            return SessionReply(result.seq, result.zxid, result.result)
        return super().make_reply(connection, queued)


class IgnoresLostWrite(ZooKeeperStateMachine):
    """Applies a session's write even if the preceding write was lost."""

    def _apply_txn(
        self, session_id: str, seq: int, txn: SessionTxn, zxid: int, time_ms: int
    ) -> AppliedWrite:
        session = self.sessions.get(session_id)
        if session is not None and seq > session.last_write_seq:
            txn = replace(txn, prev_write_seq=session.last_write_seq)
        return super()._apply_txn(session_id, seq, txn, zxid, time_ms)


class ProposesOutOfOrder(LeaderSessionTracker):
    """Proposes writes in arrival order, and drops every eighth unless it is a create.

    The forwarding server later retransmits the dropped write.
    """

    _write_count = 0

    def propose_write(self, write: ForwardedWrite, now: Nanos) -> None:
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


# --- bugs: sync and session moves


class SyncLocal(ZooKeeperServer):
    """Completes a sync from local state, without contacting the leader."""

    def make_reply(
        self, connection: ClientConnection, queued: QueuedZkRequest
    ) -> SessionReply | None:
        if isinstance(queued.request.body, Sync):
            return SessionReply(
                queued.request.seq, max(self.applied_position, connection.max_zxid), ZkSuccess()
            )
        return super().make_reply(connection, queued)


class AcceptsNewerSession(ZooKeeperServer):
    """Accepts a session whose client has seen a newer state than this server has applied.

    It also serves the session without waiting for the move to be committed.
    """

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
    """Proposes writes from a server that the session has left."""

    def propose_write(self, write: ForwardedWrite, now: Nanos) -> None:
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
    """Applies writes from a server that the session has left, even if they are duplicates."""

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
    """Delays watch events until the next timer, so replies from newer states overtake them."""

    def trigger_watches(self, changes: Iterable[ZnodeChange]) -> None:
        """Queue the events instead of sending them."""
        fired = list(self.watches.pop_triggered(changes))
        self._delayed_events = [
            *getattr(self, "_delayed_events", []),
            *((*event, self.applied_position) for event in fired),
        ]

    def on_service_timer(self, name: str) -> None:
        """Send the queued events."""
        super().on_service_timer(name)
        delayed = getattr(self, "_delayed_events", [])
        self._delayed_events = []
        for session, (kind, path), position in delayed:
            connection = self.connections.get(session)
            if connection is not None:
                self.send_on_stream(connection, WatchNotification(kind, path, position))


class WatchLostOnMove(ZooKeeperServer):
    """Restores a reconnecting session's watches without firing those that it missed."""

    def restore_watch(
        self, connection: ClientConnection, watch: WatchKey, last_seen_zxid: int
    ) -> None:
        self.watches.add(connection.session, watch)


class WatchTwice(ZooKeeperServer):
    """Leaves a watch set after it has fired."""

    def trigger_watches(self, changes: Iterable[ZnodeChange]) -> None:
        for session, (kind, path) in list(self.watches.pop_triggered(changes)):
            self.send_on_stream(
                self.connections[session], WatchNotification(kind, path, self.applied_position)
            )
            if kind != "deleted":
                self.watches.add(session, ("child" if kind == "child" else "data", path))


class WatchOfWrongKind(ZooKeeperServer):
    """Reports the deletion of a znode as a data change."""

    def trigger_watches(self, changes: Iterable[ZnodeChange]) -> None:
        """Fire watches as usual; `send_on_stream` changes the event's kind."""
        super().trigger_watches([("deleted" if k == "deleted" else k, p) for k, p in changes])

    def send_on_stream(self, connection: ClientConnection, payload: Any) -> None:
        if isinstance(payload, WatchNotification) and payload.kind == "deleted":
            payload = replace(payload, kind="changed")
        super().send_on_stream(connection, payload)


# --- bugs: sessions and ephemerals


class EphemeralLeak(ZooKeeperStateMachine):
    """Closes a session without deleting its ephemeral znodes."""

    def _end_session(self, session_id: str, zxid: int) -> None:
        self.ended_session = session_id
        self._put_session(session_id, None)


class ExpiryByFollower(ZooKeeperServer):
    """Deletes a silent session's ephemeral znodes locally, without going through the leader."""

    def on_service_timer(self, name: str) -> None:
        super().on_service_timer(name)
        last_heard = {
            session: connection.last_heard_at for session, connection in self.connections.items()
        }
        for session in last_heard:
            state = self.machine.sessions.get(session)
            if state is not None and self.now - last_heard[session] > state.timeout_ms * MS:
                self.machine.tree.delete_ephemerals(session, self.applied_position)


class ExpiresEarly(LeaderSessionTracker):
    """Ignores session activity after the first contact, so active sessions expire."""

    def expire_sessions(self, now: Nanos) -> None:
        super().expire_sessions(now)

    def touch_sessions(self, session_ids: Iterable[str], now: Nanos) -> None:
        for name in session_ids:
            self._last_heard_at.setdefault(name, now)


class TimeoutShortened(ZooKeeperStateMachine):
    """Shortens a session's timeout on reconnection without informing the client."""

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
    """Proposes writes of sessions that have ended."""

    def propose_write(self, write: ForwardedWrite, now: Nanos) -> None:
        if write.session in self._machine.sessions:
            super().propose_write(write, now)
            return
        self._propose(
            write.session,
            write.seq,
            SessionTxn(write.connection_id, write.prev_write_seq, write.op),
        )


class AppliesForExpiredSession(ZooKeeperStateMachine):
    """Applies writes of sessions that have ended."""

    def _apply_txn_without_session(
        self, session_id: str, txn: SessionTxn, zxid: int, time_ms: int
    ) -> Any:
        if isinstance(txn.op, Close):
            return super()._apply_txn_without_session(session_id, txn, zxid, time_ms)
        return self.apply_write(txn.op, zxid, time_ms, session_id)


# --- bugs: the state machine


class StampsWithLocalClock(ZooKeeperServer):
    """Timestamps znodes with the server's local clock when it applies a write."""

    def _apply_entry(self, entry: Any = None) -> None:
        self.machine.local = self.now // MS  # type: ignore[attr-defined]
        super()._apply_entry(entry)


class LocalClockStateMachine(ZooKeeperStateMachine):
    """Uses the time that `StampsWithLocalClock` provides instead of the entry's time."""

    local = 0

    def apply_write(self, op: Any, zxid: int, time_ms: int, session_id: str) -> Any:
        return super().apply_write(op, zxid, self.local, session_id)


class ZxidReuse(ZooKeeperStateMachine):
    """Restarts zxids from 1 under each new leader, without incrementing the epoch."""

    _term = _term_base_index = 0

    def apply(self, entry: RaftEntry[Any], zxid: int) -> AppliedWrite:
        index = zxid & 0xFFFFFFFF
        if entry.term != self._term:
            self._term = entry.term
            self._term_base_index = index - 1
        return super().apply(entry, 1 << 32 | (index - self._term_base_index))


class SequenceReuse(DataTree):
    """Numbers sequential znodes by the child count, which reuses numbers after a deletion."""

    def resolve_create_path(self, op: Create, parent: Znode) -> str:
        parent_path, _ = split_path(op.path)
        number = len(self.children.get(parent_path, ()))
        while f"{op.path}{number:010d}" in self.znodes:
            number += 1
        return f"{op.path}{number:010d}"


class PartialMulti(DataTree):
    """Does not roll back a multi when one of its operations fails."""

    def _roll_back(self) -> None:
        self._undo_log = None


class TornMulti(DataTree):
    """Gives each operation of a successful multi a different zxid."""

    def _apply_op(self, op: MultiOp, zxid: int, time_ms: int, owner: str) -> Any:
        if self._undo_log is not None:
            zxid += len(self._undo_log) << 8
        return super()._apply_op(op, zxid, time_ms, owner)


class NoVersionCheck(DataTree):
    """Skips the version check of a setData that expects version 0."""

    def _apply_op(self, op: MultiOp, zxid: int, time_ms: int, owner: str) -> Any:
        if isinstance(op, SetData) and op.version == 0:
            op = SetData(op.path, op.data)
        return super()._apply_op(op, zxid, time_ms, owner)


class SnapshotDropsSessions(ZooKeeperStateMachine):
    """Restores sessions from a snapshot without their write results, so duplicates reapply."""

    def restore(self, chunks: Iterable[bytes]) -> None:
        super().restore(chunks)
        for name, session in list(self.sessions.items()):
            self._put_session(
                name, ReplicatedSession(session.timeout_ms, session.server, session.connection_id)
            )


class SnapshotDropsOwners(ZooKeeperStateMachine):
    """Restores a snapshot without ephemeral owners, so those znodes outlive their sessions."""

    def restore(self, chunks: Iterable[bytes]) -> None:
        super().restore(chunks)
        for paths in self.tree.ephemerals.values():
            paths.clear()


# --- harmless variants


class TicksOften(ZooKeeperServer):
    """Reports session activity to the leader five times as often."""

    def __init__(self, *args: Any, tick: Nanos, **kwargs: Any) -> None:
        super().__init__(*args, tick=tick // 5, **kwargs)

    def _has_leader_contact(self, timeout: Nanos) -> bool:
        return super()._has_leader_contact(max(timeout, 5 * self.tick))


class ForwardsOneWriteAtATime(ClientConnection):
    """Forwards a session's next write only after the previous one completes."""

    def take_writes_to_forward(self, *, resend: bool = False) -> Iterable[ForwardedWrite]:
        for forward in super().take_writes_to_forward(resend=True):
            return [forward]
        return []


class SendsRequestsTwice(SessionLink):
    """Sends every request twice."""

    def _send_request(self, request: Any, now: Nanos) -> None:
        super()._send_request(request, now)
        super()._send_request(request, now)


class HoldsWritesBehindReads(ClientConnection):
    """Holds back writes that are queued behind a read, so that the read cannot see them."""

    def take_writes_to_forward(self, *, resend: bool = False) -> Iterable[ForwardedWrite]:
        first_read_seq = next((w.request.seq for w in self.queue if not w.is_write), None)
        for forward in super().take_writes_to_forward(resend=resend):
            if first_read_seq is None or forward.seq < first_read_seq:
                yield forward
            else:
                pending = self.find_request(forward.seq)
                assert pending is not None
                pending.is_forwarded = False


class SyncsEverything(ZooKeeperServer):
    """Serves a read only after the leader confirms that the local state is current."""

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
        """Handle the read index for reads as well as for syncs."""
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
        if not queued.is_write and queued.sync_zxid is None:
            return None
        if not queued.is_write and queued.sync_zxid & 0xFFFFFFFF > self.last_applied:  # type: ignore[operator]
            return None
        return super().make_reply(connection, queued)


class LogsExtraField(ZooKeeperStateMachine):
    """Adds a redundant `zxid` field to each entry of the state dump."""

    def describe_entry(
        self, entry: RaftEntry[Any], position: int, result: AppliedWrite
    ) -> dict[str, Any]:
        return {
            **super().describe_entry(entry, position, result),
            "zxid": format_session_id(position),
        }


def _patch_snapshot_interval(interval: int) -> SystemPatch:
    """Return a patch that takes a snapshot every `interval` entries, or never if it is 0."""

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
        "a read does not wait for earlier writes of its session",
        patch_node(ReadPassesWrite),
        PIPELINE_PLAN,
    ),
    "lost-pipelined-write": _zookeeper_bug(
        "the leader drops a write, but later writes of the same session are applied",
        lambda system: patch_node(session_tracker_type=ProposesOutOfOrder)(
            patch_state_machine(IgnoresLostWrite)(system)
        ),
        PIPELINE_PLAN,
    ),
    "sync-local": _zookeeper_bug(
        "a sync completes without contacting the leader", patch_node(SyncLocal), GUARANTEE_PLAN
    ),
    "session-moves-back": _zookeeper_bug(
        "a server accepts a session that has seen a newer state",
        patch_node(AcceptsNewerSession),
        MOVES_PLAN,
    ),
    "old-server-not-fenced": _zookeeper_bug(
        "a write from a session's previous server is applied, even if it is a duplicate",
        lambda system: patch_node(session_tracker_type=ProposesUnfenced)(
            patch_state_machine(AppliesUnfenced)(system)
        ),
        MOVES_PLAN,
    ),
    "watch-after-reply": _zookeeper_bug(
        "watch events arrive after replies from newer states",
        patch_node(WatchAfterReply),
        WATCHES_PLAN,
    ),
    "watch-lost-on-move": _zookeeper_bug(
        "watches do not fire for changes that occur while a session moves",
        patch_node(WatchLostOnMove),
        WATCHES_PLAN,
    ),
    "watch-twice": _zookeeper_bug(
        "a watch fires more than once", patch_node(WatchTwice), WATCHES_PLAN
    ),
    "watch-wrong-event": _zookeeper_bug(
        "a deletion is reported as a data change", patch_node(WatchOfWrongKind), WATCHES_PLAN
    ),
    "ephemeral-leak": _zookeeper_bug(
        "ephemeral znodes outlive their session", patch_state_machine(EphemeralLeak), SESSIONS_PLAN
    ),
    "expiry-by-follower": _zookeeper_bug(
        "a server deletes ephemeral znodes locally, based on its own clock",
        patch_node(ExpiryByFollower),
        SESSIONS_PLAN,
        caught_by="invariants",
    ),
    "expired-session-writes": _zookeeper_bug(
        "writes of an expired session are applied",
        lambda system: patch_node(session_tracker_type=ProposesForExpiredSession)(
            patch_state_machine(AppliesForExpiredSession)(system)
        ),
        SESSIONS_PLAN,
    ),
    "local-clock-at-apply": _zookeeper_bug(
        "each server timestamps znodes with its local clock",
        lambda system: patch_node(StampsWithLocalClock)(
            patch_state_machine(LocalClockStateMachine)(system)
        ),
        GUARANTEE_PLAN,
        caught_by="invariants",
    ),
    "zxid-reuse": _zookeeper_bug(
        "a new leader restarts zxids from 1 in the same epoch",
        patch_state_machine(ZxidReuse),
        GUARANTEE_PLAN,
        snapshot_every=0,
    ),
    "sequence-reuse": _zookeeper_bug(
        "sequence numbers of znodes are reused", _patch_tree(SequenceReuse), GUARANTEE_PLAN
    ),
    "partial-multi": _zookeeper_bug(
        "a failed multi is not rolled back", _patch_tree(PartialMulti), MULTI_PLAN
    ),
    "torn-multi": _zookeeper_bug(
        "the operations of a multi have different zxids", _patch_tree(TornMulti), MULTI_PLAN
    ),
    "no-version-check": _zookeeper_bug(
        "an expected version of 0 matches any version", _patch_tree(NoVersionCheck), GUARANTEE_PLAN
    ),
    "snapshot-drops-owners": _zookeeper_bug(
        "snapshots omit the owners of ephemeral znodes",
        patch_state_machine(SnapshotDropsOwners),
        SNAPSHOTS_PLAN,
        caught_by="invariants",
    ),
    "snapshot-drops-answers": _zookeeper_bug(
        "snapshots omit the records that deduplicate writes",
        patch_state_machine(SnapshotDropsSessions),
        SNAPSHOTS_PLAN,
        caught_by="invariants",
    ),
    "expires-early": _zookeeper_bug(
        "sessions expire although their clients are active",
        patch_node(session_tracker_type=ExpiresEarly),
        SESSIONS_PLAN,
    ),
    "timeout-shortened": _zookeeper_bug(
        "a session's timeout drops to a quarter of the negotiated value after a move",
        patch_state_machine(TimeoutShortened),
        SESSIONS_PLAN,
    ),
    "ticks-often": _harmless_in_all_plans(
        "servers report session activity to the leader more often", patch_node(TicksOften)
    ),
    "one-write-at-a-time": _harmless_in_all_plans(
        "a session's next write is forwarded only after the previous one completes",
        patch_node(connection_type=ForwardsOneWriteAtATime),
    ),
    "asks-twice": _harmless_in_all_plans(
        "clients send every request twice", patch_client_link(SendsRequestsTwice)
    ),
    "syncs-everything": _harmless_in_all_plans(
        "every read implies a sync",
        patch_node(SyncsEverything, connection_type=HoldsWritesBehindReads),
    ),
    "snapshot-every-7": _harmless_in_all_plans(
        "a snapshot is taken every seven entries", _patch_snapshot_interval(7)
    ),
    "no-snapshots": _harmless_in_all_plans(
        "the log is never compacted", _patch_snapshot_interval(0)
    ),
    "log-says-more": _harmless_in_all_plans(
        "dumped log entries have an extra field", patch_state_machine(LogsExtraField)
    ),
}
