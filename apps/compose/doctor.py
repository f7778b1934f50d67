"""Add the container engine to the report of `weaklink doctor`."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.apps.compose.containers.capabilities import probe_containers
from weaklink.apps.compose.containers.leftovers import DeadProject, find_dead_projects
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.processes.child_runtime import temporary_event_loop
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory
from weaklink.harness.machine.doctor.host_capabilities import FeatureStatus, ProbeResults
from weaklink.harness.machine.doctor.host_probes import LOCAL_HOST, HostReport, examine_host
from weaklink.harness.plan.ssh_target import SshOptions

CONTAINERS_GROUP = "Containers"
# The name of each row, and its probe. A probe's detail says how to fix a failure.
CONTAINER_FEATURES = {
    "system: compose (kill, pause, partitions)": "containers",
    "packet loss (containers)": "container-loss",
    "packet delay (containers)": "container-delay",
    "request-level faults (containers)": "container-redirects",
    "full disk (containers)": "container-full-disk",
}


class EngineReport(HostReport, frozen=True):
    """A host's report, with what dead runs have left on its container engine."""

    leftovers: Sequence[DeadProject] = ()

    def __str__(self) -> str:
        lines = [super().__str__()]
        if self.leftovers:
            lines += ["", "Killed runs have left these on the container engine:"]
            lines += [f"  {project}" for project in self.leftovers]
            lines.append("  To remove them, run `weaklink doctor --clean`.")
        return "\n".join(lines)


def examine_host_and_engine(host: str, ssh_options: SshOptions) -> EngineReport:
    """Work like `examine_host`. For this machine, also try each fault in a container."""
    report = examine_host(host, ssh_options)
    if host != LOCAL_HOST:
        return EngineReport(host, report.features, report.probes)

    with ScratchDirectory() as scratch_dir, temporary_event_loop() as loop:
        probes = loop.run_until_complete(probe_containers(scratch_dir))
    features = [*report.features, *_evaluate_containers(probes)]
    return EngineReport(host, features, {**report.probes, **probes}, _list_leftovers())


def _evaluate_containers(probes: ProbeResults) -> list[FeatureStatus]:
    """Return which faults work in containers. Without an engine, one status gives the reason."""
    statuses = []
    for name, probe in CONTAINER_FEATURES.items():
        if probe in probes:
            answer, detail = probes[probe]
            statuses.append(FeatureStatus(CONTAINERS_GROUP, name, answer == "yes", detail))
    return statuses


def _list_leftovers() -> list[DeadProject]:
    try:
        return find_dead_projects()
    except InfrastructureError:  # The probes report an unusable engine.
        return []
