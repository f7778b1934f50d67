"""Describe what `fuzz` searches, what it leaves out, and why."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from pathlib import Path

from weaklink.harness.base.options import OptionCode
from weaklink.harness.base.text import join_with_conjunction, pluralize
from weaklink.harness.build.plan_builder import PlanBuilder, is_runnable
from weaklink.harness.build.plan_loader import may_declare_guarantees
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import (
    change_settings,
    explain_invalid_setting,
    find_safe_settings,
)
from weaklink.harness.build.workload_support import list_runnable_workloads
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.guarantees import SettingRange
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.search.random_plans.cluster_config import (
    list_cluster_sizes,
    list_fuzzable_settings,
)
from weaklink.harness.search.random_plans.features import get_features, list_searched_spellings
from weaklink.harness.search.random_plans.stalls import may_generate_stalls
from weaklink.harness.search.random_plans.strict_directories import may_have_strict_directories
from weaklink.harness.search.random_plans.variation import is_paced_by_measurement
from weaklink.nemesis.catalog import (
    LOSE_UNSYNCED,
    MAINTENANCE,
    PACKET,
    PROGRAM_FAULTS,
    STALL,
    get_declared_name,
)
from weaklink.nemesis.scenarios.single_faults import POWER_FAILURES
from weaklink.nemesis.scenarios.tolerated_faults import (
    DISK_LOSSES,
    find_tolerated_faults,
    list_maintenance_tasks,
)

# The options without which a fault is invalid for any system.
_REQUIRED_OPTIONS = {PACKET.name: {"loss": 0.1}}
_NOT_DECLARED = (
    "These faults are off by default. If the system should tolerate them, add them to "
    "`fuzz.tolerated_faults`. The manual's faults.md describes each."
)
_NO_POWER_FAILURES = (
    "Without this power failure, a server that never syncs can pass. To test durability, add it to "
    "`fuzz.tolerated_faults`."
)
_NO_STRICT_DIRECTORIES = (
    "not tested: the loss of unsynced directory entries. Power failures did not undo creations, "
    "renames or deletions of files. To test that, set `driver_options: {strict_directories: true}`."
)


def describe_search_space(plans: Sequence[Plan]) -> Iterator[str]:
    """Yield the lines with which a search of these base plans starts."""
    bases = list(map(ResolvedPlan, plans))
    servers = [
        base
        for base in bases
        if is_paced_by_measurement(base.plan) and isinstance(base.system, ExternalSystem)
    ]
    searched = [name for base in servers for name in list_searched_faults(base)]
    if servers:
        yield from _describe_workloads(servers)
        yield _describe_sizes(servers)
        yield from _describe_faults(servers, searched)
        yield from _describe_features(servers)
    yield from _describe_excluded_faults(bases, searched)

    if any(plan.limits for plan in plans):
        yield "`limits` are not checked, because random faults may stop all nodes"
    yield from _format_list(
        "randomized settings",
        (name.removeprefix("settings.") for plan in plans for name in list_fuzzable_settings(plan)),
    )
    yield from dict.fromkeys(_describe_rejected_settings(servers))


def describe_untested_faults(
    plans: Sequence[Plan], applied_faults: Collection[str] = ()
) -> list[str]:
    """Return a line for each reason why a system never gets some faults, for the final summary.

    The guarantees of one system count together, as do the cells of a matrix. The standard test may
    have applied faults that are not declared, which are then among the `applied_faults`.
    """
    bases = list(map(ResolvedPlan, plans))
    servers = [base for base in bases if isinstance(base.system, ExternalSystem)]
    searched = {(base.plan.path, name) for base in servers for name in list_searched_faults(base)}
    names_by_reason: dict[str, dict[str, None]] = {}
    for base in servers:
        planned = {get_declared_name(fault.name, fault.options) for fault in base.plan.nemesis}
        for name, reason in base.system.capabilities.excluded_faults.items():
            if name not in planned and (base.plan.path, name) not in searched:
                names_by_reason.setdefault(reason, {})[name] = None
        if is_paced_by_measurement(base.plan):
            for name in _list_other_faults([base], {*planned, *applied_faults}):
                if (base.plan.path, name) not in searched and _is_supported(base, name):
                    reason = _NO_POWER_FAILURES if name == LOSE_UNSYNCED.name else _NOT_DECLARED
                    names_by_reason.setdefault(reason, {})[name] = None
    state_machines = [base for base in bases if base not in servers]
    tolerated = {
        name for base in state_machines for name in base.system.capabilities.tolerated_faults
    }
    for base in state_machines:
        for name, reason in base.system.capabilities.excluded_faults.items():
            if name not in tolerated:
                names_by_reason.setdefault(reason, {})[name] = None
    lines = [
        f"not tested: {', '.join(names)}. {reason}" for reason, names in names_by_reason.items()
    ]
    return [*lines, *_describe_untested_directories(servers, searched)]


def _describe_untested_directories(
    servers: Sequence[ResolvedPlan], searched: Collection[tuple[Path | None, str]]
) -> list[str]:
    """Return a line if some system gets power failures, but never with strict directories.

    `searched` has the faults of the search, each with the path of its base plan.
    """
    strict_paths = {base.plan.path for base in servers if may_have_strict_directories(base)}
    for base in servers:
        plan = base.plan
        if plan.driver.is_simulated or plan.path in strict_paths:
            continue
        if any((plan.path, name) in searched for name in POWER_FAILURES):
            return [_NO_STRICT_DIRECTORIES]
    return []


def describe_unreached(
    plans: Sequence[Plan],
    applied_faults: Collection[str],
    used_sizes: Collection[int],
    varied_settings: Collection[str],
    used_features: Collection[str],
) -> list[str]:
    """Return lines that name the faults, sizes, settings, spellings and tasks that no run had."""
    features: list[str] = []
    faults: list[str] = []
    sizes: set[int] = set()
    settings: list[str] = []
    for base in map(ResolvedPlan, plans):
        if not isinstance(base.system, ExternalSystem):
            tolerated = base.system.capabilities.tolerated_faults
            faults += [name for name in tolerated if name not in applied_faults]
        elif not base.plan.driver.is_simulated:
            faults += [name for name in list_searched_faults(base) if name not in applied_faults]
            sizes.update(size for size in list_cluster_sizes(base) if size not in used_sizes)
            settings += [name for name in find_safe_settings(base) if name not in varied_settings]
            searched = [*list_searched_spellings(base), *_list_searched_tasks(base)]
            features += [name for name in searched if name not in used_features]
    names_by_reason = {
        "These faults took effect in no run; a longer --max-time may reach them.": faults,
        "No run had such a cluster.": [pluralize(size, "node") for size in sorted(sizes)],
        "No run varied these settings.": [name.removeprefix("settings.") for name in settings],
        "No run had these spellings or tasks.": features,
    }
    return [
        f"not tested: {', '.join(dict.fromkeys(names))}. {reason}"
        for reason, names in names_by_reason.items()
        if names
    ]


def describe_single_runs(plans: Sequence[Plan]) -> list[str]:
    """Return a line about those of `plans`, each of which ran once, that have spellings to vary."""
    labels = [
        plan.title or plan.name for plan in plans if list_searched_spellings(ResolvedPlan(plan))
    ]
    if not labels:
        return []
    return [
        f"not tested: half of the spellings and tasks with {join_with_conjunction(labels, 'and')}. "
        "Each had only one run, and needs at least two; increase --max-time."
    ]


def list_searched_faults(base: ResolvedPlan) -> list[str]:
    """Return the faults that a base plan's system tolerates with some declared size or setting."""
    variants = _vary_cluster_size(base)
    for name, values in find_safe_settings(base).items():
        if not isinstance(values, SettingRange) and "." not in name:  # It may enable a feature.
            for value in values:
                system = change_settings(base.plan.system, {name: value})
                variants.append(base.with_changes(system=system))
    names: list[str] = []
    for variant in variants:
        if variant.errors:
            continue
        for name in find_tolerated_faults(variant.system, base.plan.nemesis):
            if name not in names and _is_supported(variant, name):
                names.append(name)
    if may_generate_stalls(base):
        names.append(STALL.name)
    return names


