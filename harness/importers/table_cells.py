"""Parse the cells of a table as values and times.

`CellParser.parse` and `parse_time_ns` define the syntax. `CellParser.parse_quickly` and
`parse_time_column` have shortcuts for common spellings, and pass any other cell to them.
"""

from __future__ import annotations

import ast
import json
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Context, Decimal
from functools import lru_cache
from itertools import chain
from typing import Any
from warnings import catch_warnings, simplefilter

import msgspec

from weaklink.harness.history.op import JSON_DECODE_ERRORS
from weaklink.harness.importers.cell_kernels import convert_strings, parse_common_times

_NULL_SPELLINGS = r"null,NULL,\N,nil,(nil),<nil>,None,undefined,nan,NaN,NaT,<NA>"
NULL_WORDS = frozenset(_NULL_SPELLINGS.split(","))
_BOOLEANS = {"True": True, "TRUE": True, "False": False, "FALSE": False}
_LITERALS = dict.fromkeys(["", *NULL_WORDS]) | _BOOLEANS
_BOOLEAN_SPELLINGS = {"true": True, "t": True, "false": False, "f": False}
NUMERIC_TIME = re.compile(r"-?\d{1,30}(?:\.\d*)?(?:[eE][-+]?\d\d?)?")
_JSON_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?")
_INTEGER = re.compile(r"0|-?[1-9][0-9]*")
_FRACTION = re.compile(r"(?:(?<=:\d\d)|(?<=\d{6}))[.,](\d+)")
_LITERAL_EVAL_ERRORS = SyntaxError, ValueError, TypeError, MemoryError  # what `literal_eval` raises
_WORDS = _LITERALS | {"true": True, "false": False}
_NUMERAL_IN_TEXT = re.compile(r"(?<![\w.-])-?[0-9]++(?:\.[0-9]*+)?(?:[eE][-+]?[0-9]++)?(?![\w.-])")
_DIGITS_TO_ZERO = str.maketrans("123456789", "000000000")
# A search for a pattern that starts with one fixed character is several times faster.
_NUMERAL_MARKS = [("-", "-0"), *((mark, rf"[{mark}](?<=[0-9].)") for mark in ".eE")]
# A Python list or dict that becomes JSON if its quotes and its three constants are replaced.
_SIMPLE_PYTHON_LITERAL = re.compile(
    r"(?>(?:[-0-9.,: \[\]{}]*+(?:'[^'\\NTF]*+(?>(?:(?!None|True|False)[NTF][^'\\NTF]*+)*)'"
    r"|None|True|False|\Z))*)"
)
_POSTGRESQL_ARRAY = re.compile(r"\{[\w,.-]+\}")
_INTEGER_ARRAY = re.compile(r"\{[0-9,]+\}")
_JSON_COLLECTION_START = re.compile(r"""\[|\{\s*["'][^"']*["']\s*:""")
_FLOAT_DIGITS = 15  # A float keeps apart all numbers with this many digits.
_ISO_SECONDS = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d")
_CACHE_SIZE = 512
_JOINED_CELLS = 1024


class Numeral(str):
    """A number as it is spelled in a cell."""

    __slots__ = ()


def iter_numerals(value: Any) -> Iterator[Numeral]:
    if isinstance(value, Numeral):
        yield value
    elif isinstance(value, (list, dict)):
        for item in value.values() if isinstance(value, dict) else value:
            yield from iter_numerals(item)


def parse_numeral(text: str) -> int | float | str:
    """Convert a JSON number to an exact int if it is whole, and otherwise to a float.

    A number beyond the range or the precision of a float stays text.
    """
    number = float(text)
    if number % 1 > 0 and (len(text) <= _FLOAT_DIGITS or repr(number) == text):
        return number
    if text.lstrip("-").isdigit():
        with suppress(ValueError):  # Python limits the number of digits.
            return int(text)
    if abs(number) == float("inf") or (number == 0 and text.lower().split("e")[0].strip("-0.")):
        return text
    if number == 0:
        return 0
    exact = Decimal(text).normalize(Context(prec=len(text)))
    if exact == int(exact):
        return int(exact)
    printed = Decimal(repr(number)), Decimal(f"{number:.{len(exact.as_tuple().digits) - 1}e}")
    return number if exact in printed else str(exact)


