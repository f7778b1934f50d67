"""Findings: the machine-readable reasons for `invalid` and `unknown` verdicts.

Programs read a finding's code and fields, never its message. Codes and identifying fields are
stored in failure signatures, so changing one makes known failures appear as new.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import Any, Self

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.error_codes import ErrorCode

IdentityValue = str | int | bool | None


class Finding(Struct, frozen=True, omit_defaults=True):
    """A violation, or the reason why a checker reached no verdict.

    Two findings are the same failure if their `code` and `identity` are equal.

    Attributes:
        code: A stable, kebab-case identifier. Weaklink's checkers use the members of `FindingCode`.
        message: A description for people. Its wording may change in any release.
        identity: The fields that distinguish different failures with the same code. They must not
            depend on the seed, so they exclude times, node names, keys and values.
        details: JSON-compatible fields that describe this occurrence.
        remedy: How to resolve an unknown verdict, or to allow a behavior that may be intended.
    """

    code: str
    message: str
    identity: dict[str, IdentityValue] = {}
    details: dict[str, Any] = {}
    remedy: str = ""

    def __post_init__(self) -> None:
        """Raise TypeError unless every identifying field is a str, int, bool or None."""
        for name, value in self.identity.items():
            if not isinstance(value, IdentityValue):
                raise TypeError(f"identifying field {name!r} must be a str, int or bool: {value!r}")

    def __str__(self) -> str:
        return self.message

    def has_name(self, name: str) -> bool:
        """Return whether `name` is this finding's code, or its transaction anomaly or pattern."""
        return name in (self.code, self.identity.get("anomaly"), self.identity.get("pattern"))


def list_remedies(findings: Iterable[Finding], message: str | None) -> list[str]:
    """Return the lines that follow a check's `message`, and say how to resolve its findings.

    Each distinct remedy appears once. After the first, it follows the message of its finding,
    unless `message` already contains that.

    >>> findings = [Finding("a", "no reads", remedy="Read."), Finding("b", "late", remedy="Wait.")]
    >>> list_remedies(findings * 2, "no reads")
    ['Read.', 'late', 'Wait.']
    """
    lines: list[str] = []
    seen = {""}
    for index, finding in enumerate(findings):
        if finding.remedy not in seen:
            seen.add(finding.remedy)
            if index and finding.message not in (message or ""):
                lines += finding.message.splitlines()[:1]
            lines += finding.remedy.splitlines()
    return lines


class BaseFindingCode(StrEnum):
    """An enum of codes, each followed by the names of its identifying fields."""

    identifying_fields: tuple[str, ...]

    def __new__(cls, value: str, *identifying_fields: str) -> Self:
        """Create an enum member from its code and the names of its identifying fields."""
        member = str.__new__(cls, value)
        member._value_ = value
        member.identifying_fields = identifying_fields
        return member

    def finding(self, message: str, /, *, remedy: str = "", **fields: Any) -> Finding:
        """Create a finding with this code, omitting fields that are None.

        Without a `remedy`, the finding gets its code's entry in `DEFAULT_REMEDIES`, if any.

        >>> finding = FindingCode.FAULT_NOT_APPLIED.finding("no kill", fault="kill", requested=3)
        >>> finding.code, finding.identity, finding.details
        ('fault-not-applied', {'fault': 'kill'}, {'requested': 3})
        """
        details = {name: value for name, value in fields.items() if value is not None}
        identity = {name: details.pop(name) for name in self.identifying_fields if name in details}
        return Finding(
            self.value, message, identity, details, remedy or DEFAULT_REMEDIES.get(self, "")
        )


