"""The options of the system `services`. docs/reference/services.md describes them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Literal, get_args, get_type_hints

from msgspec import Meta, field

from weaklink.apps.services.stubs.calls import (
    HTTP_STUB_PORTS,
    SMTP_STUB_PORTS,
    StubTls,
    is_stub_host,
)
from weaklink.apps.services.stubs.options import RouteName, StubRoute
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import OneOrMany, OptionError, Options, Period
from weaklink.harness.client.requests import ServiceRequest
from weaklink.harness.contracts.system import MAX_NODES
from weaklink.harness.plan.schema import LogRules
from weaklink.systems.databases.database_options import (
    DatabaseOptions,
    EtcdServiceOptions,
    MariaDbOptions,
    NatsOptions,
    PatroniOptions,
    PostgresOptions,
    RabbitMQServiceOptions,
    RedisServiceOptions,
    ZooKeeperServiceOptions,
)
from weaklink.systems.services.program_options import ProgramOptions

# A name cannot end in a digit, because its nodes are numbered: api1, api2.
ServiceName = Annotated[
    str, Meta(pattern=r"^[a-z]([\w-]*[a-z_])?$", title="a name such as api or order-worker")
]
Replicas = Annotated[int, Meta(ge=1, le=MAX_NODES)]
# A name, a list of names, or Docker Compose's mapping, whose conditions are ignored.
Dependencies = str | list[str] | dict[str, Any] | None


class ProgramService(ProgramOptions):
    """A service that a command starts. Unless it uses `{client}`, it has no ports.

    Attributes:
        replicas: The number of nodes. They are named after the service: api1, api2.
        depends_on: The services that must be ready first, besides those that placeholders name.
        oneshot: Run the command once. It must exit with 0 before dependent services start.
        logs: Patterns that the service must not log.
    """

    replicas: Replicas = 1
    depends_on: Dependencies = None
    oneshot: bool = False
    logs: LogRules | None = None


class OneshotRequest(ServiceRequest):
    """A request that is sent once during start-up, before dependent services start.

    Attributes:
        oneshot: Must be true.
        depends_on: The services that must be ready first, besides those that placeholders name.
    """

    oneshot: Literal[True]
    depends_on: Dependencies = None

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each invalid option, including those for reading a response."""
        yield from super().find_errors()
        unused = ("value_path", "capture", "expect", "next_page")
        yield from self.reject_keys(unused, "does not apply to a one-shot request")


class StubService(Options):
    """A stub for an external HTTP API or mail server. Weaklink serves it, and records each call.

    Attributes:
        stub: The response of each route, such as "POST /charges" or "GET /charges/{id}". With
            `smtp`, the stub is a mail server.
        tls: Whether connections use TLS, with a certificate that the run's nodes trust. With
            `starttls`, a mail server offers to upgrade a plain connection.
        hosts: The host names that lead to the stub inside a Compose project, such as
            `api.stripe.com`. Write `name:port` for a port that is not standard.
    """

    stub: Annotated[Mapping[RouteName, StubRoute | None], Meta(min_length=1)] | Literal["smtp"]
    tls: StubTls = False
    hosts: OneOrMany[str] = ()

    @property
    def host_names(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(host.partition(":")[0].lower() for host in self.hosts))

    @property
    def host_ports(self) -> tuple[int, ...]:
        """The standard ports and those in `hosts`, or none if the stub has no host name."""
        standard = SMTP_STUB_PORTS if self.stub == "smtp" else HTTP_STUB_PORTS
        named = (int(host.partition(":")[2]) for host in self.hosts if ":" in host)
        return (*standard.values(), *named) if self.hosts else ()

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each invalid host, and if an HTTP stub has `tls: starttls`."""
        for host in self.hosts:
            match = re.fullmatch(r"(?P<name>[^:]+)(?::(?P<port>[1-9][0-9]{0,4}))?", host)
            if not (match and is_stub_host(match["name"]) and int(match["port"] or 0) <= 65535):
                message = (
                    f"expected a name such as api.example.com or api.example.com:8443, but got "
                    f"{host!r}; a stub cannot take a URL, a wildcard, an IP address or localhost"
                )
                yield OptionError(("hosts",), message)
        if self.tls == "starttls" and self.stub != "smtp":
            yield OptionError(("tls",), "only `stub: smtp` has STARTTLS; for HTTPS, write `true`")


class DatabaseService(Options):
    """A built-in database as a service. Each subclass adds the database's name as a key.

    Attributes:
        replicas: The number of nodes. They are named after the service: db1, db2.
        depends_on: The services that must be ready first, besides those that placeholders name.
        logs: Patterns that the service must not log.
    """

    replicas: Replicas = 1
    depends_on: Dependencies = None
    logs: LogRules | None = None

    def database(self) -> tuple[str, Options]:
        """Return the database's name and its options."""
        ((attribute, key),) = (
            pair
            for pair in zip(self.__struct_fields__, self.__struct_encode_fields__, strict=True)
            if pair[0] not in DatabaseService.__struct_fields__
        )
        options_class, _ = get_args(get_type_hints(type(self))[attribute])
        return key, getattr(self, attribute) or options_class()


