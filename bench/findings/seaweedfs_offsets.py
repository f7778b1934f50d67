"""Show, without Weaklink, that SeaweedFS's Kafka gateway mixes up offsets after a restart.

This needs `weed` and `ip` on the PATH, and confluent-kafka. See docs/bugs-found.md.

    unshare -rn python bench/findings/seaweedfs_offsets.py [--no-restart]
"""

from __future__ import annotations

import argparse
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

REGISTRY = "python3 -u -m http.server -b 127.0.0.1 8081"
STORAGE = (
    "weed server -ip=127.0.0.1 -dir=. -filer -filer.localSocket=filer.sock -master.peers=none "
    "-master.telemetry=false -master.volumeSizeLimitMB=64"
)
BROKER = "weed mq.broker -ip=127.0.0.1 -master=127.0.0.1:9333"
GATEWAY = (
    "weed mq.kafka.gateway -ip=127.0.0.1 -port=9093 -master=127.0.0.1:9333 -default-partitions=1 "
    "-schema-registry-url=http://127.0.0.1:8081"
)
CLIENT_SETTINGS: dict[str, Any] = {
    "bootstrap.servers": "127.0.0.1:9093",
    "enable.metrics.push": False,
    "log_level": 0,
}
TOPIC = "letters"


def start(cleanup: ExitStack, directory: Path, command: str, ready: str) -> subprocess.Popen[bytes]:
    """Start a server, and wait until it logs the text `ready`."""
    log = directory / f"{time.monotonic_ns()}.log"
    with log.open("wb") as output:
        process = subprocess.Popen(command.split(), cwd=directory, stdout=output, stderr=output)
    cleanup.callback(process.wait)
    cleanup.callback(process.kill)
    deadline = time.monotonic() + 60
    while ready not in log.read_text():
        if process.poll() is not None or time.monotonic() > deadline:
            raise SystemExit(f"`{command}` did not start:\n{log.read_text()}")
        time.sleep(0.1)
    return process


def describe(message: Any) -> str:
    return str(message.error() or f"{message.offset()}={message.value().decode()}")


def send(values: str) -> None:
    producer = Producer({**CLIENT_SETTINGS, "acks": "all", "retries": 0})
    reports: list[Any] = []
    for value in values:
        producer.produce(
            TOPIC, value, partition=0, on_delivery=lambda _, message: reports.append(message)
        )
        producer.flush(10)
    print("acknowledged:", *map(describe, reports))


def read_from_beginning() -> None:
    consumer = Consumer({**CLIENT_SETTINGS, "group.id": "reader", "enable.auto.commit": False})
    consumer.assign([TopicPartition(TOPIC, 0, OFFSET_BEGINNING)])
    print("read:        ", *map(describe, consumer.consume(100, 4)))
    consumer.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--no-restart", action="store_true", help="run the control")
    arguments = parser.parse_args()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(TemporaryDirectory()))
        (directory / "subjects").write_text("[]")
        start(cleanup, directory, REGISTRY, "Serving HTTP")
        start(cleanup, directory, STORAGE, "Start Seaweed Filer")
        start(cleanup, directory, BROKER, "found balanacer")
        gateway = start(cleanup, directory, GATEWAY, "became the coordinator registry leader")
        send("abc")
        read_from_beginning()
        if not arguments.no_restart:
            gateway.kill()
            gateway.wait()
            start(cleanup, directory, GATEWAY, "Using SeaweedMQ brokers")
            print("restarted the gateway")
        send("xyz")
        read_from_beginning()
        time.sleep(6)
        read_from_beginning()


if __name__ == "__main__":
    main()
