"""The default installation works without extras, and a command that needs one says so."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

import weaklink
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.exit_codes import EXIT_ERROR
from weaklink.harness.build.plan_loader import load_plans
from weaklink.harness.cli.main import main
from weaklink.harness.executors.execution import run_catching_errors
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.results.attribution import MACHINE, attribute_error
from weaklink.harness.run.options import RunOptions

pytestmark = pytest.mark.quick

OPTIONAL_MODULES = """
    aio_pika aiosmtpd asyncmy asyncpg bson cloudpickle cryptography distributed docker hpack kazoo
    nats pamqp paramiko psutil pymongo redis trustme
""".split()
USE_EVERY_ENTRY_POINT = """
import importlib, pkgutil, sys
sys.modules.update(dict.fromkeys(sys.argv[1:]))

from weaklink import *
from weaklink.harness.cli import commands
from weaklink.harness.cli.main import main

for module in pkgutil.iter_modules(commands.__path__):
    importlib.import_module(f"{commands.__name__}.{module.name}")
assert main(["schema"]) == 0
assert main(["validate", "postgres-serializable", "galera-synced"]) == 0
"""


@pytest.fixture(autouse=True)
def work_in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.slow
def test_commands_and_public_names_load_without_extras() -> None:
    command = [sys.executable, "-c", USE_EVERY_ENTRY_POINT, *OPTIONAL_MODULES]
    subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


@pytest.mark.parametrize(
    ("arguments", "library"),
    [
        ("run demo-craq postgres-serializable --jobs 2", "asyncpg"),
        ("chaos galera-synced", "asyncmy"),
        ("fuzz mariadb-synced", "asyncmy"),
        ("run demo-craq --driver live --hosts ssh://127.0.0.1:1", "paramiko"),
        ("doctor ssh://127.0.0.1:1", "paramiko"),
        ("run demo-craq --driver sim --dask-scheduler 127.0.0.1:1", "distributed"),
    ],
)
def test_missing_library_stops_a_command_before_its_first_run(
    arguments: str,
    library: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setitem(sys.modules, library, None)
    assert main(arguments.split()) == EXIT_ERROR
    printed = capsys.readouterr()
    assert re.fullmatch(rf".* pip install .*{library}\n", printed.out + printed.err)
    assert not list(Path().rglob("plan.yaml"))


def test_cluster_is_not_started_without_its_library(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "asyncpg", None)
    with pytest.raises(weaklink.InfrastructureError) as raised:
        weaklink.start("postgres-serializable")
    assert raised.value.code == ErrorCode.DEPENDENCY_MISSING


def test_worker_without_a_library_blames_its_machine(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (plan,) = load_plans(["postgres-serializable"], PlanOverrides())
    monkeypatch.setitem(sys.modules, "asyncpg", None)
    result = run_catching_errors(plan, RunOptions(results_dir=tmp_path))
    assert result.exit_code == EXIT_ERROR
    assert not result.results
    assert attribute_error(result.error).component == MACHINE
