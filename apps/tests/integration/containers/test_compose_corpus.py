"""Each file in apps/tests/data/compose gives a valid, isolated project or a clear rejection.

The driver derives the project for a fake engine, and `docker compose config` validates it. In the
files, the names that belong to the user start with "users-".
"""

from __future__ import annotations

import json
import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

import pytest
import yaml

from apps.tests.support.compose_files import build_compose_system, require_compose
from apps.tests.support.paths import DATA
from weaklink.apps.compose.container_spec import ContainerProject
from weaklink.apps.compose.containers import project as project_module
from weaklink.apps.compose.containers.compose_command import compose_environment, find_compose
from weaklink.apps.compose.containers.engine_address import EngineAddress
from weaklink.apps.compose.containers.project import EngineProject
from weaklink.harness.base.options import OptionErrors

CORPUS = DATA / "compose"
Document = Mapping[str, Any]

# For each file: the options that it needs, and the client port of each container.
ACCEPTED: dict[str, tuple[dict[str, Any], dict[str, int | None]]] = {
    "backing-services": (
        {},
        {"app1": None, "broker1": 5672, "kafka1": 9092, "mail1": 1025, "search1": None},
    ),
    "bind-mounts": ({}, {"web1": 8000, "proxy1": 443}),
    "cluster": ({}, {"etcd1": 4001, "etcd2": 4001, "etcd3": 4001}),
    "engine-socket": ({"exclude": ["proxy"]}, {"api1": 8000}),
    "existing-volumes": ({}, {"store1": 7000}),
    "hardened": ({}, {"api1": 8000, "offline1": None}),
    "host-network": (
        {"compose": ["host-network.yaml", "host-network.override.yaml"]},
        {"api1": 8000},
    ),
    "migration": ({}, {"db1": 5432, "migrate": None, "api1": 8000, "worker1": None}),
    "networks": ({}, {"api1": 8000, "cache1": 6379, "db1": 5432}),
    "outside-database": ({"allow_external": ["DATABASE_URL"]}, {"api1": 8000, "worker1": None}),
    "profiles": ({"profiles": ["app"]}, {"api1": 8000}),
    "replicas": ({}, {"api1": 8000, "api2": 8000, "api3": 8000, "worker1": None, "worker2": None}),
    "reuse": (
        {"exclude": ["worker"], "services": {"api": {"replicas": 1}}},
        {"api1": 8000, "db1": 5433},
    ),
    "secrets": ({"variables": {"TOKEN": "a$b"}}, {"db1": 3306, "cache1": 6380, "api1": 8000}),
    "variables": ({"variables": {"MODE": "test"}}, {"api1": 3000, "cache1": 6379}),
    "web-and-database": ({}, {"web1": 8000, "db1": 5432}),
}
# For each file that is rejected without options: a pattern for each error, with cause and remedy.
REJECTED = {
    "engine-socket": [r"service proxy .* engine's socket.*`exclude: \[proxy\]`"],
    "fixed-address": [r"service peer .* 10\.99\.0\.5; use the service's name"],
    "host-network": [r"service api .*`network_mode: host`.* override file"],
    "missing-env-file": [r"env file \S+/\.env\.production not found.*; create it"],
    "outside-database": [
        rf"service {name} points at db\.example\.com.*`allow_external: \[DATABASE_URL\]`"
        for name in ("api", "worker")
    ],
    "privileged": [
        r"service agent .*`privileged`.*`exclude: \[agent\]`",
        r"service clock .*SYS_TIME.*`exclude: \[clock\]`",
    ],
    "profiles": ["no service is left to run; check `profiles`"],
    "variables": [r"services\.api\..* MODE .*set it in `variables`"],
}


@pytest.fixture(autouse=True)
def in_corpus(monkeypatch: pytest.MonkeyPatch) -> None:
    require_compose()
    monkeypatch.chdir(CORPUS)


def resolve(file: Path, **variables: str) -> Document:
    """Return a file as Compose understands it, and assert that Compose accepts it."""
    result = subprocess.run(
        [*find_compose(), f"--file={file}", "--profile=*", "config", "--format=json"],
        env=compose_environment() | variables,
        capture_output=True,
        text=True,
    )
    assert (result.returncode, result.stderr) == (0, "")
    return json.loads(result.stdout)


