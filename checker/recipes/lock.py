"""Checkers of locks: nobody writes under a lock that another client holds by now.

A lock's token is the czxid of its znode, which only grows. Who was paused past its session still
believes that it holds the lock; nothing can keep it from asking, so the judge looks at what was
*accepted*. A history is valid if and only if, for each lock,

- T1 no token was given twice;
- T2 who asked after another had been given a token got a higher one;
- T3 no two held it at one zxid: nobody was the holder in a state before the one in which an earlier
  holder itself gave it up;
- T4 at a guarded register: no accepted write came, in zxid order, after one with a higher token;
- T5 at one without a guard, also: none came after a holder with a higher token was there.

A write by a holder that has lost the lock but comes before any write of the next is T4's *allowed*
case: no order of events at the register can tell it from one that was in time.

Other checkers of locks ask whether work was left half done (`Atomicity`), how many clients were
woken (`Herd`, `Messages`), and whether a free lock goes to somebody who waits (`Progress`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.calls import (
    answered,
    by_key,
    calls_of,
    greatest_before,
    grouped,
    name_of,
    number,
    number_in,
    setbacks,
    when_called,
)
from weaklink.checker.encode.tasks import FOREVER
from weaklink.checker.spans import Span, union, without
from weaklink.checker.violation import Rule, Violation, counted, edge, in_all, result_of, who
from weaklink.harness import wording
from weaklink.harness.clock import Nanos, duration, show
from weaklink.harness.contracts.checker import UNKNOWN, VALID, Budget, Result
from weaklink.harness.fault_interval import intervals
from weaklink.harness.history import Call, History
from weaklink.harness.op import INFO, WATCH
from weaklink.harness.wording import zxid

# Critical sections: who held which lock, or led, from when to when, and what was done there.


class Speech(Struct, frozen=True):
    """What only one may have at a time: the operations that take it and give it back, and the words
    for it."""

    takes: str = "acquire"
    gives: str = "release"
    two: Rule = Rule("two holders", "two clients held the lock at once")
    stale: Rule = Rule("stale holder's write", "a client wrote after it had lost the lock")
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
    gives="resign",
    two=Rule("two leaders", "two clients were leader at once"),
    stale=Rule("stale leader's write", "a former leader wrote after a new one had taken over"),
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

    `token` is the lock znode's czxid (None: the acquire did not say), `held_at` a zxid at which it
    was the lock's holder. `writes` are all of them, whatever came of each. `until` is when the
    holder was done with it: its release came back, or what it did had no answer, after which its
    process does nothing more; None: it held the lock to the end of the history.
    """

    acquire: Call
    token: int | None
    held_at: int | None
    writes: list[Call]
    reads: list[Call]
    release: Call | None = None
    until: Nanos | None = None
    lost: bool = False  # its process has retired: the lock is freed by the end of its session

    @property
    def key(self) -> Any:
        """The lock that was held."""
        return self.acquire.invoke.key

    @property
    def start(self) -> Nanos:
        """When the holder was told."""
        return self.acquire.end

    @property
    def session(self) -> Any:
        """The session that owns the lock's znode; None where the history does not say."""
        owner = self.acquire.last.session
        return None if owner is UNSET else owner

    @property
    def freed_at(self) -> int | None:
        """The zxid at which the holder itself deleted its znode, where that is known."""
        return self.release.position if self.release and self.release.is_ok else None


def sections(history: History, speech: Speech = LOCK) -> list[Section]:
    """In the order in which they were acquired. A process holds a lock (by key) once at a time."""
    acquired: list[Section] = []
    held: dict[tuple[Any, Any], Section] = {}
    for call in sorted(history.calls, key=when_called):
        op, done = call.invoke, call.completion
        place = (op.process, name_of(op.key))
        current = held.get(place)
        if op.f == speech.takes and call.is_ok:
            current = held[place] = Section(call, _token(call), call.position, [], [])
            acquired.append(current)
        elif current is not None and op.f == "write":
            current.writes.append(call)
        elif current is not None and op.f == "read":
            current.reads.append(call)
        elif current is not None and op.f == speech.gives:
            current.release = call
            current.until = done.time if done else None
            del held[place]
        if current is not None and done is not None and done.type == INFO:
            current.until, current.lost = done.time, True
            held.pop(place, None)
    return sorted(acquired, key=lambda section: section.start)


