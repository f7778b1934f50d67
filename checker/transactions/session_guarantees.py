"""Decide the session guarantees and PRAM, for a history of single reads and writes.

A *session* is the operations of one process that record the same `session`, or none. An
indeterminate write follows the earlier operations of its session, but precedes none, because it may
take effect at any later time.

The session guarantees are from Terry et al., "Session Guarantees for Weakly Consistent Replicated
Data" (PDIS 1994). One holds if each key's versions have an order in which:

- a write follows the versions of its key that its session wrote or read before, and
- each read *reflects* the writes in this table, by returning their version or a later one.

| Guarantee | A read reflects |
|---|---|
| read your writes | the earlier writes of its session |
| monotonic reads | the writes that its session read earlier |
| monotonic writes | for each of those, the earlier writes of the writer's session |
| writes follow reads | for each of those, the writes that the writer's session had read before |

Terry et al. state the last two for the contents of servers, which a history does not show. Here a
client's successive reads take their place.

PRAM holds if, for each session, its reads and all writes have a legal order that respects every
session's order (Lipton and Sandberg, 1988). Sessions may disagree about the order of writes.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

import numpy as np

from weaklink.checker.interface import CheckBudget, Verdict
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.transactions.cycle_proof import CycleProof, ProofStep
from weaklink.checker.transactions.isolation_levels import (
    MONOTONIC_READS,
    MONOTONIC_WRITES,
    PRAM,
    READ_YOUR_WRITES,
    SEQUENTIAL,
    IsolationLevel,
)
from weaklink.checker.transactions.micro_ops import INITIAL_WRITER
from weaklink.checker.transactions.reads_from import ReadsFrom
from weaklink.checker.transactions.solver import LevelResult, check_level
from weaklink.harness.base.gc_paused import gc_paused

_OPS_PER_BUDGET_POLL = 1000


def check_session_level(
    reads_from: ReadsFrom, level: IsolationLevel, budget: CheckBudget
) -> LevelResult:
    """Check one of SESSION_LEVELS. Each transaction must be a single read or write of a register.

    Reads of values that no committed write explains are ignored: see `ReadsFrom.anomalies`.
    """
    if level == PRAM:
        return _check_pram(reads_from, budget)
    with gc_paused():
        accesses = _list_accesses(reads_from)
        order = _VersionOrder(accesses, level)
        for count, access in enumerate(accesses):
            if count % _OPS_PER_BUDGET_POLL == 0 and (limit := budget.exceeded_limit()):
                return LevelResult(Verdict.UNKNOWN, cause=limit)
            order.add_edges(access)
        proof = _find_read_of_own_later_write(accesses) or order.find_contradiction()
    if proof is None:
        return LevelResult(Verdict.VALID)
    return LevelResult(Verdict.INVALID, proof=proof)


def _check_pram(reads_from: ReadsFrom, budget: CheckBudget) -> LevelResult:
    """Check that each session's reads, together with the writes, are sequentially consistent."""
    process = reads_from.process
    readers, read_keys, sources = reads_from.reads
    writers, written_keys = reads_from.writes
    for session in np.unique(process[readers]):
        if limit := budget.exceeded_limit():
            return LevelResult(Verdict.UNKNOWN, cause=limit)
        is_own = process[readers] == session
        # The writes of other sessions can come last, and those of other keys anywhere.
        seen_sessions = process[sources[is_own & (sources != INITIAL_WRITER)]]
        is_relevant = np.isin(process[writers], [session, *np.unique(seen_sessions)])
        is_relevant &= np.isin(written_keys, read_keys[is_own])
        view = np.union1d(readers[is_own], writers[is_relevant])
        result = check_level(reads_from.restrict_to(view.tolist()), SEQUENTIAL, budget)
        if result.verdict != Verdict.VALID:
            return result
    return LevelResult(Verdict.VALID)


class _Access(NamedTuple):
    """A read or a write. `writer` is the write that it read, or the write itself."""

    txn: int
    call: int
    session: int
    key: int
    writer: int
    is_indeterminate: bool

    @property
    def is_write(self) -> bool:
        return self.writer == self.txn


def _list_accesses(reads_from: ReadsFrom) -> list[_Access]:
    """Return the reads and the committed writes, in the order of their calls."""
    readers, read_keys, sources = reads_from.reads
    writers, written_keys = reads_from.writes
    txns = np.append(readers, writers)
    sources = np.append(sources, writers)
    columns = (
        reads_from.txn_id[txns],
        reads_from.call[txns],
        reads_from.process[txns],
        np.append(read_keys, written_keys),
        np.where(sources == INITIAL_WRITER, INITIAL_WRITER, reads_from.txn_id[sources]),
        reads_from.ret[txns] == FOREVER,
    )
    order = np.argsort(reads_from.call[txns])
    return list(map(_Access, *(column[order].tolist() for column in columns)))


def _find_read_of_own_later_write(accesses: Sequence[_Access]) -> CycleProof | None:
    """Find a write that would have to follow its own version, which its session read before."""
    first_reads: dict[tuple[int, int], _Access] = {}
    for access in accesses:
        read = first_reads.setdefault((access.session, access.writer), access)
        if access.is_write and read is not access:
            steps = _make_steps([access, read, access])
            return CycleProof(steps, steps)
    return None


def _make_steps(path: Sequence[_Access]) -> tuple[ProofStep, ...]:
    """Return the steps of a path in which each operation read the last, or shares its session."""
    steps = []
    for earlier, later in pairwise(path):
        if later.writer == earlier.txn:
            step = ProofStep(earlier.txn, later.txn, "wr", "", later.key, later.txn, earlier.txn)
        else:
            step = ProofStep(earlier.txn, later.txn, "session")
        steps.append(step)
    return tuple(steps)


