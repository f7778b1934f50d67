"""Format the transactions and statements of an anomaly's proof, alike for every kind of report."""

from __future__ import annotations

from weaklink.harness.contracts.checker import Anomaly, ProofStatement
from weaklink.harness.history.formatting import (
    format_call_label,
    join_with_conjunction,
    sanitize_line,
)
from weaklink.harness.history.history import Call
from weaklink.harness.history.micro_op_text import format_micro_op, list_micro_ops
from weaklink.harness.history.op import FAIL, INFO, OK

MAX_WHOLE_TRANSACTION = 4  # The label of a longer one has only the cited micro-operations.
_OUTCOME_SYMBOLS = {OK: "✓", FAIL: "✗", INFO: "?"}


def find_cited_micro_ops(anomaly: Anomaly, op: int) -> dict[int, set[int]]:
    """Map the position of each cited micro-operation of a transaction to its cited elements."""
    cited: dict[int, set[int]] = {}
    for statement in anomaly.proof:
        for citation in statement.citations:
            if citation.op == op and citation.position is not None:
                cited.setdefault(citation.position, set()).update(citation.elements)
    return cited


def format_op_label(anomaly: Anomaly, call: Call) -> str:
    """Format a short label. That of a named transaction has all that the proof cites."""
    name = dict(anomaly.op_names).get(call.invoke.index)
    if name is None:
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


def format_statement_tag(index: int, statement: ProofStatement) -> str:
    """Format the label that an edge shares with its sentence, such as "2 rw"."""
    return f"{index + 1} {statement.kind}".rstrip()


def format_statement(statement: ProofStatement) -> str:
    """Format a statement as a sentence, with the numbers of its premises."""
    text = sanitize_line(statement.text)
    if statement.premises:
        numbers = [str(index + 1) for index in statement.premises]
        text += f" (see {join_with_conjunction(numbers, 'and')})"
    return f"{text[0].upper()}{text[1:]}."


def format_conclusion(anomaly: Anomaly) -> str:
    """Format the contradiction in a proof's cycle. Return "" if it has no cycle."""
    cycle = [statement for statement in anomaly.proof if not statement.is_premise]
    if len(cycle) < 2:
        return ""
    names = dict(anomaly.op_names)
    path = " → ".join(names[statement.source.op] for statement in (*cycle, cycle[0]))
    return f"Each must precede the next, which is impossible: {path}."
