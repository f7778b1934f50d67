"""Poll external programs for their readiness and their roles.

External programs have no control pipe, so the controller queries them over the network.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, describe_exception
from weaklink.harness.base.fatal_signals import explain_exit_status
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.harness.drivers.live.platforms.host import SupportsHealthCheck
from weaklink.harness.drivers.live.programs.adapter_calls import AdapterFailures, check_return_type
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import check_ready, fetch_role
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.nemesis.actions import Role
from weaklink.nemesis.runtime.actions import RoleTracker

READY_INTERVAL_S = 0.05
MIN_READY_INTERVAL_S = 0.005  # Some servers restart in a few milliseconds.
# A slow start is polled less often, by this fraction of its duration so far. A check can cost the
# server a process and a login, which would slow it down further.
READY_BACKOFF = 0.1
MAX_READY_INTERVAL_S = 0.5
CONFIRM_LEADER_AFTER_S = 0.25
SETTLE_TIME_S = 1.0  # A node without ports is not ready until it has run for this long.
FIRST_CONNECTION_TIMEOUT_S = 10.0  # A worker that has not connected by then counts as ready.
SUSPECT_PROBE_S = 1.0  # A program that dies of a probe may need this long to print its stack.
# The health check at the end of a run can fail that run, so a slow node gets as much time as the
# service check gives to a request.
FINAL_HEALTH_TIMEOUT_S = 10.0
EMPTY_CONNECTION = "a connection that was closed without data"


class ReadinessProbe:
    """Waits for external programs to come up.

    The time in which a node is blocked does not count toward its startup timeout.

    Args:
        is_blocked: Returns whether a fault, or a peer that is down, may hold a node back.
        restart_timeout_s: How long a restart may take, if that exceeds the startup timeout.
        backs_off: Whether to poll often at first, and then less and less. In a guest, checks take
            no simulated time.
    """

    def __init__(
        self,
        system: ExternalSystem,
        network: ExternalNetwork,
        is_blocked: Callable[[ClusterMember], bool],
        *,
        restart_timeout_s: float = 0,
        backs_off: bool = True,
    ) -> None:
        self._restart_timeout_s = restart_timeout_s
        self._min_interval_s = MIN_READY_INTERVAL_S if backs_off else READY_INTERVAL_S
        self._max_interval_s = MAX_READY_INTERVAL_S if backs_off else READY_INTERVAL_S
        self._system = system
        self._network = network
        self.is_blocked = is_blocked
        # For each node, when each kind of probe last reached it.
        self._probe_times: defaultdict[NodeId, dict[str, float]] = defaultdict(dict)

    def choose_timeout_s(self, member: ClusterMember) -> float:
        """Return the startup timeout of a node's current process."""
        timeout_s = self._system.service_of(member.name).node_settings.startup_timeout_s
        return max(timeout_s, self._restart_timeout_s) if member.incarnation > 1 else timeout_s

    async def wait_until_up(self, member: ClusterMember, *, stop_if_blocked: bool = False) -> bool:
        """Wait until a node accepts connections and return True, or raise InfrastructureError.

        With `stop_if_blocked`, return False as soon as the node is blocked.
        """
        return await self._wait_until(
            member, self._is_port_open, "up", stop_if_blocked=stop_if_blocked
        )

    async def wait_until_ready(self, member: ClusterMember) -> None:
        """Wait until a node passes all its readiness checks, or raise InfrastructureError.

        A worker that uses a service is ready after its first connection. The wait for that lasts
        at most FIRST_CONNECTION_TIMEOUT_S, or half of the startup timeout.
        """
        settings = self._system.service_of(member.name).node_settings
        ready_text = settings.ready_log_pattern
        started = time.monotonic()
        awaits_connection = settings.connects_at_startup
        grace_s = min(FIRST_CONNECTION_TIMEOUT_S, settings.startup_timeout_s / 2)
        setup_error: InfrastructureError | None = None  # It names the node that it is about.

        async def is_ready(address: NodeAddress) -> bool:
            nonlocal awaits_connection, setup_error
            if ready_text:
                await _check_log(member, ready_text)
            elif not address.ports:
                if awaits_connection and time.monotonic() < started + grace_s:
                    awaits_connection = not await self._network.has_connected(member)
                    if awaits_connection:
                        return False
                if time.monotonic() < started + SETTLE_TIME_S:
                    return False
            await self._is_port_open(address)
            await self._network.route_new_ports(member)
            _check_health(member)
            if settings.ready_request:
                self._probe_times[member.name][settings.ready_request] = time.monotonic()
            try:
                return await check_ready(self._system, address)
            except InfrastructureError as error:
                is_setup = error.code == ErrorCode.SETUP_REQUEST_FAILED
                setup_error = error if is_setup and "node" in error.info.fields else None
                raise

        try:
            await self._wait_until(member, is_ready, "ready", max_interval_s=self._max_interval_s)
        except InfrastructureError as error:
            if setup_error is None or error.code != ErrorCode.NODE_START_TIMEOUT:
                raise
            context = (
                f"the nodes were ready, but not set up within {settings.startup_timeout_s:g} s"
            )
            raise setup_error.with_context(context) from None

    async def wait_for_restart(
        self, member: ClusterMember, *, until_serving: bool, should_stop: Callable[[], bool]
    ) -> bool:
        """Wait until a restarted node accepts connections or, with `until_serving`, serves.

        The wait also ends, without an error, if the process exits or after the startup timeout,
        which begins again when a paused node resumes.

        Returns:
            False if `should_stop` ended the wait.
        """
        settings = self._system.service_of(member.name).node_settings
        started = time.monotonic()
        deadline = started + settings.startup_timeout_s
        address = self._network.addresses[member.name]
        process = member.process

        async def is_serving() -> bool:
            if settings.ready_log_pattern:
                await _check_log(member, settings.ready_log_pattern)
            _check_health(member)
            return await check_ready(self._system, address)

        while process is not None and member.process is process and time.monotonic() < deadline:
            if should_stop():
                return False
            if member.paused:
                await asyncio.sleep(READY_INTERVAL_S)
                deadline = time.monotonic() + settings.startup_timeout_s
                continue
            check = is_serving() if until_serving else self._is_port_open(address)
            if not await _failure_reason(check, settings.ready_timeout_s):
                break
            await self._pause(started, READY_INTERVAL_S)
        return True

    async def find_health_problem(self, member: ClusterMember) -> str:
        """Run a node's health check once, and return why it failed, or "" if it passed."""

        async def is_healthy() -> bool:
            _check_health(member)
            return await check_ready(self._system, self._network.addresses[member.name])

        settings = self._system.service_of(member.name).node_settings
        timeout_s = max(settings.ready_timeout_s, FINAL_HEALTH_TIMEOUT_S)
        return await _failure_reason(is_healthy(), timeout_s)

    async def _is_port_open(self, address: NodeAddress) -> bool:
        """Return True if a node listens on its client port, or has none, or else raise OSError.

        A connection is the last resort, because some servers crash if it carries no request.
        """
        port = address.ports.get("client")
        if port is None:
            return True
        is_listening = self._network.is_listening(address.name, port)
        if is_listening is None:
            await _accepts_connections(address)
            self._probe_times[address.name][EMPTY_CONNECTION] = time.monotonic()
        elif not is_listening:
            raise ConnectionRefusedError(f"nothing listens on port {port}")
        return True

    def describe_recent_probes(self, member: ClusterMember) -> str:
        """Return a hint if probes reached a node's first process just before it exited, or ""."""
        since = time.monotonic() - SUSPECT_PROBE_S
        probes = [probe for probe, at in self._probe_times[member.name].items() if at > since]
        if not probes or member.incarnation > 1:
            return ""
        return (
            f"Just before, Weaklink's readiness probe reached {member.name}, and may have caused "
            f"the exit: {', and '.join(probes)}."
        )

    async def _wait_until(
        self,
        member: ClusterMember,
        check: Callable[[NodeAddress], Awaitable[bool]],
        state: str,
        *,
        stop_if_blocked: bool = False,
        max_interval_s: float = READY_INTERVAL_S,
    ) -> bool:
        """Poll a starting node until `check` passes, and then let clients connect to it.

        The startup timeout does not run while the node is blocked. `state` ("up" or "ready")
        names the condition in error messages. See `wait_until_up` for the result.

        Raises:
            InfrastructureError: If the node exits or the timeout expires.
        """
        address = self._network.addresses[member.name]
        settings = self._system.service_of(member.name).node_settings
        timeout_s = self.choose_timeout_s(member)
        started = time.monotonic()
        deadline = started + timeout_s
        while True:
            if self.is_blocked(member):
                if stop_if_blocked:
                    return False
                # A program that doubles its delays may sleep for as long as it has been blocked.
                deadline = time.monotonic() + max(timeout_s, 1.5 * (time.monotonic() - started))
            reason = await _failure_reason(check(address), settings.ready_timeout_s)
            # If the node has exited, any response came from another program.
            if member.process is None or member.process.exited.is_set():
                raise await self.make_startup_error(
                    member, ErrorCode.NODE_START_FAILED, f"exited before it was {state}"
                )
            if not reason:
                self._network.open_relays(member.name, for_clients=True)
                return True
            if time.monotonic() > deadline and not self.is_blocked(member):
                if "client" in address.ports:
                    reason = await self._network.describe_wrong_port(member) or reason
                raise await self.make_startup_error(
                    member,
                    ErrorCode.NODE_START_TIMEOUT,
                    f"was not {state} within {timeout_s:g} s ({reason})",
                )
            await self._pause(started, max_interval_s)

    async def _pause(self, started: float, max_interval_s: float) -> None:
        """Wait between two checks of a node that has been starting since `started`."""
        interval_s = max(self._min_interval_s, READY_BACKOFF * (time.monotonic() - started))
        await asyncio.sleep(min(interval_s, max_interval_s))

    async def make_startup_error(
        self, member: ClusterMember, code: ErrorCode, event: str
    ) -> InfrastructureError:
        """Return the error of a failed start, with the node's command, exit status and log."""
        hints = []
        if code == ErrorCode.NODE_START_FAILED:
            hints.append(self.describe_recent_probes(member))
            await asyncio.sleep(0)  # The exit has woken the supervisor, which sets `crash_error`.
        error = await member.make_error(code, event, command=member.command_line)
        if member.crash_error is not None:
            crash = await asyncio.shield(member.crash_error)
            status = crash.info.fields["exit_status"]
            assert status is not None
            message = f"{error.info.message} ({explain_exit_status(status)})"
            error = InfrastructureError(message, code=code, **error.info.fields)
            error = error.with_context(exit_status=status)
            if trace := crash.info.fields.get("stack_trace"):
                error = error.with_context(stack_trace=trace)
        hints += await self._network.unreachable_service_hints(member.host)
        if "no new privileges" in error.info.fields.get("log_tail", ""):  # As sudo reports it.
            hints.append(
                "A node cannot use `sudo` while Weaklink intercepts its file operations, as it "
                "does for disk faults, file triggers and `record_file_events`."
            )
        return error.with_context(hint="\n".join(filter(None, hints)))


