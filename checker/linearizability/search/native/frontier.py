"""A walk: the frontier search (checker/linearizability/search/frontier.py) as a kernel, for keys
with few states.

That file has the five rules and their proofs. Here a configuration is a row of words (rows.py), and
the model is the table `next[state, class]`. A walk stops when it has looked at so many
configurations, or has come to a given step, and can go on later: all that it knows is in arrays.

Where the frontier has more than `most` rows after a step, a walk either *cuts* it, which keeps the
best rows (what it then finds is an order, but dying proves nothing), or *joins* rows (what it then
finds proves nothing, but dying proves that there is no order). To join two rows of the same state
and finished updates is to take both their satisfied observers and settled writes, and only the
writes and unknown updates that both have used: by R5 that row makes both superfluous, so the walk
goes on with no fewer completions than before. Within a step in which too many are looked at, a
walk that cuts gives up the rest, and one that joins makes them coarser.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Any, NamedTuple

import numpy as np
from msgspec import Struct

from weaklink.checker.base.jit import machine_code
from weaklink.checker.linearizability.search.common import BYTES_A_CONFIGURATION, Meter, Progress
from weaklink.checker.linearizability.search.native.config_set import (
    GONE,
    ONE,
    STATE,
    copy,
    count,
    insert,
    join,
    pop,
    push,
)
from weaklink.checker.linearizability.search.native.tables import (
    CROSSING,
    MAY,
    MUST,
    Key,
    Steps,
    open_at,
)
from weaklink.checker.models.base import BLIND, OBSERVER, UPDATE

DONE, DEAD, STOPPED, FULL = range(4)  # how a walk ends: past the last step, with no row left, ...
CUT, JOIN = 0, 1  # what is done to a frontier of too many rows
LOOKS = 64  # configurations looked at in a step, for each row of the frontier, which are too many
NARROW = 8  # rows of a walk that cuts, which is content with so many; a wider one chooses from more
SLICE = 20_000  # configurations looked at between two times that a search can be stopped
EACH_RUN = 64  # what a call of the kernel takes in any case, in configurations
FIRST_ROOM = 256  # rows
MOST_MARKED, WIDEST_MARKED = 32, 16  # frontiers that are remembered on the way, and their rows
ALL = 1 << 40  # more than there can be

# Where a walk is: the places of `Room.at`
STEP, CALLED, FRONT, IS_WITHIN, KEPT, QUEUED, HEAPED, LOSS, LOOKED, SPENT = range(10)
MOST, MOST_AT, MARKED, UPDATES, BLINDS, REOPEN, TURN, PLACES = range(10, 18)
ANY = -1  # as a state of `Room.masks`
_BASE = 1 << 29  # makes every rank positive
_EACH = 1 << 14  # an observer satisfied is worth more than any number of tasks used


class Room(NamedTuple):
    """All that a walk knows. First, where it is `at`, and what is open there:

    - `masks[kind, state]`: the open tasks of that kind which are legal in that state. For the state
      ANY: all observers, and the blind tasks that will return.
    - `groups`: the open tasks of a class that are no observers are a list, by return. Crossing ones
      have a list of their own, since R2 cannot swap what may never be taken for what must be. Of
      each list: its first bit (-1: it is empty), and its place in `names`.
    - `names`: the lists that are not empty, those of updates and those of blind tasks.
    - `slots`: of each bit the next one of its list (-1: none), its `order`, and its `must`.
    - `tasks`: where a walk begins anew, the at[REOPEN] tasks that are open there.

    Then the rows: the `front`, those `kept` for the next one, and the `queue` of those to search
    from, with two hash tables (`heads`) and a `heap`. `counts` is for sorting rows by their worth.
    `marks` are frontiers that were passed, and `places` the step, rows and loss of each.
    """

    at: Any
    masks: Any
    groups: Any
    names: Any
    slots: Any
    tasks: Any
    counts: Any
    places: Any
    marks: Any
    front: Any
    kept: Any
    queue: Any
    heads: Any
    heap: Any


class Mark(Struct, frozen=True):
    """A frontier to begin from: these `rows` at step `k`. `loss` if some were cut off, `crossing`
    if it is of a window: then what is open there may have happened before."""

    k: int
    rows: Any
    loss: bool = False
    crossing: bool = False


class Pace:
    """When a search is to stop for a moment, and how much memory it may take."""

    def __init__(self, meter: Meter) -> None:
        self.left = SLICE  # of the work of this slice
        self._meter, self._held = meter, 0

    @property
    def free(self) -> int:
        """The bytes that other searches leave."""
        return (self._meter.limit - self._meter.held + self._held) * BYTES_A_CONFIGURATION

    def spend(self, work: int, bytes_: int = 0) -> Iterator[int]:
        """Count work that took so much memory. If the slice is over, yield as a search does."""
        self.left -= work
        if self.left <= 0:
            self.left, self._held = SLICE, bytes_ // BYTES_A_CONFIGURATION
            yield self._held


class Walk:
    """Walks over one key, one after the other."""

    def __init__(self, key: Key) -> None:
        self.last = len(key.returns)
        self.spent = 0  # what the last `go` has looked at
        self._key = key
        self._width = max(1, -(-key.bits // 64))
        self._room = room(len(key.next), len(key.kinds), key.bits, FIRST_ROOM)
        self._at = self._room.at
        self._crossing: Any = []
        self.begin(self.window(0))

    @property
    def step(self) -> int:
        """The return at which the walk is; where it is dead, that after the one it died at."""
        return int(self._at[STEP])

    @property
    def loss(self) -> bool:
        """Whether rows have been cut off or joined."""
        return bool(self._at[LOSS])

    @property
    def bytes(self) -> int:
        """The memory that the configurations take."""
        return int(3 * (self._room.front.nbytes + self._room.heap.nbytes))

    def mark(self) -> Mark:
        """Where the walk is, between two steps."""
        return Mark(self.step, self._room.front[: self._at[FRONT]].copy(), self.loss)

    def marks(self) -> list[Mark]:
        """Where the last `go` has been in every so many steps."""
        places = self._room.places[: self._at[MARKED]].tolist()
        marks = zip(places, self._room.marks[: len(places)].copy(), strict=True)
        return [Mark(k, words[:rows], bool(loss)) for (k, rows, loss), words in marks]

    def window(self, k: int) -> Mark:
        """Every configuration that there could be before step k, and more: any state, all observers
        satisfied, all writes settled, none used, and each open update of which it is not known
        whether it has happened. For step 0, the beginning of the history.

        Proof that each configuration there is has no completion that one of these has not (compare
        R5): take the row of the same state. Observers that are satisfied are skipped. A write that
        has been used lets its return pass, being settled, and so does an update that has happened,
        being CROSSING. What the completion linearizes is unused here, too.
        """
        key = self._key
        rows = np.zeros((len(key.next) if k else 1, 3 * self._width + 2), np.uint64)
        if k:
            rows[:, STATE] = np.arange(len(rows))
            for slot in key.slot[open_at(key, k, key.called[k - 1])].tolist():
                rows[:, self._width + (slot >> 6)] |= np.uint64(1 << (slot & 63))
        return Mark(k, rows, loss=k > 0, crossing=k > 0)

    def begin(self, mark: Mark) -> None:
        """Continue from a mark."""
        key, at = self._key, self._at
        at[:TURN] = 0
        at[STEP], at[FRONT], at[LOSS] = mark.k, len(mark.rows), mark.loss
        self._room.masks[:], self._room.groups[:] = 0, -1
        if mark.k or len(self._crossing):
            at[CALLED] = key.called[mark.k - 1] if mark.k else 0
            opened = open_at(key, mark.k, at[CALLED])
            key.must[self._crossing] = MUST
            is_crossing = (key.kinds[key.class_of[opened]] == UPDATE) & (key.must[opened] == MUST)
            self._crossing = opened[is_crossing & mark.crossing]
            key.must[self._crossing] = CROSSING
            self._room.tasks[: len(opened)], at[REOPEN] = opened, len(opened)
        while len(self._room.front) < len(mark.rows):
            self._grow()
        self._room.front[: len(mark.rows)] = mark.rows

    def run(self, limit: int, until: int, most: int, way: int, bytes_: int, every: int = 0) -> int:
        """Walk on to a step; see `walk`. FULL where that would take more bytes."""
        while True:
            end: int = machine_code(walk)(limit, until, every, most, way, self._key, self._room)
            if end != FULL or 3 * self.bytes > bytes_:
                return end
            self._grow()

    def go(
        self, until: int, most: int, way: int, pace: Pace, looks: int = ALL, every: int = 0
    ) -> Generator[int, None, int]:
        """Run to a step, with a yield now and then; STOPPED after about `looks` configurations.
        Where `every` is not 0, a mark is kept in `every` so many steps."""
        self.spent = self._at[MARKED] = 0
        end = STOPPED
        while end == STOPPED and self.spent < looks:
            end = self.run(min(pace.left, looks - self.spent), until, most, way, pace.free, every)
            spent = int(self._at[SPENT])
            self.spent += spent
            yield from pace.spend(spent + EACH_RUN, self.bytes)
        return end

    def tell(self, progress: Progress, steps: Steps) -> None:
        """Tell how far it has come; it must not have joined rows. `steps` are those of its key."""
        at = self._at
        progress.looked(steps, int(at[MOST_AT]), int(at[MOST]))
        progress.looked(steps, min(self.step, self.last - 1), int(at[LOOKED]))
        progress.passed(steps, self.step if at[FRONT] else self.step - 1)

    def _grow(self) -> None:
        """Make room for twice as many rows. A step that was begun is begun again."""
        old = self._room.front
        self._room = self._room._replace(**_rows(2 * len(old), old.shape[1]))
        self._room.front[: len(old)] = old
        self._at[IS_WITHIN] = 0


def room(states: int, classes: int, bits: int, rows: int) -> Room:
    """Room for walks over a key. `rows` must be a power of two."""
    width = max(1, -(-bits // 64))
    return Room(
        at=np.zeros(PLACES, np.int64),
        masks=np.zeros((3, states + 1, width), np.uint64),
        groups=np.zeros((2 * classes, 2), np.int32),
        names=np.zeros((2, 2 * classes), np.int32),
        slots=np.zeros((bits, 3), np.int32),
        tasks=np.zeros(bits, np.int64),
        counts=np.zeros(448 * width + 1, np.int64),
        places=np.zeros((MOST_MARKED, 3), np.int64),
        marks=np.zeros((MOST_MARKED, WIDEST_MARKED, 3 * width + 2), np.uint64),
        **_rows(rows, 3 * width + 2),
    )


def _rows(rows: int, words: int) -> dict[str, Any]:
    sets = {name: np.zeros((rows, words), np.uint64) for name in ("front", "kept", "queue")}
    return {**sets, "heads": np.zeros((2, rows), np.int64), "heap": np.zeros(rows, np.int64)}


# The kernel. Its parts are given only the arrays that they need, which is sooner compiled.


def walk(limit: int, until: int, every: int, most: int, way: int, key: Key, room: Room) -> int:
    """Go on to step `until`, looking at no more than about `limit` configurations, and remember a
    frontier in `every` so many steps (0: none). at[SPENT] says how much work it was. Returns DONE,
    DEAD (the step before at[STEP] leaves no row), STOPPED or FULL (more room is needed)."""
    at, masks, groups, names, slots, tasks, counts, places, marks = room[:9]
    front, kept, queue, heads, heap = room[9:]
    kept_heads, queue_heads = heads[0], heads[1]
    width, classes = masks.shape[2], len(key.kinds)
    full = len(front) - len(slots) - 2  # rows, to which one configuration may add too many
    enough = most if most <= NARROW else 2 * most
    at[SPENT] = 0
    while at[STEP] < until:
        step = at[STEP]
        x = np.int64(key.returns[step])
        kind, its_slot = key.kinds[key.class_of[x]], key.slot[x]
        word, bit = its_slot >> 6, ONE << np.uint64(its_slot & 63)
        # which part of a row says that it is linearized: `good`, `used` or `done`
        part = 1 if kind == OBSERVER else 2 if kind == BLIND or key.must[x] != MUST else 0
        if not at[IS_WITHIN]:
            if at[SPENT] >= limit:
                return STOPPED
            if at[FRONT] > full:
                return FULL
            if every and step % every == 0:
                _mark(at, front, places, marks)
            for i in range(-at[REOPEN], key.called[step] - at[CALLED]):
                task = tasks[at[REOPEN] + i] if i < 0 else at[CALLED] + i
                _open(task, at, key, masks, groups, names, slots)
                if i >= 0 and key.kinds[key.class_of[task]] == OBSERVER:
                    _observe(key.slot[task], front, at[FRONT], masks)
            at[REOPEN], at[CALLED] = 0, key.called[step]
            at[SPENT] += 1 + (at[FRONT] >> 3)
            if at[FRONT] > most or not _pass(front, at[FRONT], part, word, bit):
                _part(at, part, word, bit, masks, front, kept, queue, heads, heap)
        while at[IS_WITHIN] and at[HEAPED] > 0:
            if at[SPENT] >= limit:
                return STOPPED
            if way == CUT and (at[KEPT] >= enough or at[LOOKED] >= LOOKS * most):
                at[LOSS] = 1
                break
            if at[QUEUED] > full or at[KEPT] > full:
                return FULL
            j = pop(heap, at[HEAPED])
            at[HEAPED] -= 1
            if queue[j, STATE] == GONE:
                continue
            at[SPENT] += 1 + ((at[UPDATES] + at[BLINDS]) >> 3)
            at[LOOKED] += 1
            state = np.int64(queue[j, STATE])
            updates = at[UPDATES] if _can_update(state, queue, j, masks) else 0
            for g in range(updates + at[BLINDS]):
                is_blind = g >= updates
                name = names[1, g - updates] if is_blind else names[0, g]
                c = name if name < classes else name - classes
                after = np.int64(key.landing[c] if is_blind else key.next[state, c])
                if after < 0:
                    continue
                i = _candidate(np.int64(groups[name, 0]), queue, j, slots)
                if i < 0 or (is_blind and i != its_slot and not _is_useful(after, queue, j, masks)):
                    continue
                n = at[QUEUED]
                copy(queue, j, queue, n)
                for w in range(width):
                    queue[n, width + w] |= masks[OBSERVER, after, w]
                    if is_blind:
                        queue[n, width + w] |= masks[BLIND, ANY, w]  # R3
                queue[n, STATE] = after
                first = 2 * width if is_blind or slots[i, 2] != MUST else 0
                queue[n, first + (i >> 6)] |= ONE << np.uint64(i & 63)
                if way == JOIN and at[LOOKED] >= LOOKS * most:
                    at[LOSS] = 1
                    _coarsen(queue, n, word, bit, masks)
                if i == its_slot or (kind == OBSERVER and queue[n, width + word] & bit != 0):
                    copy(queue, n, kept, at[KEPT])
                    looked = insert(kept, kept_heads, at[KEPT], at[TURN])
                    at[KEPT] += looked > 0
                else:
                    looked = insert(queue, queue_heads, n, at[TURN])
                    if looked > 0:
                        _enqueue(at, queue, heap, masks)
                at[SPENT] += abs(looked) >> 4  # long chains make an insertion slow
        if at[IS_WITHIN]:
            if at[LOOKED] > at[MOST]:
                at[MOST], at[MOST_AT] = at[LOOKED], step
            _end_step(at, part, word, bit, most, way, counts, front, kept, kept_heads)
        _close(x, at, key, masks, groups, names, slots)
        at[STEP] += 1
        if at[FRONT] == 0:
            return DEAD
    return DONE


def _flip(task: Any, key: Key, masks: Any) -> Any:
    """Set a task's bit in the masks, or clear it again. Returns its list; -1 for an observer."""
    c, slot = key.class_of[task], key.slot[task]
    kind, word, bit = key.kinds[c], slot >> 6, ONE << np.uint64(slot & 63)
    if key.must[task] != MAY:
        masks[kind, ANY, word] ^= bit
    for state in range(0 if kind == BLIND else len(key.next)):
        masks[kind, state, word] ^= bit * np.uint64(key.next[state, c] >= 0)
    return -1 if kind == OBSERVER else c + len(key.kinds) * (key.must[task] == CROSSING)


