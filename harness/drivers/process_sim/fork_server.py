"""Templates: a process that has imported what a program begins with is forked for each of its
starts, so that a run costs its work and not its imports (guest/weaklink_guest/fork_server.py).

They outlive a run. What one holds depends on the program alone, never on earlier runs: so a seed
gives the same run as the first of a campaign and as its last."""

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

from weaklink.harness.base.durations import Nanos
from weaklink.harness.drivers.live.hosts.capability_probe import (
    PYTHON_NAME_PATTERN,
    parse_module_name,
)
from weaklink.harness.drivers.process_sim import seccomp

GUEST_DIR = Path(__file__).with_name("guest")
SIMULATOR_ENV_VAR = "WEAKLINK_WORLD"
MAX_FORK_SERVERS = 12  # templates that are kept
RESPONSE_TIMEOUT_S, EXIT_TIMEOUT_S = 60.0, 2.0  # seconds for one to answer, and to end
INT32 = struct.Struct("i")
# The variables by which an interpreter is found and begins. A template sees no others.
INTERPRETER_ENV_VARS = re.compile(
    r"(PYTHON|PYENV_|LD_|LC_|MALLOC_|OPENBLAS_).*|PATH|HOME|VIRTUAL_ENV|LANG|TZ"
)
# of Python, which a template is started with, too
INTERPRETER_OPTION = re.compile(r"-[bBOPsu]+|-[WX].+")


class PythonCommand(Struct, frozen=True):
    """A command that is an `interpreter` with its options, told `mode` to run `target`: "-m", "-c", or
    "" for a file. `argv` are what sys.argv is to be."""

    interpreter: tuple[str, ...]
    mode: str
    target: str
    argv: tuple[str, ...]


class ForkServerKey(Struct, frozen=True):
    """All that a template depends on. `withheld_variables` are the names of the variables that it lacks."""

    interpreter: tuple[str, ...]
    imports: tuple[str, ...]
    environment: tuple[tuple[str, str], ...]
    withheld_variables: tuple[str, ...]
    start_time: Nanos
    cwd: str


