"""Measure the standard test in the simulator: `python -m bench.bugs.standard SYSTEM`.

Each seeded bug gets one run, with the system and the workload of the first plan that targets it,
or else with those of the plan `SYSTEM-standard`. A bug counts as found only if the same run passes
without it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from statistics import median

import click
from msgspec import to_builtins

from bench.bugs import cli, search
from bench.bugs.search import BugTrial
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.build import load_plan
from weaklink.harness.executors.process_pool import imap_unordered
from weaklink.harness.interfaces.workload import CORRECT
from weaklink.harness.plan.schema import Plan

BUG_SEED = 1


def make_standard_plan(name: str) -> Plan:
    """Return a plan with `nemesis: standard`, and only the system and workload of a bundled one."""
    plan = cli.load_sim_plan(name)
    return load_plan(
        {
            "name": plan.name,
            "system": {"name": plan.system.name, **plan.system.options},
            "workload": {"name": plan.workload.name, **plan.workload.options},
            "nodes": plan.nodes,
            "expect": to_builtins(plan.expect),
            "nemesis": "standard",
        }
    )


def _run_all(runs: Sequence[tuple[Plan, int]], jobs: int) -> Iterator[tuple[int, BugTrial]]:
    for index, _, trial in imap_unordered(search.run_seed, runs, jobs):
        if isinstance(trial, InfrastructureError):
            raise trial
        yield index, trial


def _describe(trial: BugTrial) -> str:
    if trial.failed_check:
        return f"fails {trial.failed_check}"
    return "unknown" if trial.unknown else "passes"


def measure_bugs(system: str, jobs: int) -> None:
    """Print the outcome of each seeded bug, and how many of each kind were found."""
    variants = cli.load_variants(system, cli.list_plan_names(system))
    bugs = [(name, bug) for name, bug in variants.items() if bug.variant.kind != CORRECT]
    sources = [(bug.variant.plans or (f"{system}-standard",))[0] for _, bug in bugs]
    plans = {source: make_standard_plan(source) for source in sources}
    controls = {}
    for index, trial in _run_all([(plan, BUG_SEED) for plan in plans.values()], jobs):
        controls[list(plans)[index]] = trial
        click.echo(f"{trial.plan} without a bug {_describe(trial)} ({trial.cpu_s:.1f} CPU s)")

    runs = [
        (search.inject_bug(plans[source], bug.plan_field, name, bug.variant.options), BUG_SEED)
        for (name, bug), source in zip(bugs, sources, strict=True)
    ]
    found = Counter[str]()
    for index, trial in _run_all(runs, jobs):
        name, bug = bugs[index]
        is_found = bool(trial.failed_check) and not controls[sources[index]].failed_check
        found[bug.variant.kind] += is_found
        click.echo(f"{name} ({bug.variant.kind}, {trial.plan}) {_describe(trial)}")
    for kind, total in Counter(bug.variant.kind for _, bug in bugs).items():
        click.echo(f"{system}: found {found[kind]} of {total} {kind} bugs")


def measure_controls(system: str, seeds: int, jobs: int) -> bool:
    """Run the unmodified system with many seeds, and return whether all runs passed."""
    plan = make_standard_plan(f"{system}-standard")
    trials = []
    for index, trial in _run_all([(plan, seed) for seed in range(1, seeds + 1)], jobs):
        trials.append(trial)
        if trial.failed_check or trial.unknown:
            click.echo(f"seed {index + 1} {_describe(trial)}: {trial.message}")
    passed = sum(not (trial.failed_check or trial.unknown) for trial in trials)
    cpu_s = median(trial.cpu_s for trial in trials)
    click.echo(f"{system}: {passed} of {seeds} seeds pass, in a median of {cpu_s:.1f} CPU s")
    return passed == seeds


@click.command(help=__doc__)
@click.argument("system", type=click.Choice(["craq", "raft", "zookeeper"]))
@click.option("--control-seeds", default=0, help="Run this many seeds without a bug instead.")
@click.option("--jobs", default=2, help="Number of worker processes.")
def main(system: str, control_seeds: int, jobs: int) -> None:
    """Run the measurement that the options select."""
    if not control_seeds:
        measure_bugs(system, jobs)
    elif not measure_controls(system, control_seeds, jobs):
        raise SystemExit(1)


if __name__ == "__main__":
    main()
