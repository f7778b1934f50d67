"""A cluster in memory that carries out actions as the drivers do, and faults run against it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

import msgspec

from tests.support.fakes.perfect_store import play
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.contracts.nemesis import (
    DAMAGED,
    FULL,
    REPLACE,
    Action,
    Administer,
    BumpClock,
    Change,
    Corrupt,
    Crash,
    Cut,
    FaultReport,
    Kill,
    Load,
    Mend,
    MendDisk,
    Outcome,
    Pause,
    ResetClock,
    Resume,
    Role,
    Save,
    Shape,
    Start,
    StrobeClock,
    Terminate,
    View,
    Wipe,
    history_name,
)
from weaklink.harness.faults.injection import Ills, administered, injection, refusal
from weaklink.harness.history.op import INFO, NEMESIS, Op, fail, info, ok
from weaklink.nemesis import REGISTRY
from weaklink.nemesis.package import Package, build_package, compose


class World:
    """Nodes that are up or down, running or paused, who of them votes, and the tags in force on
    their links. `answers` are how the next changes of members end: ok, fail, lost (info, never
    done) or late (info, but done)."""

    def __init__(
        self,
        nodes: int = 3,
        managers: int = 0,
        roles: Mapping[str, Role] | None = None,
        seed: int = 1,
    ) -> None:
        self.nodes = tuple(f"n{i + 1}" for i in range(nodes))
        self.managers = tuple(f"m{i + 1}" for i in range(managers))
        self.up = {*self.nodes, *self.managers}
        self.paused: set[str] = set()
        self.tags: dict[str, Action] = {}
        self.roles = dict(roles or {})
        self.members = self.nodes
        self.forgetful: set[str] = set()  # members that have lost their disk: never right
        self.answers: list[str] = []
        self.disks = dict.fromkeys(self.nodes, 10)
        self.broken: set[str] = set()  # nodes that do not start again
        self.versions: dict[str, Any] = {}  # options that nodes were last started with, if any
        self.refused: list[Any] = []  # options with which no node starts
        self.began_anew: set[str] = set()  # from a backup
        self.unreadable: set[str] = set()  # nodes that cannot
        self.ills = Ills()
        self.ended: set[str] = set()  # nodes that found no room on their disks
        self.acts: list[Action] = []
        self.rng = Random(seed)

    def view(self) -> View:
        roles = {node: role for node, role in self.roles.items() if node in self.up}
        up, paused = frozenset(self.up), frozenset(self.paused)
        return View(self.nodes, self.managers, up, paused, roles, self.members, self.ills.now)

    def write(self, node: str) -> None:
        """A node has something to write: it ends where there is no room."""
        if (node, FULL) in self.ills.now and node in self.up:
            self.up.discard(node)
            self.ended.add(node)

    def carry_out(self, action: Action) -> Outcome:
        """What becomes of an action."""
        outcome = self._carry_out(action)
        if outcome.done:
            self.ills.note(action)
        return outcome

    def _carry_out(self, action: Action) -> Outcome:
        why = refusal(action, self.view(), self.tags, {"add-node", "remove-node", REPLACE})
        if why:
            return Outcome(False, why)
        self.acts.append(action)
        if isinstance(action, Cut | Shape):
            self.tags[action.tag] = action
        elif isinstance(action, Mend):
            begun = self.tags.pop(action.tag)
            return Outcome(True, "", {"dropped" if isinstance(begun, Cut) else "delayed": 3})
        elif isinstance(action, Kill | Crash | Terminate):
            self.up.discard(action.node)
            self.paused.discard(action.node)
            lost = {"lost": 2} if isinstance(action, Crash) else {}
            signal = 15 if isinstance(action, Terminate) else 9
            return Outcome(True, "", {"signal": signal, **lost})
        elif isinstance(action, Save):
            return Outcome(True, "", {"bytes": 9})
        elif isinstance(action, Load):
            if action.node in self.unreadable:
                return Outcome(False, "the backup cannot be read")
            self.began_anew.add(action.node)
            return Outcome(True, "", {"restored": 1})
        elif isinstance(action, Change):
            self.versions[action.node] = dict(action.to)
        elif isinstance(action, Start):
            if action.node in self.broken or self.versions.get(action.node) in self.refused:
                return Outcome(False, "it does not start")
            if (action.node, DAMAGED) in self.ills.now:
                return Outcome(False, "a record is damaged", {"refused": 1})
            self.up.add(action.node)
        elif isinstance(action, BumpClock | StrobeClock):
            return Outcome(True, "", {"moved_ms": 5})
        elif isinstance(action, ResetClock):
            return Outcome(True, "", {"off_ms": 5})
        elif isinstance(action, Corrupt):
            return Outcome(True, "", {"damaged": 1})
        elif isinstance(action, MendDisk) and action.what == FULL and action.node in self.ended:
            self.ended.discard(action.node)
            return Outcome(True, "", {"refused": 1, "ended": 1})
        elif isinstance(action, Pause):
            self.paused.add(action.node)
            return Outcome(True, "", {"state": "stopped"})
        elif isinstance(action, Resume):
            self.paused.discard(action.node)
        elif isinstance(action, Wipe):
            return self._wipe(action.node)
        elif isinstance(action, Administer):
            return administered(self._change(action.op))
        return Outcome(True)

    def _wipe(self, node: str) -> Outcome:
        held, self.disks[node] = self.disks[node], 0
        if node in self.members:
            self.forgetful.add(node)
        return Outcome(True, "", {"records": held})

    def _change(self, op: Op) -> Op:
        """A change of members, done if a majority runs; one that is exchanged stays a member."""
        running = self.up - self.paused
        answer = self.answers.pop(0) if self.answers else "ok"
        if sum(node in running for node in self.members) < len(self.members) // 2 + 1:
            answer = "lost"
        if answer in ("ok", "late"):
            others = [node for node in self.members if node != op.value]
            self.members = tuple(sorted([*others, *([op.value] if op.f != "remove-node" else [])]))
        if answer == "ok":
            return ok(op, list(self.members))
        return fail(op, "refused") if answer == "fail" else info(op, "timeout")

    @property
    def is_whole(self) -> bool:
        runs = self.up == {*self.nodes, *self.managers} and not self.paused and not self.tags
        return runs and self.members == self.nodes and not self.ills.now

    def do(self, nemesis: Any, f: str, targets: Any = None, package: str = "p") -> FaultReport:
        """Inject one op; its report."""
        value = {"package": package} | ({"targets": targets} if targets is not None else {})
        return self.inject(nemesis, Op(0, 0, NEMESIS, INFO, f, value))[1]

    def inject(self, nemesis: Any, op: Op) -> tuple[Op, FaultReport]:
        running = injection(op, nemesis, self.view(), self.rng)
        outcomes: list[Outcome] | None = None
        try:
            while True:
                outcomes = [*map(self.carry_out, running.send(outcomes))]  # type: ignore[arg-type]
        except StopIteration as over:
            done: Op = over.value
        assert done.type == INFO and done.process == NEMESIS
        return done, msgspec.convert(done.value, FaultReport)


NEEDED: dict[str, dict[str, Any]] = {  # options, by fault
    "upgrade": {"to": {"version": 2}},
    "exec": {"command": ["migrate"]},
}


def package(fault: str, name: str = "", seed: int = 1, **options: Any) -> Package:
    """Build a package from the options of a plan's entry."""
    entry = NEEDED.get(fault, {}) | options
    return build_package(
        REGISTRY[fault], entry, Random(seed), 5 * SECOND, name or history_name(fault)
    )


def run(
    world: World, packages: Sequence[Package], limit: Nanos = 60 * SECOND
) -> list[tuple[Op, FaultReport]]:
    """Run packages as a plan does, until all is healed: each invocation with its report."""
    whole = compose(packages)
    found: list[tuple[Op, FaultReport]] = []

    def heard(op: Op) -> Op:
        found.append((op, world.inject(whole.nemesis, op)[1]))
        return op

    main = gen.time_limit(limit, gen.nemesis(gen.map(heard, whole.generator)))
    play(gen.phases(main, gen.nemesis(gen.map(heard, whole.final_generator))), 1)
    return found
