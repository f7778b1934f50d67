"""Tests that other users of the machine cannot affect a live run."""

from __future__ import annotations

import contextlib
import secrets
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.conformance.scenario import RunOp, run_scenario
from tests.support.live.leaked_processes import find_processes
from tests.support.live.retry_inconclusive import run_until_conclusive
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.links.connections import FrameCodec
from weaklink.harness.drivers.live.links.proxy_fabric import ProxyFabric
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results.run_directory import RunDirectory
from weaklink.systems.toy import ToyMessage, ToyRequest

pytestmark = pytest.mark.live

HTTP_REQUEST = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"


def forge_write_frames() -> bytes:
    """Return frames that write a value that no client of the run writes."""
    encode = FrameCodec(ToyMessage).encode
    writes = [ToyRequest("c0", 10**6 + key, "write", key, -1) for key in range(3)]
    return b"".join(encode("c0", write) for write in writes)


@contextlib.contextmanager
def run_port_scanner(ports: list[int], forged_payload: bytes) -> Iterator[None]:
    """Repeatedly send empty, HTTP and forged payloads to the ports from a background thread."""
    stopped = threading.Event()
    payloads = (b"", HTTP_REQUEST, forged_payload)

    def scan() -> None:
        while not stopped.wait(0.01):
            for port in ports:
                for payload in payloads:
                    with contextlib.suppress(OSError):
                        with socket.create_connection(("127.0.0.1", port), 1) as sock:
                            sock.sendall(payload)

    thread = threading.Thread(target=scan)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


def test_unauthenticated_traffic_is_counted_and_changes_no_verdict(
    ports: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ProxyFabric, "listen_ports", lambda self, node: (ports[1], ports[2]))
    plan = Plan(
        name="neighbours",
        system=ComponentSpec("toy", {}),
        workload=ComponentSpec("register", {"keys": 3}),
        driver=DriverMode.LIVE,
        nodes=1,
        time_limit=SECOND,
        rate=100.0,
        concurrency=4,
        recovery_time=SECOND,
        driver_options={"base_port": ports[0]},
    )
    # The proxy's client port and both ports of the node.
    with run_port_scanner(ports[:3], forge_write_frames()):
        result = run_until_conclusive(plan, tmp_path)
    assert {name: check.verdict for name, check in result.results.items()} == dict.fromkeys(
        result.results, "valid"
    )
    refused = result.metrics["connections_refused"]
    assert refused > 9 and any(note.code == NoteCode.CONNECTIONS_REFUSED for note in result.notes)


@pytest.mark.real
@pytest.mark.needs("system: redis")
def test_other_users_cannot_write_to_redis_or_read_its_password(
    ports: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Keep the data directories, where Redis rewrites its configuration.
    monkeypatch.setattr(RunDirectory, "delete_node_data", lambda self: None)
    plan = Plan(
        name="neighbours",
        system=ComponentSpec("redis", {}),
        workload=ComponentSpec("cas-register", {"keys": 3}),
        driver=DriverMode.LIVE,
        time_limit=2 * SECOND,
        rate=60.0,
        concurrency=4,
        recovery_time=SECOND,
        driver_options={"base_port": ports[0]},
    )
    with run_port_scanner(ports[:6], b"SET k0 -1\r\nSET k1 -1\r\nSET k2 -1\r\n"):
        result = run_until_conclusive(plan, tmp_path)
    assert result.results["linearizable"].verdict == "valid"
    written = [path for path in tmp_path.rglob("*.conf") if "requirepass" in path.read_text()]
    assert len(written) >= 12  # The original and the rewritten file of each node.
    assert {path.stat().st_mode & 0o777 for path in written} == {0o600}


@pytest.mark.skipif(not Path("/proc/self/environ").exists(), reason="requires /proc")
@pytest.mark.usefixtures("default_plots")
def test_secret_is_in_no_argument_environment_or_file(
    tmp_path: Path, run_token: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    generated = []
    token_bytes = secrets.token_bytes
    monkeypatch.setattr(
        secrets, "token_bytes", lambda size: generated.append(token_bytes(size)) or generated[-1]
    )
    proc_contents = []

    def scenario() -> Any:
        yield RunOp("put", 7, node="n2")
        for pid in find_processes(run_token):
            proc_contents.extend(
                Path(f"/proc/{pid}/{name}").read_bytes() for name in ("cmdline", "environ")
            )

    run_scenario(LiveDriver(), scenario, directory=tmp_path)
    secret = generated[0]  # Later values are nonces.
    files = [path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()]
    assert len(secret) == 32 and len(proc_contents) >= 8 and files
    for text in [*proc_contents, *files]:
        assert secret not in text and secret.hex().encode() not in text
