"""Define the `weaklink` commands and options, and convert every outcome to an exit code.

The docstrings and option descriptions here are the text of `--help` and of the CLI reference.
Each command imports its implementation when it is called, so that `weaklink --help` is fast.
"""

from __future__ import annotations

import atexit
import errno
import gc
import io
import logging
import os
import signal
import sys
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from typing import Annotated, Any, NoReturn, TypeVar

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
from weaklink.harness.cli.help_format import CommandWithExamples, SectionedGroup
from weaklink.harness.cli.renames import resolve_name, translate_arguments

# These errors come from the machine, so they are not reported as bugs in Weaklink.
RESOURCE_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EMFILE, errno.ENFILE, errno.ENOMEM)
# These commands may simulate the user's code, which requires a fixed hash seed.
SIMULATING_COMMANDS = frozenset({"run", "chaos", "fuzz", "mutate", "shrink", "replay"})
COMPLETION_VARIABLE = "_WEAKLINK_COMPLETE"  # Set by the shell's completion script.
DEFAULT_RESULTS_DIR = Path("results")
TYPER_SETTINGS: dict[str, Any] = {
    "rich_markup_mode": None,
    "pretty_exceptions_enable": False,
    "context_settings": {"help_option_names": ["-h", "--help"], "max_content_width": 100},
}

CommandFunction = TypeVar("CommandFunction", bound=Callable[..., int])

app = typer.Typer(
    name="weaklink",
    cls=SectionedGroup,
    help="Test distributed systems: inject faults, record a history, and check it for anomalies.",
    epilog="Run `weaklink COMMAND --help` for a command's options and examples.",
    no_args_is_help=True,
    **TYPER_SETTINGS,
)
maelstrom_app = typer.Typer(cls=SectionedGroup, no_args_is_help=True, rich_markup_mode=None)
app.add_typer(maelstrom_app, name="maelstrom", help="Test a program written for Maelstrom.")

PlansArgument = Annotated[
    list[str],
    typer.Argument(metavar="PLAN...", help="Plan files, directories of plans, or plan names."),
]
RunArgument = Annotated[
    str, typer.Argument(metavar="RUN", help="A run directory, or `latest` for the newest run.")
]
DriverOption = Annotated[
    str | None,
    typer.Option(
        metavar="sim|live",
        help="Use deterministic simulation (sim) or real processes (live). Default: from the plan.",
    ),
]
HostsOption = Annotated[
    str | None,
    typer.Option(
        metavar="HOSTS",
        help="Where live nodes run: `local` (this machine), `namespaces` (one network namespace "
        "per node), or a comma-separated list of ssh://user@host:port.",
    ),
]
SeedOption = Annotated[
    int | None, typer.Option(metavar="INTEGER", help="First seed. Default: from the plan.")
]
RandomSeedOption = Annotated[
    int | None,
    typer.Option(
        metavar="INTEGER",
        help="First seed. If omitted, saved failures are retried first, and then random seeds "
        "are used.",
    ),
]
MaxTimeOption = Annotated[
    str, typer.Option(metavar="DURATION", help="Total time to search, such as 90s or 30m.")
]
TimeLimitOption = Annotated[
    str | None,
    typer.Option(
        metavar="DURATION",
        help="Workload duration of each run, such as 20s or 2m. Default: from the plan.",
    ),
]
SetOption = Annotated[
    list[str] | None,
    typer.Option(
        "--set", metavar="KEY=VALUE", help="Override a plan key, such as nodes=5. Repeatable."
    ),
]
ResultsDirOption = Annotated[
    Path, typer.Option(metavar="DIRECTORY", help="Directory for saved runs and reports.")
]
JsonOption = Annotated[bool, typer.Option("--json", help="Print JSON, one object per line.")]
JobsOption = Annotated[
    int | None,
    typer.Option(
        min=1,
        metavar="INTEGER",
        help="Number of parallel runs. Default: the CPU count, or 1 for live runs.",
    ),
]
ShardOption = Annotated[
    str,
    typer.Option(
        metavar="K/N",
        help="Execute every Nth run, starting with the Kth, to divide the work among N machines.",
    ),
]
DaskSchedulerOption = Annotated[
    str,
    typer.Option(
        metavar="ADDRESS", help="Distribute the runs over the Dask cluster with this scheduler."
    ),
]
JUnitXmlOption = Annotated[
    Path | None, typer.Option(metavar="FILE", help="Write a JUnit XML report to this file.")
]


