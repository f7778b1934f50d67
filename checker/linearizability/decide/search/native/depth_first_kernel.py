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

# The columns of a choice point: its step, state and masks, the mask of the operations tried,
# whether the returning operation was skipped as settled, the number of choices from the pool that
# were considered, and 1 plus the class that its current choice took from the pool, or 0.
CHOICE_COLUMN_COUNT = 8
TAKEN_COLUMN = 7
SAVED_STEP = cython.declare(int64, 0)
SAVED_STATE = cython.declare(int64, 1)
SAVED_LINEARIZED = cython.declare(int64, 2)
SAVED_SETTLED = cython.declare(int64, 3)
TRIED = cython.declare(int64, 4)
SKIPPED = cython.declare(int64, 5)
POOL_CURSOR = cython.declare(int64, 6)
TAKEN = cython.declare(int64, TAKEN_COLUMN)

# The first attempt to pass a step may backtrack this many steps, and each further one as many more.
ATTEMPT_STEPS = cython.declare(int64, 12)

# With more states, computing the matching operations on demand is faster.
MAX_CACHED_STATES = cython.declare(int64, 16)
OBSERVER = cython.declare(int64, models.OBSERVER)
BLIND = cython.declare(int64, models.BLIND)


@cython.final
@cython.cclass
class OperationPool:
    """The indeterminate operations that have been called, counted by class.

    Attributes:
        taken_by_class: An array with the number of operations of each class that are linearized.
        classes: The classes that the pool can hold, in the order in which they are tried.
        taken: The number of operations that are linearized.
        allowance: The limit on `taken`.
    """

    taken_by_class: Any = cython.declare(object, visibility="readonly")

    classes: Int32Array
    taken: int64
    allowance: int64
    _taken: Int32Array
    _available: Int32Array  # by class
    _available_hash: uint64  # of the set of classes that have an available operation
    _enables_update: Int32Array  # by state, whether an update of `classes` is legal in it

    def __init__(self, tables: SearchTables, classes: Any) -> None:
        """Create an empty pool for the classes in the int32 array `classes`."""
        updates = classes[tables.kinds[classes] != BLIND]
        self._enables_update = memoryview((tables.next[:, updates] >= 0).any(axis=1).astype("i"))
        self.classes = memoryview(classes)
        self.taken_by_class = new_column(len(tables.kinds), "i")
        self._taken = self.taken_by_class
        self._available = new_column(len(tables.kinds), "i")
        self.taken = self.allowance = self._available_hash = 0

    @cython.cfunc
    def count_taken(self, class_id: int64, change: int64) -> None:
        """Take an operation to linearize it, or with a `change` of -1, put it back."""
        self.taken += change
        self._taken[class_id] += change
        self.count_available(class_id, -change)

    @cython.cfunc
    def count_available(self, class_id: int64, change: int64) -> None:
        """Add an available operation, or with a `change` of -1, remove one."""
        was_available: bool = self._available[class_id] > 0
        self._available[class_id] += change
        if was_available != (self._available[class_id] > 0):
            self._available_hash ^= mix_hash(1, class_id << 1)

    @cython.cfunc
    @cython.inline
    def has(self, class_id: int64) -> bool:
        return self._available[class_id] > 0

    @cython.cfunc
    @cython.inline
    def may_update(self, state: int64, taken_before: int64) -> bool:
        """Return whether an update might be taken in `state`, after `taken_before` others."""
        return self.taken + taken_before < self.allowance and self._enables_update[state] != 0

    @cython.cfunc
    @cython.inline
    def summarize(self) -> uint64:
        """Return a hash of the number of operations that may be taken, and of their classes."""
        if self.taken == self.allowance:
            return 0
        return mix_hash(self._available_hash, self.allowance - self.taken)


