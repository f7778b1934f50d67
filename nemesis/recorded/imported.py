"""Interpret the nemesis operations of a Jepsen history, which have no fault reports.

Tests choose their own names, and a history does not say which operation ends which fault. Every
operation is shown, and its name only suggests for how long. The result labels plots and messages,
and no verdict depends on it.

`stop` ends `start`, `start` ends `kill`, `resume` ends `pause`, and `reset` ends `bump` or
`strobe`, also with a suffix such as `-partition`. Other faults end with a word such as `heal` or
`restart`, with the next fault of the same name, or else last until the end. An action with an
`error` ends nothing.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any

from weaklink.harness.base.grudges import Grudge, describe_grudge
from weaklink.harness.history.formatting import format_value
from weaklink.nemesis.catalog import FaultKind, find_fault_kind

_MAX_VALUE_CHARS = 80
_COLLECTIONS = (list, tuple, set, frozenset)
_CLOCK_KIND = FaultKind("clock", ("bump", "strobe"), ("reset",))
_HEALING_WORD = re.compile(
    r"stop|end|heal|fast|resume|restart|recover|restore|reset|reconnect|rejoin|repair|release"
    r"|revive|un(?:pause|block|freeze|isolate|partition)"
)
# Early versions of Jepsen print a grudge: Cut off {:n1 #{:n2 :n3}, ...}
_PRINTED_GRUDGE_ENTRY = re.compile(r'[\[{ ][:"]([\w.-]+)"? #[\[{]([^#\]}]*)[\]}]')


def infer_fault_kinds(fs: Sequence[str]) -> dict[str, FaultKind | None]:
    """Map each of a history's nemesis operations to the conventional fault that it starts or ends.

    An operation maps to None if the history does not follow a convention for it. For example,
    `kill` normally ends with `start`, but a test may call that operation `restart`.
    """
    names = set(fs)
    kinds = {f: _find_conventional_kind(f, fs) for f in names}
    unpaired = [
        f
        for f, kind in kinds.items()
        if kind is None or names.isdisjoint(kind.start_ops) or names.isdisjoint(kind.end_ops)
    ]
    if find_healing_ops([f for f in fs if f in unpaired]):
        return kinds | dict.fromkeys(unpaired)
    for f in unpaired:
        if (kind := kinds[f]) and f in kind.end_ops:
            kinds[f] = None
    return kinds


def pair_other_faults(fs: Sequence[str]) -> Iterator[tuple[int, int | None]]:
    """Yield the positions of the start and the end of each fault among unconventional operations.

    A fault lasts until it is repeated or healed, and its end is None if neither happens. A healing
    operation ends the faults with its subject, as `resume-zk` ends `isolate-zk`. If the history has
    no such fault, it ends every fault that has no healing operation of its own. A healing operation
    that ends nothing, or a measurement such as `check-offsets`, is its own end.

    >>> list(pair_other_faults(["crash", "restart", "restart", "crash"]))
    [(0, 1), (2, 2), (3, None)]
    """
    healing_ops = find_healing_ops(fs)
    subjects = {f: _find_subject(f) for f in fs}
    healed_subjects = {subjects[f] for f in healing_ops}
    shared_subjects = healed_subjects & {subjects[f] for f in fs if f not in healing_ops}
    groups = {f: subject if subject in shared_subjects else () for f, subject in subjects.items()}
    active: dict[str, int] = {}
    for position, f in enumerate(fs):
        if f in healing_ops:
            healed = [name for name in active if groups[name] == groups[f]]
            for name in healed:
                yield active.pop(name), position
            if not healed:
                yield position, position
        elif f.startswith("check-"):
            yield position, position
        else:
            if f in active:
                yield active[f], position
            active[f] = position
    for position in active.values():
        yield position, None


def find_healing_ops(fs: Sequence[str]) -> set[str]:
    """Return the operations whose names suggest that they end a fault."""
    healing_ops = set()
    faulted_subjects = set()
    for f in dict.fromkeys(fs):
        words = _split_name(f)
        is_restart = words[0] == "start" and _find_subject(f) in faulted_subjects
        if is_restart or any(map(_HEALING_WORD.fullmatch, words)):
            healing_ops.add(f)
        else:
            faulted_subjects.add(_find_subject(f))
    return healing_ops


def _find_subject(f: str) -> tuple[str, ...]:
    """Return the words of an operation's name, without its verb."""
    words = _split_name(f)
    if words[-1] == "start" or _HEALING_WORD.fullmatch(words[-1]):
        return words[:-1]
    return words[1:]


def _split_name(f: str) -> tuple[str, ...]:
    return tuple(re.findall(r"[a-z0-9]+", f.lower())) or (f,)


def _find_conventional_kind(f: str, all_fs: Sequence[str]) -> FaultKind | None:
    """Return the kind of fault that `f` starts or ends, in a history with the operations `all_fs`.

    The pairs are kill and start, pause and resume, and start and stop. Both names may have a
    suffix, as in kill-db and start-db. `start` begins a fault only if there is no matching `kill`.
    If `stop-node` comes first and `start-node` last, the fault is the stop.
    """
    verb, hyphen, subject = f.partition("-")
    suffix = hyphen + subject
    if verb in ("kill", "start") and f"kill{suffix}" in all_fs:
        return FaultKind(f"kill{suffix}", (f"kill{suffix}",), (f"start{suffix}",))
    if f != "start" and (known := find_fault_kind(f)):
        return known
    if verb in ("pause", "resume"):
        return FaultKind(f"pause{suffix}", (f"pause{suffix}",), (f"resume{suffix}",))
    if verb in ("start", "stop"):
        start = f"start{suffix}"
        stop = f"stop{suffix}"
        order = [name for name in all_fs if name in (start, stop)]
        if subject and order[0] == stop and order[-1] == start:
            return FaultKind(stop, (stop,), (start,))
        return FaultKind(subject or "nemesis", (start,), (stop,))
    return _CLOCK_KIND if f in (*_CLOCK_KIND.start_ops, *_CLOCK_KIND.end_ops) else None


def describe_imported_value(value: Any) -> str:
    """Describe the value of a nemesis operation.

    >>> describe_imported_value(["isolated", {"n1": {"n2"}, "n2": {"n1"}}])
    '[n1] | [n2]'
    """
    if grudge := _parse_grudge(value):
        nodes = sorted(set(grudge).union(*grudge.values()))
        return describe_grudge(grudge, nodes)
    if value is None or value == {}:
        return ""
    return value if isinstance(value, str) else format_value(value, _MAX_VALUE_CHARS)


def _parse_grudge(value: Any) -> Grudge:
    """Return the links that Jepsen's partitioner says it has cut, or {} for any other value."""
    match value:
        case ["isolated", dict(blocked)]:
            if not all(isinstance(peers, _COLLECTIONS) for peers in blocked.values()):
                return {}
        case str() if value.startswith("Cut off "):
            entries = _PRINTED_GRUDGE_ENTRY.findall(value)
            if len(entries) != value.count("#"):
                return {}
            blocked = {
                node: [peer.strip(':",') for peer in peers.split()] for node, peers in entries
            }
        case _:
            return {}
    return {str(node): tuple(sorted(map(str, peers))) for node, peers in blocked.items() if peers}
