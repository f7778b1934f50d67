"""Reserve the TCP ports of local nodes, so that no other user takes them during a run.

The controller binds a placeholder socket to each port. It never listens, so connections are refused
while the node is down. On Linux, sockets of the same user can share a port if all of them set
SO_REUSEPORT. A preloaded library (native/reuseport.c) makes programs set it, so the port stays
reserved even while its node restarts.

Some programs ignore the library. Their ports are reserved while they are down, but any user can
bind them (SO_REUSEADDR) while they start and run.
"""

from __future__ import annotations

import errno
import os
import random
import socket
import struct
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.interfaces.node_address import NodeAddress

PORT_RANGE = range(20_000, 30_000)  # Below the kernel's ephemeral port range.
IN_USE = "in use"
_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_NLM_F_REQUEST_DUMP = 0x301
_DIAG_REQUEST = struct.Struct("=IHH8xBBxxI48x")  # nlmsghdr and inet_diag_req_v2.
_NO_TIME_WAIT = struct.pack("ii", 1, 0)
TCP_LISTEN = "0A"  # A socket state in /proc/net/tcp.
# Columns of /proc/net/tcp.
LOCAL_ADDRESS_COLUMN = 1
REMOTE_ADDRESS_COLUMN = 2
STATE_COLUMN = 3
UID_COLUMN = 7
INODE_COLUMN = 9


class PortReservation:
    """Holds the ports of one node. Raises InfrastructureError if one cannot be bound."""

    def __init__(self, address: NodeAddress) -> None:
        self._address = address
        self._sockets: dict[int, socket.socket] = {}
        self._is_shared = False
        for port in address.ports.values():
            sock = self._sockets[port] = socket.socket()
            if reason := _try_bind(sock, address.address, port):
                self.close()
                code = ErrorCode.PORT_IN_USE if reason == IN_USE else ErrorCode.PORT_UNAVAILABLE
                message = f"port {port} is {reason}: node {address.name} needs this port"
                raise InfrastructureError(message, code=code, node=address.name, port=port)

    def enable_sharing(self) -> None:
        """Keep the ports reserved while the node runs, if the node's program allows that.

        The program must set SO_REUSEPORT, so that its sockets and the placeholder sockets can share
        a port. Other users can then never bind the ports.

        Call this once the node listens on its client port. Only that port is tested, and the
        program is assumed to treat its other ports in the same way.
        """
        address = self._address.address
        client_port = self._address.ports.get("client")
        if (
            client_port is None
            or self._is_shared
            or not _can_share(address, client_port, reuse=True)
        ):
            return
        self._is_shared = True
        for port, sock in self._sockets.items():
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)
            # Linux lets other users bind (but not listen) until a socket has bound the port without
            # SO_REUSEADDR.
            _can_share(address, port, reuse=False)

    def set_bindable(self, bindable: bool) -> None:
        """Allow or forbid other programs to listen on the reserved ports.

        This affects only programs that do not set SO_REUSEPORT.

        Keep the ports bindable for as long as the node is up. A node may open a port late, as
        ZooKeeper does when it becomes the leader.
        """
        if self._is_shared:
            return
        for sock in self._sockets.values():
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, int(bindable))

    def close(self) -> None:
        """Release the ports."""
        for sock in self._sockets.values():
            sock.close()


class PortPlaceholder:
    """Occupies a port, which refuses connections unless a socket with SO_REUSEADDR listens on it.

    The placeholder is one end of an idle connection. A socket that is only bound would not do on
    macOS, which then drops connection attempts, and lets no second socket bind the port.
    """

    def __init__(self, address: tuple[str, int]) -> None:
        """Occupy `address`, in which port 0 means any, or raise OSError if it is in use."""
        with ExitStack() as sockets:
            sock = sockets.enter_context(socket.socket())
            sock.bind(address)
            # Before `bind`, this option would let two placeholders share the port.
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_TIME_WAIT)
            with socket.create_server((address[0], 0)) as server:
                sock.connect(server.getsockname())
                sockets.enter_context(server.accept()[0])
            self.address: tuple[str, int] = sock.getsockname()
            self._sockets = sockets.pop_all()

    def close(self) -> None:
        self._sockets.close()


