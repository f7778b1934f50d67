"""The `check` function, and the lookup of models by name."""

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
    match_initial_value,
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

# For shorter histories, the baseline memory usage is measured lazily.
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
    find_linearization: bool = False,
) -> CheckResult:
    """Check whether a history is linearizable with respect to a model.

    Linearizability is defined in Herlihy and Wing, "Linearizability: A Correctness Condition for
    Concurrent Objects" (TOPLAS 1990).

    Args:
        history: A History, a list of ops, or the path of a history file or run directory.
        model: A model, a model class, or a name that `weaklink check --model` accepts, such as
            "cas-register:0".
        time_limit: The CPU time limit, in seconds or as a string such as "2m".
        memory_limit: The memory limit, in bytes or as a string such as "1GB".
        split: "key" checks each key independently. None treats all keys as one object.
        cas_mismatch: Whether a compare-and-set that failed without a reason implies that the value
            differed from the expected one.
        explain: Whether to find a counterexample for an invalid history. This can take longer than
            reaching the verdict.
        find_linearization: Whether to add a verified linearization of each key to a valid result,
            as `data["linearization"]`.

    Returns:
        The result. Its verdict is unknown if a limit was exceeded, or if the model cannot interpret
            an operation.

    Raises:
        HistoryError: If the history cannot be read or is malformed.
        UserError: If an argument is invalid.
    """
    if split not in ("key", None):
        raise UserError(f"split must be 'key' or None, not {split!r}")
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
        resolve_model(match_initial_value(model, history), value_format=history.value_format)
        if isinstance(model, str)
        else _coerce_model(model),
        split=split,
        memory_limit=memory_limit_bytes,
        cas_mismatch=cas_mismatch,
        imported=True,
        explain=explain,
        find_linearization=find_linearization,
    )
    budget = default_budget(
        time_limit_ns, memory_limit_bytes, lazy_baseline=len(history) < SHORT_HISTORY_OPS
    )
    return with_limit_hint(checker.check(history, budget), "raise time_limit", "raise memory_limit")


def _coerce_history(history: Any) -> History:
    """Convert a History, a list of ops or a file path to a History, or raise UserError."""
    if isinstance(history, History):
        return history
    if isinstance(history, (str, Path)):
        from weaklink.harness.store.history_loader import load

        return load(history)
    if isinstance(history, Sequence) and all(type(op) is Op for op in history):
        return _history_from_ops(list(history))
    raise UserError(f"history must be a History, a list of Op or a file path, not {history!r}")


def _history_from_ops(ops: list[Op]) -> History:
    """Validate ops that a program created, and build a History from them.

    As in history files, ops that all have the same time are ordered by their position.
    """
    for i, op in enumerate(validate_op_types(ops, "history")):
        if type(op.time) is not int:
            raise HistoryError(
                f"history:{i + 1}: time is {op.time!r}; it must be an integer number of "
                "nanoseconds",
                line=i + 1,
            )
        for value in (op.value, op.key, op.observed):
            if type(value).__module__ == "numpy":
                raise HistoryError(
                    f"history:{i + 1}: {value!r} is a NumPy value; convert it with .item()",
                    line=i + 1,
                )
    if len(ops) < 3 or len({op.time for op in ops}) > 1:
        return History(ops)
    return History([replace(op, time=i) for i, op in enumerate(ops)], is_timed=False)


def _coerce_model(model: Any) -> Model:
    """Convert a user's model object or class to a Model, or raise UserError."""
    if not _find_missing_methods(model):
        return _adapt_model(model() if isinstance(model, type) else model)
    raise UserError(
        f"a model must define `initial()` and `step(state, f, value, result)`, but {model!r} does "
        "not"
    )


# Model lookup by name.


def resolve_model(
    spec: str, other_names: frozenset[str] = frozenset(), value_format: str = "json"
) -> Model:
    """Create the model that `spec` names.

    Args:
        spec: A name in MODELS with an optional argument, as JSON or a plain string.
            "cas-register:0" starts at 0, "stack:[1, 2]" starts with two elements, and "semaphore:3"
            has three permits. For a custom model, use "module:Class" or "module:function"; it is
            called without arguments.
        other_names: Other names that the caller accepts, for spelling suggestions.
        value_format: How the history's values were parsed ("json", "cells" or "text"). An initial
            value is parsed in the same way.

    Raises:
        UserError: If the model is unknown or rejects the argument.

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
        raise UserError(f"unknown model {spec!r}: {hint} (or module:Class for a custom model)")
    return _import_custom_model(spec)


def _create_bundled_model(name: str, argument_text: str, value_format: str) -> Any:
    """Create the built-in model `name` with the argument from a "name:argument" spec.

    If the argument is an initial value, it is parsed like the history's values, according to
    `value_format` ("json", "cells" or "text").
    """
    argument = parse_user_value(
        argument_text,
        value_format if name in MODELS_WITH_INITIAL_VALUE and name != "kv-append" else "json",
    )
    if name == "kv-append" and not isinstance(argument, str):  # For example, a string of digits.
        argument = argument_text
    if name not in MODELS_WITH_INITIAL_VALUE and not signature(MODELS[name]).parameters:
        raise UserError(f"model {name!r} takes no argument, but got {argument_text!r}")
    try:
        return (
            create_model_with_initial(name, argument)
            if name in MODELS_WITH_INITIAL_VALUE
            else MODELS[name](argument)
        )
    except (TypeError, ValueError, AttributeError) as error:
        raise UserError(f"model {name!r} does not accept {argument_text!r}: {error}") from error


def _import_custom_model(import_path: str) -> Model:
    """Import "module:name", call it if it is callable, and return the result as a Model."""
    try:
        factory = import_object(import_path)
    except UserError as error:
        raise UserError(f"model {import_path!r}: {error}") from error
    try:
        model = factory() if callable(factory) else factory
    except TypeError as error:
        raise UserError(
            f"model {import_path!r} must be callable without arguments: {error}"
        ) from error
    if missing := _find_missing_methods(model):
        raise UserError(
            f"{import_path!r} is not a model: it does not define {' or '.join(missing)}"
        )
    return _adapt_model(model)


def _find_missing_methods(candidate: object) -> list[str]:
    """Return which of the required model methods, `initial` and `step`, `candidate` lacks.

    The stubs that it inherits from `Model` count as missing.
    """
    methods = {name: getattr(candidate, name, None) for name in ("initial", "step")}
    return [
        name
        for name, method in methods.items()
        if not callable(method) or getattr(method, "__func__", method) is vars(Model)[name]
    ]


def _adapt_model(model: object) -> Model:
    """Wrap a user's object as a Model, raising UserError if it is not a valid model."""
    try:
        return as_model(model)
    except TypeError as error:
        raise UserError(str(error)) from None
