"""Faults land exactly at the file operations that trigger them.

The oracle is the program itself. It notes each step in a journal outside its data directory, and
lists the files that it finds when it starts. Its files exist for microseconds.
"""

from __future__ import annotations

import asyncio
import marshal
import os
import socket
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec
import pytest

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build import build
from weaklink.harness.drivers.live.disks import (
    file_calls,
    fuse,
    seccomp,
    seccomp_filter,
    tracker_names,
)
from weaklink.harness.drivers.live.nodes import file_watcher
from weaklink.harness.history.history import History
from weaklink.harness.results.file_events import FILE_EVENTS_FILE, FileEvent
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.shrink.explicit_faults import extract_applied_faults
from weaklink.nemesis.recorded.intervals import NemesisEvent, nemesis_events

UNAVAILABLE = seccomp_filter.explain_unholdable()
pytestmark = pytest.mark.skipif(bool(UNAVAILABLE), reason=UNAVAILABLE)

STORE_SOURCE = """
import os, socket, sys, threading, time
port, data, journal_path, variant = sys.argv[1:]
journal = open(journal_path, "a", buffering=1)
os.chdir(data)
found = [f"{name}:{os.path.getsize(name)}" for name in sorted(os.listdir()) if name != "value"]
print("found", *found, file=journal)

def step(name, function, *args):
    journal.write(name + "\\n")
    return function(*args)

def churn():
    fd = step("create", os.open, "a.tmp", os.O_CREAT | os.O_WRONLY)
    step("write", os.write, fd, b"abc")
    step("sync", os.fsync, fd)
    step("rename", os.rename, "a.tmp", "a.snap")
    step("delete", os.unlink, "a.snap")
    step("close", os.close, fd)

def save(value):
    with open("new", "w") as file:
        print(value, file=file, flush=True)
        if variant != "renames first":
            os.fsync(file)
        os.rename("new", "value")
        os.fsync(file)

def serve(line):
    for words in map(str.split, line):
        with lock:
            time.time()
            if variant == "forks":
                if not os.fork():
                    churn()
                    os._exit(0)
                os.wait()
            else:
                churn()
            if words[0] == "set":
                save(words[1])
            value = os.path.exists("value") and open("value").read()
        line.write(f"is {value}" if value else "none\\n")
        line.flush()

if not os.path.exists("recovery"):
    step("recover", os.mkdir, "recovery")
step("recovered", os.rmdir, "recovery")
server, lock = socket.create_server(("", int(port))), threading.Lock()
if variant == "starts slowly":
    time.sleep(2)
while True:
    threading.Thread(target=serve, args=[server.accept()[0].makefile("rw")]).start()
"""


class StoreRun:
    """A finished run of the store with these faults."""

    def __init__(
        self,
        directory: Path,
        *faults: dict[str, Any],
        variant: str = "correct",
        time_limit: str = "1500ms",
        **driver_options: Any,
    ) -> None:
        source = directory / "store.py"
        source.write_text(STORE_SOURCE)
        journal = directory / "journal"
        read = {"send": "get\n", "response": "is {value}\n", "not_found_on": "none"}
        command = [sys.executable, "-S", str(source), "{client}", "{data}", str(journal), variant]
        plan = {
            "system": {
                "command": command,
                "client": {"text": {"read": read, "write": {**read, "send": "set {value}\n"}}},
            },
            "workload": {"name": "register", "keys": 1, "read_ratio": 0.8},
            "nemesis": [{"duration": "50ms", **fault} for fault in faults],
            "driver": "live",
            "driver_options": driver_options,
            "nodes": 1,
            "concurrency": 1,
            "rate": 30,
            "time_limit": time_limit,
            "recovery_time": "0s",
            "thresholds": {"min_ok_ops_during_faults": 0},
        }
        self.plan = build.load_built_plan(plan).plan
        snapshots: list[Any] = []
        options = RunOptions(
            started=datetime.now(UTC),
            results_dir=directory / "results",
            on_status=lambda _, ops: snapshots.append(ops),
        )
        self.result = run_plan(self.plan, options)
        self.history = History(snapshots[-1])
        self.journal = journal.read_text().splitlines()

    def list_deaths(self) -> list[tuple[str, str]]:
        """Return the last step of each incarnation, and what the next one found."""
        return [
            (self.journal[index - 1], line)
            for index, line in enumerate(self.journal)
            if index and line.startswith("found")
        ]

    def list_triggered(self) -> list[NemesisEvent]:
        return [event for event in nemesis_events(self.history) if event.trigger]


def once(fault: str, **trigger: str) -> dict[str, Any]:
    return {"fault": fault, "trigger": trigger, "not_before": "0s"}


@pytest.mark.parametrize("variant", ["correct", pytest.param("forks", marks=pytest.mark.real)])
@pytest.mark.parametrize(
    ("trigger", "description", "death"),
    [
        ({"creates": "*.tmp"}, "creates a.tmp", ("create", "found a.tmp:0")),
        ({"syncs": "*.tmp"}, "syncs a.tmp", ("sync", "found a.tmp:3")),
        ({"renames": "*.tmp"}, "renames a.tmp to a.snap", ("rename", "found a.snap:3")),
        ({"deletes": "a.*", "targets": "n1"}, "deletes a.snap", ("delete", "found")),
    ],
)
def test_node_dies_at_the_operation(tmp_path, variant, trigger, description, death):
    run = StoreRun(tmp_path, once("kill", **trigger), variant=variant)
    assert run.list_deaths() == [death]
    (event,) = run.list_triggered()
    assert event.trigger == f"n1 {description}"
    assert "held for" in event.hold

    (shrunk,) = extract_applied_faults(run.plan, run.history)
    assert (shrunk.options["trigger"], shrunk.options["targets"]) == (trigger, "trigger-node")


