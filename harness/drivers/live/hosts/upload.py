"""Uploading to a remote host: a Python is found there, and what it lacks is sent: the project and
two compiled packages.

They go in archives. An archive's name is the hash of what is in it, and it is unpacked in a folder
of that name in ~/.cache/weaklink there (or under XDG_CACHE_HOME), so that it is sent once. The
packages are one (they are large, and the same for months), the project with the user's own modules
another (small, and new after every edit).
"""

from __future__ import annotations

import ast
import hashlib
import io
import json
import shlex
import sys
import sysconfig
import uuid
import zipfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import paramiko
from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError, shortened
from weaklink.harness.base.log import log_command
from weaklink.harness.drivers.live.hosts import bootstrap
from weaklink.harness.drivers.live.hosts.ssh_auth import LIMIT

PROJECT = "weaklink"
# rooms of it that no node or agent imports
UNUSED = ("checker", "workloads", "plans", "papers", "harness/report/templates")
PACKAGES = ("msgspec", "uvloop")  # compiled for one version of Python on one kind of machine
LEFT_OUT = (".pyc", ".pyi", ".pyx", ".pxd", ".pxi")  # files that none needs
INSTALLED = {"site-packages", "dist-packages"}  # where modules are that pip put there
OLDEST = (3, 11)  # Python there
SEND_LIMIT = 120.0  # seconds without progress in sending
_DATE = (1980, 1, 1, 0, 0, 0)


class Archive(Struct, frozen=True):
    """A zip file to unpack in a folder of its own; `name` holds the hash of its contents."""

    name: str
    files: tuple[tuple[str, Path], ...]  # where each stands in the archive, and where it is here

    def data(self) -> bytes:
        """The zip file; equal files give equal bytes."""
        out = io.BytesIO()
        with zipfile.ZipFile(out, "w", zipfile.ZIP_DEFLATED, compresslevel=6) as packed:
            for inside, path in self.files:
                packed.writestr(zipfile.ZipInfo(inside, _DATE), path.read_bytes(), 8)
        return out.getvalue()


def archives(system: str) -> tuple[Archive, Archive]:
    """The compiled packages, and the project with what a system "module:Factory" of the user's own
    is made of. Raises UserError where such a module cannot be found."""
    packages = [file for name in PACKAGES for file in _module(name)]
    unused = tuple(f"{PROJECT}/{room}/" for room in UNUSED)
    project = [file for file in _module(PROJECT) if not file[0].startswith(unused)]
    if ":" in system:
        project += _of_user(system.partition(":")[0])
    return _archive("packages", packages), _archive("project", project)


def whole() -> Archive:
    """The project and the user's own modules that this process has imported: all of a run."""
    named = [name for name, module in sys.modules.items() if getattr(module, "__spec__", None)]
    own = [name for name in named if "." not in name and _is_users(name)]
    return _archive("run", [*_module(PROJECT), *(file for name in own for file in _of_user(name))])


def built_for() -> str:
    """The Python that the compiled packages are for, as the ending of their files says it."""
    return str(sysconfig.get_config_var("EXT_SUFFIX"))


def _archive(what: str, files: Iterable[tuple[str, Path]]) -> Archive:
    ordered = tuple(sorted(dict(files).items()))
    digest = hashlib.sha256()
    for inside, path in ordered:
        body = path.read_bytes()
        digest.update(b"%s\0%d\0" % (inside.encode(), len(body)) + body)
    return Archive(f"{what}-{digest.hexdigest()[:24]}", ordered)


def _module(name: str) -> list[tuple[str, Path]]:
    """The files of a top-level module or package, each with its place below sys.path."""
    spec = find_spec(name)
    if spec is not None and spec.submodule_search_locations:
        return [
            (f"{name}/{path.relative_to(folder).as_posix()}", path)
            for folder in map(Path, spec.submodule_search_locations)
            for path in _files(folder)
        ]
    if spec is not None and spec.origin and Path(spec.origin).is_file():
        return [(Path(spec.origin).name, Path(spec.origin))]
    raise UserError(f"system: no module named {name!r}; PYTHONPATH says where to look")


def _files(folder: Path) -> Iterator[Path]:
    for path in sorted(folder.iterdir()):
        if path.is_dir():
            if path.name != "__pycache__":
                yield from _files(path)
        elif path.suffix not in LEFT_OUT:
            yield path


def _of_user(module: str) -> list[tuple[str, Path]]:
    """The files of the user's own module or package, and of the modules it imports that are not
    installed."""
    known, waiting, sources = {PROJECT}, [module.partition(".")[0]], []
    while waiting:
        name = waiting.pop()
        if name in known:
            continue
        known.add(name)
        files = _module(name)
        sources += files
        for _, path in files:
            if path.suffix == ".py":
                waiting += [other for other in _imported(path) if _is_users(other)]
    return sources


