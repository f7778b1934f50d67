"""Verify the graph of a transaction anomaly from what it shows, without the rest of the history.

`read_drawing` takes the transactions from the text of the cells, and the arrows from their labels
and end points. `verify_drawing` then asserts that:

- each step follows from its two ends, the other cells, and the steps that its sentence cites;
- the solid arrows are one cycle, of a shape that the level forbids;
- the transactions are invalid by themselves, which `transaction_orders` decides by brute force;
- the cycle needs every transaction and every step.

`list_smaller_cycles` finds the cycles that fewer of the drawn transactions show directly.

Nothing here uses the checker's code.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from itertools import combinations, pairwise, permutations, product
from math import inf
from typing import Any, NamedTuple

import networkx as nx

from tests.support.oracles.session_guarantees import GUARANTEES
from tests.support.oracles.transaction_orders import HIDDEN, DrawnTxn, MicroOp, has_valid_order
from weaklink.harness.history.history import Call
from weaklink.harness.report.plots.shapes import Point
from weaklink.harness.report.plots.transaction_layout import TransactionRow, lay_out_transactions
from weaklink.harness.report.proof_view import ProofView

KIND_BY_TERM = {
    "reads-from": "wr",
    "version order": "ww",
    "anti-dependency": "rw",
    "real-time order": "rt",
    "session order": "process",
}
OUTCOME_BY_CAPTION = {"aborted": "fail", "outcome unknown": "info"}


class End(NamedTuple):
    """A transaction's name, and the position of one of its cells, or None for all of it."""

    txn: str
    position: int | None


class Step(NamedTuple):
    """A numbered sentence and its arrow. One about a single read has no arrow."""

    kind: str
    source: End
    target: End
    sentence: str
    has_arrow: bool
    is_solid: bool
    is_supposed: bool = False

    @property
    def premises(self) -> list[int]:
        cited = re.search(r"\(see ([^)]*)\)", self.sentence)
        return [int(number) for number in re.findall(r"\d+", cited[1])] if cited else []


class Drawing(NamedTuple):
    level: str
    conclusion: str
    txns: dict[str, DrawnTxn]
    steps: dict[int, Step]


def read_drawing(view: ProofView) -> Drawing:
    """Return what the plot of an anomaly shows. The times are those of its timeline."""
    layout = lay_out_transactions(view)
    txns = {row.name.text: _read_row(row, view.calls[row.op]) for row in layout.rows}
    sentences = view.sentences
    steps = {}
    for arrow in layout.arrows:
        number, *condition, words = arrow.label.text.split(": ")
        kind = KIND_BY_TERM[words.split("(")[1][:-1]] if arrow.head else "conflict"
        source = _find_end(layout.rows, arrow.points[0])
        target = _find_end(layout.rows, arrow.head[0] if arrow.head else arrow.points[-1])
        is_solid = not arrow.edge.is_premise
        sentence = sentences[int(number) - 1]
        is_supposed = condition == ["supposed"]
        steps[int(number)] = Step(kind, source, target, sentence, True, is_solid, is_supposed)

    if not steps:  # The one sentence is about the one bold cell.
        (row,) = layout.rows
        (read,) = (End(row.name.text, i) for i, cell in enumerate(row.cells) if cell.is_cited)
        steps[1] = Step("", read, read, sentences[0], False, False)
    assert len(steps) == len(sentences)
    return Drawing(view.level, view.conclusion, txns, steps)


def _read_row(row: TransactionRow, call: Call) -> DrawnTxn:
    client, _, remark = row.caption.text.partition(", ")
    outcome = OUTCOME_BY_CAPTION.get(remark, "ok")
    cells = []
    for cell in row.cells:
        if read := re.fullmatch(r"read (?:key )?(\S+) → (.*)", cell.box.text):
            f = "r"
            key, text = read.groups()
        elif write := re.fullmatch(r"(write|append) (.*) to (?:key )?(\S+)", cell.box.text):
            verb, text, key = write.groups()
            f = "w" if verb == "write" else verb
        else:
            assert re.fullmatch(r"\+ \d+ on other keys", cell.box.text) and cell is row.cells[-1]
            continue
        value = HIDDEN if text == "?" else json.loads(text.replace("...", json.dumps(HIDDEN)))
        cells.append(MicroOp(f, key, value))
    end = inf if outcome == "info" else call.end_time
    start = (call.invoke.time, call.invoke.index)
    return DrawnTxn(client.partition(" →")[0], outcome, start, end, cells)


