"""The built-in operations on MongoDB, through PyMongo.

- read, write, cas and delete are single commands on the collection `kv`, which has one document per
  key. A deletion that finds no document is confirmed by a linearizable read.
- txn is a multi-document transaction on `kv`. An append is a `$push`.
- add, remove and elements use the collection `element`, which has one document per element.

These are the default requests. spellings.py has the alternatives.
docs/databases.md says how errors are recorded.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from random import Random
from typing import Any

import pymongo
from msgspec import UNSET, UnsetType
from msgspec.structs import replace
from pymongo import AsyncMongoClient, ReadPreference, WriteConcern, errors, monitoring
from pymongo.asynchronous.client_session import AsyncClientSession
from pymongo.read_concern import ReadConcern

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.mongodb.admin import DATABASE, Document, ServerCode
from weaklink.systems.databases.mongodb.operations import MongoOperations
from weaklink.systems.databases.mongodb.options import MongoOptions, MongoWriteConcern
from weaklink.systems.databases.spellings import OperationSpellings, SpellingChooser

_CLOSE_TIMEOUT_S = 0.5  # Short, because the server may be unreachable.
_PROBE_TIMEOUT_S = 0.2
_MONITOR_INTERVAL_MS = 2000  # With the default of 10 s, clients find a new primary late.


class _NodeListener(monitoring.CommandListener):
    """Remembers which node received the latest command, because the driver chooses the node."""

    def __init__(self, nodes: Sequence[NodeAddress]) -> None:
        self._names: dict[object, NodeId] = {
            (node.address, node.ports["client"]): node.name for node in nodes
        }
        self.node: NodeId | UnsetType = UNSET

    def started(self, event: monitoring.CommandStartedEvent) -> None:
        self.node = self._names.get(event.connection_id, UNSET)

    def succeeded(self, event: monitoring.CommandSucceededEvent) -> None:
        pass

    def failed(self, event: monitoring.CommandFailedEvent) -> None:
        pass


class MongoClient:
    """A client with its own instance of the driver.

    Args:
        nodes: One member or router, to which all requests go; or all members of a replica set,
            among which the driver chooses.
        options: The concerns, the read preference and the retries.
        spellings: The spellings that the plan enables.
        primary: For a client of one member, a client of the whole replica set. With it, a secondary
            can serve linearizable reads too.
    """

    def __init__(
        self,
        nodes: Sequence[NodeAddress],
        options: MongoOptions,
        spellings: SpellingChooser,
        primary: MongoClient | None = None,
    ) -> None:
        self._primary = primary
        self._nodes = nodes
        self._options = options
        self._spellings = spellings
        self._listener = _NodeListener(nodes)
        self._hosts = [node.endpoint("client") for node in nodes]
        self._is_committing = False
        self._lock = asyncio.Lock()
        self._create_driver()

    def _create_driver(self) -> None:
        options = self._options
        timeout_ms = max(1, options.timeout // MS)
        self._driver = AsyncMongoClient[Document](
            self._hosts,
            directConnection=len(self._hosts) == 1,
            readPreference=options.read_preference,
            retryReads=options.retry_for > 0,
            retryWrites=options.retry_for > 0,
            socketTimeoutMS=timeout_ms,
            connectTimeoutMS=timeout_ms,
            # This must expire before the operation does, to show that nothing was sent.
            serverSelectionTimeoutMS=(timeout_ms + options.retry_for // MS) / 2,
            heartbeatFrequencyMS=_MONITOR_INTERVAL_MS,
            serverMonitoringMode="poll",
            event_listeners=[self._listener],
        )
        self._database = self._driver.get_database(
            DATABASE,
            read_concern=_make_read_concern(options.read_concern),
            write_concern=_make_write_concern(options.write_concern),
        )

    async def invoke(self, op: Op) -> Op:
        """Perform an operation, and return its completion, with the node that answered."""
        async with self._lock:
            if await self._is_member_down():
                return fail(op, ["unavailable", "ConnectionRefusedError"])
            self._listener.node = op.node
            self._is_committing = False
            choices = self._spellings.start_operation(op)
            try:
                completion = await self._execute(op, choices)
            except errors.PyMongoError as error:
                # A router repeats requests too.
                may_be_repeated = bool(self._options.retry_for or self._options.shards)
                completion = complete_from_error(
                    op, error, is_committing=self._is_committing, may_be_repeated=may_be_repeated
                )
                if isinstance(error, errors.ConfigurationError):
                    # PyMongo never uses sessions on a connection that it opened while the member
                    # was starting or joining.
                    stale = self._driver
                    self._create_driver()
                    await _close_driver(stale)
            return replace(choices.record(completion), node=self._listener.node)

    async def _is_member_down(self) -> bool:
        """Return whether this client is pinned to a member that refuses connections.

        The driver would wait for that member until its timeout, in each attempt at a final read.
        """
        if self._primary is None or self._driver.nodes:
            return False
        (member,) = self._nodes
        try:
            async with asyncio.timeout(_PROBE_TIMEOUT_S):
                _, writer = await asyncio.open_connection(member.address, member.ports["client"])
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
        writer.close()
        return False

    async def _execute(self, op: Op, choices: OperationSpellings) -> Op:
        operations = MongoOperations(self._database, self._spellings, choices)
        has_matched = True
        match op.f:
            case "txn":
                return ok(op, await self._transact(op, choices))
            case "read" | "elements":
                return ok(op, await self._read(op, choices))
            case "add":
                await operations.add(op.key, op.value)
            case "write":
                await operations.write(op.key, op.value)
            case "cas":
                has_matched = await operations.compare_and_set(op.key, *op.value)
            case "delete":
                has_matched = await operations.delete(op.key)
            case "remove":
                has_matched = await operations.remove(op.key, op.value)
            case _:
                raise AssertionError(f"unsupported operation {op.f!r}")
        if not has_matched:
            # Not `precondition-failed`: a deposed primary can answer from stale data.
            return fail(op, ["busy", "no document matched"])
        return ok(op, op.value)

    async def _read(self, op: Op, choices: OperationSpellings) -> Any:
        """Read a register or a set outside a transaction.

        A secondary rejects the read concern `linearizable`. It then reads majority-committed data
        that is no older than a linearizable read on the primary, which gives the same guarantee.
        """
        read = MongoOperations.read if op.f == "read" else MongoOperations.list_elements
        try:
            return await read(MongoOperations(self._database, self._spellings, choices), op.key)
        except errors.NotPrimaryError:
            if self._primary is None or self._options.read_concern != "linearizable":
                raise
        committed = self._database.with_options(read_concern=ReadConcern("majority"))
        async with self._driver.start_session(causal_consistency=True) as session:
            await self._primary.advance_session(session)
            return await read(MongoOperations(committed, self._spellings, choices, session), op.key)

    async def advance_session(self, other: AsyncClientSession) -> None:
        """Perform a read, and order the later operations of another client's session after it."""
        async with self._driver.start_session() as session:
            await self._database["kv"].find_one({"_id": None}, session=session)
            assert session.cluster_time is not None and session.operation_time is not None
            other.advance_cluster_time(session.cluster_time)
            other.advance_operation_time(session.operation_time)

    async def _transact(self, op: Op, choices: OperationSpellings) -> list[list[Any]]:
        """Run and commit a transaction, and return its completed micro-operations."""
        options = self._options
        write_concern = options.write_concern
        if is_read(op) and options.read_only_write_concern is not None:
            write_concern = options.read_only_write_concern
        settings = (
            _make_read_concern(options.txn_read_concern),
            _make_write_concern(write_concern),
            ReadPreference.PRIMARY,
        )
        rng = Random(f"{op.index}/{op.value}")

        async def run_statements(session: AsyncClientSession) -> list[list[Any]]:
            self._is_committing = False
            operations = MongoOperations(self._database, self._spellings, choices, session)
            results = []
            for f, key, value in op.value:
                result = value
                if f == "r":
                    result = await operations.read(key)
                elif f == "append":
                    await operations.append(key, value)
                elif f == "d":
                    await operations.delete(key)
                else:
                    await operations.write(key, value)
                results.append([f, key, result])
                if options.statement_pause:
                    await asyncio.sleep(rng.random() * options.statement_pause / SECOND)
            self._is_committing = True
            return results

        async with self._driver.start_session() as session:
            if options.retry_for:
                return await session.with_transaction(run_statements, *settings)
            async with await session.start_transaction(*settings):
                return await run_statements(session)

    async def close(self) -> None:
        """Close the connections, and stop the driver's monitors."""
        try:
            await _close_driver(self._driver)
        finally:
            if self._primary is not None:
                await self._primary.close()


