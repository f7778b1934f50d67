"""The disks of containers, whose volumes are wiped and filled from outside."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence

from weaklink.apps.cluster.certificates import RunCertificates
from weaklink.apps.compose.containers import helper_main
from weaklink.apps.compose.containers.engine import run_in_thread
from weaklink.apps.compose.containers.hosts import ContainerHosts
from weaklink.apps.compose.containers.trust import trust_run_authority
from weaklink.harness.drivers.live.disks.backends import ExternalDisks
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.host import Host
from weaklink.harness.drivers.live.platforms.placement import RunSetup
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import DISK_FULL, ActionResult, DiskAction, FillDisk, HealDisk
from weaklink.nemesis.runtime.actions import NodeFaults

# How programs report ENOSPC. The kernel does not count the writes that a full disk rejects.
NO_SPACE_PATTERN = re.compile(
    rb"(?im)^.*(no space left|ENOSPC|disk (is )?full|not enough (disk )?space|errno:? 28\b)"
)


class ContainerDisks(ExternalDisks):
    """The volumes of a project, which need no backend."""

    no_power_failure_reason = "a container's unsynced writes cannot be discarded"

    def __init__(
        self, setup: RunSetup, hosts: ContainerHosts, certificates: RunCertificates
    ) -> None:
        super().__init__(setup.config.nemesis, setup.options)
        self._hosts = hosts
        self._certificates = certificates
        self._log_sizes: dict[NodeId, int] = {}  # Of the nodes with full disks, when those filled.

    async def select_backend(self, hosts: Sequence[Host]) -> None:
        """Select none."""

    async def has_rejected_write(self, member: ClusterMember) -> bool:
        """Return True: that cannot be observed, so a full disk explains every exit."""
        return True

    async def wipe(self, member: ClusterMember) -> ActionResult:
        """Replace the container of a node that is down, and empty the volumes that only it uses."""
        node = member.name
        if node not in self._hosts.model.containers:
            return ActionResult(False, f"{node} is a stub, which has no disk")
        count = await run_in_thread(self._hosts.project.wipe, node)
        await trust_run_authority(self._hosts, self._certificates, [node])
        return ActionResult(True, "", {"files": count})

    async def apply_fault(
        self, member: ClusterMember, action: DiskAction, node_faults: NodeFaults
    ) -> ActionResult:
        """Fill a node's volumes, or free them. The evidence is what the node logged meanwhile."""
        is_heal = isinstance(action, HealDisk) and action.fault == DISK_FULL
        if not (self._hosts.fills_disks and (is_heal or isinstance(action, FillDisk))):
            return ActionResult(
                False, "containers support only the disk fault `fill-disk` of a plan"
            )
        project = self._hosts.project
        volumes = project.list_disks([action.node])
        if not volumes:
            return ActionResult(False, f"{action.node} has no volume that could be filled")

        helper = project.get_storage_helper()
        log_start = self._log_sizes.pop(action.node, 0)
        # A volume that nodes share stays full until the last of them is healed.
        already_full = project.list_disks(self._log_sizes)
        paths = [f"/volumes/{name}" for name in volumes if name not in already_full]
        if is_heal:
            for path in paths:
                await run_in_thread(helper.call, helper_main.release, path)
            log = await member.host.call(host_files.read_file, member.log_path)
            counts = {
                "refused": len(NO_SPACE_PATTERN.findall(log, log_start)),
                "ended": int(member.stopping_disk_fault == DISK_FULL),
            }
            return ActionResult(True, "", {name: count for name, count in counts.items() if count})

        node_faults.record(action)  # The node may exit before the last volume is full.
        self._log_sizes[action.node] = await member.host.call(os.path.getsize, member.log_path)
        sizes = [await run_in_thread(helper.call, helper_main.fill, path) for path in paths]
        return ActionResult(True, "", {"filled_mb": sum(sizes) // 1_000_000})
