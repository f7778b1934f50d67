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
from weaklink.harness.plan.ssh_target import SshOptions, SshTarget

SSH_TIMEOUT_S = 10.0  # seconds for each of: to connect, to shake hands, to be let in
_LOGGER_NAME = "weaklink.paramiko"  # says nothing: what goes wrong is raised, in one sentence
logging.getLogger(_LOGGER_NAME).addHandler(logging.NullHandler())
logging.getLogger(_LOGGER_NAME).propagate = False


class SshHostConfig(Struct, frozen=True):
    """The address of a host, with what ~/.ssh/config says of it."""

    name: str  # as messages say it
    host: str
    port: int
    user: str
    identity_files: tuple[Path, ...]  # those of its own; none: those that ssh would try
    known_hosts_files: tuple[Path, ...]

    @property
    def known_hosts_name(self) -> str:
        """The host's name in known_hosts."""
        return self.host if self.port == 22 else f"[{self.host}]:{self.port}"


def resolve_host_config(target: SshTarget, ssh_options: SshOptions) -> SshHostConfig:
    """Where to log in. Raises InfrastructureError for a configuration that we cannot follow."""
    config = _read_ssh_config(target)
    for option in ("proxyjump", "proxycommand"):
        if config.get(option, "none").lower() != "none":
            problem = f"~/.ssh/config reaches it by {option}, which is not supported"
            raise InfrastructureError(
                f"{target}: {problem}: name an address that can be reached directly",
                code=ErrorCode.SSH_CONFIG_UNSUPPORTED,
            )
    identities = [ssh_options.identity] if ssh_options.identity else config.get("identityfile", [])
    known_hosts = (
        [ssh_options.known_hosts] if ssh_options.known_hosts else _known_hosts_files(config)
    )
    return SshHostConfig(
        str(target),
        config.get("hostname", target.host),
        target.port or int(config.get("port", 22)),
        target.user or config.get("user") or getpass.getuser(),
        tuple(Path(name).expanduser() for name in identities),
        tuple(Path(name).expanduser() for name in known_hosts),
    )


def log_in(host: SshHostConfig, ssh_options: SshOptions) -> paramiko.Transport:
    """A connection on which commands can be run. Raises InfrastructureError: one sentence with the
    cure."""
    transport = paramiko.Transport(_connect(host))
    try:
        transport.set_log_channel(_LOGGER_NAME)
        transport.banner_timeout = transport.auth_timeout = SSH_TIMEOUT_S
        keys = _load_host_keys(host)
        _prefer_key_types(transport, list(keys))
        try:
            transport.start_client(timeout=SSH_TIMEOUT_S)
        except (paramiko.SSHException, EOFError, OSError) as error:
            problem = f"{host.host}:{host.port} does not answer as an SSH server does"
            raise InfrastructureError(
                f"{host.name}: {problem} ({error or 'it hung up'})",
                code=ErrorCode.SSH_CONNECT_FAILED,
                host=host.name,
            ) from None
        _verify_host_key(
            host, keys, transport.get_remote_server_key(), ssh_options.accept_unknown_hosts
        )
        _authenticate(host, transport)
        transport.set_keepalive(5)
    except BaseException:
        transport.close()
        raise
    return transport


def _read_ssh_config(target: SshTarget) -> dict[str, Any]:
    """The options of ~/.ssh/config for this host."""
    path = Path("~/.ssh/config").expanduser()
    if not path.is_file():
        return {}
    try:
        return dict(paramiko.SSHConfig.from_path(str(path)).lookup(target.host))
    except Exception as error:  # it has kinds of its own, and raises what its helpers do
        raise InfrastructureError(
            f"{target}: {path} cannot be followed: {error}",
            code=ErrorCode.SSH_CONFIG_UNSUPPORTED,
            path=str(path),
        ) from None


def _known_hosts_files(config: dict[str, Any]) -> Sequence[str]:
    user_files = config.get("userknownhostsfile", "~/.ssh/known_hosts ~/.ssh/known_hosts2").split()
    return [*user_files, "/etc/ssh/ssh_known_hosts"]


def _connect(host: SshHostConfig) -> socket.socket:
    endpoint = f"{host.host}:{host.port}"
    try:
        addresses = socket.getaddrinfo(host.host, host.port, socket.AF_INET, socket.SOCK_STREAM)
    except (socket.gaierror, UnicodeError):
        problem = f"no IPv4 address of {host.host!r} is known: check the name"
        raise InfrastructureError(
            f"{host.name}: {problem}", code=ErrorCode.SSH_CONNECT_FAILED, host=host.name
        ) from None
    try:
        connection = socket.create_connection((str(addresses[0][4][0]), host.port), SSH_TIMEOUT_S)
    except ConnectionRefusedError:
        problem = f"nobody listens at {endpoint}: check the port, and that sshd runs there"
        raise InfrastructureError(
            f"{host.name}: {problem}", code=ErrorCode.SSH_CONNECT_FAILED, host=host.name
        ) from None
    except OSError as error:
        reason = (
            f"no answer in {SSH_TIMEOUT_S:.0f} s"
            if isinstance(error, TimeoutError)
            else error.strerror
        )
        problem = f"{endpoint} cannot be reached ({reason}): check the address and the network"
        raise InfrastructureError(
            f"{host.name}: {problem}",
            code=ErrorCode.SSH_CONNECT_FAILED,
            host=host.name,
            errno=error.errno,
        ) from None
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def _load_host_keys(host: SshHostConfig) -> dict[str, paramiko.PKey]:
    """The keys that this host is known by, by their kind."""
    host_keys = paramiko.HostKeys()
    for path in host.known_hosts_files:
        with suppress(FileNotFoundError):
            try:
                host_keys.load(str(path))
            except FileNotFoundError:
                raise
            except (OSError, ValueError) as error:
                raise InfrastructureError(
                    f"{host.name}: {path} cannot be read: {error}",
                    code=ErrorCode.SSH_CONFIG_UNSUPPORTED,
                    host=host.name,
                    path=str(path),
                ) from None
    keys = host_keys.lookup(host.known_hosts_name) or {}
    return {kind: keys[kind] for kind in keys}


