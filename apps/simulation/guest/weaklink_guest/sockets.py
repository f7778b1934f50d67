"""Simulated sockets.

Each socket has a real descriptor of /dev/null, so that the kernel handles numbering, dup, close and
inheritance. Socket pairs are real, and are waited for like pipes (files.py).

A connection is reliable and ordered, like TCP. The IDs of its two endpoints differ only in the
lowest bit.
"""

import _socket as real
import errno
import os
import select
import stat
import struct
import sys
from collections import deque

from weaklink_guest import channel, clock, steps, threads
from weaklink_guest.patching import patch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from typing import Any

    from _typeshed import ReadableBuffer, WriteableBuffer

    from weaklink_guest import files  # It imports this module, and then sets this name.

    PortOrPath = int | str | bytes  # Of a Unix socket: its absolute path, or its abstract name.
    # Of a Unix socket, the first item is the path as it was given.
    SocketAddress = tuple[Any, PortOrPath]

_open = os.open
_close = os.close
_dup = os.dup
_socketpair = real.socketpair
_RealSocket = real.socket
_dup2 = os.dup2
STREAM = "stream"
DATAGRAM = "datagram"
LISTENING = "listening"
PAIR = "pair"
BUFFER_SIZE = 256 * 1024  # `send` blocks when this many bytes are unread by the peer.
MAX_DATAGRAM_SIZE = 65507
IN = select.POLLIN
OUT = select.POLLOUT
ERR = select.POLLERR
HUP = select.POLLHUP
RDHUP = select.EPOLLRDHUP

by_fd: "dict[int, SocketState]" = {}  # Excludes socket pairs.
# By descriptor: `close_count` when it was last closed. epoll uses this to drop closed descriptors.
close_generations: dict[int, int] = {}
close_count = 0
bound: "dict[tuple[str, PortOrPath], SocketState]" = {}  # By kind and port.
endpoints: "dict[int, SocketState]" = {}  # By endpoint ID.
_connection_count = 0


class SocketState:
    """The kernel-side state of a socket, which duplicated descriptors share."""

    def __init__(
        self,
        kind: str,
        family: int = real.AF_INET,
        local: "SocketAddress | None" = None,
        peer: "SocketAddress | None" = None,
        endpoint_id: "int | None" = None,
    ) -> None:
        self.kind = kind
        self.family = family
        self.local = local
        self.peer = peer
        self.endpoint_id = endpoint_id
        self.recv_buffer = bytearray()
        self.datagrams: deque[tuple[bytes, SocketAddress]] = deque()
        self.is_bound = self.is_connecting = False
        # Connected, and neither reset nor closed by both sides.
        self.is_open = endpoint_id is not None
        self.is_read_closed = self.is_write_closed = False
        self.is_connect_reported = True  # Whether `connect` has reported its outcome.
        self.has_peer_closed = False  # The peer will send no more data.
        self.error = 0
        self.pending_connections = 0  # Waiting to be accepted.
        self.unacked_bytes = 0  # Sent, but not yet read by the peer.
        self.event_count = 0  # Lets edge-triggered epoll detect new input.
        self.options: dict[tuple[int, int], int | bytes | None] = {}
        self.fd_count = 1

    def poll_events(self) -> int:
        """Return the current readiness as a mask of poll events."""
        if self.kind == LISTENING:
            return IN if self.pending_connections else 0
        if self.kind == DATAGRAM:
            return OUT | (IN if self.datagrams else 0) | (ERR if self.error else 0)
        if self.is_connecting:
            return 0

        events = OUT if self.is_write_closed or self.unacked_bytes < BUFFER_SIZE else 0
        if self.recv_buffer or self.is_read_closed:
            events |= IN
        if self.is_read_closed:
            events |= RDHUP
        if not self.is_open or (self.is_read_closed and self.is_write_closed):
            events |= HUP
        return events | (ERR if self.error else 0)

    def port_key(self) -> "tuple[str, PortOrPath]":
        """Return `(STREAM or DATAGRAM, local port)`, which identifies a port on this host."""
        assert self.local is not None
        return DATAGRAM if self.kind == DATAGRAM else STREAM, self.local[1]

    def to_tuple(self) -> tuple[object, ...]:
        """Serialize this socket for a process that inherits it. See `restore_inherited`."""
        connection = self.local, self.peer, self.endpoint_id
        return (
            self.kind,
            int(self.family),
            *connection,
            self.is_bound,
            bytes(self.recv_buffer),
            self.pending_connections,
        )

    def can_read(self) -> bool:
        return bool(self.recv_buffer or self.datagrams or self.is_read_closed or self.error)

    def can_write(self) -> bool:
        return not self.is_connecting and (
            self.unacked_bytes < BUFFER_SIZE or self.is_write_closed or bool(self.error)
        )

    def report_option(self, option: "tuple[int, int]") -> None:
        """Tell the simulator the value of an option, if this is a TCP connection."""
        value = self.options[option]
        if self.endpoint_id is None or self.family != real.AF_INET or value is None:
            return
        if option == LINGER_OPTION:  # Only a zero timeout matters, which makes `close` reset.
            number = 1 if value == ZERO_LINGER else 0
        else:
            number = decode_option(value)
        channel.outbox.append(("socket option", self.endpoint_id, *option, int(number)))

    def take_error(self) -> int:
        """Return the socket's pending errno, or 0 if there is none, and clear it."""
        error = self.error
        self.error = 0
        return error


