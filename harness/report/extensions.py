"""Let an optional package add sections to the result and the report of a run."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

from msgspec import Struct

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.plan.kind import load_class

if TYPE_CHECKING:
    from markupsafe import Markup

    from weaklink.harness.history.history import History
    from weaklink.harness.plan.schema import Plan
    from weaklink.harness.report.text.warnings import RenderErrorLog
    from weaklink.harness.results.checked_run import CheckedRun
    from weaklink.harness.results.node_logs import LogLine
    from weaklink.harness.results.run_result import ResultSection


class PageTab(Struct, frozen=True):
    """A tab of the run's page. `name` identifies it in the page's address."""

    name: str
    title: str
    html: Markup
    css: Markup


class ReportAdditions(Struct):
    """What an extension has added to one run's page and failure report.

    Attributes:
        tabs: The tabs that precede the timeline.
        explanations: What the page shows below the description of the main failure.
        facts: Facts about the run by their label, which replace those from the plan.
        plan_comment: A comment to append to the plan in the failure report.
        failure_sections: Further fields of failure.json. Each must be in `FAILURE_SECTIONS`.
        failure_logs: The log lines that the failure report may quote. None means all.
    """

    tabs: list[PageTab] = []
    explanations: list[Markup] = []
    facts: dict[str, str] = {}
    plan_comment: str = ""
    failure_sections: dict[str, object] = {}
    failure_logs: Sequence[LogLine] | None = None


class ReportExtension:
    """Adds to the result and the report of a run. By default, it adds nothing.

    Attributes:
        has_load: False if the latencies and rates of such a run mean nothing.
    """

    has_load = True

    def collect_sections(self, plan: Plan, history: History) -> Iterable[ResultSection]:
        """Return the sections of the run's result."""
        return ()

    def extend_report(
        self, run: CheckedRun, additions: ReportAdditions, render_errors: RenderErrorLog
    ) -> None:
        """Add to `additions`, and write any files that they refer to."""


# By a field of failure.json, the function that renders its value as Markdown. The value may come
# from a saved file, so the function escapes it, and may raise msgspec.ValidationError.
FAILURE_SECTIONS: ExtensionPoint[Callable[[object], str]] = ExtensionPoint("FAILURE_SECTIONS")


def get_report_extension(plan: Plan) -> ReportExtension:
    """Return the extension for the runs of a plan."""
    return load_class(plan.kind.report_extension, ReportExtension)()
