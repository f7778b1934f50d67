"""The documentation: its links lead somewhere, and its commands do what it says.

Commands stand in blocks marked `sh`. `make test` looks at every one: options, plans and models must
exist. It runs those that are quick, and `make real` the others.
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
from typer.main import get_command

from weaklink.harness.cli.commands import check, maelstrom
from weaklink.harness.cli.main import app
from weaklink.harness.runner import plan_loader
from weaklink.harness.runner.build import validate

ROOT = Path(__file__).parents[1]
PAGES = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]
PAGES.remove(ROOT / "CHANGELOG.md")  # says what was
BLOCK = re.compile(r"^( *)```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
EXAMPLE = re.compile(r"<!-- example: (\S+) -->\n```\w+\n(.*?)^```$", re.MULTILINE | re.DOTALL)

QUICK = r"weaklink (check|run majority)"
# What these print depends on the machine.
VARIES = r"live|examples/|known|shell|doctor|chaos|jetstream"
BEFORE = {  # what a command needs, by its words: another command
    r"latest|weaklink github": "weaklink run plans/demo/toy-split-brain.yaml",
    r"--bin \./node": "ln -s docs/examples/maelstrom/broadcast.py node",
    r"< commands": "echo nodes > commands",
}
NEEDS = {  # and abilities, as `weaklink doctor` calls them
    r"namespaces|etcd-(faults|robustness)": "hosts: namespaces",
    r"etcd(?!-report)": "system: etcd",
    r"redis-": "system: redis",
    r"rabbitmq": "system: rabbitmq",
    r"jetstream": "system: nats",
    r"zookeeper-server": "system: zookeeper-server",
    r"known.(redis-unsynced|zookeeper-server-disks)": "disks of databases",
}
NEVER = {  # what no test can run, and why
    r"^make|^source|pip install": "CI sets up a clean clone by `make test`",
    r"ssh://|^ssh": "its hosts do not exist; tests/integration/live/test_ssh_runs.py makes some",
    r"tcp://|^dask": "its cluster does not exist; tests/integration/cli/test_dask.py makes one",
    r"^\.venv/bin/pytest|bench/": "it is a test or a measurement itself",
    r"orders\.yaml": "it needs the steps before it; test_debugging.py runs them all",
    r"latest/|kinto-|acknowledged\.yaml": "it needs a library that Weaklink does not install",
    r"journal": "it needs Go and a module; tests/integration/live/test_said.py builds and runs it",
    r"--debug": "somebody has to type; tests/integration/process_sim/test_debugging.py does",
}


class Command(NamedTuple):
    """A command of a page, and what the page says it prints."""

    page: Path
    line: str
    output: str = ""


def commands() -> Iterator[Command]:
    for page in PAGES:
        blocks = [match.groups() for match in BLOCK.finditer(page.read_text())]
        for (_, kind, text), (_, after, output) in pairwise([*blocks, ("", "end", "")]):
            lines = text.replace("\\\n", "").splitlines() if kind == "sh" else []
            for line in lines:
                shown = output if after == "" and len(lines) == 1 else ""
                yield Command(page, re.sub(r"\s+#.*", "", line.strip()), shown)


COMMANDS = [command for command in commands() if command.line]


def name(command: Command) -> str:
    return f"{command.page.relative_to(ROOT)}: {command.line}"


def marked(command: Command) -> Any:
    marks = [] if re.search(QUICK, command.line) else [pytest.mark.real, pytest.mark.timeout(600)]
    marks += [pytest.mark.needs(able) for word, able in NEEDS.items() if has(word, command)]
    marks += [pytest.mark.skip(reason=why) for word, why in NEVER.items() if has(word, command)]
    return pytest.param(command, id=name(command), marks=marks)


def has(words: str, command: Command) -> bool:
    return re.search(words, command.line) is not None


@pytest.fixture
def reader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder in which a reader tries commands."""
    shutil.copytree(ROOT / "plans", tmp_path / "plans")  # `weaklink new` adds to them
    (tmp_path / "docs").symlink_to(ROOT / "docs")
    (tmp_path / ".venv").symlink_to(sys.prefix)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f".venv/bin:{os.environ['PATH']}")
    return tmp_path


def save_examples(page: Path, folder: Path) -> None:
    """The files that a page has its reader save."""
    for file, text in EXAMPLE.findall(page.read_text()):
        with (folder / file).open("a") as saved:
            saved.write(text)