class TableDialect(msgspec.Struct):
    """What the other cells of a table imply about an ambiguous one.

    Attributes:
        bare_texts: Texts that occur as whole cells. A quoted string with such a text has the value
            of that cell, because a set that is given the cell `1` may return `["1"]`.
        has_json_maps: Whether `{}` is an empty map instead of an empty PostgreSQL array.
        quotes_strings: Whether the recorder quotes strings, so that cells have types.
        plain_texts: Cells that are strings although they look like another value, such as `None`.
        unquoted_example: Set by the parser to a string that became another type, if any did.
    """

    bare_texts: Collection[str] = ()
    has_json_maps: bool = False
    quotes_strings: bool = False
    plain_texts: Collection[str] = ()
    unquoted_example: str = ""


def infer_dialect(columns: list[list[str]], arguments: Iterable[str]) -> TableDialect:
    """Infer the dialect from the columns of values, and the cells that clients sent as values."""
    texts = (text for column in columns for text in _iter_joined(column))
    if not any('"' in text or "'" in text or "{}" in text for text in texts):
        return TableDialect()
    arguments = list(arguments)
    has_json_maps = (
        any("{}" in column for column in columns)
        and any(map(_JSON_COLLECTION_START.match, chain(*columns)))
        and not any(map(_POSTGRESQL_ARRAY.fullmatch, chain(*columns)))
    )
    parse = CellParser(TableDialect()).parse_quickly  # It returns plain text unchanged.
    if any(parse(cell) != cell for cell in arguments if cell[:1] == '"'):
        return TableDialect((), has_json_maps, quotes_strings=True)
    if any(parse(cell) != cell for cell in filter(_JSON_COLLECTION_START.match, arguments)):
        # The values have types, but a store may still return a whole document as a string.
        return TableDialect({cell for cell in arguments if cell[:1] in ("[", "{")}, has_json_maps)
    missing = {"", *NULL_WORDS.difference(arguments)}
    return TableDialect(set().union(*columns) - missing, has_json_maps)


