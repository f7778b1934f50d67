"""Rewording Weaklink's messages changes no signature, attribution or exit code."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from typing import Any

import pytest

from tests.support.paths import ROOT
from tests.support.rewording import reword


def run_scenarios(*arguments: str) -> dict[str, dict[str, Any]]:
    process = subprocess.run(
        [sys.executable, "-m", "tests.support.rewording", *arguments],
        cwd=ROOT,
        env={**os.environ, "PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert process.returncode == 0, process.stderr
    summaries: dict[str, dict[str, Any]] = json.loads(process.stdout)
    return summaries


@pytest.mark.parametrize(
    ("group", "exit_codes", "attributions"),
    [
        ("simulated", {1, 2}, {"system", "plan", "harness", "machine"}),
        pytest.param(
            "live", {1, 255}, {"system", "plan"}, marks=[pytest.mark.live, pytest.mark.real]
        ),
    ],
)
def test_rewording_changes_only_the_text(
    group: str, exit_codes: set[int], attributions: set[str]
) -> None:
    original = run_scenarios("original", group)
    reworded = run_scenarios("reworded", group)

    assert {summary["exit_code"] for summary in original.values()} == exit_codes
    assert {summary["attribution"] for summary in original.values()} == attributions
    assert reworded.keys() == original.keys()
    for name in original:
        assert original[name].pop("text") != reworded[name].pop("text"), name
    assert reworded == original


def test_reworded_sentence_no_longer_contains_a_reworded_fragment() -> None:
    sentence = "{node} failed while others were down"
    fragment = "others were down"
    assert fragment not in reword(sentence) and reword(fragment) not in reword(sentence)
    assert reword(sentence).startswith("{node} ")
