"""Whatever a plan, a history or a run's folder holds comes to a result or one clear error."""

from __future__ import annotations

import shutil
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from tests.support.corrupt_input import mutated
from tests.support.paths import ROOT
from tests.support.seeds import Seeds
from weaklink import MODELS
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import UserError
from weaklink.harness.cli.main import main
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.runner import build
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.plan_loader import bundled_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions

PLANS = sorted((ROOT / "plans").rglob("*.yaml"))
HISTORIES = sorted(
    p for p in (ROOT / "tests/data/histories").iterdir() if p.suffix in (".edn", ".jsonl")
)
CLEAR = (0, 1, 2, 254)  # exit codes of a verdict, and of what cannot be read


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of a short run."""
    plan = load_plan(bundled_plan("toy-split-brain"))
    short = replace(plan, time_limit=SECOND, driver=DriverMode.SIM)
    results = tmp_path_factory.mktemp("results")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("weaklink.harness.report.draw", lambda *_, **__: [])
        found = run_plan(short, RunOptions(results=results, retention=Retention.HISTORIES))
    assert found.folder is not None
    return found.folder


def test_any_plan_is_built_or_its_mistakes_are_named(seeds: Seeds, tmp_path: Path) -> None:
    file = tmp_path / "plan.yaml"
    for seed in seeds(10):
        rng = Random(seed)
        file.write_bytes(mutated(rng.choice(PLANS).read_bytes(), rng))
        try:
            build.test(load_plan(file))
        except UserError as error:
            assert str(error)


def test_any_history_is_judged_or_its_mistake_is_named(
    seeds: Seeds, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    models = [*MODELS, "list-append", "zookeeper", "staleness"]
    for seed in seeds(10):
        rng = Random(seed)
        good = rng.choice(HISTORIES)
        file = tmp_path / good.name
        file.write_bytes(mutated(good.read_bytes(), rng))
        words = ["check", str(file), "--model", rng.choice(models), "--time-limit", "5s"]
        assert main(words) in CLEAR, words


def test_any_folder_of_a_run_is_judged_and_drawn_or_its_mistake_is_named(
    run: Path, seeds: Seeds, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    folder = tmp_path / "results" / run.parent.name / run.name
    for seed in seeds(2):
        rng = Random(seed)
        shutil.rmtree(folder, ignore_errors=True)
        shutil.copytree(run, folder)
        files = [p for p in sorted(folder.rglob("*")) if p.suffix in (".yaml", ".json", ".jsonl")]
        file = rng.choice(files)
        file.write_bytes(mutated(file.read_bytes(), rng))
        for command in ("check", "report"):
            assert main([command, str(folder)]) in CLEAR, (command, file.name)
        if file.name != "plan.yaml":  # one that is another may run for hours
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr("weaklink.harness.report.draw", lambda *_, **__: [])
                assert main(["replay", str(folder)]) in CLEAR, file.name
