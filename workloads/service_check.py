"""Run a workload's `ServiceSequence` through each node, before the faults and after the healing.

A random workload has no known answers: under contention, a rejected lock or an empty queue may be
right or wrong. This check sends one request at a time to an otherwise idle system, so each must
succeed. It only records what happened; `checker/run/recovery.py` gives the verdict. The rules are
in docs/verdicts.md.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.clients.served import (
    EMPTY,
    Outcome,
    classify_operation,
    classify_outcome,
    identify_error,
    is_empty_answer,
)
from weaklink.harness.generator.script import Script, ScriptRunner, replace_clients
from weaklink.harness.generator.work_limits import limit_pending
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import HEALTH_CHECKED, CheckHealthCommand
from weaklink.harness.interfaces.service_check import (
    MIN_FAILURES,
    MIN_RECOVERY_TIME,
    ServiceFailure,
    ServiceReport,
    ServiceSequence,
    ServiceStep,
    ServiceSteps,
    ServiceSymptom,
)
from weaklink.harness.plan.schema import MAX_CLIENTS, ShortWaits
from weaklink.workloads.patience import PATIENT_TIMEOUT, TIMEOUT_FACTOR, Patience

CONNECTION_LOST = "connection-lost"
TIMEOUT = "timeout"
RETRY_DELAY = 200 * MS
CONFLICT_TIME = 250 * MS  # For how long a step may be rejected because of the previous one.
STREAK_TIME = 5 * SECOND  # Rounds that have passed for this long are enough, however few they are.
SETTLE_TIME = 2 * SECOND  # An error that lasts this long in the baseline is not part of the start.
# The check gives up after this many failures beyond its deadline, because one may be a stall.
FINAL_ATTEMPTS = 2
# Successive leaders may serve in one round, so a node counts only if it served in this many.
BASELINE_ROUNDS = 3
BRIEF_ROUNDS = 2  # Between two episodes, the check needs this many rounds, on as many keys.


class ServiceCheckSettings(Struct, frozen=True, kw_only=True):
    """How the check treats one system. Times are in nanoseconds.

    Attributes:
        nodes: The nodes to check. Requests name those that have no client of their own.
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


class _Round(Struct):
    """One execution of the sequence through each of some nodes.

    Attributes:
        turn: Rotates the order of the nodes, and the clients of each.
        is_baseline: Whether any error may be a refusal.
        served: The nodes that served each kind of operation.
        refused: The latest refusal of each kind of operation at each node.
    """

    turn: int
    is_baseline: bool = False
    served: dict[str, set[NodeId]] = {}
    refused: dict[tuple[str, NodeId], Call] = {}
    failures: list[ServiceFailure] = []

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


