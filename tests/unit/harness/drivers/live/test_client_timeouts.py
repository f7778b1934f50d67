"""A live client's timeout grows with the set that it reads, and with nothing else."""

from __future__ import annotations

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.drivers.live.client_timeouts import TimeoutExtensions
from weaklink.harness.history.op import fail, invoke, ok

READ = invoke("elements")


def test_read_of_a_growing_set_never_times_out() -> None:
    timeouts = TimeoutExtensions(SECOND)
    for latency in range(10 * MS, 5 * SECOND, 50 * MS):
        assert latency < SECOND + timeouts.find_extra_time(READ)
        timeouts.record(ok(READ, []), latency)
    assert timeouts.find_extra_time(invoke("add", 1)) == 0


def test_reads_that_a_fault_has_delayed_extend_nothing() -> None:
    timeouts = TimeoutExtensions(SECOND)
    timeouts.record(ok(READ, []), 10 * MS)
    for _ in range(3):
        timeouts.record(ok(READ, []), 900 * MS)
        timeouts.record(fail(READ, "timeout"), SECOND)
    assert timeouts.find_extra_time(READ) == 0


def test_minimum_applies_to_each_operation() -> None:
    timeouts = TimeoutExtensions(SECOND)
    timeouts.min_timeout = 3 * SECOND
    assert timeouts.find_extra_time(invoke("add", 1)) == 2 * SECOND
