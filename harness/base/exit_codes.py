"""The exit code of a check, a run or a command."""

from __future__ import annotations

from collections.abc import Sequence

EXIT_OK = 0  # every check came out as the plan expects
EXIT_WRONG = 1  # some check did not
EXIT_UNKNOWN = 2  # some verdict is unknown
EXIT_STOPPED = 130  # by Ctrl-C or SIGTERM, as shells have it
EXIT_UNREAD = 141  # nobody reads the output any more
EXIT_USAGE = 254  # an argument, a plan or a history is not right
EXIT_BROKEN = 255  # the harness or the machine broke
EXIT_WORDS = {  # of runs
    EXIT_OK: "as expected",
    EXIT_WRONG: "not as expected",
    EXIT_UNKNOWN: "unknown",
    EXIT_BROKEN: "broke off",
}


def worst_within(exits: Sequence[int]) -> int:
    """One run's exit code from its checkers': 255 > 1 > 2 > 0."""
    return max(exits, key=(EXIT_OK, EXIT_UNKNOWN, EXIT_WRONG, EXIT_BROKEN).index, default=EXIT_OK)


def worst_across(exits: Sequence[int]) -> int:
    """Several runs' exit code: 255 > 254 > 2 > 1 > 0, as Jepsen's test-all has it."""
    return max(exits, default=EXIT_OK)
