"""SQL clients, which perform each operation as one statement or one transaction.

The statements come from the plan, or else from operations.py. session.py classifies their
errors.
"""

from __future__ import annotations

import json
import math
import re
from array import array
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from datetime import date, time
from decimal import Decimal
from typing import Any

from msgspec import UNSET, Struct, field

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.base.options import (
    Duration,
    ExtraKeys,
    OneOrMany,
    OptionCode,
    OptionError,
    OptionPath,
    Options,
)
from weaklink.harness.base.request_trace import trace_request, trace_response
from weaklink.harness.clients.declarations import NO_DECLARATIONS, OutcomeDeclarations
from weaklink.harness.clients.outcome import (
    MISMATCH_CODES,
    DefiniteFailureError,
    IndeterminateError,
    raise_if_rejected,
)
from weaklink.harness.clients.request_rendering import (
    PLACEHOLDER_PATTERN,
    READ_OPERATIONS,
    TAKE_OPERATIONS,
    check_placeholders,
    node_placeholders,
    op_placeholders,
    pair_with_paths,
    render_text,
    render_value,
)
from weaklink.harness.clients.requests import ServiceRequest
from weaklink.harness.clients.response import NOT_FOUND_CODE, ServiceResponse
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.external_settings import ClientLibrary
from weaklink.harness.interfaces.external_system import ExternalClient
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.declarations import Deployment
from weaklink.systems.databases.spellings import (
    SpellingChooser,
    describe_spellings,
    find_invalid_spellings,
)
from weaklink.systems.databases.sql.mysql import client as mysql
from weaklink.systems.databases.sql.mysql.spellings import MYSQL_DIALECT
from weaklink.systems.databases.sql.operations import (
    BuiltInSql,
    SqlConnector,
    get_checked_level,
    list_sql_operations,
    set_isolation,
)
from weaklink.systems.databases.sql.options import SqlIsolation
from weaklink.systems.databases.sql.postgres import client as postgres
from weaklink.systems.databases.sql.postgres.spellings import POSTGRES_DIALECT
from weaklink.systems.databases.sql.session import (
    SqlClient,
    SqlColumn,
    SqlPreconditionError,
    SqlSession,
    SqlStatementError,
    SqlStringLiteral,
    execute_setup,
    find_verb,
    make_setup_error,
)
from weaklink.systems.databases.sql.spellings import SqlDialect

# Statements that must affect a row. INSERT is not one of them, because it may skip an existing row
# that the next statement then updates.
MODIFYING_VERBS = frozenset(("update", "delete", "merge", "replace"))
# A server also reports a row count for other statements, such as 0 for CREATE TABLE.
_ROW_COUNT_VERBS = MODIFYING_VERBS | {"insert", "with", "call", "execute"}
_COMMIT = re.compile(r"\s*(commit|end)\b", re.IGNORECASE)
_RETURNING = re.compile(r"\breturning\b", re.IGNORECASE)
# Matches a string literal, a quoted identifier or a bare placeholder.
QUOTED_OR_PLACEHOLDER = re.compile(r"'((?:[^']|'')*)'|\"[^\"]*\"|" + PLACEHOLDER_PATTERN.pattern)

# The required client library, and a function that connects to a URL.
SqlDriver = tuple[ClientLibrary | None, Callable[[str, NodeAddress], Awaitable[SqlSession]]]
POSTGRES_DRIVER: SqlDriver = postgres.ASYNCPG, postgres.PostgresSession.connect
MYSQL_DRIVER: SqlDriver = mysql.ASYNCMY, mysql.MySqlSession.connect
MAX_TRACED_ROWS = 20
LEADER = "leader"  # As the option `node`, it stands for the node that has this role.
DRIVERS_BY_SCHEME = {
    "postgresql": POSTGRES_DRIVER,
    "postgres": POSTGRES_DRIVER,
    "mysql": MYSQL_DRIVER,
    "mariadb": MYSQL_DRIVER,
}


