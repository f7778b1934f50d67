"""Build the completion of a nemesis op: one FaultReport from the results of its actions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.nemesis_pairing import find_package_name, is_fault_report
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, Op
from weaklink.nemesis.actions import Action, ActionResult, FaultReport, RunAdminOp, WipeNode

NOTHING_TO_HEAL = "nothing to heal"

# Map the evidence of a single action to the counter that it increments.
_MEMBERSHIP_COUNTERS = {"remove-node": "removed", "add-node": "added"}
_EVIDENCE_COUNTERS = {
    ("signal", 9): "killed",
    ("signal", 15): "terminated",
    ("state", "stopped"): "stopped",
}


def list_applied(actions: Sequence[Action], results: Sequence[ActionResult]) -> list[Action]:
    """Return the actions that took effect. `results` holds the result of each action."""
    return [action for action, result in zip(actions, results, strict=True) if result.applied]


def is_possibly_applied(result: ActionResult) -> bool:
    """Return whether an action was applied, or is indeterminate and may yet take effect."""
    return result.applied or result.evidence.get("type") == INFO


def select_by_type(
    actions: Sequence[Action], results: Sequence[ActionResult], *types: type[Action]
) -> tuple[list[Action], list[ActionResult]]:
    """Return the actions of the given types, and the results of those actions."""
    selected_actions = []
    selected_results = []
    for action, result in zip(actions, results, strict=True):
        if isinstance(action, types):
            selected_actions.append(action)
            selected_results.append(result)
    return selected_actions, selected_results


def complete_start(
    op: Op,
    fault: str,
    results: Sequence[ActionResult],
    *,
    targets: Sequence[NodeId],
    description: str,
    skip_reason: str,
    evidence: Mapping[str, Any] | None = None,
    blocked: Mapping[NodeId, Sequence[NodeId]] | None = None,
    groups: Sequence[tuple[NodeId, ...]] = (),
    max_link_delay: Nanos | None = None,
) -> Op:
    """Return the history record that reports the result of `op`, which starts a fault.

    The reported state is "installed" if any action was applied, and "skipped" otherwise.

    Args:
        op: The nemesis operation.
        fault: The fault's name in reports.
        results: The results of the operation's actions.
        targets: The affected nodes.
        description: What the fault did, for reports.
        skip_reason: Why the fault was skipped, if no action gives a reason.
        evidence: Counts that show the fault's effect. The default is the sum over `results`.
        blocked: Maps each node to the nodes whose messages it drops.
        groups: The nodes of each group, for a network fault with `groups`.
        max_link_delay: See `FaultReport`.
    """
    applied = any(result.applied for result in results)
    reasons = dict.fromkeys(result.reason for result in results if result.reason)
    package = _reported_package_name(op, fault)
    if evidence is None:
        evidence = sum_evidence(results)

    if applied:
        blocked = blocked or {}
        report = FaultReport(
            fault=fault,
            state="installed",
            package=package,
            targets=tuple(targets),
            description=description,
            reason="; ".join(reasons),
            blocked={node: tuple(blocked[node]) for node in sorted(blocked) if blocked[node]},
            groups=tuple(groups),
            max_link_delay=max_link_delay,
            evidence=dict(evidence),
        )
    else:
        report = FaultReport(
            fault=fault,
            state="skipped",
            package=package,
            reason="; ".join(reasons) or skip_reason,
            evidence=dict(evidence),
        )
    return _make_completion(op, report)


def complete_stop(
    op: Op,
    fault: str,
    results: Sequence[ActionResult],
    *,
    targets: Sequence[NodeId],
    skip_reason: str = NOTHING_TO_HEAL,
    evidence: Mapping[str, Any] | None = None,
) -> Op:
    """Return the history record that reports the result of `op`, which stops a fault.

    Args:
        op: The nemesis operation.
        fault: The fault's name in reports.
        results: The results of the operation's actions. The reported state is "skipped" if there
            are none, and "healed" otherwise.
        targets: The nodes that were healed.
        skip_reason: The reason to report if the state is "skipped".
        evidence: Counts that show the fault's effect. The default is the sum over `results`.
    """
    reasons = dict.fromkeys(result.reason for result in results if result.reason)
    return _make_completion(
        op,
        FaultReport(
            fault=fault,
            state="healed" if results else "skipped",
            package=_reported_package_name(op, fault),
            targets=tuple(targets),
            reason="; ".join(reasons) if results else skip_reason,
            evidence=dict(sum_evidence(results) if evidence is None else evidence),
        ),
    )


def get_package_name(op: Op) -> str:
    """Return the name of the scheduled fault (the nemesis package) that emitted `op`."""
    return str(op.value["package"])


def is_report_of(event: Op, package: str) -> bool:
    """Return whether the nemesis event `event` completes an operation of the named package."""
    return is_fault_report(event) and find_package_name(event) == package


def _reported_package_name(op: Op, fault: str) -> str:
    """Return the name of the nemesis package that emitted `op`, for its fault report.

    Return "" if the name equals `fault`, so that the report does not repeat it.
    """
    name = get_package_name(op)
    return "" if name == fault else name


def sum_evidence(results: Sequence[ActionResult]) -> dict[str, Any]:
    """Add up the evidence that actions gave of their effect, into counts by name.

    Integers, such as numbers of dropped messages, are summed. For any other value, and for signals
    and exit codes, the occurrences are counted, as in `{"killed": 2}`.
    """
    total: dict[str, Any] = {}
    for result in results:
        for name, value in result.evidence.items():
            if isinstance(value, int) and name not in ("signal", "exit"):
                total[name] = total.get(name, 0) + value
            else:
                counter = _EVIDENCE_COUNTERS.get((name, value), f"{name} {value}")
                total[counter] = total.get(counter, 0) + 1
    return total


def count_evidence(actions: Sequence[Action], results: Sequence[ActionResult]) -> dict[str, Any]:
    """Add up the measured effects of a fault's actions, into counts by name.

    The result extends that of `sum_evidence` with the number of wiped nodes and of membership
    changes. It also counts the records or files that the wipes destroyed.
    """
    pairs = list(zip(actions, results, strict=True))
    total = sum_evidence(
        [result for action, result in pairs if not isinstance(action, WipeNode | RunAdminOp)]
    )
    for action, result in pairs:
        if not result.applied:
            continue
        if isinstance(action, RunAdminOp):
            counter = _MEMBERSHIP_COUNTERS.get(action.op.f, action.op.f)
            total[counter] = total.get(counter, 0) + 1
        elif isinstance(action, WipeNode):
            total["wiped"] = total.get("wiped", 0) + 1
            for name, count in result.evidence.items():
                total[name] = total.get(name, 0) + count
    return total


def replace_evidence(op: Op, evidence: Mapping[str, Any]) -> Op:
    """Return the completion `op` with its evidence replaced, omitting zero counts."""
    counts = {name: count for name, count in evidence.items() if count}
    return replace(op, value={**op.value, "evidence": counts} if counts else op.value)


def mark_unconfirmed(op: Op, results: Sequence[ActionResult]) -> Op:
    """Return the completion `op`, marked if its fault was skipped but may have taken effect."""
    if op.value["state"] == "skipped" and any(map(is_possibly_applied, results)):
        return replace(op, value={**op.value, "is_unconfirmed": True})
    return op


def _make_completion(op: Op, report: FaultReport) -> Op:
    return replace(op, type=INFO, value=msgspec.to_builtins(report))