def _token(acquire: Call) -> int | None:
    return number_in(acquire, "token")


def is_refused(call: Call) -> bool:
    """Whether the guard turned a write away."""
    return call.is_failed and call.last.code == "refused"


class Lock:
    """The checker `lock`. `guarded`: the register compares tokens, so only T4 is asked of writes;
    without a guard T5 too."""

    name = "lock"

    def __init__(self, *, guarded: bool = True) -> None:
        self._guarded = guarded

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first broken rule in words; `data` counts sections, writes (accepted,
        refused by the guard), critical sections that overlap in time, and each broken rule.
        Unknown where nothing was acquired, or where tokens or zxids are missing."""
        acquired = sections(history)
        data = _figures(acquired)
        if missing := lacks(acquired, LOCK):
            return Result(UNKNOWN, missing, data)
        violations = [one for group in by_lock(acquired) for one in self._violations(group)]
        return counted(history, violations, data)

    def _violations(self, group: Sequence[Section]) -> Iterator[Violation]:
        yield from twice(group)
        yield from went_back(group)
        yield from two(group, LOCK)
        yield from stale(group, LOCK, guarded=self._guarded)


def _figures(sections: Sequence[Section]) -> dict[str, Any]:
    writes = [call for section in sections for call in section.writes]
    return {
        "acquired": len(sections),
        "written": sum(call.is_ok for call in writes),
        "refused": sum(map(is_refused, writes)),
        "overlapping": sum(_overlapping(group) for group in by_lock(sections)),
    }


def _overlapping(group: Sequence[Section]) -> int:
    """How many sections of one lock began, by the clock, while another's holder still believed that
    it held it: the release was not called yet."""
    count, last = 0, -1
    for section in group:
        count += section.start < last
        over = section.release.invoke.time if section.release else section.until
        last = max(last, FOREVER if over is None else over)
    return count


class Atomicity:
    """The checker `atomicity`: every ok read under the lock found the same value in all parts.

    A lock does not promise this: a holder that dies lets go of the lock, with its work as far as it
    had come. The next holder must look, and put right what it finds.
    """

    name = "atomicity"

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid with the first torn read; `data` counts the reads, those that were torn, and the
        znodes that repairs put right. Unknown where nothing was read after a write."""
        reads = [(s, call) for s in sections(history) for call in s.reads if _values(call)]
        reads.sort(key=lambda pair: pair[1].invoke.time)
        torn = [(section, call) for section, call in reads if _is_torn(_values(call))]
        data = {"reads": len(reads), "torn": len(torn), "repaired": _repaired(history)}
        if torn:
            first = _half_done(history, *torn[0])
            cause = first.words + in_all(len(torn), "in all")
            return result_of(history, [first], data, cause=cause)
        if not any(value is not None for _, call in reads for value in _values(call)):
            return Result(UNKNOWN, "nobody read what was written under the lock", data)
        return Result(VALID, None, data)


def _values(call: Call) -> Sequence[Any]:
    value = call.result if call.is_ok else ()
    return value if isinstance(value, (list, tuple)) else ()


def _is_torn(values: Sequence[Any]) -> bool:
    return any(value != values[0] for value in values)


def _repaired(history: History) -> int:
    return sum(number(call.result) or 0 for call in answered(history.calls, "repair"))


def _half_done(history: History, section: Section, read: Call) -> Violation:
    values, token = _values(read), zxid(section.token)
    writes = calls_of(history.calls, "write")
    writers = [c for c in writes if c.invoke.key == read.invoke.key and c.invoke.value in values]
    text = f"{who(read)}, which held the lock with token {token}, read {list(values)}"
    if left := next((call for call in writers if not call.is_ok), None):
        text += (
            f": {who(left)} ended after it had written {left.invoke.value} to "
            f"{values.count(left.invoke.value)} of {len(values)} znodes, and nobody put that right"
        )
    edges = [edge(section.acquire, read, "rt", "held the lock")]
    edges += [edge(call, read, "wr", str(call.invoke.value)) for call in writers]
    rule = Rule("half-done work", "a client that held the lock found half-done work")
    return Violation(rule, text, read, (section.acquire, *writers), edges).named


