"""Place failed compare-and-sets that do not report the value they saw, in a unique-value register.

Such a *failure* only says that the value was not `old` at some point between its call and its
return. Values form blocks as in register_zones.py, and each value is an *epoch* of its block. An
epoch starts when its value is written, no later than `min_ret` (the earliest return of its
operations). It ends when the next epoch starts, no earlier than `max_call` (their latest call). A
failure on `old` with call c and return r is illegal only if the epoch of `old` starts before c and
ends after r.

The search sweeps over the returns in time order. A configuration consists of the current epoch,
when it started (`epoch_start`), when its block started (`block_start`), and which other blocks have
been *consumed* (only those that could still start are tracked). A block need not occupy any time:
it can be *hidden* at the instant `block_start`, just before the block that starts there, if all its
operations had been called by then. A configuration therefore changes only when forced, and as late
as possible. At a return at time T, there are two cases:

- An epoch must have started by T. If it belongs to the current block, it starts now. If it belongs
  to an unconsumed block, either that block starts now, or it is hidden at `block_start` if
  possible.
- A failure on the current value was called after that value was written. Another value must be
  written now. This is the next value of the chain or, at the end of the chain, either an
  indeterminate compare-and-set from this value or any unconsumed block whose first write has been
  called. Indeterminate operations that were never observed are optional.

A block can only be left once all its required operations have been called; otherwise the
configuration is discarded. If no configuration remains, the history is not linearizable.

Completeness. Take a linearization L, with a linearization point for each operation. The invariant
is that at every time T, some configuration C *simulates* L. This means that C's current and
consumed blocks have all started in L, and one of the following holds:

- (a) Both are in the same block, C is no further along the chain, its `block_start` is no earlier
  than in L, and neither is its `epoch_start` if both are in the same epoch.
- (b) L has left C's block, and L's current block is unconsumed in C and can still start.

Each kind of event preserves the invariant:

- L moves to another block. Then (a) or (b) becomes (b), because that block only starts now.
- An epoch outside C's block must have started by T, so L has entered that block. If it is L's
  current block, the branch in which it starts now gives (a). Otherwise L has left it. If it cannot
  be hidden, one of its calls came after `block_start`. In case (a) it would then have come after
  L's current block started, which it did not. So this is case (b), and the branch gives (b) or (a).
- A failure on C's value was called after that value was written. In case (a) at the same chain
  position, L reached that position no later, and leaves it by T. So either L is further along the
  chain (C advances one step), or this is case (b). In case (b) at the end of the chain, L's block
  starts now, which gives (a). C may leave its block in case (b), because L has left it, so all its
  operations have been called.

Dominance (`_dominates`). A configuration is redundant if another one simulates it in the sense of
(a) or (b), or of (c): no more failures concern the other's value, the other is at the end of its
chain, its consumed blocks are a subset, and its block started no earlier. In case (c), the other
only changes for a block that it cannot hide, and the redundant configuration could not hide that
block either.

Two optimizations save work. First, an indeterminate write that has been called is *plain* if no
failure on its value is called from now on, and no compare-and-set expects its value. Plain writes
are interchangeable: each may take effect at any time, none has to, and no failure concerns them.
One therefore represents all, and only the number consumed matters.

Second, most of a long history can be skipped. A *cut* is the first return t of a block that is
still current after t, such that no other required block was called before t and starts after it.
Every configuration is in this block at t, and the future depends on the past only through the
indeterminate writes that were consumed. Between two cuts with no relevant failure, the required
blocks can be linearized, and nothing constrains when the second cut's block started. It may start
at t itself, which is best for later failures. The search therefore jumps from the cut after one
group of failures to the last cut before the next.
"""

from __future__ import annotations

from weaklink.checker.linearizability.decide.monitors import block_table
from weaklink.checker.linearizability.encode import operations, register_values
from weaklink.checker.linearizability.encode.arrays import new_column

try:
    import cython
except ImportError:
    from weaklink.harness.base import cython_fallback as cython  # type: ignore[no-redef]

if cython.compiled:
    from cython.cimports.weaklink.harness.base.c_types import Int64Array, int64
else:
    from weaklink.harness.base.c_types import Int64Array, int64

MAX_CONFIGS = 2000  # limit on the size of the frontier
# Total dominance checks. The sweep cannot be interrupted, so it must take about a second at most.
MAX_COMPARISONS = 20_000_000 if cython.compiled else 1_000_000
PLACED = -1
GAVE_UP = -2

