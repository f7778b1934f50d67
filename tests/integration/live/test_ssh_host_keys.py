"""Compare Weaklink's verification of host keys with that of `ssh`, against a real server."""

from __future__ import annotations

import base64
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.live.ssh_servers import (
    SshTestServers,
    generate_key,
    read_public_key,
    run_checked,
    start_ssh_servers,
)
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.platforms.ssh.auth import log_in
from weaklink.harness.drivers.live.platforms.ssh.config import resolve_host_config
from weaklink.harness.drivers.live.platforms.ssh.known_hosts import (
    HostKeyStatus,
    SshPublicKey,
    find_known_keys,
)
from weaklink.harness.plan.ssh_target import SshOptions, SshTarget

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.xdist_group("sshd"),
    pytest.mark.needs("hosts: [ssh://...]", "SSH server", "hosts: namespaces"),
]

JUNK = "junk\n\xff\xfe a b\n@what * {other}\n|1|x|y {other}\nn9 ssh-rsa A\n@revoked\n# * {other}\n"
VALID = "-s ca -h -n db.test"
AUTHORITY = "@cert-authority *.test {ca}\n"


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshTestServers]:
    with start_ssh_servers(tmp_path_factory.mktemp("sshds")) as started:
        generate_key(started.home / "ca")
        generate_key(started.home / "other")
        generate_key(started.home / "rsa_ca", "rsa")
        (started.home / ".ssh/config").write_text(
            f"HostName {started.addresses[0]}\nHostKeyAlias db.test\nUser root\n"
            f"IdentityFile {started.home}/.ssh/id_ed25519\n"
            f"UserKnownHostsFile {started.home}/known\nUpdateHostKeys no\nBatchMode yes\n"
        )
        yield started


@pytest.fixture(autouse=True)
def _enter_home(servers: SshTestServers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(servers.home))
    monkeypatch.chdir(servers.home)


def write_known_hosts(servers: SshTestServers, template: str) -> None:
    keys = {name: read_public_key(Path(name)) for name in ("ca", "rsa_ca", "other")}
    Path("known").write_text(template.format(key=servers.public_host_key(1), **keys), "latin-1")


def weaklink_accepts(options: SshOptions) -> bool:
    try:
        log_in(resolve_host_config(SshTarget("db"), options), options).close()
    except InfrastructureError as error:
        if error.code is not ErrorCode.SSH_HOST_KEY_REJECTED:
            raise
        return False
    return True


def assert_decision(expected: str) -> None:
    """Check that a host is "trusted", "unknown", or "rejected" despite `accept_unknown_hosts`."""
    ssh = subprocess.run(["ssh", "-nF", ".ssh/config", "db", "true"], capture_output=True)
    assert (ssh.returncode == 0) == (expected == "trusted"), ssh.stderr
    assert weaklink_accepts(SshOptions()) == (expected == "trusted")
    assert weaklink_accepts(SshOptions(accept_unknown_hosts=True)) == (expected != "rejected")


@pytest.mark.parametrize(
    ("known_hosts", "expected"),
    [
        (JUNK + "db.test {key} a comment", "trusted"),
        (JUNK, "unknown"),
        ("@cert-authority *.example.com {ca}\ndb.test {key}", "trusted"),
        (AUTHORITY + "db.test {key}", "trusted"),
        ("  n1,DB.test\t{key}\r\n", "trusted"),
        ("d?.* {key}", "trusted"),
        ("* {other}", "rejected"),
        ("*.test,!db.* {key}", "unknown"),
        ("db,[d]b.test,[db.test]:2222 {key}", "unknown"),
        ("db.test {other}\ndb.test {key}", "trusted"),
        ("db.test ssh-future AAAA\ndb.test {key}", "trusted"),
        ("db.test ssh-future AAAA", "rejected"),
        ("db.test ssh-ed25519 A", "rejected"),
        ("db.test {key}\n@revoked * {key}", "rejected"),
        ("@revoked * {key}", "rejected"),
        ("@revoked * {other}\ndb.test {key}", "trusted"),
        ("@cert-authority * {key}", "rejected"),
    ],
)
def test_plain_host_key(servers: SshTestServers, known_hosts: str, expected: str) -> None:
    write_known_hosts(servers, known_hosts)
    assert_decision(expected)


