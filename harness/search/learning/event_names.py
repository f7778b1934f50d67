"""Generalize a log line to a pattern that also matches in other runs.

A pattern keeps ordinary words, and masks everything else. It depends on one line only, so
all workers and nights agree on it without sharing any state.
"""

from __future__ import annotations

import re
from collections.abc import Collection

from weaklink.harness.analysis.file_kinds import is_ordinary_word, is_simple_glob
from weaklink.harness.injection.triggers import HOLDING_VERBS, LOGS

MAX_LINE_LENGTH = 400  # The rest of a line is ignored.
MAX_PHRASES = 3
MAX_WORDS = 7  # Later words tend to give details, such as the text of an error.
MAX_PATTERN_LENGTH = 160

_JSON_MESSAGE = re.compile(r'"(?:msg|message)": ?"([^"\\]*)|\bmsg="([^"\\]*)')
_VALUES = re.compile(
    r"""
    "[^"]*" | (?<!\w)'[^']*' | \[[^\]]*\] | \([^)]*\) | \{.* | <[^>]*>
    | (?i:password|secret|token|credential).*
    | \b(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec|UTC)\b
    | \b(?:DEBUG|INFO|LOG|NOTICE|WARN|WARNING|ERROR)\b
    """,
    re.VERBOSE,
)
_TOKEN = re.compile(r"[^\s|]+")
_PHRASE = r"[A-Za-z][A-Za-z ,:'_-]*"
_LOG_PATTERN = re.compile(rf"{_PHRASE}(?:\.\*{_PHRASE}){{0,{MAX_PHRASES - 1}}}")


def generalize_log_line(line: str, names: Collection[str] = ()) -> str:
    """Return a regular expression for the first words of a line's message, or "" if it has none.

    The result consists of substrings of `line`, in order, and therefore matches it. It omits
    `names`, such as those of nodes. An indented line continues another, and has no message.

    >>> generalize_log_line("14:02:20 INFO: 69d88a3f elected leader 69613aab at term 4")
    'elected leader.*at term'
    """
    if line[:1].isspace():
        return ""
    message = line[:MAX_LINE_LENGTH]
    if structured := _JSON_MESSAGE.search(message):
        message = structured[1] or structured[2] or ""
    phrases = _split_into_phrases(_VALUES.sub("0", message), names)
    while phrases and len(phrases[0]) < 2:  # Skip the line's header, such as a module's name.
        del phrases[0]

    parts = []
    remaining = MAX_WORDS
    for words in phrases[:MAX_PHRASES]:
        if remaining > 0:
            parts.append(" ".join(words[:remaining]).rstrip(",:"))
        remaining -= len(words)
    pattern = ".*".join(parts)
    return pattern if _is_simple_pattern(pattern) else ""


def _split_into_phrases(message: str, names: Collection[str]) -> list[list[str]]:
    """Return the sequences of ordinary words that are separated by single spaces."""
    phrases: list[list[str]] = []
    end = 0
    for token in _TOKEN.finditer(message):
        text = token[0].rstrip(".;!")
        word = text.rstrip(",:")
        if word in names or not all(map(is_ordinary_word, re.split("['_-]", word))):
            continue
        if not phrases or message[end : token.start()] != " ":
            phrases.append([])
        phrases[-1].append(text)
        end = token.start() + len(text)
    return phrases


def is_learnable_event(event: str) -> bool:
    """Return whether `event` is a verb and a pattern of the simple form that this module makes."""
    verb, _, pattern = event.partition(" ")
    if verb == LOGS:
        return _is_simple_pattern(pattern)
    return verb in HOLDING_VERBS and is_simple_glob(pattern)


def _is_simple_pattern(pattern: str) -> bool:
    return len(pattern) <= MAX_PATTERN_LENGTH and bool(_LOG_PATTERN.fullmatch(pattern))
