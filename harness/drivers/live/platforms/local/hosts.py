"""The local machine as a host.

Each process runs in a new session, optionally with a control pipe. A reaper process kills them all
if the controller dies.
"""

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
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Executor
from functools import partial
from pathlib import Path
from typing import IO, TypeVar

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_command
from weaklink.harness.base.project_imports import make_import_variables
from weaklink.harness.drivers.live.links.connections import LOOPBACK
from weaklink.harness.drivers.live.platforms.capability_probe import (
    check_can_drop_root,
    python_path_variables,
)
from weaklink.harness.drivers.live.platforms.host import (
    KILLED,
    RUNNING,
    SIGNAL_TIMEOUT_S,
    STOPPED,
    CommandResult,
    ControlPipe,
    Host,
    LocalCallMixin,
    ProcessSpec,
    note_output,
)
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.processes import (
    control_channel,
    libc,
    process_tree,
    shared_memory,
    stack_dump,
)
from weaklink.harness.drivers.live.processes.child_env import (
    child_environment,
    private_home_variables,
    set_run_variables,
)
from weaklink.harness.drivers.live.processes.limit_mark import set_limit, wrap_with_limit
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory
from weaklink.harness.history.node_state import NodeId

T = TypeVar("T")

_REAPER_SCRIPT = Path(__file__).parents[2] / "processes" / "reaper.py"
RUN_TOKEN_VARIABLE = "WEAKLINK_RUN"  # Identifies the run in each process's environment.
# Used only where pidfds are unavailable.
EXIT_POLL_INTERVAL_S = 0.02
ABORT_POLL_INTERVAL_S = 0.1
REAPER_RESTART_DELAY_S = 0.1


