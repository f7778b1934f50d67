"""The client of Redis and Valkey.

Like the official clients, a client asks the sentinels for the primary, and stays there until the
connection is lost or the server replies with an error. An operation that names a node goes to that
node. A request is sent again only if the server replied that it did not run: after an aborted
WATCH, or for a script that the server has not loaded. docs/databases.md lists the outcome
of each error.

Without the options `spellings` and `client`:

- read, write, delete and cas (old, new) use the string "k<key>". cas is an atomic Lua script. On a
  mismatch it fails with `precondition-failed` and the observed value.
- add, remove and elements use the set "s<key>".
- txn runs GET, SET, APPEND and DEL on the strings "t<key>" between MULTI and EXEC. A list is stored
  as its elements, each after a comma, because a read does not say whether its key has a list.

raw_commands.py has the operations of the workload `same-state`.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from functools import partial
from hashlib import sha1
from typing import Any

from msgspec.structs import replace

from weaklink.harness.clients.outcome import DefiniteFailureError, IndeterminateError
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.clients.redis import RedisClientFactory, RedisTemplateClient
from weaklink.harness.clients.redis_errors import find_rejection_tag
from weaklink.harness.clients.stored_values import decode_register_or_list
from weaklink.harness.history.op import FAIL, Op, fail, info, ok
from weaklink.harness.history.values import values_equal
from weaklink.harness.interfaces.external_system import format_client_error
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.interfaces.same_state import COMMAND
from weaklink.systems.databases.redis import spellings as forms
from weaklink.systems.databases.redis.connection import (
    Command,
    execute,
    execute_once,
    execute_transaction,
    find_error,
    open_connection,
)
from weaklink.systems.databases.redis.raw_commands import RAW_OPERATIONS, perform_raw
from weaklink.systems.databases.redis.requests import (
    KeyLocation,
    RedisRequest,
    encode_value,
    locate_key,
)
from weaklink.systems.databases.spellings import OperationSpellings, Spelling, SpellingChooser

MASTER_NAME = "weaklink"  # The sentinels' name for the primary and its replicas.
GET_PRIMARY_COMMAND = ("SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER_NAME)
# For asking all sentinels. Below the default `timeout`, so that an unsent write fails definitely.
DISCOVERY_TIMEOUT_S = 0.8
# These refuse only a script's first write: see `scriptVerifyWriteCommandAllow` in script.c. The
# scripts here call no `pcall`, so nothing follows it.
_DENIED_WRITE = re.compile(r"\b(READONLY|NOREPLICAS|MISCONF|OOM)\b")
# Older versions of redis-py keep a server's error code only in the class of the exception.
_CODES_BY_CLASS = {
    "BusyLoadingError": "LOADING",
    "ExecAbortError": "EXECABORT",
    "MasterDownError": "MASTERDOWN",
    "OutOfMemoryError": "OOM",
    "ReadOnlyError": "READONLY",
}
CAS_SCRIPT = """local now = redis.call('GET', KEYS[1])
if (now or '') ~= ARGV[1] then return {0, now or ''} end
redis.call('SET', KEYS[1], ARGV[2])
return {1, ''}"""
# The arguments are the number of empty iterations after each command, and then the length and the
# words of each command. A reply that the next command uses is not returned, as it may be large.
_RUN_COMMANDS = """local function run_commands(keys, args)
  local replies, start = {}, 2
  while start <= #args do
    local length = tonumber(args[start])
    local command = {unpack(args, start + 1, start + length)}
    local previous = replies[#replies] or ''
    for index, word in ipairs(command) do
      if string.sub(word, 1, 6) == '$reply' then
        command[index] = previous .. string.sub(word, 7)
        replies[#replies] = 0
      end
    end
    replies[#replies + 1] = redis.call(unpack(command))
    for _ = 1, tonumber(args[1]) do end
    start = start + length + 1
  end
  return replies
end
"""
_SCRIPT = _RUN_COMMANDS + "return run_commands(KEYS, ARGV)"
_SCRIPT_DIGEST = sha1(_SCRIPT.encode(), usedforsecurity=False).hexdigest()
_LIBRARY = f"""#!lua name=workload
{_RUN_COMMANDS}
redis.register_function('write', run_commands)
redis.register_function{{function_name='read', callback=run_commands, flags={{'no-writes'}}}}"""
# A long script idles for about 0.2 ms, and one in 30 for about 20 ms.
_IDLE_ITERATIONS = (*[30_000] * 29, 3_000_000)


class _ErrorAfterExecution(Exception):
    """A command failed with the error `args[0]`, but others may have been executed."""


class PrimaryFinder:
    """Asks the sentinels for the primary.

    Args:
        password: The password of the sentinels.
        sentinels: The sentinels to ask, in order.
        nodes: Maps each `(host, port)` that a sentinel may report to the node's address.
    """

    def __init__(
        self,
        password: str,
        sentinels: Sequence[NodeAddress],
        nodes: Mapping[tuple[str, int], NodeAddress],
    ) -> None:
        self._password = password
        self._sentinels = sentinels
        self._nodes = nodes

    async def find_primary(self) -> NodeAddress:
        """Return the primary, according to the first sentinel that responds.

        Raises:
            OSError: If none responds.
        """
        from redis.exceptions import RedisError

        error: Exception = OSError("no sentinel responded")
        for sentinel in self._sentinels:
            try:
                async with asyncio.timeout(DISCOVERY_TIMEOUT_S / len(self._sentinels)):
                    address, port = await execute_once(
                        sentinel, self._password, *GET_PRIMARY_COMMAND
                    )
                return self._nodes[address, int(port)]
            except (RedisError, OSError) as last_error:  # OSError includes TimeoutError.
                error = last_error
        raise OSError(f"no sentinel responded: {format_client_error(error)}")


class RedisSentinelClient:
    """A client with one connection, to a fixed node or to the current primary.

    Args:
        password: The password of the servers.
        node: The server to connect to, or with `finder`, to record until the primary is found.
        spellings: Chooses the commands.
        finder: Finds the primary for each new connection.
        wait: The number of replicas that must confirm a write.
    """

    def __init__(
        self,
        password: str,
        node: NodeAddress,
        spellings: SpellingChooser,
        finder: PrimaryFinder | None = None,
        wait: int = 0,
    ) -> None:
        self._password = password
        self._node = node
        self._spellings = spellings
        self._finder = finder
        self._wait = wait
        self._session: _RedisSession | None = None
        self._lock = asyncio.Lock()

    async def invoke(self, op: Op) -> Op:
        """Perform an operation, and classify errors as in docs/databases.md."""
        spellings = self._spellings.start_operation(op)
        async with self._lock:
            completion = await self._invoke(op, spellings)
        return spellings.record(replace(completion, node=self._node.name))

    async def _invoke(self, op: Op, spellings: OperationSpellings) -> Op:
        from redis.exceptions import RedisError, ResponseError

        try:
            session = self._session or await self._connect()
        except (RedisError, OSError) as error:
            return fail(op, ["unavailable", format_client_error(error)])

        self._session = None
        complete = fail if is_read(op) else info
        try:
            if op.f in RAW_OPERATIONS:
                completion = await session.perform_raw(op, self._node, self._password)
            else:
                completion = await session.perform(op, spellings)
            if self._wait and not is_read(op):
                confirmations = await session.wait_for_replicas(self._wait)
                if confirmations < self._wait:
                    completion = info(op, ["unavailable", f"{confirmations} replicas confirmed"])
            self._session = session
            return completion
        except _ErrorAfterExecution as error:
            return complete(op, ["unavailable", format_client_error(error.args[0])])
        except (RedisError, OSError) as error:
            if code := definite_error_code(error):  # redis-py raises LOADING as a ConnectionError.
                return fail(op, [code, format_client_error(error)])
            code = "unavailable" if isinstance(error, ResponseError) else "connection-lost"
            return complete(op, [code, format_client_error(error)])
        finally:
            # This discards an open transaction and pending replies, also after a cancellation. The
            # next operation asks the sentinels again.
            if self._session is None:
                await session.close()

    async def _connect(self) -> _RedisSession:
        if self._finder:
            self._node = await self._finder.find_primary()
        return _RedisSession(await open_connection(self._node, self._password))

    async def close(self) -> None:
        """Close the connection. The next operation opens a new one."""
        session = self._session
        self._session = None
        if session is not None:
            await session.close()


class PlanCommandsClient:
    """A client that sends the plan's own commands, to a fixed node or to the current primary.

    It raises its failures, for a `ClassifyingClient`. The arguments are like those of
    `RedisSentinelClient`, and `factory` has the commands and the password.
    """

    def __init__(
        self, factory: RedisClientFactory, node: NodeAddress, finder: PrimaryFinder | None
    ) -> None:
        self._factory = factory
        self._node = node
        self._finder = finder
        self._client = RedisTemplateClient(factory, node)

    async def invoke(self, op: Op) -> Op:
        """Send the operation's command, and return its `ok` completion."""
        if self._finder and not self._client.is_connected:
            await self._client.close()
            try:
                self._node = await self._finder.find_primary()
            except OSError as error:
                raise DefiniteFailureError("unavailable", format_client_error(error)) from error
            self._client = RedisTemplateClient(self._factory, self._node)
        try:
            return await self._client.invoke(op)
        except (DefiniteFailureError, IndeterminateError) as error:
            error.node = self._node.name
            if len(error.args) > 1:  # The server sent an error, so it may have become a replica.
                await self._client.close()
            raise

    async def close(self) -> None:
        """Close the connection. The next operation opens a new one."""
        await self._client.close()


class _RedisSession:
    """Performs operations on one connection, which must be closed after any exception."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._database = 0

    async def perform(self, op: Op, spellings: OperationSpellings) -> Op:
        """Return an operation's completion: ok, or fail for a cas mismatch."""
        if op.f == "cas":
            completion = await self._compare_and_set(op, spellings)
            if completion.type == FAIL:
                await self._require_primary()
            return completion
        request = RedisRequest.from_op(op, spellings)
        results = iter(request.decode_reads(await self._run_request(op, request, spellings)))
        if op.f == "txn":
            steps = [[f, key, next(results) if f == "r" else value] for f, key, value in op.value]
            return ok(op, steps)
        return ok(op, next(results, op.value))

    async def perform_raw(self, op: Op, node: NodeAddress, password: str) -> Op:
        """Return the completion of an operation that consists of the server's own commands."""
        from redis.exceptions import RedisError

        await self._select(0)
        try:
            connect = partial(open_connection, node, password)
            return ok(op, await perform_raw(op, self._connection, connect))
        except RedisError as error:
            if op.f != COMMAND:
                raise _ErrorAfterExecution(error) from error
            raise

    async def wait_for_replicas(self, count: int) -> int:
        """Return how many replicas have confirmed the writes, once at least `count` have."""
        from redis.exceptions import RedisError

        try:
            return int(await self._execute("WAIT", count, 0))
        except RedisError as error:
            raise _ErrorAfterExecution(error) from error

    async def close(self) -> None:
        await self._connection.disconnect(nowait=True)

    async def _run_request(
        self, op: Op, request: RedisRequest, spellings: OperationSpellings
    ) -> Any:
        """Run the commands atomically, and return their replies."""
        possible: Sequence[Spelling[None]] = forms.SCRIPT_REQUESTS
        if not request.needs_script:
            possible = (forms.PLAIN, forms.MULTI, *possible)
        if is_read(op):
            possible = (*possible, forms.WATCH_READS)
        form = spellings.choose(forms.REQUEST, among=possible)

        if form is forms.WATCH_READS and (replies := await self._read_while_watching(request)):
            return replies
        await self._select(request.database)
        if form in forms.SCRIPT_REQUESTS:
            iterations = spellings.rng.choice(_IDLE_ITERATIONS) if form is forms.LONG_SCRIPT else 0
            return await self._run_script(form, _list_arguments(request, iterations), is_read(op))
        if form is forms.PLAIN and len(request.commands) == 1 and op.f != "txn":
            return [await self._execute(*request.commands[0])]
        return await self._run_transaction(request.commands)

    async def _read_while_watching(self, request: RedisRequest) -> list[Any] | None:
        """Send reads one at a time, and return their replies, or None if a key has changed."""
        for location in request.locations:
            await self._watch(location)
        await self._select(request.database)
        replies = [await self._execute(*command) for command in request.commands]
        return None if await self._run_transaction([]) is None else replies

    async def _run_script(self, form: Spelling[None], arguments: Command, only_reads: bool) -> Any:
        from redis.exceptions import NoScriptError, ResponseError

        if form is forms.EVAL_IN_MULTI:
            return await self._run_script_in_transaction(arguments)
        if form is forms.SCRIPT_FLAGS and only_reads:
            return await self._execute("EVAL_RO", f"#!lua flags=no-writes\n{_SCRIPT}", *arguments)
        if form is forms.SCRIPT_FLAGS:
            return await self._execute("EVAL", f"#!lua\n{_SCRIPT}", *arguments)
        try:
            if form is forms.EVALSHA:
                return await self._execute("EVALSHA", _SCRIPT_DIGEST, *arguments)
            if form is forms.FCALL and only_reads:
                return await self._execute("FCALL_RO", "read", *arguments)
            if form is forms.FCALL:
                return await self._execute("FCALL", "write", *arguments)
        except NoScriptError:
            pass  # EVAL adds the script to the cache.
        except ResponseError as error:
            if str(error) != "Function not found":
                raise
            if not only_reads:  # A replica would reject it.
                await self._execute("FUNCTION", "LOAD", "REPLACE", _LIBRARY)
        return await self._execute("EVAL", _SCRIPT, *arguments)

    async def _run_script_in_transaction(self, arguments: Command) -> Any:
        """Return the script's reply, or None if a watched key has changed."""
        replies = await execute_transaction(self._connection, [("EVAL", _SCRIPT, *arguments)])
        if error := find_error(replies):
            raise error  # No other command ran, so it means the same as outside a transaction.
        return None if replies is None else replies[0]

    async def _run_transaction(self, commands: Sequence[Command]) -> Any:
        """Return the replies to the commands, or None if a watched key has changed."""
        replies = await execute_transaction(self._connection, commands)
        if error := find_error(replies):
            raise _ErrorAfterExecution(error)
        return replies

    async def _require_primary(self) -> None:
        """Raise what a write would raise on a replica, where a mismatch is only a stale read."""
        from redis.exceptions import ReadOnlyError

        role, *_ = await self._execute("ROLE")
        if role != "master":
            raise ReadOnlyError("the compare-and-set reached a replica")

    async def _compare_and_set(self, op: Op, spellings: OperationSpellings) -> Op:
        location = locate_key(f"k{op.key}", spellings)
        possible = forms.CAS.spellings if location.type == forms.STRING else [forms.CAS_WITH_WATCH]
        form = spellings.choose(forms.CAS, among=possible)
        if form is forms.CAS_WITH_WATCH:
            return await self._compare_and_set_with_watch(op, location, spellings)

        old, new = op.value
        old_text = b"" if old is None else encode_value(location, old, spellings)
        new_text = encode_value(location, new, spellings)
        await self._select(location.database)
        if form is forms.CAS_WITH_IFEQ:
            condition = ("NX",) if old is None else ("IFEQ", old_text)
            observed = await self._execute("SET", location.key, new_text, *condition, "GET")
            was_set = observed == (None if old is None else old_text.decode())
        else:
            was_set, observed = await self._execute(
                "EVAL", CAS_SCRIPT, 1, location.key, old_text, new_text
            )
            observed = observed or None
        if was_set:
            return ok(op, op.value)
        return fail(op, "precondition-failed", observed=decode_register_or_list(observed))

    async def _compare_and_set_with_watch(
        self, op: Op, location: KeyLocation, spellings: OperationSpellings
    ) -> Op:
        old, new = op.value
        read = RedisRequest([("read", location, None)], spellings)
        write = RedisRequest([("write", location, new)], spellings)
        replies = None
        while replies is None:
            await self._watch(location)
            (observed,) = read.decode_reads([await self._execute(*read.commands[0])])
            if not values_equal(observed, old):
                await self._execute("UNWATCH")
                return fail(op, "precondition-failed", observed=observed)
            if write.needs_script:
                replies = await self._run_script_in_transaction(_list_arguments(write))
            else:
                replies = await self._run_transaction(write.commands)
        return ok(op, op.value)

    async def _watch(self, location: KeyLocation) -> None:
        await self._select(location.database)
        await self._execute("WATCH", location.key)

    async def _select(self, database: int) -> None:
        if database != self._database:
            await self._execute("SELECT", database)
            self._database = database

    async def _execute(self, *args: Any) -> Any:
        return await execute(self._connection, *args)


def _list_arguments(request: RedisRequest, idle_iterations: int = 0) -> Command:
    """Return the arguments of EVAL or FCALL that follow the script or the function's name."""
    arguments: list[Any] = [len(request.keys), *sorted(request.keys)]
    arguments.append(idle_iterations // max(len(request.commands), 1))
    for command in request.commands:
        arguments += [len(command), *command]
    return arguments


def definite_error_code(error: Exception) -> str | None:
    """Return an error tag if a Redis error guarantees that the command had no effect, else None."""
    code = getattr(error, "status_code", None) or _CODES_BY_CLASS.get(type(error).__name__, "ERR")
    message = f"{code} {error}"  # redis-py strips the codes that it knows from the message.
    if denial := _DENIED_WRITE.search(message):
        return find_rejection_tag(denial[0])
    return find_rejection_tag(message) or find_rejection_tag(str(error))
