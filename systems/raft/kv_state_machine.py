"""The store's state machine: keys and values, changed one command at a time.

A key that was never written is None, which counts as an empty list and as 0. A command on a value
of the wrong kind is refused, and a transaction is done whole or not at all. Values are never
changed in place, so that a snapshot may share them with the state it was taken from.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2b
from typing import Any

from msgspec import Struct, convert, msgpack
from msgspec.structs import asdict

from weaklink.systems.raft.message import RaftEntry

READ, WRITE, APPEND = "r", "w", "append"  # the parts of a transaction
# results kept for each client; one client has fewer requests open at a time
MAX_CACHED_RESULTS = 32

_encode = msgpack.Encoder().encode


class Put(Struct, frozen=True, tag=True, gc=False):
    """Command: set the key's value."""

    key: Any
    value: Any


class Swap(Struct, frozen=True, tag=True, gc=False):
    """Command: if the key's value is `old`, it is now `new`."""

    key: Any
    old: Any
    new: Any


class Extend(Struct, frozen=True, tag=True, gc=False):
    """Command: the key's list has one more element at its end."""

    key: Any
    element: Any


class Add(Struct, frozen=True, tag=True, gc=False):
    """Command: the key's number is so much more; the result is the new one."""

    key: Any
    amount: int


class Txn(Struct, frozen=True, tag=True):
    """Command: several reads ("r"), writes ("w") and appends, each [f, key, value], at once; the
    result has the values read in place of the nulls."""

    parts: list[tuple[str, Any, Any]]


class KvGet(Struct, frozen=True, tag=True, gc=False):
    """Query: read the key's value."""

    key: Any


class KvResult(Struct, frozen=True, tag=True, gc=False):
    """Result: the key's value, for a Swap before it; and whether the command was done."""

    value: Any
    succeeded: bool = True


KvCommand = Put | Swap | Extend | Add | Txn


