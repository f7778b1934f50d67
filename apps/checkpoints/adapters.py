"""What the adapter of an external system contributes to a checkpoint."""

from __future__ import annotations

from typing import Any, Protocol, runtime_checkable

from weaklink.harness.interfaces.node_address import NodeAddress


@runtime_checkable
class SupportsCheckpoints(Protocol):
    """An adapter whose nodes can start from the files of another run."""

    async def flush(self, node: NodeAddress, /) -> None:
        """Have a running node write the data that it keeps in memory to its files."""
        ...

    def export_state(self) -> Any:
        """Return a picklable value with what belongs to the nodes' files, such as a password."""
        ...

    def import_state(self, state: Any, /) -> None:
        """Adopt the result of `export_state` before the nodes start, and skip their setup."""
        ...
