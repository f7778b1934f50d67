"""The row of `weaklink doctor` for the process simulator."""

from __future__ import annotations

from weaklink.harness.machine.doctor.host_capabilities import DRIVERS_GROUP, SHIMS, HostFeature

NATIVE_SIMULATION = HostFeature(
    DRIVERS_GROUP,
    "simulated C code and databases",
    (SHIMS,),
    controller_only=True,
    fallback="only the Python code of a program is simulated; databases need --driver live",
)
