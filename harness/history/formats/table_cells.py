"""Parse the cells of a table as values and times.

`parse_cell` and `parse_time_ns` define the syntax. `create_cell_parser` and `parse_time_column`
have shortcuts for common spellings, and pass any other cell to them.
"""

from __future__ import annotations

import ast
import json
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from decimal import Decimal
from functools import lru_cache
from typing import Any
from warnings import catch_warnings, simplefilter

import msgspec

from weaklink.harness.history.formats.cell_kernels import convert_leaves, parse_common_times
from weaklink.harness.history.op import JSON_DECODE_ERRORS

_NULL_SPELLINGS = r",null,NULL,\N,nil,(nil),<nil>,None,undefined,nan,NaN,NaT,<NA>"
_BOOLEANS = {"True": True, "TRUE": True, "False": False, "FALSE": False}
_LITERALS = dict.fromkeys(_NULL_SPELLINGS.split(",")) | _BOOLEANS
_BOOLEAN_SPELLINGS = {"true": True, "t": True, "false": False, "f": False}
NUMERIC_TIME = re.compile(r"-?\d{1,30}(?:\.\d*)?(?:[eE][-+]?\d\d?)?")
_JSON_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?")
_FRACTION = re.compile(r"(?:(?<=:\d\d)|(?<=\d{6}))[.,](\d+)")
_LITERAL_EVAL_ERRORS = SyntaxError, ValueError, TypeError, MemoryError  # what `literal_eval` raises
_WORDS = _LITERALS | {"true": True, "false": False}
_NUMERAL_IN_TEXT = re.compile(r"(?<![\w.-])-?[0-9]++(?:\.[0-9]*+)?(?:[eE][-+]?[0-9]++)?(?![\w.-])")
_DIGITS_TO_ZERO = str.maketrans("123456789", "000000000")
# A search for a pattern that starts with one fixed character is several times faster.
_NUMERAL_MARKS = [("-", "-0"), *((mark, rf"[{mark}](?<=[0-9].)") for mark in ".eE")]
# A Python list of integers, None and simple strings, which two replacements turn into JSON.
_SIMPLE_PYTHON_LIST = re.compile(r"\[(?:[-0-9, \[\]]++|None|'[-a-z0-9_ ]*+')*+")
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

    A number beyond the range of a float stays text.
    """
    number = float(text)
    if abs(number) == float("inf"):
        return text
    if not number.is_integer() or number == 0:
        return number or 0
    exact = Decimal(text)
    return int(exact) if exact == int(exact) else int(number)


def parse_cell(cell: Any, parse_number: Callable[[str], Any] = parse_numeral) -> Any:
    """Parse a table cell as JSON or a Python literal, so that 1, 1.0 and "1" all become 1.

    Without this, a store that is given 1 and returns "1" would cause a false positive.
    `parse_number` converts the text of each number.

    >>> [parse_cell(cell) for cell in ("1", "1.0", '"1"', "007", "NULL", '["1", 2.5]')]
    [1, 1, 1, '007', None, [1, 2.5]]
    """
    if type(cell) in (int, float):
        return parse_number(repr(cell)) if _JSON_NUMBER.fullmatch(repr(cell)) else cell
    if isinstance(cell, list):
        return [parse_cell(item, parse_number) for item in cell]
    if isinstance(cell, dict):
        return {name: parse_cell(item, parse_number) for name, item in cell.items()}
    if not isinstance(cell, str):
        return cell
    if _JSON_NUMBER.fullmatch(cell):
        is_id = type(cell) is str and re.fullmatch(r"\d+[eE]\d+", cell)  # "12e3" may be a hex ID.
        return cell if is_id else parse_number(str(cell))
    if re.fullmatch(r"\{[\w,.-]*\}", cell):  # A PostgreSQL array.
        return parse_cell(re.findall(r"[^{},]+", cell), parse_number)
    with suppress(*JSON_DECODE_ERRORS):
        msgspec.json.decode(cell)  # This rejects what only Python's decoder accepts, such as NaN.
        return parse_cell(json.loads(cell, parse_float=Numeral), parse_number)
    if cell[:1] in ("[", "("):  # A Python list or tuple.
        with suppress(*JSON_DECODE_ERRORS, *_LITERAL_EVAL_ERRORS), catch_warnings():
            simplefilter("ignore")
            items = msgspec.json.decode(msgspec.json.encode(ast.literal_eval(cell)))
            return parse_cell(items, parse_number)
    return _LITERALS.get(cell, cell)


def create_cell_parser(labels: Collection[str] = ()) -> Callable[[Any], Any]:
    """Return a faster `parse_cell` for strings. The numerals in `labels` stay text.

    The parser may return the same list or map for equal cells.
    """

    def parse_number(text: str) -> Any:
        return text if text in labels else parse_numeral(text)

    def parse_nested_number(text: str) -> Any:
        if isinstance(number := parse_number(text), str):
            raise ValueError  # `convert_leaves` would parse it again.
        return number

    decode = msgspec.json.Decoder(float_hook=parse_nested_number).decode

    @lru_cache(_CACHE_SIZE)
    def parse(cell: Any) -> Any:
        if type(cell) is not str or not cell or cell[-1].isspace() or cell in labels:
            return parse_cell(cell, parse_number)
        first = cell[0]
        if "1" <= first <= "9" and cell.isdigit() and cell.isascii() and len(cell) < 100:
            return int(cell)
        if first.isalpha() or (first.isdigit() and not _JSON_NUMBER.fullmatch(cell)):
            return _WORDS.get(cell, cell)
        if first in '["' or cell.startswith('{"'):
            text = cell
            if ("'" in cell or "None" in cell) and _SIMPLE_PYTHON_LIST.fullmatch(cell):
                text = cell.replace("'", '"').replace("None", "null")
            try:
                return convert_leaves(decode(text), parse)
            except (*JSON_DECODE_ERRORS, ValueError):
                return parse_cell(cell, parse_number)
        return (
            parse_number(cell)
            if "." in cell and _JSON_NUMBER.fullmatch(cell)
            else parse_cell(cell, parse_number)
        )

    return parse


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
