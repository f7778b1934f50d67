"""Multi-chain transactions: two-phase commit between chain heads (CRAQ paper, section 2.4.2).

    coordinator   logs BEGIN, which locks its keys, and sends TxnPrepare to the other heads
    participant   logs PREPARE, which locks and reads its keys, and votes yes
    coordinator   logs COMMIT if all vote yes, or else ABORT; replies and sends TxnDecision
    participant   logs COMMIT or ABORT

- *Every step is logged*, and is announced only after the chain commits it. A new head can therefore
  resume the protocol. It requests missing votes again, and repeats its own vote until it receives
  the decision.
- *Updates of locked keys wait* at the head until the transaction ends. A conflicting TxnPrepare is
  instead rejected as busy. No transaction waits while it holds locks, so there is no deadlock. A
  transaction that has not begun holds no locks, and waits like an update.
- *Undecided writes are never read.* Before a chain votes, the prepared writes are dirty at all its
  replicas. The tail defers version queries for these keys until the outcome is committed. Once any
  chain exposes the transaction, no chain returns the earlier values. The linearization point is the
  coordinator's commit, when all keys are locked.
- A transaction whose votes do not arrive in time is aborted, which releases its locks.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Send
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
# In a longer queue for locks, the newest request goes first. Otherwise an overloaded head would
# run only requests whose clients have given up ("adaptive LIFO": Maurer, "Fail at Scale", 2015).
OVERLOAD_QUEUE_LENGTH = 4
MAX_BLOCKED_REQUESTS = 32
TXN_MESSAGES = (TxnPrepare, TxnVote, TxnDecision)


class TwoPhaseCommit:
    """The part of a chain's head that coordinates and takes part in multi-chain transactions."""

    vote_timeout: Nanos = SECOND

    def __init__(self, node: ChainReplica, migrator: SlotMigrator) -> None:
        self.node = node
        self.migrator = migrator
        self.votes: dict[TxnId, dict[int, Any]] = {}  # The results from each participant chain.
        self.started_at: dict[TxnId, Nanos] = {}  # When this head first saw the committed BEGIN.
        self.blocked_requests: dict[str, Request] = {}  # Updates of locked keys, by client.

    # -- a client's update --

    def is_blocked(self, request: Request) -> bool:
        """Return whether a transaction has locked any key of this request."""
        keys = request_keys(request.f, request.key, request.value)
        return any(key in self.node.store.locks for key in keys)

    def defer(self, request: Request) -> None:
        """Hold an update of a locked key. If too many wait, drop the oldest; its client retries."""
        self.blocked_requests[request.client] = request
        if len(self.blocked_requests) > MAX_BLOCKED_REQUESTS:
            del self.blocked_requests[next(iter(self.blocked_requests))]

    def take_blocked_requests(self) -> list[Request]:
        """Remove and return the updates that were waiting for locks."""
        blocked = self.blocked_requests
        self.blocked_requests = {}
        return list(blocked.values())

    def chain_ids_for(self, micro_ops: Iterable[Any]) -> tuple[int, ...]:
        """Return the ID of the chain that owns each micro-operation's key."""
        chain_id_for_key = self.node.layout.chain_id_for_key
        return tuple(chain_id_for_key(key) for _, key, _ in micro_ops)

    def begin(self, request: Request, chain_ids: tuple[int, ...], now: Nanos) -> list[Effect]:
        """Begin a multi-chain transaction, with this chain as its coordinator.

        `chain_ids[i]` is the chain that owns the key of the request's i-th micro-operation.
        """
        coordinator = self.node.position.chain_id
        micro_ops = tuple(request.value)
        outcome = evaluate_txn(
            _micro_ops_for_chain(coordinator, micro_ops, chain_ids), self.node.latest_version
        )
        txn_phase = None if outcome.error else TxnPhase(BEGIN, coordinator, chain_ids, micro_ops)
        return self.node.append_txn_entry(request.client, request.id, outcome, now, txn_phase)

    # -- committed phases --

    def on_phase_committed(
        self, entry: ChainEntry, txn_phase: TxnPhase, now: Nanos
    ) -> list[Effect]:
        """Send the next two-phase commit messages, now that this chain has committed `entry`.

        BEGIN is followed by prepare requests, PREPARE by a vote, and the coordinator's COMMIT or
        ABORT by its decision.
        """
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
        """Resend prepares and votes, and abort transactions whose votes are overdue.

        This recovers from lost messages and from a change of head.
        """
        # The clock may have been set back.
        self.started_at = {txn_id: min(time, now) for txn_id, time in self.started_at.items()}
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

    # -- messages from other heads --

    def receive(self, message: TxnPrepare | TxnVote | TxnDecision, now: Nanos) -> list[Effect]:
        """Handle a two-phase commit message if this node is the addressed chain's head.

        Otherwise drop it; the sender retries.
        """
        if not self.node.is_active_head or message.target_chain != self.node.position.chain_id:
            return []
        if isinstance(message, TxnPrepare):
            return self._on_prepare(message, now)
        if isinstance(message, TxnVote):
            return self._on_vote(message, now)
        return self._on_decision(message, now)

    def _on_prepare(self, prepare: TxnPrepare, now: Nanos) -> list[Effect]:
        """As a participant, lock the transaction's keys and log PREPARE, or else vote no.

        The vote is no if a key is locked or migrating, or an operation fails. A yes vote follows
        once the entry is committed.
        """
        store = self.node.store
        txn_id = (prepare.client, prepare.id)
        open_entry = store.open_txns.get(txn_id)
        if open_entry is not None and open_entry.txn_phase is not None:
            if open_entry.seq <= store.committed_seq:
                return self._send_vote(open_entry, open_entry.txn_phase)
            return []
        last_request = store.last_requests.get(prepare.client)
        if txn_id in store.finished_txns or (
            last_request is not None and last_request.id >= prepare.id
        ):
            return []  # A delayed duplicate for a finished transaction.
        outcome = evaluate_txn(prepare.micro_ops, self.node.latest_version)
        error = outcome.error
        if not all(self.migrator.can_write_key(key) for _, key, _ in prepare.micro_ops):
            error = BUSY  # The key has migrated, or is migrating.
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
        """As the coordinator, count a vote: abort on a no, and commit once all have voted yes.

        If the transaction is already decided, resend the decision.
        """
        store = self.node.store
        txn_id = (vote.client, vote.id)
        entry = store.open_txns.get(txn_id)
        if entry is None:
            final_entry = store.finished_txns.get(txn_id)
            is_committed = final_entry is not None and final_entry.seq <= store.committed_seq
            if is_committed and final_entry:
                return self._send_decision(vote.participant, final_entry)
            return []
        assert entry.txn_phase is not None
        if vote.error:
            return self._decide(entry, entry.txn_phase, vote.error, now)
        votes = self.votes.setdefault(txn_id, {})
        votes[vote.participant] = vote.results
        if any(chain not in votes for chain in _remote_participants(entry.txn_phase)):
            return []
        return self._decide(entry, entry.txn_phase, "", now)

    def _on_decision(self, decision: TxnDecision, now: Nanos) -> list[Effect]:
        """As a participant, log the coordinator's decision to commit or abort a transaction."""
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

    # -- decisions and outgoing messages --

    def _decide(
        self, entry: ChainEntry, txn_phase: TxnPhase, error: str, now: Nanos
    ) -> list[Effect]:
        """Log the coordinator's decision: abort if `error` is set, and commit otherwise.

        `entry` is the transaction's BEGIN entry, and `txn_phase` is that entry's phase.
        """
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
        """Log a transaction's outcome, which releases its locks, and retry blocked updates."""
        effects = self.node.append_txn_entry(*txn_id, outcome, now, txn_phase)
        waiting = list(self.blocked_requests.values())
        if len(waiting) > OVERLOAD_QUEUE_LENGTH:
            waiting.reverse()
        for request in waiting:
            if request.client in self.blocked_requests and not self.is_blocked(request):
                del self.blocked_requests[request.client]
                effects += self.node.receive(request.client, request, now)
        return effects

    def _send_prepares(self, entry: ChainEntry, txn_phase: TxnPhase) -> list[Effect]:
        """Send TxnPrepare to each participant chain that has not voted yet.

        `entry` is the transaction's BEGIN entry, and `txn_phase` is that entry's phase.
        """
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
        """Send the coordinator a yes vote, with the results in this chain's PREPARE `entry`."""
        chain_id = self.node.position.chain_id
        return self._send_to_head(
            TxnVote(txn_phase.coordinator, entry.client, entry.id, chain_id, "", entry.value)
        )

    def _send_decision(self, chain_id: int, final_entry: ChainEntry) -> list[Effect]:
        """Tell a participant chain whether `final_entry` committed or aborted the transaction."""
        return self._send_to_head(
            TxnDecision(chain_id, final_entry.client, final_entry.id, final_entry.error)
        )

    def _send_to_head(self, message: TxnPrepare | TxnVote | TxnDecision) -> list[Effect]:
        """Send `message` to the head of its `target_chain`."""
        chain: Sequence[NodeId] = self.node.layout.chains[message.target_chain].nodes
        return [Send(chain[0], message)] if chain else []


def _remote_participants(txn_phase: TxnPhase) -> list[int]:
    return sorted(set(txn_phase.chains) - {txn_phase.coordinator})


def _micro_ops_for_chain(
    chain_id: int, micro_ops: Sequence[Any], chain_ids: Sequence[int]
) -> tuple[Any, ...]:
    return tuple(
        micro_op for micro_op, chain in zip(micro_ops, chain_ids, strict=True) if chain == chain_id
    )
