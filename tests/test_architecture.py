"""The house rules that a reader relies on: who imports whom, and where the outside world is."""

from __future__ import annotations

import functools
import re
from pathlib import Path

import networkx as nx

from tests.support.paths import ROOT

ROOMS = ("harness", "checker", "workloads", "nemesis", "systems")  # the engine, as installed
BENCH = ("bench/papers", "bench/bugs")  # weaklink.papers and weaklink.bugs, which join the rooms

MAY_IMPORT = {
    "checker": {"checker", "harness"},
    "workloads": {"workloads", "checker", "harness"},
    "nemesis": {"nemesis", "harness"},
    "systems": {"systems", "harness"},
    "harness": {"harness"},
}
FRONT_DOORS = {
    "build.py",
    "cli.py",
    "compatibility.py",
    "library.py",
    "pytest_plugin.py",
    "recording.py",
    "run.py",
}
OUTSIDE = {"asyncio", "socket", "subprocess", "threading", "multiprocessing", "signal", "time"}
IMPORT = re.compile(
    r"^ *(?:from ([\w.]+) import (\([^)]*\)|[^#\n]*)|import ([\w., ]+))", re.MULTILINE
)
FILES = sorted(p for room in ROOMS for p in (ROOT / room).rglob("*.py"))
MODULES = {
    ".".join(("weaklink", room, *path.relative_to(folder).with_suffix("").parts)).removesuffix(
        ".__init__"
    ): path
    for folder in (ROOT / name for name in (*ROOMS, *BENCH))
    for room in (folder.name,)
    for path in folder.rglob("*.py")
}


@functools.cache
def imported(path: Path) -> set[str]:
    """Names of all modules that a file imports, also in functions and for types, dotted names kept
    whole; by its lines, since to parse every file takes seconds."""
    found: set[str] = set()
    for source, names, modules in IMPORT.findall(path.read_text()):
        for name in re.findall(r"(?:^|[(,])\s*(\w+)", names):
            inside = f"{source}.{name}"
            found.add(inside if inside in MODULES else source)
        found.update(modules.split(", ") if modules else ())
    return found


def room_of(name: str) -> str:
    """The room of a module of ours, such as "checker"; "" for others."""
    package, _, inside = name.partition(".")
    return inside.partition(".")[0] if package == "weaklink" else ""


def is_edge(path: Path) -> bool:
    """Files that may touch the world: the live driver, the simulated world around real processes,
    the runner, the command line, and of the checker the one that knows a check's limits and those
    that start its processes."""
    relative = path.relative_to(ROOT)
    if relative.parts[0] == "checker" and relative.name in (
        "budget.py",
        "compiled.py",
        "processes.py",
        "workers.py",
        "watcher.py",
    ):
        return True
    if relative.parts[:2] in (
        ("harness", "live"),
        ("harness", "world"),
        ("harness", "commands"),
    ):
        return True
    name = relative.name
    return relative.parts[0] == "harness" and (
        name in FRONT_DOORS or name.startswith("cli") or name == "progress.py"
    )


def test_rooms_import_only_what_they_may() -> None:
    for path in FILES:
        parts = path.relative_to(ROOT).parts
        if parts[0] == "harness" and parts[1] in (*FRONT_DOORS, "commands"):
            continue
        ours = {room_of(name) for name in imported(path)} - {""}
        assert ours <= MAY_IMPORT[parts[0]], path


def test_imports_name_their_module_in_full() -> None:
    """The other rules would not see a relative import."""
    assert [p for p in FILES if any(name.startswith(".") for name in imported(p))] == []


JUDGE = """
    fewest spans budget processes model calls violation models compiled
    encode search exact decide explain online watcher linearizable first_value check
    staleness promises revisions run recipes workloads transactions zookeeper etcd
""".split()  # the files and folders of checker/: each imports only those before it


def test_imports_in_the_checker_go_one_way() -> None:
    for name, path in MODULES.items():
        if name.startswith("weaklink.checker."):
            allowed = JUDGE[: JUDGE.index(name.split(".")[2]) + 1]
            for other in imported(path):
                if other.startswith("weaklink.checker."):
                    assert other.split(".")[2] in allowed, f"{path} imports {other}"


