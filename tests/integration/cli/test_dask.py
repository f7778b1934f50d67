"""Tests of runs on a Dask cluster: code upload, result transfer and recovery from lost workers."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from threading import Thread
from typing import Any, NamedTuple

import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError, PlanError
from weaklink.harness.cli.main import main
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.results.matrix_record import load_matrices
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.results.triage import load_triage
from weaklink.harness.search.campaign import CampaignOptions, ShrinkTask
from weaklink.harness.search.chaos import chaos_search
from weaklink.harness.search.events import RunFinished, SearchEvent, run_search

pytest.importorskip("distributed", reason="pip install distributed")
import psutil
from distributed import Client

from weaklink.harness.executors import dask_executor as cluster, process_pool

pytestmark = [pytest.mark.timeout(280), pytest.mark.xdist_group("cluster")]

USER_MODULE_SOURCE = """
import os
import signal
import time
from pathlib import Path

import weaklink
from weaklink.harness.base.errors import PlanError, SourceLocation
from weaklink.systems.toy import ToySystem

@weaklink.plugin
class Own(ToySystem):
    pass

def shrink(task):
    text = (task.run_dir / "plan.yaml").read_text()
    (task.run_dir / "shrunk.yaml").write_text(f"{text}, smaller")

def hash_word(word):
    return hash(word)

def handle(word):
    if word == "dies":
        os.kill(os.getpid(), signal.SIGKILL)
    if word == "hangs":
        time.sleep(600)
    if word == "is wrong":
        raise PlanError.from_location(SourceLocation("x.yaml", 1), "a", "invalid-yaml")
    if word.startswith("/"):  # Record the worker's PID in this directory, and wait.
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


class LocalDaskCluster(NamedTuple):
    """The scheduler's address, the working directory of the workers, and the processes."""

    address: str
    directory: Path
    scheduler: subprocess.Popen[bytes]
    workers: list[subprocess.Popen[bytes]]


@pytest.fixture(scope="module")
def dask(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalDaskCluster]:
    with start_cluster(tmp_path_factory.mktemp("dask"), worker_count=3) as started:
        yield started


@pytest.fixture
def disposable_dask(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalDaskCluster]:
    with start_cluster(tmp_path_factory.mktemp("dask"), worker_count=1) as started:
        yield started


@contextmanager
def start_cluster(directory: Path, worker_count: int) -> Iterator[LocalDaskCluster]:
    """Start a scheduler and its workers as separate processes."""
    scheduler_file = directory / "scheduler.json"
    args = ["--scheduler-file", str(scheduler_file), "--no-dashboard"]
    processes = [
        start_dask_process(directory, "scheduler", "--port", "0", "--host", "127.0.0.1", *args)
    ]
    try:
        while not scheduler_file.exists():
            time.sleep(0.05)
        worker_args = ["--no-nanny", "--nthreads", "1", "--local-directory", str(directory)]
        processes += [
            start_dask_process(directory, "worker", *args, *worker_args)
            for _ in range(worker_count)
        ]
        with Client(scheduler_file=str(scheduler_file)) as client:
            client.wait_for_workers(len(processes) - 1)
            address = client.scheduler.address
        yield LocalDaskCluster(address, directory, processes[0], processes[1:])
    finally:
        for process in processes:
            process.kill()
            process.wait()


def start_dask_process(directory: Path, *args: str) -> subprocess.Popen[bytes]:
    with (directory / "log").open("a") as log:
        command = [sys.executable, "-P", "-m", "dask", *args]
        return subprocess.Popen(command, cwd=directory, stdout=log, stderr=log)


