"""The generated parts of the documentation site are complete. `make docs` checks that it builds."""

from __future__ import annotations

import inspect
import re
from pathlib import Path
from typing import Any

import pytest

import weaklink
from docs.site import (
    api_reference,
    cli_reference,
    code_reference,
    pages,
    plan_reference,
    write_references,
)
from docs.site.additions import format_additions
from docs.site.markdown import format_table
from docs.site.shared_rows import link_repeated_rows, move_common_rows
from tests.support.paths import ROOT
from weaklink import systems, workloads
from weaklink.checker.proof.rules import Rule
from weaklink.harness.base.options import Duration, compile_shape
from weaklink.harness.build.describe.plan_schema import plan_json_schema
from weaklink.harness.cli.app import app
from weaklink.harness.plan.json_schema import SchemaBuilder
from weaklink.nemesis.faults import REGISTRY as FAULTS


def split_sections(markdown: str, level: int) -> dict[str, str]:
    """Return the text below each heading of this level, by title."""
    parts = re.split(rf"^{'#' * level} (.*)$", markdown, flags=re.MULTILINE)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


def test_api_reference_has_every_export_and_returned_type() -> None:
    names = re.findall(r"\.\. auto\w+:: .*\.(\w+)", api_reference.format_api_reference())
    assert {*weaklink.__all__, "RunResult"} <= set(names)
    if "simulation" in weaklink.__all__:
        assert {"Simulation", "SimulatedProgram"} <= set(names)
    assert len(names) == len(set(names))


def test_public_api_has_docstrings() -> None:
    """A method that overrides a documented method needs no docstring."""
    exported = [getattr(weaklink, name) for name in weaklink.__all__]
    missing = []
    for value in [*exported, *api_reference.find_returned_types()]:
        if inspect.isclass(value):
            missing += [
                f"{value.__name__}.{name}"
                for name in api_reference.find_public_functions(value)
                if not inspect.getdoc(getattr(value, name))
            ]
        if (inspect.isclass(value) or inspect.isfunction(value)) and not value.__doc__:
            missing.append(value.__name__)
    assert not missing


def test_docstring_examples_become_code_and_results_are_unindented() -> None:
    text = "Example:\n    f()\n\nReturns:\n    a\n        b\n\nRaises:\n    E: c\n        d"
    assert api_reference.adapt_docstring(text) == (
        "Example:\n\n.. code-block:: python\n\n    f()\n\n"
        "Returns:\n    a\n    b\n\nRaises:\n    E: c\n        d"
    )


def test_cli_reference_has_every_command_option_and_example() -> None:
    sections = split_sections(cli_reference.format_cli_reference(), 3)
    pending: list[tuple[str, Any]] = [("weaklink", app)]
    while pending:
        path, command = pending.pop()
        if hasattr(command, "commands"):
            pending += [(f"{path} {name}", child) for name, child in command.commands.items()]
            continue
        options = [p for p in command.params if p.param_type_name == "option" and p.expose_value]
        for text in [*command.examples, *(flag for option in options for flag in option.opts)]:
            assert text in sections[path]


def test_cli_reference_has_the_global_options_of_the_installed_command() -> None:
    section = split_sections(cli_reference.format_cli_reference(), 2)["Global options"]
    assert "--verbose" in section


def test_plan_reference_has_every_component() -> None:
    sections = split_sections(plan_reference.format_plan_reference(), 2)
    expected = {
        "Systems": {*systems.REGISTRY, *systems.EXTERNAL_SYSTEMS},
        "Workloads": set(workloads.REGISTRY),
        "Faults": set(FAULTS),
    }
    for title, names in expected.items():
        headings = " ".join(split_sections(sections[title], 3))
        assert set(re.findall("`(.*?)`", headings)) == names


def test_plan_reference_has_a_table_for_every_option_struct() -> None:
    tables = re.findall(r"(?:^\|.*\n?)+", plan_reference.format_plan_reference(), re.MULTILINE)
    documented = [re.findall(r"^\| `(.*?)`", table, re.MULTILINE) for table in tables]
    schema = plan_json_schema()
    structs = [item for item in (schema, *schema["definitions"].values()) if "properties" in item]
    assert sorted(documented) == sorted(list(struct["properties"]) for struct in structs)


@pytest.mark.parametrize(
    ("annotation", "description"),
    [
        (int, "integer"),
        (int | str | None, "integer or string"),
        (Duration, "duration"),
        (list[bool], "list of boolean"),
        (dict[str, float | str], "mapping of (number or string)"),
    ],
)
def test_types_are_described_without_variables_and_null(annotation: Any, description: str) -> None:
    schema = SchemaBuilder().build(compile_shape(annotation))
    assert plan_reference.format_type(schema) == description


def test_table_cells_are_escaped() -> None:
    assert format_table(["a"], [["`x|<y>`\n<z>"]]).endswith(r"| `x\|<y>` &lt;z> |")


