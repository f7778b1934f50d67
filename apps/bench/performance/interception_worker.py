"""The process that `apps.bench.performance.interception` measures. It prints its CPU seconds.

It also runs in the baseline's environment, whose interceptor has another interface.
"""

from __future__ import annotations

import asyncio
import importlib
import importlib.util
import pickle
import sys
import time
from collections.abc import Callable
from pathlib import Path
from random import random
from types import SimpleNamespace
from typing import Any

import uvloop

from weaklink.apps.intercept.relay_interception import InterceptingRelays
from weaklink.harness.drivers.live.links.tcp_relay import TcpRelay

LINK = ("app", "server")
CHUNK_BYTES = 1 << 16
IS_BASELINE = all(
    importlib.util.find_spec(f"weaklink.harness.{name}")
    for name in ("injection", "injection.step_interceptor")
)


def start_recording(interception: Any, on_report: Callable[[object], object]) -> None:
    if IS_BASELINE:
        steps = importlib.import_module("weaklink.apps.intercept.steps")
        interception.track_steps(steps.StepTracking({}), on_report)
        interception.start_counting_steps()
    else:
        importlib.import_module("weaklink.apps.intercept.interceptor")  # Before it is timed.
        interception.open({}, on_report, tracks_code=False)
        interception.start_recording([])


def feed_baseline(interception: Any, chunks: list[tuple[bool, bytes]]) -> None:
    interceptor = interception._steps.create_interceptor(LINK, lambda: None)
    for is_from_client, data in chunks:
        (interceptor.on_client_data if is_from_client else interceptor.on_server_data)(data)


def feed_current(interception: Any, chunks: list[tuple[bool, bytes]]) -> None:
    from weaklink.apps.intercept.interceptor import Interceptor

    port: Any = SimpleNamespace(forward=id, random=random)
    interceptor = Interceptor(LINK, interception._tracker, port)
    for is_from_client, data in chunks:
        interceptor.feed(data, is_from_client=is_from_client)


def measure_state_machine(group: InterceptingRelays, path: Path) -> float:
    connections = [
        [
            (index % 2 == 0, turn[start : start + CHUNK_BYTES])
            for index, turn in enumerate(turns)
            for start in range(0, len(turn), CHUNK_BYTES)
        ]
        for turns in pickle.loads(path.read_bytes())
    ]
    start_s = time.process_time()
    for chunks in connections:
        (feed_baseline if IS_BASELINE else feed_current)(group.interception, chunks)
    return time.process_time() - start_s


async def measure_relay(group: InterceptingRelays, server_port: int) -> float:
    """Print the port of a relay, and run it until standard input is closed."""
    target = "127.0.0.1", server_port
    relay = TcpRelay(
        LINK[1], LINK[:1], target[0], lambda _, sock: group._start_forwarding(LINK, target, sock)
    )
    relay.listen(())
    print(relay.port, flush=True)
    start_s = time.process_time()
    await asyncio.to_thread(sys.stdin.read)
    relay.close()
    await group.close()
    return time.process_time() - start_s


def main(mode: str, argument: str) -> None:
    group = InterceptingRelays("benchmark")
    reports = list[object]()
    start_recording(group.interception, reports.append)
    if mode == "relay":
        print(uvloop.run(measure_relay(group, int(argument))))
    else:
        print(measure_state_machine(group, Path(argument)))
    if not reports or group.interception.list_undecoded_flows():
        sys.exit("the traffic was not decoded")


if __name__ == "__main__":
    main(*sys.argv[1:])
