"""Replace `standard` in a plan with the episodes that its system and this machine permit."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.stdio_node import StdioSystem
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import NO_FAULT, STANDARD_TEST, ComponentSpec, Plan
from weaklink.nemesis.catalog import (
    IO_ERROR,
    KILL,
    DataEffect,
    NodeEffect,
    get_declared_name,
    get_fault_type,
)
from weaklink.nemesis.episodes.standard import (
    CRASH,
    ONE_CLIENT,
    POWER_FAILURE,
    StandardEpisode,
    count_nodes,
    list_replicas,
    list_standard_episodes,
    select_all_nodes,
    select_other_services,
)
from weaklink.nemesis.episodes.visits import (
    can_inspect_nodes,
    group_episodes,
    has_own_targets,
    list_default_targets,
)
from weaklink.nemesis.targets import OTHERS, NameKind, NodeSetTarget, TargetName, dump_targets
from weaklink.nemesis.tolerance import NO_LIMIT
from weaklink.nemesis.validation.declarations import list_default_faults
from weaklink.nemesis.validation.durability import stops_nodes_for_good

# The standard test has these even for a system that declares no faults. The first is preparation.
STORAGE_FAULTS = ("slow-disk", "lose-unsynced", "torn-write")
_NO_STORAGE = (
    "Maelstrom's nodes need not store anything. If yours do, add "
    "`fuzz: {tolerated_faults: [kill]}`."
)
_NO_SURVIVORS = "A node that crashes does not return, and the others need not serve without it."
_MIN_NODES_TO_LOSE_ONE = 3  # Of fewer nodes, the others are no majority.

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
    targets = list_default_targets(system, uses_ranks=can_inspect_nodes(plan, system))
    faults = []
    excluded = dict(plan.excluded_episodes)
    unavailable: dict[str, str] = {}

    def explain_excluded(episode: str, fault: ComponentSpec) -> str:
        if episode == CRASH and stops_nodes_for_good(fault, system):
            return _explain_fatal_crash(plan, system) or explain_unsupported(fault)
        return _explain_untolerated(fault, plan, system) or explain_unsupported(fault)

    for episode in _list_in_order(system, targets):
        explain_exclusion = partial(explain_excluded, episode.name)
        if episode.name in excluded or not _applies_to(system, episode):
            continue
        if episode.name == ONE_CLIENT and not has_independent_clients:
            continue
        if episode.is_optional and plan.driver.is_simulated:
            continue
        if similar := [name for name in episode.resembles if name in plan.excluded_episodes]:
            excluded[episode.name] = plan.excluded_episodes[similar[0]]
        elif reason := _find_reason(episode.faults, explain_exclusion):
            excluded[episode.name] = reason
        elif reason := _find_reason(episode.faults, explain_unavailable):
            unavailable[episode.name] = reason
        else:
            steps, weakness = _prepare(episode, explain_exclusion, explain_unavailable)
            if weakness:
                unavailable[episode.name] = weakness
            steps = _spare_other_services(steps, system, targets)
            faults += _make_entries(episode.name, steps, targets)

    nemesis = []
    for entry in plan.nemesis:
        nemesis += faults if entry.name == STANDARD_TEST else [entry]
    return replace(
        plan, nemesis=tuple(nemesis), excluded_episodes=excluded, unavailable_episodes=unavailable
    )


def find_standard_episodes(plan: Plan, system: System) -> set[str]:
    """Return the names of a plan's episodes that have all steps of their standard namesakes."""
    targets = list_default_targets(system, uses_ranks=can_inspect_nodes(plan, system))
    planned = {
        name: [plan.nemesis[index] for index in entries]
        for name, entries in group_episodes(plan.nemesis)
    }
    return {
        episode.name
        for episode in list_standard_episodes(system, targets)
        if planned.get(episode.name) == _make_entries(episode.name, episode.all_steps, targets)
    }


def _prepare(
    episode: StandardEpisode, explain_exclusion: FaultObstacle, explain_unavailable: FaultObstacle
) -> tuple[list[ComponentSpec], str]:
    """Return an episode's steps, and why this machine leaves out its preparations, if it does."""
    if _find_reason(episode.preparations, explain_exclusion):
        return list(episode.faults), ""
    for fault in episode.preparations:
        if reason := explain_unavailable(fault):
            weakness = f"It lacks the `{fault.name}` faults that prepare it. {reason}"
            return list(episode.faults), weakness
    return episode.all_steps, ""


