"""The agent that manages a run's processes on a remote host.

It reads the controller's requests from standard input and writes responses to standard output. When
the input closes or the heartbeats stop, it kills all processes that it started, runs the cleanup
commands, and exits. If the agent itself is killed, its reaper cleans up.

hosts.py starts it with `python -P -m`, and the arguments `NAME DIRECTORY`.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import sys
import threading
import time
import traceback
from collections.abc import Coroutine
from importlib import import_module
from pathlib import Path
from typing import Any

import msgspec
import uvloop

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError
from weaklink.harness.drivers.live.platforms.host import ControlPipe
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHost, LocalProcess, RunReaper
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.platforms.ssh import agent_protocol
from weaklink.harness.drivers.live.processes.control_channel import ControlChannel

LOG_FILE_NAME = "agent.log"


class HostAgent:
    """Executes the controller's requests on this host."""

    def __init__(self, name: str, directory: Path) -> None:
        self._directory = directory
        self._reaper = RunReaper()
        # Retry once, because a process that is being killed may still create a file.
        self._cleanup_command = (
            "sh",
            "-c",
            'rm -rf "$0" || { sleep 1; rm -rf "$0"; }',
            str(directory),
        )
        self._reaper.register_cleanup(self._cleanup_command)
        self._host = LocalHost(directory, self._reaper, name=name)
        self._processes: dict[int, LocalProcess] = {}
        self._aborts: dict[int, threading.Event] = {}  # Of the running commands, by request ID.
        self._tasks: set[asyncio.Task[None]] = set()
        self._last_received_at = time.monotonic()
        self._closed = False
        self.disconnected = asyncio.Event()
        self.channel = ControlChannel(
            agent_protocol.ToAgent, self._on_request, self.disconnected.set
        )

    async def serve(self) -> None:
        """Serve requests until the controller disconnects, and then clean up."""
        self.channel.send(_make_hello())
        while not self.disconnected.is_set():
            self.channel.send(agent_protocol.AgentHeartbeat())
            if time.monotonic() - self._last_received_at > agent_protocol.HEARTBEAT_TIMEOUT_S:
                _log(
                    "the controller has sent no heartbeat for "
                    f"{agent_protocol.HEARTBEAT_TIMEOUT_S:.0f} s"
                )
                break
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(agent_protocol.HEARTBEAT_INTERVAL_S):
                    await self.disconnected.wait()
        await self.close()

    async def close(self) -> None:
        """Kill all child processes, run the cleanup commands, and remove the run's directory."""
        if self._closed:
            return
        self._closed = True
        await self._host.close()
        shutil.rmtree(self._directory, ignore_errors=True)
        self._reaper.cancel_cleanup(self._cleanup_command)
        self._reaper.close()

    def _on_request(self, request: Any) -> None:
        """Handle a message from the controller. Requests that need a response run in a new task."""
        self._last_received_at = time.monotonic()
        if isinstance(
            request,
            agent_protocol.PipeData | agent_protocol.SignalProcess | agent_protocol.ClosePipe,
        ):
            process = self._processes.get(request.process_id)
            if process is None:
                return
            if isinstance(request, agent_protocol.PipeData):
                process.channel.send(request.value)
            elif isinstance(request, agent_protocol.SignalProcess):
                process.signal(request.signal)
            else:
                process.channel.close()
        elif isinstance(request, agent_protocol.RegisterCleanup):
            self._host.register_cleanup(request.command)
        elif isinstance(request, agent_protocol.AbortHostCommand):
            if abort := self._aborts.get(request.request_id):
                abort.set()
        elif not isinstance(request, agent_protocol.AgentHeartbeat):
            if isinstance(request, agent_protocol.RunHostCommand):
                self._aborts[request.request_id] = threading.Event()
            self._spawn_task(self._respond(request))

    def _spawn_task(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine in a background task, and keep a reference until it finishes."""
        task = asyncio.get_running_loop().create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _respond(self, request: Any) -> None:
        """Execute a request, and send its result or error to the controller."""
        response: agent_protocol.AgentResponse | agent_protocol.AgentErrorResponse
        try:
            value = await self._execute(request)
            response = agent_protocol.AgentResponse(
                request.request_id, msgspec.Raw(msgspec.msgpack.encode(value))
            )
        except TimeoutError:
            info = ErrorInfo(ErrorCode.COMMAND_TIMEOUT, "the request timed out")
            response = agent_protocol.AgentErrorResponse(request.request_id, info, timed_out=True)
        except InfrastructureError as error:
            response = agent_protocol.AgentErrorResponse(request.request_id, error.info)
        except OSError as error:
            info = ErrorInfo(ErrorCode.HOST_CALL_FAILED, str(error), {"errno": error.errno})
            response = agent_protocol.AgentErrorResponse(request.request_id, info)
        except Exception as error:
            _log(traceback.format_exc())
            info = ErrorInfo(ErrorCode.INTERNAL_ERROR, f"internal error in the agent: {error!r}")
            response = agent_protocol.AgentErrorResponse(request.request_id, info)
        self._aborts.pop(request.request_id, None)
        self.channel.send(response)

    async def _execute(self, request: Any) -> Any:
        """Perform a request from the controller, and return the value to send in the response."""
        match request:
            case agent_protocol.StartProcess():
                return await self._start_process(request)
            case agent_protocol.SetProcessState():
                return await self._processes[request.process_id].set_state(request.state)
            case agent_protocol.FreezeProcess():
                return await self._processes[request.process_id].freeze()
            case agent_protocol.ReapProcess():
                return await self._processes.pop(request.process_id).reap()
            case agent_protocol.RunHostCommand():
                result = await self._host.run(
                    request.command,
                    input=request.input,
                    timeout_s=request.timeout_s,
                    abort=self._aborts[request.request_id],
                )
                return result.exit_code, result.stdout, result.stderr
            case agent_protocol.CallFunction():
                module, _, name = request.function.partition(":")
                args = [msgspec.msgpack.decode(arg) for arg in request.args]
                return await self._host.call(getattr(import_module(module), name), *args)
            case agent_protocol.CloseAgent():
                await self.close()
        return None

    async def _start_process(self, request: agent_protocol.StartProcess) -> int:
        """Start the process that the controller requested, and return its pid on this host."""
        if self._closed:
            raise InfrastructureError("the run has already ended", code=ErrorCode.RUN_CLOSED)
        process_id = request.process_id
        pipe = ControlPipe(
            msgspec.Raw, lambda value: self.channel.send(agent_protocol.PipeData(process_id, value))
        )
        process = await self._host.start(request.spec, pipe if request.has_control_pipe else None)
        self._processes[process_id] = process
        self._spawn_task(self._report_exit(process_id, process))
        return process.pid

    async def _report_exit(self, process_id: int, process: LocalProcess) -> None:
        """Wait until a process exits, and then notify the controller."""
        await process.exited.wait()
        self.channel.send(agent_protocol.AgentProcessExited(process_id))


class _StdinProtocol(asyncio.Protocol):
    """Forwards data and EOF from standard input to the control channel."""

    def __init__(self, channel: ControlChannel) -> None:
        self.data_received = channel.data_received  # type: ignore[method-assign]
        self._channel = channel

    def connection_lost(self, exc: Exception | None) -> None:
        """Tell the control channel that standard input has closed."""
        self._channel.connection_lost(exc)


def _make_hello() -> agent_protocol.AgentHello:
    """Build the agent's first message: the two ends of the SSH connection."""
    fields = os.environ.get("SSH_CONNECTION", "").split()
    if len(fields) != 4:
        return agent_protocol.AgentHello("", "", 0)
    controller, _, address, port = fields
    if ":" in address or address.startswith("127."):  # A proxy on this host is in front of sshd.
        address = ""
    return agent_protocol.AgentHello(controller, address, int(port))


def _log(text: str) -> None:
    """Write a line to standard error, which is redirected to the agent's log."""
    sys.stderr.write(f"{text}\n")
    sys.stderr.flush()


async def _main(name: str, directory: Path, output_fd: int) -> None:
    """Serve the controller's requests from stdin, responding on `output_fd`, until it is gone.

    `name` is this host's name, and `directory` holds the nodes' files.
    """
    agent = HostAgent(name, directory)
    loop = asyncio.get_running_loop()
    for signum in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        loop.add_signal_handler(signum, agent.disconnected.set)
    os.write(output_fd, agent_protocol.MAGIC)
    transport, _ = await loop.connect_write_pipe(asyncio.Protocol, os.fdopen(output_fd, "wb", 0))
    agent.channel.connection_made(transport)
    await loop.connect_read_pipe(lambda: _StdinProtocol(agent.channel), os.fdopen(0, "rb", 0))
    await agent.serve()


def main() -> None:
    """Run the agent until the controller disconnects."""
    os.environ.pop("PYTHONPATH", None)  # A plan's commands must not see the uploaded modules.
    directory = Path(sys.argv[2])
    directory.mkdir(mode=0o700)
    unshare.isolate_ipc(directory)
    output_fd = os.dup(1)
    stderr_fd = os.dup(2)
    log_fd = os.open(directory / LOG_FILE_NAME, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    os.dup2(log_fd, 1)  # Stray output must not corrupt the protocol.
    os.dup2(log_fd, 2)
    try:
        uvloop.new_event_loop().run_until_complete(_main(sys.argv[1], directory, output_fd))
    except BaseException:  # The controller reports the traceback.
        os.write(stderr_fd, traceback.format_exc().encode())
        shutil.rmtree(directory, ignore_errors=True)
        os._exit(1)
    os._exit(0)


if __name__ == "__main__":
    main()
