"""Sockets. Each has a real descriptor (of /dev/null), so that numbers, dup, close and inheritance
are the system's own. Socketpairs are real, and waited for as pipes are (files.py).

A connection is what TCP gives a program: in order, nothing lost. Its ends have numbers, of which
one is the other with the last bit changed."""

import _socket as real
import errno
import os
import select
import stat
import struct
from collections import deque

from weaklink_guest import channel, clock, threads
from weaklink_guest.patching import patch

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from typing import Any

    from _typeshed import ReadableBuffer, WriteableBuffer

    from weaklink_guest import files  # It imports this module, and then sets this name.

    Port = int | str | bytes  # Of a Unix socket: its absolute path, or its abstract name.
    Address = tuple[Any, Port]  # Of a Unix socket, the first item is the path as it was given.

_open, _close, _dup, _pair = os.open, os.close, os.dup, real.socketpair
_Real, _dup2 = real.socket, os.dup2
STREAM, DATAGRAM, LISTENING, PAIR = "stream", "datagram", "listening", "pair"
ROOM = 256 * 1024  # bytes that are sent and not yet read, after which `send` waits
LARGEST = 65507  # bytes of a packet
IN, OUT, ERR, HUP, RDHUP = (
    select.POLLIN, select.POLLOUT, select.POLLERR, select.POLLHUP, select.EPOLLRDHUP,
)  # fmt: skip

by_fd: "dict[int, State]" = {}  # not those of pairs
closed: dict[
    int, int
] = {}  # when each descriptor was last closed, by `closings`: epoll forgets it then
closings = 0
bound: "dict[tuple[str, Port], State]" = {}  # by kind and port
ends: "dict[int, State]" = {}  # of connections, by number
_count = 0


class State:
    """What descriptors stand for: of a connection its end, with what has come and was not read."""

    def __init__(
        self,
        kind: str,
        family: int = real.AF_INET,
        local: "Address | None" = None,
        peer: "Address | None" = None,
        end: "int | None" = None,
    ) -> None:
        self.kind, self.family, self.local, self.peer, self.end = kind, family, local, peer, end
        self.data = bytearray()
        self.packets: deque[tuple[bytes, Address]] = deque()
        self.is_bound = self.is_connecting = False
        self.is_open = end is not None  # and neither reset nor ended from both sides
        self.is_over = self.is_shut = False  # nothing more is read, or sent
        self.is_told = True  # of how its connecting went
        self.has_ended = False  # the other end sends no more
        self.error = 0
        self.knocks = 0  # connections that wait to be accepted
        self.sent = 0  # bytes that the other end has not read
        self.news = 0  # what has come: epoll tells of changes
        self.options: dict[tuple[int, int], int | bytes | None] = {}
        self.count = 1  # of descriptors

    def bits(self) -> int:
        """What can be done with it now, in poll's bits."""
        if self.kind == LISTENING:
            return IN if self.knocks else 0
        if self.kind == DATAGRAM:
            return OUT | (IN if self.packets else 0) | (ERR if self.error else 0)
        if self.is_connecting:
            return 0
        bits = OUT if self.is_shut or self.sent < ROOM else 0
        if self.data or self.is_over:
            bits |= IN
        if self.is_over:
            bits |= RDHUP
        if not self.is_open or (self.is_over and self.is_shut):
            bits |= HUP
        return bits | (ERR if self.error else 0)

    def place(self) -> "tuple[str, Port]":
        """Its kind and port."""
        assert self.local is not None
        return DATAGRAM if self.kind == DATAGRAM else STREAM, self.local[1]

    def frozen(self) -> tuple[object, ...]:
        """What another program needs to go on with it."""
        ends = self.local, self.peer, self.end
        return self.kind, int(self.family), *ends, self.is_bound, bytes(self.data), self.knocks

    def can_read(self) -> bool:
        return bool(self.data or self.packets or self.is_over or self.error)

    def can_write(self) -> bool:
        return not self.is_connecting and (self.sent < ROOM or self.is_shut or bool(self.error))

    def take_error(self) -> int:
        error, self.error = self.error, 0
        return error


