"""State the rule that an anomaly breaks, for readers who do not know the workload or the system.

A code that several consistency models share, such as `real-time-conflict`, has no entry. Its proof
says which order was required.
"""

from __future__ import annotations

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.findings import FindingCode

_RULES: dict[str, tuple[FindingCode, ...]] = {
    # Registers and versions
    "A write that is reported as failed must have no effect.": (FindingCode.FAILED_WRITE_VISIBLE,),
    "A read may return only the initial value, or one that was written to its key.": (
        FindingCode.UNWRITTEN_VALUE,
    ),
    "Reads may be stale, but must never go back to older data.": (FindingCode.NON_MONOTONIC_READ,),
    "A compare-and-set must succeed exactly if it finds the value that it expects.": (
        FindingCode.SPURIOUS_CAS_FAILURE,
        FindingCode.SELF_CONTRADICTION,
    ),
    "One version of a key has one value.": (
        FindingCode.VERSION_CONFLICT,
        FindingCode.REVISION_REUSED,
    ),
    "Each update must start from the result of the update before it.": (FindingCode.LOST_UPDATE,),
    "A read may lag behind the acknowledged writes, but only by as many "
    "versions as the plan allows.": (FindingCode.TOO_MANY_VERSIONS_BEHIND,),
    # Sets, queues and counters
    "What the system has acknowledged must stay until a client removes it.": (
        FindingCode.ELEMENT_LOST,
    ),
    "An element must stay absent once its removal has been acknowledged.": (
        FindingCode.ELEMENT_RESURRECTED,
    ),
    "In the end, every node must have every acknowledged element.": (
        FindingCode.ELEMENT_MISSING_ON_NODE,
    ),
    "A read must have every element that was acknowledged before it began.": (
        FindingCode.ELEMENT_STALE,
    ),
    "Each request may add its own element, once, and nothing else.": (
        FindingCode.ELEMENT_DUPLICATED,
        FindingCode.ELEMENT_UNEXPECTED,
    ),
    "While elements are only added, a later read must have all that an earlier one had. In a "
    "list, they also keep their positions.": (FindingCode.DIVERGENT_READS,),
    "An item that was added once may be taken only once.": (FindingCode.DUPLICATE_DELIVERY,),
    "A message whose acknowledgment was confirmed must not be delivered again.": (
        FindingCode.DELIVERY_AFTER_ACK,
    ),
    "A client may find nothing only if there was no item at some moment of its request.": (
        FindingCode.FALSE_EMPTY,
    ),
    "A counter must count each acknowledged request once, and each unanswered one at most once.": (
        FindingCode.COUNTER_TOO_LOW,
        FindingCode.COUNTER_TOO_HIGH,
        FindingCode.COUNTER_UNEXPLAINED,
        FindingCode.WRONG_FINAL_SUM,
    ),
    "A balance must reflect each acknowledged transfer once, and each unanswered one at most "
    "once.": (FindingCode.BANK_UNEXPLAINED_BALANCE,),
    # Locks and recipes
    "Only one client may hold a lock at a time.": (FindingCode.TWO_LOCK_HOLDERS,),
    "Only one client may be the leader at a time.": (FindingCode.TWO_LEADERS,),
    "The release of a scalable lock must wake only the next client in line.": (
        FindingCode.HERD_EFFECT,
    ),
    "Once another client has the lock, the former holder's writes must be refused.": (
        FindingCode.STALE_HOLDER_WRITE,
    ),
    "A holder of the lock writes one value to several znodes. The next holder must find all "
    "of that update or none, even if the writer crashed.": (FindingCode.PARTIAL_UPDATE_VISIBLE,),
    "Each turn must get a higher token than all turns before it.": (
        FindingCode.TOKEN_REUSED,
        FindingCode.TOKEN_NOT_INCREASING,
        FindingCode.OLDER_LEADER_ELECTED,
    ),
    "A client may act as the leader only in the session in which it was elected.": (
        FindingCode.LEADER_OUTLIVED_SESSION,
    ),
    "A configuration has several parts. A client's read must return one complete "
    "configuration, and start again if that changes meanwhile.": (
        FindingCode.CONFIG_MIXED,
        FindingCode.CONFIG_NOT_READY,
    ),
    "No client may pass the barrier before all participants have arrived.": (
        FindingCode.BARRIER_ENTERED_EARLY,
    ),
    "No client may leave a round before all participants have finished it.": (
        FindingCode.BARRIER_LEFT_EARLY,
        FindingCode.BARRIER_ROUNDS_OVERLAP,
    ),
    "While no fault is active, a waiting client must get its turn in time.": (
        FindingCode.NO_PROGRESS,
    ),
    # ZooKeeper
    "A session's request must be answered from a state that has its earlier writes, to any "
    "znode.": (FindingCode.OWN_WRITE_MISSED,),
    "After a sync, a session must see every write that was acknowledged before the sync began.": (
        FindingCode.STALE_SYNC,
        FindingCode.STALE_READ_AFTER_SYNC,
    ),
    "A session must never see an older state than before, through any server.": (
        FindingCode.NON_MONOTONIC_AFTER_MOVE,
        FindingCode.NON_MONOTONIC_SYNC,
    ),
    "Opening a session is an entry in the log. Each of the session's requests must be answered "
    "from a state that has this entry.": (FindingCode.STATE_OLDER_THAN_SESSION,),
    "A change, such as a write or the close of a session, must take effect after every request "
    "that was answered before it began.": (FindingCode.WRITES_REORDERED,),
    "A session's requests must take effect in the order in which it sent them.": (
        FindingCode.SESSION_WRITES_REORDERED,
        FindingCode.SESSION_WRITE_SKIPPED,
    ),
    "Each change has its own position in the log, higher than that of the change before it.": (
        FindingCode.ZXID_REUSED,
        FindingCode.LOG_ZXID_REUSED,
    ),
    "Once the log has an entry of a newer leader, no entry of an older leader may follow.": (
        FindingCode.LOG_EPOCH_DECREASED,
    ),
    "An acknowledged write must stay in the log, at the position that its answer named.": (
        FindingCode.ACKNOWLEDGED_WRITE_LOST,
    ),
    "An answer must match the committed log, up to the position that the answer names.": (
        FindingCode.UNCOMMITTED_READ,
        FindingCode.REPLY_DIFFERS_FROM_LOG,
    ),
    "All servers must commit the same change at each position of the log.": (
        FindingCode.LOGS_DIVERGED,
    ),
    "The steps of a multi must take effect together, or not at all.": (
        FindingCode.MULTI_NOT_ATOMIC,
    ),
    "A sequential znode gets the next number of its parent, which never repeats a number.": (
        FindingCode.SEQUENCE_NUMBER_REUSED,
        FindingCode.SEQUENCE_NUMBER_WRONG,
    ),
    "A session may expire only after the servers have not heard from it for its timeout.": (
        FindingCode.SESSION_EXPIRED_EARLY,
    ),
    "When a session ends, its requests, watches and ephemeral znodes end with it.": (
        FindingCode.REQUEST_AFTER_SESSION_END,
        FindingCode.EPHEMERAL_OUTLIVED_SESSION,
        FindingCode.WATCH_EVENT_AFTER_SESSION_END,
    ),
    "A session that watches a znode must be notified before any answer that includes the "
    "change, even if it has moved to another server.": (
        FindingCode.WATCH_EVENT_LATE,
        FindingCode.WATCH_EVENT_LOST,
    ),
    "Each watch causes at most one notification, which names the next change of its znode.": (
        FindingCode.WATCH_EVENT_DUPLICATED,
        FindingCode.WATCH_EVENT_UNREQUESTED,
        FindingCode.WATCH_EVENT_WRONG,
        FindingCode.WATCH_EVENT_WITHOUT_CHANGE,
    ),
    "Notifications must arrive in the order of their changes.": (
        FindingCode.WATCH_EVENTS_REORDERED,
    ),
    # Jepsen's workloads
    "A client must read its own latest write, through any node.": (FindingCode.CAUSAL_WRONG_VALUE,),
    "Transfers only move money, so every read of all accounts must find the initial total.": (
        FindingCode.BANK_WRONG_TOTAL,
    ),
    "A transfer must fail if the account has too little money.": (
        FindingCode.BANK_NEGATIVE_BALANCE,
    ),
    "Writes are never undone. A read may be stale, but if it sees a write, it must see all "
    "that were acknowledged before that one began.": (FindingCode.EARLIER_WRITE_MISSING,),
    "Each read sees all its keys at one moment, and all readers must agree on the order of "
    "two writes.": (FindingCode.LONG_FORK,),
    "Each transaction looks for the key in two tables, and inserts it into one only if both "
    "lack it. At most one may succeed.": (FindingCode.WRITE_SKEW,),
}
_RULE_BY_CODE = {code.value: rule for rule, codes in _RULES.items() for code in codes}

