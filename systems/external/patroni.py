"""An adapter for PostgreSQL with automatic failover by Patroni.

Patroni keeps the cluster state in its built-in Raft store, so etcd is not needed. A client looks
for the primary, starting with its assigned node, and stays there until the connection is lost.
Everything else is as in postgres.py.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, closing, suppress

from msgspec import json
from msgspec.structs import replace

from weaklink.harness.contracts.external_system import (
    ExternalCapabilities,
    ExternalClient,
    HostRequirement,
    LaunchSpec,
    NodeAddress,
    NodeAddresses,
    ObservationCallback,
)
from weaklink.harness.contracts.nemesis import Role
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.external import sql
from weaklink.systems.external.database_options import PatroniOptions
from weaklink.systems.external.postgres import (
    HBA_CONF,
    POSTGRES_DIALECT,
    SET_PATH_SCRIPT,
    PostgresSession,
    PostgresSystem,
    is_standby,
)


class PatroniSystem(PostgresSystem):
    """A PostgreSQL primary with standbys, managed by Patroni."""

    name = "patroni"
    capabilities = ExternalCapabilities(
        excluded_faults={
            "packet": "after heavy packet loss, a standby's connection hangs until TCP times out"
        }
    )
    node_settings = replace(
        PostgresSystem.node_settings,
        requirements=(
            *PostgresSystem.node_settings.requirements,
            HostRequirement("patroni", pypi="patroni[raft,psycopg2-binary]"),
        ),
        ports={"client": 5432, "rest": 8008, "raft": 2222},
        startup_timeout_s=60.0,
        stop_signal="SIGTERM",
    )

    def __init__(
        self, nodes: int | Sequence[NodeId] = 3, options: PatroniOptions = PatroniOptions()
    ) -> None:
        """Configure a Patroni cluster. `nodes` is the number of servers, or their names."""
        super().__init__(nodes, options)
        self._dynamic_config = options.dynamic

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Return the command and configuration that start Patroni, which starts PostgreSQL."""
        user = {"username": "postgres", "password": self._password}
        parameters = {"wal_log_hints": "on", "unix_socket_directories": "", **self._settings}
        configuration = {
            "scope": "weaklink",
            "name": node.name,
            "restapi": {**_listen_settings(node, "rest"), "authentication": user},
            "raft": {
                "data_dir": f"{directory}/data/raft",
                "self_addr": node.endpoint("raft"),
                "partner_addrs": [
                    p.endpoint("raft") for p in addresses.values() if p.name != node.name
                ],
                "password": self._password,
            },
            "bootstrap": {
                "dcs": {
                    "ttl": 20,  # Patroni's minimum.
                    "loop_wait": 1,
                    "retry_timeout": 3,
                    "postgresql": {"use_pg_rewind": True, "parameters": parameters},
                    **self._dynamic_config,
                },
                "initdb": [{"encoding": "UTF8"}, {"locale": "C"}],
            },
            "postgresql": {
                **_listen_settings(node, "client"),
                "data_dir": f"{directory}/data/pg",
                "pgpass": f"{directory}/pgpass",
                "authentication": {"superuser": user, "replication": user},
                "pg_hba": HBA_CONF.splitlines(),
            },
        }
        return LaunchSpec(
            ("sh", "-c", f"{SET_PATH_SCRIPT}exec patroni patroni.yaml"),
            {"patroni.yaml": json.encode(configuration).decode()},
        )

    async def role(self, node: NodeAddress) -> Role | None:
        """Return whether `node` is leader or follower, with its PostgreSQL timeline as epoch."""
        with closing(await self.connect(node)) as session:
            rows = await session.execute("select timeline_id from pg_control_checkpoint()")
            return Role("follower" if await is_standby(session) else "leader", rows[0][0])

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
        return sql.SqlClient(node, POSTGRES_DIALECT, lambda: self._connect_to_primary(candidates))

    async def _connect_to_primary(self, candidates: Sequence[NodeAddress]) -> PostgresSession:
        """Connect to the first candidate that reports being the primary.

        Raises:
            SqlStatementError: If no candidate does.
        """
        for node in candidates:
            with suppress(sql.SqlStatementError), ExitStack() as cleanup:
                session = await self.connect(node, self._isolation)
                cleanup.callback(session.close)
                if not await is_standby(session):
                    cleanup.pop_all()
                    return session
        raise sql.SqlStatementError(OSError("no reachable node is the primary"), None)


def _listen_settings(node: NodeAddress, port_name: str) -> dict[str, str]:
    """Return Patroni's `listen` and `connect_address` settings for one of a node's ports."""
    return {"listen": node.endpoint(port_name), "connect_address": node.endpoint(port_name)}
