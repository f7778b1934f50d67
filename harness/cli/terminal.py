"""A terminal, or a pipe: all that commands say goes through here, and the shell's lines come in."""

from __future__ import annotations

import contextlib
import json
import sys
import threading
import traceback
import warnings
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any

import msgspec
import typer

from weaklink.harness.base.errors import (
    PlanDeprecationWarning,
    UserError,
    format_user_code_location,
    truncate_middle,
)
from weaklink.harness.base.file_names import RUN_LOG_FILE
from weaklink.harness.base.log import is_quiet
from weaklink.harness.history.formatting import strip_control_chars
from weaklink.harness.store.run_directory import ensure_inside

HISTORY_LENGTH = 1000


def echo(text: str, *, err: bool = False, color: str = "") -> None:
    """Say lines to the user, the first in this colour. Whatever file the words come from, the
    terminal shows them and obeys none."""
    first, *rest = strip_control_chars(text).split("\n")
    if color:
        first = typer.style(first, fg=color, bold=True)
    typer.echo("\n".join([first, *rest]), err=err)


@contextlib.contextmanager
def print_plan_warnings() -> Iterator[None]:
    """Print each distinct PlanDeprecationWarning once, as one line on standard error."""
    printed: set[str] = set()
    show_other = warnings.showwarning

    def show(message: Warning | str, category: type[Warning], *args: Any, **kwargs: Any) -> None:
        if not issubclass(category, PlanDeprecationWarning):
            show_other(message, category, *args, **kwargs)
        elif str(message) not in printed:
            printed.add(str(message))
            echo(f"warning: {message}", err=True)

    with warnings.catch_warnings(action="always", category=PlanDeprecationWarning):
        warnings.showwarning = show
        yield


def echo_progress(text: str, *, err: bool = False) -> None:
    """Say what a command is doing, unless -q was given."""
    if not is_quiet():
        echo(text, err=err)


def echo_json(value: Any) -> None:
    """Say an object on a line; what a terminal would obey is escaped, which JSON reads back."""
    text = msgspec.json.encode(value).decode()
    if not text.isprintable():
        text = "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in text)
    typer.echo(text)


class ShellTerminal:
    """Reads commands. In a pipe each is said again after its prompt, so that what comes out reads
    as a session does."""

    def __init__(self, completions: Sequence[str]) -> None:
        self.is_interactive = sys.stdin.isatty() and sys.stdout.isatty()
        self._lock = threading.Lock()
        self._prompt: str | None = None  # while a line is being typed
        self._readline = _configure_readline(completions) if self.is_interactive else None

    def read_line(self, prompt: str) -> str | None:
        """The next line; None at the end."""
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
            if line is None:  # Ctrl-D, Ctrl-C: what comes next is not to stand behind the prompt
                typer.echo()
        return line

    def write_line(self, text: str) -> None:
        """Say something; above the line that is being typed, if one is."""
        text = strip_control_chars(text)
        with self._lock:
            if self._prompt is None:
                typer.echo(text)
                return
            pending_input = self._readline.get_line_buffer() if self._readline is not None else ""
            typer.echo(f"\r\x1b[K{text}\n{self._prompt}{pending_input}", nl=False)
        sys.stdout.flush()


def _configure_readline(completions: Sequence[str]) -> ModuleType | None:
    """Line editing, with the commands of this session and the words that complete; None where this
    Python has none."""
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
    with contextlib.suppress(Exception):
        readline.parse_and_bind("tab: complete")
    return readline


def write_traceback(directory: Path) -> Path | None:
    """Append the traceback of the exception at hand to weaklink.log in this folder; None where
    that cannot be written, or has another name elsewhere."""
    path = directory / RUN_LOG_FILE
    try:
        ensure_inside(directory, path)
        if path.exists() and path.stat().st_nlink > 1:
            return None
        directory.mkdir(parents=True, exist_ok=True)
        with path.open("a", encoding="utf-8") as file:
            file.write(traceback.format_exc())
    except (OSError, UserError):
        return None
    return path


def format_exception_line(error: BaseException) -> str:
    """The exception's type, the first line of what it says, and where the user's own code raised
    it."""
    message = "".join(f": {truncate_middle(line)}" for line in str(error).splitlines()[:1])
    return f"{type(error).__name__}{message}{format_user_code_location(error)}"
