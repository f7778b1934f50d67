"""Convert a results directory whose signatures were derived from messages (version 1).

Without the conversion, every known failure would be reported as new when it recurs. The old
signatures are never parsed. Instead, each saved run is examined again, because one old signature
may cover several bugs:

1. Text from another program or from the user's code, such as the log of a crashed node, is taken
   from the record in results.json.
2. The failed check is repeated on the saved history, which runs no code from the plan.
3. Otherwise, as for a bundled system's invariant, the saved plan is run again with its seed. This
   happens only if the caller trusts the plan; if not, the run is left for a later command. The
   code under test may have changed, so the replay counts only if it agrees with the record.

Replays, and checks that reached no verdict, can be slow. Their result therefore also applies to the
runs whose records differ only in numbers and IDs.

The signature is then replaced in results.json, failures.json and the campaign tallies. Without such
evidence, a failure keeps its old signature: a new bug must never inherit an old one's record.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import MsgspecError, Struct, convert
from msgspec.structs import replace

from weaklink.harness.base.errors import UserError, WeaklinkError
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.cli.execution import as_run_result, error_signature, run_catching_errors
from weaklink.harness.cli.legacy_failure_text import (
    can_recheck,
    is_same_failure,
    parse_recorded_error,
    parse_recorded_finding,
    seed_independent_words,
)
from weaklink.harness.cli.terminal import echo
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.drivers.live.hosts.scratch_directory import ScratchDirectory
from weaklink.harness.history.replay_comparison import normalize_events
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.process_pool import imap_unordered
from weaklink.harness.runner.recheck import recheck_run
from weaklink.harness.runner.run import run_signature
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.runner.subprocess_run import run_timeout
from weaklink.harness.runner.system_config import effective_system
from weaklink.harness.store import campaign_stats
from weaklink.harness.store.error_findings import error_to_finding
from weaklink.harness.store.file_ownership import (
    FAILURE_DATABASE,
    RUN_DIRECTORY_NAME,
    check_replaceable,
)
from weaklink.harness.store.run_directory import (
    HISTORY_FILE,
    PLAN_FILE,
    RESULTS_FILE,
    SIGNATURE_VERSION,
    SIGNATURE_VERSION_KEY,
    exclusive_lock,
    load_results,
    safe_read_bytes,
    safe_read_json,
    write_json,
)
from weaklink.harness.store.run_result import CheckOutcome, RunResult, primary_failures
from weaklink.harness.store.triage import FAILURES_FILE, FailureRecord

MAX_REPLAYS = 10  # Per old signature.
MAX_REPLAYS_PER_RECORD = 3


class _LegacyRun(Struct):
    """The parts of a version 1 results.json that the conversion needs."""

    signature: str = ""
    started: str = ""
    results: dict[str, CheckOutcome] = {}
    notes: tuple[str | RunNote, ...] = ()

    @property
    def check(self) -> str:
        """The check that failed, or "" if the run ended with an error."""
        return next(iter(primary_failures(self.results)), "")

    def record(self, check: str) -> str:
        """Return the saved message of the named check, or the run's error if `check` is ""."""
        if check:
            return self.results[check].message or self.results[check].summary
        return str(self.notes[0]) if self.notes else ""


def convert_signatures(results_dir: Path, may_replay: Callable[[Plan], bool]) -> None:
    """Update the failure signatures that an older Weaklink version saved in a results directory.

    A signature is the string by which runs with the same failure are grouped. Errors are reported
    on stderr, and are not raised.

    Args:
        results_dir: The results directory. It need not exist.
        may_replay: Returns whether a saved plan may be executed.
    """
    for old, runs in _find_legacy_failures(results_dir).items():
        try:
            if signatures := _current_signatures(runs, may_replay):
                _rewrite_signature(results_dir, old, runs, signatures)
        except (OSError, UserError) as error:
            echo(f"cannot convert the saved failure {old!r}: {error}", err=True)


def has_same_components(plan: Plan, others: Sequence[Plan]) -> bool:
    """Return whether any of `others` has the same system, workload, faults and checks as `plan`.

    The driver and the hosts must match too. Seeds and time limits may differ.
    """

    def components(candidate: Plan) -> tuple[object, ...]:
        tested = (
            candidate.workload,
            candidate.nemesis,
            candidate.checkers,
            candidate.properties,
            candidate.overrides,
        )
        return (
            effective_system(candidate),
            *tested,
            candidate.driver,
            candidate.driver_options,
            candidate.hosts,
        )

    return any(components(plan) == components(other) for other in others)