class EtcdService(DatabaseService):
    """etcd as a service.

    Attributes:
        etcd: The options of the database.
    """

    etcd: EtcdServiceOptions | None


class GaleraService(DatabaseService):
    """MariaDB Galera Cluster as a service.

    Attributes:
        galera: The options of the database.
    """

    galera: MariaDbOptions | None


class MariaDbService(DatabaseService):
    """One MariaDB server as a service.

    Attributes:
        mariadb: The options of the database.
    """

    mariadb: MariaDbOptions | None


class MongoService(DatabaseService):
    """MongoDB as a service.

    Attributes:
        mongodb: The options of the database.
    """

    mongodb: DatabaseOptions | None


class NatsService(DatabaseService):
    """NATS as a service.

    Attributes:
        nats: The options of the database.
    """

    nats: NatsOptions | None


class PatroniService(DatabaseService):
    """PostgreSQL with Patroni as a service.

    Attributes:
        patroni: The options of the database.
    """

    patroni: PatroniOptions | None


class PostgresService(DatabaseService):
    """PostgreSQL as a service.

    Attributes:
        postgres: The options of the database.
    """

    postgres: PostgresOptions | None


class RabbitMQService(DatabaseService):
    """RabbitMQ as a service.

    Attributes:
        rabbitmq: The options of the database.
    """

    rabbitmq: RabbitMQServiceOptions | None


class RedisService(DatabaseService):
    """Redis as a service.

    Attributes:
        redis: The options of the database.
    """

    redis: RedisServiceOptions | None


class ValkeyService(DatabaseService):
    """Valkey as a service.

    Attributes:
        valkey: The options of the database.
    """

    valkey: RedisServiceOptions | None


class ZooKeeperService(DatabaseService):
    """Apache ZooKeeper as a service.

    Attributes:
        zookeeper_server: The options of the database.
    """

    zookeeper_server: ZooKeeperServiceOptions | None = field(name="zookeeper-server")


DatabaseName = Literal[
    "etcd",
    "galera",
    "mariadb",
    "mongodb",
    "nats",
    "patroni",
    "postgres",
    "rabbitmq",
    "redis",
    "valkey",
    "zookeeper-server",
]
AnyDatabaseService = (
    EtcdService
    | GaleraService
    | MariaDbService
    | MongoService
    | NatsService
    | PatroniService
    | PostgresService
    | RabbitMQService
    | RedisService
    | ValkeyService
    | ZooKeeperService
)
ServiceSpec = DatabaseName | ProgramService | OneshotRequest | StubService | AnyDatabaseService


class ServicesOptions(Options):
    """An application of several services, such as an API, its workers and a database.

    Attributes:
        services: The services, by name. In any of them, `{db}` is the URL of the service `db`.
        timeout: The time limit of one operation. A longer `timeout` on any service raises it.
    """

    services: Annotated[Mapping[ServiceName, ServiceSpec], Meta(min_length=1)]
    timeout: Period = 5 * SECOND
