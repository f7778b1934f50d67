"""The commands of any system that has no dialect of its own: what its clients can do, in words."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec import UNSET, json

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError, nearest
from weaklink.harness.contracts.external_system import value_of
from weaklink.harness.contracts.system import System
from weaklink.harness.history.formatting import cut
from weaklink.harness.history.node_state import Dump
from weaklink.harness.history.op import INFO, OK, Op
from weaklink.harness.shell.command_set import Request, Touch, Usage

# Words in capitals are what is typed: KEY is the operation's key, all others are its value.
KNOWN = (
    Usage("read KEY", "its value; keys and values are numbers or words"),
    Usage("write KEY VALUE", "a new value"),
    Usage("cas KEY OLD NEW", "compare and set: NEW, if the value is OLD (null: if there is none)"),
    Usage("append KEY VALUE", "one more element at the end of a list"),
    Usage("increment KEY AMOUNT", "add to a number"),
    Usage("add KEY VALUE", "one more element in a set"),
    Usage("elements KEY", "all that is in a set"),
    Usage("enqueue KEY VALUE", "one more message in a queue"),
    Usage("dequeue KEY", "take a message out of a queue (null: there is none)"),
    Usage("drain KEY", "take all that is left in a queue"),
    Usage("lock KEY", "wait for a lock, and hold it; the answer is its token"),
    Usage("unlock KEY", "give a lock back"),
    Usage("write-locked KEY TOKEN VALUE", "a new value, if the lock with this token is still held"),
    Usage("txn PART; PART...", "all at once: txn read x; write y 5; append z 1"),
    Usage("rpc TYPE [NAME=VALUE...]", "a message to the node, and its reply: rpc echo echo=hi"),
    Usage("add-node NODE", "make a node a member again"),
    Usage("remove-node NODE", "make a node a member no more; it keeps running"),
    Usage("transfer NODE", "have this node lead"),
    Usage("begin-move FIRST LAST CHAIN", "begin to move these slots of keys to a chain"),
    Usage("move-range FIRST LAST CHAIN", "move these slots of keys to a chain"),
)
NUMBERS = ("AMOUNT", "TOKEN", "FIRST", "LAST", "CHAIN")
PARTS = {"read": "r", "write": "w", "append": "append"}  # of a transaction
ERRORS = {
    "timeout": "no answer in time",
    "unavailable": "unavailable",
    "connection-lost": "the connection was lost",
    "not-leader": "refused: this node does not lead",
    "refused": "refused",
}
WIDTH = 40  # of what a node holds


class Operations:
    """A harness.shell.command_set.Dialect, made of what the system `supports`. Those that are not
    KNOWN are left out, unless `any_name`: then they take a key and a value, as in a program's plan.

    One command is over before the next begins, so a read must find what was acknowledged last.
    """

    has_sessions = False
    heading = "holds"

    def __init__(self, options: Mapping[str, Any], *, any_name: bool) -> None:
        self.options = options
        self.usages: tuple[Usage, ...] = ()
        self._any_name = any_name
        self._written: dict[str, list[Any]] = {}  # last acknowledged; then what may have come after

    def prepare(self, system: System) -> System:
        """The system as it is."""
        known = [usage for usage in KNOWN if usage.words[0] in system.supports]
        others = system.supports - {usage.words[0] for usage in known} if self._any_name else ()
        more = [Usage(f"{f} [KEY] [VALUE]", "as the plan has it") for f in sorted(others)]
        self.usages = (*known, *more)
        return system

    def parse(self, words: Sequence[str]) -> Request:
        """The operation that was typed; raises UserError."""
        f, *given = words
        if f == "txn":
            return Request(f, _parts(given))
        if f == "rpc":
            return Request(f, _body(given))
        form = next(usage.form for usage in self.usages if f in usage.words)
        places = [place.strip("[]") for place in form.split()[1:]]
        if len(given) > len(places) or len(given) < form.count(" ") - form.count("["):
            raise UserError(
                f"{f}: expected {form}" + (" (quote what has spaces)" if given else ""),
                code=ErrorCode.INVALID_SHELL_COMMAND,
            )
        filled = {place: _typed(f, place, word) for place, word in zip(places, given, strict=False)}
        key = filled.pop("KEY", UNSET)
        values = list(filled.values())
        return Request(f, values[0] if len(values) == 1 else values or None, key)

    def answer(self, asked: Op, done: Op) -> str:
        """The outcome of an operation, in words."""
        if done.type != OK:
            self._changed(asked, done)
            return _failure(asked, done)
        if asked.f == "read":
            return _shown(done.value) + self._age(done)
        self._changed(asked, done)
        return _ANSWERS.get(asked.f, _plain)(done)

    def event(self, op: Op) -> str:
        """Something that a client has seen."""
        return f"{op.f} {_shown(op.value)}"

    def touched(self, asked: Op, done: Op) -> Touch:
        """Nothing: what is old is seen by its value, since positions differ from system to
        system."""
        return Touch()

    def place(self, position: Any) -> str:
        """What a node holds, see `applied`; nothing is said of an answer's position."""
        return position if isinstance(position, str) else ""

    def applied(self, dump: Dump) -> Any:
        """What a node holds: "x=1 y=2"."""
        state = dump.state
        if isinstance(state, Mapping):  # of a database, where values are written as JSON
            pairs = [(key, _read(value)) for key, value in state.items()]
        elif isinstance(state, list) and all(
            isinstance(row, list | tuple) and row for row in state
        ):
            pairs = [(row[0], row[-1]) for row in state]
        else:
            return cut(_shown(state), WIDTH)
        return cut(" ".join(f"{self._name(key)}={_shown(it)}" for key, it in pairs), WIDTH)

    def _name(self, key: Any) -> str:
        """A key as it was typed: databases have a letter before it."""
        name = str(key)
        typed = name[1:].partition("/")[0]
        return name[1:] if name not in self._written and typed in self._written else name

    def _changed(self, asked: Op, done: Op) -> None:
        """Take in what a key may hold now."""
        keys = [part[1] for part in asked.value] if asked.f == "txn" else [asked.key]
        if asked.f in ("write", "cas") and done.type in (OK, INFO):
            new = _same(asked.value if asked.f == "write" else asked.value[1])
            before = self._written.get(str(asked.key), [])
            if done.type == OK:
                self._written[str(asked.key)] = [new]
            elif before:
                self._written[str(asked.key)] = [*before, new]
        elif done.type in (OK, INFO):
            for key in keys:
                self._written[str(key)] = []  # who knows

    def _age(self, done: Op) -> str:
        """A remark on a read that did not find what was acknowledged."""
        possible = self._written.get(str(done.key), [])
        if not possible or _same(done.value) in possible:
            return ""
        return (
            f"   STALE: {done.key} was set to {_shown(possible[0])}, and {done.node} does not know"
        )


