"""Find two reads of a sum, such as a counter or a balance, whose difference no updates explain.

Take two reads, of which the first finished before the second began. Each update that did not fail
is then one of these:

- *Certain*: it began after the first read, and was acknowledged before the second began.
- *Excluded*: it was acknowledged before the first read began, or began after the second finished.
- *Possible*: any other. It overlaps a read, or its outcome is unknown.

The second read must exceed the first by the certain updates plus some of the possible ones. Every
linearizable history obeys this rule, so a violation is a proof. Updates of unknown outcome give it
no slack in the other direction: if they only raise the sum, none can explain a drop.

To take nearly linear time, only some pairs are compared:

- Each read with the `NEAR_DISTANCES` reads that finished last before it began.
- Each read with those at `FAR_DISTANCES`, but only against the lowest and highest possible change.
- *Quiet* reads, which overlap no acknowledged update. Whenever one differs from the previous one by
  more than the certain updates, with the reads of the 1st, 2nd, 4th, 8th... latest such change.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

from msgspec import Struct

from weaklink.checker.base.subset_sum import may_add_up
from weaklink.checker.base.violation import name_calls
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.history import Call

NEAR_DISTANCES = (1, 2, 3, 4)
FAR_DISTANCES = (16, 64)
# So many updates that overlap two reads explain almost any change within their range.
MAX_SEARCHED_OVERLAPS = 8
MAX_SHOWN_UPDATES = 5


class Amount(NamedTuple):
    """A call, with what it adds to the sum, or with the sum that it read."""

    call: Call
    value: int


class UnexplainedChange(Struct, frozen=True):
    """Two reads whose difference breaks the rule, and the updates that may lie between them."""

    before: Amount
    after: Amount
    certain: Sequence[Amount]
    possible: Sequence[Amount]

    @property
    def expected(self) -> int:
        """What the second read returns if only the certain updates lie between the two."""
        return self.before.value + sum(update.value for update in self.certain)

    @property
    def lowest(self) -> int:
        """The lowest value that the second read could return."""
        return self.expected + sum(min(0, update.value) for update in self.possible)

    @property
    def highest(self) -> int:
        """The highest value that the second read could return."""
        return self.expected + sum(max(0, update.value) for update in self.possible)

    @property
    def shown_calls(self) -> list[Call]:
        """The calls to draw beside the second read."""
        return [self.before.call, *(update.call for update in self.certain[-MAX_SHOWN_UPDATES:])]

    def describe_expectation(self, noun: str) -> str:
        """Return a clause that says what the second read had to return. `noun` names an update."""
        value = self.after.value
        if self.lowest == self.highest:
            return f"it had to be {self.expected}"
        if value < self.lowest:
            return f"it had to be at least {self.lowest}"
        if value > self.highest:
            return f"it could be at most {self.highest}"
        return f"no choice among {pluralize(len(self.possible), f'uncertain {noun}')} gives that"

    def list_notes(self, subject: str, noun: str) -> list[str]:
        """Return the argument in words. `subject` names the sum, and `noun` an update."""
        second, first, *_ = name_calls(self.after.call, *self.shown_calls)
        start = f"{first} found {self.before.value:,} in {subject}, and finished before {second} "
        if self.certain:
            count = pluralize(len(self.certain), noun)
            if len(self.certain) > MAX_SHOWN_UPDATES:
                count += f" (the last {MAX_SHOWN_UPDATES} are drawn)"
            between = f"Between them, {count} succeeded, which makes {self.expected:,}."
        else:
            between = f"No {noun} lies wholly between them."
        notes = [f"{start}began. {between}"]
        if self.possible:
            notes.append(
                f"Not drawn: {pluralize(len(self.possible), f'uncertain {noun}')}, which got no "
                "answer, or overlapped a read. Each may have taken effect between the reads, once."
            )
        expectation = self.describe_expectation(noun)
        return [*notes, f"{second} found {self.after.value:,}, but {expectation}."]


class _Read(Struct, frozen=True):
    """A read, with what the comparisons need.

    Attributes:
        excess: Its value, minus the updates that were acknowledged before it began.
        overlapping: The amounts of the acknowledged updates that overlap it, by their indices.
        unknown_count: How many updates of unknown outcome had begun when it finished.
    """

    read: Amount
    excess: int
    overlapping: dict[int, int]
    unknown_count: int


class _Comparison:
    """Compares the reads of one sum."""

    def __init__(self, updates: Sequence[Amount], reads: Sequence[Amount]) -> None:
        unknown = [update for update in updates if update.call.is_indeterminate]
        unknown.sort(key=lambda update: update.call.invoke.time)
        self._unknown_starts = [update.call.invoke.time for update in unknown]
        self._unknown = [update.value for update in unknown]
        self._unknown_drops = list(accumulate((min(0, n) for n in self._unknown), initial=0))
        self._unknown_rises = list(accumulate((max(0, n) for n in self._unknown), initial=0))
        self._reads = self._summarize([update for update in updates if update.call.is_ok], reads)
        self._ends = [read.read.call.end_time for read in self._reads]

    def _summarize(self, acked: Sequence[Amount], reads: Sequence[Amount]) -> list[_Read]:
        """Return a `_Read` for each read, in the order of their completion."""
        acked = sorted(acked, key=lambda update: update.call.end_time)
        ends = [update.call.end_time for update in acked]
        sums = list(accumulate((update.value for update in acked), initial=0))
        starts = [update.call.invoke.time for update in acked]
        earliest_starts = list(accumulate(reversed(starts), min))[::-1]  # From each position on.
        summaries = []
        for read in sorted(reads, key=lambda read: read.call.end_time):
            end = read.call.end_time
            first = bisect_left(ends, read.call.invoke.time)
            candidates = range(first, bisect_right(earliest_starts, end))
            overlapping = {i: acked[i].value for i in candidates if starts[i] <= end}
            unknown_count = bisect_right(self._unknown_starts, end)
            summaries.append(_Read(read, read.value - sums[first], overlapping, unknown_count))
        return summaries

    def find_conflict(self) -> tuple[Amount, Amount] | None:
        """Return the first pair of reads that breaks the rule, if any."""
        for before, after, is_searched in self._select_pairs():
            if not self._is_explained(before, after, is_searched):
                return before.read, after.read
        return None

    def _select_pairs(self) -> Iterator[tuple[_Read, _Read, bool]]:
        """Yield pairs whose excesses differ, and whether to search the subsets of their updates."""
        distances = (*NEAR_DISTANCES, *FAR_DISTANCES)
        levels: list[_Read] = []  # The last quiet read before each change of the excess.
        for read in self._reads:
            start = read.read.call.invoke.time
            finished = bisect_left(self._ends, start)
            for distance in distances:
                if distance <= finished and self._reads[finished - distance].excess != read.excess:
                    yield self._reads[finished - distance], read, distance in NEAR_DISTANCES
            if read.overlapping:
                continue
            if levels and levels[-1].excess == read.excess:
                levels[-1] = read
                continue
            for power in range(len(levels).bit_length()):
                earlier = levels[-(2**power)]
                if earlier.read.call.end_time < start and earlier.excess != read.excess:
                    yield earlier, read, True
            levels.append(read)

    def _is_explained(self, before: _Read, after: _Read, is_searched: bool) -> bool:
        # The second excess omits an update that finished between the starts of the reads, whereas
        # the first may include it.
        amounts = [-n for i, n in before.overlapping.items() if i not in after.overlapping]
        amounts += after.overlapping.values()
        change = after.excess - before.excess
        if change in amounts:  # Most often, one update explains it.
            return True
        count = after.unknown_count
        lowest = self._unknown_drops[count] + sum(n for n in amounts if n < 0)
        highest = self._unknown_rises[count] + sum(n for n in amounts if n > 0)
        if not lowest <= change <= highest:
            return False
        if not is_searched or len(amounts) > MAX_SEARCHED_OVERLAPS:
            return True
        return may_add_up(amounts, change) or may_add_up(amounts + self._unknown[:count], change)


def find_unexplained_change(
    updates: Sequence[Amount], reads: Sequence[Amount]
) -> UnexplainedChange | None:
    """Return the first violation among the successful `reads` of one sum, if there is one."""
    conflict = _Comparison(updates, reads).find_conflict()
    if conflict is None:
        return None
    before, after = conflict
    certain = []
    possible = []
    for update in updates:
        call = update.call
        if call.is_failed or call.invoke.time > after.call.end_time:
            continue
        if call.is_ok and call.end_time < before.call.invoke.time:
            continue
        began_later = call.invoke.time > before.call.end_time
        if call.is_ok and began_later and call.end_time < after.call.invoke.time:
            certain.append(update)
        else:
            possible.append(update)
    return UnexplainedChange(before, after, certain, possible)
