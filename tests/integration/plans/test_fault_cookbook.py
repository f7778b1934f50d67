"""Each plan of the fault cookbook, as printed, applies its faults and gives the stated verdicts."""

from __future__ import annotations

import re
import shutil
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.paths import ROOT, TREES
from weaklink.harness.build.build import load_plan
from weaklink.harness.run.run_plan import run_plan
from weaklink.nemesis.catalog import FAULT_ALIASES
from weaklink.nemesis.faults import REGISTRY

PAGE_PATHS = {
    ROOT: ROOT / "docs/fault-cookbook.md",
    ROOT / "apps": ROOT / "apps/docs/how-to/fault-cookbook.md",
}
PAGE = PAGE_PATHS[ROOT].read_text(encoding="utf-8")
EXAMPLE_FILE = re.compile(r"<!-- example: (\S+) -->\n```yaml\n(.*?)```", re.DOTALL)
FILES = dict(EXAMPLE_FILE.findall(PAGE))
PROGRAM_FILE = "kvd-system.yaml"


class Recipe(NamedTuple):
    file_name: str
    plan: str
    verdicts: dict[str, str]


def parse_recipe(section: str) -> Recipe:
    file_name, plan = EXAMPLE_FILE.findall(section)[0]
    expectation = section.partition("**Expected:**")[2]
    verdicts = dict(re.findall(r"`([\w-]+)` is (valid|invalid)", expectation))
    return Recipe(file_name, plan, verdicts)


def load_recipes(tree: Path) -> list[Recipe]:
    page = PAGE_PATHS[tree].read_text(encoding="utf-8")
    return [parse_recipe(section) for section in page.split("\n### ")[1:]]


def to_marked_param(recipe: Recipe) -> object:
    marks = []
    if "system: etcd" in recipe.plan:
        marks = [pytest.mark.real, pytest.mark.live, pytest.mark.needs("system: etcd")]
    elif "io-error" in recipe.plan:
        needs = pytest.mark.needs("system: redis", "disk faults (databases)")
        marks = [pytest.mark.real, pytest.mark.live, needs]
    elif PROGRAM_FILE in recipe.plan:
        marks = [pytest.mark.real, pytest.mark.live]
    if "driver: vm" in recipe.plan:
        marks.append(pytest.mark.needs("driver: vm"))
    return pytest.param(recipe, id=recipe.file_name, marks=marks)


@pytest.mark.quick
def test_every_fault_has_a_recipe() -> None:
    plans = "".join(recipe.plan for tree in TREES for recipe in load_recipes(tree))
    covered = set(re.findall(r"fault: ([\w-]+)", plans))
    missing = REGISTRY.keys() - FAULT_ALIASES.keys() - covered
    assert not missing, "add a recipe to docs/fault-cookbook.md"


@pytest.mark.parametrize("recipe", [to_marked_param(recipe) for recipe in load_recipes(ROOT)])
def test_recipe_applies_its_faults_and_gives_the_stated_verdicts(
    recipe: Recipe, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    check_recipe(recipe)


def check_recipe(recipe: Recipe, *overrides: str) -> None:
    """Save a recipe and its files in the current directory, and run it."""
    shutil.copy(ROOT / "docs/examples/kvd.py", ".")
    Path(PROGRAM_FILE).write_text(FILES[PROGRAM_FILE])
    Path(recipe.file_name).write_text(recipe.plan)
    plan = load_plan(Path(recipe.file_name), overrides)

    result = run_plan(plan)

    assert result.exit_code == 0, result.summary
    assert recipe.verdicts
    assert {name: result.results[name].verdict for name in recipe.verdicts} == recipe.verdicts

    faults_applied = result.results["faults-applied"]
    assert faults_applied.verdict == "valid"
    assert len(faults_applied.data) == len(plan.nemesis)
    for counts in faults_applied.data.values():
        assert counts["installed"] == counts["scheduled"] > 0
