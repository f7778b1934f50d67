"""Format the terminal summary of a run: its status, verdicts, files and reproduction command."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from enum import Enum, auto
from pathlib import Path
from textwrap import wrap

from msgspec.structs import replace

from weaklink.checker.interface import Verdict, format_log_excerpts
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import GapCode
from weaklink.checker.proof.symptoms import is_missing_failover
from weaklink.harness.analysis.antithesis_assertions import (
    AssertionCoverage,
    find_uncovered_assertions,
    merge_coverage,
)
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.exit_codes import EXIT_OK, combine_exit_codes
from weaklink.harness.base.log import is_quiet, is_verbose
from weaklink.harness.base.run_notes import merge_node_notes
from weaklink.harness.base.text import pluralize, sanitize_line, strip_control_chars
from weaklink.harness.build.describe.plan_info import describe_system
from weaklink.harness.cli.layout import (
    STATUS_COLORS,
    TEXT_WIDTH,
    format_block,
    format_exit_counts,
    format_field_lines,
    format_fields,
    format_rows,
    format_status_line,
    print_status_line,
)
from weaklink.harness.cli.terminal import echo
from weaklink.harness.machine.installer.spec import format_packages
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.plan.schema import Plan, format_hosts
from weaklink.harness.report.text.coverage_table import format_coverage
from weaklink.harness.report.text.episode_table import (
    describe_episodes,
    describe_finding,
    describe_totals,
    format_table,
)
from weaklink.harness.report.text.evidence import describe_evidence, describe_gap_counts
from weaklink.harness.report.text.logged_errors import describe_errors_before, describe_other_errors
from weaklink.harness.report.text.performance import (
    describe_long_startup,
    describe_slowdown,
    summarize_performance,
)
from weaklink.harness.report.text.verdicts import AUXILIARY_CHECKS
from weaklink.harness.report.text.warnings import (
    describe_seeded_bugs,
    explain_outcome,
    has_invariant_violation,
    is_unknown_from_early_stop,
    order_failures_first,
)
from weaklink.harness.results.episode_table import EpisodeTable
from weaklink.harness.results.error_findings import find_crash_cause
from weaklink.harness.results.headlines import append_cause, capitalize_sentence
from weaklink.harness.results.logged_errors import LoggedError
from weaklink.harness.results.outcomes import (
    EVIDENCE_CHECK,
    CheckOutcome,
    omit_early_end,
    select_new_failures,
)
from weaklink.harness.results.replay_result import ReplayStatus
from weaklink.harness.results.repro_command import (
    format_pack_command,
    format_replay_command,
    format_report_command,
)
from weaklink.harness.results.run_directory import (
    BUNDLE_FILE,
    FAILURE_REPORT_FILE,
    GUEST_RECORDING_FILE,
    find_first_plot,
)
from weaklink.harness.results.run_evidence import RunEvidence
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.saved_table import get_runs_directory

# The statement of the ZooKeeper checker already names these models, in other words.
_MODELS_IN_STATEMENT = frozenset({"linearizable", "zookeeper", "sequential", "unknown", "none"})
MAX_ASSERTIONS_SHOWN = 10
# The rows of evidence that a summary has without -v. A violation counts however little was tested.
_ROWS_OF_VIOLATION = ("faults", "warning", "not checked")
_ROWS_OF_NO_RESULT = (
    *_ROWS_OF_VIOLATION,
    "operations",
    "errors",
    "coverage",
    "excluded",
    "disabled",
)
_ROWS_OF_PASS = (*_ROWS_OF_NO_RESULT, "properties", "checks", "recovery", "outage")


class Printed(Enum):
    """The part of a summary that was printed while the test ran."""

    NOTHING = auto()
    STATUS_LINE = auto()
    TABLE = auto()


def format_run_summary(
    outcome: RunResult,
    plan: Plan,
    extra_fields: Mapping[str, str] = {},
    printed: Printed = Printed.NOTHING,
) -> str:
    """Format the summary of a run. It starts with the status and ends with `Reproduce:`.

    If a plan runs several times, each passing run without notes or warnings takes only one line.

    Args:
        outcome: The result of the run.
        plan: The plan that was run.
        extra_fields: More lines to print with the run's files, by label.
        printed: If this is the table of episodes, the summary omits it.
    """
    heading = _format_run_heading(outcome, plan)
    evidence = outcome.evidence
    has_remarks = outcome.notes or evidence.warnings or evidence.gaps or extra_fields
    if plan.test_count > 1 and outcome.exit_code == EXIT_OK and not has_remarks:
        settings = sanitize_line(", ".join(check.setting for check in evidence.disabled))
        parts = (
            heading,
            "expected anomaly" if outcome.has_anomaly else "",
            f"disabled: {settings}" if settings else "",
            str(outcome.directory or ""),
        )
        return "  ".join(filter(None, parts))

    table = outcome.episode_table
    has_findings = bool(table.findings)
    body = []
    if table.rows and printed is not Printed.TABLE:
        body += [*format_table(table), ""]
    if has_findings:
        body += format_findings(table, outcome.directory.parent if outcome.directory else None)
    if has_findings and not is_verbose() and _is_explained_by_findings(outcome):
        body += format_rows(_select_caveats(outcome))
    else:
        body += format_checks(outcome.results, evidence, outcome.nearby_faults)
    body += format_other_errors(outcome.logged_errors, table, outcome.directory)
    if outcome.error:
        body += _format_error(outcome.error, plan, has_verdicts=bool(outcome.results))
    system = describe_system(plan, outcome.driver)
    body += describe_seeded_bugs(plan, system, outcome.results)
    notes = outcome.notes if is_verbose() else merge_node_notes(outcome.notes)
    body += [f"Note: {note}" for note in notes]
    replay = ""
    if outcome.replay and (is_verbose() or outcome.replay.status != ReplayStatus.IDENTICAL):
        replay = str(outcome.replay)
    is_notable = outcome.exit_code != EXIT_OK or outcome.has_anomaly
    fields = {
        "Versions": format_packages(outcome.packages),
        **_list_files(outcome.directory),
        **({"Graph": ""} if has_findings else {}),  # Each finding has its own.
        "Replay": replay,
        **(list_guest_commands(outcome.directory, outcome.reproduce) if is_notable else {}),
        **extra_fields,
        "Reproduce": outcome.reproduce,
    }
    separator = [""] if body and body[-1] else []
    return format_block(heading, [*body, *separator, *format_fields(fields)])


def format_findings(table: EpisodeTable, runs_dir: Path | None) -> list[str]:
    """Format a numbered paragraph for each finding of a test, whose runs are in `runs_dir`."""
    lines = [""]
    for number, finding in enumerate(table.findings, 1):
        graph = ""
        if runs_dir and finding.graph:
            graph = str(runs_dir / finding.run / finding.graph)
        fields = {"Seen in": describe_episodes(finding), "Graph": graph, "Again": finding.command}
        texts = [*finding.details, *wrap(finding.remedy, TEXT_WIDTH)]
        logged = format_field_lines("Logged", describe_errors_before(finding, runs_dir))
        details = [*map(strip_control_chars, texts), *logged, *format_fields(fields)]
        lines.append(f"{number}. {capitalize_sentence(describe_finding(finding))}")
        lines += [f"   {line}" for line in details]
        lines.append("")
    return lines


def format_other_errors(
    errors: Sequence[LoggedError], table: EpisodeTable, run_dir: Path | None
) -> list[str]:
    """Format the errors in the logs of a test that none of its findings shows."""
    runs_dir = get_runs_directory(run_dir) if run_dir else None
    lines = describe_other_errors(errors, table, run_dir, runs_dir)
    if lines and table.findings:
        return ["Other errors in the logs:", *(f"  {line}" for line in lines)]
    return format_field_lines("Logged", lines)


def _is_explained_by_findings(outcome: RunResult) -> bool:
    """Return whether the findings of a test give every reason for its status."""
    if not outcome.episode_table.rows:  # Only the checks say why no episode ran.
        return False
    if any(finding.verdict == Verdict.INVALID for finding in outcome.episode_table.findings):
        return True
    checks = select_new_failures(omit_early_end(outcome.results)).values()
    return all(is_missing_failover(finding) for check in checks for finding in check.findings)


def _select_caveats(outcome: RunResult) -> dict[str, list[str]]:
    """Return what a test with findings did not cover. Its table says where its main run ended."""
    evidence = outcome.evidence
    gaps = tuple(gap for gap in evidence.gaps if gap.code == GapCode.EPISODE_UNAVAILABLE)
    rows = describe_evidence(replace(evidence, gaps=gaps), brief=True)
    return {label: rows[label] for label in ("not checked", "excluded") if label in rows}


def _format_run_heading(outcome: RunResult, plan: Plan) -> str:
    details = [str(outcome.driver)]
    if outcome.cell:
        details.insert(0, format_cell(outcome.cell))
    if plan.hosts != "local":
        details.append(f"hosts {format_hosts(plan.hosts)}")
    details.append(f"seed {outcome.seed}")
    table = outcome.episode_table
    if table.rows:
        details.append(describe_totals(table))
    if outcome.results:
        details.append(pluralize(table.ops or outcome.ops, "operation"))
    details.append(f"{table.duration_s or outcome.duration_s:.1f} s")
    return format_status_line(outcome.exit_code, outcome.plan, details)


def _format_error(error: ErrorInfo, plan: Plan, *, has_verdicts: bool) -> list[str]:
    """Format the error that ended a run, with a debugging hint if no check reached a verdict."""
    lines = _split_message(str(error), find_crash_cause(error.fields))
    lines[0] += f" [{error.code}]"
    if error.code == ErrorCode.DEPENDENCY_MISSING:
        if "command" in plan.system.options and plan.description:  # It may name the package.
            lines += wrap(f"About this plan: {sanitize_line(plan.description)}", TEXT_WIDTH)
        return lines
    if has_verdicts:
        return lines
    is_worker_lost = error.code in (ErrorCode.WORKER_TIMEOUT, ErrorCode.WORKER_CRASHED)
    flags = "--jobs 1 -v" if is_worker_lost else "-v"
    return [*lines, f"No verdict was reached. To investigate, run the same seed with {flags}."]


def _split_message(message: str, crash_cause: str) -> list[str]:
    """Split a check's message into lines that are safe to print on a terminal."""
    first, *rest = strip_control_chars(message).strip().split("\n")
    lines = [sanitize_line(first)]
    if crash_cause:
        clause, _, remainder = lines[0].partition("; ")
        lines = [sanitize_line(append_cause(clause, crash_cause)), remainder]
    return [line.rstrip() for line in (*lines, *rest) if line.strip()] or [""]


