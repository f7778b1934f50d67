"""The functions that the controller calls in helper containers; see helper_server.py."""

from __future__ import annotations

import functools
import json
import os
import re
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
from pathlib import Path
from typing import Any

DNS_HEADER_BYTES = 12
MAX_MESSAGE_BYTES = 1024
MAX_LISTED_FILES = 100
POLL_INTERVAL_S = 0.02
SIGNAL_TIMEOUT_S = 10.0
TCP_LISTEN = "0A"
LOOKUP_TIMEOUT_S = 30.0
MAX_DATAGRAM_BYTES = 1 << 16

_ballast: dict[str, threading.Event] = {}  # By directory. Setting the event releases the space.
_sqlite_finders: dict[str, Any] = {}  # By their first root.
_snapshot_writers: dict[str, Any] = {}  # By their root.
_fillers: dict[str, threading.Thread] = {}


def open_socket(bind_to: list[Any] | None, mark: int) -> socket.socket:
    """Return a non-blocking TCP socket in this network, with a packet mark and an address."""
    sock = socket.socket()
    sock.setblocking(False)
    if mark:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
    if bind_to:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        sock.bind(tuple(bind_to))
    return sock


def serve_sockets(path: str) -> None:
    """Listen at a Unix socket, and pass the results of `open_socket` to its first client."""
    os.chdir(os.path.dirname(path))  # The path of a socket must be short.
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    listener.bind(os.path.basename(path))
    os.chmod(path, 0o666)  # Only the user can enter the directory.
    listener.listen()

    def serve() -> None:
        with listener, listener.accept()[0] as connection:
            while request := connection.recv(MAX_MESSAGE_BYTES):
                try:
                    with open_socket(*json.loads(request)) as sock:
                        socket.send_fds(connection, [b"."], [sock.fileno()])
                except OSError as error:
                    connection.send(str(error).encode())

    threading.Thread(target=serve, daemon=True).start()


def identify_files(paths: list[str]) -> list[list[int]]:
    """Return the device and the inode of each file."""
    return [[status.st_dev, status.st_ino] for status in map(os.stat, paths)]


def read_page_size() -> int:
    """Return the size of the kernel's memory pages, in bytes."""
    return os.sysconf("SC_PAGE_SIZE")


def list_ipv4_sysctls() -> list[str]:
    """Return the names of the kernel's parameters in net.ipv4."""
    return os.listdir("/proc/sys/net/ipv4")


def list_sockets() -> dict[str, Any]:
    """Return this network's TCP listeners as `[address, port]`, and whether it has a connection."""
    listeners = []
    has_connection = False
    for name, family in (("tcp", socket.AF_INET), ("tcp6", socket.AF_INET6)):
        with suppress(FileNotFoundError), open(f"/proc/net/{name}") as table:
            for _, local, _, state, *_ in map(str.split, list(table)[1:]):
                has_connection |= state != TCP_LISTEN
                if state == TCP_LISTEN:
                    host, _, port = local.partition(":")
                    # The address is in hexadecimal, as 32-bit words in the machine's byte order.
                    words = (int(host[i : i + 8], 16) for i in range(0, len(host), 8))
                    packed = b"".join(word.to_bytes(4, sys.byteorder) for word in words)
                    listeners.append([socket.inet_ntop(family, packed), int(port, 16)])
    return {"listeners": listeners, "has_connection": has_connection}


def run_command(argv: list[str], input: bytes, timeout_s: float) -> tuple[int, bytes, bytes]:
    """Return the exit code and the two outputs of a command."""
    result = subprocess.run(argv, input=input, capture_output=True, timeout=timeout_s)
    return result.returncode, result.stdout, result.stderr


def run_with_control_pipe(
    pipe: socket.socket, argv: list[str], environment: dict[str, str]
) -> tuple[int, bytes]:
    """Run a command whose last argument is the pipe's descriptor. Return its code and output."""
    result = subprocess.run(
        [*argv, str(pipe.fileno())],
        input=b"",
        capture_output=True,
        pass_fds=[pipe.fileno()],
        env=os.environ | environment,
    )
    return result.returncode, result.stdout + result.stderr


def kill_sender(port: str) -> int | None:
    """Kill the process of this PID namespace that has connected from a port, and return its pid.

    The namespace's first process must be signaled from outside.
    """
    from weaklink.harness.drivers.live.processes.process_tree import kill_connection_owner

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

        for pid in os.listdir("/proc"):
            if not pid.isdigit() or int(pid) == os.getpid():
                continue
            with suppress(OSError), open(f"/proc/{pid}/stat") as file:
                states.append(file.read().rpartition(")")[2].split()[0])

        # The state "T" means stopped, and "Z" means that the process has exited.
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


def find_upper_directory() -> str:
    """Return the engine's path of the writable layer of this PID namespace's container, or ""."""
    with open("/proc/1/mounts") as mounts:
        match = re.search(r"(?m)^\S+ / overlay \S*\bupperdir=(/[^, ]+)", mounts.read())
    return match[1] if match else ""


