"""A default that has changed since a release is written into the plans which that release saved.

If this test fails, add the former default to `migration/`, and the upgrade step to the changelog.
To record the defaults of a new release, whose results format is N:

    python -m tests.unit.harness.plan.test_former_defaults >tests/data/defaults_format_N.yaml
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.paths import DATA
from weaklink import systems, workloads
from weaklink.harness.base.options import default_options, options_type
from weaklink.harness.build.components import system_factory
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.sim.options import SimOptions
from weaklink.harness.plan.parser import read_plan
from weaklink.nemesis import faults

KINDS = ("system", "workload", "fault", "driver")


def get_defaults(kind: str, name: str) -> dict[str, Any]:
    """Return today's defaults of a component, as JSON data."""
    factories: dict[str, Callable[[str], Any]] = {
        "system": system_factory,
        "workload": workloads.REGISTRY.__getitem__,
        "fault": faults.REGISTRY.__getitem__,
    }
    if kind == "driver":
        struct: Any = SimOptions if name == "sim" else LiveOptions
    else:
        struct = options_type(factories[kind](name))
    return dict(json.loads(json.dumps(default_options(struct)))) if struct else {}


def read_migrated_options(kind: str, name: str, version: str, path: Path) -> Mapping[str, Any]:
    """Return the options that a component gets from a saved plan that sets none."""
    keys = {"system": "raft", "workload": "register", "nemesis" if kind == "fault" else kind: name}
    path.write_text(f"{yaml.safe_dump(keys)}# Results format: {version}\n")
    plan = read_plan(path)
    if kind == "driver":
        return plan.driver_options
    return plan.nemesis[0].options if kind == "fault" else getattr(plan, kind).options


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("file", sorted(DATA.glob("defaults_format_*.yaml")), ids=lambda f: f.stem)
def test_saved_plan_keeps_the_defaults_of_its_release(
    file: Path, kind: str, tmp_path: Path
) -> None:
    version = file.stem.rpartition("_")[2]
    changed = {}
    for name, former in yaml.safe_load(file.read_text())[kind].items():
        migrated = read_migrated_options(kind, name, version, tmp_path / "plan.yaml")
        today = {**get_defaults(kind, name), **migrated}
        for key, value in former.items():
            if key not in today or today[key] != value:
                changed[name, key] = value
    assert not changed


if __name__ == "__main__":
    names = {
        "system": [*systems.REGISTRY, *systems.EXTERNAL_SYSTEMS],
        "workload": workloads.IMPORT_PATHS,
        "fault": faults.IMPORT_PATHS,
        "driver": ["sim", "live"],
    }
    defaults = {kind: {name: get_defaults(kind, name) for name in names[kind]} for kind in KINDS}
    yaml.safe_dump(defaults, sys.stdout, default_flow_style=None, sort_keys=False, width=96)
