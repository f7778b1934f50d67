"""Tests for the failure report: its content, attribution and ruled-out causes."""

from __future__ import annotations

import errno
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml
from markdown_it import MarkdownIt
from msgspec.structs import replace

from tests.support.builders.anomalies import AnomalyBuilder, stale_read_example, with_proof
from weaklink.checker.interface import CheckResult, LogExcerpt, Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import GapCode
from weaklink.checker.proof.proof import ProofEdge
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.describe.plan_info import describe_system
from weaklink.harness.history.history import History
from weaklink.harness.history.op import NEMESIS, Op, observation
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.report.extensions import ReportAdditions
from weaklink.harness.report.text import failure_report
from weaklink.harness.report.text.failure_report import (
    FailureReport,
    ReportedNodeState,
    ShrinkSummary,
)
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.outcomes import compare_with_expected
from weaklink.harness.search.shrink.summary import describe_removals

PLAN = Plan(
    "stale",
    ComponentSpec("zookeeper"),
    ComponentSpec("register"),
    nemesis=(ComponentSpec("partition"),),
)
KILL_COMPLETION = {
    "fault": "kill",
    "state": "installed",
    "targets": ["n2"],
    "evidence": {"killed": 1},
}


def write_failure_report(
    directory: Path,
    results: dict[str, CheckResult],
    history: History | None = None,
    expect: dict[str, str] | None = None,
    plan: Plan = PLAN,
    **kwargs: Any,
) -> FailureReport:
    outcomes = {
        name: compare_with_expected(name, result, expect or {}) for name, result in results.items()
    }
    directory.mkdir(exist_ok=True)
    history = History([]) if history is None else history
    run = CheckedRun(
        directory,
        plan,
        history,
        results,
        outcomes,
        system=describe_system(PLAN),
        command="weaklink run x.yaml",
        duration_s=1,
        **kwargs,
    )
    failure_report.write_failure_report(run, ReportAdditions())
    return msgspec.json.decode((directory / "failure.json").read_bytes(), type=FailureReport)


def add_role_changes(builder: AnomalyBuilder, *roles: tuple[int, str, str, int]) -> None:
    for time, node, role, term in roles:
        builder._add_event(time, replace(observation("role", [role, term], node=node), time=time))


@pytest.mark.parametrize(
    ("details", "cause"),
    [
        ({"time_ns": SECOND - MS, "duration_ns": SECOND}, "did not tolerate `kill n2`"),
        ({"time_ns": MS, "duration_ns": MS}, "before any fault"),
        ({}, "slower or less available than the plan's `limits` allow"),
    ],
)
def test_cause_names_a_fault_only_if_it_began_by_the_end_of_the_failure(
    tmp_path: Path, builder: AnomalyBuilder, details: dict[str, int], cause: str
) -> None:
    builder.add_fault("kill", SECOND, KILL_COMPLETION)
    builder.add_op(0, "write", 1, 2 * SECOND, 3 * SECOND)
    result = CheckResult(Verdict.INVALID, "slow", findings=(Finding("x", "slow", details=details),))
    assert (
        cause in write_failure_report(tmp_path, {"limits": result}, builder.build_history()).cause
    )


