"""Tests for systems of several services: their options, startup order and placeholders."""

from __future__ import annotations

from typing import Any, get_args, get_type_hints

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.options import convert_options, options_type
from weaklink.harness.base.plugins import import_object
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.search.random_plans import generate_plan
from weaklink.systems import EXTERNAL_SYSTEMS
from weaklink.systems.programs.service_options import (
    AnyDatabaseService,
    DatabaseName,
    ServicesOptions,
)
from weaklink.systems.programs.system import ServicesSystem

API_SERVICE = {"command": ["api", "{client}"], "environment": {"DB": "{db}", "Q": "{queue_port}"}}
SHOP_SERVICES = {
    "db": "postgres",
    "queue": {"valkey": {}},
    "tables": {"command": ["setup", "{db}"], "oneshot": True, "depends_on": "db"},
    "api": {**API_SERVICE, "replicas": 2, "depends_on": ["tables", "queue"]},
    "order-worker": {"command": ["work", "{api2}"], "replicas": 3, "depends_on": ["api"]},
}


def shop_plan(**overrides: Any) -> dict[str, Any]:
    """Return the plan of an example shop, with top-level keys replaced by `overrides`."""
    plan = {
        "system": {"services": SHOP_SERVICES},
        "workload": {"name": "register", "service": "db"},
        "driver": "live",
    }
    return {**plan, **overrides}


def plan_error_text(**overrides: Any) -> str:
    with pytest.raises(PlanError) as error:
        load_plan(shop_plan(**overrides))
    return str(error.value)


def plan_issues(**overrides: Any) -> list[tuple[str, str]]:
    """Return the path and the code of each problem in a variant of the shop's plan."""
    with pytest.raises(PlanError) as error:
        load_plan(shop_plan(**overrides))
    return [(issue.path, issue.code) for issue in error.value.issues]


def reports_state(workload: Any) -> bool:
    plan = shop_plan(system={"services": {"db": "postgres"}}, workload=workload)
    return ResolvedPlan(load_plan(plan)).system.reports_state


def test_database_with_the_built_in_tables_is_asked_for_its_final_state() -> None:
    assert reports_state("register")


def test_services_start_after_those_that_they_depend_on() -> None:
    system = ServicesSystem(1, convert_options(ServicesOptions, {"services": SHOP_SERVICES}))
    assert system.startup_stages() == [
        ["db1", "queue1"],
        ["tables"],
        ["api1", "api2"],
        ["order-worker1", "order-worker2", "order-worker3"],
    ]


def test_service_placeholders_expand_to_addresses() -> None:
    system = ServicesSystem(1, convert_options(ServicesOptions, {"services": SHOP_SERVICES}))
    all_nodes = [*system.nodes, *system.managers]
    node_ports = {node: {"client": 7000 + i} for i, node in enumerate(all_nodes)}
    addresses = {
        node: NodeAddress(node, "127.0.0.1", {} if "worker" in node else ports)
        for node, ports in node_ports.items()
    }
    launch = system.launch(addresses["api1"], addresses, "/x")
    assert launch.argv == ("api", str(node_ports["api1"]["client"]))
    db_location = f"127.0.0.1:{node_ports['db1']['client']}/postgres"
    assert launch.environment["DB"].startswith("postgresql://postgres:")
    assert launch.environment["DB"].endswith(f"@{db_location}")
    assert launch.environment["Q"] == str(node_ports["queue1"]["client"])
    worker = system.launch(addresses["order-worker2"], addresses, "/x")
    assert worker.argv == ("work", f"http://127.0.0.1:{node_ports['api2']['client']}")


@pytest.mark.parametrize(
    ("service", "path", "code"),
    [
        ({"api": {"comand": ["x"]}}, "api.comand", "unknown-key"),
        ({"db": "postgress"}, "db", "invalid-value"),
        ({"db": {"postgres": {"setings": {}}}}, "db.postgres.setings", "unknown-key"),
        ({"db": {"postgres": {}, "settings": {}}}, "db.settings", "unknown-key"),
        ({"api": {"command": ["x", "{dbb}"], "replicas": 2}}, "api.command.1", "unknown-name"),
        (
            {"api": {**API_SERVICE, "replicas": 2, "depends_on": "dbb"}},
            "api.depends_on",
            "unknown-name",
        ),
        (
            {"api": {**API_SERVICE, "replicas": 2, "depends_on": "api"}},
            "api.depends_on",
            "conflict",
        ),
        ({"client": {"command": ["x"]}}, "client", "conflict"),
        ({"api1": {"command": ["x"]}}, "api1", "invalid-value"),
        ({"api": {**API_SERVICE, "replicas": 0}}, "api.replicas", "out-of-range"),
        ({"seed": {"post": "/"}}, "seed", "missing-key"),
        ({"seed": {"post": "/{x}", "oneshot": True}}, "seed.post", "unknown-name"),
    ],
)
def test_error_has_the_path_of_its_service(service: Any, path: str, code: str) -> None:
    assert plan_issues(system={"services": {**SHOP_SERVICES, **service}}) == [
        (f"system.services.{path}", code)
    ]


def test_every_database_can_be_a_service() -> None:
    databases = EXTERNAL_SYSTEMS.keys() - {"program", "services", "compose"}
    declared = {
        cls.__struct_encode_fields__[-1]: get_args(get_type_hints(cls)[cls.__struct_fields__[-1]])[
            0
        ]
        for cls in get_args(AnyDatabaseService)
    }
    assert declared.keys() == databases
    for name, cls in declared.items():
        assert options_type(import_object(EXTERNAL_SYSTEMS[name])) in cls.__mro__
    assert set(get_args(DatabaseName)) == databases


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ({"fault": "kill", "targets": "worker"}, "unknown target 'worker'"),
        ({"fault": "kill", "targets": "worker.one"}, "there is no service 'worker'"),
        (
            {"fault": "kill", "targets": "db.tail"},
            "'db' has no tail role; its roles: follower, leader",
        ),
        ({"fault": "kill", "targets": "api3"}, "there is no node 'api3'"),
        ({"fault": "partition", "links": [["api", "dbb1"]]}, "there is no node 'dbb1'"),
    ],
)
def test_fault_with_unknown_target_is_rejected(fault: Any, message: str) -> None:
    assert message in plan_error_text(nemesis=fault)


def test_maelstrom_system_rejects_service_targets() -> None:
    system = {"name": "maelstrom", "bin": "docs/examples/maelstrom/lin_kv.py"}
    plan = {"system": system, "workload": "maelstrom-lin-kv", "driver": "live", "nemesis": "kill"}
    assert generate_plan([load_plan(plan)], 1).system.name == "maelstrom"
    with pytest.raises(PlanError, match="there is no service 'db'"):
        load_plan({**plan, "nemesis": {"fault": "kill", "targets": "db.one"}})
