"""What a level of isolation allows, by trying every order of small histories of registers.

Said another way than the engine says it, by what each transaction sees: of the transactions that
come before it in one order of all, some are visible to it, and each read gives the newest visible
version (Cerone, Bernardi and Gotsman, CONCUR 2015). Under snapshots a transaction starts and ends,
and sees all that had ended when it started.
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
    COMMITTED,
    PARALLEL,
    PLAIN,
    PREFIX,
    REPEATABLE,
    SERIALIZABLE,
    SNAPSHOT,
    STRONG,
    UNCOMMITTED,
    VIEW,
    Level,
)
from weaklink.checker.transactions.micro_ops import parts
from weaklink.checker.transactions.reads_from import Observed, observed
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op

Order = tuple[int, ...]


class Transaction(Struct, frozen=True):
    """What a client asked of registers and was told: `parts` are ("r", key, value) and ("w", key,
    value), a key's first value being None. One without an answer returns FOREVER."""

    process: int
    call: int
    ret: int
    outcome: str
    parts: Sequence[tuple[str, Any, Any]]


def history(txns: Sequence[Transaction]) -> History:
    """The history of these transactions."""
    rows = []
    for each in txns:
        asked = [[f, key, None if f == "r" else value] for f, key, value in each.parts]
        told = [list(part) for part in each.parts] if each.outcome == "ok" else asked
        rows.append((each.call, each.process, "invoke", "txn", asked))
        if each.ret != FOREVER:
            rows.append((each.ret, each.process, each.outcome, "txn", told))
    return History([Op(i, *row) for i, row in enumerate(sorted(rows, key=lambda row: row[0]))])


def transactions(history: History) -> list[Transaction]:
    """The transactions of a history, with its lines as times."""
    txns = []
    for i, op in enumerate(history.ops):
        if op.type == "invoke":
            done = history.ops[history.partner[i]] if history.partner[i] >= 0 else None
            outcome = done.type if done else "info"
            parts = done.value if done and outcome == "ok" else op.value
            ret = FOREVER if outcome == "info" else history.partner[i]
            txns.append(Transaction(op.process, i, ret, outcome, [(f, k, v) for f, k, v in parts]))
    return txns


def seen(txns: Sequence[Transaction]) -> Observed:
    """What came of these transactions."""
    return observed(parts(history(txns)))


class Store:
    """Transactions that happened, and whether each may come next."""

    def __init__(self, txns: Sequence[Transaction], happened: frozenset[int], level: Level) -> None:
        self.txns, self.happened, self.level = txns, happened, level
        self.writes = {t: {k: v for f, k, v in txns[t].parts if f == "w"} for t in happened}
        self.writer = {(k, v): t for t in happened for f, k, v in txns[t].parts if f == "w"}
        self.before = {t: {u for u in happened if self._is_before(u, t)} for t in happened}

    def _is_before(self, a: int, b: int) -> bool:
        one, other = self.txns[a], self.txns[b]
        if self.level.order == PLAIN or one.ret == FOREVER:
            return False
        is_next = one.process == other.process and one.call < other.call
        return is_next or (self.level.order == STRONG and one.ret < other.call)

    def explains(self, t: int, newest: dict[Any, int]) -> bool:
        """Whether the reads of t, and those of its own writes, are of these versions."""
        if self.txns[t].outcome != "ok":
            return True
        now = {key: self.writes[writer][key] for key, writer in newest.items()}
        for f, key, value in self.txns[t].parts:
            if f == "w":
                now[key] = value
            elif now.get(key) != value:
                return False
        return True

    def sees(self, t: int, order: Order, seen: dict[int, set[int]]) -> set[int] | None:
        """What t sees if it comes after all of `order`, the least that is allowed; None where its
        reads cannot be explained."""
        isolation = self.level.isolation
        if not self.before[t] <= set(order):
            return None
        if isolation == UNCOMMITTED or self.txns[t].outcome != "ok":
            by = set()
        elif isolation in (COMMITTED, VIEW):
            by = self._one_by_one(t, order)
        else:
            pairs = [(key, value) for f, key, value in self.txns[t].parts if f == "r"]
            by = {self.writer[pair] for pair in pairs if pair in self.writer} - {t}
        if by is None or not by <= set(order):
            return None
        if isolation in (UNCOMMITTED, COMMITTED, VIEW):
            return by
        by = by | self.before[t]
        if isolation == PARALLEL:
            by |= {u for u in order if self.writes[u].keys() & self.writes[t].keys()}
        if isolation in (CAUSAL, PARALLEL):
            by = by.union(*(seen[u] for u in by))
        if isolation in (REPEATABLE, SERIALIZABLE):
            by = set(order)
        newest = {key: u for u in order if u in by for key in self.writes[u]}
        return by if self.explains(t, newest) else None

    def _one_by_one(self, t: int, order: Order) -> set[int] | None:
        """Whom t read if each read may see more than the one before; for monotonic atomic view
        never less."""
        by: set[int] = set()
        own: dict[Any, list[Any]] = {}
        for f, key, value in self.txns[t].parts:
            if f == "w":
                own.setdefault(key, []).append(value)
                continue
            if self.level.isolation == VIEW and key in own:
                if own[key][-1] != value:
                    return None
                continue
            if value in own.get(key, ()):
                continue
            writer = self.writer.get((key, value))
            if writer is None and value is not None:
                return None
            if writer is not None and (writer not in order or self.writes[writer][key] != value):
                return None
            newer = order[order.index(writer) + 1 :] if writer is not None else order
            if self.level.isolation == VIEW and any(
                key in self.writes[u] and u in by for u in newer
            ):
                return None
            by |= {writer} - {None}  # type: ignore[arg-type]
        return by