class FindingCode(BaseFindingCode):
    """The codes of the built-in checkers. docs/reference/codes.md describes each of them."""

    # Any checker: no verdict
    TIME_LIMIT = "time-limit"
    MEMORY_LIMIT = "memory-limit"
    OUT_OF_MEMORY = "out-of-memory"
    SEARCH_LIMIT = "search-limit"
    CHECKER_CRASHED = "checker-crashed", "exception"
    MODEL_CRASHED = "model-crashed", "exception"
    WORKER_CRASHED = "worker-crashed"
    CHECK_NOT_RUN = "check-not-run"
    MALFORMED_HISTORY = "malformed-history"
    AMBIGUOUS_HISTORY = "ambiguous-history"
    INCOMPLETE_HISTORY = "incomplete-history"
    MISSING_FIELD = "missing-field", "field"
    TOO_FEW_OPERATIONS = "too-few-operations"
    NO_SUCCESSFUL_OPERATIONS = "no-successful-operations", "operation"
    OPERATION_NEVER_INVOKED = "operation-never-invoked", "operation"
    NOTHING_CHECKED = "nothing-checked"
    NO_FINAL_READ = "no-final-read"

    # Any checker: other results
    EXPECTED_VIOLATION_MISSING = "expected-violation-missing"
    CUSTOM = "custom", "message"

    # Faults, availability and convergence
    FAULT_NOT_SCHEDULED = "fault-not-scheduled", "fault"
    FAULT_NOT_APPLIED = "fault-not-applied", "fault"
    FAULT_NOT_HEALED = "fault-not-healed", "fault"
    FAULT_WITHOUT_EFFECT = "fault-without-effect", "fault"
    NO_OPERATION_DURING_FAULTS = "no-operation-during-faults"
    CLUSTER_STALLED = "cluster-stalled"
    MEMBER_NOT_BACK = "member-not-back"
    CLUSTER_OVERLOADED = "cluster-overloaded"
    LATENCY_TOO_HIGH = "latency-too-high", "operation", "phase", "bound"
    THROUGHPUT_TOO_LOW = "throughput-too-low", "operation", "phase"
    OUTAGE_TOO_LONG = "outage-too-long", "operation", "phase"
    LIMIT_NOT_MEASURED = "limit-not-measured", "operation", "phase", "bound"
    SERVICE_STOPPED = "service-stopped", "operations", "after_faults"
    NODE_STOPPED_SERVING = "node-stopped-serving", "operations", "after_faults"
    KEY_UNAVAILABLE = "key-unavailable", "after_faults"
    SUCCESS_RATE_COLLAPSED = "success-rate-collapsed"
    NODE_UNHEALTHY = "node-unhealthy", "after_faults"
    WRITE_WITHOUT_EFFECT = "write-without-effect", "after_faults"
    CLIENT_STUCK = "client-stuck", "after_faults"
    REQUEST_HUNG = "request-hung"
    BASELINE_FAILED = "baseline-failed", "operation"
    RECOVERED_LATE = "recovered-late"
    RECOVERY_NOT_OBSERVED = "recovery-not-observed"
    OUTAGE_AFTER_CORRUPTION = "outage-after-corruption"
    REPLICAS_DIVERGED = "replicas-diverged"
    REPLICA_BEHIND = "replica-behind"
    REPLICA_STATE_MISSING = "replica-state-missing"

    # Node reports
    TWO_LEADERS = "two-leaders"
    FORBIDDEN_LOG_LINE = "forbidden-log-line", "pattern"
    ASSERTION_FAILED = "assertion-failed", "assertion"
    UNREACHABLE_REACHED = "unreachable-reached", "assertion"
    NODE_REPORT_UNREADABLE = "node-report-unreadable"

    # Linearizability and bounded staleness
    NOT_LINEARIZABLE = "not-linearizable", "operation", "outcome"
    REAL_TIME_CONFLICT = "real-time-conflict", "operation", "outcome"
    SELF_CONTRADICTION = "self-contradiction", "operation", "outcome"
    CIRCULAR_DEPENDENCY = "circular-dependency", "operation", "outcome"
    UNWRITTEN_VALUE = "unwritten-value", "operation", "outcome"
    FUTURE_VALUE = "future-value", "operation", "outcome"
    FAILED_WRITE_VISIBLE = "failed-write-visible", "operation", "outcome"
    SPURIOUS_CAS_FAILURE = "spurious-cas-failure"
    DUPLICATE_RESULT = "duplicate-result", "operation", "outcome"
    DIVERGENT_READS = "divergent-reads"
    WRONG_VERSION = "wrong-version"
    VERSION_CONFLICT = "version-conflict"
    TOO_MANY_VERSIONS_BEHIND = "too-many-versions-behind"
    NON_MONOTONIC_READ = "non-monotonic-read"
    WRITES_REORDERED = "writes-reordered"
    REVISION_REUSED = "revision-reused"

    # Registers, counters, sets and queues
    LOST_UPDATE = "lost-update"
    COUNTER_TOO_HIGH = "counter-too-high"
    COUNTER_TOO_LOW = "counter-too-low"
    COUNTER_DECREASED = "counter-decreased"
    COUNTER_UNEXPLAINED = "counter-unexplained"
    WRONG_FINAL_SUM = "wrong-final-sum"
    ELEMENT_LOST = "element-lost"
    ELEMENT_MISSING_ON_NODE = "element-missing-on-node", "extent"
    ELEMENT_STALE = "element-stale"
    ELEMENT_DUPLICATED = "element-duplicated"
    ELEMENT_UNEXPECTED = "element-unexpected"
    ELEMENT_RESURRECTED = "element-resurrected"
    DUPLICATE_DELIVERY = "duplicate-delivery"
    DELIVERY_AFTER_ACK = "delivery-after-ack"
    OUT_OF_ORDER_DELIVERY = "out-of-order-delivery"
    FALSE_EMPTY = "false-empty"

    # Transactions
    TRANSACTION_ANOMALY = "transaction-anomaly", "anomaly", "pattern"

    # Jepsen and Maelstrom workloads
    LONG_FORK = "long-fork"
    EARLIER_WRITE_MISSING = "earlier-write-missing"
    CAUSAL_WRONG_LINK = "causal-wrong-link"
    CAUSAL_WRONG_VALUE = "causal-wrong-value"
    WRITE_SKEW = "write-skew"
    BANK_UNKNOWN_ACCOUNT = "bank-unknown-account"
    BANK_MISSING_BALANCE = "bank-missing-balance"
    BANK_WRONG_TOTAL = "bank-wrong-total"
    BANK_UNEXPLAINED_BALANCE = "bank-unexplained-balance"
    BANK_NEGATIVE_BALANCE = "bank-negative-balance"
    KAFKA_ANOMALY = "kafka-anomaly", "anomaly"
    MALFORMED_RESPONSE = "malformed-response"
    SUCCESS_RATE_TOO_LOW = "success-rate-too-low"
    WRONG_ECHO = "wrong-echo"

    # etcd
    ETCD_GUARANTEE_VIOLATED = "etcd-guarantee-violated", "guarantee"

    # ZooKeeper
    NO_VALID_ORDER = "no-valid-order"
    ZXID_REUSED = "zxid-reused"
    STALE_SYNC = "stale-sync"
    STALE_READ_AFTER_SYNC = "stale-read-after-sync"
    SESSION_WRITES_REORDERED = "session-writes-reordered"
    SESSION_WRITE_SKIPPED = "session-write-skipped"
    OWN_WRITE_MISSED = "own-write-missed"
    NON_MONOTONIC_SYNC = "non-monotonic-sync"
    NON_MONOTONIC_AFTER_MOVE = "non-monotonic-after-move", "operation"
    STATE_OLDER_THAN_SESSION = "state-older-than-session", "operation"
    REPLY_DIFFERS_FROM_LOG = "reply-differs-from-log"
    UNCOMMITTED_READ = "uncommitted-read"
    ACKNOWLEDGED_WRITE_LOST = "acknowledged-write-lost"
    LOGS_DIVERGED = "logs-diverged"
    LOG_EPOCH_DECREASED = "log-epoch-decreased"
    LOG_ZXID_REUSED = "log-zxid-reused"
    SESSION_EXPIRED_EARLY = "session-expired-early"
    REQUEST_AFTER_SESSION_END = "request-after-session-end"
    EPHEMERAL_OUTLIVED_SESSION = "ephemeral-outlived-session"
    SEQUENCE_NUMBER_WRONG = "sequence-number-wrong"
    SEQUENCE_NUMBER_REUSED = "sequence-number-reused"
    MULTI_NOT_ATOMIC = "multi-not-atomic"
    WATCH_EVENT_LATE = "watch-event-late"
    WATCH_EVENT_DUPLICATED = "watch-event-duplicated"
    WATCH_EVENT_WRONG = "watch-event-wrong"
    WATCH_EVENTS_REORDERED = "watch-events-reordered"
    WATCH_EVENT_LOST = "watch-event-lost"
    WATCH_EVENT_UNREQUESTED = "watch-event-unrequested"
    WATCH_EVENT_WITHOUT_CHANGE = "watch-event-without-change"
    WATCH_EVENT_AFTER_SESSION_END = "watch-event-after-session-end"

    # Locks and ZooKeeper recipes
    TWO_LOCK_HOLDERS = "two-lock-holders"
    TOKEN_REUSED = "token-reused"
    TOKEN_NOT_INCREASING = "token-not-increasing"
    STALE_HOLDER_WRITE = "stale-holder-write"
    PARTIAL_UPDATE_VISIBLE = "partial-update-visible"
    LOCK_ABANDONED = "lock-abandoned"
    NO_PROGRESS = "no-progress"
    OLDER_LEADER_ELECTED = "older-leader-elected"
    LEADER_OUTLIVED_SESSION = "leader-outlived-session"
    BARRIER_ENTERED_EARLY = "barrier-entered-early"
    BARRIER_LEFT_EARLY = "barrier-left-early"
    BARRIER_ROUNDS_OVERLAP = "barrier-rounds-overlap"
    CONFIG_MIXED = "config-mixed"
    CONFIG_NOT_READY = "config-not-ready"
    HERD_EFFECT = "herd-effect"
    WRONG_MESSAGE_COUNT = "wrong-message-count"


