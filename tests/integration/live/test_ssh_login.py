"""Tests of SSH login, host key verification and their one-line error messages."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.support.live.ssh_servers import (
    SFTP_CONFIG,
    SshTestServers,
    generate_key,
    run_checked,
    start_ssh_servers,
)
from tests.support.paths import ROOT
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.cli import main
from weaklink.harness.drivers.live.platforms.ssh import auth, code_archive, sessions
from weaklink.harness.drivers.live.platforms.ssh.hosts import SshHost
from weaklink.harness.plan.ssh_target import SshOptions, parse_ssh_target

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.xdist_group("sshd"),
    pytest.mark.needs("hosts: [ssh://...]", "SSH server", "hosts: namespaces"),
]

FAKE_PYTHON_SCRIPT = """\
#!/bin/sh
exec /usr/bin/env python3 -c "
import sys, sysconfig
{how}
exec(sys.stdin.read())"
"""


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshTestServers]:
    with start_ssh_servers(tmp_path_factory.mktemp("sshds")) as started:
        yield started


@pytest.fixture
def sshd(
    servers: SshTestServers, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> SshTestServers:
    """Return the servers, with HOME set to a fresh copy of their key and known_hosts."""
    home = tmp_path / "home"
    subprocess.run(["cp", "-r", servers.directory / "home", home], check=True)
    servers.home = home
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    return servers


def fetch_host_ip(address: str, options: SshOptions = SshOptions()) -> str:  # noqa: B008
    """Connect to a host and return the IP address that it reports."""

    async def connect() -> str:
        host = SshHost(parse_ssh_target(address), options, Path("/nowhere"), "t" * 12, str)
        try:
            await host.connect(code_archive.build_agent_archives("raft"))
            return (await host.run(["hostname", "-I"])).stdout.decode().strip()
        finally:
            await host.close()

    return asyncio.run(connect())


def login_error(address: str, options: SshOptions = SshOptions()) -> str:  # noqa: B008
    """Return the one-line error from connecting to a host, without its address prefix."""
    with pytest.raises(InfrastructureError) as error:
        fetch_host_ip(address, options)
    assert str(error.value).startswith(f"{address}: ")
    assert "\n" not in str(error.value)
    return str(error.value)[len(address) + 2 :]


def test_hosts_do_not_see_the_files_of_the_controller(sshd: SshTestServers) -> None:
    ssh = ["ssh", "-F", "none", "-i", f"{sshd.home}/.ssh/id_ed25519"]
    ssh += [f"-oUserKnownHostsFile={sshd.home}/.ssh/known_hosts", sshd.hosts[0]]
    listing = f"ls -d /etc {__file__} {pytest.__file__} {sshd.home}; true"
    assert run_checked(*ssh, listing).split() == ["/etc"]


@pytest.mark.slow
def test_login_to_known_host_uses_default_key(sshd: SshTestServers) -> None:
    assert fetch_host_ip(sshd.hosts[0]) == sshd.addresses[0]
    assert sshd.wait_for_leftovers("t" * 12) == {}


def test_cached_archives_are_not_uploaded_again(sshd: SshTestServers) -> None:
    fetch_host_ip(sshd.hosts[1])
    files = {p: p.stat().st_ino for p in sshd.locate(2, "/root/.cache/weaklink").iterdir()}
    with sshd.reconfigure(2, ""):  # Without SFTP.
        assert fetch_host_ip(sshd.hosts[1]) == sshd.addresses[1]
    assert {p: p.stat().st_ino for p in sshd.locate(2, "/root/.cache/weaklink").iterdir()} == files


def test_missing_sftp_error_explains_the_fix(sshd: SshTestServers) -> None:
    with sshd.reconfigure(3, "SetEnv XDG_CACHE_HOME=/root/empty\n"):
        message = login_error(sshd.hosts[2])
    assert message == (
        "the SSH server does not provide SFTP, which is needed to upload files: "
        "add `Subsystem sftp internal-sftp` to the host's sshd_config"
    )


def test_one_session_at_a_time_suffices(sshd: SshTestServers) -> None:
    # This SFTP server outlives its channel, so the next session is refused at first.
    config = "MaxSessions 1\nSubsystem sftp /usr/lib/openssh/sftp-server && sleep 0.5\n"
    with sshd.reconfigure(3, f"{config}SetEnv XDG_CACHE_HOME=/root/one-session\n"):
        assert fetch_host_ip(sshd.hosts[2]) == sshd.addresses[2]


def test_refusal_of_every_session_names_the_setting(
    sshd: SshTestServers, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sessions, "_RETRY_DELAYS_S", (0,))
    with sshd.reconfigure(3, "MaxSessions 0\n"):
        assert "check MaxSessions" in login_error(sshd.hosts[2])


@pytest.mark.parametrize("recovers", [True, False])
def test_server_that_is_full_is_tried_again(
    recovers: bool, sshd: SshTestServers, monkeypatch: pytest.MonkeyPatch
) -> None:
    def occupy_the_only_slot() -> socket.socket:
        while True:  # The probe that awaited the server's start may still hold it.
            connection = socket.create_connection((sshd.addresses[2], 22))
            if connection.recv(100).startswith(b"SSH-"):
                return connection
            connection.close()
            time.sleep(0.01)

    def wait(delay_s: float) -> None:
        if recovers:
            occupant.close()
            time.sleep(delay_s)

    monkeypatch.setattr(auth, "time", SimpleNamespace(sleep=wait, time=time.time))
    with sshd.reconfigure(3, SFTP_CONFIG + "MaxStartups 1\n"), occupy_the_only_slot() as occupant:
        if recovers:
            assert fetch_host_ip(sshd.hosts[2]) == sshd.addresses[2]
        else:
            assert "MaxStartups" in login_error(sshd.hosts[2])


def test_server_that_restarts_is_tried_again(
    sshd: SshTestServers, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = SimpleNamespace(sleep=lambda _: sshd.start_server(3), time=time.time)
    monkeypatch.setattr(auth, "time", clock)
    sshd.stop_host(3)
    assert fetch_host_ip(sshd.hosts[2]) == sshd.addresses[2]


def test_login_shell_output_is_ignored(sshd: SshTestServers) -> None:
    fetch_host_ip(sshd.hosts[2])
    greeting = "ForceCommand sh -c 'echo hello; echo there >&2; eval \"$SSH_ORIGINAL_COMMAND\"'\n"
    with sshd.reconfigure(3, SFTP_CONFIG + greeting):
        assert fetch_host_ip(sshd.hosts[2]) == sshd.addresses[2]


def test_rejected_key_is_reported(sshd: SshTestServers) -> None:
    wrong_key = sshd.home / "wrong"
    run_checked("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(wrong_key))
    message = login_error(sshd.hosts[0], SshOptions(identity=str(wrong_key)))
    assert message.startswith(f"authentication as root failed with {wrong_key} SHA256:")
    assert message.endswith("add one of these public keys to ~/.ssh/authorized_keys on the host")


def test_passphrase_protected_key_requires_ssh_agent(
    sshd: SshTestServers, monkeypatch: pytest.MonkeyPatch
) -> None:
    key = sshd.home / ".ssh/id_ed25519"
    run_checked("ssh-keygen", "-q", "-p", "-N", "secret words", "-f", str(key))
    assert "there is no key to log in with (" in (message := login_error(sshd.hosts[0]))
    assert f"{key} is locked by a passphrase: ssh-add it first" in message
    agent = subprocess.Popen(
        ["ssh-agent", "-D", "-a", str(sshd.home / "agent")], stdout=subprocess.DEVNULL
    )
    try:
        while not (sshd.home / "agent").exists():
            time.sleep(0.01)
        run_checked("ssh-keygen", "-q", "-p", "-P", "secret words", "-N", "", "-f", str(key))
        monkeypatch.setenv("SSH_AUTH_SOCK", str(sshd.home / "agent"))
        run_checked("ssh-add", "-q", str(key))
        key.unlink()
        assert fetch_host_ip(sshd.hosts[0]) == sshd.addresses[0]
        monkeypatch.delenv("SSH_AUTH_SOCK")
        (sshd.home / ".ssh/config").write_text(
            f"IdentityAgent {sshd.home}/agent\nIdentitiesOnly yes\nIdentityFile {key}.pub\n"
        )
        assert fetch_host_ip(sshd.hosts[0]) == sshd.addresses[0]
        Path(f"{key}.pub").write_text(sshd.public_host_key(1))
        assert "there is no key to log in with" in login_error(sshd.hosts[0])
    finally:
        agent.kill()
        agent.wait()


def test_unknown_host_is_rejected_unless_explicitly_accepted(sshd: SshTestServers) -> None:
    known_hosts = sshd.home / ".ssh/known_hosts"
    known_hosts.write_text("")
    message = login_error(sshd.hosts[0])
    assert message.startswith("its host key ssh-ed25519 SHA256:")
    assert (
        f"is not known: verify the fingerprint, then run ssh-keyscan {sshd.addresses[0]}" in message
    )
    assert f">> {known_hosts} (or set accept_unknown_hosts: true" in message
    assert fetch_host_ip(sshd.hosts[0], SshOptions(accept_unknown_hosts=True)) == sshd.addresses[0]
    assert known_hosts.read_text() == ""  # An accepted key is not saved.


@pytest.mark.parametrize("accept", [False, True])
def test_changed_host_key_is_always_rejected(sshd: SshTestServers, accept: bool) -> None:
    known_hosts = sshd.home / ".ssh/known_hosts"
    known_hosts.write_text(f"{sshd.addresses[0]} {sshd.public_host_key(2)}\n")
    message = login_error(sshd.hosts[0], SshOptions(accept_unknown_hosts=accept))
    assert message.startswith("the host key has changed: it was ssh-ed25519 SHA256:")
    assert message.endswith(f"ssh-keygen -R '{sshd.addresses[0]}' -f {known_hosts}")


def test_known_hosts_and_identity_files_are_configurable(sshd: SshTestServers) -> None:
    ssh = sshd.home / ".ssh"
    known_hosts = sshd.home / "hosts"
    key = sshd.home / "key"
    (ssh / "known_hosts").rename(known_hosts)
    (ssh / "id_ed25519").rename(key)
    options = SshOptions(identity=str(key), known_hosts=str(known_hosts))
    assert fetch_host_ip(sshd.hosts[0], options) == sshd.addresses[0]


def test_ssh_config_is_honored(sshd: SshTestServers) -> None:
    key = sshd.home / "key"
    (sshd.home / ".ssh/id_ed25519").rename(key)
    config = sshd.home / ".ssh/config"
    lines = ["Host first", f"  HostName {sshd.addresses[0]}", "  User root", "  Port 22"]
    config.write_text("\n".join([*lines, f"  IdentityFile {key}", ""]))
    assert fetch_host_ip("ssh://first") == sshd.addresses[0]
    config.write_text("\n".join([*lines, "  ProxyJump elsewhere", ""]))
    assert "sets ProxyJump for this host, which is not supported" in login_error("ssh://first")


def test_ssh_config_may_include_files(sshd: SshTestServers) -> None:
    ssh = sshd.home / ".ssh"
    (ssh / "id_ed25519").rename(ssh / "key of admin")
    (ssh / "known_hosts").rename(ssh / "known hosts")
    (ssh / "wrong").write_text("Host *\n  Port 23\n")
    (ssh / "lab.conf").write_text(f"Host n1\n  HostName={sshd.addresses[0]} # Lab\n  User admin\n")
    (ssh / "config").write_text(
        "IgnoreUnknown UseKeychain\nInclude *.conf missing/*\n"
        "Host other\n  Include wrong\n  ProxyJump bastion\n"
        'Match user admin exec true\n  IdentityFile "%d/.ssh/key of %r"\n'
        "Host *\n  UseKeychain yes\n  ProxyCommand none\n"
        f'  UserKnownHostsFile "{ssh}/known hosts"\n'
    )
    assert fetch_host_ip("ssh://n1") == sshd.addresses[0]
    (ssh / "lab.conf").write_text("\nHostNaem n1\n")
    assert "lab.conf: line 2" in login_error("ssh://n1")


def test_ssh_config_cannot_disable_host_key_verification(sshd: SshTestServers) -> None:
    config = "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n"
    (sshd.home / ".ssh/config").write_text(config)
    assert "is not known: set `known_hosts`" in login_error(sshd.hosts[0])


def test_unreachable_host_and_closed_port_give_different_errors(
    sshd: SshTestServers,
) -> None:
    unused_address = sshd.addresses[0].rpartition(".")[0] + ".77"
    assert f"{unused_address}:22 cannot be reached (" in login_error(f"ssh://root@{unused_address}")
    message = login_error(f"{sshd.hosts[0]}:23")
    assert (
        message
        == f"connection to {sshd.addresses[0]}:23 refused: check the port, and that sshd is running"
    )
    assert "cannot resolve 'no-such-host.invalid' to an IPv4 address" in login_error(
        "ssh://no-such-host.invalid"
    )


def test_missing_python_error_has_install_hint(sshd: SshTestServers) -> None:
    message = login_error(sshd.hosts[0], SshOptions(python="/nowhere/python"))
    assert message.startswith("/nowhere/python was not found: install python3.")
    assert message.endswith("or set `python` in the plan's driver_options")


@pytest.mark.parametrize(
    ("patch", "expected"),
    [
        ("sys.version_info = (3, 9, 2, 'final', 0)", "is 3.9.2 ("),
        (
            "sysconfig.get_config_var = lambda name: '.cpython-399-riscv.so'",
            "(.cpython-399-riscv.so)",
        ),
    ],
)
def test_incompatible_python_is_reported(sshd: SshTestServers, patch: str, expected: str) -> None:
    python = sshd.locate(1, "/root/python")
    python.write_text(FAKE_PYTHON_SCRIPT.format(how=patch))
    python.chmod(0o755)
    message = login_error(sshd.hosts[0], SshOptions(python="/root/python"))
    assert message.startswith("no compatible Python: /root/python ") and expected in message


def test_unwritable_cache_falls_back_to_temp_directory(sshd: SshTestServers) -> None:
    sshd.locate(3, "/root/file").write_text("")
    fallback = sshd.locate(3, "/root/weaklink-0")
    with sshd.reconfigure(3, f"{SFTP_CONFIG}SetEnv XDG_CACHE_HOME=/root/file TMPDIR=/root\n"):
        assert fetch_host_ip(sshd.hosts[2]) == sshd.addresses[2]
        assert list(fallback.iterdir())
        fallback.chmod(0o777)
        assert "neither /root/file nor /root/weaklink-0" in login_error(sshd.hosts[2])


@pytest.mark.parametrize("address", ["ssh://root:hunter2@n1", "ssh://root:hunter2@n1:22/x"])
def test_password_in_address_is_rejected_and_not_echoed(address: str) -> None:
    with pytest.raises(UserError, match="must not contain a password") as error:
        parse_ssh_target(address)
    assert "hunter2" not in str(error.value)


def test_agent_cleans_up_after_controller_is_killed(
    sshd: SshTestServers, run_token: str, tmp_path: Path
) -> None:
    script = Path(__file__).with_name("remote_controller.py")
    with subprocess.Popen(
        [sys.executable, script, sshd.hosts[0], run_token],
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": str(ROOT / "src")},
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"started\n"
        assert len(sshd.wait_for_leftovers(run_token, 0)) == 2  # Processes and a directory.
        process.kill()
    assert sshd.wait_for_leftovers(run_token) == {}


@pytest.mark.parametrize(
    "args",
    [
        ["--hosts", "ssh://root:hunter2@n1,ssh://n2"],
        ["--hosts", "ssh://root:hun/ter2@x:hunter2@n1"],
        ["--set", "hosts=[ssh://n2, 'ssh://root:hunter2@n1']"],
        ["--set", "hosts=root:hunter2@n1"],
    ],
)
def test_password_on_command_line_is_rejected_and_not_echoed(
    args: list[str], capfd: pytest.CaptureFixture[str]
) -> None:
    plan = str(ROOT / "plans/demo/demo-craq.yaml")
    assert main.main(["run", plan, "--driver", "live", *args]) == 254
    message = "".join(capfd.readouterr())
    assert "an SSH address must not contain a password" in message and "ter2" not in message


def test_host_known_by_rsa_key_negotiates_rsa(sshd: SshTestServers) -> None:
    public = generate_key(sshd.locate(3, "/root/rsa"), "rsa")
    (sshd.home / ".ssh/known_hosts").write_text(f"{sshd.addresses[2]} {public}\n")
    with sshd.reconfigure(3, f"{SFTP_CONFIG}HostKey /root/rsa\n"):
        assert fetch_host_ip(sshd.hosts[2]) == sshd.addresses[2]