def _describe_workloads(bases: Sequence[ResolvedPlan]) -> Iterator[str]:
    declared = [base for base in bases if may_declare_guarantees(str(base.plan.path))]
    yield from _format_list(
        "workloads", (base.plan.workload.name for base in bases if base not in declared)
    )
    for name, base in {base.plan.system.name: base for base in declared}.items():
        labels = [other.plan.title for other in declared if other.plan.system.name == name]
        yield from _format_list(f"guarantees of {name}", labels)
        yield from _describe_other_workloads(base)


def _describe_other_workloads(base: ResolvedPlan) -> Iterator[str]:
    """Name the workloads that a system supports, but that none of its guarantees has."""
    promised = {guarantee.workload for guarantee in base.system.capabilities.guarantees}
    used_operations: set[str] = set()
    others = {}
    for name in list_runnable_workloads(base.system):
        variant = base.with_changes(workload=ComponentSpec(name))
        if not is_runnable(variant):
            continue
        if name in promised:
            used_operations |= variant.workload.required_operations
        else:
            others[name] = variant.workload.required_operations

    heading = "  other workloads, left out because"
    similar = [name for name, operations in others.items() if operations <= used_operations]
    yield from _format_list(f"{heading} the guarantees use the same operations", similar)
    different = [name for name in others if name not in similar]
    yield from _format_list(f"{heading} no guarantee is declared for their operations", different)


