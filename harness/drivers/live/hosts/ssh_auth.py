"""Logging in on a remote host: its key is checked, ours is offered, no password is ever asked for.

What ~/.ssh/config says of the host is kept to where it is simple (HostName, User, Port,
IdentityFile, UserKnownHostsFile); a host behind a ProxyJump or ProxyCommand is refused.
"""

from __future__ import annotations

import getpass
import logging
import socket
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import paramiko
from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.plan.ssh_target import Remote, SshOptions

LIMIT = 10.0  # seconds for each of: to connect, to shake hands, to be let in
_LOG = "weaklink.paramiko"  # says nothing: what goes wrong is raised, in one sentence
logging.getLogger(_LOG).addHandler(logging.NullHandler())
logging.getLogger(_LOG).propagate = False


class Place(Struct, frozen=True):
    """The address of a host, with what ~/.ssh/config says of it."""

    name: str  # as messages say it
    host: str
    port: int
    user: str
    identities: tuple[Path, ...]  # those of its own; none: those that ssh would try
    known: tuple[Path, ...]

    @property
    def label(self) -> str:
        """The host's name in known_hosts."""
        return self.host if self.port == 22 else f"[{self.host}]:{self.port}"


def place(remote: Remote, access: SshOptions) -> Place:
    """Where to log in. Raises InfrastructureError for a configuration that we cannot follow."""
    config = _configured(remote)
    for word in ("proxyjump", "proxycommand"):
        if config.get(word, "none").lower() != "none":
            what = f"~/.ssh/config reaches it by {word}, which is not supported"
            raise InfrastructureError(
                f"{remote}: {what}: name an address that can be reached directly",
                code=ErrorCode.SSH_CONFIG_UNSUPPORTED,
            )
    identities = [access.identity] if access.identity else config.get("identityfile", [])
    known = [access.known_hosts] if access.known_hosts else _known_files(config)
    return Place(
        str(remote),
        config.get("hostname", remote.host),
        remote.port or int(config.get("port", 22)),
        remote.user or config.get("user") or getpass.getuser(),
        tuple(Path(name).expanduser() for name in identities),
        tuple(Path(name).expanduser() for name in known),
    )


def log_in(there: Place, access: SshOptions) -> paramiko.Transport:
    """A connection on which commands can be run. Raises InfrastructureError: one sentence with the
    cure."""
    transport = paramiko.Transport(_connect(there))
    try:
        transport.set_log_channel(_LOG)
        transport.banner_timeout = transport.auth_timeout = LIMIT
        keys = _known_keys(there)
        _prefer(transport, list(keys))
        try:
            transport.start_client(timeout=LIMIT)
        except (paramiko.SSHException, EOFError, OSError) as error:
            what = f"{there.host}:{there.port} does not answer as an SSH server does"
            raise InfrastructureError(
                f"{there.name}: {what} ({error or 'it hung up'})",
                code=ErrorCode.SSH_CONNECT_FAILED,
                host=there.name,
            ) from None
        _check(there, keys, transport.get_remote_server_key(), access.accept_unknown_hosts)
        _authenticate(there, transport)
        transport.set_keepalive(5)
    except BaseException:
        transport.close()
        raise
    return transport


def _configured(remote: Remote) -> dict[str, Any]:
    """The options of ~/.ssh/config for this host."""
    path = Path("~/.ssh/config").expanduser()
    if not path.is_file():
        return {}
    try:
        return dict(paramiko.SSHConfig.from_path(str(path)).lookup(remote.host))
    except Exception as error:  # it has kinds of its own, and raises what its helpers do
        raise InfrastructureError(
            f"{remote}: {path} cannot be followed: {error}",
            code=ErrorCode.SSH_CONFIG_UNSUPPORTED,
            path=str(path),
        ) from None


def _known_files(config: dict[str, Any]) -> Sequence[str]:
    own = config.get("userknownhostsfile", "~/.ssh/known_hosts ~/.ssh/known_hosts2").split()
    return [*own, "/etc/ssh/ssh_known_hosts"]


def _connect(there: Place) -> socket.socket:
    where = f"{there.host}:{there.port}"
    try:
        addresses = socket.getaddrinfo(there.host, there.port, socket.AF_INET, socket.SOCK_STREAM)
    except (socket.gaierror, UnicodeError):
        what = f"no IPv4 address of {there.host!r} is known: check the name"
        raise InfrastructureError(
            f"{there.name}: {what}", code=ErrorCode.SSH_CONNECT_FAILED, host=there.name
        ) from None
    try:
        connection = socket.create_connection((str(addresses[0][4][0]), there.port), LIMIT)
    except ConnectionRefusedError:
        what = f"nobody listens at {where}: check the port, and that sshd runs there"
        raise InfrastructureError(
            f"{there.name}: {what}", code=ErrorCode.SSH_CONNECT_FAILED, host=there.name
        ) from None
    except OSError as error:
        why = f"no answer in {LIMIT:.0f} s" if isinstance(error, TimeoutError) else error.strerror
        what = f"{where} cannot be reached ({why}): check the address and the network"
        raise InfrastructureError(
            f"{there.name}: {what}",
            code=ErrorCode.SSH_CONNECT_FAILED,
            host=there.name,
            errno=error.errno,
        ) from None
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def _known_keys(there: Place) -> dict[str, paramiko.PKey]:
    """The keys that this host is known by, by their kind."""
    known = paramiko.HostKeys()
    for path in there.known:
        with suppress(FileNotFoundError):
            try:
                known.load(str(path))
            except FileNotFoundError:
                raise
            except (OSError, ValueError) as error:
                raise InfrastructureError(
                    f"{there.name}: {path} cannot be read: {error}",
                    code=ErrorCode.SSH_CONFIG_UNSUPPORTED,
                    host=there.name,
                    path=str(path),
                ) from None
    keys = known.lookup(there.label) or {}
    return {kind: keys[kind] for kind in keys}


