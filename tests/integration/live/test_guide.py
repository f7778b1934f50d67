"""Follow docs/test-your-store.md as its reader does: its commands, repairs and output."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.test_docs import CODE_BLOCK, COMMANDS, DocumentedCommand
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK

GUIDE = ROOT / "docs/test-your-store.md"
EXAMPLE = ROOT / "docs/examples/quorum"
REPAIRS = [
    text for _, language, text in CODE_BLOCK.findall(GUIDE.read_text()) if language == "diff"
]
# The episode in which each repair's bug shows first, and the cell that it gets there.
BUGS = {"isolate": "stale read", "torn-write": "node crashed", "power-failure": "lost writes"}
NEEDS_DISK_FAULTS = pytest.mark.needs("disk faults (databases)")


def apply_repair(source: str, diff: str) -> str:
    lines = diff.splitlines(keepends=True)
    before = "".join(line[1:] for line in lines if not line.startswith("+"))
    after = "".join(line[1:] for line in lines if not line.startswith("-"))
    assert source.count(before) == 1, diff
    return source.replace(before, after)


def repair_store(diffs: list[str]) -> None:
    store = Path("store.py")
    for diff in diffs:
        store.write_text(apply_repair(store.read_text(), diff))


def run_command(line: str, exit_code: int) -> str:
    result = subprocess.run(line, shell=True, capture_output=True, text=True)
    assert result.returncode == exit_code, result.stdout + result.stderr
    return result.stdout


def find_command(text: str) -> DocumentedCommand:
    """Return the guide's first command that contains `text`."""
    return next(command for command in COMMANDS if command.page == GUIDE and text in command.line)


def run_documented(text: str, exit_code: int = EXIT_OK) -> str:
    """Run a command of the guide, and check that it prints the labels that the guide shows."""
    command = find_command(text)
    printed = run_command(command.line, exit_code)
    assert list_labels(command.output) <= list_labels(printed), printed
    return printed


def find_row(output: str, episode: str) -> str:
    """Return an episode's last row, because the table may be printed twice."""
    return re.findall(rf"(?m)^  {episode}  .*", output)[-1]


def list_labels(output: str) -> set[str]:
    """Return the verdicts, the findings' symptoms and the fields' names, but no values."""
    verdicts = re.findall(r"(?m)^([A-Z][A-Z ]+)  ", output)
    symptoms = re.findall(r"(?m)^ +\d\. ([A-Z][a-z ]+):", output)
    fields = re.findall(r"(?m)^ +([A-Z][a-z ]+): ", output)
    return {*verdicts, *symptoms, *fields}


@pytest.fixture
def reader_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("WEAKLINK_PLOT", raising=False)  # The reader opens a graph.
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=":")


@pytest.fixture
def store_directory(reader_directory: None) -> None:
    shutil.copytree(EXAMPLE, ".", dirs_exist_ok=True)


@pytest.mark.quick
@pytest.mark.usefixtures("store_directory")
def test_each_repair_applies_to_one_place() -> None:
    assert len(REPAIRS) == len(BUGS)
    repair_store(REPAIRS)
    compile(Path("store.py").read_text(), "store.py", "exec")


@pytest.mark.quick
@pytest.mark.parametrize(("episode", "cell"), BUGS.items())
def test_guide_and_readme_show_each_bug_in_its_episode(episode: str, cell: str) -> None:
    row = find_row(find_command("weaklink run").output, episode)
    assert cell in row
    assert find_row((ROOT / "README.md").read_text(), episode) == row


@pytest.mark.live
@pytest.mark.timeout(400)
@pytest.mark.usefixtures("store_directory")
def test_first_repair_ends_the_stale_reads_of_an_isolated_node() -> None:
    command = "weaklink run store.yaml --episode isolate --fail-fast"
    printed = run_command(f"{command} --time-limit 2m", EXIT_FAILED)  # It repeats until it fails.
    assert BUGS["isolate"] in find_row(printed, "isolate")
    repair_store(REPAIRS[:1])
    run_command(command, EXIT_OK)


@pytest.mark.real
@pytest.mark.live
@pytest.mark.timeout(2400)
@NEEDS_DISK_FAULTS
@pytest.mark.usefixtures("reader_directory")
def test_reader_finds_and_repairs_three_bugs() -> None:
    run_documented("weaklink docs")
    run_documented("examples/quorum")

    printed = run_documented("weaklink run", EXIT_FAILED)
    assert "3 findings" in printed
    for episode, cell in BUGS.items():
        assert cell in find_row(printed, episode)
    # The guide reasons from these cells. The stale read may also show in `crash-all`.
    assert find_row(printed, "no-faults").split()[1:3] == ["ok", "ok"]
    _, _, writes_kept, *_ = re.split(" {2,}", find_row(printed, "crash-all").strip())
    assert writes_kept == "ok"

    again = find_command("--episode").line
    assert again in printed
    run_command(f"{again} && {again} && {again}", EXIT_FAILED)  # The guide says to repeat a pass.
    repair_store(REPAIRS[:1])
    run_documented("weaklink verify")

    repair_store(REPAIRS[1:])
    run_documented("--seed 1")

    run_documented("mkdir")
    run_documented("weaklink.yml")
    workflow = Path(".github/workflows/weaklink.yml").read_text()
    assert "  WEAKLINK: " in workflow
    assert "  WEAKLINK_ARGS: " in workflow


@pytest.mark.real
@pytest.mark.live
@pytest.mark.timeout(1200)
@NEEDS_DISK_FAULTS
@pytest.mark.usefixtures("store_directory")
def test_search_of_the_repaired_store_finds_nothing() -> None:
    """A search begins with the standard test, and has new seeds each time."""
    repair_store(REPAIRS)
    run_documented("weaklink fuzz")
