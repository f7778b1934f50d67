"""Replay answered etcd operations on the model, and compare their responses with it."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import zip_longest

from weaklink.checker.etcd.model import EtcdModel, kv_matches
from weaklink.checker.etcd.revision_order import RevisionTimeline
from weaklink.checker.etcd.violation import EtcdDiscrepancy, format_change, format_kv, quote_text
from weaklink.harness.importers.etcd_report import (
    PUT,
    EtcdKeyValue,
    EtcdReport,
    LeaseRevokeRequest,
    RangeRequest,
    RangeResponse,
    RequestBody,
    TxnRequest,
    TxnResponse,
)


class EtcdResponseChecker:
    """Checks responses against `store`, which the caller keeps at the right revision.

    Args:
        assigned: The revision that each unanswered operation is currently assumed to have created.
    """

    def __init__(
        self,
        report: EtcdReport,
        timeline: RevisionTimeline,
        store: EtcdModel,
        assigned: Mapping[int, int],
    ) -> None:
        self._report = report
        self._timeline = timeline
        self._store = store
        self._assigned = assigned

    def replay_op(self, op_id: int, revision: int) -> EtcdDiscrepancy | None:
        """Apply an operation to the model, and compare the model's response with the recorded one.

        `revision` is the revision that the operation read or created. The result is None if the
        responses agree.
        """
        op = self._report.read_operation(op_id)
        store = self._store
        request = op.input.request
        output = op.output
        if isinstance(request, RangeRequest):
            return self._compare_range(
                "range", op_id, revision, store.read_range(request), output.range
            )

        missing = self.find_missing_lease(request, revision)
        expected = store.apply(request)
        if output.persisted or output.partial_response:
            if missing:  # etcd must have rejected it.
                store.rewind(revision)
        elif isinstance(request, TxnRequest):
            if discrepancy := self._compare_txn(
                op_id, revision, request, expected, output.txn or TxnResponse()
            ):
                return discrepancy
            if missing:
                lease, revoke_ids = missing
                message = f"a key was put with lease {lease}, which "
                message += "had been revoked" if revoke_ids else "had not been granted"
                is_certain = not any(other in self._timeline.unanswered for other in revoke_ids)
                return EtcdDiscrepancy(
                    "lease", revision, message, (op_id, *revoke_ids), is_certain=is_certain
                )

        if store.revision == revision:
            return None
        key, value = store.log[-1][0].effect
        guarantee = "lease" if isinstance(request, LeaseRevokeRequest) else "revision"
        message = (
            f"a request that was answered at revision {revision} should have changed the store, "
            "but did not"
        )
        return EtcdDiscrepancy(
            guarantee, revision, message, (op_id,), key, format_change(key, value), "no change"
        )

    def _compare_txn(
        self, op_id: int, revision: int, txn: TxnRequest, expected: TxnResponse, actual: TxnResponse
    ) -> EtcdDiscrepancy | None:
        """Return how a transaction's recorded response differs from the model's, or None."""
        if expected == actual:
            return None
        expected_results = expected.results or ()
        actual_results = actual.results or ()
        if expected.failure != actual.failure:
            message = (
                f"a transaction that was answered at revision {revision} took the wrong branch"
            )
            key = txn.conditions[0].key if txn.conditions else None
            want = "failure" if expected.failure else "success"
            got = "failure" if actual.failure else "success"
        elif len(expected_results) != len(actual_results):
            message = f"a transaction at revision {revision} has the wrong number of results"
            key = None
            want = str(len(expected_results))
            got = str(len(actual_results))
        else:
            pairs = zip(expected_results, actual_results, strict=True)
            discrepancies = (
                self._compare_range("transaction", op_id, revision, *pair) for pair in pairs
            )
            return next(filter(None, discrepancies), None)
        return EtcdDiscrepancy("transaction", revision, message, (op_id,), key, want, got)

    def _compare_range(
        self,
        guarantee: str,
        op_id: int,
        revision: int,
        expected: RangeResponse,
        actual: RangeResponse | None,
    ) -> EtcdDiscrepancy | None:
        """Return how the recorded result of a read or transaction step differs from the model's.

        The result is None if they agree. `guarantee` names the etcd guarantee that a difference
        violates.
        """
        if expected == actual:
            return None
        actual = actual or RangeResponse()
        for want, got in zip_longest(expected.kvs or (), actual.kvs or ()):
            if want and got and want.key != got.key:
                want, got = (want, None) if want.key < got.key else (None, got)
            if not kv_matches(want, got):
                key = (want or got).key
                writer = self._timeline.writer_of.get(want.mod_revision) if want else None
                is_certain = None
                if writer is not None and got and got.mod_revision <= want.mod_revision:
                    # Only its version depends on what happened before that write.
                    if not kv_matches(want, EtcdKeyValue(key, got.value, got.mod_revision)):
                        is_certain = True
                ops = (op_id,) if writer in (None, op_id) else (op_id, writer)
                message = (
                    f"a read of key {quote_text(key)} returned the wrong result at revision "
                    f"{revision}"
                )
                return EtcdDiscrepancy(
                    guarantee,
                    revision,
                    message,
                    ops,
                    key,
                    format_kv(want),
                    format_kv(got),
                    is_certain,
                )

        for name in ("count", "deleted"):
            expected_text = str(getattr(expected, name))
            actual_text = str(getattr(actual, name))
            if expected_text != actual_text:
                message = f"the {name!r} field is wrong in a response at revision {revision}"
                return EtcdDiscrepancy(
                    guarantee, revision, message, (op_id,), None, expected_text, actual_text
                )
        return None

    def find_missing_lease(
        self, request: RequestBody, revision: int
    ) -> tuple[int, list[int]] | None:
        """Find a lease that a transaction attaches to a key but that does not exist at `revision`.

        Returns:
            The lease id, and a list with the id of the operation that last revoked it (empty if
                none did). None if no lease is missing.
        """
        if not isinstance(request, TxnRequest):
            return None
        timeline = self._timeline
        for step in request.branch(self._store.has_false_condition(request)):
            if step.type != PUT or not (lease := step.put.lease):
                continue
            revocations = []
            for op_id in timeline.revokes.get(lease, ()):
                revoked_at = self._assigned.get(op_id, timeline.slot[op_id] // 2)
                if 0 < revoked_at < revision:
                    revocations.append(((revoked_at, timeline.call_time[op_id]), op_id))
            last_revoked, revoke_id = max(revocations, default=((0, 0), -1))
            grants = timeline.grants.get(lease, ())
            if not any(self._may_fall_between(grant, last_revoked, revision) for grant in grants):
                return lease, [revoke_id] if revocations else []
        return None

    def _may_fall_between(self, op_id: int, since: tuple[int, int], revision: int) -> bool:
        """Return whether an operation may be between a `(revision, time)` and `revision`."""
        timeline = self._timeline
        if slot := timeline.slot[op_id]:
            return since <= (slot // 2, timeline.return_time[op_id]) < (revision, 0)
        return timeline.call_time[op_id] <= timeline.deadline[2 * revision]
