"""Fixtures that provide hand-built histories and example anomalies."""

from __future__ import annotations

import pytest

from tests.support.builders.anomalies import (
    AnomalyBuilder,
    conflicting_cas_example,
    many_processes_example,
    microsecond_ops_example,
    six_op_cycle_example,
    stale_read_example,
)
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.harness.history.history import History


@pytest.fixture
def builder() -> AnomalyBuilder:
    return AnomalyBuilder()


@pytest.fixture(
    params=[
        stale_read_example,
        six_op_cycle_example,
        microsecond_ops_example,
        conflicting_cas_example,
        many_processes_example,
    ],
    ids=lambda f: f.__name__,
)
def example_anomaly(request: pytest.FixtureRequest) -> tuple[History, Anomaly]:
    """Return each example history with its anomaly."""
    history_and_anomaly: tuple[History, Anomaly] = request.param()
    return history_and_anomaly


@pytest.fixture(scope="session")
def stale_read_anomaly() -> tuple[History, Anomaly]:
    return stale_read_example()
