"""Decide how the data of each service is read."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.cluster.application import ApplicationCluster
from weaklink.apps.services.stubs.system import StubSystem
from weaklink.apps.simulation.backend.hosts import SimulatedHosts
from weaklink.apps.sweep.scenario.stores.ignored import IgnoreRules
from weaklink.apps.sweep.scenario.stores.redis import RedisReader
from weaklink.apps.sweep.scenario.stores.sqlite import LocalSqliteSource, SqliteReader, SqliteSource
from weaklink.apps.sweep.scenario.stores.stubs import StubReader
from weaklink.apps.sweep.scenario.stores.tables import StoreReader, TableFilter
from weaklink.apps.sweep.session_spec import StoreCoverage
from weaklink.harness.base.install_hints import pip_install_command
from weaklink.harness.drivers.live.processes.child_env import locate_working_directory
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import node_url
from weaklink.systems.programs.program import ProgramSystem


class StoreInventory(Struct):
    """The reader of each service, and notes as in `StoreCoverage` for the services without one."""

    readers: dict[str, StoreReader] = {}
    redis_patterns: Sequence[str] = ()
    omitted: list[str] = []
    failed: dict[str, str] = {}
    unnamed_redis: dict[str, str] = {}  # The service of each URL, without `observe.redis`.
    http_services: list[str] = []  # Those that the plan does not ignore, and that may serve HTTP.
    programs: dict[str, Sequence[NodeId]] = {}
    private_servers: set[str] = set()  # The stores whose data belongs to the run.
    services: dict[str, str] = {}  # The service of each server, which may be named after its node.


def find_stores(
    cluster: ApplicationCluster, redis_patterns: Sequence[str], rules: IgnoreRules
) -> StoreInventory:
    """Return the stores of an open cluster, without connecting to them."""
    system = cluster.system
    inventory = StoreInventory({}, redis_patterns)
    for name, nodes in (system.services or {system.name: system.nodes}).items():
        adapter = system.service_of(nodes[0])
        is_ignored = partial(rules.is_ignored, name)
        url = _get_direct_url(cluster, nodes[0])
        is_program = isinstance(adapter, ProgramSystem) and not adapter.is_database
        if is_ignored("*"):  # The pattern is `service.*`.
            continue

        if not url or url.startswith("http"):
            inventory.http_services.append(name)
        if isinstance(adapter, StubSystem):
            inventory.readers[name] = StubReader(name, cluster.stubs.calls, is_ignored)
        elif not is_program or (url and not url.startswith("http")):
            _add_servers(inventory, cluster, name, nodes, rules)
        else:
            inventory.programs[name] = nodes

    for name, source in _list_sqlite_sources(cluster, inventory.programs, inventory):
        inventory.readers[name] = SqliteReader(source, partial(rules.is_ignored, name))
    return inventory


def _add_servers(
    inventory: StoreInventory,
    cluster: ApplicationCluster,
    service: str,
    nodes: Sequence[NodeId],
    rules: IgnoreRules,
) -> None:
    """Add the database servers of one service to the inventory."""
    for store, node in _name_stores(cluster, service, nodes).items():
        if rules.is_ignored(store, "*"):
            continue
        url = _get_direct_url(cluster, node)
        inventory.services[store] = service
        _add_reader(inventory, store, url, partial(rules.is_ignored, store))
        if _is_private_server(cluster, node, url):
            inventory.private_servers.add(store)
        if url.startswith("redis://") and not inventory.redis_patterns:
            inventory.unnamed_redis[url] = service


def _name_stores(
    cluster: ApplicationCluster, service: str, nodes: Sequence[NodeId]
) -> dict[str, NodeId]:
    """Return the nodes to read. Only those of a built-in database are known to be replicas."""
    is_builtin = not isinstance(cluster.system.service_of(nodes[0]), ProgramSystem)
    if is_builtin or len(nodes) == 1:
        return {service: nodes[0]}
    return {node: node for node in nodes}


def _is_private_server(cluster: ApplicationCluster, node: NodeId, url: str) -> bool:
    """Return whether a URL is known to lead to a server that the run has started.

    A program's `url` may name any server, and the program may be a proxy for a host service.
    """
    if not isinstance(cluster.system.service_of(node), ProgramSystem):
        return True
    if not url or cluster.system.node_settings.host_services:
        return False
    endpoint = urlsplit(url).netloc.rpartition("@")[2]
    return endpoint == cluster.network.direct_addresses[node].endpoint("client")


def _get_direct_url(cluster: ApplicationCluster, node: NodeId) -> str:
    adapter = cluster.system.service_of(node)
    address = cluster.network.direct_addresses.get(node)
    return node_url(adapter, address) if address and "client" in address.ports else ""


async def inspect_containers(
    cluster: ApplicationCluster, stores: StoreCoverage, rules: IgnoreRules, survey_time_s: float
) -> StoreCoverage:
    """Add the durable Redis servers, and the databases that a survey could not observe."""
    if cluster.hosts.kind != "containers":
        return stores
    from weaklink.apps.sweep.scenario.stores.volumes import describe_hidden_databases

    durable = []
    missed = []
    for name, nodes in cluster.system.services.items():
        if all([await _is_durable_redis(_get_direct_url(cluster, node)) for node in nodes]):
            durable.append(name)
        if name in stores.programs:
            for node in nodes:
                if node not in cluster.view().up:
                    continue
                reasons = await describe_hidden_databases(cluster.hosts, node, survey_time_s)
                missed += [(name, reason) for reason in reasons]

    unnamed = (
        name
        for name in durable
        if {name, *cluster.system.services[name]}.isdisjoint(stores.observed)
        and not rules.is_ignored(name, "*")
    )
    return replace(
        stores,
        unnamed=(*stores.unnamed, *unnamed),
        durable=tuple(durable),
        failed=(*stores.failed, *missed),
    )


async def _is_durable_redis(url: str) -> bool:
    if not url.startswith("redis://"):
        return False
    reader = RedisReader(url, (), lambda *_: True)
    try:
        return await reader.is_durable()
    finally:
        await reader.close()


def _add_reader(inventory: StoreInventory, name: str, url: str, is_ignored: TableFilter) -> None:
    scheme, _, rest = url.partition("://")
    scheme = scheme.partition("+")[0]  # SQLAlchemy appends the name of a driver.
    if scheme == "redis" and not inventory.redis_patterns:
        return
    try:
        reader = create_server_reader(f"{scheme}://{rest}", inventory.redis_patterns, is_ignored)
    except ImportError as error:
        library = str(error.name).partition(".")[0]
        inventory.failed[name] = (
            f"{name} cannot be read without {library}: {pip_install_command(library)}"
        )
        return
    if reader:
        inventory.readers[name] = reader


def create_server_reader(
    url: str, redis_patterns: Sequence[str], is_ignored: TableFilter
) -> StoreReader | None:
    """Return the reader for a URL's scheme, if there is one. Only its library is imported."""
    match url.partition("://")[0]:
        case "postgres" | "postgresql":
            from weaklink.apps.sweep.scenario.stores.postgres import PostgresReader

            return PostgresReader(url, is_ignored)
        case "mysql" | "mariadb":
            from weaklink.apps.sweep.scenario.stores.mysql import MySqlReader

            return MySqlReader(url, is_ignored)
        case "mongodb":
            from weaklink.apps.sweep.scenario.stores.mongodb import MongoReader

            return MongoReader(url, is_ignored)
        case "redis":
            return RedisReader(url, redis_patterns, is_ignored)
    return None


