"""The `weaklink` command: its options, and the exit code of whatever happens (exit_code.py).

Imports are inside the commands, so that `weaklink --help` is quick.
"""

from __future__ import annotations

import errno
import io
import logging
import os
import signal
import sys
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Annotated, Any, NoReturn

import typer

from weaklink.harness.base import hash_seed
from weaklink.harness.base.exit_codes import (
    EXIT_BROKEN_PIPE,
    EXIT_ERROR,
    EXIT_INTERRUPTED,
    EXIT_USAGE,
)
from weaklink.harness.base.log import LOGGER, is_quiet, log_to_stderr, set_quiet
from weaklink.harness.cli.global_options import (
    add_verbosity_options,
    print_version,
    remove_completion_installer,
)

# Errors that are no bug of ours.
RESOURCE_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EMFILE, errno.ENFILE, errno.ENOMEM)
# Commands that may simulate code of the user's own.
SIMULATING_COMMANDS = frozenset({"run", "chaos", "explore", "doubt", "shrink", "replay"})
COMPLETION_VARIABLE = "_WEAKLINK_COMPLETE"  # set by the completion script of the shell

app = typer.Typer(
    name="weaklink",
    help="Break replicated systems, record what clients saw, judge it, draw it.",
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)

PlansArgument = Annotated[
    list[str], typer.Argument(metavar="PLAN...", help="files, folders, or names of plans")
]
RunArgument = Annotated[str, typer.Argument(metavar="RUN", help="a run's folder, or `latest`")]
DriverOption = Annotated[
    str | None, typer.Option(help="sim (simulated) or live (real processes)", metavar="sim|live")
]
HostsOption = Annotated[
    str | None,
    typer.Option(
        help="where live nodes run: on this machine, each in a network namespace of its own, or on "
        "other machines",
        metavar="local|namespaces|ssh://user@host:port,...",
    ),
]
SeedOption = Annotated[int | None, typer.Option(help="the first seed; the plan's own otherwise")]
RandomSeedOption = Annotated[
    int | None,
    typer.Option(
        help="the first seed; otherwise it is random, and earlier failures are tried first"
    ),
]
MaxTimeOption = Annotated[str, typer.Option(help="how long to go on, such as 60s or 30m")]
TimeLimitOption = Annotated[
    str | None, typer.Option(help="how long clients go on, such as 20s or 2m")
]
SetOption = Annotated[
    list[str] | None,
    typer.Option("--set", metavar="KEY=VALUE", help="change the plan: --set system.bug=x"),
]
ResultsDirOption = Annotated[Path, typer.Option(help="where runs are kept")]
JsonOption = Annotated[bool, typer.Option("--json", help="one JSON object a line")]
JobsOption = Annotated[
    int | None,
    typer.Option(min=1, help="runs at a time; simulated ones on all processors otherwise"),
]
ShardOption = Annotated[
    str, typer.Option(metavar="K/N", help="the Kth of N parts, for machines that share the work")
]
DaskSchedulerOption = Annotated[
    str,
    typer.Option(
        metavar="ADDRESS", help="have a Dask cluster do the runs: its scheduler's address"
    ),
]
JUnitXmlOption = Annotated[Path | None, typer.Option("--junit", help="write JUnit XML for CI")]


@app.callback()
def _global_options(
    version: Annotated[
        bool,
        typer.Option(
            "--version", help="Show the version and exit.", callback=print_version, is_eager=True
        ),
    ] = False,
) -> None:
    """Declare the options that come before a command's name."""


