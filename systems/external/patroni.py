"""PostgreSQL under Patroni, which elects another primary where one is lost. Its nodes keep their
cluster's state in a Raft log of their own, without etcd.

Clients ask the nodes who is the primary, their own first, and stay until the connection is lost.
All else is as in postgres.py.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from typing import Any

from msgspec import json

from weaklink.harness.contracts.external_system import Client, Launch, Needed, Place, Places, Seen
from weaklink.harness.contracts.nemesis import Role
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.external import sql
from weaklink.systems.external.postgres import (
    LINES,
    SAME_VERSION,
    WORDS,
    Postgres,
    Session,
    follows,
)


class Patroni(Postgres):
    """A primary and its standbys. `dynamic` is Patroni's own dynamic configuration, such as
    {synchronous_mode: on}; `settings` are PostgreSQL's."""

    name = "patroni"
    needs = (*Postgres.needs, Needed("patroni", pypi="patroni[raft,psycopg2-binary]"))
    ports: Mapping[str, int] = {"client": 5432, "rest": 8008, "raft": 2222}
    wait = 60.0
    stop_signal = "SIGTERM"
    unpromised: Mapping[str, str] = {
        "packet": "a standby whose connection hangs after heavy loss waits for TCP to give up"
    }

    def __init__(
        self,
        nodes: int = 3,
        *,
        dynamic: Mapping[str, Any] | None = None,
        isolation: str = "read committed",
        settings: Mapping[str, Any] | None = None,
        setup: Sequence[str] = (),
        timeout: str | float = "3s",
    ) -> None:
        super().__init__(
            nodes, isolation=isolation, settings=settings, setup=setup, timeout=timeout
        )
        self._dynamic = dynamic or {}

    def launch(self, me: Place, places: Places, folder: str) -> Launch:
        """How to start a node's Patroni, which starts its PostgreSQL."""
        user = {"username": "postgres", "password": self._password}
        parameters = {"wal_log_hints": "on", "unix_socket_directories": "", **self._settings}
        configuration = {
            "scope": "weaklink",
            "name": me.name,
            "restapi": {**_at(me, "rest"), "authentication": user},
            "raft": {
                "data_dir": f"{folder}/data/raft",
                "self_addr": me.at("raft"),
                "partner_addrs": [p.at("raft") for p in places.values() if p.name != me.name],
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
                **_at(me, "client"),
                "data_dir": f"{folder}/data/pg",
                "pgpass": f"{folder}/pgpass",
                "authentication": {"superuser": user, "replication": user},
                "pg_hba": LINES.splitlines(),
            },
        }
        return Launch(
            ("sh", "-c", f"{SAME_VERSION}exec patroni patroni.yaml"),
            {"patroni.yaml": json.encode(configuration).decode()},
        )

    async def role(self, me: Place) -> Role | None:
        """The role that the node itself reports, and its timeline."""
        with closing(await self.connect(me)) as session:
            lines = await session.run("select timeline_id from pg_control_checkpoint()")
            return Role("follower" if await follows(session) else "leader", lines[0][0])

    async def open_client(
        self, me: str, node: NodeId, places: Places, seen: Seen, *, pinned: bool
    ) -> Client:
        """A client of the primary, or of the node that its operations name."""
        if pinned:
            return await super().open_client(me, node, places, seen, pinned=True)
        order = [places[node], *(place for place in places.values() if place.name != node)]
        return sql.SqlClient(node, WORDS, lambda: self._primary(order))

    async def _primary(self, places: Sequence[Place]) -> Session:
        """A connection to the first node that says it is the primary. Raises Failed."""
        for place in places:
            with suppress(sql.Failed), ExitStack() as unless_primary:
                session = await self.connect(place, self._isolation)
                unless_primary.callback(session.close)
                if not await follows(session):
                    unless_primary.pop_all()
                    return session
        raise sql.Failed(OSError("no node says that it is the primary"), None)


def _at(me: Place, port: str) -> dict[str, str]:
    return {"listen": me.at(port), "connect_address": me.at(port)}
