"""What an operation is in SQL, for the databases that speak it.

Each operation is one transaction, at the level of isolation that the database is set to, and a read
alone is one statement:
- read, write, cas (old, new), and txn with parts ["r", key, None], ["w", key, x] and ["append",
  key, x]: table `kv`, a row for each key. A list is kept as ",1,2", so that an append reads
  nothing. A cas locks its row: `precondition-failed` with what was there.
- add, elements: table `element`, a row for each element.

COMMIT is sent by itself. Whatever goes wrong before it, nothing was done. If it fails, nothing was
done only where the database documents the error as a rollback; otherwise nobody knows. The errors
are in docs/reference/databases.md.
"""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing
from typing import Any, Protocol

from msgspec import Struct, json
from msgspec.structs import replace

from weaklink.harness.contracts.external_system import (
    ExternalSystem,
    NodeAddress,
    error_text,
    in_order,
    secret,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info, ok
from weaklink.systems.external.database_options import SqlOptions

READS = frozenset({"read", "elements", "r"})  # operations and parts of them that change nothing
CONNECTING = 1  # seconds


class Words(Struct, frozen=True):
    """What databases say differently: the type of long texts, and how an insert ends that finds a
    row of its key: with its value `instead` of the one that is there, or `behind` it."""

    text: str
    instead: str
    behind: str

    def tables(self) -> tuple[str, ...]:
        """The statements that make the tables."""
        return (
            f"create table if not exists kv (k varchar(99) primary key, v {self.text} not null)",
            "create table if not exists element (k varchar(99), e varchar(99), primary key (k, e))",
        )

    def only_reads(self, op: Op) -> bool:
        """Whether no part of an operation changes anything."""
        return all(f in READS for f, *_ in _parts(op))

    def is_one(self, op: Op) -> bool:
        """Whether it is a read alone."""
        return len(_parts(op)) == 1 and self.only_reads(op)

    async def answer(self, session: Session, op: Op) -> Any:
        """Do all parts; a transaction's with their answers. Raises Differs."""
        answers = [await self._part(session, *part) for part in _parts(op)]
        return answers if op.f == "txn" else answers[0][2]

    async def _part(self, session: Session, f: str, key: Any, value: Any) -> list[Any]:
        """Do one part; the part with its answer. Raises Differs."""
        name, put = str(key), "insert into kv values (%s, %s)"
        if f in ("read", "r"):
            return [f, key, _value(await session.run("select v from kv where k = %s", name))]
        if f == "elements":
            rows = await session.run("select e from element where k = %s", name)
            return [f, key, in_order(json.decode(element) for (element,) in rows)]
        if f == "cas":
            rows = await session.run("select v from kv where k = %s for update", name)
            old, new = value
            if (now := _value(rows)) != old:
                raise Differs("precondition-failed", observed=now)
            # Where there is no row nothing is locked, and another may have made one meanwhile.
            await session.run(f"{put} {self.instead}" if rows else put, name, _json(new))
        elif f == "add":
            await session.run("insert into element values (%s, %s)", name, _json(value))
        elif f == "append":
            await session.run(f"{put} {self.behind}", name, f",{_json(value)}")
        else:
            await session.run(f"{put} {self.instead}", name, _json(value))
        return [f, key, value]


def _parts(op: Op) -> Sequence[Any]:
    return op.value if op.f == "txn" else [[op.f, op.key, op.value]]


class Failed(Exception):
    """A statement failed. `code` is set where the transaction is certainly undone, even if the
    statement was its COMMIT."""

    def __init__(self, error: Exception, code: str | None) -> None:
        super().__init__(error_text(error))
        self.code = code


class Literal(str):
    """A text of a statement, with words in it: what is in it may be JSON."""

    __slots__ = ()


class Session(Protocol):
    """One connection of a database's library, to `node`. `changed` is how many rows the last
    statement changed; None if it was one that returns rows."""

    node: NodeId
    changed: int | None

    async def run(self, statement: str, *values: Any) -> Sequence[Any]:
        """The rows that a statement returns. %s stands for a value, %% for %. Raises Failed."""
        ...

    def close(self) -> None:
        """Close the connection at once, whatever it is doing."""
        ...


class SqlDatabase(ExternalSystem):
    """Base class of the SQL databases. The users' password is generated for each run.

    Attributes:
        words: The SQL dialect.
        tables: The statements that create the tables of the built-in operations. Empty if the plan
            defines its own operations.
    """

    supports = frozenset({"read", "write", "cas", "add", "elements", "txn"})
    words: Words

    def __init__(self, nodes: int | Sequence[NodeId], options: SqlOptions) -> None:
        super().__init__(nodes)
        self.client_settings = replace(self.client_settings, timeout=options.timeout)
        self._settings = written(options.settings)
        self._password = secret()
        self.tables = self.words.tables()
        self._setup = list(options.setup)

    async def prepare(self, session: Session) -> None:
        """Run what is left of the setup. Raises Failed."""
        for statement in self.tables:
            await session.run(statement)
        while self._setup:
            await session.run(self._setup[0].replace("%", "%%"))
            del self._setup[0]

    async def has_tables(self, session: Session) -> bool:
        """Whether this node has them, too. Raises Failed where it does not."""
        await session.run("select 1 from element limit 1" if self.tables else "select 1")
        return True

    @abstractmethod
    async def connect(self, place: NodeAddress) -> Session:
        """A connection to this node. Raises Failed."""

    async def dump(self, node: NodeAddress) -> Any:
        """Return the contents of the built-in tables on this node."""
        with closing(await self.connect(node)) as session:
            values: dict[str, Any] = {
                f"k{key}": text for key, text in await session.run("select k, v from kv")
            }
            for key, element in await session.run("select k, e from element order by k, e"):
                values.setdefault(f"s{key}", []).append(element)
            return values


class Differs(Exception):
    """Nothing is to be done, and why: the error of the operation, and what else it is told."""

    def __init__(self, error: Any, **told: Any) -> None:
        super().__init__(error)
        self.error, self.told = error, told


class Speech(Protocol):
    """What operations are in SQL."""

    def only_reads(self, op: Op) -> bool:
        """Whether an operation changes nothing."""
        ...

    def is_one(self, op: Op) -> bool:
        """Whether it is one statement that reads, and so needs no transaction."""
        ...

    async def answer(self, session: Session, op: Op) -> Any:
        """Run the statements; the operation's answer. Raises Failed and Differs."""
        ...


class SqlClient:
    """A client with one connection, which `connect` makes, mostly to `node`; that may raise
    Failed."""

    def __init__(
        self, node: NodeId, speech: Speech, connect: Callable[[], Awaitable[Session]]
    ) -> None:
        self._node, self._speech, self._connect = node, speech, connect
        self._session: Session | None = None
        self._is_committing = False
        self._turn = asyncio.Lock()  # one whose time is over may not have let go yet

    async def invoke(self, op: Op) -> Op:
        """One operation; its outcome by the table of docs/reference/databases.md."""
        async with self._turn:
            return replace(await self._invoke(op), node=self._node)

    async def _invoke(self, op: Op) -> Op:
        self._is_committing = False
        try:
            if self._session is None:
                self._session = await self._connect()
                self._node = self._session.node
            answer = await self._transact(self._session, op)
        except Differs as differs:
            return fail(op, differs.error, **differs.told)
        except Failed as failed:
            await self.close()
            if self._is_committing and not failed.code and not self._speech.only_reads(op):
                return info(op, ["connection-lost", str(failed)])
            return fail(op, [failed.code or "unavailable", str(failed)])
        except BaseException:
            await self.close()  # its answer would be taken for that of the next statement
            raise
        return ok(op, answer)

    async def _transact(self, session: Session, op: Op) -> Any:
        """Do all of it at once; the answer. Raises Differs."""
        if self._speech.is_one(op):
            return await self._speech.answer(session, op)
        await session.run("begin")
        try:
            answer = await self._speech.answer(session, op)
        except Differs:
            await session.run("rollback")
            raise
        self._is_committing = True
        await session.run("commit")
        return answer

    async def close(self) -> None:
        """Close the connection; the next operation makes another."""
        session, self._session = self._session, None
        if session is not None:
            session.close()


def written(settings: Mapping[str, Any]) -> dict[str, str]:
    """A database's own settings as its files have them; YAML takes on and off for truth values.

    >>> written({"synchronous_commit": False, "port": 1})
    {'synchronous_commit': 'off', 'port': '1'}
    """
    switch = {True: "on", False: "off"}
    return {
        name: switch[value] if isinstance(value, bool) else str(value)
        for name, value in settings.items()
    }


def _json(value: Any) -> str:
    return json.encode(value).decode()


def _value(rows: Sequence[Sequence[str]]) -> Any:
    """A key's value; None where it has no row.

    >>> _value([["5"]]), _value([[",5,6"]]), _value([])
    (5, [5, 6], None)
    """
    if not rows:
        return None
    text = rows[0][0]
    return json.decode(f"[{text[1:]}]" if text.startswith(",") else text)
