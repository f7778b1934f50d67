"""Print each row of a generated reference once, and link to it from the other tables."""

from __future__ import annotations

import re
from collections import Counter, defaultdict

# The title of a table's first column -> what the table lists. Other tables stay complete.
_CONTENTS = {
    "Key": "Keys",
    "Argument or option": "Options",
    "Spelling": "Spellings",
    "Task": "Tasks",
}
# Rows with fewer words than this are quicker to read again than to look up.
_MIN_SHARED_WORDS = 20
_COMMON_FRACTION = 0.8  # A row that this many tables of a chapter have is printed only once.
_TABLE = re.compile(r"^\|.*(?:\n\|.*)+", re.MULTILINE)


def move_common_rows(markdown: str, chapter: str) -> str:
    """Move the rows that nearly all tables of a chapter have to the end of its introduction.

    A section whose table lacks one of these rows says so.

    Args:
        markdown: The page.
        chapter: The title of a heading of level 2, whose sections each have one table.
    """
    start = markdown.index("\n### ", markdown.index(f"\n## {chapter}\n"))
    end = markdown.index("\n## ", start)
    tables = [table.splitlines() for table in _TABLE.findall(markdown[start:end])]
    header = tables[0][:2]
    counts = Counter(row for table in tables for row in table[2:])
    common = [row for row, count in counts.items() if count >= _COMMON_FRACTION * len(tables)]

    def remove_common(table: re.Match[str]) -> str:
        rows = table[0].splitlines()[2:]
        others = [row for row in rows if row not in common]
        text = "\n".join([*header, *others]) if others else "It has no keys of its own."
        names = set(map(_get_name, rows))
        if missing := [name for name in map(_get_name, common) if name not in names]:
            text += f"\n\nIt does not have {', '.join(missing)}."
        return text

    lead = f"All {chapter.lower()} have these keys, unless their section says otherwise:"
    introduction = "\n".join(["", lead, "", *header, *common])
    sections = _TABLE.sub(remove_common, markdown[start:end])
    return f"{markdown[:start]}{introduction}\n{sections}{markdown[end:]}"


def link_repeated_rows(markdown: str, base: str = "", base_link: str = "") -> str:
    """Replace the rows that an earlier section has with their names, and a link to that section.

    Args:
        markdown: The page.
        base: Another page, whose sections count as earlier ones.
        base_link: The address of `base`.
    """
    first_sections: dict[str, str] = {}
    _shorten_page(base, base_link, first_sections)
    return _shorten_page(markdown, "", first_sections)


def _shorten_page(markdown: str, address: str, first_sections: dict[str, str]) -> str:
    blocks = []
    section = ""
    for block in markdown.split("\n\n"):
        if heading := re.fullmatch(r"#+ (.*)", block):
            anchor = re.sub(r"[^\w -]", "", heading[1].lower()).replace(" ", "-")
            section = f"[{heading[1]}]({address}#{anchor})"
        is_shareable = _TABLE.fullmatch(block.strip()) and _get_name(block) in _CONTENTS
        blocks += _shorten_table(block, section, first_sections) if is_shareable else [block]
    return "\n\n".join(blocks)


def _shorten_table(table: str, section: str, first_sections: dict[str, str]) -> list[str]:
    """Return a table's new rows, and a paragraph for each section that has some of the others.

    `first_sections` has a link to the first section with each row, and gets the new rows.
    """
    titles, rule, *rows = table.strip().splitlines()
    by_section: dict[str, list[str]] = defaultdict(list)
    for row in rows:
        # A link within one page is a link to another page elsewhere, so compare only anchors.
        comparable = re.sub(r"\]\([^)#]*#", "](#", row)
        by_section[first_sections.setdefault(comparable, section)].append(row)

    paragraphs = []
    for link, shared in by_section.items():
        if link != section and len(" ".join(shared).replace("|", "").split()) >= _MIN_SHARED_WORDS:
            names = ", ".join(map(_get_name, shared))
            paragraphs.append(f"{_CONTENTS[_get_name(titles)]} shared with {link}: {names}.")
            rows = [row for row in rows if row not in shared]
    return ["\n".join([titles, rule, *rows]), *paragraphs] if rows else paragraphs


def _get_name(row: str) -> str:
    """Return a row's first cell, as it is written outside a table."""
    return re.split(r"(?<!\\)\|", row)[1].strip().replace(r"\|", "|")