def decode_option(value: "int | bytes") -> int:
    """Return a socket option's value, which may be given as the bytes of a C int."""
    return value if isinstance(value, int) else int.from_bytes(value[:4], sys.byteorder)


def restore_inherited(
    fd: int,
    kind: str,
    family: int,
    local: "SocketAddress | None",
    peer: "SocketAddress | None",
    endpoint_id: "int | None",
    is_bound: bool,
    data: bytes,
    pending_connections: int,
) -> None:
    """Rebuild the state of a socket that was inherited across exec."""
    state = by_fd[fd] = SocketState(kind, family, local, peer, endpoint_id)
    state.is_bound = is_bound
    state.recv_buffer = bytearray(data)
    state.pending_connections = pending_connections
    if endpoint_id is not None:
        endpoints[endpoint_id] = state
    elif is_bound:
        bound[state.port_key()] = state


def allocate_fd(state: "SocketState") -> int:
    """Open and return a new file descriptor for the simulated socket `state`."""
    fd = _open("/dev/null", os.O_RDWR | os.O_CLOEXEC)
    by_fd[fd] = state
    return fd


# Events from the simulator


def _on_data(state: "SocketState", data: bytes) -> None:
    state.recv_buffer += data


def _on_datagram(port: int, source: "SocketAddress", data: bytes) -> None:
    """Queue an incoming datagram on the socket that is bound to `port`, if it accepts `source`."""
    state = bound.get((DATAGRAM, port))
    if state and state.peer in (None, source):
        state.datagrams.append((data, source))
        state.event_count += 1


def _on_port_unreachable(port: int, target_port: int) -> None:
    """Set ECONNREFUSED on the UDP socket at `port` if its peer is the unbound `target_port`."""
    state = bound.get((DATAGRAM, port))
    if state and state.peer and state.peer[1] == target_port:
        state.error = errno.ECONNREFUSED


def _on_incoming_connection(port: "PortOrPath") -> None:
    """Tell the socket that listens on `port` that another connection is ready to be accepted."""
    state = bound.get((STREAM, port))
    if state:
        state.pending_connections += 1
        state.event_count += 1


def _on_connected(state: "SocketState") -> None:
    state.is_connecting = False
    state.is_open = True


def _on_eof(state: "SocketState", is_closed: bool) -> None:
    """Record that the peer will send no more data.

    `is_closed` is true if the peer closed its socket, and false if it only shut down writing.
    """
    state.is_read_closed = state.has_peer_closed = True
    if is_closed and state.family == real.AF_UNIX:
        state.is_write_closed = True  # On a Unix socket, writes fail as soon as the peer closes.
    state.is_open = not state.is_write_closed


