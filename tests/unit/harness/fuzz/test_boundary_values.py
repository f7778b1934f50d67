"""Settings are found by their names, and drawn near where something changes."""

from __future__ import annotations

import json
import math
from pathlib import Path
from random import Random
from typing import Any

import pytest

from weaklink.harness.base.durations import MS, SECOND, duration
from weaklink.harness.base.errors import PlanError
from weaklink.harness.contracts.system import for_plans
from weaklink.harness.fuzz import boundary_values, drawn, drawn_settings
from weaklink.harness.plan.schema import Plan, dump_plan
from weaklink.harness.plan.tunables import times_in
from weaklink.harness.runner import components, plan_info
from weaklink.harness.runner.build import load_built_plan, load_plan
from weaklink.harness.runner.plan_info import settings_of
from weaklink.systems.toy import Toy

CLIENT = {"http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}", "text": "{value}"}}}
STORE = {
    "command": ["sleep", "{client}", "--snapshot-every", "10000", "--lease-ms=600", "--port", "90"],
    "environment": {"PING_MS": "100", "SNAPSHOT_DIR": "7days"},
    "files": {"kv.conf": "maxBatch = 64\nlisten = 127.0.0.1:80\n", "kv.py": "BATCH = 100\n"},
    "client": CLIENT,
}


def plan_of(system: Any, **more: Any) -> Plan:
    given = {"name": "x", "system": system, "workload": "register", "driver": "live", **more}
    return load_built_plan(given).plan


def test_a_programs_settings_are_in_its_command_environment_and_files() -> None:
    found = settings_of(plan_of(STORE))
    assert found == {
        **{"--snapshot-every": 10000, "--lease-ms": 600, "--port": 90, "PING_MS": 100},
        **{"maxBatch": 64, "timeout": "1s", "startup_timeout": "30s"},
    }
    drawable = {"--snapshot-every", "maxBatch", "--lease-ms", "PING_MS"}
    assert set(drawn_settings(plan_of(STORE))) == drawable


def test_tune_changes_a_setting_where_it_is_written_and_nothing_else() -> None:
    tune = {"--lease-ms": 610, "maxBatch": 2, "PING_MS": 101}
    options = components.system_spec(plan_of(STORE, overrides=tune)).options
    assert options["command"] == [word.replace("600", "610") for word in STORE["command"]]
    assert options["environment"] == {"PING_MS": "101", "SNAPSHOT_DIR": "7days"}
    assert options["files"] == {
        **STORE["files"],
        "kv.conf": "maxBatch = 2\nlisten = 127.0.0.1:80\n",
    }


def test_services_and_databases_have_settings_too() -> None:
    services = {"db": {"etcd": {}, "replicas": 3}, "api": {**STORE, "replicas": 3}}
    load = {"name": "register", "service": "api"}
    plan = plan_of({"services": services}, workload=load)
    tunes = [drawn([plan], seed).overrides for seed in range(1, 20)]
    for name in ("db snapshot_every", "api --snapshot-every"):
        assert any(tune.get(name, 99) <= 30 for tune in tunes)
    small = next(
        one for seed in range(1, 20) if "api replicas" in (one := drawn([plan], seed)).overrides
    )
    assert plan_info.system_of(small).services == {"db": ("db1", "db2"), "api": ("api1", "api2")}  # type: ignore[attr-defined]


@pytest.mark.parametrize(
    ("tune", "said"),
    [
        ({"snapshot_evry": 3}, "no setting 'snapshot_evry': did you mean 'snapshot_every'"),
        ({"snapshot_every": "1s"}, "overrides.snapshot_every: expected a number such as 10000"),
        ({"snapshot_every": "often"}, "overrides.snapshot_every: expected a number"),
    ],
)
def test_a_wrong_tune_is_refused(tune: Any, said: str) -> None:
    with pytest.raises(PlanError, match=said):
        plan_of("raft", overrides=tune)


def test_what_a_plan_tunes_is_held() -> None:
    plan = plan_of(STORE, overrides={"--snapshot-every": 10000})
    assert {drawn([plan], seed).overrides["--snapshot-every"] for seed in range(12)} == {10000}


def test_a_program_gets_fewer_nodes_unless_it_is_told_a_number_of_them() -> None:
    told = {**STORE, "command": [*STORE["command"], "--faults", "1"]}
    for system, sizes in ((STORE, {2, 3}), (told, {3})):
        assert {drawn([plan_of(system)], seed).nodes for seed in range(12)} == sizes


def test_nudged_times_are_no_multiples_and_no_margin_shrinks() -> None:
    settings = {"--ping-ms": 100, "--lease-ms": 600, "--grace-ms": 600, "--election-ms": 650}
    for seed in range(50):
        ping, lease, grace, election = (
            settings | boundary_values.times(settings, Random(seed))
        ).values()
        assert isinstance(lease, int) and isinstance(election, int) and ping == 100
        assert lease == grace and lease % 100 and 650 * lease <= 600 * election + 600
        assert election <= 650 * (1 + boundary_values.NUDGE) + 1


def test_delays_are_drawn_just_over_a_time_in_the_programs_source(tmp_path: Path) -> None:
    (tmp_path / "kv.py").write_text("ELECTION_TIMEOUT = 0.37\n")
    plan = plan_of({"command": ["python3", str(tmp_path / "kv.py"), "{client}"], "client": CLIENT})
    assert 370 * MS in boundary_values.own_times(plan, settings_of(plan))
    spans = [boundary_values.span([370], 1, 1000, Random(seed)) for seed in range(400)]
    assert sum(370 < span < 444 for span in spans) > 40  # by chance alone about 10