class SqlStatement(Struct, frozen=True):
    """A parameterized statement: text with %s markers, and a template for each parameter."""

    text: str
    parameters: tuple[str, ...]

    @classmethod
    def parse(cls, text: str) -> SqlStatement:
        """Parse a statement from a plan, and turn its placeholders into query parameters.

        A string literal that contains placeholders becomes a single parameter.

        Raises:
            ValueError: If a quoted identifier contains a placeholder.

        >>> parsed = SqlStatement.parse("select v from t where k = 'k{key}' and n % 2 = {value}")
        >>> parsed.text, parsed.parameters
        ('select v from t where k = %s and n %% 2 = %s', ('k{key}', '{value}'))
        """
        parameters: list[str] = []

        def parameterize(match: re.Match[str]) -> str:
            token = match[0]
            if not PLACEHOLDER_PATTERN.search(token):
                return token.replace("%", "%%")
            if token.startswith('"'):
                raise ValueError(
                    f"{token}: placeholders can be used only in values, not in identifiers"
                )
            string_literal = match[1]
            parameters.append(
                token if string_literal is None else string_literal.replace("''", "'")
            )
            return "%s"

        pieces = []
        end = 0
        for match in QUOTED_OR_PLACEHOLDER.finditer(text):
            pieces += [text[end : match.start()].replace("%", "%%"), parameterize(match)]
            end = match.end()
        pieces.append(text[end:].replace("%", "%%"))
        return cls(restore_braces("".join(pieces)), tuple(parameters))

    @property
    def verb(self) -> str:
        """The first keyword after any comments, in lower case."""
        return find_verb(self.text)

    def must_change_rows(self, *, is_alone: bool) -> bool:
        """Return whether changing no rows should make this statement's transaction fail.

        This is the default rule, which a plan can override. It applies to data-modifying statements
        such as UPDATE. It also applies to any statement that is the only one in its transaction,
        which `is_alone` indicates.
        """
        return is_alone or self.verb in MODIFYING_VERBS

    def render_parameters(self, placeholders: Mapping[str, Any]) -> list[Any]:
        """Return the parameter values. Raise ValueError for an unknown placeholder."""
        return [
            render_value(template, placeholders)
            if PLACEHOLDER_PATTERN.fullmatch(template)
            else SqlStringLiteral(render_text(template, placeholders))
            for template in self.parameters
        ]

    async def execute(self, session: SqlSession, placeholders: Mapping[str, Any]) -> Sequence[Any]:
        """Execute the statement in `session`, and return its rows. Raises SqlStatementError."""
        values = self.render_parameters(placeholders)
        if values:
            trace_request(self.text, "with", values)
        else:
            trace_request(self.text)
        rows = await session.execute(self.text, *values)
        if session.columns:
            trace_response([tuple(row) for row in rows[:MAX_TRACED_ROWS]])
        else:
            trace_response("rows changed:", session.rows_affected or 0)
        return rows


def parse_transaction(texts: str | list[str]) -> list[SqlStatement]:
    """Parse the statements of an operation, without a final COMMIT.

    The client sends COMMIT itself, because an error at that point has an unknown outcome.
    """
    *preceding, last = texts if isinstance(texts, list) else [texts]
    statements = preceding if preceding and _COMMIT.match(last) else [*preceding, last]
    return [SqlStatement.parse(text) for text in statements]


class SqlClientOptions(Options):
    """SQL clients. Every other key is an operation, with its statement or its transaction.

    Without such keys, clients use the tables and statements of the built-in SQL databases.

    Attributes:
        url: The URL of a node: `postgresql://USER:PASSWORD@{address}:{client}/DATABASE`, or
            `mysql://...`.
        setup: Statements that run once, before the clients start.
        node: Send all clients to this node. With `leader`, each new connection goes to the node
            that has this `role`.
        replica_reads: With `node`, send an operation that names another node to that node.
        isolation: The isolation level of every transaction. The default is the server's.
        spellings: The equivalent statements among which the built-in operations choose, or `all`.
        statement_pause: The longest random pause after each statement of a built-in operation.
    """

    url: str
    setup: OneOrMany[str] = ()
    node: str = ""
    replica_reads: bool = False
    isolation: SqlIsolation | None = None
    spellings: OneOrMany[str] = ()
    statement_pause: Duration = 0
    statements: ExtraKeys[str | list[str]] = field(default_factory=dict)

    def get_dialect(self) -> SqlDialect:
        """Return the dialect that the URL's scheme implies."""
        library, _ = DRIVERS_BY_SCHEME[self.url.partition("://")[0]]
        return MYSQL_DIALECT if library == mysql.ASYNCMY else POSTGRES_DIALECT

    def find_errors(self) -> Iterator[OptionError]:
        if self.url.partition("://")[0] not in DRIVERS_BY_SCHEME:
            expected = "postgresql://USER:PASSWORD@{address}:{client}/DATABASE or mysql://..."
            yield OptionError(("url",), f"expected {expected}, got {self.url!r}")
            return
        features = describe_spellings(self.get_dialect().steps, Deployment(options=self))
        yield from find_invalid_spellings(features, self.spellings)
        if self.statements:
            defaults = SqlClientOptions(url=self.url)
            for name in ("spellings", "statement_pause"):
                if getattr(self, name) != getattr(defaults, name):
                    message = (
                        "applies only to the built-in statements, but this client defines "
                        f"the operation {next(iter(self.statements))!r}"
                    )
                    yield OptionError((name,), message, OptionCode.CONFLICT)