def _on_error(state: "SocketState", error: int) -> None:
    """Fail a socket's connection, or its connection attempt, with the errno `error`."""
    if state.is_open or state.is_connecting or error == errno.ETIMEDOUT:
        state.error = errno.EPIPE if state.has_peer_closed and error == errno.ECONNRESET else error
        state.is_read_closed = state.is_write_closed = True
        state.is_connecting = state.is_open = False


def _on_window_update(state: "SocketState", size: int) -> None:
    state.unacked_bytes -= size


_sends_until_kill = 0  # The process is killed after this many more sends. 0 means never.


def _arm_kill_point(countdown: int) -> None:
    """Have this process killed just after its `countdown`th send from now. 0 cancels the kill."""
    global _sends_until_kill
    _sends_until_kill = countdown


def _count_send() -> None:
    """Count one socket send towards a scheduled crash of this process.

    The simulator can schedule a kill just after the process's Nth send. On that send, this function
    blocks until the process is killed.
    """
    if _sends_until_kill == 1:
        channel.await_kill("after sending")
    _arm_kill_point(max(0, _sends_until_kill - 1))


def _endpoint_handler(handler: "Callable[..., None]") -> "Callable[..., None]":
    """Adapt a socket event handler to take a connection endpoint's ID instead of a `SocketState`.

    Events for endpoints that have been closed are ignored.
    """

    def handle(endpoint_id: int, *args: object) -> None:
        if endpoint_id in endpoints:
            endpoints[endpoint_id].event_count += 1
            handler(endpoints[endpoint_id], *args)

    return handle


# By event name. The names are hashed into a run's trace, so changing one invalidates saved runs.
event_handlers: "dict[str, Callable[..., object]]" = {
    "data": _endpoint_handler(_on_data),
    "open": _endpoint_handler(_on_connected),
    "over": _endpoint_handler(_on_eof),
    "fail": _endpoint_handler(_on_error),
    "taken": _endpoint_handler(_on_window_update),
    "doom sends": _arm_kill_point,
    "knock": _on_incoming_connection,
    "packet": _on_datagram,
    "unheard": _on_port_unreachable,
    "host": lambda name, address: channel.settings["names"].update({name: address}),
    "signal": threads.pending_signals.append,
    "look": lambda: None,  # Only wakes the process, so that it polls shared pipes.
}


def dispatch_event(event: "tuple[Any, ...]") -> None:
    """Call the handler for an event from the simulator, given as `(name, *arguments)`."""
    event_handlers[event[0]](*event[1:])


threads.dispatch_event = dispatch_event


# Descriptors


def close(fd: int) -> None:
    """Close a file descriptor.

    If it is the last descriptor of a simulated socket, also release the connection and the port.
    """
    global close_count
    state = by_fd.pop(fd, None)
    _close(fd)
    close_count += 1
    close_generations[fd] = close_count
    if state is None:
        return
    state.fd_count -= 1
    if state.fd_count:
        return
    if state.endpoint_id is not None:
        endpoints.pop(state.endpoint_id, None)
        channel.outbox.append(("close", state.endpoint_id))
    release_port(state)


def release_port(state: "SocketState") -> None:
    """Release the socket's port, if it is bound."""
    if state.is_bound:
        state.is_bound = False
        if bound.get(state.port_key()) is state:
            del bound[state.port_key()]
        channel.outbox.append(("free", *state.port_key()))


def dup(fd: int) -> int:
    """Replace `os.dup`, with support for simulated sockets."""
    copy = _dup(fd)
    if fd in by_fd:
        by_fd[copy] = by_fd[fd]
        by_fd[fd].fd_count += 1
    return copy


def dup2(fd: int, fd2: int, inheritable: bool = True) -> int:
    """Replace `os.dup2`, with support for simulated sockets."""
    if fd2 != fd:
        if fd2 in by_fd:
            close(fd2)
        _dup2(fd, fd2, inheritable)
        if fd in by_fd:
            by_fd[fd2] = by_fd[fd]
            by_fd[fd].fd_count += 1
    return fd2


LINGER_OPTION = real.SOL_SOCKET, real.SO_LINGER
ZERO_LINGER = struct.pack("ii", 1, 0)
os.close = close
os.dup = dup
os.dup2 = dup2
patch(real, close=close, dup=dup)


