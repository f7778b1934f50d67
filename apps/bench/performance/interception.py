"""Measure the CPU time of intercepting HTTP and PostgreSQL, relative to another version.

    python -m apps.bench.performance.interception --baseline OTHER_CHECKOUT/.venv/bin/python

The output is a table of microseconds for each request and its reply. The relay is what a live run
pays, and the state machine is the interceptor alone, without I/O.
"""

from __future__ import annotations

import argparse
import json
import pickle
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

Turns = list[bytes]  # What the client and the server of one connection send, alternately.

WORKER = Path(__file__).with_name("interception_worker.py")
SEND_BYTES = 1 << 16  # This fits into the buffers of the sockets, so one thread can be both ends.
REQUEST_HEADERS = (
    "Host: api:8000\r\nUser-Agent: python-requests/2.32.3\r\nAccept-Encoding: gzip, deflate\r\n"
    f"Accept: */*\r\nConnection: keep-alive\r\nAuthorization: Bearer {'x' * 40}\r\n"
)
RESPONSE_HEADERS = "Server: gunicorn\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT\r\nVary: Cookie\r\n"
COLUMNS = ("id", "customer_id", "status", "total", "created_at")
SELECT = (
    "SELECT " + ", ".join(f'"orders"."{column}"' for column in COLUMNS) + ' FROM "orders" WHERE '
)


def format_json_body(items: int, *, is_chunked: bool = False) -> str:
    body = json.dumps([dict.fromkeys(COLUMNS, "value")] * items)
    if not is_chunked:
        return f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    chunks = "".join(f"{len(chunk):x}\r\n{chunk}\r\n" for chunk in re.findall(".{0,4096}", body))
    return f"Content-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}"


def generate_http(rng: Random, rounds: int) -> Iterator[bytes]:
    for _ in range(rounds):
        order = uuid.UUID(int=rng.getrandbits(128))
        for line, request_body, response_body in (
            (f"GET /v1/products/{rng.randrange(10**6)}", "\r\n", format_json_body(1)),
            ("POST /v1/orders", format_json_body(2), format_json_body(1)),
            (f"PUT /v1/orders/{order}/payment", format_json_body(1), format_json_body(1)),
            (f"GET /v1/orders?after={order}", "\r\n", format_json_body(100, is_chunked=True)),
        ):
            yield f"{line} HTTP/1.1\r\n{REQUEST_HEADERS}{request_body}".encode()
            yield f"HTTP/1.1 200 OK\r\n{RESPONSE_HEADERS}{response_body}".encode()


def encode_message(kind: str, body: str = "") -> bytes:
    return kind.encode() + (len(body) + 4).to_bytes(4) + body.encode()


def encode_values(*values: object) -> str:
    return f"\0{len(values):c}" + "".join(f"\0\0\0{len(str(value)):c}{value}" for value in values)


def encode_query(sql: str, value: int, *, is_extended: bool) -> bytes:
    if not (is_extended and "$1" in sql):
        return encode_message("Q", sql.replace("$1", str(value)) + "\0")
    bodies = f"\0{sql}\0\0\0", f"\0\0\0\0{encode_values(value)}\0\0", "P\0", "\0" * 5, ""
    return b"".join(map(encode_message, "PBDES", bodies))


def encode_result(tag: str) -> bytes:
    count = int(tag.split()[1]) if tag.startswith("SELECT") else 0
    description = encode_message("T", "\0\5" + "".join(name + "\0" * 19 for name in COLUMNS))
    rows = (
        encode_values(n, uuid.UUID(int=n), "x" * (n % 30), n % 997, "2026-01-01 00:00:00.123456+00")
        for n in range(count)
    )
    data = description + b"".join(encode_message("D", row) for row in rows) if count else b""
    status = "I" if tag == "COMMIT" else "T"
    return data + encode_message("C", f"{tag}\0") + encode_message("Z", status)


