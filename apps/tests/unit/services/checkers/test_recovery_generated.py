"""The recovery verdicts agree with the behavior of a modeled store."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

import pytest

from tests.support.builders.histories import build_history, fault_op
from tests.support.seeds import Seeds
from weaklink.apps.services.checkers.attempts import ClientPlacement
from weaklink.apps.services.checkers.availability import ApplicationAvailabilityChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.harness.base.durations import SECOND

NODES = ("n1", "n2", "n3")
OUTAGE_ERRORS = ("timeout", "status-401", "status-403", "status-429", "status-500", "unavailable")


class Request(NamedTuple):
    seconds_since_restart: float
    f: str
    node: str
    key: int
    chance: float


Behavior = Callable[[Request], bool]  # Whether a request after the restart fails.

CORRECT: dict[str, Behavior] = {
    "healthy": lambda r: False,
    "brief outage": lambda r: r.seconds_since_restart < 3.5,
    "brief trickle": lambda r: r.seconds_since_restart < 3.5 and r.chance < 0.9,
    "stall near the end": lambda r: 28 < r.seconds_since_restart < 29.5,
}
BROKEN: dict[str, tuple[Behavior, str]] = {
    "down": (lambda r: True, "service-stopped"),
    "relapse": (lambda r: r.seconds_since_restart > 9, "service-stopped"),
    "operation": (lambda r: r.f == "write", "service-stopped"),
    "node": (lambda r: r.node == "n2", "node-stopped-serving"),
    "key": (lambda r: r.key == 1, "key-unavailable"),
    "reads of a key": (lambda r: (r.f, r.key) == ("read", 1), "key-unavailable"),
    "trickle": (lambda r: r.chance < 0.8, "success-rate-collapsed"),
    "trickle of writes": (lambda r: r.f == "write" and r.chance < 0.85, "success-rate-collapsed"),
}
LATE: dict[str, Behavior] = {
    "outage": lambda r: r.seconds_since_restart < 15,
    "trickle": lambda r: r.seconds_since_restart < 15 and r.chance < 0.9,
    "operation": lambda r: r.seconds_since_restart < 15 and r.f == "write",
    "key": lambda r: r.seconds_since_restart < 15 and r.key == 1,
}


def check_run(
    fails: Behavior,
    seed: int = 0,
    *,
    kill_ms: int = 4000,
    workload_s: float = 30,
    final_reads_s: float | None = None,
    error: Any = None,
    is_custom: bool | None = None,
    keys_after_restart: int = 3,
    fs: tuple[str, ...] = ("read", "write"),
    allow_late_recovery: bool = True,
) -> CheckResult:
    """Check a run with one kill, and with a random rate, background failure rate and error."""
    rng = Random(seed)
    restart_ms = kill_ms + 1000
    noise = rng.choice((0, 0.02, 0.05))
    error = error or rng.choice(OUTAGE_ERRORS)
    is_custom = rng.random() < 0.5 if is_custom is None else is_custom
    rows = [
        fault_op(kill_ms, "kill", fault="kill", state="installed", targets=list(NODES)),
        fault_op(restart_ms - 1, "start", fault="kill", state="healed"),
    ]

    def send(at: float, f: str, node: str, key: int) -> bool:
        request = Request((at - restart_ms) / 1000, f, node, key, rng.random())
        failure = "timeout" if kill_ms <= at < restart_ms or rng.random() < noise else None
        failure = error if at >= restart_ms and fails(request) else failure
        value, fields = ({"item": key}, {}) if is_custom else (1, {"key": key})
        outcome = "ok"
        if failure:
            outcome = "info" if failure == "timeout" else "fail"
        process = 3 * len(rows) + NODES.index(node)
        result = {**fields, "error": failure} if failure else fields
        rows.append(
            [
                (at, process, "invoke", f, value, fields),
                (at + 5, process, outcome, f, value, result),
            ]
        )
        return not failure

    step_ms = rng.choice((20, 30))
    for at in range(0, restart_ms + int(workload_s * 1000), step_ms):
        key = rng.randrange(3 if at < restart_ms else keys_after_restart)
        send(at, rng.choice(fs), rng.choice(NODES), key)
    if final_reads_s:
        for key in range(3):
            for attempt in range(20):
                if send(restart_ms + final_reads_s * 1000 + 250 * attempt, "read", "n1", key):
                    break
    checker = ApplicationAvailabilityChecker(
        placement=ClientPlacement(NODES, 3), allow_late_recovery=allow_late_recovery
    )
    return checker.check(build_history(*rows), UnlimitedBudget())


def summarize(result: CheckResult) -> tuple[str, ...]:
    return (result.verdict, *(finding.code for finding in result.findings))


@pytest.mark.parametrize("name", CORRECT)
def test_correct_store_passes_with_evidence(name: str, seeds: Seeds) -> None:
    for seed in seeds(2):
        result = check_run(CORRECT[name], seed, allow_late_recovery=False)
        assert summarize(result) == ("valid",)
        assert result.data["evidence"] and "warning" not in result.data
        if name.startswith("brief"):
            assert 2.5 * SECOND < result.data["recovery_ns"] < 5 * SECOND


@pytest.mark.parametrize("name", BROKEN)
@pytest.mark.slow
def test_broken_store_is_invalid(name: str, seeds: Seeds) -> None:
    fails, code = BROKEN[name]
    for seed in seeds(2):
        assert summarize(check_run(fails, seed)) == ("invalid", code)


@pytest.mark.parametrize("name", LATE)
@pytest.mark.slow
def test_late_recovery_is_a_violation_only_with_an_explicit_limit(name: str, seeds: Seeds) -> None:
    for seed in seeds(2):
        result = check_run(LATE[name], seed)
        assert summarize(result) == ("valid",) and "recovery_time" in result.data["warning"]
        assert 13 * SECOND < result.data["recovery_ns"] < 17 * SECOND
        strict = check_run(LATE[name], seed, allow_late_recovery=False)
        assert summarize(strict) == ("invalid", "recovered-late")


def test_late_recovery_names_the_node() -> None:
    result = check_run(lambda r: r.seconds_since_restart < 15 and r.node == "n2", error="timeout")
    assert "(late for clients at n2)" in result.data["warning"]


def test_recovery_that_only_the_final_reads_show_is_late() -> None:
    result = check_run(lambda r: r.seconds_since_restart < 33, final_reads_s=35, fs=("read",))
    assert summarize(result) == ("valid",) and result.data["warning"]


def test_final_reads_do_not_show_that_writes_recovered_after_a_total_outage() -> None:
    result = check_run(lambda r: r.seconds_since_restart < 33, final_reads_s=35)
    assert [gap.code for gap in result.gaps] == ["recovery-not-checked"]


@pytest.mark.slow
def test_outage_that_lasts_to_the_end_is_never_a_recovery(seeds: Seeds) -> None:
    for seed in seeds(2):
        brief = check_run(lambda r: r.seconds_since_restart > 28.5, seed)
        assert summarize(brief) == ("unknown", "recovery-not-observed")
        momentary = check_run(lambda r: r.seconds_since_restart > 29.95, seed)
        assert momentary.verdict != "invalid"
        assert "recovered" not in momentary.data.get("evidence", "")


def test_final_reads_do_not_show_that_a_write_only_workload_recovered() -> None:
    result = check_run(lambda r: r.f == "write", final_reads_s=35, fs=("write",))
    assert summarize(result) == ("invalid", "service-stopped")


@pytest.mark.slow
def test_final_reads_do_not_show_that_writes_recovered_if_reads_worked_before(seeds: Seeds) -> None:
    def fails(request: Request) -> bool:
        return request.f == "write" or request.seconds_since_restart < 4

    for seed in seeds(4):
        result = check_run(fails, seed, final_reads_s=35, fs=("read", *["write"] * 39))
        assert result.verdict == "invalid"


def test_key_that_only_its_final_read_shows_to_be_unreadable_is_invalid() -> None:
    result = check_run(lambda r: r.key == 2, workload_s=1, final_reads_s=6, keys_after_restart=2)
    assert summarize(result) == ("invalid", "key-unavailable")


@pytest.mark.parametrize(
    ("error", "verdict"),
    [
        ("refused", "valid"),
        (["status-409", "sold out"], "valid"),
        (["refused", "READONLY You can't write against a read only replica"], "invalid"),
    ],
)
def test_only_application_rejections_count_as_served(error: Any, verdict: str) -> None:
    assert check_run(lambda r: r.f == "write", error=error, is_custom=True).verdict == verdict


@pytest.mark.parametrize("name", ["down", "trickle", "key"])
def test_run_that_ends_too_early_to_tell_is_unknown(name: str) -> None:
    result = check_run(BROKEN[name][0], workload_s=4)
    assert summarize(result) == ("unknown", "recovery-not-observed")


@pytest.mark.parametrize("name", ["trickle", "node"])
def test_broken_store_without_a_baseline_is_unknown(name: str) -> None:
    result = check_run(BROKEN[name][0], 1, kill_ms=0, error="status-500")
    assert summarize(result) == ("unknown", "recovery-not-observed")


def test_correct_store_without_a_baseline_passes() -> None:
    assert summarize(check_run(CORRECT["brief outage"], kill_ms=0)) == ("valid",)
