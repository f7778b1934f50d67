"""Define the commands for applications, and the options that they add to the harness's commands.

`weaklink --help` loads this module, so each command imports its implementation when it is called.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from weaklink.harness.cli.completion import complete_plan
from weaklink.harness.cli.definitions import running, searching, setting_up
from weaklink.harness.cli.definitions.shared import (
    accept_gap_option,
    dask_scheduler_option,
    define_command,
    driver_option,
    extend_command,
    junit_xml_option,
    results_dir_option,
    seed_option,
    set_option,
    shard_option,
    time_limit_option,
)
from weaklink.harness.cli.help_format import CommandWithExamples, HelpSection, argument
from weaklink.harness.cli.invocation import note_uncompiled_kernels
from weaklink.harness.cli.reported_command import ReportedCommand

YAML_SUFFIXES = (".yaml", ".yml")
HELP_SECTION = HelpSection(
    "Test applications",
    ("sweep", "init"),
    "Use `sweep` to find a web application's requests that a fault leaves half done. It needs the "
    "extra weaklink[apps].",
)

entry_option = click.option(
    "--entry",
    default="",
    metavar="SERVICE[:PORT]",
    help="The service of a Compose file that receives the requests, if several could.",
)


class CommandWithProgram(CommandWithExamples):
    """Ends its options at the first argument, which starts a program's command line.

    If that argument is a YAML file instead of a program, options may also follow it.
    """

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the command line in the way that its first argument calls for."""
        ctx.allow_interspersed_args = False
        values, _, _ = self.make_parser(ctx).parse_args(list(args))
        words = values.get(self.arguments[0].name)
        if isinstance(words, tuple) and words and words[0].endswith(YAML_SUFFIXES):
            ctx.allow_interspersed_args = True
        return super().parse_args(ctx, args)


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
@click.option(
    "--fail-on-differences", is_flag=True, help="Also fail for differences that show no harm."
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
    fail_on_differences: bool,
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
    from weaklink.apps.cli.prompts import answer_or_prompt
    from weaklink.apps.cli.sweep import run_sweep
    from weaklink.apps.sweep.options import SweepOptions
    from weaklink.apps.sweep.selection import CaseSelection
    from weaklink.harness.base.durations import parse_duration_option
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
        fails_on_differences=fail_on_differences,
        is_interactive=interactive,
    )
    exit_code = run_sweep(plan, options, sweep_options)
    note_uncompiled_kernels()
    return exit_code


@define_command(
    "weaklink init compose.yaml",
    "weaklink init uvicorn app:app --port {client}",
    "weaklink init ./kvd --port {client} --data {data} --peers {peers}",
    cls=CommandWithProgram,
)
@argument(
    "command",
    nargs=-1,
    required=False,
    metavar="[FILE...|COMMAND...]",
    help="Compose files, or the command that starts your server. If omitted, the plan has a "
    "blank for the command.",
)
@click.option(
    "--profile", "profiles", multiple=True, metavar="NAME", help="A Compose profile to enable."
)
@entry_option
@click.option(
    "-o", "--output", type=Path, default="plan.yaml", metavar="FILE", help="The plan to create."
)
def init(
    command: tuple[str, ...],
    profiles: tuple[str, ...],
    entry: str,
    output: Path,
) -> int:
    """Write a starter plan from a Compose file or a command.

    A Compose project is started once, as a private copy. No file is overwritten.

    A command can contain these placeholders: {client} is the port for clients, {address} the
    address to listen on, {data} a directory that survives restarts, {node} the node's name, and
    {peers} the other nodes. Any other placeholder, such as {raft}, allocates an additional port.
    Options for Weaklink must come before the command.
    """
    from weaklink.apps.cli import init as commands

    if command and command[0].endswith(YAML_SUFFIXES):
        return commands.init_compose_plan(command, profiles, output, entry)
    if profiles or entry:
        raise click.UsageError(f"{'--profile' if profiles else '--entry'} needs a Compose file")
    return commands.init_plan(command, output)


@extend_command(
    searching.accept,
    'weaklink accept compose.yaml --outcome leftovers --reason "A nightly job deletes them"',
    'weaklink accept shop.yaml --request "POST /orders" --reason "Issue 481"',
)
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
def accept(
    plan: str,
    reason: str | None,
    signature: tuple[str, ...],
    all_episodes: bool,
    max_time: str,
    jobs: int | None,
    results_dir: Path,
    request: tuple[str, ...],
    outcome: tuple[str, ...],
) -> int:
    """Accept the findings of a `sweep` in the same way. FILE may then be a Compose file."""
    from weaklink.apps.sweep.accept import FindingSelection, update_accepted_file
    from weaklink.harness.cli.commands.accept import finish_update, parse_options

    selection = FindingSelection(request, outcome, signature)
    options = parse_options(max_time, jobs, results_dir)
    update = update_accepted_file(plan, results_dir, reason, selection)
    finish_update(update, plan, signature, options, all_episodes=all_episodes)
    return 0


@extend_command(running.replay, "weaklink replay latest --debug n1 --at 9.1s")
@click.option(
    "--debug", default="", metavar="NODE", help="Stop this node's program in the pdb debugger."
)
def replay(debug: str, **options: Any) -> int:
    """Use --debug to examine a simulated Python program at the time --at, or else at its start."""
    if not debug:
        assert running.replay.callback is not None
        return int(running.replay.callback(**options))
    if options["node"] or options["command"]:
        raise click.UsageError("--debug takes neither --node nor a command")

    from weaklink.apps.cli.replay import add_breakpoint
    from weaklink.harness.cli.commands.run import run_again
    from weaklink.harness.replay.saved_run import prepare_replay
    from weaklink.harness.results.lookup import find_run_directory

    results_dir = options["results_dir"]
    run_dir = find_run_directory(options["run"], results_dir or Path("results"))
    setup = prepare_replay(run_dir, results_dir, record=options["record"])
    return run_again(add_breakpoint(setup, debug, options["at"] or "0s"))


@extend_command(setting_up.doctor)
@click.option(
    "--clean",
    is_flag=True,
    help="Only remove the containers, networks and volumes that killed runs have left.",
)
def doctor(
    hosts: tuple[str, ...], set_: tuple[str, ...], build_kernel: bool, json: bool, clean: bool
) -> int:
    """Examine this machine's container engine too."""
    from weaklink.apps.cli.doctor import remove_leftovers
    from weaklink.apps.compose.doctor import examine_host_and_engine
    from weaklink.harness.cli.commands.doctor import report_host_capabilities

    if clean and hosts:
        raise click.UsageError("--clean applies to the container engine, and takes no HOST")
    if clean:
        return remove_leftovers(as_json=json)
    return report_host_capabilities(
        hosts,
        set_options=set_,
        builds_kernel=build_kernel,
        as_json=json,
        examine=examine_host_and_engine,
    )
