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

FREE = range(20_000, 30_000)  # ports that the machine gives nobody by itself
IN_USE = "in use"
LISTENS = "0A"  # a socket's state in /proc/net/tcp


class Reserved:
    """The ports of one node. Raises InfrastructureError where another has one of them."""

    def __init__(self, place: NodeAddress) -> None:
        self._place = place
        self._held: dict[int, socket.socket] = {}
        self._is_shared = False
        for port in place.ports.values():
            ours = self._held[port] = socket.socket()
            if refusal := _refusal(ours, place.address, port):
                self.close()
                code = ErrorCode.PORT_IN_USE if refusal == IN_USE else ErrorCode.PORT_UNAVAILABLE
                message = f"port {port} is {refusal}: node {place.name} asked for it"
                raise InfrastructureError(message, code=code, node=place.name, port=port)

    def share(self) -> None:
        """The node listens where clients come. If its program shares that port with us, it always
        will: then other users are kept out for good."""
        address, client = self._place.address, self._place.ports.get("client")
        if client is None or self._is_shared or not _can_share(address, client, reuse=True):
            return
        self._is_shared = True
        for port, ours in self._held.items():
            ours.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            ours.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)
            # Linux lets others bind, if not listen, until somebody has bound without SO_REUSEADDR.
            _can_share(address, port, reuse=False)

    def open(self, is_open: bool) -> None:
        """Whether a program that does not share may begin to listen. It may while the node is up,
        since a new leader of ZooKeeper opens a port late."""
        for ours in () if self._is_shared else self._held.values():
            ours.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, int(is_open))

    def close(self) -> None:
        """Let go of them."""
        for ours in self._held.values():
            ours.close()


def free(address: str, count: int) -> list[int]:
    """So many ports that nobody has at this moment. Raises InfrastructureError."""
    ports: list[int] = []
    for port in random.SystemRandom().sample(FREE, len(FREE)):
        if len(ports) == count:
            return ports
        with socket.socket() as ours, suppress(OSError):
            ours.bind((address, port))  # refused also where another waits to listen
            ports.append(port)
    raise InfrastructureError(
        f"there are no {count} free ports between {FREE[0]} and {FREE[-1]}",
        code=ErrorCode.NO_FREE_PORTS,
    )


def taken(address: str, ports: Sequence[int]) -> str:
    """Which of its ports another program has, of a node that might listen now and does not, and
    whose that is; "" if none has."""
    for port in ports:
        with socket.socket() as ours:
            ours.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)  # with what is reserved
            if _refusal(ours, address, port, listen=True) == IN_USE:
                users = " and ".join(f"user {uid}" for uid in _users(port))
                return f"port {port} was taken by {users or 'another program'}"
    return ""


def elsewhere(leader: int, port: int) -> str:
    """Where the processes of this session listen instead of at this port, in words; "" where they
    do listen there, or nowhere, or where the machine does not say."""
    of_all = rows(leader)  # in its network
    ports = {row[9]: int(row[1].rpartition(":")[2], 16) for row in of_all if row[3] == LISTENS}
    heard = {ports[inode] for _, inode in sockets([leader]) if inode in ports}
    if not heard or port in heard:
        return ""
    others = " and ".join(map(str, sorted(heard)))
    return f"it listens at port {others}, and not at {port}, which it was given"


def sockets(leaders: Collection[int]) -> Iterator[tuple[int, str]]:
    """The sockets that the processes of these sessions have: whose, and their inode."""
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError):  # it has ended, or is another user's
            if (leader := os.getsid(pid)) not in leaders:
                continue
            for file in os.listdir(f"/proc/{pid}/fd"):
                name = os.readlink(f"/proc/{pid}/fd/{file}")
                if name.startswith("socket:["):
                    yield leader, name[8:-1]


def rows(process: int | str = "self") -> list[list[str]]:
    """The table of TCP sockets in the network of a process: addresses at 1 and 2 ("0100007F:1F90"),
    the state at 3, the user at 7, the inode at 9. Empty where there is none. That of this process
    is the machine's, also for a thread that has left it."""
    tables = (Path(f"/proc/{process}/net/{name}") for name in ("tcp", "tcp6"))
    there = [path.read_text().splitlines()[1:] for path in tables if path.exists()]
    return [line.split() for lines in there for line in lines]


def listening(process: int | str = "self") -> set[int]:
    """The ports at which anybody listens in the network of a process; none where it has ended."""
    ports: set[int] = set()
    for name in ("tcp", "tcp6"):
        with suppress(OSError), open(f"/proc/{process}/net/{name}") as table:
            next(table, "")
            for row in map(str.split, table):
                if row[3] != LISTENS:  # those who listen come first, before many thousands
                    break
                ports.add(int(row[1].rpartition(":")[2], 16))
    return ports


def _can_share(address: str, port: int, *, reuse: bool) -> bool:
    """Whether whoever is at this port shares it with us."""
    with socket.socket() as ours:
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, int(reuse))
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        with suppress(OSError):
            ours.bind((address, port))
            return True
    return False


def _refusal(ours: socket.socket, address: str, port: int, *, listen: bool = False) -> str:
    """Why this socket cannot have a port of this machine; "" if it has it now."""
    ours.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        ours.bind((address, port))
        if listen:
            ours.listen()
    except OSError as error:
        in_use = error.errno == errno.EADDRINUSE
        return IN_USE if in_use else f"not to be had ({error.strerror})"
    return ""


def _users(port: int) -> list[int]:
    """The users whose programs listen at this port, where the machine says so."""
    at = f":{port:04X}"
    return sorted({int(row[7]) for row in rows() if row[1].endswith(at) and row[3] == LISTENS})