def test_ops_are_ordered_and_annotated_with_node_roles_and_faults(
    tmp_path: Path, builder: AnomalyBuilder
) -> None:
    add_role_changes(
        builder, (0, "n1", "leader", 1), (0, "n2", "follower", 1), (0, "n3", "follower", 1)
    )
    add_role_changes(builder, (3 * SECOND, "n2", "leader", 2), (9 * SECOND, "n1", "follower", 2))
    partition = {
        "fault": "partition",
        "state": "installed",
        "targets": ["n1"],
        "description": "[n1] | [n2 n3]",
    }
    builder.add_fault("start-partition", 2 * SECOND, partition)
    old = builder.add_op(1, "write", 4, SECOND, SECOND + MS, key=5, node="n1")
    read = builder.add_op(3, "read", None, 5 * SECOND, 5 * SECOND + MS, result=4, key=5, node="n1")
    new = builder.add_op(2, "write", 7, 4 * SECOND, 4 * SECOND + MS, key=5, node="n2")
    history = builder.build_history()
    edges = [
        ProofEdge.between(new, read, "rt"),
        ProofEdge.between(read, new, "rw", evidence=(old,)),
    ]
    anomaly = builder.build_anomaly(history, [read, new, old], read, edges, "stale")
    report = write_failure_report(
        tmp_path, {"linearizable": CheckResult(Verdict.INVALID, "key 5", {}, (anomaly,))}, history
    )
    assert [(op.description, bool(op.violation)) for op in report.operations] == [
        ("write 4 ✓", False),
        ("write 7 ✓", False),
        ("read → 4", True),
    ]
    assert report.operations[0].cluster_state.nodes[0] == ReportedNodeState("n1", "leader", 1, ())
    assert report.operations[2].cluster_state.nodes == (
        ReportedNodeState("n1", "leader", 1, ("isolated",)),
        ReportedNodeState("n2", "leader", 2, ()),
        ReportedNodeState("n3", "follower", 1, ()),
    )
    assert report.conflict_edges[0].startswith("B before C")
    assert [op.name for op in report.operations] == ["A", "B", "C"]
    assert "n1: leader, term 1, isolated" in (tmp_path / "failure.md").read_text()


def test_logs_are_taken_from_around_the_time_of_the_finding(
    tmp_path: Path, builder: AnomalyBuilder
) -> None:
    builder.add_op(1, "read", None, 59 * SECOND, 60 * SECOND)
    for node, step in (("n1", 0.01), ("n2", 10)):
        (tmp_path / node).mkdir()
        lines = (f"{i * step:14.6f} line {i}\n" for i in range(int(60 / step)))
        (tmp_path / node / "node.log").write_text("".join(lines))
    report = write_failure_report(
        tmp_path,
        {"node-crashes": invalid_result(ErrorCode.NODE_CRASHED, time_ns=21_500 * MS)},
        builder.build_history(),
    )
    assert {line.text for line in report.logs if line.node == "n2"} >= {"line 2"}
    n1_log_times = [line.time for line in report.logs if line.node == "n1"]
    assert 21 * SECOND < min(n1_log_times) < 21.5 * SECOND < max(n1_log_times) < 22 * SECOND


def test_log_excerpt_is_shown_with_logs_from_the_same_time(tmp_path: Path) -> None:
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1/node.log").write_text("".join(f"{i:14.6f} line {i}\n" for i in range(60)))
    excerpt = LogExcerpt('n1 logged "stuck at 50 s"', "n1", 20 * SECOND, ("> 21  line 20",))
    report = write_failure_report(
        tmp_path, {"logs": CheckResult(Verdict.INVALID, excerpt.sentence, log_excerpts=(excerpt,))}
    )
    assert report.details.endswith("> 21  line 20") and report.logs[-1].text == "line 21"


def test_node_whose_restart_aborted_the_run_is_neither_down_nor_paused(
    tmp_path: Path, builder: AnomalyBuilder
) -> None:
    builder.add_fault("pause", MS, {"fault": "pause", "state": "installed", "targets": ["n2"]})
    builder.add_fault("kill", SECOND, KILL_COMPLETION)
    builder._add_event(
        2 * SECOND, Op(-1, 2 * SECOND, NEMESIS, "info", "start", {"package": "kill"})
    )
    result = invalid_result("raft-vote-forgotten", time_ns=2 * SECOND)
    report = write_failure_report(tmp_path, {"invariants": result}, builder.build_history())
    assert report.cluster_state and report.cluster_state.nodes == (
        ReportedNodeState("n2", "", None, ()),
    )
    assert [(fault.end, fault.evidence) for fault in report.faults[1:]] == [
        (2 * SECOND, "1 node killed")
    ]


def test_failure_without_counterexample_lists_client_errors(
    tmp_path: Path, builder: AnomalyBuilder
) -> None:
    for second in (3, 4, 5):
        at = second * SECOND
        builder.add_op(
            second, "write", 1, at - MS, at, "info", node="n2", error=["timeout", second]
        )
    report = write_failure_report(
        tmp_path, {"availability": CheckResult(Verdict.INVALID, "deaf")}, builder.build_history()
    )
    assert report.errors == ("write through n2: timeout (3 operations, 3.000 s to 5.000 s)",)


