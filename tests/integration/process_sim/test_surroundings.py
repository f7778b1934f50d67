"""A seed gives the same run wherever it is run."""

from __future__ import annotations

import os
import py_compile
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from unittest import mock

from tests.support.paths import ROOT
from tests.support.simulated_program import alone
from weaklink.harness.drivers.process_sim.host import guest_environment

HERE = {"PATH": os.environ["PATH"], "HOME": os.environ.get("HOME", "/")}
ELSEWHERE = {
    **HERE,
    "USER": "somebody",
    "HOSTNAME": "elsewhere",
    "TZ": "Asia/Tokyo",
    "LANG": "de_DE.UTF-8",
    "PYTHONHASHSEED": "5",
    "SOMETHING": "x" * 3000,
}
BUSY = "while True: pass"
TELLS = """
import getpass, locale, os, own, platform, random, socket, sys, time, uuid
print(list({object() for _ in range(1000)})[0])  # now, since `platform` starts a real program
print(getpass.getuser(), platform.platform(), platform.node(), socket.getfqdn(), uuid.uuid1())
print(locale.getlocale(), time.tzname, time.ctime(), os.cpu_count(), os.getloadavg())
print(hash("a"), {"a", "b", "c"}, random.random(), os.urandom(4), os.listdir("files"))
print(sorted(os.environ), os.getpid(), os.getppid())
"""


def run(folder: Path, environment: Mapping[str, str]) -> Path:
    """Run the store of the docs in a copy of its folder: where the run is kept."""
    shutil.copytree(ROOT / "docs/examples", folder / "docs/examples")
    words = "run docs/examples/kvd.yaml --driver sim --seed 3 --time-limit 3s"
    subprocess.run(
        [sys.executable, "-m", "weaklink.harness.cli.main", *words.split()],
        cwd=folder,
        env={"PYTHONPATH": str(ROOT / "src"), **environment},
        check=True,
        capture_output=True,
    )
    return folder / "results/kvd/latest"


def test_a_seed_gives_the_same_history_everywhere(tmp_path: Path) -> None:
    one = run(tmp_path / "one", HERE)
    busy = subprocess.Popen([sys.executable, "-c", BUSY])
    try:
        other = run(tmp_path / "quite/another", ELSEWHERE)
    finally:
        busy.kill()
        busy.wait()
    for name in ("history.jsonl", "n1/node.log", "n2/node.log", "n3/node.log"):
        theirs = (other / name).read_text().replace("quite/another/docs", "one/docs")  # tracebacks
        assert (one / name).read_text() == theirs
    assert len((one / "history.jsonl").read_text().splitlines()) > 100


def test_a_program_cannot_tell_where_it_runs(tmp_path: Path) -> None:
    said = []  # with names as long: addresses in memory (`id`) depend on that
    for name, environment in (("one", HERE), ("two", ELSEWHERE)):
        folder = tmp_path / name
        (folder / "files").mkdir(parents=True)
        for file in "cab" if environment is HERE else "abc":
            (folder / "files" / file).touch()
        (folder / "own.py").write_text("class Own: pass\n" * 100)
        if environment is ELSEWHERE:
            py_compile.compile(str(folder / "own.py"))
        log, command = tmp_path / f"{name}.log", [sys.executable, "-c", TELLS]
        with mock.patch.dict(os.environ, environment, clear=True):
            given = guest_environment({})
        alone(log, command, environment=given, folder=str(folder))
        said.append(log.read_text())
    assert said[0] == said[1]
    assert "\nuser Linux" in said[0], said[0]
