"""The process lifecycle of live nodes: start, signal, detect exits and reap.

The `NodeSupervisor` is the same for every kind of system. A `NodeLauncher` supplies what differs.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, NamedTuple, Protocol

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.fatal_signals import PROGRAM_ERROR_SIGNALS, describe_exit_status
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.base.text import pluralize
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.host import KILLED, RUNNING, STOPPED, ProcessHandle
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_exits import DiskTrouble
from weaklink.nemesis.runtime.actions import RoleTracker

READY_TIMEOUT_S = 30.0  # On a busy machine, Python's imports alone can take ten seconds.
RESTART_DELAY_S = 1.0


class NodeLauncher(Protocol):
    """Starts the process of one kind of node."""

    async def reset(self, member: ClusterMember) -> None:
        """Remove what an earlier run left in the node's directory, before its first start."""
        ...

    async def launch(self, member: ClusterMember) -> ProcessHandle:
        """Start the node's process, or raise InfrastructureError."""
        ...


class HandshakeLauncher(NodeLauncher, Protocol):
    """A launcher of nodes that start in two phases, so that all can begin at the same time."""

    async def configure(self, member: ClusterMember) -> None:
        """Send a new node process its name and configuration, or raise InfrastructureError."""
        ...

    async def activate(self, member: ClusterMember, origin: Nanos) -> None:
        """Let a configured node begin its work, or raise InfrastructureError.

        `origin` is the controller's monotonic clock at the start of the run.
        """
        ...


class ExitEvidence(NamedTuple):
    """What a node's host shows about the end of its process; see the fields of `NodeExit`."""

    disk: DiskTrouble = DiskTrouble.NONE
    port_conflict: str = ""


class ExitObserver(Protocol):
    """Learns of each process that exits although no fault has stopped it."""

    async def inspect_exit(self, member: ClusterMember, exit_code: int) -> ExitEvidence:
        """Examine the host of a node that has just exited."""
        ...

    async def on_exit(
        self, member: ClusterMember, error: InfrastructureError, evidence: ExitEvidence
    ) -> None:
        """Handle an exit. The node's pending request has not failed yet."""
        ...


