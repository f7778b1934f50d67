"""What clients do, and how to judge it. `REGISTRY[name](options, nodes=..., rng=...)`."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from weaklink.harness.contracts.workload import Workload
from weaklink.workloads.counter_set_comments import LEDGERS
from weaklink.workloads.custom import operations
from weaklink.workloads.etcd_robustness import robustness
from weaklink.workloads.external import PROGRAM
from weaklink.workloads.kafka import kafka
from weaklink.workloads.kv import kv
from weaklink.workloads.lease_lock import lease_lock
from weaklink.workloads.maelstrom import MAELSTROM
from weaklink.workloads.queue import QUEUES
from weaklink.workloads.register import cas_register, register
from weaklink.workloads.sequential_causal import causal, sequential
from weaklink.workloads.set import set_
from weaklink.workloads.snapshot_isolation import adya, bank, long_fork
from weaklink.workloads.throughput import load
from weaklink.workloads.transactions import append, rw_register
from weaklink.workloads.znode_tree import tree
from weaklink.workloads.zookeeper_recipes.barrier import barrier
from weaklink.workloads.zookeeper_recipes.config import config
from weaklink.workloads.zookeeper_recipes.counter import counter, counter_herd
from weaklink.workloads.zookeeper_recipes.election import election
from weaklink.workloads.zookeeper_recipes.list_append import list_append
from weaklink.workloads.zookeeper_recipes.lock import herd, lock
from weaklink.workloads.zookeeper_recipes.queue import queue

if __name__ != "weaklink.workloads":  # found at a checkout's root: it would be a second copy
    raise ModuleNotFoundError("workloads is imported as weaklink.workloads", name="workloads")

REGISTRY: dict[str, Callable[..., Workload]] = {
    "register": register,
    "cas-register": cas_register,
    "kv": kv,
    "append": append,
    "rw-register": rw_register,
    "bank": bank,
    "long-fork": long_fork,
    "adya": adya,
    "sequential": sequential,
    "causal": causal,
    **LEDGERS,
    **QUEUES,
    "kafka": kafka,
    "load": load,
    "set": set_,
    "tree": tree,
    "lease-lock": lease_lock,
    "etcd-robustness": robustness,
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

# Systems that have workloads of their own, and no others. A program that a plan describes has no
# znodes: `queue`, `counter` and `lock` are what people call so.
OWN: dict[str, Mapping[str, Callable[..., Workload]]] = {
    "maelstrom": MAELSTROM,
    "program": {**REGISTRY, **PROGRAM},
    "services": {**REGISTRY, **PROGRAM, "operations": operations},
}

# The module with a workload's planted variants (harness.contracts.workload), for `bug` in a plan:
# those of recipes.
BUGS: dict[str, str] = {
    name: "weaklink.bugs.recipes"
    for name, make in REGISTRY.items()
    if make.__module__.startswith("weaklink.workloads.zookeeper_recipes.")
}
