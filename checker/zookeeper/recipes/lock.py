"""Check lock recipes: no client's write is accepted while another client holds the lock.

A lock's fencing token is the czxid of its znode, which only increases. A client that is paused
beyond the end of its session still believes that it holds the lock. Nothing can stop it from
sending writes, so the checker considers only those that were *accepted*. A history is valid if and
only if, for each lock:

- T1: No token is issued twice.
- T2: An acquire that is invoked after another has completed gets a higher token.
- T3: No two clients hold the lock at the same zxid. A client holds it at the zxid of its acquire,
  and from then until its release, if that succeeded. No client acquires it while the znode of a
  holder with a lower token still exists.
- T4: Every accepted write has a lower zxid than all writes with higher tokens.
- T5: At a register without fencing, no write is accepted after a client with a higher token has
  acquired the lock.

T4 *allows* a write from a client that has lost the lock if it precedes all writes of the next
holder, because the register cannot distinguish it from a timely one.

`LockAtomicityChecker` checks for partial updates, and `LockProgressChecker` checks that a waiter
gets a free lock. `herd_effect` checks the message cost.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.intervals import (
    Interval,
    interval_length,
    merge_intervals,
    subtract_intervals,
)
from weaklink.checker.base.op_queries import (
    as_int,
    call_zxid,
    completion_order,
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
)
from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.base.violation import (
    ConsistencyRule,
    Violation,
    format_process,
    result_from_violations,
    result_with_counts,
    total_suffix,
)
from weaklink.checker.interface import CheckBudget, CheckResult, ClientPeriod, Verdict
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.proof.findings import FindingCode
from weaklink.checker.zookeeper.recipes.client_pauses import find_client_pauses
from weaklink.harness.base.durations import Nanos, format_duration, parse_duration
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INFO, Op
from weaklink.harness.history.values import value_key, values_equal
from weaklink.nemesis.recorded.intervals import FaultInterval, find_fault_intervals

TOKEN_REUSED = ConsistencyRule(
    FindingCode.TOKEN_REUSED,
    "token reused",
    "two lock holders were given the same number (fencing token)",
)
TOKEN_NOT_INCREASING = ConsistencyRule(
    FindingCode.TOKEN_NOT_INCREASING,
    "token went back",
    "a later lock holder was given a lower number (fencing token)",
)


class RecipeVocabulary(Struct, frozen=True):
    """The operation names, rules and message phrases of a lock or of leader election."""

    acquire_op: str = "acquire"
    acquire_noun: str = "an acquire"
    release_op: str = "release"
    two_holders_rule: ConsistencyRule = ConsistencyRule(
        FindingCode.TWO_LOCK_HOLDERS,
        "two holders",
        "two clients held the lock at once (mutual exclusion)",
    )
    stale_write_rule: ConsistencyRule = ConsistencyRule(
        FindingCode.STALE_HOLDER_WRITE,
        "stale holder's write",
        "a client wrote after it had lost the lock (stale lock holder)",
    )
    held_phrase: str = "held the lock"
    held_short_phrase: str = "held it"
    released_phrase: str = "released it"
    acquired_phrase: str = "got the lock"
    lost_phrase: str = "had lost the lock without noticing"
    never_requested: str = "no client tried to acquire a lock"
    never_acquired: str = "no lock was acquired"
    no_progress: str = "no client got the lock"
    waited_phrase: str = "waited for a free lock"
    position_noun: str = "zxid"

    def format_position(self, call: Call) -> str:
        """Return where a call took effect in the system's order, as in "zxid 1:5"."""
        return f"{self.position_noun} {format_zxid(call.position)}"

    def start_proof(self, culprit: Call, *related: Call) -> ProofBuilder:
        """Return a builder for a proof that consists of these operations."""
        return ProofBuilder(culprit, *related, position_noun=self.position_noun)


