"""Weaklink in tests of your own project: they run plans, or programs in a simulated world.

def test_store(weaklink): weaklink("plans/mine.yaml", "seed=3")

pytest finds the fixture wherever weaklink is installed: nothing has to be imported or declared.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from weaklink.harness.drivers.process_sim.api import Scene
    from weaklink.harness.store.run_result import RunResult


class Weaklink:
    """The fixture: weaklink.run and weaklink.world, for a test. Runs are kept in its own folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.worlds: list[Scene] = []

    def __call__(self, plan: str | Path | Mapping[str, Any], *changes: str) -> RunResult:
        """Run a plan with overrides ("seed=3", "system.bug=x"), and return what came of it. Fails
        the test with the verdict, the reason and the folder where a check does not come out as the
        plan expects, or is unknown."""
        from weaklink.harness.api import carried_out
        from weaklink.harness.cli.summary import paragraph
        from weaklink.harness.history.formatting import visible

        outcome, loaded = carried_out(plan, changes, self._folder / "results")
        if outcome.exit:
            pytest.fail(visible(paragraph(outcome, loaded)), pytrace=False)
        return outcome

    def world(self, seed: int = 1, *, date: str | datetime | None = None, depth: int = 0) -> Scene:
        """A simulated world, which ends with the test. Where that fails, it says the seed, how to
        run it again, and what each program wrote last."""
        from weaklink.harness.api import world

        self.worlds.append(world(seed, date=date, depth=depth))
        return self.worlds[-1]


@pytest.fixture
def weaklink(tmp_path: Path) -> Iterator[Weaklink]:
    """Runs plans: `weaklink("plans/mine.yaml")`. Simulates programs: `weaklink.world()`."""
    given = Weaklink(tmp_path)
    yield given
    for world in given.worlds:
        world.close()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    """Have a failure say what its simulated worlds were like."""
    given = getattr(item, "funcargs", {}).get("weaklink")
    if call.excinfo is not None and isinstance(given, Weaklink):
        for world in (world for world in given.worlds if not world.is_closed):
            call.excinfo.value.add_note(world.story())
