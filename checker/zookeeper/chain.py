"""Each session's requests in their order (a chain), and the two models that a search tries them on.

The models are `Registers`, and `Trees` of znodes. Their states are immutable and hashable. Values
in them are names (checker.calls.name_of), so that 1 is not True.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Mapping, Sequence
from itertools import accumulate
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.calls import Unfit, grouped, name_of
from weaklink.checker.encode.tasks import FOREVER
from weaklink.checker.zookeeper.request import BY_TREE, READ, READS, Request, what
from weaklink.checker.zookeeper.tree import EMPTY, Tree, flags_of, makes_ephemeral, parts_of

REGISTER = frozenset({"read", "write", "cas", "sync"})
OBSERVERS = READS | {"not", "sync"}
ON_REGISTERS = frozenset({"read", "write", "cas", "not"})

Held = tuple[Hashable, Any]  # a place (a register, or a znode's path) and a value there
State = Any  # of a model


class Link(Struct, frozen=True, gc=False):
    """One request as a model sees it; without a `request`, a session's end that nobody asked for.

    `f` and `value` are those of an update of the tree, or a read of it with its path. On a register
    `value` is (place, argument), and "not" is a read that is known only not to have seen the
    argument. `owner` is whose ephemerals it makes. `must` says that it certainly took effect, so
    that its `result` is known, or its `refusal`: the code, and the operation of a multi (else -1).
    `needs` says of other chains how many of their links must come before it.
    """

    request: Request | None
    f: str
    value: Any
    owner: Hashable
    must: bool
    result: Any = None
    refusal: tuple[str, int] | None = None
    needs: tuple[tuple[int, int], ...] = ()

    @property
    def observes(self) -> bool:
        """Whether it never changes anything."""
        return self.refusal is not None or self.f in OBSERVERS

    @property
    def shown(self) -> Held | None:
        """The value that it has certainly seen."""
        if not self.must or self.refusal:
            return None
        if self.f == "getData":
            return self.value, self.result[0]
        if self.f == "read":
            return self.value[0], self.result
        return (self.value[0], self.value[1][0]) if self.f == "cas" else None

    @property
    def written(self) -> list[Held]:
        """The values that it writes. The place is None for a create whose path nobody knows."""
        if self.f == "write":
            return [self.value]
        if self.f == "cas":
            return [(self.value[0], self.value[1][1])]
        parts = [] if self.refusal else parts_of(self.f, self.value)
        results = self.result if self.f == "multi" and self.result else [self.result] * len(parts)
        return [
            (_created_path(result) if f == "create" and "s" in flags_of(part) else part[0], part[1])
            for (f, part), result in zip(parts, results, strict=False)
            if f in ("create", "setData")
        ]


class Chains(Struct, frozen=True):
    """All that is to be put in one order, and the model that says whether it is legal."""

    chains: Sequence[Sequence[Link]]
    model: Registers | Trees

    def writers(self) -> dict[Held, list[tuple[int, int]]]:
        """By place and value, the links (chain, link) that write it."""
        writers: dict[Held, list[tuple[int, int]]] = {}
        for c, chain in enumerate(self.chains):
            for i, link in enumerate(chain):
                for written in link.written:
                    writers.setdefault(written, []).append((c, i))
        return writers


def chains(requests: Sequence[Request], *, real_time: bool) -> Chains:
    """The requests that tell something, in chains.

    Within a session, requests with a number (seq) are in the order of these, those without one of
    the same process in the order of the file, and others in real time. A request whose session
    nobody was told belongs to its process alone. With `real_time`, whatever had returned before an
    update (or a sync) was called comes before it; nothing is asked of reads there. Raises Unfit.
    """
    is_plain = all(r.f in REGISTER for r in requests)
    by_name: dict[Hashable, list[Link]] = {}
    for r in requests:
        try:
            link = _link(r, name_of(r.key) if is_plain else r.path)
        except (TypeError, ValueError, KeyError, IndexError, AttributeError) as error:
            why = f"no such argument or answer ({error})"
            raise Unfit(f"operation {r.at}: {what(r)}: {why}") from None
        if link is not None:
            is_numbered = r.session is not None and r.seq is not None
            name = link.owner, None if is_numbered else r.invoke.process
            by_name.setdefault(name, []).append(link)
    lists = [sorted(links, key=_seq) for links in by_name.values()]
    lists += _ends(lists)
    fronts = [_Front(links) for links in lists]
    of_owner = grouped(range(len(lists)), lambda c: lists[c][0].owner)
    whole = []
    for c, links in enumerate(lists):
        kin = [other for other in of_owner[links[0].owner] if other != c]
        whole.append([_needing(link, fronts, kin, real_time) for link in links])
    return Chains(whole, Registers() if is_plain else Trees())


def session(r: Request) -> Hashable:
    """The name of a request's session; where none was told, its process."""
    return r.session if r.session is not None else ("process", r.invoke.process)


