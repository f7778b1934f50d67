"""Finds each write in the log: an acknowledged one must be there, and a refused one must not.

Z2 a write that was lost takes with it all that its session had issued after it by the time it was
   told so (FIFO client order with several requests outstanding, paper section 2.3).
Z7 the logs of all nodes agree, and go forward.
Z8 an acknowledged write is in the committed log at the zxid that was told.
Writes whose outcome the clients were not told are found by session and number.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise

from msgspec.structs import replace

from weaklink.checker.base.op_queries import grouped, zxid_of
from weaklink.checker.base.violation import Rule, Violation, edge
from weaklink.checker.zookeeper.log import Entry, Log, merge
from weaklink.checker.zookeeper.request import (
    ADMINISTRATION,
    AT_ITS_PLACE,
    WRITE,
    Request,
    is_same,
    last_line,
    requests,
    who,
)
from weaklink.checker.zookeeper.tree import flags_of, parts_of
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import zxid
from weaklink.harness.history.history import History
from weaklink.harness.history.op import code_of

TYPES = {"write": ("create", "setData"), "cas": ("create", "setData"), "close": ("closeSession",)}
CERTAIN = frozenset({"no-node", "node-exists", "bad-version", "not-empty"})
NEVER_DONE = AT_ITS_PLACE | {"unavailable"}

LOST = Rule(
    Code.ACKNOWLEDGED_WRITE_LOST, "acknowledged write lost", "an acknowledged write was lost", "Z8"
)
PASSED_OVER = Rule(
    Code.SESSION_WRITE_SKIPPED,
    "lost write passed over",
    "a session's write was lost, and its later writes went through",
    "Z2",
)
DONE = Rule(
    Code.FAILED_WRITE_VISIBLE,
    "refused write done",
    "a write took effect, though it was refused",
    "Z3",
)
DISAGREE = Rule(
    Code.LOGS_DIVERGED,
    "logs disagree",
    "two servers committed different entries at one place of the log",
    "Z7",
)
EPOCH = Rule(
    Code.LOG_EPOCH_DECREASED, "epoch went back", "the log goes back to an earlier epoch", "Z7"
)
TWICE = Rule(
    Code.LOG_ZXID_REUSED,
    "zxid used twice in the log",
    "two entries of the log have the same zxid",
    "Z7",
)


class Witness:
    """A history's requests, the log of its nodes, and the places of the writes in that log.

    `foreign` names the operations that are no requests, such as those of recipes: these make
    requests that the history does not show. `told` are the requests whose answers name a zxid.
    `writes` are sorted by their zxids; one that was told none has that of the log. `by_zxid` has
    one write of each zxid. `unknown` are the writes whose zxid neither an answer nor the log says.
    """

    def __init__(self, history: History) -> None:
        self.history, self.requests, self.log = history, requests(history), merge(history.dumps)
        others = sorted({*history.invoked} - {r.at for r in self.requests})
        names = dict.fromkeys(history.ops[at].f for at in others)
        self.foreign = [f for f in names if f not in ADMINISTRATION]
        self.told = [r for r in self.requests if r.position is not None]
        self.writes: list[Request] = []
        self.unknown: list[Request] = []
        for r in (r for r in self.requests if r.kind == WRITE):
            if r.is_failed:
                if _at_its_zxid(r, self.log) or _is_refused_beyond(r, self.log):
                    self.writes.append(r)
            elif r.position is not None:
                self.writes.append(r)
            elif entry := self.log.entry_of(r.session, r.seq):
                self.writes.append(replace(r, position=entry.position))
            else:
                self.unknown.append(r)
        self.writes.sort(key=zxid_of)
        self.by_zxid = {z: alike[0] for z, alike in grouped(self.writes, zxid_of).items()}


def log_rules(known: Witness) -> Iterator[Violation]:
    """What breaks Z7: epochs never go back, no zxid is given twice, and what one node has committed
    no other has otherwise."""
    log = known.log
    if log.clashes:
        (one, a), (other, b) = log.clashes[0]
        first, second = _differing(a, b)
        text = (
            f"at place {a.index} of the log {one} holds {first}, and {other} {second}; "
            f"{len(log.clashes)} places differ"
        )
        yield _in_log(DISAGREE, text, (a, b), known)
    for a, b in pairwise(log.entries):
        if b.term < a.term or b.position <= a.position:
            text = (
                f"entry {b.index} of the log ({b.type}) is at zxid {zxid(b.position)}, and entry "
                f"{a.index} before it ({a.type}) at zxid {zxid(a.position)}"
            )
            yield _in_log(EPOCH if b.term < a.term else TWICE, text, (a, b), known)
            break


def misplaced(known: Witness) -> Iterator[Violation]:
    """The writes whose answers the log contradicts."""
    log, writes = known.log, [r for r in known.requests if r.kind == WRITE]
    for r in writes:
        if r.is_ok and r.position is not None and (why := _lost(r, r.position, log)):
            words = f"{who(r)} was acknowledged at zxid {zxid(r.position)}, but {why}"
            yield Violation(LOST, words, r, notes=log.notes(r.position))
        elif r.is_failed and r.code in NEVER_DONE and r.f not in ("write", "cas"):
            entry = _at_its_zxid(r, log) or log.entry_of(r.session, r.seq)
            if entry and entry.error is None and not _is_refused_beyond(r, log):
                done = f"it was done, at zxid {zxid(entry.position)}"
                words = f"{who(r)} was refused ({r.code}), but the log says {done}"
                yield Violation(DONE, words, r, notes=log.notes(entry.position))
    if log.is_whole:
        numbered = (r for r in writes if r.session is not None and r.seq)
        for of_session in grouped(numbered, lambda r: r.session).values():
            yield from _passed_over(of_session, log)


def is_of(r: Request, entry: Entry) -> bool:
    """Whether an entry is this request's."""
    if r.session is not None and r.seq is not None and entry.session is not None and entry.seq:
        return (entry.session, entry.seq) == (r.session, r.seq)
    if entry.type not in TYPES.get(r.f, (r.f,)):
        return False
    return r.f in ("multi", "close") or entry.value[0] == r.path


