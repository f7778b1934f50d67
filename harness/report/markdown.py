"""Values in Markdown. They may be a stranger's, so nothing in them is taken for markup."""

from __future__ import annotations

import re
from typing import Any

from weaklink.harness.history.formatting import clean, visible

_MARKUP = re.compile(
    r"(?P<code>(?<!`)`[^`\\]+`(?!`))|[\\`*<~$]|&(?=\w+;|#)|(?<=\])[(:]|(?<!\w)_|_(?!\w)|^[#>+=-]"
)


def as_text(value: Any) -> str:
    """Text on one line, in which nothing is markup but `code`.

    >>> print(as_text("read_all <b> [1, 2] [a](b) *x*"))
    read_all \\<b> [1, 2] [a]\\(b) \\*x\\*
    """
    text = _MARKUP.sub(lambda found: found["code"] or f"\\{found[0]}", clean(str(value)))
    return re.sub(r"(?<!\w)@(?=\w)", "@\N{ZERO WIDTH SPACE}", text)  # or GitHub would call them


def as_code(value: Any) -> str:
    """Text on one line, as code."""
    return f"`{clean(str(value)).replace('`', chr(39))}`"


def as_block(text: str, language: str = "") -> str:
    """Lines as code, in a fence that none of them can close."""
    fence = "`" * max([3, *(len(run) + 1 for run in re.findall("`+", text))])
    return f"{fence}{language}\n{visible(text).rstrip()}\n{fence}"
