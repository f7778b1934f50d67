"""An adapter for MariaDB with Galera, where every node accepts reads and writes.

Each client stays on one node. sql.py defines the SQL for each operation. A transaction is certified
at COMMIT: if two transactions on different nodes wrote the same row, one fails.

Nodes first start as if the whole cluster had lost power: they know each other, wait until all are
present, and resume together. This needs neither a bootstrap node nor a state transfer. After a
kill, a node recovers its position from its files, as MariaDB's service script does.

The clients' user has a new password for each run, stored in files that only the owner can read.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing

from weaklink.harness.client.mysql import (
    ASYNCMY,
    MySqlSession,
)
from weaklink.harness.client.sql_session import (
    SqlClient,
)
from weaklink.harness.contracts.external_system import (
    ClientSettings,
    ExternalCapabilities,
    ExternalClient,
    HostRequirement,
    LaunchSpec,
    NodeAddress,
    NodeAddresses,
    NodeSettings,
    ObservationCallback,
)
from weaklink.harness.contracts.server_settings import ServerSetting, SettingReason
from weaklink.harness.drivers.live.hosts.capability_probe import GALERA_LIBRARY
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.databases import sql
from weaklink.systems.databases.database import format_section, make_settings
from weaklink.systems.databases.database_options import GaleraOptions

MARIADB_DIALECT = sql.SqlDialect(
    text_type="mediumtext",
    overwrite_clause="on duplicate key update v = values(v)",
    append_clause="on duplicate key update v = concat(v, values(v))",
)
CLUSTER_UUID = "6f1d5c1e-0000-11f0-8000-0000776c6b21"  # Arbitrary, but the same on all nodes.
# Short timeouts, so that an unreachable node is evicted quickly.
FAST_FAILURE_DETECTION = {
    "evs.keepalive_period": "PT0.3S",
    "evs.inactive_check_period": "PT0.3S",
    "evs.suspect_timeout": "PT1S",
    "evs.inactive_timeout": "PT3S",
    "evs.install_timeout": "PT3S",
}
# The sections of Galera's own options, and of the clauses of CREATE DATABASE.
PROVIDER, DATABASE = "wsrep_provider_options", "create database"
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


class GaleraSystem(sql.SqlDatabase[GaleraOptions]):
    """A MariaDB Galera cluster."""

    name = "galera"
    dialect = MARIADB_DIALECT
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
    client_settings = ClientSettings(library=ASYNCMY)

    def __init__(
        self, nodes: int | Sequence[NodeId] = 3, options: GaleraOptions = GaleraOptions()
    ) -> None:
        super().__init__(nodes, options)
        self._initialized: set[NodeId] = set()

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
        provider = "; ".join(f"{k}={v}" for k, v in format_section(settings, PROVIDER).items())
        lines = [f"{name}={value}" for name, value in {**server, PROVIDER: f'"{provider}"'}.items()]
        files = {"my.cnf": "\n".join(["[mysqld]", *lines, ""])}
        if node.name not in self._initialized:
            self._initialized.add(node.name)
            clauses = " ".join(f"{k} {v}" for k, v in format_section(settings, DATABASE).items())
            files |= self._first_start_files(node.name, clauses)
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
        paths = {
            "datadir": f"{directory}/data",
            "tmpdir": f"{directory}/tmp",
            "socket": "../my.sock",  # Relative to datadir, because a full path may be too long.
            "pid_file": f"{directory}/my.pid",
        }
        yield from make_settings(SettingReason.DIRECTORY, paths)
        identity = {
            "bind_address": node.address,
            "port": node.ports["client"],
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
            "skip_name_resolve": "on",  # The nodes' addresses have no names.
            "innodb_autoinc_lock_mode": 2,  # Galera needs this and the following ones.
            "binlog_format": "row",
            "wsrep_on": "on",
            "wsrep_provider": str(GALERA_LIBRARY),
        }
        yield from make_settings(SettingReason.REQUIRED, required)
        level = self.options.isolation.replace(" ", "-")
        yield from self.option_setting(
            "isolation", "transaction_isolation", level, stock="repeatable-read"
        )
        yield from make_settings(
            SettingReason.TEST, {"innodb_log_file_size": "16M", "innodb_buffer_pool_size": "64M"}
        )
        yield from make_settings(
            SettingReason.TEST, {"gcache.size": "32M", **FAST_FAILURE_DETECTION}, PROVIDER
        )
        # The vendor's packages select this in a file that the nodes do not read.
        yield ServerSetting("character set", "utf8mb4", SettingReason.REQUIRED, DATABASE)
        yield ServerSetting("collate", "utf8mb4_bin", SettingReason.WORKLOAD, DATABASE)
        yield from self.table_settings()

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

    def url(self, node: NodeAddress) -> str:
        """Return the database URL by which clients connect to `node`, with credentials."""
        return f"mysql://weaklink:{self._password}@{node.endpoint('client')}/weaklink"

    def _first_start_files(self, name: NodeId, clauses: str) -> dict[str, str]:
        """Return the files that the node `name` needs on its first start, as text by path.

        One file is a SQL script that creates the database and its user. `clauses` is appended to
        the script's CREATE DATABASE statement.

        The other files imitate Galera's state after a cluster-wide power loss, so that the cluster
        forms without a bootstrap node.
        """
        ids = {node: f"{i:08x}-0000-11f0-8000-{i:012x}" for i, node in enumerate(self.nodes, 1)}
        members = "".join(f"member: {member} 0\n" for member in ids.values())
        return {
            "first": "use mysql;\nflush privileges;\n"
            f"create database weaklink {clauses};\n"
            f"create user weaklink@'%' identified by '{self._password}';\n"
            "grant select on *.* to weaklink@'%';\n"  # A sweep must know that no table is hidden.
            "grant all on weaklink.* to weaklink@'%';\n",
            "data/grastate.dat": "# GALERA saved state\nversion: 2.1\n"
            f"uuid:    {CLUSTER_UUID}\nseqno:   0\n"
            f"safe_to_bootstrap: {int(len(self.nodes) == 1)}\n",
            "data/gvwstate.dat": f"my_uuid: {ids[name]}\n#vwbeg\n"
            f"view_id: 3 {ids[self.nodes[0]]} 1\nbootstrap: 0\n{members}#vwend\n",
        }

    async def ready(self, node: NodeAddress) -> bool:
        """Return whether `node` is in a cluster of all nodes, and has the workload's tables.

        On the first node, this also creates the tables and runs the plan's `setup` statements.
        """
        with closing(await self.connect(node)) as session:
            state = dict(await session.execute("show status like 'wsrep%%'"))
            if state["wsrep_ready"] != "ON" or state["wsrep_cluster_size"] != str(len(self.nodes)):
                return False
            if node.name == self.nodes[0] and not await self.poll_setup(node, session):
                return False
            return await self.has_tables(session)

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Create a SQL client that connects only to `node`, regardless of `pinned`."""
        return SqlClient(node, MARIADB_DIALECT, lambda: self.connect(addresses[node]))

    async def connect(self, node: NodeAddress) -> MySqlSession:
        """Open a session with `node`."""
        return await MySqlSession.connect(self.url(node), node)