LOCK_VOCABULARY = RecipeVocabulary()
LEASE_VOCABULARY = RecipeVocabulary(position_noun="revision")
LEADER_VOCABULARY = RecipeVocabulary(
    acquire_op="lead",
    acquire_noun="a `lead` operation",
    release_op="resign",
    two_holders_rule=ConsistencyRule(
        FindingCode.TWO_LEADERS, "two leaders", "two clients were leader at once (split brain)"
    ),
    stale_write_rule=ConsistencyRule(
        FindingCode.STALE_HOLDER_WRITE,
        "stale leader's write",
        "a former leader wrote after a new one had taken over (stale leader)",
    ),
    held_phrase="led",
    held_short_phrase="led",
    released_phrase="resigned",
    acquired_phrase="became the leader",
    lost_phrase="kept writing though its session had ended",
    never_requested="no client tried to become leader",
    never_acquired="no leader was elected",
    no_progress="no leader was elected",
    waited_phrase="waited to be elected while there was no leader",
)


class LockTenure(Struct):
    """The period during which one client held a lock, starting with a successful acquire.

    Attributes:
        acquire: The acquire. The client held the lock at its zxid.
        writes: All writes under the lock, whatever their outcome.
        end_time: When the release returned, or an operation became indeterminate. None if the
            client held the lock until the end of the history.
        session_end: The event by which the client learned that the acquire's session had ended.
    """

    vocab: RecipeVocabulary
    acquire: Call
    writes: list[Call] = []
    reads: list[Call] = []
    release: Call | None = None
    end_time: Nanos | None = None
    # If so, the lock is freed only when the holder's session ends.
    holder_crashed: bool = False
    session_end: Op | None = None

    @property
    def token(self) -> int:
        """The fencing token: the zxid that created the lock's znode, or 0 if it is not recorded."""
        return _fencing_token(self.acquire)

    @property
    def release_zxid(self) -> int | None:
        """The zxid at which the holder deleted its znode, or None if that is unknown."""
        return self.release.position if self.release and self.release.is_ok else None

    @property
    def earliest_end(self) -> int:
        """The first zxid at which the client may no longer have held the lock."""
        return max(self.release_zxid or 0, call_zxid(self.acquire) + 1)


TenureSequence = Sequence[LockTenure]  # The tenures of one lock, by completion of the acquire.


def parse_tenures(history: History, vocab: RecipeVocabulary = LOCK_VOCABULARY) -> list[LockTenure]:
    """Return each period during which a client held a lock.

    Each period includes the holder's reads and writes. The periods are sorted by the time at which
    the lock was acquired. Each key is a separate lock, and locks are not reentrant. `vocab` names
    the acquire and release operations.
    """
    acquired: list[LockTenure] = []
    holding: dict[tuple[Any, Any], LockTenure] = {}
    session_ends: dict[Any, Op] = {
        event.session: event
        for event in history.observations("session")
        if event.value in ("expired", "closed") and event.session is not UNSET
    }
    for call in sorted(history.calls, key=invocation_order):
        op = call.invoke
        completion = call.completion
        holder = (op.process, value_key(op.key))
        if op.f == vocab.acquire_op and call.is_ok:
            holding[holder] = LockTenure(
                vocab, call, session_end=session_ends.get(call.last_op.session)
            )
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
    """Group the periods of holding a lock into one list per lock, preserving their order."""
    return list(group_by(tenures, lambda tenure: value_key(tenure.acquire.invoke.key)).values())


def is_fenced(call: Call) -> bool:
    """Return whether the register rejected a write because its fencing token was stale."""
    return call.is_failed and call.last_op.code == "refused"


def _fencing_token(acquire: Call) -> int:
    return result_int_field(acquire, "token") or 0


