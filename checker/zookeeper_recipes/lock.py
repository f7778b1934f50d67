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

Other checkers of locks ask whether work was left half done (`LockAtomicityChecker`), and whether a free lock
goes to somebody who waits (`LockProgressChecker`). What a lock costs is counted in herd.py.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

from msgspec import Struct

from weaklink.checker.base.intervals import (
    Interval,
    interval_length,
    merge_intervals,
    subtract_intervals,
)
from weaklink.checker.base.op_queries import (
    as_int,
    call_zxid,
    filter_calls,
    find_regressions,
    group_by,
    group_by_key,
    index_max_before,
    invocation_order,
    ok_calls,
    result_int_field,
    result_list,
    running_max,
    value_key,
)
from weaklink.checker.base.violation import (
    ConsistencyRule,
    Violation,
    format_at_zxid,
    format_process,
    make_edge,
    result_from_violations,
    result_with_counts,
    total_suffix,
    zxid_edge,
)
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.harness.analysis.fault_intervals import find_fault_intervals
from weaklink.harness.base.durations import Nanos, format_duration, parse_duration
from weaklink.harness.contracts.checker import CheckBudget, CheckResult, Verdict
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INFO

TOKEN_REUSED = ConsistencyRule(
    FindingCode.TOKEN_REUSED, "token given twice", "a fencing token was given out twice"
)
TOKEN_NOT_INCREASING = ConsistencyRule(
    FindingCode.TOKEN_NOT_INCREASING,
    "token went back",
    "a fencing token was lower than an earlier one",
)


class RecipeVocabulary(Struct, frozen=True):
    """What only one may have at a time: the operations that take it and give it back, and the words
    for it."""

    acquire_op: str = "acquire"
    acquire_noun: str = "an acquire"
    release_op: str = "release"
    two_holders_rule: ConsistencyRule = ConsistencyRule(
        FindingCode.TWO_LOCK_HOLDERS, "two holders", "two clients held the lock at once"
    )
    stale_write_rule: ConsistencyRule = ConsistencyRule(
        FindingCode.STALE_HOLDER_WRITE,
        "stale holder's write",
        "a client wrote after it had lost the lock",
    )
    held_phrase: str = "held the lock"
    held_short_phrase: str = "held it"
    released_phrase: str = "gave it up"
    lost_phrase: str = "had lost the lock and did not know"
    never_requested: str = "no lock was asked for"
    never_acquired: str = "no lock was acquired"
    no_progress: str = "nobody got the lock"
    waited_phrase: str = "waited for a lock that nobody held"


LOCK_VOCABULARY = RecipeVocabulary()
LEADER_VOCABULARY = RecipeVocabulary(
    acquire_op="lead",
    acquire_noun="a lead",
    release_op="resign",
    two_holders_rule=ConsistencyRule(
        FindingCode.TWO_LEADERS, "two leaders", "two clients were leader at once"
    ),
    stale_write_rule=ConsistencyRule(
        FindingCode.STALE_HOLDER_WRITE,
        "stale leader's write",
        "a former leader wrote after a new one had taken over",
    ),
    held_phrase="led",
    held_short_phrase="led",
    released_phrase="resigned",
    lost_phrase="went on though its session had ended",
    never_requested="nobody wanted to lead",
    never_acquired="nobody was elected",
    no_progress="nobody was elected",
    waited_phrase="wanted to lead, and nobody led,",
)


class LockTenure(Struct):
    """From an acquire that came out ok to the release, if there was one.

    The acquire's zxid is one at which it held the lock. `writes` are all of them, whatever came of
    each. `end_time` is when the holder was done: its release came back, or what it did had no answer.
    It is None if it held the lock to the end of the history.
    """

    vocab: RecipeVocabulary
    acquire: Call
    writes: list[Call] = []
    reads: list[Call] = []
    release: Call | None = None
    end_time: Nanos | None = None
    # its process has retired: the lock is freed by the end of its session
    holder_crashed: bool = False

    @property
    def token(self) -> int:
        """The czxid of the lock's znode; 0 where the acquire did not say."""
        return _fencing_token(self.acquire)

    @property
    def release_zxid(self) -> int | None:
        """The zxid at which the holder itself deleted its znode, where that is known."""
        return self.release.position if self.release and self.release.is_ok else None


