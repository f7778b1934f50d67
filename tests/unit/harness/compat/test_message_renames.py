"""Plans may still use the old names of the bundled systems' messages and records."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.base.errors import PlanDeprecationWarning
from weaklink.harness.compat.message_renames import RENAMED_MESSAGES, RENAMED_RECORDS
from weaklink.harness.plan.parser import parse_plan, read_plan
from weaklink.harness.runner.building.build import load_plan


def write_plan(directory: Path, system: str, text: str) -> Path:
    path = directory / "x.yaml"
    path.write_text(f"system: {system}\nworkload: register\n{text}")
    return path


def kill_on(trigger: str) -> str:
    return f"nemesis: [{{fault: kill, duration: 1s, trigger: {trigger}}}]\n"


@pytest.mark.parametrize("system", RENAMED_MESSAGES)
def test_every_old_name_is_accepted_with_a_warning(system: str, tmp_path: Path) -> None:
    messages = RENAMED_MESSAGES[system]
    records = RENAMED_RECORDS[system]
    times = ", ".join(f"{old}: 1ms" for old in messages)
    events = [f"{{{verb}: {old.title()}}}" for verb in ("sends", "receives") for old in messages]
    events += [f"{{persists: {old.title()}}}" for old in records]
    text = f"service_times: {{{times}, send: {{{times}}}}}\n" + kill_on(f"[{', '.join(events)}]")
    path = write_plan(tmp_path, system, text)
    with pytest.warns(PlanDeprecationWarning):
        load_plan(path)
    assert len(parse_plan(path).deprecations) == 4 * len(messages) + len(records)


@pytest.mark.parametrize(
    ("system", "old", "new"),
    [
        ("raft", "costs: {write/put: 1ms}", "service_times: {kvwrite/put: 1ms}"),
        ("zookeeper", "costs: {request: 1ms}", "service_times: {sessionrequest: 1ms}"),
        (
            "craq",
            "costs: {request: 1ms, Request/sync: 2ms, ping: 3ms, Ping: 4ms}",
            "service_times: {request: 1ms, sessionrequest/sync: 2ms, leaserequest: 3ms,"
            " sessionping: 4ms}",
        ),
        (
            "raft",
            "nemesis: [{fault: kill, for: 1s, when: {sends: Install}}]",
            kill_on("{sends: InstallSnapshot}"),
        ),
        ("raft", kill_on("persists ballot"), kill_on("persists HardState")),
        (
            "craq",
            kill_on("[sends Appended, {persists: Appended}, {logs: sends Appended}]"),
            kill_on("[sends AppendAccepted, {persists: AppendRecord}, {logs: sends Appended}]"),
        ),
    ],
)
def test_old_names_give_the_same_plan_as_new_names(
    system: str, old: str, new: str, tmp_path: Path
) -> None:
    translated = read_plan(write_plan(tmp_path, system, old))
    path = write_plan(tmp_path, system, new)
    assert translated == read_plan(path)
    assert parse_plan(path).deprecations == []


def test_override_with_old_name_replaces_the_service_time(tmp_path: Path) -> None:
    path = write_plan(tmp_path, "raft", "service_times: {appendentries: 1ms}")
    plan = read_plan(path, ["service_times.append=2ms"])
    assert plan.service_times.receive == {"appendentries": 2_000_000}


def test_names_in_a_user_defined_system_are_unchanged(tmp_path: Path) -> None:
    text = "service_times: {append: 1ms}\n" + kill_on("{sends: Install}")
    assert parse_plan(write_plan(tmp_path, "store:system", text)).deprecations == []
