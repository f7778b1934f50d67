"""The replicated state machine of the Raft key-value store.

An unwritten or deleted key has the value None, which counts as an empty list and as 0. A command
fails if the value has the wrong type, and transactions are atomic. Values are never modified in
place, so a snapshot can share them with the live state.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property, reduce
from hashlib import blake2b
from typing import Any

from msgspec import Raw, Struct, convert, msgpack
from msgspec.structs import asdict

from weaklink.harness.clients.padding import measure_value
from weaklink.systems.raft.message import RaftEntry

# The micro-operations of a transaction.
READ = "r"
WRITE = "w"
APPEND = "append"
DELETE = "d"

# Per client. This must be at least the number of requests that a client has outstanding.
MAX_CACHED_RESULTS = 32

_encode = msgpack.Encoder().encode


class Put(Struct, frozen=True, tag=True, gc=False):
    """A command that sets a key's value."""

    key: Any
    value: Any


class Swap(Struct, frozen=True, tag=True, gc=False):
    """A compare-and-set command, which sets the key to `new` if its value is `old`."""

    key: Any
    old: Any
    new: Any


class Extend(Struct, frozen=True, tag=True, gc=False):
    """A command that appends an element to a key's list."""

    key: Any
    element: Any


class Add(Struct, frozen=True, tag=True, gc=False):
    """A command that adds `amount` to a key's number, and returns the sum."""

    key: Any
    amount: int


class Txn(Struct, frozen=True, tag=True):
    """A command that executes several `[f, key, value]` micro-operations atomically.

    `f` is "r", "w", "append" or "d". The result is the same list, with the values of the reads
    filled in.
    """

    parts: list[tuple[str, Any, Any]]


class KvGet(Struct, frozen=True, tag=True, gc=False):
    """A query for a key's value."""

    key: Any


class KvResult(Struct, frozen=True, tag=True, gc=False):
    """The result of a command or a query. For a Swap or a failure, `value` is the old value."""

    value: Any
    succeeded: bool = True


KvCommand = Put | Swap | Extend | Add | Txn