def resolve_host(name: "str | bytes | None") -> str:
    """Return the IP address of a simulated host, or raise `gaierror` for an unknown name.

    Local names resolve to 127.0.0.1. The simulator routes that address to another host if the port
    is not bound locally (see network.py).
    """
    name = name.decode() if isinstance(name, bytes) else name
    if not name or name in ("localhost", "0.0.0.0", "::", "::1") or name.startswith("127."):
        return "127.0.0.1"
    name = channel.settings["names"].get(name, name)
    if name.replace(".", "").isdigit() or name == "<broadcast>":
        return name
    message = (
        f"{name} is not a simulated host; the hosts are {', '.join(channel.settings['names'])}"
    )
    channel.add_note(message)
    raise real.gaierror(real.EAI_NONAME, message)


def resolve_target(address: "SocketAddress") -> tuple[str, int]:
    """Return the IP address and port of a destination.

    Raises:
        OSError: If the destination is outside the simulation.
    """
    host = resolve_host(address[0])
    port = int(address[1])
    if host in ("127.0.0.1", "<broadcast>", *channel.settings["names"].values()) or host.endswith(
        ".255"
    ):
        return host, port
    names = ", ".join(channel.settings["names"])
    message = f"{host}:{port} is outside the simulated network; the hosts are {names}"
    channel.add_note(message)
    raise OSError(errno.ENETUNREACH, message)


def _os_error(code: int) -> OSError:
    return OSError(code, os.strerror(code))


