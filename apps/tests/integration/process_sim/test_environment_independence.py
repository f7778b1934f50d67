"""A seed gives the same run regardless of environment variables, directory and machine load."""

from __future__ import annotations

import os
import py_compile
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from unittest import mock

from apps.tests.support.simulated_program import run_on_simulated_host
from tests.support.paths import ROOT
from weaklink.apps.simulation.host import guest_environment

BASE_ENVIRONMENT = {"PATH": os.environ["PATH"], "HOME": os.environ.get("HOME", "/")}
OTHER_ENVIRONMENT = {
    **BASE_ENVIRONMENT,
    "USER": "somebody",
    "HOSTNAME": "elsewhere",
    "TZ": "Asia/Tokyo",
    "LANG": "de_DE.UTF-8",
    "PYTHONHASHSEED": "5",
    "SOMETHING": "x" * 3000,
}
BUSY_LOOP = "while True: pass"
ENVIRONMENT_PROBE = """
import getpass, locale, os, own, platform, random, socket, sys, time, uuid
print(list({object() for _ in range(1000)})[0])  # First, because `platform` starts a real program.
print(getpass.getuser(), platform.platform(), platform.node(), socket.getfqdn(), uuid.uuid1())
print(locale.getlocale(), time.tzname, time.ctime(), os.cpu_count(), os.getloadavg())
print(hash("a"), {"a", "b", "c"}, random.random(), os.urandom(4), os.listdir("files"))
print(sorted(os.environ), os.getpid(), os.getppid())
"""


def run_kvd_example(directory: Path, environment: Mapping[str, str]) -> Path:
    """Run the example store from a copy of docs/examples, and return the run directory."""
    shutil.copytree(ROOT / "docs/examples", directory / "docs/examples")
    args = "run docs/examples/kvd.yaml --driver sim --seed 3 --time-limit 3s"
    subprocess.run(
        [sys.executable, "-m", "weaklink.harness.cli.main", *args.split()],
        cwd=directory,
        env={"PYTHONPATH": str(ROOT / "src"), **environment},
        check=True,
        capture_output=True,
    )
    return directory / "results/kvd/latest"


def test_a_seed_gives_the_same_history_everywhere(tmp_path: Path) -> None:
    first = run_kvd_example(tmp_path / "one", BASE_ENVIRONMENT)
    busy = subprocess.Popen([sys.executable, "-c", BUSY_LOOP])
    try:
        second = run_kvd_example(tmp_path / "quite/another", OTHER_ENVIRONMENT)
    finally:
        busy.kill()
        busy.wait()
    for name in ("history.jsonl", "n1/node.log", "n2/node.log", "n3/node.log"):
        # Tracebacks contain the path of the copy.
        second_text = (second / name).read_text().replace("quite/another/docs", "one/docs")
        assert (first / name).read_text() == second_text
    assert len((first / "history.jsonl").read_text().splitlines()) > 100


def test_program_cannot_observe_the_real_environment(tmp_path: Path) -> None:
    # The directory names have equal length, because memory addresses (`id`) depend on it.
    outputs = []
    for name, environment in (("one", BASE_ENVIRONMENT), ("two", OTHER_ENVIRONMENT)):
        directory = tmp_path / name
        (directory / "files").mkdir(parents=True)
        for file in "cab" if environment is BASE_ENVIRONMENT else "abc":
            (directory / "files" / file).touch()
        (directory / "own.py").write_text("class Own: pass\n" * 100)
        if environment is OTHER_ENVIRONMENT:
            py_compile.compile(str(directory / "own.py"))
        log = tmp_path / f"{name}.log"
        command = [sys.executable, "-c", ENVIRONMENT_PROBE]
        with mock.patch.dict(os.environ, environment, clear=True):
            guest_env = guest_environment({})
        run_on_simulated_host(log, command, environment=guest_env, directory=str(directory))
        outputs.append(log.read_text())
    assert outputs[0] == outputs[1]
    assert "\nuser Linux" in outputs[0], outputs[0]
