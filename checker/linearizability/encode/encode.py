"""From a history to what a search works on: for each key, tasks whose times are event ranks.

The lines become whole numbers (harness/history/integer_encoding.py), unless they were read as such. Two
kernels sort them into keys and classes (sort.py). This file tells the kernels what the model makes
of the lines and in which order the events happened, and it says what is unfit.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

from msgspec import UNSET

from weaklink.checker.base.op_queries import MalformedHistoryError
from weaklink.checker.linearizability.encode import partition
from weaklink.checker.linearizability.encode.op_classes import (
    COL_F,
    COL_KEY,
    COL_PROCESS,
    InternedObjects,
    identify_value,
)
from weaklink.checker.linearizability.encode.operations import (
    ClientEvent,
    EncodedHistory,
    OperationTable,
    find_sequential_ties,
)
from weaklink.checker.linearizability.encode.partition import (
    TYPE_INFO,
    TYPE_INVOKE,
    OperationsByKey,
    OpSemantics,
)
from weaklink.checker.models.base import (
    PRECONDITION_FAILED,
    READ_OPS,
    UNKNOWN,
    Model,
    OpClass,
    find_invalid_op,
    freeze,
    strict_key,
)
from weaklink.checker.models.register import interpret_failed_cas
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.integer_encoding import (
    ABSENT,
    EncodedEvents,
    EventColumns,
    decode_value,
    encode_events,
)
from weaklink.harness.history.op import Op


def encode_history(
    history: History, model: Model, split: str | None, read_slack: int = 0
) -> EncodedHistory:
    """The history's operations as tasks, one list a key. Reads count as called `read_slack` ns before
    they were. Raises Unfit where an operation means nothing to the model."""
    try:
        return _encode(history, model, bool(split), read_slack)
    except RecursionError:
        raise MalformedHistoryError("a value in it is nested too deeply") from None


def encode_as_indeterminate(
    history: History, model: Model, op_ids: Iterable[int]
) -> dict[int, OpClass]:
    """What the operations invoked at these places would be to a model if they had no answers.
    Those that would mean nothing to it are left out."""
    op_classes = {}
    for op_id in op_ids:
        op = history.ops[op_id]
        with suppress(MalformedHistoryError):
            op_class = _resolve_op_name(model, op_id, op), freeze(op.value), UNKNOWN
            op_class = _attach_process(op.process, op_class) if model.takes_process else op_class
            op_classes[op_id] = attach_key(op.key, op_class) if model.multi_key else op_class
    return {
        op_id: op_class
        for op_id, op_class in op_classes.items()
        if not find_invalid_op(model, [op_class])
    }


def attach_key(key: Any, op_class: OpClass) -> OpClass:
    """An operation for a model that takes those of all keys: its value and result with the key."""
    f, value, result = op_class
    key = None if key is UNSET else freeze(key)
    return f, (key, value), result if result is UNKNOWN else (key, result)


def _attach_process(process: Any, op_class: OpClass) -> OpClass:
    return op_class[0], (process, op_class[1]), op_class[2]


def _encode(history: History, model: Model, is_split: bool, read_slack: int) -> EncodedHistory:
    coded = history.encoded or encode_events(history.ops, history.partner, identify_value)
    names, failure_names, semantics = _build_semantics(coded, model, is_split)
    partitioned = partition.partition_by_key(
        coded.columns, semantics, _order_events(history, coded, model, is_split, read_slack)
    )
    objects = InternedObjects(coded.objects)
    keys = [_decode_key(code, objects) for code in partitioned.key_codes]
    raw_ops = OperationsByKey(partitioned.columns, names + failure_names, objects)
    ops_by_key: Sequence[OperationTable] = raw_ops
    is_multi_key = model.multi_key and not is_split
    if failure_names or model.takes_process or is_multi_key:
        adapted = [
            ops.with_classes(_decode_classes(ops.classes, model, len(names), is_multi_key))
            for ops in ops_by_key
        ]
        keys = [key for key, key_ops in zip(keys, adapted, strict=True) if key_ops]
        ops_by_key = [key_ops for key_ops in adapted if key_ops]
    is_single_key = not is_split and not is_multi_key
    if partitioned.needs_validation or (
        is_single_key and len(set(raw_ops.classes.column(COL_KEY))) > 1
    ):
        _validate_operations(history, model, ops_by_key, is_single_key)
    strings_are_valid = not model.string_ops or set(map(type, objects)) <= {str}
    if (
        partitioned.needs_validation
        or ops_by_key is not raw_ops
        or model.overrides(Model.validate_op)
        or not strings_are_valid
    ):
        _validate_classes(model, ops_by_key)
    return EncodedHistory(tuple(keys), ops_by_key, partitioned.op_count, partitioned.ok_count)


def _decode_key(code: int, objects: InternedObjects) -> Any:
    return None if code == ABSENT else decode_value(code, ABSENT, objects)


# What lines mean to a model.


def _build_semantics(
    coded: EncodedEvents, model: Model, is_split: bool
) -> tuple[list[str], list[str], OpSemantics]:
    """The names of classes, the names after them, and what the kernel needs to know. Those after
    them are of refusals that the model must be asked about. It is not asked about a register's
    compare-and-set, since there may be millions."""
    canonical = [model.aliases.get(name, name) for name in coded.f_names]
    names = [
        f for f in dict.fromkeys(canonical) if model.operations is None or f in model.operations
    ]
    name_ids = {f: i for i, f in enumerate(names)}
    failure_names, failure_ids = [], {}
    if getattr(model.interpret_failure, "__func__", None) is interpret_failed_cas:
        names, failure_ids = [*names, "refused"], {"cas": len(names)}
    elif model.overrides(Model.interpret_failure):
        failure_names, failure_ids = names, {f: len(names) + i for f, i in name_ids.items()}
    op_info: list[int] = []
    for f in canonical:
        string_count = 0 if f not in model.string_ops else 2 if f == "cas" else 1
        op_info += name_ids.get(f, -1), failure_ids.get(f, -1), _result_mode(model, f), string_count
    error_info = [  # a refusal without a reason is a failed comparison if it says what it saw
        int(reason in model.informative_errors)
        for error in coded.errors
        for reason in (error, PRECONDITION_FAILED if error is None else error)
    ]
    flags = int(model.takes_process), int(is_split)
    return names, failure_names, OpSemantics(op_info, error_info, name_ids.get("cas", -2), *flags)


def _result_mode(model: Model, f: str) -> int:
    if f in model.ignored_result_ops:
        return partition.RESULT_IGNORED
    return (
        partition.RESULT_ANY
        if f not in model.echo_ops
        else partition.ARG_PREDICTS_RESULT
        if f in READ_OPS
        else partition.RESULT_ECHOES_ARG
    )


def _decode_classes(
    classes: Any, model: Model, first_failure_id: int, is_multi_key: bool
) -> list[OpClass | None]:
    """A key's Coded classes as the model takes them; None for a refusal that tells nothing."""
    op_classes = []
    for op_class, f, process, key in zip(
        classes, *map(classes.column, (COL_F, COL_PROCESS, COL_KEY)), strict=True
    ):
        if f >= first_failure_id:
            op_class = model.interpret_failure(*op_class)
        if op_class is not None and model.takes_process:
            op_class = _attach_process(decode_value(process, ABSENT, classes.objects), op_class)
        if op_class is not None and is_multi_key:
            op_class = attach_key(_decode_key(key, classes.objects), op_class)
        op_classes.append(op_class)
    return op_classes