def check_statements(
    path: OptionPath, statements: str | list[str], known_names: Collection[str]
) -> Iterator[OptionError]:
    """Yield an error for each unknown or misplaced placeholder in SQL statement templates."""
    pairs = pair_with_paths(path, statements)
    for statement_path, text in pairs[:-1]:
        if _COMMIT.match(text):
            yield OptionError(statement_path, "the statements are one transaction; remove COMMIT")
    for statement_path, text in pairs:
        try:
            parameters = SqlStatement.parse(text).parameters
        except ValueError as error:
            yield OptionError(statement_path, str(error))
        else:
            yield from check_placeholders(statement_path, " ".join(parameters), known_names)


class SqlClientFactory:
    """Creates SQL clients from statement templates, and runs their operations."""

    def __init__(
        self,
        options: SqlClientOptions,
        resolve_node: Callable[[str], NodeAddress | None] = lambda name: None,
        declarations: OutcomeDeclarations = NO_DECLARATIONS,
    ) -> None:
        self._url = options.url
        self._setup = options.setup
        self.node = options.node
        self._resolve_node = resolve_node
        self.library, self._connect = DRIVERS_BY_SCHEME[self._url.partition("://")[0]]
        self._dialect = options.get_dialect()
        self._isolation = options.isolation
        self._replica_reads = options.replica_reads
        self._operations: BuiltInSql | PlanStatements = PlanStatements(
            options.statements, declarations
        )
        if not options.statements:
            deployment = Deployment(options=options)
            chooser = SpellingChooser(self._dialect.steps, options.spellings, deployment)
            self._operations = BuiltInSql(
                self._dialect, chooser, options.statement_pause, declarations
            )
            self._setup = (*options.setup, *self._operations.schema_statements().values())
        built_in = list_sql_operations(self._dialect, options.isolation)
        self.supports = frozenset(options.statements) or built_in
        self.read_operations = self.supports & READ_OPERATIONS

    @property
    def isolation_level(self) -> str:
        """The checker's level for the clients' transactions, or "" if the server chooses it."""
        if self._isolation is None:
            return ""
        return get_checked_level(self._isolation, has_snapshot_isolation=self._dialect.is_postgres)

    async def check_login(self, node: NodeAddress) -> None:
        """Check that `node` accepts a login. A server can open its port before it is ready.

        Raises:
            InfrastructureError: If the login fails.
        """
        try:
            (await self._open_session(node)).close()
        except SqlStatementError as error:
            raise InfrastructureError(
                f"cannot log in: {error}", code=ErrorCode.CLIENT_LOGIN_FAILED, output=str(error)
            ) from error

    async def run_setup(self, node: NodeAddress) -> None:
        """Run the `setup` statements that have not succeeded yet.

        Raises:
            InfrastructureError: If the connection or a statement fails. The next call resumes
                with that statement.
        """
        while self._setup:
            try:
                session = await self._open_session(node)
            except SqlStatementError as error:
                message = f"cannot connect: {error}"
                raise make_setup_error(message, is_permanent=False) from error
            with closing(session):
                await execute_setup(session, self._setup[0])
            self._setup = self._setup[1:]

    async def open(self, node: NodeAddress) -> ExternalClient:
        """Return a client that connects on its first operation."""
        client = self._make_client(node, is_replica=False)
        if self._replica_reads and self.node not in ("", node.name):
            return _ReplicaRouter(client, self._make_client(node, is_replica=True))
        return client

    def _find_primary(self, home: NodeAddress) -> NodeAddress:
        """Return where a client of `home` connects now, or raise SqlStatementError."""
        primary = self._resolve_node(self.node)
        if primary is None and self.node == LEADER:
            raise SqlStatementError(ConnectionError("no node reports being the leader"), None)
        return primary or home

    def _make_client(self, node: NodeAddress, *, is_replica: bool) -> SqlClient:
        async def connect() -> SqlSession:
            session = await self._open_session(node if is_replica else self._find_primary(node))
            if level := self._isolation:
                await set_isolation(session, self._dialect, level, may_be_standby=is_replica)
            return session

        first = node if is_replica else self._resolve_node(self.node) or node
        return self._operations.make_client(first.name, connect)

    async def _open_session(self, node: NodeAddress) -> SqlSession:
        return await self._connect(self.url(node), node)

    def url(self, node: NodeAddress) -> str:
        """Return the connection URL of `node`. Raise ValueError for an unknown placeholder."""
        return render_text(self._url, node_placeholders(node))


