"""The checker `etcd`: replays all requests of a report in the order of their revisions.

A *gap* is a revision that no answered transaction made. A lease was revoked there, or a request
took effect whose answer was lost. A watch of all keys tells what changed in a gap, and etcd's tests
always have such watches. Where none saw it, the requests that fit are tried one after another, and
a contradiction counts only once all have been tried. Only that can take long.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import islice, zip_longest
from typing import Any

from msgspec.structs import replace

from weaklink.checker.base.violation import result_of
from weaklink.checker.etcd.model import Change, Effect, Store, agrees, hashed
from weaklink.checker.etcd.revision_order import NEVER, Timeline
from weaklink.checker.etcd.violation import HEADLINES, Finding, change, held, quoted, told
from weaklink.checker.etcd.watch import EVERYTHING, Told
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.gc_paused import gc_paused
from weaklink.harness.contracts.checker import INVALID, UNKNOWN, Budget, Result
from weaklink.harness.history.formats.etcd import (
    DELETE,
    PUT,
    Done,
    Found,
    KeyValue,
    Range,
    Report,
    Request,
    Revoke,
    Txn,
    of_history,
)
from weaklink.harness.history.history import History

LOOK_EVERY = 256  # steps, at the budget


class Etcd:
    """The checker `etcd`, of runs of the workload `robustness`."""

    name = "etcd"

    def check(self, history: History, budget: Budget) -> Result:
        """As `judge`; the cause also says where the history shows it."""
        try:
            result = judge(of_history(history), budget)
        except UserError as error:
            return Result(UNKNOWN, str(error))
        if result.verdict != INVALID:
            return result
        cause = "; ".join([str(result.cause), *places(result.data["broken"][0])])
        return replace(result, cause=cause)


def judge(report: Report, budget: Budget) -> Result:
    """Whether etcd kept its promises. `data` says how much was judged, and under `broken` it has
    the first finding of each promise (finding.told). Raises UserError for what cannot be read."""
    replay = _Replay(report, budget)
    try:
        with gc_paused():
            undecided = replay.run()
    except _Expired as limit:
        undecided = str(limit)
        if replay.has_gone_back:
            which = "a revision" if replay.doubt == NEVER else f"revision {replay.doubt}"
            undecided += f" while trying which unanswered requests made {which}"
    first = sorted(replay.first.values(), key=lambda one: [*HEADLINES].index(one.promise))
    broken = [told(report, one, replay.times[one.promise]) for one in first]
    data = replay.figures | ({"broken": broken} if broken else {})
    return result_of(None, [one.violation for one in first], data, undecided)


def places(broken: dict[str, Any]) -> list[str]:
    """Where a finding is shown, a line for each place."""
    return [
        f"{at['file']}:{at['line']}: client {at['client']}"
        + (f", member {at['member']}" if at["member"] else "")
        + f": {at['what']}"
        for at in broken["places"]
    ]


class _Expired(Exception):
    """The budget is used up."""


class _Replay:
    """One judgement. A finding is *sure* if it holds whichever requests filled the gaps."""

    def __init__(self, report: Report, budget: Budget) -> None:
        self._report, self._budget, self._steps = report, budget, 0
        self.first: dict[str, Finding] = {}  # sure findings, by promise
        self.times: Counter[str] = Counter()
        self.figures: dict[str, Any] = {}
        self.has_gone_back = False
        self._store = Store()
        self._makers: dict[int, int] = {}  # of gaps, by revision
        self._made: dict[int, int] = {}  # the other way round
        self._choices: list[tuple[int, Iterator[int]]] = []  # each gap, and who is left to try
        self.doubt = NEVER  # the first gap whose changes depend on who filled it

    def run(self) -> str | None:
        """Find what is wrong. Returns why there is no verdict, if nothing is."""
        line = self._line = Timeline(self._report, self._tick)
        self._keep([*line.findings, *line.out_of_order()])
        watches = self._told = Told(self._report, line.writer, self._tick)
        self._keep(watches.read())
        if "linearizable" not in self.first:  # else nothing follows from the times
            self._keep(line.reach(watches.newest[0]))
        self._last = min(max(line.newest[0], watches.newest[0]), line.most)
        self._last = min(self._last, line.forked - 1)
        self.figures = {
            "revisions": self._last,
            "unanswered_writes": len(line.unanswered),
            "watches": len(self._report.watches),
            "events": watches.events,
        }
        if not line.answers:
            return "too little observed: no request was answered"
        self._index()
        if not self._begins_empty():
            return "the store was not empty at the start: no request made its first revisions"
        self._search()
        return None

    def _tick(self) -> None:
        self._steps += 1
        if self._steps % LOOK_EVERY == 0 and (limit := self._budget.expired()):
            raise _Expired(limit)

    def _keep(self, findings: Iterable[Finding]) -> None:
        for finding in findings:
            if finding.revision < self.first.setdefault(finding.promise, finding).revision:
                self.first[finding.promise] = finding
            self.times[finding.promise] += 1

    def _keep_if_sure(self, finding: Finding) -> bool:
        is_sure = finding.revision < self.doubt if finding.is_sure is None else finding.is_sure
        if is_sure:
            self._keep([finding])
        return is_sure

    def _begins_empty(self) -> bool:
        """False where the report cannot account for the first revision, and nobody saw it empty."""
        line = self._line
        lowest = (min(filter(None, line.moment), default=3) - 1) // 2  # that anybody found
        return lowest <= 1 or (
            lowest <= 1 + len(line.unanswered) + len(line.unsure)
            and any(self._fits(2, number) for number in self._candidates(2))
        )

    # --- forward, and back

    def _search(self) -> None:
        """Fill the gaps in one way after another, until all fits or a finding is sure."""
        furthest: Finding | None = None
        self._read(1)
        while True:
            unsure = self._forward()
            if self.first or unsure is None:
                is_whole = unsure is None and self._store.revision == self._last
                of_watches = self._told.compare(self._store.log)
                later = [finding for finding in of_watches if not self._keep_if_sure(finding)]
                later += self._mistimed() if is_whole else ()
                if self.first or not later:
                    assert self.first or is_whole
                    return
                unsure = min(later, key=lambda finding: finding.revision)
            if furthest is None or unsure.revision > furthest.revision:
                furthest = unsure
            if not self._back(unsure):
                self._keep([furthest])
                return

    def _forward(self) -> Finding | None:
        """Go on to the last revision, or until something is wrong with one. Returns a finding that
        is not sure."""
        for revision in range(self._store.revision + 1, self._last + 1):
            self._tick()
            writer = self._line.writer.get(revision)
            wrong = self._fill(revision) if writer is None else self._redo(writer, revision)
            if wrong:
                if not self._keep_if_sure(wrong):
                    return wrong
                self._store.rewind(revision - 1)
                return None
            if writer is None and revision not in self._makers:
                return None  # filled with what a watch was not told: `Told.compare` says so
            if unsure := self._read(revision):
                return unsure
        return None

    def _back(self, unsure: Finding) -> bool:
        """Fill the last gap before a finding in another way; False if all have been tried."""
        # A compaction or a lost write is not wrong at one revision: any gap may be to blame.
        before = NEVER if unsure.promise in ("compaction", "durable") else unsure.revision
        while self._choices:
            self.has_gone_back = True
            revision, others = self._choices[-1]
            del self._made[self._makers.pop(revision)]
            self._store.rewind(revision - 1)
            if revision <= before and self._choose(revision, others):
                return True
            self._choices.pop()
        return False

    def _mistimed(self) -> Iterator[Finding]:
        """What is wrong with the times, now that the gaps have been filled."""
        line = self._line
        earliest = line.earliest(self._makers)
        yield from line.miscompacted(earliest, self._last)
        for number, request in line.unanswered.items():
            revision = self._made.get(number)
            if revision or _always_writes(request):  # it may also come after all others
                moment = 2 * revision if revision else 2 * self._last + 1
                if line.returned[number] < earliest[moment]:
                    what = "a write was persisted, but no revision can be its own"
                    yield Finding("durable", self._last, what, (number,))

    # --- answered operations

    def _read(self, revision: int) -> Finding | None:
        """Judge all that found this revision. Returns a finding that is not sure."""
        line = self._line
        numbers = line.readers.get(revision, [])
        if revision in line.unsure:
            numbers = numbers + [n for n in line.unsure[revision] if n not in self._made]
        for number in numbers:
            self._tick()
            if wrong := self._redo(number, revision):
                self._store.rewind(revision)
                if not self._keep_if_sure(wrong):
                    return wrong
        return None

    def _redo(self, number: int, revision: int) -> Finding | None:
        """Do an operation that was answered at this revision. Returns how its answer is wrong."""
        op, store = self._report.operation(number), self._store
        request, out = op.input.request, op.output
        if isinstance(request, Range):
            return self._compare("range", number, revision, store.read(request), out.range)
        lacks = self._lacks_lease(request, revision)
        done = store.apply(request)
        if out.persisted or out.partial_response:
            if lacks:  # then it was refused
                store.rewind(revision)
        elif isinstance(request, Txn):
            if wrong := self._compare_txn(number, revision, request, done, out.txn or Done()):
                return wrong
            if lacks:
                lease, ended = lacks
                what = f"a key was put with lease {lease}, which "
                what += "had been revoked" if ended else "had not been granted"
                is_sure = not any(other in self._line.unanswered for other in ended)
                return Finding("lease", revision, what, (number, *ended), is_sure=is_sure)
        if store.revision == revision:
            return None
        key, value = store.log[-1][0].effect
        promise = "lease" if isinstance(request, Revoke) else "revision"
        what = f"a request that was answered at revision {revision} did not change the store"
        return Finding(promise, revision, what, (number,), key, change(key, value), "no change")

    def _compare_txn(
        self, number: int, revision: int, txn: Txn, expected: Done, got: Done
    ) -> Finding | None:
        if expected == got:
            return None
        results = expected.results or (), got.results or ()
        if expected.failure != got.failure:
            what = f"a transaction that was answered at revision {revision} took the wrong branch"
            key = txn.conditions[0].key if txn.conditions else None
            said = ["failure" if done.failure else "success" for done in (expected, got)]
        elif len(results[0]) != len(results[1]):
            what = f"a transaction at revision {revision} has the wrong number of results"
            key, said = None, [str(len(some)) for some in results]
        else:
            pairs = zip(*results, strict=True)
            wrong = (self._compare("transaction", number, revision, *pair) for pair in pairs)
            return next(filter(None, wrong), None)
        return Finding("transaction", revision, what, (number,), key, said[0], said[1])

    def _compare(
        self, promise: str, number: int, revision: int, expected: Found, got: Found | None
    ) -> Finding | None:
        """How the answer to a range or step differs from the store's."""
        if expected == got:
            return None
        got = got or Found()
        for has, saw in zip_longest(expected.kvs or (), got.kvs or ()):
            if has and saw and has.key != saw.key:
                has, saw = (has, None) if has.key < saw.key else (None, saw)
            if not agrees(has, saw):
                key = (has or saw).key
                writer = self._line.writer.get(has.mod_revision) if has else None
                is_sure = None
                if writer is not None and saw and saw.mod_revision <= has.mod_revision:
                    # Only its version depends on what happened before that write.
                    is_sure = not agrees(has, KeyValue(key, saw.value, saw.mod_revision)) or None
                shown = (number,) if writer in (None, number) else (number, writer)
                what = f"key {quoted(key)} was read wrongly at revision {revision}"
                return Finding(promise, revision, what, shown, key, held(has), held(saw), is_sure)
        for name in ("count", "deleted"):
            said = [str(getattr(found, name)) for found in (expected, got)]
            if said[0] != said[1]:
                what = f"{name.title()} is wrong in an answer at revision {revision}"
                return Finding(promise, revision, what, (number,), None, said[0], said[1])
        return None

    def _lacks_lease(self, request: Request, revision: int) -> tuple[int, list[int]] | None:
        """A lease that a transaction needs to make this revision and that is not there, with the
        operations that ended it."""
        if not isinstance(request, Txn):
            return None
        line = self._line
        for step in request.branch(self._store.fails(request)):
            if step.type != PUT or not (lease := step.put.lease):
                continue
            ends = [
                (at, line.call[number], number)
                for number in line.revokes.get(lease, ())
                if 0 < (at := self._made.get(number, line.moment[number] // 2)) < revision
            ]
            end = max(ends, default=(0, 0))[:2]
            if not any(
                end <= (line.moment[number] // 2, line.returned[number]) < (revision, 0)
                if line.moment[number]
                else line.call[number] <= line.deadline[2 * revision]
                for number in line.grants.get(lease, ())
            ):
                return lease, [max(ends)[2]] if ends else []
        return None

    # --- gaps

    def _index(self) -> None:
        """Sort the unanswered writes by what they can do, and collect what reads say of gaps."""
        line = self._line
        self._lost = sorted(line.unanswered, key=line.call.__getitem__)
        self._by_effect: dict[Effect, list[int]] = defaultdict(list)
        self._alike: dict[int, list[int]] = {}  # all that asked the same, by the time of the call
        same: dict[object, list[int]] = defaultdict(list)
        leases: dict[Effect, set[int]] = defaultdict(set)
        for number in self._lost:
            request = line.unanswered[number]
            self._alike[number] = same[request, line.returned[number]]
            self._alike[number].append(number)
            for effect, lease in _effects(request):
                self._by_effect[effect].append(number)
                leases[effect].add(lease)
        # Gaps of which watches do not tell all: they saw a part, and they never see a put's lease.
        self._unseen = {
            revision
            for revision in range(2, self._last + 1)
            if revision not in line.writer
            and not any(
                keys == EVERYTHING
                and all(len(leases.get(effect, ())) < 2 for effect in effects)
                and not any(type(self._request(n)) is Txn for n in line.unsure.get(revision, ()))
                for keys, effects in self._told.sights.get(revision, ())
            )
        }
        self._read_in: dict[int, set[Effect]] = defaultdict(set)  # puts that were seen, by gap
        self._lasted: dict[tuple[str, int], int] = {}  # key and mod revision: when last seen
        first = min(self._unseen, default=NEVER) if self._lost else NEVER
        for revision, numbers in line.readers.items():
            for number in numbers if revision >= first else ():
                self._tick()
                asked = (op := self._report.operation(number)).input.range
                found = op.output.range if asked and not asked.keys_only else None
                for kv in (found and found.kvs) or ():
                    name = kv.key, kv.mod_revision
                    self._lasted[name] = max(revision, self._lasted.get(name, 0))
                    if kv.mod_revision in self._unseen:
                        self._read_in[kv.mod_revision].add((kv.key, hashed(kv.value)))

    def _request(self, number: int) -> Request:
        return self._line.unanswered.get(number) or self._report.operation(number).input.request

    def _fill(self, revision: int) -> Finding | None:
        """Make a revision that is a gap. Returns a finding where nothing can."""
        if revision not in self._makers:
            candidates = self._candidates(revision)
            if not self._choose(revision, candidates):
                return self._unfilled(revision)
            self._choices.append((revision, candidates))
        if revision in self._unseen and revision < self.doubt:
            fitting = (n for n in self._candidates(revision) if self._fits(revision, n))
            if len([*islice(fitting, 2)]) > 1:
                self.doubt = revision
        self._store.apply(self._request(self._makers[revision]))
        return None

    def _choose(self, revision: int, candidates: Iterator[int]) -> bool:
        """Give a gap to the next candidate that fits. Of those that asked the same, the first that
        is free takes it: wherever a later one fits, that one fits too."""
        line = self._line
        for candidate in candidates:
            free = (n for n in self._alike.get(candidate, (candidate,)) if n not in self._made)
            number = next(free, None)
            if (
                number is not None
                and line.call[number] <= line.deadline[2 * revision]
                and not self._lacks_lease(self._request(number), revision)
                and self._fits(revision, number)
            ):
                self._makers[revision], self._made[number] = number, revision
                return True
        return False

    def _candidates(self, revision: int) -> Iterator[int]:
        """One operation for each request that may have filled a gap. The likeliest come first:
        those answered with this revision, and then those that were sent last."""
        line = self._line
        deadline = line.deadline[2 * revision]
        yield from (n for n in line.unsure.get(revision, ()) if line.call[n] <= deadline)
        lists = [self._lost]
        if seen := self._seen(revision):
            key, value = min(seen, key=lambda effect: (effect[1] is None, effect[0]))
            lease = self._store.lease_of.get(key) if value is None else None
            revokes = [n for n in line.revokes.get(lease or 0, ()) if n in line.unanswered]
            lists = [
                self._by_effect.get((key, value), []),
                sorted(revokes, key=line.call.__getitem__),
            ]
        call = line.call.__getitem__
        in_time = [
            map(numbers.__getitem__, reversed(range(bisect_right(numbers, deadline, key=call))))
            for numbers in lists
        ]
        tried: set[int] = set()
        for number in merge(*in_time, key=call, reverse=True):
            self._tick()
            if self._alike[number][0] not in tried:
                tried.add(self._alike[number][0])
                yield number

    def _seen(self, revision: int) -> set[Effect]:
        """The changes of a gap that a watch or a read has shown."""
        sights = self._told.sights.get(revision, ())
        return set().union(self._read_in.get(revision, ()), *(effects for _, effects in sights))

    def _changes(self, number: int) -> tuple[Change, ...]:
        """What an operation would change now."""
        store, before = self._store, self._store.revision
        store.apply(self._request(number))
        changes = store.log[-1] if store.revision > before else ()
        store.rewind(before)
        return changes

    def _fits(self, revision: int, number: int) -> bool:
        """Whether an operation would now make a revision that agrees with what was seen of it."""
        changes = self._changes(number)
        effects = {one.effect for one in changes}
        if not effects or any(
            seen != {effect for effect in effects if keys.covers(effect[0])}
            for keys, seen in self._told.sights.get(revision, ())
        ):
            return False
        return revision not in self._unseen or (
            effects.issuperset(self._read_in.get(revision, ()))
            and all(
                self._lasted.get((one.key, one.old.mod_revision), 0) < revision
                for one in changes
                if one.old
            )
        )

    def _unfilled(self, revision: int) -> Finding | None:
        """That no request can have made a revision. Where one did a part of what watches saw, the
        watch is wrong instead: then that request is done, and None is returned."""
        candidates, seen = list(self._candidates(revision)), self._seen(revision)
        is_sure = revision <= self.doubt and not any(self._fits(revision, n) for n in candidates)
        if is_sure and revision not in self._unseen:
            for number in candidates:
                if seen & {one.effect for one in self._changes(number)}:
                    self._store.apply(self._request(number))
                    return None
        line, what = self._line, f"no request can have made revision {revision}"
        watch = next(iter(self._told.sights.get(revision, {}).values()), None)
        shown = line.unsure.get(revision) or line.readers.get(revision) or []
        if seen:
            what += f", which was seen to {' and '.join(sorted(change(*one) for one in seen))}"
        elif not shown:  # whoever shows that the store got past it
            later = [(moment, n) for n, moment in enumerate(line.moment) if moment > 2 * revision]
            if not later and line.newest[0] >= revision and line.newest[1] is not None:
                later = [(0, line.newest[1])]
            shown, watch = ([min(later)[1]], None) if later else ([], self._told.newest[1])
        key = min((key for key, _ in seen), default=None)
        return Finding("revision", revision, what, (*shown[:1],), key, is_sure=is_sure, watch=watch)


def _effects(request: Txn | Revoke) -> set[tuple[Effect, int]]:
    """What the steps of both branches would do, each with the lease that it would give its key."""
    steps = (*request.branch(False), *request.branch(True)) if isinstance(request, Txn) else ()
    puts = [step.put for step in steps if step.type == PUT]
    deleted = {((step.delete.key, None), 0) for step in steps if step.type == DELETE}
    return {((put.key, hashed(put.value)), put.lease) for put in puts} | deleted


def _always_writes(request: Txn | Revoke) -> bool:
    """Whether a request makes a revision, whatever the store holds."""
    return isinstance(request, Txn) and all(
        {step.put.lease for step in request.branch(failed) if step.type == PUT} == {0}
        for failed in ((False, True) if request.conditions else (False,))
    )
