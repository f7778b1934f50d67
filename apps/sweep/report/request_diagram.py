"""Reduce the steps of a request to a sequence diagram, and align two such diagrams."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from difflib import SequenceMatcher
from itertools import groupby
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.intercept.steps import (
    DELIVERY_PREFIX,
    EMPTY_REPLY_SUFFIX,
    Step,
    StepEvent,
    StepKind,
)
from weaklink.apps.sweep.session_spec import RequestObservation
from weaklink.harness.base.text import join_truncated, pluralize
from weaklink.nemesis.actions import CLIENTS

MIN_REPEATS = 3  # A step that occurs twice may be the bug, so both occurrences are drawn.
MAX_LOOP_LENGTH = 8
CONTEXT_ROWS = 3
MIN_FOLDED_ROWS = 4
_STATUS_PROTOCOLS = ("http", "http2", "smtp")  # The others have a status only for an error.
_SUCCESS_STATUS = re.compile(r"[123]\d\d")


class DiagramArrow(Struct, frozen=True):
    """A request, or a reply that says more than that its request succeeded.

    Attributes:
        status: The HTTP status or the error code of the reply, or "".
        fault: The effect that was injected here, or "".
        is_minor: Whether it is a read, a handshake or an empty poll at which nothing went wrong.
        count: How often the loop that contains it was repeated.
        preceding: The minor arrows that were omitted before it.
    """

    step: Step
    is_reply: bool = False
    status: str = ""
    is_error: bool = False
    fault: str = ""
    site: str = ""
    is_minor: bool = False
    count: int = 1
    preceding: tuple[DiagramArrow, ...] = ()

    @property
    def ends(self) -> tuple[str, str]:
        """The services at its tail and at its head."""
        sender = self.step.sender
        receiver = self.step.receiver
        return (receiver, sender) if self.is_reply else (sender, receiver)

    @property
    def label(self) -> str:
        """The text above the arrow."""
        text = self.step.request
        if self.is_reply and self.step.sender == CLIENTS:
            text = self.status or "reply"
        elif self.is_reply and not text.startswith(DELIVERY_PREFIX):
            kind = "error" if self.is_error else "reply"
            text = " ".join(filter(None, [kind, self.status, "to", text]))
        elif self.status:
            text += f" → {self.status}"
        if self.count > 1:
            text += f" ({self.count} times)"
        return text

    @property
    def omission(self) -> str:
        """A summary of `preceding`."""
        labels = dict.fromkeys(arrow.step.request for arrow in self.preceding)
        return f"{pluralize(len(self.preceding), 'minor step')}: {join_truncated(labels, 12)}"


class DiagramRow(NamedTuple):
    """Corresponding arrows. `is_different` is false if a step only happened at another time."""

    normal: DiagramArrow | None
    actual: DiagramArrow | None
    is_different: bool


class DiagramSection(NamedTuple):
    """Consecutive rows. `summary` is shown in their place, unless it is ""."""

    rows: Sequence[DiagramRow]
    summary: str = ""


class RequestDiagram(NamedTuple):
    """One or two executions of a request, with a lifeline for each of the `services`."""

    services: Sequence[str]
    sections: Sequence[DiagramSection]
    has_normal: bool


def build_diagram(normal: RequestObservation | None, actual: RequestObservation) -> RequestDiagram:
    """Align the steps of a request with those that it normally has, if they are known."""
    kept = {(event.step, event.occurrence) for event in actual.steps if event.effect}
    right = list_arrows(actual, kept)
    left = list_arrows(normal, kept) if normal else []
    rows = (
        list(_align(left, right)) if normal else [DiagramRow(None, arrow, False) for arrow in right]
    )
    services = dict.fromkeys([CLIENTS, *(end for arrow in (*left, *right) for end in arrow.ends)])
    return RequestDiagram(list(services), list(_fold_rows(rows)), normal is not None)


def list_arrows(
    observed: RequestObservation, kept: Collection[tuple[Step, int]] = ()
) -> list[DiagramArrow]:
    """Return the writes, errors and faults of a request, and the step occurrences in `kept`."""
    arrows = []
    minor = []
    for arrow in _pair_replies(observed.steps, kept):
        if arrow.is_minor:
            minor.append(arrow)
        else:
            arrows.append(replace(arrow, preceding=tuple(minor)))
            minor.clear()
    return list(_collapse_loops(arrows))


def _pair_replies(
    events: Sequence[StepEvent], kept: Collection[tuple[Step, int]]
) -> list[DiagramArrow]:
    """Return an arrow for each request, and fold ordinary replies into their requests' arrows."""
    arrows: list[DiagramArrow] = []
    latest: dict[tuple[Step, int], int] = {}  # The index of each request, by step and connection.
    for event in events:
        if event.is_waiting:
            continue
        arrow = _make_arrow(event, is_kept=(event.step, event.occurrence) in kept)
        step = replace(event.step, request=event.step.request.removesuffix(EMPTY_REPLY_SUFFIX))
        if not event.is_reply:
            latest[step, event.connection] = len(arrows)
        index = latest.get((step, event.connection)) if event.is_reply else None
        if index is None or step.sender == CLIENTS:
            arrows.append(arrow)
        elif arrow.is_error or arrow.fault:
            arrows[index] = replace(arrows[index], is_minor=False)
            arrows.append(arrow)
        elif step != event.step:  # The request found nothing.
            arrows[index] = replace(arrows[index], is_minor=not arrows[index].fault)
        elif event.status:
            arrows[index] = replace(arrows[index], status=event.status)
    return arrows


