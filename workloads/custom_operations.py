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
from weaklink.workloads.register import FeedbackGenerator

DEFAULT_OPS_PER_SECOND = 20.0  # operations a second: those who work on them have to keep up


class CustomOpGenerator:
    """Makes the operations, whose values may be those of earlier ones."""

    def __init__(self, sampler: op_templates.OperationSampler) -> None:
        self._sampler = sampler

    def __call__(self, ctx: gen.Context) -> Op:
        """The next operation; its value are all that was drawn, by name."""
        return invoke(*self._sampler.sample())

    def on_event(self, event: Op) -> None:
        """Remember what was answered."""
        if event.type == OK:
            self._sampler.record_ok(event.f, event.value)


def build_custom_workload(
    options: OperationsOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build the workload of a plan's custom operations. Raises OptionErrors."""
    templates = parse_operations(options)
    source = CustomOpGenerator(op_templates.OperationSampler(templates, rng))
    return Workload(
        name="operations",
        required_operations=frozenset(templates),
        generator=FeedbackGenerator(source, gen.to_generator(source)),
        supports_pinned_clients=True,
        final_generator=None,
        checkers={},
        rate=DEFAULT_OPS_PER_SECOND,
    )
