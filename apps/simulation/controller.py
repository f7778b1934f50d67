"""The controller of a run, which executes as one of the simulated processes.

The controller is the live driver, so clients, faults and queries behave as they do in a live run.
It receives its commands and reports their results through requests to the simulator.
"""

from __future__ import annotations

import logging
import os
import pickle
from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Any

from msgspec.structs import replace

from weaklink.apps.cluster.config import extend_config
from weaklink.apps.simulation.backend.hosts import call_simulator
from weaklink.apps.simulation.controller_protocol import (
    USER_PYTHONPATH_VAR,
    InterpreterCall,
    decode_commands,
    encode,
)
from weaklink.harness.base.captured_secrets import subscribe_to_secrets
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import WeaklinkError
from weaklink.harness.base.interpreter import skip_httpx_command_line, tune_interpreter
from weaklink.harness.base.log import COMMAND_LOGGER, redacting
from weaklink.harness.base.project_imports import protect_own_imports
from weaklink.harness.build import build
from weaklink.harness.build.assembler import create_assembler
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverCommand, DriverStatus
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.redaction import SecretRedactor
from weaklink.harness.plan.schema import Plan

skip_httpx_command_line()  # The fork server imports httpx after this module, and before `main`.


class RemoteInterpreter:
    """An `InterpreterPort` that forwards each call to the interpreter in Weaklink's process."""

    def start(self, now: Nanos) -> Sequence[DriverCommand]:
        """Tell the interpreter that the run has started, and return its first commands."""
        return self._request(InterpreterCall("start", now))

    def on_completion(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Report a completed operation to the interpreter, and return its next commands."""
        return self._request(InterpreterCall("completed", now, op))

    def on_observation(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Report an unsolicited event to the interpreter, and return its next commands."""
        return self._request(InterpreterCall("observed", now, op))

    def on_wake(self, now: Nanos) -> Sequence[DriverCommand]:
        """Tell the interpreter that its wake-up time has come, and return its next commands."""
        return self._request(InterpreterCall("woken", now))

    def _request(self, step: InterpreterCall) -> Sequence[DriverCommand]:
        """Execute an interpreter call in Weaklink's main process, and return its commands."""
        return decode_commands(call_simulator("step", encode(step)))


class _ForwardingHandler(logging.Handler):
    """Sends log messages to the simulator, which decides whether to show them.

    The controller does the same work at every verbosity, so `-v` cannot change a run.
    """

    def emit(self, record: logging.LogRecord) -> None:
        """Send a log record's message to the simulator."""
        call_simulator("log", record.getMessage())


def enter_controller() -> None:
    """Set up this process as the controller of a simulation."""
    tune_interpreter()
    protect_own_imports()  # The fork server has reordered `sys.path`.
    # Programs that the controller starts get the user's PYTHONPATH.
    os.environ["PYTHONPATH"] = os.environ.pop(USER_PYTHONPATH_VAR)
    COMMAND_LOGGER.setLevel(logging.DEBUG)
    COMMAND_LOGGER.addHandler(_ForwardingHandler())
    COMMAND_LOGGER.propagate = False


def main() -> None:
    """Fetch the plan from the simulator, run it with the live driver, and report the result."""
    from weaklink.apps.cluster.driver import ApplicationDriver  # This imports httpx; see above.

    enter_controller()
    setup, folder, hook, properties = pickle.loads(call_simulator("plan"))
    redactor: Callable[[str], str] = str
    if isinstance(setup, Plan):
        redactor = SecretRedactor(setup).redact
        built = build.build_plan(replace(setup, driver=DriverMode.LIVE, hosts="local"))
        config = create_assembler(built.plan).build_driver_config(built)
        # The properties keep the settling period of a simulation.
        setup = extend_config(config.with_hook(hook), properties=properties)
    setup = replace(setup, hosts="simulated", directory=folder)

    def on_status(status: DriverStatus) -> None:
        call_simulator("status", pickle.dumps(status))

    forward_secret = cache(partial(call_simulator, "secret"))  # Once for each value.
    try:
        with redacting(redactor), subscribe_to_secrets(forward_secret):
            result: Any = ApplicationDriver().drive(setup, RemoteInterpreter(), on_status)
    except WeaklinkError as error:
        result = error
    call_simulator("finish", pickle.dumps(result), setup.hook.effect if setup.hook else "")
