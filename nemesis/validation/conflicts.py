"""Find the faults that another part of a plan rules out."""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.catalog import DataEffect
from weaklink.nemesis.validation.kinds import has_data_effect, iter_known_faults


def check_online_checking(plan: Plan) -> Iterator[OptionError]:
    """Yield an error if a fault makes it impossible to check a history while it is recorded."""
    if has_data_effect(plan, DataEffect.ROLLS_BACK):
        message = (
            "cannot be combined with the `restore` fault: the writes that it rolls back are "
            "known only after the run"
        )
        yield OptionError(("stop_on",), message, OptionCode.CONFLICT)


def check_stdio_faults(plan: Plan, system: System) -> Iterator[OptionError]:
    """Yield an error for each fault that Maelstrom-style programs do not support."""
    for path, fault, fault_type in iter_known_faults(plan):
        if fault_type.moves_clocks or fault_type.acts_on_disks:
            message = (
                f"{system.name!r} does not support {fault.name}, only network and process faults"
            )
            yield OptionError(path, message, OptionCode.UNSUPPORTED)
