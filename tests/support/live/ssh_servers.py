"""Three local test hosts: network namespaces on a bridge, each with an SSH server.

The hosts have this machine's installed programs, but none of the controller's files: each has its
own /tmp and home directories, and sees neither the checkout nor the Python environment of the
tests. Host keys, the login key and known_hosts are generated here. The key is valid for `root`, for
`admin`, who has passwordless sudo, and for `guest`, whose sudo needs a password.

The bridge is in the namespace of a router. The controller is either attached to the bridge, or
reaches the hosts only through the router's one-to-one NAT.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.support.paths import ROOT

SERVER_COUNT = 3
SSHD_CONFIG = """\
Port 22
HostKey /mnt/host_key
AuthorizedKeysFile /mnt/authorized_keys
PidFile none
StrictModes no
UsePAM no
UseDNS no
PermitRootLogin prohibit-password
PubkeyAuthentication yes
PasswordAuthentication no
KbdInteractiveAuthentication no
"""
USER_IDS = {"admin": 61001, "guest": 61002}
SUDOERS = "Defaults !fqdn\nadmin ALL=(ALL) NOPASSWD: ALL\nguest ALL=(ALL) ALL\n"
# The arguments are the host's own files, and the directories to hide.
BOOT_SCRIPT = """\
mount --bind "$1" /mnt
shift
for path in /tmp /root /home /etc/passwd /etc/sudoers; do
  if [ -e "$path" ]; then mount --bind "/mnt$path" "$path"; fi
done
for path in /run "$@"; do
  if [ -d "$path" ]; then mount -t tmpfs -o mode=755 tmpfs "$path"; fi