async def _close_driver(driver: AsyncMongoClient[Document]) -> None:
    with pymongo.timeout(_CLOSE_TIMEOUT_S):
        try:
            await driver.close()
        except asyncio.CancelledError:
            # PyMongo stops its monitors only after it has asked the server to end its sessions.
            # It asks only once, so a second call skips that request and stops them.
            await driver.close()
            raise


def complete_from_error(
    op: Op, error: errors.PyMongoError, *, is_committing: bool, may_be_repeated: bool
) -> Op:
    """Return `fail` if MongoDB guarantees that `op` had no effect, and `info` otherwise.

    Args:
        op: The invocation.
        error: What the driver raised.
        is_committing: Whether a transaction had reached its commit.
        may_be_repeated: Whether the error may answer a second attempt at a single write. A
            rejection then says nothing about the first.
    """
    details = getattr(error, "details", None)
    reply = details if isinstance(details, dict) else {}
    for write_error in reply.get("writeErrors") or ():  # Only a batch has these.
        if write_error["code"] == ServerCode.DUPLICATE_KEY:
            reply = write_error
    code = reply.get("code")
    is_rejection = bool(reply) and not isinstance(error, errors.WriteConcernError)

    if is_read(op):
        is_definite = True
    elif op.f == "txn":
        # MongoDB's drivers document that this label makes it safe to repeat the transaction.
        is_aborted = is_rejection and error.has_error_label("TransientTransactionError")
        is_definite = is_aborted or not is_committing
    elif is_rejection and not may_be_repeated:
        # The server's entry point raises the first before it runs the command. The second is the
        # error of the only document, which is written atomically.
        is_definite = code in (ServerCode.NOT_WRITABLE_PRIMARY, ServerCode.DUPLICATE_KEY)
    else:  # If a retry finds no server, the driver raises the error of the first attempt.
        is_definite = isinstance(error, errors.ServerSelectionTimeoutError)

    message = reply.get("codeName") or type(error).__name__
    if not is_definite:
        return info(op, ["unconfirmed" if reply else "connection-lost", message])
    if code in (ServerCode.WRITE_CONFLICT, ServerCode.DUPLICATE_KEY):
        return fail(op, ["busy", message])
    if isinstance(error, errors.NotPrimaryError):
        return fail(op, ["not-leader", message])
    return fail(op, ["unavailable", message])


def _make_read_concern(level: str) -> ReadConcern:
    return ReadConcern(None if level == "default" else level)


def _make_write_concern(members: MongoWriteConcern) -> WriteConcern:
    return WriteConcern(None if members == "default" else members)
