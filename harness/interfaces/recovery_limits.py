"""How long a run waits for a program that may be in a long backoff or timeout."""

from __future__ import annotations

from weaklink.harness.base.durations import SECOND

SIMULATED_MAX_DELAY = 600 * SECOND
