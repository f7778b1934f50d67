"""A default that has changed since a release is written into the plans which that release saved.

This covers every key of a plan, however deeply it is nested. If the test fails, add the former
default to `migration/`, and the upgrade step to the changelog. To record the defaults of a new
release, whose results format is N:

    python -m tests.unit.harness.plan.test_former_defaults >tests/data/defaults_format_N.yaml

The file has the defaults of each mapping under its path. In a path, `workload=set` selects a
component, `*` stands for a key that the user chooses, and `[]` for an entry of a list.
"""

from __future__ import annotations

import json
import sys
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.paths import DATA, ROOT
from weaklink import systems, workloads
from weaklink.harness.base.options import (
    ConstrainedShape,
    ListShape,
    MappingShape,
    OptionShape,
    StructShape,
    UnionShape,
    default_options,
    options_type,
)
from weaklink.harness.build.components import system_factory
from weaklink.harness.build.driver_options import build_options_struct
from weaklink.harness.build.driver_providers import DRIVER_PROVIDERS
from weaklink.harness.plan.migration import migrate_plan
from weaklink.harness.plan.schema import PlanDocument, list_default_sections
from weaklink.harness.plan.yaml_source import build_tree
from weaklink.nemesis import faults

Defaults = dict[str, dict[str, Any]]  # By path, and then by key.
TOP_LEVEL = "plan"
ABSENT = object()


def list_roots() -> Iterator[tuple[str, Any]]:
    """Yield the path and the struct of the plan, and of each part that it holds as plain data."""
    yield TOP_LEVEL, PlanDocument
    for section in list_default_sections():
        yield TOP_LEVEL, type(section)
        for key, entry in section.list_check_keys().items():
            yield f"plan {key} []", entry
    yield "plan driver_options", build_options_struct(*DRIVER_PROVIDERS.values())
    for name in (*systems.REGISTRY, *systems.EXTERNAL_SYSTEMS):
        yield f"plan system={name}", options_type(system_factory(name))
    for name, factory in workloads.REGISTRY.items():
        yield f"plan workload={name}", options_type(factory)
    for name, factory in faults.REGISTRY.items():
        yield f"plan nemesis={name}", options_type(factory)


def find_structs(
    path: str, shape: OptionShape, outer: tuple[Any, ...]
) -> Iterator[tuple[str, Any]]:
    """Yield the path and the class of each struct in `shape`, except for those in `outer`."""
    match shape:
        case StructShape() if shape.cls not in outer:
            yield path, shape.cls
            for key, option in shape.fields.items():
                yield from find_structs(f"{path} {key}", option.shape, (*outer, shape.cls))
        case UnionShape():
            for member in shape.members:
                yield from find_structs(path, member, outer)
        case ConstrainedShape():
            yield from find_structs(path, shape.inner, outer)
        case ListShape():
            yield from find_structs(f"{path} []", shape.item, outer)
        case MappingShape():
            yield from find_structs(f"{path} *", shape.value, outer)


@cache
def collect_defaults(*, has_repeats: bool = True) -> Defaults:
    """Return today's defaults. Without repeats, a nested struct appears only at its first path."""
    roots = list(list_roots())
    structs_by_path = defaultdict[str, list[Any]](list)
    for root, root_struct in roots:
        for path, struct in find_structs(root, StructShape(root_struct), ()):
            structs_by_path[path].append(struct)
    defaults: Defaults = {}
    seen: set[Any] = set()
    for path, structs in structs_by_path.items():
        if has_repeats or path in dict(roots) or not seen.issuperset(structs):
            seen.update(structs)
            defaults[path] = merge_defaults(structs)
    return defaults


def merge_defaults(structs: list[Any]) -> dict[str, Any]:
    """Return the defaults of the alternatives at one path. Where they differ, list them all."""
    merged: dict[str, Any] = {}
    for struct in structs:
        for key, value in json.loads(json.dumps(default_options(struct))).items():
            merged[key] = value if merged.get(key, value) == value else [merged[key], value]
    return merged


def read_migrated(path: str, version: str, file: Path) -> dict[str, Any]:
    """Return the keys that the mapping at `path` gets from a saved plan which leaves it empty."""
    steps: list[Any] = []
    document: Any = {}
    for step in reversed(path.split()[1:]):
        key, _, name = step.partition("=")
        if key == "nemesis":
            document = {key: [{"fault": name, **document}]}
            steps = [key, 0, *steps]
        elif key == "[]":
            document = [document]
            steps = [0, *steps]
        else:
            document = {key: {"name": name, **document} if name else document}
            steps = [key, *steps]
    file.write_text(f"# Results format: {version}\n")
    tree = build_tree(document)
    migrate_plan(tree, file)
    migrated = tree.to_builtins()
    for step in steps:
        migrated = migrated[step]
    return dict(migrated)


def find_changes(former: Defaults, version: str, file: Path) -> list[str]:
    """Return the keys that a saved plan no longer has with their `former` defaults."""
    today = collect_defaults()
    changes = []
    for path, defaults in former.items():
        for key, value in defaults.items():
            current = today.get(path, {}).get(key, ABSENT)
            if current is ABSENT and not (ROOT / "apps").exists():
                continue
            if current != value:
                migrated = read_migrated(path, version, file)
                if migrated.get(key, ABSENT) != value:
                    changes.append(f"{path} {key}")
    return changes


@pytest.mark.slow
@pytest.mark.parametrize("file", sorted(DATA.glob("defaults_format_*.yaml")), ids=lambda f: f.stem)
def test_saved_plan_keeps_the_defaults_of_its_release(file: Path, tmp_path: Path) -> None:
    version = file.stem.rpartition("_")[2]
    assert not find_changes(yaml.safe_load(file.read_text()), version, tmp_path / "plan.yaml")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "key"),
    [
        ("plan", "wait_until_ready"),
        ("plan thresholds", "all_faults_applied"),
        ("plan system=program client", "follow_redirects"),
        ("plan system=program client http * []", "value_path"),
        ("plan nemesis=kill", "silent_wipe"),
    ],
)
def test_changed_default_is_noticed(path: str, key: str, tmp_path: Path) -> None:
    today = collect_defaults()[path][key]
    assert not find_changes({path: {key: today}}, "1", tmp_path / "plan.yaml")
    assert find_changes({path: {key: "other"}}, "1", tmp_path / "plan.yaml") == [f"{path} {key}"]


if __name__ == "__main__":
    recorded = {path: keys for path, keys in collect_defaults(has_repeats=False).items() if keys}
    yaml.safe_dump(recorded, sys.stdout, default_flow_style=None, sort_keys=False, width=96)
