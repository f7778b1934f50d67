"""A run's page and pictures: what is written, what it says, and that nothing stops it."""

from __future__ import annotations

import re
import xml.etree.ElementTree as ET
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.anomalies import (
    cas_chain,
    crowd,
    micro,
    one_after_the_other,
    six_cycle,
    stale_read,
)
from weaklink import Availability
from weaklink.checker.base.budget import Unlimited
from weaklink.harness import report
from weaklink.harness.base.durations import MS
from weaklink.harness.contracts.checker import Anomaly, Result, Verdict
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, NEMESIS, OK, Op
from weaklink.harness.plan.schema import Named, Plan
from weaklink.harness.report.html.run_page import summary
from weaklink.harness.report.plots import anomaly as picture
from weaklink.harness.report.plots.swimlanes import index_calls
from weaklink.harness.runner.plan_info import describe_system
from weaklink.harness.store.run_result import Judged, judge

pytestmark = pytest.mark.xdist_group("drawn")  # the run is drawn once

PLAN = Plan(
    name="stale",
    system=Named("zookeeper"),
    workload=Named("register"),
    title="Reads of a <cut off> follower go stale & " + "a very long title " * 12,
    nemesis=(Named("partition"),),
    concurrency=5,
    seed=7,
)
PICTURES = ("timeline.svg", "latency.svg", "rate.svg")


def draw(
    folder: Path, history: History, anomalies: tuple[Anomaly, ...] = (), **changes: Any
) -> list[str]:
    verdict = Verdict.INVALID if anomalies else Verdict.VALID
    results = {
        "linearizable": Result(verdict, "key 5" if anomalies else None, {}, anomalies),
        "stats": Result(Verdict.VALID, None, {"ok": {"read": 12, "write": 3}, "rate": 0.123456}),
    }
    judged = changes.pop("judged", None) or {
        name: Judged(r.verdict, r.verdict, r.cause, r.data) for name, r in results.items()
    }
    plan = changes.pop("plan", PLAN)
    return report.draw(
        folder,
        plan,
        history,
        results,
        system=describe_system(plan),
        judged=judged,
        duration=3.25,
        command="weaklink run plans/stale.yaml --seed 7",
        told=["7 connections from others were refused"],
    )


class Page(HTMLParser):
    """Checks that tags nest, and collects what a browser would load and the ids there are."""

    VOID = frozenset({"meta", "br", "img", "input", "link"})

    def __init__(self, text: str) -> None:
        super().__init__()
        self.stack: list[str] = []
        self.loads: list[str] = []
        self.ids: list[str] = []
        self.words = ""
        self.feed(text)
        self.close()

    def handle_startendtag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self._note(attrs)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        if tag not in self.VOID:
            self.stack.append(tag)
        self._note(attrs)

    def _note(self, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if name in ("src", "href", "xlink:href"):
                self.loads.append(value or "")
            if name == "id":
                self.ids.append(value or "")

    def handle_endtag(self, tag: str) -> None:
        assert self.stack and self.stack.pop() == tag, f"</{tag}> closes nothing"

    def handle_data(self, data: str) -> None:
        self.words += data


def page(folder: Path) -> Page:
    made = Page((folder / "report.html").read_text())
    assert made.stack == []
    return made


@pytest.fixture(scope="module")
def run() -> tuple[History, tuple[Anomaly, ...]]:
    """Examples, the first two of one key."""
    six, anomaly = six_cycle()
    return one_after_the_other([stale_read(), (six, replace(anomaly, key=5)), micro(), crowd()])


@pytest.fixture(scope="module")
def drawn(tmp_path_factory: pytest.TempPathFactory, run: Any) -> Path:
    """The folder of that run, drawn."""
    folder = tmp_path_factory.mktemp("drawn")
    assert draw(folder, *run) == []
    return folder


def test_every_example_is_drawn_whole(drawn: Path, run: Any) -> None:
    svgs = [drawn / name for name in PICTURES] + list(drawn.glob("anomalies/*.svg"))
    assert len(svgs) == 7
    for path in svgs:
        ET.parse(path)
        assert path.stat().st_size < 600_000
    made = page(drawn)
    for anomaly in run[1]:
        assert anomaly.sentence.split(";")[0] in made.words
    assert "first-error" in made.ids
    assert "#first-error" in made.loads
    assert "weaklink run plans/stale.yaml --seed 7" in made.words
    assert "Not linearizable, as the plan expects" in made.words
    assert "7 connections from others were refused" in made.words


def test_each_anomaly_has_a_picture_and_a_page_of_its_own_also_where_the_key_is_taken(
    drawn: Path,
) -> None:
    stems = ["2", "4", "5", "k_1"]
    names = [f"{stem}.{kind}" for stem in stems for kind in ("html", "svg")]
    found = sorted(path.name for path in drawn.glob("anomalies/*"))
    assert found == sorted([*names, "5.png", "index.html"])
    assert report.first_picture(drawn) == drawn / "anomalies" / "5.svg"
    index = (drawn / "anomalies" / "index.html").read_text()
    assert all(f'href="{stem}.html"' in index for stem in stems)
    assert 'href="2.html"' in (drawn / "anomalies" / "5.html").read_text()


def test_page_loads_nothing_from_a_network(drawn: Path) -> None:
    assert all(not re.match(r"\w+:|//", link) for link in page(drawn).loads)
    assert "http" not in re.sub(r'xmlns(:\w+)?="[^"]*"', "", (drawn / "report.html").read_text())


def test_links_within_the_page_have_their_targets_once(drawn: Path) -> None:
    made = page(drawn)
    inside = {link[1:] for link in made.loads if link.startswith("#")}
    assert inside <= set(made.ids)
    assert all(made.ids.count(target) == 1 for target in inside)


def test_an_anomaly_is_the_same_bytes_each_time(tmp_path: Path) -> None:
    history, anomaly = cas_chain()
    made = set()
    for _ in range(2):
        picture.draw(tmp_path / "x.svg", anomaly, index_calls(history), [], title="t")
        made.add(tuple(path.read_bytes() for path in sorted(tmp_path.glob("x.*"))))
    ((png, svg),) = made
    assert png and b"compare-and-sets" in svg


def test_anomaly_says_sentence_operations_fault_and_reasons(drawn: Path) -> None:
    words = " ".join(ET.parse(drawn / "anomalies/5.svg").getroot().itertext())
    for expected in (
        "Not linearizable · key 5",
        "read by process 3 from n1 returned 4 at 12.353 s",
        "partition [n1] | [n2 n3]",
        "process 3 → n1",
        "write 7 ✓",
        "read → 4",
        "write 9 ?",
        "cas 7→8 ✗ busy",
        "cannot be placed",
        "overwritten: read a value that the other replaced",
    ):
        assert expected in " ".join(words.split())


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
    ids=["empty", "nothing-ends", "odd-letters-in-no-time"],
)
def test_odd_histories_are_drawn_without_a_note(tmp_path: Path, ops: list[Op]) -> None:
    anomaly = Anomaly("it <is> odd", at=0, core=(0,), ops=(0, 99), window=(0, 0), key="../..")
    assert draw(tmp_path, History(ops), (anomaly,)) == []
    assert [p.name for p in sorted(tmp_path.glob("anomalies/*.svg"))] == ["1.svg"]
    for path in tmp_path.glob("**/*.svg"):
        ET.parse(path)
    page(tmp_path)


