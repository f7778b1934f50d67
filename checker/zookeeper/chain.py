"""Chains: the requests of one session in its order, and what must come before each of them.

Whether an order of them is legal is for a model to say: `Registers`, or `Trees` of znodes. States
are immutable and hashable, for a search. Values in them are names (checker.calls.name_of), so that
1 is not True. A Stat is compared in what does not depend on zxids and clocks: version, cversion,
numChildren and whose ephemeral it is.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Mapping, Sequence
from itertools import accumulate
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.calls import Unfit, name_of
from weaklink.checker.encode.tasks import FOREVER
from weaklink.checker.zookeeper.replay import ANY_VERSION, split
from weaklink.checker.zookeeper.request import BY_TREE, READ, Request, what

REGISTER = frozenset({"read", "write", "cas", "sync"})

Name = tuple[Hashable, Any]  # a session, and a process where it takes more to tell chains apart
Needs = tuple[tuple[int, int], ...]  # (chain, how many of its links must have gone before)


class Link(Struct, frozen=True, gc=False):
    """One request at its place in a chain. `must`: it certainly took effect. `request` is None for
    the end of a session that nobody asked for."""

    request: Request | None
    act: Act
    must: bool
    needs: Needs = ()


class Chains(Struct, frozen=True):
    """All that is to be put in one order, and the model that says whether it is legal."""

    chains: tuple[tuple[Link, ...], ...]
    model: Any

    def writers(self) -> dict[tuple[Hashable, Any], list[tuple[int, int]]]:
        """By place and value, the links (chain, link) that write it. The place is None for a create
        that nobody knows the path of."""
        writers: dict[tuple[Hashable, Any], list[tuple[int, int]]] = {}
        for c, chain in enumerate(self.chains):
            for i, link in enumerate(chain):
                for written in self.model.written(link.act):
                    writers.setdefault(written, []).append((c, i))
        return writers


def chains(requests: Sequence[Request], *, real_time: bool) -> Chains:
    """The requests that tell something, in chains.

    Within a session, requests with a number (seq) are in the order of these, those without one of
    the same process in the order of the file, and others in real time. A request whose session
    nobody was told belongs to its process alone. With `real_time`, whatever had returned before an
    update (or a sync) was called comes before it; nothing is asked of reads there. Raises Unfit.
    """
    by_name: dict[Name, list[Link]] = {}
    for r in requests:
        act = _act(r)
        if act is not None:
            by_name.setdefault(_name(r), []).append(Link(r, act, not r.is_unsure))
    for links in by_name.values():
        links.sort(key=lambda link: (link.request and link.request.seq) or 0)
    is_plain = all(r.f in REGISTER for r in requests)
    if not is_plain:
        _add_ends(by_name)
    lists = list(by_name.values())
    fronts = [_Front(links) for links in lists]
    whole = []
    for place, links in enumerate(lists):
        kin = [i for i, front in enumerate(fronts) if front.whose == fronts[place].whose]
        kin.remove(place)
        chain = [_needing(link, fronts, kin, real_time) for link in links]
        whole.append(tuple(chain))
    return Chains(tuple(whole), Registers() if is_plain else Trees())


def _act(r: Request) -> Act | None:
    try:
        return act_of(r, session(r))
    except (TypeError, ValueError, KeyError, IndexError, AttributeError) as error:
        raise Unfit(f"operation {r.at}: {what(r)}: no such argument or answer ({error})") from None


def session(r: Request) -> Hashable:
    """The name of a request's session; where none was told, its process."""
    return r.session if r.session is not None else ("process", r.invoke.process)


def _name(r: Request) -> Name:
    """The name of the chain that a request belongs to."""
    numbered = r.session is not None and r.seq is not None
    return session(r), None if numbered else r.invoke.process


class _Front:
    """How far a chain must have come for all of it that had returned by some time."""

    def __init__(self, links: Sequence[Link]) -> None:
        self.whose = links[0].act.owner
        ends = sorted((link.request.ret, i + 1) for i, link in enumerate(links)
                      if link.request and link.must)  # fmt: skip
        self._rets = [ret for ret, _ in ends]
        self._counts = list(accumulate((count for _, count in ends), max))

    def before(self, call: int) -> int:
        """The number of links up to the last one that returned before `call`."""
        i = bisect_left(self._rets, call)
        return self._counts[i - 1] if i else 0


