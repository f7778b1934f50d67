"""The exits and the other failures of a live run, in the order in which they happened."""

from __future__ import annotations

from weaklink.harness.base.errors import ErrorInfo
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.node_exits import (
    DriverFailure,
    ExitJudge,
    ExitResult,
    ExitVerdict,
    NodeExit,
)


class FailureLog:
    """Records what went wrong, and has `judge` decide what each exit means.

    Attributes:
        events: The facts, which are saved with the run.
        verdicts: The verdict on each exit.
        node_failures: The errors for which a node is to blame. A reader may remove them.
        infrastructure_errors: The other errors. A reader may remove them.
    """

    def __init__(self, judge: ExitJudge) -> None:
        self._judge = judge
        self.events: list[NodeExit | DriverFailure] = []
        self.verdicts: list[ExitVerdict] = []
        self.node_failures: list[ErrorInfo] = []
        self.infrastructure_errors: list[ErrorInfo] = []

    def add_exit(self, exit: NodeExit) -> ExitVerdict:
        """Record that a node exited or did not start, and return the verdict on that."""
        verdict = self._judge(exit, self.verdicts)
        self.events.append(exit)
        self.verdicts.append(verdict)
        if verdict.error and verdict.result is ExitResult.INVALID:
            self.node_failures.append(verdict.error)
        elif verdict.error:
            self.infrastructure_errors.append(verdict.error)
        return verdict

    def add_node_failure(self, error: ErrorInfo) -> None:
        """Record a failure of a node that nothing can excuse, such as a missing answer."""
        self.events.append(DriverFailure(error, blames_node=True))
        self.node_failures.append(error)

    def add_infrastructure_error(self, error: ErrorInfo) -> None:
        """Record a failure for which no node is to blame."""
        self.events.append(DriverFailure(error, blames_node=False))
        self.infrastructure_errors.append(error)

    def list_blamed_starts(self) -> set[tuple[NodeId, int]]:
        """Return the node and the number of each start whose exit has failed the run."""
        blamed = (verdict for verdict in self.verdicts if verdict.result is ExitResult.INVALID)
        return {(verdict.exit.node, verdict.exit.start) for verdict in blamed}

    def list_notes(self) -> list[RunNote]:
        """Return the first note of each kind about each node's exits."""
        notes: dict[tuple[NodeId, NoteCode | str], RunNote] = {}
        for verdict in self.verdicts:
            if verdict.note:
                notes.setdefault((verdict.exit.node, verdict.note.code), verdict.note)
        return list(notes.values())
