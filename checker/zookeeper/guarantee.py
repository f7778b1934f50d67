"""The checker `zookeeper`: a history against what ZooKeeper promises, which is not linearizability.

Writes are linearizable, each session sees its own operations in its own order, and reads may be
old, but never older than what their session has seen (Hunt et al., USENIX ATC 2010, section 2.3).
Every reply carries the zxid of the state that it was answered from. With it the one legal order is
known, and each rule is a sort or one replay of the log.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

from weaklink.checker.encode.tasks import FOREVER
from weaklink.checker.zookeeper.finding import Finding, Force, anomaly
from weaklink.checker.zookeeper.levels import stated
from weaklink.checker.zookeeper.log import Log
from weaklink.checker.zookeeper.place import log_rules, witness
from weaklink.checker.zookeeper.replay import Replay
from weaklink.checker.zookeeper.request import (
    READ,
    SYNC,
    WRITE,
    Asked,
    Request,
    requests,
    who,
    zxid,
)
from weaklink.checker.zookeeper.search import ordered
from weaklink.checker.zookeeper.state import Comparison, Unsure
from weaklink.checker.zookeeper.watch import Watches, watch_rules
from weaklink.harness.clock import MS, show
from weaklink.harness.contracts.checker import INVALID, UNKNOWN, VALID, Anomaly, Budget, Result
from weaklink.harness.fault_interval import FaultInterval, background, bands
from weaklink.harness.gc_paused import gc_paused
from weaklink.harness.history import History

RULES = (*(f"Z{i}" for i in range(1, 12)), *(f"W{i}" for i in range(1, 7)))
OF_LOGS = ("Z7", "Z8", "Z9")
WRONG_NUMBER = "sequence number wrong"  # of a sequential znode
EXPLAINED = 5  # at most so many violations get a picture; the rest are counted


class ZooKeeperGuarantee:
    """The checker `zookeeper`: rules Z1 to Z11 and W1 to W6, each violation by its name.

    Result.data: `violations` by rule, `names` by name, `judged` and `not_judged` (rule: why), and
    the strongest model that held: `strongest`, `statement`, `models` (checker.zookeeper.levels). A
    history whose answers name no zxid is judged by search.
    """

    name = "zookeeper"

    def check(self, history: History, budget: Budget) -> Result:
        """Valid, invalid with an anomaly for each kind of violation, or unknown."""
        with gc_paused():
            return self._check(history, budget)

    def _check(self, history: History, budget: Budget) -> Result:
        asked = requests(history)
        if not any(r.position is not None for r in asked.requests):
            return stated(ordered(history, budget), history, None, budget)
        judged = _Judged(history, asked)
        result = self._by_zxids(judged, history, budget)
        if judged.log.why is not None and WRONG_NUMBER in result.data["names"]:
            # Of a service that shows no log: its numbers may count otherwise, if all of them do.
            other = _Judged(history, asked, by_creates=True)
            again = self._by_zxids(other, history, budget)
            if WRONG_NUMBER not in again.data["names"]:
                judged, result = other, again
        return stated(result, history, judged.witness, budget)

    def _by_zxids(self, judged: _Judged, history: History, budget: Budget) -> Result:
        findings: list[Finding] = []
        stopped = None
        for rules in judged.parts():
            findings += rules
            stopped = budget.expired()
            if stopped:
                break
        findings.sort(key=lambda f: (f.line, RULES.index(f.rule)))
        data = judged.data(findings)
        if findings:
            anomalies = _explain(findings, history, judged.log)
            return Result(INVALID, _cause(anomalies[0].sentence, len(findings)), data, anomalies)
        if stopped:
            return Result(
                UNKNOWN, f"{stopped}: not all rules judged, those that were all hold", data
            )
        return Result(VALID, None, data)


class _Judged:
    """One history, its log and its replay."""

    def __init__(self, history: History, asked: Asked, *, by_creates: bool = False) -> None:
        self.asked = asked
        self.witness = witness(history, asked)
        self.log, self._placed = self.witness.log, self.witness.placed
        self.watches = Watches(history, asked.requests)
        self._replay = Replay(self.watches.paths, by_creates=by_creates)
        unsure = Unsure(self.log, asked.requests, self._placed.unknown, bool(asked.foreign))
        self.comparison = Comparison(self.log, self._placed, self._replay, unsure)
        self._jumps = [fault for fault in bands(history) if fault.kind == "clock"]

    def parts(self) -> Iterator[Iterable[Finding]]:
        """All violations, a few rules at a time."""
        asked, placed = self.asked.requests, self._placed
        yield log_rules(self.log, placed)
        yield placed.findings
        yield order_rules(asked, placed.writes, self.log.births | self.watches.births)
        yield self.comparison.run(asked)
        yield ended_early(self.log, asked, self.comparison.closed, self._jumps)
        yield watch_rules(
            self.watches,
            asked,
            self._replay,
            self.log,
            self.comparison.closed,
            placed.by_zxid,
            all_known=not self.asked.foreign,
        )

    def data(self, findings: Sequence[Finding]) -> dict[str, Any]:
        """What was judged, and what came out, by rule."""
        not_judged = self._not_judged()
        log = self.log
        return {
            "operations": len(self.asked.requests),
            "ok": sum(r.outcome == "ok" for r in self.asked.requests),
            "compared": self.comparison.compared,
            "log_entries": len(log.entries),
            "events": self.watches.count,
            "watches_fired": self.watches.expected,
            "judged": [rule for rule in RULES if rule not in not_judged],
            "not_judged": not_judged,
            "violations": _counted(f.rule for f in findings),
            "names": _counted(f.name for f in findings),
        }

    def _not_judged(self) -> dict[str, str]:
        reasons = {}
        why = self.log.why
        if why is None and not self.log.is_whole:
            spans = ", ".join(f"{first} to {last}" for first, last in self.log.spans)
            why = f"the nodes' logs hold only entries {spans}"
        if why is not None:
            reasons = dict.fromkeys(OF_LOGS, why)
        if not self.watches.count and not self.watches.expected:
            reasons |= {f"W{i}": "no watch fired" for i in range(1, 7)}
        return reasons


def _counted(names: Iterable[str]) -> dict[str, int]:
    return dict(sorted(Counter(names).items()))


def _explain(findings: Sequence[Finding], history: History, log: Log) -> tuple[Anomaly, ...]:
    """Anomalies of the first of each kind, then of others."""
    first: dict[str, Finding] = {}
    for finding in findings:
        first.setdefault(finding.name, finding)
    chosen = list(first.values())[:EXPLAINED]
    chosen += [f for f in findings if f not in chosen][: EXPLAINED - len(chosen)]
    faults = background(history)
    return tuple(anomaly(finding, history, faults, log) for finding in chosen)


def _cause(sentence: str, count: int) -> str:
    more = count - 1
    return sentence + (f" (and {more} more violation{'s' if more > 1 else ''})" if more else "")


Write = tuple[int, Request]  # a write's zxid, and the request


def order_rules(
    requests: Sequence[Request], placed: Sequence[Write], births: Mapping[str, int]
) -> Iterator[Finding]:
    """What breaks Z1, Z2, Z4, Z5 or Z6. `placed` are the writes with their zxids (also those whose
    outcome the clients were not told, from the log), by zxid; `births` the zxids at which sessions
    were made, where that is known.

    Z1 no two writes share a zxid, and of two updates the one that returned before the other was
      called has the smaller zxid. A sync is an update in real time: it confirms an index, of which
      every write acknowledged before is part, and every write called afterwards is not.
    Z2 a session's zxids never decrease, and grow at a write; they begin at the session's own zxid.
    Z4 what a reply has seen was called before the reply.
    Z5 a read after a sync of its session has seen every write acknowledged before the sync was
      called. Z6 is Z2 where the session has moved to another server meanwhile.

    All by prefix maxima, O(n log n). Source: the guarantee is that of the ZooKeeper paper (USENIX
    ATC 2010, section 2.3): linearizable writes, and FIFO client order.
    """
    yield from _shared(placed)
    floors: dict[int, Request] = {}
    yield from _real_time(requests, placed, floors)
    yield from _foreseen(requests, placed)
    for chain in sessions(requests).values():
        yield from _session(chain, floors, births.get(chain[0].session or "", 0))


def sessions(requests: Sequence[Request]) -> dict[Any, list[Request]]:
    """The requests that say their zxid, in the order of each session. Where they have no number in
    a session, a process is its own; where some name their session, those that do not are left out:
    a process may have gone on with another."""
    chains: dict[Any, list[Request]] = {}
    named = any(r.session is not None for r in requests)
    for r in requests:
        if r.position is None or (named and r.session is None):
            continue
        name = (r.session, r.process) if r.seq is None else r.session
        chains.setdefault(name, []).append(r)
    for chain in chains.values():
        chain.sort(key=lambda r: (r.seq or 0, r.at))
    return chains


def _shared(placed: Sequence[Write]) -> Iterator[Finding]:
    for (p, a), (q, b) in pairwise(placed):
        if p != q:
            continue
        a, b = sorted((a, b), key=lambda r: r.ret)
        words = f"{who(a)} and {who(b)} were both given {zxid(p)}, which only one write can have"
        forces = (
            Force(a, b, "ww", f"both at zxid {zxid(p)}"),
            Force(b, a, "ww", f"both at zxid {zxid(p)}"),
        )
        yield Finding("Z1", "zxid used twice", words, b, _line(b, a), (a, b), forces)


def _real_time(
    requests: Sequence[Request], placed: Sequence[Write], floors: dict[int, Request]
) -> Iterator[Finding]:
    """Z1; `floors` gets, for each sync, the latest of the writes acknowledged before its call."""
    updates = [(r.call, r.at, p, r) for p, r in placed]
    updates += [
        (r.call, r.at, r.position, r)
        for r in requests
        if r.kind == SYNC and r.position is not None and r.outcome == "ok"
    ]
    updates.sort(key=lambda u: u[:2])
    ended = sorted((u for u in updates if u[3].ret != FOREVER), key=lambda u: u[3].ret)
    last_write: tuple[int, Request] | None = None
    last_sync: tuple[int, Request] | None = None
    i = 0
    for call, at, p, r in updates:
        while i < len(ended) and ended[i][3].ret < call:
            _, _, q, old = ended[i]
            i += 1
            if old.kind == SYNC:
                last_sync = (q, old) if last_sync is None or q > last_sync[0] else last_sync
            else:
                last_write = (q, old) if last_write is None or q > last_write[0] else last_write
        if r.kind == SYNC and last_write is not None:
            floors[at] = last_write[1]
        for last in (last_write, last_sync):
            if last is not None and (p < last[0] or (r.kind != SYNC and p == last[0])):
                if p == last[0] and last[1].kind != SYNC:
                    continue  # told already: one zxid for two writes
                yield _out_of_order(last[0], last[1], p, r)
                break


def _out_of_order(p: int, first: Request, q: int, later: Request) -> Finding:
    ended = "was over" if first.kind == SYNC else "had been answered"
    gap = f"{show(later.call - first.ret)} before" if later.call - first.ret > 0 else "before"
    if later.kind == SYNC:
        name = "stale sync"
        words = (
            f"{who(later)} confirmed only {zxid(q)}, though {who(first)} {ended} at zxid "
            f"{zxid(p)}, {gap} the sync was called"
        )
    else:
        name = "write reordered"
        words = (
            f"{who(later)} was put at zxid {zxid(q)}, {'not after' if p == q else 'before'} "
            f"{who(first)} at zxid {zxid(p)}, which {ended} {gap} it was called"
        )
    forces = (
        Force(first, later, "rt", "returned before it was called"),
        Force(
            later, first, "zxid", f"{zxid(q)} is {'not after' if p == q else 'before'} {zxid(p)}"
        ),
    )
    return Finding("Z1", name, words, later, _line(later, first), (first, later), forces)


def _foreseen(requests: Sequence[Request], placed: Sequence[Write]) -> Iterator[Finding]:
    """Z4: of all writes up to a reply's zxid, none was called after the reply."""
    zxids = [p for p, _ in placed]
    latest: list[Request] = []
    for _, r in placed:
        latest.append(r if not latest or r.call > latest[-1].call else latest[-1])
    for r in requests:
        if r.position is None or r.outcome == "info" or not zxids:
            continue
        i = bisect_right(zxids, r.position) - 1
        if i < 0:
            continue
        write = latest[i]
        if write.call <= r.ret or (r.kind == WRITE and r.position == zxids[i] and write is r):
            continue
        if r.kind == WRITE:
            continue  # two writes against real time: that is Z1
        gap = show(write.call - r.ret)
        seen = f"{zxid(r.position)}, of which {who(write)} is part"
        words = f"{who(r)} was answered from {seen}, {gap} before that was asked"
        forces = (
            Force(r, write, "rt", "returned before it was called"),
            Force(write, r, "wr", f"is part of {zxid(r.position)}"),
        )
        name = "write seen before it was called"
        yield Finding("Z4", name, words, r, _line(r, write), (write, r), forces)


