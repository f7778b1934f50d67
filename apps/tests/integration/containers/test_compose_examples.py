"""Run the Compose examples of the documentation on Docker and on rootless Podman."""

from __future__ import annotations

import re

from apps.tests.support.container_engines import (
    DOCKER,
    DOCKER_GROUP,
    PODMAN,
    REMOTE_SOCKET,
    REMOTE_TCP,
    EngineSession,
    on_engines,
)
from tests.support.paths import ROOT
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK


@on_engines(DOCKER, PODMAN, REMOTE_SOCKET, REMOTE_TCP)
def test_correct_shop_passes(engine: EngineSession) -> None:
    result = engine.run_plan(engine.copy_example("compose-shop"))
    assert result.exit_code == EXIT_OK


@on_engines(DOCKER, PODMAN, REMOTE_SOCKET, REMOTE_TCP)
def test_lost_orders_are_found(engine: EngineSession) -> None:
    result = engine.run_plan(engine.copy_example("compose-shop"), BUG="lost")
    assert result.failed_checks == ["every accepted order is charged"]


@on_engines(DOCKER, PODMAN, REMOTE_SOCKET, REMOTE_TCP)
def test_etcd_is_linearizable(engine: EngineSession) -> None:
    result = engine.run_plan(engine.copy_example("compose-etcd"))
    assert result.exit_code == EXIT_OK


@on_engines(DOCKER, PODMAN, REMOTE_SOCKET, REMOTE_TCP)
def test_stale_serializable_reads_are_found(engine: EngineSession) -> None:
    result = engine.run_plan(engine.copy_example("compose-etcd"), READ_MODE="serializable")
    assert result.failed_checks == ["linearizable"]


@on_engines(DOCKER_GROUP)
def test_how_to_guide_reaches_its_verdicts(engine: EngineSession) -> None:
    plan = engine.copy_example("compose-shop")
    plan.unlink()
    assert engine.run("weaklink", "init", "compose.yaml", cwd=plan.parent).returncode == EXIT_OK
    assert engine.run_plan(plan).exit_code == EXIT_OK
    guide = (ROOT / "apps/docs/how-to/compose.md").read_text()
    plan.write_text(guide.partition("```yaml\n")[2].partition("```")[0])
    smoke_test = engine.run("weaklink", "run", "plan.yaml", "--smoke", cwd=plan.parent)
    assert smoke_test.returncode == EXIT_OK
    assert engine.run_plan(plan).exit_code == EXIT_OK
    assert engine.run_plan(plan, BUG="lost").failed_checks == ["every accepted order is charged"]


# One request uses the variable, and the other the port that the Compose file publishes.
PLACE_ORDER = """
import json, os, random, urllib.request
order = {"id": random.randrange(10**9), "item": 1}
urllib.request.urlopen(os.environ["BASE_URL"] + "/orders", json.dumps(order).encode())
urllib.request.urlopen("http://localhost:8000/orders/{id}".format(**order))
"""


@on_engines(DOCKER, PODMAN, REMOTE_SOCKET, REMOTE_TCP)
def test_sweep_of_compose_file_finds_lost_charge(engine: EngineSession) -> None:
    directory = engine.copy_example("compose-shop").parent
    result = engine.run(
        *("weaklink", "sweep", "compose.yaml", "--set", "system.variables.BUG=lost"),
        *("--set", "recovery_time=15s", "--set", "settle=2s"),
        *("--step", "COMMIT of INSERT INTO charges", "--effect", "crash-before"),
        *("--", "python", "-c", PLACE_ORDER),
        cwd=directory,
    )
    assert result.returncode == EXIT_FAILED
    assert re.search(r"LOST .*\n(.*\n)*? *Fault: crash worker", result.stdout)
    reproduce = re.findall(r"Reproduce: (.*)", result.stdout)[0]
    assert engine.run("sh", "-c", reproduce, cwd=directory).returncode == EXIT_FAILED
