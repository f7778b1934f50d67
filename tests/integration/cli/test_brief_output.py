"""What `run`, `fuzz` and `list` print without -v, and `run --fail-fast`."""

from __future__ import annotations

import json
import multiprocessing
import sys
from pathlib import Path
from xml.etree import ElementTree as xml

import pytest

from weaklink.harness.cli.commands.fuzz import format_accept_lines
from weaklink.harness.cli.main import main
from weaklink.harness.plan.lookup import find_bundled_plan

Output = pytest.CaptureFixture[str]

PASSING = "system: toy\nnodes: 1\nworkload: {name: register, keys: 2}\ntime_limit: 1s\n"
FAILING = PASSING + "expect: {linearizable: invalid}\n"
STALE_READ = "run demo-craq --driver sim --set system.bug=clean-without-query"


@pytest.fixture(autouse=True)
def work_in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("WEAKLINK_PLOT", "no")
    Path("good.yaml").write_text(PASSING)
    Path("bad.yaml").write_text(FAILING)


def read_outcomes() -> list[tuple[str | None, str]]:
    """Return the plan and the outcome of each test in the JUnit file."""
    outcomes = []
    for case in xml.parse("junit.xml").iter("testcase"):
        tags = [child.tag for child in case if child.tag in ("failure", "error", "skipped")]
        outcomes.append((case.get("classname"), tags[0] if tags else "passed"))
    return outcomes


def test_failing_run_shows_the_anomaly_its_faults_and_its_graph(capsys: Output) -> None:
    assert main([*STALE_READ.split(), "--set", "driver_options.invariants=false"]) == 1
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) <= 12 and "stale read" in lines[2]
    assert "packet n2" in lines[3] and lines[4].endswith("the anomaly is observed")
    (graph,) = (line.split()[1] for line in lines if line.startswith("  Graph:"))
    assert Path(graph).is_file()


def test_late_recovery_is_described_once(capsys: Output) -> None:
    Path("late.yaml").write_text(
        "system: {name: raft, election_timeout: 8s}\nworkload: register\nrate: 10\n"
        "nemesis: [{fault: kill, targets: all, at: 1s, duration: 1s}]\n"
        "time_limit: 25s\nrecovery_time: 5s\n"
    )
    assert main(["run", "late.yaml"]) == 1
    assert capsys.readouterr().out.count("recovered after") == 1


@pytest.mark.quick
def test_fail_fast_reports_the_remaining_runs_as_not_run(capsys: Output) -> None:
    Path("later.yaml").write_text(PASSING + "test_count: 2\n")
    command = "run good.yaml bad.yaml later.yaml --jobs 1 --fail-fast --junit-xml junit.xml"
    assert main(command.split()) == 1
    assert capsys.readouterr().out.splitlines()[-2:] == [
        "NOT RUN  later (2 runs) (--fail-fast)",
        "4 runs: 1 passed, 1 failed, 2 not run",
    ]
    skipped = [("later", "skipped")] * 2
    assert read_outcomes() == [("good", "passed"), ("bad", "failure"), *skipped]
    assert not Path("results/later").exists()


def test_fail_fast_lets_other_workers_finish_and_starts_no_more(capsys: Output) -> None:
    command = "run bad.yaml --test-count 6 --jobs 2 --fail-fast --json --junit-xml junit.xml"
    assert main(command.split()) == 1
    documents = list(map(json.loads, capsys.readouterr().out.splitlines()))
    assert [document["seed"] for document in documents] == list(range(6))
    assert [document["exit_code"] for document in documents] == [1, 1, None, None, None, None]
    assert [outcome for _, outcome in read_outcomes()] == ["failure"] * 2 + ["skipped"] * 4
    assert not multiprocessing.active_children()


def test_fail_fast_marks_the_remaining_cells_of_a_matrix(capsys: Output) -> None:
    assert main("run bad.yaml --matrix rate=50,60,70 --jobs 1 --fail-fast".split()) == 1
    assert "(sim, 3 combinations, 1 run, 2 not run)" in capsys.readouterr().out


def test_fuzz_ends_with_what_it_did_not_test(capsys: Output) -> None:
    command = "fuzz raft-kv --max-time 0.01s --jobs 1 --seed 1".split()
    main(command)
    output = capsys.readouterr().out
    untested = [line for line in output.splitlines() if line.startswith("not tested: ")]
    assert untested[0].startswith("not tested: corrupt-last. ")
    assert "These faults took effect in no run" in untested[1]
    assert "pairs of faults at the same time" in untested[2]
    assert "runs with each fault" not in output
    main([*command, "-v"])
    assert "runs with each fault" in capsys.readouterr().out


@pytest.mark.quick
def test_list_fits_on_two_screens(capsys: Output) -> None:
    assert main(["list"]) == 0
    output = capsys.readouterr().out
    lines = output.splitlines()
    assert len(lines) <= 90 and max(len(line) for line in lines if "plans in" not in line) <= 100
    assert "craq-kill-tail" in output and "redis-failover" in output


@pytest.mark.parametrize("command", ["list", "validate"])
def test_missing_server_and_library_are_named_with_their_installation(
    command: str, capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    probe = "weaklink.harness.drivers.live.platforms.capability_probe.is_installed"
    monkeypatch.setattr(probe, lambda name: name != "redis-server")
    monkeypatch.setitem(sys.modules, "redis", None)
    assert main([command, "redis-synced"]) == 0
    output = capsys.readouterr().out
    assert "needs the Python library redis: " in output and "apt-get install redis-server" in output


def test_plan_with_a_version_needs_only_the_installer(
    capsys: Output, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setitem(sys.modules, "rattler", None)
    assert main(["list", "postgres-12-write-skew"]) == 0
    (need,) = (line for line in capsys.readouterr().out.splitlines() if " needs " in line)
    assert "needs the extra weaklink[versions]" in need


def test_missing_program_is_named_without_the_value_of_a_variable(
    capsys: Output, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TOKEN", "sEcretValue99")
    assert (
        main(["validate", "pouchdb-killed", "--set", 'system.command=["x${TOKEN}", "{client}"]'])
        == 0
    )
    output = capsys.readouterr().out
    assert "needs the program x${TOKEN}" in output and "sEcretValue99" not in output


@pytest.mark.parametrize(("delay", "is_mentioned"), [("50ms", True), ("1ms", False)])
def test_summary_has_the_latency_only_if_a_fault_raised_it(
    capsys: Output, delay: str, is_mentioned: bool
) -> None:
    fault = f"{{fault: slow, targets: n2, delay: {delay}, at: 1s, duration: 1s}}"
    plan = f"{{system: craq, workload: register, rate: 40, time_limit: 2s, nemesis: [{fault}]}}"
    Path("slow.yaml").write_text(plan)
    assert main(["run", "slow.yaml", "--seed", "1"]) == 0
    assert ("ms before the faults, and" in capsys.readouterr().out) == is_mentioned


def test_several_plans_share_one_accept_command_and_bundled_ones_have_their_names() -> None:
    command, plans = format_accept_lines(
        [find_bundled_plan("raft-kv"), Path("a.yaml")], Path("out")
    )
    assert " accept PLAN --results-dir out " in command
    assert plans.endswith(": raft-kv a.yaml")
