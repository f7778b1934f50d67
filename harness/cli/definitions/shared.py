"""The decorator that creates a command, and the options that several commands have."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from weaklink.harness.cli.completion import complete_plan
from weaklink.harness.cli.global_options import quiet_option, verbose_option
from weaklink.harness.cli.help_format import CommandWithExamples, argument

DEFAULT_RESULTS_DIR = Path("results")
DEFAULT_VERIFY_MINUTES = 30
CONTEXT_SETTINGS = {
    "help_option_names": ["-h", "--help"],
    "max_content_width": 100,
}


def define_command(
    *examples: str, **settings: Any
) -> Callable[[Callable[..., int]], click.Command]:
    """Return a decorator that creates a command with -q, -v, and `examples` in its help.

    `settings` are passed on to `click.command`.
    """
    settings.setdefault("cls", CommandWithExamples)
    create_command = click.command(epilog="\n".join(examples), **settings)

    def decorate(function: Callable[..., int]) -> click.Command:
        command: click.Command = create_command(function)
        for param in command.params:
            if isinstance(param, click.Option):
                param.show_default = param.default != ""
        return verbose_option(quiet_option(command))

    return decorate


def extend_command(
    base: click.Command, *examples: str
) -> Callable[[Callable[..., int]], click.Command]:
    """Return a decorator that creates a version of `base` with more options.

    The decorated function runs instead of `base`'s, and receives the parameters of both. Its
    docstring and the `examples` are appended to the help.
    """

    def decorate(function: Callable[..., int]) -> click.Command:
        return define_command(
            *(base.epilog or "").splitlines(),
            *examples,
            name=base.name,
            cls=type(base),
            params=[param for param in base.params if param.expose_value],  # Not -q and -v.
            help=f"{inspect.cleandoc(base.help or '')}\n\n{inspect.getdoc(function)}",
        )(function)

    return decorate


def parse_seed(text: str | int) -> int:
    """Convert an integer or a commit hash to a seed.

    Only the first seven digits of a hash count, so its usual abbreviation gives the same seed.

    Raises:
        click.BadParameter: If `text` is neither.
    """
    text = str(text)
    if not text.isdecimal() and re.fullmatch(r"[0-9a-fA-F]{7,64}", text):
        text = text[:7]
        if not text.isdecimal():
            return int(text, 16)
    try:
        return int(text)
    except ValueError:
        raise click.BadParameter(f"expected an integer or a commit hash, got {text!r}") from None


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
    metavar="sim|live|vm",
    help="Use deterministic simulation (sim), real processes (live), or real processes in a "
    "deterministic guest (vm). Default: from the plan.",
)
hosts_option = click.option(
    "--hosts",
    metavar="HOSTS",
    help="Where live nodes run: `local` (this machine), `namespaces` (one network namespace "
    "per node), or a comma-separated list of ssh://user@host:port.",
)
seed_option = click.option(
    "--seed",
    type=parse_seed,
    metavar="SEED",
    help="First seed: an integer or a commit hash. Default: from the plan.",
)
random_seed_option = click.option(
    "--seed",
    type=parse_seed,
    metavar="SEED",
    help="First seed: an integer or a commit hash. If omitted, saved failures are retried first, "
    "and then random seeds are used.",
)
max_time_option = click.option(
    "--max-time",
    default="60s",
    metavar="DURATION",
    help="Total time to search, such as 90s or 30m. Shrinking a failure of real programs can "
    "take as long again.",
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
matrix_option = click.option(
    "--matrix",
    multiple=True,
    metavar="KEY=A,B,...",
    help="Compare several values of a plan key, such as nodes=3,5,7. Repeat it to get every "
    "combination.",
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
