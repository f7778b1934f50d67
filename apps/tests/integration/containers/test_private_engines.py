"""The private engines have the properties on which other tests rely."""

from __future__ import annotations

import os

import pytest

from apps.tests.support.container_engine_main import USER_HOME, is_docker_current
from apps.tests.support.container_engines import (
    DOCKER_GROUP,
    REMOTE_PODMAN,
    REMOTE_SOCKET,
    REMOTE_TCP,
    EngineSession,
    on_engines,
)

HELPER_PROJECT = """\
services:
  helper:
    image: local/helper-base
    cap_add: [NET_ADMIN, NET_RAW]
    command:
      - sh
      - -ec
      - |
        python3 -c 'import msgspec'
        nft add table inet test
        iptables -A OUTPUT -p tcp --dport 1 -j NFQUEUE --queue-num 1 --queue-bypass
"""

on_remote_engines = on_engines(REMOTE_SOCKET, REMOTE_TCP, REMOTE_PODMAN)


@on_remote_engines
def test_remote_engine_shares_no_files(engine: EngineSession) -> None:
    created = [f"{engine.directory}/file", f"{USER_HOME}/file"]
    assert engine.run("touch", *created).returncode == 0
    script = 'for path; do [ ! -e "/host$path" ] || echo "$path"; done'
    paths = ["/etc/passwd", *created, __file__, os.__file__, pytest.__file__]
    result = engine.run(
        "docker",
        "run",
        "--rm",
        "--volume=/:/host",
        "local/busybox",
        "sh",
        "-c",
        script,
        "sh",
        *paths,
    )
    assert result.stdout.split() == ["/etc/passwd"]
    assert engine.run("test", "-e", engine.client.info()["DockerRootDir"]).returncode == 1


@on_remote_engines
def test_output_arrives_after_the_end_of_input(engine: EngineSession) -> None:
    result = engine.run("sh", "-c", "echo abc | docker run --rm -i local/busybox wc -c")
    assert result.stdout == "4\n"


@on_remote_engines
def test_base_image_can_filter_packets(engine: EngineSession) -> None:
    engine.write_files({"compose.yaml": HELPER_PROJECT})
    try:
        engine.run_compose("run", "--rm", "helper")
    finally:
        engine.run_compose("down")


@on_engines(DOCKER_GROUP, REMOTE_TCP)
def test_current_docker_uses_buildkit_containerd_and_cgroup_v2(engine: EngineSession) -> None:
    if not is_docker_current():
        pytest.skip("Docker is older than version 26; run .ci/install")
    info = engine.client.info()
    assert int(info["ServerVersion"].split(".")[0]) >= 26
    assert info["CgroupVersion"] == "2"
    assert ["driver-type", "io.containerd.snapshotter.v1"] in info["DriverStatus"]
    # The legacy builder rejects --mount.
    dockerfile = "FROM local/busybox\nRUN --mount=type=cache,target=/cache test -d /cache\n"
    engine.write_files({"compose.yaml": "services: {app: {build: .}}", "Dockerfile": dockerfile})
    engine.run_compose("build")
