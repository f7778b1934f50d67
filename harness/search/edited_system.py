"""Find a fix that the user has made in the `system` of a plan file, such as another setting.

`verify` repeats the saved copy of a plan, so that its faults and checks stay those that failed.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import yaml
from msgspec import Struct

from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.yaml_source import UnexpandedEnviron
from weaklink.harness.replay.packing import load_run_result
from weaklink.harness.results.run_directory import PLAN_FILE
from weaklink.harness.results.run_origin import Purpose


class EditedSystem(Struct, frozen=True):
    """The `keys` of `system` that differ in `plan_file`, and the `--set` argument that has them."""

    plan_file: Path
    keys: Sequence[str]
    assignment: str


def find_edited_system(run_dir: Path) -> EditedSystem | None:
    """Compare the system of a saved run with that of its plan file. This executes nothing.

    Returns:
        None if they are equal or have different names, if the file is gone, or if the run did not
        have the file's system, as with `--set` or a plan that `fuzz` generated.

    Raises:
        UserError: If the run or the plan file cannot be read.
    """
    origin = load_run_result(run_dir).origin
    if not (origin and origin.key.content and origin.purpose is Purpose.SAMPLE):
        return None
    plan_file = Path(origin.key.plan)
    if "--set" in origin.options or not plan_file.is_file():
        return None
    saved = _read_system(run_dir / PLAN_FILE)
    current = _read_system(plan_file)
    # A variable that is no secret was saved as its value, which this shell may not have.
    current |= {key: saved[key] for key in saved if "${" in json.dumps(current.get(key))}
    keys = [key for key in current | saved if current.get(key) != saved.get(key)]
    if not keys or "name" in keys:
        return None
    return EditedSystem(plan_file, keys, f"system={json.dumps(current, ensure_ascii=False)}")


def _read_system(plan_file: Path) -> dict[str, Any]:
    """Return a plan's `system` as a saved plan has it, and so without the values of secrets."""
    plan = read_plan(plan_file, environ=UnexpandedEnviron())
    system = yaml.safe_load(dump_plan(plan))["system"]
    return system if isinstance(system, dict) else {"name": system}
