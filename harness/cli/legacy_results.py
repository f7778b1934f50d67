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
from weaklink.harness.base.notes import RunNote
from weaklink.harness.cli.execution import attempt, error_signature, outcome_of
from weaklink.harness.cli.legacy_records import (
    can_recheck,
    is_same_failure,
    record_words,
    recorded_error,
    recorded_finding,
)
from weaklink.harness.cli.terminal import say
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.drivers.live.hosts.scratch import ScratchDirectory
from weaklink.harness.history.comparison import comparable_events
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.isolation import patience
from weaklink.harness.runner.process_pool import carry_out
from weaklink.harness.runner.recheck import recheck_run
from weaklink.harness.runner.run import run_signature
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.runner.system_config import effective_system
from weaklink.harness.store import campaign_stats
from weaklink.harness.store.error_findings import error_finding
from weaklink.harness.store.ownership import FAILURE_DATABASE, RUN_DIRECTORY_NAME, check_replaceable
from weaklink.harness.store.run_directory import (
    HISTORY,
    PLAN,
    RESULTS,
    SIGNATURE_VERSION,
    SIGNATURE_VERSION_KEY,
    ask_inside,
    contents,
    decoded,
    exclusive_lock,
    load_results,
    write_json,
)
from weaklink.harness.store.run_result import Judged, RunResult, decisive
from weaklink.harness.store.triage import FAILURES, Failure

MAX_REPLAYS = 10  # Per old signature.
MAX_REPLAYS_PER_RECORD = 3


class _LegacyRun(Struct):
    """The parts of a version 1 results.json that the conversion needs."""

    failure: str = ""
    started: str = ""
    results: dict[str, Judged] = {}
    notes: tuple[str | RunNote, ...] = ()

    @property
    def check(self) -> str:
        """The check that failed, or "" if the run ended with an error."""
        return next(iter(decisive(self.results)), "")

    def record(self, check: str) -> str:
        """Return the text that describes a check's result, or the error if `check` is empty."""
        if check:
            return self.results[check].cause or self.results[check].headline
        return str(self.notes[0]) if self.notes else ""


def convert_signatures(results: Path, may_replay: Callable[[Plan], bool]) -> None:
    """Convert the failures in a results directory to the current signatures.

    Errors are reported on stderr, and are not raised.

    Args:
        results: The results directory. It need not exist.
        may_replay: Returns whether a saved plan may be executed.
    """
    for old, runs in _legacy_failures(results).items():
        try:
            if signatures := _current_signatures(runs, may_replay):
                _rewrite(results, old, runs, signatures)
        except (OSError, UserError) as error:
            say(f"cannot convert the saved failure {old!r}: {error}", err=True)


def has_same_components(plan: Plan, others: Sequence[Plan]) -> bool:
    """Return whether one of `others` runs the same code as `plan`, in the same place."""

    def components(one: Plan) -> tuple[object, ...]:
        tested = one.workload, one.nemesis, one.checkers, one.properties, one.overrides
        return effective_system(one), *tested, one.driver, one.driver_options, one.hosts

    return any(components(plan) == components(other) for other in others)


def results_with_findings(folder: Path, plan: Plan) -> Mapping[str, Judged]:
    """Return a saved run's results, recovering the findings if it is from version 1.

    This may run `plan`, which must be the run's own.

    Raises:
        UserError: If the run directory cannot be read, or if the replay shows another failure.
    """
    run = convert(load_results(folder), _LegacyRun)
    invalid = {name: one for name, one in run.results.items() if one.verdict == Verdict.INVALID}
    if all(one.findings for one in invalid.values()):
        return run.results
    recovered = _recorded_results(folder, plan, run.results)
    recovered |= _rechecked_results(folder, plan, run.results, run.results.keys() - recovered)
    if invalid.keys() <= recovered.keys():
        return run.results | recovered
    check = run.check if run.check in invalid else next(iter(invalid))  # It may be expected.
    if outcome := _reproduce(folder, plan, run, check):
        return outcome.results
    raise UserError(
        f"{folder}: an earlier version saved this run, and a replay does not show the same "
        "failure. Run the plan again, and shrink the new run."
    )