class LockRecipeChecker:
    """Checks rules T1 to T5 for a lock recipe.

    Args:
        fenced: Whether the register compares fencing tokens. If so, T5 does not apply.
        vocab: The wording of messages.
    """

    name = "lock"

    def __init__(self, *, fenced: bool = True, vocab: RecipeVocabulary = LOCK_VOCABULARY) -> None:
        self._vocab = vocab
        self._rules = (
            find_reused_tokens,
            find_token_regressions,
            find_concurrent_holders,
            _find_holders_out_of_turn,
            partial(find_stale_writes, fenced=fenced),
        )

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that each lock had one holder at a time, and that no stale write was accepted.

        Without a violation, missing acquires, writes, tokens or zxids make the verdict unknown.
        The result's `data` counts the acquisitions, those that overlap in real time, the accepted
        and fenced writes, and the violations of each rule.
        """
        tenures = parse_tenures(history, self._vocab)
        overlaps = sum(map(_count_overlaps, group_by_lock(tenures)))
        data = {"acquired": len(tenures), **count_writes(tenures), "overlapping": overlaps}
        return check_tenures(history, tenures, self._vocab, self._rules, data)


def count_writes(tenures: Sequence[LockTenure]) -> dict[str, int]:
    """Count the lock holders' writes that were accepted (`written`) or fenced off (`refused`)."""
    writes = [call for tenure in tenures for call in tenure.writes]
    return {"written": sum(call.is_ok for call in writes), "refused": sum(map(is_fenced, writes))}


def _count_overlaps(tenures: TenureSequence) -> int:
    """Count how often a client acquired a lock while an earlier holder still used it.

    The comparison is in real time. A holder uses the lock until the holder invokes its release or
    crashes. `tenures` are the periods during which one lock was held.
    """
    count = 0
    latest_end = -1
    for tenure in tenures:
        if tenure.acquire.end_time < latest_end:
            count += 1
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
    """Check each lock's holding periods (`tenures`) against `rules`.

    Each rule is a function that yields the violations for one lock. `data` has the statistics to
    include in the result. `vocab` has the wording of messages, for a lock or for leader election.

    Without a violation, the verdict is unknown if there are no acquires or no accepted writes,
    if an acquire lacks its fencing token, or if an acquire or a write lacks its zxid. A release
    may lack it: a client that retries a delete does not learn when the first attempt took effect.
    """
    has_tokens = all(result_int_field(tenure.acquire, "token") is not None for tenure in tenures)
    violations = [
        violation
        for of_lock in group_by_lock(tenures)
        for rule in (rules if has_tokens else [find_concurrent_holders])
        for violation in rule(of_lock)
    ]
    if violations:
        result = result_with_counts(history, violations, data)
        # One wrong grant breaks several rules, in an order that depends on timing. Show each.
        others: dict[str, Violation] = {}
        for violation in violations:
            if violation.rule.code != result.findings[0].code:
                others.setdefault(violation.rule.code, violation.with_rule_name)
        rest = result_from_violations(history, list(others.values()), data)
        return replace(
            result,
            anomalies=(*result.anomalies, *rest.anomalies),
            findings=(*result.findings, *rest.findings),
        )

    writes = [call for tenure in tenures for call in tenure.writes if call.is_ok]
    if not tenures:
        finding = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
            vocab.never_acquired, operation=vocab.acquire_op
        )
        return CheckResult.unknown(finding, data)
    if not has_tokens:
        reason = f"{vocab.acquire_noun} has no token, so the order of the holders is not known"
        return CheckResult.unknown(FindingCode.MISSING_FIELD.finding(reason, field="token"), data)
    if any(tenure.acquire.position is None for tenure in tenures):
        reason = (
            f"{vocab.acquire_noun} has no zxid, so it is not known whether two clients "
            f"{vocab.held_phrase} at once; record the zxid as the operation's `position`"
        )
        return CheckResult.unknown(
            FindingCode.MISSING_FIELD.finding(reason, field="position"), data
        )
    if not writes:
        message = "no client wrote while it held the lock or was the leader"
        return CheckResult.unknown(
            FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(message, operation="write"), data
        )
    if any(call.position is None for call in writes):
        reason = "a write has no zxid, so the order of the writes is not known"
        return CheckResult.unknown(
            FindingCode.MISSING_FIELD.finding(reason, field="position"), data
        )
    return result_with_counts(history, [], data)


