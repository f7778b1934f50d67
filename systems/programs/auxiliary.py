"""Let optional packages add kinds of service to the system `services`."""

from __future__ import annotations

from collections.abc import Collection
from typing import Self

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.base.options import Options
from weaklink.harness.clients.services import AuxiliarySystem


class AuxiliaryService(Options):
    """The options of a service that has one node, is not under test, and depends on no other."""

    @property
    def placeholder_names(self) -> Collection[str]:
        """As in `AuxiliarySystem`."""
        return ()

    def adapt_to_callers(self, name: str, system_options: Options) -> Self:
        """Return these options, completed from the way in which other services refer to `name`."""
        return self

    def build_adapter(self, name: str) -> AuxiliarySystem:
        """Create the adapter of the service `name`, or raise OptionErrors relative to it."""
        raise NotImplementedError


AUXILIARY_SERVICES = ExtensionPoint[type[AuxiliaryService]]("AUXILIARY_SERVICES")
