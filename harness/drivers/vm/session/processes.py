"""Find the nodes among the processes of a stopped guest.

The controller is stopped too, so it cannot be asked. Everything here comes from /proc.
"""

from __future__ import annotations

import os
import re
import signal
import socket
import struct
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from weaklink.harness.drivers.live.disks.tracker_names import TRACKER_NAME
from weaklink.harness.drivers.vm.protocol import GUEST_RUN_DIRECTORY
from weaklink.harness.drivers.vm.session.messages import StoppedNode

NODE_LOG_FILE = "node.log"

# The daemons behind a node's disk. Its files cannot be read while they are stopped.
_DISK_HELPERS = ("fuse_fs", TRACKER_NAME.decode())
_SHELLS = ("sh", "bash", "dash")
# A node starts with its log as standard error, and with its file of assertions in a variable.
# Either suffices, because some programs redirect their output, and some overwrite their variables.
_NODE_FILE_PATTERN = re.compile(rf"{GUEST_RUN_DIRECTORY}/([^/\0]+)/(?:node\.log|assertions-)")
_TCP_LISTEN = "0A"


class GuestProcess(NamedTuple):
    """A process of the recorded run.

    Attributes:
        pid: Its process ID.
        name: The name of its program.
        node: The node to which it belongs, or "".
        was_paused: Whether it was already stopped before the replay stopped.
    """

    pid: int
    name: str
    node: str
    was_paused: bool

    @property
    def is_disk_helper(self) -> bool:
        """Whether the process serves a node's files."""
        return self.name.startswith(_DISK_HELPERS)


def list_processes(proc: str = "/proc") -> list[GuestProcess]:
    """Return the live processes except init, oldest first. `proc` is where procfs is mounted."""
    processes = []
    node_by_pid: dict[int, str] = {}
    for pid in sorted(int(name) for name in os.listdir(proc) if name.isdigit()):
        status = dict(re.findall(r"(?m)^(\w+):\t(.*)$", read_text(f"{proc}/{pid}/status")))
        if pid == 1 or "VmSize" not in status:  # Kernel threads and zombies have no memory.
            continue
        references = _read_link(f"{proc}/{pid}/fd/2") + read_text(f"{proc}/{pid}/environ")
        match = _NODE_FILE_PATTERN.search(references)
        node_by_pid[pid] = match[1] if match else node_by_pid.get(int(status["PPid"]), "")
        # A process that was already stopped has not taken the kernel's SIGSTOP.
        has_pending_stop = bool(int(status["ShdPnd"], 16) & 1 << (signal.SIGSTOP - 1))
        was_paused = has_pending_stop and status["State"].startswith("T")
        processes.append(GuestProcess(pid, status["Name"], node_by_pid[pid], was_paused))
    return processes


def list_nodes(processes: Sequence[GuestProcess]) -> Iterator[StoppedNode]:
    """Describe each node that has ever started, in the order of their names."""
    for name in sorted(os.listdir(GUEST_RUN_DIRECTORY)):
        if not os.path.exists(f"{GUEST_RUN_DIRECTORY}/{name}/{NODE_LOG_FILE}"):
            continue
        members = [
            process for process in processes if process.node == name and not process.is_disk_helper
        ]
        if not members:
            yield StoppedNode(name)
            continue
        members.sort(key=lambda process: process.name in _SHELLS)  # A script may start the server.
        pids = tuple(process.pid for process in members)
        yield StoppedNode(name, pids, members[0].name, _find_listeners(pids), members[0].was_paused)


def find_client_thread(controller: int) -> int:
    """Return a thread of the controller that is in the clients' namespaces.

    If the nodes have namespaces, only the thread that drives the run, and those that it starts,
    have left the network of the main thread.
    """
    main_network = _read_link(f"/proc/{controller}/ns/net")
    for thread in sorted(map(int, os.listdir(f"/proc/{controller}/task"))):
        if _read_link(f"/proc/{thread}/ns/net") != main_network:
            return thread
    return controller


def _find_listeners(pids: Sequence[int]) -> tuple[tuple[str, int], ...]:
    open_files = {
        _read_link(f"/proc/{pid}/fd/{descriptor}")
        for pid in pids
        for descriptor in os.listdir(f"/proc/{pid}/fd")
    }
    address_by_port: dict[int, str] = {}
    for table in ("tcp", "tcp6"):
        for line in read_text(f"/proc/{pids[0]}/net/{table}").splitlines()[1:]:
            _, local, _, state, _, _, _, _, _, inode, *_ = line.split()
            if state == _TCP_LISTEN and f"socket:[{inode}]" in open_files:
                address, port = local.split(":")
                address_by_port.setdefault(int(port, 16), parse_listen_address(address))
    return tuple((address, port) for port, address in sorted(address_by_port.items()))


def parse_listen_address(text: str) -> str:
    """Return an address at which to reach a socket, given its address in /proc/net/tcp or tcp6.

    >>> parse_listen_address("03004D0A"), parse_listen_address("00000000")
    ('10.77.0.3', '127.0.0.1')
    >>> parse_listen_address("0000000000000000FFFF000003004D0A")
    '10.77.0.3'
    """
    words = [int(text[start : start + 8], 16) for start in range(0, len(text), 8)]
    if not any(words):
        return "127.0.0.1"
    family = socket.AF_INET if len(words) == 1 else socket.AF_INET6
    return socket.inet_ntop(family, struct.pack(f"<{len(words)}I", *words)).removeprefix("::ffff:")


def is_tree_running(pid: int) -> bool:
    """Return whether a process or one of its descendants is computing, and not waiting."""
    if read_text(f"/proc/{pid}/stat").rpartition(") ")[2].startswith(("R", "D")):
        return True
    children = read_text(f"/proc/{pid}/task/{pid}/children").split()
    return any(is_tree_running(int(child)) for child in children)


def read_text(path: str) -> str:
    """Read a file in /proc, or return "" if its process has exited."""
    with suppress(OSError), open(path, "rb", buffering=0) as file:
        return file.read().decode(errors="replace")
    return ""


def _read_link(path: str) -> str:
    with suppress(OSError):
        return os.readlink(path)
    return ""
