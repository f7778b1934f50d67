"""An episode waits for the failover of the shard that it hits, although the others serve."""

from __future__ import annotations

import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.build.build import load_plan
from weaklink.harness.history.history import History
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.recorded.intervals import find_fault_intervals


def pause(node: str) -> History:
    """Pause a node of two chains, or their spare n7, in an episode."""
    plan = load_plan(
        {
            "name": "shards",
            "system": {"name": "craq", "chains": 2, "spares": 1},
            "nodes": 7,
            "workload": {"name": "counter", "keys": 14},
            "thresholds": {"reads_per_node": 0},  # The spare serves none.
            "rate": 500,
            "nemesis": [{"episode": "a", "fault": "pause", "targets": node, "duration": "300ms"}],
            "time_limit": "1ms",
        }
    )
    histories = []
    options = RunOptions(
        findings_only=True, on_checked=lambda history, _: histories.append(history)
    )
    assert run_plan(plan, options).exit_code == EXIT_OK
    return histories[0]


@pytest.mark.parametrize("node", ["n3", "n6"])
def test_each_key_is_updated_while_the_tail_of_one_chain_is_paused(node: str) -> None:
    history = pause(node)
    (fault,) = find_fault_intervals(history)
    updates = [
        call
        for call in history.calls
        if call.invoke.f == "add" and fault.start < call.invoke.time < fault.end
    ]
    served = {call.invoke.key for call in updates if call.is_ok and call.end_time < fault.end}
    assert served == {call.invoke.key for call in updates}


def test_fault_that_stalls_no_key_is_not_prolonged() -> None:
    (fault,) = find_fault_intervals(pause("n7"))
    assert fault.end - fault.start < SECOND / 2
