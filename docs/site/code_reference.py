"""Write the tables of verdict codes and invariants in codes.md, from the tables of rules.

The headings and the paragraphs between the tables are not generated. Each table keeps its first
code, and lists the codes from there up to the first code of the next table.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from itertools import pairwise

from weaklink.checker.proof.rules import Rule

_CHAPTER = re.compile(r"^## Verdict codes\n.*?(?=^## |\Z)", re.MULTILINE | re.DOTALL)
_HEADER = "| Code | Identifying fields | Meaning |\n|---|---|---|\n"
_TABLE = re.compile(re.escape(_HEADER) + r"\| `([^`]+)`.*\n(?:\|.*\n)*")
_INVARIANT_ROWS = re.compile(r"^(?:\| `(?:raft|zookeeper|craq)-.*\n)+", re.MULTILINE)


def update_invariant_table(page: str, meanings: Mapping[str, str]) -> str:
    """Return the text of a page, with new rows in its table of invariants, if it has one."""
    rows = "".join(f"| `{code}` | {meaning} |\n" for code, meaning in meanings.items())
    return _INVARIANT_ROWS.sub(lambda _: rows, page)


def update_code_tables(page: str, rules: Sequence[Rule]) -> str:
    """Return the text of a page, with a row for each rule in its chapter of verdict codes."""
    (chapter,) = _CHAPTER.findall(page)
    codes = [rule.code for rule in rules]
    _, *first_codes = _TABLE.findall(chapter)
    if unknown := set(first_codes) - set(codes):
        raise ValueError(f"delete the rows of {sorted(unknown)}, which are no longer codes")
    bounds = pairwise([0, *map(codes.index, first_codes), len(rules)])
    tables = (_HEADER + "".join(map(_format_row, rules[start:end])) for start, end in bounds)
    return page.replace(chapter, _TABLE.sub(lambda _: next(tables), chapter))


def _format_row(rule: Rule) -> str:
    fields = ", ".join(f"`{name}`" for name in rule.identifying_fields)
    return f"| `{rule.code}` |{fields and ' '}{fields} | {rule.meaning} |\n"
