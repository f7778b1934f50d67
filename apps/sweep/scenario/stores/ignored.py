"""Match tables and columns against the patterns in a plan's `observe.ignore`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from functools import lru_cache
from itertools import accumulate


class IgnoreRules:
    """Decides what is ignored, and remembers which patterns have matched."""

    def __init__(self, patterns: Sequence[str]) -> None:
        self._patterns = patterns
        self._matched: set[str] = set()
        self.is_ignored = lru_cache(maxsize=1 << 16)(self._match)

    def _match(self, store: str, table: str, column: str = "") -> bool:
        """Return whether a table is ignored or, if one is given, its column."""
        # The table `a.b.c` is also known as `b.c` and as `c`.
        parts = [table] if _is_route(table) else table.split(".")
        tables = [".".join(parts[start:]) for start in range(len(parts))]
        # An object's members are ignored with it, so the column `a.b` also matches as `a`.
        columns = list(accumulate(column.split("."), "{}.{}".format)) if column else []
        matched = {
            pattern for pattern in self._patterns if _matches(pattern, store, tables, columns)
        }
        self._matched |= matched
        return bool(matched)

    def list_notes(self) -> Iterator[str]:
        for pattern in self._patterns:
            if pattern in self._matched:
                yield f"{pattern} is excluded by `observe.ignore`"
            else:
                yield f"{pattern} in `observe.ignore` matches no table and no changed column"


def _matches(pattern: str, store: str, tables: Sequence[str], columns: Sequence[str]) -> bool:
    """Return whether a pattern `[store.]table[.column]` matches one of the given names.

    Names can contain dots, so every dot is tried as the separator. The parts are matched
    separately, so that `*_log` names no column and `d*` no service.
    """
    splits = [(pattern[:at], pattern[at + 1 :]) for at, sign in enumerate(pattern) if sign == "."]
    if columns:
        return any(
            _matches(head, store, tables, ())
            and any(fnmatchcase(column, tail) for column in columns)
            for head, tail in splits
        )

    table_patterns = [pattern, *(tail for head, tail in splits if head == store)]
    return any(_matches_table(part, table) for table in tables for part in table_patterns)


def _matches_table(pattern: str, table: str) -> bool:
    """Match a table's name. A wildcard spans a dot only in the route of a stub."""
    if table == pattern:
        return True
    has_same_depth = table.count(".") == pattern.count(".")
    return fnmatchcase(table, pattern) and (has_same_depth or _is_route(table))


def _is_route(table: str) -> bool:
    return "/" in table
