"""Show, without Weaklink, that NATS drops the first messages of a new consumer.

A client creates a consumer on a stream with interest retention, waits for the confirmation, and
then publishes one message for it. Nothing is consumed, so the stream should keep every message.
There are no faults. The script varies how many clients create the same consumer at once, and how
long they wait before they publish.

This needs `ip` on the PATH, and nats-py. See docs/bugs-found.md.

    unshare -rn python bench/findings/nats_new_consumer.py [PATH_OF_NATS_SERVER]
"""

import asyncio
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import nats
from nats.aio.client import Client

SERVERS = range(1, 4)
CONSUMERS = 50
CONFIG = """
server_name: n{number}
listen: 127.0.0.1:422{number}
log_file: server.log
jetstream {{ store_dir: data, sync_interval: always }}
cluster {{
  name: test
  listen: 127.0.0.1:622{number}
  routes: ["nats://127.0.0.1:6221", "nats://127.0.0.1:6222", "nats://127.0.0.1:6223"]
}}
"""


def start_server(cleanup: ExitStack, program: str, number: int) -> None:
    directory = Path(cleanup.enter_context(TemporaryDirectory()))
    (directory / "nats.conf").write_text(CONFIG.format(number=number))
    process = subprocess.Popen([program, "-c", "nats.conf"], cwd=directory)
    cleanup.callback(process.wait)
    cleanup.callback(process.kill)


async def create_consumer_and_publish(
    client: Client, stream: str, name: str, pause_s: float
) -> None:
    jetstream = client.jetstream(timeout=30)
    await jetstream.add_consumer(stream, durable_name=name, filter_subject=f"{stream}.{name}")
    await asyncio.sleep(pause_s)
    await jetstream.publish(f"{stream}.{name}", b"job")


async def count_messages(clients: Sequence[Client], stream: str, pause_s: float) -> str:
    jetstream = clients[0].jetstream(timeout=30)
    await jetstream.add_stream(
        name=stream, subjects=[f"{stream}.*"], num_replicas=3, retention="interest"
    )
    for number in range(CONSUMERS):
        name = f"worker-{number}"
        await asyncio.gather(
            *(create_consumer_and_publish(client, stream, name, pause_s) for client in clients)
        )
    await asyncio.sleep(3)
    state = (await jetstream.stream_info(stream)).state
    return f"{state.last_seq} acknowledged, {state.messages} stored"


async def run() -> None:
    await asyncio.sleep(10)  # The servers elect a leader.
    clients = [await nats.connect(f"nats://127.0.0.1:422{number}") for number in SERVERS]
    for index, (client_count, pause_s) in enumerate([(3, 0), (3, 0.5), (1, 0)]):
        counts = await count_messages(clients[:client_count], f"jobs-{index}", pause_s)
        print(f"clients: {client_count}, pause: {pause_s} s, messages: {counts}")
    for client in clients:
        await client.close()


if __name__ == "__main__":
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with ExitStack() as cleanup:
        for number in SERVERS:
            start_server(cleanup, sys.argv[1] if len(sys.argv) > 1 else "nats-server", number)
        asyncio.run(run())
