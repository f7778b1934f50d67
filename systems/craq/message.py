"""What is said on a chain, and what is written down.

Every message along a chain carries the epoch it was said in. A lower one is dropped, and a higher
one makes the receiver ask the manager. Tags are in small letters, since the coordination
service's messages, which pass the same links, have some names in common with these.
"""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.cluster_config import ClusterLayout

KEY_MIGRATED = -1  # no version


class VersionedWrite(Struct, frozen=True, gc=False, array_like=True):
    """`key` gets `value` as its `version`."""

    key: Any
    version: int
    value: Any


BEGIN, PREPARE, COMMIT, ABORT = "begin", "prepare", "commit", "abort"


class TxnPhase(Struct, frozen=True, gc=False, array_like=True):
    """What an entry is in a transaction over several chains, which its client and id name.

    The chain `coordinator` decides on it. There it begins, with all its `micro_ops`, of which each is for the
    chain of that place in `chains`, and ends (COMMIT or ABORT) with the same `chains`. In the
    others it is prepared, and ends likewise.
    """

    kind: str
    coordinator: int
    chains: tuple[int, ...] = ()
    micro_ops: tuple[Any, ...] = ()

    @property
    def is_open(self) -> bool:
        """Whether nothing is decided yet: the entry's keys are locked, and its writes are not to be
        answered with, nor the older versions either."""
        return self.kind in (BEGIN, PREPARE)


class CompletedRequest(Struct, frozen=True, gc=False, array_like=True):
    """The last request of a client that a chain has done, and what the client `has_reply`, if it is
    this chain that tells it."""

    client: str
    id: int
    has_reply: bool
    value: Any = None
    version: int = 0
    error: str = ""