def _legacy_failures(results: Path) -> dict[str, dict[Path, _LegacyRun]]:
    """Return the failed version 1 runs, by signature and directory."""
    failures: dict[str, dict[Path, _LegacyRun]] = {}
    for folder in campaign_stats.run_directories(results):
        with suppress(OSError, UserError, MsgspecError):
            if RUN_DIRECTORY_NAME.fullmatch(folder.name) and _may_be_legacy(folder / RESULTS):
                document = load_results(folder)
                run = convert(document, _LegacyRun)
                if run.failure and SIGNATURE_VERSION_KEY not in document:
                    failures.setdefault(run.failure, {})[folder] = run
    return failures


def _may_be_legacy(path: Path) -> bool:
    """Look at the first key only, so that a large, current directory is scanned quickly."""
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return SIGNATURE_VERSION_KEY.encode() not in file.read(64)


def _current_signatures(
    runs: Mapping[Path, _LegacyRun], may_replay: Callable[[Plan], bool]
) -> dict[Path, str]:
    """Return the current signatures of runs, with "" where there is no evidence for one.

    Runs that need a replay are omitted if no run with the same record has a trusted plan.
    """
    signatures: dict[Path, str] = {}
    undecided: dict[tuple[str, ...], dict[Path, Plan]] = {}
    rechecked_unknowns: dict[tuple[str, ...], str] = {}
    for folder in sorted(runs, key=lambda folder: folder.name, reverse=True):
        try:
            plan = read_plan(folder / PLAN, ["test_count=1"])
        except UserError:
            signatures[folder] = ""
            continue
        run = runs[folder]
        words = record_words(run.record(run.check), "" if run.check else _traceback(folder))
        signature = _recorded_signature(folder, plan, run) or rechecked_unknowns.get(words)
        if signature is None:
            signature = _rechecked_signature(folder, plan, run)
            if run.check and run.results[run.check].verdict == Verdict.UNKNOWN:
                rechecked_unknowns[words] = signature
        if signature:
            signatures[folder] = signature
        else:
            undecided.setdefault(words, {})[folder] = plan

    replays_left = MAX_REPLAYS
    for plans in sorted(undecided.values(), key=len, reverse=True):
        if trusted := [folder for folder, plan in plans.items() if may_replay(plan)]:
            signature = ""
            for folder in trusted[: min(MAX_REPLAYS_PER_RECORD, replays_left)]:
                replays_left -= 1
                if signature := _replayed_signature(folder, plans[folder], runs[folder]):
                    break
            signatures |= dict.fromkeys(plans, signature)
    return signatures


def _recorded_signature(folder: Path, plan: Plan, run: _LegacyRun) -> str:
    """Return a run's current signature, or "" if its record alone does not determine it."""
    if not run.check:
        error = recorded_error(run.record(""), folder)
        return error_signature(plan, error) if error else ""
    return run_signature(plan, _recorded_results(folder, plan, {run.check: run.results[run.check]}))


def _rechecked_signature(folder: Path, plan: Plan, run: _LegacyRun) -> str:
    with suppress(UserError):
        return run_signature(plan, _rechecked_results(folder, plan, run.results, {run.check}))
    return ""


def _replayed_signature(folder: Path, plan: Plan, run: _LegacyRun) -> str:
    say(f"{folder}: replaying this run once to update its failure signature", err=True)
    with suppress(WeaklinkError):
        outcome = _reproduce(folder, plan, run, run.check)
        if outcome and next(iter(decisive(outcome.results)), "") == run.check:
            return outcome.failure
    return ""


def _recorded_results(folder: Path, plan: Plan, saved: Mapping[str, Judged]) -> dict[str, Judged]:
    """Return the saved results that are valid, or whose records determine their findings."""
    recovered = {}
    for name, judged in saved.items():
        if judged.verdict == Verdict.VALID:
            recovered[name] = judged
        elif finding := recorded_finding(name, judged, plan, folder):
            recovered[name] = replace(judged, findings=(finding,))
    return recovered


def _rechecked_results(
    folder: Path, plan: Plan, saved: Mapping[str, Judged], checks: Collection[str]
) -> dict[str, Judged]:
    """Repeat `checks` on the saved history. Return the results that keep their verdict."""
    repeatable = [name for name in checks if name in saved and can_recheck(name, plan)]
    rechecked = recheck_run(folder, only=repeatable).results if repeatable else {}
    return {
        name: replace(saved[name], findings=result.findings)
        for name, result in rechecked.items()
        if name in repeatable and result.verdict == saved[name].verdict and result.findings
    }


