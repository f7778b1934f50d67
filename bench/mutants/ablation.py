"""Measure which seeded bugs each of the fuzzer's strategies finds on its own.

The fuzzer generates each plan independently, so a search without one strategy is a mixture of
searches that use a single other one. Measuring those shows the effect of switching off any set of
strategies. A strategy can be missed only for a bug that few others find, so the searches for a bug
end as soon as ENOUGH_STRATEGIES have found it.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from importlib import import_module
from random import Random
from unittest.mock import patch

from msgspec import Struct
from msgspec.structs import replace

from bench.bugs.search import inject_bug
from bench.mutants.comparison import SeededBugRef
from bench.mutants.sample import FAULT_FREE_PLANS, ROOT
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.workload import CORRECT
from weaklink.harness.plan.lookup import find_plans_for_system
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search import random_plans
from weaklink.harness.search.random_plans import profiles, strategies
from weaklink.systems import SEEDED_BUG_MODULES

STRATEGIES = {
    strategy.name: strategy
    for strategy in (strategies.KEEP_BASE, *strategies.STRATEGIES)
    if strategy.sim_weight or strategy is strategies.KEEP_BASE
}
ENOUGH_STRATEGIES = 3


class StrategySearch(Struct, frozen=True, omit_defaults=True):
    """A search for one bug with one strategy, so far.

    Attributes:
        system: The system that has the bug.
        bug: The name of the seeded bug.
        strategy: The name of a `Strategy`.
        seed: The seed of the latest run. The first follows from the other names.
        runs: The number of runs.
        cpu_s: The CPU time for generating, running and checking them.
        signature: The failure of the latest run, or "" if the search has not found the bug.
    """

    system: str
    bug: str
    strategy: str
    seed: int
    runs: int = 0
    cpu_s: float = 0.0
    signature: str = ""


SearchLog = Mapping[tuple[str, str, str], StrategySearch]  # By system, bug and strategy.


def index_searches(searches: Sequence[StrategySearch]) -> SearchLog:
    """Return the latest state of each search in a log."""
    return {(search.system, search.bug, search.strategy): search for search in searches}


def list_hard_bugs() -> list[SeededBugRef]:
    """Return the seeded bugs that were written for fuzzing, and that no bundled plan targets."""
    return [
        SeededBugRef(name, system)
        for system in FAULT_FREE_PLANS
        for module in SEEDED_BUG_MODULES[system]
        if module.startswith(f"bench.bugs.{system}")
        for name, variant in import_module(module).VARIANTS.items()
        if variant.kind != CORRECT and not variant.plans
    ]


@cache
def _load_base_plans(system: str) -> list[Plan]:
    paths = find_plans_for_system(system, [ROOT / "plans"])
    return random_plans.select_base_plans([load_plan(path) for path in paths])


def _generate_plan(system: str, strategy: str, seed: int) -> Plan:
    with patch.object(profiles, "_choose_sim_strategy", return_value=STRATEGIES[strategy]):
        return random_plans.generate_plan(_load_base_plans(system), seed)


def _run_once(search: StrategySearch) -> StrategySearch:
    """Continue a search by one run.

    Raises:
        RuntimeError: If the run fails without the bug too.
    """
    options = RunOptions(findings_only=True)
    start = time.process_time()
    plan = _generate_plan(search.system, search.strategy, search.seed + 1)
    result = run_plan(inject_bug(plan, "system", search.bug, {}), options)
    cpu_s = round(search.cpu_s + time.process_time() - start, 2)
    search = replace(search, seed=plan.seed, runs=search.runs + 1, cpu_s=cpu_s)
    if result.exit_code in (EXIT_OK, EXIT_UNKNOWN):
        return search
    if run_plan(plan, options).exit_code not in (EXIT_OK, EXIT_UNKNOWN):
        raise RuntimeError(f"the run fails without the bug too: {search}")
    return replace(search, signature=result.signature)


def search_with_each_strategy(
    bug: SeededBugRef, log: SearchLog, max_cpu_s: float
) -> Iterator[StrategySearch]:
    """Continue the searches for a bug at an equal pace, and yield those that have advanced."""
    searches = {}
    for strategy in STRATEGIES:
        key = (bug.system, bug.name, strategy)
        first_seed = Random(" ".join(key)).randrange(1_000_000_000)
        searches[key] = log.get(key, StrategySearch(*key, first_seed))
    while sum(bool(search.signature) for search in searches.values()) < ENOUGH_STRATEGIES:
        unfinished = [key for key, search in searches.items() if not search.signature]
        key = min(unfinished, key=lambda key: (searches[key].cpu_s, searches[key].seed))
        if searches[key].cpu_s >= max_cpu_s:
            break
        searches[key] = _run_once(searches[key])
    for key, search in searches.items():
        if search.runs and search != log.get(key):
            yield search


def summarize_searches(log: SearchLog) -> list[str]:
    """Return a line for each strategy, and for each bug that fewer than ENOUGH_STRATEGIES found."""
    by_bug = defaultdict[str, list[StrategySearch]](list)
    by_strategy = defaultdict[str, list[StrategySearch]](list)
    for search in log.values():
        by_bug[f"{search.system}/{search.bug}"].append(search)
        by_strategy[search.strategy].append(search)
    finders = {
        bug: [search.strategy for search in searches if search.signature]
        for bug, searches in by_bug.items()
    }
    lines = []
    for strategy, searches in sorted(by_strategy.items()):
        found = sum(strategy in names for names in finders.values())
        own = sum(names == [strategy] for names in finders.values())
        runs = sum(search.runs for search in searches)
        cpu_s = sum(search.cpu_s for search in searches)
        lines.append(f"{strategy}: {found} bugs, {own} alone, in {runs} runs and {cpu_s:.0f} s")
    for bug, names in finders.items():
        if len(names) < ENOUGH_STRATEGIES:
            cpu_s = sum(search.cpu_s for search in by_bug[bug])
            lines.append(f"{bug}: {', '.join(names) or 'missed'} ({cpu_s:.0f} s in all)")
    return lines