def format_checks(
    results: Mapping[str, CheckOutcome],
    evidence: RunEvidence | None = None,
    nearby_faults: Sequence[str] = (),
) -> list[str]:
    """Format a table of the checks with their verdicts and reasons, followed by the evidence.

    Auxiliary checks that are valid as expected, and have nothing to report, are omitted. Without
    -v, so is the evidence that the run's status does not depend on.

    Args:
        results: The outcome of each check, by name.
        evidence: What the run exercised.
        nearby_faults: A timeline of the violation. Without -v, it replaces the list of all faults.
    """
    repeated = _find_repeated_unknowns(results)
    listed = {name: check for name, check in results.items() if name not in repeated}
    rows = {
        sanitize_line(name): _describe_check(name, check, results)
        for name, check in order_failures_first(results).items()
        if name not in repeated and _is_worth_listing(name, check)
    }
    if evidence is not None:
        for label, lines in _select_evidence(listed, evidence, nearby_faults).items():
            rows.setdefault(label, []).extend(lines)  # A check may have the same name.
    return format_rows(rows)


def _select_evidence(
    results: Mapping[str, CheckOutcome], evidence: RunEvidence, nearby_faults: Sequence[str]
) -> dict[str, list[str]]:
    """Return the lines of evidence for a summary, by label."""
    shown = [finding for check in results.values() for finding in check.findings]
    gaps = tuple(gap for gap in evidence.gaps if gap.to_finding() not in shown)
    rows = describe_evidence(replace(evidence, gaps=gaps), brief=True)
    labels = _choose_brief_rows(results)
    shows_coverage = is_verbose() or ("coverage" in labels and not nearby_faults)
    if evidence.coverage.has_episodes and not is_verbose():  # They have a table of their own.
        shows_coverage = False
        rows.pop("faults", None)
    if evidence.coverage.rows and shows_coverage:
        rows = _replace_fault_list(rows, format_coverage(evidence.coverage))
    if is_verbose():
        if nearby_faults:
            rows = {"timeline": list(nearby_faults), **rows}
    else:
        rows = {label: lines for label, lines in rows.items() if label in labels}
        if nearby_faults:
            rows["faults"] = list(nearby_faults)

    performance = evidence.performance
    if performance.phases and (is_verbose() or "limits" in results):
        rows.pop("operations", None)
        rows = {"operations": summarize_performance(performance, evidence.operations), **rows}
    elif "operations" in labels and (slowdown := describe_slowdown(performance)):
        rows["latency"] = [slowdown]
    if "operations" in rows and (startup := describe_long_startup(performance)):
        rows["operations"].append(startup)
    return rows


