"""A program that knows nothing of Weaklink, under test by a page of YAML, as an ordinary user."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

import weaklink
from tests.support.builders.programs import make_program
from tests.support.live.slow_machine import observed
from tests.support.paths import ROOT
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.notes import NoteCode
from weaklink.harness.cli.main import main
from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.harness.contracts.nemesis import Cut, Kill, Mend, Start
from weaklink.harness.drivers.live import infrastructure
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.plan.schema import Named
from weaklink.harness.runner.build import load_plan
from weaklink.harness.testing.scenario import Act, Look, Rest, tell

pytestmark = pytest.mark.live

PLAN = ROOT / "docs/examples/kvd.yaml"
CLIENTS = ROOT / "docs/examples/clients"


def test_a_store_that_is_right_is_not_accused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    came = observed(load_plan(PLAN), tmp_path)
    assert came.results["linearizable"].verdict == "valid"
    assert came.results["faults-applied"].verdict == "valid"  # links were cut without root


@pytest.mark.needs("networks of programs and databases")
def test_ordinary_user_s_nodes_have_networks_of_their_own(tmp_path: Path) -> None:
    as_user = ["unshare", "--user", "--map-user=1000", "--map-group=1000"]
    command = [
        sys.executable,
        "-m",
        "weaklink.harness.cli.main",
        "run",
        PLAN,
        "--results",
        tmp_path,
    ]
    calm = ["--time-limit", "1s", "--set", "nemesis=[]", "--set", "recovery_time=0s"]
    done = subprocess.run(
        [*(() if os.geteuid() else as_user), *command, *calm],
        cwd=ROOT,
        env={**os.environ, "PYTHONPATH": str(ROOT / "src")},
        check=False,
    )
    assert done.returncode in (0, 2)  # a slow machine may have seen too little
    figures = json.loads((tmp_path / "kvd/latest/results.json").read_text())["figures"]
    assert (figures["hosts"], figures["fabric"]) == ("namespaces", "nft")


@pytest.mark.parametrize(
    "bug",
    [
        "split",
        pytest.param("stale", marks=pytest.mark.real),
        pytest.param("unsynced", marks=pytest.mark.real),
    ],
)
def test_a_planted_mistake_is_found_in_three_runs(
    bug: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("BUG", bug)
    plan = load_plan(PLAN)
    verdicts = (
        observed(replace(plan, seed=seed), tmp_path / str(seed)).results["linearizable"].verdict
        for seed in range(3)
    )
    assert "invalid" in verdicts


def test_a_store_that_writes_nothing_since_its_last_restart_is_not_available(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Though the time limit comes soon after it: live clients go on for a while."""
    monkeypatch.chdir(ROOT)
    serve = f"exec python3 {PLAN.with_suffix('.py')} --listen {{address}}:{{client}} --data"
    command = f"test -e {{data}}/log && {serve} /nowhere; {serve} {{data}}"
    plan = load_plan(PLAN, ["time_limit=2s", "recovery_time=1s"])
    system = Named(plan.system.name, {**plan.system.options, "command": ["sh", "-c", command]})
    kill = Named("kill", {"targets": "n1", "at": "1s", "duration": "500ms"})
    came = observed(replace(plan, system=system, nodes=1, nemesis=(kill,)), tmp_path)
    available = came.results["availability"]
    assert available.verdict == "invalid"
    assert "no write was answered ok after" in (available.cause or "")


def test_a_log_that_does_not_say_that_the_node_serves_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    plan = load_plan(PLAN)
    never = {**plan.system.options, "healthcheck": {"log": "elected"}, "startup_timeout": "1s"}
    with pytest.raises(
        InfrastructureError, match=r"not ready in 1 s \(its log does not say 'elected'\)"
    ):
        observed(replace(plan, system=Named(plan.system.name, never)), tmp_path)


NAMES = {  # of what a plan needs, by the first word of its own name
    "json": "json-server",
    "mariadb": "mariadbd",
    "pouchdb": "pouchdb-server",
    "pysyncobj": "/usr/lib/python3/dist-packages/pysyncobj",
    "redis": "redis-server",
}


IN_CI = ("beanstalkd-unsynced", "etcd", "json-server-paused", "redis-replicas", "tarantool-synced")