MIN_ACQUIRES = 20  # acquires, below which a mean says nothing
FORMULAS = {"simple": "1.5 n^2 + 0.5 n", "scalable": "6 n - 3"}


class Herd:
    """The checker `herd`: invalid where the clients that got a lock had been woken up more than
    `most` times for each acquire that was asked for; None: any number will do, only figures.

    In a scalable lock each znode that goes wakes the one client behind it: so there are at most as
    many wake-ups as znodes, one for each acquire (a second one where the first create's answer was
    lost). In a simple lock each release wakes all that wait.
    """

    name = "herd"

    def __init__(self, most: float | None = None) -> None:
        self._most = most

    def check(self, history: History, budget: Budget) -> Result:
        """`data`: acquires asked for and ok, and the requests and events of those that came out ok:
        all, the mean, the most."""
        acquired = sections(history)
        asked = sum(call.invoke.f == "acquire" for call in history.calls)
        events = [_count(section.acquire, "events") for section in acquired]
        data: dict[str, Any] = {"asked": asked, "acquired": len(acquired)}
        for name in ("requests", "events"):
            counts = [_count(section.acquire, name) for section in acquired]
            data[name] = {"all": sum(counts), "most": max(counts, default=0)}
            data[name]["mean"] = round(sum(counts) / len(counts), 3) if counts else 0.0
        if self._most is None:
            return Result(VALID, None, data)
        if len(acquired) < MIN_ACQUIRES:
            cause = f"only {len(acquired)} of {MIN_ACQUIRES} acquires came out ok"
            return Result(UNKNOWN, cause, data)
        if sum(events) <= self._most * asked:
            return Result(VALID, None, data)
        worst = max(acquired, key=lambda section: _count(section.acquire, "events"))
        sentence = (
            f"the herd is woken: {sum(events)} wake-ups for {asked} acquires, where a scalable "
            f"lock needs one each; {who(worst.acquire)} was woken "
            f"{_count(worst.acquire, 'events')} times before it got the lock"
        )
        said = f"the lock woke its waiters {sum(events):,} times for {asked:,} acquires"
        violation = Violation(Rule("woken most often", said), sentence, worst.acquire)
        return result_of(history, [violation], data)


class Messages:
    """The checker `messages`: n clients that each got the lock once, all at the same time, sent and
    received exactly as many messages as the recipe says; `kind` is simple or scalable.

    Counted are the clients' requests and the watch events, no replies: 1.5 n^2 + 0.5 n and 6 n - 3.
    docs/why/herd.md explains each term. Unknown where not everybody got the lock, since then the
    recipe was not gone through as a whole.
    """

    name = "messages"

    def __init__(self, kind: str) -> None:
        self._kind = kind

    def check(self, history: History, budget: Budget) -> Result:
        """`data`: n, requests, events, their sum `messages`, what was `expected`, and where
        they are the same, a `statement` that says so."""
        done = calls_of(history.calls, "acquire", "release")
        n = len({call.invoke.process for call in done})
        oks = [call for call in done if call.is_ok]
        requests = sum(_count(call, "requests") for call in oks)
        events = len(history.watched(WATCH))
        expected = messages(self._kind, n)
        data: dict[str, Any] = {
            "n": n,
            "requests": requests,
            "events": events,
            "messages": requests + events,
            "expected": expected,
        }
        if len(oks) < max(2 * n, 1):
            cause = f"{len(oks)} of {2 * n} acquires and releases came out ok"
            return Result(UNKNOWN, cause, data)
        if requests + events == expected:
            data["statement"] = (
                f"{expected:,} messages ({requests:,} requests + {events:,} watch events), which "
                f"is {FORMULAS[self._kind]} for n = {n}"
            )
            return Result(VALID, None, data)
        text = (
            f"{n} clients that each got the {self._kind} lock once needed {requests} requests and "
            f"{events} watch events, {requests + events} messages in all, not {expected}"
        )
        said = f"the lock needed {requests + events:,} messages, not {expected:,}"
        return result_of(history, [Violation(Rule("messages", said), text)], data)


