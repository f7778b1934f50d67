"""Write the references of commands, plan keys and verdict codes. `make reference` runs this module.

The pages in docs/ describe the harness alone, and those in apps/docs/ what applications add to it.
They are checked in, so that they can be read in the repository without a build.
"""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from pkgutil import resolve_name

from docs.site.additions import format_additions
from docs.site.cli_reference import format_cli_reference
from docs.site.code_reference import update_code_tables, update_invariant_table
from docs.site.plan_reference import format_plan_reference
from docs.site.shared_rows import link_repeated_rows, move_common_rows
from weaklink.systems.craq.system import Craq

ROOT = Path(__file__).parents[2]
MARKER = "<!-- `make reference` generates the rest of this page from the code. -->"
_CHAPTERS_WITH_COMMON_ROWS = {"plan-keys.md": ("Systems", "Workloads", "Faults")}
_CODES_BY_PAGE = {
    ROOT / "docs/generated/codes.md": "weaklink.checker.proof.codes:FindingCode",
    ROOT / "apps/docs/reference/codes.md": "weaklink.apps.codes:AppFindingCode",
}
# Modules read the registrations when they are imported, so this needs a new interpreter.
_PRINT_HARNESS_REFERENCES = """
import json
from weaklink.harness.base import extensions
extensions.list_optional_packages = lambda: ()
from docs.site.write_references import generate_references
print(json.dumps(generate_references()))
"""


def generate_references() -> dict[str, str]:
    """Return the Markdown for all registered commands and plan keys, by the name of its page."""
    return {"cli.md": format_cli_reference(), "plan-keys.md": format_plan_reference()}


def render_pages() -> dict[Path, str]:
    """Return each page's introduction, followed by its newly generated contents."""
    output = subprocess.check_output([sys.executable, "-c", _PRINT_HARNESS_REFERENCES], cwd=ROOT)
    harness_references = json.loads(output)
    contents = {}
    for name, complete in generate_references().items():
        page = f"docs/generated/{name}"
        base, base_link = harness_references[name], f"../../../{page}"
        additions = format_additions(complete, base, base_link)
        for chapter in _CHAPTERS_WITH_COMMON_ROWS.get(name, ()):
            base = move_common_rows(base, chapter)
        contents[ROOT / page] = link_repeated_rows(base)
        if additions:
            contents[ROOT / "apps/docs/reference" / name] = link_repeated_rows(
                additions, base, base_link
            )
    return {
        path: f"{_read_introduction(path)}{MARKER}\n\n{text}\n" for path, text in contents.items()
    }


def render_code_pages() -> dict[Path, str]:
    """Return each page of codes, with newly generated tables."""
    return {
        path: update_code_tables(
            # CRAQ can be coordinated by ZooKeeper, so it has the rules of all three systems.
            update_invariant_table(path.read_text(encoding="utf-8"), Craq.rule_meanings),
            [code.rule for code in resolve_name(codes)],
        )
        for path, codes in _CODES_BY_PAGE.items()
        if path.exists()  # Applications are optional.
    }


def _read_introduction(page: Path) -> str:
    text = page.read_text(encoding="utf-8")
    return text[: text.index(MARKER)]


if __name__ == "__main__":
    for path, text in (render_pages() | render_code_pages()).items():
        path.write_text(text, encoding="utf-8")
