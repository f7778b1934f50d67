"""The `exec` fault: run an operator's command, such as a migration, during the workload."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import Annotated, Any

from msgspec import Meta

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.options import OsString, PositiveDuration
from weaklink.harness.history.op import Op
from weaklink.nemesis import catalog
from weaklink.nemesis.actions import (
    Action,
    ActionResult,
    AwaitCommand,
    ClusterView,
    StartCommand,
    command_ended_state,
)
from weaklink.nemesis.faults import fault_report
from weaklink.nemesis.faults.options import FaultDefinition, FaultNeeds, FaultOptions


class ExecNemesis:
    """Starts a command and collects its result. Other faults may overlap."""

    required_actions: frozenset[type] = frozenset({StartCommand, AwaitCommand})
    required_operations: frozenset[str] = frozenset()

    def __init__(self, command: tuple[str, ...], timeout: Nanos) -> None:
        self._command = command
        self._timeout = timeout
        self._is_running = False

    def fault_cycle(self, start_op: Op, duration: Nanos, stop_op: Op) -> Iterable[Any]:
        """Return the nemesis schedule for running the user's command once.

        The schedule emits `start_op`, waits until the command exits or times out, and then emits
        `stop_op`. `duration` is ignored.
        """
        wait_for_exit = gen.when(
            lambda event: event.value == command_ended_state(start_op.value["package"])
        )
        return start_op, gen.time_limit(self._timeout, wait_for_exit), stop_op

    def plan_actions(self, op: Op, view: ClusterView, rng: Random) -> Sequence[Action]:
        """Return the action that starts the user's command, or that waits for it to exit.

        The nemesis operation `exec` starts the command, and `await-exec` waits for it.
        """
        package = fault_report.get_package_name(op)
        if op.f == "exec":
            if self._is_running:
                return ()
            return (StartCommand(package, self._command, self._timeout),)
        return (AwaitCommand(package),) if self._is_running else ()

    def complete_op(self, op: Op, actions: Sequence[Action], results: Sequence[ActionResult]) -> Op:
        """Report the command line that was started, or how the command exited."""
        if op.f == "await-exec":
            self._is_running = False
            return fault_report.complete_stop(op, "exec", results, targets=())
        self._is_running = True
        description = " ".join(self._command)
        return fault_report.complete_start(
            op,
            "exec",
            results,
            targets=(),
            description=description,
            skip_reason="the command is already running",
        )


class ExecOptions(FaultOptions):
    """Run a command, such as a migration, while the workload continues.

    Attributes:
        command: The program and its arguments. It must exit with status 0. `{n1}` expands to the
            URL of a node, and `{api}` to that of a service.
        timeout: The time limit of the command.
    """

    command: Annotated[list[OsString | int], Meta(min_length=1)]
    timeout: PositiveDuration = 60 * SECOND


def exec_fault(options: ExecOptions) -> FaultDefinition:
    """Define the `exec` fault, which runs a user's command during the workload."""
    nemesis = ExecNemesis(tuple(map(str, options.command)), options.timeout)
    # The fault needs no duration, because it lasts until the command exits.
    return FaultDefinition(
        nemesis,
        catalog.EXEC,
        default_duration=0,
        cycle=nemesis.fault_cycle,
        needs=FaultNeeds(programs=(str(options.command[0]),)),
    )