class Socket:
    """A replacement for `_socket.socket`."""

    __slots__ = ("_family", "_fd", "_proto", "_state", "_timeout", "_type")
    family = property(lambda self: self._family)
    type = property(lambda self: self._type)
    proto = property(lambda self: self._proto)
    timeout = property(lambda self: self._timeout)

    def __init__(
        self,
        family: "int | None" = -1,
        type: "int | None" = -1,
        proto: "int | None" = -1,
        fileno: "int | None" = None,
    ) -> None:
        self._fd = -1
        family = real.AF_INET if family is None or family == -1 else int(family)
        type = real.SOCK_STREAM if type is None or type == -1 else int(type)
        if fileno is not None:
            if fileno not in by_fd and not stat.S_ISSOCK(os.fstat(fileno).st_mode):
                raise _os_error(errno.ENOTSOCK)
            self._state = by_fd.get(fileno) or SocketState(PAIR, real.AF_UNIX)
            family = self._state.family
            if self._state.kind != PAIR:
                type = real.SOCK_DGRAM if self._state.kind == DATAGRAM else real.SOCK_STREAM

        if family == real.AF_INET6:
            raise OSError(
                errno.EAFNOSUPPORT, "IPv6 is not simulated; use an IPv4 address such as 127.0.0.1"
            )
        if family not in (real.AF_INET, real.AF_UNIX):
            raise _os_error(errno.EAFNOSUPPORT)

        self._family = family
        self._type = type & 0xF  # Without flags such as SOCK_NONBLOCK.
        self._proto = 0 if proto is None or proto == -1 else proto
        self._timeout = 0.0 if type & real.SOCK_NONBLOCK else real.getdefaulttimeout()
        if fileno is None:
            kind = DATAGRAM if self._type == real.SOCK_DGRAM else STREAM
            self._state = SocketState(kind, family)
            fileno = allocate_fd(self._state)
        self._fd = fileno

    def fileno(self) -> int:
        return self._fd

    def detach(self) -> int:
        fd = self._fd
        self._fd = -1
        return fd

    def close(self) -> None:
        fd = self._fd
        self._fd = -1
        if fd >= 0:
            close(fd)

    def __del__(self) -> None:
        if self._fd >= 0:  # A subclass may not have been fully initialized.
            self.close()

    def _open_state(self) -> "SocketState":
        """Return this socket's `SocketState`, or raise OSError (EBADF) if the socket is closed."""
        if self._fd < 0:
            raise _os_error(errno.EBADF)
        return self._state

    # Options

    def settimeout(self, timeout: "float | None") -> None:
        if timeout is not None and timeout < 0:
            raise ValueError("Timeout value out of range")
        self._open_state()
        self._timeout = None if timeout is None else float(timeout)
        if timeout is None or self._state.kind == PAIR:
            os.set_blocking(self._fd, timeout is None)

    def gettimeout(self) -> "float | None":
        return self._timeout

    def setblocking(self, is_blocking: bool) -> None:
        self.settimeout(None if is_blocking else 0.0)

    def getblocking(self) -> bool:
        return self._timeout != 0

    def setsockopt(
        self, level: int, option: int, value: "int | bytes | None", size: "int | None" = None
    ) -> None:
        state = self._open_state()
        key = (int(level), int(option))
        state.options[key] = value if value is None or isinstance(value, int) else bytes(value)
        state.report_option(key)

    def getsockopt(self, level: int, option: int, size: "int | None" = None) -> "int | bytes":
        state = self._open_state()
        if level == real.SOL_SOCKET and option == real.SO_ERROR:
            return state.take_error()
        if level == real.SOL_SOCKET and option == real.SO_TYPE:
            return self._type
        if level == real.SOL_SOCKET and option == real.SO_ACCEPTCONN:
            return int(state.kind == LISTENING)
        if (value := state.options.get((level, option))) is not None:
            return value
        if size:
            return bytes(size)
        is_buffer = level == real.SOL_SOCKET and option in (real.SO_RCVBUF, real.SO_SNDBUF)
        return BUFFER_SIZE if is_buffer else 0

    # Waiting

    def _block_until(self, ready: "Callable[[], object]", code: int = errno.EAGAIN) -> None:
        """Block until `ready()` is true or the socket's timeout expires.

        A non-blocking socket raises OSError with errno `code` instead of waiting.
        """
        if ready():
            return
        if self._timeout == 0 or (self._timeout is None and not os.get_blocking(self._fd)):
            if not (threads.record_spin() and ready()):
                raise _os_error(code)
        elif not threads.wait(ready, clock.deadline_after(self._timeout)):
            raise real.timeout("timed out")

    def _raise_pending_error(self) -> None:
        error = self._state.take_error()
        if error:
            raise _os_error(error)

    # Addresses

    def bind(self, address: "Any") -> None:
        state = self._open_state()
        if state.local:
            raise _os_error(errno.EINVAL)

        port: PortOrPath | None
        if self._family == real.AF_UNIX:
            host = address
            port = _unix_socket_path(address)
            if isinstance(port, str):
                # A real bind creates the socket file.
                _RealSocket(real.AF_UNIX, real.SOCK_STREAM, channel.ALLOWED_PROTOCOL).bind(port)
        else:
            host = address[0]
            port = int(address[1])
            if resolve_host(host) not in ("127.0.0.1", channel.settings["address"]):
                raise _os_error(errno.EADDRNOTAVAIL)

        flags = [
            bool(state.options.get((real.SOL_SOCKET, option)))
            for option in (real.SO_REUSEADDR, real.SO_REUSEPORT)
        ]
        port = channel.request("bind", state.kind, port, *flags)
        if port is None:
            threads.record_spin()
            raise _os_error(errno.EADDRINUSE)
        state.local = host or "0.0.0.0", port
        state.is_bound = True
        bound[state.port_key()] = state

    def getsockname(self) -> "Any":
        local = self._open_state().local
        if self._family == real.AF_UNIX:
            return local[0] if local else ""
        return local or ("0.0.0.0", 0)

    def getpeername(self) -> "Any":
        state = self._open_state()
        if not state.peer or (state.kind == STREAM and not state.is_open):
            raise _os_error(errno.ENOTCONN)
        return state.peer[0] if self._family == real.AF_UNIX else state.peer

    # Connections

    def listen(self, backlog: int = 128) -> None:
        state = self._open_state()
        if state.kind == DATAGRAM:
            raise _os_error(errno.EOPNOTSUPP)
        if state.endpoint_id is not None:
            raise _os_error(errno.EINVAL)
        if not state.local:
            self.bind(("", 0))
        channel.outbox.append(("listen", state.port_key()[1], max(0, int(backlog))))
        state.kind = LISTENING

    def _accept(self) -> "tuple[int, Any]":
        """Wait for an incoming connection, and return its descriptor and the peer's address."""
        state = self._open_state()
        while True:
            self._block_until(lambda: state.pending_connections or state.kind != LISTENING)
            if state.kind != LISTENING:
                raise _os_error(errno.EINVAL)
            state.pending_connections -= 1
            accepted = channel.request("accept", state.port_key()[1])
            if accepted:  # Otherwise another process accepted it first.
                endpoint_id, peer = accepted
                peer = tuple(peer)
                connection = SocketState(STREAM, self._family, state.local, peer, endpoint_id)
                connection.options = dict(state.options)
                endpoints[endpoint_id] = connection
                for option in connection.options:
                    connection.report_option(option)
                return allocate_fd(connection), peer[0] if self._family == real.AF_UNIX else peer

    def connect(self, address: "Any") -> None:
        state = self._open_state()
        target: SocketAddress
        if self._family == real.AF_UNIX:
            target = (address, _unix_socket_path(address))
            if isinstance(target[1], str):
                os.stat(target[1])
        elif state.kind == DATAGRAM:  # Sends nothing. Programs do this to find their own address.
            target = resolve_host(address[0]), int(address[1])
        else:
            target = resolve_target(address)

        if state.kind == DATAGRAM:
            if not state.local:
                self.bind(
                    ("127.0.0.1" if target[0] == "127.0.0.1" else channel.settings["address"], 0)
                )
            state.peer = target
            return

        if not state.is_connecting and state.is_connect_reported:
            if state.kind == LISTENING or state.endpoint_id is not None:
                raise _os_error(errno.EISCONN)
            self._start_connect(target)
        elif state.is_connecting and self._timeout == 0:
            raise _os_error(errno.EALREADY)

        self._block_until(lambda: not state.is_connecting, errno.EINPROGRESS)
        state.is_connect_reported = True
        if not state.is_open:  # Reset the state, so that the program can retry.
            if state.endpoint_id is not None:
                endpoints.pop(state.endpoint_id, None)
            channel.outbox.append(("close", state.endpoint_id))
            error = state.take_error() or errno.ECONNABORTED
            state.endpoint_id = None
            state.is_read_closed = state.is_write_closed = False
            raise _os_error(error)

    def _start_connect(self, target: "SocketAddress") -> None:
        """Assign a local address and send a connection request to `target`, without waiting."""
        global _connection_count
        state = self._state
        if self._family == real.AF_UNIX:
            local = state.local or ("", "")
            remote = ("127.0.0.1", target[1])
        else:
            local_host = "127.0.0.1" if target[0] == "127.0.0.1" else channel.settings["address"]
            local = (local_host, state.local[1] if state.local else channel.request("port"))
            remote = target

        release_port(state)
        _connection_count += 1
        # Successive interpreters share a PID, and a connection can outlive its interpreter.
        first_id = (channel.settings["generation"] << 64) + (channel.sim_pid << 32)
        state.local = local
        state.peer = target
        state.endpoint_id = first_id + _connection_count * 2
        state.is_connecting = True
        state.is_connect_reported = False
        endpoints[state.endpoint_id] = state

        channel.outbox.append(("connect", state.endpoint_id, local, remote))
        for option in state.options:
            state.report_option(option)

    def connect_ex(self, address: "Any") -> int:
        try:
            self.connect(address)
        except OSError as error:
            return error.errno or errno.EAGAIN
        return 0

    def shutdown(self, how: int) -> None:
        state = self._open_state()
        if state.kind == PAIR:
            real_socket = _RealSocket(fileno=self._fd)
            real_socket.shutdown(how)
            real_socket.detach()
        elif state.kind == LISTENING:
            if how != real.SHUT_WR:
                state.kind = STREAM  # Wakes threads that are blocked in accept.
                release_port(state)
                state.local = None
        elif not (state.is_open or (state.kind == DATAGRAM and state.peer)):
            raise _os_error(errno.ENOTCONN)
        else:
            if how != real.SHUT_WR:
                state.is_read_closed = True
            if how != real.SHUT_RD and not state.is_write_closed:
                state.is_write_closed = True
                state.is_open = not state.has_peer_closed
                if state.endpoint_id is not None:
                    channel.outbox.append(("shut", state.endpoint_id))

    # Data

    def _wait_readable(self, size: int, flags: int) -> None:
        """Block until data, an error or EOF is available."""
        state = self._open_state()
        if state.kind == LISTENING or (state.kind == STREAM and state.endpoint_id is None):
            raise _os_error(errno.ENOTCONN)
        if flags & real.MSG_DONTWAIT and not state.can_read():
            threads.record_spin()
            raise _os_error(errno.EAGAIN)
        self._block_until(state.can_read)
        if flags & real.MSG_WAITALL and state.kind == STREAM:
            self._block_until(
                lambda: len(state.recv_buffer) >= size or state.is_read_closed or state.error
            )

    def recv(self, size: int, flags: int = 0) -> bytes:
        state = self._open_state()
        if state.kind == DATAGRAM:
            return self.recvfrom(size, flags)[0]
        if state.kind == PAIR:
            if flags & real.MSG_DONTWAIT and not files.poll_fd(self._fd) & (IN | HUP):
                threads.record_spin()
                raise _os_error(errno.EAGAIN)
            self._block_until(lambda: files.poll_fd(self._fd) & (IN | HUP))
            return files.real_read(self._fd, size)

        self._wait_readable(size, flags)
        if not state.recv_buffer and not state.has_peer_closed:
            self._raise_pending_error()
        data = bytes(state.recv_buffer[:size])
        if data and not flags & real.MSG_PEEK:
            del state.recv_buffer[:size]
            channel.outbox.append(("took", state.endpoint_id, len(data)))
        elif not data:
            threads.record_step()
        return data

    def recv_into(self, buffer: "WriteableBuffer", nbytes: int = 0, flags: int = 0) -> int:
        view = memoryview(buffer).cast("B")
        data = self.recv(nbytes or len(view), flags)
        view[: len(data)] = data
        return len(data)

    def recvfrom(self, size: int, flags: int = 0) -> "tuple[bytes, SocketAddress | None]":
        state = self._open_state()
        if state.kind != DATAGRAM:
            return self.recv(size, flags), None
        self._wait_readable(size, flags)
        self._raise_pending_error()
        data, source = state.datagrams[0]
        if not flags & real.MSG_PEEK:
            state.datagrams.popleft()
        return data[:size], source

    def recvfrom_into(
        self, buffer: "WriteableBuffer", nbytes: int = 0, flags: int = 0
    ) -> "tuple[int, SocketAddress | None]":
        view = memoryview(buffer).cast("B")
        data, source = self.recvfrom(nbytes or len(view), flags)
        view[: len(data)] = data
        return len(data), source

    def recvmsg(
        self, size: int, ancillary: int = 0, flags: int = 0
    ) -> "tuple[bytes, list[object], int, SocketAddress | None]":
        data, source = self.recvfrom(size, flags)
        return data, [], 0, source

    def recvmsg_into(
        self, buffers: "Iterable[WriteableBuffer]", ancillary: int = 0, flags: int = 0
    ) -> "tuple[int, list[object], int, SocketAddress | None]":
        size, source = self.recvfrom_into(next(iter(buffers)), 0, flags)  # A short read is legal.
        return size, [], 0, source

    def send(self, data: "ReadableBuffer", flags: int = 0) -> int:
        state = self._open_state()
        if state.kind == DATAGRAM:
            return self.sendto(data, state.peer)
        if state.kind == PAIR:
            self._block_until(lambda: files.poll_fd(self._fd) & (OUT | ERR))
            return files.real_write(self._fd, data)
        self._block_until(state.can_write)
        self._raise_pending_error()
        if state.is_write_closed or not state.is_open:
            raise _os_error(errno.EPIPE)
        return self._send_unbounded(bytes(memoryview(data).cast("B")[:BUFFER_SIZE]))

    def _send_unbounded(self, data: bytes) -> int:
        """Send all of `data`, even if the send buffer is full."""
        state = self._open_state()
        if state.kind == PAIR:
            files.write(self._fd, data)
        elif data and not state.is_write_closed:
            state.unacked_bytes += len(data)
            if channel.settings["tracks_steps"]:
                channel.outbox.append(("site", state.endpoint_id, steps.find_site()))
            channel.outbox.append(("data", state.endpoint_id, data))
            _count_send()
        return len(data)

    def sendall(self, data: "ReadableBuffer", flags: int = 0) -> None:
        remaining = memoryview(data).cast("B")
        deadline = clock.deadline_after(self._timeout or None)
        while remaining:
            remaining = remaining[self.send(remaining, flags) :]
            if remaining and deadline is not None and deadline <= clock.now():
                raise real.timeout("timed out")

    def sendmsg(
        self,
        buffers: "Iterable[ReadableBuffer]",
        ancillary: "Sequence[object]" = (),
        flags: int = 0,
        address: "SocketAddress | None" = None,
    ) -> int:
        if ancillary:
            raise OSError(
                errno.ENOTSUP, "passing file descriptors over a socket cannot be simulated"
            )
        data = b"".join(buffers)
        return self.send(data) if address is None else self.sendto(data, address)

    def sendto(self, data: "ReadableBuffer", *rest: "Any") -> int:
        """Send a datagram, and return its size. `rest` is `(address,)` or `(flags, address)`."""
        state = self._open_state()
        address = rest[-1]
        if state.kind != DATAGRAM:
            return self.send(data)
        self._raise_pending_error()
        if address is None:
            raise _os_error(errno.EDESTADDRREQ)
        packet = bytes(memoryview(data))
        if len(packet) > MAX_DATAGRAM_SIZE:
            raise _os_error(errno.EMSGSIZE)
        if not state.local:
            self.bind(("", 0))
        channel.outbox.append(("packet", state.port_key()[1], resolve_target(address), packet))
        return len(packet)


