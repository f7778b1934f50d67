"""Structural rules that the import-linter contracts in pyproject.toml cannot express."""

from __future__ import annotations

import ast
import functools
import re
import sys
import textwrap
import tomllib
from collections.abc import Iterable, Iterator
from fnmatch import fnmatch
from importlib.metadata import packages_distributions, requires
from pathlib import Path

import grimp
import networkx as nx
import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.code_usage import list_reported_codes
from tests.support.fault_literals import find_fault_literals
from tests.support.paths import (
    CORE_PACKAGES,
    PACKAGES,
    ROOT,
    TEST_DIRECTORIES,
    TREES,
    list_source_files,
    list_tracked_files,
)
from tests.support.text_matching import find_matches_on_own_text
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.kernels import KERNEL_MODULES
from weaklink.harness.base.options import OptionCode
from weaklink.harness.base.project_imports import RESERVED_MODULES
from weaklink.harness.base.run_notes import NoteCode

FILES = list_source_files()
IO_MODULES = {"asyncio", "socket", "subprocess", "threading", "multiprocessing", "signal", "time"}
# The only modules and packages that may use clocks, sockets, threads and processes.
IO_BOUNDARY = (
    "weaklink.checker.base.budget",
    "weaklink.checker.linearizability.decide.workers",
    "weaklink.harness.base.child_process",
    "weaklink.harness.base.fatal_signals",  # Only for the numbers of the signals.
    "weaklink.harness.base.log_patterns",
    "weaklink.harness.cli.commands.verify",
    "weaklink.harness.cli.invocation",
    "weaklink.harness.cli.progress",
    "weaklink.harness.cli.terminal",
    "weaklink.harness.clients.connection_throttle",
    "weaklink.harness.clients.grpc_schema",
    "weaklink.harness.clients.http_transport",
    "weaklink.harness.clients.outcome",
    "weaklink.harness.clients.kafka",
    "weaklink.harness.clients.keepalive",
    "weaklink.harness.clients.redis",
    "weaklink.harness.clients.text_protocol",
    "weaklink.apps.cluster",
    "weaklink.apps.intercept.bypass_monitor",
    "weaklink.apps.intercept.certificates",
    "weaklink.apps.intercept.relay_interception",
    "weaklink.apps.intercept.unix_sockets",
    "weaklink.apps.services.stubs",
    "weaklink.apps.services.workload.service_request",
    "weaklink.harness.interactive",
    "weaklink.harness.drivers.live",
    "weaklink.harness.drivers.vm",
    "weaklink.harness.replay",
    "weaklink.harness.run.guest_main",
    "weaklink.apps.simulation",
    "weaklink.harness.history.recorder",
    "weaklink.harness.machine.installer.installation",
    "weaklink.harness.machine.installer.installer_main",
    "weaklink.harness.machine.installer.inventory",
    "weaklink.apps.compose.compose_trial",
    "weaklink.harness.executors.dask_executor",
    "weaklink.harness.check.descendants",
    "weaklink.harness.check.history_check",
    "weaklink.harness.machine.doctor.host_probes",
    "weaklink.harness.check.limited_process",
    "weaklink.harness.executors.process_pool",
    "weaklink.harness.executors.remote_task",
    "weaklink.harness.run.build_identity",
    "weaklink.harness.run.driving",
    "weaklink.harness.executors.series",
    "weaklink.harness.run.harm",
    "weaklink.harness.run.run_plan",
    "weaklink.harness.run.saving",
    "weaklink.harness.publishing.github_api",
    "weaklink.harness.publishing.web_browser",
    "weaklink.harness.search.campaign",
    "weaklink.apps.sweep.scenario.browser_prompt",
    "weaklink.apps.sweep.scenario.command",
    "weaklink.apps.sweep.scenario.command_engine",
    "weaklink.apps.sweep.scenario.command_network",
    "weaklink.apps.sweep.scenario.container_command",
    "weaklink.apps.sweep.scenario.gate",
    "weaklink.apps.sweep.scenario.gate_exchange",
    "weaklink.apps.sweep.scenario.gate_queue",
    "weaklink.apps.sweep.scenario.interactive",
    "weaklink.apps.sweep.scenario.operations",
    "weaklink.apps.sweep.scenario.stores.observer",
    "weaklink.apps.sweep.scenario.stores.uncompared",
    "weaklink.apps.sweep.scenario.cases",
    "weaklink.apps.sweep.scenario.probes",
    "weaklink.apps.sweep.scenario.recording",
    "weaklink.apps.sweep.scenario.saved_request",
    "weaklink.apps.sweep.scenario.session",
    "weaklink.apps.sweep.scenario.step_faults",
    "weaklink.apps.sweep.scenario.watcher",
    "weaklink.harness.search.shrink.saved_run",
    "weaklink.harness.search.shrink.trials",
    "weaklink.harness.search.failed_visits",
    "weaklink.harness.search.verify",
    "weaklink.apps.sweep.admission",
    "weaklink.apps.sweep.progress",
    "weaklink.apps.sweep.search",
    "weaklink.apps.sweep.sqlite_files",
    "weaklink.apps.compose",
    "weaklink.systems.databases",
    "weaklink.systems.programs",
    "weaklink.apps.services.workload.login",
    "weaklink.apps.services.workload.operations",
    "weaklink.apps.services.workload.poller",
    "weaklink.apps.services.workload.users",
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


def test_repository_has_the_fixed_top_level_entries() -> None:
    required = {"pyproject.toml", "README.md", "results/README.md"}
    required |= {f"{package}/__init__.py" for package in PACKAGES}
    assert required <= {path for path in list_tracked_files() if (ROOT / path).exists()}


def test_harness_has_at_most_five_top_level_modules() -> None:
    assert len(list((ROOT / "harness").glob("*.py"))) <= 5


def test_every_package_belongs_to_a_layer_or_lists_its_importers() -> None:
    config = tomllib.loads((ROOT / "pyproject.toml").read_text())
    contracts = config["tool"]["importlinter"]["contracts"]
    layers = [layer for contract in contracts for layer in contract.get("layers", ())]
    listed = {name for layer in layers for name in re.split(" [|:] ", layer)}
    listed |= {name for contract in contracts for name in contract.get("protected_modules", ())}
    split_packages = {
        "weaklink.checker",
        "weaklink.harness",
        "weaklink.harness.machine",
        "weaklink.nemesis",
    }
    for package in split_packages:
        assert import_graph().find_children(package) <= listed | split_packages


def test_architecture_page_describes_every_package() -> None:
    text = (ROOT / "ARCHITECTURE.md").read_text()
    parents = ("checker", "harness", "harness/drivers", "nemesis")
    packages = [path.parent for name in parents for path in (ROOT / name).glob("*/__init__.py")]
    directories = [f"{package.relative_to(ROOT)}/" for package in packages]
    assert [directory for directory in directories if f"| [{directory}" not in text] == []


# The files that may spell out the names of faults. All others ask nemesis/catalog.py.
FILES_THAT_NAME_FAULTS = (
    "nemesis/*",
    # Declarations
    "apps/registrations.py",
    "systems/*/tolerated_faults.py",
    "systems/databases/*guarantees.py",
    # Scenarios
    "harness/build/maelstrom_plan.py",
    "harness/search/random_plans/*",
    # Words that users type
    "harness/base/synonyms.py",
    "harness/interactive/shell/*",
)


@pytest.mark.slow
def test_no_other_file_names_a_fault() -> None:
    paths = [str(path.relative_to(ROOT)) for path in FILES]
    found = [
        f"{path}:{line}"
        for path in paths
        if not any(fnmatch(path, pattern) for pattern in FILES_THAT_NAME_FAULTS)
        for line in find_fault_literals((ROOT / path).read_text())
    ]
    assert found == []


@pytest.mark.parametrize(
    ("source", "lines"),
    [
        ('STOPPING = {"kill", "pause"}', [1]),
        ('COLORS = {"kill": RED, "partition": YELLOW}', [1]),
        ('if fault.kind == "kill": ...', [1]),
        ('event.f in ("shrink", GROW)', [1]),
        ('needs_fuse(name="slow-disk")', [1]),
        ('data.decode(errors="replace")', []),
        ('op.f in ("transfer", "read")', []),
        ("fault.type is KILL", []),
    ],
)
def test_fault_name_is_detected(source: str, lines: list[int]) -> None:
    assert find_fault_literals(source) == lines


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


def test_every_module_that_uses_cython_is_compiled() -> None:
    assert import_graph().find_modules_that_directly_import("cython") == set(KERNEL_MODULES)


def test_systems_import_only_the_systems_they_are_built_on() -> None:
    # ZooKeeper replicates its tree with Raft, and CRAQ elects its managers through ZooKeeper.
    allowed = [
        ("weaklink.systems.zookeeper", "weaklink.systems.raft"),
        ("weaklink.systems.craq.system", "weaklink.systems.zookeeper"),
        ("weaklink.systems.craq.zookeeper_coordination", "weaklink.systems.zookeeper"),
        ("weaklink.systems.craq.invariants.manager", "weaklink.systems.zookeeper"),
        ("weaklink.apps.compose", "weaklink.systems.programs"),
        ("weaklink.apps.compose", "weaklink.systems.databases"),
        ("weaklink.systems.programs", "weaklink.systems.databases"),
    ]
    systems = import_graph().find_descendants("weaklink.systems")
    for module in systems:
        own_package = ".".join(module.split(".")[:3])
        dependencies = [base for user, base in allowed if is_within(module, user)]
        for imported in import_graph().find_modules_directly_imported_by(module) & systems:
            assert is_within(imported, own_package, *dependencies), f"{module} imports {imported}"


def test_core_reports_every_code_that_it_defines() -> None:
    """A code that only an optional package reports belongs to that package."""
    sample = """
    raise UserError(code=ErrorCode.RAISED)
    if code == ErrorCode.COMPARED or outcome.has_code(GapCode.SOUGHT):
        LISTED = {NoteCode.LISTED}
    """
    assert list_reported_codes(textwrap.dedent(sample)) == {"ErrorCode.RAISED"}

    reported: set[str] = set()
    for path in FILES:
        if path.relative_to(ROOT).parts[0] in CORE_PACKAGES:
            reported |= list_reported_codes(path.read_text())
    enums = (FindingCode, GapCode, ErrorCode, NoteCode, OptionCode)
    defined = {f"{enum.__name__}.{code.name}" for enum in enums for code in enum}
    assert defined - reported == set()


def test_terminal_output_goes_through_one_module() -> None:
    """Only terminal.py strips control characters from untrusted text."""
    assert {path.name for path in FILES if "click.echo(" in path.read_text()} == {"terminal.py"}


def test_functions_missing_from_conda_python_are_guarded() -> None:
    missing = re.compile(r"\b(?:os|signal)\.(pidfd_\w+|memfd_create|copy_file_range)\b")
    for path in FILES:
        text = path.read_text()
        for name in missing.findall(text):
            assert f'hasattr(os, "{name}")' in text, f"{path}: see drivers/live/processes/libc.py"


def test_every_module_has_a_docstring() -> None:
    docstring = re.compile(r'(#.*\n|\n)*r?"""\s*[^\s"]')
    assert [path for path in FILES if not docstring.match(path.read_text())] == []


def test_wheel_and_editable_install_have_the_same_packages() -> None:
    build = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]
    in_wheel = build["targets"]["wheel"]["sources"]
    del in_wheel["src/weaklink"]
    linked = {
        str(link.resolve().relative_to(ROOT)): f"weaklink/{link.name}"
        for link in (ROOT / "src/weaklink").iterdir()
        if link.is_symlink()
    }
    # These are found by their paths, in a wheel as in a checkout, so they need no links.
    assert linked | {"bench": "weaklink/bench", "docs": "weaklink/docs"} == in_wheel
    assert set(in_wheel) <= {path.partition("/")[0] for path in build["only-include"]}


PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
# Top-level modules that need no declared distribution.
EXEMPT_MODULES = {
    *sys.stdlib_module_names,
    "_typeshed",  # Exists only for type checkers.
    "cython",  # Needed only for the build. Kernels run without it.
    "weaklink",
    "weaklink_guest",
}
installed_distributions = functools.cache(packages_distributions)


def find_requirements(extras: Iterable[str]) -> list[Requirement]:
    """Return the direct requirements of Weaklink with these extras."""
    lines = [line for extra in extras for line in PROJECT["optional-dependencies"][extra]]
    requirements = []
    for requirement in map(Requirement, [*PROJECT["dependencies"], *lines]):
        is_own_extra = requirement.name == "weaklink"
        requirements += find_requirements(requirement.extras) if is_own_extra else [requirement]
    return requirements


def find_imports(node: ast.AST) -> Iterator[str]:
    """Yield the modules of all absolute import statements, including nested ones."""
    if isinstance(node, ast.Import):
        yield from (alias.name for alias in node.names)
    elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
        yield node.module
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.expr):  # Expressions contain no statements.
            yield from find_imports(child)


def find_undeclared_imports(paths: Iterable[Path], extras: Iterable[str]) -> dict[str, set[Path]]:
    """Map each imported module that no direct requirement provides to the files that import it."""
    declared = {canonicalize_name(requirement.name) for requirement in find_requirements(extras)}
    undeclared: dict[str, set[Path]] = {}
    for path in paths:
        text = path.read_text()
        imports = [*find_imports(ast.parse(text)), *re.findall(r'importorskip\("(\w+)', text)]
        for module in {name.partition(".")[0] for name in imports} - EXEMPT_MODULES:
            distributions = installed_distributions().get(module, [module])
            if declared.isdisjoint(map(canonicalize_name, distributions)):
                undeclared.setdefault(module, set()).add(path)
    return undeclared


