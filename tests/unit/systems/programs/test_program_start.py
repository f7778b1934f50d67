"""Tests for the ways in which programs learn about their cluster, and for the default driver."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.programs import REGISTER_CLIENT, make_program, option_errors
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.options import convert_options
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.driver_providers import is_driver_installed
from weaklink.harness.interfaces.driver_kind import DriverKind
from weaklink.harness.interfaces.external_system import ExternalSystem, LaunchSpec
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.systems.programs.program import ProgramSystem
from weaklink.systems.programs.service_options import ServicesOptions
from weaklink.systems.programs.system import ServicesSystem

RELAY_OFFSET = 100


def make_store(**options: Any) -> ProgramSystem:
    return make_program(**{"command": ["x", "{client}"], "client": REGISTER_CLIENT, **options})


def make_services(**services: Any) -> ServicesSystem:
    return ServicesSystem(0, convert_options(ServicesOptions, {"services": services}))


def launch(system: ExternalSystem, node: str, *, with_relays: bool = False) -> LaunchSpec:
    """Launch a node of a cluster that has the ports 1, 2, 3 and so on."""

    def list_addresses(offset: int) -> dict[str, NodeAddress]:
        return {
            name: NodeAddress(name, "h", {"client": offset + number})
            for number, name in enumerate(all_node_ids(system), 1)
        }

    routes = list_addresses(RELAY_OFFSET if with_relays else 0)
    return system.launch(list_addresses(0)[node], routes, "/node")


def test_file_lists_the_cluster_as_json() -> None:
    store = make_store(
        command=["x", "{index}", "{cwd}/cluster.json"],
        files={"cluster.json": '{"nodes": [{cluster}]}'},
        lists={"cluster": {"format": '{"id": {index}, "zone": "{zone}", "port": {client}}'}},
        per_node={"zone": {"default": "a", "n3": "b"}},
    )
    spec = launch(store, "n2")
    assert spec.argv == ("x", "1", "/node/data/cluster.json")
    assert json.loads(spec.files["cluster.json"])["nodes"] == [
        {"id": 0, "zone": "a", "port": 1},
        {"id": 1, "zone": "a", "port": 2},
        {"id": 2, "zone": "b", "port": 3},
    ]


def test_each_peer_becomes_several_arguments() -> None:
    lists = {"others": {"of": "peers", "format": ["--peer", "{node}'s port", "{client}"]}}
    store = make_store(command=["x", "{client}", "{others}", "last"], lists=lists)
    expected = ("x", "2", "--peer", "n1's port", "1", "--peer", "n3's port", "3", "last")
    assert launch(store, "n2").argv == expected
    alone = make_store(nodes=1, command=["x", "{client}", "{others}"], lists=lists)
    assert launch(alone, "n1").argv == ("x", "1")


def test_node_that_looks_up_its_port_finds_no_relay_there() -> None:
    looks_up = make_store(command=["x", "{members}"], peer_format="{client}")
    assert launch(looks_up, "n2", with_relays=True).argv == ("x", "101,2,103")
    is_told = make_store(command=["x", "{client}", "{members}"], peer_format="{client}")
    assert launch(is_told, "n2", with_relays=True).argv == ("x", "2", "101,102,103")


def test_cwd_is_the_directory_in_which_the_node_runs(tmp_path: Path) -> None:
    store = make_store(command=["x", "{client}", "{data}", "{cwd}"])
    assert launch(store, "n1").argv[-1] == "/node"
    store = make_store(command=["x", "{client}", "{cwd}"], cwd=str(tmp_path))
    assert launch(store, "n1").argv[-1] == str(tmp_path.resolve())


def test_plan_may_define_or_capture_its_own_index() -> None:
    command = ["x", "{client}", "{index}"]
    defined = make_store(command=command, per_node={"index": {"default": "mine"}})
    assert launch(defined, "n1").argv[-1] == "mine"
    captured = make_store(command=command, form={"post": "/", "capture": {"index": "at"}})
    assert launch(captured, "n1").argv[-1] == ""


def test_nodes_share_localhost_unless_they_have_a_common_port() -> None:
    distinct = make_store(command=["x"], ports={"client": [81, 82, 83, 84]})
    assert distinct.node_settings.fixed_ports["n3"] == {"client": 83}
    assert distinct.node_settings.share_localhost
    common = make_store(command=["x"], ports={"client": [81, 82, 83], "peer": 90})
    assert not common.node_settings.share_localhost
    web = {"command": ["x"], "ports": {"client": 80}}
    services = make_services(a=web, b=web)
    assert not services.node_settings.share_localhost


@pytest.mark.parametrize(
    ("options", "path", "code"),
    [
        ({"ports": {"client": [81, 82]}}, "ports.client", "out-of-range"),
        ({"ports": {"client": 81, "peer": 81}}, "ports.peer", "conflict"),
        ({"ports": {"client": 70000}}, "ports", "invalid-value"),
        ({"ports": {"client": "{number}"}}, "ports", "invalid-value"),
        ({"ports": {"http": 80}}, "ports", "invalid-value"),
        ({"ports": 8080}, "ports", "invalid-value"),
        ({"hostname": "node"}, "hostname", "conflict"),
        ({"hostname": "a\n192.0.2.1 b{index}"}, "hostname", "invalid-value"),
        ({"hostname": "node{client}"}, "hostname", "unknown-name"),
        ({"lists": {"peers": {"format": "{node}"}}}, "lists.peers", "conflict"),
        ({"lists": {"a": {"format": ["{prot}"]}}}, "lists.a.format.0", "unknown-name"),
        ({"lists": {"a": {"format": "{node}", "of": "db"}}}, "lists.a.of", "unknown-name"),
    ],
)
def test_invalid_option_is_located(options: dict[str, Any], path: str, code: str) -> None:
    assert option_errors(lambda: make_store(**options)) == [(path, code)]


def test_service_finds_its_address_in_a_shared_file() -> None:
    files = {"cluster": "{store} {store_port}"}
    system = make_services(
        store={"command": ["x"], "url": "{address}:{client}", "files": files},
        front={"command": ["x", "{client}"], "files": files, "client": REGISTER_CLIENT},
    )
    assert launch(system, "store1", with_relays=True).files == {"cluster": "h:2 2"}
    assert launch(system, "front1", with_relays=True).files == {"cluster": "h:102 102"}


def test_service_lists_the_nodes_of_another_and_starts_after_it() -> None:
    system = make_services(
        front={
            "command": ["x", "{client}", "{shards}", "{store2_host}:{store2_port}"],
            "lists": {"shards": {"of": "store", "format": "{index}@{client}", "separator": ";"}},
        },
        store={"command": ["x", "{client}"], "replicas": 2},
    )
    assert launch(system, "front1").argv == ("x", "1", "0@2;1@3", "h:3")
    assert system.startup_stages() == [["store1", "store2"], ["front1"]]


@pytest.mark.parametrize(
    ("options", "path", "code"),
    [
        ({"environment": {"URL": "{worker}"}}, "environment", "missing-port-placeholder"),
        (
            {"lists": {"a": {"of": "worker", "format": "{client}"}}},
            "lists.a.format",
            "unknown-name",
        ),
        ({"lists": {"a": {"of": "wroker", "format": "{node}"}}}, "lists.a.of", "unknown-name"),
        ({"hostname": "box"}, "hostname", "conflict"),
    ],
)
def test_reference_to_missing_address_is_rejected(
    options: dict[str, Any], path: str, code: str
) -> None:
    worker = {"command": ["x"], "hostname": "box"}
    api = {"command": ["x", "{client}"], **options}
    errors = option_errors(lambda: make_services(worker=worker, api=api))
    assert errors == [(f"services.api.{path}", code)]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["-cp", "out:lib/a.jar:none.jar"], ["-cp", "@/out:@/lib/a.jar:none.jar"]),
        (["-classpath", ".:lib/*:/opt/b.jar"], ["-classpath", "@:@/lib/*:/opt/b.jar"]),
        (["--class-path=out"], ["--class-path=@/out"]),
        (["exec java -cp 'out:lib/*' Main"], ["exec java -cp '@/out:@/lib/*' Main"]),
        (["--data", "out", "--log", "new.js"], ["--data", "out", "--log", "new.js"]),
    ],
)
def test_class_path_is_valid_in_the_nodes_directory(
    arguments: list[str], expected: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("out").mkdir()
    Path("lib").mkdir()
    Path("lib/a.jar").touch()
    argv = launch(make_store(command=["java", *arguments, "{client}"]), "n1").argv
    assert list(argv[1:-1]) == [argument.replace("@", str(Path.cwd())) for argument in expected]


def make_plan(command: list[str], **options: Any) -> dict[str, Any]:
    system = {"command": [*command, "{client}"], "client": REGISTER_CLIENT, **options}
    return {"system": system, "workload": "register"}


@pytest.mark.parametrize(
    ("command", "is_python"),
    [
        (["python3", "store.py"], True),
        (["./tool"], True),
        (["env", "A=1", "./tool"], True),
        (["sh", "-c", "cd . && exec python3 -m store"], True),
        (["./start"], True),
        ([".venv/bin/gunicorn"], True),
        (["tool-that-is-not-installed"], True),
        (["cat", "store.js"], False),
        (["./not-built-yet", "--hook", "hook.py"], False),
        (["sh", "java.sh"], False),
    ],
)
def test_only_python_is_simulated_by_default(
    command: list[str], is_python: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("tool").write_text("#!/usr/bin/env python3\n")
    Path("start").write_text("#!/bin/sh\nexec ./tool\n")
    Path("java.sh").write_text("# Needs no python.\ntest -f java.sh && exec java Main\n")
    is_simulated = is_python and is_driver_installed(DriverKind.PROCESS_SIM)
    assert load_plan(make_plan(command)).driver == ("sim" if is_simulated else "live")


def test_system_that_cannot_be_simulated_runs_live_unless_the_plan_insists() -> None:
    named_hosts = make_plan(["python3"], hostname="node{index}")
    for plan in (named_hosts, {"system": "etcd", "workload": "register"}):
        assert load_plan(plan).driver == "live"
        with pytest.raises(PlanError, match="use `driver: live`"):
            load_plan(plan, ["driver=sim"])
