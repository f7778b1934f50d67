"""Write report.html, the one page of a run. It works offline; its script is in viewer/."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

from markupsafe import Markup
from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.text import join_truncated, pluralize, sanitize_line
from weaklink.harness.history.formatting import format_unquoted
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import to_json_data
from weaklink.harness.machine.installer.spec import format_packages
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.plan.schema import format_hosts
from weaklink.harness.recording.message_log import MESSAGES_FILE as MESSAGES
from weaklink.harness.recording.recording import RECORDING_FILE
from weaklink.harness.report.anomaly_files import ANOMALIES_DIR, ELEMENTS_PLOT, MAX_PLOTS
from weaklink.harness.report.extensions import ReportAdditions
from weaklink.harness.report.fault_bands import list_display_events, list_fault_bands
from weaklink.harness.report.finding_evidence import find_anomaly
from weaklink.harness.report.incidents.divergence import STATES_PLOT
from weaklink.harness.report.page.anomaly_panel import (
    AnomalyPanel,
    PageAnomaly,
    add_rule_steps,
    build_anomaly_panel,
    build_failure_panel,
)
from weaklink.harness.report.page.node_records import NodeRecords, load_node_records
from weaklink.harness.report.page.page_data import build_page_data, encode_page_data
from weaklink.harness.report.plots.descriptions import read_description
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.swimlanes import count_observations, index_calls, list_observations
from weaklink.harness.report.template_environment import create_jinja_env, read_stylesheet
from weaklink.harness.report.text.coverage_table import is_number_column, list_coverage_cells
from weaklink.harness.report.text.episode_overview import build_overview
from weaklink.harness.report.text.evidence import collect_evidence, describe_evidence
from weaklink.harness.report.text.failure_report import FailureReport, ShrinkSummary
from weaklink.harness.report.text.fault_table import (
    build_fault_row,
    describe_outages,
    describe_recovery_times,
)
from weaklink.harness.report.text.logged_errors import describe_other_errors
from weaklink.harness.report.text.markdown import remove_backticks
from weaklink.harness.report.text.performance import tabulate_performance
from weaklink.harness.report.text.verdicts import (
    build_verdict_rows,
    describe_pass,
    format_anomaly_title,
    format_heading,
    summarize_verdicts,
)
from weaklink.harness.report.text.warnings import describe_seeded_bugs
from weaklink.harness.results.atomic_files import write_atomic
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.headlines import describe_outcome
from weaklink.harness.results.outcomes import CheckOutcome, primary_failures
from weaklink.harness.results.repro_command import format_replay_command
from weaklink.harness.results.run_directory import REPORT_FILE, safe_read_bytes
from weaklink.nemesis.recorded.episodes import find_episodes

VIEWER_DIR = Path(__file__).with_name("viewer")
MAX_FAULTS = 300  # In the table of faults.
_SHRINK_MARKER = "<!--shrinking-->"  # On both sides of the link that `link_shrunk_run` sets.


def write_run_page(
    run: CheckedRun,
    additions: ReportAdditions,
    *,
    failure: FailureReport | None = None,
    plots: Sequence[tuple[str, Path]] = (),
    plot_command: str = "",
    render_errors: Sequence[str] = (),
) -> None:
    """Write report.html into the run directory.

    Args:
        run: The run.
        additions: What optional packages add to the page.
        failure: The failure report, if the run did not pass.
        plots: The `(title, SVG path)` of each plot.
        plot_command: The command that renders the plots of the whole run, if they were skipped.
        render_errors: A message for each file that could not be rendered.

    Raises:
        OSError: If the page cannot be written.
    """
    plan = run.plan
    history = run.history
    results = run.ranked_results
    outcomes = run.outcomes
    calls = index_calls(history)
    panels = _build_panels(history, calls, results, outcomes)
    verdict, tone = summarize_verdicts(outcomes)
    headline = format_heading(outcomes) or (describe_pass(outcomes) if tone == "good" else verdict)
    if failure and failure.error:
        headline = failure.summary
        tone = "unsure"
        error = PageAnomaly(sanitize_line(headline), history.end_time)
        panels.insert(0, AnomalyPanel(error, failure.details))
    elif run.accepted_reason and tone == "bad":
        headline = f"Accepted ({run.accepted_reason}): {headline}"
        tone = "accepted"

    notes = [*map(str, filter(None, [run.error, *run.notes])), *render_errors]
    fault_events = list_display_events(history)
    outages = describe_outages(history)
    evidence = collect_evidence(plan, history, outcomes)
    evidence_rows = describe_evidence(evidence)
    if evidence.coverage.rows:
        evidence_rows.pop("faults", None)  # The table has them.

    overview = build_overview(run.episode_table, run.directory)
    cell_suffix = f" ({sanitize_line(format_cell(run.cell))})" if run.cell else ""
    details = {
        "name": plan.name + cell_suffix,
        "title": sanitize_line(plan.title),
        "description": plan.description.strip(),
        "seed": plan.seed,
        "driver": str(run.system.driver),
        "plan": dump_plan(plan, compact=True, for_display=True),
        "summary": verdict,
        "failure": failure,
        "shrink_link": _format_shrink_link(run.directory, failure.shrinking if failure else None),
        "warning": sanitize_line("; ".join(run.warnings)),
        "seeded_bugs": list(map(sanitize_line, describe_seeded_bugs(plan, run.system, outcomes))),
        "facts": [
            (label, additions.facts.get(label, value)) for label, value in _list_run_facts(run)
        ],
        "directory": run.directory,
        "saved_as": quote(os.fsencode("/".join(run.directory.resolve().parts[-2:]))),
        "command": run.command,
        "replay_command": format_replay_command(run.directory),
        "episodes": overview if overview.rows else None,
        "finding_addresses": _list_finding_addresses(run),
        "tabs": additions.tabs,
        "explanations": additions.explanations,
        "log_excerpts": [item for outcome in outcomes.values() for item in outcome.log_excerpts],
        "checks": build_verdict_rows(outcomes),
        "changed_settings": run.changed_settings,
        "evidence": evidence_rows,
        "coverage": list_coverage_cells(evidence.coverage),
        "is_number_column": is_number_column,
        "performance": tabulate_performance(run.performance),
        "faults": [build_fault_row(event, outages) for event in fault_events[:MAX_FAULTS]],
        "omitted_faults": max(len(fault_events) - MAX_FAULTS, 0),
        "recovery_times": describe_recovery_times(outcomes),
        "plot_command": plot_command,
        "recording_hint": run.recording_hint,
        "notes": list(map(sanitize_line, notes)),
        "logged_errors": describe_other_errors(run.logged_errors, run.episode_table, run.directory),
        "files": _list_run_files(run.directory),
    }

    first_proof = ProofView(run.anomalies[0], history) if run.anomalies else None
    records = load_node_records(run.directory, calls, first_proof)
    if records.recording.diagram and panels:
        panels[0] = add_rule_steps(panels[0], records.recording)
    name = (plan.title or plan.name) + cell_suffix
    heading = _Heading(name, sanitize_line(headline), tone)
    _write_page(run.directory, heading, history, calls, results, panels, records, plots, details)


def write_history_page(
    directory: Path,
    history: History,
    results: Mapping[str, CheckResult],
    plots: Sequence[tuple[str, Path]],
) -> None:
    """Write report.html for an imported history, which has no plan, logs or messages.

    Args:
        directory: Where to write the page. Its name is shown as that of the history.
        history: The history.
        results: Each checker's result, by name. At least one must have an anomaly.
        plots: The `(title, SVG path)` of each plot within `directory`.

    Raises:
        OSError: If the page cannot be written.
    """
    calls = index_calls(history)
    panels = _build_panels(history, calls, results, {})
    statements = [result.data.get("statement") for result in results.values()]
    name = ": ".join([directory.name, *filter(None, statements)])
    heading = _Heading(name, panels[0].anomaly.title, "bad")
    _write_page(directory, heading, history, calls, results, panels, NodeRecords(), plots, None)


def link_shrunk_run(run_dir: Path, summary: ShrinkSummary) -> None:
    """Link an existing page to the shrunk run, or a shrunk run's page to the original.

    Rendering the page again would mean checking the whole history again.

    Raises:
        UserError: If the page cannot be read.
        OSError: If it cannot be written.
    """
    path = run_dir / REPORT_FILE
    if not path.exists():
        return
    parts = safe_read_bytes(path).decode(errors="replace").split(_SHRINK_MARKER)
    if len(parts) == 3:
        write_atomic(path, f"{parts[0]}{_format_shrink_link(run_dir, summary)}{parts[2]}")


def _format_shrink_link(run_dir: Path, summary: ShrinkSummary | None) -> Markup:
    marker = Markup(_SHRINK_MARKER)
    if summary is None:
        return marker + marker
    if summary.original_run == run_dir.resolve().name:
        other_run = summary.shrunk_run
        text = "A smaller plan fails too"
    else:
        other_run = summary.original_run
        text = "The run before shrinking"
    link = Markup('<a href="../{}/{}">{}</a>').format(quote(other_run), REPORT_FILE, text)
    return marker + link + marker


class _Heading(Struct, frozen=True):
    name: str
    text: str
    tone: str


def _build_panels(
    history: History,
    calls: Mapping[int, Call],
    results: Mapping[str, CheckResult],
    outcomes: Mapping[str, CheckOutcome],
) -> list[AnomalyPanel]:
    """Describe the anomalies that have a plot, and each other violation or unexpected verdict."""
    panels = []
    for name, anomaly in _list_panel_subjects(results, outcomes):
        if anomaly:
            title = format_anomaly_title(name, anomaly)
            panels.append(build_anomaly_panel(title, anomaly, calls, history))
        else:
            title = describe_outcome(name, outcomes[name])
            panels.append(build_failure_panel(title, results[name], history, outcomes[name].remedy))
    return panels


def _list_panel_subjects(
    results: Mapping[str, CheckResult], outcomes: Mapping[str, CheckOutcome]
) -> Iterator[tuple[str, Anomaly | None]]:
    """Yield the check of each panel, and its anomaly if it has one."""
    failures = primary_failures(outcomes)
    remaining = MAX_PLOTS
    for name, result in results.items():
        is_invalid = result.verdict == Verdict.INVALID
        if is_invalid and result.anomalies:
            for anomaly in result.anomalies[:remaining]:
                yield name, anomaly
                remaining -= 1
        elif name in failures or (is_invalid and name in outcomes):
            yield name, None


def _list_finding_addresses(run: CheckedRun) -> dict[int, str]:
    """Return the address of the panel of each of the run's own findings, by its number."""
    if run.error:  # Its panel comes first, and shifts the others.
        return {}
    subjects = list(_list_panel_subjects(run.ranked_results, run.outcomes))
    addresses = {}
    for number, finding in enumerate(run.episode_table.findings, 1):
        if finding in run.own_findings and finding.check in run.results:
            subject = finding.check, find_anomaly(finding, run.results[finding.check])
            if subject in subjects:
                addresses[number] = f"#tab=timeline&anomaly={subjects.index(subject) + 1}"
    return addresses