class NodeSupervisor:
    """Controls the processes of a cluster's nodes, and owns the tasks that monitor them.

    Args:
        roles: A node's role is removed from it when the node's process ends.
        observer: Is told of each unexpected exit.
    """

    def __init__(self, roles: RoleTracker, observer: ExitObserver) -> None:
        self._roles = roles
        self._observer = observer
        self._tasks: set[asyncio.Task[None]] = set()
        self._closed = False
        # The tasks that have noticed an exit, and have not yet finished reporting it.
        self.exit_reports: set[asyncio.Task[Any]] = set()

    async def spawn(self, member: ClusterMember, launcher: NodeLauncher) -> None:
        """Start a node's process and monitor it, or raise InfrastructureError."""
        if self._closed:
            raise InfrastructureError(
                "cannot start a node: the run has ended", code=ErrorCode.RUN_CLOSED
            )
        member.start_count += 1
        self._roles.record_start(member.name)
        if not member.incarnation:
            await launcher.reset(member)
        self.run_in_background(self._monitor(member, await launcher.launch(member)))

    async def restart(
        self, member: ClusterMember, launcher: HandshakeLauncher, origin: Nanos
    ) -> None:
        """Spawn, configure and activate a node. If that fails, no process is left running."""
        try:
            await self.spawn(member, launcher)
            await launcher.configure(member)
            await launcher.activate(member, origin)
        except InfrastructureError as error:
            await self.abandon(member, error)
            raise

    async def abandon(self, member: ClusterMember, error: InfrastructureError) -> None:
        """Kill a node whose start has failed with `error`. If it hangs, take its stacks first."""
        process = member.process
        if error.code == ErrorCode.NODE_START_TIMEOUT:
            await member.dump_stacks()
        if process is not None and member.process is process and not member.killed:
            await self.reap(member)

    async def request_shutdown(self, member: ClusterMember, grace: Nanos) -> None:
        """Send a node its stop signal, and wait up to `grace` for its main process to exit."""
        process = member.process
        assert process is not None
        member.killed = True
        await member.update_peak_memory()
        process.signal(member.stop_signal)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(grace / SECOND):
                await process.exited.wait()

    async def kill(self, member: ClusterMember) -> dict[str, int]:
        """Send SIGKILL to all processes of a node, and return how its main process ended.

        Returns:
            `{"signal": number}` or `{"exit": code}`. The host may add a key that describes
                what the process was doing.
        """
        process = member.process
        assert process is not None
        member.killed = True
        await member.update_peak_memory()
        kill_point = await process.set_state(KILLED)
        code = await self.reap(member)
        evidence = {"signal": -code} if code < 0 else {"exit": code}
        return {**evidence, kill_point: 1} if kill_point else evidence

    async def set_paused(self, member: ClusterMember, paused: bool) -> str:
        """Pause or resume all processes of a node, and return "stopped" or "running" once done."""
        assert member.process is not None
        state = STOPPED if paused else RUNNING
        await member.process.set_state(state)
        member.paused = paused
        return state

    async def reap(self, member: ClusterMember) -> int:
        """Mark a node as down, kill its remaining processes, and return its exit code."""
        process = member.process
        member.process = None
        member.paused = False
        self._roles.clear(member.name)
        assert process is not None
        return await member.resolve_exit_status(await process.reap())

    def run_in_background(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine until it finishes or the supervisor is closed."""
        task = asyncio.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def close(self) -> None:
        """Cancel the background tasks, and refuse to start further processes."""
        self._closed = True
        for task in self._tasks:
            task.cancel()

    async def _monitor(self, member: ClusterMember, process: ProcessHandle) -> None:
        """Wait for a node's process to exit, and report a crash unless a fault stopped it."""
        await process.exited.wait()
        if self._closed or member.killed or member.was_dumped or member.process is not process:
            return

        crash_error = member.crash_error = asyncio.get_running_loop().create_future()
        if task := asyncio.current_task():
            self.exit_reports.add(task)
            task.add_done_callback(self.exit_reports.discard)

        self._roles.record_exit(member.name)
        code = await self.reap(member)
        evidence = await self._observer.inspect_exit(member, code)
        status = describe_exit_status(code)
        error = await member.make_error(
            ErrorCode.NODE_CRASHED, f"exited unexpectedly ({status})", exit_status=code
        )
        if -code in PROGRAM_ERROR_SIGNALS and "stack_trace" not in error.info.fields:
            if trace := await member.read_core_stack(process):
                error = error.with_context(stack_trace=trace)
        crash_error.set_result(error)
        await self._observer.on_exit(member, error, evidence)


class AutoRestarter:
    """Restarts crashed nodes after a delay, as a service manager would."""

    def __init__(
        self, supervisor: NodeSupervisor, start: Callable[[NodeId], Awaitable[object]]
    ) -> None:
        self._supervisor = supervisor
        self._start = start
        self._restarts: Counter[tuple[NodeId, bool]] = Counter()

    def schedule(self, member: ClusterMember, *, is_clean: bool = False) -> None:
        """Restart a node after a delay, unless a fault stops or starts the node first.

        `is_clean` says that the node exited with status 0.
        """
        self._restarts[member.name, is_clean] += 1
        self._supervisor.run_in_background(self._restart(member, member.incarnation))

    def schedule_uncounted(self, member: ClusterMember) -> None:
        """Work like `schedule`, for an exit that a fault explains."""
        self._supervisor.run_in_background(self._restart(member, member.incarnation))

    def count_crashes(self) -> Counter[NodeId]:
        """Return how often each node has needed a restart, except after clean exits."""
        return Counter(
            {node: count for (node, is_clean), count in self._restarts.items() if not is_clean}
        )

    def notes(self) -> list[RunNote]:
        """Return notes with the numbers of restarts of each node, after crashes and clean exits."""
        return [
            RunNote(
                NoteCode.NODE_RESTARTED,
                f"{node} exited {'with status 0' if is_clean else 'unexpectedly'} "
                f"and was restarted {pluralize(count, 'time')}",
                node,
            )
            for (node, is_clean), count in self._restarts.items()
        ]

    async def _restart(self, member: ClusterMember, incarnation: int) -> None:
        """Restart a node after a delay, unless a fault has since killed or restarted it.

        `incarnation` is the number of the process that crashed.
        """
        await asyncio.sleep(RESTART_DELAY_S)
        if member.incarnation == incarnation and not (member.killed or member.process):
            await self._start(member.name)
