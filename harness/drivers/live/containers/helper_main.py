"""The program of Weaklink's helper containers. It uses no third-party library.

`helper_main.py serve PATH` executes the controller's requests, which arrive at a Unix socket. A
request is a JSON list of a function's name and its arguments. The response is `{"result": ...}` or
`{"errno": ..., "error": ...}`. Either may carry file descriptors.

`helper_main.py call NAME ARGUMENT...` calls one function, and prints its result.
"""

from __future__ import annotations

import functools
import io
import json
import os
import shutil
import signal
import socket
import stat
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

MAX_MESSAGE_BYTES = 1 << 17
MAX_DESCRIPTORS = 4
POLL_INTERVAL_S = 0.02
SIGNAL_TIMEOUT_S = 10.0
TCP_LISTEN = "0A"
LOOKUP_TIMEOUT_S = 30.0
MAX_DATAGRAM_BYTES = 1 << 16

_ballast: dict[str, threading.Event] = {}  # By directory. Setting the event releases the space.
_sqlite_finders: dict[str, Any] = {}  # By their first root.
_fillers: dict[str, threading.Thread] = {}


def open_socket(bind_to: list[Any] | None, mark: int) -> socket.socket:
    """Return a TCP socket in this container's network, with a packet mark and an address."""
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
    if bind_to:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        sock.bind(tuple(bind_to))
    return sock


def open_unix_table() -> io.FileIO:
    """Open the table of the Unix sockets in this container's network."""
    return io.FileIO("/proc/net/unix")


def list_sockets() -> dict[str, Any]:
    """Return the TCP listeners of this network as `[address, port]`, and whether any connection."""
    listeners, has_connection = [], False
    for name, family in (("tcp", socket.AF_INET), ("tcp6", socket.AF_INET6)):
        with suppress(FileNotFoundError), open(f"/proc/net/{name}") as table:
            for _, local, _, state, *_ in map(str.split, [*table][1:]):
                has_connection |= state != TCP_LISTEN
                if state == TCP_LISTEN:
                    host, _, port = local.partition(":")
                    words = (int(host[i : i + 8], 16) for i in range(0, len(host), 8))
                    packed = b"".join(word.to_bytes(4, sys.byteorder) for word in words)
                    listeners.append([socket.inet_ntop(family, packed), int(port, 16)])
    return {"listeners": listeners, "has_connection": has_connection}


def signal_group(pid: int, signum: int) -> None:
    """Send a signal to the process group of a command that `spawn` has started."""
    with suppress(ProcessLookupError):
        os.killpg(pid, signum)


def kill_sender(port: str) -> int | None:
    """Kill the process of this PID namespace that has connected from a port, and return its pid.

    The namespace's first process must be signaled from outside.
    """
    from weaklink.harness.drivers.live.hosts.process_tree import kill_connection_owner

    return kill_connection_owner((1, "no process has this mark"), int(port))


def signal_others(name: str) -> int:
    """Send SIGSTOP or SIGCONT to the processes of this PID namespace, and wait for the effect.

    The namespace's first process must be signaled from outside. Returns the number of processes.
    """
    deadline = time.monotonic() + SIGNAL_TIMEOUT_S
    while True:
        with suppress(ProcessLookupError):
            os.kill(-1, signal.Signals[name])
        states = []
        for pid in (it for it in os.listdir("/proc") if it.isdigit() and int(it) != os.getpid()):
            with suppress(OSError), open(f"/proc/{pid}/stat") as file:
                states.append(file.read().rpartition(")")[2].split()[0])
        if all((state == "T") == (name == "SIGSTOP") for state in states if state != "Z"):
            return len(states)
        if time.monotonic() > deadline:
            raise TimeoutError(f"{name} did not take effect")
        time.sleep(POLL_INTERVAL_S)


def mirror(source: str, target: str, excluded: Sequence[str]) -> None:
    """Make `target` a copy of a file or tree, with its owners. Copy only what differs.

    Paths in `excluded` are left out, and so are sockets, pipes and devices.
    """
    try:
        wanted = os.lstat(source)
    except FileNotFoundError:
        wanted = None
    kind = stat.S_IFMT(wanted.st_mode) if wanted and source not in excluded else 0
    present = os.lstat(target) if os.path.lexists(target) else None
    if wanted is None or kind not in (stat.S_IFDIR, stat.S_IFREG, stat.S_IFLNK):
        _remove(target)
        return
    if kind == stat.S_IFDIR:
        if not (present and stat.S_ISDIR(present.st_mode)):
            _remove(target)
            os.mkdir(target)
        for name in {*os.listdir(source), *os.listdir(target)}:
            mirror(f"{source}/{name}", f"{target}/{name}", excluded)
    elif present and _describe_file(present) == _describe_file(wanted):
        return
    else:
        _remove(target)
        shutil.copyfile(source, target, follow_symlinks=False)
    with suppress(OSError):  # A rootless engine cannot name the users of the machine.
        os.lchown(target, wanted.st_uid, wanted.st_gid)
    if kind != stat.S_IFLNK:
        os.chmod(target, stat.S_IMODE(wanted.st_mode))
    os.utime(target, ns=(wanted.st_atime_ns, wanted.st_mtime_ns), follow_symlinks=False)


