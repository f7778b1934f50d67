"""Tests for a run's HTML report and plots, including degenerate histories and render errors."""

from __future__ import annotations

import re
import xml.etree.ElementTree as ET
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.anomalies import (
    concatenate_examples,
    conflicting_cas_example,
    many_processes_example,
    microsecond_ops_example,
    six_op_cycle_example,
    stale_read_example,
)
from weaklink import AvailabilityChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.proof import Proof, make_vertices
from weaklink.harness import report
from weaklink.harness.base.durations import MS
from weaklink.harness.build.describe.plan_info import describe_system
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, NEMESIS, OK, Op
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.report.plots import anomaly as picture
from weaklink.harness.report.proof_view import ProofView
from weaklink.harness.report.text.verdicts import summarize_verdicts
from weaklink.harness.results.checked_run import CheckedRun
from weaklink.harness.results.outcomes import CheckOutcome, compare_with_expected
from weaklink.harness.results.run_directory import find_first_plot

pytestmark = pytest.mark.xdist_group("drawn")  # Render the shared report only once.

PLAN = Plan(
    name="stale",
    system=ComponentSpec("zookeeper"),
    workload=ComponentSpec("register"),
    title="Reads of a <cut off> follower go stale & " + "a very long title " * 12,
    nemesis=(ComponentSpec("partition"),),
    concurrency=5,
    seed=7,
)
PLOT_FILES = ("timeline.svg", "latency.svg", "rate.svg")


def render_report(
    directory: Path, history: History, anomalies: tuple[Anomaly, ...] = (), **changes: Any
) -> list[str]:
    verdict = Verdict.INVALID if anomalies else Verdict.VALID
    results = {
        "linearizable": CheckResult(verdict, "key 5" if anomalies else None, {}, anomalies),
        "stats": CheckResult(
            Verdict.VALID, None, {"ok": {"read": 12, "write": 3}, "rate": 0.123456}
        ),
    }
    outcomes = changes.pop("outcomes", None) or {
        name: CheckOutcome(r.verdict, r.verdict, r.message, r.data) for name, r in results.items()
    }
    plan = changes.pop("plan", PLAN)
    run = CheckedRun(
        directory,
        plan,
        history,
        results,
        system=describe_system(plan),
        outcomes=outcomes,
        duration_s=3.25,
        command="weaklink run plans/stale.yaml --seed 7",
        notes=["7 connections from others were refused"],
    )
    return report.write_report(run)


