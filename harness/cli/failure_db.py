"""The failure database, results/failures.json: saved examples, summaries and pruning."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import PlanError, UserError
from weaklink.harness.base.exit_codes import EXIT_UNKNOWN
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.cli.commands.shrink import ShrinkResult
from weaklink.harness.cli.layout import format_block, format_fields
from weaklink.harness.cli.terminal import echo
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.build import load_saved_plan
from weaklink.harness.runner.system_config import effective_system
from weaklink.harness.search.random_plans.cluster_config import (
    FUZZABLE_WORKLOAD_OPTIONS,
    can_resize_cluster,
)
from weaklink.harness.store import campaign_stats
from weaklink.harness.store.file_ownership import FAILURE_DATABASE, check_replaceable
from weaklink.harness.store.run_directory import (
    PLAN_FILE,
    SHRUNK_PLAN_FILE,
    delete_run_directory,
    exclusive_lock,
    safe_read_json,
    write_json,
)
from weaklink.harness.store.run_result import RunResult
from weaklink.harness.store.triage import (
    FAILURES_FILE,
    NOT_RUN,
    RETENTION_PERIOD,
    FailureExample,
    FailureRecord,
    TriageReport,
    load_triage,
)

MAX_EXAMPLES = 5  # Per failure.
RUN_RETENTION = timedelta(days=7)  # After this, a campaign's runs are deleted unless still needed.


class FailedRuns(Struct):
    """The runs of one campaign that have the same failure signature.

    Attributes:
        plan: The plan of the first run.
        runs: The results of the runs.
        shrink_result: The result of shrinking that plan, if any.
        saved_count: How many of the runs the database has already counted.
    """

    plan: Plan
    runs: list[RunResult]
    shrink_result: ShrinkResult | None = None
    saved_count: int = 0


class SavedExample(NamedTuple):
    """A plan that reproduced an earlier failure, with that failure's signature."""

    signature: str
    plan: Plan
    is_minimal: bool


def load_examples(results_dir: Path, plans: Sequence[Plan]) -> Iterator[SavedExample]:
    """Yield the saved plans of earlier failures, most recent failure first.

    Only those that test the same system and guarantees as `plans` are included.
    """
    records = _load_failures(results_dir / FAILURES_FILE).items()
    for signature, failure in sorted(records, key=lambda item: item[1].last, reverse=True):
        if failure.system in {effective_system(plan).name for plan in plans}:
            for example in failure.examples:
                plan = _load_example_plan(results_dir / example.plan)
                if plan and is_covered_by(plan, plans):
                    yield SavedExample(signature, plan, example.is_smallest)


def _load_example_plan(path: Path) -> Plan | None:
    """Load the saved plan of an earlier failure, or return None if it is missing or invalid."""
    if not path.is_file():  # The run was deleted.
        return None
    try:
        return load_saved_plan(path, ["test_count=1"]).plan
    except PlanError as error:
        echo(f"{path} is no longer a valid plan: {error}", err=True)
        return None


def is_covered_by(plan: Plan, plans: Sequence[Plan]) -> bool:
    """Return whether `plans` test the same system and guarantees as `plan`.

    This decides whether an earlier failure of `plan` is relevant to `plans`. An irrelevant failure
    may come from a seeded bug or an outdated expectation.

    Each system option of `plan` must have the same value in at least one of `plans`. Different
    options may match different plans, because `fuzz` mixes the options of its base plans.
    """
    system = effective_system(plan)
    same_system = [other for other in plans if effective_system(other).name == system.name]
    options = [effective_system(other).options for other in same_system]
    names = {*system.options, *(name for other in options for name in other)}
    return any(_guarantee_key(plan) == _guarantee_key(other) for other in same_system) and all(
        any(other.get(name) == system.options.get(name) for other in options) for name in names
    )


def _guarantee_key(plan: Plan) -> tuple[Any, ...]:
    """Return a value that is equal for two plans if they test the same guarantees.

    It leaves out the system's options, and the settings that `fuzz` randomizes.
    """
    fixed_options = {
        name: v
        for name, v in plan.workload.options.items()
        if name not in FUZZABLE_WORKLOAD_OPTIONS
    }
    nodes = 0 if can_resize_cluster(plan) else plan.nodes
    return plan.driver, plan.expect, plan.workload.name, fixed_options, nodes, plan.final_read_delay


