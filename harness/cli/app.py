"""Define the `weaklink` commands and their options.

The docstrings and option descriptions here are the text of `--help` and of the CLI reference.
Each command imports its implementation when it is called, so that it loads only what it needs.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from weaklink.harness.cli.completion import complete_plan
from weaklink.harness.cli.global_options import (
    completion_option,
    quiet_option,
    verbose_option,
    version_option,
)
from weaklink.harness.cli.help_format import (
    YAML_SUFFIXES,
    CommandWithExamples,
    CommandWithProgram,
    SectionedGroup,
    argument,
)
from weaklink.harness.cli.reported_command import ReportedCommand

DEFAULT_RESULTS_DIR = Path("results")
CONTEXT_SETTINGS = {
    "help_option_names": ["-h", "--help"],
    "max_content_width": 100,
}

plans_argument = argument(
    "plans",
    nargs=-1,
    required=True,
    metavar="PLAN...",
    help="Plan files, directories of plans, or plan names.",
    shell_complete=complete_plan,
)
run_argument = argument(
    "run", metavar="RUN", help="A run directory, or `latest` for the newest run."
)
driver_option = click.option(
    "--driver",
    metavar="sim|live",
    help="Use deterministic simulation (sim) or real processes (live). Default: from the plan.",
)
hosts_option = click.option(
    "--hosts",
    metavar="HOSTS",
    help="Where live nodes run: `local` (this machine), `namespaces` (one network namespace "
    "per node), or a comma-separated list of ssh://user@host:port.",
)
seed_option = click.option(
    "--seed", type=int, metavar="INTEGER", help="First seed. Default: from the plan."
)
random_seed_option = click.option(
    "--seed",
    type=int,
    metavar="INTEGER",
    help="First seed. If omitted, saved failures are retried first, and then random seeds "
    "are used.",
)
max_time_option = click.option(
    "--max-time",
    default="60s",
    metavar="DURATION",
    help="Total time to search, such as 90s or 30m.",
)
time_limit_option = click.option(
    "--time-limit",
    metavar="DURATION",
    help="Workload duration of each run, such as 20s or 2m. Default: from the plan.",
)
set_option = click.option(
    "--set",
    "set_",
    multiple=True,
    metavar="KEY=VALUE",
    help="Override a plan key, such as nodes=5. Repeatable.",
)
accept_gap_option = click.option(
    "--accept-gap",
    multiple=True,
    metavar="CODE",
    help="Pass although something was not checked. Adds to the plan's `accept_gaps`. Repeatable.",
)
results_dir_option = click.option(
    "--results-dir",
    type=Path,
    default=DEFAULT_RESULTS_DIR,
    metavar="DIRECTORY",
    help="Directory for saved runs and reports.",
)


def _reserve_stdout(context: click.Context, _option: click.Parameter, as_json: bool) -> bool:
    if as_json and not context.resilient_parsing:
        from weaklink.harness.cli.terminal import reserve_stdout_for_json

        # The command's own context is not closed if a later option is invalid.
        context.find_root().with_resource(reserve_stdout_for_json())
    return as_json


json_option = click.option(
    "--json", is_flag=True, callback=_reserve_stdout, help="Print JSON, one object per line."
)
jobs_option = click.option(
    "--jobs",
    type=click.IntRange(min=1),
    metavar="INTEGER",
    help="Number of parallel runs. Default: the CPU count, or 1 for live runs.",
)
shard_option = click.option(
    "--shard",
    default="",
    metavar="K/N",
    help="Execute only part K of the runs, to divide the work among N machines.",
)
dask_scheduler_option = click.option(
    "--dask-scheduler",
    default="",
    metavar="ADDRESS",
    help="Distribute the runs over the Dask cluster with this scheduler.",
)
junit_xml_option = click.option(
    "--junit-xml", type=Path, metavar="FILE", help="Write a JUnit XML report to this file."
)


@click.group(
    "weaklink",
    cls=SectionedGroup,
    epilog="Run `weaklink COMMAND --help` for a command's options and examples.",
    context_settings=CONTEXT_SETTINGS,
)
@version_option
@completion_option
@quiet_option
@verbose_option
def app() -> None:
    """Test distributed systems: inject faults, record a history, and check it for anomalies."""


@app.group("maelstrom", cls=SectionedGroup)
@quiet_option
@verbose_option
def maelstrom_app() -> None:
    """Test a program written for Maelstrom."""


def register_command(
    *examples: str, parent: click.Group | None = app, **settings: Any
) -> Callable[[Callable[..., int]], click.Command]:
    """Return a decorator that creates a command with -q, -v, and `examples` in its help.

    The command is added to `parent`, unless that is None. `settings` are passed on to
    `click.command`.
    """
    create = click.command if parent is None else parent.command
    decorate = create(epilog="\n".join(examples), **{"cls": CommandWithExamples, **settings})

    def register(function: Callable[..., int]) -> click.Command:
        command: click.Command = decorate(function)
        for param in command.params:
            if isinstance(param, click.Option):
                param.show_default = param.default != ""
        return verbose_option(quiet_option(command))

    return register


@register_command(
    "weaklink run demo-craq",
    "weaklink run shop.yaml --smoke",
    "weaklink run plans/raft --driver sim --test-count 10 --junit-xml results.xml",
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
@set_option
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
    set_: tuple[str, ...],
    accept_gap: tuple[str, ...],
    jobs: int | None,
    shard: str,
    dask_scheduler: str,
    results_dir: Path,
    plot: bool,
    smoke: bool,
    json: bool,
    junit_xml: Path | None,
) -> int:
    """Run test plans and check the results.

    Each run starts the system, applies the workload and the faults, and checks the recorded
    history. A run passes if its verdicts match the plan's expectations.
    """
    from weaklink.harness.cli.commands import run as commands
    from weaklink.harness.runner.executors.execution import ExecutorConfig
    from weaklink.harness.runner.plans.plan_loader import PlanOverrides

    overrides = PlanOverrides(
        driver,
        seed,
        time_limit,
        test_count,
        set_,
        results_dir,
        hosts,
        plot=plot,
        accept_gaps=accept_gap,
    )
    if smoke:
        from weaklink.harness.cli.commands.smoke import run_smoke_tests

        unused = {
            "--time-limit": time_limit,
            "--test-count": test_count,
            "--shard": shard,
            "--dask-scheduler": dask_scheduler,
            "--plot": plot,
            "--junit-xml": junit_xml,
        }
        if flag := next((flag for flag, value in unused.items() if value), None):
            raise click.UsageError(f"{flag} does not apply to --smoke")
        return run_smoke_tests(plans, overrides, as_json=json)
    return commands.run_plans(
        plans,
        overrides,
        as_json=json,
        junit_path=junit_xml,
        executor=ExecutorConfig(jobs, shard, dask_scheduler),
    )


@register_command(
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
            driver, seed, time_limit, None, set_, results_dir, hosts, accept_gaps=accept_gap
        ),
        parse_duration_option("--max-time", max_time),
        ExecutorConfig(jobs, shard, dask_scheduler),
        junit_xml,
    )
    return run_chaos(plans, options)


@register_command(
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
            driver, seed, time_limit, None, set_, results_dir, hosts, accept_gaps=accept_gap
        ),
        parse_duration_option("--max-time", max_time),
        ExecutorConfig(jobs, shard, dask_scheduler),
        junit_xml,
    )
    return run_fuzz(names, options)


entry_option = click.option(
    "--entry",
    default="",
    metavar="SERVICE[:PORT]",
    help="The service of a Compose file that receives the requests, if several could.",
)


@register_command(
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
    from weaklink.harness.base.durations import parse_duration_option
    from weaklink.harness.cli.commands.sweep import run_sweep
    from weaklink.harness.cli.terminal import answer_or_prompt
    from weaklink.harness.runner.executors.execution import ExecutorConfig
    from weaklink.harness.runner.plans.plan_loader import PlanOverrides
    from weaklink.harness.search.campaign import CampaignOptions
    from weaklink.harness.sweep.options import SweepOptions
    from weaklink.harness.sweep.selection import CaseSelection

    options = CampaignOptions(
        PlanOverrides(driver, seed, time_limit, None, set_, results_dir, accept_gaps=accept_gap),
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


@register_command(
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
    shop.accepted.yaml, which you should commit. A sweep's entries that no longer occur are removed.
    Without --reason, nothing is added.
    """
    from weaklink.harness.cli.commands.accept import accept_findings
    from weaklink.harness.sweep.accept import FindingSelection

    return accept_findings(plan, results_dir, reason, FindingSelection(request, outcome, signature))


