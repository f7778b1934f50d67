"""The workers of a Dask cluster simulate programs and run the cases of a sweep."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from apps.tests.integration.sweep.test_sweep import write_plan as write_shop_plan
from tests.integration.cli.test_dask import USER_MODULE_SOURCE, LocalDaskCluster, start_cluster
from tests.support.paths import ROOT
from weaklink.harness.cli.main import main

pytestmark = [pytest.mark.timeout(280), pytest.mark.xdist_group("cluster")]


@pytest.fixture(scope="module")
def dask(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalDaskCluster]:
    with start_cluster(tmp_path_factory.mktemp("dask"), worker_count=3) as started:
        yield started


@pytest.fixture(autouse=True)
def user_module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Change to a temporary project, and import a module that exists only there."""
    for name in ("tests", "bench", "docs"):  # Imported modules are uploaded, and these are large.
        monkeypatch.delitem(sys.modules, name, raising=False)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    Path("cluster_own.py").write_text(USER_MODULE_SOURCE)
    yield import_module("cluster_own")
    del sys.modules["cluster_own"]


@pytest.mark.real
def test_worker_simulates_a_program_from_the_project(
    dask: LocalDaskCluster, tmp_path: Path
) -> None:
    (tmp_path / "docs").symlink_to(ROOT / "docs")
    short_run_args = [
        "--driver",
        "sim",
        "--set",
        "nemesis=[]",
        "--time-limit",
        "1s",
        "--set",
        "rate=100",
    ]
    args = [
        "docs/examples/kvd.yaml",
        *short_run_args,
        "--test-count",
        "2",
        "--dask-scheduler",
        dask.address,
    ]
    assert main(["run", *args]) == 0
    assert "serving" in (tmp_path / "results/kvd/latest/n1/node.log").read_text()


@pytest.mark.real
def test_sweep_finds_the_double_charge_on_a_cluster(dask: LocalDaskCluster, tmp_path: Path) -> None:
    plan = str(write_shop_plan(tmp_path, has_stub=True, rate=2))
    assert main(["sweep", plan, "--service=pay", "--dask-scheduler", dask.address]) == 1
    results = json.loads(Path("results/sweeps/shop/sweep.json").read_text())["results"].values()
    failed = [case for case in results if case["status"] != "passed"]
    faults = (case["description"].removeprefix("POST /orders: ") for case in failed)
    assert sorted(fault.split()[0] for fault in faults) == ["lose"]
    assert any(Path("results", case["directory"], "failure.md").is_file() for case in failed)
