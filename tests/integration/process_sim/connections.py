"""What sockets answer, line by line: a program that runs the same on real ones and in the simulated
world (test_connections.py compares). Each function is a story, and `say` prints what came of a
step: a value, or the error."""

# ruff: noqa: T201
from __future__ import annotations

import errno
import os
import select
import signal
import socket
import struct
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from typing import Any

HOST = "127.0.0.1"
BITS = {name: getattr(select, name) for name in ("POLLIN", "POLLOUT", "POLLERR", "POLLHUP")}
BITS |= {"POLLRDHUP": select.POLLRDHUP, "POLLNVAL": select.POLLNVAL}


def say(what: str, do: Callable[..., Any], *given: Any) -> Any:
    """Print what a step gives."""
    try:
        found = do(*given)
    except OSError as error:
        code = errno.errorcode.get(error.errno or 0, "")
        print(f"  {what}: {type(error).__name__} {code}".rstrip())
        return None
    shown = "a socket" if isinstance(found, (socket.socket, tuple)) else repr(found)
    print(f"  {what}: {shown}")
    return found


def settle() -> None:
    """Let everything arrive."""
    time.sleep(0.01)


def server(backlog: int = 5) -> socket.socket:
    """One that listens."""
    listener = socket.socket()
    listener.bind((HOST, 0))
    listener.listen(backlog)
    return listener


def pair() -> tuple[socket.socket, socket.socket]:
    """Both ends of a connection."""
    with server() as listener:
        one = socket.create_connection(listener.getsockname())
        other, _ = listener.accept()
    return one, other


def bits(*sockets: socket.socket) -> str:
    """What poll says of each."""
    settle()
    poll = select.poll()
    for one in sockets:
        poll.register(one, select.POLLIN | select.POLLOUT | select.POLLRDHUP)
    found = dict(poll.poll(0))
    of = [found.get(one.fileno(), 0) for one in sockets]
    return ", ".join("|".join(name for name in BITS if BITS[name] & some) or "-" for some in of)


def story_names() -> None:
    listener = server()
    one = socket.socket()
    say("its name before", one.getsockname)
    say("its peer before", one.getpeername)
    one.connect(listener.getsockname())
    other, name = listener.accept()
    print("  names fit:", name == one.getsockname() == other.getpeername())
    print(
        "  and the other way:", one.getpeername() == other.getsockname() == listener.getsockname()
    )
    say("connect again", one.connect, listener.getsockname())
    say("connect_ex again", one.connect_ex, listener.getsockname())
    say("listen when connected", one.listen)
    print("  of the listener:", bits(listener))


def story_data() -> None:
    one, other = pair()
    say("send", one.send, b"hello world")
    settle()
    say("peek", other.recv, 5, socket.MSG_PEEK)
    say("some", other.recv, 5)
    buffer = bytearray(4)
    say("into", other.recv_into, buffer)
    say("what came", bytes, buffer)
    say("nothing", other.recv, 0)
    say("the rest", other.recv, 100)
    say("at once", other.recv, 1, socket.MSG_DONTWAIT)
    say("send nothing", one.send, b"")
    one.sendmsg([b"a", b"bc"])
    other.settimeout(1)
    say("all at once", other.recv, 3, socket.MSG_WAITALL)


def story_before_a_connection() -> None:
    one = socket.socket()
    print("  poll:", bits(one))
    say("recv", one.recv, 1)
    say("send", one.send, b"a")
    say("shutdown", one.shutdown, socket.SHUT_WR)
    say("accept", one.accept)
    one.close()
    say("recv when closed", one.recv, 1)
    say("send when closed", one.send, b"a")
    say("name when closed", one.getsockname)


def story_half_closed() -> None:
    one, other = pair()
    one.sendall(b"last")
    one.shutdown(socket.SHUT_WR)
    print("  poll:", bits(one, other))
    say("it sends no more", one.send, b"a")
    say("the other reads", other.recv, 10)
    say("the end", other.recv, 10)
    say("the end again", other.recv, 10)
    say("and still sends", other.send, b"answer")
    settle()
    say("who is heard", one.recv, 10)
    other.shutdown(socket.SHUT_WR)
    print("  poll, both:", bits(one, other))
    say("once more", one.shutdown, socket.SHUT_WR)
    say("the peer's name", lambda: len(one.getpeername()))


def story_not_reading() -> None:
    one, other = pair()
    other.send(b"before")
    settle()
    one.shutdown(socket.SHUT_RD)
    print("  poll:", bits(one, other))
    say("what had come", one.recv, 10)
    say("then", one.recv, 10)
    say("it still sends", one.send, b"a")
    say("to the other", other.recv, 10)


def story_closed() -> None:
    one, other = pair()
    one.sendall(b"bye")
    one.close()
    print("  poll:", bits(other))
    say("what it said", other.recv, 10)
    say("the end", other.recv, 10)
    say("send to nobody", other.send, b"a")
    print("  poll:", bits(other))
    say("again", other.send, b"a")
    say("read", other.recv, 10)


