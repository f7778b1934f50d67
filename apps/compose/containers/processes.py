"""The `ProcessHandle` of a node's container, and that of a command in a holder."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import time
from collections.abc import Sequence
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Any

from weaklink.apps.compose.containers import helper_main
from weaklink.apps.compose.containers.engine import (
    attach_container,
    engine_errors,
    read_output_frame,
    run_in_thread,
    start_thread,
)
from weaklink.apps.compose.containers.helper import HelperContainer
from weaklink.apps.compose.containers.project import EngineProject
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.drivers.live.platforms.host import KILLED, STOPPED, ControlPipe, ProcessSpec
from weaklink.harness.drivers.live.processes.control_channel import ControlChannel
from weaklink.harness.history.node_state import NodeId

EXIT_TIMEOUT_S = 60.0  # A busy engine takes seconds to report an exit.
SIGNAL_EXIT_BASE = 128  # Engines report a signal as this plus its number, as shells do.
MAX_LINUX_SIGNAL = 64
READ_BYTES = 1 << 16
HEALTH_INTERVAL_RANGE_S = 0.2, 1.0  # Each check starts a process in the container.


class ContainerProcess:
    """One incarnation of a node's or a job's container."""

    pid = 0  # The engine's processes may not be visible to the controller.

    def __init__(self, project: EngineProject, node: NodeId) -> None:
        self._project = project
        self._api = project.api
        self._node = node
        self._id = project.containers[node]
        self._has_terminal = project.has_terminal(node)
        self.exited = asyncio.Event()
        self._exit_code = -signal.SIGKILL.value
        self._is_frozen = False
        self._health_check: Future[str] | None = None
        self._health_problem = "its health check has not finished"
        self._health_interval_s = HEALTH_INTERVAL_RANGE_S[0]
        self._health_started = 0.0

    async def start(self, log_path: str) -> None:
        """Start the container and append its output to a file, or raise InfrastructureError."""
        with engine_errors(f"start the container of {self._node}"):
            reader, writer = await attach_container(self._project.address, self._id)
            try:
                await run_in_thread(self._api.start, self._id)
            except BaseException:
                writer.close()
                raise
        self._follower = asyncio.create_task(self._follow(reader, log_path))
        self._follower.add_done_callback(lambda _: writer.close())

    def _open_log(self, log_path: str) -> contextlib.AbstractContextManager[Any]:
        return open(log_path, "ab", buffering=0)

    async def _follow(self, output: asyncio.StreamReader, log_path: str) -> None:
        """Copy the container's output to a file until it exits, and record its exit code."""
        with contextlib.suppress(OSError, EOFError), self._open_log(log_path) as log:
            while not output.at_eof():
                if self._has_terminal:
                    log.write(await output.read(READ_BYTES))
                else:
                    _, data = await read_output_frame(output)
                    log.write(data)

        with contextlib.suppress(OSError):  # The loss of the engine ends the run.
            code = (await run_in_thread(self._api.wait, self._id))["StatusCode"]
            is_signal = SIGNAL_EXIT_BASE < code <= SIGNAL_EXIT_BASE + MAX_LINUX_SIGNAL
            self._exit_code = SIGNAL_EXIT_BASE - code if is_signal else code
        self.exited.set()

    @property
    def channel(self) -> ControlChannel:
        """Not available: a container has no control pipe."""
        raise AssertionError("a container has no control pipe")

    def signal(self, signum: int) -> None:
        """Send a signal to the first process. SIGTERM stands for the container's stop signal."""

        def send() -> None:
            configured = self._api.inspect_container(self._id)["Config"].get("StopSignal")
            name = signal.Signals(signum).name  # The numbers differ between systems.
            self._api.kill(self._id, (signum == signal.SIGTERM and configured) or name)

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
                async with asyncio.timeout(EXIT_TIMEOUT_S):
                    return await self.exited.wait()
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

    def read_cpu_time_s(self) -> float:
        """Return the CPU time that the container has used, or 0 if the engine does not tell."""
        from docker.errors import DockerException

        with contextlib.suppress(OSError, DockerException, KeyError, ValueError):
            stats = self._api.stats(self._id, stream=False, one_shot=True)
            return float(stats["cpu_stats"]["cpu_usage"]["total_usage"]) / 1e9
        return 0.0

    def find_health_problem(self) -> str:
        """Return why the container's health check has not passed yet, or "" if it has."""
        command, timeout_s = self._project.get_health_check(self._node)
        if not command or not self._health_problem:
            return ""

        check = self._health_check
        elapsed_s = time.monotonic() - self._health_started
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
        """Run a command in the container, and return why it failed, or "" if it succeeded."""
        with engine_errors("run its health check"):
            execution = self._api.exec_create(self._id, list(command))
            output = self._api.exec_start(execution).decode(errors="replace").strip()
            code = self._api.exec_inspect(execution)["ExitCode"]
        shown = f": {truncate_middle(output, 300)}" if output else ""
        return f"its health check exited with code {code}{shown}" if code != 0 else ""


class HolderProcess:
    """One of Weaklink's modules in a holder. It can only be stopped, by closing its pipe."""

    pid = 0

    def __init__(self, pipe: ControlPipe) -> None:
        self.channel = ControlChannel(pipe.message_type, pipe.on_message, lambda: None)
        self.exited = asyncio.Event()
        self._exit_code = -signal.SIGKILL.value

    async def start(self, holder: HelperContainer, argv: Sequence[str], spec: ProcessSpec) -> None:
        """Start the process, or raise InfrastructureError. Its log is written when it exits."""

        def on_exit(result: asyncio.Future[tuple[int, bytes]]) -> None:
            with contextlib.suppress(OSError, asyncio.CancelledError):
                self._exit_code, output = result.result()
                Path(spec.log_path).write_bytes(output)
            self.exited.set()

        with holder.converting_errors():
            stream, done = holder.connection.open_stream(
                helper_main.run_with_control_pipe, argv, dict(spec.environment)
            )
        asyncio.wrap_future(done).add_done_callback(on_exit)
        await asyncio.get_running_loop().create_unix_connection(lambda: self.channel, sock=stream)

    def signal(self, signum: int) -> None:
        """Make the process exit."""
        self.channel.close()

    async def set_state(self, state: str) -> None:
        """Stop the process. `state` must be KILLED."""
        assert state == KILLED
        await self.reap()

    async def reap(self) -> int:
        """Stop the process if it is running, and return its exit code."""
        self.channel.close()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(EXIT_TIMEOUT_S):
                await self.exited.wait()
        return self._exit_code

    async def peak_memory_mb(self) -> float:
        """Return 0, because the process is not a node."""
        return 0.0
