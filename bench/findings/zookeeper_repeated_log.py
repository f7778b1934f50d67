"""Show, without Weaklink, that a ZooKeeper follower which rejoins under load damages its log.

Three servers run on loopback, and a client keeps writing. One follower is killed and restarted
until its synchronization fails (ZOOKEEPER-4394) and it logs transactions a second time.

This needs kazoo, Java and Debian's libzookeeper-java. See docs/bugs-found.md.
"""

from __future__ import annotations

import socket
import subprocess
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path

from kazoo.client import KazooClient

CLASS_PATH = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar"
CLIENT_PORTS = {1: 22181, 2: 22182, 3: 22183}
MAX_RESTARTS = 60
SYMPTOMS = ('"pif" is null', "is <= ", "First digest mismatch")


def start_server(directory: Path, number: int) -> subprocess.Popen[bytes]:
    """Start a server, which keeps its data and its output in `directory`."""
    data = directory / str(number)
    data.mkdir(exist_ok=True)
    (data / "myid").write_text(str(number))
    settings = [
        f"dataDir={data}",
        f"clientPort={CLIENT_PORTS[number]}",
        "clientPortAddress=127.0.0.1",
        *("tickTime=2000", "initLimit=10", "syncLimit=5", "admin.enableServer=false"),
        *(
            f"server.{peer}=127.0.0.1:{port + 100}:{port + 200}"
            for peer, port in CLIENT_PORTS.items()
        ),
    ]
    (data / "zoo.cfg").write_text("\n".join(settings))
    main_class = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
    command = ["java", "-Xmx128m", "-cp", CLASS_PATH, main_class, str(data / "zoo.cfg")]
    with (data / "output").open("ab") as output:
        return subprocess.Popen(command, stdout=output, stderr=output)


def await_role(number: int) -> str:
    """Wait until a server serves, and return "leader" or "follower"."""
    for _ in range(600):
        address = ("127.0.0.1", CLIENT_PORTS[number])
        with suppress(OSError), socket.create_connection(address, timeout=5) as connection:
            connection.sendall(b"srvr")
            for line in connection.makefile():
                if line.startswith("Mode: "):
                    return line.split()[1]
        time.sleep(0.2)
    raise SystemExit(f"server {number} does not serve")


def keep_writing(client: KazooClient, stop: threading.Event) -> None:
    """Keep a few writes in flight, so that the leader nearly always has uncommitted proposals."""
    while not stop.is_set():
        with suppress(Exception):
            for reply in [client.create_async("/n", sequence=True) for _ in range(4)]:
                reply.get(timeout=10)


def main() -> None:
    """Restart a follower until its output has all symptoms, and print the first line of each."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        servers = {number: start_server(directory, number) for number in CLIENT_PORTS}
        stop = threading.Event()
        try:
            roles = {await_role(number): number for number in servers}
            follower = roles["follower"]
            client = KazooClient(f"127.0.0.1:{CLIENT_PORTS[roles['leader']]}")
            client.start()
            threading.Thread(target=keep_writing, args=(client, stop), daemon=True).start()
            for restart in range(1, MAX_RESTARTS + 1):
                servers[follower].kill()
                servers[follower].wait()
                servers[follower] = start_server(directory, follower)
                await_role(follower)
                output = (directory / str(follower) / "output").read_text()
                count = sum(symptom in output for symptom in SYMPTOMS)
                print(f"restart {restart}: {count} of {len(SYMPTOMS)} symptoms")
                if count == len(SYMPTOMS):
                    break
            for symptom in SYMPTOMS:
                lines = (line for line in output.splitlines() if symptom in line)
                print(" ", next(lines, f"nothing with {symptom!r}"))
            client.stop()
        finally:
            stop.set()
            for server in servers.values():
                server.kill()
                server.wait()


if __name__ == "__main__":
    main()
