"""Interpret the nemesis operations of a Jepsen history, which have no fault reports.

Jepsen tests choose their own names and values, so this follows their conventions. The result labels
plots and messages.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Any

from weaklink.harness.base.grudges import Grudge, describe_grudge
from weaklink.harness.contracts.nemesis import FaultKind, find_fault_kind
from weaklink.harness.history.formatting import format_value

_MAX_VALUE_CHARS = 80
_COLLECTIONS = (list, tuple, set, frozenset)
_CLOCK_KIND = FaultKind("clock", ("bump", "strobe"), ("reset",))
# Early versions of Jepsen print a grudge: Cut off {:n1 #{:n2 :n3}, ...}
_PRINTED_GRUDGE_ENTRY = re.compile(r'[\[{ ][:"]([\w.-]+)"? #[\[{]([^#\]}]*)[\]}]')


def infer_fault_kind(f: str, all_fs: Collection[str]) -> FaultKind | None:
    """Return the kind of fault that `f` starts or ends, in a history with the operations `all_fs`.

    The pairs are kill and start, pause and resume, and start and stop. Both names may have a
    suffix, as in kill-db and start-db. `start` begins a fault only if there is no matching `kill`.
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
        return FaultKind(subject or "nemesis", (f"start{suffix}",), (f"stop{suffix}",))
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
