"""Each command and process imports only what it needs, because imports dominate short commands."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

import weaklink
from weaklink.harness.base.kernels import EXTENSION_MODULES, extension_path
from weaklink.harness.drivers.process_sim.driver import CONTROLLER_MODULE, PRELOADED_PACKAGES

pytestmark = pytest.mark.quick

LARGE_LIBRARIES = {"numpy", "networkx", "matplotlib", "rich", "pygments", "paramiko"}
PLAN_MACHINERY = {
    "yaml",
    "weaklink.harness.plan",
    "weaklink.harness.runner.building.build",
    "weaklink.systems",
    "weaklink.workloads",
}
PROCESS_MACHINERY = {"asyncio", "httpx", "weaklink.harness.drivers.live.driver"}
OTHER_WORKLOADS = {"weaklink.workloads.kafka", "weaklink.checker.transactions"}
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
            {"multiprocessing", "weaklink.harness.report", *PLAN_MACHINERY, *PROCESS_MACHINERY},
        ),
        ("run plan.yaml", {*OTHER_WORKLOADS, *PROCESS_MACHINERY}),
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


@pytest.mark.parametrize(
    ("modules", "unwanted"),
    [
        # This is imported twice by the commands that restart the interpreter.
        ("weaklink.harness.cli.main", {"click", "logging", "weaklink.harness.base.errors"}),
        ("weaklink.harness.pytest_plugin", {"click", "msgspec", "weaklink.harness.base"}),
        (
            "weaklink.harness.drivers.live.node_main",
            {"yaml", "httpx", "weaklink.checker", "weaklink.workloads", "weaklink.nemesis"},
        ),
        (
            ", ".join([CONTROLLER_MODULE, *PRELOADED_PACKAGES, "weaklink.workloads.register"]),
            {"click", "weaklink.harness.report", *OTHER_WORKLOADS},
        ),
    ],
    ids=["entry point", "pytest plugin", "live node", "simulated controller"],
)
def test_process_imports_only_what_it_needs(
    modules: str, unwanted: set[str], tmp_path: Path
) -> None:
    libraries = LARGE_LIBRARIES - {"pygments"} if "pytest" in modules else LARGE_LIBRARIES
    assert list_imports(f"import {modules}", tmp_path) & (unwanted | libraries) == set()


def test_compiled_kernels_are_inside_the_package_so_that_fork_servers_preload_them() -> None:
    package = Path(weaklink.__file__).parent  # In a checkout, its subdirectories are links.
    assert all(extension_path(module).is_relative_to(package) for module in EXTENSION_MODULES)
