"""Tests of real databases inside the simulation, where the seed controls time and interleaving."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from tests.support.options import plan_errors
from tests.support.paths import ROOT
from weaklink.apps.simulation import initial_data
from weaklink.apps.simulation.disk import DurabilityTracker
from weaklink.apps.simulation.host import GuestProcess
from weaklink.apps.simulation.native_server import NativeServer
from weaklink.apps.simulation.simulator import ProcessSimulator
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.build import build
from weaklink.harness.drivers.live.platforms.capability_probe import search_path
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan

ENVIRONMENT = {"PATH": search_path(), "HOME": "/"}
VALKEY = "valkey-server --port 7000 --bind 0.0.0.0 --protected-mode no --appendonly yes".split()
CLIENT_SOURCE = """
import socket, sys, time
line = socket.create_connection(("db", 7000))
for words in sys.argv[1:]:
    if words.startswith("sleep "):
        time.sleep(float(words[6:]))
        continue
    line.sendall(words.encode() + b"\\r\\n")
    print(words, "->", line.recv(4096).decode().split("\\r\\n"), flush=True)
"""


def query_valkey(
    directory: Path, *command_batches: Sequence[str], kill_at_send: int = 0
) -> tuple[str, str]:
    """Send each batch of commands to Valkey from a new client, and kill the server after each.

    If `kill_at_send` is nonzero, the server is also killed just before the reply with that number.

    Returns:
        The clients' output and the trace hash of the simulation.
    """
    directory.mkdir()
    log = directory / "client.log"
    world = ProcessSimulator(1, ["db", "client"])
    remaining = list(command_batches)

    def start_server() -> None:
        server = world.start(
            "db",
            VALKEY,
            ENVIRONMENT,
            cwd=str(directory),
            log_path=str(directory / "log"),
            process_class=NativeServer,
        )
        if kill_at_send:
            world.call_at(world.now + SECOND, world.deliver, server, [("doom sends", kill_at_send)])
        world.call_at(world.now + SECOND, start_client)

    def start_client() -> None:
        command = [sys.executable, "-c", CLIENT_SOURCE, *remaining.pop(0)]
        world.start("client", command, ENVIRONMENT, log_path=str(log))

    def on_exit(process: GuestProcess) -> None:
        if process.host.name == "client":
            for server in list(world.processes_on(world.hosts["db"])):
                world.kill(server)
            world.should_stop = not remaining
            if remaining:
                world.call_at(world.now + 100 * MS, start_server)

    world.on_process_exit = on_exit
    start_server()
    try:
        world.run()
    finally:
        world.close()
    return log.read_text(), world.trace_hash()


@pytest.mark.needs("system: valkey")
def test_valkey_uses_simulated_time_and_its_data_survives_a_kill(tmp_path: Path) -> None:
    first = ["TIME", "SET a 1 PX 3000", "SET b 2", "GET a", "sleep 4", "GET a", "TIME"]
    second = ["GET b", "BLPOP jobs 3", "SRANDMEMBER none", "ACL GENPASS"]
    output, fingerprint = query_valkey(tmp_path / "one", first, second)
    assert "TIME -> ['*2', '$10', '1800000001'" in output
    assert "'1800000005'" in output
    assert output.count("GET a -> ['$1', '1'") == 1 == output.count("GET a -> ['$-1'")
    assert "GET b -> ['$1', '2'" in output
    assert "BLPOP jobs 3 -> ['*-1'" in output
    assert query_valkey(tmp_path / "other", first, second) == (output, fingerprint)


@pytest.mark.needs("system: valkey")
def test_valkey_can_be_killed_between_executing_and_replying(tmp_path: Path) -> None:
    output, _ = query_valkey(tmp_path / "one", ["INCR a", "INCR a"], ["GET a"], kill_at_send=2)
    assert "INCR a -> [':1'" in output and "':2'" not in output
    assert "GET a -> ['$1', '2'" in output


# The main thread announces its sleep while a thread or a process still computes the response.
DELEGATING_SERVER = """
import os, select, socket, sys, threading
client = socket.create_server(("0.0.0.0", 7000)).accept()[0]
jobs, submit = os.pipe()
def respond():
    sum(range(300_000))
    for _ in range(1000):  # More writes than the socket's buffer holds.
        client.send(b"ok ")
def serve():
    while os.read(jobs, 1):
        if sys.argv[1] == "thread":
            respond()
        elif not os.fork():
            if not os.fork():  # An orphan.
                respond()
            os._exit(0)
        else:
            os.wait()