class ServiceCheck:
    """The stages of the service check of one run, which write their findings to `report`.

    Attributes:
        exempt_nodes: The nodes that need not serve, because they are removed or damaged.
        overwrites_values: Whether the check is incomplete without `write_used_keys`.
        last_failure: When the last request of a round that failed was sent.
        lost_nodes: The nodes that have exited, and that nothing restarts. The caller maintains it.
        has_expired: Whether it has given up because its time ran out.
        patience: Measures the latency of its requests, and extends the timeouts.
        client_count: How many of the clients it may use.
    """

    def __init__(
        self,
        runner: ScriptRunner,
        sequence: ServiceSequence,
        settings: ServiceCheckSettings,
        report: ServiceReport,
    ) -> None:
        self.exempt_nodes: Collection[NodeId] = ()
        self.overwrites_values = sequence.read is not None
        self.last_failure: Nanos = 0
        self.lost_nodes: Collection[NodeId] = ()
        self.has_expired = False
        self.patience = Patience(runner)
        self.client_count = len(report.homes)
        self._starting_nodes: set[NodeId] = set()
        self._runner = runner
        self._sequence = sequence
        self._settings = settings
        self._report = report
        report.lease = sequence.lease
        self._last_sent: Nanos = 0
        self._is_hurried = False
        self._may_retry_patiently = False  # Only once in a check, or else that might never end.
        self._used_threads: set[int] = set()  # Since the latest faults.
        self._met_old_connection = False  # In the current round.
        self._has_timed_out = False  # The same.
        self._bound_operations: set[str] = set()  # Those of the steps that stay with one client.

    def run_baseline(self) -> Script[None]:
        """Measure how many nodes serve each step, and how the others refuse it."""
        sequence = self._sequence
        failure = yield from self._measure(sequence.list_keys()[0])
        if failure is None and sequence.create_key:
            failure = yield from self._measure(sequence.create_key())
            if failure:
                failure = replace(failure, is_new_key=True)
        self._report.baseline_failure = failure
        self._report.setbacks.clear()
        if any(EMPTY in codes for codes in self._report.measured_refusals.values()):
            sequence.on_empty_followers()

    def connect_clients(self) -> Script[None]:
        """Wait until each client has been served, or until the timeout has passed without that.

        The clients take turns, because some might time out and leave their node if all connected
        at once. They only read if the workload allows it.
        """
        sequence = self._sequence
        run = sequence.read if sequence.read and sequence.sends_reads else sequence.run
        key = sequence.list_keys()[0]
        homes = self._report.homes[: self.client_count]
        deadline = self._runner.now + self._settings.timeout
        for thread, node in enumerate(homes):
            while True:
                result = _Round(turn=homes[:thread].count(node))
                yield from self._run_round(run, key, [node], result)
                if not result.failures:
                    break
                if self._runner.now >= deadline:
                    return  # The workload will show what is wrong.
                yield gen.sleep(RETRY_DELAY)

    def limit_reads(self, reads: gen.GeneratorLike, limit: int = MAX_CLIENTS) -> gen.Generator:
        """Return reads that have no rate, with only as many pending as the system answers in time.

        `limit` is the most that may be pending, however quick the system is.
        """
        latency = self.patience.slowest_latency
        if self._settings.client_timeout and latency:
            timeout = max(self._settings.client_timeout, self.patience.min_timeout)
            limit = min(limit, max(1, timeout // (TIMEOUT_FACTOR * latency)))
        return gen.on_threads(range(self.client_count), limit_pending(limit, reads))

    def wind_down(self) -> gen.Generator:
        """Return the operations that end the workload's unfinished business, such as its locks."""
        return gen.clients(self._sequence.wind_down)

    def await_recovery(
        self, starting_nodes: set[NodeId], *, is_brief: bool = False
    ) -> Script[None]:
        """Repeat the sequence until the system serves, without overwriting the workload's data.

        Args:
            starting_nodes: The nodes that have not served since they were restarted. The check
                removes those that serve, and the caller may remove those that crash.
            is_brief: Whether a few rounds suffice, because the run continues.
        """
        sequence = self._sequence
        self._starting_nodes = starting_nodes
        self._used_threads.clear()
        rounds = self._settings.rounds
        used_keys = sequence.list_keys()
        if is_brief:
            rounds = BRIEF_ROUNDS
            used_keys = used_keys[:rounds]
        if sequence.read is None:
            yield from self._repeat(sequence.run, used_keys, rounds)
        elif sequence.create_key is None:
            yield from self._repeat(sequence.read, used_keys[:rounds], rounds)
        else:
            pairs = [(used_keys[i % len(used_keys)], sequence.create_key()) for i in range(rounds)]
            yield from self._repeat(self._read_used_and_write_new, pairs, rounds)

    def write_used_keys(self) -> Script[None]:
        """Run a sequence that overwrites values on the keys that the workload used."""
        sequence = self._sequence
        rounds = 0 if sequence.create_key else self._settings.rounds
        yield from self._repeat(sequence.run, sequence.list_keys(), rounds)

    def _read_used_and_write_new(self, keys: tuple[Any, Any]) -> ServiceSteps:
        assert self._sequence.read is not None
        used_key, new_key = keys
        yield from self._sequence.read(used_key)
        yield from self._sequence.run(new_key)

    def _measure(self, key: Any) -> Script[ServiceFailure | None]:
        """Repeat a round until some node serves each step, and the other nodes' errors persist."""
        runner = self._runner
        deadline = runner.now + self._settings.timeout
        passed: list[_Round] = []
        settled_at: dict[tuple[str, str], Nanos] = {}  # By operation and error code.
        while True:
            started = runner.now
            result = yield from self._run_baseline_round(key)
            failure = result.summarize_failures()
            if failure is None:
                passed.append(result)
                settled_at = self._track_errors(result, started, settled_at)
                is_settled = started >= max(settled_at.values(), default=0)
                if not result.refused or (is_settled and len(passed) >= BASELINE_ROUNDS):
                    break
            if runner.now >= deadline:
                if not passed:
                    return failure
                break
            yield gen.sleep(RETRY_DELAY)

        recent = passed[-BASELINE_ROUNDS:] if passed[-1].refused else passed[-1:]
        self._record_baseline(recent, settled_at)
        return None

    def _run_baseline_round(self, key: Any) -> Script[_Round]:
        """Run a round of the baseline. If no node answers in time, run it again with patience."""
        settings = self._settings
        result = _Round(0, is_baseline=True)
        self._has_timed_out = False
        yield from self._run_round(self._sequence.run, key, settings.nodes, result)
        may_wait = settings.client_timeout and not settings.has_fixed_timeout
        if not (may_wait and result.failures and self._has_timed_out):
            return result
        yield from self.patience.begin()
        second = _Round(0, is_baseline=True)
        self._has_timed_out = False
        yield from self._run_round(self._sequence.run, key, settings.nodes, second)
        yield from self.patience.end()
        return result if self._has_timed_out else second

    def _record_baseline(
        self, rounds: Sequence[_Round], errors: Collection[tuple[str, str]]
    ) -> None:
        """Record how many nodes served each operation, and the lasting errors of the others."""
        served = rounds[-1].served
        refusals = {refusal for result in rounds for refusal in result.refused}
        # A bound step goes only to the node that has served the step before it. While the leader
        # keeps changing, any step may happen to meet only leaders.
        is_changing = any(node in served.get(operation, ()) for operation, node in refusals)
        unmeasured = sorted(served if is_changing else self._bound_operations)
        for operation, code in errors:
            for each in (operation, *unmeasured):
                if not self._report.is_refusal(each, code):
                    self._report.measured_refusals.setdefault(each, []).append(code)

        for operation, nodes in served.items():
            steady = [node for node in nodes if (operation, node) not in refusals]
            count = 1 if is_changing else max(1, len(steady))
            earlier = self._report.server_counts.get(operation, count)
            self._report.server_counts[operation] = min(count, earlier)

    def _track_errors(
        self, result: _Round, started: Nanos, settled_at: Mapping[tuple[str, str], Nanos]
    ) -> dict[tuple[str, str], Nanos]:
        """Return when each unknown error of a round will have lasted long enough for a refusal."""
        errors = {}
        for (operation, _), call in result.refused.items():
            error = (operation, identify_error(call.last_op))
            if not self._report.is_refusal(*error):
                is_silent = classify_outcome(call.last_op) is Outcome.NO_ANSWER
                wait = MIN_RECOVERY_TIME if is_silent else SETTLE_TIME
                errors[error] = settled_at.get(error, started + wait)
        return errors

    def _repeat(
        self, run: Callable[[Any], ServiceSteps], keys: Sequence[Any], rounds: int
    ) -> Script[None]:
        """Pass `rounds` rounds in a row through all nodes, and each other key through one node.

        A failed round is repeated with the same key and the same clients. Each relapse doubles the
        streak that is needed, or else a system that fails at random would pass sooner or later.
        It is no relapse if a client's first request finds that a fault has closed its connection.
        """
        runner = self._runner
        began = runner.now
        keys = keys[: self._settings.max_keys]
        turn = streak = relapses = late_failures = 0
        streak_start = last_pass = runner.now
        failed_at: list[Nanos] = []
        has_failed = False
        self._is_hurried = self._settings.may_hurry
        self._may_retry_patiently = bool(self._settings.client_timeout)
        while True:
            needs_streak = streak < rounds * 2**relapses and (
                streak < 2 or runner.now < streak_start + STREAK_TIME * 2**relapses
            )
            if not needs_streak and turn >= len(keys):
                return
            key = keys[turn % len(keys)]
            started = runner.now
            self._met_old_connection = False
            failure = yield from self._check_round(run, key, turn, is_full=needs_streak)
            if failure is None:
                self._record_setback(failed_at)
                failed_at = []
                last_pass = runner.now
                if not has_failed:  # A slow system's rounds must not use up its time to recover.
                    began = last_pass
                turn += 1
                streak += 1
                continue

            has_failed = True
            self._is_hurried &= self._met_old_connection  # The system may limit the rate.
            # The wait for a write that was lost does not show for how long the system was down.
            is_lost = failure.symptom is ServiceSymptom.NO_EFFECT
            failed_at.append(started if is_lost else self._last_sent)
            self.last_failure = failed_at[-1]
            # A refusal, as at a change of leader, only delays the check. So does its aftermath,
            # such as a lock that could not be released.
            is_delay = failure.symptom is ServiceSymptom.REFUSED or self._met_old_connection
            if streak and len(failed_at) == 1 and not is_delay:
                relapses += 1
                streak = 0
            if self._is_hopeless(failure):
                break
            if runner.now >= self._find_deadline(failure, began, last_pass):
                late_failures += 1
            is_repetition = bool(self._settings.short_waits.find_wait(failure)) and not is_delay
            if late_failures >= (1 if is_repetition else FINAL_ATTEMPTS):
                if not is_repetition:
                    failure = yield from self._retry_patiently(failure, run, key, turn)
                if failure is None:
                    continue
                self.has_expired = True
                break
            backoff = self._settings.first_retry_delay << (len(failed_at) - 1)
            yield gen.sleep(min(backoff, RETRY_DELAY))
            streak_start = runner.now

        if relapses > 1:
            failure = replace(failure, is_intermittent=True)
        else:
            diagnosed = yield from self._diagnose(failure, run, keys, turn)
            failure = replace(
                diagnosed,
                extended_timeout=failure.extended_timeout,
                starved_nodes=failure.starved_nodes,
            )
        self._report.failure = failure

    def _retry_patiently(
        self, failure: ServiceFailure, run: Callable[[Any], ServiceSteps], key: Any, turn: int
    ) -> Script[ServiceFailure | None]:
        """Repeat a round that timed out with a long timeout, and return the failure if it stays."""
        if not (self._has_timed_out and self._may_retry_patiently):
            return failure
        self._may_retry_patiently = False
        yield from self.patience.begin()
        for _ in range(FINAL_ATTEMPTS):  # Until its backlog is gone, a node may give errors too.
            if (yield from self._check_round(run, key, turn, is_full=True)) is None:
                yield from self.patience.end()
                return None
            if self._has_timed_out:
                break
        if self._has_timed_out:  # A node that answers with an error has had a CPU.
            starved_nodes = yield from self.patience.list_starved_nodes()
            failure = replace(
                failure, extended_timeout=PATIENT_TIMEOUT, starved_nodes=starved_nodes
            )
        yield from self.patience.end()
        return failure

    def _is_hopeless(self, failure: ServiceFailure) -> bool:
        """Return whether a round fails because of nodes that have exited, so that none can pass."""
        if failure.is_partial:
            return all(node in self.lost_nodes for node in failure.nodes)
        nodes = self._settings.nodes
        lost = [node for node in nodes if node in self.lost_nodes and node not in self.exempt_nodes]
        return 2 * len(lost) > len(nodes)

    def _find_deadline(self, failure: ServiceFailure, began: Nanos, last_pass: Nanos) -> Nanos:
        """Return until when a check that `began` at that time repeats a round with this failure."""
        settings = self._settings
        short_wait = settings.short_waits.find_wait(failure)
        timeout = short_wait or settings.timeout
        deadline = began + timeout + self._sequence.lease
        if self._awaits_start(failure) and not short_wait:
            deadline = max(deadline, began + settings.start_timeout)
        if failure.symptom is ServiceSymptom.REFUSED and self._report.declared_refusals:
            deadline = max(deadline, last_pass + timeout)  # They may come at any time.
        return deadline

    def _awaits_start(self, failure: ServiceFailure) -> bool:
        """Return whether a round may have failed because a node is still loading its data."""
        if failure.is_partial:
            return not self._starting_nodes.isdisjoint(failure.nodes)
        return bool(self._starting_nodes)

    def _diagnose(
        self,
        failure: ServiceFailure,
        run: Callable[[Any], ServiceSteps],
        keys: Sequence[Any],
        turn: int,
    ) -> Script[ServiceFailure]:
        """Find out whether a round fails only for the run's clients, or only for its key."""
        is_repetition = self._settings.short_waits.find_wait(failure)
        if is_repetition or failure.symptom is ServiceSymptom.NO_EFFECT:
            return failure
        yield replace_clients()
        retried = yield from self._check_round(run, keys[turn % len(keys)], turn, is_full=True)
        if retried is None:
            return replace(failure, serves_new_clients=True)
        if len(keys) == 1 or retried.is_partial:
            return retried
        other = yield from self._check_round(run, keys[(turn - 1) % len(keys)], turn, is_full=False)
        return replace(retried, serves_other_keys=other is None)

    def _check_round(
        self, run: Callable[[Any], ServiceSteps], key: Any, turn: int, *, is_full: bool
    ) -> Script[ServiceFailure | None]:
        """Run a round through all nodes that must serve, or through one, and return its failure."""
        all_nodes = self._settings.nodes
        nodes = [node for node in all_nodes if node not in self.exempt_nodes] or list(all_nodes)
        first = turn % len(nodes)
        nodes = nodes[first:] + nodes[:first]
        result = _Round(turn)
        self._has_timed_out = False
        server_counts = self._report.server_counts
        yield from self._run_round(run, key, nodes if is_full else nodes[:1], result)
        if is_full and not result.failures:
            for (operation, node), call in result.refused.items():
                required = server_counts.get(operation, 1) - len(self.exempt_nodes)
                if len(result.served[operation]) < required:
                    result.failures.append(_make_failure(ServiceSymptom.REFUSED, call, [node]))
        return result.summarize_failures()

    def _run_round(
        self, run: Callable[[Any], ServiceSteps], key: Any, nodes: Sequence[NodeId], result: _Round
    ) -> Script[None]:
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
            if self._has_timed_out and self.patience.is_active:
                return  # Each further node could take as long.

    def _run_step(
        self, step: ServiceStep, node: NodeId, previous: Call | None, result: _Round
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
                result.failures.append(_make_failure(ServiceSymptom.NO_EFFECT, last, [*empties]))
                return None
            result.refused = earlier  # The value may only be late.
            yield gen.sleep(RETRY_DELAY)

    def _ask_nodes(
        self, step: ServiceStep, node: NodeId, previous: Call | None, result: _Round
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
            empty_wait = self._choose_empty_wait(target, previous) if result.is_baseline else None
            call, lacks_effect = yield from self._await_effect(step, thread, target, empty_wait)
            operation = classify_operation(call.invoke)
            if step.client is not None:
                self._bound_operations.add(operation)
            if lacks_effect and call.is_ok:
                failure = _make_failure(ServiceSymptom.NO_EFFECT, call, [target])
                break
            if call.is_ok and not (step.shows_effect and is_empty_answer(call.last_op)):
                result.served.setdefault(operation, set()).add(target)
                self._starting_nodes.discard(target)
                return call
            is_excused = result.is_baseline or target in self.exempt_nodes
            is_dead = self._has_timed_out and self.patience.is_active
            if is_dead or not (is_excused or self._is_refusal(call)):
                failure = _make_failure(ServiceSymptom.ERROR, call, [target])
                break
            result.refused[operation, target] = call
        else:
            failure = _make_failure(ServiceSymptom.REFUSED, call, [each for _, each in routes])

        if lacks_effect:
            failure = replace(failure, symptom=ServiceSymptom.NO_EFFECT)
        elif classify_outcome(call.last_op) in (Outcome.REJECTED, Outcome.BLOCKED):
            failure = replace(failure, detail=step.may_be_rejected)
        result.failures.append(failure)
        if step.cleanup and call.is_failed:  # Otherwise the client has been replaced.
            yield from self._send(step.cleanup, thread, target)
        return None

    def _choose_empty_wait(self, node: NodeId, previous: Call | None) -> Nanos:
        """Return for how long a node may call a queue empty, before the baseline asks another."""
        has_accepted = previous is not None and self._report.find_node(previous.invoke) == node
        return SETTLE_TIME if has_accepted else CONFLICT_TIME

    def _await_effect(
        self, step: ServiceStep, thread: int, node: NodeId, empty_wait: Nanos | None = None
    ) -> Script[tuple[Call, bool]]:
        """Repeat a step while it is rejected, or lacks its effect.

        Even on an idle system, a step may briefly conflict with the one before it. In CRAQ, the
        tail acknowledges a write while the head still rejects a compare-and-set of that key.

        A follower may call a queue empty, and leave its values to the leader. So that answer counts
        as a refusal once it has lasted for `empty_wait`.

        Returns:
            The last call, and whether the effect never showed.
        """
        started = self._runner.now
        misses: list[Nanos] = []
        while True:
            request = step.request if isinstance(step.request, Op) else step.request()
            call = yield from self._send(request, thread, node)
            if call.is_ok and (step.shows_effect is None or step.shows_effect(call.result)):
                self._record_setback(misses)
                return call, False
            if self._is_refusal(call) or not classify_outcome(call.last_op).is_served:
                return call, False

            misses.append(call.invoke.time)
            waited = call.invoke.time - started
            is_empty = step.shows_effect is not None and is_empty_answer(call.last_op)
            if is_empty and empty_wait is not None and waited > empty_wait:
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

    def _record_setback(self, failed_at: Sequence[Nanos]) -> None:
        if len(failed_at) >= MIN_FAILURES and failed_at[-1] > failed_at[0] + SECOND:
            self._report.setbacks.append((failed_at[0], failed_at[-1]))

    def _send(self, request: Op, thread: int, node: NodeId) -> Script[Call]:
        if self._settings.interval and not self._is_hurried:
            yield gen.until(self._last_sent + self._settings.interval)
        if self._report.homes[thread] != node:
            request = replace(request, node=node)
        self._last_sent = self._runner.now
        call = yield from self._runner.call(thread, request)
        self._sequence.on_completion(call.last_op)
        if thread not in self._used_threads and call.last_op.code == CONNECTION_LOST:
            self._met_old_connection = True
        self._used_threads.add(thread)
        if call.is_ok:
            self.patience.record(call)
        elif call.last_op.code == TIMEOUT and not self._is_refusal(call):
            self._has_timed_out = True
        return call

    def _choose_thread(self, node: NodeId, turn: int) -> int:
        homes = self._report.homes[: self.client_count]
        threads = [thread for thread, home in enumerate(homes) if home == node]
        return threads[turn % len(threads)] if threads else 0


def await_health(runner: ScriptRunner, deadline: Nanos) -> Script[ServiceFailure | None]:
    """Wait until each node passes its health check, and return the failure if one never does."""
    late_failures = 0
    while late_failures < FINAL_ATTEMPTS:
        answer = yield from runner.ask_driver(CheckHealthCommand(), HEALTH_CHECKED)
        problems: dict[NodeId, str] = answer.observed
        if not problems:
            return None
        if runner.now >= deadline:
            late_failures += 1
        yield gen.sleep(SECOND)
    nodes = tuple(sorted(problems))
    return ServiceFailure(ServiceSymptom.UNHEALTHY, "", nodes, detail=problems[nodes[0]])


def _advance(steps: ServiceSteps, call: Call | None) -> ServiceStep | None:
    try:
        return next(steps) if call is None else steps.send(call)
    except StopIteration:
        return None


def _make_failure(symptom: ServiceSymptom, call: Call, nodes: Sequence[NodeId]) -> ServiceFailure:
    operation = classify_operation(call.invoke)
    error = "" if call.is_ok else identify_error(call.last_op)
    return ServiceFailure(symptom, operation, tuple(nodes), call.invoke.index, error=error)
