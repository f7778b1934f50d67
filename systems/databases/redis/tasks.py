"""The maintenance tasks of Redis and Valkey, which change nothing that a workload reads.

Their keys start with "task:" or "bulk:", or are in the logical databases 10 and 11. The final
comparison of the replicas includes them.
"""

from __future__ import annotations

import asyncio
import shlex
from base64 import b64encode
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from itertools import chain
from random import Random
from typing import Any

from weaklink.harness.interfaces.features import BULK_LOAD
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.declarations import Requirement
from weaklink.systems.databases.redis.connection import (
    Command,
    RedisAdminError,
    connect,
    execute,
    find_error,
    parse_info,
)
from weaklink.systems.databases.redis.dump import BULK_PREFIX
from weaklink.systems.databases.redis.options import RedisOptions
from weaklink.systems.databases.redis.spellings import FIELD_EXPIRY, REDIS_7, by_server
from weaklink.systems.databases.server import BuiltInDatabase
from weaklink.systems.databases.tasks import Task, TaskContext

POLL_INTERVAL_S = 0.1
_ROLE_TIMEOUT_S = 3.0
_CLIENT_NAME = "task"
# The errors with which a server rejects a command while a script or a child process is running.
_BUSY_ERRORS = ("is busy running a script", "already in progress", "Another child process")

_Context = TaskContext[BuiltInDatabase[RedisOptions]]


def _list_servers(task: _Context) -> list[NodeAddress]:
    """Return all servers: the target first, and then in the order in which to seek the primary."""
    servers = task.database.nodes
    names = dict.fromkeys((task.node, task.cluster.leader, *servers))
    return [task.cluster.addresses[name] for name in names if name in servers]


def _get_target(task: _Context) -> NodeAddress:
    """Return the task's target, or a server in place of a sentinel."""
    return _list_servers(task)[0]


@asynccontextmanager
async def _connect(task: _Context, server: NodeAddress) -> AsyncIterator[Any]:
    """Open a connection with a name, by which the task `kill-clients` spares it."""
    async with connect(server, task.database.password) as connection:
        await _execute_when_idle(connection, "CLIENT", "SETNAME", _CLIENT_NAME)
        yield connection


async def _send(task: _Context, server: NodeAddress, commands: Iterable[Command]) -> list[Any]:
    """Run commands in order on one connection; return the replies, or raise the first error."""
    async with _connect(task, server) as connection:
        return await _execute_all(connection, commands)


async def _send_to_primary(task: _Context, commands: Iterable[Command]) -> list[Any]:
    return await _send(task, await _find_server(task, "master"), commands)


async def _find_server(task: _Context, role: str) -> NodeAddress:
    """Return the first server that responds with the role "master" or "slave"."""
    from redis.exceptions import RedisError

    for server in _list_servers(task):
        with suppress(RedisError, OSError):  # OSError includes TimeoutError.
            async with asyncio.timeout(_ROLE_TIMEOUT_S):
                (reply,) = await _send(task, server, [["ROLE"]])
            if reply[0] == role:
                return server
    raise RedisAdminError(f"no server responded with the role {role}")


async def _execute_when_idle(connection: Any, *args: Any) -> Any:
    """Send a command, again and again while a script or a child process makes the server refuse."""
    from redis.exceptions import ExecAbortError, ResponseError

    while True:
        try:
            return await execute(connection, *args)
        except ResponseError as error:
            is_busy = any(text in str(error) for text in _BUSY_ERRORS)
            if isinstance(error, ExecAbortError) or not is_busy:
                raise
        await asyncio.sleep(POLL_INTERVAL_S)


async def _execute_all(connection: Any, commands: Iterable[Command]) -> list[Any]:
    replies = []
    for command in commands:
        reply = await _execute_when_idle(connection, *command)
        if error := find_error(reply):
            raise error
        replies.append(reply)
    return replies