def lock_port(port: int) -> socket.socket:
    """Keep other runs from using a fixed port until the result is closed. This needs Linux.

    A reservation does not suffice, because runs that start together could share the port.

    Raises:
        InfrastructureError: If another run has locked the port.
    """
    lock = socket.socket(socket.AF_UNIX)
    try:
        lock.bind(f"\0weaklink-port-{port}")  # An abstract address, which needs no cleanup.
    except OSError:
        lock.close()
        message = f"another run uses port {port}: without network namespaces, run one at a time"
        raise InfrastructureError(message, code=ErrorCode.PORT_IN_USE, port=port) from None
    return lock


def find_free_ports(address: str, count: int) -> list[int]:
    """Return `count` random ports that are currently free, or raise InfrastructureError."""
    ports: list[int] = []
    for port in _shuffle_lazily(PORT_RANGE):
        if len(ports) == count:
            return ports
        with socket.socket() as sock, suppress(OSError):
            sock.bind((address, port))  # Also fails if another run has reserved the port.
            ports.append(port)
    raise InfrastructureError(
        f"cannot find {count} free ports between {PORT_RANGE[0]} and {PORT_RANGE[-1]}",
        code=ErrorCode.NO_FREE_PORTS,
    )


def _shuffle_lazily(values: Sequence[int]) -> Iterator[int]:
    """Yield `values` in a random order, and draw only as many random numbers as are consumed."""
    rng = random.SystemRandom()
    remaining = list(values)
    while remaining:
        yield remaining.pop(rng.randrange(len(remaining)))


def check_ports_unused(address: str, ports: Sequence[int]) -> None:
    """Raise InfrastructureError if a port is taken, even by a listener that would share it."""
    for port in ports:
        with socket.socket() as sock:
            if reason := _try_bind(sock, address, port):
                message = f"port {port} is {reason}"
                raise InfrastructureError(message, code=ErrorCode.PORT_IN_USE, port=port)


def describe_port_conflict(address: str, ports: Sequence[int]) -> str:
    """Return a message if another program has taken one of a stopped node's ports, or else ""."""
    for port in ports:
        with socket.socket() as sock:
            # Share with the reservation.
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            if _try_bind(sock, address, port, listen=True) == IN_USE:
                users = " and ".join(f"user {uid}" for uid in _find_listener_uids(port))
                return f"port {port} was taken by {users or 'another program'}"
    return ""


def describe_wrong_port(session_id: int, port: int, other_ports: Sequence[int]) -> str:
    """Return a message if a node listens on other ports instead of its assigned `port`.

    `session_id` is the Unix session of the node's processes. Returns "" if they listen on `port`,
    on no port but their `other_ports`, or if that cannot be determined.
    """
    table = read_tcp_table(session_id)  # From the session's network namespace.
    port_by_inode = {
        row[INODE_COLUMN]: int(row[LOCAL_ADDRESS_COLUMN].rpartition(":")[2], 16)
        for row in table
        if row[STATE_COLUMN] == TCP_LISTEN
    }
    if not port_by_inode:
        return ""
    listening_ports = {
        port_by_inode[inode]
        for _, inode in iter_session_sockets([session_id])
        if inode in port_by_inode
    }
    wrong_ports = listening_ports.difference(other_ports)
    if not wrong_ports or port in listening_ports:
        return ""
    actual = " and ".join(map(str, sorted(wrong_ports)))
    return f"the node listens on port {actual} instead of its assigned port {port}"


def has_tcp_connection(session_id: int, has_own_network: bool) -> bool:
    """Return whether a process in a Unix session has a TCP connection.

    If the session has its own network namespace, recently closed connections count too.
    """
    inodes = {
        row[INODE_COLUMN] for row in read_tcp_table(session_id) if row[STATE_COLUMN] != TCP_LISTEN
    }
    if has_own_network or not inodes:
        return bool(inodes)
    return any(inode in inodes for _, inode in iter_session_sockets([session_id]))


