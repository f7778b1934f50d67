"""The checker `zookeeper`, and its rules about the order of requests.

ZooKeeper promises less than linearizability (Hunt et al., USENIX ATC 2010, section 2.3). Writes are
linearizable, and each session sees its own operations in its own order. Reads may be old, but never
older than what their session has seen.

Every reply carries the zxid of the state that it was answered from. With it the one legal order is
known, and each rule is a sort or one replay of the log.

Z1 no two writes share a zxid, and of two updates the one that returned before the other was called
   has the smaller zxid. A sync counts as an update: it confirms an index that includes every write
   acknowledged before it, and no write called after it.
Z2 a session's zxids never decrease, and grow at a write; they begin at the session's own zxid.
Z4 what a reply has seen was called before the reply.
Z5 a read after a sync of its session has seen every write acknowledged before the sync was called.
Z6 is Z2 where the session has moved to another server meanwhile.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import pairwise

from msgspec.structs import replace

from weaklink.checker.base.op_queries import (
    first_from,
    greatest_before,
    greatest_so_far,
    grouped,
    tally,
    zxid_of,
)
from weaklink.checker.base.violation import DRAWN, Rule, Violation, edge, result_of, with_others
from weaklink.checker.zookeeper.consistency_levels import TWICE, stated
from weaklink.checker.zookeeper.log import Log
from weaklink.checker.zookeeper.replay import WRONG_NUMBER, Comparison
from weaklink.checker.zookeeper.request import READ, SYNC, WRITE, Request, last_line, shown, who
from weaklink.checker.zookeeper.search import ordered
from weaklink.checker.zookeeper.tree import Replay
from weaklink.checker.zookeeper.watch import Watches
from weaklink.checker.zookeeper.write_matching import Witness, log_rules, misplaced
from weaklink.harness.analysis.fault_intervals import intervals
from weaklink.harness.base.durations import MS, show
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.contracts.checker import Budget, Result
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.history import History

CLAUSES = (*(f"Z{i}" for i in range(1, 12)), *(f"W{i}" for i in range(1, 7)))
OF_LOGS = ("Z7", "Z8", "Z9")

REORDERED = Rule(
    Code.WRITES_REORDERED, "write reordered", "two writes took effect in the wrong order", "Z1"
)
STALE_SYNC = Rule(
    Code.STALE_SYNC, "stale sync", "a sync missed a write that had been acknowledged", "Z1"
)
IN_SESSION = Rule(
    Code.SESSION_WRITES_REORDERED,
    "write reordered in its session",
    "a session's writes took effect out of order",
    "Z2",
)
OWN_WRITE = Rule(
    Code.OWN_WRITE_MISSED, "missed its own write", "a client did not see its own write", "Z2"
)
READ_BACK = Rule(
    Code.NON_MONOTONIC_READ,
    "read moved back",
    "a client read older data than it had already seen",
    "Z2",
)
SYNC_BACK = Rule(
    Code.NON_MONOTONIC_SYNC,
    "sync moved back",
    "a sync confirmed older data than its client had already seen",
    "Z2",
)
FORESEEN = Rule(
    Code.FUTURE_VALUE,
    "write seen before it was called",
    "a client saw a write before anybody had asked for it",
    "Z4",
)
STALE = Rule(
    Code.STALE_READ_AFTER_SYNC, "stale after sync", "a client read stale data after a sync", "Z5"
)
EARLY = Rule(
    Code.SESSION_EXPIRED_EARLY, "session ended early", "a session expired before its timeout", "Z9"
)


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
            known = Witness(history)
            result = _by_zxids(known, budget) if known.told else ordered(known, budget)
            if known.log.why is not None and result.has_code(WRONG_NUMBER.code):
                # A service that shows no log may number its znodes in the other way.
                again = _by_zxids(known, budget, by_creates=True)
                result = result if again.has_code(WRONG_NUMBER.code) else again
            return stated(result, known, budget)


def _by_zxids(known: Witness, budget: Budget, *, by_creates: bool = False) -> Result:
    """The verdict by as many rules as the budget allows. `by_creates`: see `Replay`."""
    log, replay = known.log, Replay(by_creates=by_creates)
    watches, comparison = Watches(known, replay), Comparison(known, replay)
    violations: list[Violation] = []
    lacks = None
    for rules in (  # generators: each is only run in its turn, and the last two need the replay
        log_rules(known),
        misplaced(known),
        order_rules(known, log.births | watches.births),
        comparison.run(),
        ended_early(known, comparison.closed),
        watches.rules(comparison.closed),
    ):
        violations += rules
        if stopped := budget.expired():
            message = f"{stopped}: not all rules judged, those that were all hold"
            lacks = replace(stopped, message=message)
            break
    violations.sort(key=_when)
    not_judged = _not_judged(log, watches)
    data = {
        "operations": len(known.requests),
        "ok": sum(r.is_ok for r in known.requests),
        "compared": comparison.compared,
        "log_entries": len(log.entries),
        "events": watches.count,
        "watches_fired": watches.expected,
        "judged": [clause for clause in CLAUSES if clause not in not_judged],
        "not_judged": not_judged,
        "violations": tally(one.rule.clause for one in violations),
        "names": tally(one.rule.name for one in violations),
    }
    drawn = [shown(one, known.requests) for one in _various(violations)]
    result = result_of(known.history, drawn, data, lacks)
    if not drawn:
        return result
    result = replace(result, findings=tuple(one.finding for one in _first_of_each_rule(violations)))
    return with_others(result, len(violations) - 1, "violation", "violations")


def _not_judged(log: Log, watches: Watches) -> dict[str, str]:
    """The rules that had nothing to go by, and why."""
    why = log.why
    if why is None and not log.is_whole:
        spans = ", ".join(f"{first} to {last}" for first, last in log.spans)
        why = f"the nodes' logs hold only entries {spans}"
    reasons = {} if why is None else dict.fromkeys(OF_LOGS, why)
    if not watches.count and not watches.expected:
        reasons |= {f"W{i}": "no watch fired" for i in range(1, 7)}
    return reasons


def _when(violation: Violation) -> tuple[int, int]:
    """Sorts violations by their lines, which without one is that of the answer, then by rule."""
    line, at = violation.line, violation.at
    if line < 0 and isinstance(at, Request):
        line = last_line(at)
    return line, CLAUSES.index(violation.rule.clause)


def _first_of_each_rule(violations: Sequence[Violation]) -> list[Violation]:
    return [group[0] for group in grouped(violations, lambda one: one.rule).values()]


def _various(violations: Sequence[Violation]) -> list[Violation]:
    """Those to be drawn: the first of each name, then others."""
    firsts = _first_of_each_rule(violations)
    return [*firsts, *(one for one in violations[: 2 * DRAWN] if one not in firsts)][:DRAWN]


def order_rules(known: Witness, births: Mapping[str, int]) -> Iterator[Violation]:
    """What breaks Z1, Z2, Z4, Z5 or Z6, in O(n log n). `births` are the zxids at which sessions
    were made, where that is known."""
    last_write = greatest_before((r for r in known.writes if not r.is_unsure), zxid_of)
    yield from _shared(known.writes)
    yield from _real_time(known, last_write)
    yield from _foreseen(known)
    for chain in _sessions(known):
        yield from _session(chain, last_write, births.get(chain[0].session or "", 0))


LastWrite = Callable[[Request], Request | None]  # the latest that was answered before a call
RETURNED = "rt", "returned before it was called"
IN_TURN = "session", "comes before it in the session"


def _sessions(known: Witness) -> list[list[Request]]:
    """The requests that say their zxid, in the order of each session. Where they have no number in
    a session, a process is its own; where some name their session, those that do not are left out:
    a process may have gone on with another."""
    named = any(r.session is not None for r in known.requests)
    told = (r for r in known.told if r.session is not None or not named)
    chains = grouped(told, lambda r: (r.session, r.invoke.process) if r.seq is None else r.session)
    return [sorted(chain, key=lambda r: r.seq or 0) for chain in chains.values()]


def _shared(writes: Sequence[Request]) -> Iterator[Violation]:
    for pair in pairwise(writes):
        if pair[0].position == pair[1].position:
            (a, b), p = sorted(pair, key=lambda r: r.ret), zxid(pair[0].position)
            words = f"{who(a)} and {who(b)} were both given {p}, which only one write can have"
            edges = [edge(a, b, "ww", f"both at zxid {p}"), edge(b, a, "ww", f"both at zxid {p}")]
            yield Violation(TWICE, words, b, (a,), edges, last_line(b, a))


def _real_time(known: Witness, last_write: LastWrite) -> Iterator[Violation]:
    syncs = [r for r in known.told if r.kind == SYNC and r.is_ok]
    last_sync = greatest_before(syncs, zxid_of)
    for r in (*known.writes, *syncs):
        p, write, sync = zxid_of(r), last_write(r), last_sync(r)
        if write and p < zxid_of(write):  # the same zxid is `_shared`
            yield _out_of_order(write, r)
        elif sync and (p < zxid_of(sync) or (p == zxid_of(sync) and r.kind != SYNC)):
            yield _out_of_order(sync, r)


def _out_of_order(first: Request, later: Request) -> Violation:
    p, q = zxid(first.position), zxid(later.position)
    ended = "was over" if first.kind == SYNC else "had been answered"
    gap, how = f"{show(later.call - first.ret)} before", "not after" if p == q else "before"
    if later.kind == SYNC:
        rule, words = STALE_SYNC, f"{who(later)} confirmed only {q}, though {who(first)} {ended} "
        words += f"at zxid {p}, {gap} the sync was called"
    else:
        rule, words = REORDERED, f"{who(later)} was put at zxid {q}, {how} {who(first)} "
        words += f"at zxid {p}, which {ended} {gap} it was called"
    edges = edge(first, later, *RETURNED), edge(later, first, "zxid", f"{q} is {how} {p}")
    return Violation(rule, words, later, (first,), edges, last_line(later, first))


def _foreseen(known: Witness) -> Iterator[Violation]:
    """Z4: of all writes up to a reply's zxid, none was called after the reply."""
    zxids, latest = [*map(zxid_of, known.writes)], greatest_so_far(known.writes, lambda r: r.call)
    for r in (r for r in known.told if r.kind != WRITE):  # two writes against real time: that is Z1
        i = bisect_right(zxids, zxid_of(r))
        if i and (write := latest[i - 1]).call > r.ret:
            p, gap = zxid(r.position), show(write.call - r.ret)
            seen = f"{p}, of which {who(write)} is part"
            words = f"{who(r)} was answered from {seen}, {gap} before that was asked"
            edges = edge(r, write, *RETURNED), edge(write, r, "wr", f"is part of {p}")
            yield Violation(FORESEEN, words, r, (write,), edges, last_line(r, write))