def _find_end(rows: Sequence[TransactionRow], point: Point) -> End:
    x, y = point
    for row in rows:
        boxes = [*enumerate(cell.box for cell in row.cells), (None, row.frame)]
        for position, box in boxes:
            if box.x < x < box.right and y in (box.y, box.bottom):
                return End(row.name.text, position)
    raise AssertionError(f"an arrow ends at {point}, where nothing is drawn")


def verify_drawing(drawing: Drawing) -> None:
    """Assert that a drawing proves its anomaly, and has nothing that the proof does not need."""
    if drawing.conclusion.startswith("No cycle"):
        _verify_wrong_read(drawing)
        return
    cycle = [step for step in drawing.steps.values() if step.is_solid]
    assert len(cycle) > 1
    assert all(step.has_arrow for step in drawing.steps.values())
    assert len({step.source.txn for step in cycle}) == len(cycle), "the cycle has a shortcut"
    for step, following in pairwise([*cycle, cycle[0]]):
        assert step.target.txn == following.source.txn, "the arrows are no cycle"
    assert _is_forbidden(cycle, drawing), "the level allows this cycle"
    assert _is_proof(drawing), "a step does not follow"
    assert not has_valid_order(drawing.txns, drawing.level), "the transactions are valid"

    reasons = nx.DiGraph({number: step.premises for number, step in drawing.steps.items()})
    assert nx.is_directed_acyclic_graph(reasons)
    for number, step in drawing.steps.items():
        assert step.is_solid or reasons.in_degree(number), f"step {number} is not needed"
    ends = {end.txn for step in drawing.steps.values() for end in (step.source, step.target)}
    for name in drawing.txns.keys() - ends:
        others = {
            other: _hide_unrepeatable_reads(drawing, other)
            for other in drawing.txns
            if other != name
        }
        assert not _is_proof(drawing._replace(txns=others)), f"{name} is not needed"


def _hide_unrepeatable_reads(drawing: Drawing, name: str) -> DrawnTxn:
    """Hide the reads that contradict an earlier one. They are another anomaly, and no evidence."""
    txn = drawing.txns[name]
    ends = {end for step in drawing.steps.values() for end in (step.source, step.target)}
    first_views: dict[str, list[Any]] = {}
    cells = list(txn.cells)
    for position, cell in enumerate(cells):
        if cell.f == "r":
            view = [value for value in cell.elements if value not in txn.list_written(cell.key)]
            if first_views.setdefault(cell.key, view[-1:]) != view[-1:]:
                if End(name, position) not in ends:
                    cells[position] = cell._replace(value=HIDDEN)
    return txn._replace(cells=cells)


def _is_forbidden(cycle: Sequence[Step], drawing: Drawing) -> bool:
    """Return whether the level forbids a cycle with these kinds of arrow (Adya 1999)."""
    level = drawing.level
    kinds = [step.kind for step in cycle]
    if level.endswith("snapshot isolation") and _is_lost_update(cycle, drawing):
        return True
    if level.endswith(("uncommitted", "committed")):
        return "rw" not in kinds
    if level.endswith(("view", "atomic", "causal", "parallel snapshot isolation", *GUARANTEES)):
        return kinds.count("rw") <= 1
    if level.endswith(("prefix", "snapshot isolation")):
        return ("rw", "rw") not in pairwise([*kinds, kinds[0]])
    return True


def _is_proof(drawing: Drawing) -> bool:
    prover = _Prover(drawing)
    return all(
        prover.follows(step)
        and step.is_supposed == bool(prover.list_suppositions(step))
        and not (step.is_solid and step.is_supposed)
        for step in drawing.steps.values()
    )


