"""The declarations of the built-in databases give valid plans, and follow their options."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.database_guarantees import (
    DATABASES,
    choose_settings,
    get_declaration,
    list_configurations,
    list_values,
    make_guarantee_plan,
)
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.guarantees import Guarantee
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.scenarios.tolerated_faults import DISK_LOSSES, list_maintenance_tasks
from weaklink.systems.databases.guarantees import NETWORK_FAULTS


@pytest.mark.parametrize("database", DATABASES)
def test_every_guarantee_size_and_safe_value_gives_a_valid_plan(database: str) -> None:
    configurations = list(list_configurations(database))
    assert configurations
    for guarantee, nodes in configurations:
        assert guarantee.source.startswith("https://")
        declared = get_declaration(make_guarantee_plan(database, guarantee, nodes, {}))
        for index in range(max(len(list_values(v)) for v in declared.safe_settings.values())):
            plan = make_guarantee_plan(database, guarantee, nodes, choose_settings(declared, index))
            assert is_runnable(ResolvedPlan(plan)), plan


@pytest.mark.parametrize("database", DATABASES)
def test_every_tolerated_fault_can_be_injected(database: str) -> None:
    guarantee, nodes = max(list_configurations(database), key=lambda pair: pair[1])
    resolved = ResolvedPlan(make_guarantee_plan(database, guarantee, nodes, {}))
    declared = resolved.system.capabilities
    for name in sorted(declared.tolerated_faults.keys() - NETWORK_FAULTS):  # Those depend on hosts.
        fault = DISK_LOSSES.get(name, ComponentSpec(name, {}))
        options = {**fault.options, "targets": "n1"}
        if name == "maintenance":
            options["task"] = list_maintenance_tasks(resolved.system, "n1")[0]
        nemesis = (ComponentSpec(fault.name, options),)
        assert is_runnable(resolved.with_changes(nemesis=nemesis)), name


@pytest.mark.parametrize(
    ("database", "fault", "safe", "unsafe"),
    [
        ("postgres", "kill", {"settings.fsync": False}, {"settings.synchronous_commit": "off"}),
        ("postgres", "torn-write", {"settings.fsync": "on"}, {"settings.fsync": False}),
        ("nats", "lose-unsynced", {"sync_interval": "always"}, {}),
        ("mongodb", "partition", {}, {"write_concern": 1}),
        ("mongodb", "membership", {"version": "5"}, {"version": "4.4"}),
        ("zookeeper-server", "pause", {"read_mode": "quorum"}, {"read_mode": "sync"}),
        ("zookeeper-server", "membership", {"reconfig": True}, {}),
        ("redis", "partition", {"down_after": "60m"}, {}),
        ("galera", "kill", {}, {"settings.innodb_flush_log_at_trx_commit": 0}),
        ("rabbitmq", "partition", {}, {"queue": "mirrored"}),
    ],
)
def test_tolerated_faults_depend_on_the_options(
    database: str, fault: str, safe: dict[str, Any], unsafe: dict[str, Any]
) -> None:
    for options in (safe, unsafe):
        plan = make_guarantee_plan(database, Guarantee(workload="set"), 3, options)
        declared = get_declaration(plan)
        assert (fault in declared.tolerated_faults) == (options is safe)
        assert (fault in declared.excluded_faults) == (options is unsafe)
