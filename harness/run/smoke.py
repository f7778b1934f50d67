"""A smoke run: perform each operation once, without faults.

The plan's driver executes the run with one operation at a time. It records the requests and
responses as events, so each belongs to the operation that completes next.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from enum import IntEnum
from pathlib import Path

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.interface import CheckResult, Verdict
from weaklink.checker.proof.findings import list_remedies
from weaklink.checker.proof.gaps import Gap, mark_accepted
from weaklink.harness import generator as gen
from weaklink.harness.base.captured_secrets import subscribe_to_secrets
from weaklink.harness.base.crash_log_parser import select_log_tail
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import (
    ErrorInfo,
    InfrastructureError,
    UserError,
    describe_exception,
)
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.package_codes import PACKAGE_CODES
from weaklink.harness.build import build
from weaklink.harness.build.assembler import create_assembler
from weaklink.harness.build.libraries import prepare_dependencies
from weaklink.harness.build.plan_builder import BuiltPlan, as_plan
from weaklink.harness.check.check_suite import CheckSuite
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.clients.served import classify_outcome
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.generator.script import tell_driver
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, OK, SMOKE_RESULT_F, TRACE_F, Op
from weaklink.harness.history.values import value_key
from weaklink.harness.interfaces.driver import DriverConfig, DriverResult, ExtendTimeoutsCommand
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.kind import load_class
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import PinnedClients, Plan
from weaklink.harness.results.node_logs import (
    list_nodes_with_logs,
    read_node_log,
    separate_stack_dumps,
)
from weaklink.harness.results.outcomes import COMPLETENESS_CHECK

# A workload that chooses its operations at random runs until each has worked, within these limits.
MAX_RANDOM_OPS = 200
RANDOM_OPS_TIME_LIMIT = 30 * SECOND
RANDOM_OPS_INTERVAL = 25 * MS
# A full run would calibrate its timeout. This one still lets a few requests go unanswered.
UNCALIBRATED_TIMEOUT = 5 * SECOND
LOG_TAIL_LINES = 10


class SmokeStep(Struct, frozen=True):
    """One operation, property or check of a smoke run.

    Attributes:
        kind: "operation", "property" or "check", or "requests" for those that preceded an error.
        name: Its name in the plan.
        outcome: For an operation, `ok`, `fail`, `info` or `skipped`. Otherwise a verdict.
        is_ok: Whether the outcome is what the plan needs.
        detail: The reason for the outcome.
        value: The value of an operation's completion.
        trace: The requests and responses; see `harness.base.request_trace`.
        dependencies: The names of the operations whose values it uses.
        remedy: How to resolve the questions that the checkers ask about it.
    """

    kind: str
    name: str
    outcome: str
    is_ok: bool
    detail: str = ""
    value: object = None
    trace: tuple[str, ...] = ()
    dependencies: tuple[str, ...] = ()
    remedy: str = ""


class SmokeResult(Struct, frozen=True):
    """What a smoke run did, without secrets.

    Attributes:
        steps: The operations, followed by the properties and the checks.
        error: Why the run could not finish, or None.
        log_tails: The last lines of each node's log, if anything went wrong.
    """

    steps: tuple[SmokeStep, ...]
    error: ErrorInfo | None = None
    log_tails: Mapping[str, list[str]] = {}

    @property
    def exit_code(self) -> int:
        """The exit code of the command."""
        if self.error:
            return EXIT_ERROR
        if any(step.outcome == Verdict.INVALID for step in self.steps):
            return EXIT_FAILED
        return EXIT_OK if all(step.is_ok for step in self.steps) else EXIT_UNKNOWN


def find_steps_to_correct(steps: Sequence[SmokeStep]) -> Iterator[list[SmokeStep]]:
    """Yield each step that failed, followed by its dependents, if only a part of the plan works.

    A violated property is not listed, because it may have found a bug in the system. After a
    failed check, such as a node's crash, nothing is listed: correct requests may have failed too.
    """
    has_success = any(step.kind == "operation" and step.outcome == "ok" for step in steps)
    if not has_success or any(
        step.kind == "check" and step.outcome == Verdict.INVALID for step in steps
    ):
        return
    remaining = list(steps)
    while cause := next(filter(_needs_correction, remaining), None):
        group = [cause]
        for step in group:  # The list grows, so that indirect dependents are included.
            remaining.remove(step)
            if step.kind == "operation":
                group += [
                    other
                    for other in remaining
                    if step.name in other.dependencies and other not in group
                ]
        yield group


def _needs_correction(step: SmokeStep) -> bool:
    return not step.is_ok and step.outcome != Verdict.INVALID and step.kind != "check"


def make_smoke_plan(built: BuiltPlan) -> Plan:
    """Return a plan without its faults, for `run_smoke`.

    Raises:
        UserError: If the plan's clients send no requests that could be shown.
    """
    if not isinstance(built.system, ExternalSystem):
        raise UserError(
            f"--smoke: {built.plan.name} tests {built.system.name}, and only programs, services "
            "and databases have a smoke run; use --time-limit 2s instead"
        )
    has_order = built.workload.smoke_generator is not None
    return replace(
        built.plan,
        # A smoke run only shows requests and responses, so it needs no guest.
        driver=DriverMode.LIVE if built.plan.driver is DriverMode.VM else built.plan.driver,
        nemesis=(),
        expect={},
        limits=(),
        ops=None,
        pinned_clients=PinnedClients(),
        concurrency=1 if has_order else built.plan.concurrency,
    )


def run_smoke(runnable: Plan | BuiltPlan) -> SmokeResult:
    """Execute a plan from `make_smoke_plan`. Nothing is saved."""
    built = build.build_plan(as_plan(runnable))
    plan = built.plan
    prepare_dependencies(plan, built.list_systems()).activate()
    events = list[Op]()
    secrets = SecretRedactor(plan)

    def record(op: Op) -> None:
        secrets.note_sent_values(op)
        events.append(op)

    generator = _build_generator(built.workload, events)
    is_calibrated = plan.driver is DriverMode.LIVE and built.workload.smoke_generator is None
    if is_calibrated and not plan.sets_system_option("timeout"):
        generator = gen.concat(tell_driver(ExtendTimeoutsCommand(UNCALIBRATED_TIMEOUT)), generator)
    interpreter = Interpreter(generator, plan.concurrency, record)
    with (
        ScratchDirectory() as directory,
        secrets.guard_output(),
        subscribe_to_secrets(secrets.add_captured),
    ):
        assembler = create_assembler(plan)
        config = assembler.build_driver_config(built)
        config = replace(config.with_hook(_SmokeHook()), directory=directory)
        try:
            ending = assembler.build_driver(built).drive(config, interpreter, lambda _: None)
        except InfrastructureError as error:
            ending = DriverResult({}, infrastructure_errors=[describe_exception(error)])
        log_tails = _read_log_tails(directory)

    errors = ending.infrastructure_errors
    redacted = list(map(secrets.redact_op, events))
    checker = load_class(plan.kind.smoke_checker, SmokeChecker)(built, redacted)
    steps = checker.list_operations(is_complete=not errors)
    if not errors:
        steps = checker.check(steps)
        steps += _list_gaps(plan, secrets.redact(ending.gaps))
    steps += [
        SmokeStep("check", "node-crashes", Verdict.INVALID, False, secrets.redact(crash.message))
        for crash in ending.node_failures
    ]
    result = SmokeResult(tuple(steps), secrets.redact(errors[0]) if errors else None)
    return replace(result, log_tails=secrets.redact(log_tails)) if result.exit_code else result


class _SmokeHook:
    """A `DriverConfigHook` that turns on tracing, also where a driver builds the plan again."""

    effect = ""

    def install(self, config: DriverConfig) -> DriverConfig:
        return replace(config, traces_requests=True)


class _OneAtATime(Struct, frozen=True):
    """A generator that polls `inner` only while no operation is pending."""

    inner: gen.Generator

    wants_events = True

    def op(self, ctx: gen.Context) -> gen.GeneratorStep:
        """Return the next operation of `inner`, once all threads are free."""
        if ctx.free != ctx.all:
            return gen.PENDING, self
        step = self.inner.op(ctx)
        if step is None:
            return None
        op, successor = step
        return op, _OneAtATime(successor)

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Pass a history event to `inner`."""
        return _OneAtATime(self.inner.update(ctx, event)) if self.inner.wants_events else self