def _write_page(
    directory: Path,
    heading: _Heading,
    history: History,
    calls: Mapping[int, Call],
    results: Mapping[str, CheckResult],
    panels: Sequence[AnomalyPanel],
    records: NodeRecords,
    plots: Sequence[tuple[str, Path]],
    run: Mapping[str, Any] | None,
) -> None:
    page_anomalies = [
        replace(panel.anomaly, title=remove_backticks(panel.anomaly.title)) for panel in panels
    ]
    faults = list_fault_bands(history)
    data = build_page_data(history, calls, faults, page_anomalies, records)
    anomalies = [anomaly for result in results.values() for anomaly in result.anomalies]
    environment = create_jinja_env()
    html = environment.get_template("report.html.j2").render(
        style=Markup(read_stylesheet() + _read_viewer_files("*.css")),
        script=Markup(_read_viewer_files("*.js")),
        data=Markup(encode_page_data(data)),
        heading=heading,
        panels=panels,
        further_anomalies=anomalies[MAX_PLOTS:],
        unexplained=list(_describe_unexplained(results)),
        omissions=data.notes,
        has_recording=(directory / RECORDING_FILE).exists(),
        plots=[
            (title, quote(path.relative_to(directory).as_posix()), read_description(path))
            for title, path in plots
        ],
        has_picture=bool(plots) and plots[0][1].parent.name == ANOMALIES_DIR,
        # The timeline shows an anomaly's operations, but not what each replica holds.
        opens_on_charts=bool(plots) and plots[0][1].stem in (ELEMENTS_PLOT, STATES_PLOT),
        run=run,
    )
    write_atomic(directory / REPORT_FILE, html)
    if (directory / ANOMALIES_DIR).is_dir():
        redirect = environment.get_template("redirect.html.j2")
        html = redirect.render(style=Markup(read_stylesheet()), target=f"../{REPORT_FILE}")
        write_atomic(directory / ANOMALIES_DIR / "index.html", html)