def is_from_nowhere(txns: Sequence[Transaction]) -> bool:
    """Whether a read gives what nobody had asked to be written yet."""
    for t, txn in enumerate(txns):
        later = {
            (k, v) for u, other in enumerate(txns) if u != t for f, k, v in other.parts if f == "w"
        }
        for f, key, value in txn.parts if txn.outcome == "ok" else ():
            if f == "w":
                later.add((key, value))
            elif value is not None and (key, value) not in later:
                return True
    return False


def holds(txns: Sequence[Transaction], level: Level) -> bool:
    """Whether some order explains all that is ok, with some of what is not known."""
    if level.isolation == UNCOMMITTED:
        return not is_from_nowhere(txns)
    must = [t for t, txn in enumerate(txns) if txn.outcome == "ok"]
    may = [t for t, txn in enumerate(txns) if txn.outcome == "info"]
    search = _snapshots if level.isolation in (PREFIX, SNAPSHOT) else _orders
    return any(
        search(Store(txns, frozenset([*must, *some]), level))
        for count in range(len(may) + 1)
        for some in combinations(may, count)
    )


def _orders(store: Store) -> bool:
    tried = set()

    def go(order: Order, seen: dict[int, set[int]]) -> bool:
        if len(order) == len(store.happened):
            return True
        keys = {key for writes in store.writes.values() for key in writes}
        lines = tuple(tuple(u for u in order if key in store.writes[u]) for key in sorted(keys))
        mark = frozenset(order), lines
        if mark in tried:
            return False
        tried.add(mark)
        for t in store.happened - set(order):
            by = store.sees(t, order, seen)
            if by is not None and go((*order, t), {**seen, t: by}):
                return True
        return False

    return go((), {})


def _snapshots(store: Store) -> bool:
    tried = set()

    def go(open_: frozenset[int], newest: dict[Any, int], ended: frozenset[int]) -> bool:
        if len(ended) == len(store.happened):
            return True
        mark = open_, frozenset(newest.items()), ended
        if mark in tried:
            return False
        tried.add(mark)
        for t in store.happened - ended:
            if t in open_:
                if go(open_ - {t}, newest | dict.fromkeys(store.writes[t], t), ended | {t}):
                    return True
            elif may_start(store, t, open_, newest, ended) and go(open_ | {t}, newest, ended):
                return True
        return False

    return go(frozenset(), {}, frozenset())


def may_start(
    store: Store, t: int, open_: frozenset[int], newest: dict[Any, int], ended: frozenset[int]
) -> bool:
    """Whether t may start now: with snapshot isolation nobody is writing its keys."""
    is_alone = not any(store.writes[t].keys() & store.writes[u].keys() for u in open_)
    is_free = is_alone or store.level.isolation == PREFIX
    return is_free and store.before[t] <= ended and store.explains(t, newest)