def _session(chain: Sequence[Request], last_write: LastWrite, own: int) -> Iterator[Violation]:
    top: Request | None = None  # the request with the greatest zxid so far
    newest: Request | None = None  # the same without syncs
    sync: Request | None = None  # the sync that must have seen most
    synced: Request | None = None  # the latest write that it must have seen
    for r in chain:
        p = zxid_of(r)
        if p < own:
            yield _older_than_session(r, own)
        if sync and synced and r.kind != SYNC and p < zxid_of(synced):
            yield _stale(r, sync, synced)
            if newest and _is_back(r, newest):  # that is no matter of real time alone
                yield _back(r, newest)
        elif top and _is_back(r, top):
            yield _back(r, top)
        if p >= zxid_of(top):
            top = r
        if r.kind != SYNC and p >= zxid_of(newest):
            newest = r
        if r.kind == SYNC and r.is_ok and zxid_of(write := last_write(r)) > zxid_of(synced):
            sync, synced = r, write


def _operation_class(r: Request) -> str:
    return "sync" if r.kind == SYNC else "read" if r.kind == READ else "write"


def _older_than_session(r: Request, own: int) -> Violation:
    words = f"{who(r)} was answered from zxid {zxid(r.position)}, but its session was only made at "
    which = _operation_class(r)
    did = "client read data" if r.kind == READ else f"{which} was answered"
    rule = Rule(
        Code.STATE_OLDER_THAN_SESSION,
        f"{which} older than its session",
        f"a {did} from before its session began",
        "Z2",
    )
    return Violation(rule, f"{words}zxid {zxid(own)}", r, fields={"operation": which})


