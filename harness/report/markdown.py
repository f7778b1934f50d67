"""Values in Markdown. They may be a stranger's, so nothing in them is taken for markup."""

from __future__ import annotations

import re
from typing import Any

from weaklink.harness.history.formatting import sanitize_line, strip_control_chars

_MARKUP_PATTERN = re.compile(
    r"(?P<code>(?<!`)`[^`\\]+`(?!`))|[\\`*<~$]|&(?=\w+;|#)|(?<=\])[(:]|(?<!\w)_|_(?!\w)|^[#>+=-]"
)


def escape_markdown(value: Any) -> str:
    """Text on one line, in which nothing is markup but `code`.

    >>> print(escape_markdown("read_all <b> [1, 2] [a](b) *x*"))
    read_all \\<b> [1, 2] [a]\\(b) \\*x\\*
    """
    text = _MARKUP_PATTERN.sub(
        lambda match: match["code"] or f"\\{match[0]}", sanitize_line(str(value))
    )
    return re.sub(r"(?<!\w)@(?=\w)", "@\N{ZERO WIDTH SPACE}", text)  # or GitHub would call them


def format_inline_code(value: Any) -> str:
    """Text on one line, as code."""
    return f"`{sanitize_line(str(value)).replace('`', chr(39))}`"


def format_code_block(text: str, language: str = "") -> str:
    """Lines as code, in a fence that none of them can close."""
    fence = "`" * max([3, *(len(run) + 1 for run in re.findall("`+", text))])
    return f"{fence}{language}\n{strip_control_chars(text).rstrip()}\n{fence}"