def _session(
    chain: Sequence[Request], floors: Mapping[int, Request], own: int
) -> Iterator[Finding]:
    top: Request | None = None  # the request with the greatest zxid so far
    newest: Request | None = None  # the same without syncs
    synced: tuple[Request, Request] | None = None  # a sync, and the write that it must have seen
    for r in chain:
        p = r.position
        assert p is not None
        if p < own:
            words = (
                f"{who(r)} was answered from zxid {zxid(p)}, but its session was only made at "
                f"zxid {zxid(own)}"
            )
            which = "sync" if r.kind == SYNC else "read" if r.kind == READ else "write"
            name = f"{which} older than its session"
            yield Finding("Z2", name, words, r, r.done, (r,))
        if synced is not None and r.kind != SYNC and p < (synced[1].position or 0):
            yield _stale(r, *synced)
            if newest is not None and _is_back(r, newest):  # that is no matter of real time alone
                yield _back(r, newest)
        elif top is not None and top.position is not None and _is_back(r, top):
            yield _back(r, top)
        if top is None or p >= (top.position or 0):
            top = r
        if r.kind != SYNC and (newest is None or p >= (newest.position or 0)):
            newest = r
        if r.kind == SYNC and r.outcome == "ok":
            write = floors.get(r.at)
            if write is not None and (
                synced is None or (write.position or 0) > (synced[1].position or 0)
            ):
                synced = (r, write)


