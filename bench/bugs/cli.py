"""Measure how quickly seeded bugs are detected, and check for false positives."""

from __future__ import annotations

import math
import os
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from importlib import import_module
from pathlib import Path
from shutil import get_terminal_size

from msgspec import Struct
from msgspec.structs import replace

from bench.bugs import search
from bench.bugs.search import TrialLog, TrialSummary
from weaklink.harness.base.errors import InfrastructureError, UserError, suggest_spelling
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.build import plan_loader, seeded_bugs
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.cli.terminal import echo
from weaklink.harness.executors.process_pool import imap_unordered
from weaklink.harness.interfaces.workload import CORRECT, LIVENESS, SAFETY, SeededVariant
from weaklink.harness.plan.lookup import BUNDLED_PLANS_DIR, find_bundled_plan, find_plans_for_system
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.repro_command import executable_name
from weaklink.harness.search.random_plans import select_base_plans
from weaklink.systems import SEEDED_BUG_MODULES as SYSTEM_BUGS

ROOT = Path(__file__).resolve().parents[2]
BASELINE_NAME = "(unmodified)"
LIVENESS_TRIALS = 10  # Trials of a liveness bug, and of the baseline that it is compared with.


class RegisteredVariant(Struct, frozen=True):
    """A seeded variant and where it applies.

    Attributes:
        component: The code that it modifies: "craq", "raft", "zookeeper" or "recipes".
        plan_field: The plan key whose `bug` option enables it: "system" or "workload".
        variant: The variant itself.
    """

    component: str
    plan_field: str
    variant: SeededVariant


class BugTableRow(Struct, frozen=True):
    """One row of the results table."""

    name: str
    component: str
    kind: str
    description: str
    summary: TrialSummary | None  # None until the variant has run.
    # For a liveness bug: its ok operations divided by those of the unmodified system.
    relative_throughput: float | None = None
    expected_checker: str = ""  # For a liveness bug: the checker that may report it.


def run_bug_search(
    system: str,
    only: Sequence[str],
    *,
    seeds: int,
    control_runs: int,
    jobs: int,
    results: Path,
    table_path: Path | None,
    fuzz: bool = False,
    first_seed: int = 0,
    black_box: bool = False,
) -> int:
    """Search for a system's seeded bugs, run the controls, and print a table of results.

    Args:
        system: The name of a bundled system.
        only: The variants to run. If empty, all run, but rare bugs only with `fuzz`.
        seeds: The maximum number of runs per search. 0 skips the searches.
        control_runs: The total runs of the unmodified system and its harmless variants.
        jobs: The number of worker processes.
        results: The results directory, in which progress is saved.
        table_path: If given, the table is also written there as Markdown.
        fuzz: Generate plans, as `weaklink fuzz` does, instead of using each bug's own plans.
        first_seed: The seed of the first generated plan.
        black_box: Disable the invariants, so that only checkers and crashes detect bugs.

    Returns:
        Exit code 0 if every search found its safety bug and there were no false positives, and 1
            otherwise.
    """
    minimums = {"--seeds": (seeds, 0), "--control-runs": (control_runs, 0), "--jobs": (jobs, 1)}
    for flag, (value, minimum) in minimums.items():
        if value < minimum:
            raise UserError(f"{flag}: expected at least {minimum}, got {value}")
    if not seeds and not control_runs:
        raise UserError("nothing to run: --seeds and --control-runs are both 0")
    plans = list_plan_names(system)
    variants = _select_variants(load_variants(system, plans), only)
    if not only and not fuzz:
        variants = {name: bug for name, bug in variants.items() if not _is_rare(bug.variant)}
    _check_writable(results)
    directory = _choose_progress_directory(
        results, system, first_seed, fuzz=fuzz, black_box=black_box
    )
    code_hash = search.hash_sources(ROOT)
    variant_jobs = [
        *_make_search_jobs(variants, plans, seeds),
        *_make_control_jobs(variants, plans, control_runs, include_baseline=not only),
    ]
    if fuzz:
        sim_plans = tuple(map(load_sim_plan, plans))
        variant_jobs = [_to_fuzz_job(job, variants, sim_plans, first_seed) for job in variant_jobs]
    if black_box:
        variant_jobs = [
            replace(job, plans=tuple(map(search.disable_invariants, job.plans)))
            for job in variant_jobs
        ]
    harmless = [name for name, bug in variants.items() if bug.variant.kind == CORRECT]
    if only and harmless and not control_runs:
        echo(f"{', '.join(harmless)}: harmless by design; use --control-runs to run such variants")
    echo(f"running {len(variant_jobs)} variants; progress is saved in {directory}/")
    rows = list(_run_jobs(variant_jobs, directory, code_hash, jobs))
    order = {job.row.name: index for index, job in enumerate(variant_jobs)}
    rows.sort(key=lambda row: order[row.name])
    echo("\n" + format_terminal_table(rows, seeds))
    if only:
        fuzzed_system = system if fuzz else ""
        for command in _format_repro_commands(rows, variants, fuzzed_system, black_box):
            echo(f"Reproduce: {command}")
    if table_path is not None:
        table_path.write_text(format_markdown(system, rows, seeds))
    return EXIT_OK if all(_is_as_expected(row) for row in rows) else EXIT_FAILED


