"""Check that a project that cannot run gives one error, with the service's last log lines."""

from __future__ import annotations

import pytest

from apps.tests.support.container_engines import DOCKER, PODMAN, EngineSession, on_engines
from weaklink.apps.codes import AppErrorCode
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.exit_codes import EXIT_OK

PLAN = """\
system:
  compose: compose.yaml
  services: {app: {startup_timeout: 20s}}
workload:
  operations:
    ping: {redis: [PING], service: store}
checkers: [availability]
time_limit: 1s
"""
BROKEN_SERVICES = {
    "missing image": ("image: local/missing", ErrorCode.DEPENDENCY_MISSING, "docker compose pull"),
    "exit": (
        "image: busybox, command: [sh, -c, 'echo no license key; exit 3'], expose: [80]",
        ErrorCode.NODE_START_FAILED,
        "no license key",
    ),
    "unhealthy": (
        "image: busybox, command: [sh, -c, 'echo warming up; sleep 600'], "
        "healthcheck: {test: 'false'}",
        ErrorCode.NODE_START_TIMEOUT,
        "warming up",
    ),
    "slow health check": (
        "image: busybox, command: sleep 600, healthcheck: {test: sleep 5, timeout: 1s}",
        ErrorCode.NODE_START_TIMEOUT,
        "its health check did not finish within 1 s",
    ),
    "failed build": ("build: .", ErrorCode.BUILD_FAILED, "no compiler"),
}


def write_project(engine: EngineSession, definition: str) -> None:
    files = {
        "compose.yaml": f"services:\n  store: {{image: 'redis:7'}}\n  app: {{{definition}}}\n",
        "Dockerfile": "FROM busybox\nRUN echo no' 'compiler; exit 1\n",
        "plan.yaml": PLAN,
    }
    engine.write_files(files)


@on_engines(DOCKER, PODMAN)
@pytest.mark.parametrize("case", BROKEN_SERVICES)
def test_broken_service_is_named_with_the_reason(engine: EngineSession, case: str) -> None:
    definition, code, reason = BROKEN_SERVICES[case]
    write_project(engine, definition)
    error = engine.run_plan("plan.yaml").error
    assert error and error.code == code and "app" in error.message
    assert reason in error.message + error.fields.get("log_tail", "")


@on_engines(DOCKER)
def test_missing_engine_is_reported(engine: EngineSession) -> None:
    write_project(engine, "image: busybox")
    error = engine.run_plan("plan.yaml", DOCKER_HOST="unix:///run/none.sock").error
    assert error and error.code == AppErrorCode.ENGINE_UNAVAILABLE


@on_engines(DOCKER, PODMAN)
def test_connection_to_outside_address_is_blocked_and_noted(engine: EngineSession) -> None:
    script = "nc 192.0.2.1 5432; touch /tmp/tried; sleep 600"
    definition = (
        f"image: busybox, command: [sh, -c, '{script}'], healthcheck: {{test: cat /tmp/tried}}"
    )
    write_project(engine, definition)
    result = engine.run("weaklink", "run", "plan.yaml")
    assert result.returncode == EXIT_OK
    assert "app1 tried to connect to 192.0.2.1:5432" in result.stdout


@on_engines(DOCKER)
def test_all_services_that_fail_are_reported_together(engine: EngineSession) -> None:
    services = """
      store: {image: 'redis:7'}
      app: {image: busybox, command: [sh, -c, 'echo no license key; exit 3'], expose: [80]}
      console: {image: busybox, command: 'true', expose: [80]}
      proxy: {image: busybox, depends_on: {app: {condition: service_healthy}}}
    """
    engine.write_files({"compose.yaml": f"services:{services}", "plan.yaml": PLAN})
    result = engine.run("weaklink", "run", "plan.yaml", "--smoke")
    for text in ("no license key", "console1 exited", "oneshot: true", "dependency failed: proxy1"):
        assert text in result.stdout + result.stderr