def _open(task: Any, at: Any, key: Key, masks: Any, groups: Any, names: Any, slots: Any) -> None:
    """Put a task among those that are open."""
    name = _flip(task, key, masks)
    if name < 0:
        return
    slot, order, i = key.slot[task], key.order[task], groups[name, 0]
    slots[slot, 1], slots[slot, 2] = order, key.must[task]
    if i < 0:
        line = 1 if key.kinds[key.class_of[task]] == BLIND else 0
        groups[name, 1], names[line, at[UPDATES + line]] = at[UPDATES + line], name
        at[UPDATES + line] += 1
    if i < 0 or slots[i, 1] > order:
        slots[slot, 0], groups[name, 0] = i, slot
        return
    while slots[i, 0] >= 0 and slots[slots[i, 0], 1] < order:
        i = slots[i, 0]
    slots[slot, 0], slots[i, 0] = slots[i, 0], slot


def _close(task: Any, at: Any, key: Key, masks: Any, groups: Any, names: Any, slots: Any) -> None:
    """Take out the task that has returned: the first of its list."""
    name = _flip(task, key, masks)
    if name < 0:
        return
    groups[name, 0] = slots[key.slot[task], 0]
    if groups[name, 0] < 0:
        line = 1 if key.kinds[key.class_of[task]] == BLIND else 0
        at[UPDATES + line] -= 1
        last, place = names[line, at[UPDATES + line]], groups[name, 1]
        names[line, place], groups[last, 1] = last, place


