"""Tests on hosts like those of a cloud: behind one-to-one NAT, with a user who has sudo."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from msgspec.structs import replace

from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.live.ssh_servers import USER_IDS, SshTestServers, run_checked, start_ssh_servers
from tests.support.paths import ROOT
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build.build import load_plan
from weaklink.harness.cli.main import main
from weaklink.harness.plan.lookup import find_bundled_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.xdist_group("sshd"),
    pytest.mark.needs("hosts: [ssh://...]", "SSH server", "hosts: namespaces"),
    pytest.mark.skipif(not Path("/etc/sudoers").exists(), reason="apt-get install sudo"),
]

KVD_PLAN = ROOT / "docs/examples/kvd.yaml"
RAFT_PLAN = {
    "system": "raft",
    "driver": "live",
    "workload": "register",
    "nemesis": [{"fault": "partition", "targets": "leader", "at": "1s", "duration": "3s"}],
    "time_limit": "5s",
    "rate": 30,
}


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshTestServers]:
    with start_ssh_servers(tmp_path_factory.mktemp("sshds"), behind_nat=True) as started:
        yield started


@pytest.fixture
def sshd(
    servers: SshTestServers, run_token: str, monkeypatch: pytest.MonkeyPatch
) -> Iterator[SshTestServers]:
    """Yield the servers, and then check that nothing is left on them."""
    monkeypatch.setenv("HOME", str(servers.home))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    monkeypatch.chdir(ROOT)
    yield servers
    assert servers.wait_for_leftovers(run_token) == {}


def place(plan: Plan, hosts: list[str], *, sudo: bool) -> Plan:
    return replace(plan, hosts=tuple(hosts), driver_options={"sudo": sudo}, seed=3)


def test_tutorial_program_is_uploaded_and_partitioned(sshd: SshTestServers, tmp_path: Path) -> None:
    source = yaml.safe_load(KVD_PLAN.read_text().replace("${BUG:-}", ""))
    # These two run on the controller, which cannot reach the private addresses.
    source["system"]["healthcheck"] = {"command": ["bash", "-c", ": </dev/tcp/{address}/{client}"]}
    source["system"]["post_start"] = {"get": "/health", "node": "n1"}
    plan = place(load_plan(source), sshd.list_urls("admin"), sudo=True)
    result = run_until_conclusive(plan, tmp_path)
    assert result.exit_code == 0
    assert result.directory
    manifest = (result.directory / "uploads.txt").read_text().splitlines()
    assert manifest[1:] == [f"  uploaded  {ROOT}/docs/examples/kvd.py"]
    # The user must remain able to delete the cache.
    owners = {path.stat().st_uid for path in sshd.locate(1, "/home/admin").glob("**/")}
    assert owners == {USER_IDS["admin"]}


def test_startup_error_names_the_downloaded_log(
    sshd: SshTestServers, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = ["run", str(KVD_PLAN), "--driver", "live", "--results-dir", str(tmp_path)]
    arguments += ["--hosts", ",".join(sshd.list_urls("root")), "--set", "system.command.1=-mabsent"]
    assert main(arguments) == 255
    (path,) = re.findall(r"full log is in (\S+)", capsys.readouterr().out)
    assert "absent" in Path(path).read_text()


@pytest.mark.parametrize("sudo", [False, True], ids=["proxies", "packet filter"])
def test_bundled_system_passes(sshd: SshTestServers, tmp_path: Path, sudo: bool) -> None:
    plan = place(load_plan(RAFT_PLAN), sshd.list_urls("admin"), sudo=sudo)
    assert run_until_conclusive(plan, tmp_path).exit_code == 0


@pytest.mark.needs("system: etcd")
def test_database_passes(sshd: SshTestServers, tmp_path: Path) -> None:
    plan = load_plan(find_bundled_plan("databases/etcd-faults"))
    plan = place(plan, sshd.list_urls("admin"), sudo=True)
    assert run_until_conclusive(plan, tmp_path).exit_code == 0


@pytest.mark.needs("system: redis")
def test_clients_translate_the_address_from_a_sentinel(
    sshd: SshTestServers, tmp_path: Path
) -> None:
    plan = load_plan(
        {"system": "redis", "driver": "live", "workload": "set", "time_limit": "3s", "rate": 30}
    )
    plan = place(plan, sshd.list_urls("admin"), sudo=False)
    assert run_until_conclusive(plan, tmp_path).exit_code == 0


@pytest.mark.parametrize(
    ("user", "sudo", "code"),
    [
        ("admin", False, ErrorCode.NETWORK_FAULTS_UNAVAILABLE),
        ("guest", True, ErrorCode.SUDO_FAILED),
    ],
    ids=["not requested", "needs a password"],
)
def test_run_without_usable_sudo_is_an_error(
    sshd: SshTestServers, tmp_path: Path, user: str, sudo: bool, code: ErrorCode
) -> None:
    plan = place(load_plan(KVD_PLAN), sshd.list_urls(user), sudo=sudo)
    with pytest.raises(InfrastructureError, match=r"driver_options\.sudo") as error:
        run_plan(plan, RunOptions(results_dir=tmp_path))
    assert error.value.code is code


def test_separate_private_networks_are_an_error(sshd: SshTestServers, tmp_path: Path) -> None:
    plan = place(load_plan(RAFT_PLAN), sshd.list_urls("admin"), sudo=False)
    route = ("ip", "-n", sshd.namespaces[0], "route")
    run_checked(*route, "add", "unreachable", sshd.private_addresses[2])
    try:
        with pytest.raises(InfrastructureError) as error:
            run_plan(plan, RunOptions(results_dir=tmp_path))
    finally:
        run_checked(*route, "del", sshd.private_addresses[2])
    assert error.value.code is ErrorCode.NAT_UNSUPPORTED


def test_killed_controller_leaves_nothing_of_root(
    sshd: SshTestServers, run_token: str, tmp_path: Path
) -> None:
    command = [str(Path(sys.executable).with_name("weaklink")), "run", str(KVD_PLAN)]
    command += ["--hosts", ",".join(sshd.list_urls("admin")), "--time-limit", "60s"]
    command += ["--set", "driver_options.sudo=true", "--results-dir", str(tmp_path)]
    with subprocess.Popen(command) as process:
        try:
            while "rules on 1" not in sshd.wait_for_leftovers(run_token, 0.2):
                assert process.poll() is None
        finally:
            process.kill()
    assert sshd.wait_for_leftovers(run_token) == {}