class _Prover:
    """The rules by which one step follows from the cells and from its premises."""

    def __init__(self, drawing: Drawing) -> None:
        self.txns = drawing.txns
        self.steps = drawing.steps
        self.level = drawing.level

    def cell(self, end: End) -> MicroOp:
        return self.txns[end.txn].cells[end.position]

    def list_reads(self, key: str) -> list[End]:
        return [
            End(name, position)
            for name, txn in self.txns.items()
            for position, cell in enumerate(txn.cells)
            if (cell.f, cell.key, txn.outcome) == ("r", key, "ok")
        ]

    def is_committed(self, name: str) -> bool:
        txn = self.txns[name]
        if txn.outcome != "info":
            return txn.outcome == "ok"
        writes = [cell for cell in txn.cells if cell.f != "r"]
        return any(
            self.cell(read).has(write.value)
            for write in writes
            for read in self.list_reads(write.key)
        )

    def premises_lead(self, step: Step, start: str, end: str) -> bool:
        graph = self.build_premise_graph(step)
        return start != end and start in graph and end in nx.descendants(graph, start)

    def build_premise_graph(self, step: Step) -> Any:
        premises = [self.steps[number] for number in step.premises]
        return nx.DiGraph([(premise.source.txn, premise.target.txn) for premise in premises])

    def list_suppositions(self, step: Step) -> set[tuple[str, str]]:
        """Return the orders that a step rests on, and that it neither proves nor refutes."""
        if step.sentence.startswith("Suppose"):
            return {(step.source.txn, step.target.txn)}
        inherited = set().union(*(self.list_suppositions(self.steps[n]) for n in step.premises))
        if "opposite order" in step.sentence:
            return inherited - {(step.target.txn, step.source.txn)}
        return inherited

    def follows(self, step: Step) -> bool:
        if not set(step.premises) <= set(self.steps):
            return False
        if not {step.source.txn, step.target.txn} <= set(self.txns):
            return False
        if not (self.is_committed(step.source.txn) and self.is_committed(step.target.txn)):
            return False
        if step.kind in ("rt", "process"):
            return self.follows_from_timeline(step)
        source = self.cell(step.source)
        target = self.cell(step.target)
        functions = "".join("r" if cell.f == "r" else "w" for cell in (source, target))
        if source.key != target.key or functions != step.kind:
            return False
        if step.kind == "wr":
            return target.has(source.value)
        if step.kind == "rw":
            return self.is_missed(step, source, target)
        return self.is_written_before(step, source, target)

    def follows_from_timeline(self, step: Step) -> bool:
        earlier = self.txns[step.source.txn]
        later = self.txns[step.target.txn]
        has_sessions = self.level.startswith(("strong session", "PRAM", *GUARANTEES))
        has_real_time = self.level.startswith(("strong", "strict", "linearizable"))
        if step.kind == "rt":
            return has_real_time and not has_sessions and earlier.finished_before(later)
        return (has_sessions or has_real_time) and earlier.ran_before(later)

    def is_missed(self, step: Step, read: MicroOp, write: MicroOp) -> bool:
        if read.value is None or (write.f == "append" and not read.has(write.value)):
            return True
        return any(
            read.version in txn.list_written(read.key)
            and self.premises_lead(step, name, step.target.txn)
            for name, txn in self.txns.items()
        )

    def is_written_before(self, step: Step, earlier: MicroOp, later: MicroOp) -> bool:
        if step.sentence.startswith("Suppose"):
            return True
        if "opposite order" in step.sentence:
            supposed = (self.list_suppositions(self.steps[number]) for number in step.premises)
            is_supposed = any((step.target.txn, step.source.txn) in orders for orders in supposed)
            return is_supposed and not nx.is_directed_acyclic_graph(self.build_premise_graph(step))
        if self.premises_lead(step, step.source.txn, step.target.txn):
            return self.level.endswith("snapshot isolation")  # Their lifetimes cannot overlap.
        return any(
            self.shows_write_order(step, read, earlier, later)
            for read in self.list_reads(earlier.key)
        )

    def shows_write_order(self, step: Step, end: End, earlier: MicroOp, later: MicroOp) -> bool:
        read = self.cell(end)
        if read.has(later.value) and self.premises_lead(step, step.source.txn, end.txn):
            return read.version == later.value or not read.has(earlier.value)
        if not read.has(earlier.value):
            return False
        if end.txn == step.target.txn and end.position < step.target.position:
            return True
        if later.f != "append":
            return False
        # A reader's own appends at the end of its list may only be buffered.
        reader = self.txns[end.txn]
        own = reader._replace(cells=reader.cells[: end.position]).list_written(read.key)
        elements = list(read.value)
        while elements and elements[-1] in own:
            elements.pop()
        if earlier.value not in elements:
            return False
        return later.value not in elements[: elements.index(earlier.value)]


def list_smaller_cycles(drawing: Drawing) -> set[str]:
    """Return Adya's name for each cycle of direct steps in an invalid subset of the transactions.

    A direct step cites no other. Of a list, only the last foreign element counts as read from.
    """
    names = set()
    for omitted in drawing.txns:
        txns = {name: txn for name, txn in drawing.txns.items() if name != omitted}
        if has_valid_order(txns, drawing.level):
            continue
        steps = _list_direct_steps(drawing._replace(txns=txns))
        graph = nx.DiGraph([(step.source.txn, step.target.txn) for step in steps])
        for nodes in nx.simple_cycles(graph):
            choices = [
                [step for step in steps if (step.source.txn, step.target.txn) == pair]
                for pair in pairwise([*nodes, nodes[0]])
            ]
            for cycle in product(*choices):
                if _is_forbidden(cycle, drawing):
                    names.add(_name_cycle(cycle, drawing))
    return names


