"""Tests for the `config` checker of the configuration recipe."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import build_history, keyed_op
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.rules import Rule
from weaklink.checker.zookeeper.recipes.configuration import (
    STALE_CONFIG,
    UNWRITTEN_CONFIG,
    ConfigRecipeChecker,
)

EPOCH_1 = 1 << 32
KEY = {"key": 1}


def configure_ok(start: float, end: float, number: int, zxid: int) -> Any:
    return keyed_op(
        start, end, 0, "configure", number, number, position=EPOCH_1 | zxid, session="w"
    )


def configure_not_ok(start: float, end: float, number: int, outcome: str, process: int = 0) -> Any:
    return keyed_op(start, end, process, "configure", number, number, outcome, error="timeout")


def read(
    start: float, end: float, values: Any, zxid: int, process: int = 1, session: str = "r"
) -> Any:
    return keyed_op(
        start, end, process, "read", None, values, position=EPOCH_1 | zxid, session=session
    )


def check_config(*parts: Any) -> CheckResult:
    return ConfigRecipeChecker().check(build_history(*parts), UnlimitedBudget())


CONFIG_1 = configure_ok(0, 1, 1, 5)
CONFIG_2 = configure_ok(10, 11, 2, 15)


@pytest.mark.parametrize(
    "parts",
    [
        [CONFIG_1, read(2, 3, [1, 1], 5)],
        [CONFIG_1, CONFIG_2, read(2, 3, [1, 1], 5), read(12, 13, [2, 2], 15)],
        [CONFIG_1, CONFIG_2, read(12, 13, [1, 1], 9)],  # Stale, from a lagging server.
        [CONFIG_1, CONFIG_2, read(12, 13, [2, 2], 15), read(14, 15, [1, 1], 9, session="s")],
        [CONFIG_1, CONFIG_2, read(2, 14, [1, 1], 9), read(12, 13, [2, 2], 15, process=2)],
        [CONFIG_1, configure_not_ok(2, 3, 2, "fail"), read(4, 5, [1, 1], 6)],
        [CONFIG_1, configure_not_ok(2, 3, 2, "info"), read(4, 5, [1, 1], 6)],  # Not applied.
        [CONFIG_1, configure_not_ok(2, 3, 2, "info"), read(4, 5, [2, 2], 9)],  # Applied.
        [CONFIG_1, CONFIG_2, read(9, 12, [2, 2], 15)],
        [CONFIG_1, read(1, 2, [1, 1], 5, session="w")],  # The writer reads its own write.
    ],
)
def test_complete_monotonic_configurations_are_valid(parts: list[Any]) -> None:
    result = check_config(*parts)
    assert (result.verdict, result.data["violations"]) == ("valid", {})


@pytest.mark.parametrize(
    ("parts", "rule"),
    [
        ([CONFIG_1, CONFIG_2, read(9, 11, [1, 2], 14)], FindingCode.CONFIG_MIXED.rule),
        ([CONFIG_1, CONFIG_2, read(9, 11, [2, 1], 14)], FindingCode.CONFIG_MIXED.rule),
        (
            [CONFIG_1, configure_not_ok(2, 3, 2, "info"), read(4, 5, [2, 1], 9)],
            FindingCode.CONFIG_MIXED.rule,
        ),
        (
            [CONFIG_1, read(2, 3, [1, None], 5)],
            FindingCode.CONFIG_NOT_READY.rule,
        ),  # One part was never written.
        ([CONFIG_1, read(2, 3, [7, 7], 5)], UNWRITTEN_CONFIG),
        ([CONFIG_1, CONFIG_2, read(2, 3, [2, 2], 15)], UNWRITTEN_CONFIG),  # Read before the write.
        ([CONFIG_1, configure_not_ok(2, 3, 2, "fail"), read(4, 5, [2, 2], 9)], UNWRITTEN_CONFIG),
        ([CONFIG_1, CONFIG_2, read(12, 13, [2, 2], 15), read(14, 15, [1, 1], 15)], STALE_CONFIG),
        # Non-monotonic reads within one session.
        ([CONFIG_1, CONFIG_2, read(12, 13, [2, 2], 15), read(14, 15, [1, 1], 9)], STALE_CONFIG),
        # The writer's session misses its own write.
        ([CONFIG_1, CONFIG_2, read(12, 13, [1, 1], 9, session="w")], STALE_CONFIG),
        # The read's zxid is later than that of the newer configuration.
        ([CONFIG_1, CONFIG_2, read(12, 13, [1, 1], 16)], STALE_CONFIG),
        ([CONFIG_1, CONFIG_2, read(9, 12, [2, 2], 14)], FindingCode.CONFIG_NOT_READY.rule),
    ],
)
def test_mixed_stale_or_early_configuration_reports_its_rule(parts: list[Any], rule: Rule) -> None:
    result = check_config(*parts)
    assert result.verdict == "invalid"
    assert result.message is not None and result.message.startswith(rule.label)


def test_mixed_configuration_report_shows_both_configurations() -> None:
    history = build_history(CONFIG_1, CONFIG_2, read(9, 12, [1, 2, 2], 14))
    result = ConfigRecipeChecker().check(history, UnlimitedBudget())
    assert result.message == (
        "mixed configuration: process 1 read [1, 2, 2] of key 1: its 3 parts include 1 "
        "from configuration 1 and 2 from configuration 2, so process 0 was writing "
        "configuration 2 during the read, and the reader did not retry"
    )
    [anomaly] = result.anomalies
    assert history.ops[anomaly.proof.culprit].f == "read"
    assert [(edge.kind, edge.reason) for edge in anomaly.proof.cycle] == [
        ("wr", "B wrote configuration 2, and A found it in part 2."),
        ("rw", "B replaces all parts, but A still found the older configuration 1 in part 1."),
    ]


@pytest.mark.parametrize(
    "parts",
    [
        [CONFIG_1],
        [CONFIG_1, [(2, 1, "invoke", "read", None, KEY), (3, 1, "ok", "read", [1, 1], KEY)]],
        # Concurrent writers.
        [CONFIG_1, configure_not_ok(0.5, 3, 2, "info", process=5), read(4, 5, [1, 1], 6)],
        # Configurations written out of numerical order.
        [CONFIG_2, configure_ok(20, 21, 1, 25), read(30, 31, [2, 2], 26)],
    ],
)
def test_history_with_insufficient_information_is_unknown(parts: list[Any]) -> None:
    assert check_config(*parts).verdict == "unknown"


def random_valid_ops(rng: Random) -> list[Any]:
    """Generate a valid history of the ready-znode recipe, with monotonic reads in each session."""
    parts = []
    changes = list[tuple[int, int, int]]()
    zxid = 1
    now = 0
    for number in range(1, rng.randrange(3, 8)):
        start_zxid = zxid + 1
        zxid = zxid + rng.randrange(3, 6)
        start = now
        end = now + rng.randrange(5, 15)
        outcome = rng.choice(("ok", "ok", "ok", "ok", "info", "fail"))
        if outcome == "ok":
            parts.append(configure_ok(start, end, number, zxid))
        else:
            parts.append(configure_not_ok(start, end, number, outcome))
        if outcome == "ok" or (outcome == "info" and rng.random() < 0.5):
            changes.append((start_zxid, zxid, number))
        now = end + rng.randrange(1, 10)
    for process in range(1, 4):
        seen_zxid = 0
        time = rng.randrange(20)
        for _ in range(rng.randrange(1, 5)):
            seen_zxid += rng.randrange(4)
            complete = [number for _, ready_zxid, number in changes if ready_zxid <= seen_zxid]
            is_changing = any(
                start_zxid <= seen_zxid < ready_zxid for start_zxid, ready_zxid, _ in changes
            )
            time += rng.randrange(1, 20)
            if complete and not is_changing:
                values = [complete[-1]] * 3
                late = now + time  # A stale state may be read at any later time.
                parts.append(read(late, late + 1, values, seen_zxid, process, f"r{process}"))
    return parts


def test_correct_histories_have_no_false_positives(seeds: Seeds) -> None:
    valid = 0
    for seed in seeds(500):
        parts = random_valid_ops(Random(seed))
        result = check_config(*parts)
        if result.verdict == "valid":
            valid += 1
        assert result.verdict != "invalid", (result.message, parts)
    assert valid > seeds.case_count / 3


def test_part_from_another_configuration_is_always_detected(seeds: Seeds) -> None:
    checked = 0
    for seed in seeds(400):
        rng = Random(seed)
        parts = random_valid_ops(rng)
        reads = [part for part in parts if part[1][2:4] == ("ok", "read")]
        if not reads:
            continue
        checked += 1
        values = rng.choice(reads)[1][4]
        values[rng.randrange(3)] += rng.choice((-1, 1))
        assert check_config(*parts).verdict == "invalid", parts
    assert checked > seeds.case_count / 3
