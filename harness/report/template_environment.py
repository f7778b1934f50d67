"""The Jinja environment and the stylesheet that all pages share."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import TYPE_CHECKING

from weaklink.harness.base.durations import format_time
from weaklink.harness.base.file_markers import FileKind
from weaklink.harness.base.text import strip_control_chars
from weaklink.harness.report.text.markdown import (
    escape_markdown,
    format_code_block,
    format_inline_code,
    remove_backticks,
)
from weaklink.harness.report.text.verdicts import format_metric, tabulate_records

if TYPE_CHECKING:
    from jinja2 import Environment
    from markupsafe import Markup

TEMPLATES_DIR = Path(__file__).with_name("templates")
_CODE_SPAN = re.compile(r"`([^`\n]+)`")


def create_jinja_env(*more_directories: Path) -> Environment:
    """Create the Jinja environment for the report templates, and those in `more_directories`.

    Values are HTML-escaped and stripped of control characters, unless they are marked as `Markup`.
    """
    from jinja2 import Environment, FileSystemLoader

    from weaklink.harness.report.template_cache import TemplateCache

    env = Environment(
        loader=FileSystemLoader([TEMPLATES_DIR, *more_directories]),
        bytecode_cache=TemplateCache(TEMPLATES_DIR),
        autoescape=True,
        optimized=False,  # Optimizing a template costs more than it saves in a few renderings.
        trim_blocks=True,
        lstrip_blocks=True,
        finalize=lambda value: strip_control_chars(value) if type(value) is str else value,
    )
    env.globals["FileKind"] = FileKind
    env.filters["figure"] = format_metric
    env.filters["heading"] = remove_backticks
    env.filters["prose"] = _format_prose
    env.filters["shell_word"] = lambda value: shlex.quote(str(value))
    env.filters["grid"] = tabulate_records
    return env


def _format_prose(text: object) -> Markup:
    """Escape one of Weaklink's sentences, and show what it has between backticks as code."""
    from markupsafe import Markup, escape

    escaped = str(escape(strip_control_chars(str(text))))
    return Markup(_CODE_SPAN.sub(r"<code>\1</code>", escaped))


def create_markdown_env(*more_directories: Path) -> Environment:
    """Create the environment for Markdown templates, which must escape values with its filters."""
    env = create_jinja_env(*more_directories).overlay(autoescape=False, finalize=None)
    env.filters |= {
        "text": escape_markdown,
        "code": format_inline_code,
        "block": format_code_block,
        "at": format_time,
    }
    return env


def read_stylesheet() -> str:
    """Return the CSS that every page embeds."""
    return (TEMPLATES_DIR / "style.css").read_text(encoding="utf-8")