def register_command(
    *examples: str, parent: typer.Typer = app, **settings: Any
) -> Callable[[CommandFunction], CommandFunction]:
    """Return a decorator that adds a command to `parent`, with `examples` in its help.

    `settings` are passed on to `typer.Typer.command`.
    """
    return parent.command(cls=CommandWithExamples, epilog="\n".join(examples), **settings)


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


@register_command(
    "weaklink run demo-craq",
    "weaklink run plans/raft --driver sim --test-count 10 --junit-xml results.xml",
)
def run(
    plans: PlansArgument,
    driver: DriverOption = None,
    hosts: HostsOption = None,
    seed: SeedOption = None,
    time_limit: TimeLimitOption = None,
    test_count: Annotated[
        int | None,
        typer.Option(
            metavar="INTEGER",
            help="Number of runs of each plan, with consecutive seeds. Default: from the plan.",
        ),
    ] = None,
    set_: SetOption = None,
    jobs: JobsOption = None,
    shard: ShardOption = "",
    dask_scheduler: DaskSchedulerOption = "",
    results_dir: ResultsDirOption = DEFAULT_RESULTS_DIR,
    plot: Annotated[
        bool,
        typer.Option(
            "--plot",
            help="Plot every run. Default: only runs with an anomaly, and single live runs.",
        ),
    ] = False,
    json: JsonOption = False,
    junit_xml: JUnitXmlOption = None,
) -> int:
    """Run test plans and check the results.

    Each run starts the system, applies the workload and the faults, and checks the recorded
    history. A run passes if its verdicts match the plan's expectations.
    """
    from weaklink.harness.cli.commands import run as commands
    from weaklink.harness.cli.execution import ExecutorConfig
    from weaklink.harness.runner.plan_loader import PlanOverrides

    overrides = PlanOverrides(
        driver, seed, time_limit, test_count, tuple(set_ or ()), results_dir, hosts, plot=plot
    )
    return commands.run_plans(
        plans,
        overrides,
        as_json=json,
        junit_path=junit_xml,
        executor=ExecutorConfig(jobs, shard, dask_scheduler),
    )


@register_command("weaklink chaos plans/raft --driver sim --max-time 30m")
def chaos(
    plans: PlansArgument,
    max_time: MaxTimeOption = "60s",
    time_limit: TimeLimitOption = None,
    driver: DriverOption = None,
    hosts: HostsOption = None,
    seed: RandomSeedOption = None,
    set_: SetOption = None,
    jobs: JobsOption = None,
    shard: ShardOption = "",
    dask_scheduler: DaskSchedulerOption = "",
    results_dir: ResultsDirOption = DEFAULT_RESULTS_DIR,
    junit_xml: JUnitXmlOption = None,
) -> int:
    """Run plans repeatedly with new seeds, for a given time.

    The plans run unchanged, in rotation. New failures are shrunk and saved; passing runs are only
    counted. To vary the plans as well, use `weaklink fuzz`.
    """
    from weaklink.harness.cli.commands import fuzz as commands
    from weaklink.harness.cli.execution import ExecutorConfig
    from weaklink.harness.runner.plan_loader import PlanOverrides

    overrides = PlanOverrides(driver, seed, time_limit, None, tuple(set_ or ()), results_dir, hosts)
    return commands.run_chaos(
        plans,
        overrides,
        max_time=max_time,
        junit_path=junit_xml,
        executor=ExecutorConfig(jobs, shard, dask_scheduler),
    )


