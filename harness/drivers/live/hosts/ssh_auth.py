"""SSH login with host key verification and public key authentication. Passwords are never used.

HostName, User, Port, IdentityFile and UserKnownHostsFile are read from ~/.ssh/config. Hosts that
need ProxyJump or ProxyCommand are rejected.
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

SSH_TIMEOUT_S = 10.0  # Applies separately to connecting, the handshake and authentication.
_LOGGER_NAME = "weaklink.paramiko"  # Silenced: failures are raised as exceptions instead.
logging.getLogger(_LOGGER_NAME).addHandler(logging.NullHandler())
logging.getLogger(_LOGGER_NAME).propagate = False


class SshHostConfig(Struct, frozen=True):
    """The connection settings of a host, from the plan and ~/.ssh/config."""

    name: str  # The name in messages.
    host: str
    port: int
    user: str
    identity_files: tuple[Path, ...]  # Empty selects ssh's default files.
    known_hosts_files: tuple[Path, ...]

    @property
    def known_hosts_name(self) -> str:
        """The host's name in known_hosts."""
        return self.host if self.port == 22 else f"[{self.host}]:{self.port}"


def resolve_host_config(target: SshTarget, ssh_options: SshOptions) -> SshHostConfig:
    """Merge the plan's SSH settings with ~/.ssh/config.

    Raises:
        InfrastructureError: If the configuration is invalid or uses a proxy.
    """
    config = _read_ssh_config(target)
    for option in ("proxyjump", "proxycommand"):
        if config.get(option, "none").lower() != "none":
            problem = f"~/.ssh/config sets {option} for this host, which is not supported"
            raise InfrastructureError(
                f"{target}: {problem}: use an address that can be reached directly",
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
    """Connect to a host, verify its key, and return the authenticated connection.

    Raises:
        InfrastructureError: If any step fails. The message suggests a remedy.
    """
    transport = paramiko.Transport(_connect(host))
    try:
        transport.set_log_channel(_LOGGER_NAME)
        transport.banner_timeout = transport.auth_timeout = SSH_TIMEOUT_S
        keys = _load_host_keys(host)
        _prefer_key_types(transport, list(keys))
        try:
            transport.start_client(timeout=SSH_TIMEOUT_S)
        except (paramiko.SSHException, EOFError, OSError) as error:
            problem = f"the SSH handshake with {host.host}:{host.port} failed"
            raise InfrastructureError(
                f"{host.name}: {problem} ({error or 'connection closed'})",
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
    """Return the options that ~/.ssh/config sets for this host."""
    path = Path("~/.ssh/config").expanduser()
    if not path.is_file():
        return {}
    try:
        return dict(paramiko.SSHConfig.from_path(str(path)).lookup(target.host))
    except Exception as error:  # Paramiko raises many unrelated exception types.
        raise InfrastructureError(
            f"{target}: {path} cannot be parsed: {error}",
            code=ErrorCode.SSH_CONFIG_UNSUPPORTED,
            path=str(path),
        ) from None


def _known_hosts_files(config: dict[str, Any]) -> Sequence[str]:
    """Return the paths of the user's known_hosts files per `config`, and of the system's."""
    user_files = config.get("userknownhostsfile", "~/.ssh/known_hosts ~/.ssh/known_hosts2").split()
    return [*user_files, "/etc/ssh/ssh_known_hosts"]


def _connect(host: SshHostConfig) -> socket.socket:
    """Open a TCP connection to the host's SSH port, or raise InfrastructureError with a remedy."""
    endpoint = f"{host.host}:{host.port}"
    try:
        addresses = socket.getaddrinfo(host.host, host.port, socket.AF_INET, socket.SOCK_STREAM)
    except (socket.gaierror, UnicodeError):
        problem = f"cannot resolve {host.host!r} to an IPv4 address: check the host name"
        raise InfrastructureError(
            f"{host.name}: {problem}", code=ErrorCode.SSH_CONNECT_FAILED, host=host.name
        ) from None
    try:
        connection = socket.create_connection((str(addresses[0][4][0]), host.port), SSH_TIMEOUT_S)
    except ConnectionRefusedError:
        problem = f"connection to {endpoint} refused: check the port, and that sshd is running"
        raise InfrastructureError(
            f"{host.name}: {problem}", code=ErrorCode.SSH_CONNECT_FAILED, host=host.name
        ) from None
    except OSError as error:
        reason = (
            f"no response within {SSH_TIMEOUT_S:.0f} s"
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
    """Return the host's keys from the known_hosts files, by key type."""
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
    """Make the handshake prefer these host key types, so that the key can be verified."""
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
    """Raise InfrastructureError if the host key has changed, or is unknown and not accepted.

    `server_key` is the key that the server presented. `known_keys` are the host's keys in
    known_hosts, by key type. `accept_unknown` allows a host that has none there.
    """
    if known_keys.get(server_key.get_name()) == server_key:
        return
    actual = f"{server_key.get_name()} {server_key.fingerprint}"
    file = host.known_hosts_files[0]
    if known_keys:
        expected = ", ".join(f"{kind} {key.fingerprint}" for kind, key in known_keys.items())
        hint = (
            f"if this is expected, remove the old key: ssh-keygen -R '{host.known_hosts_name}' -f "
            f"{file}"
        )
        problem = f"the host key has changed: it was {expected}, and is now {actual}"
        raise InfrastructureError(
            f"{host.name}: {problem}; {hint}", code=ErrorCode.SSH_HOST_KEY_REJECTED, host=host.name
        )
    if not accept_unknown:
        port = "" if host.port == 22 else f"-p {host.port} "
        hint = (
            f"verify the fingerprint, then run ssh-keyscan {port}{host.host} >> {file} (or set "
            "accept_unknown_hosts: true in the plan's driver_options)"
        )
        raise InfrastructureError(
            f"{host.name}: its host key {actual} is not known: {hint}",
            code=ErrorCode.SSH_HOST_KEY_REJECTED,
            host=host.name,
        )


def _authenticate(host: SshHostConfig, transport: paramiko.Transport) -> None:
    """Try each client key until the server accepts one, or raise InfrastructureError."""
    offered: list[str] = []
    problems: list[str] = []
    for origin, key in _load_client_keys(host, problems):
        try:
            if not transport.auth_publickey(host.user, key):
                return
            reason = (
                "the server requires a second authentication method, but only keys are supported"
            )
            raise InfrastructureError(
                f"{host.name}: {reason}", code=ErrorCode.SSH_LOGIN_FAILED, host=host.name
            )
        except paramiko.BadAuthenticationType as error:
            methods = ", ".join(error.allowed_types)
            hint = "set PubkeyAuthentication yes in the host's sshd_config"
            raise InfrastructureError(
                f"{host.name}: the server does not accept keys, only {methods}: {hint}",
                code=ErrorCode.SSH_LOGIN_FAILED,
                host=host.name,
            ) from None
        except paramiko.AuthenticationException:
            offered.append(f"{origin} {key.fingerprint}")
        except (paramiko.SSHException, EOFError, OSError):
            offered.append(f"{origin} {key.fingerprint}")
            problems.append(
                "the server closed the connection: select the right key with `identity` in the "
                "plan's driver_options"
            )
            break
    details = f" ({'; '.join(problems)})" if problems else ""
    if not offered:
        hint = "create one with ssh-keygen, or set `identity` in the plan's driver_options"
        raise InfrastructureError(
            f"{host.name}: there is no key to log in with{details}: {hint}",
            code=ErrorCode.SSH_LOGIN_FAILED,
            host=host.name,
        )
    tried = ", ".join(offered)
    hint = "add one of these public keys to ~/.ssh/authorized_keys on the host"
    raise InfrastructureError(
        f"{host.name}: authentication as {host.user} failed with {tried}{details}: {hint}",
        code=ErrorCode.SSH_LOGIN_FAILED,
        host=host.name,
    )


def _load_client_keys(
    host: SshHostConfig, problems: list[str]
) -> Iterator[tuple[str, paramiko.PKey]]:
    """Yield `(origin, key)` for the configured or default key files, and then from ssh-agent.

    For each key file that cannot be used, a message is appended to `problems`.
    """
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
            problems.append(f"{path} is not a readable private key: {error}")
    with suppress(paramiko.SSHException, OSError):
        agent = paramiko.Agent()
        try:
            for key in agent.get_keys():
                yield "ssh-agent's", key
        finally:
            agent.close()