class PlanStatements:
    """The operations that a plan defines, each with its statement or its transaction."""

    def __init__(
        self,
        statements: Mapping[str, str | list[str]],
        declarations: OutcomeDeclarations = NO_DECLARATIONS,
    ) -> None:
        self._declarations = declarations
        self._statements = {f: parse_transaction(texts) for f, texts in statements.items()}

    def make_client(self, node: NodeId, connect: SqlConnector) -> SqlClient:
        """Return a client that opens its sessions with `connect`, and starts out at `node`."""
        return SqlClient(node, self, connect, declarations=self._declarations)

    # The methods that `SqlClient` calls.

    def is_read_only(self, op: Op) -> bool:
        return op.f in READ_OPERATIONS

    def is_single_read(self, op: Op) -> bool:
        """Return whether `op` is a single read-only statement, which needs no transaction."""
        return op.f in READ_OPERATIONS and len(self._statements[op.f]) == 1

    async def execute_op(self, session: SqlSession, op: Op) -> Any:
        """Run an operation's statements, and derive its result from the last rows returned.

        Raises:
            SqlPreconditionError: If a statement found no row to change, or the result means that
                the operation was rejected.
        """
        placeholders = op_placeholders(op)
        rows = None
        is_alone = len(self._statements[op.f]) == 1
        for statement in self._statements[op.f]:
            fetched = await statement.execute(session, placeholders)
            if session.rows_affected is None:  # The statement is a query.
                rows = fetched
            # A `dequeue` that returns no row has found the queue empty.
            is_unchanged = _changed_no_row(statement, session, fetched) and (
                session.rows_affected == 0 or op.f not in TAKE_OPERATIONS | READ_OPERATIONS
            )
            if is_unchanged and statement.must_change_rows(is_alone=is_alone):
                if statement.verb == "call":  # MySQL counts only the procedure's last statement.
                    raise IndeterminateError("unconfirmed", "the procedure reported no changed row")
                raise SqlPreconditionError(
                    MISMATCH_CODES.get(op.f) or ["refused", "there was no row to change"]
                )

        try:
            return _result_from_rows(op, rows)
        except DefiniteFailureError as error:
            raise SqlPreconditionError(error.args[0]) from error


class _ReplicaRouter:
    """A replica's client, which sends operations to the primary unless they name the replica."""

    def __init__(self, primary: SqlClient, replica: SqlClient) -> None:
        self._primary = primary
        self._replica = replica

    async def invoke(self, op: Op) -> Op:
        client = self._primary if op.node is UNSET else self._replica
        return await client.invoke(op)

    async def close(self) -> None:
        await self._primary.close()
        await self._replica.close()


def _changed_no_row(statement: SqlStatement, session: SqlSession, rows: Sequence[Any]) -> bool:
    """Return whether the session's last statement was meant to change rows, and changed none."""
    if statement.verb not in _ROW_COUNT_VERBS:
        return False
    if session.rows_affected is not None:  # RETURNING may still occur, in a WITH clause.
        return session.rows_affected == 0
    return not rows and bool(_RETURNING.search(statement.text))


