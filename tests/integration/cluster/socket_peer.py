"""Log how raw TCP connections end: `socket_peer.py PORT [SERVER_URL]`.

With a URL, each `GET /MODE` opens a connection to that server. MODE selects the socket options of
both ends. Unless it is `idle`, the client then sends `GET /wait`, to which there is no response.
"""

import errno
import socket
import sys
import threading
import time
from urllib.parse import urlsplit

RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


def log(mode: str, outcome: str) -> None:
    sys.stdout.write(f"{mode}: {outcome}\n")
    sys.stdout.flush()


def watch(sock: socket.socket, mode: str) -> None:
    if mode == "keepalive":
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_KEEPCNT):
            sock.setsockopt(socket.IPPROTO_TCP, option, 1)
    try:
        while mode == "user-timeout":
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 500)
            time.sleep(1)
            sock.sendall(b"\r\n")
        log(mode, "data" if sock.recv(100) else "EOF")
    except OSError as error:
        log(mode, errno.errorcode[error.errno or 0])


def serve(caller: socket.socket) -> None:
    if not (request := caller.recv(4096)):
        return
    mode = request.split()[1].decode()[1:]
    sock = caller
    try:
        if url := sys.argv[2:] and urlsplit(sys.argv[2]):
            sock = socket.create_connection((url.hostname, url.port))
            sock.sendall(request)
            sock.recv(100)
            if mode != "idle":
                sock.sendall(b"GET /wait HTTP/1.1\r\nHost: server\r\n\r\n")
    except ConnectionRefusedError:
        log(mode, "ECONNREFUSED")
        return
    finally:
        caller.sendall(RESPONSE)
    watch(sock, mode)


if __name__ == "__main__":
    listener = socket.create_server(("", int(sys.argv[1])))
    while True:
        threading.Thread(target=serve, args=listener.accept()[:1]).start()
