"""Each session's requests in their order (a chain), and what each does to a state of the search.

A state is a sorted tuple of places with what they hold: registers with their values, or paths with
their znodes. Values in it are names (op_queries.name_of), so that 1 is not True.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import Unfit, greatest_before, grouped, is_list, name_of
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.zookeeper import reply
from weaklink.checker.zookeeper.request import BY_TREE, READ, READS, Request, what
from weaklink.checker.zookeeper.tree import EMPTY, Tree, flags_of, makes_ephemeral, parts_of
from weaklink.harness.history import formatting

REGISTER = frozenset({"read", "write", "cas", "sync"})
OBSERVERS = READS | {"sync"}

Held = tuple[Hashable, Any]  # a place (a register, or a znode's path) and a value there
State = tuple[tuple[Any, Any], ...]


class Link(Struct, frozen=True, gc=False):
    """One request as the search sees it. `must` says that it certainly has a place in the order.

    It can only be taken where the value is the one that it `expects`, and not the one that it
    `missed`. `written` are the values that it writes, at the place None for a create whose path
    nobody knows. `update` is what a tree is to do. `needs` says of other chains how many of their
    links must come before it.
    """

    request: Request
    must: bool
    expects: Held | None = None
    missed: Held | None = None
    written: Sequence[Held] = ()
    update: tuple[str, Any] | None = None
    needs: Sequence[tuple[int, int]] = ()

    @property
    def observes(self) -> bool:
        """Whether it never changes anything."""
        return self.update is None or self.request.is_failed


class Chains:
    """The requests that tell something, in `chains`. Raises Unfit.

    Within a session, requests with a number (seq) are in the order of these, those without one of
    the same process in the order of the file, and others in real time. A request whose session
    nobody was told belongs to its process alone. With `real_time`, whatever had returned before an
    update (or a sync) was called comes before it; nothing is asked of reads there.

    `writers` has, by place and value, the links (chain, link) that write it. `is_plain` says that
    there are only registers; else these are the znodes /k<key>.
    """

    def __init__(self, requests: Sequence[Request], *, real_time: bool) -> None:
        self.is_plain = all(r.f in REGISTER for r in requests)
        self.initial: State = () if self.is_plain else EMPTY
        # A register's place is a tuple, since the place None stands for any.
        made = (_link(r, (name_of(r.key),) if self.is_plain else r.path) for r in requests)
        groups = grouped(filter(None, made), _chain_of).values()
        lists = [sorted(links, key=lambda link: link.request.seq or 0) for links in groups]
        self.chains = _ordered(lists + _ends(lists), real_time)
        self._due = [_next_musts(chain) for chain in self.chains]
        self.writers: dict[Held, list[tuple[int, int]]] = {}
        for c, chain in enumerate(self.chains):
            for i, link in enumerate(chain):
                for written in link.written:
                    self.writers.setdefault(written, []).append((c, i))

    def due(self, fronts: Sequence[int]) -> list[Link]:
        """Of each chain, the first link from its front on that must have a place."""
        return [link for due, i in zip(self._due, fronts, strict=True) if (link := due[i])]

    def shown(self, link: Link) -> Held | None:
        """The value that a link has certainly seen, unless that may be written at any place."""
        seen = link.expects
        return seen if seen and link.must and (None, seen[1]) not in self.writers else None

    def holds(self, state: State, held: Held) -> bool:
        """Whether a place has this value. One that is not there has None."""
        there = dict(state).get(held[0])
        return bool(held[1] == (there if self.is_plain else there and there.data))

    def step(self, state: State, link: Link) -> State | None:
        """The state after a link; None if it cannot have gone like that."""
        r = link.request
        if link.expects and not self.holds(state, link.expects):
            return None
        if link.missed and self.holds(state, link.missed):
            return None
        if r.f in REGISTER and link.observes:
            return state
        if self.is_plain:
            values = dict([*state, *link.written])
            return tuple(sorted((held for held in values.items() if held[1] is not None), key=repr))
        tree = Tree(state)
        if link.update is None:
            differences = reply.of_read(r, r.path or "", tree)
        else:
            done = tree.apply(*link.update, 0, session(r), None)
            if done.code and not link.must:
                return None
            differences = reply.of_update(r, *link.update, done)
        # An answer of another form says nothing, and data was compared by its name.
        if link.must and any(one.kind not in (reply.FORM, reply.DATA) for one in differences):
            return None
        return state if link.observes else tuple(sorted(tree.znodes.items()))


def session(r: Request) -> Hashable:
    """The name of a request's session; where none was told, its process."""
    return r.session if r.session is not None else ("process", r.invoke.process)


