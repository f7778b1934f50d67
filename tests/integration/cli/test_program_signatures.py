"""A program's file name is no part of a signature, and the signatures that had it still match.

Commit dc507644e wrote the archive's results: `chaos` found a failure of `kv.py`, `accept` accepted
it, and `chaos` ran again.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

import weaklink
from tests.support.paths import unpack_data
from weaklink.harness.check.accepted_failures import name_subject
from weaklink.harness.cli.main import main
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results import failure_db
from weaklink.harness.results.triage import FailureGroup, load_triage
from weaklink.harness.search.accepted_file import load_accepted
from weaklink.harness.search.verify import load_saved_failure

RESULTS = Path("results")
SYMPTOM = 'linearizable: real-time-conflict(operation="read", outcome="ok")'
ONE_RUN = ["--max-time=1ms", "--jobs=1", "--fail-fast"]


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process_runs: None) -> None:
    unpack_data("program_format_1.tar.xz", tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("weaklink.harness.report.write_report", lambda *_, **__: [])
    # Otherwise the age of the archive would matter.
    monkeypatch.setattr("weaklink.harness.results.failure_db.prune_old_results", lambda *_: None)
    monkeypatch.setattr("weaklink.harness.results.triage._is_still_listed", lambda *_: True)


def load_only_group() -> FailureGroup:
    (group,) = load_triage(RESULTS).groups
    return group


def rename_program() -> None:
    Path("kv.py").rename("kv-bad.py")
    Path("store.yaml").write_text(Path("store.yaml").read_text().replace("kv.py", "kv-bad.py"))


@pytest.mark.live
def test_stored_failure_keeps_its_history_its_issue_and_its_example() -> None:
    before = load_only_group()
    failure_db.save_issue_link(RESULTS, f"kv: {SYMPTOM}", "https://example.org/issues/1")
    Path("store.accepted.yaml").unlink()

    result = weaklink.chaos("store.yaml", max_time="1ms", jobs=1)
    assert list(result.retried) == list(result.failures) == [f"program: {SYMPTOM}"]
    group = load_only_group()
    assert (group.first_seen, group.runs) == (before.first_seen, before.runs + len(result.runs))
    assert group.link == "https://example.org/issues/1"
    assert group.former_signatures == (f"kv: {SYMPTOM}",)

    rename_program()
    assert main(["run", "store.yaml"]) == 1
    assert load_only_group().runs == group.runs + 1


@pytest.mark.live
def test_retry_of_a_stored_failure_is_verified_like_its_original() -> None:
    original_dir = min((RESULTS / "store").iterdir())
    Path("store.accepted.yaml").unlink()
    retry, *_ = weaklink.chaos("store.yaml", max_time="1ms", jobs=1).runs
    assert retry.directory
    assert load_saved_failure(retry.directory, PlanOverrides()).run_dir == original_dir


@pytest.mark.live
def test_stored_acceptance_covers_the_program_under_any_name() -> None:
    assert main(["chaos", "store.yaml", "--seed=1", *ONE_RUN]) == 0
    assert load_only_group().state == "accepted"
    rename_program()
    assert main(["chaos", "store.yaml", "--seed=1", *ONE_RUN]) == 0
    assert load_only_group().state == "accepted"
    assert main(["accept", "store.yaml"]) == 0
    (entry,) = load_accepted(Path("store.accepted.yaml")).campaign_failures
    assert not entry.seen


@pytest.mark.live
@pytest.mark.parametrize(
    ("program", "subjects"), [("kv", ["program"]), ("auth", ["auth", "program"])]
)
def test_plans_share_a_failure_group_only_if_they_share_a_program(
    program: str, subjects: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weaklink.harness.search.campaign.shrink_saved_run", lambda *_, **__: None)
    monkeypatch.setattr("weaklink.harness.search.chaos._ChaosSource.min_runs", 2)
    shutil.rmtree(RESULTS)
    Path("store.accepted.yaml").unlink()
    Path(f"{program}.py").write_text(Path("kv.py").read_text())
    Path("two.yaml").write_text(Path("store.yaml").read_text().replace("kv.py", f"{program}.py"))
    assert main(["chaos", "store.yaml", "two.yaml", "--seed=1", "--max-time=1ms", "--jobs=1"]) == 1
    assert main(["run", "two.yaml"]) == 1

    groups = sorted(load_triage(RESULTS).groups, key=lambda group: group.signature)
    assert [group.signature for group in groups] == [f"{name}: {SYMPTOM}" for name in subjects]
    assert sum(group.runs for group in groups) == 3
    assert len({group.run_dir.parent for group in groups}) == len(subjects)


@pytest.mark.parametrize(
    ("system", "subject"),
    [
        (ComponentSpec("maelstrom", {"bin": "./node"}), "program"),
        (ComponentSpec("services", {"services": {"api": {"command": ["./api"]}}}), "program"),
        (ComponentSpec("raft"), "raft"),
    ],
)
def test_only_a_file_name_is_replaced(system: ComponentSpec, subject: str) -> None:
    assert name_subject(Plan("plan", system, ComponentSpec("register"))) == subject