# The moves of a configuration: stay, advance along its chain, or switch to another block.
STAY = cython.declare(int64, 0)
ADVANCE = cython.declare(int64, 1)
SWITCH_BLOCK = cython.declare(int64, 2)

FOREVER = cython.declare(int64, operations.FOREVER)
WRITE = cython.declare(int64, operations.WRITE)
CAS = cython.declare(int64, operations.CAS)
FAILED_CAS = cython.declare(int64, operations.FAILED_CAS)
NO_OP = cython.declare(int64, operations.NO_OP)
INITIAL_VALUE_ID = cython.declare(int64, register_values.INITIAL_VALUE_ID)
NEEDED = cython.declare(int64, block_table.NEEDED)
OPTIONAL = cython.declare(int64, block_table.OPTIONAL)


def place_failed_cas(
    ops: register_values.RegisterColumns, end: int, blocks: block_table.BlockTable
) -> int:
    """Check that each failed compare-and-set on a register had a reason to fail.

    A failure is legal if the register could have held a value other than the expected one at some
    point during the operation.

    Args:
        ops: The register's operations.
        end: The number of the last event to consider.
        blocks: The writes and their compare-and-set chains, from a successful `check_zones`.

    Returns:
        PLACED if all failures are legal, or GAVE_UP if the search is too expensive. Otherwise, the
            number of the event at which the history becomes non-linearizable.
    """
    return _Sweep(ops, blocks).run(end)


@cython.final
@cython.cclass
class _SweepConfig:
    """A configuration of the search. Values are identified by ID, and blocks by their first value.

    Attributes:
        value: The value of the current epoch.
        block: The current block.
        epoch_start: The rank at which the epoch started.
        block_start: The rank at which the block started.
        plain_used: The number of consumed plain writes.
        consumed: The other consumed blocks.
    """

    value: int64
    block: int64
    epoch_start: int64
    block_start: int64
    plain_used: int64
    consumed: list[int]

    @cython.cfunc
    @cython.inline
    def has_consumed(self, block: int64) -> bool:
        other: int64
        for other in self.consumed:
            if other == block:
                return True
        return False