@app.command()
def run(
    plans: PlansArgument,
    driver: DriverOption = None,
    hosts: HostsOption = None,
    seed: SeedOption = None,
    time_limit: TimeLimitOption = None,
    test_count: Annotated[
        int | None, typer.Option(help="how often, with seeds seed, seed+1, ...")
    ] = None,
    set_: SetOption = None,
    jobs: JobsOption = None,
    shard: ShardOption = "",
    cluster: DaskSchedulerOption = "",
    results: ResultsDirOption = Path("results"),
    json: JsonOption = False,
    junit: JUnitXmlOption = None,
) -> int:
    """Run plans and say whether each came out as it expects."""
    from weaklink.harness.cli.commands import run as commands
    from weaklink.harness.cli.execution import ExecutorConfig
    from weaklink.harness.runner.plan_loader import PlanOverrides

    overrides = PlanOverrides(
        driver, seed, time_limit, test_count, tuple(set_ or ()), results, hosts
    )
    return commands.run_plans(
        plans,
        overrides,
        as_json=json,
        junit_path=junit,
        executor=ExecutorConfig(jobs, shard, cluster),
    )


@app.command()
def chaos(
    plans: PlansArgument,
    budget: MaxTimeOption = "60s",
    junit: JUnitXmlOption = None,
    driver: DriverOption = None,
    hosts: HostsOption = None,
    seed: RandomSeedOption = None,
    time_limit: TimeLimitOption = None,
    set_: SetOption = None,
    jobs: JobsOption = None,
    shard: ShardOption = "",
    cluster: DaskSchedulerOption = "",
    results: ResultsDirOption = Path("results"),
) -> int:
    """Run plans with fresh seeds until the budget is spent; keep and draw what fails."""
    from weaklink.harness.cli.commands import fuzz as commands
    from weaklink.harness.cli.execution import ExecutorConfig
    from weaklink.harness.runner.plan_loader import PlanOverrides

    overrides = PlanOverrides(driver, seed, time_limit, None, tuple(set_ or ()), results, hosts)
    return commands.run_chaos(
        plans,
        overrides,
        max_time=budget,
        junit_path=junit,
        executor=ExecutorConfig(jobs, shard, cluster),
    )


@app.command()
def explore(
    names: Annotated[
        list[str], typer.Argument(metavar="SYSTEM|PLAN...", help="craq, raft, etcd ...; or plans")
    ],
    budget: MaxTimeOption = "60s",
    junit: JUnitXmlOption = None,
    driver: DriverOption = None,
    hosts: HostsOption = None,
    seed: RandomSeedOption = None,
    time_limit: TimeLimitOption = None,
    set_: SetOption = None,
    jobs: JobsOption = None,
    shard: ShardOption = "",
    cluster: DaskSchedulerOption = "",
    results: ResultsDirOption = Path("results"),
) -> int:
    """Run plans that are drawn, each only once: other faults, nodes, clocks and readers each time.

    They are drawn from the plans given, or from all of a system's: those say what it promises.
    """
    from weaklink.harness.cli.commands import fuzz as commands
    from weaklink.harness.cli.execution import ExecutorConfig
    from weaklink.harness.runner.plan_loader import PlanOverrides

    overrides = PlanOverrides(driver, seed, time_limit, None, tuple(set_ or ()), results, hosts)
    return commands.run_fuzz(
        names,
        overrides,
        max_time=budget,
        junit_path=junit,
        executor=ExecutorConfig(jobs, shard, cluster),
    )


@app.command()
def doubt(
    plans: PlansArgument,
    seeds: Annotated[int, typer.Option(min=1, help="runs for each lie")] = 10,
    driver: DriverOption = None,
    hosts: HostsOption = None,
    seed: SeedOption = None,
    time_limit: TimeLimitOption = None,
    set_: SetOption = None,
    jobs: JobsOption = None,
    results: ResultsDirOption = Path("results"),
) -> int:
    """Would this plan notice? Lie on the system's behalf, once in a run, and say what was missed.

    A write is acknowledged and dropped, an old value is read, a request is done twice, half of a
    transaction is shown, or a node comes back without its data. Nothing of these runs is kept.
    """
    from weaklink.harness.cli.commands import mutate as commands
    from weaklink.harness.cli.execution import ExecutorConfig
    from weaklink.harness.runner.plan_loader import PlanOverrides

    overrides = PlanOverrides(driver, seed, time_limit, None, tuple(set_ or ()), results, hosts)
    return commands.run_mutation_tests(
        plans, overrides, runs_per_mutation=seeds, executor=ExecutorConfig(jobs)
    )