threading.Thread(target=serve).start()
while select.select([client], [], []):
    os.write(submit, client.recv(1))
"""
COUNTING_CLIENT = """
import socket, time
time.sleep(1)
server = socket.create_connection(("db", 7000))
for _ in range(3):
    server.send(b"?")
    time.sleep(1)
    print(len(server.recv(9999, socket.MSG_DONTWAIT)))
"""


@pytest.mark.needs("simulated C code and databases")
@pytest.mark.parametrize("worker", ["thread", "process"])
def test_turn_lasts_until_the_work_that_a_server_delegated_is_done(
    worker: str, tmp_path: Path
) -> None:
    log = tmp_path / "client.log"
    with closing(ProcessSimulator(1, ["db", "client"])) as simulator:
        server = [sys.executable, "-S", "-W", "ignore", "-c", DELEGATING_SERVER, worker]
        simulator.start("db", server, ENVIRONMENT, log_path=str(log), process_class=NativeServer)
        client = [sys.executable, "-c", COUNTING_CLIENT]
        simulator.start("client", client, ENVIRONMENT, log_path=str(log))
        simulator.on_process_exit = lambda _: setattr(simulator, "should_stop", True)
        simulator.run()
    assert log.read_text().split() == ["3000"] * 3


@pytest.mark.needs("simulated C code and databases")
def test_file_that_a_server_syncs_and_then_renames_survives_a_power_failure(tmp_path: Path) -> None:
    write = "import os; os.pwrite(os.open('direct', os.O_RDWR | os.O_CREAT | os.O_DSYNC), b'a', 0)"
    script = f'{sys.executable} -S -c "{write}"; '
    script += "echo kept >new; sync new; mv new synced; echo lost >unsynced"
    (data_dir := tmp_path / "data").mkdir()
    with closing(ProcessSimulator(1, ["db"])) as simulator:
        disk = simulator.hosts["db"].disk = DurabilityTracker(data_dir)
        command = ["sh", "-c", script]
        simulator.start("db", command, ENVIRONMENT, cwd=str(data_dir), process_class=NativeServer)
        simulator.on_process_exit = lambda _: setattr(simulator, "should_stop", True)
        simulator.run()
        disk.apply_power_loss(torn=False, tear_fraction=0)
    contents = {path.name: path.read_text() for path in data_dir.iterdir()}
    assert contents == {"direct": "a", "synced": "kept\n", "unsynced": ""}


def make_plan(**fields: Any) -> Plan:
    return Plan(name="x", driver=DriverMode.SIM, workload=ComponentSpec("register"), **fields)


@pytest.mark.parametrize("name", ["etcd", "postgres", "redis", "galera"])
def test_multi_node_databases_cannot_be_simulated(name: str) -> None:
    assert ("driver", "unsupported") in plan_errors(make_plan(system=ComponentSpec(name), nodes=2))


@pytest.mark.parametrize("name", ["postgres", "redis", "valkey"])
def test_single_node_database_can_be_simulated(name: str) -> None:
    assert "driver" not in dict(plan_errors(make_plan(system=ComponentSpec(name), nodes=1)))


@pytest.mark.real
@pytest.mark.needs("system: postgres")
def test_postgresql_recovers_from_graceful_restart(tmp_path: Path) -> None:
    restart = {
        "fault": "restart",
        "targets": "all",
        "at": "1s",
        "duration": "100ms",
        "every": "1s",
        "node_interval": "10ms",
    }
    settings = {"system": "postgres", "nodes": 1, "workload": "register", "nemesis": restart}
    file = tmp_path / "plan.yaml"
    settings |= {
        "driver": "sim",
        "time_limit": "5s",
        "rate": 5,
        "thresholds": {"min_ok_ops_during_faults": 0},
    }
    file.write_text(yaml.safe_dump(settings))
    result = run_plan(
        build.load_plan(file), RunOptions(results_dir=tmp_path, retention=Retention.FAILURES)
    )
    assert result.exit_code == 0, result.notes


IDENTITY_PLAN = """
system:
  services:
    db: {postgres: {setup: create table rows as select 0 as n}}
workload:
  operations:
    add: {sql: update rows set n = n + 1}
    identify:
      sql: >-
        select concat(pg_control_system(), pg_current_wal_lsn(), pg_backend_pid(), random(),
        gen_random_uuid(), now()) as identity
      capture: {identity: identity}
properties:
  - name: no row is lost
    eventually: {sql: select count(*) from rows, expect: 1}
