"""Several services as one system: how they are described, started and told of one another."""

from __future__ import annotations

from pathlib import Path
from typing import Any, get_args, get_type_hints

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.options import convert_options, options_type
from weaklink.harness.base.plugins import own
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.fuzz import drawn
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_info import system_of
from weaklink.systems import DATABASES
from weaklink.systems.external.service_options import (
    AnyDatabaseService,
    DatabaseName,
    ServicesOptions,
)
from weaklink.systems.external.services import Services

API = {"command": ["api", "{client}"], "environment": {"DB": "{db}", "Q": "{queue_port}"}}
SHOP = {
    "db": "postgres",
    "queue": {"valkey": {}},
    "tables": {"command": ["setup", "{db}"], "oneshot": True, "depends_on": "db"},
    "api": {**API, "replicas": 2, "depends_on": ["tables", "queue"]},
    "order-worker": {"command": ["work", "{api2}"], "replicas": 3, "depends_on": ["api"]},
}
ORDER = {"order": {"post": "/orders", "json": {"id": "{unique}"}}}


def shop(**more: Any) -> dict[str, Any]:
    """A plan of a shop."""
    plan = {"system": {"services": SHOP}, "workload": {"operations": ORDER}, "driver": "live"}
    return {**plan, **more}


def mistakes(**more: Any) -> str:
    with pytest.raises(PlanError) as error:
        load_plan(shop(**more))
    return str(error.value)


def issues(**more: Any) -> list[tuple[str, str]]:
    """Return the path and the code of each problem in a variant of the shop's plan."""
    with pytest.raises(PlanError) as error:
        load_plan(shop(**more))
    return [(issue.path, issue.code) for issue in error.value.issues]


def test_nodes_are_called_after_their_service_and_clients_come_to_who_speaks_http() -> None:
    plan = load_plan(shop())
    built = system_of(plan)
    assert built.name == "api" and built.nodes == ("api1", "api2")
    assert built.managers == ("db1", "queue1", "order-worker1", "order-worker2", "order-worker3")
    assert plan.nodes == 7


def test_services_start_after_those_that_they_depend_on() -> None:
    built = Services(1, convert_options(ServicesOptions, {"services": SHOP}))
    assert built.startup_stages() == [
        ["db1", "queue1"],
        ["tables"],
        ["api1", "api2"],
        ["order-worker1", "order-worker2", "order-worker3"],
    ]


def test_operation_that_is_called_read_changes_nothing_however_it_is_asked() -> None:
    asks = {"operations": {"read": {"post": "/search"}, "order": {"post": "/orders"}}}
    assert system_of(load_plan(shop(workload=asks))).client_settings.read_operations == {"read"}


def test_each_is_told_where_the_others_are() -> None:
    built = Services(1, convert_options(ServicesOptions, {"services": SHOP}))
    everyone = [*built.nodes, *built.managers]
    listens = {node: {"client": 7000 + i} for i, node in enumerate(everyone)}
    places = {
        node: NodeAddress(node, "127.0.0.1", {} if "worker" in node else ports)
        for node, ports in listens.items()
    }
    launch = built.launch(places["api1"], places, "/x")
    assert launch.argv == ("api", str(listens["api1"]["client"]))
    at = f"127.0.0.1:{listens['db1']['client']}/postgres"
    assert launch.environment["DB"].startswith("postgresql://postgres:")
    assert launch.environment["DB"].endswith(f"@{at}")
    assert launch.environment["Q"] == str(listens["queue1"]["client"])
    work = built.launch(places["order-worker2"], places, "/x")
    assert work.argv == ("work", f"http://127.0.0.1:{listens['api2']['client']}")


def test_program_alone_is_a_service_where_it_is_asked_in_own_words() -> None:
    plan = shop(system="postgres", workload={"operations": {"add": {"sql": "insert {unique}"}}})
    built = system_of(load_plan(plan | {"nodes": 2}))
    assert (built.name, built.nodes) == ("postgres", ("n1", "n2"))


