"""Socket scenarios that must print the same output on real and simulated sockets.

Each `scenario_*` function prints the return value or error of each step. test_socket_conformance.py
compares the two outputs.
"""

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
POLL_FLAGS |= {"POLLRDHUP": getattr(select, "POLLRDHUP", 0), "POLLNVAL": select.POLLNVAL}


def print_result(label: str, fn: Callable[..., Any], *args: Any) -> Any:
    """Call `fn`, and print its return value or OSError. Return None after an error."""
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
    time.sleep(0.01)


def make_listener(backlog: int = 5) -> socket.socket:
    listener = socket.socket()
    listener.bind((HOST, 0))
    listener.listen(backlog)
    return listener


def connected_pair() -> tuple[socket.socket, socket.socket]:
    """Return the client and server ends of a new TCP connection."""
    with make_listener() as listener:
        sock = socket.create_connection(listener.getsockname())
        peer, _ = listener.accept()
    return sock, peer


def poll_flags(*sockets: socket.socket) -> str:
    """Wait for pending data, and format the poll events of each socket."""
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
    print_result("getsockname before connect", sock.getsockname)
    print_result("getpeername before connect", sock.getpeername)
    sock.connect(listener.getsockname())
    peer, name = listener.accept()
    print("  client addresses match:", name == sock.getsockname() == peer.getpeername())
    print(
        "  server addresses match:",
        sock.getpeername() == peer.getsockname() == listener.getsockname(),
    )
    print_result("connect again", sock.connect, listener.getsockname())
    print_result("connect_ex again", sock.connect_ex, listener.getsockname())
    print_result("listen when connected", sock.listen)
    print("  poll listener:", poll_flags(listener))


def scenario_send_and_receive() -> None:
    sock, peer = connected_pair()
    print_result("send", sock.send, b"hello world")
    wait_for_delivery()
    print_result("peek", peer.recv, 5, socket.MSG_PEEK)
    print_result("partial recv", peer.recv, 5)
    buffer = bytearray(4)
    print_result("recv_into", peer.recv_into, buffer)
    print_result("buffer contents", bytes, buffer)
    print_result("nothing", peer.recv, 0)
    print_result("the rest", peer.recv, 100)
    print_result("MSG_DONTWAIT", peer.recv, 1, socket.MSG_DONTWAIT)
    print_result("send nothing", sock.send, b"")
    sock.sendmsg([b"a", b"bc"])
    peer.settimeout(1)
    print_result("MSG_WAITALL", peer.recv, 3, socket.MSG_WAITALL)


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
    print_result("send after shutdown", sock.send, b"a")
    print_result("peer recv", peer.recv, 10)
    print_result("recv at EOF", peer.recv, 10)
    print_result("recv at EOF again", peer.recv, 10)
    print_result("peer send", peer.send, b"answer")
    wait_for_delivery()
    print_result("recv after shutdown", sock.recv, 10)
    peer.shutdown(socket.SHUT_WR)
    print("  poll, both:", poll_flags(sock, peer))
    print_result("repeated call", sock.shutdown, socket.SHUT_WR)
    print_result("getpeername", lambda: len(sock.getpeername()))


def scenario_read_shutdown() -> None:
    sock, peer = connected_pair()
    peer.send(b"before")
    wait_for_delivery()
    sock.shutdown(socket.SHUT_RD)
    print("  poll:", poll_flags(sock, peer))
    print_result("recv buffered data", sock.recv, 10)
    print_result("next recv", sock.recv, 10)
    print_result("send after shutdown", sock.send, b"a")
    print_result("peer recv", peer.recv, 10)


