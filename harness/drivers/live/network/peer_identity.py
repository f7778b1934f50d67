"""Who connects to a socket of ours on this machine, and how to give some of them no answer.

The first packet of a connection tells: by its address where each node has a network of its own, and
else by a mark that a preloaded library has the kernel put there (native/reuseport.c). So the kernel
can lead whoever is to be ignored to a socket whose queue is full, where packets are dropped. None
of it takes any rights. Programs that load no library, as those written in Go, leave no mark: the
machine knows whose their connections are, but only once these are there.
"""

from __future__ import annotations

import contextlib
import ctypes
import select
import socket
import struct
import sys
from collections.abc import Collection, Mapping

from msgspec import Struct

from weaklink.harness.contracts.external_system import NodeAddresses
from weaklink.harness.drivers.live.network.connections import Place as Address
from weaklink.harness.drivers.live.ports import rows, sockets
from weaklink.harness.history.node_state import NodeId

VARIABLE = "WEAKLINK_MARK"  # what the library reads
OURS, *MARKS = range(4, 256, 4)  # the upper six bits of a packet's type of service
CONNECTED = "01"  # a socket's state in /proc/net/tcp

# Linux' numbers that Python does not name.
STEER, MEMORY = 51, 55  # SO_ATTACH_REUSEPORT_CBPF, SO_MEMINFO
DROPPED = 8  # the place in SO_MEMINFO of the packets that a socket has dropped
SAVE, SAVED, PACKET = 27, 28, 128  # TCP_SAVE_SYN, TCP_SAVED_SYN, and more bytes than that has
DIAGNOSIS, BY_FAMILY, REQUEST = 4, 20, 1  # NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST
NET = 0xFFF00000  # SKF_NET_OFF: where a filter finds the IP header
LOAD, AND, EQUAL, RETURN = 0x20, 0x54, 0x15, 0x06  # instructions of a filter


class Sign(Struct, frozen=True):
    """What is the same in the first packets of all connections of a node, and of no other: these
    `bits` of the 32 that begin `at` this byte of the IP header."""

    at: int
    bits: int
    value: int

    def is_in(self, packet: bytes) -> bool:
        """Whether a packet has it."""
        return int.from_bytes(packet[self.at : self.at + 4]) & self.bits == self.value


def _mark(mark: int) -> Sign:
    return Sign(0, 0xFC0000, mark << 16)


def signs(places: NodeAddresses) -> dict[NodeId, Sign]:
    """The signs of these nodes; none for those for whom no mark is left."""
    addresses = {node: socket.inet_aton(place.address) for node, place in places.items()}
    if len(set(addresses.values())) == len(places) > 1:
        return {node: Sign(12, 0xFFFFFFFF, int.from_bytes(it)) for node, it in addresses.items()}
    return {node: _mark(mark) for node, mark in zip(places, MARKS, strict=False)}


def marked(node: NodeId, places: NodeAddresses) -> dict[str, str]:
    """What a node has to find in its environment, beside the library, to leave its mark."""
    return {VARIABLE: str(dict(zip(places, MARKS, strict=False)).get(node, 0))}


def bound(address: Address) -> socket.socket:
    """A socket at this port, which others of ours may share; at any free one if it is 0."""
    ours = socket.socket()
    ours.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if sys.platform == "linux":
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        with contextlib.suppress(OSError):
            ours.setsockopt(socket.IPPROTO_TCP, SAVE, 1)
    ours.setblocking(False)
    ours.bind(address)
    return ours


