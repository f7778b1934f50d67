"""The address of a remote host as plans write it, ssh://user@host:port, and how to log in there."""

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
    """Where to log in; ~/.ssh/config fills in what is left out."""

    host: str
    user: str | None = None
    port: int | None = None

    def __str__(self) -> str:
        user = "" if self.user is None else f"{self.user}@"
        port = "" if self.port is None else f":{self.port}"
        return f"ssh://{user}{self.host}{port}"


def parse_ssh_target(text: str) -> SshTarget:
    """Read such an address. Raises UserError, which never repeats a password.

    >>> parse_ssh_target("ssh://root@n1:2222")
    SshTarget(host='n1', user='root', port=2222)
    >>> str(parse_ssh_target("ssh://n1"))
    'ssh://n1'
    """
    if has_password(text):
        raise UserError("a password has no place in a plan: keys and the agent are asked")
    match = _ADDRESS_PATTERN.fullmatch(text)
    if match is None or not 0 < int(match[3] or 22) < 65_536:
        raise UserError(f"expected {EXPECTED_ADDRESS}, got {text!r}")
    return SshTarget(match[2], match[1], int(match[3]) if match[3] else None)


def has_password(text: str) -> bool:
    """Whether something like user:password@ is in it.

    >>> has_password("ssh://me:secret@n1"), has_password("ssh://me@n1:22")
    (True, False)
    """
    login, at, _ = text.rpartition("@")
    return bool(at) and ":" in login.rpartition("ssh://")[2]


def mask_passwords(text: str) -> str:
    """The text without the passwords of addresses in it.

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
    """

    identity: str = ""
    known_hosts: str = ""
    accept_unknown_hosts: bool = False
    python: str = ""