done
mkdir /run/sshd
exec "$(command -v sshd)" -D -e -f /mnt/sshd_config
"""
SFTP_CONFIG = "Subsystem sftp internal-sftp\n"
# iptables creates its built-in table and chains on first use, and keeps them when they are empty.
EMPTY_MANGLE_TABLE = re.compile(r"table ip mangle {(\s+chain \w+ {\s+type .*accept;\s+})*\s+}")


class SshTestServers:
    """The SSH servers, numbered from 1.

    Attributes:
        hosts: Their URLs for use in a plan.
        addresses: The IP addresses at which the controller reaches them.
        private_addresses: The IP addresses of their interfaces, which differ behind NAT.
    """

    def __init__(self, directory: Path, *, behind_nat: bool = False) -> None:
        self.directory = directory
        self.home = directory / "home"
        self.token = f"wls{uuid.uuid4().hex[:4]}"
        self._router = f"{self.token}-r"
        self._behind_nat = behind_nat
        self._subnet = _find_free_subnet()
        self._private_subnet = self._subnet
        if behind_nat:
            self._private_subnet = self._subnet.replace("10.78.", "10.79.")
        self.private_addresses = [f"{self._private_subnet}.{i}" for i in self._host_numbers()]
        self.namespaces = [f"{self.token}-{i}" for i in range(1, SERVER_COUNT + 1)]
        self.addresses = [f"{self._subnet}.{i}" for i in range(1, SERVER_COUNT + 1)]
        self.hosts = [f"ssh://root@{address}" for address in self.addresses]
        self._servers: list[subprocess.Popen[bytes]] = []

    def open(self) -> None:
        """Create the keys, namespaces and servers, and wait until all accept connections."""
        (self.home / ".ssh").mkdir(parents=True)
        generate_key(self.home / ".ssh/id_ed25519")
        self._create_router()
        for i in self._host_numbers():
            self._create_files(i)
            self._create_namespace(self.namespaces[i - 1], self.private_addresses[i - 1])
        known_hosts = self.home / ".ssh/known_hosts"
        known_hosts.write_text(
            "".join(f"{a} {self.public_host_key(i)}\n" for i, a in self._numbered_addresses())
        )
        for i in self._host_numbers():
            self.start_server(i)

    def public_host_key(self, i: int) -> str:
        """Return a server's host key in known_hosts format."""
        return read_public_key(self.locate(i, "/mnt/host_key"))

    def locate(self, i: int, path: str) -> Path:
        """Return where a test finds a host's file in /tmp, /root, /home or /mnt."""
        return self.directory / f"host{i}" / path.removeprefix("/mnt").lstrip("/")

    def list_urls(self, user: str) -> list[str]:
        """Return the URLs with which a plan logs in to the hosts as `user`."""
        return [f"ssh://{user}@{address}" for address in self.addresses]

    @contextmanager
    def reconfigure(self, i: int, config: str) -> Iterator[None]:
        """Run a server with other lines in its sshd_config during a `with` block."""
        self.stop_host(i)
        try:
            self.start_server(i, config=config)
            yield
        finally:
            self.stop_host(i)
            self.start_server(i)

    def start_server(self, i: int, *, config: str = SFTP_CONFIG) -> None:
        """Start a server that is not running, and wait until it accepts connections."""
        self.locate(i, "/mnt/sshd_config").write_text(SSHD_CONFIG + config)
        hidden = {str(ROOT), sys.prefix, str(self.directory.parent), tempfile.gettempdir()}
        hidden -= {"/tmp", "/usr"}
        command = ["ip", "netns", "exec", self.namespaces[i - 1]]
        command += ["unshare", "--mount", "--propagation", "slave"]
        command += ["sh", "-ec", BOOT_SCRIPT, "sh", str(self.locate(i, "/mnt")), *hidden]
        with (self.directory / f"sshd{i}.log").open("ab") as log:
            self._servers.append(
                subprocess.Popen(
                    command, stderr=log, stdin=subprocess.DEVNULL, env=server_environment(), cwd="/"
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
                agent and b"weaklink.harness.drivers.live.platforms.ssh.remote_agent" in argv
            ):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)

    def list_pids(self, i: int) -> list[int]:
        return list(self._list_processes(i))

    def wait_for_leftovers(self, token: str, timeout_s: float = 20.0) -> dict[str, list[object]]:
        """Wait for a run to clean up, and return what is left at the timeout.

        This covers processes, firewall rules and directories.
        """
        deadline = time.monotonic() + timeout_s
        while (leftovers := self._find_leftovers(token)) and time.monotonic() < deadline:
            time.sleep(0.05)
        return leftovers

    def close(self) -> None:
        """Kill all processes on the hosts, and delete the namespaces and the bridge."""
        for i in self._host_numbers():
            self.stop_host(i)
        commands = [["link", "del", self.token]]
        commands += [["netns", "del", name] for name in (*self.namespaces, self._router)]
        for command in commands:
            subprocess.run(["ip", *command], check=False, capture_output=True)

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
            if directories := list(self.locate(i, "/tmp").glob(f"weaklink-{token[:12]}*")):
                leftovers[f"directories on {i}"] = list(directories)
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

    def _create_files(self, i: int) -> None:
        """Create a host's own directories, users and keys."""
        root = self.locate(i, "/mnt")
        for name in ("tmp", "root", "home", "etc"):
            (root / name).mkdir(parents=True)
        (root / "tmp").chmod(0o1777)
        generate_key(root / "host_key")
        shutil.copy(self.home / ".ssh/id_ed25519.pub", root / "authorized_keys")
        users = ""
        for name, user_id in USER_IDS.items():
            users += f"{name}:*:{user_id}:{user_id}::/home/{name}:/bin/sh\n"
            (root / "home" / name).mkdir(mode=0o700)
            os.chown(root / "home" / name, user_id, user_id)
        (root / "etc/passwd").write_text(users + Path("/etc/passwd").read_text())
        (root / "etc/sudoers").write_text(SUDOERS)

    def _create_router(self) -> None:
        """Create the namespace with the bridge, and connect the controller to it."""
        router = self._router
        _run_ip(f"netns add {router}")
        _run_ip(f"-n {router} link add lan up type bridge")
        _run_ip(f"link add {self.token} up type veth peer name wan netns {router}")
        _run_ip(f"addr add {self._subnet}.254/24 dev {self.token}")
        _run_ip(f"-n {router} link set wan up")
        if not self._behind_nat:
            _run_ip(f"-n {router} link set wan master lan")
            return
        _run_ip(f"-n {router} addr add {self._private_subnet}.254/24 dev lan")
        # Nothing answers there. Without the route, such packets would leave this machine.
        _run_ip(f"route add {self._private_subnet}.0/24 dev {self.token}")
        rules = "type nat hook prerouting priority dstnat;"
        for public, private in zip(self.addresses, self.private_addresses, strict=True):
            _run_ip(f"-n {router} addr add {public}/24 dev wan")
            rules += f" iifname wan ip daddr {public} dnat to {private};"
        in_router = ("ip", "netns", "exec", router)
        run_checked(*in_router, "nft", f"table ip nat {{ chain inbound {{ {rules} }}; }}")
        run_checked(*in_router, "sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward")

    def _create_namespace(self, namespace: str, address: str) -> None:
        """Create a namespace with one interface on the bridge."""
        _run_ip(f"netns add {namespace}")
        _run_ip(
            f"-n {self._router} link add {namespace} up master lan "
            f"type veth peer name eth0 netns {namespace}"
        )
        _run_ip(f"-n {namespace} addr add {address}/24 dev eth0")
        _run_ip(f"-n {namespace} link set eth0 up")
        _run_ip(f"-n {namespace} link set lo up")
        if self._behind_nat:
            _run_ip(f"-n {namespace} route add default via {self._private_subnet}.254")

    def _host_numbers(self) -> range:
        return range(1, SERVER_COUNT + 1)

    def _numbered_addresses(self) -> list[tuple[int, str]]:
        return list(enumerate(self.addresses, 1))


@contextmanager
def start_ssh_servers(directory: Path, *, behind_nat: bool = False) -> Iterator[SshTestServers]:
    """Start three SSH servers, and remove them on exit."""
    servers = SshTestServers(directory, behind_nat=behind_nat)
    try:
        servers.open()
        yield servers
    finally:
        servers.close()


def generate_key(path: Path, key_type: str = "ed25519") -> str:
    """Create a key pair without a passphrase, and return the public key."""
    run_checked("ssh-keygen", "-q", "-t", key_type, "-N", "", "-f", str(path))
    return read_public_key(path)


def read_public_key(private_key: Path) -> str:
    """Return the public half of a key pair in known_hosts format."""
    return " ".join(Path(f"{private_key}.pub").read_text().split()[:2])


def _run_ip(arguments: str) -> None:
    run_checked("ip", *arguments.split())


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
