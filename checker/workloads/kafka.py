"""Kafka: logs that messages are sent to and polled from, each message at an offset of its own.

The offsets that sends and polls tell give every log its order. What a client sent or polled then
contradicts that order, or another client, or it does not: each contradiction has a name, which is
Jepsen's (jepsen.tests.kafka). Not all of them are wrong: see `Kafka`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from itertools import pairwise
from typing import Any

import networkx as nx
from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.calls import Unfit, answered, by_end, grouped
from weaklink.checker.violation import Rule, Violation, edge, in_all, who
from weaklink.checker.workloads.judge import LISTED, OfKey, element, in_order, judge, shown
from weaklink.harness import wording
from weaklink.harness.contracts.checker import Budget, Result
from weaklink.harness.history import Call, History

FS = ("assign", "subscribe", "send", "poll", "txn", "crash", "debug-topic-partitions")
ALLOWED = frozenset({"int-send-skip"})  # others may write between the messages of a transaction
REBALANCED = frozenset({"poll-skip", "nonmonotonic-poll"})  # allowed to those who subscribe
SECOND = 1_000_000_000
EDGES = {  # between the two operations of an error, where they are not of one process
    "G1a": "wr",
    "lost-write": "ww",
    "unseen": "rt",
}
HEADLINES = {  # by a part of the error's name; the first that fits
    "G1a": "a message was delivered, though its send had failed",
    "inconsistent-offsets": "one offset of a log had two different messages",
    "duplicate": "a message is in its log twice",
    "lost-write": "an acknowledged message was lost",
    "unseen": "an acknowledged message was never delivered",
    "precommitted-read": "a transaction polled its own message before it was committed",
    "nonmonotonic-poll": "a consumer went back in its log",
    "nonmonotonic-send": "a producer's messages were stored out of order",
    "poll-skip": "a consumer skipped messages",
    "": "transactions on the logs contradict each other",
}

Message = tuple[str, Hashable]  # a log's key and the value of the message
Pairs = dict[str, list[tuple[int | None, Hashable]]]  # by key, (offset, value) in order
Unseen = dict[str, list[tuple[Hashable, Call]]]  # by key, messages with their sends


class Kafka:
    """The workload `kafka`: `assign` or `subscribe` [key, ...]; `send`, `poll` or `txn` of
    ["send", key, value], answered ["send", key, [offset, value]], and ["poll"], answered ["poll",
    {key: [[offset, value], ...]}].

    Invalid where there is an error other than `int-send-skip` and, if anybody subscribes,
    `poll-skip` and `nonmonotonic-poll`. Unknown where acknowledged messages were not polled, and
    nobody polled to the end of their log.
    """

    name = "kafka"

    def check(self, history: History, budget: Budget) -> Result:
        """`data` has each kind of error, with its count and the first of them, and the greatest
        lag: how long after a newer message was there a poll did not have it."""
        return judge(history, budget, FS, partial(_judge, history=history))


class Error(Struct, frozen=True):
    """One contradiction: what Jepsen reports of it, who is in it (the last is wrong), in words.
    `edges` has the kind of the edge from each call to the next, and to the first from the last."""

    type: str
    detail: dict[str, Any]
    calls: tuple[Call, ...]
    text: str
    edges: tuple[str, ...] = ()


class Txn(Struct, frozen=True):
    """One transaction: the (offset, value) of what it sent and polled, by key and in order. Offsets
    are None where they are not known."""

    call: Call
    sent: Pairs
    polled: Pairs
    rebalanced: Collection[str] = ()  # the keys that it was given, or lost, while it went on


def _judge(calls: Sequence[Call], history: History) -> OfKey:
    logs = Logs([_txn(c, history) for c in calls if c.invoke.f in ("send", "poll", "txn")])
    errors = [
        *_aborted(logs),
        *_inconsistent(logs),
        *_duplicates(logs),
        *_lost(logs),
        *_precommitted(logs),
        *_within(logs),
        *_between(logs, calls, history),
        *_cycles(logs),
    ]
    allowed = ALLOWED | (REBALANCED if answered(calls, "subscribe") else frozenset())
    unseen = _unseen(logs)
    bad = [error for error in errors if error.type not in allowed]
    bad += _missing(unseen, _emptied(logs, calls))
    data = _report(errors, bad, unseen) | {"info-txn-causes": _causes(logs)}
    if history.timed:
        data["worst-realtime-lag"] = _worst_lag(logs, calls)
    if bad:
        return OfKey(data, _wrong(bad))
    lacks = None if logs.readers else "nothing was polled"
    if unseen:
        count = sum(map(len, unseen.values()))
        lacks = f"{count:,} acknowledged messages were not polled, and nobody polled to the end"
    if nowhere := next((m for m in logs.readers if m not in logs.writer), None):
        lacks = f"{_message(*nowhere)} was polled, and the history has no send of it"
    return OfKey(data, lacks=lacks)


def _report(errors: Sequence[Error], bad: Sequence[Error], unseen: Unseen) -> dict[str, Any]:
    """Each kind of error, as Jepsen reports it."""
    by_type = grouped(errors, lambda error: error.type)
    data: dict[str, Any] = {
        "error-types": sorted([*by_type, *(["unseen"] if unseen else [])]),
        "bad-error-types": sorted({error.type for error in bad}),
    }
    for name, some in sorted(by_type.items()):
        data[name] = {"count": len(some), "errs": list(map(_shown, some[:LISTED]))}
    if unseen:
        messages = {key: [value for value, _ in some] for key, some in unseen.items()}
        data["unseen"] = {
            "unseen": {key: len(values) for key, values in messages.items()},
            "messages": {key: in_order(values)[:LISTED] for key, values in messages.items()},
        }
    return data


def _wrong(errors: Sequence[Error]) -> Violation:
    first = errors[0]
    more = in_all(len(errors), "errors")
    *others, at = first.calls
    kinds = first.edges or (EDGES.get(first.type, "process"),)
    pairs = pairwise([*first.calls, first.calls[0]])
    edges = [edge(*pair, kind) for pair, kind in zip(pairs, kinds, strict=False)]
    said = next(words for name, words in HEADLINES.items() if name in first.type)
    text = f"{first.type}: {first.text}{more}"
    return Violation(Rule(first.type, said), text, at, others, edges)


def _shown(error: Error) -> dict[str, Any]:
    return error.detail | {"ops": [shown(call.last) for call in error.calls]}


def _message(key: str, value: Hashable) -> str:
    return f"message {wording.value(value)} of log {key}"


def _causes(logs: Logs) -> list[Any]:
    """Why transactions have an unknown outcome."""
    infos = (txn.call.last for txn in logs.txns if txn.call.is_unsure)
    errors = [op.error for op in infos if op.error is not UNSET]
    return list({str(error): error for error in errors}.values())


# What clients said.


def _txn(call: Call, history: History) -> Txn:
    op = call.invoke if call.result is None else call.last
    sent: Pairs = {}
    polled: Pairs = {}
    for part in op.value if isinstance(op.value, (list, tuple)) else [None]:
        match part:
            case ["send", key, [offset, value]]:
                sent.setdefault(str(key), []).append((offset, element(value)))
            case ["send", key, value]:
                sent.setdefault(str(key), []).append((None, element(value)))
            case ["poll", {**logs}]:
                for key, pairs in logs.items():
                    pairs = [(offset, element(value)) for offset, value in _pairs(pairs, call)]
                    polled.setdefault(str(key), []).extend(pairs)
            case ["poll"] | ["poll", None]:
                pass
            case _:
                why = f'expected ["send", key, value] or ["poll"], not {wording.value(part)}'
                raise Unfit(why, op.index)
    log = history.details.get(op.index, {}).get("rebalance-log") or ()
    rebalanced = {str(key) for event in log for key in event.get("keys") or ()}
    return Txn(call, sent, polled, rebalanced)


def _pairs(pairs: Any, call: Call) -> Any:
    if isinstance(pairs, (list, tuple)) and all(
        isinstance(pair, (list, tuple)) and len(pair) == 2 and isinstance(pair[0], int | None)
        for pair in pairs
    ):
        return pairs
    raise Unfit(f"a poll returns [offset, value], not {wording.value(pairs)}", call.last.index)


class Logs:
    """All transactions, and what they tell of the logs.

    `offsets` has for each key and offset the values that were seen there: those that were polled,
    by whomever, since polls should be right in any case, and those that were sent by who must have
    committed: it was told so, or something that it sent was polled.
    """

    def __init__(self, txns: Sequence[Txn]) -> None:
        self.txns = txns
        self.by_call = {id(txn.call): txn for txn in txns}
        self.writer: dict[Message, Txn] = {}
        self.readers: dict[Message, Txn] = {}  # the first that polled it and came out ok
        for txn in txns:
            self.writer |= {(key, v): txn for key, sent in txn.sent.items() for _, v in sent}
            if txn.call.is_ok:
                for key, pairs in txn.polled.items():
                    for _, value in pairs:
                        self.readers.setdefault((key, value), txn)
        self.offsets: dict[str, dict[int, dict[Hashable, None]]] = defaultdict(dict)
        for txn in txns:
            parts = [txn.polled, txn.sent] if self.is_committed(txn) else [txn.polled]
            for key, pairs in ((key, pairs) for part in parts for key, pairs in part.items()):
                for offset, value in pairs:
                    if offset is not None:
                        self.offsets[key].setdefault(offset, {})[value] = None

    def is_committed(self, txn: Txn) -> bool:
        """Whether a transaction must have taken effect."""
        return txn.call.is_ok or (
            txn.call.is_unsure
            and any((key, v) in self.readers for key, sent in txn.sent.items() for _, v in sent)
        )

    @cached_property
    def order(self) -> dict[str, list[Hashable]]:
        """The messages of each log in order, one for each offset that is known."""
        return {
            key: [next(iter(log[offset])) for offset in sorted(log)]
            for key, log in self.offsets.items()
        }

    @cached_property
    def place(self) -> dict[Message, int]:
        """Where each message is in `order`, the last time."""
        return {(key, v): i for key, log in self.order.items() for i, v in enumerate(log)}

    def step(self, key: str, one: Hashable, other: Hashable) -> int:
        """How many places further a message is than another; 1 where that is not known."""
        i, j = self.place.get((key, one)), self.place.get((key, other))
        return 1 if i is None or j is None else j - i


# The errors. Each function finds one kind, or two that differ in a sign.


def _aborted(logs: Logs) -> Iterator[Error]:
    for (key, value), reader in logs.readers.items():
        writer = logs.writer.get((key, value))
        if writer is not None and writer.call.is_failed:
            text = f"{who(reader.call)} polled {_message(key, value)}, whose send had failed"
            yield _error("G1a", key, (writer, reader), text, value=value)


def _error(name: str, key: str, txns: Sequence[Txn], text: str, **detail: Any) -> Error:
    return Error(name, {"key": key, **detail}, tuple(txn.call for txn in txns), text)


def _inconsistent(logs: Logs) -> Iterator[Error]:
    for key, log in logs.offsets.items():
        for index, offset in enumerate(sorted(log)):
            values = list(log[offset])
            if len(values) > 1:
                text = f"offset {offset} of log {key} has {' and '.join(map(str, values[:3]))}"
                both = _who_told(logs, key, values[:2])
                detail = {"offset": offset, "index": index, "values": in_order(values)}
                yield _error("inconsistent-offsets", key, both, text, **detail)


def _who_told(logs: Logs, key: str, values: Iterable[Hashable]) -> list[Txn]:
    """One transaction for each of these messages, without those that are there twice."""
    both = [logs.writer.get((key, value)) or logs.readers.get((key, value)) for value in values]
    told = {id(txn): txn for txn in both if txn is not None}
    return list(told.values()) or [txn for txn in logs.txns if key in txn.polled][:1]


def _duplicates(logs: Logs) -> Iterator[Error]:
    for key, log in logs.offsets.items():
        places: dict[Hashable, list[int]] = defaultdict(list)
        for offset in sorted(log):
            for value in log[offset]:
                places[value].append(offset)
        for value, offsets in places.items():
            if len(offsets) > 1:
                text = f"{_message(key, value)} is at offsets {' and '.join(map(str, offsets[:3]))}"
                known = {"value": value, "count": len(offsets), "offsets": offsets}
                yield _error("duplicate", key, _who_told(logs, key, [value]), text, **known)


def _lost(logs: Logs) -> Iterator[Error]:
    """Messages that nobody polled, though somebody polled a later one."""
    polled: dict[str, list[Hashable]] = defaultdict(list)
    for key, value in logs.readers:
        polled[key].append(value)
    for key, values in polled.items():
        first: dict[Hashable, int] = {}
        last: dict[Hashable, int] = {}
        log = logs.offsets.get(key, {})
        for index, offset in enumerate(sorted(log)):
            for value in log[offset]:
                first.setdefault(value, index)
                last[value] = index
        top = max((v for v in values if v in first), key=lambda v: first[v], default=None)
        if top is None:
            continue
        for value, index in last.items():
            writer = logs.writer.get((key, value))
            if index > first[top] or (key, value) in logs.readers or writer is None:
                continue
            if logs.is_committed(writer):
                reader = logs.readers[key, top]
                text = f"nobody polled {_message(key, value)}, which {who(writer.call)} had sent, "
                text += f"though {who(reader.call)} polled {wording.value(top)} after it"
                detail = {"value": value, "index": first[value], "max-read-index": first[top]}
                yield _error("lost-write", key, (writer, reader), text, **detail)


def _precommitted(logs: Logs) -> Iterator[Error]:
    for txn in logs.txns:
        for key, sent in txn.sent.items():
            own = {value for _, value in sent} & {value for _, value in txn.polled.get(key, ())}
            if own:
                value = in_order(own)[0]
                text = f"{who(txn.call)} polled {_message(key, value)} before it had committed it"
                yield _error("precommitted-read", key, [txn], text, value=value)


def _within(logs: Logs) -> Iterator[Error]:
    """What one transaction polled, or sent, that skips messages or goes back."""
    for txn in logs.txns:
        for verb, parts in (("poll", txn.polled), ("send", txn.sent)):
            for key, pairs in parts.items():
                if verb == "poll" and key in txn.rebalanced:
                    continue
                for (_, one), (_, other) in pairwise(pairs):
                    yield from _step(logs, f"int-{{}}{verb}", key, (one, other), [txn])


def _step(
    logs: Logs, name: str, key: str, values: tuple[Hashable, Hashable], txns: Sequence[Txn]
) -> Iterator[Error]:
    """An error where the second message is not the next after the first."""
    delta = logs.step(key, *values)
    if delta == 1:
        return
    verb = "polled" if name.endswith("poll") else "sent"
    one, other = map(wording.value, values)
    text = f"{who(txns[-1].call)} {verb} {other} of log {key} after {one}"
    detail: dict[str, Any] = {"values": list(values), "delta": delta}
    if delta < 1:
        text += ", which comes later" if delta else ", once more"
        yield _error(name.format("nonmonotonic-"), key, txns, text, **detail)
        return
    start = logs.place[key, values[0]] + 1
    skipped = logs.order[key][start : start + min(delta - 1, LISTED)]
    text += f", without {wording.value(skipped[0])}, which is between them"
    name = f"{name.format('')}-skip"
    yield _error(name, key, txns, text, **detail, skipped=skipped)


def _between(logs: Logs, calls: Sequence[Call], history: History) -> Iterator[Error]:
    """What a process polled, or sent, that skips messages or goes back from one of its transactions
    to the next. Polls go on where the last that came out ok had ended; a new assignment keeps the
    keys that it names."""
    polls: dict[Any, dict[str, Txn]] = defaultdict(dict)
    sends: dict[Any, dict[str, Txn]] = defaultdict(dict)
    for call in calls:
        process = call.invoke.process
        txn = logs.by_call.get(id(call))
        if txn is None:
            if call.completion is not None and not call.is_failed:
                for last in (polls, sends):
                    last[process] = _kept(last[process], call, history)
            continue
        for key, pairs in txn.polled.items():
            before = polls[process].get(key)
            if before is not None and pairs:
                values = before.polled[key][-1][1], pairs[0][1]
                yield from _step(logs, "{}poll", key, values, (before, txn))
            if txn.call.is_ok and pairs:
                polls[process][key] = txn
        for key, pairs in txn.sent.items() if not txn.call.is_failed else ():
            before = sends[process].get(key)
            if before is not None and logs.step(key, before.sent[key][-1][1], pairs[0][1]) < 1:
                values = before.sent[key][-1][1], pairs[0][1]
                yield from _step(logs, "{}send", key, values, (before, txn))
            sends[process][key] = txn


def _kept(last: dict[str, Txn], call: Call, history: History) -> dict[str, Txn]:
    """What is left of the last transactions by key after this operation, which may assign keys."""
    if call.invoke.f == "crash":
        return {}
    if call.invoke.f not in ("assign", "subscribe"):
        return last
    if history.details.get(call.invoke.index, {}).get("seek-to-beginning?"):
        return {}
    keys = set(map(str, call.invoke.value or ()))
    return {key: txn for key, txn in last.items() if key in keys}


def _unseen(logs: Logs) -> Unseen:
    """Acknowledged messages that nobody polled, by key, each with its send."""
    unseen: Unseen = {}
    for (key, value), txn in logs.writer.items():
        if txn.call.is_ok and (key, value) not in logs.readers:
            unseen.setdefault(key, []).append((value, txn.call))
    return unseen


def _emptied(logs: Logs, calls: Sequence[Call]) -> dict[str, Call]:
    """By key the last poll of all processes to which it was assigned, if that got nothing at all.
    One that had subscribed tells nothing: others may have been given the key."""
    assigned: dict[Any, list[str]] = {}
    last: dict[str, Call] = {}
    for call in calls:
        process = call.invoke.process
        if call.invoke.f in ("assign", "subscribe"):
            keys = call.invoke.value if call.is_ok and call.invoke.f == "assign" else None
            assigned[process] = list(map(str, keys or ()))
        elif call.invoke.f == "poll" and call.is_ok:
            last |= dict.fromkeys(assigned.get(process, ()), call)
    return {
        key: call for key, call in last.items() if not any(logs.by_call[id(call)].polled.values())
    }


def _missing(unseen: Unseen, emptied: Mapping[str, Call]) -> Iterator[Error]:
    """Unseen messages that are lost: somebody polled to the end of the log after their send."""
    for key, messages in unseen.items():
        for value, send in messages:
            if key in emptied and send.end < emptied[key].invoke.time:
                text = f"nobody polled {_message(key, value)}, which {who(send)} had sent; "
                text += f"{who(emptied[key])} then found nothing more"
                yield Error("unseen", {}, (send, emptied[key]), text)


# Cycles: a transaction that polled what was sent only after it, by way of others.


def _cycles(logs: Logs) -> Iterator[Error]:
    """Transactions each of which polled from the one before, or was called after it had returned,
    in a circle. The times are a chain of nodes, a return each: who returns leads into it, and it
    leads to who is called next."""
    txns = [txn for txn in logs.txns if logs.is_committed(txn)]
    number = {id(txn): i for i, txn in enumerate(txns)}
    returned = sorted(
        (i for i, t in enumerate(txns) if t.call.is_ok), key=lambda i: txns[i].call.end
    )
    times = [txns[i].call.end for i in returned]
    count = len(txns)
    pairs = {(i, count + place) for place, i in enumerate(returned)}
    pairs |= {(count + place, count + place + 1) for place in range(len(returned) - 1)}
    for i, txn in enumerate(txns):
        place = bisect_left(times, txn.call.invoke.time)
        if place:
            pairs.add((count + place - 1, i))
        for key, polled in txn.polled.items() if txn.call.is_ok else ():
            writers = (logs.writer.get((key, value)) for _, value in polled)
            pairs |= {
                (number[id(w)], i)
                for w in writers
                if w is not None and id(w) in number and w is not txn
            }
    graph = nx.DiGraph(sorted(pairs))
    for group in nx.strongly_connected_components(graph):
        if len(group) == 1:
            continue
        around = _around(graph, group)
        circle = [txns[i] for i in around if i < count]
        name = "G1c-realtime" if len(circle) < len(around) else "G1c"
        kinds = tuple(
            "wr" if (number[id(one)], number[id(other)]) in pairs else "rt"
            for one, other in pairwise([*circle, circle[0]])
        )
        names = ", ".join(who(txn.call) for txn in circle)
        text = f"{names}: each polled from the one before or began after it, in a circle"
        error = _error(name, next(iter(circle[0].sent), ""), circle, text)
        yield replace(error, edges=kinds)


def _around(graph: nx.DiGraph[int], group: set[int]) -> list[int]:
    """A shortest cycle through the first transaction of a strongly connected group."""
    start = min(group)
    tree = nx.bfs_tree(graph.subgraph(group), start)  # its nodes are in order, the nearest first
    last = next(node for node in tree if graph.has_edge(node, start))
    return list(nx.shortest_path(tree, start, last))


# Lag: for how long a log had had a newer message than a process had polled.


def _worst_lag(logs: Logs, calls: Sequence[Call]) -> dict[str, Any]:
    tops: dict[str, list[tuple[int, int]]] = defaultdict(list)  # each new highest offset, its time
    for txn in sorted((t for t in logs.txns if not t.call.is_failed), key=lambda t: t.call.end):
        for key, offset in _highest(txn).items():
            if not tops[key] or offset > tops[key][-1][0]:
                tops[key].append((offset, txn.call.end))
    worst: dict[str, Any] = {"time": 0, "lag": 0}
    reached: dict[Any, dict[str, int]] = defaultdict(dict)
    for call in by_end(calls):
        process, asked = call.invoke.process, logs.by_call.get(id(call))
        if not call.is_ok:
            continue
        if call.invoke.f in ("assign", "subscribe"):
            known, keys = reached[process], map(str, call.invoke.value or ())
            is_assigned = call.invoke.f == "assign"
            reached[process] = {key: known.get(key, -1) for key in keys if is_assigned}
        elif asked is not None and call.invoke.f != "send":
            for key, offset in _highest(asked).items():
                reached[process][key] = max(offset, reached[process].get(key, -1))
            for key, offset in reached[process].items():
                newer = bisect_left(tops[key], (offset + 1, 0))
                if newer < len(tops[key]):
                    lag = call.invoke.time - tops[key][newer][1]
                    if lag > worst["lag"] * SECOND:
                        at = call.invoke.time / SECOND
                        worst = {"time": at, "process": process, "key": key, "lag": lag / SECOND}
    return worst


def _highest(txn: Txn) -> dict[str, int]:
    """The highest offset that a transaction told of each key."""
    highest: dict[str, int] = {}
    for key, pairs in (*txn.sent.items(), *txn.polled.items()):
        known = [offset for offset, _ in pairs if offset is not None]
        if known:
            highest[key] = max(*known, highest.get(key, -1))
    return highest
