"""The colors that plots and pages use for text, outcomes and faults."""

from __future__ import annotations

TEXT_COLOR = "#1B2430"
MUTED_COLOR = "#565F6A"
GRID_COLOR = "#C9CFD6"
RED = "#D1242F"
OUTCOME_COLORS = {"ok": "#6DB6FE", "info": "#FFAA26", "fail": "#FEB5DA"}
_FAULT_COLORS = {  # By fault kind; see nemesis.actions.FAULT_KINDS.
    "partition": "#E9DCA0",
    "nemesis": "#E9DCA0",  # Jepsen's start and stop, which do not name their fault.
    "packet": "#D1E8A0",
    "http": "#F2CE8F",
    "reset": "#F2CE8F",
    "step": "#F2CE8F",
    "kill": "#E9A4A0",
    "pause": "#A0B1E9",
    "stall": "#C5D0F2",
    "restart": "#E9B9A0",
    "upgrade": "#A0E9B4",
    "restore": "#C8C2B4",
    "replace": "#D9A0E9",
    "exec": "#BFD9E9",
    "membership": "#ACA0E9",
    "fault": "#E9A0D8",
    "transfer": "#C9C2F0",
    "maintenance": "#CFE0A8",
    "move-shards": "#E9C3A0",
    "clock": "#A0E9E3",
    "disk": "#99F2E2",
}


def get_fault_color(kind: str) -> str:
    """Return the color of a fault kind, or gray if the kind is unknown."""
    return _FAULT_COLORS.get(kind, "#D5D9DE")