def find_reused_tokens(tenures: TenureSequence) -> Iterator[Violation]:
    """Yield a violation for each acquire of a lock that got an already used fencing token (T1)."""
    first: dict[int, Call] = {}
    for tenure in tenures:
        b = tenure.acquire
        token = format_zxid(tenure.token)
        if (a := first.setdefault(tenure.token, b)) is not b:
            message = (
                f"{format_process(a)} and {format_process(b)} were both given the fencing token "
                f"{token}, but each token must be unique"
            )
            proof = ProofBuilder(b, a)
            proof.notes.append(
                f"{proof.name(a)} and {proof.name(b)} began two different turns. Whichever came "
                f"second needed a higher token than the other, but both got {token}."
            )
            yield proof.build(TOKEN_REUSED, message)


def find_token_regressions(tenures: TenureSequence) -> Iterator[Violation]:
    """Yield a violation for each acquire whose fencing token went backward (rule T2).

    A token went backward if it is lower than the token of an acquire that had completed before this
    acquire began.
    """
    acquires = [tenure.acquire for tenure in tenures]
    highest_before = index_max_before(acquires, _fencing_token)
    for later in acquires:
        if (earlier := highest_before(later)) and _fencing_token(earlier) > _fencing_token(later):
            old = format_zxid(_fencing_token(later))
            new = format_zxid(_fencing_token(earlier))
            message = (
                f"{format_process(later)} was given the fencing token {old}, though "
                f"{format_process(earlier)} had been given the higher token {new} before that "
                "call began"
            )
            proof = ProofBuilder(later, earlier)
            proof.add_real_time(earlier, later)
            add_token_order(proof, later, earlier)
            yield proof.build(TOKEN_NOT_INCREASING, message)


def add_token_order(proof: ProofBuilder, older: Call, newer: Call) -> None:
    """Add the edge which says that the acquire with the lower token must come first."""
    label = (
        f"Clients take turns in the order of their tokens. {proof.name(older)} got "
        f"{format_zxid(_fencing_token(older))}, which is lower than {proof.name(newer)}'s "
        f"{format_zxid(_fencing_token(newer))}."
    )
    proof.add_edge(older, newer, "required", label)


def find_concurrent_holders(tenures: TenureSequence) -> Iterator[Violation]:
    """Yield a violation whenever two clients held the lock at once (rule T3).

    Acquires and releases are ordered by zxid, not by real time. If two acquires have the same zxid,
    the client that released last is treated as the earlier holder.
    """
    with_zxid = [tenure for tenure in tenures if tenure.acquire.position is not None]
    with_zxid.sort(key=lambda tenure: (call_zxid(tenure.acquire), -tenure.earliest_end))
    last_released = running_max(with_zxid, lambda tenure: tenure.earliest_end)
    for last, tenure in zip(last_released, with_zxid[1:], strict=False):
        if call_zxid(tenure.acquire) < last.earliest_end:
            yield _explain_two_holders(last, tenure.acquire)


def _explain_two_holders(earlier: LockTenure, acquire: Call) -> Violation:
    """Build the violation for an acquire that succeeded before the `earlier` holder released."""
    vocab = earlier.vocab
    first_acquire = earlier.acquire
    release = earlier.release
    if release is None or (earlier.release_zxid or 0) <= call_zxid(acquire):
        message = (
            f"{format_process(first_acquire)} and {format_process(acquire)} both "
            f"{vocab.held_phrase} at {vocab.format_position(acquire)}"
        )
        proof = vocab.start_proof(acquire, first_acquire)
        objection = (
            f"One of the two clients had to wait until the other had {vocab.released_phrase}, "
            f"which takes a new {vocab.position_noun}. Instead both {vocab.held_phrase} at once."
        )
        proof.note_shared_position(first_acquire, acquire, objection)
        return proof.build(vocab.two_holders_rule, message)
    message = (
        f"{format_process(acquire)} {vocab.held_phrase} at {vocab.format_position(acquire)}, "
        f"though {format_process(first_acquire)}, which {vocab.held_short_phrase} from "
        f"{vocab.format_position(first_acquire)} on, {vocab.released_phrase} only "
        f"at {vocab.format_position(release)}"
    )
    proof = vocab.start_proof(acquire, first_acquire, release)
    proof.add_log_order(acquire, release)
    label = (
        f"In {proof.name(first_acquire)}, at {proof.cite_position(first_acquire)}, "
        f"{format_process(first_acquire)} {vocab.acquired_phrase}. It "
        f"{vocab.released_phrase} only in {proof.name(release)}, and {proof.name(acquire)} had to "
        "wait for that."
    )
    proof.add_edge(release, acquire, "required", label, [first_acquire])
    return proof.build(vocab.two_holders_rule, message)


