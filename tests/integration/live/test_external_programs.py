"""Tests of unmodified programs described in YAML, run without root privileges."""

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
from tests.support.conformance.scenario import GetView, InjectActions, WaitFor, run_scenario
from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.paths import ROOT, TREES
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build.build import load_plan
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.platforms import placement
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.plan.schema import ComponentSpec
from weaklink.nemesis.actions import DropLinks, HealLinks, KillNode, StartNode

pytestmark = [pytest.mark.live, pytest.mark.usefixtures("skip_plots")]

PLAN = ROOT / "docs/examples/kvd.yaml"
CLIENTS_DIR = ROOT / "docs/examples/clients"


def test_correct_store_passes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(ROOT)
    result = run_until_conclusive(load_plan(PLAN), tmp_path)
    assert result.results["linearizable"].verdict == "valid"
    assert result.results["faults-applied"].verdict == "valid"  # Partitions need no root.


@pytest.mark.needs("network isolation")
def test_unprivileged_user_gets_network_namespaces(tmp_path: Path) -> None:
    as_user = ["unshare", "--user", "--map-user=1000", "--map-group=1000"]
    command = [
        sys.executable,
        "-m",
        "weaklink.harness.cli.main",
        "run",
        PLAN,
        "--results-dir",
        tmp_path,
    ]
    no_fault_args = ["--time-limit", "1s", "--set", "nemesis=[]", "--set", "recovery_time=0s"]
    process = subprocess.run(
        [*(() if os.geteuid() else as_user), *command, *no_fault_args],
        cwd=ROOT,
        env={**os.environ, "PYTHONPATH": str(ROOT / "src")},
        check=False,
    )
    assert process.returncode in (0, 2)  # A slow machine may give an unknown verdict.
    metrics = json.loads((tmp_path / "kvd/latest/results.json").read_text())["metrics"]
    assert (metrics["hosts"], metrics["network_backend"]) == ("namespaces", "nft")


