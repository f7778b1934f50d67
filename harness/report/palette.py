"""The colors that plots and pages use for text, outcomes and faults."""

from __future__ import annotations

from weaklink.nemesis.catalog import CUSTOM, FAULT_TYPES, IMPORTED
from weaklink.nemesis.recorded.intervals import EPISODE_KIND

TEXT_COLOR = "#1B2430"
MUTED_COLOR = "#565F6A"
GRID_COLOR = "#C9CFD6"
RED = "#D1242F"
OUTCOME_COLORS = {"ok": "#6DB6FE", "info": "#FFAA26", "fail": "#FEB5DA"}
OUTCOME_LABELS = {"ok": "ok", "info": "outcome unknown", "fail": "refused or failed"}
_EPISODE_COLOR = "#E4E0F0"
_UNKNOWN_FAULT_COLOR = "#D5D9DE"


def get_fault_color(kind: str) -> str:
    """Return the color of a kind of fault, or gray if the kind is unknown."""
    if kind == EPISODE_KIND:
        return _EPISODE_COLOR
    faults = (CUSTOM, IMPORTED, *FAULT_TYPES.values())
    return next((fault.color for fault in faults if fault.kind == kind), _UNKNOWN_FAULT_COLOR)
