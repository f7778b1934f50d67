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

An indeterminate operation stays open forever, so more than a few of them are kept in a *pool*,
which only counts the available operations of each class (R2). With a large pool, almost any wrong
choice can be repaired by taking from it, and that uses up operations which later results need. The
search therefore takes none until it is stuck at a step. Each further *attempt* to pass that step
goes back a little further, and may take one more. This is sound, because an operation is taken only
once, and after its call. It is not complete, so a search that has met the pool never refutes.
"""

from __future__ import annotations

from typing import Any

import numpy as np

from weaklink.checker.linearizability.decide.search.native.depth_first_kernel import (
    CHOICE_COLUMN_COUNT,
    TAKEN_COLUMN,
    DepthFirstKernel,
    OperationPool,
)
from weaklink.checker.linearizability.decide.search.native.frontier import (
    FrontierCheckpoint,
    make_row,
)
from weaklink.checker.linearizability.decide.search.native.tables import (
    MAY,
    MUST,
    SearchTables,
    open_ops_at,
)
from weaklink.checker.models.base import BLIND, OBSERVER

MAX_STALLED_CHOICES = 2_000  # choice points without progress before an attempt fails
MAX_CHOICE_POINTS = 1 << 12  # Older choice points are forgotten.
MAX_OPEN_OPS = 64
# Up to this many indeterminate operations get slots, because trying all their subsets is cheap.
MAX_UNPOOLED_OPS = 4
# Attempts to pass one step. They bound the work that a real violation costs.
MAX_ATTEMPTS = 6
CHOICES_PER_SLICE = 20_000  # choice points between two yields
CHECKPOINT_DISTANCE = 16  # steps from the last checkpoint to the furthest step


def has_enough_slots(tables: SearchTables) -> bool:
    """Return whether at most MAX_OPEN_OPS of a key's completed operations are open at once."""
    return tables.bits - tables.indeterminate_count <= MAX_OPEN_OPS


def needs_pool(tables: SearchTables) -> bool:
    """Return whether a key has too many indeterminate operations to give each a slot."""
    count = tables.indeterminate_count
    return count > MAX_UNPOOLED_OPS or (count > 0 and tables.bits > MAX_OPEN_OPS)


def _list_pooled_classes(tables: SearchTables) -> Any:
    """Return the classes of the pool, which are none if the indeterminate operations get slots.

    Updates come first, to save the blind writes, which are legal in every state.
    """
    if not needs_pool(tables):
        return np.empty(0, np.int32)
    classes = np.unique(tables.class_of[tables.must == MAY])
    return classes[np.argsort(tables.kinds[classes] == BLIND, kind="stable")]


class NativeDepthFirstSearch:
    """A resumable depth-first search over a key for which `has_enough_slots` holds."""

    def __init__(self, tables: SearchTables) -> None:
        self._tables = tables
        # The stack never holds more choice points than there are operations.
        capacity = min(1 << len(tables.class_of).bit_length(), MAX_CHOICE_POINTS)
        self._choices = np.zeros((capacity, CHOICE_COLUMN_COUNT), np.uint64)
        self._pool = OperationPool(tables, _list_pooled_classes(tables))
        self._kernel = DepthFirstKernel(tables, self._choices, self._pool)

    def run_slice(self) -> int:
        """Run the search for a bounded amount of work, and return its status.

        The status is DONE (linearizable), REFUTED (not linearizable), GAVE_UP (stalled) or PAUSED
        (call again).
        """
        return self._kernel.run(CHOICES_PER_SLICE, MAX_STALLED_CHOICES, MAX_ATTEMPTS)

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
        return [self._make_checkpoint(saved[firsts[i] :]) for i in reversed(indices)]

    def _make_checkpoint(self, choices: Any) -> FrontierCheckpoint:
        """Convert a saved branching point to a checkpoint from which a beam search can resume.

        `choices` has the rows of the kernel's stack, from that point to the top.
        """
        k, state, linearized, settled = map(int, choices[0, :4])
        tables = self._tables
        taken_later = choices[:, TAKEN_COLUMN].astype(np.int64)
        taken_by_class = (
            np.asarray(self._pool.taken_by_class)
            - np.bincount(taken_later, minlength=len(tables.kinds) + 1)[1:]
        ).tolist()
        ops = open_ops_at(tables, k, tables.called[k - 1] if k else 0)
        columns = tables.slot[ops], tables.class_of[ops], tables.must[ops]
        done = good = used = 0
        for slot, class_id, must in np.column_stack(columns).tolist():
            bit = 1 << slot
            kind = tables.kinds[class_id]
            if must == MAY and taken_by_class[class_id]:
                taken_by_class[class_id] -= 1
                used |= bit
            elif kind == OBSERVER:
                good |= linearized & bit
            elif kind == BLIND:
                good |= (linearized | settled) & bit
                used |= linearized & bit
            elif must == MUST:
                done |= linearized & bit
            else:
                used |= linearized & bit
        return FrontierCheckpoint(k, make_row(tables, (done, good, used), state), is_lossy=True)
