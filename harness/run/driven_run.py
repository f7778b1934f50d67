"""What driving a test produces, on this machine or in a guest."""

from __future__ import annotations

from msgspec import Struct

from weaklink.checker.interface import ViolationAlarm
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverResult


class DrivenRun(Struct, frozen=True):
    """The redacted events and result of a run. `alarm` is set if the online checker stopped it."""

    ops: list[Op]
    result: DriverResult
    alarm: ViolationAlarm | None
