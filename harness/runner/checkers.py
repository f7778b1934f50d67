"""Assemble the checkers of a run."""

from __future__ import annotations

from weaklink.checker import REGISTRY
from weaklink.checker.run.availability import Availability
from weaklink.checker.run.backup_restore import Branched
from weaklink.checker.run.convergence import Convergence
from weaklink.checker.run.faults import Faults
from weaklink.checker.run.min_coverage import Required
from weaklink.checker.run.properties import Judged, Kept
from weaklink.checker.run.recovery import Clients
from weaklink.harness.base.plugins import own
from weaklink.harness.contracts.checker import Checker, Online
from weaklink.harness.contracts.properties import PythonProperty
from weaklink.harness.contracts.system import is_own, short_name
from weaklink.harness.runner.built_plan import BuiltPlan, CheckablePlan
from weaklink.harness.runner.validation import fault_kind


def build_checkers(built: CheckablePlan, *, reports_state: bool) -> dict[str, Checker]:
    """Return the checkers of the workload and of the properties, and those that every run has.

    `reports_state` says whether nodes report their final state, which convergence needs.
    """
    plan, workload, nodes = built.plan, built.workload, built.nodes
    inner = workload.checkers
    if any(fault.name == "restore" for fault in plan.nemesis):
        at_the_end = workload.final is not None and not workload.listable
        inner = {name: Branched(it, at_the_end=at_the_end) for name, it in inner.items()}
    required_ops = tuple(sorted(workload.asks or workload.needs))
    checkers: dict[str, Checker] = {
        name: Required(it, plan.thresholds, required_ops, nodes) for name, it in inner.items()
    }
    if reports_state:
        checkers["convergence"] = Convergence(nodes)
    for it in built.properties:
        if isinstance(it, PythonProperty):
            checkers[it.name] = Judged(it.name, built.property_functions.get(it.name))
        else:
            checkers[it.name] = Kept(it)
    kinds = [fault_kind(fault.name) for fault in plan.nemesis]
    checkers["faults-applied"] = Faults(kinds, must=plan.thresholds.all_faults_applied)
    # After silent wipes, a majority may have lost its data. A correct system then stops serving.
    may_stop = any(fault.options.get("silent_wipe") for fault in plan.nemesis)
    recovery = None if may_stop else plan.recovery_time
    availability = Availability(recovery=recovery, clients=Clients(nodes, plan.concurrency))
    checkers.setdefault("availability", availability)  # A workload may have its own.
    for name in ("stats", *plan.checkers):
        if is_own(name):
            checkers[short_name(name)] = built.custom_checkers[name]
        else:
            checkers.setdefault(name, own(REGISTRY[name])())
    return checkers


def build_online_checker(built: BuiltPlan) -> Online | None:
    """Return the checker that runs during the test, if the plan has `stop_on`.

    In a simulation it runs in step with the test, so that the run always stops at the same point.
    In a live run it has its own process.
    """
    capable = [it for it in built.workload.checkers.values() if hasattr(it, "online")]
    if not built.plan.stop_on or not capable:
        return None
    online: Online = capable[0].online(apart=not built.plan.driver.deterministic)
    return online