def _build_generator(workload: Workload, events: Sequence[Op]) -> gen.Generator:
    """Return the generator of a smoke run. `events` is the history, which grows during the run."""
    if workload.smoke_generator is not None:
        return gen.clients(_OneAtATime(workload.smoke_generator))
    names = workload.workload_operations or workload.required_operations
    if workload.service_sequence:  # Without a baseline, any node may be such a follower.
        workload.service_sequence.on_empty_followers()

    def has_seen_enough() -> bool:
        completions = [op for op in events if op.is_client and op.type != INVOKE]
        worked = {
            op.f for op in completions if _rank_completion(op) is _CompletionRank.OK_WITH_VALUE
        }
        # A cluster may refuse requests until it has elected a leader.
        answered = [op for op in completions if not classify_outcome(op).is_failure]
        return len(answered) >= MAX_RANDOM_OPS or names <= worked

    main = gen.stoppable(has_seen_enough, gen.delay(RANDOM_OPS_INTERVAL, workload.generator))
    stages = [
        gen.time_limit(RANDOM_OPS_TIME_LIMIT, stage) for stage in (main, workload.final_generator)
    ]
    return gen.clients(_OneAtATime(gen.phases(*stages)))


class _CompletionRank(IntEnum):
    """How well a completion shows whether its operation works.

    A read of a missing key succeeds even with a wrong `value_path`, so it must not hide a response
    that the client could not parse.
    """

    FAILED = 0
    OK_WITHOUT_VALUE = 1
    MALFORMED = 2
    OK_WITH_VALUE = 3