def _is_back(r: Request, top: Request) -> bool:
    p, q = r.position or 0, top.position or 0
    return p < q or (p == q and r.kind == WRITE and top.kind != SYNC)


def _stale(r: Request, sync: Request, write: Request) -> Finding:
    p, q = r.position or 0, write.position or 0
    gap = show(sync.call - write.ret)
    words = (
        f"{who(r)} was answered from zxid {zxid(p)}, though a sync of its session had come before "
        f"it, and {who(write)} had been answered at zxid {zxid(q)}, {gap} before that sync was "
        "called"
    )
    forces = (
        Force(write, sync, "rt", "returned before it was called"),
        Force(sync, r, "session", "comes before it in the session"),
        Force(r, write, "rw", f"saw only {zxid(p)}, which is before {zxid(q)}"),
    )
    return Finding("Z5", "stale after sync", words, r, _line(r, sync), (write, sync, r), forces)


def _back(r: Request, top: Request) -> Finding:
    p, q = r.position or 0, top.position or 0
    moved = r.node is not None and top.node is not None and r.node != top.node
    rule = "Z6" if moved else "Z2"
    if r.kind == WRITE:
        name = "write reordered in its session"
        words = (
            f"{who(r)} was put at zxid {zxid(p)}, though {who(top)}, which comes before it in the "
            f"same session, {'was at' if top.kind == WRITE else 'had seen'} {zxid(q)} already"
        )
        rule = "Z2"
    else:
        own = top.kind == WRITE
        name = "missed its own write" if own and not moved else "read moved back"
        if r.kind == SYNC:
            name = "sync moved back"
        if moved:
            name += " after a move"
        words = (
            f"{who(r)} was answered from zxid {zxid(p)}, though {who(top)}, which comes before it "
            f"in the same session, {'was at' if own else 'had seen'} {zxid(q)}"
        )
    forces = (
        Force(top, r, "session", "comes before it in the session"),
        Force(r, top, "rw", f"{zxid(p)} is before {zxid(q)}"),
    )
    return Finding(rule, name, words, r, _line(r, top), (top, r), forces)


