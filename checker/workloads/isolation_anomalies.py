"""Workloads that look for one anomaly each: long forks, writes seen in the wrong order, write skew.

All but `causal` have their proof in a few reads: each shows something and lacks something, and no
order of the writes explains both.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Mapping, Sequence
from itertools import pairwise
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.base.op_queries import Unfit, answered, by_end, calls_of, grouped
from weaklink.checker.base.violation import Rule, Violation, edge, in_all, who
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.workloads.independent import (
    LISTED,
    NO_READS,
    KeyByKey,
    OfKey,
    element,
    elements,
    in_order,
    shown,
)
from weaklink.harness.contracts.checker import Budget, Edge, Result
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import Op

# Long fork: two writes are seen in one order by some, and in the other by others.


class LongFork(KeyByKey):
    """The workload `long-fork`: `write` [["w", key, 1]], each key once; `read` [["r", key, null],
    ...] of all keys of a group.

    Invalid where two reads of one group each have a key that the other lacks. Parallel snapshot
    isolation allows it, snapshot isolation does not.
    """

    name = "long-fork"
    fs = ("read", "write", "txn")

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data` counts reads, those too early or too late to tell anything, and has the forks."""
        writers, groups, repeated = _keys(calls)
        reads = [(group, read) for group, some in groups.items() for read in some]
        data: dict[str, Any] = {
            "reads-count": len(reads),
            "early-read-count": sum(not read.seen for _, read in reads),
            "late-read-count": sum(read.seen == group for group, read in reads),
        }
        if repeated:
            return OfKey(data, lacks=Code.AMBIGUOUS_HISTORY.finding(repeated))
        if not reads:
            return OfKey(data, lacks=NO_READS)
        if forks := [fork for some in groups.values() for fork in _forks(some)]:
            data["forks"] = [[shown(read.call.last) for read in fork] for fork in forks[:LISTED]]
            return OfKey(data, _fork(*forks[0], writers, len(forks)))
        if sum(map(len, groups)) > len(frozenset().union(*groups)):
            message = "reads of groups that overlap were not compared"
            return OfKey(data, lacks=Code.MALFORMED_HISTORY.finding(message))
        return OfKey(data)


class _Read(Struct, frozen=True):
    """What a read of a group saw: the keys that had a value."""

    call: Call
    seen: frozenset[Hashable]


def _keys(calls: Sequence[Call]) -> tuple[dict[Hashable, Call], dict[Any, list[_Read]], str]:
    """Who wrote each key, and the reads of each group of keys. Also which key was written more than
    once, if one was: then reads tell nothing."""
    writers: dict[Hashable, Call] = {}
    groups: dict[frozenset[Hashable], list[_Read]] = {}
    values: dict[Hashable, Any] = {}
    repeated = ""
    for call in calls:
        parts = _parts(call.last if call.is_ok else call.invoke)
        if [f for f, _, _ in parts] == ["w"]:
            key = element(parts[0][1])
            if not call.is_failed and writers.setdefault(key, call) is not call:
                repeated = f"key {formatting.value(key)} was written more than once"
        elif any(f != "r" for f, _, _ in parts):
            raise Unfit("a transaction reads a group of keys, or writes one key", call.invoke.index)
        elif call.is_ok:
            saw = {element(key): value for _, key, value in parts if value is not None}
            for key, value in saw.items():
                if values.setdefault(key, value) != value:
                    repeated = f"key {formatting.value(key)} had more than one value"
            group = frozenset(element(key) for _, key, _ in parts)
            groups.setdefault(group, []).append(_Read(call, frozenset(saw)))
    return writers, groups, repeated


def _parts(op: Op) -> Sequence[Sequence[Any]]:
    parts = op.value
    lists = (list, tuple)
    is_list = isinstance(parts, lists) and all(isinstance(p, lists) and len(p) == 3 for p in parts)
    if not is_list:
        raise Unfit(f'expected [["r", key, value], ...], not {formatting.value(parts)}', op.index)
    return parts  # type: ignore[no-any-return]


