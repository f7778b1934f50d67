"""Start an empty PostgreSQL or MariaDB server on loopback."""

import os
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from weaklink.harness.drivers.live.platforms.capability_probe import which
from weaklink.harness.drivers.live.platforms.port_reservation import find_free_ports
from weaklink.harness.drivers.live.programs.launcher import RUN_AS_NOBODY_PREFIX


class SqlServer(NamedTuple):
    port: int
    statement_log: Path


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.15)


def _find_program(name: str) -> Path:
    return Path(which(name) or pytest.skip(f"needs {name}")).resolve()


@contextmanager
def _serve(
    directory: Path, setup: Sequence[str], command: Sequence[str], ready: str
) -> Iterator[None]:
    prefix = RUN_AS_NOBODY_PREFIX if os.geteuid() == 0 else ()
    log = directory / "server.log"
    subprocess.run([*prefix, *setup], cwd=directory, check=True)
    with (
        log.open("w") as file,
        subprocess.Popen([*prefix, *command], cwd=directory, stderr=file) as server,
    ):
        try:
            wait_until(lambda: ready in log.read_text() or server.poll() is not None)
            assert server.poll() is None, log.read_text()
            yield
        finally:
            server.terminate()


@contextmanager
def start_postgres(directory: Path) -> Iterator[SqlServer]:
    program = _find_program("postgres")
    port = find_free_ports("127.0.0.1", 1)[0]
    setup = [str(program.with_name("initdb")), "-Ddata", "-Upostgres", "-N", "-EUTF8", "--locale=C"]
    command = [str(program), "-Ddata", f"-p{port}", "-k", "", "-F", "--deadlock_timeout=20ms"]
    with _serve(directory, setup, [*command, "--log_statement=all"], "ready to accept"):
        yield SqlServer(port, directory / "server.log")


@contextmanager
def start_mariadb(directory: Path) -> Iterator[SqlServer]:
    port = find_free_ports("127.0.0.1", 1)[0]
    log = directory / "statements.log"
    options = ["--no-defaults", f"--datadir={directory}/data", "--innodb-log-file-size=8M"]
    options.append(f"--tmpdir={directory}")  # A starting server deletes all temporary tables there.
    setup = [str(_find_program("mariadb-install-db")), *options, "--skip-test-db"]
    setup += ["--auth-root-authentication-method=normal"]
    command = [str(_find_program("mariadbd")), *options, f"--port={port}", "--socket=socket"]
    command += ["--bind-address=127.0.0.1", "--max-allowed-packet=64M"]
    command += ["--general-log", f"--general-log-file={log}"]
    with _serve(directory, setup, command, "ready for connections"):
        yield SqlServer(port, log)
