"""The `etcd-robustness` workload, which sends the requests of etcd's own robustness tests.

Clients read ranges at current and past revisions, run transactions, attach keys to leases, compact,
and watch. Operation values are requests and responses in etcd's report format (see
`harness/importers/etcd_report.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import convert, to_builtins

from weaklink.checker.etcd.checker import EtcdChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.options import Count
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, OK, Op, invoke
from weaklink.harness.importers import etcd_report
from weaklink.harness.importers.etcd_report import (
    DeleteRequest,
    EtcdRequest,
    PutRequest,
    RangeRequest,
    TxnCondition,
    TxnOperation,
    TxnRequest,
    ValueOrHash,
)
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.workloads.register import (
    FINAL_READ_ATTEMPTS,
    FINAL_READ_RETRY_DELAY,
    FeedbackGenerator,
    retry_final_reads,
)

OP_WEIGHTS = {
    "range": 30,
    "transact": 52,
    "grant": 4,
    "revoke": 3,
    "compact": 3,
    etcd_report.WATCH_F: 8,
}
FULL_RANGE = RangeRequest("key", "kez")
SERVICE_CHECK_KEY = "key0"  # The workload's keys start at "key1".
RECENT_REVISIONS = 20  # Past revisions are chosen from this many most recent ones.


class EtcdOpGenerator:
    """Generates etcd requests, based on the state seen in earlier responses.

    Each watch on all keys resumes where the previous one stopped, so together they see every
    revision. Other watches start at a compacted revision only if `watch_compacted` is set, because
    older etcd versions lose a delete event in that case (etcd issue 18089).
    """

    def __init__(
        self, keys: Sequence[int], rng: Random, progress_notify: bool, watch_compacted: bool
    ):
        self._keys = [f"key{key}" for key in keys]
        self._rng = rng
        self._progress_notify = progress_notify
        self._watch_compacted = watch_compacted
        self._ids = count(1)  # Unique values and lease IDs.
        self._last_seen: dict[str, etcd_report.EtcdKeyValue] = {}
        self._leases: list[int] = []
        self._revision = self._first_unwatched = 1
        self._compacted_revision = 0  # The highest revision in any compaction request.
        self._watch_starts: dict[Any, int] = {}  # The start revision of each process's open watch.

    def __call__(self, ctx: gen.Context) -> Op:
        """Return a random etcd request: a read, transaction, lease change, compaction or watch."""
        (f,) = self._rng.choices(list(OP_WEIGHTS), list(OP_WEIGHTS.values()))
        if f == etcd_report.WATCH_F:
            return self.watch_remaining(ctx) if self._rng.random() < 0.5 else self._random_watch()
        if f == "grant":
            return _make_invocation(
                f,
                EtcdRequest(
                    "leaseGrant", lease_grant=etcd_report.LeaseGrantRequest(next(self._ids))
                ),
            )
        if f == "revoke" and self._leases:
            return _make_invocation(
                f,
                EtcdRequest(
                    "leaseRevoke", lease_revoke=etcd_report.LeaseRevokeRequest(self._leases[0])
                ),
            )
        watch_starts = () if self._watch_compacted else self._watch_starts.values()
        revision = min(self._random_revision(), min((self._first_unwatched, *watch_starts)) - 1)
        if f == "compact" and revision > 0:
            return _make_invocation(
                f, EtcdRequest("compact", compact=etcd_report.CompactRequest(revision))
            )
        if f == "transact":
            return _make_invocation(f, EtcdRequest("txn", txn=self._random_txn()))
        return _make_invocation("range", EtcdRequest("range", self._random_range()))

    def on_event(self, event: Op) -> None:
        """Track revisions, keys, leases and the progress of watches."""
        if event.f not in OP_WEIGHTS or not event.is_client:
            return
        if event.type == INVOKE and event.f == etcd_report.WATCH_F:
            self._watch_starts[event.process] = event.value["Revision"]
        elif event.type == INVOKE and event.f == "compact":
            self._compacted_revision = max(
                self._compacted_revision, event.value["Compact"]["Revision"]
            )
        elif event.type == INVOKE and event.f == "revoke":
            del self._leases[:1]
        elif event.type == INVOKE and event.f == "grant":
            self._leases.append(event.value["LeaseGrant"]["LeaseID"])
        elif event.f == etcd_report.WATCH_F:
            start_revision = self._watch_starts.pop(event.process)
            responses = (
                convert(event.value, list[etcd_report.WatchResponse]) if event.type == OK else []
            )
            revisions = [
                change.revision for response in responses for change in response.events or ()
            ]
            if revisions and start_revision <= self._first_unwatched and event.key == "all":
                self._first_unwatched = max(self._first_unwatched, revisions[-1] + 1)
        elif event.type == OK:
            output = convert(event.value, etcd_report.EtcdResponse)
            self._revision = max(self._revision, output.revision)
            self._last_seen |= {kv.key: kv for kv in (output.range and output.range.kvs) or ()}

    def watch_remaining(self, ctx: gen.Context | None = None) -> Op:
        """Return a watch operation on all keys, for the revisions not yet watched.

        The watch starts at the first revision that earlier watches on all keys did not reach.
        """
        request = etcd_report.WatchRequest(
            "", self._first_unwatched, True, self._progress_notify, with_prev_kv=True
        )
        return invoke(etcd_report.WATCH_F, to_builtins(request), key="all")

    def check_service(self, _key: Any) -> ServiceSteps:
        """Read all keys, grant a lease, write a key with it, watch that, revoke, and compact."""

        def make_grant() -> Op:
            request = etcd_report.LeaseGrantRequest(next(self._ids))
            return _make_invocation("grant", EtcdRequest("leaseGrant", lease_grant=request))

        def make_put() -> Op:
            put = PutRequest(SERVICE_CHECK_KEY, ValueOrHash(str(next(self._ids))), lease)
            txn = TxnRequest(success=(TxnOperation(etcd_report.PUT, put=put),))
            return _make_invocation("transact", EtcdRequest("txn", txn=txn))

        yield ServiceStep(_make_invocation("range", EtcdRequest("range", FULL_RANGE)))
        lease = (yield ServiceStep(make_grant)).invoke.value["LeaseGrant"]["LeaseID"]
        yield ServiceStep(make_put)
        watch = yield ServiceStep(self.watch_remaining(), bool)
        self.on_event(watch.invoke)
        self.on_event(watch.last_op)
        revoke = EtcdRequest("leaseRevoke", lease_revoke=etcd_report.LeaseRevokeRequest(lease))
        yield ServiceStep(_make_invocation("revoke", revoke))

        watched = self._first_unwatched - 1  # The final watch needs the later revisions.
        if watched > 1:
            self._compacted_revision = watched
            compact = EtcdRequest("compact", compact=etcd_report.CompactRequest(watched))
            yield ServiceStep(_make_invocation("compact", compact))
            discarded = RangeRequest(SERVICE_CHECK_KEY, revision=watched - 1)
            yield ServiceStep(_make_invocation("range", EtcdRequest("range", discarded)))

    def _random_watch(self) -> Op:
        """Return an operation that watches one random key, or all keys, from a past revision."""
        revision = max(self._random_revision(), self._compacted_revision + 1)
        if self._watch_compacted:
            revision = max(self._compacted_revision, 1)
        key = self._rng.choice([*self._keys, *["key"] * len(self._keys)])
        request = etcd_report.WatchRequest(
            key, revision, key == "key", self._progress_notify, self._rng.random() < 0.5
        )
        return invoke(etcd_report.WATCH_F, to_builtins(request))

    def _random_revision(self) -> int:
        return max(1, self._revision - self._rng.randrange(RECENT_REVISIONS))

    def _random_range(self) -> RangeRequest:
        """Return a read of one random key or of a key range, at the current or a past revision."""
        rng = self._rng
        revision = rng.choice(
            (0, 0, self._random_revision(), max(self._compacted_revision - rng.randrange(2), 0))
        )
        if rng.random() < 0.4:
            return RangeRequest(rng.choice(self._keys), revision=revision)
        start = rng.choice((FULL_RANGE.start, rng.choice(self._keys)))
        return RangeRequest(start, FULL_RANGE.end, rng.choice((0, 0, 2)), revision)

    def _random_txn(self) -> TxnRequest:
        """Return a random etcd transaction; half of them depend on a key's last seen state."""
        if self._rng.random() < 0.5:
            return TxnRequest(success=self._random_steps())
        key = self._rng.choice(self._keys)
        last_seen = self._last_seen.get(key, etcd_report.EtcdKeyValue())
        conditions = (
            TxnCondition(key, last_seen.mod_revision),
            TxnCondition(key, expected_version=last_seen.version),
        )
        return TxnRequest(
            (self._rng.choice(conditions),), self._random_steps(), self._random_steps()
        )

    def _random_steps(self) -> tuple[TxnOperation, ...]:
        """Return one to three random reads, puts or deletes for an etcd transaction.

        Their keys are distinct, since etcd rejects two changes to one key.
        """
        keys = self._rng.sample(self._keys, min(self._rng.choice((1, 1, 3)), len(self._keys)))
        return tuple(map(self._random_step, keys))

    def _random_step(self, key: str) -> TxnOperation:
        """Return a random read, delete or put of `key`, for use in an etcd transaction."""
        roll = self._rng.random()
        if roll < 0.2:
            return TxnOperation(etcd_report.RANGE, range=RangeRequest(key))
        if roll < 0.45:
            return TxnOperation(etcd_report.DELETE, delete=DeleteRequest(key))
        lease = self._rng.choice(self._leases[:2]) if self._leases and roll < 0.7 else 0
        return TxnOperation(
            etcd_report.PUT, put=PutRequest(key, ValueOrHash(str(next(self._ids))), lease)
        )