class LocalHost(LocalCallMixin):
    """The local machine, or a network namespace on it if `netns_fd` is set."""

    clock_offset = 0
    protected_port = 0

    def __init__(self, directory: Path, reaper: RunReaper, *, name: str = "local") -> None:
        self.name = name
        self.address = self.controller_address = LOOPBACK
        self.netns_fd: int | None = None  # From unshare.create_netns.
        self._directory = directory
        self._reaper = reaper
        self._processes: list[LocalProcess] = []
        self._commands: dict[asyncio.Future[CommandResult], threading.Event] = {}
        self._cleanup_commands: list[list[str]] = []
        self._closed = False

    def node_directory(self, node: NodeId) -> str:
        """Return the absolute path of a node's directory within the run's directory."""
        return str(self._directory.absolute() / node)

    async def start(
        self, spec: ProcessSpec, pipe: ControlPipe | None = None, *, thread: Executor | None = None
    ) -> LocalProcess:
        """Start a process on this machine, with a control channel to it if `pipe` is given.

        With `thread`, the process inherits the namespaces of that executor's only thread.
        """
        if self._closed:
            raise InfrastructureError(
                f"{self.name}: the run has already ended", code=ErrorCode.RUN_CLOSED, host=self.name
            )
        if spec.as_nobody:
            check_can_drop_root(spec.name)

        mark = self._reaper.create_mark()
        parent_end, child_end = socket.socketpair() if pipe is not None else (None, None)
        try:
            launch = partial(self._launch, spec, child_end, mark)
            process = thread.submit(launch).result() if thread else launch()
        except OSError as error:
            if parent_end is not None:
                parent_end.close()
            problem = f"{spec.name} cannot be started ({' '.join(spec.argv[:2])} ...)"
            raise InfrastructureError(
                f"{self.name}: {problem}: {error.strerror}: {error.filename}",
                code=ErrorCode.SPAWN_FAILED,
                host=self.name,
                errno=error.errno,
            ) from None
        finally:
            if child_end is not None:
                child_end.close()

        handle = LocalProcess(process, mark, self._reaper)
        self._processes = [other for other in self._processes if not other.is_reaped]
        self._processes.append(handle)
        await handle.connect(pipe, parent_end)
        return handle

    def _launch(
        self, spec: ProcessSpec, pipe: socket.socket | None, mark: str
    ) -> subprocess.Popen[bytes]:
        """Spawn the process in a new session, with its output appended to its log.

        `pipe` is the child's end of the control channel. `mark` is a unique string that its
        descendants inherit, so that they can be found later.
        """
        Path(spec.directory).mkdir(parents=True, exist_ok=True)
        fds = () if pipe is None else (pipe.fileno(),)
        command: tuple[str, ...] = spec.argv
        import_variables = {}
        if spec.module:
            import_variables = make_import_variables()
            command = (sys.executable, "-P", "-m", spec.module, spec.name, *map(str, fds))
        environment = {
            **self._reaper.environment,
            **import_variables,
            **spec.environment,
            process_tree.MARK_VARIABLE: mark,
        }
        log_command(self.name, command)
        with (
            Path(spec.log_path).open("ab") as log,
            process_tree.open_mark(mark) as mark_fds,
            unshare.in_netns(self.netns_fd),
            unshare.with_hostname(spec.hostname),
            unshare.ambient_capabilities()
            if spec.inherits_capabilities
            else contextlib.nullcontext(),
        ):
            stdin, stdout = spec.stdio or (subprocess.DEVNULL, log.fileno())
            return subprocess.Popen(
                wrap_with_limit(command, environment, spec.cwd),
                stdin=stdin,
                stdout=stdout,
                stderr=log,
                pass_fds=(*fds, *mark_fds, *spec.inherited_fds),
                start_new_session=True,
                env=environment,
                cwd=spec.cwd or None,
            )

    async def run(
        self,
        command: Sequence[str],
        *,
        input: bytes = b"",
        timeout_s: float = 10.0,
        abort: threading.Event | None = None,
    ) -> CommandResult:
        """Run a command until it ends, `abort` is set or the host is closed; see `Host.run`."""
        abort = abort or threading.Event()
        future = asyncio.ensure_future(
            asyncio.to_thread(self._run_blocking, command, input, timeout_s, abort)
        )
        self._commands[future] = abort
        future.add_done_callback(self._commands.pop)
        try:
            return await asyncio.shield(future)
        except asyncio.CancelledError as cancellation:
            abort.set()
            await note_output(cancellation, future)
            raise

    def _run_blocking(
        self, command: Sequence[str], input: bytes, timeout_s: float, abort: threading.Event
    ) -> CommandResult:
        """Run a command in the calling thread until it exits, times out, or `abort` is set."""
        environment = self._reaper.environment | python_path_variables(command)
        if shutil.which(command[0], path=environment.get("PATH")) is None:
            raise InfrastructureError(
                f"{self.name}: program {command[0]!r} was not found",
                code=ErrorCode.DEPENDENCY_MISSING,
                host=self.name,
                program=command[0],
            )
        log_command(self.name, command)
        with (
            process_tree.open_mark(self._reaper.mark) as mark_fds,
            unshare.in_netns(self.netns_fd),
            unshare.ambient_capabilities(),
        ):
            process = subprocess.Popen(
                wrap_with_limit(command, environment),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                env=environment,
                pass_fds=mark_fds,
                start_new_session=True,
            )
        self._reaper.watch((process.pid, ""))
        with process:
            try:
                stdout, stderr = _communicate(process, input, timeout_s, abort)
            except subprocess.TimeoutExpired as expired:
                _signal_group(process.pid, signal.SIGKILL)
                result = CommandResult(
                    -signal.SIGKILL, expired.stdout or b"", expired.stderr or b""
                )
                if abort.is_set():
                    return result
                message = (
                    f"{self.name}: `{' '.join(command)}` did not finish within {timeout_s:g} s"
                )
                raise InfrastructureError(
                    f"{message}: {result.output}" if result.output else message,
                    code=ErrorCode.COMMAND_TIMEOUT,
                    host=self.name,
                    program=command[0],
                ) from None
            finally:
                process.wait()
                self._reaper.unwatch(process.pid)
        return CommandResult(process.returncode, stdout, stderr)

    def register_cleanup(self, command: Sequence[str]) -> None:
        """Register a command to run when this host is closed or the controller dies."""
        self._cleanup_commands.append(list(command))
        self._reaper.register_cleanup(command)

    async def close(self) -> None:
        """Abort running commands, kill all processes, and run the cleanup commands."""
        self._closed = True
        for abort in self._commands.values():
            abort.set()
        await asyncio.gather(*self._commands, return_exceptions=True)
        handles = self._processes
        self._processes = []
        if handles:
            await asyncio.to_thread(self._reaper.kill, [handle.root for handle in handles])
        for handle in handles:
            handle.release()
        while self._cleanup_commands:
            command = self._cleanup_commands.pop()
            with contextlib.suppress(InfrastructureError):
                await self.run(command, timeout_s=SIGNAL_TIMEOUT_S)
            self._reaper.cancel_cleanup(command)