def _rank_completion(op: Op) -> _CompletionRank:
    if op.code == "malformed-response":
        return _CompletionRank.MALFORMED
    if op.type != OK:
        return _CompletionRank.FAILED
    if op.value in (None, []):
        return _CompletionRank.OK_WITHOUT_VALUE
    return _CompletionRank.OK_WITH_VALUE


def _find_performed_operations(events: Sequence[Op]) -> dict[str, SmokeStep]:
    """Return one step for each operation that completed, by name."""
    operations: dict[str, SmokeStep] = {}
    ranks: dict[str, _CompletionRank] = {}
    update_counts = Counter[Hashable]()
    for op, trace in attach_traces(events):
        if not op.is_client:
            continue
        key = value_key(op.key)
        if is_read(op) and update_counts[key] > 1:
            remark = f"* before this, {update_counts[key]} updates were sent; not all are shown"
            trace = (remark, *trace)
        update_counts[key] += not is_read(op)
        rank = _rank_completion(op)
        earlier = operations.get(op.f)
        if earlier and earlier.detail.startswith("not-sent"):  # It waited for the login.
            trace = (*earlier.trace, *trace)
        elif earlier and ranks[op.f] is not _CompletionRank.FAILED and ranks[op.f] >= rank:
            continue  # Show the first completion of the best rank, or else the last failure.
        is_ok = op.type == OK and not op.error
        detail = _describe_error(op.error)
        step = SmokeStep("operation", op.f, op.type, is_ok, detail, op.value, trace)
        operations.pop(op.f, None)
        operations[op.f] = step
        ranks[op.f] = rank
    return operations


