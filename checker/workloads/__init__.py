"""Jepsen's workloads: each has a checker that gives the answer of Jepsen's own, in its fields.

`WORKLOAD_CHECKERS` has them by Jepsen's names: each one's class, "module:class", which is imported only
when used. Two names are also those of models (checker/models), which ask for more, namely
linearizability: say `jepsen:set` and `jepsen:counter` for the workloads.
"""

from __future__ import annotations

WORKLOAD_CHECKERS: dict[str, str] = {
    "adya": "weaklink.checker.workloads.isolation_anomalies:WriteSkewChecker",
    "bank": "weaklink.checker.workloads.bank:BankChecker",
    "causal": "weaklink.checker.workloads.isolation_anomalies:CausalChecker",
    "causal-reverse": "weaklink.checker.workloads.isolation_anomalies:CausalReverseChecker",
    "comments": "weaklink.checker.workloads.isolation_anomalies:CommentsChecker",
    "counter": "weaklink.checker.workloads.counter:CounterBoundsChecker",
    "list-append": "weaklink.checker.transactions:TransactionChecker",
    "kafka": "weaklink.checker.workloads.kafka:KafkaChecker",
    "long-fork": "weaklink.checker.workloads.isolation_anomalies:LongForkChecker",
    "rw-register": "weaklink.checker.transactions:TransactionChecker",
    "sequential": "weaklink.checker.workloads.isolation_anomalies:SequentialChecker",
    "set": "weaklink.checker.workloads.sets:SetChecker",
    "set-full": "weaklink.checker.workloads.sets:SetFullChecker",
    "total-queue": "weaklink.checker.workloads.queues:TotalQueueChecker",
    "unordered-queue": "weaklink.checker.workloads.queues:UnorderedQueueChecker",
}
