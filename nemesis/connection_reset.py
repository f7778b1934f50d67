"""The `reset` fault, which resets established connections, as a restarted proxy does."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import permutations
from random import Random
from typing import Any

from msgspec import UNSET, UnsetType

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import OptionError
from weaklink.harness.contracts.nemesis import (
    CLIENTS,
    CONNECTIONS,
    Action,
    ClusterView,
    DirectedLink,
    HealLinks,
    ResetConnections,
)
from weaklink.harness.history.op import Op
from weaklink.nemesis import target
from weaklink.nemesis.network import LinkFaultOptions, LinkNemesis
from weaklink.nemesis.options import FaultDefinition, NodeTargets


class ResetNemesis(LinkNemesis):
    """Resets the connections of given links, or else those from and to the targets."""

    kind = "reset"
    required_actions: frozenset[type] = frozenset({ResetConnections, HealLinks})
    disturbs = frozenset({CONNECTIONS})

    def __init__(self, links: Sequence[DirectedLink], *, clients: bool) -> None:
        super().__init__()
        self._links = links
        self._clients = clients

    def _plan_start(self, op: Op, tag: str, view: ClusterView, rng: Random) -> Sequence[Action]:
        if links := self._links:
            pairs = dict.fromkeys(" - ".join(sorted(link)) for link in links)
            self._description = ", ".join(pairs)
        else:
            self._targets, _ = target.select_nodes(op, view, rng)
            self._description = " ".join(self._targets)
            endpoints = [*view.nodes, *view.managers]
            if self._clients:
                endpoints.append(CLIENTS)
            links = [
                (source, destination)
                for source, destination in permutations(endpoints, 2)
                if source in self._targets or destination in self._targets
            ]
        return [ResetConnections(tag, tuple(links))] if links else []


class ResetOptions(LinkFaultOptions):
    """Reset established TCP connections at both ends, including idle ones. New ones work.

    Attributes:
        targets: The nodes whose connections are reset, as for other faults.
    """

    targets: NodeTargets | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each invalid or conflicting option."""
        yield from super().find_errors()
        yield from self._check_links(self.targets)
        if self.targets is not UNSET:
            yield from target.find_errors(self.targets)

    def effective_targets(self) -> Any:
        """Return what the fault targets: its `links` as text, or else its `targets` option."""
        return self._links_or_targets(self.targets)


def reset_fault(options: ResetOptions) -> FaultDefinition:
    """Define the `reset` fault."""
    nemesis = ResetNemesis(options.directed_links(), clients=options.clients is not False)
    return FaultDefinition(nemesis, "start-reset", "stop-reset", default_duration=SECOND)
