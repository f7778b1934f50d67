"""The interfaces through which a cluster intercepts requests, in relays or in the simulator."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Protocol, runtime_checkable

from weaklink.apps.intercept.request_faults import InterceptionReport
from weaklink.apps.intercept.steps import RequestRule, StepEvent
from weaklink.apps.intercept.traffic import TrafficFlow
from weaklink.apps.services.stubs.calls import RunCertificate
from weaklink.harness.history.node_state import NodeId


class RequestInterception(Protocol):
    """Parses the connections of external programs, to observe or disrupt single requests."""

    def open(
        self,
        services: Mapping[NodeId, str],
        on_report: Callable[[InterceptionReport], object],
        *,
        tracks_code: bool,
    ) -> None:
        """Create the `StepTracker` of all connections. This must precede the first of them.

        If `tracks_code`, programs that can do so report their call sites and file operations.
        """
        ...

    def terminate_tls(self, certificate: RunCertificate) -> None:
        """Decrypt the TLS connections whose clients accept `certificate`."""
        ...

    def start_recording(self, rules: Sequence[RequestRule]) -> None:
        """Start to report steps, and add `rules`. Earlier steps belong to the system's startup."""
        ...

    def take_trace(self) -> list[StepEvent]:
        """Return every step since the previous call."""
        ...

    def hold_writes(self) -> None:
        """Hold the next writes of all services briefly, and release them together."""
        ...

    def add_rule(self, rule: RequestRule) -> None:
        """Apply a rule from now on."""
        ...

    def remove_rule(self, tag: str) -> dict[str, int]:
        """End a rule's effects, and return the nonzero counts of "requests" and "connections"."""
        ...

    def list_undecoded_flows(self) -> list[TrafficFlow]:
        """Return the traffic that no decoder has understood since `start_recording`."""
        ...


@runtime_checkable
class SupportsSenderKill(Protocol):
    """A process tree in which the `handle` of a `StepOrigin` identifies one process."""

    def may_be_child(self, handle: int) -> bool:
        """Return whether that process may be another one than the root of the tree."""
        ...

    async def kill_sender(self, handle: int) -> bool:
        """Send SIGKILL to that process only, and return whether it was found."""
        ...