def _describe_file(status: os.stat_result) -> tuple[int, ...]:
    return status.st_mode, status.st_size, status.st_mtime_ns, status.st_uid, status.st_gid


def _remove(path: str) -> None:
    if os.path.isdir(path) and not os.path.islink(path):
        shutil.rmtree(path)
    elif os.path.lexists(path):
        os.unlink(path)


def ensure_exists(path: str) -> None:
    """Create a directory at `path` unless something is there, as an engine does for a mount."""
    if not os.path.lexists(path):
        os.makedirs(path)


def clear(directory: str) -> int:
    """Delete the contents of a directory, and return the number of files."""
    count = sum(len(files) for _, _, files in os.walk(directory))
    for name in os.listdir(directory):
        _remove(f"{directory}/{name}")
    return count


def fill(directory: str) -> int:
    """Take all free space of a file system until `release` is called. Return how many bytes.

    The space belongs to a file without a name, which no program can see or delete.
    """
    descriptor = os.open(directory, os.O_TMPFILE | os.O_WRONLY)
    released = _ballast[directory] = threading.Event()

    def take_free_space() -> int:
        # A failed allocation is undone, so take half at a time while the node is still writing.
        while free_blocks := (status := os.fstatvfs(descriptor)).f_bavail:
            size = (free_blocks + 1) // 2 * status.f_frsize
            try:
                os.posix_fallocate(descriptor, os.fstat(descriptor).st_size, size)
            except OSError:
                if os.fstatvfs(descriptor).f_bavail == free_blocks:
                    raise
        return os.fstat(descriptor).st_size

    def keep_full() -> None:
        while not released.wait(POLL_INTERVAL_S):
            with suppress(OSError):
                take_free_space()
        os.close(descriptor)

    _fillers[directory] = threading.Thread(target=keep_full, daemon=True)
    try:
        return take_free_space()
    finally:
        _fillers[directory].start()


def release(directory: str) -> None:
    """Return the space that `fill` has taken."""
    _ballast.pop(directory).set()
    _fillers.pop(directory).join()


def find_sqlite_files(roots: list[str], excluded: list[str]) -> dict[str, str]:
    """Return the result of `SqliteFinder.find_versions`."""
    from weaklink.harness.drivers.live.sqlite_files import SqliteFinder

    finder: SqliteFinder = _sqlite_finders.setdefault(roots[0], SqliteFinder(roots, excluded))
    return finder.find_versions()


def copy_sqlite_file(path: str, target: str) -> None:
    from weaklink.harness.drivers.live.sqlite_files import copy_database

    copy_database(path, target)


class NameServer:
    """Answers DNS queries for names outside the project, and passes the others to the engine.

    Args:
        own_names: The host names of the project.
        domains: The domains in which the engine may know further names.

    Attributes:
        names: The name behind each address that has been given out.
        counts: The number of lookups of each outside name.
    """

    MAX_NAMES = 200
    TYPE_A, TYPE_AAAA = b"\0\x01", b"\0\x1c"
    current: NameServer

    def __init__(self, own_names: Sequence[str], domains: Sequence[str]) -> None:
        self._own_names = {name.lower() for name in own_names}
        self._suffixes = tuple(
            f".{it.lower().strip('.')}" for it in (*domains, "arpa", "localhost")
        )
        self.names: dict[str, str] = {}
        self.counts: dict[str, int] = {}

    def answer(self, query: bytes) -> bytes | None:
        """Return the response to a query (RFC 1035), or None if the engine must respond."""
        labels, end = [], 12
        while end < len(query) and (size := query[end]):
            labels.append(query[end + 1 : end + 1 + size].decode(errors="replace"))
            end += 1 + size
        name, kind = ".".join(labels).lower(), query[end + 1 : end + 3]
        is_own = "." not in name or name in self._own_names or name.endswith(self._suffixes)
        is_full = name not in self.counts and len(self.counts) >= self.MAX_NAMES
        if is_own or is_full or len(query) < end + 5:
            return None
        record = b""
        if kind != self.TYPE_AAAA:  # It accompanies an A query, or an entry of /etc/hosts.
            self.counts[name] = self.counts.get(name, 0) + 1
        if kind == self.TYPE_A:
            address = f"198.18.0.{[*self.counts].index(name) + 1}"  # Reserved by RFC 2544.
            self.names[address] = name
            # The question's name, type A, class IN, a lifetime of 0, and four bytes.
            record = bytes.fromhex("c00c 0001 0001 00000000 0004") + socket.inet_aton(address)
        header = bytes.fromhex(f"8180 0001 {bool(record):04x} 0000 0000")
        return query[:2] + header + query[12 : end + 5] + record


