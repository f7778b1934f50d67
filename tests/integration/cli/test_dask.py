"""The workers of a Dask cluster share the work: they have this checkout's code, and what a lost one
was at is done again."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from threading import Thread
from typing import Any, NamedTuple

import pytest

from tests.support.paths import ROOT
from weaklink.harness.base.errors import PlanError
from weaklink.harness.cli.commands.fuzz import Shrink
from weaklink.harness.cli.main import main

pytest.importorskip("distributed", reason="pip install distributed")
import psutil  # which comes with it

from weaklink.harness.cli.executors import dask as cluster
from weaklink.harness.runner import process_pool

pytestmark = [pytest.mark.timeout(280), pytest.mark.xdist_group("cluster")]

OWN = """
import os
import signal
import time
from pathlib import Path

import weaklink
from weaklink.harness.base.errors import PlanError, SourceLocation
from weaklink.systems.toy import Toy

@weaklink.for_plans
class Own(Toy):
    pass

def noted(piece):
    text = (piece.folder / "plan.yaml").read_text()
    (piece.folder / "shrunk.yaml").write_text(f"{text}, smaller")

def hashed(word):
    return hash(word)

def handled(word):
    if word == "dies":
        os.kill(os.getpid(), signal.SIGKILL)
    if word == "hangs":
        time.sleep(600)
    if word == "is wrong":
        raise PlanError.at(SourceLocation("x.yaml", 1), "a", "invalid-yaml")
    if word.startswith("/"):  # says which worker it is at, and waits
        Path(word, str(os.getppid())).touch()
        while not Path(word, "go").exists():
            time.sleep(0.01)
    else:
        Path("made").mkdir()
        Path("made", word).write_text(weaklink.__file__)
    return word.upper()
"""
PLAN = """
system: cluster_own:Own
nodes: 1
workload: {name: register, keys: 2}
time_limit: 3s
recovery_time: 1s
concurrency: 3
rate: 60
"""


class Cluster(NamedTuple):
    """A scheduler's address, and the folder of its workers."""

    address: str
    folder: Path