class SmokeChecker:
    """Checks the events of a smoke run. A `PlanKind` may name a subclass."""

    def __init__(self, built: BuiltPlan, events: Sequence[Op]) -> None:
        self._built = built
        self._events = events

    def list_operations(self, *, is_complete: bool) -> list[SmokeStep]:
        """Return a step for each operation. An incomplete run ends with its last requests."""
        performed = _find_performed_operations(self._events)
        steps = list(performed.values())
        if is_complete:
            steps += [
                SmokeStep("operation", name, "skipped", False, "it was never chosen")
                for name in self._list_operation_names()
                if name not in performed
            ]
        elif trace := _find_unfinished_trace(self._events):
            steps.append(SmokeStep("requests", "before the error", "aborted", False, trace=trace))
        return steps

    def check(self, operations: Sequence[SmokeStep]) -> list[SmokeStep]:
        """Return the steps of the operations, followed by one for each violated check."""
        steps = list(operations)
        for name, result in self._run_checkers(self._built.workload.checkers).items():
            if result.verdict == Verdict.INVALID:  # So few operations are often inconclusive.
                steps.append(convert_check_result("check", name, result))
        return steps

    def _list_operation_names(self) -> Sequence[str]:
        return self._built.operation_names

    def _run_checkers(self, names: Iterable[str]) -> Mapping[str, CheckResult]:
        ops = [event for event in self._events if not _is_smoke_event(event)]
        history = History([replace(op, index=index) for index, op in enumerate(ops)])
        assembler = create_assembler(self._built.plan)
        checkers = assembler.checker_builder(self._built, reports_state=False).build()
        selected = {name: checkers[name] for name in names if name in checkers}
        return CheckSuite(selected, history).results


def _list_gaps(plan: Plan, gaps: Iterable[Gap]) -> Iterator[SmokeStep]:
    """Yield a step for each of the driver's gaps that a full run would have too."""
    for gap in mark_accepted(gaps, plan.accept_gaps):
        if any(gap.code in package.smoke_gaps for package in PACKAGE_CODES.values()):
            verdict = Verdict.VALID if gap.is_accepted else Verdict.UNKNOWN
            yield SmokeStep(
                "check", COMPLETENESS_CHECK, verdict, gap.is_accepted, str(gap), remedy=gap.advice
            )


def _is_smoke_event(op: Op) -> bool:
    return not op.is_client and op.f in (TRACE_F, SMOKE_RESULT_F)


def attach_traces(events: Iterable[Op]) -> Iterator[tuple[Op, tuple[str, ...]]]:
    """Yield each completion and each property's result, with the trace since the previous one."""
    lines: list[str] = []
    for op in events:
        if op.f == TRACE_F and not op.is_client:
            lines.append(op.value)
        elif _ends_step(op):
            yield op, tuple(lines)
            lines.clear()


def _ends_step(op: Op) -> bool:
    return op.type != INVOKE if op.is_client else op.f == SMOKE_RESULT_F


def _find_unfinished_trace(events: Sequence[Op]) -> tuple[str, ...]:
    """Return the trace since the last completion or property result, without repeated steps."""
    start = max((i + 1 for i, op in enumerate(events) if _ends_step(op)), default=0)
    lines = [op.value for op in events[start:] if _is_smoke_event(op)]
    if lines and lines[0].startswith("* "):  # A step such as `on_start` may have been retried.
        lines = lines[max(i for i, line in enumerate(lines) if line == lines[0]) :]
    return tuple(lines)


def _describe_error(error: object) -> str:
    if error is UNSET:
        return ""
    parts = error if isinstance(error, (list, tuple)) else [error]
    return ": ".join(filter(None, map(str, parts)))


def convert_check_result(kind: str, name: str, result: CheckResult) -> SmokeStep:
    """Return the step that shows the result of a check."""
    is_valid = result.verdict == Verdict.VALID
    detail = result.summary or result.message or ""
    remedy = "\n".join(list_remedies(result.findings, detail))
    return SmokeStep(kind, name, result.verdict, is_valid, detail, remedy=remedy)


def _read_log_tails(directory: Path) -> dict[str, list[str]]:
    return {
        node: select_log_tail(lines, LOG_TAIL_LINES)
        for node in list_nodes_with_logs(directory)
        if (
            lines := [line.text for line in separate_stack_dumps(read_node_log(directory, node))[0]]
        )
    }
