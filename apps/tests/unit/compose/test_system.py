"""How a plan's options and a Compose file determine the services, nodes and start order."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Any

import pytest
import yaml

from apps.tests.support.compose_files import build_compose_system, require_compose
from tests.support.options import option_errors
from weaklink.apps.checkpoints.store import CheckpointError
from weaklink.apps.compose.container_spec import ContainerAddress, StartCondition
from weaklink.apps.compose.containers.checkpoints import check_memory_mounts
from weaklink.apps.compose.system import ComposeSystem
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_built_plan
from weaklink.harness.clients.requests import ServiceRequest

FILE = Path("compose.yaml")
SHOP = {
    "api": {"expose": [8000], "depends_on": ["db"], "restart": "on-failure"},
    "db": {"image": "postgres"},
}


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_compose()
    monkeypatch.chdir(tmp_path)


def build(file_services: dict[str, Any], /, **options: Any) -> ComposeSystem:
    services = {name: {"image": "app", **service} for name, service in file_services.items()}
    FILE.write_text(yaml.safe_dump({"name": "shop", "services": services}))
    return build_compose_system(FILE, **options)


def get_variables(system: ComposeSystem, node: str) -> dict[str, str]:
    return system.container_project.containers[node].config["environment"]


@pytest.mark.parametrize(
    ("options", "path", "code"),
    [
        ({"compose": []}, "compose", "invalid-value"),
        ({"compose": "missing.yaml"}, "compose", "unreadable-file"),
        ({"env_file": "missing.env"}, "env_file", "unreadable-file"),
        ({"exclude": ["dbb"]}, "exclude.0", "unknown-name"),
        ({"exclude": ["api", "db"]}, "compose", "invalid-value"),
        ({"services": {"apii": {"replicas": 2}}}, "services.apii", "unknown-name"),
        ({"services": {"api": {"depends_on": "dbb"}}}, "services.api.depends_on", "unknown-name"),
        ({"services": {"db": {"depends_on": "api"}}}, "services", "conflict"),
        ({"services": {"db": {"port": "none", "etcd": {}}}}, "services.db.port", "missing-key"),
        (
            {"services": {"api": {"environment": {"A": "{dbb}"}}}},
            "services.api.environment.A",
            "unknown-name",
        ),
    ],
)
def test_invalid_option_is_reported(options: dict[str, Any], path: str, code: str) -> None:
    assert option_errors(build, SHOP, **options) == [(path, code)]


def test_proxy_backend_is_refused() -> None:
    build(SHOP)
    plan = {
        "system": {"compose": str(FILE)},
        "workload": {"operations": {"order": {"post": "/", "service": "api"}}},
        "driver_options": {"network_backend": "proxy"},
    }
    with pytest.raises(PlanError) as caught:
        load_built_plan(plan)
    assert [issue.path for issue in caught.value.issues] == ["driver_options.network_backend"]


def test_missing_compose_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(Path.cwd()))
    assert option_errors(build, SHOP) == [("compose", "unsupported")]


@pytest.mark.parametrize(
    ("services", "nodes"),
    [
        ({"es01": {}, "es02": {}}, {"es": ("es1", "es2")}),
        ({"n-1": {}, "n-2": {}}, {"n": ("n-1", "n-2")}),
        ({"db1": {}, "db2": {"image": "other"}}, {"db1": ("db1",), "db2": ("db2",)}),
        ({"db": {}, "db1": {}, "db2": {}}, {"db": ("db-1",), "db1": ("db1",), "db2": ("db2",)}),
        ({"s3": {"scale": 2}}, {"s3": ("s3-1", "s3-2")}),
        ({"Web.App": {}}, {"web-app": ("web-app1",)}),
        ({"client": {}}, {"client-service": ("client-service1",)}),
    ],
)
def test_services_and_nodes_are_named(services: dict[str, Any], nodes: dict[str, Any]) -> None:
    assert build(services).services == nodes


def test_services_whose_names_collide_are_rejected() -> None:
    assert option_errors(build, {"a.b": {}, "a-b": {}}) == [("compose", "conflict")]


def test_node_waits_for_stubs_jobs_and_all_replicas() -> None:
    api = {"depends_on": ["db", "seed", "unused"]}
    additions = {
        "db": {"replicas": 2},
        "seed": {"oneshot": True},
        "psp": {"stub": {"GET /": {"status": 200}}},
    }
    system = build(
        {"api": api, "db": {}, "seed": {}, "unused": {}}, exclude="unused", services=additions
    )
    assert system.container_project.dependencies["api1"] == {
        "db1": StartCondition.STARTED,
        "db2": StartCondition.STARTED,
        "seed": StartCondition.READY,
        "psp1": StartCondition.READY,
    }


def test_stub_takes_the_port_and_the_names_of_its_service() -> None:
    psp = {"expose": [9000], "container_name": "payments", "privileged": True}
    project = build(
        SHOP | {"psp": psp}, services={"psp": {"stub": {"GET /": {"status": 200}}}}
    ).container_project
    assert "psp1" not in project.containers
    assert project.ports["psp1"] == {"client": 9000}
    assert "payments" in project.identities["psp1"].aliases


@pytest.mark.parametrize(
    ("options", "restarted"),
    [
        ({}, {"api1"}),
        ({"restart": "always"}, {"api1", "db1"}),
        ({"services": {"api": {"restart": "no"}}}, set()),
    ],
)
def test_most_specific_restart_policy_applies(options: dict[str, Any], restarted: set[str]) -> None:
    system = build(SHOP, **options)
    nodes = system.container_project.containers
    assert {
        node for node in nodes if system.service_of(node).node_settings.restart_on_exit
    } == restarted


@pytest.mark.slow
def test_plan_replaces_an_outside_server_with_a_service() -> None:
    services = SHOP | {"api": {"environment": {"DSN": "postgres://db.example.com/shop"}}}
    assert option_errors(build, services) == [("compose", "external-reference")]
    system = build(services, services={"api": {"environment": {"DSN": "{db}"}}})
    assert get_variables(system, "api1") == {"DSN": "postgresql://postgres@db1:5432/postgres"}


def test_shell_variables_do_not_reach_the_file(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in "ABC":
        monkeypatch.setenv(name, "shell")
    system = build({"api": {"environment": ["A=${A:-default}", "B=$B", "C"]}}, variables={"B": "$"})
    assert get_variables(system, "api1") == {"A": "default", "B": "$$", "C": None}
    assert system.container_project.ignored_variables == ("A",)


@pytest.mark.slow
def test_changed_env_file_is_read_again() -> None:
    build({"api": {"environment": {"A": "$A"}}})
    for version in (1, 2):
        Path(".env").write_text(f"A={version}")
        os.utime(".env", (version, version))
        assert get_variables(build_compose_system(FILE), "api1") == {"A": str(version)}


@pytest.mark.parametrize(
    ("services", "expected"),
    [
        ({"api-1": {}, "api-2": {}}, {"api"}),
        ({"app1": {"command": "a --id 1"}, "app2": {"command": "a --id 2"}}, {"app"}),
        ({"app1": {"command": "serve"}, "app2": {"command": "work"}}, {"app1", "app2"}),
        ({"app1": {"expose": [80]}, "app2": {"expose": [81]}}, {"app1", "app2"}),
        ({"app1": {}, "app2": {"depends_on": ["app1"]}}, {"app1", "app2"}),
        ({"api-v1": {}, "api-v2": {}}, {"api-v1", "api-v2"}),
        (
            {f"db{i}": {"image": "postgres", "environment": {"POSTGRES_USER": i}} for i in "12"},
            {"db1", "db2"},
        ),
    ],
)
def test_only_interchangeable_services_are_grouped(
    services: dict[str, Any], expected: set[str]
) -> None:
    assert set(build(services).services) == expected


@pytest.mark.parametrize("variable", ["EMAIL_HOST", "MAIL_HOST", "MAIL_SERVER", "SMTP_HOST"])
def test_outside_mail_server_is_rejected(variable: str) -> None:
    services = {"api": {"environment": {variable: "smtp.example.com", "EMAIL_HOST_USER": "me"}}}
    assert option_errors(build, services) == [("compose", "external-reference")]


def test_variable_may_point_at_the_host_of_a_stub() -> None:
    api = {"expose": [80], "environment": {"SMTP_URL": "smtp://smtp.mailer.io:2525"}}
    stub = {"stub": "smtp", "hosts": "SMTP.mailer.io:2525"}
    project = build({"api": api}, services={"mail": stub}).container_project
    assert "smtp.mailer.io" in project.identities["mail1"].aliases
    assert list(project.ports["mail1"].values()) == [25, 465, 587, 2525]


@pytest.mark.parametrize(
    ("host", "code"),
    [
        *((host, "conflict") for host in ("api", "taken.io", "fixed.io")),
        *((host, "invalid-value") for host in ("https://a.io", "*.a.io", "10.0.0.1", "a.io:70000")),
    ],
)
def test_unusable_host_of_a_stub_gives_one_error(host: str, code: str) -> None:
    api = {"expose": [80], "extra_hosts": ["fixed.io:192.0.2.1"]}
    stubs = {"a": {"stub": "smtp", "hosts": host}, "b": {"stub": "smtp", "hosts": "taken.io"}}
    assert option_errors(lambda: build({"api": api}, services=stubs)) == [
        ("services.a.hosts", code)
    ]


def test_random_root_password_is_replaced_with_a_known_one() -> None:
    written = {"MARIADB_RANDOM_ROOT_PASSWORD": "1", "MYSQL_USER": "u", "MYSQL_PASSWORD": "p"}
    services = SHOP | {"db": {"image": "mariadb", "environment": written}}
    system = build(services, services={"api": {"environment": {"URL": "{db}"}}})
    variables = get_variables(system, "db1")
    assert not variables["MARIADB_RANDOM_ROOT_PASSWORD"] and variables["MYSQL_PASSWORD"] == "p"
    assert f"//root:{variables['MARIADB_ROOT_PASSWORD']}@" in get_variables(system, "api1")["URL"]


def test_data_in_a_tmpfs_prevents_checkpoints() -> None:
    system = build({"api": {"tmpfs": "/tmp"}, "db": {"tmpfs": ["/run/db", "/var/lib/db:size=1g"]}})
    with pytest.raises(CheckpointError, match="db keeps /var/lib/db in a tmpfs"):
        check_memory_mounts(system.container_project)


def test_command_of_a_request_runs_in_the_container() -> None:
    address = ContainerAddress("api1", "127.0.0.1", {}, exec_prefix=("echo", "inside"))
    request = ServiceRequest(service="api", run=["true"])
    target = build(SHOP).resolve_target(request, {"api1": address})

    async def capture_output() -> str:
        return (await target.capture_command(["true"])).stdout

    assert asyncio.run(capture_output()).strip() == "inside true"