def thaw(
    fd: int,
    kind: str,
    family: int,
    local: "Address | None",
    peer: "Address | None",
    end: "int | None",
    is_bound: bool,
    data: bytes,
    knocks: int,
) -> None:
    """Go on with a descriptor of the program that has started this one."""
    state = by_fd[fd] = State(kind, family, local, peer, end)
    state.is_bound, state.data, state.knocks = is_bound, bytearray(data), knocks
    if end is not None:
        ends[end] = state
    elif is_bound:
        bound[state.place()] = state


def descriptor(state: "State") -> int:
    """A new descriptor for it."""
    fd = _open("/dev/null", os.O_RDWR | os.O_CLOEXEC)
    by_fd[fd] = state
    return fd


# What comes from the world


def _came(state: "State", data: bytes) -> None:
    state.data += data


def _packet(port: int, source: "Address", data: bytes) -> None:
    state = bound.get((DATAGRAM, port))
    if state and state.peer in (None, source):
        state.packets.append((data, source))
        state.news += 1


def _unheard(port: int, target: int) -> None:
    """Nobody is at the port that a packet went to."""
    state = bound.get((DATAGRAM, port))
    if state and state.peer and state.peer[1] == target:
        state.error = errno.ECONNREFUSED


def _knock(port: "Port") -> None:
    state = bound.get((STREAM, port))
    if state:
        state.knocks += 1
        state.news += 1


def _opened(state: "State") -> None:
    state.is_connecting, state.is_open = False, True


def _over(state: "State", is_closed: bool) -> None:
    state.is_over = state.has_ended = True
    if is_closed and state.family == real.AF_UNIX:
        state.is_shut = True  # here, who sends knows at once that nobody reads
    state.is_open = not state.is_shut


def _failed(state: "State", error: int) -> None:
    if state.is_open or state.is_connecting:
        state.error = errno.EPIPE if state.has_ended else error
        state.is_over = state.is_shut = True
        state.is_connecting = state.is_open = False


def _taken(state: "State", size: int) -> None:
    state.sent -= size


_sends = 0  # after so many more the process is killed; 0: never


def _doom(sends: int) -> None:
    global _sends
    _sends = sends


def _sent() -> None:
    if _sends == 1:
        channel.doomed("after sending")
    _doom(max(0, _sends - 1))


def _of_end(do: "Callable[..., None]") -> "Callable[..., None]":
    """Of a connection, unless it was closed meanwhile."""

    def take(end: int, *details: object) -> None:
        if end in ends:
            ends[end].news += 1
            do(ends[end], *details)

    return take


items: "dict[str, Callable[..., object]]" = {  # by name: what is done with it
    "data": _of_end(_came),
    "open": _of_end(_opened),
    "over": _of_end(_over),
    "fail": _of_end(_failed),
    "taken": _of_end(_taken),
    "doom sends": _doom,
    "knock": _knock,
    "packet": _packet,
    "unheard": _unheard,
    "host": lambda name, address: channel.me["names"].update({name: address}),
    "signal": threads.signals.append,
    "look": lambda: None,  # at pipes that others have
}


def take(item: "tuple[Any, ...]") -> None:
    """Take an item from the world."""
    items[item[0]](*item[1:])


threads.take = take


# Descriptors


def close(fd: int) -> None:
    """os.close, of any."""
    global closings
    state = by_fd.pop(fd, None)
    _close(fd)
    closed[fd] = closings = closings + 1
    if state is None:
        return
    state.count -= 1
    if state.count:
        return
    if state.end is not None:
        ends.pop(state.end, None)
        channel.outbox.append(("close", state.end, state.options.get(LINGER) == NO_TIME))
    free(state)


def free(state: "State") -> None:
    """Give its port back, if it has one."""
    if state.is_bound:
        state.is_bound = False
        if bound.get(state.place()) is state:
            del bound[state.place()]
        channel.outbox.append(("free", *state.place()))


def dup(fd: int) -> int:
    """os.dup, of any."""
    copy = _dup(fd)
    if fd in by_fd:
        by_fd[copy] = by_fd[fd]
        by_fd[fd].count += 1
    return copy


