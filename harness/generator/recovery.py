"""Keep clients running after the last fault, until the system has recovered."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.generator.base import (
    Context,
    Generator,
    GeneratorLike,
    GeneratorStep,
    Pending,
    to_generator,
)
from weaklink.harness.generator.threads import clients, nemesis
from weaklink.harness.history.op import INVOKE, NEMESIS, OK, Op

MIN_OPS_PER_CLIENT = 5  # The mean number of ok operations per client that shows recovery.


class ServiceCoverage(Struct, frozen=True):
    """What the system served successfully during one phase of a run.

    Attributes:
        fs: The types of operations that completed ok.
        nodes: The nodes that completed them.
        invoking_threads: The threads that invoked an operation.
        ok_threads: The threads that had an operation complete ok.
        ok_count: The number of ok operations.
    """

    fs: frozenset[str] = frozenset()
    nodes: frozenset[str] = frozenset()
    invoking_threads: frozenset[int] = frozenset()
    ok_threads: frozenset[int] = frozenset()
    ok_count: int = 0

    def covers(self, other: ServiceCoverage) -> bool:
        """Return whether the system served clients at least as well in this phase as in `other`.

        The same types of operations must succeed, either on as many nodes or for every active
        client. Nodes are compared by count because the leader may have changed, and serving every
        client suffices because clients may have failed over to fewer nodes.
        """
        has_nodes = len(self.nodes) >= len(other.nodes)
        serves_all_clients = (
            self.ok_threads >= self.invoking_threads
            and self.ok_count >= MIN_OPS_PER_CLIENT * len(other.ok_threads)
        )
        return self.fs >= other.fs and (has_nodes or serves_all_clients)


class UntilRecovered(Struct, frozen=True):
    """Emits client and nemesis ops, and ends when the system has recovered from the faults.

    `baseline` has the operation types that succeeded until the faults ended, and the nodes and
    threads that were served before the first fault. `after_faults` has what succeeded after the
    faults ended.
    """

    clients: Generator
    nemesis: Generator
    timeout: Nanos
    baseline: ServiceCoverage = ServiceCoverage()
    after_faults: ServiceCoverage = ServiceCoverage()
    is_before_faults: bool = True
    deadline: Nanos = -1  # -1 until the nemesis is exhausted.

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the next fault or client op, or end once the system has recovered or timed out."""
        wake_at, faults = self.deadline, self.nemesis
        if wake_at < 0:
            step = faults.op(ctx)
            if step is None:
                return replace(self, deadline=ctx.time + self.timeout).op(ctx)
            fault, faults = step
            if type(fault) is not Pending:
                return fault, replace(self, nemesis=faults)
            wake_at = fault.at
        elif ctx.time >= wake_at or self.after_faults.covers(self.baseline):
            return None
        step = self.clients.op(ctx)
        if step is None:
            return None if self.deadline >= 0 else (Pending(wake_at), replace(self, nemesis=faults))
        result, next_gen = step
        if type(result) is Pending:
            result = Pending(min(wake_at, result.at))
        return result, replace(self, clients=next_gen, nemesis=faults)

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass on a history event, and track which operations, nodes and clients succeed."""
        parts = (self.clients, self.nemesis)
        ops, faults = (part.update(ctx, event) if part.wants_events else part for part in parts)
        updated = replace(self, clients=ops, nemesis=faults)
        if event.process == NEMESIS and self.is_before_faults:
            return replace(updated, is_before_faults=False)
        if event.type == INVOKE and self.deadline >= 0:
            invoking = self.after_faults.invoking_threads | {ctx.thread_bit(event.process)}
            return replace(
                updated, after_faults=replace(self.after_faults, invoking_threads=invoking)
            )
        if event.type != OK:
            return updated
        coverage = self.baseline if self.deadline < 0 else self.after_faults
        coverage = replace(coverage, fs=coverage.fs | {event.f}, ok_count=coverage.ok_count + 1)
        if self.is_before_faults or self.deadline >= 0:
            nodes = {event.node} if event.node else set()
            threads = coverage.ok_threads | {ctx.thread_bit(event.process)}
            coverage = replace(coverage, nodes=coverage.nodes | nodes, ok_threads=threads)
        return (
            replace(updated, baseline=coverage)
            if self.deadline < 0
            else replace(updated, after_faults=coverage)
        )


def until_recovered(ops: GeneratorLike, faults: GeneratorLike, timeout: Nanos) -> Generator:
    """Run client `ops` concurrently with `faults`, and then until the system has recovered.

    After the faults end, clients continue for at most `timeout` nanoseconds, until each type of
    operation succeeds again on as many nodes as at the start.
    """
    return UntilRecovered(clients(to_generator(ops)), nemesis(to_generator(faults)), timeout)
