"""The defaults of format 2, which commit 8db40f7ab wrote."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from weaklink.harness.plan.migration.tree_edits import add_defaults, find_name
from weaklink.harness.plan.yaml_source import PlanNode

# None of these demands more of a system than today's default does. See `omit_former_defaults`.
_WORKLOAD_DEFAULTS: Mapping[str, Mapping[str, Any]] = {
    "counter": {"stale_reads": False, "renew_keys": False},
    "kv": {"delete_ratio": 0.0},
    "queue": {"renew_keys": False},
    "set": {"delete_ratio": 0.0},
}


def migrate_from_format_2(tree: PlanNode, run_dir: Path) -> None:
    """Write the defaults of format 2 into a plan that was saved in `run_dir`."""
    add_defaults(tree, "workload", get_workload_defaults(find_name(tree, "workload")))


def get_workload_defaults(name: str) -> Mapping[str, Any]:
    """Return the options of a workload whose defaults have changed since format 2."""
    return _WORKLOAD_DEFAULTS.get(name, {})
