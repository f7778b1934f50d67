"""The workload `etcd-robustness`: all that etcd's own robustness tests ask of etcd.

Clients read ranges, now and at older revisions, run transactions, tie keys to leases, compact and
watch. Values are requests and answers as etcd's reports have them
(harness/history/formats/etcd.py).
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import convert, to_builtins

from weaklink.checker.etcd.replay import Etcd
from weaklink.harness import generator as gen
from weaklink.harness.base.options import Count
from weaklink.harness.contracts.workload import Workload, WorkloadOptions, numbered_keys
from weaklink.harness.history.formats import etcd
from weaklink.harness.history.formats.etcd import (
    Condition,
    Delete,
    Input,
    Put,
    Range,
    Step,
    Txn,
    Value,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, OK, Op, invoke
from weaklink.workloads.register import TRIES, TRY_AGAIN, Listening

SHARES = {"range": 30, "transact": 52, "grant": 4, "revoke": 3, "compact": 3, etcd.FOLLOW: 8}
EVERYTHING = Range("key", "kez")
RECENT = 20  # revisions, among which older ones are drawn


class Client:
    """Makes the clients' operations, from what the answers so far have shown.

    Watches of all keys go on where the last one stopped, so that they see every revision.
    Other watches never begin at a revision that is compacted, unless `watch_compacted`: older
    versions of etcd lose a delete there (its issue 18089)."""

    def __init__(self, keys: Sequence[int], rng: Random, progress: bool, watch_compacted: bool):
        self._keys, self._rng = [f"key{key}" for key in keys], rng
        self._progress, self._watch_compacted = progress, watch_compacted
        self._numbers = count(1)  # for values and leases
        self._seen: dict[str, etcd.KeyValue] = {}
        self._leases: list[int] = []
        self._revision = self._unwatched = 1
        self._compacted = 0  # the highest compaction that was asked for
        self._watches: dict[Any, int] = {}  # where the open ones begin, by process

    def __call__(self, ctx: gen.Context) -> Op:
        """The next operation."""
        (f,) = self._rng.choices([*SHARES], [*SHARES.values()])
        if f == etcd.FOLLOW:
            return self.rest(ctx) if self._rng.random() < 0.5 else self._follow()
        if f == "grant":
            return _asked(f, Input("leaseGrant", lease_grant=etcd.Grant(next(self._numbers))))
        if f == "revoke" and self._leases:
            return _asked(f, Input("leaseRevoke", lease_revoke=etcd.Revoke(self._leases[0])))
        begins = () if self._watch_compacted else self._watches.values()
        revision = min(self._older(), min((self._unwatched, *begins)) - 1)
        if f == "compact" and revision > 0:
            return _asked(f, Input("compact", compact=etcd.Compact(revision)))
        if f == "transact":
            return _asked(f, Input("txn", txn=self._txn()))
        return _asked("range", Input("range", self._range()))

    def heard(self, event: Op) -> None:
        """Remember revisions, keys and leases, and how far watches have got."""
        if event.f not in SHARES or not event.is_client:
            return
        if event.type == INVOKE and event.f == etcd.FOLLOW:
            self._watches[event.process] = event.value["Revision"]
        elif event.type == INVOKE and event.f == "compact":
            self._compacted = max(self._compacted, event.value["Compact"]["Revision"])
        elif event.type == INVOKE and event.f == "revoke":
            del self._leases[:1]
        elif event.type == INVOKE and event.f == "grant":
            self._leases.append(event.value["LeaseGrant"]["LeaseID"])
        elif event.f == etcd.FOLLOW:
            begin = self._watches.pop(event.process)
            responses = convert(event.value, list[etcd.Response]) if event.type == OK else []
            told = [one.revision for response in responses for one in response.events or ()]
            if told and begin <= self._unwatched and event.key == "all":
                self._unwatched = max(self._unwatched, told[-1] + 1)
        elif event.type == OK:
            out = convert(event.value, etcd.Output)
            self._revision = max(self._revision, out.revision)
            self._seen |= {kv.key: kv for kv in (out.range and out.range.kvs) or ()}

    def rest(self, ctx: gen.Context) -> Op:
        """A watch of all that no watch of all keys has seen yet."""
        asked = etcd.Watched("", self._unwatched, True, self._progress, with_prev_kv=True)
        return invoke(etcd.FOLLOW, to_builtins(asked), key="all")

    def _follow(self) -> Op:
        revision = max(self._older(), self._compacted + 1)
        if self._watch_compacted:
            revision = max(self._compacted, 1)
        key = self._rng.choice([*self._keys, *["key"] * len(self._keys)])
        asked = etcd.Watched(key, revision, key == "key", self._progress, self._rng.random() < 0.5)
        return invoke(etcd.FOLLOW, to_builtins(asked))

    def _older(self) -> int:
        return max(1, self._revision - self._rng.randrange(RECENT))

    def _range(self) -> Range:
        rng = self._rng
        revision = rng.choice((0, 0, self._older(), max(self._compacted - rng.randrange(2), 0)))
        if rng.random() < 0.4:
            return Range(rng.choice(self._keys), revision=revision)
        start = rng.choice((EVERYTHING.start, rng.choice(self._keys)))
        return Range(start, EVERYTHING.end, rng.choice((0, 0, 2)), revision)

    def _txn(self) -> Txn:
        if self._rng.random() < 0.5:
            return Txn(success=self._steps())
        key = self._rng.choice(self._keys)
        seen = self._seen.get(key, etcd.KeyValue())
        either = Condition(key, seen.mod_revision), Condition(key, expected_version=seen.version)
        return Txn((self._rng.choice(either),), self._steps(), self._steps())

    def _steps(self) -> tuple[Step, ...]:
        """Each for another key: etcd refuses a transaction that changes one twice."""
        keys = self._rng.sample(self._keys, min(self._rng.choice((1, 1, 3)), len(self._keys)))
        return tuple(map(self._step, keys))

    def _step(self, key: str) -> Step:
        draw = self._rng.random()
        if draw < 0.2:
            return Step(etcd.RANGE, range=Range(key))
        if draw < 0.45:
            return Step(etcd.DELETE, delete=Delete(key))
        lease = self._rng.choice(self._leases[:2]) if self._leases and draw < 0.7 else 0
        return Step(etcd.PUT, put=Put(key, Value(str(next(self._numbers))), lease))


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


def robustness(options: EtcdRobustnessOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of ranges, transactions, leases, compactions and watches."""
    client = Client(numbered_keys(options.keys), rng, options.progress, options.watch_compacted)
    everything = to_builtins(Input("range", EVERYTHING))
    first = gen.retry([invoke("range", everything)], TRIES, TRY_AGAIN)  # shows that it is empty
    reads = gen.retry([invoke("range", everything, node=node) for node in nodes], TRIES, TRY_AGAIN)
    return Workload(
        name=etcd.WORKLOAD,
        exports={etcd.FOLDER: etcd.write},
        needs=frozenset(SHARES),
        generator=gen.then(first, Listening(client, gen.lift(client))),
        final=gen.then(reads, gen.once(client.rest)),
        checkers={"etcd": Etcd()},
        asks=frozenset({"range", "transact", etcd.FOLLOW}),
    )


def _asked(f: str, request: Input) -> Op:
    return invoke(f, to_builtins(request))
