"""A remote host is logged in on with care, and whatever is wrong there is said in one sentence."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.live.ssh_servers import SFTP, Sshds, run, sshds
from tests.support.paths import ROOT
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.cli import main
from weaklink.harness.drivers.live.hosts import upload
from weaklink.harness.drivers.live.hosts.ssh import SshHost
from weaklink.harness.plan.ssh_target import SshOptions, remote

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.xdist_group("sshd"),
    pytest.mark.needs("hosts: [ssh://...]", "being such a host", "hosts: namespaces"),
]

FAKE = """\
#!/bin/sh
exec /usr/bin/env python3 -c "
import sys, sysconfig
{how}
exec(sys.stdin.read())"
"""


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshds]:
    with sshds(tmp_path_factory.mktemp("sshds")) as made:
        yield made


@pytest.fixture
def there(servers: Sshds, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Sshds:
    """The servers, with a home in which they are known and the key is that they take."""
    home = tmp_path / "home"
    subprocess.run(["cp", "-r", servers.folder / "home", home], check=True)
    servers.home = home
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    return servers


def visit(address: str, access: SshOptions = SshOptions()) -> str:  # noqa: B008 it is frozen
    """Open a host, ask its name, close it."""

    async def go() -> str:
        host = SshHost(remote(address), access, Path("/nowhere"), "t" * 12, str)
        try:
            await host.prepare(upload.archives("raft"))
            return (await host.run(["hostname", "-I"])).out.decode().strip()
        finally:
            await host.close()

    return asyncio.run(go())


def refusal(address: str, access: SshOptions = SshOptions()) -> str:  # noqa: B008 it is frozen
    """What is said where a host cannot be opened: one sentence that begins with its name."""
    with pytest.raises(InfrastructureError) as error:
        visit(address, access)
    assert str(error.value).startswith(f"{address}: ")
    assert "\n" not in str(error.value)
    return str(error.value)[len(address) + 2 :]


@pytest.mark.ci
def test_known_host_is_opened_with_the_usual_key(there: Sshds) -> None:
    assert visit(there.hosts[0]) == there.addresses[0]
    assert there.left("t" * 12) == {}


def test_what_was_sent_once_is_not_sent_again(there: Sshds) -> None:
    visit(there.hosts[1])
    files = {p: p.stat().st_ino for p in (there.folder / "cache2/weaklink").iterdir()}
    there.stop(2)
    there.serve(2, config="")  # without sftp
    try:
        assert visit(there.hosts[1]) == there.addresses[1]
    finally:
        there.stop(2)
        there.serve(2)
    assert {p: p.stat().st_ino for p in (there.folder / "cache2/weaklink").iterdir()} == files


def test_server_without_sftp_is_told_how_to_get_it(there: Sshds) -> None:
    there.stop(3)
    there.serve(3, config="", cache=f"{there.home}/cache")
    try:
        said = refusal(there.hosts[2])
    finally:
        there.stop(3)
        there.serve(3)
    assert said == (
        "its SSH server has no sftp, which files are sent by: add `Subsystem sftp internal-sftp`"
        " to its sshd_config"
    )


def test_greetings_of_a_login_shell_are_no_matter(there: Sshds) -> None:
    visit(there.hosts[2])
    there.stop(3)
    greeting = "ForceCommand sh -c 'echo hello; echo there >&2; eval \"$SSH_ORIGINAL_COMMAND\"'\n"
    there.serve(3, config=SFTP + greeting)
    try:
        assert visit(there.hosts[2]) == there.addresses[2]
    finally:
        there.stop(3)
        there.serve(3)


def test_wrong_key_is_named(there: Sshds) -> None:
    wrong = there.home / "wrong"
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(wrong))
    said = refusal(there.hosts[0], SshOptions(identity=str(wrong)))
    assert said.startswith(f"root was not let in with {wrong} SHA256:")
    assert said.endswith("put the public half of one into ~/.ssh/authorized_keys there")


def test_locked_key_is_for_ssh_agent(there: Sshds, monkeypatch: pytest.MonkeyPatch) -> None:
    key = there.home / ".ssh/id_ed25519"
    run("ssh-keygen", "-q", "-p", "-N", "secret words", "-f", str(key))
    assert "there is no key to log in with (" in (said := refusal(there.hosts[0]))
    assert f"{key} is locked by a passphrase: ssh-add it first" in said
    agent = subprocess.Popen(
        ["ssh-agent", "-D", "-a", str(there.home / "agent")], stdout=subprocess.DEVNULL
    )
    try:
        while not (there.home / "agent").exists():
            time.sleep(0.01)
        run("ssh-keygen", "-q", "-p", "-P", "secret words", "-N", "", "-f", str(key))
        monkeypatch.setenv("SSH_AUTH_SOCK", str(there.home / "agent"))
        run("ssh-add", "-q", str(key))
        key.unlink()
        assert visit(there.hosts[0]) == there.addresses[0]
    finally:
        agent.kill()
        agent.wait()


def test_unknown_host_is_not_believed_unless_that_is_said(there: Sshds) -> None:
    known = there.home / ".ssh/known_hosts"
    known.write_text("")
    said = refusal(there.hosts[0])
    assert said.startswith("its host key ssh-ed25519 SHA256:")
    assert (
        f"is not known: compare it with the host's own, then ssh-keyscan {there.addresses[0]}"
        in said
    )
    assert f">> {known} (or say accept_unknown_hosts: true" in said
    assert visit(there.hosts[0], SshOptions(accept_unknown_hosts=True)) == there.addresses[0]
    assert known.read_text() == ""  # believed once is not known


@pytest.mark.parametrize("accept", [False, True])
def test_changed_host_key_is_never_believed(there: Sshds, accept: bool) -> None:
    known = there.home / ".ssh/known_hosts"
    known.write_text(f"{there.addresses[0]} {there.public(2)}\n")
    said = refusal(there.hosts[0], SshOptions(accept_unknown_hosts=accept))
    assert said.startswith("its host key has changed: it was ssh-ed25519 SHA256:")
    assert said.endswith(f"ssh-keygen -R '{there.addresses[0]}' -f {known}")


def test_file_of_known_hosts_and_key_may_be_named(there: Sshds) -> None:
    ssh = there.home / ".ssh"
    known, key = there.home / "hosts", there.home / "key"
    (ssh / "known_hosts").rename(known)
    (ssh / "id_ed25519").rename(key)
    access = SshOptions(identity=str(key), known_hosts=str(known))
    assert visit(there.hosts[0], access) == there.addresses[0]


def test_config_of_ssh_is_honoured(there: Sshds) -> None:
    key = there.home / "key"
    (there.home / ".ssh/id_ed25519").rename(key)
    config = there.home / ".ssh/config"
    lines = ["Host first", f"  HostName {there.addresses[0]}", "  User root", "  Port 22"]
    config.write_text("\n".join([*lines, f"  IdentityFile {key}", ""]))
    assert visit("ssh://first") == there.addresses[0]
    config.write_text("\n".join([*lines, "  ProxyJump elsewhere", ""]))
    assert "reaches it by proxyjump, which is not supported" in refusal("ssh://first")


def test_host_that_nobody_answers_at_is_told_from_a_port_that_nobody_listens_at(
    there: Sshds,
) -> None:
    nobody = there.addresses[0].rpartition(".")[0] + ".77"
    assert f"{nobody}:22 cannot be reached (" in refusal(f"ssh://root@{nobody}")
    said = refusal(f"{there.hosts[0]}:23")
    assert (
        said
        == f"nobody listens at {there.addresses[0]}:23: check the port, and that sshd runs there"
    )
    assert "no IPv4 address of 'no-such-host.invalid' is known" in refusal(
        "ssh://no-such-host.invalid"
    )


def test_host_without_python_is_told_what_to_install(there: Sshds) -> None:
    said = refusal(there.hosts[0], SshOptions(python="/nowhere/python"))
    assert said.startswith("there is no /nowhere/python: install python3.")
    assert said.endswith("or name another by `python` in the plan's options")


@pytest.mark.parametrize(
    ("how", "seen"),
    [
        ("sys.version_info = (3, 9, 2, 'final', 0)", "is 3.9.2 ("),
        (
            "sysconfig.get_config_var = lambda name: '.cpython-399-riscv.so'",
            "(.cpython-399-riscv.so)",
        ),
    ],
)
def test_python_that_does_not_fit_is_named(there: Sshds, how: str, seen: str) -> None:
    python = there.home / "python"
    python.write_text(FAKE.format(how=how))
    python.chmod(0o755)
    said = refusal(there.hosts[0], SshOptions(python=str(python)))
    assert said.startswith(f"its Python does not fit: {python} ") and seen in said


def test_host_whose_cache_cannot_be_written_keeps_what_is_sent_in_its_tmp(there: Sshds) -> None:
    (there.home / "file").write_text("")
    there.stop(3)
    there.serve(3, cache=f"{there.home}/file TMPDIR={there.home}")
    try:
        assert visit(there.hosts[2]) == there.addresses[2]
        assert list((there.home / f"weaklink-{os.geteuid()}").iterdir())
        (there.home / f"weaklink-{os.geteuid()}").chmod(0o777)
        said = refusal(there.hosts[2])
    finally:
        there.stop(3)
        there.serve(3)
    assert f"neither {there.home}/file nor {there.home}/weaklink-" in said


@pytest.mark.parametrize("address", ["ssh://root:hunter2@n1", "ssh://root:hunter2@n1:22/x"])
def test_password_is_refused_and_not_repeated(address: str) -> None:
    with pytest.raises(UserError, match="a password has no place") as error:
        remote(address)
    assert "hunter2" not in str(error.value)


def test_agent_whose_controller_is_killed_leaves_nothing(
    there: Sshds, token: str, tmp_path: Path
) -> None:
    script = Path(__file__).with_name("remote_controller.py")
    with subprocess.Popen(
        [sys.executable, script, there.hosts[0], token],
        stdout=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": str(ROOT / "src")},
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"started\n"
        assert len(there.left(token, 0)) == 2  # processes and a folder
        process.kill()
    assert there.left(token) == {}


@pytest.mark.parametrize(
    "words",
    [
        ["--hosts", "ssh://root:hunter2@n1,ssh://n2"],
        ["--hosts", "ssh://root:hun/ter2@x:hunter2@n1"],
        ["--set", "hosts=[ssh://n2, 'ssh://root:hunter2@n1']"],
        ["--set", "hosts=root:hunter2@n1"],
    ],
)
def test_password_on_the_command_line_is_refused_and_not_repeated(
    words: list[str], capfd: pytest.CaptureFixture[str]
) -> None:
    plan = str(ROOT / "plans/demo/demo-craq.yaml")
    assert main.main(["run", plan, "--driver", "live", *words]) == 254
    said = "".join(capfd.readouterr())
    assert "a password has no place in a plan" in said and "ter2" not in said


def test_host_that_is_known_by_an_rsa_key_is_asked_for_it(there: Sshds) -> None:
    key = there.home / "rsa"
    run("ssh-keygen", "-q", "-t", "rsa", "-b", "2048", "-N", "", "-f", str(key))
    public = " ".join(Path(f"{key}.pub").read_text().split()[:2])
    (there.home / ".ssh/known_hosts").write_text(f"{there.addresses[2]} {public}\n")
    there.stop(3)
    there.serve(3, config=f"{SFTP}HostKey {key}\n")
    try:
        assert visit(there.hosts[2]) == there.addresses[2]
    finally:
        there.stop(3)
        there.serve(3)