IdleSqlSessions = dict[tuple[str, str, str], SqlSession]  # By URL, node and statement.
# Functions such as pg_advisory_lock and GET_LOCK, whose lock is held until the session ends.
_SESSION_LOCK_CALL = re.compile(r"_lock\w*\s*\(", re.IGNORECASE)


class SqlRequestExecutor:
    """Runs the statements of a custom operation or a query.

    Args:
        request: The request, which has `sql`.
        url: The URL of the database.
        node: The node that the URL refers to.
        placeholders: The placeholders of the services.
    """

    def __init__(
        self, request: ServiceRequest, url: str, node: NodeAddress, placeholders: Mapping[str, Any]
    ) -> None:
        self._request = request
        self._url = url
        self._node = node
        self._placeholders = placeholders
        self._statements = parse_transaction(request.sql)

    async def connect(self) -> SqlSession:
        """Open a session. Raise SqlStatementError on failure."""
        _, connect = DRIVERS_BY_SCHEME[self._url.partition("://")[0]]
        return await connect(self._url, self._node)

    async def fetch_rows(
        self, idle_sessions: IdleSqlSessions
    ) -> tuple[list[list[Any]], ServiceResponse]:
        """Run the statements as a query.

        Connecting costs a server far more than a typical query. The session of a single statement
        is therefore left in `idle_sessions` for its next execution. If it fails then, for example
        because the server has restarted, the statement is repeated on a new connection.

        Returns:
            The last rows that a statement returned, as lists and as a response.

        Raises:
            SqlStatementError: If the connection or a statement fails.
        """
        if len(self._statements) > 1:
            with closing(await self.connect()) as session:
                await session.execute("begin")
                result = await self._execute(session, self._placeholders, "ok")
                await session.execute("commit")
                return result
        text = self._statements[0].text
        key = self._url, self._node.name, text

        async def fetch(session: SqlSession) -> tuple[list[list[Any]], ServiceResponse]:
            with ExitStack() as cleanup:
                cleanup.callback(session.close)
                result = await self._execute(session, self._placeholders, "ok")
                if key not in idle_sessions and not _SESSION_LOCK_CALL.search(text):
                    idle_sessions[key] = session
                    cleanup.pop_all()
                return result

        if key in idle_sessions:
            with suppress(SqlStatementError):
                return await fetch(idle_sessions.pop(key))
        return await fetch(await self.connect())

    async def _execute(
        self, session: SqlSession, placeholders: Mapping[str, Any], on_no_rows: str | None
    ) -> tuple[list[list[Any]], ServiceResponse]:
        """Run the statements in `session`, and return the last query's rows.

        The rows are returned twice: as lists of values, and as a ServiceResponse. `on_no_rows` says
        what to do if a statement finds or changes no row. "fail" rejects the operation, None
        applies the statement's default rule, and any other value continues.

        Raises:
            SqlPreconditionError: If the operation is rejected.
        """
        rows: list[list[Any]] | None = None
        objects = list[dict[str, Any]]()
        first_row = dict[str, Any]()

        for number, statement in enumerate(self._statements, 1):
            fetched = await statement.execute(session, placeholders)
            is_unchanged = _changed_no_row(statement, session, fetched)
            if on_no_rows is None:
                # MySQL counts only the last statement of a procedure, which may be its COMMIT.
                is_alone = len(self._statements) == 1 and statement.verb != "call"
                is_rejected = is_unchanged and statement.must_change_rows(is_alone=is_alone)
            else:
                is_empty = bool(session.columns) and not fetched
                is_rejected = on_no_rows == "fail" and (is_unchanged or is_empty)
            if is_rejected and on_no_rows:
                detail = f"`on_no_rows`: statement {number} changed or returned no row"
                raise SqlPreconditionError(["on-no-rows", detail])
            if is_rejected:
                raise SqlPreconditionError("no-rows")

            if session.columns:
                names = [column.name for column in session.columns]
                rows = [list(map(_convert_cell, session.columns, row)) for row in fetched]
                objects = [dict(zip(names, row, strict=True)) for row in rows]
                if objects:
                    first_row |= objects[0]
        return rows or [], ServiceResponse(objects, first_row=first_row, rows=rows)

    # The methods that `SqlClient` calls.

    def is_read_only(self, op: Op) -> bool:
        return False  # Even a SELECT may call a function that writes.

    def is_single_read(self, op: Op) -> bool:
        return False

    async def execute_op(self, session: SqlSession, op: Op) -> ServiceResponse:
        """Run the statements of a custom operation, and return their response.

        Raises:
            SqlPreconditionError: If the operation is rejected, and must be rolled back.
        """
        placeholders = {**self._placeholders, **op.value}
        _, response = await self._execute(session, placeholders, self._request.on_no_rows)
        if response.matches_any(self._request.not_found_if):
            raise SqlPreconditionError(NOT_FOUND_CODE)
        if response.matches_any(self._request.fail_if):
            raise SqlPreconditionError("refused")
        return response


