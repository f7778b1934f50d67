"""The `ProcessHandle` of a node's container, and that of a command in a holder."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import signal
import socket
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.drivers.live.containers import helper_main
from weaklink.harness.drivers.live.containers.engine import (
    engine_errors,
    run_in_thread,
    start_thread,
)
from weaklink.harness.drivers.live.containers.helper import HelperContainer, receive, request
from weaklink.harness.drivers.live.containers.project import EngineProject
from weaklink.harness.drivers.live.control_channel import ControlChannel
from weaklink.harness.drivers.live.hosts.host import KILLED, RUNNING, STOPPED, ControlPipe
from weaklink.harness.history.node_state import NodeId

EXIT_TIMEOUT_S = 60.0  # A busy engine takes seconds to report an exit.
SIGNAL_EXIT_BASE = 128  # Engines report a signal as this plus its number, as shells do.
HEALTH_INTERVAL_RANGE_S = 0.2, 1.0  # Each check starts a process in the container.


class ContainerProcess:
    """One incarnation of a node's or a job's container."""

    pid = 0  # The engine's processes may not be visible to the controller.

    def __init__(self, project: EngineProject, node: NodeId) -> None:
        self._project, self._api, self._node = project, project.api, node
        self._id = project.containers[node]
        self.exited = asyncio.Event()
        self._exit_code = -signal.SIGKILL.value
        self._is_frozen = False
        self._health_check: Future[str] | None = None
        self._health_problem = "its health check has not finished"
        self._health_interval_s, self._health_started = HEALTH_INTERVAL_RANGE_S[0], 0.0

    async def start(self, log_path: str) -> None:
        """Start the container and append its output to a file, or raise InfrastructureError."""
        loop = asyncio.get_running_loop()

        def on_exit(_: object) -> None:
            with contextlib.suppress(RuntimeError):  # The run has ended.
                loop.call_soon_threadsafe(self.exited.set)

        output = await run_in_thread(self._attach_and_start)
        start_thread(self._follow, output, log_path).add_done_callback(on_exit)

    def _attach_and_start(self) -> Any:
        with engine_errors(f"start the container of {self._node}"):
            output = self._api.attach(self._id, stream=True)
            try:
                self._api.start(self._id)
            except BaseException:
                output.close()
                raise
        return output

    def _follow(self, output: Any, log_path: str) -> None:
        """Copy the container's output to a file until it exits, and record its exit code."""
        with open(log_path, "ab", buffering=0) as log, contextlib.closing(output):
            for chunk in output:
                log.write(chunk)
        code = self._api.wait(self._id, timeout=None)["StatusCode"]
        is_signal = SIGNAL_EXIT_BASE < code <= SIGNAL_EXIT_BASE + signal.SIGRTMAX
        self._exit_code = SIGNAL_EXIT_BASE - code if is_signal else code

    @property
    def channel(self) -> ControlChannel:
        """Not available: a container has no control pipe."""
        raise AssertionError("a container has no control pipe")

    def signal(self, signum: int) -> None:
        """Send a signal to the first process. SIGTERM stands for the container's stop signal."""

        def send() -> None:
            configured = self._api.inspect_container(self._id)["Config"].get("StopSignal")
            self._api.kill(self._id, (signum == signal.SIGTERM and configured) or int(signum))

        start_thread(send)  # It fails only if the container has exited.

    async def set_state(self, state: str) -> None:
        """Pause (STOPPED), resume (RUNNING) or kill (KILLED) all processes of the container."""
        if state != KILLED:
            await run_in_thread(self._set_paused, state == STOPPED)
            return
        if not self.exited.is_set():
            await run_in_thread(self._kill)
        async with asyncio.timeout(EXIT_TIMEOUT_S):
            await self.exited.wait()

    def _kill(self) -> None:
        with contextlib.suppress(OSError):  # It has exited meanwhile.
            self._api.kill(self._id)
        if self._is_frozen:  # A frozen process may not act on the signal.
            with contextlib.suppress(OSError):
                self._api.unpause(self._id)

    def _set_paused(self, paused: bool) -> None:
        """Use the engine's freezer, or signals if it has none, as rootless on cgroup v1."""
        with engine_errors(f"{'pause' if paused else 'resume'} the container of {self._node}"):
            if self._is_frozen:
                self._api.unpause(self._id)
                self._is_frozen = False
                return
            if paused:
                with contextlib.suppress(OSError):
                    self._api.pause(self._id)
                    self._is_frozen = True
                    return
            name = "SIGSTOP" if paused else "SIGCONT"
            self._api.kill(self._id, name)
        self._project.helpers.call_once(
            helper_main.signal_others, name, PidMode=f"container:{self._id}"
        )

    def may_be_child(self, handle: int) -> bool:
        """Return whether there are several processes. Finding the sender would take seconds."""
        with contextlib.suppress(OSError):
            return len(self._api.top(self._id)["Processes"]) > 1
        return True

    async def kill_sender(self, handle: int) -> bool:
        settings = {"PidMode": f"container:{self._id}", "CapAdd": ["SYS_PTRACE"]}
        call = partial(self._project.helpers.call_once, helper_main.kill_sender, **settings)
        try:
            pid = await run_in_thread(call, str(handle))
        except InfrastructureError as error:
            # If the first process exits with its child, the kernel kills the helper too.
            with contextlib.suppress(TimeoutError):
                return await asyncio.wait_for(self.exited.wait(), EXIT_TIMEOUT_S)
            raise error
        if pid == 1:
            await self.set_state(KILLED)
        return pid is not None

    async def reap(self) -> int:
        """Kill the container if it is running, and return its exit code (-9 for SIGKILL)."""
        await self.set_state(KILLED)
        return self._exit_code

    async def peak_memory_mb(self) -> float:
        """Return 0, because engines do not report the peak."""
        return 0.0

    def find_health_problem(self) -> str:
        """Return why the container's health check has not passed yet, or "" if it has."""
        command, timeout_s = self._project.get_health_check(self._node)
        if not command or not self._health_problem:
            return ""
        check, elapsed_s = self._health_check, time.monotonic() - self._health_started
        is_running = check is not None and not check.done()
        is_due = elapsed_s > (timeout_s if is_running else self._health_interval_s)
        if check and not is_running:
            self._health_problem = str(check.exception() or check.result())
        elif is_running and is_due:
            self._health_problem = f"its health check did not finish within {timeout_s:g} s"
        if self._health_problem and is_due:
            self._health_check = start_thread(self._run_health_check, command)
            self._health_started = time.monotonic()
            self._health_interval_s = min(1.5 * self._health_interval_s, HEALTH_INTERVAL_RANGE_S[1])
        return self._health_problem

    def _run_health_check(self, command: Sequence[str]) -> str:
        with engine_errors("run its health check"):
            execution = self._api.exec_create(self._id, list(command))
            output = self._api.exec_start(execution).decode(errors="replace").strip()
            code = self._api.exec_inspect(execution)["ExitCode"]
        shown = f": {truncate_middle(output, 300)}" if output else ""
        return f"its health check exited with code {code}{shown}" if code != 0 else ""


