"""Surround each episode with a trial of new cases, and find the causes of their differences."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterator, Sequence
from itertools import count
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.generator.script import Script, record_struct
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.same_state import (
    DIFFERENCE_F,
    ROUND_F,
    Case,
    CaseBatch,
    CaseRequest,
    CaseSupplier,
    RequestDialect,
    RoundSummary,
    StateDifference,
    SupportsRequestDialect,
)
from weaklink.harness.interfaces.system import System
from weaklink.workloads.same_state.entries import FIRST_CASE_NUMBER
from weaklink.workloads.same_state.listed_cases import ListedCases
from weaklink.workloads.same_state.shrinking import shrink_case
from weaklink.workloads.same_state.trials import SentCase, StateTrialRunner, TrialSettings, Visit

MAX_SHRINK_STEPS = 12  # In one round. Each may repeat the episode.
MAX_SUSPECTS = 8  # How many cases are shrunk at the same time.
MAX_ATTEMPTS = 2  # How often shrinking starts, if a case does not fail every time.
MAX_BLOCKED_ROUNDS = 2  # In a row. A server that has crashed would block all the others too.


class _Found(NamedTuple):
    """A case, and its first difference in one part."""

    case: SentCase
    difference: StateDifference


class _Suspect:
    """A difference that is being shrunk.

    Attributes:
        found: The shortest case so far that differs in the same part.
        candidates: The cases to try next. There are none when shrinking has ended.
        is_minimal: Whether no request of that case can be left out.
    """

    def __init__(self, found: _Found) -> None:
        self.found = found
        self.is_minimal = False
        self._attempts = 0
        self._restart()

    def _restart(self) -> None:
        self._attempts += 1
        self._steps = shrink_case(self.found.case.requests)
        self.candidates = next(self._steps)

    def advance(self, tried: Sequence[SentCase]) -> None:
        """Take the results of `candidates`, and choose the next ones."""
        failing = []
        for position, case in enumerate(tried):
            if again := _find_again(self.found, case):
                failing.append(position)
                if len(case.requests) < len(self.found.case.requests):
                    self.found = again
        try:
            self.candidates = self._steps.send(failing)
        except StopIteration as stop:
            self.is_minimal = stop.value
            self.candidates = []
            if not self.is_minimal and self._attempts < MAX_ATTEMPTS:
                self._restart()


class StateRounds:
    """The part of the workload that runs between episodes. `bind` it to its system first."""

    def __init__(self, requests: Case, rng: Random) -> None:
        self.requests = requests
        self._rng = rng
        self._dialect = RequestDialect()
        self._source: CaseSupplier | None = ListedCases(requests, rng) if requests else None
        self._numbers = count(FIRST_CASE_NUMBER)
        self._traffic: deque[Op] = deque()
        self._has_started = False
        self._blocked_rounds = 0
        self._reported: set[tuple[str, str | None]] = set()  # Each part with its cause.
        # Each part with a request that makes it differ.
        self._triggers: set[tuple[str, str]] = set()

    @property
    def is_blocked(self) -> bool:
        """Whether the last rounds could compare nothing, so that more are pointless."""
        return self._blocked_rounds >= MAX_BLOCKED_ROUNDS

    def bind(self, system: System) -> None:
        """Use the dialect of the system that the clients connect to, if it has one."""
        service = system
        if isinstance(system, ExternalSystem):
            service = system.service_of(system.nodes[0])
        if isinstance(service, SupportsRequestDialect):
            self._dialect = service.create_dialect()
        if not self.requests:
            self._source = self._dialect.create_source(self._rng)

    def find_errors(self) -> Iterator[OptionError]:
        """Yield the problems that the system has with the workload's options."""
        if self._source is None:
            message = "required, because this system does not describe its own requests"
            yield OptionError(("workload", "requests"), message, OptionCode.MISSING_KEY)
        for index, request in enumerate(self.requests):
            if problem := self._dialect.check_request(request):
                yield OptionError(("workload", "requests", index, "value"), problem)

    def draw_traffic(self) -> Op:
        """Return the next request of the cases that keep the system busy during an episode."""
        assert self._source is not None
        if not self._traffic:
            number = next(self._numbers)
            self._traffic += [each.to_invocation(number) for each in self._source.draw_traffic()]
        return self._traffic.popleft()

    def run_round(self, settings: TrialSettings, visit: Visit | None) -> Script[None]:
        """Try new cases, and record their differences. `visit` is called at least once."""
        source = self._source
        assert source is not None
        trials = StateTrialRunner(settings, self._dialect, self._numbers)
        if not self._has_started:
            self._has_started = True
            yield from trials.perform(self._dialect.clear())
        if obstacle := (yield from trials.perform(source.prepare())):
            yield self._record_round(RoundSummary(obstacle=obstacle))
            if visit:
                yield from visit()
            return

        episode = _RepeatedVisit(visit) if visit else None
        batch = source.draw_batch()
        trial = yield from trials.run(batch, episode)
        yield self._record_round(trial.summary)
        yield from self._find_causes(trials, trial.cases, batch.shared, episode)

    def _record_round(self, summary: RoundSummary) -> gen.Generator:
        self._blocked_rounds = self._blocked_rounds + 1 if summary.obstacle else 0
        return record_struct(ROUND_F, summary)

    def _find_causes(
        self,
        trials: StateTrialRunner,
        cases: Sequence[SentCase],
        shared: Sequence[CaseRequest],
        episode: _RepeatedVisit | None,
    ) -> Script[None]:
        """Shrink the differences that no known cause explains, and record each new cause.

        A case that contains a known cause may have a second one. It is therefore sent again, with
        and without the requests that cause it. It is explained if it differs only with them.
        """
        waiting = sorted(_list_differences(cases), key=lambda found: len(found.case.requests))
        suspects: list[_Suspect] = []
        for step in range(MAX_SHRINK_STEPS + 1):
            is_last = step == MAX_SHRINK_STEPS
            if is_last:
                waiting = [*(suspect.found for suspect in suspects), *waiting]
                suspects = []
            doubtful = [found for found in waiting if self._has_known_cause(found)]
            unexplained = [found for found in waiting if not self._has_known_cause(found)]
            if not is_last:
                unexplained = _admit_suspects(unexplained, suspects)
            waiting = [*unexplained, *doubtful]
            if not (suspects or doubtful) or (episode and not episode.has_recovered):
                break

            candidates = [case for suspect in suspects for case in suspect.candidates]
            for found in doubtful:
                candidates += [found.case.requests, self._omit_known_causes(found)]
            # A case in which the replicas differ has not been compared across the episode yet.
            needs_episode = bool(doubtful) or any(
                suspect.found.difference.reference is None for suspect in suspects
            )
            trial = yield from trials.run(
                CaseBatch(candidates, shared), episode if needs_episode else None
            )
            if trial.summary.obstacle or (episode and not episode.has_recovered):
                break
            results = iter(trial.cases)
            for suspect in list(suspects):
                suspect.advance([next(results) for _ in suspect.candidates])
                if not suspect.candidates:
                    suspects.remove(suspect)
                    yield from self._report(suspect.found, suspect.is_minimal)
            waiting = unexplained + (yield from self._settle_doubts(doubtful, results))

        for found in [*(suspect.found for suspect in suspects), *waiting]:
            yield from self._report(found, is_minimal=False)

    def _settle_doubts(
        self, doubtful: Sequence[_Found], results: Iterator[SentCase]
    ) -> Script[list[_Found]]:
        """Return what still differs, given each case's results with and without known causes."""
        unexplained: list[_Found] = []
        for found in doubtful:
            repeated = next(results)
            reduced = next(results)
            unexplained += _list_differences([reduced])
            if _find_again(found, reduced):
                continue
            if not _find_again(found, repeated):  # The reduced case then proves nothing.
                yield from self._report(found, is_minimal=False)
            elif any(call.is_indeterminate for call in reduced.calls):  # It was not compared.
                unexplained.append(found)
        return unexplained

    def _has_known_cause(self, found: _Found) -> bool:
        return len(self._omit_known_causes(found)) < len(found.case.requests)

    def _omit_known_causes(self, found: _Found) -> Case:
        """Return a case without the requests that are known to cause such a difference."""
        return tuple(
            request
            for request in found.case.requests
            if request.is_shared
            or (found.difference.part, self._identify(request)) not in self._triggers
        )

    def _identify(self, request: CaseRequest) -> str:
        """Return what a request shares with those that stand for it. Generated ones never recur."""
        if self.requests:
            return self._dialect.format_request(request)
        return self._dialect.name_request(request)

    def _report(self, found: _Found, is_minimal: bool) -> Script[None]:
        case, difference = found
        dialect = self._dialect
        own_requests = [request for request in case.requests if not request.is_shared]
        cause = dialect.name_request(own_requests[-1]) if is_minimal else None
        if is_minimal:
            self._triggers.add((difference.part, self._identify(own_requests[-1])))
        if (difference.part, cause) in self._reported:
            return
        self._reported.add((difference.part, cause))
        difference = replace(
            difference,
            requests=case.requests,
            request_texts=tuple(map(dialect.format_request, case.requests)),
            ops=tuple(call.invoke.index for call in case.calls),
            cause=cause,
        )
        yield record_struct(DIFFERENCE_F, difference)


