"""Attribute each request of a run to a node, and find those that the node did not have to serve.

Every node must serve its clients, unless one of the excuses here applies to that node. The
semantics are under "Nodes that need not serve" in apps/docs/reference/recovery.md.
"""

from __future__ import annotations

import sys
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Sequence, Set
from enum import Enum, auto

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.services.checkers.disruptions import MIN_FAILURES
from weaklink.checker.base.op_queries import group_by
from weaklink.harness.clients.served import Outcome, classify_operation, classify_outcome
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.service_check import NOT_LEADER
from weaklink.nemesis.recorded.absent_nodes import find_absences, find_removed_nodes
from weaklink.nemesis.recorded.damaged_nodes import DamagedNodes
from weaklink.nemesis.recorded.intervals import find_fault_intervals

MIN_SAMPLE = 3  # The fewest requests that show how something usually behaves.


class ClientPlacement(Struct, frozen=True):
    """The assignment of client threads to nodes: thread i uses `nodes[i % len(nodes)]`."""

    nodes: Sequence[NodeId] = ()
    threads: int = 0

    def find_node(self, invocation: Op) -> NodeId:
        """Return the node that a request names, or else that of its client, or else ""."""
        if invocation.node or not (self.nodes and self.threads):
            return invocation.node or ""
        assert isinstance(invocation.process, int)
        return self.nodes[invocation.process % self.threads % len(self.nodes)]

    def is_sent_to_damaged_node(self, call: Call, damaged: DamagedNodes) -> bool:
        """Return whether a call was sent to a node while its files were damaged.

        A call that an intact replica redirected to such a node does not count.
        """
        if not damaged.periods:
            return False
        is_replica = call.served_by in ("", *self.nodes)
        node = self.find_node(call.invoke) if is_replica else call.served_by
        return node in damaged.list_at(call.end_time)


UNKNOWN_PLACEMENT = ClientPlacement()


class Excuse(Enum):
    """Why a node did not have to serve a request."""

    ROLE = auto()
    DAMAGED_NODE = auto()
    REMOVED_NODE = auto()


class Attempt(Struct, frozen=True, gc=False):
    """A request that a client sent, and its outcome.

    Attributes:
        kind: The kind of operation, from `classify_operation`.
        node: The node that the request names, or else that of its client, or else "".
        phase: How many times a fault had started or ended when the request was sent.
        excuse: Why this node did not have to serve the request, if it did not.
    """

    invoke: Op
    completion: Op
    kind: str
    node: NodeId
    phase: int
    served: bool
    excuse: Excuse | None = None

    @property
    def responder(self) -> NodeId:
        """The node that answered. It differs from `node` after a redirect or a failover."""
        return self.completion.node or self.node


def list_attempts(
    calls: Sequence[Call], nemesis: History, placement: ClientPlacement
) -> list[Attempt]:
    """Return the requests that were sent and have completed, each with its node's excuse, if any.

    Args:
        calls: The clients' calls, in the order of their invocations, which the result keeps.
        nemesis: A history with the events of the nemesis.
        placement: The node of each client.
    """
    faults = find_fault_intervals(nemesis)
    boundaries = sorted(time for fault in faults for time in (fault.start, fault.end))
    damaged = DamagedNodes(nemesis)
    absences = find_absences(nemesis)
    for node, removed_at in find_removed_nodes(nemesis).items():
        absences.setdefault(node, [(removed_at, sys.maxsize)])

    attempts = []
    for call in calls:
        if call.completion is None or classify_outcome(call.completion) is Outcome.NOT_SENT:
            continue
        node = placement.find_node(call.invoke)
        served = not classify_outcome(call.completion).is_failure
        excuse = None
        if not served and placement.is_sent_to_damaged_node(call, damaged):
            excuse = Excuse.DAMAGED_NODE
        elif not served and any(
            start <= call.end_time and call.invoke.time <= end
            for start, end in absences.get(node, ())
        ):
            excuse = Excuse.REMOVED_NODE
        kind = classify_operation(call.invoke)
        phase = bisect_right(boundaries, call.invoke.time)
        attempts.append(Attempt(call.invoke, call.completion, kind, node, phase, served, excuse))

    refused = set[int]()
    for sent in group_by(attempts, lambda attempt: attempt.kind).values():
        refused |= _find_refusals([attempt for attempt in sent if not attempt.excuse])
    return [
        replace(attempt, excuse=Excuse.ROLE) if attempt.invoke.index in refused else attempt
        for attempt in attempts
    ]


def serve_concurrently(attempts: Iterable[Attempt], nodes: Set[NodeId]) -> bool:
    """Return whether all of `nodes` were ever seen to serve requests at the same time.

    That takes `MIN_SAMPLE` consecutive rounds in which each node serves a request, no request
    fails, and no fault starts or ends. Leaders that succeed each other do not achieve this.

    Args:
        attempts: Requests in the order of their invocations.
        nodes: The nodes to examine.
    """
    rounds = 0
    phase = 0
    waiting = set(nodes)
    for attempt in attempts:
        if not attempt.served or attempt.phase != phase:
            rounds = 0
            phase = attempt.phase
            waiting = set(nodes)
            continue
        waiting.discard(attempt.node)
        if not waiting:
            rounds += 1
            waiting = set(nodes)
        if rounds == MIN_SAMPLE:
            return True
    return False


def _find_refusals(attempts: Sequence[Attempt]) -> set[int]:
    """Return the indices of the requests of one operation that a node refused as a follower."""
    errors = [
        attempt for attempt in attempts if classify_outcome(attempt.completion) is Outcome.ERROR
    ]
    if not errors:
        return set()

    codes = set()
    nodes = {attempt.node for attempt in attempts}
    by_responder = (replace(attempt, node=attempt.responder) for attempt in attempts)
    if not serve_concurrently(by_responder, nodes):
        before_faults = [attempt for attempt in attempts if attempt.phase == 0]
        codes = {NOT_LEADER} | _find_follower_codes(before_faults)

    refused = set()
    for attempt in errors:
        code = str(attempt.completion.code)
        # A request that names its node follows no redirect. With shards, all nodes may serve at
        # the same time, and still refuse each other's keys.
        if code in codes or (code == NOT_LEADER and attempt.invoke.node):
            refused.add(attempt.invoke.index)
    return refused


def _find_follower_codes(attempts: Sequence[Attempt]) -> set[str]:
    """Return the errors that several nodes gave to their last requests, while another served.

    A YAML client cannot know that a status such as 503 means "not the leader". However, followers
    answer alike, whereas an error that only one of three nodes gives is that node's own problem.
    """
    by_node = group_by(attempts, lambda attempt: attempt.node)
    if not any(sent[-1].served for sent in by_node.values()):
        return set()
    node_counts = Counter[str]()
    for sent in by_node.values():
        latest = sent[-MIN_FAILURES:]
        if not any(attempt.served for attempt in latest):
            node_counts.update({str(attempt.completion.code) for attempt in latest})
    required = min(2, len(by_node) - 1)
    return {code for code, count in node_counts.items() if count >= required}
