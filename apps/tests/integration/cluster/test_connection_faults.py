"""What sockets observe in an outage, a silence and a reset. The simulator must match the kernel."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest

import weaklink
from tests.integration.cluster.test_connection_faults import (
    PLAN,
    check_reset_needs_connection,
    connect,
)
from weaklink import ServiceCluster


@pytest.fixture(params=[pytest.param("live", marks=pytest.mark.live), "sim"])
def cluster(request: pytest.FixtureRequest) -> Iterator[ServiceCluster]:
    with weaklink.start(PLAN, f"driver={request.param}") as cluster:
        yield cluster


def wait_for_line(cluster: ServiceCluster, line: str, *services: str) -> None:
    cluster.run(until=lambda: all(line in cluster.logs(service) for service in services))


def test_only_tcp_timers_detect_a_silent_connection(cluster: ServiceCluster) -> None:
    connect(cluster, "idle")
    for number in (1, 2, 3):
        cluster.step_fault("app", "db", "GET /wait", effect="silence", occurrence=number)
    for mode in ("plain", "keepalive", "user-timeout"):
        connect(cluster, mode)
    wait_for_line(cluster, "keepalive: ETIMEDOUT", "app", "db")
    wait_for_line(cluster, "user-timeout: ETIMEDOUT", "app", "db")
    assert "plain" not in cluster.logs("db")

    cluster.heal()
    wait_for_line(cluster, "plain: ECONNRESET", "db")
    assert cluster.reset("app", "db").evidence == {"connections": 1}
    wait_for_line(cluster, "idle: ECONNRESET", "app", "db")
    assert "plain" not in cluster.logs("app")


def test_outage_resets_all_connections_and_refuses_new_ones(cluster: ServiceCluster) -> None:
    connect(cluster, "idle")
    with cluster.step_fault("app", "db", "GET /wait", effect="outage") as fault:
        connect(cluster, "first")
        wait_for_line(cluster, "first: ECONNRESET", "app", "db")
        wait_for_line(cluster, "idle: ECONNRESET", "app", "db")
        cluster.kill("db").heal()  # A restart must not end the outage.
        connect(cluster, "during")
        wait_for_line(cluster, "during: ECONNREFUSED", "app")
    assert fault.evidence == {"requests": 1, "connections": 2}
    connect(cluster, "after")
    wait_for_line(cluster, "after: data", "db")


@pytest.mark.live
@pytest.mark.needs("system: postgres")
def test_locks_of_a_silent_transaction_are_held_until_the_fault_ends() -> None:
    psycopg = pytest.importorskip("psycopg")
    plan = {"system": {"services": {"db": {"postgres": {}}}}}
    lock = "select pg_try_advisory_xact_lock(1)"
    with (
        weaklink.start(plan, "driver=live") as cluster,
        closing(psycopg.connect(cluster.url("db"))) as holder,
        psycopg.connect(cluster.url("db"), autocommit=True) as other,
    ):
        assert holder.execute(lock).fetchone() == (True,)
        with cluster.step_fault("clients", "db", "SELECT FROM pg_class", effect="silence"):
            holder.pgconn.send_query(b"select 1 from pg_class")
            holder.close()  # As after a timeout in the client.
            cluster.run("1s")
            assert other.execute(lock).fetchone() == (False,)
        cluster.run(until=lambda: other.execute(lock).fetchone() == (True,))


@pytest.mark.parametrize("cluster", ["sim"], indirect=True)
def test_reset_needs_an_open_connection(cluster: ServiceCluster) -> None:
    check_reset_needs_connection(cluster)
