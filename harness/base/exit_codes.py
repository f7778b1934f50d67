"""The exit code of a check, a run or a command."""

from __future__ import annotations

from collections.abc import Sequence

EXIT_OK = 0  # Every verdict matches the plan's expectation.
EXIT_FAILED = 1  # At least one verdict does not.
EXIT_UNKNOWN = 2  # At least one verdict is unknown.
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


def combine_check_exit_codes(exit_codes: Sequence[int]) -> int:
    """Return the most severe exit code of one run's checks: error, failed, unknown, then ok."""
    return max(
        exit_codes, key=(EXIT_OK, EXIT_UNKNOWN, EXIT_FAILED, EXIT_ERROR).index, default=EXIT_OK
    )


def combine_run_exit_codes(exit_codes: Sequence[int]) -> int:
    """Combine the exit codes of several runs. The highest wins, as in Jepsen's test-all."""
    return max(exit_codes, default=EXIT_OK)