def hash_tree(path: str) -> str:
    """Return a digest that changes with any file of a tree. Follow no link."""
    import hashlib

    status = os.lstat(path)
    parts: list[object] = [path, status.st_ctime_ns, _describe_file(status)]
    if stat.S_ISDIR(status.st_mode):
        parts += [hash_tree(f"{path}/{name}") for name in sorted(os.listdir(path))]
    elif stat.S_ISREG(status.st_mode):  # A write through a memory map may change no timestamp.
        with open(path, "rb") as file:
            parts.append(hashlib.file_digest(file, "sha256").digest())
    return hashlib.sha256(ascii(parts).encode()).hexdigest()


def track_tree(root: str) -> None:
    """Prepare to save snapshots of a directory, which no program is using yet."""
    from weaklink.apps.checkpoints.file_snapshots import SnapshotWriter

    ensure_exists(root)
    _snapshot_writers[root] = SnapshotWriter(Path(root), unused_until_ns=time.time_ns())


def save_tree(root: str, snapshot: str) -> None:
    """Save a tracked directory in the new directory `snapshot`."""
    os.makedirs(snapshot, 0o700)
    try:
        _snapshot_writers[root].save(Path(snapshot))
    except Exception:
        _remove(snapshot)  # The nodes must not continue on a full disk.
        raise


def restore_tree(root: str, snapshot: str) -> None:
    """Make a directory equal to a snapshot."""
    from weaklink.apps.checkpoints.file_snapshots import FileSnapshot

    ensure_exists(root)
    FileSnapshot(Path(snapshot)).restore(Path(root))


def extract(stream: socket.socket, directory: str, stale: list[bytes]) -> None:
    """Remove the `stale` paths below a directory, and unpack the controller's tar archive there."""
    import tarfile

    for path in stale:
        _remove(directory + os.fsdecode(path))
    with stream.makefile("rb") as file, tarfile.open(fileobj=file, mode="r|") as archive:
        # Keep the owners, modes and links. Each entry follows its parent, which is a directory.
        archive.extraction_filter = lambda member, _: member
        archive.extractall(directory, numeric_owner=True)


def write_file(path: str, text: str, mode: int, user: int, group: int) -> None:
    """Create or replace a file."""
    with open(path, "w", encoding="utf-8") as file:
        file.write(text)
    os.chown(path, user, group)
    os.chmod(path, mode)


def append_to_file(path: str, data: bytes) -> None:
    with open(path, "ab") as file:
        file.write(data)


def read_files_ending_with(paths: list[str], end: bytes, max_size: int) -> dict[str, bytes]:
    """Return the files in some trees that end with `end` and white space. Follow no link."""
    found: dict[str, bytes] = {}
    for path in paths:
        status = os.lstat(path)
        if stat.S_ISDIR(status.st_mode):
            found |= read_files_ending_with(
                [entry.path for entry in os.scandir(path)], end, max_size
            )
        elif stat.S_ISREG(status.st_mode) and 2 * len(end) <= status.st_size <= max_size:
            with open(path, "rb") as file:
                if end in os.pread(file.fileno(), 2 * len(end), status.st_size - 2 * len(end)):
                    found[path] = file.read()
    return found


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
    from weaklink.apps.sweep.sqlite_files import SqliteFinder

    finder: SqliteFinder = _sqlite_finders.setdefault(roots[0], SqliteFinder(roots, excluded))
    return finder.find_versions()


def find_other_files(roots: list[str], excluded: list[str], age_s: float) -> list[str]:
    """Return the names of some recently written files that are no part of an SQLite database."""
    from weaklink.apps.sweep.sqlite_files import is_database_file, list_written_files

    since = time.time() - age_s
    paths = (path for root in roots for path in list_written_files(root, excluded, since))
    others = (path for path in paths if not (path.endswith(".pyc") or is_database_file(path)))
    return sorted(map(os.path.basename, others))[:MAX_LISTED_FILES]


def inspect_container(mounts: list[str], age_s: float) -> tuple[list[str], list[str]]:
    """Return the SQLite files written outside `mounts` in this PID namespace, and its programs."""
    from weaklink.apps.sweep.sqlite_files import find_written_databases

    programs = set()
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        with suppress(OSError), open(f"/proc/{pid}/comm", errors="replace") as file:
            programs.add(file.read().strip())
    excluded = {"/proc", "/sys", *mounts}
    return find_written_databases("/proc/1/root", excluded, time.time() - age_s), sorted(programs)


