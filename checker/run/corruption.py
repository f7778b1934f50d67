"""Check that a run observed the system's data after its files were damaged."""

from __future__ import annotations

from collections.abc import Callable

from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.nemesis.catalog import DataEffect
from weaklink.nemesis.recorded.damaged_nodes import DamagedNodes
from weaklink.nemesis.recorded.intervals import find_fault_intervals


class CorruptionChecker:
    """Reports a gap unless each type of read succeeded after the last damaged node restarted.

    A system that serves nothing returns no wrong data, so the other checks would pass it.

    Args:
        is_read: Returns whether an invocation only reads. If none does, every operation counts.
    """

    name = "corruption"

    def __init__(self, is_read: Callable[[Op], bool]) -> None:
        self._is_read = is_read

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Count the successful reads after the restart, and those that damaged nodes served."""
        nodes = sorted({period.node for period in DamagedNodes(history).periods})
        if not nodes:  # `faults-applied` reports this.
            return CheckResult(Verdict.VALID, None, {"evidence": "no file was damaged"})
        restart = max(
            fault.end
            for fault in find_fault_intervals(history)
            if fault.type.data_effect is DataEffect.DAMAGES
        )
        reads = [call for call in history.calls if self._is_read(call.invoke)]
        later = [
            call for call in reads or history.calls if call.is_ok and call.invoke.time >= restart
        ]
        noun = "read" if reads else "operation"
        names = ", ".join(nodes)
        retried = {call.invoke.f for call in reads if call.invoke.time >= restart}
        ever_served = {call.invoke.f for call in reads if call.is_ok}
        still_served = {call.invoke.f for call in later}
        stopped = (ever_served & retried) - still_served
        if stopped or not later:
            noun = f"`{min(stopped)}`" if stopped else noun
            gap = Gap(
                GapCode.NO_READ_AFTER_CORRUPTION,
                f"no {noun} succeeded after the damage to {names}, so the data was not checked",
                "A node may refuse to use damaged files. Check in its log that this is why.",
            )
            return CheckResult(Verdict.VALID, gaps=(gap,))
        from_damaged = sum(call.served_by in nodes for call in later)
        evidence = (
            f"{pluralize(len(later), noun)} succeeded after the damage, {from_damaged:,} at {names}"
        )
        data = {"ok": len(later), "ok_at_damaged_nodes": from_damaged, "evidence": evidence}
        return CheckResult(Verdict.VALID, None, data)
