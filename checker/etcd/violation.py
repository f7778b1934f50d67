"""A broken promise of etcd, and the words for what is in a report."""

from __future__ import annotations

from json import dumps

from msgspec import Struct

from weaklink.checker.base.violation import Rule, Violation
from weaklink.harness.base.durations import show
from weaklink.harness.base.errors import shortened
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.formats.etcd import (
    DELETE,
    PUT,
    Compact,
    Grant,
    KeyValue,
    Operation,
    Place,
    Range,
    Report,
    Request,
    Revoke,
    Step,
    Txn,
    Value,
    Watched,
)

# Each promise by its name, which for watches is etcd's own, and what it means that it is broken.
HEADLINES = {
    "linearizable": "An answer was out of date",
    "revision": "The revisions of the store do not add up",
    "range": "A read did not return what the store held",
    "transaction": "A transaction did not do what its conditions and steps say",
    "lease": "A lease and its keys did not end together",
    "compaction": "A revision was compacted too early, too late or not at all",
    "durable": "A write that was persisted is lost",
    "ordered": "A watch got events out of order",
    "unique": "A watch got an event twice",
    "atomic": "A watch got only a part of a revision at once",
    "reliable": "A watch missed an event, or got one that never happened",
    "resumable": "A watch did not begin at the revision that it asked for",
    "bookmarkable": "A progress notification was wrong",
    "prev-value": "An event had the wrong previous value",
    "is-create": "An event was wrong about whether its key was new",
    "filter": "A watch got an event that it had not asked for",
}


class Discrepancy(Struct, frozen=True):
    """What the replay finds: a promise that seems broken, first at `revision`. Only one that is
    sure becomes a violation.

    `operations` are the numbers of those that show it, the accused first.
    `watch` is the number of a watch and that of its response, from 1.
    `is_sure` says whether it holds whichever unanswered requests took effect; None where that
    depends on whether these were in doubt before its revision."""

    promise: str
    revision: int
    what: str
    operations: tuple[int, ...] = ()
    key: str | None = None
    expected: str = ""
    got: str = ""
    is_sure: bool | None = None
    watch: tuple[int, int] | None = None

    @property
    def violation(self) -> Violation:
        """The promise, what happened, and what should have."""
        compared = f": expected {self.expected}, got {self.got}" if self.expected else ""
        rule = Rule(Code.ETCD_GUARANTEE_VIOLATED, self.promise, HEADLINES[self.promise])
        fields = {"guarantee": self.promise, "revision": self.revision, "key": self.key}
        return Violation(rule, self.what + compared, fields=fields).named


def told(report: Report, finding: Discrepancy, times: int) -> dict[str, object]:
    """A finding as plain data, with the places in the report's files that show it."""
    places: list[tuple[Place, str | int, str]] = []
    if finding.watch:
        number, response = finding.watch
        what = f"{_watch(report.watch(number)[0])}, response {response}"
        places.append((report.watches.place(number), "", what))
    for number in finding.operations:
        op = report.operation(number)
        places.append((report.operations.place(number), op.output.member, _operation(op)))
    return {
        "promise": finding.promise,
        "sentence": finding.violation.words,
        "times": times,
        "revision": finding.revision,
        "key": finding.key,
        "expected": finding.expected or None,
        "got": finding.got or None,
        "places": [
            {
                "file": place.file,
                "line": place.line,
                "client": place.client,
                "member": None if member in ("", "0", 0) else str(member),
                "what": what,
            }
            for place, member, what in places
        ],
    }


def quoted(text: str) -> str:
    """A key or value, in quotes."""
    return dumps(shortened(text, 100), ensure_ascii=False)


def held(kv: KeyValue | None) -> str:
    """What a key holds.

    >>> held(KeyValue("a", Value("1"), 5, 2)), held(None)
    ('"1" (mod revision 5, version 2)', 'no key')
    """
    if kv is None:
        return "no key"
    version = f", version {kv.version}" if kv.version else ""
    return f"{_value(kv.value)} (mod revision {kv.mod_revision}{version})"


def change(key: str, value: Value | None) -> str:
    """A put, or a delete where there is no value."""
    return f"delete {quoted(key)}" if value is None else f"put {quoted(key)} = {_value(value)}"


def _value(value: Value) -> str:
    return f"hash {value.hash}" if value.hash else quoted(value.value)


def _watch(asked: Watched) -> str:
    start = f" from revision {asked.revision}" if asked.revision else ""
    return f"watch {'prefix ' * asked.with_prefix}{quoted(asked.key)}{start}"


def _operation(op: Operation) -> str:
    out = op.output
    revision = out.persisted_revision or out.revision
    answer = f"revision {revision}" if revision > 0 else "persisted" if out.persisted else "ok"
    if error := out.error or out.client_error:
        answer = f"error {quoted(error)}"
    return f"{_request(op.input.request)} -> {answer} ({show(op.call)} to {show(op.returned)})"


def _request(request: Request) -> str:
    if isinstance(request, Range):
        end = f" to {quoted(request.end)}" if request.end else ""
        limit = f" limit {request.limit}" if request.limit else ""
        revision = f" at revision {request.revision}" if request.revision else ""
        return f"range {quoted(request.start)}{end}{limit}{revision}"
    if isinstance(request, Txn):
        then, otherwise = (", ".join(map(_step, request.branch(f))) for f in (False, True))
        conditions = " and ".join(
            f"version({quoted(one.key)}) = {one.expected_version}"
            if one.expected_version
            else f"mod_revision({quoted(one.key)}) = {one.expected_revision}"
            for one in request.conditions or ()
        )
        if not conditions:
            return then
        return f"if {conditions} then {then or 'nothing'} else {otherwise or 'nothing'}"
    if isinstance(request, Grant | Revoke):
        return f"{'grant' if isinstance(request, Grant) else 'revoke'} lease {request.lease}"
    return f"compact {request.revision}" if isinstance(request, Compact) else "defragment"


def _step(step: Step) -> str:
    if step.type == PUT:
        lease = f" with lease {step.put.lease}" if step.put.lease else ""
        return change(step.put.key, step.put.value) + lease
    return change(step.delete.key, None) if step.type == DELETE else _request(step.range)
