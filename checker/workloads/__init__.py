"""Checkers for Jepsen's workloads, which report the same verdicts and fields as Jepsen.

`WORKLOAD_CHECKERS` maps Jepsen's names to "module:class" references, which are imported on demand.
`set` and `counter` are also the names of models in `checker/models`, which check the stronger
property of linearizability. Use `jepsen:set` and `jepsen:counter` to select the workloads.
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
