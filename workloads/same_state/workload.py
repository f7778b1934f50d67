"""The options of `same-state`, and the assembly of the workload."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from random import Random

from weaklink.checker.properties.same_state import SameStateChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.options import OptionError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.same_state import CASE, COMMAND, CaseRequest
from weaklink.harness.interfaces.workload import Workload, WorkloadOptions
from weaklink.workloads.same_state.rounds import StateRounds

_BESIDE_DIGIT = re.compile(r"[\d}]\{case\}|\{case\}\d")


class SameStateOptions(WorkloadOptions):
    """Send any requests, and check that replicas agree, and that episodes change nothing.

    Attributes:
        requests: The requests, which name their data with `{case}`. Without them, Redis and Valkey
            get commands that are generated from their own `COMMAND DOCS`.
    """

    requests: tuple[CaseRequest, ...] = ()

    def find_errors(self) -> Iterator[OptionError]:
        if self.requests and all(request.is_shared for request in self.requests):
            message = f'no request names its data with `{CASE}`, as in `key: "user-{CASE}"`'
            yield OptionError(("requests",), message)
        for index, request in enumerate(self.requests):
            if _BESIDE_DIGIT.search(repr((request.key, request.value))):
                message = f"`{CASE}` becomes a number, so separate it from other digits"
                yield OptionError(("requests", index), message)
            elif request.key is not None and CASE not in str(request.key) and not request.is_shared:
                message = f"must contain `{CASE}` too, or cases would overwrite each other's values"
                yield OptionError(("requests", index, "key"), message)


def build_same_state_workload(
    options: SameStateOptions, *, nodes: Sequence[NodeId], rng: Random
) -> Workload:
    """Build the `same-state` workload. Its generator has only the traffic during episodes."""
    rounds = StateRounds(options.requests, rng)
    operations = frozenset(request.f for request in options.requests)
    repeated = frozenset(request.f for request in options.requests if not request.is_shared)
    return Workload(
        name="same-state",
        required_operations=operations or frozenset({COMMAND}),
        workload_operations=repeated,
        generator=gen.to_generator(lambda ctx: rounds.draw_traffic()),
        final_generator=None,
        checkers={SameStateChecker.name: SameStateChecker()},
        rounds=rounds,
    )
