"""Tests for the placement and labels of watch and session event markers in plots."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.proof import Blame, Proof, ProofEdge, ProofVertex, make_vertices
from weaklink.harness.base.durations import MS
from weaklink.harness.build.describe.plan_info import describe_system
from weaklink.harness.history.formatting import format_call_label
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INVOKE, OK, Op, observation
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.report import fault_bands
from weaklink.harness.report.page.run_page import _list_run_facts
from weaklink.harness.report.plots import anomaly, timeline
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.swimlanes import (
    SESSION_MARK,
    WATCH_EVENT_MARK,
    build_marks,
    count_observations,
    describe_observation,
    list_observations,
)
from weaklink.harness.results.checked_run import CheckedRun


def make_call(process: int, start: int, end: int, session: str) -> Call:
    invocation = Op(-1, start * MS, process, INVOKE, "getData", "/a")
    return Call(invocation, replace(invocation, time=end * MS, type=OK, session=session))


def make_event(time: int, session: str, value: Any = ("changed", "/a"), f: str = "watch") -> Op:
    return replace(observation(f, value, session=session, node="n2"), time=time * MS, index=time)


def test_marker_is_on_lane_of_nearest_call_of_its_session() -> None:
    calls = [make_call(0, 0, 5, "0x1"), make_call(1, 10, 12, "0x1"), make_call(2, 6, 7, "0x2")]
    events = [make_event(time, "0x1") for time in (1, 6, 9, 30)] + [
        make_event(6, "0x2"),
        make_event(6, "0x3"),
    ]
    assert [mark.process for mark in build_marks(events, calls)] == [0, 0, 1, 1, 2]


def test_marker_label_describes_the_event() -> None:
    assert describe_observation(make_event(0, "0x1", ["deleted", "/a"])) == "deleted /a"
    assert describe_observation(make_event(0, "0x1", "moved", "session")) == "moved to n2"
    assert describe_observation(make_event(0, "0x1", "expired", "session")) == "expired"


def list_facts(plan: Plan, *events: Op) -> dict[str, str]:
    system = describe_system(plan, DriverKind.SIM)
    run = CheckedRun(Path(), plan, History(list(events)), {}, {}, system, duration_s=0, command="")
    return dict(_list_run_facts(run))


def test_page_counts_watch_and_session_events() -> None:
    events = [make_event(0, "0x1"), make_event(1, "0x1"), make_event(2, "0x1", "opened", "session")]
    assert count_observations(events) == [("watch events", "2 changed"), ("sessions", "1 opened")]
    facts = list_facts(Plan("x", ComponentSpec("zookeeper"), ComponentSpec("tree")), *events)
    assert facts["watch events"] == "2 changed" and count_observations([]) == []


def test_page_lists_hosts_unless_local() -> None:
    plan = Plan("x", ComponentSpec("craq"), ComponentSpec("register"), nodes=1)
    assert list_facts(plan)["system"] == "craq, 1 node"
    assert "hosts" not in list_facts(plan)
    remote_plan = replace(plan, hosts=("ssh://root@a", "ssh://root@b:23"))
    assert list_facts(remote_plan)["hosts"] == "ssh://root@a, ssh://root@b:23"
    assert list_facts(replace(plan, hosts="namespaces"))["hosts"] == "namespaces"


def watch_history() -> History:
    ops = [
        Op(0, 0, 0, INVOKE, "getData", ["/a", True]),
        Op(1, MS, 0, OK, "getData", [5, {"czxid": 7}], node="n1", session="0x1", seq=1),
        replace(make_event(2, "0x1", "moved", "session"), index=2),
        Op(3, 3 * MS, 1, INVOKE, "setData", ["/a", 6, -1]),
        Op(4, 4 * MS, 1, OK, "setData", {"czxid": 7}, node="n2", session="0x2", seq=1),
        replace(make_event(9, "0x1"), index=5),
    ]
    return History(ops)


@pytest.mark.slow
@pytest.mark.parametrize("plot_kind", ["timeline", "anomaly"])
def test_plots_show_watch_and_session_markers(tmp_path: Path, plot_kind: str) -> None:
    history = watch_history()
    path = tmp_path / "x.svg"
    if plot_kind == "timeline":
        timeline.plot_timeline(
            path, history, fault_bands.list_fault_bands(history), [], concurrency=2
        )
        text = path.read_text()
        assert "watch event" in text and "session event" in text
    else:
        proof = Proof((*make_vertices([3], culprit=0), ProofVertex(5)))
        violation = Anomaly("wrong event: ...", proof, (0, 9 * MS))
        anomaly.plot_anomaly(
            path,
            ProofView(violation, history),
            [],
            title="t",
            png=False,
        )
        text = path.read_text()
        assert "notification: changed /a" in text
        assert "moved to n2" not in text  # The anomaly does not refer to this event.
    assert [mark.kind for mark in build_marks(list_observations(history.ops), history.calls)] == [
        SESSION_MARK,
        WATCH_EVENT_MARK,
    ]


@pytest.mark.slow
def test_plot_shows_anomaly_name_and_log_positions(tmp_path: Path) -> None:
    history = watch_history()
    path = tmp_path / "x.svg"
    edges = (
        ProofEdge.between(0, 3, "zxid", "1.7 is before 1.9"),
        ProofEdge.between(3, 0, "required"),
    )
    vertices = (ProofVertex(0, "A", Blame.CULPRIT), ProofVertex(3, "B", position="zxid 1:9"))
    proof = Proof(vertices, edges, ("log 1.9: setData /a 6", "log 1.10: noop"), label="lost watch")
    violation = Anomaly("lost watch: ...", proof, (0, 9 * MS))
    anomaly.plot_anomaly(
        path,
        ProofView(violation, history),
        [],
        title="t",
        png=False,
    )
    text = path.read_text()
    for expected in (
        "lost watch<",
        "process 1 → n2 · zxid 1:9",
        "log 1.9: setData",
        "log 1.10: noop",
    ):
        assert expected in text, expected
    assert "fits no valid order" not in text


def test_history_without_events_has_no_marker_legend(tmp_path: Path) -> None:
    history = History(watch_history().ops[:2])
    timeline.plot_timeline(tmp_path / "x.svg", history, [], [], concurrency=2)
    assert "watch event" not in (tmp_path / "x.svg").read_text()


@pytest.mark.parametrize(
    ("f", "value", "response", "expected"),
    [
        ("create", ["/a", 0, ""], ["/a", {"czxid": 1}], "create /a with 0 → /a"),
        (
            "create",
            ["/a-", 5, "es"],
            ["/a-7", {"czxid": 1}],
            "create /a- with 5 (ephemeral, sequential) → /a-7",
        ),
        ("setData", ["/a", -1, -1], {"czxid": 1}, "setData /a to -1 ✓"),
        ("delete", ["/a", 0], None, "delete /a (if at version 0) ✓"),
        ("exists", ["/a", True], {"czxid": 1}, "exists /a (sets a watch) → found it"),
        ("setData", ["/a", "ü4", -1], {"czxid": 1}, 'setData /a to "ü4" ✓'),
        ("enter", [6, 2], None, "enter (round 6, participant 2) ✓"),
        ("exists", ["/a", False], None, "exists /a → nothing"),
        ("getData", "/a", [5, {"czxid": 1}], "getData /a → 5"),
        ("getChildren", "/a", [["b", "c"], {"czxid": 1}], 'getChildren /a → ["b", "c"]'),
        ("lead", None, {"token": 4294967319, "requests": 4}, "lead → token 1:23"),
        ("write", 3, [4294967319, 3], "write 3 → token 1:23"),
        ("write", 3, [4294967319, 4], "write 3 → [4294967319, 4]"),
        ("resign", None, {"requests": 1}, "resign ✓"),
        ("multi", [["delete", "/a", -1]], [None], "multi (delete /a) ✓"),
    ],
)
def test_znode_ops_are_formatted(f: str, value: Any, response: Any, expected: str) -> None:
    invocation = Op(0, 0, 0, INVOKE, f, value)
    assert (
        format_call_label(Call(invocation, replace(invocation, type=OK, value=response)))
        == expected
    )
