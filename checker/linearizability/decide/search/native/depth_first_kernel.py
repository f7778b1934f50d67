"""The inner loops of the depth-first search in depth_first.py. See harness/base/kernels.py."""

from __future__ import annotations

from typing import Any

from weaklink.checker.linearizability.decide.search.native.tables import SearchTables
from weaklink.checker.linearizability.encode.arrays import new_column
from weaklink.checker.models import base as models

try:
    import cython
except ImportError:
    from weaklink.harness.base import cython_fallback as cython  # type: ignore[no-redef]

if cython.compiled:
    from cython.cimports.weaklink.harness.base.c_types import (
        Int32Array,
        Int32Matrix,
        UInt64Array,
        UInt64Matrix,
        bit_at,
        int64,
        lowest_set_bit,
        mix_hash,
        popcount,
        uint64,
    )
else:
    from weaklink.harness.base.c_types import (
        Int32Array,
        Int32Matrix,
        UInt64Array,
        UInt64Matrix,
        bit_at,
        int64,
        lowest_set_bit,
        mix_hash,
        popcount,
        uint64,
    )

DONE, GAVE_UP, PAUSED, REFUTED = range(4)  # DONE: linearizable; REFUTED: not linearizable

# The columns of a choice point: its step, state and masks, the mask of the operations tried, and
# whether the returning operation was skipped as settled.
CHOICE_COLUMN_COUNT = 6
SAVED_STEP = cython.declare(int64, 0)
SAVED_STATE = cython.declare(int64, 1)
SAVED_LINEARIZED = cython.declare(int64, 2)
SAVED_SETTLED = cython.declare(int64, 3)
TRIED = cython.declare(int64, 4)
SKIPPED = cython.declare(int64, 5)

# With more states, computing the matching operations on demand is faster.
MAX_CACHED_STATES = cython.declare(int64, 16)
OBSERVER = cython.declare(int64, models.OBSERVER)
BLIND = cython.declare(int64, models.BLIND)


