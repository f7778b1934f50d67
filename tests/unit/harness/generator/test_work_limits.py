"""Clients slow down or give up only if the system has stopped serving all of them."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection

import pytest
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.generator.work_limits import back_off, until_outage
from weaklink.harness.history.op import FAIL, OK, invoke
from weaklink.harness.interfaces.driver import InvokeCommand, WakeCommand


def count_attempted_reads(timeout: int, served: Collection[int]) -> int:
    """Run 100 reads on two threads. Read number n completes at time n."""
    reads = [invoke("read", key=number) for number in range(1, 101)]
    source = gen.clients(until_outage(timeout, reads))
    interpreter = Interpreter(source, 2, lambda op: None)
    commands = deque(interpreter.start(0))
    count = 0
    while isinstance(command := commands.popleft(), InvokeCommand):
        count += 1
        completion = replace(command.op, type=OK if count in served else FAIL)
        commands += interpreter.on_completion(completion, count)
    return count


@pytest.mark.parametrize(
    ("timeout", "served", "attempted"),
    [
        pytest.param(1, [], 21, id="needs enough failures"),
        pytest.param(50, [], 52, id="needs enough time"),
        pytest.param(50, [10], 62, id="a success restarts the timeout"),
        pytest.param(1, range(21, 101), 100, id="a pending success resumes the reads"),
    ],
)
def test_reads_end_only_in_a_lasting_outage(
    timeout: int, served: Collection[int], attempted: int
) -> None:
    assert count_attempted_reads(timeout, served) == attempted


def list_request_times(served: Collection[int]) -> list[int]:
    """Send eight reads that back off by 100. Each completes one unit of time after it began."""
    reads = [invoke("read", key=number) for number in range(8)]
    interpreter = Interpreter(gen.clients(back_off(100, reads)), 1, lambda op: None)
    commands = deque(interpreter.start(0))
    now = 0
    times = []
    while len(times) < len(reads):
        command = commands.popleft()
        if isinstance(command, InvokeCommand):
            times.append(now)
            now += 1
            completion = replace(command.op, type=OK if command.op.key in served else FAIL)
            commands += interpreter.on_completion(completion, now)
        elif isinstance(command, WakeCommand) and not commands:
            now = command.time
            commands += interpreter.on_wake(now)
    return times


@pytest.mark.parametrize(
    ("served", "times"),
    [
        pytest.param([], [0, 1, 2, 102, 202, 302, 402, 502], id="outage"),
        pytest.param([4, 5, 6], [0, 1, 2, 102, 202, 203, 204, 205], id="recovery"),
        pytest.param([2, 5], [0, 1, 2, 3, 4, 5, 6, 7], id="some nodes serve"),
    ],
)
def test_clients_back_off_only_while_nothing_is_served(
    served: Collection[int], times: list[int]
) -> None:
    assert list_request_times(served) == times
