"""A model of etcd's store: keys, their leases, and the changes of every revision."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import defaultdict
from sys import intern

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.history.formats.etcd import (
    DELETE,
    PUT,
    Done,
    Found,
    KeyValue,
    Range,
    Request,
    Revoke,
    Txn,
    Value,
)

LONG = 20  # bytes of a value, from which a report has its hash
_NOTHING, _DELETED, _ABSENT = Found(), Found(deleted=1), KeyValue()


class Change(Struct, frozen=True, gc=False):
    """What a revision did to a key; None is no key."""

    key: str
    new: KeyValue | None
    old: KeyValue | None
    old_lease: int

    @property
    def effect(self) -> Effect:
        """The key, and the value that it got."""
        return self.key, self.new.value if self.new else None


Effect = tuple[str, Value | None]


class Store:
    """Empty at revision 1. `log[r]` has the changes of revision r."""

    def __init__(self) -> None:
        self.log: list[tuple[Change, ...]] = [(), ()]
        self.now: dict[str, KeyValue] = {}
        self.lease_of: dict[str, int] = {}
        self._keys: list[str] = []  # sorted
        self._leased: dict[int, set[str]] = defaultdict(set)

    @property
    def revision(self) -> int:
        """That of the last change."""
        return len(self.log) - 1

    def read(self, asked: Range) -> Found:
        """The answer to a range, at the store's own revision."""
        if asked.end:
            first, to_the_end = bisect_left(self._keys, asked.start), asked.end == "\0"
            end = len(self._keys) if to_the_end else bisect_left(self._keys, asked.end, first)
            keys = self._keys[first : min(end, first + asked.limit) if asked.limit > 0 else end]
            kvs, count = [self.now[key] for key in keys], end - first
        else:
            kvs, count = ([self.now[asked.start]], 1) if asked.start in self.now else ([], 0)
        if asked.keys_only:
            kvs = [replace(kv, value=Value()) for kv in kvs]
        return Found(tuple(kvs), count) if count else _NOTHING

    def fails(self, txn: Txn) -> bool:
        """Whether one of its conditions is false."""
        for condition in txn.conditions or ():
            kv = self.now.get(condition.key, _ABSENT)
            if condition.expected_version > 0:
                if kv.version != condition.expected_version:
                    return True
            elif kv.mod_revision != condition.expected_revision:
                return True
        return False

    def apply(self, request: Request) -> Done:
        """Do a transaction or a revocation, which makes a revision if it changes anything."""
        changes: list[Change] = []
        results: list[Found] = []
        failed = False
        if isinstance(request, Revoke):
            changes = [self._set(key, None, 0) for key in sorted(self._leased[request.lease])]
        elif isinstance(request, Txn):
            failed = self.fails(request)
            for step in request.branch(failed):
                result = _NOTHING
                if step.type == PUT:
                    key = intern(step.put.key)
                    version = self.now.get(key, _ABSENT).version + 1
                    new = KeyValue(key, hashed(step.put.value), len(self.log), version)
                    changes.append(self._set(key, new, step.put.lease))
                elif step.type != DELETE:
                    result = self.read(step.range)
                elif step.delete.key in self.now:
                    changes.append(self._set(intern(step.delete.key), None, 0))
                    result = _DELETED
                results.append(result)
        if changes:
            self.log.append(tuple(changes))
        return Done(failed, tuple(results))

    def rewind(self, revision: int) -> None:
        """Undo all changes after this revision."""
        while len(self.log) > revision + 1:
            for change in reversed(self.log.pop()):
                self._set(change.key, change.old, change.old_lease)

    def _set(self, key: str, new: KeyValue | None, lease: int) -> Change:
        old, old_lease = self.now.pop(key, None), self.lease_of.pop(key, 0)
        if new is None:
            del self._keys[bisect_left(self._keys, key)]
        else:
            self.now[key] = new
            if old is None:
                insort(self._keys, key)
        if old_lease:
            self._leased[old_lease].remove(key)
        if lease:
            self._leased[lease].add(key)
            self.lease_of[key] = lease
        return Change(key, new, old, old_lease)


def hashed(value: Value) -> Value:
    """A long value as its hash (FNV-1a). Reports hash what is read, but not all that is put.

    >>> hashed(Value("short")).hash, hashed(Value("The quick brown fox jumps over the lazy dog"))
    (0, Value(value='', hash=76545936))
    """
    data = value.value.encode()
    if len(data) < LONG:
        return value
    number = 0x811C9DC5
    for byte in data:
        number = (number ^ byte) * 0x01000193 & 0xFFFFFFFF
    return Value(hash=number)


def agrees(expected: KeyValue | None, got: KeyValue | None) -> bool:
    """Whether a client saw a key as the store has it. Older reports do not say its version."""
    if expected is None or got is None:
        return expected is got
    return (
        expected.mod_revision == got.mod_revision
        and got.version in (0, expected.version)
        and (expected.value == got.value or expected.value == hashed(got.value))
    )
