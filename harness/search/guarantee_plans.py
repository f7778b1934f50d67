"""Make base plans from the guarantees that a database or an adapter declares."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import json
from msgspec.structs import replace

from weaklink.harness.base.errors import PlanError, UserError, suggest_spelling
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.build.libraries import prepare_dependencies
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import flatten_options
from weaklink.harness.interfaces.guarantees import Guarantee
from weaklink.harness.interfaces.system import StateMachineSystem, System, short_name
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.parser import PlanDraft
from weaklink.harness.plan.schema import DEFAULT_NODES, Plan


class BasePlans(NamedTuple):
    """The base plans of a search, and what to tell the user about their selection."""

    plans: list[Plan]
    notices: list[str]


def find_guarantees(name: str, overrides: PlanOverrides) -> Sequence[Guarantee]:
    """Return the guarantees of a system, or raise PlanError if it cannot be constructed."""
    assignments = [text for text in overrides.set_options if text.startswith("system.")]
    return _construct_system(name, {}, assignments).capabilities.guarantees


def is_always_tolerated(name: str, fault: str) -> bool:
    """Return whether a system tolerates a fault with the options of each of its guarantees."""
    for guarantee in find_guarantees(name, PlanOverrides()):
        options = _to_plain_data(guarantee.system_options)
        system = _construct_system(name, options, (), guarantee.cluster_sizes)
        if fault not in (*system.capabilities.tolerated_faults, *guarantee.extra_faults):
            return False
    return True


def load_guarantee_plans(
    name: str, guarantees: Sequence[Guarantee], overrides: PlanOverrides
) -> BasePlans:
    """Return a plan for each guarantee that the overrides select, and install its packages.

    The `path` of each plan is the system's `name`, under which its failures are accepted.

    Raises:
        UserError: If a guarantee is invalid, or the overrides fit none.
    """
    guarantees, overrides = _select_workload(name, guarantees, overrides)
    assignments = [text for text in overrides.set_options if text.startswith("system.")]
    candidates: list[_Candidate] = []
    rejections: dict[str, PlanError] = {}
    for guarantee in guarantees:
        try:
            document = _write_plan(name, guarantee, assignments)
            built = load_built_plan(document, overrides.to_list(), warns=False)
        except PlanError as error:
            if not overrides.set_options:
                raise
            rejections[guarantee.label] = error
            continue
        prepare_dependencies(built.plan, built.list_systems())
        candidates.append(_make_candidate(name, guarantee, built.plan, built.system))
    if not candidates:
        raise next(iter(rejections.values()))

    plans, notices = _resolve_contradictions(candidates)
    for label, rejection in rejections.items():
        issue = rejection.issues[0]
        notices.append(f"left out the guarantee {label}: {issue.path}: {issue.message}")
    return BasePlans(plans, notices)


class _Candidate(NamedTuple):
    """A guarantee's plan, and whether each field that the guarantee names still has its value."""

    label: str
    plan: Plan
    agreements: Mapping[str, bool]


def _make_candidate(name: str, guarantee: Guarantee, plan: Plan, system: System) -> _Candidate:
    promised = _list_fields(guarantee.system_options, guarantee.workload_options)
    actual = _list_fields(plan.system.options, plan.workload.options)
    agreements = {field: actual.get(field) == value for field, value in promised.items()}
    sizes = plan.fuzz.cluster_sizes or guarantee.cluster_sizes or system.capabilities.cluster_sizes
    if sizes and not plan.fuzz.cluster_sizes:
        agreements["nodes"] = plan.nodes in sizes
    plan = replace(
        plan,
        path=Path(name),
        pinned_fields=frozenset(promised),
        fuzz=replace(plan.fuzz, cluster_sizes=sizes),
    )
    return _Candidate(guarantee.label, plan, agreements)


