"""What `check` is given that means nothing, and numbers and ids that are none: said so."""

from __future__ import annotations

import math
from typing import Any

import numpy as np
import pytest

from tests.support.builders.histories import merged, ok
from weaklink import Counter, History, Kv, Register, UniqueIds, check
from weaklink.harness.base.errors import HistoryError, UserError
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.history.op import Op


def written() -> History:
    return merged(ok(0, 1, 0, "write", 1), ok(2, 3, 0, "read", 1))


def answered(start: float, end: float, process: int, f: str, value: Any, answer: Any) -> list[Any]:
    asked, (time, *_, fields) = ok(start, end, process, f, value)
    return [asked, (time, process, "ok", f, answer, fields)]


@pytest.mark.parametrize("limit", ["1GB", "500 mb", 1 << 30, 2e9])
def test_memory_is_a_number_of_bytes_or_a_size(limit: Any) -> None:
    assert check(written(), Register(), memory_limit=limit).verdict == Verdict.VALID


@pytest.mark.parametrize("limit", ["1 parsec", 0, -1, None, True, math.nan, math.inf])
def test_memory_that_is_no_size_is_said_to_be_none(limit: Any) -> None:
    with pytest.raises(UserError, match="memory_limit: expected a size such as 1GB, got "):
        check(written(), Register(), memory_limit=limit)


@pytest.mark.parametrize("limit", ["1 parsec", -1, None, True, math.nan])
def test_time_that_is_no_duration_is_said_to_be_none(limit: Any) -> None:
    with pytest.raises(UserError, match="time_limit: not a duration: "):
        check(written(), Register(), time_limit=limit)


@pytest.mark.parametrize("model", [object(), object, 3, None, [1], History])
def test_what_is_no_model_is_said_to_be_none(model: Any) -> None:
    with pytest.raises(UserError, match=r"a model has `initial\(\)` and `step\("):
        check(written(), model)


@pytest.mark.parametrize("history", [None, 3, [1], object()])
def test_what_is_no_history_is_said_to_be_none(history: Any) -> None:
    with pytest.raises(UserError, match="a history is a History, a list of Op or the path of a"):
        check(history, Register())


@pytest.mark.parametrize("answer", [None, math.nan])
def test_an_answer_that_is_no_id_means_nothing(answer: Any) -> None:
    rows = [answered(2 * i, 2 * i + 1, i, "generate", None, answer) for i in range(2)]
    result = check(merged(*rows), UniqueIds())
    assert result.verdict == Verdict.UNKNOWN
    assert result.cause == f"operation 0: a generate is answered an id, not {answer!r}"


@pytest.mark.parametrize("model", [Counter, Kv])
@pytest.mark.parametrize("amount", [math.nan, math.inf, "a", None, True])
def test_an_amount_that_is_no_number_means_nothing(model: Any, amount: Any) -> None:
    rows = answered(0, 1, 0, "increment", amount, None), ok(2, 3, 0, "read", 3)
    result = check(merged(*rows), model())
    assert result.verdict == Verdict.UNKNOWN
    assert result.cause == f"operation 0: an increment takes a number, not {amount!r}"


def test_a_counter_that_is_answered_nan_means_nothing() -> None:
    result = check(merged(ok(0, 1, 0, "read", math.nan)), Counter())
    assert result.cause == "operation 0: read is answered a number, not nan"


@pytest.mark.parametrize("model", [Counter, Kv])
@pytest.mark.parametrize("sign", [1, -1])
def test_what_is_too_large_for_floating_point_is_infinite_there(model: Any, sign: int) -> None:
    huge = sign * 10**400
    rows = [
        answered(0, 1, 0, "increment", huge, huge),
        answered(2, 3, 0, "increment", 1.5, sign * math.inf),
        answered(4, 5, 0, "increment", -huge, None),
        ok(6, 7, 0, "read", sign * math.inf),
    ]
    assert check(merged(*rows), model()).verdict == Verdict.VALID
    rows[-1] = ok(6, 7, 0, "read", 1.5)
    assert check(merged(*rows), model()).verdict == "invalid"


def reads(process: object, value: object, time: object = 0) -> list[Op]:
    """Somebody writes 1, and then somebody reads this; all at one time."""
    lines = [
        ("invoke", "write", 1),
        ("ok", "write", 1),
        ("invoke", "read", None),
        ("ok", "read", value),
    ]
    return [Op(i, time, process, *line) for i, line in enumerate(lines)]  # type: ignore[arg-type]


def test_ops_of_one_time_are_judged_by_their_order() -> None:
    assert check(reads(0, 1), "register").verdict == "valid"
    assert check(reads(0, None), "register").verdict == "invalid"


def test_ops_that_nobody_could_judge_are_refused() -> None:
    with pytest.raises(HistoryError, match="process is 'client-a'; it must be a number"):
        check(reads("client-a", 99), "register")
    with pytest.raises(HistoryError, match="history:1: time is None; it must be whole ns"):
        check(reads(0, 1, time=None), "register")
    with pytest.raises(HistoryError, match=r"history:4: np\.int64\(1\) is NumPy's"):
        check(reads(0, np.int64(1)), "register")
