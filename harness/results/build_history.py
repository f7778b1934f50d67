"""Find the build in which a failure began, and the last one that passed before it."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Annotated

from msgspec import Meta, Struct

from weaklink.harness.base.text import pluralize
from weaklink.harness.results.fix_tracker import compute_chance_of_absence
from weaklink.harness.results.program_build import ProgramBuild, shorten_hash

MAX_CHANCE_OF_MISS = 0.05  # Above this, the passing runs do not show that a failure was absent.

_Count = Annotated[int, Meta(ge=0, le=1 << 53)]


class BuildTally(Struct, omit_defaults=True):
    """The runs of one build in a campaign.

    Attributes:
        build: Its commit and its digest.
        started: The start time of its first run.
        passed: The number of passing runs of each configuration.
        failed: The number of runs with each signature. A replay creates the key, but adds nothing.
    """

    build: ProgramBuild
    started: Annotated[datetime, Meta(tz=True)]
    passed: dict[str, _Count] = {}
    failed: dict[str, _Count] = {}

    def is_same_build(self, other: BuildTally) -> bool:
        """Return whether two tallies have one commit, and no digests that differ."""
        has_same_commit = self.build.commit == other.build.commit
        return has_same_commit and not self.build.has_other_programs(other.build)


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


def find_origin(
    signature: str,
    configurations: Collection[str],
    earlier: Sequence[BuildTally],
    onset: Sequence[BuildTally],
) -> FailureOrigin | None:
    """Return where a failure began, or None if its first runs did not record their build.

    Args:
        signature: The failure.
        configurations: Those in which it has occurred. The passes of others say nothing about it.
        earlier: The builds of the sessions before it was new or regressed, oldest first.
        onset: The builds of that session, oldest first.
    """
    first = next((tally for tally in onset if signature in tally.failed), None)
    if first is None or not str(first.build):
        return None
    tallies = [*earlier, *onset]

    def count_runs(of: BuildTally) -> tuple[int, int, bool]:
        """Return a build's passes, its runs with the failure, and whether it ever showed it."""
        same = [tally for tally in tallies if tally.is_same_build(of)]
        return (
            sum(tally.passed.get(name, 0) for tally in same for name in configurations),
            sum(tally.failed.get(signature, 0) for tally in same),
            any(signature in tally.failed for tally in same),
        )

    for candidate in reversed([*earlier, *onset[: onset.index(first)]]):
        if signature in candidate.failed:  # The passes before that belong to an earlier period.
            break
        if not any(candidate.passed.get(name) for name in configurations):
            continue
        passes, _, has_failed = count_runs(candidate)
        if not has_failed:
            later_passes, failures, _ = count_runs(first)
            chance = compute_chance_of_absence(failures, later_passes, passes)
            return FailureOrigin(first.build, candidate.build, passes, chance > MAX_CHANCE_OF_MISS)
    return FailureOrigin(first.build)
