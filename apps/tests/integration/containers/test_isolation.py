"""Check that runs never touch the user's own project, and leave nothing, even if killed."""

from __future__ import annotations

import subprocess
import time
from contextlib import suppress
from random import Random
from typing import Any

import psutil

from apps.tests.support.container_engines import (
    DOCKER,
    PODMAN,
    REMOTE_SOCKET,
    REMOTE_TCP,
    EngineSession,
    on_engines,
)

RUNS = 10
KILLED_RUNS = 5
COMPOSE_FILE = """\
name: mine
x-redis: &redis
  image: redis:7
  command: redis-server --appendonly yes --appendfsync always
  restart: always
services:
  store:
    <<: *redis
    container_name: my-store
    ports: ["127.0.0.1:6379:6379"]
    volumes: ["data:/data"]
    networks: [backend]
  cache:
    <<: *redis
    ports: ["127.0.0.1:6380:6379"]
    volumes: ["./cache-data:/data"]
volumes:
  data: {name: my-data}
networks:
  backend: {name: my-network}
"""
PLAN = """\
system: {compose: compose.yaml}
workload:
  operations:
    store: {redis: [SADD, items, "{unique}"], service: store}
    cache: {redis: [SADD, items, "{unique}"], service: cache}
properties:
  - name: the volume is new
    always: {redis: [EXISTS, mine], service: store, expect: 0}
  - name: the bind mount is a copy
    always: {redis: [GET, mine], service: cache, expect: precious}
nemesis:
  - {fault: kill, targets: store, at: 200ms, duration: 300ms}
  - {fault: pause, targets: cache, at: 200ms, duration: 1s}
time_limit: 2s
"""


def describe_project(engine: EngineSession) -> dict[str, Any]:
    """Return the identity, start time, ports and files of each of the user's containers."""
    description = {}
    for container in engine.client.containers.list(
        all=True, filters={"label": "com.docker.compose.project=mine"}
    ):
        status, files = container.exec_run(["sh", "-c", "find /data -type f | xargs sha256sum"])
        assert status == 0 and b".aof" in files
        started = container.attrs["State"]["StartedAt"]
        description[container.id] = (container.status, started, container.ports, files)
    if engine.situation in (REMOTE_SOCKET, REMOTE_TCP):
        paths = sorted(engine.directory.glob("cache-data/*/*"))
        assert paths
        description = {
            k: (*details, [path.read_bytes() for path in paths])
            for k, details in description.items()
        }
    return description


def kill_during_run(process: subprocess.Popen[str], delay_s: float) -> bool:
    """Kill a run's controller after a delay, and return whether it was still running."""
    time.sleep(delay_s)
    was_running = False
    with suppress(psutil.NoSuchProcess):
        for controller in psutil.Process(process.pid).children():
            controller.kill()
            was_running = True
    process.wait()
    return was_running


@on_engines(DOCKER, PODMAN, REMOTE_SOCKET, REMOTE_TCP)
def test_runs_leave_the_users_project_unchanged(engine: EngineSession) -> None:
    engine.write_files({"compose.yaml": COMPOSE_FILE, "plan.yaml": PLAN, "cache-data/.keep": ""})
    try:
        engine.run_compose("up", "--detach", "--wait")
        for container in engine.client.containers.list():
            script = "until redis-cli set mine precious | grep -q OK; do sleep 0.1; done"
            assert container.exec_run(["sh", "-c", script]).exit_code == 0
        if engine.situation in (REMOTE_SOCKET, REMOTE_TCP):  # It has mounted the engine's path.
            engine.run_compose("cp", "cache:/data/.", "cache-data")
        project = describe_project(engine)
        resources = engine.list_resources()
        assert len(project) == 2

        def assert_unchanged() -> None:
            assert engine.wait_for_leftovers(resources) == set()
            assert engine.list_resources() == resources
            assert describe_project(engine) == project

        durations_s = []
        for _ in range(RUNS - KILLED_RUNS):
            started = time.monotonic()
            result = engine.run_plan("plan.yaml")
            durations_s.append(time.monotonic() - started)
            assert not result.failed_checks and not result.error
            assert result.results["the bind mount is a copy"]["verdict"] == "valid"
            assert_unchanged()
        random = Random(0)
        for fifth in range(KILLED_RUNS):  # One random moment in each fifth of a run.
            delay_s = min(durations_s) * (fifth + random.random()) / KILLED_RUNS
            while not kill_during_run(engine.start("weaklink", "run", "plan.yaml"), delay_s):
                delay_s *= 0.9
            assert_unchanged()
    finally:
        engine.run_compose("down", "--volumes", "--timeout=0")


@on_engines(DOCKER)
def test_killing_the_controller_cancels_a_build(engine: EngineSession) -> None:
    compose_file = COMPOSE_FILE.replace("image: redis:7", "build: .")
    dockerfile = "FROM redis:7\nRUN sleep 3600\n"
    engine.write_files({"compose.yaml": compose_file, "plan.yaml": PLAN, "Dockerfile": dockerfile})
    resources = engine.list_resources()
    process = engine.start("weaklink", "run", "plan.yaml")
    while not any(resource.endswith(" sleep 3600") for resource in engine.list_resources()):
        assert process.poll() is None
        time.sleep(0.1)
    assert kill_during_run(process, 0)
    assert engine.wait_for_leftovers(resources) == set()