class SlotHandover(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """These slots are this chain's no more, and the target of the move of this `migration_id` may take
    them."""

    migration_id: int
    first_slot: int
    end_slot: int


class SlotTakeover(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """A part of what the source had, from 1: its entry writes the keys as they were there, and
    these requests count as done. With the `is_last` part the slots are this chain's."""

    migration_id: int
    first_slot: int
    end_slot: int
    chunk_number: int
    is_last: bool
    completed_requests: tuple[CompletedRequest, ...]


class ChainEntry(Struct, frozen=True, gc=False, array_like=True):
    """One update, in the order the head gave it (`seq`, from 1, in `epoch`).

    Its `writes` take effect together; of no key is there more than one. (`client`, `id`) name the
    request, so the log is also the table of requests already done: `value`, `version` and `error`
    are what the client is told. Where `error` is not "" the update was refused, and writes nothing.
    Of an entry without a `client` nobody is told, nor of one with a `txn_phase`, except of its end at
    home. With a `migration` it is the chain's part in a move of slots; see systems.craq.moving.
    """

    seq: int
    epoch: int
    client: str
    id: int
    writes: tuple[VersionedWrite, ...]
    value: Any = None
    version: int = 0
    error: str = ""
    txn_phase: TxnPhase | None = None
    migration: SlotHandover | SlotTakeover | None = None


# Clients and nodes


class Request(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """A client's operation; the same (client, id) is the same request, however often it comes.
    `epoch` is that of the chain that answers for the key, as far as the client knows."""

    client: str
    id: int
    epoch: int
    f: str
    key: Any = None
    value: Any = None


class Reply(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """An answer. `error` is "" where the operation took effect; `version` is the key's."""

    id: int
    epoch: int
    error: str = ""
    value: Any = None
    version: int = 0


class Redirect(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """wrong-epoch: nothing was done; ask again under this layout."""

    id: int
    layout: ClusterLayout


class NotReady(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """Nothing was done: this node holds no lease, or is not in the chain, or knows no chain."""

    id: int
    epoch: int


# Administration


class CraqAdminRequest(Struct, frozen=True, tag=str.lower, array_like=True):
    """An administrator to a manager: see that it is so; see systems.craq.administration."""

    id: int
    f: str
    value: Any


class CraqAdminReply(Struct, frozen=True, tag=str.lower, array_like=True):
    """The answer: whether this manager leads, and if so, whether it is so, or why it cannot be."""

    id: int
    is_leader: bool
    done: bool = False
    error: str = ""
    value: Any = None


# Along the chain


class Update(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """Down the chain: the next entries. With none it only asks for an Ack."""

    epoch: int
    entries: tuple[ChainEntry, ...]


class Ack(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """Up the chain: all up to `committed_seq` is at the tail; I have all up to `last_seq`, and if `has_gap`
    is set I lack what comes next."""

    epoch: int
    committed_seq: int
    last_seq: int
    has_gap: bool = False


class LogSyncRequest(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """Up the chain, at the start of an epoch or incarnation: what is my log? `epoch_ends` are
    (epoch, last seq of that epoch), oldest first."""

    epoch: int
    incarnation: int
    epoch_ends: tuple[tuple[int, int], ...]


class LogSyncReply(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """The answer to Hello: your log (of length `successor_last_seq`) is mine up to `common_seq`; mine ends at `last_seq`.
    What follows `common_seq` comes next, before anything new."""

    epoch: int
    incarnation: int
    successor_last_seq: int
    common_seq: int
    last_seq: int


class VersionQuery(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """To the tail: which version of this key is committed? For the read (client, id)."""

    epoch: int
    client: str
    id: int
    key: Any


class VersionReply(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """The tail's answer to a Query; ELSEWHERE where the key is another chain's by now."""

    epoch: int
    client: str
    id: int
    version: int


# Between the heads of chains. All of it says what is committed in a log, so it needs no epoch.


class TxnPrepare(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """To the head of the chain `target_chain`: take part in the transaction (client, id) of the chain `coordinator`,
    with these parts."""

    target_chain: int
    client: str
    id: int
    coordinator: int
    micro_ops: tuple[Any, ...]


class TxnVote(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """The answer, to the head of the home: it is prepared in `participant`, where its parts were `results`
    this; or it cannot be, for the reason `error`."""

    target_chain: int
    client: str
    id: int
    participant: int
    error: str = ""
    results: Any = None


class TxnDecision(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """To the head of the chain `target_chain`: the transaction is to be committed, or aborted for `error`."""

    target_chain: int
    client: str
    id: int
    error: str = ""


# Slots that move from chain to chain


class MigrationChunk(Struct, frozen=True, tag=str.lower, array_like=True):
    """The source's head to the target's: a part of what was handed over."""

    layout_version: int
    takeover: SlotTakeover
    writes: tuple[VersionedWrite, ...]


class MigrationAck(Struct, frozen=True, tag=str.lower, array_like=True):
    """The answer: so many parts are in the target's log."""

    layout_version: int
    migration_id: int
    chunks_received: int


# Joining


class CatchUpRequest(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """From a node outside the chain to the tail, or from a head that joins to its successor: send
    me what I lack. `request_id` is another one each time the log has changed."""

    epoch: int
    request_id: int
    epoch_ends: tuple[tuple[int, int], ...]


class CatchUpReply(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """The answer to the Copy of this ticket: entries after `common_seq`, up to where your log is mine.
    All of mine that you are to have ends at `last_seq`, and is committed up to `committed_seq`: to a node
    outside only what is committed is sent, to a head that joins what is dirty, too."""

    epoch: int
    request_id: int
    common_seq: int
    entries: tuple[ChainEntry, ...]
    last_seq: int
    committed_seq: int


# Leases and liveness


class LeaseRequest(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """To the manager: renew my lease. `sent_at` is on my clock, of incarnation `incarnation`; `last_acked_at` is
    the `sent_at` of the last ping that was answered; `reachable_peers` are the nodes heard of late; `is_caught_up`:
    I am outside and have caught up with the tail, or am joining and now lack nothing; `finished_migration`: my
    chain has taken over all of the move of this number."""

    epoch: int
    incarnation: int
    sent_at: Nanos
    last_acked_at: Nanos
    reachable_peers: tuple[NodeId, ...]
    is_caught_up: bool
    finished_migration: int = 0


class LeaseGrant(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """From the manager: the layout, and a lease of `duration` ns (0: none) that counts from the
    `requested_at` of the ping it answers. As news nobody asked for, `incarnation` is 0."""

    layout: ClusterLayout
    incarnation: int = 0
    requested_at: Nanos = 0
    duration: Nanos = 0


class PeerHeartbeat(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """From node to node, also of other chains: I am here, and follow this version."""

    layout_version: int


CraqMessage = (
    Request
    | Reply
    | Redirect
    | NotReady
    | CraqAdminRequest
    | CraqAdminReply
    | Update
    | Ack
    | LogSyncRequest
    | LogSyncReply
    | VersionQuery
    | VersionReply
    | TxnPrepare
    | TxnVote
    | TxnDecision
    | CatchUpRequest
    | CatchUpReply
    | MigrationChunk
    | MigrationAck
    | LeaseRequest
    | LeaseGrant
    | PeerHeartbeat
)


# Written down


class AppendRecord(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """Entries at the end of the log; all up to `committed_seq` was known to be committed."""

    entries: tuple[ChainEntry, ...]
    committed_seq: int


class TruncateRecord(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """The log was cut back to `last_seq` (a node that joins again drops what was never committed)."""

    last_seq: int


class LayoutVersionRecord(Struct, frozen=True, gc=False, tag=str.lower, array_like=True):
    """The node follows this version; an older one it never will again. Its log is that of this
    chain: it drops one of another chain's."""

    layout_version: int
    chain_id: int


CraqRecord = AppendRecord | TruncateRecord | LayoutVersionRecord | ClusterLayout
