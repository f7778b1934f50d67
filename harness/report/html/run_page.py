"""report.html: one page that says what came out and shows it, from disk, without a network."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.analysis.fault_intervals import NemesisEvent
from weaklink.harness.analysis.outages import find_fault_impacts
from weaklink.harness.base.durations import MS, format_duration
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.nemesis import find_fault_kind
from weaklink.harness.contracts.workload import SystemInfo
from weaklink.harness.history.formatting import (
    format_time,
    format_unquoted,
    pluralize,
    sanitize_line,
    strip_control_chars,
)
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan, format_hosts
from weaklink.harness.report.plots.palette import get_fault_color
from weaklink.harness.report.plots.panels import list_display_events, list_fault_bands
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
    CheckOutcome,
    describe_check,
    describe_outcome,
    format_headline,
)

if TYPE_CHECKING:
    from jinja2 import Environment

TEMPLATES_DIR = Path(__file__).parents[1] / "templates"
MAX_INLINE_SVG_BYTES = 1_500_000  # bytes of one SVG; a bigger one is linked
MAX_FAULTS = 300
MAX_OUTAGES_PER_FAULT = 4  # kinds of operation, in a fault's row
# Checkers that judge the run itself; the headline is about the others, unless these go wrong.
AUXILIARY_CHECKS = (
    "stats",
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
    ("linearizable", Verdict.UNKNOWN): "not known whether it is linearizable",
    ("zookeeper", Verdict.VALID): "all that ZooKeeper promises",
    ("zookeeper", Verdict.INVALID): "less than ZooKeeper promises",
    ("zookeeper", Verdict.UNKNOWN): "not known whether all that ZooKeeper promises",
}
ALL_PASSED_MESSAGE = "All checks passed"
_SVG_ID_PATTERN = re.compile(r'(\bid="|href="#|url\(#)')


class VerdictRow(Struct, frozen=True):
    """One checker's row: `css_class` is good, bad or unsure."""

    name: str
    verdict: Verdict
    expected: Verdict
    message: str
    data: Any
    is_property: bool = False

    @property
    def css_class(self) -> str:
        """good: as the plan expects; unsure: unknown; bad: neither."""
        if self.verdict == Verdict.UNKNOWN:
            return "unsure"
        return "good" if self.verdict == self.expected else "bad"


class RenderedAnomaly(Struct, frozen=True):
    """An anomaly on the page; `plot_path` is its SVG, `page_path` its own page and `messages_path` the SVG of the
    messages around it, if they could be drawn. `op_descriptions` are its operations in words."""

    title: str
    sentence: str
    plot_path: Path | None
    page_path: Path | None = None
    messages_path: Path | None = None
    op_descriptions: tuple[str, ...] = ()