class EtcdRobustnessOptions(WorkloadOptions):
    """Send the requests of etcd's robustness tests, and check them against a model of etcd.

    Attributes:
        keys: The number of keys.
        progress: Make watches request progress notifications.
        watch_compacted: Start watches at the last compacted revision.
    """

    keys: Count = 8
    progress: bool = False
    watch_compacted: bool = False


def build_etcd_robustness_workload(
    options: EtcdRobustnessOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build a workload of ranges, transactions, leases, compactions and watches."""
    source = EtcdOpGenerator(
        numbered_keys(options.keys), rng, options.progress, options.watch_compacted
    )
    read_all = to_builtins(EtcdRequest("range", FULL_RANGE))
    # Establishes that the store starts empty.
    initial_read = gen.retry(
        [invoke("range", read_all)], FINAL_READ_ATTEMPTS, FINAL_READ_RETRY_DELAY
    )
    final_reads = retry_final_reads([invoke("range", read_all, node=node) for node in nodes])
    return Workload(
        name=etcd_report.WORKLOAD_NAME,
        exports={etcd_report.REPORT_DIR: etcd_report.write_report},
        required_operations=frozenset(OP_WEIGHTS),
        generator=gen.then(initial_read, FeedbackGenerator(source, gen.to_generator(source))),
        final_generator=gen.then(final_reads, gen.once(source.watch_remaining)),
        checkers={"etcd": EtcdChecker()},
        service_sequence=ServiceSequence(source.check_service),
        workload_operations=frozenset({"range", "transact", etcd_report.WATCH_F}),
    )


def _make_invocation(f: str, request: EtcdRequest) -> Op:
    return invoke(f, to_builtins(request))
