"""Define the commands that help to set up a plan or a machine."""

from __future__ import annotations

from pathlib import Path

import click

from weaklink.harness.cli.definitions.shared import (
    define_command,
    driver_option,
    json_option,
    matrix_option,
    plans_argument,
    set_option,
)
from weaklink.harness.cli.help_format import argument


@define_command("weaklink validate raft-kv", "weaklink validate --explain craq-kill-tail")
@plans_argument
@driver_option
@set_option
@matrix_option
@click.option(
    "--explain",
    is_flag=True,
    help="Also print each plan's text, and what will happen to which nodes and when.",
)
def validate(
    plans: tuple[str, ...],
    driver: str | None,
    set_: tuple[str, ...],
    matrix: tuple[str, ...],
    explain: bool,
) -> int:
    """Check plans for errors without running them."""
    from weaklink.harness.cli.commands import list_plans
    from weaklink.harness.plan.overrides import PlanOverrides

    overrides = PlanOverrides(driver, set_options=set_, matrix=matrix)
    list_plans.validate_plans(plans, overrides, explain=explain)
    return 0


@define_command("weaklink schema > plan.schema.json")
def schema() -> int:
    """Print the JSON Schema of plans.

    Editors can use the schema for completion and validation.
    """
    from weaklink.harness.build.describe.plan_schema import format_plan_schema
    from weaklink.harness.cli.terminal import echo

    echo(format_plan_schema())
    return 0


@define_command("weaklink docs", "weaklink docs manual")
@argument(
    "directory",
    type=Path,
    default="weaklink-docs",
    metavar="[DIRECTORY]",
    help="A new or empty directory. Default: weaklink-docs.",
)
def docs(directory: Path) -> int:
    """Copy the manual, its examples and the bundled plans.

    Run the manual's commands in the new directory, because they name files such as
    docs/examples/kvd.yaml.
    """
    from weaklink.harness.cli.terminal import echo
    from weaklink.harness.machine.manual_copy import copy_manual

    copy_manual(directory)
    echo(f"Copied the manual. Start with {directory / 'README.md'}")
    echo(f"Run its commands in the directory {directory}")
    return 0


@define_command("weaklink doctor", "weaklink doctor ssh://admin@db1 ssh://admin@db2")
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
    "--build-kernel",
    is_flag=True,
    help="First build the kernel of the driver vm, unless the cache has it. This takes minutes.",
)
@json_option
def doctor(hosts: tuple[str, ...], set_: tuple[str, ...], build_kernel: bool, json: bool) -> int:
    """Show which hosts, faults and databases a machine supports.

    For each missing capability, explain how to install or enable it.
    """
    from weaklink.harness.cli.commands import doctor as commands

    return commands.report_host_capabilities(
        hosts, set_options=set_, builds_kernel=build_kernel, as_json=json
    )
