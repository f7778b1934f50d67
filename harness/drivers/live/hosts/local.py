"""This machine as a host: processes in sessions of their own, with a control pipe, under a reaper
that ends them if the controller cannot."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TypeVar

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_command
from weaklink.harness.drivers.live import control_channel
from weaklink.harness.drivers.live.hosts import process_tree, shared_memory, unshare
from weaklink.harness.drivers.live.hosts.child_env import (
    child_environment,
    private_home,
    set_run_variables,
)
from weaklink.harness.drivers.live.hosts.host import (
    GONE,
    RUNNING,
    STOP_LIMIT,
    STOPPED,
    CommandResult,
    Here,
    Host,
    HostCapabilities,
    Pipe,
    Task,
)
from weaklink.harness.drivers.live.hosts.probe import check_can_drop_root, modules
from weaklink.harness.drivers.live.hosts.scratch import ScratchDirectory
from weaklink.harness.drivers.live.network.connections import LOOPBACK
from weaklink.harness.history.node_state import NodeId

T = TypeVar("T")

TOKEN = "WEAKLINK_RUN"  # in every process's environment: which run it belongs to
LOOK_EVERY = 0.02  # seconds between looks at a process, where the machine sets no event for its end
ABORT_POLL = 0.1  # seconds between checks whether a running command has been aborted
REAPER_AGAIN = 0.1  # seconds, at least, between one reaper and the next


class LocalHost(Here):
    """This machine, or a `network` of its own on it: then its addresses are others."""

    offset = 0
    spared = 0

    def __init__(self, folder: Path, reaper: Reaper, *, name: str = "local") -> None:
        self.name = name
        self.address = self.controller = LOOPBACK
        self.network: int | None = None  # an open file (unshare.py)
        self._folder = folder
        self._reaper = reaper
        self._started: list[LocalRunning] = []
        self._commands: dict[asyncio.Future[CommandResult], threading.Event] = {}
        self._to_undo: list[list[str]] = []
        self._closed = False

    def folder(self, node: NodeId) -> str:
        """A folder in the run's own; its whole path, since nodes work in folders of their own."""
        return str(self._folder.absolute() / node)

    async def start(self, task: Task, pipe: Pipe | None = None) -> LocalRunning:
        """Start a process. Raises InfrastructureError."""
        if self._closed:
            raise InfrastructureError(
                f"{self.name}: the run is over", code=ErrorCode.RUN_CLOSED, host=self.name
            )
        if task.as_nobody:
            check_can_drop_root(task.name)
        mark = uuid.uuid4().hex
        our_end, their_end = socket.socketpair() if pipe is not None else (None, None)
        try:
            process = self._launch(task, their_end, mark)
        except OSError as error:
            if our_end is not None:
                our_end.close()
            what = f"{task.name} cannot be started ({' '.join(task.argv[:2])} ...)"
            raise InfrastructureError(
                f"{self.name}: {what}: {error.strerror}: {error.filename}",
                code=ErrorCode.SPAWN_FAILED,
                host=self.name,
                errno=error.errno,
            ) from None
        finally:
            if their_end is not None:
                their_end.close()
        running = LocalRunning(process, mark, self._reaper)
        self._started = [one for one in self._started if not one.is_over]
        self._started.append(running)
        await running.connect(pipe, our_end)
        return running

    def _launch(self, task: Task, pipe: socket.socket | None, mark: str) -> subprocess.Popen[bytes]:
        Path(task.folder).mkdir(parents=True, exist_ok=True)
        fds = () if pipe is None else (pipe.fileno(),)
        command: tuple[str, ...] = task.argv
        if task.module:
            command = (sys.executable, "-P", "-m", task.module, task.name, *map(str, fds))
        log_command(self.name, command)
        with (
            Path(task.log).open("ab") as log,
            process_tree.open_mark(mark) as marked,
            unshare.within(self.network),
            unshare.shared_rights() if task.mounts else contextlib.nullcontext(),
        ):
            reads, writes = task.stdio or (subprocess.DEVNULL, log.fileno())
            return subprocess.Popen(
                command,
                stdin=reads,
                stdout=writes,
                stderr=log,
                pass_fds=(*fds, *marked),
                start_new_session=True,
                env={**self._reaper.environment, **task.environment, process_tree.MARK: mark},
                cwd=task.cwd or None,
            )

    async def run(
        self, command: Sequence[str], *, input: bytes = b"", limit: float = 10.0
    ) -> CommandResult:
        """Run a command until it ends or the host is closed. Raises InfrastructureError."""
        abort = threading.Event()
        work = asyncio.ensure_future(asyncio.to_thread(self._run, command, input, limit, abort))
        self._commands[work] = abort
        work.add_done_callback(self._commands.pop)
        return await asyncio.shield(work)  # a cancelled one is still awaited, by `close`

    def _run(
        self, command: Sequence[str], input: bytes, limit: float, abort: threading.Event
    ) -> CommandResult:
        """Run a command, which ends with the controller."""
        environment = self._reaper.environment | modules(command)
        if shutil.which(command[0], path=environment.get("PATH")) is None:
            raise InfrastructureError(
                f"{self.name}: there is no program {command[0]!r} here",
                code=ErrorCode.DEPENDENCY_MISSING,
                host=self.name,
                program=command[0],
            )
        log_command(self.name, command)
        with (
            process_tree.open_mark(self._reaper.mark) as marked,
            unshare.within(self.network),
            unshare.shared_rights(),
        ):
            process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                env=environment,
                pass_fds=marked,
                start_new_session=True,
            )
        self._reaper.watch((process.pid, ""))
        with process:
            try:
                out, err = _communicate(process, input, limit, abort)
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                text = " ".join(command)
                raise InfrastructureError(
                    f"{self.name}: `{text}` was not done in {limit:.0f} s",
                    code=ErrorCode.COMMAND_TIMEOUT,
                    host=self.name,
                    program=command[0],
                ) from None
            finally:
                process.wait()
                self._reaper.forget(process.pid)
        return CommandResult(process.returncode, out, err)

    def undo(self, command: Sequence[str]) -> None:
        """Have this run at the end, however that comes."""
        self._to_undo.append(list(command))
        self._reaper.undo(command)

    async def close(self) -> None:
        """End every process that was started here, in whatever state it is."""
        self._closed = True
        for abort in self._commands.values():
            abort.set()
        await asyncio.gather(*self._commands, return_exceptions=True)
        started, self._started = self._started, []
        if started:
            await asyncio.to_thread(self._reaper.kill, [running.root for running in started])
        for running in started:
            running.bury()
        while self._to_undo:
            command = self._to_undo.pop()
            with contextlib.suppress(InfrastructureError):
                await self.run(command, limit=STOP_LIMIT)
            self._reaper.undone(command)


