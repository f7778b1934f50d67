"""Clients continue for long enough to tell a broken server from a correct one."""

from __future__ import annotations

import pytest

from tests.support.fakes.model_server import DEFECTS, run_model
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.availability import AvailabilityChecker


def judge_model(seed: int, defect: str) -> set[str]:
    """Return the verdict and the gaps of a run with built-in operations."""
    history, placement = run_model(seed, defect, is_custom=False)
    result = AvailabilityChecker(placement=placement).check(history, UnlimitedBudget())
    return {result.verdict, *(gap.code for gap in result.gaps)}


def test_correct_model_server_passes(seeds: Seeds) -> None:
    for seed in seeds(6):
        assert judge_model(seed, "") == {"valid"}


@pytest.mark.parametrize("defect", DEFECTS)
@pytest.mark.slow
def test_broken_model_server_never_passes(defect: str, seeds: Seeds) -> None:
    for seed in seeds(1):
        assert "invalid" in judge_model(seed, defect)