def _communicate(
    process: subprocess.Popen[bytes], input: bytes, timeout_s: float, abort: threading.Event
) -> tuple[bytes, bytes]:
    """Return the output of a command.

    Killing the command would not end the wait, because a daemon may hold its pipes open.

    Raises:
        subprocess.TimeoutExpired: After `timeout_s` seconds, or when `abort` is set. It has the
            output so far.
    """
    if input:  # `communicate` cannot resume writing after a timeout.
        threading.Thread(target=_write_input, args=(process.stdin, input), daemon=True).start()
        process.stdin = None
    deadline = time.monotonic() + timeout_s
    while True:
        is_last_poll = abort.is_set()
        try:
            return process.communicate(timeout=ABORT_POLL_INTERVAL_S)
        except subprocess.TimeoutExpired:
            if is_last_poll or time.monotonic() >= deadline:
                raise


def _write_input(pipe: IO[bytes], data: bytes) -> None:
    with contextlib.suppress(BrokenPipeError), pipe:
        pipe.write(data)


def _signal_group(pid: int, signum: int) -> None:
    # macOS reports EPERM for a group in which all processes have exited, but are not yet reaped.
    with contextlib.suppress(ProcessLookupError, PermissionError):
        os.killpg(pid, signum)


class LocalHosts:
    """A host group in which all nodes share this machine's loopback address."""

    kind = "local"
    shares_kernel = False

    def __init__(self, names: Sequence[NodeId], directory: Path, reaper: RunReaper) -> None:
        self.token = reaper.token
        self.controller_host: Host = LocalHost(directory, reaper)
        self.by_node: Mapping[NodeId, Host] = dict.fromkeys(names, self.controller_host)

    async def open(self) -> None:
        """Do nothing, because the local machine needs no setup."""

    async def close(self) -> None:
        """Kill all processes that the run started on this machine, and run the cleanup commands."""
        await self.controller_host.close()


class LocalProcess:
    """A local process and the controller's end of its control pipe.

    Its descendants are identified by the `mark` that they inherit; see process_tree.py.
    """

    def __init__(self, process: subprocess.Popen[bytes], mark: str, reaper: RunReaper) -> None:
        self._process = process
        self._reaper = reaper
        self._channel: control_channel.ControlChannel | None = None
        self._exit_watcher: int | asyncio.Task[None] = -1
        self._is_tree_killed = False
        self.pid = process.pid
        self.root: process_tree.TreeRoot = (process.pid, mark)
        self.exited = asyncio.Event()
        reaper.watch(self.root)

    async def connect(self, pipe: ControlPipe | None, parent_end: socket.socket | None) -> None:
        """Start watching for the process's exit, and connect its control pipe if it has one."""
        loop = asyncio.get_running_loop()
        if hasattr(os, "pidfd_open"):
            self._exit_watcher = os.pidfd_open(self.pid)
            loop.add_reader(self._exit_watcher, self._on_exit)
        else:
            self._exit_watcher = loop.create_task(self._poll_for_exit())
        if pipe is not None and parent_end is not None:
            channel = control_channel.ControlChannel(
                pipe.message_type, pipe.on_message, self.exited.set
            )
            self._channel = channel
            await loop.create_unix_connection(lambda: channel, sock=parent_end)

    @property
    def channel(self) -> control_channel.ControlChannel:
        """The controller's end of the process's control pipe."""
        assert self._channel is not None, "the process has no control pipe"
        return self._channel

    def signal(self, signum: int) -> None:
        """Send a signal to the process group, unless the process has been reaped."""
        if self._process.returncode is None:
            _signal_group(self.pid, signum)

    def may_be_child(self, handle: int) -> bool:
        """Return whether the connection from the port `handle` may belong to a descendant."""
        return process_tree.may_belong_to_child(self.pid, handle)

    async def kill_sender(self, handle: int) -> bool:
        """Kill the process that has connected from the port `handle`. Return whether it exists."""
        return process_tree.kill_connection_owner(self.root, handle) is not None

    @property
    def is_reaped(self) -> bool:
        """Whether the process has been reaped."""
        return self._process.returncode is not None

    async def set_state(self, state: str) -> None:
        """Pause (STOPPED), resume (RUNNING) or kill (KILLED) the process and its descendants."""
        transition = {
            STOPPED: process_tree.stop_trees,
            RUNNING: process_tree.resume_trees,
            KILLED: self._reaper.kill,
        }[state]
        await asyncio.to_thread(transition, [self.root])
        self._is_tree_killed = state == KILLED

    async def freeze(self) -> None:
        self.signal(signal.SIGSTOP)  # This reaches most programs at once. The search takes longer.
        if not self.is_reaped:
            process_tree.freeze_process(self.pid)
        await asyncio.to_thread(process_tree.freeze_trees, [self.root])

    async def dump_stacks(self, log_path: str) -> None:
        await asyncio.to_thread(stack_dump.dump_stacks, self.pid, log_path)

    async def reap(self) -> int:
        """Kill what remains of the process and its descendants, and return its exit code."""
        if not self._is_tree_killed and not self.is_reaped:
            # Block the event loop, so that no other task restarts the node in the meantime.
            self._reaper.kill([self.root])
        return self.release()

    def release(self) -> int:
        """Reap an already killed process, close its control pipe, and return its exit code."""
        self._is_tree_killed = True
        exit_code = self._process.wait(SIGNAL_TIMEOUT_S)
        self._reaper.unwatch(self.pid)
        self._on_exit()
        if self._channel is not None:
            self._channel.close()
        return exit_code

    async def peak_memory_mb(self) -> float:
        return read_peak_memory_mb(self.pid)

    def _on_exit(self) -> None:
        """Set the `exited` event, and stop watching for the process's exit."""
        self.exited.set()
        watcher = self._exit_watcher
        self._exit_watcher = -1
        if isinstance(watcher, asyncio.Task):
            watcher.cancel()
        elif watcher >= 0:
            asyncio.get_running_loop().remove_reader(watcher)
            os.close(watcher)

    async def _poll_for_exit(self) -> None:
        """Poll until the process has exited, then set `exited`. For systems without pidfds."""
        while not libc.has_child_exited(self.pid):  # noqa: ASYNC110 there is no event
            await asyncio.sleep(EXIT_POLL_INTERVAL_S)
        self.exited.set()


