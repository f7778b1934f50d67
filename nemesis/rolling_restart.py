"""What operators do to nodes, one after another: restart them, upgrade them, and go back."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Mapping, Sequence
from functools import partial
from random import Random
from typing import Annotated, Any

from msgspec import UNSET, Meta
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Duration
from weaklink.harness.contracts.nemesis import (
    Action,
    Actions,
    Administer,
    Change,
    Nemesis,
    Outcome,
    Start,
    Terminate,
    View,
)
from weaklink.harness.generator import FOREVER
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import completion, target
from weaklink.nemesis.membership import Acting
from weaklink.nemesis.options import Fault, TargetedOptions
from weaklink.nemesis.process import Process

DOWNTIME = 100 * MS  # of each node, unless the plan gives a `duration`
NEXT = "next"  # the target of an op that undoes a fault of one node more


class InTurn:
    """A fault that hits its targets one after another, in a random order, `each` ns apart: each op
    that begins it hits the next one. None is hit any more once a node has not come back.

    A node is well again before the next is hit; or where there is a way `back`, that begins when
    all are hit, and leads one after another, too. `lasts` is how long one is hit, or all are.
    """

    def __init__(
        self, inner: Nemesis, begin: str, each: Nanos, lasts: Nanos, back: Upgrade | None = None
    ) -> None:
        self.needs, self.asks = inner.needs, inner.asks
        self.lasts = lasts
        self._inner, self._begin, self._each, self._back = inner, begin, each, back
        self._left: tuple[NodeId, ...] = ()  # whose turn is to come

    def round_(self, begin: Op, span: Nanos, end: Op) -> Iterable[Any]:
        """All that happens from the first start to the last stop (nemesis.package)."""
        rest, lasts, back = gen.sleep(self._each), gen.sleep(span), self._back
        if back is None:
            one = (begin, lasts, end)
            return (*one, lambda _: (rest, *one) if self._left else None)
        one_back = replace(end, value={**end.value, "targets": NEXT})
        return (
            *(begin, lambda _: (rest, begin) if self._left else None),
            lasts,
            *(one_back, lambda _: (rest, one_back) if back.to_go_back else None),
        )

    def plan(self, op: Op, view: View, rng: Random) -> Actions:
        """Begin with the next node, or with the first of new targets; or undo."""
        if op.f == self._begin:
            if not self._left:
                nodes, _ = target.aim(op, view, rng, view.runs)
                self._left = tuple(rng.sample(nodes, len(nodes)))
            if self._left:
                node, *left = self._left
                self._left = tuple(left)
                op = replace(op, value={**op.value, "targets": node})
        return self._inner.plan(op, view, rng)

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """What the fault itself reports."""
        failed = [a for a, o in zip(actions, outcomes, strict=True) if not o.done]
        is_out = bool(failed) and failed[-1] is actions[-1] and isinstance(failed[-1], Administer)
        if is_out or any(isinstance(action, Start) for action in failed):
            self._left = ()
        return self._inner.done(op, actions, outcomes)


def restart(grace: Nanos, begin: str = "restart") -> Process:
    """SIGTERM, and a start from what was persisted, after which the node serves."""
    return Process(begin, begin, partial(Terminate, grace=grace), partial(Start, serves=True))


class Upgrade:
    """upgrade restarts a node with other options of the system; roll-back restarts it, or all that
    this package has upgraded, as the plan has them. A node that does not come up gets back what it
    ran with before, and nobody else is changed in that direction. Where an upgrade `stays`, nothing
    is rolled back.

    It remembers who is upgraded, and who does not run because of it.
    """

    needs: frozenset[type] = frozenset({Change, Terminate, Start})
    asks: frozenset[str] = frozenset()

    def __init__(self, to: Mapping[str, Any], grace: Nanos, *, stays: bool) -> None:
        self._to, self._grace, self._stays = to, grace, stays
        self._upgraded: tuple[NodeId, ...] = ()
        self._down: tuple[NodeId, ...] = ()
        self._why = ""

    @property
    def to_go_back(self) -> tuple[NodeId, ...]:
        """Who is to be rolled back."""
        return () if self._stays else self._upgraded

    def plan(self, op: Op, view: View, rng: Random) -> Acting:
        """Restart the targets under other options; or under the plan's."""
        if op.f == "upgrade":
            nodes, nobody = target.aim(op, view, rng)
            self._why = "" if nodes else nobody
            return self._restart(nodes, self._to)
        is_one = op.value.get("targets") == NEXT
        return self._restart(self.to_go_back[:1] if is_one else self.to_go_back, {})

    def _restart(self, nodes: Sequence[NodeId], to: Mapping[str, Any]) -> Acting:
        """Restart nodes; one that another fault holds down is changed when that starts it."""
        for node in self._down:
            yield from self._start(node)
        for node in nodes:
            before = self._to if node in self._upgraded else {}
            if not (yield from self._change(node, to)):
                continue
            if not (yield Terminate(node, self._grace)).done or (yield from self._start(node)):
                continue
            self._stays = not to
            yield from self._change(node, before)
            yield from self._start(node)
            return

    def _change(self, node: NodeId, to: Mapping[str, Any]) -> Generator[Action, Outcome, bool]:
        is_changed = (yield Change(node, to)).done
        if is_changed:
            others = tuple(other for other in self._upgraded if other != node)
            self._upgraded = (*others, node) if to else others
        return is_changed

    def _start(self, node: NodeId) -> Generator[Action, Outcome, bool]:
        is_up = (yield Start(node, serves=True)).done
        others = tuple(other for other in self._down if other != node)
        self._down = others if is_up else (*others, node)
        return is_up

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """Installed with the nodes that were upgraded, healed with those that were rolled back. The
        proof has how they ended, and their versions before and after."""
        pairs = zip(actions, outcomes, strict=True)
        changed = dict.fromkeys(a.node for a, o in pairs if isinstance(a, Change) and o.done)
        if op.f != "upgrade":
            nodes = tuple(node for node in changed if node not in self._upgraded)
            return completion.ended(op, "upgrade", outcomes, targets=nodes)
        nodes = tuple(node for node in changed if node in self._upgraded)
        if not nodes:
            outcomes = [outcome for outcome in outcomes if not outcome.done]
        shape = " ".join(nodes)
        return completion.started(
            op, "upgrade", outcomes, targets=nodes, shape=shape, why=self._why
        )


