"""Operations that succeeded before the faults must succeed again after them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tests.support.builders.histories import build_history, fault_op
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.availability import AvailabilityChecker
from weaklink.checker.run.recovery import ClientPlacement
from weaklink.harness.contracts.checker import CheckResult, Verdict

NODES = ("n1", "n2", "n3")
KILL_MS, RESTART_MS, END_MS = 3000, 4000, 15_000  # n2 is killed, n2 restarts, the run ends.
CAUSE_SUFFIX = "though the last fault ended at 4 s"
Responder = Callable[[int, str, str], Any]  # Maps (time, node, f) to an error, or None for ok.


def check_availability(
    respond: Responder, *extra_rows: list[Any], end: int = END_MS, step: int = 100, leader: str = ""
) -> CheckResult:
    """Return the checker's result for a run in which each node's client cycles through ops."""
    rows: list[list[Any]] = [
        fault_op(KILL_MS - 1, "kill", fault="kill", state="installed", targets=["n2"]),
        fault_op(RESTART_MS - 1, "start", fault="kill", state="healed"),
        *extra_rows,
    ]
    for process, node in enumerate(NODES):
        for turn, at in enumerate(range(0, end, step)):
            f = ("read", "write", "cas", "take")[turn % 4]
            error = (
                "unavailable"
                if node == "n2" and KILL_MS <= at < RESTART_MS
                else respond(at, node, f)
            )
            op_type = "ok" if error is None else "info" if error == "timeout" else "fail"
            fields = {"node": leader or node} if error is None else {"error": error}
            rows.append([(at, process, "invoke", f, 1), (at + 9, process, op_type, f, 1, fields)])
    return AvailabilityChecker(placement=ClientPlacement(NODES, 3)).check(
        build_history(*rows), UnlimitedBudget()
    )


def availability_cause(respond: Responder, *extra_rows: list[Any], leader: str = "") -> str | None:
    return check_availability(respond, *extra_rows, leader=leader).message


def test_recovered_system_is_available() -> None:
    assert availability_cause(lambda at, node, f: None) is None


@pytest.mark.parametrize("error", ["timeout", ["status-403", "read only"]])
def test_permanently_failing_writes_are_reported(error: Any) -> None:
    message = availability_cause(
        lambda at, node, f: error if f == "write" and at > KILL_MS else None
    )
    assert message == f"no write succeeded after 2.909 s, {CAUSE_SUFFIX}"


@pytest.mark.parametrize("leader", ["", "n1"])  # The node that clients are redirected to.
def test_permanently_unresponsive_node_is_reported(leader: str) -> None:
    def n2_times_out(at: int, node: str, f: str) -> Any:
        return "timeout" if node == "n2" and at > KILL_MS else None

    message = availability_cause(n2_times_out, leader=leader)
    assert message == f"clients at n2 got no response after 2.909 s, {CAUSE_SUFFIX}"


def test_node_is_not_blamed_for_unsent_requests() -> None:
    def n2_never_sends(at: int, node: str, f: str) -> Any:
        return ["not-sent", "it does not hold the lock"] if node == "n2" and at > KILL_MS else None

    assert availability_cause(n2_never_sends) is None


def test_node_that_rejects_writes_after_restart_is_reported() -> None:
    def read_only(at: int, node: str, f: str) -> Any:
        return ["status-403"] if (node, f) == ("n2", "write") and at > KILL_MS else None

    assert (
        availability_cause(read_only)
        == f"clients at n2 got no successful write after 2.909 s, {CAUSE_SUFFIX}"
    )


def test_former_leader_need_not_serve() -> None:
    """If only the leader serves, one node serves at a time, even after an early leader change."""

    def leader_at(at: int) -> str:
        return "n1" if at < 1000 else "n2" if at < KILL_MS else "n3"

    assert (
        availability_cause(lambda at, node, f: None if node == leader_at(at) else ["status-421"])
        is None
    )
    writes = [
        availability_cause(lambda at, node, f: (f == "write" and node != leader_at(at)) or None)
    ]
    assert writes == [None]


def test_expected_rejections_count_as_responses() -> None:
    mismatch = ["status-409", "it is another value"]
    assert (
        availability_cause(lambda at, node, f: mismatch if f == "cas" and at > KILL_MS else None)
        is None
    )
    held = "timeout"
    assert (
        availability_cause(lambda at, node, f: held if f == "take" and at > KILL_MS else None)
        is None
    )
    already_present = ["present"]
    assert (
        availability_cause(
            lambda at, node, f: already_present if f == "write" and at > KILL_MS else None
        )
        is None
    )


def test_node_is_not_blamed_with_too_little_time_or_traffic() -> None:
    def n2_times_out(at: int, node: str, f: str) -> Any:
        return "timeout" if node == "n2" and at > KILL_MS else None

    assert check_availability(n2_times_out, end=9000).verdict == Verdict.UNKNOWN
    assert check_availability(n2_times_out, step=1400).verdict != Verdict.INVALID
    again = fault_op(9999, "kill", fault="kill", state="installed", targets=["n1"])
    restart = fault_op(11_000, "start", fault="kill", state="healed")
    assert check_availability(n2_times_out, again, restart).verdict == Verdict.UNKNOWN


def test_pause_of_a_node_that_was_then_killed_does_not_disable_the_check() -> None:
    pause = fault_op(2500, "pause", fault="pause", state="installed", targets=["n2"])
    resume = fault_op(3500, "resume", fault="pause", state="skipped")
    result = check_availability(
        lambda at, node, f: "timeout" if at > KILL_MS else None, pause, resume
    )
    assert [finding.code for finding in result.findings] == ["service-stopped"]


def test_removed_member_need_not_respond() -> None:
    removal = fault_op(
        500, "shrink", fault="membership", state="installed", evidence={"removed": 1}
    )
    healed = fault_op(600, "grow", fault="membership", state="healed")
    assert (
        availability_cause(
            lambda at, node, f: (node == "n2" and at > KILL_MS) or None, removal, healed
        )
        is None
    )


def check_orders(respond: Callable[[int], Any]) -> CheckResult:
    """Return the checker's result for a custom operation whose error at a time is `respond`."""
    rows: list[list[Any]] = [
        fault_op(KILL_MS - 1, "kill", fault="kill", state="installed", targets=["n2"]),
        fault_op(RESTART_MS - 1, "start", fault="kill", state="healed"),
    ]
    for at in range(50, END_MS, 100):
        error, value = respond(at), {"id": at}
        outcome = ("fail", "order", value, {"error": error}) if error else ("ok", "order", value)
        rows.append([(at, 0, "invoke", "order", value), (at + 9, 0, *outcome)])
    return AvailabilityChecker().check(build_history(*rows), UnlimitedBudget())