@pytest.mark.real
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(path.stem, marks=[pytest.mark.ci] if path.stem in IN_CI else [])
        for path in sorted(ROOT.glob("plans/programs/*.yaml"))
    ],
)
def test_a_program_of_others_comes_out_as_its_plan_says(name: str, tmp_path: Path) -> None:
    first, *_ = name.split("-")
    needed = NAMES.get(first, first)
    if shutil.which(needed) is None and not Path(needed).is_dir():
        also = sorted(ROOT.glob(f"plans/programs/{first}*.yaml"))
        where = re.search(r"From (Debian|PyPI|npm): .+", " ".join(map(Path.read_text, also)))
        pytest.skip(f"{needed} is not installed. {where[0] if where else ''}")
    assert observed(load_plan(ROOT / f"plans/programs/{name}.yaml"), tmp_path).exit == 0


def test_a_new_program_is_under_test_by_its_command_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.copy(PLAN.with_suffix(".py"), tmp_path)
    start = ["new", "python3", "kvd.py", "--id={node}", "--data={data}"]
    assert main(start) == 254
    assert "write {client} where it takes its port" in capsys.readouterr().err
    assert main([*start, "--listen={address}:{client}", "--peers={peers}"]) == 0
    said = capsys.readouterr().out
    assert "write: {put: '/kv/{key}', json: {value: '{value}'}}" in said
    assert "Now with faults: weaklink run plans/kvd.yaml --test-count 5" in said
    plan = load_plan(tmp_path / "plans/kvd.yaml")  # whose system is in a file of its own
    assert plan.nodes == 3 and plan.system.options["client"]["http"]["read"]["not_found_on"] == 404
    assert plan.driver == "sim" and "an old value is read                 noticed" in said


def test_a_program_that_listens_elsewhere_is_told_where(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "deaf.py").write_text(
        "import socket, time\nit = socket.create_server(('127.0.0.1', 0))\ntime.sleep(60)\n"
    )
    client = {"http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}"}}}
    system = {
        "command": [sys.executable, "deaf.py", "{client}"],
        "client": client,
        "startup_timeout": "3s",
    }
    plan = {"system": system, "nodes": 1, "driver": "live", "workload": "register"}
    with pytest.raises(
        InfrastructureError, match=r"it listens at port \d+, and not at \d+, which it was"
    ):
        weaklink.run(plan)
    system["command"] = [sys.executable, "dead.py", "{client}"]
    with pytest.raises(
        InfrastructureError, match=r"there is no dead.py in .*, where weaklink runs"
    ):
        weaklink.run(plan)