def _needing(link: Link, fronts: Sequence[_Front], kin: Sequence[int], real_time: bool) -> Link:
    """The link, with what must come before it. `kin` are the other chains of its session."""
    r = link.request
    if r is None:
        kin = kin if isinstance(link.act.owner, str) else ()
    others = range(len(fronts)) if real_time and r is not None and r.kind != READ else kin
    needs = ((i, fronts[i].before(FOREVER if r is None else r.call)) for i in others)
    return Link(r, link.act, link.must, tuple(need for need in needs if need[1]))


def _add_ends(by_name: dict[Name, list[Link]]) -> None:
    """A session that made ephemerals may end without being asked to: after all that it certainly
    did; at any time, and as often as it made some, where nobody was told which session it was."""
    for (owner, process), links in list(by_name.items()):
        ephemeral = sum(_is_ephemeral(link.act) for link in links)
        if ephemeral:
            end = Link(None, Act("expire", None, None, owner, None, True), False)
            if isinstance(owner, str):
                by_name[owner, "end"] = [end]
            else:
                by_name[owner, ("end", process)] = [end] * ephemeral


def _is_ephemeral(act: Act) -> bool:
    if act.refusal is not None:
        return False
    parts = act.value if act.f == "multi" else [(act.f, *act.value)] if act.f == "create" else []
    return any(part[0] == "create" and "e" in part[3] for part in parts)


State = Any  # of a model; hashable


class Act(Struct, frozen=True, gc=False):
    """One request as a model sees it.

    `owner` is whose ephemerals it makes. `refusal` is [code] or [code, place in the multi], None
    where it was done; `unseen` says that nobody saw its result. `f` "expire" is the end of a
    session that nobody asked for.
    """

    f: str
    value: Any
    result: Any
    owner: Hashable
    refusal: tuple[Any, ...] | None = None
    unseen: bool = False

    @property
    def observes(self) -> bool:
        """Whether it never changes anything."""
        return self.refusal is not None or self.f in OBSERVERS


OBSERVERS = frozenset({"read", "not", "exists", "getData", "getChildren", "sync"})


class Refused(Exception):
    """The tree would refuse this, with such a code."""


# --- registers


class Registers:
    """Values by key; None before anything was written. cas takes (old, new); "not" is a read that
    is known only not to have seen its value."""

    def initial(self) -> State:
        """Nothing written."""
        return ()

    def step(self, state: State, act: Act) -> State | None:
        """The state after this; None if it cannot have gone like that."""
        if act.f == "sync":
            return state
        key, value = act.value
        now = dict(state).get(key)
        if act.f == "write":
            return _put(state, key, value)
        if act.f == "cas":
            return _put(state, key, value[1]) if now == value[0] else None
        if act.f == "not":
            return state if now != value else None
        return state if now == act.result else None

    def shown(self, act: Act) -> tuple[Hashable, Any] | None:
        """The value that an act has seen, as (place, value)."""
        if act.f == "read":
            return act.value[0], act.result
        return (act.value[0], act.value[1][0]) if act.f == "cas" else None

    def written(self, act: Act) -> list[tuple[Hashable, Any]]:
        """The values that an act writes, as (place, value)."""
        if act.f == "write":
            return [act.value]
        return [(act.value[0], act.value[1][1])] if act.f == "cas" else []

    def holds(self, state: State, place: Hashable, value: Any) -> bool:
        """Whether a place holds a value."""
        return bool(dict(state).get(place) == value)


def _put(state: State, key: Any, value: Any) -> State:
    rest = [pair for pair in state if pair[0] != key]
    if value is not None:
        rest.append((key, value))
    rest.sort(key=repr)
    return tuple(rest)


# --- the tree

Znode = tuple[Any, int, int, Any]  # data, version, cversion, owner (None: persistent)
Znodes = dict[str, Znode]


