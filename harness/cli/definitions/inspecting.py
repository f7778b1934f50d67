"""Define the commands that inspect histories, saved runs and plans."""

from __future__ import annotations

from pathlib import Path

import click

from weaklink.harness.cli.definitions.shared import (
    accept_gap_option,
    define_command,
    json_option,
    results_dir_option,
)
from weaklink.harness.cli.help_format import argument


class ModelOption(click.Option):
    """An option whose help lists the registered models in place of `{models}`.

    The models are imported only when the help is read, so that other commands start quickly.
    """

    @property
    def help(self) -> str | None:
        """The help text, with the names of the models."""
        from weaklink.checker.models import MODELS

        names = ["semaphore[:PERMITS]" if name == "semaphore" else name for name in MODELS]
        return self._help_template.format(models=", ".join(names))

    @help.setter
    def help(self, template: str | None) -> None:
        self._help_template = template or ""


@define_command(
    "weaklink check history.jsonl --model cas-register --plot-dir plots",
    "weaklink check history.edn --model list-append --consistency-models serializable",
    "weaklink check results/latest --timeout 10m",
)
@argument(
    "histories",
    nargs=-1,
    required=True,
    metavar="HISTORY...",
    help="History files (JSON Lines, EDN, jepsen.log or CSV), run "
    "directories, Jepsen store directories, or etcd robustness reports. Use - for "
    "standard input.",
)
@click.option(
    "--model",
    cls=ModelOption,
    metavar="MODEL",
    help="The model to check against. A run directory defaults to its plan's checks. "
    "Linearizable objects: {models}, or your own module:Class. Transactions: list-append, "
    "rw-register. Weaker guarantees: zookeeper, bounded-staleness, or register with "
    "--consistency-models. Jepsen workloads: adya, "
    "bank[:TOTAL], causal, causal-reverse, comments, kafka, long-fork, sequential, "
    "set-full, total-queue, unordered-queue, jepsen:counter, jepsen:set. Maelstrom "
    "workloads: broadcast, echo, g-counter, g-set, pn-counter, lin-kv, txn-list-append, "
    "txn-rw-register. Other checks: answers, lock, lost-writes, revisions, rising-versions, "
    "availability, convergence, stats, zookeeper-barrier:SIZE, zookeeper-config, "
    "zookeeper-counter, zookeeper-leader, zookeeper-lock, zookeeper-queue.",
)
@click.option(
    "--consistency-models",
    default="",
    metavar="MODEL,...",
    help="Consistency models that transactions must satisfy, such as read-committed, "
    "snapshot-isolation, serializable or linearizable-keys. An isolation level can have "
    "the prefix strong-session- or strong-. For plain reads and writes of registers, also "
    "causal, pram, read-your-writes, monotonic-reads, monotonic-writes or "
    "writes-follow-reads. Default: strict-serializable.",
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
    help="Map operation fields to the names that the file uses, in any format, such as "
    "f=verb,value=body. f.NEW=OLD renames an operation, as in "
    "f.acquire=lock. ignore=NAME declares that an unused field does not matter. Also accepts a "
    "file with one pair per line.",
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


@define_command(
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
@click.option(
    "--at",
    metavar="TIME",
    help="Show the messages around this time of a simulated run without a violation, such as 12s. "
    "Default: around the first fault.",
)
@results_dir_option
def report(run: str, open_: bool, at: str | None, results_dir: Path) -> int:
    """Open or regenerate the HTML report of a saved run.

    A simulated run of a bundled system is replayed to add its messages. If a failure was shrunk,
    --open shows the shrunk run.
    """
    from weaklink.harness.base.durations import parse_duration_option
    from weaklink.harness.cli.commands import report as commands

    time = None if at is None else parse_duration_option("--at", at)
    if open_:
        return commands.open_report(run, results_dir, time)
    return commands.regenerate_report(run, results_dir, time)


@define_command("weaklink export upload/shard-1")
@argument("directory", metavar="DIRECTORY", help="A new directory for the copy.")
@results_dir_option
def export(directory: str, results_dir: Path) -> int:
    """Copy the results that a CI job should upload for `merge`.

    The copy omits the nodes' disks, the runs of earlier nights, and the files of any run that was
    killed before its secrets were redacted. Its file names are valid in a GitHub artifact.
    """
    from weaklink.harness.cli.commands.merge import export_job_results

    return export_job_results(results_dir, Path(directory))


@define_command(
    "weaklink merge jobs/shard-1 jobs/shard-2 jobs/shard-3",
    "weaklink merge jobs/fuzz jobs/chaos --job-result unit-tests=success",
)
@argument(
    "directories",
    nargs=-1,
    required=True,
    metavar="DIRECTORY...",
    help="The results directory of each job that should have run, whether or not it exists.",
)
@click.option(
    "--job-result",
    multiple=True,
    metavar="NAME=RESULT",
    help="How a job ended according to the CI system: success or failure. Any other result counts "
    "as missing. Can be repeated.",
)
@results_dir_option
def merge(directories: tuple[str, ...], job_result: tuple[str, ...], results_dir: Path) -> int:
    """Merge the results of jobs and shards into one page.

    The page names each job and shard that is missing. The exit code is 0 only if all of them
    finished, and every failure is accepted. Outside GitHub Actions, set WEAKLINK_SESSION to an ID
    of the CI run, both in the jobs and for this command.
    """
    from weaklink.harness.cli.commands.merge import merge_results

    return merge_results(list(map(Path, directories)), job_result, results_dir)


@define_command("weaklink github --upload-images --issues")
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
    not run or did not finish, or a shard or merged job is missing, the summary says so, and the
    exit code is 2.
    """
    from weaklink.harness.cli.commands import github as commands

    return commands.publish_to_github(results_dir, upload_images=upload_images, file_issues=issues)


@define_command("weaklink list", "weaklink list craq kill", "weaklink list faults", name="list")
@argument(
    "words",
    nargs=-1,
    metavar="[WORD...]",
    help="List only what contains all these words. A plan matches by its name, directory, title, "
    "system, workload and faults.",
)
@click.option(
    "--plans",
    type=Path,
    metavar="DIRECTORY",
    help="List the plans in this directory. Default: ./plans and the bundled plans.",
)
@click.option(
    "--bugs", is_flag=True, help="List the seeded bugs instead, which the option `bug` enables."
)
def list_command(words: tuple[str, ...], plans: Path | None, bugs: bool) -> int:
    """List the plans, systems, workloads, faults, checkers and models.

    Without words, list only the names of plans, systems, workloads and faults. With words or -v,
    also say what each plan tests, and what it needs that this machine lacks.
    """
    from weaklink.harness.cli.commands import list_plans

    if bugs:
        list_plans.list_seeded_bugs(words)
    else:
        list_plans.list_all(plans, words)
    return 0
