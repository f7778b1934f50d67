"""The `operations` workload: user-defined requests with generated values.

The plan defines the request templates (see `apps/services/op_templates.py`), and its properties
define which results are correct.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from random import Random

from weaklink.apps.services.op_templates import OperationsOptions, parse_operations
from weaklink.apps.services.workload.sampler import OperationSampler, SampledOperation
from weaklink.harness import generator as gen
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, OK, Op, invoke
from weaklink.harness.interfaces.workload import Workload
from weaklink.workloads.register import FeedbackGenerator

DEFAULT_OPS_PER_SECOND = 20.0  # Low enough for background workers to keep up.
MAX_LOGIN_WAITS = 20


class CustomOpGenerator:
    """Generates user-defined operations, which may reuse values from earlier ones."""

    def __init__(self, sampler: OperationSampler) -> None:
        self._sampler = sampler

    def __call__(self, ctx: gen.Context) -> Op | None:
        """Return the next operation. Its value maps placeholder names to generated values."""
        return invoke(*self._sampler.sample())

    def on_event(self, event: Op) -> None:
        """Record the values of a successful operation, so that later ones can reuse them."""
        if event.type == OK:
            self._sampler.record_ok(event.f, event.value)


class SmokeOpGenerator(CustomOpGenerator):
    """Generates each operation once, after those whose values it uses. Deletions come last."""

    def __init__(self, sampler: OperationSampler) -> None:
        super().__init__(sampler)
        self._attempts: Counter[str] = Counter()
        self._finished: set[str] = set()

    def __call__(self, ctx: gen.Context) -> Op | None:
        """Return the next operation, or None if no further one can be performed."""
        remaining = [t for t in self._sampler.list_eligible() if t.name not in self._finished]
        if not remaining:
            return None
        template = min(remaining, key=lambda t: t.is_deletion)
        self._attempts[template.name] += 1
        return invoke(template.name, self._sampler.generate_values(template))

    def on_event(self, event: Op) -> None:
        """Record a completion. An operation that only waited for the login is repeated."""
        super().on_event(event)
        is_waiting = event.code == "not-sent" and self._attempts[event.f] < MAX_LOGIN_WAITS
        if event.type != INVOKE and not is_waiting:
            self._finished.add(event.f)


def build_custom_workload(
    options: OperationsOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build the workload of a plan's custom operations.

    Raises:
        OptionErrors: If an operation template is invalid.
    """
    return build_sampled_workload(parse_operations(options), rng)


def build_sampled_workload(templates: Mapping[str, SampledOperation], rng: Random) -> Workload:
    """Build a workload that samples operations from `templates`, for YAML and Python alike."""
    source = CustomOpGenerator(OperationSampler(templates, rng))
    smoke = SmokeOpGenerator(OperationSampler(templates, rng))
    return Workload(
        name="operations",
        required_operations=frozenset(templates),
        generator=FeedbackGenerator(source, gen.to_generator(source)),
        supports_pinned_clients=True,
        final_generator=None,
        checkers={},
        rate=DEFAULT_OPS_PER_SECOND,
        smoke_generator=FeedbackGenerator(smoke, gen.to_generator(smoke)),
    )