def _communicate(
    process: subprocess.Popen[bytes], input: bytes, limit: float, abort: threading.Event
) -> tuple[bytes, bytes]:
    """Return the output of a command. If `abort` is set, kill the command and return no output.

    Killing alone would not end the wait, because a daemon may hold the command's pipes open.

    Raises:
        subprocess.TimeoutExpired: After `limit` seconds.
    """
    if input:  # Writing cannot be resumed. Only Weaklink's own, short commands have input.
        return process.communicate(input, timeout=limit)
    deadline = time.monotonic() + limit
    while not abort.is_set():
        try:
            return process.communicate(timeout=min(ABORT_POLL, deadline - time.monotonic()))
        except subprocess.TimeoutExpired:
            if time.monotonic() >= deadline:
                raise
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    return b"", b""


class LocalHosts:
    """All nodes on this machine, at its loopback address. `why` they have no network of their own,
    where they should."""

    kind = "local"
    capabilities = HostCapabilities()

    def __init__(
        self, names: Sequence[NodeId], folder: Path, reaper: Reaper, why: str = ""
    ) -> None:
        self.why = why
        self.token = reaper.token
        self.own: Host = LocalHost(folder, reaper)
        self.of: Mapping[NodeId, Host] = dict.fromkeys(names, self.own)

    async def open(self) -> None:
        """Nothing to open."""

    async def close(self) -> None:
        """End every process."""
        await self.own.close()


