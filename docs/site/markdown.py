"""Format Markdown tables for the generated references."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence


def format_table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table whose cells may contain Markdown, pipes and line breaks."""
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join(f"| {' | '.join(map(_escape_cell, line))} |" for line in lines)


def _escape_cell(text: str) -> str:
    # Outside code spans, a placeholder such as <name> would be parsed as an HTML tag.
    text = re.sub(r"(`[^`]*`)|<", lambda match: match[1] or "&lt;", text)
    return " ".join(text.split()).replace("|", r"\|")
