"""Check that the documentation's links resolve and its commands work as described.

Commands are in `sh` code blocks. `make test` checks that the options, plans and models of every
command exist. `make test-slow` runs the fast commands, and `make real` runs the others.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from glob import glob
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.support.paths import TREES, list_tracked_files
from weaklink.harness.build import plan_loader
from weaklink.harness.build.maelstrom_plan import MaelstromFlags, plan_from_flags
from weaklink.harness.build.plan_builder import find_plan_errors
from weaklink.harness.cli.app import app
from weaklink.harness.cli.commands import check
from weaklink.harness.machine.manual_copy import copy_manual
from weaklink.harness.plan.overrides import PlanOverrides

ROOT = Path(__file__).parents[1]
PAGES = [page for tree in TREES for page in (*tree.glob("*.md"), *tree.glob("docs/**/*.md"))]
PAGES.append(ROOT / "results/README.md")
APPS = ROOT / "apps"  # These tests also pass if it has been removed.
CODE_BLOCK = re.compile(r"^( *)```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
FILE_LISTING = re.compile(r"<!-- listing: (\S+) -->\n```\w+\n(.*?)^```$", re.MULTILINE | re.DOTALL)
EXAMPLE_FILE = re.compile(r"<!-- example: (\S+) -->\n```\w+\n(.*?)^```$", re.MULTILINE | re.DOTALL)
COPIED_FILES = re.compile(r"^cp weaklink-docs/(\S+) \.$", re.MULTILINE)

FAST_COMMANDS = r"weaklink (check|run majority)"
# Commands whose output depends on the machine.
MACHINE_DEPENDENT_OUTPUT = r"live|examples/|shell|doctor|chaos|jetstream"
SETUP_COMMANDS = {  # Command pattern -> command to run first.
    r"latest|weaklink (github|export)": "weaklink run plans/demo/toy-split-brain.yaml",
    r"--bin \./node": "ln -s docs/examples/maelstrom/broadcast.py node",
    r"< commands": "echo nodes > commands",
    r"report craq-kill-tail": "weaklink run craq-kill-tail",
}
REQUIRED_CAPABILITIES = {  # Command pattern -> capability name in `weaklink doctor`.
    r"namespaces|etcd-(faults|robustness)": "hosts: namespaces",
    r"etcd(?!-report)": "system: etcd",
    r"redis-": "system: redis",
    r"rabbitmq": "system: rabbitmq",
    r"jetstream": "system: nats",
    r"zookeeper-server": "system: zookeeper-server",
    r"redis-unsynced": "power failures (databases)",
}
SKIP_REASONS = {  # Command pattern -> why it cannot be run here.
    r"^make|^source|pip install": "covered by CI, which runs `make test` in a clean clone",
    r"ssh://|^ssh": "needs remote hosts; covered by tests/integration/live/test_ssh_runs.py",
    r"tcp://|^dask": "needs a Dask cluster; covered by tests/integration/cli/test_dask.py",
    r"^\.venv/bin/pytest|bench[/.]": "the command is itself a test or a benchmark",
    r"(orders|checkout)\.yaml": "depends on earlier steps; covered by test_debugging.py",
    r"latest/|kinto-|acknowledged\.yaml": "needs a library that Weaklink does not install",
    r"journal": "needs Go; covered by tests/integration/live/test_log_role_assertion_checks.py",
    r"compose|^cd ": "needs a container engine; covered by apps/tests/integration/containers",
    r"ovsdb|etcd-cluster": "covered by tests/integration/live/test_cluster_operations.py",
    r" store\.yaml|verify$|^cp weaklink-docs": "covered by tests/integration/live/test_guide.py",
    r"postgres-12": "downloads a server; covered by tests/integration/plans/test_scoreboard.py",
    r"fuzz postgres": "takes half an hour; covered by tests/unit/harness/search/test_base_plans.py",
    r"weaklink accept": "needs a sweep; covered by apps/tests/integration/sweep/test_accept.py",
    r"git bisect": "needs a repository; covered by tests/integration/cli/test_verify.py",
    r"weaklink merge": "needs several jobs; covered by tests/integration/cli/test_merge.py",
    r"test_checkout": "covered by apps/tests/integration/sweep/test_tutorial.py",
    r"--build-kernel": "takes ten minutes; covered by the workflow `vm`",
    r"--driver vm|weaklink pack|kvd\.zip|--at (anomaly|2s)": "covered by tests/integration/vm",
    r"--interactive": "waits for a person to use the application",
    r"--debug": "interactive; covered by apps/tests/integration/process_sim/test_debugging.py",
}


class DocumentedCommand(NamedTuple):
    """A command in a documentation page, and its documented output."""

    page: Path
    line: str
    output: str = ""


def find_output(block: re.Match[str], next_block: re.Match[str] | None) -> str:
    """Return the next block's text, if it has no language and is in the same section."""
    if next_block is None or next_block[2]:
        return ""
    has_heading = "\n#" in block.string[block.end() : next_block.start()]
    return "" if has_heading else next_block[3]


