"""Faults that take the cluster's help: members leave and come again, killed nodes come back with an
empty disk, ranges of keys move."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from random import Random
from typing import Annotated

from msgspec import Meta

from weaklink.harness.contracts.nemesis import (
    Action,
    Actions,
    Administer,
    Kill,
    Outcome,
    Start,
    View,
    Wipe,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, NEMESIS, Op, invoke
from weaklink.nemesis import completion, target
from weaklink.nemesis.options import Fault, FaultOptions, TargetedOptions
from weaklink.nemesis.process import Process, kill

REMOVE, ADD = "remove-node", "add-node"
ASKS = frozenset({REMOVE, ADD})
TRIES = 3  # to take a node in again, each as long as the system's client tries

Acting = Generator[Action, Outcome, None]


def remove(node: NodeId) -> Administer:
    """The action that removes a node from the cluster."""
    return Administer(invoke(REMOVE, node, process=NEMESIS))


def add(node: NodeId) -> Administer:
    """The action that adds a node to the cluster."""
    return Administer(invoke(ADD, node, process=NEMESIS))


def may_be_done(outcome: Outcome) -> bool:
    """Whether what was asked for took effect, or may yet."""
    return outcome.done or outcome.proof.get("type") == INFO


def asking(action: Administer, tries: int = TRIES) -> Generator[Action, Outcome, Outcome]:
    """Ask for something until it is done, or so many times; what became of the last."""
    outcome = yield action
    for _ in range(tries - 1):
        if outcome.done:
            break
        outcome = yield action
    return outcome


class Member:
    """shrink removes members, but never leaves fewer than `min_members`, nor so few of them running
    that they are no majority; grow adds what this package has removed and is running.

    It remembers which nodes it has out: those whose removal was done, or may have been.
    """

    needs: frozenset[type] = frozenset({Administer})
    asks = ASKS

    def __init__(self, *, min_members: int = 2) -> None:
        self._min_members = min_members
        self._out: tuple[NodeId, ...] = ()
        self._why = ""

    def plan(self, op: Op, view: View, rng: Random) -> Acting:
        """Remove the targets, one after another; or add all that this package has out."""
        if op.f == "shrink":
            return self._shrink(op, view, rng)
        return self._grow(view)

    def _shrink(self, op: Op, view: View, rng: Random) -> Acting:
        members = [n for n in view.members or view.nodes if n not in self._out]
        nodes, _ = target.aim(op, view, rng, lambda n: n in members and view.runs(n))
        self._why = "" if nodes else f"no member is {op.value['targets']} now"
        for node in nodes:
            left = [member for member in members if member != node]
            self._why = self._against(node, members, left, view)
            if not self._why and may_be_done((yield remove(node))):
                members = left
                self._out = tuple(sorted({*self._out, node}))

    def _against(
        self, node: NodeId, members: Sequence[NodeId], left: Sequence[NodeId], view: View
    ) -> str:
        """Why a node should not be removed now; "" if it may be."""
        if node not in members:
            return f"{node} is no member"
        if len(left) < self._min_members:
            return f"without {node} {len(left)} would be left, fewer than {self._min_members}"
        running = sum(view.runs(member) for member in left)
        if running < len(left) // 2 + 1:
            return f"without {node} only {running} of {len(left)} members would run"
        return ""

    def _grow(self, view: View) -> Acting:
        self._why = completion.NOTHING_TO_HEAL
        for node in self._out:
            if not view.runs(node):
                self._why = f"{node} does not run"
            elif (yield from asking(add(node))).done:
                self._out = tuple(n for n in self._out if n != node)
            else:  # whatever stands in the way of this one stands in the way of all
                return

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """Installed with the nodes that were removed, and who is left; healed with those that were
        added. What could not be added is still out, and tried again by the next grow: no other
        fault begins or ends meanwhile, perhaps the one that stands in its way."""
        pairs = zip(actions, outcomes, strict=True)
        nodes = tuple(
            action.op.value
            for action, outcome in pairs
            if isinstance(action, Administer) and outcome.done
        )
        counts = completion.counted(actions, outcomes)
        if op.f == "grow":
            return completion.ended(
                op, "member", outcomes, targets=nodes, why=self._why, proof=counts
            )
        left = next((o.proof["value"] for o in reversed(outcomes) if o.done), None)
        shape = f"{' '.join(nodes)} out"
        if isinstance(left, list | tuple):
            shape += f", {' '.join(map(str, left))} left"
        return completion.started(
            op, "member", outcomes, targets=nodes, shape=shape, why=self._why, proof=counts
        )


DUE = "to be wiped"  # counted at a kill, for the checker to hold against what was wiped


class KillAndWipe:
    """kill; and start, by way of a removal, a wipe and an addition.

    It remembers which nodes it has out of the cluster: those whose removal was done or may have
    been, and which have not been added since. `kills` are kill and start under other names;
    `tries` is how often a removal is asked for.

    A member that forgets its votes and what it has acknowledged breaks what every replicated log
    relies on, so that even a correct one would lose writes. So a killed node is first removed from
    the cluster, then its disk is wiped, then it is started, and then added again. A node that
    cannot be removed is started with all that it had persisted.

    A system may see to this by itself: with `announced` false nobody is told that a disk is lost.
    """

    needs: frozenset[type] = frozenset({Kill, Start, Wipe, Administer})
    asks = ASKS

    def __init__(
        self, *, announced: bool = True, kills: Process | None = None, tries: int = 1
    ) -> None:
        self._announced = announced
        self._tries = tries
        if not announced:
            self.needs, self.asks = self.needs - {Administer}, frozenset()
        self._kill = kills or kill()
        self._out: tuple[NodeId, ...] = ()

    def plan(self, op: Op, view: View, rng: Random) -> Actions:
        """Kill the targets; or bring back all that this package holds, one after another."""
        planned = self._kill.plan(op, view, rng)
        if op.f == "kill":
            return planned
        held = [action.node for action in planned if isinstance(action, Start)]
        if not self._announced:
            return [action for node in held for action in (Wipe(node), Start(node))]
        return self._bring_back(held, view)

    def _bring_back(self, held: Sequence[NodeId], view: View) -> Acting:
        waiting = [node for node in self._out if node in view.up]
        for node in held:
            # also where it seems to be none: it may be, by now
            removed = yield from asking(remove(node), self._tries)
            was_member = node in (view.members or view.nodes)
            if was_member and node not in self._out and may_be_done(removed):
                self._out = (*self._out, node)  # else another package has it out, and adds it
            if removed.done:
                yield Wipe(node)
            if (yield Start(node)).done and node in self._out:
                yield from self._take_in(node)
        for node in waiting:
            yield from self._take_in(node)

    def _take_in(self, node: NodeId) -> Acting:
        if (yield from asking(add(node))).done:
            self._out = tuple(n for n in self._out if n != node)

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """Report what was killed; for a healed fault, how many nodes were removed, wiped and
        added."""
        pairs = [
            (action, outcome)
            for action, outcome in zip(actions, outcomes, strict=True)
            if isinstance(action, Kill | Start)
        ]
        plain = self._kill.done(op, [a for a, _ in pairs], [o for _, o in pairs])
        counts = completion.counted(actions, outcomes)
        if op.f == "kill":
            return completion.with_proof(plain, {**counts, DUE: counts.get("killed", 0)})
        targets = plain.value.get("targets", ())
        fault = plain.value["fault"]
        return completion.ended(op, fault, outcomes, targets=targets, proof=counts)


BEGIN, FINISH = "begin-move", "move-range"
SLOTS = 64  # what keys are hashed into; a move is of some that follow one another


class Move:
    """start-move has a range begin to move, so that other faults may come while it is under way;
    stop-move waits until all of it is there, and has the rest of it follow if it began in several
    places. A range has at least `slots` slots, and goes to one of `shards`."""

    needs: frozenset[type] = frozenset({Administer})
    asks = frozenset({BEGIN, FINISH})

    def __init__(self, *, shards: int = 2, slots: int = 8) -> None:
        self._shards = shards
        self._slots = slots
        self._moving: tuple[int, int, int] | None = None  # first slot, last slot, where to
        self._why = ""

    def plan(self, op: Op, view: View, rng: Random) -> Acting:
        """Begin a move, or finish the move that this package has begun."""
        return self._begin(rng) if op.f == "start-move" else self._finish()

    def _begin(self, rng: Random) -> Acting:
        self._why = "the last one is not finished"
        size = rng.randint(self._slots, max(self._slots, SLOTS // 2))
        first = rng.randint(0, SLOTS - size)
        for shard in rng.sample(range(self._shards), self._shards):
            if self._moving is not None:
                return
            drawn = (first, first + size - 1, shard)
            outcome = yield _administer(BEGIN, drawn)
            self._why = f"slots {first} to {drawn[1]} are in shard {shard} already"
            if outcome.proof.get("value") != []:  # it has begun, or may have, or begins later
                self._moving = drawn

    def _finish(self) -> Acting:
        self._why = completion.NOTHING_TO_HEAL
        if self._moving is not None and (yield _administer(FINISH, self._moving)).done:
            self._moving = None

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """Installed with the slots that are moving, from where and to where; healed when they are
        there. A move that could not be finished is tried again by the next stop-move."""
        begun = [o.proof["value"] for o in outcomes if o.done and o.proof.get("value")]
        if op.f == "stop-move":
            proof = {"moved": 1} if any(o.done for o in outcomes) else {}
            return completion.ended(op, "move", outcomes, targets=(), why=self._why, proof=proof)
        shape = "slots {} to {} from chain {} to {}".format(*begun[-1]) if begun else ""
        telling = [o for o in outcomes if not o.done or o.proof.get("value")]
        return completion.started(
            op, "move", telling, targets=(), shape=shape, why=self._why, proof={}
        )


def _administer(f: str, drawn: Sequence[int]) -> Administer:
    return Administer(invoke(f, list(drawn), process=NEMESIS))


class KillOptions(TargetedOptions):
    """Kill nodes with SIGKILL, and restart them when the fault ends.

    Attributes:
        wipe: Restart with an empty disk. The node is removed from the cluster before the wipe,
            and added again afterwards.
        silent_wipe: With `wipe`, do not remove the node from the cluster or add it again.
    """

    wipe: bool = False
    silent_wipe: bool = False


def kill_fault(options: KillOptions) -> Fault:
    nemesis = KillAndWipe(announced=not options.silent_wipe) if options.wipe else kill()
    return Fault(nemesis, "kill", "start")


class MembershipOptions(TargetedOptions):
    """Remove members from the cluster, and add them again when the fault ends.

    Attributes:
        min_members: The number of members that always remain.
    """

    min_members: Annotated[int, Meta(ge=1)] = 2


def membership_fault(options: MembershipOptions) -> Fault:
    return Fault(Member(min_members=options.min_members), "shrink", "grow")


class MoveShardsOptions(FaultOptions):
    """Move ranges of keys between shards.

    Attributes:
        shards: The number of shards that a range may move to.
        slots: The minimum size of a range, out of 64 hash slots.
    """

    shards: Annotated[int, Meta(ge=1)] = 2
    slots: Annotated[int, Meta(ge=1, le=SLOTS)] = 8


def move_shards_fault(options: MoveShardsOptions) -> Fault:
    return Fault(Move(shards=options.shards, slots=options.slots), "start-move", "stop-move")
