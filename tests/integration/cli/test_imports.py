"""Each command and process imports only what it needs, because imports dominate short commands."""

from __future__ import annotations

import os
import subprocess
import sys
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

import weaklink
from weaklink.harness.base.kernels import EXTENSION_MODULES, extension_path

pytestmark = pytest.mark.quick

LARGE_LIBRARIES = {"numpy", "networkx", "matplotlib", "rich", "pygments", "paramiko"}
PLAN_MACHINERY = {
    "yaml",
    "weaklink.harness.plan",
    "weaklink.harness.build.build",
    "weaklink.systems",
    "weaklink.workloads",
}
PROCESS_MACHINERY = {"asyncio", "httpx", "weaklink.harness.drivers.live.driver"}
OTHER_FORMATS = {
    "weaklink.harness.importers.edn_loader",
    "weaklink.harness.importers.tabular.events",
}
OTHER_WORKLOADS = {"weaklink.workloads.kafka", "weaklink.checker.transactions"}
# The modules for external programs and applications, as patterns of their names below `weaklink`.
APPLICATION_MODULES = (
    "apps.*",
    "harness.base.request_trace",
    "harness.base.tls_contexts",
    "harness.clients.http*",
    "harness.clients.redis",
    "harness.clients.request*",
    "harness.clients.response*",
    "harness.clients.service*",
    "harness.drivers.live.platforms.*addresses",
    "harness.drivers.live.programs.cluster*",
    "harness.drivers.live.programs.launcher",
    "harness.drivers.live.programs.probes",
    "harness.drivers.live.programs.start*",
    "harness.drivers.live.links.*relay*",
    "nemesis.faults.connection_reset",
    "systems.databases*",
    "systems.programs*",
)
# These declare what apps/ adds to the commands and plans, so any run may import them.
SHARED_DECLARATIONS = {
    "apps.registrations",
    "apps.codes",
    "apps.plan_sections",
    "apps.intercept",
    "apps.intercept.steps",
}
HISTORY = """\
{"process": 0, "type": "invoke", "f": "write", "value": 1}
{"process": 0, "type": "ok", "f": "write", "value": 1}
"""


def list_imports(code: str, directory: Path, *arguments: str) -> set[str]:
    """Run Python code in a new process, and return the modules that it has loaded at the end."""
    report = "import sys; print(*(name for name, module in sys.modules.items() if module))"
    output = subprocess.check_output(
        [sys.executable, "-c", f"{code}\n{report}", *arguments],
        cwd=directory,
        env={**os.environ, "PYTHONHASHSEED": "0"},
        text=True,
    )
    return set(output.splitlines()[-1].split())


@pytest.mark.parametrize(
    ("command", "unwanted"),
    [
        ("--help", {"msgspec", "weaklink.checker", *PLAN_MACHINERY, *PROCESS_MACHINERY}),
        ("--version", {"msgspec", "weaklink.checker", *PLAN_MACHINERY, *PROCESS_MACHINERY}),
        (
            "check history.jsonl --model cas-register",
            {
                "multiprocessing",
                "weaklink.harness.report",
                *OTHER_FORMATS,
                *PLAN_MACHINERY,
                *PROCESS_MACHINERY,
            },
        ),
        (
            "list",
            {
                "weaklink.checker.linearizability.checker",
                "weaklink.harness.build.components",
                "weaklink.harness.build.resolved_plan",
                *OTHER_WORKLOADS,
                *PROCESS_MACHINERY,
            },
        ),
        (
            "run plan.yaml --plot",
            {
                "multiprocessing",
                "weaklink.harness.drivers.sim.tracer",
                *OTHER_WORKLOADS,
                *PROCESS_MACHINERY,
            },
        ),
    ],
)
def test_command_imports_only_what_it_needs(
    command: str, unwanted: set[str], tmp_path: Path
) -> None:
    (tmp_path / "history.jsonl").write_text(HISTORY)
    (tmp_path / "plan.yaml").write_text(
        "{system: toy, workload: register, driver: sim, time_limit: 1s, rate: 100}"
    )
    code = "from weaklink.harness.cli.main import main; assert main() == 0"
    assert list_imports(code, tmp_path, *command.split()) & (unwanted | LARGE_LIBRARIES) == set()


