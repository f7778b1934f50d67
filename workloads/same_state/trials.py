"""Send a batch of cases, wait until the system is quiet, and compare its dumps."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.analysis.replica_lag import MAX_CATCH_UP_TIME
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.clients.served import classify_outcome
from weaklink.harness.generator.script import Script, ScriptRunner
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import STATES_READ, ReadStatesCommand
from weaklink.harness.interfaces.same_state import (
    Case,
    CaseBatch,
    CaseRequest,
    Entries,
    Exchange,
    RequestDialect,
    RoundSummary,
    StateDifference,
)
from weaklink.workloads.same_state.entries import Copies, list_changed_paths, split_states

QUIET_TIME = 1000 * MS  # For how long replicas that agree must not change, unless they confirm it.
POLL_INTERVAL = 250 * MS
MAX_UNSERVED = 10  # A batch is given up after this many requests in a row that no node served.

T = TypeVar("T")
Visit = Callable[[], Script[bool]]  # Runs an episode, and returns whether the system recovered.


class TrialSettings(Struct, frozen=True, kw_only=True):
    """What trials need to know about their run.

    Attributes:
        runner: Sends the requests.
        client_count: How many clients may be tried for a request. Each has another node.
        list_replicas: Returns the nodes that must report their states.
        allowed_lag: For how long a replica may show no progress, and still catch up.
    """

    runner: ScriptRunner
    client_count: int
    list_replicas: Callable[[], Sequence[NodeId]]
    allowed_lag: Nanos


class SentCase(Struct):
    """A case with the number under which it was sent, and what came of it."""

    requests: Case
    number: int
    calls: list[Call] = []
    differences: list[StateDifference] = []


class StateTrial(Struct, frozen=True):
    """The cases of a batch in order, and what could be compared."""

    cases: Sequence[SentCase]
    summary: RoundSummary


class StateTrialRunner:
    """Runs trials, in which each case gets the next of `numbers`."""

    def __init__(
        self, settings: TrialSettings, dialect: RequestDialect, numbers: Iterator[int]
    ) -> None:
        self._settings = settings
        self._runner = settings.runner
        self._dialect = dialect
        self._numbers = numbers
        self._thread = 0
        self._unserved = 0

    def run(self, batch: CaseBatch, visit: Visit | None) -> Script[StateTrial]:
        """Send the cases and compare the replicas. With `visit`, compare again after it."""
        cases = [SentCase(case, next(self._numbers)) for case in batch.cases]
        summary = RoundSummary(sent=len(cases))
        before = None
        known = yield from self._send_cases(cases, batch.shared)
        if known:
            summary, before = yield from self._compare_replicas(known, summary)
        else:
            summary = replace(summary, obstacle="the system did not answer the requests")

        has_recovered = True
        if visit:
            has_recovered = yield from visit()
            if before and has_recovered:
                agreeing = [case for case in known if not case.differences]
                summary = yield from self._compare_with(before, agreeing, summary)
        if has_recovered:
            yield from self.perform(self._dialect.clear())
        differing = sum(1 for case in cases if case.differences)
        return StateTrial(cases, replace(summary, differing=differing))

    def perform(self, exchange: Exchange[T]) -> Script[T]:
        """Send the requests of an exchange, and return its result."""
        try:
            invocation = next(exchange)
            while True:
                invocation = exchange.send((yield from self._send(invocation)))
        except StopIteration as stop:
            result: T = stop.value
            return result

    def _send(self, invocation: Op) -> Script[Call]:
        """Send a request, and move on to other nodes while it certainly has had no effect."""
        for _ in range(self._settings.client_count):
            call = yield from self._runner.call(self._thread, invocation)
            if classify_outcome(call.last_op).is_served and not call.is_indeterminate:
                self._unserved = 0
                return call
            self._thread = (self._thread + 1) % self._settings.client_count
            if call.is_indeterminate:
                break
        self._unserved += 1
        return call

    def _send_cases(
        self, cases: Sequence[SentCase], shared: Sequence[CaseRequest]
    ) -> Script[list[SentCase]]:
        """Return the cases of which no request can take effect any more."""
        self._unserved = 0
        phases = [_split_into_phases(case.requests, shared) for case in cases]
        for phase in range(len(shared) + 1):
            for case, requests in zip(cases, phases, strict=True):
                for request in self._dialect.merge_requests(requests[phase]):
                    case.calls.append((yield from self._send(request.to_invocation(case.number))))
                    if self._unserved >= MAX_UNSERVED:
                        return []
            if phase < len(shared):
                call = yield from self._send(shared[phase].to_invocation())
                if call.is_indeterminate:
                    return []
        return [case for case in cases if not any(call.is_indeterminate for call in case.calls)]

    def _compare_replicas(
        self, cases: Sequence[SentCase], summary: RoundSummary
    ) -> Script[tuple[RoundSummary, dict[int, Entries] | None]]:
        """Compare each node with the first, and also return the entries of that one."""
        copies = yield from self._read_when_quiet({case.number for case in cases}, None)
        is_volatile = yield from self.perform(self._dialect.find_volatile())
        if not copies or not is_volatile:
            return replace(summary, obstacle="the replicas did not become quiet"), None
        first = next(iter(copies))
        count = self._compare(cases, copies[first], copies, first, is_volatile)
        if not count:
            summary = replace(summary, obstacle="no dump has an entry with the number of a case")
        if len(copies) > 1:
            summary = replace(summary, across_replicas=count)
        return summary, copies[first]

    def _compare_with(
        self, before: dict[int, Entries], cases: Sequence[SentCase], summary: RoundSummary
    ) -> Script[RoundSummary]:
        numbers = {case.number for case in cases}
        before = {number: entries for number, entries in before.items() if number in numbers}
        copies = yield from self._read_when_quiet(numbers, before)
        is_volatile = yield from self.perform(self._dialect.find_volatile())
        if not copies or not is_volatile:
            return replace(summary, obstacle="the replicas did not become quiet after an episode")
        count = self._compare(cases, before, copies, None, is_volatile)
        return replace(summary, across_episode=count)

    def _compare(
        self,
        cases: Sequence[SentCase],
        reference: dict[int, Entries],
        copies: Copies,
        reference_node: NodeId | None,
        is_volatile: Callable[[Any], bool],
    ) -> int:
        """Give each case its differences, and return how many cases have any entry."""
        for case in cases:
            entries = reference.get(case.number, {})
            for node, copy in copies.items():
                own = copy.get(case.number, {})
                for path in list_changed_paths(entries, own):
                    expected = entries.get(path)
                    actual = own.get(path)
                    if is_volatile(expected) or is_volatile(actual):
                        continue
                    difference = StateDifference(
                        path=path,
                        part=self._dialect.name_part(path, expected, actual),
                        node=node,
                        reference=reference_node,
                        expected=expected,
                        actual=actual,
                    )
                    case.differences.append(difference)
        return len(set(reference).union(*copies.values()))

    def _read_when_quiet(
        self, numbers: Collection[int], expected: dict[int, Entries] | None
    ) -> Script[Copies | None]:
        """Return what each replica has once it no longer changes, or None if that takes too long.

        Replicas that agree may all still lack the latest write, so agreement alone is not enough.
        """
        runner = self._runner
        deadline = runner.now + self._settings.allowed_lag + MAX_CATCH_UP_TIME
        latest = None
        changed_at = runner.now
        while runner.now < deadline:
            has_applied_all = yield from self.perform(self._dialect.await_replicas())
            copies = None
            if has_applied_all is not False:
                copies = yield from self._read_copies(numbers)
            if copies != latest:
                latest = copies
                changed_at = runner.now
            pause = POLL_INTERVAL
            if copies:
                first = next(iter(copies.values()))
                target = first if expected is None else expected
                wait = self._settings.allowed_lag
                if all(copy == target for copy in copies.values()):
                    wait = QUIET_TIME if expected is None else 0
                    pause = QUIET_TIME
                if has_applied_all or runner.now >= changed_at + wait:
                    return copies
            yield gen.sleep(pause)
        return None

    def _read_copies(self, numbers: Collection[int]) -> Script[Copies | None]:
        answer = yield from self._runner.ask_driver(ReadStatesCommand(), STATES_READ)
        states = {node: answer.observed.get(node) for node in self._settings.list_replicas()}
        if any(state is None or state.is_missing for state in states.values()):
            return None
        return split_states(states, numbers)


def _split_into_phases(case: Case, shared: Sequence[CaseRequest]) -> list[list[CaseRequest]]:
    """Return the requests that precede each shared one, and those that follow the last."""
    phases: list[list[CaseRequest]] = [[] for _ in range(len(shared) + 1)]
    pending: list[CaseRequest] = []
    start = 0
    for request in case:
        if request.is_shared:
            phase = shared.index(request, start)
            phases[phase] = pending
            pending = []
            start = phase + 1
        else:
            pending.append(request)
    phases[-1] = pending
    return phases