def load_results_with_findings(run_dir: Path, plan: Plan) -> Mapping[str, CheckOutcome]:
    """Return the check results of a saved run, each with its structured findings.

    Runs in the old (version 1) format have no findings, so these are reconstructed. That may
    require running `plan`, which must be the plan of that run.

    Raises:
        UserError: If the run directory cannot be read, or if the replay shows another failure.
    """
    run = convert(load_results(run_dir), _LegacyRun)
    invalid = {
        name: result for name, result in run.results.items() if result.verdict == Verdict.INVALID
    }
    if all(result.findings for result in invalid.values()):
        return run.results
    recovered = _recorded_results(run_dir, plan, run.results)
    recovered |= _rechecked_results(run_dir, plan, run.results, run.results.keys() - recovered)
    if invalid.keys() <= recovered.keys():
        return run.results | recovered
    check = run.check if run.check in invalid else next(iter(invalid))  # It may be expected.
    if outcome := _reproduce(run_dir, plan, run, check):
        return outcome.results
    raise UserError(
        f"{run_dir}: an earlier version saved this run, and a replay does not show the same "
        "failure. Run the plan again, and shrink the new run."
    )


def _find_legacy_failures(results_dir: Path) -> dict[str, dict[Path, _LegacyRun]]:
    """Find the failed runs saved in the old (version 1) format.

    Return them grouped by old failure signature, and then keyed by run directory.
    """
    failures: dict[str, dict[Path, _LegacyRun]] = {}
    for run_dir in campaign_stats.list_run_directories(results_dir):
        with suppress(OSError, UserError, MsgspecError):
            if RUN_DIRECTORY_NAME.fullmatch(run_dir.name) and _may_be_legacy(
                run_dir / RESULTS_FILE
            ):
                document = load_results(run_dir)
                run = convert(document, _LegacyRun)
                if run.signature and SIGNATURE_VERSION_KEY not in document:
                    failures.setdefault(run.signature, {})[run_dir] = run
    return failures


def _may_be_legacy(path: Path) -> bool:
    """Return whether a results.json may be in the old (version 1) format.

    Only the start of the file is read, so that many current runs are scanned quickly.
    """
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return SIGNATURE_VERSION_KEY.encode() not in file.read(64)


def _current_signatures(
    runs: Mapping[Path, _LegacyRun], may_replay: Callable[[Plan], bool]
) -> dict[Path, str]:
    """Compute the current failure signature of each run that was saved in the old format.

    A signature is the string that groups runs with the same failure. The result is keyed by run
    directory, and has "" if a signature cannot be determined.

    Some signatures can only be found by running the plan again. Such runs are left out of the
    result if `may_replay` rejects their plans.
    """
    signatures: dict[Path, str] = {}
    undecided: dict[tuple[str, ...], dict[Path, Plan]] = {}
    rechecked_unknowns: dict[tuple[str, ...], str] = {}
    for run_dir in sorted(runs, key=lambda run_dir: run_dir.name, reverse=True):
        try:
            plan = read_plan(run_dir / PLAN_FILE, ["test_count=1"])
        except UserError:
            signatures[run_dir] = ""
            continue
        run = runs[run_dir]
        words = seed_independent_words(
            run.record(run.check), "" if run.check else _read_traceback(run_dir)
        )
        signature = _recorded_signature(run_dir, plan, run) or rechecked_unknowns.get(words)
        if signature is None:
            signature = _rechecked_signature(run_dir, plan, run)
            if run.check and run.results[run.check].verdict == Verdict.UNKNOWN:
                rechecked_unknowns[words] = signature
        if signature:
            signatures[run_dir] = signature
        else:
            undecided.setdefault(words, {})[run_dir] = plan

    replays_left = MAX_REPLAYS
    for plans in sorted(undecided.values(), key=len, reverse=True):
        if trusted := [run_dir for run_dir, plan in plans.items() if may_replay(plan)]:
            signature = ""
            for run_dir in trusted[: min(MAX_REPLAYS_PER_RECORD, replays_left)]:
                replays_left -= 1
                if signature := _replayed_signature(run_dir, plans[run_dir], runs[run_dir]):
                    break
            signatures |= dict.fromkeys(plans, signature)
    return signatures


