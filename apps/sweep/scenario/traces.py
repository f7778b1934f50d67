"""Identify the requests of a script, and the steps that each of them causes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import TypeAlias

from msgspec.structs import replace

from weaklink.apps.intercept.steps import Step, StepEvent
from weaklink.apps.sweep.session_spec import RequestId

StepKey: TypeAlias = tuple[Step, bool, str]
MAX_STEPS = 2_000  # For one request.
# The number of events after a request's step that are kept even if polls have the same labels.
_SHARED_EVENTS = 4


def get_step_key(event: StepEvent) -> StepKey:
    """Return what the occurrences of a request or a reply at one line of code have in common."""
    return event.step, event.is_reply, event.site


class RequestTrace:
    """Numbers the steps since the start of a request, and omits those that are only `idle` work."""

    def __init__(self, idle: Collection[StepKey]) -> None:
        self.events: list[StepEvent] = []
        self._idle = idle
        self._counts = Counter[tuple[Step, bool]]()
        self._allowance = Counter[int]()  # By connection.

    def extend(self, events: Iterable[StepEvent]) -> None:
        """Add the next steps."""
        for event in events:
            self._counts[event.step, event.is_reply] += 1
            if event.effect or get_step_key(event) not in self._idle:
                self._allowance[event.connection] = _SHARED_EVENTS
            else:
                self._allowance[event.connection] -= 1
            if self._allowance[event.connection] >= 0 and len(self.events) < MAX_STEPS:
                occurrence = self._counts[event.step, event.is_reply]
                self.events.append(replace(event, occurrence=occurrence))

    def list_caused(self) -> list[StepEvent]:
        """Return the steps that an idle system does not perform."""
        return [event for event in self.events if get_step_key(event) not in self._idle]


def generalize_labels(first: str, second: str) -> str | None:
    """Mask the path segments in which two labels differ, or return None if their forms differ.

    >>> generalize_labels("POST /users/ann/keys", "POST /users/bob/keys")
    'POST /users/*/keys'
    """
    left = first.split("/")
    right = second.split("/")
    if len(left) != len(right) or left[0] != right[0]:
        return None
    return "/".join(a if a == b else "*" for a, b in zip(left, right, strict=True))


class RequestNamer:
    """Gives the requests of one execution their IDs, preferring the `known` labels."""

    def __init__(self, script: str, known: Sequence[str]) -> None:
        self._script = script
        self._known = known
        self._counts = Counter[str]()

    def identify(self, label: str) -> RequestId:
        """Return the ID of the next request."""
        if label not in self._known:
            matching = (known for known in self._known if generalize_labels(known, label) == known)
            label = next(matching, label)
        self._counts[label] += 1
        return RequestId(self._script, label, self._counts[label])
