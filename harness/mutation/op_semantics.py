"""What lies have to know of operations: which of them ask, which change something and how, and what
clients learn by them. Names that are not here change something: so it is with a user's own."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from typing import Any

from msgspec import UNSET

from weaklink.harness.history.op import Op

ASKS = frozenset(
    {"read", "read-init", "elements", "exists", "getData", "getChildren", "sync", "requests"}
)
# Of these nobody would say that something is written, or nobody could make up an answer.
TAKES = frozenset(
    {"dequeue", "take", "drain", "poll", "assign", "release", "resign", "close", "multi"}
    | {"prepare", "work", "compute", "enter", "leave"}
)
# Done a second time they do nothing, or are refused.
ONCE = frozenset({"cas", "acquire", "lead", "insert", "configure", "delete", "setData"})
READ, WRITE, APPEND = "r", "w", "append"  # parts of a transaction

Question = Hashable


def asking(calls: Mapping[str, Any]) -> frozenset[str]:
    """Which of a plan's own operations change nothing.

    >>> asking({"order": {"post": "/orders"}, "look": {"get": "/orders"}})
    frozenset({'look'})
    """
    return frozenset(
        name
        for name, call in calls.items()
        if "get" in call or str(call.get("sql")).lower().startswith("select")
    )


def parts(op: Op) -> Sequence[Sequence[Any]]:
    """The reads and writes of a transaction; none of another operation."""
    is_known = op.f == "txn" and all(part[0] in (READ, WRITE, APPEND) for part in op.value)
    return op.value if is_known else ()


def asks(op: Op, reads: Collection[str] = ASKS) -> bool:
    """Whether an operation changes nothing. `reads` are the names of such.

    >>> from weaklink.harness.history.op import invoke
    >>> asks(invoke("read")), asks(invoke("order")), asks(invoke("txn", [["r", 1, None]]))
    (True, False, True)
    """
    return op.f in reads or (bool(parts(op)) and all(f == READ for f, _, _ in parts(op)))


def writes(op: Op, reads: Collection[str] = ASKS) -> bool:
    """Whether it is a write that an operation is acknowledged for."""
    is_log = op.f == "txn" and not parts(op)  # which may poll as well
    return not (asks(op, reads) or op.f in TAKES or is_log)


def written(op: Op) -> frozenset[Any]:
    """The registers that an operation gives another value, where it changes nothing else.

    >>> from weaklink.harness.history.op import invoke
    >>> written(invoke("write", 5, key=1)), written(invoke("txn", [["r", 2, None], ["w", 1, 5]]))
    (frozenset({1}), frozenset({1}))
    >>> written(invoke("txn", [["w", 1, 5], ["append", 2, 5]]))
    frozenset()
    """
    if op.f in ("write", "cas") and op.key is not UNSET:
        return frozenset({op.key})
    if any(f == APPEND for f, _, _ in parts(op)):
        return frozenset()
    return frozenset(key for f, key, _ in parts(op) if f == WRITE)


def values(op: Op) -> set[Any]:
    """What registers have by an operation, or had when it read them."""
    if op.f == "txn":
        return {value for _, _, value in parts(op) if isinstance(value, Hashable)}
    value = op.value[1] if op.f == "cas" else op.value
    return {value} if isinstance(value, Hashable) else set()


def touched(op: Op) -> frozenset[Any]:
    """All keys that an operation is about."""
    return frozenset(key for _, key, _ in parts(op)) if op.f == "txn" else frozenset({op.key})


def question(op: Op, reads: Collection[str] = ASKS) -> Question | None:
    """What an operation asks, equal for two that ask the same; None where it changes something."""
    if not asks(op, reads):
        return None
    if op.f == "txn":
        return tuple(key for _, key, _ in parts(op))
    return op.f.removesuffix("-init"), op.key, repr(op.value)


def learnt(op: Op, done: Op, reads: Collection[str] = ASKS) -> Iterator[tuple[Question, Any]]:
    """What a client knows by an answer: questions, with what it would be told if it asked them.

    >>> from weaklink.harness.history.op import invoke, ok
    >>> write = invoke("write", 5, key=1)
    >>> list(learnt(write, ok(write, 5))) == [(question(invoke("read", key=1)), 5)]
    True
    """
    asked = question(op, reads)
    for f, key, value in parts(done):
        if f != APPEND:
            yield (key,), [[READ, key, value]]
    if asked is not None and len(parts(op)) != 1:
        yield asked, done.value
    elif op.f == "write":
        yield ("read", op.key, "None"), op.value
    elif op.f == "cas":
        yield ("read", op.key, "None"), op.value[1]


def without_changes(op: Op) -> list[Sequence[Any]]:
    """What a transaction only reads."""
    return [part for part in parts(op) if part[0] == READ]


def as_if_done(op: Op, read: Sequence[Sequence[Any]]) -> list[list[Any]]:
    """What a transaction is answered that reads this, and of which nothing else is done.

    >>> from weaklink.harness.history.op import invoke
    >>> op = invoke("txn", [["r", 1, None], ["append", 1, 5], ["r", 1, None]])
    >>> as_if_done(op, [["r", 1, [4]], ["r", 1, [4]]])
    [['r', 1, [4]], ['append', 1, 5], ['r', 1, [4, 5]]]
    """
    answers, own = iter(read), dict[Any, list[Sequence[Any]]]()
    told: list[list[Any]] = []
    for f, key, value in parts(op):
        if f != READ:
            own.setdefault(key, []).append((f, value))
            told.append([f, key, value])
            continue
        seen = next(answers)[2]
        for change, new in own.get(key, ()):
            seen = [*(seen or ()), new] if change == APPEND else new
        told.append([f, key, seen])
    return told


def changed(op: Op) -> Mapping[Any, tuple[str, Any]]:
    """What a transaction does to each key last; a transfer is one of two accounts."""
    if op.f == "transfer" and isinstance(op.value, dict) and "amount" in op.value:
        amount = op.value["amount"]
        return {op.value["from"]: ("pay", -amount), op.value["to"]: ("pay", amount)}
    return {key: (f, value) for f, key, value in parts(op) if f != READ}


def answer_like(op: Op, other: Op, answer: Any) -> Any:
    """What an operation might be answered when another of its kind was answered so: numbers that
    were counted go on, and its own values take the place of the other's.

    >>> from weaklink.harness.history.op import invoke
    >>> answer_like(invoke("put", 6), invoke("put", 5), [17, 5])
    [17, 6]
    >>> answer_like(invoke("increment"), invoke("increment"), 17)
    18
    """
    if answer == other.value:
        return op.value
    if type(answer) is int:
        return answer + 1
    return _with(answer, dict(zip(_leaves(other.value), _leaves(op.value), strict=False)))


def _leaves(value: Any) -> Iterator[Any]:
    if isinstance(value, Mapping):
        value = list(value.values())
    if isinstance(value, (list, tuple)):
        for part in value:
            yield from _leaves(part)
    elif value is not None:
        yield value


def _with(value: Any, words: Mapping[Any, Any]) -> Any:
    if isinstance(value, Mapping):
        return {name: _with(part, words) for name, part in value.items()}
    if isinstance(value, (list, tuple)):
        return [_with(part, words) for part in value]
    return words.get(value, value)
