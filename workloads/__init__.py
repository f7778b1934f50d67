"""Workloads: the operations that clients run, and the checkers for their histories.

Build one with `REGISTRY[name](options, nodes=..., rng=...)`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from weaklink.harness.contracts.workload import Workload
from weaklink.workloads.counter_set_comments import LEDGER_WORKLOADS
from weaklink.workloads.custom_operations import build_custom_workload
from weaklink.workloads.etcd_robustness import build_etcd_robustness_workload
from weaklink.workloads.external_program import PROGRAM_WORKLOADS
from weaklink.workloads.kafka import build_kafka_workload
from weaklink.workloads.kv import build_kv_workload
from weaklink.workloads.lease_lock import build_lease_lock_workload
from weaklink.workloads.maelstrom import MAELSTROM_WORKLOADS
from weaklink.workloads.queue import QUEUE_WORKLOADS
from weaklink.workloads.register import build_cas_register_workload, build_register_workload
from weaklink.workloads.sequential_causal import build_causal_workload, build_sequential_workload
from weaklink.workloads.set import build_set_workload
from weaklink.workloads.snapshot_isolation import (
    build_adya_workload,
    build_bank_workload,
    build_long_fork_workload,
)
from weaklink.workloads.throughput import build_load_workload
from weaklink.workloads.transactions import build_append_workload, build_rw_register_workload
from weaklink.workloads.znode_tree import build_tree_workload
from weaklink.workloads.zookeeper_recipes.barrier import barrier
from weaklink.workloads.zookeeper_recipes.config_update import config
from weaklink.workloads.zookeeper_recipes.counter import counter, counter_herd
from weaklink.workloads.zookeeper_recipes.election import election
from weaklink.workloads.zookeeper_recipes.list_append import list_append
from weaklink.workloads.zookeeper_recipes.lock import herd, lock
from weaklink.workloads.zookeeper_recipes.queue import queue

if __name__ != "weaklink.workloads":  # Importing from a checkout's root would load a second copy.
    raise ModuleNotFoundError("workloads is imported as weaklink.workloads", name="workloads")

REGISTRY: dict[str, Callable[..., Workload]] = {
    "register": build_register_workload,
    "cas-register": build_cas_register_workload,
    "kv": build_kv_workload,
    "append": build_append_workload,
    "rw-register": build_rw_register_workload,
    "bank": build_bank_workload,
    "long-fork": build_long_fork_workload,
    "adya": build_adya_workload,
    "sequential": build_sequential_workload,
    "causal": build_causal_workload,
    **LEDGER_WORKLOADS,
    **QUEUE_WORKLOADS,
    "kafka": build_kafka_workload,
    "load": build_load_workload,
    "set": build_set_workload,
    "tree": build_tree_workload,
    "lease-lock": build_lease_lock_workload,
    "etcd-robustness": build_etcd_robustness_workload,
    "lock": lock,
    "herd": herd,
    "counter": counter,
    "counter-herd": counter_herd,
    "config": config,
    "queue": queue,
    "list-append": list_append,
    "election": election,
    "barrier": barrier,
}

# Systems with a separate set of workloads, which replaces `REGISTRY`. User-defined programs have no
# znodes, so for them `queue`, `counter` and `lock` are generic workloads, not ZooKeeper recipes.
WORKLOADS_BY_SYSTEM: dict[str, Mapping[str, Callable[..., Workload]]] = {
    "maelstrom": MAELSTROM_WORKLOADS,
    "program": {**REGISTRY, **PROGRAM_WORKLOADS},
    "services": {**REGISTRY, **PROGRAM_WORKLOADS, "operations": build_custom_workload},
}

# The module that defines each workload's seeded bugs, which a plan selects with `bug`. Only the
# ZooKeeper recipes have any.
SEEDED_BUG_MODULES: dict[str, str] = {
    name: "bench.bugs.zookeeper_recipes"
    for name, make in REGISTRY.items()
    if make.__module__.startswith("weaklink.workloads.zookeeper_recipes.")
}
