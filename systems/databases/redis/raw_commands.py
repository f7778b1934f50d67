"""Perform the operations whose values are the server's own commands, for `same-state`.

- `command` has the words of one command, and `pipeline` has a list of commands.
- `list-commands` returns the grammars of the commands that may be generated.
- `try-commands` runs a list of commands, and returns for each how many changes it made, or else
  its error.

An error that concerns only a command is an ordinary reply, `{"error": text}`. Long replies are cut
short, because no checker reads them.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from typing import Any

from msgspec import to_builtins

from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.same_state import COMMAND
from weaklink.systems.databases.redis.command_docs import select_commands
from weaklink.systems.databases.redis.connection import Command, execute, find_error, parse_info

PIPELINE = "pipeline"
LIST_COMMANDS = "list-commands"
TRY_COMMANDS = "try-commands"
RAW_OPERATIONS = frozenset({COMMAND, PIPELINE, LIST_COMMANDS, TRY_COMMANDS})
# A command after this word gets its own connection, on which it may block until the operation ends.
BACKGROUND = "&"
MAX_REPLY_LENGTH = 50
MAX_REPLY_ELEMENTS = 6
_POLL_INTERVAL_S = 0.02
_SERVER_STATE = re.compile(r"\b(READONLY|LOADING|MISCONF|OOM|NOREPLICAS|MASTERDOWN|BUSY)\b")
_SERVER_STATE_CLASSES = ("ReadOnlyError", "OutOfMemoryError", "MasterDownError")
_COUNT_CHANGES = ("INFO", "persistence")
_CHANGES = re.compile(r"rdb_changes_since_last_save:(\d+)")
_END_MARKER = "end of the replies"
_RESET = (("DISCARD",), ("SELECT", 0))  # These end a transaction or a choice of database.


def list_commands(f: str, value: Any) -> Sequence[Command]:
    """Return the commands of a `command` or a `pipeline`."""
    commands: Sequence[Command] = [value] if f == COMMAND else value
    return commands


async def perform_raw(op: Op, connection: Any, connect: Callable[[], Awaitable[Any]]) -> Any:
    """Return the result of one of `RAW_OPERATIONS`. `connect` opens another connection.

    Raises:
        RedisError: If the server does not serve, for example because it is a replica.
    """
    if op.f == LIST_COMMANDS:
        docs = await execute(connection, "COMMAND", "DOCS")
        return to_builtins(select_commands(await execute(connection, "COMMAND"), docs))
    if op.f == TRY_COMMANDS:
        return await _try_commands(connection, op.value)

    replies: list[Any] = []
    pending: list[Command] = []
    async with AsyncExitStack() as stack:
        for command in list_commands(op.f, op.value):
            if command[0] == BACKGROUND:
                replies += [*await _send(connection, pending), None]
                pending = []
                other = await connect()
                stack.push_async_callback(other.disconnect, nowait=True)
                # The server executes both before it answers the first.
                await other.send_packed_command(other.pack_commands([["PING"], command[1:]]))
                await other.read_response()
                continue
            pending.append(command)
            if str(command[0]).upper() == "BGREWRITEAOF":
                replies += await _send(connection, pending)
                pending = []
                await _await_rewrite(connection)
        replies += await _send(connection, pending)
    return _abbreviate(replies[0]) if op.f == COMMAND else list(map(_abbreviate, replies))


async def _try_commands(connection: Any, commands: Sequence[Command]) -> list[int | str]:
    """Run each command in a transaction, where it cannot block, and count the changes after it."""
    from redis.exceptions import ResponseError

    pipeline: list[Command] = [_COUNT_CHANGES]
    for command in commands:
        pipeline += [("MULTI",), command, ("EXEC",), _COUNT_CHANGES]
    outcomes: list[int | str] = []
    changes = error = None
    for reply in await _send(connection, pipeline):
        match = _CHANGES.search(reply) if isinstance(reply, str) else None
        if not match:
            error = error or (reply if isinstance(reply, ResponseError) else find_error(reply))
            continue
        if changes is not None:
            count = max(0, int(match[1]) - changes)  # A snapshot resets the counter.
            outcomes.append(str(error)[:MAX_REPLY_LENGTH] if error else count)
        changes = int(match[1])
        error = None
    return outcomes


async def _send(connection: Any, commands: Sequence[Command]) -> list[Any]:
    """Return all replies. A defective command may have two, so a marker shows where they end."""
    from redis.exceptions import ResponseError

    packed = connection.pack_commands([*commands, *_RESET, ("ECHO", _END_MARKER)])
    await connection.send_packed_command(packed, check_health=False)
    replies: list[Any] = []
    while True:
        try:
            reply = await connection.read_response()
        except ResponseError as error:
            if type(error).__name__ in _SERVER_STATE_CLASSES or _SERVER_STATE.match(str(error)):
                raise
            reply = error
        if reply == _END_MARKER:
            return replies[: -len(_RESET)]
        replies.append(reply)


def _abbreviate(reply: Any) -> Any:
    if isinstance(reply, Exception):
        return {"error": str(reply)[:MAX_REPLY_LENGTH]}
    if isinstance(reply, list):
        return [_abbreviate(element) for element in reply[:MAX_REPLY_ELEMENTS]]
    return reply[:MAX_REPLY_LENGTH] if isinstance(reply, str) else reply


async def _await_rewrite(connection: Any) -> None:
    while True:
        state = parse_info(await execute(connection, "INFO", "persistence"))
        if state["aof_rewrite_scheduled"] == state["aof_rewrite_in_progress"] == "0":
            return
        await asyncio.sleep(_POLL_INTERVAL_S)
