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

# The other checkers that `weaklink check --model` can apply to a file.
OTHER_CHECKERS: dict[str, str] = {
    "acked-queue": "weaklink.checker.workloads.acked_queue:AckedQueueChecker",
    "broadcast": "weaklink.checker.workloads.maelstrom:BroadcastChecker",
    "answers": "weaklink.checker.workloads.maelstrom:WellFormedResponseChecker",
    "echo": "weaklink.checker.workloads.maelstrom:EchoChecker",
    "g-counter": "weaklink.checker.workloads.maelstrom:FinalSumChecker",
    "g-set": "weaklink.checker.workloads.sets:SetFullChecker",
    "pn-counter": "weaklink.checker.workloads.maelstrom:FinalSumChecker",
    "fresh-reads": "weaklink.checker.workloads.fresh_reads:FreshReadsChecker",
    "increments": "weaklink.checker.workloads.increments:IncrementsChecker",
    "transfers": "weaklink.checker.workloads.transfers:TransfersChecker",
    "lock": "weaklink.checker.workloads.mutex:MutexChecker",
    "queue": "weaklink.checker.workloads.queues:QueueChecker",
    "lost-writes": "weaklink.checker.run.lost_writes:LostWritesChecker",
    "rising-versions": "weaklink.checker.workloads.rising_versions:RisingVersionsChecker",
    "revisions": "weaklink.checker.etcd.unique_revisions:UniqueRevisionChecker",
    "availability": "weaklink.checker.run.availability:AvailabilityChecker",
    "convergence": "weaklink.checker.run.convergence:ConvergenceChecker",
    "stats": "weaklink.checker.run.stats:StatsChecker",
    "zookeeper-barrier": "weaklink.checker.zookeeper_recipes.barrier:DoubleBarrierChecker",
    "zookeeper-config": "weaklink.checker.zookeeper_recipes.configuration:ConfigRecipeChecker",
    "zookeeper-counter": "weaklink.checker.zookeeper_recipes.counter:CounterRecipeChecker",
    "zookeeper-leader": "weaklink.checker.zookeeper_recipes.leader_election:LeaderElectionChecker",
    "zookeeper-lock": "weaklink.checker.zookeeper_recipes.lock:LockRecipeChecker",
    "zookeeper-queue": "weaklink.checker.zookeeper_recipes.queue:QueueRecipeChecker",
}
