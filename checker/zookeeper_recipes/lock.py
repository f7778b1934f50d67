"""Checkers of locks: nobody writes under a lock that another client holds by now.

A lock's token is the czxid of its znode, which only grows. A client that was paused past the end
of its session still believes that it holds the lock. Nothing can keep it from asking, so the judge
looks at what was *accepted*. A history is valid if and only if, for each lock,

- T1 no token was given twice;
- T2 a client that asked after another had been given a token got a higher one;
- T3 no two held it at one zxid: nobody was the holder in a state before the one in which an earlier
  holder itself gave it up;
- T4 at a guarded register: every accepted write has a lower zxid than those with higher tokens;
- T5 at one without a guard, also: none came after a holder with a higher token was there.

A write by a holder that has lost the lock but comes before any write of the next is T4's *allowed*
case: no order of events at the register can tell it from one that was in time.

Other checkers of locks ask whether work was left half done (`Atomicity`), and whether a free lock
goes to somebody who waits (`Progress`). What a lock costs is counted in herd.py.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

from msgspec import Struct

from weaklink.checker.base.intervals import Span, length, union, without
from weaklink.checker.base.op_queries import (
    answered,
    by_key,
    calls_of,
    greatest_before,
    greatest_so_far,
    grouped,
    name_of,
    number,
    number_in,
    parts_of,
    setbacks,
    when_called,
    zxid_of,
)
from weaklink.checker.base.violation import (
    Rule,
    Violation,
    at_zxid,
    counted,
    edge,
    in_all,
    result_of,
    then,
    who,
)
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.harness.analysis.fault_intervals import intervals
from weaklink.harness.base.durations import Nanos, duration, show
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INFO

TWICE = Rule(Code.TOKEN_REUSED, "token given twice", "a fencing token was given out twice")
BACK = Rule(
    Code.TOKEN_NOT_INCREASING, "token went back", "a fencing token was lower than an earlier one"
)


class Speech(Struct, frozen=True):
    """What only one may have at a time: the operations that take it and give it back, and the words
    for it."""

    takes: str = "acquire"
    take: str = "an acquire"
    gives: str = "release"
    two: Rule = Rule(Code.TWO_LOCK_HOLDERS, "two holders", "two clients held the lock at once")
    stale: Rule = Rule(
        Code.STALE_HOLDER_WRITE, "stale holder's write", "a client wrote after it had lost the lock"
    )
    held: str = "held the lock"
    had: str = "held it"
    gave: str = "gave it up"
    lost: str = "had lost the lock and did not know"
    asked: str = "no lock was asked for"
    got: str = "no lock was acquired"
    idle: str = "nobody got the lock"
    vacant: str = "waited for a lock that nobody held"


LOCK = Speech()
LEADER = Speech(
    takes="lead",
    take="a lead",
    gives="resign",
    two=Rule(Code.TWO_LEADERS, "two leaders", "two clients were leader at once"),
    stale=Rule(
        Code.STALE_HOLDER_WRITE,
        "stale leader's write",
        "a former leader wrote after a new one had taken over",
    ),
    held="led",
    had="led",
    gave="resigned",
    lost="went on though its session had ended",
    asked="nobody wanted to lead",
    got="nobody was elected",
    idle="nobody was elected",
    vacant="wanted to lead, and nobody led,",
)


class Section(Struct):
    """From an acquire that came out ok to the release, if there was one.

    The acquire's zxid is one at which it held the lock. `writes` are all of them, whatever came of
    each. `until` is when the holder was done: its release came back, or what it did had no answer.
    It is None if it held the lock to the end of the history.
    """

    speech: Speech
    acquire: Call
    writes: list[Call] = []
    reads: list[Call] = []
    release: Call | None = None
    until: Nanos | None = None
    lost: bool = False  # its process has retired: the lock is freed by the end of its session

    @property
    def token(self) -> int:
        """The czxid of the lock's znode; 0 where the acquire did not say."""
        return _token(self.acquire)

    @property
    def freed_at(self) -> int | None:
        """The zxid at which the holder itself deleted its znode, where that is known."""
        return self.release.position if self.release and self.release.is_ok else None


Turns = Sequence[Section]  # of one lock, in the order in which their holders were told


