"""What the link faults of programs need besides the fabric: resets, and the search for bypasses."""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.drivers.live.links.bypass_watch import BypassWatch
from weaklink.harness.drivers.live.platforms.addresses import ExternalNetwork
from weaklink.nemesis.actions import ActionResult, DropLinks, ResetConnections, ShapeLinks


class RelayFaults:
    """Follows the active faults on the connections that pass through TCP relays."""

    def __init__(self, network: ExternalNetwork) -> None:
        self._network = network
        # Both are by the tag of an active fault.
        self._bypass_watches: dict[str, BypassWatch] = {}
        self._reset_counts: dict[str, int] = {}

    def watch_for_bypasses(self, action: DropLinks | ShapeLinks) -> None:
        """Start to look for connections that escape a fault that has just been applied."""
        if watch := self._network.watch_for_bypasses(action.links):
            self._bypass_watches[action.tag] = watch

    async def add_bypasses(self, tag: str, healed: ActionResult) -> ActionResult:
        """Stop looking, and return the result of the heal with the connections that escaped."""
        watch = self._bypass_watches.pop(tag, None)
        if watch and (bypassed := await watch.finish()):
            return replace(healed, evidence={**healed.evidence, "bypassed": bypassed})
        return healed

    def reset_connections(self, action: ResetConnections) -> None:
        """Reset the connections on the action's links."""
        self._reset_counts[action.tag] = self._network.reset_connections(action.links)

    def end_reset(self, tag: str) -> ActionResult | None:
        """Return the result of healing a reset, or None if the tag is that of another fault."""
        if tag not in self._reset_counts:
            return None
        count = self._reset_counts.pop(tag)
        return ActionResult(True, "", {"connections": count} if count else {})

    def close(self) -> None:
        """Stop looking for bypasses."""
        for watch in self._bypass_watches.values():
            watch.cancel()