nemesis: {fault: lose-unsynced, targets: db1, at: 300ms, duration: 100ms}
driver: sim
rate: 20
time_limit: 2s
"""


@pytest.mark.real
@pytest.mark.needs("system: postgres")
def test_postgresql_has_the_same_history_with_a_cold_and_a_warm_cache(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache_dir = tmp_path / "cache"
    cache_dir.mkdir()
    monkeypatch.setattr(initial_data, "cache_directory", lambda name: str(cache_dir))
    monkeypatch.delenv(initial_data.DISABLE_VARIABLE, raising=False)
    (tmp_path / "identity.yaml").write_text(IDENTITY_PLAN)

    def run(results: str) -> bytes:
        plan = build.load_plan(tmp_path / "identity.yaml")
        result = run_plan(plan, RunOptions(results_dir=tmp_path / results))
        assert result.exit_code == 0, result
        return (tmp_path / results / "identity/latest/history.jsonl").read_bytes()

    cold = run("cold")
    assert b'"identity":"(' in cold
    (entry,) = cache_dir.iterdir()
    secret = (tmp_path / "cold/identity/latest/db1/password.scram").read_bytes()
    assert secret not in entry.read_bytes()
    monkeypatch.setattr(initial_data, "run_traced", lambda *_, **__: pytest.fail("initdb ran"))
    assert run("warm") == cold


SHOP_FAULTS = [
    {"fault": "kill", "targets": "db.one", "interval": "3s"},
    {"fault": "pause", "targets": "queue.one", "interval": "4s"},
]


@pytest.mark.real
@pytest.mark.needs("system: postgres", "system: valkey")
@pytest.mark.parametrize(
    ("bug", "violated"),
    [("none", []), ("lost,twice", ["no order is charged twice", "no email is sent"])],
)
def test_shop_on_postgresql_and_valkey_gives_expected_verdicts(
    bug: str, violated: list[str], tmp_path: Path
) -> None:
    shutil.copytree(ROOT / "apps/docs/examples", tmp_path / "apps/docs/examples")
    shop = yaml.safe_load((ROOT / "apps/docs/examples/shop.yaml").read_text())
    (tmp_path / "shop.yaml").write_text(yaml.safe_dump({**shop, "nemesis": SHOP_FAULTS}))
    bin_dir = Path(sys.executable).parent
    environment = {
        **{"HOME": os.environ.get("HOME", "/"), "PYTHONPATH": str(ROOT / "src"), "BUG": bug},
        "PATH": f"{bin_dir}:{os.environ['PATH']}",
    }

    def weaklink(*args: str) -> str:
        command = [sys.executable, "-m", "weaklink.harness.cli.main", *args]
        process = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        return process.stdout + process.stderr

    output = weaklink("run", "shop.yaml", "--driver", "sim")
    assert ("PASS  " in output) == (not violated), output
    assert [name for name in violated if name not in output] == []
    assert "identical to the recording" in weaklink("replay", "results/shop/latest")


RACE_PLAN = """
system:
  services:
    db:
      postgres:
        setup: [create sequence s, create table gaps (n int), create table turns as select 0 as n]
workload:
  operations:
    draw:
      sql: >-
        insert into gaps select max(n::int) - min(n::int) - 199
        from (select nextval('s')::text as n from generate_series(1, 200)) as drawn
    turn: {sql: update turns set n = n + 1}
    look: {sql: select count(*) from pg_stat_activity}
properties:
  - name: nobody draws a number while another statement does
    always: {sql: select n from gaps where n > 0, expect: empty}
  - name: each turn is counted
    eventually: {sql: select n from turns, expect: "{turn.count}"}
driver: sim
rate: 100
time_limit: 2s
"""


@pytest.mark.real
@pytest.mark.needs("system: postgres")
def test_postgresql_statements_interleave_reproducibly(tmp_path: Path) -> None:
    (tmp_path / "races.yaml").write_text(RACE_PLAN)
    races = build.load_built_plan(tmp_path / "races.yaml").plan

    def run(seed: int, results: str) -> RunResult:
        now = datetime.now(UTC)
        return run_plan(
            replace(races, seed=seed), RunOptions(results_dir=tmp_path / results, started=now)
        )

    first = next(result for seed in range(8) if (result := run(seed, "one")).signature)
    violated = [name for name, result in first.results.items() if result.verdict != "valid"]
    assert violated == ["nobody draws a number while another statement does"]
    run(first.seed, "another")
    first_history, second_history = (
        tmp_path / name / "races/latest/history.jsonl" for name in ("one", "another")
    )
    assert first_history.read_bytes() == second_history.read_bytes()
