"""Custom operations and properties are routed to the services that can answer them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.unit.systems.programs.test_multi_service import (
    API_SERVICE,
    SHOP_SERVICES,
    plan_issues,
    reports_state,
    shop_plan,
)
from weaklink.apps.cluster.config import extend_config
from weaklink.apps.plan_sections import ApplicationSection
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import assemble_test, load_built_plan, load_plan
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.systems.programs.system import ServicesSystem

ORDER = {"post": "/orders", "json": {"id": "{unique}"}}
ORDERS = {"operations": {"order": ORDER}}


def test_nodes_are_named_by_service_and_clients_use_http_service() -> None:
    plan = load_plan(shop_plan(workload=ORDERS))
    system = ResolvedPlan(plan).system
    assert system.name == "api" and system.nodes == ("api1", "api2")
    assert system.managers == ("db1", "queue1", "order-worker1", "order-worker2", "order-worker3")
    assert plan.nodes == 7


def test_database_of_custom_operations_is_not_asked_for_its_final_state() -> None:
    assert not reports_state({"operations": {"look": {"sql": "select 1"}}})


def test_name_of_an_operation_does_not_make_it_read_only() -> None:
    workload = {"operations": {"read": {"post": "/search"}, "order": {"post": "/orders"}}}
    test = assemble_test(load_built_plan(shop_plan(workload=workload)))
    application = extend_config(test.driver_config).application
    assert application and not application.clients.client_settings.read_operations


def test_single_system_accepts_custom_operations() -> None:
    plan = shop_plan(
        system="postgres", workload={"operations": {"add": {"sql": "insert {unique}"}}}
    )
    system = ResolvedPlan(load_plan(plan | {"nodes": 2})).system
    assert (system.name, system.nodes) == ("postgres", ("n1", "n2"))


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
    assert sorted(plan_issues(workload={"operations": operations, "service": "web"})) == [
        ("workload.operations.a.get", "unknown-name"),
        ("workload.operations.b.service", "unknown-name"),
        ("workload.service", "unknown-name"),
    ]


def test_ambiguous_request_must_name_its_service() -> None:
    two_apis = {**SHOP_SERVICES, "admin": API_SERVICE}
    assert plan_issues(system={"services": two_apis}, workload=ORDERS) == [
        ("workload.operations.order.service", "missing-key")
    ]
    operations = {"order": {**ORDER, "service": "admin"}}
    plan = shop_plan(system={"services": two_apis}, workload={"operations": operations})
    assert ResolvedPlan(load_plan(plan)).system.nodes == ("admin1",)


def test_property_query_requires_service_that_supports_it() -> None:
    query = {"sql": "select 1", "expect": 1}
    assert (
        load_plan(shop_plan(workload=ORDERS, properties=[{"name": "a", "always": query}]))
        .get_section(ApplicationSection)
        .properties
    )
    assert plan_issues(
        workload=ORDERS, properties=[{"name": "a", "always": {**query, "service": "queue"}}]
    ) == [("properties.0.always.service", "unsupported")]


@pytest.mark.parametrize(
    ("system", "seconds"),
    [
        ({"services": {**SHOP_SERVICES, "mailer": {"command": ["mail"], "timeout": "30s"}}}, 30),
        ({"services": {**SHOP_SERVICES, "db": {"postgres": {"timeout": "20s"}}}}, 20),
        ({"services": SHOP_SERVICES, "timeout": "2s"}, 2),
        ({"command": ["api", "{client}"], "timeout": "30s"}, 30),
    ],
)
def test_operations_get_the_longest_timeout_in_the_plan(system: object, seconds: int) -> None:
    built = ResolvedPlan(load_plan(shop_plan(system=system, workload=ORDERS))).unbound_system
    assert isinstance(built, ServicesSystem)
    assert built.client_settings.timeout == seconds * SECOND
