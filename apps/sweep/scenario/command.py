"""Execute a command, such as an end-to-end test, as a script."""

from __future__ import annotations

import asyncio
import os
import re
import signal
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path

from msgspec.structs import replace

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.intercept.certificates import add_trust_variables
from weaklink.apps.plan_sections import COMMAND
from weaklink.apps.services.stubs.calls import CA_FILE
from weaklink.apps.services.stubs.options import CA_FILE_PLACEHOLDER
from weaklink.apps.services.workload.command_options import CommandOptions
from weaklink.apps.sweep.scenario.command_engine import EXPLANATION, EngineBlocker
from weaklink.apps.sweep.scenario.command_home import prepare_home
from weaklink.apps.sweep.scenario.command_network import CommandNetwork
from weaklink.apps.sweep.scenario.gate import RequestGate
from weaklink.apps.sweep.scenario.gate_queue import RequestGroup, RequestQueue
from weaklink.apps.sweep.scenario.private_files import create_socket_directory
from weaklink.apps.sweep.scenario.reply_errors import ReplyConditions
from weaklink.apps.sweep.scenario.withheld_variables import describe_withheld
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.clients.request_rendering import PLACEHOLDER_PATTERN, render_text
from weaklink.harness.clients.services import MultiServiceSystem
from weaklink.harness.drivers.live.platforms.capability_probe import python_path_variables
from weaklink.harness.drivers.live.platforms.host import ProcessHandle, ProcessSpec
from weaklink.harness.drivers.live.platforms.local.hosts import LocalHost
from weaklink.harness.drivers.live.processes.child_env import (
    child_environment,
    locate_working_directory,
)
from weaklink.harness.interfaces.node_address import NodeAddresses

LOG_FILE = "command.log"
MAX_LOG_BYTES = 1 << 20
MAX_FAILURE_LINES = 30
MAX_FAILURE_LENGTH = 4_000
PAUSE_DELAY_S = 0.25  # A longer hold pauses the command.
RESUME_DELAY_S = 2.0  # A slower reply may depend on the paused command's next request.
FLUSH_TIME_S = 0.01  # For the gate to write a response.
MAX_SOURCE_LENGTH = 100_000
_TIMEOUT_MESSAGE = re.compile(r"time[d ]*out(?![,)=])", re.IGNORECASE)  # Not a call's argument.


class CommandScenario:
    """The `ScenarioClient` of a command that runs in the protected `directory`."""

    scripts = (COMMAND,)

    def __init__(
        self, options: CommandOptions, directory: str, cluster: ApplicationCluster
    ) -> None:
        host = cluster.hosts.controller_host
        system = cluster.system
        assert isinstance(host, LocalHost) and isinstance(system, MultiServiceSystem)
        self._host = host
        self._system = system
        self._cluster = cluster
        self._options = options
        self._directory = locate_working_directory(directory)
        self._gate = RequestGate(cluster, options.repeated)
        self._network = CommandNetwork(cluster, self._gate)
        self._engine_blocker = EngineBlocker()
        self._cleanup = ExitStack()
        self._execution: CommandExecution | None = None

    async def open(self) -> None:
        """Open the gate and isolate the command, or raise InfrastructureError."""
        try:
            spec = self._describe_process(await self._network.open())
            variables = await self._engine_blocker.open(self._network.thread, spec.environment)
            # The nodes' home is part of every checkpoint, which a browser's profile must not be.
            home = self._cleanup.enter_context(create_socket_directory())
            variables = prepare_home(home, self._network.thread) | variables
            self._spec = replace(spec, environment=variables)
        except BaseException:
            await self.close()
            raise

    def _describe_process(self, addresses: NodeAddresses) -> ProcessSpec:
        urls = {**self._system.url_placeholders(addresses)}
        variables = _make_url_variables(self._system, urls, addresses)
        if self._cluster.stubs.certificate:
            trusted = Path(child_environment()["TMPDIR"], ".command-trust")
            self._cluster.certificates.authority.export(trusted)
            variables = add_trust_variables(variables, str(trusted))
            urls[CA_FILE_PLACEHOLDER] = str(trusted / CA_FILE)
        argv = tuple(_fill_known(str(argument), urls) for argument in self._options.command)
        variables |= {
            name: _fill_known(value, urls) for name, value in self._options.environment.items()
        }
        return ProcessSpec(
            name="the command",
            directory=self._directory,
            log_path=self._host.node_directory(LOG_FILE),
            argv=argv,
            environment=python_path_variables(argv, has_cwd=True) | variables,
            cwd=self._directory,
        )

    async def start(self, script: str, variation: int) -> CommandExecution:
        if self._execution:
            await self._execution.close()
        output = CommandOutput(Path(self._spec.log_path))
        self._engine_blocker.was_contacted = False
        execution = CommandExecution(
            self._gate, output, self._explain_isolation, self._describe_withheld
        )
        execution.declared = ReplyConditions(tuple(self._options.fail_if))
        self._gate.queue = self._execution = execution

        spec = replace(self._spec, log_path=output.pipe_path)
        try:
            execution.watch(await self._host.start(spec, thread=self._network.thread))
        except InfrastructureError as error:
            execution.failure = str(error).removeprefix(f"{self._host.name}: ")
        return execution

    def _explain_isolation(self) -> str:
        """Return how the command's isolation may have caused its failure, or an empty string."""
        reasons = []
        if self._engine_blocker.was_contacted:
            reasons.append(EXPLANATION)
        if self._network.limitation:
            reasons.append(self._network.limitation)
        return ". ".join(reasons)

    def _describe_withheld(self, output: str) -> str:
        """List the shell's variables that the command did not get, the likeliest culprits first."""
        evidence = [output, *self._spec.argv]
        for argument in self._spec.argv[1:]:
            path = Path(self._directory, argument.partition("::")[0])  # As in test.py::test_a.
            if os.path.isfile(path):
                with suppress(OSError), path.open(errors="replace") as source:
                    evidence.append(source.read(MAX_SOURCE_LENGTH))
        passed = child_environment(variables=self._spec.environment)
        return describe_withheld(os.environ.keys() - passed.keys(), "\n".join(evidence))

    async def close(self) -> None:
        if self._execution:
            await self._execution.close()
        await self._gate.close()
        self._network.close()
        self._engine_blocker.close()
        self._cleanup.close()


