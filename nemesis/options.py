"""Options that faults share: when a fault is injected, and which nodes it targets."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Literal

from msgspec import UNSET, Struct, UnsetType

from weaklink.harness.base.options import OptionError
from weaklink.harness.contracts.nemesis import TRIGGER_NODE, Nemesis
from weaklink.harness.injection.triggers import ScheduleOptions
from weaklink.nemesis import target

_Alternative = str | list[str] | dict[Literal["together"], list[str]]
NodeTargets = str | list[_Alternative] | dict[Literal["one_of", "together"], list[_Alternative]]


class FaultDefinition(Struct, frozen=True):
    """A nemesis, with the names (`f`) of the operations that start and stop its fault."""

    nemesis: Nemesis
    start_f: str
    stop_f: str


class FaultOptions(ScheduleOptions):
    """The base class of the options of every built-in fault."""

    def effective_targets(self) -> Any:
        """Return the fault's default target: the node that fired its trigger, or one random node.

        Subclasses return their `targets` option instead, if it is set.
        """
        return "one" if self.trigger is UNSET else TRIGGER_NODE

    def describe(self) -> str:
        """Return a sentence for `validate --explain`, or "" to derive one from the schedule."""
        return ""

    def effective_schedule(self) -> ScheduleOptions:
        """Return when the fault is injected."""
        return self


class TargetedOptions(FaultOptions):
    """Options of a fault that targets nodes.

    Attributes:
        targets: A node (`n1`), a role (`leader`), a count (`one`, `minority`, `all`) or a
            service (`db`, `db.leader`). `{together: [head, tail]}` affects several at once, and
            `{one_of: [head, tail]}` picks one for each injection. The default is `one`, or
            `trigger-node` if the fault has a `trigger`.
    """

    targets: NodeTargets | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each invalid option of the fault, including `targets`."""
        yield from super().find_errors()
        yield from target.find_errors(self.effective_targets())

    def effective_targets(self) -> Any:
        """Return which nodes the fault should hit: the `targets` option, or a default.

        If a node's event triggers the fault, the default is that node. Otherwise the default is one
        random node.
        """
        return super().effective_targets() if self.targets is UNSET else self.targets
