"""Seeds for randomized tests: a few fixed ones in `make test`, fresh ones in `make night`.

A test generates its cases from the `seeds` fixture:

    def test_survives_random_faults(seeds: Seeds) -> None:
        for seed in seeds(3):
            assert is_valid(run_with_faults(seed))

In `make test`, this uses the seeds 0, 1 and 2. `make night` (`pytest --night 30m`) runs these
tests and the Hypothesis tests, each with fresh seeds until its time slice ends. A failure reports
its seed, and `pytest TEST --seed SEED` reproduces it. Tests marked `nightly` also run, once.

Assertions after the loop, such as the number of invalid cases, apply only to the default seeds.
With other seeds, the test ends when the loop does.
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
HANG_TIMEOUT_S = 1200  # Added to the total time budget to give each test's timeout.

_SEEDS_KEY = pytest.StashKey["Seeds"]()
_NIGHTLY_BUDGET_KEY = pytest.StashKey["NightlyBudget"]()


class SeedsExhaustedError(Exception):
    """Ends a test early after all of its non-default seeds have passed."""


class Seeds:
    """The seeds of one test: its defaults, unless `override` is given."""

    def __init__(self, override: Iterable[int] | None) -> None:
        self.override = override
        self.seed: int | None = None  # The seed of the current case.
        self.case_count = 0

    def __call__(self, default: int | Iterable[int]) -> Iterator[int]:
        """Yield the seeds. An integer `default` of n means 0 to n - 1."""
        default_seeds = range(default) if isinstance(default, int) else default
        for seed in default_seeds if self.override is None else self.override:
            self.seed = seed
            yield seed
            self.case_count += 1
        self.seed = None
        if self.override is not None:
            raise SeedsExhaustedError


class NightlyBudget:
    """A time budget that divides the remaining time among the remaining tests."""

    def __init__(self, seconds: float, test_count: int) -> None:
        self.deadline = time.monotonic() + seconds
        self.workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", 1))
        self.remaining_tests = test_count

    def fresh_seeds(self) -> Iterator[int]:
        """Yield at least one random seed, and more until this test's time slice ends."""
        now = time.monotonic()
        time_slice_s = (
            (self.deadline - now) * self.workers / max(self.remaining_tests, self.workers)
        )
        self.remaining_tests -= self.workers  # Assume that the other workers progress equally.
        rng = SystemRandom()
        yield rng.randrange(10**9)
        while time.monotonic() < now + time_slice_s:
            yield rng.randrange(10**9)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--night",
        metavar="DURATION",
        help="run the nightly tests, and the randomized ones with fresh seeds for this total time",
    )
    parser.addoption("--seed", type=int, metavar="N", help="run randomized tests with this seed")


def pytest_configure(config: pytest.Config) -> None:
    settings.load_profile("night" if config.getoption("--night") else "day")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    budget = config.getoption("--night")
    if budget:
        deselected = [item for item in items if not _is_nightly(item)]
        config.hook.pytest_deselected(items=deselected)
        items[:] = [item for item in items if _is_nightly(item)]
        nightly = config.stash[_NIGHTLY_BUDGET_KEY] = NightlyBudget(
            parse_duration_flag(budget) / SECOND, sum(map(_is_randomized, items))
        )
        for item in items:
            item.add_marker(
                pytest.mark.timeout(nightly.deadline - time.monotonic() + HANG_TIMEOUT_S)
            )


def _is_nightly(item: pytest.Item) -> bool:
    return _is_randomized(item) or item.get_closest_marker("nightly") is not None


def _is_randomized(item: pytest.Item) -> bool:
    return "seeds" in getattr(item, "fixturenames", ()) or is_hypothesis_test(
        getattr(item, "obj", None)
    )


@pytest.fixture
def seeds(request: pytest.FixtureRequest) -> Seeds:
    """Provide the seeds from which a test generates its cases."""
    return _get_seeds(request.node)


def _get_seeds(item: pytest.Item) -> Seeds:
    if _SEEDS_KEY not in item.stash:
        fixed_seed = item.config.getoption("--seed")
        nightly = item.config.stash.get(_NIGHTLY_BUDGET_KEY, None)
        if fixed_seed is not None:
            item.stash[_SEEDS_KEY] = Seeds([fixed_seed])
        elif nightly:
            item.stash[_SEEDS_KEY] = Seeds(nightly.fresh_seeds())
        else:
            item.stash[_SEEDS_KEY] = Seeds(None)
    return item.stash[_SEEDS_KEY]


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run a randomized test with non-default seeds, if there are any."""
    seeds = _get_seeds(pyfuncitem)
    if seeds.override is None or not _is_randomized(pyfuncitem):
        return None
    test = pyfuncitem.obj
    arguments = {name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}
    try:
        if is_hypothesis_test(test):
            for seed in seeds(()):
                hypothesis.seed(seed)(test)(**arguments)
        else:
            test(**arguments)
    except SeedsExhaustedError:
        pass
    return True


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> object:
    """Add the failing seed and the number of passed cases to the report."""
    report = yield
    item_seeds = item.stash.get(_SEEDS_KEY, None)
    if item_seeds and report.when == "call":
        report.user_properties += [("seed", item_seeds.seed), ("cases", item_seeds.case_count)]
    return report


def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> None:
    """Print the number of cases that each test passed in a nightly run."""
    if not config.getoption("--night"):
        return
    cases: Counter[str] = Counter()
    for report in terminalreporter.getreports("passed") + terminalreporter.getreports("failed"):
        cases[report.nodeid.partition("[")[0]] += dict(report.user_properties).get("cases", 0)
    for name, count in sorted(cases.items()):
        terminalreporter.write_line(f"{count:9,} cases passed in {name}")
