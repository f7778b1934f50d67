"""Show, without Weaklink, that a single NATS server forgets confirmed acknowledgments in a crash.

This needs nats-py. See docs/bugs-found.md.

    python -m bench.findings.nats_forgotten_acks [PATH_OF_NATS_SERVER]
"""

import asyncio
import sys
import tempfile
from pathlib import Path

from nats.js.api import ConsumerConfig

from bench.findings.nats_encrypted_block import run_server

MESSAGES = 50
SETTINGS = "sync_interval: always"


async def count_redeliveries(program: str, directory: Path) -> int:
    async with run_server(program, directory, SETTINGS) as jetstream:
        await jetstream.add_stream(name="jobs", subjects=["jobs"])
        for _ in range(MESSAGES):
            await jetstream.publish("jobs", b"job")
        config = ConsumerConfig(ack_wait=1)
        consumer = await jetstream.pull_subscribe("jobs", "worker", config=config)
        for _ in range(MESSAGES):
            [message] = await consumer.fetch(1)
            await message.ack_sync()
    async with run_server(program, directory, SETTINGS) as jetstream:
        consumer = await jetstream.pull_subscribe_bind("worker", "jobs")
        try:
            return len(await consumer.fetch(MESSAGES, timeout=3))
        except TimeoutError:
            return 0


if __name__ == "__main__":
    program = sys.argv[1] if len(sys.argv) > 1 else "nats-server"
    with tempfile.TemporaryDirectory() as directory:
        count = asyncio.run(count_redeliveries(program, Path(directory)))
    print(f"{count} of {MESSAGES} acknowledged messages were delivered again")
