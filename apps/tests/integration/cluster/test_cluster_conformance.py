"""The core's tests of a cluster also pass in a simulation. Stubs and HTTP faults work in both."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Any

import httpx
import pytest

import weaklink
from tests.integration.cluster.test_cluster_conformance import (
    PATIENT,
    ClusterConformance,
    get_status,
    http,
)
from tests.support.cluster_plans import two_tier_plan
from weaklink import FaultError, ServiceCluster
from weaklink.apps.simulation.api import Simulation
from weaklink.harness.base.errors import UserError


@pytest.fixture(scope="module", params=[pytest.param("live", marks=pytest.mark.live), "sim"])
def cluster(request: pytest.FixtureRequest) -> Iterator[ServiceCluster]:
    plan = two_tier_plan(api_replicas=2)
    services = plan["system"]["services"]
    services["api"]["environment"] = {"PAYMENTS": "{payments}"}
    charge = {"text": "ch_{unique}", "idempotency_key": "Idempotency-Key"}
    services["payments"] = {"stub": {"POST /charges": charge}}
    with weaklink.start(plan, f"driver={request.param}") as cluster:
        yield cluster


def test_http_fault_affects_only_matching_requests(cluster: ServiceCluster) -> None:
    with cluster.http_fault("api1", "db", status=429) as fault:
        assert get_status(cluster, "api1", PATIENT) == 502
        assert get_status(cluster, "api2", PATIENT) == 200
    assert fault.evidence == {"requests": 1}
    with cluster.http_fault("api", effect="lose-reply", path="/lost"):
        assert get_status(cluster, "api", PATIENT) == 200
        with pytest.raises(httpx.TransportError):
            get_status(cluster, "api", "/lost")
    assert "GET /lost" in cluster.logs("api")
    with pytest.raises(FaultError, match=r"http_fault\(db, status=200\): status: "):
        cluster.http_fault("db", status=200)


def test_stub_records_calls_from_the_test_and_from_services(cluster: ServiceCluster) -> None:
    before = len(cluster.stub("payments").calls)
    started = cluster.now
    url = cluster.url("payments") + "/charges"
    headers = {"Idempotency-Key": "shared"}
    response = http.post(url, json={"order": 7}, headers=headers)
    assert http.get(cluster.url("api2") + "/charge/shared").text == response.text
    first, second = cluster.stub("payments").calls[before:]
    assert (first.caller, first.json, second.caller) == ("clients", {"order": 7}, "api2")
    assert cluster.stub("payments").applied[-1] == first
    assert started <= first.time / weaklink.SECOND <= second.time / weaklink.SECOND <= cluster.now
    with pytest.raises(UserError, match="unknown stub service 'api'"):
        cluster.stub("api")


@pytest.mark.parametrize(
    ("options", "status", "reaches_stub"),
    [
        ({"effect": "error"}, 502, False),
        ({"effect": "reset"}, 502, False),
        ({"effect": "lose-reply"}, 502, True),
        ({"effect": "delay-reply", "delay": "20ms"}, 200, True),
    ],
    ids=["status", "reset", "lose-reply", "delay"],
)
def test_http_fault_on_the_link_to_a_stub(
    cluster: ServiceCluster, options: dict[str, Any], status: int, reaches_stub: bool
) -> None:
    key = options["effect"]
    with cluster.http_fault("api", "payments", method="POST", **options) as fault:
        assert get_status(cluster, "api", f"/charge/{key}") == status
    assert fault.evidence == {"requests": 1}
    assert get_status(cluster, "api", f"/charge/{key}") == 200
    calls = [call for call in cluster.stub("payments").calls if call.idempotency_key == key]
    assert [call.is_applied for call in calls] == ([True, False] if reaches_stub else [True])


def test_saved_stub_shows_later_calls(cluster: ServiceCluster) -> None:
    payments = cluster.stub("payments")
    before = payments.applied
    http.get(cluster.url("api") + "/charge/later")
    assert [call.idempotency_key for call in payments.applied[len(before) :]] == ["later"]


def test_stub_keeps_its_calls_through_an_outage(cluster: ServiceCluster) -> None:
    charge = http.get(cluster.url("api") + "/charge/outage").text
    before = cluster.stub("payments").calls
    with cluster.kill("payments"):
        assert get_status(cluster, "api", "/charge/outage") == 502
        assert cluster.stub("payments").calls == before
    assert http.get(cluster.url("api") + "/charge/outage").text == charge


@pytest.mark.parametrize("name", ["kill", "pause", "partition", "delay", "heal", "run"])
def test_simulation_has_the_same_methods(name: str) -> None:
    parameters = (
        inspect.signature(getattr(cls, name)).parameters for cls in (ServiceCluster, Simulation)
    )
    assert list(next(parameters)) == list(next(parameters))


def test_stub_is_listed_as_a_service(cluster: ServiceCluster) -> None:
    assert cluster.services == {"db": ("db1",), "api": ("api1", "api2"), "payments": ("payments1",)}


@pytest.mark.parametrize("cluster", ["sim"], indirect=True)
class TestSimulatedCluster(ClusterConformance):
    pass
