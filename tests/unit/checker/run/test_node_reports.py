"""Checks of what nodes report: roles, forbidden log lines and assertions."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.checker.base.budget import default_budget
from weaklink.checker.interface import CheckResult
from weaklink.checker.run import node_reports
from weaklink.harness.base.durations import SECOND
from weaklink.harness.cli.commands.check import check_files, parse_check_options
from weaklink.harness.cli.summary import format_uncovered_assertions
from weaklink.harness.history.history import COLUMNAR_MIN_BYTES, History, encode_jsonl_line
from weaklink.harness.history.op import INFO, NEMESIS, Op, invoke, observation, ok
from weaklink.harness.results.outcomes import compare_with_expected, failure_signatures
from weaklink.nemesis.actions import Role
from weaklink.nemesis.runtime.actions import RoleTracker


def build_history(*ops: Op) -> History:
    """Build a history with one event per second, starting at 1 s."""
    return History([replace(op, index=i, time=(i + 1) * SECOND) for i, op in enumerate(ops)])


def check_node_reports(*ops: Op) -> dict[str, CheckResult]:
    history = build_history(*ops)
    return {
        n: c.check(history, default_budget(SECOND))
        for n, c in node_reports.add_node_report_checkers({}, history).items()
    }


def role_event(node: str, *value: Any) -> Op:
    return observation("role", list(value), node=node)


def fault_event(f: str, **evidence: int) -> Op:
    return Op(-1, -1, NEMESIS, INFO, f, {"evidence": evidence})


def assertion_event(
    kind: str, message: str, holds: bool | None, node: str = "n1", at: int = 0
) -> Op:
    return observation(
        "assertion", {"kind": kind, "message": message, "holds": holds, "at": at}, node=node
    )


def test_two_leaders_of_a_term_are_an_error_even_one_after_the_other() -> None:
    lines = (
        role_event("n1", "leader", 3),
        role_event("n1", "follower", 3),
        role_event("n3", "leader", 3),
    )
    result = check_node_reports(*lines)["single-leader"]
    assert (result.verdict, result.message) == ("invalid", "n1 and n3 both led term 3 at 3 s")
    assert result.summary == "n1 and n3 both led term 3"


@pytest.mark.parametrize(
    "lines",
    [
        pytest.param(
            [role_event("n2", "leader", 4), role_event("n1", "leader", 3)], id="a stale leader"
        ),
        pytest.param(
            [role_event("n1", "leader", 3), role_event("n1", "leader", 3)], id="the same node"
        ),
        pytest.param(
            [role_event("n1", "leader", 3), role_event("n2", "leader", 3, 1)], id="two groups"
        ),
        pytest.param([role_event("n1", "leader", 0), role_event("n2", "leader", 0)], id="no term"),
        pytest.param([role_event("n1", "leader"), role_event("n2", "leader")], id="a missing term"),
        pytest.param(
            [role_event("n1", "follower", 3), role_event("n2", "follower", 3)], id="followers"
        ),
        pytest.param(
            [role_event("n1", "leader", 3), observation("role", ["leader", 3])], id="no node"
        ),
    ],
)
def test_benign_role_changes_are_not_two_leaders(lines: list[Op]) -> None:
    assert {result.verdict for result in check_node_reports(*lines).values()} <= {"valid"}


@pytest.mark.parametrize(("is_term", "checks"), [(True, ["invalid"]), (False, [])])
def test_unelected_epoch_is_not_a_term(is_term: bool, checks: list[str]) -> None:
    lines: list[Op] = []
    roles = RoleTracker()
    roles.start_reporting(lines.append)
    for node in ("n1", "n2"):
        roles.set_role(node, Role("leader", 2), is_term=is_term)
    assert [result.verdict for result in check_node_reports(*lines).values()] == checks


@pytest.mark.parametrize(
    ("f", "evidence", "verdict"),
    [
        ("restore", {"restored": 3}, "valid"),
        ("start", {"wiped": 1}, "valid"),
        ("start", {}, "invalid"),
    ],
)
def test_terms_restart_only_after_restore_or_wipe(
    f: str, evidence: dict[str, int], verdict: str
) -> None:
    lines = [
        role_event("n1", "leader", 2),
        fault_event(f),
        fault_event(f, **evidence),
        role_event("n2", "leader", 2),
    ]
    assert check_node_reports(*lines)["single-leader"].verdict == verdict
    assert (
        check_node_reports(*lines, role_event("n3", "leader", 2))["single-leader"].verdict
        == "invalid"
    )


@pytest.mark.parametrize(
    ("model", "writes"),
    [
        ("register", 1),
        ("register", COLUMNAR_MIN_BYTES // 100),
        ("zookeeper", 1),
        ("list-append", 1),
        ("bank", 1),
    ],
)
def test_no_model_allows_two_leaders_in_a_term(
    model: str, writes: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    invocations = [invoke("write", n, process=0) for n in range(writes)]
    ops = [line for op in invocations for line in (op, ok(op, op.value))]
    file = tmp_path / "history.jsonl"
    lines = build_history(role_event("n1", "leader", 3), role_event("n3", "leader", 3), *ops)
    file.write_bytes(b"".join(map(encode_jsonl_line, lines)))
    assert (
        check_files(
            [str(file)], parse_check_options(model, "60s", "2GB", "", jobs=1), as_json=False
        )
        == 1
    )
    assert "n1 and n3 both led term 3" in capsys.readouterr().out


def test_assertion_signature_is_its_full_message() -> None:
    def signatures(*lines: Op) -> tuple[str, ...]:
        results = {
            name: compare_with_expected(name, result, {})
            for name, result in check_node_reports(*lines).items()
        }
        return tuple(map(str, failure_signatures(results)))

    assert signatures(
        assertion_event("always", "rule 2, part b", False, "n2", at=9),
        assertion_event("unreachable", "rule 1", False, at=5),
        assertion_event("always_or_unreachable", "rule 2, part a", False, at=7),
        assertion_event("always", "rule 2, part b", False, "n3", at=11),
        assertion_event("sometimes", "rule 3", False),
    ) == (
        'assertions: unreachable-reached(assertion="rule 1")',
        'assertions: assertion-failed(assertion="rule 2, part a")',
        'assertions: assertion-failed(assertion="rule 2, part b")',
    )


def test_unsatisfied_coverage_assertions_are_reported_but_pass() -> None:
    kinds = "always", "always_or_unreachable", "sometimes", "reachable", "unreachable"
    first = [
        *(assertion_event(kind, kind, None) for kind in kinds),
        assertion_event("sometimes", "a", False),
    ]
    second = [
        assertion_event("sometimes", "a", True),
        assertion_event("sometimes", "sometimes", False),
    ]
    assert check_node_reports(*first)["assertions"].verdict == "valid"
    assert format_uncovered_assertions(
        node_reports.assertion_coverage(build_history(*first)),
        node_reports.assertion_coverage(build_history(*second)),
    ) == [
        '1 assertion never true in any run: "sometimes"',
        '2 assertions never reached in any run: "always"; "reachable"',
    ]


def test_unreadable_log_is_unknown() -> None:
    result = check_node_reports(
        observation("logged", None, node="n1", error="n1/node.log: too large")
    )["logs"]
    assert (result.verdict, result.message) == ("unknown", "n1/node.log: too large")
