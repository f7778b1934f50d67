"""Find a suitable Python on a remote host, and upload the code that the agent needs.

Code is sent as zip archives named by the hash of their contents. Each is unpacked into a directory
of that name in the host's ~/.cache/weaklink (or under XDG_CACHE_HOME), so it is uploaded only once.
One archive holds the compiled dependencies, which are large and rarely change. Another holds
Weaklink and the user's modules, which are small and change with every edit.
"""

from __future__ import annotations

import json
import shlex
import sys
import sysconfig
import uuid
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import paramiko
from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.base.log import log_command
from weaklink.harness.drivers.live.platforms.ssh import bootstrap
from weaklink.harness.drivers.live.platforms.ssh.auth import SSH_TIMEOUT_S
from weaklink.harness.drivers.live.platforms.ssh.code_archive import CodeArchive
from weaklink.harness.drivers.live.platforms.ssh.sessions import open_session

MIN_PYTHON_VERSION = (3, 11)  # On the remote host.
UPLOAD_TIMEOUT_S = 120.0  # The longest time without progress.


def extension_suffix() -> str:
    """Return the file suffix of extension modules, which identifies the Python ABI and platform."""
    return str(sysconfig.get_config_var("EXT_SUFFIX"))


class RemoteInstallation(Struct, frozen=True):
    """The Python command on a remote host, and the PYTHONPATH entries of the uploaded code."""

    python: str
    paths: tuple[str, ...]


def install_archives(
    host: str, transport: paramiko.Transport, archives: Sequence[CodeArchive], python: str
) -> RemoteInstallation:
    """Find a suitable Python on the host, and upload the archives that are not cached there.

    Args:
        host: The host's name in messages.
        transport: An authenticated connection to the host.
        archives: The archives to install.
        python: The Python command to use, or "" to search for one.

    Raises:
        InfrastructureError: If there is no suitable Python, or the upload fails.
    """
    command, report = _find_python(host, transport, archives, python)
    if report["suffix"] != extension_suffix():  # Different ABI: use the host's packages.
        archives = [archive for archive in archives if not archive.name.startswith("packages")]
    if not report["cache"]:
        raise InfrastructureError(
            f"{host}: there is no directory to upload the code to: {report['why']}",
            code=ErrorCode.UPLOAD_FAILED,
            host=host,
            output=report["why"],
        )
    missing = [archive for archive in archives if archive.name not in report["there"]]
    if missing:
        token = uuid.uuid4().hex[:8]
        _upload_archives(host, transport, missing, report["cache"], token)
        report = _run_bootstrap(host, transport, command, archives, token) or report

    still_missing = [archive.name for archive in archives if archive.name not in report["there"]]
    if still_missing:
        cache = report["cache"]
        raise InfrastructureError(
            f"{host}: cannot unpack the uploaded code into {cache} ({report['why']}): check the "
            "free disk space on the host",
            code=ErrorCode.UPLOAD_FAILED,
            host=host,
            output=report["why"],
        )
    return RemoteInstallation(
        command, tuple(f"{report['cache']}/{archive.name}" for archive in archives)
    )


def run_ssh_command(
    host: str,
    transport: paramiko.Transport,
    command: str,
    stdin: str,
    timeout_s: float = SSH_TIMEOUT_S,
) -> tuple[int, str, str]:
    """Run a shell command over SSH, and return `(exit_code, stdout, stderr)`."""
    log_command(host, ["sh", "-c", command])
    try:
        channel = open_session(host, transport)
        channel.settimeout(timeout_s)
        channel.exec_command(command)
        with suppress(OSError):  # If the command has exited, its output explains why.
            channel.sendall(stdin.encode())
            channel.shutdown_write()
        out = channel.makefile("rb").read()
        err = channel.makefile_stderr("rb").read()
        code = channel.recv_exit_status()
        channel.close()
    except (paramiko.SSHException, OSError, EOFError) as error:
        problem = f"`{command.split()[0]}` could not be run ({str(error) or 'no response'})"
        raise InfrastructureError(
            f"{host}: {problem}: check that the SSH user is allowed to run commands",
            code=ErrorCode.COMMAND_FAILED,
            host=host,
        ) from None
    return code, out.decode(errors="replace"), err.decode(errors="replace")


