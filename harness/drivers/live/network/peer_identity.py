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
from weaklink.harness.drivers.live.network.connections import SocketAddress as Address
from weaklink.harness.drivers.live.port_reservation import iter_session_sockets, read_tcp_table
from weaklink.harness.history.node_state import NodeId

MARK_ENV_VAR = "WEAKLINK_MARK"  # what the library reads
HARNESS_MARK, *NODE_MARKS = range(4, 256, 4)  # the upper six bits of a packet's type of service
TCP_ESTABLISHED = "01"  # a socket's state in /proc/net/tcp

# Linux' numbers that Python does not name.
SO_ATTACH_REUSEPORT_CBPF, SO_MEMINFO = 51, 55  # SO_ATTACH_REUSEPORT_CBPF, SO_MEMINFO
SK_MEMINFO_DROPS = 8  # the place in SO_MEMINFO of the packets that a socket has dropped
# TCP_SAVE_SYN, TCP_SAVED_SYN, and more bytes than that has
TCP_SAVE_SYN, TCP_SAVED_SYN, MAX_SYN_BYTES = (27, 28, 128)
# NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST
NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST = (4, 20, 1)
SKF_NET_OFF = 0xFFF00000  # SKF_NET_OFF: where a filter finds the IP header
BPF_LOAD, BPF_AND, BPF_JEQ, BPF_RET = 0x20, 0x54, 0x15, 0x06  # instructions of a filter


class SynPattern(Struct, frozen=True):
    """What is the same in the first packets of all connections of a node, and of no other: these
    `mask` of the 32 that begin `offset` this byte of the IP header."""

    offset: int
    mask: int
    value: int

    def matches(self, packet: bytes) -> bool:
        """Whether a packet has it."""
        return int.from_bytes(packet[self.offset : self.offset + 4]) & self.mask == self.value


def _make_mark_pattern(mark: int) -> SynPattern:
    return SynPattern(0, 0xFC0000, mark << 16)


def assign_syn_patterns(addresses: NodeAddresses) -> dict[NodeId, SynPattern]:
    """The signs of these nodes; none for those for whom no mark is left."""
    packed_ips = {node: socket.inet_aton(address.address) for node, address in addresses.items()}
    if len(set(packed_ips.values())) == len(addresses) > 1:
        return {
            node: SynPattern(12, 0xFFFFFFFF, int.from_bytes(packed_ip))
            for node, packed_ip in packed_ips.items()
        }
    return {
        node: _make_mark_pattern(mark) for node, mark in zip(addresses, NODE_MARKS, strict=False)
    }


def build_mark_environment(node: NodeId, addresses: NodeAddresses) -> dict[str, str]:
    """What a node has to find in its environment, beside the library, to leave its mark."""
    return {MARK_ENV_VAR: str(dict(zip(addresses, NODE_MARKS, strict=False)).get(node, 0))}


def bind_shared_socket(address: Address) -> socket.socket:
    """A socket at this port, which others of ours may share; at any free one if it is 0."""
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if sys.platform == "linux":
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        with contextlib.suppress(OSError):
            sock.setsockopt(socket.IPPROTO_TCP, TCP_SAVE_SYN, 1)
    sock.setblocking(False)
    sock.bind(address)
    return sock


