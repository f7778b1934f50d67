"""Convert stored values to short scalars that are safe to record."""

from __future__ import annotations

import json
import math
import re
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from decimal import Decimal
from hashlib import sha256
from itertools import islice
from typing import Any

from msgspec import Struct

from weaklink.apps.sweep.effects.records import RowChange, split_words
from weaklink.apps.sweep.scenario.stores.tables import RowFields
from weaklink.apps.sweep.scenario.stores.times import ISO_TIME, TimeFrame
from weaklink.harness.base.secret_names import is_secret_variable

# A plain digest would allow guessing, and a salted one would differ between the runs of a sweep.
HIDDEN_VALUE = "<secret>"
LONG_HIDDEN_VALUE = "<long secret>"
MAX_TEXT_LENGTH = 80
MAX_WORDS = 1000
_LONG_SECRET_LENGTH = 16
_MAX_DEPTH = 5
_PSEUDONYM = re.compile(r"<secret-[\d.]+>")
_PREFIX = re.compile(r".{0,40}\s")  # A part of a word could be a part of a secret.
_MEMBER_NAME = re.compile(r"(?![0-9a-fA-F-]{8,}$)(?!.*\d{3})\D.{0,59}")  # Not an ID.


def flatten_row(fields: RowFields) -> dict[str, Any]:
    """Give each member of a nested object a column, and each array one for its length.

    >>> flatten_row({"a": '{"b": {"c": 1}, "d": [7]}'})
    {'a.b.c': 1, 'a.d': [7], 'a.d.length': 1}
    """
    columns: dict[str, Any] = {}
    for name, value in fields.items():
        columns |= _flatten(name, value, _MAX_DEPTH)
    return columns


def _flatten(name: str, value: Any, depth: int) -> dict[str, Any]:
    value = _decode(value)
    if isinstance(value, Mapping) and depth and all(map(_MEMBER_NAME.fullmatch, value)):
        columns: dict[str, Any] = {}
        for member in sorted(value):
            columns |= _flatten(f"{name}.{member}", value[member], depth - 1)
        return columns
    if isinstance(value, list | Mapping):
        return {name: value, f"{name}.length": len(value)}
    return {name: value}


def _decode(value: Any) -> Any:
    if isinstance(value, bytes):
        with suppress(UnicodeDecodeError):
            value = value if b"\0" in value else value.decode()
    if isinstance(value, str) and value.startswith(("{", "[")):
        with suppress(ValueError, RecursionError):
            return json.loads(value)
    if isinstance(value, float | Decimal):
        if not math.isfinite(value):
            return str(value)
        return int(value) if value == int(value) else float(value)
    return value


def _digest(data: str | bytes) -> str:
    return sha256(data.encode(errors="replace") if isinstance(data, str) else data).hexdigest()[:10]


def _is_secret(column: str) -> bool:
    return any(map(is_secret_variable, column.split(".")))


class ValueFormatter(Struct, frozen=True):
    """Formats the values of flattened rows. `redact` replaces the run's secrets in a text."""

    times: TimeFrame
    redact: Callable[[str], str] = str

    def format_row(self, columns: RowFields, key: str = "") -> RowChange:
        """Return the short values of a row, with the words that these omit."""
        row = RowChange({}, key=key, words={})
        for column, value in columns.items():
            name = self._clean(column)
            masked = self._mask(column, value, _MAX_DEPTH)
            if isinstance(masked, list | dict):
                masked = json.dumps(masked, sort_keys=True, ensure_ascii=False)
            row.values[name] = _shorten(masked) if isinstance(masked, str) else masked
            if row.values[name] != masked:
                row.words[name] = _count_words(masked)
        return row

    def format_key(self, column: str, value: Any) -> str:
        """Format a part of a primary key, which must remain distinct from other keys."""
        text = value.hex() if isinstance(value, bytes) else self._clean(str(value))
        if isinstance(_decode(value), list | Mapping):  # It may have a secret member.
            return f"#{_digest(text)[:4]}"
        is_secret = _is_secret(column) and not isinstance(value, int)
        return f"#{_digest(text)[:4]}" if is_secret else _shorten(text)

    def _mask(self, column: str, value: Any, depth: int) -> Any:
        """Replace the times, secrets and binary data in a value, down to `depth` nested levels."""
        if (time := self.times.parse(value)) and (placeholder := self.times.describe(time)):
            return placeholder
        if value is None or value == "" or isinstance(value, float):
            return value
        if isinstance(value, int) and -(2**63) <= value < 2**63:
            return value
        if _is_secret(column):
            return LONG_HIDDEN_VALUE if len(str(value)) >= _LONG_SECRET_LENGTH else HIDDEN_VALUE
        if isinstance(value, list | Mapping):
            return self._mask_members(value, depth - 1) if depth else "..."
        if isinstance(value, bytes):
            return f"{len(value)} bytes #{_digest(value)}"
        if isinstance(value, int) and value.bit_length() < 1000:
            return float(value)
        return ISO_TIME.sub(self._mask_time, self._clean(str(value)))

    def _mask_members(self, value: list[Any] | Mapping[str, Any], depth: int) -> Any:
        if isinstance(value, list):
            return [self._mask("", _decode(element), depth) for element in value]
        return {self._clean(name): self._mask(name, _decode(value[name]), depth) for name in value}

    def _mask_time(self, match: re.Match[str]) -> str:
        time = self.times.parse(match[0])
        return (self.times.describe(time) if time else None) or match[0]

    def _clean(self, text: str) -> str:
        redacted = self.redact(text)
        if redacted != text:
            # Every run numbers its tokens from 1, so a random one would look like a constant.
            redacted = _PSEUDONYM.sub(f"<secret_{_digest(text)[:4]}>", redacted)
        return redacted.encode(errors="replace").decode()


def _count_words(text: str) -> dict[str, int]:
    return dict(islice(Counter(split_words(text)).items(), MAX_WORDS))


def _shorten(text: str) -> str:
    if len(text) <= MAX_TEXT_LENGTH:
        return text
    prefix = _PREFIX.match(text)
    return f"{prefix[0] if prefix else ''}... #{_digest(text)}"
