"""Write report.html, the page of a run's verdicts and plots, which works offline."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.analysis.fault_intervals import NemesisEvent, find_fault_intervals
from weaklink.harness.analysis.outages import find_fault_impacts
from weaklink.harness.base.durations import MS, format_duration
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.nemesis import find_fault_kind
from weaklink.harness.contracts.server_settings import DatabaseSettings
from weaklink.harness.contracts.workload import SystemInfo
from weaklink.harness.history.formatting import (
    format_time,
    format_unquoted,
    pluralize,
    sanitize_line,
    strip_control_chars,
)
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import COMPOSE, Plan, format_hosts
from weaklink.harness.report.case_view import build_case_view, find_only_case
from weaklink.harness.report.evidence import collect_evidence, describe_evidence
from weaklink.harness.report.plots.palette import get_fault_color
from weaklink.harness.report.plots.panels import list_display_events
from weaklink.harness.report.plots.swimlanes import count_observations, list_observations
from weaklink.harness.report.warnings import (
    INVARIANTS_CHECK,
    NODE_REPORT_CHECKS,
    describe_seeded_bugs,
    explain_outcome,
    has_invariant_violation,
    is_unknown_from_early_stop,
)
from weaklink.harness.store.message_log import MESSAGES_FILE as MESSAGES
from weaklink.harness.store.run_directory import FAILURE_REPORT_FILE, write_atomic
from weaklink.harness.store.run_result import (
    COMPLETENESS_CHECK,
    EVIDENCE_CHECK,
    CheckOutcome,
    describe_check,
    describe_outcome,
    format_headline,
)

if TYPE_CHECKING:
    from jinja2 import Environment

TEMPLATES_DIR = Path(__file__).parents[1] / "templates"
MAX_INLINE_SVG_BYTES = 1_500_000  # A larger SVG is linked instead of embedded.
MAX_FAULTS = 300
MAX_OUTAGES_PER_FAULT = 4  # Operation types listed in a fault's row.
# Checks of the run itself. The summary mentions them only if their verdict is unexpected.
AUXILIARY_CHECKS = (
    "stats",
    EVIDENCE_CHECK,
    COMPLETENESS_CHECK,
    "availability",
    "faults-applied",
    "invariants",
    "node-crashes",
    "convergence",
    *NODE_REPORT_CHECKS,
)
_VERDICT_PHRASES = {
    ("linearizable", Verdict.VALID): "linearizable",
    ("linearizable", Verdict.INVALID): "not linearizable",
    ("linearizable", Verdict.UNKNOWN): "linearizability is unknown",
    ("zookeeper", Verdict.VALID): "ZooKeeper's guarantees hold",
    ("zookeeper", Verdict.INVALID): "ZooKeeper's guarantees are violated",
    ("zookeeper", Verdict.UNKNOWN): "unknown whether ZooKeeper's guarantees hold",
}
ALL_PASSED_MESSAGE = "All checks passed"
ENABLED_PASSED_MESSAGE = "All enabled checks passed"
_SVG_ID_PATTERN = re.compile(r'(\bid="|href="#|url\(#)')


class VerdictRow(Struct, frozen=True):
    """One check's row in the table of verdicts."""

    name: str
    verdict: Verdict
    expected: Verdict
    message: str
    data: Any
    is_property: bool = False
    is_disabled: bool = False
    remedy: str = ""

    @property
    def css_class(self) -> str:
        """The row's style: "unsure" if unknown, "good" if as expected, and otherwise "bad"."""
        if self.verdict == Verdict.UNKNOWN:
            return "unsure"
        return "good" if self.verdict == self.expected else "bad"


class RenderedAnomaly(Struct, frozen=True):
    """An anomaly and the files that were rendered for it. A path is None if there is no file.

    Attributes:
        plot_path: The SVG of the anomaly.
        page_path: Its interactive page.
        messages_path: The SVG of the messages around it.
        op_descriptions: A line for each operation of the counterexample.
    """

    title: str
    sentence: str
    plot_path: Path | None
    page_path: Path | None = None
    messages_path: Path | None = None
    op_descriptions: tuple[str, ...] = ()


