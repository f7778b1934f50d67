"""Finds each write in the log: an acknowledged one must be there, and a refused one must not.

Z2 a write that was lost takes with it all that its session had issued after it by the time it was
   told so (FIFO client order with several requests outstanding, paper section 2.3).
Z7 the logs of all nodes agree, and go forward.
Z8 an acknowledged write is in the committed log at the zxid that was told.
Writes whose outcome the clients were not told are found by session and number.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec import Struct

from weaklink.checker.violation import Rule, Violation, edge
from weaklink.checker.zookeeper.log import FIELDS, Entry, Log, merge, plain
from weaklink.checker.zookeeper.request import AT_ITS_PLACE, WRITE, Asked, Request, last_line, who
from weaklink.checker.zookeeper.tree import flags_of, parts_of
from weaklink.harness import wording
from weaklink.harness.history import History
from weaklink.harness.op import code_of
from weaklink.harness.wording import zxid

TYPES = {"write": ("create", "setData"), "cas": ("create", "setData"), "close": ("closeSession",)}
CERTAIN = frozenset({"no-node", "node-exists", "bad-version", "not-empty"})
NEVER_DONE = AT_ITS_PLACE | {"unavailable"}

LOST = Rule("acknowledged write lost", "an acknowledged write was lost", "Z8")
PASSED_OVER = Rule(
    "lost write passed over", "a session's write was lost, and its later writes went through", "Z2"
)
DONE = Rule("refused write done", "a write took effect, though it was refused", "Z3")
DISAGREE = Rule(
    "logs disagree", "two servers committed different entries at one place of the log", "Z7"
)
EPOCH = Rule("epoch went back", "the log goes back to an earlier epoch", "Z7")
TWICE = Rule("zxid used twice in the log", "two entries of the log have the same zxid", "Z7")


class Witness(Struct, frozen=True):
    """A history's requests, the log of its nodes, and the places of the writes in that.

    `writes` have their zxids, and are sorted by them. `by_zxid` has one write of each zxid.
    `unknown` are writes that may be anywhere, or nowhere, where no log reaches: without an answer,
    or with one that names no zxid. `misplaced` are those that the log contradicts.
    """

    requests: Sequence[Request]
    foreign: tuple[str, ...]
    log: Log
    writes: Sequence[tuple[int, Request]]
    by_zxid: dict[int, Request]
    unknown: Sequence[Request]
    misplaced: Sequence[Violation]


def witness(history: History, asked: Asked) -> Witness:
    """Match the requests of a history with the log of its nodes."""
    requests, log = asked.requests, merge(history.dumps)
    placed: list[tuple[int, Request]] = []
    unknown: list[Request] = []
    violations: list[Violation] = []
    for r in requests:
        if r.kind != WRITE:
            continue
        if r.is_ok and r.position is not None:
            placed.append((r.position, r))
            if why := _lost(r, r.position, log):
                words = f"{who(r)} was acknowledged at zxid {zxid(r.position)}, but {why}"
                violations.append(Violation(LOST, words, r, notes=log.notes(r.position)))
        elif r.is_failed:
            _refused(r, log, placed, violations)
        elif entry := log.entry_of(r.session, r.seq):
            placed.append((entry.position, r))
        else:
            unknown.append(r)
    violations += _passed_over(requests, log)
    placed.sort(key=lambda p: (p[0], p[1].at))
    by_zxid: dict[int, Request] = {}
    for p, r in placed:
        by_zxid.setdefault(p, r)
    return Witness(requests, asked.foreign, log, placed, by_zxid, unknown, violations)


def _lost(r: Request, position: int, log: Log) -> str | None:
    """What the log has in place of a write that was acknowledged at this zxid. None if it has the
    write, or cannot tell."""
    entry = log.at(position)
    if entry is not None and is_of(r, entry):
        if entry.error is not None:
            return f"the log says of it that it was refused ({code_of(entry.error)})"
        if not _same_value(r, entry):
            return f"what the log holds there is {entry.type} {entry.value}"
        return None
    if not (log.covers(position) or log.is_past(position)):
        return None
    if elsewhere := log.entry_of(r.session, r.seq):
        return f"it is in the log at zxid {zxid(elsewhere.position)}"
    if entry is not None:
        return f"the log has another entry there ({entry.type})"
    return "the log went on without it"


def _passed_over(requests: Sequence[Request], log: Log) -> Iterator[Violation]:
    """Lost writes of which a later one of their session, issued while they were open, was done."""
    if not log.is_whole:
        return
    lost: dict[str, list[Request]] = {}
    done: dict[str, list[Request]] = {}
    for r in requests:
        if r.kind != WRITE or r.session is None or not r.seq:
            continue
        entry = log.entry_of(r.session, r.seq)
        if entry is not None and entry.error is None:
            done.setdefault(r.session, []).append(r)
        elif entry is None and r.is_unsure:
            lost.setdefault(r.session, []).append(r)
    for session, missing in lost.items():
        for r in missing:
            behind = (o for o in done.get(session, ()) if _was_behind(o, r))
            if later := min(behind, key=lambda o: o.seq or 0, default=None):
                words = (
                    f"{who(r)} was lost, but {who(later)}, which its session had issued after it "
                    "while it was open, was done"
                )
                edges = [edge(r, later, "session", "comes before it in the session")]
                yield Violation(PASSED_OVER, words, later, (r,), edges, last_line(r, later))


def _was_behind(later: Request, r: Request) -> bool:
    """Whether a request of the same session was issued after `r`, and before `r` was over."""
    return (later.seq or 0) > (r.seq or 0) and (r.done < 0 or later.at < r.done)


def _refused(
    r: Request, log: Log, placed: list[tuple[int, Request]], violations: list[Violation]
) -> None:
    entry = log.at(r.position) if r.position is not None else None
    if entry is not None and is_of(r, entry):
        placed.append((entry.position, r))
    elif r.position is not None and r.code in CERTAIN and not log.covers(r.position):
        placed.append((r.position, r))
        return
    else:
        entry = log.entry_of(r.session, r.seq)
    if entry and entry.error is None and r.code in NEVER_DONE and r.f not in ("write", "cas"):
        at = zxid(entry.position)
        words = f"{who(r)} was refused ({r.code}), but the log says it was done, at zxid {at}"
        violations.append(Violation(DONE, words, r, notes=log.notes(entry.position)))


def is_of(r: Request, entry: Entry) -> bool:
    """Whether an entry is this request's."""
    if r.session is not None and r.seq is not None and entry.session is not None and entry.seq:
        return (entry.session, entry.seq) == (r.session, r.seq)
    if entry.type not in TYPES.get(r.f, (r.f,)):
        return False
    return r.f in ("multi", "close") or plain(entry.value)[:1] == [r.path]


