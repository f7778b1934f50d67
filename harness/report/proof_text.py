"""Format the transactions and statements of an anomaly's proof, alike for every kind of report."""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import find_rule
from weaklink.checker.proof.proof import CONFLICT, ProofEdge
from weaklink.checker.proof.transaction_rules import state_transaction_rule
from weaklink.harness.base.text import join_with_conjunction, sanitize_line
from weaklink.harness.history.formatting import format_call_label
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


def find_cited_micro_ops(anomaly: Anomaly, op: int) -> dict[int, set[int]]:
    """Map the position of each cited micro-operation of a transaction to its cited elements."""
    cited: dict[int, set[int]] = {}
    for statement in anomaly.proof.edges:
        for citation in statement.citations:
            if citation.op == op and citation.position is not None:
                cited.setdefault(citation.position, set()).update(citation.elements)
    return cited


def format_op_label(anomaly: Anomaly, call: Call) -> str:
    """Format a short label. That of a transaction has all that the proof cites."""
    name = anomaly.proof.names.get(call.invoke.index)
    if name is None or not anomaly.proof.cites_micro_ops:
        return format_call_label(call)
    cited = find_cited_micro_ops(anomaly, call.invoke.index)
    count = len(list_micro_ops(call))
    parts = []
    for position in range(count):
        if count <= MAX_WHOLE_TRANSACTION or position in cited:
            parts.append(format_micro_op(call, position, cited.get(position, ())).text)
        elif position == 0 or position - 1 in cited:
            parts.append("…")
    return f"{name}: {', '.join(parts)} {_OUTCOME_SYMBOLS[call.outcome]}"


def format_arrow_label(index: int, statement: ProofEdge) -> str:
    """Format the label of a statement's edge, such as "2: did not see (anti-dependency)"."""
    if statement.kind == CONFLICT:
        return f"{index + 1}: contradicts"
    condition = "supposed: " if statement.is_supposed else ""
    meaning = f"{_ARROW_VERBS[statement.kind]} ({EDGE_KINDS[statement.kind].term})"
    return f"{index + 1}: {condition}{meaning}"


def list_arrow_meanings(anomaly: Anomaly) -> list[ArrowMeaning]:
    """Return the legend for the kinds of edge in a proof."""
    edges = [statement for statement in anomaly.proof.edges if statement.kind]
    meanings = []
    for kind in dict.fromkeys(statement.kind for statement in edges):
        if kind == CONFLICT:
            meanings.append(ArrowMeaning(kind, "these two contradict each other"))
        else:
            meanings.append(ArrowMeaning(kind, EDGE_KINDS[kind].title))
    if any(statement.is_premise for statement in edges):
        text = "dashed: not part of the cycle, but a reason for one of its steps"
        meanings.append(ArrowMeaning("", text, is_premise=True))
    if any(statement.is_supposed for statement in edges):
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


def format_violated_level(anomaly: Anomaly) -> str:
    """Format the level that a transaction anomaly violates, and the anomaly's name."""
    assert anomaly.finding is not None
    level = anomaly.finding.details["level"]
    return f'This violates the consistency level "{level}" (technical name: {anomaly.kind}).'


def format_statement(anomaly: Anomaly, statement: ProofEdge) -> str:
    """Format a statement as a sentence, with its premises, and any order that it only implies."""
    text = sanitize_line(statement.reason)
    if statement.premises:
        numbers = [str(index + 1) for index in statement.premises]
        text += f" (see {join_with_conjunction(numbers, 'and')})"
    if statement.kind in ("wr", "rw"):
        names = anomaly.proof.names
        text += f". So {names[statement.source.op]} comes before {names[statement.target.op]}"
    return f"{text[0].upper()}{text[1:]}."


def format_conclusion(anomaly: Anomaly) -> str:
    """Format the contradiction in a proof's cycle. Without a cycle, say that none is needed."""
    cycle = [statement for statement in anomaly.proof.edges if not statement.is_premise]
    if len(cycle) < 2:
        return "No cycle is needed: this is wrong in every order of the transactions."
    names = anomaly.proof.names
    path = " → ".join(names[statement.source.op] for statement in (*cycle, cycle[0]))
    return f"Each must precede the next, which is impossible: {path}."


def get_broken_rule(anomaly: Anomaly) -> str:
    """Return the rule in a few sentences, or "" if the anomaly's code has no single rule."""
    if anomaly.finding is None:
        return ""
    if anomaly.proof.cites_micro_ops:
        return state_transaction_rule(anomaly, str(anomaly.finding.details["level"]))
    rule = find_rule(anomaly.finding.code)
    return rule.statement if rule else ""
