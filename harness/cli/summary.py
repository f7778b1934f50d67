"""What the command line says of a run: one paragraph, its verdict first."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from weaklink.harness.base.exit_codes import (
    EXIT_DESCRIPTIONS,
    EXIT_ERROR,
    EXIT_FAILED,
    EXIT_OK,
    EXIT_UNKNOWN,
    combine_run_exit_codes,
)
from weaklink.harness.base.log import is_quiet
from weaklink.harness.cli.terminal import echo
from weaklink.harness.contracts.checker import Verdict, format_log_excerpts
from weaklink.harness.history.antithesis_assertions import (
    AssertionCoverage,
    find_uncovered_assertions,
    merge_coverage,
)
from weaklink.harness.history.formatting import pluralize, sanitize_line, strip_control_chars
from weaklink.harness.plan.schema import Plan, format_hosts
from weaklink.harness.report.warnings import (
    INVARIANTS_CHECK,
    describe_seeded_bugs,
    explain_outcome,
    has_invariant_violation,
    is_unknown_from_early_stop,
    order_invariants_first,
)
from weaklink.harness.runner.plan_info import describe_system
from weaklink.harness.runner.repro_command import executable_name, format_replay_command
from weaklink.harness.store.run_directory import FAILURE_REPORT_FILE, find_first_plot
from weaklink.harness.store.run_result import CheckOutcome, RunResult

LINEARIZABLE_TEXT = {
    Verdict.VALID: "linearizable",
    Verdict.INVALID: "not linearizable",
    Verdict.UNKNOWN: "not known whether it is linearizable",
}
ZOOKEEPER_TEXT = {
    Verdict.VALID: "all that ZooKeeper promises",
    Verdict.INVALID: "less than ZooKeeper promises",
    Verdict.UNKNOWN: "not known whether it is all that ZooKeeper promises",
}
TRANSACTIONS_TEXT = {
    Verdict.VALID: "strict serializable",
    Verdict.INVALID: "not strict serializable",
    Verdict.UNKNOWN: "not known whether it is strict serializable",
}
STALENESS_TEXT = {
    Verdict.VALID: "no read is too far behind",
    Verdict.INVALID: "a read is too far behind",
    Verdict.UNKNOWN: "not known whether a read is too far behind",
}
PROPERTY_TEXT = {
    Verdict.VALID: '"{}" holds',
    Verdict.INVALID: '"{}" is broken',
    Verdict.UNKNOWN: 'not known whether "{}" holds',
}
MODEL_DISPLAY_NAMES = {
    "linearizable": "linearizability",
    "zookeeper": "ZooKeeper's guarantee",
    "sequential": "sequential consistency",
    "unknown": "not known",
}
_VERDICT_TEXT_BY_CHECK = {  # always, and in these words
    "linearizable": LINEARIZABLE_TEXT,
    "zookeeper": ZOOKEEPER_TEXT,
    "transactions": TRANSACTIONS_TEXT,
    "bounded-staleness": STALENESS_TEXT,
}
MAX_ASSERTIONS_SHOWN = 10  # assertions that were never seen
_EXIT_COLORS = {EXIT_OK: "green", EXIT_FAILED: "red", EXIT_UNKNOWN: "yellow", EXIT_ERROR: "magenta"}


def format_run_summary(outcome: RunResult, plan: Plan) -> str:
    """A run in a few lines: what went wrong, the verdicts, why, the picture, the report, and how to
    run it again. One of many that came out as expected is a line."""
    system = describe_system(plan, outcome.driver)
    summary = format_verdicts(system.name, outcome.results, outcome.exit)
    has_name = outcome.plan == system.name and bool(outcome.results)
    head = summary if has_name else f"{outcome.plan}: {summary}"
    stats = f"{pluralize(outcome.ops, 'operation')} in {outcome.duration_s:.1f} s"
    hosts = "" if plan.hosts == "local" else f", hosts {format_hosts(plan.hosts)}"
    details = f"{outcome.driver}{hosts}, seed {outcome.seed}: {stats}"
    if plan.test_count > 1 and outcome.exit == EXIT_OK and not outcome.notes:
        return f"{head} ({details})" + (f": {outcome.folder}" if outcome.folder else "")
    lines = [head, f"  {details}"]
    if outcome.headline:
        lines[:1] = [f"{outcome.plan}: {sanitize_line(outcome.headline)}", f"  {summary}"]
    lines += [f"  {text}" for text in describe_seeded_bugs(plan, system, outcome.results)]
    lines += [f"  {text}" for text in format_reasons(outcome.results)]
    lines += [f"  {label:<8} {path}" for label, path in _list_artifacts(outcome.folder)]
    if outcome.error:
        lines.append(f"  error [{outcome.error.code}]: {outcome.error}")
    lines += [f"  note: {note}" for note in outcome.notes]
    repro_command = outcome.command
    if outcome.folder and _uses_variables(plan):  # which a new shell may not have
        repro_command = format_replay_command(outcome.folder, plan)
    lines.append(f"  again    {repro_command}")
    return "\n".join(lines)


def _uses_variables(plan: Plan) -> bool:
    with suppress(OSError, TypeError, UnicodeDecodeError):
        return "${" in Path(plan.path or "").read_text(encoding="utf-8")
    return False


def format_verdicts(system: str, results: Mapping[str, CheckOutcome], exit_code: int) -> str:
    """All verdicts in words: "zookeeper: not linearizable, as expected"."""
    if exit_code == EXIT_ERROR and not results:
        return f"the run broke off, which says nothing of {system}"
    stopped = has_invariant_violation(results)
    parts = [
        _format_verdict(name, check, stopped=stopped)
        for name, check in order_invariants_first(results).items()
        if _is_shown(name, check)
        and (name in _VERDICT_TEXT_BY_CHECK or not is_unknown_from_early_stop(check, results))
    ]
    return f"{system}: {'; '.join(parts) or 'every check valid, as expected'}"


def _is_shown(name: str, check: CheckOutcome) -> bool:
    return (
        name in _VERDICT_TEXT_BY_CHECK
        or check.exit_code != EXIT_OK
        or check.expected != Verdict.VALID
    )


def _format_verdict(name: str, check: CheckOutcome, *, stopped: bool) -> str:
    text = (
        _VERDICT_TEXT_BY_CHECK[name][check.verdict]
        if name in _VERDICT_TEXT_BY_CHECK
        else f"{name} {check.verdict}"
    )
    if check.is_property:
        text = PROPERTY_TEXT[check.verdict].format(name)
    if name == "transactions":  # at the level that was asked for
        text = check.data.get("statement", text)
    if name == INVARIANTS_CHECK and check.verdict == Verdict.INVALID:
        text = "an invariant is broken"
    if check.verdict == Verdict.UNKNOWN:
        return text
    if stopped and check.verdict == Verdict.VALID:
        return f"{text} until then"
    return (
        f"{text}, as expected" if check.exit_code == EXIT_OK else f"{text}, NOT as the plan expects"
    )


def format_reasons(results: Mapping[str, CheckOutcome]) -> list[str]:
    """Why: for each check that is not plainly valid its first anomaly, or else its cause; and the
    strongest model that held, or the figures, where a check states them."""
    lines = []
    for name, check in order_invariants_first(results).items():
        text = check.anomalies[0] if check.anomalies else explain_outcome(check, results)
        if text and check.verdict != Verdict.VALID:
            remaining = len(check.anomalies) - 1
            lines.append(
                f"{name}: {sanitize_line(text)}" + (f" ({remaining} more)" if remaining > 0 else "")
            )
            lines += [
                f"  {strip_control_chars(line)}"
                for line in format_log_excerpts(check.quotes, check.cause)
            ]
        statement = check.data.get("statement")
        if statement and "strongest" not in check.data:
            lines.append(f"{name}: {statement}")
        elif statement:
            strongest = str(check.data["strongest"])
            model = MODEL_DISPLAY_NAMES.get(strongest, strongest)
            suffix = f" ({statement})" if statement != model else ""
            lines.append(f"strongest model known to hold: {model}{suffix}")
    return lines


def _list_artifacts(run_dir: Path | None) -> list[tuple[str, Path | str]]:
    if run_dir is None:
        return []
    plot = find_first_plot(run_dir)
    artifacts: list[tuple[str, Path | str]] = [("picture", plot)] if plot else []
    report = run_dir / "report.html"
    report_entry = (
        report if report.is_file() else f"is drawn by: {executable_name()} report {run_dir}"
    )
    artifacts += (
        [("brief", run_dir / FAILURE_REPORT_FILE)]
        if (run_dir / FAILURE_REPORT_FILE).is_file()
        else []
    )
    return [*artifacts, ("report", report_entry), ("folder", run_dir)]


def format_uncovered_assertions(*coverages: Mapping[str, AssertionCoverage]) -> list[str]:
    """The nodes' assertions that none of these runs saw true, or reached; each run is given as its
    `reached`."""
    combined: dict[str, AssertionCoverage] = {}
    for coverage in coverages:
        merge_coverage(combined, coverage)
    lines = []
    for state, messages in find_uncovered_assertions(combined).items():
        listed = "; ".join(
            f'"{sanitize_line(message)}"' for message in messages[:MAX_ASSERTIONS_SHOWN]
        )
        suffix = f"; and {len(messages) - MAX_ASSERTIONS_SHOWN:,} more" * (
            len(messages) > MAX_ASSERTIONS_SHOWN
        )
        lines.append(
            f"{pluralize(len(messages), 'assertion')} {state} in any run: {listed}{suffix}"
        )
    return lines


def print_run_summary(outcome: RunResult, plan: Plan) -> None:
    """Say a run's paragraph, its verdict in colour. With -q, a run that passes is left out."""
    if is_quiet() and outcome.exit == EXIT_OK:
        return
    echo(format_run_summary(outcome, plan), color=_EXIT_COLORS[outcome.exit])


def print_totals(outcomes: Sequence[RunResult], paragraphs: Sequence[str]) -> None:
    """Say what failed, then all runs in one line: "13 runs: 12 as expected, 1 unknown"."""
    for text in paragraphs:
        echo(text)
    counts = format_exit_counts([outcome.exit for outcome in outcomes])
    color = _EXIT_COLORS[combine_run_exit_codes([outcome.exit for outcome in outcomes])]
    echo(f"{pluralize(len(outcomes), 'run')}: {counts}", color=color)


def format_exit_counts(exit_codes: Sequence[int]) -> str:
    """How many runs had each outcome; outcomes that never occurred are left out."""
    parts = [
        f"{n} {label}"
        for exit_code, label in EXIT_DESCRIPTIONS.items()
        if (n := exit_codes.count(exit_code))
    ]
    return ", ".join(parts) or "none"
