"""Systems under test: each name's factory, "module:factory", which is imported only when used.

A factory takes `nodes` and `options`, a struct that declares the system's options in a plan.
"""

from __future__ import annotations

if __name__ != "weaklink.systems":  # found at a checkout's root: it would be a second copy
    raise ModuleNotFoundError("systems is imported as weaklink.systems", name="systems")

REGISTRY: dict[str, str] = {
    "toy": "weaklink.systems.toy:Toy",
    "raft": "weaklink.systems.raft.store:RaftStore",
    "zookeeper": "weaklink.systems.zookeeper.system:ZooKeeper",
    "craq": "weaklink.systems.craq.system:Craq",
    "maelstrom": "weaklink.systems.maelstrom.system:Maelstrom",
}

# The number of a system's first node, where that is not 1.
FIRST_NODE: dict[str, int] = {"maelstrom": 0}

# Foreign databases (docs/reference/databases.md), which are programs; few can be simulated.
DATABASES: dict[str, str] = {
    "zookeeper-server": "weaklink.systems.external.zookeeper:ZooKeeper",
    "etcd": "weaklink.systems.external.etcd:Etcd",
    "redis": "weaklink.systems.external.redis:Redis",
    "valkey": "weaklink.systems.external.redis:Valkey",
    "nats": "weaklink.systems.external.nats:Nats",
    "rabbitmq": "weaklink.systems.external.rabbitmq:RabbitMQ",
    "postgres": "weaklink.systems.external.postgres:Postgres",
    "patroni": "weaklink.systems.external.patroni:Patroni",
    "galera": "weaklink.systems.external.galera:Galera",
    "program": "weaklink.systems.external.program:Program",
    "services": "weaklink.systems.external.services:Services",
}

# Modules with a system's planted variants (harness.contracts.workload), for `bug` in a plan.
BUGS: dict[str, tuple[str, ...]] = {
    "craq": ("weaklink.bugs.craq", "weaklink.bugs.craq_rare"),
    "raft": ("weaklink.bugs.raft", "weaklink.bugs.raft_store", "weaklink.bugs.raft_rare"),
    "zookeeper": ("weaklink.bugs.zookeeper", "weaklink.bugs.zookeeper_rare", "weaklink.bugs.raft"),
}

# Systems with commands of their own in `weaklink shell` (harness.shell.command_set),
# "module:factory".
SHELLS: dict[str, str] = {"zookeeper": "weaklink.systems.zookeeper.shell:Shell"}
