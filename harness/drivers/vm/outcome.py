"""The last message of the controller in a guest."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import asdict

from weaklink.checker.interface import ViolationAlarm
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.run_notes import RunNote
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.interfaces.driver import ClockSpan, DriverResult
from weaklink.harness.interfaces.node_exits import ExitRecord


class LiveDriverResult(Struct, frozen=True):
    """The fields of a `DriverResult` that the live driver sets. JSON cannot express the others."""

    node_states: Mapping[NodeId, NodeState]
    metrics: Mapping[str, Any]
    node_failures: Sequence[ErrorInfo]
    infrastructure_errors: Sequence[ErrorInfo]
    notes: Sequence[RunNote]
    gaps: Sequence[Gap]
    clock_span: ClockSpan | None
    tail_queries: Sequence[Nanos]
    exits: ExitRecord | None = None  # The guest of an older bundle does not send it.

    @classmethod
    def from_driver_result(cls, result: DriverResult) -> LiveDriverResult:
        """Return these fields of a result, which must not have any other."""
        narrowed = cls(*(getattr(result, name) for name in cls.__struct_fields__))
        assert narrowed.to_driver_result() == result, "a field would not reach the host"
        return narrowed

    def to_driver_result(self) -> DriverResult:
        """Return the result that has only these fields."""
        return DriverResult(**asdict(self))


class GuestOutcome(Struct, frozen=True):
    """How a run in the guest ended: with a `result`, or with an `error`.

    Attributes:
        result: What the driver returned.
        alarm: The violation that the online checks found, if any.
        error: The exception that ended the run.
        is_user_error: Whether that exception was a UserError.
    """

    result: LiveDriverResult | None = None
    alarm: ViolationAlarm | None = None
    error: ErrorInfo | None = None
    is_user_error: bool = False
