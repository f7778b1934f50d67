"""Replays the log, and compares every reply with the tree as it was at the reply's zxid.

Z3  replaying the writes in the order of their zxids gives every reply, Stat and error code.
Z9  no ephemeral znode is there after its session's close, and the session's later requests are
    refused. (And no session expires within its timeout of a write: checker.zookeeper.guarantee.)
Z10 the number of a sequential znode is never given again.
Z11 a multi is one zxid, all or nothing.

A reply that differs is named by what explains it: the last three are ways to break the first.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.calls import greatest_before
from weaklink.checker.violation import Rule, Violation, edge
from weaklink.checker.zookeeper.log import INDEX, Entry, Log, plain
from weaklink.checker.zookeeper.place import Witness, is_of
from weaklink.checker.zookeeper.request import (
    BY_TREE,
    READ,
    SYNC,
    WRITE,
    Request,
    last_line,
    who,
    zxid_of,
)
from weaklink.checker.zookeeper.tree import (
    Applied,
    Replay,
    Znode,
    born,
    child,
    flags_of,
    makes_ephemeral,
    parts_of,
    split,
)
from weaklink.harness import wording
from weaklink.harness.contracts.checker import Edge
from weaklink.harness.op import code_of
from weaklink.harness.wording import zxid

UPDATES = frozenset({"create", "setData", "delete", "multi", "closeSession"})
OF_CHILDREN = ("pzxid", "cversion", "numChildren")

DIFFERS = Rule("reply differs from the state", "a reply does not match what the log says", "Z3")
UNCOMMITTED = Rule("state never committed", "a client read data that was never committed", "Z7")
AFTER_END = Rule(
    "request after its session's end", "a request was served after its session had ended", "Z9"
)
OUTLIVED = Rule("ephemeral outlived its session", "an ephemeral znode outlived its session", "Z9")
WRONG_NUMBER = Rule("sequence number wrong", "a sequential znode got the wrong number", "Z10")
REUSED = Rule("sequence number reused", "two sequential znodes got the same number", "Z10")
TORN = Rule("torn multi", "only a part of a multi took effect", "Z11")


class Difference(Struct, frozen=True):
    """What a reply said and the replay says, in words; the paths that it is about, and the zxids
    that the reply named. `is_number` says that they differ in the number of a sequential znode."""

    text: str
    paths: Sequence[str]
    zxids: Sequence[int] = ()
    is_number: bool = False


def _as_entry(r: Request) -> tuple[str, Any]:
    """A request as the log would have it."""
    if r.f == "close":
        return "closeSession", r.session
    if r.f in ("write", "cas"):
        return "put", [r.path, r.value if r.f == "write" else r.value[1]]
    return r.f, r.value


def steps(log: Log, by_zxid: Mapping[int, Request]) -> list[Entry]:
    """The updates by index: of the log, and where it does not reach, as clients were told."""
    updates = [entry for entry in log.entries if entry.type in UPDATES]
    for z, r in by_zxid.items():
        if not log.covers(z) and not log.is_past(z):
            error = None if r.is_ok else r.code or "refused"
            told = r.session, r.seq or 0, *_as_entry(r)
            updates.append(Entry(log.place(z), z >> 32, z, *told, None, error))
    return sorted(updates, key=lambda step: step.index)


class Comparison:
    """Replays the steps, and holds each reply against the tree at its zxid. `closed` says at which
    zxid a session ended."""

    def __init__(self, known: Witness, replay: Replay) -> None:
        self._requests, self._log, self._by_zxid = known.requests, known.log, known.by_zxid
        self.replay, self._unsure = replay, Unsure(known)
        self.closed: dict[str, int] = {}
        self.compared = 0
        self._multis: dict[int, Entry] = {}  # by zxid, refused ones too
        self._refused: dict[str, int] = {}  # path: the last refused multi that named it
        self._dirty: set[int] = set()
        self._latest = {r.session: r for r in known.requests if r.session is not None}

    def run(self) -> Iterator[Violation]:
        """Yield how replies differ from the tree, in the order of the zxids."""
        reads = [r for r in self._requests if r.kind == READ and r.position is not None]
        place = self._log.place
        reads.sort(key=lambda r: (place(zxid_of(r)), r.at))
        i = 0
        for step in steps(self._log, self._by_zxid):
            while i < len(reads) and place(zxid_of(reads[i])) < step.index:
                yield from self._read(reads[i])
                i += 1
            yield from self._step(step)
        for r in reads[i:]:
            yield from self._read(r)
        yield from self._after_close()

    # --- updates

    def _step(self, step: Entry) -> Iterator[Violation]:
        replay, unsure, r = self.replay, self._unsure, self._request(step)
        unsure.reach(step.index, replay)
        if step.type == "multi":
            self._multis[step.position] = step
        ended = self.closed.get(step.session) if step.session is not None else None
        if step.type == "closeSession":
            if step.error is None:
                self.closed.setdefault(str(step.value), step.position)
        elif step.error is None and ended is not None:
            yield self._after_end(step, ended)
        if step.error is not None and str(code_of(step.error)) not in BY_TREE:
            return  # refused before it came to the tree: by its session, by its place in it
        if self._is_repeated(step):
            return
        hidden = unsure.any and unsure.hides_any(paths_of(step.type, step.value), replay)
        # An ephemeral of a session that nobody was told of may go at any time.
        if hidden or (step.session is None and makes_ephemeral(step.type, step.value)):
            self._adopt(step)
            return
        done = replay.apply(step.type, step.value, step.position, step.session, step.time)
        if done.code is not None and step.type == "multi":
            for path in paths_of(step.type, step.value):
                self._refused[path] = step.position
        if r is not None and not r.is_unsure:
            self.compared += 1
            difference = self._compare_update(step, r, done)
            if difference is not None:
                yield self._differs(r, step.position, difference)
                if done.code is None and r.is_ok and r.f == "create":
                    self._follow(step, r, done)

    def _follow(self, step: Entry, r: Request, done: Applied) -> None:
        """A create made another path than it had to: go on with what is there."""
        path, right = _name(r.result), done.result[0]
        if path is not None and path != right and right in self.replay.znodes:
            znode = self.replay.znodes[right]
            self.replay.forget(right)
            self.replay.plant(path, znode)
            self.replay.touched[path] = (step.position, step.type)

    def _request(self, step: Entry) -> Request | None:
        """The request that an update is of, if the history has it."""
        r = self._by_zxid.get(step.position)
        return r if r and (step.type == "put" or is_of(r, step)) else None

    def _is_repeated(self, step: Entry) -> bool:
        """Whether the log has this request a second time; it is done only once."""
        if step.session is None or not step.seq or step.type == "closeSession":
            return False
        if len(self._log.by_request.get((step.session, step.seq), ())) < 2:
            return False
        first = self._log.entry_of(step.session, step.seq)
        return first is not None and first.index != step.index

    def _after_end(self, step: Entry, ended: int) -> Violation:
        """An update of a session that the log had closed."""
        r = self._request(step)
        what = " ".join((step.type, *paths_of(step.type, step.value)))
        subject = f"{what} of session {step.session}" if r is None else who(r)
        text = (
            f"{subject} was carried out at zxid {zxid(step.position)}, though its session had "
            f"ended at zxid {zxid(ended)}"
        )
        shown = r or self._latest.get(step.session or "")
        line, notes = last_line(shown) if shown else 0, self._log.notes(ended, step.position)
        return Violation(AFTER_END, text, shown, line=line, notes=notes)

    def _after_close(self) -> Iterator[Violation]:
        """Reads of sessions that had been closed in the state that they were answered from."""
        for r in self._requests:
            if r.kind != READ or r.position is None or r.session not in self.closed:
                continue
            ended = self.closed[r.session]
            if r.position >= ended:
                text = (
                    f"{who(r)} was answered from zxid {zxid(r.position)}, though its session had "
                    f"ended at zxid {zxid(ended)}"
                )
                yield Violation(AFTER_END, text, r, notes=self._log.notes(ended))

    # --- where no log reaches

    def _adopt(self, step: Entry) -> None:
        """An update of znodes that are unsure: its own outcome says what is known of them."""
        if step.error is not None:
            return
        r = self._request(step)
        answer = r.result if r is not None and r.is_ok else None
        results = [answer]
        if step.type == "multi":
            results = [*answer] if isinstance(answer, (list, tuple)) else []
        for i, (type_, value) in enumerate(parts_of(step.type, step.value)):
            if type_ != "check":
                self._adopt_one(step, type_, value, results[i] if i < len(results) else None)

    def _adopt_one(self, step: Entry, type_: str, value: Any, result: Any) -> None:
        replay, unsure = self.replay, self._unsure
        path = value[0]
        flags = flags_of(value) if type_ == "create" else ""
        if "s" in flags:
            if _name(result) is None:
                unsure.parents.add(split(path)[0])
                return
            path = result[0]
        if type_ == "delete":
            replay.forget(path)
            unsure.known(path)
            unsure.parents.add(split(path)[0])
        elif type_ == "create":
            owner = step.session if "e" in flags else None
            self._stands(split(path)[0])
            replay.plant(path, born(value[1], owner, step.position, step.time))
            unsure.known(path)
            unsure.parents.add(split(path)[0])
            if "e" in flags and owner is None:
                unsure.znodes.add(path)
        else:
            unsure.znodes.add(path)
        replay.touched[path] = (step.position, step.type)

    def _stands(self, path: str) -> None:
        """A znode is there since another was made below it, whoever made it: so what is below goes
        with it when it goes."""
        if path in self.replay.znodes:
            return
        self._stands(split(path)[0])
        self.replay.plant(path, Znode())
        self._unsure.znodes.add(path)
        self._unsure.parents.update((path, split(path)[0]))

    # --- what was told

    def _compare_update(self, step: Entry, r: Request, done: Applied) -> Difference | None:
        """How the answer to an update differs from what the replay makes of it."""
        paths = paths_of(step.type, step.value)
        if r.is_ok:
            if done.code is not None:
                at = f" (operation {done.failed})" if done.failed >= 0 else ""
                return Difference(f"was acknowledged, when it had to be refused: {done.code}{at}",
                                  paths, _zxids(r.result))  # fmt: skip
            return self._compare_result(r.f, step.value, r.result, done.result)
        if r.code not in BY_TREE:
            return None
        if done.code is None:
            return Difference(f"was refused ({r.code}), when nothing stood against it", paths)
        if done.code != r.code and {done.code, r.code} != {"refused", "node-exists"}:
            return Difference(f"was refused with {r.code}, when it had to be {done.code}", paths)
        if done.failed >= 0 and isinstance(r.last.error, (list, tuple)) and len(r.last.error) > 1:
            blamed = str(r.last.error[1])
            if blamed.startswith("operation ") and blamed != f"operation {done.failed}":
                return Difference(
                    f"was refused for its {blamed}, when it had to be operation {done.failed}",
                    paths,
                )
        return None

    def _compare_result(self, f: str, value: Any, answer: Any, result: Any) -> Difference | None:
        if f == "create":
            return self._compare_create(value, answer, result)
        if f == "setData":
            return self._compare_stat(str(value[0]), answer, result)
        if f == "multi":
            if not isinstance(answer, (list, tuple)) or len(answer) != len(result):
                return Difference(f"was answered {wording.value(answer)}", paths_of(f, value))
            for op, one, right in zip(value, answer, result, strict=True):
                difference = self._compare_result(op[0], op[1:], one, right)
                if difference is not None:
                    return difference
        return None

    def _compare_create(self, value: Any, answer: Any, result: Any) -> Difference | None:
        path, stat = result
        if isinstance(answer, dict):  # the Stat alone
            return self._compare_stat(path, answer, stat)
        if not isinstance(answer, (list, tuple)) or len(answer) != 2:
            return Difference(f"was answered {wording.value(answer)}", [path])
        if answer[0] != path:
            text = f"made {answer[0]}, when it had to make {path}"
            return Difference(text, [path], is_number="s" in flags_of(value))
        return self._compare_stat(path, answer[1], stat)

    def _compare_stat(
        self, path: str, answer: Any, right: dict[str, Any] | None
    ) -> Difference | None:
        if answer == right or right is None:
            return None
        if not isinstance(answer, dict):
            return Difference(f"was answered {wording.value(answer)} in place of a Stat", [path])
        skip = OF_CHILDREN if path in self._unsure.parents else ()
        for name, value in answer.items():
            if name not in right or name in skip or value == right[name]:
                continue
            if name in ("ctime", "mtime") and right[name] is None:
                continue
            shown, wanted = _field(name, value), _field(name, right[name])
            return Difference(f"had {name} {shown} of {path}, when it was {wanted}", [path],
                              _zxids(answer))  # fmt: skip
        return None

    # --- reads

    def _read(self, r: Request) -> Iterator[Violation]:
        position = zxid_of(r)
        if position & INDEX and self._log.is_past(position):
            if position not in self._dirty:
                self._dirty.add(position)
                text = f"{who(r)} was answered from zxid {zxid(position)}, which is not in the log"
                yield Violation(UNCOMMITTED, text, r)
            return
        self._unsure.reach(self._log.place(position), self.replay)
        path = r.path
        if path is None or (self._unsure.any and self._unsure.hides(path, self.replay)):
            return
        self.compared += 1
        difference = self._compare_read(r, path)
        if difference is not None:
            yield self._differs(r, position, difference)

    def _compare_read(self, r: Request, path: str) -> Difference | None:
        """How the answer to a read differs from the tree as it is now."""
        znode = self.replay.znodes.get(path)
        if r.f in ("read", "cas"):
            return self._compare_value(r, path, znode)
        if not r.is_ok:
            if r.code == "no-node" and znode is not None:
                return Difference("was refused (no-node), when the znode was there", [path])
            return None
        if r.f == "exists" and r.result is None:
            return None if znode is None else Difference("saw no znode, when it was there", [path])
        if znode is None:
            return Difference("saw a znode, when there was none", [path], _zxids(r.result))
        if r.f == "exists":
            return self._compare_stat(path, r.result, self.replay.stat(path))
        if not isinstance(r.result, (list, tuple)) or len(r.result) != 2:
            return Difference(f"was answered {wording.value(r.result)}", [path])
        content, stat = r.result
        if r.f == "getChildren":
            if difference := self._compare_children(path, content, stat):
                return difference
        elif content != znode.data and plain(content) != plain(znode.data):
            text = f"saw {wording.value(content)}, when it was {wording.value(znode.data)}"
            return Difference(text, [path], _zxids(stat))
        return self._compare_stat(path, stat, self.replay.stat(path))

    def _compare_value(self, r: Request, path: str, znode: Znode | None) -> Difference | None:
        if r.is_ok:
            seen = r.result
        elif r.code == "precondition-failed" and r.last.observed is not UNSET:
            seen = r.last.observed
        else:
            return None
        data = None if znode is None else znode.data
        if seen == data or plain(seen) == plain(data):
            return None
        return Difference(f"saw {wording.value(seen)}, when it was {wording.value(data)}", [path])

    def _compare_children(self, path: str, seen: Any, stat: Any) -> Difference | None:
        if path in self._unsure.parents or seen == (names := self.replay.children(path)):
            return None
        if not isinstance(seen, (list, tuple)) or sorted(seen) != list(seen):
            text = f"saw children {wording.value(seen)}, which is no sorted list"
            return Difference(text, [path])
        differing = sorted(set(seen) ^ set(names))
        if not differing:
            return None
        first = differing[0]
        saw, was = ("saw", "was not") if first in seen else ("did not see", "was")
        paths = [path, *(child(path, name) for name in differing)]
        return Difference(f"{saw} child {first}, when that {was} there", paths, _zxids(stat))

    # --- names

    def _differs(self, r: Request, position: int, difference: Difference) -> Violation:
        rule, because, core = self._explained(r, position, difference)
        verb = "at its zxid" if r.kind == WRITE else "at the zxid of its answer,"
        text = f"{who(r)} {difference.text}, {verb} {zxid(position)}{because}"
        forces = [_force(cause, r, position) for cause in core]
        since = [z for z in self._last(difference) if self._log.at(z) is not None]
        if rule is TORN and (multi := self._torn(r, position, difference)) is not None:
            since = [multi.position]
        zxids = sorted({position, *since} if r.kind == WRITE else set(since))
        return Violation(rule, text, r, core, forces, notes=self._log.notes(*zxids))

    def _explained(
        self, r: Request, position: int, difference: Difference
    ) -> tuple[Rule, str, tuple[Request, ...]]:
        """The rule, what to add in words, and the requests that bear on it."""
        replay, by_zxid = self.replay, self._by_zxid
        if difference.is_number:
            created = _name(r.result)
            given = replay.touched.get(created) if created else None
            again = f": {created} had been given at zxid {zxid(given[0])}" if given else ""
            earlier = by_zxid.get(given[0]) if given else None
            if given and given[0] < position:
                return REUSED, again, (earlier,) if earlier else ()
            return WRONG_NUMBER, "", ()
        for path in difference.paths:
            last = replay.touched.get(path)
            if last is None or last[1] != "closeSession" or path in replay.znodes:
                continue
            if "no-node" not in difference.text and "did not see" not in difference.text:
                maker = self._maker(r, path)
                text = f": {path} was ephemeral, and its session had ended at zxid {zxid(last[0])}"
                return OUTLIVED, text, maker
        multi = self._torn(r, position, difference)
        if multi is not None:
            cause = self._request(multi)
            was = "had been refused" if multi.error is not None else "is all or nothing"
            text = f": the multi at zxid {zxid(multi.position)}, which {was}, was done in part"
            return TORN, text, (cause,) if cause and cause is not r else ()
        causes = [
            by_zxid.get(z) for z in dict.fromkeys((*self._last(difference), *difference.zxids))
        ]
        core = tuple({c.at: c for c in causes if c is not None and c is not r}.values())[:3]
        return DIFFERS, self._since(difference, position), core

    def _maker(self, r: Request, path: str) -> tuple[Request, ...]:
        stat = r.result if r.f == "exists" else None
        if r.f in ("getData", "getChildren") and isinstance(r.result, (list, tuple)):
            stat = r.result[-1]
        czxid = stat.get("czxid") if isinstance(stat, dict) and r.path == path else None
        maker = self._by_zxid.get(czxid) if isinstance(czxid, int) else None
        return (maker,) if maker is not None and maker is not r else ()

    def _torn(self, r: Request, position: int, difference: Difference) -> Entry | None:
        """The multi that was done only in part, where that explains a difference: what it did has
        its zxid, so that a Stat tells whether there is anything of it."""
        for z in difference.zxids:
            step = self._multis.get(z)
            if step is None and z > position:
                entry = self._log.at(z)
                if entry is not None and entry.type == "multi":
                    return entry
            if step is not None and (step.error is not None or z > position):
                return step
        for path in difference.paths:
            last = self.replay.touched.get(path)
            refused = self._refused.get(path, -1)
            is_own = refused == position  # then it is only refused otherwise than it had to be
            if refused > (last[0] if last else 0) and not difference.zxids and not is_own:
                return self._multis[refused]
            if r.kind == WRITE and not difference.zxids:
                continue  # nothing of what it was told shows the znode
            step = self._multis.get(last[0]) if last is not None and last[1] == "multi" else None
            if step is not None and (
                step.position not in difference.zxids or _parts(step, path) > 1
            ):
                return step
        return None

    def _last(self, difference: Difference) -> list[int]:
        touched = self.replay.touched
        return [touched[path][0] for path in difference.paths if path in touched]

    def _since(self, difference: Difference, position: int) -> str:
        last = max(self._last(difference), default=0)
        if not last or last == position:
            return ""
        return f"; what it is about had last changed at zxid {zxid(last)}"


def _force(cause: Request, r: Request, position: int) -> Edge:
    """An edge from what had been done to the reply that does not fit it."""
    at = zxid(cause.position) if cause.position is not None else "it"
    if cause.position is not None and cause.position > position:
        return edge(cause, r, "wr", f"{at} is after {zxid(position)}")
    return edge(cause, r, "zxid" if r.kind == WRITE else "wr", f"{at} is part of {zxid(position)}")


def paths_of(type_: str, value: Any) -> list[str]:
    """The znodes that an update names."""
    return [part[0] for _, part in parts_of(type_, value)]


def _parts(multi: Entry, path: str) -> int:
    """How many of a multi's operations change a znode's Stat."""
    return sum(path in (named, split(named)[0]) for named in paths_of("multi", multi.value))


def _name(result: Any) -> str | None:
    ok = isinstance(result, (list, tuple)) and result and isinstance(result[0], str)
    return result[0] if ok else None


def _zxids(result: Any) -> list[int]:
    """The zxids that a reply's Stats name."""
    if isinstance(result, dict):
        zxids = (result.get(name) for name in ("czxid", "mzxid", "pzxid"))
        return [z for z in zxids if type(z) is int]
    if isinstance(result, (list, tuple)):
        return [z for one in result for z in _zxids(one)]
    return []