@app.command()
def check(
    histories: Annotated[
        list[str],
        typer.Argument(
            metavar="HISTORY...",
            help="history.jsonl, history.edn, jepsen.log, CSV, OpenTelemetry spans, run folders, "
            "etcd's robustness reports; - is the standard input",
        ),
    ],
    model: Annotated[
        str | None,
        typer.Option(
            metavar="MODEL",
            help="register, cas-register, versioned-register, multi-register, kv, kv-append, "
            "multi-kv, append-list, set, fifo-queue, stack, priority-queue, counter, unique-ids, "
            "mutex, owner-mutex, reentrant-mutex, fenced-lock, leased-lock or semaphore (:3 for 3 "
            "permits); or module:Class, a model of your own; or zookeeper, which is judged by its "
            "own guarantee; or list-append or rw-register, transactions; or bounded-staleness; or "
            "a workload of Jepsen: adya, bank (:100 for the total), causal, causal-reverse, "
            "comments, kafka, long-fork, sequential, set-full, total-queue, unordered-queue, "
            "jepsen:counter, jepsen:set; a run has its own checks. See docs/reference/models.md",
        ),
    ] = None,
    level: Annotated[
        str,
        typer.Option(
            metavar="LEVEL",
            help="transactions: read-committed, snapshot-isolation, serializable, ..., as "
            "strong-session-LEVEL or strong-LEVEL too; strict-serializable otherwise. Several "
            "are separated by commas: serializable,linearizable-keys",
        ),
    ] = "",
    allow: Annotated[
        str,
        typer.Option(
            metavar="ANOMALIES",
            help="transactions: what the database does not promise to avoid, such as internal",
        ),
    ] = "",
    initial: Annotated[
        str | None,
        typer.Option(metavar="VALUE", help="what the object holds at first, as JSON: 9, [1, 2]"),
    ] = None,
    columns: Annotated[
        str,
        typer.Option(
            metavar="NAME=COLUMN,...",
            help="CSV and spans: which column or attribute holds what, as in f=verb,value=body; or "
            "a file with one pair a line. See docs/reference/histories.md",
        ),
    ] = "",
    time_limit: Annotated[str, typer.Option(help="processor time for each history")] = "60s",
    memory_limit: Annotated[
        str | None, typer.Option(help="for each history; 1GB otherwise")
    ] = None,
    split: Annotated[
        str,
        typer.Option(
            metavar="key|none",
            help="key: values are [key value], each key by itself; none: all is one object",
        ),
    ] = "",
    bound: Annotated[
        str, typer.Option(metavar="TIME", help="bounded-staleness: how far behind reads may be")
    ] = "",
    bound_versions: Annotated[
        int | None, typer.Option(help="bounded-staleness: by how many versions")
    ] = None,
    jobs: Annotated[
        int | None, typer.Option(help="processes that decide keys; one a processor otherwise")
    ] = None,
    pictures: Annotated[
        Path | None,
        typer.Option(
            metavar="FOLDER",
            help="draw what is wrong: an SVG for each bad key, and a page to step through",
        ),
    ] = None,
    unique: Annotated[
        bool, typer.Option("--unique", help="no value is written twice: where one is, say so")
    ] = False,
    cas_mismatch: Annotated[
        bool,
        typer.Option(
            "--cas-mismatch",
            help="a compare-and-set that failed without a reason met another value; otherwise it "
            "says nothing of the value",
        ),
    ] = False,
    json: JsonOption = False,
) -> int:
    """Judge recorded histories, of this tool or of others.

    Of an invalid one it says which few operations contradict one another, as a small timeline.
    """
    from weaklink.harness.cli.commands import check as commands

    if model is None:
        commands.reject_without_model(
            {
                "--level": level,
                "--allow": allow,
                "--initial": initial,
                "--columns": columns,
                "--split": split,
                "--bound": bound,
                "--bound-versions": bound_versions,
                "--jobs": jobs,
                "--pictures": pictures,
                "--unique": unique or None,
                "--cas-mismatch": cas_mismatch or None,
            }
        )
        return commands.check_directories(histories, time_limit, memory_limit, as_json=json)
    options = commands.parse_check_options(
        model,
        time_limit,
        memory_limit,
        split,
        bound,
        bound_versions,
        jobs,
        unique,
        cas_mismatch,
        level,
        initial_value=initial,
        allowed_anomalies=allow,
        columns=columns,
    )
    return commands.check_files(histories, options, as_json=json, plot_dir=pictures)


