"""Convert the atoms, collections and tagged forms of EDN to the values of a history.

EDN has more types than a history. An atom such as a keyword or a decimal becomes a string or a
float, and its *notation* is the subclass that the parser returns for it. `NotationTable` rejects a
history in which this would merge different values. Functions raise ValueError for invalid input.
"""

from __future__ import annotations

import re
import sys
from datetime import UTC, datetime
from decimal import Context, Decimal
from fractions import Fraction
from typing import Any

from msgspec import DecodeError, json

from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.history.values import SELF_KEYED_TYPES, freeze_distinct, thaw

TAG_KEY = "#tag"  # A tagged form is read as a map with this key, which no other map may have.
COMPARED_FIELDS = frozenset({"value", "key", "observed"})
# At the start of a vector, these keywords are syntax and not data.
MICRO_OP_NAMES = frozenset({"r", "w", "d", "append", "read", "write", "send", "poll"})

_NUMBER = re.compile(r"[+-]?\d")
_INSTANT = re.compile(r"(\d{4}(?:-\d\d){0,2}(?:T[\d:]+)?)(\.\d+)?(Z|[-+]\d\d:\d\d)?")
_INSTANT_DEFAULTS = "0000-01-01T00:00:00"
_NAMED_CHARS = {"newline": "\n", "space": " ", "tab": "\t", "return": "\r"}
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", '"': '"', "\\": "\\", "/": "/"}
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)
_decode_json_string = json.Decoder(str).decode
LITERALS: dict[str, Any] = {
    "nil": None,
    "true": True,
    "false": False,
    "##Inf": float("inf"),
    "##-Inf": float("-inf"),
    "##NaN": float("nan"),
}


class EdnKeyword(str):
    """An EDN keyword, without its colon. It behaves like any other string."""

    __slots__ = ()


class _Symbol(str):
    __slots__ = ()


class _Character(str):
    __slots__ = ()


class _Uuid(str):
    __slots__ = ()


class _Instant(str):
    __slots__ = ()


class _BigDecimal(float):
    __slots__ = ()


class _Ratio(float):
    __slots__ = ()


_NOTATION_NAMES: dict[type, str] = {
    str: "a string",
    EdnKeyword: "a keyword",
    _Symbol: "a symbol",
    _Character: "a character",
    _Uuid: "a UUID",
    _Instant: "an instant",
    float: "a float",
    _BigDecimal: "a decimal",
    _Ratio: "a ratio",
}


class NotationTable:
    """The notation of each string and float in the client operations of one history.

    Attributes:
        map_keys: The notations of the keys of maps. They are separate, to allow `{:id "id"}`.
        others: The notations of all other atoms.
    """

    def __init__(self) -> None:
        self.map_keys: dict[Any, type] = {}
        self.others: dict[Any, type] = {}

    def add_entry(self, entry: dict[Any, Any]) -> None:
        """Record the atoms of a parsed entry. Raises ValueError if one had another notation."""
        if not isinstance(entry.get("process"), str):
            for name in filter(COMPARED_FIELDS.__contains__, entry):
                self._add(entry[name], self.others)

    def _add(self, form: Any, known: dict[Any, type]) -> None:
        form = thaw(form)
        if isinstance(form, (str, float)):
            if (other := known.setdefault(form, type(form))) is not type(form):
                raise ValueError(
                    f"{truncate_middle(repr(form), 60)} is {_NOTATION_NAMES[type(form)]} here, but "
                    f"was {_NOTATION_NAMES[other]} earlier, and Weaklink cannot distinguish them. "
                    "Use one notation if they are the same value, and otherwise rename one"
                )
        elif isinstance(form, dict):
            for name, item in form.items():
                if name != TAG_KEY:
                    self._add(name, self.map_keys)
                    self._add(item, self.others)
                elif isinstance(item, list):
                    self._add(item[1], self.others)
        elif isinstance(form, (list, frozenset)):
            for i, item in enumerate(form):
                is_head = i == 0 and type(form) is list and type(item) is EdnKeyword
                if not (is_head and item in MICRO_OP_NAMES):
                    self._add(item, self.others)


def mixes_notations(forms: list[Any]) -> bool:
    """Return whether the forms have atoms that differ only in notation, such as `:a` and `"a"`."""
    try:
        NotationTable().add_entry({"value": dict(enumerate(forms))})
    except ValueError:
        return True
    return False


def strip_notation(form: Any) -> Any:
    """Convert the atoms in a parsed form to plain strings and floats."""
    if isinstance(form, (str, float)):
        return str(form) if isinstance(form, str) else float(form)
    if isinstance(form, dict):
        names: Any = form
        if not SELF_KEYED_TYPES.issuperset(map(type, form)):
            names = freeze_distinct([strip_notation(thaw(name)) for name in form])
        return dict(zip(names, [strip_notation(item) for item in form.values()], strict=True))
    if isinstance(form, (list, frozenset)) and not SELF_KEYED_TYPES.issuperset(map(type, form)):
        items = [strip_notation(thaw(item)) for item in form]
        return items if isinstance(form, list) else build_set(items)
    return form


