"""End a sweep at a chosen point, and summarize its findings."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

import pytest

import weaklink
from weaklink.apps.sweep import progress, search


@contextmanager
def running_out_of_time(event_type: type[weaklink.SearchEvent]) -> Iterator[None]:
    """Move the clock of a sweep past its `--max-time` when it creates an event of this type."""
    clock = SimpleNamespace(monotonic=time.monotonic)

    def create_event(*arguments: Any) -> weaklink.SearchEvent:
        clock.monotonic = lambda: time.monotonic() + 86_400
        return event_type(*arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(progress, "time", clock)
        patch.setattr(search, event_type.__name__, create_event)
        yield


def list_outcomes(result: weaklink.SweepResult) -> set[tuple[str, str]]:
    """Return each failed check or outcome, with the effect of each fault that caused it."""
    effects = {case.description: case.fault.effect for case in result.cases}
    return {
        (finding.check or finding.differences[0].outcome, effects[case])
        for finding in result.findings
        for case in finding.cases
    }