@register_command(
    "weaklink fuzz craq --max-time 10m",
    "weaklink fuzz plans/my-store.yaml --driver sim --junit-xml results.xml",
)
def fuzz(
    names: Annotated[
        list[str],
        typer.Argument(
            metavar="SYSTEM|PLAN...", help="Base plans, or system names such as raft or etcd."
        ),
    ],
    max_time: MaxTimeOption = "60s",
    time_limit: TimeLimitOption = None,
    driver: DriverOption = None,
    hosts: HostsOption = None,
    seed: RandomSeedOption = None,
    set_: SetOption = None,
    jobs: JobsOption = None,
    shard: ShardOption = "",
    dask_scheduler: DaskSchedulerOption = "",
    results_dir: ResultsDirOption = DEFAULT_RESULTS_DIR,
    junit_xml: JUnitXmlOption = None,
) -> int:
    """Search for bugs with randomly generated test plans.

    Each run takes the workload and checks from a base plan, and randomizes the faults, cluster
    size, clocks and clients. New failures are shrunk and saved. Pass a system name to use all its
    plans as base plans.
    """
    from weaklink.harness.cli.commands import fuzz as commands
    from weaklink.harness.cli.execution import ExecutorConfig
    from weaklink.harness.runner.plan_loader import PlanOverrides

    overrides = PlanOverrides(driver, seed, time_limit, None, tuple(set_ or ()), results_dir, hosts)
    return commands.run_fuzz(
        names,
        overrides,
        max_time=max_time,
        junit_path=junit_xml,
        executor=ExecutorConfig(jobs, shard, dask_scheduler),
    )


@register_command("weaklink mutate raft-bank --runs-per-mutation 3")
def mutate(
    plans: PlansArgument,
    runs_per_mutation: Annotated[
        int, typer.Option(min=1, metavar="INTEGER", help="Number of runs for each kind of anomaly.")
    ] = 10,
    driver: DriverOption = None,
    hosts: HostsOption = None,
    seed: SeedOption = None,
    time_limit: TimeLimitOption = None,
    set_: SetOption = None,
    jobs: JobsOption = None,
    results_dir: ResultsDirOption = DEFAULT_RESULTS_DIR,
) -> int:
    """Inject anomalies to test whether a plan detects them.

    This is mutation testing for plans. Each run injects one anomaly: a lost write, a stale read,
    a duplicated request, a partially visible transaction, or a node that restarts without its
    data. The report lists the anomalies that the plan's checks missed. The runs are not saved.
    """
    from weaklink.harness.cli.commands import mutate as commands
    from weaklink.harness.cli.execution import ExecutorConfig
    from weaklink.harness.runner.plan_loader import PlanOverrides

    overrides = PlanOverrides(driver, seed, time_limit, None, tuple(set_ or ()), results_dir, hosts)
    return commands.run_mutation_tests(
        plans, overrides, runs_per_mutation=runs_per_mutation, executor=ExecutorConfig(jobs)
    )