@register_command("weaklink mutate raft-bank --runs-per-mutation 3")
@plans_argument
@click.option(
    "--runs-per-mutation",
    type=click.IntRange(min=1),
    default=10,
    metavar="INTEGER",
    help="Number of runs for each kind of anomaly.",
)
@driver_option
@hosts_option
@seed_option
@time_limit_option
@set_option
@jobs_option
@results_dir_option
def mutate(
    plans: tuple[str, ...],
    runs_per_mutation: int,
    driver: str | None,
    hosts: str | None,
    seed: int | None,
    time_limit: str | None,
    set_: tuple[str, ...],
    jobs: int | None,
    results_dir: Path,
) -> int:
    """Inject anomalies to test whether a plan detects them.

    This is mutation testing for plans. Each run injects one anomaly: a lost write, a stale read,
    a duplicated request, a partially visible transaction, or a node that restarts without its
    data. The report lists the anomalies that the plan's checks missed. The runs are not saved.
    """
    from weaklink.harness.cli.commands import mutate as commands
    from weaklink.harness.runner.executors.execution import ExecutorConfig
    from weaklink.harness.runner.plans.plan_loader import PlanOverrides

    overrides = PlanOverrides(driver, seed, time_limit, None, set_, results_dir, hosts)
    return commands.run_mutation_tests(
        plans, overrides, runs_per_mutation=runs_per_mutation, executor=ExecutorConfig(jobs)
    )


