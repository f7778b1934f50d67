"""Settings that Weaklink translates have the intended effect in a real container."""

from __future__ import annotations

import json

from tests.support.container_engines import DOCKER, PODMAN, EngineSession, on_engines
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


@on_engines(DOCKER, PODMAN)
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
