"""A run uses the versions that its plan names, and nothing else installs them."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

from tests.support.package_registry import LocalRegistry
from weaklink.harness.base.errors import UserError
from weaklink.harness.build import packages
from weaklink.harness.build.build import load_plan
from weaklink.harness.executors.process_pool import imap_unordered
from weaklink.harness.machine.installer.client_libraries import use_libraries
from weaklink.harness.machine.installer.installation import Installation, get_cache_directory
from weaklink.systems.databases.sql.mysql.binlog_replication import MySqlSystem
from weaklink.systems.databases.sql.mysql.options import MariaDbOptions

SERVER = f'{sys.executable} -m http.server --bind "$1" "$2"'
PROGRAM_PLAN = """
system:
  packages: [store=1, "pypi:driver=3"]
  command: [store, "{address}", "{client}"]
  healthcheck: {command: [storectl]}
  client: {command: [python3, client.py], operations: [read, write]}
nemesis:
  - {fault: exec, command: [storectl], at: 0s}
  - {fault: upgrade, targets: all, to: {packages: [store=2]}, at: 0s}
"""
CLIENT = """
import driver, json, sys
for line in sys.stdin:
    reply = {"id": json.loads(line)["id"], "type": "ok", "value": "driver " + driver.VERSION}
    print(json.dumps(reply), flush=True)
"""
ADAPTER = f"""
import weaklink

class Client:
    async def invoke(self, op):
        return weaklink.fail(op, "unavailable")

    async def close(self):
        pass

class Store(weaklink.ExternalSystem):
    name = "store"
    supports = frozenset(["read", "write"])

    def __init__(self, nodes, driver=0):
        super().__init__(nodes)
        self.wanted = driver
        if driver:
            self.client_settings = weaklink.ClientSettings(packages=(f"pypi:driver={{driver}}",))

    def launch(self, node, addresses, directory):
        import driver
        with open("imported.txt", "a") as file:
            print(self.wanted, driver.VERSION, file=file)
        port = str(node.ports["client"])
        return weaklink.LaunchSpec(("sh", "-c", 'exec {SERVER}', "sh", node.address, port))

    async def open_client(self, *args, pinned):
        return Client()
