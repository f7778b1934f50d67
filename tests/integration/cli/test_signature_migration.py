"""Tests with a results directory that commit 14927e07 wrote, trimmed to its essential files."""

from __future__ import annotations

import json
import shutil
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.support.paths import DATA
from weaklink.harness import report
from weaklink.harness.base.errors import UserError
from weaklink.harness.cli import signature_migration
from weaklink.harness.cli.execution import run_catching_errors
from weaklink.harness.cli.legacy_failure_text import is_same_failure
from weaklink.harness.cli.main import main
from weaklink.harness.cli.signature_migration import convert_signatures, load_results_with_findings
from weaklink.harness.contracts.findings import Finding, IdentityValue
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import Plan, dump_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store.campaign_stats import RunTally, load_tallies
from weaklink.harness.store.run_directory import load_results, safe_read_json, write_json
from weaklink.harness.store.run_result import failure_signatures
from weaklink.harness.store.triage import (
    FAILURES_FILE,
    ONGOING,
    FailureExample,
    FailureRecord,
    load_triage,
)

RESULTS = Path("results")
OLD_STALE_READ = "toy: linearizable: read returned #, after another operation"
OLD_INVARIANT = "craq with two-configs-one-epoch: invariants: two layouts have version #"
OLD_ERROR = "python3: broke off: there is no missing.py in #, where weaklink runs"


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shutil.copytree(DATA / "project_of_14927e07", tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)


def saved_run(name: str) -> Path:
    return min((RESULTS / name).glob("2*"))


def saved_plan(name: str) -> Plan:
    return read_plan(saved_run(name) / "plan.yaml")


def known_failures() -> dict[str, FailureRecord]:
    return safe_read_json(RESULTS / FAILURES_FILE, dict[str, FailureRecord])


def read_json_files() -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in RESULTS.rglob("*.json")}


@pytest.mark.parametrize(
    ("name", "seed", "needs_replay"),
    [
        pytest.param("toy", 2, False, id="violation"),
        pytest.param("early", 7, False, id="unknown-verdict"),
        pytest.param("layouts", 0, True, id="invariant"),
        pytest.param("nostart", 7, True, id="error", marks=pytest.mark.live),
        pytest.param("orders", 7, False, id="property", marks=pytest.mark.live),
        pytest.param("crash", 7, False, id="node-crash", marks=pytest.mark.live),
    ],
)
def test_known_failure_is_not_new_when_it_recurs(
    name: str, seed: int, needs_replay: bool, tmp_path: Path
) -> None:
    convert_signatures(RESULTS, lambda plan: needs_replay and plan.name == name)
    options = RunOptions(results_dir=tmp_path / "scratch", retention=Retention.NONE)
    outcome = run_catching_errors(replace(saved_plan(name), seed=seed), options)
    next_day = load_triage(RESULTS).sessions[-1].end_time + timedelta(days=1)
    next_session = RunTally(next_day, next_day)
    next_session.add_run(outcome, next_day, "", outcome.signature)

    groups = load_triage(RESULTS, unsaved=next_session).groups

    (recurred,) = (group for group in groups if group.signature == outcome.signature)
    assert (recurred.state, recurred.runs, len(groups)) == (ONGOING, 2, 6)


def test_conversion_keeps_the_record_of_a_failure() -> None:
    before = known_failures()[OLD_STALE_READ]
    assert before.link and before.examples
    convert_signatures(RESULTS, lambda plan: False)
    after = known_failures()[
        'toy: linearizable: real-time-conflict(operation="read", outcome="ok")'
    ]
    assert after == replace(before, former_signatures=[OLD_STALE_READ])


