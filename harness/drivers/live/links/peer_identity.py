"""Identify the node that opens a local connection, and drop the SYNs of selected nodes.

A connection's SYN identifies its node: by source address if each node has a network namespace, and
otherwise by a type-of-service mark that a preloaded library sets (native/reuseport.c). A BPF filter
can then steer the SYNs of blocked nodes to a socket whose accept queue is full, where the kernel
drops them. None of this needs privileges.

Programs that ignore LD_PRELOAD, such as Go programs, set no mark. They are identified by the owner
of the socket, which is possible only after the connection is established.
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

from weaklink.harness.drivers.live.links.connections import SocketAddress as Address
from weaklink.harness.drivers.live.platforms.port_reservation import (
    INODE_COLUMN,
    LOCAL_ADDRESS_COLUMN,
    STATE_COLUMN,
    iter_session_sockets,
    read_tcp_table,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_address import NodeAddresses

MARK_ENV_VAR = "WEAKLINK_MARK"  # Read by native/reuseport.c.
HARNESS_MARK, *NODE_MARKS = range(4, 256, 4)  # The upper six bits of the type-of-service byte.
TCP_ESTABLISHED = "01"  # A socket state in /proc/net/tcp.

# Linux constants that Python does not define.
SO_ATTACH_REUSEPORT_CBPF = 51
SO_MEMINFO = 55
SK_MEMINFO_DROPS = 8  # The index of the drop counter in SO_MEMINFO.
# MAX_SYN_BYTES is an upper bound on the size of the saved headers.
TCP_SAVE_SYN = 27
TCP_SAVED_SYN = 28
MAX_SYN_BYTES = 128
NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
NLM_F_REQUEST = 1
SKF_NET_OFF = 0xFFF00000  # The offset of the IP header for a BPF filter.
# Classic BPF opcodes.
BPF_LOAD = 0x20
BPF_AND = 0x54
BPF_JEQ = 0x15
BPF_RET = 0x06

NETLINK_HEADER = struct.Struct("=IHHII")  # Length, type, flags, sequence number and port ID.
DIAG_INODE_OFFSET = 68  # In struct inet_diag_msg.


class SynPattern(Struct, frozen=True):
    """Identifies a node's SYN packets.

    A packet matches if the 32-bit word at byte `offset` of its IP header, ANDed with `mask`, equals
    `value`.
    """

    offset: int
    mask: int
    value: int

    def matches(self, packet: bytes) -> bool:
        """Return whether an IP packet has this pattern's value in the selected header bits."""
        return int.from_bytes(packet[self.offset : self.offset + 4]) & self.mask == self.value


def _make_mark_pattern(mark: int) -> SynPattern:
    """Return a pattern that matches IP packets whose type-of-service byte holds `mark`."""
    return SynPattern(0, 0xFC0000, mark << 16)


def assign_syn_patterns(addresses: NodeAddresses) -> dict[NodeId, SynPattern]:
    """Return, for each node, a pattern that recognizes the TCP SYN packets that it sends.

    The patterns match the source IP address if all nodes have distinct ones, and otherwise a
    per-node type-of-service value. There are 62 such values, and further nodes are omitted.
    """
    packed_ips = {node: socket.inet_aton(address.address) for node, address in addresses.items()}
    if len(set(packed_ips.values())) == len(addresses) > 1:
        # The source address is at offset 12 of the IP header.
        return {
            node: SynPattern(12, 0xFFFFFFFF, int.from_bytes(packed_ip))
            for node, packed_ip in packed_ips.items()
        }
    return {
        node: _make_mark_pattern(mark) for node, mark in zip(addresses, NODE_MARKS, strict=False)
    }


def build_mark_environment(node: NodeId, addresses: NodeAddresses) -> dict[str, str]:
    """Return the environment variable that makes a node's packets identifiable.

    The preloaded library native/reuseport.c reads it, and sets that type-of-service value on the
    node's sockets.
    """
    return {MARK_ENV_VAR: str(dict(zip(addresses, NODE_MARKS, strict=False)).get(node, 0))}


