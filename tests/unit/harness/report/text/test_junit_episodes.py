"""JUnit XML has a test case for each episode, next to that of the whole test."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from xml.etree import ElementTree as xml

import pytest
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.symptoms import STALE_READ, Promise
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.report.text.junit import MAX_RUNS_WITH_EPISODES, write_junit_xml
from weaklink.harness.results.episode_table import (
    Disturbance,
    EpisodeCell,
    EpisodeFinding,
    EpisodeRow,
    EpisodeTable,
)
from weaklink.harness.results.run_evidence import Coverage, RunEvidence
from weaklink.harness.results.run_result import RunResult


def make_row(name: str, verdict: Verdict) -> EpisodeRow:
    return EpisodeRow(name, {Promise.ANSWERS: EpisodeCell(verdict)}, duration_ns=10 * SECOND)


PASSED = make_row("pause", Verdict.VALID)
UNDECIDED = make_row("crash", Verdict.UNKNOWN)
FINDING = EpisodeFinding(
    STALE_READ,
    Verdict.INVALID,
    ("isolate",),
    Disturbance.WITHOUT_CRASH,
    "n1 returned <a>\x00",
    details=("\x1b[2J",),
    run="second",
    graph="anomalies/1.svg",
    command="weaklink run store.yaml --episode isolate",
)
FAILED_TEST = RunResult(
    plan="store",
    title="",
    seed=1,
    driver=DriverKind.SIM,
    started="",
    directory=Path("results/store/first"),
    results={},
    exit_code=EXIT_FAILED,
    duration_s=1,
    ops=0,
    reproduce="",
    evidence=RunEvidence(coverage=Coverage(excluded={"wipe": "no backup"})),
    episode_table=EpisodeTable(
        (PASSED, make_row("isolate", Verdict.INVALID), UNDECIDED),
        (FINDING,),
        unfinished=("corrupt",),
        duration_s=6,
    ),
)


def write(tmp_path: Path, *runs: RunResult) -> xml.Element:
    write_junit_xml(tmp_path / "junit.xml", runs, with_episodes=True)
    return xml.parse(tmp_path / "junit.xml").getroot()


def list_results(root: xml.Element) -> dict[str, str]:
    tags = ("failure", "error", "skipped")
    return {
        case.attrib["name"]: "".join(child.tag for child in case if child.tag in tags)
        for case in root.iter("testcase")
    }


def test_each_episode_has_its_result_and_the_totals_add_up(tmp_path: Path) -> None:
    root = write(tmp_path, FAILED_TEST)
    assert list_results(root) == {
        "seed 1 (sim)": "failure",
        "pause, seed 1 (sim)": "",
        "isolate, seed 1 (sim)": "failure",
        "crash, seed 1 (sim)": "error",
        "corrupt, seed 1 (sim)": "skipped",
        "wipe, seed 1 (sim)": "skipped",
    }
    totals = {"tests": "6", "failures": "2", "errors": "1", "skipped": "2", "time": "6.000"}
    assert totals.items() <= root.attrib.items() and totals.items() <= root[0].attrib.items()
    text = root.findtext(".//testcase[@name='isolate, seed 1 (sim)']/failure")
    assert "results/store/second/anomalies/1.svg" in text and FINDING.command in text


@pytest.mark.parametrize(("exit_code", "tag"), [(EXIT_FAILED, "failure"), (EXIT_UNKNOWN, "error")])
def test_reason_that_belongs_to_no_episode_fails_the_report(
    tmp_path: Path, exit_code: int, tag: str
) -> None:
    run = replace(FAILED_TEST, exit_code=exit_code, episode_table=EpisodeTable((PASSED,)))
    assert list_results(write(tmp_path, run))["seed 1 (sim)"] == tag


@pytest.mark.parametrize(
    "changes",
    [
        {"accepted_reason": "known"},
        {"exit_code": EXIT_OK, "episode_table": EpisodeTable((UNDECIDED,))},
    ],
)
def test_no_episode_fails_a_test_that_passed_or_was_accepted(
    tmp_path: Path, changes: dict[str, Any]
) -> None:
    root = write(tmp_path, replace(FAILED_TEST, **changes))
    assert (root.get("failures"), root.get("errors")) == ("0", "0")
    assert list_results(root)["crash, seed 1 (sim)"] == "skipped"


def test_seeds_and_cells_keep_distinct_names(tmp_path: Path) -> None:
    runs = [
        replace(FAILED_TEST, seed=seed, cell={"nodes": nodes}) for seed in (1, 2) for nodes in "35"
    ]
    assert len(list_results(write(tmp_path, *runs))) == 4 * 6


def test_many_runs_have_one_case_each(tmp_path: Path) -> None:
    runs = [replace(FAILED_TEST, seed=seed) for seed in range(MAX_RUNS_WITH_EPISODES + 1)]
    assert write(tmp_path, *runs).get("tests") == str(len(runs))