def _forks(reads: Sequence[_Read]) -> list[tuple[_Read, _Read]]:
    """Pairs of reads that cannot be ordered. If there is any, there is one among neighbours when
    they are sorted by how much they saw, since where each is in the next all are in line."""
    different = {read.seen: read for read in reversed(reads)}
    ordered = sorted(different.values(), key=lambda read: len(read.seen))
    return [(one, other) for one, other in pairwise(ordered) if not one.seen <= other.seen]


def _fork(one: _Read, other: _Read, writers: Mapping[Hashable, Call], count: int) -> Violation:
    a, b = in_order(one.seen - other.seen)[0], in_order(other.seen - one.seen)[0]
    x, y = formatting.value(a), formatting.value(b)
    text = f"{who(one.call)} saw the write of key {x} and not that of key {y}, "
    text += f"{who(other.call)} the other way round"
    edges: list[Edge] = []
    for key, name, sees, lacks in ((a, x, one, other), (b, y, other, one)):
        writer = writers.get(key, sees.call)  # without one, the edge to itself is not drawn
        edges.append(edge(writer, sees.call, "wr", name))
        edges.append(edge(lacks.call, writer, "rw", f"{name} is missing"))
    core = (one.call, *(writers[key] for key in (a, b) if key in writers))
    rule = Rule(
        Code.LONG_FORK, "long fork", "long fork: two clients saw two writes in opposite orders"
    )
    return Violation(rule, text + in_all(count, "forks"), other.call, core, edges)


# Reversed causality: a write is seen, and one is not that was over before it began.


