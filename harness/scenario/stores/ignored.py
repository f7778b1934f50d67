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
        parts = [table] if _is_route(table) else table.split(".")
        tables = [".".join(parts[start:]) for start in range(len(parts))]
        # An object's members are ignored with it.
        columns = list(accumulate(column.split("."), "{}.{}".format)) if column else []
        matched = {it for it in self._patterns if _matches(it, store, tables, columns)}
        self._matched |= matched
        return bool(matched)

    def list_notes(self) -> Iterator[str]:
        for pattern in self._patterns:
            if pattern in self._matched:
                yield f"{pattern} is excluded by `observe.ignore`"
            else:
                yield f"{pattern} in `observe.ignore` matches no table and no changed column"


def _matches(pattern: str, store: str, tables: Sequence[str], columns: Sequence[str]) -> bool:
    """Match the parts separately, so that `*_log` names no column and `d*` no service."""
    splits = [(pattern[:at], pattern[at + 1 :]) for at, sign in enumerate(pattern) if sign == "."]
    if columns:
        return any(
            _matches(head, store, tables, ()) and any(fnmatchcase(it, tail) for it in columns)
            for head, tail in splits
        )
    patterns = [pattern, *(tail for head, tail in splits if head == store)]
    return any(
        table == it
        or (fnmatchcase(table, it) and (_is_route(table) or table.count(".") == it.count(".")))
        for table in tables
        for it in patterns
    )


def _is_route(table: str) -> bool:
    return "/" in table
