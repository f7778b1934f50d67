"""A run in which nothing works ends early; faults, elections and refusals are no reason."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.history.op import NEMESIS, Op, fail, info, invoke, ok
from weaklink.harness.runner.health_check import DeadEnd

ODD = ["odd-answer", "there is no 'value' in the answer to GET /kv/3: '{}'"]


def failed(count: int, error: Any, f: str = "read") -> list[Op]:
    return [fail(invoke(f, process=1), error) for _ in range(count)]


def worked(value: Any, f: str = "read") -> Op:
    return ok(invoke(f, process=1), value)


def fault(f: str) -> list[Op]:
    asked = invoke(f, process=NEMESIS)
    return [asked, info(asked, None)]


def look(ops: list[Op], seconds: int) -> None:
    DeadEnd().look(ops, seconds * SECOND)


def test_answers_that_nobody_can_read_end_a_run_soon_and_one_of_them_is_shown() -> None:
    ops = [worked(None), *failed(30, ODD), *failed(2, "timeout")]
    look(ops, 4)
    with pytest.raises(InfrastructureError) as ended:
        look(ops, 6)
    assert str(ended.value) == f"no 'read' has ever worked; 30 of 32 failed like this: {ODD[1]}"


def test_a_system_without_a_leader_is_given_time() -> None:
    ops = failed(300, ["status-503", "no leader"])
    look(ops, 9)
    with pytest.raises(
        InfrastructureError, match="all 300 failed like this: status-503: no leader"
    ):
        look(ops, 11)


@pytest.mark.parametrize(
    "ops",
    [
        [worked(5), *failed(100, ODD)],
        failed(100, "precondition-failed", "cas"),  # as the rules say
        failed(100, ["busy", "another has it"], "acquire"),
        failed(100, "refused", "acquire"),
        [*failed(15, "timeout"), *failed(15, "connection-lost")],  # in no one way
        failed(10, ODD),
        [*fault("kill"), *failed(100, "timeout")],
        [worked(1, "write"), *fault("kill"), *fault("start"), *failed(100, "timeout", "drain")],
    ],
)
def test_what_works_now_and_then_or_is_disturbed_goes_on(ops: list[Op]) -> None:
    look(ops, 60)


def test_after_a_fault_clients_are_given_as_long_again() -> None:
    watcher = DeadEnd()
    ops = [*fault("kill"), *failed(100, "timeout"), *fault("start")]
    watcher.look(ops, 20 * SECOND)
    ops += failed(100, "timeout")
    watcher.look(ops, 29 * SECOND)
    with pytest.raises(InfrastructureError, match="all 100 failed like this: no answer in time"):
        watcher.look(ops, 31 * SECOND)
