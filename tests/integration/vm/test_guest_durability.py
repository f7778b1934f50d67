"""In a guest, both disk backends follow the table of what a power failure keeps."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.conformance.durability import EXPECTED_OUTCOMES, measure_outcomes
from tests.support.disk_backends import BACKENDS

pytestmark = [pytest.mark.slow, pytest.mark.needs("driver: vm")]


@pytest.mark.parametrize("backend", BACKENDS)
def test_power_failure_follows_the_table(backend: str, tmp_path: Path) -> None:
    assert measure_outcomes(tmp_path, "vm", disk_backend=backend) == EXPECTED_OUTCOMES