def list_bugs(system: str) -> int:
    """Print a system's variants by kind, with their descriptions and plans."""
    variants = load_variants(system, list_plan_names(system))
    name_width = max(map(len, variants))
    headings = {
        SAFETY: "safety bugs:",
        LIVENESS: "liveness bugs:",
        CORRECT: "harmless variants:",
    }
    for kind, heading in headings.items():
        echo(heading)
        for name, bug in variants.items():
            if bug.variant.kind == kind:
                found_by = ("--fuzz",) if _is_rare(bug.variant) else bug.variant.plans
                suffix = f" [{', '.join(found_by)}]" if found_by else ""
                echo(f"  {name:<{name_width}}  {bug.variant.description}{suffix}")
    echo("enable one with --set system.bug=NAME, or --set workload.bug=NAME for a recipe")
    return EXIT_OK


def _check_writable(results: Path) -> None:
    ensure_inside(results, results / "bugs", *(results / "bugs").rglob("*"))
    try:
        (results / "bugs").mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise UserError(f"--results-dir {results}: {error.strerror}") from None


def _choose_progress_directory(
    results: Path, system: str, first_seed: int, *, fuzz: bool, black_box: bool
) -> Path:
    """Return where a search saves its progress. Each kind of search has a separate directory."""
    name = system
    if fuzz:
        name += "-explored"
    if black_box:
        name += "-from-outside"
    directory = results / "bugs" / name
    if fuzz and first_seed:
        directory /= f"seed-{first_seed}"
    return directory


def _format_repro_commands(
    rows: Sequence[BugTableRow],
    variants: Mapping[str, RegisteredVariant],
    fuzzed_system: str,
    black_box: bool,
) -> Iterator[str]:
    """Yield a command that reproduces the first failure of each detected bug.

    `fuzzed_system` is the system's name if the plans were generated, and "" otherwise.
    """
    for row in rows:
        first_failure = None if row.summary is None else row.summary.first_failure
        if first_failure is None or row.name not in variants:
            continue
        bug = variants[row.name]
        overrides = {f"{bug.plan_field}.bug": row.name}
        overrides |= {f"system.{key}": str(value) for key, value in bug.variant.options.items()}
        if black_box:
            overrides["driver_options.invariants"] = "false"
        set_flags = " ".join(f"--set {key}={value}" for key, value in overrides.items())
        if not fuzzed_system:
            flags = f"{set_flags} --seed {first_failure.seed}"
            yield f"{executable_name()} run {first_failure.plan} {flags}"
        elif bug.plan_field == "system" and not bug.variant.options:
            flags = f"--driver sim --max-time 0s {set_flags} --seed {first_failure.seed}"
            yield f"{executable_name()} fuzz {fuzzed_system} {flags}"


class VariantJob(Struct, frozen=True):
    """A variant and the plans to run it with."""

    row: BugTableRow
    plans: tuple[Plan, ...]
    baseline_plans: tuple[Plan, ...]  # For a liveness bug: the same plans without it.
    max_trials: int
    fuzz_seed: int | None = None  # The first seed, if the plans are generated.


def list_plan_names(system: str) -> tuple[str, ...]:
    """Return the names of a system's bundled plans, including those of recipes."""
    paths = find_plans_for_system(system, [BUNDLED_PLANS_DIR])
    names = (path.relative_to(BUNDLED_PLANS_DIR).with_suffix("") for path in paths)
    # Variants name their plans without the first directory: "raft-kv", "recipes/counter".
    # They stay in the order of `weaklink fuzz`, so that a seed generates the same plan.
    return tuple("/".join(name.parts[1:]) for name in names)


