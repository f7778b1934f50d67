"""An adapter for MariaDB with Galera, where every node accepts reads and writes.

Each client stays on one node. A transaction is certified at COMMIT: if two transactions on
different nodes wrote the same row, one fails.

Nodes first start as if the whole cluster had lost power: they know each other, wait until all are
present, and resume together. This needs neither a bootstrap node nor a state transfer. After a
kill, a node recovers its position from its files, as MariaDB's service script does.

Galera has no list of members besides the nodes that are connected. A node leaves by shutting down,
and joins by starting without data, which it then receives from a donor.

The clients' user has a new password for each run, stored in files that only the owner can read.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, suppress

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.platforms.capability_probe import GALERA_LIBRARY
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.external_settings import (
    ExternalCapabilities,
    HostRequirement,
    NodeSettings,
)
from weaklink.harness.interfaces.external_system import LaunchSpec
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.harness.interfaces.server_settings import ServerSetting, SettingReason
from weaklink.systems.databases.server import format_section, make_settings
from weaklink.systems.databases.sql.mysql.guarantees import declare_galera
from weaklink.systems.databases.sql.mysql.options import MariaDbOptions
from weaklink.systems.databases.sql.mysql.server import MariaDbDatabase, format_option_file
from weaklink.systems.databases.sql.mysql.tasks import ADMIN_CLIENT, GALERA_TASKS

CLUSTER_UUID = "6f1d5c1e-0000-11f0-8000-0000776c6b21"  # Arbitrary, but the same on all nodes.
# Short timeouts, so that an unreachable node is evicted quickly.
FAST_FAILURE_DETECTION = {
    "evs.keepalive_period": "PT0.3S",
    "evs.inactive_check_period": "PT0.3S",
    "evs.suspect_timeout": "PT1S",
    "evs.inactive_timeout": "PT3S",
    "evs.install_timeout": "PT3S",
}
PROVIDER = "wsrep_provider_options"  # The section of Galera's own options.
# Executes its last argument as root, who can log in only through the node's socket.
START_SCRIPT = """
mkdir -p tmp
if test -e first; then
  plain="--no-defaults --tmpdir=$PWD/tmp --datadir=$PWD/data --innodb-log-file-size=16M"
  mariadb-install-db $plain --auth-root-authentication-method=normal --skip-test-db || exit
  mariadbd $plain --skip-name-resolve --bootstrap <first || exit
  rm first
elif test -d data/mysql; then  # else all of it comes from another node
  mariadbd --defaults-file=my.cnf --wsrep-recover --log-error="$PWD/recover.log"
  at=$(sed -n 's/.*Recovered position: *//p' recover.log | tail -1)
