"""SSH login with host key verification and public keys. Passwords are never used."""

from __future__ import annotations

import base64
import logging
import os
import socket
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import paramiko
from cryptography.exceptions import UnsupportedAlgorithm
from paramiko.agent import AgentSSH

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.platforms.ssh.config import SshHostConfig
from weaklink.harness.drivers.live.platforms.ssh.known_hosts import (
    CERTIFICATE_SUFFIX,
    HostKeyStatus,
    KnownHostKeys,
    SshPublicKey,
    find_known_keys,
)
from weaklink.harness.plan.ssh_target import SshOptions

SSH_TIMEOUT_S = 10.0  # Applies separately to connecting, the handshake and authentication.
_NO_RESPONSE = f"no response within {SSH_TIMEOUT_S:.0f} s"
# sshd refuses connections while it restarts, and drops some while many are logging in. There are
# few attempts, because firewalls such as ufw block an address after six in 30 s.
_RECONNECT_DELAYS_S = (0.25, 1.0, 2.0)
_LOGGER_NAME = "weaklink.paramiko"  # Silenced: failures are raised as exceptions instead.
logging.getLogger(_LOGGER_NAME).addHandler(logging.NullHandler())
logging.getLogger(_LOGGER_NAME).propagate = False


class _TurnedAwayError(Exception):
    """The host refused or closed a connection before the login. It may accept the next one."""


def log_in(host: SshHostConfig, ssh_options: SshOptions) -> paramiko.Transport:
    """Connect to a host, verify its key, and return the authenticated connection.

    Raises:
        InfrastructureError: If any step fails. The message suggests a remedy.
    """
    for delay_s in _RECONNECT_DELAYS_S:
        with suppress(_TurnedAwayError):
            return _log_in_once(host, ssh_options)
        time.sleep(delay_s)
    try:
        return _log_in_once(host, ssh_options)
    except _TurnedAwayError as error:
        raise InfrastructureError(
            f"{host.name}: {error}", code=ErrorCode.SSH_CONNECT_FAILED, host=host.name
        ) from None


def _log_in_once(host: SshHostConfig, ssh_options: SshOptions) -> paramiko.Transport:
    transport = paramiko.Transport(_connect(host))
    try:
        transport.set_log_channel(_LOGGER_NAME)
        transport.banner_timeout = transport.auth_timeout = SSH_TIMEOUT_S
        keys = _load_host_keys(host)
        _prefer_key_types(transport, keys)
        server_key = _shake_hands(host, transport)
        _verify_host_key(host, keys, server_key, ssh_options.accept_unknown_hosts)
        _authenticate(host, transport)
        transport.set_keepalive(5)
    except BaseException:
        transport.close()
        raise
    return transport


def _shake_hands(host: SshHostConfig, transport: paramiko.Transport) -> paramiko.PKey:
    """Exchange keys, and return the server's.

    Raises:
        _TurnedAwayError: If the server closes the connection.
        InfrastructureError: If the handshake fails in another way.
    """
    try:
        transport.start_client(timeout=SSH_TIMEOUT_S)
        if transport.initial_kex_done:  # After its timeout, paramiko returns without an error.
            return transport.get_remote_server_key()
        reason = _NO_RESPONSE
    except (paramiko.SSHException, EOFError, OSError) as error:
        # Paramiko wraps the errors that occur while it reads the server's greeting.
        if isinstance(error.__context__ or error, EOFError | ConnectionError):
            raise _TurnedAwayError(
                f"the server at {host.host}:{host.port} closed the connection before the login: "
                "check the port, and MaxStartups and PerSourcePenalties in the host's sshd_config"
            ) from None
        reason = str(error) or "connection closed"
    raise InfrastructureError(
        f"{host.name}: the SSH handshake with {host.host}:{host.port} failed ({reason})",
        code=ErrorCode.SSH_CONNECT_FAILED,
        host=host.name,
    )


def _connect(host: SshHostConfig) -> socket.socket:
    """Open a TCP connection to the host's SSH port.

    Raises:
        _TurnedAwayError: If the host refuses or resets it.
        InfrastructureError: If the host cannot be reached.
    """
    endpoint = f"{host.host}:{host.port}"
    try:
        addresses = socket.getaddrinfo(host.host, host.port, socket.AF_INET, socket.SOCK_STREAM)
    except (socket.gaierror, UnicodeError):
        problem = f"cannot resolve {host.host!r} to an IPv4 address: check the host name"
        raise InfrastructureError(
            f"{host.name}: {problem}", code=ErrorCode.SSH_CONNECT_FAILED, host=host.name
        ) from None

    try:
        *_, socket_address = addresses[0]
        connection = socket.create_connection((str(socket_address[0]), host.port), SSH_TIMEOUT_S)
    except ConnectionError:
        raise _TurnedAwayError(
            f"connection to {endpoint} refused: check the port, and that sshd is running"
        ) from None
    except OSError as error:
        reason = _NO_RESPONSE if isinstance(error, TimeoutError) else error.strerror
        problem = f"{endpoint} cannot be reached ({reason}): check the address and the network"
        raise InfrastructureError(
            f"{host.name}: {problem}",
            code=ErrorCode.SSH_CONNECT_FAILED,
            host=host.name,
            errno=error.errno,
        ) from None
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def _load_host_keys(host: SshHostConfig) -> KnownHostKeys:
    """Return the host's entries in the known_hosts files."""
    text = ""
    for path in host.known_hosts_files:
        try:
            text += path.read_text(errors="replace") + "\n"
        except FileNotFoundError:
            continue
        except OSError as error:
            raise InfrastructureError(
                f"{host.name}: {path} cannot be read: {error.strerror}",
                code=ErrorCode.SSH_CONFIG_UNSUPPORTED,
                host=host.name,
                path=str(path),
            ) from None
    return find_known_keys(text, host.known_hosts_name)