def load_variants(system: str, plans: Sequence[str]) -> dict[str, RegisteredVariant]:
    """Load the variants of a system, and of the recipes whose plans are all in `plans`."""
    system_variants = {
        name: RegisteredVariant(module.split(".")[-1].partition("_")[0], "system", variant)
        for module in SYSTEM_BUGS.get(system, ())
        for name, variant in import_module(module).VARIANTS.items()
    }
    recipe_variants = {
        name: RegisteredVariant("recipes", "workload", variant)
        for name, variant in seeded_bugs.workload_bugs().items()
        if set(variant.plans) <= set(plans)
    }
    if not system_variants:
        suggestion = suggest_spelling(system, set(SYSTEM_BUGS))
        raise UserError(f"system {system!r} has no seeded bugs: {suggestion}")
    return system_variants | recipe_variants


def _select_variants(
    variants: Mapping[str, RegisteredVariant], only: Sequence[str]
) -> dict[str, RegisteredVariant]:
    for name in only:
        if name not in variants:
            raise UserError(f"unknown bug {name!r}: {suggest_spelling(name, set(variants))}")
    return {name: bug for name, bug in variants.items() if not only or name in only}


def _is_rare(variant: SeededVariant) -> bool:
    """Return whether the variant is a bug that no bundled plan targets."""
    return variant.kind != CORRECT and not variant.plans


def _make_search_jobs(
    variants: Mapping[str, RegisteredVariant], all_plans: Sequence[str], seeds: int
) -> Iterator[VariantJob]:
    for name, bug in variants.items():
        variant = bug.variant
        if variant.kind == CORRECT or not seeds:
            continue
        baseline_plans = tuple(load_sim_plan(plan) for plan in variant.plans or all_plans)
        plans = tuple(
            search.inject_bug(p, bug.plan_field, name, variant.options) for p in baseline_plans
        )
        expected_checker = variant.detected_by if variant.kind == LIVENESS else ""
        row = BugTableRow(
            name,
            bug.component,
            variant.kind,
            variant.description,
            None,
            expected_checker=expected_checker,
        )
        max_trials = seeds if variant.kind == SAFETY or _is_rare(variant) else LIVENESS_TRIALS
        yield VariantJob(row, plans, baseline_plans if variant.kind == LIVENESS else (), max_trials)


def _make_control_jobs(
    variants: Mapping[str, RegisteredVariant],
    plans: Sequence[str],
    control_runs: int,
    *,
    include_baseline: bool,
) -> Iterator[VariantJob]:
    """Yield jobs that divide `control_runs` evenly among the harmless variants.

    With `include_baseline`, the unmodified system also gets an equal part.
    """
    harmless = {name: bug for name, bug in variants.items() if bug.variant.kind == CORRECT}
    variant_count = len(harmless)
    if include_baseline:
        variant_count += 1
    runs_per_variant = math.ceil(control_runs / max(1, variant_count))
    if not control_runs:
        return
    all_plans = tuple(map(load_sim_plan, plans))
    if include_baseline:
        yield VariantJob(
            BugTableRow(BASELINE_NAME, "", CORRECT, "no change", None),
            all_plans,
            (),
            runs_per_variant,
        )
    for name, bug in harmless.items():
        variant_plans = [load_sim_plan(plan) for plan in bug.variant.plans] or all_plans
        patched_plans = tuple(
            search.inject_bug(p, bug.plan_field, name, bug.variant.options) for p in variant_plans
        )
        yield VariantJob(
            BugTableRow(name, bug.component, CORRECT, bug.variant.description, None),
            patched_plans,
            (),
            runs_per_variant,
        )


def _to_fuzz_job(
    job: VariantJob,
    variants: Mapping[str, RegisteredVariant],
    plans: Sequence[Plan],
    first_seed: int,
) -> VariantJob:
    """Convert a job to use plans that are generated from `plans`.

    A system bug is injected into every base plan, and a workload bug into those with its workload.
    Base plans whose options are incompatible with the bug are omitted.
    """
    base_plans = select_base_plans(plans)
    name = job.row.name
    if name in variants:
        plan_field = variants[name].plan_field
        target_workloads = {
            plan.workload.name for plan in (base_plans if plan_field == "system" else job.plans)
        }
        base_plans = [
            search.inject_bug(plan, plan_field, name, {})
            if plan.workload.name in target_workloads
            else plan
            for plan in base_plans
        ]
        base_plans = [plan for plan in base_plans if is_runnable(plan)]
    return replace(job, plans=tuple(base_plans), baseline_plans=(), fuzz_seed=first_seed)


