"""Peers observe the same events on a simulated TCP connection as on a real one.

The default suites compare the simulator with observations that were recorded on Linux. The `real`
test verifies that recording, and replaces it with `--rewrite`.
"""

from __future__ import annotations

import json
from collections.abc import Mapping

import pytest

from apps.tests.support.paths import DATA
from apps.tests.support.tcp.linux import observe_linux
from apps.tests.support.tcp.peer import CLIENT, SERVER
from apps.tests.support.tcp.sequences import (
    NETWORK,
    ROLES,
    Observations,
    TcpSequence,
    TcpStep,
    generate_sequence,
)
from apps.tests.support.tcp.simulated import observe_simulation
from weaklink.harness.drivers.live.platforms.namespaces.hosts import IPV4_SYSCTL_DIR
from weaklink.nemesis.runtime.tcp_settings import select_tcp_sysctls

RECORDING = DATA / "tcp_observations.jsonl"  # One line for each seed.
SEQUENCE_COUNT = 100
RECORDED_COUNT = 30
QUICK_SEEDS = (4, 5, 7, 8)
MAX_ATTEMPTS = 3


def read_recording() -> list[Observations]:
    return [json.loads(line) for line in RECORDING.read_text().splitlines()]


@pytest.mark.parametrize(
    "number",
    [
        pytest.param(n, marks=pytest.mark.quick) if n in QUICK_SEEDS else n
        for n in range(RECORDED_COUNT)
    ],
)
@pytest.mark.linux
def test_simulation_matches_recording_from_linux(number: int) -> None:
    sequence = generate_sequence(number)
    assert observe_simulation(sequence, number) == read_recording()[number], str(sequence)


def test_recording_has_every_kind_of_event() -> None:
    for event in ("data", "eof", "reset", "silence", "timeout", "refused"):
        assert event in RECORDING.read_text()


def observe_linux_with_retries(expected: Mapping[int, Observations]) -> dict[int, Observations]:
    """Repeat the sequences that differ, because a stall can move a step past a kernel timer."""
    observed: dict[int, Observations] = {}
    for _ in range(MAX_ATTEMPTS):
        if seeds := [seed for seed in expected if observed.get(seed) != expected[seed]]:
            observed |= observe_linux(seeds)
    return observed


@pytest.mark.real
@pytest.mark.nightly
@pytest.mark.timeout(900)
@pytest.mark.needs("hosts: namespaces")
@pytest.mark.skipif(
    "tcp_rto_max_ms" not in select_tcp_sysctls([path.name for path in IPV4_SYSCTL_DIR.glob("*")]),
    reason="before Linux 6.15, nodes lack the TCP settings of the recording",
)
def test_simulation_matches_real_sockets(pytestconfig: pytest.Config) -> None:
    simulated = {n: observe_simulation(generate_sequence(n), n) for n in range(SEQUENCE_COUNT)}
    real = observe_linux_with_retries(simulated)
    differing = [seed for seed in real if real[seed] != simulated[seed]]
    for seed in differing:
        assert simulated[seed] == real[seed], f"{differing} differ: {generate_sequence(seed)}"
    recording = [real[seed] for seed in range(RECORDED_COUNT)]
    if pytestconfig.getoption("--rewrite"):
        RECORDING.write_text("".join(f"{json.dumps(line)}\n" for line in recording))
    assert read_recording() == recording


@pytest.mark.parametrize(
    ("connect_at", "before", "after"), [(0.2, 900, 960), (2, 125, 135)], ids=["send", "connect"]
)
def test_unanswered_call_times_out_after_linux_default(
    connect_at: float, before: int, after: int
) -> None:
    steps = [
        TcpStep(0.1, SERVER, "listen"),
        TcpStep(connect_at, CLIENT, "connect"),
        TcpStep(1, NETWORK, "partition"),
        TcpStep(1.5, CLIENT, "send"),
        TcpStep(before, CLIENT, "read"),
        TcpStep(after, CLIENT, "read"),
        TcpStep(after, SERVER, "read"),
    ]
    observed = observe_simulation(TcpSequence(dict.fromkeys(ROLES, "none"), sorted(steps)))
    assert observed[CLIENT] == [f"{before} read silence", f"{after} read timeout"]
