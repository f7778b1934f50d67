"""Faults of disks: slow syncs, no room, and kills that lose or tear what was not synced.

A kill (SIGKILL) takes a process away, and leaves what it had written to the machine, synced or not.
`lose-unsynced` and `torn-write` take away from the node's file what was not synced, which is a
model of a power cut: the harness knows up to where it was synced, and cuts the file there.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

from weaklink.harness.base.durations import MS, Nanos, show
from weaklink.harness.base.options import Period
from weaklink.harness.contracts.nemesis import (
    FULL,
    SLOW,
    Action,
    Actions,
    Corrupt,
    Crash,
    FillDisk,
    Kill,
    MendDisk,
    Outcome,
    SlowDisk,
    Start,
    View,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import completion, target
from weaklink.nemesis.base import Holding, nodes_in
from weaklink.nemesis.membership import TRIES, Acting, KillAndWipe
from weaklink.nemesis.options import Fault, TargetedOptions
from weaklink.nemesis.process import Process

MEND = "mend-disk"


class Disks(Holding):
    """slow-disk or fill-disk, and mend-disk: which mends each disk that it broke, and starts a node
    that has ended since its disk was full."""

    def __init__(
        self, begin: str, what: str, strike: Callable[[NodeId], Action], words: str
    ) -> None:
        needs = frozenset({type(strike("n1")), MendDisk, *([Start] if what == FULL else [])})
        super().__init__("disk", begin, needs, words)
        self._what, self._strike = what, strike
        self._ended: tuple[NodeId, ...] = ()

    def plan(self, op: Op, view: View, rng: Random) -> Actions:
        """Break the disks of the targets; or mend all that it broke."""
        if op.f != self._begin:
            return self._mend(view)
        broken = {node for node, ill in view.ills if ill == self._what}
        nodes, self.why = target.aim(op, view, rng, lambda n: n in view.up - broken)
        return [self._strike(node) for node in nodes]

    def _mend(self, view: View) -> Acting:
        for node in self._held:
            mended = yield MendDisk(node, self._what)
            if mended.proof.get("ended"):
                self._ended = (*self._ended, node)
        for node in self._ended:
            yield Start(node)

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """Installed; healed with what the disks counted, once the nodes are up again."""
        if op.f == self._begin:
            return super().done(op, actions, outcomes)
        pairs = list(zip(actions, outcomes, strict=True))
        mended = nodes_in([a for a, o in pairs if o.done and isinstance(a, MendDisk)])
        started = nodes_in([a for a, o in pairs if o.done and isinstance(a, Start)])
        self._held = tuple(node for node in self._held if node not in mended)
        self._ended = tuple(node for node in self._ended if node not in started)
        return completion.ended(op, "disk", outcomes, targets=mended or started)


def slow(delay: Nanos) -> Disks:
    """The fault that delays each sync."""
    return Disks("slow-disk", SLOW, lambda node: SlowDisk(node, delay), f"syncs +{show(delay)}")


def fill() -> Disks:
    """The fault that fills a disk: a node that has to write then ends."""
    return Disks("fill-disk", FULL, FillDisk, "full")


def lose() -> Process:
    """A kill that loses what was not synced; the nodes start when the disk is mended."""
    return Process("disk", "lose-unsynced", Crash, Start, "lost what was not synced")


def tear() -> Process:
    """A kill that leaves a part of what was not synced, which ends within a record."""
    return Process("disk", "torn-write", lambda node: Crash(node, torn=True), Start, "torn")


class Corruption:
    """corrupt: kill a node, damage a record, and see it refuse to start; and mend-disk, which
    brings it back with an empty disk, or (with `last`) as it is.

    A node finds that out when it starts, by the record's checksum, and must not start then. To
    start from the intact records before it would not be sound: the damaged one, and all behind it,
    hold votes and entries that the node has told others of; it would vote twice, or take back what
    a majority has counted on. So the disk is mended as a lost one is (KillAndWipe): the node is
    removed, its disk wiped, and it comes in again as a new member.

    The last record is another matter: a checksum cannot tell a record that was damaged from one
    that was torn when the node was killed, and which nobody was told of. It is dropped, and the
    node starts. With `last` this is what happens: no replicated log that believes its disk survives
    that for certain (Alagappan et al., Protocol-Aware Recovery for Consensus-Based Storage, FAST
    2018).
    """

    def __init__(self, *, announced: bool = True, last: bool = False) -> None:
        self._last = last
        kills = Process("disk", "corrupt", Kill, Start)
        self._lost = KillAndWipe(announced=announced, kills=kills, tries=TRIES)
        self._kills = kills
        self.asks: frozenset[str] = frozenset() if last else self._lost.asks
        needs = frozenset({Kill, Start}) if last else self._lost.needs
        self.needs: frozenset[type] = needs | {Corrupt}

    def plan(self, op: Op, view: View, rng: Random) -> Actions:
        """Kill the targets; then damage a record on each node that is down. A node whose damaged
        record is not the last one tries to start, in vain."""
        if op.f == MEND:
            return self._kills.plan(op, view, rng) if self._last else self._lost.plan(op, view, rng)
        kills = self._kills.plan(op, view, rng)
        nodes = [action.node for action in kills if isinstance(action, Kill)]
        return self._strike(nodes if self._last else self._few(nodes, view), rng)

    def _few(self, nodes: Sequence[NodeId], view: View) -> Sequence[NodeId]:
        """The replicas among these nodes, but so few that a majority of the others runs: a damaged
        node can only come back if that majority takes it in."""
        fit = [node for node in nodes if node in view.nodes]
        room = (len(view.nodes) - 1) // 2 - sum(node not in view.up for node in view.nodes)
        if nodes and not fit:
            self._kills.why = f"{' '.join(nodes)} is no replica: it could not come in again"
        elif fit and room <= 0:
            self._kills.why = "too few others run, which have to take it in again"
        return fit[: max(0, room)]

    def _strike(self, nodes: Sequence[NodeId], rng: Random) -> Acting:
        for node in nodes:
            if not (yield Kill(node)).done:
                continue
            damaged = yield Corrupt(node, rng.random(), self._last)
            if not self._last or not damaged.done:
                yield Start(node)

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """Installed where a record was damaged, with counts of damaged nodes and of nodes that
        would not start; healed as after a lost disk."""
        if op.f == MEND:
            part = self._kills if self._last else self._lost
            return part.done(op, actions, outcomes)
        pairs = list(zip(actions, outcomes, strict=True))
        damaged = tuple(a.node for a, o in pairs if isinstance(a, Corrupt) and o.done)
        up = {a.node for a, o in pairs if isinstance(a, Start) and o.done}
        hit = [(a, o) for a, o in pairs if isinstance(a, Kill) and o.done and a.node not in up]
        self._kills.done(op, [a for a, _ in hit], [o for _, o in hit])  # it holds these now
        proof = completion.summed(outcomes)
        corrupted = [o for a, o in pairs if isinstance(a, Corrupt)] or [o for _, o in pairs]
        words = "last record damaged" if self._last else "record damaged"
        shape = " ".join((*damaged, words))
        return completion.started(
            op, "disk", corrupted, targets=damaged, shape=shape, why=self._kills.why, proof=proof
        )  # fmt: skip


class SlowDiskOptions(TargetedOptions):
    """Delay every sync to disk.

    Attributes:
        delay: The additional time that each sync takes.
    """

    delay: Period = 20 * MS


def slow_disk_fault(options: SlowDiskOptions) -> Fault:
    return Fault(slow(options.delay), "slow-disk", MEND)


class FillDiskOptions(TargetedOptions):
    """Fill disks. A node that crashes on a write is restarted when the fault ends."""


def fill_disk_fault(options: FillDiskOptions) -> Fault:
    return Fault(fill(), "fill-disk", MEND)


class LoseUnsyncedOptions(TargetedOptions):
    """Kill nodes and discard their unsynced writes, as a power failure does."""


def lose_unsynced_fault(options: LoseUnsyncedOptions) -> Fault:
    return Fault(lose(), "lose-unsynced", MEND)


class TornWriteOptions(TargetedOptions):
    """Kill nodes and keep a torn prefix of their unsynced writes."""


def torn_write_fault(options: TornWriteOptions) -> Fault:
    return Fault(tear(), "torn-write", MEND)


class CorruptOptions(TargetedOptions):
    """Kill nodes and corrupt a stored record, then restart them with empty disks.

    Attributes:
        silent_wipe: Wipe a node's disk without removing the node from the cluster first.
        last: Corrupt the last record, which a node cannot distinguish from a torn write. The
            node then restarts with its disk.
    """

    silent_wipe: bool = False
    last: bool = False


def corrupt_fault(options: CorruptOptions) -> Fault:
    return Fault(Corruption(announced=not options.silent_wipe, last=options.last), "corrupt", MEND)
