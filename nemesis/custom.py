"""Faults of somebody's own: a function of the cluster that says what to do to it.

    def kill_two(view, rng):
        return [Kill(node) for node in rng.sample(view.nodes, 2)]

What undoes it follows from what was done.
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
from weaklink.harness.contracts.nemesis import (
    FULL,
    OWN_FAULT,
    SLOW,
    Action,
    BumpClock,
    Crash,
    Cut,
    FillDisk,
    Kill,
    Mend,
    MendDisk,
    Outcome,
    Pause,
    ResetClock,
    Resume,
    Shape,
    SlowDisk,
    Start,
    StrobeClock,
    View,
)
from weaklink.harness.faults.triggers import SCHEDULE_KEYS, ScheduleOptions
from weaklink.harness.history.op import Op
from weaklink.nemesis import completion
from weaklink.nemesis.options import Fault
from weaklink.nemesis.package import Package, schedule_fault

Strike = Callable[[View, Random], Iterable[Action]]

BEGIN, END = "start-fault", "stop-fault"
UNDO: dict[type, Callable[[str], Action]] = {
    Kill: Start,
    Crash: Start,
    Pause: Resume,
    BumpClock: ResetClock,
    StrobeClock: ResetClock,
    SlowDisk: partial(MendDisk, what=SLOW),
    FillDisk: partial(MendDisk, what=FULL),
}  # by node; what is not here, such as Wipe and Administer, has no opposite


class Own:
    """The nemesis of such a function: it remembers what was done, until that is undone. `needs` are
    the actions that a driver has to be made ready for: BumpClock and StrobeClock."""

    asks: frozenset[str] = frozenset()

    def __init__(self, act: Strike, name: str, needs: frozenset[type]) -> None:
        self.needs = frozenset(needs)
        self._act, self._name = act, name
        self._held: list[Action] = []  # what undoes what was done, the last first

    def plan(self, op: Op, view: View, rng: Random) -> Sequence[Action]:
        """What the function says; or what undoes all that was done."""
        return list(self._held) if op.f == END else list(self._act(view, rng))

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """Installed with the nodes that were hit; healed with those that are right again."""
        done = [action for action, outcome in zip(actions, outcomes, strict=True) if outcome.done]
        nodes = tuple(dict.fromkeys(node for action in done for node in _nodes(action)))
        if op.f == END:
            self._held = [action for action in self._held if action not in done]
            return completion.ended(op, OWN_FAULT, outcomes, targets=nodes)
        self._held = [*_undone(reversed(done)), *self._held]
        shape, why = " ".join((self._name, *nodes)), "it found nothing to do"
        return completion.started(op, OWN_FAULT, outcomes, targets=nodes, shape=shape, why=why)


def _undone(actions: Iterable[Action]) -> Iterable[Action]:
    for action in actions:
        if isinstance(action, Cut | Shape):
            yield Mend(action.tag)
        elif undo := UNDO.get(type(action)):
            yield undo(action.node)  # type: ignore[union-attr]
            if isinstance(action, FillDisk):  # a node that found no room has ended
                yield Start(action.node)


def _nodes(action: Action) -> Sequence[str]:
    if isinstance(action, Cut | Shape):
        return [end for link in action.links for end in link]
    return [action.node] if hasattr(action, "node") else []


def build_custom_package(
    act: Callable[..., Iterable[Action]],
    entry: Mapping[str, Any],
    rng: Random,
    interval: Nanos,
    name: str,
) -> Package:
    """Build and schedule a user-defined fault. See `package.build_package` for the arguments.

    The parameters of `act` after `view` and `rng` are the fault's own options. If it has a
    parameter `options` that is annotated with an Options struct, it receives that instead.

    Raises:
        OptionErrors: If options are invalid.
        OptionError: If the schedule is incomplete.
    """
    declared = options_type(act)
    keys = declared.__struct_encode_fields__ if declared else tuple(signature(act).parameters)[2:]
    schedule = convert_options(_schedule_with_keys(keys), entry)
    own = {key: value for key, value in entry.items() if key in keys}
    arguments = {"options": convert_options(declared, own)} if declared else own
    nemesis = Own(partial(act, **arguments), name, getattr(act, "needs", frozenset()))
    return schedule_fault(Fault(nemesis, BEGIN, END), schedule, "", rng, interval, name)


@cache
def _schedule_with_keys(keys: tuple[str, ...]) -> type[ScheduleOptions]:
    """Return a subclass of ScheduleOptions that also accepts `keys`, with any value."""
    own = [key for key in keys if key not in SCHEDULE_KEYS]
    body = {"__annotations__": dict.fromkeys(own, Any), **dict.fromkeys(own)}
    return new_class("CustomFaultOptions", (ScheduleOptions,), exec_body=lambda it: it.update(body))
