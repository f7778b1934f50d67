"""SQL sessions with MariaDB, MySQL and compatible servers, through asyncmy."""

from __future__ import annotations

import inspect
import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from msgspec import json

from weaklink.harness.interfaces.external_settings import ClientLibrary
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.sql.session import (
    CONNECT_TIMEOUT_S,
    INVALID_STATEMENT,
    SqlColumn,
    SqlStatementError,
    find_verb,
)

# MySQL's default login method encrypts the password.
ASYNCMY = ClientLibrary("asyncmy", "asyncmy", (ClientLibrary("cryptography", "cryptography"),))
# Errors that mean a rollback or no transaction, and their tags. By "InnoDB Error Handling" in
# MySQL's manual, a deadlock undoes the transaction, and other errors undo the statement.
ROLLBACK_ERRORS = {
    1020: "busy",  # A row changed after the transaction's snapshot.
    1047: "unavailable",  # The node is not in the primary component.
    1213: "busy",  # A deadlock, or a certification failure.
    3101: "busy",  # A certification failure in Group Replication.
    9007: "busy",  # A write conflict in TiDB.
    1290: "not-leader",  # The server is read-only.
    # NOT NULL, unique, foreign key and check constraints, and SIGNAL in a trigger.
    **dict.fromkeys((1048, 1062, 1451, 1452, 1644, 3819, 4025), "constraint-violated"),
    # Syntax errors, unknown or duplicate names, missing privileges, and bad definitions or data.
    **dict.fromkeys(
        (1005, 1007, 1008, 1044, 1049, 1050, 1051, 1052, 1054, 1060, 1061, 1064, 1067, 1068, 1071,
         1072, 1075, 1091, 1136, 1142, 1146, 1170, 1193, 1227, 1231, 1235, 1264, 1286, 1292, 1304,
         1305, 1364, 1366, 1406, 4161),
        INVALID_STATEMENT,
    ),
}  # fmt: skip
JSON_TYPE_CODE = 245  # MYSQL_TYPE_JSON in the client protocol.

# Otherwise Python prints each of the server's warnings, such as "Table already exists".
logging.getLogger("asyncmy").addHandler(logging.NullHandler())


class MySqlSession:
    """A connection to MariaDB, MySQL or a compatible server."""

    def __init__(self, node: NodeAddress, connection: Any) -> None:
        self.node = node.name
        self._connection = connection
        # Unlike in PostgreSQL, a procedure can commit the transaction that calls it.
        self._has_called = False
        self.rows_affected: int | None = None
        self.columns: Sequence[SqlColumn] = ()

    @classmethod
    async def connect(cls, url: str, node: NodeAddress) -> MySqlSession:
        """Connect to `url`, whose query parameters are asyncmy options such as `init_command`.

        Raises:
            SqlStatementError: If the connection fails.
        """
        import asyncmy
        from asyncmy.constants.CLIENT import FOUND_ROWS

        parts = urlsplit(url)
        options: dict[str, Any] = dict(parse_qsl(parts.query))
        # MySQL's default login needs the server's key. Older versions of asyncmy always fetch it.
        if "allow_public_key_retrieval" in inspect.signature(asyncmy.connect).parameters:
            options.setdefault("allow_public_key_retrieval", True)
        with translate_errors():
            try:
                connection = await asyncmy.connect(
                    host=parts.hostname,
                    port=parts.port or 3306,
                    user=unquote(parts.username or "root"),
                    password=unquote(parts.password or ""),
                    database=unquote(parts.path.strip("/")) or None,
                    autocommit=True,
                    connect_timeout=CONNECT_TIMEOUT_S,
                    client_flag=FOUND_ROWS,  # Count matched rows, even if they are unchanged.
                    **options,
                )
            except RuntimeError as error:  # Raised if the connection is lost right after it opens.
                raise OSError(str(error)) from error
        return cls(node, connection)

    async def execute(self, statement: str, *values: Any) -> Sequence[Any]:
        """Execute a SQL statement with `values` for its `%s` parameters, and return its rows.

        Raises:
            SqlStatementError: If the statement fails.
        """
        scalar_types = (str, int, float, type(None))
        parameters = [
            value if isinstance(value, scalar_types) else json.encode(value).decode()
            for value in values
        ]
        verb = find_verb(statement)
        if verb in ("begin", "call"):
            self._has_called = verb == "call"
        with translate_errors(may_have_committed=self._has_called):
            async with self._connection.cursor() as cursor:
                await cursor.execute(statement, parameters)
                rows: Sequence[Any] = await cursor.fetchall() if cursor.description else ()
                self.rows_affected = None if cursor.description else cursor.rowcount
                self.columns = [
                    SqlColumn(name, "json" if type_code == JSON_TYPE_CODE else "")
                    for name, type_code, *_ in cursor.description or ()
                ]
                return rows

    def close(self) -> None:
        """Close the connection immediately."""
        self._connection.close()


@contextmanager
def translate_errors(*, may_have_committed: bool = False) -> Iterator[None]:
    """Convert asyncmy and connection errors to SqlStatementError."""
    from asyncmy.errors import MySQLError

    try:
        yield
    except (MySQLError, OSError, EOFError) as error:
        number = error.args[0] if error.args else None
        # The numbers below 1000 are the operating system's, and the 2000s are the client's.
        is_reply = isinstance(number, int) and (1000 <= number < 2000 or number >= 3000)
        converted = SqlStatementError(
            error, definite_error_code(error), is_reply=is_reply, server_code=str(number)
        )
        converted.may_have_committed = may_have_committed
        raise converted from error


def definite_error_code(error: Exception) -> str | None:
    """Return an error tag such as "busy" if a MySQL error guarantees a rollback, or else None."""
    return ROLLBACK_ERRORS.get(error.args[0]) if error.args else None
