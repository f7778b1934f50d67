"""Add generated Markdown to the pages: the navigation, and the reference of the Python API."""

from __future__ import annotations

import re
from pathlib import Path

from docs.site.api_reference import format_api_reference

HOME_PAGE = "docs/README"
# Title in the sidebar -> glob of the pages, relative to the repository.
SECTIONS = {
    "Tutorials": "docs/tutorials/**/*.md",
    "How-to guides": "docs/how-to/**/*.md",
    "Reference": "docs/reference/**/*.md",
    "Explanation": "docs/explanation/**/*.md",
    "Findings": "docs/findings/**/*.md",
    "Benchmarks": "docs/benchmarks/**/*.md",
    "Project": "*.md",
}
API_PAGE = "docs/reference/api"
GENERATED_MARKER = "<!-- generated: the site replaces the rest of this page -->"


def expand_page(root: Path, name: str, text: str) -> str:
    """Return the Markdown of a page in the site.

    Args:
        root: The root of the repository.
        name: The path of the page, relative to `root` and without its suffix.
        text: The content of the page's file.
    """
    if name == HOME_PAGE:
        return f"{text}\n{format_navigation(root, text)}"
    if name == API_PAGE:
        return text[: text.index(GENERATED_MARKER)] + format_api_reference()
    return text


def format_navigation(root: Path, home_text: str) -> str:
    """Return a hidden table of contents for each section, from which Sphinx builds the sidebar.

    Pages appear in the order in which the home page links to them. The rest follow by name.
    """
    root = root.resolve()
    links = re.findall(r"\]\(([^)#]+\.md)", home_text)
    linked = [(root / "docs" / link).resolve() for link in links]
    blocks = []
    for title, pattern in SECTIONS.items():
        pages = sorted(root.glob(pattern))
        pages.sort(key=lambda page: linked.index(page) if page in linked else len(linked))
        entries = [f"/{page.relative_to(root).with_suffix('')}" for page in pages]
        blocks += ["```{toctree}", f":caption: {title}", ":hidden:", "", *entries, "```", ""]
    return "\n".join(blocks)
