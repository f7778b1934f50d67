"""Run SQL transactions and classify their outcomes, independent of the client library.

COMMIT is sent as a separate statement, so any earlier error is a definite failure. An error during
COMMIT is a definite failure only if the database documents it as a rollback, and is otherwise
indeterminate. So is any error after a call of a procedure that may have committed.
docs/databases.md lists the errors.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Protocol

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.clients.declarations import (
    NO_DECLARATIONS,
    ErrorResponse,
    OutcomeDeclarations,
)
from weaklink.harness.clients.outcome import (
    DefiniteFailureError,
    IndeterminateError,
    complete_from_failure,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.harness.interfaces.external_system import format_client_error

CONNECT_TIMEOUT_S = 1
# The error tag of a statement that is wrong in itself, such as one with a syntax error.
INVALID_STATEMENT = "invalid-statement"
# The error tags of statements that would fail again if they were retried.
PERMANENT_ERRORS = (INVALID_STATEMENT, "constraint-violated")
# The error tags of conflicts with other transactions, after which the connection is still usable.
CONFLICT_ERRORS = ("busy", "constraint-violated")
# The error tags that mean a rollback even in response to COMMIT. They blame the transaction. A
# proxy or a distributed database may report the state of a node after it has forwarded the commit.
COMMIT_REJECTIONS = frozenset((*PERMANENT_ERRORS, *CONFLICT_ERRORS))
EXTENSION_HINT = (
    "The PostgreSQL server from PyPI has few extensions. Install the server of your distribution "
    "(`apt-get install postgresql`) and the extension's package, if it has one, and put "
    "/usr/lib/postgresql/VERSION/bin first on the PATH"
)
_FIRST_KEYWORD = re.compile(r"(?:\s|(?:--|#)[^\n]*|/\*.*?\*/)*(\w*)", re.DOTALL)


def find_verb(statement: str) -> str:
    """Return the first keyword after any comments, in lower case."""
    match = _FIRST_KEYWORD.match(statement)
    return match[1].lower() if match else ""


class SqlStatementError(Exception):
    """A statement or a connection attempt failed.

    Attributes:
        code: An error tag if the server rejected the statement for a known reason, or else None.
        is_reply: Whether the server sent the error, as opposed to the connection failing.
        server_code: The SQLSTATE of such an error, or in MySQL's protocol, its number.
        may_have_committed: Whether the session may have committed without a COMMIT from its client.
    """

    may_have_committed = False

    def __init__(
        self, error: Exception, code: str | None, *, is_reply: bool = False, server_code: str = ""
    ) -> None:
        super().__init__(format_client_error(error))
        self.code = code
        self.is_reply = is_reply
        self.server_code = server_code


class SqlStringLiteral(str):
    """A rendered string literal from a statement.

    It is passed to a JSON parameter unchanged, because it may already be JSON.
    """

    __slots__ = ()


class SqlColumn(Struct, frozen=True):
    """A column of a query's result. `type_name` is as in PostgreSQL, or "" if it is unknown."""

    name: str
    type_name: str = ""


class SqlSession(Protocol):
    """A connection to a SQL database, independent of the client library.

    Attributes:
        node: The node that it is connected to.
        rows_affected: The number of rows that the last statement changed, or None if that statement
            was a query.
        columns: The columns of the rows that the last statement returned.
    """

    node: NodeId
    rows_affected: int | None
    columns: Sequence[SqlColumn]

    async def execute(self, statement: str, *values: Any) -> Sequence[Any]:
        """Execute a statement, and return its rows.

        In `statement`, %s marks a parameter, and %% is a literal %.

        Raises:
            SqlStatementError: If the statement fails.
        """
        ...

    def close(self) -> None:
        """Close the connection immediately, even during a statement."""
        ...


def make_setup_error(message: str, *, is_permanent: bool) -> InfrastructureError:
    """Build the error for a failed request that was meant to set up a database.

    `is_permanent` means that a retry cannot succeed, and selects the error code. If `message`
    reports a missing database extension, the error gets a hint.
    """
    code = ErrorCode.SETUP_REJECTED if is_permanent else ErrorCode.SETUP_REQUEST_FAILED
    error = InfrastructureError(message, code=code, output=message)
    is_extension = re.search(r"extension \S+ is not available|extension control file", message)
    return error.with_context(hint=EXTENSION_HINT) if is_extension else error


async def execute_setup(session: SqlSession, statement: str) -> None:
    """Execute one of a plan's `setup` statements.

    Raises:
        InfrastructureError: If it fails. The code is `setup-rejected` if a retry cannot succeed.
    """
    try:
        await session.execute(statement.replace("%", "%%"))
    except SqlStatementError as error:
        raise make_setup_error(
            f"`{truncate_middle(statement, 200)}` failed: {error}",
            is_permanent=error.code in PERMANENT_ERRORS,
        ) from error


class SqlPreconditionError(Exception):
    """An operation's precondition does not hold, so its transaction must be rolled back.

    Attributes:
        error: The error of the `fail` completion.
        op_fields: Additional fields of the completion, such as `observed`.
    """

    def __init__(self, error: Any, **op_fields: Any) -> None:
        super().__init__(error)
        self.error = error
        self.op_fields = op_fields


