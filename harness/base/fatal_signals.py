"""Tell from a process's exit status whether it died of a fatal signal.

The rules that use this are under "Crashes" in docs/verdicts.md.
"""

from __future__ import annotations

import signal

# A program may abort on purpose if it cannot use its files or settings, and it gets SIGBUS if a
# mapped file is truncated or has no space.
REFUSAL_SIGNALS = frozenset({signal.SIGABRT, signal.SIGBUS})
# The signals that the GNU C Library manual lists under "Program Error Signals".
PROGRAM_ERROR_SIGNALS = REFUSAL_SIGNALS | {
    signal.SIGFPE,
    signal.SIGILL,
    signal.SIGSEGV,
    signal.SIGSYS,
    signal.SIGTRAP,
}
# Many servers end an orderly shutdown by raising one of these.
_SHUTDOWN_SIGNALS = frozenset({signal.SIGHUP, signal.SIGINT, signal.SIGTERM})
_SHELL_SIGNAL_OFFSET = 128  # Shells and container engines add this to the number of a signal.


def find_fatal_signal(exit_status: int | None) -> int | None:
    """Return the number of the signal that killed a process, or None if it exited or shut down.

    Args:
        exit_status: The exit code, the negated number of a signal, or None if it is not known.

    >>> [find_fatal_signal(status) for status in (-11, 139, -9, -15, 1)]
    [11, 11, 9, None, None]
    """
    if exit_status is None:
        return None
    if exit_status < 0 and -exit_status not in _SHUTDOWN_SIGNALS:
        return -exit_status
    if exit_status - _SHELL_SIGNAL_OFFSET in PROGRAM_ERROR_SIGNALS:
        return exit_status - _SHELL_SIGNAL_OFFSET
    return None


def may_be_refusal(exit_status: int | None) -> bool:
    """Return whether a correct program may end like this if it cannot use its files or settings."""
    fatal_signal = find_fatal_signal(exit_status)
    return fatal_signal is None or fatal_signal in REFUSAL_SIGNALS


def explain_exit_status(exit_status: int) -> str:
    """Describe an exit status like `describe_exit_status`, and add the name of its signal.

    >>> [explain_exit_status(status) for status in (-11, 139, 1)]
    ['signal 11, SIGSEGV', 'exit code 139, SIGSEGV', 'exit code 1']
    """
    number = find_fatal_signal(exit_status) or -exit_status
    names = [known.name for known in signal.Signals if known == number]
    return ", ".join([describe_exit_status(exit_status), *names])


def describe_exit_status(exit_status: int) -> str:
    """Describe an exit code or a negated signal number, as in "exit code 1" or "signal 11"."""
    return f"signal {-exit_status}" if exit_status < 0 else f"exit code {exit_status}"