class _Version(NamedTuple):
    key: int
    writer: int


class _VersionOrder:
    """The graph of the orders that one guarantee requires among the versions of each key.

    An edge says that its source is not newer than its target. A node is a `_Version`, or the number
    of a read, which stands for the newest version of the key that its session has read so far.
    Without the latter, a read would need an edge from every version that was read before it.
    """

    def __init__(self, accesses: Sequence[_Access], level: IsolationLevel) -> None:
        self._level = level
        self._accesses = {access.txn: access for access in accesses}
        # By session and key, in the order of calls.
        self._writes: dict[tuple[int, int], list[_Access]] = defaultdict(list)
        self._reads: dict[tuple[int, int], list[_Access]] = defaultdict(list)
        for access in accesses:
            if not access.is_write:
                self._reads[access.session, access.key].append(access)
            elif not access.is_indeterminate:
                self._writes[access.session, access.key].append(access)
        # By a reader's session and then a writer's, the read that has seen the latest write.
        self._furthest_reads: dict[int, dict[int, _Access]] = defaultdict(dict)
        # By edge, the operations that continue the path from its source to its target.
        self._paths: dict[tuple[Hashable, Hashable], tuple[_Access, ...]] = {}

    def add_edges(self, access: _Access) -> None:
        """Add the orders that an operation requires. Pass them in the order of their calls."""
        version = _Version(access.key, access.writer)
        if access.is_write:
            self._paths[_Version(access.key, INITIAL_WRITER), version] = ()
            required = [
                *self._find_last_write(access, access.key),
                *self._find_last_read(access, access.key),
            ]
            for node in required:
                self._paths[node, version] = (access,)
            return

        for node, path in self._list_reflected(access):
            self._paths.setdefault((node, version), (*path, access))
        self._paths[version, access.txn] = (access,)
        for node in self._find_last_read(access, access.key):
            self._paths[node, access.txn] = ()
        if access.writer != INITIAL_WRITER:
            write = self._accesses[access.writer]
            furthest = self._furthest_reads[access.session]
            known = furthest.setdefault(write.session, access)
            if self._accesses[known.writer].call < write.call:
                furthest[write.session] = access

    def _list_reflected(self, read: _Access) -> Iterator[tuple[Hashable, tuple[_Access, ...]]]:
        """Yield the nodes that a read must reflect, each with the operations that lead to it."""
        find_last = self._find_last_read
        if self._level in (READ_YOUR_WRITES, MONOTONIC_WRITES):
            find_last = self._find_last_write
        if self._level in (READ_YOUR_WRITES, MONOTONIC_READS):
            for node in find_last(read, read.key):
                yield node, ()
            return
        for earlier_read in self._furthest_reads[read.session].values():
            write = self._accesses[earlier_read.writer]
            for node in find_last(write, read.key):
                yield node, (write, earlier_read)

    def _find_last_write(self, access: _Access, key: int) -> list[Hashable]:
        """Return the node of the session's last write of `key` before `access`, if there is one."""
        writes = _select_last_before(self._writes.get((access.session, key), ()), access)
        return [_Version(key, write.txn) for write in writes]

    def _find_last_read(self, access: _Access, key: int) -> list[Hashable]:
        """Return the node of the session's last read of `key` before `access`, if there is one."""
        reads = _select_last_before(self._reads.get((access.session, key), ()), access)
        return [read.txn for read in reads]

    def find_contradiction(self) -> CycleProof | None:
        """Return a cycle through two different versions, or None if an order exists."""
        import networkx as nx

        graph: nx.DiGraph[Hashable] = nx.DiGraph(list(self._paths))
        for component in nx.strongly_connected_components(graph):
            versions = sorted(node for node in component if isinstance(node, _Version))
            if len(versions) < 2:
                continue
            # The oldest is the initial version, if that is on a cycle.
            oldest = versions[0]
            paths_back = nx.single_target_shortest_path(graph, oldest)
            nearest = min(versions[1:], key=lambda version: len(paths_back[version]))
            return self._prove(
                [*nx.shortest_path(graph, oldest, nearest), *paths_back[nearest][1:]]
            )
        return None

    def _prove(self, nodes: Sequence[Hashable]) -> CycleProof:
        """Convert a cycle of the graph, which starts and ends with one version, to a proof."""
        cycle: list[ProofStep] = []
        premises: list[ProofStep] = []
        path: list[_Access] = []
        for source, target in pairwise(nodes):
            if isinstance(source, _Version):
                if source.writer == INITIAL_WRITER:
                    continue
                path = [self._accesses[source.writer]]
            if not path:  # Every version follows the initial one.
                continue
            path += self._paths[source, target]
            if not isinstance(target, _Version):
                continue
            steps = _make_steps(path)
            write = path[0]
            last = path[-1]
            if target.writer == INITIAL_WRITER:
                missed = ProofStep(last.txn, write.txn, "rw", "overwritten", last.key, last.txn)
                return CycleProof((missed, *steps), (missed, *steps))
            if last.is_write:
                cycle += steps
            else:
                premises += steps
                cycle.append(
                    ProofStep(
                        write.txn,
                        last.writer,
                        "ww",
                        "order",
                        last.key,
                        last.txn,
                        last.writer,
                        steps,
                    )
                )
        return CycleProof(tuple(cycle), (*premises, *cycle))


def _select_last_before(accesses: Sequence[_Access], access: _Access) -> Sequence[_Access]:
    """Return the last of `accesses` that was called before `access`, or nothing."""
    end = bisect_left(accesses, access.call, key=attrgetter("call"))
    return accesses[max(end - 1, 0) : end]
