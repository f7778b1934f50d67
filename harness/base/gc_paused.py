"""Python's search for cycles of garbage, put off while there is none to find."""

from __future__ import annotations

import gc


class gc_paused:
    """Turn off Python's search for garbage within: where millions of small objects are created and
    kept, it would search all of them again and again, and find nothing."""

    def __enter__(self) -> None:
        self._was_enabled = gc.isenabled()
        gc.disable()

    def __exit__(self, *_: object) -> None:
        if self._was_enabled:
            gc.enable()