def scenario_peer_closed() -> None:
    sock, peer = connected_pair()
    sock.sendall(b"bye")
    sock.close()
    print("  poll:", poll_flags(peer))
    print_result("recv buffered data", peer.recv, 10)
    print_result("recv at EOF", peer.recv, 10)
    print_result("send to closed peer", peer.send, b"a")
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
    print_result("recv buffered data", peer.recv, 10)
    print_result("next recv", peer.recv, 10)
    print_result("next recv", peer.recv, 10)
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
            print_result("SO_ERROR", peer.getsockopt, socket.SOL_SOCKET, socket.SO_ERROR)
        print_result("getpeername", peer.getpeername)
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
    print_result("nonblocking connect", nonblocking.connect_ex, address)
    print("  poll:", poll_flags(nonblocking))
    print_result("SO_ERROR", nonblocking.getsockopt, socket.SOL_SOCKET, socket.SO_ERROR)
    print_result("SO_ERROR again", nonblocking.getsockopt, socket.SOL_SOCKET, socket.SO_ERROR)
    with_timeout = socket.socket()
    with_timeout.settimeout(1)
    print_result("connect with timeout", with_timeout.connect, address)


def scenario_nonblocking() -> None:
    listener = make_listener()
    listener.setblocking(False)
    print_result("accept", listener.accept)
    sock = socket.socket()
    sock.setblocking(False)
    print_result("connect", sock.connect, listener.getsockname())
    print("  poll:", poll_flags(listener, sock))
    print_result("SO_ERROR", sock.getsockopt, socket.SOL_SOCKET, socket.SO_ERROR)
    print_result("repeated call", sock.connect_ex, listener.getsockname())
    peer, _ = listener.accept()
    print_result("getblocking", peer.getblocking)
    print_result("recv", sock.recv, 1)
    print_result("recv_into", sock.recv_into, bytearray(1))


def scenario_timeouts() -> None:
    listener = make_listener(0)
    address = listener.getsockname()
    first = socket.create_connection(address)
    sock = socket.socket()
    sock.settimeout(0.05)
    print_result("connect with full backlog", sock.connect, address)
    nonblocking = socket.socket()
    nonblocking.setblocking(False)
    print_result("nonblocking connect", nonblocking.connect_ex, address)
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
    print("  all received:", received == sent, poll_flags(sock, peer))
    sock.settimeout(0.05)
    print_result("sendall without a reader", sock.sendall, bytes(50_000_000))


def scenario_port_binding() -> None:
    listener = make_listener()
    address = listener.getsockname()
    print_result("second listener", lambda: socket.create_server(address))
    plain = socket.socket()
    print_result("bind", plain.bind, address)
    print_result("bind to nonlocal address", plain.bind, ("192.0.2.1", 0))
    plain.bind((HOST, 0))
    print_result("bind twice", plain.bind, (HOST, 0))
    print_result("connect without listener", socket.create_connection, plain.getsockname())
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
    thread = threading.Thread(target=lambda: print_result("blocked accept", listener.accept))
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
    print_result("send on duplicate", copy.send, b"a")
    print_result("peer recv", peer.recv, 1)
    os.write(copy.fileno(), b"written")
    wait_for_delivery()
    print_result("os.read", os.read, peer.fileno(), 10)
    with copy.makefile("rw") as file:
        file.write("line\n")
    print_result("makefile", peer.makefile("r").readline)
    fd = copy.detach()
    print_result("detached", copy.send, b"a")
    os.close(fd)
    print_result("recv at EOF", peer.recv, 1)


def scenario_select() -> None:
    sock, peer = connected_pair()
    print("  idle:", [len(ready) for ready in select.select([sock], [sock], [sock], 0)])
    peer.send(b"a")
    wait_for_delivery()
    print("  data:", [len(ready) for ready in select.select([sock], [sock], [sock], 1)])
    peer.close()
    sock.recv(1)
    wait_for_delivery()
    print("  peer closed:", [len(ready) for ready in select.select([sock], [sock], [sock], 1)])
    fd = sock.fileno()
    sock.close()
    print_result("closed", select.select, [fd], [], [], 0)
    print("  nothing:", select.select([], [], [], 0.01))


