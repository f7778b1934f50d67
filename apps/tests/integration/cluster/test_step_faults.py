"""`Cluster.step_fault`, and the effects on processes, under both drivers."""

import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest
import yaml

import weaklink
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink import ServiceCluster

API = [sys.executable, str(Path(__file__).with_name("forking_api.py")), "{client}", "{pay}"]
PLAN = {"system": {"services": {"pay": {"stub": {"POST /charges": {}}}, "api": {"command": API}}}}
DRIVERS = [pytest.param("live", marks=pytest.mark.live), "sim"]


@pytest.fixture(scope="module", params=DRIVERS)
def cluster(request: pytest.FixtureRequest) -> Iterator[ServiceCluster]:
    with weaklink.start(PLAN, f"driver={request.param}") as cluster:
        yield cluster


def post(cluster: ServiceCluster, path: str) -> str:
    try:
        return httpx.post(cluster.url("api") + path, timeout=60, trust_env=False).text
    except httpx.TransportError:
        return "no response"


@pytest.mark.parametrize(
    ("options", "path", "response", "charges", "restarts"),
    [
        ({"effect": "crash-process"}, "/child", "-9", 0, 0),
        ({"effect": "crash-process"}, "/inline", "no response", 0, 1),
        ({"effect": "crash-after"}, "/child", "no response", 1, 1),
        ({"effect": "terminate", "grace_period": "1m"}, "/inline", "0", 1, 1),
        ({"effect": "error", "error": 429}, "/inline", "no response", 0, 0),
        ({"effect": "repeat"}, "/inline", "0", 2, 0),
        ({"effect": "repeat-concurrently"}, "/inline", "0", 2, 0),
        ({"effect": "hold", "duration": "50ms"}, "/inline", "0", 1, 0),
    ],
)
def test_effect_is_what_the_program_observes(
    cluster: ServiceCluster,
    options: dict[str, Any],
    path: str,
    response: str,
    charges: int,
    restarts: int,
) -> None:
    starts = cluster.logs("api").count("started")
    calls = len(cluster.stub("pay").calls)
    with cluster.step_fault("api", "pay", "POST /charges", **options) as fault:
        assert post(cluster, path) == response
    assert fault.evidence["requests"] == 1
    assert len(cluster.stub("pay").calls) == calls + charges
    assert cluster.logs("api").count("started") == starts + restarts
    assert post(cluster, path) == "0"


def test_fault_that_cannot_happen_is_an_error(cluster: ServiceCluster) -> None:
    fault = cluster.step_fault("api", "pay", "POST /refunds", effect="crash-before")
    with pytest.raises(weaklink.FaultError, match="not reached"), fault:
        assert post(cluster, "/inline") == "0"
    with pytest.raises(weaklink.FaultError, match="unknown service 'pai'"):
        cluster.step_fault("api", "pai", effect="reset")
    with pytest.raises(weaklink.FaultError, match="disk_faults=True"):
        cluster.step_fault("clients", "api", effect="power-loss")


def test_node_is_killed_after_its_grace_period_and_can_lose_power() -> None:
    with weaklink.start(PLAN, "driver=sim", disk_faults=True) as cluster:
        with cluster.step_fault("api", "pay", effect="terminate", grace_period="100ms") as fault:
            assert post(cluster, "/inline") == "no response"
        assert fault.evidence["killed"] == 1
        with cluster.step_fault("clients", "api", effect="power-loss") as fault:
            assert post(cluster, "/inline") == "0"
        assert fault.evidence["killed"] == 1


@pytest.mark.parametrize(
    "driver", [pytest.param("live", marks=[pytest.mark.live, *NIGHT_ONLY]), "sim"]
)
@pytest.mark.parametrize(
    ("path", "statuses"),
    [("/child", ["different", "passed"]), pytest.param("/inline", [], marks=pytest.mark.real)],
)
@pytest.mark.usefixtures("in_process_runs")
def test_sweep_kills_only_senders_that_are_children(
    tmp_path: Path, driver: str, path: str, statuses: list[str]
) -> None:
    workload = {"operations": {"order": {"post": path, "service": "api"}}}
    plan = PLAN | {"workload": workload, "checkers": ["availability"], "concurrency": 1}
    plan |= {"recovery_time": "10s", "settle": "1s"}  # The API hides the lost charge with a 200.
    (file := tmp_path / "plan.yaml").write_text(yaml.safe_dump(plan))
    result = weaklink.sweep(
        file, f"driver={driver}", effects=["crash-process"], jobs=1, results_dir=tmp_path
    )
    assert result.recording and result.recording.exit_code == 0
    # The second case runs under load, where only the availability is checked.
    assert [case.status for case in result.cases] == statuses
