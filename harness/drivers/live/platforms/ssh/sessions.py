"""Open the sessions of an SSH connection, each of which runs one command or SFTP.

Weaklink needs only one session at a time. But sshd counts a closed session against `MaxSessions`
until it has collected the session's process, and does not tell the client when that is.
"""

from __future__ import annotations

import time
from contextlib import suppress

import paramiko

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.platforms.ssh.auth import SSH_TIMEOUT_S

# A session ends within milliseconds, or within seconds on a busy host.
_RETRY_DELAYS_S = (0.01, 0.05, 0.25, 1.0, 2.0, 4.0)


def open_session(host: str, transport: paramiko.Transport) -> paramiko.Channel:
    """Open a session, as soon as the server has released the previous one.

    Raises:
        InfrastructureError: If the server keeps refusing. `host` is its name in the message.
        paramiko.SSHException, OSError, EOFError: If the connection fails.
    """
    for delay_s in _RETRY_DELAYS_S:
        with suppress(paramiko.ChannelException):
            return transport.open_session(timeout=SSH_TIMEOUT_S)
        time.sleep(delay_s)
    try:
        return transport.open_session(timeout=SSH_TIMEOUT_S)
    except paramiko.ChannelException:
        raise InfrastructureError(
            f"{host}: the SSH server accepts the login, but refuses to open a session: check "
            "MaxSessions in the host's sshd_config",
            code=ErrorCode.COMMAND_FAILED,
            host=host,
        ) from None
