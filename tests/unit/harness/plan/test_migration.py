"""A plan that format 1 saved gets the defaults of its time, and no other plan does."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.programs import client_options
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.plan.migration import FORMAT_LINE, add_former_outcomes, dump_saved_plan
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.failures import is_covered_by

FORMAT_1 = "# Results format: 1\n"


def write_plan(directory: Path, keys: str, comment: str = FORMAT_1) -> Path:
    path = directory / "plan.yaml"
    path.write_text(f"system: raft\n{keys}\n{comment}")
    return path


def read_old_plan(directory: Path, keys: str, *overrides: str) -> Plan:
    return read_plan(write_plan(directory, keys), overrides)


@pytest.mark.parametrize("comment", ["", FORMAT_LINE])
def test_other_plans_are_not_changed(comment: str, tmp_path: Path) -> None:
    plan = read_plan(write_plan(tmp_path, "workload: set\nnemesis: [torn-write]", comment))
    assert not (plan.workload.options or plan.driver_options or plan.accept_gaps)


def test_saved_options_and_overrides_come_first(tmp_path: Path) -> None:
    keys = "workload: {name: queue, duplicates: false}"
    expected = {"duplicates": False, "put_ratio": 0.5, "renew_keys": False}
    assert read_old_plan(tmp_path, keys).workload.options == expected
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
    ("keys", "gaps"),
    [
        ("system: zookeeper\nworkload: tree", ()),
        ("system: zookeeper-server\nworkload: tree", ("logs-not-checked",)),
        ("system: 'my:Chain'\nworkload: set", ("logs-not-checked",)),
        ("system: raft\nworkload: {name: register, level: causal}", ("sessions-not-moved",)),
    ],
)
def test_former_remarks_are_accepted_gaps(keys: str, gaps: tuple[str, ...], tmp_path: Path) -> None:
    (tmp_path / "plan.yaml").write_text(f"{keys}\n{FORMAT_1}")
    assert read_plan(tmp_path / "plan.yaml").accept_gaps == gaps


PROGRAM = "command: [serve, '{client}'], client: {http: {read: {get: /}, write: {put: /}}}"


@pytest.mark.parametrize("system", ["{%s}", "{name: program, %s}", "{services: {db: {%s}}}"])
@pytest.mark.parametrize("keys", ["", ", environment: {A: b}", ", init: [mkdir, '{data}/log']"])
def test_saved_program_keeps_its_working_directory(system: str, keys: str, tmp_path: Path) -> None:
    def read_system(comment: str) -> tuple[Plan, bool]:
        path = tmp_path / "plan.yaml"
        path.write_text(f"system: {system % (PROGRAM + keys)}\nworkload: register\n{comment}")
        plan = read_plan(path)
        built = ResolvedPlan(plan).system
        return plan, built.service_of(built.nodes[0]).node_settings.runs_in_data_directory

    current, runs_in_data_directory = read_system("")
    assert runs_in_data_directory == ("{data}" not in keys)
    saved, runs_in_data_directory = read_system("# Results format: 2\n")
    assert not runs_in_data_directory
    assert is_covered_by(saved, [current])


@pytest.mark.parametrize(
    ("driver", "fault", "options"),
    [
        ("sim", "lose-unsynced", {"sync_after_setup": False}),
        ("sim", "kill", {}),
        ("live", "torn-write", {}),
    ],
)
def test_saved_simulation_still_loses_the_files_of_its_first_start(
    driver: str, fault: str, options: dict[str, bool], tmp_path: Path
) -> None:
    path = tmp_path / "plan.yaml"
    path.write_text(
        f"system: {{{PROGRAM}}}\nworkload: register\ndriver: {driver}\n"
        f"nemesis: [{{fault: {fault}}}]\n# Results format: 2\n"
    )
    assert read_plan(path).driver_options == options


def test_service_named_client_is_no_client() -> None:
    options = {"services": {"client": {"redis": {}}}}
    assert add_former_outcomes(options) == options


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


@pytest.mark.parametrize(
    ("workload", "confirms_302"), [("{name: operations, operations: {}}", False), ("a:User", True)]
)
def test_custom_operations_declare_their_former_outcomes(
    workload: str, confirms_302: bool, tmp_path: Path
) -> None:
    saved = read_old_plan(tmp_path, f"workload: {workload}")
    options = saved.workload.options
    assert options["fail_if"] == {"status": "4xx"} and {202, 303} <= set(options["ok_on"])
    assert (302 in options["ok_on"]) == confirms_302
    assert is_covered_by(saved, [read_plan(write_plan(tmp_path, f"workload: {workload}", ""))])


def read_prerelease_plan(directory: Path, keys: dict[str, Any]) -> Plan:
    """Read a plan from a run that the prerelease saved."""
    (directory / "results.json").write_text('{"format_version": 1}')
    path = directory / "plan.yaml"
    path.write_text(f"{json.dumps({'workload': 'register', **keys})}\n{FORMAT_1}")
    return read_plan(path)


@pytest.mark.parametrize(
    ("system", "saved", "migrated"),
    [
        ("zookeeper", "lock", "zookeeper-lock"),
        ("zookeeper-server", "counter-herd", "zookeeper-counter-herd"),
        ("my:Keeper", "queue", "zookeeper-queue"),
        ("program", "queue", "queue"),
        ("maelstrom", "kafka", "maelstrom-kafka"),
        ("maelstrom", "maelstrom-kafka", "maelstrom-kafka"),
        ("maelstrom", "my:workload", "my:workload"),
    ],
)
def test_prerelease_workload_is_renamed(
    system: str, saved: str, migrated: str, tmp_path: Path
) -> None:
    plan = read_prerelease_plan(tmp_path, {"system": system, "workload": saved})
    assert plan.workload.name == migrated


def test_prerelease_defaults_apply_only_to_its_runs(tmp_path: Path) -> None:
    plan = read_prerelease_plan(tmp_path, {"system": "postgres", "workload": "append"})
    assert plan.workload.options == {"level": "strict serializable"}
    plan = read_prerelease_plan(tmp_path, {"system": "raft", "workload": "append"})
    assert plan.system.options == {"append_bytes": 1_000_000}
    (tmp_path / "base.yaml").write_text("{system: raft, workload: append}")
    assert is_covered_by(plan, [read_plan(tmp_path / "base.yaml")])

    (tmp_path / "results.json").write_text('{"format_version": 1, "nearby_faults": []}')
    plan = read_plan(tmp_path / "plan.yaml")
    assert not (plan.system.options or plan.workload.options)


@pytest.mark.parametrize(
    ("saved", "overrides", "migrated"),
    [
        ({"name": "craq"}, {"lease": "258ms"}, {"lease": "258ms"}),
        (
            {"command": ["kv", "--batch", 64, "--lease=1s", "--max-batch=64", "--in", "{data}"]},
            {"--batch": 2, "--lease": "9ms"},
            {"command": ["kv", "--batch", "2", "--lease=9ms", "--max-batch=64", "--in", "{data}"]},
        ),
        (
            {
                "command": ["kv", "{data}"],
                "environment": {"N": "5"},
                "files": {"a.cfg": "tick = 1_000\n"},
            },
            {"N": 1, "tick": 7, "timeout": "2s"},
            {"environment": {"N": "1"}, "files": {"a.cfg": "tick = 7\n"}, "timeout": "2s"},
        ),
        (
            {"services": {"db": "etcd", "kv": {"redis": {"settings": {"hz": 10}}, "replicas": 1}}},
            {"db snapshot_every": 5, "kv hz": 1, "kv replicas": 3},
            {
                "services": {
                    "db": {"etcd": {"snapshot_every": 5}},
                    "kv": {"redis": {"settings": {"hz": 1}}, "replicas": 3},
                }
            },
        ),
        (
            {"name": "postgres", "lookup": ["scan"], "upsert": "update-first", "savepoints": True},
            {},
            {"spellings": ["scan", "update-first", "savepoints"]},
        ),
    ],
)
def test_prerelease_settings_become_options(
    saved: dict[str, Any], overrides: dict[str, Any], migrated: dict[str, Any], tmp_path: Path
) -> None:
    plan = read_prerelease_plan(tmp_path, {"system": saved, "overrides": overrides})
    assert {key: plan.system.options[key] for key in migrated} == migrated
    assert plan.system.options.keys() <= {"command", *migrated}


def test_prerelease_partition_of_the_majority_cut_off_the_minority(tmp_path: Path) -> None:
    nemesis = [
        {"fault": "partition", "targets": "majority"},
        {"fault": "partition", "targets": {"one_of": ["leader", "majority"]}},
        {"fault": "partition", "targets": "majority", "direction": "inbound"},
        {"fault": "crash", "targets": "majority"},
    ]
    plan = read_prerelease_plan(tmp_path, {"system": "raft", "nemesis": nemesis})
    assert [(fault.name, fault.options["targets"]) for fault in plan.nemesis] == [
        ("partition", "minority"),
        ("partition", {"one_of": ["leader", "minority"]}),
        ("partition", "majority"),
        ("kill", "majority"),
    ]


def test_copy_in_another_encoding_keeps_its_format(tmp_path: Path) -> None:
    path = write_plan(tmp_path, "workload: bank")
    path.write_bytes(path.read_text().replace("\n", "\r\n").encode("utf-16"))
    assert read_plan(path).workload.options == {"stale_reads": True}
