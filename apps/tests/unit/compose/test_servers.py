"""The ports and credentials that Weaklink takes from a Compose service."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

import pytest

from weaklink.apps.compose.loader import ComposeModel
from weaklink.apps.compose.servers import find_endpoint, find_project_logins

MODEL = ComposeModel("shop")


def find_url(service: dict[str, Any], model: ComposeModel = MODEL) -> str:
    endpoint = find_endpoint(service, model)
    return endpoint.url.format(address="h", client=endpoint.ports[0])


@pytest.mark.parametrize(
    ("image", "command", "variables", "url"),
    [
        ("postgres:17", "", "", "postgresql://postgres@h:5432/postgres"),
        ("a.b:5000/postgres@sha256:1", "", "POSTGRES_USER=u", "postgresql://u@h:5432/u"),
        ("postgis", "", "POSTGRES_PASSWORD=a$$/ POSTGRES_DB=d", "postgresql://postgres:a%24%2F@h:5432/d"),
        ("postgres", "-p 1", "PGPORT=2", "postgresql://postgres@h:1/postgres"),
        ("postgres", "postgres -c port=1", "", "postgresql://postgres@h:1/postgres"),
        ("postgres", "", "PGPORT=2", "postgresql://postgres@h:2/postgres"),
        ("mysql", "", "MYSQL_USER=u MYSQL_ROOT_PASSWORD=r", "mysql://root:r@h:3306"),
        ("mysql", "", "MYSQL_USER=u MYSQL_ALLOW_EMPTY_PASSWORD=1", "mysql://root@h:3306"),
        ("mysql", "", "MYSQL_USER=u MYSQL_ROOT_PASSWORD=r MYSQL_ROOT_HOST=x", "mysql://u@h:3306"),
        ("mariadb", "--port=1", "MARIADB_USER=u MYSQL_PASSWORD=p", "mysql://u:p@h:1"),
        ("redis", "--requirepass p", "", "redis://:p@h:6379"),
        ("redis", "sh -c 'exec redis-server --requirepass $$P'", "P=p", "redis://:p@h:6379"),
        ("redis", "", "REDIS_PASSWORD=ignored", "redis://h:6379"),
        ("bitnami/redis", "", "REDIS_PASSWORD=p REDIS_PORT_NUMBER=1", "redis://:p@h:1"),
        ("tools", "/bin/etcd --listen-client-urls=http://a:1,http://b:2", "", "http://h:1"),
        ("etcd", "", "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:1", "http://h:1"),
        ("rabbitmq", "", "RABBITMQ_DEFAULT_USER=u RABBITMQ_DEFAULT_VHOST=v", "amqp://u@h:5672/v"),
        ("mongo", "", "MONGO_INITDB_ROOT_USERNAME=u", "mongodb://u@h:27017"),
    ],
)  # fmt: skip
def test_url_has_the_port_and_the_credentials(
    image: str, command: str, variables: str, url: str
) -> None:
    environment = dict(entry.split("=") for entry in variables.split())
    service = {"image": image, "command": shlex.split(command), "environment": environment}
    assert find_url(service) == url


@pytest.mark.parametrize(
    ("service", "server"),
    [
        ({"image": "postgres", "command": ["psql", "-h", "postgres"]}, ""),
        ({"image": "redis", "command": ["sh", "-c", "redis-cli ping"]}, ""),
        ({"image": "postgres-exporter"}, ""),
        ({"image": "app", "command": ["wait-for", "postgres"]}, ""),
    ],
)
def test_tools_are_not_taken_for_servers(service: dict[str, Any], server: str) -> None:
    assert find_endpoint(service, MODEL).server == server


@pytest.mark.parametrize(
    ("service", "ports"),
    [
        ({}, ()),
        ({"ports": [{"target": 2}, {"target": 3, "protocol": "udp"}], "expose": [1, 2]}, (2, 1)),
        ({"expose": ["7000-7005", "53/udp", "81/tcp"]}, (7000, 81)),
        ({"image": "rabbitmq", "expose": ["15672"]}, (5672, 15672)),
    ],
)
def test_client_port_comes_first(service: dict[str, Any], ports: tuple[int, ...]) -> None:
    assert find_endpoint(service, MODEL).ports == ports


@pytest.mark.parametrize(
    "variables",
    [
        {"URL": "postgresql+asyncpg://u:%70@db:1/d?ssl=off"},
        {"DSN": "u:p@tcp(db:1)/d"},
        {"DSN": "host=db user=u password=p dbname=d"},
        {"DSN": "Host=db;Database=d;User Id=u;Password=p"},
        {"DB_USER": "u", "DB_PASS": "p", "DB_NAME": "d", "MAIL_USER": "x"},
        {"PGUSER": "u", "PGPASSWORD": "p", "PGDATABASE": "d"},
    ],
)
def test_login_is_found_in_the_variables_of_a_client(variables: dict[str, str]) -> None:
    model = ComposeModel("shop", services={"api": {"environment": variables}})
    (login,) = find_project_logins(model).values()
    assert (
        find_endpoint({}, model, "postgres", login).url == "postgresql://u:p@{address}:{client}/d"
    )


@pytest.mark.parametrize("source", ["file", "content"])
def test_password_is_read_from_a_secret(source: str, tmp_path: Path) -> None:
    (tmp_path / "password").write_text("p\n")
    values = {"file": str(tmp_path / "password"), "content": "p"}
    service = {
        "image": "mysql",
        "environment": {"MYSQL_ROOT_PASSWORD_FILE": "/run/secrets/root"},
        "secrets": [{"source": "db", "target": "root"}],
    }
    model = ComposeModel("shop", secrets={"db": {source: values[source]}})
    assert find_url(service, model) == "mysql://root:p@h:3306"


@pytest.mark.parametrize(
    ("arguments", "url"),
    [
        (["/etc/redis/a.conf"], "redis://:a%20b@h:2"),
        (["/etc/redis/a.conf", "--port", "3"], "redis://:a%20b@h:3"),
        (["/etc/redis/missing.conf"], "redis://h:6379"),
    ],
)
def test_redis_configuration_file_is_read(arguments: list[str], url: str, tmp_path: Path) -> None:
    (tmp_path / "a.conf").write_text('port 1\nport 2\nrequirepass "a b"\n# requirepass old\n')
    mount = {"type": "bind", "source": str(tmp_path), "target": "/etc/redis"}
    assert find_url({"image": "redis", "command": arguments, "volumes": [mount]}) == url
