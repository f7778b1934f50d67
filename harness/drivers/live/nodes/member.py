"""A node of a live cluster, and the controller's knowledge of its process."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import Any, Unpack

from msgspec.structs import replace

from weaklink.harness.analysis import antithesis_assertions
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorFields, InfrastructureError
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.host import (
    ControlPipe,
    Host,
    NativeProcess,
    ProcessHandle,
    ProcessSpec,
)
from weaklink.harness.drivers.live.processes import stack_dump
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_exits import DiskTrouble

_GO_CRASH_EXIT_CODE = 2
_EXIT_POLLS = 100  # How often to check, every 10 ms, whether a disk fault has made a node exit.

# Amends the description of a process, which then starts inside the context.
ProcessPreparation = Callable[[ProcessSpec], AbstractContextManager[ProcessSpec]]


class ClusterMember:
    """A node, its host, and the state of its process. Paths refer to the node's host."""

    def __init__(self, name: NodeId, host: Host) -> None:
        self.name = name
        self.host = host
        self.directory = host.node_directory(name)
        self.log_directory = self.directory  # It stays if a cluster moves `directory`.
        self.log_path = f"{self.log_directory}/node.log"
        self.stop_signal = signal.SIGTERM  # Requests a graceful shutdown.
        self.process: ProcessHandle | None = None
        self.prepare_process: ProcessPreparation = nullcontext
        self.on_start: Callable[[NodeId, ProcessHandle], None] | None = None
        self.paused = False
        self.incarnation = 0
        self.start_count = 0  # Unlike `incarnation`, it counts starts that created no process.
        self.killed = False  # A fault stopped the process, so its exit is not a crash.
        self.was_dumped = False  # Its stacks were taken, so its exit is not a crash either.
        self.write_rejected = False  # Its full disk rejected a write.
        self.stopping_disk_fault = DiskTrouble.NONE  # The disk fault that made it exit.
        # Set when the process exits unexpectedly, and resolved once its exit code is known.
        self.crash_error: asyncio.Future[InfrastructureError] | None = None
        self.peak_mb = 0.0
        self.sync_count = 0
        self.ready_log_offset = 0  # Where the search for the text of a health check starts.
        self.command_line = ""  # That of an external program, with its secrets redacted.
        self._inspected_log_size = 0
        self._log_start = 0  # Earlier incarnations wrote the bytes before this offset.
        self._working_directory = self.directory
        self._response: asyncio.Future[Any] | None = None

    @property
    def wal_path(self) -> str:
        return f"{self.directory}/wal"

    @property
    def data_dir(self) -> str:
        """The data directory of an external program."""
        return f"{self.directory}/data"

    def is_active(self) -> bool:
        """Return whether the node is up and not paused."""
        return self.process is not None and not self.paused

    def describe_process(self) -> ProcessSpec:
        """Return a spec with the node's name, directory and log, but without a command."""
        return ProcessSpec(name=self.name, directory=self.directory, log_path=self.log_path)

    async def start(self, spec: ProcessSpec, pipe: ControlPipe | None = None) -> ProcessHandle:
        """Start a new process for the node, and increment its incarnation number.

        If `pipe` is given, the process gets a control channel to the controller.

        Raises:
            InfrastructureError: If the host cannot start the process.
        """
        self.incarnation += 1
        self.crash_error = None
        self.was_dumped = False
        self._log_start = self._inspected_log_size
        self.killed = self.paused = self.write_rejected = False
        self.stopping_disk_fault = DiskTrouble.NONE
        self._working_directory = spec.cwd or self.directory
        variables = {
            **spec.environment,
            **antithesis_assertions.assertion_output_env(self.log_directory, self.incarnation),
        }
        with self.prepare_process(replace(spec, environment=variables)) as prepared:
            self.process = await self.host.start(prepared, pipe)
        if self.on_start:
            self.on_start(self.name, self.process)
        return self.process

    def attach(self, process: ProcessHandle) -> None:
        """Begin a new incarnation that the controller itself runs, without a process."""
        self.incarnation += 1
        self.killed = self.paused = False
        self.process = process

    async def request(self, send: Callable[[], None], timeout_s: float) -> Any:
        """Call `send` to send a request to the node, and wait for and return the node's response.

        The response arrives through `resolve_request`.

        Raises:
            InfrastructureError: If the node is down, or exits before it responds.
            TimeoutError: If the node does not respond in time.
        """
        if self.crash_error is not None:
            async with asyncio.timeout(timeout_s):
                raise await asyncio.shield(self.crash_error)
        if self.process is None:
            raise await self.make_error(ErrorCode.NODE_CRASHED, "exited unexpectedly")
        response = self._response = asyncio.get_running_loop().create_future()
        send()
        try:
            async with asyncio.timeout(timeout_s):
                return await response
        finally:
            self._response = None

    def resolve_request(self, response: object) -> None:
        """Pass the node's response to the `request` call that is waiting for it, if any."""
        if self._response is not None and not self._response.done():
            self._response.set_result(response)

    def fail_request(self, error: InfrastructureError) -> bool:
        """Make the waiting `request` call raise `error`. Return False if no call is waiting."""
        if self._response is None or self._response.done():
            return False
        self._response.set_exception(error)
        return True

    async def wait_for_disk_fault_exit(self) -> bool:
        """Return whether a disk fault has made the node exit, or does so within about a second."""
        for _ in range(_EXIT_POLLS):
            if self.stopping_disk_fault:
                break
            await asyncio.sleep(0.01)
        return bool(self.stopping_disk_fault)

    async def resolve_exit_status(self, code: int) -> int:
        """Return an exit code, or the negated number of the signal that it stands for.

        Go's runtime catches a fatal signal, reports it in the log, and exits with code 2.
        """
        if code != _GO_CRASH_EXIT_CODE:
            return code
        try:
            name = await self.host.call(
                host_files.find_logged_signal, self.log_path, self._log_start
            )
        except InfrastructureError:  # A lost host ends the run.
            return code
        number = signal.Signals.__members__.get(name)
        return code if number is None else -number

    async def make_error(
        self, code: ErrorCode, event: str, **fields: Unpack[ErrorFields]
    ) -> InfrastructureError:
        """Return an error with the message "node NAME `event`" and the end of the node's log.

        `event` says what happened, as in "exited with code 1". `fields` are additional structured
        details.
        """
        try:
            lines, fields["fatal_error"], self._inspected_log_size = await self.host.call(
                host_files.inspect_log, self.log_path, self._log_start
            )
            if code in (ErrorCode.NODE_CRASHED, ErrorCode.NODE_START_FAILED):
                if trace := await self.host.call(
                    host_files.read_crash_stack, self.log_path, self._log_start
                ):
                    fields["stack_trace"] = trace
        except InfrastructureError as error:
            lines = f"({error})"
        fields |= {"node": self.name, "log_path": self.log_path, "log_tail": lines}
        return InfrastructureError(f"node {self.name} {event}", code=code, **fields)

    async def wait_for_job(self, process: ProcessHandle, name: str, timeout_s: float) -> None:
        """Wait for a one-off command that writes to this member's log. Errors call it `name`.

        Raises:
            InfrastructureError: If the command fails, or takes more than `timeout_s` seconds.
        """
        try:
            async with asyncio.timeout(timeout_s):
                await process.exited.wait()
            timed_out = False
        except TimeoutError:
            timed_out = True
        status = await process.reap()
        if timed_out or status:
            event = (
                f"did not finish within {timeout_s:g} s"
                if timed_out
                else f"exited with code {status}"
            )
            lines, fatal_error, _ = await self.host.call(host_files.inspect_log, self.log_path)
            raise InfrastructureError(
                f"{name} {event}",
                code=ErrorCode.JOB_TIMEOUT if timed_out else ErrorCode.JOB_FAILED,
                node=self.name,
                exit_status=status,
                log_path=self.log_path,
                log_tail=lines,
                fatal_error=fatal_error,
            )

    async def dump_stacks(self) -> None:
        """Append the stacks of the node's processes to its log, if possible. This may end them."""
        if isinstance(self.process, NativeProcess) and not self.was_dumped:
            self.was_dumped = True
            with suppress(InfrastructureError, OSError):  # No verdict depends on the stacks.
                await self.process.dump_stacks(self.log_path)

    async def read_core_stack(self, process: ProcessHandle) -> str:
        """Return the stack in the core file of a process that has crashed, or "" without one."""
        if isinstance(process, NativeProcess):
            directories = [self._working_directory, self.data_dir]
            with suppress(InfrastructureError):
                return await self.host.call(stack_dump.read_core_stack, process.pid, directories)
        return ""

    async def update_peak_memory(self) -> None:
        """Update the node's peak memory use."""
        if self.process is not None:
            self.peak_mb = max(self.peak_mb, await self.process.peak_memory_mb())
