"""The database pool and the entry point of the FastAPI applications."""

import os
import sys
from contextlib import asynccontextmanager

import asyncpg
import uvicorn
from fastapi import Response

FIXED = {"buggy": False, "fixed": True}[os.environ["VERSION"]]


def create_pool():
    return asyncpg.create_pool(os.environ["DATABASE_URL"], min_size=0, command_timeout=45)


@asynccontextmanager
async def lifespan(app):
    async with create_pool() as app.state.pool:
        yield


async def reconnect_after_failover(request, error):
    await request.app.state.pool.expire_connections()
    return Response(str(error), 503)


def serve(app):
    """Serve `app` at the host and port on the command line."""
    app.add_exception_handler(asyncpg.ReadOnlySQLTransactionError, reconnect_after_failover)
    uvicorn.run(app, host=sys.argv[1], port=int(sys.argv[2]))
