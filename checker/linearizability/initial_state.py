"""Support for objects that start with an initial value."""

from __future__ import annotations

import json
from collections.abc import Hashable, Iterator, Sequence
from typing import Any

from msgspec import UNSET

from weaklink.checker.interface import CheckBudget, Verdict
from weaklink.checker.models import MODELS
from weaklink.checker.models.base import (
    MODEL_MEMBERS,
    READ_OPS,
    UNKNOWN,
    Model,
    ModelWrapper,
    find_invalid_op,
)
from weaklink.checker.models.kv import STRING_MODEL_NAMES
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK, Op
from weaklink.harness.history.values import freeze, value_key, values_equal

# These models take the initial value as an argument. The others are filled by an operation.
REGISTER_MODELS = (
    "register",
    "cas-register",
    "versioned-register",
    "multi-register",
    "kv",
    "multi-kv",
)
SCALAR_INIT_OPS = {"counter": "increment", **dict.fromkeys(STRING_MODEL_NAMES, "put")}
COLLECTION_INIT_OPS = {
    "append-list": "append",
    "set": "add",
    "fifo-queue": "enqueue",
    "stack": "push",
    "priority-queue": "insert",
}
MODELS_WITH_INITIAL_VALUE = (*REGISTER_MODELS, *SCALAR_INIT_OPS, *COLLECTION_INIT_OPS)
MULTI_KEY_MODELS = ("multi-register", "multi-kv")  # These also accept a map from keys to values.

_STATE_REVEALING_OPS = READ_OPS | {"dequeue", "pop", "extract-min", "write", "put", "cas", "delete"}


class PrefilledModel(ModelWrapper):
    """A scalar or collection model that initially holds `value`.

    It is checked and explained like a custom model, because the monitors and headlines assume that
    the object starts empty.

    Raises:
        ValueError: If the model cannot hold `value`.
    """

    def __init__(self, model: Model, value: Any) -> None:
        name = model.name
        value = freeze(value)
        if name in COLLECTION_INIT_OPS and type(value) is not tuple:
            raise ValueError("expected a list, such as [1, 2]")
        if name in SCALAR_INIT_OPS:
            init_ops = [(SCALAR_INIT_OPS[name], value)]
        else:
            init_ops = [(COLLECTION_INIT_OPS[name], element) for element in value]
        if problem := find_invalid_op(model, [(f, argument, UNKNOWN) for f, argument in init_ops]):
            _, reason = problem
            raise ValueError(reason)
        super().__init__(model, set(MODEL_MEMBERS) - {"specialize"})
        self._initial_state: Hashable = model.initial()
        for f, argument in init_ops:
            self._initial_state = model.step(self._initial_state, f, argument, UNKNOWN)

    def initial(self) -> Hashable:
        """Return the state that holds the initial value given to the constructor."""
        return self._initial_state


def parse_user_value(text: str, value_format: str = "json") -> Any:
    """Parse a value that the user typed, in the same way as the values of a history.

    Using the history's `value_format` ensures that equal text gives equal values. Input that is not
    valid JSON is returned as a string.

    >>> parse_user_value("1.0"), parse_user_value("1.0", "cells")
    (1.0, 1)
    >>> parse_user_value("1.0", "text"), parse_user_value("a")
    ('1.0', 'a')
    """
    if value_format == "cells":
        from weaklink.harness.importers.table_cells import CellParser, TableDialect

        return CellParser(TableDialect()).parse(text)
    parse_number = str if value_format == "text" else None
    try:
        value = json.loads(text, parse_int=parse_number, parse_float=parse_number)
    except ValueError:
        return text
    return text if parse_number and isinstance(value, bool) else value


def match_number_types(text: str, history: History) -> str:
    """Rewrite the numbers in an initial value, such as 0.0, as the history spells them.

    In JSON and EDN histories, 0 and 0.0 are different values. A user who types one of them means
    the other if only the other occurs.
    """
    value = parse_user_value(text)
    missing = {(type(number), number) for number in _iter_numbers(value)}
    if history.value_format != "json" or not missing:
        return text
    if history.columns is not None and all(type_ is int for type_, _ in missing):
        if float not in map(type, _iter_numbers(history.columns.objects)):
            return text

    replacements = {}
    for number in (number for op in history for number in _iter_numbers(op.value)):
        missing.discard((type(number), number))
        if not missing:
            return text
        other_type = int if type(number) is float else float
        if (other_type, number) in missing:
            replacements[other_type, number] = number

    def respell(item: Any) -> Any:
        if isinstance(item, dict):
            return {key: respell(member) for key, member in item.items()}
        if isinstance(item, list):
            return [respell(member) for member in item]
        return replacements.get((type(item), item), item) if (type(item), item) in missing else item

    return json.dumps(respell(value))


def match_initial_value(model_spec: str, history: History) -> str:
    """Apply `match_number_types` to the initial value in a spec such as "register:0.0"."""
    name, _, text = model_spec.partition(":")
    if not text or name not in MODELS_WITH_INITIAL_VALUE or name in STRING_MODEL_NAMES:
        return model_spec
    return f"{name}:{match_number_types(text, history)}"