# In which order events happened.


def _order_events(
    history: History, coded: EncodedEvents, model: Model, is_split: bool, read_slack: int
) -> list[int]:
    """The lines that may not stand in the order of their events, in that order. At equal times
    calls come first, then the lines that are `find_sequential_ties`, then returns. Else the file decides."""
    if not history.is_timed and not read_slack:
        return []
    times = (
        history.tied_times()
        if history.is_time_ordered and not read_slack
        else dict(enumerate(history.times))
    )
    lines = coded.columns
    tie_rank = {line: 0 if lines.type[line] == TYPE_INVOKE else 2 for line in times}
    if read_slack:
        is_read = [model.aliases.get(f, f) == "read" for f in coded.f_names]
        for line in times:
            times[line] -= read_slack * (tie_rank[line] == 0 and is_read[lines.f[line]])
    else:
        tie_rank |= dict.fromkeys(find_sequential_ties(_client_events(lines, times, is_split)), 1)
    return sorted(sorted(times, key=tie_rank.__getitem__), key=times.__getitem__)


def _client_events(
    lines: EventColumns, times: dict[int, int], is_split: bool
) -> Iterator[ClientEvent]:
    """The calls and returns of clients among the lines that have these times."""
    for line, time in times.items():
        type_ = lines.type[line]
        if type_ != TYPE_INFO:
            call = line if type_ == TYPE_INVOKE else lines.partner[line]
            yield (
                line,
                time,
                is_split and lines.key[call],
                lines.process[line],
                type_ == TYPE_INVOKE,
            )


