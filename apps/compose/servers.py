"""Derive a service's ports and URL from a Compose file, without an engine.

The name of a stock image only gives the defaults of `port` and `protocol`. `init` and `sweep`
observe both in the running project.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path, PurePosixPath
from urllib.parse import quote

from msgspec import Struct

from weaklink.apps.compose.container_spec import DATABASE_PROTOCOLS
from weaklink.apps.compose.loader import ComposeModel, ServiceConfig, get_environment, unescape
from weaklink.apps.compose.logins import DatabaseLogin, list_logins

HTTP_URL = "http://{address}:{client}"


class Endpoint(Struct, frozen=True):
    """Where a service listens.

    Attributes:
        ports: Its TCP ports. Clients connect to the first. A worker has none.
        url: Its URL, with the placeholders `{address}` and `{client}`.
        server: The kind of server, such as "postgres", or "" if it is not recognized.
    """

    ports: tuple[int, ...] = ()
    url: str = HTTP_URL
    server: str = ""


class _ServerKind(Struct, frozen=True):
    """How to recognize a server. The patterns match the names of its image and its program.

    Attributes:
        port_variables: The variables that set its port, or a URL with that port.
    """

    image_pattern: str
    program_pattern: str
    port: int
    scheme: str
    find_login: Callable[[Mapping[str, str], Sequence[str]], DatabaseLogin] = lambda *_: (
        DatabaseLogin()
    )
    port_variables: tuple[str, ...] = ()


def _first_value(variables: Mapping[str, str], *names: str) -> str:
    return next(filter(None, map(variables.get, names)), "")


def find_option(words: Sequence[str], *flags: str) -> str:
    """Return the value of the first of these command-line options, or ""."""
    for word, following in zip(words, [*words[1:], ""], strict=False):
        flag, equals, value = word.partition("=")
        if flag in flags:
            return value if equals else following
    return ""


def _postgres_login(variables: Mapping[str, str], words: Sequence[str]) -> DatabaseLogin:
    user = _first_value(variables, "POSTGRES_USER", "POSTGRESQL_USERNAME", "POSTGRESQL_USER")
    password = _first_value(variables, "POSTGRES_PASSWORD", "POSTGRESQL_PASSWORD")
    database = _first_value(variables, "POSTGRES_DB", "POSTGRESQL_DATABASE")
    return DatabaseLogin(user or "postgres", password, database or user or "postgres")


def _mysql_login(variables: Mapping[str, str], words: Sequence[str]) -> DatabaseLogin:
    def get(suffix: str) -> str:
        return _first_value(variables, f"MARIADB_{suffix}", f"MYSQL_{suffix}")

    root_settings = ("ROOT_PASSWORD", "ALLOW_EMPTY_PASSWORD", "ALLOW_EMPTY_ROOT_PASSWORD")
    if get("USER") and not (any(map(get, root_settings)) and get("ROOT_HOST") in ("", "%")):
        return DatabaseLogin(get("USER"), get("PASSWORD"), get("DATABASE"))
    return DatabaseLogin("root", get("ROOT_PASSWORD"), get("DATABASE"))


def _redis_login(variables: Mapping[str, str], words: Sequence[str]) -> DatabaseLogin:
    arguments = _first_value(variables, "REDIS_ARGS", "VALKEY_EXTRA_FLAGS").split()
    password = find_option([*words, *arguments], "--requirepass")
    if "bitnami" in words[0]:  # The official image ignores these variables.
        password = password or _first_value(variables, "REDIS_PASSWORD", "VALKEY_PASSWORD")
    return DatabaseLogin(password=password)


def _login_from(*names: str) -> Callable[[Mapping[str, str], Sequence[str]], DatabaseLogin]:
    return lambda variables, _: DatabaseLogin(*(variables.get(name, "") for name in names))


_SERVER_KINDS = {
    "postgres": _ServerKind(
        r"postgres(ql)?|postgis|pgvector|timescaledb(-ha)?|pgautoupgrade",
        "postgres",
        5432,
        "postgresql",
        _postgres_login,
        port_variables=("PGPORT", "POSTGRESQL_PORT_NUMBER"),
    ),
    "mysql": _ServerKind(
        "mysql(-server)?|mariadb|percona(-server)?",
        "mysqld|mariadbd",
        3306,
        "mysql",
        _mysql_login,
        port_variables=("MYSQL_TCP_PORT",),
    ),
    "redis": _ServerKind(
        "redis(-stack(-server)?)?|valkey|keydb",
        "(redis|redis-stack|valkey|keydb)-server",
        6379,
        "redis",
        _redis_login,
        port_variables=("REDIS_PORT_NUMBER", "VALKEY_PORT_NUMBER"),
    ),
    "etcd": _ServerKind(
        "(.*-)?etcd",
        "etcd",
        2379,
        "http",
        port_variables=("ETCD_LISTEN_CLIENT_URLS",),
    ),
    "rabbitmq": _ServerKind(
        "rabbitmq",
        "rabbitmq-server",
        5672,
        "amqp",
        _login_from("RABBITMQ_DEFAULT_USER", "RABBITMQ_DEFAULT_PASS", "RABBITMQ_DEFAULT_VHOST"),
    ),
    "mongodb": _ServerKind(
        "mongo(db)?",
        "mongod",
        27017,
        "mongodb",
        _login_from("MONGO_INITDB_ROOT_USERNAME", "MONGO_INITDB_ROOT_PASSWORD"),
    ),
    "memcached": _ServerKind("memcached", "memcached", 11211, "memcached"),
    "nats": _ServerKind("nats", "nats-server", 4222, "nats"),
}


def find_endpoint(
    service: ServiceConfig,
    model: ComposeModel,
    protocol: str = "",
    login: DatabaseLogin | None = None,
) -> Endpoint:
    """Return the ports and the URL of one of the `model`'s services.

    `protocol` and the nonempty parts of `login` replace what the service's definition implies.

    >>> database = {"image": "postgres:17", "environment": {"POSTGRES_PASSWORD": "a@b"}}
    >>> find_endpoint(database, ComposeModel("shop")).url
    'postgresql://postgres:a%40b@{address}:{client}/postgres'
    """
    declared = _list_declared_ports(service)
    variables = _read_file_variables(service, model) | get_environment(service)
    words = split_command(service, variables)

    for name, kind in _SERVER_KINDS.items():
        if name == protocol or (not protocol and _runs_server(service, words, kind)):
            if name == "redis":
                words += _read_redis_options(service, words)
            implied = kind.find_login(variables, [service.get("image", ""), *words])
            login = login or implied
            login = DatabaseLogin(
                login.user or implied.user, login.password, login.database or implied.database
            )

            is_default = kind.port in declared or not declared or name != "etcd"
            port = _find_configured_port(kind, variables, words) or (
                kind.port if is_default else declared[0]
            )
            return Endpoint(tuple(dict.fromkeys((port, *declared))), _format_url(kind, login), name)
    return Endpoint(declared, HTTP_URL.replace("http", protocol or "http"))


def is_database_program(name: str) -> bool:
    """Return whether a program is a server whose data a sweep could compare."""
    return any(
        re.fullmatch(_SERVER_KINDS[protocol].program_pattern, name)
        for protocol in DATABASE_PROTOCOLS
    )


def find_project_logins(model: ComposeModel) -> dict[str, DatabaseLogin]:
    """Return the possible logins in the variables of all services, by "service.VARIABLE"."""
    return {
        f"{name}.{variable}": login
        for name, service in model.services.items()
        for variable, login in list_logins(
            _read_file_variables(service, model) | get_environment(service)
        )
    }


def _find_configured_port(
    kind: _ServerKind, variables: Mapping[str, str], words: Sequence[str]
) -> int | None:
    """Return the port that a server's options or variables select. "port" is as in `-c port=1`."""
    option = find_option(words, "--port", "-p", "port", "--listen-client-urls")
    setting = option or _first_value(variables, *kind.port_variables)
    number = setting.partition(",")[0].rpartition(":")[2]
    return int(number) if number.isdecimal() else None