def build_verdict_rows(outcomes: Mapping[str, CheckOutcome]) -> list[VerdictRow]:
    """Return the rows of the table of verdicts, in display order.

    A violated invariant comes first, then the workload's checks, then the auxiliary checks. Within
    each group, the worst verdict comes first.
    """
    rows = []
    for name, outcome in outcomes.items():
        message = explain_outcome(
            replace(outcome, message=sanitize_line(outcome.message or "")), outcomes
        )
        data = humanize_metrics(_to_builtins(outcome.data))
        rows.append(
            VerdictRow(
                name,
                outcome.verdict,
                outcome.expected,
                message,
                data,
                outcome.is_property,
                outcome.is_disabled,
                outcome.remedy,
            )
        )
    severity_order, stopped = {"bad": 0, "unsure": 1, "good": 2}, has_invariant_violation(outcomes)
    return sorted(
        rows,
        key=lambda row: (
            not (stopped and row.name == INVARIANTS_CHECK),
            row.name in AUXILIARY_CHECKS,
            severity_order[row.css_class],
        ),
    )


def _to_builtins(data: Mapping[str, Any]) -> Any:
    return msgspec.to_builtins(data, enc_hook=str)


def describe_verdict(check_name: str, verdict: Verdict, *, is_property: bool = False) -> str:
    """Describe a verdict regardless of what the plan expects, as in "not linearizable"."""
    predicate = {Verdict.VALID: "passed", Verdict.INVALID: "failed"}.get(verdict, "gave no verdict")
    if is_property:
        predicate = {Verdict.VALID: "holds", Verdict.INVALID: "is violated"}.get(
            verdict, "could not be checked"
        )
    check = describe_check(check_name, is_property=is_property)
    return _VERDICT_PHRASES.get((check_name, verdict), f"{check} {predicate}")


def describe_verdict_row(row: VerdictRow) -> str:
    """Describe a verdict and its expectation, as in "not linearizable, as the plan expects".

    If the check states which consistency model held, its statement replaces the default wording.
    """
    if row.name == INVARIANTS_CHECK and row.verdict == Verdict.INVALID:
        text = "an invariant was violated"
    else:
        default_text = describe_verdict(row.name, row.verdict, is_property=row.is_property)
        text = row.data.get("statement") or default_text
    if row.expected == Verdict.VALID or row.css_class == "unsure":
        return text
    expectation = "as the plan expects" if row.css_class == "good" else "but was expected to fail"
    return f"{text}, {expectation}"


def format_heading(outcomes: Mapping[str, CheckOutcome]) -> str:
    """Return a sentence about the run's main failure, even an expected one, or "" if none."""
    violations = (
        describe_outcome(name, outcome)
        for name, outcome in outcomes.items()
        if outcome.verdict == Verdict.INVALID
    )
    return format_headline(outcomes) or next((f"As expected: {text}" for text in violations), "")


def summarize_verdicts(outcomes: Mapping[str, CheckOutcome]) -> tuple[str, str]:
    """Return a one-line summary of a run's verdicts, and the CSS class for that line."""
    if not outcomes:
        return "nothing was checked", "unsure"
    rows, stopped = build_verdict_rows(outcomes), has_invariant_violation(outcomes)
    unexpected = {
        name
        for name, outcome in outcomes.items()
        if outcome.exit_code and not is_unknown_from_early_stop(outcome, outcomes)
    }
    shown = [row for row in rows if row.name not in AUXILIARY_CHECKS or row.name in unexpected]
    if stopped and rows[0] not in shown:
        shown = [rows[0], *shown]  # The violation was expected, but it ended the run.
    parts = [
        f"{describe_verdict_row(r)} until then"
        if stopped and r.verdict == Verdict.VALID
        else describe_verdict_row(r)
        for r in shown
    ]
    text = "; ".join(parts) or _describe_pass(outcomes)
    css_classes = {row.css_class for row in rows}
    return text[:1].upper() + text[1:], "bad" if "bad" in css_classes else max(css_classes)


def _describe_pass(outcomes: Mapping[str, CheckOutcome]) -> str:
    """Return the heading of a passing run, which says "enabled checks" if any was skipped."""
    has_disabled = any(outcome.is_disabled or outcome.gaps for outcome in outcomes.values())
    return ENABLED_PASSED_MESSAGE if has_disabled else ALL_PASSED_MESSAGE