def find_commands() -> Iterator[DocumentedCommand]:
    for page in PAGES:
        if page.name == "cli.md":  # The tests of `--help` check these examples.
            continue
        for block, next_block in pairwise([*CODE_BLOCK.finditer(page.read_text()), None]):
            lines = block[3].replace("\\\n", "").splitlines() if block[2] == "sh" else []
            for line in lines:
                expected_output = find_output(block, next_block) if len(lines) == 1 else ""
                yield DocumentedCommand(page, re.sub(r"\s+#.*", "", line.strip()), expected_output)


COMMANDS = [command for command in find_commands() if command.line]


def command_id(command: DocumentedCommand) -> str:
    return f"{command.page.relative_to(ROOT)}: {command.line}"


def to_marked_param(command: DocumentedCommand) -> Any:
    marks = (
        [pytest.mark.slow]
        if re.search(FAST_COMMANDS, command.line)
        else [pytest.mark.real, pytest.mark.timeout(600)]
    )
    marks += [
        pytest.mark.needs(capability)
        for pattern, capability in REQUIRED_CAPABILITIES.items()
        if matches_command(pattern, command)
    ]
    marks += [
        pytest.mark.skip(reason=reason)
        for pattern, reason in SKIP_REASONS.items()
        if matches_command(pattern, command)
    ]
    return pytest.param(command, id=command_id(command), marks=marks)


def matches_command(pattern: str, command: DocumentedCommand) -> bool:
    return re.search(pattern, command.line) is not None


@pytest.fixture
def docs_workdir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Change to an empty directory with the virtual environment."""
    (tmp_path / ".venv").symlink_to(sys.prefix)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f".venv/bin:{os.environ['PATH']}")
    return tmp_path


@pytest.fixture(scope="module")
def manual(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a copy of the manual, as `weaklink docs` makes it."""
    directory = tmp_path_factory.mktemp("manual")
    copy_manual(directory)
    return directory


def save_examples(page: Path, directory: Path) -> None:
    """Write the example files that the page tells the reader to save."""
    for file, text in EXAMPLE_FILE.findall(page.read_text()):
        (directory / file).parent.mkdir(parents=True, exist_ok=True)
        with (directory / file).open("a") as saved:
            saved.write(text)


@pytest.mark.parametrize("command", [to_marked_param(command) for command in COMMANDS])
def test_documented_command_runs(
    command: DocumentedCommand, docs_workdir: Path, manual: Path
) -> None:
    shutil.copytree(manual, docs_workdir, dirs_exist_ok=True)
    save_examples(command.page, docs_workdir)
    for pattern, setup_command in SETUP_COMMANDS.items():
        if matches_command(pattern, command):
            subprocess.run(setup_command, shell=True, check=True)
    result = subprocess.run(
        command.line, shell=True, stdin=subprocess.DEVNULL, capture_output=True, text=True
    )
    # A verdict, not a usage or internal error.
    assert result.returncode in (0, 1, 2), result.stderr
    if not matches_command(MACHINE_DEPENDENT_OUTPUT, command):
        printed = normalize_output(result.stdout)
        for line in command.output.splitlines():
            assert normalize_output(line.partition("...")[0].rstrip()) in printed


def normalize_output(text: str) -> str:
    """Remove numbers and timeout notes, which depend on the machine's speed."""
    return re.sub(r"\d[\d.,]*", "0", text).replace(", before time ran out", "")