def _prefer(transport: paramiko.Transport, kinds: Sequence[str]) -> None:
    """Ask the server for a key of a kind that it is known by."""
    security = transport.get_security_options()
    wanted = [w for kind in kinds for w in (_RSA if kind == "ssh-rsa" else (kind,))]
    first = [kind for kind in wanted if kind in security.key_types]
    security.key_types = (*first, *(k for k in security.key_types if k not in first))


_RSA = ("rsa-sha2-512", "rsa-sha2-256", "ssh-rsa")


def _check(
    there: Place, known: dict[str, paramiko.PKey], shown: paramiko.PKey, accept_unknown: bool
) -> None:
    """Raise InfrastructureError unless the host has shown the key that it is known by."""
    if known.get(shown.get_name()) == shown:
        return
    now = f"{shown.get_name()} {shown.fingerprint}"
    file = there.known[0]
    if known:
        before = ", ".join(f"{kind} {key.fingerprint}" for kind, key in known.items())
        cure = f"if that is right, forget the old one: ssh-keygen -R '{there.label}' -f {file}"
        what = f"its host key has changed: it was {before}, and is {now}"
        raise InfrastructureError(
            f"{there.name}: {what}; {cure}", code=ErrorCode.SSH_HOST_KEY_REJECTED, host=there.name
        )
    if not accept_unknown:
        port = "" if there.port == 22 else f"-p {there.port} "
        cure = (
            f"compare it with the host's own, then ssh-keyscan {port}{there.host} >> {file}"
            " (or say accept_unknown_hosts: true in the plan's options)"
        )
        raise InfrastructureError(
            f"{there.name}: its host key {now} is not known: {cure}",
            code=ErrorCode.SSH_HOST_KEY_REJECTED,
            host=there.name,
        )


def _authenticate(there: Place, transport: paramiko.Transport) -> None:
    """Log in by the first of our keys that is accepted."""
    offered: list[str] = []
    trouble: list[str] = []
    for what, key in _keys(there, trouble):
        try:
            if not transport.auth_publickey(there.user, key):
                return
            why = "it asks for more than a key: only keys are supported"
            raise InfrastructureError(
                f"{there.name}: {why}", code=ErrorCode.SSH_LOGIN_FAILED, host=there.name
            )
        except paramiko.BadAuthenticationType as error:
            ways = ", ".join(error.allowed_types)
            cure = "set PubkeyAuthentication yes in its sshd_config"
            raise InfrastructureError(
                f"{there.name}: it takes no keys, only {ways}: {cure}",
                code=ErrorCode.SSH_LOGIN_FAILED,
                host=there.name,
            ) from None
        except paramiko.AuthenticationException:
            offered.append(f"{what} {key.fingerprint}")
        except (paramiko.SSHException, EOFError, OSError):
            offered.append(f"{what} {key.fingerprint}")
            trouble.append("it hung up: name the right key by `identity` in the plan's options")
            break
    also = f" ({'; '.join(trouble)})" if trouble else ""
    if not offered:
        cure = "make one with ssh-keygen, or name one by `identity` in the plan's options"
        raise InfrastructureError(
            f"{there.name}: there is no key to log in with{also}: {cure}",
            code=ErrorCode.SSH_LOGIN_FAILED,
            host=there.name,
        )
    tried = ", ".join(offered)
    cure = "put the public half of one into ~/.ssh/authorized_keys there"
    raise InfrastructureError(
        f"{there.name}: {there.user} was not let in with {tried}{also}: {cure}",
        code=ErrorCode.SSH_LOGIN_FAILED,
        host=there.name,
    )


def _keys(there: Place, trouble: list[str]) -> Iterator[tuple[str, paramiko.PKey]]:
    """The keys to offer: those of the place, or those of ssh-agent and ~/.ssh."""
    usual = tuple(Path(f"~/.ssh/id_{kind}").expanduser() for kind in ("ed25519", "ecdsa", "rsa"))
    for path in there.identities or usual:
        if not path.exists():
            if there.identities:
                trouble.append(f"{path} does not exist")
            continue
        try:
            yield str(path), paramiko.PKey.from_path(path)
        except (TypeError, paramiko.PasswordRequiredException):
            trouble.append(f"{path} is locked by a passphrase: ssh-add it first")
        except (OSError, ValueError, paramiko.SSHException) as error:
            trouble.append(f"{path} is no private key that can be read: {error}")
    with suppress(paramiko.SSHException, OSError):
        agent = paramiko.Agent()
        try:
            for key in agent.get_keys():
                yield "ssh-agent's", key
        finally:
            agent.close()
