"""A test counts once for its plan and once for each episode."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.counts import make_counts
from weaklink.checker.interface import Verdict
from weaklink.checker.proof.symptoms import Promise
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.results.circumstances import Circumstances
from weaklink.harness.results.episode_table import EpisodeCell, EpisodeRow, EpisodeTable
from weaklink.harness.results.run_counts import SignatureTracker, count_test
from weaklink.harness.results.run_result import RunResult

ORIGIN = make_counts("store", 0).origin
PASSED = RunResult("store", "", 0, DriverKind.SIM, "", None, {}, EXIT_OK, 0, 0, "")


def fail_in(episode: str, signature: str = "bug") -> RunResult:
    circumstances = {signature: (Circumstances(episode=episode),)}
    return replace(PASSED, exit_code=EXIT_FAILED, signature=signature, circumstances=circumstances)


def list_passed(main: RunResult, *others: RunResult, unfinished: Any = (), **rows: Any) -> set[str]:
    table = EpisodeTable(
        tuple(EpisodeRow(name, {Promise.ANSWERS: EpisodeCell(rows[name])}) for name in rows),
        unfinished=unfinished,
    )
    counted = count_test([replace(main, episode_table=table), *others], ORIGIN)
    return {row.episode for row in counted if row.passed}


def test_episode_passes_only_if_all_its_visits_ran_and_were_valid() -> None:
    valid = Verdict.VALID
    assert list_passed(PASSED, a=valid, b=valid) == {"", "a", "b"}
    assert list_passed(PASSED, a=valid, b=valid, unfinished=("b",)) == {"a"}
    assert list_passed(fail_in("a"), a=Verdict.INVALID, b=valid, c=Verdict.UNKNOWN) == {"b"}
    assert list_passed(fail_in("a"), fail_in("b", "other"), a=Verdict.INVALID, b=valid) == set()
    assert list_passed(fail_in(""), a=valid) == set()


@pytest.mark.parametrize("exit_code", [EXIT_UNKNOWN, EXIT_ERROR])
def test_no_episode_passes_if_a_cluster_had_no_verdict(exit_code: int) -> None:
    other = replace(PASSED, exit_code=exit_code)
    assert not list_passed(fail_in("a"), other, a=Verdict.INVALID, b=Verdict.VALID)


def is_fixed(failed: dict[str, int], passed: dict[str, int]) -> bool:
    tracker = SignatureTracker("bug")
    tracker.add_rows([make_counts("store", 0, failed[name], episode=name) for name in failed], ())
    tracker.add_rows([make_counts("store", passed[name], episode=name) for name in passed], ())
    return tracker.is_fixed


def test_fix_needs_passes_of_each_episode_that_failed_and_of_no_other() -> None:
    assert is_fixed({"a": 20, "b": 1}, {"a": 3, "b": 3, "c": 0})
    assert not is_fixed({"a": 20, "b": 1}, {"a": 100, "c": 100})


def test_episodes_of_one_test_are_no_independent_evidence() -> None:
    once_each = dict.fromkeys("abcdefghijkl", 1)
    assert not is_fixed(once_each, once_each)