def _find_python(
    host: str, transport: paramiko.Transport, archives: Sequence[CodeArchive], python: str
) -> tuple[str, dict[str, Any]]:
    """Find a compatible Python on a remote host, trying only `python` if that is not empty.

    Returns:
        The command that runs it, and a report of its version, its ABI and which `archives` are
            already installed.
    """
    local_python = f"python{sys.version_info.major}.{sys.version_info.minor}"
    candidates = [python] if python else [local_python, "python3"]
    unsuitable = []
    for command in candidates:
        report = _run_bootstrap(host, transport, command, archives, "")
        if report is None:
            continue
        is_compatible = report["suffix"] == extension_suffix() or report["has_packages"]
        if tuple(report["version"]) >= MIN_PYTHON_VERSION and is_compatible:
            return command, report
        unsuitable.append(
            f"{command} is {'.'.join(map(str, report['version']))} ({report['suffix']})"
        )

    hint = f"install {local_python} on the host, or set `python` in the plan's driver_options"
    if not unsuitable:
        raise InfrastructureError(
            f"{host}: {python or 'python3'} was not found: {hint}",
            code=ErrorCode.REMOTE_PYTHON_UNSUITABLE,
            host=host,
        )
    requirement = (
        f"Weaklink needs a Python with the ABI {extension_suffix()}, or 3.11 or newer with "
        "msgspec and uvloop installed"
    )
    raise InfrastructureError(
        f"{host}: no compatible Python: {', '.join(unsuitable)}, but {requirement}: {hint}",
        code=ErrorCode.REMOTE_PYTHON_UNSUITABLE,
        host=host,
    )


def _run_bootstrap(
    host: str,
    transport: paramiko.Transport,
    command: str,
    archives: Sequence[CodeArchive],
    token: str,
) -> dict[str, Any] | None:
    """Run bootstrap.py on a remote host, to unpack the archives uploaded with `token`.

    `command` is the remote Python interpreter.

    Returns:
        A report of that Python's version and ABI and of the installed archives, or None if
            `command` is missing or not executable.
    """
    names = [archive.name for archive in archives]
    script = f"{Path(bootstrap.__file__).read_text()}\nmain({names!r}, {token!r})\n"
    timeout_s = UPLOAD_TIMEOUT_S if token else SSH_TIMEOUT_S
    code, out, err = run_ssh_command(
        host, transport, f"env PYTHONSAFEPATH=1 {shlex.quote(command)} -", script, timeout_s
    )

    lines = [line for line in out.splitlines() if line.startswith(bootstrap.REPORT_PREFIX)]
    if lines:
        report: dict[str, Any] = json.loads(lines[-1].removeprefix(bootstrap.REPORT_PREFIX))
        return report

    is_missing = code in (126, 127)  # The shell could not execute or find the command.
    if code == 0 or (not is_missing and err.strip()):
        last_line = (err.strip() or out.strip() or "no output").splitlines()[-1]
        raise InfrastructureError(
            f"{host}: {command} failed to run the setup script: {truncate_middle(last_line)}",
            code=ErrorCode.COMMAND_FAILED,
            host=host,
            output=truncate_middle(last_line),
        )
    return None


def _upload_archives(
    host: str,
    transport: paramiko.Transport,
    archives: Sequence[CodeArchive],
    cache: str,
    token: str,
) -> None:
    """Upload archives into the remote `cache` directory with SFTP.

    `host` is the name for error messages. The file names include `token`, so that concurrent
    uploads do not collide.
    """
    try:
        channel = open_session(host, transport)
        channel.settimeout(UPLOAD_TIMEOUT_S)
        channel.invoke_subsystem("sftp")
        client = paramiko.SFTPClient(channel)
    except (paramiko.SSHException, EOFError, OSError):
        hint = "add `Subsystem sftp internal-sftp` to the host's sshd_config"
        raise InfrastructureError(
            f"{host}: the SSH server does not provide SFTP, which is needed to upload files: "
            f"{hint}",
            code=ErrorCode.UPLOAD_FAILED,
            host=host,
        ) from None
    with client:
        for archive in archives:
            path = f"{cache}/{archive.name}.{token}.zip"
            try:
                with client.open(path, "wb") as file:
                    file.set_pipelined(True)
                    file.write(archive.to_zip_bytes())
            except (paramiko.SSHException, EOFError, OSError) as error:
                with suppress(OSError, EOFError, paramiko.SSHException):
                    client.remove(path)
                raise InfrastructureError(
                    f"{host}: {path} could not be sent: {error}",
                    code=ErrorCode.UPLOAD_FAILED,
                    host=host,
                    output=str(error),
                ) from None