def _observe(slot: int, words: Any, rows: int, masks: Any) -> None:
    """Satisfy an observer that was just called in each row whose state allows it (R1)."""
    word, bit = slot >> 6, ONE << np.uint64(slot & 63)
    for j in range(rows):
        words[j, masks.shape[2] + word] |= masks[OBSERVER, words[j, STATE], word] & bit


def _pass(words: Any, rows: int, part: int, word: int, bit: Any) -> bool:
    """Let a task return from all rows where all let it; whether they do. Those of which no one
    makes another superfluous stay so: they differ in nothing but what they differed in."""
    width = words.shape[1] // 3
    for j in range(rows):
        is_alike = not (words[j, width + word] ^ words[0, width + word]) & bit
        if not (is_alike and words[j, part * width + word] & bit):
            return False
    for j in range(rows):
        for w in range(3):
            words[j, w * width + word] &= ~bit
    return True


def _part(
    at: Any, part: int, word: int, bit: Any, masks: Any, front: Any, kept: Any, queue: Any,
    heads: Any, heap: Any,
) -> None:  # fmt: skip
    """Begin a step. Part the rows into those that may let the task return as they are, and those to
    search from; one in which it is settled (R3) is both."""
    width = masks.shape[2]
    at[TURN] += 1
    at[KEPT] = at[QUEUED] = at[HEAPED] = at[LOOKED] = 0
    for j in range(at[FRONT]):
        is_in = front[j, part * width + word] & bit != 0
        if is_in or front[j, width + word] & bit != 0:
            copy(front, j, kept, at[KEPT])
            at[KEPT] += insert(kept, heads[0], at[KEPT], at[TURN]) > 0
        if not is_in:
            copy(front, j, queue, at[QUEUED])
            if insert(queue, heads[1], at[QUEUED], at[TURN]) > 0:
                _enqueue(at, queue, heap, masks)
    at[IS_WITHIN] = 1