def build_verdict_rows(outcomes: Mapping[str, CheckOutcome]) -> list[VerdictRow]:
    """The rows of the table: a broken invariant, the workload's own checkers, then the worst."""
    rows = []
    for name, outcome in outcomes.items():
        message = explain_outcome(
            replace(outcome, cause=sanitize_line(outcome.cause or "")), outcomes
        )
        data = humanize_metrics(_to_builtins(outcome.data))
        rows.append(
            VerdictRow(name, outcome.verdict, outcome.expected, message, data, outcome.is_property)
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
    """A checker's figures in terms of JSON, what that does not know as its text."""
    return msgspec.to_builtins(data, enc_hook=str)


def describe_verdict(check_name: str, verdict: Verdict, *, is_property: bool = False) -> str:
    """A verdict without what was expected: "not linearizable", 'the check "lost" failed'."""
    predicate = {Verdict.VALID: "passed", Verdict.INVALID: "failed"}.get(verdict, "gave no verdict")
    if is_property:
        predicate = {Verdict.VALID: "holds", Verdict.INVALID: "is broken"}.get(
            verdict, "could not be judged"
        )
    check = describe_check(check_name, is_property=is_property)
    return _VERDICT_PHRASES.get((check_name, verdict), f"{check} {predicate}")


def describe_verdict_row(row: VerdictRow) -> str:
    """One verdict in words: "not linearizable, as the plan expects"; where the check says which
    model held, that: "not linearizable, but all that ZooKeeper promises"."""
    if row.name == INVARIANTS_CHECK and row.verdict == Verdict.INVALID:
        text = "an invariant is broken"
    else:
        default_text = describe_verdict(row.name, row.verdict, is_property=row.is_property)
        text = row.data.get("statement") or default_text
    if row.expected == Verdict.VALID or row.css_class == "unsure":
        return text
    return f"{text}, {'as the plan expects' if row.css_class == 'good' else 'but was expected to fail'}"


def format_heading(outcomes: Mapping[str, CheckOutcome]) -> str:
    """What went wrong in one sentence, also where the plan expects it; "" where nothing did."""
    violations = (
        describe_outcome(name, outcome)
        for name, outcome in outcomes.items()
        if outcome.verdict == Verdict.INVALID
    )
    return format_headline(outcomes) or next((f"As expected: {text}" for text in violations), "")


def summarize_verdicts(outcomes: Mapping[str, CheckOutcome]) -> tuple[str, str]:
    """The verdicts of the run in one line, and the tone of that line."""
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
        shown = [rows[0], *shown]  # expected, and still what the run ended with
    parts = [
        f"{describe_verdict_row(r)} until then"
        if stopped and r.verdict == Verdict.VALID
        else describe_verdict_row(r)
        for r in shown
    ]
    text = "; ".join(parts) or ALL_PASSED_MESSAGE
    css_classes = {row.css_class for row in rows}
    return text[:1].upper() + text[1:], "bad" if "bad" in css_classes else max(css_classes)


def create_jinja_env() -> Environment:
    """The templates of this room; everything is escaped, and of a text only what a reader sees is
    shown, unless it is our own SVG."""
    from jinja2 import Environment, FileSystemLoader

    env = Environment(
        loader=FileSystemLoader(TEMPLATES_DIR),
        autoescape=True,
        trim_blocks=True,
        lstrip_blocks=True,
        finalize=lambda value: strip_control_chars(value) if type(value) is str else value,
    )
    env.filters["figure"] = format_metric
    env.filters["grid"] = tabulate_records
    return env


def read_stylesheet() -> str:
    """The style sheet, to be put into a page as it is."""
    return (TEMPLATES_DIR / "style.css").read_text(encoding="utf-8")


def format_metric(value: Any) -> str:
    """A figure in a table: four digits of a fraction, commas in a large number."""
    if isinstance(value, bool) or value is None:
        return {True: "yes", False: "no", None: "–"}[value]
    if isinstance(value, int):
        return f"{value:,}"
    if isinstance(value, float):
        return f"{value:,.4g}" if abs(value) < 10_000 else f"{value:,.0f}"
    return sanitize_line(str(value))


def humanize_metrics(data: Any) -> Any:
    """A checker's figures for a reader: names without underscores, times as durations.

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
    """Records with the same fields as rows under one heading; empty for anything else.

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
) -> None:
    """Write report.html into the run's folder."""
    from markupsafe import Markup

    rows, faults = build_verdict_rows(outcomes), list_display_events(history)
    outages = describe_outages(history)
    verdict, css_class = summarize_verdicts(outcomes)
    page_heading = sanitize_line(format_heading(outcomes)) or (
        ALL_PASSED_MESSAGE if css_class == "good" else verdict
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
        planted=[sanitize_line(line) for line in describe_seeded_bugs(plan, system, outcomes)],
        facts=[*facts, *_list_run_facts(plan, system, history)],
        command=command,
        has_brief=(run_dir / FAILURE_REPORT_FILE).is_file(),
        anomalies=[
            {
                "title": a.title,
                "sentence": a.sentence,
                "core": a.op_descriptions,
                "picture": _embed_svg(run_dir, a.plot_path, f"a{i}", a.sentence),
                "page": quote(a.page_path.relative_to(run_dir).as_posix()) if a.page_path else "",
                "messages": _embed_svg(
                    run_dir, a.messages_path, f"m{i}", "messages around the error"
                ),
            }
            for i, a in enumerate(anomalies)
        ],
        quotes=[page_heading for outcome in outcomes.values() for page_heading in outcome.quotes],
        checkers=rows,
        faults=[_build_fault_row(event, outages) for event in faults[:MAX_FAULTS]],
        recovered=describe_recovery_times(outcomes),
        faults_left_out=max(len(faults) - MAX_FAULTS, 0),
        figures=[_embed_svg(run_dir, path, name, name) for name, path in plots],
        notes=[sanitize_line(note) for note in notes],
        files=_list_run_files(run_dir),
    )
    write_atomic(run_dir / "report.html", html)