def bind_shared_socket(address: Address) -> socket.socket:
    """Return a non-blocking socket bound to `address` with SO_REUSEPORT; port 0 means any."""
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
    """Drops selected connection attempts to a listener, as if their packets were lost.

    If the kernel does not support this, the connections are established normally.
    """

    def __init__(self, listener: socket.socket) -> None:
        self._listener = listener
        # The sink, and the connection that fills its queue.
        self._sockets: list[socket.socket] = []

    def drop_matching(self, patterns: Collection[SynPattern] | None) -> None:
        """Drop exactly the SYNs that match one of `patterns`, or all SYNs if it is None."""
        if patterns is not None and not patterns:
            self.close()
        elif self._attach_filter(patterns) and not self._sockets:
            address = self._listener.getsockname()
            sink, filler = self._sockets = [bind_shared_socket(address), socket.socket()]
            sink.listen(0)
            filler.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, HARNESS_MARK)
            filler.setblocking(False)
            filler.connect_ex(address)
            select.select([sink], [], [], 1.0)  # Wait until the one-entry queue is full.

    def _attach_filter(self, patterns: Collection[SynPattern] | None) -> bool:
        """Attach a BPF filter that diverts matching SYNs (None: all) to a socket that drops them.

        Returns:
            Whether the kernel supports the filter.
        """
        # (opcode, jump if true, jump if false, operand)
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
        """The number of packets dropped since dropping was last enabled."""
        if self._sockets:
            sink = self._sockets[0]
            with contextlib.suppress(OSError):
                meminfo = sink.getsockopt(socket.SOL_SOCKET, SO_MEMINFO, 4 * (SK_MEMINFO_DROPS + 1))
                return int(struct.unpack_from("=I", meminfo, 4 * SK_MEMINFO_DROPS)[0])
        return 0

    def close(self) -> None:
        """Stop dropping packets."""
        while self._sockets:
            self._sockets.pop().close()


def identify_by_syn(connection: socket.socket, patterns: Mapping[NodeId, SynPattern]) -> NodeId:
    """Return the node that opened a connection, based on its SYN packet, or "" if unknown."""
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
    """Return the local node that owns the other end of a connection, or "" if it is unknown.

    `node_by_session` is keyed by session ID, which is the PID of the node's first process.
    """
    remote = connection.getpeername()
    local = connection.getsockname()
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
    """Return the inode of the socket at `local` that is connected to `remote`, or "" if unknown.

    The sock_diag query looks up a single socket, so it is fast however many exist.
    """
    if sys.platform != "linux":
        return ""

    # The request is a struct inet_diag_req_v2 for sockets in any state; see sock_diag(7).
    endpoints = [struct.pack("!H", port) for _, port in (local, remote)]
    endpoints += [socket.inet_aton(host).ljust(16, b"\0") for host, _ in (local, remote)]
    socket_id = b"".join([*endpoints, bytes(4), b"\xff" * 8])  # Any interface, any cookie.
    request = struct.pack("=BBBxI", socket.AF_INET, socket.IPPROTO_TCP, 0, 0xFFFFFFFF) + socket_id
    header = NETLINK_HEADER.pack(
        NETLINK_HEADER.size + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 0, 0
    )

    with (
        contextlib.suppress(OSError),
        socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as netlink,
    ):
        netlink.send(header + request)
        response = netlink.recv(4096)
        _, message_type, *_ = NETLINK_HEADER.unpack_from(response)
        if message_type == SOCK_DIAG_BY_FAMILY:  # Not an error reply.
            (inode,) = struct.unpack_from("=I", response, NETLINK_HEADER.size + DIAG_INODE_OFFSET)
            return str(inode)
    return ""


def _find_inode_in_proc(port: int) -> str:
    """Scan /proc/net/tcp for a connected socket with this local port; return its inode or ""."""
    port_suffix = f":{port:04X}"
    for row in read_tcp_table():
        if row[LOCAL_ADDRESS_COLUMN].endswith(port_suffix) and row[STATE_COLUMN] == TCP_ESTABLISHED:
            return row[INODE_COLUMN]
    return ""
