"""What nodes say of themselves: roles, forbidden lines of logs, assertions."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.checker.base.budget import default_budget
from weaklink.checker.run import node_reports
from weaklink.harness.base.durations import SECOND
from weaklink.harness.cli.commands.check import check, terms
from weaklink.harness.cli.summary import never_seen
from weaklink.harness.contracts.checker import Result
from weaklink.harness.contracts.nemesis import Role
from weaklink.harness.faults.injection import Roles
from weaklink.harness.history.history import LONG, History, encode
from weaklink.harness.history.op import INFO, NEMESIS, Op, invoke, ok, seen
from weaklink.harness.store.run_result import failure_signatures, judge


def history(*ops: Op) -> History:
    """A line a second, from 1 s on."""
    return History([replace(op, index=i, time=(i + 1) * SECOND) for i, op in enumerate(ops)])


def judged(*ops: Op) -> dict[str, Result]:
    whole = history(*ops)
    return {
        n: c.check(whole, default_budget(SECOND)) for n, c in node_reports.beside({}, whole).items()
    }


def role(node: str, *value: Any) -> Op:
    return seen("role", list(value), node=node)


def fault(f: str, **proof: int) -> Op:
    return Op(-1, -1, NEMESIS, INFO, f, {"proof": proof})


def asserted(kind: str, message: str, holds: bool | None, node: str = "n1", at: int = 0) -> Op:
    return seen(
        "assertion", {"kind": kind, "message": message, "holds": holds, "at": at}, node=node
    )


def test_two_leaders_of_a_term_are_an_error_even_one_after_the_other() -> None:
    lines = role("n1", "leader", 3), role("n1", "follower", 3), role("n3", "leader", 3)
    result = judged(*lines)["single-leader"]
    assert (result.verdict, result.cause) == ("invalid", "n1 and n3 both led term 3 at 3 s")
    assert result.headline == "n1 and n3 both led term 3"


@pytest.mark.parametrize(
    "lines",
    [
        pytest.param([role("n2", "leader", 4), role("n1", "leader", 3)], id="a stale leader"),
        pytest.param([role("n1", "leader", 3), role("n1", "leader", 3)], id="the same node"),
        pytest.param([role("n1", "leader", 3), role("n2", "leader", 3, 1)], id="two groups"),
        pytest.param([role("n1", "leader", 0), role("n2", "leader", 0)], id="no term"),
        pytest.param([role("n1", "leader"), role("n2", "leader")], id="a missing term"),
        pytest.param([role("n1", "follower", 3), role("n2", "follower", 3)], id="followers"),
        pytest.param([role("n1", "leader", 3), seen("role", ["leader", 3])], id="no node"),
    ],
)
def test_this_is_not_two_leaders_in_a_term(lines: list[Op]) -> None:
    assert {result.verdict for result in judged(*lines).values()} <= {"valid"}


@pytest.mark.parametrize(("is_term", "checks"), [(True, ["invalid"]), (False, [])])
def test_an_epoch_that_nobody_was_elected_for_is_no_term(is_term: bool, checks: list[str]) -> None:
    lines: list[Op] = []
    roles = Roles()
    roles.begin(lines.append)
    for node in ("n1", "n2"):
        roles.take(node, Role("leader", 2), is_term=is_term)
    assert [result.verdict for result in judged(*lines).values()] == checks


@pytest.mark.parametrize(
    ("f", "proof", "verdict"),
    [
        ("restore", {"restored": 3}, "valid"),
        ("start", {"wiped": 1}, "valid"),
        ("start", {}, "invalid"),
    ],
)
def test_terms_begin_again_only_where_data_was_taken_away(
    f: str, proof: dict[str, int], verdict: str
) -> None:
    lines = [role("n1", "leader", 2), fault(f), fault(f, **proof), role("n2", "leader", 2)]
    assert judged(*lines)["single-leader"].verdict == verdict
    assert judged(*lines, role("n3", "leader", 2))["single-leader"].verdict == "invalid"


@pytest.mark.parametrize(
    ("model", "writes"),
    [("register", 1), ("register", LONG // 100), ("zookeeper", 1), ("list-append", 1), ("bank", 1)],
)
def test_no_model_allows_two_leaders_in_a_term(
    model: str, writes: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    asked = [invoke("write", n, process=0) for n in range(writes)]
    ops = [line for op in asked for line in (op, ok(op, op.value))]
    file = tmp_path / "history.jsonl"
    lines = history(role("n1", "leader", 3), role("n3", "leader", 3), *ops)
    file.write_bytes(b"".join(map(encode, lines)))
    assert check([str(file)], terms(model, "60s", "2GB", "", jobs=1), json=False) == 1
    assert "n1 and n3 both led term 3" in capsys.readouterr().out


def test_a_failure_is_called_by_its_whole_message_and_by_nothing_else() -> None:
    def names(*lines: Op) -> tuple[str, ...]:
        results = {name: judge(name, result, {}) for name, result in judged(*lines).items()}
        return tuple(map(str, failure_signatures(results)))

    assert names(
        asserted("always", "rule 2, part b", False, "n2", at=9),
        asserted("unreachable", "rule 1", False, at=5),
        asserted("always_or_unreachable", "rule 2, part a", False, at=7),
        asserted("always", "rule 2, part b", False, "n3", at=11),
        asserted("sometimes", "rule 3", False),
    ) == (
        'assertions: unreachable-reached(assertion="rule 1")',
        'assertions: assertion-failed(assertion="rule 2, part a")',
        'assertions: assertion-failed(assertion="rule 2, part b")',
    )


def test_what_no_run_has_seen_is_told_and_fails_none() -> None:
    kinds = "always", "always_or_unreachable", "sometimes", "reachable", "unreachable"
    first = [*(asserted(kind, kind, None) for kind in kinds), asserted("sometimes", "a", False)]
    second = [asserted("sometimes", "a", True), asserted("sometimes", "sometimes", False)]
    assert judged(*first)["assertions"].verdict == "valid"
    assert never_seen(
        node_reports.reached(history(*first)), node_reports.reached(history(*second))
    ) == [
        '1 assertion never true in any run: "sometimes"',
        '2 assertions never reached in any run: "always"; "reachable"',
    ]


def test_what_could_not_be_read_is_unknown() -> None:
    result = judged(seen("logged", None, node="n1", error="n1/node.log: too large"))["logs"]
    assert (result.verdict, result.cause) == ("unknown", "n1/node.log: too large")