@pytest.mark.real
def test_node_is_held_although_a_slow_start_has_shifted_the_schedule(tmp_path):
    run = StoreRun(tmp_path, once("kill", creates="*.tmp"), variant="starts slowly")
    assert run.list_deaths() == [("create", "found a.tmp:0")]


@pytest.mark.parametrize("backend", ["syscalls", pytest.param("fuse", marks=pytest.mark.real)])
def test_held_sync_has_not_taken_effect(tmp_path, backend):
    if backend == "fuse" and (reason := fuse.unavailable_reason()):
        pytest.skip(reason)
    run = StoreRun(tmp_path, once("lose-unsynced", syncs="*.tmp"), disk_backend=backend)
    assert run.list_deaths() == [("sync", "found a.tmp:0")]


@pytest.mark.real
def test_released_sync_takes_effect(tmp_path):
    faults = once("pause", syncs="*.tmp"), once("lose-unsynced", creates="*.snap")
    run = StoreRun(tmp_path, *faults, time_limit="5s", disk_backend="syscalls")
    assert [event.state for event in run.list_triggered()] == ["installed", "installed"]
    assert run.list_deaths() == [("rename", "found a.snap:3")]


@pytest.mark.real
@pytest.mark.parametrize(
    ("variant", "verdict"), [("renames first", "invalid"), ("correct", "valid")]
)
def test_power_failure_exposes_a_rename_before_the_sync(tmp_path, variant, verdict):
    fault = {"fault": "lose-unsynced", "trigger": {"renames": "value"}, "interval": "1s"}
    run = StoreRun(tmp_path, fault, variant=variant, time_limit="8s")
    assert run.list_triggered()
    assert run.result.results["linearizable"].verdict == verdict


@pytest.mark.real
def test_node_is_held_while_another_fault_restarts_it(tmp_path):
    faults = once("kill", syncs="*.tmp"), once("kill", creates="recovery")
    run = StoreRun(tmp_path, *faults, time_limit="5s")
    assert [step for step, _ in run.list_deaths()] == ["sync", "recover"]


@pytest.mark.real
def test_fault_is_not_triggered_by_its_own_restart(tmp_path):
    fault = {"fault": "kill", "trigger": [{"syncs": "*.tmp"}, {"creates": "recovery"}]}
    run = StoreRun(tmp_path, fault, time_limit="4s")
    assert {event.trigger for event in run.list_triggered()} == {"n1 syncs a.tmp"}
    assert {step for step, _ in run.list_deaths()} == {"sync"}


@pytest.mark.real
@pytest.mark.parametrize("fault", ["restart", "bump-clock"])
def test_node_is_released_for_a_fault_that_needs_it(tmp_path, fault):
    run = StoreRun(tmp_path, once(fault, syncs="*.tmp"), time_limit="3s")
    event = run.list_triggered()[0]
    assert event.state == "installed"
    assert "held for" in event.hold and "released" not in event.hold


@pytest.mark.real
def test_node_continues_if_its_fault_is_late(tmp_path, monkeypatch):
    async def wait_for_next_step(self, op):
        async with asyncio.timeout(60):
            while "rename" not in (tmp_path / "journal").read_text().rpartition("sync")[2]:
                if "trigger" not in op.value:
                    return
                await asyncio.sleep(0.01)

    monkeypatch.setattr(file_watcher, "MAX_HOLD", SECOND)
    monkeypatch.setattr(file_watcher.FileWatcher, "wait_until_held", wait_for_next_step)
    run = StoreRun(tmp_path, once("kill", syncs="*.tmp"), time_limit="3s")
    (event,) = run.list_triggered()
    assert event.state == "installed"
    assert "released before the fault" in event.hold


def test_run_records_each_kind_of_operation(tmp_path):
    StoreRun(tmp_path, record_file_events=True)
    record = next(tmp_path.rglob(FILE_EVENTS_FILE)).read_bytes()
    events = msgspec.json.Decoder(FileEvent).decode_lines(record)
    assert [(event.node, event.verb, event.path) for event in events[:4]] == [
        ("n1", "creates", "a.tmp"),
        ("n1", "syncs", "a.tmp"),
        ("n1", "renames", "a.snap"),
        ("n1", "deletes", "a.snap"),
    ]


def test_host_that_cannot_hold_rejects_triggers_and_omits_the_record(tmp_path, monkeypatch):
    monkeypatch.setattr(seccomp_filter, "explain_unholdable", lambda: "no seccomp")
    with pytest.raises(InfrastructureError, match="`syncs a`: no seccomp"):
        StoreRun(tmp_path, once("kill", syncs="a"))
    StoreRun(tmp_path, time_limit="100ms", record_file_events=True)
    assert not list(tmp_path.rglob(FILE_EVENTS_FILE))


def test_calls_without_effect_are_ignored_and_a_lost_controller_blocks_nothing(tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "old").touch()
    script = ": >old; unlink missing; : >../outside; : >new && rm new"
    controller, tracker = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with controller, tracker:
        controller.send(marshal.dumps((["creates *", "deletes *"], False)))
        process = subprocess.Popen(
            seccomp.ensure_tracker(str(tmp_path), ["sh", "-c", script]),
            cwd=tmp_path / "data",
            env={**os.environ, tracker_names.CHANNEL_VARIABLE: str(tracker.fileno())},
            pass_fds=[tracker.fileno()],
        )
        while (message := marshal.loads(controller.recv(4096)))[0] == file_calls.READ_PATH:
            controller.send(marshal.dumps((message[1], seccomp.read_path(*message[2:]))))
    assert process.wait(60) == 0
    assert message[-3:] == ("creates", "new", "")