class KvStateMachine:
    """A key-value map, with a table that deduplicates client requests."""

    def __init__(self, cached_results: int = MAX_CACHED_RESULTS) -> None:
        self._cached_results = cached_results
        self.values: dict[Any, Any] = {}
        self.dedup = DeduplicationTable()
        self.digest = 0
        self._item_hashes: dict[Any, int] = {}  # By key. Hashing a long list again is slow.

    def estimate_size(self, command: KvCommand) -> int:
        """Return the total length of the strings in a command, as an estimate of its size."""
        if isinstance(command, Txn):
            return sum(measure_value(value) for _, _, value in command.parts)
        return sum(map(measure_value, asdict(command).values()))

    def apply(self, entry: RaftEntry[KvCommand], position: int) -> AppliedRequest | None:
        """Apply a Raft log entry's command, unless the request was already applied.

        The result is the command's new result, or the cached result for a repeated request. The
        result is None for a request so old that its cached result has been evicted.

        `position` is the entry's term and index, packed into one integer. It is stored with the
        result.
        """
        request_id = (entry.client, entry.seq)
        applied = self.dedup.find(*request_id)
        if applied is None and not self.dedup.is_evicted(*request_id):
            assert entry.command is not None
            applied = AppliedRequest(position, self.execute(entry.command))
            self.dedup.add(*request_id, applied, self._cached_results)
        return applied

    def execute(self, command: KvCommand) -> KvResult:
        """Execute a command without deduplication, and return its result."""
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
                self._set(key, [*(current or ()), element], extends_list=True)
                return KvResult(element)
            case Add(_, amount) if _can_increment(current):
                self._set(key, (current or 0) + amount)
                return KvResult(self.values[key])
        return KvResult(current, False)

    def execute_txn(self, micro_ops: Sequence[tuple[str, Any, Any]]) -> KvResult:
        """Execute micro-operations in order, and apply their writes only if all succeed."""
        staged = {key: self.values.get(key) for _, key, _ in micro_ops}
        results = []
        for f, key, value in micro_ops:
            if f == APPEND and not _is_list(staged[key]):
                return KvResult(staged[key], False)
            if f != READ:
                if f == WRITE:
                    staged[key] = value
                elif f == DELETE:
                    staged[key] = None
                else:
                    elements = staged[key] or ()
                    staged[key] = [*elements, value]
            results.append([f, key, staged[key] if f == READ else value])
        replaced = {key for f, key, _ in micro_ops if f in (WRITE, DELETE)}
        for key in dict.fromkeys(key for f, key, _ in micro_ops if f != READ):
            self._set(key, staged[key], extends_list=key not in replaced)
        return KvResult(results)

    def query(self, query: KvGet) -> KvResult:
        """Return a key's value, which is None if the key was never written."""
        return KvResult(self.values.get(query.key))

    def dump_state(self) -> list[list[Any]]:
        """Return all `[key, value]` pairs, sorted by key."""
        keys = sorted(self.values, key=lambda key: (str(type(key)), key))  # Types may be mixed.
        return [[key, self.values[key]] for key in keys]

    def snapshot(self) -> Iterator[bytes]:
        """Capture the values and the deduplication table, as lazily encoded chunks."""
        values = list(self.values.items())
        dedup = self.dedup.snapshot()
        return (msgpack.encode(chunk) for chunk in (values, dedup))

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state with the chunks that `snapshot` produced."""
        values, dedup = chunks
        self.values = {}
        self.digest = 0
        for key, value in msgpack.decode(values):
            self._set(key, value)
        self.dedup = msgpack.decode(dedup, type=DeduplicationTable)
        for results in self.dedup.results.values():
            for seq, applied in results.items():
                results[seq] = AppliedRequest(applied.position, convert(applied.result, KvResult))

    def describe_entry(
        self, entry: RaftEntry[KvCommand], position: int, result: AppliedRequest | None
    ) -> dict[str, Any]:
        """Return the entry's client, sequence number and command, for the log dump.

        `position` and `result` are ignored.
        """
        command = entry.command
        assert command is not None
        return {
            "type": type(command).__name__,
            "client": entry.client,
            "seq": entry.seq,
            "command": {"type": type(command).__name__, **asdict(command)},
        }

    def _set(self, key: Any, value: Any, *, extends_list: bool = False) -> None:
        """Set a key's value, and update the digest of the whole state.

        A list's hash is a chain over its elements. If `extends_list`, the new list begins with the
        current one, so only the other elements are hashed.
        """
        current = self.values.get(key)
        if extends_list and current:
            item_hash = reduce(hash_item, value[len(current) :], self._item_hashes[key])
        elif isinstance(value, (list, tuple)):
            item_hash = reduce(hash_item, value, hash_item(key))
        else:
            item_hash = hash_item(key, value)
        if key in self.values:
            self.digest ^= self._item_hashes[key]
        self.values[key] = value
        self._item_hashes[key] = item_hash
        self.digest ^= item_hash


def _is_list(value: Any) -> bool:
    """Return whether `value` can be appended to: a list, a tuple, or None (unwritten)."""
    return value is None or isinstance(value, (list, tuple))


def _can_increment(value: Any) -> bool:
    """Return whether `value` can be incremented: an integer, or None (unwritten)."""
    return value is None or (isinstance(value, int) and not isinstance(value, bool))


class CachedEncoding(Struct, frozen=True, dict=True):
    """An immutable part of a state, which is encoded only once for all snapshots."""

    @cached_property
    def encoded(self) -> Raw:
        """The MessagePack encoding, which an encoder copies unchanged."""
        return Raw(_encode(self))


class AppliedRequest(CachedEncoding, frozen=True):
    """The log position and the result of an applied request."""

    position: int
    result: Any


class DeduplicationTable(Struct, dict=True):
    """The cached results that make each request execute at most once.

    The table is part of the replicated state, so it is identical on all nodes.

    Attributes:
        results: The recent results, by client and sequence number.
        evicted_seq: For each client, the highest sequence number whose result was evicted.
    """

    results: dict[str, dict[int, AppliedRequest]] = {}
    evicted_seq: dict[str, int] = {}

    @cached_property
    def _encoded_results(self) -> dict[str, Raw]:
        """The encoded results of each client that has not written since the last snapshot."""
        return {}

    def find(self, client: str, seq: int) -> AppliedRequest | None:
        """Return the cached result of a request, or None if there is none."""
        results = self.results.get(client)
        return None if results is None else results.get(seq)

    def is_evicted(self, client: str, seq: int) -> bool:
        """Return whether a request is too old to be cached, and so must not be applied."""
        return seq <= self.evicted_seq.get(client, -1)

    def add(
        self, client: str, seq: int, applied: AppliedRequest, capacity: int = MAX_CACHED_RESULTS
    ) -> None:
        """Cache the result of request number `seq` of `client`.

        If the client then has more than `capacity` cached results, evict its oldest.
        """
        self._encoded_results.pop(client, None)
        results = self.results.setdefault(client, {})
        results[seq] = applied
        if len(results) > capacity:
            oldest = min(results)
            del results[oldest]
            self.evicted_seq[client] = max(oldest, self.evicted_seq.get(client, -1))

    def snapshot(self) -> dict[str, Any]:
        """Return data that has the same encoding as this table, and ignores later additions."""
        cache = self._encoded_results
        for client in self.results.keys() - cache.keys():
            results = {seq: applied.encoded for seq, applied in self.results[client].items()}
            cache[client] = Raw(_encode(results))
        encoded = {client: cache[client] for client in self.results}
        return {"results": encoded, "evicted_seq": dict(self.evicted_seq)}


def hash_item(*parts: Any) -> int:
    """Return a 64-bit hash of one item of a state.

    A state's digest is the XOR of its items' hashes, so it can be updated in constant time.

    >>> hash_item("a", 1) ^ hash_item("b", 2) ^ hash_item("b", 2) == hash_item("a", 1)
    True
    """
    return int.from_bytes(blake2b(_encode(parts), digest_size=8).digest())