@pytest.mark.parametrize(
    "bug",
    [
        "split",
        pytest.param("stale", marks=pytest.mark.real),
        pytest.param("unsynced", marks=pytest.mark.real),
    ],
)
def test_seeded_bug_is_found_in_three_runs(
    bug: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("BUG", bug)
    plan = load_plan(PLAN)
    verdicts = (
        run_until_conclusive(replace(plan, seed=seed), tmp_path / str(seed))
        .results["linearizable"]
        .verdict
        for seed in range(3)
    )
    assert "invalid" in verdicts


def test_store_without_writes_after_restart_fails_availability(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The time limit follows soon after the restart, but live clients continue during recovery."""
    monkeypatch.chdir(ROOT)
    serve = f"exec python3 {PLAN.with_suffix('.py')} --listen {{address}}:{{client}} --data"
    command = f"test -e {{data}}/log && {serve} /nowhere; {serve} {{data}}"
    plan = load_plan(PLAN, ["time_limit=2s", "recovery_time=1s"])
    system = ComponentSpec(
        plan.system.name, {**plan.system.options, "command": ["sh", "-c", command]}
    )
    kill = ComponentSpec("kill", {"targets": "n1", "at": "1s", "duration": "500ms"})
    result = run_until_conclusive(replace(plan, system=system, nodes=1, nemesis=(kill,)), tmp_path)
    available = result.results["availability"]
    assert available.verdict == "invalid"
    assert "`write` request for key" in (available.message or "")


def test_unmatched_log_healthcheck_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    plan = load_plan(PLAN)
    options = {**plan.system.options, "healthcheck": {"log": "elected"}, "startup_timeout": "1s"}
    with pytest.raises(
        InfrastructureError,
        match=r"not ready within 1 s \(the node's log does not contain 'elected'\)",
    ):
        run_until_conclusive(
            replace(plan, system=ComponentSpec(plan.system.name, options)), tmp_path
        )


REQUIRED_PROGRAMS = {  # Keyed by the first word of the plan's name.
    "json": "json-server",
    "mariadb": "mariadbd",
    "mongodb": "mongod",
    "pouchdb": "pouchdb-server",
    "pysyncobj": "/usr/lib/python3/dist-packages/pysyncobj",
    "redis": "redis-server",
}


PROGRAM_PLANS = {
    path.stem: path for tree in TREES for path in sorted(tree.glob("plans/programs/*.yaml"))
}
SLOW_SUITE_PLANS = ("beanstalkd-unsynced", "json-server-paused", "redis-replicas")


@pytest.mark.real
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(path.stem, marks=[pytest.mark.slow] if path.stem in SLOW_SUITE_PLANS else [])
        for path in PROGRAM_PLANS.values()
    ],
)
def test_third_party_program_has_expected_verdict(name: str, tmp_path: Path) -> None:
    first, *_ = name.split("-")
    required = REQUIRED_PROGRAMS.get(first, first)
    installs_itself = "packages:" in PROGRAM_PLANS[name].read_text()
    if not installs_itself and shutil.which(required) is None and not Path(required).is_dir():
        related_plans = [path for stem, path in PROGRAM_PLANS.items() if stem.startswith(first)]
        install_hint = re.search(
            r"From (Debian|PyPI|npm|conda-forge): .+", " ".join(map(Path.read_text, related_plans))
        )
        pytest.skip(f"{required} is not installed. {install_hint[0] if install_hint else ''}")
    assert run_until_conclusive(load_plan(PROGRAM_PLANS[name]), tmp_path).exit_code == 0


def test_node_that_has_only_opened_its_peer_port_has_no_wrong_port() -> None:
    source = "import socket, sys\nsocket.create_server(('127.0.0.1', int(sys.argv[2]))).accept()"
    system = {
        "command": [sys.executable, "-c", source, "{client}", "{peer}"],
        "ports": ["client", "peer"],
        "client": {"http": {"read": {"get": "/{key}"}, "write": {"put": "/{key}"}}},
        "startup_timeout": "3s",
    }
    with pytest.raises(InfrastructureError, match="nothing listens on port"):
        weaklink.run({"system": system, "nodes": 1, "driver": "live", "workload": "register"})


def test_wrong_port_and_missing_script_are_diagnosed(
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
        InfrastructureError, match=r"the node listens on port \d+ instead of its assigned port \d+"
    ):
        weaklink.run(plan)
    system["command"] = [sys.executable, "dead.py", "{client}"]
    with pytest.raises(
        InfrastructureError, match=r"cannot find dead.py in the working directory /"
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
    file = str(CLIENTS_DIR / command[-1])
    if file.endswith(".go"):
        subprocess.run(["go", "build", "-o", tmp_path / "client", file], check=True)
        file = str(tmp_path / "client")
    client = {"command": [*command[:-1], file], "operations": ["read", "write"]}
    system = ComponentSpec(plan.system.name, {**plan.system.options, "client": client})
    no_fault_plan = replace(plan, system=system, nemesis=(), rate=10, concurrency=3)
    assert run_until_conclusive(no_fault_plan, tmp_path).results["linearizable"].verdict == "valid"


def test_localhost_only_program_accepts_harness_clients(tmp_path: Path) -> None:
    source = """
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

class Private(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200 if self.client_address[0] == "127.0.0.1" else 403)
        self.end_headers()

HTTPServer(("", int(sys.argv[1])), Private).serve_forever()
"""
    options = {
        "files": {"private.py": source},
        "command": [sys.executable, "private.py", "{client}"],
        "client": {"http": {"read": {"get": "/"}}},
        "healthcheck": {"get": "/"},
        "startup_timeout": "10s",
    }

    def scenario() -> Any:
        assert (yield GetView()).up == {"n1", "n2", "n3"}

    run_scenario(
        LiveDriver(), scenario, system="program", system_options=options, directory=tmp_path
    )


WAIT_FOR_PEERS_SOURCE = """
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


WAIT_FOR_PEERS_SYSTEM = {
    "files": {"waits.py": WAIT_FOR_PEERS_SOURCE},
    "command": [sys.executable, "waits.py", "{address}", "{client}", "{peer}", "{peers}"],
    "ports": ["client", "peer"],
    "peer_format": "{address}:{peer}",
    "client": {"http": {"read": {"get": "/"}}},
}


def test_interdependent_nodes_restart_after_all_are_killed(tmp_path: Path) -> None:
    all_nodes = ("n1", "n2", "n3")

    def scenario() -> Any:
        yield InjectActions(tuple(map(KillNode, all_nodes)))
        started = yield InjectActions(tuple(map(StartNode, all_nodes)))
        assert [outcome.reason for outcome in started] == ["", "", ""]
        assert (yield GetView()).up == set(all_nodes)

    run_scenario(
        LiveDriver(),
        scenario,
        system="program",
        system_options=WAIT_FOR_PEERS_SYSTEM,
        directory=tmp_path,
    )


def test_relative_paths_are_resolved_inside_shell_commands(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    argv = ["sh", "-c", "exec python3 docs/examples/kvd.py --port {client} no/file ./{node}"]
    system = make_program(1, command=argv, client=WAIT_FOR_PEERS_SYSTEM["client"])
    address = NodeAddress("n1", "h", {"client": 1})
    launch = system.launch(address, {"n1": address}, "/f")
    assert launch.argv[2] == f"exec python3 {ROOT}/docs/examples/kvd.py --port 1 no/file ./n1"


def test_restart_waiting_for_peers_does_not_block_other_faults(tmp_path: Path) -> None:
    cut_links = tuple(link for other in ("n2", "n3") for link in (("n1", other), (other, "n1")))

    def scenario() -> Any:
        assert [
            outcome.applied
            for outcome in (yield InjectActions((DropLinks("cut", cut_links), KillNode("n1"))))
        ] == [True, True]
        # The node cannot finish starting until it reaches its peers.
        (started,) = yield InjectActions((StartNode("n1"),))
        assert started.applied
        (healed,) = yield InjectActions((HealLinks("cut"),))
        assert healed.applied

    run_end = run_scenario(
        LiveDriver(),
        scenario,
        system="program",
        system_options=WAIT_FOR_PEERS_SYSTEM,
        directory=tmp_path,
    ).driver_result
    assert (run_end.node_failures, run_end.infrastructure_errors) == ((), ())


def test_run_without_network_isolation_has_a_note(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(placement, "loopback_nat_unavailable_reason", lambda: "the kernel says no")

    def scenario() -> Any:
        yield WaitFor(0)

    options = {"system": "program", "system_options": WAIT_FOR_PEERS_SYSTEM, "directory": tmp_path}
    (note,) = run_scenario(LiveDriver(), scenario, **options).driver_result.notes
    assert note.code == NoteCode.NO_NETWORK_ISOLATION and "the kernel says no" in note.message


JOINING_NODE_SOURCE = """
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
    urllib.request.urlopen("http://" + first + "/seen").close()  # Exits on failure.
ThreadingHTTPServer((address, int(client)), Node).serve_forever()
"""


def test_nodes_join_bootstrap_node_once_it_is_ready(tmp_path: Path) -> None:
    options = {
        "files": {"joins.py": JOINING_NODE_SOURCE},
        "command": [sys.executable, "joins.py", "{address}", "{client}", "{n1}", "{data}/log"],
        "peer_format": "{address}:{client}",
        "join": {"get": "/join?{node}", "node": "n1"},
        "post_start": ["sh", "-c", 'echo all >> "$0"', str(tmp_path / "after")],
        "client": {"http": {"read": {"get": "/"}}},
    }

    def scenario() -> Any:
        assert (yield GetView()).up == {"n1", "n2", "n3"}

    run_scenario(
        LiveDriver(), scenario, system="program", system_options=options, directory=tmp_path
    )
    requested_paths = (tmp_path / "n1/data/log").read_text().split()
    assert {"/seen", "/join?n2", "/join?n3"} == set(requested_paths)
    assert (tmp_path / "after").read_text() == "all\n"
