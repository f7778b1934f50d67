"""Generate sequences of socket calls and partitions between a client and a server.

The outcome must not depend on a race, even on Linux. Steps therefore keep their distance from the
kernel's timers, only one peer has keepalive or a user timeout, and only one peer acts during a
partition that a closed socket outlives.
"""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import NamedTuple

from apps.tests.support.tcp.peer import CLIENT, SERVER, TIMER_OPTIONS

ROLES = CLIENT, SERVER
NETWORK = "network"
# For each action of the network: the peers whose packets are dropped from then on.
MUTED_ROLES = {"partition": ROLES, "mute-client": (CLIENT,), "mute-server": (SERVER,), "heal": ()}
ACTIONS = ("send", "send", "send", "read", "shutdown", "close", "abort", "kill", "kill")
EPISODES = 2
EPISODE_S = 21

Observations = dict[str, list[str]]  # By role.


class TcpStep(NamedTuple):
    at: float  # In seconds.
    actor: str
    action: str


class TcpSequence(NamedTuple):
    timers: dict[str, str]  # For each role, a key of TIMER_OPTIONS.
    steps: list[TcpStep]

    def __str__(self) -> str:
        steps = ", ".join(f"{at:g} {actor} {action}" for at, actor, action in self.steps)
        return f"timers {self.timers}: {steps}"


def generate_sequence(seed: int) -> TcpSequence:
    rng = Random(seed)
    timers = dict.fromkeys(ROLES, "none")
    timers[rng.choice(ROLES)] = rng.choice(["none", *TIMER_OPTIONS])
    steps = [
        step._replace(at=round(episode * EPISODE_S + step.at, 1))
        for episode in range(EPISODES)
        for step in _generate_episode(rng)
    ]
    return TcpSequence(timers, sorted(steps))


def _generate_episode(rng: Random) -> Iterator[TcpStep]:
    """Yield the steps before, during and after one partition."""
    yield TcpStep(0.1, SERVER, "listen")
    yield TcpStep(0.2, CLIENT, "connect")
    yield TcpStep(0.4, SERVER, "accept")
    yield TcpStep(0.6, rng.choice(ROLES), rng.choice(["send", "read", rng.choice(ACTIONS)]))
    partition = rng.choice(["partition", "partition", "mute-client", "mute-server"])
    if rng.random() < 0.25:
        yield TcpStep(2.6, NETWORK, partition)
        yield TcpStep(2.7, rng.choice(ROLES), rng.choice(ACTIONS))
        yield TcpStep(3.2, NETWORK, "heal")
    else:
        yield TcpStep(1.0, NETWORK, partition)
        for at in rng.sample([1.1, 1.9, 2.7], rng.randint(0, 3)):
            yield TcpStep(at, rng.choice(ROLES), rng.choice(ACTIONS))
        if rng.random() < 0.25:
            yield TcpStep(2.9, CLIENT, "connect")
        yield from _read_both(8.2)
        yield TcpStep(8.6, NETWORK, "heal")
    yield from _read_both(18)  # By now, each retransmission timer has fired.
    for at in (18.6, 19.2):
        yield TcpStep(at, rng.choice(ROLES), rng.choice(["send", rng.choice(ACTIONS)]))
    yield from _read_both(20.6)


def _read_both(at: float) -> list[TcpStep]:
    return [TcpStep(at, role, "read") for role in ROLES]
