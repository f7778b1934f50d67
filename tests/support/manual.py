"""Read parts of the manual's pages."""

from __future__ import annotations

import re

from tests.support.paths import ROOT


def read_section(page: str, title: str) -> str:
    """Return the text below a heading of a page in docs/, including its subsections."""
    lines = []
    level = None
    is_code = False
    for line in (ROOT / "docs" / page).read_text(encoding="utf-8").splitlines(keepends=True):
        is_code ^= line.lstrip().startswith("```")
        heading = None if is_code else re.match(r"(#+) (.*)", line)
        if level is None:
            if heading and heading[2] == title:
                level = len(heading[1])
        elif heading and len(heading[1]) <= level:
            break
        else:
            lines.append(line)
    assert level is not None, f"docs/{page} has no heading {title!r}"
    return "".join(lines)
