"""Escape untrusted values for Markdown, so that they are never interpreted as markup."""

from __future__ import annotations

import re
from typing import Any

from weaklink.harness.base.text import sanitize_line, strip_control_chars

_MARKUP_PATTERN = re.compile(
    r"(?P<code>(?<!`)`[^`\\]+`(?!`))|[\\`*<~$]|&(?=\w+;|#)|(?<=\])[(:]|(?<!\w)_|_(?!\w)|^[#>+=-]"
)


def escape_markdown(value: Any) -> str:
    r"""Return a value as one line of Markdown, with all markup except `code` spans escaped.

    >>> print(escape_markdown("read_all <b> [1, 2] [a](b) *x*"))
    read_all \<b> [1, 2] [a]\(b) \*x\*
    """
    text = _MARKUP_PATTERN.sub(
        lambda match: match["code"] or f"\\{match[0]}", sanitize_line(str(value))
    )
    return re.sub(r"(?<!\w)@(?=\w)", "@\N{ZERO WIDTH SPACE}", text)  # Avoid GitHub @mentions.


def format_inline_code(value: Any) -> str:
    """Format a value as a Markdown code span on one line."""
    return f"`{sanitize_line(str(value)).replace('`', chr(39))}`"


def format_code_block(text: str, language: str = "") -> str:
    """Format text as a Markdown code block, with a fence that the text cannot close."""
    fence = "`" * max([3, *(len(run) + 1 for run in re.findall("`+", text))])
    return f"{fence}{language}\n{strip_control_chars(text).rstrip()}\n{fence}"


def remove_backticks(text: str) -> str:
    """Remove the backticks that mark code in a message, for use as a heading.

    >>> remove_backticks("no `cas` was served")
    'no cas was served'
    """
    return re.sub(r"`([^`]+)`", r"\1", text)