def _seq(link: Link) -> int:
    return (link.request and link.request.seq) or 0


def _ends(lists: Sequence[Sequence[Link]]) -> list[list[Link]]:
    """A session that made ephemerals may end without being asked to: after all that it certainly
    did; at any time, and as often as it made some, where nobody was told which session it was."""
    done = (link for links in lists for link in links if link.refusal is None)
    makers = (link for link in done if makes_ephemeral(link.f, link.value))
    return [
        [Link(None, "closeSession", owner, owner, False)] * (1 if type(owner) is str else len(made))
        for owner, made in grouped(makers, lambda link: link.owner).items()
    ]


class _Front:
    """How far a chain must have come for all of it that had returned by some time."""

    def __init__(self, links: Sequence[Link]) -> None:
        ends = sorted((link.request.ret, i + 1) for i, link in enumerate(links)
                      if link.request and link.must)  # fmt: skip
        self._rets = [ret for ret, _ in ends]
        self._counts = [0, *accumulate((count for _, count in ends), max)]

    def before(self, call: int) -> int:
        """The number of links up to the last one that returned before `call`."""
        return self._counts[bisect_left(self._rets, call)]


def _needing(link: Link, fronts: Sequence[_Front], kin: Sequence[int], real_time: bool) -> Link:
    """The link, with what must come before it. `kin` are the other chains of its session."""
    r = link.request
    if r is None:
        kin = kin if isinstance(link.owner, str) else ()
    others = range(len(fronts)) if real_time and r is not None and r.kind != READ else kin
    needs = ((i, fronts[i].before(FOREVER if r is None else r.call)) for i in others)
    return replace(link, needs=tuple(need for need in needs if need[1]))


# --- from requests to links


def _link(r: Request, register: Hashable) -> Link | None:
    """The request as a link; None if it tells nothing, or has certainly not taken effect.
    `register` is its place, if it is on one."""
    owner = session(r)
    if not r.is_failed:
        if not r.is_ok and r.f in OBSERVERS:
            return None
        if r.f == "close":
            return Link(r, "closeSession", owner, owner, r.is_ok)
        return Link(r, r.f, _value(r, register), owner, r.is_ok, _answer(r) if r.is_ok else None)
    if r.f == "cas" and r.code == "precondition-failed":
        if r.last.observed is UNSET:
            return Link(r, "not", (register, name_of(r.value[0])), owner, True)
        return Link(r, "read", (register, None), owner, True, name_of(r.last.observed))
    if r.code not in BY_TREE or r.f in REGISTER or r.f == "close":
        return None
    failed = int(r.last.error[1].rpartition(" ")[2]) if r.f == "multi" else -1
    return Link(r, r.f, _value(r, register), owner, True, None, (r.code, failed))


def _value(r: Request, register: Hashable) -> Any:
    """The argument as the models take it: data as names, and a path without its watch."""
    if r.f == "cas":
        return register, (name_of(r.value[0]), name_of(r.value[1]))
    if r.f in ("read", "write"):
        return register, name_of(r.value) if r.f == "write" else None
    parts = [
        (f, part[0], name_of(part[1]), *part[2:]) if f in ("create", "setData") else (f, *part)
        for f, part in parts_of(r.f, r.value)
    ]
    return parts if r.f == "multi" else parts[0][1:] if parts else r.path


