"""Replays the log, and compares every reply with the tree as it was at the reply's zxid.

Z3  replaying the writes in the order of their zxids gives every reply, Stat and error code.
Z9  no ephemeral znode is there after its session's close, and the session's later requests are
    refused. (And no session expires within its timeout of a write: checker.zookeeper.guarantee.)
Z10 the number of a sequential znode is never given again.
Z11 a multi is one zxid, all or nothing.

A reply that differs is named by what explains it: the last three are ways to break the first.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from operator import itemgetter
from typing import Any

from weaklink.checker.base.op_queries import greatest_before, zxid_of
from weaklink.checker.base.violation import Rule, Violation, edge
from weaklink.checker.zookeeper import reply
from weaklink.checker.zookeeper.log import INDEX, Entry
from weaklink.checker.zookeeper.reply import Difference, answered_parts, created_path
from weaklink.checker.zookeeper.request import BY_TREE, READ, SYNC, WRITE, Request, last_line, who
from weaklink.checker.zookeeper.tree import (
    Replay,
    Znode,
    born,
    flags_of,
    is_path,
    makes_ephemeral,
    parts_of,
    paths_of,
    split,
)
from weaklink.checker.zookeeper.write_matching import Witness, is_of
from weaklink.harness.contracts.checker import Edge
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.op import code_of

UPDATES = frozenset({"create", "setData", "delete", "multi", "closeSession"})
MOST_CAUSES = 3  # requests that are shown beside a reply that differs

DIFFERS = Rule(
    Code.REPLY_DIFFERS_FROM_LOG,
    "reply differs from the state",
    "a reply does not match what the log says",
    "Z3",
)
UNCOMMITTED = Rule(
    Code.UNCOMMITTED_READ,
    "state never committed",
    "a client read data that was never committed",
    "Z7",
)
AFTER_END = Rule(
    Code.REQUEST_AFTER_SESSION_END,
    "request after its session's end",
    "a request was served after its session had ended",
    "Z9",
)
OUTLIVED = Rule(
    Code.EPHEMERAL_OUTLIVED_SESSION,
    "ephemeral outlived its session",
    "an ephemeral znode outlived its session",
    "Z9",
)
WRONG_NUMBER = Rule(
    Code.SEQUENCE_NUMBER_WRONG,
    "sequence number wrong",
    "a sequential znode got the wrong number",
    "Z10",
)
REUSED = Rule(
    Code.SEQUENCE_NUMBER_REUSED,
    "sequence number reused",
    "two sequential znodes got the same number",
    "Z10",
)
TORN = Rule(Code.MULTI_NOT_ATOMIC, "torn multi", "only a part of a multi took effect", "Z11")


class Comparison:
    """Replays the updates, and holds each reply against the tree at its zxid. `closed` says at
    which zxid a session ended."""

    def __init__(self, known: Witness, replay: Replay) -> None:
        self._told, self._log, self._by_zxid = known.told, known.log, known.by_zxid
        self._replay, self._unsure = replay, Unsure(known, replay)
        self.closed: dict[str, int] = {}
        self.compared = 0
        self._multis: dict[int, Entry] = {}  # by zxid, refused ones too
        self._refused: dict[str, int] = {}  # path: the last refused multi that named it
        self._uncommitted: set[int] = set()  # zxids that were reported
        self._latest = {r.session: r for r in known.requests if r.session is not None}

    def run(self) -> Iterator[Violation]:
        """Yield how replies differ from the tree, in the order of the zxids."""
        reads = [r for r in self._told if r.kind == READ]
        todo: list[tuple[int, Entry | Request]] = [(step.index, step) for step in self._steps()]
        todo += [(self._log.place(zxid_of(r)), r) for r in reads]
        for _, one in sorted(todo, key=itemgetter(0)):
            yield from self._step(one) if isinstance(one, Entry) else self._read(one)
        for r in reads:
            if r.session in self.closed and zxid_of(r) >= (ended := self.closed[r.session]):
                text = _after_end(f"{who(r)} was answered from", zxid_of(r), ended)
                yield Violation(AFTER_END, text, r, notes=self._log.notes(ended))

    def _steps(self) -> Iterator[Entry]:
        """The updates of the log; and where it does not reach, those that clients were told of."""
        log = self._log
        yield from (entry for entry in log.entries if entry.type in UPDATES)
        for z, r in self._by_zxid.items():
            if not log.covers(z) and not log.is_past(z):
                error = None if r.is_ok else r.code or "refused"
                yield Entry(log.place(z), z >> 32, z, r.session, r.seq, *r.update, error=error)

    def _step(self, step: Entry) -> Iterator[Violation]:
        r, paths = self._request(step), paths_of(step.type, step.value)
        self._unsure.reach(step.index)
        if step.type == "multi":
            self._multis[step.position] = step
        if step.error is not None:
            if str(code_of(step.error)) not in BY_TREE or step.type == "put":
                return  # refused before it came to the tree, or for a version that nobody was told
        elif step.type == "closeSession":
            self.closed.setdefault(str(step.value), step.position)
        elif step.session in self.closed:
            yield self._carried_out_late(step, r, self.closed[step.session])
        first = self._log.entry_of(step.session, step.seq) or step
        if first is not step and self._log.covers(step.position) and step.type != "closeSession":
            return  # a request that the log has twice is done only once
        if self._unsure.hides_outcome(step, paths):
            if step.error is None:
                self._unsure.adopt(step, r.result if r and r.is_ok else None)
            return
        done = self._replay.apply(step.type, step.value, step.position, step.session, step.time)
        if done.code is not None and step.type == "multi":
            self._refused |= dict.fromkeys(paths, step.position)
        if r is None or r.is_unsure:
            return
        yield from self._judge(r, reply.of_update(r, step.type, step.value, done))
        if r.f == step.type == "create" and r.is_ok and done.code is None:
            made, right = created_path(r.result), done.result[0]
            if made and made != right and is_path(made):  # go on with what is there
                self._replay.plant(made, self._replay.znodes[right])
                self._replay.forget(right)
                self._replay.touched[made] = step.position, step.type

    def _read(self, r: Request) -> Iterator[Violation]:
        position, path = zxid_of(r), r.path
        if position & INDEX and self._log.is_past(position):
            if position not in self._uncommitted:
                self._uncommitted.add(position)
                text = f"{who(r)} was answered from zxid {zxid(position)}, which is not in the log"
                yield Violation(UNCOMMITTED, text, r)
            return
        self._unsure.reach(self._log.place(position))
        if path is not None and not self._unsure.hides(path):
            yield from self._judge(r, reply.of_read(r, path, self._replay))

    def _request(self, step: Entry) -> Request | None:
        """The request that an update is of, if the history has it."""
        r = self._by_zxid.get(step.position)
        return r if r and (step.type == "put" or is_of(r, step)) else None

    def _carried_out_late(self, step: Entry, r: Request | None, ended: int) -> Violation:
        """An update of a session that the log had closed."""
        what = " ".join((step.type, *paths_of(step.type, step.value)))
        subject = f"{what} of session {step.session}" if r is None else who(r)
        text = _after_end(f"{subject} was carried out at", step.position, ended)
        shown = r or self._latest.get(step.session or "")
        line, notes = last_line(shown) if shown else 0, self._log.notes(ended, step.position)
        return Violation(AFTER_END, text, shown, line=line, notes=notes)

    # --- what explains a difference

    def _judge(self, r: Request, differences: Iterable[Difference]) -> list[Violation]:
        """Count a reply as compared, and explain the first of its differences that is sure."""
        self.compared += 1
        for one in differences:
            if one.kind != reply.CHILDREN or one.paths[0] not in self._unsure.parents:
                return [self._explained(r, one)]
        return []

    def _explained(self, r: Request, difference: Difference) -> Violation:
        position, touched = zxid_of(r), self._replay.touched
        changed = [touched[path][0] for path in difference.paths if path in touched]
        noted = {z for z in changed if self._log.at(z)}
        rule, because, causes = DIFFERS, "", [*changed, *difference.zxids]
        if difference.kind == reply.NUMBER:
            rule, causes, made = WRONG_NUMBER, [], created_path(r.result)
            if made in touched and (given := touched[made][0]) < position:
                rule, causes = REUSED, [given]
                because = f": {made} had been given at zxid {zxid(given)}"
        elif path := self._outlived(difference):
            rule, causes = OUTLIVED, [*difference.zxids[:1]] if r.path == path else []
            ended = zxid(touched[path][0])
            because = f": {path} was ephemeral, and its session had ended at zxid {ended}"
        elif multi := self._torn(r, difference):
            rule, noted = TORN, {multi.position}
            causes = [multi.position] if self._request(multi) else []
            was = "is all or nothing" if multi.error is None else "had been refused"
            because = f": the multi at zxid {zxid(multi.position)}, which {was}, was done in part"
        elif (last := max(changed, default=0)) not in (0, position):
            because = f"; what it is about had last changed at zxid {zxid(last)}"
        found = map(self._by_zxid.get, dict.fromkeys(causes))
        core = [cause for cause in found if cause and cause is not r][:MOST_CAUSES]
        at = "at its zxid" if r.kind == WRITE else "at the zxid of its answer,"
        text = f"{who(r)} {difference.text}, {at} {zxid(position)}{because}"
        notes = self._log.notes(*sorted(noted | {position} if r.kind == WRITE else noted))
        return Violation(rule, text, r, core, [_edge(cause, r) for cause in core], notes=notes)

    def _outlived(self, difference: Difference) -> str | None:
        """A znode that the reply takes to be there, though it went with its session."""
        if difference.is_about_absence:
            return None
        gone = (path for path in difference.paths if path not in self._replay.znodes)
        touched = self._replay.touched
        return next((p for p in gone if p in touched and touched[p][1] == "closeSession"), None)

    def _torn(self, r: Request, difference: Difference) -> Entry | None:
        """The multi that was done only in part, where that explains a difference: what it did has
        its zxid, so that a Stat tells whether there is anything of it."""
        position, told = zxid_of(r), difference.zxids
        for z in told:
            step = self._multis.get(z) or (self._log.at(z) if z > position else None)
            if step and step.type == "multi" and (step.error is not None or z > position):
                return step
        for path in difference.paths:
            last, type_ = self._replay.touched.get(path, (0, ""))
            refused = self._refused.get(path, 0)
            is_own = refused == position  # then it is only refused otherwise than it had to be
            if refused > last and not told and not is_own:
                return self._multis[refused]
            if type_ == "multi" and (told or r.kind != WRITE):  # else nothing shows the znode
                named = paths_of(type_, self._multis[last].value)
                if last not in told or sum(path in (p, split(p)[0]) for p in named) > 1:
                    return self._multis[last]
        return None


def _after_end(what: str, position: int, ended: int) -> str:
    return f"{what} zxid {zxid(position)}, though its session had ended at zxid {zxid(ended)}"


def _edge(cause: Request, r: Request) -> Edge:
    """An edge from what had been done to the reply that does not fit it."""
    at, position = zxid(cause.position), zxid(r.position)
    if zxid_of(cause) > zxid_of(r):
        return edge(cause, r, "wr", f"{at} is after {position}")
    return edge(cause, r, "zxid" if r.kind == WRITE else "wr", f"{at} is part of {position}")


class Unsure:
    """Paths that may be other than the replay says: `znodes` wholly, `parents` in their children
    (names, pzxid, cversion, numChildren). `blind`: nothing is known at all.

    Where no node's log reaches, a write without an answer may have been done at any zxid after all
    that had been answered before its call, or never; and a session may have ended unseen. What it
    could have touched is unsure from there on, and not judged: so no correct history is accused,
    and less is judged.
    """

    def __init__(self, known: Witness, replay: Replay) -> None:
        self.znodes: set[str] = set()
        self.parents: set[str] = set()
        self.blind = False
        self._foreign, self._log, self._replay = bool(known.foreign), known.log, replay
        self._gap = 0  # the last index reached, or passed, that no log covers
        self._within = False  # whether that is where the replay is

        def index(r: Request | None) -> int:
            return known.log.place(zxid_of(r))

        told = sorted(known.told, key=index)
        self._alive = {r.session: index(r) for r in told if r.is_ok and r.kind != SYNC}
        newest = greatest_before(told, index)
        # Each unknown write, with the index after which it must be.
        self._unknown = sorted(((index(newest(r)), r) for r in known.unknown), key=itemgetter(0))
        self._possible = 0  # how many of these may have been done by now
        self._lasting: set[str] = set()  # what they may yet change, while no log reaches

    def reach(self, index: int) -> None:
        """The replay has come to this index, which is to be judged next."""
        gap = self._log.last_gap(index)
        was, self._within = self._within, gap == index
        if gap <= self._gap:
            return
        self._gap, self.blind = gap, self._foreign
        first = self._possible if was else 0  # in a new gap, each of them may be done anew
        self._possible = bisect_left(self._unknown, gap, key=itemgetter(0))
        for _, r in self._unknown[first : self._possible]:
            self._allow(r)
        ephemerals = self._replay.ephemerals
        for session in [s for s in ephemerals if self._alive.get(s, 0) < gap]:
            for path in ephemerals.pop(session):  # it stays unsure until it is made anew
                self.znodes.add(path)
                self.parents.add(split(path)[0])

    def hides(self, path: str) -> bool:
        """Whether this znode may be other than the replay says, or be there though it does not."""
        while not (self.blind or path in self.znodes):
            if path in self._replay.znodes or path == "/":
                return False
            if (path := split(path)[0]) in self.parents:
                break
        return True

    def hides_outcome(self, step: Entry, paths: Iterable[str]) -> bool:
        """Whether an update of these paths may end otherwise than the replay says. An ephemeral of
        a session that nobody was told of may go at any time."""
        if step.session is None and makes_ephemeral(step.type, step.value):
            return True
        return any(p in self.parents or self.hides(p) or self.hides(split(p)[0]) for p in paths)

    def adopt(self, step: Entry, answer: Any) -> None:
        """Take over what the answer to such an update says of its znodes."""
        for type_, value, result in answered_parts(step.type, step.value, answer):
            flags = flags_of(value) if type_ == "create" else ""
            path = created_path(result) if "s" in flags else value[0]
            if path is None:
                self.parents.add(split(value[0])[0])
                continue
            if type_ == "check":
                continue
            self._replay.touched[path] = step.position, step.type
            if type_ == "delete":
                self._replay.forget(path)
            elif type_ == "create":
                self._stands(split(path)[0])
                owner = step.session if "e" in flags else None
                self._replay.plant(path, born(value[1], owner, step.position, step.time))
            else:
                self.znodes.add(path)
                continue
            # All is known of it now, unless an unknown write may yet change that.
            if not (self._within and path in self._lasting):
                self.znodes.discard(path)
                self.parents.discard(path)
            self.parents.add(split(path)[0])
            if "e" in flags and step.session is None:
                self.znodes.add(path)

    def _allow(self, r: Request) -> None:
        """All that an unknown write may change, now or later. A close changes nothing here: a
        session of which nothing more is heard may have ended anyway."""
        for type_, value in parts_of(*r.update):
            path, parent = value[0], split(value[0])[0]
            if type_ != "check" and not (type_ == "create" and "s" in flags_of(value)):
                self.znodes.add(path)
                self._lasting.add(path)
            if type_ not in ("check", "setData"):
                self.parents.add(parent)
                self._lasting.add(parent)

    def _stands(self, path: str) -> None:
        """A znode is there since another was made below it, whoever made it: so what is below goes
        with it when it goes."""
        if path not in self._replay.znodes:
            self._stands(split(path)[0])
            self._replay.plant(path, Znode())
            self.znodes.add(path)
            self.parents.update((path, split(path)[0]))