def dup2(fd: int, fd2: int, inheritable: bool = True) -> int:
    """os.dup2, of any."""
    if fd2 != fd:
        if fd2 in by_fd:
            close(fd2)
        _dup2(fd, fd2, inheritable)
        if fd in by_fd:
            by_fd[fd2] = by_fd[fd]
            by_fd[fd].count += 1
    return fd2


LINGER = real.SOL_SOCKET, real.SO_LINGER
NO_TIME = struct.pack("ii", 1, 0)
os.close, os.dup, os.dup2 = close, dup, dup2
patch(real, close=close, dup=dup)


def address_of(name: "str | bytes | None") -> str:
    """The address of a host. 127.0.0.1 is every host's own, and leads to whoever else listens at a
    port that it does not use itself: see the world."""
    name = name.decode() if isinstance(name, bytes) else name
    if not name or name in ("localhost", "0.0.0.0", "::", "::1") or name.startswith("127."):
        return "127.0.0.1"
    name = channel.me["names"].get(name, name)
    if name.replace(".", "").isdigit() or name == "<broadcast>":
        return name
    what = f"{name} is not in the simulated world, which has {', '.join(channel.me['names'])}"
    channel.note(what)
    raise real.gaierror(real.EAI_NONAME, what)


def target_of(address: "Address") -> tuple[str, int]:
    """The address and the port that a program wants to reach. Raises OSError where that is
    outside."""
    host, port = address_of(address[0]), int(address[1])
    if host in ("127.0.0.1", "<broadcast>", *channel.me["names"].values()) or host.endswith(".255"):
        return host, port
    names = ", ".join(channel.me["names"])
    what = f"{host}:{port} is outside the simulated world, which has {names}"
    channel.note(what)
    raise OSError(errno.ENETUNREACH, what)


def _error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


