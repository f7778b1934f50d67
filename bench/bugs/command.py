"""`weaklink bugs`: is every planted bug found, how soon, and is nothing correct accused?"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from importlib import import_module
from pathlib import Path
from shutil import get_terminal_size

from msgspec import Struct
from msgspec.structs import replace

from weaklink.bugs import hunts
from weaklink.bugs.hunts import Ledger, Tally
from weaklink.harness.base.errors import InfrastructureError, UserError, nearest
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_WRONG
from weaklink.harness.cli.terminal import say
from weaklink.harness.contracts.workload import CORRECT, LIVENESS, SAFETY, Variant
from weaklink.harness.fuzz import promising
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import build, plan_loader, seeded_bugs
from weaklink.harness.runner.plan_loader import Flags
from weaklink.harness.runner.process_pool import carry_out
from weaklink.harness.runner.repro_command import program
from weaklink.harness.store.run_directory import ask_inside
from weaklink.systems import BUGS as SYSTEM_BUGS

ROOT = Path(__file__).resolve().parents[2]
PLAIN = "(as it is)"
LIVELY = 10  # trials of a bug that only slows, and of the plain system beside it


class Planted(Struct, frozen=True):
    """A variant, the room it is of, and whether a plan names it under `system` or `workload`."""

    room: str
    field: str
    variant: Variant


class Row(Struct, frozen=True):
    """One line of the table of bugs."""

    name: str
    room: str
    kind: str
    breaks: str
    tally: Tally | None  # None: not begun yet
    pace: float | None = None  # of a liveness bug: its ok operations, against the plain system's
    seen_by: str = ""  # of a liveness bug: the checker that may see it


def bugs(
    system: str,
    only: Sequence[str],
    *,
    seeds: int,
    correct: int,
    jobs: int,
    results: Path,
    table: Path | None,
    explores: bool = False,
    from_outside: bool = False,
) -> int:
    """Hunt each of a system's planted bugs (or `only` some; none where `seeds` is 0), run its
    correct variants and the plain system `correct` times in all, print the table, and write it to
    `table` as Markdown. Who `explores` draws plans from all those of the system, as `weaklink
    explore` does, in place of the plans that a bug names. `from_outside` leaves out the system's
    invariants: what is left is what a user has, checkers and nodes that end by themselves.

    0: every safety bug was caught within `seeds` runs, and nothing correct was accused; else 1.
    """
    least = {"--seeds": (seeds, 0), "--correct": (correct, 0), "--jobs": (jobs, 1)}
    for flag, (value, bound) in least.items():
        if value < bound:
            raise UserError(f"{flag}: expected at least {bound}, got {value}")
    if not seeds and not correct:
        raise UserError("nothing to run: --seeds 0 hunts no bug, and --correct is 0")
    plans = _plans_of(system)
    planted = _chosen(_all_of(system, plans), only)
    if not only and not explores:
        planted = {name: bug for name, bug in planted.items() if not _is_rare(bug.variant)}
    _check_writable(results)
    folder = results / "bugs" / (system + "-explored" * explores + "-from-outside" * from_outside)
    state = hunts.state_of(ROOT)
    work = [*_hunts(planted, plans, seeds), *_proofs(planted, plans, correct, plain=not only)]
    if explores:
        work = [_explored(job, planted, tuple(map(_plan, plans))) for job in work]
    if from_outside:
        work = [replace(job, plans=tuple(map(hunts.from_outside, job.plans))) for job in work]
    harmless = [name for name, bug in planted.items() if bug.variant.kind == CORRECT]
    if only and harmless and not correct:
        say(f"{', '.join(harmless)}: harmless by design; --correct 100 runs what is harmless")
    say(f"{len(work)} variants to try; what is done is kept in {folder}/, and goes on there")
    rows = list(_run(work, folder, state, jobs))
    order = {job.row.name: place for place, job in enumerate(work)}
    rows.sort(key=lambda row: order[row.name])
    say("\n" + text(rows, seeds))
    for command in _to_see(rows, planted, system * explores, from_outside) if only else ():
        say(f"see it: {command}")
    if table is not None:
        table.write_text(markdown(system, rows, seeds))
    return EXIT_OK if all(_is_right(row) for row in rows) else EXIT_WRONG


def list_bugs(system: str) -> int:
    """Say which variants a system has, by kind: what each breaks, and the plans that hunt it."""
    planted = _all_of(system, _plans_of(system))
    wide = max(map(len, planted))
    heads = {
        SAFETY: "bugs that break a promise:",
        LIVENESS: "bugs that only slow:",
        CORRECT: "harmless differences:",
    }
    for kind, head in heads.items():
        say(head)
        for name, bug in planted.items():
            if bug.variant.kind == kind:
                by = ("--explore",) if _is_rare(bug.variant) else bug.variant.plans
                where = f" [{', '.join(by)}]" if by else ""
                say(f"  {name:<{wide}}  {bug.variant.breaks}{where}")
    say("plant one with --set system.bug=NAME, a recipe's with --set workload.bug=NAME")
    return EXIT_OK


def _check_writable(results: Path) -> None:
    ask_inside(results, results / "bugs", *(results / "bugs").rglob("*"))
    try:
        (results / "bugs").mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise UserError(f"--results {results}: {error.strerror}") from None


def _to_see(
    rows: Sequence[Row], planted: Mapping[str, Planted], explored: str, from_outside: bool
) -> Iterator[str]:
    """The commands that show what was caught, with its picture; `explored` is the system whose
    plans were drawn, if they were."""
    for row in rows:
        first = None if row.tally is None else row.tally.first
        if first is None or row.name not in planted:
            continue
        bug = planted[row.name]
        changes = {f"{bug.field}.bug": row.name}
        changes |= {f"system.{key}": str(value) for key, value in bug.variant.options.items()}
        changes |= {"driver_options.invariants": "false"} if from_outside else {}
        sets = " ".join(f"--set {key}={value}" for key, value in changes.items())
        if not explored:
            yield f"{program()} run {first.plan} {sets} --seed {first.seed}"
        elif bug.field == "system" and not bug.variant.options:
            how = f"--driver sim --budget 0s {sets} --seed {first.seed}"
            yield f"{program()} explore {explored} {how}"


class Job(Struct, frozen=True):
    """A variant with the plans it is run under."""

    row: Row
    plans: tuple[Plan, ...]
    beside: tuple[Plan, ...]  # the same without the variant, for a bug that only slows
    limit: int
    explores: bool = False


def _plans_of(system: str) -> tuple[str, ...]:
    """The names of all bundled plans of a system, recipes' too."""
    paths = plan_loader.of_system(system, [plan_loader.BUNDLED])
    names = (path.relative_to(plan_loader.BUNDLED).with_suffix("") for path in paths)
    # Variants name their plans without the first directory: "raft-kv", "recipes/counter".
    return tuple(sorted("/".join(name.parts[1:]) for name in names))