def _replace_fault_list(rows: Mapping[str, list[str]], table: list[str]) -> dict[str, list[str]]:
    """Return `rows` with the table of coverage in the place of the faults, which it includes."""
    return dict(
        ("coverage", table) if label == "faults" else (label, lines)
        for label, lines in rows.items()
    )


def _choose_brief_rows(results: Mapping[str, CheckOutcome]) -> Sequence[str]:
    unexpected = {check.verdict for check in results.values() if check.exit_code != EXIT_OK}
    if Verdict.INVALID in unexpected:
        return _ROWS_OF_VIOLATION
    return _ROWS_OF_NO_RESULT if unexpected or not results else _ROWS_OF_PASS


def _is_worth_listing(name: str, check: CheckOutcome) -> bool:
    is_valid_as_expected = check.verdict == check.expected == Verdict.VALID
    if "statement" in check.data or not is_valid_as_expected:
        return True
    is_shown_as_evidence = check.is_property or "evidence" in check.data
    return name not in AUXILIARY_CHECKS and not is_shown_as_evidence


def _find_repeated_unknowns(results: Mapping[str, CheckOutcome]) -> set[str]:
    """Return the names of checks that a summary should omit as redundant.

    When no operation succeeded, the "evidence" check says so and gives the reason. The "stats" and
    "availability" checks are omitted if they merely repeat that finding. An unexpected violation
    needs no coverage, and may have ended the episodes.
    """
    unexpected = {check.verdict for check in select_new_failures(results).values()}
    if "coverage" in results and Verdict.INVALID in unexpected:
        return {"coverage"}
    code = FindingCode.NO_SUCCESSFUL_OPERATIONS
    if EVIDENCE_CHECK not in results or not results[EVIDENCE_CHECK].has_code(code):
        return set()
    return {
        name
        for name in ("stats", "availability")
        if name in results and results[name].has_code(code)
    }


