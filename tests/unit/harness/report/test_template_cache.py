"""The cache of compiled templates never changes what a template renders."""

from pathlib import Path
from typing import Any

import pytest
from jinja2 import Environment, FileSystemLoader

from weaklink.harness.report.template_cache import TemplateCache


@pytest.fixture
def templates(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr("sys.dont_write_bytecode", False)
    (tmp_path / "page").write_text("{{ text }}")
    return tmp_path


def render(templates: Path, **settings: Any) -> str:
    cache = TemplateCache(templates)
    loader = FileSystemLoader(templates)
    environment = Environment(loader=loader, bytecode_cache=cache, **settings)
    return environment.get_template("page").render(text="<b>")


def test_template_is_compiled_once(templates: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    render(templates)
    monkeypatch.delattr(Environment, "compile")
    assert render(templates) == "<b>"


def test_template_is_compiled_again_for_other_settings_or_text(templates: Path) -> None:
    assert render(templates) == "<b>"
    assert render(templates, autoescape=True) == "&lt;b&gt;"
    assert render(templates, finalize=str.upper) == "<B>"
    (templates / "page").write_text("{{ text }}!")
    assert render(templates) == "<b>!"


def test_unusable_cache_directory_is_ignored(templates: Path) -> None:
    (templates / "__pycache__").touch()
    assert render(templates) == "<b>"
