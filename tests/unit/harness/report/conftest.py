"""Histories by hand, and the anomalies that pictures are drawn of, as fixtures."""

from __future__ import annotations

import pytest

from tests.support.builders.anomalies import (
    Builder,
    cas_chain,
    crowd,
    micro,
    six_cycle,
    stale_read,
)
from weaklink.harness.contracts.checker import Anomaly
from weaklink.harness.history.history import History


@pytest.fixture
def builder() -> Builder:
    """An empty history to add to."""
    return Builder()


@pytest.fixture(params=[stale_read, six_cycle, micro, cas_chain, crowd], ids=lambda f: f.__name__)
def example(request: pytest.FixtureRequest) -> tuple[History, Anomaly]:
    """Each example history with its anomaly."""
    made: tuple[History, Anomaly] = request.param()
    return made


@pytest.fixture(scope="session")
def stale() -> tuple[History, Anomaly]:
    """The stale read."""
    return stale_read()
