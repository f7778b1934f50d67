"""What the hosts' kernels can do to packets, besides dropping them."""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct

from weaklink.nemesis.actions import DUPLICATE


class ShapingSupport(Struct, frozen=True):
    """Which mechanisms the hosts have for link effects other than dropping packets.

    Attributes:
        no_netem_reason: Why the hosts lack netem, or "" if they have it.
        no_nfqueue_reason: Why they also lack NFQUEUE, or "" if they have one of the two.
    """

    no_netem_reason: str = ""
    no_nfqueue_reason: str = ""

    def unsupported_reason(self, effects: Collection[str]) -> str:
        """Return why the hosts cannot apply all of these effects, or "" if they can."""
        if self.no_netem_reason and DUPLICATE in effects:
            return f"netem is required to duplicate packets; {self.no_netem_reason}"
        if self.no_nfqueue_reason and effects:
            return (
                f"netem or NFQUEUE is required for {', '.join(effects)}; "
                f"{self.no_netem_reason}; {self.no_nfqueue_reason}"
            )
        return ""
