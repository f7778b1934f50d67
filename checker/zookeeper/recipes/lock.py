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

`lock_atomicity` checks for partial updates, `lock_progress` that a waiter gets a free lock, and
`herd_effect` the message cost.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.op_queries import (
    call_zxid,
    find_regressions,
    index_max_before,
    result_int_field,
    running_max,
)
from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.base.violation import (
    Violation,
    format_process,
    result_from_violations,
    result_with_counts,
)
from weaklink.checker.interface import CheckBudget, CheckResult
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.rules import Rule
from weaklink.checker.zookeeper.recipes.client_pauses import find_client_pauses
from weaklink.checker.zookeeper.recipes.tenures import (
    LOCK_VOCABULARY,
    LockTenure,
    RecipeVocabulary,
    TenureSequence,
    get_acquire_token,
    group_by_lock,
    parse_tenures,
)
from weaklink.harness.base.durations import format_time
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History


def is_fenced(call: Call) -> bool:
    """Return whether the register rejected a write because its fencing token was stale."""
    return call.is_failed and call.last_op.code == "refused"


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
            yield proof.build(FindingCode.TOKEN_REUSED.rule, message)


def find_token_regressions(tenures: TenureSequence) -> Iterator[Violation]:
    """Yield a violation for each acquire whose fencing token went backward (rule T2).

    A token went backward if it is lower than the token of an acquire that had completed before this
    acquire began.
    """
    acquires = [tenure.acquire for tenure in tenures]
    highest_before = index_max_before(acquires, get_acquire_token)
    for later in acquires:
        if (earlier := highest_before(later)) and get_acquire_token(earlier) > get_acquire_token(
            later
        ):
            old = format_zxid(get_acquire_token(later))
            new = format_zxid(get_acquire_token(earlier))
            message = (
                f"{format_process(later)} was given the fencing token {old}, though "
                f"{format_process(earlier)} had been given the higher token {new} before that "
                "call began"
            )
            proof = ProofBuilder(later, earlier)
            proof.add_real_time(earlier, later)
            add_token_order(proof, later, earlier)
            yield proof.build(FindingCode.TOKEN_NOT_INCREASING.rule, message)


def add_token_order(proof: ProofBuilder, older: Call, newer: Call) -> None:
    """Add the edge which says that the acquire with the lower token must come first."""
    label = (
        f"Clients take turns in the order of their tokens. {proof.name(older)} got "
        f"{format_zxid(get_acquire_token(older))}, which is lower than {proof.name(newer)}'s "
        f"{format_zxid(get_acquire_token(newer))}."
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
            vocab.two_holders_rule.reword(label="out of turn", headline=headline), message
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
            f"{format_process(earlier)} had {vocab.held_phrase} with token {new_token} "
            f"since {vocab.format_position(earlier)}"
        )
        label += (
            f"That token was out of date once another client {vocab.acquired_phrase}, in "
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
    proof: ProofBuilder, tenure: LockTenure, write: Call, rule: Rule, message: str
) -> Violation:
    """Build the violation for a former holder's `write`, with its pauses and its session's end."""
    pauses = find_client_pauses(
        call for call in tenure.writes if call.invoke.time <= write.invoke.time
    )
    if end := tenure.session_end:
        proof.events.append(end)
        note = (
            "The servers end the session of a client that is silent for too long, and its token "
            f"is then out of date. At {format_time(end.time)}, {format_process(write)} learned "
            f"that its session had {end.value}."
        )
        if write.invoke.time < end.time < write.end_time:
            note += f" By then it had begun {proof.name(write)}, which it did not cancel."
        proof.notes.append(note)
    return proof.build(rule, message, exhibits=pauses)
