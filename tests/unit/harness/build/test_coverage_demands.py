"""A plan decides what its run must cover, and which of its faults must have an effect."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.builders.episodes import episode_rows, fault_rows
from tests.support.builders.histories import build_history, ok_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.build.build import assemble_test, load_plan

WRITE = ok_op(150, 151, 0, "write", 1)


def list_codes(check: str, keys: dict[str, Any], *rows: list[Any]) -> list[str]:
    plan = load_plan({"system": "raft", "workload": "register", **keys})
    result = assemble_test(plan).checkers[check].check(build_history(*rows), UnlimitedBudget())
    return [*(finding.code for finding in result.findings), *(gap.code for gap in result.gaps)]


@pytest.mark.parametrize(
    ("keys", "is_unknown"),
    [
        ({}, True),
        ({"thresholds": {"min_ok_ops_during_faults": 0}}, False),
        ({"expect": {"linearizable": "invalid"}}, False),
        ({"expect": {"convergence": "invalid"}}, True),
    ],
)
def test_timed_fault_needs_a_success_unless_the_plan_says_otherwise(
    keys: dict[str, Any], is_unknown: bool
) -> None:
    keys = {"nemesis": [{"fault": "pause"}], **keys}
    codes = list_codes("coverage", keys, fault_rows("pause", 100, 200, "n1"))
    assert codes == [FindingCode.TOO_FEW_OPERATIONS] * is_unknown


@pytest.mark.parametrize(
    ("thresholds", "is_unknown"), [({}, False), ({"min_ok_ops_during_faults": 2}, True)]
)
def test_episodes_count_successes_only_if_the_plan_sets_a_minimum(
    thresholds: dict[str, int], is_unknown: bool
) -> None:
    keys = {"nemesis": [{"fault": "pause", "episode": "nap"}], "thresholds": thresholds}
    rows = [episode_rows("nap n1", 0, 300), fault_rows("pause", 100, 200, "n1")]
    assert list_codes("coverage", keys, *rows) == [FindingCode.TOO_FEW_OPERATIONS] * is_unknown


@pytest.mark.parametrize(("options", "is_gap"), [({}, True), ({"targets": "one"}, False)])
def test_only_a_power_loss_without_targets_must_hit_a_majority(
    options: dict[str, str], is_gap: bool
) -> None:
    keys = {"nemesis": [{"fault": "lose-unsynced", **options}]}
    codes = list_codes("coverage", keys, fault_rows("lose-unsynced", 100, 200, "n1"), WRITE)
    assert codes == [GapCode.DURABILITY_NOT_TESTED] * is_gap


@pytest.mark.parametrize(
    ("episodes", "last", "without_effect"),
    [
        (("a", "a"), "torn-write", 0),
        (("a", "a"), "lose-unsynced", 0),
        (("a", "a"), "partition", 1),
        (("a", "b"), "torn-write", 1),
        ((None, None), "torn-write", 2),
    ],
)
def test_preparations_and_power_losses_of_episodes_need_no_effect(
    episodes: tuple[str | None, ...], last: str, without_effect: int
) -> None:
    nemesis = [
        {"fault": name, **({"episode": episode} if episode else {})}
        for name, episode in zip(("slow-disk", last), episodes, strict=True)
    ]
    rows = [fault_rows("slow-disk", 100, 200, "n1"), fault_rows(last, 120, 220, "n1"), WRITE]
    codes = list_codes("faults-applied", {"nemesis": nemesis}, *rows)
    assert codes == [FindingCode.FAULT_WITHOUT_EFFECT] * without_effect