@app.command()
def report(run: RunArgument) -> int:
    """Draw a run's report again from its history."""
    from weaklink.harness.cli.commands import report as commands

    return commands.regenerate_report(run)


@app.command()
def github(
    results: ResultsDirOption = Path("results"),
    pictures: Annotated[
        bool, typer.Option("--pictures", help="show pictures: they become a commit on no branch")
    ] = False,
    issues: Annotated[bool, typer.Option("--issues", help="file an issue for each cause")] = False,
) -> int:
    """Tell a GitHub job what the last night found: its summary, annotations and issues."""
    from weaklink.harness.cli.commands import github as commands

    return commands.publish_to_github(results, upload_images=pictures, file_issues=issues)


@app.command()
def validate(plans: PlansArgument, driver: DriverOption = None, set_: SetOption = None) -> int:
    """Look for mistakes in plans, without running them."""
    from weaklink.harness.cli.commands import list_plans
    from weaklink.harness.runner.plan_loader import PlanOverrides

    list_plans.validate_plans(plans, PlanOverrides(driver, set_options=tuple(set_ or ())))
    return 0


@app.command()
def schema() -> int:
    """Print the JSON Schema of plans, for completion and checking in editors."""
    from weaklink.harness.cli.terminal import echo
    from weaklink.harness.runner.plan_schema import format_plan_schema

    echo(format_plan_schema())
    return 0


@app.command()
def shrink(
    run: RunArgument,
    budget: Annotated[str, typer.Option(help="how long to go on, such as 60s")] = "60s",
    results: ResultsDirOption = Path("results"),
) -> int:
    """Make the plan of a run smaller, as long as what was wrong stays wrong."""
    from weaklink.harness.cli.commands import shrink as commands

    return commands.run_shrink(run, max_time=budget, results_dir=results)


@app.command()
def replay(
    run: RunArgument,
    results: Annotated[
        Path | None,
        typer.Option(
            help="where the new run is kept; beside the old one otherwise, or in results/"
        ),
    ] = None,
    debug: Annotated[
        str, typer.Option(metavar="NODE", help="stop this node's program, and look at it with pdb")
    ] = "",
    at: Annotated[str, typer.Option(metavar="TIME", help="when, such as 9.1s")] = "0s",
) -> int:
    """Run a kept run again, with its seed; a simulated one must give the same history."""
    from weaklink.harness.cli.commands import run as commands

    return commands.replay_run(run, results, debug, at)


