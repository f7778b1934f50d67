"""Operations that succeeded before the faults must succeed again after them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tests.support.builders.histories import build_history, fault_op, ok_op
from weaklink.apps.services.checkers.attempts import ClientPlacement
from weaklink.apps.services.checkers.availability import ApplicationAvailabilityChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict

NODES = ("n1", "n2", "n3")
# Node n2 is killed, n2 restarts, the run ends.
KILL_MS = 3000
RESTART_MS = 4000
END_MS = 15_000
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
            op_type = "ok"
            if error is not None:
                op_type = "info" if error == "timeout" else "fail"
            fields = {"node": leader or node} if error is None else {"error": error}
            rows.append([(at, process, "invoke", f, 1), (at + 9, process, op_type, f, 1, fields)])
    return ApplicationAvailabilityChecker(placement=ClientPlacement(NODES, 3)).check(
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
        if at < 1000:
            return "n1"
        return "n2" if at < KILL_MS else "n3"

    assert (
        availability_cause(lambda at, node, f: None if node == leader_at(at) else ["status-421"])
        is None
    )
    writes = [
        availability_cause(lambda at, node, f: (f == "write" and node != leader_at(at)) or None)
    ]
    assert writes == [None]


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


@pytest.mark.parametrize(
    ("removed", "added", "verdict"),
    [("n2", 0, "valid"), ("n3", 0, "invalid"), ("n2", 1, "invalid")],
)
def test_only_a_removed_member_need_not_respond(removed: str, added: int, verdict: str) -> None:
    common = {"fault": "membership", "targets": [removed]}
    removal = fault_op(500, "shrink", state="installed", evidence={"removed": 1}, **common)
    healed = fault_op(600, "grow", state="healed", evidence={"added": added}, **common)
    result = check_availability(
        lambda at, node, f: (node == "n2" and at > KILL_MS) or None, removal, healed
    )
    assert result.verdict == verdict and not result.gaps


@pytest.mark.parametrize(
    ("absent", "verdict"), [(["n2"], "valid"), (["n3"], "invalid"), ([], "invalid")]
)
def test_program_must_respond_once_it_has_joined_again(absent: list[str], verdict: str) -> None:
    rows: list[Any] = []
    for at, f, nodes in ((500, "shrink", ["n2"]), (600, "grow", absent)):
        report = {"fault": "membership", "state": "skipped", "absent": nodes}
        rows.append((at, "nemesis", "info", f, {"package": "membership"}))
        rows.append((at + 1, "nemesis", "info", f, report))
    result = check_availability(lambda at, node, f: (node == "n2" and at > KILL_MS) or None, rows)
    assert result.verdict == verdict


@pytest.mark.parametrize(("last_attempt", "fails"), [(5000, True), (END_MS - 500, False)])
def test_recovery_counts_from_the_last_attempt_to_add_a_node(
    last_attempt: int, fails: bool
) -> None:
    report = {"fault": "membership", "state": "healed", "absent": ["n2"]}
    rows = [
        (RESTART_MS + 100, "nemesis", "info", "grow", {"package": "membership"}),
        (last_attempt, "nemesis", "info", "grow", report),
    ]
    result = check_availability(lambda at, node, f: at > KILL_MS or None, rows)
    assert (result.verdict == "invalid") == fails


@pytest.mark.parametrize("refusal", ["not-leader", "status-503"])
@pytest.mark.parametrize(
    ("error", "verdict"), [("", "valid"), ("timeout", "invalid"), ("status-500", "invalid")]
)
def test_former_leader_must_answer_like_a_follower(refusal: str, error: str, verdict: str) -> None:
    def respond(at: int, node: str, f: str) -> Any:
        if node == ("n2" if at < KILL_MS else "n3"):
            return None
        return error if error and node == "n2" else refusal

    result = check_availability(respond)
    assert result.verdict == verdict and not result.gaps


@pytest.mark.parametrize("error", ["not-leader", "status-503"])
def test_nodes_that_served_together_may_not_start_to_refuse(error: str) -> None:
    result = check_availability(lambda at, node, f: error if node != "n1" and at > 3500 else None)
    assert result.has_code("node-stopped-serving")


@pytest.mark.parametrize("error", ["timeout", "status-500"])
def test_node_that_never_served_is_a_gap(error: str) -> None:
    result = check_availability(lambda at, node, f: error if node == "n3" else None)
    assert [gap.code for gap in result.gaps] == ["node-not-serving"]
    assert result.verdict == Verdict.VALID and "recovery_ns" not in result.data


def test_node_that_never_served_does_not_hide_one_that_stopped() -> None:
    def respond(at: int, node: str, f: str) -> Any:
        return "timeout" if node == "n3" or (node == "n2" and at > KILL_MS) else None

    assert check_availability(respond).has_code("node-stopped-serving")


def test_clients_that_fail_over_do_not_hide_a_node_from_pinned_clients() -> None:
    rows = []
    for at in range(50, END_MS, 500):
        fields = {"error": "timeout"} if at > KILL_MS else {"node": "n2"}
        completion = (at + 9, 4, "fail" if at > KILL_MS else "ok", "read", 1, fields)
        rows.append([(at, 4, "invoke", "read", None, {"node": "n2"}), completion])
    result = check_availability(lambda at, node, f: None, *rows, step=50, leader="n1")
    assert result.has_code("node-stopped-serving")


@pytest.mark.parametrize("is_healed", [False, True])
def test_run_without_requests_after_the_fault_has_a_gap(is_healed: bool) -> None:
    rows = [ok_op(0, 1, 0, "read", 1), fault_op(5, "kill", state="installed")]
    if is_healed:
        rows.append(fault_op(9, "start", state="healed"))
    checker = ApplicationAvailabilityChecker()
    gaps = checker.check(build_history(*rows), UnlimitedBudget()).gaps
    assert [gap.code for gap in gaps] == ["recovery-not-checked"]


def test_rare_requests_to_a_new_leader_are_no_outage() -> None:
    def respond(at: int, node: str, f: str) -> Any:
        if node != ("n1" if at < KILL_MS else "n3"):
            return "not-leader"
        return "not-sent" if f == "write" and KILL_MS < at < 13_000 else None

    result = check_availability(respond)
    assert result.verdict == Verdict.VALID
    assert "warning" not in result.data


def test_last_failure_of_an_operation_is_not_called_a_recovery() -> None:
    result = check_availability(lambda at, node, f: "timeout" if at == END_MS - 100 else None)
    assert "recovered" not in result.data["evidence"]