@pytest.mark.parametrize("command", COMMANDS, ids=command_id)
def test_documented_command_has_valid_arguments(
    command: DocumentedCommand, docs_workdir: Path, manual: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("docs", *(tree.name for tree in TREES[1:])):
        (docs_workdir / name).symlink_to(manual / name)
    if "plans" in command.line:  # The copy takes longer than the rest of this test.
        shutil.copytree(manual / "plans", docs_workdir / "plans")
    save_examples(command.page, docs_workdir)
    for pattern in COPIED_FILES.findall(command.page.read_text()):
        for file in manual.glob(pattern):
            shutil.copy(file, docs_workdir)
    argv = shlex.split(re.split(" [<>] ", command.line)[0])
    if argv[0] == "make":
        subprocess.run(["make", "-n", *argv[1:]], cwd=ROOT, check=True, capture_output=True)
    while argv and re.fullmatch(r"\w+=.*", argv[0]):
        variable, _, value = argv.pop(0).partition("=")
        monkeypatch.setenv(variable, value)
    if argv[0].endswith("weaklink"):
        validate_cli_args(argv[1:])


def validate_cli_args(argv: list[str]) -> None:
    """Parse a command line as `weaklink` does, and load the plans that it names."""
    command: Any = app
    while hasattr(command, "commands"):
        command = command.commands[argv.pop(0)]
    params = command.make_context(command.name, argv).params
    if command.name in ("run", "chaos", "validate"):
        flags = {key: params.get(key) for key in ("driver", "hosts", "seed", "time_limit")}
        plans = [plan for argument in params["plans"] for plan in glob(argument) or [argument]]
        assert plan_loader.load_plans(
            plans, PlanOverrides(**flags, set_options=tuple(params["set_"] or ()))
        )
    elif command.name == "check" and params["model"] and ":" not in params["model"]:
        limits = params["timeout"], params["memory_limit"]
        check.parse_check_options(
            params["model"],
            *limits,
            params["partition_by"],
            params["max_staleness"],
            consistency_models=params["consistency_models"],
        )
    elif command.name == "test":
        flags = {key: value for key, value in params.items() if key not in ("json", "args")}
        find_plan_errors(plan_from_flags(MaelstromFlags(**flags)))


def test_inline_commands_and_flags_exist() -> None:
    root_command: Any = app
    for page in PAGES:
        text = CODE_BLOCK.sub("", page.read_text())
        for line in re.findall(r"`(?:\.venv/bin/)?weaklink ([a-z][^`]*)`", text):
            argv = shlex.split(line)
            command = root_command
            while argv and hasattr(command, "commands"):
                assert argv[0] in command.commands, f"{page}: {line}"
                command = command.commands[argv.pop(0)]
            known_flags = {argument for option in command.params for argument in option.opts} | {
                "--help"
            }
            flags = {
                argument.partition("=")[0] for argument in argv if re.match("--?[a-z]", argument)
            }
            assert flags <= known_flags, f"{page}: {line}"


def test_code_blocks_with_commands_are_marked_sh() -> None:
    for page in PAGES:
        for _, language, text in CODE_BLOCK.findall(page.read_text()):
            hidden = re.search(r"^ *(\$ |\.venv/bin/|make |weaklink )", text, re.MULTILINE)
            assert language == "sh" or not hidden, f"{page}: mark this block `sh`:\n{text}"


def test_listings_equal_their_files() -> None:
    listings = [listing for page in PAGES for listing in FILE_LISTING.findall(page.read_text())]
    assert listings
    for path, text in listings:
        assert text == (ROOT / path).read_text(), path


def is_in_removed_package(path: Path) -> bool:
    return APPS not in TREES and path.resolve().is_relative_to(APPS)


def test_harness_pages_do_not_link_to_applications() -> None:
    """Apart from the index, only the pages about codes and the installation cover both parts."""
    linking = {page.name for page in ROOT.glob("docs/**/*.md") if "../apps/" in page.read_text()}
    assert linking <= {"README.md", "codes.md", "installation.md"}


def heading_anchors(page: Path) -> set[str]:
    headings = re.findall(r"^#+ (.*)$", CODE_BLOCK.sub("", page.read_text()), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_and_images_resolve(page: Path) -> None:
    text = re.sub(r"`[^`\n]*`", "", CODE_BLOCK.sub("", page.read_text()))
    for link in re.findall(r"\]\(([^)\s]+)\)", text):
        if re.match(r"https?:", link):
            continue
        file, _, anchor = link.partition("#")
        target = page.parent / file if file else page
        if is_in_removed_package(target):
            continue
        assert target.exists(), link
        assert not anchor or anchor in heading_anchors(target), link


def test_paths_mentioned_in_code_and_docs_exist() -> None:
    directories = "harness checker workloads nemesis systems src bench plans tests .github".split()
    files = [
        path
        for directory in [*directories, *TREES[1:]]
        for path in (ROOT / directory).rglob("*")
        if path.is_file()
    ]
    document = r"(?:apps/)?docs/[\w./-]+\.(?:md|png|py|yaml)"
    module = r"(?:apps|checker|harness)/[\w/]+\.py"
    path = rf"(?<![\w/])(?:{document}|{module})"
    assert not [
        f"{file}: {mentioned}"
        for file in [*files, ROOT / "Makefile", *PAGES]
        if file.suffix in (".py", ".yaml", ".yml", ".md", "")
        for mentioned in re.findall(path, file.read_text(errors="ignore"))  # It may be a binary.
        if not any((tree / mentioned).exists() for tree in TREES if file.is_relative_to(tree))
        if not is_in_removed_package(ROOT / mentioned)
    ]


@pytest.mark.parametrize(
    "page",
    [
        str(page.relative_to(ROOT))
        for page in PAGES
        if page.stem in ("ARCHITECTURE", "CONTRIBUTING")
    ],
)
def test_contributor_pages_name_only_existing_files(page: str) -> None:
    """A name may be the end of a path, as in `plan/parser.py`."""
    tracked = "".join(f"/{path}/\n" for path in list_tracked_files())
    text = CODE_BLOCK.sub("", (ROOT / page).read_text())
    words = [word for span in re.findall(r"`([^`\n]+)`", text) for word in span.split()]
    paths = [
        word.removeprefix("PART=").partition("<")[0].rstrip("/")
        for word in words
        if re.search(r"\w/|\.(py|c|md|toml|txt)$", word)
        and not word.startswith((".venv/", "build/", "results/"))
        and not is_in_removed_package(ROOT / word)
    ]
    assert paths
    assert [path for path in paths if f"/{path}/" not in tracked] == []
