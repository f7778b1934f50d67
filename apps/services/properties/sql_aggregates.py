"""Recognize SQL statements that always return exactly one row."""

from __future__ import annotations

import re

_QUOTED_OR_COMMENT = re.compile(r"""'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/""", re.DOTALL)
_INNERMOST_PARENTHESES = re.compile(r"\(([^()]*)\)")
_AGGREGATE = re.compile(
    r"\b(count|sum|min|max|avg|every|bool_and|bool_or|\w+_agg|group_concat)\s*\["
)
_CHANGES_ROW_COUNT = re.compile(
    r"\b(group\s+by|having|over|union|intersect|except|offset|unnest|generate_series)\b"
)


def returns_one_aggregate(statement: str) -> bool:
    """Return whether a statement selects an aggregate without groups, or only an `exists` test.

    >>> returns_one_aggregate("select coalesce(sum(n), 0) from t where id < 0")
    True
    >>> returns_one_aggregate("select id from t where n > (select max(n) from u)")
    False
    """
    text = _QUOTED_OR_COMMENT.sub(" ", statement.lower())
    while (flattened := _INNERMOST_PARENTHESES.sub(_flatten_parentheses, text)) != text:
        text = flattened
    select = re.search(r"\bselect\b(.*?)(\bfrom\b|\bwhere\b|$)", text, re.DOTALL)
    if select is None or _CHANGES_ROW_COUNT.search(text):
        return False
    columns = select[1]
    has_source = bool(select[2])
    return bool(_AGGREGATE.search(columns)) or (not has_source and "exists" in columns)


def _flatten_parentheses(match: re.Match[str]) -> str:
    """Replace parentheses with brackets, and drop the subquery that they enclose, if any."""
    content = match[1]
    return "[]" if re.search(r"\bselect\b", content) else f"[{content.replace('from', '')}]"