@pytest.fixture(scope="module")
def dask(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A scheduler and three workers, each a process."""
    folder = tmp_path_factory.mktemp("dask")
    file = folder / "scheduler.json"
    words = ["--scheduler-file", str(file), "--no-dashboard"]
    started = [start(folder, "scheduler", "--port", "0", "--host", "127.0.0.1", *words)]
    try:
        while not file.exists():
            time.sleep(0.05)
        more = ["--no-nanny", "--nthreads", "1", "--local-directory", str(folder)]
        started += [start(folder, "worker", *words, *more) for _ in range(3)]
        yield Cluster(json.loads(file.read_text())["address"], folder)
    finally:
        for process in started:
            process.kill()
            process.wait()


def start(folder: Path, *words: str) -> subprocess.Popen[bytes]:
    with (folder / "log").open("a") as log:
        command = [sys.executable, "-P", "-m", "dask", *words]
        return subprocess.Popen(command, cwd=folder, stdout=log, stderr=log)


@pytest.fixture(autouse=True)
def own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """A module that is only in the user's folder, which we are in."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    Path("cluster_own.py").write_text(OWN)
    yield import_module("cluster_own")
    del sys.modules["cluster_own"]


def test_each_piece_comes_back_with_what_came_of_it_and_its_files(dask: Cluster, own: Any) -> None:
    words = ["a", "dies", "b", "hangs", "c"]
    seconds = {"hangs": 0.5}
    came = cluster.carry_out(
        dask.address, own.handled, words, 0, lambda word: seconds.get(word, 200)
    )
    done = list(came)
    assert sorted((place, word) for place, word, _ in done) == list(enumerate(words))
    assert {word: getattr(answer, "code", answer) for _, word, answer in done} == {
        **{"a": "A", "b": "B", "c": "C"},
        "dies": "worker-crashed",
        "hangs": "worker-timeout",
    }
    assert {path.name for path in Path("made").iterdir()} == {"a", "b", "c"}
    assert "/weaklink/run-" in Path("made/a").read_text()  # the code that was sent


def test_what_a_killed_worker_was_at_is_done_by_another(dask: Cluster, own: Any) -> None:
    Path("begun").mkdir()
    begun = Path("begun").absolute()

    def kill_the_first() -> None:
        while not (workers := os.listdir(begun)):
            time.sleep(0.01)
        os.kill(int(workers[0]), signal.SIGKILL)
        while len(os.listdir(begun)) < 2:
            time.sleep(0.01)
        (begun / "go").touch()

    Thread(target=kill_the_first).start()
    words = [str(begun), *"abcdef"]
    done = list(cluster.carry_out(dask.address, own.handled, words, 0))
    assert sorted(done) == [(place, word, word.upper()) for place, word in enumerate(words)]


def test_whoever_leaves_stops_all_which_leave_nothing(dask: Cluster, own: Any) -> None:
    Path("begun").mkdir()
    begun = Path("begun").absolute()
    before = {*dask.folder.rglob("weaklink-*")}  # of a worker that was killed
    came = cluster.carry_out(dask.address, own.handled, [str(begun), "a"], 0)
    assert next(came) == (1, "a", "A")
    while not os.listdir(begun):
        time.sleep(0.01)
    came.close()  # type: ignore[attr-defined]
    assert {*dask.folder.rglob("weaklink-*")} <= before


# A client that has what it is told done, until it is killed.
CLIENT = """
import sys
from cluster_own import handled
from weaklink.harness.cli.executors import dask as cluster
list(cluster.carry_out(sys.argv[1], handled, [sys.argv[2]], 0))
"""


def test_what_a_killed_client_asked_for_ends(dask: Cluster) -> None:
    begun = Path("begun").absolute()
    begun.mkdir()
    paths = os.pathsep.join([str(Path.cwd()), os.environ.get("PYTHONPATH", "")])
    command = [sys.executable, "-c", CLIENT, dask.address, str(begun)]
    with subprocess.Popen(command, env={**os.environ, "PYTHONPATH": paths}) as client:
        while not (workers := os.listdir(begun)):
            time.sleep(0.01)
        worker = psutil.Process(int(workers[0]))
        assert worker.children()
        client.kill()
    while worker.children():
        time.sleep(0.01)


def test_sets_have_the_same_order_there_as_in_a_worker_here(dask: Cluster, own: Any) -> None:
    here = list(process_pool.carry_out(own.hashed, ["n1"], 1))
    assert list(cluster.carry_out(dask.address, own.hashed, ["n1"], 0)) == here


def test_a_mistake_is_raised_as_it_was(dask: Cluster, own: Any) -> None:
    with pytest.raises(PlanError) as wrong:
        list(cluster.carry_out(dask.address, own.handled, ["a", "is wrong"], 0))
    assert wrong.value.issues == ((("x.yaml", 1), "", "a", "invalid-yaml"),)


def test_runs_are_kept_as_if_they_had_been_here(dask: Cluster) -> None:
    Path("own.yaml").write_text(PLAN)
    words = ["run", "own.yaml", "--test-count", "3"]
    assert main([*words, "--jobs", "1"]) == 0
    assert main([*words, "--results", str(Path("far").absolute()), "--cluster", dask.address]) == 0
    near, far = (sorted(Path(kept, "own").glob("2*")) for kept in ("results", "far"))
    assert len(far) == 3 and histories(near) == histories(far)
    assert names(near) == names(far)
    assert Path("far/latest").resolve() in [folder.resolve() for folder in far]


def histories(folders: list[Path]) -> set[bytes]:
    return {(folder / "history.jsonl").read_bytes() for folder in folders}


def names(folders: list[Path]) -> set[str]:
    return {str(path.relative_to(folder)) for folder in folders for path in folder.rglob("*")}


def test_a_piece_finds_its_folder_there(dask: Cluster, own: Any) -> None:
    """As a failed run does whose plan is made smaller."""
    Path("run").mkdir()
    Path("run/plan.yaml").write_text("a")
    piece = Shrink("", Path("run").absolute(), 0)
    assert list(cluster.carry_out(dask.address, own.noted, [piece], 0)) == [(0, piece, None)]
    assert Path("run/shrunk.yaml").read_text() == "a, smaller"
    assert Path("run/plan.yaml").read_text() == "a"


def test_a_cluster_that_is_of_no_use_is_one_error(capsys: pytest.CaptureFixture[str]) -> None:
    Path("own.yaml").write_text(PLAN)
    assert main(["run", "own.yaml", "--cluster", "tcp://127.0.0.1:9"]) == 255
    assert "no Dask scheduler answers at tcp://127.0.0.1:9" in capsys.readouterr().err


def test_a_worker_needs_what_is_here() -> None:
    here = {"python": "3.11.7.final.0", "numpy": "2.1.0", "rich": "14.0", "httpx": "0.28.1"}
    there = {"python": "3.12.1.final.0", "numpy": "1.26.4", "rich": None, "httpx": "0.27.0"}
    wrong = ["python 3.11 (it has 3.12)", "numpy 2.1 (it has 1.26)", "rich 14.0 (it has none)"]
    assert cluster.unlike(here, there) == wrong
    assert cluster.unlike(here, here) == []


@pytest.mark.real
def test_a_worker_simulates_a_program_of_the_project(dask: Cluster, tmp_path: Path) -> None:
    (tmp_path / "docs").symlink_to(ROOT / "docs")
    short = ["--driver", "sim", "--set", "nemesis=[]", "--time-limit", "1s", "--set", "rate=100"]
    words = ["docs/examples/kvd.yaml", *short, "--test-count", "2", "--cluster", dask.address]
    assert main(["run", *words]) == 0
    assert "serving" in (tmp_path / "results/kvd/latest/n1/node.log").read_text()