@register_command(
    "weaklink check history.jsonl --model cas-register --plot-dir plots",
    "weaklink check history.edn --model list-append --consistency-models serializable",
    "weaklink check results/latest --timeout 10m",
)
def check(
    histories: Annotated[
        list[str],
        typer.Argument(
            metavar="HISTORY...",
            help="History files (JSON Lines, EDN, jepsen.log, CSV or OpenTelemetry spans), run "
            "directories, Jepsen store directories, or etcd robustness reports. Use - for "
            "standard input.",
        ),
    ],
    model: Annotated[
        str | None,
        typer.Option(
            "--model",
            metavar="MODEL",
            help="The model to check against. A run directory defaults to its plan's checks. "
            "Linearizable objects: register, cas-register, versioned-register, multi-register, kv, "
            "kv-append, multi-kv, append-list, set, fifo-queue, stack, priority-queue, counter, "
            "unique-ids, mutex, owner-mutex, reentrant-mutex, fenced-lock, leased-lock, "
            "semaphore[:PERMITS], or your own module:Class. Transactions: list-append, "
            "rw-register. Weaker guarantees: zookeeper, bounded-staleness. Jepsen workloads: adya, "
            "bank[:TOTAL], causal, causal-reverse, comments, kafka, long-fork, sequential, "
            "set-full, total-queue, unordered-queue, jepsen:counter, jepsen:set. Maelstrom "
            "workloads: broadcast, echo, g-counter, g-set, pn-counter, lin-kv, txn-list-append, "
            "txn-rw-register. Other checks: lock, lost-writes, revisions, availability, "
            "convergence, stats, zookeeper-barrier:SIZE, zookeeper-config, zookeeper-counter, "
            "zookeeper-leader, zookeeper-lock, zookeeper-queue.",
        ),
    ] = None,
    consistency_models: Annotated[
        str,
        typer.Option(
            metavar="MODEL,...",
            help="Consistency models that transactions must satisfy, such as read-committed, "
            "snapshot-isolation, serializable or linearizable-keys. An isolation level can have "
            "the prefix strong-session- or strong-. Default: strict-serializable.",
        ),
    ] = "",
    allow_anomalies: Annotated[
        str,
        typer.Option(
            metavar="ANOMALY,...",
            help="Transaction anomalies that the database permits, such as internal.",
        ),
    ] = "",
    initial_value: Annotated[
        str | None,
        typer.Option(metavar="JSON", help="Initial value of the object, such as 9 or [1, 2]."),
    ] = None,
    columns: Annotated[
        str,
        typer.Option(
            metavar="FIELD=COLUMN,...",
            help="Map operation fields to CSV columns or span attributes, such as "
            "f=verb,value=body. In any format, f.NEW=OLD renames an operation, as in "
            "f.acquire=lock. Also accepts a file with one pair per line.",
        ),
    ] = "",
    partition_by: Annotated[
        str,
        typer.Option(
            metavar="key|none",
            help="With `key`, values are [key value] pairs, and each key is checked separately. "
            "With `none`, the whole history is checked as one object.",
        ),
    ] = "",
    max_staleness: Annotated[
        str,
        typer.Option(
            metavar="DURATION", help="For bounded-staleness: the maximum time by which a read lags."
        ),
    ] = "",
    max_staleness_versions: Annotated[
        int | None,
        typer.Option(
            metavar="INTEGER",
            help="For bounded-staleness: the maximum number of versions by which a read lags.",
        ),
    ] = None,
    require_unique_values: Annotated[
        bool,
        typer.Option("--require-unique-values", help="Report any value that is written twice."),
    ] = False,
    failed_cas_means_mismatch: Annotated[
        bool,
        typer.Option(
            "--failed-cas-means-mismatch",
            help="Assume that a compare-and-set that failed without a reason saw a different "
            "value. By default, such a failure implies nothing about the value.",
        ),
    ] = False,
    show_linearization: Annotated[
        bool,
        typer.Option(
            "--show-linearization",
            help="For a valid history, print an order of the operations that explains all results.",
        ),
    ] = False,
    timeout: Annotated[
        str, typer.Option(metavar="DURATION", help="CPU time limit for each history.")
    ] = "60s",
    memory_limit: Annotated[
        str | None,
        typer.Option(metavar="SIZE", help="Memory limit for each history. Default: 1GB."),
    ] = None,
    jobs: Annotated[
        int | None,
        typer.Option(
            metavar="INTEGER",
            help="Number of processes that check keys in parallel. Default: the CPU count.",
        ),
    ] = None,
    plot_dir: Annotated[
        Path | None,
        typer.Option(
            metavar="DIRECTORY",
            help="Write an SVG plot and an interactive page for each invalid key.",
        ),
    ] = None,
    json: JsonOption = False,
) -> int:
    """Check recorded histories from Weaklink or other tools.

    For an invalid history, print a counterexample: a timeline of a few operations that contradict
    each other.
    """
    from weaklink.harness.cli.commands import check as commands

    if model is None:
        commands.reject_without_model(
            {
                "--consistency-models": consistency_models,
                "--allow-anomalies": allow_anomalies,
                "--initial-value": initial_value,
                "--columns": columns,
                "--partition-by": partition_by,
                "--max-staleness": max_staleness,
                "--max-staleness-versions": max_staleness_versions,
                "--jobs": jobs,
                "--plot-dir": plot_dir,
                "--require-unique-values": require_unique_values or None,
                "--failed-cas-means-mismatch": failed_cas_means_mismatch or None,
                "--show-linearization": show_linearization or None,
            }
        )
        return commands.check_directories(histories, timeout, memory_limit, as_json=json)
    options = commands.parse_check_options(
        model,
        timeout,
        memory_limit,
        partition_by,
        max_staleness,
        max_staleness_versions,
        jobs,
        require_unique_values,
        failed_cas_means_mismatch,
        consistency_models,
        initial_value=initial_value,
        allowed_anomalies=allow_anomalies,
        columns=columns,
        show_linearization=show_linearization,
    )
    return commands.check_files(histories, options, as_json=json, plot_dir=plot_dir)


@register_command("weaklink report latest")
def report(run: RunArgument) -> int:
    """Regenerate the HTML report and plots of a saved run."""
    from weaklink.harness.cli.commands import report as commands

    return commands.regenerate_report(run)


