"""Make an injection wait for its target, by repeating an attempt that found nothing to act on.

The semantics are under "When a target is unavailable" in docs/faults.md. A generator
cannot see the cluster, so it tries again after each event that may have provided the target.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.generator.base import FOREVER, Pending
from weaklink.harness.history.nemesis_pairing import find_package_name, is_fault_report
from weaklink.harness.history.op import NEMESIS, Op
from weaklink.nemesis.runtime.target_resolution import PRIMARY_ROLES
from weaklink.nemesis.targets import NameKind, decode_target, list_names

RETRY_DELAY = MS  # From an event to the next attempt.
MIN_POLL_INTERVAL = SECOND  # For changes without an event, such as an automatic restart.


def mark_missing_target(op: Op, completion: Op) -> Op:
    """Return the completion of an operation without actions, marked if waiting could help.

    A triggered fault is meant for the moment of its event, and a rollout has its own retries. A
    reference that remains in a target is to a fault that affected no node.
    """
    report = completion.value
    if not op.value.get("targets") or "trigger" in op.value or not is_fault_report(completion):
        return completion
    if report["state"] != "skipped" or "remaining" in report:
        return completion
    if list_names([decode_target(op.value)], NameKind.REFERENCE):
        return completion
    return replace(completion, value=report | {"lacks_target": True})


def lacks_target(report: Op) -> bool:
    """Return whether a fault's report is of an attempt that found nothing to act on."""
    return bool(report.value.get("lacks_target"))


class Injection(Struct, frozen=True):
    """One injection of a fault, which may take several attempts.

    Attributes:
        start_op: The operation that starts the fault.
        stop_op: The operation that heals it. It also ends an injection that gives up.
        list_steps: Returns the steps of an attempt, given its start op.
        max_wait: For how long to wait for the target.
        has_due_time: Whether the plan says when the injection is due, so that it can be late.
    """

    start_op: Op
    stop_op: Op
    list_steps: Callable[[Op], Iterable[Any]]
    max_wait: Nanos
    has_due_time: bool = False

    def attempt(self) -> gen.Generator:
        """Return the generator of the injection, beginning with its first attempt."""
        return _Attempt(self, gen.concat(*self.list_steps(self.start_op)))

    def repeat(self, since: Nanos, now: Nanos, reason: str) -> gen.Generator:
        """Return another attempt, whose start op says why the injection has waited `since` then."""
        request = self.start_op.value | {"waited_because": reason}
        if self.has_due_time:
            request["delay"] = request.get("delay", 0) + now - since
        steps = self.list_steps(replace(self.start_op, value=request))
        return _Attempt(self, gen.concat(*steps), since)

    def is_own_report(self, event: Op) -> bool:
        """Return whether `event` completes an operation of this fault."""
        return _is_report(event) and find_package_name(event) == self.start_op.value["package"]

    def may_provide_target(self, event: Op) -> bool:
        """Return whether `event` is a fault's effect, or a node's taking a role of the target."""
        if event.f != "role":
            return _is_report(event) and event.value["state"] != "skipped"
        role = event.value[0]
        return any(
            role in PRIMARY_ROLES if name.kind is NameKind.PRIMARIES else role == name.word
            for name in decode_target(self.start_op.value).names
        )


def _is_report(event: Op) -> bool:
    return event.process == NEMESIS and is_fault_report(event)


class _Attempt(Struct, frozen=True):
    """Runs the steps of an injection, unless its first report says that the target is missing.

    Attributes:
        injection: The injection.
        steps: What is left of its steps.
        since: When the first attempt began, or None if it has not.
        is_outdated: Whether the target may have appeared since this attempt began.
    """

    injection: Injection
    steps: gen.Generator
    since: Nanos | None = None
    is_outdated: bool = False

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Emit the next operation of the steps."""
        step = self.steps.op(ctx)
        if step is None:
            return None
        result, steps = step
        since = ctx.time if self.since is None else self.since
        return result, replace(self, steps=steps, since=since)

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Continue with the steps or begin to wait, if `event` is the attempt's report."""
        injection = self.injection
        if self.since is None:
            return self
        steps = self.steps.update(ctx, event) if self.steps.wants_events else self.steps
        if not injection.is_own_report(event):
            is_outdated = self.is_outdated or injection.may_provide_target(event)
            if steps is self.steps and is_outdated == self.is_outdated:
                return self
            return replace(self, steps=steps, is_outdated=is_outdated)
        if not lacks_target(event):
            return steps
        wait = RETRY_DELAY if self.is_outdated else max(MIN_POLL_INTERVAL, ctx.time - self.since)
        return _Wait(injection, self.since, ctx.time + wait, event.value.get("reason", ""))


class _Wait(Struct, frozen=True):
    """Waits until `retry_at`, or until the target may have appeared, and attempts the injection."""

    injection: Injection
    since: Nanos
    retry_at: Nanos
    reason: str

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Begin the next attempt if it is due, or end the injection if it has waited too long."""
        deadline = min(self.since + self.injection.max_wait, FOREVER)
        if ctx.time >= deadline:
            return gen.concat(self.injection.stop_op).op(ctx)
        if ctx.time < self.retry_at:
            return Pending(min(self.retry_at, deadline)), self
        return self.injection.repeat(self.since, ctx.time, self.reason).op(ctx)

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Bring the next attempt forward if `event` may have provided the target."""
        if not self.injection.may_provide_target(event):
            return self
        return replace(self, retry_at=min(self.retry_at, ctx.time + RETRY_DELAY))
