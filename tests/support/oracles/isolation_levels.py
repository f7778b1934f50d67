"""A brute-force oracle for isolation levels, on small histories of register transactions.

It uses visibility, so that its formulation differs from the checker's (Cerone, Bernardi and
Gotsman, CONCUR 2015). Transactions have a total commit order, each one sees a subset of its
predecessors, and each read returns the newest visible version. For prefix consistency and snapshot
isolation, a transaction has separate start and commit events, and sees exactly the transactions
that committed before it started.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.transactions.isolation_levels import (
    CAUSAL,
    MONOTONIC_ATOMIC_VIEW,
    NO_ORDER,
    PARALLEL_SNAPSHOT,
    PREFIX,
    READ_COMMITTED,
    READ_UNCOMMITTED,
    REAL_TIME_ORDER,
    REPEATABLE_READ,
    SERIALIZABLE,
    SNAPSHOT,
    IsolationLevel,
)
from weaklink.checker.transactions.micro_ops import parse_transactions
from weaklink.checker.transactions.reads_from import ReadsFrom, build_reads_from
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op

CommitOrder = tuple[int, ...]


class OracleTransaction(Struct, frozen=True):
    """A transaction on registers whose initial value is None.

    Each micro-operation is ("r", key, value) or ("w", key, value). If the transaction has no
    response, `ret` is FOREVER.
    """

    process: int
    call: int
    ret: int
    outcome: str
    micro_ops: Sequence[tuple[str, Any, Any]]


def to_history(txns: Sequence[OracleTransaction]) -> History:
    rows = []
    for txn in txns:
        invoked = [[f, key, None if f == "r" else value] for f, key, value in txn.micro_ops]
        completed = (
            [list(micro_op) for micro_op in txn.micro_ops] if txn.outcome == "ok" else invoked
        )
        rows.append((txn.call, txn.process, "invoke", "txn", invoked))
        if txn.ret != FOREVER:
            rows.append((txn.ret, txn.process, txn.outcome, "txn", completed))
    return History([Op(i, *row) for i, row in enumerate(sorted(rows, key=lambda row: row[0]))])


def from_history(history: History) -> list[OracleTransaction]:
    """Extract the transactions of a history, using event indices as times."""
    txns = []
    for i, op in enumerate(history.ops):
        if op.type == "invoke":
            completion = history.ops[history.partner[i]] if history.partner[i] >= 0 else None
            outcome = completion.type if completion else "info"
            micro_ops = completion.value if completion and outcome == "ok" else op.value
            ret = FOREVER if outcome == "info" else history.partner[i]
            txns.append(
                OracleTransaction(op.process, i, ret, outcome, [(f, k, v) for f, k, v in micro_ops])
            )
    return txns


def to_reads_from(txns: Sequence[OracleTransaction]) -> ReadsFrom:
    return build_reads_from(parse_transactions(to_history(txns)))


class VisibilityOracle:
    """The visibility rules of an isolation level, for one set of committed transactions."""

    def __init__(
        self, txns: Sequence[OracleTransaction], committed: frozenset[int], level: IsolationLevel
    ) -> None:
        self.txns = txns
        self.committed = committed
        self.level = level
        self.writes = {t: {k: v for f, k, v in txns[t].micro_ops if f == "w"} for t in committed}
        self.writer = {(k, v): t for t in committed for f, k, v in txns[t].micro_ops if f == "w"}
        self.predecessors = {
            t: {u for u in committed if self._must_precede(u, t)} for t in committed
        }

    def _must_precede(self, a: int, b: int) -> bool:
        first = self.txns[a]
        second = self.txns[b]
        if self.level.order == NO_ORDER or first.ret == FOREVER:
            return False
        is_session_order = first.process == second.process and first.call < second.call
        return is_session_order or (self.level.order == REAL_TIME_ORDER and first.ret < second.call)

    def reads_match(self, t: int, latest_writer: dict[Any, int]) -> bool:
        """Return whether the reads of `t` match `latest_writer` and its own earlier writes."""
        if self.txns[t].outcome != "ok":
            return True
        values = {key: self.writes[writer][key] for key, writer in latest_writer.items()}
        for f, key, value in self.txns[t].micro_ops:
            if f == "w":
                values[key] = value
            elif values.get(key) != value:
                return False
        return True

    def visible_set(
        self, t: int, order: CommitOrder, visible_sets: dict[int, set[int]]
    ) -> set[int] | None:
        """Return the smallest legal set of transactions visible to `t` if it follows `order`.

        Returns None if `t` cannot come next, or if no such set explains its reads.
        """
        isolation = self.level.isolation
        if not self.predecessors[t] <= set(order):
            return None
        if self.txns[t].outcome != "ok":
            visible = set()
        elif isolation == READ_UNCOMMITTED:
            visible = self._replaced_writers(t)
        elif isolation in (READ_COMMITTED, MONOTONIC_ATOMIC_VIEW):
            visible = self._visible_set_per_read(t, order)
        else:
            pairs = [(key, value) for f, key, value in self.txns[t].micro_ops if f == "r"]
            visible = {self.writer[pair] for pair in pairs if pair in self.writer} - {t}
        if visible is None or not visible <= set(order):
            return None
        if isolation in (READ_UNCOMMITTED, READ_COMMITTED, MONOTONIC_ATOMIC_VIEW):
            return visible
        visible = visible | self.predecessors[t]
        if isolation == PARALLEL_SNAPSHOT:
            visible |= {u for u in order if self.writes[u].keys() & self.writes[t].keys()}
        if isolation in (CAUSAL, PARALLEL_SNAPSHOT):
            visible = visible.union(*(visible_sets[u] for u in visible))
        if isolation in (REPEATABLE_READ, SERIALIZABLE):
            visible = set(order)
        latest_writer = {key: u for u in order if u in visible for key in self.writes[u]}
        return visible if self.reads_match(t, latest_writer) else None

    def _replaced_writers(self, t: int) -> set[int]:
        """Return the acknowledged transactions whose values `t` read and then overwrote."""
        writers = {
            self.writer.get((key, value), t)
            for (f, key, value), later in combinations(self.txns[t].micro_ops, 2)
            if f == "r" and later[:2] == ("w", key)
        }
        return {u for u in writers if u != t and self.txns[u].outcome == "ok"}

    def later_writers(self, t: int) -> set[int]:
        """Return the transactions whose values `t` read, although they must follow it."""
        pairs = [(key, value) for f, key, value in self.txns[t].micro_ops if f == "r"]
        return {u for pair in pairs if self._must_precede(t, u := self.writer.get(pair, t))}

    def _visible_set_per_read(self, t: int, order: CommitOrder) -> set[int] | None:
        """Return the writers that `t` read from if each read has its own view, or None.

        Under monotonic atomic view, the view may only grow from one read to the next.
        """
        visible: set[int] = set()
        own_writes: dict[Any, list[Any]] = {}
        for f, key, value in self.txns[t].micro_ops:
            if f == "w":
                own_writes.setdefault(key, []).append(value)
                continue
            if self.level.isolation == MONOTONIC_ATOMIC_VIEW and key in own_writes:
                if own_writes[key][-1] != value:
                    return None
                continue
            if value in own_writes.get(key, ()):
                continue
            writer = self.writer.get((key, value))
            if writer is None and value is not None:
                return None
            if writer is not None and (writer not in order or self.writes[writer][key] != value):
                return None
            newer = order[order.index(writer) + 1 :] if writer is not None else order
            if self.level.isolation == MONOTONIC_ATOMIC_VIEW and any(
                key in self.writes[u] and u in visible for u in newer
            ):
                return None
            visible |= {writer} - {None}  # type: ignore[arg-type]
        return visible


def has_garbage_read(txns: Sequence[OracleTransaction]) -> bool:
    """Return whether a read returns a value that it could not have got from any write.

    The value must be initial, written by another transaction, or written earlier in the same one.
    """
    for t, txn in enumerate(txns):
        written = {
            (k, v)
            for u, other in enumerate(txns)
            if u != t
            for f, k, v in other.micro_ops
            if f == "w"
        }
        if txn.outcome != "ok":
            continue
        for f, key, value in txn.micro_ops:
            if f == "w":
                written.add((key, value))
            elif value is not None and (key, value) not in written:
                return True
    return False


def satisfies_level(txns: Sequence[OracleTransaction], level: IsolationLevel) -> bool:
    """Return whether a legal schedule has all ok transactions and any indeterminate subset."""
    if level.isolation == READ_UNCOMMITTED and has_garbage_read(txns):
        return False
    definite = [t for t, txn in enumerate(txns) if txn.outcome == "ok"]
    indeterminate = [t for t, txn in enumerate(txns) if txn.outcome == "info"]
    if level.isolation == READ_UNCOMMITTED:  # A write that was read must have been called.
        everything = VisibilityOracle(txns, frozenset(definite + indeterminate), level)
        if any(everything.later_writers(t) for t in definite):
            return False
    search = (
        _search_snapshot_schedules
        if level.isolation in (PREFIX, SNAPSHOT)
        else _search_commit_orders
    )
    return any(
        search(VisibilityOracle(txns, frozenset([*definite, *subset]), level))
        for count in range(len(indeterminate) + 1)
        for subset in combinations(indeterminate, count)
    )


def _search_commit_orders(oracle: VisibilityOracle) -> bool:
    visited = set()

    def search(order: CommitOrder, visible_sets: dict[int, set[int]]) -> bool:
        if len(order) == len(oracle.committed):
            return True
        keys = {key for writes in oracle.writes.values() for key in writes}
        version_orders = tuple(
            tuple(u for u in order if key in oracle.writes[u]) for key in sorted(keys)
        )
        search_state = frozenset(order), version_orders
        if search_state in visited:
            return False
        visited.add(search_state)
        for t in oracle.committed - set(order):
            visible = oracle.visible_set(t, order, visible_sets)
            if visible is not None and search((*order, t), {**visible_sets, t: visible}):
                return True
        return False

    return search((), {})


def _search_snapshot_schedules(oracle: VisibilityOracle) -> bool:
    visited = set()

    def search(
        running: frozenset[int], latest_writer: dict[Any, int], finished: frozenset[int]
    ) -> bool:
        if len(finished) == len(oracle.committed):
            return True
        search_state = running, frozenset(latest_writer.items()), finished
        if search_state in visited:
            return False
        visited.add(search_state)
        for t in oracle.committed - finished:
            if t in running:
                if search(
                    running - {t},
                    latest_writer | dict.fromkeys(oracle.writes[t], t),
                    finished | {t},
                ):
                    return True
            elif can_start(oracle, t, running, latest_writer, finished) and search(
                running | {t}, latest_writer, finished
            ):
                return True
        return False

    return search(frozenset(), {}, frozenset())


def can_start(
    oracle: VisibilityOracle,
    t: int,
    running: frozenset[int],
    latest_writer: dict[Any, int],
    finished: frozenset[int],
) -> bool:
    """Return whether `t` can start now. Snapshot isolation forbids concurrent writers."""
    has_no_conflict = not any(oracle.writes[t].keys() & oracle.writes[u].keys() for u in running)
    is_allowed = has_no_conflict or oracle.level.isolation == PREFIX
    return (
        is_allowed and oracle.predecessors[t] <= finished and oracle.reads_match(t, latest_writer)
    )


def is_valid_schedule(
    txns: Sequence[OracleTransaction], level: IsolationLevel, order: Sequence[int]
) -> bool:
    """Return whether an order of start (2t) and commit (2t + 1) events explains all reads."""
    oracle = VisibilityOracle(txns, frozenset(event // 2 for event in order), level)
    if sorted(order) != sorted(2 * t + half for t in oracle.committed for half in (0, 1)):
        return False
    if not {t for t, txn in enumerate(txns) if txn.outcome == "ok"} <= oracle.committed:
        return False
    if level.isolation not in (PREFIX, SNAPSHOT):
        visible_sets: dict[int, set[int]] = {}
        commit_order = tuple(event // 2 for event in order if event % 2)
        for i, t in enumerate(commit_order):
            visible = oracle.visible_set(t, commit_order[:i], visible_sets)
            if visible is None:
                return False
            visible_sets[t] = visible
        return True
    running = frozenset[int]()
    latest_writer = dict[Any, int]()
    finished = frozenset[int]()
    for event in order:
        t = event // 2
        if event % 2:
            running = running - {t}
            finished = finished | {t}
            latest_writer |= dict.fromkeys(oracle.writes[t], t)
        elif can_start(oracle, t, running, latest_writer, finished):
            running |= {t}
        else:
            return False
    return True


# Random histories: transactions run on overlapping snapshots, and then some reads are corrupted.


def generate_txns(seed: int, max_txns: int = 6) -> list[OracleTransaction]:
    """Generate 2 to `max_txns` transactions on up to 3 keys, from up to 4 sessions."""
    rng = Random(seed)
    count = rng.randint(2, max_txns)
    keys = rng.randint(1, 3)
    corruption_probability = rng.choice([0, 0.1, 0.3, 1])
    write_ratio = rng.choice([0.3, 0.5, 0.7])
    processes = list(range(rng.randint(1, 4)))
    txns: list[OracleTransaction] = []
    running: dict[int, Iterator[OracleTransaction]] = {}
    store_values: dict[str, int] = {}
    now = 0

    def run(process: int, number: int) -> Iterator[Any]:
        call = now
        yield None
        snapshot = dict(store_values)
        micro_ops = []
        for i in range(rng.randint(1, 4)):
            key = "xyz"[rng.randrange(keys)]
            if rng.random() < write_ratio:
                snapshot[key] = 10 * number + i + 1
                micro_ops.append(("w", key, snapshot[key]))
            else:
                micro_ops.append(("r", key, snapshot.get(key)))
        yield None
        outcome = rng.choices(["ok", "info", "fail"], [16, 1, 1])[0]
        if outcome == "ok" or rng.random() < 0.4:
            store_values.update({key: value for f, key, value in micro_ops if f == "w"})
        yield None
        yield OracleTransaction(
            process, call, FOREVER if outcome == "info" else now, outcome, micro_ops
        )

    started = 0
    while started < count or running:
        now += 1
        slot = rng.randrange(len(processes))
        process = processes[slot]
        if process not in running:
            if started < count:
                running[process] = run(process, started)
                started += 1
                next(running[process])
            continue
        finished = next(running[process])
        if finished is not None:
            txns.append(finished)
            del running[process]
            if finished.outcome == "info":
                processes[slot] += 4
    txns.sort(key=lambda txn: txn.call)
    return [_corrupt_reads(rng, txn, txns, corruption_probability) for txn in txns]


def _corrupt_reads(
    rng: Random, txn: OracleTransaction, txns: Sequence[OracleTransaction], probability: float
) -> OracleTransaction:
    micro_ops: list[Any] = []
    read_values: dict[Any, Any] = {}
    for f, key, value in txn.micro_ops:
        own_writes = [v for g, k, v in micro_ops if (g, k) == ("w", key)]
        if f == "r" and rng.random() < probability and (not own_writes or rng.random() < 0.05):
            final_writes = [{k: v for g, k, v in other.micro_ops if g == "w"} for other in txns]
            value = rng.choice([None, *(other[key] for other in final_writes if key in other)])
            if rng.random() < 0.05:
                value = rng.randint(1, 70)
            elif rng.random() < 0.9:
                value = read_values.setdefault(key, value)
        micro_ops.append((f, key, value))
    return OracleTransaction(txn.process, txn.call, txn.ret, txn.outcome, micro_ops)


def generate_interleaved_txns(seed: int, *, write_locks: bool) -> list[OracleTransaction]:
    """Interleave the micro-operations of four transactions on a store that writes in place.

    With `write_locks`, a writer holds its locks until it ends. That is the classic implementation
    of read uncommitted.
    """
    rng = Random(seed)
    txns = []
    values: dict[str, int | None] = dict.fromkeys("xy"[: rng.randint(1, 2)])
    calls: dict[int, int] = {}
    micro_ops: dict[int, list[Any]] = {t: [] for t in range(4)}
    undo: dict[int, dict[str, int | None]] = {t: {} for t in micro_ops}
    now = 0
    while undo:
        now = now + 2
        t = rng.choice(list(undo))
        f = rng.choice("rw")
        key = rng.choice(list(values))
        calls.setdefault(t, now)
        if len(micro_ops[t]) == 5 or (micro_ops[t] and rng.random() < 0.1):
            old_values = undo.pop(t)
            outcome = rng.choices(["ok", "info", "fail"], [8, 1, 1])[0]
            if outcome == "fail" or (outcome == "info" and rng.random() < 0.5):
                values |= old_values
            ret = FOREVER if outcome == "info" else now
            txns.append(OracleTransaction(t, calls[t], ret, outcome, micro_ops[t]))
        elif f == "r":
            micro_ops[t].append((f, key, values[key]))
        elif not (write_locks and any(key in undo[u] for u in undo if u != t)):
            undo[t].setdefault(key, values[key])
            values[key] = now
            micro_ops[t].append((f, key, now))
    return sorted(txns, key=lambda txn: txn.call)


def generate_unconstrained_txns(seed: int) -> list[OracleTransaction]:
    """Generate 8 multi-key writers and readers of arbitrary versions, one per session.

    Few orderings are forced, so the checker has to search.
    """
    rng = Random(seed)
    writers = rng.randint(3, 5)
    versions: dict[str, list[int]] = {key: [] for key in "wxyz"[: rng.randint(2, 4)]}
    txn_ops = [_random_writes(rng, versions, min(3, len(versions))) for _ in range(writers)]
    for _ in range(8 - writers):
        read_keys = [key for key in rng.sample(list(versions), 2) if versions[key]]
        txn_ops.append([("r", key, rng.choice(versions[key])) for key in read_keys])
        if rng.random() < 0.3:
            txn_ops[-1].append(("w", rng.choice(list(versions)), 100 + len(txn_ops)))
    return _shuffle_into_sessions(rng, txn_ops)


def generate_nearly_serial_txns(seed: int) -> list[OracleTransaction]:
    """Generate up to 26 serial transactions, and corrupt the reads of up to three.

    They are shuffled, so their timestamps do not reveal the serial order.
    """
    rng = Random(seed)
    versions: dict[str, list[int]] = {key: [] for key in "uvwxyz"[: rng.randint(3, 6)]}
    kinds = ["w"] * rng.randint(4, 12) + ["r"] * rng.randint(4, 14)
    corrupted_count = rng.randint(1, 3)
    rng.shuffle(kinds)
    txn_ops: list[list[Any]] = []
    for f in kinds:
        if f == "w":
            txn_ops.append(_random_writes(rng, versions, 2))
            continue
        read_keys = rng.sample(list(versions), 2)
        txn_ops.append([("r", key, (versions[key] or [None])[-1]) for key in read_keys])
    for i in rng.sample(range(len(txn_ops)), corrupted_count):
        txn_ops[i] = [
            (f, key, value if f == "w" or not versions[key] else rng.choice(versions[key]))
            for f, key, value in txn_ops[i]
        ]
    return _shuffle_into_sessions(rng, txn_ops)


def _random_writes(rng: Random, versions: dict[str, list[int]], max_keys: int) -> list[Any]:
    keys = rng.sample(list(versions), max_keys if max_keys == 2 else rng.randint(1, max_keys))
    for key in keys:
        versions[key].append(len(versions[key]) + 1)
    return [("w", key, versions[key][-1]) for key in keys]


def _shuffle_into_sessions(rng: Random, txn_ops: list[list[Any]]) -> list[OracleTransaction]:
    rng.shuffle(txn_ops)
    return [
        OracleTransaction(i, 2 * i, 2 * i + 1, "ok", micro_ops)
        for i, micro_ops in enumerate(txn_ops)
    ]


__all__ = [
    "OracleTransaction",
    "generate_interleaved_txns",
    "generate_nearly_serial_txns",
    "generate_txns",
    "generate_unconstrained_txns",
    "is_valid_schedule",
    "satisfies_level",
]