@pytest.mark.parametrize("command", [marked(command) for command in COMMANDS])
def test_command_works(command: Command, reader: Path) -> None:
    save_examples(command.page, reader)
    for word, first in BEFORE.items():
        if has(word, command):
            subprocess.run(first, shell=True, check=True)
    done = subprocess.run(
        command.line, shell=True, stdin=subprocess.DEVNULL, capture_output=True, text=True
    )
    assert done.returncode in (0, 1, 2), done.stderr  # a verdict, not a mistake
    if not has(VARIES, command):
        printed = shape(done.stdout)
        for line in command.output.splitlines():
            assert shape(line.partition("...")[0].rstrip()) in printed


def shape(text: str) -> str:
    """A text without its figures, some of which are times, and without how slow a machine is."""
    return re.sub(r"\d[\d.,]*", "0", text).replace(", before time ran out", "")


@pytest.mark.parametrize("command", COMMANDS, ids=name)
def test_command_is_right(command: Command, reader: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its options, plans and models exist."""
    save_examples(command.page, reader)
    words = shlex.split(re.split(" [<>] ", command.line)[0])
    if words[0] == "make":
        subprocess.run(["make", "-n", *words[1:]], cwd=ROOT, check=True, capture_output=True)
    while words and re.fullmatch(r"\w+=.*", words[0]):
        variable, _, value = words.pop(0).partition("=")
        monkeypatch.setenv(variable, value)
    if words[0].endswith("weaklink"):
        understand(words[1:])


def understand(words: list[str]) -> None:
    """Read a command line as `weaklink` does, and the plans that it names."""
    command: Any = get_command(app)
    while hasattr(command, "commands"):
        command = command.commands[words.pop(0)]
    given = command.make_context(command.name, words).params
    if command.name in ("run", "chaos", "validate"):
        flags = {key: given.get(key) for key in ("driver", "hosts", "seed", "time_limit")}
        plans = [plan for word in given["plans"] for plan in glob(word) or [word]]
        assert plan_loader.load_all(
            plans, plan_loader.Flags(**flags, sets=tuple(given["set_"] or ()))
        )
    elif command.name == "check" and given["model"] and ":" not in given["model"]:
        limits = given["time_limit"], given["memory_limit"]
        check.terms(given["model"], *limits, given["split"], given["bound"], level=given["level"])
    elif command.name == "test":
        flags = {key: value for key, value in given.items() if key not in ("json", "args")}
        validate(maelstrom.plan_of(maelstrom.Flags(**flags)))


def test_commands_in_sentences_are_right() -> None:
    weaklink: Any = get_command(app)
    for page in PAGES:
        text = BLOCK.sub("", page.read_text())
        for line in re.findall(r"`(?:\.venv/bin/)?weaklink ([a-z][^`]*)`", text):
            words = shlex.split(line)
            command = weaklink
            while words and hasattr(command, "commands"):
                assert words[0] in command.commands, f"{page}: {line}"
                command = command.commands[words.pop(0)]
            known = {word for option in command.params for word in option.opts} | {"--help"}
            flags = {word.partition("=")[0] for word in words if re.match("--?[a-z]", word)}
            assert flags <= known, f"{page}: {line}"


def test_every_command_is_in_a_block_of_commands() -> None:
    for page in PAGES:
        for _, kind, text in BLOCK.findall(page.read_text()):
            hidden = re.search(r"^ *(\$ |\.venv/bin/|make |weaklink )", text, re.MULTILINE)
            assert kind == "sh" or not hidden, f"{page}: mark this block `sh`:\n{text}"


def anchors(page: Path) -> set[str]:
    """What links to headings of a page end with."""
    heads = re.findall(r"^#+ (.*)$", BLOCK.sub("", page.read_text()), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", head.lower()).replace(" ", "-") for head in heads}


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_and_pictures_lead_somewhere(page: Path) -> None:
    text = re.sub(r"`[^`\n]*`", "", BLOCK.sub("", page.read_text()))
    for link in re.findall(r"\]\(([^)\s]+)\)", text):
        if re.match(r"https?:", link):
            continue
        file, _, anchor = link.partition("#")
        target = page.parent / file if file else page
        assert target.exists(), link
        assert not anchor or anchor in anchors(target), link


def test_files_that_code_and_pages_name_exist() -> None:
    rooms = "harness checker workloads nemesis systems src bench plans tests .github".split()
    files = [path for room in rooms for path in (ROOT / room).rglob("*") if path.is_file()]
    path = r"(?<![\w/])(?:docs/[\w./-]+\.(?:md|png|py|yaml)|(?:checker|harness)/[\w/]+\.py)"
    assert not [
        f"{file}: {named}"
        for file in [*files, ROOT / "Makefile", *PAGES]
        if file.suffix in (".py", ".yaml", ".yml", ".md", "")
        for named in re.findall(path, file.read_text())
        if not (ROOT / named).exists()
    ]