def _describe_check(
    name: str, check: CheckOutcome, results: Mapping[str, CheckOutcome]
) -> list[str]:
    """Return the summary lines for one check: its verdict, followed by the reasons for it.

    `results` has the outcomes of all the run's checks, which show whether it was stopped early.
    """
    statement = _format_statement(check)
    if check.verdict == Verdict.VALID:
        verdict = "valid until the run was stopped" if has_invariant_violation(results) else "valid"
        if check.expected == Verdict.VALID:
            return [": ".join([verdict, *statement])]
        return [
            f"{verdict}, but the plan expects {check.expected}: the anomaly did not occur.",
            f"Try other seeds or a longer --time-limit. If it is fixed, remove `{name}` from "
            "`expect`.",
            *statement,
        ]

    verdict = str(check.verdict)
    if check.exit_code == EXIT_OK:
        verdict += ", as the plan expects"
    if check.missing_findings:
        verdict += f", but without the expected {sanitize_line(', '.join(check.missing_findings))}"
    if check.accepted_reason:
        verdict += f", accepted ({sanitize_line(check.accepted_reason)})"
    reasons = _list_reasons(check, results)
    if not is_unknown_from_early_stop(check, results):
        reasons += check.remedy.splitlines()
    excerpts = map(strip_control_chars, format_log_excerpts(check.log_excerpts, check.message))
    if check.anomalies and check.verdict == Verdict.INVALID:
        return [verdict, *map(capitalize_sentence, reasons), *excerpts, *statement]
    return [": ".join([verdict, *reasons[:1]]), *reasons[1:], *excerpts, *statement]


def _list_reasons(check: CheckOutcome, results: Mapping[str, CheckOutcome]) -> list[str]:
    """Return the lines that explain a check's verdict: its short summary and its full message.

    If one of the two contains the other, only the longer is returned. A quoted log keeps its line
    breaks. `results` has the outcomes of all the run's checks.
    """
    headline = sanitize_line(check.summary)
    if check.anomalies:  # The report has the full descriptions.
        return [headline or sanitize_line(check.anomalies[0])]
    if check.crash_cause or any("log_tail" in finding.details for finding in check.findings):
        return _split_message(explain_outcome(check, results), check.crash_cause)
    message = sanitize_line(explain_outcome(check, results))
    if all(clause in message.lower() for clause in headline.lower().rstrip(".").split("; ")):
        return [message] if message else []
    topic, _, detail = headline.partition(": ")
    if detail and message.startswith(detail):
        return [f"{topic}: {message}"]
    return [headline] if message.lower() in headline.lower() else [headline, message]


def _format_statement(check: CheckOutcome) -> list[str]:
    """Return a line that says which consistency model held or what the check measured.

    The list is empty if the check result has no such statement.
    """
    statement = check.data.get("statement")
    strongest = str(check.data.get("strongest", ""))
    if not statement:
        return []
    if strongest in _MODELS_IN_STATEMENT or strongest in statement:
        return [sanitize_line(statement)]
    return [sanitize_line(f"{statement} (this history also satisfies {strongest})")]


