"""Diagnostic logging. Weaklink logs to the standard logger "weaklink" and its children."""

from __future__ import annotations

import logging
import os
import re
import shlex
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.file_names import RUN_LOG_FILE
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.base.secret_values import URL_PASSWORD

LOGGER = logging.getLogger("weaklink")
COMMAND_LOGGER = LOGGER.getChild("commands")

_COMMAND_AT_LINE_START = re.compile(r"^([^\S\n]*):(?=:.*::)", re.MULTILINE)
_redactors: list[Callable[[str], str]] = []
_quiet = False
_verbose = False


class _PrintableFormatter(logging.Formatter):
    """Escapes control characters, which a terminal would interpret."""

    def format(self, record: logging.LogRecord) -> str:
        """Format a log record, escaping characters that are not printable."""
        return escape_workflow_commands(_escape_unprintable(super().format(record)))


def _escape_unprintable(text: str) -> str:
    return "".join(c if c.isprintable() else repr(c)[1:-1] for c in text)


def escape_workflow_commands(text: str) -> str:
    """Insert a space into whatever GitHub Actions would execute instead of showing it.

    The runner obeys `::name::` after leading white space, and `##[name]` anywhere in a line of
    either stream (actions/runner, ActionCommand.cs). Other environments get the text unchanged.
    """
    if os.environ.get("GITHUB_ACTIONS") != "true":
        return text
    return _COMMAND_AT_LINE_START.sub(r"\1: ", text).replace("##[", "## [")


def log_to_stderr(level: int) -> None:
    """Log messages of `level` and above to standard error. NOTSET disables this."""
    LOGGER.setLevel(level)
    for handler in [handler for handler in LOGGER.handlers if handler.name == __name__]:
        LOGGER.removeHandler(handler)
    if level != logging.NOTSET:
        handler = logging.StreamHandler()
        handler.name = __name__
        handler.setFormatter(_PrintableFormatter("%(asctime)s %(name)s: %(message)s", "%H:%M:%S"))
        LOGGER.addHandler(handler)


def set_quiet(quiet: bool) -> None:
    """Hide or show progress and passing results. This does not affect the diagnostic log."""
    global _quiet
    _quiet = quiet


def is_quiet() -> bool:
    """Return whether progress and passing results are hidden, as with `-q`."""
    return _quiet


def set_verbose(verbose: bool) -> None:
    """Show or hide the details of results. This does not affect the diagnostic log."""
    global _verbose
    _verbose = verbose


def is_verbose() -> bool:
    """Return whether results are printed with all their details, as with `-v`."""
    return _verbose


def log_warning(text: str) -> None:
    """Log a problem that does not stop the work. By default, it appears on standard error.

    The text may come from untrusted files, so its control characters are escaped. Secrets are
    redacted.
    """
    printable = "\n".join(map(_escape_unprintable, redact(text).split("\n")))
    LOGGER.warning("%s", escape_workflow_commands(printable))


def log_command(host: str, command: Sequence[str]) -> None:
    """Log an external command at level DEBUG, without secrets.

    The command's environment and input are never logged.

    Args:
        host: Where the command runs, such as "local" or "ssh://root@10.0.0.1:22".
        command: The program and its arguments.
    """
    if COMMAND_LOGGER.isEnabledFor(logging.DEBUG):
        COMMAND_LOGGER.debug("%s: %s", host, shlex.join(map(redact, command)))


def write_traceback(directory: Path) -> Path | None:
    """Append the current exception's traceback to weaklink.log in `directory`.

    Return the path of the log, or None if it is not writable or is a link to a file elsewhere.
    """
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


def redact(text: str) -> str:
    """Return `text` with registered secrets and the passwords in URLs masked, as `***`."""
    for redactor in tuple(_redactors):
        text = redactor(text)
    return URL_PASSWORD.sub(r"\g<user>***@", text) if "@" in text else text


def register_secret(secret: str) -> None:
    """Keep this value out of the log for the life of the process."""
    _redactors.append(lambda text: text.replace(secret, "***"))


@contextmanager
def redacting(redactor: Callable[[str], str]) -> Iterator[None]:
    """Hide more secrets within a `with` block, by making `redact` also apply `redactor`.

    This affects the commands that any thread logs or records meanwhile.
    """
    _redactors.append(redactor)
    try:
        yield
    finally:
        _redactors.remove(redactor)
