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
from weaklink.harness.drivers.live.hosts.probe import PYTHON, module_in
from weaklink.harness.drivers.process_sim import seccomp

INSIDE = Path(__file__).with_name("guest")
VARIABLE = "WEAKLINK_WORLD"
MOST = 12  # templates that are kept
PATIENCE, ENDING = 60.0, 2.0  # seconds for one to answer, and to end
NUMBER = struct.Struct("i")
# The variables by which an interpreter is found and begins. A template sees no others.
BASIC = re.compile(r"(PYTHON|PYENV_|LD_|LC_|MALLOC_|OPENBLAS_).*|PATH|HOME|VIRTUAL_ENV|LANG|TZ")
OPTION = re.compile(r"-[bBOPsu]+|-[WX].+")  # of Python, which a template is started with, too


class Python(Struct, frozen=True):
    """A command that is an `interpreter` with its options, told `how` to run `what`: "-m", "-c", or
    "" for a file. `arguments` are what sys.argv is to be."""

    interpreter: tuple[str, ...]
    how: str
    what: str
    arguments: tuple[str, ...]


class Kind(Struct, frozen=True):
    """All that a template depends on. `others` are the names of the variables that it lacks."""

    interpreter: tuple[str, ...]
    imports: tuple[str, ...]
    environment: tuple[tuple[str, str], ...]
    others: tuple[str, ...]
    wall: Nanos
    folder: str