class LocalRunning:
    """A process of this machine, and this end of its control pipe; `mark` is in its environment, by
    which its descendants are known (harness.drivers.live.hosts.process_tree)."""

    def __init__(self, process: subprocess.Popen[bytes], mark: str, reaper: Reaper) -> None:
        self._process = process
        self._reaper = reaper
        self._channel: control_channel.Channel | None = None
        self._watch: int | asyncio.Task[None] = -1
        self._is_gone = False  # with all its descendants
        self.pid = process.pid
        self.root: process_tree.Root = (process.pid, mark)
        self.ended = asyncio.Event()
        # It waits for our first word, and ends if our end closes before: told the reaper in time.
        reaper.watch(self.root)

    async def connect(self, pipe: Pipe | None, our_end: socket.socket | None) -> None:
        """Open the control pipe, and wait for its end."""
        loop = asyncio.get_running_loop()
        if hasattr(os, "pidfd_open"):
            self._watch = os.pidfd_open(self.pid)
            loop.add_reader(self._watch, self._end)
        else:
            self._watch = loop.create_task(self._look())
        if pipe is not None and our_end is not None:
            channel = control_channel.Channel(pipe.expects, pipe.received, self.ended.set)
            self._channel = channel
            await loop.create_unix_connection(lambda: channel, sock=our_end)

    @property
    def channel(self) -> control_channel.Channel:
        """The controller's end of the process's control pipe."""
        assert self._channel is not None, "it has no control pipe"
        return self._channel

    def signal(self, number: int) -> None:
        """Send a signal to its group; to nobody if it has ended."""
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.pid, number)

    @property
    def is_over(self) -> bool:
        """Whether the process has been reaped."""
        return self._process.returncode is not None

    async def make(self, state: str) -> None:
        """Have it and all its descendants be STOPPED, RUNNING or GONE."""
        do = {STOPPED: process_tree.stop, RUNNING: process_tree.go_on, GONE: self._reaper.kill}[
            state
        ]
        await asyncio.to_thread(do, [self.root])
        self._is_gone = state == GONE

    async def reap(self) -> int:
        """Kill all that is still there, wait for its end, and return how it ended (-9: SIGKILL)."""
        if not self._is_gone and not self.is_over:
            self._reaper.kill([self.root])  # in one go: nobody is to start its node again meanwhile
        return self.bury()

    def bury(self) -> int:
        """Take leave of one whose processes are all gone; how it ended."""
        self._is_gone = True
        code = self._process.wait(STOP_LIMIT)
        self._reaper.forget(self.pid)
        self._end()
        if self._channel is not None:
            self._channel.close()
        return code

    async def peak_mb(self) -> float:
        """The process's largest resident memory so far, in MB (10^6 bytes); 0 where the machine
        cannot say."""
        return peak_mb(self.pid)

    def _end(self) -> None:
        self.ended.set()
        watch, self._watch = self._watch, -1
        if isinstance(watch, asyncio.Task):
            watch.cancel()
        elif watch >= 0:
            asyncio.get_running_loop().remove_reader(watch)
            os.close(watch)

    async def _look(self) -> None:
        flags = os.WEXITED | os.WNOWAIT | os.WNOHANG
        while not self._is(flags):  # noqa: ASYNC110 nor for this, where there is no pidfd
            await asyncio.sleep(LOOK_EVERY)
        self.ended.set()

    def _is(self, flags: int) -> bool:
        return os.waitid(os.P_PID, self.pid, flags) is not None


def peak_mb(pid: int) -> float:
    """The largest resident memory of a process so far in MB (10^6 bytes); 0 where the machine
    cannot say."""
    with contextlib.suppress(OSError, StopIteration):
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
        line = next(line for line in lines if line.startswith("VmHWM:"))
        return int(line.split()[1]) * 1024 / 1e6
    return 0.0


