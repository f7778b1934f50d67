"""An adapter for PostgreSQL with automatic failover by Patroni.

Patroni keeps the cluster state in its built-in Raft store, so etcd is not needed. A client looks
for the primary, starting with its assigned node, and stays there until the connection is lost.
Everything else is as in postgres.py.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from http import HTTPStatus
from typing import Any

from msgspec import json
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.external_settings import HostRequirement
from weaklink.harness.interfaces.external_system import (
    ExternalClient,
    LaunchSpec,
    ObservationCallback,
)
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses
from weaklink.harness.interfaces.server_settings import ServerSetting, SettingReason
from weaklink.nemesis.actions import Role
from weaklink.systems.databases.server import (
    OBJECTS,
    ServerPackage,
    format_section,
    make_settings,
    nest_settings,
)
from weaklink.systems.databases.sql.operations import is_standby
from weaklink.systems.databases.sql.postgres.client import PostgresSession
from weaklink.systems.databases.sql.postgres.guarantees import declare_patroni
from weaklink.systems.databases.sql.postgres.options import PatroniOptions
from weaklink.systems.databases.sql.postgres.server import (
    HBA_CONF,
    INITDB,
    SET_PATH_SCRIPT,
    TIME_ZONES,
    PostgresSystem,
)
from weaklink.systems.databases.sql.session import SqlStatementError

PYPI_PACKAGE = "patroni[raft,psycopg2-binary]"
DYNAMIC = "bootstrap.dcs"  # The section of the dynamic configuration.
# Sends a command to a member of the Raft store. Unlike syncobj_admin, it keeps the password off the
# command line, where other users could read it.
RAFT_ADMIN_SCRIPT = """
import json, sys
from pysyncobj.utility import TcpUtility
password = json.load(open("patroni.yaml"))["raft"]["password"]
print(json.dumps(TcpUtility(password, 5).executeCommand(sys.argv[1], sys.argv[2:])))
"""
# Runs the Python of the environment in which Patroni is installed.
PATRONI_PYTHON = 'PATH=$(dirname "$(readlink -f "$(command -v patroni)")"):$PATH; exec python3 "$@"'


class PatroniSystem(PostgresSystem):
    """A PostgreSQL primary with standbys, managed by Patroni."""

    name = "patroni"
    server_package = ServerPackage(f"pypi:{PYPI_PACKAGE}", companions=("postgresql=17",))
    plan_section = f"{DYNAMIC}.postgresql.parameters"
    node_settings = replace(
        PostgresSystem.node_settings,
        requirements=(
            *PostgresSystem.node_settings.requirements,
            HostRequirement("patroni", pypi=PYPI_PACKAGE),
        ),
        ports={"client": 5432, "rest": 8008, "raft": 2222},
        startup_timeout_s=120.0,  # By default, Patroni takes one step every 10 s.
        admin_timeout_s=40.0,
        stop_signal="SIGTERM",
    )

    def __init__(
        self, nodes: int | Sequence[NodeId] = 3, options: PatroniOptions = PatroniOptions()
    ) -> None:
        self._dynamic_config = options.dynamic
        super().__init__(nodes, options)
        self.capabilities = declare_patroni(self.capabilities, options, len(self.nodes))

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Return the command and configuration that start Patroni, which starts PostgreSQL."""
        settings = self.resolve_settings(node, addresses, directory)
        parameters = format_section(settings, self.plan_section, true="on", false="off")
        configuration = nest_settings(
            (
                [*filter(None, setting.section.split(".")), setting.name],
                parameters[setting.name] if setting.section == self.plan_section else setting.value,
            )
            for setting in settings
            if setting.section not in (INITDB, OBJECTS)
        )
        configuration["bootstrap"]["initdb"] = [
            {name: value} for name, value in format_section(settings, INITDB).items()
        ]
        return LaunchSpec(
            ("sh", "-c", f"{SET_PATH_SCRIPT}exec patroni patroni.yaml"),
            {"patroni.yaml": json.encode(configuration).decode()},
        )

    def adapter_settings(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str
    ) -> Iterator[ServerSetting]:
        """Yield the settings of patroni.yaml. The section of each is its path in that file."""
        user = {"username": "postgres", "password": self.password}
        partners = [peer.endpoint("raft") for peer in addresses.values() if peer.name != node.name]
        by_reason: dict[SettingReason, dict[str, dict[str, Any]]] = {
            SettingReason.ADDRESS: {
                "": {"scope": "weaklink", "name": node.name},
                "restapi": _listen_settings(node, "rest"),
                "raft": {"self_addr": node.endpoint("raft"), "partner_addrs": partners},
                "postgresql": _listen_settings(node, "client"),
            },
            SettingReason.DIRECTORY: {
                "raft": {"data_dir": f"{directory}/data/raft"},
                "postgresql": {"data_dir": f"{directory}/data/pg", "pgpass": f"{directory}/pgpass"},
            },
            SettingReason.CREDENTIALS: {
                "restapi": {"authentication": user},
                "raft": {"password": self.password},
                "postgresql": {
                    "authentication": {"superuser": user, "replication": user},
                    "pg_hba": HBA_CONF.splitlines(),
                },
            },
            SettingReason.REQUIRED: {
                self.plan_section: {"unix_socket_directories": "", **TIME_ZONES}
            },
            SettingReason.TEST: {
                DYNAMIC: {"ttl": 20, "loop_wait": 1, "retry_timeout": 3},  # 20 is the minimum.
                f"{DYNAMIC}.postgresql": {"use_pg_rewind": True},
                self.plan_section: {"wal_log_hints": "on", "deadlock_timeout": "10ms"},
            },
        }
        for reason, sections in by_reason.items():
            for section, values in sections.items():
                yield from make_settings(reason, values, section)
        yield from self.initdb_settings()
        yield from self.isolation_settings()
        yield from self.spelling_settings()
        yield from _flatten_dynamic(DYNAMIC, self._dynamic_config)
        yield from self.table_settings()

    async def role(self, node: NodeAddress) -> Role | None:
        """Return whether `node` is leader or follower, with its PostgreSQL timeline as epoch."""
        with closing(await self.connect(node)) as session:
            rows = await session.execute("select timeline_id from pg_control_checkpoint()")
            return Role("follower" if await is_standby(session) else "leader", rows[0][0])

    async def transfer_leadership(self, node: NodeId, cluster: ClusterContext) -> None:
        """Request a switchover to `node`, or to any standby if Patroni finds `node` unfit."""
        import httpx

        assert cluster.leader is not None
        url = f"http://{cluster.addresses[cluster.leader].endpoint('rest')}/switchover"
        credentials = ("postgres", self.password)
        async with httpx.AsyncClient(auth=credentials, timeout=None, trust_env=False) as client:
            response = await client.post(url, json={"leader": cluster.leader, "candidate": node})
            if response.status_code == HTTPStatus.PRECONDITION_FAILED:
                response = await client.post(url, json={"leader": cluster.leader})
        if response.is_error:
            raise InfrastructureError(response.text, code=ErrorCode.COMMAND_FAILED)

    async def is_member(self, node: NodeId, cluster: ClusterContext) -> bool:
        """Return whether the contact lists `node` as a member of the Raft store."""
        members = await _send_raft_command(cluster, cluster.contact, "members")
        return any(member["addr"] == cluster.peers[node].endpoint("raft") for member in members)

    async def remove_member(self, node: NodeId, cluster: ClusterContext) -> None:
        """Remove a node from the Raft store, after a switchover if it is the primary."""
        if cluster.leader == node:
            await self.transfer_leadership(cluster.contact, cluster)
        address = cluster.peers[node].endpoint("raft")
        members = await _send_raft_command(cluster, cluster.contact, "members")
        if any(member["leader"] and member["addr"] == address for member in members):
            await _send_raft_command(cluster, node, "transfer", "")  # It cannot remove itself.
        await _send_raft_command(cluster, cluster.contact, "remove", address)

    async def finish_join(self, node: NodeId, cluster: ClusterContext) -> None:
        """Add a node to the Raft store. Patroni does that as it starts, but tries only once."""
        if await self.is_member(node, cluster):
            return
        address = cluster.peers[node].endpoint("raft")
        await _send_raft_command(cluster, cluster.contact, "add", address)

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Create a client that connects to `node` if `pinned`, and otherwise to the primary."""
        if pinned:
            return await super().open_client(
                client_id, node, addresses, on_observation, pinned=True
            )
        candidates = [addresses[node], *(peer for peer in addresses.values() if peer.name != node)]
        return self.make_client(node, lambda: self._connect_to_primary(candidates))

    async def _connect_to_primary(self, candidates: Sequence[NodeAddress]) -> PostgresSession:
        """Connect to the first candidate that reports being the primary.

        Raises:
            SqlStatementError: If no candidate does.
        """
        for node in candidates:
            with suppress(SqlStatementError), ExitStack() as cleanup:
                session = await self.connect(node, self._isolation)
                cleanup.callback(session.close)
                if not await is_standby(session):
                    cleanup.pop_all()
                    return session
        raise SqlStatementError(OSError("no reachable node is the primary"), None)


async def _send_raft_command(cluster: ClusterContext, node: NodeId, *command: str) -> Any:
    """Return the response of a node's Raft store, or raise InfrastructureError if it refuses."""
    python = ("sh", "-c", PATRONI_PYTHON, "sh")
    address = cluster.peers[node].endpoint("raft")
    output = await cluster.run(node, (*python, "-c", RAFT_ADMIN_SCRIPT, address, *command))
    response = json.decode(output)
    if isinstance(response, str) and not response.startswith("SUCCESS"):
        raise InfrastructureError(response, code=ErrorCode.COMMAND_FAILED)
    return response


def _flatten_dynamic(section: str, values: Mapping[str, Any]) -> Iterator[ServerSetting]:
    """Yield a setting for each leaf of the plan's `dynamic` configuration."""
    for name, value in values.items():
        if isinstance(value, Mapping) and "." not in name:
            yield from _flatten_dynamic(f"{section}.{name}", value)
        else:
            yield ServerSetting(name, value, SettingReason.PLAN, section)


def _listen_settings(node: NodeAddress, port_name: str) -> dict[str, str]:
    return {"listen": node.endpoint(port_name), "connect_address": node.endpoint(port_name)}
