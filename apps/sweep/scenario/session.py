"""The entry point of a run that a sweep has planned."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.cluster.environment import ApplicationEnvironment
from weaklink.apps.codes import AppErrorCode
from weaklink.apps.intercept.step_fault import StepNemesis
from weaklink.apps.plan_sections import SweepSection, get_session, has_command
from weaklink.apps.services.properties.python_declarations import PythonDeclarations
from weaklink.apps.simulation.backend.hosts import SimulatedHosts
from weaklink.apps.sweep.scenario.cases import CaseRunner
from weaklink.apps.sweep.scenario.clients import open_scenario
from weaklink.apps.sweep.scenario.ports import ScenarioClient, StoreUnavailableError
from weaklink.apps.sweep.scenario.recording import ScenarioRecorder
from weaklink.apps.sweep.scenario.saved_request import SavedScenario
from weaklink.apps.sweep.scenario.stores.discovery import find_stores, inspect_containers
from weaklink.apps.sweep.scenario.stores.ignored import IgnoreRules
from weaklink.apps.sweep.scenario.stores.observer import StoreObserver
from weaklink.apps.sweep.scenario.stores.uncompared import UncomparedDataMonitor
from weaklink.apps.sweep.scenario.timing import choose_periods
from weaklink.apps.sweep.scenario.watcher import ClusterWatcher
from weaklink.apps.sweep.session_spec import StartMode, encode_scenario_record
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.workload import copy_with
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.actions import KillNode, StartNode


def add_session(
    config: ApplicationConfig, plan: Plan, python: PythonDeclarations
) -> ApplicationConfig:
    """Return a configuration that runs the plan's `sweep_session` in place of its workload."""
    spec = get_session(plan)
    assert spec is not None
    actions: set[type] = {KillNode, StartNode} if spec.control else set()
    for fault in spec.faults:
        actions |= StepNemesis(fault).required_actions
    return replace(
        config,
        nemesis=copy_with(config.nemesis, required_actions=frozenset(actions)),
        monitors_bypasses=has_command(plan) and not spec.request,  # A workload has another run.
        checkpoint_store=Path(spec.checkpoint_store) if spec.checkpoint_store else None,
        restored_checkpoint=spec.checkpoint,
        session=partial(_run_session, plan, python, time.monotonic_ns()),
    )


async def _run_session(
    plan: Plan,
    python: PythonDeclarations,
    planned_at: Nanos,
    config: ApplicationConfig,
    environment: ApplicationEnvironment,
    record: Callable[[Op], None],
) -> None:
    spec = get_session(plan)
    is_simulated = config.hosts == SimulatedHosts.kind
    assert spec is not None
    periods = choose_periods(plan, config.properties, is_simulated=is_simulated)
    if spec.checkpoint:  # A system that was slow to start will also be slow at its first jobs.
        start_up = min(time.monotonic_ns() - planned_at, periods.settle)
        spec = replace(spec, facts=replace(spec.facts, window=max(spec.facts.window, start_up)))

    async with AsyncExitStack() as cleanup:
        cluster = environment.cluster
        rules = IgnoreRules(plan.get_section(SweepSection).observe.ignore)
        assert isinstance(cluster, ApplicationCluster)
        inventory = find_stores(cluster, plan.get_section(SweepSection).observe.redis, rules)
        observer = StoreObserver(inventory, rules, spec.facts.started_s if spec.checkpoint else 0)
        cleanup.push_async_callback(observer.close)

        client: ScenarioClient
        if spec.request and spec.start is StartMode.REPLAY:
            client = SavedScenario(cluster, spec)
        else:
            client = await open_scenario(plan, python, config, environment, record)
        cleanup.push_async_callback(client.close)
        watcher = ClusterWatcher(environment, observer, client, spec.facts)
        if not spec.applies_checks:
            watcher.poller = None

        if spec.request:
            runner = CaseRunner(watcher, spec, periods, record, is_command=has_command(plan))
            record(encode_scenario_record(await runner.run()))
            await watcher.conclude_properties()
            return

        monitor = UncomparedDataMonitor(cluster.hosts, inventory, rules)
        recorder = ScenarioRecorder(watcher, spec, periods, is_command=has_command(plan))
        try:
            recording = await recorder.run(monitor, rules)
        except StoreUnavailableError as error:
            raise InfrastructureError(str(error), code=AppErrorCode.STORE_UNAVAILABLE) from error
        stores = await inspect_containers(cluster, recording.stores, rules, watcher.now() / SECOND)
        record(encode_scenario_record(replace(recording, stores=stores)))
        if recording.facts.scripts:
            await watcher.conclude_properties()
