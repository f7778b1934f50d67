"""A brute-force oracle for the weak levels of plain reads and writes, and generators of histories.

It tries every order of the writes, where the checker looks for a cycle, and uses none of its code.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations, permutations, product
from random import Random
from typing import Any, NamedTuple

from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op

GUARANTEES = ("read your writes", "monotonic reads", "monotonic writes", "writes follow reads")
WEAK_LEVELS = (*GUARANTEES, "PRAM", "causal", "sequential")


class PlainOp(NamedTuple):
    """A read or a write. In a list, they are in the order of their calls. Keys start as None."""

    process: int
    f: str
    key: Any
    value: Any
    outcome: str = "ok"


def parse_sessions(*sessions: str) -> list[PlainOp]:
    """Parse one string for each session, such as "wx1 rx_ wy2?", where "_" is null.

    "?" marks an indeterminate operation, and "!" a failed one.
    """
    ops = []
    for process, session in enumerate(sessions):
        for token in session.split():
            f = {"r": "read", "w": "write"}[token[0]]
            value = None if token[2] == "_" else int(token[2])
            outcome = {"": "ok", "?": "info", "!": "fail"}[token[3:]]
            ops.append(PlainOp(process, f, token[1], value, outcome))
    return ops


def to_history(ops: Sequence[PlainOp]) -> History:
    events: list[Op] = []
    for op in ops:
        argument = op.value if op.f == "write" else None
        result = op.value if op.outcome == "ok" else argument
        for type_, value in (("invoke", argument), (op.outcome, result)):
            index = len(events)
            events.append(Op(index, index * 1_000_000, op.process, type_, op.f, value, key=op.key))
    return History(events)


def satisfies_weak_level(ops: Sequence[PlainOp], level: str) -> bool:
    """Return whether one of WEAK_LEVELS holds, with any subset of the indeterminate writes."""
    optional = [op for op in ops if op.outcome == "info" and op.f == "write"]
    for count in range(len(optional) + 1):
        for committed in combinations(optional, count):
            effective = [op for op in ops if op.outcome == "ok" or op in committed]
            if _Execution(effective).satisfies(level):
                return True
    return False


class _Execution:
    """Operations that all took effect. They are identified by their positions."""

    def __init__(self, ops: Sequence[PlainOp]) -> None:
        self.ops = ops
        self.reads = [i for i, op in enumerate(ops) if op.f == "read"]
        self.writes = [i for i, op in enumerate(ops) if op.f == "write"]
        self.writer = {(ops[i].key, ops[i].value): i for i in self.writes}

    def satisfies(self, level: str) -> bool:
        if any(self.ops[i].value is not None and not self.sources([i]) for i in self.reads):
            return False
        if level == "sequential":
            return self.has_legal_order(frozenset(self.reads + self.writes), {})
        if level == "PRAM":
            views = (
                self.writes + [i for i in self.reads if self.ops[i].process == process]
                for process in {op.process for op in self.ops}
            )
            return all(self.has_legal_order(frozenset(view), {}) for view in views)
        if level == "causal":
            return self.is_causal()
        keys = {op.key for op in self.ops}
        return all(self.has_version_order(key, level) for key in keys)

    def earlier(self, ops: Sequence[int], f: str = "") -> list[int]:
        """Return the operations (all, or those named `f`) before any of `ops` in a session."""
        return [
            i
            for i, later in product(range(len(self.ops)), ops)
            if i < later and self.ops[i].process == self.ops[later].process
            if self.ops[i].outcome == "ok" and f in ("", self.ops[i].f)
        ]

    def sources(self, reads: Sequence[int]) -> list[int]:
        versions = [(self.ops[i].key, self.ops[i].value) for i in reads if i in self.reads]
        return [self.writer[version] for version in versions if version in self.writer]

    def has_legal_order(self, remaining: frozenset[int], state: dict[Any, Any]) -> bool:
        for i in remaining:
            op = self.ops[i]
            is_legal = op.f == "write" or state.get(op.key) == op.value
            if is_legal and remaining.isdisjoint(self.earlier([i])):
                if self.has_legal_order(remaining - {i}, state | {op.key: op.value}):
                    return True
        return not remaining

    def returns_newest(self, read: int, visible: Sequence[int], order: Sequence[int]) -> bool:
        op = self.ops[read]
        values = [self.ops[i].value for i in order if i in visible and self.ops[i].key == op.key]
        return [None, *values][-1] == op.value

    def has_version_order(self, key: Any, guarantee: str) -> bool:
        writes = [i for i in self.writes if self.ops[i].key == key]
        replaced = {i: self.earlier([i], "write") + self.sources(self.earlier([i])) for i in writes}
        visible = {
            i: self.list_reflected(i, guarantee) + self.sources([i])
            for i in self.reads
            if self.ops[i].key == key
        }
        return any(
            all(self.returns_newest(read, visible[read], order) for read in visible)
            for order in _list_orders(writes, replaced)
        )

    def list_reflected(self, read: int, guarantee: str) -> list[int]:
        seen = self.sources(self.earlier([read]))
        return {
            "read your writes": self.earlier([read], "write"),
            "monotonic reads": seen,
            "monotonic writes": self.earlier(seen, "write"),
            "writes follow reads": self.sources(self.earlier(seen)),
        }[guarantee]

    def is_causal(self) -> bool:
        """Check causal convergence (Bouajjani, Enea, Guerraoui and Hamza, POPL 2017)."""
        past: dict[int, list[int]] = {}
        for i in range(len(self.ops)):
            found = {*self.earlier([i]), *self.sources([i])}
            for _ in self.ops:
                found |= {*self.earlier(list(found)), *self.sources(list(found))}
            past[i] = list(found)
        return any(
            all(self.returns_newest(read, past[read], order) for read in self.reads)
            for order in _list_orders(self.writes, past)
        )


def _list_orders(writes: list[int], before: dict[int, list[int]]) -> Iterator[Sequence[int]]:
    """Yield the orders in which no write precedes, or is, one that must come before it."""
    for order in permutations(writes):
        if all(set(order[i:]).isdisjoint(before[write]) for i, write in enumerate(order)):
            yield order


def generate_plain_ops(seed: int) -> list[PlainOp]:
    """Generate up to 11 operations with 5 writes, whose reads return arbitrary earlier versions.

    A few reads return a later write. A process sometimes continues after an indeterminate write.
    """
    rng = Random(seed)
    keys = "xy"[: rng.randint(1, 2)]
    processes = list(range(rng.randint(2, 3)))
    write_count = 0
    ops: list[PlainOp] = []
    for _ in range(rng.randint(4, 11)):
        slot = rng.randrange(len(processes))
        outcome = rng.choices(["ok", "info", "fail"], [30, 3, 1])[0]
        f = "read"
        value = None
        if write_count < 5 and rng.random() < 0.4:
            write_count += 1
            f = "write"
            value = write_count
        ops.append(PlainOp(processes[slot], f, rng.choice(keys), value, outcome))
        if outcome == "info" and rng.random() < 0.7:
            processes[slot] += 3
    for i, op in enumerate(ops):
        if op.f == "read":
            candidates = ops if rng.random() < 0.1 else ops[:i]
            values = [other.value for other in candidates if other[1:3] == ("write", op.key)]
            ops[i] = op._replace(value=rng.choice([None, *values, *values[-1:] * 2]))
    return ops