@functools.cache
def _start_name_server(resolver: str, mark: int) -> int:
    listener = socket.socket(type=socket.SOCK_DGRAM)
    listener.bind(("127.0.0.1", 0))

    def forward(query: bytes, client: tuple[str, int]) -> None:
        with suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as upstream:
            upstream.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
            upstream.settimeout(LOOKUP_TIMEOUT_S)
            upstream.connect((resolver, 53))
            upstream.send(query)
            listener.sendto(upstream.recv(MAX_DATAGRAM_BYTES), client)

    def serve_queries() -> None:
        while True:
            with suppress(OSError):
                query, client = listener.recvfrom(MAX_DATAGRAM_BYTES)
                if response := NameServer.current.answer(query):
                    listener.sendto(response, client)
                else:
                    threading.Thread(target=forward, args=(query, client), daemon=True).start()

    threading.Thread(target=serve_queries, daemon=True).start()
    return int(listener.getsockname()[1])


def watch_lookups(own_names: list[str], network: str, mark: int) -> tuple[str, int]:
    """Start a new `NameServer`. Return the address of the engine's resolver, and the server's port.

    The queries that the server passes on have the packet mark `mark`.
    """
    with open("/etc/resolv.conf") as file:
        settings = [(line[0], value) for line in map(str.split, file) for value in line[1:]]
    resolvers = (it for key, it in settings if key == "nameserver" and ":" not in it)
    domains = [it for key, it in settings if key in ("search", "domain")]
    NameServer.current = NameServer(own_names, [network, *domains])
    resolver = next(resolvers, "127.0.0.1")
    return resolver, _start_name_server(resolver, mark)


def list_lookups() -> dict[str, Any]:
    """Return the attributes of the `NameServer`."""
    return {"names": {**NameServer.current.names}, "counts": {**NameServer.current.counts}}


FUNCTIONS: dict[str, Callable[..., Any]] = {
    function.__name__: function
    for function in (
        *(open_socket, open_unix_table, list_sockets, signal_group, signal_others, kill_sender),
        *(mirror, ensure_exists, clear, fill, release, find_sqlite_files, copy_sqlite_file),
        *(watch_lookups, list_lookups),
    )
}


def spawn(
    connection: socket.socket, fds: Sequence[int], argv: list[str], environment: dict[str, str]
) -> int:
    """Run a command, respond with its pid, and return its exit code.

    `fds` are its standard streams, and optionally a descriptor whose number is its last argument.
    """
    process = subprocess.Popen(
        [*argv, *map(str, fds[3:])],
        stdin=fds[0],
        stdout=fds[1],
        stderr=fds[2],
        pass_fds=fds[3:],
        env=os.environ | environment,
        start_new_session=True,
    )
    for fd in fds:
        os.close(fd)
    connection.send(json.dumps({"result": process.pid}).encode())
    return process.wait()


def handle_requests(connection: socket.socket) -> None:
    """Execute the requests of one connection, until the controller closes it."""
    with connection, suppress(ConnectionError):
        while True:
            data, fds, _, _ = socket.recv_fds(connection, MAX_MESSAGE_BYTES, MAX_DESCRIPTORS)
            if not data:
                return
            name, *arguments = json.loads(data)
            try:
                if name == spawn.__name__:
                    result = spawn(connection, fds, *arguments)
                else:
                    result = FUNCTIONS[name](*arguments)
            except OSError as error:
                connection.send(json.dumps({"errno": error.errno, "error": str(error)}).encode())
                continue
            if isinstance(result, socket.socket | io.FileIO):
                with result:
                    socket.send_fds(connection, [b'{"result": null}'], [result.fileno()])
            else:
                connection.send(json.dumps({"result": result}).encode())


def serve(path: str) -> None:
    """Accept the controller's connections at the Unix socket `path`, forever."""
    os.chdir(os.path.dirname(path))  # The path of a socket must be short.
    name = os.path.basename(path)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind(f"{name}.new")
    os.chmod(f"{name}.new", 0o666)  # Only the user can enter the directory.
    listener.listen(socket.SOMAXCONN)
    os.rename(f"{name}.new", name)
    while True:
        threading.Thread(target=handle_requests, args=(listener.accept()[0],), daemon=True).start()


if __name__ == "__main__":
    sys.path += os.environ.get("PYTHONPATH", "").split(os.pathsep)  # `python -I` ignores it.
    if sys.argv[1] == "serve":
        serve(sys.argv[2])
    else:
        sys.stdout.write(json.dumps(FUNCTIONS[sys.argv[2]](*sys.argv[3:])))
