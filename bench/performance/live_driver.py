"""Measure the live driver's throughput of recorded operations, with fsync enabled.

    python -m bench.performance.live_driver [--system craq] [--reads 0.9] [--seconds 5]

The default system, `echo`, does almost no work, so it measures the driver's overhead. An echo write
persists one record on one node. A CRAQ write persists one on each of three nodes.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.checker.run.exits import judge_exit
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.build import components
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.history.history import encode_jsonl_line
from weaklink.harness.history.op import INFO, OK, Op, invoke
from weaklink.harness.interfaces.driver import (
    DriverCommand,
    DriverConfig,
    InvokeCommand,
    StopCommand,
    SystemSpec,
)

ECHO_SYSTEM = "echo_system:system"
ECHO_SYSTEM_DIR = Path(__file__).resolve().parents[2] / "tests/support/standalone"


class ClosedLoopLoad:
    """An interpreter whose threads invoke operations back to back, and record each one."""

    def __init__(self, path: Path, *, echo: bool, read_ratio: float, seconds: float, threads: int):
        """Open the history file at `path` for appending."""
        self.file = path.open("ab", buffering=0)
        self.functions = ("echo", "put") if echo else ("read", "write")
        self.read_ratio = read_ratio
        self.time_limit: Nanos = round(seconds * SECOND)
        self.threads = threads
        self.processes = list(range(threads))
        self.rng = Random(1)
        self.in_flight = self.write_count = 0
        self.completions_by_type: dict[str, int] = {}
        self.latencies: list[tuple[str, Nanos]] = []
        self.invoke_times: dict[Any, Nanos] = {}

    def start(self, now: Nanos) -> Sequence[DriverCommand]:
        return [self._invoke_next(thread, now) for thread in range(self.threads)]

    def on_completion(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        self._record(op, now)
        self.in_flight -= 1
        self.completions_by_type[op.type] = self.completions_by_type.get(op.type, 0) + 1
        if op.type == OK:
            self.latencies.append((op.f, now - self.invoke_times[op.process]))
        assert isinstance(op.process, int)
        thread = op.process % self.threads
        if op.type == INFO:
            self.processes[thread] += self.threads
        if now < self.time_limit:
            return [self._invoke_next(thread, now)]
        return [] if self.in_flight else [StopCommand()]

    def on_observation(self, op: Op, now: Nanos) -> Sequence[Any]:
        return ()

    def on_wake(self, now: Nanos) -> Sequence[DriverCommand]:
        return []

    def _invoke_next(self, thread: int, now: Nanos) -> DriverCommand:
        is_read = self.rng.random() < self.read_ratio
        process = self.processes[thread]
        key = self.rng.randrange(50)
        read_f, write_f = self.functions
        if is_read:
            op = invoke(read_f, None, process=process, key=key)
        else:
            self.write_count += 1
            op = invoke(write_f, self.write_count, process=process, key=key)
        self.in_flight += 1
        self.invoke_times[process] = now
        self._record(op, now)
        return InvokeCommand(thread, op)

    def _record(self, op: Op, now: Nanos) -> None:
        self.file.write(encode_jsonl_line(replace(op, time=now)))


def format_quantiles(load: ClosedLoopLoad, f: str) -> str:
    """Format the p50 and p99 latency of the ok operations with function `f`."""
    latencies = sorted(latency for op_f, latency in load.latencies if op_f == f)
    if not latencies:
        return "none"
    p50, p99 = (latencies[len(latencies) * percentile // 100] / 1e6 for percentile in (50, 99))
    return f"p50 {p50:.2f} ms, p99 {p99:.2f} ms"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--system", default="echo")
    parser.add_argument("--reads", type=float, default=0.9)
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--concurrency", type=int, default=20)
    args = parser.parse_args()
    echo = args.system == "echo"
    sys.path.append(str(ECHO_SYSTEM_DIR))
    spec = SystemSpec(ECHO_SYSTEM if echo else args.system, 3, {"timeout": "1s"})
    with tempfile.TemporaryDirectory() as tmp:
        directory = Path(tmp)
        load = ClosedLoopLoad(
            directory / "history.jsonl",
            echo=echo,
            read_ratio=args.reads,
            seconds=args.seconds,
            threads=args.concurrency,
        )
        system = components.build_system(spec)
        nemesis = components.build_noop_nemesis()
        config = DriverConfig(
            spec, system, nemesis, 1, args.concurrency, directory, judge_exit=judge_exit
        )
        result = LiveDriver().drive(config, load, lambda status: None)
        load.file.close()
    completed = sum(load.completions_by_type.values())
    print(f"{args.system}, {args.reads:.0%} reads, {args.concurrency} clients:")
    print(f"  {completed / args.seconds:,.0f} operations per second, {load.completions_by_type}")
    for f in load.functions:
        print(f"  {f}: {format_quantiles(load, f)}")
    print(f"  {dict(result.metrics)}")


if __name__ == "__main__":
    main()