# --- what is typed


def _typed(f: str, place: str, word: str) -> Any:
    """A whole number, null, or a text."""
    is_number = re.fullmatch(r"-?(0|[1-9]\d{0,17})", word) is not None
    if place in NUMBERS and not is_number:
        raise UserError(
            f"{f}: {place}: expected a whole number, got {word!r}",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    if place == "NODE":
        return word
    return int(word) if is_number else None if word == "null" else word


def _parts(given: Sequence[str]) -> list[list[Any]]:
    """The parts of a transaction: [["r", "x", None], ["w", "y", 5]]."""
    parts = []
    for part in re.split(r"\s*;\s*", " ".join(given).strip("; ")):
        f, *rest = part.split() or [""]
        if f not in PARTS:
            what = f"unknown part {f!r}: {nearest(f, set(PARTS))}" if f else "of what?"
            raise UserError(
                f"txn: {what}; such as: txn read x; write y 5", code=ErrorCode.INVALID_SHELL_COMMAND
            )
        if len(rest) != (1 if f == "read" else 2):
            raise UserError(
                f"txn: expected {f} KEY{'' if f == 'read' else ' VALUE'}, got {part!r}",
                code=ErrorCode.INVALID_SHELL_COMMAND,
            )
        key, value = [_typed("txn", "", word) for word in (*rest, "null")[:2]]
        parts.append([PARTS[f], key, value])
    return parts


def _body(given: Sequence[str]) -> dict[str, Any]:
    """The body of a message: {"type": "add", "delta": 3}."""
    named = [word.partition("=") for word in given[1:]]
    if not given or "=" in given[0] or not all(equals for _, equals, _ in named):
        raise UserError(
            "rpc: expected rpc TYPE [NAME=VALUE...], such as: rpc echo echo=hi",
            code=ErrorCode.INVALID_SHELL_COMMAND,
        )
    return {"type": given[0], **{name: value_of(text.encode()) for name, _, text in named}}


# --- what is answered


def _shown(value: Any) -> str:
    """A value as it is typed.

    >>> _shown("a"), _shown(" "), _shown([1, "b"]), _shown(None)
    ('a', '" "', '[1,"b"]', 'null')
    """
    return value if isinstance(value, str) and value.strip() else json.encode(value).decode()


def _same(value: Any) -> Any:
    """A value as any system gives it back: some keep a text that is a number as a number."""
    return value_of(value.encode() if isinstance(value, str) else json.encode(value))


def _read(kept: Any) -> Any:
    """What a database keeps, as it was written."""
    if isinstance(kept, list):
        return [_read(value) for value in kept]
    return value_of(kept.encode()) if isinstance(kept, str) else kept


def _failure(asked: Op, done: Op) -> str:
    error = [] if done.error is UNSET else done.error
    code, *details = error if isinstance(error, list | tuple) and error else [error]
    if code == "precondition-failed":
        now = "has another value" if done.observed is UNSET else f"is {_shown(done.observed)}"
        return f"not done: {asked.key} {now}"
    what = ERRORS.get(code, f"refused: {code}")
    more = f" ({'; '.join(map(str, details))})" if any(details) else ""
    return what + (", and nobody knows whether it was done" if done.type == INFO else "") + more


def _plain(done: Op) -> str:
    return "done"


def _transacted(done: Op) -> str:
    reads = [f"{key} is {_shown(value)}" for f, key, value in done.value if f == "r"]
    return ", ".join(["done", *reads])


_ANSWERS: dict[str, Callable[[Op], str]] = {
    "increment": lambda done: _shown(done.value),
    "elements": lambda done: " ".join(map(_shown, done.value)) or "(none)",
    "dequeue": lambda done: _shown(done.value),
    "drain": lambda done: " ".join(map(_shown, done.value)) or "(none)",
    "lock": lambda done: f"it is yours; token {_shown(done.value['token'])}",
    "txn": _transacted,
    "rpc": lambda done: _shown(done.value),
    "add-node": lambda done: f"done; members: {' '.join(done.value)}",
    "remove-node": lambda done: f"done; members: {' '.join(done.value)}",
}