async def run_statements(statements: Sequence[str], task: _Context) -> None:
    """Run commands on the target. If it is a replica and rejects one, run all on the primary."""
    from redis.exceptions import ReadOnlyError

    commands = [shlex.split(statement) for statement in statements]
    try:
        await _send(task, _get_target(task), commands)
    except ReadOnlyError:
        await _send_to_primary(task, commands)


def _parse_commands(text: str, rng: Random) -> list[Command]:
    """Split a text with a command on each line. `{n}` is one of ten numbers, the same in all."""
    lines = text.replace("{n}", str(rng.randrange(10))).strip().splitlines()
    return [[word.replace("\\n", "\n") for word in shlex.split(line)] for line in lines]


async def _run_on_target(text: str, task: _Context) -> None:
    await _send(task, _get_target(task), _parse_commands(text, task.rng))


async def _run_on_primary(text: str, task: _Context) -> None:
    await _send_to_primary(task, _parse_commands(text, task.rng))


async def _run_child_process(
    command: str, pending_fields: Sequence[str], status_field: str, task: _Context
) -> None:
    """Start a snapshot or a rewrite, and wait until these fields of INFO say that it succeeded."""
    async with _connect(task, _get_target(task)) as connection:
        await _execute_when_idle(connection, command)
        while True:
            state = parse_info(await _execute_when_idle(connection, "INFO", "persistence"))
            if all(state[field] == "0" for field in pending_fields):
                break
            await asyncio.sleep(POLL_INTERVAL_S)
    if state[status_field] != "ok":
        raise RedisAdminError(f"{command} failed")


async def _cancel_snapshot(task: _Context) -> None:
    from redis.exceptions import ResponseError

    try:
        await _run_on_target("BGSAVE\nBGSAVE CANCEL", task)
    except ResponseError as error:
        if "not in progress" not in str(error):  # A small snapshot may have finished.
            raise


async def _reconfigure(choices: Mapping[str, Sequence[Any]], task: _Context) -> None:
    commands = [
        ("CONFIG", "SET", name, task.rng.choice(values)) for name, values in choices.items()
    ]
    await _send(task, _get_target(task), commands)


async def _restart_aof(task: _Context) -> None:
    # A primary would lose acknowledged writes in a crash before the new file is complete.
    replica = await _find_server(task, "slave")
    ((_, enabled),) = await _send(task, replica, [("CONFIG", "GET", "appendonly")])
    commands = [("CONFIG", "SET", "appendonly", value) for value in ("no", enabled)]
    await _send(task, replica, [["MULTI"], *commands, ["EXEC"]])


async def _force_full_sync(task: _Context) -> None:
    # A promotion gives the replica a new replication ID, which the primary does not know.
    async with _connect(task, await _find_server(task, "slave")) as connection:
        _, host, port, *_ = await _execute_when_idle(connection, "ROLE")
        commands = [("REPLICAOF", "NO", "ONE"), ("REPLICAOF", host, port)]
        await _execute_all(connection, [["MULTI"], *commands, ["EXEC"]])


async def _kill_clients(task: _Context) -> None:
    async with _connect(task, _get_target(task)) as connection:
        clients = await _execute_when_idle(connection, "CLIENT", "LIST", "TYPE", "normal")
        for line in clients.splitlines():
            client = dict(field.split("=", 1) for field in line.split())
            # Tasks and sentinels have names, but not yet on a new connection.
            if not client["name"] and int(client["age"]) > 1:
                await _execute_when_idle(connection, "CLIENT", "KILL", "ID", client["id"])


async def _observe_commands(task: _Context) -> None:
    async with AsyncExitStack() as stack:
        for text in _OBSERVERS:
            connection = await stack.enter_async_context(_connect(task, _get_target(task)))
            await _execute_all(connection, _parse_commands(text, task.rng))
        await asyncio.sleep(0.5)


