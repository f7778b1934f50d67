"""Options that every command accepts, before or after its name, and the logging they set up."""

from __future__ import annotations

import logging
from typing import Annotated, Any

import typer
from typer.main import get_command

from weaklink.harness.base.log import log_to_stderr, set_quiet


def add_verbosity_options(command: Any) -> None:
    """Add -q and -v to a Click command and to all its subcommands."""
    holder = typer.Typer(add_completion=False)
    holder.command()(_verbosity_options)
    options = get_command(holder).params
    pending = [command]
    while pending:
        current = pending.pop()
        current.params = [*current.params, *options]
        pending += getattr(current, "commands", {}).values()


def remove_completion_installer(command: Any) -> None:
    """Remove Typer's --install-completion, which overwrites files in the user's home directory."""
    command.params = [param for param in command.params if param.name != "install_completion"]


def print_version(requested: bool) -> None:
    """Print the installed version and exit, if `--version` was given."""
    if requested:
        from importlib.metadata import version

        from weaklink.harness.cli.terminal import echo

        echo(f"weaklink {version('weaklink')}")
        raise typer.Exit


def _set_quiet(enabled: bool) -> None:
    if enabled:
        set_quiet(True)


def _set_verbose(enabled: bool) -> None:
    if enabled:
        log_to_stderr(logging.DEBUG)


def _verbosity_options(
    quiet: Annotated[
        bool,
        typer.Option(
            "-q",
            "--quiet",
            help="Do not show progress or runs that pass.",
            callback=_set_quiet,
            expose_value=False,
        ),
    ] = False,
    verbose: Annotated[
        bool,
        typer.Option(
            "-v",
            "--verbose",
            help="Log each external command to standard error.",
            callback=_set_verbose,
            expose_value=False,
        ),
    ] = False,
) -> None:
    """Declare -q and -v. Typer only reads this function's signature, and never calls it."""
