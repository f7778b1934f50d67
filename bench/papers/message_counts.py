"""What an operation costs in messages: of one client that asks one thing at a time, counted."""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterator, Sequence
from fractions import Fraction
from itertools import pairwise

from msgspec import Struct

from bench.papers.experiment import ExperimentRun, ExperimentRunner
from bench.papers.message_trace import MessageEvent
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.history.node_state import NodeId

MIN_IDLE_GAP: Nanos = 30 * MS  # between two operations: what belongs to the first is over by then
# the cluster has settled; the plans run for 30 s
WINDOW_START, WINDOW_END = (12 * SECOND, 28 * SECOND)


CountsByNodeAndKind = dict[tuple[NodeId, str], Fraction]


class MessagesPerOp(Struct, frozen=True):
    """Messages an operation, over `operations` of them. `sent` and `received` are by node and kind of
    message; what is sent without an operation (heartbeats, leases) is left out."""

    system: str
    nodes: int
    operations: int
    sent: CountsByNodeAndKind
    received: CountsByNodeAndKind

    def sent_by(self, node: NodeId, *kinds: str) -> Fraction:
        """The messages that a node sends for an operation, of these kinds or of all."""
        return _sum_for_node(self.sent, node, kinds)

    def max_sent(self, *kinds: str) -> Fraction:
        """The most messages that any node sends for an operation, of these kinds or of all."""
        return max(self.sent_by(node, *kinds) for node in self._list_nodes())

    def handled_by(self, node: NodeId) -> Fraction:
        """The messages that a node sends and receives for an operation."""
        return _sum_for_node(self.sent, node, ()) + _sum_for_node(self.received, node, ())

    @property
    def total(self) -> Fraction:
        """All messages of an operation, including the client's own."""
        return sum(self.sent.values(), Fraction(0))

    def find_busiest_node(self) -> tuple[NodeId, Fraction]:
        """The node that sends and takes most for an operation."""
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


# What goes round whether anybody asks for anything or not: liveness, leases, sessions.
BACKGROUND_KINDS = frozenset(
    {"PeerHeartbeat", "LeaseRequest", "LeaseGrant", "SessionPing", "SessionPong", "TouchSessions"}
)


def count_messages(runner: ExperimentRunner, plan: str, *overrides: str) -> MessagesPerOp:
    """The messages that an operation takes, in a plan with one client and one kind of operation."""
    run = runner.simulate(plan, *overrides, trace=True, check=False)
    assert not run.invariant_violation, run.invariant_violation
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
    """From and until when nothing was under way, some time after BEGIN and before END."""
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
    """The messages that nodes and clients exchange for operations, without what a node sends by
    itself, such as heartbeats and the answers to them."""
    background: set[int] = set()  # ids of messages, which the trace keeps alive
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