def _unix_socket_path(address: "str | bytes") -> "str | bytes":
    """Return the absolute path of a Unix socket, or its abstract name as bytes."""
    path = os.fsdecode(address)
    return path.encode() if path.startswith("\0") else os.path.abspath(path)


def socketpair(
    family: "int | None" = None, type: int = real.SOCK_STREAM, proto: int = 0
) -> "tuple[Socket, ...]":
    """Replace `_socket.socketpair`, wrapping a real pair of Unix sockets."""
    return tuple(
        Socket(real.AF_UNIX, type, proto, sock.detach())
        for sock in _socketpair(real.AF_UNIX, type & 0xF)
    )


def getaddrinfo(
    host: "str | bytes | None",
    port: "str | bytes | int | None",
    family: int = 0,
    type: int = 0,
    proto: int = 0,
    flags: int = 0,
) -> list[tuple[int, int, int, str, tuple[str, int]]]:
    """Replace `_socket.getaddrinfo`. Every host has one IPv4 address and no IPv6 address."""
    if family == real.AF_INET6:
        raise real.gaierror(real.EAI_NONAME, "Name or service not known")
    host = host.decode() if isinstance(host, bytes) else host
    is_wildcard = host in (None, "", "0.0.0.0") and flags & real.AI_PASSIVE
    address = "0.0.0.0" if is_wildcard else resolve_host(host)
    port = {"http": 80, "https": 443}.get(port, port) if isinstance(port, str) else port
    kinds = [(real.SOCK_STREAM, real.IPPROTO_TCP), (real.SOCK_DGRAM, real.IPPROTO_UDP)]
    return [
        (real.AF_INET, kind, protocol, "", (address, int(port or 0)))
        for kind, protocol in kinds
        if type in (0, kind)
    ]


patch(real, socket=Socket, SocketType=Socket, socketpair=socketpair)
patch(real, getaddrinfo=getaddrinfo)
real.gethostname = lambda: channel.settings["host"]
real.gethostbyname = resolve_host
real.gethostbyname_ex = lambda host: (host, [], [resolve_host(host)])
real.gethostbyaddr = lambda host: (host, [], [resolve_host(host)])
real.getnameinfo = lambda address, flags: (str(address[0]), str(address[1]))