class SqlOpExecutor(Protocol):
    """Translates operations to SQL statements, and executes them."""

    def is_read_only(self, op: Op) -> bool:
        """Return whether `op` changes nothing."""
        ...

    def is_single_read(self, op: Op) -> bool:
        """Return whether `op` is a single read-only statement, which needs no transaction."""
        ...

    async def execute_op(self, session: SqlSession, op: Op) -> Any:
        """Execute the statements of `op`, and return its result.

        Raises:
            SqlStatementError: If a statement fails.
            SqlPreconditionError: If the operation's precondition does not hold.
        """
        ...


class SqlClient:
    """A client that runs each operation as a transaction on one connection.

    Args:
        node: The node to record in completions until the first connection is made.
        executor: Executes the statements of each operation.
        connect: Opens a session, possibly with another node. It may raise SqlStatementError.
        replaces_stale_session: Whether to reconnect if BEGIN fails on an idle session. Otherwise
            the first operation after a restart of the server fails, however late it is.
        declarations: What the plan says about the server's errors.
    """

    def __init__(
        self,
        node: NodeId,
        executor: SqlOpExecutor,
        connect: Callable[[], Awaitable[SqlSession]],
        *,
        replaces_stale_session: bool = False,
        declarations: OutcomeDeclarations = NO_DECLARATIONS,
    ) -> None:
        self._declarations = declarations
        self._replaces_stale_session = replaces_stale_session
        self._node = node
        self._executor = executor
        self._connect = connect
        self._session: SqlSession | None = None
        self._is_committing = False
        self._lock = asyncio.Lock()  # An operation that timed out may still be using the session.

    async def invoke(self, op: Op) -> Op:
        """Perform an operation on the database, and return its completion.

        An error gives `info` if a write may have been committed, and `fail` otherwise. See
        docs/databases.md.
        """
        async with self._lock:
            return replace(await self._invoke(op), node=self._node)

    async def _invoke(self, op: Op) -> Op:
        """Run `op` as a transaction, and return its ok, fail or info completion."""
        self._is_committing = False
        try:
            result = await self._transact(await self._begin(op), op)
        except SqlPreconditionError as rejection:
            return fail(op, rejection.error, **rejection.op_fields)
        except SqlStatementError as error:
            await self._end_failed_transaction(error)
            return self._complete_from_error(op, error)
        except BaseException:
            await self.close()  # Otherwise the next statement would receive this response.
            raise
        return ok(op, result)

    def _complete_from_error(self, op: Op, error: SqlStatementError) -> Op:
        is_read_only = self._executor.is_read_only(op)
        if error.is_reply:
            response = ErrorResponse(str(error), code=error.server_code)
            try:
                self._declarations.raise_if_mismatch(op, response)
                self._declarations.raise_if_declared(response)
            except (DefiniteFailureError, IndeterminateError) as declared:
                return complete_from_failure(op, declared, is_read_only=is_read_only)

        is_in_doubt = self._is_committing and error.code not in COMMIT_REJECTIONS
        if (is_in_doubt or error.may_have_committed) and not is_read_only:
            fallback = "commit-error" if error.is_reply else "connection-lost"
            return info(op, [error.code or fallback, str(error)])
        return fail(op, [error.code or "unavailable", str(error)])

    async def _end_failed_transaction(self, error: SqlStatementError) -> None:
        """Roll back after a conflict, and close the connection after any other error.

        Conflicts are frequent, and a new connection costs as much as dozens of transactions.
        """
        is_reusable = False
        try:
            if self._session is not None and error.code in CONFLICT_ERRORS:
                with suppress(SqlStatementError):
                    await self._send_rollback(self._session)
                    is_reusable = True
        finally:
            if not is_reusable:
                await self.close()

    async def _begin(self, op: Op) -> SqlSession:
        """Connect if necessary, and begin a transaction unless `op` is a single read."""
        if self._session and self._replaces_stale_session:
            try:
                await self._send_begin(self._session)
                return self._session
            except SqlStatementError:
                await self.close()
        if self._session is None:
            self._session = await self._connect()
            self._node = self._session.node
            await self._prepare_session(self._session)
        session = self._session
        if not self._executor.is_single_read(op):
            await self._send_begin(session)
        return session

    async def _transact(self, session: SqlSession, op: Op) -> Any:
        """Execute `op` atomically, and return its result. Roll back on SqlPreconditionError."""
        if self._executor.is_single_read(op):
            return await self._executor.execute_op(session, op)
        try:
            result = await self._executor.execute_op(session, op)
        except SqlPreconditionError:
            await self._send_rollback(session)
            raise
        self._is_committing = True
        await self._send_commit(session)
        return result

    # A subclass may override these four.

    async def _prepare_session(self, session: SqlSession) -> None:
        return

    async def _send_begin(self, session: SqlSession) -> None:
        await session.execute("begin")

    async def _send_commit(self, session: SqlSession) -> None:
        await session.execute("commit")

    async def _send_rollback(self, session: SqlSession) -> None:
        await session.execute("rollback")

    async def close(self) -> None:
        """Close the connection. The next operation opens a new one."""
        session = self._session
        self._session = None
        if session is not None:
            session.close()