@pytest.fixture(autouse=True)
def user_module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Change to a temporary project, and import a module that exists only there."""
    for name in ("tests", "bench", "docs"):  # Imported modules are uploaded, and these are large.
        monkeypatch.delitem(sys.modules, name, raising=False)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    Path("cluster_own.py").write_text(USER_MODULE_SOURCE)
    yield import_module("cluster_own")
    del sys.modules["cluster_own"]


def map_on_cluster(
    address: str,
    fn: Callable[[Any], Any],
    items: list[Any],
    jobs: int,
    timeout_s: Callable[[Any], float] = lambda _: process_pool.NO_TIMEOUT_S,
) -> Generator[tuple[int, Any, Any]]:
    return ExecutorConfig(dask_scheduler=address).imap_unordered(fn, items, jobs, timeout_s)


def test_each_task_returns_its_result_and_files(dask: LocalDaskCluster, user_module: Any) -> None:
    tasks = ["a", "dies", "b", "hangs", "c"]
    timeouts_s = {"hangs": 0.5}
    results = map_on_cluster(
        dask.address, user_module.handle, tasks, 0, lambda task: timeouts_s.get(task, 200)
    )
    completed = list(results)
    assert sorted((index, task) for index, task, _ in completed) == list(enumerate(tasks))
    assert {task: getattr(result, "code", result) for _, task, result in completed} == {
        **{"a": "A", "b": "B", "c": "C"},
        "dies": "worker-crashed",
        "hangs": "worker-timeout",
    }
    assert {path.name for path in Path("made").iterdir()} == {"a", "b", "c"}
    assert "/weaklink/run-" in Path("made/a").read_text()  # The worker used the uploaded code.


def test_task_of_killed_worker_is_retried_on_another(
    dask: LocalDaskCluster, user_module: Any
) -> None:
    Path("begun").mkdir()
    started_dir = Path("begun").absolute()

    def kill_first_worker() -> None:
        while not (workers := os.listdir(started_dir)):
            time.sleep(0.01)
        os.kill(int(workers[0]), signal.SIGKILL)
        while len(os.listdir(started_dir)) < 2:
            time.sleep(0.01)
        (started_dir / "go").touch()

    Thread(target=kill_first_worker).start()
    tasks = [str(started_dir), *"abcdef"]
    completed = list(map_on_cluster(dask.address, user_module.handle, tasks, 0))
    assert sorted(completed) == [(index, task, task.upper()) for index, task in enumerate(tasks)]


@pytest.mark.real
def test_frozen_worker_is_reported_instead_of_hanging_the_run(
    dask: LocalDaskCluster, user_module: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Client(dask.address) as client:
        worker_pid, *_ = client.run(os.getpid).values()
    plugin_class = cluster._SubprocessPoolPlugin

    def freeze_worker_before_upload(archive: Any) -> Any:
        os.kill(worker_pid, signal.SIGSTOP)
        monkeypatch.setattr(cluster, "RESPONSE_TIMEOUT_S", 0.5)
        return plugin_class(archive)

    monkeypatch.setattr(cluster, "_SubprocessPoolPlugin", freeze_worker_before_upload)
    try:
        with pytest.raises(InfrastructureError, match="did not respond") as raised:
            list(map_on_cluster(dask.address, user_module.handle, ["a"], 0))
    finally:
        os.kill(worker_pid, signal.SIGCONT)
    assert raised.value.code == "dask-unavailable"


@pytest.mark.parametrize(
    ("victim", "message"),
    [
        ("worker", "has had no workers"),
        pytest.param("scheduler", "scheduler is gone", marks=pytest.mark.real),
    ],
)
def test_search_that_loses_its_cluster_ends_and_keeps_its_runs(
    victim: str, message: str, disposable_dask: LocalDaskCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def kill_after_first_run(event: SearchEvent) -> None:
        if not isinstance(event, RunFinished):
            return
        if victim == "worker":
            disposable_dask.workers[0].kill()
            disposable_dask.workers[0].wait()
            return
        client = Client.current()
        disposable_dask.scheduler.kill()
        while client.status != "closed":
            time.sleep(0.01)

    monkeypatch.setattr(cluster, "NO_WORKERS_TIMEOUT_S", 0)
    monkeypatch.setattr(cluster, "WORKER_POLL_INTERVAL_S", 0.1)
    Path("own.yaml").write_text(PLAN)
    executor = ExecutorConfig(jobs=1, dask_scheduler=disposable_dask.address)
    options = CampaignOptions(PlanOverrides(seed=0), 3600 * SECOND, executor)
    with pytest.raises(InfrastructureError, match=message) as raised:
        run_search(chaos_search(["own.yaml"], options), kill_after_first_run)
    assert raised.value.code == "dask-unavailable"
    assert load_triage(Path("results")).sessions[-1].passed == 1


@pytest.mark.real
def test_result_that_is_lost_with_the_last_worker_is_not_awaited_forever(
    disposable_dask: LocalDaskCluster, user_module: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    gather = Client.gather

    def kill_worker_and_gather(client: Client, future: Any) -> Any:
        disposable_dask.workers[0].kill()
        disposable_dask.workers[0].wait()
        return gather(client, future)

    def shorten_timeouts(task: str) -> float:  # This is called once the workers are prepared.
        monkeypatch.setattr(cluster, "RESPONSE_TIMEOUT_S", 2)
        monkeypatch.setattr(cluster, "NO_WORKERS_TIMEOUT_S", 0)
        return 200

    monkeypatch.setattr(Client, "gather", kill_worker_and_gather)
    address = disposable_dask.address
    with pytest.raises(InfrastructureError) as raised:
        list(map_on_cluster(address, user_module.handle, ["a"], 1, shorten_timeouts))
    assert raised.value.code == "dask-unavailable"


@pytest.mark.real
def test_matrix_has_the_cells_that_workers_ran(dask: LocalDaskCluster) -> None:
    Path("plan.yaml").write_text("{system: toy, workload: register, time_limit: 1s}")
    options = ["--matrix", "nodes=1,2", "--dask-scheduler", dask.address]
    assert main(["run", "plan.yaml", *options]) == 0
    (record,) = load_matrices(Path("results")).values()
    assert [run.cell for run in record.runs] == [("1",), ("2",)]
    assert all(Path("results", run.directory, "report.html").is_file() for run in record.runs)


def test_closing_the_iterator_stops_tasks_and_cleans_up(
    dask: LocalDaskCluster, user_module: Any
) -> None:
    Path("begun").mkdir()
    started_dir = Path("begun").absolute()
    before = set(
        dask.directory.rglob("weaklink-*")
    )  # Left by a worker that an earlier test killed.
    results = map_on_cluster(dask.address, user_module.handle, [str(started_dir), "a"], 0)
    assert next(results) == (1, "a", "A")
    while not os.listdir(started_dir):
        time.sleep(0.01)
    results.close()
    assert set(dask.directory.rglob("weaklink-*")) <= before


# A client that submits one blocking task and waits until it is killed.
CLIENT_SOURCE = """
import sys
from cluster_own import handle
from weaklink.harness.executors import dask_executor as cluster
list(cluster.poll_unordered(sys.argv[1], handle, [sys.argv[2]], 0))
"""


def test_tasks_of_killed_client_are_stopped(dask: LocalDaskCluster) -> None:
    started_dir = Path("begun").absolute()
    started_dir.mkdir()
    paths = os.pathsep.join([str(Path.cwd()), os.environ.get("PYTHONPATH", "")])
    command = [sys.executable, "-c", CLIENT_SOURCE, dask.address, str(started_dir)]
    with subprocess.Popen(command, env={**os.environ, "PYTHONPATH": paths}) as client:
        while not (workers := os.listdir(started_dir)):
            time.sleep(0.01)
        worker = psutil.Process(int(workers[0]))
        assert worker.children()
        client.kill()
    while worker.children():
        time.sleep(0.01)


def test_remote_and_local_workers_use_the_same_hash_seed(
    dask: LocalDaskCluster, user_module: Any
) -> None:
    local = list(process_pool.imap_unordered(user_module.hash_word, ["n1"], 1))
    assert list(map_on_cluster(dask.address, user_module.hash_word, ["n1"], 0)) == local


def test_plan_error_in_worker_is_reraised_unchanged(
    dask: LocalDaskCluster, user_module: Any
) -> None:
    with pytest.raises(PlanError) as raised:
        list(map_on_cluster(dask.address, user_module.handle, ["a", "is wrong"], 0))
    assert raised.value.issues == ((("x.yaml", 1), "", "a", "invalid-yaml"),)


def test_remote_runs_are_saved_like_local_runs(dask: LocalDaskCluster) -> None:
    Path("own.yaml").write_text(PLAN)
    args = ["run", "own.yaml", "--test-count", "3"]
    assert main([*args, "--jobs", "1"]) == 0
    assert (
        main(
            [*args, "--results-dir", str(Path("far").absolute()), "--dask-scheduler", dask.address]
        )
        == 0
    )
    local_runs, remote_runs = (
        sorted(Path(results_dir, "own").glob("2*")) for results_dir in ("results", "far")
    )
    assert len(remote_runs) == 3 and read_histories(local_runs) == read_histories(remote_runs)
    assert list_file_names(local_runs) == list_file_names(remote_runs)
    assert Path("far/latest").resolve() in [run_dir.resolve() for run_dir in remote_runs]


def read_histories(run_dirs: list[Path]) -> set[bytes]:
    return {(run_dir / "history.jsonl").read_bytes() for run_dir in run_dirs}


def list_file_names(run_dirs: list[Path]) -> set[str]:
    return {str(path.relative_to(run_dir)) for run_dir in run_dirs for path in run_dir.rglob("*")}


def test_task_directory_is_copied_to_worker_and_back(
    dask: LocalDaskCluster, user_module: Any
) -> None:
    """Shrinking a failed run depends on this."""
    Path("run").mkdir()
    Path("run/plan.yaml").write_text("a")
    task = ShrinkTask("", Path("run").absolute(), 0)
    assert list(map_on_cluster(dask.address, user_module.shrink, [task], 0)) == [(0, task, None)]
    assert Path("run/shrunk.yaml").read_text() == "a, smaller"
    assert Path("run/plan.yaml").read_text() == "a"


def test_unreachable_scheduler_is_reported_as_error(capsys: pytest.CaptureFixture[str]) -> None:
    Path("own.yaml").write_text(PLAN)
    assert main(["run", "own.yaml", "--dask-scheduler", "tcp://127.0.0.1:9"]) == 255
    assert "cannot connect to a Dask scheduler at tcp://127.0.0.1:9" in capsys.readouterr().err


def test_worker_version_mismatches_are_listed() -> None:
    local = {"python": "3.11.7.final.0", "numpy": "2.1.0", "rich": "14.0", "httpx": "0.28.1"}
    remote = {"python": "3.12.1.final.0", "numpy": "1.26.4", "rich": None, "httpx": "0.27.0"}
    mismatches = [
        "python 3.11 (the worker has 3.12)",
        "numpy 2.1 (the worker has 1.26)",
        "rich 14.0 (the worker has none)",
    ]
    assert cluster.find_version_mismatches(local, remote) == mismatches
    assert cluster.find_version_mismatches(local, local) == []


def test_each_cluster_of_a_remote_test_gets_a_free_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("WEAKLINK_SESSION", "night")
    runs = []
    for second in range(2):
        started = f"2030-01-01T00:00:0{second}+00:00"
        directory = Path(f"results/a/20300101T00000{second}.000+0000")
        directory.mkdir(parents=True)  # A run of another worker has that name.
        runs.append(RunResult("a", "", 0, DriverKind.SIM, started, directory, {}, 1, 0, 0, ""))
    files: dict[str, bytes | str] = {f"{run.directory}/plan.yaml": b"" for run in runs}
    for run, stored in zip(runs, cluster._store_remote_files(runs, files), strict=True):
        assert stored.directory != run.directory
        assert {path.name for path in stored.directory.iterdir()} == {"plan.yaml", "session-id"}
