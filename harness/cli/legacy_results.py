"""Convert a results directory whose signatures were derived from messages (version 1).

Without the conversion, every known failure would be reported as new when it recurs. The old
signatures are never parsed. Instead, a few saved runs of each one are examined again:

1. The saved history is checked again, which runs no code from the plan.
2. A node crash is recovered from its record in results.json, because it may be hard to reproduce.
3. Otherwise, as for a violated invariant, the saved plan is run again with its seed. This happens
   only if the caller trusts the plan; if not, the run is left for a later command.

The signature is then replaced in results.json, failures.json and the campaign tallies. A failure
that no longer reproduces keeps its old signature.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import MsgspecError, Struct, convert
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorFields, ErrorInfo, UserError, WeaklinkError
from weaklink.harness.cli.execution import attempt, outcome_of
from weaklink.harness.cli.terminal import say
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.drivers.live.hosts.scratch import ScratchDirectory
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.renames import RENAMED_CHECKERS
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
    PLAN,
    RESULTS,
    SIGNATURE_VERSION,
    SIGNATURE_VERSION_KEY,
    ask_inside,
    decoded,
    exclusive_lock,
    load_results,
    write_json,
)
from weaklink.harness.store.run_result import Judged, RunResult, decisive
from weaklink.harness.store.triage import FAILURES, Failure

MAX_SAMPLES = 3  # Runs that are examined per old signature.

# How version 1 recorded a crash. Later releases do not write this format.
_CRASH_RECORD = re.compile(
    r"node (?P<node>\S+) ended by itself \((?P<how>exit code|signal) (?P<number>\d+)\)"
    r"(?:; \d+ times in all)?; last lines of .*?: (?P<log>(?:\n  (?:(?!; node ).)*)*)"
)


class _LegacyRun(Struct):
    """The parts of a version 1 results.json that the conversion needs."""

    failure: str = ""
    exit: int = 0
    started: str = ""
    results: dict[str, Judged] = {}


class _UntrustedPlan(Exception):
    """The conversion of a run needs a replay that the caller did not allow."""


def convert_signatures(results: Path, may_replay: Callable[[Plan], bool]) -> None:
    """Convert the failures in a results directory to the current signatures.

    Errors are reported on stderr, and are not raised.

    Args:
        results: The results directory. It need not exist.
        may_replay: Returns whether a saved plan may be executed.
    """
    for old, runs in _legacy_failures(results).items():
        try:
            samples = {
                folder: signature
                for folder in sorted(runs, key=lambda folder: folder.name)[-MAX_SAMPLES:]
                if (signature := _current_signature(folder, runs[folder], may_replay))
            }
            _rewrite(results, old, runs, samples)
        except _UntrustedPlan:
            continue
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
        UserError: If the run directory cannot be read.
    """
    saved = convert(load_results(folder).get("results", {}), dict[str, Judged])
    if all(one.findings or one.verdict != Verdict.INVALID for one in saved.values()):
        return saved
    recovered = _recover_findings(folder, saved)
    return recovered if recovered.keys() == saved.keys() else _replay(plan).results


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


def _current_signature(folder: Path, run: _LegacyRun, may_replay: Callable[[Plan], bool]) -> str:
    """Return the current signature of a run's failure, or "" if it cannot be determined."""
    try:
        plan = read_plan(folder / PLAN, ["test_count=1"])
    except UserError:
        return ""
    check = next(iter(decisive(run.results)), "")  # Empty if the run ended with an error.
    if check:
        with suppress(UserError):
            if recovered := _recover_findings(folder, run.results).get(check):
                return run_signature(plan, {check: recovered})
    if not may_replay(plan):
        raise _UntrustedPlan
    say(f"{folder}: replaying this run once to update its failure signature", err=True)
    with suppress(WeaklinkError):
        outcome = _replay(plan)
        failed = next(iter(decisive(outcome.results)), "")
        if outcome.exit == run.exit and RENAMED_CHECKERS.get(failed, failed) == check:
            return outcome.failure
    return ""


def _recover_findings(folder: Path, saved: Mapping[str, Judged]) -> dict[str, Judged]:
    """Return the saved results whose findings can be recovered without a replay."""
    rechecked = recheck_run(folder).results
    recovered = {}
    for name, judged in saved.items():
        result = rechecked.get(name)
        if judged.verdict == Verdict.VALID:
            recovered[name] = judged
        elif result and result.verdict == judged.verdict and result.findings:
            recovered[name] = replace(judged, findings=result.findings)
        elif name == "node-crashes" and (crash := _CRASH_RECORD.match(judged.cause or "")):
            status = int(crash["number"]) * (-1 if crash["how"] == "signal" else 1)
            fields = ErrorFields(node=crash["node"], exit_status=status, log_tail=crash["log"])
            error = ErrorInfo(ErrorCode.NODE_CRASHED, f"node {crash['node']} crashed", fields)
            recovered[name] = replace(judged, findings=(error_finding(error),))
    return recovered


def _replay(plan: Plan) -> RunResult:
    """Run a plan in a worker process, and save nothing."""
    with ScratchDirectory() as scratch:
        options = RunOptions(results=scratch, retention=Retention.NONE)
        ((_, _, outcome),) = carry_out(partial(attempt, options=options), [plan], 1, patience)
    return outcome_of(outcome, plan, "")


def _rewrite(
    results: Path, old: str, runs: Mapping[Path, _LegacyRun], samples: Mapping[Path, str]
) -> None:
    """Replace one old signature in all files. `samples` has the new signatures of some runs."""
    signatures = [signature for signature, _ in Counter(samples.values()).most_common()]
    with exclusive_lock(results):
        if signatures:
            started = [run.started for run in runs.values()]
            default = Failure(first=min(started), last=max(started))
            _rewrite_failure_db(results / FAILURES, old, signatures, default)
            for path, tally in campaign_stats.tallies(results).items():
                if old in tally.seen or old in tally.retried:
                    ask_inside(results, path)
                    tally.rename_signature(old, signatures[0])
                    write_json(path, tally)
        # The runs come last, so that an interrupted conversion is repeated.
        for folder in runs:
            signature = samples.get(folder, signatures[0] if signatures else old)
            document = load_results(folder) | {"failure": signature}
            write_json(folder / RESULTS, {SIGNATURE_VERSION_KEY: SIGNATURE_VERSION, **document})


def _rewrite_failure_db(path: Path, old: str, signatures: Sequence[str], default: Failure) -> None:
    """Move a failure's record to its new signatures. The first one inherits count and examples."""
    check_replaceable(path, FAILURE_DATABASE)
    known = decoded(path, dict[str, Failure]) if path.exists() else {}
    record = known.pop(old, default)
    for signature in signatures:
        merged = known.setdefault(signature, Failure(system=record.system))
        merged.first = min(filter(None, (merged.first, record.first)), default="")
        merged.last = max(merged.last, record.last)
        merged.link = merged.link or record.link
        merged.former_signatures = list(dict.fromkeys([*merged.former_signatures, old]))
    known[signatures[0]].count += record.count
    known[signatures[0]].examples += record.examples
    write_json(path, known)