@pytest.fixture
def derive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Callable[[ContainerProject], list[Document]]]:
    """Return a function that lists the files that a run passes to Compose: builds come first."""
    documents: list[Document] = []
    projects: list[EngineProject] = []

    def record(project: EngineProject, document: Document, *_: object) -> None:
        file = tmp_path / project.name / "compose.json"
        file.write_text(json.dumps(document))
        documents.append(resolve(file))
        for secret in documents[-1].get("secrets", {}).values():
            assert Path(secret["file"]).is_file()

    def derive(model: ContainerProject) -> list[Document]:
        projects.append(project := EngineProject(EngineAddress("unix:///fake"), model))
        project.api.inspect_image.return_value = {"Config": {"Volumes": {"/declared": {}}}}
        workspace = MagicMock(path=str(project.directory), locate=str)
        workspace.helpers.start.return_value.id = "holder"
        monkeypatch.setattr(project_module, "open_workspace", lambda *_: workspace)
        project.open()
        project.create_containers(tmp_path / "results", limits_volumes=False)
        return documents

    def call_now(function: Callable[..., object], *args: object) -> Future[object]:
        future: Future[object] = Future()
        future.set_result(function(*args))
        return future

    # MagicMock sets up its methods on first use. A second thread can get an endless `__iter__`.
    monkeypatch.setattr(project_module, "start_thread", call_now)
    for name in ("connect", "ProjectReaper"):
        monkeypatch.setattr(project_module, name, MagicMock())
    monkeypatch.setattr(EngineProject, "_run_compose", record)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    yield derive
    for project in projects:
        project.close()


@pytest.mark.parametrize("name", ACCEPTED)
def test_derived_project_is_valid_and_isolated(
    name: str, derive: Callable[[ContainerProject], list[Document]], tmp_path: Path
) -> None:
    options, ports = ACCEPTED[name]
    model = build_compose_system(CORPUS / f"{name}.yaml", **options).container_project
    *builds, derived = derive(model)

    assert {
        service: model.ports.get(service, {}).get("client") for service in derived["services"]
    } == ports
    for build in builds:
        ((_, service),) = build["services"].items()
        assert service["image"].startswith("weaklink-build:")
        assert "users-" not in json.dumps(build)
    assert not derived.get("networks")
    for volume in derived["volumes"].values():
        assert volume.keys() == {"name", "external"}
        assert volume["name"].startswith(derived["name"])
    for service in derived["services"].values():
        assert "users-" not in json.dumps({**service, "environment": None})
        assert not service.keys() & {"container_name", "ports", "networks", "restart", "build"}
        assert service["network_mode"] == "container:holder"
        for profile in re.findall(r"seccomp[:=]([^']+)", str(service.get("security_opt"))):
            assert (tmp_path / derived["name"] / profile).is_file()
        for mount in service["volumes"]:
            if mount["type"] == "volume":
                assert mount["source"] in derived["volumes"]
            elif mount["type"] == "bind" and mount["source"] != "/dev/null":
                source = Path(mount["source"])
                is_copy = source.is_relative_to(tmp_path.resolve())
                assert is_copy or (mount.get("read_only") and source.exists())


@pytest.mark.parametrize("name", REJECTED)
def test_rejection_names_the_cause_and_the_remedy(name: str) -> None:
    with pytest.raises(OptionErrors) as raised:
        build_compose_system(CORPUS / f"{name}.yaml")
    for error, pattern in zip(raised.value.errors, REJECTED[name], strict=True):
        assert re.search(pattern, error.message)
        assert "hunter2" not in error.message


def test_every_file_is_tested() -> None:
    names = {path.stem for path in CORPUS.glob("*.yaml") if ".override" not in path.name}
    assert names == ACCEPTED.keys() | REJECTED.keys()
    assert len(names) >= 15


def list_features(document: Document) -> Iterator[str]:
    """Yield the keys of a resolved file's services, and the notable ways in which it uses them."""
    for volume in document.get("volumes", {}).values():
        if volume.get("external"):
            yield "external volume"
        elif not volume["name"].startswith(document["name"]):
            yield "volume with a name"
    for service in document["services"].values():
        yield from (key for key, value in service.items() if value)
        yield from service.get("deploy", ())
        yield from (edge["condition"] for edge in service.get("depends_on", {}).values())
        yield from ("fixed host port" for port in service.get("ports", ()) if "published" in port)
        for mount in service.get("volumes", ()):
            if mount["type"] == "volume":
                yield "named volume" if "source" in mount else "anonymous volume"
            elif mount.get("source", "").endswith("docker.sock"):
                yield "engine socket"
            elif mount["type"] == "bind":
                yield "read-only bind" if mount.get("read_only") else "writable bind"


def test_files_cover_what_real_projects_use() -> None:
    # From a survey of 20 open-source projects and the 39 samples of awesome-compose.
    surveyed = {
        "image", "environment", "depends_on", "fixed host port", "named volume", "anonymous volume",
        "command", "interpolation", "writable bind", "restart", "build", "healthcheck", "env_file",
        "read-only bind", "service_healthy", "container_name", "entrypoint", "networks", "profiles",
        "engine socket", "volume with a name", "external volume", "expose", "secrets", "replicas",
        "service_completed_successfully", "network_mode",
    }  # fmt: skip
    used = set()
    for name in ACCEPTED:
        file = CORPUS / f"{name}.yaml"
        used |= set(list_features(resolve(file, MODE="test"))) - {"networks"}  # It has a default.
        written = yaml.safe_load(file.read_text())["services"]
        used |= {key for service in written.values() for key in service}
        used |= {"interpolation"} if "${" in str(written) else set()
    assert surveyed - used == set()
