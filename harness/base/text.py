"""Build sentences and lists, and make untrusted text safe to show."""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def truncate_end(text: str, max_width: int) -> str:
    """Shorten a string to `max_width` characters by replacing its end with "..."."""
    return text if len(text) <= max_width else text[: max_width - 3] + "..."


def pluralize(count: int, noun: str) -> str:
    """Format a count with its noun: "1 run", "1,277 operations"."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def join_truncated(texts: Iterable[str], max_items: int = 3) -> str:
    """Join the first `max_items` strings, and count the rest: "a, b, c and 2 more"."""
    texts = list(texts)
    return ", ".join(texts[:max_items]) + (
        f" and {len(texts) - max_items:,} more" if len(texts) > max_items else ""
    )


def join_with_conjunction(texts: Sequence[str], conjunction: str) -> str:
    """Join strings with commas, and with a conjunction before the last: "1, 2 or 3"."""
    return f" {conjunction} ".join(filter(None, (", ".join(texts[:-1]), texts[-1])))


def sanitize_line(text: str) -> str:
    """Collapse whitespace to single spaces, and replace characters unsafe in XML or a terminal."""
    return strip_control_chars(" ".join(text.split()))


def strip_control_chars(text: str) -> str:
    r"""Replace unprintable characters, such as escapes and bidirectional overrides.

    Newlines and tabs are kept.

    >>> strip_control_chars("a\x1b[31m\n\tb\u202ec\rd"), sanitize_line("a\x00b\nc")
    ('a�[31m\n\tb�c d', 'a�b c')
    """
    return text if text.isprintable() else "".join(map(_replace_control_char, text))


def _replace_control_char(char: str) -> str:
    """Return a printable character, newline or tab as is, and a safe substitute otherwise."""
    if char.isprintable() or char in "\n\t":
        return char
    return " " if char.isspace() else "\N{REPLACEMENT CHARACTER}"
