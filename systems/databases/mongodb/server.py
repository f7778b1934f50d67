"""An adapter for MongoDB 4.2 and later, as a replica set or a sharded cluster.

A sharded cluster consists of the services `router`, `config`, `shard-a`, `shard-b` and so on. As in
any system with services, its `nodes` are those that clients connect to: the router.

A single server, such as an application's database, is a replica set with one member, because a
standalone server has no transactions, change streams or retryable writes. Drivers must connect to
it directly, or they would leave their relay for the address that the member advertises. They then
no longer wait for a primary, and PyMongo never uses sessions on a connection that it opened during
recovery. A single server therefore refuses handshakes until it accepts writes.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from string import ascii_lowercase
from typing import Any, Self

from msgspec.structs import replace

from weaklink.harness.base.durations import MS
from weaklink.harness.base.options import OptionCode, OptionError, raise_errors
from weaklink.harness.clients.stored_values import sort_elements
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import (
    ClusterContext,
    SupportsLeadershipTransfer,
    SupportsMembership,
)
from weaklink.harness.interfaces.external_settings import (
    ClientLibrary,
    ClientSettings,
    ExternalCapabilities,
    HostRequirement,
    NodeSettings,
)
from weaklink.harness.interfaces.external_system import (
    ExternalClient,
    LaunchSpec,
    ObservationCallback,
)
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.harness.interfaces.server_settings import ServerSetting, SettingReason
from weaklink.harness.interfaces.system import node_names
from weaklink.nemesis.actions import Role
from weaklink.systems.databases.mongodb import admin
from weaklink.systems.databases.mongodb.admin import CONFIG_SET, DATABASE, run_command
from weaklink.systems.databases.mongodb.guarantees import declare_mongodb
from weaklink.systems.databases.mongodb.options import MongoOptions, MongoServiceOptions
from weaklink.systems.databases.mongodb.spellings import ELEMENTS, STEPS, list_collections
from weaklink.systems.databases.mongodb.tasks import BULK_COLLECTION, TASKS, summarize_bulk_data
from weaklink.systems.databases.server import (
    OBJECTS,
    BuiltInDatabase,
    ServerPackage,
    make_settings,
    nest_settings,
)
from weaklink.systems.databases.tasks import TaskContext

REPLICA_SET = "weaklink"
ROUTER = "router1"
_MAX_VOTERS = 7
_SET_SECTION = "replica set"  # The `settings` of the replica set's configuration.
_ROUTER_SETTING_PREFIX = "setParameter.mongos"
_ROLES = {1: "leader", 2: "follower"}  # By member state.
_READY = "The replica set accepts writes."
_REFUSE_HANDSHAKES = {  # For `failCommand`, the fail point of MongoDB's driver specifications.
    "mode": "alwaysOn",
    "data": {"failCommands": ["hello", "isMaster"], "closeConnection": True},
}
# Runs next to each start of the server, on a host that may lack PyMongo. It sends no handshake.
_BOOTSTRAP_SCRIPT = r"""
import os, socket, struct, sys, time

def run(command):
    with socket.create_connection({address!r}) as sock, sock.makefile("rb") as reply:
        sock.sendall(command)
        (size,) = struct.unpack("<I", reply.read(4))
        return b"\1ok\0" + struct.pack("<d", 1) in reply.read(size - 4)

while os.getppid() == int(sys.argv[1]):
    try:
        if run({write!r}) and run({release!r}):
            print({ready!r})
            break
        run({initiate!r})
    except (OSError, struct.error):
        pass
    time.sleep(0.1)
