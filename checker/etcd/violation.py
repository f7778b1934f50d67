"""Violations of etcd's guarantees, and the formatting of the requests in a report."""

from __future__ import annotations

from json import dumps

from msgspec import Struct

from weaklink.checker.base.violation import Violation
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.importers.etcd_report import (
    DELETE,
    PUT,
    CompactRequest,
    EtcdKeyValue,
    EtcdOperation,
    EtcdReport,
    LeaseGrantRequest,
    LeaseRevokeRequest,
    RangeRequest,
    ReportLocation,
    RequestBody,
    TxnOperation,
    TxnRequest,
    ValueOrHash,
    WatchRequest,
)

# The headline for a violation of each guarantee. The watch guarantees have etcd's own names.
HEADLINES = {
    "linearizable": "A response was stale",
    "revision": "The revisions of the store are inconsistent",
    "range": "A read did not return what the store held",
    "transaction": "A transaction's result does not match its conditions and steps",
    "lease": "A lease and its keys were not removed together",
    "compaction": "A revision was compacted too early, too late or not at all",
    "durable": "A write that was persisted is lost",
    "ordered": "A watch got events out of order",
    "unique": "A watch got an event twice",
    "atomic": "A watch got only part of a revision in one response",
    "reliable": "A watch missed an event, or got one that never happened",
    "resumable": "A watch did not start at the requested revision",
    "bookmarkable": "A progress notification was wrong",
    "prev-value": "An event had the wrong previous value",
    "is-create": "An event was wrong about whether its key was new",
    "filter": "A watch got an event outside its key range",
}


class EtcdDiscrepancy(Struct, frozen=True):
    """An apparent violation of a guarantee. It is reported only once it is certain.

    Attributes:
        revision: The first revision that is affected.
        op_ids: The operations that show the discrepancy, starting with the incorrect one.
        is_certain: Whether it holds whichever unanswered requests took effect. None means that it
            is certain unless an ambiguous gap comes at or before `revision`.
        watch: The index of a watch, and the 1-based number of its response.
    """

    guarantee: str
    revision: int
    message: str
    op_ids: tuple[int, ...] = ()
    key: str | None = None
    expected: str = ""
    actual: str = ""
    is_certain: bool | None = None
    watch: tuple[int, int] | None = None

    @property
    def violation(self) -> Violation:
        """The discrepancy as a `Violation`, with the expected and actual values."""
        comparison = f": expected {self.expected}, got {self.actual}" if self.expected else ""
        rule = FindingCode.ETCD_GUARANTEE_VIOLATED.rule.reword(
            label=self.guarantee, headline=HEADLINES[self.guarantee]
        )
        fields = {"guarantee": self.guarantee, "revision": self.revision, "key": self.key}
        return Violation(rule, self.message + comparison, fields=fields).with_rule_name


def serialize_discrepancy(
    report: EtcdReport, discrepancy: EtcdDiscrepancy, count: int
) -> dict[str, object]:
    """Convert a discrepancy to JSON data, with the locations in the report that show it.

    `count` is the total number of discrepancies for the same guarantee.
    """
    locations: list[tuple[ReportLocation, str | int, str]] = []
    if discrepancy.watch:
        index, response = discrepancy.watch
        description = f"{_format_watch(report.read_watch(index)[0])}, response {response}"
        locations.append((report.watches.locate(index), "", description))
    for index in discrepancy.op_ids:
        op = report.read_operation(index)
        locations.append((report.operations.locate(index), op.output.member, _format_operation(op)))
    return {
        "guarantee": discrepancy.guarantee,
        "message": discrepancy.violation.full_message,
        "count": count,
        "revision": discrepancy.revision,
        "key": discrepancy.key,
        "expected": discrepancy.expected or None,
        "actual": discrepancy.actual or None,
        "locations": [
            {
                "file": location.file,
                "line": location.line,
                "client": location.client,
                "member": None if member in ("", "0", 0) else str(member),
                "description": description,
            }
            for location, member, description in locations
        ],
    }


def quote_text(text: str) -> str:
    """Quote a key or value, truncating it if it is long."""
    return dumps(truncate_middle(text, 100), ensure_ascii=False)


def format_kv(kv: EtcdKeyValue | None) -> str:
    """Format the value, mod revision and version of a key.

    >>> format_kv(EtcdKeyValue("a", ValueOrHash("1"), 5, 2)), format_kv(None)
    ('"1" (mod revision 5, version 2)', 'no key')
    """
    if kv is None:
        return "no key"
    version = f", version {kv.version}" if kv.version else ""
    return f"{_format_value(kv.value)} (mod revision {kv.mod_revision}{version})"


def format_change(key: str, value: ValueOrHash | None) -> str:
    """Format a change to a key as `put KEY = VALUE`, or as `delete KEY` if `value` is None."""
    return (
        f"delete {quote_text(key)}"
        if value is None
        else f"put {quote_text(key)} = {_format_value(value)}"
    )


def _format_value(value: ValueOrHash) -> str:
    return f"hash {value.hash}" if value.hash else quote_text(value.value)


def _format_watch(request: WatchRequest) -> str:
    start = f" from revision {request.revision}" if request.revision else ""
    scope = "prefix " if request.with_prefix else ""
    return f"watch {scope}{quote_text(request.key)}{start}"


def _format_operation(op: EtcdOperation) -> str:
    output = op.output
    revision = output.persisted_revision or output.revision
    if error := output.error or output.client_error:
        outcome = f"error {quote_text(error)}"
    elif revision > 0:
        outcome = f"revision {revision}"
    else:
        outcome = "persisted" if output.persisted else "ok"
    return (
        f"{_format_request(op.input.request)} -> {outcome} ({format_duration(op.call)} to "
        f"{format_duration(op.returned)})"
    )


def _format_request(request: RequestBody) -> str:
    if isinstance(request, RangeRequest):
        end = f" to {quote_text(request.end)}" if request.end else ""
        limit = f" limit {request.limit}" if request.limit else ""
        revision = f" at revision {request.revision}" if request.revision else ""
        return f"range {quote_text(request.start)}{end}{limit}{revision}"
    if isinstance(request, TxnRequest):
        on_success, on_failure = (
            ", ".join(map(_format_txn_step, request.branch(has_failed)))
            for has_failed in (False, True)
        )
        conditions = " and ".join(
            f"version({quote_text(cond.key)}) = {cond.expected_version}"
            if cond.expected_version
            else f"mod_revision({quote_text(cond.key)}) = {cond.expected_revision}"
            for cond in request.conditions or ()
        )
        if not conditions:
            return on_success
        return f"if {conditions} then {on_success or 'nothing'} else {on_failure or 'nothing'}"
    if isinstance(request, LeaseGrantRequest | LeaseRevokeRequest):
        return (
            f"{'grant' if isinstance(request, LeaseGrantRequest) else 'revoke'} lease "
            f"{request.lease}"
        )
    return f"compact {request.revision}" if isinstance(request, CompactRequest) else "defragment"


def _format_txn_step(step: TxnOperation) -> str:
    if step.type == PUT:
        lease = f" with lease {step.put.lease}" if step.put.lease else ""
        return format_change(step.put.key, step.put.value) + lease
    return (
        format_change(step.delete.key, None) if step.type == DELETE else _format_request(step.range)
    )
