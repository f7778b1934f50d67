"""Find the connection settings of an SSH host, from the plan and ~/.ssh/config.

`ssh -G` evaluates the file without connecting. Paramiko's own parser ignores Include, and reads
Match and trailing comments differently, so it could select another machine than `ssh` does.
"""

from __future__ import annotations

import getpass
import os
import pwd
import re
import socket
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_command
from weaklink.harness.plan.ssh_target import SshOptions, SshTarget

_EVALUATION_TIMEOUT_S = 30.0  # `Match exec` runs the user's commands.
_DEFAULT_IDENTITIES = ("~/.ssh/id_ed25519", "~/.ssh/id_ecdsa", "~/.ssh/id_rsa")
_DEFAULT_KNOWN_HOSTS = "~/.ssh/known_hosts ~/.ssh/known_hosts2"
# Ignoring one of these would reach another machine, or trust a key that `ssh` rejects.
_UNSUPPORTED_DIRECTIVES = {
    "ProxyJump": "use an address that can be reached directly",
    "ProxyCommand": "use an address that can be reached directly",
    "RevokedHostKeys": "mark the keys with @revoked in known_hosts instead",
}


class SshHostConfig(Struct, frozen=True, kw_only=True):
    """The connection settings of a host, from the plan and ~/.ssh/config."""

    name: str  # The name in messages.
    host: str
    port: int
    user: str
    identity_files: tuple[Path, ...]
    identities_only: bool  # Whether the agent's other keys must not be offered.
    agent_socket: str  # Empty if there is no agent.
    known_hosts_files: tuple[Path, ...]
    host_key_alias: str

    @property
    def certified_name(self) -> str:
        """The host's name in its certificate."""
        return (self.host_key_alias or self.host).lower()

    @property
    def known_hosts_name(self) -> str:
        """The host's name in known_hosts."""
        if self.host_key_alias or self.port == 22:
            return self.certified_name
        return f"[{self.certified_name}]:{self.port}"


def resolve_host_config(target: SshTarget, ssh_options: SshOptions) -> SshHostConfig:
    """Merge the plan's SSH settings with ~/.ssh/config. The plan takes precedence.

    Raises:
        InfrastructureError: If the configuration is invalid or has an unsupported directive.
    """
    directives = _evaluate_config(target)
    config = dict(directives)
    for directive, remedy in _UNSUPPORTED_DIRECTIVES.items():
        if config.get(directive.lower(), "none") != "none":
            problem = f"~/.ssh/config sets {directive} for this host, which is not supported"
            raise InfrastructureError(
                f"{target}: {problem}: {remedy}", code=ErrorCode.SSH_CONFIG_UNSUPPORTED
            )

    host = config.get("hostname", target.host)
    port = target.port or int(config.get("port", 22))
    user = target.user or config.get("user") or getpass.getuser()
    tokens = {"%h": host, "%n": target.host, "%p": str(port), "%r": user}
    identities: Sequence[str] = [
        _expand_tokens(value, tokens) for name, value in directives if name == "identityfile"
    ]
    if ssh_options.identity:
        identities = [ssh_options.identity]
    known_hosts = _list_known_hosts_files(config)
    if ssh_options.known_hosts:
        known_hosts = [ssh_options.known_hosts]
    return SshHostConfig(
        name=str(target),
        host=host,
        port=port,
        user=user,
        identity_files=tuple(Path(name).expanduser() for name in identities or _DEFAULT_IDENTITIES),
        identities_only=config.get("identitiesonly") == "yes",
        agent_socket=_find_agent_socket(config.get("identityagent", "SSH_AUTH_SOCK")),
        known_hosts_files=tuple(Path(name).expanduser() for name in known_hosts),
        host_key_alias=config.get("hostkeyalias", ""),
    )


def _evaluate_config(target: SshTarget) -> list[tuple[str, str]]:
    """Return the lowercase name and the value of each directive that applies to a host."""
    path = Path("~/.ssh/config").expanduser()
    if not os.path.isfile(path):
        return []
    # -F also skips the system's files, whose owner `ssh` rejects in a run's user namespace.
    command = ["ssh", "-G", "-T", "-F", str(path)]
    if target.user:
        command += ["-l", target.user]
    if target.port:
        command += ["-p", str(target.port)]
    command.append(target.host)
    log_command("local", command)
    try:
        output = subprocess.run(
            command, input=b"", capture_output=True, timeout=_EVALUATION_TIMEOUT_S, check=True
        ).stdout
    except subprocess.CalledProcessError as error:
        problem = "; ".join(error.stderr.decode(errors="replace").splitlines())
    except subprocess.TimeoutExpired:
        problem = f"`ssh -G` did not finish within {_EVALUATION_TIMEOUT_S:.0f} s"
    except OSError:
        problem = "this needs the program ssh: apt-get install openssh-client"
    else:
        return re.findall(r"^(\w+) (.*)$", os.fsdecode(output), re.MULTILINE)
    raise InfrastructureError(
        f"{target}: {path} cannot be read: {problem}",
        code=ErrorCode.SSH_CONFIG_UNSUPPORTED,
        path=str(path),
    )


def _expand_tokens(path: str, host_tokens: Mapping[str, str]) -> str:
    """Replace the tokens and variables in an IdentityFile, which `ssh -G` prints as written."""
    tokens = {
        "%%": "%",
        "%d": str(Path.home()),
        "%l": socket.gethostname(),
        "%u": getpass.getuser(),
        **host_tokens,
    }
    return os.path.expandvars(re.sub("%.", lambda match: tokens.get(match[0], match[0]), path))


def _list_known_hosts_files(config: Mapping[str, str]) -> list[str]:
    """Return the paths of the user's known_hosts files, and then of the system's."""
    user_files = config.get("userknownhostsfile", _DEFAULT_KNOWN_HOSTS)
    # For its default, `ssh` ignores $HOME, where the configuration and the keys were found.
    if config and user_files == _DEFAULT_KNOWN_HOSTS.replace("~", pwd.getpwuid(os.getuid()).pw_dir):
        user_files = _DEFAULT_KNOWN_HOSTS
    system_files = config.get("globalknownhostsfile", "/etc/ssh/ssh_known_hosts")
    paths: list[str] = []
    for files in (user_files, system_files):
        # `ssh -G` prints no quotes, so a space may also be part of a path.
        for text in re.split(" (?=[/~])", files):
            paths += [text] if os.path.exists(text) else text.split()
    return [os.devnull if path == "none" else path for path in paths]


def _find_agent_socket(identity_agent: str) -> str:
    if identity_agent == "none":
        return ""
    if identity_agent == "SSH_AUTH_SOCK" or identity_agent.startswith("$"):
        return os.environ.get(identity_agent.removeprefix("$"), "")
    return os.path.expanduser(identity_agent)
