"""Tests for the settings that the fuzzer varies, and the boundary values that it gives them."""

from __future__ import annotations

import math
from pathlib import Path
from random import Random
from typing import Any

import pytest

from weaklink.harness.base.durations import MS, SECOND, parse_duration
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.rng import sample_near_boundary
from weaklink.harness.build.build import load_built_plan, load_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.interfaces.system import plugin
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.search.failures import is_covered_by
from weaklink.harness.search.random_plans import boundary_values, generate_plan
from weaklink.harness.search.random_plans.cluster_config import list_fuzzable_settings
from weaklink.harness.search.random_plans.system_settings import list_all_durations
from weaklink.systems.toy import ToySystem

HTTP_CLIENT = {"http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}", "text": "{value}"}}}
STORE_PROGRAM = {
    "command": ["sleep", "{client}", "--snapshot-every", "10000", "--lease-ms=600"],
    "environment": {"PING_MS": "100"},
    "files": {"kv.conf": "maxBatch = 64\n"},
    "client": HTTP_CLIENT,
}
PLAN_WITH_CONFIGURATION_FILE = """\
system:
  command: [sleep, "{client}"]
  cwd: .
  files: {kv.conf: "token = ${TOKEN}\\ncompression = {compression}"}
  per_node: {compression: {default: none}}
  client: {http: {read: {get: "/{key}"}, write: {put: "/{key}", text: "{value}"}}}
workload: register
driver: live
fuzz:
  safe_settings:
    per_node.compression.default: [zstd level 3, off, 1.10]
"""


def make_plan(system: Any, **extra: Any) -> Plan:
    config = {"name": "x", "system": system, "workload": "register", "driver": "live", **extra}
    return load_built_plan(config).plan


def test_program_keeps_its_configuration_and_size_without_a_declaration() -> None:
    base = make_plan(STORE_PROGRAM)
    assert not list_fuzzable_settings(base)
    for seed in range(8):
        plan = generate_plan([base], seed)
        assert (plan.system, plan.nodes) == (base.system, base.nodes)


def read_configuration_file(plan: Plan) -> str:
    system = ResolvedPlan(plan).system
    assert isinstance(system, ExternalSystem)
    addresses = {node: NodeAddress(node, "127.0.0.1", {"client": 7000}) for node in system.nodes}
    return system.launch(addresses["n1"], addresses, "n1").files["kv.conf"]


def test_declared_text_reaches_a_configuration_file_and_its_secret_is_not_saved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TOKEN", "hunter2hunter2")
    (tmp_path / "base.yaml").write_text(PLAN_WITH_CONFIGURATION_FILE)
    base = load_built_plan(tmp_path / "base.yaml").plan
    files = set()
    for seed in range(8):
        saved = dump_plan(generate_plan([base], seed))
        assert "hunter2" not in saved
        (tmp_path / "saved.yaml").write_text(saved)
        files.add(read_configuration_file(load_plan(tmp_path / "saved.yaml")))
    assert files == {
        f"token = hunter2hunter2\ncompression = {value}"
        for value in ("none", "zstd level 3", "off", "1.10")
    }


@pytest.mark.slow
def test_settings_of_services_are_declared_by_their_paths() -> None:
    declared = {
        "services.db.etcd.snapshot_every": [10],
        "services.db.replicas": [3],
        "services.api.environment.PING_MS": [7],
    }
    base = make_plan(
        {"services": {"db": "etcd", "api": STORE_PROGRAM}},
        workload={"name": "register", "service": "api"},
        fuzz={"safe_settings": declared},
    )
    plans = [generate_plan([base], seed) for seed in range(8)]
    services = [plan.system.options["services"] for plan in plans]
    assert {"etcd": {"snapshot_every": 10}, "replicas": 3} in [entry["db"] for entry in services]
    assert {"PING_MS": 7} in [entry["api"]["environment"] for entry in services]
    assert all(is_covered_by(plan, [base]) for plan in plans)


def test_error_for_the_key_overrides_says_what_to_write() -> None:
    with pytest.raises(PlanError, match=r"overrides: unknown key: .*system: \{name: raft, snap"):
        make_plan("raft", overrides={"snapshot_every": 5})


def test_perturbed_durations_are_not_multiples_and_keep_margins() -> None:
    settings = {"ping": 100 * MS, "lease": 600 * MS, "grace": 600 * MS, "election": 650 * MS}
    for seed in range(50):
        grown = boundary_values.perturb_durations(settings, Random(seed))
        assert list(grown) == ["lease", "grace", "election"]
        lease, grace, election = (parse_duration(value) // MS for value in grown.values())
        assert lease == grace and lease % 100 and 650 * lease <= 600 * election + 600
        assert election <= 650 * (1 + boundary_values.MAX_DURATION_GROWTH) + 1


def test_durations_are_read_from_the_options_of_the_system_and_its_services() -> None:
    raft = make_plan({"name": "raft", "election_timeout": 0.37})
    assert list_all_durations(ResolvedPlan(raft)) == [60 * MS, 370 * MS, SECOND]
    services = make_plan({"services": {"db": {"etcd": {"election_timeout": "370ms"}}}})
    assert 370 * MS in list_all_durations(ResolvedPlan(services))


def test_delays_cluster_just_above_a_boundary() -> None:
    spans = [sample_near_boundary([370], 1, 1000, Random(seed)) for seed in range(400)]
    assert sum(370 < span < 444 for span in spans) > 40  # About 10 without the bias.


@pytest.mark.slow
def test_fuzzing_varies_size_thresholds_and_leases_of_bundled_systems() -> None:
    craq = make_plan("craq", driver="sim")
    raft = make_plan("raft", driver="sim")
    plans = [generate_plan([craq], seed) for seed in range(120)]
    assert sum(plan.nodes == 2 for plan in plans) >= 9
    leases = [parse_duration(plan.system.options.get("lease", 0)) for plan in plans]
    assert sum(bool(lease % (100 * MS)) for lease in leases) > 15
    plans = [generate_plan([raft], seed) for seed in range(40)]
    assert sum(plan.system.options.get("snapshot_every", 99) <= 30 for plan in plans) > 8


def test_lowered_thresholds_keep_their_order() -> None:
    counts = {"append_batch": 64, "resend_batch": 64, "snapshot_every": 500}
    for seed in range(20):
        append, resend, snapshot = boundary_values.sample_low_thresholds(
            counts, Random(seed)
        ).values()
        assert append == resend <= snapshot <= 30


@plugin
def odd(nodes: int, quorum: int = 2, lease: float = math.inf, drift: str = "5ms") -> ToySystem:
    return ToySystem(nodes)


def test_defaults_of_a_custom_system_are_respected() -> None:
    plan = make_plan(f"{__name__}:odd", driver="sim")
    assert {generate_plan([plan], seed).nodes for seed in range(12)} == {3}
