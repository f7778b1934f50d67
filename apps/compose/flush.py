"""Have the database in a container write its data to its files, before a checkpoint."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from urllib.parse import unquote, urlsplit

from weaklink.harness.clients.outcome import DefiniteFailureError, IndeterminateError
from weaklink.harness.clients.redis import RedisClientFactory, RedisTemplateClient
from weaklink.harness.interfaces.node_address import NodeAddress

_RETRY_DELAY_S = 0.02


async def flush_server(url: str, node: NodeAddress) -> None:
    """Flush the server at `url` if it is Redis or PostgreSQL.

    Raises:
        DefiniteFailureError, IndeterminateError: If Redis does not save.
    """
    if url.startswith("redis://"):
        await _save_redis(url, node)
    elif url.startswith(("postgres://", "postgresql://")):
        # This only shortens the recovery, and needs a client library and a superuser.
        with suppress(Exception):
            await _checkpoint_postgres(url)


async def _save_redis(url: str, node: NodeAddress) -> None:
    parts = urlsplit(url)
    client = RedisTemplateClient(RedisClientFactory({}), node)
    try:
        if login := [unquote(word) for word in (parts.username, parts.password) if word]:
            # The server may need no password.
            with suppress(DefiniteFailureError, IndeterminateError):
                await client.execute(["AUTH", *login])
        while True:
            _, info = await client.execute(["INFO"])
            if "_mode:sentinel" in info:
                return
            if "rdb_bgsave_in_progress:1" not in info:
                break
            await asyncio.sleep(_RETRY_DELAY_S)
        await client.execute(["SAVE"])
    finally:
        await client.close()


async def _checkpoint_postgres(url: str) -> None:
    import asyncpg

    connection = await asyncpg.connect(url)
    try:
        await connection.execute("checkpoint")
    finally:
        await connection.close()