@register_command("weaklink github --upload-images --issues")
def github(
    results_dir: ResultsDirOption = DEFAULT_RESULTS_DIR,
    upload_images: Annotated[
        bool,
        typer.Option(
            "--upload-images",
            help="Include plots. They are uploaded to the repository as a commit on no branch.",
        ),
    ] = False,
    issues: Annotated[
        bool, typer.Option("--issues", help="File a GitHub issue for each distinct failure.")
    ] = False,
) -> int:
    """Publish the latest results in a GitHub Actions job.

    Write the job summary and annotations for the latest session of runs.
    """
    from weaklink.harness.cli.commands import github as commands

    return commands.publish_to_github(results_dir, upload_images=upload_images, file_issues=issues)


@register_command("weaklink validate plans/raft")
def validate(plans: PlansArgument, driver: DriverOption = None, set_: SetOption = None) -> int:
    """Check plans for errors without running them."""
    from weaklink.harness.cli.commands import list_plans
    from weaklink.harness.runner.plan_loader import PlanOverrides

    list_plans.validate_plans(plans, PlanOverrides(driver, set_options=tuple(set_ or ())))
    return 0


@register_command("weaklink schema > plan.schema.json")
def schema() -> int:
    """Print the JSON Schema of plans.

    Editors can use the schema for completion and validation.
    """
    from weaklink.harness.cli.terminal import echo
    from weaklink.harness.runner.plan_schema import format_plan_schema

    echo(format_plan_schema())
    return 0


@register_command("weaklink shrink latest --max-time 2m")
def shrink(
    run: RunArgument,
    max_time: MaxTimeOption = "60s",
    results_dir: ResultsDirOption = DEFAULT_RESULTS_DIR,
) -> int:
    """Find a smaller plan that reproduces a run's failure."""
    from weaklink.harness.cli.commands import shrink as commands

    return commands.run_shrink(run, max_time=max_time, results_dir=results_dir)


@register_command("weaklink replay latest", "weaklink replay latest --debug n1 --at 9.1s")
def replay(
    run: RunArgument,
    results_dir: Annotated[
        Path | None,
        typer.Option(
            metavar="DIRECTORY",
            help="Directory for the new run. Default: the results directory that contains the "
            "original run, or else `results`.",
        ),
    ] = None,
    debug: Annotated[
        str, typer.Option(metavar="NODE", help="Stop this node's program in the pdb debugger.")
    ] = "",
    at: Annotated[
        str, typer.Option(metavar="TIME", help="Time at which --debug stops, such as 9.1s.")
    ] = "0s",
) -> int:
    """Repeat a saved run with the same plan and seed.

    A simulated run is deterministic, so its replay must produce the same history.
    """
    from weaklink.harness.cli.commands import run as commands

    return commands.replay_run(run, results_dir, debug, at)


@register_command(
    "weaklink init ./kvd --port {client} --data {data} --peers {peers}",
    context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False},
)
def init(
    command: Annotated[
        list[str],
        typer.Argument(metavar="COMMAND [ARG]...", help="The command that starts one node."),
    ],
    results_dir: ResultsDirOption = DEFAULT_RESULTS_DIR,
) -> int:
    """Generate a plan for your own program, and try it.

    The command can contain these placeholders: {client} is the port for clients, {address} the
    address to listen on, {data} a directory that survives restarts, {node} the node's name (n1),
    {number} its number (1), and {peers} the other nodes. Any other placeholder, such as {raft},
    allocates an additional port. Options for Weaklink must come before the command.
    """
    from weaklink.harness.drivers.live.hosts import unshare

    unshare.enter_user_namespace()  # This must happen before any thread starts.
    from weaklink.harness.cli.commands import init as commands

    return commands.init_plan(command, results_dir)


@register_command("weaklink demo", "weaklink demo redis-failover")
def demo(
    name: Annotated[
        str,
        typer.Argument(
            metavar="[NAME]", help="The name of a demo or a database. Omit it to list all demos."
        ),
    ] = "",
    results_dir: ResultsDirOption = DEFAULT_RESULTS_DIR,
) -> int:
    """Reproduce a known anomaly in a real database.

    Missing dependencies are listed and then installed.
    """
    from weaklink.harness.cli.commands import demo as commands
    from weaklink.harness.runner.plan_loader import PlanOverrides

    return commands.run_demo(name, PlanOverrides(results_dir=results_dir))


