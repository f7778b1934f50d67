"""Find the name that a user meant by an unknown one.

A wrong suggestion is worse than none, because users follow it. Names are therefore never suggested
merely for having many letters in common, as they are by `difflib`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple

from weaklink.harness.base.synonyms import SYNONYMS

MIN_SIMILAR_LENGTH = 3  # Shorter names, such as n1 and n4, all resemble each other.
MIN_LENGTH_FOR_TWO_TYPOS = 8


class NameSuggestion(NamedTuple):
    """A valid name, and optionally a few words on how to use it."""

    name: str
    usage: str = ""

    @property
    def question(self) -> str:
        """The suggestion as part of an error message."""
        if self.usage:
            return f"did you mean {self.name!r} ({self.usage})?"
        return f"did you mean {self.name!r}?"


def find_suggestion(name: str, candidates: Iterable[str]) -> NameSuggestion | None:
    """Find the candidate that an unknown name probably stands for.

    In order of preference, that is a candidate with the same words, the standard name of a synonym,
    a candidate that differs by a typo, or the only one that starts with the name. Case and
    punctuation are ignored.

    Args:
        name: What the user wrote.
        candidates: The names that are valid in that place.

    Returns:
        The suggestion, or None if no candidate is close.

    >>> find_suggestion("duration", ["description", "time_limit"]).name
    'time_limit'
    >>> find_suggestion("duration", ["description"]) is None
    True
    """
    by_spelling = {_normalize(candidate): candidate for candidate in sorted(candidates)}
    for candidate in by_spelling.values():
        if _have_same_words(name, candidate):
            return NameSuggestion(candidate)

    for entry in SYNONYMS:
        standard_name = by_spelling.get(_normalize(entry.standard_name))
        if entry.standard_name.startswith("--") and standard_name != entry.standard_name:
            continue
        if standard_name and any(_have_same_words(name, other) for other in entry.synonyms.split()):
            return NameSuggestion(standard_name, entry.usage)

    spelling = _normalize(name)
    similar = [other for other in by_spelling if _is_typo(spelling, other)]
    if similar:
        closest = min(similar, key=lambda other: _edit_distance(spelling, other))
        return NameSuggestion(by_spelling[closest])

    completions = [other for other in by_spelling if other.startswith(spelling)]
    if len(completions) == 1 and len(spelling) >= MIN_SIMILAR_LENGTH:
        return NameSuggestion(by_spelling[completions[0]])
    return None


def find_misspelling(expected: str, written: Iterable[str]) -> str | None:
    """Find the name that a user wrote in place of a missing one.

    Args:
        expected: The name that is missing.
        written: The names that the user wrote.

    Returns:
        The first of them for which `expected` would be suggested, or None.
    """
    return next((name for name in written if find_suggestion(name, [expected])), None)


def _split_words(name: str) -> list[str]:
    return re.findall(r"[^\W_]+", name.casefold()) or [name]


def _normalize(name: str) -> str:
    return "".join(_split_words(name))


def _have_same_words(first: str, second: str) -> bool:
    if _normalize(first) == _normalize(second):
        return True
    return sorted(_split_words(first)) == sorted(_split_words(second))


def _is_typo(written: str, correct: str) -> bool:
    length = max(len(written), len(correct))
    max_edits = 2 if length >= MIN_LENGTH_FOR_TWO_TYPOS else 1
    if length < MIN_SIMILAR_LENGTH or abs(len(written) - len(correct)) > max_edits:
        return False
    return _edit_distance(written, correct) <= max_edits


def _edit_distance(first: str, second: str) -> int:
    """Count the insertions, deletions, substitutions and swaps of neighbors between two strings.

    This is the optimal string alignment distance.
    """
    # rows[i][j] is the distance between first[:i] and second[:j].
    rows = [list(range(len(second) + 1))]
    for i, letter in enumerate(first, start=1):
        row = [i]
        for j, other in enumerate(second, start=1):
            substitution = 0 if letter == other else 1
            distance = min(rows[i - 1][j] + 1, row[j - 1] + 1, rows[i - 1][j - 1] + substitution)
            if i > 1 and j > 1 and letter == second[j - 2] and other == first[i - 2]:
                distance = min(distance, rows[i - 2][j - 2] + 1)
            row.append(distance)
        rows.append(row)
    return rows[-1][-1]
