"""What a fault declares, and the options that faults share: their schedule and targets."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, ClassVar, Literal

from msgspec import UNSET, Struct, UnsetType

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.op import Op
from weaklink.nemesis.actions import Nemesis
from weaklink.nemesis.catalog import FaultType
from weaklink.nemesis.runtime.triggers import PROGRAM_VERBS, ScheduleOptions, trigger_verb

_Alternative = str | list[str] | dict[Literal["together"], list[str]]
NodeTargets = str | list[_Alternative] | dict[Literal["one_of", "together"], list[_Alternative]]


class FaultConflicts(Struct, frozen=True):
    """The operations of a fault, by name, that must not overlap with those of other faults.

    Two actions on the same node never overlap, so that needs no declaration.

    Attributes:
        resource: What the fault asks the cluster to change, such as its members.
        resource_ops: The operations that change it. One operation at a time may change a resource.
        exclusive_ops: The operations during which no other fault may act on any node.
    """

    resource: str | None = None
    resource_ops: tuple[str, ...] = ()
    exclusive_ops: tuple[str, ...] = ()


class FaultNeeds(Struct, frozen=True):
    """What the driver must prepare for a fault, and what the checkers must allow for.

    Attributes:
        programs: The programs that the fault runs on the controller's machine.
        new_options: The options with which it restarts its targets, if it changes any.
        allows_outage: Whether a correct system may stop serving for good.
    """

    programs: tuple[str, ...] = ()
    new_options: Mapping[str, Any] | None = None
    allows_outage: bool = False


class FaultDefinition(Struct, frozen=True):
    """A nemesis, and everything that is needed to schedule its fault.

    Attributes:
        nemesis: Translates the fault's operations into actions.
        type: The fault's entry in the catalog, which names the operations that start and heal it.
        default_duration: How long an injection lasts if the plan does not say, in nanoseconds. It
            also limits a random duration. With None, a fault at a fixed time lasts until the end.
        cycle: Returns the steps of one injection, given its start op, duration and stop op. With
            None, they are the start op, a sleep and the stop op.
        conflicts: Which operations must not overlap with those of other faults.
        needs: What the fault requires of the driver and the checkers.
    """

    nemesis: Nemesis
    type: FaultType
    default_duration: Nanos | None = None
    cycle: Callable[[Op, Nanos, Op], Iterable[Any]] | None = None
    conflicts: FaultConflicts = FaultConflicts()
    needs: FaultNeeds = FaultNeeds()

    def get_minimum_delay(self, trigger: str) -> Nanos:
        """Return the least time between the event that `trigger` names and the fault.

        That is a nanosecond, so that the same fault at a fixed time also follows the event. But a
        program may be suspended until its fault is injected, and must not wait for a timer.
        """
        return 0 if trigger_verb(trigger) in PROGRAM_VERBS else 1


class FaultOptions(ScheduleOptions):
    """The base class of the options of every built-in fault."""

    SELECTS_LINKS: ClassVar[bool] = False  # Whether it has the keys of a `LinkSelector`.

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
