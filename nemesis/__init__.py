"""The built-in faults, by their names in a plan.

An entry of a plan's `nemesis` list is `{fault: NAME, ...options}`. `REGISTRY[NAME]` takes the
fault's options struct and returns a `FaultDefinition`, which `package.build_package` schedules.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from weaklink.harness.contracts.nemesis import FAULT_ALIASES
from weaklink.nemesis import (
    backup_restore,
    clock,
    connection_reset,
    disk,
    exec_command,
    file_corruption,
    http_requests,
    leadership,
    membership,
    network,
    process,
    replace_node,
    rolling_restart,
    steps,
)
from weaklink.nemesis.options import FaultDefinition

if __name__ != "weaklink.nemesis":  # Imported from a checkout's root, as a second copy.
    raise ModuleNotFoundError("nemesis is imported as weaklink.nemesis", name="nemesis")

REGISTRY: dict[str, Callable[[Any], FaultDefinition]] = {
    "partition": network.partition_fault,
    "packet": network.packet_fault,
    "http": http_requests.http_fault,
    "reset": connection_reset.reset_fault,
    "step": steps.step_fault,
    "kill": membership.kill_fault,
    "pause": process.pause_fault,
    "restart": rolling_restart.restart_fault,
    "upgrade": rolling_restart.upgrade_fault,
    "replace": replace_node.replace_fault,
    "restore": backup_restore.restore_fault,
    "exec": exec_command.exec_fault,
    "membership": membership.membership_fault,
    "transfer": leadership.transfer_fault,
    "move-shards": membership.move_shards_fault,
    "bump-clock": clock.bump_clock_fault,
    "strobe-clock": clock.strobe_clock_fault,
    "slow-disk": disk.slow_disk_fault,
    "fill-disk": disk.fill_disk_fault,
    "lose-unsynced": disk.lose_unsynced_fault,
    "torn-write": disk.torn_write_fault,
    "corrupt": disk.corrupt_fault,
    "corrupt-file": file_corruption.corrupt_file_fault,
}
REGISTRY |= {alias: REGISTRY[name] for alias, name in FAULT_ALIASES.items()}