def _find_holders_out_of_turn(tenures: TenureSequence) -> Iterator[Violation]:
    """Yield a violation for each client that held the lock after one with a higher token (T3).

    Its znode is older and still existed, so the other client was not first in line.
    """
    with_zxid = [tenure for tenure in tenures if tenure.acquire.position is not None]
    with_zxid.sort(key=lambda tenure: (call_zxid(tenure.acquire), tenure.token))
    for new, old in find_regressions(with_zxid, lambda tenure: tenure.token):
        vocab = old.vocab
        first = new.acquire
        second = old.acquire
        high = format_zxid(new.token)
        low = format_zxid(old.token)
        message = (
            f"{format_process(first)} held the lock at {vocab.format_position(first)} with token "
            f"{high}, though the znode of {format_process(second)}, with the older token {low}, "
            f"still existed at {vocab.format_position(second)}"
        )
        proof = vocab.start_proof(first, second)
        proof.add_log_order(first, second)
        add_token_order(proof, second, first)
        proof.notes.append(
            "A token is the zxid at which a client joined the line. The lock belongs to the first "
            f"client in line, and {proof.name(second)} was ahead of {proof.name(first)} throughout."
        )
        headline = "a client took the lock while another was ahead of it in line (mutual exclusion)"
        yield proof.build(
            replace(vocab.two_holders_rule, name="out of turn", headline=headline), message
        )


def find_stale_writes(tenures: TenureSequence, *, fenced: bool = True) -> Iterator[Violation]:
    """Yield a violation for each accepted write by a client that had lost the lock.

    A write is stale if a write with a higher fencing token was accepted before it, in zxid order.
    `fenced` says whether the register compares tokens. If it does not, a write is also stale if
    another client had already acquired the lock with a higher token. These are rules T4 and T5.
    """
    newest_first = sorted(tenures, key=lambda tenure: -tenure.token)
    events = [
        (tenure, call)
        for tenure in newest_first
        for call in tenure.writes
        if call.is_ok and call.position is not None
    ]
    if not fenced:  # At equal zxids, writes sort first: the acquire saw a state with them.
        events += [
            (tenure, tenure.acquire) for tenure in tenures if tenure.acquire.position is not None
        ]
    events.sort(key=lambda event: call_zxid(event[1]))
    for (new, earlier), (old, write) in find_regressions(events, lambda event: event[0].token):
        if write is old.acquire:
            continue
        # Without fencing, the new holder's acquire is enough to prove it.
        is_acquire_enough = not fenced and 0 < call_zxid(new.acquire) < call_zxid(write)
        yield _explain_stale_write(old, write, new, new.acquire if is_acquire_enough else earlier)


def _explain_stale_write(old: LockTenure, write: Call, new: LockTenure, earlier: Call) -> Violation:
    """Build the violation for a `write` that was accepted from a former lock holder.

    `old` is the writer's period of holding the lock, and `new` is the period of a later holder.
    `earlier` is the later holder's acquire or write, which took effect before `write`.
    """
    vocab = old.vocab
    old_token = format_zxid(old.token)
    new_token = format_zxid(new.token)
    proof = vocab.start_proof(write, old.acquire, new.acquire, earlier)
    label = f"{proof.name(write)} relied on the token {old_token} from {proof.name(old.acquire)}. "
    if earlier is new.acquire:
        newer_action = (
            f"{format_process(earlier)} had {vocab.held_short_phrase} with token {new_token} "
            f"since {vocab.format_position(earlier)}"
        )
        label += (
            f"That turn was over once another client {vocab.acquired_phrase}, in "
            f"{proof.name(earlier)}, with the newer token {new_token}."
        )
        evidence = [old.acquire]
    else:
        newer_action = (
            f"{formatting.describe_call(earlier)} with the newer token {new_token} had been "
            f"accepted at {vocab.format_position(earlier)}"
        )
        label += (
            f"{proof.name(earlier)} has the newer token {new_token} from "
            f"{proof.name(new.acquire)}, so no write with the old token may follow it."
        )
        evidence = [old.acquire, new.acquire]

    if earlier.position == write.position:
        proof.note_shared_position(earlier, write, label)
    else:
        proof.add_log_order(earlier, write)
        proof.add_edge(write, earlier, "required", label, evidence)
    message = (
        f"{formatting.describe_call(write)} with token {old_token} was accepted "
        f"at {vocab.format_position(write)}, though {newer_action}: "
        f"{format_process(write)} {vocab.lost_phrase}"
    )
    return explain_lost_session(proof, old, write, vocab.stale_write_rule, message)


