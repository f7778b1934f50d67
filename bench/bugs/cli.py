"""`python -m bench.bugs`: is every planted bug found, how soon, and is nothing correct accused?"""

from __future__ import annotations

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
from weaklink.harness.cli.terminal import echo
from weaklink.harness.contracts.workload import CORRECT, LIVENESS, SAFETY, SeededVariant
from weaklink.harness.fuzz import select_base_plans
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import build, plan_loader, seeded_bugs
from weaklink.harness.runner.plan_loader import PlanOverrides
from weaklink.harness.runner.process_pool import imap_unordered
from weaklink.harness.runner.repro_command import executable_name
from weaklink.harness.store.run_directory import ensure_inside
from weaklink.systems import SEEDED_BUG_MODULES as SYSTEM_BUGS

ROOT = Path(__file__).resolve().parents[2]
BASELINE_NAME = "(as it is)"
LIVENESS_TRIALS = 10  # trials of a bug that only slows, and of the plain system beside it


class RegisteredVariant(Struct, frozen=True):
    """A variant, the room it is of, and whether a plan names it under `system` or `workload`."""

    component: str
    plan_field: str
    variant: SeededVariant


class BugTableRow(Struct, frozen=True):
    """One line of the table of bugs."""

    name: str
    component: str
    kind: str
    description: str
    summary: TrialSummary | None  # None: not begun yet
    # of a liveness bug: its ok operations, against the plain system's
    relative_throughput: float | None = None
    expected_checker: str = ""  # of a liveness bug: the checker that may see it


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
    black_box: bool = False,
) -> int:
    """Hunt each of a system's planted bugs (or `only` some; none where `seeds` is 0), run its
    correct variants and the plain system `control_runs` times in all, print the table, and write it to
    `table_path` as Markdown. Who `fuzz` draws plans from all those of the system, as `weaklink
    explore` does, in place of the plans that a bug names. `black_box` leaves out the system's
    invariants: what is left is what a user has, checkers and nodes that end by themselves.

    0: every safety bug was caught within `seeds` runs, and nothing correct was accused; else 1.
    """
    minimums = {"--seeds": (seeds, 0), "--control-runs": (control_runs, 0), "--jobs": (jobs, 1)}
    for flag, (value, minimum) in minimums.items():
        if value < minimum:
            raise UserError(f"{flag}: expected at least {minimum}, got {value}")
    if not seeds and not control_runs:
        raise UserError("nothing to run: --seeds 0 hunts no bug, and --control-runs is 0")
    plans = _list_plan_names(system)
    variants = _select_variants(_load_variants(system, plans), only)
    if not only and not fuzz:
        variants = {name: bug for name, bug in variants.items() if not _is_rare(bug.variant)}
    _check_writable(results)
    directory = results / "bugs" / (system + "-explored" * fuzz + "-from-outside" * black_box)
    code_hash = search.hash_sources(ROOT)
    variant_jobs = [
        *_make_search_jobs(variants, plans, seeds),
        *_make_control_jobs(variants, plans, control_runs, include_baseline=not only),
    ]
    if fuzz:
        variant_jobs = [
            _to_fuzz_job(job, variants, tuple(map(_load_sim_plan, plans))) for job in variant_jobs
        ]
    if black_box:
        variant_jobs = [
            replace(job, plans=tuple(map(search.disable_invariants, job.plans)))
            for job in variant_jobs
        ]
    harmless = [name for name, bug in variants.items() if bug.variant.kind == CORRECT]
    if only and harmless and not control_runs:
        echo(f"{', '.join(harmless)}: harmless by design; --control-runs 100 runs what is harmless")
    echo(
        f"{len(variant_jobs)} variants to try; what is done is kept in {directory}/, and goes on there"
    )
    rows = list(_run_jobs(variant_jobs, directory, code_hash, jobs))
    order = {job.row.name: index for index, job in enumerate(variant_jobs)}
    rows.sort(key=lambda row: order[row.name])
    echo("\n" + format_terminal_table(rows, seeds))
    for command in _format_repro_commands(rows, variants, system * fuzz, black_box) if only else ():
        echo(f"see it: {command}")
    if table_path is not None:
        table_path.write_text(format_markdown(system, rows, seeds))
    return EXIT_OK if all(_is_as_expected(row) for row in rows) else EXIT_FAILED


