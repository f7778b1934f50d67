"""A scenario's `docker compose run` or `exec` becomes a container of the private copy."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from apps.tests.support.compose_files import require_compose
from weaklink.apps.compose.commands import parse_service_command
from weaklink.apps.compose.container_spec import COMMAND_CONTAINER, ContainerProject
from weaklink.apps.compose.options import ComposeOptions
from weaklink.apps.compose.system import ComposeSystem
from weaklink.harness.base.options import OptionErrors

COMPOSE = """
services:
  api: {image: app, ports: ["80:8000"], volumes: [/data]}
  smoke: {image: tests}
  tests: {image: tests, profiles: [test], depends_on: [fake], network_mode: host}
  fake: {image: fake, profiles: [test]}
  unsafe: {image: tests, profiles: [test], privileged: true}
"""


@pytest.fixture(scope="module")
def file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    require_compose()
    path = tmp_path_factory.mktemp("project") / "compose.yaml"
    path.write_text(COMPOSE)
    return path


def build(file: Path, arguments: str) -> ContainerProject:
    workload = {"command": ["docker", "compose", *shlex.split(arguments)]}
    return ComposeSystem(1, ComposeOptions(compose=(str(file),)), workload).container_project


@pytest.mark.parametrize(
    "command",
    ["npm run e2e", "docker run a", "docker compose up run", "sh -c 'docker compose run a'"],
)
def test_other_commands_are_not_recognized(command: str) -> None:
    assert parse_service_command(shlex.split(command)) is None


@pytest.mark.parametrize(
    ("arguments", "nodes", "local_ports"),
    [
        ("run --rm smoke", {"api1"}, []),
        ("run tests pytest", {"api1", "smoke1", "fake1"}, [80]),
        ("run api pytest", {"api1", "smoke1"}, []),
        ("exec -T api pytest", {"api1", "smoke1"}, [8000]),
    ],
)
def test_command_selects_the_nodes_and_its_localhost(
    file: Path, arguments: str, nodes: set[str], local_ports: list[int]
) -> None:
    project = build(file, arguments)
    assert project.dependencies.keys() == nodes
    assert project.command_ports == dict.fromkeys(local_ports, ("api1", "client"))


def test_exec_skips_the_entrypoint_and_shares_anonymous_volumes(file: Path) -> None:
    containers = build(file, "exec -it -e A=$B -w /src --user=7 api sh -e $C").containers
    expected = {
        "entrypoint": ["sh"],
        "command": ["-e", "$$C"],
        "environment": {"A": "$$B"},
        "working_dir": "/src",
        "user": "7",
    }
    assert containers[COMMAND_CONTAINER].config.items() >= expected.items()
    assert containers[COMMAND_CONTAINER].volumes == containers["api1"].volumes


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("run -v /:/host smoke", "option -v is not supported"),
        ("run -e TOKEN smoke", "no variable of the shell"),
        ("-f other.yaml run smoke", "it uses other.yaml"),
        ("run unsafe", "unsafe cannot be isolated"),
        ("run missing", "no such service"),
        ("run --rm", "names no service"),
    ],
)
def test_unusable_command_is_rejected(file: Path, arguments: str, message: str) -> None:
    with pytest.raises(OptionErrors, match=message):
        build(file, arguments)
