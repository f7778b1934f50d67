"""Decide which unanswered etcd requests created the revisions that no response accounts for."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator
from heapq import merge
from itertools import islice

from weaklink.checker.etcd.model import Change, Effect, Store, hashed
from weaklink.checker.etcd.responses import ResponseChecker
from weaklink.checker.etcd.revision_order import NEVER, Timeline
from weaklink.checker.etcd.violation import Discrepancy, change
from weaklink.checker.etcd.watch import EVERYTHING, Told
from weaklink.harness.history.formats.etcd import (
    DELETE,
    PUT,
    Report,
    Request,
    Revoke,
    Txn,
)


class GapFiller:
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
        report: Report,
        timeline: Timeline,
        watches: Told,
        store: Store,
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
        self.first_ambiguous = NEVER
        self.has_backtracked = False
        self._responses = ResponseChecker(report, timeline, store, self.assigned)
        self._choices: list[tuple[int, Iterator[int]]] = []  # Each gap, with its untried requests.
        self._build_indexes()

    def _build_indexes(self) -> None:
        """Index the unanswered writes by their possible effects, and the reads by gap."""
        timeline = self._timeline
        self._unanswered = sorted(timeline.unanswered, key=timeline.call.__getitem__)
        self._by_effect: dict[Effect, list[int]] = defaultdict(list)
        self._equivalent: dict[int, list[int]] = {}  # Identical requests, by call time.
        same: dict[object, list[int]] = defaultdict(list)
        leases: dict[Effect, set[int]] = defaultdict(set)
        for number in self._unanswered:
            request = timeline.unanswered[number]
            self._equivalent[number] = same[request, timeline.returned[number]]
            self._equivalent[number].append(number)
            for effect, lease in _effects(request):
                self._by_effect[effect].append(number)
                leases[effect].add(lease)
        # Gaps that watches do not fully determine: they saw only a part, or leases differ.
        self._underdetermined = {
            revision
            for revision in range(2, self._last_revision + 1)
            if revision not in timeline.writer
            and not any(
                keys == EVERYTHING
                and all(len(leases.get(effect, ())) < 2 for effect in effects)
                and not any(
                    type(self._request(n)) is Txn for n in timeline.unsure.get(revision, ())
                )
                for keys, effects in self._watches.sights.get(revision, ())
            )
        }
        self._puts_read: dict[int, set[Effect]] = defaultdict(set)  # By gap.
        self._last_read_at: dict[tuple[str, int], int] = {}  # By key and mod revision.
        first = min(self._underdetermined, default=NEVER) if self._unanswered else NEVER
        for revision, numbers in timeline.readers.items():
            for number in numbers if revision >= first else ():
                self._tick()
                range_request = (op := self._report.operation(number)).input.range
                found = op.output.range if range_request and not range_request.keys_only else None
                for kv in (found and found.kvs) or ():
                    name = kv.key, kv.mod_revision
                    self._last_read_at[name] = max(revision, self._last_read_at.get(name, 0))
                    if kv.mod_revision in self._underdetermined:
                        self._puts_read[kv.mod_revision].add((kv.key, hashed(kv.value)))

    def explains_first_revision(self) -> bool:
        """Return whether a client saw the empty store, or a request can have created revision 2."""
        timeline = self._timeline
        lowest = (min(filter(None, timeline.moment), default=3) - 1) // 2  # That a client saw.
        return lowest <= 1 or (
            lowest <= 1 + len(timeline.unanswered) + len(timeline.unsure)
            and any(self._fits(2, number) for number in self._candidates(2))
        )

    def backtrack(self, finding: Discrepancy) -> bool:
        """Refill the last gap before a finding. Return False if no alternative is left."""
        # A compaction or a lost write is not wrong at one revision: any gap may be to blame.
        before = NEVER if finding.promise in ("compaction", "durable") else finding.revision
        while self._choices:
            self.has_backtracked = True
            revision, others = self._choices[-1]
            del self.assigned[self.creators.pop(revision)]
            self._store.rewind(revision - 1)
            if revision <= before and self._choose(revision, others):
                return True
            self._choices.pop()
        return False

    def _request(self, number: int) -> Request:
        return self._timeline.unanswered.get(number) or self._report.operation(number).input.request

    def fill(self, revision: int) -> Discrepancy | None:
        """Apply a request that creates the gap `revision`. Return a finding if none can."""
        if revision not in self.creators:
            candidates = self._candidates(revision)
            if not self._choose(revision, candidates):
                return self._explain_unfillable(revision)
            self._choices.append((revision, candidates))
        if revision in self._underdetermined and revision < self.first_ambiguous:
            fitting = (n for n in self._candidates(revision) if self._fits(revision, n))
            if len([*islice(fitting, 2)]) > 1:
                self.first_ambiguous = revision
        self._store.apply(self._request(self.creators[revision]))
        return None

    def _choose(self, revision: int, candidates: Iterator[int]) -> bool:
        """Assign a gap to the next candidate that fits.

        Among identical requests, the earliest free one is used: it fits wherever a later one does.
        """
        timeline = self._timeline
        for candidate in candidates:
            free = (
                n for n in self._equivalent.get(candidate, (candidate,)) if n not in self.assigned
            )
            number = next(free, None)
            if (
                number is not None
                and timeline.call[number] <= timeline.deadline[2 * revision]
                and not self._responses.missing_lease(self._request(number), revision)
                and self._fits(revision, number)
            ):
                self.creators[revision], self.assigned[number] = number, revision
                return True
        return False

    def _candidates(self, revision: int) -> Iterator[int]:
        """Yield one operation for each distinct request that may have created a gap.

        The likeliest come first: those answered with this revision, then the most recently sent.
        """
        timeline = self._timeline
        deadline = timeline.deadline[2 * revision]
        yield from (n for n in timeline.unsure.get(revision, ()) if timeline.call[n] <= deadline)
        lists = [self._unanswered]
        if seen := self._observed_effects(revision):
            key, value = min(seen, key=lambda effect: (effect[1] is None, effect[0]))
            lease = self._store.lease_of.get(key) if value is None else None
            revokes = [n for n in timeline.revokes.get(lease or 0, ()) if n in timeline.unanswered]
            lists = [
                self._by_effect.get((key, value), []),
                sorted(revokes, key=timeline.call.__getitem__),
            ]
        call = timeline.call.__getitem__
        in_time = [
            map(numbers.__getitem__, reversed(range(bisect_right(numbers, deadline, key=call))))
            for numbers in lists
        ]
        tried: set[int] = set()
        for number in merge(*in_time, key=call, reverse=True):
            self._tick()
            if self._equivalent[number][0] not in tried:
                tried.add(self._equivalent[number][0])
                yield number

    def _observed_effects(self, revision: int) -> set[Effect]:
        """Return the changes of a gap that a watch or a read has shown."""
        sights = self._watches.sights.get(revision, ())
        return set().union(self._puts_read.get(revision, ()), *(effects for _, effects in sights))

    def _changes(self, number: int) -> tuple[Change, ...]:
        """Return what an operation would change in the current state."""
        store, before = self._store, self._store.revision
        store.apply(self._request(number))
        changes = store.log[-1] if store.revision > before else ()
        store.rewind(before)
        return changes

    def _fits(self, revision: int, number: int) -> bool:
        """Return whether applying an operation now agrees with all observations of `revision`."""
        changes = self._changes(number)
        effects = {one.effect for one in changes}
        if not effects or any(
            seen != {effect for effect in effects if keys.covers(effect[0])}
            for keys, seen in self._watches.sights.get(revision, ())
        ):
            return False
        return revision not in self._underdetermined or (
            effects.issuperset(self._puts_read.get(revision, ()))
            and all(
                self._last_read_at.get((one.key, one.old.mod_revision), 0) < revision
                for one in changes
                if one.old
            )
        )

    def _explain_unfillable(self, revision: int) -> Discrepancy | None:
        """Return the finding that no request can have created a revision.

        If a request explains a part of what the watches saw, the watch is at fault instead. That
        request is then applied, and the result is None.
        """
        candidates, seen = list(self._candidates(revision)), self._observed_effects(revision)
        is_sure = revision <= self.first_ambiguous and not any(
            self._fits(revision, n) for n in candidates
        )
        if is_sure and revision not in self._underdetermined:
            for number in candidates:
                if seen & {one.effect for one in self._changes(number)}:
                    self._store.apply(self._request(number))
                    return None
        timeline, what = self._timeline, f"no request can have made revision {revision}"
        watch = next(iter(self._watches.sights.get(revision, {}).values()), None)
        shown = timeline.unsure.get(revision) or timeline.readers.get(revision) or []
        if seen:
            what += f", which was seen to {' and '.join(sorted(change(*one) for one in seen))}"
        elif not shown:  # Cite whatever shows that the store passed this revision.
            later = [
                (moment, n) for n, moment in enumerate(timeline.moment) if moment > 2 * revision
            ]
            if not later and timeline.newest[0] >= revision and timeline.newest[1] is not None:
                later = [(0, timeline.newest[1])]
            shown, watch = ([min(later)[1]], None) if later else ([], self._watches.newest[1])
        key = min((key for key, _ in seen), default=None)
        return Discrepancy(
            "revision", revision, what, (*shown[:1],), key, is_sure=is_sure, watch=watch
        )


def _effects(request: Txn | Revoke) -> set[tuple[Effect, int]]:
    """Return the effects of both branches, each with the lease that it would give its key."""
    steps = (*request.branch(False), *request.branch(True)) if isinstance(request, Txn) else ()
    puts = [step.put for step in steps if step.type == PUT]
    deleted = {((step.delete.key, None), 0) for step in steps if step.type == DELETE}
    return {((put.key, hashed(put.value)), put.lease) for put in puts} | deleted