def list_fuzz_plans(system: str, bug: str) -> Sequence[Plan]:
    """Return the base plans from which `--fuzz` generates the plans for one bug."""
    names = list_plan_names(system)
    variants = _select_variants(load_variants(system, names), [bug])
    (job,) = _make_search_jobs(variants, names, seeds=1)
    return _to_fuzz_job(job, variants, list(map(load_sim_plan, names)), 0).plans


def load_sim_plan(name: str) -> Plan:
    return plan_loader.load_plans([str(find_bundled_plan(name))], PlanOverrides(driver="sim"))[0]


def _run_jobs(
    variant_jobs: Sequence[VariantJob], directory: Path, code_hash: str, jobs: int
) -> Iterator[BugTableRow]:
    """Run the jobs in `jobs` worker processes, and print and yield each row as it completes."""
    for _, _, row in imap_unordered(
        partial(_run_variant_job, directory, code_hash), variant_jobs, jobs
    ):
        if isinstance(row, InfrastructureError):
            raise row
        echo(f"  {row.name}: {_format_outcome(row)}", err=True)
        yield row


def _run_variant_job(directory: Path, code_hash: str, job: VariantJob) -> BugTableRow:
    """Run the trials of one variant in a worker process, and return its completed row."""
    trial_log = TrialLog(
        directory / f"{job.row.name.strip('()').replace(' ', '-')}.jsonl", code_hash
    )
    if job.row.kind == SAFETY:
        summary = search.search_for_bug(
            job.plans, trial_log, job.max_trials, fuzz_seed=job.fuzz_seed
        )
        return replace(job.row, summary=summary)
    _run_trials(job.plans, trial_log, job.max_trials, 0, job.fuzz_seed)
    if not job.baseline_plans:
        return replace(job.row, summary=search.summarize_trials(trial_log.trials, job.max_trials))
    _run_trials(job.baseline_plans, trial_log, job.max_trials, 1)
    bug_trials = [trial for trial in trial_log.trials if trial.search_index == 0]
    baseline_trials = [trial for trial in trial_log.trials if trial.search_index == 1]
    throughput_ratio = sum(t.ok for t in bug_trials) / max(1, sum(t.ok for t in baseline_trials))
    return replace(
        job.row,
        summary=search.summarize_trials(bug_trials, job.max_trials),
        relative_throughput=round(throughput_ratio, 2),
    )


def _run_trials(
    plans: Sequence[Plan],
    trial_log: TrialLog,
    count: int,
    search_index: int,
    fuzz_seed: int | None = None,
) -> None:
    """Run trials until the search has `count` of them, continuing after failures."""
    completed = sum(trial.search_index == search_index for trial in trial_log.trials)
    for trial_index in range(completed, count):
        plan, seed = search.select_plan_and_seed(plans, trial_index, 0, fuzz_seed)
        trial_log.add(search.run_trial(plan, seed, search_index, trial_index))


# --- the table

COLUMNS = ("bug", "component", "description", "result", "check", "plan", "seeds", "CPU")
DETAIL_COLUMNS = ("component", "description")  # Omitted on narrow terminals.
MIN_WIDTH_FOR_DETAILS = 160


def _is_as_expected(row: BugTableRow) -> bool:
    summary = row.summary
    if summary is None:
        return False
    if row.kind == SAFETY:
        return summary.searches > 0 and len(summary.trials_to_hit) == summary.searches
    return not _find_false_positive_checkers(row)


def _find_false_positive_checkers(row: BugTableRow) -> tuple[str, ...]:
    """Return the checks that failed for a variant without a safety bug.

    The checker that is expected to detect a liveness bug does not count, nor do those that report
    any stall.
    """
    assert row.summary is not None
    expected = {row.expected_checker}
    if row.kind == LIVENESS:
        expected |= {"liveness", "availability", "progress"}
    return tuple(name for name in row.summary.failing_checkers if name not in expected)


