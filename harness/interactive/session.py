"""Serve a test's calls and connections in the event loop of a live or simulated cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from weaklink.checker.run.exits import judge_exit
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import (
    ErrorInfo,
    InfrastructureError,
    WeaklinkError,
    describe_exception,
)
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build import components
from weaklink.harness.drivers.live.blocking_cluster import THREADS_PER_CLIENT, BlockingCluster
from weaklink.harness.drivers.live.links.tunnel_end import TunnelData, TunnelEnd
from weaklink.harness.drivers.live.platforms.choice import describe_needs, explain_no_relays
from weaklink.harness.drivers.live.programs.cluster import ExternalCluster
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interactive.protocol import (
    START_CALL_ID,
    ClusterSetup,
    NodeAvailability,
    PortAliases,
    SessionCall,
    SessionInput,
    SessionOutput,
    SessionReply,
    TunnelOpen,
)
from weaklink.harness.interfaces.driver import DriverConfig
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_protocols import node_url
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.kind import load_class
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.actions import (
    CLIENTS,
    CONNECTIONS,
    CUT,
    DELAY,
    Action,
    ActionResult,
    ClusterView,
    ConnectionFault,
    KillNode,
    PowerFailure,
    StartNode,
    TerminateNode,
    has_connection_faults,
)
from weaklink.nemesis.runtime.manual import DEGRADED_READY_TIMEOUT_S

# A node's connections close slightly before the kernel reports its exit.
EXIT_NOTICE_DELAY_S = 0.05
NO_RELAYS_REASON = (
    "this needs TCP relays, which are not used with SSH hosts, with `network_backend: nft`, "
    "or for replicas that must know each other by the same addresses"
)


def build_config(setup: ClusterSetup, hosts: str = "") -> DriverConfig:
    """Return the configuration of a cluster without a workload. `hosts` replaces the plan's."""
    plan = setup.plan
    spec = components.system_spec(plan)
    system = components.build_system(spec)
    effects = {CUT, DELAY, CONNECTIONS} if _can_relay_connections(plan, system) else {CUT, DELAY}
    return DriverConfig(
        spec=spec,
        system=system,
        nemesis=components.build_noop_nemesis(
            frozenset(effects), frozenset({PowerFailure} if setup.disk_faults else ())
        ),
        has_unplanned_faults=True,
        judge_exit=judge_exit,
        recovery_time=plan.final_read_delay,
        seed=plan.seed,
        concurrency=0,
        directory=setup.directory,
        options=plan.driver_options,
        pipeline=THREADS_PER_CLIENT,
        hosts=hosts or plan.hosts,
        # With the gateway's port numbers, the addresses that nodes announce work for the test too.
        ports=[port for address in setup.addresses.values() for port in address.ports.values()],
    )


def _can_relay_connections(plan: Plan, system: System) -> bool:
    """Return whether all connections can pass through the simulator or through TCP relays."""
    if plan.driver is DriverMode.SIM:
        return True
    needs = describe_needs(system, plan.hosts, plan.driver_options)
    return not (explain_no_relays(needs) or needs.shares_addresses)


@contextmanager
def open_session(
    config: DriverConfig, setup: ClusterSetup, send: Callable[[SessionOutput], None]
) -> Iterator[ClusterSession]:
    """Start a cluster, report that to the test with `send`, and stop the cluster on exit."""
    errors: list[ErrorInfo] = []
    with BlockingCluster(config, lambda _: None, errors.append) as cluster:
        session_class = load_class(setup.plan.kind.cluster_session, ClusterSession)
        session = session_class(config, cluster, send, errors)
        cluster.run_coroutine(session.announce_start(setup))
        yield session


class BaseClusterSession:
    """Executes the calls that every kind of cluster supports, in the cluster's event loop.

    Args:
        blocking: The running cluster.
        reply: Sends a reply to the test.
        errors: The list to which the cluster appends failures.
    """

    def __init__(
        self,
        blocking: BlockingCluster,
        reply: Callable[[SessionReply], None],
        errors: list[ErrorInfo],
    ) -> None:
        self.blocking = blocking
        self._reply = reply
        self._errors = errors
        self._tasks: set[asyncio.Task[None]] = set()

    def handle(self, message: SessionInput) -> asyncio.Task[None] | None:
        """Return a task that executes a call."""
        assert isinstance(message, SessionCall)
        return self._spawn(self._execute(message))

    def _spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _execute(self, call: SessionCall) -> None:
        """Call a method of the session, and send its result or its error to the test."""
        try:
            value = await getattr(self, call.method)(*call.args)
        except WeaklinkError as error:
            value = error
        except Exception as error:
            value = WeaklinkError.from_info(describe_exception(error))
        self._reply(SessionReply(call.call_id, value))

    async def now(self) -> Nanos:
        """Return the time since the cluster became ready."""
        return self.blocking.now()

    async def view(self) -> ClusterView:
        """Return the current state and role of each node."""
        return self.blocking.environment.cluster.view()

    async def sync_logs(self) -> None:
        """Copy the logs of remote nodes to the cluster's directory."""
        await self.blocking.environment.cluster.sync_remote_logs()

    async def take_failures(self) -> list[ErrorInfo]:
        """Return the crashes and other failures since the previous call."""
        cluster = self.blocking.environment.cluster
        await asyncio.sleep(EXIT_NOTICE_DELAY_S)
        await cluster.wait_for_exit_reports()
        await cluster.wait_until_stable()
        if cluster.failed.done():
            cluster.failed.result()
        failures: list[ErrorInfo] = []
        log = cluster.failures
        for errors in (self._errors, log.node_failures, log.infrastructure_errors):
            failures += errors
            errors.clear()
        return failures