def save_failures(
    failures: Mapping[str, FailedRuns], results_dir: Path, resolved: Collection[str] = ()
) -> None:
    """Merge failures, keyed by signature, into results/failures.json under a file lock.

    `resolved` has the signatures of failures that no longer reproduce from their saved plans. If
    the file cannot be written, print a warning.
    """
    try:
        results_dir.mkdir(parents=True, exist_ok=True)
        with exclusive_lock(results_dir):
            records = _load_failures(results_dir / FAILURES_FILE)
            for signature, failed_runs in failures.items():
                records[signature] = _updated_record(
                    failed_runs,
                    records.get(signature),
                    results_dir,
                    is_resolved=signature in resolved,
                )
                failed_runs.saved_count = len(failed_runs.runs)
            write_json(results_dir / FAILURES_FILE, records)
    except (OSError, UserError) as error:
        echo(f"cannot save the failure database: {error}", err=True)


def save_issue_link(results_dir: Path, signature: str, url: str) -> None:
    """Record the URL of the issue that tracks a failure.

    Raises:
        UserError: If the database cannot be updated.
    """
    try:
        with exclusive_lock(results_dir):
            records = _load_failures(results_dir / FAILURES_FILE)
            records.setdefault(signature, FailureRecord()).link = url
            write_json(results_dir / FAILURES_FILE, records)
    except OSError as error:
        raise UserError(
            f"{results_dir / FAILURES_FILE}: {error.strerror}", code=ErrorCode.RESULTS_UNREADABLE
        ) from None


def _updated_record(
    failed_runs: FailedRuns, previous: FailureRecord | None, results_dir: Path, *, is_resolved: bool
) -> FailureRecord:
    """Return a failure's database record, updated with the new runs in `failed_runs`.

    `previous` is the existing record, if any. `is_resolved` means that the plans saved in it no
    longer reproduce the failure.
    """
    first, last, new_count = (
        failed_runs.runs[0],
        failed_runs.runs[-1],
        len(failed_runs.runs) - failed_runs.saved_count,
    )
    record = FailureRecord(
        first.started, last.started, new_count, effective_system(failed_runs.plan).name
    )
    if previous:
        record.first, record.count, record.link = (
            previous.first or record.first,
            previous.count + new_count,
            previous.link,
        )
        record.former_signatures = previous.former_signatures
    examples = (
        [example for example in previous.examples if (results_dir / example.plan).is_file()]
        if previous
        else []
    )
    record.examples = _updated_examples(failed_runs, examples, results_dir, is_resolved=is_resolved)
    return record


def _updated_examples(
    failed_runs: FailedRuns, examples: list[FailureExample], results_dir: Path, *, is_resolved: bool
) -> list[FailureExample]:
    """Return a failure's list of saved example plans, updated after new failed runs.

    A plan from `failed_runs` is added to `examples` in any of these cases:

    - Shrinking produced the plan.
    - The existing examples no longer fail, which `is_resolved` indicates.
    - No existing example tests the same system and guarantees as the new runs.
    """
    first = failed_runs.runs[0]
    # Use the shrunk plan only if it reproduced the failure in a new process.
    shrink_result = (
        failed_runs.shrink_result
        if failed_runs.shrink_result and failed_runs.shrink_result.reproductions
        else None
    )
    retried = next(
        (example for example in examples if results_dir / example.plan == failed_runs.plan.path),
        None,
    )
    if shrink_result:
        path = shrink_result.plan.path
    elif (
        retried
        or first.exit_code == EXIT_UNKNOWN
        or (not is_resolved and _has_applicable_example(failed_runs, examples, results_dir))
    ):
        return examples  # An unknown run only missed a threshold of its plan.
    else:  # An interrupted shrink may have left a smaller plan.
        paths = (
            (first.directory / SHRUNK_PLAN_FILE, first.directory / PLAN_FILE)
            if first.directory
            else ()
        )
        path = next((path for path in paths if path.is_file()), None)
    if path is None:
        return examples
    relative_path = os.path.relpath(path.resolve(), results_dir.resolve())
    new_example = FailureExample(relative_path, bool(shrink_result and shrink_result.is_minimal))
    others = [
        other
        for other in examples
        if other is not retried and (results_dir / other.plan).parent != path.parent
    ]
    return (
        [new_example, *others][:MAX_EXAMPLES]
        if shrink_result
        else [*others[: MAX_EXAMPLES - 1], new_example]
    )


