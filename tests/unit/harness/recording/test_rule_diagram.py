"""The diagram of a violated rule has the steps that the rule cites, and their messages."""

from __future__ import annotations

import ast
import re
from typing import Any

import pytest
from msgspec import Struct

from tests.support.paths import ROOT
from weaklink.checker.proof.exhibits import SpaceTimeDiagram
from weaklink.harness.base.cited_steps import CitedStep
from weaklink.harness.base.durations import MS
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.interfaces.state_machine import Persist, Send
from weaklink.harness.recording.builder import RawRecording
from weaklink.harness.recording.recorded_steps import (
    MESSAGE,
    START,
    TIMER,
    RecordedMessage,
    RecordedStep,
    ValueFormatter,
)
from weaklink.harness.recording.recording import MessageOutcome, StateRecord
from weaklink.harness.recording.rule_diagram import MAX_ARROWS, RuleViolation, build_diagram
from weaklink.systems.craq.system import Craq


class Vote(Struct, frozen=True):
    term: int


# Each step has its index as its time. The last one violates the rule.
STEPS = [
    RecordedStep(0, "n1", START, []),
    RecordedStep(1, "n1", TIMER, "t", effects=[Persist(Vote(1)), Send("n2", Vote(1))]),
    RecordedStep(2, "n2", MESSAGE, Vote(1), "n1", cause=1),
    RecordedStep(3, "n1", TIMER, "t", effects=[Persist(Vote(5)), Send("n3", Vote(5))]),
    RecordedStep(4, "n1", START, [Vote(1)]),
    RecordedStep(5, "n1", TIMER, "t", effects=[Send("n2", Vote(2)), Send("n3", Vote(2))]),
]
MESSAGES = [
    RecordedMessage("n1", "n2", Vote(1), 1, MessageOutcome.DELIVERED, 2, "", 1, 2),
    RecordedMessage("n1", "n3", Vote(5), 3, MessageOutcome.DROPPED, None, "partition", 3),
    RecordedMessage("n1", "n2", Vote(2), 5, sending_step=5),
    RecordedMessage("n1", "n3", Vote(2), 5, sending_step=5),
]
TERMS = {0: "0", 1: "1", 2: "1", 3: "5", 4: "1", 5: "2"}


def draw(*citations: CitedStep, complete_from: int = 0, **options: Any) -> SpaceTimeDiagram:
    states = [StateRecord(i, STEPS[i].node, {"term": term}, i) for i, term in TERMS.items()]
    raw = RawRecording(("n1", "n2", "n3"), [], STEPS, options.pop("messages", MESSAGES), states)
    error = InvariantViolationError("n1 went back", code="terms", steps=citations, **options)
    formatter = ValueFormatter(lambda text: text.replace("secret", "***"))
    return build_diagram(raw, RuleViolation(error, 5, 6), complete_from, formatter)[0]


@pytest.mark.parametrize(
    ("citation", "time"),
    [
        (CitedStep.persisting("n1", Vote, "it"), 3),
        (CitedStep.persisting("n1", Vote, "it", first=True), 1),
        (CitedStep.persisting(None, Vote, "it", lambda vote: vote.term < 5), 1),
        (CitedStep.persisting("n2", Vote, "it"), None),
        (CitedStep.sending("n1", Vote, "it", to="n3", first=True), 3),
        (CitedStep.sending("n1", str, "it"), None),
        (CitedStep.receiving(None, Vote | str, "it", source="n1"), 2),
        (CitedStep.receiving(None, Vote, "it", source="n3"), None),
        (CitedStep.receiving("n1", str, "it"), None),  # A timer is no message.
        (CitedStep.reaching("n1", "term", 4, "it"), 3),
        (CitedStep.reaching("n1", "term", "1", "it"), 4),
        (CitedStep.reaching("n1", "term", 6, "it"), None),
    ],
)
def test_citation_selects_its_step(citation: CitedStep, time: int | None) -> None:
    cited = [step.time for step in draw(citation).steps if step.claim == "it"]
    assert cited == ([] if time is None else [time])


