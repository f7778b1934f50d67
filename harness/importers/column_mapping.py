"""Parse `--columns`, which maps the names and values in a file to operation fields."""

from __future__ import annotations

from collections.abc import Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.history.op import OK, OP_TYPES

# The column names that are recognized for each field, unless the user specifies one.
DEFAULT_COLUMN_NAMES = {
    "process": ("process", "process_id", "client", "client_id", "worker"),
    "phase": ("phase", "kind", "event", "type"),
    "f": ("f", "op", "operation", "input.op", "kind", "action", "method"),
    "key": ("key", "input.key"),
    "value": ("value", "input", "input.value"),
    "old": ("old", "expected"),
    "type": ("type", "outcome", "status", "event", "result"),
    "output": ("output", "result", "output.value"),
    "start": ("start", "start_time", "begin", "call", "call_time", "invoke", "started_at"),
    "end": ("end", "end_time", "finish", "return", "return_time", "finished_at", "ended_at"),
    "time": ("time", "timestamp"),
    "error": ("error", "err", "output.error", "output.err"),
    "node": ("node",),
}
# Fields of Jepsen's causal and kafka workloads, and of Maelstrom's counters.
DETAIL_FIELDS = ("link", "rebalance-log", "seek-to-beginning?", "final?")
# Fields that few checkers read. JSON and EDN supply them by these names, and CSV only by a pair.
OPTIONAL_FIELDS = ("session", "seq", "position", "observed", *DETAIL_FIELDS)
MAPPED_FIELDS = (*DEFAULT_COLUMN_NAMES, *OPTIONAL_FIELDS)
DURATION_HINT = ". If rows have a time and a duration, first compute a start and an end from them"
GUESSED_UNIT_NOTE = "no unit is given: assuming"
NANOS_PER_UNIT = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}

_OPTION_CHOICES = {"unit": tuple(NANOS_PER_UNIT), "values": ("text", "numbers", "json")}
_ACCEPTED_STATUS = "202"  # The server may act on the request later, or never (RFC 9110, 15.3.3).
_PATTERN_GROUPS = ("f", "type", "only", "skip")


class ColumnMapping:
    """The parsed value of `--columns`.

    Args:
        text: Comma-separated `NAME=TEXT` pairs, or the path of a file with one pair per line.

    Attributes:
        settings: The column for each field, and the options `unit`, `values` and `null`.
        pattern_groups: The glob patterns of `f.NAME`, `type.NAME`, `only.COLUMN` and `skip.COLUMN`,
            by prefix and then by name.
        ignored: The glob patterns of the unused columns that do not matter.

    Raises:
        UserError: If the specification is invalid.

    >>> names = ColumnMapping("f=verb, f.read=GET*, f.read=HEAD")
    >>> names.settings, names.translate("f", "GET /a"), names.translate("f", "PUT /a")
    ({'f': 'verb'}, 'read', None)
    """

    def __init__(self, text: str | Path = "") -> None:
        self.settings: dict[str, str] = {}
        self.ignored: list[str] = []
        self.pattern_groups: dict[str, dict[str, list[str]]] = {
            group: {} for group in _PATTERN_GROUPS
        }
        for location, pair in _read_pairs(text):
            name, is_pair, value = (part.strip() for part in pair.partition("="))
            group, _, member = name.partition(".")
            if not is_pair:
                raise UserError(f"{location}: expected NAME=COLUMN, got {pair.strip()!r}")
            if member and group in _PATTERN_GROUPS:
                _require_known(
                    member, OP_TYPES if group == "type" else (member,), f"{location}: type"
                )
                self.pattern_groups[group].setdefault(member, []).append(value)
                continue
            if name == "ignore":
                self.ignored.append(value)
                continue
            _require_known(name, (*MAPPED_FIELDS, *_OPTION_CHOICES, "null", "ignore"), location)
            _require_known(value, _OPTION_CHOICES.get(name, (value,)), f"{location}: {name}")
            if self.settings.setdefault(name, value) != value:
                raise UserError(f"{location}: {name} is given twice")

    @property
    def only_renames_operations(self) -> bool:
        """Whether every pair, if there is any, has the form `f.NEW=OLD` or `ignore=NAME`."""
        groups = self.pattern_groups
        return not (self.settings or groups["type"] or groups["only"] or groups["skip"])

    @property
    def named_columns(self) -> list[str]:
        """The columns that the pairs refer to."""
        names = [self.settings.get(field) for field in MAPPED_FIELDS]
        return [*filter(None, names), *self.pattern_groups["only"], *self.pattern_groups["skip"]]

    @property
    def fallback_type(self) -> str | None:
        """The event type that a pair such as `type.info=*` gives to all other values."""
        members = self.pattern_groups["type"].items()
        return next((name for name, patterns in members if "*" in patterns), None)

    def translate(self, group: str, cell: Any) -> str | None:
        """Map a table cell to an operation name (group "f") or an event type (group "type").

        Returns the first name whose `--columns` patterns match the cell, or None. No wildcard makes
        HTTP's status 202 a success.
        """
        needs_exact_ok = group == "type" and str(cell) == _ACCEPTED_STATUS
        for name, patterns in self.pattern_groups[group].items():
            if needs_exact_ok and name == OK and _ACCEPTED_STATUS not in patterns:
                continue
            if _matches_any(cell, patterns):
                return name
        return None

    def ignores(self, name: Any) -> bool:
        """Return whether the user says that the unused column `name` does not matter."""
        return _matches_any(name, self.ignored)

    def accepts_row(self, cells: Mapping[str, Any]) -> bool:
        """Return whether a row passes the `only` and `skip` filters."""
        only, skip = (
            [
                _matches_any(cells.get(column), patterns)
                for column, patterns in self.pattern_groups[group].items()
            ]
            for group in ("only", "skip")
        )
        return all(only) and not any(skip)


def _read_pairs(text: str | Path) -> list[tuple[str, str]]:
    """Return `(location for error messages, "NAME=TEXT")` for each pair in `--columns`.

    `text` is either the comma-separated pairs, or the path of a file with one pair per line.
    """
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


def _require_known(name: str, choices: tuple[str, ...], location: str) -> None:
    """Raise UserError with a spelling suggestion if `name` is not one of `choices`."""
    if name not in choices:
        raise UserError(f"{location}: unknown {name!r}: {suggest_spelling(name, choices)}")


def _matches_any(cell: Any, patterns: list[str]) -> bool:
    """Return whether a table cell equals or matches any of the glob patterns, ignoring case."""
    text = "" if cell is None else str(cell).lower()
    return any(
        text == pattern.lower() or fnmatchcase(text, pattern.lower()) for pattern in patterns
    )
