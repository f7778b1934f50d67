"""Three machines of one's own: network namespaces on a bridge, each with an SSH server in it.

The controller stays where it is, at the bridge's address. Host keys, the key to log in with and the
known_hosts are made here; servers take keys only, and keep what is sent to them below the folder.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

COUNT = 3
CONFIG = """\
Port 22
HostKey {folder}/host{i}
AuthorizedKeysFile {folder}/authorized_keys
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
SFTP = "Subsystem sftp internal-sftp\n"


class Sshds:
    """The servers; `hosts` are their addresses as plans write them."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.home = folder / "home"
        self.token = f"wls{uuid.uuid4().hex[:4]}"
        self._bridge = f"{self.token}br"
        self._net = _free_net()
        self.spaces = [f"{self.token}-{i}" for i in range(1, COUNT + 1)]
        self.addresses = [f"{self._net}.{i}" for i in range(1, COUNT + 1)]
        self.hosts = [f"ssh://root@{address}" for address in self.addresses]
        self._servers: list[subprocess.Popen[bytes]] = []

    def open(self) -> None:
        """Make keys, namespaces and servers; returns when all of them answer."""
        (self.home / ".ssh").mkdir(parents=True)
        keys = [self.home / ".ssh/id_ed25519", *(self.folder / f"host{i}" for i in self._numbers())]
        for key in keys:
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key))
        shutil.copy(self.home / ".ssh/id_ed25519.pub", self.folder / "authorized_keys")
        run("ip", "link", "add", self._bridge, "type", "bridge")
        run("ip", "addr", "add", f"{self._net}.254/24", "dev", self._bridge)
        run("ip", "link", "set", self._bridge, "up")
        for space, address in zip(self.spaces, self.addresses, strict=True):
            self._lay(space, address)
        known = self.home / ".ssh/known_hosts"
        known.write_text("".join(f"{a} {self.public(i)}\n" for i, a in self._places()))
        for i in self._numbers():
            self.serve(i)

    def public(self, i: int) -> str:
        """The host key of a server, as known_hosts has it."""
        return " ".join((self.folder / f"host{i}.pub").read_text().split()[:2])

    def serve(self, i: int, *, config: str = SFTP, cache: str = "") -> None:
        """Start a server (again), perhaps configured otherwise, with another cache."""
        Path("/run/sshd").mkdir(exist_ok=True)
        file = self.folder / f"sshd{i}.conf"
        file.write_text(
            CONFIG.format(folder=self.folder, i=i, cache=cache or f"{self.folder}/cache{i}")
            + config
        )
        program = shutil.which("sshd", path=f"{os.environ['PATH']}:/usr/sbin")
        assert program is not None
        with (self.folder / f"sshd{i}.log").open("ab") as log:
            command = ["ip", "netns", "exec", self.spaces[i - 1], program, "-D", "-e", "-f", file]
            self._servers.append(
                subprocess.Popen(command, stderr=log, stdin=subprocess.DEVNULL, env=environment())
            )
        address = self.addresses[i - 1]
        end = time.monotonic() + 30
        probe = ["bash", "-c", f"exec 3<>/dev/tcp/{address}/22"]
        while subprocess.run(probe, stderr=subprocess.DEVNULL).returncode:
            assert time.monotonic() < end, (self.folder / f"sshd{i}.log").read_text()
            time.sleep(0.02)

    def stop(self, i: int) -> None:
        """End all that runs on a host, servers and sessions."""
        for pid in self.processes(i):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for server in self._servers:
            if server.poll() is None and server.args[3] == self.spaces[i - 1]:  # type: ignore[index]
                server.kill()
                server.wait()

    def die(self, i: int, *, server: bool, agent: bool) -> None:
        """End at once the SSH server with its sessions, the agent, or both, on a host."""
        for pid, words in self._running(i).items():
            if (server and is_sshd(words)) or (
                agent and b"weaklink.harness.drivers.live.hosts.agent" in words
            ):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)

    def processes(self, i: int) -> list[int]:
        """All that runs on a host."""
        return list(self._running(i))

    def left(self, token: str, limit: float = 20.0) -> dict[str, list[object]]:
        """What the run of this token has left on the hosts, when nothing is left or the time is
        over: processes and rules there, and folders (the hosts share this machine's /tmp)."""
        end = time.monotonic() + limit
        while (found := self._left(token)) and time.monotonic() < end:
            time.sleep(0.05)
        return found

    def close(self) -> None:
        """Take everything away."""
        for i in self._numbers():
            self.stop(i)
        for space in self.spaces:
            subprocess.run(["ip", "netns", "del", space], check=False, capture_output=True)
        subprocess.run(["ip", "link", "del", self._bridge], check=False, capture_output=True)

    def _left(self, token: str) -> dict[str, list[object]]:
        found: dict[str, list[object]] = {}
        for i, space in enumerate(self.spaces, 1):
            running = [words for words in self._running(i).values() if not is_sshd(words)]
            if running:
                found[f"processes on {i}"] = list(running)
            if shutil.which("nft"):
                rules = run("ip", "netns", "exec", space, "nft", "list", "tables")
                if rules.strip():
                    found[f"rules on {i}"] = [rules]
        folders = [str(path) for path in Path("/tmp").glob(f"weaklink-{token[:12]}-*")]
        if folders:
            found["folders"] = list(folders)
        return found

    def _running(self, i: int) -> dict[int, list[bytes]]:
        """The processes of a host, with the words of their commands."""
        out = subprocess.run(
            ["ip", "netns", "pids", self.spaces[i - 1]], capture_output=True, check=False
        ).stdout
        found = {}
        for pid in map(int, out.split()):
            with suppress(OSError):
                words = Path(f"/proc/{pid}/cmdline").read_bytes()
                if words:
                    found[pid] = words.split(b"\0")
        return found

    def _lay(self, space: str, address: str) -> None:
        """A namespace with one interface on the bridge."""
        ours = f"{self.token}v{address.rpartition('.')[2]}"
        run("ip", "netns", "add", space)
        run("ip", "link", "add", ours, "type", "veth", "peer", "name", "eth0", "netns", space)
        run("ip", "link", "set", ours, "master", self._bridge, "up")
        run("ip", "-n", space, "addr", "add", f"{address}/24", "dev", "eth0")
        run("ip", "-n", space, "link", "set", "eth0", "up")
        run("ip", "-n", space, "link", "set", "lo", "up")

    def _numbers(self) -> range:
        return range(1, COUNT + 1)

    def _places(self) -> list[tuple[int, str]]:
        return list(enumerate(self.addresses, 1))


@contextmanager
def sshds(folder: Path) -> Iterator[Sshds]:
    """Three servers, of which nothing is left afterwards."""
    made = Sshds(folder)
    try:
        made.open()
        yield made
    finally:
        made.close()


def is_sshd(words: list[bytes]) -> bool:
    """Whether a command is an SSH server or a session of one."""
    return words[0].startswith(b"sshd: ") or words[0].endswith(b"/sshd")


def run(*command: str) -> str:
    """What a command says; it must succeed."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout


def environment() -> dict[str, str]:
    """A server's: not what a test has set for its own run."""
    return {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}


def _free_net() -> str:
    used = run("ip", "-4", "addr", "show")
    start = os.getpid() % 200
    return next(n for i in range(200) if (n := f"10.78.{(start + i) % 200}") not in used)
