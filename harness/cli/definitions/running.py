"""Define the commands that run plans and clusters."""

from __future__ import annotations

from pathlib import Path

import click

from weaklink.harness.cli.definitions.shared import (
    accept_gap_option,
    dask_scheduler_option,
    define_command,
    driver_option,
    hosts_option,
    jobs_option,
    json_option,
    junit_xml_option,
    matrix_option,
    plans_argument,
    results_dir_option,
    seed_option,
    set_option,
    shard_option,
    time_limit_option,
)
from weaklink.harness.cli.help_format import argument
from weaklink.harness.cli.reported_command import ReportedCommand

_run_or_bundle_argument = argument(
    "run",
    metavar="RUN",
    help="A run directory, `latest` for the newest run, or a bundle from `weaklink pack`.",
)
_record_option = click.option(
    "--record",
    is_flag=True,
    help="Show the nodes' messages and states in the report. Default: only around a violation.",
)


@define_command(
    "weaklink run demo-craq",
    "weaklink run craq-kill-tail --matrix nodes=3,5,7",
    "weaklink run my-store.yaml --smoke",
    "weaklink run raft-standard --episode power-failure",
    "weaklink run raft-kv raft-txn --driver sim --test-count 10 --junit-xml results.xml",
    cls=ReportedCommand,
)
@plans_argument
@driver_option
@hosts_option
@seed_option
@time_limit_option
@click.option(
    "--test-count",
    type=int,
    metavar="INTEGER",
    help="Number of runs of each plan, with consecutive seeds. Default: from the plan.",
)
@click.option(
    "--fail-fast",
    is_flag=True,
    help="End a test with episodes at its first finding, and start no more runs after one that "
    "does not pass. Those in progress still finish.",
)
@click.option(
    "--episode",
    multiple=True,
    metavar="NAME",
    help="Run only this episode, such as `isolate`. Can be repeated.",
)
@set_option
@matrix_option
@accept_gap_option
@jobs_option
@shard_option
@dask_scheduler_option
@results_dir_option
@click.option(
    "--plot",
    is_flag=True,
    help="Plot every run. Default: with --test-count, only runs with an anomaly.",
)
@_record_option
@click.option(
    "--smoke",
    is_flag=True,
    help="Perform each operation and evaluate each property once, without faults, and print each "
    "request, its response and its classification. Nothing is saved.",
)
@json_option
@junit_xml_option
def run(
    plans: tuple[str, ...],
    driver: str | None,
    hosts: str | None,
    seed: int | None,
    time_limit: str | None,
    test_count: int | None,
    fail_fast: bool,
    episode: tuple[str, ...],
    set_: tuple[str, ...],
    matrix: tuple[str, ...],
    accept_gap: tuple[str, ...],
    jobs: int | None,
    shard: str,
    dask_scheduler: str,
    results_dir: Path,
    plot: bool,
    record: bool,
    smoke: bool,
    json: bool,
    junit_xml: Path | None,
) -> int:
    """Run test plans and check the results.

    Each run starts the system, applies the workload and the faults, and checks the recorded
    history. A run passes if its verdicts match the plan's expectations.
    """
    from weaklink.harness.cli.commands import run as commands
    from weaklink.harness.executors.execution import ExecutorConfig
    from weaklink.harness.plan.overrides import PlanOverrides

    overrides = PlanOverrides(
        driver,
        seed,
        time_limit,
        test_count,
        set_,
        results_dir,
        hosts,
        plot=plot,
        record=record,
        accept_gaps=accept_gap,
        matrix=matrix,
        episodes=episode,
    )
    if smoke:
        from weaklink.harness.cli.commands.smoke import run_smoke_tests

        unused = {
            "--time-limit": time_limit,
            "--test-count": test_count,
            "--fail-fast": fail_fast,
            "--episode": episode,
            "--shard": shard,
            "--dask-scheduler": dask_scheduler,
            "--plot": plot,
            "--record": record,
            "--junit-xml": junit_xml,
        }
        for flag, value in unused.items():
            if value:
                raise click.UsageError(f"{flag} does not apply to --smoke")
        return run_smoke_tests(plans, overrides, as_json=json)
    return commands.run_plans(
        plans,
        overrides,
        as_json=json,
        junit_path=junit_xml,
        executor=ExecutorConfig(jobs, shard, dask_scheduler),
        fail_fast=fail_fast,
    )


