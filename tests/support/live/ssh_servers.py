"""Three local test hosts: network namespaces on a bridge, each with an SSH server.

The controller stays in the host namespace, at the bridge's address. Host keys, the login key and
known_hosts are generated here. The servers accept only public-key authentication, and cache uploads
under the given directory.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

SERVER_COUNT = 3
SSHD_CONFIG = """\
Port 22
HostKey {directory}/host{i}
AuthorizedKeysFile {directory}/authorized_keys
PidFile none
StrictModes no
UsePAM no
UseDNS no
PermitRootLogin prohibit-password
PubkeyAuthentication yes
PasswordAuthentication no
KbdInteractiveAuthentication no
SetEnv XDG_CACHE_HOME={cache}
"""
SFTP_CONFIG = "Subsystem sftp internal-sftp\n"
# iptables creates its built-in table and chains on first use, and keeps them when they are empty.
EMPTY_MANGLE_TABLE = re.compile(r"table ip mangle {(\s+chain \w+ {\s+type .*accept;\s+})*\s+}")


class SshTestServers:
    """The SSH servers, numbered from 1. `hosts` has their URLs for use in a plan."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.home = directory / "home"
        self.token = f"wls{uuid.uuid4().hex[:4]}"
        self._bridge = f"{self.token}br"
        self._subnet = _find_free_subnet()
        self.namespaces = [f"{self.token}-{i}" for i in range(1, SERVER_COUNT + 1)]
        self.addresses = [f"{self._subnet}.{i}" for i in range(1, SERVER_COUNT + 1)]
        self.hosts = [f"ssh://root@{address}" for address in self.addresses]
        self._servers: list[subprocess.Popen[bytes]] = []

    def open(self) -> None:
        """Create the keys, namespaces and servers, and wait until all accept connections."""
        (self.home / ".ssh").mkdir(parents=True)
        keys = [
            self.home / ".ssh/id_ed25519",
            *(self.directory / f"host{i}" for i in self._host_numbers()),
        ]
        for key in keys:
            run_checked("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key))
        shutil.copy(self.home / ".ssh/id_ed25519.pub", self.directory / "authorized_keys")
        run_checked("ip", "link", "add", self._bridge, "type", "bridge")
        run_checked("ip", "addr", "add", f"{self._subnet}.254/24", "dev", self._bridge)
        run_checked("ip", "link", "set", self._bridge, "up")
        for namespace, address in zip(self.namespaces, self.addresses, strict=True):
            self._create_namespace(namespace, address)
        known_hosts = self.home / ".ssh/known_hosts"
        known_hosts.write_text(
            "".join(f"{a} {self.public_host_key(i)}\n" for i, a in self._numbered_addresses())
        )
        for i in self._host_numbers():
            self.start_server(i)

    def public_host_key(self, i: int) -> str:
        """Return a server's host key in known_hosts format."""
        return " ".join((self.directory / f"host{i}.pub").read_text().split()[:2])

    def start_server(self, i: int, *, config: str = SFTP_CONFIG, cache: str = "") -> None:
        """Start or restart a server, optionally with another configuration or cache."""
        Path("/run/sshd").mkdir(exist_ok=True)
        config_path = self.directory / f"sshd{i}.conf"
        config_path.write_text(
            SSHD_CONFIG.format(
                directory=self.directory, i=i, cache=cache or f"{self.directory}/cache{i}"
            )
            + config
        )
        sshd_path = shutil.which("sshd", path=f"{os.environ['PATH']}:/usr/sbin")
        assert sshd_path is not None
        with (self.directory / f"sshd{i}.log").open("ab") as log:
            command = [
                "ip",
                "netns",
                "exec",
                self.namespaces[i - 1],
                sshd_path,
                "-D",
                "-e",
                "-f",
                config_path,
            ]
            self._servers.append(
                subprocess.Popen(
                    command, stderr=log, stdin=subprocess.DEVNULL, env=server_environment()
                )
            )
        address = self.addresses[i - 1]
        deadline = time.monotonic() + 30
        probe = ["bash", "-c", f"exec 3<>/dev/tcp/{address}/22"]
        while subprocess.run(probe, stderr=subprocess.DEVNULL).returncode:
            assert time.monotonic() < deadline, (self.directory / f"sshd{i}.log").read_text()
            time.sleep(0.02)

    def stop_host(self, i: int) -> None:
        """Kill all processes on a host."""
        for pid in self.list_pids(i):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for server in self._servers:
            if server.poll() is None and server.args[3] == self.namespaces[i - 1]:  # type: ignore[index]
                server.kill()
                server.wait()

    def kill_processes(self, i: int, *, server: bool, agent: bool) -> None:
        """Send SIGKILL to a host's SSH server and sessions, its agent, or both."""
        for pid, argv in self._list_processes(i).items():
            if (server and is_sshd(argv)) or (
                agent and b"weaklink.harness.drivers.live.hosts.remote_agent" in argv
            ):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)

    def list_pids(self, i: int) -> list[int]:
        return list(self._list_processes(i))

    def wait_for_leftovers(self, token: str, timeout_s: float = 20.0) -> dict[str, list[object]]:
        """Wait for a run to clean up, and return what is left at the timeout.

        This covers processes, firewall rules and directories. The hosts share this machine's /tmp.
        """
        deadline = time.monotonic() + timeout_s
        while (leftovers := self._find_leftovers(token)) and time.monotonic() < deadline:
            time.sleep(0.05)
        return leftovers

    def close(self) -> None:
        """Kill all processes on the hosts, and delete the namespaces and the bridge."""
        for i in self._host_numbers():
            self.stop_host(i)
        for namespace in self.namespaces:
            subprocess.run(["ip", "netns", "del", namespace], check=False, capture_output=True)
        subprocess.run(["ip", "link", "del", self._bridge], check=False, capture_output=True)

    def _find_leftovers(self, token: str) -> dict[str, list[object]]:
        leftovers: dict[str, list[object]] = {}
        for i, namespace in enumerate(self.namespaces, 1):
            running = [argv for argv in self._list_processes(i).values() if not is_sshd(argv)]
            if running:
                leftovers[f"processes on {i}"] = list(running)
            if shutil.which("nft"):
                rules = run_checked("ip", "netns", "exec", namespace, "nft", "list", "ruleset")
                if EMPTY_MANGLE_TABLE.sub("", rules).strip():
                    leftovers[f"rules on {i}"] = [rules]
        directories = [str(path) for path in Path("/tmp").glob(f"weaklink-{token[:12]}-*")]
        if directories:
            leftovers["directories"] = list(directories)
        return leftovers

    def _list_processes(self, i: int) -> dict[int, list[bytes]]:
        """Return the argv of each process on a host, by PID."""
        output = subprocess.run(
            ["ip", "netns", "pids", self.namespaces[i - 1]], capture_output=True, check=False
        ).stdout
        argv_by_pid = {}
        for pid in map(int, output.split()):
            with suppress(OSError):
                cmdline = Path(f"/proc/{pid}/cmdline").read_bytes()
                if cmdline:
                    argv_by_pid[pid] = cmdline.split(b"\0")
        return argv_by_pid

    def _create_namespace(self, namespace: str, address: str) -> None:
        """Create a namespace with one interface on the bridge."""
        veth = f"{self.token}v{address.rpartition('.')[2]}"
        run_checked("ip", "netns", "add", namespace)
        run_checked(
            "ip", "link", "add", veth, "type", "veth", "peer", "name", "eth0", "netns", namespace
        )
        run_checked("ip", "link", "set", veth, "master", self._bridge, "up")
        run_checked("ip", "-n", namespace, "addr", "add", f"{address}/24", "dev", "eth0")
        run_checked("ip", "-n", namespace, "link", "set", "eth0", "up")
        run_checked("ip", "-n", namespace, "link", "set", "lo", "up")

    def _host_numbers(self) -> range:
        return range(1, SERVER_COUNT + 1)

    def _numbered_addresses(self) -> list[tuple[int, str]]:
        return list(enumerate(self.addresses, 1))


@contextmanager
def start_ssh_servers(directory: Path) -> Iterator[SshTestServers]:
    """Start three SSH servers, and remove them on exit."""
    servers = SshTestServers(directory)
    try:
        servers.open()
        yield servers
    finally:
        servers.close()


def is_sshd(argv: list[bytes]) -> bool:
    """Return whether `argv` belongs to an SSH server or one of its sessions."""
    return argv[0].startswith(b"sshd: ") or argv[0].endswith(b"/sshd")


def run_checked(*command: str) -> str:
    """Run a command, assert that it succeeds, and return its standard output."""
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{command}: {result.stderr}"
    return result.stdout


def server_environment() -> dict[str, str]:
    """Return a minimal environment, so that servers do not inherit the test's variables."""
    return {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}


def _find_free_subnet() -> str:
    used = run_checked("ip", "-4", "addr", "show")
    start = os.getpid() % 200
    return next(n for i in range(200) if (n := f"10.78.{(start + i) % 200}") not in used)
