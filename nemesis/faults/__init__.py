"""The built-in faults, by their names in a plan.

An entry of a plan's `nemesis` list is `{fault: NAME, ...options}`. `REGISTRY[NAME]` takes the
fault's options struct and returns a `FaultDefinition`, which `package.build_package` schedules.
To add a fault, list its factory in `IMPORT_PATHS`. A run imports only the faults of its plan.

nemesis/targets.py parses `targets`, `groups` and `links` into one type, `Target`.
`LinkResolver` turns it into directed links, so a network fault only says what happens on them. A
fault that follows another gets its generator when `chains` sees the other's report.
`ProgramMembers` orders a node's removal, wipe and return, for every fault that changes members.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.nemesis.actions import FAULT_ALIASES
from weaklink.nemesis.faults.options import FaultDefinition

IMPORT_PATHS = {
    "partition": "weaklink.nemesis.faults.network:partition_fault",
    "packet": "weaklink.nemesis.faults.network:packet_fault",
    "reset": "weaklink.nemesis.faults.connection_reset:reset_fault",
    "kill": "weaklink.nemesis.faults.membership:kill_fault",
    "pause": "weaklink.nemesis.faults.process:pause_fault",
    "stall": "weaklink.nemesis.faults.stall:stall_fault",
    "restart": "weaklink.nemesis.faults.rolling_restart:restart_fault",
    "upgrade": "weaklink.nemesis.faults.rolling_restart:upgrade_fault",
    "replace": "weaklink.nemesis.faults.replace_node:replace_fault",
    "restore": "weaklink.nemesis.faults.backup_restore:restore_fault",
    "exec": "weaklink.nemesis.faults.exec_command:exec_fault",
    "membership": "weaklink.nemesis.faults.membership:membership_fault",
    "transfer": "weaklink.nemesis.faults.leadership:transfer_fault",
    "maintenance": "weaklink.nemesis.faults.maintenance:maintenance_fault",
    "move-shards": "weaklink.nemesis.faults.membership:move_shards_fault",
    "bump-clock": "weaklink.nemesis.faults.clock:bump_clock_fault",
    "strobe-clock": "weaklink.nemesis.faults.clock:strobe_clock_fault",
    "slow-disk": "weaklink.nemesis.faults.disk:slow_disk_fault",
    "fill-disk": "weaklink.nemesis.faults.disk:fill_disk_fault",
    "io-error": "weaklink.nemesis.faults.disk:io_error_fault",
    "lose-unsynced": "weaklink.nemesis.faults.disk:lose_unsynced_fault",
    "torn-write": "weaklink.nemesis.faults.disk:torn_write_fault",
    "corrupt": "weaklink.nemesis.faults.disk:corrupt_fault",
    "corrupt-file": "weaklink.nemesis.faults.file_corruption:corrupt_file_fault",
}
IMPORT_PATHS |= {alias: IMPORT_PATHS[name] for alias, name in FAULT_ALIASES.items()}
REGISTRY: ExtensionPoint[Callable[[Any], FaultDefinition]] = ExtensionPoint("FAULTS", IMPORT_PATHS)