def send_sqlite_file(stream: socket.socket, path: str) -> None:
    """Send a consistent copy of a database's files. Each follows a line with its size."""
    import tempfile

    from weaklink.apps.sweep.sqlite_files import FILE_SUFFIXES, copy_database

    with tempfile.TemporaryDirectory(dir="/run") as directory:
        copy_database(path, f"{directory}/copy")
        for suffix in FILE_SUFFIXES:
            with open(f"{directory}/copy{suffix}", "rb") as file:
                stream.sendall(b"%d\n" % os.path.getsize(file.name))
                stream.sendfile(file)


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
    TYPE_A = b"\0\x01"
    TYPE_AAAA = b"\0\x1c"
    current: NameServer

    def __init__(self, own_names: Sequence[str], domains: Sequence[str]) -> None:
        self._own_names = {name.lower() for name in own_names}
        self._suffixes = tuple(
            f".{domain.lower().strip('.')}" for domain in (*domains, "arpa", "localhost")
        )
        self.names: dict[str, str] = {}
        self.counts: dict[str, int] = {}
        self._domains = [f".{domain.lower().strip('.')}" for domain in domains]
        self._forwarded: dict[str, int] = {}
        self._resolved = {"localhost", *self._own_names}

    def answer(self, query: bytes) -> bytes | None:
        """Return the response to a query (RFC 1035), or None if the engine must respond."""
        name, kind, name_end = _parse_question(query)
        question_end = name_end + 5  # After the name's last byte, the type and the class.
        is_own = "." not in name or name in self._own_names or name.endswith(self._suffixes)
        is_full = name not in self.counts and len(self.counts) >= self.MAX_NAMES
        if is_own or is_full or len(query) < question_end:
            if is_own and kind == self.TYPE_A and len(self._forwarded) < self.MAX_NAMES:
                name = self._remove_domain(name)
                self._forwarded[name] = self._forwarded.get(name, 0) + 1
            return None

        record = b""
        if kind != self.TYPE_AAAA:  # It accompanies an A query, or an entry of /etc/hosts.
            self.counts[name] = self.counts.get(name, 0) + 1
        if kind == self.TYPE_A:
            address = f"198.18.0.{list(self.counts).index(name) + 1}"  # Reserved by RFC 2544.
            self.names[address] = name
            # The question's name, type A, class IN, a lifetime of 0, and four bytes.
            record = bytes.fromhex("c00c 0001 0001 00000000 0004") + socket.inet_aton(address)

        query_id = query[:2]
        answer_count = 1 if record else 0
        # The flags of a successful response, one question, the answers, and no other records.
        header = query_id + bytes.fromhex(f"8180 0001 {answer_count:04x} 0000 0000")
        return header + query[DNS_HEADER_BYTES:question_end] + record

    def note_response(self, response: bytes) -> None:
        """Remember a name for which the engine's response has an answer."""
        answer_count = int.from_bytes(response[6:8], "big")
        if answer_count:
            name, _, _ = _parse_question(response)
            self._resolved.add(self._remove_domain(name))

    def count_failures(self) -> dict[str, int]:
        """Return the number of lookups of each name that the engine has never resolved."""
        forwarded = self._forwarded.copy()  # The server's thread may add names meanwhile.
        return {name: count for name, count in forwarded.items() if name not in self._resolved}

    def _remove_domain(self, name: str) -> str:
        return min((name.removesuffix(domain) for domain in self._domains), key=len, default=name)


def _parse_question(message: bytes) -> tuple[str, bytes, int]:
    """Return the name and the type in a DNS message, and the offset of the name's last byte."""
    labels = []
    end = DNS_HEADER_BYTES
    while end < len(message) and (size := message[end]):
        labels.append(message[end + 1 : end + 1 + size].decode(errors="replace"))
        end += 1 + size
    return ".".join(labels).lower(), message[end + 1 : end + 3], end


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
            response = upstream.recv(MAX_DATAGRAM_BYTES)
            NameServer.current.note_response(response)
            listener.sendto(response, client)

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
    resolvers = (value for key, value in settings if key == "nameserver" and ":" not in value)
    domains = [value for key, value in settings if key in ("search", "domain")]
    NameServer.current = NameServer(own_names, [network, *domains])
    resolver = next(resolvers, "127.0.0.1")
    return resolver, _start_name_server(resolver, mark)


def list_lookups() -> dict[str, Any]:
    """Return the attributes of the `NameServer`. The counts include the failed lookups."""
    server = NameServer.current
    return {"names": {**server.names}, "counts": server.count_failures() | server.counts}


FUNCTIONS: dict[str, Callable[..., Any]] = {
    function.__name__: function
    for function in (
        *(serve_sockets, identify_files, read_page_size, list_ipv4_sysctls, list_sockets),
        *(run_command, run_with_control_pipe, signal_others, kill_sender, extract),
        *(inspect_container, find_other_files, track_tree, save_tree, restore_tree),
        *(find_upper_directory, hash_tree),
        *(mirror, ensure_exists, clear, fill, release, find_sqlite_files, send_sqlite_file),
        *(write_file, append_to_file, read_files_ending_with, watch_lookups, list_lookups),
    )
}