def _has_applicable_example(
    failed_runs: FailedRuns, examples: Sequence[FailureExample], results_dir: Path
) -> bool:
    """Return whether any saved example tests the same system and guarantees as `failed_runs`."""
    plans = (_load_example_plan(results_dir / example.plan) for example in examples)
    return any(plan and is_covered_by(plan, [failed_runs.plan]) for plan in plans)


def format_failure_groups(
    triage: TriageReport, failures: Mapping[str, FailedRuns], retried: Collection[str]
) -> list[str]:
    """Format a paragraph for each distinct failure, for the summary of a campaign.

    A campaign is one invocation of `fuzz` or `chaos`. A failure is included if it has just
    occurred, if its saved plans were rerun, or if its status has just changed. The paths and
    command of a failure's first run are omitted, because the campaign has already printed them.

    Args:
        triage: All known failures. The paragraphs follow the order and wording of the triage page.
        failures: The failed runs of this campaign, by failure signature.
        retried: The signatures of the failures whose saved plans were rerun.
    """
    paragraphs = []
    for group in triage.groups:
        failed_runs, states = (
            failures.get(group.signature),
            [mark.state for mark in group.statuses[-2:]],
        )
        state_changed = not group.statuses[-1].runs and group.state not in (states[0], NOT_RUN)
        if not (failed_runs or state_changed or group.signature in retried):
            continue
        fields = {"History": group.explanation, "Issue": group.link}
        is_printed = failed_runs is not None and group.reproduce == failed_runs.runs[0].reproduce
        if failed_runs and failed_runs.shrink_result:
            fields["Shrunk"] = failed_runs.shrink_result.summary
        if failed_runs and not is_printed:
            fields |= {
                "Failure": str(group.failure_report or ""),
                "Directory": str(group.run_dir or ""),
                "Reproduce": group.reproduce,
            }
        subject = "the failure above" if is_printed and len(failures) == 1 else group.summary
        heading = f"{group.state}: {subject}"
        paragraphs.append(format_block(heading, format_fields(fields)) + "\n")
    return paragraphs


def prune_old_results(results_dir: Path, now: datetime) -> None:
    """Delete old results of campaigns (`fuzz` and `chaos`) from the results directory.

    A campaign's runs are deleted after RUN_RETENTION. A run is kept if a known failure still needs
    it: as the representative run, for its saved plan, or in its reproduction command.

    Failure records and statistics are deleted after RETENTION_PERIOD. Runs from other commands are
    never deleted.
    """
    try:
        ensure_inside(results_dir, results_dir / campaign_stats.TALLIES_DIRECTORY)
        all_stats = campaign_stats.load_tallies(results_dir)
        expired = {
            path: entry for path, entry in all_stats.items() if now - entry.ended > RUN_RETENTION
        }
        if not expired:
            return
        with exclusive_lock(results_dir):
            records = _load_failures(results_dir / FAILURES_FILE)
            for signature, failure in [*records.items()]:
                if now - (campaign_stats.parse_datetime(failure.last) or now) > RETENTION_PERIOD:
                    del records[signature]
            write_json(results_dir / FAILURES_FILE, records)
            triage = load_triage(results_dir)
            needed = {group.run_dir for group in triage.groups}
            needed |= {
                (results_dir / example.plan).parent
                for entry in records.values()
                for example in entry.examples
            }
            commands = " ".join(group.reproduce for group in triage.groups)
            existing = {run.directory for run in triage.runs}  # Paths in a tally are untrusted.
            for path, stats in expired.items():
                run_dirs = {
                    results_dir / run_dir for run_dir in existing.intersection(stats.directories)
                }
                needed |= {run_dir for run_dir in run_dirs if run_dir.name in commands}
                for run_dir in run_dirs - needed:
                    delete_run_directory(run_dir)
                if now - stats.ended > RETENTION_PERIOD and not run_dirs & needed:
                    path.unlink()
    except (OSError, UserError) as error:
        echo(f"old results cannot be deleted: {error}", err=True)


def _load_failures(path: Path) -> dict[str, FailureRecord]:
    """Load the failure records by signature. A missing or corrupt file gives none.

    A corrupt file is renamed to a backup.

    Raises:
        ForeignFileError: If Weaklink did not write the file.
    """
    if not path.exists():
        return {}
    check_replaceable(path, FAILURE_DATABASE)
    try:
        return safe_read_json(path, dict[str, FailureRecord])
    except UserError as error:
        backup = path.with_name(f"{path.name}.{datetime.now():%Y%m%dT%H%M%S}")
        echo(f"{error}; moved to {backup}", err=True)
        path.rename(backup)
        return {}
