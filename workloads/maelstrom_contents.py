"""What the nodes must show in Maelstrom's workloads that accumulate values. See `catch_up`."""

from __future__ import annotations

from collections.abc import Hashable
from typing import cast

from weaklink.checker.properties.per_key_base import parse_amount, read_elements
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import INFO, OK, Op
from weaklink.harness.history.values import value_key


class GrowingSet:
    """The elements that have been acknowledged, or that a read has returned."""

    def __init__(self) -> None:
        self._known: set[Hashable] = set()

    def on_event(self, event: Op) -> None:
        """Learn the elements of a successful add or read."""
        if event.type != OK:
            return
        elements = (event.value or ()) if event.f == "read" else [event.value]
        self._known.update(cast(tuple[Hashable, ...], value_key(tuple(elements))))

    def find_missing(self, read: Call) -> set[Hashable]:
        """Return the known elements that a read lacks."""
        return self._known.difference(read_elements(read))

    def write_off(self, read: Call) -> None:
        """Forget the elements that a read lacks."""
        self._known -= self.find_missing(read)


class PossibleSums:
    """The sum of the acknowledged adds, plus any choice of those with an unknown outcome."""

    def __init__(self) -> None:
        self._acknowledged = 0
        self._deviations = {0}

    def on_event(self, event: Op) -> None:
        """Count an add that has not failed."""
        if event.f == "add" and event.type == OK:
            self._acknowledged += event.value
        elif event.f == "add" and event.type == INFO:
            self._deviations |= {deviation + event.value for deviation in self._deviations}

    def find_missing(self, read: Call) -> set[int]:
        """Return by how much a read differs from the acknowledged sum, unless that is possible."""
        return {parse_amount(read.last_op) - self._acknowledged} - self._deviations

    def write_off(self, read: Call) -> None:
        """Take the sum of a read as possible."""
        self._deviations |= self.find_missing(read)