def story_closed_with_unread_data() -> None:
    one, other = pair()
    one.sendall(b"first")
    other.sendall(b"unread")
    settle()
    one.close()
    print("  poll:", bits(other))
    say("what it said", other.recv, 10)
    say("then", other.recv, 10)
    say("then", other.recv, 10)
    say("send", other.send, b"a")


def story_reset() -> None:
    for what in ("recv", "send", "error", "peer"):
        one, other = pair()
        one.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        one.close()
        print("  poll:", bits(other))
        if what == "recv":
            say("recv", other.recv, 10)
        elif what == "send":
            say("send", other.send, b"a")
        elif what == "error":
            say("its error", other.getsockopt, socket.SOL_SOCKET, socket.SO_ERROR)
        say("its peer", other.getpeername)
        say("recv later", other.recv, 10)
        say("send later", other.send, b"a")
        print("  poll:", bits(other))


def story_refused() -> None:
    gone = server()
    address = gone.getsockname()
    gone.close()
    one = socket.socket()
    say("connect", one.connect, address)
    say("again", one.connect_ex, address)
    two = socket.socket()
    two.setblocking(False)
    say("without waiting", two.connect_ex, address)
    print("  poll:", bits(two))
    say("its error", two.getsockopt, socket.SOL_SOCKET, socket.SO_ERROR)
    say("its error again", two.getsockopt, socket.SOL_SOCKET, socket.SO_ERROR)
    three = socket.socket()
    three.settimeout(1)
    say("with a limit", three.connect, address)


def story_not_waiting() -> None:
    listener = server()
    listener.setblocking(False)
    say("accept", listener.accept)
    one = socket.socket()
    one.setblocking(False)
    say("connect", one.connect, listener.getsockname())
    print("  poll:", bits(listener, one))
    say("its error", one.getsockopt, socket.SOL_SOCKET, socket.SO_ERROR)
    say("once more", one.connect_ex, listener.getsockname())
    other, _ = listener.accept()
    say("does it wait", other.getblocking)
    say("recv", one.recv, 1)
    say("recv_into", one.recv_into, bytearray(1))


def story_silent() -> None:
    listener = server(0)
    address = listener.getsockname()
    first = socket.create_connection(address)
    one = socket.socket()
    one.settimeout(0.05)
    say("a full queue", one.connect, address)
    two = socket.socket()
    two.setblocking(False)
    say("without waiting", two.connect_ex, address)
    say("and again", two.connect_ex, address)
    print("  poll:", bits(two))
    first.settimeout(0.05)
    say("no answer", first.recv, 1)
    say("no client", lambda: (listener.accept(), listener.settimeout(0.05), listener.accept()))


def story_full() -> None:
    one, other = pair()
    one.setblocking(False)
    sent = 0
    while True:
        try:
            sent += one.send(bytes(65536))
        except BlockingIOError:
            break
    print("  poll:", bits(one, other))
    got = 0
    while got < sent:
        got += len(other.recv(65536))
        settle()
    print("  all came:", got == sent, bits(one, other))
    one.settimeout(0.05)
    say("more than anybody reads", one.sendall, bytes(50_000_000))


def story_ports() -> None:
    listener = server()
    address = listener.getsockname()
    say("two listen", lambda: socket.create_server(address))
    plain = socket.socket()
    say("bind", plain.bind, address)
    say("elsewhere", plain.bind, ("192.0.2.1", 0))
    plain.bind((HOST, 0))
    say("bind twice", plain.bind, (HOST, 0))
    say("nobody listens there", socket.create_connection, plain.getsockname())
    two = [socket.socket() for _ in range(2)]
    for one in two:
        one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    two[0].bind((HOST, 0))
    say("shared", two[1].bind, two[0].getsockname())
    client = socket.create_connection(address)
    other, _ = listener.accept()
    other.close()
    listener.close()
    settle()
    client.close()
    say("once it is free", lambda: socket.create_server(address))


def story_unaccepted() -> None:
    listener = server()
    one = socket.create_connection(listener.getsockname())
    one.send(b"a")
    listener.close()
    print("  poll:", bits(one))
    say("recv", one.recv, 1)


def story_shut_listener() -> None:
    listener = server()
    thread = threading.Thread(target=lambda: say("who waits for clients", listener.accept))
    thread.start()
    settle()
    listener.shutdown(socket.SHUT_RDWR)
    thread.join()
    say("connect", socket.create_connection, listener.getsockname())


def story_copies() -> None:
    one, other = pair()
    copy = one.dup()
    one.close()
    settle()
    say("the copy lives", copy.send, b"a")
    say("and is heard", other.recv, 1)
    os.write(copy.fileno(), b"written")
    settle()
    say("by number", os.read, other.fileno(), 10)
    with copy.makefile("rw") as file:
        file.write("line\n")
    say("by a file", other.makefile("r").readline)
    fd = copy.detach()
    say("detached", copy.send, b"a")
    os.close(fd)
    say("the end", other.recv, 1)


