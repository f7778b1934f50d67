"""Kafka: logs that messages are sent to and polled from, each message at an offset of its own.

The offsets that sends and polls tell give every log its order. What a client sent or polled then
contradicts that order, or another client, or it does not: each contradiction has a name, which is
Jepsen's (jepsen.tests.kafka). Not all of them are wrong: see `Kafka`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import Unfit, answered, grouped
from weaklink.checker.base.violation import Rule, Violation, edge, in_all, who
from weaklink.checker.workloads.independent import (
    LISTED,
    KeyByKey,
    OfKey,
    element,
    in_order,
    shown,
)
from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History

TXNS = ("send", "poll", "txn")
ASSIGNS = ("assign", "subscribe")
ALLOWED = frozenset({"int-send-skip"})  # others may write between the messages of a transaction
REBALANCED = frozenset({"poll-skip", "nonmonotonic-poll"})  # allowed to those who subscribe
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
Unseen = dict[str, list[Hashable]]  # by key, the values of messages


class Kafka(KeyByKey):
    """The workload `kafka`: `assign` or `subscribe` [key, ...]; `send`, `poll` or `txn` of
    ["send", key, value], answered ["send", key, [offset, value]], and ["poll"], answered ["poll",
    {key: [[offset, value], ...]}].

    Invalid where there is an error other than `int-send-skip` and, if anybody subscribes,
    `poll-skip` and `nonmonotonic-poll`. Unknown where acknowledged messages were not polled, and
    nobody polled to the end of their log.
    """

    name = "kafka"
    fs = (*TXNS, *ASSIGNS, "crash", "debug-topic-partitions")

    def judge(self, calls: Sequence[Call], history: History) -> OfKey:
        """`data` has each kind of error, with its count and the first of them, and the greatest
        lag: how long after a newer message was there a poll did not have it."""
        every = [_txn(call, history) for call in calls]
        logs = Logs([txn for txn in every if txn.call.invoke.f in TXNS])
        kinds = _aborted, _inconsistent, _duplicates, _lost, _precommitted, _within
        errors = [error for kind in kinds for error in kind(logs)]
        errors += [*_between(logs, every, history), *_cycles(logs)]
        allowed = ALLOWED | (REBALANCED if answered(calls, "subscribe") else frozenset())
        unseen = _unseen(logs)
        bad = [error for error in errors if error.type not in allowed]
        bad += _missing(logs, unseen, _emptied(every))
        data = _report(errors, bad, unseen) | {"info-txn-causes": _causes(logs)}
        if history.timed:
            data["worst-realtime-lag"] = _worst_lag(every)
        if bad:
            return OfKey(data, replace(bad[0], words=bad[0].words + in_all(len(bad), "errors")))
        no_polls = Code.NO_SUCCESSFUL_OPERATIONS.finding("nothing was polled", operation="poll")
        lacks = None if logs.readers else no_polls
        if count := sum(map(len, unseen.values())):
            text = f"{count:,} acknowledged messages were not polled, and nobody polled to the end"
            lacks = Code.NO_FINAL_READ.finding(text, count=count)
        if nowhere := next((m for m in logs.readers if m not in logs.writer), None):
            text = f"{_message(*nowhere)} was polled, and the history has no send of it"
            lacks = Code.INCOMPLETE_HISTORY.finding(text, key=nowhere[0])
        return OfKey(data, lacks=lacks)


class Error(Violation, frozen=True, kw_only=True):
    """One contradiction, with the `detail` that Jepsen reports of it."""

    type: str  # Jepsen's name for the anomaly.
    detail: dict[str, Any]


class Txn(Struct, frozen=True, eq=False):
    """One operation: the (offset, value) of what it sent and polled, by key and in order. Offsets
    are None where they are not known."""

    call: Call
    sent: Pairs
    polled: Pairs
    rebalanced: Collection[str] = ()  # the keys that it was given, or lost, while it went on

    @property
    def keys(self) -> list[str]:
        """The keys that an assign or a subscribe names."""
        return list(map(str, self.call.invoke.value or ()))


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
        data["unseen"] = {
            "unseen": {key: len(values) for key, values in unseen.items()},
            "messages": {key: in_order(values)[:LISTED] for key, values in unseen.items()},
        }
    return data


def _error(name: str, txns: Sequence[Txn], text: str, detail: dict[str, Any], *kinds: str) -> Error:
    """The error of the last of these transactions. `kinds` are those of the edges from each to the
    next, in a circle. Without any, they are of one process."""
    *others, at = calls = [txn.call for txn in txns]
    edges = list(map(edge, calls, [*calls[1:], calls[0]], kinds or ["process"]))
    said = next(words for part, words in HEADLINES.items() if part in name)
    rule, fields = Rule(Code.KAFKA_ANOMALY, name, said), {"anomaly": name}
    words = f"{name}: {text}"
    return Error(rule, words, at, others, edges, fields=fields, type=name, detail=detail)


def _shown(error: Error) -> dict[str, Any]:
    return error.detail | {"ops": [shown(call.last) for call in (*error.core, error.at) if call]}


def _message(key: str, value: Hashable) -> str:
    return f"message {formatting.value(value)} of log {key}"


def _causes(logs: Logs) -> list[Any]:
    """Why transactions have an unknown outcome."""
    infos = (txn.call.last for txn in logs.txns if txn.call.is_unsure)
    errors = [op.error for op in infos if op.error is not UNSET]
    return list({str(error): error for error in errors}.values())


# What clients said.


def _txn(call: Call, history: History) -> Txn:
    if call.invoke.f not in TXNS:
        return Txn(call, {}, {})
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
                why = f'expected ["send", key, value] or ["poll"], not {formatting.value(part)}'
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
    raise Unfit(f"a poll returns [offset, value], not {formatting.value(pairs)}", call.last.index)


def _messages(pairs: Pairs) -> list[Message]:
    return [(key, value) for key, some in pairs.items() for _, value in some]


class Logs:
    """All transactions, and what they tell of the logs.

    `entries` has each log's known offsets in order, with the values that were seen at each. All
    that was polled counts, since polls should be right in any case. What was sent counts if its
    transaction must have committed. `indexes` says where among the entries each value is.
    """

    def __init__(self, txns: Sequence[Txn]) -> None:
        self.txns = txns
        self.writer = {message: txn for txn in txns for message in _messages(txn.sent)}
        self.readers: dict[Message, Txn] = {}  # the first that polled it and came out ok
        for txn in txns:
            for message in _messages(txn.polled) if txn.call.is_ok else ():
                self.readers.setdefault(message, txn)
        seen: dict[str, dict[int, dict[Hashable, None]]] = defaultdict(dict)
        for txn in txns:
            sent = txn.sent if self.is_committed(txn) else {}
            for key, pairs in (*txn.polled.items(), *sent.items()):
                for offset, value in pairs:
                    if offset is not None:
                        seen[key].setdefault(offset, {})[value] = None
        self.entries = {key: [(o, [*log[o]]) for o in sorted(log)] for key, log in seen.items()}
        self.indexes: dict[str, dict[Hashable, list[int]]] = defaultdict(dict)
        self.place: dict[Message, int] = {}  # the last index at which it is the first value
        for key, log in self.entries.items():
            for index, (_, values) in enumerate(log):
                self.place[key, values[0]] = index
                for value in values:
                    self.indexes[key].setdefault(value, []).append(index)

    def is_committed(self, txn: Txn) -> bool:
        """Whether a transaction must have taken effect: it was told so, or something that it sent
        was polled."""
        is_seen = txn.call.is_unsure and any(sent in self.readers for sent in _messages(txn.sent))
        return txn.call.is_ok or is_seen


# The errors. Each function finds one kind, or two that differ in a sign.


def _aborted(logs: Logs) -> Iterator[Error]:
    for (key, value), reader in logs.readers.items():
        writer = logs.writer.get((key, value))
        if writer is not None and writer.call.is_failed:
            text = f"{who(reader.call)} polled {_message(key, value)}, whose send had failed"
            yield _error("G1a", (writer, reader), text, {"key": key, "value": value}, "wr")


def _inconsistent(logs: Logs) -> Iterator[Error]:
    for key, log in logs.entries.items():
        for index, (offset, values) in enumerate(log):
            if len(values) > 1:
                text = f"offset {offset} of log {key} has {' and '.join(map(str, values[:3]))}"
                both = _who_told(logs, key, values[:2])
                detail = {"key": key, "offset": offset, "index": index, "values": in_order(values)}
                yield _error("inconsistent-offsets", both, text, detail)


def _who_told(logs: Logs, key: str, values: Iterable[Hashable]) -> list[Txn]:
    """One transaction for each of these messages, without those that are there twice."""
    both = [logs.writer.get((key, value)) or logs.readers.get((key, value)) for value in values]
    told = dict.fromkeys(filter(None, both))
    return list(told) or [txn for txn in logs.txns if key in txn.polled][:1]


def _duplicates(logs: Logs) -> Iterator[Error]:
    for key, log in logs.entries.items():
        for value, indexes in logs.indexes[key].items():
            if len(indexes) > 1:
                offsets = [log[index][0] for index in indexes]
                text = f"{_message(key, value)} is at offsets {' and '.join(map(str, offsets[:3]))}"
                detail = {"key": key, "value": value, "count": len(offsets), "offsets": offsets}
                yield _error("duplicate", _who_told(logs, key, [value]), text, detail)


def _lost(logs: Logs) -> Iterator[Error]:
    """Messages that nobody polled, though somebody polled a later one."""
    for key, polled in grouped(logs.readers, lambda message: message[0]).items():
        indexes = logs.indexes[key]
        first = {value: indexes[value][0] for _, value in polled if value in indexes}
        if not first:
            continue
        top = max(first, key=first.__getitem__)
        reader = logs.readers[key, top]
        for value, at in indexes.items():
            writer = logs.writer.get((key, value))
            if at[-1] <= first[top] and value not in first and writer and logs.is_committed(writer):
                text = f"nobody polled {_message(key, value)}, which {who(writer.call)} had sent, "
                text += f"though {who(reader.call)} polled {formatting.value(top)} after it"
                detail = {"key": key, "value": value, "index": at[0], "max-read-index": first[top]}
                yield _error("lost-write", (writer, reader), text, detail, "ww")


def _precommitted(logs: Logs) -> Iterator[Error]:
    for txn in logs.txns:
        for key, sent in txn.sent.items():
            own = {value for _, value in sent} & {value for _, value in txn.polled.get(key, ())}
            if own:
                value = in_order(own)[0]
                text = f"{who(txn.call)} polled {_message(key, value)} before it had committed it"
                yield _error("precommitted-read", [txn], text, {"key": key, "value": value})


def _within(logs: Logs) -> Iterator[Error]:
    """What one transaction polled, or sent, that skips messages or goes back."""
    for txn in logs.txns:
        for verb, parts in (("poll", txn.polled), ("send", txn.sent)):
            for key, pairs in parts.items():
                if verb == "poll" and key in txn.rebalanced:
                    continue
                for (_, one), (_, other) in pairwise(pairs):
                    yield from _step(logs, verb, key, one, other, txn)


def _step(
    logs: Logs, verb: str, key: str, one: Hashable, other: Hashable, *txns: Txn
) -> Iterator[Error]:
    """An error where the other message is not the next after the one: within a transaction, or from
    one to the next. From one transaction to the next, a producer may skip."""
    i, j = logs.place.get((key, one)), logs.place.get((key, other))
    inside = "int-" if len(txns) == 1 else ""
    if i is None or j is None or j == i + 1 or (j > i and verb == "send" and not inside):
        return
    text = (
        f"{who(txns[-1].call)} {'polled' if verb == 'poll' else 'sent'} {formatting.value(other)} "
    )
    text += f"of log {key} after {formatting.value(one)}"
    detail = {"key": key, "values": [one, other], "delta": j - i}
    if j <= i:
        text += ", which comes later" if j < i else ", once more"
        yield _error(f"{inside}nonmonotonic-{verb}", txns, text, detail)
    else:
        skipped = [values[0] for _, values in logs.entries[key][i + 1 : min(j, i + 1 + LISTED)]]
        text += f", without {formatting.value(skipped[0])}, which is between them"
        yield _error(f"{inside}{verb}-skip", txns, text, detail | {"skipped": skipped})


def _between(logs: Logs, every: Sequence[Txn], history: History) -> Iterator[Error]:
    """What a process polled, or sent, that skips messages or goes back from one of its transactions
    to the next. Polls go on where the last that came out ok had ended; a new assignment keeps the
    keys that it names."""
    ends: dict[Any, dict[tuple[str, str], tuple[Hashable, Txn]]] = defaultdict(dict)
    for txn in every:
        call, op = txn.call, txn.call.invoke
        last = ends[op.process]  # by verb and key: the last message, and its transaction
        if op.f in (*ASSIGNS, "crash") and call.completion is not None and not call.is_failed:
            is_anew = op.f == "crash" or history.details.get(op.index, {}).get("seek-to-beginning?")
            keys = set() if is_anew else set(txn.keys)
            ends[op.process] = {at: end for at, end in last.items() if at[1] in keys}
        for verb, parts in (("poll", txn.polled), ("send", {} if call.is_failed else txn.sent)):
            for key, pairs in parts.items():
                if pairs and (verb, key) in last:
                    one, before = last[verb, key]
                    yield from _step(logs, verb, key, one, pairs[0][1], before, txn)
                if pairs and (call.is_ok or verb == "send"):
                    last[verb, key] = pairs[-1][1], txn


def _unseen(logs: Logs) -> Unseen:
    """Acknowledged messages that nobody polled, by key."""
    unseen: Unseen = {}
    for (key, value), txn in logs.writer.items():
        if txn.call.is_ok and (key, value) not in logs.readers:
            unseen.setdefault(key, []).append(value)
    return unseen


def _emptied(every: Sequence[Txn]) -> dict[str, Txn]:
    """By key the last poll of all processes to which it was assigned, if that got nothing at all.
    One that had subscribed tells nothing: others may have been given the key."""
    assigned: dict[Any, list[str]] = {}
    last: dict[str, Txn] = {}
    for txn in every:
        op = txn.call.invoke
        if op.f in ASSIGNS:
            assigned[op.process] = txn.keys if txn.call.is_ok and op.f == "assign" else []
        elif op.f == "poll" and txn.call.is_ok:
            last |= dict.fromkeys(assigned.get(op.process, ()), txn)
    return {key: txn for key, txn in last.items() if not any(txn.polled.values())}


def _missing(logs: Logs, unseen: Unseen, emptied: Mapping[str, Txn]) -> Iterator[Error]:
    """Unseen messages that are lost: somebody polled to the end of the log after their send."""
    for key, values in unseen.items():
        for value in values:
            send, poll = logs.writer[key, value], emptied.get(key)
            if poll and send.call.end < poll.call.invoke.time:
                text = f"nobody polled {_message(key, value)}, which {who(send.call)} had sent; "
                text += f"{who(poll.call)} then found nothing more"
                yield _error("unseen", (send, poll), text, {}, "rt")


# Cycles: a transaction that polled what was sent only after it, by way of others.


def _cycles(logs: Logs) -> Iterator[Error]:
    """Transactions each of which polled from the one before, or was called after it had returned,
    in a circle. The times are a chain of nodes, a return each: who returns leads into it, and it
    leads to who is called next."""
    import networkx as nx

    txns = [txn for txn in logs.txns if logs.is_committed(txn)]
    number, count = {txn: i for i, txn in enumerate(txns)}, len(txns)
    returned = sorted((txn.call.end, i) for i, txn in enumerate(txns) if txn.call.is_ok)
    pairs = {(i, count + place) for place, (_, i) in enumerate(returned)}
    pairs |= set(pairwise(range(count, count + len(returned))))
    for i, txn in enumerate(txns):
        if place := bisect_left(returned, (txn.call.invoke.time, 0)):
            pairs.add((count + place - 1, i))
        writers = map(logs.writer.get, _messages(txn.polled) if txn.call.is_ok else ())
        pairs |= {(number[w], i) for w in writers if w in number and w is not txn}
    graph = nx.DiGraph(sorted(pairs))
    for group in nx.strongly_connected_components(graph):
        if len(group) == 1:
            continue
        start = min(group)  # a shortest cycle through the first transaction
        tree = nx.bfs_tree(graph.subgraph(group), start)  # its nodes are in order, nearest first
        around = nx.shortest_path(tree, start, next(v for v in tree if (v, start) in pairs))
        ids = [i for i in around if i < count]
        name = "G1c-realtime" if len(ids) < len(around) else "G1c"
        kinds = ["wr" if pair in pairs else "rt" for pair in pairwise([*ids, start])]
        circle = [txns[i] for i in ids]
        names = ", ".join(who(txn.call) for txn in circle)
        text = f"{names}: each polled from the one before or began after it, in a circle"
        yield _error(name, circle, text, {"key": next(iter(circle[0].sent), "")}, *kinds)


# Lag: for how long a log had had a newer message than a process had polled.


def _worst_lag(every: Sequence[Txn]) -> dict[str, Any]:
    txns = sorted((txn for txn in every if not txn.call.is_failed), key=lambda txn: txn.call.end)
    tops: dict[str, list[tuple[int, int]]] = defaultdict(list)  # each new highest offset, its time
    for txn in txns:
        for key, offset in _highest(txn).items():
            if not tops[key] or offset > tops[key][-1][0]:
                tops[key].append((offset, txn.call.end))
    worst: dict[str, Any] = {"time": 0, "lag": 0}
    reached: dict[Any, dict[str, int]] = defaultdict(dict)
    for txn in txns:
        op, known = txn.call.invoke, reached[txn.call.invoke.process]
        if txn.call.is_ok and op.f in ASSIGNS:
            reached[op.process] = {key: known.get(key, -1) for key in txn.keys if op.f == "assign"}
        elif txn.call.is_ok and op.f in ("poll", "txn"):
            known |= {key: max(top, known.get(key, -1)) for key, top in _highest(txn).items()}
            for key, offset in known.items():
                newer = bisect_left(tops[key], (offset + 1, 0))
                lag = op.time - tops[key][newer][1] if newer < len(tops[key]) else 0
                if lag > worst["lag"] * SECOND:
                    at = op.time / SECOND
                    worst = {"time": at, "process": op.process, "key": key, "lag": lag / SECOND}
    return worst


def _highest(txn: Txn) -> dict[str, int]:
    """The highest offset that a transaction told of each key."""
    highest: dict[str, int] = {}
    for key, pairs in (*txn.sent.items(), *txn.polled.items()):
        known = [offset for offset, _ in pairs if offset is not None]
        if known:
            highest[key] = max(*known, highest.get(key, -1))
    return highest
