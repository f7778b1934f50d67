"""Workloads: the operations that clients run, and the checkers for their histories.

A name means the same test on every system. A system can run a workload if it supports its
operations. docs/extending.md shows how to add one.

Build one with `REGISTRY[name](options, nodes=..., rng=...)`. The lookup imports its module.
"""

from __future__ import annotations

from collections.abc import Callable

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.interfaces.workload import Workload

if __name__ != "weaklink.workloads":  # Importing from a checkout's root would load a second copy.
    raise ModuleNotFoundError("workloads is imported as weaklink.workloads", name="workloads")

# The workloads that only ZooKeeper or a Maelstrom program can run have these prefixes.
RECIPE_PREFIX = "zookeeper-"
MAELSTROM_PREFIX = "maelstrom-"

IMPORT_PATHS = {
    "register": "weaklink.workloads.register:build_register_workload",
    "cas-register": "weaklink.workloads.register:build_cas_register_workload",
    "kv": "weaklink.workloads.kv:build_kv_workload",
    "append": "weaklink.workloads.transactions:build_append_workload",
    "rw-register": "weaklink.workloads.transactions:build_rw_register_workload",
    "set": "weaklink.workloads.set:build_set_workload",
    "counter": "weaklink.workloads.counter:build_counter_workload",
    "queue": "weaklink.workloads.queue:build_queue_workload",
    "acked-queue": "weaklink.workloads.acked_queue:build_acked_queue_workload",
    "lock": "weaklink.workloads.lock:build_lock_workload",
    "bank": "weaklink.workloads.bank:build_bank_workload",
    "long-fork": "weaklink.workloads.snapshot_isolation:build_long_fork_workload",
    "adya": "weaklink.workloads.snapshot_isolation:build_adya_workload",
    "sequential": "weaklink.workloads.sequential_causal:build_sequential_workload",
    "causal": "weaklink.workloads.sequential_causal:build_causal_workload",
    "jepsen:counter": "weaklink.workloads.counter_set_comments:build_jepsen_counter_workload",
    "set-full": "weaklink.workloads.counter_set_comments:build_set_full_workload",
    "comments": "weaklink.workloads.counter_set_comments:build_comments_workload",
    "causal-reverse": "weaklink.workloads.counter_set_comments:build_causal_reverse_workload",
    "total-queue": "weaklink.workloads.jepsen_queues:build_total_queue_workload",
    "unordered-queue": "weaklink.workloads.jepsen_queues:build_unordered_queue_workload",
    "kafka": "weaklink.workloads.kafka:build_kafka_workload",
    "same-state": "weaklink.workloads.same_state.workload:build_same_state_workload",
    "load": "weaklink.workloads.throughput:build_load_workload",
    "tree": "weaklink.workloads.znode_tree:build_tree_workload",
    "lease-lock": "weaklink.workloads.lease_lock:build_lease_lock_workload",
    "etcd-robustness": "weaklink.workloads.etcd_robustness:build_etcd_robustness_workload",
    "zookeeper-lock": "weaklink.workloads.zookeeper_recipes.lock:lock",
    "zookeeper-herd": "weaklink.workloads.zookeeper_recipes.lock:herd",
    "zookeeper-counter": "weaklink.workloads.zookeeper_recipes.counter:counter",
    "zookeeper-counter-herd": "weaklink.workloads.zookeeper_recipes.counter:counter_herd",
    "zookeeper-config": "weaklink.workloads.zookeeper_recipes.config_update:config",
    "zookeeper-queue": "weaklink.workloads.zookeeper_recipes.queue:queue",
    "zookeeper-list-append": "weaklink.workloads.zookeeper_recipes.list_append:list_append",
    "zookeeper-election": "weaklink.workloads.zookeeper_recipes.election:election",
    "zookeeper-barrier": "weaklink.workloads.zookeeper_recipes.barrier:barrier",
    "maelstrom-broadcast": "weaklink.workloads.maelstrom:build_broadcast_workload",
    "maelstrom-echo": "weaklink.workloads.maelstrom:build_echo_workload",
    "maelstrom-g-counter": "weaklink.workloads.maelstrom:build_g_counter_workload",
    "maelstrom-g-set": "weaklink.workloads.maelstrom:build_g_set_workload",
    "maelstrom-kafka": "weaklink.workloads.maelstrom:build_kafka_workload",
    "maelstrom-lin-kv": "weaklink.workloads.maelstrom:build_lin_kv_workload",
    "maelstrom-pn-counter": "weaklink.workloads.maelstrom:build_pn_counter_workload",
    "maelstrom-txn-list-append": "weaklink.workloads.maelstrom:build_txn_list_append_workload",
    "maelstrom-txn-rw-register": "weaklink.workloads.maelstrom:build_txn_rw_register_workload",
    "maelstrom-unique-ids": "weaklink.workloads.maelstrom:build_unique_ids_workload",
}
REGISTRY: ExtensionPoint[Callable[..., Workload]] = ExtensionPoint("WORKLOADS", IMPORT_PATHS)

# The module that defines each workload's seeded bugs, which a plan selects with `bug`. Only the
# ZooKeeper recipes have any.
SEEDED_BUG_MODULES: dict[str, str] = {
    name: "bench.bugs.zookeeper_recipes" for name in IMPORT_PATHS if name.startswith(RECIPE_PREFIX)
}
