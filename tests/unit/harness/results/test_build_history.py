"""The builds between which a failure began."""

from __future__ import annotations

from datetime import UTC, datetime

from weaklink.harness.results.build_history import BuildTally, FailureOrigin, find_origin
from weaklink.harness.results.program_build import ProgramBuild

STARTED = datetime(2030, 1, 1, tzinfo=UTC)


def night(commit: str, passed: int = 0, failed: int = 0, plan: str = "plan") -> BuildTally:
    build = ProgramBuild(commit * 40, commit * 64)
    return BuildTally(build, STARTED, {plan: passed}, {"stale": failed} if failed else {})


def locate(earlier: list[BuildTally], *onset: BuildTally) -> FailureOrigin:
    origin = find_origin("stale", ["plan"], earlier, onset)
    assert origin
    return origin


def test_last_pass_is_that_of_the_same_plan() -> None:
    earlier = [night("a", 9), night("b", 5), night("b", 6), night("c", 9, plan="other"), night("d")]
    origin = locate(earlier, night("e", 1, 9))
    assert origin.commit_range == ("b" * 9, "e" * 9)
    assert (origin.passes, origin.may_be_older) == (11, False)


def test_build_that_fails_in_another_shard_or_night_has_not_passed() -> None:
    origin = locate([night("a", 9), night("b", 9)], night("b", 9), night("b", 8, 1))
    assert origin.commit_range == ("a" * 9, "b" * 9)
    assert origin.may_be_older


def test_passes_before_an_earlier_occurrence_do_not_count() -> None:
    assert locate([night("a", 9), night("b", 0, 9)], night("c", 0, 9)).last_passed is None


def test_error_without_a_digest_belongs_to_the_build_of_its_commit() -> None:
    error = BuildTally(ProgramBuild("b" * 40), STARTED, failed={"stale": 1})
    assert locate([night("a", 9)], night("b", 9), error).commit_range == ("a" * 9, "b" * 9)


def test_saved_commit_that_is_no_hash_is_not_shown() -> None:
    forged = BuildTally(ProgramBuild("$(reboot)", "a" * 64), STARTED, {"plan": 9})
    origin = locate([forged], night("b", 0, 9))
    assert origin.commit_range is None
    assert "reboot" not in str(origin)


def test_results_without_builds_have_no_origin() -> None:
    assert find_origin("stale", ["plan"], [], []) is None
