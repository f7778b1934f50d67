"""Run a workload's `ServiceSequence` through each node, before the faults and after the healing.

A random workload has no known answers: under contention, a rejected lock or an empty queue may be
right or wrong. This check sends one request at a time to an otherwise idle system, so each must
succeed. It only records what happened; `checker/run/recovery.py` gives the verdict. The rules are
in docs/recovery.md.

After the healing, rounds repeat until enough have passed in a row, or for STREAK_TIME. They cover
new keys, and keys that the run used, which are overwritten only after the final reads. A check that
ends in timeouts gets one patient attempt, and then one round with new clients, which tells a stuck
client from a stuck server.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.generator.script import Script, ScriptRunner, replace_clients
from weaklink.harness.generator.work_limits import limit_pending
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.driver import HEALTH_CHECKED, CheckHealthCommand
from weaklink.harness.interfaces.service_check import (
    ServiceFailure,
    ServiceReport,
    ServiceSequence,
    ServiceSteps,
    ServiceSymptom,
)
from weaklink.harness.plan.schema import MAX_CLIENTS
from weaklink.workloads.cpu_meter import CpuMeter
from weaklink.workloads.patience import PATIENT_TIMEOUT, TIMEOUT_FACTOR
from weaklink.workloads.service_baseline import Baseline
from weaklink.workloads.service_rounds import (
    RETRY_DELAY,
    TIMEOUT,
    Round,
    RoundSender,
    ServiceCheckSettings,
    make_failure,
)

STREAK_TIME = 5 * SECOND  # Rounds that have passed for this long are enough, however few they are.
# The check gives up after this many failures beyond its deadline, because one may be a stall.
FINAL_ATTEMPTS = 2
BRIEF_ROUNDS = 2  # Between two episodes, the check needs this many rounds, on as many keys.


class ServiceCheck:
    """The stages of the service check of one run, which write their findings to `report`.

    Attributes:
        sender: Sends its requests.
        overwrites_values: Whether the check is incomplete without `write_used_keys`.
        last_failure: When the last request of a round that failed was sent.
        lost_nodes: The nodes that have exited, and that nothing restarts. The caller maintains it.
        has_expired: Whether it has given up because its time ran out.
    """

    def __init__(
        self,
        runner: ScriptRunner,
        sequence: ServiceSequence,
        settings: ServiceCheckSettings,
        report: ServiceReport,
    ) -> None:
        self.sender = RoundSender(runner, sequence, settings, report)
        self.overwrites_values = sequence.read is not None
        self.last_failure: Nanos = 0
        self.lost_nodes: Collection[NodeId] = ()
        self.has_expired = False
        self._runner = runner
        self._sequence = sequence
        self._settings = settings
        self._report = report
        report.lease = sequence.lease
        self._outage_meter = CpuMeter(runner)  # Since the first failure of the current check.
        self._round_meter = CpuMeter(runner)  # Since the start of the current patient round.

    def run_baseline(self) -> Script[None]:
        """Measure how many nodes serve each step, and how the others refuse it."""
        baseline = Baseline(self._runner, self._sequence, self._settings, self._report, self.sender)
        yield from baseline.measure()

    def connect_clients(self) -> Script[None]:
        """Wait until each client has been served, or until the timeout has passed without that.

        The clients take turns, because some might time out and leave their node if all connected
        at once. They only read if the workload allows it.
        """
        sequence = self._sequence
        run = sequence.read if sequence.read and sequence.sends_reads else sequence.run
        key = sequence.list_keys()[0]
        homes = self._report.homes[: self.sender.client_count]
        deadline = self._runner.now + self._settings.timeout
        for thread, node in enumerate(homes):
            while True:
                result = Round(turn=homes[:thread].count(node))
                yield from self.sender.run_round(run, key, [node], result)
                if not result.failures:
                    break
                if self._runner.now >= deadline:
                    return  # The workload will show what is wrong.
                yield gen.sleep(RETRY_DELAY)

    def limit_reads(self, reads: gen.GeneratorLike, limit: int = MAX_CLIENTS) -> gen.Generator:
        """Return reads that have no rate, with only as many pending as the system answers in time.

        `limit` is the most that may be pending, however quick the system is.
        """
        latency = self.sender.patience.slowest_latency
        if self._settings.client_timeout and latency:
            timeout = max(self._settings.client_timeout, self.sender.patience.min_timeout)
            limit = min(limit, max(1, timeout // (TIMEOUT_FACTOR * latency)))
        return gen.on_threads(range(self.sender.client_count), limit_pending(limit, reads))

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
        self.sender.starting_nodes = starting_nodes
        self.sender.used_threads.clear()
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
        self.sender.is_hurried = self._settings.may_hurry
        patience = self.sender.patience
        while True:
            needs_streak = streak < rounds * 2**relapses and (
                streak < 2 or runner.now < streak_start + STREAK_TIME * 2**relapses
            )
            if not needs_streak and turn >= len(keys):
                yield from patience.end()
                return
            key = keys[turn % len(keys)]
            started = runner.now
            result = yield from self._check_round(run, key, turn, is_full=needs_streak)
            failure = result.summarize_failures()
            if failure is None:
                self.sender.record_setback(failed_at)
                failed_at = []
                last_pass = runner.now
                if not has_failed:  # A slow system's rounds must not use up its time to recover.
                    began = last_pass
                turn += 1
                streak += 1
                continue

            if not has_failed and self._settings.client_timeout:
                yield from self._outage_meter.start()
            has_failed = True
            self.sender.is_hurried &= result.met_old_connection  # The system may limit the rate.
            # The wait for a write that was lost does not show for how long the system was down.
            is_lost = failure.symptom is ServiceSymptom.NO_EFFECT
            failed_at.append(started if is_lost else self.sender.last_sent)
            self.last_failure = failed_at[-1]
            # A refusal, as at a change of leader, only delays the check. So does its aftermath,
            # such as a lock that could not be released.
            is_delay = failure.symptom is ServiceSymptom.REFUSED or result.met_old_connection
            if streak and len(failed_at) == 1 and not is_delay:
                relapses += 1
                streak = 0
            if self._is_hopeless(failure):
                break
            if runner.now >= self._find_deadline(failure, began, last_pass):
                late_failures += 1
            is_repetition = bool(self._settings.short_waits.find_wait(failure)) and not is_delay
            if late_failures >= (1 if is_repetition else FINAL_ATTEMPTS):
                if result.has_timed_out and not is_repetition:
                    failure = yield from self._retry_patiently(failure, run, key, turn)
                if failure is None:
                    continue
                self.has_expired = True
                break
            backoff = self._settings.first_retry_delay << (len(failed_at) - 1)
            yield gen.sleep(min(backoff, RETRY_DELAY))
            streak_start = runner.now

        yield from patience.end()
        failure = yield from self._explain_relapse(failure, has_served=last_pass > began)
        failure = replace(failure, is_intermittent=relapses > 1)
        yield from self._report_failure(failure, run, keys, turn)

    def _report_failure(
        self,
        failure: ServiceFailure,
        run: Callable[[Any], ServiceSteps],
        keys: Sequence[Any],
        turn: int,
    ) -> Script[None]:
        """Record why the check has given up, after finding out whom a lasting failure affects."""
        if not failure.is_intermittent:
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
        """Repeat a round that timed out with a long timeout, and return the failure if it stays.

        The rest of the check keeps that timeout, because the latency of a slow system varies. A
        request that still times out has hung.
        """
        if not self._settings.client_timeout:
            return failure
        patience = self.sender.patience
        if not patience.is_active:
            yield from patience.begin()
            for _ in range(FINAL_ATTEMPTS):  # Until its backlog is gone, a node may give errors.
                result = yield from self._check_round(run, key, turn, is_full=True)
                if not result.failures:
                    return None
                if result.has_timed_out:
                    break
            else:
                return failure  # A node that answers with an error has had a CPU.
        starved_nodes = yield from self._round_meter.list_starved_nodes()
        return replace(failure, extended_timeout=PATIENT_TIMEOUT, starved_nodes=starved_nodes)

    def _explain_relapse(
        self, failure: ServiceFailure, *, has_served: bool
    ) -> Script[ServiceFailure]:
        """Add the nodes whose lack of CPU time may be why a system serves only now and then."""
        lacks_server = failure.symptom is ServiceSymptom.REFUSED or failure.error == TIMEOUT
        is_measured = bool(self._settings.client_timeout)
        if failure.starved_nodes or not (has_served and lacks_server and is_measured):
            return failure
        return replace(failure, starved_nodes=(yield from self._outage_meter.list_delayed_nodes()))

    def _is_hopeless(self, failure: ServiceFailure) -> bool:
        """Return whether a round fails because of nodes that have exited, so that none can pass."""
        if failure.is_partial:
            return all(node in self.lost_nodes for node in failure.nodes)
        nodes = self._settings.nodes
        exempt_nodes = self.sender.exempt_nodes
        lost = [node for node in nodes if node in self.lost_nodes and node not in exempt_nodes]
        return 2 * len(lost) > len(nodes)

    def _find_deadline(self, failure: ServiceFailure, began: Nanos, last_pass: Nanos) -> Nanos:
        """Return until when a check that `began` at that time repeats a round with this failure.

        A node may give a declared refusal at random, so that ends the check only if no round has
        passed for the whole timeout.
        """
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
            return not self.sender.starting_nodes.isdisjoint(failure.nodes)
        return bool(self.sender.starting_nodes)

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
        result = yield from self._check_round(run, keys[turn % len(keys)], turn, is_full=True)
        retried = result.summarize_failures()
        if retried is None:
            return replace(failure, serves_new_clients=True)
        if len(keys) == 1 or retried.is_partial:
            return retried
        other = yield from self._check_round(run, keys[(turn - 1) % len(keys)], turn, is_full=False)
        return replace(retried, serves_other_keys=not other.failures)

    def _check_round(
        self, run: Callable[[Any], ServiceSteps], key: Any, turn: int, *, is_full: bool
    ) -> Script[Round]:
        """Run a round through all nodes that must serve, or through one."""
        if self.sender.patience.is_active:
            yield from self._round_meter.start()
        all_nodes = self._settings.nodes
        exempt_nodes = self.sender.exempt_nodes
        nodes = [node for node in all_nodes if node not in exempt_nodes] or list(all_nodes)
        first = turn % len(nodes)
        nodes = nodes[first:] + nodes[:first]
        result = Round(turn)
        server_counts = self._report.server_counts
        yield from self.sender.run_round(run, key, nodes if is_full else nodes[:1], result)
        if is_full and not result.failures:
            for (operation, node), call in result.refused.items():
                required = server_counts.get(operation, 1) - len(exempt_nodes)
                if len(result.served[operation]) < required:
                    result.failures.append(make_failure(ServiceSymptom.REFUSED, call, [node]))
        return result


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
