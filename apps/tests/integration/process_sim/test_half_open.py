"""A connection that ends during a partition stays open at the peer, under both drivers."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

import weaklink

pytestmark = pytest.mark.usefixtures("skip_plots")

DRIVERS = [
    "sim",
    pytest.param("live", marks=[pytest.mark.real, pytest.mark.needs("network isolation")]),
]

# It uses libc's sockets, as libpq does. The constants are SO_KEEPALIVE, TCP_KEEPIDLE
# and TCP_KEEPINTVL.
QUEUE_WORKER = """
import ctypes, socket, struct, sys, time, urllib.parse
libc, url = ctypes.CDLL(None), urllib.parse.urlsplit(sys.argv[1])
address = struct.pack("H", 2) + struct.pack("!H4s8x", url.port, socket.inet_aton(url.hostname))
login = f"AUTH {url.password}\\r\\n".encode() if url.password else b"PING\\r\\n"
reply = ctypes.create_string_buffer(100)
while True:
    fd, request = libc.socket(2, 1, 0), login
    for option in (1, 9), (6, 4), (6, 5):
        if sys.argv[2] == "True":
            libc.setsockopt(fd, *option, struct.pack("i", 1), 4)
    libc.connect(fd, address, 16)
    while libc.send(fd, request, len(request), 0) > 0 and libc.recv(fd, reply, 100, 0) > 0:
        request = b"BRPOPLPUSH jobs done 0\\r\\n"
    libc.close(fd)
    time.sleep(0.5)
"""
LOCK_HOLDER = """
import asyncio, asyncpg, sys
async def main():
    connection = await asyncpg.connect(sys.argv[1])
    await connection.execute("select pg_advisory_lock(1)")
    while True:
        await connection.execute("update jobs set is_done = true")
        await asyncio.sleep(0.5)
asyncio.run(main())
"""


def run_worker(
    directory: Path, database: Any, source: str, argument: str, killed: str, **keys: Any
) -> str:
    """Kill a node during a partition, and return the verdict of the property."""
    (directory / "worker.py").write_text(source)
    worker = {"command": [sys.executable, str(directory / "worker.py"), "{db}", argument]}
    plan = {
        "system": {"services": {"db": database, "worker": worker}},
        "rate": 2,
        "time_limit": "10s",
        "nemesis": [
            {"fault": "partition", "links": [["worker", "db"]], "at": "2s", "duration": "6s"},
            {"fault": "kill", "targets": killed, "at": "3s", "duration": "1s"},
        ],
    }
    result = weaklink.run(plan | keys, results_dir=directory / "results")
    return result.results["each job is done"].verdict


def expect_all_jobs(**query: Any) -> list[Any]:
    eventually = {**query, "expect": {"contains_each": "{job.id}"}, "within": "10s", "settle": "1s"}
    return [{"name": "each job is done", "eventually": eventually}]


@pytest.mark.needs("system: valkey")
@pytest.mark.parametrize("has_keepalive", [False, True])
@pytest.mark.parametrize("driver", DRIVERS)
def test_worker_needs_keepalive_to_notice_dead_queue(
    tmp_path: Path, driver: str, has_keepalive: bool
) -> None:
    verdict = run_worker(
        tmp_path,
        {"valkey": {"settings": {"appendonly": "yes"}}},
        QUEUE_WORKER,
        str(has_keepalive),
        driver=driver,
        killed="db",
        workload={"operations": {"job": {"redis": ["RPUSH", "jobs", "{id=unique}"]}}},
        properties=expect_all_jobs(redis=["LRANGE", "done", 0, -1]),
    )
    assert verdict == ("valid" if has_keepalive else "invalid")


@pytest.mark.needs("system: postgres")
@pytest.mark.parametrize("has_keepalive", [False, True])
@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.real
def test_postgres_needs_keepalive_to_release_lock_of_dead_worker(
    tmp_path: Path, driver: str, has_keepalive: bool
) -> None:
    settings = {"tcp_keepalives_idle": 2, "tcp_keepalives_interval": 1} if has_keepalive else {}
    setup = ["create table jobs (id bigint, is_done bool)"]
    verdict = run_worker(
        tmp_path,
        {"postgres": {"settings": settings, "setup": setup}},
        LOCK_HOLDER,
        "",
        driver=driver,
        killed="worker",
        workload={"operations": {"job": {"sql": "insert into jobs values ({id=unique}, false)"}}},
        properties=expect_all_jobs(sql="select id from jobs where is_done"),
    )
    assert verdict == ("valid" if has_keepalive else "invalid")


@pytest.mark.needs("system: valkey")
def test_idle_clients_replace_half_open_connections(tmp_path: Path) -> None:
    plan = {
        "system": {"services": {"db": {"valkey": {"settings": {"appendonly": "yes"}}}}},
        "workload": {"operations": {"job": {"redis": ["RPUSH", "jobs", "{id=unique}"]}}},
        "properties": expect_all_jobs(redis=["LRANGE", "jobs", 0, -1]),
        "rate": 1,
        "time_limit": "60s",
        "nemesis": [
            {"fault": "partition", "links": [["clients", "db"]], "at": "20s", "duration": "5s"},
            {"fault": "kill", "targets": "db", "at": "21s", "duration": "1s"},
        ],
    }
    result = weaklink.run(plan, "driver=sim", "seed=1", results_dir=tmp_path)
    assert result.exit_code == 0, result.summary
