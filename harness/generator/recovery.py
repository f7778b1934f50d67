"""Clients who go on after the faults, until they are served as before."""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.generator.base import Context, Generator, Pending, Source, Step, lift
from weaklink.harness.generator.threads import clients, nemesis
from weaklink.harness.history.op import INVOKE, NEMESIS, OK, Op

ROUNDS = 5  # operations for each client, on average, that show that all are served


class Served(Struct, frozen=True):
    """The kinds of operations that were ok, the nodes that said so, the threads that asked and
    those that heard it, and how often."""

    fs: frozenset[str] = frozenset()
    nodes: frozenset[str] = frozenset()
    asked: frozenset[int] = frozenset()
    threads: frozenset[int] = frozenset()
    count: int = 0

    def covers(self, other: Served) -> bool:
        """Whether this is as much: the same operations, by as many nodes, since another may lead by
        now, or for all clients that ask, who may have turned to fewer."""
        has_nodes = len(self.nodes) >= len(other.nodes)
        is_whole = self.threads >= self.asked and self.count >= ROUNDS * len(other.threads)
        return self.fs >= other.fs and (has_nodes or is_whole)


class UntilServed(Struct, frozen=True):
    """Emits ops of clients and the nemesis. `before` are the operations that were ok while there
    were faults, and who was served before there were any; `again` is what was ok since."""

    clients: Generator
    nemesis: Generator
    patience: Nanos
    before: Served = Served()
    again: Served = Served()
    is_calm: bool = True
    end: Nanos = -1  # known once the nemesis has no more ops

    hears = True

    def op(self, ctx: Context) -> Step:
        at, acts = self.end, self.nemesis
        if at < 0:
            step = acts.op(ctx)
            if step is None:
                return replace(self, end=ctx.time + self.patience).op(ctx)
            act, acts = step
            if type(act) is not Pending:
                return act, replace(self, nemesis=acts)
            at = act.at
        elif ctx.time >= at or self.again.covers(self.before):
            return None
        step = self.clients.op(ctx)
        if step is None:
            return None if self.end >= 0 else (Pending(at), replace(self, nemesis=acts))
        what, then = step
        if type(what) is Pending:
            what = Pending(min(at, what.at))
        return what, replace(self, clients=then, nemesis=acts)

    def update(self, ctx: Context, event: Op) -> Generator:
        parts = (self.clients, self.nemesis)
        ops, acts = (part.update(ctx, event) if part.hears else part for part in parts)
        new = replace(self, clients=ops, nemesis=acts)
        if event.process == NEMESIS and self.is_calm:
            return replace(new, is_calm=False)
        if event.type == INVOKE and self.end >= 0:
            asked = self.again.asked | {ctx.bit(event.process)}
            return replace(new, again=replace(self.again, asked=asked))
        if event.type != OK:
            return new
        served = self.before if self.end < 0 else self.again
        served = replace(served, fs=served.fs | {event.f}, count=served.count + 1)
        if self.is_calm or self.end >= 0:
            nodes = {event.node} if event.node else set()
            threads = served.threads | {ctx.bit(event.process)}
            served = replace(served, nodes=served.nodes | nodes, threads=threads)
        return replace(new, before=served) if self.end < 0 else replace(new, again=served)


def until_served(ops: Source, faults: Source, patience: Nanos) -> Generator:
    """Ops of the clients beside the faults. When these are over, clients go on until each kind of
    operation is ok again, at as many nodes as at first; for `patience` ns at most."""
    return UntilServed(clients(lift(ops)), nemesis(lift(faults)), patience)