TenureSequence = Sequence[LockTenure]  # of one lock, in the order in which their holders were told


def parse_tenures(history: History, vocab: RecipeVocabulary = LOCK_VOCABULARY) -> list[LockTenure]:
    """In the order in which they were acquired. A process holds a lock (by key) once at a time."""
    acquired: list[LockTenure] = []
    holding: dict[tuple[Any, Any], LockTenure] = {}
    for call in sorted(history.calls, key=invocation_order):
        op, completion = call.invoke, call.completion
        holder = (op.process, value_key(op.key))
        if op.f == vocab.acquire_op and call.is_ok:
            holding[holder] = LockTenure(vocab, call)
            acquired.append(holding[holder])
        if (current := holding.get(holder)) is None:
            continue
        if op.f == "write":
            current.writes.append(call)
        elif op.f == "read":
            current.reads.append(call)
        elif op.f == vocab.release_op:
            current.release = call
        current.holder_crashed = completion is not None and completion.type == INFO
        if current.holder_crashed or current.release:
            current.end_time = completion.time if completion else None
            del holding[holder]
    return sorted(acquired, key=lambda tenure: tenure.acquire.end_time)


def group_by_lock(tenures: Sequence[LockTenure]) -> list[TenureSequence]:
    """The sections of each lock."""
    return list(group_by(tenures, lambda tenure: value_key(tenure.acquire.invoke.key)).values())


def is_fenced(call: Call) -> bool:
    """Whether the guard turned a write away."""
    return call.is_failed and call.last_op.code == "refused"


def _fencing_token(acquire: Call) -> int:
    return result_int_field(acquire, "token") or 0