def _format_outcome(row: BugTableRow) -> str:
    summary = row.summary
    assert summary is not None
    if row.kind == SAFETY:
        if not summary.trials_to_hit:
            return f"NOT detected in {summary.trials} runs"
        if len(summary.trials_to_hit) < summary.searches:
            return f"detected in {len(summary.trials_to_hit)} of {summary.searches} searches"
        return "detected"
    if _find_false_positive_checkers(row):
        assert summary.first_failure is not None
        return (
            f"FALSE POSITIVE from {' '.join(_find_false_positive_checkers(row))} "
            f"({summary.first_failure.plan}, seed {summary.first_failure.seed})"
        )
    if row.kind == LIVENESS and summary.failing_checkers:
        return f"liveness bug: detected in {summary.failed_trials} of {summary.trials} runs"
    if row.kind == LIVENESS and row.relative_throughput is not None:
        return f"liveness bug: {row.relative_throughput:.2f} of baseline throughput"
    return f"harmless: no violation in {summary.trials} runs"


def format_cells(row: BugTableRow) -> tuple[str, ...]:
    """Return a row's cells in the order of `COLUMNS`."""
    summary = row.summary
    assert summary is not None
    first_failure = summary.first_failure
    seeds = "" if summary.median is None or row.kind != SAFETY else f"{summary.median:g}"
    if seeds:
        seeds += f" (of {summary.searches})"
    return (
        row.name,
        row.component,
        row.description,
        _format_outcome(row),
        first_failure.failed_check if first_failure else "",
        first_failure.plan if first_failure else "",
        seeds,
        f"{summary.cpu_s:.1f} s",
    )


def format_terminal_table(rows: Sequence[BugTableRow], seeds: int) -> str:
    """Format the results for the terminal. `seeds` is the maximum number of runs per search."""
    from rich.console import Console
    from rich.table import Table

    width = (
        int(os.environ.get("COLUMNS", "0") or 0)
        or get_terminal_size((MIN_WIDTH_FOR_DETAILS, 24)).columns
    )
    column_indexes = [
        i
        for i, column in enumerate(COLUMNS)
        if width >= MIN_WIDTH_FOR_DETAILS or column not in DETAIL_COLUMNS
    ]
    table = Table(
        *(COLUMNS[i] for i in column_indexes), box=None, pad_edge=False, header_style="bold"
    )
    table.columns[0].no_wrap = True
    for row in rows:
        table.add_row(*(format_cells(row)[i] for i in column_indexes))
    console = Console(width=max(80, width), soft_wrap=False, force_terminal=False)
    with console.capture() as captured:
        console.print(table)
    return captured.get() + _format_summary(rows, seeds)


def _format_summary(rows: Sequence[BugTableRow], seeds: int) -> str:
    safety = [row for row in rows if row.kind == SAFETY]
    others = [row for row in rows if row.kind != SAFETY]
    caught = sum(_is_as_expected(row) for row in safety)
    runs = sum(row.summary.trials for row in others if row.summary)
    unknown = sum(row.summary.unknown for row in others if row.summary)
    false_positives = sum(not _is_as_expected(row) for row in others)
    summary = (
        f"\n{caught} of {len(safety)} safety bugs detected within {seeds} runs in every search"
    )
    if runs:
        summary += (
            f"; {false_positives} of {len(others)} other variants had false positives in {runs} "
            f"runs ({unknown} unknown)"
        )
    return summary


def format_markdown(system: str, rows: Sequence[BugTableRow], seeds: int) -> str:
    """Format the results as a documentation page."""
    lines = [
        f"# Seeded bugs in {system}",
        "",
        "This page shows how quickly Weaklink detects bugs that were deliberately added to the "
        f"bundled `{system}` system. It also lists harmless variants of the system. A violation "
        "that is reported for such a variant would be a false positive.",
        "",
        f"The page is generated by `python -m bench.bugs {system} --control-runs N --table FILE`. "
        "To enable a bug in any plan, use `--set system.bug=NAME`, or `--set workload.bug=NAME` "
        "for a bug in a ZooKeeper recipe.",
        "",
        "Each search simulates plans with consecutive seeds until a check detects the bug. "
        "The *seeds* column gives the median number of runs until detection, with the number of "
        "searches in parentheses. Each bug gets 10 searches, or 3 if the first search took "
        f"{search.QUICK_HIT_TRIALS} runs or more. *CPU* is the "
        "total time for the row. The *invariants* check inspects the nodes' internal state, and "
        "also reports crashes.",
        "",
        "| " + " | ".join(COLUMNS) + " |",
        "|" + "---|" * len(COLUMNS),
    ]
    lines += [
        "| " + " | ".join(cell.replace("|", "\\|") for cell in format_cells(row)) + " |"
        for row in rows
    ]
    return "\n".join([*lines, _format_summary(rows, seeds), ""])
