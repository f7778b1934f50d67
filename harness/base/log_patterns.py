"""Search node logs with a user's regular expression, in bounded time."""

from __future__ import annotations

import re
from time import process_time

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError

# CPU time, in seconds. A pattern that does not backtrack needs microseconds per line.
INITIAL_BUDGET_S = 2.0
BUDGET_PER_LINE_S = 0.001
ANSI_COLOR = re.compile(r"\x1b\[[0-9;]*m")  # Removed from a line before it is searched.
_BACKTRACKING_CHARACTERS = frozenset("*+?{(")


class PatternTimeoutError(UserError):
    """A regular expression took too long, usually because of catastrophic backtracking."""

    code: str = ErrorCode.PATTERN_TIMEOUT


class LogPattern:
    """A regular expression whose searches share one time budget."""

    def __init__(self, pattern: str) -> None:
        import regex  # unlike `re`, it can interrupt a search

        self.pattern = pattern
        self._search = regex.compile(pattern).search
        self._budget_s = INITIAL_BUDGET_S
        # Reading the CPU clock costs far more than searching a line for a fixed text.
        self._needs_budget = not _BACKTRACKING_CHARACTERS.isdisjoint(pattern)

    def search(self, line: str) -> str | None:
        """Return the first match in `line`, or None.

        Raises:
            PatternTimeoutError: If the time budget is exhausted.
        """
        if not self._needs_budget:
            match = self._search(line)
            return None if match is None else str(match[0])

        self._budget_s = min(max(self._budget_s, 0.0) + BUDGET_PER_LINE_S, INITIAL_BUDGET_S)
        started = process_time()
        try:
            match = self._search(line, timeout=self._budget_s)
        except TimeoutError:
            raise PatternTimeoutError(
                f"the log pattern {self.pattern!r} takes too long to search. Avoid repeating a "
                "group that can match the same text in several ways, such as (a|aa)+"
            ) from None
        finally:
            self._budget_s -= process_time() - started
        return None if match is None else str(match[0])
