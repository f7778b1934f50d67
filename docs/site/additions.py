"""Reduce a generated reference to what it adds to another one."""

from __future__ import annotations

import re

# A heading of level 2, and one of level 3 below it. The second may be empty.
Headings = tuple[str, str]


def format_additions(complete: str, base: str, base_link: str) -> str:
    """Return the sections and table rows of the Markdown `complete` that `base` does not have.

    Links to the other sections lead to `base_link`, the page that contains `base`.
    """
    base_sections = _split_sections(base)
    blocks: list[str] = []
    for headings, text in _split_sections(complete).items():
        if text in base_sections.values():  # Its title may differ, if it names further systems.
            continue
        if headings in base_sections:
            text = _format_new_rows(text, base_sections[headings])
        if text:
            blocks += [heading for heading in headings if heading and heading not in blocks]
            blocks.append(text)

    def redirect(link: re.Match[str]) -> str:
        return f"]({base_link}#{link[1]})" if link[1] in base_anchors else link[0]

    titles = re.findall(r"^#+ (.*)$", base, re.MULTILINE)
    base_anchors = {title.lower().replace(" ", "-") for title in titles}
    return re.sub(r"\]\(#(.+?)\)", redirect, "\n\n".join(blocks))


def _split_sections(markdown: str) -> dict[Headings, str]:
    parts = re.split(r"^(###? .*)$", markdown, flags=re.MULTILINE)
    sections = {}
    chapter = ""
    for heading, text in zip(parts[1::2], parts[2::2], strict=True):
        if heading.startswith("## "):
            chapter = heading
            sections[chapter, ""] = text.strip()
        else:
            sections[chapter, heading] = text.strip()
    return sections


def _format_new_rows(text: str, base_text: str) -> str:
    """Return a section's table without the rows that `base_text` has, or "" if none remain."""
    table = [line for line in text.splitlines() if line.startswith("|")]
    rows = [row for row in table[2:] if row not in base_text.splitlines()]
    return "\n".join([*table[:2], *rows]) if rows else ""
