"""Write the references of commands and plan keys. `make reference` runs this module.

The pages are checked in, so that they can be read in the repository without a build.
"""

from __future__ import annotations

from pathlib import Path

from docs.site.cli_reference import format_cli_reference
from docs.site.plan_reference import format_plan_reference

REFERENCE_DIR = Path(__file__).parents[1] / "reference"
GENERATORS = {"cli.md": format_cli_reference, "plan-keys.md": format_plan_reference}
MARKER = "<!-- `make reference` generates the rest of this page from the code. -->"


def render_page(name: str) -> str:
    """Return a page's handwritten introduction, followed by its newly generated contents."""
    text = (REFERENCE_DIR / name).read_text(encoding="utf-8")
    introduction = text[: text.index(MARKER)]
    return f"{introduction}{MARKER}\n\n{GENERATORS[name]()}\n"


if __name__ == "__main__":
    for page in GENERATORS:
        (REFERENCE_DIR / page).write_text(render_page(page), encoding="utf-8")
