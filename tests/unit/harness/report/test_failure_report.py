"""A failure's brief: what it says of each kind of failure, and what it must not claim."""

from __future__ import annotations

import errno
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml
from markdown_it import MarkdownIt
from msgspec.structs import replace

from tests.support.builders.anomalies import Builder, stale_read
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.contracts.checker import Quote, Result, Verdict
from weaklink.harness.contracts.findings import Code, Finding
from weaklink.harness.fuzz.shrinker import removed
from weaklink.harness.history.history import History
from weaklink.harness.history.op import NEMESIS, Op, seen
from weaklink.harness.plan.schema import Named, Plan, dump_plan
from weaklink.harness.report import failure_report
from weaklink.harness.report.failure_report import Brief, NodeState, Shrinking
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_info import describe_system
from weaklink.harness.runner.plan_loader import bundled_plan
from weaklink.harness.store.run_result import judge

PLAN = Plan("stale", Named("zookeeper"), Named("register"), nemesis=(Named("partition"),))
KILLED = {"fault": "kill", "state": "installed", "targets": ["n2"], "proof": {"killed": 1}}


def written(
    folder: Path,
    results: dict[str, Result],
    history: History | None = None,
    expect: dict[str, str] | None = None,
    **more: Any,
) -> Brief:
    judged = {name: judge(name, result, expect or {}) for name, result in results.items()}
    folder.mkdir(exist_ok=True)
    history = History([]) if history is None else history
    failure_report.write(
        folder,
        PLAN,
        history,
        results,
        judged,
        system=describe_system(PLAN),
        command="weaklink run x.yaml",
        **more,
    )
    return msgspec.json.decode((folder / "brief.json").read_bytes(), type=Brief)


def with_roles(builder: Builder, *roles: tuple[int, str, str, int]) -> None:
    for time, node, role, term in roles:
        builder._line(time, replace(seen("role", [role, term], node=node), time=time))


def test_operations_are_in_order_each_with_the_roles_and_faults_of_its_moment(
    tmp_path: Path, builder: Builder
) -> None:
    with_roles(builder, (0, "n1", "leader", 1), (0, "n2", "follower", 1), (0, "n3", "follower", 1))
    with_roles(builder, (3 * SECOND, "n2", "leader", 2), (9 * SECOND, "n1", "follower", 2))
    cut = {"fault": "partition", "state": "installed", "targets": ["n1"], "shape": "[n1] | [n2 n3]"}
    builder.fault("start-partition", 2 * SECOND, cut)
    old = builder.op(1, "write", 4, SECOND, SECOND + MS, key=5, node="n1")
    read = builder.op(3, "read", None, 5 * SECOND, 5 * SECOND + MS, result=4, key=5, node="n1")
    new = builder.op(2, "write", 7, 4 * SECOND, 4 * SECOND + MS, key=5, node="n2")
    history = builder.history()
    anomaly = builder.anomaly(history, [read, new, old], read, [(new, read, "rt", "")], "stale")
    told = written(
        tmp_path, {"linearizable": Result(Verdict.INVALID, "key 5", {}, (anomaly,))}, history
    )
    assert [(op.what, bool(op.wrong)) for op in told.operations] == [
        ("write 4 ✓", False),
        ("write 7 ✓", False),
        ("read → 4", True),
    ]
    assert told.operations[0].moment.nodes[0] == NodeState("n1", "leader", 1, ())
    assert told.operations[2].moment.nodes == (
        NodeState("n1", "leader", 1, ("cut off",)),
        NodeState("n2", "leader", 2, ()),
        NodeState("n3", "follower", 1, ()),
    )
    assert told.contradiction[0].startswith("2 before 3")
    assert "n1: leader, term 1, cut off" in (tmp_path / "brief.md").read_text()


def test_logs_are_those_around_the_time_of_the_finding(tmp_path: Path, builder: Builder) -> None:
    builder.op(1, "read", None, 59 * SECOND, 60 * SECOND)
    for node, step in (("n1", 0.01), ("n2", 10)):
        (tmp_path / node).mkdir()
        lines = (f"{i * step:14.6f} line {i}\n" for i in range(int(60 / step)))
        (tmp_path / node / "node.log").write_text("".join(lines))
    told = written(
        tmp_path,
        {"node-crashes": invalid(ErrorCode.NODE_CRASHED, time_ns=21_500 * MS)},
        builder.history(),
    )
    assert {line.text for line in told.logs if line.node == "n2"} >= {"line 2"}
    chatter = [line.time for line in told.logs if line.node == "n1"]
    assert 21 * SECOND < min(chatter) < 21.5 * SECOND < max(chatter) < 22 * SECOND