def _chain_of(link: Link) -> Hashable:
    r = link.request
    return session(r), r.invoke.process if r.session is None or r.seq is None else None


def _link(r: Request, place: Hashable) -> Link | None:
    """The request as a link; None if it tells nothing, or has certainly not taken effect."""
    must = not r.is_unsure
    if r.f == "cas" and r.is_failed and r.code == "precondition-failed":
        if r.seen is UNSET:
            return Link(r, must, missed=(place, name_of(r.value[0])))
        return Link(r, must, (place, name_of(r.seen)))
    if r.is_failed and (r.code not in BY_TREE or r.f in REGISTER or r.f == "close"):
        return None
    if r.f in OBSERVERS:
        return _observer(r, place) if must else None
    if r.f == "close":
        return Link(r, must, update=("closeSession", session(r)))
    if r.f in ("write", "cas"):
        new = place, name_of(r.update[1][1])
        old = (place, name_of(r.value[0])) if r.f == "cas" else None
        return Link(r, must, old, written=[new], update=("put", new))
    parts = [
        (f, part[0], name_of(part[1]), *part[2:]) if f in ("create", "setData") else (f, *part)
        for f, part in parts_of(r.f, r.value)
    ]
    update = r.f, parts if r.f == "multi" else parts[0][1:]
    written = [
        (reply.created_path(told) if f == "create" and "s" in flags_of(part) else part[0], part[1])
        for f, part, told in reply.answered_parts(*update, r.result if must else None)
        if f in ("create", "setData") and not r.is_failed
    ]
    return Link(r, must, written=written, update=update)


def _observer(r: Request, place: Hashable) -> Link:
    if r.is_failed or r.f in ("exists", "sync"):
        return Link(r, True)
    if r.f == "read":
        return Link(r, True, (place, name_of(r.result)))
    if not is_list(r.result, 2) or (r.f == "getChildren" and not is_list(r.result[0])):
        raise Unfit(f"operation {r.at}: {what(r)}: no such answer ({formatting.value(r.result)})")
    return Link(r, True, (place, name_of(r.result[0])) if r.f == "getData" else None)


def _ends(lists: Sequence[Sequence[Link]]) -> list[list[Link]]:
    """A session that made ephemerals may end without being asked to: once; or as often as it made
    some, where nobody was told which session it was. Each end is a close that is called last."""
    done = (link.request for links in lists for link in links if not link.observes)
    ends = []
    for owner, makers in grouped((r for r in done if makes_ephemeral(*r.update)), session).items():
        last = replace(makers[0].invoke, time=FOREVER)
        close = replace(makers[0], invoke=last, completion=None, f="close", call=FOREVER)
        end = Link(close, False, update=("closeSession", owner))
        ends.append([end] * (len(makers) if close.session is None else 1))
    return ends


def _ordered(lists: Sequence[Sequence[Link]], real_time: bool) -> list[list[Link]]:
    """The links, each with what must come before it: all that had returned before its call, in the
    chains that it waits for. An end waits for its own session alone, if that is known."""
    count = {link.request.at: i for links in lists for i, link in enumerate(links, 1) if link.must}
    returned = [
        greatest_before((link.request for link in links if link.must), lambda r: count[r.at])
        for links in lists
    ]
    kin = grouped(range(len(lists)), lambda c: session(lists[c][0].request))

    def needing(link: Link, own: int) -> Link:
        r = link.request
        others: Sequence[int] = [c for c in kin[session(r)] if c != own]
        if r.call == FOREVER:
            others = () if r.session is None else others
        elif real_time and r.kind != READ:
            others = range(len(lists))
        needs = [(c, count[last.at]) for c in others if (last := returned[c](r))]
        return replace(link, needs=needs)

    return [[needing(link, c) for link in links] for c, links in enumerate(lists)]


def _next_musts(chain: Sequence[Link]) -> list[Link | None]:
    """For each place in a chain and its end, the next link that must have a place in the order."""
    nexts: list[Link | None] = [None]
    for link in reversed(chain):
        nexts.append(link if link.must else nexts[-1])
    return nexts[::-1]
