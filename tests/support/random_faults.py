"""Stress-test a simulated system with continuous client load and random faults."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from random import Random
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.rng import random_stream
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import INFO, INVOKE, NEMESIS, OK, Op, invoke
from weaklink.harness.interfaces.driver import (
    DriverCommand,
    DriverConfig,
    DriverResult,
    InjectCommand,
    InvokeCommand,
    StopCommand,
    SystemSpec,
    WakeCommand,
)
from weaklink.harness.interfaces.system import System
from weaklink.nemesis.actions import (
    CLIENTS,
    Action,
    ActionResult,
    ClusterView,
    DropLinks,
    HealLinks,
    KillNode,
    PauseNode,
    ResumeNode,
    ShapeLinks,
    StartNode,
)

OpFactory = Callable[[Random, int, System, int], Op]  # (rng, unique number, system, thread)
FaultChooser = Callable[[ClusterView, Random], Sequence[Action]]
REQUIRED_ACTIONS = frozenset(
    {KillNode, PauseNode, DropLinks, ShapeLinks, StartNode, ResumeNode, HealLinks}
)


class RandomNemesis:
    """A nemesis whose "storm" operation injects a random fault, and "calm" heals all."""

    required_actions = REQUIRED_ACTIONS

    def __init__(self, kinds: Sequence[str | FaultChooser]) -> None:
        self.kinds = tuple(kinds)
        self.tags: dict[str, None] = {}
        self.tag_count = 0

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        if op.f == "calm":
            return self._heal_all(view)
        for kind in rng.choices(self.kinds, k=9):
            choose: FaultChooser = kind if callable(kind) else getattr(self, "_" + kind)
            if actions := choose(view, rng):
                return actions  # Otherwise the kind does not apply now, so try another.
        return ()

    def complete_op(
        self, op: Op, actions: Sequence[Action], outcomes: Sequence[ActionResult]
    ) -> Op:
        return replace(op, type=INFO, value=[str(a) for a in actions])

    def _heal_all(self, view: ClusterView) -> list[Action]:
        actions: list[Action] = [HealLinks(tag) for tag in self.tags]
        self.tags.clear()
        actions += [ResumeNode(node) for node in sorted(view.paused)]
        return actions + [StartNode(node) for node in view.nodes if node not in view.up]

    def _calm(self, view: ClusterView, rng: Random) -> list[Action]:
        return self._heal_all(view)

    def _kill(self, view: ClusterView, rng: Random) -> list[Action]:
        up = sorted(view.up)
        return [KillNode(n) for n in rng.sample(up, min(len(up), rng.choice((1, 1, 2, len(up)))))]

    def _leader(self, view: ClusterView, rng: Random) -> list[Action]:
        leader = view.nodes_with_role("leader")
        return [rng.choice((KillNode, PauseNode))(n) for n in leader if n not in view.paused]

    def _start(self, view: ClusterView, rng: Random) -> list[Action]:
        down = [n for n in view.nodes if n not in view.up]
        return [StartNode(n) for n in down if rng.random() < 0.7]

    def _pause(self, view: ClusterView, rng: Random) -> list[Action]:
        return [PauseNode(n) for n in sorted(view.up - view.paused) if rng.random() < 0.4]

    def _resume(self, view: ClusterView, rng: Random) -> list[Action]:
        return [ResumeNode(n) for n in sorted(view.paused) if rng.random() < 0.7]

    def _new_tag(self) -> str:
        self.tag_count += 1
        self.tags[f"t{self.tag_count}"] = None
        return f"t{self.tag_count}"

    def _random_links(
        self, view: ClusterView, rng: Random, probability: float
    ) -> tuple[tuple[str, str], ...]:
        endpoints = (*view.nodes, CLIENTS) if rng.random() < 0.3 else view.nodes
        links = [(a, b) for a in endpoints for b in endpoints if a != b]
        return tuple(link for link in links if rng.random() < probability)

    def _cut(self, view: ClusterView, rng: Random) -> list[Action]:
        links = self._random_links(view, rng, rng.choice((0.2, 0.5)))
        return [DropLinks(self._new_tag(), links)] if links else []

    def _split(self, view: ClusterView, rng: Random) -> list[Action]:
        side = {n: rng.random() < 0.5 for n in view.nodes}
        leaders = view.nodes_with_role("leader")
        if leaders and rng.random() < 0.5:
            side = {n: n in leaders for n in view.nodes}
        links = tuple((a, b) for a in side for b in side if side[a] != side[b])
        return [DropLinks(self._new_tag(), links)] if links else []

    def _shape(self, view: ClusterView, rng: Random) -> list[Action]:
        links = self._random_links(view, rng, rng.choice((0.3, 1.0)))
        if not links:
            return []
        shape = ShapeLinks(
            self._new_tag(),
            links,
            delay=rng.choice((0, 1, 20, 80)) * MS,
            jitter=rng.choice((0, 1, 20)) * MS,
            loss=rng.choice((0, 0, 0.05, 0.3)),
            duplicate=rng.choice((0, 0.2)),
            reorder=rng.choice((0, 0.3)),
        )
        return [shape]

    def _mend(self, view: ClusterView, rng: Random) -> list[Action]:
        healed = [tag for tag in self.tags if rng.random() < 0.5]
        for tag in healed:
            del self.tags[tag]
        return [HealLinks(tag) for tag in healed]


DEFAULT_FAULT_KINDS = (
    *("kill", "leader", "start", "start", "pause", "resume", "resume", "cut", "split", "split"),
    *("shape", "mend", "mend", "calm"),
)


class StressInterpreter:
    """A minimal interpreter for stress tests.

    `clients` processes invoke operations from `make_op` while faults are injected for
    `fault_duration`. Then all faults are healed, and the clients continue at a lower rate for
    `recovery`. Finally, each of `final_ops` is invoked once.
    """

    def __init__(
        self,
        system: System,
        make_op: OpFactory,
        rng: Random,
        *,
        clients: int,
        fault_duration: Nanos,
        recovery: Nanos = 5 * SECOND,
        fault_interval: Nanos = 80 * MS,
        think_time: Nanos = 40 * MS,
        final_ops: Sequence[Op] = (),
    ) -> None:
        self.system = system
        self.make_op = make_op
        self.rng = rng
        self.clients = clients
        self.fault_duration = fault_duration
        self.end = fault_duration + recovery
        self.fault_interval = fault_interval
        self.think_time = think_time
        self.final_ops = list(final_ops)
        self.history: list[Op] = []
        self.healed_at: Nanos = -1
        self.queue: list[tuple[Nanos, int, Callable[[Nanos], list[DriverCommand]]]] = []
        self.event_count = self.op_count = self.pending_count = 0
        self.process_by_thread = {t: t for t in range(clients)}
        self.thread_by_process = {t: t for t in range(clients)}
        self.stopped = False
        self.is_nemesis_busy = False  # A nemesis operation may take time.

    def start(self, now: Nanos) -> Sequence[DriverCommand]:
        for t in range(self.clients):
            self._schedule(
                now + self.rng.randrange(self.think_time),
                lambda now, t=t: self._invoke_next(t, now),
            )
        self._schedule(now + self.fault_interval, self._inject_fault)
        self._schedule(self.fault_duration, self._heal_faults)
        return self._run_due_events(now)

    def on_observation(self, op: Op, now: Nanos) -> Sequence[Any]:
        self._record(op, now)
        return ()

    def on_wake(self, now: Nanos) -> Sequence[DriverCommand]:
        return self._run_due_events(now)

    def on_completion(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        self._record(op, now)
        if op.process == NEMESIS:
            self.is_nemesis_busy = False
            if op.f == "calm" and now >= self.fault_duration:
                self.healed_at = now
            return self._run_due_events(now)
        self.pending_count -= 1
        thread = self.thread_by_process[op.process]
        if op.type == INFO:
            process = self.process_by_thread[thread] = op.process + self.clients
            self.thread_by_process[process] = thread
        think_time = self.think_time if now < self.fault_duration else 4 * self.think_time
        delay = self.rng.randrange(think_time) if now < self.end else 0
        self._schedule(now + delay, lambda now: self._invoke_next(thread, now))
        return self._run_due_events(now)

    def _schedule(self, time: Nanos, callback: Callable[[Nanos], list[DriverCommand]]) -> None:
        self.event_count += 1
        heappush(self.queue, (time, self.event_count, callback))

    def _run_due_events(self, now: Nanos) -> list[DriverCommand]:
        commands: list[DriverCommand] = []
        while self.queue and self.queue[0][0] <= now:
            commands += heappop(self.queue)[2](now)
        if self.queue:
            commands.append(WakeCommand(self.queue[0][0]))
        elif not self.pending_count and not self.stopped:
            self.stopped = True
            commands.append(StopCommand())
        return commands

    def _invoke_next(self, thread: int, now: Nanos) -> list[DriverCommand]:
        if now < self.end:
            op = self.make_op(self.rng, self.op_count, self.system, thread)
        elif self.final_ops:
            op = self.final_ops.pop(0)
        else:
            return []
        self.op_count += 1
        op = replace(op, process=self.process_by_thread[thread], type=INVOKE)
        self.pending_count += 1
        return [InvokeCommand(thread, self._record(op, now))]

    def _inject_fault(self, now: Nanos) -> list[DriverCommand]:
        if now >= self.fault_duration:
            return []
        self._schedule(now + self.rng.randrange(2 * self.fault_interval), self._inject_fault)
        if self.is_nemesis_busy:
            return []
        self.is_nemesis_busy = True
        return [InjectCommand(self._record(invoke("storm", process=NEMESIS), now))]

    def _heal_faults(self, now: Nanos) -> list[DriverCommand]:
        if self.is_nemesis_busy:
            self._schedule(now + 10 * MS, self._heal_faults)
            return []
        self.is_nemesis_busy = True
        return [InjectCommand(self._record(invoke("calm", process=NEMESIS), now))]

    def _record(self, op: Op, now: Nanos) -> Op:
        op = replace(op, index=len(self.history), time=now)
        self.history.append(op)
        return op


class StressRun:
    """The history and driver result of a finished stress test."""

    def __init__(self, interpreter: StressInterpreter, result: DriverResult) -> None:
        self.history = interpreter.history
        self.client_ops = [op for op in interpreter.history if op.is_client]
        self.healed_at = interpreter.healed_at
        self.end = interpreter.end
        self.result = result

    @property
    def recovery_time(self) -> Nanos:
        """The time from healing until a write invoked after it is first acknowledged."""
        invoked_at: dict[Any, Nanos] = {}
        for op in self.client_ops:
            if op.type == INVOKE:
                invoked_at[op.process] = op.time
            elif op.type == OK and op.f == "write" and invoked_at[op.process] >= self.healed_at:
                return op.time - self.healed_at
        raise AssertionError("no write was acknowledged after the faults were healed")

    @property
    def dumps(self) -> list[NodeState]:
        """The final state of each node."""
        return list(self.result.node_states.values())


def run_stress_test(
    system_name: str,
    seed: int | str,
    *,
    make_op: OpFactory,
    nodes: int = 3,
    clients: int = 5,
    fault_duration: Nanos = 3 * SECOND,
    kinds: Sequence[str | FaultChooser] = DEFAULT_FAULT_KINDS,
    final_keys: Sequence[Any] = (),
    options: dict[str, Any] | None = None,
    driver_options: dict[str, Any] | None = None,
    **interpreter_options: Any,
) -> StressRun:
    """Run one stress test, ending with a read of each of `final_keys` on each node."""
    from weaklink.harness.build.components import build_system

    spec = SystemSpec(system_name, nodes, options or {})
    system = build_system(spec)
    final_ops = [invoke("read", key=key, node=n) for key in final_keys for n in system.nodes]
    interpreter = StressInterpreter(
        system, make_op, random_stream(seed, "storm"), clients=clients,
        fault_duration=fault_duration, final_ops=final_ops, **interpreter_options,
    )  # fmt: skip
    config = DriverConfig(
        spec, system, RandomNemesis(kinds), seed, clients,
        options={"check_every": 50, **(driver_options or {})},
    )  # fmt: skip
    result = SimDriver().drive(config, interpreter, lambda status: None)
    return StressRun(interpreter, result)


def register_op_factory(
    keys: int = 3, read_ratio: float = 0.5, cas_ratio: float = 0.25, pin_probability: float = 0.3
) -> OpFactory:
    """Return a factory of reads, unique writes, and compare-and-sets of recent values."""

    def make(rng: Random, number: int, system: System, thread: int) -> Op:
        key = rng.randrange(keys)
        node = rng.choice(system.nodes) if rng.random() < pin_probability else UNSET
        roll = rng.random()
        if roll < read_ratio:
            return invoke("read", key=key, node=node)
        if roll < read_ratio + cas_ratio:
            old = max(0, number - rng.randrange(1, 12))
            return invoke("cas", (old, number), key=key, node=node)
        return invoke("write", number, key=key, node=node)

    return make
