"""Use faults, stubs, Python workloads, the pytest fixture and campaigns on containers."""

from __future__ import annotations

import json
from pathlib import Path

from apps.tests.support.container_engines import (
    DOCKER,
    DOCKER_GROUP,
    PODMAN,
    REMOTE_PODMAN,
    REMOTE_SOCKET,
    REMOTE_TCP,
    EngineSession,
    on_engines,
)
from tests.support.paths import NON_LINUX
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK

LEDGER = {
    name: Path(__file__).with_name("ledger").joinpath(name).read_text()
    for name in ("compose.yaml", "ledger.py", "plan.yaml")
}
SYSTEM = LEDGER["plan.yaml"].partition("workload:")[0]
PLAN_WITHOUT_FAULTS = LEDGER["plan.yaml"].partition("nemesis:")[0]

FIXTURE_TESTS = """\
import time

import httpx
import pytest


def order(cluster, number, timeout=60, **fields):
    url = cluster.url("api") + "/orders"
    return httpx.post(url, json={"id": number, **fields}, timeout=timeout).status_code


def test_each_fault_is_visible_to_a_client(weaklink):
    cluster = weaklink.start("plan.yaml")
    assert order(cluster, 1) == 201
    with cluster.kill("api"), pytest.raises(httpx.TransportError):
        order(cluster, 2)
    assert httpx.get(cluster.url("api")).json() == [1]
    with cluster.pause("api"), pytest.raises(httpx.TimeoutException):
        order(cluster, 3, timeout=1)
    with cluster.partition("api", "payments"):
        assert order(cluster, 4) == 500
    with cluster.delay("api", "payments", by="200ms"):
        started = time.monotonic()
        order(cluster, 5)
        assert time.monotonic() - started > 0.4
    with cluster.http_fault("api", "payments", status=503):
        assert order(cluster, 6) == 500
    assert "cannot accept order 6: HTTP Error 503" in cluster.logs("api")
    with cluster.step_fault("api", "payments", effect="outage"):
        assert order(cluster, 20) == order(cluster, 21) == 500
    assert "Connection refused" in cluster.logs("api")
    with cluster.step_fault("api", "payments", effect="silence"):
        started = time.monotonic()
        assert order(cluster, 22) == 201 and time.monotonic() - started > 2  # The retry works.
    with cluster.step_fault("api", "payments", effect="crash-process") as fault:
        with pytest.raises(httpx.TransportError):
            order(cluster, 7, charge_timeout=60)  # The process is found by its open connection.
    assert fault.evidence["killed"] == 1 and order(cluster, 8) == 201


def test_next_cluster_has_empty_volumes(weaklink):
    assert httpx.get(weaklink.start("plan.yaml").url("api")).json() == []
"""

PYTHON_WORKLOAD_PLAN = """\
workload: customers:Customer
nemesis:
  - fault: http
    links: [[api, payments]]
    effect: lose-reply
    probability: 0.4
    at: 1s
    duration: 4s
rate: 10
time_limit: 6s
"""
PYTHON_WORKLOAD = """\
import weaklink


class Customer(weaklink.User):
    @weaklink.operation()
    def order(self):
        number = self.unique()
        self.record(id=number)
        self.http.post("/orders", json={"id": number})


@weaklink.eventually(within="5s")
def every_order_is_charged_once(run):
    charged = [call.json["order"] for call in run.stub("payments").applied]
    run.assert_exactly_once("order.id", charged)
"""


@on_engines(DOCKER, DOCKER_GROUP, PODMAN, REMOTE_SOCKET, REMOTE_PODMAN)
def test_correct_service_passes_with_evidence_of_each_fault(engine: EngineSession) -> None:
    engine.write_files(LEDGER)
    result = engine.run_plan("plan.yaml")
    assert result.exit_code == EXIT_OK
    applied = {fault["fault"]: fault["count"] for fault in result.evidence["faults"]}
    assert applied == {"http": 1, "fill-disk": 1, "slow": 1, "packet": 1, "restart": 1}
    assert (engine.directory / result.directory / "report.html").exists()
    assert "No space left" in (engine.directory / result.directory / "api1/node.log").read_text()