def _answer(r: Request) -> Any:
    if r.f == "read":
        return name_of(r.result)
    if r.f == "getData":
        return name_of(r.result[0]), r.result[1]
    if r.f == "getChildren":
        return list(r.result[0]), r.result[1]
    if r.f == "multi" and r.result is not None:
        return tuple(tuple(one) if isinstance(one, list) else one for one in r.result)
    return tuple(r.result) if isinstance(r.result, list) else r.result


# --- the models


class Registers:
    """Values by key; None before anything was written."""

    initial: State = ()

    def step(self, state: State, link: Link) -> State | None:
        """The state after this; None if it cannot have gone like that."""
        if link.f == "sync":
            return state
        if not _is_legal(link, self.value(state, link.value[0])):
            return None
        if link.observes:
            return state
        values = dict([*state, *link.written])
        return tuple(sorted((pair for pair in values.items() if pair[1] is not None), key=repr))

    def value(self, state: State, place: Hashable) -> Any:
        """What a register holds."""
        return dict(state).get(place)


class Trees:
    """A tree of znodes, in which registers are the znodes /k<key>."""

    initial: State = EMPTY

    def step(self, state: State, link: Link) -> State | None:
        """The state after this; None if it cannot have gone like that."""
        f, value = link.f, link.value
        if f in ON_REGISTERS and not _is_legal(link, self.value(state, value[0])):
            return None
        if f in ("sync", "read", "not"):
            return state
        tree = Tree(state)
        if f in READS:
            return state if _is_read_from(tree, link) else None
        if f in ON_REGISTERS:
            f, value = "put", link.written[0]
        done = tree.apply(f, value, 0, link.owner, None)
        if done.code or link.refusal:
            return state if (done.code, done.failed) == link.refusal else None
        if link.must and not _fits(f, value, link.result, done.result):
            return None
        return tuple(sorted(tree.znodes.items()))

    def value(self, state: State, place: Hashable) -> Any:
        """The data of the znode at a path; None if there is none."""
        znode = dict(state).get(place)
        return znode and znode.data


def _is_legal(link: Link, now: Any) -> bool:
    """Whether an operation on a register can have gone like that while it held this."""
    if link.f == "read":
        return bool(now == link.result)
    if link.f == "not":
        return bool(now != link.value[1])
    return link.f == "write" or bool(now == link.value[1][0])


def _is_read_from(tree: Tree, link: Link) -> bool:
    """Whether this tree gives a read's answer."""
    path, answer = link.value, link.result
    if path not in tree.znodes and link.f != "exists":
        return link.refusal == ("no-node", -1)
    if link.refusal:
        return False
    if link.f == "exists":
        if path not in tree.znodes:
            return answer is None
        return answer is not None and _stat_fits(answer, tree.stat(path))
    content = tree.children(path) if link.f == "getChildren" else tree.znodes[path].data
    return bool(answer[0] == content) and _stat_fits(answer[1], tree.stat(path))


def _fits(f: str, value: Any, answer: Any, right: Any) -> bool:
    """Whether the answer to an update is the right one, as far as it says anything."""
    if f == "multi" and answer is not None:
        return len(answer) == len(right) and all(
            _fits(part[0], part[1:], *pair)
            for part, *pair in zip(value, answer, right, strict=True)
        )
    if f == "create":
        path, stat = _created_path(answer), answer[1] if isinstance(answer, tuple) else answer
        return path in (None, right[0]) and _stat_fits(stat, right[1])
    return f != "setData" or _stat_fits(answer, right)


def _created_path(answer: Any) -> str | None:
    """The path that a create was told: alone, or beside a Stat."""
    first = answer[0] if isinstance(answer, tuple) and answer else answer
    return first if isinstance(first, str) else None


def _stat_fits(answer: Any, right: Mapping[str, Any]) -> bool:
    return not isinstance(answer, Mapping) or all(
        _is_owner(answer[name], value) if name == "ephemeralOwner" else answer[name] == value
        for name, value in right.items()
        if name in answer
    )


def _is_owner(told: Any, owner: Hashable) -> bool:
    """Whether an owner that was told may be this one; ours is a process where no session is
    known."""
    if not told or told == "0x0":
        return owner is None
    return owner is not None and (not isinstance(owner, str) or told == owner)
