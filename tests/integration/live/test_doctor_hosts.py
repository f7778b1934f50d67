"""Tests of `weaklink doctor` on remote hosts."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from tests.support.live.ssh_servers import SshTestServers, start_ssh_servers
from weaklink.harness.cli import main

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.needs("hosts: namespaces", "SSH server"),
    pytest.mark.xdist_group("sshds"),
]
Output = pytest.CaptureFixture[str]


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshTestServers]:
    with start_ssh_servers(tmp_path_factory.mktemp("sshds")) as started:
        yield started


@pytest.fixture
def login_args(servers: SshTestServers) -> list[str]:
    """Return the command-line arguments for logging in to the servers."""
    ssh_dir: Path = servers.home / ".ssh"
    options = (f"identity={ssh_dir}/id_ed25519", f"known_hosts={ssh_dir}/known_hosts")
    return [arg for option in options for arg in ("--set", f"driver_options.{option}")]


def test_doctor_reports_capabilities_of_each_host(
    servers: SshTestServers, login_args: list[str], capsys: Output
) -> None:
    assert main.main(["doctor", *servers.hosts[:2], *login_args, "--json"]) == 0
    output = [msgspec.json.decode(line) for line in capsys.readouterr().out.splitlines()]
    assert [host["host"] for host in output] == servers.hosts[:2]
    for host in output:
        assert host["probes"]["root"] == ["yes", "root"]
        assert "driver: sim" not in [row["name"] for row in host["features"]]
    assert not servers.wait_for_leftovers("")


def test_doctor_reports_unreachable_host_and_checks_the_others(
    servers: SshTestServers, login_args: list[str], capsys: Output
) -> None:
    unreachable_host = servers.hosts[0] + ":9"
    assert main.main(["doctor", unreachable_host, servers.hosts[1], *login_args]) == 255
    output = capsys.readouterr()
    assert unreachable_host in output.err and servers.hosts[1] in output.out


@pytest.mark.parametrize(
    "setting", ["driver_options.password=x", "identity", "driver_options.python"]
)
def test_invalid_login_setting_is_rejected(setting: str, capsys: Output) -> None:
    assert main.main(["doctor", "ssh://h", "--set", setting]) == 254
    assert f"--set {setting}" in capsys.readouterr().err