class Deaf:
    """Leaves callers of a listener without an answer, as if their packets were lost on their way.
    Where the kernel cannot do that, they are connected."""

    def __init__(self, listener: socket.socket) -> None:
        self._listener = listener
        self._ours: list[socket.socket] = []  # what drops, and what keeps its queue full

    def ignore(self, ignored: Collection[Sign] | None) -> None:
        """Ignore those with these signs, or all (None), and nobody else."""
        if ignored is not None and not ignored:
            self.close()
        elif self._steer(ignored) and not self._ours:
            here = self._listener.getsockname()
            deaf, filling = self._ours = [bound(here), socket.socket()]
            deaf.listen(0)
            filling.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, OURS)
            filling.setblocking(False)
            filling.connect_ex(here)
            select.select([deaf], [], [], 1.0)  # until it is in the queue, which takes one

    def _steer(self, ignored: Collection[Sign] | None) -> bool:
        """Lead them to the second socket at this port, where there is one; whether that works."""
        steps: list[tuple[int, int, int, int]] = []  # what to do, how many to skip if so and if not
        for sign in (_mark(OURS), *(ignored or ())):
            steps += [(LOAD, 0, 0, NET + sign.at), (AND, 0, 0, sign.bits)]
            steps += [(EQUAL, 0, 1, sign.value), (RETURN, 0, 0, 1)]
        steps.append((RETURN, 0, 0, int(ignored is None)))
        code = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *step) for step in steps))
        program = struct.pack("@HP", len(steps), ctypes.addressof(code))
        with contextlib.suppress(OSError):
            if sys.platform == "linux":
                self._listener.setsockopt(socket.SOL_SOCKET, STEER, program)
                return True
        return False

    @property
    def dropped(self) -> int:
        """How many packets it has dropped since somebody is ignored."""
        for deaf in self._ours[:1]:
            with contextlib.suppress(OSError):
                counts = deaf.getsockopt(socket.SOL_SOCKET, MEMORY, 4 * (DROPPED + 1))
                return int(struct.unpack_from("=I", counts, 4 * DROPPED)[0])
        return 0

    def close(self) -> None:
        """Ignore nobody any more."""
        while self._ours:
            self._ours.pop().close()


def signed(connection: socket.socket, known: Mapping[NodeId, Sign]) -> NodeId:
    """The node whose sign the first packet of a connection had; "" if it had none."""
    packet = b""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            packet = connection.getsockopt(socket.IPPROTO_TCP, SAVED, PACKET)
    return next((node for node, sign in known.items() if packet and sign.is_in(packet)), "")


def owner(connection: socket.socket, nodes: Mapping[int, NodeId]) -> NodeId:
    """The node on this machine that has the other end of a connection; "" where the machine does
    not say. `nodes` are known by their first process, which leads a session."""
    far, near = connection.getpeername(), connection.getsockname()
    inode = _inode(far, near) or _listed(far[1])
    if not inode:
        return ""
    return next((nodes[leader] for leader, one in sockets(nodes) if one == inode), "")


def _inode(one: Address, other: Address) -> str:
    """The inode of this machine's socket at `one` that is connected to `other`: the kernel is asked
    for it alone, however many there are. "" where it does not say."""
    if sys.platform != "linux":
        return ""
    ends = [struct.pack("!H", port) for _, port in (one, other)]
    ends += [socket.inet_aton(host).ljust(16, b"\0") for host, _ in (one, other)]
    which = b"".join([*ends, bytes(4), b"\xff" * 8])  # at any device, with any cookie
    asked = struct.pack("=BBBxI", socket.AF_INET, socket.IPPROTO_TCP, 0, 0xFFFFFFFF) + which
    head = struct.pack("=IHHII", 16 + len(asked), BY_FAMILY, REQUEST, 0, 0)
    with (
        contextlib.suppress(OSError),
        socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, DIAGNOSIS) as kernel,
    ):
        kernel.send(head + asked)
        answer = kernel.recv(4096)
        if struct.unpack_from("=H", answer, 4)[0] == BY_FAMILY:  # and no error
            return str(struct.unpack_from("=I", answer, 16 + 68)[0])
    return ""


def _listed(port: int) -> str:
    """The same from the table of all sockets, which may be long."""
    at = f":{port:04X}"
    return next((row[9] for row in rows() if row[1].endswith(at) and row[3] == CONNECTED), "")