@app.command()
def bugs(
    system: Annotated[str, typer.Argument(metavar="SYSTEM", help="such as zookeeper or raft")],
    only: Annotated[
        list[str] | None, typer.Argument(metavar="[BUG]...", help="these alone; all otherwise")
    ] = None,
    seeds: Annotated[int, typer.Option(help="runs after which a bug counts as missed")] = 300,
    correct: Annotated[
        int, typer.Option(help="runs of correct variants and the plain system, in all")
    ] = 0,
    jobs: Annotated[int, typer.Option(help="processes at a time")] = 2,
    table: Annotated[
        Path | None, typer.Option(help="write the table as Markdown, such as docs/why/bugs-raft.md")
    ] = None,
    explore: Annotated[
        bool, typer.Option("--explore", help="under plans that are drawn, not those made for it")
    ] = False,
    outside: Annotated[
        bool,
        typer.Option("--from-outside", help="without the invariants that look into the nodes"),
    ] = False,
    list_: Annotated[
        bool, typer.Option("--list", help="say which there are, and run none")
    ] = False,
    results: ResultsDirOption = Path("results"),
) -> int:
    """Hunt a system's planted bugs in the simulator: which are caught, by what, how soon.

    A hunt runs plans with one seed after another until a checker accuses the bug. One that is soon
    over is made ten times, others three times; "seeds" is the median. What was done is kept, so
    that a hunt that was stopped goes on. Takes a checkout of the project.
    """
    from weaklink.harness.base.plugins import import_dev_module

    commands = import_dev_module("weaklink.bugs.cli")

    if list_:
        return int(commands.list_bugs(system))
    exit_code = commands.run_bug_search(
        system,
        only or [],
        seeds=seeds,
        control_runs=correct,
        jobs=jobs,
        results=results,
        table_path=table,
        fuzz=explore,
        black_box=outside,
    )
    return int(exit_code)


@app.command()
def claims(
    names: Annotated[
        list[str] | None, typer.Argument(metavar="[CLAIM]...", help="these alone; all otherwise")
    ] = None,
    live: Annotated[
        bool, typer.Option("--live/--no-live", help="the rows that start real processes, too")
    ] = True,
    jobs: Annotated[int, typer.Option(help="processes at a time")] = 2,
    table: Annotated[
        Path | None,
        typer.Option(help="write the page, such as docs/why/claims.md, and its plots beside it"),
    ] = None,
    list_: Annotated[
        bool, typer.Option("--list", help="say which there are, and measure none")
    ] = False,
    results: ResultsDirOption = Path("results"),
) -> int:
    """Measure what the lectures and papers claim of the systems: the paper's figure beside ours.

    Takes some five minutes. Rows are simulated or counted, but for those that are live: they start
    real processes on this machine, unless --no-live is given. What a row found, and its plot, is
    kept in results/claims/. 0 if every row holds, 1 if one does not, 255 if one broke.
    Takes a checkout of the project.
    """
    from weaklink.harness.base.plugins import import_dev_module

    commands = import_dev_module("weaklink.papers.cli")

    if list_:
        return int(commands.list_claims())
    return int(
        commands.measure_claims(
            names or [], live=live, jobs=jobs, results=results, table_path=table
        )
    )


