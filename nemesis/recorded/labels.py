"""Turn the descriptions of faults that a history stores into the labels that reports show.

A replay must produce the stored description again, so its wording cannot change. A label can.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

from weaklink.nemesis.catalog import (
    CUSTOM,
    FILL_DISK,
    LOSE_UNSYNCED,
    PARTITION,
    STALL,
    STEP,
    TORN_WRITE,
    FaultType,
)

WITH_CLIENTS = ", clients too"  # Ends the description of a network fault that includes them.
# The first side is the smaller one. The second also has any managers and coordination servers.
_TWO_SIDES = re.compile(rf"\[([^\]]+)\] \| \[([^\]]+)\]({WITH_CLIENTS})?")
_ALL_FILES = " of * "  # As in "syncs of * fail", where the plan names no files.
# What to say in place of a description that only repeats the name of its fault.
_EFFECTS = {
    FILL_DISK.name: "",
    LOSE_UNSYNCED.name: "power failure",
    TORN_WRITE.name: "power failure during a write",
}


class FaultLabel(NamedTuple):
    """The `text` that names a fault, and the part of it that says what the fault `affected`."""

    text: str
    affected: str


def label_fault(
    fault: FaultType, name: str, description: str, nodes: Sequence[str], *, has_groups: bool
) -> FaultLabel:
    """Return the label of a fault that Weaklink injected.

    Args:
        fault: Its type.
        name: The plan's word for it.
        description: What its report in the history says.
        nodes: The nodes that it hit.
        has_groups: Whether the plan has listed the sides of a network fault.

    >>> label_fault(PARTITION, "partition", "[n3] | [n1 n2 m1]", ["n3"], has_groups=False).text
    'partition of n3 from the other nodes'
    >>> label_fault(PARTITION, "partition", "[n1] | [n2 n3]", ["n1"], has_groups=True).text
    'partition of n1 from n2 n3'
    >>> label_fault(TORN_WRITE, "torn-write", "n1 n2 torn", ["n1", "n2"], has_groups=False).text
    'torn-write n1 n2: power failure during a write'
    """
    if fault.kind in (STEP.kind, CUSTOM.kind) and description:  # It is a whole phrase.
        return FaultLabel(description, description)
    if fault is PARTITION and (sides := _TWO_SIDES.fullmatch(description)):
        side, other_side, has_clients = sides.groups()
        if has_groups and not has_clients:  # Some nodes may be on neither side.
            return FaultLabel(f"{name} of {side} from {other_side}", description)
        if not has_clients:
            return FaultLabel(f"{name} of {side} from the other nodes", side)
        if not has_groups and side.split() == list(nodes):  # Only the targets lose their clients.
            text = f"{name} of {side} from the other nodes and the clients"
            return FaultLabel(text, f"{side}, also from the clients")

    subject = " ".join(nodes)
    if (fault.acts_on_disks or fault is STALL) and description.startswith(f"{subject} "):
        effect = _EFFECTS.get(fault.name, description.removeprefix(f"{subject} "))
        effect = effect.replace(_ALL_FILES, " ")
        description = f"{subject}: {effect}" if effect else subject
    return FaultLabel(f"{name} {description}".strip(), description)
