"""Clients in SQL: an operation is one statement, or several in one transaction.

What an error means is as for the databases that have adapters (systems/external/sql.py): before
COMMIT nothing was done, and after it the database's own table says what is certain.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing
from decimal import Decimal
from typing import Any

from msgspec import UNSET, Struct, field

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.base.options import ExtraKeys, OneOrMany, OptionError, OptionPath, Options
from weaklink.harness.contracts.external_system import ClientLibrary, ExternalClient, NodeAddress
from weaklink.harness.history.op import Op
from weaklink.systems.external import galera, postgres, sql
from weaklink.systems.external.clients.outcome import REFUSALS, Refused, granted
from weaklink.systems.external.clients.template import (
    READS,
    TAKES,
    WORD,
    check_placeholders,
    filled,
    with_paths,
    words_at,
    words_of,
    written,
)

# Statements that are to change something. An insert may find a row and leave it, for the next one.
CHANGES = frozenset(("update", "delete", "merge", "replace"))
PLACES = re.compile(r"'((?:[^']|'')*)'|\"[^\"]*\"|" + WORD.pattern)  # where a word may stand

Driver = tuple[
    ClientLibrary | None, Callable[[str, NodeAddress], Awaitable[sql.Session]]
]  # connects to a URL
POSTGRES: Driver = postgres.Postgres.client_settings.library, postgres.Session.connect
MYSQL: Driver = galera.Galera.client_settings.library, galera.Session.connect
DRIVERS = {"postgresql": POSTGRES, "postgres": POSTGRES, "mysql": MYSQL, "mariadb": MYSQL}


class Statement(Struct, frozen=True):
    """A statement with %s where a value belongs, and the templates of those values."""

    text: str
    values: tuple[str, ...]

    @classmethod
    def of(cls, text: str) -> Statement:
        """A statement as a plan has it. A word becomes a value that the driver hands over, and so
        does a whole text in quotes that has some. Raises ValueError.

        >>> Statement.of("select v from t where k = 'k{key}' and n % 2 = {value}")
        Statement(text='select v from t where k = %s and n %% 2 = %s', values=('k{key}', '{value}'))
        """
        values: list[str] = []

        def place(match: re.Match[str]) -> str:
            if not WORD.search(match[0]):
                return match[0].replace("%", "%%")
            if match[0].startswith('"'):
                raise ValueError(f"{match[0]}: a name cannot be filled in, only a value")
            values.append(match[0] if match[1] is None else match[1].replace("''", "'"))
            return "%s"

        pieces, end = [], 0
        for match in PLACES.finditer(text):
            pieces += [text[end : match.start()].replace("%", "%%"), place(match)]
            end = match.end()
        pieces.append(text[end:].replace("%", "%%"))
        return cls(restore_braces("".join(pieces)), tuple(values))

    def filled(self, words: Mapping[str, Any]) -> list[Any]:
        """The values with these words. Raises ValueError for a word that is not known."""
        return [
            filled(value, words) if WORD.fullmatch(value) else sql.Literal(written(value, words))
            for value in self.values
        ]


class SqlClientOptions(Options):
    """SQL clients. Every other key is an operation, with its statement or its transaction.

    Attributes:
        url: The URL of a node: `postgresql://USER:PASSWORD@{address}:{client}/DATABASE`, or
            `mysql://...`.
        setup: Statements that run once, before the clients start.
        node: Send all clients to this node, such as a primary.
    """

    url: str
    setup: OneOrMany[str] = ()
    node: str = ""
    statements: ExtraKeys[str | list[str]] = field(default_factory=dict)

    def find_errors(self) -> Iterator[OptionError]:
        if self.url.partition("://")[0] not in DRIVERS:
            expected = "postgresql://USER:PASSWORD@{address}:{client}/DATABASE or mysql://..."
            yield OptionError(("url",), f"expected {expected}, got {self.url!r}")


def check_statements(
    path: OptionPath, statements: str | list[str], known: Collection[str]
) -> Iterator[OptionError]:
    """Yield the errors in the placeholders of SQL statements."""
    for at, text in with_paths(path, statements):
        try:
            values = Statement.of(text).values
        except ValueError as error:
            yield OptionError(at, str(error))
        else:
            yield from check_placeholders(at, " ".join(values), known)


class BySql:
    """Creates SQL clients. `find` returns the address of the node that `options.node` names."""

    def __init__(
        self,
        options: SqlClientOptions,
        find: Callable[[str], NodeAddress | None] = lambda name: None,
    ) -> None:
        self._url, self._setup = options.url, options.setup
        self.node, self._find = options.node, find
        self.library, self._connect = DRIVERS[self._url.partition("://")[0]]
        self.supports = frozenset(options.statements)
        self.reads = self.supports & READS
        self._calls = {
            f: [Statement.of(text) for text in (texts if isinstance(texts, list) else [texts])]
            for f, texts in options.statements.items()
        }

    async def log_in(self, place: NodeAddress) -> None:
        """Connect and leave again: a port that is open may belong to a server that still starts.
        Raises InfrastructureError."""
        try:
            (await self._session(place)).close()
        except sql.Failed as failed:
            raise InfrastructureError(
                f"no login: {failed}", code=ErrorCode.CLIENT_LOGIN_FAILED, output=str(failed)
            ) from failed

    async def prepare(self, place: NodeAddress) -> None:
        """Run what is left of `setup`. Raises InfrastructureError."""
        while self._setup:
            try:
                with closing(await self._session(place)) as session:
                    await session.run(self._setup[0].replace("%", "%%"))
            except sql.Failed as failed:
                raise InfrastructureError(
                    f"{failed}: {self._setup[0]}",
                    code=ErrorCode.SETUP_REQUEST_FAILED,
                    output=str(failed),
                ) from failed
            self._setup = self._setup[1:]

    async def open(self, place: NodeAddress) -> ExternalClient:
        """A client that connects when it first asks."""
        place = self._find(self.node) or place
        return sql.SqlClient(place.name, self, lambda: self._session(place))

    async def rows(self, place: NodeAddress, words: Mapping[str, Any]) -> list[list[Any]]:
        """What the only statement returns with these words, over a new connection. Raises
        Failed."""
        ((statement,),) = self._calls.values()
        with closing(await self._session(place)) as session:
            found = await session.run(statement.text, *statement.filled(words))
            return [[_plain(cell) for cell in row] for row in found or ()]

    async def _session(self, place: NodeAddress) -> sql.Session:
        return await self._connect(self.url(place), place)

    def url(self, place: NodeAddress) -> str:
        """Where a node is reached. Raises ValueError."""
        return written(self._url, words_at(place))

    # --- sql.Speech

    def only_reads(self, op: Op) -> bool:
        """Whether an operation changes nothing."""
        return op.f in READS

    def is_one(self, op: Op) -> bool:
        """Whether it is one statement that reads."""
        return op.f in READS and len(self._calls[op.f]) == 1

    async def answer(self, session: sql.Session, op: Op) -> Any:
        """Run the statements; the answer is what the last one returned. Raises Differs where one
        found nothing to change."""
        words, rows = words_of(op), None
        for statement in self._calls[op.f]:
            found = await session.run(statement.text, *statement.filled(words))
            rows = found if session.changed is None else rows
            verb = statement.text.split(maxsplit=1)[0].lower()
            if session.changed == 0 and (verb in CHANGES or len(self._calls[op.f]) == 1):
                raise sql.Differs(REFUSALS.get(op.f) or ["refused", "there was no row to change"])
        try:
            return _answer(op, rows)
        except Refused as refused:
            raise sql.Differs(refused.args[0]) from refused


def _answer(op: Op, rows: Sequence[Sequence[Any]] | None) -> Any:
    """What an operation is answered, whose last statement returned these rows; None: it was none
    that returns any. Raises Refused.

    >>> from weaklink.harness.history.op import invoke
    >>> _answer(invoke("read", key=1), [(5,)]), _answer(invoke("read", key=1), [])
    (5, None)
    >>> _answer(invoke("read"), [("a", 5), ("b", 7)]), _answer(invoke("elements", key=1), [(5,)])
    ({'a': 5, 'b': 7}, [5])
    """
    if rows is None:
        return None if op.f in READS | TAKES else op.value
    if op.f in ("elements", "drain"):
        return [_plain(row[0]) for row in rows]
    if op.f == "read" and op.key is UNSET:
        return {str(_plain(row[0])): _plain(row[-1]) for row in rows}
    value = _plain(rows[0][0]) if rows else None
    granted(op, value)
    return value if op.f in READS | TAKES else op.value


def _plain(cell: Any) -> Any:
    """A value of a row in terms of JSON.

    >>> _plain(Decimal("5")), _plain(b"a")
    (5, 'a')
    """
    if isinstance(cell, Decimal):
        return int(cell) if cell == cell.to_integral_value() else float(cell)
    if isinstance(cell, bytes):
        return cell.decode(errors="replace")
    return cell if cell is None or isinstance(cell, (bool, int, float, str)) else str(cell)
