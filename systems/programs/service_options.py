"""The options of the system `services`. docs/programs.md describes them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Annotated, Any, Literal, Union, get_args, get_type_hints

from msgspec import Meta, field

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import OptionError, Options, Period
from weaklink.harness.clients.requests import ServiceRequest
from weaklink.harness.interfaces.system import MAX_NODES
from weaklink.harness.plan.schema import LogRules
from weaklink.systems.databases.etcd.options import EtcdServiceOptions
from weaklink.systems.databases.mongodb.options import MongoServiceOptions
from weaklink.systems.databases.nats.options import NatsOptions
from weaklink.systems.databases.rabbitmq.options import RabbitMQServiceOptions
from weaklink.systems.databases.redis.options import RedisServiceOptions
from weaklink.systems.databases.sql.mysql.options import MariaDbOptions
from weaklink.systems.databases.sql.postgres.options import PatroniOptions, PostgresOptions
from weaklink.systems.databases.zookeeper.options import ZooKeeperServiceOptions
from weaklink.systems.programs.auxiliary import AUXILIARY_SERVICES, AuxiliaryService
from weaklink.systems.programs.program_options import ProgramOptions

# A name cannot end in a digit, because its nodes are numbered: api1, api2.
ServiceName = Annotated[
    str, Meta(pattern=r"^[a-z]([\w-]*[a-z_])?$", title="a name such as api or order-worker")
]
Replicas = Annotated[int, Meta(ge=1, le=MAX_NODES)]
# A name, a list of names, or Docker Compose's mapping, whose conditions are ignored.
Dependencies = str | list[str] | dict[str, Any] | None


class ProgramService(ProgramOptions):
    """A service that a command starts. It has ports only if it is given them, or states them.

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

    mongodb: MongoServiceOptions | None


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


class MySqlService(DatabaseService):
    """MySQL as a service.

    Attributes:
        mysql: The options of the database.
    """

    mysql: MariaDbOptions | None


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
    "mysql",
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
    | MySqlService
    | NatsService
    | PatroniService
    | PostgresService
    | RabbitMQService
    | RedisService
    | ValkeyService
    | ZooKeeperService
)
if TYPE_CHECKING:
    ServiceSpec = (
        DatabaseName | ProgramService | OneshotRequest | AuxiliaryService | AnyDatabaseService
    )
else:  # A plan can have each registered subclass of AuxiliaryService.
    ServiceSpec = Union[
        DatabaseName,
        ProgramService,
        OneshotRequest,
        *AUXILIARY_SERVICES.values(),
        AnyDatabaseService,
    ]


class ServicesOptions(Options):
    """An application of several services, such as an API, its workers and a database.

    Attributes:
        services: The services, by name. In any of them, `{db}` is the URL of the service `db`.
        timeout: The time limit of one operation. A longer `timeout` on any service raises it.
    """

    services: Annotated[Mapping[ServiceName, ServiceSpec], Meta(min_length=1)]
    timeout: Period = 5 * SECOND
