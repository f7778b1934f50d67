"""The defaults of format 2, which commit 8db40f7ab wrote."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from weaklink.harness.plan.migration.tree_edits import (
    add_defaults,
    find_name,
    get_name,
    list_children,
)
from weaklink.harness.plan.yaml_source import PlanNode, build_tree
from weaklink.nemesis.catalog import LOSE_UNSYNCED, TORN_WRITE

# None of these demands more of a system than today's default does. See `omit_former_defaults`.
_WORKLOAD_DEFAULTS: Mapping[str, Mapping[str, Any]] = {
    "counter": {"stale_reads": False, "renew_keys": False},
    "kv": {"delete_ratio": 0.0},
    "queue": {"renew_keys": False},
    "set": {"delete_ratio": 0.0},
}
_PROGRAM_SYSTEMS = ("program", "services")
# The options through which a program could learn of its `{data}`.
_LAUNCH_KEYS = ("command", "bootstrap_command", "init", "files", "environment", "peer_format")
_DATA_PLACEHOLDER = re.compile(r"(?<!\{)\{data\}")


def migrate_from_format_2(tree: PlanNode, run_dir: Path) -> None:
    """Write the defaults of format 2 into a plan that was saved in `run_dir`."""
    add_defaults(tree, "workload", get_workload_defaults(find_name(tree, "workload")))
    system = tree.child("system")
    if system and (not system.child("name") or find_name(tree, "system") in _PROGRAM_SYSTEMS):
        _keep_working_directories(system)
        if _simulates_power_failures(tree):  # Only live runs synced the files of the first start.
            add_defaults(tree, "driver_options", {"sync_after_setup": False})


def _simulates_power_failures(tree: PlanNode) -> bool:
    driver = tree.child("driver")
    faults = list_children(tree, "nemesis")
    names = {get_name(fault, key) for fault in faults for key in ("fault", "effect")}
    has_power_failure = not names.isdisjoint({LOSE_UNSYNCED.name, TORN_WRITE.name, "power-loss"})
    return has_power_failure and driver is not None and driver.value == "sim"


def add_former_directories(system_options: Mapping[str, Any]) -> Any:
    """Return a system's options as they would be read from a plan in format 2."""
    tree = build_tree(system_options)
    _keep_working_directories(tree)
    return tree.to_builtins()


def _keep_working_directories(system: PlanNode) -> None:
    """Give `{data}` to each program that lacks it, and would therefore run in that directory.

    In format 2, no disk fault or wipe reached the files in a program's working directory.
    """
    for program in (system, *list_children(system, "services")):
        if not program.child("command") or program.child("cwd") or program.child("image"):
            continue
        launch = [child.to_builtins() for key, child in program.children() if key in _LAUNCH_KEYS]
        if _DATA_PLACEHOLDER.search(str(launch)):
            continue
        if program.child("environment") is None:
            program.value["environment"] = build_tree({})
        variables = program.value["environment"].value
        if isinstance(variables, dict):
            variables["WEAKLINK_DATA"] = build_tree("{data}")


def get_workload_defaults(name: str) -> Mapping[str, Any]:
    """Return the options of a workload whose defaults have changed since format 2."""
    return _WORKLOAD_DEFAULTS.get(name, {})
