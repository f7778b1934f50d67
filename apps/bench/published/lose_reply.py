"""A relay that loses one reply, to reproduce findings without Weaklink.

Usage: lose_reply.py PORT SERVER_PORT PATTERN [PID_FILE]

When what a client has sent on a connection first matches the regular expression, the relay closes
that connection instead of delivering the reply. With a PID file, it first kills that process.
"""

import os
import re
import select
import signal
import socket
import sys
import threading
from contextlib import suppress
from pathlib import Path


def relay(client: socket.socket, once: threading.Lock) -> None:
    port, pattern, *pid_files = sys.argv[2:]
    sent = b""
    with suppress(OSError), client, socket.create_connection(("127.0.0.1", int(port))) as server:
        while data := (source := select.select([client, server], [], [])[0][0]).recv(65536):
            if source is client:
                sent += data
                server.sendall(data)
            elif re.search(pattern.encode(), sent, re.DOTALL) and once.acquire(blocking=False):
                for path in pid_files:
                    os.kill(int(Path(path).read_text()), signal.SIGKILL)
                print("lost a reply", flush=True)
                return
            else:
                client.sendall(data)


if __name__ == "__main__":
    listener = socket.create_server(("127.0.0.1", int(sys.argv[1])))
    lock = threading.Lock()
    while True:
        threading.Thread(target=relay, args=(listener.accept()[0], lock), daemon=True).start()