def _list_in_order(system: System, targets: Sequence[TargetName]) -> list[StandardEpisode]:
    """Return the standard episodes. A crash from which no node returns has to be the last."""
    episodes = list_standard_episodes(system, targets)
    if system.capabilities.is_durable:
        return episodes
    return sorted(episodes, key=lambda episode: episode.name == CRASH)


def _applies_to(system: System, episode: StandardEpisode) -> bool:
    """Return whether an episode makes sense for a system, so that its absence needs a reason."""
    if count_nodes(system) < episode.min_nodes or len(list_replicas(system)) < episode.min_replicas:
        return False
    if episode.is_optional:
        return isinstance(system, ExternalSystem) and not system.declares_refusals
    names = {get_declared_name(fault.name, fault.options) for fault in episode.faults}
    return names <= _list_expected_faults(system)


def _explain_fatal_crash(plan: Plan, system: System) -> str:
    """Return why a system whose nodes do not return cannot be tested with a crash, or ""."""
    if reason := plan.fuzz.excluded_faults.get(KILL.name):
        return reason
    has_majority = len(list_replicas(system)) >= _MIN_NODES_TO_LOSE_ONE
    return "" if has_majority and plan.thresholds.min_ok_ops_during_faults != 0 else _NO_SURVIVORS


def _spare_other_services(
    steps: list[ComponentSpec], system: System, targets: Sequence[TargetName]
) -> list[ComponentSpec]:
    """Let an episode whose nodes do not return visit only the replicas. Others may be essential."""
    if not any(stops_nodes_for_good(step, system) for step in steps):
        return steps
    replicas = list_replicas(system)
    visits = [
        NodeSetTarget((name,))
        for name in targets
        if name.word in replicas or system.services.get(name.service) == replicas
    ]
    if len(visits) in (0, len(targets)):
        return steps
    first, *later = steps
    return [replace(first, options={**first.options, **dump_targets(visits)}), *later]


def _make_entries(
    episode: str, steps: Sequence[ComponentSpec], targets: Sequence[TargetName]
) -> list[ComponentSpec]:
    """Return the plan's entries for an episode. Without `targets`, it would visit every node."""
    entries = []
    for step in steps:
        options = {"episode": episode, **step.options}
        # Labels must be unique in a plan, which may also have episodes of its own.
        if "label" in options:
            options["label"] = f"{episode}-{options['label']}"
        if "heals" in options:
            options["heals"] = [f"{episode}-{label}" for label in options["heals"]]
        entries.append(ComponentSpec(step.name, options))
    first = entries[0]
    has_ranks = any(name.kind is NameKind.RANK for name in targets)
    if has_ranks and first.name != NO_FAULT and not has_own_targets(first):
        visits = dump_targets([NodeSetTarget((name,)) for name in targets])
        entries[0] = replace(first, options={**first.options, **visits})
    return entries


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
    hits_all = fault.options.get("targets") in (select_all_nodes(system), OTHERS)
    if fault_type.data_effect is DataEffect.LOSES_UNSYNCED or (fault_type is IO_ERROR and hits_all):
        names += ["kill", "lose-unsynced"]  # It is a crash, and worse.
    if reason := next(filter(None, map(excluded.get, names)), ""):
        return reason
    if "lose-unsynced" in names and POWER_FAILURE in plan.excluded_episodes:
        return plan.excluded_episodes[POWER_FAILURE] or "Power failures are excluded."
    if isinstance(system, StdioSystem) and fault_type.node_effect is NodeEffect.DOWN:
        if "kill" not in {entry.fault for entry in plan.fuzz.list_tolerated()}:
            return _NO_STORAGE
    if hits_all or fault.options.get("targets") == select_other_services(system):
        for name in names:
            limit = capabilities.tolerated_faults.get(name, NO_LIMIT)
            if limit.minority_only:
                return limit.description or f"The plan tolerates `{name}` only on a minority."
    return ""


def find_name_errors(plan: Plan, system: System) -> Iterator[OptionError]:
    """Yield an error for each name of an episode that wrongly is, or is not, a standard one."""
    if not (plan.has_standard_test or plan.excluded_episodes):
        return
    episodes = list_standard_episodes(system, list_default_targets(system))
    names = [episode.name for episode in episodes]
    for name, entries in group_episodes(plan.nemesis):
        if name in names and plan.has_standard_test:
            message = f"the standard test has an episode {name!r}: choose another name"
            yield OptionError(("nemesis", entries[0], "episode"), message, OptionCode.CONFLICT)
    for name in plan.excluded_episodes:
        if name not in names:
            message = f"the standard test has no episode {name!r}: {suggest_spelling(name, names)}"
            yield OptionError(("excluded_episodes", name), message, OptionCode.UNKNOWN_NAME)
