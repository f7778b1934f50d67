"""Send traffic through a queue process on the loopback interface of a new network namespace.

test_nfqueue.py runs this script with the name of a check as its argument.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.drivers.live.links import nfqueue_main
from weaklink.harness.drivers.live.links.tc_nft_commands import INBOUND, PacketMatch
from weaklink.harness.drivers.live.platforms.capability_probe import IPTABLES_MANGLE
from weaklink.harness.drivers.live.processes.open_file_limit import ensure_open_file_limit
from weaklink.nemesis.actions import HealLinks, ShapeLinks

SOURCE = "127.0.0.2"
TARGET = "127.0.0.1"
CONTROL_FD = 1500  # As from a controller with many connections. It is beyond the range of select().


class DelayedLoopback:
    """A queue process that delays the packets from SOURCE. It exits with this process."""

    def __init__(self, delay: int) -> None:
        self._control, child_end = socket.socketpair()
        with child_end:
            ensure_open_file_limit(CONTROL_FD + 1)
            os.dup2(child_end.fileno(), CONTROL_FD)
            command = [sys.executable, "-m", nfqueue_main.__name__, "n1", str(CONTROL_FD)]
            self.process = subprocess.Popen(command, pass_fds=[CONTROL_FD])
            os.close(CONTROL_FD)
        (number,) = self._request(ShapeLinks("a", (("n2", "n1"),), delay=delay)).queue_numbers
        self._rule = PacketMatch(INBOUND, SOURCE).build_nfqueue_rule(number)
        subprocess.run([*IPTABLES_MANGLE, "--append", *self._rule], check=True)

    def heal(self) -> int:
        """Heal the fault, and return the number of delayed packets."""
        subprocess.run([*IPTABLES_MANGLE, "--delete", *self._rule], check=True)
        return self._request(HealLinks("a")).evidence["delayed"]

    def _request(self, request: nfqueue_main.QueueRequest) -> nfqueue_main.QueueResponse:
        body = msgspec.msgpack.encode(request)
        self._control.sendall(len(body).to_bytes(4, "big") + body)
        return msgspec.msgpack.decode(self._control.recv(4096)[4:], type=nfqueue_main.QueueResponse)


def send_datagrams(count: int) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        sender.bind((SOURCE, 0))
        for _ in range(count):
            sender.sendto(b"x", (TARGET, 9))


def wait_for_datagrams(count: int) -> None:
    """Wait until the kernel has delivered this many datagrams to ports without a listener."""
    deadline = time.monotonic() + 30
    while True:
        lines = Path("/proc/net/snmp").read_text().splitlines()
        names, values = (line.split() for line in lines if line.startswith("Udp:"))
        if (delivered := int(values[names.index("NoPorts")])) == count:
            return
        assert time.monotonic() < deadline, f"{delivered} of {count} datagrams arrived"
        time.sleep(0.02)


def check_overflow() -> None:
    link = DelayedLoopback(MS)
    count = 150_000  # More than the largest receive buffer holds.
    link.process.send_signal(signal.SIGSTOP)
    try:
        send_datagrams(count)
    finally:
        link.process.send_signal(signal.SIGCONT)
    wait_for_datagrams(count)
    assert 0 < link.heal() < count


def check_heal() -> None:
    link = DelayedLoopback(2 * SECOND)
    send_datagrams(100)
    assert link.heal() == 100
    wait_for_datagrams(100)


def check_bulk() -> None:
    link = DelayedLoopback(MS)
    data = os.urandom(8_000_000)
    with socket.create_server((TARGET, 0)) as server, ThreadPoolExecutor(1) as pool:
        with socket.create_connection(server.getsockname(), 30, (SOURCE, 0)) as sender:
            received = pool.submit(server.accept()[0].makefile("rb").read)
            sender.sendall(data)
        assert received.result() == data
    assert 0 < link.heal() < len(data) // 1500  # Fewer packets than segments.


if __name__ == "__main__":
    subprocess.run(["ip", "link", "set", "lo", "up", "mtu", "1500"], check=True)
    {"overflow": check_overflow, "heal": check_heal, "bulk": check_bulk}[sys.argv[1]]()
