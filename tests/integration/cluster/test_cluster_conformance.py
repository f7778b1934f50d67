"""What every cluster of `weaklink.start` must do. Other drivers reuse `ClusterConformance`."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from urllib.parse import urlsplit

import httpx
import pytest

import weaklink
from tests.support.cluster_plans import two_tier_plan
from weaklink import Cluster, FaultError, InfrastructureError
from weaklink.harness.base.errors import UserError

# The number is the API's timeout for calling the database.
PATIENT = "/backend/60"
IMPATIENT = "/backend/0.2"
http = httpx.Client(timeout=60, trust_env=False, verify=False)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with weaklink.start(two_tier_plan(api_replicas=2), "driver=live") as cluster:
        yield cluster


def get_status(cluster: Cluster, name: str, path: str = "/") -> int:
    return http.get(cluster.url(name) + path).status_code


class ClusterConformance:
    """Tests of the fixture `cluster`, which runs `two_tier_plan` with two API nodes."""

    def test_urls_work_with_any_client(self, cluster: Cluster) -> None:
        assert cluster.url("api") == cluster.url("api1") != cluster.url("api2")
        assert http.get(cluster.url("api") + "/large").content == bytes(range(256)) * 4096
        address = urlsplit(cluster.url("db"))
        with socket.create_connection((address.hostname, address.port or 0)) as sock:
            sock.sendall(b"GET / HTTP/1.0\r\n\r\n")
            sock.shutdown(socket.SHUT_WR)
            with sock.makefile("rb") as response:
                assert response.read().endswith(b"\r\n\r\nok")
        assert "GET /large" in cluster.logs("api")

    def test_kill_refuses_connections_and_healing_waits_for_readiness(
        self, cluster: Cluster
    ) -> None:
        with cluster.kill("db"):
            assert get_status(cluster, "api", PATIENT) == 502
            with pytest.raises(httpx.ConnectError):
                get_status(cluster, "db")
        assert get_status(cluster, "api", PATIENT) == 200

    def test_service_name_stands_for_all_its_nodes(self, cluster: Cluster) -> None:
        with cluster.kill("api", "db") as fault, pytest.raises(httpx.ConnectError):
            get_status(cluster, "api2")
        assert fault.evidence == {"killed": 3}
        assert [get_status(cluster, node) for node in ("db1", "api1", "api2")] == [200, 200, 200]

    def test_paused_node_does_not_respond(self, cluster: Cluster) -> None:
        with cluster.pause("db") as fault:
            assert get_status(cluster, "api", IMPATIENT) == 502
        assert fault.evidence == {"paused": 1}
        assert get_status(cluster, "api", PATIENT) == 200

    def test_partition_cuts_only_the_named_links(self, cluster: Cluster) -> None:
        with cluster.partition("api1", "db") as fault:
            assert get_status(cluster, "api1", IMPATIENT) == 502
            assert get_status(cluster, "api2", PATIENT) == get_status(cluster, "db") == 200
        assert fault.evidence["dropped"] > 0
        assert get_status(cluster, "api1", PATIENT) == 200

    def test_single_side_is_cut_off_from_the_test_too(self, cluster: Cluster) -> None:
        fault = cluster.partition("db", require_effect=False)
        assert get_status(cluster, "api", IMPATIENT) == 502
        with pytest.raises(httpx.ReadTimeout):
            http.get(cluster.url("db"), timeout=0.2)
        cluster.heal()
        assert fault.ended is not None and get_status(cluster, "db") == 200

    def test_delay_applies_to_each_direction(self, cluster: Cluster) -> None:
        with cluster.delay("api", "db", by="100ms") as fault:
            assert float(http.get(cluster.url("api") + PATIENT).text) >= 0.19
        assert fault.evidence["delayed"] > 0

    def test_time_passes_on_the_nodes(self, cluster: Cluster) -> None:
        def read_clock() -> float:
            return float(http.get(cluster.url("db") + "/clock").text)

        before = read_clock()
        cluster.run("100ms")
        assert read_clock() >= before + 0.1
        cluster.run(until=lambda: read_clock() >= before + 0.3)
        with pytest.raises(InfrastructureError, match="did not become true within 100 ms"):
            cluster.run("100ms", until=lambda: False)

    def test_fault_without_effect_is_an_error(self, cluster: Cluster) -> None:
        with pytest.raises(FaultError) as raised, cluster.partition("api1", "api2"):
            assert get_status(cluster, "api1", PATIENT) == 200
        assert raised.value.code == "fault-without-effect"
        with cluster.partition("api1", "api2", require_effect=False):
            pass

    def test_fault_that_cannot_be_applied_changes_nothing(self, cluster: Cluster) -> None:
        with cluster.pause("api1"):
            with pytest.raises(FaultError, match=r"cannot inject pause\(api\): api1 is paused"):
                cluster.pause("api")
            assert get_status(cluster, "api2") == 200
        with pytest.raises(FaultError, match="unknown name 'dbb'; did you mean 'db'"):
            cluster.kill("dbb")
        with pytest.raises(FaultError, match="no link"):
            cluster.partition("db", "db1")
        with pytest.raises(UserError, match="needs the name of a service"):
            cluster.url()

    def test_exception_in_the_block_heals_and_is_not_replaced(self, cluster: Cluster) -> None:
        with pytest.raises(ZeroDivisionError), cluster.partition("api", "db"), cluster.pause("api"):
            raise ZeroDivisionError
        assert get_status(cluster, "api", PATIENT) == 200

    def test_paused_node_can_be_killed(self, cluster: Cluster) -> None:
        with cluster.pause("db"), cluster.kill("db"):
            pass
        assert get_status(cluster, "db") == 200


@pytest.mark.live
class TestLiveCluster(ClusterConformance):
    def test_services_have_their_nodes(self, cluster: Cluster) -> None:
        assert cluster.services == {"db": ("db1",), "api": ("api1", "api2")}
