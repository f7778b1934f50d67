"""Virtual time for an asyncio event loop that does no I/O."""

from __future__ import annotations

import selectors
from typing import Any


class VirtualTimeSelector(selectors.DefaultSelector):
    """A selector that advances virtual time instead of blocking."""

    now = 0.0

    def select(self, timeout: float | None = None) -> Any:
        self.now += timeout or 0
        return []