@register_command("weaklink shell raft --nodes 5")
def shell(
    system: Annotated[
        str,
        typer.Argument(
            metavar="SYSTEM|PLAN",
            help="A system from `weaklink list`, such as raft or etcd, or a plan that defines one.",
        ),
    ],
    nodes: Annotated[
        int | None,
        typer.Option(metavar="INTEGER", help="Number of nodes. Default: from the plan, or 3."),
    ] = None,
    set_: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            metavar="KEY=VALUE",
            help="Override a system option, such as system.session_timeout=5s. Repeatable.",
        ),
    ] = None,
    hosts: HostsOption = None,
) -> int:
    """Start a cluster and control it interactively.

    Read and write data, kill nodes, and partition the network. Commands can also be piped to
    standard input. The cluster and its data are removed when the shell exits.
    """
    from weaklink.harness.drivers.live.hosts import unshare

    unshare.enter_user_namespace()  # This must happen before any thread starts.
    from weaklink.harness.cli.commands import shell as commands

    return commands.run_shell(system, node_count=nodes, set_options=set_ or [], hosts=hosts)


@register_command("weaklink doctor", "weaklink doctor ssh://admin@db1 ssh://admin@db2")
def doctor(
    hosts: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[HOST]...",
            help="Hosts to examine, as ssh://user@host:port. Default: this machine.",
        ),
    ] = None,
    set_: Annotated[
        list[str] | None,
        typer.Option(
            "--set",
            metavar="KEY=VALUE",
            help="Set an SSH option, such as driver_options.identity=FILE. Repeatable.",
        ),
    ] = None,
    json: JsonOption = False,
) -> int:
    """Show which hosts, faults and databases a machine supports.

    For each missing capability, explain how to install or enable it.
    """
    from weaklink.harness.cli.commands import doctor as commands

    return commands.report_host_capabilities(hosts or [], set_options=set_ or [], as_json=json)


@register_command(
    "weaklink maelstrom test -w broadcast --bin ./node --time-limit 20 --nemesis partition",
    parent=maelstrom_app,
    name="test",
)
def maelstrom_test(
    bin: Annotated[str, typer.Option(metavar="FILE", help="The program that implements a node.")],
    args: Annotated[
        list[str] | None, typer.Argument(metavar="[-- ARG...]", help="Arguments for the program.")
    ] = None,
    workload: Annotated[
        str,
        typer.Option(
            "-w",
            "--workload",
            metavar="NAME",
            help="The workload: broadcast, echo, g-counter, g-set, kafka, lin-kv, pn-counter, "
            "txn-list-append, txn-rw-register or unique-ids.",
        ),
    ] = "lin-kv",
    node_count: Annotated[
        int, typer.Option(min=1, max=100, metavar="INTEGER", help="Number of nodes.")
    ] = 5,
    time_limit: Annotated[
        str, typer.Option(metavar="SECONDS", help="Workload duration of each run.")
    ] = "60",
    rate: Annotated[
        float,
        typer.Option(min=0.01, metavar="NUMBER", help="Operations per second, over all clients."),
    ] = 5.0,
    concurrency: Annotated[
        str, typer.Option(metavar="NUMBER", help="Number of clients. 2n means two per node.")
    ] = "1n",
    latency: Annotated[
        float,
        typer.Option(min=0, metavar="MS", help="Mean latency between nodes, in milliseconds."),
    ] = 0.0,
    latency_dist: Annotated[
        str,
        typer.Option(
            metavar="NAME", help="Latency distribution: constant, uniform or exponential."
        ),
    ] = "constant",
    nemesis: Annotated[
        str,
        typer.Option(
            metavar="FAULT,...",
            help="Faults to inject: partition, one-way, ring, kill, pause, slow, lossy or double.",
        ),
    ] = "",
    nemesis_interval: Annotated[
        str, typer.Option(metavar="SECONDS", help="Mean time between faults.")
    ] = "10",
    availability: Annotated[
        str | None,
        typer.Option(
            metavar="total|FRACTION", help="Fraction of operations that must succeed, such as 0.9."
        ),
    ] = None,
    consistency_models: Annotated[
        str | None,
        typer.Option(
            metavar="MODEL,...",
            help="Consistency models that transactions must satisfy, such as read-committed.",
        ),
    ] = None,
    key_count: Annotated[
        int | None, typer.Option(metavar="INTEGER", help="Number of keys in use at a time.")
    ] = None,
    max_txn_length: Annotated[
        int | None,
        typer.Option(metavar="INTEGER", help="Maximum number of operations in a transaction."),
    ] = None,
    max_writes_per_key: Annotated[
        int | None,
        typer.Option(metavar="INTEGER", help="Number of writes after which a key is replaced."),
    ] = None,
    topology: Annotated[
        str | None,
        typer.Option(
            metavar="NAME", help="Broadcast topology: grid, line, total, tree, tree3 or tree4."
        ),
    ] = None,
    log_stderr: Annotated[
        bool,
        typer.Option("--log-stderr", help="Ignored. Standard error is saved in NODE/node.log."),
    ] = False,
    log_net_send: Annotated[
        bool,
        typer.Option("--log-net-send", help="Ignored. Messages are saved in messages.jsonl.gz."),
    ] = False,
    log_net_recv: Annotated[
        bool,
        typer.Option("--log-net-recv", help="Ignored. Messages are saved in messages.jsonl.gz."),
    ] = False,
    test_count: Annotated[
        int, typer.Option(min=1, metavar="INTEGER", help="Number of runs, with consecutive seeds.")
    ] = 1,
    seed: Annotated[int, typer.Option(metavar="INTEGER", help="First seed.")] = 0,
    results_dir: ResultsDirOption = DEFAULT_RESULTS_DIR,
    json: JsonOption = False,
) -> int:
    """Run a Maelstrom workload against a program, and check the history.

    The options are compatible with those of Maelstrom's `test` command.
    """
    flags = {name: value for name, value in locals().items() if name != "json"}
    from weaklink.harness.cli.commands import maelstrom as commands

    return commands.run_maelstrom_test(
        commands.MaelstromFlags(**{**flags, "args": tuple(args or ())}), as_json=json
    )