def _is_back(r: Request, top: Request) -> bool:
    p, q = zxid_of(r), zxid_of(top)
    return p < q or (p == q and r.kind == WRITE and top.kind != SYNC)


def _stale(r: Request, sync: Request, write: Request) -> Violation:
    p, q, gap = zxid(r.position), zxid(write.position), show(sync.call - write.ret)
    words = (
        f"{who(r)} was answered from zxid {p}, though a sync of its session had come before it, "
        f"and {who(write)} had been answered at zxid {q}, {gap} before that sync was called"
    )
    missed = edge(r, write, "rw", f"saw only {p}, which is before {q}")
    edges = edge(write, sync, *RETURNED), edge(sync, r, *IN_TURN), missed
    return Violation(STALE, words, r, (write, sync), edges, last_line(r, sync))


def _back(r: Request, top: Request) -> Violation:
    p, q = zxid(r.position), zxid(top.position)
    had = "was at" if top.kind == WRITE else "had seen"
    though = f"though {who(top)}, which comes before it in the same session, {had} {q}"
    if r.kind == WRITE:
        rule, words = IN_SESSION, f"{who(r)} was put at zxid {p}, {though} already"
    else:
        rule = SYNC_BACK if r.kind == SYNC else READ_BACK
        words = f"{who(r)} was answered from zxid {p}, {though}"
        if r.node is not None and top.node is not None and r.node != top.node:
            said = f"{rule.headline} after it moved to another server"
            rule = Rule(Code.NON_MONOTONIC_AFTER_MOVE, f"{rule.name} after a move", said, "Z6")
        elif r.kind == READ and top.kind == WRITE:
            rule = OWN_WRITE
    edges = edge(top, r, *IN_TURN), edge(r, top, "rw", f"{p} is before {q}")
    fields = {"operation": _operation_class(r)}
    return Violation(rule, words, r, (top,), edges, last_line(r, top), fields=fields)


