"""Tests that databases behave like stock servers, and that a bad setup ends a run at once."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.programs import REGISTER_CLIENT
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import WeaklinkError
from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.live.platforms.capability_probe import which
from weaklink.harness.drivers.live.platforms.port_reservation import find_free_ports
from weaklink.harness.drivers.live.programs.launcher import RUN_AS_NOBODY_PREFIX
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = pytest.mark.real

# Writes the effective settings of the server at the URL argv[1] to the file argv[2].
DUMP_SETTINGS = """
import asyncio, json, sys
url, path = sys.argv[1:]
async def query_postgres():
    import asyncpg
    connection = await asyncpg.connect(url)
    return {name: value for name, value, _ in await connection.fetch("show all")}
if url.startswith("redis"):
    import redis
    settings = redis.from_url(url, decode_responses=True).config_get("*")
else:
    settings = asyncio.run(query_postgres())
with open(path, "w") as file:
    json.dump({name.lower(): value for name, value in settings.items()}, file)
"""


def run(tmp_path: Path, **fields: Any) -> RunResult:
    plan = {"driver": "live", "time_limit": "1s", "recovery_time": "1s", **fields}
    return run_plan(load_plan(plan), RunOptions(results_dir=tmp_path / "results"))


@contextmanager
def start_server(command: Sequence[str], directory: Path) -> Iterator[None]:
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL) as server:
        try:
            yield
        finally:
            server.terminate()


def read_stock_settings(database: str, directory: Path) -> dict[str, str]:
    """Start a server as its manual describes, and return its effective settings."""
    port = str(find_free_ports("127.0.0.1", 1)[0])
    if database == "postgres":
        programs = Path(str(which("postgres"))).resolve().parent
        initdb = [f"{programs}/initdb", "-D", "pg", "-U", "postgres", "--no-sync"]
        environment = {"PATH": os.defpath, "LC_ALL": "C"}
        subprocess.run([*RUN_AS_NOBODY_PREFIX, *initdb], cwd=directory, env=environment, check=True)
        command = [*RUN_AS_NOBODY_PREFIX, f"{programs}/postgres", "-D", "pg", "-p", port, "-k", ""]
        url = f"postgresql://postgres@127.0.0.1:{port}/postgres"
    else:
        command = [str(which(f"{database}-server")), "--port", port]
        url = f"redis://127.0.0.1:{port}"
    path = directory / "stock.json"
    deadline = time.monotonic() + 60
    with start_server(command, directory):
        while subprocess.run([sys.executable, "-c", DUMP_SETTINGS, url, path]).returncode:
            assert time.monotonic() < deadline, "the stock server did not start"
            time.sleep(0.2)
    settings: dict[str, str] = json.loads(path.read_text())
    return settings


# Values that follow from listed settings: from the node's directory, and from initdb's encoding.
DERIVED = {"config_file", "data_directory", "ident_file", "server_encoding"}


@pytest.mark.parametrize(
    "database",
    [
        pytest.param(name, marks=pytest.mark.needs(f"system: {name}"))
        for name in ("redis", "postgres")
    ],
)
def test_results_list_every_difference_from_a_stock_server(database: str, tmp_path: Path) -> None:
    path = tmp_path / "service.json"
    dump = {"command": [sys.executable, "dump.py", "{db}", str(path)], "oneshot": True}
    dump["files"] = {"dump.py": DUMP_SETTINGS}
    result = run(
        tmp_path,
        system={"services": {"db": database, "dump": dump}},
        workload="register",
    )
    assert result.directory is not None
    (saved,) = json.loads((result.directory / "results.json").read_text())["changed_settings"]
    listed = {setting["name"] for setting in saved["settings"]}
    actual = json.loads(path.read_text())
    stock = read_stock_settings(database, tmp_path)
    different = {name for name in actual | stock if actual.get(name) != stock.get(name)}
    assert "port" in different
    assert different - listed - DERIVED == set()
    page = (result.directory / "report.html").read_text()
    assert [name for name in listed if name not in page] == []


@pytest.mark.parametrize(
    "services",
    [
        pytest.param(
            {"db": {"postgres": {"setup": ['create extension "no-such"']}}},
            marks=pytest.mark.needs("system: postgres"),
        ),
        pytest.param(
            {"db": "postgres", "seed": {"sql": "insert into none values (1)", "oneshot": True}},
            marks=pytest.mark.needs("system: postgres"),
        ),
        pytest.param(
            {"db": "redis", "seed": {"redis": ["SETT", "a", 1], "oneshot": True}},
            marks=pytest.mark.needs("system: redis"),
        ),
    ],
)
def test_permanent_setup_error_is_not_retried(services: dict[str, Any], tmp_path: Path) -> None:
    with pytest.raises(WeaklinkError) as raised:
        run(tmp_path, system={"services": services}, workload="register")
    assert raised.value.code == ErrorCode.SETUP_REJECTED


@pytest.mark.parametrize(
    ("fault", "program"),
    [
        ({"fault": "exec", "command": ["no-such-tool"]}, "no-such-tool"),
        ({"fault": "upgrade", "to": {"command": ["no-such-v2", "{client}"]}}, "no-such-v2"),
        ({"fault": "upgrade", "to": {"command": ["sh", "no/v2.sh", "{client}"]}}, "no/v2.sh"),
    ],
)
def test_missing_program_of_a_fault_is_an_error_before_any_node_starts(
    fault: dict[str, Any], program: str, tmp_path: Path
) -> None:
    started = tmp_path / "started"
    with pytest.raises(WeaklinkError) as raised:
        run(
            tmp_path,
            system={
                "services": {
                    "api": {
                        "command": ["touch", f"{started}", "{client}"],
                        "client": REGISTER_CLIENT,
                    }
                }
            },
            workload="register",
            nemesis=[{**fault, "at": "100ms"}],
        )
    assert raised.value.code == ErrorCode.DEPENDENCY_MISSING
    assert raised.value.info.fields["program"] == program
    assert not started.exists()
