"""Choose the spellings and the tasks of a live run.

Each run has about half of them, because features can suppress each other (Groce et al., "Swarm
Testing", ISSTA 2012). A search has too few runs to rely on chance, so the halves alternate: of the
runs of a base plan, each pair has every feature once.
"""

from __future__ import annotations

from collections.abc import Iterable

from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.features import ALL_SPELLINGS, Feature
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.random_plans.cluster_config import try_settings
from weaklink.harness.search.random_plans.rotation import rotate
from weaklink.nemesis.catalog import MAINTENANCE

SPELLINGS = "spellings"  # The option of the system.


def get_features(system: System) -> tuple[Feature, ...]:
    """Return the spellings and tasks that a system declares, including those that it lacks."""
    return system.capabilities.features if isinstance(system, ExternalSystem) else ()


def list_searched_spellings(base: ResolvedPlan) -> list[str]:
    """Return the spellings that a search varies. A plan that names its own keeps them."""
    if SPELLINGS in base.plan.system.options:
        return []
    return [
        feature.name
        for feature in get_features(base.system)
        if feature.is_spelling
        and not feature.conflict
        and feature.name not in base.plan.fuzz.excluded_features
    ]


def select_half(names: Iterable[str], turn: int) -> list[str]:
    """Return the features for the run `turn` of a base plan.

    >>> sorted(select_half("abcd", 6) + select_half("abcd", 7))
    ['a', 'b', 'c', 'd']
    """
    return [name for name in names if rotate((True, False), turn, f"feature {name}")]


def add_spellings(current: ResolvedPlan, turn: int) -> ResolvedPlan:
    """Return the plan with the spellings whose turn it is."""
    names = select_half(list_searched_spellings(current), turn)
    return try_settings(current, {SPELLINGS: names}) if names else current


def list_spellings(plan: Plan) -> list[str]:
    """Return the spellings that a plan enables, with `all` replaced by their names."""
    names = plan.system.options.get(SPELLINGS, [])
    names = [names] if isinstance(names, str) else list(names)
    if ALL_SPELLINGS not in names:
        return names
    return [
        feature.name
        for feature in get_features(ResolvedPlan(plan).system)
        if feature.is_spelling and not feature.conflict
    ]


def list_used_features(plan: Plan) -> list[str]:
    """Return the spellings that a plan lists, and the tasks of its faults."""
    tasks = [fault.options["task"] for fault in plan.nemesis if fault.name == MAINTENANCE.name]
    return [*list_spellings(plan), *tasks]