def _describe_unexplained(results: Mapping[str, CheckResult]) -> Iterator[str]:
    """Yield a sentence for the violations that the checks counted, but the page has no proof of."""
    anomaly_count = sum(len(result.anomalies) for result in results.values())
    if anomaly_count > MAX_PLOTS:
        yield f"The tab Charts lists {anomaly_count - MAX_PLOTS:,} more."
    for name, result in results.items():
        if not result.anomalies:
            continue
        explained = [to_json_data(anomaly.key) for anomaly in result.anomalies]
        keys = [key for key in result.data.get("invalid_keys", ()) if key not in explained]
        if keys:
            count = pluralize(len(keys), "more key")
            listed = join_truncated(map(format_unquoted, keys), MAX_PLOTS)
            yield f"No proof is shown for {count} on which `{name}` fails: {listed}."


def _read_viewer_files(pattern: str) -> str:
    """Concatenate the viewer's files, because a page at a file:// address cannot import modules."""
    return "\n".join(path.read_text(encoding="utf-8") for path in sorted(VIEWER_DIR.glob(pattern)))


def _list_run_facts(run: CheckedRun) -> list[tuple[str, str]]:
    """Return `(label, value)` pairs of the plan's settings, for the top of the page."""
    plan = run.plan
    history = run.history
    faults = [fault.name for fault in plan.nemesis]
    return [
        ("plan", plan.name),
        ("system", f"{run.system.name}, {run.system.size_description}"),
        *([("versions", format_packages(run.packages))] if run.packages else []),
        *([("build", str(run.build))] if run.build else []),
        *([("hosts", format_hosts(plan.hosts))] if plan.hosts != "local" else []),
        ("workload", plan.workload.name),
        ("faults", ", ".join(dict.fromkeys(faults)) or "none"),
        *([("visits", f"{len(find_episodes(history)):,}")] if plan.has_episodes else []),
        ("operations", f"{len(history.calls):,}"),
        *count_observations(list_observations(history.ops)),
        ("run duration", format_duration(history.end_time)),
        ("took", f"{run.duration_s:.1f} s"),
    ]


def _list_run_files(run_dir: Path) -> list[tuple[str, str]]:
    """Return `(name, relative link)` for each data file and log in the run directory."""
    names = (
        "history.jsonl",
        "history.edn",
        "results.json",
        "plan.yaml",
        "weaklink.log",
        MESSAGES,
        RECORDING_FILE,
    )
    links = [(name, name) for name in names if (run_dir / name).exists()]
    for extension in ("log", "json", "jsonl"):
        paths = sorted(
            path.relative_to(run_dir).as_posix() for path in run_dir.glob(f"*/*.{extension}")
        )
        links += [(path, quote(path)) for path in paths]
    return links
