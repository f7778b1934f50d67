"""Add generated Markdown to the pages: the navigation, and the reference of the Python API."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path

from docs.site.api_reference import format_api_reference

HOME_PAGE = "docs/README"
# Title in the sidebar -> glob of the pages, relative to the repository.
SECTIONS = {
    "Manual": "docs/*.md",
    "Generated pages": "docs/generated/**/*.md",
    "Applications": "apps/docs/README.md",
    "Project": "*.md",
}
# The pages about applications are nested below this one, if they are present.
APPS_HOME_PAGE = "apps/docs/README"
API_PAGE = "docs/python"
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
    if name == APPS_HOME_PAGE:
        pages = {*root.glob("apps/*.md"), *root.glob("apps/docs/*/**/*.md")}
        ordered = _sort_by_links(pages, root / "apps/docs", text)
        return f"{text}\n{_format_contents(root, 'Applications', ordered)}"
    if name == API_PAGE:
        return text[: text.index(GENERATED_MARKER)] + format_api_reference()
    return text


def format_navigation(root: Path, home_text: str) -> str:
    """Return a hidden table of contents for each section, from which Sphinx builds the sidebar.

    Pages appear in the order in which the home page links to them. The rest follow by name.
    """
    blocks = []
    for title, pattern in SECTIONS.items():
        paths = set(root.glob(pattern)) - {root / f"{HOME_PAGE}.md"}
        if pages := _sort_by_links(paths, root / "docs", home_text):
            blocks.append(_format_contents(root, title, pages))
    return "\n".join(blocks)


def _sort_by_links(pages: Iterable[Path], directory: Path, index_text: str) -> list[Path]:
    """Sort pages in the order in which an index page in `directory` links to them."""
    links = re.findall(r"\]\(([^)#]+\.md)", index_text)
    # An introduction may link to a page before its section does, so the last link counts.
    positions = {(directory / link).resolve(): index for index, link in enumerate(links)}
    return sorted(pages, key=lambda page: (positions.get(page.resolve(), len(links)), page))


def _format_contents(root: Path, title: str, pages: Iterable[Path]) -> str:
    entries = [f"/{page.relative_to(root).with_suffix('')}" for page in pages]
    return "\n".join(["```{toctree}", f":caption: {title}", ":hidden:", "", *entries, "```", ""])