@register_command(
    "weaklink check history.jsonl --model cas-register --plot-dir plots",
    "weaklink check history.edn --model list-append --consistency-models serializable",
    "weaklink check results/latest --timeout 10m",
)
@argument(
    "histories",
    nargs=-1,
    required=True,
    metavar="HISTORY...",
    help="History files (JSON Lines, EDN, jepsen.log, CSV or OpenTelemetry spans), run "
    "directories, Jepsen store directories, or etcd robustness reports. Use - for "
    "standard input.",
)
@click.option(
    "--model",
    metavar="MODEL",
    help="The model to check against. A run directory defaults to its plan's checks. "
    "Linearizable objects: register, cas-register, versioned-register, multi-register, kv, "
    "kv-append, kv-fetch-append, multi-kv, append-list, set, fifo-queue, stack, "
    "priority-queue, counter, "
    "unique-ids, mutex, owner-mutex, reentrant-mutex, fenced-lock, leased-lock, "
    "semaphore[:PERMITS], or your own module:Class. Transactions: list-append, "
    "rw-register. Weaker guarantees: zookeeper, bounded-staleness. Jepsen workloads: adya, "
    "bank[:TOTAL], causal, causal-reverse, comments, kafka, long-fork, sequential, "
    "set-full, total-queue, unordered-queue, jepsen:counter, jepsen:set. Maelstrom "
    "workloads: broadcast, echo, g-counter, g-set, pn-counter, lin-kv, txn-list-append, "
    "txn-rw-register. Other checks: lock, lost-writes, revisions, availability, "
    "convergence, stats, zookeeper-barrier:SIZE, zookeeper-config, zookeeper-counter, "
    "zookeeper-leader, zookeeper-lock, zookeeper-queue.",
)
@click.option(
    "--consistency-models",
    default="",
    metavar="MODEL,...",
    help="Consistency models that transactions must satisfy, such as read-committed, "
    "snapshot-isolation, serializable or linearizable-keys. An isolation level can have "
    "the prefix strong-session- or strong-. Default: strict-serializable.",
)
@click.option(
    "--allow-anomalies",
    default="",
    metavar="ANOMALY,...",
    help="Transaction anomalies that the database permits, such as internal.",
)
@click.option(
    "--initial-value", metavar="JSON", help="Initial value of the object, such as 9 or [1, 2]."
)
@click.option(
    "--columns",
    default="",
    metavar="FIELD=COLUMN,...",
    help="Map operation fields to CSV columns or span attributes, such as "
    "f=verb,value=body. In any format, f.NEW=OLD renames an operation, as in "
    "f.acquire=lock. Also accepts a file with one pair per line.",
)
@click.option(
    "--partition-by",
    default="",
    metavar="key|none",
    help="With `key`, values are [key value] pairs, and each key is checked separately. "
    "With `none`, the whole history is checked as one object.",
)
@click.option(
    "--max-staleness",
    default="",
    metavar="DURATION",
    help="For bounded-staleness: the maximum time by which a read lags.",
)
@click.option(
    "--max-staleness-versions",
    type=int,
    metavar="INTEGER",
    help="For bounded-staleness: the maximum number of versions by which a read lags.",
)
@click.option(
    "--require-unique-values", is_flag=True, help="Report any value that is written twice."
)
@click.option(
    "--failed-cas-means-mismatch",
    is_flag=True,
    help="Assume that a compare-and-set that failed without an error, or else with the only "
    "unrecognized error, saw a different value or version. By default, it implies nothing.",
)
@click.option(
    "--show-linearization",
    is_flag=True,
    help="For a valid history, print an order of the operations that explains all results.",
)
@click.option(
    "--timeout", default="60s", metavar="DURATION", help="CPU time limit for each history."
)
@click.option("--memory-limit", metavar="SIZE", help="Memory limit for each history. Default: 1GB.")
@click.option(
    "--jobs",
    type=int,
    metavar="INTEGER",
    help="Number of processes that check keys in parallel. Default: the CPU count.",
)
@click.option(
    "--plot-dir",
    type=Path,
    metavar="DIRECTORY",
    help="Write an SVG plot of each of the first five invalid keys, and one page for them.",
)
@accept_gap_option
@json_option
def check(
    histories: tuple[str, ...],
    model: str | None,
    consistency_models: str,
    allow_anomalies: str,
    initial_value: str | None,
    columns: str,
    partition_by: str,
    max_staleness: str,
    max_staleness_versions: int | None,
    require_unique_values: bool,
    failed_cas_means_mismatch: bool,
    show_linearization: bool,
    timeout: str,
    memory_limit: str | None,
    jobs: int | None,
    plot_dir: Path | None,
    accept_gap: tuple[str, ...],
    json: bool,
) -> int:
    """Check recorded histories from Weaklink or other tools.

    For an invalid history, print a counterexample: a timeline of a few operations that contradict
    each other.
    """
    from weaklink.harness.cli.commands import check as commands

    accepted = commands.parse_gap_codes(accept_gap)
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
        return commands.check_directories(
            histories, timeout, memory_limit, as_json=json, accept_gaps=accepted
        )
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
        accept_gaps=accepted,
    )
    return commands.check_files(histories, options, as_json=json, plot_dir=plot_dir)


