"""The options that the SQL databases share."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Literal

from weaklink.harness.base.options import Duration, OneOrMany, OptionCode, OptionError
from weaklink.harness.clients.declarations import OutcomeDeclarations
from weaklink.harness.clients.request_rendering import ClientOperation
from weaklink.systems.databases.options import NOT_EMPTY, DatabaseOptions

SqlIsolation = Literal["read uncommitted", "read committed", "repeatable read", "serializable"]


class SqlOperationOptions(OutcomeDeclarations):
    """The plan's own statements for the operations of a workload.

    Attributes:
        sql: The statement of each operation, or the statements of its transaction.
    """

    sql: Annotated[dict[ClientOperation, str | Annotated[list[str], NOT_EMPTY]], NOT_EMPTY]

    def find_errors(self) -> Iterator[OptionError]:
        yield from self.check_conditions()


class SqlOptions(DatabaseOptions):
    """The options that all SQL databases have.

    Attributes:
        setup: SQL statements that run once, before any client connects.
        client: Your own statements, which replace the built-in operations.
        isolation: The isolation level of every transaction.
        statement_pause: The longest random pause after each statement of a built-in operation.
    """

    setup: OneOrMany[str] = ()
    client: SqlOperationOptions | None = None
    isolation: SqlIsolation = "repeatable read"
    statement_pause: Duration = 0

    def find_errors(self) -> Iterator[OptionError]:
        yield from super().find_errors()
        for name in ("spellings", "statement_pause"):
            if self.client and getattr(self, name):
                message = "applies only to the built-in statements, which `client` replaces"
                yield OptionError((name,), message, OptionCode.CONFLICT)