def _at_its_zxid(r: Request, log: Log) -> Entry | None:
    """The request's entry, if the log has it at the zxid that was told."""
    entry = None if r.position is None else log.at(r.position)
    return entry if entry and is_of(r, entry) else None


def _is_refused_beyond(r: Request, log: Log) -> bool:
    """Whether the tree refused a write at a zxid that no log covers."""
    return r.position is not None and r.code in CERTAIN and not log.covers(r.position)


def _lost(r: Request, position: int, log: Log) -> str | None:
    """What the log has in place of a write that was acknowledged at this zxid. None if it has the
    write, or cannot tell."""
    if entry := _at_its_zxid(r, log):
        if entry.error is not None:
            return f"the log says of it that it was refused ({code_of(entry.error)})"
        if not _same_value(r, entry):
            return f"what the log holds there is {entry.type} {entry.value}"
        return None
    if not (log.covers(position) or log.is_past(position)):
        return None
    if elsewhere := log.entry_of(r.session, r.seq):
        return f"it is in the log at zxid {zxid(elsewhere.position)}"
    if entry := log.at(position):
        return f"the log has another entry there ({entry.type})"
    return "the log went on without it"


def _passed_over(writes: Sequence[Request], log: Log) -> Iterator[Violation]:
    """A session's lost writes of which a later one, issued while they were open, was done."""
    entries = [(r, log.entry_of(r.session, r.seq)) for r in writes]
    done = [r for r, entry in entries if entry and entry.error is None]
    for r in (r for r, entry in entries if entry is None and r.is_unsure):
        behind = (o for o in done if (o.seq or 0) > (r.seq or 0) and (r.done < 0 or o.at < r.done))
        if later := min(behind, key=lambda o: o.seq or 0, default=None):
            words = (
                f"{who(r)} was lost, but {who(later)}, which its session had issued after it "
                "while it was open, was done"
            )
            edges = [edge(r, later, "session", "comes before it in the session")]
            yield Violation(PASSED_OVER, words, later, (r,), edges, last_line(r, later))


def _same_value(r: Request, entry: Entry) -> bool:
    """Whether the log holds what was asked for."""
    if r.f == "close":
        return True
    if entry.type not in TYPES.get(r.f, (r.f,)):
        return False
    if r.f in ("write", "cas"):
        return is_same(entry.value[:2], r.update[1])
    return r.value == entry.value or is_same(_in_full(r.f, r.value), _in_full(r.f, entry.value))


def _in_full(type_: str, value: object) -> object:
    """The operations of an update, each create with its flags."""
    parts = parts_of(type_, value)
    return [(f, *p[:2], flags_of(p)) if f == "create" else (f, *p) for f, p in parts]


def _differing(a: Entry, b: Entry) -> tuple[str, str]:
    """Two entries in words, such that they can be told apart: with each other field that differs
    where what they say is the same."""
    phrases = [f"{entry.words} at zxid {zxid(entry.position)}" for entry in (a, b)]
    if phrases[0] != phrases[1]:
        return phrases[0], phrases[1]
    one, other = (
        ", ".join(f"{name} {formatting.value(getattr(entry, name))}" for name in a.differs_in(b))
        for entry in (a, b)
    )
    return f"{phrases[0]} ({one})", f"the same ({other})"


def _in_log(rule: Rule, text: str, entries: Sequence[Entry], known: Witness) -> Violation:
    """A violation that these entries show, with the requests that made them."""
    makers = ((e, known.by_zxid.get(e.position)) for e in entries)
    core = [r for e, r in makers if r and (r.session, r.seq) == (e.session, e.seq or 0)]
    line = last_line(*core) if core else max([0, *(r.done for r in known.writes)])
    notes = [f"log, entry {e.index} at zxid {zxid(e.position)}: {e.words}" for e in entries]
    return Violation(rule, text, core[-1] if core else None, core, (), line, notes)