def _list_sqlite_sources(
    cluster: ApplicationCluster, programs: Mapping[str, Sequence[NodeId]], inventory: StoreInventory
) -> Iterator[tuple[str, SqliteSource]]:
    if cluster.hosts.kind == "ssh":
        inventory.omitted.append("SQLite files on SSH hosts are not compared")
    elif cluster.hosts.kind == "containers":
        from weaklink.apps.sweep.scenario.stores.volumes import list_volume_sources

        yield from list_volume_sources(cluster.hosts, programs)
    else:
        yield from _list_local_sources(cluster, programs)


def _list_local_sources(
    cluster: ApplicationCluster, programs: Mapping[str, Sequence[NodeId]]
) -> Iterator[tuple[str, SqliteSource]]:
    """Yield the directories of each service. One that is shared belongs to the first service."""
    hosts = cluster.hosts
    owners = dict[str, str]()
    for name, nodes in programs.items():
        for node in nodes:
            directory = Path(cluster.get_node_directory(node)).resolve()
            owners[str(directory)] = name
            if cwd := cluster.system.service_of(node).node_settings.cwd:
                owners.setdefault(locate_working_directory(cwd), name)
    for name in programs:
        roots = [path for path, owner in owners.items() if owner == name]
        uses_timestamps = hosts.kind != SimulatedHosts.kind  # They would differ between replays.
        yield name, LocalSqliteSource(roots, list(owners), uses_timestamps)
