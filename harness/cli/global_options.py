"""Options that do not belong to a single command: -q, -v, --version and --show-completion."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any, TypeVar

import click

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.log import log_to_stderr, set_quiet, set_verbose

COMPLETION_VARIABLE = "_WEAKLINK_COMPLETE"  # Set by the shell's completion script.

Decorated = TypeVar("Decorated", bound=Callable[..., Any])


def _action_option(
    *names: str, action: Callable[[click.Context], None], **settings: Any
) -> Callable[[Decorated], Decorated]:
    """Declare a flag that calls `action` during parsing, and is not passed to the command."""

    def call_if_given(context: click.Context, _: click.Parameter, is_given: bool) -> None:
        if is_given and not context.resilient_parsing:
            action(context)

    return click.option(
        *names, is_flag=True, expose_value=False, callback=call_if_given, **settings
    )


def _print_version(context: click.Context) -> None:
    from importlib.metadata import version

    print(f"weaklink {version('weaklink')}")
    context.exit()


def _print_completion_script(context: click.Context) -> None:
    import shellingham
    from click.shell_completion import get_completion_class

    try:
        completion = get_completion_class(shellingham.detect_shell()[0])
    except shellingham.ShellDetectionFailure:
        completion = None
    if completion is None:
        raise UserError("--show-completion: run this command from bash, zsh or fish")
    print(completion(context.command, {}, "weaklink", COMPLETION_VARIABLE).source())
    context.exit()


def _enable_verbose_output(_: click.Context) -> None:
    set_verbose(True)
    log_to_stderr(logging.DEBUG)


version_option = _action_option(
    "--version", action=_print_version, is_eager=True, help="Show the version and exit."
)
completion_option = _action_option(
    "--show-completion",
    action=_print_completion_script,
    is_eager=True,
    help="Print the completion script for the current shell and exit.",
)
quiet_option = _action_option(
    "-q",
    "--quiet",
    action=lambda _: set_quiet(True),
    help="Do not show progress or runs that pass.",
)
verbose_option = _action_option(
    "-v",
    "--verbose",
    action=_enable_verbose_output,
    help="Print all details, and log each external command to standard error.",
)
