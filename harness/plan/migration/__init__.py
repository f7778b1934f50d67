"""What makes older results keep their meaning. Other code imports only from this module.

A saved plan has only the options that its author set, so it relies on the names and the defaults of
the version that saved it. When it is read, former names are replaced, and former defaults are
written into it. Its file is never changed. In the same way, accepted failures gain their cells
and episodes, runs their origin, and tallies their table of counts.
The other stored files have only gained fields, or a marker.

A comment in the plan gives its format. The plan therefore keeps its meaning wherever it is read
from: a run, the failure database, merged results, a bundle, or a copy.

To change the format, increase `FORMAT_VERSION` in `versions`, write a module like `format_2` for
the previous format, and add its step to `_STEPS`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path

from weaklink.harness.plan.migration.acceptances import (
    EVERY_CELL,
    EVERY_EPISODE,
    migrate_accepted_failures,
    migrate_cell,
)
from weaklink.harness.plan.migration.counts import derive_origin, migrate_tally
from weaklink.harness.plan.migration.format_1 import (
    add_former_outcomes,
    has_changed_rules,
    migrate_from_format_1,
)
from weaklink.harness.plan.migration.format_2 import add_former_directories, migrate_from_format_2
from weaklink.harness.plan.migration.former_defaults import omit_former_defaults
from weaklink.harness.plan.migration.unmarked_files import is_unmarked_file
from weaklink.harness.plan.migration.versions import (
    FORMAT_LINE,
    FORMAT_VERSION,
    OLDEST_FORMAT,
    READABLE_FORMATS,
    dump_saved_plan,
    find_format_comment,
    find_saved_format,
    read_plan_format,
    reject_newer_format,
)
from weaklink.harness.plan.yaml_source import PlanNode

__all__ = [
    "EVERY_CELL",
    "EVERY_EPISODE",
    "FORMAT_LINE",
    "FORMAT_VERSION",
    "OLDEST_FORMAT",
    "READABLE_FORMATS",
    "add_former_directories",
    "add_former_outcomes",
    "derive_origin",
    "dump_saved_plan",
    "find_format_comment",
    "find_saved_format",
    "has_changed_rules",
    "is_unmarked_file",
    "migrate_accepted_failures",
    "migrate_cell",
    "migrate_plan",
    "migrate_tally",
    "omit_former_defaults",
    "read_plan_format",
    "reject_newer_format",
]

# The step that converts a plan from each format to the next. It also gets the plan's directory.
_STEPS: Mapping[int, Callable[[PlanNode, Path], None]] = {
    1: migrate_from_format_1,
    2: migrate_from_format_2,
}


def migrate_plan(tree: PlanNode, path: Path) -> None:
    """Edit the tree of the plan file `path`, so that it means what it did when it was saved.

    Raises:
        UserError: If a newer version saved it.
    """
    saved_version = read_plan_format(path)
    reject_newer_format(path, saved_version)
    for version in range(saved_version, FORMAT_VERSION):
        _STEPS[version](tree, path.parent)
