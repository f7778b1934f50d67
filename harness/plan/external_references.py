"""Recognize environment variables that point at a server or a database file outside a run.

A server is named by a URL, a host, a port or a connection string. A database file is outside if its
path is absolute or leaves the working directory. Variables about incoming requests, such as
ALLOWED_HOSTS and PORT, point at neither.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping

from weaklink.harness.base.secret_names import contains_secret_word

SERVER = "a server"
DATABASE_FILE = "a database file"

_SERVERS = (
    "postgres|pg|mysql|maria|mssql|sqlserver|oracle|mongo|redis|valkey|memcache|amqp|rabbit|kafka"
    "|nats|etcd|elastic|smtp"
)
_GENERIC_SCHEMES = "https?|tcp|ssl|plaintext"  # Only the variable's name says what the server is.
_URL = re.compile(r"(?i)\b([a-z][\w+.-]*)://(?:[^/\s]*@)?([^/\s?#;\"']*)([^\s?#;\"']*)")
_FILE_URL = re.compile(
    r"(?i)(?:jdbc:)?(?:sqlite|duckdb|spatialite|h2|file)[\w+]*:(?:file:)?([^?;]*)"
)
_HOST = r"(?:[A-Za-z_][\w.-]*|\d+(?:\.\d+){3}|\[[\da-fA-F:]+\]|\{\w+\})"
_HOST_AND_PORT = re.compile(rf"(?:^|[\s,;(@=\"']){_HOST}:(?:[89]\d|\d{{3,5}})(?:$|[\s,;)/\"'])")
_DSN_SERVER = re.compile(r"(?i)(?:^|[\s;])(?:host|hostaddr|server|port)\s*=\s*[^\s;{]|:host=[^{]")
_DSN_SOURCE = re.compile(r"(?i)(?:^|;)\s*(?:data ?source|filename)\s*=\s*([^;]+)")
_HOST_NAME = re.compile(
    r"(?i)(.+?)_*(?:HOST(?:NAME|ADDR)?|SERVER|ADDR(?:ESS)?|ENDPOINT|BROKER|SOCKET)(?:E?S)?"
)
_PORT_NAME = re.compile(r"(?i)(.+?)_*PORT")
_SERVER_NAME = re.compile(
    rf"(?i)(?:^|_)(?:(?:db|database)(?:_|$)|e?mail_(?:host|server|port)$|{_SERVERS})"
)
# Addresses at which a program listens, or which it only compares with those of requests.
_INBOUND_NAME = re.compile(r"(?i)ALLOWED|TRUSTED|CORS|ORIGINS?$|BIND|LISTEN|NO_PROXY")
_DATABASE_NAME = re.compile(r"(?i)(?:^|_)(?:DB|DATABASE|SQLITE3?|(?:PG)?DATA(?:DIR)?)(?:_|$)")
_DATABASE_SUFFIX = re.compile(r"(?i)\.(?:db3?|sqlite3?|duckdb|rdb|mdb)$")
_SWITCH = re.compile(r"(?i)true|false|yes|no|on|off|none|null|\d+")


def find_external_target(name: str, variables: Mapping[str, str]) -> str | None:
    """Return SERVER or DATABASE_FILE if the variable `name` points at one, and otherwise None.

    Args:
        name: The variable to examine.
        variables: All variables of the program. A `{placeholder}` is an address inside the run.

    >>> find_external_target("CACHE", {"CACHE": "redis://localhost"})
    'a server'
    >>> find_external_target("DATABASE_URL", {"DATABASE_URL": "sqlite:///app.db"})
    """
    value = variables[name].strip()
    if not value or _INBOUND_NAME.search(name):
        return None
    if path := _find_database_path(name, value):
        return DATABASE_FILE if _leaves_directory(path) else None
    urls = _URL.findall(value)
    if urls:
        is_server = any(_is_external_url(*url) for url in urls)
    else:
        is_server = bool(
            _DSN_SERVER.search(value)
            or (_HOST_AND_PORT.search(value) and not contains_secret_word(name))
            or (_HOST_NAME.fullmatch(name) and _is_host(value))
            or (value.isdigit() and _is_server_port(name, variables))
        )
    return SERVER if is_server else None


def find_server_hosts(name: str, value: str) -> list[str]:
    """Return the hosts of the databases, queues and mail servers that a variable points at.

    >>> find_server_hosts("DSN", "postgres://me:pw@db:5432/a"), find_server_hosts("DB_HOST", "a.b")
    (['db'], ['a.b'])
    >>> find_server_hosts("SITE_URL", "https://example.com")
    []
    """
    if _INBOUND_NAME.search(name) or re.search("(?i)ADVERTISE", name):
        return []
    names_server = _SERVER_NAME.search(name)
    # Separate the URLs of a list, but not the hosts of one URL.
    if urls := _URL.findall(re.sub(r",(?=[\w+.-]+://)", " ", value)):
        addresses = [
            address
            for scheme, address, _ in urls
            if re.search(rf"(?:^|\+)(?:{_SERVERS}|cockroach|clickhouse)", scheme.lower())
            or (names_server and re.fullmatch(_GENERIC_SCHEMES, scheme.lower()))
        ]
    elif _HOST_NAME.fullmatch(name) and names_server and _is_host(value) and "=" not in value:
        is_virtual = re.search("(?i)(?:_V|VIRTUAL_?)HOSTS?$", name)  # A namespace of RabbitMQ.
        addresses = [] if is_virtual else [re.sub(r"""["']|^\[(?=["'])""", "", value)]
    else:
        addresses = re.findall(r"(?i)(?:^|[\s;:])(?:host|hostaddr|server)\s*=\s*([^\s;,]+)", value)
        addresses += re.findall(r"@tcp\((.*?)\)", value)  # Go's driver for MySQL.
    hosts = (re.match(_HOST, part.strip()) for address in addresses for part in address.split(","))
    return [host[0] for host in hosts if host]


def find_host_variables(port_name: str, variables: Mapping[str, str]) -> list[str]:
    """Return the names of the variables that hold the host for a port, such as DB_HOST."""
    port = _PORT_NAME.fullmatch(port_name)
    if port is None:
        return []
    prefix = port[1]  # "DB" for DB_PORT.
    hosts = map(_HOST_NAME.fullmatch, variables)
    return [host.string for host in hosts if host and host[1] == prefix]


def _find_database_path(name: str, value: str) -> str:
    """Return the path of the database file that a value names, or "" if it names none."""
    if url := _FILE_URL.match(value):
        path = url[1].removeprefix("//")
        if url[1].startswith("///") and not value.startswith("file:"):
            # SQLAlchemy reads sqlite:///a/b.db as a relative path, and other libraries do not.
            parent = os.path.dirname(path)
            is_absolute = os.path.exists(path) or (parent != "/" and os.path.isdir(parent))
            return path if is_absolute else path[1:]
        return path
    if source := _DSN_SOURCE.search(value):
        value = source[1].strip()
    is_path = _DATABASE_SUFFIX.search(value) or (_DATABASE_NAME.search(name) and "/" in value)
    return value if is_path and not re.search("[:=]", value) else ""


def _leaves_directory(path: str) -> bool:
    return os.path.isabs(path) or os.path.normpath(path).split("/")[0] == ".."


def _is_external_url(scheme: str, address: str, path: str) -> bool:
    """Return whether the parts of a URL name a server, possibly by default, as in redis://."""
    if address:
        return not address.endswith("}")
    return bool(re.match(_SERVERS, scheme.lower())) or len(path) > 1


def _is_host(value: str) -> bool:
    return not (_SWITCH.fullmatch(value) or value.startswith("{") or re.search(r"@|\w \w", value))


def _is_server_port(name: str, variables: Mapping[str, str]) -> bool:
    """Return whether a variable holds a port that the program connects to, such as DB_PORT."""
    port = _PORT_NAME.fullmatch(name)
    if hosts := find_host_variables(name, variables):
        return any(variables[host] for host in hosts)
    return bool(port and _SERVER_NAME.search(port[1]))
