"""Workloads: the operations that clients run, and the checkers for their histories.

Build one with `REGISTRY[name](options, nodes=..., rng=...)`. The lookup imports its module.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.base.plugins import LazyRegistry
from weaklink.harness.contracts.workload import Workload

if __name__ != "weaklink.workloads":  # Importing from a checkout's root would load a second copy.
    raise ModuleNotFoundError("workloads is imported as weaklink.workloads", name="workloads")

# Each factory is "module:name", relative to this package.
_GENERAL = {
    "register": "register:build_register_workload",
    "cas-register": "register:build_cas_register_workload",
    "kv": "kv:build_kv_workload",
    "append": "transactions:build_append_workload",
    "rw-register": "transactions:build_rw_register_workload",
    "bank": "snapshot_isolation:build_bank_workload",
    "long-fork": "snapshot_isolation:build_long_fork_workload",
    "adya": "snapshot_isolation:build_adya_workload",
    "sequential": "sequential_causal:build_sequential_workload",
    "causal": "sequential_causal:build_causal_workload",
    "jepsen:counter": "counter_set_comments:build_jepsen_counter_workload",
    "set-full": "counter_set_comments:build_set_full_workload",
    "comments": "counter_set_comments:build_comments_workload",
    "causal-reverse": "counter_set_comments:build_causal_reverse_workload",
    "total-queue": "queue:build_total_queue_workload",
    "unordered-queue": "queue:build_unordered_queue_workload",
    "kafka": "kafka:build_kafka_workload",
    "load": "throughput:build_load_workload",
    "set": "set:build_set_workload",
    "tree": "znode_tree:build_tree_workload",
    "lease-lock": "lease_lock:build_lease_lock_workload",
    "etcd-robustness": "etcd_robustness:build_etcd_robustness_workload",
    "lock": "zookeeper_recipes.lock:lock",
    "herd": "zookeeper_recipes.lock:herd",
    "counter": "zookeeper_recipes.counter:counter",
    "counter-herd": "zookeeper_recipes.counter:counter_herd",
    "config": "zookeeper_recipes.config_update:config",
    "queue": "zookeeper_recipes.queue:queue",
    "list-append": "zookeeper_recipes.list_append:list_append",
    "election": "zookeeper_recipes.election:election",
    "barrier": "zookeeper_recipes.barrier:barrier",
}
_PROGRAM = {
    "cas-register": "external_program:build_cas_register_workload",
    "queue": "external_program:build_queue_workload",
    "counter": "external_program:build_counter_workload",
    "bank": "external_program:build_bank_workload",
    "lock": "external_program:build_lock_workload",
}
_MAELSTROM = {
    "broadcast": "maelstrom:build_broadcast_workload",
    "echo": "maelstrom:build_echo_workload",
    "g-counter": "maelstrom:build_g_counter_workload",
    "g-set": "maelstrom:build_g_set_workload",
    "kafka": "maelstrom:build_kafka_workload",
    "lin-kv": "maelstrom:build_lin_kv_workload",
    "pn-counter": "maelstrom:build_pn_counter_workload",
    "txn-list-append": "maelstrom:build_txn_list_append_workload",
    "txn-rw-register": "maelstrom:build_txn_rw_register_workload",
    "unique-ids": "maelstrom:build_unique_ids_workload",
}


def _make_registry(factories: Mapping[str, str]) -> LazyRegistry[Callable[..., Workload]]:
    return LazyRegistry({name: f"{__name__}.{path}" for name, path in factories.items()})


REGISTRY = _make_registry(_GENERAL)
_PROGRAM_WORKLOADS = _make_registry(_GENERAL | _PROGRAM)
_SERVICE_WORKLOADS: ExtensionPoint[Callable[..., Workload]] = ExtensionPoint(
    "WORKLOADS", _PROGRAM_WORKLOADS.import_paths
)

# Systems with a separate set of workloads, which replaces `REGISTRY`. User-defined programs have no
# znodes, so for them `queue`, `counter` and `lock` are generic workloads, not ZooKeeper recipes.
WORKLOADS_BY_SYSTEM = {
    "maelstrom": _make_registry(_MAELSTROM),
    "program": _PROGRAM_WORKLOADS,
    "services": _SERVICE_WORKLOADS,
    # The systems of optional packages also consist of services.
    **dict.fromkeys(ExtensionPoint("EXTERNAL_SYSTEMS"), _SERVICE_WORKLOADS),
}

# The module that defines each workload's seeded bugs, which a plan selects with `bug`. Only the
# ZooKeeper recipes have any.
SEEDED_BUG_MODULES: dict[str, str] = {
    name: "bench.bugs.zookeeper_recipes"
    for name, path in _GENERAL.items()
    if path.startswith("zookeeper_recipes.")
}