def test_what_a_node_said_is_shown_with_the_logs_of_its_time(tmp_path: Path) -> None:
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1/node.log").write_text("".join(f"{i:14.6f} line {i}\n" for i in range(60)))
    quote = Quote('n1 logged "stuck at 50 s"', "n1", 20 * SECOND, ("> 21  line 20",))
    told = written(tmp_path, {"logs": Result(Verdict.INVALID, quote.sentence, quotes=(quote,))})
    assert told.details.endswith("> 21  line 20") and told.logs[-1].text == "line 21"


def test_a_node_whose_restart_broke_the_run_is_neither_down_nor_paused(
    tmp_path: Path, builder: Builder
) -> None:
    builder.fault("pause", MS, {"fault": "pause", "state": "installed", "targets": ["n2"]})
    builder.fault("kill", SECOND, KILLED)
    builder._line(2 * SECOND, Op(-1, 2 * SECOND, NEMESIS, "info", "start", {"package": "kill"}))
    result = invalid("raft-vote-forgotten", time_ns=2 * SECOND)
    told = written(tmp_path, {"invariants": result}, builder.history())
    assert told.moment and told.moment.nodes == (NodeState("n2", "", None, ()),)
    assert [(fault.end, fault.proof) for fault in told.faults[1:]] == [(2 * SECOND, "killed 1")]


def test_a_failure_without_operations_says_which_errors_clients_got(
    tmp_path: Path, builder: Builder
) -> None:
    for second in (3, 4, 5):
        at = second * SECOND
        builder.op(second, "write", 1, at - MS, at, "info", node="n2", error=["timeout", second])
    told = written(tmp_path, {"availability": Result(Verdict.INVALID, "deaf")}, builder.history())
    assert told.errors == ("write through n2: timeout (3 operations, 3.000 s to 5.000 s)",)


STALLED = RunNote(NoteCode.CONTROLLER_STALLED, "any text")
UNCONFIRMED = RunNote(NoteCode.UNCONFIRMED_VIOLATION, "any text")
PASSED = Result(Verdict.VALID)
MISLEADING = "the checker broke: others were down, time limit of 1 s, no space left"


def invalid(code: str, **details: Any) -> Result:
    return Result.invalid(Finding(code, MISLEADING, details=details))


def unknown(code: str, **details: Any) -> Result:
    return Result.unknown(Finding(code, MISLEADING, details=details))


def ended_in(code: ErrorCode, **fields: Any) -> dict[str, ErrorInfo]:
    return {"error": ErrorInfo(code, MISLEADING, fields)}


@pytest.mark.parametrize(
    ("name", "result", "more", "who"),
    [
        ("lost-writes", invalid(Code.ELEMENT_LOST), {}, "system"),
        ("lost-writes", invalid(Code.ELEMENT_LOST), {"notes": [UNCONFIRMED]}, "harness"),
        ("no job is lost", invalid(Code.PROPERTY_ITEMS_MISSING), {}, "system"),
        ("node-crashes", invalid(ErrorCode.NODE_CRASHED, log_tail="panic"), {}, "system"),
        (
            "node-crashes",
            invalid(ErrorCode.NODE_CRASHED, log_tail="No space left on device"),
            {},
            "machine",
        ),
        ("node-crashes", unknown(ErrorCode.NODE_START_FAILED, peers_down=True), {}, "plan"),
        ("node-crashes", unknown(ErrorCode.COMMAND_FAILED), {}, "machine"),
        ("availability", invalid(Code.OUTAGE_TOO_LONG), {}, "system"),
        ("availability", invalid(Code.OUTAGE_TOO_LONG), {"notes": [STALLED]}, "machine"),
        ("lost-writes", PASSED, {"expect": {"lost-writes": Verdict.INVALID}}, "plan"),
        ("faults-applied", unknown(Code.FAULT_WITHOUT_EFFECT), {}, "plan"),
        ("linearizable", unknown(Code.TOO_FEW_OPERATIONS), {}, "plan"),
        ("linearizable", unknown(Code.TIME_LIMIT), {}, "machine"),
        ("linearizable", unknown(Code.CHECKER_CRASHED), {}, "harness"),
        ("lost-writes", PASSED, ended_in(ErrorCode.PORT_IN_USE), "machine"),
        ("lost-writes", PASSED, ended_in(ErrorCode.SPAWN_FAILED, errno=errno.EMFILE), "machine"),
        ("lost-writes", PASSED, ended_in(ErrorCode.NODE_START_TIMEOUT), "plan"),
        ("lost-writes", PASSED, ended_in(ErrorCode.INTERNAL_ERROR), "harness"),
        (
            "lost-writes",
            PASSED,
            ended_in(ErrorCode.INTERNAL_ERROR, exception="MemoryError"),
            "machine",
        ),
        ("lost-writes", PASSED, ended_in(ErrorCode.USER_CODE_ERROR), "system"),
    ],
)
def test_attribution_follows_codes_and_fields(
    tmp_path: Path, name: str, result: Result, more: dict[str, Any], who: str
) -> None:
    told = written(tmp_path, {name: result}, **more)
    assert told.blame.who == who
    assert told.headline and f"Likely to blame: the {who}" in (tmp_path / "brief.html").read_text()


