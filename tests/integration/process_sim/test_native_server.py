"""Real databases stand beside the simulated world: their time, chance and races are the seed's."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml
from msgspec.structs import replace

from tests.support.options import plan_errors
from tests.support.paths import ROOT
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.drivers.live.hosts.probe import path
from weaklink.harness.drivers.process_sim.host import Process
from weaklink.harness.drivers.process_sim.native_server import Beside
from weaklink.harness.drivers.process_sim.simulator import World
from weaklink.harness.plan.schema import Named, Plan
from weaklink.harness.runner import build
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.harness.store.run_result import RunResult

ENVIRONMENT = {"PATH": path(), "HOME": "/"}
VALKEY = "valkey-server --port 7000 --bind 0.0.0.0 --protected-mode no --appendonly yes".split()
ASKS = """
import socket, sys, time
line = socket.create_connection(("db", 7000))
for words in sys.argv[1:]:
    if words.startswith("sleep "):
        time.sleep(float(words[6:]))
        continue
    line.sendall(words.encode() + b"\\r\\n")
    print(words, "->", line.recv(4096).decode().split("\\r\\n"), flush=True)
"""


def asked(folder: Path, *questions: Sequence[str], doom: int = 0) -> tuple[str, str]:
    """What a Valkey answers to one client after another, which it is killed after, or before the
    answer of this number; and the fingerprint of all that happened."""
    folder.mkdir()
    log = folder / "client.log"
    world = World(1, ["db", "client"])
    left = list(questions)

    def serve() -> None:
        server = world.start(
            "db", VALKEY, ENVIRONMENT, folder=str(folder), log=str(folder / "log"), kind=Beside
        )
        if doom:
            world.at(world.now + SECOND, world.give, server, [("doom sends", doom)])
        world.at(world.now + SECOND, ask)

    def ask() -> None:
        command = [sys.executable, "-c", ASKS, *left.pop(0)]
        world.start("client", command, ENVIRONMENT, log=str(log))

    def ended(process: Process) -> None:
        if process.host.name == "client":
            for server in list(world.of(world.hosts["db"])):
                world.kill(server)
            world.is_over = not left
            if left:
                world.at(world.now + 100 * MS, serve)

    world.ended = ended
    serve()
    try:
        world.run()
    finally:
        world.close()
    return log.read_text(), world.fingerprint()


@pytest.mark.needs("system: valkey")
def test_its_time_is_simulated_and_what_it_wrote_outlives_a_kill(tmp_path: Path) -> None:
    first = ["TIME", "SET a 1 PX 3000", "SET b 2", "GET a", "sleep 4", "GET a", "TIME"]
    then = ["GET b", "BLPOP jobs 3", "SRANDMEMBER none", "ACL GENPASS"]
    said, fingerprint = asked(tmp_path / "one", first, then)
    assert "TIME -> ['*2', '$10', '1800000001'" in said
    assert "'1800000005'" in said
    assert said.count("GET a -> ['$1', '1'") == 1 == said.count("GET a -> ['$-1'")
    assert "GET b -> ['$1', '2'" in said
    assert "BLPOP jobs 3 -> ['*-1'" in said
    assert asked(tmp_path / "other", first, then) == (said, fingerprint)


@pytest.mark.needs("system: valkey")
def test_it_can_be_killed_when_it_has_done_its_work_and_has_not_answered(tmp_path: Path) -> None:
    said, _ = asked(tmp_path / "one", ["INCR a", "INCR a"], ["GET a"], doom=2)
    assert "INCR a -> [':1'" in said and "':2'" not in said
    assert "GET a -> ['$1', '2'" in said


def plan(**fields: object) -> Plan:
    return Plan(name="x", driver=DriverMode.SIM, workload=Named("register"), **fields)  # type: ignore[arg-type]


@pytest.mark.parametrize("name", ["etcd", "postgres", "redis", "galera"])
def test_databases_that_connect_to_others_are_refused(name: str) -> None:
    assert ("driver", "unsupported") in plan_errors(plan(system=Named(name), nodes=2))


@pytest.mark.parametrize("name", ["postgres", "redis", "valkey"])
def test_a_single_one_may_stand_beside(name: str) -> None:
    assert "driver" not in dict(plan_errors(plan(system=Named(name), nodes=1)))


@pytest.mark.real
@pytest.mark.needs("system: postgres")
def test_postgresql_that_is_asked_to_end_comes_back(tmp_path: Path) -> None:
    restart = {
        "fault": "restart",
        "targets": "all",
        "at": "1s",
        "duration": "100ms",
        "every": "1s",
        "node_interval": "10ms",
    }
    given = {"system": "postgres", "nodes": 1, "workload": "register", "nemesis": restart}
    file = tmp_path / "plan.yaml"
    given |= {
        "driver": "sim",
        "time_limit": "5s",
        "rate": 5,
        "thresholds": {"min_ok_ops_during_faults": 0},
    }
    file.write_text(yaml.safe_dump(given))
    came = run_plan(
        build.load_plan(file), RunOptions(results=tmp_path, retention=Retention.FAILURES)
    )
    assert came.exit == 0, came.notes


HURT = [
    {"fault": "kill", "targets": "db.one", "interval": "3s"},
    {"fault": "pause", "targets": "queue.one", "interval": "4s"},
]


@pytest.mark.real
@pytest.mark.needs("system: postgres", "system: valkey")
@pytest.mark.parametrize(
    ("bug", "broken"),
    [("none", []), ("lost,twice", ["no order is charged twice", "nobody is told"])],
)
def test_shop_on_postgresql_and_valkey(bug: str, broken: list[str], tmp_path: Path) -> None:
    shutil.copytree(ROOT / "docs/examples", tmp_path / "docs/examples")
    shop = yaml.safe_load((ROOT / "docs/examples/shop.yaml").read_text())
    (tmp_path / "shop.yaml").write_text(yaml.safe_dump({**shop, "nemesis": HURT}))
    bin = Path(sys.executable).parent
    environment = {
        **{"HOME": os.environ.get("HOME", "/"), "PYTHONPATH": str(ROOT / "src"), "BUG": bug},
        "PATH": f"{bin}:{os.environ['PATH']}",
    }

    def weaklink(*words: str) -> str:
        command = [sys.executable, "-m", "weaklink.harness.cli.main", *words]
        done = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        return done.stdout + done.stderr

    said = weaklink("run", "shop.yaml", "--driver", "sim")
    assert ("every check valid" in said) == (not broken), said
    assert [promise for promise in broken if promise not in said] == []
    assert "the same history, byte for byte" in weaklink("replay", "results/shop/latest")


RACES = """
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
def test_statements_of_postgresql_overlap_and_do_so_again(tmp_path: Path) -> None:
    (tmp_path / "races.yaml").write_text(RACES)
    races = build.load_built_plan(tmp_path / "races.yaml").plan

    def run(seed: int, results: str) -> RunResult:
        now = datetime.now(UTC)
        return run_plan(
            replace(races, seed=seed), RunOptions(results=tmp_path / results, started=now)
        )

    first = next(came for seed in range(8) if (came := run(seed, "one")).failure)
    wrong = [name for name, judged in first.results.items() if judged.verdict != "valid"]
    assert wrong == ["nobody draws a number while another statement does"]
    run(first.seed, "another")
    one, other = (tmp_path / name / "races/latest/history.jsonl" for name in ("one", "another"))
    assert one.read_bytes() == other.read_bytes()
