"""A model of etcd's store: keys, their leases, and the changes of every revision."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import defaultdict
from sys import intern

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.importers.etcd_report import (
    DELETE,
    PUT,
    EtcdKeyValue,
    LeaseRevokeRequest,
    RangeRequest,
    RangeResponse,
    RequestBody,
    TxnRequest,
    TxnResponse,
    ValueOrHash,
)

MIN_HASHED_BYTES = 20  # Reports store values of this size or more as a hash.
_EMPTY_RESULT = RangeResponse()
_DELETED_RESULT = RangeResponse(deleted=1)
_ABSENT_KV = EtcdKeyValue()


class KeyChange(Struct, frozen=True, gc=False):
    """The change that one revision made to a key. None means that the key is absent."""

    key: str
    new: EtcdKeyValue | None
    old: EtcdKeyValue | None
    old_lease: int

    @property
    def effect(self) -> KeyEffect:
        """The key and its new value, which is None after a deletion."""
        return self.key, self.new.value if self.new else None


KeyEffect = tuple[str, ValueOrHash | None]


class EtcdModel:
    """A key-value store that is empty at revision 1. `log[r]` has the changes of revision r."""

    def __init__(self) -> None:
        self.log: list[tuple[KeyChange, ...]] = [(), ()]
        self.kvs: dict[str, EtcdKeyValue] = {}
        self.lease_by_key: dict[str, int] = {}
        self._sorted_keys: list[str] = []
        self._keys_by_lease: dict[int, set[str]] = defaultdict(set)

    @property
    def revision(self) -> int:
        """The revision of the most recent change."""
        return len(self.log) - 1

    def read_range(self, request: RangeRequest) -> RangeResponse:
        """Return the response to a range request at the current revision."""
        if request.end:
            first = bisect_left(self._sorted_keys, request.start)
            is_unbounded = request.end == "\0"
            end = (
                len(self._sorted_keys)
                if is_unbounded
                else bisect_left(self._sorted_keys, request.end, first)
            )
            count = end - first  # The count ignores the limit.
            if request.limit > 0:
                end = min(end, first + request.limit)
            kvs = [self.kvs[key] for key in self._sorted_keys[first:end]]
        elif request.start in self.kvs:
            kvs = [self.kvs[request.start]]
            count = 1
        else:
            return _EMPTY_RESULT
        if request.keys_only:
            kvs = [replace(kv, value=ValueOrHash()) for kv in kvs]
        return RangeResponse(tuple(kvs), count) if count else _EMPTY_RESULT

    def has_false_condition(self, txn: TxnRequest) -> bool:
        """Return whether any condition of the transaction is false in the current state."""
        for condition in txn.conditions or ():
            kv = self.kvs.get(condition.key, _ABSENT_KV)
            if condition.expected_version > 0:
                if kv.version != condition.expected_version:
                    return True
            elif kv.mod_revision != condition.expected_revision:
                return True
        return False

    def apply(self, request: RequestBody) -> TxnResponse:
        """Apply a transaction or lease revocation. Any change creates a new revision."""
        changes: list[KeyChange] = []
        results: list[RangeResponse] = []
        failed = False
        if isinstance(request, LeaseRevokeRequest):
            changes = [
                self._set_key(key, None, 0) for key in sorted(self._keys_by_lease[request.lease])
            ]
        elif isinstance(request, TxnRequest):
            failed = self.has_false_condition(request)
            for step in request.branch(failed):
                result = _EMPTY_RESULT
                if step.type == PUT:
                    key = intern(step.put.key)
                    version = self.kvs.get(key, _ABSENT_KV).version + 1
                    new = EtcdKeyValue(key, hash_if_long(step.put.value), len(self.log), version)
                    changes.append(self._set_key(key, new, step.put.lease))
                elif step.type != DELETE:
                    result = self.read_range(step.range)
                elif step.delete.key in self.kvs:
                    changes.append(self._set_key(intern(step.delete.key), None, 0))
                    result = _DELETED_RESULT
                results.append(result)
        if changes:
            self.log.append(tuple(changes))
        return TxnResponse(failed, tuple(results))

    def rewind(self, revision: int) -> None:
        """Undo all changes after this revision."""
        while len(self.log) > revision + 1:
            for change in reversed(self.log.pop()):
                self._set_key(change.key, change.old, change.old_lease)

    def _set_key(self, key: str, new: EtcdKeyValue | None, lease: int) -> KeyChange:
        """Store `new` under `key` and attach it to `lease`, or delete the key if `new` is None.

        A lease of 0 means no lease. The returned change has the old state, so that it can be
        undone.
        """
        old = self.kvs.pop(key, None)
        old_lease = self.lease_by_key.pop(key, 0)
        if new is None:
            del self._sorted_keys[bisect_left(self._sorted_keys, key)]
        else:
            self.kvs[key] = new
            if old is None:
                insort(self._sorted_keys, key)
        if old_lease:
            self._keys_by_lease[old_lease].remove(key)
        if lease:
            self._keys_by_lease[lease].add(key)
            self.lease_by_key[key] = lease
        return KeyChange(key, new, old, old_lease)


def hash_if_long(value: ValueOrHash) -> ValueOrHash:
    """Return the FNV-1a hash of a long value, or a short value unchanged.

    The reports of etcd's robustness tests hash every long value that is read, but not every long
    value that is written. Hashing both makes them comparable.

    >>> hash_if_long(ValueOrHash("short")).hash
    0
    >>> hash_if_long(ValueOrHash("The quick brown fox jumps over the lazy dog"))
    ValueOrHash(value='', hash=76545936)
    """
    data = value.value.encode()
    if len(data) < MIN_HASHED_BYTES:
        return value
    digest = 0x811C9DC5
    for byte in data:
        digest = (digest ^ byte) * 0x01000193 & 0xFFFFFFFF
    return ValueOrHash(hash=digest)


def kv_matches(expected: EtcdKeyValue | None, actual: EtcdKeyValue | None) -> bool:
    """Return whether the key-value pair that a client saw matches the model's.

    The version is ignored if it is 0, because older reports do not record it.
    """
    if expected is None or actual is None:
        return expected is actual
    return (
        expected.mod_revision == actual.mod_revision
        and actual.version in (0, expected.version)
        and (expected.value == actual.value or expected.value == hash_if_long(actual.value))
    )