# What is unfit. The kernel only says that something may be: 1 and 1.0 are two values to it.


def _validate_operations(
    history: History, model: Model, ops_by_key: Sequence[OperationTable], is_single_key: bool
) -> None:
    """Raises Unfit for the first operation that the model does not know or that is answered of
    another key, and where a model `is_single_key` key and the tasks are of several."""
    ops, partner = history.ops, history.partner
    op_ids = {op_id for key_ops in ops_by_key for op_id in key_ops.as_lists()[3]}
    for op_id in history.invocation_indices:
        op, completion = ops[op_id], ops[max(op_id, partner[op_id])]
        _resolve_op_name(model, op_id, op)
        if (
            op_id in op_ids
            and completion is not op
            and completion.key is not UNSET
            and completion.key != op.key
        ):
            key_text = "without a key" if op.key is UNSET else f"of key {op.key!r}"
            raise MalformedHistoryError(
                f"operation {op_id}: called {key_text}, answered of key {completion.key!r}"
            )
    count = len({strict_key(freeze(ops[op_id].key)) for op_id in op_ids}) if is_single_key else 1
    if count > 1:
        raise MalformedHistoryError(
            f"the history has {count} keys and the model is of one: split by key"
        )


def _resolve_op_name(model: Model, op_id: int, op: Op) -> str:
    """The model's name for what an operation does. Raises Unfit if it cannot take the operation."""
    f = model.aliases.get(op.f, op.f)
    if model.operations is not None and f not in model.operations:
        raise MalformedHistoryError(
            f"operation {op_id}: the model has no {op.f!r}; it knows {_format_known_ops(model)}"
        )
    if f == "cas" and not (type(op.value) in (list, tuple) and len(op.value) == 2):
        raise MalformedHistoryError(
            f"operation {op.index}: a cas takes [old, new], not {op.value!r}"
        )
    return f


def _format_known_ops(model: Model) -> str:
    """The operations that a model knows, in words: "append, read (or get)"."""
    aliases: dict[str, list[str]] = {}
    for alias, f in sorted(model.aliases.items()):
        aliases.setdefault(f, []).append(alias)
    return ", ".join(
        f"{f} (or {' or '.join(aliases[f])})" if f in aliases else f
        for f in sorted(model.operations or ())
    )


def _validate_classes(model: Model, ops_by_key: Sequence[OperationTable]) -> None:
    """Raises Unfit for an operation that means nothing: its answer is not that of what was asked,
    or the model says so."""
    for key_ops in ops_by_key:
        problem = _find_echo_mismatch(model, key_ops.classes) or find_invalid_op(
            model, key_ops.classes
        )
        if problem:
            class_id, reason = problem
            raise MalformedHistoryError(
                f"operation {key_ops[key_ops.as_lists()[2].index(class_id)].op_id}: {reason}"
            )


def _find_echo_mismatch(model: Model, op_classes: Sequence[OpClass]) -> tuple[int, str] | None:
    """The place of the first head whose answer should echo its argument and does not, and what to
    say. A read that was called with `[key, nil]`, as jepsen.independent does it, is one."""
    for class_id, (f, value, result) in enumerate(op_classes if model.echo_ops else ()):
        if (
            f not in model.echo_ops
            or result is UNKNOWN
            or (value if f in READ_OPS else result) is None
        ):
            continue
        may_have_key = f in READ_OPS and type(value) is tuple and len(value) == 2
        if (value != result and value is not result) or (may_have_key and value[1] is None):
            hint = "; if values are [key, value], split them by key (--split key)" * may_have_key
            value_text, result_text = (
                formatting.format_value(value),
                formatting.format_value(result),
            )
            return (
                class_id,
                f"{f} was called with {value_text} and answered ok with {result_text}{hint}",
            )
    return None