def _same_value(r: Request, entry: Entry) -> bool:
    """Whether the log holds what was asked for."""
    if r.f == "close":
        return True
    if entry.type not in TYPES.get(r.f, (r.f,)):
        return False
    if r.f in ("write", "cas"):
        return bool(
            plain(entry.value[:2]) == [r.path, plain(r.value[1] if r.f == "cas" else r.value)]
        )
    return bool(r.value == entry.value) or _in_full(r.f, r.value) == _in_full(r.f, entry.value)


def _in_full(type_: str, value: object) -> object:
    """The operations of an update as plain data, each create with its flags."""
    parts = parts_of(type_, value)
    return plain([(f, *p[:2], flags_of(p)) if f == "create" else (f, *p) for f, p in parts])


def log_rules(known: Witness) -> Iterator[Violation]:
    """What breaks Z7: epochs never go back, no zxid is given twice, and what one node has committed
    no other has otherwise."""
    log = known.log
    for clash in log.disagreements[:1]:
        a, b = clash.entries
        first, second = _differing(a, b)
        text = (
            f"at place {clash.index} of the log {clash.first} holds {first}, and {clash.second} "
            f"{second}; {len(log.disagreements)} places differ"
        )
        yield _in_log(DISAGREE, text, (a, b), known)
    for a, b in log.backward[:1]:
        text = (
            f"entry {b.index} of the log ({b.type}) is at zxid {zxid(b.position)}, and entry "
            f"{a.index} before it ({a.type}) at zxid {zxid(a.position)}"
        )
        yield _in_log(EPOCH if b.term < a.term else TWICE, text, (a, b), known)


def _differing(a: Entry, b: Entry) -> tuple[str, str]:
    """Two entries in words, such that they can be told apart: with each other field that differs
    where what they say is the same."""
    phrases = [f"{entry.words} at zxid {zxid(entry.position)}" for entry in (a, b)]
    if phrases[0] != phrases[1]:
        return phrases[0], phrases[1]
    fields = [name for name in FIELDS if getattr(a, name) != getattr(b, name)]
    one, other = (
        ", ".join(f"{name} {wording.value(getattr(entry, name))}" for name in fields)
        for entry in (a, b)
    )
    return f"{phrases[0]} ({one})", f"the same ({other})"


def _in_log(rule: Rule, text: str, entries: Sequence[Entry], known: Witness) -> Violation:
    """A violation that these entries show, with the requests that made them."""
    makers = ((e, known.by_zxid.get(e.position)) for e in entries)
    core = [r for e, r in makers if r and (r.session, r.seq) == (e.session, e.seq)]
    line = last_line(*core) if core else max([0, *(r.done for _, r in known.writes)])
    notes = [f"log, entry {e.index} at zxid {zxid(e.position)}: {e.words}" for e in entries]
    return Violation(rule, text, core[-1] if core else None, core, (), line, notes)