@register_command("weaklink list", name="list")
def list_command(
    plans: Annotated[
        Path | None,
        typer.Option(
            metavar="DIRECTORY",
            help="List the plans in this directory. Default: ./plans and the bundled plans.",
        ),
    ] = None,
) -> int:
    """List the plans, systems, workloads, faults, checkers and models."""
    from weaklink.harness.cli.commands import list_plans

    list_plans.list_all(plans)
    return 0


# ClickException. Its module depends on the version of Typer.
_UsageError: Any = typer.BadParameter.__mro__[2]


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the `weaklink` command and return its exit code. `arguments` defaults to sys.argv."""
    command_name = next((word for word in sys.argv[1:] if not word.startswith("-")), "")
    if arguments is None and resolve_name(command_name, SIMULATING_COMMANDS) in SIMULATING_COMMANDS:
        hash_seed.reexec_with_fixed_hash_seed()
    if arguments is None:  # Collecting every module's objects at exit would take up to 0.2 s.
        atexit.register(gc.freeze)
    return run_app(app, "weaklink", arguments)


def run_app(typer_app: typer.Typer, program_name: str, arguments: Sequence[str] | None) -> int:
    """Run a Typer application, and convert any exception to a message and an exit code."""
    old_handlers, log_level = _install_signal_handlers(), LOGGER.level
    try:
        return _invoke_command(typer_app, program_name, arguments)
    finally:
        set_quiet(False)
        if LOGGER.level != log_level:
            log_to_stderr(logging.NOTSET)
            LOGGER.setLevel(log_level)
        for signum, handler in old_handlers.items():
            signal.signal(signum, handler)


def _install_signal_handlers() -> dict[signal.Signals, Any]:
    """Make SIGINT, SIGTERM and SIGHUP interrupt the command, and return the previous handlers.

    SIGINT is handled even if it was ignored, as it is in a shell's background jobs, so that
    `kill -INT` works. An ignored SIGHUP stays ignored, so that nohup works.
    """
    signals = [signal.SIGINT, signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        signals.append(signal.SIGHUP)
    return {signum: signal.signal(signum, _raise_interrupt) for signum in signals}


def _invoke_command(
    typer_app: typer.Typer, program_name: str, arguments: Sequence[str] | None
) -> int:
    """Parse the arguments, run the selected command, and return its exit code.

    Any exception is printed as an error message and converted to an exit code.
    """
    from typer.main import get_command

    from weaklink.harness.base.errors import UserError, WeaklinkError

    argv = list(sys.argv[1:] if arguments is None else arguments)
    wants_json = "--json" in argv  # The parser consumes `argv`.
    try:
        _check_stdio_and_cwd()
        # Calling the app directly would turn Ctrl-C into an exit code and discard its notes.
        command = get_command(typer_app)
        add_verbosity_options(command)
        remove_completion_installer(command)
        if instruction := os.environ.get(COMPLETION_VARIABLE):
            from typer.completion import shell_complete

            return shell_complete(command, {}, "weaklink", COMPLETION_VARIABLE, instruction)
        argv, warnings = translate_arguments(command, argv)
        for warning in warnings:
            print(warning, file=sys.stderr)
        try:
            context = command.make_context(program_name, argv)
        except SystemExit as exit_request:  # Raised by --show-completion.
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
    except (Exception, SystemExit) as error:  # The user's code may call sys.exit().
        if isinstance(error, OSError) and error.errno in RESOURCE_ERRNOS:
            sys.stdout = None  # It may be redirected to the full disk.
            prefix = f"{error.filename}: " if error.filename else ""
            return _print_error(f"{prefix}{error.strerror}", EXIT_ERROR)
        if wants_json:
            _print_json_error(error, EXIT_ERROR)
        return _print_error(_report_internal_error(error), EXIT_ERROR)


def _print_json_error(error: BaseException, exit_code: int) -> None:
    """Print an error and the command's exit code as one line of JSON, for `--json`."""
    from weaklink.harness.base.errors import PlanError, describe_exception
    from weaklink.harness.cli.terminal import echo_json

    document: dict[str, object] = {"error": describe_exception(error), "exit_code": exit_code}
    if isinstance(error, PlanError):
        document["issues"] = [
            issue._asdict() | {"location": issue.location._asdict()} for issue in error.issues
        ]
    echo_json(document)


