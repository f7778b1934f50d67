"""A corrupt plan, history or run directory gives a result or a single clear error."""

from __future__ import annotations

import shutil
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from tests.support.corrupt_input import corrupt_bytes
from tests.support.paths import ROOT, TREES
from tests.support.seeds import Seeds
from weaklink import MODELS
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import UserError
from weaklink.harness.build import build
from weaklink.harness.build.build import load_plan
from weaklink.harness.cli.main import main
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan

PLANS = sorted(path for tree in TREES for path in tree.glob("plans/**/*.yaml"))
HISTORIES = sorted(
    p for p in (ROOT / "tests/data/histories").iterdir() if p.suffix in (".edn", ".jsonl")
)
HANDLED_EXIT_CODES = (0, 1, 2, 254)  # The three verdicts, and invalid input.


@pytest.fixture(scope="module")
def saved_run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the directory of a short run."""
    plan = load_plan(find_bundled_plan("toy-split-brain"))
    short_plan = replace(plan, time_limit=SECOND, driver=DriverMode.SIM)
    results = tmp_path_factory.mktemp("results")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("weaklink.harness.report.write_report", lambda *_, **__: [])
        result = run_plan(
            short_plan, RunOptions(results_dir=results, retention=Retention.HISTORIES)
        )
    assert result.directory is not None
    return result.directory


def test_corrupted_plan_builds_or_raises_user_error(seeds: Seeds, tmp_path: Path) -> None:
    file = tmp_path / "plan.yaml"
    for seed in seeds(10):
        rng = Random(seed)
        file.write_bytes(corrupt_bytes(rng.choice(PLANS).read_bytes(), rng))
        try:
            build.assemble_test(load_plan(file))
        except UserError as error:
            assert str(error)


def test_corrupted_history_gives_verdict_or_usage_error(
    seeds: Seeds, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    models = [*MODELS, "list-append", "zookeeper", "bounded-staleness"]
    for seed in seeds(10):
        rng = Random(seed)
        original = rng.choice(HISTORIES)
        file = tmp_path / original.name
        file.write_bytes(corrupt_bytes(original.read_bytes(), rng))
        args = ["check", str(file), "--model", rng.choice(models), "--timeout", "5s"]
        assert main(args) in HANDLED_EXIT_CODES, args


def test_corrupted_run_directory_gives_verdict_or_usage_error(
    saved_run: Path, seeds: Seeds, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    run_dir = tmp_path / "results" / saved_run.parent.name / saved_run.name
    for seed in seeds(2):
        rng = Random(seed)
        shutil.rmtree(run_dir, ignore_errors=True)
        shutil.copytree(saved_run, run_dir)
        files = [p for p in sorted(run_dir.rglob("*")) if p.suffix in (".yaml", ".json", ".jsonl")]
        file = rng.choice(files)
        file.write_bytes(corrupt_bytes(file.read_bytes(), rng))
        for command in ("check", "report"):
            assert main([command, str(run_dir)]) in HANDLED_EXIT_CODES, (command, file.name)
        if file.name != "plan.yaml":  # A corrupted plan could run for hours.
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr("weaklink.harness.report.write_report", lambda *_, **__: [])
                assert main(["replay", str(run_dir)]) in HANDLED_EXIT_CODES, file.name