def _enqueue(at: Any, queue: Any, heap: Any, masks: Any) -> None:
    """Queue the next row. Those come first that have satisfied many observers with few tasks."""
    j, rank, width = at[QUEUED], _BASE, masks.shape[2]
    for w in range(width):
        rank += count(queue[j, 2 * width + w])
        rank -= count(queue[j, width + w] & masks[OBSERVER, ANY, w]) * _EACH
    push(heap, at[HEAPED], rank, j)
    at[QUEUED] += 1
    at[HEAPED] += 1


def _candidate(i: Any, words: Any, j: int, slots: Any) -> Any:
    """The first bit of a list, from bit i on, that row j has not taken, or -1 (R2)."""
    used = 2 * (words.shape[1] // 3)
    while i >= 0 and (words[j, i >> 6] | words[j, used + (i >> 6)]) >> np.uint64(i & 63) & ONE:
        i = slots[i, 0]
    return i


def _can_update(state: Any, words: Any, j: int, masks: Any) -> bool:
    """Whether an open update is legal in a state, of those that row j has not taken."""
    width = masks.shape[2]
    for w in range(width):
        if masks[UPDATE, state, w] & ~(words[j, w] | words[j, 2 * width + w]):
            return True
    return False


def _is_useful(state: Any, words: Any, j: int, masks: Any) -> bool:
    """Whether a blind task that leads to this state newly satisfies an observer or enables an
    update (R4)."""
    width = masks.shape[2]
    for w in range(width):
        if masks[OBSERVER, state, w] & ~words[j, width + w]:
            return True
    return _can_update(state, words, j, masks)


def _coarsen(words: Any, j: int, word: int, bit: Any, masks: Any) -> None:
    """Make a row into one that makes it superfluous (R5), and many others: all open observers are
    satisfied and all writes settled, but for the task that must return, and nothing is used."""
    width = masks.shape[2]
    was = words[j, width + word] & bit
    for w in range(width):
        words[j, width + w] |= masks[OBSERVER, ANY, w] | masks[BLIND, ANY, w]
        words[j, 2 * width + w] = 0
    words[j, width + word] = (words[j, width + word] & ~bit) | was


def _end_step(
    at: Any, part: int, word: int, bit: Any, most: int, way: int, counts: Any, front: Any,
    kept: Any, heads: Any,
) -> None:  # fmt: skip
    """End a step: the task has returned, its bit is free for another, and the frontier is what was
    kept. Only of a task that may have been settled there are rows that differ in this bit, and so
    some that another makes superfluous without it."""
    at[TURN] += 1
    rows: Any = np.int64(0)  # a literal would have all that takes it compiled once more
    for j in range(at[KEPT]):
        if kept[j, STATE] != GONE:
            copy(kept, j, front, rows)
            for w in range(3):
                front[rows, w * (front.shape[1] // 3) + word] &= ~bit
            rows += part < 2 or insert(front, heads, rows, at[TURN]) > 0
    if part == 2:
        inserted, rows = rows, np.int64(0)
        for j in range(inserted):
            if front[j, STATE] != GONE:
                copy(front, j, front, rows)
                rows += 1
    if rows > most:
        at[LOSS] = 1
        if way == CUT:
            rows = _best(front, rows, most, counts)
        near: Any = np.int64(1)
        while rows > most and near < 1024:
            at[TURN] += 1
            rows = join(front, heads, rows, near, at[TURN])
            near *= 2
    at[FRONT], at[IS_WITHIN] = rows, 0


def _best(words: Any, rows: int, most: int, counts: Any) -> Any:
    """Keep the `most` rows that are worth most. Returns how many are kept."""
    for worth in range(len(counts)):
        counts[worth] = 0
    for j in range(rows):
        counts[_worth(words, j)] += 1
    lowest, left = len(counts) - 1, most
    while counts[lowest] < left:
        left -= counts[lowest]
        lowest -= 1
    taken: Any = np.int64(0)
    for j in range(rows):
        worth = _worth(words, j)
        if worth > lowest or (worth == lowest and left > 0):
            left -= worth == lowest
            copy(words, j, words, taken)
            taken += 1
    return taken


def _worth(words: Any, j: int) -> Any:
    """How much a row has behind it, from 0 to 448 a word: updates finished, observers satisfied,
    and few tasks used."""
    width = words.shape[1] // 3
    worth = 64 * width
    for w in range(width):
        worth += 4 * count(words[j, w]) + 2 * count(words[j, width + w])
        worth -= count(words[j, 2 * width + w])
    return worth


def _mark(at: Any, words: Any, places: Any, marks: Any) -> None:
    """Remember the frontier, if there is room for it and the step was not begun before."""
    n, rows = at[MARKED], at[FRONT]
    if n < len(places) and rows <= marks.shape[1] and (n == 0 or places[n - 1, 0] != at[STEP]):
        places[n, 0], places[n, 1], places[n, 2] = at[STEP], rows, at[LOSS]
        for j in range(rows):
            copy(words, j, marks[n], j)
        at[MARKED] += 1