_LONGER_RUN = "Run for longer, with --time-limit or the plan's `time_limit`."

# How to resolve the findings that never show a violation, unless the checker knows more.
DEFAULT_REMEDIES: dict[str, str] = {
    FindingCode.TIME_LIMIT: "Check the history again with a longer time limit.",
    FindingCode.MEMORY_LIMIT: "Check the history again with a larger memory limit.",
    FindingCode.OUT_OF_MEMORY: "Free some memory, and check the history again with --jobs 1.",
    FindingCode.SEARCH_LIMIT: (
        "Check a shorter history, or use fewer clients, as with `concurrency: 3`."
    ),
    FindingCode.CHECKER_CRASHED: (
        "If the checker is your own, correct it. Otherwise report this as a bug in Weaklink, "
        "with the history."
    ),
    FindingCode.CLUSTER_OVERLOADED: (
        "Lower the load or the service times, or raise the bandwidth or the system's timeouts."
    ),
    FindingCode.MODEL_CRASHED: "Correct the model, so that it handles this operation.",
    FindingCode.WORKER_CRASHED: "Check the history again with --jobs 1.",
    FindingCode.CHECK_NOT_RUN: "Enable the check, or remove it from the plan's `expect`.",
    FindingCode.MALFORMED_HISTORY: (
        "Correct the client that recorded the operation, or choose a model that matches it. To "
        "rename an operation in a file, use a pair such as `--columns f.write=SET`."
    ),
    FindingCode.AMBIGUOUS_HISTORY: (
        "Record a history in which each value is written once, and the final reads succeed."
    ),
    FindingCode.INCOMPLETE_HISTORY: (
        "Start from an empty system, and record the requests of all clients and the complete "
        "logs of the nodes."
    ),
    FindingCode.MISSING_FIELD: (
        "Have the client record this field, or choose a check that does not need it."
    ),
    FindingCode.TOO_FEW_OPERATIONS: _LONGER_RUN,
    FindingCode.NO_SUCCESSFUL_OPERATIONS: (
        "Look up the operations' errors in the history. If faults caused them, run for longer "
        "with --time-limit."
    ),
    FindingCode.OPERATION_NEVER_INVOKED: _LONGER_RUN,
    FindingCode.NOTHING_CHECKED: (
        "Add `properties` to the plan. To test only for crashes and recovery, add "
        "`checkers: [availability]`."
    ),
    FindingCode.NO_FINAL_READ: (
        "End the history with a successful read. If the system was still recovering, give it "
        "more time in the plan, as with `recovery_time: 30s`."
    ),
    FindingCode.FAULT_NOT_SCHEDULED: (
        "Increase --time-limit, or schedule the fault earlier, as with `at: 1s`."
    ),
    FindingCode.FAULT_NOT_APPLIED: (
        "Correct the fault's `targets`, or see what this machine lacks with `weaklink doctor`.\n"
        "To pass without the fault, add `thresholds: {all_faults_applied: false}` to the plan."
    ),
    FindingCode.FAULT_NOT_HEALED: "Let the run finish, or give the fault a shorter `duration`.",
    FindingCode.FAULT_WITHOUT_EFFECT: (
        "Aim the fault at nodes and links that the workload uses, or increase its `duration`.\n"
        "To pass without the fault, add `thresholds: {all_faults_applied: false}` to the plan."
    ),
    FindingCode.NO_OPERATION_DURING_FAULTS: (
        "Increase the faults' `duration` or the plan's `rate`, or schedule a fault earlier, as "
        "with `at: 1s`."
    ),
    FindingCode.REPLICA_BEHIND: (
        "Give the replicas more time to catch up, as with `recovery_time: 30s` in the plan."
    ),
    FindingCode.REPLICA_STATE_MISSING: (
        "Check in the node's log that it was running, and that the system's `dump` works there. If "
        "it was still starting, give it more time, as with `recovery_time: 30s` in the plan."
    ),
    FindingCode.NODE_REPORT_UNREADABLE: (
        "Have the node append complete lines to a file that Weaklink may read. If a log pattern "
        "took too long, simplify it."
    ),
}


def find_crash_time(findings: Iterable[Finding]) -> Nanos | None:
    """Return the time of the last crash of a node that `findings` report, or None."""
    times = [
        finding.details["time_ns"]
        for finding in findings
        if finding.code == ErrorCode.NODE_CRASHED and "time_ns" in finding.details
    ]
    return max(times, default=None)
