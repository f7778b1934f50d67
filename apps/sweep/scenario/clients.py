"""Open the scenario of a plan: its command, or the operations of its workload."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.cluster.config import ApplicationConfig
from weaklink.apps.cluster.environment import ApplicationEnvironment
from weaklink.apps.compose.container_spec import COMMAND_CONTAINER, SupportsContainers
from weaklink.apps.plan_sections import has_command
from weaklink.apps.services.op_templates import parse_custom_operations
from weaklink.apps.services.properties.python_declarations import PythonDeclarations
from weaklink.apps.services.workload.assembly import ApplicationWorkload
from weaklink.apps.services.workload.command_options import INTERACTIVE_COMMAND, CommandOptions
from weaklink.apps.services.workload.sampler import SampledOperation
from weaklink.apps.sweep.scenario.command import CommandScenario
from weaklink.apps.sweep.scenario.gate import RequestGate
from weaklink.apps.sweep.scenario.interactive import InteractiveScenario
from weaklink.apps.sweep.scenario.operations import InvocationRecorder, WorkloadScenario
from weaklink.apps.sweep.scenario.ports import ScenarioClient
from weaklink.harness.clients.requests import ServiceRequest
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import select_options
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.actions import CLIENTS
from weaklink.systems.databases.sql.client import SqlStatement

if TYPE_CHECKING:
    from weaklink.apps.sweep.scenario.container_command import ContainerCommandScenario


async def open_scenario(
    built_plan: Plan,
    python: PythonDeclarations,
    config: ApplicationConfig,
    environment: ApplicationEnvironment,
    record: Callable[[Op], None],
) -> ScenarioClient:
    """Put a gate in front of a running application. A built-in workload has no scripts."""
    cluster = environment.cluster
    application = config.application
    assert isinstance(cluster, ApplicationCluster) and isinstance(application, ApplicationWorkload)
    if has_command(built_plan):
        options = select_options(CommandOptions, built_plan.workload.options)
        if options.command[0] == INTERACTIVE_COMMAND:
            return InteractiveScenario(options, cluster)
        scenario = _create_command_scenario(options, config.command_directory, cluster)
        await scenario.open()
        return scenario
    operations, read_only = _list_operations(built_plan, python)
    gate = RequestGate(cluster)
    addresses = {**cluster.network.routes[CLIENTS], **await gate.listen_for_programs()}
    recorder = InvocationRecorder(record, environment.get_next_index, config.concurrency)
    return WorkloadScenario(application, operations, read_only, gate, addresses, recorder)


def _create_command_scenario(
    options: CommandOptions, directory: str, cluster: ApplicationCluster
) -> CommandScenario | ContainerCommandScenario:
    system = cluster.system
    if isinstance(system, SupportsContainers):
        if COMMAND_CONTAINER in system.container_project.containers:
            from weaklink.apps.sweep.scenario.container_command import ContainerCommandScenario

            return ContainerCommandScenario(options, cluster)
    return CommandScenario(options, directory, cluster)


def _list_operations(
    plan: Plan, python: PythonDeclarations
) -> tuple[Mapping[str, SampledOperation], set[str]]:
    """Return the operations by name, and the names of those that only read."""
    if methods := python.operations:
        read_only = {method.name for method in methods if method.read_only}
        return {method.name: method for method in methods}, read_only

    templates = parse_custom_operations(plan.workload.options)
    read_only = {
        name for name, template in templates.items() if all(map(_is_read, template.requests))
    }
    return templates, read_only


def _is_read(request: ServiceRequest) -> bool:
    if request.sql and isinstance(request.sql, str):
        return SqlStatement.parse(request.sql).verb == "select"
    return bool(request.get)
