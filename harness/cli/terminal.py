"""Terminal I/O: sanitized output for all commands, and line input for the shell."""

from __future__ import annotations

import contextlib
import json
import os
import sys
import threading
import warnings
from collections.abc import Iterator, Sequence
from types import ModuleType
from typing import Any, TextIO

import click
import msgspec

from weaklink.harness.base.errors import PlanWarning, format_user_code_location, truncate_middle
from weaklink.harness.base.log import escape_workflow_commands, is_quiet
from weaklink.harness.base.text import strip_control_chars

HISTORY_LENGTH = 1000

_json_stream: TextIO | None = None  # The original standard output, while it is reserved for JSON.


def echo(text: str, *, err: bool = False, color: str = "") -> None:
    """Print text without control characters, and its first line in `color`.

    The text may come from untrusted files, so it must not be able to control the terminal,
    or the runner of a CI job.
    """
    first, *rest = escape_workflow_commands(strip_control_chars(text)).split("\n")
    if color:
        first = click.style(first, fg=color, bold=True)
    click.echo("\n".join([first, *rest]), err=err)


def echo_workflow_command(command: str) -> None:
    """Print a command for GitHub Actions, which `echo` would turn into text."""
    click.echo(strip_control_chars(command))


@contextlib.contextmanager
def print_plan_warnings() -> Iterator[None]:
    """Print each distinct PlanWarning once, as one line on standard error."""
    printed: set[str] = set()
    show_other = warnings.showwarning

    def show(message: Warning | str, category: type[Warning], *args: Any, **kwargs: Any) -> None:
        if not issubclass(category, PlanWarning):
            show_other(message, category, *args, **kwargs)
        elif str(message) not in printed:
            printed.add(str(message))
            echo(f"warning: {message}", err=True)

    with warnings.catch_warnings(action="always", category=PlanWarning):
        warnings.showwarning = show
        yield


def echo_progress(text: str, *, err: bool = False) -> None:
    """Print a progress message, unless -q was given."""
    if not is_quiet():
        echo(text, err=err)


def echo_json(value: Any) -> None:
    """Print a value as one line of JSON, with unprintable characters escaped."""
    text = msgspec.json.encode(value).decode()
    if not text.isprintable():
        text = "".join(char if char.isprintable() else json.dumps(char)[1:-1] for char in text)
    # GitHub Actions would take "##[" for a command.
    click.echo(text.replace("##[", "##\\u005b"), file=_json_stream)


@contextlib.contextmanager
def reserve_stdout_for_json() -> Iterator[None]:
    """Send everything but the output of `echo_json` to standard error.

    This keeps a `print()` in the user's code from corrupting the JSON. The file descriptor itself
    is redirected, so that worker processes and C libraries are covered too.
    """
    global _json_stream
    flush_stdout = sys.stdout.flush
    with contextlib.ExitStack() as stack:
        if sys.stdout is sys.__stdout__:
            flush_stdout()
            stream: TextIO = stack.enter_context(open(os.dup(1), "w", encoding="utf-8"))
            os.dup2(2, 1)
            stack.callback(os.dup2, stream.fileno(), 1)
            stack.callback(flush_stdout)
        else:
            stream = sys.stdout
            stack.enter_context(contextlib.redirect_stdout(sys.stderr))
        _json_stream = stream
        try:
            yield
        finally:
            _json_stream = None


class ShellTerminal:
    """Line input and output for the shell.

    If the input is a pipe, each command is echoed after its prompt, so that the output reads like
    an interactive session.
    """

    def __init__(self, completions: Sequence[str]) -> None:
        self.is_interactive = sys.stdin.isatty() and sys.stdout.isatty()
        self._lock = threading.Lock()
        self._prompt: str | None = None  # Set while a line is being typed.
        self._readline = _configure_readline(completions) if self.is_interactive else None

    def read_line(self, prompt: str) -> str | None:
        """Return the next line, or None at the end of the input."""
        if not self.is_interactive:
            line = sys.stdin.readline()
            if line:
                self.write_line(prompt + line.rstrip("\n"))
            return line or None
        with self._lock:
            self._prompt = prompt
        line = None
        try:
            line = input(prompt)
        except EOFError:
            pass
        finally:
            with self._lock:
                self._prompt = None
            if line is None:  # After Ctrl-D or Ctrl-C, end the prompt's line.
                click.echo()
        return line

    def write_line(self, text: str) -> None:
        """Print text, above the prompt if the user is typing a line."""
        text = escape_workflow_commands(strip_control_chars(text))
        with self._lock:
            if self._prompt is None:
                click.echo(text)
                return
            pending_input = self._readline.get_line_buffer() if self._readline is not None else ""
            click.echo(f"\r\x1b[K{text}\n{self._prompt}{pending_input}", nl=False)
        sys.stdout.flush()


def _configure_readline(completions: Sequence[str]) -> ModuleType | None:
    """Enable line editing, history and command completion.

    Return the readline module, or None if it is not available.
    """
    try:
        import readline
    except ImportError:
        return None

    def complete(text: str, index: int) -> str | None:
        is_first = readline.get_begidx() == 0
        matches = [f"{word} " for word in completions if is_first and word.startswith(text)]
        return matches[index] if index < len(matches) else None

    readline.set_completer(complete)
    readline.set_completer_delims(" ")
    readline.set_history_length(HISTORY_LENGTH)
    with contextlib.suppress(Exception):  # The shell works without completion.
        readline.parse_and_bind("tab: complete")
    return readline


def format_exception_line(error: BaseException) -> str:
    """Format an exception as its type, first message line, and location in user code."""
    message = "".join(f": {truncate_middle(line)}" for line in str(error).splitlines()[:1])
    return f"{type(error).__name__}{message}{format_user_code_location(error)}"
