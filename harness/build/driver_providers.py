"""The drivers that optional packages add to `sim` and `live`."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.base.options import OptionError, Options
from weaklink.harness.interfaces.driver import Driver
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import Plan


class DriverProvider(ABC):
    """Creates one kind of driver, and validates its options.

    Attributes:
        options: The keys that the driver reads from a plan's `driver_options`.
    """

    options: type[Options]

    @abstractmethod
    def check_options(self, plan: Plan, system: System) -> Iterator[OptionError]:
        """Yield an error for each option of only this driver that cannot apply to `system`."""

    @abstractmethod
    def create_driver(self, plan: Plan) -> Driver:
        """Return the driver for one run of a plan."""

    @abstractmethod
    def prepare_replay(self, causes: Collection[str]) -> None:
        """Discard any cached state that would hide these causes of nondeterminism in a replay."""


DRIVER_PROVIDERS = ExtensionPoint[DriverProvider]("DRIVER_PROVIDERS")  # By `DriverKind`.


def is_driver_installed(kind: DriverKind) -> bool:
    """Return whether a driver is part of the harness, or of an optional package that is present."""
    return kind in (DriverKind.SIM, DriverKind.LIVE, DriverKind.VM) or kind in DRIVER_PROVIDERS
