"""`verify` takes a changed `system` from the plan file, and nothing else."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.results.run_origin import Purpose, trace_origin
from weaklink.harness.search.edited_system import find_edited_system

PLAN = Path("a.yaml")
RUN = Path("run")
SYSTEM = {
    "command": ["./store", "--mode=${MODE:-safe}", "{client}"],
    "environment": {"SYNC": "never", "API_TOKEN": "${API_TOKEN}"},
    "files": {"conf": "sync = no"},
    "timeout": "2s",
}


def write_plan(system: Any = SYSTEM, **keys: Any) -> None:
    PLAN.write_text(yaml.safe_dump({"system": system, "workload": "register", **keys}))


@pytest.fixture(autouse=True)
def saved(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """Save a run of the plan, in a shell whose variables are then removed."""
    monkeypatch.chdir(tmp_path)
    write_plan()
    plan = read_plan(PLAN, environ={"MODE": "unsafe", "API_TOKEN": "hunter2hunter2"})
    RUN.mkdir()
    (RUN / "plan.yaml").write_text(dump_plan(plan))
    result = SimpleNamespace(origin=trace_origin(plan, PlanOverrides()))
    monkeypatch.setattr("weaklink.harness.search.edited_system.load_run_result", lambda _: result)
    return result


def test_changed_and_removed_keys_apply_but_variables_keep_their_saved_values() -> None:
    system = {key: value for key, value in SYSTEM.items() if key != "timeout"}
    write_plan(system | {"files": {"conf": "sync = yes\n"}}, rate=5)
    edited = find_edited_system(RUN)
    assert edited and edited.keys == ["files", "timeout"] and "hunter2" not in edited.assignment

    plan = read_plan(RUN / "plan.yaml", [edited.assignment], environ={"API_TOKEN": "x" * 14})
    options = plan.system.options
    assert options["files"] == {"conf": "sync = yes\n"} and "timeout" not in options
    assert "--mode=unsafe" in options["command"] and plan.rate is None


def test_other_edits_are_no_change_of_the_system() -> None:
    assert find_edited_system(RUN) is None
    write_plan(nemesis=[], rate=5)
    assert find_edited_system(RUN) is None
    write_plan("raft")
    assert find_edited_system(RUN) is None
    PLAN.unlink()
    assert find_edited_system(RUN) is None


@pytest.mark.parametrize(
    "change", [{"options": "--set system.timeout=2s"}, {"purpose": Purpose.GENERATED}]
)
def test_run_with_another_system_than_its_file_keeps_it(
    saved: SimpleNamespace, change: dict[str, Any]
) -> None:
    write_plan(SYSTEM | {"timeout": "9s"})
    assert find_edited_system(RUN)
    saved.origin = replace(saved.origin, **change)
    assert find_edited_system(RUN) is None
