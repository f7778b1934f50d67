"""`check` reports invalid arguments, and malformed numbers and IDs in histories."""

from __future__ import annotations

import math
from typing import Any

import numpy as np
import pytest

from tests.support.builders.histories import build_history, ok_op
from weaklink import CounterModel, History, KvModel, RegisterModel, UniqueIdsModel, check
from weaklink.checker.interface import Verdict
from weaklink.harness.base.errors import HistoryError, UserError
from weaklink.harness.history.op import Op


def write_read_history() -> History:
    return build_history(ok_op(0, 1, 0, "write", 1), ok_op(2, 3, 0, "read", 1))


def ok_with_result(
    start: float, end: float, process: int, f: str, value: Any, response: Any
) -> list[Any]:
    invocation, (time, *_, fields) = ok_op(start, end, process, f, value)
    return [invocation, (time, process, "ok", f, response, fields)]


@pytest.mark.parametrize("limit", ["1GB", "500 mb", 1 << 30, 2e9])
def test_memory_is_a_number_of_bytes_or_a_size(limit: Any) -> None:
    assert check(write_read_history(), RegisterModel(), memory_limit=limit).verdict == Verdict.VALID


@pytest.mark.parametrize("limit", ["1 parsec", 0, -1, None, True, math.nan, math.inf])
def test_invalid_memory_limit_is_rejected(limit: Any) -> None:
    with pytest.raises(UserError, match="memory_limit: expected a size such as 1GB, got "):
        check(write_read_history(), RegisterModel(), memory_limit=limit)


@pytest.mark.parametrize("limit", ["1 parsec", -1, None, True, math.nan])
def test_invalid_time_limit_is_rejected(limit: Any) -> None:
    with pytest.raises(UserError, match="time_limit: not a duration: "):
        check(write_read_history(), RegisterModel(), time_limit=limit)


@pytest.mark.parametrize("model", [object(), object, 3, None, [1], History])
def test_non_model_is_rejected(model: Any) -> None:
    with pytest.raises(UserError, match=r"a model must define `initial\(\)` and `step\("):
        check(write_read_history(), model)


@pytest.mark.parametrize("history", [None, 3, [1], object()])
def test_non_history_is_rejected(history: Any) -> None:
    with pytest.raises(UserError, match="history must be a History, a list of Op or a file path"):
        check(history, RegisterModel())


@pytest.mark.parametrize("response", [None, math.nan])
def test_response_that_is_not_an_id_is_unknown(response: Any) -> None:
    rows = [ok_with_result(2 * i, 2 * i + 1, i, "generate", None, response) for i in range(2)]
    result = check(build_history(*rows), UniqueIdsModel())
    assert result.verdict == Verdict.UNKNOWN
    assert result.message == f"line 1: generate must return an ID, not {response!r}"


@pytest.mark.parametrize("model", [CounterModel, KvModel])
@pytest.mark.parametrize("amount", [math.nan, math.inf, "a", None, True])
def test_non_numeric_increment_is_unknown(model: Any, amount: Any) -> None:
    rows = ok_with_result(0, 1, 0, "increment", amount, None), ok_op(2, 3, 0, "read", 3)
    result = check(build_history(*rows), model())
    assert result.verdict == Verdict.UNKNOWN
    assert result.message == f"line 1: an increment must be a number, not {amount!r}"


def test_nan_counter_read_is_unknown() -> None:
    result = check(build_history(ok_op(0, 1, 0, "read", math.nan)), CounterModel())
    assert result.message == "line 1: read must return a number, not nan"


@pytest.mark.parametrize("model", [CounterModel, KvModel])
@pytest.mark.parametrize("sign", [1, -1])
def test_float_overflow_becomes_infinity(model: Any, sign: int) -> None:
    huge = sign * 10**400
    rows = [
        ok_with_result(0, 1, 0, "increment", huge, huge),
        ok_with_result(2, 3, 0, "increment", 1.5, sign * math.inf),
        ok_with_result(4, 5, 0, "increment", -huge, None),
        ok_op(6, 7, 0, "read", sign * math.inf),
    ]
    assert check(build_history(*rows), model()).verdict == Verdict.VALID
    rows[-1] = ok_op(6, 7, 0, "read", 1.5)
    assert check(build_history(*rows), model()).verdict == "invalid"


def write_then_read(process: object, value: object, time: object = 0) -> list[Op]:
    """Build a write of 1 and then a read of `value`, with all events at the same time."""
    lines = [
        ("invoke", "write", 1),
        ("ok", "write", 1),
        ("invoke", "read", None),
        ("ok", "read", value),
    ]
    return [Op(i, time, process, *line) for i, line in enumerate(lines)]  # type: ignore[arg-type]


def test_ops_with_equal_times_are_ordered_by_index() -> None:
    assert check(write_then_read(0, 1), "register").verdict == "valid"
    assert check(write_then_read(0, None), "register").verdict == "invalid"


def test_malformed_ops_are_rejected() -> None:
    with pytest.raises(HistoryError, match="process is 'client-a'; it must be a number"):
        check(write_then_read("client-a", 99), "register")
    with pytest.raises(HistoryError, match="history:1: time is None; it must be an integer"):
        check(write_then_read(0, 1, time=None), "register")
    with pytest.raises(HistoryError, match=r"history:4: np\.int64\(1\) is a NumPy value"):
        check(write_then_read(0, np.int64(1)), "register")
