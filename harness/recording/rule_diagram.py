"""Select and describe the few steps and messages that show how a rule was violated.

The diagram has the violating step, the steps that the violation cites, and the restarts between
them. If it cites none, the latest activity of the nodes that it names takes their place.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Any

from msgspec import Struct

from weaklink.checker.proof.exhibits import DiagramMessage, DiagramStep, SpaceTimeDiagram
from weaklink.harness.base.cited_steps import CitedStep, StepAction
from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import (
    CompactWal,
    Effect,
    Persist,
    PersistSnapshot,
    Send,
)
from weaklink.harness.recording.builder import RawRecording
from weaklink.harness.recording.recorded_steps import (
    INVOKE,
    MESSAGE,
    START,
    TIMER,
    RecordedMessage,
    RecordedStep,
    StepDescriber,
    ValueFormatter,
    truncate_list,
)
from weaklink.harness.recording.recording import MessageOutcome

MAX_ARROWS = 15
MAX_CITATIONS = 7
_MAX_RESTARTS = 2
_MAX_OWN_MESSAGES = 3  # Of a step for which no message is named.
_MAX_WRITES = 2
_MAX_CHANGES = 5
_MAX_STATES = 3
_LONG_DELAY = 50 * MS
_DISK_WRITES = (Persist, PersistSnapshot, CompactWal)


class RuleViolation(Struct, frozen=True):
    """A violation by the step with index `step`, found when `step_count` steps were recorded."""

    error: InvariantViolationError
    step: int
    step_count: int


class _Row(Struct):
    """A step to draw, with what it means and those of its effects that matter."""

    claims: list[str] = []
    effects: list[Any] = []
    shows_input: bool = True


def build_diagram(
    raw: RawRecording, violation: RuleViolation, complete_from: Nanos, formatter: ValueFormatter
) -> tuple[SpaceTimeDiagram, dict[int, str]]:
    """Return the diagram of a violation, and the claim about each of its steps by index.

    `raw` has every step from the time `complete_from` on. What an earlier one changed is unknown.
    """
    builder = _DiagramBuilder(raw, violation, complete_from, formatter)
    builder.select_steps()
    return builder.describe(), builder.list_claims()


class _DiagramBuilder:
    def __init__(
        self,
        raw: RawRecording,
        violation: RuleViolation,
        complete_from: Nanos,
        formatter: ValueFormatter,
    ) -> None:
        self._raw = raw
        self._steps = raw.steps[: violation.step_count]
        self._culprit = violation.step
        self._error = violation.error
        self._formatter = formatter
        self._describer = StepDescriber(self._steps, formatter)
        self._rows: dict[int, _Row] = {}
        # The described state before and after each step of a node. A stop is not a state.
        self._states: dict[int, tuple[Mapping[str, str], Mapping[str, str]]] = {}
        self._final_states: dict[NodeId, dict[str, str]] = {}
        for state in raw.states:
            if (
                state.step is not None
                and state.step < len(self._steps)
                and state.time >= complete_from
            ):
                self._states[state.step] = (self._final_states.get(state.node, {}), state.fields)
                self._final_states[state.node] = state.fields

    # Selecting

    def select_steps(self) -> None:
        """Choose the steps to draw."""
        culprit = self._steps[self._culprit]
        blamed = [effect for effect in culprit.effects if effect == self._error.effect]
        self._add_row(self._culprit, effects=blamed[:1] or _list_own_sends(culprit))
        for citation in self._error.steps[:MAX_CITATIONS]:
            self._add_cited(citation)
        if not self._error.steps:
            self._add_recent_activity()
        if culprit.cause is not None and culprit.cause not in self._rows:
            self._add_sender(self._culprit)
        if (original := self._find_original(self._culprit)) is not None:
            self._add_row(original)
        for index in islice(self._find_restarts(), _MAX_RESTARTS):
            self._add_row(index)

    def _add_row(
        self, index: int, claim: str = "", effects: Sequence[Any] = (), *, shows_input: bool = True
    ) -> None:
        row = self._rows.setdefault(index, _Row(shows_input=shows_input))
        row.shows_input = row.shows_input or shows_input
        row.effects += [effect for effect in effects if effect not in row.effects]
        if claim and claim not in row.claims:
            row.claims.append(claim)

    def _add_sender(self, index: int) -> None:
        """Add the step that sent the message that the step `index` handled."""
        step = self._steps[index]
        if step.cause is not None:
            self._add_row(step.cause, effects=[Send(step.node, step.input)], shows_input=False)

    def _find_original(self, index: int) -> int | None:
        """Return the step that handled the first copy, if the step `index` handled a duplicate."""
        step = self._steps[index]
        if step.cause is None:
            return None
        sent = Send(step.node, step.input)
        if _list_sends(self._steps[step.cause]).count(sent) > 1:  # The network did not copy it.
            return None
        for earlier in range(step.cause, index):
            other = self._steps[earlier]
            if other.cause == step.cause and Send(other.node, other.input) == sent:
                return earlier
        return None

    def _add_cited(self, citation: CitedStep) -> None:
        indices = range(len(self._steps))
        for index in indices if citation.first else reversed(indices):
            if citation.node not in (None, self._steps[index].node):
                continue
            for subject, effects in self._list_matches(citation, index):
                if citation.where is None or citation.where(subject):
                    claim = citation.claim
                    text = claim if isinstance(claim, str) else claim(subject)
                    is_send = citation.action is StepAction.SENDS
                    self._add_row(index, text, effects, shows_input=not is_send)
                    return

    def _list_matches(self, citation: CitedStep, index: int) -> Iterator[tuple[Any, list[Any]]]:
        """Yield what a step has of the cited kind, each with the effects that show it."""
        step = self._steps[index]
        if citation.action is StepAction.REACHES:
            before, after = self._states.get(index, ({}, {}))
            old, new = (state.get(citation.subject, "") for state in (before, after))
            if (
                before
                and _has_reached(new, citation.value)
                and not _has_reached(old, citation.value)
            ):
                yield new, []
        elif citation.action is StepAction.RECEIVES:
            is_from_peer = step.kind == MESSAGE and citation.peer in (None, step.source)
            if is_from_peer and isinstance(step.input, citation.subject):
                yield step.input, []
        elif citation.action is StepAction.SENDS:
            for send in _list_sends(step):
                if citation.peer in (None, send.to) and isinstance(send.message, citation.subject):
                    yield send.message, [send]
        else:
            for write in _list_writes(step):
                if isinstance(write.record, citation.subject):
                    yield write.record, [write]

    def _add_recent_activity(self) -> None:
        """Add the last change of each node that the violation names, and where that came from."""
        culprit = self._steps[self._culprit]
        words = set(re.findall(r"[\w-]+", self._error.info.message))
        named = [node for node in self._raw.nodes if node in words and node != culprit.node]
        for node in [culprit.node, *named[:2]]:
            earlier = (index for index in reversed(self._states) if index != self._culprit)
            changes = (i for i in earlier if self._steps[i].node == node and self._is_change(i))
            index = next(changes, None)
            if index is not None:
                self._add_row(index)
                if node != culprit.node:
                    self._add_sender(index)

    def _is_change(self, index: int) -> bool:
        before, after = self._states[index]
        return bool(before) and (before != after or bool(_list_writes(self._steps[index])))

    def _find_restarts(self) -> Iterator[int]:
        """Yield the last restart of each node after the first of its drawn steps, latest first."""
        first_rows: dict[NodeId, int] = {}
        for index in sorted(self._rows):
            first_rows.setdefault(self._steps[index].node, index)
        for index in reversed(range(len(self._steps))):
            step = self._steps[index]
            if step.kind == START and first_rows.pop(step.node, index) < index:
                yield index

    # Describing

    def list_claims(self) -> dict[int, str]:
        """Return what is claimed of each drawn step, by its index. The violating one is first."""
        indices = dict.fromkeys([self._culprit, *sorted(self._rows, reverse=True)])
        return {index: "; ".join(self._rows[index].claims) for index in indices}

    def describe(self) -> SpaceTimeDiagram:
        """Put the selected steps and their messages into words."""
        indices = sorted(self._rows)
        rows = {index: row for row, index in enumerate(indices)}
        messages = self._select_messages()
        nodes = dict.fromkeys(self._steps[index].node for index in self.list_claims())
        described = [node for node in nodes if self._final_states.get(node)][:_MAX_STATES]
        return SpaceTimeDiagram(
            self._error.info.code,
            self._formatter.redact(self._error.info.message),
            tuple(self._describe_step(index, messages) for index in indices),
            tuple(self._describe_message(message, rows) for message in messages),
            {node: self._final_states[node] for node in described},
        )

    def _select_messages(self) -> list[RecordedMessage]:
        """Return the messages of the drawn steps. Those of the violating step come first."""
        selected = [
            message
            for message in self._raw.messages
            if message.receiving_step in self._rows
            and (
                self._rows[message.receiving_step].shows_input or message.sending_step in self._rows
            )
        ]
        for message in self._raw.messages:
            row = None if message.sending_step is None else self._rows.get(message.sending_step)
            is_named = row is not None and Send(message.target, message.payload) in row.effects
            if is_named and not any(_is_copy(message, other) for other in selected):
                selected.append(message)
        selected.sort(key=lambda m: self._culprit not in (m.sending_step, m.receiving_step))
        return selected[:MAX_ARROWS]

    def _describe_message(
        self, message: RecordedMessage, rows: Mapping[int, int]
    ) -> DiagramMessage:
        # The replay may have gone on after the violation, but the diagram ends there.
        is_late = (message.receiving_step or 0) >= len(self._steps)
        return DiagramMessage(
            message.source,
            self._formatter.redact(message.target),
            self._formatter.format_message(message.payload)[0],
            message.sent,
            None if is_late else message.received,
            None if message.sending_step is None else rows.get(message.sending_step),
            None if message.receiving_step is None else rows.get(message.receiving_step),
            is_lost=message.outcome is MessageOutcome.DROPPED,
            is_culprit=self._is_blamed(message),
        )

    def _is_blamed(self, message: RecordedMessage) -> bool:
        is_wrong = Send(message.target, message.payload) == self._error.effect
        return is_wrong and message.sending_step == self._culprit

    def _describe_step(self, index: int, messages: Sequence[RecordedMessage]) -> DiagramStep:
        step = self._steps[index]
        row = self._rows[index]
        sent = [message for message in messages if message.sending_step == index]
        before, after = self._states.get(index, ({}, {}))
        changed = [name for name, value in after.items() if before.get(name, value) != value]
        changed.sort(key=lambda name: not name.startswith("key "))  # The violation names those.
        changes = [f"{name} {before[name]} → {after[name]}" for name in changed]
        has_input = row.shows_input or any(m.receiving_step == index for m in messages)
        actions = [self._describe_input(index)] if has_input else []
        wrong_action = None
        for effect, text in self._describe_effects(step, row, sent):
            if index == self._culprit and effect == self._error.effect and wrong_action is None:
                wrong_action = len(actions)
            actions.append(text)
        claims = list(row.claims)
        blamed = [message for message in sent if self._is_blamed(message)]
        if blamed or not claims:
            claims.append(self._summarize(index, blamed or sent, is_sender=bool(blamed)))
        return DiagramStep(
            step.time,
            step.node,
            self._formatter.redact("; ".join(claims)),
            tuple(actions),
            truncate_list(changes, _MAX_CHANGES),
            is_culprit=index == self._culprit,
            wrong_action=wrong_action,
        )

    def _describe_input(self, index: int) -> str:
        step = self._steps[index]
        if step.kind == MESSAGE:
            text = f"gets {self._formatter.summarize(step.input)} from {step.source}"
            if self._find_original(index) is not None:
                text += ", as a duplicate"
            delay = 0 if step.cause is None else step.time - self._steps[step.cause].time
            return f"{text}, {format_duration(delay)} late" if delay >= _LONG_DELAY else text
        if step.kind == START and step.input:
            return "recovers its state from its disk"
        return self._describer.describe_input(step)

    def _describe_effects(
        self, step: RecordedStep, row: _Row, sent: Sequence[RecordedMessage]
    ) -> Iterator[tuple[Effect, str]]:
        """Yield the disk writes and the drawn messages of a step in order, each with its text."""
        writes = [effect for effect in row.effects if isinstance(effect, _DISK_WRITES)]
        if step is self._steps[self._culprit] or not writes:
            writes += _list_writes(step)[:_MAX_WRITES]
        unlisted = {(message.target, id(message)): message for message in sent}
        for effect in step.effects:
            if isinstance(effect, _DISK_WRITES) and effect in writes:
                yield effect, f"writes {self._formatter.summarize(effect.record)}"
            copies = [key for key, m in unlisted.items() if effect == Send(m.target, m.payload)]
            for message in [unlisted.pop(key) for key in copies][:1]:
                text = f"sends {self._formatter.summarize(message.payload)} to {message.target}"
                if message.outcome is MessageOutcome.DROPPED:
                    text += f", which is lost ({message.reason})"
                yield effect, self._formatter.redact(text)

    def _summarize(self, index: int, sent: Sequence[RecordedMessage], *, is_sender: bool) -> str:
        """Say what a step did, in a few words, if no citation does."""
        step = self._steps[index]
        wrong = self._error.effect
        if index == self._culprit and isinstance(wrong, _DISK_WRITES):
            return f"writes {type(wrong.record).__name__} to its disk"
        if step.kind == START:
            has_run = any(earlier.node == step.node for earlier in self._steps[:index])
            return "restarts" if has_run else "starts"
        if sent and (is_sender or not self._rows[index].shows_input):
            name, _ = self._formatter.format_message(sent[0].payload)
            return f"sends {name} to {sent[0].target}"
        if step.kind == TIMER:
            return f"handles its timer '{self._formatter.format(step.input)}'"
        if step.kind == INVOKE:
            return "begins an operation"
        name, _ = self._formatter.format_message(step.input)
        return f"handles {name} from {step.source}"


def _list_sends(step: RecordedStep) -> list[Send]:
    return [effect for effect in step.effects if type(effect) is Send]


def _list_writes(step: RecordedStep) -> list[Persist | PersistSnapshot | CompactWal]:
    return [effect for effect in step.effects if isinstance(effect, _DISK_WRITES)]


def _list_own_sends(step: RecordedStep) -> list[Send]:
    """Return the first message of each type that a step sent."""
    by_type: dict[type, Send] = {}
    for send in _list_sends(step):
        by_type.setdefault(type(send.message), send)
    return list(by_type.values())[:_MAX_OWN_MESSAGES]


def _is_copy(message: RecordedMessage, other: RecordedMessage) -> bool:
    """Return whether two records are of one message, which the network may have duplicated."""
    has_same_route = (message.sending_step, message.target) == (other.sending_step, other.target)
    return has_same_route and message.payload == other.payload


def _has_reached(text: str, value: object) -> bool:
    """Return whether a formatted field is `value`, or starts with an integer that is no less.

    >>> _has_reached("12 (term 3)", 9), _has_reached("8", 9), _has_reached("leader", "leader")
    (True, False, True)
    """
    if type(value) is int and (number := re.match(r"-?\d+", text)):
        return int(number[0]) >= value
    return text == str(value)