@define_command(
    "weaklink replay latest",
    "weaklink replay failure.zip",
    "weaklink replay latest --at 9.1s --node n2",
    "weaklink replay latest --at anomaly -- gdb -p '$NODE_PID'",
)
@_run_or_bundle_argument
@argument(
    "command",
    nargs=-1,
    metavar="[-- COMMAND...]",
    help="The command to run when the replay stops. Default: a shell.",
)
@click.option(
    "--at",
    default="",
    metavar="TIME|anomaly",
    help="Stop at this time of the history, such as 9.1s, or just before the anomaly.",
)
@click.option(
    "--node",
    default="",
    metavar="NODE",
    help="The node in whose namespaces the command runs. Default: the node of the anomaly.",
)
@click.option(
    "--results-dir",
    type=Path,
    metavar="DIRECTORY",
    help="Directory for the new run. Default: the results directory that contains the "
    "original run, or else `results`.",
)
@_record_option
def replay(
    run: str, command: tuple[str, ...], at: str, node: str, results_dir: Path | None, record: bool
) -> int:
    """Repeat a saved run with the same plan and seed.

    The drivers sim and vm are deterministic, so their replays must produce the same history.
    Replaying a bundle executes the kernel and the programs in it, in a sandbox.
    With --at, a run of the driver vm stops, so that you can examine its nodes.
    """
    if at:
        from weaklink.harness.cli.commands.stop_replay import stop_saved_run

        if record:
            raise click.UsageError("--record does not apply to --at")
        return stop_saved_run(run, results_dir, at, node, command)
    if node:
        raise click.UsageError("--node needs --at")
    if command:
        raise click.UsageError(f"unexpected argument {command[0]!r}: a command needs --at")

    from weaklink.harness.cli.commands import run as commands

    return commands.replay_saved_run(run, results_dir, record=record)


@define_command(
    "weaklink pack latest",
    "weaklink pack latest --output failure.zip",
    "weaklink pack failure.zip --list",
)
@_run_or_bundle_argument
@click.option(
    "--output",
    type=Path,
    metavar="PATH",
    help="The file to write, or a directory for it. Default: PLAN-TIME.zip.",
)
@click.option("--list", "list_", is_flag=True, help="List every file instead of a summary.")
@results_dir_option
def pack(run: str, output: Path | None, list_: bool, results_dir: Path) -> int:
    """Pack a run of the driver vm into one file that replays on another machine.

    The bundle has the run's results, the kernel, and every file that the run read, including your
    programs. Review the list before you share it. Nothing is uploaded. Given a bundle, this
    command only lists its contents, and executes nothing.
    """
    from weaklink.harness.cli.commands.pack import pack_or_describe

    return pack_or_describe(run, results_dir, output, lists_files=list_)


@define_command("weaklink shell raft --nodes 5", "weaklink shell zookeeper --listen")
@argument(
    "system",
    metavar="SYSTEM|PLAN",
    help="A system from `weaklink list`, such as raft or etcd, or a plan that defines one.",
)
@click.option(
    "--nodes", type=int, metavar="INTEGER", help="Number of nodes. Default: from the plan, or 3."
)
@click.option(
    "--set",
    "set_",
    multiple=True,
    metavar="KEY=VALUE",
    help="Override a system option, such as system.session_timeout=5s. Repeatable.",
)
@hosts_option
@click.option(
    "--listen",
    is_flag=True,
    help="Let ZooKeeper clients connect to the bundled zookeeper, and print its connection string.",
)
def shell(
    system: str, nodes: int | None, set_: tuple[str, ...], hosts: str | None, listen: bool
) -> int:
    """Start a cluster and control it interactively.

    Read and write data, kill nodes, and partition the network. Commands can also be piped to
    standard input. The cluster and its data are removed when the shell exits.
    """
    from weaklink.harness.cli.terminal import ShellTerminal
    from weaklink.harness.interactive.shell.prompt import run_shell

    return run_shell(
        system, ShellTerminal, node_count=nodes, set_options=set_, hosts=hosts, listen=listen
    )