def read_peak_memory_mb(pid: int) -> float:
    """Return a process's peak resident memory in MB (10^6 bytes), or 0 if unknown."""
    with contextlib.suppress(OSError, StopIteration):
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
        line = next(line for line in lines if line.startswith("VmHWM:"))
        return int(line.split()[1]) * 1024 / 1e6
    return 0.0


class ReaperProcess:
    """A handle to the reaper, which kills a run's processes if the controller dies.

    See reaper.py. If the reaper itself is killed, it is restarted and receives the same
    instructions.

    Attributes:
        mark: When the reaper is closed or the controller dies, every process that has this mark is
            killed with its descendants; see process_tree.py.
    """

    def __init__(self, *, removes_shared_memory: bool = False) -> None:
        """Start the reaper, a helper process that cleans up if the controller dies.

        A background thread restarts the reaper whenever the reaper exits.

        With `removes_shared_memory`, the cleanup includes leaked shared memory segments. Segments
        that exist before this call are left alone.
        """
        self._flags = ["--shared-memory"] if removes_shared_memory else []
        self._reaper_environment = child_environment(variables=make_import_variables())
        self._sent_lines: list[bytes] = []
        self._lock = threading.Lock()  # Guards the pipe while the reaper is replaced.
        self._closed = False
        self._spawn()
        self._supervisor = threading.Thread(target=self._supervise, daemon=True)
        self._supervisor.start()
        self.mark = self.create_mark()
        if removes_shared_memory:
            for segment in shared_memory.list_segments():
                self._send(b"=%s\n" % segment.encode())

    def _spawn(self) -> None:
        """Start the helper process that cleans up if the controller dies, with a pipe to it."""
        read_fd, write_fd = os.pipe()
        try:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-S", str(_REAPER_SCRIPT),
                 str(os.getpid()), str(os.getsid(0)), *self._flags],
                stdin=read_fd,
                stdout=subprocess.DEVNULL,
                start_new_session=True,
                env=self._reaper_environment,
            )  # fmt: skip
        except OSError:
            os.close(write_fd)
            raise
        finally:
            os.close(read_fd)
        self._pipe = write_fd

    def _supervise(self) -> None:
        """Restart the cleanup process whenever it exits, until `close` is called."""
        while True:
            self._process.wait()
            with self._lock:
                if self._closed:
                    return
                with contextlib.suppress(OSError):  # Out of resources; retry after the delay.
                    old_pipe = self._pipe
                    self._spawn()
                    os.close(old_pipe)
                    for line in self._sent_lines:
                        os.write(self._pipe, line)
            time.sleep(REAPER_RESTART_DELAY_S)

    def create_mark(self) -> str:
        """Return a new unique string, and have its bearers killed if the controller dies.

        Call this before starting a process that inherits the string, because the controller may die
        before it learns the pid; see process_tree.py.
        """
        mark = uuid.uuid4().hex
        self._send(b"?%s\n" % mark.encode())
        return mark

    @contextlib.contextmanager
    def watch_until_exec(self, prepare: Callable[[], None] | None) -> Iterator[Callable[[], None]]:
        """Have the one child started within the context killed if the controller dies meanwhile.

        This is for a child that has the run's unique marker only in its environment, where the
        marker is not visible before exec. The child also gets the marker's limit.

        Args:
            prepare: A function that the child calls before exec, or None.

        Yields:
            The `preexec_fn` to give to Popen.
        """

        def announce() -> None:
            signal.signal(signal.SIGPIPE, signal.SIG_IGN)
            with contextlib.suppress(OSError):  # The reaper is being restarted.
                os.write(self._pipe, b"^%d\n" % os.getpid())
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # As Popen had set it.
            set_limit(0, self.mark)
            if prepare:
                prepare()

        self._send(b"^%d\n" % process_tree.NO_PID)
        try:
            yield announce
        finally:
            self._send(b"^\n")

    def watch(self, root: process_tree.TreeRoot) -> None:
        """Have a process and its descendants killed if the controller dies."""
        pid, mark = root
        self._send(b"+%d %s\n" % (pid, mark.encode()))

    def kill(self, roots: Sequence[process_tree.TreeRoot]) -> None:
        """Kill these process trees now, and remove their shared memory when the run ends.

        Raises:
            TimeoutError: If a process does not end.
        """
        for segment in process_tree.kill_trees(roots):
            self._send(b"*%s\n" % segment.encode())

    def unwatch(self, pid: int) -> None:
        """Cancel `watch` for a process that has exited, so that a reused pid is not killed."""
        self._send(b"-%d\n" % pid)

    def register_cleanup(self, command: Sequence[str]) -> None:
        """Register a command to run if the controller dies; see `Host.register_cleanup`."""
        self._send(b"!%s\n" % json.dumps(list(command)).encode())

    def cancel_cleanup(self, command: Sequence[str]) -> None:
        """Unregister a cleanup command that has already run or is no longer needed."""
        self._send(b"~%s\n" % json.dumps(list(command)).encode())

    def _send(self, line: bytes) -> None:
        """Send an instruction to the cleanup process, and keep it for replay after a restart."""
        with self._lock:
            self._sent_lines.append(line)
            if not self._closed:
                with contextlib.suppress(BrokenPipeError):  # Resent after the restart.
                    os.write(self._pipe, line)

    def close(self) -> None:
        """Make the cleanup process kill all watched processes now, and wait until it has exited."""
        with self._lock:
            self._closed = True
            os.close(self._pipe)
        self._supervisor.join(SIGNAL_TIMEOUT_S)
        if self._supervisor.is_alive():
            self._process.kill()
            self._supervisor.join()


