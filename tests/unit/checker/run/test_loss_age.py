"""`max_loss_age` allows a crash to lose recent updates, and nothing else."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import MS, build_history, fault_op, keyed_op
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.run.lost_writes import LostWritesChecker

END = 1000
# By the operation that starts a fault: the one that ends it, and the evidence of the start.
FAULTS: dict[str, tuple[str, dict[str, int]]] = {
    "kill": ("start", {"killed": 1}),
    "lose-unsynced": ("heal-disk", {"killed": 1, "lost": 1}),
    "restart": ("restarted", {"terminated": 1}),
    "start-partition": ("stop-partition", {}),
    "pause": ("resume", {"stopped": 1}),
    "start-stall": ("stop-stall", {}),
    "slow-disk": ("heal-disk", {}),
    "io-error": ("heal-disk", {}),
    "bump-clock": ("reset-clock", {"moved_ms": 7}),
}


def make_fault(f: str, start: int, end: int, **heal_evidence: int) -> list[Any]:
    """Return the rows of a fault whose two operations begin at `start` and `end`, and take 1 ms."""
    end_f, evidence = FAULTS[f]
    common = {"package": f"{f}-{start}", "targets": ["n1"]}
    return [
        *fault_op(start, f, state="installed", evidence=evidence, **common),
        *fault_op(end, end_f, state="healed", evidence=heal_evidence, **common),
    ]


def check(*rows: list[Any], max_age_ms: int, **final_reads: list[int]) -> CheckResult:
    """Check the rows, followed by an add of 0 that is never lost, and each node's final read."""
    reads = [
        keyed_op(END + 2, END + 3, 100 + index, "elements", None, [0, *elements], node=node)
        for index, (node, elements) in enumerate(final_reads.items())
    ]
    history = build_history(*rows, keyed_op(END, END + 1, 99, "add", 0, 0), *reads)
    return LostWritesChecker(max_loss_age=max_age_ms * MS).check(history, UnlimitedBudget())


ADD = keyed_op(9, 10, 1, "add", 1, 1)


@pytest.mark.parametrize(
    ("crash_time", "verdict"), [(30, "valid"), (31, "invalid"), (5, "invalid")]
)
def test_only_a_crash_within_the_bound_may_lose_an_add(crash_time: int, verdict: str) -> None:
    result = check(ADD, make_fault("kill", crash_time, 50), max_age_ms=20, n1=[])
    assert result.verdict == verdict
    assert result.data["allowed_losses"] + result.data["lost"] == 1


def test_pass_states_the_whole_age_and_the_faults_whose_time_was_excluded() -> None:
    faults = [make_fault("pause", 1, 4), make_fault("slow-disk", 6, 95), make_fault("kill", 90, 99)]
    statement = check(ADD, *faults, max_age_ms=20, n1=[]).data["statement"]
    assert "up to 80 ms old" in statement
    assert "`slow-disk`" in statement
    assert "pause" not in statement
    assert "slow-disk" not in check(ADD, *faults, max_age_ms=80, n1=[]).data["statement"]


@pytest.mark.parametrize("is_remove", [False, True])
def test_summary_of_a_failure_says_why_the_loss_is_not_allowed(is_remove: bool) -> None:
    rows = [ADD, make_fault("kill", 90, 99)]
    if is_remove:
        rows = [keyed_op(0, 1, 2, "add", 1, 1), keyed_op(9, 10, 1, "remove", 1, 1), rows[1]]
    result = check(*rows, max_age_ms=20, n1=[1] if is_remove else [])
    assert "80 ms old at the next crash, but `max_loss_age` is 20 ms" in result.summary


def test_nodes_must_agree_on_a_recent_loss() -> None:
    crash = make_fault("kill", 15, 50)
    assert check(ADD, crash, max_age_ms=20, n1=[], n2=[1]).verdict == Verdict.INVALID
    remove = keyed_op(11, 12, 1, "remove", 1, 1)
    assert check(ADD, remove, crash, max_age_ms=20, n1=[], n2=[1]).verdict == Verdict.INVALID
    assert check(ADD, remove, crash, max_age_ms=20, n1=[1], n2=[1]).verdict == Verdict.VALID


@pytest.mark.slow
def test_random_histories_match_a_count_of_each_millisecond(seeds: Seeds) -> None:
    verdicts = Counter[str]()
    for seed in seeds(200):
        rng = Random(seed)
        rows = []
        crashes = []
        delayed = set[int]()
        times = rng.sample(range(0, 120, 2), 8)  # No two nemesis operations overlap.
        for f in rng.choices([*FAULTS, "kill"], k=rng.randint(1, 4)):
            start, end = sorted((times.pop(), times.pop()))
            exits = f == "io-error" and rng.random() < 0.5
            rows.append(make_fault(f, start, end, ended=int(exits)))
            if f in ("kill", "lose-unsynced"):
                crashes.append(start)
            if exits:
                crashes.append(end)
            if f in ("pause", "start-stall", "slow-disk", "io-error"):
                delayed.update(range(start, end + 1))
            if f == "bump-clock":
                delayed.update(range(start, end + 1 + 7))

        invoked = rng.randrange(2, 80)
        acked = invoked + rng.randint(1, 5)
        is_remove = rng.random() < 0.3
        if is_remove:
            rows.append(keyed_op(0, 1, 2, "add", 1, 1))
        rows.append(keyed_op(invoked, acked, 1, "remove" if is_remove else "add", 1, 1))
        max_age = rng.randint(1, 40)
        is_allowed = any(
            invoked <= crash + 1 and len(set(range(acked, crash)) - delayed) <= max_age
            for crash in crashes
        )

        result = check(*rows, max_age_ms=max_age, n1=[1] if is_remove else [])
        assert result.verdict == (Verdict.VALID if is_allowed else Verdict.INVALID)
        verdicts[result.verdict] += 1
    assert min(verdicts[Verdict.VALID], verdicts[Verdict.INVALID]) > 30
