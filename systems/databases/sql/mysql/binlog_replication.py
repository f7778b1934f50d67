"""An adapter for MySQL with asynchronous replication of the binary log, and no failover.

n1 is the source, and the other nodes are read-only replicas. Clients connect to the source, but an
operation that names a node goes to that node, so it can read from a replica. A replica that has
lost its data replays the source's log from the start.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.external_settings import HostRequirement, NodeSettings
from weaklink.harness.interfaces.external_system import (
    ExternalClient,
    LaunchSpec,
    ObservationCallback,
)
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.harness.interfaces.server_settings import ServerSetting, SettingReason
from weaklink.nemesis.actions import Role
from weaklink.systems.databases.server import ServerPackage, format_section, make_settings
from weaklink.systems.databases.sql.mysql.guarantees import declare_mysql
from weaklink.systems.databases.sql.mysql.options import MariaDbOptions
from weaklink.systems.databases.sql.mysql.server import MariaDbDatabase, format_option_file
from weaklink.systems.databases.sql.mysql.spellings import MYSQL_DIALECT, MYSQL_ONLY_TABLES
from weaklink.systems.databases.sql.mysql.tasks import MYSQL_TASKS

# The rename lets an interrupted installation start over.
START_SCRIPT = """
set -e
mkdir -p tmp data
if ! test -d data/db; then
  if mysqld --version | grep -q MariaDB; then
    echo 'error: the installed mysqld is MariaDB; set `version` to install MySQL' >&2
    exit 1
  fi
  rm -rf data/new
  mysqld --defaults-file=my.cnf --datadir="$PWD/data/new" --initialize-insecure \\
    --init-file="$PWD/bootstrap.sql"
  mv data/new data/db
fi
exec mysqld --defaults-file=my.cnf --init-file="$PWD/start.sql"
"""
# Each node creates its own database and user, so these statements must not be replicated.
BOOTSTRAP_SQL = """set sql_log_bin = off;
{common}grant replication slave, reload, system_variables_admin, xa_recover_admin
  on *.* to weaklink@'%';
alter user root@localhost account lock;
"""


class MySqlSystem(MariaDbDatabase):
    """A MySQL source with replicas, without failover."""

    name = "mysql"
    steps = (*MYSQL_DIALECT.steps, MYSQL_ONLY_TABLES)
    tasks = MYSQL_TASKS
    server_package = ServerPackage("mysql-server")
    roles = frozenset({"leader", "follower"})
    node_settings = NodeSettings(
        requirements=(HostRequirement("mysqld", conda="mysql-server"),),
        ports={"client": 3306},
        startup_timeout_s=180.0,
        run_as_non_root=True,
        fatal_log_patterns=("got signal 11",),
    )

    def __init__(
        self, nodes: int | Sequence[NodeId] = 3, options: MariaDbOptions = MariaDbOptions()
    ) -> None:
        super().__init__(nodes, options)
        self.capabilities = declare_mysql(self.capabilities, options, len(self.nodes))

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Return the command and the files that start the source or a replica."""
        settings = self.resolve_settings(node, addresses, directory)
        source = addresses[self.nodes[0]]
        files = {
            "my.cnf": format_option_file(format_section(settings, true="on", false="off")),
            "bootstrap.sql": BOOTSTRAP_SQL.format(common=self._format_bootstrap_sql(settings)),
            "start.sql": "" if node.name == source.name else self._format_replica_sql(source),
        }
        return LaunchSpec(("sh", "-c", START_SCRIPT), files)

    def _format_replica_sql(self, source: NodeAddress) -> str:
        """Return the statements that start the replication from `source`."""
        options = (
            f"source_host = '{source.address}'",
            f"source_port = {source.ports['client']}",
            "source_user = 'weaklink'",
            f"source_password = '{self.password}'",
            "get_source_public_key = 1",
            "source_auto_position = 1",
            # By default, a replica that starts before its source waits for a minute.
            "source_connect_retry = 1",
            "source_retry_count = 86400",
        )
        return f"change replication source to {', '.join(options)};\nstart replica;\n"

    def adapter_settings(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str
    ) -> Iterator[ServerSetting]:
        """Yield the entries of my.cnf, and the definitions of the database and its tables."""
        for setting in super().adapter_settings(node, addresses, directory):
            if setting.name != "innodb_log_file_size":  # MySQL 9.3 has removed it.
                yield setting
        paths = {"datadir": f"{directory}/data/db", "socket": "../../my.sock"}
        yield from make_settings(SettingReason.DIRECTORY, paths)
        # The X Protocol would listen on a fixed port. Versions without an option ignore `loose_`.
        yield ServerSetting("loose_mysqlx", "off", SettingReason.REQUIRED)
        # With the default method, the client needs the package `cryptography`.
        yield ServerSetting(
            "loose_default_authentication_plugin", "mysql_native_password", SettingReason.WORKLOAD
        )
        if len(self.nodes) == 1:
            return

        yield ServerSetting("server_id", self.nodes.index(node.name) + 1, SettingReason.ADDRESS)
        replication = {"gtid_mode": "on", "enforce_gtid_consistency": "on"}
        if node.name != self.nodes[0]:
            replication |= {"read_only": "on", "skip_replica_start": "on"}
        yield from make_settings(SettingReason.REQUIRED, replication)
        yield from make_settings(
            SettingReason.TEST, {"replica_net_timeout": 2, "relay_log_recovery": "on"}
        )

    async def ready(self, node: NodeAddress) -> bool:
        """Return whether `node` has the workload's tables. The source first runs the setup."""
        with closing(await self.connect(node)) as session:
            if node.name == self.nodes[0]:
                return await self.poll_setup(node, session)
            return await self.has_tables(session)

    async def role(self, node: NodeAddress) -> Role | None:
        """Report the first node as the leader, because there is no failover."""
        return Role("leader" if node.name == self.nodes[0] else "follower", 1)

    def find_writer(self, node: NodeId, cluster: ClusterContext) -> NodeId:
        """Return the source."""
        return self.nodes[0]

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Create a client that connects to `node` if `pinned`, and otherwise to the source."""
        server = node if pinned else self.nodes[0]
        return await super().open_client(client_id, server, addresses, on_observation, pinned=True)
