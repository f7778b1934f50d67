"""The `reset` fault, which resets established connections, as a restarted proxy does."""

from __future__ import annotations

from weaklink.harness.base.durations import SECOND
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import CONNECTIONS, Action, DirectedLink, HealLinks, ResetConnections
from weaklink.nemesis.faults.network import LinkFaultOptions, LinkNemesis
from weaklink.nemesis.faults.options import FaultDefinition


class ResetNemesis(LinkNemesis):
    """Resets the connections that the sender of a selected link has opened to its receiver."""

    kind = "reset"
    required_actions: frozenset[type] = frozenset({ResetConnections, HealLinks})
    disturbs = frozenset({CONNECTIONS})

    def _make_action(self, tag: str, links: tuple[DirectedLink, ...]) -> Action:
        return ResetConnections(tag, links)


class ResetOptions(LinkFaultOptions):
    """Reset established TCP connections at both ends, including idle ones. New ones work."""


def reset_fault(options: ResetOptions) -> FaultDefinition:
    """Define the `reset` fault."""
    nemesis = ResetNemesis(options.create_resolver())
    return FaultDefinition(nemesis, catalog.RESET, default_duration=SECOND)