def list_bugs(system: str) -> int:
    """Say which variants a system has, by kind: what each breaks, and the plans that hunt it."""
    variants = _load_variants(system, _list_plan_names(system))
    name_width = max(map(len, variants))
    headings = {
        SAFETY: "bugs that break a promise:",
        LIVENESS: "bugs that only slow:",
        CORRECT: "harmless differences:",
    }
    for kind, heading in headings.items():
        echo(heading)
        for name, bug in variants.items():
            if bug.variant.kind == kind:
                found_by = ("--fuzz",) if _is_rare(bug.variant) else bug.variant.plans
                suffix = f" [{', '.join(found_by)}]" if found_by else ""
                echo(f"  {name:<{name_width}}  {bug.variant.description}{suffix}")
    echo("plant one with --set system.bug=NAME, a recipe's with --set workload.bug=NAME")
    return EXIT_OK


def _check_writable(results: Path) -> None:
    ensure_inside(results, results / "bugs", *(results / "bugs").rglob("*"))
    try:
        (results / "bugs").mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise UserError(f"--results-dir {results}: {error.strerror}") from None


def _format_repro_commands(
    rows: Sequence[BugTableRow],
    variants: Mapping[str, RegisteredVariant],
    fuzzed_system: str,
    black_box: bool,
) -> Iterator[str]:
    """The commands that show what was caught, with its picture; `fuzzed_system` is the system whose
    plans were drawn, if they were."""
    for row in rows:
        first_failure = None if row.summary is None else row.summary.first_failure
        if first_failure is None or row.name not in variants:
            continue
        bug = variants[row.name]
        overrides = {f"{bug.plan_field}.bug": row.name}
        overrides |= {f"system.{key}": str(value) for key, value in bug.variant.options.items()}
        overrides |= {"driver_options.invariants": "false"} if black_box else {}
        set_flags = " ".join(f"--set {key}={value}" for key, value in overrides.items())
        if not fuzzed_system:
            yield f"{executable_name()} run {first_failure.plan} {set_flags} --seed {first_failure.seed}"
        elif bug.plan_field == "system" and not bug.variant.options:
            flags = f"--driver sim --max-time 0s {set_flags} --seed {first_failure.seed}"
            yield f"{executable_name()} fuzz {fuzzed_system} {flags}"


class VariantJob(Struct, frozen=True):
    """A variant with the plans it is run under."""

    row: BugTableRow
    plans: tuple[Plan, ...]
    baseline_plans: tuple[Plan, ...]  # the same without the variant, for a bug that only slows
    max_trials: int
    fuzz: bool = False


def _list_plan_names(system: str) -> tuple[str, ...]:
    """The names of all bundled plans of a system, recipes' too."""
    paths = plan_loader.find_plans_for_system(system, [plan_loader.BUNDLED_PLANS_DIR])
    names = (path.relative_to(plan_loader.BUNDLED_PLANS_DIR).with_suffix("") for path in paths)
    # Variants name their plans without the first directory: "raft-kv", "recipes/counter".
    return tuple(sorted("/".join(name.parts[1:]) for name in names))


def _load_variants(system: str, plans: Sequence[str]) -> dict[str, RegisteredVariant]:
    """The variants of a system, and of the recipes that run on it."""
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
        raise UserError(f"no bugs are planted in {system!r}: {suggestion}")
    return system_variants | recipe_variants


def _select_variants(
    variants: Mapping[str, RegisteredVariant], only: Sequence[str]
) -> dict[str, RegisteredVariant]:
    for name in only:
        if name not in variants:
            raise UserError(f"unknown bug {name!r}: {suggest_spelling(name, set(variants))}")
    return {name: bug for name, bug in variants.items() if not only or name in only}