STALL_NOTE = RunNote(NoteCode.CONTROLLER_STALLED, "any text")
UNCONFIRMED_NOTE = RunNote(NoteCode.UNCONFIRMED_VIOLATION, "any text")
PASSED = CheckResult(Verdict.VALID)
MISLEADING_MESSAGE = "the checker broke: others were down, time limit of 1 s, no space left"


def invalid_result(code: str, **details: Any) -> CheckResult:
    return CheckResult.invalid(Finding(code, MISLEADING_MESSAGE, details=details))


def unknown_result(code: str, **details: Any) -> CheckResult:
    return CheckResult.unknown(Finding(code, MISLEADING_MESSAGE, details=details))


def error_kwargs(code: ErrorCode, **fields: Any) -> dict[str, ErrorInfo]:
    return {"error": ErrorInfo(code, MISLEADING_MESSAGE, fields)}


@pytest.mark.parametrize(
    ("name", "result", "kwargs", "component"),
    [
        ("lost-writes", invalid_result(FindingCode.ELEMENT_LOST), {}, "system"),
        (
            "lost-writes",
            invalid_result(FindingCode.ELEMENT_LOST),
            {"notes": [UNCONFIRMED_NOTE]},
            "harness",
        ),
        ("no job is lost", invalid_result(FindingCode.ELEMENT_LOST), {}, "system"),
        ("node-crashes", invalid_result(ErrorCode.NODE_CRASHED, log_tail="panic"), {}, "system"),
        (
            "node-crashes",
            invalid_result(ErrorCode.NODE_CRASHED, log_tail="No space left on device"),
            {},
            "machine",
        ),
        ("node-crashes", unknown_result(ErrorCode.NODE_START_FAILED, peers_down=True), {}, "plan"),
        ("node-crashes", unknown_result(ErrorCode.COMMAND_FAILED), {}, "machine"),
        ("availability", invalid_result(FindingCode.OUTAGE_TOO_LONG), {}, "system"),
        (
            "availability",
            invalid_result(FindingCode.OUTAGE_TOO_LONG),
            {"notes": [STALL_NOTE]},
            "machine",
        ),
        ("lost-writes", PASSED, {"expect": {"lost-writes": Verdict.INVALID}}, "plan"),
        ("faults-applied", unknown_result(FindingCode.FAULT_WITHOUT_EFFECT), {}, "plan"),
        ("linearizable", unknown_result(FindingCode.TOO_FEW_OPERATIONS), {}, "plan"),
        ("linearizable", unknown_result(FindingCode.TIME_LIMIT), {}, "machine"),
        ("linearizable", unknown_result(FindingCode.CHECKER_CRASHED), {}, "harness"),
        ("lost-writes", PASSED, error_kwargs(ErrorCode.PORT_IN_USE), "machine"),
        (
            "lost-writes",
            PASSED,
            error_kwargs(ErrorCode.SPAWN_FAILED, errno=errno.EMFILE),
            "machine",
        ),
        ("lost-writes", PASSED, error_kwargs(ErrorCode.NODE_START_TIMEOUT), "plan"),
        ("lost-writes", PASSED, error_kwargs(ErrorCode.INTERNAL_ERROR), "harness"),
        (
            "lost-writes",
            PASSED,
            error_kwargs(ErrorCode.INTERNAL_ERROR, exception="MemoryError"),
            "machine",
        ),
        ("lost-writes", PASSED, error_kwargs(ErrorCode.USER_CODE_ERROR), "system"),
    ],
)
def test_attribution_follows_codes_and_fields(
    tmp_path: Path, name: str, result: CheckResult, kwargs: dict[str, Any], component: str
) -> None:
    report = write_failure_report(tmp_path, {name: result}, **kwargs)
    assert report.attribution.component == component
    assert (
        report.summary and f"Likely cause: the {component}" in (tmp_path / "failure.md").read_text()
    )


