"""Show, without Weaklink, that a NATS server serves an incomplete stream after one bit flips.

This needs `nats-server` and `ip` on the PATH, and nats-py. See docs/bugs-found.md.

    unshare -rn python bench/findings/nats_damaged_files.py {block,snapshot,none}
"""

from __future__ import annotations

import argparse
import asyncio
import json
import subprocess
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from tempfile import TemporaryDirectory

import nats
from nats.aio.client import Client

FILES = {"block": "**/streams/*/msgs/1.blk", "snapshot": "**/_js_/S-*/snapshots/snap.*"}
CONFIG = """
server_name: n{number}
listen: 127.0.0.1:422{number}
http: 127.0.0.1:822{number}
log_file: server.log
jetstream {{ store_dir: data, sync_interval: always }}
cluster {{
  name: test
  listen: 127.0.0.1:622{number}
  routes: ["nats://127.0.0.1:6221", "nats://127.0.0.1:6222", "nats://127.0.0.1:6223"]
}}
"""
STREAM = "numbers"
SETTLE_S = 20  # Long enough for two elections.


def start(cleanup: ExitStack, root: Path, number: int) -> subprocess.Popen[bytes]:
    directory = root / f"n{number}"
    directory.mkdir(exist_ok=True)
    (directory / "nats.conf").write_text(CONFIG.format(number=number))
    process = subprocess.Popen(["nats-server", "-c", "nats.conf"], cwd=directory)
    cleanup.callback(process.wait)
    cleanup.callback(process.kill)
    return process


def flip_bit(path: Path) -> None:
    """Flip a bit in the payload of message 3, or in the last byte of a snapshot."""
    content = bytearray(path.read_bytes())
    offset = content.index(b"message 3") if path.suffix == ".blk" else -1
    content[offset] ^= 1
    path.write_bytes(content)


async def publish(client: Client, numbers: range) -> None:
    for number in numbers:
        await client.jetstream().publish(STREAM, f"message {number}".encode())
    print("acknowledged:", *numbers)


async def request_leader(client: Client, server: str) -> None:
    if await fetch_leader(client) != server:
        body = json.dumps({"placement": {"preferred": server}}).encode()
        await client.request(f"$JS.API.STREAM.LEADER.STEPDOWN.{STREAM}", body, timeout=5)
        await asyncio.sleep(SETTLE_S)


async def fetch_leader(client: Client) -> str | None:
    stream = await client.jetstream().stream_info(STREAM)
    return stream.cluster.leader if stream.cluster else None


async def consume_on_each_server(client: Client) -> None:
    """Create consumers with default settings, which NATS places on random servers."""
    received: dict[str, list[str]] = {}
    for _ in range(30):
        with suppress(TimeoutError):
            subscription = await client.jetstream().pull_subscribe(STREAM, stream=STREAM)
            group = (await subscription.consumer_info()).cluster
            if group and group.leader and group.leader not in received:
                messages = await subscription.fetch(100, timeout=2)
                received[group.leader] = [message.data.decode().split()[1] for message in messages]
    for server, numbers in sorted(received.items()):
        print(f"consumer on {server}:", *numbers)


async def run(cleanup: ExitStack, damage: str, wait_s: float) -> None:
    root = Path(cleanup.enter_context(TemporaryDirectory()))
    n1 = start(cleanup, root, 1)
    start(cleanup, root, 2)
    n3 = start(cleanup, root, 3)
    await asyncio.sleep(SETTLE_S)
    client = await nats.connect("nats://127.0.0.1:4222")
    await client.jetstream().add_stream(name=STREAM, num_replicas=3)
    await request_leader(client, "n2")
    await publish(client, range(1, 7))
    await asyncio.sleep(2)

    n1.terminate()  # A clean shutdown replaces the Raft log with a snapshot.
    n1.wait()
    n1 = start(cleanup, root, 1)
    await asyncio.sleep(SETTLE_S)
    await publish(client, range(7, 10))
    await asyncio.sleep(2)

    n1.kill()
    n1.wait()
    if damage in FILES:
        path = next((root / "n1").glob(FILES[damage]), None)
        if path is None:
            raise SystemExit(f"n1 has written no {damage}. Run the script again.")
        flip_bit(path)
    n1 = start(cleanup, root, 1)
    print("killed and restarted n1; damage:", damage)
    await publish(client, range(10, 13))
    await asyncio.sleep(wait_s)

    with closing(HTTPConnection("127.0.0.1:8221")) as monitor:
        monitor.request("GET", "/healthz")
        print("/healthz of n1:", monitor.getresponse().status)
    await consume_on_each_server(client)
    await request_leader(client, "n1")
    if await fetch_leader(client) == "n1":
        n3.terminate()
        n3.wait()
        print("n1 is the leader; stopped n3")
        await publish(client, range(13, 16))
        n1.terminate()  # Now n3 needs a snapshot to catch up.
        n1.wait()
        start(cleanup, root, 1)
        await asyncio.sleep(SETTLE_S)
        await request_leader(client, "n1")
        print("restarted n1; starting n3 under the leader", await fetch_leader(client))
        start(cleanup, root, 3)
        await asyncio.sleep(SETTLE_S)
        await consume_on_each_server(client)
    await client.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("damage", choices=[*FILES, "none"], help="`none` runs the control")
    parser.add_argument("--wait", type=float, default=30, help="seconds that n1 gets to recover")
    arguments = parser.parse_args()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with ExitStack() as cleanup:
        asyncio.run(run(cleanup, arguments.damage, arguments.wait))


if __name__ == "__main__":
    main()
