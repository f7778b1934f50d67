"""Write the tables of verdict codes in codes.md, from the table of rules.

The headings and the paragraphs between the tables are not generated. Each table keeps its first
code, and lists the codes from there up to the first code of the next table.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import pairwise

from weaklink.checker.proof.rules import Rule

_CHAPTER = re.compile(r"^## Verdict codes\n.*?(?=^## |\Z)", re.MULTILINE | re.DOTALL)
_HEADER = "| Code | Identifying fields | Meaning |\n|---|---|---|\n"
_TABLE = re.compile(re.escape(_HEADER) + r"\| `([^`]+)`.*\n(?:\|.*\n)*")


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