@pytest.mark.parametrize("was_sent", [True, False])
def test_request_that_crashed_its_node_is_listed(
    was_sent: bool, tmp_path: Path, builder: AnomalyBuilder
) -> None:
    completion = {"state": "skipped", "reason": "compact: EOF", "is_unconfirmed": was_sent}
    for time in (SECOND, 5 * SECOND):
        builder.add_fault("start-maintenance", time, completion, duration=20 * MS)
    crash = invalid_result(ErrorCode.NODE_CRASHED, time_ns=SECOND + 10 * MS)
    report = write_failure_report(tmp_path, {"node-crashes": crash}, builder.build_history())
    assert [fault.start for fault in report.faults] == ([SECOND] if was_sent else [])
    assert all("compact: EOF" in fault.description for fault in report.faults)


def test_only_a_power_failure_before_a_crash_changes_its_attribution(
    tmp_path: Path, builder: AnomalyBuilder
) -> None:
    builder.add_fault("lose-unsynced", 5 * SECOND, KILL_COMPLETION)

    def attribute(crash_time: int, history: History) -> object:
        crash = invalid_result(ErrorCode.NODE_CRASHED, time_ns=crash_time)
        return write_failure_report(tmp_path, {"node-crashes": crash}, history).attribution

    history = builder.build_history()
    without_fault = attribute(SECOND, History([]))
    assert attribute(SECOND, history) == without_fault
    assert attribute(9 * SECOND, history) != without_fault


def test_unexplained_exit_of_a_member_is_not_ruled_out(tmp_path: Path) -> None:
    results = {
        "completeness": unknown_result(GapCode.MEMBER_EXIT_UNEXPLAINED),
        "node-crashes": PASSED,
    }
    report = write_failure_report(tmp_path, results)
    assert report.attribution.component == "system"
    assert "No node exited" not in " ".join(report.ruled_out)


def test_causes_are_ruled_out_only_with_evidence(tmp_path: Path) -> None:
    history, anomaly = stale_read_example()

    def ruled_out(verified: bool | None, verdict: str, **kwargs: Any) -> str:
        violation = CheckResult(
            Verdict.INVALID, "key 5", {}, (with_proof(anomaly, verified=verified),)
        )
        results = {
            "linearizable": violation,
            "faults-applied": CheckResult(verdict),
            "node-crashes": CheckResult(verdict),
        }
        return " ".join(write_failure_report(tmp_path, results, history, **kwargs).ruled_out)

    claims = (
        "confirmed to have taken effect",
        "confirmed by a second check",
        "No node exited",
        "Weaklink shows no",
    )
    assert all(claim in ruled_out(True, Verdict.VALID) for claim in claims)
    assert not any(claim in ruled_out(None, Verdict.UNKNOWN) for claim in claims)
    assert "harness" not in ruled_out(True, Verdict.VALID, notes=[STALL_NOTE])
    assert "same seed" not in ruled_out(True, Verdict.VALID)  # The seed was not rerun.


def test_run_with_expected_verdict_has_no_failure_report(tmp_path: Path) -> None:
    write_failure_report(tmp_path, {"lost-writes": CheckResult(Verdict.INVALID, "lost-writes")})
    with pytest.raises(FileNotFoundError):
        write_failure_report(
            tmp_path,
            {"lost-writes": CheckResult(Verdict.INVALID, "lost-writes")},
            expect={"lost-writes": Verdict.INVALID},
        )
    assert not list(tmp_path.iterdir())


def test_untrusted_text_is_escaped_in_markdown_and_html(tmp_path: Path) -> None:
    payload = "<img src=x> ![a](http://e/x) [b](http://e) <http://e> *c* @you \x1b[2J"
    payload += " `a``<img>` \\`<img>` `"
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1/node.log").write_text(f"```\n{payload}\n````\n{payload}\n")
    results = {
        "a": CheckResult(Verdict.INVALID, payload),
        "b": CheckResult(Verdict.INVALID, f"x\n```\n{payload}"),
    }
    write_failure_report(
        tmp_path,
        results,
        notes=[
            RunNote(NoteCode.RANDOM_SETTINGS, text) for text in (payload, "[report.html]: http://e")
        ],
    )
    text = (tmp_path / "failure.md").read_text()
    page = MarkdownIt().render(text)
    assert "<img" not in page and 'href="http' not in page and "<em>" not in page
    assert "\x1b" not in text


