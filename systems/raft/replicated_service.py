"""The base class of nodes that replicate a state machine with Raft.

It applies committed entries, requests read indexes, and compacts the log with snapshots. A subclass
adds the handling of client messages. Snapshots are serialized one chunk at a time, so that the node
can serve requests in between.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from random import Random
from typing import Any, Protocol

from msgspec import Struct, msgpack

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.state_machine import (
    Effect,
    Message,
    NodeStateMachine,
    ReportState,
    Send,
    SetTimer,
    WalRecord,
    make_node_state,
)
from weaklink.systems.raft.admin import AdminRequestFence
from weaklink.systems.raft.limits import RaftLimits
from weaklink.systems.raft.message import (
    EnrollReply,
    RaftAdminReply,
    RaftAdminRequest,
    RaftConfiguration,
    RaftEntry,
    make_position,
)
from weaklink.systems.raft.node import RaftNode
from weaklink.systems.raft.reconfiguration import explain_removals
from weaklink.systems.raft.timing import RaftTimeouts

SNAPSHOT_TIMER = "snapshot"  # Paces the serialization of chunks.
SNAPSHOT_CHUNK_INTERVAL = 1 * MS
# While a follower catches up, the log may grow to this multiple of `snapshot_every`.
MAX_SNAPSHOT_DEFERRAL_FACTOR = 10
# A new snapshot restarts a transfer, so a transfer that takes longer would never finish. Each
# restart therefore doubles the threshold that is multiplied, up to this number of entries.
MAX_DEFERRAL_THRESHOLD = 10_000


class LogRetention(Struct, frozen=True):
    """The log compaction policy of a node.

    Attributes:
        snapshot_every: The number of entries between snapshots. 0 disables snapshots.
        keep_log: Whether compacted entries still appear in the state dump at the end of a run.
    """

    snapshot_every: int = 10_000
    keep_log: bool = False


class ReplicatedStateMachine(Protocol):
    """A deterministic state machine to which a `ReplicatedService` applies its log."""

    @property
    def digest(self) -> int:
        """A hash of the state, which is equal on nodes with equal states."""

    def estimate_size(self, command: Any) -> int:
        """Return the approximate size of a command's data, in bytes."""

    def apply(self, entry: Any, position: int) -> Any:
        """Apply the command in a Raft log entry, and return its result.

        `position` is the entry's term and index, packed into one integer.
        """

    def dump_state(self) -> Any:
        """Return the whole state in a JSON-serializable form."""

    def snapshot(self) -> Iterator[bytes]:
        """Capture the current state as lazily serialized chunks of bounded size.

        Entries that are applied later must not affect the chunks.
        """

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state with the chunks that `snapshot` produced."""

    def describe_entry(self, entry: Any, position: int, result: Any) -> dict[str, Any]:
        """Return the fields that describe an applied command and its result in the log dump."""


class ReplicatedService(NodeStateMachine):
    """One incarnation of a node that applies a Raft log to a state machine.

    The last `spares` of `all_nodes` are not members until they are added.

    Call `start` to recover the persisted state.
    """

    raft_type: type[RaftNode[Any]] = RaftNode
    keeps_results = True  # Whether `result_at` and the dump need the result of each entry.

    def __init__(
        self,
        node_id: NodeId,
        all_nodes: Sequence[NodeId],
        machine: ReplicatedStateMachine,
        rng: Random,
        timeouts: RaftTimeouts | None = None,
        retention: LogRetention | None = None,
        spares: int = 0,
        limits: RaftLimits = RaftLimits(),
    ) -> None:
        self.node_id = node_id
        initial_members = all_nodes[: len(all_nodes) - spares]
        self.raft: RaftNode[Any] = self.raft_type(
            node_id,
            initial_members,
            rng,
            timeouts,
            spares=all_nodes[len(initial_members) :],
            limits=limits,
        )
        self._admin_fence = AdminRequestFence(self.raft)
        self.raft.estimate_size = machine.estimate_size
        self.machine: Any = machine
        self.retention = retention or LogRetention()
        self.last_applied = 0
        self.applied_position = 0  # The position of entry `last_applied`.
        self.all_nodes = frozenset(all_nodes)
        self.now: Nanos = 0  # The time of the current message or timer.
        self._digests = array("Q", (machine.digest,))
        self._first_digest_index = 0  # The log index of `_digests[0]`.
        # (index, entry, result), for the dump.
        self._applied_entries: list[tuple[int, RaftEntry[Any], Any]] = []
        self._archived_entries: list[dict[str, Any]] = []  # Compacted entries, with `keep_log`.
        self.last_read_token = rng.getrandbits(60)
        self._term_and_leader: tuple[int, NodeId | None] = (0, None)  # As last observed.
        self._snapshot_in_progress: tuple[int, Iterator[bytes], list[bytes]] | None = None
        self._deferral_threshold = 0
        self._handlers: dict[type, Callable[[NodeId, Any], None]] = {
            RaftAdminRequest: self._on_admin_request,
            EnrollReply: self._on_enroll_reply,
        }

    # --- hooks for subclasses

    def on_applied(self, entry: RaftEntry[Any], result: Any) -> None:
        """Do any work that follows the application of a committed command to the state machine.

        `result` is what the state machine returned for `entry`. Subclasses override this hook.
        """

    def on_leader_change(self) -> None:
        """React to a new term or a change of the known leader."""

    def on_read_index(self, token: int, position: int) -> None:
        """Handle the answer to the `request_read_index` call that returned `token`.

        The read may be served once the log is applied up to `position`. Subclasses override this
        hook.
        """

    def on_service_timer(self, name: str) -> None:
        """Handle the expiry of a timer that was set with `set_timer`.

        Subclasses override this hook. It is also called for Raft's own timers, so it must ignore
        names that it does not know.
        """

    def on_caught_up(self) -> None:
        """React to the node having applied all entries that it knows to be committed.

        Subclasses override this hook. It is called after every input, even if nothing new was
        applied.
        """

    def on_snapshot_restored(self) -> None:
        """React to a snapshot that has replaced the state machine's state."""

    def on_clock_step_back(self) -> None:
        """Move the stored times that are later than `self.now` back to it."""

    # --- the NodeStateMachine interface

    def start(self, records: Sequence[WalRecord], now: Nanos) -> Iterable[Effect]:
        """Recover from the write-ahead log, and restore the state machine from its snapshot.

        Entries after the snapshot are applied again once they are known to be committed.
        """
        self.now = now
        self.last_read_token += now  # Avoid the tokens of earlier incarnations.
        self.raft.start(records, now)
        self._process_ready()
        self._report_members(self.raft.config_log.config_at(self.raft.commit_index))
        return self.raft.take_effects()

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Handle a message from a client or another node."""
        self._set_time(now)
        handler = self._handlers.get(type(message))
        if handler is not None:
            handler(source, message)
        else:
            self.raft.receive(source, message, now)
        self._process_ready()
        return self.raft.take_effects()

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Handle the timer `name`, and return the resulting effects.

        The snapshot timer saves the next chunk of a snapshot. Any other timer is passed both to
        Raft and to the `on_service_timer` hook.
        """
        self._set_time(now)
        if name == SNAPSHOT_TIMER:
            self._save_snapshot_chunk()
        else:
            self.raft.on_timer(name, now)
            self.on_service_timer(name)
        self._process_ready()
        return self.raft.take_effects()

    def _set_time(self, now: Nanos) -> None:
        has_stepped_back = now < self.now
        self.now = now
        if has_stepped_back:
            self.raft.on_clock_step_back(now)
            self.on_clock_step_back()

    def dump(self) -> NodeState:
        """Return this node's applied log entries and its state machine's state.

        Entries that compaction has discarded are missing. If the last applied entry is among them,
        a placeholder stands for it.
        """
        entries = [
            *self._archived_entries,
            *(self._describe_entry(*applied) for applied in self._applied_entries),
        ]
        # The node has applied nothing since it restored a snapshot.
        if self.last_applied > (entries[-1]["index"] if entries else 0):
            placeholder: RaftEntry[Any] = RaftEntry(self.raft.log.snapshot_term, "", 0, None)
            entries.append(
                {**self._describe_entry(self.last_applied, placeholder, None), "type": "snapshot"}
            )
        return make_node_state(entries, self.machine.dump_state())

    def dump_without_log(self) -> NodeState:
        """Return the state machine's state."""
        return make_node_state([], self.machine.dump_state())

    def get_log_position(self) -> int:
        """Return the index of the last entry of the `dump`."""
        return self.last_applied

    def describe_state(self, keys: Sequence[Any]) -> Mapping[str, object]:
        """Summarize the node's Raft state."""
        raft = self.raft
        learners = [f"({node})" for node in sorted(raft.config.learners)]
        return {
            "role": raft.role,
            "term": raft.term,
            "vote": raft.voted_for or "none",
            "leader": raft.leader or "none",
            "last entry": f"{raft.log.last_index} (term {raft.log.last_term})",
            "commit": raft.commit_index,
            "applied": self.last_applied,
            "snapshot": raft.log.snapshot_index,
            "members": " ".join([*sorted(raft.config.voters), *learners]),
        }

    def _describe_entry(self, index: int, entry: RaftEntry[Any], result: Any) -> dict[str, Any]:
        """Return the JSON-serializable record of an applied entry, for the node's log dump."""
        position = make_position(entry.term, index)
        if entry.config is not None:
            voters = sorted(entry.config.voters)
            learners = sorted(entry.config.learners)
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
        """Return the state digest after entry `index`, or None if compacted or not applied."""
        offset = index - self._first_digest_index
        return self._digests[offset] if 0 <= offset < len(self._digests) else None

    def result_at(self, index: int) -> Any:
        """Return the result of applying entry `index`, which must follow the snapshot."""
        _, _, result = self._applied_entries[index - self.last_applied - 1]
        return result

    # --- helpers for subclasses

    def propose(self, client: str, seq: int, command: Any) -> int:
        """Append the command of request number `seq` of `client`, and return its log index.

        This node must be the leader.
        """
        return self.raft.propose(client, seq, command, self.now)

    def request_read_index(self) -> int:
        """Request a read index, and return the token that `on_read_index` will receive.

        The request may be lost, so callers must repeat it after a change of term or leader.
        """
        self.last_read_token += 1
        self.raft.read_index(self.last_read_token, self.now)
        return self.last_read_token

    def send(self, to: NodeId, message: Message) -> None:
        """Queue a message to the node or client `to`, after all effects queued so far."""
        self.raft.effects.append(Send(to, message))

    def set_timer(self, name: str, delay: Nanos) -> None:
        """Set a timer that calls `on_service_timer` after `delay` nanoseconds."""
        self.raft.effects.append(SetTimer(name, delay))

    # --- applying

    def _process_ready(self) -> None:
        """Process what the Raft core has made ready since the last call.

        This restores a received snapshot, applies newly committed entries, and reports confirmed
        read indexes. Subclasses are notified through hooks such as `on_applied`.
        """
        raft = self.raft
        if raft.pending_restore is not None:
            self._restore_snapshot(raft.pending_restore)
        if (raft.term, raft.leader) != self._term_and_leader:
            self._term_and_leader = (raft.term, raft.leader)
            self.on_leader_change()
        while True:  # With a single voter, a hook's proposal commits immediately.
            if self.last_applied < raft.commit_index:
                while self.last_applied < raft.commit_index:
                    self._apply_entry(raft.log.entry_at(self.last_applied + 1))
                self._maybe_start_snapshot()
            if raft.confirmed_reads:
                confirmed = raft.confirmed_reads
                raft.confirmed_reads = []
                for token, position in confirmed:
                    self.on_read_index(token, position)
            self.on_caught_up()
            if self.last_applied == raft.commit_index and not raft.confirmed_reads:
                return

    def _apply_entry(self, entry: RaftEntry[Any]) -> None:
        """Apply the next committed entry to the state machine, and notify the subclass."""
        self.last_applied += 1
        self.applied_position = make_position(entry.term, self.last_applied)
        result = None
        if entry.command is not None:
            result = self.machine.apply(entry, self.applied_position)
        self._digests.append(self.machine.digest)
        kept_result = result if self.keeps_results else None
        self._applied_entries.append((self.last_applied, entry, kept_result))
        if entry.command is not None:
            self.on_applied(entry, result)
        elif entry.config is not None:
            previous = self.raft.config_log.config_at(self.last_applied - 1)
            self._report_members(entry.config, explain_removals(previous, entry.config))

    def _report_members(
        self, config: RaftConfiguration, reasons: Mapping[NodeId, str] = {}
    ) -> None:
        """Report the voters in the committed `config`, and whether this disk is one of them."""
        data = {"members": sorted(config.voters), "epoch": config.index}
        if config.voters.get(self.node_id) == self.raft.identity.claimed_disk_id:
            data["intact"] = self.node_id
        if reasons:
            data["reasons"] = reasons
        self.raft.effects.append(ReportState("members", data))

    def _on_enroll_reply(self, source: NodeId, message: EnrollReply) -> None:
        raft = self.raft
        previous_kind = raft.identity.kind
        raft.receive(source, message, self.now)
        if raft.identity.kind != previous_kind:
            self._report_members(raft.config_log.config_at(raft.commit_index))

    def _on_admin_request(self, source: NodeId, message: RaftAdminRequest) -> None:
        """Advance an admin request if this node is the leader, and reply with its status."""
        raft = self.raft
        result: bool | str = False
        ticket = 0
        if message.node not in self.all_nodes:
            result = f"there is no node {message.node}"
        elif raft.is_active_leader:
            result, ticket = self._admin_fence.advance(message, self.now)
        error = result if isinstance(result, str) else ""
        voters = tuple(sorted(raft.config.voters))
        reply_fields = (
            message.id,
            result is True,
            error,
            raft.leader,
            voters,
            self.applied_position,
            ticket,
        )
        self.send(source, RaftAdminReply(*reply_fields))

    def _restore_snapshot(self, chunks: Sequence[bytes]) -> None:
        """Replace the state machine's state with a snapshot from disk or from the leader."""
        raft = self.raft
        raft.pending_restore = None
        self.machine.restore(chunks)
        self.last_applied = raft.log.snapshot_index
        self.applied_position = make_position(raft.log.snapshot_term, raft.log.snapshot_index)
        self._first_digest_index = self.last_applied
        self._digests = array("Q", (self.machine.digest,))
        if raft.archived_log and not self._archived_entries:  # From an earlier incarnation.
            self._archived_entries = [
                entry for batch in raft.archived_log for entry in msgpack.decode(batch)
            ]
        self._archive_entries(len(self._applied_entries))
        self._snapshot_in_progress = None
        self._report_members(raft.config_log.config_at(self.last_applied))
        self.on_snapshot_restored()

    # --- snapshots

    def _maybe_start_snapshot(self) -> None:
        """Start a snapshot if the log is long enough, unless a follower is catching up."""
        threshold = self.retention.snapshot_every
        log_length = self.last_applied - self.raft.log.snapshot_index
        if not threshold or self._snapshot_in_progress is not None or log_length < threshold:
            return
        threshold = max(threshold, self._deferral_threshold)
        if (
            log_length >= MAX_SNAPSHOT_DEFERRAL_FACTOR * threshold
            or not self.raft.is_follower_catching_up(self.last_applied, self.now)
        ):
            if self.raft.is_follower_catching_up(self.last_applied, self.now):
                self._deferral_threshold = min(2 * threshold, MAX_DEFERRAL_THRESHOLD)
            else:
                self._deferral_threshold = 0
            self._snapshot_in_progress = (self.last_applied, self.machine.snapshot(), [])
            self.set_timer(SNAPSHOT_TIMER, SNAPSHOT_CHUNK_INTERVAL)

    def _save_snapshot_chunk(self) -> None:
        """Serialize one chunk of the snapshot in progress, or compact the log after the last."""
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
            if not self.retention.keep_log:  # Keep one entry to show the node's progress.
                compacted_count = min(compacted_count, len(self._applied_entries) - 1)
            self._archive_entries(max(0, compacted_count))
        self.raft.compact(index, tuple(chunks))
        del self._digests[: index - self._first_digest_index]
        self._first_digest_index = index
        self._maybe_start_snapshot()

    def _archive_entries(self, count: int) -> None:
        """Remove the oldest `count` entries from the list of applied log entries.

        If `retention.keep_log` is set, descriptions of the entries are kept for the node's log
        dump.
        """
        if self.retention.keep_log and count:
            batch = [self._describe_entry(*applied) for applied in self._applied_entries[:count]]
            self._archived_entries += batch
            self.raft.archived_log += (msgpack.encode(batch),)
        del self._applied_entries[:count]
