"""What is said of a machine, from what was found there; and that looking leaves nothing behind."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import msgspec
import pytest

from weaklink.harness.cli import main
from weaklink.harness.drivers.live.hosts import probe
from weaklink.harness.runner import host_capabilities
from weaklink.harness.runner.host_capabilities import Row, rows


def everything(**but: str) -> dict[str, list[str]]:
    """Findings of a machine that has all there is, except what is named."""
    found = {name: ["yes", f"{name} 1.0"] for name in probe.LOOKS}
    return found | {name.replace("_", "-"): ["no", seen] for name, seen in but.items()}


def row(what: str, found: list[Row]) -> Row:
    return next(r for r in found if r.what == what)


def test_a_machine_that_has_all_lacks_nothing() -> None:
    assert all(r.able and not r.cures for r in rows(everything()))


def test_what_is_missing_is_named_with_its_cure() -> None:
    found = row("system: etcd", rows(everything(etcd="etcd is not installed")))
    assert found == Row(
        host_capabilities.DATABASES,
        "system: etcd",
        False,
        "etcd is not installed",
        ("apt-get install etcd-server",),
        install_commands=("apt-get install etcd-server",),
    )


def test_every_missing_thing_of_a_database_has_its_cure() -> None:
    found = row("system: zookeeper-server", rows(everything(java="x", kazoo="y")))
    assert found.cures == (
        "apt-get install default-jre-headless",
        host_capabilities.pip("kazoo"),
    )


def test_library_is_installed_for_the_python_that_asks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "executable", str(Path.cwd() / ".venv" / "bin" / "python"))
    assert host_capabilities.pip("kazoo") == ".venv/bin/python -m pip install kazoo"
    monkeypatch.setattr(sys, "executable", "/opt/python")
    assert host_capabilities.pip("kazoo") == "/opt/python -m pip install kazoo"


def test_networks_take_no_root_where_the_kernel_allows_it() -> None:
    assert row("hosts: namespaces", rows(everything(root="user 1000"))).able
    refusal = dict.fromkeys(("networks", "networks_as_local"), "Operation not permitted")
    found = rows(everything(root="user 1000", **refusal))
    assert not row("hosts: namespaces", found).able
    assert "relays cut programs off" in row("networks of programs and databases", found).less
    assert row("driver: live, hosts: local", found).able


def test_another_host_takes_root_to_cut_its_links() -> None:
    found = rows(everything(root="user 1000"), is_controller=False)
    assert not row("partitions by nft", found).able


def test_a_kernel_without_netem_says_what_delays_messages_instead() -> None:
    found = row("delays by netem", rows(everything(netem="Specified qdisc kind is unknown.")))
    assert found == Row(
        host_capabilities.FAULTS,
        "delays by netem",
        False,
        "Specified qdisc kind is unknown.",
        ("a kernel with sch_netem, ifb, cls_flower and act_mirred, and iproute2",),
        "bundled systems: the harness's proxy; databases: none",
    )


def test_a_host_needs_no_client_library_and_starts_no_worlds() -> None:
    found = rows(everything(kazoo="no", httpx="no", redis="no"), is_controller=False)
    assert all(r.able for r in found)
    assert [r.what for r in found if r.group == host_capabilities.WORLDS] == ["being such a host"]


def test_every_need_is_something_that_is_looked_for() -> None:
    needs = [need for ability in host_capabilities.ABILITIES for need in ability.needs]
    needs += [need for of_one in host_capabilities.PROGRAMS.values() for need in of_one]
    needs += list(host_capabilities.LIBRARIES.values())
    names = {need.name for need in needs}
    assert names <= probe.LOOKS.keys()


def test_a_program_that_is_not_there_is_no_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nonexistent")
    monkeypatch.setattr(probe, "BESIDE_PATH", ("/nonexistent",))
    found = probe.probe()
    assert found.keys() == probe.LOOKS.keys()
    assert found["etcd"] == ["no", "etcd is not installed"]


def test_this_machine_is_looked_at_and_nothing_is_left(
    capsys: pytest.CaptureFixture[str],
) -> None:
    before = namespaces()
    assert main.main(["doctor", "--json"]) == 0
    said = msgspec.json.decode(capsys.readouterr().out)
    assert said["seen"]["root"][0] == ("yes" if os.geteuid() == 0 else "no")
    assert namespaces() == before
    assert main.main(["doctor"]) == 0
    shown = capsys.readouterr().out
    assert "Where plans run" in shown and "hosts: namespaces" in shown


def namespaces() -> set[str]:
    folder = Path("/run/netns")
    return set(os.listdir(folder)) if folder.exists() else set()
