"""A pytest plugin that divides the tests into shards of about the same duration.

`--shard K/N` runs the Kth of N shards. The tests of one file and suite stay together, because they
often share a server. tests/durations.json has the seconds that each such batch took on two cores,
and `--record-durations` updates the entries of the tests that ran. A batch without an entry is
assumed to take the mean of its suite, so a stale file affects only the balance.
"""

from __future__ import annotations

import json
import math
import re
from collections import defaultdict
from collections.abc import Collection, Mapping
from statistics import mean
from typing import NamedTuple

import pytest

from tests.support.suites_plugin import find_suite

DURATIONS_FILE = "tests/durations.json"  # Relative to the repository.
Durations = Mapping[str, Mapping[str, int]]  # Seconds, by suite and then by file.


class Batch(NamedTuple):
    """The tests of one file that belong to one suite."""

    suite: str
    file: str


def assign_shards(batches: Collection[Batch], durations: Durations, count: int) -> list[set[Batch]]:
    """Divide batches among `count` shards, by giving the longest to the shard that has the least.

    The longest shard is within 4/3 of the optimum (Graham, "Bounds on Multiprocessing Timing
    Anomalies", 1969, Theorem 2).
    """
    seconds = {batch: _estimate_seconds(batch, durations) for batch in batches}
    shards: list[set[Batch]] = [set() for _ in range(count)]
    totals = [0.0] * count
    for batch in sorted(batches, key=lambda batch: (-seconds[batch], batch)):
        shortest = totals.index(min(totals))
        shards[shortest].add(batch)
        totals[shortest] += seconds[batch]
    return shards


def _estimate_seconds(batch: Batch, durations: Durations) -> float:
    recorded = durations.get(batch.suite)
    if not recorded:
        return 1
    if batch.file in recorded:
        return recorded[batch.file]
    return mean(recorded.values())


def _find_batch(item: pytest.Item) -> Batch:
    return Batch(find_suite(item), item.nodeid.partition("::")[0])


def _read_durations(config: pytest.Config) -> dict[str, dict[str, int]]:
    return json.loads((config.rootpath / DURATIONS_FILE).read_text())


def _parse_shard(text: str) -> tuple[int, int]:
    match = re.fullmatch(r"(\d+)/(\d+)", text)
    if not match or not 1 <= int(match[1]) <= int(match[2]):
        raise pytest.UsageError(f"--shard must be K/N with 1 <= K <= N, not {text!r}")
    return int(match[1]), int(match[2])


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--shard", type=_parse_shard, metavar="K/N", help="run the Kth of N shards")
    parser.addoption(
        "--record-durations", action="store_true", help=f"update {DURATIONS_FILE} after the run"
    )


def pytest_configure(config: pytest.Config) -> None:
    if config.option.record_durations and not hasattr(config, "workerinput"):
        config.pluginmanager.register(DurationRecorder())  # The xdist controller sees every report.


@pytest.hookimpl(trylast=True)  # Divide only the tests that the other options select.
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.option.record_durations:
        for item in items:
            item.user_properties.append(("suite", find_suite(item)))
    if config.option.shard:
        number, count = config.option.shard
        shards = assign_shards(set(map(_find_batch, items)), _read_durations(config), count)
        shard = shards[number - 1]
        config.hook.pytest_deselected(
            items=[item for item in items if _find_batch(item) not in shard]
        )
        items[:] = [item for item in items if _find_batch(item) in shard]


class DurationRecorder:
    """Adds up the time of each batch, and saves that of those in which a test passed."""

    def __init__(self) -> None:
        self.seconds: dict[Batch, float] = defaultdict(float)
        self.passed: set[Batch] = set()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        suite = dict(report.user_properties).get("suite")
        if suite is None:  # The report of a worker's crash has no properties.
            return
        batch = Batch(str(suite), report.nodeid.partition("::")[0])
        self.seconds[batch] += report.duration
        if report.when == "call" and report.passed:
            self.passed.add(batch)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        root = session.config.rootpath
        durations = {
            suite: {file: seconds for file, seconds in files.items() if (root / file).exists()}
            for suite, files in _read_durations(session.config).items()
        }
        for batch in self.passed:
            durations.setdefault(batch.suite, {})[batch.file] = math.ceil(self.seconds[batch])
        (root / DURATIONS_FILE).write_text(json.dumps(durations, indent=1, sort_keys=True) + "\n")