def _make_arrow(event: StepEvent, *, is_kept: bool) -> DiagramArrow:
    step = event.step
    status = event.status
    is_success = event.protocol in _STATUS_PROTOCOLS and _SUCCESS_STATUS.fullmatch(status)
    is_error = bool(status) and not is_success and not step.request.endswith(EMPTY_REPLY_SUFFIX)
    is_major = (
        event.kind in (StepKind.WRITE, StepKind.UNCOMMITTED_WRITE)
        or step.sender == CLIENTS
        or step.request.startswith(DELIVERY_PREFIX)
    )
    is_minor = not (is_major or is_kept or is_error or event.effect)
    fault = str(event.effect or "")
    if event.effect and event.effect.is_crash:
        fault += f" ({step.sender if event.effect.hits_sender(step) else step.receiver})"
    return DiagramArrow(step, event.is_reply, status, is_error, fault, event.site, is_minor)


def _collapse_loops(arrows: Sequence[DiagramArrow]) -> Iterator[DiagramArrow]:
    """Replace each repeated sequence of arrows with one copy that carries the count."""
    keys = [(arrow.step, arrow.is_reply, arrow.status, arrow.fault) for arrow in arrows]
    start = 0
    while start < len(arrows):
        for length in range(1, MAX_LOOP_LENGTH + 1):
            count = _count_repeats(keys, start, length)
            if count >= MIN_REPEATS:
                break
        else:  # No loop starts here.
            length = 1
            count = 1
        yield from (replace(arrow, count=count) for arrow in arrows[start : start + length])
        start += length * count


def _count_repeats(keys: Sequence[object], start: int, length: int) -> int:
    end = start + length
    while keys[end : end + length] == keys[start : start + length]:
        end += length
    return (end - start) // length


def _align(left: Sequence[DiagramArrow], right: Sequence[DiagramArrow]) -> Iterator[DiagramRow]:
    """Pair the normal arrows on the `left` with the actual ones on the `right`, like a diff.

    An unpaired arrow counts as a difference only if its step occurs more often on its side.
    """
    surplus = Counter[tuple[Step, bool]]()
    for arrow in left:
        surplus[arrow.step, arrow.is_reply] -= arrow.count
    for arrow in right:
        surplus[arrow.step, arrow.is_reply] += arrow.count

    left_keys = [(arrow.step, arrow.is_reply) for arrow in left]
    right_keys = [(arrow.step, arrow.is_reply) for arrow in right]
    matcher = SequenceMatcher(None, left_keys, right_keys, autojunk=False)
    for tag, left_start, left_end, right_start, right_end in matcher.get_opcodes():
        normal_arrows = left[left_start:left_end]
        actual_arrows = right[right_start:right_end]
        if tag == "equal":
            for normal, actual in zip(normal_arrows, actual_arrows, strict=True):
                yield DiagramRow(normal, actual, normal.label != actual.label)
        else:  # The fault comes before the steps that it prevented.
            for actual in actual_arrows:
                yield DiagramRow(None, actual, surplus[actual.step, actual.is_reply] > 0)
            for normal in normal_arrows:
                yield DiagramRow(normal, None, surplus[normal.step, normal.is_reply] < 0)


def _describe_row(row: DiagramRow) -> str:
    """Return what a row has in common with those that it may be folded with, or "" for none."""
    if row.actual and (row.actual.fault or row.actual.is_error):
        return ""
    if not row.is_different:
        return "more steps"
    if row.actual and row.normal:
        return ""
    return "more additional steps" if row.actual else "more steps that did not happen"


def _fold_rows(rows: Sequence[DiagramRow]) -> Iterator[DiagramSection]:
    for description, group in groupby(rows, _describe_row):
        run = list(group)
        middle = run[CONTEXT_ROWS:-CONTEXT_ROWS]
        if description and len(middle) >= MIN_FOLDED_ROWS:
            yield DiagramSection(run[:CONTEXT_ROWS])
            yield DiagramSection(middle, f"{len(middle)} {description}")
            run = run[-CONTEXT_ROWS:]
        yield DiagramSection(run)
