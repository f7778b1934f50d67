"""The `availability` checker: the longest outage, and the recovery time after a fault."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import MS, build_history, fault_op, ok_op
from tests.support.seeds import Seeds
from weaklink import AvailabilityChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Checker, CheckResult, Verdict
from weaklink.checker.run.limits import LimitChecker
from weaklink.harness.analysis.outages import Outage, longest_outage
from weaklink.harness.history.history import History
from weaklink.harness.interfaces.performance import PerformanceLimit


def run_checker(checker: Checker, history: History) -> CheckResult:
    return checker.check(history, UnlimitedBudget())


def check_outages(history: History, max_ms: int) -> CheckResult:
    limit = PerformanceLimit(max_outage=max_ms * MS)
    return run_checker(LimitChecker([limit], history.end_time), history)


def failed_op(start: float, end: float, process: int, f: str, error: Any) -> list[Any]:
    return [(start, process, "invoke", f, None), (end, process, "fail", f, None, {"error": error})]


def test_availability_measures_the_longest_wait_and_the_recovery() -> None:
    history = build_history(
        ok_op(0, 1, 0, "read", 1),
        fault_op(10, "kill", fault="kill", state="installed", targets=["n1"]),
        failed_op(12, 40, 0, "read", "timeout"),
        fault_op(49, "start", fault="kill", state="healed"),
        ok_op(60, 75, 0, "read", 1),
        ok_op(500, 501, 0, "read", 1),
    )
    result = run_checker(AvailabilityChecker(), history)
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


def test_gap_around_each_fault_is_reported_per_function() -> None:
    kill = {"fault": "kill", "state": "installed", "targets": ["n3"]}
    history = build_history(
        *(ok_op(at, at + 1, 1, "read", 1) for at in range(0, 1000, 10)),
        ok_op(90, 700, 2, "write", 1),
        ok_op(701, 702, 2, "write", 1),
        [(99, "nemesis", "info", "kill", {"package": "kill", "targets": "tail"})],
        [(100, "nemesis", "info", "kill", kill)],
        fault_op(800, "start", fault="kill", state="healed"),
        [(849, "nemesis", "info", "kill", {"package": "kill", "targets": "tail"})],
        [(850, "nemesis", "info", "kill", kill)],
        ok_op(860, 960, 2, "write", 1),
    )
    data = run_checker(AvailabilityChecker(), history).data
    gaps = [(r["gap_at_start"], r["gap_at_end"]) for r in data["recovery"]]
    assert gaps == [
        ({"read_ns": MS, "write_ns": 610 * MS}, {"read_ns": MS, "write_ns": 0}),
        ({"read_ns": MS, "write_ns": 100 * MS}, {}),
    ]
    assert data["without_ok"] == {
        "kill tail": {
            "count": 2,
            "read_median_ns": MS,
            "read_longest_ns": MS,
            "write_median_ns": 355 * MS,
            "write_longest_ns": 610 * MS,
        }
    }


def test_longest_outage_search_agrees_with_brute_force() -> None:
    rng = Random(7)
    for _ in range(200):
        edges = sorted(rng.randrange(100) for _ in range(2 * rng.randrange(1, 8)))
        outages = [Outage(a, b) for a, b in zip(edges[::2], edges[1::2], strict=True)]
        start = rng.randrange(100)
        end = start + rng.randrange(1, 40)
        during = [
            o.length
            for o in outages
            if o.end >= start
            and o.start < end
            and 10 * (min(o.end, end) - max(o.start, start)) >= o.length
        ]
        assert longest_outage(outages, start, end).length == max(during, default=0)


def test_a_wait_that_never_ended_counts_and_idle_time_does_not() -> None:
    history = build_history(
        ok_op(0, 1, 0, "read", 1),
        ok_op(800, 801, 0, "read", 1),
        failed_op(810, 1000, 0, "read", "timeout"),
    )
    assert run_checker(AvailabilityChecker(), history).data["longest_ns"] == 190 * MS


def test_failure_before_idle_period_does_not_extend_outage() -> None:
    history = build_history(
        ok_op(0, 1, 0, "read", 1),
        failed_op(10, 60, 0, "read", "timeout"),
        ok_op(5_000, 5_001, 0, "read", 1),
        failed_op(5_010, 5_100, 0, "read", "timeout"),
        ok_op(5_300, 5_310, 0, "read", 1),
    )
    data = run_checker(AvailabilityChecker(), history).data
    assert (data["longest_ns"], data["longest_from_ns"]) == (300 * MS, 5_010 * MS)


def test_outage_of_one_key_counts_while_another_key_is_served() -> None:
    rows = []
    for at in range(0, 6_000, 100):
        fields: dict[str, Any] = {"key": at // 100 % 2}
        rows.append([(at, 0, "invoke", "read", None, fields)])
        if fields["key"] == 1 and 1_000 < at < 5_000:
            rows.append([(at + 1, 0, "fail", "read", None, fields | {"error": "unavailable"})])
        else:
            rows.append([(at + 1, 0, "ok", "read", 1, fields)])
    history = build_history(*rows)
    result = check_outages(history, 3_000)
    assert [finding.code for finding in result.findings] == ["outage-too-long"]
    result = run_checker(AvailabilityChecker(), history)
    assert result.data["longest_outage"].startswith("3.8 s for key 1")


def test_sparse_failures_neither_meet_nor_exceed_the_limit() -> None:
    history = build_history(
        ok_op(0, 1, 0, "read", 1),
        *(failed_op(at, at + 1, 0, "read", "unavailable") for at in (2_000, 4_000, 6_000)),
        ok_op(8_000, 8_001, 0, "read", 1),
    )
    result = check_outages(history, 3_000)
    assert result.verdict == Verdict.UNKNOWN
    assert [finding.code for finding in result.findings] == ["limit-not-measured"]
    assert check_outages(history, 5_000).verdict == Verdict.VALID
    result = run_checker(AvailabilityChecker(), history)
    assert result.verdict == Verdict.VALID
    assert "`read` failed for 4 s" in result.data["longest_outage"]


def test_outage_just_before_a_fault_is_attributed_to_it() -> None:
    started = {"fault": "kill", "state": "installed", "targets": ["n3"]}
    history = build_history(
        *(ok_op(at, at + 9, 2, "write", 1) for at in range(0, 500, 10)),
        [(99, "nemesis", "info", "kill", {"package": "kill", "targets": "tail"})],
        [(100, "nemesis", "info", "kill", started)],
        fault_op(200, "start", fault="kill", state="healed"),
        [(502, "nemesis", "info", "kill", {"package": "kill", "targets": "tail"})],
        [(503, "nemesis", "info", "kill", started)],
        ok_op(500, 1200, 2, "write", 1),
    )
    first, second = run_checker(AvailabilityChecker(), history).data["recovery"]
    assert first["gap_at_end"]["write_ns"] <= 10 * MS
    assert second["gap_at_start"]["write_ns"] == 700 * MS


@pytest.mark.parametrize("state", ["installed", "skipped"])
def test_outage_within_a_slow_injection_is_attributed_to_it(state: str) -> None:
    history = build_history(
        ok_op(0, 1, 0, "write", 1),
        [(3_000, "nemesis", "info", "shrink", {"package": "membership", "targets": "leader"})],
        ok_op(3_100, 5_100, 0, "write", 1),
        [(8_000, "nemesis", "info", "shrink", {"fault": "membership", "state": state})],
    )
    data = run_checker(AvailabilityChecker(), history).data
    assert data["longest_outage"] == "2 s, from 3.1 s, and began during the fault `membership`"
    if state == "installed":
        assert data["recovery"][0]["gap_at_start"] == {"write_ns": 2_000 * MS}


def test_outage_is_attributed_only_to_a_fault_whose_injection_had_begun() -> None:
    def measure(invoked_at: int) -> Any:
        kill = {"fault": "kill", "state": "installed", "targets": ["n1"]}
        history = build_history(
            ok_op(0, 1, 0, "write", 1),
            ok_op(1_000, 5_000, 0, "write", 1),
            [(invoked_at, "nemesis", "info", "kill", None)],
            [(3_000, "nemesis", "info", "kill", kill)],
        )
        return run_checker(AvailabilityChecker(), history).data

    late = measure(invoked_at=2_999)
    assert late["longest_outage"] == (
        "4 s, from 1 s, and began while no fault was active. "
        "It continued during the fault `kill` on n1"
    )
    assert late["recovery"][0]["gap_at_start"] == {"write_ns": 2_001 * MS}
    slow = measure(invoked_at=1_000)
    assert slow["longest_outage"] == "4 s, from 1 s, and began during the fault `kill` on n1"
    assert slow["recovery"][0]["gap_at_start"] == {"write_ns": 4_000 * MS}


def test_wait_for_a_lock_does_not_prolong_the_failure_of_its_holder() -> None:
    for error, outage_ms in (("client died", 0), ("unavailable", 10)):
        history = build_history(
            ok_op(0, 1, 0, "acquire", 1),
            failed_op(10, 20, 0, "write", error),
            ok_op(5, 4_000, 1, "acquire", 1),
            fault_op(2_000, "kill", fault="kill", state="installed", targets=["n1"]),
        )
        data = run_checker(AvailabilityChecker(), history).data
        assert data["longest_ns"] == outage_ms * MS
        assert data["recovery"][0]["gap_at_start"]["acquire_ns"] == 0


def test_longest_outage_is_the_time_for_which_a_modeled_server_was_down(seeds: Seeds) -> None:
    """The start-up, rejections and waits for a lock all last longer, but are no outages."""
    for seed in seeds(10):
        rng = Random(seed)
        start = rng.randrange(4000, 5000)
        end = start + rng.randrange(1500, 2500)
        affected = rng.choice((["write"], ["read", "write", "cas"]))
        rows = [
            fault_op(start, "kill", fault="kill", state="installed", targets=["n1"]),
            fault_op(end, "start", fault="kill", state="healed"),
            ok_op(3000, 8000, 3, "acquire", 1),
        ]
        for at in range(0, 8000, 50):
            for process, f in enumerate(("read", "write", "cas")):
                if at < 3000 or (f in affected and start <= at < end):
                    rows.append(failed_op(at, at + 1, process, f, "unavailable"))
                elif f == "cas":
                    rows.append(failed_op(at, at + 1, process, f, "precondition-failed"))
                else:
                    rows.append(ok_op(at, at + 1, process, f, 1))
        data = run_checker(AvailabilityChecker(), build_history(*rows)).data
        assert abs(data["longest_ns"] / MS - (end - start)) <= 51
        assert "during the fault `kill` on n1" in data["longest_outage"]
        assert ("`write`" in data["longest_outage"]) == (affected == ["write"])
