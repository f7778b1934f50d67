"""Decide whether a failure that no longer occurs is fixed, or merely rare.

Triage calls a fixed failure resolved, and an entry that accepts it becomes obsolete.
`weaklink verify` applies the same rule to the runs of one build.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

# Chance no longer explains a failure's absence if it is less likely than this.
MAX_CHANCE_OF_ABSENCE = 0.001
# An edit that keeps a bug may still change the timing, and make its failure this many times rarer.
REBUILD_RATE_FACTOR = 4
_MAX_ESTIMATED_PASSES = 10**9


def compute_chance_of_absence(failed: int, passed: int, passed_since: int) -> float:
    """Return the probability that an unchanged failure misses the last `passed_since` runs.

    This is Fisher's exact test. Unlike an estimated rate, it allows for how little a few
    occurrences say about the true rate. For f failures in n runs, and m passes since, it is
    C(n, f) / C(n + m, f).

    >>> round(compute_chance_of_absence(failed=1, passed=99, passed_since=300), 2)
    0.25
    """
    earlier = failed + passed
    return math.exp(
        _log_permutations(earlier, failed) - _log_permutations(earlier + passed_since, failed)
    )


def _log_permutations(total: int, chosen: int) -> float:
    return math.lgamma(total + 1) - math.lgamma(total - chosen + 1)


class FixTracker:
    """Counts the runs with and without one failure, from session to session.

    Only passing runs are evidence that a failure is absent, because another failure may mask it.
    They count only for the subjects, such as a plan, in which the failure has occurred.

    Attributes:
        failed: The number of failing runs, by subject.
        passed: The number of passing runs up to the last session with the failure.
        passed_since: The number of passing runs after that session.
        is_fixed: Whether chance no longer explains those passes. Only an occurrence resets it.
    """

    def __init__(self) -> None:
        self.failed: Counter[Any] = Counter()
        self.passed: Counter[Any] = Counter()
        self.passed_since: Counter[Any] = Counter()
        self.is_fixed = False

    def add_session(
        self, failed: Mapping[Any, int], passed: Mapping[Any, int], retry_exit_codes: Sequence[int]
    ) -> None:
        """Count the runs of the next session.

        Args:
            failed: The number of runs with the failure, by subject.
            passed: The number of passing runs, by subject.
            retry_exit_codes: The results of the failure's saved examples. Unless all of them
                passed, this session cannot show that the failure is fixed.
        """
        self.failed.update(failed)
        relevant_passes = {subject: passed.get(subject, 0) for subject in self.failed}
        if failed:
            if not self.is_fixed:  # Passes while it was fixed must not lower its rate.
                self.passed.update(self.passed_since)
            self.passed.update(relevant_passes)
            self.passed_since.clear()
            self.is_fixed = False
            return
        self.passed_since.update(relevant_passes)
        if self._is_absence_significant() and not any(retry_exit_codes):
            self.is_fixed = True

    def estimate_passes_needed(self) -> int | None:
        """Estimate the missing passes, if the subjects that failed run equally often.

        Returns:
            The number of runs, or None if no run has shown the failure.
        """
        if not self.failed:
            return None
        each = bisect_left(range(_MAX_ESTIMATED_PASSES), True, key=self._is_absence_significant)
        return each * len(self.failed)

    def compute_chance(self, more_passes: int = 0) -> float:
        """Return the probability of the passes since the last failure, if nothing was fixed."""
        return math.prod(
            compute_chance_of_absence(
                failed, self.passed[subject], self.passed_since[subject] + more_passes
            )
            for subject, failed in self.failed.items()
        )

    def _is_absence_significant(self, more_passes: int = 0) -> bool:
        return self.compute_chance(more_passes) < MAX_CHANCE_OF_ABSENCE


def track_across_builds(failed: int, runs: int) -> FixTracker:
    """Return a tracker for a plan that had a failure in `failed` of `runs` runs of another build.

    The failures count as if they had taken REBUILD_RATE_FACTOR times as many runs. The chance of
    a wrong "fixed" then stays below MAX_CHANCE_OF_ABSENCE if the rate has fallen by that factor.

    >>> track_across_builds(20, 20).estimate_passes_needed()
    29
    """
    return track_unchanged_rate(failed, REBUILD_RATE_FACTOR * runs)


def track_unchanged_rate(failed: int, runs: int) -> FixTracker:
    """Return a tracker for a plan that has had a failure in `failed` of `runs` runs.

    >>> track_unchanged_rate(5, 5).estimate_passes_needed()
    8
    """
    tracker = FixTracker()
    tracker.add_session({"": failed}, {"": runs - failed}, ())
    return tracker
