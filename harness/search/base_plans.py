"""Load the plans from which `fuzz` generates random variations."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from weaklink.harness.base.errors import PlanError, UserError
from weaklink.harness.build import plan_loader
from weaklink.harness.build.host_faults import explain_unavailable_fault
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.lookup import (
    find_plans_for_system,
    omit_accepted_files,
    plan_search_roots,
)
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import LOCAL_HOST_KINDS, Plan
from weaklink.harness.search.guarantee_plans import BasePlans, find_guarantees, load_guarantee_plans
from weaklink.harness.search.random_plans import select_base_plans
from weaklink.harness.search.random_plans.features import get_features
from weaklink.harness.search.search_space import list_searched_faults
from weaklink.nemesis.catalog import IO_ERROR
from weaklink.nemesis.episodes.expansion import STORAGE_FAULTS
from weaklink.systems import STATE_MACHINE_SYSTEMS


def load_base_plans(names: Sequence[str], overrides: PlanOverrides) -> BasePlans:
    """Load the plans that `names` refer to, except those that expect a failure.

    The name of a database or an adapter stands for its guarantees, and that of another system for
    all its plans.

    Raises:
        UserError: If a plan is invalid, or none remains.
    """
    plans: list[Plan] = []
    notices: list[str] = []
    for name in omit_accepted_files(names):
        loaded = _load_target(name, overrides)
        plans += loaded.plans
        notices += loaded.notices

    selected = select_base_plans(plans)
    if not selected:
        raise UserError(
            f"{', '.join(names)}: every plan already expects a failure; fuzzing needs a base plan "
            "that is expected to pass"
        )
    skipped = [plan.name for plan in plans if plan not in selected and not plan.has_episodes]
    if skipped:
        notices.append(
            "these plans are skipped, because they expect an anomaly or have no faults: "
            f"{', '.join(skipped)}"
        )
    return BasePlans([_pin_overrides(plan, overrides) for plan in selected], notices)


def _load_target(name: str, overrides: PlanOverrides) -> BasePlans:
    may_declare = plan_loader.may_declare_guarantees(name)
    files = []
    # The plans of a built-in database demonstrate known behavior, and are no basis for a search.
    if is_import_path(name) or not may_declare:
        files = find_plans_for_system(name, plan_search_roots())
    if may_declare:
        try:
            guarantees = find_guarantees(name, overrides)
        except PlanError:
            if not files:
                raise
            guarantees = ()  # The system needs the options that its plans have.
        if guarantees:
            return load_guarantee_plans(name, guarantees, overrides)
        if not files:
            raise UserError(f"{name} declares no guarantees; pass a plan file with a workload")
    plans = plan_loader.load_runnable_plans(list(map(str, files)) or [name], overrides)
    return BasePlans(list(_detach_cells(plans)), [])


def _pin_overrides(plan: Plan, overrides: PlanOverrides) -> Plan:
    """Keep a search from varying what `--set` assigns: for a bundled system, only its options."""
    fields = {assignment.partition("=")[0] for assignment in overrides.set_options}
    if plan.system.name in STATE_MACHINE_SYSTEMS:
        fields = {field for field in fields if field.startswith("system.")}
    return replace(plan, pinned_fields=plan.pinned_fields | fields)


def exclude_unavailable_faults(plan: Plan) -> Plan:
    """Return a base plan that excludes the faults which this machine cannot inject."""
    if plan.hosts not in LOCAL_HOST_KINDS and not plan.driver.is_simulated:
        return plan
    resolved = ResolvedPlan(plan)
    if not isinstance(resolved.system, ExternalSystem):
        return plan
    if plan.driver.is_simulated:
        if IO_ERROR.name not in resolved.system.capabilities.tolerated_faults:
            return plan
        excluded = {**plan.fuzz.excluded_faults, IO_ERROR.name: "A simulation cannot inject them."}
        return replace(plan, fuzz=replace(plan.fuzz, excluded_faults=excluded))
    excluded = dict(plan.fuzz.excluded_faults)
    for name in dict.fromkeys((*list_searched_faults(resolved), *STORAGE_FAULTS)):
        if reason := explain_unavailable_fault(plan, resolved.system, name):
            excluded[name] = reason
    return replace(plan, fuzz=replace(plan.fuzz, excluded_faults=excluded))


def exclude_missing_features(plan: Plan, *, is_local: bool) -> Plan:
    """Return a base plan that excludes the features which the installed server lacks.

    A plan with a `version` needs no change, because its system knows what is missing.

    Args:
        plan: The base plan.
        is_local: Whether the runs start from this machine, whose server can then be asked.
    """
    if plan.driver.is_simulated or plan.system.options.get("version"):
        return plan
    system = ResolvedPlan(plan).system
    features = [feature for feature in get_features(system) if feature.since or feature.removed_in]
    if not features:
        return plan
    from weaklink.harness.machine.doctor import host_probes

    assert isinstance(system, ExternalSystem)
    version = ""
    if is_local and plan.hosts in LOCAL_HOST_KINDS:
        version = host_probes.find_server_version(system.node_settings.list_programs())
    excluded = {}
    for feature in features:
        if not version:
            excluded[feature.name] = "depends on the version; set `system.version`"
        elif reason := feature.explain_missing(version):
            excluded[feature.name] = reason
    excluded.update(plan.fuzz.excluded_features)
    return replace(plan, fuzz=replace(plan.fuzz, excluded_features=excluded))


def _detach_cells(plans: Sequence[Plan]) -> Iterator[Plan]:
    """Turn the cells of a matrix into separate plans, whose variations belong to no cell.

    Each is named after its workload if that tells it from the other cells, and else numbered.
    """
    workloads = Counter((plan.name, plan.workload.name) for plan in plans)
    numbers = Counter[str]()
    for plan in plans:
        if plan.cell:
            numbers[plan.name] += 1
            suffix = plan.workload.name
            if workloads[plan.name, suffix] > 1 or not re.fullmatch(r"[\w-]+", suffix):
                suffix = str(numbers[plan.name])
            yield replace(plan, name=f"{plan.name}-{suffix}", cell=())
        else:
            yield plan