def explain_lost_session(
    proof: ProofBuilder, tenure: LockTenure, write: Call, rule: ConsistencyRule, message: str
) -> Violation:
    """Build the violation for a former holder's `write`, with its pauses and its session's end."""
    pauses = find_client_pauses(
        call for call in tenure.writes if call.invoke.time <= write.invoke.time
    )
    if end := tenure.session_end:
        proof.events.append(end)
        proof.notes.append(
            f"Each turn lasts only as long as the client's session, which the servers end if the "
            f"client is silent for too long. At {formatting.format_time(end.time)}, "
            f"{format_process(write)} learned that its session had {end.value}."
        )
    return proof.build(rule, message, client_periods=pauses)


class LockAtomicityChecker:
    """Checks that every successful read under the lock finds the same value in all parts.

    A lock alone does not guarantee this, because a holder that crashes releases the lock with its
    update half done. The next holder must detect and repair the partial update.
    """

    name = "atomicity"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that every read under the lock found the same value in all znodes.

        The verdict is unknown if no read saw a write. The result's `data` counts the reads, those
        with mixed values (`torn`), and the znodes that were repaired.
        """
        reads = [
            (tenure.acquire, call)
            for tenure in parse_tenures(history)
            for call in tenure.reads
            if result_list(call)
        ]
        reads.sort(key=lambda pair: pair[1].invoke.time)
        torn = [
            (acquire, read)
            for acquire, read in reads
            if any(value != read.result[0] for value in read.result)
        ]
        repaired = sum(as_int(call.result) or 0 for call in ok_calls(history.calls, "repair"))
        data = {"reads": len(reads), "torn": len(torn), "repaired": repaired}
        if torn:
            first = _explain_partial_update(history, *torn[0])
            cause = first.message + total_suffix(len(torn), "in all")
            return result_from_violations(history, [first], data, cause=cause)
        if all(value is None for _, read in reads for value in read.result):
            message = "no client read what was written under the lock"
            return CheckResult.unknown(
                FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(message, operation="read"), data
            )
        return CheckResult(Verdict.VALID, None, data)


def _explain_partial_update(history: History, acquire: Call, read: Call) -> Violation:
    """Build the violation for a lock holder that saw a partial update.

    The lock protects several znodes that must all have the same value. `read` is the call that
    found different values in them, and `acquire` is the call by which the reader took the lock.
    """
    values = read.result
    token = format_zxid(result_int_field(acquire, "token"))
    writes = filter_calls(history.calls, "write")
    writers = [
        call
        for call in writes
        if values_equal(call.invoke.key, read.invoke.key) and call.invoke.value in values
    ]
    seen = formatting.format_value(values)
    message = f"{format_process(read)}, which held the lock with token {token}, read {seen}"
    if interrupted := next((call for call in writers if not call.is_ok), None):
        message += (
            f": {format_process(interrupted)} crashed after it had written "
            f"{interrupted.invoke.value} to {values.count(interrupted.invoke.value)} of "
            f"{len(values)} znodes, and no client repaired the partial update"
        )
    rule = ConsistencyRule(
        FindingCode.PARTIAL_UPDATE_VISIBLE,
        "partial update visible",
        "a client that held the lock saw half of an update (atomicity)",
    )
    return _prove_partial_update(read, writers).build(rule, message).with_rule_name


def _prove_partial_update(read: Call, writers: Sequence[Call]) -> ProofBuilder:
    """Prove that `read` saw only a part of the last of `writers`, which wrote its values."""
    if not writers:
        return _prove_unequal_parts(read, writers)
    newer = max(writers, key=invocation_order)
    new_value = newer.invoke.value
    older = next(
        (
            call
            for call in writers
            if call.is_ok and call.end_time < newer.invoke.time and call.invoke.value != new_value
        ),
        None,
    )
    if None in read.result:
        proof = ProofBuilder(read, newer)
        label = f"{proof.name(read)} found another znode still empty."
        evidence = []
    elif older:
        proof = ProofBuilder(read, newer, older)
        label = (
            f"In another znode, {proof.name(read)} still found {older.invoke.value} from "
            f"{proof.name(older)}, which finished before {proof.name(newer)} began."
        )
        evidence = [older]
    else:
        return _prove_unequal_parts(read, writers)
    proof.add_edge(
        newer,
        read,
        "wr",
        f"{proof.name(newer)} must write {new_value} to all znodes, and {proof.name(read)} found "
        f"{new_value} in one.",
    )
    proof.add_edge(read, newer, "rw", label, evidence)
    return proof


def _prove_unequal_parts(read: Call, writers: Sequence[Call]) -> ProofBuilder:
    """Prove that `read` saw a partial update, without telling which of `writers` came last."""
    proof = ProofBuilder(read, *writers)
    proof.notes.append(
        "Each write gives all znodes the same value. So after any order of whole writes, "
        f"{proof.name(read)} must find one value in all of them. It found different values."
    )
    return proof


class LockProgressChecker:
    """Checks that no client waits longer than `limit` for a lock that is free.

    Durations are in seconds, or strings such as "4s".

    Args:
        limit: The longest allowed wait, outside the periods from `find_exempt_spans`.
        session_timeout: How long the znodes of a crashed client may block other clients.
        grace_period: The time allowed for recovery after a fault or a session expiry.
        allow_orphans: Also exempt sessions that their client abandoned because it could not tell
            whether its create succeeded. A client of a simple lock must not delete that znode.
            Otherwise they are exempt only while that client is not waiting for the same lock.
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
        self._vocab = vocab
        self._allow_orphans = allow_orphans
        self._limit, self._session_timeout, self._grace_period = map(
            parse_duration, (limit, session_timeout, grace_period)
        )

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that no client waited too long for a free lock while there was no fault.

        The result's `data["idle"]` has the longest such wait for each lock.
        """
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
            f"for {format_duration(end - start)} from {format_duration(start)} on, while there "
            "was no fault; the "
            f"limit is {format_duration(self._limit)}"
        )
        headline = (
            f"{self._vocab.no_progress} for {format_duration(end - start)}, though there was no "
            "fault (liveness)"
        )
        rule = ConsistencyRule(FindingCode.NO_PROGRESS, "stuck", headline)
        proof = self._prove_idle_lock(history, call, start, end)
        label = f"{self._vocab.no_progress} for {format_duration(end - start)}"
        violation = proof.build(
            rule,
            message,
            fields={"duration_ns": end - start},
            client_periods=[ClientPeriod(int(call.invoke.process), start, end, label)],
        )
        return result_from_violations(history, [violation], data)

    def _prove_idle_lock(
        self, history: History, waiter: Call, start: Nanos, end: Nanos
    ) -> ProofBuilder:
        """Show a client that waited from `start` to `end`, and the release that freed its lock."""
        releases = [
            call
            for call in ok_calls(history.calls, self._vocab.release_op)
            if values_equal(call.invoke.key, waiter.invoke.key) and call.end_time <= start
        ]
        proof = ProofBuilder(waiter, max(releases, key=completion_order, default=None))
        proof.notes.append(
            f"No client {self._vocab.held_phrase} from {formatting.format_time(start)} to "
            f"{formatting.format_time(end)}."
        )
        proof.notes.append(
            f"All that time, no fault was active, and {proof.name(waiter)} or a later request was "
            f"waiting. So one had to succeed within the limit of {format_duration(self._limit)}, "
            f"but none did for {format_duration(end - start)}."
        )
        return proof

    def _longest_idle_spans(self, history: History) -> Iterator[tuple[Any, Interval, Call]]:
        """Yield the longest time for which clients waited for each lock while it was free.

        Each item is `(lock key, interval, acquire)`, where `acquire` is the earliest call that was
        waiting in the interval. Time during faults and around client crashes does not count as
        waiting.
        """
        history_end = max(history.times, default=0)
        by_key_name = group_by(
            parse_tenures(history, self._vocab), lambda tenure: value_key(tenure.acquire.invoke.key)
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
            exempt += self._find_unseen_orphan_spans(history, calls, waits)
            for tenure in by_key_name.get(value_key(key), ()):
                held_until = history_end if tenure.end_time is None else tenure.end_time
                exempt.append((tenure.acquire.end_time, held_until))

            start, end = max(
                subtract_intervals(merge_intervals(waits), merge_intervals(exempt)),
                key=interval_length,
                default=(0, 0),
            )
            waiters = [
                call
                for call, (wait_start, wait_end) in zip(calls, waits, strict=True)
                if wait_start < end and wait_end > start
            ]
            yield key, (start, end), min(waiters or calls, key=lambda call: call.invoke.time)

    def _find_unseen_orphan_spans(
        self, history: History, acquires: Sequence[Call], waits: Sequence[Interval]
    ) -> Iterator[Interval]:
        """Yield the periods in which a lock may have an orphan that its creator cannot have seen.

        The create of an abandoned session may take effect at any time until that session expires.
        Its client sees the znode only by queuing behind it. `waits` has each acquire's interval.
        """
        faults = find_fault_intervals(history)
        owners = {op.session: op.process for op in history.ops if op.is_client and op.session}
        waits_by_process: dict[int | str, list[Interval]] = {}
        for acquire, wait in zip(acquires, waits, strict=True):
            waits_by_process.setdefault(acquire.invoke.process, []).append(wait)

        for op in filter(_abandons_session, history.ops):
            expiry = _find_expiry(op.time, faults, self._session_timeout, self._grace_period)
            for process, queued in waits_by_process.items():
                may_own = owners.get(op.session or "", process) == process
                if may_own and any(start <= op.time <= end for start, end in queued):
                    yield from subtract_intervals([(op.time, expiry + self._grace_period)], queued)


def _abandons_session(op: Op) -> bool:
    return op.f == "session" and op.value == "closed"


def _find_expiry(
    last_contact: Nanos, faults: Sequence[FaultInterval], timeout: Nanos, grace_period: Nanos
) -> Nanos:
    expiry = last_contact + timeout
    for fault in faults:
        if last_contact <= fault.end and fault.start <= expiry:
            expiry = max(expiry, fault.end + grace_period + timeout)
    return expiry


def find_exempt_spans(
    history: History,
    key: Any,
    session_timeout: Nanos,
    grace_period: Nanos,
    *,
    allow_orphans: bool = False,
) -> list[Interval]:
    """Return the periods in which a lock, election or barrier is allowed to stall.

    Progress at `key` is not required during a fault, or within `session_timeout` of a client crash.
    Each period is extended by `grace_period`. With `allow_orphans`, a session that its client
    abandoned counts as a crash.

    A fault also prolongs the period after a crash, because a new ZooKeeper leader restarts the
    timeout of every session.
    """
    faults = find_fault_intervals(history)
    spans = [(fault.start, fault.end + grace_period) for fault in faults]
    name = value_key(key)
    for op in history.ops:
        abandoned = allow_orphans and _abandons_session(op)
        crashed = op.is_client and op.type == INFO and value_key(op.key) == name
        if not abandoned and not crashed:
            continue
        expiry = _find_expiry(op.time, faults, session_timeout, grace_period)
        spans.append((op.time - session_timeout, expiry + grace_period))
    return merge_intervals(spans)