async def _serve_blocked_clients(task: _Context) -> None:
    primary = await _find_server(task, "master")
    await _send(task, primary, _parse_commands(_BEFORE_BLOCKING, task.rng))

    async def unblock() -> None:
        await asyncio.sleep(POLL_INTERVAL_S)
        await _send(task, primary, _parse_commands(_UNBLOCKING_COMMANDS, task.rng))

    commands = _parse_commands(_BLOCKING_COMMANDS, task.rng)
    clients = [_send(task, primary, [command]) for command in commands]
    if error := find_error(await asyncio.gather(*clients, unblock(), return_exceptions=True)):
        raise error


async def _reload_keys(task: _Context) -> None:
    async with _connect(task, await _find_server(task, "master")) as connection:
        for database in range(4):
            await _execute_when_idle(connection, "SELECT", database)
            keys = sorted(await _execute_when_idle(connection, "KEYS", "[^b]*"))  # No bulk data.
            for key in task.rng.sample(keys, min(len(keys), 50)):
                await _execute_when_idle(connection, "EVAL", _RELOAD_SCRIPT, 1, key)


def _make_bulk_commands(rng: Random) -> Iterator[Command]:
    """Yield commands that replace 12 MB in 1,012 keys, 500 or 600 kB at a time.

    That exceeds the default backlog of replication (1 MB, or 10 MB in Valkey), the 4 MB after which
    a child process syncs its file, and the 2 MB after which a loading server answers clients.
    """

    def make_texts(count: int, size: int) -> list[bytes]:
        return [b64encode(rng.randbytes(size * 3 // 4)) for _ in range(count)]

    for batch in range(10):
        keys = [f"{BULK_PREFIX}{batch}:{index}" for index in range(100)]
        yield ("MSET", *chain.from_iterable(zip(keys, make_texts(100, 6000), strict=True)))
    for batch in range(3):
        for name in ("RPUSH", "SADD", "HSET", "ZADD"):
            key = f"{BULK_PREFIX}{name.lower()}:{batch}"
            arguments: list[Any] = make_texts(500, 1000)
            if name in ("HSET", "ZADD"):
                arguments = list(chain.from_iterable(enumerate(arguments)))
            yield ("UNLINK", key)
            yield (name, key, *arguments)


async def _load_bulk_data(task: _Context) -> None:
    await _send_to_primary(task, _make_bulk_commands(task.rng))


async def _delete_bulk_data(task: _Context) -> None:
    async with _connect(task, await _find_server(task, "master")) as connection:
        if keys := await _execute_when_idle(connection, "KEYS", f"{BULK_PREFIX}*"):
            await _execute_when_idle(connection, task.rng.choice(("DEL", "UNLINK")), *keys)


_RELOAD_SCRIPT = """local payload = redis.call('DUMP', KEYS[1])
if not payload then return end
local known, time = pcall(redis.call, 'PEXPIRETIME', KEYS[1])
if known then
  redis.call('RESTORE', KEYS[1], math.max(time, 0), payload, 'REPLACE', 'ABSTTL')
else
  redis.call('RESTORE', KEYS[1], math.max(redis.call('PTTL', KEYS[1]), 0), payload, 'REPLACE')
end"""
_YES_OR_NO = ("yes", "no")
# These are the names of version 6.2, which later versions accept too.
_PERSISTENCE_SETTINGS = {
    "aof-use-rdb-preamble": _YES_OR_NO,
    "aof-rewrite-incremental-fsync": _YES_OR_NO,
    "auto-aof-rewrite-min-size": ("64kb", "1mb", "64mb"),
    "rdb-save-incremental-fsync": _YES_OR_NO,
    "rdbcompression": _YES_OR_NO,
}
_MEMORY_SETTINGS: dict[str, Sequence[Any]] = {
    "hash-max-ziplist-entries": (0, 4, 512),
    "list-max-ziplist-size": (1, 4, -2),
    "list-compress-depth": (0, 1),
    "set-max-intset-entries": (0, 4, 512),
    "zset-max-ziplist-entries": (0, 4, 128),
    "stream-node-max-entries": (1, 4, 100),
    "lazyfree-lazy-expire": _YES_OR_NO,
    "lazyfree-lazy-server-del": _YES_OR_NO,
    "lazyfree-lazy-user-del": _YES_OR_NO,
    "sanitize-dump-payload": _YES_OR_NO,
}
_REPLICATION_SETTINGS = {
    "repl-backlog-size": ("16kb", "1mb", "32mb"),
    "repl-diskless-sync": _YES_OR_NO,
    "repl-diskless-load": ("disabled", "on-empty-db", "swapdb"),
    "replica-lazy-flush": _YES_OR_NO,
}
_OBSERVERS = (
    "MONITOR",
    "CONFIG SET notify-keyspace-events KEA\nCLIENT TRACKING ON BCAST\nPSUBSCRIBE *",
)
_BEFORE_BLOCKING = """
DEL task:queue task:moved task:done task:ranks
EVAL "redis.pcall('XGROUP', 'CREATE', KEYS[1], 'group', 0, 'MKSTREAM')" 1 task:events
"""
_BLOCKING_COMMANDS = """
BLMOVE task:queue task:moved LEFT RIGHT 1
BLMOVE task:moved task:done LEFT RIGHT 1
BRPOP task:absent task:queue 1
BZPOPMIN task:ranks 1
XREADGROUP GROUP group reader{n} BLOCK 1000 STREAMS task:events >
"""
_UNBLOCKING_COMMANDS = """
RPUSH task:queue a b c
EVAL "redis.call('ZADD', KEYS[1], 1, 'a', 2, 'b')" 1 task:ranks
XADD task:events MAXLEN 20 * n {n}
"""
_SLOW_SCRIPT = """
EVAL "redis.call('INCR', KEYS[1]) for _ = 1, 2e7 do end redis.call('INCR', KEYS[1])" 1 task:slow
"""
_LOAD_FUNCTIONS = """
MULTI
FUNCTION LOAD REPLACE "#!lua name=old\\nredis.register_function('old', function() end)"
FUNCTION LOAD REPLACE "#!lua name=task{n}\\nredis.register_function('task{n}', function() end)"
FUNCTION DELETE old
EXEC
"""
_SWAP_DATABASES = """
SELECT 10
MSET a {n} b{n} {n}
SETEX c 100000 {n}
SWAPDB 10 11
RPUSH d{n} {n}
COPY d{n} d DB 11 REPLACE
LTRIM d{n} 0 9
"""
_FLUSH_DATABASES = """
SELECT 10
SET a {n}
FLUSHDB SYNC
SELECT 11
SET a {n}
FLUSHDB ASYNC
SET b {n}
"""
# A key that expires too late or too early on a replica keeps a different value there.
_EXPIRE_KEYS = """
SET task:short:{n} 1 PX 200
SET task:reused:{n} 1 PX 1
INCR task:reused:{n}
INCR task:reused:{n}
INCR task:reused:{n}
SET task:saved:{n} 1 PX 50
PERSIST task:saved:{n}
RPUSH task:list:{n} a b
PEXPIRE task:list:{n} 1
SADD task:set:{n} a b
PEXPIRE task:set:{n} 2
SUNIONSTORE task:union:{n} task:set:{n}
RPUSH task:list:{n} c
COPY task:short:{n} task:copy:{n} REPLACE
"""
_EXPIRE_FIELDS = """
HSET task:fields:{n} a 1 b 1 c 1 d 1
HPEXPIRE task:fields:{n} 200 FIELDS 1 a
HPEXPIRE task:fields:{n} 50 FIELDS 1 b
HPERSIST task:fields:{n} FIELDS 1 b
HEXPIRE task:fields:{n} 100000 FIELDS 1 c
HINCRBYFLOAT task:fields:{n} c 0.5
HPEXPIRE task:fields:{n} 1 FIELDS 1 d
HINCRBY task:fields:{n} d 1
HSETNX task:fields:{n} d 5
HINCRBY task:fields:{n} d 1
COPY task:fields:{n} task:fields:copy REPLACE
HSET task:field:{n} a 1
HPEXPIRE task:field:{n} 100 FIELDS 1 a
"""
_CONSUME_STREAM = """
EVAL "redis.pcall('XGROUP', 'CREATE', KEYS[1], 'group', 0, 'MKSTREAM')" 1 task:stream
XADD task:stream MAXLEN ~ 20 * n {n}
XADD task:stream * n {n}
XADD task:stream * n {n}
XREADGROUP GROUP group reader{n} COUNT 2 STREAMS task:stream >
XREADGROUP GROUP group reader{n} COUNT 1 NOACK STREAMS task:stream >
XREADGROUP GROUP group reader{n} STREAMS task:stream 0
XAUTOCLAIM task:stream group claimer 0 0 COUNT 2 JUSTID
EVAL "for _, entry in ipairs(redis.call('XPENDING', KEYS[1], 'group', '-', '+', 1)) do \
redis.call('XACK', KEYS[1], 'group', entry[1]) end" 1 task:stream
XGROUP DELCONSUMER task:stream group reader0
"""
# The server must replicate the effects of most of these, and not the commands themselves.
_OTHER_COMMANDS = """
SADD task:pool 1 2 3 4 5 a{n} b{n}
SPOP task:pool
SPOP task:pool 3
INCRBYFLOAT task:float 0.{n}1
DECRBY task:integer {n}
PFADD task:sketch:{n} a{n} b{n} c
PFCOUNT task:sketch:{n}
PFMERGE task:sketch task:sketch:{n}
SETBIT task:bits {n}00 1
BITFIELD task:bits OVERFLOW WRAP INCRBY u8 {n} 100
GEOADD task:places 1{n} 2{n} place{n}
GEOSEARCHSTORE task:near task:places FROMLONLAT 15 25 BYRADIUS 500 km
SORT task:pool ALPHA LIMIT 0 3 STORE task:sorted
ZINTERSTORE task:both 2 task:places task:near AGGREGATE MAX
EVAL "redis.call('SET', KEYS[1], redis.call('TIME')[2])" 1 task:time
PUBLISH task:channel {n}
"""
_SCAN_KEYS = """
SCAN 0 COUNT 10000
RANDOMKEY
MEMORY STATS
INFO everything
"""


_REPLICA = Requirement[RedisOptions]("needs a replica", lambda deployment: deployment.nodes > 1)
# A failover could make a task's replica the primary while it runs.
_FIXED_PRIMARY = Requirement[RedisOptions](
    "needs a `down_after` of over 10 minutes, which rules out a failover",
    lambda deployment: not deployment.options.can_fail_over,
)
TASKS: tuple[Task[BuiltInDatabase[RedisOptions]], ...] = (
    Task(
        "snapshot",
        "`BGSAVE`.",
        partial(_run_child_process, "BGSAVE", ["rdb_bgsave_in_progress"], "rdb_last_bgsave_status"),
    ),
    Task(
        "compact",
        "`BGREWRITEAOF`.",
        partial(
            _run_child_process,
            "BGREWRITEAOF",
            ["aof_rewrite_scheduled", "aof_rewrite_in_progress"],
            "aof_last_bgrewrite_status",
        ),
    ),
    Task("save", "`SAVE`, which blocks the server.", partial(_run_on_target, "SAVE")),
    Task(
        "cancel-snapshot",
        "`BGSAVE`, and then `BGSAVE CANCEL`.",
        _cancel_snapshot,
        since=by_server(None, "8.1"),
    ),
    Task(BULK_LOAD, "Replaces 12 MB of strings and collections.", _load_bulk_data),
    Task("bulk-delete", "Deletes them, with `DEL` or `UNLINK`.", _delete_bulk_data),
    Task(
        "reload-keys",
        "Replaces up to 50 keys in each database by their own `DUMP`, each in a script.",
        _reload_keys,
    ),
    Task(
        "configure-persistence",
        "`CONFIG SET` of the files' formats, and of when to rewrite them.",
        partial(_reconfigure, _PERSISTENCE_SETTINGS),
    ),
    Task(
        "configure-memory",
        "`CONFIG SET` of the limits of compact encodings, and of lazy freeing.",
        partial(_reconfigure, _MEMORY_SETTINGS),
    ),
    Task(
        "configure-replication",
        "`CONFIG SET` of the backlog's size, and of diskless synchronization.",
        partial(_reconfigure, _REPLICATION_SETTINGS),
        needs=(_REPLICA,),
    ),
    Task("rewrite-config", "`CONFIG REWRITE`.", partial(_run_on_target, "CONFIG REWRITE")),
    Task(
        "restart-aof",
        "Turns a replica's append-only file off and on again.",
        _restart_aof,
        needs=(_REPLICA, _FIXED_PRIMARY),
    ),
    Task(
        "full-sync",
        "Makes a replica load a new snapshot, by `REPLICAOF NO ONE` and back in one transaction.",
        _force_full_sync,
        needs=(_REPLICA, _FIXED_PRIMARY),
    ),
    Task(
        "kill-replica-links",
        "`CLIENT KILL` of the connections to replicas and to the primary.",
        partial(_run_on_target, "CLIENT KILL TYPE replica\nCLIENT KILL TYPE master"),
        needs=(_REPLICA,),
    ),
    Task(
        "kill-clients",
        "`CLIENT KILL` of the clients that have been connected for about two seconds.",
        _kill_clients,
    ),
    Task(
        "pause-writes",
        "`CLIENT PAUSE 200 WRITE`.",
        partial(_run_on_target, "CLIENT PAUSE 200 WRITE"),
    ),
    Task(
        "pause-clients", "`CLIENT PAUSE 200 ALL`.", partial(_run_on_target, "CLIENT PAUSE 200 ALL")
    ),
    Task(
        "blocking-clients",
        "Blocks clients on lists, a sorted set and a stream, and then serves them.",
        _serve_blocked_clients,
    ),
    Task(
        "observe-commands",
        "`MONITOR`, keyspace notifications and client tracking, for half a second.",
        _observe_commands,
    ),
    Task(
        "slow-script",
        "A script that computes for about 100 ms between two writes.",
        partial(_run_on_primary, _SLOW_SCRIPT),
    ),
    Task("flush-scripts", "`SCRIPT FLUSH ASYNC`.", partial(_run_on_target, "SCRIPT FLUSH ASYNC")),
    Task(
        "load-functions",
        "Loads, replaces and deletes libraries of functions.",
        partial(_run_on_primary, _LOAD_FUNCTIONS),
        since=REDIS_7,
    ),
    Task(
        "swap-databases",
        "Writes to two other logical databases, and swaps them.",
        partial(_run_on_primary, _SWAP_DATABASES),
    ),
    Task(
        "flush-databases",
        "`FLUSHDB` of those databases.",
        partial(_run_on_primary, _FLUSH_DATABASES),
    ),
    Task(
        "expire-keys",
        "Writes and uses keys that expire within 200 ms.",
        partial(_run_on_primary, _EXPIRE_KEYS),
    ),
    Task(
        "expire-fields",
        "Writes and uses fields of hashes that expire.",
        partial(_run_on_primary, _EXPIRE_FIELDS),
        since=FIELD_EXPIRY,
    ),
    Task(
        "consume-stream",
        "Reads, claims and acknowledges the entries of a capped stream in a consumer group.",
        partial(_run_on_primary, _CONSUME_STREAM),
    ),
    Task(
        "other-commands",
        "`SPOP`, floating-point numbers, HyperLogLogs, bitmaps, geospatial indexes and `SORT`.",
        partial(_run_on_primary, _OTHER_COMMANDS),
    ),
    Task("scan-keys", "`SCAN`, `RANDOMKEY` and statistics.", partial(_run_on_target, _SCAN_KEYS)),
)
