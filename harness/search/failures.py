"""Choose the failing plans that a campaign saves in the failure database, and those it retries."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import PlanError, UserError
from weaklink.harness.base.exit_codes import EXIT_UNKNOWN
from weaklink.harness.base.log import log_warning
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.build.describe.plan_info import find_program_names
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.safe_settings import (
    change_settings,
    find_safe_settings,
    flatten_options,
)
from weaklink.harness.build.system_config import effective_system
from weaklink.harness.plan.migration import (
    add_former_directories,
    add_former_outcomes,
    omit_former_defaults,
)
from weaklink.harness.plan.schema import Plan
from weaklink.harness.replay.packing import load_run_result
from weaklink.harness.results import failure_db
from weaklink.harness.results.lookup import find_results_directory
from weaklink.harness.results.run_directory import PLAN_FILE, SHRUNK_PLAN_FILE
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.triage import MAX_EXAMPLES, FailureExample, FailureRecord
from weaklink.harness.search.accepted_file import AcceptanceScope, get_acceptance_scope
from weaklink.harness.search.random_plans.cluster_config import (
    FUZZABLE_WORKLOAD_OPTIONS,
    can_resize_cluster,
    list_cluster_sizes,
)
from weaklink.harness.search.random_plans.system_settings import is_bundled, list_tuning_options
from weaklink.harness.search.shrink.saved_run import ShrinkResult
from weaklink.nemesis.catalog import get_declared_name


class FailedRuns(Struct):
    """The runs of one campaign that have the same failure signature.

    Attributes:
        plan: The plan of the first run.
        runs: The results of the runs.
        shrink_result: The result of shrinking that plan, if any.
        needs_shrinking: Whether that plan could be shrunk, but shrinking has not ended.
        was_shrinking_tried: Whether shrinking has ended, with or without a result.
        shrinking_timed_out: Whether it has no result because its time ran out.
        saved_count: How many of the runs the database has already counted.
        scope: The plan file and cell from which `plan` was derived, if any.
    """

    plan: Plan
    runs: list[RunResult]
    shrink_result: ShrinkResult | None = None
    needs_shrinking: bool = False
    was_shrinking_tried: bool = False
    shrinking_timed_out: bool = False
    saved_count: int = 0
    scope: AcceptanceScope | None = None


class SavedExample(NamedTuple):
    """A plan that reproduced an earlier failure, with that failure's signature."""

    signature: str
    plan: Plan
    is_minimal: bool
    scope: AcceptanceScope | None


def load_examples(results_dir: Path, plans: Sequence[Plan]) -> Iterator[SavedExample]:
    """Yield the saved plans of earlier failures, most recent failure first.

    Only those that test the same system and guarantees as `plans` are included.
    """
    records = failure_db.load_failures(results_dir, find_program_names(plans)).items()
    for signature, failure in sorted(records, key=lambda item: item[1].last, reverse=True):
        if failure.system in {effective_system(plan).name for plan in plans}:
            for example in failure.examples:
                plan = _load_example_plan(results_dir / example.plan)
                if plan and is_covered_by(plan, plans):
                    scope = _find_scope(example, plan, plans)
                    yield SavedExample(signature, plan, example.is_smallest, scope)


def find_run_scope(run_dir: Path) -> AcceptanceScope | None:
    """Return the plan file and cell from which a saved run comes, if that is known.

    Only a campaign saves the cell. Other runs get the entries that apply to every cell.
    """
    results_dir = find_results_directory(run_dir)
    for failure in failure_db.load_failures(results_dir).values():
        for example in failure.examples:
            if (results_dir / example.plan).parent.resolve() == run_dir.resolve():
                return _get_saved_scope(example)
    origin = load_run_result(run_dir).origin
    if origin and os.path.isfile(origin.key.plan):
        return AcceptanceScope(Path(origin.key.plan))
    return None


def _find_scope(
    example: FailureExample, saved: Plan, plans: Sequence[Plan]
) -> AcceptanceScope | None:
    """Return where an example came from. If its file is gone, one of `plans` takes its place."""
    if os.path.isfile(example.base_file):
        return _get_saved_scope(example)
    base = next((plan for plan in plans if is_covered_by(saved, [plan])), plans[0])
    return get_acceptance_scope(base)


def _get_saved_scope(example: FailureExample) -> AcceptanceScope | None:
    if not example.base_file:
        return None
    return AcceptanceScope(Path(example.base_file), example.base_cell)


