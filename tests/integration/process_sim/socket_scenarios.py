"""What sockets answer, line by line: a program that runs the same on real ones and in the simulated
world (test_socket_conformance.py compares). Each function is a story, and `print_result` prints
what came of a step: a value, or the error."""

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
POLL_FLAGS = {name: getattr(select, name) for name in ("POLLIN", "POLLOUT", "POLLERR", "POLLHUP")}
POLL_FLAGS |= {"POLLRDHUP": select.POLLRDHUP, "POLLNVAL": select.POLLNVAL}


def print_result(label: str, fn: Callable[..., Any], *args: Any) -> Any:
    """Print what a step gives."""
    try:
        result = fn(*args)
    except OSError as error:
        code = errno.errorcode.get(error.errno or 0, "")
        print(f"  {label}: {type(error).__name__} {code}".rstrip())
        return None
    text = "a socket" if isinstance(result, (socket.socket, tuple)) else repr(result)
    print(f"  {label}: {text}")
    return result


def wait_for_delivery() -> None:
    """Let everything arrive."""
    time.sleep(0.01)


def make_listener(backlog: int = 5) -> socket.socket:
    """One that listens."""
    listener = socket.socket()
    listener.bind((HOST, 0))
    listener.listen(backlog)
    return listener


def connected_pair() -> tuple[socket.socket, socket.socket]:
    """Both ends of a connection."""
    with make_listener() as listener:
        sock = socket.create_connection(listener.getsockname())
        peer, _ = listener.accept()
    return sock, peer


def poll_flags(*sockets: socket.socket) -> str:
    """What poll says of each."""
    wait_for_delivery()
    poll = select.poll()
    for sock in sockets:
        poll.register(sock, select.POLLIN | select.POLLOUT | select.POLLRDHUP)
    events = dict(poll.poll(0))
    masks = [events.get(sock.fileno(), 0) for sock in sockets]
    return ", ".join(
        "|".join(name for name in POLL_FLAGS if POLL_FLAGS[name] & mask) or "-" for mask in masks
    )


def scenario_addresses() -> None:
    listener = make_listener()
    sock = socket.socket()
    print_result("its name before", sock.getsockname)
    print_result("its peer before", sock.getpeername)
    sock.connect(listener.getsockname())
    peer, name = listener.accept()
    print("  names fit:", name == sock.getsockname() == peer.getpeername())
    print(
        "  and the other way:", sock.getpeername() == peer.getsockname() == listener.getsockname()
    )
    print_result("connect again", sock.connect, listener.getsockname())
    print_result("connect_ex again", sock.connect_ex, listener.getsockname())
    print_result("listen when connected", sock.listen)
    print("  of the listener:", poll_flags(listener))


def scenario_send_and_receive() -> None:
    sock, peer = connected_pair()
    print_result("send", sock.send, b"hello world")
    wait_for_delivery()
    print_result("peek", peer.recv, 5, socket.MSG_PEEK)
    print_result("some", peer.recv, 5)
    buffer = bytearray(4)
    print_result("into", peer.recv_into, buffer)
    print_result("what came", bytes, buffer)
    print_result("nothing", peer.recv, 0)
    print_result("the rest", peer.recv, 100)
    print_result("at once", peer.recv, 1, socket.MSG_DONTWAIT)
    print_result("send nothing", sock.send, b"")
    sock.sendmsg([b"a", b"bc"])
    peer.settimeout(1)
    print_result("all at once", peer.recv, 3, socket.MSG_WAITALL)


def scenario_unconnected() -> None:
    sock = socket.socket()
    print("  poll:", poll_flags(sock))
    print_result("recv", sock.recv, 1)
    print_result("send", sock.send, b"a")
    print_result("shutdown", sock.shutdown, socket.SHUT_WR)
    print_result("accept", sock.accept)
    sock.close()
    print_result("recv when closed", sock.recv, 1)
    print_result("send when closed", sock.send, b"a")
    print_result("name when closed", sock.getsockname)