def create_jinja_env() -> Environment:
    """Create the Jinja environment for the report templates.

    Values are HTML-escaped and stripped of control characters, unless they are marked as `Markup`.
    """
    from jinja2 import Environment, FileSystemLoader

    from weaklink.harness.report.html.template_cache import TemplateCache

    env = Environment(
        loader=FileSystemLoader(TEMPLATES_DIR),
        bytecode_cache=TemplateCache(TEMPLATES_DIR),
        autoescape=True,
        optimized=False,  # Optimizing a template costs more than it saves in a few renderings.
        trim_blocks=True,
        lstrip_blocks=True,
        finalize=lambda value: strip_control_chars(value) if type(value) is str else value,
    )
    env.filters["figure"] = format_metric
    env.filters["grid"] = tabulate_records
    return env


def read_stylesheet() -> str:
    """Return the CSS that every page embeds."""
    return (TEMPLATES_DIR / "style.css").read_text(encoding="utf-8")


def format_metric(value: Any) -> str:
    """Format a value for a table, with thousands separators and floats rounded to four digits."""
    if isinstance(value, bool) or value is None:
        return {True: "yes", False: "no", None: "–"}[value]
    if isinstance(value, int):
        return f"{value:,}"
    if isinstance(value, float):
        return f"{value:,.4g}" if abs(value) < 10_000 else f"{value:,.0f}"
    return sanitize_line(str(value))


def humanize_metrics(data: Any) -> Any:
    """Prepare a checker's metrics for display, with spaces in names and formatted durations.

    >>> humanize_metrics({"longest_ns": 25_000_000, "by_f": {"read": [1, 2]}})
    {'longest': '25 ms', 'by f': {'read': [1, 2]}}
    """
    if isinstance(data, Mapping):
        return {
            str(name).removesuffix("_ns").replace("_", " "): (
                format_duration(value)
                if str(name).endswith("_ns") and _is_integer(value)
                else humanize_metrics(value)
            )
            for name, value in data.items()
        }
    return [humanize_metrics(item) for item in data] if isinstance(data, (list, tuple)) else data


