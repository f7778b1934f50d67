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

from weaklink.harness.base.errors import PlanDeprecationWarning, UserError, raised_at, shortened
from weaklink.harness.base.file_names import LOG
from weaklink.harness.base.log import is_quiet
from weaklink.harness.history.formatting import visible
from weaklink.harness.store.run_directory import ask_inside

HISTORY_LENGTH = 1000


def say(text: str, *, err: bool = False, colour: str = "") -> None:
    """Say lines to the user, the first in this colour. Whatever file the words come from, the
    terminal shows them and obeys none."""
    first, *rest = visible(text).split("\n")
    if colour:
        first = typer.style(first, fg=colour, bold=True)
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
            say(f"warning: {message}", err=True)

    with warnings.catch_warnings(action="always", category=PlanDeprecationWarning):
        warnings.showwarning = show
        yield


def say_progress(text: str, *, err: bool = False) -> None:
    """Say what a command is doing, unless -q was given."""
    if not is_quiet():
        say(text, err=err)


def say_json(value: Any) -> None:
    """Say an object on a line; what a terminal would obey is escaped, which JSON reads back."""
    text = msgspec.json.encode(value).decode()
    if not text.isprintable():
        text = "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in text)
    typer.echo(text)


class Terminal:
    """Reads commands. In a pipe each is said again after its prompt, so that what comes out reads
    as a session does."""

    def __init__(self, words: Sequence[str]) -> None:
        self.is_interactive = sys.stdin.isatty() and sys.stdout.isatty()
        self._lock = threading.Lock()
        self._prompt: str | None = None  # while a line is being typed
        self._readline = _readline(words) if self.is_interactive else None

    def read(self, prompt: str) -> str | None:
        """The next line; None at the end."""
        if not self.is_interactive:
            line = sys.stdin.readline()
            if line:
                self.say(prompt + line.rstrip("\n"))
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

    def say(self, text: str) -> None:
        """Say something; above the line that is being typed, if one is."""
        text = visible(text)
        with self._lock:
            if self._prompt is None:
                typer.echo(text)
                return
            typed = self._readline.get_line_buffer() if self._readline is not None else ""
            typer.echo(f"\r\x1b[K{text}\n{self._prompt}{typed}", nl=False)
        sys.stdout.flush()


def _readline(words: Sequence[str]) -> ModuleType | None:
    """Line editing, with the commands of this session and the words that complete; None where this
    Python has none."""
    try:
        import readline
    except ImportError:
        return None

    def complete(text: str, place: int) -> str | None:
        is_first = readline.get_begidx() == 0
        matches = [f"{word} " for word in words if is_first and word.startswith(text)]
        return matches[place] if place < len(matches) else None

    readline.set_completer(complete)
    readline.set_completer_delims(" ")
    readline.set_history_length(HISTORY_LENGTH)
    with contextlib.suppress(Exception):
        readline.parse_and_bind("tab: complete")
    return readline


def write_traceback(folder: Path) -> Path | None:
    """Append the traceback of the exception at hand to weaklink.log in this folder; None where
    that cannot be written, or has another name elsewhere."""
    path = folder / LOG
    try:
        ask_inside(folder, path)
        if path.exists() and path.stat().st_nlink > 1:
            return None
        folder.mkdir(parents=True, exist_ok=True)
        with path.open("a", encoding="utf-8") as file:
            file.write(traceback.format_exc())
    except (OSError, UserError):
        return None
    return path


def one_line(error: BaseException) -> str:
    """The exception's type, the first line of what it says, and where the user's own code raised
    it."""
    message = "".join(f": {shortened(line)}" for line in str(error).splitlines()[:1])
    return f"{type(error).__name__}{message}{raised_at(error)}"
