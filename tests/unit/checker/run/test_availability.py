"""The checker `availability`: the longest wait, and how soon clients are served after a fault."""

from __future__ import annotations

from random import Random
from typing import Any

from tests.support.builders.histories import MS, fault, merged, ok
from weaklink import (
    Availability,
)
from weaklink.checker.base.budget import Unlimited
from weaklink.harness.analysis.outages import Outage, longest
from weaklink.harness.contracts.checker import Checker, Result, Verdict
from weaklink.harness.history.history import History


def judge(it: Checker, history: History) -> Result:
    return it.check(history, Unlimited())


def fails(start: float, end: float, process: int, f: str, error: Any) -> list[Any]:
    return [(start, process, "invoke", f, None), (end, process, "fail", f, None, {"error": error})]


def test_availability_measures_the_longest_wait_and_the_recovery() -> None:
    history = merged(
        ok(0, 1, 0, "read", 1),
        fault(10, "kill", fault="kill", state="installed", targets=["n1"]),
        fails(12, 40, 0, "read", "timeout"),
        fault(49, "start", fault="kill", state="healed"),
        ok(60, 75, 0, "read", 1),
        ok(500, 501, 0, "read", 1),
    )
    result = judge(Availability(), history)
    assert result.verdict == Verdict.VALID
    assert (result.data["longest_ns"], result.data["longest_from_ns"]) == (63 * MS, 12 * MS)
    assert result.data["recovery"] == [
        {
            "fault": "kill n1",
            "kind": "kill",
            "start_ns": 11 * MS,
            "end_ns": 50 * MS,
            "after_start_ns": 64 * MS,
            "after_end_ns": 25 * MS,
            "gap_at_start": {"read_ns": 63 * MS},
            "gap_at_end": {"read_ns": 63 * MS},
        }
    ]


def test_availability_says_of_each_f_how_long_it_was_without_an_ok_around_each_fault() -> None:
    kill = {"fault": "kill", "state": "installed", "targets": ["n3"]}
    history = merged(
        *(ok(at, at + 1, 1, "read", 1) for at in range(0, 1000, 10)),
        ok(90, 700, 2, "write", 1),
        ok(701, 702, 2, "write", 1),
        [(99, "nemesis", "info", "kill", {"package": "kill", "targets": "tail"})],
        [(100, "nemesis", "info", "kill", kill)],
        fault(800, "start", fault="kill", state="healed"),
        [(849, "nemesis", "info", "kill", {"package": "kill", "targets": "tail"})],
        [(850, "nemesis", "info", "kill", kill)],
        ok(860, 960, 2, "write", 1),
    )
    data = judge(Availability(), history).data
    gaps = [(r["gap_at_start"], r["gap_at_end"]) for r in data["recovery"]]
    assert gaps == [
        ({"read_ns": MS, "write_ns": 610 * MS}, {"read_ns": MS, "write_ns": 0}),
        ({"read_ns": MS, "write_ns": 100 * MS}, {}),
    ]
    assert data["without_ok"] == {
        "kill tail": {
            "times": 2,
            "read_median_ns": MS,
            "read_longest_ns": MS,
            "write_median_ns": 355 * MS,
            "write_longest_ns": 610 * MS,
        }
    }


def test_the_longest_outages_found_by_search_are_those_found_by_looking_at_all() -> None:
    rng = Random(7)
    for _ in range(200):
        edges = sorted(rng.randrange(100) for _ in range(2 * rng.randrange(1, 8)))
        found = [Outage(a, b) for a, b in zip(edges[::2], edges[1::2], strict=True)]
        start = rng.randrange(100)
        end = start + rng.randrange(1, 40)
        during = [
            o.length
            for o in found
            if o.end >= start
            and o.start < end
            and 10 * (min(o.end, end) - max(o.start, start)) >= o.length
        ]
        assert longest(found, start, end).length == max(during, default=0)


