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
    Driver,
    DriverCommand,
    DriverConfig,
    DriverResult,
    InjectCommand,
    InvokeCommand,
    StopCommand,
    SystemSpec,
    WakeCommand,
)
from weaklink.harness.contracts.nemesis import Action, ActionResult, ClusterView
from weaklink.harness.contracts.service_time import NO_SERVICE_TIMES, ServiceTimes
from weaklink.harness.contracts.system import System
from weaklink.harness.history.op import INFO, NEMESIS, Op, info, invoke


class RunOp(Struct, frozen=True):
    """Run a client operation; answered by its completion."""

    f: str
    value: Any = None
    node: str | None = None
    key: Any = UNSET


class InjectActions(Struct, frozen=True):
    """Carry out actions, by one nemesis op, `after` so many ns; answered by the list of
    outcomes."""

    actions: tuple[Action, ...]
    after: Nanos = 0


class GetView(Struct, frozen=True):
    """Answered by the View that a nemesis is shown."""


class WaitFor(Struct, frozen=True):
    """Let this many ns pass."""

    duration: Nanos


class GetNewOps(Struct, frozen=True):
    """Answered by the ops that were reported since the last one, or since the start."""


class EndRun(Struct, frozen=True):
    """End the run; answered by its outcome (`ScenarioResult`). Nothing may follow."""


ScenarioStep = (
    RunOp | InjectActions | GetView | WaitFor | GetNewOps | EndRun | Sequence[RunOp | InjectActions]
)
Scenario = Callable[[], Generator[ScenarioStep, Any, None]]


class ScenarioResult(Struct, frozen=True):
    """The outcome of a story: every op with the time it was reported, the driver's ending, and the
    run's folder."""

    ops: list[Op]
    driver_result: DriverResult
    directory: Path | None = None


class _ScriptedNemesis:
    """A nemesis whose ops carry their actions, and whose completions carry view and outcomes; as
    pickles, since a driver may have it in another process."""

    required_operations: frozenset[str] = frozenset()

    def __init__(self, needs: frozenset[type]) -> None:
        self.required_actions = needs
        self._view: ClusterView | None = None

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        self._view = view
        actions: Sequence[Action] = pickle.loads(op.value)
        return actions

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        return structs.replace(op, value=pickle.dumps((self._view, list(results))))


class _ScenarioInterpreter:
    """Steps of a story: one command or list of commands at a time."""

    def __init__(self, scenario: Scenario, concurrency: int) -> None:
        self.coroutine = scenario()
        self.concurrency = concurrency
        self.ops: list[Op] = []
        self.processes = list(range(concurrency))
        self.step: ScenarioStep = WaitFor(0)
        self.results: list[Any] = []
        self.pending_count = 0
        self.reported_count = 0  # ops that the story was told of

    def start(self, now: Nanos) -> Sequence[DriverCommand]:
        return self._resume(None, now)

    def on_wake(self, now: Nanos) -> Sequence[DriverCommand]:
        if isinstance(self.step, WaitFor):
            return self._resume(None, now)
        delayed = self.step[-1] if isinstance(self.step, Sequence) else self.step
        assert isinstance(delayed, InjectActions)
        return (self._make_command(0, InjectActions(delayed.actions), now),)

    def on_observation(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        self._record(structs.replace(op, time=now))
        return ()

    def on_completion(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        view, value = pickle.loads(op.value) if op.process == NEMESIS else (None, op.value)
        op = structs.replace(op, time=now, index=len(self.ops), value=value)
        self.ops.append(op)
        process = op.process
        thread = -1
        if isinstance(process, int):
            thread = process % self.concurrency
            if op.type == INFO:
                self.processes[thread] = process + self.concurrency
        result = op if thread >= 0 else view if isinstance(self.step, GetView) else value
        if not isinstance(self.step, Sequence):
            return self._resume(result, now)
        self.results[thread] = result  # an Act of a list is its last item
        self.pending_count -= 1
        return self._resume(self.results, now) if not self.pending_count else ()

    def _resume(self, result: Any, now: Nanos) -> Sequence[DriverCommand]:
        try:
            step = self.step = self.coroutine.send(result)
            while isinstance(step, GetNewOps):
                new_ops, self.reported_count = self.ops[self.reported_count :], len(self.ops)
                step = self.step = self.coroutine.send(new_ops)
        except StopIteration:
            return (StopCommand(),)
        if isinstance(step, EndRun):
            return (StopCommand(),)
        if isinstance(step, WaitFor):
            return (WakeCommand(now + step.duration),)
        if not isinstance(step, Sequence):
            return (self._make_command(0, step, now),)
        self.pending_count = len(step)
        self.results = [None] * len(step)
        return [self._make_command(thread, command, now) for thread, command in enumerate(step)]

    def _make_command(
        self, thread: int, step: RunOp | InjectActions | GetView, now: Nanos
    ) -> DriverCommand:
        if isinstance(step, RunOp):
            node = step.node if step.node is not None else UNSET
            op = invoke(
                step.f,
                step.value,
                process=self.processes[thread],
                key=step.key,
                node=node,
                time=now,
            )
            self._record(op)
            return InvokeCommand(thread, op)
        if isinstance(step, InjectActions) and step.after:
            return WakeCommand(now + step.after)
        actions = step.actions if isinstance(step, InjectActions) else ()
        op = info(invoke("act", actions, process=NEMESIS, time=now), UNSET)
        self._record(op)
        return InjectCommand(structs.replace(op, value=pickle.dumps(actions)))

    def _record(self, op: Op) -> None:
        self.ops.append(structs.replace(op, index=len(self.ops)))


def run_scenario(
    driver: Driver,
    scenario: Scenario,
    *,
    system: str | System = "weaklink.harness.testing.echo_system:system",
    seed: int | str = 1,
    concurrency: int = 5,
    directory: Path | None = None,
    system_options: Mapping[str, Any] | None = None,
    options: Mapping[str, Any] | None = None,
    pipeline: int = 1,
    costs: ServiceTimes = NO_SERVICE_TIMES,
    hosts: str | tuple[str, ...] = "local",
    required_actions: frozenset[type] = frozenset(),
) -> ScenarioResult:
    """Run a story on this driver, with three nodes; raises what the story's own assertions raise. A
    system that is not given by name can only be simulated. `required_actions` are the actions that the driver
    has to be made ready for."""
    from weaklink.harness.runner.components import build_system

    name = system if isinstance(system, str) else system.name
    spec = SystemSpec(name, 3, system_options or {})
    built_system = build_system(spec) if isinstance(system, str) else system
    nemesis = _ScriptedNemesis(required_actions)
    interpreter = _ScenarioInterpreter(scenario, concurrency)
    config = DriverConfig(
        spec,
        built_system,
        nemesis,
        seed,
        concurrency,
        directory,
        options or {},
        pipeline,
        costs,
        hosts,
    )
    result = ScenarioResult(
        interpreter.ops, driver.drive(config, interpreter, lambda status: None), directory
    )
    if isinstance(interpreter.step, EndRun):
        with suppress(StopIteration):
            interpreter.coroutine.send(result)
    return result