def sections(history: History, speech: Speech = LOCK) -> list[Section]:
    """In the order in which they were acquired. A process holds a lock (by key) once at a time."""
    acquired: list[Section] = []
    held: dict[tuple[Any, Any], Section] = {}
    for call in sorted(history.calls, key=when_called):
        op, done = call.invoke, call.completion
        place = (op.process, name_of(op.key))
        if op.f == speech.takes and call.is_ok:
            held[place] = Section(speech, call)
            acquired.append(held[place])
        if (current := held.get(place)) is None:
            continue
        if op.f == "write":
            current.writes.append(call)
        elif op.f == "read":
            current.reads.append(call)
        elif op.f == speech.gives:
            current.release = call
        current.lost = done is not None and done.type == INFO
        if current.lost or current.release:
            current.until = done.time if done else None
            del held[place]
    return sorted(acquired, key=lambda section: section.acquire.end)


def by_lock(sections: Sequence[Section]) -> list[Turns]:
    """The sections of each lock."""
    return list(grouped(sections, lambda section: name_of(section.acquire.invoke.key)).values())


def is_refused(call: Call) -> bool:
    """Whether the guard turned a write away."""
    return call.is_failed and call.last.code == "refused"


def _token(acquire: Call) -> int:
    return number_in(acquire, "token") or 0


