"""Random cases: few and always the same in `make test`, ever new ones in `make night`.

A test that takes the fixture `seeds` draws its cases from numbers:

    def test_storm_finds_no_fault(seeds: Seeds) -> None:
        for seed in seeds(3):
            assert_right(storm(seed))

`make test` gives it 0, 1 and 2. `make night` (pytest --night 30m) runs these tests, those of
Hypothesis, and nothing else: each goes through new numbers until its share of the time is spent. A
failure names its number, and `pytest TEST --seed NUMBER` goes through that one again.

What a test asserts after the loop is about the usual cases together, such as how many were invalid,
so other numbers end the test there.
"""

from __future__ import annotations

import inspect
import os
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from random import SystemRandom

import hypothesis
import pytest
from hypothesis import is_hypothesis_test, settings

from weaklink.harness.base.durations import SECOND, parse_duration_flag

settings.register_profile("day", deadline=None, derandomize=True, max_examples=30)
settings.register_profile("night", deadline=None, database=None)
HANG_TIMEOUT_S = 1200  # seconds after its share in which a test has not come to an end

_SEEDS_KEY = pytest.StashKey["Seeds"]()
_NIGHTLY_BUDGET_KEY = pytest.StashKey["NightlyBudget"]()


class SeedsExhaustedError(Exception):
    """Every number held, and they were not the usual ones."""


class Seeds:
    """What a test draws its cases from: the usual numbers, unless there are others."""

    def __init__(self, override: Iterable[int] | None) -> None:
        self.override = override
        self.seed: int | None = None  # that of the case at hand
        self.case_count = 0

    def __call__(self, default: int | Iterable[int]) -> Iterator[int]:
        """One by one; 3 means 0, 1 and 2."""
        default_seeds = range(default) if isinstance(default, int) else default
        for seed in default_seeds if self.override is None else self.override:
            self.seed = seed
            yield seed
            self.case_count += 1
        self.seed = None
        if self.override is not None:
            raise SeedsExhaustedError


class NightlyBudget:
    """Shares the time that is left among the tests that are."""

    def __init__(self, seconds: float, test_count: int) -> None:
        self.deadline = time.monotonic() + seconds
        self.workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", 1))
        self.remaining_tests = test_count

    def fresh_seeds(self) -> Iterator[int]:
        """New numbers until the share of one test is spent, but one at least."""
        now = time.monotonic()
        time_slice_s = (
            (self.deadline - now) * self.workers / max(self.remaining_tests, self.workers)
        )
        self.remaining_tests -= self.workers  # the others have done as many, more or less
        rng = SystemRandom()
        yield rng.randrange(10**9)
        while time.monotonic() < now + time_slice_s:
            yield rng.randrange(10**9)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--night", metavar="BUDGET", help="only tests of random cases, with new ones for so long"
    )
    parser.addoption("--seed", type=int, metavar="N", help="only the random case of this number")


def pytest_configure(config: pytest.Config) -> None:
    settings.load_profile("night" if config.getoption("--night") else "day")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    budget = config.getoption("--night")
    if budget:
        deselected = [item for item in items if not _is_randomized(item)]
        config.hook.pytest_deselected(items=deselected)
        items[:] = [item for item in items if _is_randomized(item)]
        nightly = config.stash[_NIGHTLY_BUDGET_KEY] = NightlyBudget(
            parse_duration_flag(budget) / SECOND, len(items)
        )
        for item in items:
            item.add_marker(
                pytest.mark.timeout(nightly.deadline - time.monotonic() + HANG_TIMEOUT_S)
            )


def _is_randomized(item: pytest.Item) -> bool:
    """Whether it goes through random cases."""
    return "seeds" in getattr(item, "fixturenames", ()) or is_hypothesis_test(
        getattr(item, "obj", None)
    )


@pytest.fixture
def seeds(request: pytest.FixtureRequest) -> Seeds:
    """The numbers that a test draws its cases from."""
    return _get_seeds(request.node)


def _get_seeds(item: pytest.Item) -> Seeds:
    if _SEEDS_KEY not in item.stash:
        fixed_seed, nightly = (
            item.config.getoption("--seed"),
            item.config.stash.get(_NIGHTLY_BUDGET_KEY, None),
        )
        override = (
            [fixed_seed] if fixed_seed is not None else nightly.fresh_seeds() if nightly else None
        )
        item.stash[_SEEDS_KEY] = Seeds(override)
    return item.stash[_SEEDS_KEY]


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run a test that other numbers than the usual are for."""
    seeds = _get_seeds(pyfuncitem)
    if seeds.override is None or not _is_randomized(pyfuncitem):
        return None
    test = pyfuncitem.obj
    arguments = {name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}
    try:
        if not is_hypothesis_test(test):
            test(**arguments)
        for seed in seeds(()) if is_hypothesis_test(test) else ():
            hypothesis.seed(seed)(test)(**arguments)
    except SeedsExhaustedError:
        pass
    return True


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> object:
    """A report says at which number a test failed, and how many cases it went through."""
    report = yield
    item_seeds = item.stash.get(_SEEDS_KEY, None)
    if item_seeds and report.when == "call":
        report.user_properties += [("seed", item_seeds.seed), ("cases", item_seeds.case_count)]
    return report


def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> None:
    """Say what the night went through."""
    cases: Counter[str] = Counter()
    for report in terminalreporter.getreports("passed") + terminalreporter.getreports("failed"):
        cases[report.nodeid.partition("[")[0]] += dict(report.user_properties).get("cases", 0)
    for name, count in sorted(cases.items()) if config.getoption("--night") else ():
        terminalreporter.write_line(f"{count:9,} cases held of {name}")
