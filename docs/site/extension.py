"""A Sphinx extension that adds the navigation and the generated references to the Markdown pages.

The pages contain no Sphinx syntax, so that they also read well on GitHub.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from docutils import nodes
from sphinx.addnodes import pending_xref
from sphinx.application import Sphinx

from docs.site.api_reference import adapt_docstring
from docs.site.pages import expand_page


def setup(app: Sphinx) -> dict[str, Any]:
    """Register the event handlers."""
    app.connect("source-read", _expand_source)
    app.connect("autodoc-process-docstring", _adapt_docstring, priority=400)  # Before Napoleon.
    app.connect("autodoc-process-docstring", _shorten_attribute_types, priority=600)
    app.connect("autodoc-process-signature", _elide_default_factories)
    app.connect("doctree-read", _unlink_targets_outside_site)
    return {"parallel_read_safe": True}


def _expand_source(app: Sphinx, docname: str, source: list[str]) -> None:
    source[0] = expand_page(Path(app.srcdir), docname, source[0])


def _adapt_docstring(
    app: Sphinx, kind: str, name: str, value: Any, options: Any, lines: list[str]
) -> None:
    lines[:] = adapt_docstring("\n".join(lines)).split("\n")


def _shorten_attribute_types(
    app: Sphinx, kind: str, name: str, value: Any, options: Any, lines: list[str]
) -> None:
    for index, line in enumerate(lines):
        if line.startswith(":vartype "):
            lines[index] = re.sub(r"~?\b(\w+\.)+", "", line)


def _elide_default_factories(
    app: Sphinx,
    kind: str,
    name: str,
    value: Any,
    options: Any,
    signature: str | None,
    return_type: str | None,
) -> tuple[str | None, str | None]:
    """Replace msgspec's `<factory>`, because Sphinx can format only valid Python."""
    return signature and signature.replace("<factory>", "..."), return_type


def _unlink_targets_outside_site(app: Sphinx, doctree: nodes.document) -> None:
    """Replace links to directories, and to Markdown files outside the site, with their text.

    MyST copies all other linked files into the site. A link to a missing path remains an error.
    """
    for link in list(doctree.findall(pending_xref)):
        if link["reftype"] != "myst":
            continue
        target = link["reftarget"]
        if link["refdomain"] == "doc":
            is_outside_site = target not in app.env.found_docs
        else:
            is_outside_site = Path(app.env.relfn2path(target)[1]).is_dir()
        if is_outside_site:
            link.replace_self(link.children)
