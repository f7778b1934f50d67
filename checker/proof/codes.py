"""The table of rules: one entry for each code that a built-in checker reports.

Codes and identifying fields are stored in failure signatures, so changing one makes known failures
appear as new. All other texts may be reworded. `make reference` writes this table to
docs/generated/codes.md. The kinds of `transaction-anomaly` are in `transaction_rules`.
"""

from __future__ import annotations

from weaklink.checker.proof.rules import BaseFindingCode, Rule


class FindingCode(BaseFindingCode):
    """The codes of the built-in checkers. Each is a string, and has its entry as `rule`."""

    # Any checker: no verdict
    TIME_LIMIT = Rule(
        "time-limit",
        meaning="The check reached its time limit.",
        remedy="Check the history again with a longer time limit.",
    )
    MEMORY_LIMIT = Rule(
        "memory-limit",
        meaning="The check reached its memory limit.",
        remedy="Check the history again with a larger memory limit.",
    )
    OUT_OF_MEMORY = Rule(
        "out-of-memory",
        meaning="The machine ran out of memory during the check.",
        remedy="Free some memory, and check the history again with --jobs 1.",
    )
    SEARCH_LIMIT = Rule(
        "search-limit",
        meaning="The search stopped because the history allows too many orders.",
        remedy="Check a shorter history, or use fewer clients, as with `concurrency: 3`.",
    )
    CHECKER_CRASHED = Rule(
        "checker-crashed",
        identifying_fields=("exception",),
        meaning="The checker raised an exception.",
        remedy=(
            "If the checker is your own, correct it. Otherwise report this as a bug in Weaklink, "
            "with the history."
        ),
    )
    MODEL_CRASHED = Rule(
        "model-crashed",
        identifying_fields=("exception",),
        meaning="A user-defined model raised an exception.",
        remedy="Correct the model, so that it handles this operation.",
    )
    WORKER_CRASHED = Rule(
        "worker-crashed",
        meaning="A worker process of the checker exited unexpectedly.",
        remedy="Check the history again with --jobs 1.",
    )
    CHECK_NOT_RUN = Rule(
        "check-not-run",
        meaning="The plan expects a verdict from a check that did not run.",
        remedy="Enable the check, or remove it from the plan's `expect`.",
    )
    MALFORMED_HISTORY = Rule(
        "malformed-history",
        meaning="The history contains an operation or a value that the checker cannot interpret.",
        remedy=(
            "Correct the client that recorded the operation, or choose a model that matches it. To "
            "rename an operation in a file, use a pair such as `--columns f.write=SET`."
        ),
    )
    AMBIGUOUS_HISTORY = Rule(
        "ambiguous-history",
        meaning=(
            "The history has several interpretations, for example because a value was written "
            "twice."
        ),
        remedy="Record a history in which each value is written once, and the final reads succeed.",
    )
    INCOMPLETE_HISTORY = Rule(
        "incomplete-history",
        meaning=(
            "The history lacks requests, log entries or an initial state that the checker needs. "
            "For a custom operation, `errors` counts its error codes."
        ),
        remedy=(
            "Start from an empty system, and record the requests of all clients and the complete "
            "logs of the nodes."
        ),
    )
    MISSING_FIELD = Rule(
        "missing-field",
        identifying_fields=("field",),
        meaning="An operation does not report a field that the checker needs.",
        remedy="Have the client record this field, or choose a check that does not need it.",
    )
    TOO_FEW_OPERATIONS = Rule(
        "too-few-operations",
        meaning="Fewer operations succeeded than the plan or the checker requires.",
        remedy="Run for longer, with --time-limit or the plan's `time_limit`.",
    )
    NO_SUCCESSFUL_OPERATIONS = Rule(
        "no-successful-operations",
        identifying_fields=("operation",),
        meaning="No operation succeeded, or none of the type that the checker needs.",
        remedy=(
            "Look up the operations' errors in the history. If faults caused them, run for longer "
            "with --time-limit."
        ),
    )
    OPERATION_NEVER_INVOKED = Rule(
        "operation-never-invoked",
        identifying_fields=("operation",),
        meaning=(
            "A custom operation was never invoked. `blocked_by` lists the operations that it "
            "depends on and that never succeeded."
        ),
        remedy="Run for longer, with --time-limit or the plan's `time_limit`.",
    )
    NOTHING_CHECKED = Rule(
        "nothing-checked",
        meaning="The plan has custom operations, but no property or other check.",
        remedy=(
            "Add `properties` to the plan. To test only for crashes and recovery, add `checkers: "
            "[availability]`."
        ),
    )
    NO_FINAL_READ = Rule(
        "no-final-read",
        meaning="No read after the last update shows the final state.",
        remedy=(
            "End the history with a successful read. If the system was still recovering, give it "
            "more time in the plan, as with `recovery_time: 30s`."
        ),
    )

    # Any checker: other results
    EXPECTED_VIOLATION_MISSING = Rule(
        "expected-violation-missing",
        meaning="The plan expects `invalid`, but the verdict is `valid`.",
    )
    CUSTOM = Rule(
        "custom",
        identifying_fields=("message",),
        meaning="A user-defined checker returned a message without a finding.",
    )

    # Faults, availability and convergence
    FAULT_NOT_SCHEDULED = Rule(
        "fault-not-scheduled",
        identifying_fields=("fault",),
        meaning=(
            "The run ended before the fault was due to start, or the `trigger` or the fault that "
            "it waits for never occurred."
        ),
        remedy="Increase --time-limit, or schedule the fault earlier, as with `at: 1s`.",
    )
    FAULT_NOT_APPLIED = Rule(
        "fault-not-applied",
        identifying_fields=("fault",),
        meaning=(
            "The fault was requested, but could not be applied, or [reached only some of its "
            "targets](../faults.md#concurrent-faults)."
        ),
        remedy=(
            "Correct the fault's `targets`, or see what this machine lacks with `weaklink doctor`."
            "\n"
            "To pass without the fault, add `thresholds: {all_faults_applied: false}` to the plan."
        ),
    )
    FAULT_NOT_HEALED = Rule(
        "fault-not-healed",
        identifying_fields=("fault",),
        meaning="The fault was never healed, so its effect was not measured.",
        remedy="Let the run finish, or give the fault a shorter `duration`.",
    )
    FAULT_WITHOUT_EFFECT = Rule(
        "fault-without-effect",
        identifying_fields=("fault",),
        meaning=(
            "The fault was applied, but affected nothing, or some connections [bypassed "
            "it](../hosts.md#if-namespaces-are-unavailable)."
        ),
        remedy=(
            "Aim the fault at nodes and links that the workload uses, or increase its `duration`.\n"
            "To pass without the fault, add `thresholds: {all_faults_applied: false}` to the plan."
        ),
    )
    NO_OPERATION_DURING_FAULTS = Rule(
        "no-operation-during-faults",
        meaning="Faults were applied, but no operation was in progress during any of them.",
        remedy=(
            "Increase the faults' `duration` or the plan's `rate`, or schedule a fault earlier, as "
            "with `at: 1s`."
        ),
    )
    CLUSTER_STALLED = Rule(
        "cluster-stalled",
        meaning=(
            "A simulated system served no operation of one type for longer than its timeouts "
            "allow, although [enough nodes were healthy](fault-tolerance.md#liveness)."
        ),
    )
    MEMBER_NOT_BACK = Rule(
        "member-not-back",
        meaning=(
            "After all faults had ended, a node of a simulated system did not rejoin or catch up "
            "in time."
        ),
    )
    CLUSTER_OVERLOADED = Rule(
        "cluster-overloaded",
        meaning=(
            "Unknown: a system missed its time limit for making progress or did not recover, "
            "but a link or node may have been [overloaded](fault-tolerance.md#overload)."
        ),
        remedy=(
            "Lower the load or the service times, or raise the bandwidth or the system's timeouts."
        ),
    )
    MACHINE_SATURATED = Rule(
        "machine-saturated",
        meaning=(
            "Unknown: a system did not answer, but its nodes spent most of that time waiting for "
            "a CPU."
        ),
        remedy="Run fewer tests at once, or use fewer nodes or a machine with more CPUs.",
    )
    LATENCY_TOO_HIGH = Rule(
        "latency-too-high",
        identifying_fields=("operation", "phase", "bound"),
        meaning=(
            "Too many requests were slower than [a limit](../experiments.md#limits) allows, or "
            "were not served."
        ),
    )
    THROUGHPUT_TOO_LOW = Rule(
        "throughput-too-low",
        identifying_fields=("operation", "phase"),
        meaning="Fewer operations succeeded per second than `min_throughput` requires.",
    )
    OUTAGE_TOO_LONG = Rule(
        "outage-too-long",
        identifying_fields=("operation", "phase"),
        meaning="An [outage](../recovery.md#outages) lasted longer than the plan's `max_outage`.",
    )
    LIMIT_NOT_MEASURED = Rule(
        "limit-not-measured",
        identifying_fields=("operation", "phase", "bound"),
        meaning=(
            "The run lacks the phase of a limit, was mostly start-up, or has too few requests or "
            "too little time to evaluate it."
        ),
    )
    SERVICE_STOPPED = Rule(
        "service-stopped",
        identifying_fields=("operations", "after_faults"),
        meaning="Operations that used to succeed stopped succeeding on all nodes.",
    )
    NODE_STOPPED_SERVING = Rule(
        "node-stopped-serving",
        identifying_fields=("operations", "after_faults"),
        meaning="Some nodes stopped serving clients while the others continued.",
    )
    KEY_UNAVAILABLE = Rule(
        "key-unavailable",
        identifying_fields=("after_faults",),
        meaning=(
            "The requests for one key, or for all records created before a fault, kept failing "
            "while other requests were served."
        ),
    )
    SUCCESS_RATE_COLLAPSED = Rule(
        "success-rate-collapsed",
        meaning="Requests kept failing intermittently after the faults.",
    )
    NODE_UNHEALTHY = Rule(
        "node-unhealthy",
        identifying_fields=("after_faults",),
        meaning="A running node did not pass its health check at the end.",
    )
    WRITE_WITHOUT_EFFECT = Rule(
        "write-without-effect",
        identifying_fields=("after_faults",),
        meaning=(
            "In [the service check](../recovery.md), a write was acknowledged, but no "
            "read ever reflected it."
        ),
        label="ignored write",
    )
    CLIENT_STUCK = Rule(
        "client-stuck",
        identifying_fields=("after_faults",),
        meaning="The run's clients were never served again, but a new client was.",
    )
    REQUEST_HUNG = Rule(
        "request-hung",
        meaning="A single request got no answer for too long, although no fault was active.",
        label="hung request",
    )
    BASELINE_FAILED = Rule(
        "baseline-failed",
        identifying_fields=("operation",),
        meaning="No node served an operation before the workload, so the run injected no fault.",
    )
    RECOVERED_LATE = Rule(
        "recovered-late",
        meaning="The system recovered, but later than the plan's `recovery_time` allows.",
        label="late recovery",
    )
    RECOVERY_NOT_OBSERVED = Rule(
        "recovery-not-observed",
        meaning=(
            "Requests were still failing at the end of the run, but [that does not prove a "
            "violation](../recovery.md#time-limits)."
        ),
    )
    OUTAGE_AFTER_CORRUPTION = Rule(
        "outage-after-corruption",
        meaning=(
            "Requests were still failing at the end of the run, which a node that [refuses damaged "
            "files](../faults.md#verdicts-after-corruption) may explain."
        ),
    )
    REPLICAS_DIVERGED = Rule(
        "replicas-diverged",
        meaning=(
            "Replicas hold different data, or conflicting committed logs, at the end of the run."
        ),
        label="diverged",
    )
    STATE_DIFFERS = Rule(
        "state-differs",
        identifying_fields=("part", "request"),
        meaning=(
            "After some requests had finished, replicas held different data, or an episode changed "
            "it. `part` is the kind of data, and `request` is the last of the `requests` that "
            "remained after shrinking."
        ),
        label="state differs",
        statement="Once all requests have finished, each replica has the same data, and keeps it.",
    )
    STATE_NOT_COMPARED = Rule(
        "state-not-compared",
        meaning="The workload `same-state` could not compare the data of its requests.",
        remedy=(
            "Give the plan episodes, as with `nemesis: standard`, and make sure that each node's "
            "`dump` shows the names that contain `{case}`. If the system did not serve, look for "
            "the cause in the nodes' logs."
        ),
    )
    REPLICA_BEHIND = Rule(
        "replica-behind",
        meaning=(
            "A replica had not caught up, or had not rejoined its chain, at the end of the run."
        ),
        remedy="Give the replicas more time to catch up, as with `recovery_time: 30s` in the plan.",
    )
    REPLICA_STATE_MISSING = Rule(
        "replica-state-missing",
        meaning="A replica did not report its final state.",
        remedy=(
            "Check in the node's log that it was running, and that the system's `dump` works "
            "there. If it was still starting, give it more time, as with `recovery_time: 30s` in "
            "the plan."
        ),
    )

    # Node reports
    TWO_LEADERS = Rule(
        "two-leaders",
        meaning="Two nodes, or two clients of an election, were leader at the same time.",
        label="two leaders",
        headline="two clients were leader at once (split brain)",
        statement="Only one client may be the leader at a time.",
    )
    FORBIDDEN_LOG_LINE = Rule(
        "forbidden-log-line",
        identifying_fields=("pattern",),
        meaning="A node logged a line that matches a forbidden pattern.",
    )
    ASSERTION_FAILED = Rule(
        "assertion-failed",
        identifying_fields=("assertion",),
        meaning="An `always` assertion in the system was false.",
    )
    UNREACHABLE_REACHED = Rule(
        "unreachable-reached",
        identifying_fields=("assertion",),
        meaning="The system reached an `unreachable` assertion.",
    )
    NODE_REPORT_UNREADABLE = Rule(
        "node-report-unreadable",
        meaning="A node's log or assertion file could not be read.",
        remedy=(
            "Have the node append complete lines to a file that Weaklink may read. If a log "
            "pattern took too long, simplify it."
        ),
    )

    # Linearizability and bounded staleness
    NOT_LINEARIZABLE = Rule(
        "not-linearizable",
        identifying_fields=("operation", "outcome"),
        meaning="No order of the operations explains a result, and no more specific code applies.",
    )
    REAL_TIME_CONFLICT = Rule(
        "real-time-conflict",
        identifying_fields=("operation", "outcome"),
        meaning="A result conflicts with an operation that completed earlier, as in a stale read.",
    )
    LOST_WRITE = Rule(
        "lost-write",
        meaning=(
            "A write of a register was acknowledged, but [no node returns it any "
            "more](../verdicts.md#lost-writes). `count` is the number of such writes."
        ),
        label="misses the write",
        statement="An acknowledged write must stay until another update replaces it.",
    )
    SELF_CONTRADICTION = Rule(
        "self-contradiction",
        identifying_fields=("operation", "outcome"),
        meaning="An operation's result contradicts the operation itself.",
        statement="A compare-and-set must succeed exactly if it finds the value that it expects.",
    )
    CIRCULAR_DEPENDENCY = Rule(
        "circular-dependency",
        identifying_fields=("operation", "outcome"),
        meaning="Operations each depend on the effect of another.",
    )
    UNWRITTEN_VALUE = Rule(
        "unwritten-value",
        identifying_fields=("operation", "outcome"),
        meaning="An operation observed a value that was never written.",
        statement="A read may return only the initial value, or one that was written to its key.",
    )
    FUTURE_VALUE = Rule(
        "future-value",
        identifying_fields=("operation", "outcome"),
        meaning="An operation observed a value before its write was invoked.",
        label="write seen before it was called",
        headline="a client saw a write that had not yet begun (future read)",
        clause="Z4",
    )
    FAILED_WRITE_VISIBLE = Rule(
        "failed-write-visible",
        identifying_fields=("operation", "outcome"),
        meaning="An operation observed the value of a write that failed.",
        label="failed write took effect",
        headline="a write took effect, though it was rejected (aborted write)",
        statement="A write that is reported as failed must have no effect.",
        clause="Z3",
    )
    SPURIOUS_CAS_FAILURE = Rule(
        "spurious-cas-failure",
        meaning="A compare-and-set failed although the value or version matched.",
        statement="A compare-and-set must succeed exactly if it finds the value that it expects.",
    )
    DUPLICATE_RESULT = Rule(
        "duplicate-result",
        identifying_fields=("operation", "outcome"),
        meaning="Two operations returned the same ID, token, version or counter value.",
    )
    DIVERGENT_READS = Rule(
        "divergent-reads",
        meaning="Two reads observed states of which neither precedes the other.",
        statement=(
            "While elements are only added, a later read must have all that an earlier one had. In "
            "a list, they also keep their positions."
        ),
    )
    WRONG_VERSION = Rule(
        "wrong-version",
        meaning="A write reported a version that it cannot have created.",
    )
    VERSION_CONFLICT = Rule(
        "version-conflict",
        meaning="One version has two different values.",
        statement="One version of a key has one value.",
    )
    TOO_MANY_VERSIONS_BEHIND = Rule(
        "too-many-versions-behind",
        meaning="A read is more versions behind than the bound allows.",
        statement=(
            "A read may lag behind the acknowledged writes, but only by as many versions as the "
            "plan allows."
        ),
    )
    NON_MONOTONIC_READ = Rule(
        "non-monotonic-read",
        meaning="A client or a node returned older data than it had returned before.",
        label="read moved back",
        headline="a client read older data than it had already seen (monotonic reads)",
        statement="Reads may be stale, but must never go back to older data.",
        clause="Z2",
    )
    WRITES_REORDERED = Rule(
        "writes-reordered",
        meaning="Writes took effect in a different order than real time requires.",
        label="write reordered",
        headline="two writes took effect in the wrong order (linearizable writes)",
        statement=(
            "A change, such as a write or the close of a session, must take effect after every "
            "request that was answered before it began."
        ),
        clause="Z1",
    )
    REVISION_REUSED = Rule(
        "revision-reused",
        meaning="One revision of a key has two different values.",
        label="revision reused",
        headline="one revision of a key had two different values",
        statement="One version of a key has one value.",
    )

    # Registers, counters, sets and queues
    LOST_UPDATE = Rule(
        "lost-update",
        meaning="Two updates were based on the same state, so one was lost.",
        label="lost update",
        headline="an acknowledged increment is missing from the counter (lost update)",
        statement="Each update must start from the result of the update before it.",
    )
    COUNTER_TOO_HIGH = Rule(
        "counter-too-high",
        meaning="A counter is higher than its increments allow.",
        label="counted twice",
        headline="the counter is higher than its increments allow (duplicate update)",
        statement=(
            "A counter must count each acknowledged request once, and each unanswered one at most "
            "once."
        ),
    )
    COUNTER_TOO_LOW = Rule(
        "counter-too-low",
        meaning="A counter is lower than its acknowledged increments require.",
        label="too low",
        statement=(
            "A counter must count each acknowledged request once, and each unanswered one at most "
            "once."
        ),
    )
    COUNTER_DECREASED = Rule(
        "counter-decreased",
        meaning="A counter that only grows decreased.",
        label="counter went back",
        headline="the counter went back to an earlier value (monotonicity)",
    )
    COUNTER_UNEXPLAINED = Rule(
        "counter-unexplained",
        meaning="A counter changed between two reads by an amount that its increments cannot make.",
        label="unexplained change",
        statement=(
            "A counter must count each acknowledged request once, and each unanswered one at most "
            "once."
        ),
    )
    WRONG_FINAL_SUM = Rule(
        "wrong-final-sum",
        meaning="A counter's final value is not a possible sum of its increments.",
        label="wrong sum",
        statement=(
            "A counter must count each acknowledged request once, and each unanswered one at most "
            "once."
        ),
    )
    ELEMENT_LOST = Rule(
        "element-lost",
        meaning="An acknowledged element is missing from a set, a queue or a counter.",
        label="lost element",
        statement="What the system has acknowledged must stay until a client removes it.",
    )
    ELEMENT_MISSING_ON_NODE = Rule(
        "element-missing-on-node",
        identifying_fields=("extent",),
        meaning=(
            "An acknowledged element is missing on some nodes only. `extent` says whether the "
            "first of them lacks `all` elements, or `some`."
        ),
        statement="In the end, every node must have every acknowledged element.",
    )
    ELEMENT_STALE = Rule(
        "element-stale",
        meaning="A read lacks an acknowledged element that later reads contain.",
        statement="A read must have every element that was acknowledged before it began.",
    )
    ELEMENT_DUPLICATED = Rule(
        "element-duplicated",
        meaning="A read contains an element more than once.",
        label="duplicate",
        statement="Each request may add its own element, once, and nothing else.",
    )
    ELEMENT_UNEXPECTED = Rule(
        "element-unexpected",
        meaning="A set or a queue returned an element that was not added.",
        label="unexpected element",
        statement="Each request may add its own element, once, and nothing else.",
    )
    ELEMENT_RESURRECTED = Rule(
        "element-resurrected",
        meaning="A read of a set contains an element whose removal was acknowledged.",
        statement="An element must stay absent once its removal has been acknowledged.",
    )
    DUPLICATE_DELIVERY = Rule(
        "duplicate-delivery",
        meaning="A queue or a stack returned an element more often than it was added.",
        label="taken twice",
        headline="the queue delivered an item twice (duplicate delivery)",
        statement="An item that was added once may be taken only once.",
    )
    DELIVERY_AFTER_ACK = Rule(
        "delivery-after-ack",
        meaning=(
            "A queue delivered a message after it had confirmed a consumer's acknowledgment of it."
        ),
        label="delivered after its ack",
        statement="A message whose acknowledgment was confirmed must not be delivered again.",
    )
    OUT_OF_ORDER_DELIVERY = Rule(
        "out-of-order-delivery",
        meaning="A queue or a stack returned elements in the wrong order.",
        label="out of order",
        headline="items of the queue are out of order (first in, first out)",
    )
    FALSE_EMPTY = Rule(
        "false-empty",
        meaning="A queue or a stack reported that it was empty when it was not.",
        statement=(
            "A client may find nothing only if there was no item at some moment of its request."
        ),
    )

    # Transactions
    TRANSACTION_ANOMALY = Rule(
        "transaction-anomaly",
        identifying_fields=("anomaly", "pattern"),
        meaning=(
            "The history violates the isolation level. `anomaly` is the name used by Adya and Elle."
        ),
    )

    # Jepsen and Maelstrom workloads
    LONG_FORK = Rule(
        "long-fork",
        meaning="Two reads observed two writes in opposite orders.",
        label="long fork",
        headline="two clients saw two writes in opposite orders (long fork)",
        statement=(
            "Each read sees all its keys at one moment, and all readers must agree on the order of "
            "two writes."
        ),
    )
    EARLIER_WRITE_MISSING = Rule(
        "earlier-write-missing",
        meaning="A read observed a write, but not an earlier one.",
        label="earlier write missing",
        statement=(
            "Writes are never undone. A read may be stale, but if it sees a write, it must see all "
            "that were acknowledged before that one began."
        ),
    )
    CAUSAL_WRONG_LINK = Rule(
        "causal-wrong-link",
        meaning="An operation is not linked to its predecessor.",
    )
    CAUSAL_WRONG_VALUE = Rule(
        "causal-wrong-value",
        meaning="A read did not return the latest value in its causal order.",
        statement="A client must read its own latest write, through any node.",
    )
    WRITE_SKEW = Rule(
        "write-skew",
        meaning="Two transactions both inserted a row where only one may.",
        label="write skew",
        statement=(
            "Each transaction looks for the key in two tables, and inserts it into one only if "
            "both lack it. At most one may succeed."
        ),
    )
    BANK_UNKNOWN_ACCOUNT = Rule(
        "bank-unknown-account",
        meaning="A read returned an account that does not exist.",
    )
    BANK_MISSING_BALANCE = Rule(
        "bank-missing-balance",
        meaning="A read returned an account without a balance.",
    )
    BANK_WRONG_TOTAL = Rule(
        "bank-wrong-total",
        meaning="The balances do not add up to the total.",
        statement=(
            "Transfers only move money, so every read of all accounts must find the initial total."
        ),
    )
    BANK_UNEXPLAINED_BALANCE = Rule(
        "bank-unexplained-balance",
        meaning="A balance changed between two reads by an amount that the transfers cannot make.",
        label="unexplained balance",
        statement=(
            "A balance must reflect each acknowledged transfer once, and each unanswered one at "
            "most once."
        ),
    )
    BANK_NEGATIVE_BALANCE = Rule(
        "bank-negative-balance",
        meaning="A balance is negative.",
        statement="A transfer must fail if the account has too little money.",
    )
    KAFKA_ANOMALY = Rule(
        "kafka-anomaly",
        identifying_fields=("anomaly",),
        meaning="A log violates Kafka's guarantees. `anomaly` is the name used by Jepsen.",
    )
    MALFORMED_RESPONSE = Rule(
        "malformed-response",
        meaning="A node's response does not follow the Maelstrom protocol.",
        label="malformed response",
    )
    SUCCESS_RATE_TOO_LOW = Rule(
        "success-rate-too-low",
        meaning="Too small a fraction of the operations succeeded.",
        label="success rate too low",
    )
    WRONG_ECHO = Rule(
        "wrong-echo",
        meaning="An echo differs from the request.",
        label="wrong echo",
    )

    # etcd
    ETCD_GUARANTEE_VIOLATED = Rule(
        "etcd-guarantee-violated",
        identifying_fields=("guarantee",),
        meaning="One of etcd's key-value or watch guarantees is violated.",
    )

    # ZooKeeper
    NO_VALID_ORDER = Rule(
        "no-valid-order",
        meaning="No order of the requests explains a reply.",
        label="no order explains it",
        headline="a client got a reply that no order of the requests explains (no legal order)",
    )
    ZXID_REUSED = Rule(
        "zxid-reused",
        meaning="Two writes have the same zxid.",
        label="zxid used twice",
        headline="two writes were given the same position in the log (zxid)",
        statement=(
            "Each change has its own position in the log, higher than that of the change before it."
        ),
        clause="Z1",
    )
    STALE_SYNC = Rule(
        "stale-sync",
        meaning="A sync missed an acknowledged write.",
        label="stale sync",
        headline="a request to catch up missed a write that had been confirmed (stale sync)",
        statement=(
            "After a sync, a session must see every write that was acknowledged before the sync "
            "began."
        ),
        clause="Z1",
    )
    STALE_READ_AFTER_SYNC = Rule(
        "stale-read-after-sync",
        meaning="A read after a sync missed an acknowledged write.",
        label="stale after sync",
        headline=(
            "a client read old data, though it had asked to catch up first (stale read after sync)"
        ),
        statement=(
            "After a sync, a session must see every write that was acknowledged before the sync "
            "began."
        ),
        clause="Z5",
    )
    SESSION_WRITES_REORDERED = Rule(
        "session-writes-reordered",
        meaning="A session's writes took effect out of order.",
        label="write reordered in its session",
        headline="a client's writes took effect out of order (FIFO client order)",
        statement="A session's requests must take effect in the order in which it sent them.",
        clause="Z2",
    )
    SESSION_WRITE_SKIPPED = Rule(
        "session-write-skipped",
        meaning="A session's write was lost, but its later writes took effect.",
        label="session continued after a lost write",
        headline="a client's write was lost, but its later writes were applied (FIFO client order)",
        statement="A session's requests must take effect in the order in which it sent them.",
        clause="Z2",
    )
    OWN_WRITE_MISSED = Rule(
        "own-write-missed",
        meaning="A client did not observe its own write.",
        label="missed its own write",
        headline="a client did not see its own write (read your writes)",
        statement=(
            "A session's request must be answered from a state that has its earlier writes, to any "
            "znode."
        ),
        clause="Z2",
    )
    NON_MONOTONIC_SYNC = Rule(
        "non-monotonic-sync",
        meaning="A sync confirmed an older state than its session had observed.",
        label="sync moved back",
        headline="a sync confirmed older data than its client had already seen (stale sync)",
        statement="A session must never see an older state than before, through any server.",
        clause="Z2",
    )
    NON_MONOTONIC_AFTER_MOVE = Rule(
        "non-monotonic-after-move",
        identifying_fields=("operation",),
        meaning="A session observed an older state after it moved to another server.",
        statement="A session must never see an older state than before, through any server.",
        clause="Z6",
    )
    STATE_OLDER_THAN_SESSION = Rule(
        "state-older-than-session",
        identifying_fields=("operation",),
        meaning="A request was served from a state that precedes its session.",
        statement=(
            "Opening a session is an entry in the log. Each of the session's requests must be "
            "answered from a state that has this entry."
        ),
        clause="Z2",
    )
    REPLY_DIFFERS_FROM_LOG = Rule(
        "reply-differs-from-log",
        meaning="A reply does not match the state that the log produces.",
        label="reply differs from the state",
        headline="a reply contradicts the changes that the servers had made (committed log)",
        statement=(
            "An answer must match the committed log, up to the position that the answer names."
        ),
        clause="Z3",
    )
    UNCOMMITTED_READ = Rule(
        "uncommitted-read",
        meaning="A client read data that was never committed.",
        label="state never committed",
        headline="a client read data that the servers did not keep (dirty read)",
        statement=(
            "An answer must match the committed log, up to the position that the answer names."
        ),
        clause="Z7",
    )
    ACKNOWLEDGED_WRITE_LOST = Rule(
        "acknowledged-write-lost",
        meaning="An acknowledged write is missing from the log.",
        label="acknowledged write lost",
        headline="a write was confirmed, but the servers did not keep it (lost write)",
        statement=(
            "An acknowledged write must stay in the log, at the position that its answer named."
        ),
        clause="Z8",
    )
    LOGS_DIVERGED = Rule(
        "logs-diverged",
        meaning="Two servers committed different entries at the same log position.",
        label="logs disagree",
        headline=(
            "two servers committed different changes at the same place in their logs (divergence)"
        ),
        statement="All servers must commit the same change at each position of the log.",
        clause="Z7",
    )
    LOG_EPOCH_DECREASED = Rule(
        "log-epoch-decreased",
        meaning="The log returns to an earlier epoch.",
        label="epoch went back",
        headline="the log goes back to the period of an earlier leader (epoch)",
        statement=(
            "Once the log has an entry of a newer leader, no entry of an older leader may follow."
        ),
        clause="Z7",
    )
    LOG_ZXID_REUSED = Rule(
        "log-zxid-reused",
        meaning="Two log entries have the same zxid.",
        label="zxid used twice in the log",
        headline="two entries of the log have the same position (zxid)",
        statement=(
            "Each change has its own position in the log, higher than that of the change before it."
        ),
        clause="Z7",
    )
    SESSION_EXPIRED_EARLY = Rule(
        "session-expired-early",
        meaning="A session expired before its timeout.",
        label="session ended early",
        headline="the servers ended a live client's session before its timeout (early expiry)",
        statement=(
            "A session may expire only after the servers have not heard from it for its timeout."
        ),
        clause="Z9",
    )
    REQUEST_AFTER_SESSION_END = Rule(
        "request-after-session-end",
        meaning="A request was served after its session had ended.",
        label="request after its session's end",
        headline="a request was served after its client's session had ended (expired session)",
        statement="When a session ends, its requests, watches and ephemeral znodes end with it.",
        clause="Z9",
    )
    EPHEMERAL_OUTLIVED_SESSION = Rule(
        "ephemeral-outlived-session",
        meaning="An ephemeral znode outlived its session.",
        label="ephemeral outlived its session",
        headline="a temporary entry outlived the session that owned it (ephemeral znode)",
        statement="When a session ends, its requests, watches and ephemeral znodes end with it.",
        clause="Z9",
    )
    SEQUENCE_NUMBER_WRONG = Rule(
        "sequence-number-wrong",
        meaning="A sequential znode has the wrong number.",
        label="sequence number wrong",
        headline="a numbered entry got the wrong number (sequential znode)",
        statement=(
            "A sequential znode gets the next number of its parent, which never repeats a number."
        ),
        clause="Z10",
    )
    SEQUENCE_NUMBER_REUSED = Rule(
        "sequence-number-reused",
        meaning="Two sequential znodes have the same number.",
        label="sequence number reused",
        headline="two numbered entries got the same number (sequential znode)",
        statement=(
            "A sequential znode gets the next number of its parent, which never repeats a number."
        ),
        clause="Z10",
    )
    MULTI_NOT_ATOMIC = Rule(
        "multi-not-atomic",
        meaning="Only part of a multi took effect.",
        label="torn multi",
        headline="only a part of a transaction took effect (atomic multi)",
        statement="The steps of a multi must take effect together, or not at all.",
        clause="Z11",
    )
    WATCH_EVENT_LATE = Rule(
        "watch-event-late",
        meaning="A client observed a change before the watch event for it.",
        label="event after reply",
        headline="a client saw a change before it was notified of it (late watch event)",
        statement=(
            "A session that watches a znode must be notified before any answer that includes the "
            "change, even if it has moved to another server."
        ),
        clause="W1",
    )
    WATCH_EVENT_DUPLICATED = Rule(
        "watch-event-duplicated",
        meaning="A watch fired twice.",
        label="event twice",
        headline="a client asked for one notification, and got two (duplicate watch event)",
        statement=(
            "Each watch causes at most one notification, which names the next change of its znode."
        ),
        clause="W2",
    )
    WATCH_EVENT_WRONG = Rule(
        "watch-event-wrong",
        meaning="A watch reported the wrong change.",
        label="wrong event",
        headline="a client was notified of the wrong kind of change (wrong watch event)",
        statement=(
            "Each watch causes at most one notification, which names the next change of its znode."
        ),
        clause="W2",
    )
    WATCH_EVENTS_REORDERED = Rule(
        "watch-events-reordered",
        meaning="Watches fired out of order.",
        label="events out of order",
        headline="a client was notified of two changes in the wrong order (reordered watch events)",
        statement="Notifications must arrive in the order of their changes.",
        clause="W3",
    )
    WATCH_EVENT_LOST = Rule(
        "watch-event-lost",
        meaning="A watch did not fire although its znode changed.",
        label="lost watch",
        headline="a client asked to be notified of a change, but never was (lost watch)",
        statement=(
            "A session that watches a znode must be notified before any answer that includes the "
            "change, even if it has moved to another server."
        ),
        clause="W4",
    )
    WATCH_EVENT_UNREQUESTED = Rule(
        "watch-event-unrequested",
        meaning="A client received an event without a watch.",
        label="event without a watch",
        headline="a client got a notification that it had not asked for (unrequested watch event)",
        statement=(
            "Each watch causes at most one notification, which names the next change of its znode."
        ),
        clause="W5",
    )
    WATCH_EVENT_WITHOUT_CHANGE = Rule(
        "watch-event-without-change",
        meaning="A watch fired although nothing changed.",
        label="event without a change",
        headline="a client was notified of a change that had not happened (spurious watch event)",
        statement=(
            "Each watch causes at most one notification, which names the next change of its znode."
        ),
        clause="W5",
    )
    WATCH_EVENT_AFTER_SESSION_END = Rule(
        "watch-event-after-session-end",
        meaning="A watch fired after its session had ended.",
        label="event after its session's end",
        headline="a client was notified of a change after its session had ended (expired watch)",
        statement="When a session ends, its requests, watches and ephemeral znodes end with it.",
        clause="W6",
    )

    # Locks and ZooKeeper recipes
    TWO_LOCK_HOLDERS = Rule(
        "two-lock-holders",
        meaning="Two clients held a lock at the same time.",
        label="two holders",
        headline="two clients held the lock at once (mutual exclusion)",
        statement="Only one client may hold a lock at a time.",
    )
    TOKEN_REUSED = Rule(
        "token-reused",
        meaning="A fencing token was issued twice.",
        label="token reused",
        headline="two lock holders were given the same number (fencing token)",
        statement="Each turn must get a higher token than all turns before it.",
    )
    TOKEN_NOT_INCREASING = Rule(
        "token-not-increasing",
        meaning="A fencing token is not higher than an earlier one.",
        label="token went back",
        headline="a later lock holder was given a lower number (fencing token)",
        statement="Each turn must get a higher token than all turns before it.",
    )
    STALE_HOLDER_WRITE = Rule(
        "stale-holder-write",
        meaning="A client wrote after it had lost the lock or the leadership.",
        label="stale holder's write",
        headline="a client wrote after it had lost the lock (stale lock holder)",
        statement="Once another client has the lock, the former holder's writes must be refused.",
    )
    PARTIAL_UPDATE_VISIBLE = Rule(
        "partial-update-visible",
        meaning="A lock holder observed another holder's incomplete update.",
        label="partial update visible",
        headline="a client that held the lock saw half of an update (atomicity)",
        statement=(
            "A holder of the lock writes one value to several znodes. The next holder must find "
            "all of that update or none, even if the writer crashed."
        ),
    )
    LOCK_ABANDONED = Rule(
        "lock-abandoned",
        meaning=(
            "A client that may have held the lock was lost, and no other client acquired the lock "
            "afterwards."
        ),
    )
    NO_PROGRESS = Rule(
        "no-progress",
        meaning="A lock, an election or a barrier was stuck although no fault was active.",
        label="stuck",
        statement="While no fault is active, a waiting client must get its turn in time.",
    )
    OLDER_LEADER_ELECTED = Rule(
        "older-leader-elected",
        meaning="An older leader was elected after a newer one.",
        label="older leader after a newer one",
        headline="a candidate became the leader after a newer one, out of turn (election order)",
        statement="Each turn must get a higher token than all turns before it.",
    )
    LEADER_OUTLIVED_SESSION = Rule(
        "leader-outlived-session",
        meaning="A leader continued to write after its session had ended.",
        label="led after its session had ended",
        headline="a leader kept writing after its session had ended (stale leader)",
        statement="A client may act as the leader only in the session in which it was elected.",
    )
    BARRIER_ENTERED_EARLY = Rule(
        "barrier-entered-early",
        meaning="A client passed the barrier before all clients had reached it.",
        label="began before all had entered",
        headline="a client passed the barrier before all had reached it (early entry)",
        statement="No client may pass the barrier before all participants have arrived.",
    )
    BARRIER_LEFT_EARLY = Rule(
        "barrier-left-early",
        meaning="A client left the barrier before all clients had finished.",
        label="left before all had finished",
        headline="a client left the barrier before all had finished (early exit)",
        statement="No client may leave a round before all participants have finished it.",
    )
    BARRIER_ROUNDS_OVERLAP = Rule(
        "barrier-rounds-overlap",
        meaning="A client began a round while another was still in the previous one.",
        label="rounds overlap",
        headline=(
            "a client began a barrier's next round while another was still in the last (overlap)"
        ),
        statement="No client may leave a round before all participants have finished it.",
    )
    CONFIG_MIXED = Rule(
        "config-mixed",
        meaning="A client read parts of different configurations.",
        label="mixed configuration",
        headline="a client read a mix of different configurations (torn read)",
        statement=(
            "A configuration has several parts. A client's read must return one complete "
            "configuration, and start again if that changes meanwhile."
        ),
    )
    CONFIG_NOT_READY = Rule(
        "config-not-ready",
        meaning="A client read a configuration before it was complete.",
        label="configuration not ready yet",
        headline="a client read a configuration before it was ready (dirty read)",
        statement=(
            "A configuration has several parts. A client's read must return one complete "
            "configuration, and start again if that changes meanwhile."
        ),
    )
    HERD_EFFECT = Rule(
        "herd-effect",
        meaning="A lock woke more waiters than allowed.",
        label="woken most often",
        statement="The release of a scalable lock must wake only the next client in line.",
    )
    WRONG_MESSAGE_COUNT = Rule(
        "wrong-message-count",
        meaning="A recipe needed a different number of messages than its formula gives.",
        label="messages",
    )


def find_rule(code: str) -> Rule | None:
    """Return the entry of a code, or None if it is that of another package or of a user."""
    return _RULE_BY_CODE.get(code)


_RULE_BY_CODE = {code.rule.code: code.rule for code in FindingCode}