def ended_early(known: Witness, closed: Mapping[str, int]) -> Iterator[Violation]:
    """The sessions that expired within their timeout of a write. `closed` has the zxid at which
    each session ended, and the log says its timeout and whether it expired.

    This is a part of Z9: a session expires only when nobody has heard its client for its timeout.
    The leader that logs a write hears the client after the write's call, and a later leader gives
    each session its whole timeout anew. A read proves nothing, since a node that is cut off answers
    reads. The session had ended by the first reply from a state at or after its end.

    A jump of a clock excuses an early end, since a leader counts by its own clock.
    """
    log, told = known.log, known.told
    expired = {name: z for name, z in closed.items() if (end := log.at(z)) and end.expired is True}
    if not expired or not log.timeouts:
        return
    first_reply = first_from(told, zxid_of)
    jumps = [fault for fault in intervals(known.history) if fault.kind == "clock"]
    done = (r for r in told if r.kind == WRITE and zxid_of(r) < expired.get(r.session or "", 0))
    for name, writes in grouped(done, lambda r: r.session or "").items():
        write = max(writes, key=lambda r: r.call)
        timeout, seen = log.timeouts.get(name), first_reply(expired[name])
        if timeout is None or seen is None or seen.ret >= write.call + timeout * MS:
            continue
        if any(jump.start < seen.ret and write.call < jump.end for jump in jumps):
            continue
        words = (
            f"session {name}, whose timeout is {show(timeout * MS)}, was expired at zxid "
            f"{zxid(expired[name])}, by the time at which {who(seen)} was answered from zxid "
            f"{zxid(seen.position)}, though {who(write)}, which was done, had been called only "
            f"{show(seen.ret - write.call)} before"
        )
        yield Violation(EARLY, words, seen, (write,), notes=log.notes(expired[name]))