def test_navigation_has_all_pages_in_the_order_of_the_home_page(tmp_path: Path) -> None:
    (tmp_path / "docs").mkdir()
    for name in ("a", "b", "c", "README"):
        (tmp_path / f"docs/{name}.md").touch()
    navigation = pages.format_navigation(tmp_path, "[C](c.md#top), [gone](d.md)")
    assert re.findall(r"/docs/(\w)", navigation) == ["c", "a", "b"]


def test_checked_in_references_are_current() -> None:
    for path, text in write_references.render_pages().items():
        is_current = path.read_text(encoding="utf-8") == text
        assert is_current, f"{path} is out of date; run: make reference"


def test_checked_in_tables_of_codes_are_current() -> None:
    for path, text in write_references.render_code_pages().items():
        is_current = path.read_text(encoding="utf-8") == text
        assert is_current, f"{path} is out of date; run: make reference"


def test_each_rule_gets_a_row_in_the_table_of_its_predecessor() -> None:
    header = "| Code | Identifying fields | Meaning |\n|---|---|---|\n"
    page = (
        f"## Verdict codes\n{header}{{}}\nText.\n\n{header}{{}}\n## Other\n{header}| `x` | | X. |\n"
    )
    rules = [Rule("a", "A."), Rule("b", "B.", ("key", "node")), Rule("c", "C.")]
    stale = page.format("| `a` | | Old. |\n| `gone` | | Gone. |\n", "| `c` | `key` | C. |\n")
    current = page.format("| `a` | | A. |\n| `b` | `key`, `node` | B. |\n", "| `c` | | C. |\n")
    assert code_reference.update_code_tables(stale, rules) == current
    with pytest.raises(ValueError, match="no longer codes"):
        code_reference.update_code_tables(stale, rules[:2])


def test_additions_are_the_new_sections_and_rows() -> None:
    base = "## A\n\n### Same\n\ntext\n\n### Keys\n\n| Key |\n|---|\n| old |"
    complete = base + "\n| [x](#same) or [y](#new) |\n\n## B\n\n### New\n\nmore"
    assert format_additions(base, base, "base.md") == ""
    assert format_additions(complete, base, "base.md") == (
        "## A\n\n### Keys\n\n| Key |\n|---|\n| [x](base.md#same) or [y](#new) |\n\n"
        "## B\n\n### New\n\nmore"
    )


KEYS = "| Key | Text |\n|---|---|"
LONG_TEXT = " ".join(["word"] * 20)


def test_section_without_a_common_row_says_so() -> None:
    sections = "".join(f"\n### {name}\n\n{KEYS}\n| x | 1 |\n" for name in "abcd")
    page = move_common_rows(f"\n## As\n{sections}\n### e\n\n{KEYS}\n| y | 2 |\n\n## C", "As")
    assert page.count("| x | 1 |") == page.count("It does not have") == 1
    assert page.endswith("| y | 2 |\n\nIt does not have x.\n\n## C")


def test_rows_of_all_sections_move_to_their_chapter() -> None:
    page = f"\n## As\n\n### A\n\n{KEYS}\n| x | 1 |\n| y | 1 |\n\n### B\n\n{KEYS}\n| x | 1 |\n\n## C"
    assert move_common_rows(page, "As") == (
        "\n## As\n\nAll as have these keys, unless their section says otherwise:\n\n"
        f"{KEYS}\n| x | 1 |\n\n"
        f"### A\n\n{KEYS}\n| y | 1 |\n\n### B\n\nIt has no keys of its own.\n\n## C"
    )


def test_repeated_rows_become_a_link_to_their_first_section() -> None:
    first = f"## `a`, `b`\n\n{KEYS}\n| x | {LONG_TEXT} |\n| y | 1 |"
    second = f"## C\n\n{KEYS}\n| x | {LONG_TEXT} |\n| y | 2 |"
    shortened = f"## C\n\n{KEYS}\n| y | 2 |\n\nKeys shared with [`a`, `b`](%s#a-b): x."
    assert link_repeated_rows(f"{first}\n\n{second}") == f"{first}\n\n{shortened % ''}"
    assert link_repeated_rows(second, first, "base.md") == shortened % "base.md"


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("| x | short |", "| x | short |"),
        (f"| x | {LONG_TEXT} 1 |", f"| x | {LONG_TEXT} 2 |"),
    ],
    ids=["short", "different"],
)
def test_short_or_different_rows_stay(first: str, second: str) -> None:
    page = f"## A\n\n{KEYS}\n{first}\n\n## B\n\n{KEYS}\n{second}"
    assert link_repeated_rows(page) == page


def test_api_page_keeps_its_introduction() -> None:
    name = pages.API_PAGE
    text = (ROOT / f"{name}.md").read_text()
    introduction, placeholder = text.split(pages.GENERATED_MARKER)
    expanded = pages.expand_page(ROOT, name, text)
    assert expanded.startswith(introduction)
    assert placeholder not in expanded