def _list_differences(cases: Sequence[SentCase]) -> Iterator[_Found]:
    for case in cases:
        first_by_part: dict[str, StateDifference] = {}
        for difference in case.differences:
            first_by_part.setdefault(difference.part, difference)
        yield from (_Found(case, difference) for difference in first_by_part.values())


def _find_again(found: _Found, case: SentCase) -> _Found | None:
    """Return the difference that another case has in the same part, if any."""
    same_part = (one for one in case.differences if one.part == found.difference.part)
    return next((_Found(case, difference) for difference in same_part), None)


def _admit_suspects(waiting: Sequence[_Found], suspects: list[_Suspect]) -> list[_Found]:
    """Add to `suspects`, and return the rest. One cause often accounts for many cases."""
    by_part = Counter(suspect.found.difference.part for suspect in suspects)
    rest = []
    for found in waiting:
        part = found.difference.part
        if len(suspects) < MAX_SUSPECTS and by_part[part] < MAX_SUSPECTS // 2:
            suspects.append(_Suspect(found))
            by_part[part] += 1
        else:
            rest.append(found)
    return rest


class _RepeatedVisit:
    """Runs an episode, and remembers whether the system has recovered from it."""

    def __init__(self, visit: Visit) -> None:
        self._visit = visit
        self.has_recovered = True

    def __call__(self) -> Script[bool]:
        self.has_recovered = yield from self._visit()
        return self.has_recovered
