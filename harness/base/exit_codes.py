"""The exit code of a check, a run or a command."""

from __future__ import annotations

from collections.abc import Iterable

EXIT_OK = 0  # Every verdict matches the plan's expectation.
EXIT_FAILED = 1  # At least one verdict does not.
EXIT_UNKNOWN = 2  # At least one verdict is unknown.
EXIT_CANNOT_TELL = 125  # Only for `verify`. It makes `git bisect run` skip the commit.
EXIT_INTERRUPTED = 130  # Ctrl-C or SIGTERM, following the shell convention.
EXIT_BROKEN_PIPE = 141  # The reader of standard output closed the pipe.
EXIT_USAGE = 254  # An argument, plan or history is invalid.
EXIT_ERROR = 255  # The harness or the machine failed.
EXIT_DESCRIPTIONS = {  # Labels for the outcome of a run.
    EXIT_OK: "passed",
    EXIT_FAILED: "failed",
    EXIT_UNKNOWN: "unknown",
    EXIT_ERROR: "error",
}
STATUS_LABELS = {EXIT_OK: "PASS", EXIT_FAILED: "FAIL", EXIT_UNKNOWN: "UNKNOWN", EXIT_ERROR: "ERROR"}
_BY_SEVERITY = (EXIT_OK, EXIT_UNKNOWN, EXIT_FAILED, EXIT_USAGE, EXIT_ERROR)


def combine_exit_codes(exit_codes: Iterable[int]) -> int:
    """Return the most severe exit code of several checks, runs or files.

    A failure outranks an unknown verdict, so a job that tolerates the latter hides no failure.
    """
    return max(exit_codes, key=_BY_SEVERITY.index, default=EXIT_OK)
