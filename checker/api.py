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
    advised,
    default_budget,
    size,
)
from weaklink.checker.linearizability.checker import Linearizable
from weaklink.checker.linearizability.initial_state import TAKE_ONE, holding, typed
from weaklink.checker.models import MODELS
from weaklink.checker.models.base import Model, as_model
from weaklink.harness.base.durations import duration
from weaklink.harness.base.errors import HistoryError, UserError, nearest
from weaklink.harness.base.plugins import own
from weaklink.harness.contracts.checker import Result
from weaklink.harness.history.history import History, check_types
from weaklink.harness.history.op import Op

SHORT = 50_000  # lines of a history that are encoded before the memory is first looked at


def check(
    history: History | list[Op] | Path | str,
    model: object,
    *,
    time_limit: str | float = DEFAULT_TIME_LIMIT / 1e9,
    memory_limit: str | float = DEFAULT_MEMORY_LIMIT,
    split: str | None = "key",
    cas_mismatch: bool = False,
    explain: bool = True,
) -> Result:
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
        limit = duration(time_limit)
    except ValueError as error:
        raise UserError(f"time_limit: {error}") from None
    try:
        memory = size(memory_limit)
    except ValueError as error:
        raise UserError(f"memory_limit: {error}") from None
    history = _history(history)
    checker = Linearizable(
        named(model, values=history.values) if isinstance(model, str) else _model(model),
        split=split,
        memory_limit=memory,
        cas_mismatch=cas_mismatch,
        foreign=True,
        explain=explain,
    )
    budget = default_budget(limit, memory, late=len(history) < SHORT)
    return advised(checker.check(history, budget), "raise time_limit", "raise memory_limit")


def _history(history: Any) -> History:
    if isinstance(history, History):
        return history
    if isinstance(history, (str, Path)):
        from weaklink.harness.store.history_loader import load

        return load(history)
    if isinstance(history, Sequence) and all(type(op) is Op for op in history):
        return _recorded(list(history))
    raise UserError(f"a history is a History, a list of Op or the path of a file, not {history!r}")


def _recorded(ops: list[Op]) -> History:
    """Ops that a program has made, as they would be read from a file: where all have one time, by
    their order."""
    for i, op in enumerate(check_types(ops, "history")):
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
    return History([replace(op, time=i) for i, op in enumerate(ops)], timed=False)


def _model(model: Any) -> Model:
    if not _missing(model):
        return _as_model(model() if isinstance(model, type) else model)
    raise UserError(
        f"a model has `initial()` and `step(state, f, value, result)`, which {model!r} has not"
    )


# Models by name: a bundled one, with an argument if it takes one, or one of your own.


def named(text: str, also: frozenset[str] = frozenset(), values: str = "json") -> Model:
    """The model that a text names.

    A name of MODELS, perhaps with an argument, as JSON or as plain text: "cas-register:0" is 0 at
    first, "stack:[1, 2]" holds these, "semaphore:3" has 3 permits. Or "module:Class" (or a function
    without parameters), for a model of one's own. `also` are other names that the caller knows.
    A first value is read as a history's `values` were. Raises UserError that says what is wrong.

    >>> type(named("register")).__name__, named("semaphore:3").initial()
    ('Register', 0)
    >>> named("register:[1]").initial(), named("register:x").initial()
    (((1,),), ('x',))
    """
    name, has_more, more = text.partition(":")
    if name in MODELS:
        model: Model = _bundled(name, more, values) if has_more else MODELS[name]()
        return model
    if not has_more:
        known = {*MODELS, *also}
        hint = nearest(text, known)
        raise UserError(f"unknown model {text!r}: {hint} (or module:Class, for one of your own)")
    return _own(text)


def _bundled(name: str, more: str, values: str) -> Any:
    argument = typed(more, values if name in TAKE_ONE and name != "kv-append" else "json")
    if name == "kv-append" and not isinstance(argument, str):  # such as digits
        argument = more
    if name not in TAKE_ONE and not signature(MODELS[name]).parameters:
        raise UserError(f"model {name!r} takes no argument, not {more!r}")
    try:
        return holding(name, argument) if name in TAKE_ONE else MODELS[name](argument)
    except (TypeError, ValueError, AttributeError) as error:
        raise UserError(f"model {name!r} does not take {more!r}: {error}") from error


def _own(text: str) -> Model:
    try:
        make = own(text)
    except UserError as error:
        raise UserError(f"model {text!r}: {error}") from error
    try:
        model = make() if callable(make) else make
    except TypeError as error:
        raise UserError(f"model {text!r} is made without arguments: {error}") from error
    if missing := _missing(model):
        raise UserError(f"model {text!r} is no model: it has no {' and no '.join(missing)}")
    return _as_model(model)


def _missing(thing: object) -> list[str]:
    """Which of the two methods of every model a class or an object lacks. `Model` has neither."""
    methods = {name: getattr(thing, name, None) for name in ("initial", "step")}
    return [
        name
        for name, method in methods.items()
        if not callable(method) or getattr(method, "__func__", method) is vars(Model)[name]
    ]


def _as_model(thing: object) -> Model:
    try:
        return as_model(thing)
    except TypeError as error:
        raise UserError(str(error)) from None
