"""List-append databases with various isolation levels, executed step by step.

The steps of a transaction run between its invocation and its completion, so transactions overlap.
Some responses are lost (info), and some transactions abort (fail).
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, invoke

ListMicroOp = list[Any]
ListsByKey = dict[Any, list[int]]


class TxnClientProfile(Struct, frozen=True):
    """The number of clients and keys, and the mix of operations and outcomes."""

    processes: int = 5
    keys: int = 3
    max_txn_length: int = 4
    append_ratio: float = 0.5
    loss_probability: float = 0.1
    abort_probability: float = 0.1
    max_appends_per_key: int = 32  # Roughly; then a new key replaces it.


class SerializableStore:
    """A strictly serializable store that executes each transaction atomically."""

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.lists: ListsByKey = {}

    def run(
        self, micro_ops: list[ListMicroOp], should_abort: bool
    ) -> Iterator[list[ListMicroOp] | None]:
        """Execute a transaction, yielding after each step.

        The last value yielded is the result, or None if the transaction aborted. All earlier values
        are None.
        """
        if should_abort:
            yield None
            return
        yield self.apply(self.lists, micro_ops)

    def apply(self, lists: ListsByKey, micro_ops: list[ListMicroOp]) -> list[ListMicroOp]:
        results = []
        for f, key, value in micro_ops:
            if f == "append":
                lists.setdefault(key, []).append(value)
                results.append([f, key, value])
            else:
                results.append([f, key, list(lists.get(key, []))])
        return results


class SnapshotIsolationStore(SerializableStore):
    """A store with snapshot isolation, which allows write skew.

    Reads see the state at the start of the transaction. If concurrent transactions append to the
    same key, the first committer wins.
    """

    checks_conflicts = True

    def __init__(self, rng: Random) -> None:
        super().__init__(rng)
        self._last_commit_time: dict[Any, int] = {}
        self._time = 0

    def run(
        self, micro_ops: list[ListMicroOp], should_abort: bool
    ) -> Iterator[list[ListMicroOp] | None]:
        snapshot = {key: list(self.lists.get(key, [])) for _, key, _ in micro_ops}
        start = self._time
        results = self.apply(snapshot, micro_ops)
        for _ in range(self.rng.randint(0, 4)):
            yield None
        keys = {key for f, key, _ in micro_ops if f == "append"}
        has_conflict = any(self._last_commit_time.get(key, 0) > start for key in keys)
        if should_abort or (has_conflict and self.checks_conflicts):
            yield None
            return
        self._time += 1
        for f, key, value in micro_ops:
            if f == "append":
                self.lists.setdefault(key, []).append(value)
                self._last_commit_time[key] = self._time
        yield results


class LostUpdateStore(SnapshotIsolationStore):
    """A snapshot store without write conflict detection."""

    checks_conflicts = False


class ReadCommittedStore(SerializableStore):
    """A store in which each read sees the latest commit, and appends apply at commit."""

    def run(
        self, micro_ops: list[ListMicroOp], should_abort: bool
    ) -> Iterator[list[ListMicroOp] | None]:
        results: list[ListMicroOp] = []
        own_appends: ListsByKey = {}
        for f, key, value in micro_ops:
            if f == "append":
                own_appends.setdefault(key, []).append(value)
                results.append([f, key, value])
            else:
                results.append([f, key, [*self.lists.get(key, []), *own_appends.get(key, [])]])
            if self.rng.random() < 0.5:
                yield None
        if should_abort:
            yield None
            return
        for key, values in own_appends.items():
            self.lists.setdefault(key, []).extend(values)
        yield results


class ReadUncommittedStore(SerializableStore):
    """A store in which appends are visible immediately, and are rolled back on abort."""

    def run(
        self, micro_ops: list[ListMicroOp], should_abort: bool
    ) -> Iterator[list[ListMicroOp] | None]:
        results: list[ListMicroOp] = []
        for micro_op in micro_ops:
            results += self.apply(self.lists, [micro_op])
            if self.rng.random() < 0.5:
                yield None
        if not should_abort:
            yield results
            return
        yield None
        for f, key, value in micro_ops:
            if f == "append":
                self.lists[key].remove(value)
        yield None


class StaleReadStore(SerializableStore):
    """A serializable store in which read-only transactions may see an old snapshot."""

    def __init__(self, rng: Random) -> None:
        super().__init__(rng)
        self._recent_appends: list[set[int]] = []  # what the last few transactions appended

    def run(
        self, micro_ops: list[ListMicroOp], should_abort: bool
    ) -> Iterator[list[ListMicroOp] | None]:
        if any(f == "append" for f, _, _ in micro_ops):
            appended = {value for f, _, value in micro_ops if f == "append" and not should_abort}
            self._recent_appends = [*self._recent_appends[-5:], appended]
            yield from super().run(micro_ops, should_abort)
            return
        first_hidden = max(0, len(self._recent_appends) - self.rng.randint(0, 5))
        hidden = {value for appended in self._recent_appends[first_hidden:] for value in appended}
        stale_lists = {
            key: [value for value in self.lists.get(key, []) if value not in hidden]
            for _, key, _ in micro_ops
        }
        yield self.apply(stale_lists, micro_ops)


class _TxnClient(Struct):
    process: int
    steps: Iterator[list[ListMicroOp] | None] | None = None
    invocation: Op | None = None
    result: list[ListMicroOp] | None = None
    is_finished: bool = False


STORE_TYPES = (
    SerializableStore,
    SnapshotIsolationStore,
    LostUpdateStore,
    ReadCommittedStore,
    ReadUncommittedStore,
    StaleReadStore,
)


def generate_history(
    store_type: type[SerializableStore],
    seed: int,
    count: int,
    profile: TxnClientProfile | None = None,
) -> History:
    """Generate a history of `count` random transactions on a store of `store_type`."""
    profile = profile or TxnClientProfile()
    rng = Random(seed)
    return _TxnSimulation(store_type(rng), rng, profile).run(count)


class _TxnSimulation:
    def __init__(self, store: SerializableStore, rng: Random, profile: TxnClientProfile) -> None:
        self.store = store
        self.rng = rng
        self.profile = profile
        self.ops: list[Op] = []
        self.clients = [_TxnClient(i) for i in range(profile.processes)]
        self.append_count = 0

    def run(self, count: int) -> History:
        invoked = 0
        while invoked < count or any(client.invocation for client in self.clients):
            client = self.rng.choice(self.clients)
            if client.invocation is None:
                if invoked < count:
                    invoked += 1
                    self.invoke(client)
            elif client.is_finished:
                self.complete(client)
            else:
                self.step(client)
        return History(self.ops)

    def record(self, op: Op) -> None:
        time = self.ops[-1].time if self.ops else 0
        time += self.rng.randint(0, 3)
        self.ops.append(replace(op, index=len(self.ops), time=time))

    def invoke(self, client: _TxnClient) -> None:
        micro_ops = [
            self.random_micro_op() for _ in range(self.rng.randint(1, self.profile.max_txn_length))
        ]
        client.invocation = invoke("txn", micro_ops, process=client.process)
        should_abort = self.rng.random() < self.profile.abort_probability
        client.steps = self.store.run(micro_ops, should_abort)
        client.result = None
        client.is_finished = False
        self.record(client.invocation)

    def random_micro_op(self) -> ListMicroOp:
        slot = self.rng.randrange(self.profile.keys)
        key = (
            f"k{slot}.{self.append_count // (self.profile.max_appends_per_key * self.profile.keys)}"
        )
        if self.rng.random() >= self.profile.append_ratio:
            return ["r", key, None]
        self.append_count += 1
        return ["append", key, self.append_count]

    def step(self, client: _TxnClient) -> None:
        assert client.steps is not None
        try:
            client.result = next(client.steps)
        except StopIteration:
            client.is_finished = True

    def complete(self, client: _TxnClient) -> None:
        invocation = client.invocation
        assert invocation is not None
        if self.rng.random() < self.profile.loss_probability:
            self.record(replace(invocation, type="info", error="timeout"))
            client.process += self.profile.processes
        elif client.result is None:
            self.record(replace(invocation, type="fail", error="aborted"))
        else:
            self.record(replace(invocation, type="ok", value=client.result))
        client.invocation = None
