"""The address of a remote host as plans write it, ssh://user@host:port, and how to log in there."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from msgspec import Struct

from weaklink.harness.base.errors import UserError

_FORM = re.compile(r"ssh://(?:([^@/:\s]+)@)?([A-Za-z0-9](?:[A-Za-z0-9._-]*))(?::(\d{1,5}))?/?")
_PASSWORD = re.compile(r"""([^\s/:,=\["']+):(?!//)[^\s,]*@""")
EXAMPLE = "an address such as ssh://user@host:22"


class Remote(Struct, frozen=True):
    """Where to log in; ~/.ssh/config fills in what is left out."""

    host: str
    user: str | None = None
    port: int | None = None

    def __str__(self) -> str:
        user = "" if self.user is None else f"{self.user}@"
        port = "" if self.port is None else f":{self.port}"
        return f"ssh://{user}{self.host}{port}"


def remote(text: str) -> Remote:
    """Read such an address. Raises UserError, which never repeats a password.

    >>> remote("ssh://root@n1:2222")
    Remote(host='n1', user='root', port=2222)
    >>> str(remote("ssh://n1"))
    'ssh://n1'
    """
    if has_password(text):
        raise UserError("a password has no place in a plan: keys and the agent are asked")
    match = _FORM.fullmatch(text)
    if match is None or not 0 < int(match[3] or 22) < 65_536:
        raise UserError(f"expected {EXAMPLE}, got {text!r}")
    return Remote(match[2], match[1], int(match[3]) if match[3] else None)


def has_password(text: str) -> bool:
    """Whether something like user:password@ is in it.

    >>> has_password("ssh://me:secret@n1"), has_password("ssh://me@n1:22")
    (True, False)
    """
    login, at, _ = text.rpartition("@")
    return bool(at) and ":" in login.rpartition("ssh://")[2]


def hidden(text: str) -> str:
    """The text without the passwords of addresses in it.

    >>> hidden("hosts=[ssh://me:secret@n1, ssh://me@n2:22]")
    'hosts=[ssh://me:***@n1, ssh://me@n2:22]'
    """
    return _PASSWORD.sub(r"\1:***@", text)


class Access(Struct, frozen=True):
    """How to log in, as a plan's options say it: with the key `identity`, or those that ssh would
    offer; hosts are known by the file `known_hosts`, or ssh's own, and others are believed only
    with `accept_unknown_hosts`; nodes run under `python`, or what fits there."""

    identity: str = ""
    known_hosts: str = ""
    accept_unknown_hosts: bool = False
    python: str = ""

    @classmethod
    def of(cls, words: Mapping[str, Any]) -> Access:
        """The Access in a plan's `options`; other words in there are ignored. Raises UserError."""
        values = {name: words[name] for name in cls.__struct_fields__ if name in words}
        for name, value in values.items():
            expected, kind = ("true or false", bool) if name.startswith("acc") else ("text", str)
            if not isinstance(value, kind):
                raise UserError(f"driver_options.{name}: expected {expected}, got {value!r}")
        return cls(**values)