def test_one_file_knows_numba_and_only_its_public_names() -> None:
    known = {
        (path.name, name) for path in FILES for name in imported(path) if name.startswith("numba")
    }
    assert known == {("compiled.py", "numba"), ("compiled.py", "numba.extending")}
    used = set(re.findall(r"\bnumba\.(\w+)", (ROOT / "checker/base/jit.py").read_text()))
    assert used <= {"__version__", "config", "extending", "int64", "njit", "typeof"}


def test_no_module_imports_itself_by_way_of_others() -> None:
    graph = nx.DiGraph(
        (name, other)
        for name, path in MODULES.items()
        for other in imported(path) & MODULES.keys()
        if other != name  # which only an example in its docstring does
    )
    cycles = []
    for names in nx.strongly_connected_components(graph):
        if len(names) > 1:
            knot = graph.subgraph(names)
            around = min((nx.shortest_path(knot, b, a) for a, b in knot.edges), key=len)
            cycles.append(" -> ".join([*around, around[0]]))
    assert not cycles, "\n".join(cycles)


def test_clock_socket_thread_and_process_are_at_the_edge() -> None:
    for path in FILES:
        if not is_edge(path) and path.relative_to(ROOT).parts[:2] != ("systems", "external"):
            assert not {name.split(".")[0] for name in imported(path)} & OUTSIDE, path


def test_what_is_said_goes_through_one_place() -> None:
    speakers = {path.name for path in FILES if "typer.echo(" in path.read_text()}
    assert speakers == {"terminal.py"}  # which shows what a terminal would obey


def test_simulator_and_live_driver_never_meet() -> None:
    sim = {n for p in (ROOT / "harness/drivers/sim").rglob("*.py") for n in imported(p)}
    live = {n for p in (ROOT / "harness/drivers/live").rglob("*.py") for n in imported(p)}
    assert not any(n.startswith("weaklink.harness.drivers.live") for n in sim)
    assert not any(n.startswith("weaklink.harness.drivers.sim") for n in live)


STANDS_ON = {
    "zookeeper": ("raft", None),  # the ZooKeeper-like service stands on the Raft log, all of it
    # CRAQ's managers are elected through that service: one file builds its servers, one is their
    # client (issue 4); replicas and managers themselves know nothing of it
    "craq": ("zookeeper", {"system.py", "coordination.py"}),
}


def test_systems_know_nothing_of_one_another_but_of_what_they_stand_on() -> None:
    for path in (ROOT / "systems").rglob("*.py"):
        parts = path.relative_to(ROOT).parts
        if len(parts) < 3:
            continue
        below, files = STANDS_ON.get(parts[1], (parts[1], None))
        for name in imported(path):
            other = name.split(".")[2:]
            if room_of(name) == "systems" and other and other[0] != parts[1]:
                assert other[0] == below, f"{path} imports {name}"
                assert files is None or path.name in files, f"{path} imports {name}"


def test_what_the_python_of_conda_lacks_is_not_relied_on() -> None:
    lacking = re.compile(r"\b(?:os|signal)\.(pidfd_\w+|memfd_create|copy_file_range)\b")
    for path in FILES:
        text = path.read_text()
        for name in lacking.findall(text):
            assert f'hasattr(os, "{name}")' in text, (
                f"{path}: see harness/drivers/live/hosts/libc.py"
            )


def test_every_module_says_what_it_is() -> None:
    assert [p for p in FILES if p.stat().st_size and not p.read_text().startswith('"""')] == []


def test_helpers_that_tests_import_by_their_bare_names_have_names_of_their_own() -> None:
    places = [
        conftest.parent
        for conftest in (ROOT / "tests").rglob("conftest.py")
        if "sys.path.insert" in conftest.read_text()
    ]
    names = [
        path.stem
        for place in places
        for path in place.glob("*.py")
        if path.stem != "conftest" and not path.stem.startswith("test_")
    ]
    assert places and len(names) == len(set(names)), sorted(names)
