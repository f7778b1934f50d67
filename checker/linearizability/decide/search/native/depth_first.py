"""A compiled depth-first search, which quickly finds a linearization if an easy one exists.

The search holds one configuration, and advances from return to return. If the returning operation
is not linearized yet, it tries the operation that satisfies the most observers, then the others,
and finally backtracks. It forgets old choice points, and gives up if it stops making progress. The
beam search in beam.py then resumes from the remaining choice points. Rules R1 to R5 are defined in
search/frontier.py.

A blind operation is *settled* if, while it was open, the state equaled its resulting state or
another blind operation was linearized. Placed at that point, just before the other, it is
unobserved and changes no later state. It may therefore return without being linearized.

Soundness: every operation that has returned was placed between its call and its return, in a state
in which it is legal.

Completeness, if all choices were tried and none was forgotten. Take a configuration from which the
remaining operations have a linearization, and let a be its first operation. Observers are
linearized as soon as the state allows (R1), so a is not an observer.

- If a is blind, take the initial run of blind operations, up to the next return or non-blind
  operation. If it ends at an operation, the run's last write z enables it. Linearize z, which
  settles the others; or omit z too, if it leads to the current state and the others are already
  settled. If the run ends at a return, the returning operation may be in it. Linearize that one,
  which settles those before it, and defer the rest. So a blind operation that does not return now
  only needs to be tried if it satisfies an open observer, enables an open update, or settles
  another without changing the state (R4).
- If another open operation of a's class returns before a, swap the two (R2). If the other one was
  settled and omitted, omit a instead: both are blind, and one settles the other.
- If the returning operation is settled and omitted, let it return.

Each omission shortens the linearization, so this process terminates. A configuration that was
already a choice point is not explored again, because all its choices were tried then. It cannot
still be on the stack, because every choice linearizes more operations or advances a step.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from weaklink.checker.linearizability.decide.search.native.depth_first_kernel import (
    CHOICE_COLUMN_COUNT,
    DepthFirstKernel,
)
from weaklink.checker.linearizability.decide.search.native.frontier import FrontierCheckpoint
from weaklink.checker.linearizability.decide.search.native.tables import (
    MUST,
    SearchTables,
    open_ops_at,
)
from weaklink.checker.models.base import BLIND, OBSERVER

MAX_STALLED_CHOICES = 2_000  # choice points without progress before the search gives up
MAX_CHOICE_POINTS = 1 << 12  # Older choice points are forgotten.
MAX_OPEN_OPS = 64
CHOICES_PER_SLICE = 20_000  # choice points between two yields
CHECKPOINT_DISTANCE = 16  # steps from the last checkpoint to the furthest step


class NativeDepthFirstSearch:
    """A resumable depth-first search over a key with at most MAX_OPEN_OPS open operations."""

    def __init__(self, tables: SearchTables) -> None:
        self._tables = tables
        # The stack never holds more choice points than there are operations.
        capacity = min(1 << len(tables.class_of).bit_length(), MAX_CHOICE_POINTS)
        self._choices = np.zeros((capacity, CHOICE_COLUMN_COUNT), np.uint64)
        self._kernel = DepthFirstKernel(tables, self._choices)

    def run_slice(self) -> int:
        """Run the search for a bounded amount of work, and return its status.

        The status is DONE (linearizable), REFUTED (not linearizable), GAVE_UP (stalled) or PAUSED
        (call again).
        """
        return self._kernel.run(CHOICES_PER_SLICE, MAX_STALLED_CHOICES)

    @property
    def step(self) -> int:
        """How far the search has got in the history, as a number of return events.

        This is the furthest position reached so far, so backtracking does not reduce it.
        """
        return max(self._kernel.step, self._kernel.furthest)

    @property
    def explored(self) -> int:
        """The number of branching points that the search has visited so far."""
        return self._kernel.explored

    def checkpoints(self) -> list[FrontierCheckpoint]:
        """Return checkpoints of this search from which a beam search can resume.

        Each checkpoint is a branching point on the search's stack. The checkpoints are spaced
        exponentially: about 1, 2, 4, ... times CHECKPOINT_DISTANCE return events before the
        furthest position reached. They are returned in history order.

        If the bounded stack has dropped old branching points, its oldest position is skipped. Some
        choices at that position may have been dropped, and could not be revised.
        """
        kernel = self._kernel
        choices = self._choices
        saved = choices[np.arange(kernel.bottom, kernel.top) & (len(choices) - 1)]
        steps, firsts = np.unique(saved[:, 0].astype(np.int64), return_index=True)
        if kernel.bottom > 0:
            steps = steps[1:]
            firsts = firsts[1:]
        indices: list[int] = []
        distance = CHECKPOINT_DISTANCE
        while distance <= self.step:
            i = int(np.searchsorted(steps, self.step - distance, "right")) - 1
            if i >= 0 and i not in indices:
                indices.append(i)
            distance *= 2
        return [self._make_checkpoint(saved[firsts[i]]) for i in reversed(indices)]

    def _make_checkpoint(self, choice: Any) -> FrontierCheckpoint:
        """Convert a saved branching point to a checkpoint from which a beam search can resume.

        `choice` is a row of the kernel's stack.
        """
        k, state, linearized, settled = map(int, choice[:4])
        tables = self._tables
        done = good = used = 0
        for op in open_ops_at(tables, k, tables.called[k - 1] if k else 0).tolist():
            bit = 1 << int(tables.slot[op])
            kind = tables.kinds[tables.class_of[op]]
            if kind == OBSERVER:
                good |= linearized & bit
            elif kind == BLIND:
                good |= (linearized | settled) & bit
                used |= linearized & bit
            elif tables.must[op] == MUST:
                done |= linearized & bit
            else:
                used |= linearized & bit
        return FrontierCheckpoint(
            k, np.array([[done, good, used, state, 0]], np.uint64), is_lossy=True
        )