@register_command(
    "weaklink report --open", "weaklink report --open demo-craq", "weaklink report latest"
)
@argument(
    "run",
    metavar="[RUN]",
    default="latest",
    help="A run directory, or the name of a plan for its newest run. Default: the newest run.",
)
@click.option(
    "--open",
    "open_",
    is_flag=True,
    help="Open the report in a browser. It is rendered only if it is incomplete or outdated.",
)
@results_dir_option
def report(run: str, open_: bool, results_dir: Path) -> int:
    """Open or regenerate the HTML report of a saved run."""
    from weaklink.harness.cli.commands import report as commands

    if open_:
        return commands.open_report(run, results_dir)
    return commands.regenerate_report(run, results_dir)


@register_command("weaklink github --upload-images --issues")
@results_dir_option
@click.option(
    "--upload-images",
    is_flag=True,
    help="Include plots. They are uploaded to the repository as a commit on no branch.",
)
@click.option("--issues", is_flag=True, help="File a GitHub issue for each distinct failure.")
def github(results_dir: Path, upload_images: bool, issues: bool) -> int:
    """Publish the latest results in a GitHub Actions job.

    Write the job summary and annotations for the latest session of runs. If the job's search did
    not run or did not finish, the summary says so, and the exit code is 2.
    """
    from weaklink.harness.cli.commands import github as commands

    return commands.publish_to_github(results_dir, upload_images=upload_images, file_issues=issues)