def _field(name: str, value: Any) -> str:
    if name in ("czxid", "mzxid", "pzxid") and type(value) is int:
        return zxid(value)
    return wording.value(value)


class Unsure:
    """Paths that may be other than the replay says: `znodes` wholly, `parents` in their children
    (names, pzxid, cversion, numChildren). `blind`: nothing is known at all.

    Where no node's log reaches, a write without an answer may have been done at any zxid after all
    that had been answered before its call, or never; and a session may have ended unseen. What it
    could have touched is unsure from there on, and not judged: so no correct history is accused,
    and less is judged.
    """

    def __init__(self, known: Witness) -> None:
        self.znodes: set[str] = set()
        self.parents: set[str] = set()
        self.blind = False
        self._foreign, self._log = bool(known.foreign), known.log
        self._gap = 0  # the last index reached, or passed, that no log covers
        self._within = False  # whether that is where the replay is
        self._alive: dict[str, int] = {}
        for r in known.requests:
            if r.session is None or r.position is None or not r.is_ok or r.kind == SYNC:
                continue
            index = known.log.place(r.position)
            self._alive[r.session] = max(self._alive.get(r.session, 0), index)
        self._waiting = sorted(_earliest(known), key=lambda w: (-w[0], -w[1].at))
        self._possible: list[Request] = []  # unknown writes that may have been done by now
        self._lasting: set[str] = set()  # what these may yet change, while no log reaches

    def reach(self, index: int, replay: Replay) -> None:
        """The replay has come to this index, which is to be judged next."""
        gap = self._log.last_gap(index)
        was, self._within = self._within, gap == index
        if gap <= self._gap:
            return
        self._gap = gap
        if self._foreign:
            self.blind = True
            return
        again = [] if was else self._possible
        for request in again:
            self._blur_all(request)
        while self._waiting and self._waiting[-1][0] < gap:
            _, request = self._waiting.pop()
            self._possible.append(request)
            self._blur_all(request)
        gone = [s for s in replay.ephemerals if self._alive.get(s, 0) < gap]
        for session in gone:  # for good: what is unsure of them stays so until it is made anew
            for path in replay.ephemerals.pop(session):
                self._blur(path)

    def _blur_all(self, request: Request) -> None:
        """All that an unknown write may change, now or later. A close changes nothing here: a
        session of which nothing more is heard may have ended anyway."""
        for type_, value in parts_of(*_as_entry(request)):
            path, parent = value[0], split(value[0])[0]
            if type_ == "create" and "s" in flags_of(value):
                self.parents.add(parent)
                self._lasting.add(parent)
            elif type_ == "setData":
                self.znodes.add(path)
                self._lasting.add(path)
            elif type_ != "check":
                self._blur(path)
                self._lasting.update((path, parent))

    def _blur(self, path: str) -> None:
        self.znodes.add(path)
        self.parents.add(split(path)[0])

    def hides_any(self, paths: Iterable[str], replay: Replay) -> bool:
        """Whether an update of these may end otherwise than the replay says."""
        return any(
            path in self.parents or self.hides(path, replay) or self.hides(split(path)[0], replay)
            for path in paths
        )

    def hides(self, path: str, replay: Replay) -> bool:
        """Whether this znode may be other than the replay says, or be there though it does not."""
        if self.blind or path in self.znodes:
            return True
        if path in replay.znodes or path == "/":
            return False
        parent = split(path)[0]
        return parent in self.parents or self.hides(parent, replay)

    @property
    def any(self) -> bool:
        """Whether anything is unsure."""
        return bool(self.blind or self.znodes or self.parents)

    def known(self, path: str) -> None:
        """The znode was made or removed just now: all is known of it, unless an unknown write may
        yet change that."""
        if not (self._within and path in self._lasting):
            self.znodes.discard(path)
            self.parents.discard(path)


def _earliest(known: Witness) -> list[tuple[int, Request]]:
    """Each unknown write with the index after which it must be."""

    def index(r: Request | None) -> int:
        return known.log.place(zxid_of(r))

    newest = greatest_before((r for r in known.requests if r.position is not None), index)
    return [(index(newest(r)), r) for r in known.unknown]