def test_diagram_has_the_restart_the_lost_message_and_the_wrong_one() -> None:
    vote = CitedStep.sending("n1", Vote, lambda v: f"votes in {v.term}", lambda v: v.term == 5)
    diagram = draw(vote, effect=Send("n3", Vote(2)))
    assert [(step.claim, step.changes, step.is_culprit) for step in diagram.steps] == [
        ("votes in 5", ("term 1 → 5",), False),
        ("restarts", ("term 5 → 1",), False),
        ("sends Vote to n3", ("term 1 → 2",), True),
    ]
    assert diagram.steps[0].actions[-1] == "sends Vote(term=5) to n3, which is lost (partition)"
    assert [(m.target, m.sending_step, m.is_lost, m.is_culprit) for m in diagram.messages] == [
        ("n3", 2, False, True),
        ("n3", 0, True, False),
    ]
    assert diagram.states == {"n1": {"term": "2"}}


def test_no_change_is_claimed_where_the_step_before_may_be_missing() -> None:
    diagram = draw(CitedStep.reaching("n1", "term", 4, "it"), complete_from=3)
    assert "it" not in [step.claim for step in diagram.steps]


def test_duplicate_is_shown_with_the_step_that_handled_the_first_copy() -> None:
    steps = [*STEPS[:3], RecordedStep(80 * MS, "n2", MESSAGE, Vote(1), "n1", cause=1)]
    raw = RawRecording(("n1", "n2"), [], steps, [])
    violation = RuleViolation(InvariantViolationError("counted twice"), 3, 4)
    diagram, _ = build_diagram(raw, violation, 0, ValueFormatter(lambda text: text))
    assert [step.actions for step in diagram.steps if step.node == "n2"] == [
        ("gets Vote(term=1) from n1",),
        ("gets Vote(term=1) from n1, as a duplicate, 80 ms late",),
    ]


def test_claims_are_redacted() -> None:
    assert draw(CitedStep.persisting("n1", Vote, "has a secret")).steps[0].claim == "has a ***"


def test_arrows_are_limited_and_keep_those_of_the_violating_step() -> None:
    diagram = draw(
        CitedStep.receiving("n2", Vote, "it"), messages=[*[MESSAGES[0]] * 20, *MESSAGES[2:]]
    )
    assert len(diagram.messages) == MAX_ARROWS
    assert diagram.messages[0].sent == 5


def test_every_rule_of_the_bundled_systems_cites_steps() -> None:
    errors = [
        (f"{path}:{call.lineno}", {keyword.arg for keyword in call.keywords})
        for path in ROOT.glob("systems/*/invariants/*.py")
        for call in ast.walk(ast.parse(path.read_text()))
        if isinstance(call, ast.Call) and ast.unparse(call.func) == "InvariantViolationError"
    ]
    assert len(errors) > 90
    assert [place for place, keywords in errors if "steps" not in keywords] == []


def test_every_bundled_rule_has_a_meaning() -> None:
    codes = {
        code
        for path in (ROOT / "systems").glob("*/invariants/*.py")
        for code in re.findall(r'code="([^"]+)"', path.read_text())
    }
    assert codes and codes <= Craq.rule_meanings.keys()


def test_restart_does_not_quote_the_last_record_on_the_disk() -> None:
    diagram = draw(CitedStep.persisting("n1", Vote, "it"))
    restart = next(step for step in diagram.steps if step.claim == "restarts")
    assert (restart.actions, restart.changes) == (
        ("recovers its state from its disk",),
        ("term 5 → 1",),
    )


class Reply(Struct, frozen=True):
    position: int


@pytest.mark.parametrize(("position", "text"), [(6 << 32 | 82, "6:82"), (82, "82")])
def test_log_position_is_shown_as_term_and_index(position: int, text: str) -> None:
    assert ValueFormatter(lambda text: text).summarize(Reply(position)) == f"Reply(position={text})"
