"""The `step` fault, which crashes a node or disrupts a request at one step of an application."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random
from typing import Annotated

from msgspec import UNSET, Meta, UnsetType

from weaklink.apps.intercept.actions import KillSender, MarkStepFault
from weaklink.apps.intercept.http_fault import DEFAULT_STATUS, TRANSIENT_STATUSES
from weaklink.apps.intercept.steps import (
    DEFAULT_GRACE_PERIOD,
    DISK,
    DISK_DESCRIPTIONS,
    REPEAT_DURATION,
    REPEATABLE_EFFECTS,
    Step,
    StepEffect,
    StepFault,
)
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError, PositiveDuration
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    CLIENTS,
    Action,
    ActionResult,
    ClusterView,
    KillNode,
    PowerFailure,
    StartNode,
    TerminateNode,
)
from weaklink.nemesis.faults import fault_report
from weaklink.nemesis.faults.options import FaultDefinition, FaultOptions
from weaklink.nemesis.runtime.triggers import SCHEDULE_KEYS, ScheduleOptions

DEFAULT_DURATION = SECOND
LASTING_DURATION = 35 * SECOND
_NonEmpty = Annotated[str, Meta(min_length=1)]


class StepNemesis:
    """Completes a fault whose step the driver has reached, and later ends it."""

    required_operations: frozenset[str] = frozenset()
    disturbs: frozenset[str] = frozenset()

    def __init__(self, fault: StepFault) -> None:
        self.step_fault = fault
        self._node: NodeId | None = None  # While the fault is active.
        stop = self._stop_node("")
        node_actions = (type(stop), StartNode) if stop else ()
        self.required_actions: frozenset[type] = frozenset({MarkStepFault, *node_actions})

    def _stop_node(self, node: NodeId) -> Action | None:
        match effect := self.step_fault.effect:
            case StepEffect.POWER_LOSS:
                return PowerFailure(node)
            case StepEffect.TERMINATE:
                return TerminateNode(node, self.step_fault.grace_period)
            case StepEffect.CRASH_PROCESS:
                return KillSender(node, self.step_fault)
        return KillNode(node) if effect.is_crash else None

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return the actions that start the fault at the node in `op`, or that end it."""
        if op.f == catalog.STEP.start_op:
            return self.plan_start(op.value["targets"])
        return self.plan_stop(view)

    def plan_start(self, node: NodeId) -> Sequence[Action]:
        """Return the actions that start the fault, whose step has been reached at `node`."""
        self._node = node
        mark = MarkStepFault(self.step_fault, is_active=True)
        stop = self._stop_node(node)
        return [stop, mark] if stop else [mark]

    def plan_stop(self, view: ClusterView) -> Sequence[Action]:
        """Return the actions that end the fault, or that stop waiting for its step."""
        node = self._node
        mark = MarkStepFault(self.step_fault, is_active=False)
        if node and self._stop_node(node) and node not in view.up:
            return [mark, StartNode(node)]
        return [mark]

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report the step that was reached, or the end of the fault."""
        targets = [self._node] if self._node else []
        if op.f == catalog.STEP.start_op:
            description = op.value["trigger"].removeprefix(f"{self._node} ")
            return fault_report.complete_start(
                op,
                catalog.STEP.kind,
                results[:1],
                targets=targets,
                description=description,
                skip_reason="",
            )
        self._node = None
        return fault_report.complete_stop(
            op, catalog.STEP.kind, results if targets else (), targets=targets
        )


class StepOptions(FaultOptions, kw_only=True):
    """Inject one fault at one step of an application. `weaklink sweep` writes these.

    Attributes:
        sender: The service that sends the request, or `clients`.
        receiver: The service that receives it, or `disk` for a sync or rename.
        request: The request's label, as `weaklink sweep` shows it. The default is any request
            other than a handshake.
        effect: What happens at the step.
        occurrence: The number of the request, counted from the start of the workload.
        error: For an error reply, its name, such as `deadlock`, or an HTTP status (default: 503).
        count: How many requests are affected at most, within the fault's duration. The default is
            1, or no limit with a `probability`.
        probability: The probability that a request is affected.
        only_repeatable: Whether to pass over requests that have no idempotent method, idempotency
            key or `retry_for`.
        grace_period: For `terminate`, how long the node may take to exit (default: 10s).
    """

    sender: _NonEmpty
    receiver: _NonEmpty
    request: str = ""
    effect: StepEffect
    occurrence: Annotated[int, Meta(ge=1)] = 1
    error: _NonEmpty | int | UnsetType = UNSET
    count: Annotated[int, Meta(ge=1)] | UnsetType = UNSET
    probability: Annotated[float, Meta(gt=0, le=1)] | UnsetType = UNSET
    only_repeatable: bool = False
    grace_period: PositiveDuration | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for a schedule, and for an effect that does not apply to the step."""
        for key in sorted(SCHEDULE_KEYS - {"duration"}):
            if getattr(self, key) is not UNSET:
                message = "this fault starts at its step: use `occurrence`"
                yield OptionError((key,), message, OptionCode.CONFLICT)
        if self.receiver == DISK and self.effect not in DISK_DESCRIPTIONS:
            message = f"at the disk, expected {' or '.join(DISK_DESCRIPTIONS)}"
            yield OptionError(("effect",), message, OptionCode.CONFLICT)
        elif self.sender == CLIENTS and self.to_fault().hits_sender:
            yield OptionError(("effect",), "the clients cannot crash", OptionCode.CONFLICT)
        for key, applies in (
            ("error", self.effect.is_error),
            ("count", self.effect in REPEATABLE_EFFECTS),
            ("probability", self.effect in REPEATABLE_EFFECTS),
            ("grace_period", self.effect is StepEffect.TERMINATE),
        ):
            if getattr(self, key) is not UNSET and not applies:
                message = f"does not apply to the effect `{self.effect}`"
                yield OptionError((key,), message, OptionCode.CONFLICT)
        if self.error is not UNSET:
            yield from self._check_error(str(self.error))

    def _check_error(self, error: str) -> Iterator[OptionError]:
        from weaklink.apps.intercept.protocols.registry import DECODERS

        names = sorted({name for decoder in DECODERS for name in decoder.errors})
        if not error.isdecimal():
            if error not in names:
                message = f"unknown error {error!r}; {suggest_spelling(error, names)}"
                yield OptionError(("error",), message, OptionCode.UNKNOWN_NAME)
        elif not 400 <= int(error) <= 599:
            yield OptionError(("error",), f"expected an HTTP error status, or {', '.join(names)}")
        elif self.sender == CLIENTS and int(error) < 500 and int(error) not in TRANSIENT_STATUSES:
            message = f"a client would take {error} for the system's answer: use 408, 429 or 5xx"
            yield OptionError(("error",), message, OptionCode.CONFLICT)

    def to_fault(self) -> StepFault:
        """Return the fault that the options describe."""
        return StepFault(
            Step(self.sender, self.receiver, self.request),
            self.effect,
            self.occurrence,
            error=str(self.error or DEFAULT_STATUS) if self.effect.is_error else "",
            count=self.count or (None if self.probability else 1),
            probability=self.probability or 1.0,
            only_repeatable=self.only_repeatable,
            grace_period=self.grace_period or DEFAULT_GRACE_PERIOD,
        )

    def describe(self) -> str:
        """Return a sentence that names the step and the effect."""
        return f"Once: {self.to_fault().describe()}."

    def effective_schedule(self) -> ScheduleOptions:
        """Return a schedule that starts the fault once, when the driver reports its step."""
        if self.duration:
            duration = self.duration
        elif self.effect.is_repeat:
            duration = REPEAT_DURATION
        elif self.effect.is_lasting:
            duration = LASTING_DURATION
        else:
            duration = DEFAULT_DURATION
        return ScheduleOptions(trigger=self.to_fault().trigger, not_before=0, duration=duration)


class _StepFaultDefinition(FaultDefinition, frozen=True):
    def get_minimum_delay(self, trigger: str) -> Nanos:
        """Return 0, because the node that reaches the step waits for the injection."""
        return 0


def step_fault(options: StepOptions) -> FaultDefinition:
    """Define the `step` fault, which hits one occurrence of one request."""
    return _StepFaultDefinition(StepNemesis(options.to_fault()), catalog.STEP)
