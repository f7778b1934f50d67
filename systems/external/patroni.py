"""PostgreSQL under Patroni, which elects another primary where one is lost. Its nodes keep their
cluster's state in a Raft log of their own, without etcd.

Clients ask the nodes who is the primary, their own first, and stay until the connection is lost.
All else is as in postgres.py.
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
    LINES,
    SAME_VERSION,
    WORDS,
    Postgres,
    Session,
    follows,
)


class Patroni(Postgres):
    """A PostgreSQL primary with standbys, managed by Patroni."""

    name = "patroni"
    capabilities = ExternalCapabilities(
        excluded_faults={
            "packet": "a standby whose connection hangs after heavy loss waits for TCP to give up"
        }
    )
    node_settings = replace(
        Postgres.node_settings,
        requirements=(
            *Postgres.node_settings.requirements,
            HostRequirement("patroni", pypi="patroni[raft,psycopg2-binary]"),
        ),
        ports={"client": 5432, "rest": 8008, "raft": 2222},
        startup_timeout_s=60.0,
        stop_signal="SIGTERM",
    )

    def __init__(
        self, nodes: int | Sequence[NodeId] = 3, options: PatroniOptions = PatroniOptions()
    ) -> None:
        super().__init__(nodes, options)
        self._dynamic = options.dynamic

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        """Start Patroni, which starts PostgreSQL."""
        user = {"username": "postgres", "password": self._password}
        parameters = {"wal_log_hints": "on", "unix_socket_directories": "", **self._settings}
        configuration = {
            "scope": "weaklink",
            "name": node.name,
            "restapi": {**_at(node, "rest"), "authentication": user},
            "raft": {
                "data_dir": f"{directory}/data/raft",
                "self_addr": node.at("raft"),
                "partner_addrs": [p.at("raft") for p in addresses.values() if p.name != node.name],
                "password": self._password,
            },
            "bootstrap": {
                "dcs": {
                    "ttl": 20,  # the least that Patroni takes
                    "loop_wait": 1,
                    "retry_timeout": 3,
                    "postgresql": {"use_pg_rewind": True, "parameters": parameters},
                    **self._dynamic,
                },
                "initdb": [{"encoding": "UTF8"}, {"locale": "C"}],
            },
            "postgresql": {
                **_at(node, "client"),
                "data_dir": f"{directory}/data/pg",
                "pgpass": f"{directory}/pgpass",
                "authentication": {"superuser": user, "replication": user},
                "pg_hba": LINES.splitlines(),
            },
        }
        return LaunchSpec(
            ("sh", "-c", f"{SAME_VERSION}exec patroni patroni.yaml"),
            {"patroni.yaml": json.encode(configuration).decode()},
        )

    async def role(self, node: NodeAddress) -> Role | None:
        """Return the role that the server reports, with its timeline as the epoch."""
        with closing(await self.connect(node)) as session:
            lines = await session.run("select timeline_id from pg_control_checkpoint()")
            return Role("follower" if await follows(session) else "leader", lines[0][0])

    async def open_client(
        self,
        client_id: str,
        node: NodeId,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> ExternalClient:
        """Create a client that looks for the primary, or one of `node` if it is pinned."""
        if pinned:
            return await super().open_client(
                client_id, node, addresses, on_observation, pinned=True
            )
        order = [addresses[node], *(place for place in addresses.values() if place.name != node)]
        return sql.SqlClient(node, WORDS, lambda: self._primary(order))

    async def _primary(self, places: Sequence[NodeAddress]) -> Session:
        """A connection to the first node that says it is the primary. Raises Failed."""
        for place in places:
            with suppress(sql.Failed), ExitStack() as unless_primary:
                session = await self.connect(place, self._isolation)
                unless_primary.callback(session.close)
                if not await follows(session):
                    unless_primary.pop_all()
                    return session
        raise sql.Failed(OSError("no node says that it is the primary"), None)


def _at(me: NodeAddress, port: str) -> dict[str, str]:
    return {"listen": me.at(port), "connect_address": me.at(port)}