@cython.final
@cython.cclass
class DepthFirstKernel:
    """The state of a depth-first search, which can pause and resume.

    Each of at most 64 open operations has a *slot*, which is its bit position in the masks.
    Indeterminate operations either have slots too, or are all in the pool.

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

    _pool: OperationPool
    _first_pooled_order: int64  # Operations with at least this `order` are in the pool.
    _attempts: int64  # attempts to pass `furthest` that have failed
    _generation: int64  # all attempts that have failed
    _call_count: int64  # operations that have been opened
    _state: int64
    _stalled: int64  # choice points visited in this attempt to pass `furthest`
    _is_backtracking: bool
    _is_attempt_over: bool
    _may_use_pool: bool  # whether an operation of the pool is called before `furthest` returns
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
    _visited: UInt64Array  # a hash table of past choice points, with four words for each

    def __init__(self, tables: SearchTables, choices: Any, pool: OperationPool) -> None:
        """Prepare a search from the start of the history.

        `choices` is the stack of choice points, which is used as a ring buffer. It is a uint64
        array of shape (a power of two, CHOICE_COLUMN_COUNT). If `pool` has no classes,
        indeterminate operations use their slots.
        """
        self._pool = pool
        self._first_pooled_order = len(tables.returns if len(pool.classes) else tables.order)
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
        self._visited = new_column(4 * len(self._choices), "Q")
        self.step = self.furthest = self.explored = self.bottom = self.top = 0
        self._call_count = self._state = self._stalled = self._attempts = self._generation = 0
        self._open = self._linearized = self._settled = self._observers = self._blind_writes = 0
        self._is_backtracking = self._is_attempt_over = self._may_use_pool = False

    def run(self, limit: int64, max_stalled: int64, max_attempts: int64) -> int:
        """Continue the search for a linearization, and return its status.

        Args:
            limit: The most choice points to visit in this call.
            max_stalled: The most choice points to visit without getting further in the history.
            max_attempts: The most attempts to pass one step, if operations are in the pool.

        Returns:
            DONE if a linearization was found, REFUTED if none exists, or PAUSED at `limit`. GAVE_UP
                at the other limits, or if backtracking needs a choice point that was dropped.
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
                self._count_choice_point()
                if self._mark_visited():
                    self._push_choice_point()
            if self._is_attempt_over or self._stalled >= max_stalled:
                if not self._may_use_pool or self._attempts + 1 >= max_attempts:
                    return GAVE_UP
                self._begin_attempt()
            if self.top == self.bottom:
                return GAVE_UP if self.bottom > 0 or self._may_use_pool else REFUTED
            self._is_backtracking = not self._take_next_choice()
            if self._is_backtracking:
                self._backtrack()
        return DONE

    @cython.cfunc
    @cython.inline
    def _count_choice_point(self) -> None:
        """Count a visit to a choice point. If it is the furthest, end the current attempt."""
        self.explored += 1
        self._stalled += 1
        if self.step > self.furthest:
            self.furthest = self.step
            self._stalled = self._attempts = 0
            self._pool.allowance = self._pool.taken

    @cython.cfunc
    @cython.inline
    def _backtrack(self) -> None:
        """Drop the newest choice point, which has no choice left, or end the attempt there."""
        is_last: bool = self.top - 1 == self.bottom or self.step < self._earliest_step()
        if is_last and self._may_use_pool:
            self._is_attempt_over = True
        else:
            self.top -= 1

    @cython.cfunc
    @cython.inline
    def _earliest_step(self) -> int64:
        """Return the step to which the current attempt may backtrack."""
        return self.furthest - ATTEMPT_STEPS * (self._attempts + 1)

    @cython.cfunc
    def _begin_attempt(self) -> None:
        """Go back to an earlier choice point, and allow one more operation from the pool."""
        while self.top - 1 > self.bottom and self._newest(SAVED_STEP) >= self._earliest_step():
            self._put_back()
            self.top -= 1
        self._forget_choices()
        self._pool.allowance += 1
        self._attempts += 1
        self._generation += 1
        self._stalled = 0
        self._is_attempt_over = False

    @cython.cfunc
    @cython.inline
    def _newest(self, column: int64) -> int64:
        """Return a column of the newest choice point, other than a mask."""
        return self._choices[(self.top - 1) & (len(self._choices) - 1), column]

    @cython.cfunc
    @cython.inline
    def _forget_choices(self) -> None:
        """Mark all choices of the newest choice point as not tried."""
        i = (self.top - 1) & (len(self._choices) - 1)
        self._choices[i, TRIED] = self._choices[i, SKIPPED] = self._choices[i, POOL_CURSOR] = 0

    @cython.cfunc
    @cython.inline
    def _put_back(self) -> None:
        """Return to the pool what the newest choice point took from it."""
        i = (self.top - 1) & (len(self._choices) - 1)
        if self._choices[i, TAKEN]:
            self._pool.count_taken(self._choices[i, TAKEN] - 1, -1)
            self._choices[i, TAKEN] = 0

    @cython.cfunc
    def _open_called_ops(self) -> None:
        """Open the operations that are called before the next return."""
        while self._call_count < self._called[self.step]:
            op = self._call_count
            self._call_count += 1
            if self._order[op] >= self._first_pooled_order:
                self._pool.count_available(self._class_of[op], 1)
                self._may_use_pool = True
                continue
            slot = self._slot[op]
            bit = bit_at(slot)
            self._previous_op[op] = self._slot_op[slot]
            self._assign_slot(slot, op)
            matching = self._matching_ops(self._state, bit)
            self._open |= bit
            self._linearized = self._linearized & ~bit | matching & self._observers
            self._settled = self._settled & ~bit | matching & self._blind_writes

    @cython.cfunc
    def _mark_visited(self) -> bool:
        """Record the current configuration, and return whether it is new or was evicted."""
        position: uint64 = (self.step + 1) | self._state << 40
        context: uint64 = mix_hash(self._pool.summarize(), self._generation)
        key = mix_hash(
            mix_hash(mix_hash(mix_hash(context, position), self._linearized), self._settled), 0
        )
        i: int64 = 4 * (key & (len(self._choices) - 1))
        is_new: bool = (
            self._visited[i] != position
            or self._visited[i + 1] != self._linearized
            or self._visited[i + 2] != self._settled
            or self._visited[i + 3] != context
        )
        self._visited[i] = position
        self._visited[i + 1] = self._linearized
        self._visited[i + 2] = self._settled
        self._visited[i + 3] = context
        return is_new

    @cython.cfunc
    def _push_choice_point(self) -> None:
        """Push the current configuration. If the stack is full, its oldest entry is dropped."""
        i = self.top & (len(self._choices) - 1)
        self._choices[i, SAVED_STEP] = self.step
        self._choices[i, SAVED_STATE] = self._state
        self._choices[i, SAVED_LINEARIZED] = self._linearized
        self._choices[i, SAVED_SETTLED] = self._settled
        self._choices[i, TAKEN] = 0
        self.top += 1
        self._forget_choices()
        self.bottom = max(self.bottom, self.top - len(self._choices))

    @cython.cfunc
    def _rewind(self, step: int64) -> None:
        """Undo the calls and returns since `step`."""
        while self.step > step:
            self.step -= 1
            while self._call_count > self._called[self.step]:
                self._call_count -= 1
                if self._order[self._call_count] >= self._first_pooled_order:
                    self._pool.count_available(self._class_of[self._call_count], -1)
                    continue
                slot = self._slot[self._call_count]
                self._open &= ~bit_at(slot)
                self._assign_slot(slot, self._previous_op[self._call_count])
            self._open |= bit_at(self._slot[self._returns[self.step]])

    @cython.cfunc
    def _take_next_choice(self) -> bool:
        """Go back to the newest choice point and make its next choice; False if none is left."""
        i = (self.top - 1) & (len(self._choices) - 1)
        self._put_back()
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
        if best >= 0:
            chosen: int64 = self._slot_class[best & 63]
            self._linearized |= bit_at(best)
            self._choices[i, TRIED] |= pending & self._class_slots[chosen]
        else:
            chosen = self._take_from_pool(i, pending)
            if chosen < 0:
                return False
        self._state = self._next[self._state, chosen]
        matching = self._matching_ops(self._state, pending)
        self._linearized |= matching & self._observers
        overwritten = pending if self._kinds[chosen] == BLIND else matching
        self._settled |= overwritten & self._blind_writes
        return True

    @cython.cfunc
    def _take_from_pool(self, i: int64, pending: uint64) -> int64:
        """Take the next useful operation for choice point `i`, and return its class, or -1.

        The first pass over the classes takes those that make an operation of `pending` legal. The
        second takes those that only lead to another update of the pool.
        """
        pool = self._pool
        if pool.taken == pool.allowance:
            return -1
        class_count = len(pool.classes)
        cursor: int64 = self._choices[i, POOL_CURSOR]
        while cursor < 2 * class_count:
            is_first_pass: bool = cursor < class_count
            class_id = pool.classes[cursor % class_count]
            cursor += 1
            after = self._next[self._state, class_id]
            if after < 0 or after == self._state or not pool.has(class_id):
                continue
            is_direct: bool = self._matching_ops(after, pending & ~self._blind_writes) != 0
            if is_direct == is_first_pass and (is_direct or pool.may_update(after, 1)):
                self._choices[i, POOL_CURSOR] = cursor
                self._choices[i, TAKEN] = class_id + 1
                pool.count_taken(class_id, 1)
                return class_id
        return -1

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
        that returns first. A blind write with a score of 0 is chosen only if it may enable an
        update of the pool.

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
            if score == 0 and blinds & bit and not self._pool.may_update(after, 0):
                continue
            order = self._order[self._slot_op[slot]]
            if score > best >> 6 or (score == best >> 6 and order < best_order):
                best = score << 6 | slot
                best_order = order
        return best