class CellParser:
    """Parses cells as JSON, Python literals or PostgreSQL arrays, and otherwise as text.

    Args:
        dialect: Resolves ambiguous cells.
        parse_number: Converts the text of each number.

    Attributes:
        parse_quickly: A faster `parse` for strings, if `parse_number` leaves integers as they are.
            It may return the same list or map for equal cells.

    >>> parser = CellParser(TableDialect(bare_texts={"1"}))
    >>> [parser.parse(cell) for cell in ("1", "1.0", "007", "NULL", '["1", "2", "nil"]')]
    [1, 1, '007', None, [1, '2', 'nil']]
    """

    def __init__(
        self, dialect: TableDialect, parse_number: Callable[[str], Any] = parse_numeral
    ) -> None:
        self._dialect = dialect
        self._parse_number = parse_number
        self._decode = msgspec.json.Decoder(float_hook=parse_number).decode
        self._decode_python = msgspec.json.Decoder(
            float_hook=lambda text: self._convert_literal(float(text))
        ).decode
        self._unquote_quickly = lru_cache(_CACHE_SIZE)(self._unquote)
        self.parse_quickly = lru_cache(_CACHE_SIZE)(self._parse_with_shortcuts)

    def parse(self, cell: Any) -> Any:
        """Parse a cell. Raises RecursionError."""
        if not isinstance(cell, str):
            return self._convert_literal(cell)
        if cell in self._dialect.plain_texts:
            return cell
        if _JSON_NUMBER.fullmatch(cell):
            is_id = re.fullmatch(r"\d+[eE]\d+", cell)  # "12e3" may be a hex ID.
            return cell if is_id else self._parse_number(cell)
        if _POSTGRESQL_ARRAY.fullmatch(cell) or (cell == "{}" and not self._dialect.has_json_maps):
            return [self.parse(item) for item in cell[1:-1].split(",") if item]
        with suppress(*JSON_DECODE_ERRORS):
            self._decode(cell)  # This rejects what only Python's decoder accepts, such as NaN.
            return self._convert_literal(json.loads(cell, parse_float=Numeral))
        if cell[:1] in ("[", "(", "{"):
            with suppress(RecursionError, *_LITERAL_EVAL_ERRORS), catch_warnings():
                simplefilter("ignore")
                return self._convert_literal(ast.literal_eval(cell))
        return _LITERALS.get(cell, cell)

    def _convert_literal(self, value: Any) -> Any:
        if type(value) in (int, float, Numeral):
            return self._parse_number(str(value)) if _JSON_NUMBER.fullmatch(str(value)) else value
        if isinstance(value, str):
            value.encode()  # This rejects an unpaired surrogate, which cannot be printed.
            return self._unquote(value) if value in self._dialect.bare_texts else value
        if isinstance(value, (list, tuple)):
            return [self._convert_literal(item) for item in value]
        if isinstance(value, dict):
            return {name: self._convert_literal(item) for name, item in value.items()}
        if value is None or isinstance(value, bool):
            return value
        raise TypeError(f"a cell cannot contain {type(value).__name__}")

    def _parse_word(self, word: str) -> Any:
        return word if word in self._dialect.plain_texts else _WORDS.get(word, word)

    def _unquote(self, text: str) -> Any:
        value = self._parse_word(text) if _is_word(text) else self.parse(text)
        if not isinstance(value, str):
            self._dialect.unquoted_example = text
        return value

    def _parse_with_shortcuts(self, cell: str) -> Any:
        first = cell[:1]
        text = cell
        decode = self._decode
        if first not in ("[", "{", '"') or cell == "{}":
            if "." in cell and _JSON_NUMBER.fullmatch(cell):
                return self._parse_number(cell)
            return self._parse_word(cell) if _is_word(cell) else self.parse(cell)
        if '"' not in cell:
            if "'" in cell or (first == "[" and "e" in cell):  # Each constant ends with an "e".
                if _SIMPLE_PYTHON_LITERAL.fullmatch(cell):
                    text = cell.replace("'", '"').replace("None", "null")
                    text = text.replace("True", "true").replace("False", "false")
                    decode = self._decode_python
            elif _INTEGER_ARRAY.fullmatch(cell):
                text = f"[{cell[1:-1]}]"
            elif _POSTGRESQL_ARRAY.fullmatch(cell):
                return [self.parse_quickly(item) for item in cell[1:-1].split(",") if item]
        try:
            value = decode(text)
            return convert_strings(value, self._dialect.bare_texts, self._unquote_quickly)
        except JSON_DECODE_ERRORS:
            return self.parse(cell)


def _is_word(text: str) -> bool:
    """Return True only for a cell that is plain text or one of the _WORDS."""
    first = text[:1]
    is_text = first.isalpha() or (first.isdigit() and not _JSON_NUMBER.fullmatch(text))
    return is_text and not text[-1].isspace()


def parse_key(text: str) -> Any:
    """Parse a key. A key is a name, so unlike in a value, `1.10` and `null` are text.

    >>> [parse_key(text) for text in ("1", "1.10", "null", '"1"', '{"a": 1}')]
    [1, '1.10', 'null', '1', {'a': 1}]
    """
    if text[0] in '[{"' or text in ("true", "false") or _INTEGER.fullmatch(text):
        with suppress(*JSON_DECODE_ERRORS):
            return msgspec.json.decode(text)
    return text