class PollTimer:
    """Times the polls of one node, and lets another task demand one at once."""

    def __init__(self) -> None:
        self._is_demanded = asyncio.Event()
        self._has_ended = asyncio.Event()  # Of the poll that follows the latest demand.
        self._current: asyncio.Event | None = None

    async def rest(self, interval_s: float) -> None:
        """End a poll, and wait until the next is due or demanded."""
        if self._current:
            self._current.set()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(interval_s):
                await self._is_demanded.wait()
        self._is_demanded.clear()
        self._current, self._has_ended = self._has_ended, asyncio.Event()

    async def demand_poll(self) -> None:
        """Wait until a poll has ended that began after this call."""
        self._is_demanded.set()
        await self._has_ended.wait()


async def poll_role(
    member: ClusterMember,
    system: ExternalSystem,
    network: ExternalNetwork,
    roles: RoleTracker,
    interval_s: float,
    adapter_failures: AdapterFailures,
    timer: PollTimer,
) -> None:
    """Poll a node forever for its role, such as leader, and record the role in `roles`.

    Each poll also sets up routing for any ports that the node has newly opened.

    Few databases read their role and their term atomically, so one response can combine values from
    before and after an election. A term's leader is therefore recorded in the history only after
    two identical responses in a row.

    Exceptions from the system's adapter are collected in `adapter_failures`.
    """
    service = system.service_of(member.name)
    has_terms = service.capabilities.has_terms
    interval_s = max(interval_s, service.node_settings.role_interval_s)
    role: Role | None = None
    while True:
        previous = role
        role = None
        is_confirmed = True
        if member.is_active():
            process = member.process
            with adapter_failures.catch("role", member.name):
                async with asyncio.timeout(service.node_settings.role_timeout_s):
                    reported = await fetch_role(system, network.addresses[member.name])
                if reported is not None and member.process is process:
                    role = check_return_type(reported, service, "role", Role)

        if not member.paused:  # Its previous role is stale, whatever the epoch.
            roles.clear(member.name)
        if role is not None:
            claims_term = has_terms and role.name == "leader" and role.epoch
            is_confirmed = role == previous or not claims_term
            roles.set_role(member.name, role, is_confirmed=is_confirmed, is_term=has_terms)

        # This can fail on a busy machine. The next poll retries.
        with contextlib.suppress(InfrastructureError):
            await network.route_new_ports(member)
        await timer.rest(interval_s if is_confirmed else CONFIRM_LEADER_AFTER_S)


