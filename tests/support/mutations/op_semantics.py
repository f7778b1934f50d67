"""What mutations need to know about operations: which read, which write, and what they reveal.

An operation that is not listed here is assumed to be a write.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Any

from msgspec import UNSET

from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.history.op import Op

# These are not plain writes, or their responses cannot be faked.
NON_WRITE_OPS = frozenset(
    {"dequeue", "take", "drain", "poll", "assign", "release", "resign", "close", "multi"}
    | {"prepare", "work", "compute", "enter", "leave", "receive", "ack", "reject", "abandon"}
)
# Repeating one of these has no effect or is rejected.
NON_REPEATABLE_OPS = frozenset(
    {"cas", "acquire", "lead", "insert", "configure", "delete", "setData"}
)
# Micro-operations of a transaction.
READ = "r"
WRITE = "w"
APPEND = "append"
DELETE = "d"

QueryKey = Hashable


def get_micro_ops(op: Op) -> Sequence[Sequence[Any]]:
    """Return the steps of a transaction, each as `[function, key, value]`.

    Returns `()` if `op` is not a transaction, or if it is one on a log.
    """
    is_known = op.f == "txn" and all(
        micro_op[0] in (READ, WRITE, APPEND, DELETE) for micro_op in op.value
    )
    return op.value if is_known else ()


def is_write(op: Op) -> bool:
    """Return whether `op` is a write that a mutation can drop or duplicate."""
    is_log = op.f == "txn" and not get_micro_ops(op)  # A transaction on a log may also poll.
    return not (is_read(op) or op.f in NON_WRITE_OPS or is_log)


def get_overwritten_keys(op: Op) -> frozenset[Any]:
    """Return the keys whose values `op` replaces. Empty for a transaction that also appends.

    >>> from weaklink.harness.history.op import invoke
    >>> get_overwritten_keys(invoke("write", 5, key=1))
    frozenset({1})
    >>> get_overwritten_keys(invoke("txn", [["r", 2, None], ["w", 1, 5]]))
    frozenset({1})
    >>> get_overwritten_keys(invoke("txn", [["w", 1, 5], ["append", 2, 5]]))
    frozenset()
    """
    if op.f in ("write", "cas", "delete") and op.key is not UNSET:
        return frozenset({op.key})
    if any(f == APPEND for f, _, _ in get_micro_ops(op)):
        return frozenset()
    return frozenset(key for f, key, _ in get_micro_ops(op) if f in (WRITE, DELETE))


def get_register_values(op: Op) -> set[Any]:
    """Return the register values that `op` reads or writes; for `cas`, the new value."""
    if op.f == "txn":
        return {value for _, _, value in get_micro_ops(op) if isinstance(value, Hashable)}
    value = op.value[1] if op.f == "cas" else op.value
    return {value} if isinstance(value, Hashable) else set()


def get_accessed_keys(op: Op) -> frozenset[Any]:
    """Return the keys that a transaction reads or writes, or any other operation's single key."""
    return (
        frozenset(key for _, key, _ in get_micro_ops(op)) if op.f == "txn" else frozenset({op.key})
    )


def get_query_key(op: Op) -> QueryKey | None:
    """Return a hashable identifier of what a read asks for, or None if `op` is not a read.

    Two reads have the same identifier if they request the same data.
    """
    if not is_read(op):
        return None
    if op.f == "txn":
        return tuple(key for _, key, _ in get_micro_ops(op))
    return op.f.removesuffix("-init"), op.key, repr(op.value)