@pytest.mark.slow
def test_counterexample_is_printed_without_plans_or_plotting_libraries(tmp_path: Path) -> None:
    wrong_read = HISTORY.replace("write", "read").replace("1", "2")
    (tmp_path / "history.jsonl").write_text(HISTORY + wrong_read)
    # With its output redirected, the check runs in this process and not in a child.
    code = """
import contextlib, io
from weaklink.harness.cli.main import main
with contextlib.redirect_stdout(io.StringIO()):
    assert main() == 1
"""
    modules = list_imports(code, tmp_path, "check", "history.jsonl", "--model", "cas-register")
    assert "weaklink.harness.report.text.ascii_timeline" in modules
    assert modules & (PLAN_MACHINERY | OTHER_FORMATS | LARGE_LIBRARIES) == set()


def find_application_modules(modules: set[str]) -> set[str]:
    return {
        module.removeprefix("weaklink.")
        for module in modules
        if any(fnmatchcase(module, f"weaklink.{pattern}") for pattern in APPLICATION_MODULES)
    }


@pytest.mark.parametrize(
    ("arguments", "exit_code"),
    [
        ("demo-craq --driver sim", 0),
        ("demo-zookeeper --driver sim --set expect.linearizable=valid", 1),
        # This run fails because it lacks the expected anomaly.
        (
            "raft-kv --driver live --time-limit 2s --set nemesis=[] "
            "--set expect.node-crashes=invalid",
            1,
        ),
    ],
    ids=["passing", "anomaly", "live"],
)
@pytest.mark.slow
def test_run_of_bundled_plan_imports_no_application_testing(
    arguments: str, exit_code: int, tmp_path: Path
) -> None:
    code = f"from weaklink.harness.cli.main import main; assert main() == {exit_code}"
    modules = list_imports(code, tmp_path, "run", *arguments.split())
    assert find_application_modules(modules) <= SHARED_DECLARATIONS
    assert "networkx" not in modules


@pytest.mark.slow
def test_no_plan_of_a_bundled_system_is_built_with_application_testing(tmp_path: Path) -> None:
    code = """
from weaklink.harness.build.build import assemble_test, load_built_plan
from weaklink.harness.plan.lookup import BUNDLED_PLANS_DIR, list_plans_recursively

for system in ("raft", "zookeeper", "craq"):
    for path in list_plans_recursively(BUNDLED_PLANS_DIR / system):
        assemble_test(load_built_plan(path))
"""
    assert find_application_modules(list_imports(code, tmp_path)) <= SHARED_DECLARATIONS


@pytest.mark.slow
@pytest.mark.parametrize(
    ("modules", "unwanted"),
    [
        # This is imported twice by the commands that restart the interpreter.
        ("weaklink.harness.cli.main", {"click", "logging", "weaklink.harness.base.errors"}),
        ("weaklink.harness.pytest_plugin", {"click", "msgspec", "weaklink.harness.base.errors"}),
        (
            "weaklink.harness.run.node_main",
            {
                "yaml",
                "httpx",
                "weaklink.checker.base",
                "weaklink.checker.models",
                "weaklink.workloads",
                "weaklink.nemesis.faults",
            },
        ),
    ],
    ids=["entry point", "pytest plugin", "live node"],
)
def test_process_imports_only_what_it_needs(
    modules: str, unwanted: set[str], tmp_path: Path
) -> None:
    libraries = LARGE_LIBRARIES - {"pygments"} if "pytest" in modules else LARGE_LIBRARIES
    assert list_imports(f"import {modules}", tmp_path) & (unwanted | libraries) == set()


def test_compiled_kernels_are_inside_the_package_so_that_fork_servers_preload_them() -> None:
    package = Path(weaklink.__file__).parent  # In a checkout, its subdirectories are links.
    assert all(extension_path(module).is_relative_to(package) for module in EXTENSION_MODULES)