def _describe_sizes(bases: Sequence[ResolvedPlan]) -> str:
    if sizes := sorted({size for base in bases for size in list_cluster_sizes(base)}):
        return f"cluster sizes: {', '.join(map(str, sizes))}"
    return "cluster sizes: only that of the plan; `fuzz.cluster_sizes` adds others"


def _describe_faults(bases: Sequence[ResolvedPlan], searched: Sequence[str]) -> Iterator[str]:
    """Name the faults of generated plans. `describe_untested_faults` has the undeclared ones."""
    yield from _format_list("faults in generated plans", searched)

    others = _list_other_faults(bases, searched)
    unsupported = [name for name in others if not any(_is_supported(base, name) for base in bases)]
    yield from _format_list("  faults that the system or its plan does not support", unsupported)


def _describe_features(bases: Sequence[ResolvedPlan]) -> Iterator[str]:
    spellings = [name for base in bases for name in list_searched_spellings(base)]
    tasks = [name for base in bases for name in _list_searched_tasks(base)]
    yield from _format_list("spellings", spellings)
    yield from _format_list("tasks", tasks)
    names_by_reason: dict[str, list[str]] = {}
    for name, reason in _find_missing_features(bases).items():
        if name not in tasks:  # Another cluster size may have it.
            names_by_reason.setdefault(reason, []).append(name)
    for reason, names in names_by_reason.items():
        yield from _format_list(f"  left out ({reason})", names)


def _list_searched_tasks(base: ResolvedPlan) -> list[str]:
    """Return the tasks that a base plan's system has with some declared cluster size."""
    tasks: list[str] = []
    for variant in _vary_cluster_size(base):
        if variant.errors:
            continue
        if MAINTENANCE.name in find_tolerated_faults(variant.system, base.plan.nemesis):
            for node in all_node_ids(variant.system):
                tasks += list_maintenance_tasks(variant.system, node)
    return [task for task in tasks if task not in base.plan.fuzz.excluded_features]


def _vary_cluster_size(base: ResolvedPlan) -> list[ResolvedPlan]:
    return [base.with_changes(nodes=size) for size in list_cluster_sizes(base)] or [base]


def _find_missing_features(bases: Sequence[ResolvedPlan]) -> dict[str, str]:
    """Return the reason for each spelling or task that all base plans lack or exclude."""
    missing: dict[str, str] = {}
    available = set()
    for base in bases:
        reasons = {feature.name: feature.conflict for feature in get_features(base.system)}
        for name, reason in {**reasons, **base.plan.fuzz.excluded_features}.items():
            if reason:
                missing.setdefault(name, reason)
            else:
                available.add(name)
    return {name: reason for name, reason in missing.items() if name not in available}


def _list_other_faults(bases: Sequence[ResolvedPlan], used: Collection[str]) -> list[str]:
    """Return the faults of programs that are neither `used`, nor excluded with a reason."""
    excluded = {name for base in bases for name in base.system.capabilities.excluded_faults}
    return [name for name in PROGRAM_FAULTS if name not in used and name not in excluded]


def _is_supported(base: ResolvedPlan, name: str) -> bool:
    if name not in PROGRAM_FAULTS:  # It is copied from the base plan.
        return True
    fault = DISK_LOSSES.get(name, ComponentSpec(name, _REQUIRED_OPTIONS.get(name, {})))
    errors = PlanBuilder(base.with_changes(nemesis=(fault,))).errors
    return all(error.code is not OptionCode.UNSUPPORTED for error in errors)


def _describe_excluded_faults(
    bases: Sequence[ResolvedPlan], searched: Sequence[str]
) -> Iterator[str]:
    kinds_by_reason: dict[str, dict[str, None]] = {}
    plan_counts = Counter[str]()
    for base in bases:
        excluded = base.system.capabilities.excluded_faults
        plan_counts.update(set(excluded.values()))
        for kind, reason in excluded.items():
            kinds_by_reason.setdefault(reason, {})[kind] = None

    for reason, kinds in kinds_by_reason.items():
        is_always = plan_counts[reason] == len(bases) and kinds.keys().isdisjoint(searched)
        scope = "" if is_always else " for some plans"
        names = join_with_conjunction(list(kinds), "or")
        yield f"no {names} faults are generated{scope}: {reason}"


def _describe_rejected_settings(bases: Sequence[ResolvedPlan]) -> Iterator[str]:
    for base in bases:
        for name, values in find_safe_settings(base).items():
            if problem := explain_invalid_setting(base, name, values):
                yield f"  a declared value of {name} is left out: {problem}"


def _format_list(heading: str, names: Iterable[str]) -> Iterator[str]:
    if distinct := dict.fromkeys(names):
        yield f"{heading}: {', '.join(distinct)}"
