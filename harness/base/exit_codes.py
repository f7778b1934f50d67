"""The exit code of a check, a run or a command."""

from __future__ import annotations

from collections.abc import Sequence

EXIT_OK = 0  # every check came out as the plan expects
EXIT_FAILED = 1  # some check did not
EXIT_UNKNOWN = 2  # some verdict is unknown
EXIT_INTERRUPTED = 130  # by Ctrl-C or SIGTERM, as shells have it
EXIT_BROKEN_PIPE = 141  # nobody reads the output any more
EXIT_USAGE = 254  # an argument, a plan or a history is not right
EXIT_ERROR = 255  # the harness or the machine broke
EXIT_DESCRIPTIONS = {  # of runs
    EXIT_OK: "as expected",
    EXIT_FAILED: "not as expected",
    EXIT_UNKNOWN: "unknown",
    EXIT_ERROR: "broke off",
}


def combine_check_exit_codes(exit_codes: Sequence[int]) -> int:
    """One run's exit code from its checkers': 255 > 1 > 2 > 0."""
    return max(
        exit_codes, key=(EXIT_OK, EXIT_UNKNOWN, EXIT_FAILED, EXIT_ERROR).index, default=EXIT_OK
    )


def combine_run_exit_codes(exit_codes: Sequence[int]) -> int:
    """Several runs' exit code: 255 > 254 > 2 > 1 > 0, as Jepsen's test-all has it."""
    return max(exit_codes, default=EXIT_OK)
