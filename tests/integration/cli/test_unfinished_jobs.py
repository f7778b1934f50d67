"""A job that did not run, or did not finish, never publishes a green summary or JUnit report."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree as xml

import pytest

import weaklink
from weaklink.harness.cli.main import main

PLAN = "system: toy\nnodes: 1\nworkload: register\ntime_limit: 2s\nrate: 20\n"
OUTPUTS = ["--results-dir", "out", "--junit-xml", "out/junit.xml"]
PASSING = ["chaos", "good.yaml", "--max-time", "1ms", "--seed", "0", "--jobs", "1", *OUTPUTS]
NOT_RUN = "The search did not run"
NOT_FINISHED = "The search did not finish"
# Runs a command that sends itself a signal once its first run is saved.
STOPPED_SEARCH = """
import signal, sys
from weaklink.harness.cli import progress
from weaklink.harness.cli.commands import fuzz
from weaklink.harness.cli.main import main
from weaklink.harness.search import campaign

def stop(options, event):
    if isinstance(event, fuzz.CampaignProgress):
        signal.raise_signal(signal.Signals[sys.argv[1]])

campaign.PROGRESS_INTERVAL_S = 0
fuzz.print_event = stop
progress.LINE_INTERVAL_S = 0
sys.exit(main(sys.argv[2:]))
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process_runs: None) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "summary.md")
    Path("good.yaml").write_text(PLAN)
    Path("invalid.yaml").write_text(PLAN + "no_such_key: 1\n")


def publish() -> str:
    """Return the title of the summary, which the index page and the exit code must agree with."""
    Path("summary.md").unlink(missing_ok=True)
    exit_code = main(["github", "--results-dir", "out"])
    title = Path("summary.md").read_text().splitlines()[0].removeprefix("## ")
    assert f"<h1>{title}</h1>" in Path("out/index.html").read_text()
    assert exit_code == (2 if title in (NOT_RUN, NOT_FINISHED) else 0)
    return title


def count_junit(attribute: str) -> int:
    return int(xml.parse("out/junit.xml").getroot().attrib[attribute])


def check_usage_error_is_published(arguments: str) -> None:
    assert main(PASSING) == 0
    assert main([*arguments.split(), *OUTPUTS]) == 254
    assert (count_junit("tests"), count_junit("errors")) == (1, 1)
    assert publish() == NOT_RUN
    assert "passed" not in Path("summary.md").read_text()

    assert main(PASSING) == 0
    assert main(["chaos", "--help", *OUTPUTS]) == 0
    assert publish() == "Nothing failed"
    assert count_junit("errors") == 0


@pytest.mark.parametrize(
    "arguments",
    [
        pytest.param("chaos invalid.yaml", marks=pytest.mark.quick),
        "chaos good.yaml --max-time soon",
        "chaos good.yaml --no-such-option 3",
        "chaos",
        "fuzz good.yaml --jobs 0",
        "run invalid.yaml",
    ],
)
def test_usage_error_replaces_an_earlier_pass(arguments: str) -> None:
    check_usage_error_is_published(arguments)


@pytest.mark.parametrize("arguments", ["chaos invalid.yaml", "chaos good.yaml --results-dir"])
def test_usage_error_creates_no_results_directory(arguments: str) -> None:
    assert main(arguments.split()) == 254
    assert not Path("results").exists()


@pytest.mark.parametrize("variable", ["GITHUB_RUN_ID", "GITHUB_RUN_ATTEMPT"])
def test_skipped_search_does_not_publish_cached_results(
    variable: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GITHUB_RUN_ID", "1")
    assert main(PASSING) == 0
    assert publish() == "Nothing failed"
    Path("out/other.xml").write_text("<testsuites/>")
    monkeypatch.setenv(variable, "2")
    assert publish() == NOT_RUN
    assert (count_junit("tests"), count_junit("errors")) == (1, 1)
    assert Path("out/other.xml").read_text() == "<testsuites/>"


def test_later_step_does_not_hide_an_error_of_the_same_job(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GITHUB_RUN_ID", "1")
    assert main(["fuzz", "invalid.yaml", "--results-dir", "out"]) == 254
    assert publish() == NOT_RUN
    assert main(PASSING) == 0
    assert publish() == NOT_FINISHED
    monkeypatch.setenv("GITHUB_RUN_ID", "2")
    weaklink.run("good.yaml", results_dir="out")
    assert publish() == "Nothing failed"


@pytest.mark.parametrize(("signal_name", "tests"), [("SIGKILL", 1), ("SIGTERM", 2)])
def test_stopped_search_is_published_as_unfinished(
    signal_name: str, tests: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GITHUB_RUN_ID", "1")
    command = [sys.executable, "-c", STOPPED_SEARCH, signal_name, *PASSING, "--max-time", "1h"]
    assert subprocess.run(command, capture_output=True).returncode != 0
    assert (count_junit("tests"), count_junit("errors")) == (tests, 1)
    assert publish() == NOT_FINISHED
    assert "| 1 | 1 | 0 | 0 | 0 |" in Path("summary.md").read_text()
