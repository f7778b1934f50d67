"""Add the session and the case of a sweep to the result and the report of its run."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from markupsafe import Markup
from msgspec import convert

from weaklink.apps.plan_sections import get_session, has_command
from weaklink.apps.services.report.extension import ApplicationReportExtension
from weaklink.apps.sweep.observations import ScenarioObservations
from weaklink.apps.sweep.report.case_view import build_case_view, describe_case, find_only_case
from weaklink.apps.sweep.session_spec import CaseRecord, find_scenario_records
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan
from weaklink.harness.report.extensions import PageTab, ReportAdditions
from weaklink.harness.report.template_environment import create_jinja_env
from weaklink.harness.report.text.markdown import format_code_block
from weaklink.harness.report.text.warnings import RenderErrorLog
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.run_result import ResultSection

TEMPLATES_DIR = Path(__file__).with_name("templates")


class SessionReportExtension(ApplicationReportExtension):
    """Applies to the runs that a sweep directs."""

    has_load = False

    def collect_sections(self, plan: Plan, history: History) -> Iterator[ResultSection]:
        yield from super().collect_sections(plan, history)
        yield ScenarioObservations(find_scenario_records(history.ops), has_command(plan))

    def extend_report(
        self, run: CheckedRun, additions: ReportAdditions, render_errors: RenderErrorLog
    ) -> None:
        super().extend_report(run, additions, render_errors)
        additions.plan_comment = "The case and its references are in plan.yaml."
        session = get_session(run.plan)
        if session and session.faults:
            additions.facts["faults"] = "step"
        if case := find_only_case(run.plan, run.history):
            additions.failure_sections["sweep_case"] = describe_case(case)
            if tab := _build_request_tab(case):
                additions.tabs.append(tab)


def _build_request_tab(case: CaseRecord) -> PageTab | None:
    views = build_case_view(case)
    if not views:
        return None
    html = create_jinja_env(TEMPLATES_DIR).get_template("request_tab.html.j2").render(views=views)
    css = (TEMPLATES_DIR / "case.css").read_text(encoding="utf-8")
    return PageTab("request", "Request", Markup(html), Markup(css))


def render_case_markdown(value: object) -> str:
    """Render the `sweep_case` of failure.json."""
    return f"## What happened to the request\n\n{format_code_block(convert(value, str))}"
