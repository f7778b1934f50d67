"""The rules of two-phase commit between chains (CRAQ, 4.1.3; see systems.craq.two_phase_commit)."""

from __future__ import annotations

from collections import defaultdict

from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Message
from weaklink.systems.craq.invariants import cite
from weaklink.systems.craq.invariants.disk import RequestId, SyncedChainState
from weaklink.systems.craq.message import (
    BEGIN,
    COMMIT,
    ChainEntry,
    TxnDecision,
    TxnPhase,
    TxnPrepare,
    TxnVote,
)


class TransactionRules:
    """Checks the locks, votes and decisions of a chain's head."""

    def __init__(self, node: NodeId, disk: SyncedChainState) -> None:
        self._node = node
        self._disk = disk
        self._yes_votes = defaultdict[RequestId, set[int]](set)  # The chains that have voted yes.

    def on_vote(self, source: NodeId, vote: TxnVote) -> None:
        if not vote.error:
            self._yes_votes[vote.client, vote.id].add(vote.participant)

    def check_locks(self, entry: ChainEntry) -> None:
        """Check that a new update or transaction uses no key of an undecided transaction."""
        keys = [write.key for write in entry.writes]
        if entry.txn_phase:
            keys += [key for _, key, _ in entry.value]
        for holder in self._disk.open_txns.values():
            for _, key, _ in holder.value:
                if key in keys:
                    raise InvariantViolationError(
                        f"{self._node} used key {key} in entry {entry.seq}, while transaction "
                        f"{holder.id} of {holder.client} had locked it",
                        code="craq-lock-ignored",
                        node=self._node,
                        steps=[cite.entry(self._node, holder.seq)],
                    )

    def check_outcome(self, entry: ChainEntry, phase: TxnPhase, cause: Message) -> None:
        """Check that a coordinator commits only if all vote yes, and that participants obey it."""
        txn = (entry.client, entry.id)
        opening = self._disk.open_txns.get(txn)
        is_commit = phase.kind == COMMIT
        if opening is None or opening.txn_phase is None:
            problem = "it is not undecided"
        elif entry.writes != (opening.writes if is_commit else ()):
            problem = "with other writes than that outcome implies"
        elif opening.txn_phase.kind == BEGIN:
            missing = set(opening.txn_phase.chains) - {phase.coordinator} - self._yes_votes[txn]
            if not is_commit or not missing:
                return
            problem = f"chain {min(missing)} has not voted yes"
        elif type(cause) is TxnDecision and (cause.client, cause.id) == txn:
            if is_commit != bool(cause.error):
                return
            problem = "the coordinator has decided otherwise"
        else:
            problem = "it has no decision from the coordinator"
        raise InvariantViolationError(
            f"{self._node} logged the {phase.kind} of transaction {entry.id} of {entry.client}, "
            f"but {problem}",
            code="craq-invalid-decision",
            node=self._node,
            steps=[
                cite.request(self._node, *txn),
                CitedStep.receiving(
                    self._node,
                    TxnVote,
                    lambda vote: f"gets chain {vote.participant}'s vote: {vote.error or 'yes'}",
                    lambda vote: (vote.client, vote.id) == txn,
                ),
            ],
        )

    def find_announced_entry(
        self, message: TxnPrepare | TxnVote | TxnDecision
    ) -> ChainEntry | None:
        """Return the entry that a prepare request, a yes vote or a decision reports, if any."""
        txn = (message.client, message.id)
        outcome = self._disk.outcomes.get(txn)
        if isinstance(message, TxnDecision):
            return outcome if outcome and bool(outcome.error) == bool(message.error) else None
        if outcome:  # The transaction may end before the entry that began it is committed.
            for entry in reversed(self._disk.log):
                if (entry.client, entry.id) == txn and entry.txn_phase and entry.txn_phase.is_open:
                    return entry
        return self._disk.open_txns.get(txn)