class ParsedRunPage(HTMLParser):
    """A parser that checks tag nesting, and collects URLs, element IDs and text."""

    VOID_TAGS = frozenset({"meta", "br", "img", "input", "link"})

    def __init__(self, text: str) -> None:
        super().__init__()
        self.open_tags: list[str] = []
        self.urls: list[str] = []
        self.ids: list[str] = []
        self.text = ""
        self.feed(text)
        self.close()

    def handle_startendtag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self._collect_attributes(attrs)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        if tag not in self.VOID_TAGS:
            self.open_tags.append(tag)
        self._collect_attributes(attrs)

    def _collect_attributes(self, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if name in ("src", "href", "xlink:href"):
                self.urls.append(value or "")
            if name == "id":
                self.ids.append(value or "")

    def handle_endtag(self, tag: str) -> None:
        assert self.open_tags and self.open_tags.pop() == tag, f"</{tag}> has no matching start tag"

    def handle_data(self, data: str) -> None:
        self.text += data


def parse_report(directory: Path) -> ParsedRunPage:
    page = ParsedRunPage((directory / "report.html").read_text())
    assert page.open_tags == []
    return page


@pytest.fixture(scope="module")
def anomalous_run() -> tuple[History, tuple[Anomaly, ...]]:
    """Return a history with four example anomalies, the first two on the same key."""
    cycle_history, anomaly = six_op_cycle_example()
    return concatenate_examples(
        [
            stale_read_example(),
            (cycle_history, replace(anomaly, key=5)),
            microsecond_ops_example(),
            many_processes_example(),
        ]
    )


@pytest.fixture(scope="module")
def report_dir(tmp_path_factory: pytest.TempPathFactory, anomalous_run: Any) -> Path:
    """Render the report of `anomalous_run`, and return its directory."""
    directory = tmp_path_factory.mktemp("drawn")
    assert render_report(directory, *anomalous_run) == []
    return directory


@pytest.mark.slow
def test_report_includes_all_plots_and_anomalies(report_dir: Path, anomalous_run: Any) -> None:
    svgs = [report_dir / name for name in PLOT_FILES] + list(report_dir.glob("anomalies/*.svg"))
    assert len(svgs) == 7
    for path in svgs:
        ET.parse(path)
        assert path.stat().st_size < 600_000
    page = parse_report(report_dir)
    for anomaly in anomalous_run[1]:
        assert anomaly.description.split(";")[0] in page.text
    assert {path.relative_to(report_dir).as_posix() for path in svgs} <= set(page.urls)
    assert "weaklink run plans/stale.yaml --seed 7" in page.text
    assert "Not linearizable, as the plan expects" in page.text
    assert "7 connections from others were refused" in page.text


@pytest.mark.slow
def test_each_anomaly_has_its_own_plot_even_if_keys_collide(
    report_dir: Path,
) -> None:
    stems = ["2", "4", "5", "k_1"]
    names = [f"{stem}.svg" for stem in stems]
    file_names = sorted(path.name for path in report_dir.glob("anomalies/*"))
    assert file_names == sorted([*names, "5.png", "index.html"])
    assert find_first_plot(report_dir) == report_dir / "anomalies" / "5.svg"
    index = (report_dir / "anomalies" / "index.html").read_text()
    assert 'href="../report.html"' in index


@pytest.mark.slow
def test_page_loads_no_remote_resources(report_dir: Path) -> None:
    assert all(not re.match(r"\w+:|//", link) for link in parse_report(report_dir).urls)
    text = (report_dir / "report.html").read_text()
    assert "http" not in text.replace("http://www.w3.org/2000/svg", "")


@pytest.mark.slow
def test_element_ids_are_unique(report_dir: Path) -> None:
    ids = parse_report(report_dir).ids
    assert len(ids) == len(set(ids))


@pytest.mark.slow
def test_anomaly_plot_is_deterministic(tmp_path: Path) -> None:
    history, anomaly = conflicting_cas_example()
    outputs = set()
    for _ in range(2):
        picture.plot_anomaly(tmp_path / "x.svg", ProofView(anomaly, history), [], title="t")
        outputs.add(tuple(path.read_bytes() for path in sorted(tmp_path.glob("x.*"))))
    ((png, svg),) = outputs
    assert png and b"compare-and-sets" in svg


@pytest.mark.slow
def test_anomaly_plot_shows_summary_ops_fault_and_reasons(report_dir: Path) -> None:
    text = " ".join(ET.parse(report_dir / "anomalies/5.svg").getroot().itertext())
    for expected in (
        "Not linearizable · key 5",
        "Read by process 3 from n1 returned 4 at 12.353 s",
        "partition of n1 from the other nodes",
        "process 3 → n1",
        "write 7 ✓",
        "read → 4",
        "fits no valid order",
        "did not see the next one's effect (anti-dependency)",
    ):
        assert expected in " ".join(text.split())


@pytest.mark.parametrize(
    "ops",
    [
        [],
        [
            Op(0, 5, NEMESIS, "info", "kill"),
            Op(1, 9, NEMESIS, "info", "kill", ["n1"]),
            Op(2, 9, NEMESIS, "info", "stop-partition"),
            Op(3, 9, "watch", "info", "event"),
            Op(4, 9, 0, INVOKE, "read"),
        ],
        [
            Op(0, 0, 0, INVOKE, "w\x00r\ud800", "\x1b[0m<b>"),
            Op(1, 0, 1, INVOKE, "read"),
            Op(2, 1, 0, OK, "w\x00r\ud800", "漢字😀"),
            Op(3, 1, 1, OK, "read", {"a": [1]}),
        ],
    ],
    ids=["empty", "unfinished-ops", "special-characters"],
)
@pytest.mark.slow
def test_degenerate_histories_render_without_warnings(tmp_path: Path, ops: list[Op]) -> None:
    anomaly = Anomaly(
        "it <is> odd",
        Proof(make_vertices((0,), culprit=0)),
        window=(0, 0),
        key="../..",
    )
    assert render_report(tmp_path, History(ops), (anomaly,)) == []
    assert [p.name for p in sorted(tmp_path.glob("anomalies/*.svg"))] == ["1.svg"]
    for path in tmp_path.glob("**/*.svg"):
        ET.parse(path)
    parse_report(tmp_path)


@pytest.mark.slow
def test_rerendering_is_deterministic_and_removes_old_anomalies(
    tmp_path: Path,
) -> None:
    outputs = []
    for _ in range(2):
        (tmp_path / "anomalies").mkdir()
        (tmp_path / "anomalies" / "old.svg").write_text("")
        assert render_report(tmp_path, History([])) == []
        assert not (tmp_path / "anomalies").exists()
        outputs.append({path.name: path.read_bytes() for path in tmp_path.iterdir()})
    assert outputs[0] == outputs[1]
    assert set(outputs[0]) == {*PLOT_FILES, "report.html"}
    assert "Why this is wrong" not in parse_report(tmp_path).text


def test_plot_failure_becomes_a_note(tmp_path: Path) -> None:
    (tmp_path / "latency.svg").mkdir()
    notes = render_report(tmp_path, History([]))
    assert len(notes) == 1
    assert notes[0].message.startswith("latency.svg could not be rendered: IsADirectoryError")
    assert "latency.svg could not be rendered" in parse_report(tmp_path).text


@pytest.mark.parametrize(
    ("verdict", "expected", "expected_text"),
    [
        (Verdict.INVALID, Verdict.INVALID, "Not linearizable, as the plan expects"),
        (Verdict.INVALID, Verdict.VALID, "Not linearizable"),
        (Verdict.VALID, Verdict.INVALID, "Linearizable, but was expected to fail"),
        (Verdict.UNKNOWN, Verdict.VALID, "Linearizability is unknown"),
        (Verdict.VALID, Verdict.VALID, "Linearizable"),
    ],
)
def test_summary_compares_verdict_with_expectation(
    verdict: str, expected: str, expected_text: str
) -> None:
    outcome = CheckOutcome(verdict, expected, "too little observed")
    assert (
        summarize_verdicts(
            {"stats": CheckOutcome(Verdict.VALID, Verdict.VALID), "linearizable": outcome}
        )[0]
        == expected_text
    )


@pytest.mark.slow
def test_page_shows_outage_duration_of_each_fault(tmp_path: Path) -> None:
    rows: list[tuple[float, Any, str, str, Any]] = [
        (0, 1, INVOKE, "write", 1),
        (90, 1, OK, "write", 1),
        (95, NEMESIS, "info", "kill", {"package": "kill", "targets": "tail"}),
        (
            100,
            NEMESIS,
            "info",
            "kill",
            {"fault": "kill", "state": "installed", "description": "n3"},
        ),
        (101, 1, INVOKE, "write", 2),
        (813, 1, OK, "write", 2),
    ]
    history = History([Op(i, round(at * MS), *rest) for i, (at, *rest) in enumerate(rows)])
    outcomes = {
        "availability": compare_with_expected(
            "", AvailabilityChecker().check(history, UnlimitedBudget()), {}
        )
    }
    assert render_report(tmp_path, history, outcomes=outcomes) == []
    text = ParsedRunPage((tmp_path / "report.html").read_text()).text
    assert "kill tail, once: write 712 ms" in text
    assert "write 712 ms" in text[text.index("longest outage") :]
    assert "outage 712 ms" in (tmp_path / "latency.svg").read_text()
