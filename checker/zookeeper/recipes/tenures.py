"""Find the periods in which a client held a lock or was the leader, and the words for them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.base.op_queries import call_zxid, group_by, invocation_order, result_int_field
from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.rules import Rule
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INFO, Op
from weaklink.harness.history.values import value_key


class RecipeVocabulary(Struct, frozen=True):
    """The operation names, rules and message phrases of a lock or of leader election."""

    acquire_op: str = "acquire"
    acquire_noun: str = "an acquire"
    release_op: str = "release"
    two_holders_rule: Rule = FindingCode.TWO_LOCK_HOLDERS.rule
    stale_write_rule: Rule = FindingCode.STALE_HOLDER_WRITE.rule
    held_phrase: str = "held the lock"
    held_short_phrase: str = "held it"
    released_phrase: str = "released it"
    acquired_phrase: str = "got the lock"
    lost_phrase: str = "had lost the lock"
    never_requested: str = "no client tried to acquire a lock"
    never_acquired: str = "no lock was acquired"
    no_progress: str = "no client got the lock"
    waited_phrase: str = "waited for a lock that no client was using"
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
    two_holders_rule=FindingCode.TWO_LEADERS.rule,
    stale_write_rule=FindingCode.STALE_HOLDER_WRITE.rule.reword(
        label="stale leader's write",
        headline="a former leader wrote after a new one had taken over (stale leader)",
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
        return get_acquire_token(self.acquire)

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


def get_acquire_token(acquire: Call) -> int:
    return result_int_field(acquire, "token") or 0
