"""A node of the echo system (harness/testing/echo.py) as an ordinary program, with the standard
library alone: `echo_node.py NAME DATA n1=PORT ...`. A message is a packet, a record a line."""

import json
import os
import socket
import sys
import threading
import time
from pathlib import Path

me, log = sys.argv[1], Path(sys.argv[2], "log").open("a+b", buffering=0)
places = {name: ("127.0.0.1", int(port)) for name, port in (w.split("=") for w in sys.argv[3:])}
line = socket.socket(type=socket.SOCK_DGRAM)
line.bind(places[me])
door = socket.create_server(places[me])  # by which it is seen to be up
line.settimeout(0.05)
PADDING = 2000  # bytes: a record takes several sectors, so that it can be torn
values, heard, alarms, timers = [], [], [], {}
count = 0


def send(to, *message):
    line.sendto(json.dumps(message).encode(), tuple(to))


def persist(record, *, replaces=False):
    log.write(json.dumps([replaces, record]).rjust(PADDING).encode() + b"\n")
    os.fsync(log)


def ring(delay, since):
    alarms.append([delay, time.time_ns() - since])


def silence(*delays):
    for delay in delays:
        if delay in timers:
            timers.pop(delay).cancel()


def obey(client, f, value):
    """The reply; ... where it is sent otherwise."""
    global count
    count += f != "dump"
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
        silence(*timers)
        heard[:], alarms[:], count = [], [], 0
    elif f == "tell":
        for one in value[1]:
            send(places[value[0]], "number", one)
    elif f == "relay":
        send(places[value], "there", client, time.time_ns())
        return ...
    elif f in ("alarm", "silence"):
        silence(value)
        if f == "alarm":
            timers[value] = threading.Timer(value / 1e9, ring, (value, time.time_ns()))
            timers[value].start()
    elif f == "role":
        sys.stderr.write(f"{value}\n")
    told = {"echo": value, "clock": time.time_ns(), "list": values, "dump": values}
    return {**told, "heard": heard, "alarms": alarms, "count": count, "see": count}.get(f)


log.seek(0)
whole = log.read().split(b"\n")[:-1]  # the rest is torn
log.truncate(sum(len(one) + 1 for one in whole))
for replaces, record in map(json.loads, whole):
    values[:] = record if replaces else values + record
threading.Thread(target=lambda: [door.accept()[0].close() for _ in iter(int, 1)]).start()
while True:
    try:
        packet, source = line.recvfrom(1 << 16)
    except TimeoutError:
        time.time()  # by which it is seen that its clock was moved
        continue
    kind, *rest = json.loads(packet)
    try:
        if kind == "number":
            heard.append(rest[0])
        elif kind == "there":
            send(source, "back", *rest)
        elif kind == "back":
            send(rest[0], time.time_ns() - rest[1])
        elif (reply := obey(source, *rest)) is not ...:
            send(source, reply)
    except OSError:  # the disk is full
        os._exit(1)