class RunReaper(ReaperProcess):
    """The reaper of a live run, which also owns the run's scratch directory.

    Attributes:
        environment: The base environment of the run's processes on this machine.
    """

    def __init__(self) -> None:
        """Start the helper process that cleans up after a run, even if the harness dies.

        Also create the run's scratch directory, and set the environment variables for the child
        processes that this thread starts later. The variables give those processes a private home
        directory, and mark them as belonging to the run.
        """
        self._scratch = ScratchDirectory()
        token = os.environ.get(RUN_TOKEN_VARIABLE) or uuid.uuid4().hex
        variables = {**private_home_variables(str(self._scratch.path)), RUN_TOKEN_VARIABLE: token}
        set_run_variables(variables)
        super().__init__(removes_shared_memory=True)
        set_run_variables({**variables, process_tree.MARK_VARIABLE: self.mark})
        self.environment = child_environment(variables=_python_variables())

    def move_home(self, directory: Path) -> None:
        """Give the processes that start from now on another home and temporary directory."""
        home = private_home_variables(str(directory))
        marks = (RUN_TOKEN_VARIABLE, process_tree.MARK_VARIABLE)
        set_run_variables(home | {name: self.environment[name] for name in marks})
        self.environment |= home

    @property
    def token(self) -> str:
        """A run ID of up to four letters or digits, for naming resources on hosts."""
        alphanumeric = "".join(
            char
            for char in self.environment[RUN_TOKEN_VARIABLE].lower()
            if char.isascii() and char.isalnum()
        )
        return alphanumeric[:4] or "0000"

    def close(self) -> None:
        """Kill what the run's commands left running, and remove the scratch directory."""
        super().close()
        set_run_variables({})
        self._scratch.close()


def _python_variables() -> dict[str, str]:
    paths = [str(Path(entry).resolve()) if not entry else entry for entry in sys.path]
    return {
        "PYTHONPATH": os.pathsep.join(dict.fromkeys(paths)),
        "PYTHONUNBUFFERED": "1",
        "PYTHONFAULTHANDLER": "1",  # Print the stacks on a fatal signal.
    }