def messages(kind: str, n: int) -> int:
    """Requests and watch events until each of n clients has had the lock once.

    >>> [messages("simple", n) for n in (1, 100, 1000)]
    [2, 15050, 1500500]
    >>> [messages("scalable", n) for n in (1, 100, 1000)]
    [3, 597, 5997]
    """
    if kind == "simple":
        return (3 * n * n + n) // 2
    return 6 * n - 3 if n else 0


def _count(call: Call, name: str) -> int:
    """How many requests or events an operation says that it took."""
    return number_in(call, name) or 0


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
        last = max((op.time for op in history.ops), default=0)
        data: dict[str, Any] = {"idle": {}}
        worst: tuple[Span, Call] | None = None
        waits = [call for call in history.calls if call.invoke.f == self._speech.takes]
        if not waits:
            return Result(UNKNOWN, self._speech.asked, data)
        all_sections = sections(history, self._speech)
        for calls in by_key(waits):
            key = calls[0].invoke.key
            name = name_of(key)
            excused = excuses(history, key, self._session, self._after, orphans=self._orphans)
            held = [
                (section.start, last if section.until is None else section.until)
                for section in all_sections
                if name_of(section.key) == name
            ]
            idle = without(union(_span(call, last) for call in calls), union([*held, *excused]))
            longest = max(idle, key=lambda span: span[1] - span[0], default=(0, 0))
            data["idle"][str(key)] = {"longest_ns": longest[1] - longest[0], "from_ns": longest[0]}
            if worst is None or longest[1] - longest[0] > worst[0][1] - worst[0][0]:
                worst = longest, _waiting(calls, longest, last)
        assert worst is not None
        (start, end), call = worst
        if end - start <= self._limit:
            return Result(VALID, None, data)
        sentence = (
            f"{self._speech.idle}: {who(call)} {self._speech.vacant} "
            f"for {show(end - start)} from {show(start)} on, while there was no fault; the "
            f"limit is {show(self._limit)}"
        )
        said = f"{self._speech.idle} for {show(end - start)}, though there was no fault"
        return result_of(history, [Violation(Rule("stuck", said), sentence, call)], data)


def excuses(
    history: History, key: Any, session: Nanos, after: Nanos, *, orphans: bool = False
) -> list[Span]:
    """When a recipe need not go on (see Progress): for one key, since a client that ended was
    concerned with one only. A new leader gives each session its whole time again, so a fault before
    a session has run out makes it longer."""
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
    return spans


def _span(call: Call, last: Nanos) -> Span:
    return call.invoke.time, call.completion.time if call.completion is not None else last


def _waiting(calls: Sequence[Call], span: Span, last: Nanos) -> Call:
    """Of those who waited during a span, the first; or any where nobody did."""
    during = [c for c in calls if c.invoke.time < span[1] and _span(c, last)[1] > span[0]]
    return min(during or calls, key=lambda call: call.invoke.time)


# Tokens: what only one may have at a time, judged by the order of fencing tokens.
#
# A leader has the rules T1 to T5 too (checker.recipes.leader). A `group` is all sections of one
# lock, by the time of their return.

TWICE = Rule("token given twice", "a fencing token was given out twice")
BACK = Rule("token went back", "a fencing token was lower than an earlier one")


def by_lock(sections: Sequence[Section]) -> list[list[Section]]:
    """The sections of each lock."""
    return list(grouped(sections, lambda section: name_of(section.key)).values())


def lacks(sections: Sequence[Section], speech: Speech) -> str | None:
    """What is missing to judge by, in words."""
    if not sections:
        return speech.got
    if any(section.token is None for section in sections):
        what = f"{'an' if speech.takes[0] in 'aeiou' else 'a'} {speech.takes}"
        return f"{what} says no token, so the order of the holders is not known"
    writes = [call for section in sections for call in section.writes if call.is_ok]
    if not writes:
        return "nothing was written by a holder"
    if any(call.position is None for call in writes):
        return "a write says no zxid, so the order of the writes is not known"
    return None


# T1 and T2


