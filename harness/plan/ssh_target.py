"""SSH addresses in plans (ssh://user@host:port), and the options for logging in."""

from __future__ import annotations

import re

from msgspec import Struct

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.options import Options

_ADDRESS_PATTERN = re.compile(
    r"ssh://(?:([^@/:\s]+)@)?([A-Za-z0-9](?:[A-Za-z0-9._-]*))(?::(\d{1,5}))?/?"
)
_PASSWORD = re.compile(r"""([^\s/:,=\["']+):(?!//)[^\s,]*@""")
EXPECTED_ADDRESS = "an address such as ssh://user@host:22"


class SshTarget(Struct, frozen=True):
    """The address of an SSH host. Fields that are None are taken from ~/.ssh/config."""

    host: str
    user: str | None = None
    port: int | None = None

    def __str__(self) -> str:
        user = "" if self.user is None else f"{self.user}@"
        port = "" if self.port is None else f":{self.port}"
        return f"ssh://{user}{self.host}{port}"


def parse_ssh_target(text: str) -> SshTarget:
    """Parse an address of the form ssh://user@host:port.

    Raises:
        UserError: If the address is invalid or has a password. The message never includes the
            password.

    >>> parse_ssh_target("ssh://root@n1:2222")
    SshTarget(host='n1', user='root', port=2222)
    >>> str(parse_ssh_target("ssh://n1"))
    'ssh://n1'
    """
    if has_password(text):
        raise UserError(
            "an SSH address must not contain a password: use a key or ssh-agent instead"
        )
    match = _ADDRESS_PATTERN.fullmatch(text)
    if match is None or not 0 < int(match[3] or 22) < 65_536:
        raise UserError(f"expected {EXPECTED_ADDRESS}, got {text!r}")
    user, host, port = match.groups()
    return SshTarget(host, user, int(port) if port else None)


def has_password(text: str) -> bool:
    """Return whether `text` contains something like `user:password@`.

    >>> has_password("ssh://me:secret@n1"), has_password("ssh://me@n1:22")
    (True, False)
    """
    login, at, _ = text.rpartition("@")
    return bool(at) and ":" in login.rpartition("ssh://")[2]


def mask_passwords(text: str) -> str:
    """Replace the password of each address in `text` with asterisks.

    >>> mask_passwords("hosts=[ssh://me:secret@n1, ssh://me@n2:22]")
    'hosts=[ssh://me:***@n1, ssh://me@n2:22]'
    """
    return _PASSWORD.sub(r"\1:***@", text)


class SshOptions(Options):
    """How to log in to remote hosts.

    Attributes:
        identity: The SSH private key file. By default, the keys that `ssh` would offer are used.
        known_hosts: The file of known SSH host keys. By default, that of `ssh` is used.
        accept_unknown_hosts: Whether to trust an SSH host whose key is not known.
        python: The Python interpreter on remote hosts. By default, a suitable one is searched for.
        sudo: Whether to run nodes and faults on remote hosts as root, through passwordless sudo.
    """

    identity: str = ""
    known_hosts: str = ""
    accept_unknown_hosts: bool = False
    python: str = ""
    sudo: bool = False
