"""Other users of the machine cannot change what comes of a live run."""

from __future__ import annotations

import contextlib
import secrets
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.live.leaked_processes import processes
from tests.support.live.slow_machine import observed
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.notes import NoteCode
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.network.connections import Codec
from weaklink.harness.drivers.live.network.proxy_fabric import Proxied
from weaklink.harness.plan.schema import Named, Plan
from weaklink.harness.store.run_directory import RunFolder
from weaklink.harness.testing.scenario import Do, tell
from weaklink.systems.toy import Message, Request

pytestmark = pytest.mark.live

HTTP = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"


def forged() -> bytes:
    """Writes of a value that no client of the run has written."""
    encode = Codec(Message).encode
    writes = [Request("c0", 10**6 + key, "write", key, -1) for key in range(3)]
    return b"".join(encode("c0", write) for write in writes)


@contextlib.contextmanager
def neighbour(ports: list[int], forged: bytes) -> Iterator[None]:
    """Somebody who scans these ports, asks for web pages and says what is forged, again and
    again."""
    over = threading.Event()
    sayings = (b"", HTTP, forged)

    def visit() -> None:
        while not over.wait(0.01):
            for port in ports:
                for said in sayings:
                    with contextlib.suppress(OSError):
                        with socket.create_connection(("127.0.0.1", port), 1) as one:
                            one.sendall(said)

    thread = threading.Thread(target=visit)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


def test_port_scan_web_requests_and_forged_frames_change_no_verdict_and_are_counted(
    ports: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Proxied, "ports", lambda self, node: (ports[1], ports[2]))
    plan = Plan(
        name="neighbours",
        system=Named("toy", {}),
        workload=Named("register", {"keys": 3}),
        driver=DriverMode.LIVE,
        nodes=1,
        time_limit=SECOND,
        rate=100.0,
        concurrency=4,
        recovery_time=SECOND,
        driver_options={"base_port": ports[0]},
    )
    with neighbour(ports[:3], forged()):  # the proxy's for the clients, and both of the node
        came = observed(plan, tmp_path)
    assert {name: one.verdict for name, one in came.results.items()} == dict.fromkeys(
        came.results, "valid"
    )
    refused = came.figures["connections_refused"]
    assert refused > 9 and any(note.code == NoteCode.CONNECTIONS_REFUSED for note in came.notes)


@pytest.mark.real
@pytest.mark.needs("system: redis")
def test_nobody_else_writes_to_redis_or_reads_its_password(
    ports: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(RunFolder, "drop_data", lambda self: None)  # where Redis writes its own
    plan = Plan(
        name="neighbours",
        system=Named("redis", {}),
        workload=Named("cas-register", {"keys": 3}),
        driver=DriverMode.LIVE,
        time_limit=2 * SECOND,
        rate=60.0,
        concurrency=4,
        recovery_time=SECOND,
        driver_options={"base_port": ports[0]},
    )
    with neighbour(ports[:6], b"SET k0 -1\r\nSET k1 -1\r\nSET k2 -1\r\n"):
        came = observed(plan, tmp_path)
    assert came.results["linearizable"].verdict == "valid"
    written = [path for path in tmp_path.rglob("*.conf") if "requirepass" in path.read_text()]
    assert len(written) >= 12  # each node's first one, and what became of it
    assert {path.stat().st_mode & 0o777 for path in written} == {0o600}


@pytest.mark.skipif(not Path("/proc/self/environ").exists(), reason="looks into /proc")
def test_secret_is_in_no_argument_environment_or_file(
    tmp_path: Path, token: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = []
    draw = secrets.token_bytes
    monkeypatch.setattr(secrets, "token_bytes", lambda size: made.append(draw(size)) or made[-1])
    seen = []

    def story() -> Any:
        yield Do("put", 7, node="n2")
        for pid in processes(token):
            seen.extend(Path(f"/proc/{pid}/{name}").read_bytes() for name in ("cmdline", "environ"))

    tell(LiveDriver(), story, folder=tmp_path)
    secret = made[0]  # nonces come later
    files = [path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()]
    assert len(secret) == 32 and len(seen) >= 8 and files
    for text in [*seen, *files]:
        assert secret not in text and secret.hex().encode() not in text