class Template:
    """The process, and the top-level `modules` that it has: None where it cannot be used."""

    def __init__(self, kind: Kind) -> None:
        self.forks = 0  # that are not waited for yet
        self.modules: set[str] | None = None
        self.has_compiled = False
        self._line, theirs = socket.socketpair()
        self._line.settimeout(PATIENCE)
        command = [*kind.interpreter, str(INSIDE / "weaklink_guest/fork_server.py")]
        with theirs, tempfile.TemporaryFile() as out:
            self._popen = seccomp.popen(
                command,
                stdin=theirs,
                stdout=out,
                stderr=out,
                env={**dict(kind.environment), VARIABLE: "template"},
                start_new_session=True,
            )
        with suppress(OSError):  # what is wrong with it shows when the program starts without it
            size = self._ask(_frame(kind.wall, kind.imports, kind.others))
            names, self.has_compiled = marshal.loads(self._exactly(size))
            self.modules = {name.partition(".")[0] for name in (*names, "sitecustomize")}

    def fork(self, *order: object) -> int:
        """The real number of a new process that has a session of its own. Raises OSError."""
        pid = self._ask(_frame(*order))
        self.forks += 1
        return pid

    def wait(self, pid: int) -> int:
        """The code with which a fork has ended."""
        self.forks -= 1
        try:
            return os.waitstatus_to_exitcode(self._ask(NUMBER.pack(-pid)))
        except OSError:  # somebody has killed the template
            return -signal.SIGKILL

    @property
    def is_lost(self) -> bool:
        """Whether it has ended since it was of use."""
        return self.modules is not None and self._popen.poll() is not None

    def close(self) -> None:
        """End it: by itself if it does so soon, for then its forks' time is counted as ours."""
        self._line.close()
        try:
            self._popen.wait(ENDING)
        except subprocess.TimeoutExpired:
            os.killpg(self._popen.pid, signal.SIGKILL)
            self._popen.wait()

    def _ask(self, question: bytes) -> int:
        try:
            self._line.sendall(question)
            return int(NUMBER.unpack(self._exactly(NUMBER.size))[0])
        except BaseException:  # also Ctrl-C: the answer would be taken for that of the next
            self.close()
            raise

    def _exactly(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            if not (part := self._line.recv(size - len(data))):
                raise ConnectionResetError(0, "its template has ended")
            data += part
        return data


def _frame(*what: Any) -> bytes:
    data = marshal.dumps(what, 2)  # in later versions the bytes tell who else holds a value
    return NUMBER.pack(len(data)) + data


class Fork:
    """A process that came from a template: as much of subprocess.Popen as the world needs."""

    def __init__(self, template: Template, pid: int) -> None:
        self._template, self.pid = template, pid
        self._code: int | None = None

    def poll(self) -> int | None:
        """Its code, once it was waited for. Until then nobody else has its number."""
        return self._code

    def wait(self) -> int:
        """Its code."""
        if self._code is None:
            with _lock:
                self._code = self._template.wait(self.pid)
        return self._code


_templates: dict[Kind, Template] = {}  # the one that was used last is last
_lock = threading.Lock()
os.register_at_fork(after_in_child=_templates.clear)


@atexit.register
def close() -> None:
    """End all templates."""
    while _templates:
        _templates.popitem()[1].close()


def fork(
    command: Sequence[str], environment: Mapping[str, str], cwd: str, log: str, wall: Nanos
) -> Fork | None:
    """Start a program from its template, which is made if there is none; `wall` is what clocks show
    when its world begins. It needs the library below Python. None for a program that has to be
    started in the ordinary way, as by a shell. Raises OSError."""
    folder = os.path.abspath(cwd)
    python = _python(command, environment.get("PATH", os.defpath), folder)
    if python is None or not os.path.isdir(folder):
        return None
    named = environment["PYTHONPATH"].split(os.pathsep)
    shared = [it for it in named if os.path.isabs(it)]
    script = os.path.realpath(os.path.join(folder, python.what))
    late = [os.path.join(folder, it) for it in named if it not in shared]  # each fork has its own
    if "-P" not in python.interpreter:
        late.insert(0, folder if python.how else os.path.dirname(script))
    basic = {name: it for name, it in environment.items() if BASIC.fullmatch(name)}
    kind = Kind(
        python.interpreter,
        _imports(python, script, [*late, *(it for it in shared if "-packages" not in it)]),
        tuple(sorted({**basic, "PYTHONPATH": os.pathsep.join(shared)}.items())),
        tuple(sorted({*environment.keys() - basic.keys(), "HOME"})),
        wall,
        os.getcwd(),  # by which pyenv chooses
    )
    order = python.how, python.what, python.arguments, {**environment}, folder, os.path.abspath(log)
    with _lock:
        template = _template(kind)
        if template.modules is None or template.modules & _names_in(late):
            return None
        try:
            return Fork(template, template.fork(*order))
        except ConnectionError:  # somebody has just killed it
            template = _template(kind)
            return Fork(template, template.fork(*order))


def _template(kind: Kind) -> Template:
    template = _templates.pop(kind, None)
    if template is not None and template.is_lost:
        template.close()
        template = None
    if template is None and (template := Template(kind)).has_compiled:
        template.close()  # its memory is not as that of all later ones, and sets have their order
        template = Template(kind)
    for old in [kind for kind, it in _templates.items() if not it.forks][: 1 - MOST]:
        _templates.pop(old).close()
    _templates[kind] = template
    return template


def _python(command: Sequence[str], path: str, folder: str) -> Python | None:
    """The command, if it is Python, or a script that names Python in its first line."""
    program = os.path.join(folder, command[0]) if "/" in command[0] else command[0]
    program, words = shutil.which(program, path=path) or "", list(command[1:])
    if not program:
        return None
    if not PYTHON.fullmatch(os.path.basename(program)):
        with open(program, "rb") as script:
            first = script.readline(200).decode(errors="replace")
        named = first.removeprefix("#!").removeprefix("/usr/bin/env ").split()
        if not (first.startswith("#!") and named and PYTHON.fullmatch(os.path.basename(named[0]))):
            return None
        return _python([*named, program, *words], path, folder)
    interpreter = [program]
    while words and OPTION.fullmatch(words[0]):
        interpreter.append(words.pop(0))
    if len(words) > 1 and words[0] in ("-m", "-c"):
        return Python(tuple(interpreter), words[0], words[1], (words[0], *words[2:]))
    if words and os.path.isfile(os.path.join(folder, words[0])):
        if not words[0].endswith((".zip", ".pyz", ".pyc")):
            return Python(tuple(interpreter), "", words[0], tuple(words))
    return None


def _names_in(folders: Sequence[str]) -> set[str]:
    """The modules in these folders, which come before those that are installed."""
    return {
        path.stem
        for folder in folders
        if os.path.isdir(folder)
        for path in Path(folder).iterdir()
        if path.suffix == ".py" or os.path.exists(path / "__init__.py")
    }


# What a program imports before it does anything else, by which it could change what imports do.


def _imports(python: Python, script: str, folders: Sequence[str]) -> tuple[str, ...]:
    """The statements, without the program's own modules in `folders`, but with what these begin
    with. A module that an argument names counts, too: `uvicorn app:app`."""
    seen: set[Path] = set()
    if python.how == "-m":
        own = _own(python.what, folders)
        first = [*_of_files(own, folders, seen)] if own else [f"before_main({python.what!r})"]
    elif python.how == "-c":
        first = [*_of_source(python.what.encode(), folders, seen)]
    else:
        first = [*_of_files([Path(script)], folders, seen)]
    for name in filter(None, map(module_in, python.arguments[1:])):
        first += _of_files(_own(name, folders), folders, seen)
    return tuple(dict.fromkeys(first))


def _own(name: str, folders: Sequence[str]) -> list[Path]:
    """The files that are run to import a module, if it is one of the program's own."""
    parts = name.split(".")
    for folder in folders if parts[0] != "weaklink" else ():
        places = [Path(folder, *parts[: depth + 1]) for depth in range(len(parts))]
        files = [it for at in places for it in (at / "__init__.py", Path(f"{at}.py"))]
        if found := [*filter(os.path.isfile, files)]:
            return found
    return []


def _of_files(
    files: Sequence[Path], folders: Sequence[str], seen: set[Path]
) -> Generator[str, None, bool]:
    """Returns whether they do nothing else."""
    for file in files:
        if file not in seen:
            seen.add(file)
            with suppress(OSError):
                if (yield from _of_source(file.read_bytes(), folders, seen)):
                    continue
            return False
    return True


def _of_source(
    source: bytes, folders: Sequence[str], seen: set[Path]
) -> Generator[str, None, bool]:
    """Returns whether it does nothing else."""
    imports, is_all = _leading(source)
    for name, statement in imports:
        own = _own(name, folders)
        if not own:
            yield statement
        elif not (yield from _of_files(own, folders, seen)):
            return False
    return is_all


@functools.lru_cache(64)
def _leading(source: bytes) -> tuple[list[tuple[str, str]], bool]:
    """The imports that a file begins with, each with its module, and whether that is all.

    >>> _leading(b"'Doc.'; import a, b.c as d; from e import f; f(); import g")
    ([('a', 'import a'), ('b.c', 'import b.c'), ('e', 'from e import f')], False)
    """
    found: list[tuple[str, str]] = []
    try:
        body = ast.parse(source).body
    except (SyntaxError, ValueError):
        return found, False
    for node in body:
        if isinstance(node, ast.Import):
            found += [(it.name, f"import {it.name}") for it in node.names]
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            found.append((node.module, ast.unparse(node)))
        elif not (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)):
            return found, False
    return found, True
