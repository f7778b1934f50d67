"""Show, without Weaklink, that a former leader of a NATS stream needs minutes to catch up.

This needs `nats-server` and `ip` on the PATH, and nats-py. See docs/bugs-found.md.

    unshare -rn python bench/findings/nats_slow_catchup.py
"""

from __future__ import annotations

import argparse
import asyncio
import json
import subprocess
import time
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from tempfile import TemporaryDirectory

import nats
from nats.aio.client import Client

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
SERVERS = (1, 2, 3)


def start(cleanup: ExitStack, root: Path, number: int) -> subprocess.Popen[bytes]:
    directory = root / f"n{number}"
    directory.mkdir(exist_ok=True)
    (directory / "nats.conf").write_text(CONFIG.format(number=number))
    process = subprocess.Popen(["nats-server", "-c", "nats.conf"], cwd=directory)
    cleanup.callback(kill, process)
    return process


def kill(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    process.wait()


async def connect(number: int) -> Client:
    await asyncio.sleep(2)
    return await nats.connect(f"nats://127.0.0.1:422{number}", allow_reconnect=False)


async def publish(client: Client, count: int) -> None:
    """Create the stream if necessary, and publish until `count` messages are acknowledged."""
    stream = client.jetstream(timeout=2)
    while count:
        try:
            await stream.publish(STREAM, b"acknowledged")
            count -= 1
        except nats.errors.Error:
            await asyncio.sleep(0.5)
            with suppress(nats.errors.Error):
                await stream.add_stream(name=STREAM, num_replicas=3)


def count_messages(number: int) -> int:
    with closing(HTTPConnection(f"127.0.0.1:822{number}")) as monitor:
        monitor.request("GET", "/jsz")
        return int(json.load(monitor.getresponse())["messages"])


async def run(cleanup: ExitStack, uncommitted: int, later: int, wait_s: float) -> None:
    root = Path(cleanup.enter_context(TemporaryDirectory()))
    processes = {number: start(cleanup, root, number) for number in SERVERS}
    client = await connect(1)
    await publish(client, 10)
    group = (await client.jetstream().stream_info(STREAM)).cluster
    assert group and group.leader
    leader = int(group.leader[1:])
    followers = [number for number in SERVERS if number != leader]
    await client.close()

    client = await connect(leader)
    for number in followers:
        kill(processes[number])
    for _ in range(uncommitted):  # Only the leader's log gets these.
        await client.publish(STREAM, b"never acknowledged")
        await client.flush()
        await asyncio.sleep(0.02)
    await client.close()
    kill(processes[leader])

    for number in followers:
        start(cleanup, root, number)
    client = await connect(followers[0])
    await publish(client, later)
    start(cleanup, root, leader)
    started = time.monotonic()
    await asyncio.sleep(2)
    await publish(client, 10)
    await client.close()
    while time.monotonic() < started + wait_s:
        if len(set(map(count_messages, SERVERS))) == 1:
            break
        await asyncio.sleep(0.5)

    print(f"{time.monotonic() - started:.0f} s after the former leader n{leader} restarted:")
    for number in SERVERS:
        print(f"n{number} has {count_messages(number)} messages")
    log = (root / f"n{leader}" / "server.log").read_text()
    print("failed attempts to catch up:", log.count("Expected first catchup entry"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--uncommitted", type=int, default=30, help="0 runs the control")
    parser.add_argument("--later", type=int, default=60, help="messages under the new leader")
    parser.add_argument("--wait", type=float, default=300, help="seconds to catch up")
    arguments = parser.parse_args()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with ExitStack() as cleanup:
        asyncio.run(run(cleanup, arguments.uncommitted, arguments.later, arguments.wait))


if __name__ == "__main__":
    main()
