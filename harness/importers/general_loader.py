"""Build a history from the parsed events of any format.

The general loader, `history_from_rows`, validates each event and infers what is missing. The
events of a large file go straight into columns instead, unless they need that loader.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import HistoryError, SourceLocation, truncate_middle
from weaklink.harness.history.history import History, validate_op_types
from weaklink.harness.history.integer_encoding import encode_events, pack_columns
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OP_TYPES, Op, OpFields
from weaklink.harness.history.values import to_json_data
from weaklink.harness.importers.column_mapping import DETAIL_FIELDS
from weaklink.harness.importers.edn_values import EdnKeyword, strip_notation
from weaklink.harness.importers.missing_fields import EventRow, infer_missing_fields

_OPTIONAL_FIELDS = frozenset(
    {
        "key",
        "node",
        "session",
        "seq",
        "position",
        "observed",
        "served",
        "declared",
        "report",
        "process_name",
        "error",
    }
)


class BasicOp(Struct, kw_only=True, gc=False):
    """The first fields of a `LenientOp`. Most tools record no others."""

    index: int | None = None
    time: int | None = None
    process: int | str | None = None
    type: str
    f: str | None = None
    value: Any = None
    error: Any = UNSET
    key: Any = UNSET


class LenientOp(BasicOp, kw_only=True):
    """A third-party op, where every field but `type` may be missing. The order is that of `Op`."""

    node: Any = UNSET
    session: Any = UNSET
    seq: Any = UNSET
    position: Any = UNSET
    observed: Any = UNSET
    served: Any = UNSET
    declared: Any = UNSET
    report: Any = UNSET
    process_name: Any = UNSET


def history_from_rows(
    rows: list[EventRow], source: str, split_key: bool, *, values_include_keys: bool = False
) -> History:
    """Build a history from parsed rows, numbering the ops in order.

    `values_include_keys` means that ops with a `key` field repeat it in a `[key value]` value. With
    `split_key`, such a value is split even if the op has no `key` field. `source` is the file's
    name, for error messages.

    Raises:
        HistoryError: If there are no rows, or a row is not a valid op.
    """
    if not rows:
        raise HistoryError(f"{source}:1: the file contains no operations", path=source, line=1)
    rows, assumptions = infer_missing_fields(
        rows, lambda row: values_include_keys if "key" in row else split_key
    )
    lines = [line_number for line_number, _ in rows]
    processes = (row.get("process") for _, row in rows)
    times = resolve_times([row.get("time") for _, row in rows], processes, lines, source)
    ops = []
    for i, (line_number, row) in enumerate(rows):
        location = SourceLocation(source, line_number)
        op = op_from_fields(row, i, i if times is None else times[i], location)
        ops.append(
            normalize_op(
                op, row, location, values_include_keys=values_include_keys, split_key=split_key
            )
        )
    history = history_from_ops(ops, source, lines, is_timed=times is not None)
    history.assumptions = assumptions
    return history


def history_from_ops(ops: list[Op], source: str, lines: list[int], *, is_timed: bool) -> History:
    """Validate ops, and encode them once, because a file may be checked several times."""
    history = History(
        validate_op_types(ops, source, lines), source=source, line_numbers=lines, is_timed=is_timed
    )
    with suppress(ValueError):
        history.encoded = pack_columns(encode_events(ops, history.partner))
    return history


def event_to_fields(event: OpFields) -> dict[str, Any]:
    fields = zip(Op.__struct_fields__, event, strict=False)
    return {name: value for name, value in fields if value is not UNSET}


def extract_details(history: History, rows: Sequence[EventRow]) -> dict[int, dict[str, Any]]:
    """Collect the optional Jepsen fields, such as `link`, of each op in a history.

    `rows` are the parsed rows from which `history` was built. The result maps an op's index to its
    fields. If the file had only completions, the fields belong to those and not to the synthesized
    invocations.
    """
    details = {
        i: {name: row[name] for name in DETAIL_FIELDS if name in row}
        for i, (_, row) in zip(_locate_rows(history, rows), rows, strict=False)
    }
    return {i: fields for i, fields in details.items() if fields}


def extract_column(history: History, rows: Sequence[EventRow], name: str) -> list[Any]:
    """Return the field `name` of each op's row. A synthesized invocation has its completion's."""
    column: list[Any] = [None] * len(history)
    for i, (_, row) in zip(_locate_rows(history, rows), rows, strict=False):
        column[i] = row.get(name)
        if len(history) > len(rows) and history.partner[i] >= 0:
            column[history.partner[i]] = column[i]
    return column


def _locate_rows(history: History, rows: Sequence[EventRow]) -> Sequence[int]:
    """Return the position in `history` of the op that each row became."""
    if len(history) > len(rows):
        return [i for i, op in enumerate(history) if op.type != INVOKE]
    return range(len(rows))


def resolve_times(
    times: list[Any], processes: Iterable[Any], lines: Sequence[int], source: str
) -> list[int] | None:
    """Validate the ops' recorded times, and return them with any gaps filled in.

    A non-client op without a time gets the time of the preceding op. `times`, `processes` and
    `lines` (line numbers in the file `source`) have one entry per op.

    Returns:
        The time of each op, or None if the order in the file must be used instead. That is the case
            if no client op has a time, or if all times are equal, which would make all operations
            concurrent.

    Raises:
        HistoryError: If only some client ops have a time, or a time is not a non-negative integer.
    """
    if set(map(type, times)) != {int} or min(times) < 0:
        has_time = [type(time) is int and time >= 0 for time in times]
        clients = [i for i, process in enumerate(processes) if isinstance(process, int)]
        untimed = [i for i in clients if not has_time[i]]
        are_missing = all(times[i] is None or type(times[i]) is int for i in untimed)
        if len(untimed) == len(clients) and are_missing:
            return None
        if untimed:
            raise _invalid_time_error(times[untimed[0]], SourceLocation(source, lines[untimed[0]]))
        last_time = times[clients[0]]
        times = list(times)
        for i, is_valid in enumerate(has_time):
            if is_valid:
                last_time = times[i]
            else:
                times[i] = last_time
    return None if len(times) > 2 and times.count(times[0]) == len(times) else times


def _invalid_time_error(time: Any, location: SourceLocation) -> HistoryError:
    if time is None:
        return HistoryError.from_location(location, "this operation has no time, but others do")
    hint = ". If times are in seconds, use --columns unit=s" if type(time) is float else ""
    return HistoryError.from_location(
        location, f"time is {time!r}; it must be a non-negative integer{hint}"
    )


def op_from_fields(fields: dict[str, Any], index: int, time: int, location: SourceLocation) -> Op:
    """Validate parsed fields and build an op from them. Raises HistoryError.

    `index` and `time` become those of the op. `location` is its file and line, for error messages.
    """
    for name in ("process", "type", "f"):
        if fields.get(name) is None:
            raise HistoryError.from_location(location, f"this operation has no :{name} field")
    process = fields["process"]
    type_ = fields["type"]
    f = fields["f"]
    if not isinstance(process, (int, str)) or isinstance(process, bool):
        raise HistoryError.from_location(
            location, f"process is {process!r}; it must be a number or nemesis"
        )
    if not isinstance(type_, str) or type_ not in OP_TYPES:
        raise HistoryError.from_location(
            location, f"type is {str(type_)!r}; it must be one of {', '.join(OP_TYPES)}"
        )
    try:
        extra = {
            name: strip_notation(fields[name])
            for name in _OPTIONAL_FIELDS.intersection(fields)
            if fields[name] is not UNSET
        }
        value = strip_notation(fields.get("value"))
    except RecursionError:
        raise HistoryError.from_location(location, "nested too deeply") from None
    process = str(process) if isinstance(process, str) else process
    return Op(index, time, process, str(type_), str(f), value, **extra)


def normalize_op(
    op: Op,
    fields: dict[str, Any],
    location: SourceLocation,
    *,
    values_include_keys: bool = False,
    split_key: bool = False,
) -> Op:
    """Convert an imported client op to Weaklink's conventions.

    A keyword that explains a failure, such as `:timed-out`, is moved from `value` to `error`.

    Args:
        op: The op as it was parsed.
        fields: The row from which `op` was built.
        location: The row's file and line, for error messages.
        values_include_keys: Whether an op with a key repeats the key in a `[key value]` value. The
            repeated key is removed.
        split_key: Whether to split a `[key value]` value if the op has no key.
    """
    if not isinstance(op.process, int):
        return op
    if values_include_keys and op.key is not UNSET:
        op = replace(op, value=op.value[1])
    elif split_key and op.key is UNSET:
        op = split_keyed_value(op, location)
    if value_is_error(fields):
        op = replace(op, value=None, error=op.value)
    return op


def split_keyed_value(op: Op, location: SourceLocation) -> Op:
    """Split an op's `[key value]` value into its key and value. Raises HistoryError.

    A compare-and-set may have `[key old new]` instead of `[key [old new]]`.
    """
    if op.f == "cas" and isinstance(op.value, list) and len(op.value) == 3:
        return replace(op, key=op.value[0], value=op.value[1:])
    if not isinstance(op.value, list) or len(op.value) != 2:
        excerpt = truncate_middle(repr(to_json_data(op.value)), 80)
        raise HistoryError.from_location(location, f"the value should be [key value]: {excerpt}")
    key, value = op.value
    return replace(op, key=key, value=value)


def value_is_error(fields: dict[str, Any]) -> bool:
    """Return whether a row's value is really its error, as in `:fail :read :timed-out`."""
    is_bare_keyword = isinstance(fields.get("value"), EdnKeyword) and "error" not in fields
    return is_bare_keyword and fields.get("type") in (FAIL, INFO)