def _iter_numbers(value: Any) -> Iterator[int | float]:
    pending = [value]
    while pending:
        item = pending.pop()
        if type(item) in (int, float):
            yield item
        elif isinstance(item, (dict, list, tuple, frozenset)):
            pending += item.values() if isinstance(item, dict) else item


def create_model_with_initial(name: str, value: Any) -> Any:
    """Create the bundled model `name` with an initial value, or raise ValueError."""
    return MODELS[name](value) if name in REGISTER_MODELS else PrefilledModel(MODELS[name](), value)


def initial_value_hints(
    history: History, model_spec: str, anomalies: Sequence[Anomaly], budget: CheckBudget
) -> list[str]:
    """Return a hint to set an initial value if one would explain the first anomaly, else [].

    `model_spec` is the `--model` argument, such as "register" or "register:0". Testing a guessed
    value rechecks part of the history, within `budget`.
    """
    name, _, argument = model_spec.partition(":")
    culprit = anomalies[0].proof.culprit if anomalies else None
    if (
        name not in MODELS_WITH_INITIAL_VALUE
        or culprit is None
        or not 0 <= culprit < len(history.ops)
    ):
        return []
    op = history.ops[culprit]
    end = history.partner[culprit]
    if argument:
        is_by_key = (
            name in REGISTER_MODELS and name not in MULTI_KEY_MODELS and f'"{op.key}":' in argument
        )
        if is_by_key:
            return ["to give each key a different initial value, use --model multi-kv"]
        return []
    if end < 0 or history.ops[end].type != OK:
        return []

    shown_keys = {value_key(history.ops[index].key) for index in anomalies[0].proof.ops}
    if len(shown_keys) > 1 and name not in MULTI_KEY_MODELS:
        return []  # The value came from another key.

    earlier_ops = (history.ops[i] for i in reversed(range(culprit)))
    if any(
        earlier.type == OK
        and values_equal(earlier.key, op.key)
        and earlier.f in _STATE_REVEALING_OPS
        for earlier in earlier_ops
    ):
        return []  # This avoids checking a long history again.

    from weaklink.checker.linearizability.checker import LinearizabilityChecker

    prefix = History([history.ops[i] for i in range(end + 1)], is_timed=history.is_timed)
    initial = _guess_initial_value(prefix, name, op, history.ops[end].value)
    try:
        checker = LinearizabilityChecker(
            create_model_with_initial(name, initial), explain=False, imported=True
        )
    except ValueError:
        return []
    if initial is None or checker.check(prefix, budget).verdict != Verdict.VALID:
        return []
    if name in REGISTER_MODELS and name not in MULTI_KEY_MODELS:
        return [
            f"if the initial value was {formatting.format_value(initial)}, set it with "
            "--initial-value"
        ]
    return [f"if the {name} did not start empty, set its contents with --initial-value"]


def _guess_initial_value(prefix: History, model_name: str, op: Op, observed: Any) -> Any:
    """Guess the initial value of a register, counter or collection from one result.

    `observed` is the result of `op`, and `prefix` is the history up to the completion of `op`. The
    guess is the part of `observed` that the operations in `prefix` do not explain, such as set
    elements that were never added.

    Returns None if no guess is possible.
    """
    if model_name in MULTI_KEY_MODELS:
        has_key = op.key is not UNSET and op.f != "txn"
        if has_key:
            micro_ops = [(op.f, op.key, observed)]
        else:
            micro_ops = observed if op.f == "txn" else []
        reads = {
            str(key): value for f, key, value in reversed(micro_ops or ()) if f in (*READ_OPS, "r")
        }
        return observed if op.f in READ_OPS and not has_key else reads
    if op.f == "cas":
        return None if model_name == "versioned-register" else op.value[0]
    aliases = MODELS[model_name].aliases
    insert_f = COLLECTION_INIT_OPS.get(
        model_name, "append" if model_name in STRING_MODEL_NAMES else "increment"
    )
    calls = [
        call
        for call in prefix.calls
        if values_equal(call.invoke.key, op.key)
        and aliases.get(call.invoke.f, call.invoke.f) == insert_f
    ]
    if model_name in COLLECTION_INIT_OPS:
        inserted = {value_key(call.invoke.value) for call in calls}
        if op.f in READ_OPS:
            elements = observed if isinstance(observed, list) else []
        else:
            elements = [op.value if observed is True else observed]
        unexplained = [
            value for value in elements if value is not None and value_key(value) not in inserted
        ]
        return unexplained or None

    acknowledged = [
        call.invoke.value for call in calls if call.completion and call.completion.type == OK
    ]
    if model_name in STRING_MODEL_NAMES:
        return observed.removesuffix("".join(acknowledged)) if isinstance(observed, str) else None
    if (calls or model_name == "counter") and type(observed) is int:
        return observed - sum(acknowledged) if observed >= sum(acknowledged) else None
    if model_name == "versioned-register":
        return observed[0] if op.f in READ_OPS and observed else None
    return observed if op.f in READ_OPS and model_name != "counter" else None
