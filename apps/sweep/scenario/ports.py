"""The interfaces through which a session sends requests and observes their effects."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from weaklink.apps.sweep.effects.records import Effects
from weaklink.apps.sweep.session_spec import ClientReply, StoreCoverage


class StoreUnavailableError(Exception):
    """A store cannot be read at the moment, for example because it is restarting."""


class EffectObserver(Protocol):
    """Reads all observed stores over connections that no fault affects."""

    @property
    def coverage(self) -> StoreCoverage:
        """What the snapshots so far have and have not covered."""
        ...

    async def take_snapshot(self) -> Any:
        """Return the committed state of all stores, or raise StoreUnavailableError."""
        ...

    def compare(self, before: Any, after: Any) -> Effects:
        """Return the changes between any two snapshots, bounded in size and redacted."""
        ...

    def count_commits(self, before: Any, after: Any) -> dict[str, int]:
        """Return the number of commits to each embedded store for which it is known."""
        ...

    async def advance_sequences(self) -> None:
        """Skip some values of the databases' sequences, or raise StoreUnavailableError."""
        ...

    async def close(self) -> None:
        """Close all connections."""
        ...


class HeldRequest(Protocol):
    """A client's request, or several that overlap, which the system has not received yet."""

    @property
    def label(self) -> str:
        """Its label as a step, such as "POST /orders/*/pay"."""
        ...

    @property
    def is_safe(self) -> bool:
        """As in `RequestObservation`."""
        ...

    @property
    def is_repeatable(self) -> bool:
        """As in `RequestObservation`."""
        ...

    async def send(self) -> ClientReply:
        """Deliver the request, and wait for its reply. Cancellation resets both connections."""
        ...

    async def retry(self) -> ClientReply:
        """Send the same bytes again on a new connection. The client does not learn of this."""
        ...


class ScriptExecution(Protocol):
    """A running script, whose requests are held until they are sent."""

    @property
    def failure(self) -> str:
        """Once the script has ended, "" if it succeeded, or else the reason with its output."""
        ...

    async def next_request(self) -> HeldRequest | None:
        """Let the script continue, and return its next request, or None if it has ended."""
        ...

    async def close(self) -> None:
        """Stop the script if it is still running. Its held requests are never delivered."""
        ...


class ScenarioClient(Protocol):
    """Executes the scripts of a command or a workload, one at a time."""

    @property
    def scripts(self) -> Sequence[str]:
        """The names of the scripts."""
        ...

    async def start(self, script: str, variation: int) -> ScriptExecution:
        """Start a script. A workload's random values depend only on `variation`."""
        ...

    async def close(self) -> None:
        """Close all listeners and connections."""
        ...
