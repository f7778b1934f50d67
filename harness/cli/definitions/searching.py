"""Define the commands that search for failures."""

from __future__ import annotations

from pathlib import Path

import click

from weaklink.harness.cli.completion import complete_plan
from weaklink.harness.cli.definitions.shared import (
    DEFAULT_VERIFY_MINUTES,
    accept_gap_option,
    dask_scheduler_option,
    define_command,
    driver_option,
    hosts_option,
    jobs_option,
    junit_xml_option,
    matrix_option,
    max_time_option,
    parse_seed,
    plans_argument,
    random_seed_option,
    results_dir_option,
    run_argument,
    set_option,
    shard_option,
    time_limit_option,
)
from weaklink.harness.cli.help_format import argument
from weaklink.harness.cli.reported_command import ReportedCommand

fail_fast_option = click.option(
    "--fail-fast", is_flag=True, help="Stop after the first failure, without shrinking it."
)


@define_command(
    'weaklink accept plans/my-store.yaml --signature element-lost --reason "Issue 7"',
)
@argument("plan", metavar="FILE", help="The plan or the database that was searched.")
@click.option("--reason", metavar="TEXT", help="Why the findings are acceptable.")
@click.option(
    "--signature",
    multiple=True,
    metavar="TEXT",
    help="Accept only the failures of chaos or fuzz whose signature contains this. Repeatable.",
)
@click.option(
    "--all-episodes",
    is_flag=True,
    help="Also accept the failures in the episodes that have not shown them yet.",
)
@click.option(
    "--max-time",
    default="2m",
    metavar="DURATION",
    help="If the search was shorter, and simulated or in a guest, continue it for up to this long "
    "to learn what the failures look like. 0s runs nothing.",
)
@jobs_option
@results_dir_option
def accept(
    plan: str,
    reason: str | None,
    signature: tuple[str, ...],
    all_episodes: bool,
    max_time: str,
    jobs: int | None,
    results_dir: Path,
) -> int:
    """Accept findings of the last search, so that only new ones fail.

    This applies to `chaos` and `fuzz`. For store.yaml, the findings are saved in
    store.accepted.yaml, which you should commit. Entries that have become obsolete are removed.
    Without --reason, nothing is added.
    """
    from weaklink.harness.build.plan_loader import find_searched_path
    from weaklink.harness.cli.commands.accept import finish_update, parse_options
    from weaklink.harness.search.accept import accept_campaign_failures

    options = parse_options(max_time, jobs, results_dir)
    update = accept_campaign_failures(find_searched_path(plan), results_dir, reason, signature)
    finish_update(update, plan, signature, options, all_episodes=all_episodes)
    return 0


@define_command(
    "weaklink fuzz craq --max-time 10m",
    "weaklink fuzz postgres --set system.version=12.3 --max-time 30m",
    "weaklink fuzz plans/my-store.yaml --driver sim --junit-xml results.xml",
    cls=ReportedCommand,
)
@argument(
    "names",
    nargs=-1,
    required=True,
    metavar="SYSTEM|PLAN...",
    help="Base plans, or systems such as raft, etcd or module:Adapter.",
    shell_complete=complete_plan,
)
@click.option(
    "--max-time",
    metavar="DURATION",
    help="Total time to search, such as 90s or 30m. Default: 10m for the name of a database or an "
    "adapter, and otherwise 60s, after the standard test with which a live search begins. "
    "By default, a simulated search also continues until each plan has run. "
    "Shrinking a failure of real programs can take as long again.",
)
@fail_fast_option
@time_limit_option
@driver_option
@hosts_option
@random_seed_option
@set_option
@accept_gap_option
@jobs_option
@shard_option
@dask_scheduler_option
@results_dir_option
@junit_xml_option
def fuzz(
    names: tuple[str, ...],
    max_time: str | None,
    fail_fast: bool,
    time_limit: str | None,
    driver: str | None,
    hosts: str | None,
    seed: int | None,
    set_: tuple[str, ...],
    accept_gap: tuple[str, ...],
    jobs: int | None,
    shard: str,
    dask_scheduler: str,
    results_dir: Path,
    junit_xml: Path | None,
) -> int:
    """Search for bugs with randomly generated test plans.

    Each run takes the workload and checks from a base plan, and randomizes the faults, cluster
    size, clocks and clients. New failures are shrunk and saved. The name of a database or an
    adapter stands for the guarantees that it declares, and that of another system for its plans.
    """
    from weaklink.harness.base.durations import parse_duration_option
    from weaklink.harness.build.plan_loader import may_declare_guarantees
    from weaklink.harness.cli.commands.fuzz import run_fuzz
    from weaklink.harness.executors.execution import ExecutorConfig
    from weaklink.harness.plan.overrides import PlanOverrides
    from weaklink.harness.search.campaign import CampaignOptions

    has_default_time = max_time is None
    if max_time is None:  # Each guarantee needs about a minute.
        max_time = "10m" if any(map(may_declare_guarantees, names)) else "60s"
    options = CampaignOptions(
        PlanOverrides(
            driver,
            seed,
            time_limit,
            set_options=set_,
            results_dir=results_dir,
            hosts=hosts,
            accept_gaps=accept_gap,
        ),
        parse_duration_option("--max-time", max_time),
        ExecutorConfig(jobs, shard, dask_scheduler),
        junit_xml,
        fail_fast,
        has_default_time,
    )
    return run_fuzz(names, options)


