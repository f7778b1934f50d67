"""Which Compose services are rejected, and what the containers of the others get."""

from __future__ import annotations

import socket
from pathlib import Path
from typing import Any

import pytest

from weaklink.apps.compose import isolation
from weaklink.apps.compose.loader import ComposeModel
from weaklink.harness.plan.external_references import find_server_hosts


def make_model(**services: dict[str, Any]) -> ComposeModel:
    complete = {name: {"image": name, **service} for name, service in services.items()}
    return ComposeModel("shop", "/shop", complete, secrets={"vault": {"external": True}})


def list_problems(service: dict[str, Any]) -> list[str]:
    model = make_model(api=service)
    return list(isolation.list_problems(model.services["api"], model))


def bind(source: object, **options: Any) -> dict[str, Any]:
    return {"type": "bind", "source": str(source), "target": "/mnt", **options}


@pytest.mark.parametrize(
    ("service", "cause"),
    [
        ({"key_of_a_later_version": 1}, "key_of_a_later_version"),
        ({"pid": "host"}, "`pid`"),
        ({"ipc": "host"}, "ipc: host"),
        ({"cgroup": "host"}, "cgroup: host"),
        ({"network_mode": "service:db"}, "service:db"),
        ({"volumes_from": ["db"]}, "volumes_from"),
        ({"cap_add": ["CAP_SYS_MODULE"]}, "SYS_MODULE"),
        ({"cap_add": ["all"]}, "cap_add"),
        ({"secrets": [{"source": "vault"}]}, "vault"),
        ({"build": {"secrets": [{"source": "vault"}]}}, "vault"),
        ({"build": {"additional_contexts": {"base": "service:base"}}}, "service:base"),
        ({"volumes": [{"type": "npipe"}]}, "npipe"),
        ({"volumes": [bind("/run/user/1/podman/podman.sock")]}, "engine's socket"),
        ({"volumes": [bind("/var/run/postgresql", read_only=True)]}, "machine's servers"),
        ({"volumes": [bind("/", read_only=True)]}, "machine's servers"),
        ({"volumes": [bind("/sys")]}, "cannot be copied"),
    ],
)
def test_shared_resource_is_rejected(service: dict[str, Any], cause: str) -> None:
    (problem,) = list_problems(service)
    assert cause in problem


@pytest.mark.parametrize(
    "service",
    [
        {"privileged": False, "x-note": "a"},
        {"ipc": "shareable", "network_mode": "bridge"},
        {"cap_add": ["IPC_LOCK"]},
        {"volumes": [bind("/proc", read_only=True)]},
        {"networks": {"a": {"ipv4_address": "10.0.0.5"}}, "command": ["10.0.0.50"]},
    ],
)
def test_harmless_setting_is_accepted(service: dict[str, Any]) -> None:
    assert list_problems(service) == []


def test_socket_is_rejected_whatever_its_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)  # The path of a socket must be short.
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("db")
    assert list_problems({"volumes": [bind(tmp_path / "db", read_only=True)]})


@pytest.mark.parametrize(
    ("source", "options", "is_copied"),
    [
        ("config", {}, True),
        ("config", {"read_only": True}, False),
        ("config", {"read_only": True, "bind": {"selinux": "z"}}, True),
        ("missing", {"read_only": True}, True),
        ("data", {"read_only": True}, True),
        (".", {"read_only": True}, True),
    ],
)
def test_bind_mount_is_copied_if_its_source_could_change(
    source: str, options: dict[str, Any], is_copied: bool, tmp_path: Path
) -> None:
    for name in ("config", "data"):
        (tmp_path / name).mkdir()
    model = make_model(
        api={"volumes": [bind(tmp_path / source, **options)]},
        writer={"volumes": [bind(tmp_path / "data")]},
    )
    container = isolation.derive_container("api", "api1", model)
    assert (len(container.copies), len(container.config["volumes"])) == (is_copied, not is_copied)


def test_replicas_share_only_named_volumes() -> None:
    mounts = [{"type": "volume", "source": "a", "target": "/a"}, {"type": "volume", "target": "/b"}]
    model = make_model(api={"volumes": mounts})
    first, second = (
        {mount["source"] for mount in isolation.derive_container("api", node, model).volumes}
        for node in ("api1", "api2")
    )
    assert first & second == {"a"}


def test_service_gets_the_image_that_another_builds() -> None:
    model = make_model(api={"build": {"context": "/a"}}, worker={"image": "api:latest"}, db={})
    (built,) = isolation.derive_builds(model, ["worker", "db"])
    images = [isolation.derive_container(name, name, model).image for name in model.services]
    assert images == [built, built, "db"]


def test_node_keeps_the_names_that_compose_gives_it() -> None:
    db = {"container_name": "box", "hostname": "host", "networks": {"a": {"aliases": ["sql"]}}}
    model = make_model(db=db, api={"links": ["db:store", "other:cache"]})
    aliases = isolation.derive_identity("db", "db2", 2, model).aliases
    assert set(aliases) == {"db", "box", "host", "sql", "store", "db2", "shop-db-2", "db.shop_a"}


@pytest.mark.parametrize(
    ("variable", "hosts"),
    [
        ("DSN=postgresql+asyncpg://u:p@a/db", "a"),
        ("BACKEND=db+postgresql://u:p@a/db", "a"),
        ("DSN=jdbc:mysql://a:3306/db", "a"),
        ("DSN=mongodb://u:p@a:1,b:2/db", "a b"),
        ("DSN=host=a user=u", "a"),
        ("DSN=u:p@tcp(a:3306)/db", "a"),
        ("ETCDCTL_ENDPOINTS=http://a:1,http://b:2", "a b"),
        ("NATS=nats://u:p@a,nats://u:p@b", "a b"),
        ("KAFKA_BOOTSTRAP_SERVERS=PLAINTEXT://a:9092", "a"),
        ("ETCD3_HOSTS='a:1','b:2'", "a b"),
        ('REDIS_HOSTS=["a:1", "b:2"]', "a b"),
        ("DB_HOST=10.0.0.1", "10.0.0.1"),
        ("DB_HOST=/var/run/postgresql", ""),
        ("RABBITMQ_DEFAULT_VHOST=orders", ""),
        ("RABBITMQ_VIRTUAL_HOST=orders", ""),
        ("MYSQL_ROOT_HOST=%", ""),
        ("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://a:9092", ""),
        ("DB_ALLOWED_HOSTS=a", ""),
        ("SITE_URL=https://a", ""),
    ],
)
def test_server_hosts_are_found_in_a_variable(variable: str, hosts: str) -> None:
    assert find_server_hosts(*variable.split("=", 1)) == hosts.split()


@pytest.mark.parametrize(
    ("host", "errors"),
    [("DB", 0), ("localhost", 0), ("[::1]", 0), ("host.docker.internal", 1), ("db,a,b", 1)],
)
def test_only_hosts_outside_the_project_are_rejected(host: str, errors: int) -> None:
    variables = {"DSN": f"postgres://{host}/shop"}
    assert len(list(isolation.check_variables("api", variables, {"db"}, ()))) == errors
