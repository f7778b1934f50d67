"""Transactions over several chains: two-phase commit between their heads (CRAQ, section 2.4.2).

    home    begin: its own keys are locked -> Prepare to the other heads -> all vote yes: commit
            (written, and answered at the tail) -> Decided to the others; a no: abort
    others  prepare: keys locked, reads done -> committed: vote yes -> Decided -> commit or abort

- *All of it is in the chains' logs*, and said only once it is committed there. So a new head goes
  on where the old one stopped: it asks again for the votes it has not heard, and tells its own
  vote until it hears what was decided.
- *A locked key waits.* From the place in the log where a transaction takes its keys to where it
  ends, an update of them waits at the head. Another transaction's Prepare does not: it is voted
  down as busy, so none ever waits for another while it holds locks, and there is no deadlock. (One
  that has not begun holds none, and waits as updates do.)
- *Nobody reads what is not decided.* What is to be written is dirty at every replica that the
  Prepare has passed, and it has passed all before the vote. The tail holds back its answer about
  such a key until the end is committed. So once any chain shows a transaction, no chain answers
  with what was before it. Its point in the order is the commit at home: all its keys are locked.
- A transaction that has not got its votes in time is aborted, so that its keys are free again.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.contracts.state_machine import Effect, Send
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.chain_replica import ChainReplica
from weaklink.systems.craq.message import (
    ABORT,
    BEGIN,
    COMMIT,
    PREPARE,
    ChainEntry,
    Request,
    TxnDecision,
    TxnPhase,
    TxnPrepare,
    TxnVote,
)
from weaklink.systems.craq.shard_migration import SlotMigrator
from weaklink.systems.craq.update_evaluation import UpdateOutcome, evaluate_txn, request_keys
from weaklink.systems.craq.versioned_store import TxnId

BUSY = "busy"
TXN_MESSAGES = (TxnPrepare, TxnVote, TxnDecision)


class TwoPhaseCommit:
    """What a node does for transactions over several chains while it is the head of its own."""

    vote_timeout: Nanos = SECOND  # for the votes

    def __init__(self, node: ChainReplica, migrator: SlotMigrator) -> None:
        self.node = node
        self.migrator = migrator
        self.votes: dict[TxnId, dict[int, Any]] = {}  # of what was begun: what each chain was told
        self.started_at: dict[TxnId, Nanos] = {}  # when this head first saw what was begun
        self.blocked_requests: dict[str, Request] = {}  # client -> its update of a locked key

    # -- a client's update --

    def is_blocked(self, request: Request) -> bool:
        """Whether this update has to wait for a transaction that has one of its keys."""
        keys = request_keys(request.f, request.key, request.value)
        return any(key in self.node.store.locks for key in keys)

    def defer(self, request: Request) -> None:
        """Keep an update of a locked key until `give_back`."""
        self.blocked_requests[request.client] = request

    def take_blocked_requests(self) -> list[Request]:
        """The updates that waited, which are to be tried again; none waits any more."""
        blocked, self.blocked_requests = self.blocked_requests, {}
        return list(blocked.values())

    def chain_ids_for(self, micro_ops: Iterable[Any]) -> tuple[int, ...]:
        """The number of the chain that each part of a transaction is for."""
        chain_id_for_key = self.node.layout.chain_id_for_key
        return tuple(chain_id_for_key(key) for _, key, _ in micro_ops)

    def begin(self, request: Request, chain_ids: tuple[int, ...], now: Nanos) -> list[Effect]:
        """A transaction of which this chain is to decide."""
        coordinator, micro_ops = self.node.position.chain_id, tuple(request.value)
        outcome = evaluate_txn(
            _micro_ops_for_chain(coordinator, micro_ops, chain_ids), self.node.latest_version
        )
        txn_phase = None if outcome.error else TxnPhase(BEGIN, coordinator, chain_ids, micro_ops)
        return self.node.append_txn_entry(request.client, request.id, outcome, now, txn_phase)

    # -- what is committed in this chain --

    def on_phase_committed(
        self, entry: ChainEntry, txn_phase: TxnPhase, now: Nanos
    ) -> list[Effect]:
        """A stage is committed in this chain: tell the others what follows from it."""
        txn_id = (entry.client, entry.id)
        if txn_phase.kind == BEGIN:
            self.started_at.setdefault(txn_id, now)
            return self._send_prepares(entry, txn_phase)
        if txn_phase.kind == PREPARE:
            return self._send_vote(entry, txn_phase)
        self.votes.pop(txn_id, None)
        self.started_at.pop(txn_id, None)
        if txn_phase.coordinator != self.node.position.chain_id:
            return []
        return [
            effect
            for chain in _remote_participants(txn_phase)
            for effect in self._send_decision(chain, entry)
        ]

    def tick(self, now: Nanos) -> list[Effect]:
        """Go on with what is open: a message may be lost, or this head be new."""
        effects: list[Effect] = []
        for txn_id, entry in list(self.node.store.open_txns.items()):
            assert entry.txn_phase is not None
            if entry.seq > self.node.store.committed_seq:
                continue
            if entry.txn_phase.kind == PREPARE:
                effects += self._send_vote(entry, entry.txn_phase)
            elif now - self.started_at.setdefault(txn_id, now) >= self.vote_timeout:
                effects += self._decide(entry, entry.txn_phase, BUSY, now)
            else:
                effects += self._send_prepares(entry, entry.txn_phase)
        return effects

    # -- what other heads say --

    def receive(self, message: TxnPrepare | TxnVote | TxnDecision, now: Nanos) -> list[Effect]:
        """Of interest to the head alone; who says it will say it again."""
        if not self.node.is_active_head or message.target_chain != self.node.position.chain_id:
            return []
        if isinstance(message, TxnPrepare):
            return self._on_prepare(message, now)
        return (
            self._on_vote(message, now)
            if isinstance(message, TxnVote)
            else self._on_decision(message, now)
        )

    def _on_prepare(self, prepare: TxnPrepare, now: Nanos) -> list[Effect]:
        store = self.node.store
        txn_id = (prepare.client, prepare.id)
        open_entry = store.open_txns.get(txn_id)
        if open_entry is not None and open_entry.txn_phase is not None:
            return (
                self._send_vote(open_entry, open_entry.txn_phase)
                if open_entry.seq <= store.committed_seq
                else []
            )
        last_request = store.last_requests.get(prepare.client)
        if txn_id in store.finished_txns or (
            last_request is not None and last_request.id >= prepare.id
        ):
            return []  # it is over, and this a late copy
        outcome = evaluate_txn(prepare.micro_ops, self.node.latest_version)
        error = outcome.error
        if not all(self.migrator.can_write_key(key) for _, key, _ in prepare.micro_ops):
            error = BUSY  # the key is another chain's, or about to be
        if any(key in store.locks for _, key, _ in prepare.micro_ops):
            error = BUSY
        if error:
            return self._send_to_head(
                TxnVote(prepare.coordinator, *txn_id, prepare.target_chain, error)
            )
        return self.node.append_txn_entry(
            *txn_id, outcome, now, TxnPhase(PREPARE, prepare.coordinator)
        )

    def _on_vote(self, vote: TxnVote, now: Nanos) -> list[Effect]:
        store = self.node.store
        txn_id = (vote.client, vote.id)
        entry = store.open_txns.get(txn_id)
        if entry is None:
            final_entry = store.finished_txns.get(txn_id)
            is_committed = final_entry is not None and final_entry.seq <= store.committed_seq
            return (
                self._send_decision(vote.participant, final_entry)
                if is_committed and final_entry
                else []
            )
        assert entry.txn_phase is not None
        if vote.error:
            return self._decide(entry, entry.txn_phase, vote.error, now)
        votes = self.votes.setdefault(txn_id, {})
        votes[vote.participant] = vote.results
        if any(chain not in votes for chain in _remote_participants(entry.txn_phase)):
            return []
        return self._decide(entry, entry.txn_phase, "", now)

    def _on_decision(self, decision: TxnDecision, now: Nanos) -> list[Effect]:
        txn_id = (decision.client, decision.id)
        entry = self.node.store.open_txns.get(txn_id)
        if entry is None or entry.txn_phase is None or entry.txn_phase.kind != PREPARE:
            return []
        kind = ABORT if decision.error else COMMIT
        writes = () if decision.error else entry.writes
        outcome = UpdateOutcome(writes, None, 0, decision.error)
        return self._append_decision(
            txn_id, outcome, TxnPhase(kind, entry.txn_phase.coordinator), now
        )

    # -- what this head does of it --

    def _decide(
        self, entry: ChainEntry, txn_phase: TxnPhase, error: str, now: Nanos
    ) -> list[Effect]:
        """End a transaction that was begun here: commit it, or abort it for `error`."""
        txn_id = (entry.client, entry.id)
        if error:
            final_phase = TxnPhase(ABORT, txn_phase.coordinator, txn_phase.chains)
            return self._append_decision(
                txn_id, UpdateOutcome((), None, 0, error), final_phase, now
            )
        results = {txn_phase.coordinator: iter(entry.value)}
        results |= {
            chain: iter(chain_results) for chain, chain_results in self.votes[txn_id].items()
        }
        value = [next(results[chain]) for chain in txn_phase.chains]
        final_phase = TxnPhase(COMMIT, txn_phase.coordinator, txn_phase.chains)
        return self._append_decision(txn_id, UpdateOutcome(entry.writes, value), final_phase, now)

    def _append_decision(
        self, txn_id: TxnId, outcome: UpdateOutcome, txn_phase: TxnPhase, now: Nanos
    ) -> list[Effect]:
        """The keys are free: whoever waited tries again."""
        effects = self.node.append_txn_entry(*txn_id, outcome, now, txn_phase)
        for request in self.take_blocked_requests():
            effects += self.node.receive(request.client, request, now)
        return effects

    def _send_prepares(self, entry: ChainEntry, txn_phase: TxnPhase) -> list[Effect]:
        """Ask the chains that have not voted yet."""
        votes = self.votes.get((entry.client, entry.id), {})
        effects: list[Effect] = []
        for chain in _remote_participants(txn_phase):
            if chain not in votes:
                micro_ops = _micro_ops_for_chain(chain, txn_phase.micro_ops, txn_phase.chains)
                effects += self._send_to_head(
                    TxnPrepare(chain, entry.client, entry.id, txn_phase.coordinator, micro_ops)
                )
        return effects

    def _send_vote(self, entry: ChainEntry, txn_phase: TxnPhase) -> list[Effect]:
        chain_id = self.node.position.chain_id
        return self._send_to_head(
            TxnVote(txn_phase.coordinator, entry.client, entry.id, chain_id, "", entry.value)
        )

    def _send_decision(self, chain_id: int, final_entry: ChainEntry) -> list[Effect]:
        return self._send_to_head(
            TxnDecision(chain_id, final_entry.client, final_entry.id, final_entry.error)
        )

    def _send_to_head(self, message: TxnPrepare | TxnVote | TxnDecision) -> list[Effect]:
        chain: Sequence[NodeId] = self.node.layout.chains[message.target_chain].nodes
        return [Send(chain[0], message)] if chain else []


def _remote_participants(txn_phase: TxnPhase) -> list[int]:
    """The chains that have a part in it beside its home."""
    return sorted(set(txn_phase.chains) - {txn_phase.coordinator})


def _micro_ops_for_chain(
    chain_id: int, micro_ops: Sequence[Any], chain_ids: Sequence[int]
) -> tuple[Any, ...]:
    return tuple(
        micro_op for micro_op, chain in zip(micro_ops, chain_ids, strict=True) if chain == chain_id
    )