@app.command(context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
def new(
    command: Annotated[
        list[str],
        typer.Argument(
            metavar="COMMAND [WORD]...", help="such as: ./kvd --port {client} --peers {peers}"
        ),
    ],
    results: ResultsDirOption = Path("results"),
) -> int:
    """Put a program of your own under test: write its plan, and try it.

    In the command {client} stands for the port where clients come, {address} for the address to
    listen at, {data} for a folder that outlives a kill, {node} or {number} for the node's name (n1
    or 1), and {peers} for the other nodes. A word of your own, such as {raft}, is one more port.
    """
    from weaklink.harness.drivers.live.hosts import unshare

    unshare.enter_user_namespace()  # before there are threads
    from weaklink.harness.cli.commands import init as commands

    return commands.init_plan(command, results)


@app.command()
def known(
    name: Annotated[
        str, typer.Argument(metavar="[NAME]", help="a finding, or a database; lists all otherwise")
    ] = "",
    results: ResultsDirOption = Path("results"),
) -> int:
    """See for yourself what is known to go wrong in real databases.

    Says what it installs before it does.
    """
    from weaklink.harness.cli.commands import demo as commands
    from weaklink.harness.runner.plan_loader import PlanOverrides

    return commands.run_demo(name, PlanOverrides(results_dir=results))


@app.command()
def shell(
    system: Annotated[
        str,
        typer.Argument(
            metavar="SYSTEM|PLAN",
            help="craq, raft, zookeeper, etcd, redis ... (`weaklink list` names all), or a plan's "
            "file: its system",
        ),
    ],
    nodes: Annotated[int | None, typer.Option(help="how many; 3, or as the plan has it")] = None,
    set_: Annotated[
        list[str] | None,
        typer.Option(
            "--set", metavar="KEY=VALUE", help="the system's: --set system.session_timeout=5s"
        ),
    ] = None,
    hosts: HostsOption = None,
) -> int:
    """Start a system and talk to it: read, write, kill nodes, cut links, and see what they answer.

    Commands may also come from a pipe. All is gone at the end, whatever ends it.
    """
    from weaklink.harness.drivers.live.hosts import unshare

    unshare.enter_user_namespace()  # before there are threads
    from weaklink.harness.cli.commands import shell as commands

    return commands.run_shell(system, node_count=nodes, set_options=set_ or [], hosts=hosts)


@app.command()
def doctor(
    hosts: Annotated[
        list[str] | None,
        typer.Argument(metavar="[HOST]...", help="ssh://user@host:port; this machine otherwise"),
    ] = None,
    set_: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            metavar="KEY=VALUE",
            help="how to log in: --set driver_options.identity=FILE",
        ),
    ] = None,
    json: JsonOption = False,
) -> int:
    """What this machine can do: hosts, faults, databases; and how to get what is missing."""
    from weaklink.harness.cli.commands import doctor as commands

    return commands.report_host_capabilities(hosts or [], set_options=set_ or [], as_json=json)


maelstrom_app = typer.Typer(no_args_is_help=True, rich_markup_mode=None)
app.add_typer(maelstrom_app, name="maelstrom", help="Test programs written for Maelstrom.")


@maelstrom_app.command("test")
def maelstrom_test(
    bin: Annotated[str, typer.Option(metavar="FILE", help="the program that is a node")],
    args: Annotated[
        list[str] | None, typer.Argument(metavar="[-- WORD...]", help="arguments of the program")
    ] = None,
    workload: Annotated[
        str,
        typer.Option(
            "-w",
            "--workload",
            help="broadcast, echo, g-counter, g-set, kafka, lin-kv, pn-counter, txn-list-append, "
            "txn-rw-register or unique-ids",
        ),
    ] = "lin-kv",
    node_count: Annotated[int, typer.Option(min=1, max=100)] = 5,
    time_limit: Annotated[
        str, typer.Option(metavar="SECONDS", help="how long clients go on")
    ] = "60",
    rate: Annotated[
        float, typer.Option(min=0.01, help="operations a second, of all clients")
    ] = 5.0,
    concurrency: Annotated[
        str, typer.Option(metavar="NUMBER", help="how many clients; 2n: two for each node")
    ] = "1n",
    latency: Annotated[
        float, typer.Option(min=0, metavar="MS", help="of messages between nodes, on average")
    ] = 0.0,
    latency_dist: Annotated[
        str, typer.Option(metavar="NAME", help="constant, uniform or exponential")
    ] = "constant",
    nemesis: Annotated[
        str,
        typer.Option(
            metavar="FAULT,...",
            help="partition, one-way, ring, kill, pause, slow, lossy, double",
        ),
    ] = "",
    nemesis_interval: Annotated[
        str, typer.Option(metavar="SECONDS", help="between faults, on average")
    ] = "10",
    availability: Annotated[
        str | None,
        typer.Option(
            metavar="total|SHARE", help="how many operations have to succeed, such as 0.9"
        ),
    ] = None,
    consistency_models: Annotated[
        str | None, typer.Option(metavar="MODEL,...", help="of transactions: read-committed, ...")
    ] = None,
    key_count: Annotated[int | None, typer.Option(help="keys in use at a time")] = None,
    max_txn_length: Annotated[int | None, typer.Option(help="parts of a transaction")] = None,
    max_writes_per_key: Annotated[
        int | None, typer.Option(help="before a new key is taken")
    ] = None,
    topology: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="of broadcast: grid, line, total, tree, tree3, tree4"),
    ] = None,
    log_stderr: Annotated[
        bool, typer.Option("--log-stderr", help="no effect: always in NODE/node.log")
    ] = False,
    log_net_send: Annotated[
        bool, typer.Option("--log-net-send", help="no effect: always in messages.jsonl.gz")
    ] = False,
    log_net_recv: Annotated[bool, typer.Option("--log-net-recv", help="the same")] = False,
    test_count: Annotated[int, typer.Option(min=1, help="how often")] = 1,
    seed: Annotated[int, typer.Option(help="the first seed")] = 0,
    results: ResultsDirOption = Path("results"),
    json: JsonOption = False,
) -> int:
    """Run a program's nodes under a workload and faults, and judge what clients saw.

    The flags are Maelstrom's: docs/how-to/maelstrom.md.
    """
    flags = {name: value for name, value in locals().items() if name != "json"}
    from weaklink.harness.cli.commands import maelstrom as commands

    return commands.run_maelstrom_test(
        commands.MaelstromFlags(**{**flags, "args": tuple(args or ())}), as_json=json
    )


