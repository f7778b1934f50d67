"""What `--columns` says: which column of a table holds what, and what the words in it mean."""

from __future__ import annotations

from collections.abc import Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from weaklink.harness.base.errors import UserError, nearest
from weaklink.harness.history.op import TYPES

# What a column can hold, with the names by which it is found if the user gives none.
USUAL = {
    "process": ("process", "process_id", "client", "client_id", "worker"),
    "f": ("f", "op", "operation", "span.name"),
    "key": ("key",),
    "value": ("value", "input"),
    "old": ("old", "expected"),
    "type": ("type", "outcome", "status", "event", "result"),
    "output": ("output", "result"),
    "start": ("span.start", "start", "start_time", "begin", "call"),
    "end": ("span.end", "end", "end_time", "finish", "return"),
    "time": ("time", "timestamp"),
    "error": ("error", "span.message"),
    "node": ("node",),
}
UNITS = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}

_CHOICES = {"unit": tuple(UNITS), "values": ("text",)}
_GROUPS = ("f", "type", "only", "skip")


class Names:
    """Pairs `NAME=TEXT`, separated by commas; or the path of a file with one on each line.

    `given` has the columns by what they hold, and the options `unit` and `values`. `groups` has the
    patterns of `f.NAME`, `type.NAME`, `only.COLUMN` and `skip.COLUMN`. Raises UserError.

    >>> names = Names("f=verb, f.read=GET*, f.read=HEAD")
    >>> names.given, names.meaning("f", "GET /a"), names.meaning("f", "PUT /a")
    ({'f': 'verb'}, 'read', None)
    """

    def __init__(self, text: str | Path = "") -> None:
        self.given: dict[str, str] = {}
        self.groups: dict[str, dict[str, list[str]]] = {group: {} for group in _GROUPS}
        for place, pair in _pairs(text):
            name, is_pair, said = (part.strip() for part in pair.partition("="))
            group, _, member = name.partition(".")
            if not is_pair:
                raise UserError(f"{place}: expected NAME=COLUMN, got {pair.strip()!r}")
            if member and group in _GROUPS:
                _ask(member, TYPES if group == "type" else (member,), f"{place}: type")
                self.groups[group].setdefault(member, []).append(said)
                continue
            _ask(name, (*USUAL, *_CHOICES), place)
            _ask(said, _CHOICES.get(name, (said,)), f"{place}: {name}")
            if self.given.setdefault(name, said) != said:
                raise UserError(f"{place}: {name} is given twice")

    def meaning(self, group: str, cell: Any) -> str | None:
        """The `f` or `type` that the user gave to this word."""
        members = self.groups[group].items()
        return next((name for name, patterns in members if _matches(cell, patterns)), None)

    def wants(self, cells: Mapping[str, Any]) -> bool:
        """Whether a row passes `only` and `skip`."""
        only, skip = (
            [
                _matches(cells.get(column), patterns)
                for column, patterns in self.groups[group].items()
            ]
            for group in ("only", "skip")
        )
        return all(only) and not any(skip)


def _pairs(text: str | Path) -> list[tuple[str, str]]:
    """Each pair, after the place where it stands."""
    if isinstance(text, str) and ("=" in text or not text):
        return [("--columns", pair) for pair in text.split(",") if pair.strip()]
    if not Path(text).is_file():
        raise UserError(f"--columns: expected NAME=COLUMN,... or a file, got {str(text)!r}")
    try:
        lines = Path(text).read_text("utf-8-sig", errors="replace").splitlines()
    except OSError as error:
        raise UserError(f"{text}: {error.strerror or error}") from error
    numbered = enumerate(map(str.strip, lines), 1)
    return [(f"{text}:{number}", line) for number, line in numbered if line[:1] not in ("", "#")]


def _ask(word: str, known: tuple[str, ...], place: str) -> None:
    if word not in known:
        raise UserError(f"{place}: unknown {word!r}: {nearest(word, known)}")


def _matches(cell: Any, patterns: list[str]) -> bool:
    text = "" if cell is None else str(cell).lower()
    return any(text == each.lower() or fnmatchcase(text, each.lower()) for each in patterns)