class ReaperProcess:
    """The process that ends all others if the controller cannot: see reaper.py. If it is killed,
    another takes its place and receives the same instructions.

    Attributes:
        mark: When the reaper is closed or the controller dies, every process that has this mark
            is killed with its descendants; see process_tree.py.
    """

    def __init__(self, *, removes_shared_memory: bool = False) -> None:
        self.mark = uuid.uuid4().hex
        self._flags = ["--shared-memory"] if removes_shared_memory else []
        self._own_environment = child_environment(named=_python_variables())
        self._told: list[bytes] = []
        self._lock = threading.Lock()  # who tells it something, and who puts another in its place
        self._is_over = False
        self._begin()
        self._keeper = threading.Thread(target=self._keep, daemon=True)
        self._keeper.start()
        self.watch((process_tree.NO_PID, self.mark))
        for segment in shared_memory.list_segments() if removes_shared_memory else ():
            self._tell(b"=%s\n" % segment.encode())

    def _begin(self) -> None:
        """Start the process."""
        read, pipe = os.pipe()
        try:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-S", str(Path(__file__).with_name("reaper.py")),
                 str(os.getpid()), str(os.getsid(0)), *self._flags],
                stdin=read,
                stdout=subprocess.DEVNULL,
                start_new_session=True,
                env=self._own_environment,
            )  # fmt: skip
        except OSError:
            os.close(pipe)
            raise
        finally:
            os.close(read)
        self._pipe = pipe

    def _keep(self) -> None:
        """Have a reaper at all times, until `close`."""
        while True:
            self._process.wait()
            with self._lock:
                if self._is_over:
                    return
                with contextlib.suppress(OSError):  # no room for a process now: tried again
                    before = self._pipe
                    self._begin()
                    os.close(before)
                    for line in self._told:
                        os.write(self._pipe, line)
            time.sleep(REAPER_AGAIN)

    def watch(self, root: process_tree.Root) -> None:
        """End this process and its descendants when the controller is gone."""
        self._tell(b"+%d %s\n" % (root[0], root[1].encode()))

    def kill(self, roots: Sequence[process_tree.Root]) -> None:
        """Kill these process trees now, and remove their shared memory when the run ends.

        Raises:
            TimeoutError: If a process does not end.
        """
        for segment in process_tree.end(roots):
            self._tell(b"*%s\n" % segment.encode())

    def forget(self, pid: int) -> None:
        """No longer end this process: it has ended, and its number may come to mean another."""
        self._tell(b"-%d\n" % pid)

    def undo(self, command: Sequence[str]) -> None:
        """Run this when the controller is gone, after all processes and later ones."""
        self._tell(b"!%s\n" % json.dumps(list(command)).encode())

    def undone(self, command: Sequence[str]) -> None:
        """Drop a command from what is to be undone: it is done, or no longer needed."""
        self._tell(b"~%s\n" % json.dumps(list(command)).encode())

    def _tell(self, line: bytes) -> None:
        with self._lock:
            self._told.append(line)
            if not self._is_over:
                with contextlib.suppress(BrokenPipeError):  # the next one is told
                    os.write(self._pipe, line)

    def close(self) -> None:
        """Have the reaper kill what it still watches, and wait until it has exited."""
        with self._lock:
            self._is_over = True
            os.close(self._pipe)
        self._keeper.join(STOP_LIMIT)
        if self._keeper.is_alive():
            self._process.kill()
            self._keeper.join()


class Reaper(ReaperProcess):
    """The reaper of a live run, which also owns the run's scratch directory.

    Attributes:
        environment: The base environment of the run's processes on this machine.
    """

    def __init__(self) -> None:
        self._scratch = ScratchDirectory()
        token = os.environ.get(TOKEN) or uuid.uuid4().hex
        variables = {**private_home(str(self._scratch.path)), TOKEN: token}
        set_run_variables(variables)
        super().__init__(removes_shared_memory=True)
        set_run_variables({**variables, process_tree.MARK: self.mark})
        self.environment = child_environment(named=_python_variables())

    @property
    def token(self) -> str:
        """The run's short name, four letters or digits, for what it makes on hosts."""
        word = "".join(c for c in self.environment[TOKEN].lower() if c.isascii() and c.isalnum())
        return word[:4] or "0000"

    def close(self) -> None:
        """Kill what the run's commands left running, and remove the scratch directory."""
        super().close()
        set_run_variables({})
        self._scratch.close()


def _python_variables() -> dict[str, str]:
    """Let children import the modules that the controller can import."""
    paths = [str(Path(p).resolve()) if not p else p for p in sys.path]
    return {"PYTHONPATH": os.pathsep.join(dict.fromkeys(paths)), "PYTHONUNBUFFERED": "1"}