def replays(txns: Sequence[Transaction], level: Level, order: Sequence[int]) -> bool:
    """Whether an order of starts (2t) and ends (2t + 1) explains all reads."""
    store = Store(txns, frozenset(event // 2 for event in order), level)
    if sorted(order) != sorted(2 * t + half for t in store.happened for half in (0, 1)):
        return False
    if not {t for t, txn in enumerate(txns) if txn.outcome == "ok"} <= store.happened:
        return False
    if level.isolation not in (PREFIX, SNAPSHOT):
        seen: dict[int, set[int]] = {}
        line = tuple(event // 2 for event in order if event % 2)
        for i, t in enumerate(line):
            by = store.sees(t, line[:i], seen)
            if by is None:
                return False
            seen[t] = by
        return True
    open_, newest, ended = frozenset[int](), dict[Any, int](), frozenset[int]()
    for event in order:
        t = event // 2
        if event % 2:
            open_, ended = open_ - {t}, ended | {t}
            newest |= dict.fromkeys(store.writes[t], t)
        elif may_start(store, t, open_, newest, ended):
            open_ |= {t}
        else:
            return False
    return True


# Random histories: transactions run under snapshots that may overlap, then some reads are changed.


def drawn(seed: int, most: int = 6) -> list[Transaction]:
    """2 to 6 transactions on up to 3 keys, of up to 4 sessions."""
    rng = Random(seed)
    count, keys = rng.randint(2, most), rng.randint(1, 3)
    change = rng.choice([0, 0.1, 0.3, 1])
    writes = rng.choice([0.3, 0.5, 0.7])
    processes = list(range(rng.randint(1, 4)))
    txns: list[Transaction] = []
    running: dict[int, Iterator[Transaction]] = {}
    store: dict[str, int] = {}
    now = 0

    def run(process: int, number: int) -> Iterator[Any]:
        call = now
        yield None
        own, parts = dict(store), []
        for i in range(rng.randint(1, 4)):
            key = "xyz"[rng.randrange(keys)]
            if rng.random() < writes:
                own[key] = 10 * number + i + 1
                parts.append(("w", key, own[key]))
            else:
                parts.append(("r", key, own.get(key)))
        yield None
        outcome = rng.choices(["ok", "info", "fail"], [16, 1, 1])[0]
        if outcome == "ok" or rng.random() < 0.4:
            store.update({key: value for f, key, value in parts if f == "w"})
        yield None
        yield Transaction(process, call, FOREVER if outcome == "info" else now, outcome, parts)

    begun = 0
    while begun < count or running:
        now += 1
        place = rng.randrange(len(processes))
        process = processes[place]
        if process not in running:
            if begun < count:
                running[process] = run(process, begun)
                begun += 1
                next(running[process])
            continue
        done = next(running[process])
        if done is not None:
            txns.append(done)
            del running[process]
            if done.outcome == "info":
                processes[place] += 4
    txns.sort(key=lambda txn: txn.call)
    return [_changed(rng, txn, txns, change) for txn in txns]


def _changed(
    rng: Random, txn: Transaction, txns: Sequence[Transaction], change: float
) -> Transaction:
    parts: list[Any] = []
    seen: dict[Any, Any] = {}
    for f, key, value in txn.parts:
        own = [v for g, k, v in parts if (g, k) == ("w", key)]
        if f == "r" and rng.random() < change and (not own or rng.random() < 0.05):
            finals = [{k: v for g, k, v in each.parts if g == "w"} for each in txns]
            value = rng.choice([None, *(each[key] for each in finals if key in each)])
            if rng.random() < 0.05:
                value = rng.randint(1, 70)
            elif rng.random() < 0.9:
                value = seen.setdefault(key, value)
        parts.append((f, key, value))
    return Transaction(txn.process, txn.call, txn.ret, txn.outcome, parts)


def crossed(seed: int) -> list[Transaction]:
    """8 writers of several keys, and readers of any of their versions, each a session of its own:
    little is forced, so that orders have to be tried."""
    rng = Random(seed)
    writers = rng.randint(3, 5)
    versions: dict[str, list[int]] = {key: [] for key in "wxyz"[: rng.randint(2, 4)]}
    parts = [_write(rng, versions, min(3, len(versions))) for _ in range(writers)]
    for _ in range(8 - writers):
        seen = [key for key in rng.sample(list(versions), 2) if versions[key]]
        parts.append([("r", key, rng.choice(versions[key])) for key in seen])
        if rng.random() < 0.3:
            parts[-1].append(("w", rng.choice(list(versions)), 100 + len(parts)))
    return _alone(rng, parts)


def nearly_serial(seed: int) -> list[Transaction]:
    """Up to 26 transactions one after the other, of which up to three read something else, and
    whose times say nothing."""
    rng = Random(seed)
    versions: dict[str, list[int]] = {key: [] for key in "uvwxyz"[: rng.randint(3, 6)]}
    jobs = ["w"] * rng.randint(4, 12) + ["r"] * rng.randint(4, 14)
    others = rng.randint(1, 3)
    rng.shuffle(jobs)
    parts: list[list[Any]] = []
    for f in jobs:
        if f == "w":
            parts.append(_write(rng, versions, 2))
            continue
        seen = rng.sample(list(versions), 2)
        parts.append([("r", key, (versions[key] or [None])[-1]) for key in seen])
    for i in rng.sample(range(len(parts)), others):
        parts[i] = [
            (f, key, value if f == "w" or not versions[key] else rng.choice(versions[key]))
            for f, key, value in parts[i]
        ]
    return _alone(rng, parts)


def _write(rng: Random, versions: dict[str, list[int]], most: int) -> list[Any]:
    keys = rng.sample(list(versions), most if most == 2 else rng.randint(1, most))
    for key in keys:
        versions[key].append(len(versions[key]) + 1)
    return [("w", key, versions[key][-1]) for key in keys]


def _alone(rng: Random, parts: list[list[Any]]) -> list[Transaction]:
    rng.shuffle(parts)
    return [Transaction(i, 2 * i, 2 * i + 1, "ok", each) for i, each in enumerate(parts)]


__all__ = ["Transaction", "crossed", "drawn", "holds", "nearly_serial", "replays"]
