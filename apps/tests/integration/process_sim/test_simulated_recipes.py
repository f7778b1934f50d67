"""The cookbook's recipes for programs give the stated verdicts in the process simulator."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.integration.plans.test_fault_cookbook import (
    PROGRAM_FILE,
    Recipe,
    check_recipe,
    load_recipes,
)
from tests.support.paths import TREES
from tests.support.suites_plugin import list_variant_params
from weaklink.harness.base.errors import InfrastructureError

RECIPES = [recipe for tree in TREES for recipe in load_recipes(tree) if PROGRAM_FILE in recipe.plan]
(HOLDING_RECIPE,) = [recipe for recipe in RECIPES if recipe.file_name == "power-cut-at-sync.yaml"]
RECIPES.remove(HOLDING_RECIPE)


@pytest.mark.linux
@pytest.mark.parametrize(
    "recipe", list_variant_params(RECIPES, slow=RECIPES[:2]), ids=lambda recipe: recipe.file_name
)
def test_simulated_recipe_gives_the_stated_verdicts(
    recipe: Recipe, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    check_recipe(recipe, "driver=sim")


@pytest.mark.linux
@pytest.mark.slow
def test_simulator_refuses_to_hold_a_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with pytest.raises(InfrastructureError, match="cannot hold a node"):
        check_recipe(HOLDING_RECIPE, "driver=sim")
