"""Extend the result and the report of an application's run."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from markupsafe import Markup
from msgspec import convert

from weaklink.apps.intercept.observed_steps import ObservedSteps
from weaklink.apps.intercept.steps import find_step_events
from weaklink.apps.intercept.traffic import find_undecoded_traffic
from weaklink.apps.plan_sections import ApplicationSection, tracks_steps
from weaklink.apps.services.report.log_groups import drop_startup_lines
from weaklink.apps.services.report.sequence_format import ItemSequence
from weaklink.checker.interface import Verdict
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.extensions import ReportAdditions, ReportExtension
from weaklink.harness.report.template_environment import create_jinja_env, create_markdown_env
from weaklink.harness.report.text.warnings import RenderErrorLog
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.node_logs import read_all_logs
from weaklink.harness.results.outcomes import CheckOutcome, primary_failures
from weaklink.harness.results.run_directory import SEQUENCE_PLOT_FILE
from weaklink.harness.results.run_result import ResultSection
from weaklink.nemesis.catalog import STEP

TEMPLATES_DIR = Path(__file__).with_name("templates")


class ApplicationReportExtension(ReportExtension):
    """Adds the steps to the result, and the story of the affected order or job to the report."""

    def collect_sections(self, plan: Plan, history: History) -> Iterator[ResultSection]:
        if tracks_steps(plan):
            yield ObservedSteps(find_step_events(history.ops), find_undecoded_traffic(history.ops))

    def extend_report(
        self, run: CheckedRun, additions: ReportAdditions, render_errors: RenderErrorLog
    ) -> None:
        plot_path = run.directory / SEQUENCE_PLOT_FILE
        for stale in (plot_path, plot_path.with_suffix(".png")):
            stale.unlink(missing_ok=True)
        check = next(iter(primary_failures(run.outcomes)), "")
        if check not in run.results:
            return
        # A run that passes does not need these slow imports.
        from weaklink.apps.services.report.sequence_plot import plot_item_sequence

        sequence = None
        with render_errors.rendering(SEQUENCE_PLOT_FILE):
            sequence = _find_sequence(run, check)
            if sequence:
                plot_item_sequence(plot_path, sequence)
        if sequence:
            additions.failure_sections["sequence"] = sequence
            additions.explanations.append(_render_html(sequence, plot_path))

        if not run.error and _is_violated_property(run.outcomes[check]):
            if sequence and sequence.has_logs:
                additions.failure_logs = []
            else:
                additions.failure_logs = drop_startup_lines(read_all_logs(run.directory))


def _find_sequence(run: CheckedRun, check: str) -> ItemSequence | None:
    """Follow the item that violates `check`, or else the request that a `step` fault hit."""
    from weaklink.apps.services.report.item_sequence import follow_affected_item, follow_step_fault

    result = run.results[check]
    if "offending_values" in result.data:
        properties = run.plan.get_section(ApplicationSection).properties
        entries = [entry for entry in properties if entry.get("name") == check]
        sequence = follow_affected_item(result, run.history, read_all_logs(run.directory), entries)
        return sequence or follow_step_fault(result, run.history)
    if any(fault.name == STEP.name for fault in run.plan.nemesis):
        return follow_step_fault(result, run.history)
    return None


def _is_violated_property(outcome: CheckOutcome) -> bool:
    if outcome.verdict != Verdict.INVALID:
        return False
    return any(finding.code.startswith("property-") for finding in outcome.findings)


def _render_html(sequence: ItemSequence, plot_path: Path) -> Markup:
    template = create_jinja_env(TEMPLATES_DIR).get_template("sequence.html.j2")
    plot = plot_path.name if plot_path.exists() else ""
    return Markup(template.render(sequence=sequence, plot=plot))


def render_sequence_markdown(value: object) -> str:
    """Render the `sequence` of failure.json."""
    template = create_markdown_env(TEMPLATES_DIR).get_template("sequence.md.j2")
    return template.render(sequence=convert(value, ItemSequence)).rstrip()
