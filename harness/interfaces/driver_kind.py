"""The drivers, how a plan selects one, and what each can do."""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct


class DriverMode(StrEnum):
    """The value of a plan's `driver` key and of `--driver`.

    The mode and the kind of system together select the driver; see `System.drivers`.
    """

    SIM = "sim"
    LIVE = "live"
    VM = "vm"

    @property
    def is_simulated(self) -> bool:
        """Whether a simulator replaces the network and the disks, so that runs are cheap."""
        return self is DriverMode.SIM

    @property
    def is_deterministic(self) -> bool:
        """Whether time is virtual, and the same seed reproduces the same history."""
        return self is not DriverMode.LIVE


class DriverCapabilities(Struct, frozen=True, kw_only=True):
    """What a driver can do.

    Attributes:
        mode: The mode that selects the driver.
        runs_processes: Whether nodes are OS processes, which have directories and logs, and can
            exit unexpectedly.
        supports_hosts: Whether nodes can run in network namespaces or on remote hosts.
        supports_service_times: Whether a plan can set the time that nodes spend on a message.
        controls_schedule: Whether the driver chooses the interleaving of threads and messages, and
            can record, replay and shrink those choices.
    """

    mode: DriverMode
    runs_processes: bool = False
    supports_hosts: bool = False
    supports_service_times: bool = False
    controls_schedule: bool = False


class DriverKind(StrEnum):
    """The driver that executes a run, as reported in the results."""

    SIM = "sim"  # Deterministic simulation of state machines.
    PROCESS_SIM = "process-sim"  # Deterministic simulation of real processes.
    LIVE = "live"  # Real processes in real time.
    VM = "vm"  # The live driver in a deterministic guest, in virtual time.

    @property
    def capabilities(self) -> DriverCapabilities:
        """What this driver can do."""
        return _CAPABILITIES[self]


_CAPABILITIES = {
    DriverKind.SIM: DriverCapabilities(mode=DriverMode.SIM, supports_service_times=True),
    DriverKind.PROCESS_SIM: DriverCapabilities(
        mode=DriverMode.SIM, runs_processes=True, controls_schedule=True
    ),
    DriverKind.LIVE: DriverCapabilities(
        mode=DriverMode.LIVE, runs_processes=True, supports_hosts=True
    ),
    DriverKind.VM: DriverCapabilities(mode=DriverMode.VM, runs_processes=True, supports_hosts=True),
}
