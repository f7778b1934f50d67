"""Run the queries of a plan's properties: before, during and after the workload."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Protocol

from msgspec.structs import replace

from weaklink.apps.services.properties.absence import make_control_fields, needs_control
from weaklink.apps.services.properties.assessment import Assessment, AssessmentStatus
from weaklink.apps.services.properties.evaluations import (
    Evaluation,
    EvaluationPhase,
    QueryAnswer,
    QueryLookup,
    encode_evaluation,
)
from weaklink.apps.services.properties.evidence import find_missing_evidence
from weaklink.apps.services.properties.expectations import assess_evaluation
from weaklink.apps.services.properties.functions import EvaluationContext
from weaklink.apps.services.properties.operations import OperationLog, get_fields
from weaklink.apps.services.properties.syntax import (
    Property,
    PropertyKind,
    PythonProperty,
    QueryProperty,
)
from weaklink.apps.services.properties.timing import (
    MIN_POLL_INTERVAL,
    AlwaysMonitor,
    EventuallyMonitor,
    PropertyMonitor,
    always_interval,
    backoff_interval,
)
from weaklink.apps.services.properties.watch_periods import progress_timeout
from weaklink.apps.services.stubs.calls import StubCall
from weaklink.apps.services.workload.queries import QueryExecutor, describe_query_error
from weaklink.checker.interface import Verdict
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.json_path import PathNotFoundError
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import SMOKE_RESULT_F, Op, observation
from weaklink.harness.interfaces.node_address import NodeAddresses

if TYPE_CHECKING:
    from weaklink.apps.services.workload.users.runtime import PythonRuntime

QUERY_TIMEOUT_S = 10.0
MAX_CONCURRENT_QUERIES = 10  # For each property.
BASELINE_ATTEMPTS = 3
_RETRY_INTERVAL_S = MIN_POLL_INTERVAL / SECOND
SMOKE_RETRY_TIME = 3 * SECOND  # For an evaluation whose verdict is unknown.
_SEVERITY = (
    AssessmentStatus.HOLDS,
    AssessmentStatus.FAILED,
    AssessmentStatus.UNDECIDED,
    AssessmentStatus.WRONG,
)
_SMOKE_VERDICTS = {AssessmentStatus.HOLDS: Verdict.VALID, AssessmentStatus.WRONG: Verdict.INVALID}


class RunClock(Protocol):
    """The clock of a run."""

    def now(self) -> Nanos:
        """Return the time since the start of the run, in nanoseconds."""
        ...


class PropertyPoller:
    """Polls the properties of a run, and records the evaluations that their verdicts depend on.

    Args:
        addresses: Node addresses that bypass all injected faults.
        on_observation: Called with each entry for the history.
        python: Calls the functions of Python properties.

    Attributes:
        operations: The client operations so far.
    """

    def __init__(
        self,
        properties: Sequence[Property],
        queries: QueryExecutor,
        addresses: NodeAddresses,
        clock: RunClock,
        on_observation: Callable[[Op], None],
        stub_calls: Sequence[StubCall] = (),
        python: PythonRuntime | None = None,
    ) -> None:
        self._properties = properties
        self._queries = queries
        self._addresses = addresses
        self._python = python
        self._clock = clock
        self._on_observation = on_observation
        self.operations = OperationLog()
        self._stub_calls = stub_calls  # The driver appends to it.
        self._baselines: dict[str, QueryAnswer] = {}
        self._workload_end: Nanos | None = None
        self._has_recorded_baselines = False
        self._running_queries = 0
        self._eventual = [prop for prop in properties if prop.kind is PropertyKind.EVENTUALLY]
        self._withheld: dict[PropertyMonitor, list[Op]] = {}
        self._always = [
            (prop, AlwaysMonitor(prop)) for prop in properties if prop.kind is PropertyKind.ALWAYS
        ]

    def on_operation(self, op: Op) -> None:
        """Note an invocation or a completion of a client or of the nemesis."""
        self.operations.add(op)

    def is_query_running(self) -> bool:
        return self._running_queries > 0

    async def query_baselines(self) -> None:
        """Query the initial value of each property that may count operations.

        Call this before the workload starts. Later results are compared with these baselines, which
        `poll_during` records in the history.
        """

        async def query_baseline(prop: Property) -> None:
            answer = await self._run_query(prop, {})
            for _ in range(BASELINE_ATTEMPTS - 1):
                if answer.error is not None:
                    await asyncio.sleep(_RETRY_INTERVAL_S)
                    answer = await self._run_query(prop, {})
            self._baselines[prop.name] = answer

        await asyncio.gather(
            *(
                query_baseline(prop)
                for prop in self._properties
                if isinstance(prop, PythonProperty) or prop.counted_operation
            )
        )

    async def poll_during(self, run_workload: Callable[[], Awaitable[None]]) -> None:
        """Run the workload, and evaluate the plan's properties during and after it.

        `always` properties are polled throughout. After the workload, each `eventually` property is
        polled until it passes or fails. The `always` properties are evaluated once more after that
        and after their settling period, because a recovering system often repeats work.
        """
        self._record_baselines()
        polls = [asyncio.create_task(self._poll_always(*pair)) for pair in self._always]
        tasks = list(polls)
        try:
            await run_workload()
            self._workload_end = self._clock.now()
            tasks.append(asyncio.create_task(self._keep_clock_running()))
            await asyncio.gather(self._decide_eventual(self._eventual), self._let_always_settle())
            for task in polls:
                if not task.cancel():
                    task.result()  # A poll ends only with an exception.
            await asyncio.gather(*(self._evaluate_finally(*pair) for pair in self._always))
        finally:
            for task in tasks:
                task.cancel()

    async def poll_always(self) -> None:
        """Poll the `always` properties until this task is canceled."""
        self._record_baselines()
        await asyncio.gather(*(self._poll_always(*pair) for pair in self._always))

    async def wait_until_holding(self) -> bool:
        """Return whether all properties hold, before clients continue.

        An `eventually` property gets its usual time, but need not settle. If it does not hold, that
        is its verdict. Otherwise nothing is recorded, and `poll_during` decides it later.
        """
        self._record_baselines()
        pairs = [(prop, EventuallyMonitor(replace(prop, settle=0))) for prop in self._eventual]
        self._withheld = {monitor: [] for _, monitor in pairs}
        await asyncio.gather(*(self._poll_eventually(*pair) for pair in pairs))
        self._eventual = [prop for prop, monitor in pairs if monitor.has_passed]
        for _, monitor in pairs:
            if not monitor.has_passed:
                for op in self._withheld[monitor]:
                    self._on_observation(op)
        await asyncio.gather(*(self._evaluate(*pair) for pair in self._always))
        is_violated = any(self._is_violated(*pair) for pair in self._always)
        return len(self._eventual) == len(pairs) and not is_violated

    def _record_baselines(self) -> None:
        if self._has_recorded_baselines:
            return
        for prop in self._properties:
            if answer := self._baselines.get(prop.name):
                baseline = Evaluation(EvaluationPhase.BASELINE, 0, 0, answer)
                self._on_observation(encode_evaluation(prop, baseline))
        self._has_recorded_baselines = True

    async def evaluate_each_once(self) -> None:
        """Evaluate one property after another, and record the results for a smoke run.

        An `eventually` property is repeated until it holds, for at most its `progress_timeout`.
        """
        for prop in self._properties:
            started = self._clock.now()
            name = ""
            if isinstance(prop, QueryProperty):
                name = prop.for_each or prop.counted_operation
            if name and not any(call.is_ok for call in self.operations.calls(name)):
                result = [prop.name, Verdict.UNKNOWN.value, f"no `{name}` operation succeeded", ""]
                self._on_observation(observation(SMOKE_RESULT_F, result))
                continue

            while True:
                evaluation = await self._run_queries(prop, EvaluationPhase.POLL)
                assessment = self._assess(prop, evaluation)
                verdict = _SMOKE_VERDICTS.get(assessment.status, Verdict.UNKNOWN)
                is_final = verdict is Verdict.VALID or prop.kind is PropertyKind.ALWAYS
                message = assessment.message
                remedy = assessment.remedy
                if verdict is Verdict.VALID and (
                    gap := find_missing_evidence(
                        prop, evaluation, self.operations, assessment.compared
                    )
                ):  # A worker may still produce something to compare.
                    verdict = Verdict.UNKNOWN
                    is_final = False
                    message = gap.message
                    remedy = gap.remedy
                result = [prop.name, verdict.value, message, remedy]
                self._on_observation(observation(SMOKE_RESULT_F, result))

                may_improve = verdict is Verdict.INVALID or assessment.if_shape_known
                timeout = progress_timeout(prop, assessment)
                elapsed = self._clock.now() - started
                limit = timeout if may_improve else min(timeout, SMOKE_RETRY_TIME)
                if is_final or elapsed >= limit:
                    break
                pause = max(MIN_POLL_INTERVAL, min(backoff_interval(elapsed), limit - elapsed))
                await self._sleep_with_clock_running(pause)

    def close(self) -> None:
        """Close the connections of the queries."""
        if self._python:
            self._python.close_evaluators()
        self._queries.close()

    async def _keep_clock_running(self) -> None:
        """Read the controller's clock at regular intervals until this task is cancelled.

        The clock treats a long gap between readings as a stall of the controller, and does not
        count that time. Regular readings prevent this while the run is merely idle.
        """
        while True:
            self._clock.now()
            await asyncio.sleep(_RETRY_INTERVAL_S)

    async def _sleep_with_clock_running(self, duration: Nanos) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(duration / SECOND):
                await self._keep_clock_running()

    async def _let_always_settle(self) -> None:
        """Wait for the settling period of the `always` properties that are not yet violated."""
        periods = [
            prop.settle for prop, monitor in self._always if not self._is_violated(prop, monitor)
        ]
        await asyncio.sleep(max(periods, default=0) / SECOND)

    def _is_violated(self, prop: Property, monitor: AlwaysMonitor) -> bool:
        # An operation that was in progress during the evaluation may explain it by now.
        suspect = monitor.conclude().evaluation
        return suspect is not None and self._assess(prop, suspect).status is AssessmentStatus.WRONG

    async def _poll_always(self, prop: Property, monitor: AlwaysMonitor) -> None:
        task = asyncio.current_task()
        while task and not task.cancelling():  # A client library may swallow a cancellation.
            await self._evaluate(prop, monitor)
            idle = 0 if self._workload_end is None else self._clock.now() - self._workload_end
            await asyncio.sleep(always_interval(prop, idle) / SECOND)

    async def _evaluate_finally(self, prop: Property, monitor: AlwaysMonitor) -> None:
        """Evaluate an `always` property one last time, at the end of the run.

        A failed evaluation is retried until the duration `prop.within` has passed. `monitor`
        receives every evaluation, but only the first and the last are recorded in the history.
        """
        deadline = self._clock.now() + prop.within
        while True:
            evaluation = await self._run_queries(prop, EvaluationPhase.FINAL)
            assessment = self._assess(prop, evaluation)
            is_last = (
                assessment.status is not AssessmentStatus.FAILED or evaluation.asked >= deadline
            )
            if monitor.add(evaluation, assessment) or is_last:
                self._record(prop, monitor, evaluation)
            if is_last:
                return
            await asyncio.sleep(_RETRY_INTERVAL_S)

    async def _decide_eventual(self, properties: Sequence[Property]) -> None:
        """Poll the `eventually` properties until each has passed or failed.

        The late work that satisfies one property can break another that has already passed, as when
        a redelivered job charges again before it ships. Such a property is therefore polled again.
        """
        pairs = [(prop, EventuallyMonitor(prop)) for prop in properties]
        await asyncio.gather(*(self._poll_eventually(*pair) for pair in pairs))
        passed = [(prop, monitor) for prop, monitor in pairs if monitor.has_passed]
        longest_delay = max((monitor.delay for _, monitor in passed), default=0)
        await asyncio.gather(
            *(
                self._poll_eventually(prop, monitor)
                for prop, monitor in passed
                if monitor.delay < longest_delay and not prop.sets_settle
            )
        )

    async def _poll_eventually(self, prop: Property, monitor: EventuallyMonitor) -> None:
        """Evaluate an `eventually` property repeatedly, until it has passed or failed."""
        last = await self._evaluate(prop, monitor)
        while monitor.conclusion is None:
            await asyncio.sleep(monitor.next_poll_delay(self._clock.now()) / SECOND)
            is_due = monitor.needs_full_evaluation(self._clock.now())
            if is_due or not await self._is_still_wrong(prop, last):
                last = await self._evaluate(prop, monitor)

    async def _is_still_wrong(self, prop: Property, last: Evaluation) -> bool:
        """Repeat one lookup that was wrong in `last`, and return whether it is wrong again.

        The newest one is chosen, because a system that is catching up usually corrects it last.
        """

        def is_wrong(lookup: QueryLookup) -> bool:
            alone = replace(last, lookups=(lookup,))
            return self._assess(prop, alone).status is AssessmentStatus.WRONG

        wrong = next(filter(is_wrong, reversed(last.lookups or ())), None)
        replica = self._list_replicas(prop).index(last.node) if last.node else 0
        return wrong is not None and is_wrong(
            QueryLookup(wrong.fields, await self._run_query(prop, wrong.fields, replica))
        )

    async def _evaluate(self, prop: Property, monitor: PropertyMonitor) -> Evaluation:
        """Query a property once, and pass the result to `monitor`, which decides the verdict."""
        evaluation = await self._run_queries(prop, EvaluationPhase.POLL)
        if monitor.add(evaluation, self._assess(prop, evaluation)):
            self._record(prop, monitor, evaluation)
        return evaluation

    def _assess(self, prop: Property, evaluation: Evaluation) -> Assessment:
        return assess_evaluation(prop, evaluation, self.operations, self._baselines.get(prop.name))

    def _record(self, prop: Property, monitor: PropertyMonitor, evaluation: Evaluation) -> None:
        counted = replace(evaluation, evaluated=monitor.evaluated, failed=monitor.failed)
        record = (
            self._withheld[monitor].append if monitor in self._withheld else self._on_observation
        )
        record(encode_evaluation(prop, counted))

    async def _run_queries(self, prop: Property, phase: EvaluationPhase) -> Evaluation:
        """Evaluate a property at every replica, and return the worst evaluation."""
        nodes = self._list_replicas(prop)
        if len(nodes) < 2:
            return await self._query_replica(prop, phase, 0)
        results = []
        for replica, node in enumerate(nodes):
            evaluation = await self._query_replica(prop, phase, replica)
            assessment = self._assess(prop, evaluation)
            results.append(
                ((_SEVERITY.index(assessment.status), assessment.distance), node, evaluation)
            )
        severity, node, worst = max(results, key=itemgetter(0))
        if all(other == severity for other, _, _ in results):
            return worst
        outline = worst.answer.outline
        sizes = [other.answer.outline.size for _, _, other in results if other.answer.outline]
        if outline and outline.size < max(sizes):  # So this list is not a full page.
            worst = replace(worst, answer=replace(worst.answer, outline=None))
        return replace(worst, node=node)

    def _list_replicas(self, prop: Property) -> list[NodeId]:
        if isinstance(prop, QueryProperty):
            return self._queries.list_replicas(prop.query, self._addresses)
        assert self._python is not None
        return self._python.list_replicas(self._addresses)

    async def _query_replica(
        self, prop: Property, phase: EvaluationPhase, replica: int
    ) -> Evaluation:
        """Query one replica for a property, and return the answers with their timing.

        Most properties need one query. A property with `for_each` needs one query for each
        successful operation of that name. `phase` is the stage of the run, and is stored in the
        result.
        """
        asked = self._clock.now()
        if isinstance(prop, PythonProperty) or not prop.for_each:
            answer = await self._run_query(prop, {}, replica)
            return Evaluation(phase, asked, self._clock.now(), answer)

        semaphore = asyncio.Semaphore(MAX_CONCURRENT_QUERIES)
        recent_failures = list[QueryAnswer]()
        give_up_at = asked + QUERY_TIMEOUT_S * SECOND

        async def look_up(fields: Mapping[str, Any]) -> QueryLookup:
            async with semaphore:
                # If the service hangs, do not wait for a timeout for every operation.
                if (
                    len(recent_failures) >= MAX_CONCURRENT_QUERIES
                    and self._clock.now() > give_up_at
                ):
                    return QueryLookup(fields, recent_failures[-1])
                answer = await self._run_query(prop, fields, replica)
                if answer.error is None:
                    recent_failures.clear()
                else:
                    recent_failures.append(answer)
                return QueryLookup(fields, answer)

        acknowledged = [
            get_fields(call) for call in self.operations.calls(prop.for_each) if call.is_ok
        ]
        required = prop.required_fields
        complete = [
            fields
            for fields in acknowledged
            if all(fields.get(name) is not None for name in required)
        ]
        lookups = await asyncio.gather(*map(look_up, complete))
        control = None
        if complete and needs_control(prop):
            control = await look_up(make_control_fields(prop, complete))
        return Evaluation(phase, asked, self._clock.now(), lookups=tuple(lookups), control=control)

    async def _run_query(
        self, prop: Property, fields: Mapping[str, Any], replica: int = 0
    ) -> QueryAnswer:
        self._running_queries += 1
        try:
            return await self._send_query(prop, fields, replica)
        finally:
            self._running_queries -= 1

    async def _send_query(
        self, prop: Property, fields: Mapping[str, Any], replica: int
    ) -> QueryAnswer:
        """Send a property's query to the system once, and return the answer.

        `fields` has the values for the query's placeholders. An error or a timeout is returned as
        part of the answer, and is not raised.

        Raises:
            WorkloadCodeError: If the function of a Python property has a bug.
        """
        if isinstance(prop, PythonProperty):
            assert self._python is not None
            context = EvaluationContext(self._clock.now(), self.operations, self._stub_calls)
            return await self._python.evaluate(prop, self._addresses, context, replica)
        try:
            async with asyncio.timeout(QUERY_TIMEOUT_S):
                result = await self._queries.run_query(prop.query, self._addresses, fields, replica)
        except PathNotFoundError as error:
            return QueryAnswer(error.document, path_missing=True)
        except Exception as error:  # A client library can raise anything.
            return describe_query_error(error)
        return QueryAnswer(
            result.value,
            result.is_text,
            result.not_found,
            outline=result.outline,
            suspected_error=result.suspected_error,
        )