@cython.final
@cython.cclass
class DepthFirstKernel:
    """The state of a depth-first search, which can pause and resume.

    Each of at most 64 open operations has a *slot*, which is its bit position in the masks.

    Attributes:
        step: The index of the next return to process.
        furthest: The furthest step that had a choice point.
        explored: The number of choice points visited.
        bottom: The number of choice points that the stack has dropped.
        top: `bottom` plus the number of choice points on the stack.
    """

    step = cython.declare(int64, visibility="readonly")
    furthest = cython.declare(int64, visibility="readonly")
    explored = cython.declare(int64, visibility="readonly")
    bottom = cython.declare(int64, visibility="readonly")
    top = cython.declare(int64, visibility="readonly")

    # The arrays of the SearchTables.
    _class_of: Int32Array
    _slot: Int32Array
    _order: Int32Array
    _returns: Int32Array
    _called: Int32Array
    _kinds: Int32Array
    _next: Int32Matrix

    _call_count: int64  # operations that have been opened
    _state: int64
    _stalled: int64  # choice points visited since `furthest` was reached
    _is_backtracking: bool
    _open: uint64
    _linearized: uint64
    _settled: uint64
    _observers: uint64  # the slots that hold observers, whether or not they are still open
    _blind_writes: uint64  # the same for blind writes
    _choices: UInt64Matrix
    _slot_op: Int32Array  # by slot, its operation
    _slot_class: Int32Array  # by slot, the class of its operation
    _class_slots: UInt64Array  # by class, the mask of its slots
    _matches: UInt64Array  # by state, the cached result of `_matching_ops`
    _previous_op: Int32Array  # by operation, the previous occupant of its slot
    _visited: UInt64Array  # a hash table of past choice points, with three words for each

    def __init__(self, tables: SearchTables, choices: Any) -> None:
        """Prepare a search from the start of the history.

        `choices` is the stack of choice points, which is used as a ring buffer. It is a uint64
        array of shape (a power of two, CHOICE_COLUMN_COUNT).
        """
        self._class_of = memoryview(tables.class_of)
        self._slot = memoryview(tables.slot)
        self._returns = memoryview(tables.returns)
        self._called = memoryview(tables.called)
        self._kinds = memoryview(tables.kinds)
        self._next = memoryview(tables.next)
        self._order = memoryview(tables.order)
        self._choices = memoryview(choices)
        self._slot_op = new_column(64, "i")
        self._slot_class = new_column(64, "i")
        self._class_slots = new_column(len(self._kinds), "Q")
        self._matches = new_column(MAX_CACHED_STATES, "Q")
        self._previous_op = new_column(len(self._class_of), "i")
        self._visited = new_column(3 * len(self._choices), "Q")
        self.step = self.furthest = self.explored = self.bottom = self.top = 0
        self._call_count = self._state = self._stalled = 0
        self._open = self._linearized = self._settled = self._observers = self._blind_writes = 0
        self._is_backtracking = False

    def run(self, limit: int64, max_stalled: int64) -> int:
        """Continue the search for a linearization, and return its status.

        Args:
            limit: The most choice points to visit in this call.
            max_stalled: The most choice points to visit without getting further in the history.

        Returns:
            DONE if a linearization was found, REFUTED if none exists, or PAUSED at `limit`. GAVE_UP
                at `max_stalled`, or if backtracking needs a choice point that was dropped.
        """
        max_explored = self.explored + limit
        while self.step < len(self._returns):
            if not self._is_backtracking:
                self._open_called_ops()
                bit = bit_at(self._slot[self._returns[self.step]])
                if self._linearized & bit:
                    self._open &= ~bit
                    self.step += 1
                    continue
                if self.explored == max_explored:
                    return PAUSED
                self.explored += 1
                self._stalled += 1
                if self.step > self.furthest:
                    self.furthest = self.step
                    self._stalled = 0
                if self._stalled >= max_stalled:
                    return GAVE_UP
                if self._mark_visited():
                    self._push_choice_point()
            if self.top == self.bottom:
                return GAVE_UP if self.bottom > 0 else REFUTED
            self._is_backtracking = not self._take_next_choice()
            if self._is_backtracking:
                self.top -= 1
        return DONE

    @cython.cfunc
    def _open_called_ops(self) -> None:
        """Open the operations that are called before the next return."""
        while self._call_count < self._called[self.step]:
            op = self._call_count
            slot = self._slot[op]
            bit = bit_at(slot)
            self._previous_op[op] = self._slot_op[slot]
            self._assign_slot(slot, op)
            matching = self._matching_ops(self._state, bit)
            self._open |= bit
            self._linearized = self._linearized & ~bit | matching & self._observers
            self._settled = self._settled & ~bit | matching & self._blind_writes
            self._call_count += 1

    @cython.cfunc
    def _mark_visited(self) -> bool:
        """Record the current configuration, and return whether it is new or was evicted."""
        position: uint64 = (self.step + 1) | self._state << 40
        key = mix_hash(
            mix_hash(mix_hash(mix_hash(0, position), self._linearized), self._settled), 0
        )
        i: int64 = 3 * (key & (len(self._choices) - 1))
        is_new: bool = (
            self._visited[i] != position
            or self._visited[i + 1] != self._linearized
            or self._visited[i + 2] != self._settled
        )
        self._visited[i] = position
        self._visited[i + 1] = self._linearized
        self._visited[i + 2] = self._settled
        return is_new

    @cython.cfunc
    def _push_choice_point(self) -> None:
        """Push the current configuration. If the stack is full, its oldest entry is dropped."""
        i = self.top & (len(self._choices) - 1)
        self._choices[i, SAVED_STEP] = self.step
        self._choices[i, SAVED_STATE] = self._state
        self._choices[i, SAVED_LINEARIZED] = self._linearized
        self._choices[i, SAVED_SETTLED] = self._settled
        self._choices[i, TRIED] = self._choices[i, SKIPPED] = 0
        self.top += 1
        self.bottom = max(self.bottom, self.top - len(self._choices))

    @cython.cfunc
    def _rewind(self, step: int64) -> None:
        """Undo the calls and returns since `step`."""
        while self.step > step:
            self.step -= 1
            while self._call_count > self._called[self.step]:
                self._call_count -= 1
                slot = self._slot[self._call_count]
                self._open &= ~bit_at(slot)
                self._assign_slot(slot, self._previous_op[self._call_count])
            self._open |= bit_at(self._slot[self._returns[self.step]])

    @cython.cfunc
    def _take_next_choice(self) -> bool:
        """Go back to the newest choice point and make its next choice; False if none is left."""
        i = (self.top - 1) & (len(self._choices) - 1)
        self._rewind(self._choices[i, SAVED_STEP])
        self._state = self._choices[i, SAVED_STATE]
        self._linearized = self._choices[i, SAVED_LINEARIZED]
        self._settled = self._choices[i, SAVED_SETTLED]
        pending = self._open & ~self._linearized
        returning_bit = bit_at(self._slot[self._returns[self.step]])
        best = self._choose_next_op(pending, self._choices[i, TRIED], returning_bit)
        # `best` is `score << 6 | slot`. A score below 4 satisfies no read, so first try to skip the
        # returning write, if it need not change the state.
        if self._settled & returning_bit and not self._choices[i, SKIPPED] and best < 4 << 6:
            self._choices[i, SKIPPED] = 1
            self._linearized |= returning_bit
            return True
        if best < 0:
            return False
        chosen = self._slot_class[best & 63]
        self._state = self._next[self._state, chosen]
        matching = self._matching_ops(self._state, pending)
        self._linearized |= bit_at(best) | matching & self._observers
        overwritten = pending if self._kinds[chosen] == BLIND else matching
        self._settled |= overwritten & self._blind_writes
        self._choices[i, TRIED] |= pending & self._class_slots[chosen]
        return True

    @cython.cfunc
    def _assign_slot(self, slot: int64, op: int64) -> None:
        """Make bit number `slot` of the masks represent the operation `op`."""
        class_id = self._class_of[op]
        bit = bit_at(slot)
        kind = self._kinds[class_id]
        self._class_slots[self._slot_class[slot]] &= ~bit
        self._class_slots[class_id] |= bit
        self._slot_op[slot] = op
        self._slot_class[slot] = class_id
        # Multiplying by a Boolean avoids an unpredictable branch.
        self._observers = self._observers & ~bit | bit * (kind == OBSERVER)
        self._blind_writes = self._blind_writes & ~bit | bit * (kind == BLIND)
        if len(self._next) <= MAX_CACHED_STATES:
            for state in range(len(self._next)):
                after = self._next[state, class_id]
                is_match: bool = after == state if kind == BLIND else after >= 0
                self._matches[state] = self._matches[state] & ~bit | bit * is_match

    @cython.cfunc
    @cython.inline
    def _matching_ops(self, state: int64, ops: uint64) -> uint64:
        """Return the operations in the mask `ops` that agree with `state`.

        A read or an update agrees if it is legal in `state`, and a blind write if it produces it.
        """
        if len(self._next) <= MAX_CACHED_STATES:
            return self._matches[state] & ops
        matching: uint64 = 0
        while ops:
            slot = lowest_set_bit(ops)
            bit = bit_at(slot)
            ops ^= bit
            after = self._next[state, self._slot_class[slot]]
            is_match: bool = after == state if self._blind_writes & bit else after >= 0
            matching |= bit * is_match  # Multiplying by a Boolean avoids an unpredictable branch.
        return matching

    @cython.cfunc
    def _choose_next_op(self, pending: uint64, tried: uint64, returning_bit: uint64) -> int64:
        """Choose the most promising operation to linearize next.

        Each candidate gets a heuristic score. The score is higher if the candidate makes pending
        reads legal, or if the candidate is the next operation to return. Ties go to the operation
        that returns first. A blind write with a score of 0 is never chosen.

        Args:
            pending: The mask of the open operations that are not linearized yet.
            tried: The mask of the operations already tried from this point.
            returning_bit: The bit of the operation that returns next.

        Returns:
            The chosen operation, packed as `score << 6 | slot`, or -1 if there is no candidate.
        """
        observers = self._observers & pending
        blinds = self._blind_writes & pending
        best: int64 = -1
        best_order: int64 = 0
        candidates = pending & ~tried & ~observers
        while candidates:
            slot = lowest_set_bit(candidates)
            bit = bit_at(slot)
            candidates ^= bit
            after = self._next[self._state, self._slot_class[slot]]
            if after < 0:
                continue
            score: int64 = 2 if bit == returning_bit else 0
            if after == self._state:
                score += popcount(blinds & ~self._settled & ~bit)
            else:
                matching = self._matching_ops(after, pending & ~blinds & ~bit)
                satisfied = matching & observers
                score += 4 * popcount(satisfied) + popcount(matching & ~observers)
                if satisfied & returning_bit:
                    score += 8
            if score == 0 and blinds & bit:
                continue
            order = self._order[self._slot_op[slot]]
            if score > best >> 6 or (score == best >> 6 and order < best_order):
                best = score << 6 | slot
                best_order = order
        return best
