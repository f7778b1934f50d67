"""The pictures of partitions match the nemesis. `scripts/draw_partitions.py` regenerates them."""

from __future__ import annotations

import pytest

from scripts.draw_partitions import OUTPUT_DIRECTORY, SHAPES, draw_partition
from tests.support.paths import ROOT
from weaklink.nemesis.targets import PARTITION_SHAPES


def test_every_named_shape_has_a_picture() -> None:
    assert set(PARTITION_SHAPES) <= SHAPES.keys()


@pytest.mark.parametrize("name", SHAPES)
def test_reference_shows_the_current_picture(name: str) -> None:
    assert (OUTPUT_DIRECTORY / f"{name}.svg").read_text() == draw_partition(SHAPES[name])
    page = (ROOT / "docs/faults.md").read_text(encoding="utf-8")
    assert f"(images/partitions/{name}.svg)" in page
