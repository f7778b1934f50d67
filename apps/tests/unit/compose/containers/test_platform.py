"""What the platform of containers decides without an engine: restarts, jobs and refused faults."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import yaml

from apps.tests.support.compose_files import build_compose_system, require_compose
from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.compose.containers.trial import ProjectTrial
from weaklink.checker.run.exits import judge_exit
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.components import build_noop_nemesis
from weaklink.harness.drivers.live.cluster_factory import create_cluster
from weaklink.harness.drivers.live.nodes.supervisor import ExitEvidence
from weaklink.harness.drivers.live.platforms.placement import RunSetup
from weaklink.harness.interfaces.driver import DriverConfig, SystemSpec
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.nemesis.actions import FillDisk, ResetClock, StartNode

Scenario = Callable[[ApplicationCluster], Awaitable[None]]


def run_on_cluster(
    directory: Path, restart: str, scenario: Scenario, *, is_trial: bool = False
) -> None:
    """Run a scenario on the cluster of one container without ports, which is never opened."""
    require_compose()
    file = directory / "compose.yaml"
    services = {"worker": {"image": "app", "restart": restart}}
    file.write_text(yaml.safe_dump({"name": "shop", "services": services}))
    system = build_compose_system(file)
    spec = SystemSpec("compose", 1)
    config = DriverConfig(spec, system, build_noop_nemesis(), 1, 0, judge_exit=judge_exit)

    async def run() -> None:
        if is_trial:
            cluster = ProjectTrial(config, directory).cluster
        else:
            cluster = create_cluster(RunSetup(config, directory))
        assert isinstance(cluster, ApplicationCluster) and cluster.hosts.kind == "containers"
        cluster.network.addresses = {"worker1": NodeAddress("worker1", "127.0.0.1", {})}
        cluster.origin = 1  # The first start is over.
        try:
            await scenario(cluster)
        finally:
            await cluster.close()

    asyncio.run(run())


async def exit_worker(cluster: ApplicationCluster, status: int) -> list[str]:
    """Report an exit of the worker's next process, and return the rules of all verdicts so far."""
    member = cluster.platform.placement.nodes["worker1"]
    member.incarnation = member.start_count = member.start_count + 1
    error = InfrastructureError("exited", code=ErrorCode.NODE_CRASHED, exit_status=status)
    await cluster.on_exit(member, error, ExitEvidence())
    return [verdict.rule for verdict in cluster.failures.verdicts]


def test_limit_of_restarts_begins_again_when_a_fault_starts_the_node(tmp_path: Path) -> None:
    async def scenario(cluster: ApplicationCluster) -> None:
        await exit_worker(cluster, 1)
        assert not cluster.failures.node_failures
        await exit_worker(cluster, 1)
        (failure,) = cluster.failures.node_failures
        assert "restart policy" in failure.fields["hint"]
        cluster.record_action(StartNode("worker1"))
        await exit_worker(cluster, 1)
        assert cluster.failures.node_failures == [failure]

    run_on_cluster(tmp_path, "on-failure:1", scenario)


def test_container_that_finishes_once_may_be_a_job(tmp_path: Path) -> None:
    async def scenario(cluster: ApplicationCluster) -> None:
        await exit_worker(cluster, 0)
        assert await exit_worker(cluster, 0) == ["finished-job", "unexplained"]

    run_on_cluster(tmp_path, "no", scenario)


def test_first_start_handles_its_own_exits(tmp_path: Path) -> None:
    async def scenario(cluster: ApplicationCluster) -> None:
        cluster.origin = 0
        assert await exit_worker(cluster, 1) == []

    run_on_cluster(tmp_path, "always", scenario)


def test_trial_neither_reports_nor_restarts_a_node(tmp_path: Path) -> None:
    async def scenario(cluster: ApplicationCluster) -> None:
        await exit_worker(cluster, 139)
        assert not cluster.failures.node_failures and not cluster.starter.restart_counts

    run_on_cluster(tmp_path, "always", scenario, is_trial=True)


def test_faults_that_containers_lack_are_refused(tmp_path: Path) -> None:
    async def scenario(cluster: ApplicationCluster) -> None:
        results = [
            await cluster.crash("worker1", torn=False),
            await cluster.set_clock(ResetClock("worker1")),
            await cluster.apply_disk_fault(FillDisk("worker1")),
        ]
        assert all(not result.applied and "container" in result.reason for result in results)

    run_on_cluster(tmp_path, "no", scenario)