@pytest.mark.parametrize(
    ("command", "needs"),
    [
        (["python3", "client.py"], ()),
        pytest.param(["sh", "client.sh"], ("jq", "curl"), marks=pytest.mark.real),
        pytest.param(["node", "client.js"], ("node",), marks=pytest.mark.real),
        pytest.param(["client.go"], ("go",), marks=pytest.mark.real),
    ],
)
def test_a_client_may_be_in_any_language(
    command: list[str], needs: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if missing := [program for program in needs if shutil.which(program) is None]:
        pytest.skip(f"apt-get install {' '.join(missing)}")
    monkeypatch.chdir(ROOT)
    plan = load_plan(PLAN)
    file = str(CLIENTS / command[-1])
    if file.endswith(".go"):
        subprocess.run(["go", "build", "-o", tmp_path / "client", file], check=True)
        file = str(tmp_path / "client")
    client = {"command": [*command[:-1], file], "operations": ["read", "write"]}
    system = Named(plan.system.name, {**plan.system.options, "client": client})
    calm = replace(plan, system=system, nemesis=(), rate=10, concurrency=3)
    assert observed(calm, tmp_path).results["linearizable"].verdict == "valid"


def test_a_program_that_serves_only_its_own_machine_serves_our_clients(tmp_path: Path) -> None:
    private = """
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

class Private(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200 if self.client_address[0] == "127.0.0.1" else 403)
        self.end_headers()

HTTPServer(("", int(sys.argv[1])), Private).serve_forever()
"""
    options = {
        "files": {"private.py": private},
        "command": [sys.executable, "private.py", "{client}"],
        "client": {"http": {"read": {"get": "/"}}},
        "healthcheck": {"get": "/"},
        "startup_timeout": "10s",
    }

    def story() -> Any:
        assert (yield Look()).up == {"n1", "n2", "n3"}

    tell(LiveDriver(), story, system="program", system_options=options, folder=tmp_path)


WAITS = """
import socket, sys, threading, time

address, client, peer, peers = sys.argv[1:]

def greet(port):
    server = socket.create_server((address, int(port)))
    while True:
        with server.accept()[0] as other:
            other.sendall(b"!")

def has_greeted(place):
    host, port = place.split(":")
    try:
        with socket.create_connection((host, int(port))) as other:
            return other.recv(1)
    except OSError:
        return False

threading.Thread(target=greet, args=(peer,), daemon=True).start()
while not all(map(has_greeted, peers.split(","))):
    time.sleep(0.01)
greet(client)
"""


WAITING = {
    "files": {"waits.py": WAITS},
    "command": [sys.executable, "waits.py", "{address}", "{client}", "{peer}", "{peers}"],
    "ports": ["client", "peer"],
    "peer_format": "{address}:{peer}",
    "client": {"http": {"read": {"get": "/"}}},
}


def test_nodes_that_wait_for_one_another_start_again_after_all_were_killed(tmp_path: Path) -> None:
    everyone = ("n1", "n2", "n3")

    def story() -> Any:
        yield Act(tuple(map(Kill, everyone)))
        started = yield Act(tuple(map(Start, everyone)))
        assert [outcome.why for outcome in started] == ["", "", ""]
        assert (yield Look()).up == {*everyone}

    tell(LiveDriver(), story, system="program", system_options=WAITING, folder=tmp_path)


def test_files_are_found_in_what_a_shell_is_given_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    words = ["sh", "-c", "exec python3 docs/examples/kvd.py --port {client} no/file ./{node}"]
    made = make_program(1, command=words, client=WAITING["client"])
    me = NodeAddress("n1", "h", {"client": 1})
    launch = made.launch(me, {"n1": me}, "/f")
    assert launch.argv[2] == f"exec python3 {ROOT}/docs/examples/kvd.py --port 1 no/file ./n1"


def test_node_that_waits_for_others_to_start_again_holds_up_no_other_fault(tmp_path: Path) -> None:
    apart = tuple(link for other in ("n2", "n3") for link in (("n1", other), (other, "n1")))

    def story() -> Any:
        assert [done.done for done in (yield Act((Cut("cut", apart), Kill("n1"))))] == [True, True]
        (started,) = yield Act((Start("n1"),))  # which it cannot end before it can reach the others
        assert started.done
        (mended,) = yield Act((Mend("cut"),))
        assert mended.done

    ending = tell(
        LiveDriver(), story, system="program", system_options=WAITING, folder=tmp_path
    ).ending
    assert (ending.node_failures, ending.infrastructure_errors) == ((), ())


def test_run_whose_nodes_share_this_machine_s_network_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(infrastructure, "why_not_as_local", lambda: "the kernel says no")

    def story() -> Any:
        yield Rest(0)

    options = {"system": "program", "system_options": WAITING, "folder": tmp_path}
    (note,) = tell(LiveDriver(), story, **options).ending.notes
    assert note.code == NoteCode.NO_NETWORK_ISOLATION and "the kernel says no" in note.message


JOINS = """
import sys, urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

address, client, first, log = sys.argv[1:]
asked = []

class Node(BaseHTTPRequestHandler):
    def do_GET(self):
        asked.append(self.path)
        with open(log, "a") as file:
            print(self.path, file=file)
        self.send_response(503 if self.path.startswith("/join") and len(asked) == 1 else 200)
        self.end_headers()

if first != address + ":" + client:
    urllib.request.urlopen("http://" + first + "/seen").close()  # or it ends
ThreadingHTTPServer((address, int(client)), Node).serve_forever()
"""


def test_nodes_join_the_first_once_it_is_ready(tmp_path: Path) -> None:
    options = {
        "files": {"joins.py": JOINS},
        "command": [sys.executable, "joins.py", "{address}", "{client}", "{n1}", "{data}/log"],
        "peer_format": "{address}:{client}",
        "join": {"get": "/join?{node}", "node": "n1"},
        "post_start": ["sh", "-c", 'echo all >> "$0"', str(tmp_path / "after")],
        "client": {"http": {"read": {"get": "/"}}},
    }

    def story() -> Any:
        assert (yield Look()).up == {"n1", "n2", "n3"}

    tell(LiveDriver(), story, system="program", system_options=options, folder=tmp_path)
    asked = (tmp_path / "n1/data/log").read_text().split()
    assert {"/seen", "/join?n2", "/join?n3"} == set(asked)
    assert (tmp_path / "after").read_text() == "all\n"