class RollingOptions(TargetedOptions):
    """Options of a fault that stops one node at a time with SIGTERM.

    Attributes:
        node_interval: The time between one node's recovery and the next node's shutdown.
        grace_period: How long a node may take to exit before it is killed.
    """

    node_interval: Duration = SECOND
    grace_period: Duration = 10 * SECOND


class RestartOptions(RollingOptions):
    """Restart nodes one at a time. `duration` (default: 100 ms) is each node's downtime."""


def restart_fault(options: RestartOptions) -> Fault:
    nemesis = InTurn(restart(options.grace_period), "restart", options.node_interval, DOWNTIME)
    return Fault(nemesis, "restart", "restarted")


class UpgradeOptions(RollingOptions):
    """Restart nodes one at a time with other system options, and roll back after `duration`.

    An upgrade that has `at` or `trigger`, but no `duration`, is not rolled back.

    Attributes:
        to: The options of `system` to override, such as `{binary: ./server-v2}`.
    """

    to: Annotated[dict[str, Any], Meta(min_length=1)]


def upgrade_fault(options: UpgradeOptions) -> Fault:
    is_random = options.at is UNSET and options.trigger is UNSET
    inner = Upgrade(
        options.to, options.grace_period, stays=options.duration is UNSET and not is_random
    )
    nemesis = InTurn(inner, "upgrade", options.node_interval, FOREVER, inner)
    return Fault(nemesis, "upgrade", "roll-back")
