"""Locate the manual, which is installed with Weaklink."""

from __future__ import annotations

from pathlib import Path

# The root of a checkout, or the installed package. Both have docs/ and plans/.
MANUAL_ROOT = Path(__file__).resolve().parents[2]
PAGES_OUTSIDE_DOCS = ("README.md", "CHANGELOG.md", "SECURITY.md", "results/README.md")


def locate_page(page: str) -> str:
    """Return the absolute path of a page such as "docs/plans.md#secrets", for a message."""
    return str(MANUAL_ROOT / page)
