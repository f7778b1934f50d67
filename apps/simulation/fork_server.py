"""Start Python programs quickly by forking them from a server that has preloaded their imports.

The server's side is in guest/weaklink_guest/fork_server.py.

Fork servers outlive a run. Their state depends only on the program and never on earlier runs, so a
seed gives the same run at any position in a campaign.
"""

from __future__ import annotations

import ast
import atexit
import functools
import marshal
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
import threading
from collections.abc import Generator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from msgspec import Struct

from weaklink.apps.simulation import seccomp
from weaklink.apps.simulation.cpu_affinity import set_affinity
from weaklink.apps.simulation.fs_isolation import FileSystemView
from weaklink.apps.simulation.overlay_main import STABLE_ROOT
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.project_imports import PROJECT_PATH_VARIABLE
from weaklink.harness.drivers.live.platforms.capability_probe import (
    PYTHON_NAME_PATTERN,
    parse_module_name,
)

GUEST_DIR = Path(__file__).with_name("guest")
SIMULATOR_ENV_VAR = "WEAKLINK_SIMULATOR"
MAX_FORK_SERVERS = 12
RESPONSE_TIMEOUT_S = 60.0
EXIT_TIMEOUT_S = 2.0
INT32 = struct.Struct("i")
# The environment variables that affect how an interpreter is found and initialized. A fork server
# receives no others.
INTERPRETER_ENV_VARS = re.compile(
    r"(PYTHON|PYENV_|LD_|LC_|MALLOC_|OPENBLAS_).*|PATH|HOME|VIRTUAL_ENV|LANG|TZ"
    f"|{PROJECT_PATH_VARIABLE}"
)
# The Python options that are passed on to a fork server.
INTERPRETER_OPTION = re.compile(r"-[bBOPsu]+|-[WX].+")


class PythonCommand(Struct, frozen=True):
    """A parsed command line that runs Python.

    Attributes:
        interpreter: The executable and its options.
        mode: "-m", "-c", or "" for a script.
        target: The module name, source code or script path.
        argv: The value of `sys.argv`.
    """

    interpreter: tuple[str, ...]
    mode: str
    target: str
    argv: tuple[str, ...]


class ForkServerKey(Struct, frozen=True):
    """Everything that the state of a fork server depends on.

    `withheld_variables` names the environment variables that the program has and the server lacks.
    `reports_syncs` is that of `seccomp.popen`.
    """

    interpreter: tuple[str, ...]
    imports: tuple[str, ...]
    environment: tuple[tuple[str, str], ...]
    withheld_variables: tuple[str, ...]
    start_time: Nanos
    cwd: str
    reports_syncs: bool


