"""Convergence: after all is healed, every node holds the same state."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import UNSET

from weaklink.checker.base.op_queries import grouped
from weaklink.checker.base.violation import Rule, Violation, result_of
from weaklink.harness.contracts.checker import Budget, Result, Verdict
from weaklink.harness.contracts.findings import Code
from weaklink.harness.contracts.state_machine import alike
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import Dump, NodeId

ABSENT = object()


class Convergence:
    """The checker `convergence`: compares the digests of what the nodes held at the end.

    A node whose log ends where another's goes on is *behind*: it may yet get there, so that is
    unknown and not invalid. `nodes` are all the replicas there were, where that is known: one alone
    cannot differ. Others that hold a state of another kind (the servers z1, z2, ... beside a chain)
    are compared among themselves; and so are the nodes of each group (one chain of several).
    """

    name = "convergence"

    def __init__(self, nodes: Sequence[NodeId] = ()) -> None:
        self._nodes = tuple(nodes)

    def check(self, history: History, budget: Budget) -> Result:
        """Invalid where two nodes differ that have come equally far; unknown where one is behind,
        or where fewer than two, or not all that answered clients, said what they hold."""
        dumps = {n: d for n, d in history.dumps.items() if n in self._nodes or not self._nodes}
        others = {n: d for n, d in history.dumps.items() if n not in dumps}
        data = {"digests": {node: dump.digest for node, dump in sorted(history.dumps.items())}}
        late: dict[NodeId, str] = {}
        for some in [*_groups(dumps), *alike(others)]:
            lagging = _behind(some)
            late |= lagging
            digests = {node: some[node].digest for node in sorted(some) if node not in lagging}
            by_digest = grouped(digests, digests.__getitem__)
            groups = sorted(by_digest.values(), key=lambda nodes: (-len(nodes), nodes))
            if len(groups) > 1:
                shown = " | ".join(f"[{' '.join(nodes)}]" for nodes in groups)
                where = _differences(some, groups[0][0], groups[1][0])
                cause = f"nodes hold different states at the end: {shown}{where}"
                one, other = (", ".join(nodes) for nodes in groups[:2])
                said = f"the replicas disagree: {other} and {one} ended with different data"
                rule = Rule(Code.REPLICAS_DIVERGED, "diverged", said)
                return result_of(history, [Violation(rule, cause, fields={"groups": groups})], data)
        if late:
            message = f"{'; '.join(late.values())} at the end"
            return Result.unknown(Code.REPLICA_BEHIND.finding(message, nodes=list(late)), data)
        is_all = bool(dumps) and set(self._nodes) == set(dumps)
        if len(dumps) < 2 and not is_all:
            few = "no node" if not dumps else f"only {next(iter(dumps))}"
            message = f"{few} said what it holds at the end"
            return Result.unknown(Code.REPLICA_STATE_MISSING.finding(message), data)
        if silent := sorted({*_answering(history), *self._nodes} - set(history.dumps)):
            message = f"{', '.join(silent)} did not say what it holds at the end"
            return Result.unknown(Code.REPLICA_STATE_MISSING.finding(message, nodes=silent), data)
        return Result(Verdict.VALID, None, data)


def _behind(dumps: Mapping[NodeId, Dump]) -> dict[NodeId, str]:
    """The nodes that are behind, each with how far it has come, in words. Such a node's state
    differs from that of the farthest node. Its log is the beginning of that node's log, as far back
    as both are kept."""
    logs = {node: _by_index(dump) for node, dump in dumps.items()}
    reach = {node: max(log, default=0) for node, log in logs.items()}
    top = max(reach, key=reach.__getitem__)
    return {
        node: f"{node} has {reach[node]} of {reach[top]} log entries"
        for node in sorted(dumps)
        if reach[node] < reach[top] and dumps[node].digest != dumps[top].digest
        if all(_is_alike(line, logs[top].get(index, line)) for index, line in logs[node].items())
    }


def _by_index(dump: Dump) -> dict[int, Any]:
    """The lines of a log by their index; those that name none are counted from 1. A log may begin
    later, where a snapshot has taken the place of what came before."""
    if all(isinstance(line, dict) and type(line.get("index")) is int for line in dump.log):
        return {line["index"]: line for line in dump.log}
    return dict(enumerate(dump.log, 1))


def _is_alike(line: Any, other: Any) -> bool:
    """Whether two lines of an index may be of one log: one that only says how far a snapshot goes
    is like any."""
    ends = (one.get("type") == "snapshot" for one in (line, other) if isinstance(one, dict))
    return line == other or any(ends)


def _groups(dumps: Mapping[NodeId, Dump]) -> list[dict[NodeId, Dump]]:
    groups = grouped(dumps, lambda node: dumps[node].group).values()
    return [{node: dumps[node] for node in nodes} for nodes in groups]


def _differences(dumps: Mapping[NodeId, Dump], one: NodeId, other: NodeId) -> str:
    """Which keys two nodes hold differently, and what; nothing where their states say no keys."""
    a, b = _by_key(dumps[one].state), _by_key(dumps[other].state)
    keys = [key for key in {**a, **b} if a.get(key, ABSENT) != b.get(key, ABSENT)]
    if not keys:
        return ""
    held = [(key, formatting.value(a.get(key)), formatting.value(b.get(key))) for key in keys]
    differences = [f"{key} ({this} at {one}, {that} at {other})" for key, this, that in held]
    return (
        f"; {len(differences):,} of {len({**a, **b}):,} keys differ: {formatting.few(differences)}"
    )


def _by_key(state: Any) -> dict[str, Any]:
    """A state's parts by their names: of rows [key, ...], or of maps of maps (a tree's znodes and
    its sessions)."""
    if isinstance(state, Mapping):
        parts: dict[Any, Any] = {}
        for name, held in state.items():
            parts.update(held if isinstance(held, Mapping) else {name: held})
        return {str(key): value for key, value in parts.items()}
    if not isinstance(state, (list, tuple)):
        return {}
    rows = [row for row in state if isinstance(row, (list, tuple)) and len(row) > 1]
    return {formatting.value(row[0]): row[1] if len(row) == 2 else row[1:] for row in rows}


def _answering(history: History) -> set[NodeId]:
    """The nodes that answered some client ok."""
    ops = history.ops
    return {op.node for op in ops if op.is_client and op.type == "ok" and op.node is not UNSET}
