"""Both disk backends of the live driver follow the table of what a power failure keeps."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.conformance.durability import EXPECTED_OUTCOMES, measure_outcomes
from tests.support.disk_backends import BACKENDS

pytestmark = pytest.mark.live


@pytest.mark.parametrize("backend", BACKENDS)
def test_power_failure_follows_the_table(backend: str, tmp_path: Path) -> None:
    assert measure_outcomes(tmp_path, "live", disk_backend=backend) == EXPECTED_OUTCOMES
