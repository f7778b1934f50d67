"""Checkers for Jepsen's workloads, which report the same verdicts and fields as Jepsen.

`WORKLOAD_CHECKERS` maps Jepsen's names to "module:class" references, which are imported on demand.
`set` and `counter` are also the names of models in `checker/models`, which check the stronger
property of linearizability. Use `jepsen:set` and `jepsen:counter` to select the workloads.

Write a new checker only if no model states the guarantee. counter.py is a short example:

- Subclass `IndependentChecker`, and add the class to `OTHER_CHECKERS` and to docs/models.md.
- Report a `Violation` with the calls that prove it, a cycle from `ProofBuilder`, and a rule such as
  `FindingCode.LOST_UPDATE.rule`, whose `reword` adapts the headline.
- An `unknown_reason` on one key makes the whole check unknown, so give none for an unused key.
- Handle and test all three outcomes. An indeterminate call may take effect at any later time, even
  after its client's next write, or never.
"""

from __future__ import annotations

WORKLOAD_CHECKERS: dict[str, str] = {
    "adya": "weaklink.checker.properties.isolation_anomalies:WriteSkewChecker",
    "bank": "weaklink.checker.properties.bank:BankChecker",
    "causal": "weaklink.checker.properties.isolation_anomalies:CausalChecker",
    "causal-reverse": "weaklink.checker.properties.isolation_anomalies:CausalReverseChecker",
    "comments": "weaklink.checker.properties.isolation_anomalies:CommentsChecker",
    "counter": "weaklink.checker.properties.counter:CounterBoundsChecker",
    "list-append": "weaklink.checker.transactions:TransactionChecker",
    "kafka": "weaklink.checker.properties.kafka:KafkaChecker",
    "long-fork": "weaklink.checker.properties.isolation_anomalies:LongForkChecker",
    "rw-register": "weaklink.checker.transactions:TransactionChecker",
    "sequential": "weaklink.checker.properties.isolation_anomalies:SequentialChecker",
    "set": "weaklink.checker.properties.sets:SetChecker",
    "set-full": "weaklink.checker.properties.sets:SetFullChecker",
    "total-queue": "weaklink.checker.properties.queues:TotalQueueChecker",
    "unordered-queue": "weaklink.checker.properties.queues:UnorderedQueueChecker",
}

# The other checkers that `weaklink check --model` can apply to a file.
OTHER_CHECKERS: dict[str, str] = {
    "acked-queue": "weaklink.checker.properties.acked_queue:AckedQueueChecker",
    "broadcast": "weaklink.checker.properties.maelstrom:BroadcastChecker",
    "answers": "weaklink.checker.properties.maelstrom:WellFormedResponseChecker",
    "echo": "weaklink.checker.properties.maelstrom:EchoChecker",
    "g-counter": "weaklink.checker.properties.maelstrom:FinalSumChecker",
    "g-set": "weaklink.checker.properties.sets:SetFullChecker",
    "pn-counter": "weaklink.checker.properties.maelstrom:FinalSumChecker",
    "fresh-reads": "weaklink.checker.properties.fresh_reads:FreshReadsChecker",
    "increments": "weaklink.checker.properties.increments:IncrementsChecker",
    "transfers": "weaklink.checker.properties.transfers:TransfersChecker",
    "lock": "weaklink.checker.properties.mutex:MutexChecker",
    "queue": "weaklink.checker.properties.queues:QueueChecker",
    "lost-writes": "weaklink.checker.run.lost_writes:LostWritesChecker",
    "rising-versions": "weaklink.checker.properties.rising_versions:RisingVersionsChecker",
    "revisions": "weaklink.checker.etcd.unique_revisions:UniqueRevisionChecker",
    "availability": "weaklink.checker.run.availability:AvailabilityChecker",
    "convergence": "weaklink.checker.run.convergence:ConvergenceChecker",
    "stats": "weaklink.checker.run.stats:StatsChecker",
    "zookeeper-barrier": "weaklink.checker.zookeeper.recipes.barrier:DoubleBarrierChecker",
    "zookeeper-config": "weaklink.checker.zookeeper.recipes.configuration:ConfigRecipeChecker",
    "zookeeper-counter": "weaklink.checker.zookeeper.recipes.counter:CounterRecipeChecker",
    "zookeeper-leader": "weaklink.checker.zookeeper.recipes.leader_election:LeaderElectionChecker",
    "zookeeper-lock": "weaklink.checker.zookeeper.recipes.lock:LockRecipeChecker",
    "zookeeper-queue": "weaklink.checker.zookeeper.recipes.queue:QueueRecipeChecker",
}
