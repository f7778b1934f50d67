"""Invoke a command, and convert every outcome to a message and an exit code."""

from __future__ import annotations

import errno
import io
import logging
import os
import signal
import sys
from collections.abc import Sequence
from itertools import takewhile
from pathlib import Path
from typing import Any, NoReturn

import click

from weaklink.harness.base.errors import PlanError, UserError, WeaklinkError, describe_exception
from weaklink.harness.base.exit_codes import (
    EXIT_BROKEN_PIPE,
    EXIT_ERROR,
    EXIT_INTERRUPTED,
    EXIT_USAGE,
)
from weaklink.harness.base.log import (
    LOGGER,
    is_quiet,
    log_to_stderr,
    set_quiet,
    set_verbose,
    write_traceback,
)
from weaklink.harness.base.suggestions import find_suggestion
from weaklink.harness.cli.global_options import COMPLETION_VARIABLE

# These errors come from the machine, so they are not reported as bugs in Weaklink.
RESOURCE_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EMFILE, errno.ENFILE, errno.ENOMEM)
# The commands whose speed depends on the checker's kernels.
CHECKING_COMMANDS = ("chaos", "check", "fuzz", "maelstrom", "run", "shrink", "verify")


def run_app(command: click.Command, program_name: str, arguments: Sequence[str] | None) -> int:
    """Run a Click command, and convert any exception to a message and an exit code."""
    old_handlers = _install_signal_handlers()
    log_level = LOGGER.level
    try:
        return _invoke_command(command, program_name, arguments)
    finally:
        set_quiet(False)
        set_verbose(False)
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
    command: click.Command, program_name: str, arguments: Sequence[str] | None
) -> int:
    """Parse the arguments, run the selected command, and return its exit code.

    Any exception is printed as an error message and converted to an exit code.
    """
    argv = list(sys.argv[1:] if arguments is None else arguments)
    # Look for --json now, because the parser consumes `argv` and may fail.
    wants_json = "--json" in takewhile(lambda word: word != "--", argv)
    try:
        return _parse_and_invoke(command, program_name, argv)
    except click.exceptions.Exit as exit_request:
        return exit_request.exit_code
    except click.ClickException as error:
        if isinstance(error, click.NoSuchOption):
            error = click.UsageError(_describe_unknown_option(error), error.ctx)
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
    except (KeyboardInterrupt, click.Abort) as error:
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


def _parse_and_invoke(command: click.Command, program_name: str, argv: list[str]) -> int:
    _check_stdio_and_cwd()
    if instruction := os.environ.get(COMPLETION_VARIABLE):
        from click.shell_completion import shell_complete

        return shell_complete(command, {}, "weaklink", COMPLETION_VARIABLE, instruction)

    # Calling the command directly would turn Ctrl-C into an exit code and discard its notes.
    with command.make_context(program_name, argv) as context:
        from weaklink.harness.cli.terminal import print_plan_warnings

        with print_plan_warnings():
            result = command.invoke(context)
    sys.stdout.flush()
    if context.invoked_subcommand in CHECKING_COMMANDS:
        note_uncompiled_kernels()
    return result if isinstance(result, int) else 0


def _describe_unknown_option(error: click.NoSuchOption) -> str:
    """Return the message for an unknown option, with Weaklink's suggestion instead of Click's."""
    name = error.option_name
    params = error.ctx.command.get_params(error.ctx) if error.ctx else []
    options = [option for param in params for option in param.opts if option.startswith("--")]
    if suggestion := find_suggestion(name, options):
        return f"No such option {name!r}: {suggestion.question}"
    return f"No such option {name!r}."


def _print_json_error(error: BaseException, exit_code: int) -> None:
    """Print an error and the command's exit code as one line of JSON, for `--json`."""
    from weaklink.harness.cli.terminal import echo_json

    document: dict[str, object] = {"error": describe_exception(error), "exit_code": exit_code}
    if isinstance(error, PlanError):
        document["issues"] = [
            issue._asdict() | {"location": issue.location._asdict()} for issue in error.issues
        ]
    echo_json(document)


def _check_stdio_and_cwd() -> None:
    """Raise UserError if standard output is closed or the working directory was deleted."""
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


def note_uncompiled_kernels() -> None:
    """Tell the user if the checker runs as plain Python, unless the user has asked for that."""
    from weaklink.harness.base import kernels

    if kernels.is_compilation_disabled() or is_quiet():
        return
    if reason := kernels.explain_uncompiled_kernels():
        _print_error(f"note: {kernels.SLOWDOWN}, because {reason}.", 0)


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
    from weaklink.harness.cli.terminal import format_exception_line

    log_path = write_traceback(Path("results"))
    suffix = f" (traceback: {log_path})" if log_path else ""
    return f"internal error in Weaklink: {format_exception_line(error)}{suffix}"