def generate_postgres(rng: Random, rounds: int, rows: int, *, is_extended: bool) -> Iterator[bytes]:
    yield encode_message("", "\0\3\0\0user\0app\0\0")
    yield encode_message("R", "\0" * 4) + encode_message("Z", "I")
    tags = {
        "BEGIN": "BEGIN",
        SELECT + '"orders"."id" = $1': "SELECT 1",
        SELECT + '"orders"."total" > $1 ORDER BY 1': f"SELECT {rows}",
        """INSERT INTO "payments" ("order_id", "state") VALUES ($1, 'new')""": "INSERT 0 1",
        """UPDATE "orders" SET "status" = 'paid' WHERE "orders"."id" = $1""": "UPDATE 1",
        "COMMIT": "COMMIT",
    }
    for sql, result in [(sql, encode_result(tag)) for sql, tag in tags.items()] * rounds:
        yield (query := encode_query(sql, rng.randrange(10**6), is_extended=is_extended))
        yield encode_message("1") + encode_message("2") + result if query[:1] == b"P" else result


def generate_short_connections(rng: Random) -> list[Turns]:
    turns = list(generate_http(rng, 500))
    return [turns[index : index + 2] for index in range(0, len(turns), 2)]


WORKLOADS: dict[str, Callable[[Random], list[Turns]]] = {
    "HTTP, keep-alive": lambda rng: [list(generate_http(rng, 1500))],
    "HTTP, a connection per request": generate_short_connections,
    "PostgreSQL, parameters": lambda rng: [
        list(generate_postgres(rng, 1000, 20, is_extended=True))
    ],
    "PostgreSQL, literals": lambda rng: [list(generate_postgres(rng, 1000, 20, is_extended=False))],
    "PostgreSQL, 500 rows": lambda rng: [list(generate_postgres(rng, 500, 500, is_extended=True))],
    "PostgreSQL, 10,000 rows": lambda rng: [
        list(generate_postgres(rng, 80, 10**4, is_extended=True))
    ],
}


def measure_state_machine(python: str, connections: list[Turns]) -> float:
    with tempfile.NamedTemporaryFile() as file:
        pickle.dump(connections, file)
        file.flush()
        return float(subprocess.check_output([python, "-P", WORKER, "state-machine", file.name]))


def measure_relay(python: str, connections: list[Turns]) -> float:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [python, "-P", str(WORKER), "relay", str(listener.getsockname()[1])]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as worker:
            assert worker.stdout
            address = "127.0.0.1", int(worker.stdout.readline())
            for turns in connections:
                with socket.create_connection(address) as client, listener.accept()[0] as server:
                    replay(turns, client, server)
            output = worker.communicate()[0]
    if worker.returncode:
        raise subprocess.CalledProcessError(worker.returncode, command)
    return float(output)


def replay(turns: Turns, sender: socket.socket, receiver: socket.socket) -> None:
    for sock in (sender, receiver):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    for turn in turns:
        received = bytearray()
        for start in range(0, len(turn), SEND_BYTES):
            sender.sendall(turn[start : start + SEND_BYTES])
            received += receiver.recv(2 * SEND_BYTES)
        if missing := len(turn) - len(received):
            received += receiver.recv(missing, socket.MSG_WAITALL)
        assert received == turn
        sender, receiver = receiver, sender


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--baseline", required=True, help="the Python of the other version")
    parser.add_argument("--only", default="", help="a pattern for the names of workloads")
    parser.add_argument("--repeats", type=int, default=5)
    args = parser.parse_args()
    print("| Workload | Relay, baseline | Now | Ratio | State machine, baseline | Now | Ratio |")
    print("|---|" + "--:|" * 6)
    for name in filter(re.compile(args.only).search, WORKLOADS):
        connections = WORKLOADS[name](Random(0))
        row = f"| {name} |"
        requests = sum(map(len, connections)) / 2
        for measure in (measure_relay, measure_state_machine):
            pairs = [
                (measure(args.baseline, connections), measure(sys.executable, connections))
                for _ in range(args.repeats)
            ]
            old, new = (
                statistics.median(times) / requests * 1e6 for times in zip(*pairs, strict=True)
            )
            row += f" {old:.0f} | {new:.0f} | {new / old:.2f} |"
        print(row, flush=True)


if __name__ == "__main__":
    main()
