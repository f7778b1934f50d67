"""The library entry point `weaklink.check`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.ambiguous_null import find_ambiguous_null
from weaklink.checker.base.budget import (
    DEFAULT_MEMORY_LIMIT,
    DEFAULT_TIME_LIMIT,
    default_budget,
    with_limit_hint,
)
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.linearizability.initial_state import match_initial_value
from weaklink.checker.lookup import coerce_model, resolve_model
from weaklink.harness.base.durations import parse_duration
from weaklink.harness.base.errors import HistoryError, UserError
from weaklink.harness.base.sizes import parse_size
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
        model: A model, a model class, or the name of a sequential model, such as
            "cas-register:0". The other names of `weaklink check --model`, such as "bank", select
            checkers of other properties, which this function does not accept.
        time_limit: The CPU time limit, in seconds or as a string such as "2m".
        memory_limit: The memory limit, in bytes or as a string such as "1GB".
        split: "key" checks each key independently. None treats all keys as one object.
        cas_mismatch: Whether a compare-and-set that failed without an error, or else with the only
            unrecognized error, implies that the value differed from the expected one.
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
        else coerce_model(model),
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
    result = checker.check(history, budget)
    result = find_ambiguous_null(checker, history, result, budget) or result
    return with_limit_hint(result, "raise time_limit", "raise memory_limit")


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
