"""How a system declares to what extent it tolerates each fault."""

from __future__ import annotations

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.nemesis.catalog import (
    PROGRAM_FAULTS,
    DataEffect,
    HostNeed,
    NodeEffect,
    list_fault_names,
)

# The faults that stop a program, and then remove it.
STOPPED_NODE_REMOVALS = list_fault_names(
    lambda fault: (
        fault.name in PROGRAM_FAULTS
        and fault.node_effect is NodeEffect.DOWN
        and fault.data_effect is DataEffect.ERASES
    )
)
STOPPED_NODE_CANNOT_LEAVE = (
    "`replace` and `wipe` stop a node before they remove it, but the request to leave goes to "
    "that node. Send `membership.leave` to another member, or use the fault `membership`."
)

# The faults after which a node continues from what it has stored.
RESTARTS_WITH_DATA = list_fault_names(
    lambda fault: (
        fault.node_effect in (NodeEffect.DOWN, NodeEffect.RESTARTED)
        and fault.data_effect not in (DataEffect.ERASES, DataEffect.ERASES_SILENTLY)
    )
)
# The faults that test what a program stores.
DURABILITY_FAULTS = list_fault_names(
    lambda fault: (
        fault.name in PROGRAM_FAULTS
        and (fault.name in RESTARTS_WITH_DATA or HostNeed.WRITE_TRACKING in fault.needs)
    )
)
NOT_DURABLE = "The system is not durable."


class FaultLimit(Struct, frozen=True, kw_only=True):
    """The extent to which a system tolerates one fault. The default is no limit.

    Attributes:
        description: The limit, and why the protocol needs it, in complete sentences.
        replicas_only: Whether the fault must spare the system's managers.
        max_clock_step: For a clock fault, how far each clock may be set forward or back from its
            normal time, in nanoseconds.
        minority_only: Whether the fault may affect only a minority of the replicas: at a time, or
            over the whole run if its damage outlasts it.
        files: For `corrupt-file` and `io-error`, globs for the only files that may be affected.
            Empty means all.
        modes: For `corrupt-file`, the only values of its `mode` that may be used. Empty means all.
    """

    description: str = ""
    replicas_only: bool = False
    max_clock_step: Nanos | None = None
    minority_only: bool = False
    files: tuple[str, ...] = ()
    modes: tuple[str, ...] = ()


NO_LIMIT = FaultLimit()
