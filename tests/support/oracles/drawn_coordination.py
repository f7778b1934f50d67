"""What the plot of a ZooKeeper, recipe or lock anomaly shows, and the shape of a valid proof.

`draw` copies the highlighted operations and events out of a history, and the oracles see nothing
else of it. A position in the servers' log is known only if a label shows it. These oracles share no
code with the checkers.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from math import inf
from typing import Any, Protocol

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.exhibits import QuotedLogEntry
from weaklink.harness.history.history import History

ZXID = r"(\d+(?::\d+)?)"


class DrawnItem(Struct, frozen=True):
    """An operation, or an event that a client was told of.

    Attributes:
        name: The operation's letter, or "" for an event.
        outcome: "ok", "fail", "info" or "event".
        end: The time of the response, or infinity if there was none.
        last_line: The index of the response or of the event, which orders what one client received.
        failed_step: The step of a multi that its error names, or 0.
        zxid: The position that its label shows.
        action: The word with which that label begins, such as "entered".
    """

    name: str
    index: int
    f: str
    argument: Any
    result: Any
    outcome: str
    error: Any
    failed_step: int
    observed: Any
    process: Any
    key: Any
    session: Any
    seq: int | None
    start: float
    end: float
    last_line: float
    zxid: int | None
    action: str


class DrawnArrow(Struct, frozen=True):
    source: DrawnItem
    target: DrawnItem
    kind: str
    label: str
    evidence: tuple[DrawnItem, ...]


class DrawnLogEntry(Struct, frozen=True):
    """A box in the excerpt of the logs. `node` is "" for the log on which the servers agree."""

    node: str
    index: int
    zxid: int
    text: str


class AnomalyDrawing(Struct, frozen=True):
    ops: list[DrawnItem]
    events: list[DrawnItem]
    arrows: list[DrawnArrow]
    notes: tuple[str, ...]
    description: str
    log: list[DrawnLogEntry]

    def find_note(self, pattern: str) -> re.Match[str] | None:
        """Return the first match of a regular expression in the notes."""
        return next(filter(None, (re.search(pattern, note) for note in self.notes)), None)


class ProofRules(Protocol):
    """The guarantees of one kind of object."""

    def follows(self, arrow: DrawnArrow, drawing: AnomalyDrawing) -> bool:
        """Return whether an arrow follows from its ends, its evidence and the notes."""

    def is_invalid(self, drawing: AnomalyDrawing) -> bool:
        """Return whether all the operations together violate a guarantee, ignoring the arrows."""


def parse_zxid(text: str) -> int:
    epoch, _, counter = text.rpartition(":")
    return int(epoch or 0) << 32 | int(counter)


def draw(anomaly: Anomaly, history: History) -> AnomalyDrawing:
    """Return what the plot of an anomaly shows."""
    labels = anomaly.proof.positions
    completions = {call.invoke.index: call.completion for call in history.calls}
    letters = anomaly.proof.names
    items = {}
    for index in (*anomaly.proof.ops, *anomaly.proof.events):
        first = history.ops[index]
        last = completions.get(index) or first
        outcome = "info" if last is first else last.type
        if index not in letters:
            outcome = "event"
        has_end = outcome != "info"
        position = re.fullmatch(rf"(?:(\w+) at )?(?:zxid|revision) {ZXID}", labels.get(index, ""))
        step = re.search(r"operation (\d+)", str(last.error))
        items[index] = DrawnItem(
            name=letters.get(index, ""),
            index=index,
            f=first.f,
            argument=first.value,
            result=last.value if outcome == "ok" else None,
            outcome=outcome,
            error=last.code,
            failed_step=int(step[1]) if step else 0,
            observed=last.observed,
            process=first.process,
            key=None if first.key is UNSET else first.key,
            session=None if last.session is UNSET else last.session,
            seq=None if last.seq is UNSET else last.seq,
            start=first.time,
            end=last.time if has_end else inf,
            last_line=last.index if has_end else inf,
            zxid=parse_zxid(position[2]) if position else None,
            action=(position[1] or "") if position else "",
        )
    arrows = [
        DrawnArrow(
            items[edge.source.op],
            items[edge.target.op],
            edge.kind,
            edge.reason,
            tuple(items[cited.op] for cited in edge.evidence),
        )
        for edge in anomaly.proof.edges
    ]
    ops = [items[index] for index in sorted(anomaly.proof.ops)]
    events = [items[index] for index in anomaly.proof.events]
    log = []
    for entry in anomaly.proof.list_exhibits(QuotedLogEntry):
        place = re.fullmatch(rf"entry (\d+), zxid {ZXID}", entry.place)
        assert place is not None
        log.append(DrawnLogEntry(entry.node, int(place[1]), parse_zxid(place[2]), entry.text))
    return AnomalyDrawing(ops, events, arrows, anomaly.proof.notes, anomaly.description, log)


def find_flaws(drawing: AnomalyDrawing, rules: ProofRules) -> list[str]:
    """Return the ways in which a drawing fails to prove a violation of `rules`."""
    flaws = []
    if not rules.is_invalid(drawing):
        flaws.append("the operations are not invalid by themselves")
    arrows = drawing.arrows
    if not arrows:
        return flaws

    sources = [arrow.source for arrow in arrows]
    if [arrow.target for arrow in arrows] != [*sources[1:], sources[0]]:
        flaws.append("the arrows are not a cycle")
    if len(arrows) < 2 or len({source.index for source in sources}) < len(sources):
        flaws.append("the cycle is not simple")
    used = [item for arrow in arrows for item in (arrow.source, *arrow.evidence)]
    flaws += [f"the cycle does not need {op.name}" for op in drawing.ops if op not in used]
    for arrow in arrows:
        flaws += _find_arrow_flaws(arrow, drawing, rules)
    return flaws


def _find_arrow_flaws(arrow: DrawnArrow, drawing: AnomalyDrawing, rules: ProofRules) -> list[str]:
    flaws = []
    if not rules.follows(arrow, drawing):
        flaws.append(f"this does not follow: {arrow.label}")
    for item in arrow.evidence:
        others = tuple(other for other in arrow.evidence if other is not item)
        reduced = DrawnArrow(arrow.source, arrow.target, arrow.kind, arrow.label, others)
        if rules.follows(reduced, drawing):
            flaws.append(f"this has superfluous evidence: {arrow.label}")
    cited = {item.name for item in (arrow.source, arrow.target, *arrow.evidence)}
    if not arrow.label.endswith(".") or set(re.findall(r"\b[A-Z]\b", arrow.label)) - cited:
        flaws.append(f"this is not a sentence about its own operations: {arrow.label}")
    return flaws


def is_below(first: DrawnItem, second: DrawnItem) -> bool:
    """Return whether the labels of two items show that the first has the lower zxid."""
    return first.zxid is not None and second.zxid is not None and first.zxid < second.zxid


def is_at_most(first: DrawnItem, second: DrawnItem) -> bool:
    """Return whether the labels of two items show that the first does not have a higher zxid."""
    return first.zxid is not None and second.zxid is not None and first.zxid <= second.zxid


def select(items: Sequence[DrawnItem], *names: str) -> list[DrawnItem]:
    """Return the operations or events whose `f` is one of `names`."""
    return [item for item in items if item.f in names]


def iter_damaged_drawings(drawing: AnomalyDrawing) -> Iterator[tuple[str, AnomalyDrawing]]:
    """Yield copies of a drawing with a cycle, each with a missing, reversed or superfluous part."""
    arrows = drawing.arrows
    bystander = replace((drawing.ops or drawing.events)[0], name="Z", index=-1)
    yield "a bystander", replace(drawing, ops=[*drawing.ops, bystander])
    opposite = [replace(arrow, source=arrow.target, target=arrow.source) for arrow in arrows]
    if len({arrow.kind for arrow in arrows}) > 1:  # Otherwise the cycle may be symmetric.
        yield "a reversed cycle", replace(drawing, arrows=opposite[::-1])

    for position, arrow in enumerate(arrows):
        variants = {
            "a missing arrow": [],
            "a reversed arrow": [opposite[position]],
            "superfluous evidence": [replace(arrow, evidence=(*arrow.evidence, bystander))],
        }
        if arrow.evidence:
            variants["missing evidence"] = [replace(arrow, evidence=arrow.evidence[1:])]
        for damage, changed in variants.items():
            damaged = [*arrows[:position], *changed, *arrows[position + 1 :]]
            yield damage, replace(drawing, arrows=damaged)
