"""The controller of a run, as a process of the simulated world: the live driver itself, whose
clients, faults and questions are what they are anywhere. It is told what to do, and tells what came
of it, by asking the world."""

from __future__ import annotations

import logging
import os
import pickle
from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import WeaklinkError
from weaklink.harness.base.log import COMMAND_LOGGER, redacting
from weaklink.harness.contracts.driver import Command, Status
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.drivers.live.driver import LiveDriver
from weaklink.harness.drivers.live.hosts.simulated import ask
from weaklink.harness.drivers.process_sim.controller_protocol import THEIRS, Step, commands, encode
from weaklink.harness.history.op import Op
from weaklink.harness.plan.redaction import Secrets
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import build


class Steps:
    """The interpreter, which is outside."""

    def start(self, now: Nanos) -> Sequence[Command]:
        """See harness.contracts.driver.Steps."""
        return self._ask(Step("start", now))

    def completed(self, op: Op, now: Nanos) -> Sequence[Command]:
        """See harness.contracts.driver.Steps."""
        return self._ask(Step("completed", now, op))

    def observed(self, op: Op, now: Nanos) -> Sequence[Command]:
        """See harness.contracts.driver.Steps."""
        return self._ask(Step("observed", now, op))

    def woken(self, now: Nanos) -> Sequence[Command]:
        """See harness.contracts.driver.Steps."""
        return self._ask(Step("woken", now))

    def _ask(self, step: Step) -> Sequence[Command]:
        return commands(ask("step", encode(step)))


class _ForwardingHandler(logging.Handler):
    """Sends log messages to the simulator, which decides whether to show them.

    The controller does the same work at every verbosity, so `-v` cannot change a run.
    """

    def emit(self, record: logging.LogRecord) -> None:
        ask("log", record.getMessage())


def main() -> None:
    """Drive the run that the world has."""
    os.environ["PYTHONPATH"] = os.environ.pop(THEIRS)  # all that is started here has the user's
    COMMAND_LOGGER.setLevel(logging.DEBUG)
    COMMAND_LOGGER.addHandler(_ForwardingHandler())
    COMMAND_LOGGER.propagate = False
    setup, folder, hook = pickle.loads(ask("plan"))
    redactor: Callable[[str], str] = str
    if isinstance(setup, Plan):
        redactor = Secrets(setup).hidden
        setup = build.test(replace(setup, driver=DriverMode.LIVE, hosts="local")).setup.with_hook(
            hook
        )
    setup = replace(setup, hosts="simulated", folder=folder)

    def on_status(status: Status) -> None:
        ask("status", pickle.dumps(status))

    try:
        with redacting(redactor):
            ending: Any = LiveDriver().drive(setup, Steps(), on_status)
    except WeaklinkError as error:
        ending = error
    ask("over", pickle.dumps(ending), setup.hook.effect if setup.hook else "")