class Lock:
    """The checker `lock`. `guarded`: the register compares tokens, so only T4 is asked of writes;
    without a guard T5 too."""

    name = "lock"

    def __init__(self, *, guarded: bool = True) -> None:
        self._rules = twice, went_back, two, partial(stale, guarded=guarded)

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first broken rule in words; `data` counts sections, writes (accepted,
        refused by the guard), critical sections that overlap in time, and each broken rule.
        Unknown where nothing was acquired, or where tokens or zxids are missing."""
        held = sections(history)
        overlapping = sum(map(_overlapping, by_lock(held)))
        data = {"acquired": len(held), **written(held), "overlapping": overlapping}
        return judge(history, held, LOCK, self._rules, data)


def written(held: Sequence[Section]) -> dict[str, int]:
    """How many writes were accepted, and how many the guard refused."""
    writes = [call for section in held for call in section.writes]
    return {"written": sum(call.is_ok for call in writes), "refused": sum(map(is_refused, writes))}


def _overlapping(turns: Turns) -> int:
    """How many sections began, by the clock, while another's holder still believed that it held the
    lock: the release was not called yet."""
    count, last = 0, -1
    for section in turns:
        count += section.acquire.end < last
        over = section.release.invoke.time if section.release else section.until
        last = max(last, FOREVER if over is None else over)
    return count


def judge(
    history: History,
    held: Sequence[Section],
    speech: Speech,
    rules: Sequence[Callable[[Turns], Iterator[Violation]]],
    data: dict[str, Any],
) -> Result:
    """The verdict of these rules on each lock; unknown where there is too little to judge by."""
    writes = [call for section in held for call in section.writes if call.is_ok]
    if not held:
        finding = Code.NO_SUCCESSFUL_OPERATIONS.finding(speech.got, operation=speech.takes)
        return Result.unknown(finding, data)
    if any(number_in(section.acquire, "token") is None for section in held):
        why = f"{speech.take} says no token, so the order of the holders is not known"
        return Result.unknown(Code.MISSING_FIELD.finding(why, field="token"), data)
    if not writes:
        message = "nothing was written by a holder"
        return Result.unknown(
            Code.NO_SUCCESSFUL_OPERATIONS.finding(message, operation="write"), data
        )
    if any(call.position is None for call in writes):
        why = "a write says no zxid, so the order of the writes is not known"
        return Result.unknown(Code.MISSING_FIELD.finding(why, field="position"), data)
    violations = [one for turns in by_lock(held) for rule in rules for one in rule(turns)]
    return counted(history, violations, data)


def twice(turns: Turns) -> Iterator[Violation]:
    """T1: a token that was given before."""
    first: dict[int, Call] = {}
    for section in turns:
        b, token = section.acquire, zxid(section.token)
        if (a := first.setdefault(section.token, b)) is not b:
            text = f"{who(a)} and {who(b)} were both given {token}, which is one znode's"
            edges = (edge(a, b, "zxid", token), edge(b, a, "zxid", token))
            yield Violation(TWICE, text, b, (a,), edges)


def went_back(turns: Turns) -> Iterator[Violation]:
    """T2: a token below one that had been given before it was asked for."""
    acquires = [section.acquire for section in turns]
    highest_before = greatest_before(acquires, _token)
    for b in acquires:
        if (a := highest_before(b)) and _token(a) > _token(b):
            old, new = zxid(_token(b)), zxid(_token(a))
            text = f"{who(b)} was given {old}, though {who(a)} had been given {new} before it asked"
            edges = (edge(a, b, "rt"), edge(b, a, "token", f"{old} is below {new}"))
            yield Violation(BACK, text, b, (a,), edges)


def two(turns: Turns) -> Iterator[Violation]:
    """T3: who held it in a state before the one in which an earlier one itself gave it up. Of two
    in one state, the one that gave it up last counts as the earlier."""
    known = [section for section in turns if section.acquire.position is not None]
    known.sort(key=lambda section: (zxid_of(section.acquire), -(section.freed_at or 0)))
    freed_last = greatest_so_far(known, lambda section: section.freed_at or 0)
    for last, section in zip(freed_last, known[1:], strict=False):
        if zxid_of(section.acquire) < (last.freed_at or 0):
            yield _both(last, section.acquire)


def _both(earlier: Section, b: Call) -> Violation:
    speech, a, release = earlier.speech, earlier.acquire, earlier.release
    assert release is not None
    text = (
        f"{who(b)} {speech.held} {at_zxid(b)}, though {who(a)}, which {speech.had} from zxid "
        f"{zxid(a.position)} on, {speech.gave} only {at_zxid(release)}"
    )
    first = edge(release, b, "token", "must be over first")
    edges = (then(a, b, "zxid"), then(b, release, "zxid"), first)
    return Violation(speech.two, text, b, (a, release), edges)


def stale(turns: Turns, *, guarded: bool = True) -> Iterator[Violation]:
    """T4 and T5: writes in zxid order, each against the newest token of a write before it or at its
    zxid. Where there is no guard, also against that of a holder before it."""
    newest_first = sorted(turns, key=lambda section: -section.token)
    events = [(section, call) for section in newest_first for call in section.writes if call.is_ok]
    if not guarded:  # at one zxid writes come first: they are part of the state that a holder saw
        events += [(s, s.acquire) for s in turns if s.acquire.position is not None]
    events.sort(key=lambda event: zxid_of(event[1]))
    for (new, before), (old, late) in setbacks(events, lambda event: event[0].token):
        if late is not old.acquire:
            yield _overtaken(old, late, new, before)


def _overtaken(old: Section, late: Call, new: Section, before: Call) -> Violation:
    speech, a, b = old.speech, zxid(old.token), zxid(new.token)
    if before is new.acquire:
        did = f"{who(before)} had {speech.had} with token {b} since zxid {zxid(before.position)}"
        edges = [then(before, late, "zxid")]
    else:
        did = f"{formatting.say(before)} with the newer token {b} had been {at_zxid(before)}"
        edges = [edge(new.acquire, before, "rt", f"token {b}"), then(before, late)]
    edges.insert(0, edge(old.acquire, late, "rt", f"token {a}"))
    edges.append(edge(late, new.acquire, "token", f"{a} is below {b}"))
    text = (
        f"{formatting.say(late)} with token {a} was accepted {at_zxid(late)}, though {did}: "
        f"{who(late)} {speech.lost}"
    )
    return Violation(speech.stale, text, late, (old.acquire, new.acquire, before), edges)


class Atomicity:
    """The checker `atomicity`: every ok read under the lock found the same value in all parts.

    A lock does not promise this: a holder that dies lets go of the lock, with its work as far as it
    had come. The next holder must look, and put right what it finds.
    """

    name = "atomicity"

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first torn read; `data` counts the reads, those that were torn, and the
        znodes that repairs put right. Unknown where nothing was read after a write."""
        reads = [(s.acquire, call) for s in sections(history) for call in s.reads if parts_of(call)]
        reads.sort(key=lambda pair: pair[1].invoke.time)
        torn = [(a, read) for a, read in reads if any(v != read.result[0] for v in read.result)]
        repaired = sum(number(call.result) or 0 for call in answered(history.calls, "repair"))
        data = {"reads": len(reads), "torn": len(torn), "repaired": repaired}
        if torn:
            first = _half_done(history, *torn[0])
            cause = first.words + in_all(len(torn), "in all")
            return result_of(history, [first], data, cause=cause)
        if all(value is None for _, read in reads for value in read.result):
            message = "nobody read what was written under the lock"
            return Result.unknown(
                Code.NO_SUCCESSFUL_OPERATIONS.finding(message, operation="read"), data
            )
        return Result(Verdict.VALID, None, data)