def _list_files(run_dir: Path | None) -> dict[str, str]:
    """Return the paths to show in a run's summary, keyed by labels such as "Report"."""
    if run_dir is None:
        return {}
    report = run_dir / "report.html"
    failure_report = run_dir / FAILURE_REPORT_FILE
    render_hint = f"create it with `{format_report_command(run_dir)}`"
    return {
        "Graph": str(find_first_plot(run_dir) or ""),
        "Report": str(report) if report.is_file() else render_hint,
        "Failure": str(failure_report) if failure_report.is_file() else "",
    }


def list_guest_commands(run_dir: Path | None, reproduce: str) -> dict[str, str]:
    """Return the commands that replay and pack a run of the driver `vm`, by label.

    There are none for other runs. `reproduce` is a command that is shown anyway.
    """
    if not (run_dir and (run_dir / GUEST_RECORDING_FILE).exists()):
        return {}
    replay_command = format_replay_command(run_dir)
    return {
        "Replay": "" if reproduce == replay_command else replay_command,
        "Share": "" if (run_dir / BUNDLE_FILE).exists() else format_pack_command(run_dir),
    }


def format_uncovered_assertions(*coverages: Mapping[str, AssertionCoverage]) -> list[str]:
    """Return lines that list the in-code assertions that no run ever reached or satisfied.

    Each argument is one run's coverage of the assertions in the system under test.
    """
    combined: dict[str, AssertionCoverage] = {}
    for coverage in coverages:
        merge_coverage(combined, coverage)
    lines = []
    for state, messages in find_uncovered_assertions(combined).items():
        listed = "; ".join(
            f'"{sanitize_line(message)}"' for message in messages[:MAX_ASSERTIONS_SHOWN]
        )
        omitted = len(messages) - MAX_ASSERTIONS_SHOWN
        suffix = f"; and {omitted:,} more" if omitted > 0 else ""
        lines.append(
            f"{pluralize(len(messages), 'assertion')} {state} in any run: {listed}{suffix}"
        )
    return lines


def print_run_status(outcome: RunResult, plan: Plan) -> bool:
    """Print the status line of a run whose verdicts are known, ahead of the rest of its summary.

    Return False instead if the run passed, and its summary is shortened to one line or hidden.
    """
    if outcome.exit_code == EXIT_OK and (plan.test_count > 1 or is_quiet()):
        return False
    print_status_line(outcome.exit_code, _format_run_heading(outcome, plan))
    return True


def print_cell_status(outcome: RunResult, plan: Plan) -> None:
    """Print the status line of one run of a matrix, unless it passed and -q was given."""
    if outcome.exit_code != EXIT_OK or not is_quiet():
        print_status_line(outcome.exit_code, _format_run_heading(outcome, plan))


def print_run_summary(
    outcome: RunResult,
    plan: Plan,
    extra_fields: Mapping[str, str] = {},
    *,
    more_follows: bool = False,
    printed: Printed = Printed.NOTHING,
) -> None:
    """Print the summary of a run, unless it passed and -q was given.

    If `more_follows`, a blank line separates a summary of several lines from the next output. The
    part that has been `printed` is omitted.
    """
    if is_quiet() and outcome.exit_code == EXIT_OK:
        return
    text = format_run_summary(outcome, plan, extra_fields, printed)
    separator = "\n" if more_follows and "\n" in text else ""
    if printed is Printed.STATUS_LINE:
        echo(text.partition("\n")[2] + separator)
    else:
        echo(text + separator, color=STATUS_COLORS[outcome.exit_code])


def print_totals(
    outcomes: Sequence[RunResult], paragraphs: Sequence[str], not_run: int = 0
) -> None:
    """Print `paragraphs`, the runs' gaps, and then a line that counts the runs by status.

    An example of that line is "13 runs: 12 passed, 1 unknown". `not_run` is the number of
    further runs that were not started.
    """
    tests = [
        replace(run, results=omit_early_end(run.results))
        if run.episode_table.has_other_runs
        else run
        for run in outcomes
    ]
    gaps = Counter(code for run in tests for code in {str(gap.code) for gap in run.gaps})
    for text in (*paragraphs, *describe_gap_counts(gaps)):
        echo(text)
    counts = format_exit_counts([outcome.exit_code for outcome in outcomes])
    exit_codes = [outcome.exit_code for outcome in outcomes if not outcome.accepted_reason]
    if accepted_count := len(outcomes) - len(exit_codes):
        counts += f" ({accepted_count:,} of them accepted)"
    if not_run:
        counts += f", {not_run:,} not run"
    color = STATUS_COLORS[combine_exit_codes(exit_codes)]
    echo(f"{pluralize(len(outcomes) + not_run, 'run')}: {counts}", color=color)