def _load_example_plan(path: Path) -> Plan | None:
    """Load the saved plan of an earlier failure, or return None if it is missing or invalid."""
    if not path.is_file():  # The run was deleted.
        return None
    try:
        return load_built_plan(path, ["test_count=1"], warns=False).plan
    except PlanError as error:
        log_warning(f"{path} is no longer a valid plan: {error}")
        return None


def is_covered_by(plan: Plan, plans: Sequence[Plan]) -> bool:
    """Return whether `plans` test the same system and guarantees as `plan`.

    This decides whether an earlier failure of `plan` is relevant to `plans`. An irrelevant failure
    may come from a seeded bug or an outdated expectation.

    Each system option of `plan` must have the same value in at least one of `plans`, unless `fuzz`
    varies it. Different options may match different plans, because `fuzz` mixes the options of its
    base plans.
    """
    system = effective_system(plan)
    same_system = [other for other in plans if effective_system(other).name == system.name]
    # A failure under a fault that is no longer declared as tolerated breaks no promise.
    declared = {entry.fault for other in same_system for entry in other.fuzz.list_tolerated()}
    withdrawn = {entry.fault for entry in plan.fuzz.list_tolerated()} - declared
    if any(get_declared_name(fault.name, fault.options) in withdrawn for fault in plan.nemesis):
        return False
    if any(_is_declared_variation(plan, other) for other in same_system):
        return True
    if not any(_has_same_guarantees(plan, other) for other in same_system):
        return False

    options = [effective_system(other).options for other in same_system]
    system = omit_former_defaults(system, effective_system(same_system[0]))
    options += [add_former_outcomes(other) for other in options]
    options += [add_former_directories(other) for other in options]
    names = {*system.options, *(name for other in options for name in other)}
    if is_bundled(plan):
        for name in list_tuning_options(ResolvedPlan(plan)):
            if not any(other.pins_setting(name) for other in same_system):
                names.discard(name)
    return all(
        any(other.get(name) == system.options.get(name) for other in options) for name in names
    )


def _is_declared_variation(plan: Plan, base: Plan) -> bool:
    """Return whether a plan's system differs from that of `base` only in what is declared safe."""
    if is_bundled(base):
        return False
    if not _has_same_guarantees(replace(plan, system=base.system, nodes=base.nodes), base):
        return False
    resolved = ResolvedPlan(base)
    if resolved.errors or plan.nodes not in (base.nodes, *list_cluster_sizes(resolved)):
        return False
    resized = resolved.with_changes(nodes=plan.nodes)  # Some settings need several nodes.
    if resized.errors:
        return False
    blanks = dict.fromkeys(find_safe_settings(resized))
    options = change_settings(plan.system, blanks).options
    base_options = change_settings(base.system, blanks).options
    return flatten_options(options) == flatten_options(base_options)


def _has_same_guarantees(saved: Plan, base: Plan) -> bool:
    workload = omit_former_defaults(saved.workload, base.workload)
    return _guarantee_key(replace(saved, workload=workload)) == _guarantee_key(base)


def _guarantee_key(plan: Plan) -> tuple[Any, ...]:
    """Return a value that is equal for two plans if they test the same guarantees.

    It leaves out the system's options, and the settings that `fuzz` randomizes.
    """
    fixed_options = {
        name: value
        for name, value in plan.workload.options.items()
        if name not in FUZZABLE_WORKLOAD_OPTIONS
    }
    nodes = 0 if can_resize_cluster(plan) else plan.nodes
    return plan.driver, plan.expect, plan.workload.name, fixed_options, nodes, plan.final_read_delay


def save_failures(
    failures: Mapping[str, FailedRuns], results_dir: Path, resolved: Collection[str] = ()
) -> None:
    """Merge failures, keyed by signature, into results/failures.json under a file lock.

    `resolved` has the signatures of failures that no longer reproduce from their saved plans. If
    the file cannot be written, log a warning.
    """
    try:
        results_dir.mkdir(parents=True, exist_ok=True)
        program_names = find_program_names(failure.plan for failure in failures.values())
        with failure_db.edit_failures(results_dir, program_names) as records:
            for signature, failed_runs in failures.items():
                records[signature] = _updated_record(
                    failed_runs,
                    records.get(signature),
                    results_dir,
                    is_resolved=signature in resolved,
                )
                failed_runs.saved_count = len(failed_runs.runs)
    except (OSError, UserError) as error:
        log_warning(f"cannot save the failure database: {error}")


