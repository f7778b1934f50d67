"""Replay answered etcd operations on the model, and compare their responses with it."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import zip_longest

from weaklink.checker.etcd.model import Store, agrees
from weaklink.checker.etcd.revision_order import Timeline
from weaklink.checker.etcd.violation import Discrepancy, change, held, quoted
from weaklink.harness.history.formats.etcd import (
    PUT,
    Done,
    Found,
    KeyValue,
    Range,
    Report,
    Request,
    Revoke,
    Txn,
)


class ResponseChecker:
    """Checks responses against `store`, which the caller keeps at the right revision.

    Args:
        assigned: The revision that each unanswered operation is currently assumed to have created.
    """

    def __init__(
        self, report: Report, timeline: Timeline, store: Store, assigned: Mapping[int, int]
    ) -> None:
        self._report = report
        self._timeline = timeline
        self._store = store
        self._assigned = assigned

    def replay(self, number: int, revision: int) -> Discrepancy | None:
        """Apply an operation that was answered at `revision`, and return any mismatch."""
        op, store = self._report.operation(number), self._store
        request, out = op.input.request, op.output
        if isinstance(request, Range):
            return self._compare_range("range", number, revision, store.read(request), out.range)
        missing = self.missing_lease(request, revision)
        done = store.apply(request)
        if out.persisted or out.partial_response:
            if missing:  # etcd must have rejected it.
                store.rewind(revision)
        elif isinstance(request, Txn):
            if finding := self._compare_txn(number, revision, request, done, out.txn or Done()):
                return finding
            if missing:
                lease, ended = missing
                message = f"a key was put with lease {lease}, which "
                message += "had been revoked" if ended else "had not been granted"
                is_sure = not any(other in self._timeline.unanswered for other in ended)
                return Discrepancy("lease", revision, message, (number, *ended), is_sure=is_sure)
        if store.revision == revision:
            return None
        key, value = store.log[-1][0].effect
        promise = "lease" if isinstance(request, Revoke) else "revision"
        message = f"a request that was answered at revision {revision} did not change the store"
        return Discrepancy(
            promise, revision, message, (number,), key, change(key, value), "no change"
        )

    def _compare_txn(
        self, number: int, revision: int, txn: Txn, expected: Done, actual: Done
    ) -> Discrepancy | None:
        if expected == actual:
            return None
        results = expected.results or (), actual.results or ()
        if expected.failure != actual.failure:
            message = (
                f"a transaction that was answered at revision {revision} took the wrong branch"
            )
            key = txn.conditions[0].key if txn.conditions else None
            texts = ["failure" if done.failure else "success" for done in (expected, actual)]
        elif len(results[0]) != len(results[1]):
            message = f"a transaction at revision {revision} has the wrong number of results"
            key, texts = None, [str(len(some)) for some in results]
        else:
            pairs = zip(*results, strict=True)
            findings = (
                self._compare_range("transaction", number, revision, *pair) for pair in pairs
            )
            return next(filter(None, findings), None)
        return Discrepancy("transaction", revision, message, (number,), key, texts[0], texts[1])

    def _compare_range(
        self, promise: str, number: int, revision: int, expected: Found, actual: Found | None
    ) -> Discrepancy | None:
        """Compare the response to a range request or transaction step with the model's."""
        if expected == actual:
            return None
        actual = actual or Found()
        for want, seen in zip_longest(expected.kvs or (), actual.kvs or ()):
            if want and seen and want.key != seen.key:
                want, seen = (want, None) if want.key < seen.key else (None, seen)
            if not agrees(want, seen):
                key = (want or seen).key
                writer = self._timeline.writer.get(want.mod_revision) if want else None
                is_sure = None
                if writer is not None and seen and seen.mod_revision <= want.mod_revision:
                    # Only its version depends on what happened before that write.
                    is_sure = not agrees(want, KeyValue(key, seen.value, seen.mod_revision)) or None
                ops = (number,) if writer in (None, number) else (number, writer)
                message = f"key {quoted(key)} was read wrongly at revision {revision}"
                return Discrepancy(
                    promise, revision, message, ops, key, held(want), held(seen), is_sure
                )
        for name in ("count", "deleted"):
            texts = [str(getattr(found, name)) for found in (expected, actual)]
            if texts[0] != texts[1]:
                message = f"{name.title()} is wrong in an answer at revision {revision}"
                return Discrepancy(promise, revision, message, (number,), None, texts[0], texts[1])
        return None

    def missing_lease(self, request: Request, revision: int) -> tuple[int, list[int]] | None:
        """Find a lease that a transaction needs at `revision` but that does not exist then.

        Returns:
            The lease and the operations that revoked it, or None if no lease is missing.
        """
        if not isinstance(request, Txn):
            return None
        timeline = self._timeline
        for step in request.branch(self._store.fails(request)):
            if step.type != PUT or not (lease := step.put.lease):
                continue
            ends = [
                (at, timeline.call[number], number)
                for number in timeline.revokes.get(lease, ())
                if 0 < (at := self._assigned.get(number, timeline.moment[number] // 2)) < revision
            ]
            end = max(ends, default=(0, 0))[:2]
            if not any(
                end <= (timeline.moment[number] // 2, timeline.returned[number]) < (revision, 0)
                if timeline.moment[number]
                else timeline.call[number] <= timeline.deadline[2 * revision]
                for number in timeline.grants.get(lease, ())
            ):
                return lease, [max(ends)[2]] if ends else []
        return None