def test_only_what_the_run_showed_is_ruled_out(tmp_path: Path) -> None:
    history, anomaly = stale_read()

    def ruled_out(verified: bool | None, verdict: str, **more: Any) -> str:
        wrong = Result(Verdict.INVALID, "key 5", {}, (replace(anomaly, verified=verified),))
        results = {
            "linearizable": wrong,
            "faults-applied": Result(verdict),
            "node-crashes": Result(verdict),
        }
        return " ".join(written(tmp_path, results, history, **more).ruled_out)

    claims = ("Faults that did not", "on their own", "no node ended", "Trouble in the harness")
    assert all(claim in ruled_out(True, Verdict.VALID) for claim in claims)
    assert not any(claim in ruled_out(None, Verdict.UNKNOWN) for claim in claims)
    assert "harness" not in ruled_out(True, Verdict.VALID, notes=[STALLED])
    assert "same seed" not in ruled_out(True, Verdict.VALID)  # nobody ran it again


def test_a_run_that_comes_out_as_expected_has_none(tmp_path: Path) -> None:
    written(tmp_path, {"lost-writes": Result(Verdict.INVALID, "lost-writes")})
    with pytest.raises(FileNotFoundError):
        written(
            tmp_path,
            {"lost-writes": Result(Verdict.INVALID, "lost-writes")},
            expect={"lost-writes": Verdict.INVALID},
        )
    assert not list(tmp_path.iterdir())


def test_what_a_stranger_wrote_is_never_markup(tmp_path: Path) -> None:
    evil = "<img src=x> ![a](http://e/x) [b](http://e) <http://e> *c* @you \x1b[2J"
    evil += " `a``<img>` \\`<img>` `"
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1/node.log").write_text(f"```\n{evil}\n````\n{evil}\n")
    results = {"a": Result(Verdict.INVALID, evil), "b": Result(Verdict.INVALID, f"x\n```\n{evil}")}
    written(
        tmp_path,
        results,
        notes=[RunNote(NoteCode.UNCLASSIFIED, text) for text in (evil, "[report.html]: http://e")],
    )
    text = (tmp_path / "brief.md").read_text()
    for page in (MarkdownIt().render(text), (tmp_path / "brief.html").read_text()):
        assert "<img" not in page and 'href="http' not in page and "<em>" not in page
    assert "\x1b" not in text


def test_both_briefs_tell_of_shrinking_also_when_written_again(tmp_path: Path) -> None:
    kills = (Named("kill"), Named("kill"), Named("pause"))
    gone = removed(replace(PLAN, nemesis=kills), replace(PLAN, nemesis=kills[:1], concurrency=2))
    assert gone == ("1 of 2 kill faults", "1 of 1 pause faults", "8 of 10 clients")
    results = {"lost-writes": Result(Verdict.INVALID, "lost-writes")}
    shrinking = Shrinking("from 3 faults to 1", gone, "first", "small")
    for name in ("first", "small"):
        written(tmp_path / name, results)
    for name in ("first", "small"):
        failure_report.tell_shrinking(tmp_path / name, shrinking)
    assert written(tmp_path / "small", results).shrinking == shrinking
    assert "8 of 10 clients" in (tmp_path / "small/brief.md").read_text()
    assert f"run {tmp_path}/first/shrunk.yaml" in (tmp_path / "first/brief.md").read_text()
    assert 'href="../small/brief.html"' in (tmp_path / "first/brief.html").read_text()


@pytest.mark.parametrize("name", ["raft-snapshot", "shard-txn-storm", "toy-split-brain"])
def test_the_short_plan_is_the_same_plan(name: str) -> None:
    plan = load_plan(bundled_plan(name))
    again = load_plan(yaml.safe_load(dump_plan(plan, is_short=True)))
    assert replace(again, title=plan.title, description=plan.description, path=plan.path) == plan