@define_command(
    "weaklink chaos raft-kv raft-txn --driver sim --max-time 30m",
    cls=ReportedCommand,
)
@plans_argument
@max_time_option
@fail_fast_option
@time_limit_option
@driver_option
@hosts_option
@random_seed_option
@set_option
@matrix_option
@accept_gap_option
@jobs_option
@shard_option
@dask_scheduler_option
@results_dir_option
@junit_xml_option
def chaos(
    plans: tuple[str, ...],
    max_time: str,
    fail_fast: bool,
    time_limit: str | None,
    driver: str | None,
    hosts: str | None,
    seed: int | None,
    set_: tuple[str, ...],
    matrix: tuple[str, ...],
    accept_gap: tuple[str, ...],
    jobs: int | None,
    shard: str,
    dask_scheduler: str,
    results_dir: Path,
    junit_xml: Path | None,
) -> int:
    """Run plans repeatedly with new seeds, for a given time.

    The plans run unchanged, in rotation. New failures are shrunk and saved; passing runs are only
    counted. To vary the plans as well, use `weaklink fuzz`.
    """
    from weaklink.harness.base.durations import parse_duration_option
    from weaklink.harness.cli.commands.fuzz import run_chaos
    from weaklink.harness.executors.execution import ExecutorConfig
    from weaklink.harness.plan.overrides import PlanOverrides
    from weaklink.harness.search.campaign import CampaignOptions

    options = CampaignOptions(
        PlanOverrides(
            driver,
            seed,
            time_limit,
            set_options=set_,
            results_dir=results_dir,
            hosts=hosts,
            accept_gaps=accept_gap,
            matrix=matrix,
        ),
        parse_duration_option("--max-time", max_time),
        ExecutorConfig(jobs, shard, dask_scheduler),
        junit_xml,
        fail_fast,
    )
    return run_chaos(plans, options)


@define_command("weaklink shrink latest --max-time 2m")
@run_argument
@click.option(
    "--max-time",
    metavar="DURATION",
    help="Total time to search, such as 90s or 30m. Default: 60s for a simulated run, and "
    "otherwise 10m.",
)
@results_dir_option
def shrink(run: str, max_time: str | None, results_dir: Path) -> int:
    """Find a small plan that often reproduces a run's failure."""
    from weaklink.harness.cli.commands import shrink as commands

    return commands.run_shrink(run, max_time=max_time, results_dir=results_dir)


@define_command(
    "weaklink verify",
    "weaklink verify latest --set system.version=3.5.9",
    "weaklink verify latest --build make",
)
@argument(
    "run",
    metavar="[RUN]",
    default="latest",
    help="A run directory, or `latest` for the newest run.",
)
@click.option(
    "--build",
    metavar="COMMAND",
    help="A shell command that first builds your programs. If it fails, the exit code is 125.",
)
@click.option(
    "--max-time",
    default=f"{DEFAULT_VERIFY_MINUTES}m",
    metavar="DURATION",
    help="The time after which no run starts. What would take longer is not begun.",
)
@click.option(
    "--seed",
    type=parse_seed,
    metavar="SEED",
    help="First new seed: an integer or a commit hash. Default: random.",
)
@click.option(
    "--set",
    "set_",
    multiple=True,
    metavar="system.KEY=VALUE",
    help="Override an option of the system, such as its version. Repeatable.",
)
@accept_gap_option
@jobs_option
@results_dir_option
def verify(
    run: str,
    build: str | None,
    max_time: str,
    seed: int | None,
    set_: tuple[str, ...],
    accept_gap: tuple[str, ...],
    jobs: int | None,
    results_dir: Path,
) -> int:
    """Decide whether a run's failure is fixed in the current build.

    The visit of each finding, or else the failure's plan, repeats until it fails, or until chance
    no longer explains its passes. The exit code is 0 if all is fixed, 1 if something is not, and
    125 if that cannot be told, as `git bisect run` expects.
    """
    from weaklink.harness.base.durations import parse_duration_option
    from weaklink.harness.cli.commands.verify import run_verify
    from weaklink.harness.executors.execution import ExecutorConfig
    from weaklink.harness.plan.overrides import PlanOverrides
    from weaklink.harness.search.campaign import CampaignOptions

    options = CampaignOptions(
        PlanOverrides(seed=seed, set_options=set_, results_dir=results_dir, accept_gaps=accept_gap),
        parse_duration_option("--max-time", max_time),
        ExecutorConfig(jobs),
    )
    return run_verify(run, build, options)