@register_command("weaklink validate plans/raft", "weaklink validate --explain craq-kill-tail")
@plans_argument
@driver_option
@set_option
@click.option(
    "--explain",
    is_flag=True,
    help="Also print each plan's text, and what will happen to which nodes and when.",
)
def validate(
    plans: tuple[str, ...], driver: str | None, set_: tuple[str, ...], explain: bool
) -> int:
    """Check plans for errors without running them."""
    from weaklink.harness.cli.commands import list_plans
    from weaklink.harness.runner.plans.plan_loader import PlanOverrides

    list_plans.validate_plans(plans, PlanOverrides(driver, set_options=set_), explain=explain)
    return 0


@register_command("weaklink schema > plan.schema.json")
def schema() -> int:
    """Print the JSON Schema of plans.

    Editors can use the schema for completion and validation.
    """
    from weaklink.harness.cli.terminal import echo
    from weaklink.harness.runner.plans.plan_schema import format_plan_schema

    echo(format_plan_schema())
    return 0


@register_command("weaklink shrink latest --max-time 2m")
@run_argument
@max_time_option
@results_dir_option
def shrink(run: str, max_time: str, results_dir: Path) -> int:
    """Find a smaller plan that reproduces a run's failure."""
    from weaklink.harness.cli.commands import shrink as commands

    return commands.run_shrink(run, max_time=max_time, results_dir=results_dir)


@register_command("weaklink replay latest", "weaklink replay latest --debug n1 --at 9.1s")
@run_argument
@click.option(
    "--results-dir",
    type=Path,
    metavar="DIRECTORY",
    help="Directory for the new run. Default: the results directory that contains the "
    "original run, or else `results`.",
)
@click.option(
    "--debug", default="", metavar="NODE", help="Stop this node's program in the pdb debugger."
)
@click.option(
    "--at", default="0s", metavar="TIME", help="Time at which --debug stops, such as 9.1s."
)
def replay(run: str, results_dir: Path | None, debug: str, at: str) -> int:
    """Repeat a saved run with the same plan and seed.

    A simulated run is deterministic, so its replay must produce the same history.
    """
    from weaklink.harness.cli.commands import run as commands

    return commands.replay_run(run, results_dir, debug, at)


