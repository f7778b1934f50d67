"""Finds operations or nodes that worked before the faults, and do not work after them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.base.op_queries import grouped
from weaklink.checker.base.violation import Rule, Violation
from weaklink.harness.analysis.fault_intervals import events, intervals
from weaklink.harness.base.durations import Nanos, show
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK

ENOUGH = 5  # operations in vain, before it is said that something does not work
SOME = 3  # operations at a node, before it is said that it serves

READS = ("read", "get", "exists", "getData", "getChildren")
# What a system that works never refuses for good, as it may refuse a compare-and-set, a lock that
# is held or an element of an empty queue.
STEADY = frozenset(
    {*READS, "elements", "write", "put", "set", "add", "append", "insert", "increment", "enqueue",
     "push", "send"}
)  # fmt: skip
# Errors that say what was found, and so are answers.
FOUND = frozenset(
    {"precondition-failed", "bad-version", "empty", "present", "absent", "no-node", "node-exists",
     "not-empty", "no-children-for-ephemerals", "too-large"}
)  # fmt: skip
# Of these a client may wait in vain, since another has the lock or the queue is empty.
WAITING = frozenset({"acquire", "lock", "take", "dequeue", "pop", "poll", "receive", "reserve"})
BROKEN = ("connection-lost", "unavailable", "status-5")  # how an error begins that is no answer
NOT_ASKED = "not-asked"  # the error of a client that gave up by itself, as one without the lock


def is_served(call: Call) -> bool:
    """Whether a client got an answer: an ok, or what a system that works may say or do instead."""
    done = call.completion
    if done is None or done.type == OK:
        return done is not None
    why = str(done.code)
    if why == "timeout":
        return done.f in WAITING
    if done.f in STEADY:
        return why in FOUND
    return done.type == FAIL and not why.startswith(BROKEN)


class Clients(Struct, frozen=True):
    """Where a run's clients sit: those of thread i at node i mod n, of so many threads."""

    nodes: Sequence[NodeId] = ()
    threads: int = 0

    def by_node(self, history: History) -> dict[NodeId, list[Call]]:
        """The calls of the clients at each node, and of others those that name it."""
        calls: dict[NodeId, list[Call]] = {node: [] for node in self.nodes}
        for call in history.calls:
            process = call.invoke.process
            assert isinstance(process, int)
            if call.invoke.node:
                calls.setdefault(call.invoke.node, []).append(call)
            elif self.nodes and self.threads:
                calls[self.nodes[process % self.threads % len(self.nodes)]].append(call)
        return calls


ANYWHERE = Clients()


def not_served_again(history: History, clients: Clients, patience: Nanos) -> Violation | None:
    """What has stopped working for good, and since when; None for nothing.

    Only what was tried often enough is judged, from `patience` (ns) after the last fault on.
    """
    faults = intervals(history)
    if not all(fault.ended for fault in faults):
        return None
    over = max((fault.end for fault in faults), default=0)
    if kinds := _silent(_by_f(history.calls), over, patience):
        since = max(kinds.values())
        is_all = not any(call.end > since for call in history.calls if is_served(call))
        what = "operation" if is_all else " or ".join(kinds)
        fields = {"operations": None if is_all else ",".join(sorted(kinds)), "time_ns": since}
        message = f"no {what} was answered ok after {show(since)}"
        return _for_good(Code.SERVICE_STOPPED, message, over, fields)
    begin = min((fault.start for fault in faults), default=history.end + 1)
    for node, f, since in _silent_nodes(history, clients, (begin, over), patience):
        what = f"no {f} done" if f else "no answer"
        fields = {"operations": f or None, "node": node, "time_ns": since}
        message = f"clients at {node} got {what} after {show(since)}"
        return _for_good(Code.NODE_STOPPED_SERVING, message, over, fields)
    return None


def _for_good(code: Code, what: str, over: Nanos, fields: Mapping[str, Any]) -> Violation:
    """`over` is when the last fault ended; 0 if there was none."""
    name = "never recovered" if over else "stopped working"
    why = f"the last fault was over at {show(over)}" if over else "there was no fault"
    rule = Rule(code, name, f"the system {name}: {what}")
    return Violation(rule, f"{what}, though {why}", fields={**fields, "after_faults": bool(over)})


def _by_f(calls: Iterable[Call]) -> dict[str, list[Call]]:
    """The calls for which a node was asked."""
    asked = (call for call in calls if call.last.code != NOT_ASKED)
    return grouped(asked, lambda call: call.invoke.f)


def _silent(groups: Mapping[str, Sequence[Call]], over: Nanos, patience: Nanos) -> dict[str, Nanos]:
    """The groups of calls that had been served, and were only tried in vain once there had been no
    answer for `patience`, nor a fault since `over`; with the time of the last answer."""
    silent = {}
    for name, calls in groups.items():
        served = [call for call in calls if is_served(call)]
        last = max((call.end for call in served), default=None)
        if last is None:
            continue
        late = max(over, last) + patience
        asked = [c.invoke.node for c in calls if c.invoke.time >= late and c.completion]
        nodes = {call.last.node for call in served} - {UNSET}
        if len(asked) >= ENOUGH and (UNSET in asked or nodes <= {*asked}):  # else some may serve
            silent[name] = last
    return silent


def _silent_nodes(
    history: History, clients: Clients, faults: tuple[Nanos, Nanos], patience: Nanos
) -> Iterator[tuple[NodeId, str, Nanos]]:
    """Nodes that serve no more, or not all that they did, while others do; each with the operation
    that it stopped serving ("" for all), and the time of the last answer.

    Where only a leader serves, or a spare takes a node's place, that is as it should be. So only
    what every node served before the `faults` began is judged: each answered more than half of what
    it was asked, which no two can do where one serves at a time.
    """
    begin, over = faults
    proofs = [event.proof for event in events(history)]
    if sum(proof.get("removed", 0) - proof.get("added", 0) for proof in proofs) > 0:
        return  # a node that is no member any more does not serve
    by_node = {node: _by_f(calls) for node, calls in clients.by_node(history).items()}

    def serves(calls: Sequence[Call]) -> bool:
        early = [is_served(call) for call in calls if call.end < begin]
        return len(early) >= SOME and sum(early) > len(early) / 2

    asked = _by_f(call for call in history.calls if call.invoke.f not in WAITING)
    of_all = [f for f in asked if all(serves(fs.get(f, [])) for fs in by_node.values())]
    for node, by_f in by_node.items():
        judged = {f: by_f[f] for f in of_all}
        whole = {"": [call for calls in judged.values() for call in calls]}
        for groups in (whole, judged):
            for f, since in _silent(groups, over, patience).items():
                yield node, f, since