class ForkServer:
    """The process, and the top-level `modules` that it has: None where it cannot be used."""

    def __init__(self, key: ForkServerKey) -> None:
        self.unreaped_forks = 0  # that are not waited for yet
        self.modules: set[str] | None = None
        self.has_compiled = False
        self._socket, child_socket = socket.socketpair()
        self._socket.settimeout(RESPONSE_TIMEOUT_S)
        command = [*key.interpreter, str(GUEST_DIR / "weaklink_guest/fork_server.py")]
        with child_socket, tempfile.TemporaryFile() as output:
            self._popen = seccomp.popen(
                command,
                stdin=child_socket,
                stdout=output,
                stderr=output,
                env={**dict(key.environment), SIMULATOR_ENV_VAR: "template"},
                start_new_session=True,
            )
        with suppress(OSError):  # what is wrong with it shows when the program starts without it
            size = self._request(_encode_frame(key.start_time, key.imports, key.withheld_variables))
            names, self.has_compiled = marshal.loads(self._recv_exactly(size))
            self.modules = {name.partition(".")[0] for name in (*names, "sitecustomize")}

    def fork(self, *launch_args: object) -> int:
        """The real number of a new process that has a session of its own. Raises OSError."""
        pid = self._request(_encode_frame(*launch_args))
        self.unreaped_forks += 1
        return pid

    def wait(self, pid: int) -> int:
        """The code with which a fork has ended."""
        self.unreaped_forks -= 1
        try:
            return os.waitstatus_to_exitcode(self._request(INT32.pack(-pid)))
        except OSError:  # somebody has killed the template
            return -signal.SIGKILL

    @property
    def has_died(self) -> bool:
        """Whether it has ended since it was of use."""
        return self.modules is not None and self._popen.poll() is not None

    def close(self) -> None:
        """End it: by itself if it does so soon, for then its forks' time is counted as ours."""
        self._socket.close()
        try:
            self._popen.wait(EXIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            os.killpg(self._popen.pid, signal.SIGKILL)
            self._popen.wait()

    def _request(self, request: bytes) -> int:
        try:
            self._socket.sendall(request)
            return int(INT32.unpack(self._recv_exactly(INT32.size))[0])
        except BaseException:  # also Ctrl-C: the answer would be taken for that of the next
            self.close()
            raise

    def _recv_exactly(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            if not (chunk := self._socket.recv(size - len(data))):
                raise ConnectionResetError(0, "its template has ended")
            data += chunk
        return data


def _encode_frame(*values: Any) -> bytes:
    data = marshal.dumps(values, 2)  # in later versions the bytes tell who else holds a value
    return INT32.pack(len(data)) + data


class ForkedProcess:
    """A process that came from a template: as much of subprocess.Popen as the world needs."""

    def __init__(self, server: ForkServer, pid: int) -> None:
        self._server, self.pid = server, pid
        self._returncode: int | None = None

    def poll(self) -> int | None:
        """Its code, once it was waited for. Until then nobody else has its number."""
        return self._returncode

    def wait(self) -> int:
        """Its code."""
        if self._returncode is None:
            with _lock:
                self._returncode = self._server.wait(self.pid)
        return self._returncode


_servers: dict[ForkServerKey, ForkServer] = {}  # the one that was used last is last
_lock = threading.Lock()
os.register_at_fork(after_in_child=_servers.clear)


@atexit.register
def close_all() -> None:
    """End all templates."""
    while _servers:
        _servers.popitem()[1].close()


def fork_program(
    command: Sequence[str], environment: Mapping[str, str], cwd: str, log: str, start_time: Nanos
) -> ForkedProcess | None:
    """Start a program from its template, which is made if there is none; `start_time` is what clocks show
    when its world begins. It needs the library below Python. None for a program that has to be
    started in the ordinary way, as by a shell. Raises OSError."""
    work_dir = os.path.abspath(cwd)
    python = _parse_python_command(command, environment.get("PATH", os.defpath), work_dir)
    if python is None or not os.path.isdir(work_dir):
        return None
    python_path = environment["PYTHONPATH"].split(os.pathsep)
    shared_path = [item for item in python_path if os.path.isabs(item)]
    script = os.path.realpath(os.path.join(work_dir, python.target))
    # each fork has its own
    private_path = [os.path.join(work_dir, item) for item in python_path if item not in shared_path]
    if "-P" not in python.interpreter:
        private_path.insert(0, work_dir if python.mode else os.path.dirname(script))
    interpreter_env = {
        name: item for name, item in environment.items() if INTERPRETER_ENV_VARS.fullmatch(name)
    }
    key = ForkServerKey(
        python.interpreter,
        _preloadable_imports(
            python,
            script,
            [*private_path, *(item for item in shared_path if "-packages" not in item)],
        ),
        tuple(sorted({**interpreter_env, "PYTHONPATH": os.pathsep.join(shared_path)}.items())),
        tuple(sorted({*environment.keys() - interpreter_env.keys(), "HOME"})),
        start_time,
        os.getcwd(),  # by which pyenv chooses
    )
    launch_args = (
        python.mode,
        python.target,
        python.argv,
        {**environment},
        work_dir,
        os.path.abspath(log),
    )
    with _lock:
        server = _get_server(key)
        if server.modules is None or server.modules & _module_names_in(private_path):
            return None
        try:
            return ForkedProcess(server, server.fork(*launch_args))
        except ConnectionError:  # somebody has just killed it
            server = _get_server(key)
            return ForkedProcess(server, server.fork(*launch_args))


def _get_server(key: ForkServerKey) -> ForkServer:
    server = _servers.pop(key, None)
    if server is not None and server.has_died:
        server.close()
        server = None
    if server is None and (server := ForkServer(key)).has_compiled:
        server.close()  # its memory is not as that of all later ones, and sets have their order
        server = ForkServer(key)
    for evicted in [key for key, other in _servers.items() if not other.unreaped_forks][
        : 1 - MAX_FORK_SERVERS
    ]:
        _servers.pop(evicted).close()
    _servers[key] = server
    return server


def _parse_python_command(command: Sequence[str], path: str, cwd: str) -> PythonCommand | None:
    """The command, if it is Python, or a script that names Python in its first line."""
    program = os.path.join(cwd, command[0]) if "/" in command[0] else command[0]
    program, args = shutil.which(program, path=path) or "", list(command[1:])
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
        return PythonCommand(tuple(interpreter), args[0], args[1], (args[0], *args[2:]))
    if args and os.path.isfile(os.path.join(cwd, args[0])):
        if not args[0].endswith((".zip", ".pyz", ".pyc")):
            return PythonCommand(tuple(interpreter), "", args[0], tuple(args))
    return None


def _module_names_in(directories: Sequence[str]) -> set[str]:
    """The modules in these folders, which come before those that are installed."""
    return {
        path.stem
        for directory in directories
        if os.path.isdir(directory)
        for path in Path(directory).iterdir()
        if path.suffix == ".py" or os.path.exists(path / "__init__.py")
    }


# What a program imports before it does anything else, by which it could change what imports do.


def _preloadable_imports(
    python: PythonCommand, script: str, search_path: Sequence[str]
) -> tuple[str, ...]:
    """The statements, without the program's own modules in `search_path`, but with what these begin
    with. A module that an argument names counts, too: `uvicorn app:app`."""
    seen: set[Path] = set()
    if python.mode == "-m":
        local_files = _find_local_module_files(python.target, search_path)
        statements = (
            [*_imports_in_files(local_files, search_path, seen)]
            if local_files
            else [f"before_main({python.target!r})"]
        )
    elif python.mode == "-c":
        statements = [*_imports_in_source(python.target.encode(), search_path, seen)]
    else:
        statements = [*_imports_in_files([Path(script)], search_path, seen)]
    for name in filter(None, map(parse_module_name, python.argv[1:])):
        statements += _imports_in_files(
            _find_local_module_files(name, search_path), search_path, seen
        )
    return tuple(dict.fromkeys(statements))


def _find_local_module_files(name: str, search_path: Sequence[str]) -> list[Path]:
    """The files that are run to import a module, if it is one of the program's own."""
    parts = name.split(".")
    for directory in search_path if parts[0] != "weaklink" else ():
        prefixes = [Path(directory, *parts[: depth + 1]) for depth in range(len(parts))]
        files = [
            file for prefix in prefixes for file in (prefix / "__init__.py", Path(f"{prefix}.py"))
        ]
        if existing := [*filter(os.path.isfile, files)]:
            return existing
    return []


def _imports_in_files(
    files: Sequence[Path], search_path: Sequence[str], seen: set[Path]
) -> Generator[str, None, bool]:
    """Returns whether they do nothing else."""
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
    """Returns whether it does nothing else."""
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
    """The imports that a file begins with, each with its module, and whether that is all.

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