class SynBlackhole:
    """Leaves callers of a listener without an answer, as if their packets were lost on their way.
    Where the kernel cannot do that, they are connected."""

    def __init__(self, listener: socket.socket) -> None:
        self._listener = listener
        self._sockets: list[socket.socket] = []  # what drops, and what keeps its queue full

    def drop_matching(self, patterns: Collection[SynPattern] | None) -> None:
        """Ignore those with these signs, or all (None), and nobody else."""
        if patterns is not None and not patterns:
            self.close()
        elif self._attach_filter(patterns) and not self._sockets:
            address = self._listener.getsockname()
            sink, filler = self._sockets = [bind_shared_socket(address), socket.socket()]
            sink.listen(0)
            filler.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, HARNESS_MARK)
            filler.setblocking(False)
            filler.connect_ex(address)
            select.select([sink], [], [], 1.0)  # until it is in the queue, which takes one

    def _attach_filter(self, patterns: Collection[SynPattern] | None) -> bool:
        """Lead them to the second socket at this port, where there is one; whether that works."""
        # what to do, how many to skip if so and if not
        instructions: list[tuple[int, int, int, int]] = []
        for pattern in (_make_mark_pattern(HARNESS_MARK), *(patterns or ())):
            instructions += [
                (BPF_LOAD, 0, 0, SKF_NET_OFF + pattern.offset),
                (BPF_AND, 0, 0, pattern.mask),
            ]
            instructions += [(BPF_JEQ, 0, 1, pattern.value), (BPF_RET, 0, 0, 1)]
        instructions.append((BPF_RET, 0, 0, int(patterns is None)))
        code = ctypes.create_string_buffer(
            b"".join(struct.pack("=HBBI", *instruction) for instruction in instructions)
        )
        program = struct.pack("@HP", len(instructions), ctypes.addressof(code))
        with contextlib.suppress(OSError):
            if sys.platform == "linux":
                self._listener.setsockopt(socket.SOL_SOCKET, SO_ATTACH_REUSEPORT_CBPF, program)
                return True
        return False

    @property
    def dropped(self) -> int:
        """How many packets it has dropped since somebody is ignored."""
        for sink in self._sockets[:1]:
            with contextlib.suppress(OSError):
                meminfo = sink.getsockopt(socket.SOL_SOCKET, SO_MEMINFO, 4 * (SK_MEMINFO_DROPS + 1))
                return int(struct.unpack_from("=I", meminfo, 4 * SK_MEMINFO_DROPS)[0])
        return 0

    def close(self) -> None:
        """Ignore nobody any more."""
        while self._sockets:
            self._sockets.pop().close()


def identify_by_syn(connection: socket.socket, patterns: Mapping[NodeId, SynPattern]) -> NodeId:
    """The node whose sign the first packet of a connection had; "" if it had none."""
    packet = b""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):
            packet = connection.getsockopt(socket.IPPROTO_TCP, TCP_SAVED_SYN, MAX_SYN_BYTES)
    return next(
        (node for node, pattern in patterns.items() if packet and pattern.matches(packet)), ""
    )


def identify_by_socket_owner(
    connection: socket.socket, node_by_session: Mapping[int, NodeId]
) -> NodeId:
    """The node on this machine that has the other end of a connection; "" where the machine does
    not say. `node_by_session` are known by their first process, which leads a session."""
    remote, local = connection.getpeername(), connection.getsockname()
    inode = _find_inode_by_netlink(remote, local) or _find_inode_in_proc(remote[1])
    if not inode:
        return ""
    return next(
        (
            node_by_session[session_id]
            for session_id, candidate in iter_session_sockets(node_by_session)
            if candidate == inode
        ),
        "",
    )


def _find_inode_by_netlink(local: Address, remote: Address) -> str:
    """The inode of this machine's socket at `local` that is connected to `remote`: the kernel is asked
    for it alone, however many there are. "" where it does not say."""
    if sys.platform != "linux":
        return ""
    endpoints = [struct.pack("!H", port) for _, port in (local, remote)]
    endpoints += [socket.inet_aton(host).ljust(16, b"\0") for host, _ in (local, remote)]
    socket_id = b"".join([*endpoints, bytes(4), b"\xff" * 8])  # at any device, with any cookie
    request = struct.pack("=BBBxI", socket.AF_INET, socket.IPPROTO_TCP, 0, 0xFFFFFFFF) + socket_id
    header = struct.pack("=IHHII", 16 + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 0, 0)
    with (
        contextlib.suppress(OSError),
        socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as netlink,
    ):
        netlink.send(header + request)
        response = netlink.recv(4096)
        if struct.unpack_from("=H", response, 4)[0] == SOCK_DIAG_BY_FAMILY:  # and no error
            return str(struct.unpack_from("=I", response, 16 + 68)[0])
    return ""


def _find_inode_in_proc(port: int) -> str:
    """The same from the table of all sockets, which may be long."""
    port_suffix = f":{port:04X}"
    return next(
        (
            row[9]
            for row in read_tcp_table()
            if row[1].endswith(port_suffix) and row[3] == TCP_ESTABLISHED
        ),
        "",
    )
