"""Find the build in which a failure began, and the last one that passed before it."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec import Struct

from weaklink.harness.base.text import pluralize
from weaklink.harness.results.fix_tracker import compute_chance_of_absence
from weaklink.harness.results.program_build import ProgramBuild, shorten_hash
from weaklink.harness.results.run_counts import (
    Counts,
    Site,
    count_failures,
    count_passes,
    select_samples,
)

MAX_CHANCE_OF_MISS = 0.05  # Above this, the passing runs do not show that a failure was absent.


class FailureOrigin(Struct, frozen=True):
    """The builds between which a failure began.

    Attributes:
        first_failed: The first build that showed it.
        last_passed: The last earlier build that passed the same plans and never showed it, if any.
        passes: The number of those passing runs.
        may_be_older: Whether the failure is so rare that they may all have missed it.
    """

    first_failed: ProgramBuild
    last_passed: ProgramBuild | None = None
    passes: int = 0
    may_be_older: bool = False

    @property
    def commit_range(self) -> tuple[str, str] | None:
        """The abbreviated commits that last passed and first failed, if they are two."""
        good = shorten_hash(self.last_passed.commit) if self.last_passed else ""
        bad = shorten_hash(self.first_failed.commit)
        return (good, bad) if good and bad and good != bad else None

    def __str__(self) -> str:
        if self.last_passed is None:
            return f"First failed with {self.first_failed}."
        text = (
            f"Last passed with {self.last_passed}, in {pluralize(self.passes, 'run')}. "
            f"First failed with {self.first_failed}."
        )
        if self.may_be_older:
            text += " It may be older, because so few runs can miss it."
        return text


def find_first_build(
    signature: str,
    sites: Collection[Site],
    earlier: Sequence[Counts],
    onset: Sequence[Counts],
) -> FailureOrigin | None:
    """Return where a failure began, or None if its first runs did not record their build.

    Args:
        signature: The failure.
        sites: Where it has occurred. Passes elsewhere say nothing about it.
        earlier: The counts of the sessions before it was new or regressed, oldest first.
        onset: The counts of that session, oldest first.
    """
    onset = [row for row in onset if row.build]
    first = next((row for row in onset if signature in row.failures), None)
    if first is None or not str(first.build):
        return None
    earlier = [row for row in earlier if row.build]

    def count_runs(build: ProgramBuild) -> tuple[int, int, bool]:
        """Return a build's passes, its runs with the failure, and whether it ever showed it."""
        same = [row for row in (*earlier, *onset) if _is_same_build(row.build, build)]
        return (
            count_passes(same, sites).total(),
            count_failures(select_samples(same), signature).total(),
            any(signature in row.failures for row in same),
        )

    for candidate in reversed([*earlier, *onset[: onset.index(first)]]):
        if signature in candidate.failures:  # The passes before that belong to an earlier period.
            break
        if not (candidate.passed and (candidate.subject, candidate.episode) in sites):
            continue
        passes, _, has_failed = count_runs(candidate.build)
        if passes and not has_failed:
            later_passes, failures, _ = count_runs(first.build)
            chance = compute_chance_of_absence(failures, later_passes, passes)
            return FailureOrigin(first.build, candidate.build, passes, chance > MAX_CHANCE_OF_MISS)
    return FailureOrigin(first.build)


def _is_same_build(first: ProgramBuild, second: ProgramBuild) -> bool:
    """Return whether two builds have one commit, and no digests that differ."""
    return first.commit == second.commit and not first.has_other_programs(second)