def _is_rare(variant: SeededVariant) -> bool:
    """Whether no plan was made for it: `--fuzz` is to find it."""
    return variant.kind == SAFETY and not variant.plans


def _make_search_jobs(
    variants: Mapping[str, RegisteredVariant], all_plans: Sequence[str], seeds: int
) -> Iterator[VariantJob]:
    for name, bug in variants.items():
        variant = bug.variant
        if variant.kind == CORRECT or not seeds:
            continue
        baseline_plans = tuple(_load_sim_plan(plan) for plan in variant.plans or all_plans)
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
        max_trials = seeds if variant.kind == SAFETY else LIVENESS_TRIALS
        yield VariantJob(row, plans, baseline_plans if variant.kind == LIVENESS else (), max_trials)


def _make_control_jobs(
    variants: Mapping[str, RegisteredVariant],
    plans: Sequence[str],
    control_runs: int,
    *,
    include_baseline: bool,
) -> Iterator[VariantJob]:
    """The correct variants and the `include_baseline` system, `control_runs` runs spread evenly over them and
    their plans."""
    harmless = {n: v for n, v in variants.items() if v.variant.kind == CORRECT}
    runs_per_variant = -(-control_runs // max(1, len(harmless) + include_baseline))
    if not control_runs:
        return
    all_plans = tuple(map(_load_sim_plan, plans))
    if include_baseline:
        yield VariantJob(
            BugTableRow(BASELINE_NAME, "", CORRECT, "nothing", None),
            all_plans,
            (),
            runs_per_variant,
        )
    for name, bug in harmless.items():
        variant_plans = [_load_sim_plan(plan) for plan in bug.variant.plans] or all_plans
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
    job: VariantJob, variants: Mapping[str, RegisteredVariant], plans: Sequence[Plan]
) -> VariantJob:
    """The variant under plans that are drawn from all of the system's, planted wherever it can be:
    in the system, or in its own workload. Plans whose options do not suit it are left out."""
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
        base_plans = [plan for plan in base_plans if build.is_runnable(plan)]
    return replace(job, plans=tuple(base_plans), baseline_plans=(), fuzz=True)


def _load_sim_plan(name: str) -> Plan:
    return plan_loader.load_plans(
        [str(plan_loader.find_bundled_plan(name))], PlanOverrides(driver="sim")
    )[0]


def _run_jobs(
    variant_jobs: Sequence[VariantJob], directory: Path, code_hash: str, jobs: int
) -> Iterator[BugTableRow]:
    """Do the work in processes of their own, one variant each; says each as it is done."""
    for _, _, row in imap_unordered(
        partial(_run_variant_job, directory, code_hash), variant_jobs, jobs
    ):
        if isinstance(row, InfrastructureError):
            raise row
        echo(f"  {row.name}: {_format_outcome(row)}", err=True)
        yield row


def _run_variant_job(directory: Path, code_hash: str, job: VariantJob) -> BugTableRow:
    """Run the trials of one variant, in a process of its own."""
    trial_log = TrialLog(
        directory / f"{job.row.name.strip('()').replace(' ', '-')}.jsonl", code_hash
    )
    if job.row.kind == SAFETY:
        summary = search.search_for_bug(job.plans, trial_log, job.max_trials, fuzz=job.fuzz)
        return replace(job.row, summary=summary)
    _run_trials(job.plans, trial_log, job.max_trials, 0, fuzz=job.fuzz)
    if not job.baseline_plans:
        return replace(job.row, summary=search.summarize_trials(trial_log.trials, job.max_trials))
    _run_trials(job.baseline_plans, trial_log, job.max_trials, 1)
    bug_trials = [trial for trial in trial_log.trials if trial.hunt == 0]
    baseline_trials = [trial for trial in trial_log.trials if trial.hunt == 1]
    throughput_ratio = sum(t.ok for t in bug_trials) / max(1, sum(t.ok for t in baseline_trials))
    return replace(
        job.row,
        summary=search.summarize_trials(bug_trials, job.max_trials),
        relative_throughput=round(throughput_ratio, 2),
    )