class CausalReverse(KeyByKey):
    """The workload `causal-reverse`: `write` a value of its own; `read`, answered all of them.

    Invalid where a read has a value, and lacks one that was acknowledged before the write of the
    first was called. Strict serializability forbids it.
    """

    name = "causal-reverse"
    fs = ("write", "read")

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data` has the reads that are `errors`, each with what is missing."""
        writes: dict[Hashable, Call] = {}
        for call in calls_of(calls, "write"):
            writes.setdefault(element(call.invoke.value), call)
        place = {value: i for i, value in enumerate(writes)}  # in the order of their calls
        acked = dict.fromkeys(writes, FOREVER)
        for write in reversed(by_end(answered(calls, "write"))):
            acked[element(write.invoke.value)] = write.end
        order = sorted(writes, key=acked.__getitem__)
        times = [acked[value] for value in order]
        reads = by_end(answered(calls, "read"))
        errors: list[dict[str, Any]] = []
        count, wrong = 0, None
        for read in reads:
            seen = writes.keys() & set(elements(read))
            if not seen:
                continue
            latest = writes[max(seen, key=place.__getitem__)]
            since = latest.invoke.time
            due = bisect_left(times, since)  # acknowledged before the latest was called
            if due == sum(map(since.__gt__, map(acked.__getitem__, seen))):
                continue
            count += 1
            if len(errors) < LISTED:
                missing = [value for value in order[:due] if value not in seen]
                row = {name: v for name, v in shown(read.last).items() if name != "value"}
                errors.append(row | {"missing": in_order(missing), "expected-count": due})
                wrong = wrong or _unseen(read, latest, writes[missing[0]])
        data = {"errors": errors, "error-count": count}
        return OfKey(data, wrong, None if reads else NO_READS)


class Comments(CausalReverse):
    """The workload `comments`, which is judged as `causal-reverse`."""

    name = "comments"


def _unseen(read: Call, latest: Call, write: Call) -> Violation:
    new, old = formatting.value(latest.invoke.value), formatting.value(write.invoke.value)
    text = f"{who(read)} read {new} without {old}, which had been written before {new} was begun"
    edges = (
        edge(write, latest, "rt"),
        edge(latest, read, "wr", new),
        edge(read, write, "rw", f"{old} is missing"),
    )
    said = f"a read saw the write of {new}, but not the earlier write of {old}"
    return Violation(
        Rule(Code.EARLIER_WRITE_MISSING, "earlier write missing", said),
        text,
        read,
        (write, latest),
        edges,
    )


# Sequential: what one process wrote in order is seen in that order.


class Sequential(KeyByKey):
    """The workload `sequential`: a process inserts the parts of a key one after the other; `read`
    asks for them one by one, the last part first, and is answered [key, [part, ...]], null for a
    part that is not there.

    Invalid where a null comes after a part: the earlier part was asked for later, and is missing.
    What inserts is called `write`, `add` or `insert`, and is not judged.
    """

    name = "sequential"
    fs = ("write", "add", "insert", "read")

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data` counts reads that found all parts, not all, or none, and has the bad ones."""
        rows = [(call, *_keyed(call.last)) for call in answered(calls, "read")]
        for call, _, parts in rows:
            if not isinstance(parts, (list, type(None))):
                raise Unfit(f"a read returns [key, [part, ...]], not {parts!r}", call.last.index)
        rows = [(call, key, parts or []) for call, key, parts in rows]
        bad = [row for row in rows if _is_bad(row[2])]
        data: dict[str, Any] = {
            "all-count": sum(bool(parts) and None not in parts for _, _, parts in rows),
            "some-count": sum(None in parts for _, _, parts in rows),
            "none-count": sum(not any(p is not None for p in parts) for _, _, parts in rows),
            "bad-count": len(bad),
            "bad": [[key, parts] for _, key, parts in bad[:LISTED]],
        }
        if bad:
            return OfKey(data, _gap(*bad[0], calls))
        return OfKey(data, lacks=None if rows else NO_READS)


def _keyed(op: Op) -> tuple[Any, Any]:
    """The key of an operation and its value without it, however the history has them."""
    if op.key is not UNSET:
        return op.key, op.value
    if not isinstance(op.value, list) or len(op.value) != 2:
        raise Unfit(f"expected [key, value], not {formatting.value(op.value)}", op.index)
    return op.value[0], op.value[1]


def _is_bad(parts: Sequence[Any]) -> bool:
    first = next((i for i, part in enumerate(parts) if part is not None), len(parts))
    return None in parts[first:]


def _gap(read: Call, key: Any, parts: Sequence[Any], calls: Sequence[Call]) -> Violation:
    """The read, and the writes of its key: one for all parts, or one each."""
    missing = max(i for i, part in enumerate(parts) if part is None)
    there = max(i for i, part in enumerate(parts[:missing]) if part is not None)
    later = formatting.value(parts[there])
    text = f"{who(read)} found {later} of key {formatting.value(key)}, and then not what had been "
    text += "inserted before it"
    rule = Rule(
        Code.EARLIER_WRITE_MISSING,
        "earlier part missing",
        "a read saw a client's later insert, but not its earlier one",
    )
    writes = [c for c in calls if c.invoke.f != "read" and _is_of(c.invoke, key)]
    if len(writes) == len(parts):
        writes = [writes[-1 - missing], writes[-1 - there]]
    elif len(writes) != 1:
        return Violation(rule, text, read)
    old, new = writes[0], writes[-1]
    edges = [edge(old, new, "process"), edge(new, read, "wr", later)]
    edges += [edge(read, old, "rw", "an earlier part is missing")]
    return Violation(rule, text, read, writes, edges)


def _is_of(op: Op, key: Any) -> bool:
    return (
        op.key == key or op.value == key or (isinstance(op.value, list) and op.value[:1] == [key])
    )


# Causal: one process at a time reads and writes a register, and sees what it did.


class Causal(KeyByKey):
    """The workload `causal`: per key `read-init`, `write` 1, `read`, `write` 2, `read`, one after
    the other, each answered with its `position` and the `link` to the one before.

    Invalid where a read has another value than was written last (0 or null before the first), or a
    link is neither "init" nor the last position. A write without an answer may happen at any time.
    """

    name = "causal"
    fs = ("read-init", "read", "write")

    def check(self, history: History, budget: Budget) -> Result:
        """Unknown where no operation was answered."""
        if not any(call.is_ok for call in history.calls):
            return Result.unknown(
                Code.NO_SUCCESSFUL_OPERATIONS.finding("no operation was answered")
            )
        return super().check(history, budget)

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data` has the first `error`."""
        value: Any = 0
        pending: list[Any] = []
        last: Call | None = None
        has_links = False
        for call in calls:
            op = call.completion
            if call.invoke.f == "write" and call.is_unsure:
                pending.append(call.invoke.value)
            if op is None or not call.is_ok:
                continue
            # our own clients say the link in `observed`
            link = history.details.get(op.index, {}).get("link", op.observed)
            has_links |= link is not UNSET
            before = None if last is None or last.last.position is UNSET else last.last.position
            if link not in (UNSET, "init", before):
                error = f"is linked to {formatting.value(link)}, not to {formatting.value(before)}"
                return _broken(call, last, Code.CAUSAL_WRONG_LINK, "wrong link", error)
            if op.f == "write":
                value = op.value
            elif (op.value or 0) != value:
                if op.value not in pending:
                    error = f"returned {formatting.value(op.value)}, not {formatting.value(value)}"
                    return _broken(call, last, Code.CAUSAL_WRONG_VALUE, "wrong value", error)
                value = op.value
                pending.remove(value)
            last = call
        no_links = Code.MISSING_FIELD.finding(
            "no operation says what it is linked to", field="link"
        )
        return OfKey({}, lacks=no_links if last and not has_links else None)