@on_engines(DOCKER, DOCKER_GROUP, PODMAN, REMOTE_SOCKET, REMOTE_TCP, slow=DOCKER_GROUP)
def test_pytest_fixture_injects_faults(engine: EngineSession) -> None:
    engine.write_files({**LEDGER, "test_ledger.py": FIXTURE_TESTS})
    result = engine.run("pytest", "test_ledger.py", "--basetemp=runs")
    assert result.returncode == 0 and "2 passed" in result.stdout


PLACE_ORDER = """\
import sys, time, httpx
httpx.post(sys.argv[1] + "/orders", json={"id": time.time_ns()}, timeout=60).raise_for_status()
"""


@on_engines(REMOTE_TCP)
def test_client_needs_nothing_from_linux(engine: EngineSession) -> None:
    files = {"test_ledger.py": FIXTURE_TESTS, "order.py": PLACE_ORDER, "sweep.yaml": SYSTEM}
    engine.write_files(LEDGER | files)
    imitation = {"PYTHONPATH": str(NON_LINUX)}
    assert engine.run_plan("plan.yaml", **imitation).exit_code == EXIT_OK
    assert engine.run("pytest", "test_ledger.py", "--basetemp=runs", **imitation).returncode == 0

    options = ("--effect=lose-reply", "--step=POST /charges", "--set=settle=3s", "--jobs=1")
    sweep = ("weaklink", "sweep", "sweep.yaml", *options, "--", "python", "order.py")
    result = engine.run(*sweep, "{api}", BUG="twice", **imitation)
    assert result.returncode == EXIT_FAILED and "DOUBLED" in result.stdout
    result = engine.run(*sweep, "http://localhost:8000", **imitation)
    assert "cannot use localhost:8000" in " ".join((result.stdout + result.stderr).split())


@on_engines(DOCKER_GROUP, REMOTE_TCP)
def test_python_workload_finds_double_charge(engine: EngineSession) -> None:
    plan = SYSTEM + PYTHON_WORKLOAD_PLAN
    engine.write_files({**LEDGER, "plan.yaml": plan, "customers.py": PYTHON_WORKLOAD})
    assert engine.run_plan("plan.yaml").exit_code == EXIT_OK
    (failed,) = engine.run_plan("plan.yaml", BUG="twice").failed_checks
    assert "charged" in failed


@on_engines(DOCKER_GROUP)
def test_parallel_sweep_finds_double_charge(engine: EngineSession) -> None:
    engine.write_files({**LEDGER, "plan.yaml": PLAN_WITHOUT_FAULTS})
    result = engine.run("weaklink", "sweep", "plan.yaml", "--jobs=2", "--fail-fast", BUG="twice")
    assert result.returncode == EXIT_FAILED and "every order is charged once" in result.stdout


@on_engines(PODMAN)
def test_parallel_fuzzing_passes_correct_service(engine: EngineSession) -> None:
    engine.write_files(LEDGER)
    options = ("--jobs=2", "--seed=1", "--max-time=40s", "--time-limit=8s")
    assert engine.run("weaklink", "fuzz", "plan.yaml", *options).returncode == EXIT_OK


@on_engines(DOCKER, DOCKER_GROUP, PODMAN, REMOTE_SOCKET)
def test_doctor_finds_all_container_faults(engine: EngineSession) -> None:
    report = json.loads(engine.run("weaklink", "doctor", "--json").stdout)
    found = [
        feature["available"] for feature in report["features"] if feature["group"] == "Containers"
    ]
    assert found == [True] * 5


@on_engines(DOCKER_GROUP)
def test_silent_wipe_empties_the_volume(engine: EngineSession) -> None:
    fault = "{fault: kill, targets: api, silent_wipe: true, at: 3s, duration: 1s}"
    plan = f"{PLAN_WITHOUT_FAULTS}nemesis: [{fault}]\nrate: 10\ntime_limit: 6s\n"
    engine.write_files({**LEDGER, "plan.yaml": plan})
    assert "every order is listed" in engine.run_plan("plan.yaml").failed_checks
