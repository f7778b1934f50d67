"""Load histories from JSON Lines and JSON arrays."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from operator import attrgetter, eq
from typing import Any, NamedTuple

import msgspec
from msgspec import UNSET
from msgspec.structs import astuple, replace

from weaklink.harness.base.errors import HistoryError, SourceLocation
from weaklink.harness.base.json_errors import describe_lone_surrogate
from weaklink.harness.history.history import (
    History,
    is_large_file,
    json_decode_error,
    load_line_by_line,
    try_build_columnar,
    try_load_columnar,
)
from weaklink.harness.history.op import JSON_DECODE_ERRORS, Op
from weaklink.harness.importers.general_loader import (
    BasicOp,
    LenientOp,
    event_to_fields,
    history_from_rows,
    resolve_times,
    split_keyed_value,
)
from weaklink.harness.importers.missing_fields import EventRow

HEAD_BYTES = 65536  # How much of a file is examined to recognize its format and fields.
JSON_ARRAY_START = re.compile(rb'\s*\[\s*\{\s*"')
_LENIENT_DECODER = msgspec.json.Decoder(LenientOp)
_MEMBERS_DECODER = msgspec.json.Decoder(dict[str, msgspec.Raw])
_ARRAY_DECODER = msgspec.json.Decoder(list[msgspec.Raw])


class _StrictOp(Op, frozen=True, forbid_unknown_fields=True):
    """An `Op` that fails to decode if the entry has another field."""


class _StrictLenientOp(LenientOp, forbid_unknown_fields=True):
    """A `LenientOp` that fails to decode if the entry has another field."""


class _StrictBasicOp(BasicOp, kw_only=True, forbid_unknown_fields=True):
    """A `BasicOp` that fails to decode if the entry has another field, or lacks `value`."""

    value: Any


class LoadedJson(NamedTuple):
    """The content of a JSON file.

    Attributes:
        history: The history.
        names: Names that include those of all the file's fields that `Op` does not have.
        may_omit_values: Whether an entry may lack the field `value`.
    """

    history: History
    names: list[str]
    may_omit_values: bool


def load_json(data: bytes, source: str, split_key: bool) -> LoadedJson:
    """Load JSON Lines or a JSON array. With `split_key`, values are `[key value]` pairs.

    The narrowest type of op is tried first, because it is the fastest. A file with other fields
    usually has them in its first lines, so little work is lost.
    """
    is_array = JSON_ARRAY_START.match(data) is not None
    is_native = not is_array and _has_native_fields(data)
    if not is_array:
        for op_type in (_StrictOp,) if is_native else (_StrictBasicOp, _StrictLenientOp):
            if history := try_load_columnar(data, source, op_type, split_key=split_key):
                first_names = list(next(iter_first_records(data), ()))
                may_omit = op_type is not _StrictBasicOp and _may_omit_values(data, history)
                return LoadedJson(history, first_names, may_omit)
    history = _load_known_fields(data, source, split_key, is_array=is_array, is_native=is_native)
    names: dict[str, msgspec.Raw] = {}
    for line, text in _split_json_records(data, source):
        try:
            names |= _MEMBERS_DECODER.decode(text)
        except JSON_DECODE_ERRORS as error:
            raise json_decode_error(error, text, SourceLocation(source, line)) from None
    return LoadedJson(history, list(names), _may_omit_values(data, history))


def _may_omit_values(data: bytes, history: History) -> bool:
    return data.count(b'"value"') < len(history)


def _load_known_fields(
    data: bytes, source: str, split_key: bool, *, is_array: bool, is_native: bool
) -> History:
    op_type = Op if is_native else LenientOp
    if not is_array and (history := try_load_columnar(data, source, op_type, split_key=split_key)):
        return history
    if is_native:
        return _normalize_history(load_line_by_line(data, source), source, split_key)
    records = _split_json_records(data, source)
    if is_array and is_large_file(data):
        events = (astuple(_LENIENT_DECODER.decode(text)) for _, text in records)
        lines = [line for line, _ in records]
        with suppress(*JSON_DECODE_ERRORS):
            if history := try_build_columnar(events, source, lines, split_key=split_key):
                return history
    unterminated_line = -1 if is_array else data.count(b"\n") + 1
    rows = [
        (
            line,
            _decode_lenient_op(
                text, SourceLocation(source, line), is_truncated=line == unterminated_line
            ),
        )
        for line, text in records
    ]
    return history_from_rows(rows, source, split_key)


def iter_first_records(data: bytes) -> Iterator[dict[str, Any]]:
    """Yield the well-formed objects at the start of a file, without parsing all of an array."""
    text = data[:HEAD_BYTES].decode(errors="ignore")
    decode = json.JSONDecoder().raw_decode
    offset = 0
    with suppress(ValueError, RecursionError):
        while True:
            record, offset = decode(text, text.index("{", offset))
            yield record


def _has_native_fields(data: bytes) -> bool:
    """Return whether the first line has the fields `index`, `time`, `process` and `f`."""
    head = data[:HEAD_BYTES] if data[:HEAD_BYTES].strip() else data
    first_line = next(line for line in head.split(b"\n", 64) if line.strip())
    names = "time", "index", "process", "f"
    with suppress(*JSON_DECODE_ERRORS):
        members = _MEMBERS_DECODER.decode(first_line)
        return all(name in members for name in names)
    return all(f'"{name}"'.encode() in first_line for name in names)


def _split_json_records(data: bytes, source: str) -> list[tuple[int, bytes]]:
    """Return `(line number, JSON)` for each non-blank line, or each item of a JSON array."""
    if not JSON_ARRAY_START.match(data):
        return [
            (line_number, line)
            for line_number, line in enumerate(data.split(b"\n"), 1)
            if line.strip()
        ]
    try:
        members = [bytes(member) for member in _ARRAY_DECODER.decode(data)]
    except RecursionError as error:
        raise json_decode_error(error, data, SourceLocation(source, 1)) from None
    except JSON_DECODE_ERRORS as error:
        raise _array_decode_error(error, data, source) from None
    records = []
    line = 1
    offset = 0
    for member in members:
        start = data.index(member, offset)
        line += data.count(b"\n", offset, start)
        records.append((line, member))
        line += member.count(b"\n")
        offset = start + len(member)
    return records


def _array_decode_error(error: Exception, data: bytes, source: str) -> HistoryError:
    """Convert an error from decoding a JSON array to a HistoryError with a line number."""
    for line, text in enumerate(data.split(b"\n"), 1):
        if surrogate := describe_lone_surrogate(text):
            return HistoryError(f"{source}:{line}: {surrogate}", path=source, line=line)
    byte = re.search(r"byte (\d+)", str(error))
    line = data.count(b"\n", 0, int(byte[1]) if byte else len(data)) + 1
    message = "the file is truncated" if "truncated" in str(error) else str(error)
    return HistoryError(f"{source}:{line}: {message}", path=source, line=line)


def _decode_lenient_op(
    text: bytes, location: SourceLocation, *, is_truncated: bool
) -> dict[str, Any]:
    try:
        return event_to_fields(astuple(_LENIENT_DECODER.decode(text)))
    except JSON_DECODE_ERRORS as error:
        raise json_decode_error(error, text, location, is_truncated=is_truncated) from None


def iter_json_rows(data: bytes, source: str) -> Iterator[EventRow]:
    """Yield `(line number, fields)` for each op, including unknown fields."""
    for line_number, text in _split_json_records(data, source):
        try:
            yield line_number, msgspec.json.decode(text)
        except JSON_DECODE_ERRORS as error:
            raise json_decode_error(error, text, SourceLocation(source, line_number)) from None


def _normalize_history(history: History, source: str, split_key: bool) -> History:
    """Return a loaded history with consecutive op indices and valid times.

    If the recorded times do not define an order, the order of the lines is used. With `split_key`,
    each `[key value]` value is split into the op's key and value.
    """
    ops = history.ops
    lines = range(1, len(ops) + 1) if history.line_numbers is None else history.line_numbers
    processes = map(attrgetter("process"), ops)
    times = resolve_times(history.times, processes, lines, source)
    is_numbered = all(map(eq, map(attrgetter("index"), ops), count()))
    if times is history.times and is_numbered and not split_key:
        return history
    new_times = range(len(ops)) if times is None else times
    ops = [
        replace(op, index=i, time=time)
        for i, (op, time) in enumerate(zip(ops, new_times, strict=True))
    ]
    if split_key:
        ops = [
            split_keyed_value(op, SourceLocation(source, line_number))
            if op.key is UNSET and op.is_client
            else op
            for line_number, op in zip(lines, ops, strict=True)
        ]
    return History(
        ops, source=source, line_numbers=history.line_numbers, is_timed=times is not None
    )