def test_a_drawn_plan_keeps_a_secret_beside_a_setting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TOKEN", "hunter2hunter2")
    system = {**STORE, "files": {"kv.conf": "token = ${TOKEN}\nbatch = 64\n"}}
    given = {"system": system, "workload": "register", "driver": "live"}
    (tmp_path / "x.yaml").write_text(json.dumps(given))
    plan = load_plan(tmp_path / "x.yaml")
    tuned = next(one for seed in range(20) if "batch" in (one := drawn([plan], seed)).overrides)
    assert "hunter2" not in dump_plan(tuned)


def test_bundled_systems_often_have_two_nodes_few_entries_and_other_ratios() -> None:
    plans = [drawn([plan_of("craq", driver="sim")], seed) for seed in range(40)]
    assert sum(plan.nodes == 2 for plan in plans) >= 3
    leases = [duration(plan.overrides["lease"]) for plan in plans if "lease" in plan.overrides]
    assert sum(bool(lease % (100 * MS)) for lease in leases) > 5
    plans = [drawn([plan_of("raft", driver="sim")], seed) for seed in range(40)]
    assert sum(plan.overrides.get("snapshot_every", 99) <= 30 for plan in plans) > 8


def program(*words: Any, **more: Any) -> dict[str, Any]:
    return {"command": ["sleep", "{client}", *words], "client": CLIENT, **more}


@pytest.mark.parametrize(
    "words",
    [
        "--election-port 3888 --snapshot-listen 7000 --batch-id 17 --snapshot-mode 644",
        "--tickets 100 --throttle 500 --release 2024 --selection 50",
        "--snapshot-retention 72 --batch-ttl 60 --batch-queue 500 --snapshot-size-mb 64",
        "batch_worker.py 9000 lease_server.py 7000",
        "--ttl 999999999999s",
    ],
)
def test_a_number_that_only_sounds_like_a_threshold_or_a_time_is_not_drawn(words: str) -> None:
    for system in (program(*words.split()), program("sh", "-c", words)):
        plan = plan_of(system)
        assert not boundary_values.thresholds(settings_of(plan), Random(0))
        assert set(drawn_settings(plan)) <= {"--batch-ttl"}  # which is a time


def test_settings_are_found_in_json_yaml_and_toml() -> None:
    files = {
        "a.json": '{"snapshot_every": 10000, "batches": "10,20"}',
        "a.yaml": "log: {batch: 64, sync: true}",
        "a.toml": "[log]\ncompact_after = 10_000\ncheckpoint = 20_000",
    }
    tune = {"snapshot_every": 1, "batch": 2, "compact_after": 3}
    assert set(drawn_settings(plan_of(program(files=files)))) == {*tune, "checkpoint"}
    assert components.system_spec(plan_of(program(files=files), overrides=tune)).options[
        "files"
    ] == {
        "a.json": '{"snapshot_every": 1, "batches": "10,20"}',
        "a.yaml": "log: {batch: 2, sync: true}",
        "a.toml": "[log]\ncompact_after = 3\ncheckpoint = 20_000",
    }


def test_a_number_in_a_command_needs_no_quotes() -> None:
    plan = plan_of(program("--batch", 64), overrides={"--batch": 2})
    assert components.system_spec(plan).options["command"][-2:] == ["--batch", "2"]


def test_a_time_can_be_tuned_to_a_number_of_seconds() -> None:
    assert components.system_spec(plan_of("raft", overrides={"timeout": 2})).options["timeout"] == 2


def test_thresholds_keep_their_order_and_a_time_stays_a_time() -> None:
    counts = {"api --batch": 64, "worker --batch": 64, "--compact-items": 500}
    times = {"--snapshot-interval-ms": 60_000, "snapshot_interval": 60 * SECOND}
    for seed in range(20):
        lower = boundary_values.thresholds(counts | times, Random(seed))
        assert [lower.pop(name) for name in times] == [1000, SECOND]
        api, worker, compact = map(int, lower.values())
        assert api == worker <= compact <= 30


def test_a_time_does_not_grow_past_one_that_cannot_grow() -> None:
    settings: Any = {"--ping-ms": 100, "--renew-ms": 600, "--trust-ms": 1990, "--lease": "2s"}
    assert set(boundary_values.times(settings, Random(0))) == {"--renew-ms"}


def test_a_long_word_in_a_source_is_read_at_once() -> None:
    assert [*times_in(f"KEY = '{'a' * 1_000_000}'\nLEASE = 2")] == [2 * SECOND]


def test_no_setting_is_named_after_a_secret(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KEY", "s3cret/batchKey")
    system = program(files={"users": "${KEY} 500\nbatch_size 64"})
    (tmp_path / "x.yaml").write_text(json.dumps({"system": system, "workload": "register"}))
    assert drawn_settings(load_plan(tmp_path / "x.yaml")) == ["batch_size"]


@for_plans
def odd(nodes: int, quorum: int = 2, lease: float = math.inf, drift: str = "5ms") -> Toy:
    return Toy(nodes)


def test_the_defaults_of_a_system_of_ones_own_are_respected() -> None:
    plan = plan_of(f"{__name__}:odd", driver="sim")
    assert {drawn([plan], seed).nodes for seed in range(12)} == {3}


def test_a_strangers_plan_with_tune_imports_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "stranger.py").write_text("raise SystemExit('imported')")
    monkeypatch.syspath_prepend(tmp_path)
    for system, workload in (("stranger:It", "register"), ("raft", "stranger:it")):
        load_plan({"name": "x", "system": system, "workload": workload, "overrides": {"spares": 1}})


def test_a_wrong_tune_of_a_service_is_named() -> None:
    system = {"services": {"db": {"etcd": {}, "replicas": 3}}}
    with pytest.raises(PlanError, match="expected a number such as 100000"):
        plan_of(system, overrides={"db snapshot_every": "1s"})