def scenario_epoll() -> None:
    sock, peer = connected_pair()
    epoll = select.epoll()
    epoll.register(sock, select.EPOLLIN | select.EPOLLET)
    print_result("twice", epoll.register, sock, select.EPOLLIN)
    print_result("modify unregistered", epoll.modify, peer, select.EPOLLIN)
    print_result("unregister unregistered", epoll.unregister, peer)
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
    print("  peer closed:", [mask for _, mask in epoll.poll(1)])
    sock.close()
    print("  closed:", epoll.poll(0))


def scenario_datagrams() -> None:
    sock, peer = (socket.socket(type=socket.SOCK_DGRAM) for _ in range(2))
    print_result("getsockname", sock.getsockname)
    sock.bind((HOST, 0))
    peer.bind((HOST, 0))
    print_result("sendto", sock.sendto, b"hello", peer.getsockname())
    sock.sendto(b"", peer.getsockname())
    wait_for_delivery()
    print("  poll:", poll_flags(sock, peer))
    data, source = peer.recvfrom(3)
    print("  truncated:", data, source == sock.getsockname())
    print_result("empty", peer.recv, 3)
    peer.settimeout(0.01)
    print_result("none", peer.recv, 3)
    print_result("send without destination", peer.send, b"a")
    peer.connect(sock.getsockname())
    third = socket.socket(type=socket.SOCK_DGRAM)
    third.sendto(b"third party", peer.getsockname())
    sock.sendto(b"its peer", peer.getsockname())
    wait_for_delivery()
    print_result("recv only from connected peer", peer.recv, 10)
    print_result("recv again", peer.recv, 10)
    print_result("address in use", socket.socket(type=socket.SOCK_DGRAM).bind, sock.getsockname())
    sock.close()
    print_result("send to closed peer", peer.send, b"a")
    wait_for_delivery()
    print_result("recv reports the error", peer.recv, 10)


def scenario_unix_sockets() -> None:
    path = os.path.join(tempfile.mkdtemp(), "socket")
    sock = socket.socket(socket.AF_UNIX)
    print_result("connect to missing path", sock.connect, path)
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(path)
    print_result("connect before listen", sock.connect, path)
    print_result("path exists", os.path.exists, path)
    listener.listen()
    print_result("connect", sock.connect, path)
    peer, name = listener.accept()
    print("  names:", repr(name), repr(sock.getsockname()), sock.getpeername() == path)
    print_result("send", sock.send, b"a")
    print_result("recv", peer.recv, 10)
    peer.close()
    print_result("recv at EOF", sock.recv, 10)
    print_result("send to closed peer", sock.send, b"a")
    print_result("address in use", socket.socket(socket.AF_UNIX).bind, path)
    listener.close()
    print_result("connect to closed listener", socket.socket(socket.AF_UNIX).connect, path)


def scenario_socketpair() -> None:
    sock, peer = socket.socketpair()
    sock.settimeout(0.01)
    print_result("nothing", sock.recv, 1)
    peer.send(b"ab")
    print_result("something", sock.recv, 1)
    print("  poll:", poll_flags(sock, peer))
    peer.close()
    print_result("the rest", sock.recv, 5)
    print_result("recv at EOF", sock.recv, 5)
    print_result("send", sock.send, b"a")


def scenario_peer_killed() -> None:
    for unread in (b"", b"unread"):
        sock, peer = connected_pair()
        child = os.fork()
        if not child:
            peer.sendall(b"alive")
            time.sleep(60)
        peer.close()
        print_result("recv from child", sock.recv, 10)
        sock.sendall(unread)
        wait_for_delivery()
        os.kill(child, signal.SIGKILL)
        _, status = os.waitpid(child, 0)
        print("  it ended by signal", os.WTERMSIG(status))
        print("  poll:", poll_flags(sock))
        print_result("recv at EOF", sock.recv, 10)


if __name__ == "__main__":
    for name, scenario in list(globals().items()):
        if name.startswith("scenario_") and name[9:] in (sys.argv[1:] or [name[9:]]):
            print(name[9:].replace("_", " "))
            scenario()
            sys.stdout.flush()
