"""The page of guarantees matches the databases' declarations. `pytest --rewrite` regenerates it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import pytest
import yaml

from docs.site.shared_rows import link_repeated_rows
from tests.support.database_guarantees import (
    DATABASES,
    get_declaration,
    list_configurations,
    make_guarantee_plan,
)
from tests.support.paths import ROOT
from weaklink.harness.interfaces.external_settings import ExternalCapabilities
from weaklink.harness.interfaces.features import Feature, group_by_step
from weaklink.harness.interfaces.guarantees import SafeValues, SettingRange
from weaklink.harness.interfaces.system import SystemCapabilities

PAGE = ROOT / "docs/generated/database-guarantees.md"
MARKER = "<!-- tests/test_database_guarantees_docs.py generates the rest of this page. -->\n"


def format_value(value: Any) -> str:
    text = yaml.safe_dump([value], default_flow_style=True, sort_keys=False, width=1000)
    return f"`{text.strip()[1:-1]}`"


def format_list(values: Iterable[Any]) -> str:
    return ", ".join(map(format_value, values))


def format_guarantees(declared: SystemCapabilities) -> Iterator[str]:
    yield "| Guarantee and source | Workload | System options | Nodes |"
    yield "|---|---|---|---|"
    for guarantee in declared.guarantees:
        link = f"[{guarantee.name or guarantee.workload}]({guarantee.source})"
        workload = format_value(guarantee.workload)
        if guarantee.workload_options:
            workload += f" with {format_value(guarantee.workload_options)}"
        if guarantee.extra_faults:
            workload += f", also under {format_list(guarantee.extra_faults)}"
        options = format_value(guarantee.system_options) if guarantee.system_options else ""
        sizes = ", ".join(map(str, sorted(guarantee.cluster_sizes or declared.cluster_sizes)))
        yield f"| {link} | {workload} | {options} | {sizes} |"


def format_faults(declarations: Sequence[SystemCapabilities]) -> Iterator[str]:
    tolerated = set[str]()
    excluded = set[str]()
    notes: dict[str, list[str]] = {}
    for declared in declarations:
        tolerated.update(declared.tolerated_faults)
        excluded.update(declared.excluded_faults)
        limits = {name: limit.description for name, limit in declared.tolerated_faults.items()}
        for name, note in {**limits, **declared.excluded_faults}.items():
            notes.setdefault(name, []).append(note)

    rows: dict[tuple[str, str], list[str]] = {}
    for name, texts in notes.items():
        answer = "yes"
        if name in excluded:
            answer = "depends" if name in tolerated else "no"
        rows.setdefault((answer, " ".join(dict.fromkeys(filter(None, texts)))), []).append(name)
    yield "| Faults | Tolerated | Limit or reason |"
    yield "|---|---|---|"
    for (answer, note), names in rows.items():
        yield f"| {format_list(names)} | {answer} | {note} |"


def format_settings(declarations: Sequence[SystemCapabilities]) -> Iterator[str]:
    settings: dict[str, SafeValues] = {}
    for declared in declarations:
        settings.update(declared.safe_settings)
    yield "| Safe setting | Values |"
    yield "|---|---|"
    for name, values in settings.items():
        if isinstance(values, SettingRange):
            yield f"| `{name}` | `{values.min}` to `{values.max}` |"
        else:
            yield f"| `{name}` | {format_list(values)} |"


def format_versions(feature: Feature) -> str:
    limits = []
    if feature.since:
        limits.append(f"From {feature.since}")
    if feature.removed_in:
        limits.append(f"Before {feature.removed_in}")
    return ", ".join(limits).capitalize()


def format_spellings(declared: SystemCapabilities) -> Iterator[str]:
    assert isinstance(declared, ExternalCapabilities)
    if groups := group_by_step(declared.features):
        yield "| Spelling | Step | Requests | Versions |"
        yield "|---|---|---|---|"
    for step, (default, *others) in groups.items():
        yield f"| `{default.name}` (default) | {step} | {default.description} | |"
        for other in others:
            yield f"| `{other.name}` | {step} | {other.description} | {format_versions(other)} |"


def format_tasks(declared: SystemCapabilities) -> Iterator[str]:
    assert isinstance(declared, ExternalCapabilities)
    yield "| Task | Effect | Versions |"
    yield "|---|---|---|"
    for task in declared.features:
        if not task.is_spelling:
            yield f"| `{task.name}` | {task.description} | {format_versions(task)} |"


def format_tables(database: str) -> str:
    declarations = [
        get_declaration(make_guarantee_plan(database, guarantee, nodes, {}))
        for guarantee, nodes in list_configurations(database)
    ]
    tables = (
        format_guarantees(declarations[0]),
        format_faults(declarations),
        format_settings(declarations),
        format_spellings(declarations[0]),
        format_tasks(declarations[0]),
    )
    return "\n\n".join(filter(None, map("\n".join, tables)))


def test_page_matches_the_declarations(request: pytest.FixtureRequest) -> None:
    sections: dict[str, list[str]] = {}
    for database in DATABASES:
        sections.setdefault(format_tables(database), []).append(database)
    generated = "\n\n".join(
        f"## {' and '.join(databases)}\n\n{tables}" for tables, databases in sections.items()
    )
    introduction = PAGE.read_text().split(MARKER)[0]
    expected = f"{introduction}{MARKER}\n{link_repeated_rows(generated)}\n"
    if request.config.getoption("--rewrite"):
        PAGE.write_text(expected)
    assert PAGE.read_text() == expected
