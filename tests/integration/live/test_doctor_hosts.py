"""The doctor at remote hosts: what they can do, and what is said of those that cannot be used."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from tests.support.live.ssh_servers import Sshds, sshds
from weaklink.harness.cli import main

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.needs("hosts: namespaces", "being such a host"),
    pytest.mark.xdist_group("sshds"),
]
Output = pytest.CaptureFixture[str]


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshds]:
    with sshds(tmp_path_factory.mktemp("sshds")) as made:
        yield made


@pytest.fixture
def login(servers: Sshds) -> list[str]:
    """Words of a command that can log in on them."""
    home: Path = servers.home / ".ssh"
    options = (f"identity={home}/id_ed25519", f"known_hosts={home}/known_hosts")
    return [word for option in options for word in ("--set", f"driver_options.{option}")]


def test_each_host_says_what_it_can_do(servers: Sshds, login: list[str], capsys: Output) -> None:
    assert main.main(["doctor", *servers.hosts[:2], *login, "--json"]) == 0
    said = [msgspec.json.decode(line) for line in capsys.readouterr().out.splitlines()]
    assert [host["host"] for host in said] == servers.hosts[:2]
    for host in said:
        assert host["seen"]["root"] == ["yes", "root"]
        assert "driver: sim" not in [row["what"] for row in host["able"]]
    assert not servers.left("")


def test_a_host_that_cannot_be_used_is_named_and_the_others_are_looked_at(
    servers: Sshds, login: list[str], capsys: Output
) -> None:
    nobody = servers.hosts[0] + ":9"
    assert main.main(["doctor", nobody, servers.hosts[1], *login]) == 255
    said = capsys.readouterr()
    assert nobody in said.err and servers.hosts[1] in said.out


@pytest.mark.parametrize("word", ["driver_options.password=x", "identity", "driver_options.python"])
def test_what_is_no_way_to_log_in_is_refused(word: str, capsys: Output) -> None:
    assert main.main(["doctor", "ssh://h", "--set", word]) == 254
    assert f"--set {word}" in capsys.readouterr().err