class Socket:
    """_socket.socket."""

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
                raise _error(errno.ENOTSOCK)
            self._state = by_fd.get(fileno) or State(PAIR, real.AF_UNIX)
            family = self._state.family
            if self._state.kind != PAIR:
                type = real.SOCK_DGRAM if self._state.kind == DATAGRAM else real.SOCK_STREAM
        if family == real.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "a simulated world has no IPv6; use 127.0.0.1")
        if family not in (real.AF_INET, real.AF_UNIX):
            raise _error(errno.EAFNOSUPPORT)
        self._family, self._type = family, type & 0xF
        self._proto = 0 if proto is None or proto == -1 else proto
        self._timeout = 0.0 if type & real.SOCK_NONBLOCK else real.getdefaulttimeout()
        if fileno is None:
            kind = DATAGRAM if self._type == real.SOCK_DGRAM else STREAM
            self._state = State(kind, family)
            fileno = descriptor(self._state)
        self._fd = fileno

    def fileno(self) -> int:
        return self._fd

    def detach(self) -> int:
        fd, self._fd = self._fd, -1
        return fd

    def close(self) -> None:
        fd, self._fd = self._fd, -1
        if fd >= 0:
            close(fd)

    def __del__(self) -> None:
        if self._fd >= 0:  # else a subclass may not have been set up
            self.close()

    def _get(self) -> "State":
        """What it stands for. Raises OSError where it is closed."""
        if self._fd < 0:
            raise _error(errno.EBADF)
        return self._state

    # Options

    def settimeout(self, timeout: "float | None") -> None:
        if timeout is not None and timeout < 0:
            raise ValueError("Timeout value out of range")
        self._get()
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
        self._get().options[level, option] = value

    def getsockopt(self, level: int, option: int, size: "int | None" = None) -> "int | bytes":
        state = self._get()
        if level == real.SOL_SOCKET and option == real.SO_ERROR:
            return state.take_error()
        if level == real.SOL_SOCKET and option == real.SO_TYPE:
            return self._type
        if level == real.SOL_SOCKET and option == real.SO_ACCEPTCONN:
            return int(state.kind == LISTENING)
        if (value := state.options.get((level, option))) is not None:
            return value
        is_buffer = level == real.SOL_SOCKET and option in (real.SO_RCVBUF, real.SO_SNDBUF)
        return bytes(size) if size else ROOM if is_buffer else 0

    # Waiting

    def _await(self, ready: "Callable[[], object]", code: int = errno.EAGAIN) -> None:
        """Wait as the socket's timeout says. Raises OSError with this code where it waits for
        nothing."""
        if ready():
            return
        if self._timeout == 0 or (self._timeout is None and not os.get_blocking(self._fd)):
            if not (threads.spin() and ready()):
                raise _error(code)
        elif not threads.wait(ready, clock.after(self._timeout)):
            raise real.timeout("timed out")

    def _check(self) -> None:
        error = self._state.take_error()
        if error:
            raise _error(error)

    # Names

    def bind(self, address: "Any") -> None:
        state = self._get()
        if state.local:
            raise _error(errno.EINVAL)
        port: Port | None
        if self._family == real.AF_UNIX:
            host, port = address, _path(address)
            if isinstance(port, str):
                _Real(real.AF_UNIX, real.SOCK_STREAM, channel.OURS).bind(port)  # it leaves a file
        else:
            host, port = address[0], int(address[1])
            if address_of(host) not in ("127.0.0.1", channel.me["address"]):
                raise _error(errno.EADDRNOTAVAIL)
        flags = [
            bool(state.options.get((real.SOL_SOCKET, option)))
            for option in (real.SO_REUSEADDR, real.SO_REUSEPORT)
        ]
        port = channel.ask("bind", state.kind, port, *flags)
        if port is None:
            raise _error(errno.EADDRINUSE)
        state.local = host or "0.0.0.0", port
        state.is_bound = True
        bound[state.place()] = state

    def getsockname(self) -> "Any":
        local = self._get().local
        if self._family == real.AF_UNIX:
            return local[0] if local else ""
        return local or ("0.0.0.0", 0)

    def getpeername(self) -> "Any":
        state = self._get()
        if not state.peer or (state.kind == STREAM and not state.is_open):
            raise _error(errno.ENOTCONN)
        return state.peer[0] if self._family == real.AF_UNIX else state.peer

    # Connections

    def listen(self, backlog: int = 128) -> None:
        state = self._get()
        if state.kind == DATAGRAM:
            raise _error(errno.EOPNOTSUPP)
        if state.end is not None:
            raise _error(errno.EINVAL)
        if not state.local:
            self.bind(("", 0))
        channel.outbox.append(("listen", state.place()[1], max(0, int(backlog))))
        state.kind = LISTENING

    def _accept(self) -> "tuple[int, Any]":
        state = self._get()
        while True:
            self._await(lambda: state.knocks or state.kind != LISTENING)
            if state.kind != LISTENING:
                raise _error(errno.EINVAL)
            state.knocks -= 1
            found = channel.ask("accept", state.place()[1])
            if found:  # else another process has it
                end, peer = found
                peer = tuple(peer)
                ends[end] = State(STREAM, self._family, state.local, peer, end)
                return descriptor(ends[end]), peer[0] if self._family == real.AF_UNIX else peer

    def connect(self, address: "Any") -> None:
        state = self._get()
        target: Address
        if self._family == real.AF_UNIX:
            target = (address, _path(address))
            if isinstance(target[1], str):
                os.stat(target[1])
        elif state.kind == DATAGRAM:  # nothing is sent yet: so programs learn their own address
            target = address_of(address[0]), int(address[1])
        else:
            target = target_of(address)
        if state.kind == DATAGRAM:
            if not state.local:
                self.bind(("127.0.0.1" if target[0] == "127.0.0.1" else channel.me["address"], 0))
            state.peer = target
            return
        if not state.is_connecting and state.is_told:
            if state.kind == LISTENING or state.end is not None:
                raise _error(errno.EISCONN)
            self._knock(target)
        elif state.is_connecting and self._timeout == 0:
            raise _error(errno.EALREADY)
        self._await(lambda: not state.is_connecting, errno.EINPROGRESS)
        state.is_told = True
        if not state.is_open:  # it may be tried again
            if state.end is not None:
                ends.pop(state.end, None)
            channel.outbox.append(("close", state.end))
            error, state.end = state.take_error() or errno.ECONNABORTED, None
            state.is_over = state.is_shut = False
            raise _error(error)

    def _knock(self, target: "Address") -> None:
        global _count
        state = self._state
        if self._family == real.AF_UNIX:
            local, there = state.local or ("", ""), ("127.0.0.1", target[1])
        else:
            here = "127.0.0.1" if target[0] == "127.0.0.1" else channel.me["address"]
            local, there = (here, state.local[1] if state.local else channel.ask("port")), target
        free(state)
        _count += 1
        state.local, state.peer, state.end = local, target, (channel.process << 32) + _count * 2
        state.is_connecting, state.is_told = True, False
        ends[state.end] = state
        channel.outbox.append(("connect", state.end, local, there))

    def connect_ex(self, address: "Any") -> int:
        try:
            self.connect(address)
        except OSError as error:
            return error.errno or errno.EAGAIN
        return 0

    def shutdown(self, how: int) -> None:
        state = self._get()
        if state.kind == PAIR:
            it = _Real(fileno=self._fd)
            it.shutdown(how)
            it.detach()
        elif state.kind == LISTENING:
            if how != real.SHUT_WR:
                state.kind = STREAM  # who waits to accept hears of it
                free(state)
                state.local = None
        elif not (state.is_open or (state.kind == DATAGRAM and state.peer)):
            raise _error(errno.ENOTCONN)
        else:
            if how != real.SHUT_WR:
                state.is_over = True
            if how != real.SHUT_RD and not state.is_shut:
                state.is_shut = True
                state.is_open = not state.has_ended
                if state.end is not None:
                    channel.outbox.append(("shut", state.end))

    # Data

    def _readable(self, size: int, flags: int) -> None:
        """Wait until there is something to read, or the end."""
        state = self._get()
        if state.kind == LISTENING or (state.kind == STREAM and state.end is None):
            raise _error(errno.ENOTCONN)
        if flags & real.MSG_DONTWAIT and not state.can_read():
            raise _error(errno.EAGAIN)
        self._await(state.can_read)
        if flags & real.MSG_WAITALL and state.kind == STREAM:
            self._await(lambda: len(state.data) >= size or state.is_over or state.error)

    def recv(self, size: int, flags: int = 0) -> bytes:
        state = self._get()
        if state.kind == DATAGRAM:
            return self.recvfrom(size, flags)[0]
        if state.kind == PAIR:
            self._await(lambda: files.state(self._fd) & (IN | HUP))
            return files.read_real(self._fd, size)
        self._readable(size, flags)
        if not state.data and not state.has_ended:
            self._check()
        data = bytes(state.data[:size])
        if data and not flags & real.MSG_PEEK:
            del state.data[:size]
            channel.outbox.append(("took", state.end, len(data)))
        return data

    def recv_into(self, buffer: "WriteableBuffer", nbytes: int = 0, flags: int = 0) -> int:
        view = memoryview(buffer).cast("B")
        data = self.recv(nbytes or len(view), flags)
        view[: len(data)] = data
        return len(data)

    def recvfrom(self, size: int, flags: int = 0) -> "tuple[bytes, Address | None]":
        state = self._get()
        if state.kind != DATAGRAM:
            return self.recv(size, flags), None
        self._readable(size, flags)
        self._check()
        data, source = state.packets[0]
        if not flags & real.MSG_PEEK:
            state.packets.popleft()
        return data[:size], source

    def recvfrom_into(
        self, buffer: "WriteableBuffer", nbytes: int = 0, flags: int = 0
    ) -> "tuple[int, Address | None]":
        view = memoryview(buffer).cast("B")
        data, source = self.recvfrom(nbytes or len(view), flags)
        view[: len(data)] = data
        return len(data), source

    def recvmsg(
        self, size: int, ancillary: int = 0, flags: int = 0
    ) -> "tuple[bytes, list[object], int, Address | None]":
        data, source = self.recvfrom(size, flags)
        return data, [], 0, source

    def recvmsg_into(
        self, buffers: "Iterable[WriteableBuffer]", ancillary: int = 0, flags: int = 0
    ) -> "tuple[int, list[object], int, Address | None]":
        size, source = self.recvfrom_into(next(iter(buffers)), 0, flags)  # A short read is legal.
        return size, [], 0, source

    def send(self, data: "ReadableBuffer", flags: int = 0) -> int:
        state = self._get()
        if state.kind == DATAGRAM:
            return self.sendto(data, state.peer)
        if state.kind == PAIR:
            self._await(lambda: files.state(self._fd) & (OUT | ERR))
            return files.write_real(self._fd, data)
        self._await(state.can_write)
        self._check()
        if state.is_shut or not state.is_open:
            raise _error(errno.EPIPE)
        return self._push(bytes(memoryview(data).cast("B")[:ROOM]))

    def _push(self, data: bytes) -> int:
        """Send all of it, whether there is room or not."""
        state = self._get()
        if state.kind == PAIR:
            files.write(self._fd, data)
        elif data and not state.is_shut:
            state.sent += len(data)
            channel.outbox.append(("data", state.end, data))
            _sent()
        return len(data)

    def sendall(self, data: "ReadableBuffer", flags: int = 0) -> None:
        rest = memoryview(data).cast("B")
        until = clock.after(self._timeout or None)
        while rest:
            rest = rest[self.send(rest, flags) :]
            if rest and until is not None and until <= clock.now():
                raise real.timeout("timed out")

    def sendmsg(
        self,
        buffers: "Iterable[ReadableBuffer]",
        ancillary: "Sequence[object]" = (),
        flags: int = 0,
        address: "Address | None" = None,
    ) -> int:
        if ancillary:
            raise OSError(errno.ENOTSUP, "descriptors cannot be sent in a simulated world")
        data = b"".join(buffers)
        return self.send(data) if address is None else self.sendto(data, address)

    def sendto(self, data: "ReadableBuffer", *rest: "Any") -> int:
        state, address = self._get(), rest[-1]
        if state.kind != DATAGRAM:
            return self.send(data)
        self._check()
        if address is None:
            raise _error(errno.EDESTADDRREQ)
        packet = bytes(memoryview(data))
        if len(packet) > LARGEST:
            raise _error(errno.EMSGSIZE)
        if not state.local:
            self.bind(("", 0))
        channel.outbox.append(("packet", state.place()[1], target_of(address), packet))
        return len(packet)