class LockRecipeChecker:
    """The checker `lock`. `guarded`: the register compares tokens, so only T4 is asked of writes;
    without a guard T5 too."""

    name = "lock"

    def __init__(self, *, fenced: bool = True) -> None:
        self._rules = (
            find_reused_tokens,
            find_token_regressions,
            find_concurrent_holders,
            partial(find_stale_writes, fenced=fenced),
        )

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Invalid with the first broken rule in words; `data` counts sections, writes (accepted,
        refused by the guard), critical sections that overlap in time, and each broken rule.
        Unknown where nothing was acquired, or where tokens or zxids are missing."""
        tenures = parse_tenures(history)
        overlaps = sum(map(_count_overlaps, group_by_lock(tenures)))
        data = {"acquired": len(tenures), **count_writes(tenures), "overlapping": overlaps}
        return check_tenures(history, tenures, LOCK_VOCABULARY, self._rules, data)


def count_writes(tenures: Sequence[LockTenure]) -> dict[str, int]:
    """How many writes were accepted, and how many the guard refused."""
    writes = [call for tenure in tenures for call in tenure.writes]
    return {"written": sum(call.is_ok for call in writes), "refused": sum(map(is_fenced, writes))}


def _count_overlaps(tenures: TenureSequence) -> int:
    """How many sections began, by the clock, while another's holder still believed that it held the
    lock: the release was not called yet."""
    count, latest_end = 0, -1
    for tenure in tenures:
        count += tenure.acquire.end_time < latest_end
        end = tenure.release.invoke.time if tenure.release else tenure.end_time
        latest_end = max(latest_end, FOREVER if end is None else end)
    return count


def check_tenures(
    history: History,
    tenures: Sequence[LockTenure],
    vocab: RecipeVocabulary,
    rules: Sequence[Callable[[TenureSequence], Iterator[Violation]]],
    data: dict[str, Any],
) -> CheckResult:
    """The verdict of these rules on each lock; unknown where there is too little to judge by."""
    writes = [call for tenure in tenures for call in tenure.writes if call.is_ok]
    if not tenures:
        finding = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
            vocab.never_acquired, operation=vocab.acquire_op
        )
        return CheckResult.unknown(finding, data)
    if any(result_int_field(tenure.acquire, "token") is None for tenure in tenures):
        reason = f"{vocab.acquire_noun} says no token, so the order of the holders is not known"
        return CheckResult.unknown(FindingCode.MISSING_FIELD.finding(reason, field="token"), data)
    if not writes:
        message = "nothing was written by a holder"
        return CheckResult.unknown(
            FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(message, operation="write"), data
        )
    if any(call.position is None for call in writes):
        reason = "a write says no zxid, so the order of the writes is not known"
        return CheckResult.unknown(
            FindingCode.MISSING_FIELD.finding(reason, field="position"), data
        )
    violations = [
        violation
        for of_lock in group_by_lock(tenures)
        for rule in rules
        for violation in rule(of_lock)
    ]
    return result_with_counts(history, violations, data)


def find_reused_tokens(tenures: TenureSequence) -> Iterator[Violation]:
    """T1: a token that was given before."""
    first: dict[int, Call] = {}
    for tenure in tenures:
        b, token = tenure.acquire, format_zxid(tenure.token)
        if (a := first.setdefault(tenure.token, b)) is not b:
            message = f"{format_process(a)} and {format_process(b)} were both given {token}, which is one znode's"
            edges = (make_edge(a, b, "zxid", token), make_edge(b, a, "zxid", token))
            yield Violation(TOKEN_REUSED, message, b, (a,), edges)


def find_token_regressions(tenures: TenureSequence) -> Iterator[Violation]:
    """T2: a token below one that had been given before it was asked for."""
    acquires = [tenure.acquire for tenure in tenures]
    highest_before = index_max_before(acquires, _fencing_token)
    for b in acquires:
        if (a := highest_before(b)) and _fencing_token(a) > _fencing_token(b):
            old, new = format_zxid(_fencing_token(b)), format_zxid(_fencing_token(a))
            message = f"{format_process(b)} was given {old}, though {format_process(a)} had been given {new} before it asked"
            edges = (make_edge(a, b, "rt"), make_edge(b, a, "token", f"{old} is below {new}"))
            yield Violation(TOKEN_NOT_INCREASING, message, b, (a,), edges)


def find_concurrent_holders(tenures: TenureSequence) -> Iterator[Violation]:
    """T3: who held it in a state before the one in which an earlier one itself gave it up. Of two
    in one state, the one that gave it up last counts as the earlier."""
    with_zxid = [tenure for tenure in tenures if tenure.acquire.position is not None]
    with_zxid.sort(key=lambda tenure: (call_zxid(tenure.acquire), -(tenure.release_zxid or 0)))
    last_released = running_max(with_zxid, lambda tenure: tenure.release_zxid or 0)
    for last, tenure in zip(last_released, with_zxid[1:], strict=False):
        if call_zxid(tenure.acquire) < (last.release_zxid or 0):
            yield _explain_two_holders(last, tenure.acquire)


def _explain_two_holders(earlier: LockTenure, acquire: Call) -> Violation:
    vocab, first_acquire, release = earlier.vocab, earlier.acquire, earlier.release
    assert release is not None
    message = (
        f"{format_process(acquire)} {vocab.held_phrase} {format_at_zxid(acquire)}, though {format_process(first_acquire)}, which {vocab.held_short_phrase} from zxid "
        f"{format_zxid(first_acquire.position)} on, {vocab.released_phrase} only {format_at_zxid(release)}"
    )
    required = make_edge(release, acquire, "token", "must be over first")
    edges = (
        zxid_edge(first_acquire, acquire, "zxid"),
        zxid_edge(acquire, release, "zxid"),
        required,
    )
    return Violation(vocab.two_holders_rule, message, acquire, (first_acquire, release), edges)


def find_stale_writes(tenures: TenureSequence, *, fenced: bool = True) -> Iterator[Violation]:
    """T4 and T5: writes in zxid order, each against the newest token of a write before it or at its
    zxid. Where there is no guard, also against that of a holder before it."""
    newest_first = sorted(tenures, key=lambda tenure: -tenure.token)
    events = [(tenure, call) for tenure in newest_first for call in tenure.writes if call.is_ok]
    if not fenced:  # at one zxid writes come first: they are part of the state that a holder saw
        events += [(s, s.acquire) for s in tenures if s.acquire.position is not None]
    events.sort(key=lambda event: call_zxid(event[1]))
    for (new, earlier), (old, write) in find_regressions(events, lambda event: event[0].token):
        if write is not old.acquire:
            yield _explain_stale_write(old, write, new, earlier)


def _explain_stale_write(old: LockTenure, write: Call, new: LockTenure, earlier: Call) -> Violation:
    vocab, old_token, new_token = old.vocab, format_zxid(old.token), format_zxid(new.token)
    if earlier is new.acquire:
        evidence = f"{format_process(earlier)} had {vocab.held_short_phrase} with token {new_token} since zxid {format_zxid(earlier.position)}"
        edges = [zxid_edge(earlier, write, "zxid")]
    else:
        evidence = f"{formatting.describe_call(earlier)} with the newer token {new_token} had been {format_at_zxid(earlier)}"
        edges = [
            make_edge(new.acquire, earlier, "rt", f"token {new_token}"),
            zxid_edge(earlier, write),
        ]
    edges.insert(0, make_edge(old.acquire, write, "rt", f"token {old_token}"))
    edges.append(make_edge(write, new.acquire, "token", f"{old_token} is below {new_token}"))
    message = (
        f"{formatting.describe_call(write)} with token {old_token} was accepted {format_at_zxid(write)}, though {evidence}: "
        f"{format_process(write)} {vocab.lost_phrase}"
    )
    return Violation(
        vocab.stale_write_rule, message, write, (old.acquire, new.acquire, earlier), edges
    )


class LockAtomicityChecker:
    """The checker `atomicity`: every ok read under the lock found the same value in all parts.

    A lock does not promise this: a holder that dies lets go of the lock, with its work as far as it
    had come. The next holder must look, and put right what it finds.
    """

    name = "atomicity"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Invalid with the first torn read; `data` counts the reads, those that were torn, and the
        znodes that repairs put right. Unknown where nothing was read after a write."""
        reads = [
            (s.acquire, call)
            for s in parse_tenures(history)
            for call in s.reads
            if result_list(call)
        ]
        reads.sort(key=lambda pair: pair[1].invoke.time)
        torn = [(a, read) for a, read in reads if any(v != read.result[0] for v in read.result)]
        repaired = sum(as_int(call.result) or 0 for call in ok_calls(history.calls, "repair"))
        data = {"reads": len(reads), "torn": len(torn), "repaired": repaired}
        if torn:
            first = _explain_partial_update(history, *torn[0])
            cause = first.message + total_suffix(len(torn), "in all")
            return result_from_violations(history, [first], data, cause=cause)
        if all(value is None for _, read in reads for value in read.result):
            message = "nobody read what was written under the lock"
            return CheckResult.unknown(
                FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(message, operation="read"), data
            )
        return CheckResult(Verdict.VALID, None, data)