def _is_integer(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


def tabulate_records(value: Any) -> list[list[Any]]:
    """Convert records with identical fields to a header row and data rows.

    Returns [] for any other value, and for more than 200 records.

    >>> tabulate_records({"read": {"ok": 3}, "write": {"ok": 5}})
    [['', 'ok'], ['read', 3], ['write', 5]]
    """
    is_mapping = isinstance(value, Mapping)
    if not is_mapping and not isinstance(value, (list, tuple)):
        return []
    records = list(value.values()) if is_mapping else list(value)
    if not records or not all(isinstance(r, Mapping) and r for r in records):
        return []
    fields = list(records[0])
    if any(list(r) != fields for r in records) or len(records) > 200:
        return []
    rows = [[r[field] for field in fields] for r in records]
    if is_mapping:
        return [["", *fields], *([name, *row] for name, row in zip(value, rows, strict=True))]
    return [fields, *rows]


def write_run_page(
    run_dir: Path,
    plan: Plan,
    history: History,
    *,
    system: SystemInfo,
    outcomes: Mapping[str, CheckOutcome],
    anomalies: Sequence[RenderedAnomaly],
    plots: Sequence[tuple[str, Path]],
    facts: Sequence[tuple[str, str]],
    command: str,
    notes: Sequence[str],
    warning: str = "",
    changed_settings: Sequence[DatabaseSettings] = (),
    plot_command: str = "",
) -> None:
    """Write report.html into the run directory.

    `plots` are `(name, SVG path)` pairs, and `facts` are extra `(label, value)` rows about the
    run. `command` reproduces the run. `warning` is a caveat about the whole report, or "".
    `plot_command` is the command that renders the plots, or "" if they have been rendered.
    """
    from markupsafe import Markup

    rows, faults = build_verdict_rows(outcomes), list_display_events(history)
    outages = describe_outages(history)
    verdict, css_class = summarize_verdicts(outcomes)
    page_heading = sanitize_line(format_heading(outcomes)) or (
        _describe_pass(outcomes) if css_class == "good" else verdict
    )
    template = create_jinja_env().get_template("report.html.j2")
    html = template.render(
        style=Markup(read_stylesheet()),
        title=sanitize_line(plan.title or plan.name),
        description=plan.description.strip(),
        headline=page_heading,
        summary=verdict if verdict != page_heading else "",
        tone=css_class,
        warning=sanitize_line(warning),
        seeded_bugs=[sanitize_line(line) for line in describe_seeded_bugs(plan, system, outcomes)],
        facts=[*facts, *_list_run_facts(plan, system, history)],
        command=command,
        case_views=build_case_view(case) if (case := find_only_case(plan, history)) else (),
        has_failure_report=(run_dir / FAILURE_REPORT_FILE).is_file(),
        anomalies=[
            {
                "title": a.title,
                "description": a.sentence,
                "operations": a.op_descriptions,
                "plot": _embed_svg(run_dir, a.plot_path, f"a{i}", a.sentence),
                "page": quote(a.page_path.relative_to(run_dir).as_posix()) if a.page_path else "",
                "messages": _embed_svg(
                    run_dir, a.messages_path, f"m{i}", "messages around the error"
                ),
            }
            for i, a in enumerate(anomalies)
        ],
        log_excerpts=[excerpt for outcome in outcomes.values() for excerpt in outcome.log_excerpts],
        checkers=rows,
        changed_settings=changed_settings,
        evidence=describe_evidence(collect_evidence(plan, history, outcomes)),
        faults=[_build_fault_row(event, outages) for event in faults[:MAX_FAULTS]],
        recovery_times=describe_recovery_times(outcomes),
        omitted_faults=max(len(faults) - MAX_FAULTS, 0),
        plots=[_embed_svg(run_dir, path, name, name) for name, path in plots],
        plot_command=plot_command,
        notes=[sanitize_line(note) for note in notes],
        files=_list_run_files(run_dir),
    )
    write_atomic(run_dir / "report.html", html)


def _embed_svg(run_dir: Path, svg_path: Path | None, id_prefix: str, alt_text: str) -> Any:
    """Return markup that embeds a small SVG, or links to a large one. Return "" if it is missing.

    The IDs in an embedded SVG get `id_prefix`, so that they are unique on the page.
    """
    from markupsafe import Markup, escape

    if svg_path is None or not svg_path.exists():
        return ""
    if svg_path.stat().st_size > MAX_INLINE_SVG_BYTES:
        link = quote(svg_path.relative_to(run_dir).as_posix())
        return Markup('<img src="{}" alt="{}">').format(link, alt_text)
    svg = svg_path.read_text(encoding="utf-8")
    svg = svg[svg.index("<svg") :]
    svg = re.sub(r"<style.*?</style>", "", svg, count=1, flags=re.DOTALL)
    svg = re.sub(r'(<svg\b[^>]*?) width="[^"]*" height="[^"]*"', r"\1", svg, count=1)
    svg = svg.replace("<svg", f'<svg role="img" aria-label="{escape(alt_text)}"', 1)
    return Markup(_SVG_ID_PATTERN.sub(rf"\g<1>{id_prefix}-", svg))


def describe_outages(history: History) -> dict[int, str]:
    """Describe how long clients went unserved when each fault started and ended.

    The result maps the time of each start or end, in nanoseconds, to the longest outage of each
    operation type, as in "write 712 ms, read 24 ms".
    """
    descriptions: dict[int, str] = {}
    for stall in find_fault_impacts(history, find_fault_intervals(history)):
        for time, outages in (
            (stall.fault.start, stall.at_start),
            (stall.fault.end, stall.at_end or {}),
        ):
            longest = sorted(outages.items(), key=lambda item: -item[1].length)[
                :MAX_OUTAGES_PER_FAULT
            ]
            descriptions[time] = sanitize_line(
                ", ".join(f"{f} {format_duration(o.length)}" for f, o in longest if o.length)
            )
    return descriptions


def describe_recovery_times(outcomes: Mapping[str, CheckOutcome]) -> list[str]:
    """Return a line for each type of fault that says how long it left clients unserved.

    The durations come from the `availability` check.
    """
    data = _to_builtins(outcomes["availability"].data) if "availability" in outcomes else {}
    outage_stats = data.get("without_ok") or {}
    return [
        _describe_recovery(sanitize_line(str(name)), metrics)
        for name, metrics in outage_stats.items()
    ]


def _describe_recovery(fault_name: str, metrics: Mapping[str, Any]) -> str:
    """Format how often a fault occurred, and the median and longest outage per operation type."""
    op_names = [
        field.removesuffix("_median_ns") for field in metrics if field.endswith("_median_ns")
    ]
    parts = [
        f"{sanitize_line(f)} {format_duration(metrics[f'{f}_median_ns'])}"
        + (
            f" (longest {format_duration(metrics[f'{f}_longest_ns'])})"
            if metrics["count"] > 1
            else ""
        )
        for f in sorted(op_names, key=lambda f: -metrics[f"{f}_median_ns"])[:MAX_OUTAGES_PER_FAULT]
    ]
    times = "once" if metrics["count"] == 1 else f"{metrics['count']} times"
    return f"{fault_name}, {times}: {', '.join(parts)}"


FAULT_STATE_LABELS = {"installed": "applied", "healed": "healed", "skipped": "skipped"}


def _build_fault_row(event: NemesisEvent, outages: Mapping[int, str]) -> dict[str, str]:
    """Return the cells of a nemesis event's row in the HTML report's table of faults.

    `outages` maps the times of events to descriptions of the outages that followed.
    """
    kind = find_fault_kind(event.f)
    is_start = kind is not None and event.f in kind.start_ops
    skipped_class = "bad" if is_start else ""  # A skipped end operation is harmless.
    css_class = {"installed": "good", "healed": "good", "skipped": skipped_class}.get(
        event.state, ""
    )
    state = FAULT_STATE_LABELS.get(event.state) or (
        "done" if event.completed_at is not None else "never completed"
    )
    if event.delay:
        state += f" ({event.lateness})"
    return {
        "time": format_time(event.invoked_at),
        "f": event.f,
        "color": get_fault_color(kind.name if kind else ""),
        "description": f"{event.description}, when {event.trigger}"
        if event.trigger
        else event.description,
        "state": f"{state}: {event.reason}" if event.reason else state,
        "tone": css_class,
        "evidence": format_evidence(event.evidence),
        "outage": outages.get(
            event.invoked_at if event.completed_at is None else event.completed_at, ""
        ),
    }


def _format_counter(name: str, value: Any) -> str:
    if name.endswith("_ms") and isinstance(value, int):
        return f"{name.removesuffix('_ms')} {format_duration(value * MS)}"
    return f"{name} {format_unquoted(value, 60)}"


def format_evidence(evidence: Mapping[str, Any]) -> str:
    """Format the measurements of a fault's effect on one line, including nested ones.

    >>> format_evidence({"dropped": 214, "moved_ms": 3443})
    'dropped 214, moved 3.443 s'
    """
    parts = []
    for name, value in evidence.items():
        if isinstance(value, Mapping):
            parts.append(f"{name}: {format_evidence(value)}" if value else str(name))
        else:
            parts.append(_format_counter(name, value))
    return sanitize_line(", ".join(parts))


def _list_run_facts(plan: Plan, system: SystemInfo, history: History) -> list[tuple[str, str]]:
    """Return `(label, value)` pairs of the plan's settings, for the top of the page."""
    size = "in containers" if plan.system.name == COMPOSE else pluralize(plan.nodes, "node")
    faults = ["step"] if plan.session and plan.session.cases else [it.name for it in plan.nemesis]
    return [
        ("plan", plan.name),
        ("system", f"{system.name}, {size}"),
        *([("hosts", format_hosts(plan.hosts))] if plan.hosts != "local" else []),
        ("workload", plan.workload.name),
        ("faults", ", ".join(dict.fromkeys(faults)) or "none"),
        ("operations", f"{len(history.calls):,}"),
        *count_observations(list_observations(history.ops)),
        ("run duration", format_duration(history.end_time)),
    ]


def _list_run_files(run_dir: Path) -> list[tuple[str, str]]:
    """Return `(name, relative link)` for each data file and log in the run directory."""
    names = ("history.jsonl", "history.edn", "results.json", "plan.yaml", "weaklink.log", MESSAGES)
    links = [(name, name) for name in names if (run_dir / name).exists()]
    for extension in ("log", "json", "jsonl"):
        paths = sorted(
            path.relative_to(run_dir).as_posix() for path in run_dir.glob(f"*/*.{extension}")
        )
        links += [(path, quote(path)) for path in paths]
    return links