def _imported(path: Path) -> Sequence[str]:
    """The top-level modules that a file imports."""
    modules: dict[str, None] = {}
    for node in ast.walk(ast.parse(path.read_bytes())):
        if isinstance(node, ast.Import):
            modules.update((alias.name.partition(".")[0], None) for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
            modules[node.module.partition(".")[0]] = None
    return list(modules)


def _is_users(name: str) -> bool:
    """Whether a module is neither Python's own nor installed from a package."""
    if name in sys.stdlib_module_names or name == "__main__":
        return False
    spec = find_spec(name)
    if spec is None:
        return False
    places = [*(spec.submodule_search_locations or ()), spec.origin or ""]
    python = sysconfig.get_path("stdlib")  # whose modules are not all in the names above
    return not any(INSTALLED & {*Path(place).parts} or place.startswith(python) for place in places)


class Uploaded(Struct, frozen=True):
    """The Python there, and the folders that it finds our modules in."""

    python: str
    paths: tuple[str, ...]


def upload(
    name: str, transport: paramiko.Transport, archives: Sequence[Archive], python: str
) -> Uploaded:
    """Make the host ready to run our modules. Raises InfrastructureError."""
    command, report = _find(name, transport, archives, python)
    if report["suffix"] != built_for():  # then what is there by itself must do
        archives = [archive for archive in archives if not archive.name.startswith("packages")]
    missing = [archive for archive in archives if archive.name not in report["there"]]
    if missing:
        token = uuid.uuid4().hex[:8]
        _send(name, transport, missing, report["cache"], token)
        report = _ask(name, transport, command, archives, token) or report
    lacks = [archive.name for archive in archives if archive.name not in report["there"]]
    if lacks:
        where = report["cache"]
        raise InfrastructureError(
            f"{name}: {where} could not be filled ({report['why']}): make room there",
            code=ErrorCode.UPLOAD_FAILED,
            host=name,
            output=report["why"],
        )
    return Uploaded(command, tuple(f"{report['cache']}/{archive.name}" for archive in archives))


def run(
    name: str, transport: paramiko.Transport, command: str, text: str, limit: float = LIMIT
) -> tuple[int, str, str]:
    """The exit code, output and complaints of a command that is given this text."""
    log_command(name, ["sh", "-c", command])
    try:
        channel = transport.open_session(timeout=LIMIT)
        channel.settimeout(limit)
        channel.exec_command(command)
        with suppress(OSError):  # it may be over already; then it says why
            channel.sendall(text.encode())
            channel.shutdown_write()
        out = channel.makefile("rb").read()
        err = channel.makefile_stderr("rb").read()
        code = channel.recv_exit_status()
        channel.close()
    except (paramiko.SSHException, OSError, EOFError) as error:
        what = f"`{command.split()[0]}` could not be run ({error or 'no answer'})"
        raise InfrastructureError(
            f"{name}: {what}: check that commands may be run there",
            code=ErrorCode.COMMAND_FAILED,
            host=name,
        ) from None
    return code, out.decode(errors="replace"), err.decode(errors="replace")


def _find(
    name: str, transport: paramiko.Transport, archives: Sequence[Archive], python: str
) -> tuple[str, dict[str, Any]]:
    """A Python that can run what we send, and what it says of itself."""
    here = f"python{sys.version_info[0]}.{sys.version_info[1]}"
    unfit = []
    for command in [python] if python else [here, "python3"]:
        report = _ask(name, transport, command, archives, "")
        if report is None:
            continue
        fits = report["suffix"] == built_for() or report["has_packages"]
        if tuple(report["version"]) >= OLDEST and fits:
            return command, report
        unfit.append(f"{command} is {'.'.join(map(str, report['version']))} ({report['suffix']})")
    cure = f"install {here} there, or name another by `python` in the plan's options"
    if not unfit:
        raise InfrastructureError(
            f"{name}: there is no {python or 'python3'}: {cure}",
            code=ErrorCode.REMOTE_PYTHON_UNSUITABLE,
            host=name,
        )
    need = f"{built_for()} is needed, or 3.11 and newer with msgspec and uvloop installed"
    raise InfrastructureError(
        f"{name}: its Python does not fit: {', '.join(unfit)}, but {need}: {cure}",
        code=ErrorCode.REMOTE_PYTHON_UNSUITABLE,
        host=name,
    )


def _ask(
    name: str,
    transport: paramiko.Transport,
    command: str,
    archives: Sequence[Archive],
    token: str,
) -> dict[str, Any] | None:
    """Ask this Python what it is, after it has unpacked what was sent; None where it cannot be
    run."""
    names = [archive.name for archive in archives]
    text = f"{Path(bootstrap.__file__).read_text()}\nmain({names!r}, {token!r})\n"
    limit = SEND_LIMIT if token else LIMIT
    code, out, err = run(name, transport, f"{shlex.quote(command)} -", text, limit)
    lines = [line for line in out.splitlines() if line.startswith(bootstrap.MARK)]
    if lines:
        report: dict[str, Any] = json.loads(lines[-1][len(bootstrap.MARK) :])
        return report
    if code == 0 or (code not in (126, 127) and err.strip()):
        last = (err.strip() or out.strip() or "it said nothing").splitlines()[-1]
        raise InfrastructureError(
            f"{name}: {command} did not do what it should: {shortened(last)}",
            code=ErrorCode.COMMAND_FAILED,
            host=name,
            output=shortened(last),
        )
    return None


def _send(
    name: str,
    transport: paramiko.Transport,
    archives: Sequence[Archive],
    cache: str,
    token: str,
) -> None:
    """Upload archives by sftp."""
    try:
        client = paramiko.SFTPClient.from_transport(transport)
        assert client is not None
        client.get_channel().settimeout(SEND_LIMIT)
    except (paramiko.SSHException, EOFError, OSError):
        cure = "add `Subsystem sftp internal-sftp` to its sshd_config"
        raise InfrastructureError(
            f"{name}: its SSH server has no sftp, which files are sent by: {cure}",
            code=ErrorCode.UPLOAD_FAILED,
            host=name,
        ) from None
    with client:
        for archive in archives:
            path = f"{cache}/{archive.name}.{token}.zip"
            try:
                with client.open(path, "wb") as file:
                    file.set_pipelined(True)
                    file.write(archive.data())
            except (paramiko.SSHException, EOFError, OSError) as error:
                with suppress(OSError, EOFError, paramiko.SSHException):
                    client.remove(path)
                raise InfrastructureError(
                    f"{name}: {path} could not be sent: {error}",
                    code=ErrorCode.UPLOAD_FAILED,
                    host=name,
                    output=str(error),
                ) from None
