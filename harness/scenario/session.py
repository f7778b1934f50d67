"""The entry point of a run that a sweep has planned."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial

from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.driver import DriverConfig
from weaklink.harness.contracts.scenarios import encode_scenario_record
from weaklink.harness.contracts.workload import copy_with
from weaklink.harness.drivers.live.cluster_and_clients import LiveEnvironment
from weaklink.harness.drivers.live.external_cluster import ExternalCluster
from weaklink.harness.drivers.live.hosts.simulated import SimulatedHosts
from weaklink.harness.history.op import Op
from weaklink.harness.plan.schema import Plan
from weaklink.harness.properties.python_declarations import PythonDeclarations
from weaklink.harness.scenario.cases import CaseRunner
from weaklink.harness.scenario.clients import open_scenario
from weaklink.harness.scenario.ports import StoreUnavailableError
from weaklink.harness.scenario.stores.discovery import find_stores, inspect_containers
from weaklink.harness.scenario.stores.ignored import IgnoreRules
from weaklink.harness.scenario.stores.observer import StoreObserver
from weaklink.harness.scenario.stores.uncompared import UncomparedDataMonitor
from weaklink.harness.scenario.survey import Survey
from weaklink.harness.scenario.timing import choose_periods
from weaklink.harness.scenario.watcher import ClusterWatcher
from weaklink.nemesis.steps import StepNemesis


def add_session(config: DriverConfig, plan: Plan, python: PythonDeclarations) -> DriverConfig:
    """Return a configuration that runs the plan's `sweep_session` in place of its workload."""
    spec = plan.session
    assert spec is not None
    nemeses = [
        StepNemesis(fault) for case in (*spec.prelude, *spec.cases) for fault, _ in case.faults
    ]
    actions = frozenset[type]().union(*(it.required_actions for it in nemeses))
    return replace(
        config,
        nemesis=copy_with(config.nemesis, required_actions=actions),
        monitors_bypasses=plan.has_command and not spec.profiles,  # A workload has a recording.
        session=partial(_run_session, plan, python),
    )


async def _run_session(
    plan: Plan,
    python: PythonDeclarations,
    config: DriverConfig,
    environment: LiveEnvironment,
    record: Callable[[Op], None],
) -> None:
    spec, is_simulated = plan.session, config.hosts == SimulatedHosts.kind
    assert spec is not None
    periods = choose_periods(plan, config.properties, is_simulated=is_simulated)
    async with AsyncExitStack() as cleanup:
        cluster, rules = environment.cluster, IgnoreRules(plan.observe.ignore)
        assert isinstance(cluster, ExternalCluster)
        inventory = find_stores(cluster, plan.observe.redis, rules)
        observer = StoreObserver(inventory, rules)
        cleanup.push_async_callback(observer.close)
        client = await open_scenario(plan, python, config, environment, record)
        cleanup.push_async_callback(client.close)
        watcher = ClusterWatcher(environment, observer, client)
        try:
            if spec.profiles:
                runner = CaseRunner(watcher, spec, periods, record, is_command=plan.has_command)
                await runner.run(plan.time_limit)
                return
            monitor = UncomparedDataMonitor(cluster.hosts, inventory, rules)
            survey = await Survey(
                watcher, spec, periods, monitor, is_command=plan.has_command
            ).run()
        except StoreUnavailableError as error:
            raise InfrastructureError(str(error), code=ErrorCode.STORE_UNAVAILABLE) from error
        elapsed_s = watcher.now() / SECOND
        stores = await inspect_containers(watcher.cluster, survey.stores, rules, elapsed_s)
        record(encode_scenario_record(replace(survey, stores=stores)))
        if environment.property_poller and survey.scripts:
            await environment.property_poller.poll_during(lambda: asyncio.sleep(0))