class ClusterSession(BaseClusterSession):
    """Handles the messages from the gateway. All methods run in the cluster's event loop.

    Args:
        config: The cluster's configuration.
        blocking: The running cluster.
        send: Sends a message to the gateway.
        errors: The list to which the cluster appends failures.
    """

    def __init__(
        self,
        config: DriverConfig,
        blocking: BlockingCluster,
        send: Callable[[SessionOutput], None],
        errors: list[ErrorInfo],
    ) -> None:
        super().__init__(blocking, send, errors)
        self._send = send
        self._environment = blocking.environment
        assert isinstance(self._environment.cluster, ExternalCluster)
        self._cluster: ExternalCluster = self._environment.cluster
        self._has_connection_faults = has_connection_faults(config.nemesis)
        self._ends: dict[int, TunnelEnd] = {}
        self._killed: set[NodeId] = set()
        self._unready: set[NodeId] = set()  # Restarted, but not yet seen to be ready.

    async def announce_start(self, setup: ClusterSetup) -> None:
        """Open the gateway's ports, and send the nodes' URLs to the test."""
        self._cluster.start_recording(lambda _: None, self.blocking.now)
        network = self._cluster.network
        aliases: dict[int, tuple[NodeId, str]] = {}
        if network.shares_localhost:
            for routes in network.routes.values():
                for node, address in routes.items():
                    aliases |= {port: (node, name) for name, port in address.ports.items()}
        self._send(PortAliases(aliases))
        for node in setup.addresses:
            self._send(NodeAvailability(node, is_up=True))

        # Each instance of an adapter generates its own password, so only this one knows the URLs.
        urls = {
            node: node_url(self._cluster.system.service_of(node), address)
            for node, address in setup.addresses.items()
            if address.ports
        }
        self._send(SessionReply(START_CALL_ID, urls))

    def handle(self, message: SessionInput) -> asyncio.Task[None] | None:
        """Handle a message. For a call, return the task that executes it."""
        match message:
            case SessionCall():
                return super().handle(message)
            case TunnelOpen(tunnel_id):
                self._spawn(self._connect(message, TunnelEnd(tunnel_id, self._ends, self._send)))
            case TunnelData(tunnel_id, data) if tunnel_id in self._ends:
                self._ends[tunnel_id].deliver(data)
        return None

    async def _connect(self, request: TunnelOpen, end: TunnelEnd) -> None:
        """Connect a tunnel to its node, over the link that the workload's clients would use."""
        address = self._cluster.network.routes[CLIENTS][request.node]
        try:
            await asyncio.get_running_loop().create_connection(
                lambda: end, address.address, address.ports[request.port_name]
            )
        except OSError as error:
            end.connection_lost(error)

    # The methods that a test calls

    async def sleep(self, duration: Nanos) -> None:
        """Let time pass on the cluster's clock."""
        await asyncio.sleep(duration / SECOND)

    async def describe_blocked_calls(self) -> list[str]:
        """Return a hint for each server outside the system that a node has tried to reach."""
        notes = await self._cluster.collect_notes()
        return [note.message for note in notes if note.code == NoteCode.SERVICE_UNREACHABLE]

    async def apply(self, actions: Sequence[Action]) -> list[ActionResult]:
        """Apply actions of one type, and return their results. Wait for restarted nodes."""
        if not self._has_connection_faults and any(
            isinstance(action, ConnectionFault) for action in actions
        ):
            return [ActionResult(False, NO_RELAYS_REASON)] * len(actions)
        if starts := [action.node for action in actions if isinstance(action, StartNode)]:
            await self._restart(starts)
            results = [ActionResult(True)] * len(starts)
        else:
            results = await self._environment.apply_actions(*actions)

        for action, result in zip(actions, results, strict=True):
            if isinstance(action, KillNode | PowerFailure | TerminateNode) and result.applied:
                self._killed.add(action.node)
                self._unready.discard(action.node)
                self._send(NodeAvailability(action.node, is_up=False))

        if not self._has_faults():
            await self._await_ready(list(self._unready))
        return results

    async def _restart(self, nodes: Collection[NodeId]) -> None:
        """Start killed nodes in dependency order, each stage when the previous one is ready."""
        self._killed.difference_update(nodes)
        for stage in self._cluster.system.startup_stages():
            names = [node for node in stage if node in nodes]
            results = await self._environment.apply_actions(*map(StartNode, names))
            for node, result in zip(names, results, strict=True):
                self._send(NodeAvailability(node, is_up=True))
                if not (result.applied or self._cluster.restarts_on_exit(node)):
                    raise InfrastructureError(
                        f"cannot restart {node}: {result.reason}",
                        code=ErrorCode.NODE_START_FAILED,
                        node=node,
                    )
            self._unready.update(names)
            await self._await_ready(names)

    def _has_faults(self) -> bool:
        return bool(self._killed or self._cluster.link_fault_tags or self._cluster.view().paused)

    async def _await_ready(self, nodes: Collection[NodeId]) -> None:
        """Wait until restarted nodes are ready, or only briefly if other faults are active."""

        async def wait(node: NodeId) -> None:
            if self._has_faults():
                with suppress(InfrastructureError):  # It is awaited again after the last fault.
                    await self._cluster.starter.wait_until_ready(node, DEGRADED_READY_TIMEOUT_S)
                    self._unready.discard(node)
            else:
                self._unready.discard(node)
                await self._cluster.starter.wait_until_ready(node)

        await asyncio.gather(*map(wait, nodes))
