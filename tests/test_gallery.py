"""The gallery of anomalies is complete, current and legible. `make gallery` regenerates it."""

from __future__ import annotations

import re
from pathlib import Path
from xml.etree import ElementTree

import pytest

from scripts.draw_gallery import (
    DIRECTORY,
    HISTORIES,
    REPLICA_PLOTS,
    TRANSACTION_PREFIX,
    FileCheck,
    Picture,
    load_gallery,
    render_pages,
)
from tests.support.paths import ROOT
from tests.support.plot_layout import draw_and_check_layout
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.transaction_rules import ANOMALY_RULES

GALLERY = load_gallery()


def read_texts(svg: Path) -> list[str | None]:
    return [text.text for text in ElementTree.parse(svg).iterfind(".//{*}text")]


def test_each_kind_of_anomaly_has_one_example() -> None:
    """A new code needs an example in gallery.yaml, or a line under `codes_without_graph`."""
    codes = {code for code in FindingCode if not code.rule.remedy} - {
        FindingCode.TRANSACTION_ANOMALY
    }
    kinds = [*codes, *(TRANSACTION_PREFIX + name for name in ANOMALY_RULES), *REPLICA_PLOTS]
    listed = [example.kind for example in GALLERY.examples] + GALLERY.codes_without_graph
    assert sorted(listed) == sorted(kinds)


def test_each_example_has_two_sentences() -> None:
    for example in GALLERY.examples:
        assert len(re.findall(r"\.\s", example.text)) == 2, example.kind


def test_pages_are_up_to_date() -> None:
    for path, text in render_pages(GALLERY).items():
        assert path.read_text(encoding="utf-8") == text, "run `make gallery`"


def test_gallery_has_no_unused_files() -> None:
    pictures = {ROOT / example.picture.path for example in GALLERY.examples}
    assert set((DIRECTORY / "pictures").iterdir()) == pictures
    assert set(DIRECTORY.glob("*.md")) <= render_pages(GALLERY).keys()
    sources = [picture.source for picture in GALLERY.pictures]
    histories = {source.history for source in sources if isinstance(source, FileCheck)}
    assert {path.name for path in (ROOT / HISTORIES).iterdir()} == histories


@pytest.mark.parametrize(
    ("page", "example"),
    [
        ("docs/guided-tour.md", "docs/examples/leader.yaml"),
        ("docs/transactions.md", f"{HISTORIES}/transactions.jsonl"),
    ],
)
def test_illustration_is_drawn_from_the_example_on_its_page(page: str, example: str) -> None:
    assert (ROOT / example).read_text() in (ROOT / page).read_text(encoding="utf-8")


def test_guided_tour_shows_the_commands_that_draw_its_pictures() -> None:
    page = ROOT / "docs/guided-tour.md"
    text = page.read_text(encoding="utf-8")
    by_path = {ROOT / picture.path: picture for picture in GALLERY.pictures}
    shown = re.findall(r"(?m)^(.*?) +#.*\n```\n\n!\[.*\]\((.*\.svg)\)$", text)
    assert len(shown) == text.count(".svg)")
    for command, link in shown:
        source = by_path[(page.parent / link).resolve()].source
        assert command == source.format_command().replace("docs/examples/", "")


@pytest.mark.slow
@pytest.mark.parametrize("picture", GALLERY.pictures, ids=lambda picture: picture.name)
def test_picture_is_up_to_date_and_has_no_layout_flaws(picture: Picture, tmp_path: Path) -> None:
    svg = draw_and_check_layout(picture.find_plot(), tmp_path)
    assert read_texts(ROOT / picture.path) == read_texts(svg), "run `make gallery`"
