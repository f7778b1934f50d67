"""Check files, interrupts and leftovers, above all on engines that share only their API."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from apps.tests.support.container_engine_main import SYSTEM_PATH, USER_ID
from apps.tests.support.container_engines import (
    DOCKER_GROUP,
    PODMAN,
    REMOTE_PODMAN,
    REMOTE_SOCKET,
    REMOTE_TCP,
    EngineSession,
    on_engines,
)
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_INTERRUPTED, EXIT_OK

PROJECT = {
    "compose.yaml": """
        services:
          web:
            image: busybox
            command: sh -c 'mkdir /data/new && touch /data/new/file && httpd -vv -f -h /site'
            tty: true
            ports: ["8080:80"]
            volumes: ["./site:/site:ro", "./data:/data"]
            secrets: [token]
            configs: [{source: greeting, mode: 0750, uid: "12"}]
            healthcheck:
              test: grep sword /run/secrets/token && stat -c %a.%u.%s /greeting | grep 750.12.5
        secrets: {token: {file: token.txt}}
        configs: {greeting: {content: hello}}
    """,
    "plan.yaml": """
        system: {compose: compose.yaml}
        workload: {operations: {read: {get: /page}}}
        checkers: [availability]
        rate: 5
        time_limit: 1s
    """,
    "site/page": "first",
    "data/.keep": "",
    "token.txt": "swordfish",
}
DOWNLOAD = """
import os, pathlib, httpx, weaklink
pathlib.Path("site/large").write_bytes(data := os.urandom(20_000_000))
with weaklink.start("plan.yaml") as cluster:
    assert httpx.get(cluster.url() + "/large", timeout=600).content == data
"""


def start_long_run(engine: EngineSession, results: str = "results") -> subprocess.Popen[str]:
    options = ("--time-limit=1h", f"--results-dir={results}")
    process = engine.start("weaklink", "run", "plan.yaml", *options)
    pattern = f"{results}/*/*/web1/node.log"
    while not any("url:/page" in log.read_text() for log in engine.directory.glob(pattern)):
        assert process.poll() is None, process.communicate()
        time.sleep(0.2)
    return process


def interrupt(process: subprocess.Popen[str]) -> str:
    psutil.Process(process.pid).children()[0].send_signal(signal.SIGINT)
    _, errors = process.communicate()
    assert process.returncode == EXIT_INTERRUPTED
    return errors


@on_engines(REMOTE_TCP, slow=REMOTE_TCP)
def test_interrupted_run_has_exposed_nothing_and_saves_its_history(engine: EngineSession) -> None:
    engine.write_files(PROJECT)
    process = start_long_run(engine)
    for container in engine.client.containers.list():
        settings = container.attrs["HostConfig"]
        assert not (settings["PortBindings"] or settings["Privileged"])
        assert all("/volumes/weaklink-" in mount["Source"] for mount in container.attrs["Mounts"])
    assert "the partial history is saved in results/plan/" in interrupt(process)
    assert {path.lstat().st_uid for path in (engine.directory / "results").rglob("*")} == {USER_ID}
    assert os.listdir(engine.directory / "data") == [".keep"]


@on_engines(REMOTE_SOCKET, REMOTE_PODMAN)
def test_large_file_is_uploaded_and_downloaded(engine: EngineSession) -> None:
    engine.write_files(PROJECT)
    assert engine.run("python", "-c", DOWNLOAD).returncode == 0


@on_engines(REMOTE_SOCKET)
@pytest.mark.parametrize("kind", ["tls", "ssh"])
def test_context_can_use_tls_or_ssh(engine: EngineSession, kind: str) -> None:
    if kind == "ssh" and not shutil.which("sshd", path=SYSTEM_PATH):
        pytest.skip("sshd is not installed")
    front = Path(__file__).with_name("engine_front.py").read_text()
    engine.write_files({**PROJECT, "front.py": front})
    result = engine.run("python", "front.py", kind, "weaklink", "run", "plan.yaml")
    assert result.returncode == EXIT_OK


@on_engines(REMOTE_TCP)
def test_external_network_excludes_the_ports_of_engines(engine: EngineSession) -> None:
    check = "h=$$(ip route | awk '/default/ {print $$3}'); wget -O- $$h:81/hosts && ! nc $$h 2375"
    web = {
        "image": "busybox",
        "command": "httpd -f",
        "expose": [80],
        "healthcheck": {"test": check},
    }
    engine.write_files({"compose.yaml": json.dumps({"services": {"web": web}})})
    servers = ["sh", "-c", "httpd -p 2375 && httpd -f -p 81 -h /etc"]
    host = engine.client.containers.run("busybox", servers, network_mode="host", detach=True)
    try:
        plan = {"system": {"compose": "compose.yaml", "external_network": True}}
        code = f"import weaklink; weaklink.start({plan}).close()"
        assert engine.run("python", "-c", code).returncode == 0
    finally:
        host.remove(force=True)


@on_engines(REMOTE_SOCKET)
def test_lost_helper_is_an_error_instead_of_a_verdict(engine: EngineSession) -> None:
    engine.write_files(PROJECT)
    process = start_long_run(engine)
    engine.client.containers.list(filters={"name": "clients-helper"})[0].kill()
    assert "the helper container was lost" in "".join(process.communicate())
    assert process.returncode == EXIT_ERROR


@on_engines(DOCKER_GROUP, PODMAN, REMOTE_TCP)
def test_only_the_leftovers_of_a_dead_run_are_removed(engine: EngineSession) -> None:
    engine.write_files(PROJECT)
    living = start_long_run(engine, "living")
    containers = set(engine.client.containers.list())
    dying = start_long_run(engine, "dying")
    processes = psutil.Process(dying.pid).children(recursive=True)
    for signum in (signal.SIGSTOP, signal.SIGKILL):
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                process.send_signal(signum)
    while len(engine.client.containers.list()) > len(containers) + 1:  # Its helpers exit.
        time.sleep(0.2)

    (leftover,) = json.loads(engine.run("weaklink", "doctor", "--json").stdout)["leftovers"]
    assert leftover["counts"]["container"] == len(containers)
    assert leftover["name"] in engine.run("weaklink", "doctor", "--clean").stdout
    assert not any(leftover["name"] in resource for resource in engine.list_resources())
    assert set(engine.client.containers.list(all=True)) == containers
    interrupt(living)
    (scratch,) = engine.directory.parent.glob("tmp/weaklink-*")  # Any live run has one.
    shutil.rmtree(scratch)
