"""Run the generator of a live plan in virtual time, against a register store with a queue."""

from __future__ import annotations

import heapq
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from tests.support.fakes.nemesis_cluster import FakeFaultCluster
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.build.generators import GeneratorBuilder
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.history import History
from weaklink.harness.history.op import NEMESIS, Op, fail, info, observation, ok
from weaklink.harness.interfaces import driver
from weaklink.nemesis.schedule.package import compose_packages

CLIENT = {"read": {"get": "/{key}"}, "write": {"put": "/{key}/{value}"}}
ONE_CLIENT = {"episode": "alone", "fault": "none", "duration": "300ms", "concurrency": 1}
MANY_CLIENTS = {"episode": "together", "fault": "none", "duration": "2s"}


@dataclass
class QueueingServer:
    """Serves requests in order, also those whose clients have given up.

    Attributes:
        service_time: Returns how long a request that arrives at some time keeps a worker busy.
        workers: How many requests it handles at once.
        hangs_at: The number of pending requests at which it stops for good.
        is_down: Returns whether it answers with an error at some time.
        cpu_shares: The shares of the time for which its nodes run, and wait for a CPU.
        delay_while_paused: How much longer each request takes while a node is paused.
    """

    service_time: Callable[[Nanos], Nanos] = lambda now: MS
    workers: int = 1
    hangs_at: int | None = None
    is_down: Callable[[Nanos], bool] = lambda now: False
    cpu_shares: tuple[float, float] = (0, 0)
    delay_while_paused: float = 0
    _ends: list[Nanos] = field(default_factory=list)
    _values: dict[Any, Any] = field(default_factory=dict)
    _is_hung: bool = False

    def accept(self, op: Op, now: Nanos, *, is_paused: bool) -> tuple[float, Op]:
        """Return when a request will be answered, and how."""
        self._ends = sorted(end for end in self._ends if end > now)
        self._is_hung |= len(self._ends) + 1 == self.hangs_at
        if self._is_hung:
            return float("inf"), op
        if self.is_down(now):
            return now + MS, fail(op, "status-503")
        start = self._ends[-self.workers] if len(self._ends) >= self.workers else now
        self._ends.append(start + self.service_time(now))
        if op.f == "write":
            self._values[op.key] = op.value
        delay = self.delay_while_paused if is_paused else 0
        return self._ends[-1] + delay, ok(op, self._values.get(op.key))


def make_plan(timeout: str = "", **keys: Any) -> dict[str, Any]:
    """Return the plan of a program that is never started."""
    system = {"command": ["true", "{client}"], "client": {"http": CLIENT}}
    if timeout:
        system["timeout"] = timeout
    return {"name": "queue", "system": system, "driver": "live", "workload": "register", **keys}


def run_against(server: QueueingServer, plan: Any) -> History:
    """Return the history of a plan, whose only faults may be pauses."""
    built = load_built_plan(plan)
    nemesis = compose_packages(built.faults).nemesis
    cluster = FakeFaultCluster()
    ops: list[Op] = []
    generator = GeneratorBuilder(built, None).build()
    interpreter = Interpreter(generator, built.plan.concurrency, ops.append)
    queue: list[tuple[Nanos, int, Op | None]] = []
    sequence = count()
    now = wake_time = min_timeout = 0
    commands = interpreter.start(now)
    while not any(isinstance(command, driver.StopCommand) for command in commands):
        for command in commands:
            if isinstance(command, driver.WakeCommand):
                wake_time = command.time
                heapq.heappush(queue, (wake_time, next(sequence), None))
            elif isinstance(command, driver.ExtendTimeoutsCommand):
                min_timeout = command.timeout
            elif isinstance(command, driver.InvokeCommand):
                deadline = now + max(min_timeout, built.system.client_settings.timeout)
                end, completion = server.accept(command.op, now, is_paused=bool(cluster.paused))
                if end > deadline:
                    completion = (fail if command.op.f == "read" else info)(command.op, "timeout")
                heapq.heappush(queue, (min(end, deadline), next(sequence), completion))
            elif isinstance(command, driver.InjectCommand):
                completion, _ = cluster.inject(nemesis, command.op)
                heapq.heappush(queue, (now, next(sequence), completion))
            elif answer := _answer(command, [share * now for share in server.cpu_shares]):
                heapq.heappush(queue, (now, next(sequence), answer))
        now, _, op = heapq.heappop(queue)
        assert now < 600 * SECOND, "the run does not end"
        if op is None:
            commands = interpreter.on_wake(now) if now == wake_time else ()
        elif op.is_client or op.process == NEMESIS:
            commands = interpreter.on_completion(op, now)
        else:
            commands = interpreter.on_observation(op, now)
    return History(ops)


def _answer(command: Any, cpu_times: list[float]) -> Op | None:
    if isinstance(command, driver.MeasureCpuUseCommand):
        uses = {"n1": driver.CpuUse(*cpu_times)}
        return observation("state", driver.NODES_INSPECTED, observed=uses)
    if isinstance(command, driver.CountMessagesCommand | driver.RefreshRolesCommand):
        return observation("state", driver.NODES_INSPECTED, observed={})
    if isinstance(command, driver.CheckHealthCommand):
        return observation("state", driver.HEALTH_CHECKED, observed={})
    if isinstance(command, driver.CompareReplicasCommand):
        return observation("state", driver.REPLICAS_COMPARED)
    assert isinstance(command, driver.DumpStacksCommand), command
    return None
