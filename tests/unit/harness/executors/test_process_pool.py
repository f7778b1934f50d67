"""Tests for the process pool. A worker that crashes or hangs fails only its own task."""

from __future__ import annotations

import os
import signal
import time
from contextlib import closing
from pathlib import Path

import psutil
import pytest

from weaklink.harness.base.errors import InfrastructureError, PlanError, SourceLocation, UserError
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.executors.process_pool import imap_unordered, poll_unordered, send_progress
from weaklink.harness.search.case_source import PollingIterator

pytestmark = pytest.mark.timeout(120)


def run_task(task: str) -> str:
    """Return the task in upper case, unless it is a special task.

    Special tasks crash, hang or raise. An absolute path blocks, and creates marker files in that
    directory on entry and on cleanup.
    """
    if task == "dies":
        os.kill(os.getpid(), signal.SIGKILL)
    if task == "hangs":
        time.sleep(600)
    if task == "is wrong":
        raise PlanError.from_location(SourceLocation("x.yaml", 1), "a", "invalid-yaml")
    if task.startswith("/"):
        try:
            Path(task, "begun").touch()
            time.sleep(600)
        finally:
            Path(task, "healed").touch()
    return task.upper()


def test_each_task_yields_its_result_or_worker_error() -> None:
    tasks = ["a", "dies", "b", "hangs", "c", "d"]
    timeouts_s = {"hangs": 0.5}
    completed = list(imap_unordered(run_task, tasks, 2, lambda task: timeouts_s.get(task, 60)))
    assert sorted((index, task) for index, task, _ in completed) == list(enumerate(tasks))
    results = {task: result for _, task, result in completed}
    errors = {task: results.pop(task) for task in ("dies", "hangs")}
    assert results == {task: task.upper() for task in "abcd"}
    assert all(isinstance(error, InfrastructureError) for error in errors.values())
    assert (errors["dies"].code, errors["dies"].info.fields) == (
        "worker-crashed",
        {"exit_status": -9},
    )
    assert errors["hangs"].code == "worker-timeout"


def test_worker_exception_is_reraised_unchanged() -> None:
    with pytest.raises(PlanError) as raised:
        list(imap_unordered(run_task, ["a", "is wrong"], 1))
    assert raised.value.issues == ((("x.yaml", 1), "", "a", "invalid-yaml"),)


def test_closing_iterator_stops_workers_and_runs_their_cleanup(tmp_path: Path) -> None:
    results = imap_unordered(run_task, [str(tmp_path), "a"], 2)
    assert next(results) == (1, "a", "A")
    while not (tmp_path / "begun").exists():
        time.sleep(0.01)
    results.close()  # type: ignore[attr-defined]
    assert (tmp_path / "healed").exists()


def get_pid(_: int) -> int:
    return os.getpid()


@pytest.mark.parametrize(("max_age_s", "workers"), [(0, 3), (600, 1)])
def test_only_an_old_worker_is_replaced_between_tasks(
    max_age_s: int, workers: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("weaklink.harness.executors.process_pool.MAX_WORKER_AGE_S", max_age_s)
    pids = [pid for _, _, pid in imap_unordered(get_pid, range(3), 1)]
    assert len(pids) == 3
    assert len(set(pids)) == workers
    assert not any(map(psutil.pid_exists, pids))


def test_shards_partition_the_tasks() -> None:
    shards = [list(ExecutorConfig(shard=f"{k}/3").select_shard(range(7))) for k in (1, 2, 3)]
    assert shards == [[0, 3, 6], [1, 4], [2, 5]]
    with pytest.raises(UserError, match="--shard: expected K/N, such as 2/4, got '4/3'"):
        ExecutorConfig(shard="4/3").select_shard([])


def test_polling_starts_a_task_that_appears_while_another_is_running() -> None:
    tasks = ["hangs"]
    supply = PollingIterator(lambda: tasks.pop() if tasks else None)
    with closing(poll_unordered(run_task, supply, 2, lambda _: 600)) as results:
        assert next(results) is None
        tasks.append("late")
        assert next(filter(None, results)) == (1, "late", "LATE")


def count_to(number: int) -> str:
    for step in range(number):
        send_progress(step)
    return "done"


def test_progress_of_a_task_arrives_before_its_result() -> None:
    events: list[object] = []
    results = poll_unordered(
        count_to, [2, 1], 1, lambda _: 600, lambda *event: events.append(event)
    )
    events.extend(filter(None, results))
    assert events == [(2, 0), (2, 1), (0, 2, "done"), (1, 0), (1, 1, "done")]