def _all_of(system: str, plans: Sequence[str]) -> dict[str, Planted]:
    """The variants of a system, and of the recipes that run on it."""
    rooms = {
        name: Planted(module.split(".")[-1].partition("_")[0], "system", variant)
        for module in SYSTEM_BUGS.get(system, ())
        for name, variant in import_module(module).VARIANTS.items()
    }
    recipes = {
        name: Planted("recipes", "workload", variant)
        for name, variant in seeded_bugs.workload_bugs().items()
        if set(variant.plans) <= set(plans)
    }
    if not rooms:
        has = nearest(system, set(SYSTEM_BUGS))
        raise UserError(f"no bugs are planted in {system!r}: {has}")
    return rooms | recipes


def _chosen(planted: Mapping[str, Planted], only: Sequence[str]) -> dict[str, Planted]:
    for name in only:
        if name not in planted:
            raise UserError(f"unknown bug {name!r}: {nearest(name, set(planted))}")
    return {name: bug for name, bug in planted.items() if not only or name in only}


def _is_rare(variant: Variant) -> bool:
    """Whether no plan was made for it: `--explore` is to find it."""
    return variant.kind == SAFETY and not variant.plans


def _hunts(planted: Mapping[str, Planted], every: Sequence[str], seeds: int) -> Iterator[Job]:
    for name, bug in planted.items():
        variant = bug.variant
        if variant.kind == CORRECT or not seeds:
            continue
        plain = tuple(_plan(plan) for plan in variant.plans or every)
        plans = tuple(hunts.with_bug(p, bug.field, name, variant.options) for p in plain)
        seen_by = variant.caught_by if variant.kind == LIVENESS else ""
        row = Row(name, bug.room, variant.kind, variant.breaks, None, seen_by=seen_by)
        limit = seeds if variant.kind == SAFETY else LIVELY
        yield Job(row, plans, plain if variant.kind == LIVENESS else (), limit)