class HolderProcess:
    """A command that runs in a holder, such as nft."""

    def __init__(self, holder: HelperContainer) -> None:
        self._holder = holder
        self._channel: ControlChannel | None = None
        self._exit_code = -signal.SIGKILL.value
        self.exited, self.pid = asyncio.Event(), 0

    async def start(
        self,
        argv: Sequence[str],
        environment: Mapping[str, str],
        stdio: Sequence[int],
        pipe: ControlPipe | None = None,
    ) -> None:
        """Start the command with these standard streams, or raise InfrastructureError."""
        loop = asyncio.get_running_loop()
        ends = [*socket.socketpair()] if pipe else []
        try:
            connection = self._holder.connect()
            fds = [*stdio, *(end.fileno() for end in ends[1:])]
            arguments = (argv, dict(environment))
            self.pid, _ = await run_in_thread(
                request, connection, helper_main.spawn, arguments, fds
            )
        except OSError as error:
            is_missing = error.errno == errno.ENOENT
            raise InfrastructureError(
                f"program {argv[0]!r} was not found"
                if is_missing
                else f"cannot run {argv[0]}: {error}",
                code=ErrorCode.DEPENDENCY_MISSING if is_missing else ErrorCode.SPAWN_FAILED,
                program=argv[0],
            ) from None
        loop.add_reader(connection, self._on_exit, connection)
        if pipe:
            ends[1].close()
            channel = self._channel = ControlChannel(
                pipe.message_type, pipe.on_message, lambda: None
            )
            await loop.create_unix_connection(lambda: channel, sock=ends[0])

    def _on_exit(self, connection: socket.socket) -> None:
        asyncio.get_running_loop().remove_reader(connection)
        with connection, contextlib.suppress(OSError):
            self._exit_code, _ = receive(connection)
        self.exited.set()

    @property
    def channel(self) -> ControlChannel:
        """The controller's end of the process's control pipe."""
        assert self._channel is not None, "the process has no control pipe"
        return self._channel

    def signal(self, signum: int) -> None:
        """Send a signal to the process group, unless the process has exited."""
        if not self.exited.is_set():
            with contextlib.suppress(InfrastructureError):  # The holder is gone.
                self._holder.call(helper_main.signal_group, self.pid, signum)

    async def set_state(self, state: str) -> None:
        """Pause (STOPPED), resume (RUNNING) or kill (KILLED) the process group."""
        self.signal({STOPPED: signal.SIGSTOP, RUNNING: signal.SIGCONT}.get(state, signal.SIGKILL))
        if state == KILLED:
            await self.exited.wait()

    async def reap(self) -> int:
        """Kill the process if it is running, and return its exit code."""
        await self.set_state(KILLED)
        if self._channel:
            self._channel.close()
        return self._exit_code

    async def peak_memory_mb(self) -> float:
        """Return 0, because the process is not a node."""
        return 0.0
