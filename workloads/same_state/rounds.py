"""Surround each episode with a trial of new cases, and find the causes of their differences."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterator, Sequence
from itertools import count
from random import Random

from msgspec import Struct, json
from msgspec.structs import replace

from weaklink.harness import generator as gen
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.generator.script import Script, record_event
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


class _Suspect:
    """A difference that is being shrunk.

    Attributes:
        case: The shortest case so far that differs in the same part.
        difference: The difference of that case.
        candidates: The cases to try next. There are none when shrinking has ended.
        is_minimal: Whether no request of `case` can be left out.
    """

    def __init__(self, case: SentCase, difference: StateDifference) -> None:
        self.case = case
        self.difference = difference
        self.is_minimal = False
        self._attempts = 0
        self._restart()

    def _restart(self) -> None:
        self._attempts += 1
        self._steps = shrink_case(self.case.requests)
        self.candidates = next(self._steps)

    def advance(self, tried: Sequence[SentCase]) -> None:
        """Take the results of `candidates`, and choose the next ones."""
        failing = []
        for position, case in enumerate(tried):
            for difference in case.differences:
                if difference.part == self.difference.part:
                    failing.append(position)
                    if len(case.requests) < len(self.case.requests):
                        self.case = case
                        self.difference = difference
                    break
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
        self._reported: set[tuple[str, str | None]] = set()  # Each part with its cause.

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
            yield _record(ROUND_F, RoundSummary(obstacle=obstacle))
            if visit:
                yield from visit()
            return

        episode = _RepeatedVisit(visit) if visit else None
        batch = source.draw_batch()
        trial = yield from trials.run(batch, episode)
        yield _record(ROUND_F, trial.summary)
        yield from self._find_causes(trials, trial.cases, batch.shared, episode)

    def _find_causes(
        self,
        trials: StateTrialRunner,
        cases: Sequence[SentCase],
        shared: Sequence[CaseRequest],
        episode: _RepeatedVisit | None,
    ) -> Script[None]:
        """Shrink the differences that no known cause explains, and record each new cause."""
        waiting = [(case, difference) for case in cases for difference in case.differences[:1]]
        waiting.sort(key=lambda pair: len(pair[0].requests))
        suspects: list[_Suspect] = []
        for _ in range(MAX_SHRINK_STEPS):
            waiting = self._admit_suspects(waiting, suspects)
            if not suspects or (episode and not episode.has_recovered):
                break
            candidates = [case for suspect in suspects for case in suspect.candidates]
            needs_episode = any(suspect.difference.reference is None for suspect in suspects)
            trial = yield from trials.run(
                CaseBatch(candidates, shared), episode if needs_episode else None
            )
            if trial.summary.obstacle:
                break
            results = iter(trial.cases)
            for suspect in list(suspects):
                suspect.advance([next(results) for _ in suspect.candidates])
                if not suspect.candidates:
                    suspects.remove(suspect)
                    yield from self._report(suspect.case, suspect.difference, suspect.is_minimal)

        for case, difference in [*((each.case, each.difference) for each in suspects), *waiting]:
            if not self._is_explained(case, difference):
                yield from self._report(case, difference, is_minimal=False)

    def _admit_suspects(
        self, waiting: Sequence[tuple[SentCase, StateDifference]], suspects: list[_Suspect]
    ) -> list[tuple[SentCase, StateDifference]]:
        """Add to `suspects`, and return the rest. One cause often accounts for many cases."""
        by_part = Counter(suspect.difference.part for suspect in suspects)
        rest = []
        for case, difference in waiting:
            if self._is_explained(case, difference):
                continue
            if len(suspects) < MAX_SUSPECTS and by_part[difference.part] < MAX_SUSPECTS // 2:
                suspects.append(_Suspect(case, difference))
                by_part[difference.part] += 1
            else:
                rest.append((case, difference))
        return rest

    def _is_explained(self, case: SentCase, difference: StateDifference) -> bool:
        """Return whether a case has a request that is known to cause such a difference."""
        names = map(self._dialect.name_request, case.requests)
        return any((difference.part, name) in self._reported for name in names)

    def _report(
        self, case: SentCase, difference: StateDifference, is_minimal: bool
    ) -> Script[None]:
        dialect = self._dialect
        own_requests = [request for request in case.requests if not request.is_shared]
        cause = dialect.name_request(own_requests[-1]) if is_minimal else None
        if (difference.part, cause) in self._reported:
            return
        self._reported.add((difference.part, cause))
        difference = replace(
            difference,
            requests=case.requests,
            request_texts=tuple(map(dialect.format_request, case.requests)),
            request_kinds=tuple(map(dialect.name_request, case.requests)),
            ops=tuple(call.invoke.index for call in case.calls),
            cause=cause,
        )
        yield _record(DIFFERENCE_F, difference)


class _RepeatedVisit:
    """Runs an episode, and remembers whether the system has recovered from it."""

    def __init__(self, visit: Visit) -> None:
        self._visit = visit
        self.has_recovered = True

    def __call__(self) -> Script[bool]:
        self.has_recovered = yield from self._visit()
        return self.has_recovered


def _record(f: str, value: Struct) -> gen.Generator:
    return record_event(f, json.decode(json.encode(value)))
