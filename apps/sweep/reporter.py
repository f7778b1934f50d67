"""Derive a sweep's findings, gaps and reports from the results of its cases."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.observed_steps import get_steps, get_traffic
from weaklink.apps.intercept.traffic import UndecodedTraffic
from weaklink.apps.plan_sections import COMPOSE, SweepSection
from weaklink.apps.sweep import gaps
from weaklink.apps.sweep.acceptance import AcceptedFindings
from weaklink.apps.sweep.baseline import SweepBaseline
from weaklink.apps.sweep.case_table import CaseTable
from weaklink.apps.sweep.coverage import CoverageTable
from weaklink.apps.sweep.events import FindingsConfirmed
from weaklink.apps.sweep.extent import SweepExtent
from weaklink.apps.sweep.findings import find_routine_tables, group_findings
from weaklink.apps.sweep.gaps import CaseCoverage, ObservedActivity, SweepCoverage
from weaklink.apps.sweep.options import SweepOptions
from weaklink.apps.sweep.result import SweepResult, report_case, write_sweep_reports
from weaklink.apps.sweep.scenario.stores.ignored import IgnoreRules
from weaklink.apps.sweep.scenario_gaps import find_scenario_gaps
from weaklink.apps.sweep.session_spec import EFFECTS_CHECK, ServiceCoverage, SweepFinding
from weaklink.apps.sweep.sweep_cases import SweepCase
from weaklink.checker.proof.gaps import Gap, mark_accepted
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.search.campaign import CampaignOptions
from weaklink.harness.search.events import SearchEvent


class SweepReporter:
    """Reports on a sweep while it runs, and at its end.

    Attributes:
        idle: What the system does without clients, if that has been observed.
        error: The run without a fault whose failure has stopped the sweep.
        blocked_calls: The gap that `note_blocked_calls` has found, if any.
    """

    def __init__(
        self,
        plan: Plan,
        campaign: CampaignOptions,
        options: SweepOptions,
        accepted: AcceptedFindings,
        baseline: SweepBaseline,
        table: CaseTable,
    ) -> None:
        self._plan = plan
        self._results_dir = campaign.overrides.results_dir
        self._junit_path = campaign.junit_path
        self._options = options
        self._accepted = accepted
        self._baseline = baseline
        self._table = table
        self._announced: set[str] = set()  # The cases of the new findings.
        self.idle = ObservedActivity()
        self.error: RunResult | None = None
        self.blocked_calls: list[Gap] = []

    @property
    def has_failed_fast(self) -> bool:
        """Whether `--fail-fast` has ended the sweep."""
        return self._options.fail_fast and bool(self._announced)

    def note_blocked_calls(self, run: RunResult) -> None:
        """Keep a gap for the first outside call that only a fault causes, as with a fallback."""
        if (
            self._baseline.runs.plan.system.name != COMPOSE
            or not self._baseline.recorded
            or self.blocked_calls
        ):
            return

        usual = list(self._baseline.recorded.notes)
        if self._baseline.scenario_run:
            usual += self._baseline.scenario_run.notes
        for note in run.notes:
            if note.code == NoteCode.SERVICE_UNREACHABLE and note not in usual:
                message = "a call to an outside server occurred only under faults, and was blocked"
                self.blocked_calls = [Gap(AppGapCode.CALL_BLOCKED, message, note.message)]

    def announce(self, case: SweepCase) -> list[SearchEvent]:
        """Return an event for the unaccepted findings that this case is the first to show."""
        if not self._table.get_result(case).failed_case:
            return []
        new = [
            finding
            for finding in self.group_findings()
            if finding.fails_sweep
            and str(case) in finding.cases
            and self._announced.isdisjoint(finding.cases)
        ]
        if not new:
            return []
        self._announced.add(str(case))
        return [FindingsConfirmed(new)]

    def group_findings(self) -> list[SweepFinding]:
        """Return the findings so far, each with its cases."""
        recording = self._baseline.model.recording
        return group_findings(
            self._table.get_results(),
            {name: samples[0] for name, samples in self._baseline.model.samples.items()},
            self._accepted.match_labels(recording.facts.labels),
            find_routine_tables(recording.requests),
            fails_on_differences=self._options.fails_on_differences,
        )

    def _list_ignored_services(self) -> list[str]:
        rules = IgnoreRules(self._baseline.runs.plan.get_section(SweepSection).observe.ignore)
        return [name for name in self._baseline.services if rules.is_ignored(name, "*")]

    def get_coverage(self) -> SweepCoverage:
        """Return what has been recorded and tried so far. The cases must be known."""
        assert self._baseline.recorded and self._table.extent
        scenario_gaps = []
        if self._baseline.scenario_run:
            scenario_gaps = find_scenario_gaps(
                self._baseline.model,
                self._baseline.scenario_run,
                self._baseline.services,
                self._list_ignored_services(),
                has_checks=self._baseline.runs.has_checks,
            )
        return SweepCoverage(
            recording=ObservedActivity(
                get_steps(self._baseline.recorded),
                get_traffic(self._baseline.recorded) or UndecodedTraffic(),
            ),
            recording_gaps=self._baseline.recorded.gaps,
            idle=self.idle,
            cases=[
                CaseCoverage(case, result.status, result.gaps, result.missed_attempts)
                for case, result in self._table.get_results().items()
            ],
            has_other_shards=self._table.extent.has_other_shards,
            has_deselected_cases=self._table.extent.is_narrowed,
            unmatched_options=self._table.extent.unmatched_options,
            is_stopped=self.has_failed_fast or self.error is not None,
            client_count=self._baseline.runs.plan.concurrency,
            scenario_gaps=scenario_gaps,
        )

    def _tabulate_coverage(self) -> list[ServiceCoverage]:
        return CoverageTable(
            self._baseline.model,
            self.get_coverage(),
            self._baseline.services,
            self._baseline.targets.spared,
            self._list_ignored_services(),
            has_checks=self._baseline.runs.has_checks,
        ).list_services()

    def list_gaps(self) -> Sequence[Gap]:
        """Return what the sweep should have tested, but has not."""
        if not self._baseline.has_passed or self._options.list_only:
            return ()
        if self._table.extent is None:
            return () if self.error else (gaps.ENDED_WHILE_LEARNING,)
        found = gaps.find_sweep_gaps(self.get_coverage(), self._plan.accept_gaps)
        if self._options.has_strict_coverage:
            for service in self._tabulate_coverage():
                found += mark_accepted(service.untested, self._plan.accept_gaps)
        return found

    def finish(self) -> SweepResult:
        """Write the coverage page, sweep.json and the JUnit file, and return the result."""
        if self._baseline.recorded is None:
            return SweepResult(None, [], [], [], self._results_dir, None)
        result = SweepResult(
            self._baseline.recorded,
            [report_case(case, result) for case, result in self._table.get_results().items()],
            self.list_gaps(),
            notes=[],
            results_dir=self._results_dir,
            page=None,
            findings=self.group_findings(),
            error=self.error,
            has_listed_cases=self._table.extent is not None,
        )
        if self._table.extent:
            result = self._add_coverage(result, self._table.extent)
        if self._options.list_only:
            return result
        return write_sweep_reports(
            self._plan.name, result, self._table.state, self._table.directory, self._junit_path
        )

    def _add_coverage(self, result: SweepResult, extent: SweepExtent) -> SweepResult:
        """Add what was tested, and note the accepted entries that are therefore obsolete."""
        assert result.recording is not None
        recording = self._baseline.model.recording
        checks = {EFFECTS_CHECK, *result.recording.results}
        scope = extent.find_scope(self._baseline.model, self._table.get_results(), checks)
        obsolete = self._accepted.find_obsolete(result.findings, scope)
        self._table.state = replace(
            self._table.state, obsolete=obsolete, labels=recording.facts.labels
        )

        notes = list(recording.stores.omitted)
        if result.cases or extent.thorough_cases:
            notes += extent.describe()
        notes += [
            f"This no longer occurs, so `weaklink accept` removes it: {entry}"
            for entry in obsolete.entries
        ]

        requests = [
            replace(request, is_complete=request.label in scope.complete)
            for request in self._baseline.model.summarize_requests()
        ]
        if self._options.list_only:
            result = replace(result, gaps=gaps.find_sweep_gaps(self.get_coverage(), ()))
        return replace(result, notes=notes, requests=requests, coverage=self._tabulate_coverage())