def save_shrunk_example(run_dir: Path, shrunk: ShrinkResult) -> None:
    """Let later searches retry the shrunk plan of a run, if they know its failure.

    If the database cannot be written, log a warning.
    """
    results_dir = find_results_directory(run_dir)
    program_names = find_program_names([shrunk.plan])
    signature = shrunk.outcome.signature
    try:
        if signature not in failure_db.load_failures(results_dir, program_names):
            return
        failed_runs = FailedRuns(
            shrunk.plan, [shrunk.outcome], shrunk, scope=find_run_scope(run_dir)
        )
        with failure_db.edit_failures(results_dir, program_names) as records:
            record = records[signature]
            record.examples = _updated_examples(
                failed_runs, record.examples, results_dir, is_resolved=False
            )
    except (OSError, UserError) as error:
        log_warning(f"cannot save the failure database: {error}")


def _updated_record(
    failed_runs: FailedRuns, previous: FailureRecord | None, results_dir: Path, *, is_resolved: bool
) -> FailureRecord:
    """Return a failure's database record, updated with the new runs in `failed_runs`.

    `previous` is the existing record, if any. `is_resolved` means that the plans saved in it no
    longer reproduce the failure.
    """
    first = failed_runs.runs[0]
    last = failed_runs.runs[-1]
    new_count = len(failed_runs.runs) - failed_runs.saved_count
    record = FailureRecord(
        first.started, last.started, new_count, effective_system(failed_runs.plan).name
    )
    examples = []
    if previous:
        record.first = previous.first or record.first
        record.count = previous.count + new_count
        record.link = previous.link
        record.former_signatures = previous.former_signatures
        examples = [
            example for example in previous.examples if (results_dir / example.plan).is_file()
        ]
    record.examples = _updated_examples(failed_runs, examples, results_dir, is_resolved=is_resolved)
    return record


def _updated_examples(
    failed_runs: FailedRuns, examples: list[FailureExample], results_dir: Path, *, is_resolved: bool
) -> list[FailureExample]:
    """Return a failure's list of saved example plans, updated after new failed runs.

    A plan from `failed_runs` is added to `examples` in any of these cases:

    - Shrinking produced the plan.
    - The existing examples no longer fail, which `is_resolved` indicates.
    - No existing example has the same scope, system and guarantees as the new runs.
    """
    first = failed_runs.runs[0]
    shrink_result = failed_runs.shrink_result
    retried = next(
        (example for example in examples if results_dir / example.plan == failed_runs.plan.path),
        None,
    )

    if shrink_result:
        path = shrink_result.plan.path
    elif retried or first.exit_code == EXIT_UNKNOWN:
        return examples  # An unknown run only missed a threshold of its plan.
    elif not is_resolved and _has_applicable_example(failed_runs, examples, results_dir):
        return examples
    else:
        path = _find_smallest_plan(first.directory) if first.directory else None
    if path is None:
        return examples

    relative_path = os.path.relpath(path.resolve(), results_dir.resolve())
    new_example = FailureExample(relative_path, bool(shrink_result and shrink_result.is_minimal))
    if failed_runs.scope:
        new_example.base_file = str(failed_runs.scope.plan_file)
        new_example.base_cell = failed_runs.scope.cell
    others = [
        other
        for other in examples
        if other is not retried and Path(other.plan).parent != Path(relative_path).parent
    ]
    if shrink_result:  # A shrunk plan is retried first.
        return [new_example, *others][:MAX_EXAMPLES]
    return [*others[: MAX_EXAMPLES - 1], new_example]


def _find_smallest_plan(run_dir: Path) -> Path | None:
    """Return the plan file of a run, or the smaller one that an interrupted shrink has left."""
    for name in (SHRUNK_PLAN_FILE, PLAN_FILE):
        if (run_dir / name).is_file():
            return run_dir / name
    return None


def _has_applicable_example(
    failed_runs: FailedRuns, examples: Sequence[FailureExample], results_dir: Path
) -> bool:
    """Return whether an example has the scope, system and guarantees of `failed_runs`."""
    plans = (
        _load_example_plan(results_dir / example.plan)
        for example in examples
        if _get_saved_scope(example) == failed_runs.scope
    )
    return any(plan and is_covered_by(plan, [failed_runs.plan]) for plan in plans)