class ForkServer:
    """A handle to a fork server process.

    Attributes:
        modules: The top-level modules that it has loaded, or None if it failed to start.
        has_compiled: Whether it had to compile a module to bytecode.
        sync_listener: The listener for the syncs of all its children, if they report them.
    """

    def __init__(self, key: ForkServerKey) -> None:
        """Start the fork server, and block until it has loaded its modules or failed."""
        self.unreaped_forks = 0
        self.modules: set[str] | None = None
        self.has_compiled = False
        self._socket, child_socket = socket.socketpair()
        self._socket.settimeout(RESPONSE_TIMEOUT_S)
        command = [*key.interpreter, str(GUEST_DIR / "weaklink_guest/fork_server.py")]
        with child_socket, tempfile.TemporaryFile() as output:
            self._popen, self.sync_listener = seccomp.popen(
                command,
                reports_syncs=key.reports_syncs,
                stdin=child_socket,
                stdout=output,
                stderr=output,
                env={**dict(key.environment), SIMULATOR_ENV_VAR: "template"},
                start_new_session=True,
            )
        with suppress(OSError):  # The error shows when the program starts without a fork server.
            size = self._request(_encode_frame(key.start_time, key.imports, key.withheld_variables))
            names, self.has_compiled = marshal.loads(self._recv_exactly(size))
            self.modules = {name.partition(".")[0] for name in (*names, "sitecustomize")}

    def fork(self, *launch_args: object) -> int:
        """Have the server fork and start a program, and return the child's operating system PID.

        `launch_args` are the mode, target and argv of a `PythonCommand`, then the environment,
        working directory and log path.

        Raises:
            OSError: If the server has died or does not respond.
        """
        pid = self._request(_encode_frame(*launch_args))
        self.unreaped_forks += 1
        set_affinity(pid, os.sched_getaffinity(0))  # The server has that of an earlier run.
        return pid

    def wait(self, pid: int) -> int:
        """Wait for a forked process, and return its exit code."""
        self.unreaped_forks -= 1
        try:
            return os.waitstatus_to_exitcode(self._request(INT32.pack(-pid)))
        except OSError:  # The fork server was killed.
            return -signal.SIGKILL

    @property
    def has_died(self) -> bool:
        """Whether the server started successfully and has since exited."""
        return self.modules is not None and self._popen.poll() is not None

    def close(self) -> None:
        """Stop the server, and kill it if it does not exit promptly.

        After a clean exit, the CPU time of its children is accounted to this process.
        """
        self._socket.close()
        if self.sync_listener is not None:
            os.close(self.sync_listener)
            self.sync_listener = None
        try:
            self._popen.wait(EXIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            os.killpg(self._popen.pid, signal.SIGKILL)
            self._popen.wait()

    def _request(self, request: bytes) -> int:
        """Send an encoded request to the fork server, and return its integer response."""
        try:
            self._socket.sendall(request)
            return int(INT32.unpack(self._recv_exactly(INT32.size))[0])
        except BaseException:  # Includes Ctrl-C: the next request would read this response.
            self.close()
            raise

    def _recv_exactly(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            if not (chunk := self._socket.recv(size - len(data))):
                raise ConnectionResetError(0, "the fork server exited")
            data += chunk
        return data


def _encode_frame(*values: Any) -> bytes:
    """Serialize `values` with marshal, prefixed with their length, for the fork server."""
    data = marshal.dumps(values, 2)  # In later versions, the bytes depend on reference counts.
    return INT32.pack(len(data)) + data


class ForkedProcess:
    """A child of a fork server, with the subset of `subprocess.Popen` that the simulator uses."""

    def __init__(self, server: ForkServer, pid: int) -> None:
        self._server = server
        self.pid = pid
        self._returncode: int | None = None

    def copy_sync_listener(self) -> int | None:
        """Return a new descriptor of the server's `sync_listener`, if it has one."""
        listener = self._server.sync_listener
        return None if listener is None else os.dup(listener)

    def poll(self) -> int | None:
        """Return the exit code if `wait` has been called, and otherwise None.

        The process is not reaped here, so its PID cannot be reused before `wait`.
        """
        return self._returncode

    def wait(self) -> int:
        """Wait for the process, and return its exit code."""
        if self._returncode is None:
            with _lock:
                self._returncode = self._server.wait(self.pid)
        return self._returncode


_servers: dict[ForkServerKey, ForkServer] = {}  # Least recently used first.
_lock = threading.Lock()
os.register_at_fork(after_in_child=_servers.clear)


@atexit.register
def close_all() -> None:
    """Stop all fork servers."""
    while _servers:
        _servers.popitem()[1].close()


def fork_program(
    command: Sequence[str],
    environment: Mapping[str, str],
    cwd: str,
    log: str,
    start_time: Nanos,
    view: FileSystemView,
    reports_syncs: bool,
) -> ForkedProcess | None:
    """Start a Python program by forking it from a server that has preloaded its imports.

    The server is created if necessary. `environment` must preload the libc shim. `start_time` is
    the wall-clock time at the start of the simulation. The program runs in `view`, but the server
    is outside it.

    Returns:
        The process, or None if the program must be started normally, such as a shell script.

    Raises:
        OSError: If the fork server fails.
    """
    work_dir = view.to_real_path(os.path.abspath(cwd))
    python = _parse_python_command(command, environment.get("PATH", os.defpath), work_dir)
    if python is None or not os.path.isdir(work_dir):
        return None

    python_path = environment["PYTHONPATH"].split(os.pathsep)
    shared_path = [entry for entry in python_path if os.path.isabs(entry)]
    script = os.path.realpath(os.path.join(work_dir, python.target))
    # Relative entries are resolved separately for each child.
    private_path = [
        os.path.join(work_dir, entry) for entry in python_path if entry not in shared_path
    ]
    if "-P" not in python.interpreter:
        private_path.insert(0, work_dir if python.mode else os.path.dirname(script))

    interpreter_env = {
        name: value for name, value in environment.items() if INTERPRETER_ENV_VARS.fullmatch(name)
    }
    if any(STABLE_ROOT in value for value in interpreter_env.values()):
        return None

    key = ForkServerKey(
        python.interpreter,
        _preloadable_imports(
            python,
            script,
            [*private_path, *(entry for entry in shared_path if "-packages" not in entry)],
        ),
        tuple(sorted({**interpreter_env, "PYTHONPATH": os.pathsep.join(shared_path)}.items())),
        tuple(sorted({*environment.keys() - interpreter_env.keys(), "HOME"})),
        start_time,
        os.getcwd(),  # pyenv selects the interpreter by directory.
        reports_syncs,
    )
    launch_args = (
        python.mode,
        python.target,
        python.argv,
        {**environment},
        os.path.abspath(cwd),
        view.to_guest_path(os.path.abspath(log)),
    )

    with _lock:
        server = _get_server(key)
        if server.modules is None or server.modules & _module_names_in(private_path):
            return None
        try:
            return ForkedProcess(server, server.fork(*launch_args))
        except ConnectionError:  # The server was killed just now.
            server = _get_server(key)
            return ForkedProcess(server, server.fork(*launch_args))


def _get_server(key: ForkServerKey) -> ForkServer:
    """Return the cached fork server for `key`, or start one. Stop the oldest unused servers."""
    server = _servers.pop(key, None)
    if server is not None and server.has_died:
        server.close()
        server = None
    if server is None:
        server = ForkServer(key)
        if server.has_compiled:
            server.close()  # Compiling changes the memory layout, and thus the order of sets.
            server = ForkServer(key)

    unused = [other_key for other_key, other in _servers.items() if not other.unreaped_forks]
    keep_count = MAX_FORK_SERVERS - 1  # Leave room for `server`.
    for evicted in unused[:-keep_count]:
        _servers.pop(evicted).close()
    _servers[key] = server
    return server


def _parse_python_command(command: Sequence[str], path: str, cwd: str) -> PythonCommand | None:
    """Parse a command that runs Python, directly or through a shebang. Return None for others."""
    program = os.path.join(cwd, command[0]) if "/" in command[0] else command[0]
    program = shutil.which(program, path=path) or ""
    args = list(command[1:])
    if not program:
        return None

    if not PYTHON_NAME_PATTERN.fullmatch(os.path.basename(program)):
        with open(program, "rb") as script:
            first_line = script.readline(200).decode(errors="replace")
        shebang = first_line.removeprefix("#!").removeprefix("/usr/bin/env ").split()
        if not (
            first_line.startswith("#!")
            and shebang
            and PYTHON_NAME_PATTERN.fullmatch(os.path.basename(shebang[0]))
        ):
            return None
        return _parse_python_command([*shebang, program, *args], path, cwd)

    interpreter = [program]
    while args and INTERPRETER_OPTION.fullmatch(args[0]):
        interpreter.append(args.pop(0))
    if len(args) > 1 and args[0] in ("-m", "-c"):
        mode, target, *program_args = args
        return PythonCommand(tuple(interpreter), mode, target, (mode, *program_args))
    if args and os.path.isfile(os.path.join(cwd, args[0])):
        if not args[0].endswith((".zip", ".pyz", ".pyc")):
            return PythonCommand(tuple(interpreter), "", args[0], tuple(args))
    return None


def _module_names_in(directories: Sequence[str]) -> set[str]:
    """Return the names of the modules in `directories`, which would shadow installed ones."""
    return {
        path.stem
        for directory in directories
        if os.path.isdir(directory)
        for path in Path(directory).iterdir()
        if path.suffix == ".py" or os.path.exists(path / "__init__.py")
    }


# Only the imports at the very start of a program can be preloaded, because any other statement
# could change what later imports do.


def _preloadable_imports(
    python: PythonCommand, script: str, search_path: Sequence[str]
) -> tuple[str, ...]:
    """Return the import statements that a fork server can run before it forks a program.

    These are the imports at the top of the program's main code. The program's own modules, which
    are those in `search_path`, are not preloaded. The imports at the top of those modules are
    returned instead.

    A module that is named in an argument, as in `uvicorn app:app`, is scanned too.
    """
    seen: set[Path] = set()
    if python.mode == "-m":
        local_files = _find_local_module_files(python.target, search_path)
        statements = (
            list(_imports_in_files(local_files, search_path, seen))
            if local_files
            else [f"before_main({python.target!r})"]
        )
    elif python.mode == "-c":
        statements = list(_imports_in_source(python.target.encode(), search_path, seen))
    else:
        statements = list(_imports_in_files([Path(script)], search_path, seen))
    for name in filter(None, map(parse_module_name, python.argv[1:])):
        statements += _imports_in_files(
            _find_local_module_files(name, search_path), search_path, seen
        )
    return tuple(dict.fromkeys(statements))


def _find_local_module_files(name: str, search_path: Sequence[str]) -> list[Path]:
    """Return the files that importing `name` executes, or [] if it is not in `search_path`."""
    parts = name.split(".")
    if parts[0] == "weaklink":
        return []
    for directory in search_path:
        prefixes = [Path(directory, *parts[: depth + 1]) for depth in range(len(parts))]
        files = [
            file for prefix in prefixes for file in (prefix / "__init__.py", Path(f"{prefix}.py"))
        ]
        if existing := list(filter(os.path.isfile, files)):
            return existing
    return []


def _imports_in_files(
    files: Sequence[Path], search_path: Sequence[str], seen: set[Path]
) -> Generator[str, None, bool]:
    """Yield the import statements at the top of each Python file in `files`.

    Files in `seen` are skipped, and visited files are added to `seen`. An import of a module in
    `search_path` is replaced by that module's own imports, recursively.

    The generator stops at the first statement that is not an import. Its return value is True if
    the files contained only imports.
    """
    for file in files:
        if file not in seen:
            seen.add(file)
            with suppress(OSError):
                if (yield from _imports_in_source(file.read_bytes(), search_path, seen)):
                    continue
            return False
    return True


def _imports_in_source(
    source: bytes, search_path: Sequence[str], seen: set[Path]
) -> Generator[str, None, bool]:
    """Yield the import statements at the top of the Python code `source`."""
    imports, has_only_imports = _leading_imports(source)
    for name, statement in imports:
        local_files = _find_local_module_files(name, search_path)
        if not local_files:
            yield statement
        elif not (yield from _imports_in_files(local_files, search_path, seen)):
            return False
    return has_only_imports


@functools.lru_cache(64)
def _leading_imports(source: bytes) -> tuple[list[tuple[str, str]], bool]:
    """Parse the import statements at the top of a Python source file.

    Returns:
        The `(module, statement)` pairs, and whether the file consists only of imports.

    >>> _leading_imports(b"'Doc.'; import a, b.c as d; from e import f; f(); import g")
    ([('a', 'import a'), ('b.c', 'import b.c'), ('e', 'from e import f')], False)
    """
    imports: list[tuple[str, str]] = []
    try:
        body = ast.parse(source).body
    except (SyntaxError, ValueError):
        return imports, False
    for node in body:
        if isinstance(node, ast.Import):
            imports += [(alias.name, f"import {alias.name}") for alias in node.names]
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            imports.append((node.module, ast.unparse(node)))
        elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
            return imports, False
    return imports, True