def test_original_and_shrunk_reports_keep_shrink_info_when_rewritten(tmp_path: Path) -> None:
    kills = (ComponentSpec("kill"), ComponentSpec("kill"), ComponentSpec("pause"))
    removals = describe_removals(
        replace(PLAN, nemesis=kills), replace(PLAN, nemesis=kills[:1], concurrency=2)
    )
    assert removals == ("1 of 2 kill faults", "1 of 1 pause faults", "8 of 10 clients")
    results = {"lost-writes": CheckResult(Verdict.INVALID, "lost-writes")}
    shrinking = ShrinkSummary("from 3 faults to 1", removals, "first", "small")
    for name in ("first", "small"):
        write_failure_report(tmp_path / name, results)
    for name in ("first", "small"):
        failure_report.save_shrink_summary(tmp_path / name, shrinking)
    assert write_failure_report(tmp_path / "small", results).shrinking == shrinking
    assert "8 of 10 clients" in (tmp_path / "small/failure.md").read_text()
    assert f"run {tmp_path}/first/shrunk.yaml" in (tmp_path / "first/failure.md").read_text()
    assert "(../small/failure.md)" in (tmp_path / "first/failure.md").read_text()


@pytest.mark.parametrize("name", ["raft-snapshot", "shard-txn-storm", "toy-split-brain"])
def test_short_form_of_plan_round_trips(name: str) -> None:
    plan = load_plan(find_bundled_plan(name))
    reloaded = load_plan(yaml.safe_load(dump_plan(plan, compact=True)))
    assert replace(reloaded, title=plan.title, description=plan.description, path=plan.path) == plan


def test_unexpected_pass_is_explained_by_a_fault_that_was_never_due(tmp_path: Path) -> None:
    results = {
        "linearizable": CheckResult(Verdict.VALID),
        "convergence": CheckResult(Verdict.VALID),
        "faults-applied": CheckResult(Verdict.UNKNOWN, "TOO EARLY"),
    }
    report = write_failure_report(tmp_path, results, expect={"linearizable": "invalid"})
    assert report.check == "linearizable" and "TOO EARLY" in report.attribution.reason
    assert report.other_failures == ("faults-applied: unknown: TOO EARLY",)
    ruled_out = " ".join(report.ruled_out)
    assert "convergence" in ruled_out and "linearizable" not in ruled_out


def test_damaged_recording_only_omits_the_steps(tmp_path: Path) -> None:
    (tmp_path / "recording.json").write_text('{"steps": [')
    report = write_failure_report(tmp_path, {"invariants": invalid_result("raft-vote-forgotten")})
    assert report.summary and not report.steps


@pytest.mark.parametrize(
    ("options", "suspect"),
    [
        ({"tasks": {"nightly": "delete from tags"}}, "own task `nightly` may"),
        ({"client": {"sql": {"read": "select 1"}}}, "own `client` statements may"),
        ({"tasks": {"unused": "analyze"}}, None),
    ],
)
def test_own_statements_that_ran_are_named_as_a_possible_cause(
    tmp_path: Path, builder: AnomalyBuilder, options: dict[str, Any], suspect: str | None
) -> None:
    fault = ComponentSpec("maintenance", {"task": "nightly"})
    plan = replace(PLAN, system=ComponentSpec("postgres", options), nemesis=(fault,))
    builder.add_fault("start-maintenance", MS, {"fault": "maintenance", "state": "installed"})
    builder.add_op(0, "write", 1, 2 * SECOND, 3 * SECOND)
    results = {"convergence": CheckResult(Verdict.INVALID, "the nodes differ")}
    report = write_failure_report(tmp_path, results, builder.build_history(), plan=plan)
    for text in (report.attribution.reason, report.cause):
        assert suspect in text if suspect else "plan's own" not in text


@pytest.mark.parametrize(("last_time", "is_silent"), [(0, True), (2, False)])
def test_note_says_that_programs_logged_only_their_start(
    tmp_path: Path, last_time: int, is_silent: bool
) -> None:
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "node.log").write_text(f"{0:14.6f} listening\n{last_time:14.6f} ready\n")
    plan = replace(PLAN, system=ComponentSpec("program"))
    results = {"coverage": unknown_result(FindingCode.TOO_FEW_OPERATIONS)}
    report = write_failure_report(tmp_path, results, plan=plan)
    assert any("printed nothing" in note for note in report.notes) == is_silent
