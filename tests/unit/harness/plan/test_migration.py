"""A plan that format 1 saved gets the defaults of its time, and no other plan does."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.programs import client_options
from weaklink.harness.base.errors import PlanError
from weaklink.harness.plan.migration import dump_saved_plan
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.building.build import load_built_plan
from weaklink.harness.search.failures import is_covered_by

FORMAT_1 = "# Results format: 1\n"


def write_plan(directory: Path, keys: str, comment: str = FORMAT_1) -> Path:
    path = directory / "plan.yaml"
    path.write_text(f"system: raft\n{keys}\n{comment}")
    return path


def read_old_plan(directory: Path, keys: str, *overrides: str) -> Plan:
    return read_plan(write_plan(directory, keys), overrides)


@pytest.mark.parametrize("comment", ["", "# Results format: 2\n"])
def test_other_plans_are_not_changed(comment: str, tmp_path: Path) -> None:
    plan = read_plan(write_plan(tmp_path, "workload: set\nnemesis: [torn-write]", comment))
    assert not (plan.workload.options or plan.driver_options or plan.accept_gaps)


def test_saved_options_and_overrides_come_first(tmp_path: Path) -> None:
    keys = "workload: {name: queue, duplicates: false}"
    assert read_old_plan(tmp_path, keys).workload.options == {"duplicates": False, "put_ratio": 0.5}
    plan = read_old_plan(tmp_path, keys, "workload.put_ratio=0.9")
    assert plan.workload.options["put_ratio"] == 0.9
    assert not read_old_plan(tmp_path, keys, "workload=set").workload.options


def test_migrated_plan_is_valid_and_is_saved_with_its_meaning(tmp_path: Path) -> None:
    path = write_plan(tmp_path, "workload: counter\nnemesis: [torn-write, {fault: lose-unsynced}]")
    plan = load_built_plan(path, warns=False).plan
    assert plan.driver_options == {"ordered_writes": True}
    assert plan.accept_gaps == ("operation-not-tested", "durability-not-tested")
    path.write_text(dump_saved_plan(plan, "weaklink run x"))
    assert read_plan(path) == plan


@pytest.mark.parametrize(("token", "is_fenced"), [(7, True), ("7", False), (None, False)])
def test_integer_tokens_are_fencing_tokens(token: Any, is_fenced: bool, tmp_path: Path) -> None:
    events = [{"type": "invoke", "f": "acquire"}, {"type": "ok", "f": "acquire", "value": token}]
    (tmp_path / "history.jsonl").write_text("".join(f"{json.dumps(event)}\n" for event in events))
    options = read_old_plan(tmp_path, "workload: lock").workload.options
    assert options.get("fencing", False) == is_fenced


@pytest.mark.parametrize("history", [None, b"", b"[1]\n", b"\xff", b"[" * 100_000])
def test_tokens_are_checked_if_the_history_does_not_tell(
    history: bytes | None, tmp_path: Path
) -> None:
    if history is not None:
        (tmp_path / "history.jsonl").write_bytes(history)
    assert read_old_plan(tmp_path, "workload: lock").workload.options["fencing"]


@pytest.mark.parametrize(
    "keys",
    [
        "",
        "workload: [set]",
        "workload: {name: [set]}",
        "workload: set\nnemesis: [[kill]]",
        "workload: set\nnemesis: [torn-write]\ndriver_options: 1",
        "workload: set\nnemesis: [kill]\naccept_gaps: 1",
    ],
)
def test_damaged_plan_gets_an_ordinary_error(keys: str, tmp_path: Path) -> None:
    with pytest.raises(PlanError, match=r"plan\.yaml:\d"):
        read_old_plan(tmp_path, keys)


@pytest.mark.parametrize(
    ("saved", "current", "is_retried"),
    [
        ("set", "set", True),
        ("set", "{name: set, stale_reads: true}", True),
        ("set", "{name: set, stale_reads: false}", False),
        ("{name: queue, duplicates: false}", "{name: queue, duplicates: true}", False),
        ("lock", "{name: lock, fencing: true}", True),
        ("lock", "lock", False),  # It no longer promises fencing tokens.
    ],
)
def test_old_failure_is_retried_if_the_plan_still_demands_as_much(
    saved: str, current: str, is_retried: bool, tmp_path: Path
) -> None:
    failed = read_old_plan(tmp_path, f"workload: {saved}")
    base = read_plan(write_plan(tmp_path, f"workload: {current}", comment=""))
    assert is_covered_by(failed, [base]) == is_retried


@pytest.mark.parametrize(
    ("requests", "added"),
    [
        (
            "http: {cas: {put: /, fail_on: 409}, dequeue: {post: /, fail_on: 404}}",
            {"mismatch_if": [{"status": 409}], "fail_if": {"status": "4xx"}},
        ),
        (
            "text: {cas: {send: x, response: OK, fail_on: [EXISTS, 'NO {why}']}}",
            {"mismatch_if": [{"equals": "EXISTS"}, {"contains": "NO "}]},
        ),
        ("redis: {write: [SET]}", {"fail_if": {"path": "code"}}),
    ],
)
def test_clients_declare_their_former_outcomes(requests: str, added: Any, tmp_path: Path) -> None:
    path = tmp_path / "plan.yaml"
    text = f"system: {{command: [x, '{{client}}'], client: {{{requests}}}}}\nworkload: register\n"
    path.write_text(text)
    current = read_plan(path)
    path.write_text(text + FORMAT_1)
    saved = read_plan(path)
    client = saved.system.options["client"]
    assert {key: client[key] for key in added} == added
    assert "fail_on" not in client.get("http", {}).get("dequeue", {})
    client_options(**client)
    assert is_covered_by(saved, [current])