def _read_redis_options(service: ServiceConfig, words: Sequence[str]) -> list[str]:
    """Return the settings in a bind-mounted configuration file, as command-line options."""
    options = []
    for path in (PurePosixPath(word) for word in words if word.endswith(".conf")):
        for mount in service.get("volumes", ()):
            if mount["type"] == "bind" and path.is_relative_to(mount["target"]):
                file = Path(unescape(mount["source"]), path.relative_to(mount["target"]))
                with suppress(OSError, ValueError):
                    lines = re.findall(r"(?m)^\s*((?:port|requirepass) .*)", file.read_text())
                    options += shlex.split(" ".join(f"--{line}" for line in reversed(lines)))
    return options


def _format_url(kind: _ServerKind, login: DatabaseLogin) -> str:
    user, password, database = (
        quote(part, safe="") for part in (login.user, login.password, login.database)
    )
    if password:
        credentials = f"{user}:{password}@"
    elif user:
        credentials = f"{user}@"
    else:
        credentials = ""
    path = f"/{database}" if database else ""
    return f"{kind.scheme}://{credentials}{{address}}:{{client}}{path}"


def _list_declared_ports(service: ServiceConfig) -> tuple[int, ...]:
    """Return the TCP ports in `ports` and `expose`. A range counts as its first."""
    published = [
        f"{port['target']}/{port.get('protocol', 'tcp')}" for port in service.get("ports", ())
    ]
    entries = (str(entry) for entry in (*published, *service.get("expose", ())))
    numbers = (re.fullmatch(r"(\d+)(-\d+)?(/tcp)?", entry) for entry in entries)
    ports = dict.fromkeys(int(number[1]) for number in numbers if number)
    return tuple(ports)


