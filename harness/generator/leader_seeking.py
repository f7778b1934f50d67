"""Send most requests to the nodes that serve them, as the client of a system with a leader does.

Each client keeps its node and its connection. A request that its node would refuse goes to a client
of a node that serves it instead. It is still one operation, and is never repeated.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.clients.served import classify_operation, classify_outcome, identify_error
from weaklink.harness.generator.base import (
    Context,
    Generator,
    GeneratorLike,
    GeneratorStep,
    Pending,
    bit_indices,
    thread_mask,
    to_generator,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, Op
from weaklink.harness.interfaces.service_check import ServiceReport

# A node that refuses still gets about 1 / PROBE_SPACING of its share, to find a second leader.
PROBE_SPACING = 4
# A node may have failed once a request has been pending for this many of its latencies. The other
# nodes then get all their requests, so that a failover shows long before the clients' timeout.
OVERDUE_LATENCIES = 4
MIN_OVERDUE_TIME = 100 * MS  # A quick node's answers vary by more than the factor above.


class ServerTracker:
    """Learns from the clients' events which nodes serve each kind of operation, and which refuse.

    It ignores the operations that all nodes served in the baseline.

    Args:
        report: Has the results of the baseline, once that has run.
        homes: The node of each client whose requests may go to another client.

    Attributes:
        refusing: By kind of operation, the nodes whose latest answer was a refusal.
        serving: By kind of operation, the nodes that served their latest request.
    """

    def __init__(self, report: ServiceReport, homes: Sequence[NodeId]) -> None:
        self.refusing = defaultdict[str, set[NodeId]](set)
        self.serving = defaultdict[str, set[NodeId]](set)
        self._report = report
        self._homes = {thread + 1: home for thread, home in enumerate(homes)}  # By thread bit.
        self._clients = dict.fromkeys(homes, 0)  # The bit mask of each node's clients.
        for thread, home in enumerate(homes):
            self._clients[home] |= thread_mask([thread])
        self._pending: dict[int, Op] = {}  # By thread bit.
        self._latencies: dict[NodeId, Nanos] = {}
        self._request_counts = Counter[str]()
        self._last_asked: dict[tuple[str, NodeId], int] = {}  # That count at the latest request.

    def record(self, ctx: Context, event: Op) -> None:
        """Process the next event of a client."""
        bit = ctx.thread_bit(event.process)
        node = self._homes.get(bit)
        if node is None:
            return
        if event.type == INVOKE and event.node is UNSET:
            operation = classify_operation(event)
            self._pending[bit] = event
            self._request_counts[operation] += 1
            self._last_asked[operation, node] = self._request_counts[operation]
        elif (invocation := self._pending.pop(bit, None)) and event.type != INVOKE:
            self._record_answer(node, invocation, event)

    def _record_answer(self, node: NodeId, invocation: Op, completion: Op) -> None:
        operation = classify_operation(invocation)
        node_count = len(self._clients)
        if self._report.server_counts.get(operation, node_count) >= node_count:
            return
        if self._report.is_refusal(operation, identify_error(completion)):
            self.serving[operation].discard(node)
            self.refusing[operation].add(node)
        elif classify_outcome(completion).is_served:
            self.serving[operation].add(node)
            self.refusing[operation].discard(node)
            self._latencies[node] = completion.time - invocation.time
        else:
            self.serving[operation].discard(node)

    def find_wait(self, ctx: Context) -> Nanos | None:
        """Return until when to wait for a client, if all that an operation could go to are busy."""
        for operation, refusing in self.refusing.items():
            if refusing and not self._find_free_clients(operation, ctx):
                times = [self._find_overdue_time(node, ctx) for node in self.serving[operation]]
                if later := [time for time in times if time is not None and time > ctx.time]:
                    return max(later)
        return None

    def choose_client(self, request: Op, ctx: Context) -> Op:
        """Return a request as it is, or for another client if its own node would refuse it."""
        operation = classify_operation(request)
        node = self._homes.get(ctx.thread_bit(request.process))
        if node is None or node not in self.refusing.get(operation, ()):
            return request
        passed_over = self._request_counts[operation] - self._last_asked[operation, node]
        free = bit_indices(self._find_free_clients(operation, ctx))
        if passed_over >= PROBE_SPACING * len(self._clients) or not free:
            return request
        return replace(request, process=ctx.processes[free[ctx.pick_index(len(free))]])

    def _find_free_clients(self, operation: str, ctx: Context) -> int:
        """Return the bit mask of the free clients whose nodes serve an operation without delay."""
        clients = 0
        for node in self.serving[operation]:
            overdue_at = self._find_overdue_time(node, ctx)
            if overdue_at is None or overdue_at > ctx.time:
                clients |= self._clients[node]
        return clients & ctx.free

    def _find_overdue_time(self, node: NodeId, ctx: Context) -> Nanos | None:
        """Return when the oldest pending request of a node is overdue, or None if it has none."""
        busy = bit_indices(self._clients[node] & ~ctx.free)
        sent = [self._pending[bit].time for bit in busy if bit in self._pending]
        if not sent:
            return None
        return min(sent) + max(MIN_OVERDUE_TIME, OVERDUE_LATENCIES * self._latencies[node])


class LeaderSeeking(Struct, frozen=True):
    """Emits the ops of `inner`, each on a client that `tracker` chooses."""

    inner: Generator
    tracker: ServerTracker

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the wrapped generator's next op, unless a better client will soon be free."""
        if (until := self.tracker.find_wait(ctx)) is not None:
            return Pending(until), self
        step = self.inner.op(ctx)
        if step is None:
            return None
        result, inner = step
        if isinstance(result, Op) and result.type == INVOKE and result.node is UNSET:
            result = self.tracker.choose_client(result, ctx)
        return result, self if inner is self.inner else LeaderSeeking(inner, self.tracker)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass on a history event, and learn from it if it is a client's."""
        if event.is_client:
            self.tracker.record(ctx, event)
        inner = self.inner.update(ctx, event) if self.inner.wants_events else self.inner
        return self if inner is self.inner else LeaderSeeking(inner, self.tracker)


def seek_leader(report: ServiceReport, homes: Sequence[NodeId], source: GeneratorLike) -> Generator:
    """Emit the ops of `source`, which any client can perform, mostly at nodes that serve them.

    Args:
        report: Has the results of the baseline, once that has run.
        homes: The node of each client. The requests of any further clients stay with them.
        source: The clients' operations.
    """
    return LeaderSeeking(to_generator(source), ServerTracker(report, homes))