def _check_stdio_and_cwd() -> None:
    """Raise UserError if standard output is closed or the working directory was deleted."""
    from weaklink.harness.base.errors import UserError

    for fd in range(3):  # Otherwise the next open file would become a standard stream.
        try:
            os.fstat(fd)
        except OSError:
            os.open(os.devnull, os.O_RDWR)
    if sys.stderr is None:
        sys.stderr = open(os.devnull, "w")
    if sys.stdout is None:
        raise UserError("standard output is closed: to discard the output, use >/dev/null")
    try:
        os.getcwd()
    except FileNotFoundError:
        raise UserError("the working directory no longer exists: change to another one") from None


@cache
def _announce_compilation(is_compiling: bool) -> None:
    """Tell the user, once, that Numba is compiling the checker, which can take up to 30 s."""
    if is_compiling and sys.stderr.isatty() and not is_quiet():
        _print_error("compiling the checker (first use only) ...", 0)


def _print_error(message: str, exit_code: int) -> int:
    """Print a message to standard error, and return `exit_code` unchanged."""
    from weaklink.harness.cli.terminal import echo

    echo(message, err=True)
    return exit_code


def _raise_interrupt(*_: object) -> NoReturn:
    """Treat a signal like Ctrl-C, so that faults are healed and processes are reaped."""
    raise KeyboardInterrupt


def _format_interrupt(error: BaseException) -> str:
    """Format the message shown after Ctrl-C: "stopped", and the exception's notes.

    The notes of its causes are included. They say what was saved and how to rerun.
    """
    cause: BaseException | None = error
    notes: list[str] = []
    while cause is not None:
        notes += getattr(cause, "__notes__", ())
        cause = cause.__cause__ or cause.__context__
    return "; ".join(["stopped", *notes])


def _report_internal_error(error: BaseException) -> str:
    """Write the traceback to weaklink.log, and return a one-line message."""
    from weaklink.harness.cli.terminal import format_exception_line, write_traceback

    log_path = write_traceback(Path("results"))
    suffix = f" (traceback: {log_path})" if log_path else ""
    return f"internal error in Weaklink: {format_exception_line(error)}{suffix}"


if __name__ == "__main__":
    raise SystemExit(main())
