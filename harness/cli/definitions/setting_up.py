"""Define the commands that help to set up a plan or a machine."""

from __future__ import annotations

from pathlib import Path

import click

from weaklink.harness.cli.definitions.shared import (
    define_command,
    driver_option,
    entry_option,
    json_option,
    plans_argument,
    set_option,
)
from weaklink.harness.cli.help_format import YAML_SUFFIXES, CommandWithProgram, argument


@define_command(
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
    from weaklink.apps.cli import init as commands

    if command and command[0].endswith(YAML_SUFFIXES):
        if openapi:
            raise click.UsageError("--openapi takes a command, not a Compose file")
        return commands.init_compose_plan(command, profiles, output, entry)
    if profiles or entry:
        raise click.UsageError(f"{'--profile' if profiles else '--entry'} needs a Compose file")
    return commands.init_plan(command, openapi, output)


@define_command("weaklink validate plans/raft", "weaklink validate --explain craq-kill-tail")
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


@define_command("weaklink schema > plan.schema.json")
def schema() -> int:
    """Print the JSON Schema of plans.

    Editors can use the schema for completion and validation.
    """
    from weaklink.harness.cli.terminal import echo
    from weaklink.harness.runner.plans.plan_schema import format_plan_schema

    echo(format_plan_schema())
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