def _proofs(
    planted: Mapping[str, Planted], plans: Sequence[str], correct: int, *, plain: bool
) -> Iterator[Job]:
    """The correct variants and the `plain` system, `correct` runs spread evenly over them and
    their plans."""
    variants = {n: f for n, f in planted.items() if f.variant.kind == CORRECT}
    each = -(-correct // max(1, len(variants) + plain))
    if not correct:
        return
    every = tuple(map(_plan, plans))
    if plain:
        yield Job(Row(PLAIN, "", CORRECT, "nothing", None), every, (), each)
    for name, bug in variants.items():
        own_plans = [_plan(plan) for plan in bug.variant.plans] or every
        bugged = tuple(hunts.with_bug(p, bug.field, name, bug.variant.options) for p in own_plans)
        yield Job(Row(name, bug.room, CORRECT, bug.variant.breaks, None), bugged, (), each)


def _explored(job: Job, planted: Mapping[str, Planted], plans: Sequence[Plan]) -> Job:
    """The variant under plans that are drawn from all of the system's, planted wherever it can be:
    in the system, or in its own workload. Plans whose options do not suit it are left out."""
    every = promising(plans)
    name = job.row.name
    if name in planted:
        field = planted[name].field
        has_it = {plan.workload.name for plan in (every if field == "system" else job.plans)}
        every = [
            hunts.with_bug(plan, field, name, {}) if plan.workload.name in has_it else plan
            for plan in every
        ]
        every = [plan for plan in every if build.is_runnable(plan)]
    return replace(job, plans=tuple(every), beside=(), explores=True)


def _plan(name: str) -> Plan:
    return plan_loader.load_all([str(plan_loader.bundled_plan(name))], Flags(driver="sim"))[0]


def _run(work: Sequence[Job], folder: Path, state: str, jobs: int) -> Iterator[Row]:
    """Do the work in processes of their own, one variant each; says each as it is done."""
    for _, _, row in carry_out(partial(_try_variant, folder, state), work, jobs):
        if isinstance(row, InfrastructureError):
            raise row
        say(f"  {row.name}: {_caught(row)}", err=True)
        yield row


def _try_variant(folder: Path, state: str, job: Job) -> Row:
    """Run the trials of one variant, in a process of its own."""
    ledger = Ledger(folder / f"{job.row.name.strip('()').replace(' ', '-')}.jsonl", state)
    if job.row.kind == SAFETY:
        tally = hunts.hunt(job.plans, ledger, job.limit, explores=job.explores)
        return replace(job.row, tally=tally)
    _run_trials(job.plans, ledger, job.limit, 0, explores=job.explores)
    if not job.beside:
        return replace(job.row, tally=hunts.tally(ledger.trials, job.limit))
    _run_trials(job.beside, ledger, job.limit, 1)
    with_bug = [trial for trial in ledger.trials if trial.hunt == 0]
    plain = [trial for trial in ledger.trials if trial.hunt == 1]
    pace = sum(t.ok for t in with_bug) / max(1, sum(t.ok for t in plain))
    return replace(job.row, tally=hunts.tally(with_bug, job.limit), pace=round(pace, 2))


def _run_trials(
    plans: Sequence[Plan], ledger: Ledger, count: int, which: int, *, explores: bool = False
) -> None:
    """Run trials until there are `count`, whatever their outcomes."""
    done = sum(trial.hunt == which for trial in ledger.trials)
    for number in range(done, count):
        plan, seed = hunts.nth(plans, number, 0, explores=explores)
        ledger.add(hunts.trial_of(plan, seed, which, number))


# --- the table

HEAD = ("bug", "room", "what it breaks", "caught", "by checker", "under plan", "seeds", "CPU")
DETAIL = ("room", "what it breaks")  # left out on a terminal narrower than WIDE
WIDE = 160


def _is_right(row: Row) -> bool:
    tally = row.tally
    if tally is None:
        return False
    if row.kind == SAFETY:
        return tally.hunts > 0 and len(tally.hits) == tally.hunts
    return not _accusers(row)


def _accusers(row: Row) -> tuple[str, ...]:
    """The checkers that accused a variant that breaks no promise; a bug that only slows may be seen
    by its own checker."""
    assert row.tally is not None
    return tuple(name for name in row.tally.accusers if name != row.seen_by)


def _caught(row: Row) -> str:
    tally = row.tally
    assert tally is not None
    if row.kind == SAFETY:
        if not tally.hits:
            return f"NOT caught in {tally.trials} runs"
        if len(tally.hits) < tally.hunts:
            return f"caught in {len(tally.hits)} of {tally.hunts} hunts"
        return "caught"
    if _accusers(row):
        assert tally.first is not None
        return (
            f"ACCUSED by {' '.join(_accusers(row))} ({tally.first.plan}, seed {tally.first.seed})"
        )
    if row.kind == LIVENESS and tally.accusers:
        return f"slows only: seen in {tally.accused} of {tally.trials} runs"
    if row.kind == LIVENESS and row.pace is not None:
        return f"slows only: {row.pace:.2f} of the plain system's operations"
    return f"correct: not accused in {tally.trials} runs"


def cells(row: Row) -> tuple[str, ...]:
    """A row's cells, under HEAD."""
    tally = row.tally
    assert tally is not None
    first = tally.first
    seeds = "" if tally.median is None or row.kind != SAFETY else f"{tally.median:g}"
    if seeds:
        seeds += f" (of {tally.hunts})"
    return (
        row.name,
        row.room,
        row.breaks,
        _caught(row),
        first.accused_by if first else "",
        first.plan if first else "",
        seeds,
        f"{tally.cpu_s:.1f} s",
    )


def text(rows: Sequence[Row], seeds: int) -> str:
    """The table for a terminal."""
    from rich.console import Console
    from rich.table import Table

    width = int(os.environ.get("COLUMNS", "0") or 0) or get_terminal_size((WIDE, 24)).columns
    shown_at = [i for i, head in enumerate(HEAD) if width >= WIDE or head not in DETAIL]
    shown = Table(*(HEAD[i] for i in shown_at), box=None, pad_edge=False, header_style="bold")
    shown.columns[0].no_wrap = True
    for row in rows:
        shown.add_row(*(cells(row)[i] for i in shown_at))
    console = Console(width=max(80, width), soft_wrap=False, force_terminal=False)
    with console.capture() as captured:
        console.print(shown)
    return captured.get() + _summary(rows, seeds)


def _summary(rows: Sequence[Row], seeds: int) -> str:
    safety = [row for row in rows if row.kind == SAFETY]
    others = [row for row in rows if row.kind != SAFETY]
    caught = sum(_is_right(row) for row in safety)
    runs = sum(row.tally.trials for row in others if row.tally)
    unknown = sum(row.tally.unknown for row in others if row.tally)
    accused = sum(not _is_right(row) for row in others)
    summary = f"\n{caught} of {len(safety)} safety bugs caught within {seeds} runs in every hunt"
    if runs:
        summary += f"; {accused} of {len(others)} others accused in {runs} runs ({unknown} unknown)"
    return summary


def markdown(system: str, rows: Sequence[Row], seeds: int) -> str:
    """The table as a page of docs/."""
    lines = [
        f"# Planted bugs of {system}, and who finds them",
        "",
        f"`weaklink bugs {system} --table FILE` made this page. To switch a bug on in any plan, "
        "use `--set system.bug=NAME`, for a recipe's `--set workload.bug=NAME`.",
        "",
        "The simulator runs plans with one seed after another until a checker finds the bug. "
        f"*Seeds* is how many runs that took: the median of 10 hunts if the first took under "
        f"{hunts.QUICK} runs, otherwise of 3. *Invariants* look inside the nodes, and see "
        "where one ends by itself.",
        "",
        "| " + " | ".join(HEAD) + " |",
        "|" + "---|" * len(HEAD),
    ]
    lines += [
        "| " + " | ".join(cell.replace("|", "\\|") for cell in cells(row)) + " |" for row in rows
    ]
    return "\n".join([*lines, _summary(rows, seeds), ""])
