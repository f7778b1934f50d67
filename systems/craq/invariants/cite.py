"""The earlier steps that violations of CRAQ's rules cite, for their pictures."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.durations import format_duration
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.cluster_config import ClusterLayout
from weaklink.systems.craq.message import (
    Ack,
    AppendRecord,
    CatchUpReply,
    ChainEntry,
    LayoutVersionRecord,
    LeaseGrant,
    LogSyncReply,
    SlotHandover,
    SlotTakeover,
    TruncateRecord,
)


def describe_entry(entry: ChainEntry) -> str:
    """Return a one-line description of a log entry.

    >>> from weaklink.systems.craq.message import VersionedWrite
    >>> describe_entry(ChainEntry(282, 5, "c5", 35, (VersionedWrite(3, 7, [1, 2]),)))
    'entry 282 (epoch 5; request 35 of c5; writes 3=[1, 2] as version 7)'
    >>> describe_entry(ChainEntry(282, 5, "", 0, (), error="left out"))
    "entry 282 (epoch 5; error 'left out'; writes nothing)"
    """
    parts = [f"epoch {entry.epoch}"]
    if entry.client:
        parts.append(f"request {entry.id} of {entry.client}")
    if entry.txn_phase:
        parts.append(f"{entry.txn_phase.kind} of a transaction")
    if isinstance(entry.migration, SlotHandover):
        parts.append(
            f"hands over slots {entry.migration.first_slot} to {entry.migration.end_slot - 1}"
        )
    elif isinstance(entry.migration, SlotTakeover):
        migration = entry.migration
        parts.append(
            f"receives chunk {migration.chunk_number} of slots {migration.first_slot} to "
            f"{migration.end_slot - 1}"
        )
    if entry.error:
        parts.append(f"error {entry.error!r}")
    writes = ", ".join(
        f"{write.key}={format_value(write.value)} as version {write.version}"
        for write in entry.writes
    )
    parts.append(f"writes {writes or 'nothing'}")
    return f"entry {entry.seq} ({'; '.join(parts)})"


def entry_where(
    node: NodeId | None, condition: Callable[[ChainEntry], object], *, first: bool = False
) -> CitedStep:
    """Cite the write of a log entry that satisfies `condition`."""

    def find(record: AppendRecord) -> list[ChainEntry]:
        return list(filter(condition, record.entries))

    def describe(record: AppendRecord) -> str:
        return f"appends {describe_entry(find(record)[-1])}"

    return CitedStep.persisting(node, AppendRecord, describe, find, first=first)


def entry(node: NodeId, seq: int) -> CitedStep:
    """Cite the latest write of the entry number `seq` at a node."""
    return entry_where(node, lambda logged: logged.seq == seq)


def creation(created: ChainEntry) -> CitedStep:
    """Cite the step in which a head created an entry."""
    return entry_where(None, lambda logged: logged == created, first=True)


def request(node: NodeId | None, client: str, request_id: int) -> CitedStep:
    """Cite the first write of an entry for a request."""
    return entry_where(node, lambda e: (e.client, e.id) == (client, request_id), first=True)


def version(node: NodeId, key: Any, number: int) -> CitedStep:
    """Cite the write of a version of a key."""
    return entry_where(node, lambda e: any((w.key, w.version) == (key, number) for w in e.writes))


def migration(node: NodeId | None, migration_id: int, kind: type) -> CitedStep:
    """Cite the latest write of a handover or a takeover."""

    def matches(logged: ChainEntry) -> bool:
        part = logged.migration
        return part is not None and type(part) is kind and part.migration_id == migration_id

    return entry_where(node, matches)


def commit(node: NodeId | None, seq: int) -> CitedStep:
    """Cite the commit of an entry."""
    return CitedStep.reaching(node, "commit", seq, f"commits entry {seq}")


def truncation(node: NodeId) -> CitedStep:
    """Cite the latest step in which a node discarded entries."""
    return CitedStep.persisting(
        node, TruncateRecord, lambda record: f"discards the entries after {record.last_seq}"
    )


def ack(node: NodeId) -> CitedStep:
    """Cite the latest acknowledgment that a node has received."""
    return CitedStep.receiving(
        node, Ack, lambda a: f"is told that entry {a.committed_seq} is committed in epoch {a.epoch}"
    )


def neighbor_log(node: NodeId) -> CitedStep:
    """Cite the latest message that told a node how much it has to copy."""
    return CitedStep.receiving(
        node,
        LogSyncReply | CatchUpReply,
        lambda reply: (
            f"learns that its neighbor has {reply.last_seq} entries in epoch {reply.epoch}"
        ),
    )


def describe_layout(layout: ClusterLayout) -> str:
    """Return a one-line description of a layout's chains."""
    chains = (f"{chain.describe_nodes()} in epoch {chain.epoch}" for chain in layout.chains)
    return f"layout {layout.version} ({'; '.join(chains)})"


def adoption(node: NodeId, layout: ClusterLayout) -> CitedStep:
    """Cite the step in which a replica adopted a layout."""
    return CitedStep.persisting(
        node,
        LayoutVersionRecord,
        f"adopts {describe_layout(layout)}",
        lambda record: record.layout_version == layout.version,
    )


def announcement(manager: NodeId | None, layout: ClusterLayout) -> CitedStep:
    """Cite the first announcement of a layout."""
    return CitedStep.sending(
        manager,
        LeaseGrant,
        f"announces {describe_layout(layout)}",
        lambda grant: grant.layout == layout,
        first=True,
    )


def lease(replica: NodeId) -> CitedStep:
    """Cite the latest lease that a manager has granted to a replica."""
    return CitedStep.sending(
        None,
        LeaseGrant,
        lambda grant: f"grants {replica} a lease of {format_duration(grant.duration)}",
        lambda grant: grant.duration,
        to=replica,
    )