def test_untrusted_plan_is_not_replayed_but_can_be_converted_later(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with monkeypatch.context() as patched:
        patched.setattr(signature_migration, "_replay", pytest.fail)
        convert_signatures(RESULTS, lambda plan: False)
    assert {OLD_INVARIANT, OLD_ERROR} <= known_failures().keys()
    convert_signatures(RESULTS, lambda plan: plan.name == "layouts")
    assert OLD_INVARIANT not in known_failures()


def test_failure_that_no_longer_reproduces_keeps_its_signature() -> None:
    plan = saved_run("layouts") / "plan.yaml"
    plan.write_text(plan.read_text().replace("  bug: two-configs-one-epoch\n", ""))
    convert_signatures(RESULTS, lambda plan: plan.name == "layouts")
    assert OLD_INVARIANT in known_failures()

    converted = read_json_files()
    convert_signatures(RESULTS, lambda plan: plan.name == "layouts" and pytest.fail("replayed"))
    assert read_json_files() == converted


@pytest.mark.usefixtures("in_process_runs")
@pytest.mark.parametrize("command", [["run"], ["chaos", "--budget", "0s", "--seed", "0"]])
def test_commands_that_run_plans_convert_first(
    command: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    # Pruning would delete the saved runs because of their age.
    monkeypatch.setattr("weaklink.harness.cli.failure_db.prune_old_results", lambda *_: None)
    Path("layouts.yaml").write_text(dump_plan(saved_plan("layouts")))
    assert main([*command, "layouts.yaml"]) == 1
    signatures = {run.signature for run in load_triage(RESULTS).runs if run.plan == "layouts"}
    assert len(signatures) == 1 and signatures <= known_failures().keys()
    assert OLD_ERROR in known_failures()  # Another program's plan is not run.


@pytest.mark.parametrize(
    ("name", "check", "exit_code"),
    [
        ("toy", "linearizable", 1),
        ("early", "faults-applied", 2),
        ("layouts", "invariants", 1),
        ("orders", "every accepted order is stored", 1),
        ("crash", "node-crashes", 1),
    ],
)
def test_old_run_can_be_checked_again(
    name: str, check: str, exit_code: int, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["check", str(saved_run(name)), "--json"]) == exit_code
    results = json.loads(capsys.readouterr().out)["results"]
    assert results[check]["verdict"] == ("invalid" if exit_code == 1 else "unknown")
    assert not {"faults", "nodes"} & results.keys()


@pytest.mark.parametrize("name", ["crash", "nostart"])
def test_report_and_index_of_an_old_run_can_be_written(name: str) -> None:
    assert main(["report", str(saved_run(name))]) == 0
    assert (saved_run(name) / "report.html").is_file()
    assert report.write_results_index(RESULTS).read_text().count("<article ") == len(
        known_failures()
    )


@pytest.mark.usefixtures("in_process_runs")
def test_replay_of_an_old_run_gives_the_same_history() -> None:
    old = saved_run("toy")
    assert main(["replay", str(old)]) == 1
    replayed = RESULTS / "latest"
    assert replayed.resolve() != old.resolve()
    assert (replayed / "history.jsonl").read_bytes() == (old / "history.jsonl").read_bytes()


@pytest.mark.parametrize(
    ("name", "code"), [("toy", "real-time-conflict"), ("layouts", "craq-layout-conflict")]
)
def test_shrinker_gets_the_findings_of_an_old_run(name: str, code: str) -> None:
    results = load_results_with_findings(saved_run(name), saved_plan(name))
    assert failure_signatures(results)[0].code == code


def edit_results(name: str, **changes: object) -> None:
    path = saved_run(name) / "results.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | changes))


def converted_signature(name: str) -> str:
    return read_signature(saved_run(name))


def test_replay_with_another_history_is_no_evidence() -> None:
    history = saved_run("layouts") / "history.jsonl"
    history.write_text("".join(history.read_text().splitlines(keepends=True)[:-1]))
    convert_signatures(RESULTS, lambda plan: plan.name == "layouts")
    assert converted_signature("layouts") == OLD_INVARIANT
    with pytest.raises(UserError):
        load_results_with_findings(saved_run("layouts"), saved_plan("layouts"))


@pytest.mark.live
def test_replay_with_another_error_is_no_evidence() -> None:
    edit_results("nostart", notes=["port 7000 is taken"])
    convert_signatures(RESULTS, lambda plan: plan.name == "nostart")
    assert converted_signature("nostart") == OLD_ERROR


@pytest.mark.parametrize(
    ("log", "identity"), [("bad config", ""), ("KeyError: 5", '(output="KeyError")')]
)
def test_start_failure_is_converted_from_its_record(log: str, identity: str) -> None:
    note = f"node n1 ended before it was ready; last lines of x: \n  {log} (all of it: y)"
    edit_results("nostart", notes=[note])
    convert_signatures(RESULTS, lambda plan: False)
    assert converted_signature("nostart").endswith(f": error: node-start-failed{identity}")


@pytest.mark.parametrize(
    ("check", "cause", "expected"),
    [
        ("Own", "82 orders lack a receipt", 'custom(message="# orders lack a receipt")'),
        (
            "invariants",
            "n1 lost entry 3; the run was stopped there, at 1.000 s",
            'invariant-violated(output="node lost entry #")',
        ),
        (
            "invariants",
            "n1 ended by itself with KeyError in own.f, line 4; the run was stopped there, at 1 s",
            'node-crashed(exception="KeyError", function="own.f")',
        ),
    ],
)
def test_text_from_user_code_is_converted_from_its_record(
    check: str, cause: str, expected: str
) -> None:
    plan = saved_plan("early")
    plan = replace(plan, system=replace(plan.system, name="own:Store"), checkers=("own:Own",))
    (saved_run("early") / "plan.yaml").write_text(dump_plan(plan))
    result = {"verdict": "invalid", "expected": "valid", "cause": cause}
    edit_results("early", results={check: result})
    convert_signatures(RESULTS, lambda plan: False)
    assert converted_signature("early").endswith(f": {check}: {expected}")


def copy_run(name: str, number: int, old: str = "", new: str = "") -> Path:
    """Copy a saved run, and replace `old` with `new` in the copy's results.json."""
    original = saved_run(name)
    copy = shutil.copytree(original, original.with_name(f"20270101T0000{number:02}.000+0000"))
    (copy / "results.json").write_text((original / "results.json").read_text().replace(old, new))
    return copy


def read_signature(run_dir: Path) -> str:
    return str(load_results(run_dir)["signature"])


def test_crashes_with_one_old_signature_are_converted_separately(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    old = converted_signature("crash")
    types = ["Corrupt", "queue.Empty", "OSError", "ValueError", "ValueError"]
    copies = [copy_run("crash", n, "KeyError: 5", name) for n, name in enumerate(types)]
    run_dirs = [str(copy.relative_to(RESULTS)) for copy in copies]
    known, example = known_failures(), FailureExample(f"{run_dirs[0]}/plan.yaml")
    known[old].count += len(copies)
    known[old].examples.append(example)
    write_json(RESULTS / FAILURES_FILE, known)
    ((path, tally),) = (
        (path, tally) for path, tally in load_tallies(RESULTS).items() if old in tally.failures
    )
    tally.directories += run_dirs
    tally.failures[old].runs += len(copies)
    write_json(path, tally)
    monkeypatch.setattr(signature_migration, "_rechecked_signature", lambda *_: "")

    convert_signatures(RESULTS, lambda plan: False)

    template = 'server: node-crashes: node-crashed(output="{}", service="api")'
    assert list(map(read_signature, copies)) == list(map(template.format, types))
    counts = {template.format(name): types.count(name) or 1 for name in [*types, "KeyError"]}
    known = known_failures()
    assert {name: known[name].count for name in counts} == counts and old not in known
    assert known[template.format("Corrupt")].examples == [example]
    assert {
        name: seen.runs for name, seen in load_tallies(RESULTS)[path].failures.items()
    } == counts


def test_run_with_another_record_does_not_inherit_a_signature() -> None:
    other = copy_run("layouts", 0, '"cause": "', '"cause": "another invariant: ')
    (other / "plan.yaml").write_text(dump_plan(replace(saved_plan("layouts"), seed=99)))
    convert_signatures(RESULTS, lambda plan: plan.name == "layouts" and plan.seed != 99)
    assert converted_signature("layouts").endswith("craq-layout-conflict")
    assert read_signature(other) == OLD_INVARIANT and OLD_INVARIANT in known_failures()


def test_number_of_replays_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    for number in range(signature_migration.MAX_REPLAYS + 1):
        copy_run("layouts", number, '"cause": "', f'"cause": "x{"x" * number} ')
    replayed: list[Path] = []
    monkeypatch.setattr(
        signature_migration, "_reproduce", lambda run_dir, *_: replayed.append(run_dir)
    )
    convert_signatures(RESULTS, lambda plan: plan.name == "layouts")
    assert len(replayed) == signature_migration.MAX_REPLAYS


@pytest.mark.parametrize(
    ("check", "verdict", "cause", "expected"),
    [
        ("p", "unknown", "the checker broke: Full: 1", 'checker-crashed(exception="Full")'),
        ("p", "unknown", "the checker broke: UserError: x", "# of # missing"),  # Needs a replay.
        ("p", "invalid", "order 8 is lost", 'property-function-failed(message="order # is lost")'),
        ("stats", "unknown", "processor time limit of 1 s: not decided", "unknown: time-limit"),
        ("stats", "unknown", "memory limit of 1 GB: not decided", "unknown: memory-limit"),
    ],
)
def test_result_that_a_recheck_cannot_repeat_is_converted_from_its_record(
    check: str, verdict: str, cause: str, expected: str
) -> None:
    plan = replace(saved_plan("orders"), properties=({"name": "p", "python": "own:check"},))
    (saved_run("orders") / "plan.yaml").write_text(dump_plan(plan))
    result = {"verdict": verdict, "expected": "valid", "cause": cause}
    edit_results("orders", results={check: result})
    convert_signatures(RESULTS, lambda plan: False)
    assert converted_signature("orders").endswith(f": {expected}")


@pytest.mark.parametrize(
    ("event", "code"),
    [
        ("did not answer 'init' in 10 s", "node-start-timeout"),
        ("answered 'init' with an error: {}", "node-start-failed"),
        ("ended by itself", "node-crashed"),
    ],
)
def test_error_of_a_node_is_converted_from_its_record(event: str, code: str) -> None:
    edit_results("nostart", notes=[f"node n1 {event}; last lines of x: (empty)"])
    convert_signatures(RESULTS, lambda plan: False)
    assert converted_signature("nostart").endswith(f": error: {code}")


def test_one_trusted_run_converts_all_runs_with_its_signature() -> None:
    original = saved_run("layouts")
    for day in range(signature_migration.MAX_REPLAYS_PER_RECORD):
        shrunk = shutil.copytree(original, original.with_name(f"2027010{day + 1}T000000.000+0000"))
        (shrunk / "plan.yaml").write_text(dump_plan(replace(saved_plan("layouts"), seed=99)))
    convert_signatures(RESULTS, lambda plan: plan.name == "layouts" and plan.seed != 99)
    (signature,) = {run.signature for run in load_triage(RESULTS).runs if run.plan == "layouts"}
    assert signature.endswith("craq-layout-conflict")


@pytest.mark.parametrize(
    ("identity", "same_history", "expected"),
    [
        ({}, False, False),
        ({}, True, True),
        ({"exception": "KeyError"}, False, False),
        ({"exception": "KeyError", "output": "no order #"}, False, True),
        ({"exception": "KeyError", "output": "no user #"}, True, False),
        ({"exception": "OSError", "output": "no order #"}, True, False),
        ({"function": "own.Store.launch"}, False, True),
        ({"function": "own.Store.url", "output": "no order #"}, False, False),
    ],
)
def test_replay_must_agree_with_the_record(
    identity: dict[str, IdentityValue], same_history: bool, expected: bool
) -> None:
    finding = Finding("user-code-error", "any wording", identity)
    record, traceback = "KeyError: no order 7", 'File "own.py", line 3, in launch\n'
    assert is_same_failure(finding, record, traceback, same_history=same_history) == expected


@pytest.mark.parametrize(
    ("note", "expected"),
    [
        ("no 'read' has ever worked; all 38", 'operation-never-succeeded(operation="read")'),
        ("migrate ended with code 3; last lines of x: (empty)", 'job-failed(service="migrate")'),
        ("the nodes are up, but nobody leads after 30 s", "no-leader"),
    ],
)
def test_aborted_run_is_converted_from_its_record(note: str, expected: str) -> None:
    edit_results("nostart", notes=[note])
    convert_signatures(RESULTS, lambda plan: False)
    assert converted_signature("nostart").endswith(f": error: {expected}")


def test_long_crash_report_is_converted_from_the_saved_log() -> None:
    frames = ["\tat a.B.f(B.java:1)"] * 25
    log = saved_run("nostart") / "n1" / "node.log"
    log.parent.mkdir(exist_ok=True)
    log.write_text("\n".join(["a.HandledError", *frames, "a.FatalError", *frames, "restarted"]))
    tail = "\n  ".join(["", *frames[-8:]])
    edit_results("nostart", notes=[f"node n1 ended by itself; last lines of {log}: {tail}"])
    convert_signatures(RESULTS, lambda plan: False)
    assert converted_signature("nostart").endswith('node-crashed(output="a.FatalError")')


@pytest.mark.parametrize(
    ("code", "record", "aborted", "expected"),
    [
        ("agent-lost", "host2 was lost: timeout (all of it: x)", True, True),
        ("agent-lost", "host2 was lost: timeout", False, False),
        ("agent-lost", "host2 is full", True, False),
        ("agent-lost", "any wording", True, False),
        ("upload-failed", "host2 was lost: timeout", True, False),
        ("dependency-missing", "there is no a.py in /x, where weaklink runs", True, True),
    ],
)
def test_replay_with_the_recorded_error_code_is_evidence_in_any_wording(
    code: str, record: str, aborted: bool, expected: bool
) -> None:
    finding = Finding(code, "any wording")
    assert is_same_failure(finding, record, "", same_history=False, aborted=aborted) == expected
