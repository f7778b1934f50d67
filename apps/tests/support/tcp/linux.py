"""Run TCP sequences with real sockets, all at once, in a network namespace like that of a node.

Each sequence has its own port, and nftables drops the packets to or from that port.
"""

from __future__ import annotations

import json
import socket
import subprocess
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby

from apps.tests.support.tcp.peer import CLIENT, Peer, kill_holder
from apps.tests.support.tcp.sequences import (
    MUTED_ROLES,
    NETWORK,
    ROLES,
    Observations,
    generate_sequence,
)
from tests.support.paths import ROOT
from weaklink.harness.drivers.live.platforms.capability_probe import which
from weaklink.harness.drivers.live.platforms.namespaces.hosts import IPV4_SYSCTL_DIR
from weaklink.nemesis.runtime.tcp_settings import select_tcp_sysctls

FIRST_PORT = 2000


def observe_linux(seeds: Sequence[int]) -> dict[int, Observations]:
    command = ["unshare", "--map-root-user", "--net", sys.executable, "-m", __name__]
    output = subprocess.check_output([*command, *map(str, seeds)], cwd=ROOT)
    return dict(zip(seeds, json.loads(output), strict=True))


def _prepare_namespace() -> None:
    assert not (IPV4_SYSCTL_DIR / "tcp_mem").exists(), "this is the machine's own network"
    subprocess.run([str(which("ip")), "link", "set", "lo", "up"], check=True)
    # Saved metrics would carry one sequence's losses over to the timers of another.
    for name, value in {
        **select_tcp_sysctls([path.name for path in IPV4_SYSCTL_DIR.glob("*")]),
        "tcp_no_metrics_save": "1",
    }.items():
        (IPV4_SYSCTL_DIR / name).write_text(value)


def _drop_packets(muted_by_port: Mapping[int, Iterable[str]]) -> None:
    rules = "".join(
        f"tcp {'dport' if role == CLIENT else 'sport'} {port} drop\n"
        for port, roles in muted_by_port.items()
        for role in roles
    )
    chain = f"chain input {{ type filter hook input priority 0\n{rules}}}"
    script = f"table ip faults\nflush table ip faults\ntable ip faults {{\n{chain}\n}}\n"
    subprocess.run([str(which("nft")), "-f", "-"], input=script, text=True, check=True)


def _run_sequences(seeds: Iterable[int]) -> list[Observations]:
    sequences = dict(enumerate(map(generate_sequence, seeds), FIRST_PORT))
    peers = {
        (port, role): Peer(("127.0.0.1", port), sequence.timers[role])
        for port, sequence in sequences.items()
        for role in ROLES
    }
    timeline = sorted(
        (step, port) for port, sequence in sequences.items() for step in sequence.steps
    )
    muted_by_port: dict[int, Iterable[str]] = {}
    previous = 0.0
    for at, steps in groupby(timeline, lambda item: item[0].at):
        time.sleep(at - previous)  # A busy machine can lengthen an interval, but never shorten one.
        previous = at
        old_muted = dict(muted_by_port)
        killed: list[socket.socket] = []
        for step, port in steps:
            if step.actor == NETWORK:
                muted_by_port[port] = MUTED_ROLES[step.action]
            elif step.action == "kill":
                killed += peers[port, step.actor].release_sockets()
            else:
                peers[port, step.actor].apply(at, step.action)
        if killed:
            kill_holder(killed)
        if muted_by_port != old_muted:
            _drop_packets(muted_by_port)
    return [{role: peers[port, role].observations for role in ROLES} for port in sequences]


if __name__ == "__main__":
    _prepare_namespace()
    json.dump(_run_sequences(map(int, sys.argv[1:])), sys.stdout)