fi
exec mariadbd --defaults-file=my.cnf ${at:+--wsrep-start-position=$at}
"""


class GaleraSystem(MariaDbDatabase):
    """A MariaDB Galera cluster."""

    name = "galera"
    tasks = GALERA_TASKS
    capabilities = ExternalCapabilities(reads_anywhere=True)
    node_settings = NodeSettings(
        requirements=(
            HostRequirement("mariadbd", "mariadb-server"),
            HostRequirement(str(GALERA_LIBRARY), "galera-4"),
            HostRequirement("rsync", "rsync"),
        ),
        ports={"client": 3306, "group": 4567, "ist": 4568, "sst": 4444},
        startup_timeout_s=60.0,
        run_as_non_root=True,
        # Not "Inconsistency detected": a node whose disk is full is evicted with that message, too.
        fatal_log_patterns=(
            "got signal 11",
            "Could not execute .* HA_ERR_(KEY_NOT_FOUND|FOUND_DUPP_KEY)",
        ),
    )

    def __init__(
        self, nodes: int | Sequence[NodeId] = 3, options: MariaDbOptions = MariaDbOptions()
    ) -> None:
        super().__init__(nodes, options)
        self.capabilities = declare_galera(self.capabilities, options, len(self.nodes))
        self._initialized: set[NodeId] = set()
        self._rejoined: set[NodeId] = set()

    def import_state(self, password: str) -> None:
        """Use the restored password, and skip the installation."""
        super().import_state(password)
        self._initialized.update(self.nodes)

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Return the command and configuration files that start a MariaDB server.

        The files of a node's first start also create the database user and the initial cluster
        state.
        """
        settings = self.resolve_settings(node, addresses, directory)
        server = format_section(settings, true="on", false="off")
        provider = "; ".join(
            f"{name}={value}" for name, value in format_section(settings, PROVIDER).items()
        )
        files = {"my.cnf": format_option_file({**server, PROVIDER: f'"{provider}"'})}
        if node.joins:
            self._rejoined.add(node.name)
        elif node.name not in self._initialized:
            self._initialized.add(node.name)
            files["first"] = self._format_bootstrap_sql(settings)
            files |= self._first_start_files(node.name)
        return LaunchSpec(("sh", "-c", START_SCRIPT), files)

    def adapter_settings(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str
    ) -> Iterator[ServerSetting]:
        """Yield the server settings that Weaklink chooses for the MariaDB server `node`.

        These are the entries of my.cnf, the Galera provider options, and the database and table
        definitions. `directory` is the node's working directory.
        """
        members = ",".join(member.endpoint("group") for member in addresses.values())
        if len(addresses) == 1:
            members = ""  # A single node has no peer to wait for, so it founds the cluster.
        yield from super().adapter_settings(node, addresses, directory)
        identity = {
            "wsrep_cluster_name": "weaklink",
            "wsrep_cluster_address": f"gcomm://{members}",
            "wsrep_node_name": node.name,
            "wsrep_node_address": node.endpoint("group"),
            "wsrep_sst_receive_address": node.endpoint("sst"),
        }
        yield from make_settings(SettingReason.ADDRESS, identity)
        endpoints = {
            "gmcast.listen_addr": f"tcp://{node.endpoint('group')}",
            "ist.recv_addr": node.endpoint("ist"),
        }
        yield from make_settings(SettingReason.ADDRESS, endpoints, PROVIDER)
        required = {
            "innodb_autoinc_lock_mode": 2,  # Galera needs this and the following ones.
            "binlog_format": "row",
            "wsrep_on": "on",
            "wsrep_provider": str(GALERA_LIBRARY),
        }
        yield from make_settings(SettingReason.REQUIRED, required)
        yield from make_settings(
            SettingReason.TEST, {"gcache.size": "32M", **FAST_FAILURE_DETECTION}, PROVIDER
        )

    def plan_settings(self, node: NodeId) -> Iterator[ServerSetting]:
        """Yield the server settings that the plan's `settings` option specifies.

        The value of `wsrep_provider_options` is a semicolon-separated list. Each item of that list
        is yielded as a separate setting.
        """
        for setting in super().plan_settings(node):
            if setting.name != PROVIDER:
                yield setting
                continue
            for part in str(setting.value).strip('"').split(";"):
                name, _, value = map(str.strip, part.partition("="))
                if name:
                    yield ServerSetting(name, value, SettingReason.PLAN, PROVIDER)

    def _first_start_files(self, name: NodeId) -> dict[str, str]:
        """Return the files that the node `name` needs on its first start, as text by path.

        They imitate Galera's state after a cluster-wide power loss, so that the cluster forms
        without a bootstrap node.
        """
        ids = {node: f"{i:08x}-0000-11f0-8000-{i:012x}" for i, node in enumerate(self.nodes, 1)}
        members = "".join(f"member: {member} 0\n" for member in ids.values())
        return {
            "data/grastate.dat": "# GALERA saved state\nversion: 2.1\n"
            f"uuid:    {CLUSTER_UUID}\nseqno:   0\n"
            f"safe_to_bootstrap: {int(len(self.nodes) == 1)}\n",
            "data/gvwstate.dat": f"my_uuid: {ids[name]}\n#vwbeg\n"
            f"view_id: 3 {ids[self.nodes[0]]} 1\nbootstrap: 0\n{members}#vwend\n",
        }

    async def ready(self, node: NodeAddress) -> bool:
        """Return whether `node` is in a cluster of all nodes, and has the workload's tables.

        On the first node, this also creates the tables and runs the plan's `setup` statements.
        A node that has joined again does not wait for other nodes, which may be out.
        """
        with closing(await self.connect(node)) as session:
            state = dict(await session.execute("show status like 'wsrep%%'"))
            if node.name in self._rejoined:
                return bool(state["wsrep_local_state_comment"] == "Synced")
            if state["wsrep_ready"] != "ON" or state["wsrep_cluster_size"] != str(len(self.nodes)):
                return False
            if node.name == self.nodes[0] and not await self.poll_setup(node, session):
                return False
            return await self.has_tables(session)

    async def is_member(self, node: NodeId, cluster: ClusterContext) -> bool:
        """Return whether `node` is in the contact's component, which must be the primary one."""
        with closing(await self.connect(cluster.addresses[cluster.contact])) as session:
            rows = await session.execute("select node_name from mysql.wsrep_cluster_members")
            ((_, status),) = await session.execute("show status like 'wsrep_cluster_status'")
        if status != "Primary":
            raise InfrastructureError(f"its component is {status}", code=ErrorCode.COMMAND_FAILED)
        return any(name == node for (name,) in rows)

    async def remove_member(self, node: NodeId, cluster: ClusterContext) -> None:
        """Shut a node down, so that it leaves the cluster and no longer counts toward a quorum."""
        with suppress(InfrastructureError):  # If it is down already, the others evict it.
            await cluster.run(node, (*ADMIN_CLIENT, "shutdown"))
