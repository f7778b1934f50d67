"""Measure the simulator's message rate and operation rate on one CPU core."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Sequence
from itertools import count
from typing import Any

from msgspec import Struct

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.rng import random_stream
from weaklink.harness.build import components
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.harness.interfaces.driver import (
    DriverCommand,
    DriverConfig,
    StopCommand,
    SystemSpec,
    WakeCommand,
)
from weaklink.harness.interfaces.state_machine import Effect, Send
from weaklink.harness.interfaces.system import StateMachineSystem

MESSAGES_IN_FLIGHT = 10


class EchoNumber(Struct, frozen=True, tag=True):
    number: int


class PingPongNode:
    """A node that replies to every message."""

    def __init__(self, peer: str) -> None:
        self.peer = peer

    def start(self, records: Sequence[Any], now: int) -> Sequence[Effect]:
        return [Send(self.peer, EchoNumber(0)) for _ in range(MESSAGES_IN_FLIGHT // 2)]

    def receive(self, source: str, message: EchoNumber, now: int) -> Sequence[Effect]:
        return (Send(source, EchoNumber(message.number + 1)),)

    def on_timer(self, name: str, now: int) -> Sequence[Effect]:
        return ()

    def dump(self) -> NodeState | None:
        return None


class PingPongSystem(StateMachineSystem):
    """Two ping-pong nodes, without clients or invariants."""

    name = "ping-pong"
    supports: frozenset[str] = frozenset()
    message = EchoNumber
    record = EchoNumber

    def node(self, node_id: str, rng: Any) -> PingPongNode:
        return PingPongNode("n2" if node_id == "n1" else "n1")

    def client(self, client_id: str, home: str, rng: Any) -> Any:
        raise NotImplementedError

    def invariants(self) -> Any:
        return self

    def check(self, state_machines: Any) -> None:
        """Accept any state."""


class IdleInterpreter:
    """An interpreter that invokes nothing, and stops after `duration` nanoseconds."""

    def __init__(self, duration: int) -> None:
        self.duration = duration

    def start(self, now: int) -> Sequence[DriverCommand]:
        return (WakeCommand(self.duration),)

    def on_observation(self, op: Any, now: int) -> Sequence[Any]:
        return ()

    def on_wake(self, now: int) -> Sequence[DriverCommand]:
        return (StopCommand(),)

    def on_completion(self, op: Any, now: int) -> Sequence[DriverCommand]:
        raise NotImplementedError


def measure_message_rate(seconds: int = 20) -> dict[str, Any]:
    """Measure messages per CPU second over `seconds` of simulated time."""
    system: Any = PingPongSystem(2)
    config = DriverConfig(SystemSpec("ping-pong", 2), system, components.build_noop_nemesis(), 1, 1)
    start = time.process_time()
    result = SimDriver().drive(config, IdleInterpreter(seconds * SECOND), lambda status: None)
    cpu_s = time.process_time() - start
    messages = result.metrics["messages"]
    return {"bench": "ping-pong", "messages": messages, "messages_per_s": round(messages / cpu_s)}


def measure_op_rate(system_name: str, seconds: int = 5) -> dict[str, Any]:
    """Measure client operations per CPU second over `seconds` of simulated time.

    The time includes the generator, interpreter, in-memory history, simulator, invariants and
    system. Ten closed-loop clients read and write twenty keys equally often, on three nodes without
    faults.
    """
    rng = random_stream(1, "load")
    values = count(1)

    def read(ctx: gen.Context) -> Op:
        return invoke("read", key=int(rng.random() * 20))

    def write(ctx: gen.Context) -> Op:
        return invoke("write", next(values), key=int(rng.random() * 20))

    generator = gen.time_limit(seconds * SECOND, gen.clients(gen.mix([read, write], rng)))
    history: list[Op] = []
    interpreter = Interpreter(generator, 10, history.append)
    spec = SystemSpec(system_name, 3)
    config = DriverConfig(
        spec, components.build_system(spec), components.build_noop_nemesis(), 1, 10
    )
    start = time.process_time()
    result = SimDriver().drive(config, interpreter, lambda status: None)
    cpu_s = time.process_time() - start
    assert result.violation is None, result.violation
    ok_ops = sum(op.type == OK for op in history)
    return {
        "bench": system_name,
        "ok": ok_ops,
        "messages": result.metrics["messages"],
        "simulated_s": result.metrics["simulated_end"] / SECOND,
        "ops_per_s": round(ok_ops / cpu_s),
    }


def main() -> None:
    """Print one JSON line per benchmark. Command-line arguments select the systems."""
    best = max((measure_message_rate() for _ in range(3)), key=lambda run: run["messages_per_s"])
    print(json.dumps(best))
    for name in sys.argv[1:] or ["craq", "zookeeper"]:
        print(json.dumps(measure_op_rate(name)))


if __name__ == "__main__":
    main()
