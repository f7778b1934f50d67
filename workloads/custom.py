"""What clients do in a plan's own words: requests with drawn values
(harness/contracts/op_templates.py). What is right is said by the plan's promises."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from weaklink.harness import generator as gen
from weaklink.harness.contracts import op_templates
from weaklink.harness.contracts.op_templates import OperationsOptions, parse_operations
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.workloads.register import Listening

RATE = 20.0  # operations a second: those who work on them have to keep up


class Client:
    """Makes the operations, whose values may be those of earlier ones."""

    def __init__(self, drawer: op_templates.Drawer) -> None:
        self._drawer = drawer

    def __call__(self, ctx: gen.Context) -> Op:
        """The next operation; its value are all that was drawn, by name."""
        return invoke(*self._drawer.draw())

    def heard(self, event: Op) -> None:
        """Remember what was answered."""
        if event.type == OK:
            self._drawer.remember(event.f, event.value)


def operations(options: OperationsOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build the workload of a plan's custom operations. Raises OptionErrors."""
    kinds = parse_operations(options)
    client = Client(op_templates.Drawer(kinds, rng))
    return Workload(
        name="operations",
        needs=frozenset(kinds),
        generator=Listening(client, gen.lift(client)),
        movable=True,
        final=None,
        checkers={},
        rate=RATE,
    )
