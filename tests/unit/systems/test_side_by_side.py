"""Several services as one system: how they are described, started and told of one another."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.fuzz import drawn
from weaklink.harness.runner.build import load_plan, system_of
from weaklink.systems.external.services import Services

API = {"command": ["api", "{client}"], "environment": {"DB": "{db}", "Q": "{queue_port}"}}
SHOP = {
    "db": "postgres",
    "queue": {"valkey": {}},
    "tables": {"command": ["setup", "{db}"], "once": True, "depends_on": "db"},
    "api": {**API, "nodes": 2, "depends_on": ["tables", "queue"]},
    "order-worker": {"command": ["work", "{api2}"], "nodes": 3, "depends_on": ["api"]},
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


def test_nodes_are_called_after_their_service_and_clients_come_to_who_speaks_http() -> None:
    plan = load_plan(shop())
    built = system_of(plan)
    assert built.name == "api" and built.nodes == ("api1", "api2")
    assert built.managers == ("db1", "queue1", "order-worker1", "order-worker2", "order-worker3")
    assert plan.nodes == 7


def test_services_start_after_those_that_they_depend_on() -> None:
    built = Services(services=SHOP)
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
    built = Services(services=SHOP)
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
    ("service", "wrong"),
    [
        ({"api": {"comand": ["x"]}}, "system.services.api: .*'command'"),
        ({"api": {"postgres": {"nods": 1}}}, "system.services.api.postgres.nods: unknown key"),
        ({"api": {"command": ["x", "{dbb}"]}}, "system.services.api.command: {dbb} is not known"),
        ({"api": {**API, "depends_on": "dbb"}}, "depends_on: there is no 'dbb': .*'db'"),
        ({"db": {"postgres": {}, "depends_on": "api"}}, "each waits for the next: "),
        ({"client": {"command": ["x"]}}, "services.client: is a word already"),
        ({"api1": {"command": ["x"]}}, "services.api1: expected a name such as api"),
        ({"api": {**API, "nodes": 0}}, "services.api.nodes: expected a whole number from 1"),
    ],
)
def test_mistake_names_its_service(service: Any, wrong: str) -> None:
    import re

    said = mistakes(system={"services": {**SHOP, **service}})
    assert re.search(wrong, said), said


def test_request_that_several_services_could_answer_says_which() -> None:
    twice = {**SHOP, "admin": API}
    said = mistakes(system={"services": twice})
    assert "operations.order: at: say which service is asked (api or admin)" in said
    at = {"order": {**ORDER["order"], "at": "admin"}}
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
    ask = {"sql": "select 1", "finds": 1}
    assert load_plan(shop(properties=[{"a": {"always": ask}}])).properties
    said = mistakes(properties=[{"a": {"always": {**ask, "at": "queue"}}}])
    assert "properties.0.a.always: at: queue does not speak sql" in said
    assert "properties.0.a.always: there is no operation 'ordr'" in mistakes(
        properties=[{"a": {"always": {**ask, "finds": "{ordr.id}"}}}]
    )
