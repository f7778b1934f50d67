"""The wait for a lock is an outage only while the system is known to be down."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.histories import build_history
from weaklink.harness.analysis.outages import find_longest_outage, list_measured_requests
from weaklink.harness.base.durations import MS

NODES = ("n1", "n2", "n3")
GRANTED = (9000, 0, "ok", "acquire", None)
TIMED_OUT = (9000, 0, "info", "acquire", None, {"error": "timeout"})
FAILURE = [(2100, 1, "invoke", "write", 1), (2200, 1, "fail", "write", 1, {"error": "unavailable"})]
SUCCESS = [(5000, 1, "invoke", "write", 2), (5001, 1, "ok", "write", 2)]


def measure_outage_ms(killed: list[str], *rows: Any) -> int:
    """Return the longest outage, if `killed` are down from 2 s to 6 s while a client waits."""
    faults = [
        (at, "nemesis", "info", f, value)
        for at, f, state in ((2000, "kill", "installed"), (6000, "start", "healed"))
        for value in ({"package": "kill"}, {"fault": "kill", "state": state, "targets": killed})
    ]
    start = [(0, 1, "invoke", "write", 0), (1, 1, "ok", "write", 0)]
    events = [*start, (1000, 0, "invoke", "acquire", None), *faults, *rows]
    history = build_history(sorted(events, key=lambda row: row[0]))
    return find_longest_outage(list_measured_requests(history, NODES), [])[1].length // MS


@pytest.mark.parametrize("end", [GRANTED, TIMED_OUT])
def test_wait_counts_while_there_is_no_majority(end: Any) -> None:
    assert measure_outage_ms(["n1", "n2"], *FAILURE, end) == 4000


def test_wait_does_not_count_while_a_majority_runs() -> None:
    assert measure_outage_ms(["n1"], *FAILURE, GRANTED) == 100


def test_wait_does_not_count_if_the_system_may_work_without_a_majority() -> None:
    assert measure_outage_ms(["n1", "n2"], GRANTED) <= 1
    assert measure_outage_ms(["n1", "n2"], *FAILURE, *SUCCESS, GRANTED) == 100
