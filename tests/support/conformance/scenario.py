"""Scenarios: generator functions that control a driver one step at a time.

    def scenario():
        completion = yield RunOp("put", 5, node="n1")
        first, second = yield [RunOp("echo", 1), RunOp("echo", 2)]  # concurrently
        results = yield InjectActions((KillNode("n1"),))
        yield WaitFor(200 * MS)
        scenario_result = yield EndRun()

The steps in a list run concurrently, each on the thread given by its index. Several may be
InjectActions, of which only the last step may have a delay. A process retires after an info
completion.
"""

from __future__ import annotations

import pickle
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

from msgspec import UNSET, Struct, structs

from weaklink.checker.run.exits import judge_exit
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.op import INFO, NEMESIS, Op, info, invoke
from weaklink.harness.interfaces.driver import (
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
from weaklink.harness.interfaces.service_time import ServiceTimes
from weaklink.harness.interfaces.system import System
from weaklink.nemesis.actions import Action, ActionResult, ClusterView


class RunOp(Struct, frozen=True):
    """A step that runs a client operation. The scenario receives its completion."""

    f: str
    value: Any = None
    node: str | None = None
    key: Any = UNSET


class InjectActions(Struct, frozen=True):
    """A step that applies actions in one nemesis operation, after a delay in nanoseconds.

    The scenario receives a list with the ActionResult of each action.
    """

    actions: tuple[Action, ...]
    after: Nanos = 0


class GetView(Struct, frozen=True):
    """A step that gives the scenario the ClusterView that a nemesis would see."""


class WaitFor(Struct, frozen=True):
    """A step that waits for `duration` nanoseconds."""

    duration: Nanos


class GetNewOps(Struct, frozen=True):
    """A step that gives the scenario the operations recorded since the previous such step."""


class EndRun(Struct, frozen=True):
    """A final step that ends the run. The scenario receives the ScenarioResult."""


ScenarioStep = (
    RunOp | InjectActions | GetView | WaitFor | GetNewOps | EndRun | Sequence[RunOp | InjectActions]
)
Scenario = Callable[[], Generator[ScenarioStep, Any, None]]


class ScenarioResult(Struct, frozen=True):
    """The timestamped operations, the driver's result and the run directory of a scenario."""

    ops: list[Op]
    driver_result: DriverResult
    directory: Path | None = None


class _ScriptedNemesis:
    """A nemesis that applies the actions carried by each operation.

    Its completions carry the cluster view and the results. Both directions are pickled, because a
    driver may run the nemesis in another process.
    """

    required_operations: frozenset[str] = frozenset()

    def __init__(self, needs: frozenset[type]) -> None:
        self.required_actions = needs
        self._view: ClusterView | None = None

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return the fault actions that the test scenario has pickled in `op.value`.

        The cluster state `view` is saved, so that `complete_op` can pass it back to the scenario.
        """
        self._view = view
        actions: Sequence[Action] = pickle.loads(op.value)
        return actions

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Complete a nemesis operation with the data that the test scenario is waiting for.

        The completion's value is the pickled pair `(cluster view, action results)`.
        """
        return structs.replace(op, value=pickle.dumps((self._view, list(results))))


class _ScenarioInterpreter:
    """An interpreter that turns each step of a scenario into driver commands."""

    def __init__(self, scenario: Scenario, concurrency: int) -> None:
        self.coroutine = scenario()
        self.concurrency = concurrency
        self.ops: list[Op] = []
        self.processes = list(range(concurrency))
        self.step: ScenarioStep = WaitFor(0)
        self.results: list[Any] = []
        self.pending_count = 0
        self.reported_count = 0  # Operations already returned by GetNewOps.

    def start(self, now: Nanos) -> Sequence[DriverCommand]:
        """Start the scenario, and return the driver commands for its first step."""
        return self._resume(None, now)

    def on_wake(self, now: Nanos) -> Sequence[DriverCommand]:
        """Continue the scenario after a wait, or inject the actions whose delay has passed."""
        if isinstance(self.step, WaitFor):
            return self._resume(None, now)
        delayed = self.step[-1] if isinstance(self.step, Sequence) else self.step
        assert isinstance(delayed, InjectActions)
        return (self._make_command(-1, InjectActions(delayed.actions), now),)

    def on_observation(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Add an observed event, such as a role change, to the history. Return no commands."""
        self._record(structs.replace(op, time=now))
        return ()

    def on_completion(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Record a completion, and resume the scenario once its whole current step is done."""
        view = None
        value = op.value
        if op.process == NEMESIS:
            view, value = pickle.loads(op.value)
        op = structs.replace(op, time=now, index=len(self.ops), value=value)
        self.ops.append(op)

        result: Any
        position: Any  # The index of the result, in a step with several parts.
        if isinstance(op.process, int):
            thread = op.process % self.concurrency
            if op.type == INFO:
                self.processes[thread] = op.process + self.concurrency
            result = op
            position = thread
        else:
            result = view if isinstance(self.step, GetView) else value
            position = op.key

        if not isinstance(self.step, Sequence):
            return self._resume(result, now)
        self.results[position] = result
        self.pending_count -= 1
        if self.pending_count:
            return ()
        return self._resume(self.results, now)

    def _resume(self, result: Any, now: Nanos) -> Sequence[DriverCommand]:
        """Send `result` to the scenario, and return the driver commands for its next step."""
        try:
            step = self.step = self.coroutine.send(result)
            while isinstance(step, GetNewOps):
                new_ops = self.ops[self.reported_count :]
                self.reported_count = len(self.ops)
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
        """Build the driver command that executes a scenario step, and record its invocation."""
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
            return InvokeCommand(thread, self.ops[-1])
        if isinstance(step, InjectActions) and step.after:
            return WakeCommand(now + step.after)
        actions = step.actions if isinstance(step, InjectActions) else ()
        # The key identifies the step among concurrent ones.
        op = info(invoke("act", actions, process=NEMESIS, key=thread, time=now), UNSET)
        self._record(op)
        return InjectCommand(structs.replace(op, value=pickle.dumps(actions)))

    def _record(self, op: Op) -> None:
        self.ops.append(structs.replace(op, index=len(self.ops)))


NO_SERVICE_TIMES = ServiceTimes()


def run_scenario(
    driver: Driver,
    scenario: Scenario,
    *,
    system: str | System = "echo_system:system",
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
    """Run a scenario on a driver, with a cluster of three nodes.

    Assertion errors from the scenario propagate to the caller.

    Args:
        driver: The driver under test.
        scenario: The generator function to run.
        system: A system's name, or an instance. An instance can only be simulated.
        seed: The run's seed.
        concurrency: The number of client threads.
        directory: The run's directory, if it needs one.
        system_options: The options of a system that is given by name.
        options: The driver's options.
        pipeline: The number of threads that share each client.
        costs: The nodes' service times.
        hosts: Where the nodes run, as in a plan.
        required_actions: The action types that the driver must prepare for.
    """
    from weaklink.harness.build.components import build_system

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
        judge_exit=judge_exit,
    )
    result = ScenarioResult(
        interpreter.ops, driver.drive(config, interpreter, lambda status: None), directory
    )
    if isinstance(interpreter.step, EndRun):
        with suppress(StopIteration):
            interpreter.coroutine.send(result)
    return result
