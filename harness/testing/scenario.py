"""A story: a generator function that drives a driver step by step, with exact control.

    def story():
        done = yield Do("put", 5, node="n1")            # -> the completion
        first, second = yield [Do("echo", 1), Do("echo", 2)]   # at the same time
        outcomes = yield Act(Kill("n1"))                # -> the driver's outcomes
        yield Rest(200 * MS)
        told = yield Over()                             # -> what came of it all

Each Do runs on a thread of its own, by its place in the list; a process that got an info retires.
A list may end with one Act.
"""

from __future__ import annotations

import pickle
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

from msgspec import UNSET, Struct, structs

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.driver import (
    Command,
    Driver,
    Ending,
    Inject,
    Invoke,
    Setup,
    Stop,
    SystemSpec,
    Wake,
)
from weaklink.harness.contracts.nemesis import Action, Outcome, View
from weaklink.harness.contracts.service_time import NO_COSTS, Costs
from weaklink.harness.contracts.system import System
from weaklink.harness.history.op import INFO, NEMESIS, Op, info, invoke


class Do(Struct, frozen=True):
    """Run a client operation; answered by its completion."""

    f: str
    value: Any = None
    node: str | None = None
    key: Any = UNSET


class Act(Struct, frozen=True):
    """Carry out actions, by one nemesis op, `after` so many ns; answered by the list of
    outcomes."""

    actions: tuple[Action, ...]
    after: Nanos = 0


class Look(Struct, frozen=True):
    """Answered by the View that a nemesis is shown."""


class Rest(Struct, frozen=True):
    """Let this many ns pass."""

    time: Nanos


class Recorded(Struct, frozen=True):
    """Answered by the ops that were reported since the last one, or since the start."""


class Over(Struct, frozen=True):
    """End the run; answered by its outcome (`Told`). Nothing may follow."""


Step = Do | Act | Look | Rest | Recorded | Over | Sequence[Do | Act]
Story = Callable[[], Generator[Step, Any, None]]


class Told(Struct, frozen=True):
    """The outcome of a story: every op with the time it was reported, the driver's ending, and the
    run's folder."""

    ops: list[Op]
    ending: Ending
    folder: Path | None = None


class _Verbatim:
    """A nemesis whose ops carry their actions, and whose completions carry view and outcomes; as
    pickles, since a driver may have it in another process."""

    asks: frozenset[str] = frozenset()

    def __init__(self, needs: frozenset[type]) -> None:
        self.needs = needs
        self._view: View | None = None

    def plan(self, op: Op, view: View, rng: Random) -> Sequence[Action]:
        self._view = view
        actions: Sequence[Action] = pickle.loads(op.value)
        return actions

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        return structs.replace(op, value=pickle.dumps((self._view, list(outcomes))))


class _Teller:
    """Steps of a story: one command or list of commands at a time."""

    def __init__(self, story: Story, concurrency: int) -> None:
        self.story = story()
        self.concurrency = concurrency
        self.ops: list[Op] = []
        self.processes = list(range(concurrency))
        self.step: Step = Rest(0)
        self.answers: list[Any] = []
        self.missing = 0
        self.heard = 0  # ops that the story was told of

    def start(self, now: Nanos) -> Sequence[Command]:
        return self._go_on(None, now)

    def woken(self, now: Nanos) -> Sequence[Command]:
        if isinstance(self.step, Rest):
            return self._go_on(None, now)
        late = self.step[-1] if isinstance(self.step, Sequence) else self.step
        assert isinstance(late, Act)
        return (self._command(0, Act(late.actions), now),)

    def observed(self, op: Op, now: Nanos) -> Sequence[Command]:
        self._record(structs.replace(op, time=now))
        return ()

    def completed(self, op: Op, now: Nanos) -> Sequence[Command]:
        view, value = pickle.loads(op.value) if op.process == NEMESIS else (None, op.value)
        op = structs.replace(op, time=now, index=len(self.ops), value=value)
        self.ops.append(op)
        process = op.process
        place = -1
        if isinstance(process, int):
            place = process % self.concurrency
            if op.type == INFO:
                self.processes[place] = process + self.concurrency
        answer = op if place >= 0 else view if isinstance(self.step, Look) else value
        if not isinstance(self.step, Sequence):
            return self._go_on(answer, now)
        self.answers[place] = answer  # an Act of a list is its last item
        self.missing -= 1
        return self._go_on(self.answers, now) if not self.missing else ()

    def _go_on(self, answer: Any, now: Nanos) -> Sequence[Command]:
        try:
            step = self.step = self.story.send(answer)
            while isinstance(step, Recorded):
                news, self.heard = self.ops[self.heard :], len(self.ops)
                step = self.step = self.story.send(news)
        except StopIteration:
            return (Stop(),)
        if isinstance(step, Over):
            return (Stop(),)
        if isinstance(step, Rest):
            return (Wake(now + step.time),)
        if not isinstance(step, Sequence):
            return (self._command(0, step, now),)
        self.missing = len(step)
        self.answers = [None] * len(step)
        return [self._command(place, command, now) for place, command in enumerate(step)]

    def _command(self, place: int, step: Do | Act | Look, now: Nanos) -> Command:
        if isinstance(step, Do):
            node = step.node if step.node is not None else UNSET
            op = invoke(
                step.f, step.value, process=self.processes[place], key=step.key, node=node, time=now
            )
            self._record(op)
            return Invoke(place, op)
        if isinstance(step, Act) and step.after:
            return Wake(now + step.after)
        actions = step.actions if isinstance(step, Act) else ()
        op = info(invoke("act", actions, process=NEMESIS, time=now), UNSET)
        self._record(op)
        return Inject(structs.replace(op, value=pickle.dumps(actions)))

    def _record(self, op: Op) -> None:
        self.ops.append(structs.replace(op, index=len(self.ops)))


def tell(
    driver: Driver,
    story: Story,
    *,
    system: str | System = "weaklink.harness.testing.echo:system",
    seed: int | str = 1,
    concurrency: int = 5,
    folder: Path | None = None,
    system_options: Mapping[str, Any] | None = None,
    options: Mapping[str, Any] | None = None,
    pipeline: int = 1,
    costs: Costs = NO_COSTS,
    hosts: str | tuple[str, ...] = "local",
    needs: frozenset[type] = frozenset(),
) -> Told:
    """Run a story on this driver, with three nodes; raises what the story's own assertions raise. A
    system that is not given by name can only be simulated. `needs` are the actions that the driver
    has to be made ready for."""
    from weaklink.harness.runner.components import build_system

    name = system if isinstance(system, str) else system.name
    spec = SystemSpec(name, 3, system_options or {})
    built = build_system(spec) if isinstance(system, str) else system
    nemesis = _Verbatim(needs)
    teller = _Teller(story, concurrency)
    setup = Setup(
        spec, built, nemesis, seed, concurrency, folder, options or {}, pipeline, costs, hosts
    )
    outcome = Told(teller.ops, driver.drive(setup, teller, lambda status: None), folder)
    if isinstance(teller.step, Over):
        with suppress(StopIteration):
            teller.story.send(outcome)
    return outcome