@register_command(
    "weaklink init compose.yaml",
    "weaklink init --openapi openapi.json uvicorn app:app --port {client}",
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
    "--openapi",
    metavar="FILE",
    help="Take operations, properties and credentials from this OpenAPI or Swagger document.",
)
@click.option(
    "-o", "--output", type=Path, default="plan.yaml", metavar="FILE", help="The plan to create."
)
def init(
    command: tuple[str, ...],
    profiles: tuple[str, ...],
    entry: str,
    openapi: str | None,
    output: Path,
) -> int:
    """Write a starter plan from a Compose file, an OpenAPI document or a command.

    A Compose project is started once, as a private copy. No file is overwritten.

    A command can contain these placeholders: {client} is the port for clients, {address} the
    address to listen on, {data} a directory that survives restarts, {node} the node's name, and
    {peers} the other nodes. Any other placeholder, such as {raft}, allocates an additional port.
    Options for Weaklink must come before the command.
    """
    from weaklink.harness.cli.commands import init as commands

    if command and command[0].endswith(YAML_SUFFIXES):
        if openapi:
            raise click.UsageError("--openapi takes a command, not a Compose file")
        return commands.init_compose_plan(command, profiles, output, entry)
    if profiles or entry:
        raise click.UsageError(f"{'--profile' if profiles else '--entry'} needs a Compose file")
    return commands.init_plan(command, openapi, output)


@register_command("weaklink demo", "weaklink demo redis-failover")
@argument(
    "name",
    default="",
    metavar="[NAME]",
    help="The name of a demo or a database. Omit it to list all demos.",
)
@results_dir_option
def demo(name: str, results_dir: Path) -> int:
    """Reproduce a known anomaly in a real database.

    Missing dependencies are listed and then installed.
    """
    from weaklink.harness.cli.commands import demo as commands
    from weaklink.harness.runner.plans.plan_loader import PlanOverrides

    return commands.run_demo(name, PlanOverrides(results_dir=results_dir))


@register_command("weaklink shell raft --nodes 5", "weaklink shell zookeeper --listen")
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
    from weaklink.harness.cluster.shell import run_shell

    return run_shell(
        system, ShellTerminal, node_count=nodes, set_options=set_, hosts=hosts, listen=listen
    )


@register_command("weaklink doctor", "weaklink doctor ssh://admin@db1 ssh://admin@db2")
@argument(
    "hosts",
    nargs=-1,
    metavar="[HOST]...",
    help="Hosts to examine, as ssh://user@host:port. Default: this machine.",
)
@click.option(
    "--set",
    "set_",
    multiple=True,
    metavar="KEY=VALUE",
    help="Set an SSH option, such as driver_options.identity=FILE. Repeatable.",
)
@click.option(
    "--clean",
    is_flag=True,
    help="Only remove the containers, networks and volumes that killed runs have left.",
)
@json_option
def doctor(hosts: tuple[str, ...], set_: tuple[str, ...], clean: bool, json: bool) -> int:
    """Show which hosts, faults and databases a machine supports.

    For each missing capability, explain how to install or enable it.
    """
    from weaklink.harness.cli.commands import doctor as commands

    if clean and hosts:
        raise click.UsageError("--clean applies to the container engine, and takes no HOST")
    if clean:
        return commands.remove_leftovers(as_json=json)
    return commands.report_host_capabilities(hosts, set_options=set_, as_json=json)


