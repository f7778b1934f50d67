"""A violation of one rule, and the anomaly that is drawn of it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.zookeeper.log import INDEX, Entry, Log
from weaklink.checker.zookeeper.request import Request, code_of, zxid
from weaklink.harness.contracts.checker import Anomaly, Edge
from weaklink.harness.fault_interval import FaultInterval, fault_words
from weaklink.harness.history import History
from weaklink.harness.op import INFO, INVOKE, WATCH

MOST_OPS = 500  # of a window, nearest to the operation that is wrong
HEADLINES = {  # by the names of findings
    "acknowledged write lost": "an acknowledged write was lost",
    "lost write passed over": "a session's write was lost, and its later writes went through",
    "refused write done": "a write took effect, though it was refused",
    "write reordered": "two writes took effect in the wrong order",
    "write reordered in its session": "a session's writes took effect out of order",
    "write seen before it was called": "a client saw a write before anybody had asked for it",
    "zxid used twice": "two writes were given the same zxid",
    "missed its own write": "a client did not see its own write",
    "read moved back": "a client read older data than it had already seen",
    "sync moved back": "a sync confirmed older data than its client had already seen",
    "read older than its session": "a client read data from before its session began",
    "stale sync": "a sync missed a write that had been acknowledged",
    "stale after sync": "a client read stale data after a sync",
    "state never committed": "a client read data that was never committed",
    "reply differs from the state": "a reply does not match what the log says",
    "torn multi": "only a part of a multi took effect",
    "sequence number wrong": "a sequential znode got the wrong number",
    "sequence number reused": "two sequential znodes got the same number",
    "ephemeral outlived its session": "an ephemeral znode outlived its session",
    "session ended early": "a session expired before its timeout",
    "request after its session's end": "a request was served after its session had ended",
    "lost watch": "a watch never fired, though its znode changed",
    "event twice": "a watch fired twice",
    "wrong event": "a watch reported the wrong change",
    "event after reply": "a client saw a change before its watch told it",
    "events out of order": "watches fired out of order",
    "event that nobody asked for": "a client got an event without a watch",
    "event without a change": "a watch fired, though nothing had changed",
    "event after its session's end": "a watch fired after its session had ended",
    "logs disagree": "two servers committed different entries at one place of the log",
    "epoch went back": "the log goes back to an earlier epoch",
    "zxid used twice in the log": "two entries of the log have the same zxid",
    "no order explains it": "a client got an answer that no order of the requests explains",
}


class Force(Struct, frozen=True):
    """Why one request comes before another: an edge of the picture."""

    source: Request
    target: Request
    kind: str
    label: str = ""


class Finding(Struct, frozen=True):
    """Rule `rule` (Z1 to Z11, W1 to W6) was broken in the way `name` says, at the request `at`
    (None: none that the history shows). `line` is the line at which that was complete."""

    rule: str
    name: str
    words: str
    at: Request | None
    line: int
    core: tuple[Request, ...] = ()
    forces: tuple[Force, ...] = ()
    zxids: tuple[int, ...] = ()  # of the entries of the log that bear on it, or these themselves:
    entries: tuple[Entry, ...] = ()

    @property
    def sentence(self) -> str:
        """The name, then what happened."""
        return f"{self.name}: {self.words}"

    @property
    def headline(self) -> str:
        """What a user of ZooKeeper would notice."""
        name = self.name.removesuffix(" after a move")
        moved = " after it moved to another server" if name != self.name else ""
        return HEADLINES.get(name, f"a guarantee of ZooKeeper is broken: {name}") + moved


def anomaly(
    finding: Finding, history: History, faults: Sequence[FaultInterval], log: Log | None = None
) -> Anomaly:
    """The anomaly of a finding: its sentence, and the operations and edges to draw; `log` has the
    entries that bear on it."""
    core = {r.at: r for r in (*finding.core, *([finding.at] if finding.at else []))}
    ops, line = history.ops, history.ops[finding.line].time if history.ops else 0
    times = [ops[at].time for at in core]
    ends = [ops[r.done].time for r in core.values() if r.done >= 0 and r.outcome != "info"]
    start = min(times, default=line)
    end = max([*times, *ends, line])
    at = finding.at.at if finding.at else _nearest(history, finding.line)
    near = _window(history, start, end, at, MOST_OPS)
    during = fault_words(faults, ops[at].time, end, start, ops[at].node) if at >= 0 else ""
    return Anomaly(
        sentence=finding.sentence + during,
        at=history.index(at),
        core=tuple(history.index(i) for i in sorted(core)) or (history.index(at),),
        ops=tuple(sorted({history.index(i) for i in (*near, *core)})),
        window=(start, end),
        edges=tuple(_edges(finding.forces, history)),
        seen=(history.index(finding.line),) if _is_event(history, finding.line) else (),
        name=finding.name if finding.rule else "",
        places=tuple(
            (history.index(r.at), f"zxid {zxid(r.position)}")
            for r in core.values()
            if r.position is not None
        ),
        notes=_notes(finding, log),
        headline=finding.headline,
    )


def _window(history: History, start: int, end: int, at: int, most: int) -> list[int]:
    """The invocations of clients that were open at some time from `start` to `end` (ns), at most
    `most` of them, those nearest to line `at` first (-1: nearest to `end`)."""
    ops, partner = history.ops, history.partner
    places = []
    for i, op in enumerate(ops):
        if op.time > end:
            break
        if op.type == INVOKE and isinstance(op.process, int):
            j = partner[i]
            if j < 0 or ops[j].type == INFO or ops[j].time >= start:
                places.append(i)
    middle = ops[at].time if at >= 0 else end
    places.sort(key=lambda i: (abs(ops[i].time - middle), i))
    return places[:most]


def _notes(finding: Finding, log: Log | None) -> tuple[str, ...]:
    notes = [
        f"log, entry {e.index} at zxid {zxid(e.position)}: {in_words(e)}" for e in finding.entries
    ]
    if log is not None and log.entries:
        notes += [_entry(log, z) for z in dict.fromkeys(finding.zxids)]
    return tuple(notes)


def _entry(log: Log, position: int) -> str:
    """A line of the log in words: "log at zxid 1:35: setData /a 5"."""
    entry = log.at(position)
    if entry is None:
        there = log.by_index.get(position & INDEX)
        if there is None:
            return f"log at zxid {zxid(position)}: not held by any node"
        there_at = zxid(there.position)
        has = f"the log has {in_words(there)} at zxid {there_at}"
        return f"log at zxid {zxid(position)}: not there; {has}"
    return f"log at zxid {zxid(position)}: {in_words(entry)}"


def in_words(entry: Entry) -> str:
    """An entry of the log in words."""
    parts = entry.value if isinstance(entry.value, (list, tuple)) else [entry.value]
    if entry.type == "multi":
        what = ", ".join(" ".join(str(part) for part in one[:2]) for one in parts)
    elif isinstance(entry.value, Mapping):
        what = " ".join(f"{name} {value}" for name, value in entry.value.items())
    else:
        what = " ".join(str(part) for part in parts if part not in (None, ""))
    is_known = entry.session is None or entry.session == entry.value
    whose = "" if is_known else f", of session {entry.session}"
    error = f", refused: {code_of(entry.error)}" if entry.error is not None else ""
    return f"{entry.type} {what}".strip() + whose + error


def _edges(forces: Iterable[Force], history: History) -> Iterable[Edge]:
    edges: dict[Any, Edge] = {}
    for force in forces:
        a, b = history.index(force.source.at), history.index(force.target.at)
        if a != b:
            edges.setdefault((a, b, force.kind), Edge(a, b, force.kind, force.label))
    return edges.values()


def _nearest(history: History, line: int) -> int:
    """The last invocation of a client before a line."""
    for i in range(min(line, len(history.ops) - 1), -1, -1):
        op = history.ops[i]
        if op.type == INVOKE and isinstance(op.process, int):
            return i
    return -1


def _is_event(history: History, line: int) -> bool:
    return 0 <= line < len(history.ops) and history.ops[line].process == WATCH
