"""Final reads are abandoned only if the system has stopped serving all of them."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection

import pytest
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.generator.work_limits import until_outage
from weaklink.harness.history.op import FAIL, OK, invoke
from weaklink.harness.interfaces.driver import InvokeCommand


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
