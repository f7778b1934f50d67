"""An adapter for a single MariaDB server, and what it shares with Galera and MySQL."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from typing import Any

from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_settings import (
    ClientSettings,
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
from weaklink.systems.databases.server import format_section, make_settings
from weaklink.systems.databases.sql import server as sql
from weaklink.systems.databases.sql.mysql.client import ASYNCMY, MySqlSession
from weaklink.systems.databases.sql.mysql.guarantees import declare_mariadb
from weaklink.systems.databases.sql.mysql.options import MariaDbOptions
from weaklink.systems.databases.sql.mysql.spellings import MYSQL_DIALECT
from weaklink.systems.databases.sql.mysql.tasks import INNODB_TASKS
from weaklink.systems.databases.sql.session import SqlSession, SqlStatementError

DATABASE = "create database"  # The section of that statement's clauses.
# An interrupted installation starts over. `data` cannot be replaced, because a disk may be mounted
# there. Some settings, such as lower_case_table_names, must already apply to the installation.
START_SCRIPT = """
set -e
mkdir -p tmp data
if test -e installing || ! test -d data/mysql; then
  touch installing
  find data/ -mindepth 1 -delete
  mariadb-install-db --defaults-file=my.cnf --datadir="$PWD/data" --skip-test-db \\
    --auth-root-authentication-method=normal
  mariadbd --defaults-file=my.cnf --bootstrap <bootstrap.sql
  rm installing
fi
exec mariadbd --defaults-file=my.cnf
"""


def format_option_file(options: Mapping[str, str]) -> str:
    """Return the text of a my.cnf with these options of the server."""
    return "[mysqld]\n" + "".join(f"{name}={value}\n" for name, value in options.items())


class MariaDbDatabase(sql.SqlDatabase[MariaDbOptions]):
    """Base class of MariaDB, Galera and MySQL. Their database and user are named `weaklink`."""

    dialect = MYSQL_DIALECT
    steps = MYSQL_DIALECT.steps
    tasks = INNODB_TASKS
    table_query = (
        "select concat('`', table_name, '`') from information_schema.tables "
        "where table_schema = database() and table_type = 'BASE TABLE'"
    )
    digest_expression = "sha2(v, 224)"
    # MySQL does not detect a deadlock that involves both metadata locks and row locks. It would
    # stop all writes for `innodb_lock_wait_timeout`, which is 50 s.
    lock_timeout_statement = "set session lock_wait_timeout = 1, innodb_lock_wait_timeout = 2"
    client_settings = ClientSettings(library=ASYNCMY)

    def adapter_settings(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str
    ) -> Iterator[ServerSetting]:
        """Yield the entries of my.cnf, and the definitions of the database and its tables."""
        paths = {
            "datadir": f"{directory}/data",
            "tmpdir": f"{directory}/tmp",
            "socket": "../my.sock",  # Relative to datadir, because a full path may be too long.
            "pid_file": f"{directory}/my.pid",
        }
        yield from make_settings(SettingReason.DIRECTORY, paths)
        yield ServerSetting("bind_address", node.address, SettingReason.ADDRESS)
        yield ServerSetting("port", node.ports["client"], SettingReason.ADDRESS)
        # The nodes' addresses have no names.
        yield ServerSetting("skip_name_resolve", "on", SettingReason.REQUIRED)
        level = self.options.isolation.replace(" ", "-")
        yield from self.option_setting(
            "isolation", "transaction_isolation", level, stock="repeatable-read"
        )
        yield from make_settings(
            SettingReason.TEST, {"innodb_log_file_size": "16M", "innodb_buffer_pool_size": "64M"}
        )
        # The vendor's packages select this in a file that the nodes do not read.
        yield ServerSetting("character set", "utf8mb4", SettingReason.REQUIRED, DATABASE)
        yield ServerSetting("collate", "utf8mb4_bin", SettingReason.WORKLOAD, DATABASE)
        yield from self.table_settings()

    def _format_bootstrap_sql(self, settings: Sequence[ServerSetting]) -> str:
        """Return the statements that create the database and its user."""
        options = format_section(settings, DATABASE)
        clauses = " ".join(f"{name} {value}" for name, value in options.items())
        return (
            "use mysql;\nflush privileges;\n"
            f"create database weaklink {clauses};\n"
            f"create user weaklink@'%' identified by '{self.password}';\n"
            "grant select on *.* to weaklink@'%';\n"  # A sweep must know that no table is hidden.
            "grant all on weaklink.* to weaklink@'%';\n"
            "drop user if exists root@'127.0.0.1', root@'::1';\n"  # They have no password.
        )

    def url(self, node: NodeAddress) -> str:
        """Return the database URL by which clients connect to `node`, with credentials."""
        return f"mysql://weaklink:{self.password}@{node.endpoint('client')}/weaklink"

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
        return self.make_client(node, lambda: self.connect(addresses[node]))

    async def execute_task(self, session: SqlSession, statement: str) -> Sequence[Any]:
        """Execute a statement of a task. One such as OPTIMIZE TABLE reports errors as rows."""
        rows = await super().execute_task(session, statement)
        if [column.name for column in session.columns][-2:] == ["Msg_type", "Msg_text"]:
            for *_, kind, text in rows:
                if kind.lower() == "error":
                    raise SqlStatementError(RuntimeError(text), None)
        return rows

    async def connect(self, node: NodeAddress) -> MySqlSession:
        """Open a session with `node`."""
        return await MySqlSession.connect(self.url(node), node)


class MariaDbSystem(MariaDbDatabase):
    """One MariaDB server, without replication.

    Raises:
        OptionError: If there are several nodes.
    """

    name = "mariadb"
    node_settings = NodeSettings(
        requirements=(HostRequirement("mariadbd", "mariadb-server"),),
        ports={"client": 3306},
        startup_timeout_s=60.0,
        run_as_non_root=True,
        fatal_log_patterns=("got signal 11",),
    )

    def __init__(
        self, nodes: int | Sequence[NodeId] = 1, options: MariaDbOptions = MariaDbOptions()
    ) -> None:
        super().__init__(nodes, options)
        self.capabilities = declare_mariadb(self.capabilities, options)
        if len(self.nodes) > 1:
            message = f"mariadb runs on 1 node, not {len(self.nodes)}; for a cluster, use galera"
            raise OptionError((), message, OptionCode.UNSUPPORTED)

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Return the command and the files that start the server, and install it if necessary."""
        settings = self.resolve_settings(node, addresses, directory)
        files = {
            "my.cnf": format_option_file(format_section(settings, true="on", false="off")),
            "bootstrap.sql": self._format_bootstrap_sql(settings),
        }
        return LaunchSpec(("sh", "-c", START_SCRIPT), files)

    async def ready(self, node: NodeAddress) -> bool:
        """Create the tables, run the plan's `setup`, and return whether that has finished."""
        with closing(await self.connect(node)) as session:
            return await self.poll_setup(node, session)
