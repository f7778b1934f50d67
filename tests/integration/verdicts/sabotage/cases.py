"""Each workload with its operations, the ways to break them, and the plan that runs it."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from itertools import product
from typing import Any, NamedTuple

import pytest

from tests.integration.verdicts.sabotage import stores
from tests.integration.verdicts.sabotage.broken_operations import Defect, ModelSystem, Saboteur
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.generators import GeneratorBuilder
from weaklink.harness.generator.script import EventTap
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

MODEL_SYSTEM = f"{ModelSystem.__module__}:{ModelSystem.__name__}"


class Onset(StrEnum):
    START = "start"
    HEALING = "healing"  # The workload continues for a second.
    END = "end"  # The fault heals at the time limit, so only the stages after it can notice.


class Subject(NamedTuple):
    """A workload's store, or None for ZooKeeper, the operations that it gets, and the options."""

    store: type[stores.Store] | None
    operations: str
    options: Mapping[str, Any] = {}


_TXNS = "read-only-txn writing-txn"
_ZNODES = "create delete exists getChildren getData setData"
_DELETES = {"delete_ratio": 0.3}
_NO_DELETES = {"delete_ratio": 0.0}
_NO_CAS = {"cas_ratio": 0.0}
_BRIEF = {"retry_timeout": "1s"}
# A name is `workload[+variant]`. In the variant `native`, the store needs no emulation.
SUBJECTS = {
    "register": Subject(stores.KvStore, "read write", _NO_DELETES | _NO_CAS),
    "register+defaults": Subject(stores.KvStore, "read write cas delete"),
    "cas-register": Subject(stores.KvStore, "read write cas", _NO_DELETES),
    "kv": Subject(stores.KvStore, "read write cas append increment"),
    "append": Subject(stores.TxnStore, _TXNS),
    "rw-register": Subject(stores.TxnStore, _TXNS),
    "register+deletes": Subject(stores.KvStore, "read write delete", _DELETES),
    "cas-register+deletes": Subject(stores.KvStore, "read write cas delete", _DELETES),
    "kv+deletes": Subject(stores.KvStore, "read write cas delete append increment", _DELETES),
    "append+deletes": Subject(stores.TxnStore, f"{_TXNS} deleting-txn", _DELETES),
    "rw-register+deletes": Subject(stores.TxnStore, f"{_TXNS} deleting-txn", _DELETES),
    "set+deletes": Subject(stores.KvStore, "add remove elements", _DELETES),
    "bank": Subject(stores.TxnStore, _TXNS),
    "long-fork": Subject(stores.TxnStore, _TXNS),
    "adya": Subject(stores.TxnStore, "writing-txn"),
    "sequential": Subject(stores.KvStore, "read write"),
    "causal": Subject(stores.KvStore, "read write"),
    "jepsen:counter": Subject(stores.TxnStore, _TXNS),
    "set-full": Subject(stores.TxnStore, _TXNS),
    "comments": Subject(stores.TxnStore, _TXNS),
    "causal-reverse": Subject(stores.TxnStore, _TXNS),
    "total-queue": Subject(stores.TxnStore, _TXNS),
    "total-queue+native": Subject(stores.QueueStore, "enqueue dequeue drain"),
    "unordered-queue": Subject(stores.TxnStore, "writing-txn"),
    "unordered-queue+native": Subject(stores.QueueStore, "enqueue dequeue"),
    "kafka": Subject(stores.TxnStore, _TXNS),
    "kafka+native": Subject(stores.LogStore, "send poll assign"),
    "load": Subject(stores.KvStore, "read write", {"read_ratio": 0.5}),
    "set": Subject(stores.KvStore, "add elements", {"delete_ratio": 0}),
    "lease-lock": Subject(stores.LockStore, "lock write unlock read", {"hold_time": "10ms"}),
    "etcd-robustness": Subject(stores.EtcdStore, "range transact grant revoke compact follow"),
    "cas-register+writes-first": Subject(
        stores.KvStore, "read write cas", {"cas_missing_keys": False, **_NO_DELETES}
    ),
    "queue": Subject(stores.TxnStore, "writing-txn"),
    "queue+native": Subject(stores.QueueStore, "enqueue dequeue"),
    "acked-queue": Subject(
        stores.AckedQueueStore,
        "enqueue receive ack reject",
        {"redelivery_time": "1s", "confirmed_acks": True},
    ),
    "counter": Subject(stores.TxnStore, _TXNS),
    "counter+native": Subject(stores.CounterStore, "add read"),
    "bank+native": Subject(stores.BankStore, "transfer read"),
    "lock": Subject(stores.LockStore, "acquire release"),
    "maelstrom-broadcast": Subject(stores.MaelstromStore, "broadcast read"),
    "maelstrom-echo": Subject(stores.MaelstromStore, "echo"),
    "maelstrom-g-counter": Subject(stores.MaelstromCounterStore, "add read"),
    "maelstrom-g-set": Subject(stores.MaelstromStore, "add read"),
    "maelstrom-kafka": Subject(
        stores.MaelstromStore, "send poll commit_offsets list_committed_offsets"
    ),
    "maelstrom-lin-kv": Subject(stores.MaelstromStore, "read write cas"),
    "maelstrom-pn-counter": Subject(stores.MaelstromCounterStore, "add read"),
    "maelstrom-txn-list-append": Subject(stores.MaelstromStore, _TXNS),
    "maelstrom-txn-rw-register": Subject(stores.MaelstromStore, _TXNS),
    "maelstrom-unique-ids": Subject(stores.MaelstromStore, "generate"),
    "tree": Subject(None, f"{_ZNODES} multi sync close"),
    "zookeeper-lock": Subject(None, _ZNODES, _BRIEF),
    "zookeeper-herd": Subject(None, "create delete exists"),
    "zookeeper-counter": Subject(None, "create getData setData sync", _BRIEF),
    "zookeeper-counter-herd": Subject(None, "create getData setData sync"),
    "zookeeper-config": Subject(None, "create delete exists getData setData", _BRIEF),
    "zookeeper-queue": Subject(None, "create delete getChildren getData sync", _BRIEF),
    "zookeeper-list-append": Subject(None, "getData multi", _BRIEF),
    "zookeeper-election": Subject(None, _ZNODES, _BRIEF),
    "zookeeper-barrier": Subject(None, "create delete exists getChildren setData", {"size": 3}),
}
# These send one round of requests at the start, so they cannot show a recovery, and get no fault.
ONE_ROUND = ("zookeeper-herd", "zookeeper-counter-herd")