def _line(*requests: Request) -> int:
    """The line at which the last of these was over."""
    return max(max(r.done, r.at) for r in requests)


def ended_early(
    log: Log,
    requests: Sequence[Request],
    closed: Mapping[str, int],
    jumps: Sequence[FaultInterval],
) -> Iterator[Finding]:
    """The sessions that expired within their timeout of a write; `closed` says at which zxid each
    session ended. Of those that a clock jumped for meanwhile (`jumps`) nothing is said: a leader
    counts by its own.

    This is a part of Z9: a session expires only when nobody has heard its client for the session's
    timeout. Who answers a write has heard the client when that was called or later, and so has the
    leader that put it into the log; any later leader gives each session its whole timeout anew. So
    between the call of a write and the end of its session by expiry the timeout must pass. A read
    is no such proof: a server that is cut off answers reads, and nobody else hears of it.

    When a session had ended at the latest is the earliest return of any reply from a state at or
    after its end. What a session's timeout is, and whether it expired or was closed, is in the log.
    """
    expired = {name: at for name, at in closed.items() if at in log.expired}
    if not expired or not log.timeouts:
        return
    last = _last_writes(requests, expired)
    answered = sorted(
        (r for r in requests if r.position is not None and r.ret < FOREVER),
        key=lambda r: r.position or 0,
    )
    zxids = [r.position or 0 for r in answered]
    earliest: list[Request] = []  # of each and those after it, the first that returned
    for r in reversed(answered):
        earliest.append(r if not earliest or r.ret < earliest[-1].ret else earliest[-1])
    earliest.reverse()
    for name, write in last.items():
        timeout, place = log.timeouts.get(name), bisect_left(zxids, expired[name])
        if timeout is None or place == len(answered):
            continue
        seen = earliest[place]
        has_jumped = any(jump.start < seen.ret and write.call < jump.end for jump in jumps)
        if seen.ret < write.call + timeout * MS and not has_jumped:
            yield _early(name, expired[name], timeout, write, seen)


def _last_writes(requests: Sequence[Request], expired: Mapping[str, int]) -> dict[str, Request]:
    """Of each session that expired, the last called of the writes that were answered from the
    log."""
    last: dict[str, Request] = {}
    for r in requests:
        if r.kind != WRITE or r.session not in expired or r.position is None or r.ret == FOREVER:
            continue
        assert r.session is not None
        if r.position < expired[r.session] and (
            r.session not in last or r.call > last[r.session].call
        ):
            last[r.session] = r
    return last


def _early(name: str, ended: int, timeout: int, write: Request, seen: Request) -> Finding:
    words = (
        f"session {name}, whose timeout is {show(timeout * MS)}, was expired at zxid "
        f"{zxid(ended)}, by the time at which {who(seen)} was answered from zxid "
        f"{zxid(seen.position or 0)}, though {who(write)}, which was done, had been called only "
        f"{show(seen.ret - write.call)} before"
    )
    core = (write, seen) if seen is not write else (write,)
    return Finding("Z9", "session ended early", words, seen, seen.done, core, zxids=(ended,))
