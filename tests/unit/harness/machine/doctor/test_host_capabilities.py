"""Tests for probing a host's capabilities and reporting the available features."""

from __future__ import annotations

import os
from pathlib import Path

import msgspec
import pytest

from weaklink.harness.cli import main
from weaklink.harness.drivers.live.platforms import capability_probe
from weaklink.harness.machine.doctor import host_capabilities
from weaklink.harness.machine.doctor.host_capabilities import FeatureStatus, evaluate_features


def make_probe_results(**missing: str) -> dict[str, list[str]]:
    """Return probe results in which everything is available except the `missing` items."""
    results = {name: ["yes", f"{name} 1.0"] for name in capability_probe.PROBES}
    return results | {name.replace("_", "-"): ["no", detail] for name, detail in missing.items()}


def find_row(name: str, table: list[FeatureStatus]) -> FeatureStatus:
    return next(r for r in table if r.name == name)


def test_fully_equipped_host_has_every_capability() -> None:
    assert all(r.available and not r.install_hints for r in evaluate_features(make_probe_results()))


def test_missing_program_is_reported_with_install_command() -> None:
    row = find_row(
        "system: etcd", evaluate_features(make_probe_results(etcd="etcd is not installed"))
    )
    assert row == FeatureStatus(
        host_capabilities.DATABASES_GROUP,
        "system: etcd",
        False,
        "etcd is not installed",
        ("apt-get install etcd-server",),
    )


def test_each_missing_database_dependency_has_a_remedy() -> None:
    row = find_row(
        "system: zookeeper-server", evaluate_features(make_probe_results(java="x", kazoo="y"))
    )
    assert row.install_hints == (
        "apt-get install default-jre-headless",
        host_capabilities.pip_install_command("kazoo"),
    )


def test_namespaces_need_no_root_if_kernel_allows() -> None:
    assert find_row(
        "hosts: namespaces", evaluate_features(make_probe_results(root="user 1000"))
    ).available
    denied = dict.fromkeys(("networks", "networks_as_local"), "Operation not permitted")
    table = evaluate_features(make_probe_results(root="user 1000", **denied))
    assert not find_row("hosts: namespaces", table).available
    assert "relays can partition programs" in find_row("network isolation", table).fallback
    assert find_row("driver: live, hosts: local", table).available


def test_partitions_on_remote_host_require_root() -> None:
    table = evaluate_features(make_probe_results(root="user 1000"), is_controller=False)
    assert not find_row("partitions (nftables)", table).available


def test_missing_netem_is_reported_with_its_fallback() -> None:
    row = find_row(
        "packet delay (netem)",
        evaluate_features(make_probe_results(netem="Specified qdisc kind is unknown.")),
    )
    assert row == FeatureStatus(
        host_capabilities.FAULTS_GROUP,
        "packet delay (netem)",
        False,
        "Specified qdisc kind is unknown.",
        ("a kernel with sch_netem, ifb, cls_flower and act_mirred, and iproute2",),
        "NFQUEUE delays and reorders packets; a database's packets cannot be duplicated",
    )


def test_remote_host_needs_no_client_libraries_or_controller_capabilities() -> None:
    table = evaluate_features(
        make_probe_results(kazoo="no", httpx="no", redis="no"), is_controller=False
    )
    assert all(r.available for r in table)
    assert [r.name for r in table if r.group == host_capabilities.DRIVERS_GROUP] == ["SSH server"]


def test_every_requirement_has_a_probe() -> None:
    needs = [need for ability in host_capabilities.HOST_FEATURES for need in ability.prerequisites]
    needs += [
        need
        for program_needs in host_capabilities.DATABASE_PROGRAMS.values()
        for need in program_needs
    ]
    needs += list(host_capabilities.CLIENT_LIBRARIES.values())
    names = {need.name for need in needs}
    assert names <= capability_probe.PROBES.keys()


@pytest.mark.slow
def test_probe_reports_missing_program_without_raising(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nonexistent")
    monkeypatch.setattr(capability_probe, "search_path", lambda: "/nonexistent")
    results = capability_probe.probe_host()
    assert results.keys() == capability_probe.PROBES.keys()
    assert results["etcd"] == ["no", "etcd is not installed"]


@pytest.mark.slow
def test_doctor_probes_local_host_without_leaking_namespaces(
    capsys: pytest.CaptureFixture[str],
) -> None:
    before = list_namespaces()
    assert main.main(["doctor", "--json"]) == 0
    output = msgspec.json.decode(capsys.readouterr().out)
    assert output["probes"]["root"][0] == ("yes" if os.geteuid() == 0 else "no")
    assert list_namespaces() == before
    assert main.main(["doctor"]) == 0
    text = capsys.readouterr().out
    assert "Drivers and hosts" in text and "hosts: namespaces" in text


def list_namespaces() -> set[str]:
    directory = Path("/run/netns")
    return set(os.listdir(directory)) if directory.exists() else set()


def test_feature_that_needs_linux_has_no_install_hint() -> None:
    table = evaluate_features(make_probe_results(nft=host_capabilities.NEEDS_LINUX))
    row = find_row("network isolation", table)
    assert (row.available, row.detail, row.install_hints) == (False, "needs Linux", ())
