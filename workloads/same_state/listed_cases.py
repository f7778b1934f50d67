"""Draw cases from the requests that a plan lists."""

from __future__ import annotations

from itertools import groupby
from random import Random

from weaklink.harness.interfaces.same_state import Case, CaseBatch, CaseRequest, Exchange

REQUESTS_PER_BATCH = 200  # A longer list is still sent in full.
MAX_CASES = 20
MAX_SAMPLE = 12  # The most requests that a case takes from between two shared ones.


class ListedCases:
    """The first case of each batch is the whole list. The others are random selections from it."""

    def __init__(self, requests: Case, rng: Random) -> None:
        self._requests = requests
        self._rng = rng

    def prepare(self) -> Exchange[str]:
        """Return "", because nothing needs preparation."""
        yield from ()
        return ""

    def draw_batch(self) -> CaseBatch:
        """Return the cases of the next round."""
        cases = [self._requests]
        while len(cases) < MAX_CASES and sum(map(len, cases[1:])) < REQUESTS_PER_BATCH:
            cases.append(self._draw_selection())
        return CaseBatch(cases, [request for request in self._requests if request.is_shared])

    def _draw_selection(self) -> Case:
        """Return some of the requests, in their own order or in any, but around the shared ones."""
        rng = self._rng
        keeps_order = rng.random() < 0.5
        case: list[CaseRequest] = []
        for is_shared, group in groupby(self._requests, lambda request: request.is_shared):
            requests = list(group)
            count = rng.randint(1, min(len(requests), MAX_SAMPLE))
            if is_shared:
                case += requests
            elif keeps_order:
                case += [requests[i] for i in sorted(rng.sample(range(len(requests)), count))]
            else:
                case += rng.choices(requests, k=count + 1)
        return tuple(case)

    def draw_traffic(self) -> Case:
        """Return the requests that leave the data of other cases alone."""
        return tuple(request for request in self._requests if not request.is_shared)
