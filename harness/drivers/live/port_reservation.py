"""The ports of a database's nodes on this machine: no other user is to get one while a run lasts.

The controller holds a socket at each, which never listens: while the node is down, who connects is
refused. On Linux sockets can share a port if all of them ask for it (SO_REUSEPORT) and belong to
one user. Programs are made to ask (native/reuseport.c), so that no other user gets a port, not even
in the moment in which its node starts again. Some cannot be made to: their ports are closed while
they are down, and open to everybody (SO_REUSEADDR) while they start and run.
"""

from __future__ import annotations

import errno
import os
import random
import socket
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.contracts.external_system import NodeAddress

PORT_RANGE = range(20_000, 30_000)  # ports that the machine gives nobody by itself
IN_USE = "in use"
TCP_LISTEN = "0A"  # a socket's state in /proc/net/tcp


class PortReservation:
    """The ports of one node. Raises InfrastructureError where another has one of them."""

    def __init__(self, address: NodeAddress) -> None:
        self._address = address
        self._sockets: dict[int, socket.socket] = {}
        self._is_shared = False
        for port in address.ports.values():
            sock = self._sockets[port] = socket.socket()
            if reason := _try_bind(sock, address.address, port):
                self.close()
                code = ErrorCode.PORT_IN_USE if reason == IN_USE else ErrorCode.PORT_UNAVAILABLE
                message = f"port {port} is {reason}: node {address.name} asked for it"
                raise InfrastructureError(message, code=code, node=address.name, port=port)

    def enable_sharing(self) -> None:
        """The node listens where clients come. If its program shares that port with us, it always
        will: then other users are kept out for good."""
        address, client_port = self._address.address, self._address.ports.get("client")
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
            # Linux lets others bind, if not listen, until somebody has bound without SO_REUSEADDR.
            _can_share(address, port, reuse=False)

    def set_bindable(self, bindable: bool) -> None:
        """Whether a program that does not share may begin to listen. It may while the node is up,
        since a new leader of ZooKeeper opens a port late."""
        for sock in () if self._is_shared else self._sockets.values():
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, int(bindable))

    def close(self) -> None:
        """Let go of them."""
        for sock in self._sockets.values():
            sock.close()


def find_free_ports(address: str, count: int) -> list[int]:
    """So many ports that nobody has at this moment. Raises InfrastructureError."""
    ports: list[int] = []
    for port in random.SystemRandom().sample(PORT_RANGE, len(PORT_RANGE)):
        if len(ports) == count:
            return ports
        with socket.socket() as sock, suppress(OSError):
            sock.bind((address, port))  # refused also where another waits to listen
            ports.append(port)
    raise InfrastructureError(
        f"there are no {count} free ports between {PORT_RANGE[0]} and {PORT_RANGE[-1]}",
        code=ErrorCode.NO_FREE_PORTS,
    )


def describe_port_conflict(address: str, ports: Sequence[int]) -> str:
    """Which of its ports another program has, of a node that might listen now and does not, and
    whose that is; "" if none has."""
    for port in ports:
        with socket.socket() as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)  # with what is reserved
            if _try_bind(sock, address, port, listen=True) == IN_USE:
                users = " and ".join(f"user {uid}" for uid in _find_listener_uids(port))
                return f"port {port} was taken by {users or 'another program'}"
    return ""


def describe_wrong_port(session_id: int, port: int) -> str:
    """Where the processes of this session listen instead of at this port, in words; "" where they
    do listen there, or nowhere, or where the machine does not say."""
    table = read_tcp_table(session_id)  # in its network
    port_by_inode = {
        row[9]: int(row[1].rpartition(":")[2], 16) for row in table if row[3] == TCP_LISTEN
    }
    listening_ports = {
        port_by_inode[inode]
        for _, inode in iter_session_sockets([session_id])
        if inode in port_by_inode
    }
    if not listening_ports or port in listening_ports:
        return ""
    actual = " and ".join(map(str, sorted(listening_ports)))
    return f"it listens at port {actual}, and not at {port}, which it was given"


def iter_session_sockets(session_ids: Collection[int]) -> Iterator[tuple[int, str]]:
    """The sockets that the processes of these sessions have: whose, and their inode."""
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError):  # it has ended, or is another user's
            if (session_id := os.getsid(pid)) not in session_ids:
                continue
            for fd in os.listdir(f"/proc/{pid}/fd"):
                target = os.readlink(f"/proc/{pid}/fd/{fd}")
                if target.startswith("socket:["):
                    yield session_id, target[8:-1]


def read_tcp_table(pid: int | str = "self") -> list[list[str]]:
    """The table of TCP sockets in the network of a process: addresses at 1 and 2 ("0100007F:1F90"),
    the state at 3, the user at 7, the inode at 9. Empty where there is none. That of this process
    is the machine's, also for a thread that has left it."""
    paths = (Path(f"/proc/{pid}/net/{name}") for name in ("tcp", "tcp6"))
    contents = [path.read_text().splitlines()[1:] for path in paths if path.exists()]
    return [line.split() for lines in contents for line in lines]


def read_listening_ports(pid: int | str = "self") -> set[int]:
    """The ports at which anybody listens in the network of a process; none where it has ended."""
    ports: set[int] = set()
    for name in ("tcp", "tcp6"):
        with suppress(OSError), open(f"/proc/{pid}/net/{name}") as table:
            next(table, "")
            for row in map(str.split, table):
                if row[3] != TCP_LISTEN:  # those who listen come first, before many thousands
                    break
                ports.add(int(row[1].rpartition(":")[2], 16))
    return ports


def _can_share(address: str, port: int, *, reuse: bool) -> bool:
    """Whether whoever is at this port shares it with us."""
    with socket.socket() as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, int(reuse))
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        with suppress(OSError):
            sock.bind((address, port))
            return True
    return False


def _try_bind(sock: socket.socket, address: str, port: int, *, listen: bool = False) -> str:
    """Why this socket cannot have a port of this machine; "" if it has it now."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        sock.bind((address, port))
        if listen:
            sock.listen()
    except OSError as error:
        in_use = error.errno == errno.EADDRINUSE
        return IN_USE if in_use else f"not to be had ({error.strerror})"
    return ""


def _find_listener_uids(port: int) -> list[int]:
    """The users whose programs listen at this port, where the machine says so."""
    port_suffix = f":{port:04X}"
    return sorted(
        {
            int(row[7])
            for row in read_tcp_table()
            if row[1].endswith(port_suffix) and row[3] == TCP_LISTEN
        }
    )
