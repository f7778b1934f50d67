"""Count the messages per operation in runs with one sequential client."""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterator, Sequence
from fractions import Fraction
from itertools import pairwise

from msgspec import Struct

from bench.papers.experiment import QUORUM_PROTOCOLS, ExperimentRun, ExperimentRunner
from bench.papers.message_trace import MessageEvent
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.history.node_state import NodeId

MIN_IDLE_GAP: Nanos = 30 * MS  # After this idle time, an operation's messages have all arrived.
# The runs last 30 s; the cluster is stable by 12 s.
WINDOW_START = 12 * SECOND
WINDOW_END = 28 * SECOND


CountsByNodeAndKind = dict[tuple[NodeId, str], Fraction]


class MessagesPerOp(Struct, frozen=True):
    """Mean message counts per operation, over `operations` operations.

    `sent` and `received` are keyed by (node, message type). They exclude background traffic, such
    as heartbeats and lease renewals.
    """

    system: str
    nodes: int
    operations: int
    sent: CountsByNodeAndKind
    received: CountsByNodeAndKind

    def sent_by(self, node: NodeId, *kinds: str) -> Fraction:
        """Return the messages that `node` sends per operation, optionally only of `kinds`."""
        return _sum_for_node(self.sent, node, kinds)

    def max_sent(self, *kinds: str) -> Fraction:
        """Return the maximum of `sent_by` over all server nodes."""
        return max(self.sent_by(node, *kinds) for node in self._list_nodes())

    def handled_by(self, node: NodeId) -> Fraction:
        """Return the messages that `node` sends and receives per operation."""
        return _sum_for_node(self.sent, node, ()) + _sum_for_node(self.received, node, ())

    @property
    def total(self) -> Fraction:
        """The number of messages per operation, including the client's."""
        return sum(self.sent.values(), Fraction(0))

    def find_busiest_node(self) -> tuple[NodeId, Fraction]:
        """Return the node that handles the most messages per operation, and that number."""
        return max(
            ((node, self.handled_by(node)) for node in self._list_nodes()), key=lambda pair: pair[1]
        )

    def _list_nodes(self) -> list[NodeId]:
        return sorted({node for node, _ in (*self.sent, *self.received) if node[0] == "n"})


def _sum_for_node(counts: CountsByNodeAndKind, node: NodeId, kinds: tuple[str, ...]) -> Fraction:
    return sum(
        (
            n
            for (owner, kind), n in counts.items()
            if owner == node and (not kinds or kind in kinds)
        ),
        Fraction(0),
    )


# Messages that are sent regardless of client operations.
BACKGROUND_KINDS = frozenset(
    {"PeerHeartbeat", "LeaseRequest", "LeaseGrant", "SessionPing", "SessionPong", "TouchSessions"}
)


def count_messages(runner: ExperimentRunner, protocol: str, *overrides: str) -> MessagesPerOp:
    """Count the messages per operation exactly, in a cell of the plan `leader-load`.

    Unlike the figures of a run, these counts exclude heartbeats, and distinguish types of message.
    In a system with a leader, the client uses a follower, as most clients do.
    """
    settings = [f"protocol={protocol}", "nodes=3", "workload.keys=1", "rate=20", "time_limit=30s"]
    if protocol in QUORUM_PROTOCOLS:
        settings.append("route={writes: follower, reads: follower}")
    run = runner.simulate("leader-load", *settings, *overrides, trace=True, check=False)
    assert run.plan.concurrency == 1
    since, until = _find_idle_bounds(run)
    operations = len(run.ok_calls(since=since, until=until))
    sent: Counter[tuple[NodeId, str]] = Counter()
    received: Counter[tuple[NodeId, str]] = Counter()
    for event in _exclude_background(run.trace.events):
        if since <= event.time < until:
            if event.was_sent:
                sent[event.source, event.kind] += 1
            else:
                received[event.target, event.kind] += 1
    return MessagesPerOp(
        run.plan.system.name,
        run.plan.nodes,
        operations,
        {key: Fraction(n, operations) for key, n in sent.items()},
        {key: Fraction(n, operations) for key, n in received.items()},
    )


def _find_idle_bounds(run: ExperimentRun) -> tuple[Nanos, Nanos]:
    """Return the first and last times in the window at which no operation is in progress."""
    calls = run.ok_calls()
    idle_times = [
        after.invoke.time
        for before, after in pairwise(calls)
        if before.completion and after.invoke.time - before.completion.time > MIN_IDLE_GAP
    ]
    return (
        next(time for time in idle_times if time > WINDOW_START),
        next(time for time in reversed(idle_times) if time < WINDOW_END),
    )


def _exclude_background(events: Sequence[MessageEvent]) -> Iterator[MessageEvent]:
    """Yield the events that client operations cause, omitting heartbeats and their replies."""
    background: set[int] = set()  # Message IDs are stable, because the trace keeps them alive.
    unanswered: dict[tuple[NodeId, NodeId], deque[bool]] = defaultdict(deque)
    for event in events:
        if event.kind in BACKGROUND_KINDS or {event.source[:1], event.target[:1]} - {"n", "c"}:
            continue
        if event.was_sent and event.from_timer and event.source[0] == "n":
            background.add(id(event.message))
        if event.kind == "AppendEntries" and not event.was_sent:
            unanswered[event.source, event.target].append(id(event.message) in background)
        elif event.kind in ("AppendAccepted", "AppendRejected") and event.was_sent:
            if unanswered[event.target, event.source].popleft():
                background.add(id(event.message))
        if id(event.message) not in background:
            yield event