def scenario_half_closed() -> None:
    sock, peer = connected_pair()
    sock.sendall(b"last")
    sock.shutdown(socket.SHUT_WR)
    print("  poll:", poll_flags(sock, peer))
    print_result("it sends no more", sock.send, b"a")
    print_result("the other reads", peer.recv, 10)
    print_result("the end", peer.recv, 10)
    print_result("the end again", peer.recv, 10)
    print_result("and still sends", peer.send, b"answer")
    wait_for_delivery()
    print_result("who is heard", sock.recv, 10)
    peer.shutdown(socket.SHUT_WR)
    print("  poll, both:", poll_flags(sock, peer))
    print_result("once more", sock.shutdown, socket.SHUT_WR)
    print_result("the peer's name", lambda: len(sock.getpeername()))


def scenario_read_shutdown() -> None:
    sock, peer = connected_pair()
    peer.send(b"before")
    wait_for_delivery()
    sock.shutdown(socket.SHUT_RD)
    print("  poll:", poll_flags(sock, peer))
    print_result("what had come", sock.recv, 10)
    print_result("then", sock.recv, 10)
    print_result("it still sends", sock.send, b"a")
    print_result("to the other", peer.recv, 10)


def scenario_peer_closed() -> None:
    sock, peer = connected_pair()
    sock.sendall(b"bye")
    sock.close()
    print("  poll:", poll_flags(peer))
    print_result("what it said", peer.recv, 10)
    print_result("the end", peer.recv, 10)
    print_result("send to nobody", peer.send, b"a")
    print("  poll:", poll_flags(peer))
    print_result("again", peer.send, b"a")
    print_result("read", peer.recv, 10)


def scenario_closed_with_unread_data() -> None:
    sock, peer = connected_pair()
    sock.sendall(b"first")
    peer.sendall(b"unread")
    wait_for_delivery()
    sock.close()
    print("  poll:", poll_flags(peer))
    print_result("what it said", peer.recv, 10)
    print_result("then", peer.recv, 10)
    print_result("then", peer.recv, 10)
    print_result("send", peer.send, b"a")


def scenario_reset() -> None:
    for first_call in ("recv", "send", "error", "peer"):
        sock, peer = connected_pair()
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        sock.close()
        print("  poll:", poll_flags(peer))
        if first_call == "recv":
            print_result("recv", peer.recv, 10)
        elif first_call == "send":
            print_result("send", peer.send, b"a")
        elif first_call == "error":
            print_result("its error", peer.getsockopt, socket.SOL_SOCKET, socket.SO_ERROR)
        print_result("its peer", peer.getpeername)
        print_result("recv later", peer.recv, 10)
        print_result("send later", peer.send, b"a")
        print("  poll:", poll_flags(peer))


def scenario_refused() -> None:
    closed_listener = make_listener()
    address = closed_listener.getsockname()
    closed_listener.close()
    sock = socket.socket()
    print_result("connect", sock.connect, address)
    print_result("again", sock.connect_ex, address)
    nonblocking = socket.socket()
    nonblocking.setblocking(False)
    print_result("without waiting", nonblocking.connect_ex, address)
    print("  poll:", poll_flags(nonblocking))
    print_result("its error", nonblocking.getsockopt, socket.SOL_SOCKET, socket.SO_ERROR)
    print_result("its error again", nonblocking.getsockopt, socket.SOL_SOCKET, socket.SO_ERROR)
    with_timeout = socket.socket()
    with_timeout.settimeout(1)
    print_result("with a limit", with_timeout.connect, address)


def scenario_nonblocking() -> None:
    listener = make_listener()
    listener.setblocking(False)
    print_result("accept", listener.accept)
    sock = socket.socket()
    sock.setblocking(False)
    print_result("connect", sock.connect, listener.getsockname())
    print("  poll:", poll_flags(listener, sock))
    print_result("its error", sock.getsockopt, socket.SOL_SOCKET, socket.SO_ERROR)
    print_result("once more", sock.connect_ex, listener.getsockname())
    peer, _ = listener.accept()
    print_result("does it wait", peer.getblocking)
    print_result("recv", sock.recv, 1)
    print_result("recv_into", sock.recv_into, bytearray(1))


