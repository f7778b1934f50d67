"""An echo system node as a standalone program that uses only the standard library.

Usage: `echo_node.py NAME DATA_DIR n1=HOST:PORT ...`. Each message is one UDP packet, and each WAL
record is one line. See tests/support/standalone/echo_system.py for the protocol.
"""

import json
import os
import re
import socket
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

node_name = sys.argv[1]
wal = Path(sys.argv[2], "log").open("a+b", buffering=0)
addresses = {
    name: (socket.gethostbyname(host), int(port))
    for name, host, port in (re.split("[=:]", word) for word in sys.argv[3:])
}
udp_socket = socket.socket(type=socket.SOCK_DGRAM)
udp_socket.bind(addresses[node_name])
tcp_listener = socket.create_server(addresses[node_name])
udp_socket.settimeout(0.05)
RECORD_SIZE = int(os.environ.get("RECORD_SIZE", 2000))  # Several sectors, so it can be torn.
values = []
received_numbers = []
alarms = []
timers = {}
request_count = 0


def send(address, *message):
    udp_socket.sendto(json.dumps(message).encode(), tuple(address))


def persist(record, *, replaces=False):
    wal.write(json.dumps([replaces, record]).rjust(RECORD_SIZE).encode() + b"\n")
    os.fsync(wal)


def fire_alarm(delay, started_ns):
    alarms.append([delay, time.time_ns() - started_ns])


def cancel_timers(*delays):
    for delay in delays:
        if delay in timers:
            timers.pop(delay).cancel()


def handle_request(client, f, value):
    """Return the reply, or Ellipsis if the reply is sent by other means."""
    global request_count
    if f != "dump":
        request_count += 1
    if f in ("put", "hasty"):
        values.append(value)
        if f == "hasty":
            send(client, None)
        persist([value])
        return ... if f == "hasty" else None
    if f in ("shrink", "compact", "forget"):
        values[:] = {"shrink": [value], "compact": values, "forget": []}[f]
        persist(values, replaces=True)
    if f == "forget":
        cancel_timers(*timers)
        received_numbers[:] = []
        alarms[:] = []
        request_count = 0
    elif f == "tell":
        for number in value[1]:
            send(addresses[value[0]], "number", number)
    elif f == "relay":
        send(addresses[value], "there", client, time.time_ns())
        return ...
    elif f in ("alarm", "silence"):
        cancel_timers(value)
        if f == "alarm":
            timers[value] = threading.Timer(value / 1e9, fire_alarm, (value, time.time_ns()))
            timers[value].start()
    elif f == "role":
        sys.stderr.write(f"{value}\n")
    replies = {"echo": value, "clock": time.time_ns(), "list": values, "dump": values}
    return {
        **replies,
        "heard": received_numbers,
        "alarms": alarms,
        "count": request_count,
        "see": request_count,
    }.get(f)


def serve_tcp():
    """Accept readiness probes, and forward the requests of clients that cannot use UDP."""
    while True:
        connection, _ = tcp_listener.accept()
        if request := connection.recv(1 << 16):
            gateway = socket.socket(type=socket.SOCK_DGRAM)
            gateway.sendto(request, addresses[node_name])
            threading.Thread(target=forward_reply, args=(gateway, connection)).start()
        else:
            connection.close()


def forward_reply(gateway, connection):
    with gateway, connection, suppress(OSError):
        connection.sendall(gateway.recv(1 << 16))


wal.seek(0)
complete_lines = wal.read().split(b"\n")[:-1]  # Discard a torn final record.
wal.truncate(sum(len(one) + 1 for one in complete_lines))
for replaces, record in map(json.loads, complete_lines):
    values[:] = record if replaces else values + record
threading.Thread(target=serve_tcp).start()
while True:
    try:
        packet, source = udp_socket.recvfrom(1 << 16)
    except TimeoutError:
        time.time()  # Read the clock, so that the harness can confirm clock faults.
        continue
    kind, *rest = json.loads(packet)
    try:
        if kind == "number":
            received_numbers.append(rest[0])
        elif kind == "there":
            send(source, "back", *rest)
        elif kind == "back":
            send(rest[0], time.time_ns() - rest[1])
        elif (reply := handle_request(source, *rest)) is not ...:
            send(source, reply)
    except OSError as error:  # The disk is full.
        sys.stderr.write(f"{error}\n")
        os._exit(1)
