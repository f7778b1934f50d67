"""An adapter for Apache ZooKeeper 3.8: its servers and their administration."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import MS
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import invoke
from weaklink.harness.interfaces.external_protocols import ClusterContext, SupportsMembership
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
from weaklink.nemesis.actions import ADD_NODE, Role
from weaklink.systems.databases.server import BuiltInDatabase, format_section, make_settings
from weaklink.systems.databases.zookeeper.client import (
    ANY_VERSION,
    READ_OPERATIONS,
    ApacheZooKeeperClient,
    kazoo_serialization,
)
from weaklink.systems.databases.zookeeper.guarantees import declare_zookeeper
from weaklink.systems.databases.zookeeper.options import ZooKeeperServerOptions
from weaklink.systems.databases.zookeeper.tasks import JARS, TASKS

JAVA = "java"  # The section of the Java runtime's flags.
CONFIG_ZNODE = "/zookeeper/config"
DUMP_BATCH_SIZE = 100  # The number of znodes that a dump reads at a time.
ADMIN_CONNECT_TIMEOUT_S = 3.0

# With `reconfig`, a server moves its list of members to another file, and rewrites its zoo.cfg to
# name that file. So it gets a copy of zoo.cfg, which keeps that name until the data is wiped.
RECONFIG_LAUNCH_SCRIPT = """
set -e
test -d "$0/data/version-2" || rm -rf "$0/conf"
mkdir -p "$0/conf"
{
    grep -v '^server[.]' "$0/zoo.cfg"
    grep -s '^dynamicConfigFile=' "$0/conf/zoo.cfg" || grep '^server[.]' "$0/zoo.cfg"
} >"$0/conf/next.cfg"
mv "$0/conf/next.cfg" "$0/conf/zoo.cfg"
exec "$@" "$0/conf/zoo.cfg"
"""


class ApacheZooKeeperSystem(BuiltInDatabase[ZooKeeperServerOptions]):
    """An Apache ZooKeeper ensemble."""

    name = "zookeeper-server"
    tasks = TASKS
    supports = READ_OPERATIONS | {"write", "cas", "create", "setData", "delete", "multi", "close"}
    roles = frozenset({"leader", "follower"})
    capabilities = ExternalCapabilities(
        reads_anywhere=True,
        has_terms=True,
        enabling_options={ADD_NODE: "`reconfig: true`"},
    )
    node_settings = NodeSettings(
        requirements=(
            HostRequirement("java", "default-jre-headless"),
            HostRequirement(JARS[0], "zookeeper"),
            HostRequirement(JARS[1], "libslf4j-java"),
        ),
        ports={"client": 2181, "peer": 2888, "election": 3888},
        startup_timeout_s=60.0,
        # `DataTree.compareDigest` logs the first pattern once a server's tree differs from the
        # leader's. "Digests are not matching" can also come from the comparison with a snapshot,
        # which is fuzzy, although the tree is correct once the log has been replayed.
        fatal_log_patterns=("First digest mismatch", "but next pending txn"),
    )
    client_settings = ClientSettings(
        library=ClientLibrary("kazoo", "kazoo"), read_operations=READ_OPERATIONS
    )

    def __init__(
        self,
        nodes: int | Sequence[NodeId] = 3,
        options: ZooKeeperServerOptions = ZooKeeperServerOptions(),
    ) -> None:
        super().__init__(nodes, options)
        self.capabilities = declare_zookeeper(self.capabilities, options, len(self.nodes))
        if not options.has_fresh_reads:
            self.capabilities = replace(self.capabilities, linearizable_read_mode="sync")
        else:
            self.capabilities = replace(self.capabilities, forwards_reads=True)

    def implements(self, protocol: type) -> bool:
        """Return whether an optional feature is available. Membership changes need `reconfig`."""
        if protocol is SupportsMembership:
            return self.options.reconfig
        return super().implements(protocol)

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Return the command and files (`zoo.cfg`, `myid`) that start a ZooKeeper server."""
        settings = self.resolve_settings(node, addresses, directory)
        lines = [f"{name}={value}" for name, value in format_section(settings).items()]
        files = {"zoo.cfg": "\n".join([*lines, ""]), "data/myid": f"{_server_id(node.name)}\n"}
        server = (
            "java",
            *(f"{flag}{value}" for flag, value in format_section(settings, JAVA).items()),
            *("-cp", ":".join(JARS)),
            "org.apache.zookeeper.server.quorum.QuorumPeerMain",
        )
        if self.options.reconfig:
            return LaunchSpec(("sh", "-c", RECONFIG_LAUNCH_SCRIPT, directory, *server), files)
        return LaunchSpec((*server, f"{directory}/zoo.cfg"), files)

    def adapter_settings(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str
    ) -> Iterator[ServerSetting]:
        """Yield the settings of zoo.cfg and the flags of the Java runtime."""
        members = (*node.joins, node.name) if node.joins else addresses
        servers = {_server_key(name): _quorum_address(addresses[name]) for name in members}
        yield from make_settings(
            SettingReason.ADDRESS,
            {"clientPort": node.ports["client"], "clientPortAddress": node.address, **servers},
        )
        yield ServerSetting("dataDir", f"{directory}/data", SettingReason.DIRECTORY)
        # An ensemble has no defaults for the first three; the values are those of zoo_sample.cfg.
        # The admin servers of all nodes would use port 8080.
        yield from make_settings(
            SettingReason.REQUIRED,
            {"tickTime": 2000, "initLimit": 10, "syncLimit": 5, "admin.enableServer": False},
        )
        yield from self.option_setting("tick", "tickTime", self.options.tick // MS, stock=2000)
        yield from self.option_setting(
            "snapshot_every", "snapCount", self.options.snapshot_every, stock=100_000
        )
        yield from make_settings(
            SettingReason.TEST, {"syncLimit": 4, "4lw.commands.whitelist": "*", "maxClientCnxns": 0}
        )
        if self.options.reconfig:  # With ACLs, only a superuser may reconfigure the ensemble.
            reconfig = {"reconfigEnabled": True, "standaloneEnabled": False, "skipACL": "yes"}
            yield from make_settings(SettingReason.REQUIRED, reconfig)
        # The heap size is that of zkServer.sh.
        java = {"-Xmx": "1000m", "-Dorg.slf4j.simpleLogger.logFile=": "System.out"}
        yield from make_settings(SettingReason.REQUIRED, java, JAVA)
        small = {"-Xmx": "128m", "-XX:+UseSerialGC": "", "-XX:TieredStopAtLevel=": 1}
        yield from make_settings(SettingReason.TEST, small, JAVA)

    async def ready(self, node: NodeAddress) -> bool:
        """Check that the server is a leader or a follower."""
        return await self.role(node) is not None

    async def role(self, node: NodeAddress) -> Role | None:
        """Return whether `node` is the leader or a follower, or None if it is neither.

        The epoch is that of the server's last zxid.
        """
        response = await _send_four_letter_word(node, "srvr")
        fields = dict(line.split(": ", 1) for line in response.splitlines() if ": " in line)
        mode = fields.get("Mode", "").replace("standalone", "leader")
        if mode not in self.roles:
            return None
        epoch = int(fields["Zxid"], 16) >> 32  # The upper half of a zxid.
        return Role(mode, epoch)

    async def dump(self, node: NodeAddress) -> Any:
        """Return `[data, version]` for every znode on `node`, by path, after a sync."""
        addresses = {node.name: node}
        client = await self.open_client("dump", node.name, addresses, lambda op: None, pinned=True)
        try:
            return await _read_tree(client)
        finally:
            await client.close()

    async def is_member(self, node: NodeId, cluster: ClusterContext) -> bool:
        """Return whether the contact's configuration lists `node`, after a sync."""
        protocol = kazoo_serialization()
        config, _ = await _send_to_contact(
            cluster, protocol.Sync(CONFIG_ZNODE), protocol.GetData(CONFIG_ZNODE, None)
        )
        if not config:
            raise OSError(f"{cluster.contact} has no configuration yet")
        return f"{_server_key(node)}=" in config.decode()

    async def remove_member(self, node: NodeId, cluster: ClusterContext) -> None:
        """Remove `node` with an incremental reconfiguration."""
        leaving = str(_server_id(node))
        request = kazoo_serialization().Reconfig(None, leaving, None, ANY_VERSION)
        await _send_to_contact(cluster, request)

    async def finish_join(self, node: NodeId, cluster: ClusterContext) -> None:
        """Give `node` a vote, once it follows the leader."""
        if not await self.ready(cluster.addresses[node]):
            raise OSError(f"{node} does not follow the leader yet")
        address = cluster.peers[node]
        joining = f"{_server_key(node)}={_quorum_address(address)};{address.endpoint('client')}"
        request = kazoo_serialization().Reconfig(joining, None, None, ANY_VERSION)
        await _send_to_contact(cluster, request)

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Create a client, which opens its ZooKeeper session with `node` in the background.

        Unless `pinned`, the session fails over to other servers. `on_observation` receives its
        watch and session events.
        """
        start = list(addresses).index(node)
        order = [node] if pinned else [*list(addresses)[start:], *list(addresses)[:start]]
        hosts = {addresses[name].endpoint("client"): name for name in order}
        return ApacheZooKeeperClient(hosts, self.options, on_observation)


async def _read_tree(client: ExternalClient) -> dict[str, Any]:
    """Return `[data, version]` for every znode, by path, after a sync."""

    async def request(f: str, path: str) -> Any:
        completion = await client.invoke(invoke(f, path))
        if completion.type != "ok":
            raise OSError(f"{f} {path}: {completion.error}")
        return completion.value

    await request("sync", "/")
    znodes: dict[str, Any] = {}
    pending = ["/"]
    while pending:
        paths = pending[:DUMP_BATCH_SIZE]
        del pending[:DUMP_BATCH_SIZE]
        results = await asyncio.gather(*(request("getData", path) for path in paths))
        listings = await asyncio.gather(*(request("getChildren", path) for path in paths))
        for path, (content, stat), (child_names, _) in zip(paths, results, listings, strict=True):
            znodes[path] = [content, stat["version"]]
            pending += [f"{path.rstrip('/')}/{name}" for name in child_names]
    return znodes


async def _send_to_contact(cluster: ClusterContext, *requests: Any) -> Any:
    """Send kazoo requests in a new session. Return the last result, or raise the first error."""
    from weaklink.systems.databases.zookeeper.kazoo_session import KazooSession

    hosts = {cluster.addresses[cluster.contact].endpoint("client"): cluster.contact}
    session = KazooSession(hosts, ADMIN_CONNECT_TIMEOUT_S, lambda op: None)
    try:
        await asyncio.wait_for(session.wait_connected(), ADMIN_CONNECT_TIMEOUT_S)
        for request in requests:
            reply = await session.send(request)
            if reply.error is not None:
                raise OSError(f"{type(request).__name__}: {type(reply.error).__name__}")
        return reply.value
    finally:
        session.abandon()


async def _send_four_letter_word(node: NodeAddress, word: str) -> str:
    """Send a four-letter admin command such as `srvr`, and return the response."""
    reader, writer = await asyncio.open_connection(node.address, node.ports["client"])
    try:
        writer.write(word.encode())
        return (await reader.read()).decode()
    finally:
        writer.close()


def _server_id(node: NodeId) -> int:
    """Return the number at the end of a node's name, or 1 if there is none."""
    digits = node.removeprefix(node.rstrip("0123456789"))
    return int(digits) if digits else 1


def _server_key(node: NodeId) -> str:
    return f"server.{_server_id(node)}"


def _quorum_address(node: NodeAddress) -> str:
    return f"{node.endpoint('peer')}:{node.ports['election']}"
