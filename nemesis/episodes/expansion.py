"""Replace `standard` in a plan with the episodes that its system and this machine permit."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.interfaces.stdio_node import StdioSystem
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import NO_FAULT, STANDARD_TEST, ComponentSpec, Plan
from weaklink.nemesis.catalog import DataEffect, NodeEffect, get_declared_name, get_fault_type
from weaklink.nemesis.episodes.standard import (
    ONE_CLIENT,
    POWER_FAILURE,
    count_nodes,
    list_replicas,
    list_standard_episodes,
    select_all_nodes,
)
from weaklink.nemesis.episodes.visits import group_episodes
from weaklink.nemesis.targets import OTHERS
from weaklink.nemesis.tolerance import NO_LIMIT
from weaklink.nemesis.validation.declarations import list_default_faults

# The standard test has these even for a system that declares no faults. The first is preparation.
STORAGE_FAULTS = ("slow-disk", "lose-unsynced", "torn-write")
_NO_STORAGE = (
    "Maelstrom's nodes need not store anything. If yours do, add "
    "`fuzz: {tolerated_faults: [kill]}`."
)

# Returns why a fault cannot be injected, or "".
FaultObstacle = Callable[[ComponentSpec], str]


def expand_standard_test(
    plan: Plan,
    system: System,
    explain_unsupported: FaultObstacle,
    explain_unavailable: FaultObstacle,
    *,
    has_independent_clients: bool,
) -> Plan:
    """Return a plan that lists episodes in place of `standard`, and says which ones it lacks.

    Args:
        plan: A plan whose `nemesis` has `standard`.
        system: Its system.
        explain_unsupported: Says why the system or the driver rules a fault out.
        explain_unavailable: Says why this machine cannot inject a fault.
        has_independent_clients: Whether no client of the workload waits for another.
    """
    expected = _list_expected_faults(system)
    faults = []
    excluded = dict(plan.excluded_episodes)
    unavailable = {}

    def explain_excluded(fault: ComponentSpec) -> str:
        return _explain_untolerated(fault, plan, system) or explain_unsupported(fault)

    for episode in list_standard_episodes(system):
        names = {get_declared_name(fault.name, fault.options) for fault in episode.faults}
        if episode.name == ONE_CLIENT and not has_independent_clients:
            continue
        if episode.name in excluded or count_nodes(system) < episode.min_nodes:
            continue
        if not names <= expected or len(list_replicas(system)) < episode.min_replicas:
            continue
        if reason := _find_reason(episode.faults, explain_excluded):
            excluded[episode.name] = reason
        elif reason := _find_reason(episode.faults, explain_unavailable):
            unavailable[episode.name] = reason
        else:
            steps = list(episode.faults)
            obstacles = (explain_excluded, explain_unavailable)
            if not any(_find_reason(episode.preparations, explain) for explain in obstacles):
                steps[:0] = episode.preparations
            faults += [
                ComponentSpec(step.name, {"episode": episode.name, **step.options})
                for step in steps
            ]

    nemesis = []
    for entry in plan.nemesis:
        nemesis += faults if entry.name == STANDARD_TEST else [entry]
    return replace(
        plan, nemesis=tuple(nemesis), excluded_episodes=excluded, unavailable_episodes=unavailable
    )


def _find_reason(faults: Sequence[ComponentSpec], explain: FaultObstacle) -> str:
    reasons = (explain(fault) for fault in faults if fault.name != NO_FAULT)
    return next(filter(None, reasons), "")


def _list_expected_faults(system: System) -> set[str]:
    """Return the faults that the test has, unless there is a reason against them."""
    tolerated = system.capabilities.tolerated_faults
    return {NO_FAULT, *list_default_faults(system), *STORAGE_FAULTS, *tolerated}


def _explain_untolerated(fault: ComponentSpec, plan: Plan, system: System) -> str:
    """Return why a correct system may break its guarantees under a fault, or ""."""
    capabilities = system.capabilities
    fault_type = get_fault_type(fault.name, fault.options)
    excluded: Mapping[str, str] = capabilities.excluded_faults
    names = [fault_type.name]
    if fault_type.data_effect is DataEffect.LOSES_UNSYNCED:
        names += ["kill", "lose-unsynced"]  # It is a crash, and worse.
    if reason := next(filter(None, map(excluded.get, names)), ""):
        return reason
    if "lose-unsynced" in names and POWER_FAILURE in plan.excluded_episodes:
        return plan.excluded_episodes[POWER_FAILURE] or "Power failures are excluded."
    if isinstance(system, StdioSystem) and fault_type.node_effect is NodeEffect.DOWN:
        if "kill" not in {entry.fault for entry in plan.fuzz.list_tolerated()}:
            return _NO_STORAGE
    if fault.options.get("targets") in (select_all_nodes(system), OTHERS):
        for name in names:
            limit = capabilities.tolerated_faults.get(name, NO_LIMIT)
            if limit.minority_only:
                return limit.description or f"The plan tolerates `{name}` only on a minority."
    return ""


def find_name_errors(plan: Plan, system: System) -> Iterator[OptionError]:
    """Yield an error for each name of an episode that wrongly is, or is not, a standard one."""
    if not (plan.has_standard_test or plan.excluded_episodes):
        return
    names = [episode.name for episode in list_standard_episodes(system)]
    for name, entries in group_episodes(plan.nemesis):
        if name in names and plan.has_standard_test:
            message = f"the standard test has an episode {name!r}: choose another name"
            yield OptionError(("nemesis", entries[0], "episode"), message, OptionCode.CONFLICT)
    for name in plan.excluded_episodes:
        if name not in names:
            message = f"the standard test has no episode {name!r}: {suggest_spelling(name, names)}"
            yield OptionError(("excluded_episodes", name), message, OptionCode.UNKNOWN_NAME)