def _half_done(history: History, acquire: Call, read: Call) -> Violation:
    values, token = read.result, zxid(number_in(acquire, "token"))
    writes = calls_of(history.calls, "write")
    writers = [c for c in writes if c.invoke.key == read.invoke.key and c.invoke.value in values]
    text = f"{who(read)}, which held the lock with token {token}, read {list(values)}"
    if left := next((call for call in writers if not call.is_ok), None):
        text += (
            f": {who(left)} ended after it had written {left.invoke.value} to "
            f"{values.count(left.invoke.value)} of {len(values)} znodes, and nobody put that right"
        )
    edges = [edge(acquire, read, "rt", "held the lock")]
    edges += [edge(call, read, "wr", str(call.invoke.value)) for call in writers]
    rule = Rule(
        Code.PARTIAL_UPDATE_VISIBLE,
        "half-done work",
        "a client that held the lock found half-done work",
    )
    return Violation(rule, text, read, (acquire, *writers), edges).named


class Progress:
    """The checker `progress`: invalid where for longer than `limit` somebody waited for a lock that
    nobody held, while there was no excuse.

    Excuses are faults of the plan, and `after` longer; and a client that ended (an info) in what it
    did with that lock, and `session` longer, since until then its znodes stand in the way of all
    others. With `orphans` so does a session that its own client gave up, since it could not tell
    whether its create was done: a simple lock's client must leave that znode alone.
    """

    name = "progress"

    def __init__(
        self,
        limit: str | float = "4s",
        *,
        session: str | float = "6s",
        after: str | float = "3s",
        orphans: bool = False,
        speech: Speech = LOCK,
    ) -> None:
        self._speech, self._orphans = speech, orphans
        self._limit, self._session, self._after = map(duration, (limit, session, after))

    def check(self, history: History, budget: Budget) -> Result:
        """`data`: for each lock the longest such time, in ns, and when it began."""
        idle = list(self._idle(history))
        data: dict[str, Any] = {"idle": {}}
        if not idle:
            return Result.unknown(Code.NO_SUCCESSFUL_OPERATIONS.finding(self._speech.asked), data)
        for key, span, _ in idle:
            data["idle"][str(key)] = {"longest_ns": length(span), "from_ns": span[0]}
        _, (start, end), call = max(idle, key=lambda one: length(one[1]))
        if end - start <= self._limit:
            return Result(Verdict.VALID, None, data)
        sentence = (
            f"{self._speech.idle}: {who(call)} {self._speech.vacant} "
            f"for {show(end - start)} from {show(start)} on, while there was no fault; the "
            f"limit is {show(self._limit)}"
        )
        said = f"{self._speech.idle} for {show(end - start)}, though there was no fault"
        rule, fields = Rule(Code.NO_PROGRESS, "stuck", said), {"duration_ns": end - start}
        return result_of(history, [Violation(rule, sentence, call, fields=fields)], data)

    def _idle(self, history: History) -> Iterator[tuple[Any, Span, Call]]:
        """Each lock with its longest such time, and the first of those who waited then."""
        last = max(history.times, default=0)
        held = grouped(sections(history, self._speech), lambda s: name_of(s.acquire.invoke.key))
        for calls in by_key(calls_of(history.calls, self._speech.takes)):
            key = calls[0].invoke.key
            waits = [(call.invoke.time, call.end if call.completion else last) for call in calls]
            fine = excuses(history, key, self._session, self._after, orphans=self._orphans)
            for section in held.get(name_of(key), ()):
                fine.append((section.acquire.end, last if section.until is None else section.until))
            start, end = max(without(union(waits), union(fine)), key=length, default=(0, 0))
            during = [c for c, (a, b) in zip(calls, waits, strict=True) if a < end and b > start]
            yield key, (start, end), min(during or calls, key=lambda call: call.invoke.time)


def excuses(
    history: History, key: Any, session: Nanos, after: Nanos, *, orphans: bool = False
) -> list[Span]:
    """When the recipe at a key need not make progress (see Progress). A new leader gives each
    session its whole timeout again, so a fault prolongs a session that has not yet expired."""
    faults = intervals(history)
    spans = [(fault.start, fault.end + after) for fault in faults]
    name = name_of(key)
    for op in history.ops:
        given_up = orphans and op.f == "session" and op.value == "closed"
        retired = op.is_client and op.type == INFO and name_of(op.key) == name
        if not given_up and not retired:
            continue
        over = op.time + session
        for fault in faults:
            if op.time <= fault.end and fault.start <= over:
                over = max(over, fault.end + after + session)
        spans.append((op.time - session, over + after))
    return union(spans)
