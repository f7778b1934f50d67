"""The manual, the messages and the help name only things that an installed Weaklink has.

tests/integration/cli/test_installed.py checks that a wheel gives the same copy of the manual.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.paths import ROOT, TREES, list_source_files
from tests.test_docs import CODE_BLOCK, PAGES, heading_anchors
from weaklink.harness.base.manual import locate_page
from weaklink.harness.cli.main import main

USER_PAGES = [page for page in PAGES if page.stem not in ("ARCHITECTURE", "CONTRIBUTING")]
REPOSITORY_COMMAND = re.compile(
    r"^\s*make |-m (apps\.)?(bench|scripts|docs)\.|pip install .*(-e |'\.)|pytest .*tests/(?!e2e)",
    re.MULTILINE,
)
# The path of a page, unless `locate_page` gets it; a benchmark; or the path of a bundled plan.
REPOSITORY_PATH = re.compile(r"(?<![\w/.])(apps/)?docs/[\w/-]+\.md|-m bench|(?<![\w/])plans/\w+/")


def list_repository_commands(text: str) -> Iterator[str]:
    """Yield the code blocks that need a checkout, unless their section or the page says so."""
    prose = CODE_BLOCK.sub(lambda block: " " * len(block[0]), text)
    introduction = prose.partition("\n## ")[0]
    for block in CODE_BLOCK.finditer(text):
        start = max(prose.rfind("\n#", 0, block.start()), 0)
        section = prose[start:].lstrip("\n#").partition("\n#")[0]
        is_explained = re.search(r"\bclone\b|\b(a|the|your) checkout\b", introduction + section)
        if block[2] == "sh" and REPOSITORY_COMMAND.search(block[3]) and not is_explained:
            yield block[3]


def test_unexplained_repository_command_is_found() -> None:
    page = "# Page\n\n## One\n\nIn a clone:\n\n```sh\nmake a\n```\n\n## Two\n\n```sh\nmake b\n```\n"
    assert list(list_repository_commands(page)) == ["make b\n"]


@pytest.mark.parametrize("page", USER_PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_page_says_which_commands_need_a_checkout(page: Path) -> None:
    assert not list(list_repository_commands(page.read_text())), "say that this needs a checkout"


@pytest.mark.parametrize(
    "page", [page for page in USER_PAGES if page.name != "cli.md"], ids=lambda page: page.name
)
def test_tutorial_says_how_to_get_its_examples(page: Path) -> None:
    text = page.read_text()
    commands = "".join(block for _, language, block in CODE_BLOCK.findall(text) if language == "sh")
    if page.stem in ("README", "getting-started", "guided-tour", "test-your-store", "maelstrom"):
        needs_files = re.search(r"docs/examples|plans/\w+/", commands)
        assert not needs_files or "weaklink docs" in text


def test_messages_name_only_installed_files() -> None:
    offenders = []
    for path in list_source_files():
        source = path.read_text()
        # A plan that `init` writes is meant to be committed, so it cannot have absolute paths.
        if path.parent.name == "scaffold" or not REPOSITORY_PATH.search(source):
            continue
        nodes = list(ast.walk(ast.parse(source)))
        docstrings = [node.value for node in nodes if isinstance(node, ast.Expr)]
        located = [
            node.args[0]
            for node in nodes
            if isinstance(node, ast.Call) and ast.unparse(node.func) == "locate_page"
        ]
        for argument in located:
            page, _, anchor = locate_page(argument.value).partition("#")
            assert Path(page).is_file(), path
            assert not anchor or anchor in heading_anchors(Path(page)), path
        offenders += [
            f"{path}:{node.lineno}"
            for node in nodes
            if isinstance(node, ast.Constant) and REPOSITORY_PATH.search(str(node.value))
            if node not in docstrings and node not in located
        ]
    assert offenders == []


def test_docs_copies_pages_examples_and_plans(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["docs"]) == 0
    monkeypatch.chdir("weaklink-docs")
    assert all(page.relative_to(ROOT).is_file() for page in USER_PAGES)
    assert all((tree.relative_to(ROOT) / "plans").is_dir() for tree in TREES)
    assert main(["validate", "docs/examples/kvd.yaml", "plans/demo/demo-craq.yaml"]) == 0
    capsys.readouterr()
    assert main(["list"]) == 0
    assert capsys.readouterr().out.count("craq-kill-tail") == 1


@pytest.mark.parametrize("destination", ["mine", "mine/README.md", f"{ROOT}/docs/copy"])
def test_docs_replaces_nothing(
    destination: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    own_file = Path("mine/README.md")
    own_file.parent.mkdir()
    own_file.write_text("Mine")
    assert main(["docs", destination]) == 254
    assert destination in capsys.readouterr().err
    assert own_file.read_text() == "Mine"
    assert list(own_file.parent.iterdir()) == [own_file]
    assert not (ROOT / "docs/copy").exists()


def test_list_describes_seeded_bugs(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["list", "--bugs", "craq", "ack-early"]) == 0
    heading, row = capsys.readouterr().out.splitlines()
    assert "craq" in heading
    assert row.split()[0] == "ack-early" and "before it reaches the tail" in row