@cython.final
@cython.cclass
class _Sweep:
    """The search for an order of a register's writes that explains every failed compare-and-set."""

    # The RegisterColumns.
    call: Int64Array
    ret: Int64Array
    kind: Int64Array
    old: Int64Array
    new: Int64Array

    # The BlockTable. `_add_optional_block` extends it.
    state: Int64Array
    writer: Int64Array
    block: Int64Array
    position: Int64Array
    successor: Int64Array
    min_ret: Int64Array
    max_call: Int64Array
    prior_call: Int64Array
    start: Int64Array
    end: Int64Array
    heads: Int64Array
    zone: Int64Array

    # The precomputed events. -1 means none.
    # By rank, the operation that returns there, if it forces an epoch to have started or is a
    # relevant failure.
    event_op: Int64Array
    max_block_end: Int64Array  # by rank + 1, the greatest `end` of the blocks started by then
    last_fail_ret: Int64Array  # by value, the last return of a failure on it
    last_fail_call: Int64Array  # by value, the last call of a failure on it
    # By value, the first indeterminate compare-and-set that may follow it, identified by the value
    # that it writes. By written value, the next one with the same expected value.
    first_cas: Int64Array
    next_cas: Int64Array

    now: int64  # the rank of the current event
    frontier: list[_SweepConfig]
    next_frontier: list[_SweepConfig]
    comparisons_left: int64
    call_count: int64  # the operations that `_update_ready_blocks` has seen
    ready: list[int]  # the blocks that have been called, can still start, and are not plain
    plain: list[int]  # the plain writes

    def __init__(
        self, ops: register_values.RegisterColumns, blocks: block_table.BlockTable
    ) -> None:
        self.call, self.ret, self.kind, self.old, self.new = ops
        self.state = blocks.state
        self.writer = blocks.writer
        self.block = blocks.block
        self.position = blocks.position
        self.successor = blocks.successor
        self.min_ret = blocks.min_ret
        self.max_call = blocks.max_call
        self.prior_call = blocks.prior_call
        self.start = blocks.start
        self.end = blocks.end
        self.heads = blocks.heads
        self.zone = blocks.zone
        by_rank = new_column(len(self.zone), "q", -1)
        by_value = new_column(len(self.state), "q", -1)
        self.event_op = by_rank
        self.max_block_end = by_rank[:]
        self.last_fail_ret = by_value
        self.last_fail_call = by_value[:]
        self.first_cas = by_value[:]
        self.next_cas = by_value[:]
        self.comparisons_left = MAX_COMPARISONS
        self.call_count = 0
        self.ready = []
        self.plain = []

    def run(self, end: int64) -> int:
        """Sweep over the events up to number `end`, and return as `place_failed_cas` does."""
        config: _SweepConfig = _SweepConfig()
        config.value = config.block = INITIAL_VALUE_ID
        config.epoch_start = config.block_start = -1
        config.plain_used = 0
        config.consumed = []
        self.frontier = [config]
        cut: int64
        last: int64
        for cut, last in self._prepare_events(end):
            for now in range(max(cut, 0), last + 1):
                i = self.event_op[now]
                self.now = now
                if i < 0:
                    continue
                value = self.new[i] if self.new[i] >= 0 else self.old[i]
                fail_call = self.call[i] if self.kind[i] == FAILED_CAS else -1
                if now != cut and not self._must_move(value, fail_call):
                    continue
                if fail_call >= 0:
                    self._update_ready_blocks()
                self.next_frontier = []
                for config in self.frontier:
                    if now == cut:
                        self._move(config, value, SWITCH_BLOCK)
                    elif fail_call < 0:
                        self._start_epoch(config, value)
                    else:
                        self._justify_failure(config, value, fail_call)
                    if len(self.next_frontier) >= MAX_CONFIGS or self.comparisons_left < 0:
                        return GAVE_UP
                if not self.next_frontier:
                    return now
                self.frontier = self.next_frontier
        return PLACED

    @cython.cfunc
    @cython.inline
    def _is_plain(self, value: int64) -> bool:
        """Return whether the write of `value` is plain now: optional, and of no further concern."""
        return (
            self.state[value] == OPTIONAL
            and self.first_cas[value] < 0
            and self.last_fail_call[value] < self.now
        )

    # Preprocessing: find the events, and the spans of time that must be searched.

    @cython.cfunc
    def _prepare_events(self, end: int64) -> list[tuple[int, int]]:
        """Fill the tables of events, and return the ranges `(first, last)` of ranks to search.

        Each range contains a failure that could be illegal. It starts and ends at a cut, or else
        starts at the beginning of the history (-1), or stops at `end`.
        """
        self._compute_max_block_ends()
        spans: list[tuple[int, int]] = []
        cut: int64 = -1  # the last cut
        start: int64 = -1  # the latest start of the blocks called so far
        last_block = INITIAL_VALUE_ID  # the block with that start
        last_fail_ret: int64 = -1  # the last return of a relevant failure
        for i in range(len(self.call)):
            call = self.call[i]
            ret = self.ret[i]
            kind = self.kind[i]
            if call > end:
                break
            if call > start > cut and self.end[last_block] > start:
                if last_fail_ret > cut:
                    _add_span(spans, cut, start)
                cut = start
            value = self.new[i] if self.new[i] >= 0 else self.old[i]
            if kind == FAILED_CAS:
                is_written: bool = value == INITIAL_VALUE_ID or 0 <= self.writer[value] < i
                if is_written and ret <= end and self._can_conflict(value, call, ret):
                    last_fail_ret = max(last_fail_ret, ret)
                    self.event_op[ret] = i
                    self.last_fail_ret[value] = max(self.last_fail_ret[value], ret)
                    self.last_fail_call[value] = call
            elif self.new[i] >= 0 and self.state[value] == OPTIONAL:
                self._add_optional_block(i)
            elif kind != NO_OP:
                if ret == self.min_ret[value] and ret < FOREVER:
                    self.event_op[ret] = i
                if kind == WRITE and self.start[value] > start:
                    start = self.start[value]
                    last_block = value
        if last_fail_ret > cut:
            _add_span(spans, cut, end)
        return spans

    @cython.cfunc
    def _compute_max_block_ends(self) -> None:
        for i in range(len(self.heads)):
            block = self.heads[i]
            if block < 0:
                break
            self.max_block_end[self.start[block] + 1] = self.end[block]
        for rank in range(1, len(self.max_block_end)):
            self.max_block_end[rank] = max(self.max_block_end[rank], self.max_block_end[rank - 1])

    @cython.cfunc
    def _add_optional_block(self, op: int64) -> None:
        """Give an indeterminate write that no operation saw its own block, with no deadline."""
        value: int64 = self.new[op]
        self.block[value] = value
        self.position[value] = 0
        self.prior_call[value] = -1
        self.start[value] = FOREVER
        self.max_call[value] = self.end[value] = self.call[op]
        if self.kind[op] == CAS:
            self.position[value] = FOREVER  # It belongs to the block of its expected value.
            self.next_cas[value] = self.first_cas[self.old[op]]
            self.first_cas[self.old[op]] = value

    @cython.cfunc
    def _can_conflict(self, value: int64, call: int64, ret: int64) -> bool:
        """Return whether the register could have held `value` throughout a failed compare-and-set.

        That operation expected `value` and ran from event `call` to event `ret`. If the answer is
        False, its failure is legal under every order of the writes.

        The value's writer must have been called before the failure. Another value must be current
        at some point if the next value of the chain, or a later block, must start by `ret`, or if
        another block is observed both before and after such a point. Blocks never overlap, so it
        suffices to check the last one that starts before a given rank.
        """
        successor = self.successor[value]
        block = self.block[value]
        first_ret = self.start[block]
        last_call = self.end[block]
        return not (
            (successor >= 0 and self.min_ret[successor] < ret)
            or self.max_block_end[ret] > max(first_ret, last_call)
            or self.zone[(first_ret if first_ret < last_call else ret) + 1] > call
        )

    # The moves of a configuration. Each adds its result to `next_frontier`.

    @cython.cfunc
    def _must_move(self, value: int64, fail_call: int64) -> bool:
        """Return whether the operation that returns now forces any configuration to change.

        For a failed compare-and-set, `fail_call` is the rank of its call, and the register must
        have held another value than `value` since then. For any other operation `fail_call` is -1,
        and `value` must have been written by now.
        """
        block = self.block[value]
        config: _SweepConfig
        for config in self.frontier:
            if fail_call >= 0:
                if config.value == value and config.epoch_start <= fail_call:
                    return True
            elif block == config.block:
                if self.position[value] > self.position[config.value]:
                    return True
            elif self.start[block] == self.min_ret[value] and not config.has_consumed(block):
                return True
        return False

    @cython.cfunc
    def _start_epoch(self, config: _SweepConfig, value: int64) -> None:
        """Make each move after which `value` has been written.

        STAY adds no write, because the value can have been written earlier. ADVANCE reaches it
        through compare-and-sets on the current value. SWITCH_BLOCK overwrites the current value.
        """
        now = self.now
        block = self.block[value]
        writer = self.writer[value]
        can_start: bool = writer >= 0 and self.call[writer] < now and self.prior_call[value] < now
        if block == config.block:
            if self.position[value] <= self.position[config.value]:
                self._move(config, config.value, STAY)
            elif can_start:
                self._move(config, value, ADVANCE)
        elif self.start[block] < now or config.has_consumed(block):
            self._move(config, config.value, STAY)
        else:
            if self.end[block] < config.block_start:
                self._move(config, config.value, STAY)
            if can_start and self.end[config.block] < now:
                self._move(config, value, SWITCH_BLOCK)

    @cython.cfunc
    @cython.inline
    def _justify_failure(self, config: _SweepConfig, expected: int64, fail_call: int64) -> None:
        """Make each move after which the value has differed from `expected` since `fail_call`."""
        if config.value != expected or config.epoch_start > fail_call:
            self._move(config, config.value, STAY)
        elif self.max_call[expected] < self.now:
            self._advance_chain(config)
            if self.successor[expected] < 0:
                self._overwrite(config)

    @cython.cfunc
    def _advance_chain(self, config: _SweepConfig) -> None:
        """Apply each compare-and-set that has been called and could replace the current value.

        If one is known to have replaced the value, it is the only candidate. Otherwise the
        candidates are those that expect the value and have an unknown outcome. Candidates whose
        values are plain are interchangeable, so only one of those is tried.
        """
        successor = self.successor[config.value]
        has_plain: bool = False
        value = successor if successor >= 0 else self.first_cas[config.value]
        while value >= 0:
            is_plain: bool = self._is_plain(value)
            if self.call[self.writer[value]] < self.now and not (is_plain and has_plain):
                self._move(config, value, ADVANCE)
                has_plain = has_plain or is_plain
            value = -1 if successor >= 0 else self.next_cas[value]

    @cython.cfunc
    def _overwrite(self, config: _SweepConfig) -> None:
        """Switch to each ready block that is not consumed, and to a plain write if one is left."""
        block: int64
        for block in self.ready:
            if block != config.block and not config.has_consumed(block):
                self._move(config, block, SWITCH_BLOCK)
        used = config.plain_used
        if self._is_plain(config.block):
            used += 1
        for block in config.consumed:
            if self._is_plain(block):
                used += 1
        if used < len(self.plain):
            self._move(config, self.plain[len(self.plain) - 1], SWITCH_BLOCK)

    @cython.cfunc
    def _update_ready_blocks(self) -> None:
        """Update `ready` and `plain` with the writes that were called before now."""
        blocks = self.ready
        self.ready = []
        while self.call_count < len(self.call) and self.call[self.call_count] < self.now:
            value = self.new[self.call_count]
            if self.kind[self.call_count] == WRITE and self.start[value] > self.now:
                blocks.append(value)
            self.call_count += 1
        block: int64
        for block in blocks:
            if self._is_plain(block):
                self.plain.append(block)
            elif self.start[block] > self.now:
                self.ready.append(block)

    @cython.cfunc
    def _move(self, config: _SweepConfig, value: int64, move: int64) -> None:
        """Apply a move after which the register holds `value`.

        The result forgets the consumed blocks that can no longer start.
        """
        new: _SweepConfig = _SweepConfig.__new__(_SweepConfig)
        new.value = value
        new.block = self.block[value] if move == SWITCH_BLOCK else config.block
        new.epoch_start = config.epoch_start if move == STAY else self.now
        new.block_start = self.now if move == SWITCH_BLOCK else config.block_start
        new.plain_used = config.plain_used
        new.consumed = []
        block: int64
        for block in config.consumed:
            self._consume(new, block)
        if move == SWITCH_BLOCK:
            self._consume(new, config.block)
        self._insert(new)

    @cython.cfunc
    @cython.inline
    def _consume(self, config: _SweepConfig, block: int64) -> None:
        if self._is_plain(block):
            config.plain_used += 1
        elif self.start[block] > self.now:
            config.consumed.append(block)

    # Dominance pruning.

    @cython.cfunc
    def _insert(self, new: _SweepConfig) -> None:
        """Add `new` to `next_frontier` unless it is redundant, and drop those that it dominates."""
        self.comparisons_left -= len(self.next_frontier)
        config: _SweepConfig
        for config in self.next_frontier:
            if self._dominates(config, new):
                return
        kept = []
        for config in self.next_frontier:
            if not self._dominates(new, config):
                kept.append(config)  # noqa: PERF401  # A comprehension would lose the C type.
        kept.append(new)
        self.next_frontier = kept

    @cython.cfunc
    def _dominates(self, a: _SweepConfig, b: _SweepConfig) -> bool:
        """Return whether `a` allows every future that `b` does, which makes `b` redundant."""
        now = self.now
        is_a_plain = self._is_plain(a.block)
        is_b_plain = self._is_plain(b.block)
        used_a = a.plain_used + 1 if is_a_plain else a.plain_used
        used_b = b.plain_used + 1 if is_b_plain else b.plain_used
        if used_a > used_b:
            return False
        block: int64
        for block in a.consumed:
            if block != b.block and not b.has_consumed(block):
                return False
        if a.block == b.block:
            if a.value == b.value:
                return a.block_start >= b.block_start and a.epoch_start >= b.epoch_start
            return (
                a.block_start >= b.block_start
                and self.state[a.value] == NEEDED
                and self.position[a.value] < self.position[b.value]
            )
        can_start: bool = (
            self.start[a.block] > now and not is_a_plain and not b.has_consumed(a.block)
        )
        if can_start or self.end[a.block] > now:
            return False
        can_follow: bool = used_a < used_b if is_b_plain else not a.has_consumed(b.block)
        if can_follow and self.start[b.block] > now:
            return True
        has_failed_cas: bool = (
            self.last_fail_ret[a.value] > now and self.last_fail_call[a.value] > a.epoch_start
        )
        return self.successor[a.value] < 0 and not has_failed_cas and a.block_start >= b.block_start


@cython.cfunc
def _add_span(spans: list[tuple[int, int]], cut: int64, last: int64) -> None:
    """Append the range `(cut, last)` to `spans`, or extend the last range if that ends at `cut`."""
    is_adjacent: bool = len(spans) > 0 and spans[len(spans) - 1][1] == cut
    spans.append((spans.pop()[0] if is_adjacent else cut, last))