def _list_direct_steps(drawing: Drawing) -> list[Step]:
    prover = _Prover(drawing)
    steps = []
    for (first, source), (second, target) in permutations(drawing.txns.items(), 2):
        client_order = "process" if source.client == target.client else "rt"
        steps.append(Step(client_order, End(first, None), End(second, None), "", True, True))
        for (i, start), (j, end) in product(enumerate(source.cells), enumerate(target.cells)):
            kind = "".join("r" if cell.f == "r" else "w" for cell in (start, end))
            own = target.list_written(end.key)
            foreign = [element for element in end.elements if element not in own]
            if kind == "rw" and source.outcome != "ok":
                continue
            if kind == "wr" and foreign[-1:] != [start.value]:
                continue
            if kind != "rr" and (kind != "ww" or end.f == "append"):
                steps.append(Step(kind, End(first, i), End(second, j), "", True, True))
    return list(filter(prover.follows, steps))


def _is_lost_update(cycle: Sequence[Step], drawing: Drawing) -> bool:
    """Return whether two transactions wrote a key, and the cycle has a read of it that missed."""
    missed = [step.source for step in cycle if step.kind == "rw"]
    keys = {drawing.txns[name].cells[position].key for name, position in missed}
    if len(cycle) != 2 or len(keys) != 1 or not {step.kind for step in cycle} <= {"rw", "ww"}:
        return False
    return all(drawing.txns[step.source.txn].list_written(*keys) for step in cycle)


def _name_cycle(cycle: Sequence[Step], drawing: Drawing) -> str:
    if _is_lost_update(cycle, drawing):
        return "lost-update"
    kinds = [step.kind for step in cycle]
    name = "G1c" if "wr" in kinds else "G0"
    if kinds.count("rw") == 1:
        name = "G-single"
    elif "rw" in kinds:
        name = "G2-item" if ("rw", "rw") in pairwise([*kinds, kinds[0]]) else "G-nonadjacent"
    if "rt" in kinds:
        return f"{name}-realtime"
    return f"{name}-process" if "process" in kinds else name


def _verify_wrong_read(drawing: Drawing) -> None:
    """Assert that one read is wrong in every order, and that the drawing has only its reasons."""
    (step,) = drawing.steps.values()
    assert step.kind == "conflict" or not step.has_arrow, "an arrow is drawn without a cycle"
    assert set(drawing.txns) == {step.source.txn, step.target.txn}
    reader = drawing.txns[step.target.txn]
    read = reader.cells[step.target.position]
    owner = drawing.txns[step.source.txn]
    other = owner.cells[step.source.position]
    assert (read.f, reader.outcome) == ("r", "ok")
    if "never written" in step.sentence:  # Only the whole history can confirm an absence.
        assert other is read or (other.key != read.key and read.has(other.value))
        return
    assert other.key == read.key
    elements = [element for element in read.elements if element != HIDDEN]
    if len(set(elements)) < len(elements) and "more than once" in step.sentence:
        return
    if other.f == "r":
        assert _reads_disagree(drawing, step), "the reads agree"
    elif owner is reader and "earlier append" not in step.sentence:
        earlier = reader._replace(cells=reader.cells[: step.target.position])
        own = earlier.list_written(read.key)
        if step.source.position > step.target.position:
            assert read.has(other.value)
        elif other.f == "w":
            assert read.value != own[-1]
        else:
            assert read.elements[-len(own) :] != own
    else:
        assert read.has(other.value)
        assert owner.outcome == "fail" or _is_partly_seen(owner, other, read)


def _is_partly_seen(writer: DrawnTxn, write: MicroOp, read: MicroOp) -> bool:
    written = writer.list_written(read.key)
    if write.f == "w":
        return written[-1] != write.value
    return list(dict.fromkeys(value for value in read.elements if value in written)) != written


def _reads_disagree(drawing: Drawing, step: Step) -> bool:
    """Return whether two reads differ in one transaction, or have different lists in common."""
    views = []
    for name, position in (step.source, step.target):
        txn = drawing.txns[name]
        read = txn.cells[position]
        own = txn._replace(cells=txn.cells[:position]).list_written(read.key)
        elements = list(read.elements)
        while elements and elements[-1] in own:
            elements.pop()
        views.append(elements)
    if "another of its reads" in step.sentence:
        return step.source.txn == step.target.txn and views[0] != views[1]
    # In lists that agree, an element is followed by the same one.
    successors = [pair for view in views for pair in pairwise([None, *view]) if HIDDEN not in pair]
    return any(a[0] == b[0] and a[1] != b[1] for a, b in combinations(successors, 2))
