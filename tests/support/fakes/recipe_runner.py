"""Run a recipe workload against the in-memory ZooKeeper, as a driver would."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

from tests.support.fakes.zookeeper_server import FakeZkSimulation, FakeZkWatchEvent
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INFO, Op
from weaklink.harness.interfaces.driver import InvokeCommand, StopCommand, WakeCommand
from weaklink.harness.interfaces.workload import Workload


def drop_randomly(
    probability: float, seed: int = 1, include_requests: bool = False
) -> Callable[[str, Any], bool]:
    """Return a predicate that randomly drops responses, but never watch events.

    Set `include_requests` only if clients send one request at a time, because a lost request blocks
    all later requests of its session.
    """
    rng = Random(seed)
    return lambda target, message: (
        (include_requests or target != "n1")
        and not isinstance(message, FakeZkWatchEvent)
        and rng.random() < probability
    )


def run_recipe(
    workload: Workload,
    *,
    seconds: float = 8,
    concurrency: int = 6,
    rate: float = 100,
    seed: int = 1,
    session_timeout_s: float = 2,
    should_drop: Callable[[str, Any], bool] = lambda target, message: False,
    prepare: Callable[[FakeZkSimulation], object] = lambda simulation: None,
) -> tuple[History, FakeZkSimulation]:
    """Run the workload and its final operations, and return the history and the simulation.

    `prepare` may schedule additional events before the run starts.
    """
    simulation = FakeZkSimulation(
        timeout=SECOND,
        session_timeout=round(session_timeout_s * SECOND),
        should_drop=should_drop,
        latency=1_000_000,
    )
    ops = gen.stagger(round(SECOND / rate), workload.generator, Random(f"{seed} stagger"))
    stages = [gen.time_limit(round(seconds * SECOND), gen.clients(ops)), gen.sleep(4 * SECOND)]
    if workload.final_generator is not None:
        stages.append(gen.clients(workload.final_generator))
    return _RecipeDriver(workload, simulation, concurrency, seed, gen.phases(*stages)).drive(
        prepare
    )


class _RecipeDriver:
    def __init__(
        self,
        workload: Workload,
        simulation: FakeZkSimulation,
        concurrency: int,
        seed: int,
        generator: gen.Generator,
    ) -> None:
        self._workload = workload
        self._simulation = simulation
        self._seed = seed
        self._interpreter = Interpreter(generator, concurrency, lambda op: None)
        self._wake_id = 0
        self._is_finished = False
        simulation.on_complete = self._on_completion

    def drive(
        self, prepare: Callable[[FakeZkSimulation], object]
    ) -> tuple[History, FakeZkSimulation]:
        prepare(self._simulation)
        self._simulation.schedule(
            0, lambda: self._execute(self._interpreter.start(self._simulation.now))
        )
        while not self._is_finished:
            self._simulation.step()
        return History(self._simulation.history), self._simulation

    def _on_completion(self, name: str, op: Op) -> None:
        if op.type == INFO:
            self._simulation.remove_client(name)
        self._execute(self._interpreter.on_completion(op, self._simulation.now))

    def _execute(self, commands: Any) -> None:
        for command in commands:
            if isinstance(command, InvokeCommand):
                self._invoke(command.op)
            elif isinstance(command, WakeCommand):
                self._wake_id += 1
                wake_id = self._wake_id
                self._simulation.schedule(
                    max(command.time, self._simulation.now), lambda n=wake_id: self._on_wake(n)
                )
            elif isinstance(command, StopCommand):
                self._is_finished = True

    def _on_wake(self, wake_id: int) -> None:
        if wake_id == self._wake_id:
            self._execute(self._interpreter.on_wake(self._simulation.now))

    def _invoke(self, op: Op) -> None:
        name = f"c{op.process}"
        if name not in self._simulation.clients:
            rng = Random(f"{self._seed} {name}")
            wrap = self._workload.wrap_client
            self._simulation.add_client(
                name, lambda client: wrap(client, name, rng) if wrap else client
            )
        self._simulation.invoke(name, op)