def _recorded_signature(run_dir: Path, plan: Plan, run: _LegacyRun) -> str:
    """Derive an old run's current failure signature from its saved message, or return ""."""
    if not run.check:
        error = parse_recorded_error(run.record(""), run_dir)
        return error_signature(plan, error) if error else ""
    return run_signature(
        plan, _recorded_results(run_dir, plan, {run.check: run.results[run.check]})
    )


def _rechecked_signature(run_dir: Path, plan: Plan, run: _LegacyRun) -> str:
    """Derive an old run's current failure signature by checking its history again.

    Return "" if the failed check cannot be repeated or gives a different verdict.
    """
    with suppress(UserError):
        return run_signature(plan, _rechecked_results(run_dir, plan, run.results, {run.check}))
    return ""


def _replayed_signature(run_dir: Path, plan: Plan, run: _LegacyRun) -> str:
    """Derive an old run's current failure signature by running its plan again.

    Return "" if the new run does not show the same failure.
    """
    echo(f"{run_dir}: replaying this run once to update its failure signature", err=True)
    with suppress(WeaklinkError):
        outcome = _reproduce(run_dir, plan, run, run.check)
        if outcome and next(iter(primary_failures(outcome.results)), "") == run.check:
            return outcome.signature
    return ""


def _recorded_results(
    run_dir: Path, plan: Plan, saved: Mapping[str, CheckOutcome]
) -> dict[str, CheckOutcome]:
    """Reconstruct structured findings from the messages of an old run's check results.

    Return the valid results unchanged, and the others with their findings added. Results whose
    messages are not recognized are left out.
    """
    recovered = {}
    for name, check_outcome in saved.items():
        if check_outcome.verdict == Verdict.VALID:
            recovered[name] = check_outcome
        elif finding := parse_recorded_finding(name, check_outcome, plan, run_dir):
            recovered[name] = replace(check_outcome, findings=(finding,))
    return recovered


def _rechecked_results(
    run_dir: Path, plan: Plan, saved: Mapping[str, CheckOutcome], checks: Collection[str]
) -> dict[str, CheckOutcome]:
    """Repeat `checks` on the history of an old run, to obtain structured findings.

    Runs in the old format saved only a verdict and a message for each check. Returns the entries of
    `saved` with the new findings added. A check is left out if it cannot be repeated, has no
    findings, or now gives a different verdict.
    """
    repeatable = [name for name in checks if name in saved and can_recheck(name, plan)]
    rechecked = recheck_run(run_dir, only=repeatable).results if repeatable else {}
    return {
        name: replace(saved[name], findings=result.findings)
        for name, result in rechecked.items()
        if name in repeatable and result.verdict == saved[name].verdict and result.findings
    }


def _reproduce(run_dir: Path, plan: Plan, run: _LegacyRun, check: str) -> RunResult | None:
    """Run an old run's plan again, and return the result if it fails in the same way.

    `check` names the check that failed, or is "" if the run ended with an error.
    """
    outcome, history = _replay(plan)
    if check:
        check_outcome = outcome.results.get(check)
        if (
            not check_outcome
            or check_outcome.verdict != run.results[check].verdict
            or not check_outcome.findings
        ):
            return None
        finding = check_outcome.findings[0]
    elif outcome.error:
        finding = error_to_finding(outcome.error)
    else:
        return None
    # An error can interrupt the same history for any reason, so the history is no evidence for it.
    recorded = normalize_events(_read_if_present(run_dir / HISTORY_FILE)) if check else []
    same_history = bool(recorded) and recorded == normalize_events(history)
    traceback = _read_traceback(run_dir)
    is_same = is_same_failure(
        finding, run.record(check), traceback, same_history=same_history, aborted=not check
    )
    return outcome if is_same else None


def _replay(plan: Plan) -> tuple[RunResult, bytes]:
    """Run a plan in a worker process, and return its result and history.jsonl. Keep no files."""
    with ScratchDirectory() as scratch:
        options = RunOptions(results_dir=scratch, retention=Retention.HISTORIES)
        ((_, _, returned),) = imap_unordered(
            partial(run_catching_errors, options=options), [plan], 1, run_timeout
        )
        outcome = as_run_result(returned, plan, "")
        return outcome, _read_if_present(
            outcome.directory / HISTORY_FILE
        ) if outcome.directory else b""


def _read_traceback(run_dir: Path) -> str:
    """Return the text of a run's weaklink.log, which has any traceback, or "" if it is missing."""
    return _read_if_present(run_dir / "weaklink.log").decode(errors="replace")