def story_select() -> None:
    one, other = pair()
    print("  idle:", [len(some) for some in select.select([one], [one], [one], 0)])
    other.send(b"a")
    settle()
    print("  data:", [len(some) for some in select.select([one], [one], [one], 1)])
    other.close()
    one.recv(1)
    settle()
    print("  over:", [len(some) for some in select.select([one], [one], [one], 1)])
    number = one.fileno()
    one.close()
    say("closed", select.select, [number], [], [], 0)
    print("  nothing:", select.select([], [], [], 0.01))


def story_epoll() -> None:
    one, other = pair()
    epoll = select.epoll()
    epoll.register(one, select.EPOLLIN | select.EPOLLET)
    say("twice", epoll.register, one, select.EPOLLIN)
    say("who is not there", epoll.modify, other, select.EPOLLIN)
    say("gone", epoll.unregister, other)
    other.send(b"ab")
    settle()
    fd = one.fileno()
    print("  a change:", [(it == fd, what) for it, what in epoll.poll(1)])
    one.recv(1)
    print("  none:", epoll.poll(0.01))
    other.send(b"c")
    settle()
    print("  another:", [(it == fd, what) for it, what in epoll.poll(1)])
    epoll.modify(one, select.EPOLLIN | select.EPOLLONESHOT)
    print("  once:", [len(epoll.poll(0.01)) for _ in range(2)])
    epoll.modify(one, select.EPOLLIN | select.EPOLLOUT | select.EPOLLRDHUP)
    other.close()
    settle()
    print("  over:", [what for _, what in epoll.poll(1)])
    one.close()
    print("  closed:", epoll.poll(0))


def story_datagrams() -> None:
    one, other = (socket.socket(type=socket.SOCK_DGRAM) for _ in range(2))
    say("its name", one.getsockname)
    one.bind((HOST, 0))
    other.bind((HOST, 0))
    say("sendto", one.sendto, b"hello", other.getsockname())
    one.sendto(b"", other.getsockname())
    settle()
    print("  poll:", bits(one, other))
    data, source = other.recvfrom(3)
    print("  cut short:", data, source == one.getsockname())
    say("empty", other.recv, 3)
    other.settimeout(0.01)
    say("none", other.recv, 3)
    say("send to nobody in particular", other.send, b"a")
    other.connect(one.getsockname())
    third = socket.socket(type=socket.SOCK_DGRAM)
    third.sendto(b"a stranger", other.getsockname())
    one.sendto(b"its peer", other.getsockname())
    settle()
    say("from its peer alone", other.recv, 10)
    say("and no more", other.recv, 10)
    say("taken", socket.socket(type=socket.SOCK_DGRAM).bind, one.getsockname())
    one.close()
    say("to who has gone", other.send, b"a")
    settle()
    say("which it hears", other.recv, 10)


def story_on_this_machine() -> None:
    path = os.path.join(tempfile.mkdtemp(), "door")
    one = socket.socket(socket.AF_UNIX)
    say("no such door", one.connect, path)
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(path)
    say("not open yet", one.connect, path)
    say("is it there", os.path.exists, path)
    listener.listen()
    say("connect", one.connect, path)
    other, name = listener.accept()
    print("  names:", repr(name), repr(one.getsockname()), one.getpeername() == path)
    say("send", one.send, b"a")
    say("recv", other.recv, 10)
    other.close()
    say("the end", one.recv, 10)
    say("send to nobody", one.send, b"a")
    say("taken", socket.socket(socket.AF_UNIX).bind, path)
    listener.close()
    say("who has gone", socket.socket(socket.AF_UNIX).connect, path)


def story_pairs() -> None:
    one, other = socket.socketpair()
    one.settimeout(0.01)
    say("nothing", one.recv, 1)
    other.send(b"ab")
    say("something", one.recv, 1)
    print("  poll:", bits(one, other))
    other.close()
    say("the rest", one.recv, 5)
    say("the end", one.recv, 5)
    say("send", one.send, b"a")


def story_killed() -> None:
    for unread in (b"", b"unread"):
        one, other = pair()
        child = os.fork()
        if not child:
            other.sendall(b"alive")
            time.sleep(60)
        other.close()
        say("it is", one.recv, 10)
        one.sendall(unread)
        settle()
        os.kill(child, signal.SIGKILL)
        _, status = os.waitpid(child, 0)
        print("  it ended by signal", os.WTERMSIG(status))
        print("  poll:", bits(one))
        say("the end", one.recv, 10)


if __name__ == "__main__":
    for name, story in list(globals().items()):
        if name.startswith("story_") and name[6:] in (sys.argv[1:] or [name[6:]]):
            print(name[6:].replace("_", " "))
            story()
            sys.stdout.flush()
