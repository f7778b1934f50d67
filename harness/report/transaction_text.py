"""Put the transactions and edges of a proof into words, alike for every kind of report."""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct

from weaklink.checker.proof.proof import CONFLICT, Proof, ProofEdge
from weaklink.harness.base.text import join_with_conjunction, sanitize_line
from weaklink.harness.history.history import Call
from weaklink.harness.history.micro_op_text import format_micro_op, list_micro_ops
from weaklink.harness.history.op import FAIL, INFO, OK
from weaklink.harness.report.edge_kinds import EDGE_KINDS

MAX_WHOLE_TRANSACTION = 4  # The label of a longer one has only the cited micro-operations.
_OUTCOME_SYMBOLS = {OK: "✓", FAIL: "✗", INFO: "?"}
_ARROW_VERBS = {  # Each reads as a sentence, from an arrow's start to its end.
    "wr": "was seen by",
    "ww": "written before",
    "rw": "did not see",
    "rt": "finished before",
    "process": "ran before",
}


class ArrowMeaning(Struct, frozen=True):
    """An entry in the legend of a proof. `kind` and `is_premise` are as in a ProofEdge."""

    kind: str
    text: str
    is_premise: bool = False


def find_cited_micro_ops(proof: Proof, op: int) -> dict[int, set[int]]:
    """Map the position of each cited micro-operation of a transaction to its cited elements."""
    cited: dict[int, set[int]] = {}
    for edge in proof.edges:
        for citation in edge.citations:
            if citation.op == op and citation.position is not None:
                cited.setdefault(citation.position, set()).update(citation.elements)
    return cited


def format_transaction(proof: Proof, call: Call) -> str:
    """Format a transaction briefly, but with all that the proof cites."""
    cited = find_cited_micro_ops(proof, call.invoke.index)
    count = len(list_micro_ops(call))
    parts = []
    for position in range(count):
        if count <= MAX_WHOLE_TRANSACTION or position in cited:
            parts.append(format_micro_op(call, position, cited.get(position, ())).text)
        elif position == 0 or position - 1 in cited:
            parts.append("…")
    return f"{', '.join(parts)} {_OUTCOME_SYMBOLS[call.outcome]}"


def format_arrow_label(index: int, edge: ProofEdge) -> str:
    """Format the label of an edge, such as "2: did not see (anti-dependency)"."""
    if edge.kind == CONFLICT:
        return f"{index + 1}: contradicts"
    condition = "supposed: " if edge.is_supposed else ""
    meaning = f"{_ARROW_VERBS[edge.kind]} ({EDGE_KINDS[edge.kind].term})"
    return f"{index + 1}: {condition}{meaning}"


def list_arrow_meanings(proof: Proof) -> list[ArrowMeaning]:
    """Return the legend for the kinds of edge in a proof."""
    edges = [edge for edge in proof.edges if edge.kind]
    meanings = []
    for kind in dict.fromkeys(edge.kind for edge in edges):
        if kind == CONFLICT:
            meanings.append(ArrowMeaning(kind, "these two contradict each other"))
        else:
            meanings.append(ArrowMeaning(kind, EDGE_KINDS[kind].title))
    if any(edge.is_premise for edge in edges):
        text = "dashed: not part of the cycle, but a reason for one of its steps"
        meanings.append(ArrowMeaning("", text, is_premise=True))
    if any(edge.is_supposed for edge in edges):
        text = "supposed: holds only in an order that the proof tries, and finds impossible"
        meanings.append(ArrowMeaning("", text, is_premise=True))
    return meanings


def describe_notation(cell_texts: Collection[str]) -> str:
    """Explain the notation of the micro-operations that a graph shows."""
    sentence = "Each row is a transaction, with its reads and writes in order."
    if any(text.startswith("append ") for text in cell_texts):
        sentence += " Each key holds a list, and an append adds to its end."
    if any(text.endswith("→ null") for text in cell_texts):
        sentence += ' "null" means that the key had no value yet.'
    if any("..., " in text for text in cell_texts):
        sentence += ' In a list, "..." hides only elements that no transaction here appended.'
    return sentence


def format_sentence(proof: Proof, edge: ProofEdge) -> str:
    """Format an edge as a sentence, with its premises, and any order that it only implies."""
    text = sanitize_line(edge.reason)
    if edge.premises:
        numbers = [str(index + 1) for index in edge.premises]
        text += f" (see {join_with_conjunction(numbers, 'and')})"
    if edge.kind in ("wr", "rw"):
        names = proof.names
        text += f". So {names[edge.source.op]} comes before {names[edge.target.op]}"
    return f"{text[0].upper()}{text[1:]}."


def format_conclusion(proof: Proof) -> str:
    """Format the contradiction in a proof's cycle. Without a cycle, say that none is needed."""
    cycle = [edge for edge in proof.edges if not edge.is_premise]
    if len(cycle) < 2:
        return "No cycle is needed: this is wrong in every order of the transactions."
    names = proof.names
    path = " → ".join(names[edge.source.op] for edge in (*cycle, cycle[0]))
    return f"Each must precede the next, which is impossible: {path}."