def _list_fields(system: Mapping[str, Any], workload: Mapping[str, Any]) -> dict[str, Any]:
    sections = {"system": flatten_options(system), "workload": flatten_options(workload)}
    return flatten_options(_to_plain_data(sections))


def _to_plain_data(value: Any) -> Any:
    """Convert tuples to lists, as they would be in YAML."""
    return json.decode(json.encode(value))


def _resolve_contradictions(candidates: Sequence[_Candidate]) -> BasePlans:
    """Decide what an override means that contradicts a guarantee.

    If another guarantee names that value, the override selects it. Otherwise the user wants to see
    what an unsafe value breaks, so all guarantees are checked with it.
    """
    notices = []
    for field in sorted({field for candidate in candidates for field in candidate.agreements}):
        contradicted = [other for other in candidates if other.agreements.get(field) is False]
        if not contradicted:
            continue
        labels = ", ".join(candidate.label for candidate in contradicted)
        if any(candidate.agreements.get(field) for candidate in candidates):
            candidates = [candidate for candidate in candidates if candidate not in contradicted]
            notices.append(f"left out, because they need another value of {field}: {labels}")
        else:
            notices.append(
                f"not promised with this value of {field}, so a failure may not be a bug: {labels}"
            )
    return BasePlans([candidate.plan for candidate in candidates], notices)


def _select_workload(
    name: str, guarantees: Sequence[Guarantee], overrides: PlanOverrides
) -> tuple[Sequence[Guarantee], PlanOverrides]:
    """Return the guarantees that `--set workload=NAME` selects, and the remaining overrides."""
    names = {label for guarantee in guarantees for label in (guarantee.label, guarantee.workload)}
    selected = guarantees
    remaining = []
    for assignment in overrides.set_options:
        field, _, value = assignment.partition("=")
        if field not in ("workload", "workload.name"):
            remaining.append(assignment)
        elif value in names:
            selected = [other for other in guarantees if value in (other.label, other.workload)]
        else:
            raise UserError(
                f"--set {assignment}: {name} declares no such guarantee, so this workload needs a "
                f"plan file; {suggest_spelling(value, names)}"
            )
    return selected, replace(overrides, set_options=tuple(remaining))


def _write_plan(name: str, guarantee: Guarantee, assignments: Sequence[str]) -> dict[str, Any]:
    options = _to_plain_data(guarantee.system_options)
    system = _construct_system(name, options, assignments, guarantee.cluster_sizes)
    sizes = guarantee.cluster_sizes or system.capabilities.cluster_sizes or (DEFAULT_NODES,)
    document: dict[str, Any] = {
        "name": re.sub(r"[^\w.]+", "-", f"{short_name(name).lower()}-{guarantee.label}"),
        "title": guarantee.label,
        "description": f"The guarantee's source: {guarantee.source}" if guarantee.source else "",
        "system": {"name": name, **options},
        "workload": {"name": guarantee.workload, **_to_plain_data(guarantee.workload_options)},
        "driver": "sim" if isinstance(system, StateMachineSystem) else "live",
        "nodes": sizes[0],
    }
    if guarantee.accepted_gaps:
        document["accept_gaps"] = list(guarantee.accepted_gaps)
    if guarantee.extra_faults:
        document["fuzz"] = {"tolerated_faults": list(guarantee.extra_faults)}
    return document


def _construct_system(
    name: str, options: Mapping[str, Any], assignments: Sequence[str], sizes: Sequence[int] = ()
) -> System:
    """Construct a system only to read its declaration. Some systems can have only one node."""
    document = {"system": {"name": name, **options}, "workload": "register", "driver": "live"}
    parsed = PlanDraft(document, assignments).parse()
    plan = parsed.require_valid()
    for size in sizes or (DEFAULT_NODES, 1):
        resolved = ResolvedPlan(replace(plan, nodes=size), system_only=True)
        if not resolved.errors:
            break
    parsed.require_valid(resolved.errors)
    return resolved.system