class KvStateMachine:
    """The state machine: key to value, and what was done for which client."""

    def __init__(self) -> None:
        self.values: dict[Any, Any] = {}
        self.dedup = DeduplicationTable()
        self.digest = 0

    def estimate_size(self, command: KvCommand) -> int:
        """The bytes of the texts in a command."""
        if isinstance(command, Txn):
            return sum(_string_size(value) for _, _, value in command.parts)
        return sum(map(_string_size, asdict(command).values()))

    def apply(self, entry: RaftEntry[KvCommand], position: int) -> AppliedRequest | None:
        """Carry out a command, once; None for a request that is too old to be answered."""
        request_id = (entry.client, entry.seq)
        applied = self.dedup.find(*request_id)
        if applied is None and not self.dedup.is_evicted(*request_id):
            assert entry.command is not None
            applied = AppliedRequest(position, self.execute(entry.command))
            self.dedup.add(*request_id, applied)
        return applied

    def execute(self, command: KvCommand) -> KvResult:
        """Carry out a command; returns its result."""
        if isinstance(command, Txn):
            return self.execute_txn(command.parts)
        key = command.key
        current = self.values.get(key)
        match command:
            case Put(_, value):
                self._set(key, value)
                return KvResult(None)
            case Swap(_, old, new) if current == old:
                self._set(key, new)
                return KvResult(current)
            case Extend(_, element) if _is_list(current):
                self._set(key, [*(current or ()), element])
                return KvResult(element)
            case Add(_, amount) if _is_number(current):
                self._set(key, (current or 0) + amount)
                return KvResult(self.values[key])
        return KvResult(current, False)

    def execute_txn(self, micro_ops: Sequence[tuple[str, Any, Any]]) -> KvResult:
        """Carry out the parts in order, on a copy of what they touch until all are done."""
        staged = {key: self.values.get(key) for _, key, _ in micro_ops}
        results = []
        for f, key, value in micro_ops:
            if f == APPEND and not _is_list(staged[key]):
                return KvResult(staged[key], False)
            if f != READ:
                staged[key] = value if f == WRITE else [*(staged[key] or ()), value]
            results.append([f, key, staged[key] if f == READ else value])
        for key in dict.fromkeys(key for f, key, _ in micro_ops if f != READ):
            self._set(key, staged[key])
        return KvResult(results)

    def query(self, query: KvGet) -> KvResult:
        """The value of a key; None for one that was never written."""
        return KvResult(self.values.get(query.key))

    def dump_state(self) -> list[list[Any]]:
        """[key, value] pairs in an order that follows from the keys."""
        return [[k, self.values[k]] for k in sorted(self.values, key=lambda k: (str(type(k)), k))]

    def snapshot(self) -> Iterator[bytes]:
        """The values, and the window."""
        values, dedup = list(self.values.items()), self.dedup.copy()
        return (msgpack.encode(chunk) for chunk in (values, dedup))

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by the one that was saved."""
        values, dedup = chunks
        self.values, self.digest = {}, 0
        for key, value in msgpack.decode(values):
            self._set(key, value)
        self.dedup = msgpack.decode(dedup, type=DeduplicationTable)
        for results in self.dedup.results.values():
            for seq, applied in results.items():
                results[seq] = AppliedRequest(applied.position, convert(applied.result, KvResult))

    def describe_entry(
        self, entry: RaftEntry[KvCommand], position: int, result: AppliedRequest | None
    ) -> dict[str, Any]:
        """The entry as a line of the log's dump: the client's request and its result."""
        command = entry.command
        assert command is not None
        return {
            "type": type(command).__name__,
            "client": entry.client,
            "seq": entry.seq,
            "command": {"type": type(command).__name__, **asdict(command)},
        }

    def _set(self, key: Any, value: Any) -> None:
        if key in self.values:
            self.digest ^= hash_item(key, self.values[key])
        self.values[key] = value
        self.digest ^= hash_item(key, value)


def _string_size(value: Any) -> int:
    return len(value) if isinstance(value, str) else 0


def _is_list(value: Any) -> bool:
    return value is None or isinstance(value, (list, tuple))


def _is_number(value: Any) -> bool:
    return value is None or (isinstance(value, int) and not isinstance(value, bool))


class AppliedRequest(Struct, frozen=True, gc=False):
    """A request that was applied: at which position, with which result."""

    position: int
    result: Any


class DeduplicationTable(Struct):
    """What makes every request count once: part of the replicated state, so every node holds the
    same one after the same entries.

    `results` are the results by client and request, `evicted_seq` each client's highest request whose
    result is forgotten.
    """

    results: dict[str, dict[int, AppliedRequest]] = {}
    evicted_seq: dict[str, int] = {}

    def find(self, client: str, seq: int) -> AppliedRequest | None:
        """The result of this request, if it was applied and is remembered."""
        results = self.results.get(client)
        return None if results is None else results.get(seq)

    def is_evicted(self, client: str, seq: int) -> bool:
        """Whether this request is so old that its result would be forgotten: its client has
        long gone on, and it must not be applied (again)."""
        return seq <= self.evicted_seq.get(client, -1)

    def add(self, client: str, seq: int, applied: AppliedRequest) -> None:
        """Remember a result, and forget the client's oldest where there are too many."""
        results = self.results.setdefault(client, {})
        results[seq] = applied
        if len(results) > MAX_CACHED_RESULTS:
            oldest = min(results)
            del results[oldest]
            self.evicted_seq[client] = max(oldest, self.evicted_seq.get(client, -1))

    def copy(self) -> DeduplicationTable:
        """A copy that later additions do not change."""
        return DeduplicationTable(
            {client: dict(results) for client, results in self.results.items()},
            dict(self.evicted_seq),
        )


def hash_item(*parts: Any) -> int:
    """A 64-bit number of one item of a state. The digest of a state is the exclusive or over its
    items, so that to change one item is to take its old mark out and put the new one in: the cost
    does not grow with the state.

    >>> hash_item("a", 1) ^ hash_item("b", 2) ^ hash_item("b", 2) == hash_item("a", 1)
    True
    """
    return int.from_bytes(blake2b(_encode(parts), digest_size=8).digest())