def _make_url_variables(
    system: MultiServiceSystem, urls: Mapping[str, str], addresses: NodeAddresses
) -> dict[str, str]:
    names = [name.replace("-", "_") for name in system.services]
    variables = {f"WEAKLINK_{name.upper()}_URL": urls[name] for name in names if urls[name]}
    front_end = addresses[system.nodes[0]]
    if url := urls[front_end.name.replace("-", "_")]:
        variables["BASE_URL"] = url if url.startswith("http") else front_end.http_url
    return variables


def _fill_known(template: str, urls: Mapping[str, str]) -> str:
    """Fill in the placeholders of services, and keep all other braces.

    >>> _fill_known("{api}/a %{http_code} {{api}} {{host}}", {"api": "http://h"})
    'http://h/a %{http_code} {api} {{host}}'
    """

    def substitute(match: re.Match[str]) -> str:
        return render_text(match[0], urls) if (match[1] or match[2]) in urls else match[0]

    return restore_braces(PLACEHOLDER_PATTERN.sub(substitute, template))


class CommandOutput:
    """Keeps the end of what is written to `pipe_path`, and saves it in `close`."""

    def __init__(self, log_path: Path) -> None:
        self._log_path = log_path
        self._data = bytearray()
        self._read_fd, self._write_fd = os.pipe()
        self.pipe_path = f"/dev/fd/{self._write_fd}"
        os.set_blocking(self._read_fd, False)
        asyncio.get_running_loop().add_reader(self._read_fd, self._read)

    def _read(self) -> None:
        with suppress(BlockingIOError):
            self.write(os.read(self._read_fd, MAX_LOG_BYTES))

    def write(self, data: bytes) -> None:
        self._data += data
        excess = len(self._data) - MAX_LOG_BYTES
        if excess > 0:
            # Drop whole lines if possible, because half a secret would escape redaction.
            newline = self._data.find(b"\n", excess)
            cut = newline + 1 if newline >= 0 else excess
            del self._data[:cut]

    def read_tail(self) -> str:
        self._read()
        lines = self._data.decode(errors="replace").strip().splitlines()[-MAX_FAILURE_LINES:]
        return truncate_middle("\n".join(lines), MAX_FAILURE_LENGTH)

    def close(self) -> None:
        self._read()
        asyncio.get_running_loop().remove_reader(self._read_fd)
        os.close(self._read_fd)
        os.close(self._write_fd)
        self._log_path.write_bytes(self._data)