@register_command(
    "weaklink maelstrom test -w broadcast --bin ./node --time-limit 20 --nemesis partition",
    parent=maelstrom_app,
    name="test",
)
@click.option("--bin", required=True, metavar="FILE", help="The program that implements a node.")
@argument("args", nargs=-1, metavar="[-- ARG...]", help="Arguments for the program.")
@click.option(
    "-w",
    "--workload",
    default="lin-kv",
    metavar="NAME",
    help="The workload: broadcast, echo, g-counter, g-set, kafka, lin-kv, pn-counter, "
    "txn-list-append, txn-rw-register or unique-ids.",
)
@click.option(
    "--node-count",
    type=click.IntRange(min=1, max=100),
    default=5,
    metavar="INTEGER",
    help="Number of nodes.",
)
@click.option(
    "--time-limit", default="60", metavar="SECONDS", help="Workload duration of each run."
)
@click.option(
    "--rate",
    type=click.FloatRange(min=0.01),
    default=5.0,
    metavar="NUMBER",
    help="Operations per second, over all clients.",
)
@click.option(
    "--concurrency",
    default="1n",
    metavar="NUMBER",
    help="Number of clients. 2n means two per node.",
)
@click.option(
    "--latency",
    type=click.FloatRange(min=0),
    default=0.0,
    metavar="MS",
    help="Mean latency between nodes, in milliseconds.",
)
@click.option(
    "--latency-dist",
    default="constant",
    metavar="NAME",
    help="Latency distribution: constant, uniform or exponential.",
)
@click.option(
    "--nemesis",
    default="",
    metavar="FAULT,...",
    help="Faults to inject: partition, one-way, ring, kill, pause, slow, lossy or double.",
)
@click.option(
    "--nemesis-interval", default="10", metavar="SECONDS", help="Mean time between faults."
)
@click.option(
    "--availability",
    metavar="total|FRACTION",
    help="Fraction of operations that must succeed, such as 0.9.",
)
@click.option(
    "--consistency-models",
    metavar="MODEL,...",
    help="Consistency models that transactions must satisfy, such as read-committed.",
)
@click.option("--key-count", type=int, metavar="INTEGER", help="Number of keys in use at a time.")
@click.option(
    "--max-txn-length",
    type=int,
    metavar="INTEGER",
    help="Maximum number of operations in a transaction.",
)
@click.option(
    "--max-writes-per-key",
    type=int,
    metavar="INTEGER",
    help="Number of writes after which a key is replaced.",
)
@click.option(
    "--topology",
    metavar="NAME",
    help="Broadcast topology: grid, line, total, tree, tree3 or tree4.",
)
@click.option(
    "--log-stderr", is_flag=True, help="Ignored. Standard error is saved in NODE/node.log."
)
@click.option(
    "--log-net-send", is_flag=True, help="Ignored. Messages are saved in messages.jsonl.gz."
)
@click.option(
    "--log-net-recv", is_flag=True, help="Ignored. Messages are saved in messages.jsonl.gz."
)
@click.option(
    "--test-count",
    type=click.IntRange(min=1),
    default=1,
    metavar="INTEGER",
    help="Number of runs, with consecutive seeds.",
)
@click.option("--seed", default=0, metavar="INTEGER", help="First seed.")
@results_dir_option
@json_option
def maelstrom_test(
    bin: str,
    args: tuple[str, ...],
    workload: str,
    node_count: int,
    time_limit: str,
    rate: float,
    concurrency: str,
    latency: float,
    latency_dist: str,
    nemesis: str,
    nemesis_interval: str,
    availability: str | None,
    consistency_models: str | None,
    key_count: int | None,
    max_txn_length: int | None,
    max_writes_per_key: int | None,
    topology: str | None,
    log_stderr: bool,
    log_net_send: bool,
    log_net_recv: bool,
    test_count: int,
    seed: int,
    results_dir: Path,
    json: bool,
) -> int:
    """Run a Maelstrom workload against a program, and check the history.

    The options are compatible with those of Maelstrom's `test` command.
    """
    flags = {name: value for name, value in locals().items() if name != "json"}
    from weaklink.harness.cli.commands import maelstrom as commands
    from weaklink.harness.runner.plans.maelstrom_plan import MaelstromFlags

    return commands.run_maelstrom_test(MaelstromFlags(**flags), as_json=json)


@register_command("weaklink list", "weaklink list craq kill", "weaklink list faults", name="list")
@argument(
    "words",
    nargs=-1,
    metavar="[WORD...]",
    help="List only what contains all these words. A plan matches by its name, title, system, "
    "workload and faults.",
)
@click.option(
    "--plans",
    type=Path,
    metavar="DIRECTORY",
    help="List the plans in this directory. Default: ./plans and the bundled plans.",
)
def list_command(words: tuple[str, ...], plans: Path | None) -> int:
    """List the plans, systems, workloads, faults, checkers and models."""
    from weaklink.harness.cli.commands import list_plans

    list_plans.list_all(plans, words)
    return 0