def infer_read_results(op: Op, completion: Op) -> Iterator[tuple[QueryKey, Any]]:
    """Yield `(read identifier, value)` for the data that a completed operation reveals.

    For example, a write of 5 implies that reading its key returns 5. The identifiers are those of
    `get_query_key`.

    >>> from weaklink.harness.history.op import invoke, ok
    >>> write = invoke("write", 5, key=1)
    >>> list(infer_read_results(write, ok(write, 5))) == [(get_query_key(invoke("read", key=1)), 5)]
    True
    """
    query = get_query_key(op)
    for f, key, value in get_micro_ops(completion):
        if f != APPEND:
            yield (key,), [[READ, key, value]]
    if query is not None and len(get_micro_ops(op)) != 1:
        yield query, completion.value
    elif op.f == "write" or (op.f == "delete" and op.key is not UNSET):
        yield ("read", op.key, "None"), op.value
    elif op.f == "cas":
        yield ("read", op.key, "None"), op.value[1]


def get_read_micro_ops(op: Op) -> list[Sequence[Any]]:
    """Return the `["r", key, value]` steps of a transaction, or `[]` for other operations."""
    return [micro_op for micro_op in get_micro_ops(op) if micro_op[0] == READ]


def fake_txn_result(op: Op, read_results: Sequence[Sequence[Any]]) -> list[list[Any]]:
    """Return a plausible result for a transaction of which only the reads were executed.

    `read_results` are the results of those reads. The transaction's own writes are applied to the
    reads that follow them.

    >>> from weaklink.harness.history.op import invoke
    >>> op = invoke("txn", [["r", 1, None], ["append", 1, 5], ["r", 1, None]])
    >>> fake_txn_result(op, [["r", 1, [4]], ["r", 1, [4]]])
    [['r', 1, [4]], ['append', 1, 5], ['r', 1, [4, 5]]]
    """
    pending_reads = iter(read_results)
    own_writes = dict[Any, list[Sequence[Any]]]()
    result: list[list[Any]] = []
    for f, key, value in get_micro_ops(op):
        if f != READ:
            own_writes.setdefault(key, []).append((f, value))
            result.append([f, key, value])
            continue
        observed = next(pending_reads)[2]
        for write_f, new in own_writes.get(key, ()):
            observed = [*(observed or ()), new] if write_f == APPEND else new
        result.append([f, key, observed])
    return result


def get_final_writes(op: Op) -> Mapping[Any, tuple[str, Any]]:
    """Return the last write of a transaction to each key, as `{key: (f, value)}`.

    A bank transfer counts as a transaction on its two accounts.
    """
    if op.f == "transfer" and isinstance(op.value, dict) and "amount" in op.value:
        amount = op.value["amount"]
        return {op.value["from"]: ("pay", -amount), op.value["to"]: ("pay", amount)}
    return {key: (f, value) for f, key, value in get_micro_ops(op) if f != READ}


def fake_response(op: Op, previous_op: Op, previous_response: Any) -> Any:
    """Return a plausible response to `op`, modeled on the response to a similar earlier op.

    An integer response is treated as a counter and incremented. Otherwise, the earlier op's
    arguments are replaced with those of `op`.

    >>> from weaklink.harness.history.op import invoke
    >>> fake_response(invoke("put", 6), invoke("put", 5), [17, 5])
    [17, 6]
    >>> fake_response(invoke("increment"), invoke("increment"), 17)
    18
    """
    if previous_response == previous_op.value:
        return op.value
    if type(previous_response) is int:
        return previous_response + 1
    return _replace_leaves(
        previous_response,
        dict(zip(_iter_leaves(previous_op.value), _iter_leaves(op.value), strict=False)),
    )


def _iter_leaves(value: Any) -> Iterator[Any]:
    """Yield the scalars in nested lists and mappings, in order, skipping None."""
    if isinstance(value, Mapping):
        value = list(value.values())
    if isinstance(value, (list, tuple)):
        for item in value:
            yield from _iter_leaves(item)
    elif value is not None:
        yield value


def _replace_leaves(value: Any, replacements: Mapping[Any, Any]) -> Any:
    """Return a copy of nested lists and mappings with scalars mapped by `replacements`."""
    if isinstance(value, Mapping):
        return {name: _replace_leaves(item, replacements) for name, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [_replace_leaves(item, replacements) for item in value]
    return replacements.get(value, value)
