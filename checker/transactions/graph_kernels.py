"""The inner loops of the transaction checker: sorting, inferring and scheduling events.

An event is a number; so is a chain, a sequence of events each of which precedes the next. Each loop
is a kernel: it is compiled for long histories (checker/base/jit.py).

Source of the clocks: Mattern 1989, Virtual time and global states of distributed systems; of rule
ORDER: Biswas and Enea, On the complexity of checking transactional consistency, OOPSLA 2019.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.linearizability.encode.arrays import upper_bound

WRITE_ORDER, ANTI_DEPENDENCY, NO_CONFLICT = range(3)  # the rules of `infer`
DONE, FULL, CYCLE = range(3)  # how `infer` ended
NO_POSITION = 1 << 30  # the position of an event that a chain does not have


class WriterIndex(NamedTuple):
    """Who writes each key: rows by key, chain and position. Key x has the groups from
    `first_group[x]` to before `first_group[x + 1]`; group g is of the chain `chain[g]` and has the
    rows from `begin[g]` to before `begin[g + 1]`."""

    txn: Any
    key: Any
    position: Any  # of the transaction in its chain
    first_group: Any
    chain: Any
    begin: Any


class VersionIndex(NamedTuple):
    """Who writes and reads each version: transaction t writes the rows from `first_write[t]` to
    before `first_write[t + 1]`, each a `key`. The version of row w is number `keys` + w, the first
    one of key x is number x; version v is read by `reader[first_reader[v]:first_reader[v + 1]]`.
    `read_version` has the version that each read saw."""

    first_write: Any
    key: Any
    first_reader: Any
    reader: Any
    read_version: Any


class EdgeColumns(NamedTuple):
    """`source` comes before `target`. `cause` is what an edge of that `kind` rests on: the row of a
    read, a key, or a refuted guess. Only the first so many are in use."""

    source: Any
    target: Any
    kind: Any
    cause: Any


def _add_edge(edges: Any, count: int, source: int, target: int, kind: int, cause: int) -> int:
    edges.source[count], edges.target[count] = source, target
    edges.kind[count], edges.cause[count] = kind, cause
    return count + 1


def build_adjacency(node_count: int, source: Any, value: Any, count: int) -> tuple[Any, Any]:
    """The values of the edges that leave each node: those of v are `after[first[v]:first[v + 1]]`,
    in the order of the edges."""
    offsets = np.zeros(node_count + 1, np.int32)
    for e in range(count):
        offsets[source[e] + 1] += 1
    for v in range(node_count):
        offsets[v + 1] += offsets[v]
    cursor = offsets.copy()
    values = np.empty(count, np.int32)
    for e in range(count):
        v = source[e]
        values[cursor[v]] = value[e]
        cursor[v] += 1
    return offsets, values


def topological_sort(node_count: int, offsets: Any, succs: Any) -> tuple[Any, int]:
    """The nodes, each after all that precede it, and how many they are: fewer than all where there
    is a cycle. (Kahn 1962.)"""
    in_degree = np.zeros(node_count, np.int32)
    for e in range(offsets[node_count]):
        in_degree[succs[e]] += 1
    order = np.empty(node_count, np.int32)
    count = 0
    for v in range(node_count):
        if in_degree[v] == 0:
            order[count] = v
            count += 1
    i = 0
    while i < count:
        v = order[i]
        i += 1
        for e in range(offsets[v], offsets[v + 1]):
            w = succs[e]
            in_degree[w] -= 1
            if in_degree[w] == 0:
                order[count] = w
                count += 1
    return order, count


def greedy_chain_cover(
    order: Any, txn_count: int, per_txn: int, offsets: Any, preds: Any
) -> tuple[Any, Any, int]:
    """Few chains that have every transaction in them: each goes on the chain whose end it follows.
    `preds` has the events before each. The chains, the places in them, and how many they are."""
    chain = np.zeros(txn_count, np.int32)
    position = np.zeros(txn_count, np.int32)
    is_end = np.zeros(txn_count, np.bool_)
    count = 0
    for i in range(len(order)):
        v = order[i]
        if v >= per_txn * txn_count or v % per_txn:
            continue
        t = v // per_txn
        best = -1
        for e in range(offsets[v], offsets[v + 1]):
            a = preds[e]
            u = a // per_txn
            if a < per_txn * txn_count and a % per_txn == per_txn - 1 and is_end[u]:
                if best < 0 or position[u] > position[best]:
                    best = u
        if best < 0:
            chain[t] = count
            count += 1
        else:
            chain[t] = chain[best]
            position[t] = position[best] + 1
            is_end[best] = False
        is_end[t] = True
    return chain, position, count


def propagate_clocks(
    order: Any,
    offsets: Any,
    succs: Any,
    last_before: Any,
    first_after: Any,
    before_changed: Any,
    after_changed: Any,
) -> None:
    """Bring the clocks up to date: `last[v, c]` is the position in chain c of the last event that
    is v or precedes it, `next_[v, c]` that of the first that is v or follows it. Only what has
    changed goes on: `before_changed` marks the events whose `last_before` has, `after_changed` those whose `first_after` has."""
    width = last_before.shape[1]
    for i in range(len(order)):
        v = order[i]
        if before_changed[v]:
            for e in range(offsets[v], offsets[v + 1]):
                w = succs[e]
                change = 0
                for c in range(width):
                    change |= last_before[v, c] > last_before[w, c]
                    last_before[w, c] = max(last_before[w, c], last_before[v, c])
                if change:
                    before_changed[w] = 1
    for i in range(len(order) - 1, -1, -1):
        v = order[i]
        for e in range(offsets[v], offsets[v + 1]):
            w = succs[e]
            if after_changed[w]:
                change = 0
                for c in range(width):
                    change |= first_after[w, c] < first_after[v, c]
                    first_after[v, c] = min(first_after[v, c], first_after[w, c])
                if change:
                    after_changed[v] = 1


def infer_edges(
    rule: int,
    per_txn: int,
    end_to_end: int,
    reads: Any,
    writers: Any,
    position: Any,
    clocks: Any,
    last_before: Any,
    first_after: Any,
    changed: Any,
    before_changed: Any,
    after_changed: Any,
    edges: Any,
    count: int,
) -> tuple[int, int]:
    """Add the edges that one rule forces and that do not follow yet, for writers W1, W2 of a key
    and a reader R of what W1 wrote:

    ORDER  W2 ended before R started: W2 is before W1, or R would have seen it.
    ANTI   W1 is before W2: R started before W2 ended.
    APART  W2 started before W1 ended: it ended before W1 started (snapshot isolation). Here
           `reads` has a row for each write, with W1 as both reader and writer.

    An event of a transaction is `halves * t` (its start) or that + `per_txn` - 1 (its end);
    `end_to_end`: writers are in the order of their ends alone. `clocks` are the clocks that the premises
    are looked up in, `last_before` and `first_after` those that the edges go into at once (often the same as
    `clocks`). Only premises at `changed` events are looked at; those whose clocks change are marked in
    `before_changed` and `after_changed`. Returns the number of edges, and whether it is DONE, there was no room
    (FULL), or the last edge closes a cycle (CLOSED)."""
    reader, key, read_writer = reads
    event_chain, event_position = position
    width = last_before.shape[1]
    end_offset = per_txn - 1
    for i in range(len(reader)):
        r, x, t1 = reader[i], key[i], read_writer[i]
        event = per_txn * t1 + end_offset if rule != WRITE_ORDER and t1 >= 0 else per_txn * r
        if not changed[event]:
            continue
        for g in range(writers.first_group[x], writers.first_group[x + 1]):
            c = writers.chain[g]
            begin, end = writers.begin[g], writers.begin[g + 1]
            if rule == ANTI_DEPENDENCY:  # the first writer of the chain that is after W1
                limit = (
                    first_after[event, c] - 1 - (end_offset if end_to_end else 0) if t1 >= 0 else -1
                )
                j = upper_bound(writers.position, begin, end, limit // per_txn)
                if j < end and writers.txn[j] == t1:
                    j += 1
                if j == end or writers.txn[j] == r:
                    continue
                a, b = per_txn * r, per_txn * writers.txn[j] + end_offset
            else:  # the last one that had ended, or with APART started
                limit = clocks[event, c] - (end_offset if rule == WRITE_ORDER else 0)
                j = upper_bound(writers.position, begin, end, limit // per_txn) - 1
                if j >= begin and writers.txn[j] == r:
                    j -= 1
                if j < begin or writers.txn[j] == t1:
                    continue
                a, b = (
                    per_txn * writers.txn[j] + end_offset,
                    per_txn * t1 + (end_offset if end_to_end else 0),
                )
            if b >= 0 and last_before[b, event_chain[a]] >= event_position[a]:
                continue
            if count == len(edges.source):
                return count, FULL
            if b < 0:  # R saw the first value: it is before every writer, yet after this one
                return _add_edge(edges, count, per_txn * r, a, ANTI_DEPENDENCY, i), CYCLE
            count = _add_edge(edges, count, a, b, rule, x if rule == NO_CONFLICT else i)
            if last_before[a, event_chain[b]] >= event_position[b]:
                return count, CYCLE
            for d in range(width):
                last_before[b, d] = max(last_before[b, d], last_before[a, d])
                first_after[a, d] = min(first_after[a, d], first_after[b, d])
            before_changed[b] = 1
            after_changed[a] = 1
    return count, DONE


def schedule_events(
    preferred: Any,
    node_count: int,
    per_txn: int,
    key_count: int,
    no_conflict: int,
    offsets: Any,
    preds: Any,
    versions: Any,
) -> tuple[Any, int, int, int]:
    """Run the transactions in the order `preferred`, each as soon as what it waits for is done, which
    is done on demand. An event waits for those `preds` it; an end also for the starts of those who
    still have to read what it overwrites; with `no_conflict` a start for the end of another writer of its
    keys. The events as they came, how many, and, where one waited for itself, the last two writers
    on that cycle that stood as they did by chance: the first before the second; else -1, -1."""
    txn_count = len(versions.first_write) - 1
    events, reader = per_txn * txn_count, versions.reader
    cursor = offsets.copy()  # the next one before each event to look at
    unread = versions.first_reader.copy()  # the next reader of each version to look at
    writer = np.full(key_count, -1, np.int32)
    version = np.arange(key_count)
    open_writer = np.full(key_count, -1, np.int32)  # who has started to write the key
    is_done = np.zeros(node_count, np.bool_)
    on_stack = np.zeros(node_count, np.bool_)
    order = np.empty(node_count, np.int32)
    count = 0
    stack = np.empty(node_count + 1, np.int32)
    # who came first by chance, so that the event waits
    unforced = np.empty(node_count + 1, np.int32)
    for i in range(len(preferred)):
        if is_done[preferred[i]]:
            continue
        top = 0
        stack[0] = preferred[i]
        on_stack[stack[0]] = True
        while top >= 0:
            v = stack[top]
            t = v // per_txn
            while cursor[v] < offsets[v + 1] and is_done[preds[cursor[v]]]:
                cursor[v] += 1
            blocker = preds[cursor[v]] if cursor[v] < offsets[v + 1] else -1  # what v waits for
            other = -1
            if v < events and blocker < 0:
                if no_conflict and v % per_txn == 0:
                    for w in range(versions.first_write[t], versions.first_write[t + 1]):
                        u = open_writer[versions.key[w]]
                        if u >= 0:
                            blocker = per_txn * u + per_txn - 1
                            other = u
                            break
                if blocker < 0 and v % per_txn == per_txn - 1:
                    for w in range(versions.first_write[t], versions.first_write[t + 1]):
                        x = versions.key[w]
                        g = version[x]
                        end = versions.first_reader[g + 1]
                        while unread[g] < end and is_done[per_txn * reader[unread[g]]]:
                            unread[g] += 1
                        j = unread[g]
                        while j < end and (reader[j] == t or is_done[per_txn * reader[j]]):
                            j += 1  # its own reads are no reason to wait
                        if j < end:
                            blocker = per_txn * reader[j]
                            other = writer[x]
                            for e in range(offsets[per_txn * t], offsets[per_txn * t + per_txn]):
                                if preds[e] == per_txn * other + per_txn - 1:
                                    other = -1  # which came first for certain
                                    break
                            break
            if blocker < 0:
                is_done[v] = True
                on_stack[v] = False
                order[count] = v
                count += 1
                top -= 1
                if v < events:
                    for w in range(versions.first_write[t], versions.first_write[t + 1]):
                        x = versions.key[w]
                        if v % per_txn == per_txn - 1:
                            writer[x] = t
                            version[x] = key_count + w
                            open_writer[x] = -1
                        elif no_conflict:
                            open_writer[x] = t
                continue
            unforced[top] = other
            if on_stack[blocker]:
                while True:
                    if unforced[top] >= 0:
                        return order, count, unforced[top], stack[top] // per_txn
                    if stack[top] == blocker:
                        return order, count, -1, -1
                    top -= 1
            top += 1
            stack[top] = blocker
            on_stack[blocker] = True
    return order, count, -1, -1


def verify_schedule(
    order: Any, per_txn: int, key_count: int, no_conflict: int, versions: Any, reads: Any
) -> bool:
    """Run events on a store: whether each transaction, when it starts, finds what it read, and,
    with `no_conflict`, nobody else writes its keys until it ends."""
    txn_count = len(versions.first_write) - 1
    store = np.full(key_count, -1, np.int32)
    open_writer = np.full(key_count, -1, np.int32)
    first_read, read_key, read_writer = reads
    for i in range(len(order)):
        v = order[i]
        if v >= per_txn * txn_count:
            continue
        t = v // per_txn
        if v % per_txn == 0:
            for j in range(first_read[t], first_read[t + 1]):
                if store[read_key[j]] != read_writer[j]:
                    return False
        for w in range(versions.first_write[t], versions.first_write[t + 1]):
            x = versions.key[w]
            if v % per_txn == 0 and no_conflict:
                if open_writer[x] >= 0:
                    return False
                open_writer[x] = t
            if v % per_txn == per_txn - 1:
                store[x] = t
                open_writer[x] = -1
    return True


def check_psi_commit_order(
    order: Any,
    key_count: int,
    offsets: Any,
    preds: Any,
    versions: Any,
    reads: Any,
    positions: Any,
    width: int,
) -> tuple[int, int, int]:
    """Commit the transactions in this order, where each sees those before it in the graph and the
    last writer of each of its keys, and all that these saw (parallel snapshot isolation). Whether
    each finds what it read as the newest version that it sees: -1, -1, -1, or else the reader, with
    the two writers whose order, which was chance, should be another one (-1: none was)."""
    txn_count = len(versions.first_write) - 1
    chain, position = positions
    first_read, _, read_writer = reads
    clock = np.full((len(chain), width), -1, np.int32)
    writer = np.full(key_count, -1, np.int32)
    version = np.arange(key_count)  # the newest of each key
    # who came after each version
    next_writer = np.full(key_count + len(versions.key), -1, np.int32)
    prev_writer = np.full(len(versions.key), -1, np.int32)  # who came before each write
    for i in range(len(order)):
        t = order[i]
        for e in range(offsets[t], offsets[t + 1]):
            for c in range(width):
                clock[t, c] = max(clock[t, c], clock[preds[e], c])
        if t < txn_count:
            for w in range(versions.first_write[t], versions.first_write[t + 1]):
                u = prev_writer[w] = writer[versions.key[w]]
                if u >= 0:
                    for c in range(width):
                        clock[t, c] = max(clock[t, c], clock[u, c])
            for j in range(first_read[t], first_read[t + 1]):
                t1, t2 = read_writer[j], next_writer[versions.read_version[j]]
                if t2 < 0 or clock[t, chain[t2]] < position[t2]:
                    continue
                v = t  # go back to t2 by what must be, until there is only chance
                while v != t2:
                    pred = -1
                    for e in range(offsets[v], offsets[v + 1]):
                        if clock[preds[e], chain[t2]] >= position[t2]:
                            pred = preds[e]
                    if pred < 0:
                        for w in range(versions.first_write[v], versions.first_write[v + 1]):
                            u = prev_writer[w]
                            if u >= 0 and clock[u, chain[t2]] >= position[t2]:
                                return t, u, v
                    v = pred
                return t, t1, t2 if t1 >= 0 else -1
            for w in range(versions.first_write[t], versions.first_write[t + 1]):
                x = versions.key[w]
                next_writer[version[x]] = t
                writer[x], version[x] = t, key_count + w
        clock[t, chain[t]] = max(clock[t, chain[t]], position[t])
    return -1, -1, -1


def infer_direct_visibility(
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
    (monotonic atomic view). Kinds and causes are those of ORDER. Returns as `infer_edges` does."""
    chain, position, call, returned = times  # the last by the rows of `writers`
    first_read, read_key, read_writer = reads
    for r in range(len(first_read) - 1):
        for i in range(first_read[r], first_read[r + 1]):
            x, t1 = read_key[i], read_writer[i]
            others = (first_read[r + 1] if is_atomic else i) - first_read[r]
            groups = writers.first_group[x + 1] - writers.first_group[x]
            for j in range(others + (groups if by_session else 0)):
                if j < others:
                    t2 = read_writer[first_read[r] + j]
                    if t2 < 0 or t2 == t1:
                        continue
                    begin, end = versions.first_write[t2], versions.first_write[t2 + 1]
                    w = upper_bound(versions.key, begin, end, x) - 1
                    if w < begin or versions.key[w] != x:
                        continue
                else:
                    g = writers.first_group[x] + j - others
                    begin, end, w = writers.begin[g], writers.begin[g + 1], -1
                    if writers.chain[g] == chain[r]:
                        w = upper_bound(writers.position, begin, end, position[r] - 1) - 1
                    elif by_time:
                        w = upper_bound(returned, begin, end, call[r] - 1) - 1
                    if w < begin or writers.txn[w] == t1:
                        continue
                    t2 = writers.txn[w]
                if count == len(edges.source):
                    return count, FULL
                if t1 < 0:
                    return _add_edge(edges, count, r, t2, ANTI_DEPENDENCY, i), CYCLE
                count = _add_edge(edges, count, t2, t1, WRITE_ORDER, i)
    return count, DONE


def breadth_first_search(
    offsets: Any, out_edges: Any, target: Any, start: int, end: int, limit: int
) -> Any:
    """Go breadth first from one event until another is reached, by the edges before number `limit`.
    `out_edges` has the numbers of those that leave each event. By which edge each was reached."""
    parent_edge = np.full(len(offsets), -1, np.int32)
    queue = [start]
    i = 0
    while i < len(queue) and parent_edge[end] < 0:
        v = queue[i]
        i += 1
        for e in out_edges[offsets[v] : offsets[v + 1]]:
            if e < limit and parent_edge[target[e]] < 0 and target[e] != start:
                parent_edge[target[e]] = e
                queue.append(int(target[e]))
    return parent_edge
