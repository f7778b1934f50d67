"""User-defined faults: functions that return actions, given a view of the cluster.

    def kill_two(view, rng):
        return [KillNode(node) for node in rng.sample(view.nodes, 2)]

The actions that heal the fault are derived automatically. A built-in fault that only combines
existing actions gets the same healing from `define_composite_fault`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache, partial
from inspect import signature
from random import Random
from types import new_class
from typing import Any

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import convert_options, options_type
from weaklink.harness.history.op import Op
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    CUT,
    DISK_FULL,
    DISK_SLOW,
    LINK_EFFECTS,
    Action,
    ActionResult,
    BumpClock,
    ClusterView,
    DropLinks,
    FillDisk,
    HealDisk,
    HealLinks,
    KillNode,
    PauseNode,
    PowerFailure,
    ResetClock,
    ResumeNode,
    ShapeLinks,
    SlowDisk,
    StartNode,
    StrobeClock,
)
from weaklink.nemesis.faults import fault_report
from weaklink.nemesis.faults.options import FaultDefinition
from weaklink.nemesis.runtime.triggers import SCHEDULE_KEYS, ScheduleOptions
from weaklink.nemesis.schedule.package import NemesisPackage, schedule_fault
from weaklink.nemesis.targets import NodeSetTarget
from weaklink.nemesis.validation.targets import ANY_NODES, TargetScope

FaultFunction = Callable[[Op, ClusterView, Random], Iterable[Action]]

# Each takes a node. Other actions, such as WipeNode and RunAdminOp, cannot be undone.
INVERSE_ACTIONS: dict[type, Callable[[str], Action]] = {
    KillNode: StartNode,
    PowerFailure: StartNode,
    PauseNode: ResumeNode,
    BumpClock: ResetClock,
    StrobeClock: ResetClock,
    SlowDisk: partial(HealDisk, fault=DISK_SLOW),
    FillDisk: partial(HealDisk, fault=DISK_FULL),
}


class CustomNemesis:
    """Runs a fault function, and undoes its actions when the fault stops.

    `required_actions` lists the actions that a driver must prepare for in advance, such as
    BumpClock and StrobeClock. `disturbs` lists the effects that the fault has on links.
    """

    required_operations: frozenset[str] = frozenset()

    def __init__(
        self,
        fault_fn: FaultFunction,
        name: str,
        required_actions: frozenset[type],
        disturbs: frozenset[str] = frozenset(),
    ) -> None:
        self.required_actions = frozenset(required_actions)
        self.disturbs = disturbs
        self._fault_fn = fault_fn
        self._name = name
        self._undo_actions: list[Action] = []  # In reverse order of application.

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return the actions of the fault function or, for a stop op, their inverses."""
        if op.f == catalog.CUSTOM.stop_op:
            return list(self._undo_actions)
        return list(self._fault_fn(op, view, rng))

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report the nodes that were affected or healed, and update the undo actions."""
        applied = fault_report.list_applied(actions, results)
        nodes = tuple(dict.fromkeys(node for action in applied for node in _affected_nodes(action)))
        if op.f == catalog.CUSTOM.stop_op:
            self._undo_actions = [action for action in self._undo_actions if action not in applied]
            return fault_report.complete_stop(op, catalog.CUSTOM.kind, results, targets=nodes)
        self._undo_actions = [*_invert_actions(reversed(applied)), *self._undo_actions]
        description = " ".join((self._name, *nodes))
        skip_reason = "the fault function returned no actions"
        return fault_report.complete_start(
            op,
            catalog.CUSTOM.kind,
            results,
            targets=nodes,
            description=description,
            skip_reason=skip_reason,
        )


def _invert_actions(actions: Iterable[Action]) -> Iterable[Action]:
    """Yield the actions that undo `actions`, skipping any that cannot be undone."""
    for action in actions:
        if isinstance(action, DropLinks | ShapeLinks):
            yield HealLinks(action.tag)
        elif undo := INVERSE_ACTIONS.get(type(action)):
            yield undo(action.node)  # type: ignore[union-attr]
            if isinstance(action, FillDisk):  # A node may have crashed on the full disk.
                yield StartNode(action.node)


def _affected_nodes(action: Action) -> Sequence[str]:
    """Return the node that `action` applies to, or the endpoints of the links it affects."""
    if isinstance(action, DropLinks | ShapeLinks):
        return [end for link in action.links for end in link]
    return [action.node] if hasattr(action, "node") else []


def define_composite_fault(
    name: str, fault_fn: FaultFunction, required_actions: Iterable[type]
) -> FaultDefinition:
    """Define a built-in fault that combines existing actions, and heals by undoing them.

    docs/extending.md has an example. Kills, power failures, pauses, link and clock faults, and slow
    or full disks can be undone. The fault counts as applied if the driver applies any action, even
    if no message or write is affected. Summaries show every node that the actions touch.

    If that is not enough, if plots must distinguish the fault, or if `fuzz` should choose it, write
    a nemesis class as in process.py instead. Give its `FaultType` a `kind` and operations of its
    own, and declare whether each bundled system tolerates it.

    Args:
        name: The fault's name in reports.
        fault_fn: Returns the actions of one injection, given the operation that starts it.
        required_actions: The types of the actions that inject and heal the fault.
    """
    actions = frozenset(required_actions)
    disturbs: frozenset[str] = frozenset()
    if DropLinks in actions:
        disturbs |= {CUT}
    if ShapeLinks in actions:
        disturbs |= LINK_EFFECTS - {CUT}
    return FaultDefinition(
        CustomNemesis(fault_fn, name, actions, disturbs), catalog.get_fault_type(name)
    )


def build_custom_package(
    fault_fn: Callable[..., Iterable[Action]],
    entry: Mapping[str, Any],
    rng: Random,
    interval: Nanos,
    name: str,
    scope: TargetScope = ANY_NODES,
) -> NemesisPackage:
    """Build a user-defined fault, and combine it with its schedule.

    Args:
        fault_fn: Returns the actions that inject the fault. Its parameters after `view` and `rng`
            are the fault's own options. If it has a parameter `options` that is annotated with an
            Options struct, it receives that instead.
        entry: The fault's entry in the plan, with its schedule and its own options.
        rng: The source of the schedule's randomness.
        interval: The mean time between injections, unless `entry` sets one.
        name: The name of this fault in the history.
        scope: The services and nodes that its triggers may name.

    Raises:
        OptionErrors: If options are invalid.
        OptionError: If the schedule is incomplete.
    """
    options_class = options_type(fault_fn)
    if options_class:
        keys = options_class.__struct_encode_fields__
    else:
        keys = tuple(signature(fault_fn).parameters)[2:]  # Those after `view` and `rng`.
    schedule = convert_options(_schedule_with_keys(keys), entry)

    arguments = {key: value for key, value in entry.items() if key in keys}
    if options_class:
        arguments = {"options": convert_options(options_class, arguments)}
    nemesis = CustomNemesis(
        partial(_call_user_fault, fault_fn, arguments),
        name,
        getattr(fault_fn, "needs", frozenset()),
    )
    fault = FaultDefinition(nemesis, catalog.CUSTOM)
    return schedule_fault(fault, schedule, [NodeSetTarget(())], rng, interval, name, scope)


def _call_user_fault(
    fault_fn: Callable[..., Iterable[Action]],
    arguments: Mapping[str, Any],
    op: Op,
    view: ClusterView,
    rng: Random,
) -> Iterable[Action]:
    """Call a user's fault function, which takes its options instead of the nemesis operation."""
    return fault_fn(view, rng, **arguments)


@cache
def _schedule_with_keys(keys: tuple[str, ...]) -> type[ScheduleOptions]:
    """Return a subclass of ScheduleOptions that also accepts `keys`, with any value."""
    extra_keys = [key for key in keys if key not in SCHEDULE_KEYS]
    body = {"__annotations__": dict.fromkeys(extra_keys, Any), **dict.fromkeys(extra_keys)}
    return new_class(
        "CustomFaultOptions", (ScheduleOptions,), exec_body=lambda namespace: namespace.update(body)
    )