def _reproduce(folder: Path, plan: Plan, run: _LegacyRun, check: str) -> RunResult | None:
    """Replay a run. Return the result only if `check`, or the error, is the recorded failure."""
    outcome, history = _replay(plan)
    if check:
        judged = outcome.results.get(check)
        if not judged or judged.verdict != run.results[check].verdict or not judged.findings:
            return None
        finding = judged.findings[0]
    elif outcome.error:
        finding = error_finding(outcome.error)
    else:
        return None
    # An error can interrupt the same history for any reason, so the history is no evidence for it.
    recorded = comparable_events(_read_if_present(folder / HISTORY)) if check else []
    same_history = bool(recorded) and recorded == comparable_events(history)
    traceback = _traceback(folder)
    is_same = is_same_failure(
        finding, run.record(check), traceback, same_history=same_history, aborted=not check
    )
    return outcome if is_same else None


def _replay(plan: Plan) -> tuple[RunResult, bytes]:
    """Run a plan in a worker process, and return its result and history.jsonl. Keep no files."""
    with ScratchDirectory() as scratch:
        options = RunOptions(results=scratch, retention=Retention.HISTORIES)
        ((_, _, returned),) = carry_out(partial(attempt, options=options), [plan], 1, patience)
        outcome = outcome_of(returned, plan, "")
        return outcome, _read_if_present(outcome.folder / HISTORY) if outcome.folder else b""


def _traceback(folder: Path) -> str:
    return _read_if_present(folder / "weaklink.log").decode(errors="replace")


def _read_if_present(path: Path) -> bytes:
    return contents(path) if path.is_file() else b""


def _rewrite(
    results: Path, old: str, runs: Mapping[Path, _LegacyRun], signatures: Mapping[Path, str]
) -> None:
    """Replace one old signature in all files. Runs that are not in `signatures` are left as is."""
    by_folder = {str(path.relative_to(results)): signatures.get(path) or old for path in runs}
    with exclusive_lock(results):
        if any(signatures.values()):
            # Runs without a directory cannot be examined. They count as the most common failure.
            ((heir, _),) = Counter(filter(None, signatures.values())).most_common(1)
            started = [run.started for run in runs.values()]
            default = Failure(first=min(started), last=max(started))
            _rewrite_failure_db(results / FAILURES, old, by_folder, heir, default)
            for path, tally in campaign_stats.tallies(results).items():
                if old in tally.seen or old in tally.retried:
                    ask_inside(results, path)
                    _rewrite_tally(results, tally, old, by_folder, heir)
                    write_json(path, tally)
        # The runs come last, so that an interrupted conversion is repeated.
        for folder, signature in signatures.items():
            document = load_results(folder) | {"failure": signature or old}
            write_json(folder / RESULTS, {SIGNATURE_VERSION_KEY: SIGNATURE_VERSION, **document})


def _rewrite_tally(
    results: Path, tally: campaign_stats.Tally, old: str, by_folder: Mapping[str, str], heir: str
) -> None:
    """Count each of a campaign's saved runs under its own signature."""
    if old in tally.seen:  # The remaining runs stay with the run that represents them.
        heir = by_folder.get(tally.seen[old].folder, heir)
    for folder in tally.folders:
        if old in tally.seen and by_folder.get(folder, heir) not in (heir, old):
            run = convert(load_results(results / folder), campaign_stats.Kept)
            began = campaign_stats.moment(run.started) or tally.began
            run = replace(run, failure=by_folder[folder], folder=folder, began=began)
            tally.reassign_run(run, old)
    tally.rename_signature(old, heir)


def _rewrite_failure_db(
    path: Path, old: str, by_folder: Mapping[str, str], heir: str, default: Failure
) -> None:
    """Divide a failure's record among the signatures of its runs. `heir` gets the remainder."""
    check_replaceable(path, FAILURE_DATABASE)
    known = decoded(path, dict[str, Failure]) if path.exists() else {}
    record = known.pop(old, default)
    remainder = record.count
    for signature, runs in Counter(by_folder.values()).items():
        merged = known.setdefault(signature, Failure(system=record.system))
        merged.first = min(filter(None, (merged.first, record.first)), default="")
        merged.last = max(merged.last, record.last)
        merged.link = merged.link or record.link
        merged.count += min(runs, remainder)
        remainder -= min(runs, remainder)
        if signature != old:
            merged.former_signatures = list(dict.fromkeys([*merged.former_signatures, old]))
    known[heir].count += remainder
    for example in record.examples:
        known[by_folder.get(str(Path(example.plan).parent), heir)].examples.append(example)
    write_json(path, known)
