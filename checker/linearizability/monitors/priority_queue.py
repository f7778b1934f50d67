"""Priority queues into which no value is put twice, without a search.

Lives are those of lifetimes.py. A value may be taken only while no value that comes before it (of
less priority number) is inside; what comes after it does not matter. So go through the values from
the first to come out to the last, those of equal priority together. A *gap* is a moment at which
none of the values so far is surely inside. A value x has to be taken in a gap between `leaving` and
`out`. If there is none, there is no order. Else x is *narrowed*: `leaving` to the first gap from
there on, `out` to the last gap up to there, `inside` to at most that; and with its narrowed life it
counts for the values that come after it. An empty answer needs a gap of all values.

Necessary: whatever is so narrowed is forced, and a value that is surely inside (by its narrowed
life) is inside.

Sufficient, by induction: for any finite set G of gaps of the values so far, these have an order,
each operation at a moment of its time, such that no value is inside at any moment of G. Nothing is
to be shown for no values. For values X of the next priority, and a set G of gaps also of their
narrowed lives, give each x of X a moment to be taken at that is a gap of the values before, and
between two neighbours in G: let g be the last of G up to x.inside (or none), h the next after it.
Then x.leaving is at most h, since else x would be surely inside at h. If x.leaving is after g, take
x at x.leaving; else at g itself, which is up to x.inside and so to x.out; it is after x's put call,
since `leaving` is. Put x in between g and that moment, at the earliest when it is called: that is
at most x.inside and at most the moment it is taken at, by both. Now let the values before have
their order by induction, for G with all these moments added. In it nothing of them is inside when
an x is taken, and values of equal priority do not matter to one another. As for G, no x is inside
at any of it. An empty answer is placed at a gap of all, put into G.

Source: Bouajjani, Enea and Wang 2017 have the bad patterns; the narrowing is ours.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from operator import itemgetter

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.monitors.element_intervals import (
    EMPTY,
    ORDER,
    Clash,
    Cover,
    Item,
    Life,
    chain,
)
from weaklink.checker.models.collections import order

Origins = dict[Item, tuple[Life, int]]  # a life before it was narrowed, and how many come before it


def clash(known: Sequence[Life], empties: Sequence[Task]) -> Clash | None:
    """What contradicts what, or None."""
    narrowed: list[Life] = []
    origins: Origins = {}
    cover = Cover()
    ordered = sorted(((order(life.item.put.value), life) for life in known), key=itemgetter(0))
    for _, equal in groupby(ordered, key=itemgetter(0)):
        lower = len(narrowed)
        for _, life in equal:
            leaving, out = cover.around(life.leaving)[1], cover.around(life.out)[0]
            if leaving >= out:
                covering = _covering(narrowed[:lower], origins, life.leaving, life.out)
                return Clash(ORDER, [life, *covering])
            narrowed.append(Life(life.item, life.put, min(life.inside, out), leaving, out))
            origins[life.item] = life, lower
        for life in narrowed[lower:]:
            cover.add(life.inside, life.leaving)
    if empty := cover.first_inside(empties):
        return Clash(EMPTY, _covering(narrowed, origins, empty.call, empty.ret), (empty,))
    return None


def _covering(narrowed: Sequence[Life], origins: Origins, low: int, high: int) -> list[Life]:
    """Lives that by themselves leave no gap from rank `low` to `high`, both included: a chain of
    narrowed ones, and for each what it was narrowed by."""
    lives: dict[Item, Life] = {}
    todo = [(len(narrowed), low, high)]
    while todo:
        count, low, high = todo.pop()
        for link in chain(narrowed[:count], low, high):
            if link.item in lives:
                continue
            was, lower = origins[link.item]
            lives[link.item] = was
            if link.leaving > was.leaving:
                todo.append((lower, was.leaving, link.leaving - 1))
            if link.inside < was.inside:
                todo.append((lower, link.inside + 1, was.out))
    return list(lives.values())
