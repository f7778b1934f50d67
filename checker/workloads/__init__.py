"""Jepsen's workloads: each has a checker that gives the answer of Jepsen's own, in its fields.

`WORKLOADS` has them by Jepsen's names: each one's class, "module:class", which is imported only
when used. Two names are also those of models (checker/models), which ask for more, namely
linearizability: say `jepsen:set` and `jepsen:counter` for the workloads.
"""

from __future__ import annotations

WORKLOADS: dict[str, str] = {
    "adya": "weaklink.checker.workloads.isolation_anomalies:WriteSkew",
    "bank": "weaklink.checker.workloads.bank:Bank",
    "causal": "weaklink.checker.workloads.isolation_anomalies:Causal",
    "causal-reverse": "weaklink.checker.workloads.isolation_anomalies:CausalReverse",
    "comments": "weaklink.checker.workloads.isolation_anomalies:Comments",
    "counter": "weaklink.checker.workloads.counter:Counter",
    "list-append": "weaklink.checker.transactions:Transactions",
    "kafka": "weaklink.checker.workloads.kafka:Kafka",
    "long-fork": "weaklink.checker.workloads.isolation_anomalies:LongFork",
    "rw-register": "weaklink.checker.transactions:Transactions",
    "sequential": "weaklink.checker.workloads.isolation_anomalies:Sequential",
    "set": "weaklink.checker.workloads.sets:LastRead",
    "set-full": "weaklink.checker.workloads.sets:EveryRead",
    "total-queue": "weaklink.checker.workloads.queues:TotalQueue",
    "unordered-queue": "weaklink.checker.workloads.queues:UnorderedQueue",
}
