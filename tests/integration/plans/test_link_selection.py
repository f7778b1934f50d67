"""Selections of nodes and links have their effect in whole runs, simulated and live."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.harness.base.durations import MS
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.nemesis.recorded.intervals import nemesis_events

CHAIN = {"name": "craq", "managers": 1, "ensemble": 0}
DRIVERS = ["sim", pytest.param("live", marks=[pytest.mark.live, pytest.mark.real])]


def make_plan(*faults: dict[str, Any], driver: str = "sim") -> Plan:
    keys = {"system": CHAIN, "workload": "register", "rate": 30, "recovery_time": "1s"}
    time_limit = "3s" if driver == "sim" else "15s"
    return load_built_plan(
        {**keys, "nemesis": list(faults), "driver": driver, "time_limit": time_limit}
    ).plan


def run(plan: Plan) -> History:
    snapshots: list[Any] = []
    options = RunOptions(started=datetime.now(UTC), on_status=lambda _, ops: snapshots.append(ops))
    assert not run_plan(plan, options).error
    return History(snapshots[-1])


@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.parametrize(
    ("keys", "crossings"),
    [
        ({"groups": [["n1", "n2"], ["n3"]]}, 1),
        ({"groups": [["n1", "n2"], ["n3"]], "direction": "inbound"}, 0),
        ({"groups": [["n1", "n2"], ["n3", "clients"]]}, 2),
        ({"groups": [["n1", "n2"], ["n3", "clients"]], "direction": "inbound"}, 1),
    ],
)
def test_write_is_delayed_on_each_selected_link(
    driver: str, keys: dict[str, Any], crossings: int
) -> None:
    """A write goes from its client down the chain, and the tail replies to the client."""
    plan = make_plan({"fault": "slow", "delay": "50ms", "at": "1s", **keys}, driver=driver)
    history = run(plan)
    start, stop = nemesis_events(history)
    assert stop.evidence["delayed"]
    fastest = min(
        call.end_time - call.invoke.time
        for call in history.calls
        if call.is_ok
        and call.invoke.f == "write"
        and start.completed_at < call.invoke.time < call.end_time < stop.invoked_at
    )
    assert fastest >= crossings * 50 * MS
    if driver == "sim":
        assert fastest < (crossings + 1) * 50 * MS


@pytest.mark.parametrize("driver", DRIVERS)
def test_each_fault_waits_for_its_own_selection(driver: str) -> None:
    triggers = [
        {"sends": "Ack", "targets": "tail"},
        {"sends": "Ack", "targets": "n2"},
        {"receives": "Ack", "links": [["head", "middle"]]},
        {"sends": "Ack", "links": [["head", "middle"]], "direction": "outbound"},  # Never occurs.
    ]
    fault = {"fault": "slow", "delay": "1ms", "duration": "50ms", "interval": "100ms"}
    history = run(make_plan(*({**fault, "trigger": event} for event in triggers), driver=driver))
    assert {
        (event.package, event.trigger) for event in nemesis_events(history) if event.trigger
    } == {
        ("slow-1", "n3 sends Ack to n2"),
        ("slow-2", "n2 sends Ack to n1"),
        ("slow-3", "n1 receives Ack from n2"),
    }


def test_shrinker_repeats_each_form_of_selection() -> None:
    selections = [
        {"groups": [["tail", "clients"], "one", "others"], "direction": "outbound"},
        {"targets": "bridge"},
        {"targets": "one-way"},
        {"targets": "one", "direction": "inbound"},
    ]
    slow = {"fault": "slow", "delay": "5ms", "duration": "200ms"}
    faults = [
        {**slow, **keys, "at": f"{1000 + 100 * index}ms"} for index, keys in enumerate(selections)
    ]
    trigger = {"trigger": {"sends": "Ack", "targets": "tail"}, "not_before": "2s"}
    plan = make_plan(*faults, {**slow, **trigger, "links": [["n1", "n2"]]})
    original = run(plan)
    repeated = run(replace(plan, nemesis=extract_applied_faults(plan, original)))
    assert [call.end_time for call in repeated.calls] == [call.end_time for call in original.calls]