@pytest.mark.parametrize("error", ["status-400", "status-409", "no-rows"])
def test_rejections_that_begin_with_a_fault_are_not_a_recovery(error: Any) -> None:
    result = check_orders(lambda at: at > KILL_MS and error)
    assert result.verdict == Verdict.UNKNOWN and result.has_code("recovery-not-observed")


@pytest.mark.parametrize(
    "respond",
    [
        pytest.param(lambda at: at > KILL_MS and "refused", id="declared"),
        pytest.param(lambda at: at > 2000 and "status-400", id="sold out before the fault"),
        pytest.param(lambda at: at > 3500 and "status-409", id="sold out during the fault"),
        pytest.param(lambda at: (at > KILL_MS or at == 950) and "status-409", id="seen before"),
    ],
)
def test_normal_rejections_pass_without_a_recovery_time(respond: Callable[[int], Any]) -> None:
    result = check_orders(respond)
    assert result.verdict == Verdict.VALID
    assert "warning" in result.data and "recovery_ns" not in result.data


@pytest.mark.parametrize(
    ("error", "verdict"),
    [("invalid-statement", "invalid"), ("not-leader", "invalid"), ("constraint-violated", "valid")],
)
def test_only_business_errors_of_sql_are_served(error: str, verdict: str) -> None:
    assert check_orders(lambda at: at > 5000 and [error, "message"]).verdict == verdict