def _embed_svg(run_dir: Path, svg_path: Path | None, id_prefix: str, alt_text: str) -> Any:
    """The SVG itself where it is small, else a link to it; its ids made its own on the page."""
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
    """For the time of each fault's start and end, in words, the longest that each f was without an
    ok around it, the longest first: "write 712 ms, read 24 ms"."""
    descriptions: dict[int, str] = {}
    for stall in find_fault_impacts(history, list_fault_bands(history)):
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
    """What the check `availability` found, a sentence for each kind of fault and target."""
    data = _to_builtins(outcomes["availability"].data) if "availability" in outcomes else {}
    outage_stats = data.get("without_ok") or {}
    return [
        _describe_recovery(sanitize_line(str(name)), metrics)
        for name, metrics in outage_stats.items()
    ]


def _describe_recovery(fault_name: str, metrics: Mapping[str, Any]) -> str:
    op_names = [
        field.removesuffix("_median_ns") for field in metrics if field.endswith("_median_ns")
    ]
    parts = [
        f"{sanitize_line(f)} {format_duration(metrics[f'{f}_median_ns'])}"
        + (
            f" (longest {format_duration(metrics[f'{f}_longest_ns'])})"
            if metrics["times"] > 1
            else ""
        )
        for f in sorted(op_names, key=lambda f: -metrics[f"{f}_median_ns"])[:MAX_OUTAGES_PER_FAULT]
    ]
    times = "once" if metrics["times"] == 1 else f"{metrics['times']} times"
    return f"{fault_name}, {times}: {', '.join(parts)}"


FAULT_STATE_LABELS = {"installed": "began", "healed": "undone", "skipped": "did not happen"}


def _build_fault_row(event: NemesisEvent, outages: Mapping[int, str]) -> dict[str, str]:
    kind = find_fault_kind(event.f)
    is_start = kind is not None and event.f in kind.start_ops
    skipped_class = "bad" if is_start else ""  # an end op with nothing to end is no harm
    css_class = {"installed": "good", "healed": "good", "skipped": skipped_class}.get(
        event.state, ""
    )
    state = FAULT_STATE_LABELS.get(event.state) or (
        "done" if event.completed_at is not None else "never came back"
    )
    return {
        "time": format_time(event.invoked_at),
        "f": event.f,
        "colour": get_fault_color(kind.name if kind else ""),
        "shape": f"{event.description}, when {event.trigger}"
        if event.trigger
        else event.description,
        "state": f"{state}: {event.reason}" if event.reason else state,
        "tone": css_class,
        "proof": format_evidence(event.evidence),
        "waits": outages.get(
            event.invoked_at if event.completed_at is None else event.completed_at, ""
        ),
    }


def _format_counter(name: str, value: Any) -> str:
    """A count in words; a time ("moved_ms") as people write it: "moved 3.443 s"."""
    if name.endswith("_ms") and isinstance(value, int):
        return f"{name.removesuffix('_ms')} {format_duration(value * MS)}"
    return f"{name} {format_unquoted(value, 60)}"


def format_evidence(evidence: Mapping[str, Any]) -> str:
    """A proof in words: "dropped 214, delayed 3"; nested ones by what they belong to.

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
    """The plan's settings, for the top of the page."""
    return [
        ("plan", plan.name),
        ("system", f"{system.name}, {pluralize(plan.nodes, 'node')}"),
        *([("hosts", format_hosts(plan.hosts))] if plan.hosts != "local" else []),
        ("workload", plan.workload.name),
        ("faults", ", ".join(dict.fromkeys(n.name for n in plan.nemesis)) or "none"),
        ("operations", f"{len(history.calls):,}"),
        *count_observations(list_observations(history.ops)),
        ("time in the run", format_duration(history.end_time)),
    ]


def _list_run_files(run_dir: Path) -> list[tuple[str, str]]:
    """The files beside the page, as names and relative links."""
    names = ("history.jsonl", "history.edn", "results.json", "plan.yaml", "weaklink.log", MESSAGES)
    links = [(name, name) for name in names if (run_dir / name).exists()]
    for extension in ("log", "json", "jsonl"):
        paths = sorted(
            path.relative_to(run_dir).as_posix() for path in run_dir.glob(f"*/*.{extension}")
        )
        links += [(path, quote(path)) for path in paths]
    return links
