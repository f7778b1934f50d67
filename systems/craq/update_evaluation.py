"""What an update does to its keys, as the head decides it at the update's place in the log.

    write, cas    one value
    append        one element at the end of a list; None counts as the empty one
    increment     an amount added to a number; None counts as 0
    txn           reads, appends and writes of several keys, all at one place in the log

They start from the newest version of a key, be it dirty: what that version is of comes before this
update in the log, and is committed before it or not at all. What goes down the chain are whole
values, so nobody after the head has anything to decide.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from msgspec import Struct

from weaklink.systems.craq.message import VersionedWrite

LatestVersionLookup = Callable[[Any], tuple[int, Any]]  # of a key: its newest version and value

TXN = "txn"


class UpdateOutcome(Struct, frozen=True, gc=False):
    """What an update writes, and what its client is told: see Entry."""

    writes: tuple[VersionedWrite, ...]
    value: Any
    version: int = 0
    error: str = ""


class UpdateRejectedError(Exception):
    """An update that cannot be done to what is there; says with which code."""


def request_keys(f: str, key: Any, value: Any) -> tuple[Any, ...]:
    """The keys that a request reads or writes, each once."""
    return tuple(dict.fromkeys(micro_op[1] for micro_op in value)) if f == TXN and value else (key,)


def evaluate_update(
    f: str, key: Any, value: Any, latest_version: LatestVersionLookup
) -> UpdateOutcome:
    """An update of one key that is neither a write nor a compare-and-set."""
    version, old = latest_version(key)
    try:
        new = apply_update(f, old, value)
    except UpdateRejectedError as error:
        return UpdateOutcome((), old, version, str(error))
    result = value if f == "append" else new
    return UpdateOutcome((VersionedWrite(key, version + 1, new),), result, version + 1)


def evaluate_txn(micro_ops: Sequence[Any], latest_version: LatestVersionLookup) -> UpdateOutcome:
    """A transaction: every part sees those before it, and each key gets one new version. The client
    is told the parts with their reads filled in."""
    versions: dict[Any, int] = {}
    values: dict[Any, Any] = {}
    written: dict[Any, None] = {}
    results: list[Any] = []
    try:
        for f, key, value in micro_ops:
            if key not in versions:
                versions[key], values[key] = latest_version(key)
            if f == "r":
                results.append([f, key, values[key]])
            else:
                values[key] = apply_update(f, values[key], value)
                written[key] = None
                results.append([f, key, value])
    except UpdateRejectedError as error:
        return UpdateOutcome((), None, 0, str(error))
    return UpdateOutcome(
        tuple(VersionedWrite(k, versions[k] + 1, values[k]) for k in written), results
    )


def apply_update(f: str, old: Any, value: Any) -> Any:
    """The new value, made of the old one, which stays as it is. Raises Refused."""
    if f in ("write", "w"):
        return value
    if f == "append":
        if old is None:
            return [value]
        if isinstance(old, list | tuple):
            return [*old, value]
        raise UpdateRejectedError("refused")
    if f == "increment":
        if _is_number(value) and (old is None or _is_number(old)):
            return (old or 0) + value
        raise UpdateRejectedError("refused")
    raise UpdateRejectedError("unsupported")


def _is_number(value: Any) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)
