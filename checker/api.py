"""`check`: one call that judges a history, or a file that holds one."""

from __future__ import annotations

from collections.abc import Sequence
from inspect import signature
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.budget import (
    DEFAULT_MEMORY_LIMIT,
    DEFAULT_TIME_LIMIT,
    default_budget,
    parse_size,
    with_limit_hint,
)
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.linearizability.initial_state import (
    MODELS_WITH_INITIAL_VALUE,
    create_model_with_initial,
    parse_user_value,
)
from weaklink.checker.models import MODELS
from weaklink.checker.models.base import Model, as_model
from weaklink.harness.base.durations import parse_duration
from weaklink.harness.base.errors import HistoryError, UserError, suggest_spelling
from weaklink.harness.base.plugins import import_object
from weaklink.harness.contracts.checker import CheckResult
from weaklink.harness.history.history import History, validate_op_types
from weaklink.harness.history.op import Op

# lines of a history that are encoded before the memory is first looked at
SHORT_HISTORY_OPS = 50_000


def check(
    history: History | list[Op] | Path | str,
    model: object,
    *,
    time_limit: str | float = DEFAULT_TIME_LIMIT / 1e9,
    memory_limit: str | float = DEFAULT_MEMORY_LIMIT,
    split: str | None = "key",
    cas_mismatch: bool = False,
    explain: bool = True,
) -> CheckResult:
    """Whether a history is linearizable for a model.

    `history` may be ops, or the path of a file or run folder; `model` a model, a class of one, or a
    name as `weaklink check --model` takes it (checker/api.py). `time_limit` is in seconds of
    processor time or a text like "2m", `memory_limit` in bytes or a text like "1GB"; beyond them
    the verdict is unknown. `split="key"` judges every key by itself, None all as one object.
    `cas_mismatch=True` says that a compare-and-set without a reason for its failure met another
    value. `explain=False` leaves out why an invalid history is invalid, which may take longer than
    the verdict. Raises HistoryError for a file that cannot be read, UserError for an argument that
    means nothing.
    """
    if split not in ("key", None):
        raise UserError(f"split is 'key' or None, not {split!r}")
    try:
        time_limit_ns = parse_duration(time_limit)
    except ValueError as error:
        raise UserError(f"time_limit: {error}") from None
    try:
        memory_limit_bytes = parse_size(memory_limit)
    except ValueError as error:
        raise UserError(f"memory_limit: {error}") from None
    history = _coerce_history(history)
    checker = LinearizabilityChecker(
        resolve_model(model, value_format=history.value_format)
        if isinstance(model, str)
        else _coerce_model(model),
        split=split,
        memory_limit=memory_limit_bytes,
        cas_mismatch=cas_mismatch,
        imported=True,
        explain=explain,
    )
    budget = default_budget(
        time_limit_ns, memory_limit_bytes, lazy_baseline=len(history) < SHORT_HISTORY_OPS
    )
    return with_limit_hint(checker.check(history, budget), "raise time_limit", "raise memory_limit")


def _coerce_history(history: Any) -> History:
    if isinstance(history, History):
        return history
    if isinstance(history, (str, Path)):
        from weaklink.harness.store.history_loader import load

        return load(history)
    if isinstance(history, Sequence) and all(type(op) is Op for op in history):
        return _history_from_ops(list(history))
    raise UserError(f"a history is a History, a list of Op or the path of a file, not {history!r}")


def _history_from_ops(ops: list[Op]) -> History:
    """Ops that a program has made, as they would be read from a file: where all have one time, by
    their order."""
    for i, op in enumerate(validate_op_types(ops, "history")):
        if type(op.time) is not int:
            raise HistoryError(
                f"history:{i + 1}: time is {op.time!r}; it must be whole ns", line=i + 1
            )
        for value in (op.value, op.key, op.observed):
            if type(value).__module__ == "numpy":
                raise HistoryError(
                    f"history:{i + 1}: {value!r} is NumPy's; use its .item()", line=i + 1
                )
    if len(ops) < 3 or len({op.time for op in ops}) > 1:
        return History(ops)
    return History([replace(op, time=i) for i, op in enumerate(ops)], is_timed=False)


def _coerce_model(model: Any) -> Model:
    if not _find_missing_methods(model):
        return _adapt_model(model() if isinstance(model, type) else model)
    raise UserError(
        f"a model has `initial()` and `step(state, f, value, result)`, which {model!r} has not"
    )


# Models by name: a bundled one, with an argument if it takes one, or one of your own.


def resolve_model(
    spec: str, other_names: frozenset[str] = frozenset(), value_format: str = "json"
) -> Model:
    """The model that a text names.

    A name of MODELS, perhaps with an argument, as JSON or as plain text: "cas-register:0" is 0 at
    first, "stack:[1, 2]" holds these, "semaphore:3" has 3 permits. Or "module:Class" (or a function
    without parameters), for a model of one's own. `other_names` are other names that the caller knows.
    A first value is read as a history's `value_format` were. Raises UserError that says what is wrong.

    >>> type(resolve_model("register")).__name__, resolve_model("semaphore:3").initial()
    ('RegisterModel', 0)
    >>> resolve_model("register:[1]").initial(), resolve_model("register:x").initial()
    (((1,),), ('x',))
    """
    name, has_argument, argument_text = spec.partition(":")
    if name in MODELS:
        model: Model = (
            _create_bundled_model(name, argument_text, value_format)
            if has_argument
            else MODELS[name]()
        )
        return model
    if not has_argument:
        known_names = {*MODELS, *other_names}
        hint = suggest_spelling(spec, known_names)
        raise UserError(f"unknown model {spec!r}: {hint} (or module:Class, for one of your own)")
    return _import_custom_model(spec)


def _create_bundled_model(name: str, argument_text: str, value_format: str) -> Any:
    argument = parse_user_value(
        argument_text,
        value_format if name in MODELS_WITH_INITIAL_VALUE and name != "kv-append" else "json",
    )
    if name == "kv-append" and not isinstance(argument, str):  # such as digits
        argument = argument_text
    if name not in MODELS_WITH_INITIAL_VALUE and not signature(MODELS[name]).parameters:
        raise UserError(f"model {name!r} takes no argument, not {argument_text!r}")
    try:
        return (
            create_model_with_initial(name, argument)
            if name in MODELS_WITH_INITIAL_VALUE
            else MODELS[name](argument)
        )
    except (TypeError, ValueError, AttributeError) as error:
        raise UserError(f"model {name!r} does not take {argument_text!r}: {error}") from error


def _import_custom_model(import_path: str) -> Model:
    try:
        factory = import_object(import_path)
    except UserError as error:
        raise UserError(f"model {import_path!r}: {error}") from error
    try:
        model = factory() if callable(factory) else factory
    except TypeError as error:
        raise UserError(f"model {import_path!r} is made without arguments: {error}") from error
    if missing := _find_missing_methods(model):
        raise UserError(f"model {import_path!r} is no model: it has no {' and no '.join(missing)}")
    return _adapt_model(model)


def _find_missing_methods(candidate: object) -> list[str]:
    """Which of the two methods of every model a class or an object lacks. `Model` has neither."""
    methods = {name: getattr(candidate, name, None) for name in ("initial", "step")}
    return [
        name
        for name, method in methods.items()
        if not callable(method) or getattr(method, "__func__", method) is vars(Model)[name]
    ]


def _adapt_model(model: object) -> Model:
    try:
        return as_model(model)
    except TypeError as error:
        raise UserError(str(error)) from None
