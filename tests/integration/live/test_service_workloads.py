"""Tests of the queue, counter, bank and lock workloads on unmodified HTTP and SQL servers."""

from __future__ import annotations

import json
import shutil
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.support.live.retry_inconclusive import run_until_conclusive
from weaklink.harness.build.build import load_plan
from weaklink.harness.results.run_result import RunResult

pytestmark = pytest.mark.live

HTTP_OPERATIONS = {
    "enqueue": {"post": "/push", "json": {"job": "{value}"}},
    "dequeue": {"post": "/pop", "value_path": "job", "not_found_on": 404},
    "transfer": {
        "post": "/pay",
        "json": {"from": "{from}", "to": "{to}", "amount": "{amount}"},
        "fail_on": 409,
    },
    "acquire": {"post": "/lock", "value_path": "token", "fail_on": 423},
    "release": {"post": "/unlock", "json": {"token": "{token}"}, "fail_on": 409},
    "add": {"post": "/increment"},
}
WORKLOADS: dict[str, Any] = {
    "queue": "queue",
    "counter": "counter",
    "bank": "bank",
    "lock": {"name": "lock", "lease": "2s"},
}


def run_service(name: str, results: Path, bug: str = "") -> RunResult:
    reads = {"post": "/balances"} if name == "bank" else {"post": "/value", "value_path": "value"}
    system = {
        "command": [
            sys.executable,
            str(Path(__file__).with_name("services.py")),
            "{address}",
            "{client}",
        ],
        "environment": {"BUG": bug},
        "client": {"http": {**HTTP_OPERATIONS, "read": reads}},
    }
    plan = {
        "title": "services",
        "system": system,
        "nodes": 1,
        "driver": "live",
        "workload": WORKLOADS[name],
        "nemesis": {"fault": "pause", "targets": "n1", "interval": "500ms"},
        "time_limit": "2s",
        "rate": 100,
        "thresholds": {"min_ok_ops_during_faults": 0},
    }
    return run_until_conclusive(load_plan(plan), results)


@pytest.mark.parametrize(
    "name", ["lock", *(pytest.param(name, marks=pytest.mark.real) for name in list(WORKLOADS)[:3])]
)
def test_correct_service_passes(name: str, tmp_path: Path) -> None:
    assert run_service(name, tmp_path).exit_code == 0


@pytest.mark.real
@pytest.mark.parametrize("name", WORKLOADS)
def test_buggy_service_is_detected(name: str, tmp_path: Path) -> None:
    # On a slow machine, one run may not trigger the bug.
    runs = (run_service(name, tmp_path, bug=name) for _ in range(4))
    assert any(run.results[name].verdict == "invalid" for run in runs)


SQL_PLAN = """
title: one server that speaks SQL
system:
  command: [sh, -c, {command}]
  files: {{users.sql: "create user if not exists me@'%';\\ngrant all on *.* to me@'%';\\n"}}
  client:
    sql:
      url: "{url}"
      setup:
        - create table if not exists account (id int primary key, money int check (money >= 0))
        - insert into account values (0, 9), (1, 9), (2, 9), (3, 9), (4, 9), (5, 9), (6, 9), (7, 9)
      read: select id, money from account
      transfer:
        - update account set money = money - {{amount}} where id = {{from}}
        - update account set money = money + {{amount}} where id = {{to}}
driver: live
nodes: 1
workload: bank
nemesis: {{fault: kill, targets: n1, interval: 2s}}
time_limit: 5s
rate: 100
thresholds: {{min_ok_ops_during_faults: 0}}
"""
POSTGRES_COMMAND = """cd {data}; test -s pg/PG_VERSION || initdb -D pg -U me -A trust --locale=C;
grep -q allow-all pg/pg_hba.conf || echo 'host all all all trust # allow-all' >>pg/pg_hba.conf;
exec postgres -D pg -p {client} -c listen_addresses={address} -c unix_socket_directories="""
MARIADB_COMMAND = """cd {data};
test -d my/mysql || mariadb-install-db --no-defaults --datadir=$PWD/my;
exec mariadbd --no-defaults --datadir=$PWD/my --bind-address={address} --port={client}
--socket=../s --skip-name-resolve --init-file=$PWD/../users.sql"""


@pytest.mark.real
@pytest.mark.parametrize(
    ("programs", "module", "command", "url"),
    [
        (
            "initdb postgres",
            "asyncpg",
            POSTGRES_COMMAND,
            "postgresql://me@{address}:{client}/postgres",
        ),
        (
            "mariadb-install-db mariadbd",
            "asyncmy",
            MARIADB_COMMAND,
            "mysql://me@{address}:{client}/test",
        ),
    ],
)
def test_transfers_in_sql_lose_no_money_when_the_server_is_killed(
    programs: str, module: str, command: str, url: str, tmp_path: Path
) -> None:
    if missing := [program for program in programs.split() if not shutil.which(program)]:
        pytest.skip(f"{' and '.join(missing)} not installed")
    pytest.importorskip(module)
    plan = tmp_path / "sql.yaml"
    plan.write_text(SQL_PLAN.format(command=json.dumps(" ".join(command.split("\n"))), url=url))
    assert run_until_conclusive(load_plan(plan), tmp_path).exit_code == 0
    broken = plan.read_text().replace("money + {amount}", "money + 1")
    plan.write_text(broken)
    assert run_until_conclusive(load_plan(plan), tmp_path).results["bank"].verdict == "invalid"