def twice(group: Sequence[Section]) -> Iterator[Violation]:
    """T1: a token that was given before."""
    first: dict[int | None, Section] = {}
    for section in group:
        other = first.setdefault(section.token, section)
        if other is not section:
            a, b, token = other.acquire, section.acquire, zxid(section.token)
            text = f"{who(a)} and {who(b)} were both given {token}, which is one znode's"
            forces = (edge(a, b, "zxid", token), edge(b, a, "zxid", token))
            yield Violation(TWICE, text, b, (a,), forces)


def went_back(group: Sequence[Section]) -> Iterator[Violation]:
    """T2: a token below one that had been given before it was asked for."""
    acquires = [section.acquire for section in group]
    highest_before = greatest_before(acquires, lambda call: _token(call) or 0)
    for b in acquires:
        a = highest_before(b)
        if a is None or (_token(a) or 0) <= (_token(b) or 0):
            continue
        old, new = zxid(_token(b)), zxid(_token(a))
        text = f"{who(b)} was given {old}, though {who(a)} had been given {new} before it asked"
        forces = (edge(a, b, "rt"), edge(b, a, "token", f"{old} is below {new}"))
        yield Violation(BACK, text, b, (a,), forces)


# T3


def two(group: Sequence[Section], speech: Speech) -> Iterator[Violation]:
    """T3: who held it in a state before the one in which an earlier one itself gave it up."""
    known = [section for section in group if section.held_at is not None]
    last, freed = None, -1  # of those that gave it up themselves, who did so last, and where
    for section in sorted(known, key=lambda s: s.held_at or 0):
        if last is not None and (section.held_at or 0) < freed:
            yield _both(last, section, speech)
        if section.freed_at is not None and section.freed_at > freed:
            last, freed = section, section.freed_at


def _both(a: Section, b: Section, speech: Speech) -> Violation:
    assert a.release is not None
    text = (
        f"{who(b.acquire)} {speech.held} at zxid {zxid(b.held_at)}, though {who(a.acquire)}, which "
        f"{speech.had} from zxid {zxid(a.held_at)} on, {speech.gave} only at zxid "
        f"{zxid(a.freed_at)}"
    )
    forces = (
        edge(a.acquire, b.acquire, "zxid", f"{zxid(a.held_at)}, then {zxid(b.held_at)}"),
        edge(b.acquire, a.release, "zxid", f"{zxid(b.held_at)}, then {zxid(a.freed_at)}"),
        edge(a.release, b.acquire, "token", "must be over first"),
    )
    return Violation(speech.two, text, b.acquire, (a.acquire, a.release), forces)


# T4 and T5


def stale(group: Sequence[Section], speech: Speech, *, guarded: bool) -> Iterator[Violation]:
    """T4 and T5: writes in zxid order, each against the newest token seen before it: of a write,
    or where there is no guard also of a holder."""
    events = [
        (at, 0, section, call)
        for section in group
        for call in section.writes
        if call.is_ok and (at := call.position) is not None
    ]
    if not guarded:  # at its own zxid a write is part of the state in which the next one held it
        events += [(s.held_at, 1, s, s.acquire) for s in group if s.held_at is not None]
    in_order = [event[2:] for event in sorted(events, key=lambda event: event[:2])]
    for (new, before), (old, late) in setbacks(in_order, lambda event: event[0].token or 0):
        if late is not old.acquire:
            yield _overtaken(speech, old, late, new, before)


def _overtaken(speech: Speech, old: Section, late: Call, new: Section, before: Call) -> Violation:
    a, b = zxid(old.token), zxid(new.token)
    at, after = zxid(late.position), zxid(before.position)
    forces = [edge(old.acquire, late, "rt", f"token {a}")]
    if before is new.acquire:
        did = f"{who(before)} had {speech.had} with token {b} since zxid {after}"
        forces.append(edge(before, late, "zxid", f"{after}, then {at}"))
    else:
        did = f"{wording.say(before)} with the newer token {b} had been at zxid {after}"
        forces.append(edge(new.acquire, before, "rt", f"token {b}"))
        forces.append(edge(before, late, "order", f"{after}, then {at}"))
    forces.append(edge(late, new.acquire, "token", f"{a} is below {b}"))
    text = (
        f"{wording.say(late)} with token {a} was accepted at zxid {at}, though {did}: "
        f"{who(late)} {speech.lost}"
    )
    return Violation(speech.stale, text, late, (old.acquire, new.acquire, before), forces)
