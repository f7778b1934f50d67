"""The inner loops of the transaction checker: sorting, inferring and scheduling events.

An event is a number; so is a chain, a sequence of events each of which precedes the next. Each loop
is a kernel: it is compiled for long histories (checker/base/jit.py).

Source of the clocks: Mattern 1989, Virtual time and global states of distributed systems; of rule
ORDER: Biswas and Enea, On the complexity of checking transactional consistency, OOPSLA 2019.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.linearizability.encode.arrays import beyond

ORDER, ANTI, APART = range(3)  # the rules of `infer`
DONE, FULL, CLOSED = range(3)  # how `infer` ended
NEVER = 1 << 30  # the position of an event that a chain does not have


class Writers(NamedTuple):
    """Who writes each key: rows by key, chain and position. Key x has the groups from
    `first_group[x]` to before `first_group[x + 1]`; group g is of the chain `chain[g]` and has the
    rows from `begin[g]` to before `begin[g + 1]`."""

    txn: Any
    key: Any
    place: Any  # of the transaction in its chain
    first_group: Any
    chain: Any
    begin: Any


class Versions(NamedTuple):
    """Who writes and reads each version: transaction t writes the rows from `first_write[t]` to
    before `first_write[t + 1]`, each a `key`. The version of row w is number `keys` + w, the first
    one of key x is number x; version v is read by `reader[first_reader[v]:first_reader[v + 1]]`.
    `of_read` has the version that each read saw."""

    first_write: Any
    key: Any
    first_reader: Any
    reader: Any
    of_read: Any


class Edges(NamedTuple):
    """`source` comes before `target`. `cause` is what an edge of that `kind` rests on: the row of a
    read, a key, or a refuted guess. Only the first so many are in use."""

    source: Any
    target: Any
    kind: Any
    cause: Any


def _add(edges: Any, count: int, source: int, target: int, kind: int, cause: int) -> int:
    edges.source[count], edges.target[count] = source, target
    edges.kind[count], edges.cause[count] = kind, cause
    return count + 1


def linked(nodes: int, source: Any, value: Any, count: int) -> tuple[Any, Any]:
    """The values of the edges that leave each node: those of v are `after[first[v]:first[v + 1]]`,
    in the order of the edges."""
    first = np.zeros(nodes + 1, np.int32)
    for e in range(count):
        first[source[e] + 1] += 1
    for v in range(nodes):
        first[v + 1] += first[v]
    place = first.copy()
    after = np.empty(count, np.int32)
    for e in range(count):
        v = source[e]
        after[place[v]] = value[e]
        place[v] += 1
    return first, after


def in_order(nodes: int, first: Any, after: Any) -> tuple[Any, int]:
    """The nodes, each after all that precede it, and how many they are: fewer than all where there
    is a cycle. (Kahn 1962.)"""
    waits = np.zeros(nodes, np.int32)
    for e in range(first[nodes]):
        waits[after[e]] += 1
    order = np.empty(nodes, np.int32)
    count = 0
    for v in range(nodes):
        if waits[v] == 0:
            order[count] = v
            count += 1
    i = 0
    while i < count:
        v = order[i]
        i += 1
        for e in range(first[v], first[v + 1]):
            w = after[e]
            waits[w] -= 1
            if waits[w] == 0:
                order[count] = w
                count += 1
    return order, count


def cover(order: Any, txns: int, halves: int, first: Any, before: Any) -> tuple[Any, Any, int]:
    """Few chains that have every transaction in them: each goes on the chain whose end it follows.
    `before` has the events before each. The chains, the places in them, and how many they are."""
    chain = np.zeros(txns, np.int32)
    place = np.zeros(txns, np.int32)
    is_end = np.zeros(txns, np.bool_)
    count = 0
    for i in range(len(order)):
        v = order[i]
        if v >= halves * txns or v % halves:
            continue
        t = v // halves
        best = -1
        for e in range(first[v], first[v + 1]):
            a = before[e]
            u = a // halves
            if a < halves * txns and a % halves == halves - 1 and is_end[u]:
                if best < 0 or place[u] > place[best]:
                    best = u
        if best < 0:
            chain[t] = count
            count += 1
        else:
            chain[t] = chain[best]
            place[t] = place[best] + 1
            is_end[best] = False
        is_end[t] = True
    return chain, place, count


def spread(
    order: Any, first: Any, after: Any, last: Any, next_: Any, later: Any, sooner: Any
) -> None:
    """Bring the clocks up to date: `last[v, c]` is the position in chain c of the last event that
    is v or precedes it, `next_[v, c]` that of the first that is v or follows it. Only what has
    changed goes on: `later` marks the events whose `last` has, `sooner` those whose `next_` has."""
    width = last.shape[1]
    for i in range(len(order)):
        v = order[i]
        if later[v]:
            for e in range(first[v], first[v + 1]):
                w = after[e]
                change = 0
                for c in range(width):
                    change |= last[v, c] > last[w, c]
                    last[w, c] = max(last[w, c], last[v, c])
                if change:
                    later[w] = 1
    for i in range(len(order) - 1, -1, -1):
        v = order[i]
        for e in range(first[v], first[v + 1]):
            w = after[e]
            if sooner[w]:
                change = 0
                for c in range(width):
                    change |= next_[w, c] < next_[v, c]
                    next_[v, c] = min(next_[v, c], next_[w, c])
                if change:
                    sooner[v] = 1


def infer(
    rule: int,
    halves: int,
    to_end: int,
    reads: Any,
    writers: Any,
    position: Any,
    seen: Any,
    last: Any,
    next_: Any,
    marked: Any,
    later: Any,
    sooner: Any,
    edges: Any,
    count: int,
) -> tuple[int, int]:
    """Add the edges that one rule forces and that do not follow yet, for writers W1, W2 of a key
    and a reader R of what W1 wrote:

    ORDER  W2 ended before R started: W2 is before W1, or R would have seen it.
    ANTI   W1 is before W2: R started before W2 ended.
    APART  W2 started before W1 ended: it ended before W1 started (snapshot isolation). Here
           `reads` has a row for each write, with W1 as both reader and writer.

    An event of a transaction is `halves * t` (its start) or that + `halves` - 1 (its end);
    `to_end`: writers are in the order of their ends alone. `seen` are the clocks that the premises
    are looked up in, `last` and `next_` those that the edges go into at once (often the same as
    `seen`). Only premises at `marked` events are looked at; those whose clocks change are marked in
    `later` and `sooner`. Returns the number of edges, and whether it is DONE, there was no room
    (FULL), or the last edge closes a cycle (CLOSED)."""
    reader, key, origin = reads
    event_chain, event_place = position
    width = last.shape[1]
    half = halves - 1
    for i in range(len(reader)):
        r, x, t1 = reader[i], key[i], origin[i]
        event = halves * t1 + half if rule != ORDER and t1 >= 0 else halves * r
        if not marked[event]:
            continue
        for g in range(writers.first_group[x], writers.first_group[x + 1]):
            c = writers.chain[g]
            begin, end = writers.begin[g], writers.begin[g + 1]
            if rule == ANTI:  # the first writer of the chain that is after W1
                limit = next_[event, c] - 1 - (half if to_end else 0) if t1 >= 0 else -1
                j = beyond(writers.place, begin, end, limit // halves)
                if j < end and writers.txn[j] == t1:
                    j += 1
                if j == end or writers.txn[j] == r:
                    continue
                a, b = halves * r, halves * writers.txn[j] + half
            else:  # the last one that had ended, or with APART started
                limit = seen[event, c] - (half if rule == ORDER else 0)
                j = beyond(writers.place, begin, end, limit // halves) - 1
                if j >= begin and writers.txn[j] == r:
                    j -= 1
                if j < begin or writers.txn[j] == t1:
                    continue
                a, b = halves * writers.txn[j] + half, halves * t1 + (half if to_end else 0)
            if b >= 0 and last[b, event_chain[a]] >= event_place[a]:
                continue
            if count == len(edges.source):
                return count, FULL
            if b < 0:  # R saw the first value: it is before every writer, yet after this one
                return _add(edges, count, halves * r, a, ANTI, i), CLOSED
            count = _add(edges, count, a, b, rule, x if rule == APART else i)
            if last[a, event_chain[b]] >= event_place[b]:
                return count, CLOSED
            for d in range(width):
                last[b, d] = max(last[b, d], last[a, d])
                next_[a, d] = min(next_[a, d], next_[b, d])
            later[b] = 1
            sooner[a] = 1
    return count, DONE


def schedule(
    wished: Any,
    nodes: int,
    halves: int,
    keys: int,
    apart: int,
    first: Any,
    before: Any,
    versions: Any,
) -> tuple[Any, int, int, int]:
    """Run the transactions in the order `wished`, each as soon as what it waits for is done, which
    is done on demand. An event waits for those `before` it; an end also for the starts of those who
    still have to read what it overwrites; with `apart` a start for the end of another writer of its
    keys. The events as they came, how many, and, where one waited for itself, the last two writers
    on that cycle that stood as they did by chance: the first before the second; else -1, -1."""
    txns = len(versions.first_write) - 1
    events, reader = halves * txns, versions.reader
    look = first.copy()  # the next one before each event to look at
    unread = versions.first_reader.copy()  # the next reader of each version to look at
    writer = np.full(keys, -1, np.int32)
    version = np.arange(keys)
    open_ = np.full(keys, -1, np.int32)  # who has started to write the key
    is_done = np.zeros(nodes, np.bool_)
    waits = np.zeros(nodes, np.bool_)
    order = np.empty(nodes, np.int32)
    count = 0
    stack = np.empty(nodes + 1, np.int32)
    chance = np.empty(nodes + 1, np.int32)  # who came first by chance, so that the event waits
    for i in range(len(wished)):
        if is_done[wished[i]]:
            continue
        top = 0
        stack[0] = wished[i]
        waits[stack[0]] = True
        while top >= 0:
            v = stack[top]
            t = v // halves
            while look[v] < first[v + 1] and is_done[before[look[v]]]:
                look[v] += 1
            b = before[look[v]] if look[v] < first[v + 1] else -1  # what v waits for
            other = -1
            if v < events and b < 0:
                if apart and v % halves == 0:
                    for w in range(versions.first_write[t], versions.first_write[t + 1]):
                        u = open_[versions.key[w]]
                        if u >= 0:
                            b = halves * u + halves - 1
                            other = u
                            break
                if b < 0 and v % halves == halves - 1:
                    for w in range(versions.first_write[t], versions.first_write[t + 1]):
                        x = versions.key[w]
                        g = version[x]
                        end = versions.first_reader[g + 1]
                        while unread[g] < end and is_done[halves * reader[unread[g]]]:
                            unread[g] += 1
                        j = unread[g]
                        while j < end and (reader[j] == t or is_done[halves * reader[j]]):
                            j += 1  # its own reads are no reason to wait
                        if j < end:
                            b = halves * reader[j]
                            other = writer[x]
                            for e in range(first[halves * t], first[halves * t + halves]):
                                if before[e] == halves * other + halves - 1:
                                    other = -1  # which came first for certain
                                    break
                            break
            if b < 0:
                is_done[v] = True
                waits[v] = False
                order[count] = v
                count += 1
                top -= 1
                if v < events:
                    for w in range(versions.first_write[t], versions.first_write[t + 1]):
                        x = versions.key[w]
                        if v % halves == halves - 1:
                            writer[x] = t
                            version[x] = keys + w
                            open_[x] = -1
                        elif apart:
                            open_[x] = t
                continue
            chance[top] = other
            if waits[b]:
                while True:
                    if chance[top] >= 0:
                        return order, count, chance[top], stack[top] // halves
                    if stack[top] == b:
                        return order, count, -1, -1
                    top -= 1
            top += 1
            stack[top] = b
            waits[b] = True
    return order, count, -1, -1


def replay(order: Any, halves: int, keys: int, apart: int, versions: Any, reads: Any) -> bool:
    """Run events on a store: whether each transaction, when it starts, finds what it read, and,
    with `apart`, nobody else writes its keys until it ends."""
    txns = len(versions.first_write) - 1
    store = np.full(keys, -1, np.int32)
    open_ = np.full(keys, -1, np.int32)
    first_read, read_key, origin = reads
    for i in range(len(order)):
        v = order[i]
        if v >= halves * txns:
            continue
        t = v // halves
        if v % halves == 0:
            for j in range(first_read[t], first_read[t + 1]):
                if store[read_key[j]] != origin[j]:
                    return False
        for w in range(versions.first_write[t], versions.first_write[t + 1]):
            x = versions.key[w]
            if v % halves == 0 and apart:
                if open_[x] >= 0:
                    return False
                open_[x] = t
            if v % halves == halves - 1:
                store[x] = t
                open_[x] = -1
    return True


def commit(
    order: Any,
    keys: int,
    first: Any,
    before: Any,
    versions: Any,
    reads: Any,
    position: Any,
    width: int,
) -> tuple[int, int, int]:
    """Commit the transactions in this order, where each sees those before it in the graph and the
    last writer of each of its keys, and all that these saw (parallel snapshot isolation). Whether
    each finds what it read as the newest version that it sees: -1, -1, -1, or else the reader, with
    the two writers whose order, which was chance, should be another one (-1: none was)."""
    txns = len(versions.first_write) - 1
    chain, place = position
    first_read, _, origin = reads
    sees = np.full((len(chain), width), -1, np.int32)
    writer = np.full(keys, -1, np.int32)
    version = np.arange(keys)  # the newest of each key
    overwrote = np.full(keys + len(versions.key), -1, np.int32)  # who came after each version
    earlier = np.full(len(versions.key), -1, np.int32)  # who came before each write
    for i in range(len(order)):
        t = order[i]
        for e in range(first[t], first[t + 1]):
            for c in range(width):
                sees[t, c] = max(sees[t, c], sees[before[e], c])
        if t < txns:
            for w in range(versions.first_write[t], versions.first_write[t + 1]):
                u = earlier[w] = writer[versions.key[w]]
                if u >= 0:
                    for c in range(width):
                        sees[t, c] = max(sees[t, c], sees[u, c])
            for j in range(first_read[t], first_read[t + 1]):
                t1, t2 = origin[j], overwrote[versions.of_read[j]]
                if t2 < 0 or sees[t, chain[t2]] < place[t2]:
                    continue
                v = t  # go back to t2 by what must be, until there is only chance
                while v != t2:
                    step = -1
                    for e in range(first[v], first[v + 1]):
                        if sees[before[e], chain[t2]] >= place[t2]:
                            step = before[e]
                    if step < 0:
                        for w in range(versions.first_write[v], versions.first_write[v + 1]):
                            u = earlier[w]
                            if u >= 0 and sees[u, chain[t2]] >= place[t2]:
                                return t, u, v
                    v = step
                return t, t1, t2 if t1 >= 0 else -1
            for w in range(versions.first_write[t], versions.first_write[t + 1]):
                x = versions.key[w]
                overwrote[version[x]] = t
                writer[x], version[x] = t, keys + w
        sees[t, chain[t]] = max(sees[t, chain[t]], place[t])
    return -1, -1, -1


def at_once(
    is_atomic: int,
    by_session: int,
    by_time: int,
    times: Any,
    versions: Any,
    reads: Any,
    writers: Any,
    edges: Any,
    count: int,
) -> tuple[int, int]:
    """Add an edge from W2 to W1 wherever one read a key from W1 and had seen W2, which wrote it
    too: by any of its reads or, where asked, since W2 came earlier in its session or had returned
    before it was called (`is_atomic`: read atomic), or only by a read that it made before
    (monotonic atomic view). Kinds and causes are those of ORDER. Returns as `infer` does."""
    chain, place, call, returned = times  # the last by the rows of `writers`
    first_read, read_key, origin = reads
    for r in range(len(first_read) - 1):
        for i in range(first_read[r], first_read[r + 1]):
            x, t1 = read_key[i], origin[i]
            others = (first_read[r + 1] if is_atomic else i) - first_read[r]
            groups = writers.first_group[x + 1] - writers.first_group[x]
            for j in range(others + (groups if by_session else 0)):
                if j < others:
                    t2 = origin[first_read[r] + j]
                    if t2 < 0 or t2 == t1:
                        continue
                    begin, end = versions.first_write[t2], versions.first_write[t2 + 1]
                    w = beyond(versions.key, begin, end, x) - 1
                    if w < begin or versions.key[w] != x:
                        continue
                else:
                    g = writers.first_group[x] + j - others
                    begin, end, w = writers.begin[g], writers.begin[g + 1], -1
                    if writers.chain[g] == chain[r]:
                        w = beyond(writers.place, begin, end, place[r] - 1) - 1
                    elif by_time:
                        w = beyond(returned, begin, end, call[r] - 1) - 1
                    if w < begin or writers.txn[w] == t1:
                        continue
                    t2 = writers.txn[w]
                if count == len(edges.source):
                    return count, FULL
                if t1 < 0:
                    return _add(edges, count, r, t2, ANTI, i), CLOSED
                count = _add(edges, count, t2, t1, ORDER, i)
    return count, DONE


def reach(first: Any, leaving: Any, target: Any, start: int, end: int, limit: int) -> Any:
    """Go breadth first from one event until another is reached, by the edges before number `limit`.
    `leaving` has the numbers of those that leave each event. By which edge each was reached."""
    by = np.full(len(first), -1, np.int32)
    queue = [start]
    i = 0
    while i < len(queue) and by[end] < 0:
        v = queue[i]
        i += 1
        for e in leaving[first[v] : first[v + 1]]:
            if e < limit and by[target[e]] < 0 and target[e] != start:
                by[target[e]] = e
                queue.append(int(target[e]))
    return by