def find_all_distributions(extras: Iterable[str]) -> set[str]:
    """Return the direct and indirect requirements of Weaklink with these extras."""
    pending = find_requirements(extras)
    names = set()
    while pending:
        requirement = pending.pop()
        name = canonicalize_name(requirement.name)
        applies = not requirement.marker or requirement.marker.evaluate({"extra": ""})
        if applies and name not in names:
            names.add(name)
            pending += map(Requirement, requires(name) or ())
    return names


def test_default_installation_has_at_most_40_packages() -> None:
    assert len({"weaklink", *find_all_distributions([])}) <= 40


def test_modules_of_all_dependencies_are_reserved() -> None:
    clients = ["zookeeper", "redis", "nats", "rabbitmq", "mariadb", "mongodb"]
    names = find_all_distributions([*clients, "compose", "ssh", "cluster"])
    modules = {
        module
        for module, distributions in installed_distributions().items()
        if names.intersection(map(canonicalize_name, distributions))
    }
    # Private names, such as those of compiled helpers, vary with the platform.
    missing = modules - RESERVED_MODULES
    assert not {name for name in missing if re.fullmatch(r"[A-Za-z]\w*(?<!__mypyc)", name)}


@pytest.mark.slow
def test_product_imports_are_declared() -> None:
    extras = PROJECT["optional-dependencies"].keys() - {"dev", "docs"}
    # Only pytest loads the plugin, so pytest is installed whenever the plugin is imported.
    assert find_undeclared_imports(FILES, extras) == {"pytest": {ROOT / "harness/pytest_plugin.py"}}


