"""Run a cluster in the process simulator, for a test that runs outside it in real time.

The session runs in the simulation's controller, and exchanges its messages through the simulator.
Between the test's calls, simulated time advances no faster than real time, so that the test's own
timeouts and sleeps keep their meaning. During a call, it advances as fast as possible.
"""

from __future__ import annotations

import asyncio
import pickle
import queue
import time
from collections.abc import Callable

from msgspec.structs import replace

from weaklink.apps.simulation.backend.hosts import SimulatedHosts, call_simulator
from weaklink.apps.simulation.controller import enter_controller
from weaklink.apps.simulation.driver import run_custom_controller
from weaklink.harness.base.errors import WeaklinkError
from weaklink.harness.interactive.protocol import ClusterSetup, SessionInput, SessionOutput
from weaklink.harness.interactive.session import ClusterSession, build_config, open_session

TICK_S = 0.005  # How often the test's input enters the simulation.


def simulate_cluster(
    setup: ClusterSetup,
    inbox: queue.SimpleQueue[SessionInput],
    send: Callable[[SessionOutput], None],
) -> None:
    """Run the simulation until it is interrupted, or raise the error that ends it."""
    next_tick = 0.0

    def receive_input() -> bytes:
        nonlocal next_tick
        time.sleep(max(0.0, next_tick - time.monotonic()))
        next_tick = time.monotonic() + TICK_S
        return pickle.dumps([inbox.get() for _ in range(inbox.qsize())])

    handlers: dict[str, Callable[..., object]] = {
        "cluster": lambda: pickle.dumps(setup),
        "from test": receive_input,
        "to test": lambda message: send(pickle.loads(message)),
    }
    run_custom_controller(build_config(setup), setup.plan, __name__, handlers)


def main() -> None:
    """Serve the test from the simulation's controller process."""
    enter_controller()
    _, directory, *_ = pickle.loads(call_simulator("plan"))
    setup: ClusterSetup = replace(pickle.loads(call_simulator("cluster")), directory=directory)

    def send(message: SessionOutput) -> None:
        call_simulator("to test", pickle.dumps(message))

    try:
        with open_session(build_config(setup, SimulatedHosts.kind), setup, send) as session:
            session.blocking.run_coroutine(_poll_input(session))
    except WeaklinkError as error:
        call_simulator("finish", pickle.dumps(error), "")


async def _poll_input(session: ClusterSession) -> None:
    """Handle the test's input once per tick. The real clock is not consulted during a call."""
    while True:
        for message in pickle.loads(call_simulator("from test")):
            if call := session.handle(message):
                await call
        await asyncio.sleep(TICK_S)
