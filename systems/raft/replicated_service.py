"""A node that keeps a state machine on a Raft log: what every replicated service here shares.

It applies what is committed, asks the leader for read indices, and lets snapshots of the machine
take the place of the log's beginning. A service is a subclass that handles its clients' messages.
A snapshot is an image that shares the machine's state; it is turned into bytes part by part, so
that requests are answered in between.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from random import Random
from typing import Any, Protocol

from msgspec import Struct, msgpack

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import (
    Effect,
    Message,
    NodeStateMachine,
    ReportState,
    Send,
    SetTimer,
    WalRecord,
    make_node_state,
)
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.systems.raft.message import (
    RaftAdminReply,
    RaftAdminRequest,
    RaftConfiguration,
    RaftEntry,
    make_position,
)
from weaklink.systems.raft.raft import RaftNode, RaftTimeouts

SNAPSHOT_TIMER = "snapshot"  # the timer between two parts of a snapshot
SNAPSHOT_CHUNK_INTERVAL = 1 * MS
# a log grows to so many times its usual length for a member that catches up
MAX_SNAPSHOT_DEFERRAL_FACTOR = 10


class LogRetention(Struct, frozen=True):
    """What a node keeps of its log: a snapshot takes its place after `snapshot_every` entries (0:
    never). With `keep_log` what was left out is still in the dump at the end of a run."""

    snapshot_every: int = 10_000
    keep_log: bool = False


class ReplicatedStateMachine(Protocol):
    """A deterministic state machine. `digest` is a number that follows from the state alone."""

    @property
    def digest(self) -> int:
        """Equal on two nodes where their states are."""

    def estimate_size(self, command: Any) -> int:
        """About how many bytes of data a command carries."""

    def apply(self, entry: Any, position: int) -> Any:
        """Carry out an entry that has a command; returns its result."""

    def dump_state(self) -> Any:
        """All of the state, JSON-able."""

    def snapshot(self) -> Iterator[bytes]:
        """The state as it is now, in parts of bounded size, made one by one as they are asked for,
        whatever is applied meanwhile."""

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by the one that was saved in these parts."""

    def describe_entry(self, entry: Any, position: int, result: Any) -> dict[str, Any]:
        """An entry that has a command, and its result, as a dump of the log shows them."""