async def _check_log(member: ClusterMember, text: str) -> None:
    """Raise InfrastructureError unless the node's current process has logged `text`."""
    log = await member.host.call(host_files.read_file, member.log_path)
    if log.find(text.encode(), member.ready_log_offset) < 0:
        raise InfrastructureError(
            f"the node's log does not contain {text!r}",
            code=ErrorCode.NODE_NOT_READY,
            node=member.name,
        )


def _check_health(member: ClusterMember) -> None:
    """Raise InfrastructureError if the node's process has a health check that has not passed."""
    process = member.process
    if isinstance(process, SupportsHealthCheck) and (problem := process.find_health_problem()):
        raise InfrastructureError(problem, code=ErrorCode.NODE_NOT_READY, node=member.name)


async def _failure_reason(check: Awaitable[bool], timeout_s: float) -> str:
    """Await a health check, and return why it failed or timed out, or "" if it passed.

    Raises:
        InfrastructureError: If the check ran a setup step that can never succeed.
    """
    try:
        async with asyncio.timeout(timeout_s):
            return "" if await check else "the health check failed"
    except InfrastructureError as error:
        if error.code == ErrorCode.SETUP_REJECTED:
            raise
        return str(error)
    except TimeoutError:
        return f"the health check timed out; its limit is {timeout_s:g} s"
    except Exception as error:
        return describe_exception(error).message


async def _accepts_connections(address: NodeAddress) -> bool:
    """Return True if a node's client port accepts a connection, or else raise OSError."""
    _, writer = await asyncio.open_connection(address.address, address.ports["client"])
    writer.close()
    return True