@pytest.mark.parametrize(
    ("line", "expected"),
    [("db.test {key}\n", "trusted"), ("db.test {other}\n", "rejected"), ("n1 {key}\n", "unknown")],
)
def test_hashed_name(servers: SshTestServers, line: str, expected: str) -> None:
    write_known_hosts(servers, line)
    run_checked("ssh-keygen", "-H", "-f", "known")
    assert Path("known").read_text().startswith("|1|")
    assert_decision(expected)


@pytest.mark.parametrize(
    ("signing", "known_hosts", "expected"),
    [
        (VALID, AUTHORITY, "trusted"),
        (VALID, AUTHORITY + "db.test {other}", "trusted"),
        (VALID, AUTHORITY + "@revoked * {ca}", "rejected"),
        (VALID, AUTHORITY + "@revoked * {key}", "rejected"),
        (VALID, "@cert-authority *.example.com {ca}", "unknown"),
        (VALID, "db.test {ca}", "rejected"),
        (VALID + " -V -2d:-1d", AUTHORITY, "rejected"),
        (VALID + " -V -2d:-1d", AUTHORITY + "db.test {key}", "trusted"),
        (VALID + " -V +1d:+2d", AUTHORITY, "rejected"),
        (VALID + " -O critical:unknown", AUTHORITY, "rejected"),
        ("-s ca -h -n web.test", AUTHORITY, "rejected"),
        ("-s ca -n db.test", AUTHORITY, "rejected"),
        ("-s other -h -n db.test", AUTHORITY, "rejected"),
        ("-s rsa_ca -h -n db.test", "@cert-authority * {rsa_ca}", "trusted"),
        ("-s rsa_ca -t ssh-rsa -h -n db.test", "@cert-authority * {rsa_ca}", "rejected"),
    ],
)
def test_host_certificate(
    servers: SshTestServers, signing: str, known_hosts: str, expected: str
) -> None:
    key = servers.locate(1, "/mnt/host_key.pub")
    run_checked("ssh-keygen", "-I", "test", *signing.split(), str(key))
    write_known_hosts(servers, known_hosts)
    with servers.reconfigure(1, "HostCertificate /mnt/host_key-cert.pub\n"):
        assert_decision(expected)


@pytest.mark.parametrize("key_type", ["rsa", "ecdsa"])
def test_certificate_of_another_key_type(servers: SshTestServers, key_type: str) -> None:
    path = f"/root/{key_type}"
    generate_key(servers.locate(1, path), key_type)
    run_checked("ssh-keygen", "-I", "test", *VALID.split(), f"{servers.locate(1, path)}.pub")
    write_known_hosts(servers, AUTHORITY)
    with servers.reconfigure(1, f"HostKey {path}\nHostCertificate {path}-cert.pub\n"):
        assert_decision("trusted")


def test_certificate_with_any_changed_byte_is_rejected() -> None:
    """An honest sshd refuses to serve such a certificate."""
    run_checked("ssh-keygen", "-I", "test", *VALID.split(), "other.pub")
    key = SshPublicKey(*read_public_key(Path("other")).split())
    original = SshPublicKey(*read_public_key(Path("other-cert")).split())
    known = find_known_keys(AUTHORITY.format(ca=read_public_key(Path("ca"))), "db.test")
    assert known.classify(key, original, "db.test", 1e9) is HostKeyStatus.TRUSTED
    data = base64.b64decode(original.encoded)
    for offset in range(len(data)):
        changed = bytearray(data)
        changed[offset] ^= 1
        forged = SshPublicKey(original.key_type, base64.b64encode(changed).decode())
        assert known.classify(key, forged, "db.test", 1e9) is HostKeyStatus.UNCERTIFIED, offset