def split_command(service: ServiceConfig, variables: Mapping[str, str]) -> list[str]:
    """Return the words of the entrypoint and the command, including those of a shell script."""
    words: list[str] = []
    arguments = (*(service.get("entrypoint") or ()), *(service.get("command") or ()))
    for word in map(unescape, arguments):
        # A script follows a shell and its option, as in `sh -c SCRIPT`.
        is_script = len(words) >= 2 and words[0].endswith("sh") and words[-1].startswith("-")
        if not is_script:
            words.append(word)
            continue
        with suppress(ValueError):
            words += [
                re.sub(r"\$\{?(\w+)\}?", lambda match: variables.get(match[1], ""), part)
                for part in shlex.split(word)
            ]
    return words


def _runs_server(service: ServiceConfig, words: Sequence[str], kind: _ServerKind) -> bool:
    """Return whether a service runs a server, and not one of the tools in the server's image."""
    # Reduce "registry/name:tag@digest" to the name.
    image = service.get("image", "").partition("@")[0].rpartition("/")[2].partition(":")[0]
    has_image = re.fullmatch(kind.image_pattern, image)
    if words and re.fullmatch(kind.program_pattern, PurePosixPath(words[0]).name):
        return True
    if not words or words[0].startswith("-") or words[0].endswith(".conf"):
        return bool(has_image)
    if not has_image:
        return False

    # The name of a program is also a common name of a host or a user: `psql -h postgres`.
    previous = ""
    for word in words:
        is_option_value = previous.startswith("-") and previous != "-c"
        if not is_option_value and re.fullmatch(kind.program_pattern, PurePosixPath(word).name):
            return True
        previous = word
    return False


def _read_file_variables(service: ServiceConfig, model: ComposeModel) -> dict[str, str]:
    """Return the values that the image reads from secrets, as for POSTGRES_PASSWORD_FILE."""
    definitions = {}
    for reference in service.get("secrets", ()):
        target = PurePosixPath("/run/secrets", reference.get("target") or reference["source"])
        definitions[str(target)] = model.secrets.get(reference["source"], {})

    values = {}
    for name, path in get_environment(service).items():
        if name.endswith("_FILE") and (secret := definitions.get(path)):
            with suppress(OSError, ValueError):
                file = Path(unescape(secret.get("file", "")))
                text = file.read_text() if file.is_file() else unescape(secret.get("content", ""))
                values[name.removesuffix("_FILE")] = text.rstrip("\n")
    return values
