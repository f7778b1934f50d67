"""An SSH server that stops responding is an error of the host, and not of Weaklink."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.plan.ssh_target import SshOptions, parse_ssh_target

pytest.importorskip("paramiko")


@pytest.mark.parametrize("greeting", [b"", b"SSH-2.0-Stalled\r\n"])
def test_stalled_handshake_is_a_failure_to_connect(
    greeting: bytes, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    from weaklink.harness.drivers.live.platforms.ssh import auth
    from weaklink.harness.drivers.live.platforms.ssh.config import resolve_host_config

    ours, theirs = socket.socketpair()
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(auth, "SSH_TIMEOUT_S", 0.2)
    monkeypatch.setattr(auth, "_connect", lambda _: ours)
    host = resolve_host_config(parse_ssh_target("ssh://me@127.0.0.1"), SshOptions())
    with ours, theirs, pytest.raises(InfrastructureError) as raised:
        theirs.sendall(greeting)
        auth.log_in(host, SshOptions())
    assert raised.value.info.code == ErrorCode.SSH_CONNECT_FAILED
