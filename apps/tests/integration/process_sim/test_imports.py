"""The simulated controller imports only what it needs, because imports dominate short runs."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.integration.cli.test_imports import LARGE_LIBRARIES, OTHER_WORKLOADS, list_imports
from weaklink.apps.simulation.driver import CONTROLLER_MODULE, PRELOADED_PACKAGES

pytestmark = pytest.mark.quick


def test_controller_imports_only_what_it_needs(tmp_path: Path) -> None:
    modules = ", ".join([CONTROLLER_MODULE, *PRELOADED_PACKAGES, "weaklink.workloads.register"])
    unwanted = {"click", "weaklink.harness.report", *OTHER_WORKLOADS, *LARGE_LIBRARIES}
    assert list_imports(f"import {modules}", tmp_path) & unwanted == set()