def scenario_timeouts() -> None:
    listener = make_listener(0)
    address = listener.getsockname()
    first = socket.create_connection(address)
    sock = socket.socket()
    sock.settimeout(0.05)
    print_result("a full queue", sock.connect, address)
    nonblocking = socket.socket()
    nonblocking.setblocking(False)
    print_result("without waiting", nonblocking.connect_ex, address)
    print_result("and again", nonblocking.connect_ex, address)
    print("  poll:", poll_flags(nonblocking))
    first.settimeout(0.05)
    print_result("no answer", first.recv, 1)
    print_result(
        "no client", lambda: (listener.accept(), listener.settimeout(0.05), listener.accept())
    )


def scenario_full_buffer() -> None:
    sock, peer = connected_pair()
    sock.setblocking(False)
    sent = 0
    while True:
        try:
            sent += sock.send(bytes(65536))
        except BlockingIOError:
            break
    print("  poll:", poll_flags(sock, peer))
    received = 0
    while received < sent:
        received += len(peer.recv(65536))
        wait_for_delivery()
    print("  all came:", received == sent, poll_flags(sock, peer))
    sock.settimeout(0.05)
    print_result("more than anybody reads", sock.sendall, bytes(50_000_000))


def scenario_port_binding() -> None:
    listener = make_listener()
    address = listener.getsockname()
    print_result("two listen", lambda: socket.create_server(address))
    plain = socket.socket()
    print_result("bind", plain.bind, address)
    print_result("elsewhere", plain.bind, ("192.0.2.1", 0))
    plain.bind((HOST, 0))
    print_result("bind twice", plain.bind, (HOST, 0))
    print_result("nobody listens there", socket.create_connection, plain.getsockname())
    sharing = [socket.socket() for _ in range(2)]
    for sock in sharing:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    sharing[0].bind((HOST, 0))
    print_result("shared", sharing[1].bind, sharing[0].getsockname())
    client = socket.create_connection(address)
    peer, _ = listener.accept()
    peer.close()
    listener.close()
    wait_for_delivery()
    client.close()
    print_result("once it is free", lambda: socket.create_server(address))


def scenario_unaccepted() -> None:
    listener = make_listener()
    sock = socket.create_connection(listener.getsockname())
    sock.send(b"a")
    listener.close()
    print("  poll:", poll_flags(sock))
    print_result("recv", sock.recv, 1)


def scenario_listener_shutdown() -> None:
    listener = make_listener()
    thread = threading.Thread(target=lambda: print_result("who waits for clients", listener.accept))
    thread.start()
    wait_for_delivery()
    listener.shutdown(socket.SHUT_RDWR)
    thread.join()
    print_result("connect", socket.create_connection, listener.getsockname())


def scenario_duplicated_descriptors() -> None:
    sock, peer = connected_pair()
    copy = sock.dup()
    sock.close()
    wait_for_delivery()
    print_result("the copy lives", copy.send, b"a")
    print_result("and is heard", peer.recv, 1)
    os.write(copy.fileno(), b"written")
    wait_for_delivery()
    print_result("by number", os.read, peer.fileno(), 10)
    with copy.makefile("rw") as file:
        file.write("line\n")
    print_result("by a file", peer.makefile("r").readline)
    fd = copy.detach()
    print_result("detached", copy.send, b"a")
    os.close(fd)
    print_result("the end", peer.recv, 1)


def scenario_select() -> None:
    sock, peer = connected_pair()
    print("  idle:", [len(ready) for ready in select.select([sock], [sock], [sock], 0)])
    peer.send(b"a")
    wait_for_delivery()
    print("  data:", [len(ready) for ready in select.select([sock], [sock], [sock], 1)])
    peer.close()
    sock.recv(1)
    wait_for_delivery()
    print("  over:", [len(ready) for ready in select.select([sock], [sock], [sock], 1)])
    fd = sock.fileno()
    sock.close()
    print_result("closed", select.select, [fd], [], [], 0)
    print("  nothing:", select.select([], [], [], 0.01))