def build_set(items: list[Any]) -> frozenset[Any]:
    """Build a set from distinct elements."""
    if SELF_KEYED_TYPES.issuperset(map(type, items)):
        elements = frozenset(items)
        if len(elements) == len(items):
            return elements
    return frozenset(freeze_distinct(items))


def build_map(items: list[Any]) -> dict[Any, Any]:
    """Build a map from alternating keys and values. The keys must be distinct."""
    if len(items) % 2:
        raise ValueError("this map has a key without a value")
    if TAG_KEY in items[::2]:
        raise ValueError(f"the map key {TAG_KEY!r} is reserved")
    return dict(zip(freeze_distinct(items[::2]), items[1::2], strict=True))


def apply_tag(tag: str, form: Any) -> Any:
    """Return the value of `#tag form`.

    >>> apply_tag("a.B", {"x": 1}), apply_tag("inst", "2020-01-01T01:00:00.50+01:00")
    ({'#tag': 'a.B', 'x': 1}, '2020-01-01T00:00:00.5Z')
    """
    if tag == "uuid" and isinstance(form, str):
        return _Uuid(form.lower())
    if tag == "inst" and isinstance(form, str):
        return _Instant(_normalize_instant(form))
    if not isinstance(form, dict) or TAG_KEY in form:
        return {TAG_KEY: [tag, form]}
    if tag.startswith(":"):
        names = freeze_distinct([_qualify_name(name, tag[1:]) for name in form])
        return dict(zip(names, form.values(), strict=True))
    return {TAG_KEY: tag, **form}


def _qualify_name(name: Any, namespace: str) -> Any:
    """Return the full form of a key in `#:namespace{...}`."""
    if not isinstance(name, (EdnKeyword, _Symbol)):
        return name
    return type(name)(name.removeprefix("_/") if "/" in name else f"{namespace}/{name}")


def _normalize_instant(text: str) -> str:
    """Return the spelling of an RFC 3339 time in UTC. Other text is unchanged."""
    if not (match := _INSTANT.fullmatch(text)):
        return text
    whole, fraction, zone = match.groups("")
    try:
        time = datetime.fromisoformat(whole + _INSTANT_DEFAULTS[len(whole) :] + (zone or "Z"))
        return f"{time.astimezone(UTC).isoformat()[:19]}{fraction.rstrip('0').rstrip('.')}Z"
    except (ValueError, OverflowError):
        return text


def parse_atom(atom: str) -> Any:
    """Convert a keyword, number, literal or symbol."""
    if atom[0] == ":":
        if len(atom) == 1:
            raise ValueError("a keyword without a name")
        return EdnKeyword(atom[1:])
    return _parse_number(atom) if _NUMBER.match(atom) else LITERALS.get(atom, _Symbol(atom))


def _parse_number(atom: str) -> Any:
    """Convert a number. One that a float would merge with its neighbors becomes a tagged value."""
    try:
        if "/" in atom:
            ratio = Fraction(atom)
            if ratio.denominator == 1:
                return ratio.numerator
            return _Ratio(ratio) if Fraction(repr(float(ratio))) == ratio else {TAG_KEY: str(ratio)}
        if atom.startswith("0x"):  # Clojure prints the identity of an object in this way.
            return int(atom, 16)
        if atom.endswith("M"):
            exact = Decimal(atom[:-1])
            rounded = _BigDecimal(atom[:-1])
            if Decimal(repr(rounded)) == exact:
                return rounded
            return {TAG_KEY: f"{exact.normalize(Context(prec=len(atom)))}M"}
        return float(atom) if "." in atom or "e" in atom or "E" in atom else int(atom.rstrip("N"))
    except (ValueError, ArithmeticError):
        is_too_long = 0 < sys.get_int_max_str_digits() < sum(map(str.isdigit, atom))
        problem = "a number with too many digits" if is_too_long else "not a number"
        raise ValueError(f"{problem}: {truncate_middle(atom, 60)!r}") from None


def _decode_escape(match: re.Match[str]) -> str:
    escape = match[1]
    if len(escape) == len("uXXXX"):
        return chr(int(escape[1:], 16))
    return _ESCAPES.get(escape, escape)


def unescape(text: str) -> str:
    """Replace the backslash escapes in an EDN string with the characters that they denote."""
    if "\\" not in text:
        return text
    try:  # JSON has the same escapes, and its decoder is several times faster.
        return _decode_json_string(f'"{text}"')
    except DecodeError:
        pass
    text = _ESCAPE.sub(_decode_escape, text)
    # This joins surrogate pairs.
    return text.encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")


def parse_char(name: str) -> str:
    """Return the character for an EDN character literal, such as `a`, `newline` or `u00e9`."""
    if len(name) == 5 and name[0] == "u":
        return _Character(chr(int(name[1:], 16)))
    return _Character(_NAMED_CHARS.get(name, name))
