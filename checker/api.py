"""The library entry point `weaklink.check`."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any, cast

from msgspec.structs import replace

from weaklink.checker.base.ambiguous_null import find_ambiguous_null
from weaklink.checker.base.budget import (
    DEFAULT_MEMORY_LIMIT,
    DEFAULT_TIME_LIMIT,
    default_budget,
    with_limit_hint,
)
from weaklink.checker.base.no_success import find_no_success
from weaklink.checker.interface import Checker, CheckResult, apply_gaps
from weaklink.checker.lookup import KEYED_VALUES_MODEL, MODEL_ALIASES, STALENESS_MODEL, coerce_model
from weaklink.checker.selection import (
    CheckOptions,
    adapt_history,
    build_checker,
    build_linearizability_checker,
)
from weaklink.harness.base.durations import Nanos, parse_duration
from weaklink.harness.base.errors import HistoryError, UserError
from weaklink.harness.base.sizes import parse_size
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
    max_staleness: str | float | None = None,
    max_staleness_versions: int | None = None,
    accept_gaps: Collection[str] = (),
) -> CheckResult:
    """Check a history against a model: for linearizability, or for the property that it names.

    Linearizability is defined in Herlihy and Wing, "Linearizability: A Correctness Condition for
    Concurrent Objects" (TOPLAS 1990).

    Args:
        history: A History, a list of ops, or the path of a history file or run directory.
        model: A model, a model class, a checker, or any name that `weaklink check --model` takes.
            A name may have an argument: an initial value, as in "cas-register:0", or a consistency
            level, as in "list-append:serializable".
        time_limit: The CPU time limit, in seconds or as a string such as "2m".
        memory_limit: The memory limit, in bytes or as a string such as "1GB".
        split: "key" checks each key independently. None treats all keys as one object.
        cas_mismatch: Whether a compare-and-set that failed without an error, or else with the only
            unrecognized error, implies that the value differed from the expected one.
        explain: Whether to find a counterexample for an invalid history. This can take longer than
            reaching the verdict.
        find_linearization: Whether to add a verified linearization of each key to a valid result,
            as `data["linearization"]`.
        max_staleness: For "bounded-staleness", the longest time by which a read may lag.
        max_staleness_versions: For "bounded-staleness", the most versions by which it may lag.
        accept_gaps: The codes of the gaps that do not make the verdict unknown.

    Returns:
        The result. Its verdict is unknown if a limit was exceeded, if the model cannot interpret
            an operation, or if it would be valid although no operation succeeded.

    Raises:
        HistoryError: If the history cannot be read or is malformed.
        UserError: If an argument is invalid.
    """
    if split not in ("key", None):
        raise UserError(f"split must be 'key' or None, not {split!r}")
    try:
        memory_limit_bytes = parse_size(memory_limit)
    except ValueError as error:
        raise UserError(f"memory_limit: {error}") from None
    name = model if isinstance(model, str) else ""
    options = CheckOptions(
        MODEL_ALIASES.get(name, name),
        _parse_duration("time_limit", time_limit),
        memory_limit_bytes,
        partition_by="none" if split is None else "",
        max_staleness_versions=max_staleness_versions,
        cas_mismatch=cas_mismatch,
        show_linearization=find_linearization,
        explain=explain,
    )
    if max_staleness is not None:
        options = replace(options, max_staleness=_parse_duration("max_staleness", max_staleness))
    if name != STALENESS_MODEL and (max_staleness, max_staleness_versions) != (None, None):
        raise UserError(f"max_staleness requires the model {STALENESS_MODEL!r}")

    source = Path(history if isinstance(history, (str, Path)) else "history")
    history = _coerce_history(history, split_key=name == KEYED_VALUES_MODEL)
    checker: Checker
    if name:
        history = adapt_history(history, options, source)
        checker = build_checker(options, history)
    elif hasattr(model, "check") and not hasattr(model, "step"):
        checker = cast(Checker, model() if isinstance(model, type) else model)
    else:
        checker = build_linearizability_checker(coerce_model(model), options)
    budget = default_budget(
        options.time_limit, memory_limit_bytes, lazy_baseline=len(history) < SHORT_HISTORY_OPS
    )
    result = checker.check(history, budget)
    result = find_ambiguous_null(checker, history, result, budget) or result
    result = find_no_success(history, result) or result
    result = apply_gaps(result, accept_gaps)
    return with_limit_hint(result, "raise time_limit", "raise memory_limit")


def _parse_duration(parameter: str, value: str | float) -> Nanos:
    try:
        return parse_duration(value)
    except ValueError as error:
        raise UserError(f"{parameter}: {error}") from None


def _coerce_history(history: Any, *, split_key: bool) -> History:
    """Convert a History, a list of ops or a file path to a History, or raise UserError.

    With `split_key`, the values of a file are `[key value]` pairs.
    """
    if isinstance(history, History):
        return history
    if isinstance(history, (str, Path)):
        from weaklink.harness.results.history_loader import load

        return load(history, split_key=split_key)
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
