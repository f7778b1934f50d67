"""Make the nodes' host names resolve within one run, without a change to the machine."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.processes.child_env import child_environment
from weaklink.harness.drivers.live.processes.libc import call_libc

_HOSTS_FILE = Path("/etc/hosts")
_MS_BIND = 0x1000


def format_hosts_file(addresses: Mapping[str, str], original: str) -> str:
    r"""Return a hosts file in which each name has only its address in `addresses`.

    >>> format_hosts_file({"a": "10.0.0.1"}, "127.0.0.1 localhost A  # Mine.\n192.0.2.1 a\n")
    '10.0.0.1 a\n127.0.0.1 localhost\n'
    """
    lines = [f"{address} {name}" for name, address in addresses.items()]
    taken = {name.lower() for name in addresses}
    for line in original.splitlines():
        words = [word for word in line.partition("#")[0].split() if word.lower() not in taken]
        if len(words) > 1:
            lines.append(" ".join(words))
    return "".join(f"{line}\n" for line in lines)


def install_hostnames(addresses: Mapping[str, str]) -> None:
    """Cover /etc/hosts for this thread and its children, so that each name has its address.

    Raises:
        InfrastructureError: If the thread has no private mounts.
    """
    if not unshare.has_private_mounts():
        raise InfrastructureError(
            "`hostname` needs Linux namespaces, which are unavailable; see `weaklink doctor`",
            code=ErrorCode.NETWORK_SETUP_FAILED,
        )
    try:
        text = format_hosts_file(addresses, _HOSTS_FILE.read_text(errors="replace"))
        # The run's temporary directory is removed even if the controller is killed.
        path = Path(tempfile.mkdtemp(prefix=".hosts-", dir=child_environment()["TMPDIR"]), "hosts")
        path.write_text(text)
        path.chmod(0o644)
        call_libc("mount", bytes(path), bytes(_HOSTS_FILE), None, _MS_BIND, None)
    except OSError as error:
        raise InfrastructureError(
            f"cannot give the run its own {_HOSTS_FILE}, which `hostname` needs: {error.strerror}",
            code=ErrorCode.NETWORK_SETUP_FAILED,
            errno=error.errno,
        ) from None
