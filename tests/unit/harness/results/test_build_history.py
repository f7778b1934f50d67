"""The builds between which a failure began."""

from __future__ import annotations

from tests.support.builders.counts import make_counts
from weaklink.harness.results.build_history import FailureOrigin, find_first_build
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.run_counts import Counts, find_sites

SITES = find_sites([make_counts("plan", 0, 1)], "bug")


def night(commit: str, passed: int = 0, failed: int = 0, plan: str = "plan") -> Counts:
    build = ProgramBuild(commit * 40, commit * 64)
    return make_counts(plan, passed, failed, build=build)


def locate(earlier: list[Counts], *onset: Counts) -> FailureOrigin:
    origin = find_first_build("bug", SITES, earlier, onset)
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
    error = make_counts("plan", 0, 1, build=ProgramBuild("b" * 40))
    assert locate([night("a", 9)], night("b", 9), error).commit_range == ("a" * 9, "b" * 9)


def test_saved_commit_that_is_no_hash_is_not_shown() -> None:
    forged = make_counts("plan", 9, build=ProgramBuild("$(reboot)", "a" * 64))
    origin = locate([forged], night("b", 0, 9))
    assert origin.commit_range is None
    assert "reboot" not in str(origin)


def test_results_without_builds_have_no_origin() -> None:
    assert find_first_build("bug", SITES, [], [make_counts("plan", 0, 1)]) is None