def test_valid_run_drawn_again_is_the_same_bytes_and_has_no_anomalies_of_before(
    tmp_path: Path,
) -> None:
    made = []
    for _ in range(2):
        (tmp_path / "anomalies").mkdir()
        (tmp_path / "anomalies" / "old.svg").write_text("")
        assert draw(tmp_path, History([])) == []
        assert not (tmp_path / "anomalies").exists()
        made.append({path.name: path.read_bytes() for path in tmp_path.iterdir()})
    assert made[0] == made[1]
    assert set(made[0]) == {*PICTURES, "report.html"}
    assert "first-error" not in page(tmp_path).ids


def test_picture_that_cannot_be_drawn_is_a_note(tmp_path: Path) -> None:
    (tmp_path / "latency.svg").mkdir()
    notes = draw(tmp_path, History([]))
    assert len(notes) == 1
    assert notes[0].message.startswith("latency.svg could not be drawn: IsADirectoryError")
    assert "latency.svg could not be drawn" in page(tmp_path).words


@pytest.mark.parametrize(
    ("verdict", "expected", "words"),
    [
        (Verdict.INVALID, Verdict.INVALID, "Not linearizable, as the plan expects"),
        (Verdict.INVALID, Verdict.VALID, "Not linearizable"),
        (Verdict.VALID, Verdict.INVALID, "Linearizable, but was expected to fail"),
        (Verdict.UNKNOWN, Verdict.VALID, "Not known whether it is linearizable"),
        (Verdict.VALID, Verdict.VALID, "Linearizable"),
    ],
)
def test_summary_says_the_verdict_beside_the_expectation(
    verdict: str, expected: str, words: str
) -> None:
    judged = Judged(verdict, expected, "too little observed")
    assert (
        summary({"stats": Judged(Verdict.VALID, Verdict.VALID), "linearizable": judged})[0] == words
    )


def test_page_says_in_words_how_long_each_fault_was_felt(tmp_path: Path) -> None:
    rows: list[tuple[float, Any, str, str, Any]] = [
        (0, 1, INVOKE, "write", 1),
        (90, 1, OK, "write", 1),
        (95, NEMESIS, "info", "kill", {"package": "kill", "targets": "tail"}),
        (100, NEMESIS, "info", "kill", {"fault": "kill", "state": "installed", "shape": "n3"}),
        (101, 1, INVOKE, "write", 2),
        (813, 1, OK, "write", 2),
    ]
    history = History([Op(i, round(at * MS), *rest) for i, (at, *rest) in enumerate(rows)])
    judged = {"availability": judge("", Availability().check(history, Unlimited()), {})}
    assert draw(tmp_path, history, judged=judged) == []
    words = Page((tmp_path / "report.html").read_text()).words
    assert "kill tail, once: write 712 ms" in words
    assert "write 712 ms" in words[words.index("longest outage") :]
    assert "none for 712 ms" in (tmp_path / "latency.svg").read_text()
