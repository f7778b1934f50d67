"""Configure Sphinx for the documentation site. Run `make docs` to build it.

The source directory is the root of the repository, so relative links work as they do on GitHub.
"""

import sys
from importlib.metadata import version as installed_version
from pathlib import Path

ROOT = Path(__file__).parents[2]
sys.path.insert(0, str(ROOT))


project = "Weaklink"
release = installed_version("weaklink")
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon", "docs.site.extension"]

root_doc = "docs/README"
include_patterns = ["*.md", "docs/**.md", "apps/*.md", "apps/docs/**.md"]
# Without this, Sphinx would walk .venv and results.
exclude_patterns = [
    path.name for path in ROOT.iterdir() if path.is_dir() and path.name not in ("docs", "apps")
]

myst_heading_anchors = 6  # The same anchors as on GitHub.
smartquotes = False  # It would turn the hyphens of a --flag into a dash.
highlight_language = "none"  # A code block without a language is terminal output.
suppress_warnings = ["misc.highlighting_failure"]  # Excerpts need not be valid JSON or YAML.

add_module_names = False  # Subpackages are internal.
autodoc_inherit_docstrings = False
autodoc_member_order = "bysource"
autodoc_preserve_defaults = True
autoclass_content = "both"
default_role = "literal"  # Docstrings mark code with single backticks, as in Markdown.
maximum_signature_line_length = 88
napoleon_use_ivar = True
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_title = f"{project} {release}"
html_extra_path = ["index.html"]
html_static_path = ["site.css"]
html_css_files = ["site.css"]
html_copy_source = False
html_show_copyright = False
