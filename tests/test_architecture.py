"""Structural rules that the import-linter contracts in pyproject.toml cannot express."""

from __future__ import annotations

import ast
import functools
import re
import tomllib

import grimp
import networkx as nx
import pytest

from tests.support.paths import ROOT
from tests.support.text_matching import find_matches_on_own_text

PACKAGES = ("harness", "checker", "workloads", "nemesis", "systems")
FILES = sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
IO_MODULES = {"asyncio", "socket", "subprocess", "threading", "multiprocessing", "signal", "time"}
# The only modules and packages that may use clocks, sockets, threads and processes.
IO_BOUNDARY = (
    "weaklink.checker.base.budget",
    "weaklink.checker.base.jit",
    "weaklink.checker.base.subprocesses",
    "weaklink.checker.linearizability.dispatch.workers",
    "weaklink.checker.linearizability.online_process",
    "weaklink.harness.api",
    "weaklink.harness.base.log_patterns",
    "weaklink.harness.cli",
    "weaklink.harness.drivers.live",
    "weaklink.harness.drivers.process_sim",
    "weaklink.harness.history.recorder",
    "weaklink.harness.runner.process_pool",
    "weaklink.harness.runner.run",
    "weaklink.systems.external",
)


@functools.cache
def import_graph() -> grimp.ImportGraph:
    return grimp.build_graph("weaklink", include_external_packages=True, cache_dir=None)


def engine_modules() -> list[str]:
    graph = import_graph()
    packages = [f"weaklink.{package}" for package in PACKAGES]
    return sorted({*packages, *(m for name in packages for m in graph.find_descendants(name))})


def is_within(module: str, *packages: str) -> bool:
    return any(f"{module}.".startswith(f"{package}.") for package in packages)


def test_harness_has_at_most_five_top_level_modules() -> None:
    assert len([*(ROOT / "harness").glob("*.py")]) <= 5


def test_every_harness_package_belongs_to_a_layer() -> None:
    config = tomllib.loads((ROOT / "pyproject.toml").read_text())
    layers = config["tool"]["importlinter"]["contracts"][0]["layers"]
    listed = {name for layer in layers for name in layer.split(" | ")}
    assert import_graph().find_children("weaklink.harness") <= listed


def test_no_import_cycles_between_modules() -> None:
    modules = set(engine_modules())
    graph = nx.DiGraph(
        (module, imported)
        for module in modules
        for imported in import_graph().find_modules_directly_imported_by(module) & modules
    )
    assert [cycle for cycle in nx.strongly_connected_components(graph) if len(cycle) > 1] == []


def test_io_modules_are_imported_only_at_the_boundary() -> None:
    offenders = {
        module: used
        for module in engine_modules()
        if not is_within(module, *IO_BOUNDARY)
        and (used := import_graph().find_modules_directly_imported_by(module) & IO_MODULES)
    }
    assert offenders == {}


def test_one_module_uses_numba_and_only_its_public_names() -> None:
    assert import_graph().find_modules_that_directly_import("numba") == {
        "weaklink.checker.base.jit"
    }
    used = set(re.findall(r"\bnumba\.(\w+)", (ROOT / "checker/base/jit.py").read_text()))
    assert used <= {"__version__", "config", "extending", "int64", "njit", "typeof"}


def test_systems_import_only_the_systems_they_are_built_on() -> None:
    # ZooKeeper replicates its tree with Raft, and CRAQ elects its managers through ZooKeeper.
    allowed = {
        "weaklink.systems.zookeeper": "weaklink.systems.raft",
        "weaklink.systems.craq.system": "weaklink.systems.zookeeper",
        "weaklink.systems.craq.zookeeper_coordination": "weaklink.systems.zookeeper",
    }
    systems = import_graph().find_descendants("weaklink.systems")
    for module in systems:
        own_package = ".".join(module.split(".")[:3])
        dependencies = [base for user, base in allowed.items() if is_within(module, user)]
        for imported in import_graph().find_modules_directly_imported_by(module) & systems:
            assert is_within(imported, own_package, *dependencies), f"{module} imports {imported}"


def test_terminal_output_goes_through_one_module() -> None:
    """Only terminal.py strips control characters from untrusted text."""
    assert {path.name for path in FILES if "typer.echo(" in path.read_text()} == {"terminal.py"}


def test_functions_missing_from_conda_python_are_guarded() -> None:
    missing = re.compile(r"\b(?:os|signal)\.(pidfd_\w+|memfd_create|copy_file_range)\b")
    for path in FILES:
        text = path.read_text()
        for name in missing.findall(text):
            assert f'hasattr(os, "{name}")' in text, f"{path}: see drivers/live/hosts/libc.py"


def test_every_module_has_a_docstring() -> None:
    assert [path for path in FILES if not ast.get_docstring(ast.parse(path.read_text()))] == []


def test_wheel_and_editable_install_have_the_same_packages() -> None:
    build = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]
    in_wheel = build["targets"]["wheel"]["sources"]
    del in_wheel["src/weaklink"]
    linked = {
        str(link.resolve().relative_to(ROOT)): f"weaklink/{link.name}"
        for link in (ROOT / "src/weaklink").iterdir()
        if link.is_symlink()
    }
    assert linked == in_wheel
    assert set(in_wheel) <= set(build["only-include"])


# Phrases from text that Weaklink does not write at run time, but that also occur in its source.
EXTERNAL_PHRASES = {
    ("bench/performance/checking/cases.py", "no verdict"),  # A table in the documentation.
    ("bench/performance/checking/cases.py", "out of memory"),
    ("harness/drivers/process_sim/host.py", "most recent"),  # A stack dump from Python.
    ("harness/report/attribution.py", "is in use"),  # A node's log.
    ("harness/report/attribution.py", "no space left"),
    ("harness/report/attribution.py", "out of memory"),
    ("harness/report/attribution.py", "too many open files"),
}


def test_no_code_matches_on_text_that_weaklink_writes() -> None:
    paths = [*FILES, *(ROOT / "bench").rglob("*.py")]
    sources = {str(path.relative_to(ROOT)): path.read_text() for path in paths}
    del sources["harness/cli/legacy_failure_text.py"]  # Reads the fixed text of an earlier version.
    assert find_matches_on_own_text(sources) <= EXTERNAL_PHRASES


@pytest.mark.parametrize(
    "search",
    [
        '"peers were down" in cause',
        'cause.partition("peers were down: ")',
        'cause.startswith(("crashed", f"{count} peers were down"))',
        'PATTERN = re.compile(r"\\d+ peers were down")',
        'PHRASE = "peers were down"\nPHRASE not in cause',
    ],
)
def test_matching_on_own_text_is_detected(search: str) -> None:
    sources = {"reader.py": search, "writer.py": 'message = f"{count} peers were down: {error}"'}
    assert find_matches_on_own_text(sources) == {("reader.py", "peers were down")}
    assert not find_matches_on_own_text({"reader.py": search})


def test_infrastructure_errors_and_bundled_invariants_have_their_own_codes() -> None:
    calls = [
        (f"{path.relative_to(ROOT)}:{node.lineno}", {keyword.arg for keyword in node.keywords})
        for path in FILES
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call)
        and getattr(node.func, "id", "") in ("InfrastructureError", "InvariantViolationError")
    ]
    assert calls
    assert [location for location, keywords in calls if "code" not in keywords] == []
