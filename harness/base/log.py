"""Diagnostic logging. Weaklink logs to the standard logger "weaklink" and its children."""

from __future__ import annotations

import logging
import re
import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

LOGGER = logging.getLogger("weaklink")
COMMAND_LOGGER = LOGGER.getChild("commands")

_URL_PASSWORD = re.compile(r"(://[^/:@\s]*:)[^/\s]+@")
_redactors: list[Callable[[str], str]] = []
_quiet = False


class _PrintableFormatter(logging.Formatter):
    """Escapes control characters, which a terminal would interpret."""

    def format(self, record: logging.LogRecord) -> str:
        """Format a log record, escaping characters that are not printable."""
        return "".join(c if c.isprintable() else repr(c)[1:-1] for c in super().format(record))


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


def log_command(host: str, command: Sequence[str]) -> None:
    """Log an external command at level DEBUG, without secrets.

    The command's environment and input are never logged.

    Args:
        host: Where the command runs, such as "local" or "ssh://root@10.0.0.1:22".
        command: The program and its arguments.
    """
    if COMMAND_LOGGER.isEnabledFor(logging.DEBUG):
        COMMAND_LOGGER.debug("%s: %s", host, shlex.join(map(redact, command)))


def redact(text: str) -> str:
    """Return `text` with registered secrets and the passwords in URLs masked, as `***`."""
    for redactor in tuple(_redactors):
        text = redactor(text)
    return _URL_PASSWORD.sub(r"\1***@", text)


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
