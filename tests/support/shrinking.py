"""Shrink a run with a fake or a real function that reproduces its failure."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from weaklink.harness.search.shrink.failing_run import FailingRun, Reproducer
from weaklink.harness.search.shrink.profiles import choose_profile
from weaklink.harness.search.shrink.shrinker import Goal, Shrinker


def shrink_run(
    original: FailingRun, reproduce: Reproducer, budget_used: Callable[[], float]
) -> FailingRun:
    """Return the smallest failing run. The search for a frequent plan is left out."""
    profile = choose_profile(original)
    stages = [stage for stage in profile.stages if stage.goal is not Goal.FREQUENCY]
    shrinker = Shrinker(original, replace(profile, stages=stages), reproduce, budget_used)
    shrinker.run_stages()
    return shrinker.best


def make_shrinker(original: FailingRun, reproduce: Reproducer) -> Shrinker:
    """Return a shrinker with unlimited time."""
    return Shrinker(original, choose_profile(original), reproduce, lambda: 0)
