"""Decide which unanswered etcd requests created the revisions that no response accounts for."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator
from heapq import merge
from itertools import islice

from weaklink.checker.etcd.model import EtcdModel, KeyChange, KeyEffect, hash_if_long
from weaklink.checker.etcd.responses import EtcdResponseChecker
from weaklink.checker.etcd.revision_order import INFINITY, RevisionTimeline
from weaklink.checker.etcd.violation import EtcdDiscrepancy, format_change
from weaklink.checker.etcd.watch import ALL_KEYS, EtcdWatchChecker
from weaklink.harness.importers.etcd_report import (
    DELETE,
    PUT,
    EtcdReport,
    LeaseRevokeRequest,
    RequestBody,
    TxnRequest,
)


class RevisionGapFiller:
    """Assigns unanswered requests to gaps, with backtracking, and applies them to `store`.

    Args:
        tick: Called once per unit of work, to enforce the budget.

    Attributes:
        creators: The operation that is currently assigned to each gap.
        assigned: The inverse of `creators`.
        first_ambiguous: The first gap whose changes depend on which request created it.
    """

    def __init__(
        self,
        report: EtcdReport,
        timeline: RevisionTimeline,
        watches: EtcdWatchChecker,
        store: EtcdModel,
        last_revision: int,
        tick: Callable[[], None],
    ) -> None:
        self._report = report
        self._timeline = timeline
        self._watches = watches
        self._store = store
        self._last_revision = last_revision
        self._tick = tick
        self.creators: dict[int, int] = {}
        self.assigned: dict[int, int] = {}
        self.first_ambiguous = INFINITY
        self.has_backtracked = False
        self._responses = EtcdResponseChecker(report, timeline, store, self.assigned)
        self._choices: list[tuple[int, Iterator[int]]] = []  # Each gap, with its untried requests.
        self._build_indexes()

    def _build_indexes(self) -> None:
        """Build the lookup tables that narrow down which request can have created a revision.

        Writes without a response are indexed by the changes that they could make, and reads by the
        revisions that they saw.
        """
        timeline = self._timeline
        self._unanswered = sorted(timeline.unanswered, key=timeline.call_time.__getitem__)
        self._by_effect: dict[KeyEffect, list[int]] = defaultdict(list)
        self._identical_ops: dict[int, list[int]] = {}  # Identical requests, by call time.
        by_request: dict[object, list[int]] = defaultdict(list)
        leases: dict[KeyEffect, set[int]] = defaultdict(set)
        for op_id in self._unanswered:
            request = timeline.unanswered[op_id]
            self._identical_ops[op_id] = by_request[request, timeline.return_time[op_id]]
            self._identical_ops[op_id].append(op_id)
            for effect, lease in _possible_effects(request):
                self._by_effect[effect].append(op_id)
                leases[effect].add(lease)
        # Gaps that the watches do not fully determine, because they saw only some keys or because
        # the candidate requests have different leases.
        self._underdetermined = {
            revision
            for revision in range(2, self._last_revision + 1)
            if revision not in timeline.writer_of
            and not any(
                keys == ALL_KEYS
                and all(len(leases.get(effect, ())) < 2 for effect in effects)
                and not any(
                    type(self._get_request(writer)) is TxnRequest
                    for writer in timeline.possible_writers.get(revision, ())
                )
                for keys, effects in self._watches.observations.get(revision, ())
            )
        }
        self._puts_read: dict[int, set[KeyEffect]] = defaultdict(set)  # By gap.
        self._last_read_at: dict[tuple[str, int], int] = {}  # By key and mod revision.
        first_open_gap = (
            min(self._underdetermined, default=INFINITY) if self._unanswered else INFINITY
        )
        for revision, op_ids in timeline.readers.items():
            if revision < first_open_gap:
                continue
            for op_id in op_ids:
                self._tick()
                op = self._report.read_operation(op_id)
                if not op.input.range or op.input.range.keys_only or not op.output.range:
                    continue
                for kv in op.output.range.kvs or ():
                    key_revision = kv.key, kv.mod_revision
                    self._last_read_at[key_revision] = max(
                        revision, self._last_read_at.get(key_revision, 0)
                    )
                    if kv.mod_revision in self._underdetermined:
                        self._puts_read[kv.mod_revision].add((kv.key, hash_if_long(kv.value)))

    def explains_first_revision(self) -> bool:
        """Return whether the history is consistent with etcd being empty at the start.

        That is true if a client saw revision 1, which is the empty store. It is also true if a
        recorded request can have created revision 2.
        """
        timeline = self._timeline
        # The lowest revision that a client saw.
        lowest = (min(filter(None, timeline.slot), default=3) - 1) // 2
        return lowest <= 1 or (
            lowest <= 1 + len(timeline.unanswered) + len(timeline.possible_writers)
            and any(self._matches_observations(2, op_id) for op_id in self._iter_candidates(2))
        )

    def backtrack(self, discrepancy: EtcdDiscrepancy) -> bool:
        """Revise the latest guess about which request created a revision, to avoid `discrepancy`.

        The model is rewound to just before that revision. Returns False if all alternatives have
        been tried.
        """
        # A compaction or a lost write is not wrong at one revision: any gap may be to blame.
        max_revision = (
            INFINITY if discrepancy.guarantee in ("compaction", "durable") else discrepancy.revision
        )
        while self._choices:
            self.has_backtracked = True
            revision, untried = self._choices[-1]
            del self.assigned[self.creators.pop(revision)]
            self._store.rewind(revision - 1)
            if revision <= max_revision and self._assign_next_candidate(revision, untried):
                return True
            self._choices.pop()
        return False

    def _get_request(self, op_id: int) -> RequestBody:
        return (
            self._timeline.unanswered.get(op_id) or self._report.read_operation(op_id).input.request
        )

    def fill(self, revision: int) -> EtcdDiscrepancy | None:
        """Choose a request that can have created `revision`, and apply it to the model.

        This is for revisions that no transaction's response accounts for. Returns a discrepancy if
        no request fits, and None otherwise.
        """
        if revision not in self.creators:
            candidates = self._iter_candidates(revision)
            if not self._assign_next_candidate(revision, candidates):
                return self._explain_unfillable(revision)
            self._choices.append((revision, candidates))
        if revision in self._underdetermined and revision < self.first_ambiguous:
            fitting = (
                n
                for n in self._iter_candidates(revision)
                if self._matches_observations(revision, n)
            )
            if len(list(islice(fitting, 2))) > 1:
                self.first_ambiguous = revision
        self._store.apply(self._get_request(self.creators[revision]))
        return None

    def _assign_next_candidate(self, revision: int, candidates: Iterator[int]) -> bool:
        """Pick the next request in `candidates` that can have created an etcd revision.

        `candidates` yields operation IDs. The choice is recorded as the creator of `revision`. The
        result is False if no remaining candidate fits.

        Among identical requests, the earliest unassigned one is used, because it fits wherever a
        later one does.
        """
        timeline = self._timeline
        for candidate in candidates:
            unassigned = (
                n
                for n in self._identical_ops.get(candidate, (candidate,))
                if n not in self.assigned
            )
            op_id = next(unassigned, None)
            if (
                op_id is not None
                and timeline.call_time[op_id] <= timeline.deadline[2 * revision]
                and not self._responses.find_missing_lease(self._get_request(op_id), revision)
                and self._matches_observations(revision, op_id)
            ):
                self.creators[revision] = op_id
                self.assigned[op_id] = revision
                return True
        return False

    def _iter_candidates(self, revision: int) -> Iterator[int]:
        """Yield the id of one operation for each distinct request that may have created `revision`.

        The likeliest come first: those answered with this revision, then the most recently sent.
        """
        timeline = self._timeline
        deadline = timeline.deadline[2 * revision]
        yield from (
            op_id
            for op_id in timeline.possible_writers.get(revision, ())
            if timeline.call_time[op_id] <= deadline
        )

        op_lists = [self._unanswered]
        if observed := self._observed_effects(revision):
            key, value = min(observed, key=lambda effect: (effect[1] is None, effect[0]))
            lease = self._store.lease_by_key.get(key) if value is None else None
            revokes = [
                op_id
                for op_id in timeline.revokes.get(lease or 0, ())
                if op_id in timeline.unanswered
            ]
            op_lists = [
                self._by_effect.get((key, value), []),
                sorted(revokes, key=timeline.call_time.__getitem__),
            ]

        # Walk each list backward from the last request that was sent by the deadline.
        call_time = timeline.call_time.__getitem__
        in_time = [
            map(op_ids.__getitem__, reversed(range(bisect_right(op_ids, deadline, key=call_time))))
            for op_ids in op_lists
        ]
        tried: set[int] = set()
        for op_id in merge(*in_time, key=call_time, reverse=True):
            self._tick()
            if self._identical_ops[op_id][0] not in tried:
                tried.add(self._identical_ops[op_id][0])
                yield op_id

    def _observed_effects(self, revision: int) -> set[KeyEffect]:
        """Return the `(key, new value)` changes that clients saw at an etcd revision."""
        observations = self._watches.observations.get(revision, ())
        return set().union(
            self._puts_read.get(revision, ()), *(effects for _, effects in observations)
        )

    def _preview_changes(self, op_id: int) -> tuple[KeyChange, ...]:
        """Return the changes that an operation would make to the model, without keeping them."""
        store = self._store
        saved_revision = self._store.revision
        store.apply(self._get_request(op_id))
        changes = store.log[-1] if store.revision > saved_revision else ()
        store.rewind(saved_revision)
        return changes

    def _matches_observations(self, revision: int, op_id: int) -> bool:
        """Return whether an operation would make the changes that clients saw at `revision`.

        The operation is tried on the current state of the model, and compared with watch events and
        reads.
        """
        changes = self._preview_changes(op_id)
        effects = {change.effect for change in changes}
        if not effects or any(
            observed != {effect for effect in effects if keys.covers_key(effect[0])}
            for keys, observed in self._watches.observations.get(revision, ())
        ):
            return False
        if revision not in self._underdetermined:
            return True
        if not effects.issuperset(self._puts_read.get(revision, ())):
            return False
        # No replaced value may have been read at this revision or later.
        return all(
            self._last_read_at.get((change.key, change.old.mod_revision), 0) < revision
            for change in changes
            if change.old
        )

    def _explain_unfillable(self, revision: int) -> EtcdDiscrepancy | None:
        """Handle an etcd revision that no recorded request fully accounts for.

        Normally the result is a discrepancy, which says that no request can have created
        `revision`.

        If a request accounts for part of the changes that clients saw, the watch events are wrong
        instead. That request is then applied to the model, and the result is None.
        """
        candidates = list(self._iter_candidates(revision))
        observed = self._observed_effects(revision)
        is_certain = revision <= self.first_ambiguous and not any(
            self._matches_observations(revision, op_id) for op_id in candidates
        )
        if is_certain and revision not in self._underdetermined:
            for op_id in candidates:
                if observed & {change.effect for change in self._preview_changes(op_id)}:
                    self._store.apply(self._get_request(op_id))
                    return None

        timeline = self._timeline
        message = f"no request can have created revision {revision}"
        watch = next(iter(self._watches.observations.get(revision, {}).values()), None)
        evidence = timeline.possible_writers.get(revision) or timeline.readers.get(revision) or []
        if observed:
            message += (
                ", in which clients observed "
                f"{' and '.join(sorted(format_change(*item) for item in observed))}"
            )
        elif not evidence:  # Cite whatever shows that the store passed this revision.
            later = [
                (slot, op_id) for op_id, slot in enumerate(timeline.slot) if slot > 2 * revision
            ]
            newest_revision, newest_op = timeline.newest
            if later:
                _, first_later = min(later)
                evidence = [first_later]
            elif newest_revision >= revision and newest_op is not None:
                evidence = [newest_op]
            _, newest_watch = self._watches.newest
            watch = None if evidence else newest_watch
        key = min((key for key, _ in observed), default=None)
        return EtcdDiscrepancy(
            "revision",
            revision,
            message,
            tuple(evidence[:1]),
            key,
            is_certain=is_certain,
            watch=watch,
        )


def _possible_effects(request: TxnRequest | LeaseRevokeRequest) -> set[tuple[KeyEffect, int]]:
    """Return `((key, new value), lease)` for each put or delete that a transaction may perform.

    Both branches are included. A delete has the value None and lease 0. The result is empty for a
    lease revocation.
    """
    if not isinstance(request, TxnRequest):
        return set()
    steps = (*request.branch(False), *request.branch(True))
    puts = [step.put for step in steps if step.type == PUT]
    deleted = {((step.delete.key, None), 0) for step in steps if step.type == DELETE}
    return {((put.key, hash_if_long(put.value)), put.lease) for put in puts} | deleted