def _broken(call: Call, last: Call | None, code: Code, name: str, error: str) -> OfKey:
    before = () if last is None else (last,)
    edges = tuple(edge(one, call, "process", "the one before") for one in before)
    text = f"{who(call)}'s {call.invoke.f} {error}"
    rule = Rule(code, name, f"causal order is broken: a {call.invoke.f} {error}")
    return OfKey({"error": text}, Violation(rule, text, call, before, edges))


# Adya's G2: two transactions each read what the other inserts.


class WriteSkew(KeyByKey):
    """The workload `adya`: `insert` [key, [a, b]], one of the two null, inserts into one of two
    tables if a query finds that neither has a row of the key.

    Invalid where two inserts succeeded for one key. Serializability forbids it (G2).
    """

    name = "adya"
    fs = ("insert",)

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data` counts keys, those with one insert and those with more."""
        by_key = grouped(calls, lambda call: element(_keyed(call.invoke)[0]))
        keys = {key: answered(some, "insert") for key, some in by_key.items()}
        illegal = {key: oks for key, oks in keys.items() if len(oks) > 1}
        legal = sum(len(oks) == 1 for oks in keys.values())
        data: dict[str, Any] = {
            "key-count": len(keys),
            "legal-count": legal,
            "illegal-count": len(illegal),
            "illegal": {str(key): len(oks) for key, oks in illegal.items()},
        }
        if not illegal:
            lacks = Code.NO_SUCCESSFUL_OPERATIONS.finding("no insert succeeded", operation="insert")
            return OfKey(data, lacks=None if legal else lacks)
        key, (one, other, *_) = next(iter(illegal.items()))
        text = f"{who(one)} and {who(other)} both inserted a row of key {formatting.value(key)}, "
        text += "which each does only if there is none" + in_all(len(illegal), "such keys")
        edges = (edge(one, other, "rw", "found no row"), edge(other, one, "rw", "found no row"))
        said = "write skew: two transactions both inserted a row, where only one may"
        return OfKey(
            data, Violation(Rule(Code.WRITE_SKEW, "write skew", said), text, other, (one,), edges)
        )