@pytest.mark.parametrize(
    ("directory", "extra"),
    [*((name, "dev") for name in TEST_DIRECTORIES), ("bench", "dev"), ("docs/site", "docs")],
)
@pytest.mark.slow
def test_development_imports_are_declared(directory: str, extra: str) -> None:
    local_modules = {"apps", "bench", "docs", "scripts", "tests"}
    local_modules.add("echo_system")  # See tests/support/standalone/.
    local_modules.add("tiny")  # See docs/examples/tiny.py.
    installed_apart = {ROOT / "apps/bench/applications", ROOT / "apps/bench/published"}
    paths = (
        path
        for tree in TREES
        for path in (tree / directory).rglob("*.py")
        if installed_apart.isdisjoint(path.parents)
    )
    undeclared = find_undeclared_imports(paths, [extra])
    assert {name: paths for name, paths in undeclared.items() if name not in local_modules} == {}


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("import os, yaml, redis.asyncio\nfrom . import sibling", set()),
        ("import not_installed.submodule", {"not_installed"}),
        ("from httpcore import Request", {"httpcore"}),  # Installed, but only through httpx.
        ("import kazoo", {"kazoo"}),  # Declared in another extra.
        ("def load():\n try: pass\n except OSError: import nested", {"nested"}),
        ("pytest.importorskip" + '("optional.submodule")', {"optional"}),
    ],
)
def test_undeclared_import_is_detected(source: str, expected: set[str], tmp_path: Path) -> None:
    path = tmp_path / "module.py"
    path.write_text(source)
    assert find_undeclared_imports([path], ["redis"]).keys() == expected


def test_constraints_pin_every_development_requirement() -> None:
    lines = (ROOT / "constraints.txt").read_text().splitlines()
    pins = [re.fullmatch(r"([\w-]+)==(\S+)( ; .+)?", line) for line in lines if line[0] != "#"]
    assert all(pins), "constraints.txt may contain only name==version, with an optional marker"
    for requirement in find_requirements(["dev"]):
        versions = [pin[2] for pin in pins if pin and pin[1] == canonicalize_name(requirement.name)]
        assert versions, f"{requirement} is not pinned: run `make constraints`"
        assert all(version in requirement.specifier for version in versions), (
            f"{requirement} is pinned to {versions}: run `make constraints`"
        )