def _prefer_key_types(transport: paramiko.Transport, key_types: Sequence[str]) -> None:
    """Ask the server for a key of a kind that it is known by."""
    security = transport.get_security_options()
    wanted = [
        variant
        for kind in key_types
        for variant in (_RSA_KEY_TYPES if kind == "ssh-rsa" else (kind,))
    ]
    preferred = [kind for kind in wanted if kind in security.key_types]
    security.key_types = (*preferred, *(k for k in security.key_types if k not in preferred))


_RSA_KEY_TYPES = ("rsa-sha2-512", "rsa-sha2-256", "ssh-rsa")


def _verify_host_key(
    host: SshHostConfig,
    known_keys: dict[str, paramiko.PKey],
    server_key: paramiko.PKey,
    accept_unknown: bool,
) -> None:
    """Raise InfrastructureError unless the host has shown the key that it is known by."""
    if known_keys.get(server_key.get_name()) == server_key:
        return
    actual = f"{server_key.get_name()} {server_key.fingerprint}"
    file = host.known_hosts_files[0]
    if known_keys:
        expected = ", ".join(f"{kind} {key.fingerprint}" for kind, key in known_keys.items())
        hint = f"if that is right, forget the old one: ssh-keygen -R '{host.known_hosts_name}' -f {file}"
        problem = f"its host key has changed: it was {expected}, and is {actual}"
        raise InfrastructureError(
            f"{host.name}: {problem}; {hint}", code=ErrorCode.SSH_HOST_KEY_REJECTED, host=host.name
        )
    if not accept_unknown:
        port = "" if host.port == 22 else f"-p {host.port} "
        hint = (
            f"compare it with the host's own, then ssh-keyscan {port}{host.host} >> {file}"
            " (or say accept_unknown_hosts: true in the plan's options)"
        )
        raise InfrastructureError(
            f"{host.name}: its host key {actual} is not known: {hint}",
            code=ErrorCode.SSH_HOST_KEY_REJECTED,
            host=host.name,
        )


def _authenticate(host: SshHostConfig, transport: paramiko.Transport) -> None:
    """Log in by the first of our keys that is accepted."""
    offered: list[str] = []
    problems: list[str] = []
    for origin, key in _load_client_keys(host, problems):
        try:
            if not transport.auth_publickey(host.user, key):
                return
            reason = "it asks for more than a key: only keys are supported"
            raise InfrastructureError(
                f"{host.name}: {reason}", code=ErrorCode.SSH_LOGIN_FAILED, host=host.name
            )
        except paramiko.BadAuthenticationType as error:
            methods = ", ".join(error.allowed_types)
            hint = "set PubkeyAuthentication yes in its sshd_config"
            raise InfrastructureError(
                f"{host.name}: it takes no keys, only {methods}: {hint}",
                code=ErrorCode.SSH_LOGIN_FAILED,
                host=host.name,
            ) from None
        except paramiko.AuthenticationException:
            offered.append(f"{origin} {key.fingerprint}")
        except (paramiko.SSHException, EOFError, OSError):
            offered.append(f"{origin} {key.fingerprint}")
            problems.append("it hung up: name the right key by `identity` in the plan's options")
            break
    details = f" ({'; '.join(problems)})" if problems else ""
    if not offered:
        hint = "make one with ssh-keygen, or name one by `identity` in the plan's options"
        raise InfrastructureError(
            f"{host.name}: there is no key to log in with{details}: {hint}",
            code=ErrorCode.SSH_LOGIN_FAILED,
            host=host.name,
        )
    tried = ", ".join(offered)
    hint = "put the public half of one into ~/.ssh/authorized_keys there"
    raise InfrastructureError(
        f"{host.name}: {host.user} was not let in with {tried}{details}: {hint}",
        code=ErrorCode.SSH_LOGIN_FAILED,
        host=host.name,
    )


def _load_client_keys(
    host: SshHostConfig, problems: list[str]
) -> Iterator[tuple[str, paramiko.PKey]]:
    """The keys to offer: those of the place, or those of ssh-agent and ~/.ssh."""
    default_files = tuple(
        Path(f"~/.ssh/id_{kind}").expanduser() for kind in ("ed25519", "ecdsa", "rsa")
    )
    for path in host.identity_files or default_files:
        if not path.exists():
            if host.identity_files:
                problems.append(f"{path} does not exist")
            continue
        try:
            yield str(path), paramiko.PKey.from_path(path)
        except (TypeError, paramiko.PasswordRequiredException):
            problems.append(f"{path} is locked by a passphrase: ssh-add it first")
        except (OSError, ValueError, paramiko.SSHException) as error:
            problems.append(f"{path} is no private key that can be read: {error}")
    with suppress(paramiko.SSHException, OSError):
        agent = paramiko.Agent()
        try:
            for key in agent.get_keys():
                yield "ssh-agent's", key
        finally:
            agent.close()