"""


def write_plan(text: str) -> Path:
    path = Path("plan.yaml")
    common = "driver: live\nnodes: 1\nworkload: register\nconcurrency: 1\ntime_limit: 1s\n"
    path.write_text(f"{text}\n{common}recovery_time: 0s\n")
    return path


def run_weaklink(*arguments: str) -> str:
    command = [str(Path(sys.executable).with_name("weaklink")), *arguments]
    result = subprocess.run(command, capture_output=True, text=True)
    return result.stdout + result.stderr


def test_unquoted_versions_keep_their_zeros() -> None:
    path = write_plan(
        "system: {name: postgres, version: 12.10}\n"
        "nemesis: [{fault: upgrade, to: {version: 12.20}, at: 0s}]"
    )
    plan = load_plan(path)
    assert plan.system.options["version"] == "12.10"
    assert plan.nemesis[0].options["to"] == {"version": "12.20"}
    assert load_plan(path, ["system.version=13.10"]).system.options["version"] == "13.10"

    services = load_plan(write_plan("system: {services: {db: {postgres: {version: 12.10}}}}"))
    assert services.system.options["services"]["db"] == {"postgres": {"version": "12.10"}}
    assert not get_cache_directory().exists()


def test_mysql_gets_the_library_for_its_login(monkeypatch: pytest.MonkeyPatch) -> None:
    installed = []
    monkeypatch.setattr(packages, "is_in_own_environment", lambda module: module == "asyncmy")
    monkeypatch.setattr(Installation, "install", lambda self: installed.append(self.specs[0].name))
    packages.RunPackages([MySqlSystem(1, MariaDbOptions(version="9"))]).install()
    assert installed == ["mysql-server", "cryptography"]


@pytest.mark.live
def test_program_that_the_packages_lack_is_announced(registry: LocalRegistry) -> None:
    registry.add_conda_package("store", "1", {"bin/storectl": ""})
    client = "{redis: {read: [GET, '{key}'], write: [SET, '{key}', '{value}']}}"
    write_plan(f"system: {{packages: [store=1], command: [ls, '{{client}}'], client: {client}}}")
    assert "ls is not in the packages store=1" in run_weaklink("run", "plan.yaml")


def test_number_from_python_is_rejected() -> None:
    with pytest.raises(UserError, match="put the version in quotes"):
        load_plan({"system": {"name": "etcd", "version": 3.10}, "workload": "register"})


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("system: {name: mariadb, version: 11}", "neither conda-forge nor PyPI"),
        ("system: {name: etcd, version: ../3}", "expected a version"),
        ("system: {name: etcd, version: 3, binary: /bin/etcd}", "both select the server"),
        ("system: {name: etcd, version: 3}\nhosts: ['ssh://a']", "only on this machine"),
        ("system: {command: [a], packages: ['channel::a']}", "expected a package"),
        ("system: {command: [a], packages: ['pypi:--user']}", "expected a package"),
        ("system: {command: [a], packages: ['pypi:a@file:///a']}", "expected a package"),
    ],
)
def test_validation_rejects_what_cannot_be_installed(text: str, problem: str) -> None:
    with pytest.raises(UserError, match=problem):
        load_plan(write_plan(text))


@pytest.mark.slow
@pytest.mark.live
def test_program_on_path_does_not_replace_the_version(
    registry: LocalRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    registry.add_conda_package("etcd", "3", {"bin/etcdctl": ""})
    Path("etcd").touch(0o755)
    monkeypatch.setenv("PATH", str(Path.cwd()), prepend=os.pathsep)
    write_plan("system: {name: etcd, version: 3}")
    assert "etcd 3 (conda-forge) has no program etcd" in run_weaklink("run", "plan.yaml")


@pytest.mark.slow
@pytest.mark.live
def test_program_runs_and_upgrades_with_its_packages(registry: LocalRegistry) -> None:
    registry.add_wheel("driver", "3.1")
    for version in ("1.5", "2.5"):
        server = f"#!/bin/sh\necho store {version}\nexec {SERVER}"
        files = {"bin/store": server, "bin/storectl": "#!/bin/sh\n"}
        registry.add_conda_package("store", version, files)
    Path("client.py").write_text(CLIENT)
    write_plan(PROGRAM_PLAN)

    versions = "driver 3.1, store 1.5, store 2.5"
    assert f"Versions:  {versions}" in run_weaklink("run", "plan.yaml")
    run = Path("results/latest")
    log = (run / "n1/node.log").read_text()
    assert log.index("store 1.5") < log.index("store 2.5")
    assert "driver 3.1" in (run / "history.jsonl").read_text()
    results = json.loads((run / "results.json").read_text())
    assert [package["version"] for package in results["packages"]] == ["3.1", "1.5", "2.5"]

    shutil.rmtree(get_cache_directory())
    (run / "report.html").unlink()
    assert "not found" not in run_weaklink("validate", "plan.yaml")
    run_weaklink("check", str(run))
    run_weaklink("report", str(run))
    assert versions in (run / "report.html").read_text()
    assert not get_cache_directory().exists()


@pytest.mark.slow
@pytest.mark.live
def test_each_cell_imports_its_own_client_library(
    registry: LocalRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPATH", ".")
    registry.add_wheel("driver", "1")
    Path("adapter.py").write_text(ADAPTER)
    Path("driver.py").write_text("VERSION = 'own'")
    write_plan("system: {name: 'adapter:Store'}\nmatrix: {system.driver: [0, 1]}")
    Path("imported.txt").touch()
    output = run_weaklink("run", "plan.yaml")
    assert Path("imported.txt").read_text().splitlines() == ["0 own", "1 1"], output


def import_driver(version: str) -> tuple[str, int]:
    """Return the version that this process imports if it asks for one, and the process's ID."""
    pinned = None
    if version != "own":
        pinned = Installation([f"pypi:driver={version}"])
        pinned.install()
    use_libraries(pinned, [])
    return import_module("driver").VERSION, os.getpid()


@pytest.mark.slow
def test_worker_is_replaced_only_if_it_has_another_version(
    registry: LocalRegistry, monkeypatch: pytest.MonkeyPatch
) -> None:
    registry.add_wheel("driver", "1")
    registry.add_wheel("driver", "2")
    Path("driver.py").write_text("VERSION = 'own'")
    monkeypatch.syspath_prepend(Path.cwd())

    workers = set()
    for _, wanted, result in imap_unordered(import_driver, ["own", "1", "1", "2", "own"], 1):
        assert isinstance(result, tuple)
        assert result[0] == wanted
        workers.add(result[1])
    assert len(workers) == 4