def _run_trials(
    plans: Sequence[Plan], trial_log: TrialLog, count: int, search_index: int, *, fuzz: bool = False
) -> None:
    """Run trials until there are `count`, whatever their outcomes."""
    completed = sum(trial.hunt == search_index for trial in trial_log.trials)
    for trial_index in range(completed, count):
        plan, seed = search.select_plan_and_seed(plans, trial_index, 0, fuzz=fuzz)
        trial_log.add(search.run_trial(plan, seed, search_index, trial_index))


# --- the table

COLUMNS = ("bug", "room", "what it breaks", "caught", "by checker", "under plan", "seeds", "CPU")
DETAIL_COLUMNS = ("room", "what it breaks")  # left out on a terminal narrower than WIDE
MIN_WIDTH_FOR_DETAILS = 160


def _is_as_expected(row: BugTableRow) -> bool:
    summary = row.summary
    if summary is None:
        return False
    if row.kind == SAFETY:
        return summary.searches > 0 and len(summary.trials_to_hit) == summary.searches
    return not _find_false_positive_checkers(row)


def _find_false_positive_checkers(row: BugTableRow) -> tuple[str, ...]:
    """The checkers that accused a variant that breaks no promise; a bug that only slows may be seen
    by its own checker."""
    assert row.summary is not None
    return tuple(name for name in row.summary.failing_checkers if name != row.expected_checker)


def _format_outcome(row: BugTableRow) -> str:
    summary = row.summary
    assert summary is not None
    if row.kind == SAFETY:
        if not summary.trials_to_hit:
            return f"NOT caught in {summary.trials} runs"
        if len(summary.trials_to_hit) < summary.searches:
            return f"caught in {len(summary.trials_to_hit)} of {summary.searches} hunts"
        return "caught"
    if _find_false_positive_checkers(row):
        assert summary.first_failure is not None
        return f"ACCUSED by {' '.join(_find_false_positive_checkers(row))} ({summary.first_failure.plan}, seed {summary.first_failure.seed})"
    if row.kind == LIVENESS and summary.failing_checkers:
        return f"slows only: seen in {summary.failed_trials} of {summary.trials} runs"
    if row.kind == LIVENESS and row.relative_throughput is not None:
        return f"slows only: {row.relative_throughput:.2f} of the plain system's operations"
    return f"correct: not accused in {summary.trials} runs"


def format_cells(row: BugTableRow) -> tuple[str, ...]:
    """A row's cells, under HEAD."""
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
        first_failure.accused_by if first_failure else "",
        first_failure.plan if first_failure else "",
        seeds,
        f"{summary.cpu_s:.1f} s",
    )


def format_terminal_table(rows: Sequence[BugTableRow], seeds: int) -> str:
    """The table for a terminal."""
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
    summary = f"\n{caught} of {len(safety)} safety bugs caught within {seeds} runs in every hunt"
    if runs:
        summary += f"; {false_positives} of {len(others)} others accused in {runs} runs ({unknown} unknown)"
    return summary


def format_markdown(system: str, rows: Sequence[BugTableRow], seeds: int) -> str:
    """The table as a page of docs/."""
    lines = [
        f"# Planted bugs of {system}, and who finds them",
        "",
        f"`python -m bench.bugs {system} --table FILE` made this page. To switch a bug on in any plan, "
        "use `--set system.bug=NAME`, for a recipe's `--set workload.bug=NAME`.",
        "",
        "The simulator runs plans with one seed after another until a checker finds the bug. "
        f"*Seeds* is how many runs that took: the median of 10 hunts if the first took under "
        f"{search.QUICK_HIT_TRIALS} runs, otherwise of 3. *Invariants* look inside the nodes, and see "
        "where one ends by itself.",
        "",
        "| " + " | ".join(COLUMNS) + " |",
        "|" + "---|" * len(COLUMNS),
    ]
    lines += [
        "| " + " | ".join(cell.replace("|", "\\|") for cell in format_cells(row)) + " |"
        for row in rows
    ]
    return "\n".join([*lines, _format_summary(rows, seeds), ""])
