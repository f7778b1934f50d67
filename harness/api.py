"""The library entry points, `weaklink.run`, `weaklink.run_matrix` and `weaklink.start`."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.hash_seed import is_hash_seed_fixed
from weaklink.harness.build import plan_loader
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.build.describe.plan_info import simulates_user_code
from weaklink.harness.build.libraries import prepare_dependencies, prepare_packages
from weaklink.harness.build.plan_builder import as_plan
from weaklink.harness.executors.batch import list_runs, run_in_parallel, run_with_overrides
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.executors.series import run_test
from weaklink.harness.executors.subprocess_run import run_in_subprocess, run_in_user_namespace
from weaklink.harness.interactive.cluster import Cluster
from weaklink.harness.interactive.system_loader import load_system
from weaklink.harness.plan.kind import load_class
from weaklink.harness.plan.lookup import find_plan_file
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.parser import PlanDraft
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.yaml_source import build_tree
from weaklink.harness.publishing.matrices import MatrixCollector, MatrixResult
from weaklink.harness.publishing.reports import refresh_index
from weaklink.harness.results.repro_command import (
    format_current_command,
    format_episode_command,
    format_repro_command,
)
from weaklink.harness.results.run_origin import trace_origin
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan


def run(
    plan: str | Path | Mapping[str, Any], *overrides: str, results_dir: str | Path = "results"
) -> RunResult:
    """Run a plan once, and check the recorded history.

    A simulated run that fails is repeated once. The result's `replay` says whether it reproduced.
    A test with episodes continues after a failure. The result is then that of the first run that
    failed, and its `episode_table` has the verdicts and the findings of the whole test.
    If the plan has a matrix, select one cell with the overrides, or use `run_matrix`.

    Args:
        plan: The path of a plan file, the name of a bundled plan, or a mapping with the same keys
            as a plan file. A mapping may contain classes and functions where a file would name
            them.
        *overrides: Overrides in the syntax of `weaklink run --set`, such as "seed=3".
        results_dir: The directory in which the run directory is created.

    Returns:
        The result. Its exit code is 0 if every verdict matches the plan's expectation, 1 if one
            does not, and 2 if one is unknown. `evidence.performance` has the latency and the
            throughput, by phase and operation.

    Raises:
        PlanError: If the plan is invalid.
        InfrastructureError: If the nodes cannot be started.
    """
    return load_and_run_plan(plan, overrides, Path(results_dir))[0]


def run_matrix(
    plan: str | Path | Mapping[str, Any],
    *overrides: str,
    matrix: Mapping[str, Sequence[Any]] | None = None,
    jobs: int | None = None,
    results_dir: str | Path = "results",
) -> MatrixResult:
    """Run each cell of a plan's matrix `test_count` times, and save a page, a plot and a CSV file.

    Example:
        result = weaklink.run_matrix("craq-kill-tail", matrix={"nodes": [3, 5, 7]})
        assert result.passed, result.table

    Args:
        plan: A plan file, the name of a bundled plan, or a mapping; see `run`.
        *overrides: Overrides in the syntax of `weaklink run --set`, such as "test_count=5".
        matrix: Dimensions to add or replace, as with `--matrix`: a list of values for each key.
        jobs: The number of parallel runs. None means one for each CPU. Live cells, and those of
            a mapping, run one at a time.
        results_dir: The directory in which the runs and the report are saved.

    Returns:
        The result. A cell whose nodes cannot be started has the exit code 255.

    Raises:
        UserError: Before anything runs, if there is no matrix, or a cell or an argument is invalid.
    """
    if jobs is not None and jobs < 1:
        raise UserError(f"jobs: expected at least 1, got {jobs}")
    flags = PlanOverrides(
        set_options=overrides,
        results_dir=Path(results_dir),
        matrix=tuple(_format_dimension(key, values) for key, values in (matrix or {}).items()),
    )
    source = plan if isinstance(plan, Mapping) else find_plan_file(plan)
    cells = plan_loader.load_cells(source, flags, load_built_plan)
    for built in cells:
        prepare_dependencies(built.plan, built.list_systems())
    plans = [built.plan for built in cells]
    if not plans[0].cell:
        raise UserError(f"{plans[0].name} has no matrix: pass `matrix`, or use `weaklink.run`")

    collector = MatrixCollector(plans, flags)
    runs = list(map(as_plan, list_runs(cells)))
    try:
        if all(map(_can_use_subprocess, plans)):
            executor = ExecutorConfig(jobs)
            workers = min(len(runs), executor.parallelism(plans))
            run_in_parallel(
                runs, flags, executor, workers, on_result=collector.add, on_progress=lambda *_: None
            )
        else:
            execute = partial(run_with_overrides, flags, command=format_current_command())
            for cell in runs:
                collector.add(run_in_user_namespace(execute, cell), cell)
    finally:
        results = collector.save()
        refresh_index(flags.results_dir)
    return results[0]


def _format_dimension(key: str, values: Sequence[Any]) -> str:
    """Convert a dimension to the argument of `--matrix`."""
    from weaklink.harness.plan.yaml_writer import format_yaml

    if isinstance(values, str) or not isinstance(values, Sequence):
        raise UserError(f"matrix: expected a list of values for {key}, got {values!r}")
    data = build_tree(list(values), f".matrix.{key}").to_builtins()
    text = format_yaml(data, width=sys.maxsize, flow_style=True)
    return f"{key}={text.strip().removeprefix('[').removesuffix(']')}"


def start(
    plan: str | Path | Mapping[str, Any], *overrides: str, disk_faults: bool = False
) -> Cluster:
    """Start a plan's system, so that a test can send requests to it and inject faults.

    The plan needs only a `system`. Its workload, faults and checks are ignored. The system runs
    live, unless the plan or an override says `driver: sim`.

    Args:
        plan: A plan file, the name of a bundled plan, or a mapping; see `run`.
        *overrides: Overrides in the syntax of `weaklink run --set`, such as "driver=sim".
        disk_faults: Whether to track syncs and renames, which takes time. `step_fault` needs that
            for `power-loss`, and for steps at the disk.

    Returns:
        The cluster, whose nodes are ready. It is a context manager: on exit it stops every node,
            and raises an error if one has crashed unexpectedly.

    Raises:
        PlanError: If the plan is invalid.
        InfrastructureError: If the nodes cannot be started.
    """
    __tracebackhide__ = True
    source = plan if isinstance(plan, Mapping) else find_plan_file(plan)
    loaded_plan, system = load_system(PlanDraft(source, overrides))
    prepare_packages(loaded_plan, [system])
    cluster_class = load_class(loaded_plan.kind.cluster, Cluster)
    return cluster_class(loaded_plan, system, disk_faults=disk_faults)


def load_and_run_plan(
    plan: str | Path | Mapping[str, Any], overrides: tuple[str, ...], results_dir: Path
) -> tuple[RunResult, Plan]:
    """Load and run a plan, and return the result and the plan with the overrides applied."""
    built = load_built_plan(plan if isinstance(plan, Mapping) else find_plan_file(plan), overrides)
    prepare_dependencies(built.plan, built.list_systems())
    loaded_plan = built.plan
    flags = PlanOverrides(set_options=overrides, results_dir=results_dir)
    command = (
        format_repro_command(loaded_plan, flags) if loaded_plan.path else format_current_command()
    )
    needs_subprocess = (
        _can_use_subprocess(loaded_plan)
        and not is_hash_seed_fixed()
        and simulates_user_code(loaded_plan, built.system)
    )
    options = RunOptions(
        results_dir=results_dir,
        origin=trace_origin(loaded_plan, flags),
        command=command,
        episode_command=format_episode_command(loaded_plan, flags),
        replay_failure=True,
    )
    execute = partial(run_test, options=options, execute=run_plan)
    try:
        if needs_subprocess:
            return run_in_subprocess(execute, loaded_plan), loaded_plan
        return run_in_user_namespace(execute, built), loaded_plan
    finally:
        refresh_index(results_dir)


def _can_use_subprocess(plan: Plan) -> bool:
    # A plan defined in code refers to objects of this process, which a test may have modified.
    return plan.path is not None and not plan.system.name.startswith("__main__:")