def iter_session_sockets(session_ids: Collection[int]) -> Iterator[tuple[int, str]]:
    """Yield `(session_id, inode)` for each socket that a process in these sessions has open."""
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError):  # The process has exited, or belongs to another user.
            if (session_id := os.getsid(pid)) not in session_ids:
                continue
            for fd in os.listdir(f"/proc/{pid}/fd"):
                target = os.readlink(f"/proc/{pid}/fd/{fd}")
                if target.startswith("socket:["):
                    yield session_id, target.removeprefix("socket:[").removesuffix("]")


def read_tcp_table(pid: int | str = "self") -> list[list[str]]:
    """Return the rows of /proc/PID/net/tcp and tcp6, split into columns, or [] if missing.

    An address has the form "0100007F:1F90". "self" gives the machine's table, even in a thread that
    has entered another network namespace.
    """
    paths = (Path(f"/proc/{pid}/net/{name}") for name in ("tcp", "tcp6"))
    contents = [path.read_text().splitlines()[1:] for path in paths if path.exists()]
    return [line.split() for lines in contents for line in lines]


def read_listening_ports(pid: int | str = "self") -> set[int]:
    """Return the listening ports in a process's network namespace, or none if it has exited."""
    ports: set[int] = set()
    for name in ("tcp", "tcp6"):
        with suppress(OSError), open(f"/proc/{pid}/net/{name}") as table:
            next(table, "")
            for row in map(str.split, table):
                if (
                    row[STATE_COLUMN] != TCP_LISTEN
                ):  # Listeners come first, so skip the many other rows.
                    break
                ports.add(int(row[LOCAL_ADDRESS_COLUMN].rpartition(":")[2], 16))
    return ports


def query_listening_ports() -> set[int]:
    """Return the listening ports in this thread's network namespace, with sock_diag(7).

    Reading them from /proc takes about 50 times as long, because the kernel then also scans the
    connections of the whole machine.
    """
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as sock:
            return {*_dump_listeners(sock, socket.AF_INET), *_dump_listeners(sock, socket.AF_INET6)}
    except OSError:  # The kernel lacks the module.
        return read_listening_ports("thread-self")


def _dump_listeners(sock: socket.socket, family: int) -> Iterator[int]:
    """Yield the listening TCP ports of an address family, using a sock_diag(7) netlink socket."""
    header = _DIAG_REQUEST.size, _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST_DUMP
    sock.send(_DIAG_REQUEST.pack(*header, family, socket.IPPROTO_TCP, 1 << int(TCP_LISTEN, 16)))
    while True:
        data = sock.recv(1 << 16)
        offset = 0
        while offset < len(data):
            length, kind, error = struct.unpack_from("=IH10xi", data, offset)
            if kind != _SOCK_DIAG_BY_FAMILY:  # The end of the dump, or an error.
                if error:
                    raise OSError(-error, "sock_diag failed")
                return
            (port,) = struct.unpack_from("!20xH", data, offset)
            yield port
            padding = -length % 4  # Messages are aligned to four bytes.
            offset += length + padding


def _can_share(address: str, port: int, *, reuse: bool) -> bool:
    """Return whether a socket with SO_REUSEPORT can bind the port. `reuse` sets SO_REUSEADDR."""
    with socket.socket() as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, int(reuse))
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        with suppress(OSError):
            sock.bind((address, port))
            return True
    return False


def _try_bind(sock: socket.socket, address: str, port: int, *, listen: bool = False) -> str:
    """Bind `sock`, and optionally listen. Return "" on success, or the reason for the failure."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        sock.bind((address, port))
        if listen:
            sock.listen()
    except OSError as error:
        in_use = error.errno == errno.EADDRINUSE
        return IN_USE if in_use else f"unavailable ({error.strerror})"
    return ""


def _find_listener_uids(port: int) -> list[int]:
    """Return the UIDs of the users whose programs listen on this port."""
    port_suffix = f":{port:04X}"
    return sorted(
        {
            int(row[UID_COLUMN])
            for row in read_tcp_table()
            if row[LOCAL_ADDRESS_COLUMN].endswith(port_suffix) and row[STATE_COLUMN] == TCP_LISTEN
        }
    )
