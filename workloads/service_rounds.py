"""Send one round of the service check: a workload's `ServiceSequence`, through each node in turn.

`service_baseline.py` and `service_check.py` decide how often a round is repeated.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.clients.served import (
    Outcome,
    classify_operation,
    classify_outcome,
    identify_error,
    is_empty_answer,
)
from weaklink.harness.generator.script import Script, ScriptRunner
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.service_check import (
    MIN_FAILURES,
    ServiceFailure,
    ServiceReport,
    ServiceSequence,
    ServiceStep,
    ServiceSteps,
    ServiceSymptom,
)
from weaklink.harness.plan.schema import ShortWaits
from weaklink.workloads.patience import Patience

CONNECTION_LOST = "connection-lost"
TIMEOUT = "timeout"
RETRY_DELAY = 200 * MS
CONFLICT_TIME = 250 * MS  # For how long a step may be rejected because of the previous one.
SETTLE_TIME = 2 * SECOND  # An error that lasts this long in the baseline is not part of the start.


class ServiceCheckSettings(Struct, frozen=True, kw_only=True):
    """How the check treats one system. Times are in nanoseconds.

    Attributes:
        nodes: The nodes to check. A request names its node if that node has no client.
        rounds: How many rounds must pass in a row.
        max_keys: How many of the workload's keys are checked at most.
        interval: The shortest time between two requests.
        may_hurry: Whether `interval` applies only after a round has failed.
        first_retry_delay: The wait after a failed round. It doubles, up to `RETRY_DELAY`.
        timeout: How long the check waits for the system to serve, or for a write to show.
        start_timeout: How long it waits for a node that has not served since it was restarted.
        short_waits: What replaces these times, for failures that the test has already found.
        client_timeout: The timeout of a request, if the driver can extend it. Otherwise 0.
        has_fixed_timeout: Whether the plan sets the timeout, so that the baseline must meet it.
    """

    nodes: Sequence[NodeId]
    rounds: int
    max_keys: int
    interval: Nanos
    timeout: Nanos
    first_retry_delay: Nanos = RETRY_DELAY
    start_timeout: Nanos = 0
    may_hurry: bool = False
    short_waits: ShortWaits = ShortWaits()
    client_timeout: Nanos = 0
    has_fixed_timeout: bool = False


class Round(Struct):
    """One execution of the sequence through each of some nodes.

    Attributes:
        turn: Rotates the order of the nodes, and the clients of each.
        is_baseline: Whether any error may be a refusal.
        served: The nodes that served each kind of operation.
        refused: The latest refusal of each kind of operation at each node.
        has_timed_out: Whether a request got no answer in time.
        met_old_connection: Whether a client's first request since the latest faults found that they
            had closed its connection.
    """

    turn: int
    is_baseline: bool = False
    served: dict[str, set[NodeId]] = {}
    refused: dict[tuple[str, NodeId], Call] = {}
    failures: list[ServiceFailure] = []
    has_timed_out: bool = False
    met_old_connection: bool = False

    def summarize_failures(self) -> ServiceFailure | None:
        """Return the first of the worst failures, with all nodes that had it."""
        if not self.failures:
            return None
        first = min(self.failures, key=lambda failure: failure.symptom is ServiceSymptom.REFUSED)
        nodes: set[NodeId] = set()
        for failure in self.failures:
            if (failure.symptom, failure.operation) == (first.symptom, first.operation):
                nodes.update(failure.nodes)
        is_partial = bool(self.served.get(first.operation, set()) - nodes)
        return replace(first, nodes=tuple(sorted(nodes)), is_partial=is_partial)


class RoundSender:
    """Sends the requests of rounds, one at a time.

    Attributes:
        patience: Measures the latency of its requests, and extends the timeouts.
        client_count: How many of the clients it may use.
        exempt_nodes: The nodes that need not serve, because they are removed or damaged.
        starting_nodes: The nodes that have not served since they were restarted. It removes those
            that serve.
        used_threads: The clients that it has used since the latest faults.
        bound_operations: The operations of the steps that stay with one client.
        is_hurried: Whether it ignores the interval between requests.
        last_sent: When it sent its latest request.
    """

    def __init__(
        self,
        runner: ScriptRunner,
        sequence: ServiceSequence,
        settings: ServiceCheckSettings,
        report: ServiceReport,
    ) -> None:
        self.patience = Patience()
        self.client_count = len(report.homes)
        self.exempt_nodes: Collection[NodeId] = ()
        self.starting_nodes: set[NodeId] = set()
        self.used_threads: set[int] = set()
        self.bound_operations: set[str] = set()
        self.is_hurried = False
        self.last_sent: Nanos = 0
        self._runner = runner
        self._sequence = sequence
        self._settings = settings
        self._report = report

    def run_round(
        self, run: Callable[[Any], ServiceSteps], key: Any, nodes: Sequence[NodeId], result: Round
    ) -> Script[None]:
        """Send the steps of `run(key)` through each node, and note the outcomes in `result`."""
        for node in nodes:
            steps = run(key)
            call = None
            while step := _advance(steps, call):
                only_reads = isinstance(step.request, Op) and is_read(step.request)
                if only_reads and not self._sequence.sends_reads:
                    continue
                call = yield from self._run_step(step, node, call, result)
                if call is None:
                    break
            if any(failure.symptom is not ServiceSymptom.ERROR for failure in result.failures):
                return  # The other nodes have been asked, or would make the check wait as long.
            if result.has_timed_out and self.patience.is_active:
                return  # Each further node could take as long.

    def _run_step(
        self, step: ServiceStep, node: NodeId, previous: Call | None, result: Round
    ) -> Script[Call | None]:
        """Ask the nodes in turn, and again while a queue's value has shown at none of them."""
        deadline = self._runner.now + (self._settings.short_waits.effect or self._settings.timeout)
        while True:
            earlier = dict(result.refused)
            call = yield from self._ask_nodes(step, node, previous, result)
            empties = {
                target: refusal
                for (operation, target), refusal in result.refused.items()
                if refusal is not earlier.get((operation, target))
                if step.shows_effect and is_empty_answer(refusal.last_op)
            }
            if call or not empties or result.failures[-1].symptom is not ServiceSymptom.REFUSED:
                return call
            result.failures.pop()
            if self._runner.now > deadline:
                *_, last = empties.values()
                result.failures.append(make_failure(ServiceSymptom.NO_EFFECT, last, [*empties]))
                return None
            result.refused = earlier  # The value may only be late.
            yield gen.sleep(RETRY_DELAY)

    def _ask_nodes(
        self, step: ServiceStep, node: NodeId, previous: Call | None, result: Round
    ) -> Script[Call | None]:
        """Send a step through `node`, or through another if it refuses. Return None on failure."""
        report = self._report
        if step.client is None:
            others = [other for other in self._settings.nodes if other != node]
            others.sort(key=lambda other: other in self.exempt_nodes)
            routes = [(self._choose_thread(each, result.turn), each) for each in (node, *others)]
        else:
            thread = int(step.client) % len(report.homes)
            is_continued = previous is not None and previous.invoke.process == step.client
            named = previous.invoke.node if previous and is_continued else None
            routes = [(thread, named or report.homes[thread])]

        for thread, target in routes:
            call, lacks_effect = yield from self._await_effect(
                step, thread, target, previous, result
            )
            operation = classify_operation(call.invoke)
            if step.client is not None:
                self.bound_operations.add(operation)
            if lacks_effect and call.is_ok:
                failure = make_failure(ServiceSymptom.NO_EFFECT, call, [target])
                break
            if call.is_ok and not (step.shows_effect and is_empty_answer(call.last_op)):
                result.served.setdefault(operation, set()).add(target)
                self.starting_nodes.discard(target)
                return call
            is_excused = result.is_baseline or target in self.exempt_nodes
            is_dead = result.has_timed_out and self.patience.is_active
            if is_dead or not (is_excused or self._is_refusal(call)):
                failure = make_failure(ServiceSymptom.ERROR, call, [target])
                break
            result.refused[operation, target] = call
        else:
            failure = make_failure(ServiceSymptom.REFUSED, call, [each for _, each in routes])

        if lacks_effect:
            failure = replace(failure, symptom=ServiceSymptom.NO_EFFECT)
        elif classify_outcome(call.last_op) in (Outcome.REJECTED, Outcome.BLOCKED):
            failure = replace(failure, detail=step.may_be_rejected)
        result.failures.append(failure)
        if step.cleanup and call.is_failed:  # Otherwise the client has been replaced.
            yield from self._send(step.cleanup, thread, target, result)
        return None

    def _choose_empty_wait(self, node: NodeId, previous: Call | None) -> Nanos:
        """Return for how long a node may call a queue empty, before the baseline asks another."""
        has_accepted = previous is not None and self._report.find_node(previous.invoke) == node
        return SETTLE_TIME if has_accepted else CONFLICT_TIME

    def _await_effect(
        self, step: ServiceStep, thread: int, node: NodeId, previous: Call | None, result: Round
    ) -> Script[tuple[Call, bool]]:
        """Repeat a step while it is rejected, or lacks its effect.

        Even on an idle system, a step may briefly conflict with the one before it. In CRAQ, the
        tail acknowledges a write while the head still rejects a compare-and-set of that key.

        A follower may call a queue empty, and leave its values to the leader. So that answer counts
        as a refusal in the baseline once it has lasted for a while.

        Returns:
            The last call, and whether the effect never showed.
        """
        started = self._runner.now
        misses: list[Nanos] = []
        empty_wait = self._choose_empty_wait(node, previous)
        while True:
            request = step.request if isinstance(step.request, Op) else step.request()
            call = yield from self._send(request, thread, node, result)
            if call.is_ok and (step.shows_effect is None or step.shows_effect(call.result)):
                self.record_setback(misses)
                return call, False
            if self._is_refusal(call) or not classify_outcome(call.last_op).is_served:
                return call, False

            misses.append(call.invoke.time)
            waited = call.invoke.time - started
            is_empty = step.shows_effect is not None and is_empty_answer(call.last_op)
            if is_empty and result.is_baseline and waited > empty_wait:
                return call, False
            lacks_effect = call.is_ok or is_empty
            if waited > (self._settings.short_waits.effect or self._settings.timeout):
                return call, lacks_effect
            if not lacks_effect and waited > CONFLICT_TIME and len(misses) > MIN_FAILURES:
                return call, False
            yield gen.sleep(max(5 * MS, min(waited, SECOND // 2)))

    def _is_refusal(self, call: Call) -> bool:
        operation = classify_operation(call.invoke)
        return self._report.is_refusal(operation, identify_error(call.last_op))

    def record_setback(self, failed_at: Sequence[Nanos]) -> None:
        """Report requests that failed at these times before one succeeded, unless they were few."""
        if len(failed_at) >= MIN_FAILURES and failed_at[-1] > failed_at[0] + SECOND:
            self._report.setbacks.append((failed_at[0], failed_at[-1]))

    def _send(self, request: Op, thread: int, node: NodeId, result: Round) -> Script[Call]:
        if self._settings.interval and not self.is_hurried:
            yield gen.until(self.last_sent + self._settings.interval)
        if self._report.homes[thread] != node:
            request = replace(request, node=node)
        self.last_sent = self._runner.now
        call = yield from self._runner.call(thread, request)
        self._sequence.on_completion(call.last_op)
        if thread not in self.used_threads and call.last_op.code == CONNECTION_LOST:
            result.met_old_connection = True
        self.used_threads.add(thread)
        if call.is_ok:
            self.patience.record(call)
        elif call.last_op.code == TIMEOUT and not self._is_refusal(call):
            result.has_timed_out = True
        return call

    def _choose_thread(self, node: NodeId, turn: int) -> int:
        homes = self._report.homes[: self.client_count]
        threads = [thread for thread, home in enumerate(homes) if home == node]
        return threads[turn % len(threads)] if threads else 0


def _advance(steps: ServiceSteps, call: Call | None) -> ServiceStep | None:
    try:
        return next(steps) if call is None else steps.send(call)
    except StopIteration:
        return None


def make_failure(symptom: ServiceSymptom, call: Call, nodes: Sequence[NodeId]) -> ServiceFailure:
    """Return the failure that `call` has shown at these nodes."""
    operation = classify_operation(call.invoke)
    error = "" if call.is_ok else identify_error(call.last_op)
    return ServiceFailure(symptom, operation, tuple(nodes), call.invoke.index, error=error)
