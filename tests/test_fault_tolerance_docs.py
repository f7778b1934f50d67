"""The table of tolerated faults matches the declarations. `pytest --rewrite` regenerates it."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.paths import ROOT
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.plan_builder import is_runnable
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.interfaces.system import SystemCapabilities
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.catalog import CUSTOM, FAULT_ALIASES, get_fault_type
from weaklink.nemesis.faults import REGISTRY
from weaklink.nemesis.scenarios.tolerated_faults import DISK_LOSSES

PAGE = ROOT / "docs/generated/fault-tolerance.md"
START = "<!-- Generated from the systems' declarations by tests/test_fault_tolerance_docs.py. -->\n"
END = "<!-- End of the generated part. -->\n"
MODES: dict[str, dict[str, Any]] = {
    "`raft`": {"system": "raft"},
    "`raft` with leases": {"system": {"name": "raft", "read_mode": "lease"}},
    "`raft` with two nodes": {"system": "raft", "nodes": 2},
    "`zookeeper`": {"system": "zookeeper"},
    "`craq`": {"system": "craq"},
    "`craq` with eventual reads": {"system": {"name": "craq", "read_mode": "eventual"}},
    "`craq` with several chains": {"system": {"name": "craq", "chains": 2}, "nodes": 6},
}
# A composite fault only combines the actions of other faults, so systems do not declare it.
FAULTS = {
    name: ComponentSpec(name, {})
    for name in REGISTRY
    if name not in FAULT_ALIASES and get_fault_type(name).kind != CUSTOM.kind
}
FAULTS |= DISK_LOSSES


def resolve_mode(mode: str) -> ResolvedPlan:
    return ResolvedPlan(load_plan({"workload": "register", **MODES[mode]}))


def format_cell(name: str, capabilities: SystemCapabilities, notes: list[str]) -> str:
    if name in capabilities.excluded_faults:
        answer = "no"
        note = capabilities.excluded_faults[name]
    elif name in capabilities.tolerated_faults:
        answer = "yes"
        note = capabilities.tolerated_faults[name].description
    else:
        return "n/a"
    if not note:
        return answer
    if note not in notes:
        notes.append(note)
    return f"{answer} ({notes.index(note) + 1})"


def format_table() -> str:
    declarations = [resolve_mode(mode).system.capabilities for mode in MODES]
    notes: list[str] = []
    lines = ["", f"| Fault | {' | '.join(MODES)} |", "|---" * (len(MODES) + 1) + "|"]
    for name in FAULTS:
        cells = [format_cell(name, capabilities, notes) for capabilities in declarations]
        if set(cells) != {"n/a"}:
            lines.append(f"| `{name}` | {' | '.join(cells)} |")
    lines.append("")
    lines += [f"{number}. {note}" for number, note in enumerate(notes, 1)]
    return "\n".join(lines) + "\n\n"


def test_table_matches_the_declarations(request: pytest.FixtureRequest) -> None:
    before, rest = PAGE.read_text().split(START)
    expected = before + START + format_table() + END + rest.split(END)[1]
    if request.config.getoption("--rewrite"):
        PAGE.write_text(expected)
    assert PAGE.read_text() == expected


@pytest.mark.parametrize("mode", MODES)
def test_every_possible_fault_is_either_tolerated_or_excluded(mode: str) -> None:
    resolved = resolve_mode(mode)
    capabilities = resolved.system.capabilities
    possible = [
        name
        for name, fault in FAULTS.items()
        if is_runnable(resolved.with_changes(nemesis=(fault,)))
    ]
    declared = [*capabilities.tolerated_faults, *capabilities.excluded_faults]
    assert sorted(declared) == sorted(possible)