@pytest.mark.parametrize(
    ("service", "path", "code"),
    [
        ({"api": {"comand": ["x"]}}, "api.comand", "unknown-key"),
        ({"db": "postgress"}, "db", "invalid-value"),
        ({"db": {"postgres": {"setings": {}}}}, "db.postgres.setings", "unknown-key"),
        ({"db": {"postgres": {}, "settings": {}}}, "db.settings", "unknown-key"),
        ({"api": {"command": ["x", "{dbb}"], "replicas": 2}}, "api.command.1", "unknown-name"),
        ({"api": {**API, "replicas": 2, "depends_on": "dbb"}}, "api.depends_on", "unknown-name"),
        ({"api": {**API, "replicas": 2, "depends_on": "api"}}, "api.depends_on", "conflict"),
        ({"client": {"command": ["x"]}}, "client", "conflict"),
        ({"api1": {"command": ["x"]}}, "api1", "invalid-value"),
        ({"api": {**API, "replicas": 0}}, "api.replicas", "out-of-range"),
        ({"seed": {"post": "/"}}, "seed", "missing-key"),
        ({"seed": {"post": "/{x}", "oneshot": True}}, "seed.post", "unknown-name"),
    ],
)
def test_error_has_the_path_of_its_service(service: Any, path: str, code: str) -> None:
    assert issues(system={"services": {**SHOP, **service}}) == [(f"system.services.{path}", code)]


def test_errors_in_services_operations_and_properties_are_reported_together(tmp_path: Path) -> None:
    file = tmp_path / "plan.yaml"
    file.write_text(
        """system:
  services:
    api: {command: [api, "{client}"], replicas: many}
    db: {redis: {fsnc: always}}
workload:
  operations:
    login: {post: /login, fomr: {user: a}}
properties:
  - name: it answers
    always: {get: /, expect: {mni: 1}}
"""
    )
    with pytest.raises(PlanError) as error:
        load_plan(file)
    assert [(issue.location.line, issue.path) for issue in error.value.issues] == [
        (3, "system.services.api.replicas"),
        (4, "system.services.db.redis.fsnc"),
        (7, "workload.operations.login.fomr"),
        (10, "properties.0.always.expect.mni"),
    ]


def test_routing_errors_belong_to_the_workload() -> None:
    operations = {"a": {"get": "/{x}"}, "b": {"get": "/", "service": "apy"}}
    assert sorted(issues(workload={"operations": operations, "service": "web"})) == [
        ("workload.operations.a.get", "unknown-name"),
        ("workload.operations.b.service", "unknown-name"),
        ("workload.service", "unknown-name"),
    ]


def test_every_database_can_be_a_service() -> None:
    databases = DATABASES.keys() - {"program", "services"}
    declared = {
        cls.__struct_encode_fields__[-1]: get_args(get_type_hints(cls)[cls.__struct_fields__[-1]])[
            0
        ]
        for cls in get_args(AnyDatabaseService)
    }
    assert declared == {name: options_type(own(DATABASES[name])) for name in databases}
    assert set(get_args(DatabaseName)) == databases


def test_request_that_several_services_could_answer_says_which() -> None:
    twice = {**SHOP, "admin": API}
    assert issues(system={"services": twice}) == [
        ("workload.operations.order.service", "missing-key")
    ]
    at = {"order": {**ORDER["order"], "service": "admin"}}
    plan = shop(system={"services": twice}, workload={"operations": at})
    assert system_of(load_plan(plan)).nodes == ("admin1",)


@pytest.mark.parametrize(
    ("fault", "wrong"),
    [
        ({"fault": "kill", "targets": "worker"}, "unknown target 'worker'"),
        ({"fault": "kill", "targets": "worker.one"}, "there is no service 'worker'"),
        ({"fault": "kill", "targets": "db.tail"}, "'db' has no tail; its roles: follower, leader"),
        ({"fault": "kill", "targets": "api3"}, "there is no node 'api3'"),
        ({"fault": "partition", "links": [["api", "dbb1"]]}, "there is no node 'dbb1'"),
    ],
)
def test_fault_aims_at_who_is_there(fault: Any, wrong: str) -> None:
    assert wrong in mistakes(nemesis=fault)


def test_systems_that_speak_as_maelstrom_does_have_no_services_to_aim_at() -> None:
    system = {"name": "maelstrom", "bin": "docs/examples/maelstrom/lin_kv.py"}
    plan = {"system": system, "workload": "lin-kv", "driver": "live", "nemesis": "kill"}
    assert drawn([load_plan(plan)], 1).system.name == "maelstrom"
    with pytest.raises(PlanError, match="there is no service 'db'"):
        load_plan({**plan, "nemesis": {"fault": "kill", "targets": "db.one"}})


def test_promise_is_asked_of_a_service_that_can_answer() -> None:
    ask = {"sql": "select 1", "expect": 1}
    assert load_plan(shop(properties=[{"name": "a", "always": ask}])).properties
    assert issues(properties=[{"name": "a", "always": {**ask, "service": "queue"}}]) == [
        ("properties.0.always.service", "unsupported")
    ]