def find_respelled_numbers(cells: list[str]) -> set[float]:
    """Return the numbers that may have several spellings in `cells`, without parsing the cells.

    >>> find_respelled_numbers(["1.1", "[1.10, 2.5]", "2.5"])
    {1.1}
    """
    if not any(map(_has_non_integer_numeral, _iter_joined(cells))):
        return set()
    numerals: set[str] = set()
    for text in _iter_joined(list(set(cells))):
        numerals.update(_NUMERAL_IN_TEXT.findall(text))
    counts = Counter(map(float, numerals))
    return {number for number, count in counts.items() if count > 1}


def _has_non_integer_numeral(text: str) -> bool:
    return any(mark in text and re.search(pattern, text) for mark, pattern in _NUMERAL_MARKS)


def _iter_joined(cells: list[str]) -> Iterator[str]:
    """Yield the cells as the lines of a few texts, which are faster to search."""
    for start in range(0, len(cells), _JOINED_CELLS):
        yield "\n".join(cells[start : start + _JOINED_CELLS])


def mentions_number(cell: Any, numbers: set[float]) -> bool:
    """Return whether the text of a cell has any spelling of one of `numbers`."""
    return not numbers.isdisjoint(map(float, _NUMERAL_IN_TEXT.findall(str(cell))))


def find_shapes(cells: list[str]) -> set[str]:
    """Return the distinct cells that are not only digits, with 0 in place of each digit.

    >>> sorted(find_shapes(["1.5", "2.7", "12"]))
    ['0.0']
    """
    shapes: set[str] = set()
    for text in _iter_joined(cells):
        if (zeros := text.translate(_DIGITS_TO_ZERO)).strip("0\n"):
            shapes.update(shape for shape in set(zeros.split("\n")) if shape.strip("0"))
    return shapes


def parse_time_column(cells: list[Any], unit: int) -> list[Any]:
    """Apply `parse_time_ns` to each cell. The result is None for a cell that is not a time."""

    @lru_cache(_CACHE_SIZE)
    def parse(text: str) -> int | None:
        try:
            return parse_time_ns(text, unit)
        except (ValueError, OverflowError):
            return None

    @lru_cache(_CACHE_SIZE)
    def parse_whole(before: str, after: str) -> tuple[int, int] | None:
        if not after and before.isdecimal() and len(before) < 20:
            return int(before) * unit, unit
        time = parse(f"{before}.0{after}") if _ISO_SECONDS.fullmatch(before) else None
        return None if time is None or not after.isascii() else (time, 10**9)

    times = parse_common_times(cells, unit, parse_whole)
    if None in times:
        return [parse(str(cells[i])) if time is None else time for i, time in enumerate(times)]
    return times


def parse_time_ns(text: str, unit: int) -> int:
    """Parse a number or an ISO 8601 time into nanoseconds, without losing precision.

    A number is multiplied by `unit`, which is in nanoseconds. The default time zone is UTC.

    Raises:
        ValueError: If `text` is neither.

    >>> parse_time_ns("1790000000.000000001", 10**9)
    1790000000000000001
    >>> parse_time_ns("1970-01-01 01:00:01.5+01:00", 1)
    1500000000
    """
    if NUMERIC_TIME.fullmatch(text):
        return int(Decimal(text) * unit)
    fraction = _FRACTION.search(text)
    date = datetime.fromisoformat(_FRACTION.sub("", text).removesuffix(" UTC"))
    seconds = int(date.replace(tzinfo=date.tzinfo or UTC).timestamp())
    return seconds * 10**9 + (int(fraction[1][:9].ljust(9, "0")) if fraction else 0)


def is_empty(cell: Any) -> bool:
    return cell is None or cell == ""


def is_null(cell: Any) -> bool:
    return _LITERALS.get(str(cell), cell) is None


def parse_boolean(cell: Any) -> Any:
    return _BOOLEAN_SPELLINGS.get(str(cell).lower(), cell)