def _read_if_present(path: Path) -> bytes:
    return safe_read_bytes(path) if path.is_file() else b""


def _rewrite_signature(
    results_dir: Path, old: str, runs: Mapping[Path, _LegacyRun], signatures: Mapping[Path, str]
) -> None:
    """Replace the outdated failure signature `old` throughout a results directory.

    A signature is the string that groups runs with the same failure. The failure database, the
    statistics and the saved runs are all updated.

    Args:
        results_dir: The results directory.
        old: The signature to replace.
        runs: All saved runs that have the signature `old`, by run directory.
        signatures: The new signature for each run directory. The value "" keeps `old`. A run
            without an entry is left unchanged.
    """
    signature_by_dir = {
        str(path.relative_to(results_dir)): signatures.get(path) or old for path in runs
    }
    with exclusive_lock(results_dir):
        if any(signatures.values()):
            # Runs without a directory cannot be examined. They count as the most common failure.
            ((successor, _),) = Counter(filter(None, signatures.values())).most_common(1)
            started = [run.started for run in runs.values()]
            default = FailureRecord(first=min(started), last=max(started))
            _rewrite_failure_db(
                results_dir / FAILURES_FILE, old, signature_by_dir, successor, default
            )
            for path, stats in campaign_stats.load_tallies(results_dir).items():
                if old in stats.failures or old in stats.retried:
                    ensure_inside(results_dir, path)
                    _rewrite_campaign_stats(results_dir, stats, old, signature_by_dir, successor)
                    write_json(path, stats)
        # The runs come last, so that an interrupted conversion is repeated.
        for run_dir, signature in signatures.items():
            document = load_results(run_dir) | {"signature": signature or old}
            write_json(
                run_dir / RESULTS_FILE, {SIGNATURE_VERSION_KEY: SIGNATURE_VERSION, **document}
            )


def _rewrite_campaign_stats(
    results_dir: Path,
    stats: campaign_stats.RunTally,
    old: str,
    signature_by_dir: Mapping[str, str],
    successor: str,
) -> None:
    """Update the run counts in `stats` after the failure signature `old` was replaced.

    A signature is the string that groups runs with the same failure. `signature_by_dir` gives the
    new signature of each saved run.

    Runs that were counted but not saved get the new signature of the failure's example run. If that
    signature is not known, they get `successor`.
    """
    if old in stats.failures:  # The remaining runs stay with the run that represents them.
        successor = signature_by_dir.get(stats.failures[old].directory, successor)
    for run_dir in stats.directories:
        if old in stats.failures and signature_by_dir.get(run_dir, successor) not in (
            successor,
            old,
        ):
            run = convert(load_results(results_dir / run_dir), campaign_stats.SavedRunSummary)
            started_at = campaign_stats.parse_datetime(run.started) or stats.started
            run = replace(
                run, signature=signature_by_dir[run_dir], directory=run_dir, start_time=started_at
            )
            stats.reassign_run(run, old)
    stats.rename_signature(old, successor)


def _rewrite_failure_db(
    path: Path,
    old: str,
    signature_by_dir: Mapping[str, str],
    successor: str,
    default: FailureRecord,
) -> None:
    """Split the failure database's record for the signature `old` among new signatures.

    A signature is the string that groups runs with the same failure.

    Args:
        path: The database file.
        old: The outdated signature.
        signature_by_dir: The new signature of each saved run, by run directory.
        successor: The new signature of the runs that were counted but not saved.
        default: The record to split if the database has none for `old`.
    """
    check_replaceable(path, FAILURE_DATABASE)
    records = safe_read_json(path, dict[str, FailureRecord]) if path.exists() else {}
    record = records.pop(old, default)
    remainder = record.count
    for signature, run_count in Counter(signature_by_dir.values()).items():
        merged = records.setdefault(signature, FailureRecord(system=record.system))
        merged.first = min(filter(None, (merged.first, record.first)), default="")
        merged.last = max(merged.last, record.last)
        merged.link = merged.link or record.link
        merged.count += min(run_count, remainder)
        remainder -= min(run_count, remainder)
        if signature != old:
            merged.former_signatures = list(dict.fromkeys([*merged.former_signatures, old]))
    records[successor].count += remainder
    for example in record.examples:
        records[signature_by_dir.get(str(Path(example.plan).parent), successor)].examples.append(
            example
        )
    write_json(path, records)
