"""Define the commands that search for failures."""

from __future__ import annotations

from pathlib import Path

import click

from weaklink.harness.cli.completion import complete_plan
from weaklink.harness.cli.definitions.shared import (
    accept_gap_option,
    dask_scheduler_option,
    define_command,
    driver_option,
    entry_option,
    hosts_option,
    jobs_option,
    junit_xml_option,
    max_time_option,
    plans_argument,
    random_seed_option,
    results_dir_option,
    run_argument,
    seed_option,
    set_option,
    shard_option,
    time_limit_option,
)
from weaklink.harness.cli.help_format import argument
from weaklink.harness.cli.reported_command import ReportedCommand


@define_command(
    "weaklink sweep compose.yaml -- pytest tests/e2e/test_checkout.py",
    "weaklink sweep compose.yaml --interactive",
    "weaklink sweep shop.yaml --driver sim --depth 2 --resume",
    "weaklink sweep shop.yaml --service worker --effect 429 --fail-fast",
    cls=ReportedCommand,
)
@argument(
    "plan",
    metavar="FILE",
    help="A Compose file, a plan file or a plan name.",
    shell_complete=complete_plan,
)
@argument(
    "command",
    nargs=-1,
    metavar="[-- COMMAND...]",
    help="A command that sends HTTP requests to $BASE_URL, such as an end-to-end test. It "
    "replaces the plan's workload. In its arguments, {api} is the URL of the service api.",
)
@click.option(
    "--interactive",
    is_flag=True,
    help="Instead of running a command, print a URL, and sweep what you do there in a browser.",
)
@click.option(
    "--thorough", is_flag=True, help="Try each kind of fault at each step. This takes much longer."
)
@click.option(
    "--depth",
    type=click.IntRange(1, 2),
    default=1,
    metavar="1|2",
    help="With 2, be thorough, hold requests to find races, and add second faults.",
)
@click.option("--max-time", default="1h", metavar="DURATION", help="Stop after this time.")
@click.option(
    "--resume", is_flag=True, help="Skip the faults that the last sweep of the plan tried."
)
@click.option("--list", "list_only", is_flag=True, help="Print the cases without running them.")
@click.option(
    "--request",
    multiple=True,
    metavar="TEXT",
    help="Try only the client requests whose label contains this text. Repeatable.",
)
@click.option(
    "--service",
    multiple=True,
    metavar="NAME",
    help="Try only the steps of this service. Repeatable.",
)
@click.option(
    "--step",
    multiple=True,
    metavar="TEXT",
    help="Try only the steps whose label or line of code contains this text. Repeatable.",
)
@click.option(
    "--effect",
    multiple=True,
    metavar="NAME",
    help="Try only this effect or error, such as crash-after or 429. Repeatable.",
)
@click.option(
    "--skip-effect", multiple=True, metavar="NAME", help="Omit this effect or error. Repeatable."
)
@click.option(
    "--case", multiple=True, metavar="KEY", help="Try only this case, as a finding's command does."
)
@click.option(
    "--ignore",
    multiple=True,
    metavar="PATTERN",
    help="Add a table, or 'SERVICE.*', to the plan's observe.ignore. Repeatable.",
)
@click.option(
    "--strict-coverage", is_flag=True, help="Make a gap of all that is listed as not tested."
)
@click.option("--fail-fast", is_flag=True, help="Stop at the first new finding.")
@click.option(
    "--isolated", is_flag=True, help="Use no checkpoints: start a new system for each case."
)
@entry_option
@time_limit_option
@driver_option
@seed_option
@set_option
@accept_gap_option
@click.option(
    "--jobs",
    type=click.IntRange(min=1),
    metavar="INTEGER",
    help="Number of parallel clusters. Default: as many as the CPUs and the memory allow.",
)
@shard_option
@dask_scheduler_option
@results_dir_option
@junit_xml_option
def sweep(
    plan: str,
    command: tuple[str, ...],
    interactive: bool,
    thorough: bool,
    strict_coverage: bool,
    depth: int,
    max_time: str,
    resume: bool,
    list_only: bool,
    request: tuple[str, ...],
    service: tuple[str, ...],
    step: tuple[str, ...],
    effect: tuple[str, ...],
    skip_effect: tuple[str, ...],
    case: tuple[str, ...],
    ignore: tuple[str, ...],
    fail_fast: bool,
    isolated: bool,
    entry: str,
    time_limit: str | None,
    driver: str | None,
    seed: int | None,
    set_: tuple[str, ...],
    accept_gap: tuple[str, ...],
    jobs: int | None,
    shard: str,
    dask_scheduler: str,
    results_dir: Path,
    junit_xml: Path | None,
) -> int:
    """Inject faults at each commit point of an application.

    The scenario runs once, and the system is saved before each request that may write. Each case
    restores it, sends that request again with one fault, and compares the effects on the databases
    and stubs. The plan's properties are checked, and its faults are ignored.
    """
    from weaklink.apps.cli.sweep import run_sweep
    from weaklink.apps.sweep.options import SweepOptions
    from weaklink.apps.sweep.selection import CaseSelection
    from weaklink.harness.base.durations import parse_duration_option
    from weaklink.harness.cli.terminal import answer_or_prompt
    from weaklink.harness.runner.executors.execution import ExecutorConfig
    from weaklink.harness.runner.plans.plan_loader import PlanOverrides
    from weaklink.harness.search.campaign import CampaignOptions

    options = CampaignOptions(
        PlanOverrides(
            driver,
            seed,
            time_limit,
            set_options=set_,
            results_dir=results_dir,
            accept_gaps=accept_gap,
        ),
        parse_duration_option("--max-time", max_time),
        ExecutorConfig(jobs, shard, dask_scheduler),
        junit_xml,
    )
    selection = CaseSelection(service, step, effect, skip_effect, request, case)
    sweep_options = SweepOptions(
        depth,
        selection,
        resume,
        list_only,
        fail_fast,
        command,
        isolated,
        answer_or_prompt(entry),
        ignore,
        is_thorough=thorough,
        has_strict_coverage=strict_coverage,
        is_interactive=interactive,
    )
    return run_sweep(plan, options, sweep_options)