def _result_from_rows(op: Op, rows: Sequence[Sequence[Any]] | None) -> Any:
    """Convert the rows of an operation's last query to its result value.

    `rows` is None if no statement was a query.

    Raises:
        DefiniteFailureError: If the result means that the operation was rejected.

    >>> from weaklink.harness.history.op import invoke
    >>> _result_from_rows(invoke("read", key=1), [(5,)])
    5
    >>> _result_from_rows(invoke("read", key=1), []) is None
    True
    >>> _result_from_rows(invoke("read"), [("a", 5), ("b", 7)])
    {'a': 5, 'b': 7}
    >>> _result_from_rows(invoke("elements", key=1), [(5,)])
    [5]
    """
    if rows is None:
        return None if op.f in READ_OPERATIONS | TAKE_OPERATIONS else op.value
    if op.f in ("elements", "drain"):
        return [to_json_value(row[0]) for row in rows]
    if op.f == "read" and op.key is UNSET:
        return {str(to_json_value(row[0])): to_json_value(row[-1]) for row in rows}
    value = to_json_value(rows[0][0]) if rows else None
    raise_if_rejected(op, value)
    return value if op.f in READ_OPERATIONS | TAKE_OPERATIONS else op.value


def _convert_cell(column: SqlColumn, cell: Any) -> Any:
    """Convert a column value to the JSON data that was stored.

    >>> _convert_cell(SqlColumn("price", "float4"), 19.989999771118164)
    19.99
    """
    if isinstance(cell, str) and column.type_name in ("json", "jsonb"):
        return json.loads(cell)
    if isinstance(cell, str) and column.type_name == "bpchar":
        return cell.rstrip(" ")
    if isinstance(cell, float) and column.type_name == "float4" and math.isfinite(cell):
        # Use the shortest numeral that identifies the single-precision number, as psql does.
        candidates = (float(f"{cell:.{digits}g}") for digits in range(6, 10))
        return next(number for number in candidates if array("f", [number]) == array("f", [cell]))
    return to_json_value(cell)


def to_json_value(cell: Any) -> Any:
    """Convert a column value to JSON data.

    >>> to_json_value([Decimal("5.00"), Decimal("0.10"), b"a", bytes([255]), date(2024, 1, 31)])
    [5, 0.1, 'a', 'ff', '2024-01-31']
    """
    if cell is None or isinstance(cell, (bool, int, str)):
        return cell
    if isinstance(cell, float):
        return cell if math.isfinite(cell) else str(cell)
    if isinstance(cell, Decimal) and cell.is_finite():
        return int(cell) if cell == cell.to_integral_value() else float(cell)
    if isinstance(cell, bytes):
        try:
            return cell.decode()
        except UnicodeDecodeError:  # Replacement characters would make different values equal.
            return cell.hex()
    if isinstance(cell, (list, tuple)):
        return [to_json_value(item) for item in cell]
    return _format_temporal(cell) if isinstance(cell, (date, time)) else str(cell)


def _format_temporal(value: date | time) -> str:
    """Format a date, time or timestamp as PostgreSQL's `to_json` does.

    >>> _format_temporal(time(9, 30, 0, 377200))
    '09:30:00.3772'
    """
    text = re.sub(r"\.\d+", lambda fraction: fraction[0].rstrip("0"), value.isoformat())
    # The offset of a time, unlike that of a timestamp, has minutes only if they are not zero.
    return re.sub(r"([+-]\d\d):00$", r"\1", text) if isinstance(value, time) else text
