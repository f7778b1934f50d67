"""Tests that this machine's kernel cannot run are run in one that can."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.conftest import able
from tests.support.live import user_mode

LIMIT = 540.0  # seconds; they take one or two minutes there, and longer where much else runs


@pytest.mark.timeout(600)
@pytest.mark.live
@pytest.mark.real
@pytest.mark.skipif(not user_mode.PROGRAM.exists(), reason=user_mode.CURE)
def test_netem_does_to_links_what_is_promised(tmp_path: Path) -> None:
    if able()["delays by netem"].able:
        pytest.skip("this kernel has netem: tests/integration/live/test_netem.py runs here")
    tests = Path(__file__).with_name("test_netem.py")
    words = f"{sys.executable} -m pytest -q --real -rs -p no:cacheprovider {tests}"
    code, said = user_mode.run_inside(words, tmp_path, LIMIT)
    assert code == 0 and " passed" in said, said