def list_onsets(subject: str) -> list[Onset]:
    return [Onset.START] if subject in ONE_ROUND else list(Onset)


class Case(NamedTuple):
    subject: str
    operation: str
    defect: Defect
    onset: Onset

    def __str__(self) -> str:
        return "/".join(self)

    def create_saboteur(self) -> Saboteur:
        return Saboteur(self.operation, self.defect, awaits_healing=self.onset is not Onset.START)


CASES = [
    Case(name, *combination)
    for name, subject in SUBJECTS.items()
    for combination in product(subject.operations.split(), Defect, list_onsets(name))
]


def get_workload_name(subject: str) -> str:
    return subject.partition("+")[0]


def run_subject(subject: str, onset: Onset, saboteur: Saboteur, **keys: Any) -> RunResult:
    """Run a whole plan with one fault in the simulator. `keys` are added to the plan."""
    store, _, options = SUBJECTS[subject]
    duration = "2s" if onset is Onset.END else "1s"
    plan = {
        "system": {"name": MODEL_SYSTEM, "store": store.__name__} if store else "zookeeper",
        "driver": "sim",
        "driver_options": {
            "latency": "5ms",  # Some recipes retry without a pause.
            "invariants": False,  # As on a real system, the history must show the defect.
        },
        "seed": 1,
        "workload": {"name": get_workload_name(subject), **options},
        "nemesis": [{"fault": "pause", "targets": "n3", "at": "1s", "duration": duration}],
        "time_limit": "3s",
        "rate": 40,
        "concurrency": 3,
        # A lack of operations must not be what keeps a broken system from passing.
        "thresholds": {"min_ok_ops": 1, "min_ok_ops_during_faults": 0, "reads_per_node": 0},
    }
    if subject in ONE_ROUND and onset is Onset.START:
        del plan["nemesis"]
    build = GeneratorBuilder.build
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            GeneratorBuilder, "build", lambda self: EventTap(build(self), saboteur.on_event)
        )
        return run_plan(load_plan(plan | keys), RunOptions(hook=saboteur, findings_only=True))
