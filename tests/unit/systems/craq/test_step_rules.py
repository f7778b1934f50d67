"""Tests that each step rule of CRAQ accepts a correct trace, and rejects it with one change."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.tampered_traces import (
    ObservedStep,
    Tampering,
    add_effect,
    after,
    change_output,
    change_received,
    drop_output,
    find_violation,
    hide_received,
    sync_last,
)
from weaklink.harness.base.durations import SECOND
from weaklink.harness.interfaces.state_machine import Persist, Send
from weaklink.systems.craq.cluster_config import ClusterLayout
from weaklink.systems.craq.message import (
    Ack,
    AppendRecord,
    ChainEntry,
    DiskProbeReply,
    DiskRecord,
    LayoutVersionRecord,
    LeaseGrant,
    LeaseRequest,
    LogSyncReply,
    Reply,
    Request,
    TruncateRecord,
    TxnDecision,
    TxnPrepare,
    TxnVote,
    Update,
    VersionedWrite,
    VersionReply,
)
from weaklink.systems.zookeeper.message import StreamItem

SERVICE = "service craq nodes=3 managers=1 ensemble=0"
START = "run 200ms; client c1 n1; client c2 n1; c2 read k; settle; c1 write k 1; settle"
WRITE = f"{SERVICE}; {START}; c1 write k 2; settle"
IN_TRANSIT = "c1 write k 2; deliver c1->n1; c2 read k; deliver c2->n1"
DIRTY_READ = f"{SERVICE}; {START}; {IN_TRANSIT}; deliver n1->n3; deliver n3->n1; settle"
BOUNDED_READ = f"{SERVICE} read_mode=bounded bound=100ms; {START}; {IN_TRANSIT}; settle"
EVENTUAL_READ = (
    f"{SERVICE} read_mode=eventual; {START}; {IN_TRANSIT}; settle; wait 5s; c2 read k; settle"
)
ELECTED = "service craq nodes=2 managers=1 ensemble=1; run 1500ms"


def change_entries(**changes: Any) -> Tampering:
    """Change the entries that a replica writes and sends."""

    def change(container: Any) -> tuple[ChainEntry, ...]:
        return tuple(replace(entry, **changes) for entry in container.entries)

    def tamper(step: ObservedStep) -> None:
        if step.name == "n1":
            change_output(AppendRecord, entries=change)(step)
            change_output(Update, entries=change)(step)

    return tamper


def delay_dirty_read(step: ObservedStep) -> None:
    if step.source == "c2" and step.machine.store.last_seq == 2:
        step.now += SECOND // 5


def slow_down_manager(step: ObservedStep) -> None:
    if step.name == "m1":
        step.now //= 2


def answer_at_once(step: ObservedStep) -> None:
    if step.message.f == "read" and step.machine.store.last_seq == 2:
        step.effects.append(Send(step.source, Reply(step.message.id, 1, "", 1, 1)))


def acknowledge_at_once(step: ObservedStep) -> None:
    if step.message.f == "write":
        step.effects.append(Send(step.source, Reply(step.message.id, 1, "", None, 1)))


def write_locked_key(step: ObservedStep) -> Persist:
    store = step.machine.store
    writes = (VersionedWrite("bob", 2, 0),)
    entry = ChainEntry(store.last_seq + 1, step.machine.epoch, "c9", 1, writes)
    return Persist(AppendRecord((entry,), 0))


CASES: list[tuple[str, str, Tampering]] = [
    ("state-not-synced", WRITE, sync_last(AppendRecord)),
    ("state-not-synced", WRITE, drop_output(LayoutVersionRecord)),
    ("state-not-synced", WRITE, sync_last(ClusterLayout)),
    ("state-not-synced", WRITE, change_output(Ack, last_seq=9)),
    ("invalid-layout-adopted", "spare", change_output(LayoutVersionRecord, layout_version=99)),
    ("invalid-layout-adopted", WRITE, change_output(DiskRecord, disk_id=7)),
    ("invalid-entry", WRITE, change_received(Update, epoch=7)),
    ("invalid-entry", WRITE, change_entries(epoch=7)),
    ("invalid-entry", WRITE, change_entries(writes=(VersionedWrite("k", 1, 0),))),
    ("request-applied-twice", WRITE, change_entries(id=1)),
    ("committed-entry-lost", WRITE, add_effect(Ack, lambda step: Persist(TruncateRecord(0)))),
    ("commit-without-ack", WRITE, change_received(Ack, committed_seq=0)),
    ("commit-without-ack", WRITE, change_received(Ack, epoch=7)),
    ("uncommitted-entry-exposed", WRITE, after(Request, acknowledge_at_once)),
    ("uncommitted-entry-exposed", WRITE, change_output(Ack, committed_seq=9)),
    ("serving-without-lease", WRITE, change_received(LeaseGrant, requested_at=-7)),
    ("dirty-read", DIRTY_READ, after(Request, answer_at_once)),
    ("dirty-read", DIRTY_READ, change_received(VersionReply, epoch=7)),
    ("dirty-read", BOUNDED_READ, delay_dirty_read),
    ("wrong-version", DIRTY_READ, change_output(VersionReply, version=2)),
    ("wrong-version", DIRTY_READ, change_received(VersionReply, version=2)),
    ("wrong-version", EVENTUAL_READ, change_output(Reply, value=2)),
    ("acted-before-joining", "spare", change_received(LogSyncReply, last_seq=99)),
    ("lock-ignored", "two_phases", add_effect(TxnPrepare, write_locked_key)),
    ("invalid-decision", "two_phases", hide_received(TxnVote)),
    ("invalid-decision", "two_phases", change_received(TxnDecision, error="busy")),
    ("uncommitted-entry-exposed", "two_phases", change_output(TxnDecision, error="busy")),
    ("uncommitted-entry-exposed", "move", change_output(LeaseRequest, finished_migration=99)),
    ("invalid-lease", WRITE, change_output(LeaseGrant, duration=9 * SECOND)),
    ("invalid-lease", ELECTED, hide_received(StreamItem)),
    ("eviction-during-lease", "spare", slow_down_manager),
    ("unsafe-reconfiguration", "spare", hide_received(DiskProbeReply)),
    ("unsafe-reconfiguration", "spare", change_received(LeaseRequest, is_caught_up=False)),
]


@pytest.mark.parametrize("trace", sorted({trace for _, trace, _ in CASES if ";" in trace}))
def test_correct_trace_breaks_no_rule(trace: str) -> None:
    assert find_violation(trace) is None


@pytest.mark.parametrize(("code", "trace", "tamper"), CASES, ids=[case[0] for case in CASES])
def test_changed_trace_breaks_a_rule(code: str, trace: str, tamper: Tampering) -> None:
    assert find_violation(trace, tamper) == f"craq-{code}"
