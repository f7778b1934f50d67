"""Read through each node until it shows every acknowledged update, or has had its time.

This is the checkpoint and the end of each workload whose reads may lag. It only decides how long
to wait, as docs/verdicts.md says under "Replicas that lag". The checkers give the verdict.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Any, Protocol

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import MalformedHistoryError, group_by
from weaklink.harness import generator as gen
from weaklink.harness.analysis.replica_lag import MAX_CATCH_UP_TIME, QUIET_PERIOD
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.generator.script import EventTap, Script, ScriptRunner
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, OK, Op, ProcessId
from weaklink.harness.interfaces.driver import REPLICAS_SETTLED
from weaklink.workloads.checkpoint import (
    MIN_PAUSE,
    mark_incomplete,
    read_through_each_node,
    retry_briefly,
)
from weaklink.workloads.register import retry_final_reads

# Between two rounds of reads, the clients rest for half as long as they have waited, up to this.
MAX_PAUSE = SECOND


class Contents(Protocol):
    """What the clients have been told that the system holds."""

    def on_event(self, event: Op) -> None:
        """Take a client's invocation or completion into account."""

    def find_missing(self, read: Call) -> Collection[Any]:
        """Return what a read does not reflect. Its length falls as the node catches up."""

    def write_off(self, read: Call) -> None:
        """Stop expecting what a read does not reflect."""


class LagLimits(Struct, frozen=True):
    """How long an acknowledged update may stay invisible. Times are in nanoseconds.

    Attributes:
        recovery_time: What every update gets, counted from the last one.
        extra_time: What an update gets after that, if it may be on its way from another node.
        identifies_updates: Whether a read shows which updates it reflects. Otherwise nodes that
            return the same result may still have updates for each other.
        has_fresh_reads: Whether a read that names no node must never lag.
    """

    recovery_time: Nanos
    extra_time: Nanos = MAX_CATCH_UP_TIME
    identifies_updates: bool = True
    has_fresh_reads: bool = False


class _View(Struct, frozen=True):
    """The latest answer of one node about one key.

    Attributes:
        missing: What `read` does not reflect.
        least_missing: The smallest length of `missing` since the last update.
        advanced_at: When that length last fell, or 0.
    """

    read: Call
    missing: Collection[Any]
    least_missing: int
    advanced_at: Nanos = 0