class CommandExecution(RequestQueue):
    """A `ScriptExecution` that holds each response until `next_request`, to delay any teardown.

    The command is paused during a long hold, and resumed once the response is in its socket. A
    client with a timeout for each read then finds the data before it notices the time. Holds are
    long if a checkpoint is large, or if a case has to run the command again. A command that timed
    out there could erase the effects by cleaning the database.
    """

    def __init__(
        self,
        gate: RequestGate,
        output: CommandOutput,
        explain_isolation: Callable[[], str],
        describe_withheld: Callable[[str], str],
    ) -> None:
        super().__init__()
        self._gate = gate
        self._output = output
        self._loop = asyncio.get_running_loop()
        self._explain_isolation = explain_isolation
        self._describe_withheld = describe_withheld
        self.failure = ""
        self.expected_address = "$BASE_URL"
        self._process: ProcessHandle | None = None
        self._watcher: asyncio.Task[None] | None = None
        self._group: RequestGroup | None = None
        self._timer: asyncio.TimerHandle | None = None
        self.has_ended = True  # Until `watch` gets a process.
        self._is_paused = False
        self._has_sent = False
        self._held_since = 0.0
        self._longest_hold_s = 0.0
        self._last_error = ""

    def watch(self, process: ProcessHandle) -> None:
        async def await_exit() -> None:
            await process.exited.wait()
            self.has_ended = True
            self.notify()

        self._process = process
        self.has_ended = False
        self._watcher = asyncio.create_task(await_exit())

    async def next_request(self) -> RequestGroup | None:
        await self._end_hold()
        self._group = await self.gather_group()
        self._held_since = self._loop.time()
        if self._group:
            self._has_sent = True
            self._set_paused(True, PAUSE_DELAY_S)
        else:
            status = await self._reap()
            ended_without_request = not self._has_sent and not self.failure
            if status != 0 or ended_without_request:
                self.failure = self._describe_failure(status)
        return self._group

    def before_send(self) -> None:
        self._set_paused(False, RESUME_DELAY_S)

    async def after_send(self, group: RequestGroup) -> None:
        self._set_paused(True, PAUSE_DELAY_S)

    async def _end_hold(self) -> None:
        if self._group:
            self._note_errors(self._group)
            self._group.release()
            self._group = None
            self._longest_hold_s = max(self._longest_hold_s, self._loop.time() - self._held_since)
        if self._is_paused:
            await asyncio.sleep(FLUSH_TIME_S)
        self._set_paused(False)

    def _note_errors(self, group: RequestGroup) -> None:
        for exchange in group.list_decisive():
            reply = exchange.reply
            if reply and reply.status and reply.is_failure:
                self._last_error = f"{exchange.request.label} got {reply} {reply.excerpt}".rstrip()

    def _set_paused(self, is_paused: bool, delay_s: float = 0) -> None:
        """Pause or resume the process group, in place of any change that is scheduled."""
        if self._timer:
            self._timer.cancel()
        if not self._process or is_paused == self._is_paused:
            return
        if delay_s:
            self._timer = self._loop.call_later(delay_s, self._set_paused, is_paused)
        else:
            self._is_paused = is_paused
            self._process.signal(signal.SIGSTOP if is_paused else signal.SIGCONT)

    async def _reap(self) -> int:
        status = await self._process.reap() if self._process else 0
        self._process = None
        self.has_ended = True
        return status

    def _describe_failure(self, status: int) -> str:
        if status > 0:
            event = f"exited with status {status}"
        elif status < 0:
            event = f"was killed by signal {-status}"
        else:
            event = f"sent no HTTP request to the system: have it use {self.expected_address}"

        if explanation := self._explain_isolation():
            event += f". {explanation}"
        if tail := self._output.read_tail():
            event += f". Its output ends with:\n{tail}"
        if self._last_error:
            event += f"\nThe application's last error response: {self._last_error}"
        if self._longest_hold_s > PAUSE_DELAY_S and _TIMEOUT_MESSAGE.search(tail):
            event += (
                f"\nThe slowest request took {self._longest_hold_s:.1f} s, including the time to "
                "save a checkpoint. If that caused the timeout, raise the test's limit."
            )
        if withheld := self._describe_withheld(tail):
            event += f"\n{withheld}"
        return f"the command {event}"

    async def close(self) -> None:
        if self._gate.queue is not self:
            return
        try:
            await self._reap()  # Kill it first, because a reset would start its teardown.
        finally:
            if self._watcher:
                self._watcher.cancel()
            self._output.close()
            await self._gate.disconnect()
            self.waiting.clear()
