"""The database pool and the entry point of the FastAPI applications."""

import os
import sys
from contextlib import asynccontextmanager

import asyncpg
import uvicorn

FIXED = {"buggy": False, "fixed": True}[os.environ["VERSION"]]


def create_pool():
    return asyncpg.create_pool(os.environ["DATABASE_URL"], min_size=0, command_timeout=45)


@asynccontextmanager
async def lifespan(app):
    async with create_pool() as app.state.pool:
        yield


def serve(app):
    """Serve `app` at the host and port on the command line."""
    uvicorn.run(app, host=sys.argv[1], port=int(sys.argv[2]))
