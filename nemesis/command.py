"""A command that an operator runs while clients go on, such as a migration."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import Annotated, Any

from msgspec import Meta

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.options import OsString, PositiveDuration
from weaklink.harness.contracts.nemesis import Action, Finish, Outcome, Run, View, ended
from weaklink.harness.history.op import Op
from weaklink.nemesis import completion
from weaklink.nemesis.options import Fault, FaultOptions


class Command:
    """run begins the command, ran waits for its end. Other faults may come while it runs."""

    needs: frozenset[type] = frozenset({Run, Finish})
    asks: frozenset[str] = frozenset()
    lasts: Nanos = 0  # as long as it takes

    def __init__(self, command: tuple[str, ...], limit: Nanos) -> None:
        self._command, self._limit = command, limit
        self._runs = False

    def round_(self, begin: Op, span: Nanos, end: Op) -> Iterable[Any]:
        """Begin, and end when the command has ended."""
        over = gen.when(lambda line: line.value == ended(begin.value["package"]))
        return begin, gen.time_limit(self._limit, over), end

    def plan(self, op: Op, view: View, rng: Random) -> Sequence[Action]:
        """Begin the command, unless it runs; or wait for it, if it does."""
        package = completion.package_of(op)
        if op.f == "run":
            return () if self._runs else (Run(package, self._command, self._limit),)
        return (Finish(package),) if self._runs else ()

    def done(self, op: Op, actions: Sequence[Action], outcomes: Sequence[Outcome]) -> Op:
        """Installed with the command; healed with how it ended."""
        if op.f == "ran":
            self._runs = False
            return completion.ended(op, "run", outcomes, targets=())
        self._runs = True
        shape = " ".join(self._command)
        return completion.started(
            op, "run", outcomes, targets=(), shape=shape, why="it runs already"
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


def exec_fault(options: ExecOptions) -> Fault:
    return Fault(Command(tuple(map(str, options.command)), options.timeout), "run", "ran")
