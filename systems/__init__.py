"""The registry of systems under test.

Each name maps to a "module:factory" reference, which is imported on first use. A factory takes
`nodes` and `options`, a struct that declares the system's options in a plan.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from weaklink.harness.base.extensions import ExtensionPoint

if TYPE_CHECKING:
    from weaklink.harness.interfaces.driver import SystemSpec

if __name__ != "weaklink.systems":  # Importing it from a checkout's root would make a second copy.
    raise ModuleNotFoundError("systems is imported as weaklink.systems", name="systems")

REGISTRY: dict[str, str] = {
    "toy": "weaklink.systems.toy:ToySystem",
    "raft": "weaklink.systems.raft.kv_store:RaftStore",
    "zookeeper": "weaklink.systems.zookeeper.system:BundledZooKeeper",
    "craq": "weaklink.systems.craq.system:Craq",
    "maelstrom": "weaklink.systems.maelstrom.system:MaelstromSystem",
}
# Those of them that consist of Weaklink's own state machines, and start no program of the user.
STATE_MACHINE_SYSTEMS = frozenset({"toy", "raft", "zookeeper", "craq"})

# Third-party systems (docs/databases.md). They run as programs, and few can be simulated.
EXTERNAL_SYSTEMS: dict[str, str] = {
    "zookeeper-server": "weaklink.systems.databases.zookeeper.server:ApacheZooKeeperSystem",
    "etcd": "weaklink.systems.databases.etcd.server:EtcdSystem",
    "redis": "weaklink.systems.databases.redis.server:RedisSystem",
    "valkey": "weaklink.systems.databases.redis.server:ValkeySystem",
    "nats": "weaklink.systems.databases.nats.server:NatsSystem",
    "rabbitmq": "weaklink.systems.databases.rabbitmq.server:RabbitMQSystem",
    "postgres": "weaklink.systems.databases.sql.postgres.server:PostgresSystem",
    "patroni": "weaklink.systems.databases.sql.postgres.patroni:PatroniSystem",
    "mariadb": "weaklink.systems.databases.sql.mysql.server:MariaDbSystem",
    "galera": "weaklink.systems.databases.sql.mysql.galera:GaleraSystem",
    "mysql": "weaklink.systems.databases.sql.mysql.binlog_replication:MySqlSystem",
    "mongodb": "weaklink.systems.databases.mongodb.server:MongoSystem",
    "program": "weaklink.systems.programs.program:ProgramSystem",
    "services": "weaklink.systems.programs.system:ServicesSystem",
}
EXTERNAL_SYSTEMS.update(ExtensionPoint[object]("EXTERNAL_SYSTEMS", EXTERNAL_SYSTEMS).import_paths)

# The modules that define each system's seeded bugs, which the plan key `bug` selects.
SEEDED_BUG_MODULES: dict[str, tuple[str, ...]] = {
    "craq": (
        "bench.bugs.craq",
        "bench.bugs.craq_rare",
        "bench.bugs.craq_coordinated",
        "bench.bugs.craq_liveness",
        "bench.bugs.craq_reported",
    ),
    "raft": (
        "bench.bugs.raft",
        "bench.bugs.raft_kv_store",
        "bench.bugs.raft_rare",
        "bench.bugs.raft_coordinated",
        "bench.bugs.raft_liveness",
        "bench.bugs.raft_reported",
    ),
    "zookeeper": (
        "bench.bugs.zookeeper",
        "bench.bugs.zookeeper_rare",
        "bench.bugs.zookeeper_coordinated",
        "bench.bugs.zookeeper_liveness",
        "bench.bugs.zookeeper_reported",
        "bench.bugs.raft",
    ),
}


class SystemTraits(NamedTuple):
    """What the harness must know about a registered system before it can build it.

    Attributes:
        first_node_number: The number in the name of the first node.
        has_services: Whether the system consists of services. They determine its nodes, so it is
            built before the workload, and receives the workload's options.
        runs_project_files: Whether its commands may use any file of the user's project.
        named_after_program: Whether its display name comes from the program in its options.
        plan_defines_client: Whether the plan defines the client's operations and the state dump.
        node_kinds: What the nodes other than replicas are, by the prefix of their names.
        role_descriptions: What a role selects, where its name could mislead.
    """

    first_node_number: int = 1
    has_services: bool = False
    runs_project_files: bool = False
    named_after_program: bool = False
    plan_defines_client: bool = False
    node_kinds: Mapping[str, str] = {}
    role_descriptions: Mapping[str, str] = {}

    def get_factory_arguments(self, spec: SystemSpec) -> Mapping[str, object]:
        """Return the keyword arguments that the system's factory takes besides its options."""
        return {"nodes": spec.nodes}

    def list_declared_services(self, options: Mapping[str, object]) -> list[str] | None:
        """Return the services that possibly invalid options name, or None if they do not tell."""
        services = options.get("services")
        return list(services) if self.has_services and isinstance(services, Mapping) else []

    def describe_size(self, nodes: int) -> str:
        """Return what reports say about the system's size, given the plan's `nodes`."""
        from weaklink.harness.base.text import pluralize  # Nodes start without it.

        return pluralize(nodes, "node")


_TRAITS = {
    "craq": SystemTraits(
        node_kinds={"m": "configuration manager", "z": "coordination server"},
        role_descriptions={
            "leader": "the leader of the coordination servers (not a replica)",
            "follower": "a random replica",
            "manager": "the active configuration manager",
        },
    ),
    "maelstrom": SystemTraits(first_node_number=0, named_after_program=True),
    "program": SystemTraits(
        runs_project_files=True, named_after_program=True, plan_defines_client=True
    ),
    "services": SystemTraits(has_services=True, runs_project_files=True, named_after_program=True),
}
_REGISTERED_TRAITS = ExtensionPoint[SystemTraits]("SYSTEM_TRAITS")


def get_system_traits(name: str) -> SystemTraits:
    """Return the traits of a system by its name in a plan. The system is not imported."""
    if name in _REGISTERED_TRAITS:
        return _REGISTERED_TRAITS[name]
    return _TRAITS.get(name, SystemTraits())