_RULE_BY_READ_ANOMALY = {  # Of transactions. The rule for a cycle depends on the level instead.
    "phantom": "A read may return only what some transaction wrote to its key.",
    "duplicate-elements": "An element that was appended once must be in its list only once.",
    "future-read": "A transaction's reads and writes must take effect in the order of its row.",
    "partial-append": "A transaction's appends must become visible together, in their order.",
    "G1a": "A transaction that failed (aborted) must have no effect.",
    "G1b": "Other transactions may see a key only as it was after its writer's last write to it.",
    "incompatible-order": (
        "A list only grows at its end, so of two reads of it, one must begin with the other."
    ),
    "internal": "A transaction must see its own earlier writes.",
    "missed-delete": "A transaction must see its own earlier deletes.",
    "unrepeatable": "Apart from its own writes, a transaction must see one state of each key.",
}
_SEES_ALL_WRITES = "A transaction that sees one write of another must see all of its writes"
_WRITERS_CONFLICT = "Of two transactions that write the same key, the later must see the earlier."
_READS_SNAPSHOT = (
    "Transactions must commit in one order, and each must read the state at one point of it."
)
_RULE_BY_LEVEL = {
    "read uncommitted": (
        "Committed writes must all take effect, in one order of the transactions for all keys."
    ),
    "read committed": (
        "Transactions must commit in one order, each after those whose writes it saw or followed."
    ),
    "monotonic atomic view": (
        "Once a transaction has seen one write of another, its later reads must see all of them."
    ),
    "read atomic": f"{_SEES_ALL_WRITES}.",
    "causal": f"{_SEES_ALL_WRITES}, and all that the other had seen.",
    "parallel snapshot isolation": (
        f"{_SEES_ALL_WRITES}, and all that the other had seen. {_WRITERS_CONFLICT}"
    ),
    "prefix": _READS_SNAPSHOT,
    "snapshot isolation": f"{_READS_SNAPSHOT} {_WRITERS_CONFLICT}",
    "serializable": "Transactions must behave as if they ran one at a time, in some order.",
    "linearizable for each key": (
        "On each key, transactions must behave as if they ran one at a time."
    ),
    "read your writes": "A client must see its own earlier writes, or newer ones.",
    "monotonic reads": "A client must never read an older value than it has already read.",
    "monotonic writes": "A client that sees a write must see the earlier writes of its writer.",
    "writes follow reads": "A client that sees a write must see what its writer had read before.",
    "PRAM": "Each client must see the writes of every client in the order in which they were made.",
}
_PREDECESSORS_BY_EDGE_KIND = {
    "rt": "those that finished before it began",
    "process": "the earlier ones of its client",
}


