"""A pytest plugin that keeps the tests that wait for real time apart from those that compute.

A test marked `live` starts real processes, whose timeouts expire if other tests keep the CPU busy.
With several workers, the computing tests are therefore handed out first, and the live tests last. A
lock keeps a test of one kind from running while one of the other kind does.

A test that `needs` a server or a host is live without the marker. So are those in LIVE_DIRECTORIES,
and end-to-end tests whose parameter `driver` is "live".
"""

from __future__ import annotations

import fcntl
from collections.abc import Generator, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.support.suites_plugin import END_TO_END_DIRECTORIES

LIVE_DIRECTORIES = ("tests/integration/live/", "apps/tests/integration/containers/")


def _is_live(item: pytest.Item) -> bool:
    return item.get_closest_marker("live") is not None


def _is_implicitly_live(item: pytest.Item) -> bool:
    if item.nodeid.startswith(LIVE_DIRECTORIES) or item.get_closest_marker("needs"):
        return True
    parameters = getattr(getattr(item, "callspec", None), "params", {})
    return item.nodeid.startswith(END_TO_END_DIRECTORIES) and parameters.get("driver") == "live"


def _is_grouped(item: pytest.Item) -> bool:
    return item.get_closest_marker("xdist_group") is not None


def pytest_itemcollected(item: pytest.Item) -> None:
    if _is_implicitly_live(item):
        item.add_marker(pytest.mark.live)
    # Split each group in two, because a worker runs the tests of a group without a break.
    if _is_live(item) and _is_grouped(item):
        item.add_marker(pytest.mark.xdist_group("live"))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Put the live tests last. Groups take longest, so they come first in each half."""
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: (_is_live(item), not _is_grouped(item)))


@pytest.hookimpl(wrapper=True, tryfirst=True)  # The wait must not count toward a test's timeout.
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    if not hasattr(item.config, "workerinput"):
        return (yield)
    session_directory = Path(item.config.option.basetemp).parent
    if _is_live(item):
        lock = _exclude(session_directory, own_kind="live", other_kind="computing")
    else:
        lock = _exclude(session_directory, own_kind="computing", other_kind="live")
    with lock:
        return (yield)


@contextmanager
def _exclude(directory: Path, own_kind: str, other_kind: str) -> Iterator[None]:
    """Wait until no test of the other kind runs, and keep any from starting."""
    with ExitStack() as held_during_test:
        with _lock(directory / "entrance.lock", fcntl.LOCK_EX):
            with _lock(directory / f"{other_kind}.lock", fcntl.LOCK_EX):
                held_during_test.enter_context(_lock(directory / f"{own_kind}.lock", fcntl.LOCK_SH))
        yield


@contextmanager
def _lock(path: Path, mode: int) -> Iterator[None]:
    with path.open("a+") as file:
        fcntl.lockf(file, mode)  # Unlike flock, this is not inherited by a test's child processes.
        yield