"""


class MongoSystem(BuiltInDatabase[MongoOptions]):
    """A MongoDB replica set, or a sharded cluster."""

    name = "mongodb"
    tasks = TASKS
    steps = STEPS
    server_package = ServerPackage(
        "mongodb", clients=dict.fromkeys(("4.0", "4.2"), "pypi:pymongo=4.13")
    )
    supports = frozenset({"read", "write", "cas", "delete", "add", "remove", "elements", "txn"})
    roles = frozenset({"leader", "follower"})
    capabilities = ExternalCapabilities(has_terms=True)
    node_settings = NodeSettings(
        requirements=(HostRequirement("mongod", conda="mongodb"),),
        ports={"client": 27017},
        startup_timeout_s=180,
        fatal_log_patterns=(r"Got signal: 11\b",),
        ready_timeout_s=5,
        admin_timeout_s=30,
        role_interval_s=0.5,
        role_timeout_s=3,
    )
    client_settings = ClientSettings(library=ClientLibrary("pymongo", "pymongo"))

    def __init__(
        self, nodes: int | Sequence[NodeId] = 1, options: MongoOptions = MongoOptions()
    ) -> None:
        members = node_names(nodes) if isinstance(nodes, int) else tuple(nodes)
        raise_errors(_find_option_errors(len(members), options))
        self._is_single_server = len(members) == 1 and not options.shards
        self._replica_sets = {REPLICA_SET: members}
        if options.shards:
            self._replica_sets = _lay_out_shards(options.shards, len(members))
            self.services = {"router": (ROUTER,), **self._replica_sets}
            self.managers = tuple(node for names in self._replica_sets.values() for node in names)
            programs = (
                *self.node_settings.requirements,
                HostRequirement("mongos", conda="mongodb"),
            )
            self.node_settings = replace(self.node_settings, requirements=programs)
        elif self._is_single_server:
            self.node_settings = replace(self.node_settings, ready_log_pattern=_READY)
        if options.shards > 1:
            self.capabilities = replace(
                self.capabilities,
                shard_services=tuple(self.list_shards()),
            )
        if isinstance(options, MongoServiceOptions):
            self.roles = frozenset()  # Its role never changes, so it is not polled.
            self.capabilities = replace(self.capabilities, has_terms=False)
        self._set_of = {node: name for name, names in self._replica_sets.items() for node in names}

        super().__init__([ROUTER] if options.shards else members, options)
        self.capabilities = declare_mongodb(self.capabilities, options, len(members))
        timeouts = dict.fromkeys(self.supports, options.timeout + options.retry_for)
        self.client_settings = replace(self.client_settings, operation_timeouts=timeouts)

    def url(self, node: NodeAddress) -> str:
        """Return a URL that keeps drivers from switching to the address that `node` advertises."""
        return f"mongodb://{node.endpoint('client')}/{DATABASE}?directConnection=true"

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Return the command and files that start a server or the router."""
        settings = self.resolve_settings(node, addresses, directory)
        config = nest_settings((_split_name(s.name), s.value) for s in settings if not s.section)
        program = "mongos" if self._is_router(node.name) else "mongod"
        files = {f"{program}.conf": json.dumps(config)}
        if not self._is_single_server:
            return LaunchSpec((program, "--config", f"{program}.conf"), files)
        return LaunchSpec(
            ("sh", "-c", "python3 -IS bootstrap.py $$ & exec mongod --config mongod.conf"),
            {**files, "bootstrap.py": _format_bootstrap_script(node)},
        )

    def adapter_settings(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str
    ) -> Iterator[ServerSetting]:
        """Yield the settings of the configuration file, with dots for nested keys."""
        yield ServerSetting("net.bindIp", node.address, SettingReason.ADDRESS)
        yield ServerSetting("net.port", node.ports["client"], SettingReason.ADDRESS)
        yield ServerSetting("net.unixDomainSocket.enabled", False, SettingReason.ADDRESS)
        quiet = {
            "systemLog.quiet": True,
            "setParameter.diagnosticDataCollectionEnabled": False,
            # Under load, the default of 100 ms would log most requests.
            "operationProfiling.slowOpThresholdMs": 10_000,
        }
        yield from make_settings(SettingReason.TEST, quiet)
        if self._is_router(node.name):
            seeds = admin.format_seed_list(CONFIG_SET, self._locate_sets(addresses)[CONFIG_SET])
            yield ServerSetting("sharding.configDB", seeds, SettingReason.ADDRESS)
            return

        replica_set = self._set_of[node.name]
        yield ServerSetting("replication.replSetName", replica_set, SettingReason.ADDRESS)
        yield ServerSetting("storage.dbPath", f"{directory}/data", SettingReason.DIRECTORY)
        # By default, the journal of every server occupies 200 MB.
        journal = {"storage.wiredTiger.engineConfig.configString": "log=(file_max=2MB)"}
        yield from make_settings(SettingReason.REQUIRED, journal)
        for collection in list_collections(self.spellings):
            yield ServerSetting(collection.name, "collection", SettingReason.WORKLOAD, OBJECTS)
        if self.options.shards:
            role = "configsvr" if replica_set == CONFIG_SET else "shardsvr"
            yield ServerSetting("sharding.clusterRole", role, SettingReason.ADDRESS)
        if self._is_single_server:
            fail_point = {
                "setParameter.enableTestCommands": True,
                "setParameter.failpoint.failCommand": json.dumps(_REFUSE_HANDSHAKES),
            }
            yield from make_settings(SettingReason.REQUIRED, fail_point)
        else:
            yield from self._election_settings()
            # Otherwise a secondary waits twice as long for an isolated primary, and the new one
            # cannot commit meanwhile.
            restarts = "setParameter.oplogFetcherSteadyStateMaxFetcherRestarts"
            yield ServerSetting(restarts, 0, SettingReason.TEST)

    def _election_settings(self) -> Iterator[ServerSetting]:
        timeout_ms = self.options.election_timeout // MS
        for name, value, stock in (
            ("electionTimeoutMillis", timeout_ms, 10_000),
            ("heartbeatIntervalMillis", max(1, timeout_ms // 5), 2000),
        ):
            yield from self.option_setting(
                "election_timeout", name, value, stock=stock, section=_SET_SECTION
            )

    def plan_settings(self, node: NodeId) -> Iterable[ServerSetting]:
        """Return the plan's `settings` for a node. The router would reject those of a server."""
        return [
            setting
            for setting in super().plan_settings(node)
            if setting.name.startswith(_ROUTER_SETTING_PREFIX) == self._is_router(node)
        ]

    def startup_stages(self) -> Sequence[Collection[str]]:
        """Start the router last, because it does not listen until the config server is primary."""
        return [self.managers, self.nodes] if self.options.shards else [self.nodes]

    async def form_cluster(self, nodes: Sequence[NodeId], cluster: ClusterContext) -> None:
        """Form the replica sets, or add them to the router, and create the collections."""
        replica_sets = self._locate_sets(cluster.addresses)
        collections = list_collections(self.spellings)
        if self._is_single_server:  # It initiates itself.
            if self.serves_workload:
                await admin.create_collections(cluster.addresses[nodes[0]], collections)
        elif self._is_router(nodes[0]):
            shards = {name: replica_sets[name] for name in self.list_shards()}
            await admin.shard_collections(cluster.addresses[ROUTER], shards, collections)
        else:
            settings = {setting.name: setting.value for setting in self._election_settings()}
            await admin.form_replica_sets(replica_sets, settings)
            if not self.options.shards:
                await admin.create_collections(await self.find_entry(cluster), collections)

    async def ready(self, node: NodeAddress) -> bool:
        """Return whether a node is a primary, a secondary or a working router."""
        if self._is_single_server:  # Its log has said so.
            return True
        return await admin.is_serving(node)

    def implements(self, protocol: type) -> bool:
        """Return whether a feature is available. Some need a replica set with several members."""
        if protocol in (SupportsMembership, SupportsLeadershipTransfer):
            return any(len(members) > 1 for members in self._replica_sets.values())
        return super().implements(protocol)

    async def is_member(self, node: NodeId, cluster: ClusterContext) -> bool:
        """Return whether `node` is in the configuration that the contact has."""
        config = await admin.fetch_config(cluster.addresses[cluster.contact])
        return admin.has_member(config, cluster.addresses[node])

    async def remove_member(self, node: NodeId, cluster: ClusterContext) -> None:
        """Remove `node` from its replica set."""
        primary = await self._find_primary(self._set_of[node], cluster)
        await admin.remove_member(primary, cluster.addresses[node])

    async def finish_join(self, node: NodeId, cluster: ClusterContext) -> None:
        """Add `node` to its replica set, once it answers."""
        await run_command(cluster.addresses[node], {"ping": 1})
        primary = await self._find_primary(self._set_of[node], cluster)
        await admin.add_member(primary, cluster.addresses[node])

    async def transfer_leadership(self, node: NodeId, cluster: ClusterContext) -> None:
        """Make the primary step down. MongoDB chooses the successor."""
        await admin.step_down(cluster.addresses[cluster.contact])

    async def run_statements(self, statements: Sequence[str], task: TaskContext[Self]) -> None:
        """Send commands in Extended JSON to the primary or the router, whatever the target."""
        from bson import json_util

        entry = await self.find_entry(task.cluster)
        for statement in statements:
            command = json_util.loads(statement)
            await run_command(entry, command, command.pop("$db", DATABASE))

    async def role(self, node: NodeAddress) -> Role | None:
        """Return the role of a member that holds data. Each replica set is a group."""
        if not self.roles or self._is_router(node.name) or self._set_of[node.name] == CONFIG_SET:
            return None
        status = await run_command(node, {"replSetGetStatus": 1})
        if status["myState"] not in _ROLES:
            return None
        group = list(self._replica_sets).index(self._set_of[node.name])
        return Role(_ROLES[status["myState"]], int(status["term"]), group)

    async def dump(self, node: NodeAddress) -> Any:
        """Return a member's own copy of the collections, or the router's view of them."""
        if self._set_of.get(node.name) == CONFIG_SET:
            return None
        sets: dict[str, list[Any]] = {}
        for document in await admin.fetch_documents(node, ELEMENTS):
            sets.setdefault(document["key"], []).append(document["value"])
        state: dict[str, Any] = {
            f"s{key}": sort_elements(elements) for key, elements in sets.items()
        }
        for collection in list_collections(self.spellings):
            if collection.name != ELEMENTS:
                for document in await admin.fetch_documents(node, collection.name):
                    state[f"k{document['_id']}"] = document["value"]
        if summary := await summarize_bulk_data(node):
            state[BULK_COLLECTION] = summary
        return state

    async def version(self, node: NodeAddress) -> str:
        """Return the version of a running node."""
        return str((await run_command(node, {"buildInfo": 1}))["version"])

    async def flush(self, node: NodeAddress) -> None:
        """Write all data, including that of clients which did not wait for the journal."""
        await run_command(node, {"fsync": 1})

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Create a client of `node` if `pinned`, and otherwise one whose driver chooses a node."""
        from weaklink.systems.databases.mongodb.client import MongoClient

        client = MongoClient([addresses[name] for name in self.nodes], self.options, self.spellings)
        if pinned and len(self.nodes) > 1:
            # A retry cannot reach another member, and would hide that a secondary has refused.
            options = replace(self.options, retry_for=0)
            return MongoClient([addresses[node]], options, self.spellings, primary=client)
        return client

    async def _find_primary(self, replica_set: str, cluster: ClusterContext) -> NodeAddress:
        return await admin.find_primary(self._locate_sets(cluster.addresses)[replica_set])

    async def find_entry(self, cluster: ClusterContext) -> NodeAddress:
        """Return the node that accepts writes: the router, or else the primary."""
        if self.options.shards:
            return cluster.addresses[ROUTER]
        return await self._find_primary(REPLICA_SET, cluster)

    async def find_members(self, node: NodeId, cluster: ClusterContext) -> list[NodeAddress]:
        """Return `node`, or the primaries of all shards if it holds no data."""
        if self._is_router(node) or self._set_of[node] == CONFIG_SET:
            return [await self._find_primary(shard, cluster) for shard in self.list_shards()]
        return [cluster.addresses[node]]

    def list_shards(self) -> list[str]:
        """Return the names of the replica sets that hold data."""
        return [name for name in self._replica_sets if name != CONFIG_SET]

    def _is_router(self, node: NodeId) -> bool:
        return node not in self._set_of

    def _locate_sets(self, addresses: NodeAddresses) -> dict[str, list[NodeAddress]]:
        return {
            name: [addresses[node] for node in nodes] for name, nodes in self._replica_sets.items()
        }


def _lay_out_shards(shards: int, members: int) -> dict[str, tuple[NodeId, ...]]:
    """Return the members of each replica set of a sharded cluster.

    >>> _lay_out_shards(1, 2)
    {'shard-a': ('shard-a1', 'shard-a2'), 'config': ('config1',)}
    """
    sizes = {f"shard-{letter}": members for letter in ascii_lowercase[:shards]}
    sizes[CONFIG_SET] = 1
    return {name: node_names(size, name) for name, size in sizes.items()}


def _find_option_errors(members: int, options: MongoOptions) -> Iterator[OptionError]:
    if isinstance(options, MongoServiceOptions) and (members > 1 or options.shards):
        message = (
            "as a service, mongodb is a single server; to test a cluster, use `system: mongodb`"
        )
        yield OptionError((), message, OptionCode.UNSUPPORTED)
    elif members > _MAX_VOTERS:
        message = f"a replica set has at most {_MAX_VOTERS} voting members, not {members}"
        yield OptionError((), message, OptionCode.OUT_OF_RANGE)
    if options.read_concern == "linearizable" and options.read_preference != "primary":
        message = "only the primary serves linearizable reads; set another `read_concern`"
        yield OptionError(("read_preference",), message, OptionCode.CONFLICT)
    for option in ("write_concern", "read_only_write_concern"):
        concern = getattr(options, option)
        if isinstance(concern, int) and concern > members:
            message = f"must not exceed the number of members, which is {members}"
            yield OptionError((option,), message, OptionCode.OUT_OF_RANGE)
    yield from _find_malformed_commands(options.tasks)


def _find_malformed_commands(tasks: Mapping[str, Sequence[str]]) -> Iterator[OptionError]:
    for name, statements in tasks.items():
        for index, statement in enumerate(statements):
            try:
                command = json.loads(statement)
            except ValueError:
                command = None
            if not (command and isinstance(command, dict)):
                message = """expected a command in JSON, such as '{"validate": "kv"}'"""
                yield OptionError(("tasks", name, index), message)


def _split_name(name: str) -> list[str]:
    return name.split(".", 1 if name.startswith("setParameter.") else -1)


def _format_bootstrap_script(node: NodeAddress) -> str:
    return _BOOTSTRAP_SCRIPT.format(
        address=(node.address, node.ports["client"]),
        ready=_READY,
        initiate=admin.encode_command(admin.make_initiate_command(REPLICA_SET, [node], {})),
        write=admin.encode_command({"appendOplogNote": 1, "data": {"msg": "started"}}),
        release=admin.encode_command({"configureFailPoint": "failCommand", "mode": "off"}),
    )