def _prefer_key_types(transport: paramiko.Transport, known: KnownHostKeys) -> None:
    """Make the handshake prefer the types of host keys that can be verified."""
    security = transport.get_security_options()
    known_types = {key.key_type for key in known.keys}
    if "ssh-rsa" in known_types:
        known_types |= {"rsa-sha2-512", "rsa-sha2-256"}
    key_types = sorted(security.key_types, key=lambda key_type: key_type not in known_types)
    if known.authorities:
        key_types = [key_type + CERTIFICATE_SUFFIX for key_type in key_types] + key_types
    security.key_types = key_types


def _verify_host_key(
    host: SshHostConfig, known: KnownHostKeys, server_key: paramiko.PKey, accept_unknown: bool
) -> None:
    """Raise InfrastructureError unless the key that the server presented is trusted.

    `accept_unknown` also allows a host that has no entry in known_hosts.
    """
    key = SshPublicKey(server_key.get_name(), server_key.get_base64())
    certificate = None
    if blob := server_key.public_blob:
        certificate = SshPublicKey(blob.key_type, base64.b64encode(blob.key_blob).decode())
    status = known.classify(key, certificate, host.certified_name, time.time())
    if status is HostKeyStatus.TRUSTED or (status is HostKeyStatus.UNKNOWN and accept_unknown):
        return
    raise InfrastructureError(
        f"{host.name}: {_explain_rejection(host, known, key, status)}",
        code=ErrorCode.SSH_HOST_KEY_REJECTED,
        host=host.name,
    )


def _explain_rejection(
    host: SshHostConfig, known: KnownHostKeys, key: SshPublicKey, status: HostKeyStatus
) -> str:
    file = host.known_hosts_files[0]
    if status is HostKeyStatus.REVOKED:
        return (
            f"its host key {key}, or the authority that signed it, is marked @revoked in "
            "known_hosts: give the host a new key"
        )
    if status is HostKeyStatus.CHANGED:
        return (
            f"the host key has changed: it was {', '.join(map(str, known.keys))}, and is now "
            f"{key}; if this is expected, remove the old key: "
            f"ssh-keygen -R '{host.known_hosts_name}' -f {file}"
        )

    port = "" if host.port == 22 else f"-p {host.port} "
    remedy = f"verify the fingerprint, then run ssh-keyscan {port}{host.host} >> {file}"
    if str(file) == os.devnull:
        remedy = "set `known_hosts` in the plan's driver_options to a file that has it"
    elif host.host_key_alias:
        remedy = f"verify the fingerprint, then add the key to {file} as {host.host_key_alias}"
    if status is HostKeyStatus.UNCERTIFIED:
        return (
            f"its host key {key} has no valid certificate for {host.certified_name} from the "
            f"@cert-authority in known_hosts: renew the certificate, or {remedy}"
        )
    return (
        f"its host key {key} is not known: {remedy} (or set accept_unknown_hosts: true in the "
        "plan's driver_options)"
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
        except paramiko.AuthenticationException as error:
            if str(error) == "Authentication timeout.":  # The key has not been rejected.
                raise InfrastructureError(
                    f"{host.name}: the login as {host.user} got {_NO_RESPONSE}",
                    code=ErrorCode.SSH_CONNECT_FAILED,
                    host=host.name,
                ) from None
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
    paths = [path for path in host.identity_files if os.path.exists(path)]
    if not paths:
        problems.append(f"not found: {', '.join(map(str, host.identity_files))}")
    for path in paths:
        if path.suffix == ".pub":  # It only selects one of the agent's keys.
            continue
        try:
            yield str(path), paramiko.PKey.from_path(path)
        except (TypeError, paramiko.PasswordRequiredException):
            problems.append(f"{path} is locked by a passphrase: ssh-add it first")
        except (
            OSError,
            ValueError,
            UnsupportedAlgorithm,
            paramiko.SSHException,
            paramiko.UnknownKeyType,
        ) as error:
            problems.append(f"{path} is not a readable private key: {error}")
    if not host.agent_socket:
        return
    with suppress(paramiko.SSHException, OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.connect(host.agent_socket)
        for key in _ConnectedKeyAgent(connection).get_keys():
            if not host.identities_only or any(_may_hold_key(path, key) for path in paths):
                yield "ssh-agent's", key


def _may_hold_key(identity_file: Path, key: paramiko.PKey) -> bool:
    """Return whether an identity's `.pub` file has this key, or is missing."""
    public_file = Path(f"{str(identity_file).removesuffix('.pub')}.pub")
    return not public_file.exists() or key.get_base64().encode() in public_file.read_bytes()


class _ConnectedKeyAgent(AgentSSH):  # type: ignore[misc]
    """An ssh-agent at any socket. `paramiko.Agent` knows only SSH_AUTH_SOCK."""

    def __init__(self, connection: socket.socket) -> None:
        super().__init__()
        self._connect(connection)
