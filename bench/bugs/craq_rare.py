"""Bugs of chain replication and CRAQ that take a rare situation, for `weaklink explore` to find.
No plan of craq was made for any of them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from weaklink.bugs.craq import manager
from weaklink.bugs.plant import node, rare
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import Effect
from weaklink.harness.contracts.workload import Variant
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.catch_up import Joining
from weaklink.systems.craq.cluster_config import Layout
from weaklink.systems.craq.manager import Manager
from weaklink.systems.craq.message import (
    PREPARE,
    Entry,
    Ping,
    Prepare,
    Query,
    Stage,
    Sync,
    Version,
)
from weaklink.systems.craq.node import Node
from weaklink.systems.craq.operation import transacted
from weaklink.systems.craq.read_path import Freshness, Reading, Tolerance
from weaklink.systems.craq.store import Cell
from weaklink.systems.craq.two_phase_commit import Across

GRACE: Nanos = 200 * MS


class AnyVersion(Reading):
    """Takes what the tail says for the answer to whatever read its client waits for."""

    def version(self, source: NodeId, version: Version, now: Nanos) -> list[Effect]:
        waiting = self.waiting.get(version.client)
        if waiting is not None:
            version = replace(version, id=waiting.id)
        return super().version(source, version, now)

    def _dirty(self, cell: Cell, version: int) -> Any:
        return cell.dirty.get(version, cell.value)


class AnswersInGrace(Reading):
    """The tail says for 200 ms more which version is committed when its lease is over."""

    def query(self, source: NodeId, query: Query, now: Nanos) -> list[Effect]:
        return super().query(source, query, now - GRACE)


class NoMargin(Manager):
    """Waits for a lease as long as that lasts on its own clock."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.times = replace(self.times, drift=0.0, margin=0)


class PreparesAgain(Across):
    """Does not know a transaction again that is over."""

    def _prepare(self, prepare: Prepare, now: Nanos) -> list[Effect]:
        store = self.node.store
        txn = (prepare.client, prepare.id)
        if txn in store.ended:
            outcome = transacted(prepare.parts, self.node.newest)
            if not outcome.error and not any(key in store.locks for _, key, _ in prepare.parts):
                return self.node.enter(*txn, outcome, now, Stage(PREPARE, prepare.home))
        return super()._prepare(prepare, now)


class AnySync(Joining):
    """Takes what its predecessor says of any log that it had for what it says of this."""

    def sync(self, source: NodeId, sync: Sync, now: Nanos) -> list[Effect]:
        own = replace(sync, life=self.node.life, have=self.node.store.last)
        return super().sync(source, own, now)


class NoDrift(Freshness):
    """Counts how old a value is as if all clocks went at one speed."""

    def __init__(self, tolerance: Tolerance, drift: float) -> None:
        super().__init__(tolerance, 0.0)


class LeaseEndsAtTick(Node):
    """Compares its lease with the time of its last tick, so the lease lasts until the first tick
    after its end."""

    _ticked: Nanos = 0

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        if name == "tick":
            self._ticked = now
        return super().timer(name, now)

    def is_serving(self, now: Nanos) -> bool:
        return super().is_serving(self._ticked)


class RefusesAtHead(Node):
    """The head answers a compare-and-set that does not match at once, since it changes nothing. A
    head that has been replaced compares with an old value."""

    def add(self, entry: Entry, now: Nanos) -> list[Effect]:
        if entry.error == "precondition-failed" and entry.stage is None:
            return [self._reply(entry)]
        return super().add(entry, now)


class CutsInMemory(Joining):
    """Drops the entries that its chain never got, but does not write that down. They are back in
    its log after the next restart."""

    def _cut_back(self, base: int) -> list[Effect]:
        super()._cut_back(base)
        return []


class ForgetsJoining(Manager):
    """When it takes a lost node out of a chain, it forgets that another is still joining. That one
    then counts as a full member, whatever it lacks."""

    def _next(self, number: int, stay: tuple[NodeId, ...], now: Nanos) -> Layout | None:
        layout = super()._next(number, stay, now)
        if layout is None or stay == self.layout.chains[number].chain:
            return layout
        return self.layout.changed(number, stay)


class TrustsNodeClock(Manager):
    """Counts a lease from the time in the ping, as the node does. But that is a time on the node's
    clock, which may be behind the manager's."""

    def _ping(self, node: NodeId, ping: Ping, now: Nanos) -> list[Effect]:
        effects = super()._ping(node, ping, now)
        if self.lease_for(node, now):
            self.granted[node] = ping.sent
        return effects


VARIANTS: dict[str, Variant] = {
    "any-sync": rare(
        "what a predecessor said of an earlier log is taken for this one's",
        node(joining_type=AnySync),
    ),
    "prepares-again": rare(
        "a transaction that is over is prepared again by a late copy",
        node(across_type=PreparesAgain),
    ),
    "bound-without-margin": rare(
        "how old a value may be is counted as if all clocks went at one speed",
        node(freshness_type=NoDrift),
    ),
    "query-grace": rare(
        "a tail says which version is committed for 200 ms after its lease",
        node(reading_type=AnswersInGrace),
    ),
    "any-version": rare(
        "the tail's answer about one read is taken for one about the next",
        node(reading_type=AnyVersion),
    ),
    "fence-without-margin": rare(
        "the manager waits for a lease as if all clocks went at one speed", manager(NoMargin)
    ),
    "lease-ends-at-tick": rare(
        "a replica notices the end of its lease only at its next tick", node(LeaseEndsAtTick)
    ),
    "refusal-at-head": rare(
        "a head refuses a compare-and-set by itself, even after it has been replaced",
        node(RefusesAtHead),
    ),
    "cut-not-written": rare(
        "entries that a returning node dropped are back in its log after a restart",
        node(joining_type=CutsInMemory),
    ),
    "joining-forgotten": rare(
        "a node that is still joining counts as a member once another node is lost",
        manager(ForgetsJoining),
    ),
    "fence-by-node-clock": rare(
        "the manager counts a lease from a time on the replica's clock", manager(TrustsNodeClock)
    ),
}