def _path(address: "str | bytes") -> "str | bytes":
    """A path, of which `address` may be a part. Names that begin with a zero are no files."""
    path = os.fsdecode(address)
    return path.encode() if path.startswith("\0") else os.path.abspath(path)


def socketpair(
    family: "int | None" = None, type: int = real.SOCK_STREAM, proto: int = 0
) -> "tuple[Socket, ...]":
    """_socket.socketpair."""
    return tuple(
        Socket(real.AF_UNIX, type, proto, it.detach()) for it in _pair(real.AF_UNIX, type & 0xF)
    )


def getaddrinfo(
    host: "str | bytes | None",
    port: "str | bytes | int | None",
    family: int = 0,
    type: int = 0,
    proto: int = 0,
    flags: int = 0,
) -> list[tuple[int, int, int, str, tuple[str, int]]]:
    """_socket.getaddrinfo: every name has one address, and none of IPv6."""
    if family == real.AF_INET6:
        raise real.gaierror(real.EAI_NONAME, "Name or service not known")
    host = host.decode() if isinstance(host, bytes) else host
    is_any = host in (None, "", "0.0.0.0") and flags & real.AI_PASSIVE
    address = "0.0.0.0" if is_any else address_of(host)
    port = {"http": 80, "https": 443}.get(port, port) if isinstance(port, str) else port
    kinds = [(real.SOCK_STREAM, 6), (real.SOCK_DGRAM, 17)]
    return [
        (real.AF_INET, kind, number, "", (address, int(port or 0)))
        for kind, number in kinds
        if type in (0, kind)
    ]


patch(real, socket=Socket, SocketType=Socket, socketpair=socketpair)
patch(real, getaddrinfo=getaddrinfo, has_ipv6=False)
real.gethostname = lambda: channel.me["host"]
real.gethostbyname = address_of
real.gethostbyname_ex = lambda host: (host, [], [address_of(host)])
real.gethostbyaddr = lambda host: (host, [], [address_of(host)])
real.getnameinfo = lambda address, flags: (str(address[0]), str(address[1]))
