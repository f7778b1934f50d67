"""Each seeded bug that a search finds has a legible picture, of steps that really happened."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from copy import deepcopy
from pathlib import Path

import pytest
from msgspec.structs import replace

from bench.bugs import cli, search
from tests.support.rule_pictures import find_unrecorded, read_recording, run_and_check_picture
from tests.support.suites_plugin import list_variant_params
from tests.test_docs import ROOT, save_examples
from weaklink.harness.build.build import load_plan
from weaklink.harness.interfaces.workload import CORRECT
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.saved_report import rewrite_report
from weaklink.harness.search.random_plans import generate_plan

MAX_TRIALS = 30
BUGS = [
    f"{system}/{name}"
    for system in ("raft", "zookeeper", "craq")
    for name, bug in cli.load_variants(system, cli.list_plan_names(system)).items()
    if bug.variant.kind != CORRECT
]
SLOW_BUGS = ("raft/elect-shorter-log", "zookeeper/read-passes-own-write", "craq/ack-early")
MORE_SYSTEMS = """
class Duck(Forgetful):
    def invariants(self):
        methods = {"check": lambda *_: None, "monitor_node": Rules.monitor_node}
        return type("Plain", (), methods)()


class Pedant(Monitor):
    def check_answer(self, send, synced):
        raise InvariantViolationError("a harmless answer", code="pedantry")


class Harmless(Majority):
    rule_meanings = {"pedantry": "A node answered."}

    def invariants(self):
        return type("Pedantic", (StepChecker,), {"monitor_node": lambda *_: Pedant("", [])})()
"""


@pytest.fixture
def guide(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Make the protocol and the rule of the guide importable."""
    save_examples(ROOT / "docs/extending.md", tmp_path)
    with (tmp_path / "rules.py").open("a") as file:
        file.write(MORE_SYSTEMS)
    monkeypatch.syspath_prepend(tmp_path)
    yield
    for module in ("majority", "rules"):
        sys.modules.pop(module, None)


def make_guide_plan(system: str) -> Plan:
    return load_plan(
        {
            "system": f"rules:{system}",
            "workload": {"name": "register", "keys": 2},
            "nemesis": [{"fault": "kill", "targets": "all", "at": "300ms", "duration": "50ms"}],
            "time_limit": "1s",
            "rate": 100,
        }
    )


@pytest.mark.usefixtures("guide")
@pytest.mark.parametrize("system", [pytest.param("Forgetful", marks=pytest.mark.quick), "Duck"])
def test_rule_of_the_guide_is_drawn_with_its_harm(system: str, tmp_path: Path) -> None:
    run_dir, flaws = run_and_check_picture(make_guide_plan(system), tmp_path / "results")
    assert flaws == []
    recording = read_recording(run_dir)
    diagram = recording["diagram"]
    claims = [step["claim"] for step in diagram["steps"]]
    assert claims[:2] == ["syncs the newer version", "restarts"]
    (wrong,) = (message for message in diagram["messages"] if message.get("is_culprit"))
    assert wrong["sending_step"] == len(claims) - 1
    assert "a client notices" in diagram["harm"]
    page = (run_dir / "report.html").read_text()
    assert "anomalies/rule.svg" in page
    assert "anomalies/rule-harm.svg" in page

    # The comparison with the recording notices a step or a message that did not happen.
    for part, field in (("steps", "time"), ("messages", "sent")):
        forged = deepcopy(recording)
        forged["diagram"][part][0][field] += 1
        assert find_unrecorded(forged)


@pytest.mark.usefixtures("guide")
def test_harmless_violation_says_that_no_client_noticed(tmp_path: Path) -> None:
    run_dir, flaws = run_and_check_picture(make_guide_plan("Harmless"), tmp_path / "results")
    assert flaws == []
    assert read_recording(run_dir)["diagram"]["harm"].startswith("No client noticed")
    assert not (run_dir / "anomalies/rule-harm.svg").exists()
    assert "It forbids this: A node answered." in (run_dir / "anomalies/rule.svg").read_text()


@pytest.mark.usefixtures("guide")
def test_new_report_of_a_saved_run_has_the_same_pictures(tmp_path: Path) -> None:
    run_dir, _ = run_and_check_picture(make_guide_plan("Forgetful"), tmp_path / "results")
    plots = {path: path.read_bytes() for path in run_dir.glob("anomalies/*.svg")}
    for path in run_dir.glob("anomalies/rule.*"):
        path.unlink()
    rewrite_report(run_dir)
    assert {path: path.read_bytes() for path in run_dir.glob("anomalies/*.svg")} == plots


@pytest.mark.parametrize("bug", list_variant_params(BUGS, slow=SLOW_BUGS))
def test_seeded_bug_has_a_picture(bug: str, tmp_path: Path) -> None:
    base_plans = cli.list_fuzz_plans(*bug.split("/"))
    for seed in range(MAX_TRIALS):
        plan = replace(generate_plan(base_plans, seed), seed=seed)
        if search.run_trial(plan, seed, 0, seed).failed_check:
            assert run_and_check_picture(plan, tmp_path)[1] == []
            return
    assert bug not in SLOW_BUGS
    pytest.skip("the bug needs a longer search")
