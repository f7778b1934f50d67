"""The object through which a test controls a running system."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from itertools import count
from multiprocessing.connection import Connection
from random import Random
from types import TracebackType
from typing import Any, Self

from weaklink.harness.base.durations import MS, SECOND, format_duration, parse_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import (
    FaultError,
    InfrastructureError,
    UserError,
    WeaklinkError,
    suggest_spelling,
)
from weaklink.harness.base.project_imports import make_import_variables
from weaklink.harness.base.text import strip_control_chars
from weaklink.harness.clients.services import AuxiliarySystem
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interactive.protocol import (
    START_CALL_ID,
    ClusterSetup,
    SessionCall,
    SessionReply,
)
from weaklink.harness.interfaces.client_protocol import SupportsClientProtocol
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_protocols import SupportsOwnHosts
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.service_check import SIMULATED_MAX_DELAY
from weaklink.harness.interfaces.system import System, all_node_ids
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import DEFAULT_SERVICE, Plan
from weaklink.harness.results.node_logs import NODE_LOG_FILE
from weaklink.nemesis.actions import (
    CLIENTS,
    QUORUM_SAFE,
    Action,
    ActionResult,
    ClusterView,
    HealLinks,
    ResetConnections,
)
from weaklink.nemesis.runtime.manual import FaultInjector, InjectedFault, Side, describe_call
from weaklink.nemesis.runtime.target_resolution import list_symbolic_names, resolve_groups
from weaklink.nemesis.targets import NameKind, TargetName, parse_name

LOG_TAIL_LINES = 10  # Per node, in a failure summary.
POLL_INTERVAL = 100 * MS  # How often `Cluster.run` evaluates an `until` condition.
POLL_BACKOFF_DIVISOR = 100  # The interval grows to this fraction of the time waited.
LIVE_UNTIL_TIMEOUT = 60 * SECOND
STOP_TIMEOUT_S = 20.0  # After this, the server is killed, and its reaper kills the nodes.


class Cluster(FaultInjector):
    """A running system, live or simulated, into which a test can inject faults.

    `weaklink.start` creates it. Use it as a context manager, or call `close`. The context manager
    calls `check` on exit, and adds `failure_summary` to any exception as a note.

    Args:
        plan: The plan, of which only the system and its hosts are used.
        system: The system that the plan describes.

    Attributes:
        nodes: The names of all nodes.
        services: The names of each service's nodes.
        faults: All faults that have been injected, in order.
        is_closed: Whether `close` has been called.
    """

    def __init__(self, plan: Plan, system: System, *, disk_faults: bool = False) -> None:
        """Start the system, and wait until all its nodes are ready."""
        __tracebackhide__ = True
        super().__init__()
        self._plan = plan
        self._system = system
        self._has_disk_faults = disk_faults
        self.nodes = tuple(all_node_ids(system))
        self.services = {
            name: nodes for name, nodes in system.services.items() if name != DEFAULT_SERVICE
        }
        self.is_closed = False
        self._clients = [CLIENTS]  # And the names that `url` has been given.
        self._redact = SecretRedactor(plan).redact
        self._rng = Random(plan.seed)
        self._lock = threading.Lock()
        self._call_ids = count(START_CALL_ID + 1)
        self._saved_logs: dict[NodeId, str] = {}  # Set when the cluster is closed.
        self._server_error: WeaklinkError | None = None
        with ExitStack() as cleanup:
            self._directory = cleanup.enter_context(ScratchDirectory())
            cleanup.callback(self._save_logs)
            self._control = _start_server(cleanup)
            with suppress(OSError):  # `_receive` reports that the server has exited.
                self._control.send(dict(os.environ))
                self._control.send(ClusterSetup(plan, self._directory, disk_faults=disk_faults))
            self._urls: Mapping[NodeId, str] = self._receive(START_CALL_ID)
            self._cleanup = cleanup.pop_all()

    def url(self, name: str = "", *, client: str = CLIENTS) -> str:
        """Return the URL of a node, or of a service's first node. It does not change on restart.

        Args:
            name: The service or node. It may be omitted if only one service, other than stubs, has
                a port.
            client: For the bundled `zookeeper`, a name for the client that will use the URL. Faults
                accept this name, and then affect only that client.

        Returns:
            A URL on 127.0.0.1 such as "http://127.0.0.1:20417", with credentials for a database.
                For the bundled `zookeeper`, a connection string with all nodes, or the named one.

        Raises:
            UserError: If the name is unknown, or the node has no port.
        """
        __tracebackhide__ = True
        if client != CLIENTS or isinstance(self._system, SupportsClientProtocol):
            return self._make_connection_string(name, client)

        if not name:
            listening = [node for node in self._urls if not self._is_auxiliary(node)] or list(
                self._urls
            )
            services = [key for key, nodes in self.services.items() if nodes[0] in listening]
            if len(services) > 1:
                raise UserError(f"url() needs the name of a service: {', '.join(services)}")
            name = (listening or self.nodes)[0]
        node = self._find_nodes(name)[0]
        if node not in self._urls:
            raise UserError(f"{name} has no URL, because the plan gives it no port")
        return self._urls[node]

    def _make_connection_string(self, name: str, client: str) -> str:
        __tracebackhide__ = True
        self._require_client_protocol("url(client=...)")
        if not client or client in self.nodes:
            raise UserError(f"a client needs a name that no node has, not {client!r}")
        nodes = self._find_nodes(name) if name else self.nodes
        addresses = self._call("listen", client)
        if client not in self._clients:
            self._clients.append(client)
        return ",".join(addresses[node] for node in nodes)

    def leader(self) -> NodeId:
        """Wait until a running node of the bundled `zookeeper` is the leader.

        Returns:
            The node's name. A leader that is partitioned from the majority does not count.

        Raises:
            UserError: If the system is another one.
            InfrastructureError: If there is no leader for 60 seconds.
        """
        __tracebackhide__ = True
        self._require_client_protocol("leader()")
        deadline = self.now + LIVE_UNTIL_TIMEOUT / SECOND
        while (leader := self._call("find_leader")) is None:
            if self.now > deadline:
                raise InfrastructureError(
                    f"no leader was elected within {format_duration(LIVE_UNTIL_TIMEOUT)}",
                    code=ErrorCode.NO_LEADER,
                )
            self._sleep(POLL_INTERVAL)
        return str(leader)

    def expire_session(self, client: str = CLIENTS) -> InjectedFault:
        """Make the bundled `zookeeper` expire a client's sessions, and wait for the commit.

        The client finds out when it next reaches a server, so not while it is partitioned.

        Args:
            client: A name that was passed to `url`. The default stands for all clients.

        Returns:
            The fault, which has already ended. Its evidence counts the "sessions".

        Raises:
            UserError: If the system is another one.
            FaultError: If the client is unknown or has no session, or there is no quorum.
        """
        __tracebackhide__ = True
        self._require_client_protocol("expire_session()")
        description = describe_call("expire_session", [client])
        if client not in self._clients:
            hint = suggest_spelling(str(client), self._clients)
            raise FaultError(
                f"{description}: unknown client {client!r}; {hint}",
                hint='Name a client by connecting it to cluster.url(client="NAME")',
            )
        expired = self._call("expire_sessions", self._resolve(description, client))
        if expired is None:
            raise FaultError(f"{description}: no majority of the nodes confirmed the expiry")
        if not expired:
            raise FaultError(
                f"{description} had no effect, because there was no open session",
                code=ErrorCode.FAULT_WITHOUT_EFFECT,
            )
        return self._record_ended_fault(description, {"sessions": expired})

    def _record_ended_fault(self, description: str, evidence: dict[str, int]) -> InjectedFault:
        fault = InjectedFault(description, self.now, lambda _: None)
        fault.ended = fault.started
        fault.evidence = evidence
        self.faults.append(fault)
        return fault

    def _require_client_protocol(self, call: str) -> None:
        __tracebackhide__ = True
        if not isinstance(self._system, SupportsClientProtocol):
            raise UserError(f"{call} is available only for the bundled system `zookeeper`")

    def logs(self, name: str) -> str:
        """Return everything that a node, or each node of a service in turn, has logged so far.

        Args:
            name: The service or node.

        Raises:
            UserError: If the name is unknown.
        """
        __tracebackhide__ = True
        nodes = self._find_nodes(name)
        if not isinstance(self._plan.hosts, str):
            with suppress(WeaklinkError):  # The lines that were copied earlier are still useful.
                self._call("sync_logs")
        return "".join(map(self._read_log, nodes))

    def reset(self, *sides: Side, require_effect: bool = True) -> InjectedFault:
        """Reset the established TCP connections between the given sides, including idle ones.

        Args:
            *sides: As for `partition`.
            require_effect: Whether to raise FaultError if there is no such connection.

        Returns:
            The fault, which has already ended. Its evidence counts the "connections".

        Raises:
            FaultError: If a name is unknown, or the cluster cannot intercept connections.
        """
        __tracebackhide__ = True
        description = describe_call("reset", sides)
        tag = next(self._tags)
        links = self._links_between(description, sides)
        if isinstance(self._system, SupportsClientProtocol):
            number = self._call("reset_connections", links)
            fault = self._record_ended_fault(description, {"connections": number} if number else {})
        else:
            fault = self._inject(description, {ResetConnections(tag, links): HealLinks(tag)})
            fault.heal()
        if require_effect and not fault.evidence:
            raise FaultError(
                f"{description} had no effect, because there was no open connection",
                code=ErrorCode.FAULT_WITHOUT_EFFECT,
                hint="Send a request first, or pass require_effect=False",
            )
        return fault

    @property
    def now(self) -> float:
        """The real or simulated time since the cluster became ready, in seconds."""
        __tracebackhide__ = True
        return float(self._call("now") / SECOND)

    def run(
        self, for_: str | float | None = None, *, until: Callable[[], object] | None = None
    ) -> None:
        """Let the system run for a duration, or until a condition holds.

        A simulated cluster takes only as much real time as its programs spend computing.

        Args:
            for_: A duration such as "2s", or a number of seconds. Together with `until` it is a
                timeout, which defaults to 10 minutes in simulation, and to 60 seconds live.
            until: A function that returns a true value when it is time to stop. It is called every
                100 ms on the cluster's clock, and less often after 10 seconds.

        Raises:
            UserError: If neither argument is given.
            InfrastructureError: If `until` is not satisfied before the timeout.
        """
        __tracebackhide__ = True
        if for_ is None and until is None:
            raise UserError("run() requires a duration (`for_`), a condition (`until`), or both")
        default = SIMULATED_MAX_DELAY if self._plan.driver.is_simulated else LIVE_UNTIL_TIMEOUT
        duration = default if for_ is None else parse_duration(for_)
        if until is None:
            self._sleep(duration)
            return

        started = self.now
        while not until():
            waited = round((self.now - started) * SECOND)
            if waited >= duration:
                raise InfrastructureError(
                    f"the `until` condition did not become true within {format_duration(duration)}"
                    "; to wait longer, pass a duration as the first argument",
                    code=ErrorCode.CONDITION_TIMEOUT,
                )
            self._sleep(max(POLL_INTERVAL, min(waited // POLL_BACKOFF_DIVISOR, duration - waited)))

    def check(self) -> None:
        """Raise an error if a node has crashed unexpectedly since the previous check.

        A node with `restart: always` may exit, but must not be in a crash loop.

        Raises:
            InfrastructureError: For the first failure, with the others as notes.
        """
        __tracebackhide__ = True
        if failures := self._call("take_failures"):
            error = InfrastructureError.from_info(self._redact(failures[0]))
            for other in failures[1:]:
                error.add_note(str(self._redact(other)))
            raise error

    def failure_summary(self) -> str:
        """Describe the cluster for the report of a failed test.

        Returns:
            Several lines with each fault, blocked calls, and the last log lines of each node.
        """
        mode = "simulated" if self._plan.driver is DriverMode.SIM else "live"
        lines = [f"{mode} cluster of {self._plan.path or 'a plan'}:"]
        lines += self._format_faults() or ["  no faults were injected"]
        if isinstance(self._system, SupportsOwnHosts):
            with suppress(WeaklinkError):  # The cluster is closed, or has failed.
                lines += [
                    f"  {self._redact(hint)}" for hint in self._call("describe_blocked_calls")
                ]
        for node in self.nodes:
            tail = self._redact(self.logs(node)).splitlines()[-LOG_TAIL_LINES:]
            lines.append(f"  last log lines of {node}:" if tail else f"  {node} logged nothing")
            lines += [f"    {strip_control_chars(line)}" for line in tail]
        return "\n".join(lines)

    def annotate(self, error: BaseException) -> None:
        """Add the nodes' crashes and `failure_summary` to an exception, as notes.

        Args:
            error: The exception that ended the test.
        """
        if not (self.is_closed or isinstance(error, KeyboardInterrupt)):
            try:
                self.check()
            except WeaklinkError as failure:
                for note in (str(failure), *getattr(failure, "__notes__", ())):
                    error.add_note(note)
        error.add_note(self.failure_summary())

    def close(self) -> None:
        """Stop all nodes, and remove their files. Further calls do nothing."""
        self._cleanup.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close the cluster, and raise an error if a node crashed unexpectedly."""
        __tracebackhide__ = True
        with self._cleanup:
            if exc is not None:
                self.annotate(exc)
            elif not self.is_closed:
                try:
                    self.check()
                except WeaklinkError as error:
                    error.add_note(self.failure_summary())
                    raise

    def _nodes_by_name(self) -> Mapping[str, Sequence[NodeId]]:
        single = {name: (name,) for name in (*self.nodes, *self._clients)}
        return {**self.services, **single, CLIENTS: self._clients}

    def _list_symbolic_names(self) -> Sequence[str]:
        # `quorum-safe` needs to know the active partitions, which only a nemesis tracks.
        names = list_symbolic_names(self._system)
        return [name for name in names if parse_name(name).word != QUORUM_SAFE]

    def _select_nodes(self, groups: Sequence[Sequence[TargetName]]) -> list[tuple[NodeId, ...]]:
        __tracebackhide__ = True
        if all(name.kind is NameKind.NODE for group in groups for name in group):
            return super()._select_nodes(groups)
        view: ClusterView = self._call("view")
        return resolve_groups(groups, view, self._rng, view.is_running)

    def _apply(self, actions: Sequence[Action]) -> Sequence[ActionResult]:
        __tracebackhide__ = True
        results: Sequence[ActionResult] = self._call("apply", actions)
        return results

    def _find_nodes(self, name: str) -> Sequence[NodeId]:
        """Return the nodes of a service, or the named node, or raise UserError."""
        __tracebackhide__ = True
        if name in self.services or name in self.nodes:
            return self.services.get(name, (name,))
        hint = suggest_spelling(name, [*self.services, *self.nodes])
        raise UserError(f"unknown service or node {name!r}; {hint}")

    def _is_auxiliary(self, node: NodeId) -> bool:
        assert isinstance(self._system, ExternalSystem)
        return isinstance(self._system.service_of(node), AuxiliarySystem)

    def _sleep(self, duration: int) -> None:
        __tracebackhide__ = True
        if self._plan.driver is DriverMode.SIM:
            self._call("sleep", duration)
        else:
            time.sleep(duration / SECOND)  # Other threads can use the cluster meanwhile.

    def _read_log(self, node: NodeId) -> str:
        if self.is_closed:
            return self._saved_logs[node]
        path = self._directory / node / NODE_LOG_FILE
        return path.read_text(errors="replace") if path.exists() else ""

    def _save_logs(self) -> None:
        """Copy the logs into memory, so that `logs` works after the directory is removed."""
        self._saved_logs = {node: self._read_log(node) for node in self.nodes}
        self.is_closed = True

    def _call(self, method: str, *args: object) -> Any:
        """Call a method of the `ClusterSession`, and return its result or raise its error."""
        __tracebackhide__ = True
        if self.is_closed:
            raise UserError("the cluster is closed")
        with self._lock:
            call_id = next(self._call_ids)
            with suppress(OSError):  # `_receive` reports that the server has exited.
                self._control.send(SessionCall(call_id, method, args))
            return self._receive(call_id)

    def _receive(self, call_id: int) -> Any:
        """Wait for the reply to a call. Replies to earlier, interrupted calls are discarded."""
        __tracebackhide__ = True
        while self._server_error is None:
            try:
                reply: SessionReply = self._control.recv()
            except (EOFError, OSError):
                self._server_error = InfrastructureError(
                    "the cluster's server process exited unexpectedly",
                    code=ErrorCode.CONTROLLER_CRASHED,
                )
                break
            if not isinstance(reply.value, WeaklinkError):
                if reply.call_id == call_id:
                    return reply.value
            elif reply.call_id == START_CALL_ID:  # The server has given up.
                self._server_error = reply.value
            elif reply.call_id == call_id:
                raise self._redacted(reply.value)
        raise self._redacted(self._server_error)

    def _redacted(self, error: WeaklinkError) -> WeaklinkError:
        kind = UserError if isinstance(error, UserError) else InfrastructureError
        return kind.from_info(self._redact(error.info))


def _start_server(cleanup: ExitStack) -> Connection:
    """Start a server process that `cleanup` stops, and return the connection to it."""
    ours, theirs = socket.socketpair()
    cleanup.enter_context(ours)
    ours.setblocking(True)  # The test may have set a default timeout.
    theirs.setblocking(True)
    with theirs:
        server = subprocess.Popen(
            [sys.executable, "-P", "-m", __package__, str(theirs.fileno()), str(os.getpid())],
            stdin=subprocess.DEVNULL,
            pass_fds=[theirs.fileno()],
            env={**os.environ, **make_import_variables()},
            start_new_session=True,  # The test handles Ctrl-C, and then closes the cluster.
        )

    def stop() -> None:
        with suppress(OSError):
            ours.shutdown(socket.SHUT_RDWR)
        try:
            server.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            server.kill()
            server.wait()

    cleanup.callback(stop)
    return cleanup.enter_context(Connection(os.dup(ours.fileno())))