# Phrases from text that Weaklink does not write at run time, but that also occur in its source.
EXTERNAL_PHRASES = {
    ("harness/base/crash_log_parser.py", "Caused by"),
    ("harness/base/crash_log_parser.py", "fatal error"),
    ("harness/report/text/stacks.py", "created by"),
    ("harness/base/crash_log_parser.py", "runtime stack"),  # Go.
    ("harness/base/crash_log_parser.py", "stack backtrace"),  # Rust.
    ("harness/base/crash_log_parser.py", "Fatal Python error"),
    ("harness/base/crash_log_parser.py", "call last"),  # Python.
    ("harness/base/error_reports.py", "Caused by"),  # Java.
    ("harness/base/error_reports.py", "Exception in thread"),
    ("harness/plan/migration/acceptances.py", "in episode"),  # The files of format 2.
    ("harness/results/error_findings.py", "runtime error"),  # Go.
    ("apps/compose/containers/project.py", "already exists"),  # containerd.
    ("systems/databases/sql/session.py", "is not available"),  # PostgreSQL, about an extension.
    ("systems/databases/redis/command_generator.py", "no such"),  # Redis, about a missing key.
    ("apps/intercept/protocols/sql.py", "repeatable read"),  # An SQL statement of a service.
    ("apps/intercept/protocols/sql.py", "FOR UPDATE"),
    ("apps/intercept/protocols/sql.py", "ON CONFLICT"),
    ("apps/intercept/protocols/sql.py", "ON DUPLICATE KEY"),
    ("apps/compose/loader.py", "not found"),  # Compose, about an env file.
    ("apps/simulation/host.py", "most recent"),  # A stack dump from Python.
    ("harness/results/attribution.py", "is in use"),  # A node's log.
    ("harness/results/attribution.py", "no space left"),
    ("harness/results/attribution.py", "out of memory"),
    ("harness/results/attribution.py", "too many open files"),
}


@pytest.mark.slow
def test_no_code_matches_on_text_that_weaklink_writes() -> None:
    paths = [*FILES, *(path for tree in TREES for path in tree.glob("bench/**/*.py"))]
    sources = {str(path.relative_to(ROOT)): path.read_text() for path in paths}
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
    errors = ("InfrastructureError", "InvariantViolationError")
    calls = [
        (f"{path.relative_to(ROOT)}:{node.lineno}", {keyword.arg for keyword in node.keywords})
        for path in FILES
        if any(f"{error}(" in path.read_text() for error in errors)
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call) and getattr(node.func, "id", "") in errors
    ]
    assert calls
    assert [location for location, keywords in calls if "code" not in keywords] == []


def test_no_regular_expression_repeats_a_group_possessively() -> None:
    """Require `(?>(?:...)*)` in place of `(?:...)*+`.

    The latter matches wrongly before Python 3.11.5 (CPython issue 106052), and Debian 12 has
    3.11.2. A possessive repeat of a single character is not affected.
    """
    possessive_group = re.compile(r"(?<!\\)\)([*+?]|\{+[\d,]+\}+)\+")
    found = [
        f"{path.relative_to(ROOT)}:{number}"
        for path in FILES
        for number, line in enumerate(path.read_text().splitlines(), start=1)
        if possessive_group.search(line) and not line.lstrip().startswith("#")
    ]
    assert found == []


BROAD_HANDLER = re.compile(
    r"\bexcept:|\b(except |suppress\()[^:]*\b(Exception|BaseException|WeaklinkError)\b"
)


def find_unexplained_handlers(source: str) -> list[int]:
    """Return the lines that discard a broad exception, without a comment there or just above."""
    if not BROAD_HANDLER.search(source):
        return []
    lines = ["", *source.splitlines()]
    found = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ExceptHandler):
            # Ruff reports a name that the handler does not use.
            if node.name or isinstance(node.body[-1], ast.Raise):
                continue
        elif not isinstance(node, ast.With):
            continue
        header = " ".join(lines[node.lineno : node.body[0].lineno])
        has_reason = "# " in header or lines[node.lineno - 1].lstrip().startswith("#")
        if BROAD_HANDLER.search(header) and not has_reason:
            found.append(node.lineno)
    return found


def test_discarded_broad_exceptions_have_a_stated_reason() -> None:
    """Discard an exception only if it cannot change a verdict, or is reported elsewhere."""
    found = {path: find_unexplained_handlers(path.read_text()) for path in FILES}
    assert {path: lines for path, lines in found.items() if lines} == {}


@pytest.mark.parametrize(
    ("source", "lines"),
    [
        ("try: f()\nexcept (OSError, Exception):\n    pass", [2]),
        ("with suppress(Exception):\n    f()", [1]),
        ("with suppress(Exception):  # A reason.\n    f()", []),
        ("try: f()\nexcept Exception:\n    raise", []),
    ],
)
def test_discarded_exception_is_detected(source: str, lines: list[int]) -> None:
    assert find_unexplained_handlers(source) == lines
