"""Check what `step` faults have left behind."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.request_faults import BrokenConnection, find_open_broken_connections
from weaklink.checker.interface import CheckBudget, CheckResult, Verdict
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap
from weaklink.checker.run.faults_applied import FaultsAppliedChecker
from weaklink.harness.history.history import History
from weaklink.nemesis.catalog import STEP
from weaklink.nemesis.recorded.intervals import FaultInterval


class StepFaultsAppliedChecker(FaultsAppliedChecker):
    """Also reports a gap for each connection that a `step` fault broke, and that is still open."""

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        result = super().check(history, budget)
        if result.verdict != Verdict.VALID or STEP.kind not in self._expected_kinds:
            return result
        kept = find_open_broken_connections(history.ops)
        return replace(result, gaps=tuple(map(_make_connection_gap, kept)))

    def _check_overlap(self, history: History, faults: Sequence[FaultInterval]) -> Finding | None:
        # A step fault interrupted a request, which may belong to a job that outlasts its client.
        if any(fault.type is STEP for fault in faults):
            return None
        return super()._check_overlap(history, faults)


def _make_connection_gap(kept: BrokenConnection) -> Gap:
    return Gap(
        AppGapCode.BROKEN_CONNECTION_KEPT,
        f"{kept.source} never closed its {kept.error} connection to {kept.target}",
        "It will fail again whenever a pool hands it out. Discard connections after this error.",
    )