def scenario_epoll() -> None:
    sock, peer = connected_pair()
    epoll = select.epoll()
    epoll.register(sock, select.EPOLLIN | select.EPOLLET)
    print_result("twice", epoll.register, sock, select.EPOLLIN)
    print_result("who is not there", epoll.modify, peer, select.EPOLLIN)
    print_result("gone", epoll.unregister, peer)
    peer.send(b"ab")
    wait_for_delivery()
    fd = sock.fileno()
    print("  a change:", [(ready_fd == fd, mask) for ready_fd, mask in epoll.poll(1)])
    sock.recv(1)
    print("  none:", epoll.poll(0.01))
    peer.send(b"c")
    wait_for_delivery()
    print("  another:", [(ready_fd == fd, mask) for ready_fd, mask in epoll.poll(1)])
    epoll.modify(sock, select.EPOLLIN | select.EPOLLONESHOT)
    print("  once:", [len(epoll.poll(0.01)) for _ in range(2)])
    epoll.modify(sock, select.EPOLLIN | select.EPOLLOUT | select.EPOLLRDHUP)
    peer.close()
    wait_for_delivery()
    print("  over:", [mask for _, mask in epoll.poll(1)])
    sock.close()
    print("  closed:", epoll.poll(0))


def scenario_datagrams() -> None:
    sock, peer = (socket.socket(type=socket.SOCK_DGRAM) for _ in range(2))
    print_result("its name", sock.getsockname)
    sock.bind((HOST, 0))
    peer.bind((HOST, 0))
    print_result("sendto", sock.sendto, b"hello", peer.getsockname())
    sock.sendto(b"", peer.getsockname())
    wait_for_delivery()
    print("  poll:", poll_flags(sock, peer))
    data, source = peer.recvfrom(3)
    print("  cut short:", data, source == sock.getsockname())
    print_result("empty", peer.recv, 3)
    peer.settimeout(0.01)
    print_result("none", peer.recv, 3)
    print_result("send to nobody in particular", peer.send, b"a")
    peer.connect(sock.getsockname())
    third = socket.socket(type=socket.SOCK_DGRAM)
    third.sendto(b"a stranger", peer.getsockname())
    sock.sendto(b"its peer", peer.getsockname())
    wait_for_delivery()
    print_result("from its peer alone", peer.recv, 10)
    print_result("and no more", peer.recv, 10)
    print_result("taken", socket.socket(type=socket.SOCK_DGRAM).bind, sock.getsockname())
    sock.close()
    print_result("to who has gone", peer.send, b"a")
    wait_for_delivery()
    print_result("which it hears", peer.recv, 10)


def scenario_unix_sockets() -> None:
    path = os.path.join(tempfile.mkdtemp(), "door")
    sock = socket.socket(socket.AF_UNIX)
    print_result("no such door", sock.connect, path)
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(path)
    print_result("not open yet", sock.connect, path)
    print_result("is it there", os.path.exists, path)
    listener.listen()
    print_result("connect", sock.connect, path)
    peer, name = listener.accept()
    print("  names:", repr(name), repr(sock.getsockname()), sock.getpeername() == path)
    print_result("send", sock.send, b"a")
    print_result("recv", peer.recv, 10)
    peer.close()
    print_result("the end", sock.recv, 10)
    print_result("send to nobody", sock.send, b"a")
    print_result("taken", socket.socket(socket.AF_UNIX).bind, path)
    listener.close()
    print_result("who has gone", socket.socket(socket.AF_UNIX).connect, path)


def scenario_socketpair() -> None:
    sock, peer = socket.socketpair()
    sock.settimeout(0.01)
    print_result("nothing", sock.recv, 1)
    peer.send(b"ab")
    print_result("something", sock.recv, 1)
    print("  poll:", poll_flags(sock, peer))
    peer.close()
    print_result("the rest", sock.recv, 5)
    print_result("the end", sock.recv, 5)
    print_result("send", sock.send, b"a")


def scenario_peer_killed() -> None:
    for unread in (b"", b"unread"):
        sock, peer = connected_pair()
        child = os.fork()
        if not child:
            peer.sendall(b"alive")
            time.sleep(60)
        peer.close()
        print_result("it is", sock.recv, 10)
        sock.sendall(unread)
        wait_for_delivery()
        os.kill(child, signal.SIGKILL)
        _, status = os.waitpid(child, 0)
        print("  it ended by signal", os.WTERMSIG(status))
        print("  poll:", poll_flags(sock))
        print_result("the end", sock.recv, 10)


if __name__ == "__main__":
    for name, scenario in list(globals().items()):
        if name.startswith("scenario_") and name[9:] in (sys.argv[1:] or [name[9:]]):
            print(name[9:].replace("_", " "))
            scenario()
            sys.stdout.flush()
