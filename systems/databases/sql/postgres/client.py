"""SQL sessions with PostgreSQL and compatible servers, through asyncpg."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import date, datetime, time
from decimal import Decimal
from itertools import count
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from msgspec import Struct, json

from weaklink.harness.interfaces.external_settings import ClientLibrary
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.sql.session import (
    CONNECT_TIMEOUT_S,
    INVALID_STATEMENT,
    SqlColumn,
    SqlStatementError,
    SqlStringLiteral,
)

ASYNCPG = ClientLibrary("asyncpg", "asyncpg")
# SQLSTATEs that mean a rollback or no transaction, and their tags. See errcodes.txt in PostgreSQL.
# Its class 40, "transaction rollback", also has 40003, after which the outcome is unknown.
ROLLBACK_SQLSTATES = {
    "23": "constraint-violated",  # The class of integrity constraint violations.
    "P0001": "constraint-violated",  # RAISE EXCEPTION in a trigger or a function.
    # Unsupported features, bad data, unknown schemas, and syntax errors or unknown names.
    **dict.fromkeys(("0A", "22", "3F", "42"), INVALID_STATEMENT),
    "25001": INVALID_STATEMENT,  # The statement cannot run in a transaction.
    "2BP01": INVALID_STATEMENT,  # Other objects depend on the one to drop.
    "40001": "busy",  # Serialization failure.
    "40P01": "busy",  # Deadlock.
    "25006": "not-leader",  # Read-only transaction: the node is a standby.
    "57P03": "unavailable",  # The server is starting or shutting down.
}
PARAMETER_PARSERS: Mapping[str, Callable[[str], Any]] = {
    **dict.fromkeys(("int2", "int4", "int8", "oid"), int),
    **dict.fromkeys(("float4", "float8"), float),
    "numeric": Decimal,
    "bool": {"true": True, "false": False, "1": True, "0": False}.__getitem__,
    "bytea": str.encode,
    "date": date.fromisoformat,
    **dict.fromkeys(("time", "timetz"), time.fromisoformat),
    **dict.fromkeys(("timestamp", "timestamptz"), datetime.fromisoformat),
}
_INTERVAL_UNIT = r"(?:year|month|day|hour|minute|second)\b"
_TYPED_PARAMETER = re.compile(
    r"\b(interval|date|time(?:stamp)?(?:tz|\s+with(?:out)?\s+time\s+zone)?|jsonb?|uuid|numeric"
    rf"|decimal|text|bytea|inet|cidr|bool(?:ean)?|(?:big|small)?int|integer)\s*%s"
    rf"(?:\s+({_INTERVAL_UNIT})(?!\s+to\b)|(?!\s+{_INTERVAL_UNIT}))",
    re.IGNORECASE,
)
_INTERVAL_CAST = re.compile(
    rf"(?<!%)%s(?=(?:\s*::\s*|\s+as\s+)interval\b(?!\s+{_INTERVAL_UNIT}))", re.IGNORECASE
)


class _PreparedStatement(Struct, frozen=True):
    """An asyncpg statement with its description, which asyncpg would rebuild on each request."""

    handle: Any
    parameter_types: Sequence[str]
    columns: Sequence[SqlColumn]


class PostgresSession:
    """A connection to PostgreSQL or a compatible server."""

    def __init__(self, node: NodeAddress, connection: Any) -> None:
        self.node = node.name
        self._connection = connection
        self._prepared: dict[str, _PreparedStatement] = {}
        self.rows_affected: int | None = None
        self.columns: Sequence[SqlColumn] = ()

    @classmethod
    async def connect(cls, url: str, node: NodeAddress, **options: Any) -> PostgresSession:
        """Connect to `url` with the given asyncpg options. Raise SqlStatementError on failure."""
        import asyncpg

        options = connection_defaults(url) | options
        with translate_errors():
            return cls(node, await asyncpg.connect(url, timeout=CONNECT_TIMEOUT_S, **options))

    async def execute(self, statement: str, *values: Any) -> Sequence[Any]:
        """Execute a SQL statement with `values` for its `%s` parameters, and return its rows.

        Raises:
            SqlStatementError: If the statement fails.
        """
        try:
            if self._connection.is_closed():
                raise ConnectionError("the connection to the server was closed")
            prepared = self._prepared.get(statement) or await self._prepare(statement)
            parameters = map(_coerce_parameter, values, prepared.parameter_types)
            rows: Sequence[Any] = await prepared.handle.fetch(*parameters)
            self.columns = prepared.columns
            self.rows_affected = None if prepared.columns else _count_changed_rows(prepared)
        except _client_error_types() as error:
            raise _convert_error(error) from error
        return rows

    async def _prepare(self, statement: str) -> _PreparedStatement:
        handle = await self._connection.prepare(_number_parameters(_cast_typed_literals(statement)))
        self._prepared[statement] = _PreparedStatement(
            handle,
            [parameter.name for parameter in handle.get_parameters()],
            [SqlColumn(column.name, column.type.name) for column in handle.get_attributes()],
        )
        return self._prepared[statement]

    def close(self) -> None:
        """Close the connection immediately."""
        self._connection.terminate()


def _count_changed_rows(prepared: _PreparedStatement) -> int | None:
    """Return the number in the last status message, such as "UPDATE 3", if it has one."""
    row_count = (prepared.handle.get_statusmsg() or "").rpartition(" ")[2]
    return int(row_count) if row_count.isdecimal() else None


def _number_parameters(statement: str) -> str:
    """Convert `%s` parameters to PostgreSQL's numbered ones.

    >>> _number_parameters("select %s, %s %% 2")
    'select $1, $2 % 2'
    """
    numbers = count(1)
    return re.sub("%[%s]", lambda m: "%" if m[0] == "%%" else f"${next(numbers)}", statement)


def _cast_typed_literals(statement: str) -> str:
    """Rewrite each `TYPE %s` as a cast from text, because that syntax requires a constant.

    A parameter that is cast to `interval` also becomes text, because asyncpg needs a timedelta.

    >>> _cast_typed_literals("now() + interval %s, DATE %s, timestamp with time zone %s")
    'now() + (%s::text::interval), (%s::text::DATE), (%s::text::timestamp with time zone)'
    >>> _cast_typed_literals("interval %s day, %s::interval")
    "((%s::text || ' day')::interval day), %s::text::interval"
    >>> _cast_typed_literals("date = %s and due at time zone %s like 'text %%s'")
    "date = %s and due at time zone %s like 'text %%s'"
    """

    def rewrite(match: re.Match[str]) -> str:
        type_name, unit = match.groups()
        if unit:  # A cast to `interval minute` would read a bare number as seconds.
            return f"((%s::text || ' {unit}')::{type_name} {unit})"
        return f"(%s::text::{type_name})"

    return _TYPED_PARAMETER.sub(rewrite, _INTERVAL_CAST.sub("%s::text", statement))


def connection_defaults(url: str) -> dict[str, Any]:
    """Return asyncpg connection options that fill in the parameters that `url` omits.

    Otherwise asyncpg would take them from PG* environment variables and ~/.pgpass.

    >>> connection_defaults("postgresql://app@10.0.0.1:7000?sslmode=disable")
    {'password': '', 'database': 'app', 'target_session_attrs': 'any'}
    """
    parts = urlsplit(url)
    query = dict(parse_qsl(parts.query))
    user = unquote(parts.username or "") or query.get("user")
    given_and_default = {
        "host": (parts.hostname or query.get("host"), "127.0.0.1"),
        "user": (user, "postgres"),
        "password": (parts.password or query.get("password"), ""),
        "database": (
            parts.path.strip("/") or query.get("dbname") or query.get("database"),
            user or "postgres",
        ),
        "ssl": (query.get("sslmode"), "prefer"),
        "target_session_attrs": (query.get("target_session_attrs"), "any"),
    }
    return {name: default for name, (given, default) in given_and_default.items() if not given}


def _coerce_parameter(value: Any, type_name: str) -> Any:
    """Convert a value to the Python type that asyncpg expects for a PostgreSQL type.

    >>> _coerce_parameter(5, "text"), _coerce_parameter("5", "int4")
    ('5', 5)
    >>> _coerce_parameter([5], "jsonb")
    '[5]'
    >>> _coerce_parameter([5], "text[]")
    ['5']
    >>> _coerce_parameter("09:30:00.3772", "time")
    datetime.time(9, 30, 0, 377200)
    """
    if value is None or (type_name == "bool" and isinstance(value, bool)):
        return value
    if isinstance(value, list) and type_name.endswith("[]"):
        return [_coerce_parameter(item, type_name.removesuffix("[]")) for item in value]
    is_text = isinstance(value, str) and (
        isinstance(value, SqlStringLiteral) or "json" not in type_name
    )
    text = str(value) if is_text else json.encode(value).decode()
    try:
        return PARAMETER_PARSERS[type_name](text) if type_name in PARAMETER_PARSERS else text
    except (ValueError, ArithmeticError, KeyError):
        return value  # asyncpg rejects it with a suitable message.


@contextmanager
def translate_errors() -> Iterator[None]:
    """Convert asyncpg and connection errors to SqlStatementError."""
    try:
        yield
    except _client_error_types() as error:
        raise _convert_error(error) from error


def _convert_error(error: Exception) -> SqlStatementError:
    sqlstate = getattr(error, "sqlstate", None) or ""
    # These prefixes mean that the connection failed, or that the server ended it.
    is_reply = bool(sqlstate) and not sqlstate.startswith(("08", "57P"))
    return SqlStatementError(
        error, definite_error_code(error), is_reply=is_reply, server_code=sqlstate
    )


def _client_error_types() -> tuple[type[Exception], ...]:
    import asyncpg

    return asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError


def definite_error_code(error: Exception) -> str | None:
    """Return an error tag such as "busy" if a PostgreSQL error guarantees a rollback, else None."""
    sqlstate = getattr(error, "sqlstate", None) or ""
    return ROLLBACK_SQLSTATES.get(sqlstate) or ROLLBACK_SQLSTATES.get(sqlstate[:2])
