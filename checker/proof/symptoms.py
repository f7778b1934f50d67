"""Symptoms: which promise a violation breaks, and a few plain words for it.

A finding's code says how a checker proved a violation, so one defect can have several. A symptom
says what a user would notice, and findings with equal symptoms are shown as one. Symptoms are not
part of signatures, and may be reworded or regrouped in any release.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct

from weaklink.checker.proof.codes import FindingCode, find_rule
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.error_codes import ErrorCode

# The detail of a finding that has the code of another violation, from which it may merely follow.
CAUSE_FIELD = "caused_by"


class Promise(StrEnum):
    """What a replicated system owes its users.

    Attributes:
        ANSWERS: Each answer is one that its consistency model allows.
        WRITES_KEPT: An acknowledged write stays.
        REPLICAS: The replicas come to agree.
        FAILOVER: The system serves during a fault that it should tolerate.
        RECOVERY: Its nodes keep running, and it serves after a fault.
    """

    ANSWERS = "answers"
    WRITES_KEPT = "writes-kept"
    REPLICAS = "replicas"
    FAILOVER = "failover"
    RECOVERY = "recovery"


class Symptom(Struct, frozen=True):
    """A way to break a promise. `name` is short enough for a cell of a table."""

    promise: Promise
    name: str


STALE_READ = Symptom(Promise.ANSWERS, "stale read")
WRONG_CAS = Symptom(Promise.ANSWERS, "wrong cas")
WRONG_ANSWER = Symptom(Promise.ANSWERS, "wrong answer")
DUPLICATE = Symptom(Promise.ANSWERS, "duplicate")
FAILED_WRITE_APPLIED = Symptom(Promise.ANSWERS, "failed write applied")
UNWRITTEN_VALUE = Symptom(Promise.ANSWERS, "unwritten value")
LOST_WRITES = Symptom(Promise.WRITES_KEPT, "lost writes")
NODE_CRASHED = Symptom(Promise.RECOVERY, "node crashed")
NO_RECOVERY = Symptom(Promise.RECOVERY, "no recovery")

_CODES_BY_SYMPTOM: dict[Symptom, tuple[str, ...]] = {
    STALE_READ: (
        FindingCode.ELEMENT_STALE,
        FindingCode.TOO_MANY_VERSIONS_BEHIND,
        FindingCode.NON_MONOTONIC_READ,
        FindingCode.NON_MONOTONIC_SYNC,
        FindingCode.NON_MONOTONIC_AFTER_MOVE,
        FindingCode.STATE_OLDER_THAN_SESSION,
        FindingCode.STALE_SYNC,
        FindingCode.STALE_READ_AFTER_SYNC,
        FindingCode.OWN_WRITE_MISSED,
        FindingCode.CAUSAL_WRONG_VALUE,
    ),
    WRONG_CAS: (FindingCode.SPURIOUS_CAS_FAILURE, FindingCode.SELF_CONTRADICTION),
    WRONG_ANSWER: (FindingCode.NO_VALID_ORDER, FindingCode.REPLY_DIFFERS_FROM_LOG),
    DUPLICATE: (
        FindingCode.ELEMENT_DUPLICATED,
        FindingCode.DUPLICATE_DELIVERY,
        FindingCode.DELIVERY_AFTER_ACK,
        FindingCode.DUPLICATE_RESULT,
    ),
    FAILED_WRITE_APPLIED: (FindingCode.FAILED_WRITE_VISIBLE,),
    UNWRITTEN_VALUE: (
        FindingCode.UNWRITTEN_VALUE,
        FindingCode.FUTURE_VALUE,
        FindingCode.ELEMENT_UNEXPECTED,
    ),
    Symptom(Promise.ANSWERS, "count too high"): (FindingCode.COUNTER_TOO_HIGH,),
    Symptom(Promise.ANSWERS, "count too low"): (
        FindingCode.COUNTER_TOO_LOW,
        FindingCode.COUNTER_DECREASED,
    ),
    Symptom(Promise.ANSWERS, "wrong count"): (
        FindingCode.COUNTER_UNEXPLAINED,
        FindingCode.WRONG_FINAL_SUM,
    ),
    Symptom(Promise.ANSWERS, "wrong total"): (FindingCode.BANK_WRONG_TOTAL,),
    Symptom(Promise.ANSWERS, "wrong balance"): (
        FindingCode.BANK_UNEXPLAINED_BALANCE,
        FindingCode.BANK_NEGATIVE_BALANCE,
        FindingCode.BANK_MISSING_BALANCE,
        FindingCode.BANK_UNKNOWN_ACCOUNT,
    ),
    Symptom(Promise.WRITES_KEPT, "removal undone"): (FindingCode.ELEMENT_RESURRECTED,),
    Symptom(Promise.ANSWERS, "two holders"): (
        FindingCode.TWO_LOCK_HOLDERS,
        FindingCode.STALE_HOLDER_WRITE,
    ),
    Symptom(Promise.ANSWERS, "old token"): (
        FindingCode.TOKEN_REUSED,
        FindingCode.TOKEN_NOT_INCREASING,
    ),
    Symptom(Promise.ANSWERS, "failed assertion"): (
        FindingCode.ASSERTION_FAILED,
        FindingCode.UNREACHABLE_REACHED,
    ),
    Symptom(Promise.ANSWERS, "forbidden log line"): (FindingCode.FORBIDDEN_LOG_LINE,),
    # The service check reads through one node only, so another may have the write.
    Symptom(Promise.ANSWERS, "ignored write"): (FindingCode.WRITE_WITHOUT_EFFECT,),
    LOST_WRITES: (
        FindingCode.LOST_WRITE,
        FindingCode.ELEMENT_LOST,
        FindingCode.ACKNOWLEDGED_WRITE_LOST,
        FindingCode.SESSION_WRITE_SKIPPED,
    ),
    Symptom(Promise.REPLICAS, "replicas differ"): (
        FindingCode.REPLICAS_DIVERGED,
        FindingCode.STATE_DIFFERS,
        FindingCode.LOGS_DIVERGED,
        FindingCode.ELEMENT_MISSING_ON_NODE,
    ),
    Symptom(Promise.REPLICAS, "replica behind"): (FindingCode.REPLICA_BEHIND,),
    Symptom(Promise.REPLICAS, "two leaders"): (FindingCode.TWO_LEADERS,),
    Symptom(Promise.FAILOVER, "no failover"): (
        FindingCode.CLUSTER_STALLED,
        FindingCode.OUTAGE_TOO_LONG,
    ),
    Symptom(Promise.FAILOVER, "too slow"): (
        FindingCode.LATENCY_TOO_HIGH,
        FindingCode.THROUGHPUT_TOO_LOW,
        FindingCode.SUCCESS_RATE_TOO_LOW,
    ),
    NO_RECOVERY: (
        FindingCode.SERVICE_STOPPED,
        FindingCode.NODE_STOPPED_SERVING,
        FindingCode.KEY_UNAVAILABLE,
        FindingCode.SUCCESS_RATE_COLLAPSED,
        FindingCode.NODE_UNHEALTHY,
        FindingCode.CLIENT_STUCK,
        FindingCode.MEMBER_NOT_BACK,
        FindingCode.LOCK_ABANDONED,
        FindingCode.NO_PROGRESS,
        ErrorCode.NODE_START_TIMEOUT,
        ErrorCode.NODE_NOT_READY,
        ErrorCode.NODE_UNRESPONSIVE,
        ErrorCode.NO_LEADER,
    ),
    Symptom(Promise.RECOVERY, "late recovery"): (FindingCode.RECOVERED_LATE,),
    Symptom(Promise.RECOVERY, "hung request"): (FindingCode.REQUEST_HUNG,),
    Symptom(Promise.RECOVERY, "never served"): (FindingCode.BASELINE_FAILED,),
    NODE_CRASHED: (ErrorCode.NODE_CRASHED, ErrorCode.CRASH_LOOP, ErrorCode.NODE_START_FAILED),
}
_SYMPTOM_BY_CODE = {code: symptom for symptom, codes in _CODES_BY_SYMPTOM.items() for code in codes}

# By the pattern or the name of a transaction anomaly. Any other keeps its name.
_SYMPTOM_BY_ANOMALY = {
    "stale-read": STALE_READ,
    "own-write-missed": STALE_READ,
    "lost-write": LOST_WRITES,
    "duplicate-elements": DUPLICATE,
    "G1a": FAILED_WRITE_APPLIED,
    "phantom": UNWRITTEN_VALUE,
    "future-read": UNWRITTEN_VALUE,
}
# These only say that no order explains a result, so the operation tells more than the code.
_ORDER_CODES = frozenset(
    {FindingCode.REAL_TIME_CONFLICT, FindingCode.NOT_LINEARIZABLE, FindingCode.CIRCULAR_DEPENDENCY}
)
_SYMPTOM_BY_OPERATION = {"read": STALE_READ, "get": STALE_READ, "cas": WRONG_CAS}
_PROMISE_BY_CHECK = {
    "availability": Promise.RECOVERY,
    "node-crashes": Promise.RECOVERY,
    "convergence": Promise.REPLICAS,
    "limits": Promise.FAILOVER,
}
# These say nothing about the violation, but the user has named the check.
_UNSPECIFIC_CODES = frozenset({FindingCode.CUSTOM, FindingCode.EXPECTED_VIOLATION_MISSING})


def is_missing_failover(finding: Finding) -> bool:
    """Return whether a finding says that, in an episode, the other nodes did not take over."""
    return finding.code == FindingCode.TOO_FEW_OPERATIONS and "episodes" in finding.details


def classify_finding(check: str, finding: Finding) -> Symptom:
    """Return the symptom of a violation that the check named `check` has found.

    >>> classify_finding("linearizable", Finding("real-time-conflict", "", {"operation": "read"}))
    Symptom(promise=<Promise.ANSWERS: 'answers'>, name='stale read')
    >>> classify_finding("invariants", Finding("election-safety", "")).name
    'election safety'
    """
    cause = str(finding.details.get(CAUSE_FIELD))
    if cause == FindingCode.LOST_UPDATE:
        return WRONG_CAS
    if symptom := _SYMPTOM_BY_CODE.get(cause):
        return symptom
    if check == "fresh-reads":  # It leaves what never appears to `lost-writes`.
        return STALE_READ
    operation = finding.identity.get("operation") or finding.details.get("operation")
    if finding.code in _ORDER_CODES:
        return _SYMPTOM_BY_OPERATION.get(str(operation), WRONG_ANSWER)
    if finding.code == FindingCode.LOST_UPDATE and operation == "cas":
        return WRONG_CAS
    if finding.code == FindingCode.TRANSACTION_ANOMALY:
        anomaly = str(finding.identity.get("pattern") or finding.identity.get("anomaly"))
        return _SYMPTOM_BY_ANOMALY.get(anomaly, Symptom(Promise.ANSWERS, anomaly))
    if symptom := _SYMPTOM_BY_CODE.get(finding.code):
        return symptom
    return Symptom(_PROMISE_BY_CHECK.get(check, Promise.ANSWERS), _choose_name(check, finding))


def _choose_name(check: str, finding: Finding) -> str:
    """Return the words for a finding that shares its symptom with no other code."""
    if finding.code in _UNSPECIFIC_CODES:
        return check
    if finding.code == ErrorCode.INVARIANT_VIOLATED:  # The rule has no name, only a message.
        return str(finding.identity.get("output") or "invariant violated").partition(":")[0]
    if name := finding.identity.get("anomaly") or finding.identity.get("guarantee"):
        return str(name)
    rule = find_rule(finding.code)
    if rule and rule.label:
        return rule.label
    return finding.code.replace("-", " ")