def get_broken_rule(anomaly: Anomaly) -> str:
    """Return the rule in a few sentences, or "" if the anomaly's code has no single rule."""
    if anomaly.finding is None:
        return ""
    if anomaly.proof.cites_micro_ops:
        return _get_transaction_rule(anomaly, str(anomaly.finding.details["level"]))
    return _RULE_BY_CODE.get(anomaly.finding.code, "")


def _get_transaction_rule(anomaly: Anomaly, level: str) -> str:
    if not anomaly.proof.cycle:
        return _RULE_BY_READ_ANOMALY[anomaly.kind]
    if anomaly.kind == "lost-update":
        return _WRITERS_CONFLICT
    isolation = level.removeprefix("strict ").removeprefix("strong ").removeprefix("session ")
    rules = [_RULE_BY_LEVEL[isolation]]
    if isolation != level or level == "linearizable for each key":
        kinds = {statement.kind for statement in anomaly.proof.edges}
        # The weakest levels promise an order, but no visibility.
        duty = "come after, and see," if "rw" in kinds else "come after"
        order_rules = [
            f"A transaction must {duty} {predecessors}."
            for kind, predecessors in _PREDECESSORS_BY_EDGE_KIND.items()
            if kind in kinds
        ]
        is_only_order = kinds.isdisjoint({"wr", "ww"}) and len(anomaly.proof.cycle) == 2
        if order_rules and "rw" in kinds and is_only_order:
            rules = []
        rules += order_rules
    return " ".join(rules)