def test_availability_has_a_limit_if_asked() -> None:
    history = merged(ok(0, 1, 0, "read", 1), ok(2, 900, 0, "read", 1))
    result = judge(Availability(limit="500ms"), history)
    assert result.verdict == Verdict.INVALID
    assert result.cause == (
        "no operation was answered ok for 898 ms from 2 ms on; the limit is 500 ms"
    )
    assert judge(Availability(limit=1), history).verdict == Verdict.VALID


def test_a_system_that_stops_serving_for_good_is_not_available() -> None:
    cut = [
        fault(900, "start-partition", fault="partition", state="installed"),
        fault(1999, "stop-partition", fault="partition", state="healed"),
    ]
    served = [ok(at, at + 9, 0, "read", 1) for at in range(0, 1000, 100)]
    refused = [fails(at, at + 9, 0, "read", "timeout") for at in range(1000, 9000, 100)]
    for faults, why in ((cut, "the last fault was over at 2 s"), ([], "there was no fault")):
        result = judge(Availability(), merged(*served, *refused, *faults))
        assert result.verdict == Verdict.INVALID
        assert result.cause == f"no operation was answered ok after 909 ms, though {why}"
    for later in (
        ok(9000, 9001, 0, "read", 1),
        fault(9000, "start-partition", fault="partition", state="installed"),
    ):
        assert (
            judge(Availability(), merged(*served, *refused, *cut, later)).verdict == Verdict.VALID
        )
    strange = [ok(0, 1, 0, "txn", 7), fails(6000, 6001, 0, "txn", "timeout")]  # somebody's own
    assert judge(Availability(), merged(*strange)).verdict == Verdict.VALID
    only = [ok(at, at + 1, 0, "read", 1, node=node) for at, node in ((0, "n1"), (2, "n2"))]
    at_one = [
        [(at, 0, "invoke", "read", None, {"node": "n1"}), (at + 9, 0, "fail", "read", None)]
        for at in range(1000, 9000, 100)
    ]
    assert (
        judge(Availability(), merged(*only, *at_one)).verdict == Verdict.VALID
    )  # n2 was not asked
    assert (
        judge(Availability(recovery=20_000 * MS), merged(*served, *refused)).verdict
        == Verdict.VALID
    )


def test_a_wait_that_never_ended_counts_and_idle_time_does_not() -> None:
    history = merged(
        ok(0, 1, 0, "read", 1), ok(800, 801, 0, "read", 1), fails(810, 1000, 0, "read", "timeout")
    )
    assert judge(Availability(), history).data["longest_ns"] == 190 * MS


def test_what_was_given_up_before_a_pause_of_everybody_is_no_outage_of_that_pause() -> None:
    history = merged(
        ok(0, 1, 0, "read", 1),
        fails(10, 60, 0, "read", "timeout"),
        ok(5_000, 5_001, 0, "read", 1),
        fails(5_010, 5_100, 0, "read", "timeout"),
        ok(5_300, 5_310, 0, "read", 1),
    )
    data = judge(Availability(), history).data
    assert (data["longest_ns"], data["longest_from_ns"]) == (300 * MS, 5_010 * MS)


def test_an_outage_that_begins_just_before_the_next_fault_is_that_fault_s() -> None:
    started = {"fault": "kill", "state": "installed", "targets": ["n3"]}
    history = merged(
        *(ok(at, at + 9, 2, "write", 1) for at in range(0, 500, 10)),
        [(99, "nemesis", "info", "kill", {"package": "kill", "targets": "tail"})],
        [(100, "nemesis", "info", "kill", started)],
        fault(200, "start", fault="kill", state="healed"),
        [(502, "nemesis", "info", "kill", {"package": "kill", "targets": "tail"})],
        [(503, "nemesis", "info", "kill", started)],
        ok(500, 1200, 2, "write", 1),
    )
    first, second = judge(Availability(), history).data["recovery"]
    assert first["gap_at_end"]["write_ns"] <= 10 * MS
    assert second["gap_at_start"]["write_ns"] == 700 * MS
