"""ID generators: an ID that was given out twice."""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.checker.linearizability.decide.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.prove.explanation import Explanation, build_explanation
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.objects.kind import ObjectKind
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history.formatting import format_value


def format_headline(explanation: Explanation) -> str:
    """Name the ID."""
    return f"the id {format_value(explanation.culprit.result)} was given out twice"


def explain_contradiction(violation: KeyViolation, contradiction: Contradiction) -> Explanation:
    """Explain a contradiction whose `ops` are the two operations that received one ID."""
    first, second = contradiction.ops
    sentence = phrases.format_after(violation.history, second, first)
    return build_explanation(
        violation, FindingCode.DUPLICATE_RESULT, contradiction.ops, sentence, contradiction.kind
    )


def _argue(explanation: Explanation) -> Iterator[str]:
    if twins := explanation.find_same_result():
        names = explanation.join_names(twins[0], explanation.culprit)
        value = format_value(explanation.culprit.result)
        yield f"Whichever of {names} came second had to get a new ID. Both got {value}."


KINDS = (ObjectKind(("unique-ids",), None, format_headline, _argue),)
