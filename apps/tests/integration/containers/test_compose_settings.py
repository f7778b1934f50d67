"""Settings that Weaklink translates have the intended effect in a real container."""

from __future__ import annotations

import json
import os
import stat

import pytest

from apps.tests.support.container_engines import (
    DOCKER,
    PODMAN,
    REMOTE_TCP,
    EngineSession,
    on_engines,
)
from weaklink.harness.base.exit_codes import EXIT_OK

PLAN = """
system: {compose: compose.yaml, services: {check: {oneshot: true}}}
workload: {operations: {read: {get: /hostname}}}
checkers: [availability]
time_limit: 1s
"""


def assert_script_succeeds(engine: EngineSession, script: str, **settings: object) -> None:
    """Run a shell script in a job whose Compose service has these settings."""
    services = {
        "web": {"image": "busybox", "command": "httpd -f -h /etc", "expose": [80]},
        "check": {"image": "busybox", "command": ["sh", "-c", script], **settings},
    }
    engine.write_files({"compose.yaml": json.dumps({"services": services}), "plan.yaml": PLAN})
    assert engine.run("weaklink", "run", "plan.yaml").returncode == EXIT_OK


@on_engines(DOCKER, PODMAN, REMOTE_TCP)
def test_null_device_and_shared_memory_can_be_mounted(engine: EngineSession) -> None:
    volumes = ["/dev/null:/masked", "/dev/shm:/dev/shm"]
    assert_script_succeeds(
        engine, "test -c /masked && touch /dev/shm/a", volumes=volumes, user="1000"
    )


@on_engines(DOCKER)  # Podman 4.3 does not accept a profile in the form that Compose sends.
def test_seccomp_profile_with_a_relative_path_applies(engine: EngineSession) -> None:
    rule = {"names": ["symlink", "symlinkat"], "action": "SCMP_ACT_ERRNO"}
    profile = {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}
    engine.write_files({"no-links.json": json.dumps(profile)})
    assert_script_succeeds(
        engine, "touch /a && ! ln -s a /link", security_opt=["seccomp:no-links.json"]
    )


# Each start adds a line to a file. The first two starts end with $STATUS once the workload runs.
FLAKY_WORKER = (
    "echo >>/data/starts; [ $$(wc -l </data/starts) -gt 2 ] && exec sleep 600;"
    "until wget -q -O /dev/null web/go; do sleep 0.1; done; exit $$STATUS"
)
RESTART_PLAN = """
system: {compose: compose.yaml}
workload: {operations: {signal: {run: [touch, /etc/go], service: web}}}
properties:
  - name: third start
    eventually: {run: [sh, -c, wc -l </data/starts], service: web, expect: 3, within: 20s}
rate: 1
time_limit: 3s
"""


@on_engines(DOCKER)
@pytest.mark.parametrize(
    ("policy", "status", "starts"),
    [("always", 0, 3), ("on-failure", 1, 3), ("on-failure", 0, 1), ("on-failure:1", 1, 2)],
)
def test_restart_policy_has_the_same_effect_as_in_docker(
    engine: EngineSession, policy: str, status: int, starts: int
) -> None:
    shared = {"image": "busybox", "volumes": ["data:/data"]}
    worker = {"restart": policy, "environment": {"STATUS": status}}
    services = {
        "web": {**shared, "command": "httpd -f -h /etc", "expose": [80]},
        "worker": {**shared, **worker, "command": ["sh", "-c", f"echo start; {FLAKY_WORKER}"]},
    }
    compose = json.dumps({"services": services, "volumes": {"data": {}}})
    engine.write_files({"compose.yaml": compose, "plan.yaml": RESTART_PLAN})
    result = engine.run_plan("plan.yaml")
    log = (engine.directory / result.directory / "worker1/node.log").read_text()
    assert log.splitlines().count("start") == starts
    assert (result.exit_code == EXIT_OK) == (starts == 3)


@on_engines(DOCKER, PODMAN, REMOTE_TCP)
@pytest.mark.parametrize("is_tmpfs", [False, True])
def test_only_a_tmpfs_volume_loses_its_files_at_a_kill(
    engine: EngineSession, is_tmpfs: bool
) -> None:
    command = ["sh", "-c", "ls /data; touch /data/survivor; exec httpd -f -h /etc"]
    web = {"image": "busybox", "command": command, "expose": [80], "volumes": ["data:/data"]}
    volume = {"driver_opts": {"type": "tmpfs", "device": "tmpfs"}} if is_tmpfs else {}
    plan = PLAN.replace(", services: {check: {oneshot: true}}", "")
    files = {
        "compose.yaml": json.dumps({"services": {"web": web}, "volumes": {"data": volume}}),
        "plan.yaml": plan + "nemesis: [{fault: kill, targets: web, at: 100ms, duration: 500ms}]",
    }
    engine.write_files(files)
    result = engine.run_plan("plan.yaml")
    assert result.evidence["faults"]
    log = (engine.directory / result.directory / "web1/node.log").read_text()
    assert ("survivor" in log) != is_tmpfs


@on_engines(DOCKER, PODMAN, REMOTE_TCP)
def test_service_is_found_by_its_name_and_network(engine: EngineSession) -> None:
    script = "wget -O- web.work_default/hostname"
    assert_script_succeeds(engine, script, depends_on=["web"])


@on_engines(DOCKER)
def test_volume_is_filled_while_the_node_keeps_writing(engine: EngineSession) -> None:
    script = "httpd -h /etc; while :; do head -c 5000 /dev/zero >>/data/log; sleep 0.01; done"
    web = {
        "image": "busybox",
        "command": ["sh", "-c", script],
        "expose": [80],
        "volumes": ["/data"],
    }
    plan = PLAN.replace(", services: {check: {oneshot: true}}", "").replace("1s", "10s")
    fault = "nemesis: [{fault: fill-disk, targets: web, at: 100ms, duration: 9s}]"
    engine.write_files(
        {"compose.yaml": json.dumps({"services": {"web": web}}), "plan.yaml": plan + fault}
    )
    assert engine.run_plan("plan.yaml").evidence["faults"]


@on_engines(DOCKER, PODMAN, REMOTE_TCP)
def test_socket_in_a_read_only_directory_is_out_of_reach(engine: EngineSession) -> None:
    engine.write_files({"shared/run/notes": ""})
    os.mknod(engine.directory / "shared/run/db", stat.S_IFSOCK | 0o666)
    script = "test -f /shared/run/notes && ! test -e /shared/run/db"
    assert_script_succeeds(engine, script, volumes=["./shared:/shared:ro"])


@on_engines(DOCKER, PODMAN, REMOTE_TCP)
def test_server_can_listen_at_its_host_name(engine: EngineSession) -> None:
    script = "[ $$(hostname) = shop ] && exec python -m http.server -d /etc --bind shop 80"
    web = {"image": "local/python", "command": ["sh", "-c", script], "hostname": "shop"}
    plan = PLAN.replace("check: {oneshot: true}", "web: {port: 80}")
    engine.write_files({"compose.yaml": json.dumps({"services": {"web": web}}), "plan.yaml": plan})
    assert engine.run_plan("plan.yaml").exit_code == EXIT_OK