class CatchUp:
    """Follows a workload through `on_event`, and makes its checkpoints and its final reads.

    Attributes:
        has_checkpoints: Whether the run has had one. It then has episodes, and so `on_event` has
            seen every completion.
    """

    def __init__(self, contents: Contents, nodes: Sequence[NodeId], limits: LagLimits) -> None:
        self.has_checkpoints = False
        self._contents = contents
        self._nodes = nodes
        self._limits = limits
        self._views: dict[Any, dict[str, _View]] = {}  # By key, and by the node that answered.
        self._last_update: Nanos = 0
        self._have_dumps_settled = False
        self._has_stale_read = False

    def on_event(self, event: Op) -> None:
        """Take an event of the workload or of the service check into account."""
        if not event.is_client:
            self._have_dumps_settled |= event.f == "state" and event.value == REPLICAS_SETTLED
            return
        self._contents.on_event(event)
        if not is_read(event):
            self._last_update = max(self._last_update, event.time)
            self._have_dumps_settled = False
            self._views.pop(event.key, None)

    def record_reads(self, reads: Sequence[Call]) -> None:
        """Remember what each node answered. Of its several answers, the worst counts."""
        for same in group_by(reads, lambda read: (read.invoke.key, read.served_by)).values():
            answers = [(read, self._find_missing(read)) for read in same]
            read, missing = max(answers, key=lambda answer: len(answer[1]))
            views = self._views.setdefault(read.invoke.key, {})
            earlier = views.get(read.served_by)
            if earlier is None:
                views[read.served_by] = _View(read, missing, len(missing))
            elif len(missing) < earlier.least_missing:
                views[read.served_by] = _View(read, missing, len(missing), read.end_time)
            else:
                views[read.served_by] = replace(earlier, read=read, missing=missing)

    def make_checkpoint(self, reads: Sequence[Op]) -> gen.Generator:
        """Return a generator that sends `reads`, which name no node, until they are complete."""
        self.has_checkpoints = True
        runner = ScriptRunner()

        def run() -> Script[None]:
            calls = yield from self._read(self._make_round(reads))
            self._has_stale_read |= self._limits.has_fresh_reads and any(
                self._find_missing(read) for read in calls if read.invoke.node is UNSET
            )
            if not (yield from self._await_missing(runner, reads)):
                yield mark_incomplete()

        return runner.run(run())

    def make_final_reads(self, list_reads: Callable[[], Sequence[Op]]) -> gen.Generator:
        """Return the workload's final generator, which also waits for a node that is still down."""
        runner = ScriptRunner()

        def run() -> Script[None]:
            reads = list_reads()
            yield from self._read(retry_final_reads(self._address_each_node(reads)))
            yield from self._await_missing(runner, reads)

        return EventTap(runner.run(run()), self.on_event)

    def _await_missing(self, runner: ScriptRunner, reads: Sequence[Op]) -> Script[bool]:
        """Repeat the reads that lack something while that may change. Return whether none does."""
        start = runner.now
        read_at = start  # When the latest round began.
        while awaited := [read for read in reads if self._may_catch_up(read.key, start, read_at)]:
            yield gen.sleep(min(max(MIN_PAUSE, (runner.now - start) // 2), MAX_PAUSE))
            read_at = runner.now
            yield from self._read(self._make_round(awaited))

        incomplete = [view for read in reads for view in self._list_incomplete(read.key)]
        for view in incomplete:
            is_advancing = view.advanced_at > max(start, read_at - QUIET_PERIOD)
            if not is_advancing:  # No later reads need to wait for the same updates.
                self._contents.write_off(view.read)
        self._views.clear()
        return not incomplete

    def _may_catch_up(self, key: Any, start: Nanos, read_at: Nanos) -> bool:
        """Return whether a key lacks an update that may still appear, in a wait since `start`."""
        limits = self._limits
        incomplete = self._list_incomplete(key)
        if not incomplete:
            return False
        rested_at = max(start, self._last_update + limits.recovery_time)
        if read_at < rested_at:
            return True
        missing = incomplete[0].missing
        do_all_agree = all(view.missing == missing for view in self._views[key].values())
        if do_all_agree and limits.identifies_updates:
            return False  # No node has what they lack.
        if read_at >= rested_at + limits.extra_time:
            return False
        if self._have_dumps_settled or self._has_stale_read:
            advanced_at = max(start, *(view.advanced_at for view in incomplete))
            return read_at < advanced_at + QUIET_PERIOD
        return True  # A replica may synchronize only now and then.

    def _list_incomplete(self, key: Any) -> list[_View]:
        return [view for view in self._views.get(key, {}).values() if view.missing]

    def _find_missing(self, read: Call) -> Collection[Any]:
        try:
            return self._contents.find_missing(read)
        except MalformedHistoryError:
            return ()  # The checker reports it.

    def _make_round(self, reads: Sequence[Op]) -> gen.Generator:
        """Return the reads as ordinary clients send them, and then as each node must answer."""
        ordinary = read_through_each_node(reads, self._nodes)
        return gen.phases(ordinary, retry_briefly(self._address_each_node(reads)))

    def _address_each_node(self, reads: Sequence[Op]) -> list[Op]:
        return [replace(read, node=node) for read in reads for node in self._nodes]

    def _read(self, reads: gen.Generator) -> Script[list[Call]]:
        """Send some reads, record the successful ones, and return those."""
        pending: dict[ProcessId, Op] = {}
        calls: list[Call] = []

        def collect(event: Op) -> None:
            if event.type == INVOKE:
                pending[event.process] = event
            elif event.type == OK and event.process in pending:
                calls.append(Call(pending.pop(event.process), event))
                self._contents.on_event(event)

        # The tap must outlast the last request.
        yield EventTap(gen.concat(reads, gen.synchronize(None)), collect)
        self.record_reads(calls)
        return calls