class ReplicatedService(NodeStateMachine):
    """One incarnation of a node. `all_nodes` are all nodes there are; the last `spare` of them do
    not take part until they are added. `digest_at(i)` is the machine's digest after entry i."""

    raft_type: type[RaftNode[Any]] = RaftNode

    def __init__(
        self,
        node_id: NodeId,
        all_nodes: Sequence[NodeId],
        machine: ReplicatedStateMachine,
        rng: Random,
        timeouts: RaftTimeouts | None = None,
        retention: LogRetention | None = None,
        spares: int = 0,
    ) -> None:
        self.node_id = node_id
        initial_members = all_nodes[: len(all_nodes) - spares]
        self.raft: RaftNode[Any] = self.raft_type(node_id, initial_members, rng, timeouts)
        self.raft.estimate_size = machine.estimate_size
        self.machine: Any = machine
        self.retention = retention or LogRetention()
        self.last_applied = 0
        self.applied_position = 0  # of the last entry applied
        self.all_nodes = frozenset(all_nodes)
        self.now: Nanos = 0  # of the input that is being handled
        self._digests = array("Q", (machine.digest,))
        self._first_digest_index = 0  # the entry of the first digest
        # index, entry, result: for the dump
        self._applied_entries: list[tuple[int, RaftEntry[Any], Any]] = []
        self._archived_entries: list[dict[str, Any]] = []  # with keep_log, the lines before those
        self._read_token = rng.getrandbits(60)
        self._term_and_leader: tuple[int, NodeId | None] = (0, None)  # term and leader last seen
        self._snapshot_in_progress: tuple[int, Iterator[bytes], list[bytes]] | None = None
        self._handlers: dict[type, Callable[[NodeId, Any], None]] = {
            RaftAdminRequest: self._on_admin_request
        }

    # --- what a service adds

    def on_applied(self, entry: RaftEntry[Any], result: Any) -> None:
        """An entry with a command was applied; `self.position` is its position."""

    def on_leader_change(self) -> None:
        """Called when there is a new term, or the known leader changes."""

    def on_read_index(self, token: int, position: int) -> None:
        """The read index that `ask_index` asked for, as a position."""

    def on_service_timer(self, name: str) -> None:
        """Called when a timer of the service has fired."""

    def on_caught_up(self) -> None:
        """Called when all committed entries are applied."""

    def on_snapshot_restored(self) -> None:
        """Called when a snapshot has replaced the machine's state."""

    # --- Core

    def start(self, records: Sequence[WalRecord], now: Nanos) -> Iterable[Effect]:
        """Begin from the last snapshot, if there is one; the log after it is applied again once it
        is known to be committed."""
        self.now = now
        self._read_token += now  # no answer to an earlier incarnation may be taken for one to this
        self.raft.start(records, now)
        self._process_ready()
        self._report_members(self.raft.config_log.config_at(self.raft.commit_index))
        return self.raft.take_effects()

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Handle a message from a client or another node."""
        self.now = now
        handler = self._handlers.get(type(message))
        if handler is not None:
            handler(source, message)
        else:
            self.raft.receive(source, message, now)
        self._process_ready()
        return self.raft.take_effects()

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """A timer of the Raft, of a snapshot or of the service."""
        self.now = now
        if name == SNAPSHOT_TIMER:
            self._save_snapshot_chunk()
        else:
            self.raft.on_timer(name, now)
            self.on_service_timer(name)
        self._process_ready()
        return self.raft.take_effects()

    def dump(self) -> NodeState:
        """The committed log, from the first entry that is still known, and the state. Where none is
        known, one line names the last that the state's snapshot stands for."""
        entries = [
            *self._archived_entries,
            *(self._describe_entry(*applied) for applied in self._applied_entries),
        ]
        # it has just begun from a snapshot, which says how far
        if not entries and self.last_applied:
            placeholder: RaftEntry[Any] = RaftEntry(self.raft.log.snapshot_term, "", 0, None)
            entries = [
                {**self._describe_entry(self.last_applied, placeholder, None), "type": "snapshot"}
            ]
        return make_node_state(entries, self.machine.dump_state())

    def _describe_entry(self, index: int, entry: RaftEntry[Any], result: Any) -> dict[str, Any]:
        position = make_position(entry.term, index)
        if entry.config is not None:
            voters, learners = sorted(entry.config.voters), sorted(entry.config.learners)
            fields: dict[str, Any] = {
                "type": "config",
                "value": {"members": voters, "learners": learners},
            }
        elif entry.command is None:
            fields = {"type": "noop"}
        else:
            fields = self.machine.describe_entry(entry, position, result)
        defaults = {"session": None, "seq": 0, "value": None, "time": entry.time_ms, "error": None}
        return {"index": index, "term": entry.term, "position": position, **defaults, **fields}

    def digest_at(self, index: int) -> int | None:
        """The machine's digest after an entry; None for one that is not known any more."""
        offset = index - self._first_digest_index
        return self._digests[offset] if 0 <= offset < len(self._digests) else None

    # --- what a service uses

    def propose(self, client: str, seq: int, command: Any) -> int:
        """Append to the log; returns the index. Only a leader may."""
        return self.raft.propose(client, seq, command, self.now)

    def request_read_index(self) -> int:
        """Ask for a read index; returns the token with which `on_confirmed` is called. The request
        may be lost; one of an earlier era is lost for certain."""
        self._read_token += 1
        self.raft.read_index(self._read_token, self.now)
        return self._read_token

    def send(self, to: NodeId, message: Message) -> None:
        """Send a message, after all that was asked for before."""
        self.raft.effects.append(Send(to, message))

    def set_timer(self, name: str, delay: Nanos) -> None:
        """Set a timer of the service."""
        self.raft.effects.append(SetTimer(name, delay))

    # --- applying

    def _process_ready(self) -> None:
        """Apply what is committed, and tell the service what has come of it."""
        raft = self.raft
        if raft.pending_restore is not None:
            self._restore_snapshot(raft.pending_restore)
        if (raft.term, raft.leader) != self._term_and_leader:
            self._term_and_leader = (raft.term, raft.leader)
            self.on_leader_change()
        while True:  # where one node is a majority, what a service proposes is committed at once
            if self.last_applied < raft.commit_index:
                while self.last_applied < raft.commit_index:
                    self._apply_entry(raft.log.entry_at(self.last_applied + 1))
                self._maybe_start_snapshot()
            if raft.confirmed_reads:
                confirmed, raft.confirmed_reads = raft.confirmed_reads, []
                for token, position in confirmed:
                    self.on_read_index(token, position)
            self.on_caught_up()
            if self.last_applied == raft.commit_index and not raft.confirmed_reads:
                return

    def _apply_entry(self, entry: RaftEntry[Any]) -> None:
        self.last_applied += 1
        self.applied_position = make_position(entry.term, self.last_applied)
        result = None
        if entry.command is not None:
            result = self.machine.apply(entry, self.applied_position)
        self._digests.append(self.machine.digest)
        self._applied_entries.append((self.last_applied, entry, result))
        if entry.command is not None:
            self.on_applied(entry, result)
        elif entry.config is not None:
            self._report_members(entry.config)

    def _report_members(self, config: RaftConfiguration) -> None:
        data = {"members": sorted(config.voters), "epoch": config.index}
        self.raft.effects.append(ReportState("members", data))

    def _on_admin_request(self, source: NodeId, message: RaftAdminRequest) -> None:
        """Let the leader see to it, and say whether it is so."""
        raft = self.raft
        result: bool | str = False
        if message.node not in self.all_nodes:
            result = f"there is no node {message.node}"
        elif raft.is_active_leader:
            result = raft.apply_admin_action(message.action, message.node, self.now)
        error = result if isinstance(result, str) else ""
        voters = tuple(sorted(raft.config.voters))
        reply_fields = (
            message.id,
            result is True,
            error,
            raft.leader,
            voters,
            self.applied_position,
        )
        self.send(source, RaftAdminReply(*reply_fields))

    def _restore_snapshot(self, chunks: Sequence[bytes]) -> None:
        """Load the state of a snapshot."""
        raft = self.raft
        raft.pending_restore = None
        self.machine.restore(chunks)
        self.last_applied = raft.log.snapshot_index
        self.applied_position = make_position(raft.log.snapshot_term, raft.log.snapshot_index)
        self._first_digest_index, self._digests = (
            self.last_applied,
            array("Q", (self.machine.digest,)),
        )
        if raft.archived_log and not self._archived_entries:  # of an earlier incarnation
            self._archived_entries = msgpack.decode(raft.archived_log)
        self._archive_entries(len(self._applied_entries))
        self._snapshot_in_progress = None
        self._report_members(raft.config)
        self.on_snapshot_restored()

    # --- snapshots

    def _maybe_start_snapshot(self) -> None:
        """Begin a snapshot where the log has grown enough since the last."""
        threshold, log_length = (
            self.retention.snapshot_every,
            self.last_applied - self.raft.log.snapshot_index,
        )
        if not threshold or self._snapshot_in_progress is not None or log_length < threshold:
            return
        if (
            log_length >= MAX_SNAPSHOT_DEFERRAL_FACTOR * threshold
            or not self.raft.is_follower_catching_up(self.last_applied, self.now)
        ):
            self._snapshot_in_progress = (self.last_applied, self.machine.snapshot(), [])
            self.set_timer(SNAPSHOT_TIMER, SNAPSHOT_CHUNK_INTERVAL)

    def _save_snapshot_chunk(self) -> None:
        if self._snapshot_in_progress is None:
            return
        index, remaining, chunks = self._snapshot_in_progress
        chunk = next(remaining, None)
        if chunk is not None:
            chunks.append(chunk)
            self.set_timer(SNAPSHOT_TIMER, SNAPSHOT_CHUNK_INTERVAL)
            return
        self._snapshot_in_progress = None
        if self._applied_entries:
            compacted_count = index + 1 - self._applied_entries[0][0]
            if not self.retention.keep_log:  # the last one says how far this node has come
                compacted_count = min(compacted_count, len(self._applied_entries) - 1)
            self._archive_entries(max(0, compacted_count))
        self.raft.compact(index, tuple(chunks))
        del self._digests[: index - self._first_digest_index]
        self._first_digest_index = index
        self._maybe_start_snapshot()

    def _archive_entries(self, count: int) -> None:
        """The first lines of the log are not needed any more, but perhaps for the dump."""
        if self.retention.keep_log and count:
            self._archived_entries += [
                self._describe_entry(*applied) for applied in self._applied_entries[:count]
            ]
            self.raft.archived_log = msgpack.encode(self._archived_entries)
        del self._applied_entries[:count]