class Trees:
    """A tree of znodes, by ZooKeeper's rules; registers are the znodes /k<key>."""

    def initial(self) -> State:
        """The root alone."""
        return (("/", (None, 0, 0, None)),)

    def step(self, state: State, act: Act) -> State | None:
        """The state after this; None if it cannot have gone like that."""
        if act.f == "sync":
            return state
        znodes = dict(state)
        try:
            result = _do(znodes, act)
        except Refused as refusal:
            return state if refusal.args == act.refusal else None
        if act.refusal is not None:
            return None
        if not act.unseen and not _fits(act, result):
            return None
        return state if act.observes else tuple(sorted(znodes.items()))

    def shown(self, act: Act) -> tuple[Hashable, Any] | None:
        """The data that an act has seen, as (place, data)."""
        if act.f == "getData" and act.refusal is None and not act.unseen:
            return act.value, act.result[0]
        if act.f == "read":
            return _register(act.value[0]), act.result
        return (_register(act.value[0]), act.value[1][0]) if act.f == "cas" else None

    def written(self, act: Act) -> list[tuple[Hashable, Any]]:
        """The data that an act writes, as (place, data); of a sequential create at the path that it
        was told."""
        if act.refusal is not None:
            return []
        if act.f in ("write", "cas"):
            return [(_register(k), d) for k, d in Registers().written(act)]
        parts = act.value if act.f == "multi" else [(act.f, *act.value)] if act.f in _WRITES else []
        results = act.result if act.f == "multi" and not act.unseen else [act.result] * len(parts)
        pairs = []
        for part, result in zip(parts, results, strict=False):
            if part[0] in ("create", "setData"):
                path = part[1]
                if part[0] == "create" and "s" in part[3]:
                    path = None if act.unseen else _created_path(result)
                pairs.append((path, part[2]))
        return pairs

    def holds(self, state: State, place: Hashable, value: Any) -> bool:
        """Whether the znode at a path holds this data."""
        for path, znode in state:
            if path == place:
                return bool(znode[0] == value)
        return value is None


_WRITES = ("create", "setData", "delete")


def _do(znodes: Znodes, act: Act) -> Any:
    f, value = act.f, act.value
    if f == "multi":
        results = []
        for i, part in enumerate(value):
            try:
                results.append(_write(znodes, part, act.owner))
            except Refused as refusal:
                raise Refused(*refusal.args, i) from None
        return results
    if f in _WRITES:
        return _write(znodes, (f, *value), act.owner)
    if f in ("close", "expire"):
        for path in [path for path, znode in znodes.items() if znode[3] == act.owner]:
            _remove(znodes, path)
        return None
    if f in ("read", "write", "cas", "not"):
        return _register_do(znodes, act)
    znode = znodes.get(value)
    if f == "exists":
        return None if znode is None else _stat(znodes, value)
    if znode is None:
        raise Refused("no-node")
    shown = _children(znodes, value) if f == "getChildren" else znode[0]
    return shown, _stat(znodes, value)


def _register_do(znodes: Znodes, act: Act) -> Any:
    key, value = act.value
    path = _register(key)
    now = znodes[path][0] if path in znodes else None
    if act.f == "read":
        return now
    if act.f == "not":
        if now == value:
            raise Refused
        return None
    if act.f == "cas" and now != value[0]:
        raise Refused
    new = value[1] if act.f == "cas" else value
    f = ("setData", path, new, ANY_VERSION) if path in znodes else ("create", path, new, "")
    _write(znodes, f, act.owner)
    return act.result


def _register(key: Any) -> str:
    return f"/k{key}"


def _write(znodes: Znodes, part: Any, owner: Hashable) -> Any:
    f, path, *rest = part
    if f == "create":
        return _create(znodes, path, rest[0], rest[1], owner)
    znode = znodes.get(path)
    if znode is None:
        raise Refused("no-node")
    _, version, cversion, whose = znode
    if rest[-1] not in (ANY_VERSION, version):
        raise Refused("bad-version")
    if f == "setData":
        znodes[path] = (rest[0], version + 1, cversion, whose)
        return _stat(znodes, path)
    if f == "delete":
        if _children(znodes, path):
            raise Refused("not-empty")
        _remove(znodes, path)
    return None


def _create(znodes: Znodes, path: str, data: Any, flags: str, owner: Hashable) -> Any:
    above, _ = split(path)
    parent = znodes.get(above)
    if parent is None:
        raise Refused("no-node")
    if parent[3] is not None:
        raise Refused("no-children-for-ephemerals")
    actual = f"{path}{parent[2]:010d}" if "s" in flags else path
    if actual in znodes:
        raise Refused("node-exists")
    znodes[actual] = (data, 0, 0, owner if "e" in flags else None)
    _count_change(znodes, above)
    return actual, _stat(znodes, actual)


def _remove(znodes: Znodes, path: str) -> None:
    del znodes[path]
    _count_change(znodes, split(path)[0])


def _count_change(znodes: Znodes, path: str) -> None:
    data, version, cversion, owner = znodes[path]
    znodes[path] = (data, version, cversion + 1, owner)


def _children(znodes: Znodes, path: str) -> tuple[str, ...]:
    under = path if path == "/" else path + "/"
    names = (p[len(under) :] for p in znodes if p != "/" and p.startswith(under))
    return tuple(sorted(name for name in names if "/" not in name))