@define_command(
    'weaklink accept compose.yaml --outcome leftovers --reason "A nightly job deletes them"',
    'weaklink accept shop.yaml --request "POST /orders" --reason "Issue 481"',
    'weaklink accept plans/my-store.yaml --signature element-lost --reason "Issue 7"',
)
@argument("plan", metavar="FILE", help="The Compose file or plan that was searched.")
@click.option("--reason", metavar="TEXT", help="Why the findings are acceptable.")
@click.option(
    "--request",
    multiple=True,
    metavar="TEXT",
    help="Accept only the request with this label, or else those that contain it. Repeatable.",
)
@click.option(
    "--outcome",
    multiple=True,
    metavar="NAME",
    help="Accept only this outcome, such as leftovers, or failed for a check. Repeatable.",
)
@click.option(
    "--signature",
    multiple=True,
    metavar="TEXT",
    help="Accept only the failures of chaos or fuzz whose signature contains this. Repeatable.",
)
@results_dir_option
def accept(
    plan: str,
    reason: str | None,
    request: tuple[str, ...],
    outcome: tuple[str, ...],
    signature: tuple[str, ...],
    results_dir: Path,
) -> int:
    """Accept findings of the last search, so that only new ones fail.

    This applies to `sweep`, `chaos` and `fuzz`. For shop.yaml, the findings are saved in
    shop.accepted.yaml, which you should commit. Entries that have become obsolete are removed.
    Without --reason, nothing is added.
    """
    from weaklink.apps.sweep.accept import FindingSelection
    from weaklink.harness.cli.commands.accept import accept_findings

    return accept_findings(plan, results_dir, reason, FindingSelection(request, outcome, signature))


@define_command(
    "weaklink fuzz craq --max-time 10m",
    "weaklink fuzz plans/my-store.yaml --driver sim --junit-xml results.xml",
    cls=ReportedCommand,
)
@argument(
    "names",
    nargs=-1,
    required=True,
    metavar="SYSTEM|PLAN...",
    help="Base plans, or system names such as raft or etcd.",
    shell_complete=complete_plan,
)
@max_time_option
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
    max_time: str,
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
    size, clocks and clients. New failures are shrunk and saved. Pass a system name to use all its
    plans as base plans.
    """
    from weaklink.harness.base.durations import parse_duration_option
    from weaklink.harness.cli.commands.fuzz import run_fuzz
    from weaklink.harness.runner.executors.execution import ExecutorConfig
    from weaklink.harness.runner.plans.plan_loader import PlanOverrides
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
        ),
        parse_duration_option("--max-time", max_time),
        ExecutorConfig(jobs, shard, dask_scheduler),
        junit_xml,
    )
    return run_fuzz(names, options)


@define_command(
    "weaklink chaos plans/raft --driver sim --max-time 30m",
    cls=ReportedCommand,
)
@plans_argument
@max_time_option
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
def chaos(
    plans: tuple[str, ...],
    max_time: str,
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
    """Run plans repeatedly with new seeds, for a given time.

    The plans run unchanged, in rotation. New failures are shrunk and saved; passing runs are only
    counted. To vary the plans as well, use `weaklink fuzz`.
    """
    from weaklink.harness.base.durations import parse_duration_option
    from weaklink.harness.cli.commands.fuzz import run_chaos
    from weaklink.harness.runner.executors.execution import ExecutorConfig
    from weaklink.harness.runner.plans.plan_loader import PlanOverrides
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
        ),
        parse_duration_option("--max-time", max_time),
        ExecutorConfig(jobs, shard, dask_scheduler),
        junit_xml,
    )
    return run_chaos(plans, options)


@define_command("weaklink shrink latest --max-time 2m")
@run_argument
@max_time_option
@results_dir_option
def shrink(run: str, max_time: str, results_dir: Path) -> int:
    """Find a smaller plan that reproduces a run's failure."""
    from weaklink.harness.cli.commands import shrink as commands

    return commands.run_shrink(run, max_time=max_time, results_dir=results_dir)
