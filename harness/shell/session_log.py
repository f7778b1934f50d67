"""A journal: what was asked and answered in a shell, and what of it is known to be acknowledged."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.contracts.nemesis import View
from weaklink.harness.history.formatting import cut
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, Op
from weaklink.harness.shell.command_set import Dialect

HINDERED = ("timeout", "unavailable", "connection-lost", "not-leader")  # errors with a reason
WIDTH = 60  # of a command or an answer in the table


class Entry(Struct, frozen=True):
    """One line: when, who answered, what was typed (or ""), what came of it, and where."""

    time: Nanos
    node: str
    typed: str
    answer: str
    place: str = ""


class Journal:
    """Fed with all that happens, in order; says which answers are old.

    An answer is stale where a write of the same thing was acknowledged, at a higher position,
    before it was asked for: an operation is over here before the next one begins.
    """

    def __init__(self, dialect: Dialect) -> None:
        self.entries: list[Entry] = []
        self._dialect = dialect
        self._written: dict[str, Any] = {}  # what, and the position of its newest known write
        self._newest: Any = None
        self._unanswered: dict[Any, str] = {}  # process, and what it waits for still

    def answered(self, typed: str, asked: Op, done: Op, node: str, why: str) -> str:
        """Take in an operation that `node` was asked; what to tell who asked. `why` is what is
        known of a node that gave no answer."""
        text = self._dialect.answer(asked, done)
        touch = self._dialect.touched(asked, done)
        position = None if done.position is UNSET else done.position
        place = "" if position is None else self._dialect.place(position)
        remark, stale = "", False
        if position is not None:
            remark, stale = self._age(touch.reads, position, done.node)
            self._take_in(touch.writes, position)
        text = "\n".join([text, *self._waiting(typed, asked, done, why)])
        node = node if done.node is UNSET else str(done.node)
        first = ("STALE: " if stale else "") + text.split("\n")[0]
        self.entries.append(Entry(asked.time, node, typed, first, place))
        witness = f"  {node}, {place}{remark}" if place else ""
        return f"{text}\n{witness}" if witness else text

    def happened(self, time: Nanos, typed: str, text: str, node: str = "", place: str = "") -> None:
        """Take in a fault, or an event."""
        self.entries.append(Entry(time, node, typed, text.split("\n")[0], place))

    def _age(self, reads: tuple[str, ...], position: Any, node: Any) -> tuple[str, bool]:
        """How old an answer is, in words, and whether it is stale."""
        newer = [(self._written[what], what) for what in reads if what in self._written]
        written, what = max(newer, default=(None, ""))
        if written is not None and written > position:
            changed = self._dialect.place(written)
            return f"; STALE: {what} was changed at {changed}, and {node} does not know", True
        if reads and self._newest is not None and self._newest > position:
            return f"; {node} is behind: {self._dialect.place(self._newest)} is acknowledged", False
        return "", False

    def _take_in(self, writes: tuple[str, ...], position: Any) -> None:
        for what in writes:
            self._written[what] = max(position, self._written.get(what, position))
            self._newest = position if self._newest is None else max(position, self._newest)

    def _waiting(self, typed: str, asked: Op, done: Op, why: str) -> list[str]:
        """The reasons why there was no answer: the state of the node, and an earlier request of
        this client that has had none either."""
        process = asked.process
        is_hindered = done.type != OK and done.code in HINDERED
        lines = [f"  {why}"] if why and is_hindered else []
        if not self._dialect.has_sessions or done.type == OK or done.code != "timeout":
            self._unanswered.pop(process, None)
            return lines
        if process in self._unanswered:
            before = self._unanswered[process]
            lines.append(f"  answers come in the order of a session, and {before!r} still waits")
        if done.type == INFO:
            self._unanswered.pop(process, None)
        else:
            self._unanswered.setdefault(process, typed)
        return lines

    def table(self) -> str:
        """All entries, a line each, in order of time."""
        if not self.entries:
            return "nothing was asked yet"
        rows = [("time", "node", "command", "answer", "at")]
        for e in sorted(self.entries, key=lambda entry: entry.time):
            typed, answer = cut(e.typed, WIDTH) or "*", cut(e.answer, WIDTH)
            rows.append((f"{e.time / SECOND:.1f} s", e.node, typed, answer, e.place))
        return columns(rows)


def columns(rows: Sequence[tuple[str, ...]]) -> str:
    """Rows as a table, each column as wide as its widest; the last as it is. Columns that say
    nothing below their heading are left out."""
    filled = [i for i in range(len(rows[0])) if any(row[i] not in ("", "?") for row in rows[1:])]
    rows = [tuple(row[i] for i in filled) for row in rows]
    wide = [max(len(row[i]) for row in rows) for i in range(len(rows[0]))]
    lines = ["  ".join(f"{text:<{w}}" for text, w in zip(row, wide, strict=True)) for row in rows]
    return "\n".join(line.rstrip() for line in lines)


class Seat(Struct, frozen=True):
    """The client whose home is a node: the node where its session is now, and the last position
    that it has seen."""

    home: NodeId
    node: NodeId
    session: Any = ""
    last: Any = None

    def after(self, op: Op, ended: Container[Any] = ()) -> Seat:
        """The seat after a completion, or a line about its session; a session among those that have
        `ended` is dropped."""
        node = self.node if op.node is UNSET else op.node
        session = self.session if op.session is UNSET else op.session
        last = self.last
        if op.position is not UNSET and (last is None or session != self.session):
            last = op.position
        elif op.position is not UNSET:
            last = max(last, op.position)
        return replace(self, node=node, session="" if session in ended else session, last=last)


def prompt(seat: Seat) -> str:
    """What stands before the cursor.

    >>> prompt(Seat("n1", "n1")), prompt(Seat("n3", "n2"))
    ('n1> ', 'n3 (session at n2)> ')
    """
    away = f" (session at {seat.node})" if seat.node != seat.home else ""
    return f"{seat.home}{away}> "


def describe(seat: Seat, dialect: Dialect) -> str:
    """The seat in words."""
    last = "" if seat.last is None else f", last {dialect.place(seat.last)}"
    return f"you talk to {seat.node}, session {seat.session or 'not open yet'}{last}"


def table(
    view: View, seats: Sequence[Seat], applied: Mapping[NodeId, Any], dialect: Dialect, parted: str
) -> str:
    """The nodes: alive, role, term, what they have applied or hold, and the sessions that are
    there."""
    rows = [("node", "state", "role", "epoch", dialect.heading, "sessions")]
    for node in (*view.nodes, *view.managers):
        there = " ".join(str(seat.session) for seat in seats if seat.node == node and seat.session)
        role, epoch = _role(node, view)
        at = dialect.place(applied[node]) if node in applied else "?" if node in view.nodes else ""
        rows.append((node, _state(node, view), role, epoch, at, there))
    return columns(rows) + (f"\npartition: {parted}" if parted else "")


def _state(node: NodeId, view: View) -> str:
    if node not in view.up:
        return "down"
    return "paused" if node in view.paused else "up"


def _role(node: NodeId, view: View) -> tuple[str, str]:
    """A node's role and epoch in words; a leader that others have replaced only thinks it leads."""
    role = view.roles.get(node)
    if role is None:
        return ("manager", "") if node in view.managers else ("?", "?")
    if role.name == "leader" and node not in view.with_role("leader"):
        return "leader, it thinks", str(role.epoch)
    return role.name, str(role.epoch)


def refusal(view: View, *, has_roles: bool) -> str:
    """Whom to ask where a node says that it does not lead; `has_roles`: nodes say who does."""
    if not has_roles:
        return "try another node with `use`: the plan has no `role`, which would say who leads"
    leaders = view.with_role("leader")
    return f"{leaders[0]} leads: `use {leaders[0]}`" if leaders else "nobody leads now: `wait 1`"


def silence(node: NodeId, view: View, parted: str) -> str:
    """Why a node may have given no answer; "" where nothing is known."""
    if node not in view.up:
        return f"{node} is down: `start {node}`"
    if node in view.paused:
        return f"{node} is paused: `resume {node}`"
    if parted:
        return f"links are cut, {parted}: what needs the leader or a majority waits for `heal`"
    if len((view.up - view.paused) & set(view.nodes)) * 2 <= len(view.nodes):
        return "no majority is up"
    has_leaders = any(role.name == "follower" for role in view.roles.values())
    return "nobody leads now" if has_leaders and not view.with_role("leader") else ""