@app.command("list")
def list_command(
    plans: Annotated[
        Path | None, typer.Option(help="a folder of plans; ./plans and the bundled ones otherwise")
    ] = None,
) -> int:
    """Plans, systems, workloads, faults, checkers and models."""
    from weaklink.harness.cli.commands import list_plans

    list_plans.list_all(plans)
    return 0


# ClickException, wherever this version of typer has it.
_UsageError: Any = typer.BadParameter.__mro__[2]


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command; its exit code. Every kind of failure ends here."""
    command_name = next((word for word in sys.argv[1:] if not word.startswith("-")), "")
    if arguments is None and command_name in SIMULATING_COMMANDS:
        hash_seed.reexec_with_fixed_hash_seed()
    old_handlers, log_level = _install_signal_handlers(), LOGGER.level
    try:
        return _invoke_command(arguments)
    finally:
        set_quiet(False)
        if LOGGER.level != log_level:
            log_to_stderr(logging.NOTSET)
            LOGGER.setLevel(log_level)
        for signum, handler in old_handlers.items():
            signal.signal(signum, handler)


def _install_signal_handlers() -> dict[signal.Signals, Any]:
    """Let SIGINT, SIGTERM and a closed terminal stop the command; what was there before.

    A shell starts background jobs with SIGINT ignored, and `kill -INT` is to stop those too; what
    runs under nohup is to go on.
    """
    signals = [signal.SIGINT, signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signals.append(signal.SIGHUP)
    return {signum: signal.signal(signum, _raise_interrupt) for signum in signals}


def _invoke_command(arguments: Sequence[str] | None) -> int:
    from typer.main import get_command

    from weaklink.harness.base.errors import UserError, WeaklinkError

    argv = list(sys.argv[1:] if arguments is None else arguments)
    wants_json = "--json" in argv  # The parser consumes `words`.
    try:
        _check_stdio_and_cwd()
        # Not `app(...)`, which turns Ctrl-C into a bare exit code and loses what was kept.
        command = get_command(app)
        add_verbosity_options(command)
        remove_completion_installer(command)
        if instruction := os.environ.get(COMPLETION_VARIABLE):
            from typer.completion import shell_complete

            return shell_complete(command, {}, "weaklink", COMPLETION_VARIABLE, instruction)
        try:
            context = command.make_context("weaklink", argv)
        except SystemExit as exit_request:  # --show-completion ends this way
            return int(exit_request.code or 0)
        with context:
            from weaklink.checker.base.budget import set_compile_listener
            from weaklink.harness.cli.terminal import print_plan_warnings

            set_compile_listener(_announce_compilation)
            with print_plan_warnings():
                result = command.invoke(context)
        sys.stdout.flush()
        return result if isinstance(result, int) else 0
    except typer.Exit as exit_request:
        return exit_request.exit_code
    except _UsageError as error:
        if wants_json:
            _print_json_error(UserError(error.format_message()), EXIT_USAGE)
        buffer = io.StringIO()
        error.show(buffer)
        return _print_error(buffer.getvalue().rstrip("\n"), EXIT_USAGE)
    except WeaklinkError as error:
        exit_code = EXIT_USAGE if isinstance(error, UserError) else EXIT_ERROR
        if wants_json:
            _print_json_error(error, exit_code)
        return _print_error(str(error), exit_code)
    except (KeyboardInterrupt, typer.Abort) as error:
        return _print_error(_format_interrupt(error), EXIT_INTERRUPTED)
    except BrokenPipeError:  # `weaklink list | head`
        sys.stdout = None
        return EXIT_BROKEN_PIPE
    except (Exception, SystemExit) as error:  # code of the user's own may want to exit
        if isinstance(error, OSError) and error.errno in RESOURCE_ERRNOS:
            sys.stdout = None  # it may be where there is no room
            prefix = f"{error.filename}: " if error.filename else ""
            return _print_error(f"{prefix}{error.strerror}", EXIT_ERROR)
        if wants_json:
            _print_json_error(error, EXIT_ERROR)
        return _print_error(_report_internal_error(error), EXIT_ERROR)


def _print_json_error(error: BaseException, exit_code: int) -> None:
    from weaklink.harness.base.errors import PlanError, describe_exception
    from weaklink.harness.cli.terminal import echo_json

    document: dict[str, object] = {"error": describe_exception(error), "exit": exit_code}
    if isinstance(error, PlanError):
        document["issues"] = [
            issue._asdict() | {"location": issue.location._asdict()} for issue in error.issues
        ]
    echo_json(document)


def _check_stdio_and_cwd() -> None:
    """Raises UserError where nobody hears what is said, or the folder that we are in is gone."""
    from weaklink.harness.base.errors import UserError

    for fd in range(3):  # else the next file that is opened would be taken for one of these
        try:
            os.fstat(fd)
        except OSError:
            os.open(os.devnull, os.O_RDWR)
    if sys.stderr is None:
        sys.stderr = open(os.devnull, "w")
    if sys.stdout is None:
        raise UserError("standard output is closed: add >/dev/null if nobody is to read it")
    try:
        os.getcwd()
    except FileNotFoundError:
        raise UserError("the folder that you are in is gone: cd to another") from None


@cache
def _announce_compilation(is_compiling: bool) -> None:
    """Compiling is no time of any check, but the user waits: up to half a minute, once."""
    if is_compiling and sys.stderr.isatty() and not is_quiet():
        _print_error("compiling the checker's kernels, once on this machine ...", 0)


def _print_error(message: str, exit_code: int) -> int:
    from weaklink.harness.cli.terminal import echo

    echo(message, err=True)
    return exit_code


def _raise_interrupt(*_: object) -> NoReturn:
    """Every way to be stopped is that of Ctrl-C, so that everything is healed and reaped."""
    raise KeyboardInterrupt


def _format_interrupt(error: BaseException) -> str:
    """The message for an interrupted command: "stopped", then the notes on the exception."""
    cause: BaseException | None = error
    notes: list[str] = []
    while cause is not None:
        notes += getattr(cause, "__notes__", ())
        cause = cause.__cause__ or cause.__context__
    return "; ".join(["stopped", *notes])


def _report_internal_error(error: BaseException) -> str:
    """A bug of ours: one line here, everything in weaklink.log."""
    from weaklink.harness.cli.terminal import format_exception_line, write_traceback

    log_path = write_traceback(Path("results"))
    suffix = f" (all of it: {log_path})" if log_path else ""
    return f"weaklink broke: {format_exception_line(error)}{suffix}"


if __name__ == "__main__":
    raise SystemExit(main())