def _explain_partial_update(history: History, acquire: Call, read: Call) -> Violation:
    values, token = read.result, format_zxid(result_int_field(acquire, "token"))
    writes = filter_calls(history.calls, "write")
    writers = [c for c in writes if c.invoke.key == read.invoke.key and c.invoke.value in values]
    message = f"{format_process(read)}, which held the lock with token {token}, read {list(values)}"
    if interrupted := next((call for call in writers if not call.is_ok), None):
        message += (
            f": {format_process(interrupted)} ended after it had written {interrupted.invoke.value} to "
            f"{values.count(interrupted.invoke.value)} of {len(values)} znodes, and nobody put that right"
        )
    edges = [make_edge(acquire, read, "rt", "held the lock")]
    edges += [make_edge(call, read, "wr", str(call.invoke.value)) for call in writers]
    rule = ConsistencyRule(
        FindingCode.PARTIAL_UPDATE_VISIBLE,
        "half-done work",
        "a client that held the lock found half-done work",
    )
    return Violation(rule, message, read, (acquire, *writers), edges).with_rule_name


class LockProgressChecker:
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
        session_timeout: str | float = "6s",
        grace_period: str | float = "3s",
        allow_orphans: bool = False,
        vocab: RecipeVocabulary = LOCK_VOCABULARY,
    ) -> None:
        self._vocab, self._allow_orphans = vocab, allow_orphans
        self._limit, self._session_timeout, self._grace_period = map(
            parse_duration, (limit, session_timeout, grace_period)
        )

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """`data`: for each lock the longest such time, in ns, and when it began."""
        idle = list(self._longest_idle_spans(history))
        data: dict[str, Any] = {"idle": {}}
        if not idle:
            return CheckResult.unknown(
                FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(self._vocab.never_requested), data
            )
        for key, span, _ in idle:
            data["idle"][str(key)] = {"longest_ns": interval_length(span), "from_ns": span[0]}
        _, (start, end), call = max(idle, key=lambda entry: interval_length(entry[1]))
        if end - start <= self._limit:
            return CheckResult(Verdict.VALID, None, data)
        message = (
            f"{self._vocab.no_progress}: {format_process(call)} {self._vocab.waited_phrase} "
            f"for {format_duration(end - start)} from {format_duration(start)} on, while there was no fault; the "
            f"limit is {format_duration(self._limit)}"
        )
        headline = f"{self._vocab.no_progress} for {format_duration(end - start)}, though there was no fault"
        rule, fields = (
            ConsistencyRule(FindingCode.NO_PROGRESS, "stuck", headline),
            {"duration_ns": end - start},
        )
        return result_from_violations(
            history, [Violation(rule, message, call, fields=fields)], data
        )

    def _longest_idle_spans(self, history: History) -> Iterator[tuple[Any, Interval, Call]]:
        """Each lock with its longest such time, and the first of those who waited then."""
        history_end = max(history.times, default=0)
        by_key_name = group_by(
            parse_tenures(history, self._vocab), lambda s: value_key(s.acquire.invoke.key)
        )
        for calls in group_by_key(filter_calls(history.calls, self._vocab.acquire_op)):
            key = calls[0].invoke.key
            waits = [
                (call.invoke.time, call.end_time if call.completion else history_end)
                for call in calls
            ]
            exempt = find_exempt_spans(
                history,
                key,
                self._session_timeout,
                self._grace_period,
                allow_orphans=self._allow_orphans,
            )
            for tenure in by_key_name.get(value_key(key), ()):
                exempt.append(
                    (
                        tenure.acquire.end_time,
                        history_end if tenure.end_time is None else tenure.end_time,
                    )
                )
            start, end = max(
                subtract_intervals(merge_intervals(waits), merge_intervals(exempt)),
                key=interval_length,
                default=(0, 0),
            )
            waiters = [c for c, (a, b) in zip(calls, waits, strict=True) if a < end and b > start]
            yield key, (start, end), min(waiters or calls, key=lambda call: call.invoke.time)


def find_exempt_spans(
    history: History,
    key: Any,
    session_timeout: Nanos,
    grace_period: Nanos,
    *,
    allow_orphans: bool = False,
) -> list[Interval]:
    """When the recipe at a key need not make progress (see Progress). A new leader gives each
    session its whole timeout again, so a fault prolongs a session that has not yet expired."""
    faults = find_fault_intervals(history)
    spans = [(fault.start, fault.end + grace_period) for fault in faults]
    name = value_key(key)
    for op in history.ops:
        abandoned = allow_orphans and op.f == "session" and op.value == "closed"
        crashed = op.is_client and op.type == INFO and value_key(op.key) == name
        if not abandoned and not crashed:
            continue
        expiry = op.time + session_timeout
        for fault in faults:
            if op.time <= fault.end and fault.start <= expiry:
                expiry = max(expiry, fault.end + grace_period + session_timeout)
        spans.append((op.time - session_timeout, expiry + grace_period))
    return merge_intervals(spans)
