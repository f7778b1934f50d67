"""What campaigns remember of failures in results/failures.json, what they say of them, and what
they forget."""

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
from weaklink.harness.cli.commands.shrink import ShrinkResult
from weaklink.harness.cli.terminal import echo
from weaklink.harness.fuzz.cluster_config import FUZZABLE_WORKLOAD_OPTIONS, can_resize_cluster
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.build import load_saved_plan
from weaklink.harness.runner.system_config import effective_system
from weaklink.harness.store import campaign_stats
from weaklink.harness.store.ownership import FAILURE_DATABASE, check_replaceable
from weaklink.harness.store.run_directory import (
    PLAN_FILE,
    SHRUNK_PLAN_FILE,
    delete_run_directory,
    ensure_inside,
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

MAX_EXAMPLES = 5  # examples of a failure
RUN_RETENTION = timedelta(days=7)  # for which all runs of a campaign are kept


class FailedRuns(Struct):
    """Runs that failed alike, of which so many are `saved_count` in what is remembered, the plan of the
    first, and what that was made smaller to."""

    plan: Plan
    runs: list[RunResult]
    shrink_result: ShrinkResult | None = None
    saved_count: int = 0


class SavedExample(NamedTuple):
    """What an earlier failure is called, a plan that showed it, and whether it `is_minimal`."""

    signature: str
    plan: Plan
    is_minimal: bool


def load_examples(results_dir: Path, plans: Sequence[Plan]) -> Iterator[SavedExample]:
    """Examples of the earlier failures of what these plans test, those seen last first."""
    records = _load_failures(results_dir / FAILURES_FILE).items()
    for signature, failure in sorted(records, key=lambda item: item[1].last, reverse=True):
        if failure.system in {effective_system(plan).name for plan in plans}:
            for example in failure.examples:
                plan = _load_example_plan(results_dir / example.plan)
                if plan and is_covered_by(plan, plans):
                    yield SavedExample(signature, plan, example.is_smallest)


def _load_example_plan(path: Path) -> Plan | None:
    if not path.is_file():  # whoever deletes a run has no more use for it
        return None
    try:
        return load_saved_plan(path, ["test_count=1"]).plan
    except PlanError as error:
        echo(f"{path} is no plan any more: {error}", err=True)
        return None


def is_covered_by(plan: Plan, plans: Sequence[Plan]) -> bool:
    """Whether these plans promise what this one does: else it tells of another system, of one that
    is broken on purpose, or of what nobody expects now. `explore` mixes the options of systems."""
    system = effective_system(plan)
    same_system = [other for other in plans if effective_system(other).name == system.name]
    options = [effective_system(other).options for other in same_system]
    names = {*system.options, *(name for other in options for name in other)}
    return any(_guarantee_key(plan) == _guarantee_key(other) for other in same_system) and all(
        any(other.get(name) == system.options.get(name) for other in options) for name in names
    )


def _guarantee_key(plan: Plan) -> tuple[Any, ...]:
    """What a verdict may rest on, besides the options of the system."""
    fixed_options = {
        name: v
        for name, v in plan.workload.options.items()
        if name not in FUZZABLE_WORKLOAD_OPTIONS
    }
    nodes = 0 if can_resize_cluster(plan) else plan.nodes
    return plan.driver, plan.expect, plan.workload.name, fixed_options, nodes, plan.recovery_time


def save_failures(
    failures: Mapping[str, FailedRuns], results_dir: Path, resolved: Collection[str] = ()
) -> None:
    """Write down what is new of these failures, beside what other campaigns do at the same time;
    say so where that cannot be. Those that are `resolved` were not shown by their examples."""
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
        echo(f"failures cannot be remembered: {error}", err=True)


def save_issue_link(results_dir: Path, signature: str, url: str) -> None:
    """Remember where a failure is reported. Raises UserError."""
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
    """What is known of a failure now."""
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
    """Those that are `examples`, with a new one where there is a smaller plan, or where none of them
    would be tried or shows the failure any more."""
    first = failed_runs.runs[0]
    # it fails in a new process, too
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
        or first.exit == EXIT_UNKNOWN
        or (not is_resolved and _has_applicable_example(failed_runs, examples, results_dir))
    ):
        return examples  # an unknown one only lacks what its plan asks for
    else:  # making it smaller may have been stopped
        paths = (first.folder / SHRUNK_PLAN_FILE, first.folder / PLAN_FILE) if first.folder else ()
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
    """Whether an example would be tried where these runs failed."""
    plans = (_load_example_plan(results_dir / example.plan) for example in examples)
    return any(plan and is_covered_by(plan, [failed_runs.plan]) for plan in plans)


def format_failure_groups(
    triage: TriageReport, failures: Mapping[str, FailedRuns], retried: Collection[str]
) -> list[str]:
    """A paragraph for each cause that a campaign saw, or of which it `retried` an example, and for
    each whose state has changed this night; in the order and the words of the morning's page."""
    paragraphs = []
    for group in triage.groups:
        failed_runs, states = (
            failures.get(group.signature),
            [mark.state for mark in group.statuses[-2:]],
        )
        state_changed = not group.statuses[-1].runs and group.state not in (states[0], NOT_RUN)
        if not (failed_runs or state_changed or group.signature in retried):
            continue
        fields = {"cause": group.signature, "so far": group.explanation}
        if failed_runs:
            fields |= {"again": group.command, "brief": str(group.failure_report or "")}
            fields |= {"folder": str(group.run_dir or "")}
            fields |= {
                "smaller": failed_runs.shrink_result.summary if failed_runs.shrink_result else ""
            }
        fields["see"] = group.link
        details = (f"  {label:<8} {text}" for label, text in fields.items() if text)
        paragraphs.append("\n".join([f"{group.state}: {group.headline}", *details]))
    return paragraphs


def prune_old_results(results_dir: Path, now: datetime) -> None:
    """Keep a folder of results from growing night after night. The runs that campaigns left are
    deleted once they are no longer FRESH, but for those that show a cause, or hold an example or
    the plan of a cause's command. Failures and tallies are FORGOTTEN later. Runs that were made by
    other commands stay."""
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
            commands = " ".join(group.command for group in triage.groups)
            existing = {run.folder for run in triage.runs}  # a tally may name anything
            for path, stats in expired.items():
                run_dirs = {
                    results_dir / run_dir for run_dir in existing.intersection(stats.folders)
                }
                needed |= {run_dir for run_dir in run_dirs if run_dir.name in commands}
                for run_dir in run_dirs - needed:
                    delete_run_directory(run_dir)
                if now - stats.ended > RETENTION_PERIOD and not run_dirs & needed:
                    path.unlink()
    except (OSError, UserError) as error:
        echo(f"old results cannot be deleted: {error}", err=True)


def _load_failures(path: Path) -> dict[str, FailureRecord]:
    """The failures that earlier campaigns saw; none where the file is missing or damaged. Raises
    ForeignFileError if Weaklink did not write it."""
    if not path.exists():
        return {}
    check_replaceable(path, FAILURE_DATABASE)
    try:
        return safe_read_json(path, dict[str, FailureRecord])
    except UserError as error:
        backup = path.with_name(f"{path.name}.{datetime.now():%Y%m%dT%H%M%S}")
        echo(f"{error}; put aside as {backup}", err=True)
        path.rename(backup)
        return {}