def _stat(znodes: Znodes, path: str) -> dict[str, Any]:
    _, version, cversion, owner = znodes[path]
    children = len(_children(znodes, path))
    numbers = {"version": version, "cversion": cversion, "numChildren": children}
    return {**numbers, "ephemeralOwner": owner}


# --- whether an answer is what it should be


def _fits(act: Act, expected: Any) -> bool:
    answer = act.result
    if act.f == "multi":
        if not isinstance(answer, tuple) or len(answer) != len(expected):
            return not isinstance(answer, tuple)
        return all(
            _fits_one(p[0], t, e) for p, t, e in zip(act.value, answer, expected, strict=True)
        )
    return _fits_one(act.f, answer, expected)


def _fits_one(f: str, answer: Any, expected: Any) -> bool:
    if f == "create":
        path, stat = _created_path(answer), answer[1] if isinstance(answer, tuple) else answer
        return path in (None, expected[0]) and _stat_fits(stat, expected[1])
    if f == "setData":
        return _stat_fits(answer, expected)
    if f == "exists":
        return (answer is None) == (expected is None) and _stat_fits(answer, expected)
    if f in ("getData", "getChildren"):
        return bool(answer[0] == expected[0]) and _stat_fits(answer[1], expected[1])
    return f in ("delete", "check", "close", "expire") or bool(answer == expected)


def _created_path(answer: Any) -> str | None:
    """The path that a create was told: alone, or beside a Stat."""
    first = answer[0] if isinstance(answer, tuple) and answer else answer
    return first if isinstance(first, str) else None


def _stat_fits(answer: Any, expected: Any) -> bool:
    if not isinstance(answer, Mapping):
        return True
    for name, value in expected.items():
        if name == "ephemeralOwner":
            if name in answer and not _is_owner(answer[name], value):
                return False
        elif name in answer and answer[name] != value:
            return False
    return True


def _is_owner(owner_told: Any, owner: Hashable) -> bool:
    """Whether an owner that was told may be this one; ours is a process where no session is
    known."""
    if not owner_told or owner_told == "0x0":
        return owner is None
    return owner is not None and (not isinstance(owner, str) or owner_told == owner)


# --- from requests to acts


def act_of(r: Request, owner: Hashable) -> Act | None:
    """The request as an act; None if it tells nothing, or has certainly not taken effect."""
    if r.is_failed:
        return _refused(r, owner)
    if not r.is_ok and r.f in OBSERVERS:
        return None
    unseen = not r.is_ok
    return Act(r.f, _value(r), None if unseen else _answer(r), owner, None, unseen)


def _refused(r: Request, owner: Hashable) -> Act | None:
    if r.f == "cas":
        if r.code != "precondition-failed":
            return None
        key = name_of(r.key)
        if r.last.observed is UNSET:
            return Act("not", (key, name_of(r.value[0])), None, owner)
        return Act("read", (key, None), name_of(r.last.observed), owner)
    if r.code not in BY_TREE or r.f in ("read", "write", "sync", "close"):
        return None
    refusal: tuple[Any, ...] = (r.code,)
    if r.f == "multi":
        refusal = (r.code, int(r.last.error[1].rpartition(" ")[2]))
    return Act(r.f, _value(r), None, owner, refusal)


def _value(r: Request) -> Any:
    """The argument, as the model takes it: a path without its watch, versions and flags filled
    in."""
    if r.f in ("read", "write", "cas"):
        value = name_of(r.value) if r.f == "write" else None
        if r.f == "cas":
            value = (name_of(r.value[0]), name_of(r.value[1]))
        return name_of(r.key), value
    if r.f == "multi":
        return tuple(_part(part) for part in r.value)
    if r.f in _WRITES:
        return _part((r.f, *r.value))[1:]
    return r.path


def _part(part: Any) -> tuple[Any, ...]:
    f, path, *rest = part
    if f in ("create", "setData"):
        rest[0] = name_of(rest[0])
    if len(rest) < (2 if f in ("create", "setData") else 1):
        rest.append("" if f == "create" else ANY_VERSION)
    if f == "create" and rest[1] is None:
        rest[1] = ""
    return f, path, *rest


def _answer(r: Request) -> Any:
    if r.f == "read":
        return name_of(r.result)
    if r.f == "getData":
        return name_of(r.result[0]), r.result[1]
    if r.f == "getChildren":
        return tuple(r.result[0]), r.result[1]
    if r.f == "multi" and r.result is not None:
        return tuple(tuple(one) if isinstance(one, list) else one for one in r.result)
    return tuple(r.result) if isinstance(r.result, list) else r.result
