"""A context manager that suspends Python's cyclic garbage collector."""

from __future__ import annotations

import gc


class gc_paused:
    """Disables the cyclic garbage collector for the duration of a `with` block.

    While millions of long-lived objects are allocated, the collector would scan them repeatedly
    without freeing any.
    """

    def __enter__(self) -> None:
        self._was_enabled = gc.isenabled()
        gc.disable()

    def __exit__(self, *_: object) -> None:
        if self._was_enabled:
            gc.enable()
